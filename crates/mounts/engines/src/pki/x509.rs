//! X.509 structures: encoding, signing, checking signatures.
//!
//! All signed structures are encoded here: certificates, requests, revocation lists and OCSP responses have the same
//! outer form. So one function signs them, and no builder of another crate is needed.

use super::signing::SigningKey;
use der::asn1::{Any, BitString, ObjectIdentifier, OctetString, Uint};
use der::oid::AssociatedOid;
use der::{DateTime, Decode, Encode, Sequence, Tag, Tagged};
use holdfast_contract::{Context, Refusal};
use holdfast_keys::{Hash, KeyType, PrivateKey, PublicKey, RsaPadding, Scheme};
use sha1::{Digest, Sha1};
use std::str::FromStr;
use std::time::Duration;
use x509_cert::ext::pkix::{
    AuthorityInfoAccessSyntax, AuthorityKeyIdentifier, BasicConstraints, CertificatePolicies,
    CrlDistributionPoints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName,
    SubjectKeyIdentifier,
};
use x509_cert::ext::{Extension, Extensions};
use x509_cert::name::Name;
use x509_cert::serial_number::SerialNumber;
use x509_cert::time::{Time, Validity};
use x509_cert::{AlgorithmIdentifier, Certificate, SubjectPublicKeyInfo};

/// The last second that a certificate can name: the end of the year 9999.
pub(crate) const LAST_S: u64 = 253_402_300_799;

const RSA_SHA1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.5");
const RSA_SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.11");
const RSA_SHA384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.12");
const RSA_SHA512: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.13");
const RSA_PSS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.10");
const MGF1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.8");
const ECDSA_SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.2");
const ECDSA_SHA384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.3");
const ECDSA_SHA512: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.4");
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");
const SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
const SHA384: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.2");
const SHA512: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.3");

/// The order of extensions in Vault's certificates. Others follow.
const EXTENSION_ORDER: [ObjectIdentifier; 10] = [
    KeyUsage::OID,
    ExtendedKeyUsage::OID,
    BasicConstraints::OID,
    SubjectKeyIdentifier::OID,
    AuthorityKeyIdentifier::OID,
    AuthorityInfoAccessSyntax::OID,
    SubjectAltName::OID,
    CertificatePolicies::OID,
    NameConstraints::OID,
    CrlDistributionPoints::OID,
];

/// The values of `revocation_signature_algorithm`, with the type of key that each needs.
pub(super) const ALGORITHMS: [(&str, &str); 10] = [
    ("SHA256WithRSA", "rsa"),
    ("SHA384WithRSA", "rsa"),
    ("SHA512WithRSA", "rsa"),
    ("SHA256WithRSAPSS", "rsa"),
    ("SHA384WithRSAPSS", "rsa"),
    ("SHA512WithRSAPSS", "rsa"),
    ("ECDSAWithSHA256", "ec"),
    ("ECDSAWithSHA384", "ec"),
    ("ECDSAWithSHA512", "ec"),
    ("Ed25519", "ed25519"),
];

/// A distinguished name with its original bytes. Decoding a [`Name`] sorts the attributes of a
/// multi-valued RDN, and verifiers compare names byte for byte.
pub(super) type RawName = Any;

/// The outer form of everything that is signed.
#[derive(Sequence)]
pub(super) struct Signed {
    pub(super) content: Any,
    pub(super) algorithm: AlgorithmIdentifier,
    pub(super) signature: BitString,
}

#[derive(Sequence)]
struct TbsCertificate {
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT")]
    version: u8,
    serial_number: SerialNumber,
    signature: AlgorithmIdentifier,
    issuer: RawName,
    validity: Validity,
    subject: RawName,
    public_key: SubjectPublicKeyInfo,
    #[asn1(context_specific = "3", tag_mode = "EXPLICIT")]
    extensions: Extensions,
}

#[derive(Sequence)]
struct PssParameters {
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT")]
    hash: AlgorithmIdentifier,
    #[asn1(context_specific = "1", tag_mode = "EXPLICIT")]
    mask: AlgorithmIdentifier,
    #[asn1(context_specific = "2", tag_mode = "EXPLICIT")]
    salt_length: u8,
}

/// What an issuer certifies.
pub(super) struct Template {
    pub(super) serial: SerialNumber,
    pub(super) subject: RawName,
    pub(super) public_key: SubjectPublicKeyInfo,
    pub(super) not_before_s: u64,
    pub(super) not_after_s: u64,
    pub(super) extensions: Extensions,
}

/// How RSA keys sign. Other keys have only one way.
#[derive(Clone, Copy, Default)]
pub(super) struct RsaOptions {
    /// Size of the hash: 256, 384 or 512; 0 for the default.
    pub(super) bits: u64,
    pub(super) pss: bool,
}

/// A key with its signature algorithm.
pub(super) struct Signer<'a> {
    key: &'a SigningKey,
    scheme: Scheme,
    algorithm: AlgorithmIdentifier,
}

impl<'a> Signer<'a> {
    pub(super) fn new(key: &'a SigningKey, rsa: RsaOptions) -> Result<Self, Refusal> {
        let (scheme, algorithm) = match key.key_type() {
            KeyType::EcdsaP256 => (plain(Hash::Sha256), identifier(ECDSA_SHA256, None)),
            KeyType::EcdsaP384 => (plain(Hash::Sha384), identifier(ECDSA_SHA384, None)),
            KeyType::EcdsaP521 => (plain(Hash::Sha512), identifier(ECDSA_SHA512, None)),
            KeyType::Ed25519 => (plain(Hash::Sha512), identifier(ED25519, None)),
            KeyType::Rsa2048 | KeyType::Rsa3072 | KeyType::Rsa4096 => rsa_scheme(rsa)?,
        };
        Ok(Self { key, scheme, algorithm })
    }

    /// Signs with one of [`ALGORITHMS`], or with the key's default if the name is empty. Names that
    /// were stored without a check, such as `SHA384-RSAPSS`, keep their meaning.
    pub(super) fn named(key: &'a SigningKey, name: &str) -> Result<Self, Refusal> {
        let name = name.to_ascii_lowercase();
        let (bits, hash, ecdsa) = if name.contains("512") {
            (512, Hash::Sha512, ECDSA_SHA512)
        } else if name.contains("384") {
            (384, Hash::Sha384, ECDSA_SHA384)
        } else {
            (256, Hash::Sha256, ECDSA_SHA256)
        };
        if name.starts_with("ecdsa") && key.key_type().curve_bytes().is_some() {
            return Ok(Self { key, scheme: plain(hash), algorithm: identifier(ecdsa, None) });
        }
        let pss = name.contains("pss");
        Self::new(key, RsaOptions { bits, pss })
    }

    /// The name of the algorithm in [`ALGORITHMS`].
    pub(super) fn name(&self) -> String {
        let bits = self.scheme.hash.length() * 8;
        match self.algorithm.oid {
            ED25519 => "Ed25519".to_owned(),
            ECDSA_SHA256 | ECDSA_SHA384 | ECDSA_SHA512 => format!("ECDSAWithSHA{bits}"),
            RSA_PSS => format!("SHA{bits}WithRSAPSS"),
            _ => format!("SHA{bits}WithRSA"),
        }
    }

    /// The algorithm, for structures that repeat it in the signed part.
    pub(super) fn algorithm(&self) -> AlgorithmIdentifier {
        self.algorithm.clone()
    }

    pub(super) fn sign(
        &self,
        ctx: &mut Context<'_>,
        content: &impl Encode,
    ) -> Result<Vec<u8>, Refusal> {
        self.signed(content, |message| self.key.sign(ctx, self.scheme, message))
    }

    /// See [`SigningKey::sign_for_anyone`].
    pub(super) fn sign_for_anyone(
        &self,
        ctx: &mut Context<'_>,
        content: &impl Encode,
    ) -> Result<Vec<u8>, Refusal> {
        let sign = |message: &[u8]| self.key.sign_for_anyone(ctx, self.scheme, message);
        self.signed(content, sign)
    }

    fn signed(
        &self,
        content: &impl Encode,
        sign: impl FnOnce(&[u8]) -> Result<Vec<u8>, Refusal>,
    ) -> Result<Vec<u8>, Refusal> {
        let content = der(content)?;
        let signature = sign(&content)?;
        der(&Signed {
            content: encoded(Any::from_der(&content))?,
            algorithm: self.algorithm(),
            signature: encoded(BitString::from_bytes(&signature))?,
        })
    }

    /// Issues a certificate.
    pub(super) fn certify(
        &self,
        ctx: &mut Context<'_>,
        mut template: Template,
        issuer: &RawName,
    ) -> Result<Vec<u8>, Refusal> {
        template.extensions.sort_by_key(|extension| {
            let place = EXTENSION_ORDER.iter().position(|oid| *oid == extension.extn_id);
            place.unwrap_or(EXTENSION_ORDER.len())
        });
        let certificate = TbsCertificate {
            version: 2,
            serial_number: template.serial,
            signature: self.algorithm(),
            issuer: issuer.clone(),
            validity: Validity::new(time(template.not_before_s)?, time(template.not_after_s)?),
            subject: template.subject,
            public_key: template.public_key,
            extensions: template.extensions,
        };
        self.sign(ctx, &certificate)
    }
}

impl Signed {
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        Self::from_der(der).ok()
    }

    /// Whether the signature is valid. Algorithms with SHA-1 and MD5 are not accepted.
    pub(super) fn is_signed_by(&self, key: &SubjectPublicKeyInfo) -> bool {
        self.verifies(key, scheme(&self.algorithm))
    }

    /// Whether the signature of a CSR is valid. It only proves possession of the key, for which
    /// SHA-1, the default of Windows' `certreq`, suffices.
    pub(super) fn proves_possession_of(&self, key: &SubjectPublicKeyInfo) -> bool {
        let sha1 = (self.algorithm.oid == RSA_SHA1).then_some(plain(Hash::Sha1));
        self.verifies(key, scheme(&self.algorithm).or(sha1))
    }

    fn verifies(&self, key: &SubjectPublicKeyInfo, scheme: Option<Scheme>) -> bool {
        let key = key.to_der().ok().and_then(|der| PublicKey::from_spki_der(&der).ok());
        let (Some(key), Some(scheme)) = (key, scheme) else {
            return false;
        };
        let (Ok(content), Some(signature)) = (self.content.to_der(), self.signature.as_bytes())
        else {
            return false;
        };
        key.verify(scheme, &content, signature).unwrap_or(false)
    }
}

const fn plain(hash: Hash) -> Scheme {
    Scheme { hash, prehashed: false, padding: RsaPadding::Pkcs1v15 }
}

const fn identifier(oid: ObjectIdentifier, parameters: Option<Any>) -> AlgorithmIdentifier {
    AlgorithmIdentifier { oid, parameters }
}

fn rsa_scheme(rsa: RsaOptions) -> Result<(Scheme, AlgorithmIdentifier), Refusal> {
    let (hash, pkcs1, digest, salt_length) = match rsa.bits {
        0 | 256 => (Hash::Sha256, RSA_SHA256, SHA256, 32),
        384 => (Hash::Sha384, RSA_SHA384, SHA384, 48),
        512 => (Hash::Sha512, RSA_SHA512, SHA512, 64),
        _ => return Err(Refusal::field("signature_bits", "must be 256, 384 or 512")),
    };
    if !rsa.pss {
        return Ok((plain(hash), identifier(pkcs1, Some(Any::null()))));
    }
    let digest = identifier(digest, Some(Any::null()));
    let parameters = PssParameters {
        mask: identifier(MGF1, Some(encoded(Any::encode_from(&digest))?)),
        hash: digest,
        salt_length,
    };
    let scheme = Scheme {
        padding: RsaPadding::Pss { salt_length: Some(salt_length.into()) },
        ..plain(hash)
    };
    let parameters = encoded(Any::encode_from(&parameters))?;
    Ok((scheme, identifier(RSA_PSS, Some(parameters))))
}

fn scheme(algorithm: &AlgorithmIdentifier) -> Option<Scheme> {
    Some(match algorithm.oid {
        RSA_SHA256 | ECDSA_SHA256 => plain(Hash::Sha256),
        RSA_SHA384 | ECDSA_SHA384 => plain(Hash::Sha384),
        RSA_SHA512 | ECDSA_SHA512 | ED25519 => plain(Hash::Sha512),
        RSA_PSS => {
            let parameters = algorithm.parameters.as_ref()?.to_der().ok()?;
            let parameters = PssParameters::from_der(&parameters).ok()?;
            let hash = match parameters.hash.oid {
                SHA256 => Hash::Sha256,
                SHA384 => Hash::Sha384,
                SHA512 => Hash::Sha512,
                _ => return None,
            };
            Scheme {
                padding: RsaPadding::Pss { salt_length: Some(parameters.salt_length.into()) },
                ..plain(hash)
            }
        }
        _ => return None,
    })
}

/// The result of encoding values that were checked before.
pub(super) fn encoded<T>(result: der::Result<T>) -> Result<T, Refusal> {
    result.map_err(|_| Refusal::Internal("a value has no DER form"))
}

pub(super) fn der(value: &impl Encode) -> Result<Vec<u8>, Refusal> {
    encoded(value.to_der())
}

pub(super) fn raw_name(name: &Name) -> Result<RawName, Refusal> {
    encoded(Any::encode_from(name))
}

/// The subject of a certificate in DER.
pub(super) fn raw_subject(certificate: &[u8]) -> Result<RawName, Refusal> {
    let content = encoded(Signed::from_der(certificate))?.content;
    let parts = encoded(content.decode_as::<Vec<Any>>())?;
    // The signature algorithm, the issuer and the validity come first.
    let subject = parts.into_iter().filter(|part| part.tag() == Tag::Sequence).nth(3);
    subject.ok_or(Refusal::Internal("a certificate has no subject"))
}

/// A moment, in seconds since the Unix epoch.
pub(super) fn time(seconds: u64) -> Result<Time, Refusal> {
    let moment = DateTime::from_unix_duration(Duration::from_secs(seconds.min(LAST_S)));
    Ok(Time::from(encoded(moment)?))
}

/// An extension of this type.
pub(super) fn extension<T: AssociatedOid + Encode>(
    critical: bool,
    value: &T,
) -> Result<Extension, Refusal> {
    Ok(Extension { extn_id: T::OID, critical, extn_value: encoded(OctetString::new(der(value)?))? })
}

/// The text form of PEM, without a line break at its end, as Vault returns it.
pub(super) fn pem(label: &str, der: &[u8]) -> String {
    holdfast_keys::pem(label, der).trim_end().to_owned()
}

/// Bytes in the form `1f:02:…`.
pub(super) fn hex_text(bytes: &[u8]) -> String {
    let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    digits.join(":")
}

/// A serial number in the form `1f:02:…`.
pub(super) fn serial_text(serial: &[u8]) -> String {
    let first = serial.iter().position(|byte| *byte != 0);
    first.map_or_else(|| "00".to_owned(), |first| hex_text(&serial[first..]))
}

/// Reads a serial number with colons, hyphens or nothing between its bytes. Returns its usual form.
pub(super) fn serial_from(text: &str) -> Option<String> {
    let digits: String = text.chars().filter(|c| !matches!(c, ':' | '-')).collect();
    let digits = digits.to_ascii_lowercase();
    let bytes = data_encoding::HEXLOWER.decode(digits.as_bytes()).ok()?;
    (!bytes.is_empty() && bytes.len() <= 32).then(|| serial_text(&bytes))
}

/// The serial number with this text.
pub(super) fn serial_number(text: &str) -> Result<SerialNumber, Refusal> {
    let bytes = data_encoding::HEXLOWER
        .decode(text.replace(':', "").as_bytes())
        .map_err(|_| Refusal::Internal("a serial number is not valid"))?;
    // Decoded, because numbers of other issuers may be longer than those that can be created.
    let number = encoded(Uint::new(&bytes))?;
    encoded(SerialNumber::from_der(&der(&number)?))
}

/// The serial number of a certificate.
pub(super) fn serial_of(certificate: &Certificate) -> String {
    serial_text(certificate.tbs_certificate().serial_number().as_bytes())
}

/// The end of a certificate's validity, in seconds since the Unix epoch.
pub(super) fn not_after_s(certificate: &Certificate) -> u64 {
    let validity = certificate.tbs_certificate().validity();
    validity.not_after.to_unix_duration().as_secs()
}

/// The identifier of a public key (RFC 5280, section 4.2.1.2, method 1).
pub(super) fn key_id(key: &SubjectPublicKeyInfo) -> Vec<u8> {
    Sha1::digest(key.subject_public_key.raw_bytes()).to_vec()
}

/// The key identifier in a CA's certificate, which certificates that it issues repeat.
pub(super) fn own_key_id(certificate: &Certificate) -> Vec<u8> {
    let tbs = certificate.tbs_certificate();
    match tbs.get_extension::<SubjectKeyIdentifier>() {
        Ok(Some((_, id))) => id.0.as_bytes().to_vec(),
        _ => key_id(tbs.subject_public_key_info()),
    }
}

/// The extension that names the key of an issuer.
pub(super) fn authority_key_id(id: Vec<u8>) -> Result<Extension, Refusal> {
    let id = AuthorityKeyIdentifier {
        key_identifier: Some(encoded(OctetString::new(id))?),
        ..AuthorityKeyIdentifier::default()
    };
    extension(false, &id)
}

/// The public key of a private one.
pub(super) fn public_key(key: &PrivateKey) -> Result<SubjectPublicKeyInfo, Refusal> {
    let public = key.public_key().map_err(|_| Refusal::Internal("the key has no public key"))?;
    encoded(SubjectPublicKeyInfo::from_der(public.spki_der()))
}

/// A certificate that only carries an RSA key, for systems that accept public keys in this form.
pub(crate) fn envelope(
    ctx: &mut Context<'_>,
    key: &PrivateKey,
    not_before_s: u64,
    not_after_s: u64,
) -> Result<String, Refusal> {
    let public_key = public_key(key)?;
    let id = key_id(&public_key);
    let mut serial = id.clone();
    serial[0] = serial[0] & 0x3f | 0x40;
    let own_id = SubjectKeyIdentifier(encoded(OctetString::new(id))?);
    let constraints = BasicConstraints { ca: true, path_len_constraint: None };
    let subject = raw_name(&encoded(Name::from_str("CN=unused"))?)?;
    let template = Template {
        serial: encoded(SerialNumber::new(&serial))?,
        subject: subject.clone(),
        public_key,
        not_before_s,
        not_after_s,
        extensions: vec![extension(false, &own_id)?, extension(true, &constraints)?],
    };
    let key = SigningKey::from(key.clone());
    let der = Signer::new(&key, RsaOptions::default())?.certify(ctx, template, &subject)?;
    Ok(pem("CERTIFICATE", &der))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_keeps_the_bytes_of_an_unsorted_rdn() {
        let name = b"\x30\x16\x31\x14\x30\x08\x06\x03\x55\x04\x0b\x13\x01b\x30\x08\x06\x03\x55\x04\x0b\x13\x01a";
        let before = b"\x30\x21\x02\x01\x01\x30\x00\x30\x00\x30\x00";
        let certificate = Signed {
            content: Any::from_der(&[before.as_slice(), name].concat()).unwrap(),
            algorithm: identifier(ED25519, None),
            signature: BitString::from_bytes(&[0]).unwrap(),
        };
        let subject = raw_subject(&certificate.to_der().unwrap()).unwrap();
        assert_eq!(subject.to_der().unwrap(), name);
        assert_ne!(Name::from_der(name).unwrap().to_der().unwrap(), name);
    }

    #[test]
    fn serial_numbers_have_one_form() {
        assert_eq!(serial_text(&[0, 0x1f, 2]), "1f:02");
        for text in ["1F:02", "1f-02", "1f02", "00:1f:02"] {
            assert_eq!(serial_from(text).as_deref(), Some("1f:02"), "{text}");
        }
        for text in ["", "1", "xy", "../1f"] {
            assert_eq!(serial_from(text), None, "{text}");
        }
    }
}
