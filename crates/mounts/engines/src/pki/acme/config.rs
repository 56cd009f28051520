//! Settings of ACME.

use crate::pki::list_or_null;
use crate::support::fields::{duration, flag, list, text, to_object};
use crate::support::input::updated;
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Appended, Call, Context, Field, FormatGate, Refusal, Reply, Stored, check_networks,
    contains_networks,
};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Default of `max_ttl`, in seconds.
const MAX_TTL_S: u64 = 90 * 24 * 3600;

pub(super) static FIELDS: &[Field] = &[
    flag(
        "enabled",
        "Answer ACME requests. Requires `path` in `config/cluster`.",
    ),
    list(
        "allowed_issuers",
        "Issuers that may sign for ACME clients; `*` (default) for all.",
    ),
    list(
        "allowed_roles",
        "Roles that clients may choose; `*` (default) for all.",
    ),
    flag(
        "allow_role_ext_key_usage",
        "Use the role's extended key usages, not only ServerAuth.",
    ),
    text(
        "default_directory_policy",
        "Directories without a role: `sign-verbatim` (default), `role:NAME` or `forbid`.",
    ),
    text(
        "dns_resolver",
        "Address of the DNS server for challenges; that of the operating system by default.",
    ),
    text(
        "eab_policy",
        "Policy for external account binding (EAB): `not-required` (default), `new-account-required` or `always-required`.",
    ).one_of(&["not-required", "new-account-required", "always-required"]),
    duration(
        "max_ttl",
        "Maximum TTL of certificates; 90 days by default.",
    ),
    list(
        "challenge_permitted_ip_ranges",
        "Addresses and CIDR ranges to which `http-01` and `tls-alpn-01` validation may connect; if empty, all except loopback.",
    ),
    list(
        "challenge_excluded_ip_ranges",
        "Addresses and CIDR ranges to which `http-01` and `tls-alpn-01` validation never connects.",
    ),
];

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Config {
    pub(super) enabled: bool,
    pub(super) allowed_issuers: Vec<String>,
    pub(super) allowed_roles: Vec<String>,
    pub(super) allow_role_ext_key_usage: bool,
    pub(super) default_directory_policy: String,
    pub(super) dns_resolver: String,
    pub(super) eab_policy: String,
    /// Seconds; 0 for the default.
    max_ttl: u64,
    challenge_permitted_ip_ranges: Vec<String>,
    challenge_excluded_ip_ranges: Vec<String>,
}

impl Stored for Config {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::ACME_LIMITS,
        members: &["max_ttl", "challenge_permitted_ip_ranges", "challenge_excluded_ip_ranges"],
    }];
}

const CONFIG: Singleton<Config> = Singleton::new("acme");

impl Default for Config {
    fn default() -> Self {
        Self {
            enabled: false,
            allowed_issuers: vec!["*".to_owned()],
            allowed_roles: vec!["*".to_owned()],
            allow_role_ext_key_usage: false,
            default_directory_policy: "sign-verbatim".to_owned(),
            dns_resolver: String::new(),
            eab_policy: "not-required".to_owned(),
            max_ttl: 0,
            challenge_permitted_ip_ranges: Vec::new(),
            challenge_excluded_ip_ranges: Vec::new(),
        }
    }
}

/// The address of a DNS server, with or without a port.
pub(super) fn resolver(text: &str) -> Option<SocketAddr> {
    let without_port = || text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 53));
    text.parse().or_else(|_| without_port()).ok()
}

impl Config {
    /// The longest validity of a certificate, in seconds.
    pub(super) const fn max_ttl_s(&self) -> u64 {
        if self.max_ttl == 0 { MAX_TTL_S } else { self.max_ttl }
    }

    /// Whether the validation of a challenge may connect to an address.
    pub(super) fn allows_challenge_at(&self, address: IpAddr) -> bool {
        // An IPv4-mapped address reaches the IPv4 host.
        let address = address.to_canonical();
        // An anonymous client chooses the address, so the node itself needs an explicit range.
        let is_local = address.is_loopback() || address.is_unspecified();
        if is_local && self.challenge_permitted_ip_ranges.is_empty() {
            return false;
        }
        let address = [address.to_string()];
        let excluded = &self.challenge_excluded_ip_ranges;
        contains_networks(&self.challenge_permitted_ip_ranges, &address)
            && (excluded.is_empty() || !contains_networks(excluded, &address))
    }

    fn check(&self) -> Result<(), Refusal> {
        check_networks("challenge_permitted_ip_ranges", &self.challenge_permitted_ip_ranges)?;
        check_networks("challenge_excluded_ip_ranges", &self.challenge_excluded_ip_ranges)?;
        let policy = self.default_directory_policy.as_str();
        let is_role = policy.strip_prefix("role:").is_some_and(|name| !name.is_empty());
        if !is_role && !["sign-verbatim", "forbid"].contains(&policy) {
            let text = "must be sign-verbatim, forbid or role:NAME";
            return Err(Refusal::field("default_directory_policy", text));
        }
        let policies = ["not-required", "new-account-required", "always-required"];
        if !policies.contains(&self.eab_policy.as_str()) {
            let text = "must be not-required, new-account-required or always-required";
            return Err(Refusal::field("eab_policy", text));
        }
        if !self.dns_resolver.is_empty() && resolver(&self.dns_resolver).is_none() {
            return Err(Refusal::field(
                "dns_resolver",
                "must be an IP address, with or without port",
            ));
        }
        Ok(())
    }
}

pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Config>, Refusal> {
    Ok(CONFIG.load(ctx)?.unwrap_or_default())
}

fn shown(config: &Config) -> Result<Reply, Refusal> {
    Ok(Reply::data(to_object(config)?)
        .with("max_ttl", config.max_ttl_s())
        .with("challenge_permitted_ip_ranges", list_or_null(&config.challenge_permitted_ip_ranges))
        .with("challenge_excluded_ip_ranges", list_or_null(&config.challenge_excluded_ip_ranges)))
}

pub(super) fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    shown(&*load(ctx)?)
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = updated(&*load(ctx)?, &call.fields)?;
    if config.max_ttl == MAX_TTL_S {
        config.max_ttl = 0;
    }
    config.check()?;
    CONFIG.store(ctx, &config)?;
    let reply = shown(&config)?;
    // Terraform writes both settings at once, in any order.
    if config.enabled && crate::pki::config::load(ctx)?.cluster.path.is_empty() {
        return Ok(reply
            .warn("ACME requests are answered only once the field path of config/cluster is set"));
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excluded_ranges_take_precedence_over_permitted_ones() {
        let config = Config {
            challenge_permitted_ip_ranges: vec!["10.0.0.0/8".to_owned(), "2001:db8::1".to_owned()],
            challenge_excluded_ip_ranges: vec!["10.9.0.0/16".to_owned()],
            ..Config::default()
        };
        for (text, expected) in [
            ("10.1.0.1", true),
            ("2001:db8::1", true),
            ("10.9.0.1", false),
            ("::ffff:10.9.0.1", false),
            ("192.0.2.1", false),
        ] {
            let address = text.parse().unwrap();
            assert_eq!(config.allows_challenge_at(address), expected, "{text}");
            assert!(Config::default().allows_challenge_at(address));
        }
        for local in ["127.0.0.2", "::1", "::ffff:127.0.0.1", "0.0.0.0"] {
            assert!(!Config::default().allows_challenge_at(local.parse().unwrap()));
        }
    }
}
