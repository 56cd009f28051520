//! The name that binds a certificate to one node of one cluster: `node-<id>.<cluster>`, a DNS subject alternative name.
//!
//! Invariant: [`node_of_certificate`] returns a node only if the certificate names exactly one node of the cluster.

use holdfast_types::NodeId;
use rustls_pki_types::{CertificateDer, DnsName};
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use x509_parser::prelude::GeneralName;

/// A cluster's name as used in certificates: one or more DNS labels in lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterName(String);

/// Why a text is not a valid cluster name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterNameError {
    /// Empty, or longer than [`ClusterName::BYTES_MAX`].
    #[error("a cluster's name must have 1 to {max} characters", max = ClusterName::BYTES_MAX)]
    Length,
    /// Not lower-case DNS labels.
    #[error(
        "a cluster's name may contain only lower-case letters, digits, '-' and '.', and each part between dots must begin and end with a letter or digit"
    )]
    Shape,
}

impl ClusterName {
    /// Maximum size of a cluster name in bytes. With the prefix `node-<20 digits>.`, it stays
    /// within the DNS limit of 253.
    pub const BYTES_MAX: usize = 200;

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The DNS name of one of its nodes.
    #[must_use]
    pub fn node_name(&self, node: NodeId) -> String {
        format!("node-{node}.{self}")
    }

    /// The node with this DNS name. Only the canonical form is accepted, without leading zeros.
    #[must_use]
    pub fn node_of(&self, dns_name: &str) -> Option<NodeId> {
        let digits = dns_name.strip_suffix(&self.0)?.strip_suffix('.')?.strip_prefix("node-")?;
        let node = NodeId(digits.parse().ok()?);
        (node.0 > 0 && node.to_string() == digits).then_some(node)
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for ClusterName {
    type Err = ClusterNameError;

    fn from_str(text: &str) -> Result<Self, ClusterNameError> {
        if text.is_empty() || text.len() > Self::BYTES_MAX {
            return Err(ClusterNameError::Length);
        }
        let good_label = |label: &str| {
            (1..=63).contains(&label.len())
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
        };
        // Some parsers take a name whose last label is a number for an IP address.
        let numeric_end =
            text.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
        if !text.split('.').all(good_label) || numeric_end {
            return Err(ClusterNameError::Shape);
        }
        Ok(Self(text.to_owned()))
    }
}

/// The DNS names in a certificate's subject alternative names. Empty if there are none or the certificate is invalid.
pub(super) fn dns_names(certificate_der: &[u8]) -> Vec<String> {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate_der) else {
        return Vec::new();
    };
    let Ok(Some(names)) = certificate.subject_alternative_name() else {
        return Vec::new();
    };
    names
        .value
        .general_names
        .iter()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            _ => None,
        })
        .collect()
}

/// A DNS name or an IP address in the one form that certificates get. `None` for other texts, such as wildcards.
#[must_use]
pub fn normal_name(text: &str) -> Option<String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(address.to_string());
    }
    let is_name = DnsName::try_from(text).is_ok() && !text.ends_with('.');
    is_name.then(|| text.to_ascii_lowercase())
}

/// The DNS names and IP addresses of a certificate, except those of nodes.
pub(super) fn api_names(certificate_der: &[u8], cluster: &ClusterName) -> BTreeSet<String> {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate_der) else {
        return BTreeSet::new();
    };
    let Ok(Some(names)) = certificate.subject_alternative_name() else {
        return BTreeSet::new();
    };
    let names = names.value.general_names.iter();
    names
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                address.ok().map(|address| address.to_string())
            }
            _ => None,
        })
        .filter(|name| cluster.node_of(name).is_none())
        .collect()
}

/// Whether a CA's certificate is limited to servers, as one from [`super::ClusterAuthority::cross_sign`] is.
pub(super) fn is_cross_certificate(certificate_der: &[u8]) -> bool {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate_der) else {
        // It cannot be shown to allow clients.
        return true;
    };
    match certificate.extended_key_usage() {
        Ok(usages) => usages.is_some_and(|usages| !usages.value.client_auth),
        Err(_) => true,
    }
}

/// The node that a peer's verified chain names. TLS accepts a cross-certificate from the dialed end, which would let a node
/// of a restored copy pose as a member of the original.
pub(crate) fn node_of_chain(chain: &[CertificateDer<'_>], cluster: &ClusterName) -> Option<NodeId> {
    let (leaf, intermediates) = chain.split_first()?;
    if intermediates.iter().any(|one| is_cross_certificate(one)) {
        return None;
    }
    node_of_certificate(leaf, cluster)
}

/// The one node of `cluster` that a certificate names. The caller must have checked the certificate's signature.
pub(super) fn node_of_certificate(certificate_der: &[u8], cluster: &ClusterName) -> Option<NodeId> {
    let mut nodes =
        dns_names(certificate_der).into_iter().filter_map(|name| cluster.node_of(&name));
    let node = nodes.next()?;
    nodes.all(|other| other == node).then_some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_node_names_are_parsed() {
        let cluster: ClusterName = "prod.example".parse().unwrap();
        assert_eq!(cluster.node_name(NodeId(7)), "node-7.prod.example");
        assert_eq!(cluster.node_of("node-7.prod.example"), Some(NodeId(7)));
        for bad in [
            "node-07.prod.example",
            "node-0.prod.example",
            "node-+7.prod.example",
            "node-.prod.example",
            "node-7.test.example",
            "node-7.x.prod.example",
            "node-7prod.example",
            "anode-7.prod.example",
            "node-99999999999999999999999.prod.example",
        ] {
            assert_eq!(cluster.node_of(bad), None, "{bad}");
        }
    }

    #[test]
    fn invalid_cluster_names_are_rejected() {
        for bad in ["", "Prod", "a..b", "-a", "a-", "a b", "a/b", ".", "10.0.0.1", "ü"] {
            assert!(bad.parse::<ClusterName>().is_err(), "{bad}");
        }
        assert!("a".repeat(201).parse::<ClusterName>().is_err());
        assert!("holdfast-1".parse::<ClusterName>().is_ok());
    }
}
