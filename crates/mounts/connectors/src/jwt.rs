//! Verifies signatures of JSON Web Tokens.
//!
//! The key decides which algorithms are possible, never the token. Symmetric keys are ignored. Claims are returned as
//! signed; whoever uses them must check issuer, audience and times.

use crate::documents::Document;
use crate::http::Error;
use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_keys::{PemKind, pem_block, pem_normalized};
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk};
use jsonwebtoken::{Algorithm, DecodingKey, crypto};
use serde::Deserialize;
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

const ES512: &str = "ES512";
/// Length of a coordinate of P-521 in bytes.
const P521_BYTES: usize = 66;

/// The names of all supported algorithms.
pub const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", ES512, "EdDSA"];

/// The keys that may have signed a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    /// Public keys or certificates as PEM.
    Pem(Vec<String>),
    /// A JSON Web Key Set.
    Set(Document),
}

enum Key {
    /// A key with the algorithms that it allows.
    Usual(DecodingKey, &'static [Algorithm]),
    /// An uncompressed point, for ES512, which `jsonwebtoken` lacks.
    P521(Vec<u8>),
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Vec<String>>,
}

/// The claims of a token that one of the keys has signed; `None` if the token is invalid. An empty list of algorithms
/// allows all.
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
                "entry {number} must be an RSA, P-256, P-384, P-521 or Ed25519 key"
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
    algorithm: String,
    key_id: Option<String>,
    claims: Claims,
}

impl<'a> Parts<'a> {
    fn of(token: &'a str, algorithms: &[String]) -> Option<Self> {
        let claims = claims_without_verification(token)?;
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, _) = signed.split_once('.')?;
        let header: Header = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(header).ok()?).ok()?;
        let allowed = ALGORITHMS.contains(&header.alg.as_str())
            && (algorithms.is_empty() || algorithms.contains(&header.alg));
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
        let signed = self.signed.as_bytes();
        let is_valid = match key {
            Key::Usual(key, algorithms) => {
                let algorithm: Algorithm = self.algorithm.parse().ok()?;
                algorithms.contains(&algorithm)
                    && crypto::verify(self.signature, signed, key, algorithm).unwrap_or(false)
            }
            Key::P521(point) => {
                let signature = URL_SAFE_NO_PAD.decode(self.signature).ok()?;
                let key = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point);
                self.algorithm == ES512 && key.verify(signed, &signature).is_ok()
            }
        };
        is_valid.then(|| self.claims.clone())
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
    if json.get("use").is_some_and(|purpose| purpose != "sig") {
        return None;
    }
    if json["kty"] == "EC" && json["crv"] == "P-521" {
        return from_p521_jwk(json);
    }
    let jwk: Jwk = serde_json::from_value(json.clone()).ok()?;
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
    Some(Key::Usual(key, algorithms))
}

fn from_p521_jwk(json: &Json) -> Option<Key> {
    if !json["alg"].is_null() && json["alg"] != ES512 {
        return None;
    }
    let mut point = vec![4];
    for name in ["x", "y"] {
        let coordinate = URL_SAFE_NO_PAD.decode(json[name].as_str()?).ok()?;
        // Half of all coordinates begin with a zero byte, which some issuers leave out.
        let zeros = P521_BYTES.checked_sub(coordinate.len())?;
        point.extend(std::iter::repeat_n(0, zeros).chain(coordinate));
    }
    Some(Key::P521(point))
}

fn from_pem(text: &str) -> Option<Key> {
    let text = pem_normalized(text);
    let pem = Pem::iter_from_buffer(text.as_bytes()).next()?.ok()?;
    match pem.label.as_str() {
        "RSA PUBLIC KEY" => Some(Key::Usual(DecodingKey::from_rsa_der(&pem.contents), RSA)),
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
            ("1.2.840.10045.2.1", 133) => return Some(Key::P521(bits.to_vec())),
            ("1.3.101.112", 32) => (DecodingKey::from_ed_der(bits), &[Algorithm::EdDSA]),
            _ => return None,
        };
    Some(Key::Usual(key, algorithms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair};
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
    async fn es512_verifies_with_a_pem_key_and_with_a_key_set() {
        let generate = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap();
        let key = generate();
        let signer =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P521_SHA512_FIXED_SIGNING, &key.serialize_der())
                .unwrap();
        let token = |algorithm: &str| {
            let header = URL_SAFE_NO_PAD.encode(json!({ "alg": algorithm }).to_string());
            let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode("{}"));
            let signature = signer.sign(&SystemRandom::new(), signed.as_bytes());
            format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.unwrap()))
        };
        let (valid, own) = (token(ES512), [key.public_key_pem()]);
        assert!(verified(&valid, &own).await);
        assert!(!verified(&valid, &[generate().public_key_pem()]).await);
        assert!(!verified(&token("ES256"), &own).await);
        assert!(Parts::of(&valid, &["RS256".to_owned()]).is_none());
        let (x, y) = key.public_key_raw()[1..].split_at(P521_BYTES);
        let [x, y] = [x, y].map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
        let parts = Parts::of(&valid, &[]).unwrap();
        for (algorithm, is_valid) in [(ES512, true), ("ECDH-ES", false)] {
            let jwk = json!({ "kty": "EC", "crv": "P-521", "alg": algorithm, "x": x, "y": y });
            let claims = parts.claims_by_set(&json!({ "keys": [jwk] }));
            assert_eq!(claims.is_some(), is_valid);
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
