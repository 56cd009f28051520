//! The cluster's certificate authority. It issues certificates for nodes and for API listeners.
//!
//! Invariants: only [`ClusterAuthority::issue_node`] and [`ClusterAuthority::certify_node`] put a node's name in a
//! certificate, and only node certificates can authenticate a client. So an API listener's certificate gives no access to
//! the peer port. A cross-certificate is limited to servers, and peers refuse every chain that contains one.
//! All keys made here are ECDSA P-256, which every client supports.

use super::names::{ClusterName, ClusterNameError};
use super::request::CertificateRequest;
use holdfast_types::{Date, NodeId};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SigningKey as _,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use time::{Duration, OffsetDateTime};
use x509_parser::certificate::X509Certificate;
use zeroize::Zeroizing;

/// How long before now certificates become valid, so that nodes with a slow clock accept them.
const BACKDATE: Duration = Duration::days(30);
/// How long the authority is valid. Replacing it affects every node, so it should outlive the cluster.
const AUTHORITY_VALIDITY: Duration = Duration::days(30 * 365);
/// How the common name of a generated authority begins.
const AUTHORITY_NAME: &str = "Holdfast authority";
/// How long issued certificates are valid.
const LEAF_VALIDITY: Duration = Duration::days(10 * 365);

/// Why the authority could not be created or loaded, or could not issue a certificate.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The cluster's name cannot be used in a certificate.
    #[error("the cluster's name cannot be used in a certificate")]
    ClusterName(#[from] ClusterNameError),
    /// The authority's certificate is not PEM, not X.509, or not allowed to sign certificates.
    #[error("the authority's certificate is not a PEM certificate that can sign others")]
    Certificate,
    /// The authority's key is not a usable PEM private key.
    #[error("the authority's key is not a usable PEM private key")]
    Key,
    /// Key and certificate do not match.
    #[error("the authority's key does not belong to its certificate")]
    Mismatch,
    /// A listener's certificate needs at least one name.
    #[error("a certificate needs at least one name or address")]
    NoName,
    /// A name given for a certificate is neither a DNS name nor an IP address.
    #[error("name {index} of the certificate is neither a DNS name nor an IP address")]
    Name {
        /// Which one, from 0.
        index: usize,
    },
    /// A name given for a certificate is the name of a node.
    #[error("name {index} is the name of a node, which only that node's certificate may contain")]
    NodeName {
        /// Which one, from 0.
        index: usize,
    },
    /// The node's id is 0.
    #[error("a node's id must be 1 or more")]
    NodeZero,
    /// The certificate request is malformed, or its signature is wrong.
    #[error("the certificate request is not a valid PEM request")]
    Request,
    /// The authority allows no CA below it, or one of the two was not created by Holdfast.
    #[error(
        "the CA is from an earlier release and allows no CA below it, or one of the CAs is from another program"
    )]
    CrossSign,
    /// The certificate could not be signed.
    #[error("cannot create the certificate")]
    Issue(#[source] rcgen::Error),
}

/// A certificate and its private key, both PEM. The key is wiped on drop. There is no `Debug`, so that it is never
/// logged.
pub struct IssuedCertificate {
    /// The certificate.
    pub cert_pem: String,
    /// Its private key (PKCS #8). Secret: write it with [`super::write_secret_file`].
    pub key_pem: Zeroizing<String>,
}

/// The authority of one cluster, with its private key. It has neither `Debug` nor `Clone`.
pub struct ClusterAuthority {
    cluster: ClusterName,
    cert_pem: String,
    issuer: Issuer<'static, KeyPair>,
    /// The date of what it issues.
    now: OffsetDateTime,
}

impl ClusterAuthority {
    /// Creates the authority for a cluster that does not exist yet, and so has no date of its own.
    pub fn generate(cluster_name: &str) -> Result<Self, AuthorityError> {
        Self::generate_at(cluster_name, own_date())
    }

    /// Creates a new authority for a cluster.
    pub fn generate_at(cluster_name: &str, now: Date) -> Result<Self, AuthorityError> {
        let now = OffsetDateTime::UNIX_EPOCH + std::time::Duration::from_millis(now.unix_ms());
        let cluster: ClusterName = cluster_name.parse()?;
        let key =
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(AuthorityError::Issue)?;
        let params = authority_params(&cluster, &key, now);
        let cert_pem = params.self_signed(&key).map_err(AuthorityError::Issue)?.pem();
        let issuer = Issuer::new(params, key);
        Ok(Self { cluster, cert_pem, issuer, now })
    }

    /// Loads an authority from its PEM certificate and key, for use outside its cluster.
    pub fn load(cluster_name: &str, cert_pem: &str, key_pem: &str) -> Result<Self, AuthorityError> {
        Self::load_at(cluster_name, cert_pem, key_pem, own_date())
    }

    /// Whether the first certificate in a PEM text is valid at a date.
    #[must_use]
    pub fn is_valid_at(cert_pem: &str, now: Date) -> bool {
        let now = i64::try_from(now.unix_s()).unwrap_or(i64::MAX);
        inspect(cert_pem, |found| {
            (found.validity().not_before.timestamp()..=found.validity().not_after.timestamp())
                .contains(&now)
        }) == Some(true)
    }

    /// Loads the authority of a cluster, which then issues certificates with this date.
    pub fn load_at(
        cluster_name: &str,
        cert_pem: &str,
        key_pem: &str,
        now: Date,
    ) -> Result<Self, AuthorityError> {
        let cluster: ClusterName = cluster_name.parse()?;
        let key = KeyPair::from_pem(key_pem).map_err(|_| AuthorityError::Key)?;
        let (_, pem) = x509_parser::pem::parse_x509_pem(cert_pem.as_bytes())
            .map_err(|_| AuthorityError::Certificate)?;
        let certificate = pem.parse_x509().map_err(|_| AuthorityError::Certificate)?;
        if !certificate.is_ca() {
            return Err(AuthorityError::Certificate);
        }
        if certificate.public_key().raw != key.subject_public_key_info() {
            return Err(AuthorityError::Mismatch);
        }
        let issuer =
            Issuer::from_ca_cert_pem(cert_pem, key).map_err(|_| AuthorityError::Certificate)?;
        Ok(Self {
            cluster,
            cert_pem: cert_pem.to_owned(),
            issuer,
            now: OffsetDateTime::UNIX_EPOCH + std::time::Duration::from_millis(now.unix_ms()),
        })
    }

    /// Whether a certificate is one of those in a PEM text.
    #[must_use]
    pub fn is_among(cert_pem: &str, all_pem: &str) -> bool {
        let Ok(certificate) = CertificateDer::from_pem_slice(cert_pem.as_bytes()) else {
            return false;
        };
        let mut all = CertificateDer::pem_slice_iter(all_pem.as_bytes()).flatten();
        all.any(|known| known == certificate)
    }

    /// The authority's certificate. All nodes and API clients must trust it.
    #[must_use]
    pub fn cert_pem(&self) -> &str {
        &self.cert_pem
    }

    /// The authority's private key. Secret: with it, anyone can join the cluster's peer network.
    #[must_use]
    pub fn key_pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.issuer.key().serialize_pem())
    }

    /// Signs a text. [`super::is_signed_by_authority`] verifies it. The text must begin with its purpose in words: then it can
    /// never be taken for a certificate, which begins with a byte that is no letter.
    pub fn sign(&self, text: &str) -> Result<Vec<u8>, AuthorityError> {
        self.issuer.key().sign(text.as_bytes()).map_err(AuthorityError::Issue)
    }

    /// Issues a node's certificate, for both ends of a peer connection. `extra_names` are further DNS names or
    /// addresses, so that the certificate can also serve the node's API.
    pub fn issue_node(
        &self,
        node: NodeId,
        extra_names: &[String],
    ) -> Result<IssuedCertificate, AuthorityError> {
        self.issue(&self.node_params(node, extra_names)?)
    }

    /// Issues a node's certificate for a key that only the node has. It is valid for `validity`.
    pub fn certify_node(
        &self,
        request: &CertificateRequest,
        node: NodeId,
        extra_names: &[String],
        validity: std::time::Duration,
    ) -> Result<String, AuthorityError> {
        let mut params = self.node_params(node, extra_names)?;
        params.not_after = self.now + validity;
        let certificate = params.signed_by(request.public_key(), &self.issuer);
        Ok(certificate.map_err(AuthorityError::Issue)?.pem())
    }

    fn node_params(
        &self,
        node: NodeId,
        extra_names: &[String],
    ) -> Result<CertificateParams, AuthorityError> {
        if node.0 == 0 {
            return Err(AuthorityError::NodeZero);
        }
        self.reject_node_names(extra_names)?;
        let own = self.cluster.node_name(node);
        let mut names = vec![own.clone()];
        names.extend_from_slice(extra_names);
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.params(&format!("node-{node}"), &names, usages, 1)
    }

    /// Issues a certificate for an API listener with the given DNS names and addresses. It does not identify a node.
    pub fn issue_api(&self, names: &[String]) -> Result<IssuedCertificate, AuthorityError> {
        if names.is_empty() {
            return Err(AuthorityError::NoName);
        }
        self.reject_node_names(names)?;
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.issue(&self.params("api", names, usages, 0)?)
    }

    /// Certifies the CA of a cluster that replaces this one's, for servers only. With the result in their chain, clients
    /// that trust this CA verify the successor's certificates. It gives this CA no power over those who trust the successor.
    pub fn cross_sign(&self, successor: &Self) -> Result<String, AuthorityError> {
        // OpenSSL and Go enforce the limit of a root. An organization's CA must not get a subordinate unasked.
        let allows_successors = inspect(&self.cert_pem, |own| {
            let constraints = own.basic_constraints().ok().flatten();
            own.subject().to_string().contains(AUTHORITY_NAME)
                && constraints.is_some_and(|found| found.value.path_len_constraint.is_none())
        });
        let mut params = authority_params(&successor.cluster, successor.issuer.key(), self.now);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        // The default is derived from the subject's key, so it would repeat at a second restore.
        let serial = self.now.unix_timestamp_nanos();
        params.serial_number = Some(serial.to_be_bytes().to_vec().into());
        let signed = params
            .signed_by(successor.issuer.key(), &self.issuer)
            .map_err(AuthorityError::Issue)?
            .pem();
        let subject = |pem: &str| inspect(pem, |found| found.subject().as_raw().to_vec());
        if allows_successors != Some(true) || subject(&signed) != subject(&successor.cert_pem) {
            return Err(AuthorityError::CrossSign);
        }
        Ok(signed)
    }

    fn reject_node_names(&self, names: &[String]) -> Result<(), AuthorityError> {
        match names
            .iter()
            .position(|name| self.cluster.node_of(&name.to_ascii_lowercase()).is_some())
        {
            Some(index) => Err(AuthorityError::NodeName { index }),
            None => Ok(()),
        }
    }

    /// The first `skipped` names are not the caller's. Indexes in errors do not count them.
    fn params(
        &self,
        common_name: &str,
        names: &[String],
        usages: Vec<ExtendedKeyUsagePurpose>,
        skipped: usize,
    ) -> Result<CertificateParams, AuthorityError> {
        for (index, name) in names.iter().enumerate().skip(skipped) {
            if rustls_pki_types::ServerName::try_from(name.trim_start_matches("*.")).is_err() {
                return Err(AuthorityError::Name { index: index - skipped });
            }
        }
        let mut params = CertificateParams::new(names.to_vec()).map_err(AuthorityError::Issue)?;
        params.distinguished_name = name(common_name, &self.cluster);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, self.now, LEAF_VALIDITY);
        Ok(params)
    }

    /// Issues a certificate with a new key.
    fn issue(&self, params: &CertificateParams) -> Result<IssuedCertificate, AuthorityError> {
        let key =
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(AuthorityError::Issue)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(AuthorityError::Issue)?;
        Ok(IssuedCertificate {
            cert_pem: certificate.pem(),
            key_pem: Zeroizing::new(key.serialize_pem()),
        })
    }
}

fn own_date() -> Date {
    let since = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Date::from_unix_s(since.as_secs())
}

fn authority_params(
    cluster: &ClusterName,
    key: &KeyPair,
    now: OffsetDateTime,
) -> CertificateParams {
    let mut params = CertificateParams::default();
    // Distinguishes authorities of clusters with the same name in error messages.
    let fingerprint: String =
        params.key_identifier(key).iter().take(4).map(|byte| format!("{byte:02x}")).collect();
    params.distinguished_name = name(&format!("{AUTHORITY_NAME} {fingerprint}"), cluster);
    // After disaster recovery, the CAs of later clusters are below this one.
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    set_validity(&mut params, now, AUTHORITY_VALIDITY);
    params
}

/// Reads something from the first certificate in a PEM text.
fn inspect<T>(cert_pem: &str, read: impl FnOnce(&X509Certificate<'_>) -> T) -> Option<T> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(cert_pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    Some(read(&certificate))
}

fn name(common_name: &str, cluster: &ClusterName) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, cluster.as_str());
    name.push(DnType::CommonName, common_name);
    name
}

fn set_validity(params: &mut CertificateParams, now: OffsetDateTime, validity: Duration) {
    params.not_before = now - BACKDATE;
    params.not_after = now + validity;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::{Identity, node_of_chain};
    use rustls::RootCertStore;
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier as _;
    use rustls_pki_types::{ServerName, UnixTime};
    use std::sync::Arc;

    fn generate() -> ClusterAuthority {
        ClusterAuthority::generate("prod").unwrap()
    }

    /// The default of the library has changed before, and P-384 makes each handshake slower.
    #[test]
    fn keys_are_p256() {
        let key = KeyPair::from_pem(&generate().key_pem()).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }

    /// An authority as earlier releases created it.
    fn without_subordinates() -> ClusterAuthority {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let cluster: ClusterName = "prod".parse().unwrap();
        let mut params = authority_params(&cluster, &key, OffsetDateTime::now_utc());
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let cert_pem = params.self_signed(&key).unwrap().pem();
        ClusterAuthority::load("prod", &cert_pem, &key.serialize_pem()).unwrap()
    }

    fn chain(pem: &str) -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect()
    }

    fn verifies(authority: &ClusterAuthority, chain_pem: &str, name: &str) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(chain(authority.cert_pem()).remove(0)).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        let (chain, name) = (chain(chain_pem), ServerName::try_from(name).unwrap());
        verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn successor_is_verified_by_its_predecessors_and_not_the_reverse() {
        let all = [generate(), generate(), generate()];
        let [first, second, third] = &all;
        let crossed = [second.cross_sign(third), first.cross_sign(second)];
        let crossed = crossed.map(Result::unwrap).concat();
        let names = ["vault.example".to_owned()];
        let served = |by: &ClusterAuthority| by.issue_api(&names).unwrap().cert_pem + &crossed;
        for authority in &all {
            assert!(verifies(authority, &served(third), "vault.example"));
        }
        for lost in [first, second] {
            assert!(!verifies(third, &served(lost), "vault.example"));
        }
        let limited = without_subordinates().cross_sign(third);
        assert!(matches!(limited, Err(AuthorityError::CrossSign)));
    }

    #[test]
    fn cross_certificate_does_not_make_a_node_of_a_copy_a_peer() {
        let (original, copy) = (generate(), generate());
        let node = copy.issue_node(NodeId(2), &[]).unwrap();
        let crossed = original.cross_sign(&copy).unwrap();
        let extended = format!("{}{crossed}", node.cert_pem);
        // TLS alone would accept it from the node that was dialed.
        assert!(verifies(&original, &extended, "node-2.prod"));
        assert_eq!(node_of_chain(&chain(&extended), &original.cluster), None);
        let load = |by: &ClusterAuthority| {
            let (ca, key) = (by.cert_pem().as_bytes(), node.key_pem.as_bytes());
            Identity::load(ca, extended.as_bytes(), key, NodeId(2), "prod").ok()
        };
        assert!(load(&original).is_none());
        let own = load(&copy).unwrap();
        assert_eq!(node_of_chain(&own.chain, &copy.cluster), Some(NodeId(2)));
        assert!(own.has_cross_certificates(&crossed) && !own.has_cross_certificates(""));
    }
}
