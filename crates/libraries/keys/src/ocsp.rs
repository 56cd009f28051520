//! The messages of OCSP (RFC 6960), for the responder of the PKI engine and for clients.

use ::der::asn1::{Any, BitString, GeneralizedTime, ObjectIdentifier, OctetString};
use ::der::{Decode, Encode, Sequence, Tag, TagNumber, Tagged};
use sha1::Sha1;
use sha2::{Digest, Sha256, Sha384, Sha512};
use x509_cert::AlgorithmIdentifier;
use x509_cert::ext::Extensions;
use x509_cert::serial_number::SerialNumber;

/// The type of all responses with a content.
pub const BASIC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.48.1.1");
const SHA1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.14.3.2.26");
const SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
const SHA384: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.2");
const SHA512: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.3");

fn hash(algorithm: ObjectIdentifier, bytes: &[u8]) -> Option<Vec<u8>> {
    match algorithm {
        SHA1 => Some(Sha1::digest(bytes).to_vec()),
        SHA256 => Some(Sha256::digest(bytes).to_vec()),
        SHA384 => Some(Sha384::digest(bytes).to_vec()),
        SHA512 => Some(Sha512::digest(bytes).to_vec()),
        _ => None,
    }
}

/// Every hash by which a request can name a key. The PKI engine stores them in its index.
pub fn hashes(key: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    [SHA1, SHA256, SHA384, SHA512].into_iter().filter_map(move |algorithm| hash(algorithm, key))
}

/// A request.
#[derive(Sequence)]
pub struct OcspRequest {
    /// The content.
    pub tbs: TbsRequest,
    /// A signature, which responders can ignore.
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT", optional = "true")]
    pub signature: Option<Any>,
}

/// The content of a request.
#[derive(Sequence)]
pub struct TbsRequest {
    /// 0 for the only version.
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT", default = "Default::default")]
    pub version: u8,
    /// The client's name.
    #[asn1(context_specific = "1", tag_mode = "EXPLICIT", optional = "true")]
    pub requestor: Option<Any>,
    /// The certificates.
    pub requests: Vec<Request>,
    /// Extensions, such as a nonce.
    #[asn1(context_specific = "2", tag_mode = "EXPLICIT", optional = "true")]
    pub extensions: Option<Extensions>,
}

/// A question about one certificate.
#[derive(Sequence)]
pub struct Request {
    /// The certificate.
    pub certificate: CertificateId,
    /// Extensions.
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT", optional = "true")]
    pub extensions: Option<Extensions>,
}

/// Identifies a certificate by its issuer and serial number.
#[derive(Clone, Sequence)]
pub struct CertificateId {
    /// The algorithm of both hashes.
    pub hash: AlgorithmIdentifier,
    /// Hash of the issuer's name.
    pub name_hash: OctetString,
    /// Hash of the issuer's public key.
    pub key_hash: OctetString,
    /// The serial number.
    pub serial: SerialNumber,
}

impl CertificateId {
    /// Identifies a certificate by SHA-1 hashes, which all responders support. `issuer` is the issuer's encoded name, `key`
    /// the content of its public key, `serial` that of the serial number. `None` if the number is too long.
    #[must_use]
    pub fn new(issuer: &[u8], key: &[u8], serial: &[u8]) -> Option<Self> {
        Some(Self {
            hash: AlgorithmIdentifier { oid: SHA1, parameters: Some(Any::null()) },
            name_hash: OctetString::new(Sha1::digest(issuer).to_vec()).ok()?,
            key_hash: OctetString::new(Sha1::digest(key).to_vec()).ok()?,
            serial: SerialNumber::new(serial).ok()?,
        })
    }

    /// Whether this is the issuer, given by its encoded name and the content of its public key.
    #[must_use]
    pub fn is_issued_by(&self, issuer: &[u8], key: &[u8]) -> bool {
        let hash = |bytes: &[u8]| hash(self.hash.oid, bytes);
        hash(issuer).as_deref() == Some(self.name_hash.as_bytes())
            && hash(key).as_deref() == Some(self.key_hash.as_bytes())
    }

    /// Whether both name the same certificate.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.hash.oid == other.hash.oid
            && self.name_hash == other.name_hash
            && self.key_hash == other.key_hash
            && self.serial == other.serial
    }

    /// The request for this certificate. `None` if it has no encoding.
    #[must_use]
    pub fn request(&self) -> Option<Vec<u8>> {
        let request = OcspRequest {
            tbs: TbsRequest {
                version: 0,
                requestor: None,
                requests: vec![Request { certificate: self.clone(), extensions: None }],
                extensions: None,
            },
            signature: None,
        };
        request.to_der().ok()
    }
}

/// The signed content of a response.
#[derive(Sequence)]
pub struct ResponseData {
    /// 0 for the only version.
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT", default = "Default::default")]
    pub version: u8,
    /// The responder: its name in the tag 1, or its key identifier in the tag 2.
    pub responder: Any,
    /// When the response was signed.
    pub produced_at: GeneralizedTime,
    /// The answers.
    pub responses: Vec<SingleResponse>,
    /// Extensions, such as the request's nonce.
    #[asn1(context_specific = "1", tag_mode = "EXPLICIT", optional = "true")]
    pub extensions: Option<Extensions>,
}

/// The answer about one certificate.
#[derive(Sequence)]
pub struct SingleResponse {
    /// The certificate.
    pub certificate: CertificateId,
    /// See [`Status`].
    pub status: Any,
    /// When this was known to be correct.
    pub this_update: GeneralizedTime,
    /// When newer information will be available.
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT", optional = "true")]
    pub next_update: Option<GeneralizedTime>,
    /// Extensions.
    #[asn1(context_specific = "1", tag_mode = "EXPLICIT", optional = "true")]
    pub extensions: Option<Extensions>,
}

/// Whether a certificate was revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It was not revoked.
    Good,
    /// It was revoked.
    Revoked,
    /// The responder does not know the certificate.
    Unknown,
}

impl SingleResponse {
    /// The status.
    #[must_use]
    pub fn status(&self) -> Status {
        match self.status.tag() {
            Tag::ContextSpecific { number: TagNumber(0), .. } => Status::Good,
            Tag::ContextSpecific { number: TagNumber(1), .. } => Status::Revoked,
            _ => Status::Unknown,
        }
    }
}

/// The type and the encoded form of a response.
#[derive(Sequence)]
pub struct ResponseBytes {
    /// [`BASIC`].
    pub kind: ObjectIdentifier,
    /// A [`BasicResponse`].
    pub response: OctetString,
}

/// A signed response.
#[derive(Sequence)]
pub struct BasicResponse {
    /// A [`ResponseData`].
    pub data: Any,
    /// The algorithm of the signature.
    pub algorithm: AlgorithmIdentifier,
    /// The signature.
    pub signature: BitString,
    /// Certificates for the responder's key.
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT", optional = "true")]
    pub certificates: Option<Vec<Any>>,
}

impl BasicResponse {
    /// Reads the answer of a responder. `None` if it is malformed or reports a failure. Does not check the signature.
    #[must_use]
    pub fn parse(answer: &[u8]) -> Option<Self> {
        let whole = Whole::from_der(answer).ok()?;
        let bytes = whole.bytes.filter(|bytes| bytes.kind == BASIC)?;
        Self::from_der(bytes.response.as_bytes()).ok()
    }
}

#[derive(Sequence)]
struct Whole {
    /// An enumeration; only successful responses have a content.
    status: Any,
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT", optional = "true")]
    bytes: Option<ResponseBytes>,
}
