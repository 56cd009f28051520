//! Certificates that OpenSSL or Vault accept and webpki does not. The usual `openssl` commands make X.509 version 1, the
//! CA flag on the peer's own certificate, and a host name only in the common name. Private CAs use all types of name
//! constraints, critical policy extensions and `anyExtendedKeyUsage`.
//!
//! These rules apply only with configured CA certificates, never with those of the operating system. They validate the
//! whole path, and rely on no check of webpki.

use super::{name_constraints, policies};
use rustls::CertificateError;
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use std::net::IpAddr;
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ExtendedKeyUsage, GeneralName, ParsedExtension};
use x509_parser::x509::X509Version;

/// Maximum number of CA certificates that a peer may send with a certificate that the Web PKI's rules refuse.
const INTERMEDIATES_MAX: usize = 7;
/// Maximum number of signatures that are verified in the search for a peer's trusted CA.
const SIGNATURES_MAX: usize = 32;

type Algorithms<'a> = &'a [&'a dyn SignatureVerificationAlgorithm];

/// What a chain is presented for.
#[derive(Clone, Copy)]
pub enum Purpose {
    /// A TLS server.
    Server,
    /// A TLS client.
    Client,
    /// The extended key usage with this encoded object identifier.
    Other(&'static [u8]),
}

/// The certificates of a peer, and those that are trusted.
pub struct Chain<'a> {
    leaf: X509Certificate<'a>,
    sent: Vec<X509Certificate<'a>>,
    configured: Vec<X509Certificate<'a>>,
}

impl<'a> Chain<'a> {
    /// `None` if these rules cannot apply.
    #[must_use]
    pub fn parse(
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

    /// Whether the error of [`Self::verify`] says more than that of webpki.
    pub(super) fn is_home_made(&self) -> bool {
        self.leaf.version() == X509Version::V1 || !self.is_end_entity()
    }

    pub(super) fn is_end_entity(&self) -> bool {
        !self.leaf.is_ca() && self.pinned().is_none()
    }

    fn pinned(&self) -> Option<usize> {
        let is_leaf = |one: &X509Certificate<'_>| one.as_raw() == self.leaf.as_raw();
        self.configured.iter().position(is_leaf)
    }

    /// Checks everything but the host name. Returns the position of the trust anchor among the configured certificates.
    pub(super) fn verify(
        &self,
        purpose: Purpose,
        now: UnixTime,
        algorithms: Algorithms<'_>,
    ) -> Result<usize, CertificateError> {
        check(&self.leaf, purpose, now)?;
        let usage = self.leaf.key_usage().map_err(|_| CertificateError::BadEncoding)?;
        if usage.is_some_and(|it| !it.value.digital_signature() && !it.value.key_encipherment()) {
            return Err(CertificateError::InvalidPurpose);
        }
        if let Some(anchor) = self.pinned() {
            return Ok(anchor);
        }
        let mut search =
            Search { chain: self, purpose, now, algorithms, signatures_left: SIGNATURES_MAX };
        search.anchor(&mut vec![&self.leaf]).ok_or(CertificateError::UnknownIssuer)
    }

    /// Whether a subject alternative name is that of the host, for certificates that webpki cannot parse.
    #[must_use]
    pub fn has_alternative_name(&self, host: &ServerName<'_>) -> bool {
        let is_host = |name: &GeneralName<'_>| match (name, host) {
            (GeneralName::DNSName(name), ServerName::DnsName(_)) => is_name_of(name, host),
            (GeneralName::IPAddress(bytes), ServerName::IpAddress(ip)) => match IpAddr::from(*ip) {
                IpAddr::V4(ip) => ip.octets() == **bytes,
                IpAddr::V6(ip) => ip.octets() == **bytes,
            },
            _ => false,
        };
        let names = self.leaf.subject_alternative_name();
        matches!(names, Ok(Some(names)) if names.value.general_names.iter().any(is_host))
    }

    /// Whether the common name is that of the host. As in libpq, it counts only if no subject
    /// alternative name has the host's type.
    #[must_use]
    pub fn has_common_name(&self, host: &ServerName<'_>) -> bool {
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
        first.is_some_and(|name| name.as_str().is_ok_and(|name| is_name_of(name, host)))
    }
}

fn is_name_of(name: &str, host: &ServerName<'_>) -> bool {
    let is_dns = matches!(host, ServerName::DnsName(_));
    let host = host.to_str();
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, parent))) => is_dns && domain.eq_ignore_ascii_case(parent),
        _ => name.eq_ignore_ascii_case(&host),
    }
}

/// Tries all paths, because a cross-signed CA can have other constraints on each.
struct Search<'c, 'a> {
    chain: &'c Chain<'a>,
    purpose: Purpose,
    now: UnixTime,
    algorithms: Algorithms<'c>,
    signatures_left: usize,
}

impl<'c, 'a> Search<'c, 'a> {
    /// The position of a configured certificate that completes a path, which begins with the peer's certificate.
    fn anchor(&mut self, path: &mut Vec<&'c X509Certificate<'a>>) -> Option<usize> {
        let chain = self.chain;
        for (at, ca) in chain.configured.iter().enumerate() {
            if (ca.is_ca() || is_old_root(ca))
                && self.extends(path, ca)
                && policies::hold(path)
                && name_constraints::hold(&[path.as_slice(), &[ca]].concat())
            {
                return Some(at);
            }
        }
        for ca in &chain.sent {
            let is_new = path.iter().all(|below| below.as_raw() != ca.as_raw());
            if ca.is_ca() && is_new && self.extends(path, ca) {
                path.push(ca);
                if let Some(anchor) = self.anchor(path) {
                    return Some(anchor);
                }
                path.pop();
            }
        }
        None
    }

    fn extends(&mut self, path: &[&X509Certificate<'_>], ca: &X509Certificate<'_>) -> bool {
        let Some(last) = path.last().filter(|_| self.signatures_left > 0) else {
            return false;
        };
        let is_candidate = ca.subject().as_raw() == last.issuer().as_raw()
            && may_issue(ca, path.len() - 1)
            && check(ca, self.purpose, self.now).is_ok();
        self.signatures_left -= usize::from(is_candidate);
        is_candidate && has_signed(ca, last, self.algorithms)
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
    purpose: Purpose,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now_s < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now_s > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    let allows = |usage: &ExtendedKeyUsage<'_>| match purpose {
        Purpose::Server => usage.server_auth,
        Purpose::Client => usage.client_auth,
        Purpose::Other(oid) => usage.other.iter().any(|other| other.as_bytes() == oid),
    };
    let is_repeated = certificate.extensions_map().is_err();
    if is_repeated || certificate.signature_algorithm != certificate.tbs_certificate.signature {
        return Err(CertificateError::BadEncoding);
    }
    for extension in certificate.extensions() {
        let is_handled = match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) if !usage.any && !allows(usage) => {
                return Err(CertificateError::InvalidPurpose);
            }
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::InhibitAnyPolicy(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::NameConstraints(_)
            | ParsedExtension::PolicyConstraints(_)
            | ParsedExtension::PolicyMappings(_)
            | ParsedExtension::SubjectAlternativeName(_) => true,
            ParsedExtension::ParseError { .. } => false,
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
        algorithm.signature_alg_id().get(2..).is_some_and(|rest| rest.starts_with(oid))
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
