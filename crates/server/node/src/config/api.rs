//! The section `[api]`. Its keys for proxies have the names that Vault's TCP listener gives them.

use super::{TlsChoice, is_default};
use holdfast_connectors::outbound::Network;
use holdfast_membership::settings::ClusterSettings;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The listener for the HTTP API, gRPC and the web UI.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApiSection {
    /// TCP address to listen on. `[::]` accepts IPv4 too.
    pub listen: SocketAddr,
    /// Whether to listen on `127.0.0.1` and `::1` too, with the port of `listen`. A node that is
    /// created with an IP address sets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub loopback: bool,
    /// Enables `X-Forwarded-For`: the addresses of the HTTP proxies whose header names the client.
    /// They can claim any address, so list nothing else.
    #[serde(default, skip_serializing_if = "is_default")]
    pub x_forwarded_for_authorized_addrs: Vec<Network>,
    /// Number of entries at the end of `X-Forwarded-For` that are further proxies. By default, the
    /// last entry is the client.
    #[serde(default, skip_serializing_if = "is_default")]
    pub x_forwarded_for_hop_skips: usize,
    /// Whether `X-Forwarded-For` from any other address is rejected with 400. By default, the
    /// header is ignored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub x_forwarded_for_reject_not_authorized: bool,
    /// Whether requests without `X-Forwarded-For` are rejected with 400, except health checks. By
    /// default, they have the address of their connection.
    #[serde(default, skip_serializing_if = "is_default")]
    pub x_forwarded_for_reject_not_present: bool,
    /// Enables the PROXY protocol, versions 1 and 2: the addresses of the TCP proxies whose header
    /// names the client. They can claim any address, so list nothing else.
    #[serde(default, skip_serializing_if = "is_default")]
    pub proxy_protocol_authorized_addrs: Vec<Network>,
    /// Whether addresses outside `proxy_protocol_authorized_addrs` can connect. By default, they
    /// can, without a PROXY header. `deny_unauthorized` closes their connections.
    #[serde(default, skip_serializing_if = "is_default")]
    pub proxy_protocol_behavior: Option<ProxyProtocolBehavior>,
    /// Whether this node ignores the proxy rules in the cluster settings, as a way back after they
    /// have locked you out. The rules in this file still apply.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignore_cluster_proxies: bool,
    /// The TLS certificate and key, or `"off"` for plain HTTP on a loopback address.
    pub tls: TlsChoice,
}

/// The values of `api.proxy_protocol_behavior`. Vault's `use_always` is missing, because it lets every client choose its
/// address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProxyProtocolBehavior {
    /// Other addresses can connect without a header.
    #[serde(rename = "allow_authorized")]
    AllowAuthorized,
    /// Other addresses cannot connect.
    #[serde(rename = "deny_unauthorized")]
    DenyUnauthorized,
}

impl ApiSection {
    /// A listener that trusts no proxy.
    #[must_use]
    pub const fn new(listen: SocketAddr, tls: TlsChoice) -> Self {
        Self {
            listen,
            loopback: false,
            x_forwarded_for_authorized_addrs: Vec::new(),
            x_forwarded_for_hop_skips: 0,
            x_forwarded_for_reject_not_authorized: false,
            x_forwarded_for_reject_not_present: false,
            proxy_protocol_authorized_addrs: Vec::new(),
            proxy_protocol_behavior: None,
            ignore_cluster_proxies: false,
            tls,
        }
    }

    /// Refuses rules for proxies that would have no effect. The error is a key and what is wrong with it.
    pub(super) fn check_proxies(&self) -> Result<(), (&'static str, &'static str)> {
        let has_rules = self.x_forwarded_for_hop_skips > 0
            || self.x_forwarded_for_reject_not_authorized
            || self.x_forwarded_for_reject_not_present;
        if has_rules && self.x_forwarded_for_authorized_addrs.is_empty() {
            return Err((
                "api.x_forwarded_for_authorized_addrs",
                "must list the proxies if another x_forwarded_for key is set",
            ));
        }
        if self.proxy_protocol_behavior.is_some() && self.proxy_protocol_authorized_addrs.is_empty()
        {
            return Err((
                "api.proxy_protocol_authorized_addrs",
                "must list the proxies if proxy_protocol_behavior is set",
            ));
        }
        Ok(())
    }

    pub(crate) fn proxy_settings(&self) -> ClusterSettings {
        let networks = |list: &[Network]| list.iter().copied().map(Into::into).collect();
        let behavior = match self.proxy_protocol_behavior {
            Some(ProxyProtocolBehavior::DenyUnauthorized) => ClusterSettings::DENY_UNAUTHORIZED,
            _ => ClusterSettings::ALLOW_AUTHORIZED,
        };
        ClusterSettings {
            x_forwarded_for_authorized_addrs: networks(&self.x_forwarded_for_authorized_addrs),
            x_forwarded_for_hop_skips: Some(self.x_forwarded_for_hop_skips as u64),
            x_forwarded_for_reject_not_authorized: Some(self.x_forwarded_for_reject_not_authorized),
            x_forwarded_for_reject_not_present: Some(self.x_forwarded_for_reject_not_present),
            proxy_protocol_authorized_addrs: networks(&self.proxy_protocol_authorized_addrs),
            proxy_protocol_behavior: Some(behavior.to_owned()),
            ..ClusterSettings::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::TrustedProxies;

    const PLAIN: &str = "listen = \"127.0.0.1:8200\"\ntls = \"off\"\n";

    fn parse(keys: &str) -> Result<ApiSection, toml::de::Error> {
        toml::from_str(&format!("{PLAIN}{keys}"))
    }

    #[test]
    fn unset_proxy_keys_are_not_written() {
        assert_eq!(toml::to_string(&parse("").unwrap()).unwrap(), PLAIN);
    }

    #[test]
    fn proxy_keys_reach_the_listener() {
        let keys = r#"
            x_forwarded_for_authorized_addrs = ["::ffff:10.0.0.50"]
            x_forwarded_for_hop_skips = 2
            x_forwarded_for_reject_not_present = true
            proxy_protocol_authorized_addrs = ["fd00::/64"]
            proxy_protocol_behavior = "deny_unauthorized"
        "#;
        let api = parse(keys).unwrap();
        api.check_proxies().unwrap();
        let TrustedProxies { forwarded_for, protocol } =
            TrustedProxies::of(&api.proxy_settings()).unwrap();
        assert_eq!(forwarded_for.authorized[0].to_string(), "10.0.0.50/32");
        assert_eq!(forwarded_for.hop_skips, 2);
        assert!(forwarded_for.reject_not_present && !forwarded_for.reject_not_authorized);
        assert_eq!(protocol.authorized[0].to_string(), "fd00::/64");
        assert!(protocol.deny_unauthorized);
    }

    #[test]
    fn proxy_rule_without_addresses_is_refused() {
        for rule in [
            "x_forwarded_for_hop_skips = 1",
            "x_forwarded_for_reject_not_authorized = true",
            "x_forwarded_for_reject_not_present = true",
            "proxy_protocol_behavior = \"allow_authorized\"",
        ] {
            let (key, _) = parse(rule).unwrap().check_proxies().unwrap_err();
            assert!(key.ends_with("_authorized_addrs"), "{rule}");
        }
        let error = parse("proxy_protocol_behavior = \"use_always\"").unwrap_err();
        assert!(error.to_string().contains("allow_authorized"), "{error}");
    }
}
