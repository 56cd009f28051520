//! Signing keys for JSON web tokens.

use aws_lc_rs::digest;
use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPairComponents, KeySize};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED,
    ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED, ECDSA_P521_SHA512_FIXED_SIGNING,
    ED25519, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512,
    RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RsaEncoding, RsaKeyPair, RsaParameters,
    RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_contract::{BoxFuture, Lookup, LookupError, Work};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// An algorithm of RFC 7518 or RFC 8037.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Es256,
    Es384,
    Es512,
    EdDsa,
}

impl Algorithm {
    pub(crate) const ALL: [(Self, &str); 7] = [
        (Self::Rs256, "RS256"),
        (Self::Rs384, "RS384"),
        (Self::Rs512, "RS512"),
        (Self::Es256, "ES256"),
        (Self::Es384, "ES384"),
        (Self::Es512, "ES512"),
        (Self::EdDsa, "EdDSA"),
    ];

    pub(crate) fn parse(text: &str) -> Option<Self> {
        Self::ALL.iter().find(|(_, name)| *name == text).map(|(algorithm, _)| *algorithm)
    }

    pub(crate) fn name(self) -> &'static str {
        Self::ALL.iter().find(|(algorithm, _)| *algorithm == self).map_or("", |(_, name)| name)
    }

    pub(crate) const fn hash(self) -> &'static digest::Algorithm {
        match self {
            Self::Rs256 | Self::Es256 => &digest::SHA256,
            Self::Rs384 | Self::Es384 => &digest::SHA384,
            Self::Rs512 | Self::Es512 | Self::EdDsa => &digest::SHA512,
        }
    }

    /// How to sign and verify with it.
    fn scheme(self) -> Scheme {
        match self {
            Self::Rs256 => Scheme::Rsa(&RSA_PKCS1_SHA256, &RSA_PKCS1_2048_8192_SHA256),
            Self::Rs384 => Scheme::Rsa(&RSA_PKCS1_SHA384, &RSA_PKCS1_2048_8192_SHA384),
            Self::Rs512 => Scheme::Rsa(&RSA_PKCS1_SHA512, &RSA_PKCS1_2048_8192_SHA512),
            Self::Es256 => {
                Scheme::Ec("P-256", &ECDSA_P256_SHA256_FIXED_SIGNING, &ECDSA_P256_SHA256_FIXED)
            }
            Self::Es384 => {
                Scheme::Ec("P-384", &ECDSA_P384_SHA384_FIXED_SIGNING, &ECDSA_P384_SHA384_FIXED)
            }
            Self::Es512 => {
                Scheme::Ec("P-521", &ECDSA_P521_SHA512_FIXED_SIGNING, &ECDSA_P521_SHA512_FIXED)
            }
            Self::EdDsa => Scheme::Ed25519,
        }
    }
}

enum Scheme {
    Rsa(&'static dyn RsaEncoding, &'static RsaParameters),
    Ec(&'static str, &'static EcdsaSigningAlgorithm, &'static dyn VerificationAlgorithm),
    Ed25519,
}

/// The public half of a key.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum PublicKey {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// `0x04` and both coordinates.
    Ec(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// A new key pair.
pub(crate) struct Pair {
    /// PKCS #8.
    pub(crate) private: Zeroizing<Vec<u8>>,
    pub(crate) public: PublicKey,
}

/// Generates a key pair.
#[derive(Clone, PartialEq)]
pub(crate) struct Generate {
    pub(crate) algorithm: Algorithm,
    /// Distinguishes the key pairs that a request needs.
    pub(crate) number: u8,
}

impl Lookup for Generate {
    type Answer = Pair;
    const WORK: Work = Work::Cpu;

    fn sole_use(&self) -> Option<&str> {
        Some("OIDC keys")
    }

    fn run(&self) -> BoxFuture<'_, Result<Pair, LookupError>> {
        let pair = generate(self.algorithm);
        let failed = || LookupError::Failed("the key cannot be generated".to_owned());
        Box::pin(async move { pair.ok_or_else(failed) })
    }
}

pub(super) fn generate(algorithm: Algorithm) -> Option<Pair> {
    let private = |der: Pkcs8V1Der<'_>| Zeroizing::new(der.as_ref().to_vec());
    Some(match algorithm.scheme() {
        Scheme::Rsa(..) => {
            let pair = RsaKeyPair::generate(KeySize::Rsa2048).ok()?;
            let public = RsaPublicKeyComponents::<Vec<u8>>::from(pair.public_key());
            Pair {
                private: private(pair.as_der().ok()?),
                public: PublicKey::Rsa { modulus: public.n, exponent: public.e },
            }
        }
        Scheme::Ec(_, signing, _) => {
            let pair = EcdsaKeyPair::generate(signing).ok()?;
            Pair {
                private: Zeroizing::new(pair.to_pkcs8v1().ok()?.as_ref().to_vec()),
                public: PublicKey::Ec(pair.public_key().as_ref().to_vec()),
            }
        }
        Scheme::Ed25519 => {
            let pair = Ed25519KeyPair::generate().ok()?;
            Pair {
                private: private(pair.as_der().ok()?),
                public: PublicKey::Ed25519(pair.public_key().as_ref().to_vec()),
            }
        }
    })
}

/// A number of a JWK.
fn member(jwk: &Json, name: &str) -> Option<Zeroizing<Vec<u8>>> {
    let bytes = URL_SAFE_NO_PAD.decode(jwk[name].as_str()?).ok()?;
    (!bytes.is_empty() && bytes.len() <= 1024).then(|| Zeroizing::new(bytes))
}

impl Pair {
    /// `None` unless the JWK is a consistent private key for the algorithm.
    pub(super) fn from_jwk(algorithm: Algorithm, jwk: &Json) -> Option<Self> {
        let public = PublicKey::from_jwk(algorithm, jwk)?;
        let number = |name: &str| member(jwk, name);
        let private = match (algorithm.scheme(), &public) {
            (Scheme::Rsa(..), PublicKey::Rsa { modulus, exponent }) => {
                let pair = RsaKeyPair::from_components(&KeyPairComponents {
                    public_key: RsaPublicKeyComponents {
                        n: modulus.as_slice(),
                        e: exponent.as_slice(),
                    },
                    d: number("d")?,
                    p: number("p")?,
                    q: number("q")?,
                    dP: number("dp")?,
                    dQ: number("dq")?,
                    qInv: number("qi")?,
                });
                let der: Pkcs8V1Der<'_> = pair.ok()?.as_der().ok()?;
                der.as_ref().to_vec()
            }
            (Scheme::Ec(_, signing, _), PublicKey::Ec(point)) => {
                let pair =
                    EcdsaKeyPair::from_private_key_and_public_key(signing, &number("d")?, point);
                pair.ok()?.to_pkcs8v1().ok()?.as_ref().to_vec()
            }
            (Scheme::Ed25519, PublicKey::Ed25519(key)) => {
                let pair = Ed25519KeyPair::from_seed_and_public_key(&number("d")?, key);
                let der: Pkcs8V1Der<'_> = pair.ok()?.as_der().ok()?;
                der.as_ref().to_vec()
            }
            _ => return None,
        };
        Some(Self { private: Zeroizing::new(private), public })
    }
}

/// Signs a message; `None` if the private key is invalid.
pub(crate) fn sign(algorithm: Algorithm, private: &[u8], message: &[u8]) -> Option<Vec<u8>> {
    let random = SystemRandom::new();
    match algorithm.scheme() {
        Scheme::Rsa(encoding, _) => {
            let pair = RsaKeyPair::from_pkcs8(private).ok()?;
            let mut signature = vec![0; pair.public_modulus_len()];
            pair.sign(encoding, &random, message, &mut signature).ok()?;
            Some(signature)
        }
        Scheme::Ec(_, signing, _) => {
            let pair = EcdsaKeyPair::from_pkcs8(signing, private).ok()?;
            Some(pair.sign(&random, message).ok()?.as_ref().to_vec())
        }
        Scheme::Ed25519 => {
            let pair = Ed25519KeyPair::from_pkcs8(private).ok()?;
            Some(pair.sign(message).as_ref().to_vec())
        }
    }
}

impl PublicKey {
    /// `None` if the JWK lacks what a key for the algorithm has.
    pub(super) fn from_jwk(algorithm: Algorithm, jwk: &Json) -> Option<Self> {
        let number = |name: &str| member(jwk, name).map(|bytes| bytes.to_vec());
        match algorithm.scheme() {
            Scheme::Rsa(..) => Some(Self::Rsa { modulus: number("n")?, exponent: number("e")? }),
            Scheme::Ec(curve, ..) if jwk["crv"] == curve => {
                Some(Self::Ec([vec![4], number("x")?, number("y")?].concat()))
            }
            Scheme::Ed25519 if jwk["crv"] == "Ed25519" => Some(Self::Ed25519(number("x")?)),
            Scheme::Ec(..) | Scheme::Ed25519 => None,
        }
    }

    pub(crate) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        match (algorithm.scheme(), self) {
            (Scheme::Rsa(_, parameters), Self::Rsa { modulus, exponent }) => {
                let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                key.verify(parameters, message, signature).is_ok()
            }
            (Scheme::Ec(_, _, verifying), Self::Ec(point)) => {
                UnparsedPublicKey::new(verifying, point).verify(message, signature).is_ok()
            }
            (Scheme::Ed25519, Self::Ed25519(key)) => {
                UnparsedPublicKey::new(&ED25519, key).verify(message, signature).is_ok()
            }
            _ => false,
        }
    }

    /// The key as a JWK.
    pub(crate) fn jwk(&self, id: &str, algorithm: Algorithm) -> Json {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let mut jwk = match self {
            Self::Rsa { modulus, exponent } => {
                json!({ "kty": "RSA", "n": text(modulus), "e": text(exponent) })
            }
            Self::Ec(point) => {
                let coordinates = point.get(1..).unwrap_or_default();
                let (x, y) = coordinates.split_at(coordinates.len() / 2);
                let curve = match algorithm.scheme() {
                    Scheme::Ec(curve, ..) => curve,
                    Scheme::Rsa(..) | Scheme::Ed25519 => "",
                };
                json!({ "kty": "EC", "crv": curve, "x": text(x), "y": text(y) })
            }
            Self::Ed25519(key) => json!({ "kty": "OKP", "crv": "Ed25519", "x": text(key) }),
        };
        jwk["use"] = "sig".into();
        jwk["kid"] = id.into();
        jwk["alg"] = algorithm.name().into();
        jwk
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_verify_with_own_key_only() {
        for (algorithm, name) in Algorithm::ALL {
            let (one, two) = (generate(algorithm).unwrap(), generate(algorithm).unwrap());
            let signature = sign(algorithm, &one.private, b"message").unwrap();
            assert!(one.public.verifies(algorithm, b"message", &signature), "{name}");
            assert!(!one.public.verifies(algorithm, b"massage", &signature), "{name}");
            assert!(!two.public.verifies(algorithm, b"message", &signature), "{name}");
            assert_eq!(one.public.jwk("a", algorithm)["alg"], json!(name));
        }
    }
}
