//! Clients' requests for certificates (PKCS #10).

use super::authority::is_ca;
use super::subject::requested;
use super::x509::{RawName, Signed, encoded};
use crate::support::input::pem_error;
use der::Decode;
use der::asn1::{Any, ObjectIdentifier};
use holdfast_contract::Refusal;
use holdfast_keys::{PemBlock, PemKind, pem_blocks};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage, KeyUsages};
use x509_cert::name::Name;
use x509_cert::request::{CertReq, ExtensionReq};
use x509_cert::{Certificate, SubjectPublicKeyInfo};

/// Maximum size of a certificate signing request (CSR) in bytes.
const CSR_BYTES_MAX: usize = 64 * 1024;
const EXTENSION_REQUEST: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.14");
/// Extensions that the issuer decides: key identifiers, constraints, addresses.
const OF_ISSUER: [&str; 9] = [
    "2.5.29.14",
    "2.5.29.15",
    "2.5.29.19",
    "2.5.29.30",
    "2.5.29.31",
    "2.5.29.35",
    "2.5.29.36",
    "2.5.29.46",
    "1.3.6.1.5.5.7.1.1",
];

/// A request whose signature is valid.
pub(super) struct Csr {
    pub(super) subject: Name,
    pub(super) raw_subject: RawName,
    pub(super) public_key: SubjectPublicKeyInfo,
    pub(super) extensions: Vec<Extension>,
}

fn refuse(what: &str) -> Refusal {
    Refusal::field("csr", what)
}

impl Csr {
    /// Reads a request in PEM.
    pub(super) fn from_pem(text: &str) -> Result<Self, Refusal> {
        if text.len() > CSR_BYTES_MAX {
            return Err(refuse("is too large"));
        }
        Self::from_der(&only_block("csr", text, PemKind::Csr)?.der)
    }

    /// Reads a request. The signature proves that the client has the key.
    pub(super) fn from_der(der: &[u8]) -> Result<Self, Refusal> {
        let malformed = || refuse("is not a valid PKCS #10 request");
        let csr = CertReq::from_der(der).map_err(|_| malformed())?;
        let signed = Signed::parse(der).ok_or_else(malformed)?;
        let parts = signed.content.decode_as::<Vec<Any>>().ok();
        let raw_subject = parts.and_then(|parts| parts.into_iter().nth(1));
        if !signed.proves_possession_of(&csr.info.public_key) {
            return Err(refuse("its signature is not valid, or uses an old algorithm"));
        }
        let mut extensions = Vec::new();
        for attribute in csr.info.attributes.iter() {
            if attribute.oid == EXTENSION_REQUEST {
                for value in attribute.values.iter() {
                    let more = value.decode_as::<ExtensionReq>();
                    extensions.extend(more.map_err(|_| refuse("its extensions are not valid"))?.0);
                }
            }
        }
        Ok(Self {
            subject: csr.info.subject,
            raw_subject: raw_subject.ok_or_else(malformed)?,
            public_key: csr.info.public_key,
            extensions,
        })
    }

    pub(super) fn common_name(&self) -> Result<String, Refusal> {
        Ok(requested(&self.subject)?.0)
    }

    /// The extensions that an issuer copies for callers that it trusts.
    pub(super) fn copied(&self) -> Vec<Extension> {
        let mut copied: Vec<Extension> = Vec::new();
        for extension in &self.extensions {
            let of_issuer = OF_ISSUER.contains(&extension.extn_id.to_string().as_str());
            let known = copied.iter().any(|other| other.extn_id == extension.extn_id);
            if !of_issuer && !known {
                copied.push(extension.clone());
            }
        }
        copied
    }

    /// The requested usages of the key, without those of CAs.
    pub(super) fn key_usage(&self) -> Result<Option<der::flagset::FlagSet<KeyUsages>>, Refusal> {
        let of_ca = KeyUsages::KeyCertSign | KeyUsages::CRLSign;
        let usage: Option<KeyUsage> = self.extension("2.5.29.15")?;
        Ok(usage.map(|usage| usage.0 - of_ca))
    }

    /// The requested basic constraints, which say whether the client asks for a CA's certificate.
    pub(super) fn basic_constraints(&self) -> Result<Option<BasicConstraints>, Refusal> {
        self.extension("2.5.29.19")
    }

    fn extension<'a, T: Decode<'a, Error = der::Error>>(
        &'a self,
        oid: &str,
    ) -> Result<Option<T>, Refusal> {
        let oid = ObjectIdentifier::new_unwrap(oid);
        let found = self.extensions.iter().find(|extension| extension.extn_id == oid);
        let value = found.map(|extension| T::from_der(extension.extn_value.as_bytes()));
        value.transpose().map_err(|_| refuse("its extensions are not valid"))
    }
}

/// The only block of this kind. The private key that `format=pem_bundle` puts before it is allowed.
fn only_block(field: &str, text: &str, kind: PemKind) -> Result<PemBlock, Refusal> {
    let mut blocks = pem_blocks(text, &[kind, PemKind::PrivateKey]).map_err(pem_error(field))?;
    blocks.retain(|block| block.kind == kind);
    let only = <[PemBlock; 1]>::try_from(blocks).map_err(|blocks| {
        let what = format!("must contain one PEM block of its type, not {}", blocks.len());
        Refusal::field(field, &what)
    });
    let [block] = only?;
    Ok(block)
}

/// The only certificate in a field.
pub(super) fn only_certificate(field: &str, text: &str) -> Result<(Vec<u8>, Certificate), Refusal> {
    let der = only_block(field, text, PemKind::Certificate)?.der.to_vec();
    let certificate = Certificate::from_der(&der)
        .map_err(|_| Refusal::field(field, "is not a valid certificate"))?;
    Ok((der, certificate))
}

/// Refuses certificates of CAs.
pub(super) fn require_leaf(certificate: &[u8]) -> Result<(), Refusal> {
    let certificate = encoded(Certificate::from_der(certificate))?;
    if is_ca(&certificate) {
        return Err(Refusal::Internal("a role issued the certificate of a CA"));
    }
    Ok(())
}
