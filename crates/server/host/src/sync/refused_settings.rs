//! Settings of Vault Enterprise's destinations that Holdfast does not implement.

use holdfast_contract::Field;
use holdfast_contract::FieldKind::{Duration, Integer, IntegerList, Text, TextList, TextMap};
use holdfast_engines::support::fields::refused;

const NETWORK_WHY: &str =
    "The node's outbound rules decide which addresses a destination can reach.";
const IDENTITY_WHY: &str = "A destination uses the credentials in its settings directly.";
const APP_WHY: &str = "GitHub Apps are not supported; set `access_token`.";

pub(super) const NETWORK: [Field; 3] = [
    refused("allowed_ipv4_addresses", TextList, NETWORK_WHY),
    refused("allowed_ipv6_addresses", TextList, NETWORK_WHY),
    refused("allowed_ports", IntegerList, NETWORK_WHY),
];

pub(super) const CLOUD: [Field; 4] = [
    refused("custom_tags", TextMap, "Copies get no custom tags."),
    refused("identity_token_audience", Text, IDENTITY_WHY),
    refused("identity_token_key", Text, IDENTITY_WHY),
    refused("identity_token_ttl", Duration, IDENTITY_WHY),
];

pub(super) const AWS: [Field; 2] =
    [refused("role_arn", Text, IDENTITY_WHY), refused("external_id", Text, IDENTITY_WHY)];

pub(super) const GOOGLE: [Field; 1] = [refused("service_account_email", Text, IDENTITY_WHY)];

pub(super) const GITHUB: [Field; 2] =
    [refused("app_name", Text, APP_WHY), refused("installation_id", Integer, APP_WHY)];
