//! Certificates that OpenSSL accepts and the rules of the Web PKI do not: X.509
//! version 1, the CA flag on the peer's own certificate, and a host name only in the common name.
//! The usual `openssl` commands make all three.
//!
//! These rules apply only with configured CA certificates, never with those of the operating system.
//! They do not evaluate name constraints, so they refuse a chain that has any.

use rustls::CertificateError;
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ExtendedKeyUsage, GeneralName, ParsedExtension};
use x509_parser::x509::X509Version;

/// Maximum number of CA certificates that a peer may send with a certificate that
/// has X.509 version 1, the CA flag, or no subject alternative name.
const INTERMEDIATES_MAX: usize = 4;

type Algorithms<'a> = &'a [&'a dyn SignatureVerificationAlgorithm];

/// Which end of a connection presents a chain.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Server,
    Client,
}

/// The certificates of a peer, and those that are trusted.
pub(super) struct Chain<'a> {
    leaf: X509Certificate<'a>,
    sent: Vec<X509Certificate<'a>>,
    configured: Vec<X509Certificate<'a>>,
}

impl<'a> Chain<'a> {
    /// `None` if these rules cannot apply.
    pub(super) fn parse(
        leaf: &'a [u8],
        sent: &'a [CertificateDer<'_>],
        configured: &'a [CertificateDer<'_>],
    ) -> Option<Self> {
        if configured.is_empty() || sent.len() > INTERMEDIATES_MAX {
            return None;
        }
        Some(Self {
            leaf: parse(leaf)?,
            sent: parse_all(sent)?,
            configured: parse_all(configured)?,
        })
    }

    /// Whether [`Self::verify`] decides about a certificate that the Web PKI's rules refuse.
    pub(super) fn is_home_made(&self) -> bool {
        self.is_version_1() || self.leaf.is_ca() || self.pinned().is_some()
    }

    pub(super) fn is_version_1(&self) -> bool {
        self.leaf.version() == X509Version::V1
    }

    fn pinned(&self) -> Option<usize> {
        let is_leaf = |one: &X509Certificate<'_>| one.as_raw() == self.leaf.as_raw();
        self.configured.iter().position(is_leaf)
    }

    /// Checks everything but the host name. Returns the position of the trust anchor among the configured certificates.
    pub(super) fn verify(
        &self,
        side: Side,
        now: UnixTime,
        algorithms: Algorithms<'_>,
    ) -> Result<usize, CertificateError> {
        check(&self.leaf, side, now)?;
        let usage = self.leaf.key_usage();
        let usage = usage.map_err(|_| CertificateError::BadEncoding)?;
        if usage.is_some_and(|it| !it.value.digital_signature() && !it.value.key_encipherment()) {
            return Err(CertificateError::InvalidPurpose);
        }
        if let Some(anchor) = self.pinned() {
            return Ok(anchor);
        }
        let mut current = &self.leaf;
        for below in 0..=self.sent.len() {
            let is_issuer = |ca: &X509Certificate<'_>| {
                ca.subject().as_raw() == current.issuer().as_raw()
                    && may_issue(ca, below)
                    && check(ca, side, now).is_ok()
                    && has_signed(ca, current, algorithms)
            };
            let mut roots = self.configured.iter();
            if let Some(anchor) =
                roots.position(|ca| (ca.is_ca() || is_old_root(ca)) && is_issuer(ca))
            {
                return Ok(anchor);
            }
            let issuer = self.sent.iter().find(|ca| ca.is_ca() && is_issuer(ca));
            current = issuer.ok_or(CertificateError::UnknownIssuer)?;
        }
        Err(CertificateError::UnknownIssuer)
    }

    /// Whether the common name is that of the host. As in libpq, it counts only if no subject
    /// alternative name has the host's type.
    pub(super) fn has_common_name(&self, host: &ServerName<'_>) -> bool {
        let is_dns = matches!(host, ServerName::DnsName(_));
        let has_type = |name: &GeneralName<'_>| match name {
            GeneralName::DNSName(_) => is_dns,
            GeneralName::IPAddress(_) => !is_dns,
            GeneralName::Invalid(..) => true,
            _ => false,
        };
        let counts = match self.leaf.subject_alternative_name() {
            Ok(Some(names)) => !names.value.general_names.iter().any(has_type),
            Ok(None) => true,
            Err(_) => false,
        };
        let mut issuers = self.sent.iter().chain(&self.configured);
        if !counts || issuers.any(|ca| !matches!(ca.name_constraints(), Ok(None))) {
            return false;
        }
        let first = self.leaf.subject().iter_common_name().next();
        let Some(name) = first.and_then(|name| name.as_str().ok()) else {
            return false;
        };
        let host = host.to_str();
        match (name.strip_prefix("*."), host.split_once('.')) {
            (Some(domain), Some((_, parent))) => is_dns && domain.eq_ignore_ascii_case(parent),
            _ => name.eq_ignore_ascii_case(&host),
        }
    }
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    rest.is_empty().then_some(certificate)
}

fn parse_all<'a>(list: &'a [CertificateDer<'_>]) -> Option<Vec<X509Certificate<'a>>> {
    list.iter().map(|der| parse(der)).collect()
}

/// The public key in a certificate of any version.
pub(super) fn public_key(der: &[u8]) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let certificate = parse(der)?;
    Some(certificate.public_key().raw.to_vec().into())
}

/// What every certificate of a chain must meet.
fn check(
    certificate: &X509Certificate<'_>,
    side: Side,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now_s < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now_s > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    let allows = |usage: &ExtendedKeyUsage<'_>| match side {
        Side::Server => usage.server_auth,
        Side::Client => usage.client_auth,
    };
    for extension in certificate.extensions() {
        let is_handled = match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) if !allows(usage) => {
                return Err(CertificateError::InvalidPurpose);
            }
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_) => true,
            ParsedExtension::NameConstraints(_) | ParsedExtension::ParseError { .. } => false,
            _ => !extension.critical,
        };
        if !is_handled {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
    }
    Ok(())
}

/// Version 1 has no CA flag.
fn is_old_root(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1
        && certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Whether a CA may sign certificates with this many CAs between it and the peer's.
fn may_issue(ca: &X509Certificate<'_>, below: usize) -> bool {
    let (Ok(usage), Ok(constraints)) = (ca.key_usage(), ca.basic_constraints()) else {
        return false;
    };
    let length = constraints.and_then(|found| found.value.path_len_constraint);
    usage.is_none_or(|usage| usage.value.key_cert_sign())
        && length.is_none_or(|length| below <= length as usize)
}

fn has_signed(
    ca: &X509Certificate<'_>,
    certificate: &X509Certificate<'_>,
    algorithms: Algorithms<'_>,
) -> bool {
    let oid = certificate.signature_algorithm.algorithm.as_bytes();
    let named = algorithms.iter().copied().filter(|algorithm| {
        // An identifier begins with the tag and the length of its OID.
        let id = algorithm.signature_alg_id();
        id.get(2..).is_some_and(|rest| rest.starts_with(oid))
    });
    let key = SubjectPublicKeyInfoDer::from(ca.public_key().raw);
    let message: &[u8] = certificate.tbs_certificate.as_ref();
    is_signature(&key, named, message, &certificate.signature_value.data)
}

/// Whether a signature is valid with one of the algorithms.
pub(super) fn is_signature<'a>(
    key: &SubjectPublicKeyInfoDer<'_>,
    mut algorithms: impl Iterator<Item = &'a dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok(key) = RawPublicKeyEntity::try_from(key) else {
        return false;
    };
    algorithms.any(|algorithm| key.verify_signature(algorithm, message, signature).is_ok())
}
