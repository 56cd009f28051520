//! The inert and refused fields: those of the type `ec2`, and Vault's further options for its own calls to AWS.

use crate::fields::ROTATION_FIELDS;
use holdfast_contract::fields::inert;
use holdfast_contract::{Field, FieldKind, join};

const NO_EC2: &str = "Only the type `iam` is supported, without inference of EC2 instances.";
const FIXED_CALLS: &str = "Only STS and IAM are called, with fixed retries, and with the access key or the node's identity.";

const fn ec2(name: &'static str, kind: FieldKind, default: &'static str) -> Field {
    Field::refused(name, kind, default, NO_EC2).public()
}

pub(super) const ROLE: [Field; 14] = [
    ec2("auth_type", FieldKind::Text, "\"iam\""),
    ec2("bound_ami_id", FieldKind::TextList, "[]"),
    ec2("bound_account_id", FieldKind::TextList, "[]"),
    ec2("bound_region", FieldKind::TextList, "[]"),
    ec2("bound_vpc_id", FieldKind::TextList, "[]"),
    ec2("bound_subnet_id", FieldKind::TextList, "[]"),
    ec2("bound_iam_role_arn", FieldKind::TextList, "[]"),
    ec2("bound_iam_instance_profile_arn", FieldKind::TextList, "[]"),
    ec2("bound_ec2_instance_id", FieldKind::TextList, "[]"),
    ec2("inferred_entity_type", FieldKind::Text, "\"\""),
    ec2("inferred_aws_region", FieldKind::Text, "\"\""),
    ec2("role_tag", FieldKind::Text, "\"\""),
    ec2("allow_instance_migration", FieldKind::Boolean, "false"),
    ec2("disallow_reauthentication", FieldKind::Boolean, "false"),
];

pub(super) const LOGIN: [Field; 4] = [
    Field::refused("identity", FieldKind::Text, "\"\"", NO_EC2),
    Field::refused("nonce", FieldKind::Text, "\"\"", NO_EC2),
    Field::refused("pkcs7", FieldKind::Text, "\"\"", NO_EC2),
    Field::refused("signature", FieldKind::Text, "\"\"", NO_EC2),
];

pub(super) const IDENTITY: [Field; 2] = [
    Field::inert("ec2_alias", FieldKind::Text, "\"role_id\"", NO_EC2),
    Field::inert("ec2_metadata", FieldKind::TextList, r#"["account_id", "auth_type"]"#, NO_EC2),
];

pub(super) const CLIENT: [Field; 5 + ROTATION_FIELDS.len()] = join(
    [
        inert("endpoint", FieldKind::Text, FIXED_CALLS),
        Field::inert("max_retries", FieldKind::Integer, "-1", FIXED_CALLS),
        inert("role_arn", FieldKind::Text, FIXED_CALLS),
        inert("identity_token_audience", FieldKind::Text, FIXED_CALLS),
        inert("identity_token_ttl", FieldKind::Duration, FIXED_CALLS),
    ],
    ROTATION_FIELDS,
);
