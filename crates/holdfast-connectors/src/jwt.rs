//! Verifies signatures of JSON Web Tokens.
//!
//! The key decides which algorithms are possible, never the token. Symmetric keys are ignored. Claims are returned as
//! signed; whoever uses them must check issuer, audience and times.

use crate::documents::Document;
use crate::http::Error;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_keys::{PemKind, pem_block, pem_normalized};
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk};
use jsonwebtoken::{Algorithm, DecodingKey, crypto, decode_header};
use serde_json::{Map, Value as Json};
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::SubjectPublicKeyInfo;

/// Maximum size of a JWT in bytes. A token with 2,000 group IDs has about 105 KiB.
pub const TOKEN_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of public keys that are tried per JWT. A JWT without a key ID may need several.
const KEYS_TRIED_MAX: usize = 32;

/// The claims of a token.
pub type Claims = Map<String, Json>;

const RSA: &[Algorithm] = &[
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
];

/// The names of all supported algorithms.
pub const ALGORITHMS: [&str; 9] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA",
];

/// The keys that may have signed a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    /// Public keys or certificates as PEM.
    Pem(Vec<String>),
    /// A JSON Web Key Set.
    Set(Document),
}

struct Key {
    key: DecodingKey,
    algorithms: &'static [Algorithm],
}

/// The claims of a token that one of the keys has signed; `None` if the token is invalid. An empty list of algorithms
/// allows all.
///
/// # Errors
/// When the keys are not available.
pub async fn verify(
    token: &str,
    keys: &Keys,
    algorithms: &[String],
) -> Result<Option<Claims>, Error> {
    let Some(parts) = Parts::of(token, algorithms) else {
        return Ok(None);
    };
    match keys {
        Keys::Pem(texts) => {
            let keys = texts.iter().filter_map(|text| from_pem(text));
            Ok(keys.take(KEYS_TRIED_MAX).find_map(|key| parts.claims(&key)))
        }
        Keys::Set(document) => document.find(|set| parts.claims_by_set(set)).await,
    }
}

/// Checks that each text is one supported public key, or a certificate with one.
///
/// # Errors
/// The number of the first other text, and what is wrong with it.
pub fn check_public_keys(texts: &[String]) -> Result<(), String> {
    for (number, text) in (1..).zip(texts) {
        pem_block(text, &[PemKind::PublicKey, PemKind::Certificate])
            .map_err(|why| format!("entry {number}: {why}"))?;
        if from_pem(text).is_none() {
            return Err(format!(
                "entry {number} must be an RSA, P-256, P-384 or Ed25519 key"
            ));
        }
    }
    Ok(())
}

/// The claims of a token whose signature someone else has verified.
#[must_use]
pub fn claims_without_verification(token: &str) -> Option<Claims> {
    let mut parts = token.split('.');
    let (_, payload, _) = (parts.next()?, parts.next()?, parts.next()?);
    if parts.next().is_some() || token.len() > TOKEN_BYTES_MAX {
        return None;
    }
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

/// A token that is well-formed and uses an allowed algorithm.
struct Parts<'a> {
    signed: &'a str,
    signature: &'a str,
    algorithm: Algorithm,
    key_id: Option<String>,
    claims: Claims,
}

impl<'a> Parts<'a> {
    fn of(token: &'a str, algorithms: &[String]) -> Option<Self> {
        let claims = claims_without_verification(token)?;
        let (signed, signature) = token.rsplit_once('.')?;
        let header = decode_header(token).ok()?;
        let name = format!("{:?}", header.alg);
        let allowed = algorithms.is_empty() || algorithms.contains(&name);
        // No extension is supported, and one marked as critical may change the meaning.
        (allowed && header.crit.is_none()).then_some(Self {
            signed,
            signature,
            algorithm: header.alg,
            key_id: header.kid,
            claims,
        })
    }

    fn claims(&self, key: &Key) -> Option<Claims> {
        if !key.algorithms.contains(&self.algorithm) {
            return None;
        }
        let signed = self.signed.as_bytes();
        let valid = crypto::verify(self.signature, signed, &key.key, self.algorithm);
        valid.unwrap_or(false).then(|| self.claims.clone())
    }

    fn claims_by_set(&self, set: &Json) -> Option<Claims> {
        let keys = set.get("keys")?.as_array()?.iter();
        let fits = |key: &&Json| {
            let id = key.get("kid").and_then(Json::as_str);
            id.is_none() || self.key_id.is_none() || id == self.key_id.as_deref()
        };
        let keys = keys.filter(fits).filter_map(from_jwk);
        keys.take(KEYS_TRIED_MAX).find_map(|key| self.claims(&key))
    }
}

fn from_jwk(json: &Json) -> Option<Key> {
    let jwk: Jwk = serde_json::from_value(json.clone()).ok()?;
    if json.get("use").is_some_and(|purpose| purpose != "sig") {
        return None;
    }
    let possible = match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => RSA,
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
            &[Algorithm::ES256]
        }
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => {
            &[Algorithm::ES384]
        }
        AlgorithmParameters::OctetKeyPair(_) => &[Algorithm::EdDSA],
        _ => return None,
    };
    // A key may be restricted to one algorithm.
    let algorithms = match jwk.common.key_algorithm {
        None => possible,
        Some(only) => {
            let only = Algorithm::try_from(only).ok()?;
            let at = possible.iter().position(|algorithm| *algorithm == only)?;
            possible.get(at..=at)?
        }
    };
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    Some(Key { key, algorithms })
}

fn from_pem(text: &str) -> Option<Key> {
    let text = pem_normalized(text);
    let pem = Pem::iter_from_buffer(text.as_bytes()).next()?.ok()?;
    match pem.label.as_str() {
        "RSA PUBLIC KEY" => Some(Key {
            key: DecodingKey::from_rsa_der(&pem.contents),
            algorithms: RSA,
        }),
        "PUBLIC KEY" => {
            let (_, info) = SubjectPublicKeyInfo::from_der(&pem.contents).ok()?;
            from_info(&info)
        }
        "CERTIFICATE" => {
            let (_, certificate) = X509Certificate::from_der(&pem.contents).ok()?;
            from_info(certificate.public_key())
        }
        _ => None,
    }
}

fn from_info(info: &SubjectPublicKeyInfo<'_>) -> Option<Key> {
    let bits: &[u8] = &info.subject_public_key.data;
    let (key, algorithms): (_, &[Algorithm]) =
        match (info.algorithm.algorithm.to_id_string().as_str(), bits.len()) {
            ("1.2.840.113549.1.1.1", _) => (DecodingKey::from_rsa_der(bits), RSA),
            ("1.2.840.10045.2.1", 65) => (DecodingKey::from_ec_der(bits), &[Algorithm::ES256]),
            ("1.2.840.10045.2.1", 97) => (DecodingKey::from_ec_der(bits), &[Algorithm::ES384]),
            ("1.3.101.112", 32) => (DecodingKey::from_ed_der(bits), &[Algorithm::EdDSA]),
            _ => return None,
        };
    Some(Key { key, algorithms })
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsonwebtoken::{EncodingKey, Header, encode};
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};
    use serde_json::json;

    async fn verified(token: &str, keys: &[String]) -> bool {
        let keys = Keys::Pem(keys.to_vec());
        verify(token, &keys, &[]).await.unwrap().is_some()
    }

    #[tokio::test]
    async fn only_the_matching_key_verifies() {
        let pairs = [
            (&PKCS_ECDSA_P256_SHA256, Algorithm::ES256),
            (&PKCS_ECDSA_P384_SHA384, Algorithm::ES384),
            (&PKCS_ED25519, Algorithm::EdDSA),
        ];
        for (kind, algorithm) in pairs {
            let key = KeyPair::generate_for(kind).unwrap();
            let other = KeyPair::generate_for(kind).unwrap().public_key_pem();
            let private = key.serialize_der();
            let private = match algorithm {
                Algorithm::EdDSA => EncodingKey::from_ed_der(&private),
                _ => EncodingKey::from_ec_der(&private),
            };
            let token = encode(&Header::new(algorithm), &json!({ "sub": "a" }), &private).unwrap();
            let own = key.public_key_pem();
            assert!(verified(&token, &[other.clone(), own.clone()]).await);
            assert!(!verified(&token, &[other]).await);
            assert!(!verified(&token.replace('.', ".e"), &[own]).await);
        }
    }

    #[tokio::test]
    async fn public_key_is_no_symmetric_secret() {
        let key = KeyPair::generate().unwrap().public_key_pem();
        let secret = EncodingKey::from_secret(key.as_bytes()).unwrap();
        let claims = json!({ "sub": "a" });
        let token = encode(&Header::new(Algorithm::HS256), &claims, &secret).unwrap();
        assert!(!verified(&token, std::slice::from_ref(&key)).await);
        let rest = token.split_once('.').unwrap().1;
        let none = format!("{}.{rest}", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#));
        assert!(!verified(&none, &[key]).await);
        assert!(from_jwk(&json!({ "kty": "oct", "k": "AAAA" })).is_none());
    }
}
