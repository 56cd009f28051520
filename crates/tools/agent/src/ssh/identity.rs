//! Keys of the transit engine as OpenSSH knows them.

use crate::error::Error;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast_client::Client;
use rustls_pki_types::SubjectPublicKeyInfoDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Value as Json, json};
use ssh_key::encoding::Encode as _;
use ssh_key::public::{EcdsaPublicKey, Ed25519PublicKey, KeyData, RsaPublicKey};
use ssh_key::{Algorithm, Certificate, EcdsaCurve, HashAlg, Mpint, PublicKey, Signature};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey as Parsed;
use x509_parser::x509::SubjectPublicKeyInfo;

/// Maximum number of versions per transit key that the SSH agent offers. Previous versions keep
/// access working after a rotation; by default, sshd disconnects a client after six keys.
const VERSIONS_MAX: usize = 3;
/// Flags of a request for a signature with an RSA key. Without them, the client wants SHA-1.
const RSA_SHA2_256: u32 = 2;
const RSA_SHA2_512: u32 = 4;

/// A version of a key, with or without a certificate.
pub(super) struct Identity {
    /// Path of the key.
    pub(super) path: String,
    version: u64,
    key: KeyData,
    /// The encoded key or certificate.
    pub(super) public: Vec<u8>,
}

/// What a client wants to be signed.
pub(super) struct SignRequest {
    pub(super) key: Vec<u8>,
    pub(super) data: Vec<u8>,
    pub(super) flags: u32,
}

/// The versions of a key that can sign: at least one, the latest first.
pub(super) async fn versions(client: &Client, path: &str) -> Result<Vec<Identity>, Error> {
    sign_path(path)?;
    let found = client.read(path).await.map_err(Error::call(format!("read {path}")))?;
    let data = found.and_then(|found| found.data).ok_or_else(|| {
        let hint = format!("create it with `holdfast write {path} type=ed25519`");
        Error::invalid(format!("there is no key at {path}: {hint}"))
    })?;
    let number = |name: &str| data.get(name).and_then(Json::as_u64).unwrap_or_default();
    let first = number("min_encryption_version").max(number("min_decryption_version"));
    let latest = number("latest_version");
    let mut versions = Vec::new();
    for version in (first.max(1)..=latest).rev().take(VERSIONS_MAX) {
        let public = data.get("keys").and_then(|keys| keys.get(version.to_string()));
        let public = public.and_then(|public| public["public_key"].as_str());
        let key = public.and_then(parse).ok_or_else(|| {
            let text = "is not a key for SSH, which needs the type ed25519, ecdsa-… or rsa-…";
            Error::invalid(format!("{path} {text}"))
        })?;
        versions.push(Identity {
            path: path.to_owned(),
            version,
            public: key.encode_vec().map_err(broken)?,
            key,
        });
    }
    if versions.is_empty() {
        return Err(Error::invalid(format!("{path} has no version that can sign")));
    }
    Ok(versions)
}

/// The path that signs with a key.
fn sign_path(path: &str) -> Result<String, Error> {
    let parts = path
        .trim_matches('/')
        .rsplit_once("/keys/")
        .filter(|(mount, name)| !mount.is_empty() && !name.contains('/'));
    let (mount, name) = parts.ok_or_else(|| {
        let text = "is not the path of a transit key, such as transit/keys/anna";
        Error::invalid(format!("{path} {text}"))
    })?;
    Ok(format!("{mount}/sign/{name}"))
}

/// Parses a public key as the transit engine shows it: 32 bytes in base64 for Ed25519, PEM for others.
fn parse(public: &str) -> Option<KeyData> {
    if let Ok(bytes) = STANDARD.decode(public) {
        return Some(KeyData::Ed25519(Ed25519PublicKey(bytes.try_into().ok()?)));
    }
    let der = SubjectPublicKeyInfoDer::from_pem_slice(public.as_bytes()).ok()?;
    let (_, info) = SubjectPublicKeyInfo::from_der(&der).ok()?;
    match info.parsed().ok()? {
        Parsed::EC(point) => EcdsaPublicKey::from_sec1_bytes(point.data()).ok().map(KeyData::Ecdsa),
        Parsed::RSA(key) => {
            let number = |bytes: &[u8]| Mpint::from_bytes(bytes).ok();
            RsaPublicKey::new(number(key.exponent)?, number(key.modulus)?).ok().map(KeyData::Rsa)
        }
        _ => None,
    }
}

impl Identity {
    /// Whether it is what a client means by this encoded key or certificate.
    pub(super) fn is(&self, public: &[u8]) -> bool {
        self.public == public
    }

    /// The public key as a line of `authorized_keys`.
    pub(super) fn public_line(&self) -> Result<String, Error> {
        PublicKey::new(self.key.clone(), self.path.as_str()).to_openssh().map_err(broken)
    }

    /// The same key with a new certificate.
    pub(super) async fn certified(&self, client: &Client, role: &str) -> Result<Self, Error> {
        let made = client
            .write(role, json!({ "public_key": self.public_line()? }))
            .await
            .map_err(Error::call(format!("write {role}")))?;
        let data = made.and_then(|made| made.data).unwrap_or_default();
        let text = data.get("signed_key").and_then(Json::as_str);
        let certificate = text.and_then(|text| Certificate::from_openssh(text.trim()).ok()).ok_or_else(|| {
            let text =
                "gave no certificate: it must be the path of an SSH engine, such as ssh/sign/dev";
            Error::invalid(format!("{role} {text}"))
        })?;
        Ok(Self {
            path: self.path.clone(),
            version: self.version,
            key: self.key.clone(),
            public: certificate.to_bytes().map_err(broken)?,
        })
    }

    /// Lets the cluster sign.
    pub(super) async fn sign(
        &self,
        client: &Client,
        request: &SignRequest,
    ) -> Result<Signature, Error> {
        let (algorithm, hash) = algorithm(&self.key, request.flags)?;
        let body = json!({
            "input": STANDARD.encode(&request.data),
            "key_version": self.version,
            "hash_algorithm": hash,
            "signature_algorithm": "pkcs1v15",
            // Two numbers of fixed length for ECDSA.
            "marshaling_algorithm": "jws",
        });
        let signed = client
            .write(&sign_path(&self.path)?, body)
            .await
            .map_err(Error::call(format!("sign with {}", self.path)))?;
        let data = signed.and_then(|signed| signed.data).unwrap_or_default();
        let text = data.get("signature").and_then(Json::as_str);
        let text = text.and_then(|text| text.rsplit(':').next());
        let mut raw =
            text.and_then(|text| URL_SAFE_NO_PAD.decode(text).ok()).ok_or_else(|| broken(()))?;
        if let KeyData::Ecdsa(_) = self.key {
            raw = numbers(&raw).map_err(broken)?;
        }
        Signature::new(algorithm, raw).map_err(broken)
    }
}

/// How SSH names a signature with this key, and its hash function.
fn algorithm(key: &KeyData, flags: u32) -> Result<(Algorithm, &'static str), Error> {
    let algorithm = key.algorithm();
    let hash = match algorithm {
        Algorithm::Ecdsa { curve } => match curve {
            EcdsaCurve::NistP256 => "sha2-256",
            EcdsaCurve::NistP384 => "sha2-384",
            EcdsaCurve::NistP521 => "sha2-512",
        },
        Algorithm::Rsa { .. } => {
            let (hash, name) = match flags {
                _ if flags & RSA_SHA2_512 != 0 => (HashAlg::Sha512, "sha2-512"),
                _ if flags & RSA_SHA2_256 != 0 => (HashAlg::Sha256, "sha2-256"),
                _ => {
                    return Err(Error::invalid("an SSH client asked for SHA-1, which is not safe"));
                }
            };
            return Ok((Algorithm::Rsa { hash: Some(hash) }, name));
        }
        _ => "sha2-512",
    };
    Ok((algorithm, hash))
}

/// Converts an ECDSA signature from the format of JWS.
fn numbers(fixed: &[u8]) -> Result<Vec<u8>, ssh_key::encoding::Error> {
    let mut converted = Vec::new();
    for number in fixed.chunks(fixed.len().div_ceil(2).max(1)) {
        Mpint::from_bytes(number)?.encode(&mut converted)?;
    }
    Ok(converted)
}

/// For `map_err`.
fn broken<E>(_: E) -> Error {
    Error::invalid("the cluster returned a malformed key or signature")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_keys_are_accepted() {
        assert_eq!(sign_path("transit/keys/anna").unwrap(), "transit/sign/anna");
        assert_eq!(sign_path("/a/keys/keys/b/").unwrap(), "a/keys/sign/b");
        for bad in ["transit/anna", "keys/anna", "transit/keys/", "transit/keys/a/config"] {
            assert!(sign_path(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn rsa_signatures_never_use_sha1() {
        let number = |bytes: &[u8]| Mpint::from_bytes(bytes).unwrap();
        let key = RsaPublicKey::new(number(&[1, 0, 1]), number(&[0x80; 256])).unwrap();
        let key = KeyData::Rsa(key);
        assert!(algorithm(&key, 0).is_err());
        assert_eq!(algorithm(&key, RSA_SHA2_256).unwrap().1, "sha2-256");
        assert_eq!(algorithm(&key, RSA_SHA2_256 | RSA_SHA2_512).unwrap().1, "sha2-512");
    }
}
