//! One node's identity on the peer network: authority, certificate chain and key.
//!
//! Invariant: an [`Identity`] exists only if the certificate was issued by this authority to this node of this
//! cluster, was valid when loaded, can be used at both ends of a connection, and matches the key.

use super::names::{
    ClusterName, ClusterNameError, api_names, dns_names, is_cross_certificate, node_of_certificate,
};
use holdfast_types::NodeId;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// When the first certificate in a PEM file expires, in seconds since the Unix epoch; `None` if there is none.
#[must_use]
pub fn certificate_expires_at(pem: &[u8]) -> Option<i64> {
    let leaf = CertificateDer::from_pem_slice(pem).ok()?;
    let (_, leaf) = x509_parser::parse_x509_certificate(&leaf).ok()?;
    Some(leaf.validity().not_after.timestamp())
}

/// Maximum number of certificates per PEM file with a node's chain or the cluster CAs. Further ones
/// are ignored.
const CERTIFICATES_MAX: usize = 16;

/// Why a node cannot use its certificate. Each text states how to solve the problem.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The cluster's name cannot be used in a certificate.
    #[error("the cluster's name cannot be used in a certificate")]
    ClusterName(#[from] ClusterNameError),
    /// The authority file contains no usable certificate.
    #[error("the authority file contains no usable PEM certificate")]
    Authority,
    /// The node's certificate file contains no usable certificate.
    #[error("the node certificate file contains no usable PEM certificate")]
    Certificate,
    /// The node's key file contains no usable private key.
    #[error("the node key file contains no usable PEM private key")]
    Key,
    /// Key and certificate do not match.
    #[error("the node key does not belong to the node certificate")]
    KeyMismatch,
    /// Signed by an authority other than the one given.
    #[error(
        "the node certificate was issued by another cluster's authority (\"{issuer}\" instead of \"{authority}\"); create one with `holdfast cluster certs`"
    )]
    WrongAuthority {
        /// The issuer that the certificate names.
        issuer: String,
        /// This cluster's authority.
        authority: String,
    },
    /// The certificate names another node or another cluster.
    #[error(
        "the node certificate is for {found}, but this node is {expected}; create one with `holdfast cluster certs`"
    )]
    WrongName {
        /// The names in the certificate.
        found: String,
        /// The name that it needs.
        expected: String,
    },
    /// The certificate has expired.
    #[error("the node certificate expired {0}; create one with `holdfast cluster certs`")]
    Expired(String),
    /// The certificate is not valid yet.
    #[error(
        "the node certificate is not valid before {0}; check this node's clock, and if it is right, create one with `holdfast cluster certs`"
    )]
    NotYetValid(String),
    /// The certificate does not allow both server and client authentication.
    #[error(
        "the node certificate must allow server and client authentication; create one with `holdfast cluster certs`"
    )]
    WrongUsage,
    /// Any other problem.
    #[error("the node certificate cannot be used")]
    Unusable(#[source] rustls::Error),
}

/// A node's checked identity, with its private key. It has neither `Debug` nor `Clone`.
pub struct Identity {
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterName,
    authorities: Vec<CertificateDer<'static>>,
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// They follow the chain in its file, for API clients. Peers would refuse them.
    cross_certificates: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) provider: Arc<CryptoProvider>,
}

impl Identity {
    /// Parses and checks a node's identity. `ca_pem` may contain several authorities, so that one can replace another.
    /// `cert_pem` may contain intermediates after the leaf.
    pub fn load(
        ca_pem: &[u8],
        cert_pem: &[u8],
        key_pem: &[u8],
        node: NodeId,
        cluster_name: &str,
    ) -> Result<Self, IdentityError> {
        let identity = Self::parse(ca_pem, cert_pem, key_pem, node, cluster_name)?;
        identity.check_certificate(UnixTime::now())?;
        Ok(identity)
    }

    /// Like [`Self::load`], for a certificate that has expired or is not valid yet. Peers refuse it, but a node that renews its
    /// certificate itself can start with it.
    pub fn load_at_any_time(
        ca_pem: &[u8],
        cert_pem: &[u8],
        key_pem: &[u8],
        node: NodeId,
        cluster_name: &str,
    ) -> Result<Self, IdentityError> {
        let identity = Self::parse(ca_pem, cert_pem, key_pem, node, cluster_name)?;
        let expired_at = u64::try_from(identity.expires_at()).unwrap_or(0);
        identity.check_certificate(UnixTime::since_unix_epoch(Duration::from_secs(expired_at)))?;
        Ok(identity)
    }

    fn parse(
        ca_pem: &[u8],
        cert_pem: &[u8],
        key_pem: &[u8],
        node: NodeId,
        cluster_name: &str,
    ) -> Result<Self, IdentityError> {
        let cluster: ClusterName = cluster_name.parse()?;
        let authorities = certificates(ca_pem).ok_or(IdentityError::Authority)?;
        let mut chain = certificates(cert_pem).ok_or(IdentityError::Certificate)?;
        let cross_certificates = chain.extract_if(1.., |one| is_cross_certificate(one)).collect();
        let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(|_| IdentityError::Key)?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|_| IdentityError::Authority)?;
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let identity = Self {
            node,
            cluster,
            authorities,
            roots: Arc::new(roots),
            chain,
            cross_certificates,
            key,
            provider,
        };
        identity.check_key()?;
        Ok(identity)
    }

    /// The node's id.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The node's cluster.
    #[must_use]
    pub fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// When the node's certificate expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn expires_at(&self) -> i64 {
        let leaf = self.chain.first().and_then(|leaf| parsed(leaf));
        leaf.map_or(0, |leaf| leaf.validity().not_after.timestamp())
    }

    /// Whether a time, in seconds since the Unix epoch, is in the validity period of the node's certificate.
    #[must_use]
    pub fn is_valid_at(&self, time: i64) -> bool {
        let leaf = self.chain.first().and_then(|leaf| parsed(leaf));
        leaf.is_some_and(|leaf| leaf.validity().not_before.timestamp() <= time)
            && time <= self.expires_at()
    }

    /// When the CA that issued the node's chain expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn authority_expires_at(&self) -> Option<i64> {
        let top = parsed(self.chain.last()?)?;
        self.authorities
            .iter()
            .filter_map(|authority| parsed(authority))
            .filter(|authority| authority.subject() == top.issuer())
            .map(|authority| authority.validity().not_after.timestamp())
            .max()
    }

    /// The DNS names and IP addresses in the node's certificate, except the name that identifies it to peers.
    #[must_use]
    pub fn api_names(&self) -> BTreeSet<String> {
        let leaf = self.chain.first();
        leaf.map_or_else(BTreeSet::new, |leaf| api_names(leaf, &self.cluster))
    }

    /// Whether the node trusts the first certificate in a PEM text.
    #[must_use]
    pub fn trusts(&self, ca_pem: &str) -> bool {
        CertificateDer::from_pem_slice(ca_pem.as_bytes())
            .is_ok_and(|ca| self.authorities.contains(&ca))
    }

    /// Whether that CA has signed the node's certificate.
    #[must_use]
    pub fn is_issued_by(&self, ca_pem: &str) -> bool {
        let (Ok(ca), Some(leaf)) = (
            CertificateDer::from_pem_slice(ca_pem.as_bytes()),
            self.chain.first().and_then(|leaf| parsed(leaf)),
        ) else {
            return false;
        };
        parsed(&ca).is_some_and(|ca| {
            super::signature::has_signed(
                &ca,
                leaf.tbs_certificate.as_ref(),
                &leaf.signature_value.data,
            )
        })
    }

    /// Whether the node's certificate file has exactly these cross-certificates.
    #[must_use]
    pub fn has_cross_certificates(&self, pem: &str) -> bool {
        self.cross_certificates == certificates(pem.as_bytes()).unwrap_or_default()
    }

    /// Checks the certificate as of a point in time.
    fn check_certificate(&self, now: UnixTime) -> Result<(), IdentityError> {
        let (leaf, intermediates) = self.chain.split_first().ok_or(IdentityError::Certificate)?;
        let expected = self.cluster.node_name(self.node);
        let name =
            ServerName::try_from(expected.clone()).map_err(|_| IdentityError::Certificate)?;
        let explain = |error| self.explain(error, leaf, &self.authorities);
        let unusable = |_| IdentityError::Authority;
        let server =
            WebPkiServerVerifier::builder_with_provider(self.roots.clone(), self.provider.clone())
                .build()
                .map_err(unusable)?;
        server.verify_server_cert(leaf, intermediates, &name, &[], now).map_err(explain)?;
        let client =
            WebPkiClientVerifier::builder_with_provider(self.roots.clone(), self.provider.clone())
                .build()
                .map_err(unusable)?;
        client.verify_client_cert(leaf, intermediates, now).map_err(explain)?;
        // TLS accepts a certificate with several names, but peers require exactly one node name.
        if node_of_certificate(leaf, &self.cluster) != Some(self.node) {
            return Err(self.wrong_name(leaf));
        }
        Ok(())
    }

    fn check_key(&self) -> Result<(), IdentityError> {
        match CertifiedKey::from_der(self.chain.clone(), self.key.clone_key(), &self.provider) {
            Ok(_) => Ok(()),
            Err(rustls::Error::InconsistentKeys(_)) => Err(IdentityError::KeyMismatch),
            Err(_) => Err(IdentityError::Key),
        }
    }

    fn wrong_name(&self, leaf: &[u8]) -> IdentityError {
        let found = dns_names(leaf);
        IdentityError::WrongName {
            found: if found.is_empty() { "no DNS name".to_owned() } else { found.join(", ") },
            expected: self.cluster.node_name(self.node),
        }
    }

    fn explain(
        &self,
        error: rustls::Error,
        leaf: &[u8],
        authorities: &[CertificateDer<'_>],
    ) -> IdentityError {
        let rustls::Error::InvalidCertificate(reason) = &error else {
            return IdentityError::Unusable(error);
        };
        match reason {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                IdentityError::WrongAuthority {
                    issuer: described(leaf, |c| c.issuer().to_string()),
                    authority: authorities
                        .iter()
                        .map(|a| described(a, |c| c.subject().to_string()))
                        .collect::<Vec<_>>()
                        .join(" or "),
                }
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                self.wrong_name(leaf)
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                IdentityError::Expired(described(leaf, |c| c.validity().not_after.to_string()))
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                IdentityError::NotYetValid(described(leaf, |c| c.validity().not_before.to_string()))
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                IdentityError::WrongUsage
            }
            _ => IdentityError::Unusable(error),
        }
    }
}

fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem)
        .take(CERTIFICATES_MAX)
        .collect::<Result<_, _>>()
        .ok()?;
    (!found.is_empty()).then_some(found)
}

fn parsed(der: &[u8]) -> Option<x509_parser::certificate::X509Certificate<'_>> {
    Some(x509_parser::parse_x509_certificate(der).ok()?.1)
}

fn described(
    certificate: &[u8],
    describe: impl Fn(&x509_parser::certificate::X509Certificate<'_>) -> String,
) -> String {
    x509_parser::parse_x509_certificate(certificate)
        .map_or_else(|_| "an unreadable certificate".to_owned(), |(_, c)| describe(&c))
}

#[cfg(test)]
mod tests;
