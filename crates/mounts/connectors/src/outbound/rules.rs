//! The section `[outbound]` of a node's configuration, and the decision about one resolved address.

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::sync::LazyLock;

/// What tenants cannot reach by default: the node itself, its link, and the metadata services of clouds.
static NODE_LOCAL: LazyLock<Vec<Network>> = LazyLock::new(|| {
    let networks = [
        "0.0.0.0/8",
        "127.0.0.0/8",
        "169.254.0.0/16",
        "224.0.0.0/4",
        "255.255.255.255",
        // Loopback, and the deprecated IPv4-compatible addresses.
        "::/96",
        "fe80::/10",
        "ff00::/8",
        // Metadata services outside the link-local ranges: Alibaba, Azure, Oracle, AWS, Google.
        "100.100.100.200",
        "168.63.129.16",
        "192.0.0.192",
        "fd00:ec2::/32",
        "fd20:ce::254",
    ];
    let parse = |text: &str| Network::try_from(text.to_owned()).expect("a valid network");
    networks.map(parse).to_vec()
});

/// Where mounts may connect, and the proxy for HTTP requests. A tenant is any namespace other than the root.
///
/// The longest prefix that contains an address decides. With equal prefixes, `deny` and `tenant_deny` override `allow`,
/// and `allow` overrides the defaults for tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Rules {
    /// Exceptions from the other lists, and from the defaults for tenants.
    pub allow: Vec<Network>,
    /// Networks that no namespace can reach, not even the root.
    pub deny: Vec<Network>,
    /// Networks that tenants cannot reach, in addition to loopback, link-local and metadata addresses.
    pub tenant_deny: Vec<Network>,
    /// Whether tenants can connect to the node's Unix sockets.
    pub tenant_unix_sockets: bool,
    /// Whether the Kubernetes auth method of a tenant can use the token and CA certificate of the node's pod.
    pub tenant_pod_token: bool,
    /// Whether tenants see the error texts of other systems.
    pub tenant_error_texts: bool,
    /// Hosts, besides the cloud's own endpoints, to which the root namespace may send the node's cloud identity.
    pub cloud_identity_hosts: Vec<String>,
    /// Whether the node's cloud identity is only for seals, and not for mounts, secrets sync and snapshots.
    pub deny_cloud_identity: bool,
    /// The proxy for HTTP and HTTPS requests of mounts, seals, backups and traces: `http://HOST:PORT`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// Whether `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` name the proxy, in place of `proxy`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub proxy_from_environment: bool,
    /// File with `NAME:PASSWORD` for the proxy's Basic authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_credentials_file: Option<PathBuf>,
    /// Names and networks that are reached without the proxy, in the syntax of `NO_PROXY`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub no_proxy: Vec<String>,
    /// Names that only the proxy resolves. The node does not check their addresses, so all namespaces can reach them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxy_resolves: Vec<String>,
}

/// An IP address or a CIDR block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(IpNet);

impl Network {
    pub(super) fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&destination(address))
    }
}

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let single = || text.parse::<IpAddr>().ok().map(IpNet::from);
        let network =
            holdfast_types::normal_cidr(&text).parse::<IpNet>().ok().or_else(single).ok_or_else(
                || format!("{text:?} is not an IP address or a CIDR block such as 10.0.0.0/8"),
            )?;
        Ok(Self(unmapped(network).unwrap_or(network)))
    }
}

impl From<Network> for IpNet {
    fn from(network: Network) -> Self {
        network.0
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.0.to_string()
    }
}

/// The IPv4 network that an IPv4-mapped IPv6 network stands for.
fn unmapped(network: IpNet) -> Option<IpNet> {
    let IpNet::V6(network) = network else {
        return None;
    };
    let length = network.prefix_len().checked_sub(96)?;
    Ipv4Net::new(network.addr().to_ipv4_mapped()?, length).ok().map(IpNet::V4)
}

/// Which lists apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust {
    /// The root namespace: `allow` and `deny`.
    Root,
    /// Another namespace: all lists, and the defaults for tenants.
    Tenant,
    /// A tenant revokes a lease from before the defaults for tenants existed: all lists, but not those defaults.
    OldLease,
}

impl Rules {
    pub(super) fn permits(&self, trust: Trust, address: IpAddr) -> bool {
        let address = destination(address);
        let longest = |list: &[Network]| {
            let matching = list.iter().filter(|network| network.0.contains(&address));
            matching.map(|network| network.0.prefix_len()).max()
        };
        let allowed = longest(&self.allow);
        let mut denied = longest(&self.deny);
        if trust != Trust::Root {
            denied = denied.max(longest(&self.tenant_deny));
        }
        let is_denied = denied.is_some() && denied >= allowed;
        let is_local = trust == Trust::Tenant && longest(&NODE_LOCAL) > allowed;
        !is_denied && !is_local
    }

    /// Whether any address can be refused.
    pub(super) fn restricts(&self, trust: Trust) -> bool {
        match trust {
            Trust::Root => !self.deny.is_empty(),
            Trust::OldLease => !self.deny.is_empty() || !self.tenant_deny.is_empty(),
            Trust::Tenant => true,
        }
    }
}

/// Whether an address means something else on another machine, such as a proxy.
pub(super) fn is_node_local(address: IpAddr) -> bool {
    NODE_LOCAL.iter().any(|network| network.contains(address))
}

/// The address at which a connection arrives.
fn destination(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        // The well-known prefix of NAT64 (RFC 6052).
        IpAddr::V6(address) if address.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
            let [.., a, b, c, d] = address.octets();
            Ipv4Addr::new(a, b, c, d).into()
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value as Json, json};

    fn permits(rules: &Json, trust: Trust, address: &str) -> bool {
        let rules: Rules = serde_json::from_value(rules.clone()).unwrap();
        rules.permits(trust, address.parse().unwrap())
    }

    #[test]
    fn tenants_reach_no_form_of_a_local_address_by_default() {
        for address in [
            "127.0.0.1",
            "127.9.9.9",
            "0.0.0.0",
            "0.1.2.3",
            "169.254.169.254",
            "100.100.100.200",
            "::",
            "::1",
            "::127.0.0.1",
            "::ffff:127.0.0.1",
            "::ffff:0.0.0.0",
            "::ffff:169.254.169.254",
            "64:ff9b::169.254.169.254",
            "fe80::1",
            "fd00:ec2::254",
        ] {
            assert!(!permits(&json!({}), Trust::Tenant, address), "{address}");
            assert!(permits(&json!({}), Trust::Root, address), "{address}");
            assert!(permits(&json!({}), Trust::OldLease, address), "{address}");
        }
        for address in ["10.1.2.3", "192.0.2.1", "2001:db8::1", "64:ff9b::192.0.2.1"] {
            assert!(permits(&json!({}), Trust::Tenant, address), "{address}");
        }
    }

    #[test]
    fn longest_prefix_decides_and_deny_wins_a_tie() {
        let rules = json!({
            "allow": ["0.0.0.0/0", "10.1.0.0/16", "10.2.0.0/16", "127.0.0.2"],
            "deny": ["10.0.0.0/8", "10.2.0.0/16", "::ffff:127.0.0.1"],
            "tenant_deny": ["10.1.1.0/24"],
        });
        for (address, root, tenant) in [
            ("10.0.0.1", false, false),
            ("::ffff:10.0.0.1", false, false),
            ("10.1.0.1", true, true),
            ("10.1.1.1", true, false),
            ("10.2.0.1", false, false),
            ("127.0.0.1", false, false),
            ("0.0.0.0", false, false),
            ("127.0.0.2", true, true),
            ("127.0.0.3", true, false),
        ] {
            assert_eq!(permits(&rules, Trust::Root, address), root, "{address}");
            assert_eq!(permits(&rules, Trust::Tenant, address), tenant, "{address}");
        }
        assert!(!permits(&rules, Trust::OldLease, "10.1.1.1"));
        let loopback = json!({ "allow": ["127.0.0.0/8"] });
        assert!(permits(&loopback, Trust::Tenant, "127.0.0.1"));
    }

    #[test]
    fn host_name_in_a_list_is_refused() {
        let error = Network::try_from("db.example".to_owned()).unwrap_err();
        assert!(error.contains("db.example") && error.contains("CIDR"));
    }
}
