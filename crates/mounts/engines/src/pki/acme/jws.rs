//! Signed messages (RFC 7515) and nonces.

use super::account::account_id;
use super::problem::{Failure, Problem};
use super::{Directory, limits};
use data_encoding::BASE64URL_NOPAD;
use der::Encode;
use der::asn1::{Any, BitString, ObjectIdentifier};
use holdfast_contract::{Call, Context, MountHmac, Object};
use holdfast_keys::der::{ecdsa_to_asn1, write_integers};
use holdfast_keys::{Hash, KeyType, PublicKey, RsaPadding, Scheme};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use x509_cert::{AlgorithmIdentifier, SubjectPublicKeyInfo};

/// How long a nonce can be used, in milliseconds.
const NONCE_MS: u64 = 3_600_000;
/// Maximum size of the protected header and payload of an ACME request together in bytes.
const PART_BYTES_MAX: usize = 64 * 1024;

const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const EC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");

/// A public key in the form of JWK (RFC 7517).
#[derive(Clone)]
pub(super) struct Jwk {
    pub(super) key: PublicKey,
    /// RFC 7638, in base 64.
    pub(super) thumbprint: String,
}

/// Who signed a message.
pub(super) enum Signer {
    /// A key in the message.
    Key(Jwk),
    /// The account with this id.
    Account(String),
}

/// A message from a client. Its URL and nonce are valid. The signature of an account is not checked yet.
pub(super) struct Message {
    pub(super) signer: Signer,
    /// `None` for a POST that only reads.
    pub(super) payload: Option<Object>,
    signed: String,
    signature: Vec<u8>,
    algorithm: String,
}

fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64URL_NOPAD.decode(text.as_bytes()).ok()
}

fn object(text: &str) -> Option<Object> {
    serde_json::from_slice(&decode(text)?).ok()
}

impl Message {
    /// Reads the message in a request, and uses its nonce.
    pub(super) fn open(
        ctx: &mut Context<'_>,
        directory: &Directory,
        call: &Call,
    ) -> Result<Self, Failure> {
        let part = |name| call.fields.text(name).unwrap_or_default();
        let (protected, payload) = (part("protected"), part("payload"));
        let wrong = || Problem::malformed("the body must be a JWS in the flattened form");
        if protected.len() + payload.len() > PART_BYTES_MAX {
            return Err(Problem::malformed("the body is too large").into());
        }
        let header = object(protected).ok_or_else(wrong)?;
        let text = |name: &str| header.get(name).and_then(Json::as_str).unwrap_or_default();
        if text("url") != directory.at(call.param("path")) {
            return Err(Problem::unauthorized("the message was signed for another URL").into());
        }
        let signer = match (header.get("jwk"), header.get("kid")) {
            (Some(jwk), None) => {
                let what = "the key is not valid or of an unsupported type";
                let key = Jwk::parse(jwk).ok_or_else(|| Problem::new(400, "badPublicKey", what))?;
                Signer::Key(key)
            }
            (None, Some(Json::String(kid))) => {
                // The cluster may have had another address when the account was created.
                let id = kid.rsplit_once("/account/").map(|(_, id)| id);
                let what = "kid is not the address of an account";
                let id = id.ok_or_else(|| Problem::new(400, "accountDoesNotExist", what))?;
                Signer::Account(id.to_owned())
            }
            _ => {
                return Err(Problem::malformed("the header must contain either jwk or kid").into());
            }
        };
        let payload_object = match payload {
            "" => None,
            text => Some(object(text).ok_or_else(wrong)?),
        };
        let message = Self {
            signer,
            payload: payload_object,
            signed: format!("{protected}.{payload}"),
            signature: decode(part("signature")).ok_or_else(wrong)?,
            algorithm: text("alg").to_owned(),
        };
        if let Signer::Key(jwk) = &message.signer {
            message.check(&jwk.key)?;
        }
        let account = match &message.signer {
            Signer::Account(id) => Some(id.clone()),
            Signer::Key(key) if call.param("path") == "new-account" => {
                Some(account_id(ctx, &directory.path, &key.thumbprint)?)
            }
            // Revokes a certificate, which is possible only once.
            Signer::Key(_) => None,
        };
        use_nonce(ctx, account.as_deref(), text("nonce"))?;
        Ok(message)
    }

    /// Checks the signature. The algorithm must be the one of the key.
    pub(super) fn check(&self, key: &PublicKey) -> Result<(), Failure> {
        let scheme = |hash| Scheme { hash, prehashed: false, padding: RsaPadding::Pkcs1v15 };
        let (expected, scheme) = match key.key_type() {
            KeyType::Rsa2048 | KeyType::Rsa3072 | KeyType::Rsa4096 => {
                ("RS256", scheme(Hash::Sha256))
            }
            KeyType::EcdsaP256 => ("ES256", scheme(Hash::Sha256)),
            KeyType::EcdsaP384 => ("ES384", scheme(Hash::Sha384)),
            KeyType::EcdsaP521 => ("ES512", scheme(Hash::Sha512)),
            KeyType::Ed25519 => ("EdDSA", scheme(Hash::Sha512)),
        };
        if self.algorithm != expected {
            let text = format!("the algorithm for this key is {expected}");
            return Err(Problem::new(400, "badSignatureAlgorithm", text).into());
        }
        let signature = if key.key_type().curve_bytes().is_some() {
            ecdsa_to_asn1(key.key_type(), &self.signature).unwrap_or_default()
        } else {
            self.signature.clone()
        };
        let valid = key.verify(scheme, self.signed.as_bytes(), &signature);
        if !valid.unwrap_or(false) {
            return Err(Problem::unauthorized("the signature is not valid").into());
        }
        Ok(())
    }

    /// The payload of a request that needs one.
    pub(super) fn content(&self) -> Result<&Object, Failure> {
        let missing = || Problem::malformed("the payload is missing");
        Ok(self.payload.as_ref().ok_or_else(missing)?)
    }
}

impl Jwk {
    pub(super) fn parse(jwk: &Json) -> Option<Self> {
        let text = |name: &str| jwk.get(name).and_then(Json::as_str);
        let number = |name: &str| decode(text(name)?);
        let (oid, parameters, bits, members) = match text("kty")? {
            "RSA" => {
                let bits = write_integers(&[&number("n")?, &number("e")?]).to_vec();
                let members = json!({ "e": text("e")?, "kty": "RSA", "n": text("n")? });
                (RSA, Some(Any::null()), bits, members)
            }
            "EC" => {
                let (curve, size) = match text("crv")? {
                    "P-256" => ("1.2.840.10045.3.1.7", 32),
                    "P-384" => ("1.3.132.0.34", 48),
                    "P-521" => ("1.3.132.0.35", 66),
                    _ => return None,
                };
                let (x, y) = (number("x")?, number("y")?);
                if x.len() != size || y.len() != size {
                    return None;
                }
                let curve = Any::encode_from(&ObjectIdentifier::new_unwrap(curve)).ok();
                let members =
                    json!({ "crv": text("crv")?, "kty": "EC", "x": text("x")?, "y": text("y")? });
                (EC, curve, [vec![4], x, y].concat(), members)
            }
            "OKP" if text("crv")? == "Ed25519" => {
                let members = json!({ "crv": "Ed25519", "kty": "OKP", "x": text("x")? });
                (ED25519, None, number("x")?, members)
            }
            _ => return None,
        };
        let info = SubjectPublicKeyInfo {
            algorithm: AlgorithmIdentifier { oid, parameters },
            subject_public_key: BitString::from_bytes(&bits).ok()?,
        };
        let key = PublicKey::from_spki_der(&info.to_der().ok()?).ok()?;
        // The members are in the order that RFC 7638 requires.
        let thumbprint = BASE64URL_NOPAD.encode(&Sha256::digest(members.to_string()));
        Some(Self { key, thumbprint })
    }
}

/// A binding to an external account: the account's key, signed with a key that an operator gave to the client.
pub(super) struct Binding {
    pub(super) id: String,
    signed: String,
    signature: Vec<u8>,
}

impl Binding {
    pub(super) fn parse(binding: &Json, account: &Jwk, url: &str) -> Option<Self> {
        let text = |name: &str| binding.get(name).and_then(Json::as_str);
        let header = object(text("protected")?)?;
        let member = |name: &str| header.get(name).and_then(Json::as_str);
        let key = Jwk::parse(&Json::Object(object(text("payload")?)?))?;
        let valid = member("alg")? == "HS256"
            && member("url")? == url
            && key.thumbprint == account.thumbprint;
        valid.then_some(Self {
            id: member("kid")?.to_owned(),
            signed: format!("{}.{}", text("protected")?, text("payload")?),
            signature: decode(text("signature")?)?,
        })
    }

    pub(super) fn is_signed_with(&self, key: &[u8]) -> bool {
        let expected = Hash::Sha256.hmac(key, self.signed.as_bytes());
        // Compares hashes of both, so that the time tells nothing about the expected value.
        Sha256::digest(&expected) == Sha256::digest(&self.signature)
    }
}

fn nonce_hash(ctx: &Context<'_>, start: &[u8]) -> [u8; 16] {
    let hash = ctx.txn.hmac(MountHmac::AcmeNonce, &[start]);
    let mut short = [0; 16];
    short.copy_from_slice(&hash[..16]);
    short
}

/// A nonce: its time, random bytes, and a keyed hash of both. Any node can check it.
pub(super) fn new_nonce(ctx: &Context<'_>) -> String {
    let mut start = [0; 20];
    start[..8].copy_from_slice(&ctx.stamp_ms().to_be_bytes());
    ctx.txn.fill_random(&mut start[8..]);
    BASE64URL_NOPAD.encode(&[&start[..], &nonce_hash(ctx, &start)].concat())
}

/// Checks a nonce, and notes that the account used it.
fn use_nonce(ctx: &mut Context<'_>, account: Option<&str>, nonce: &str) -> Result<(), Failure> {
    let bad = || Problem::new(400, "badNonce", "the nonce is not valid or was already used");
    let bytes = decode(nonce).filter(|bytes| bytes.len() == 36).ok_or_else(bad)?;
    let (start, hash) = bytes.split_at(20);
    let made_ms = start[..8].iter().fold(0u64, |sum, byte| sum << 8 | u64::from(*byte));
    let now_ms = ctx.stamp_ms();
    if nonce_hash(ctx, start) != *hash || made_ms.saturating_add(NONCE_MS) < now_ms {
        return Err(bad().into());
    }
    let first_ms = now_ms.saturating_sub(NONCE_MS);
    if let Some(account) = account
        && !limits::use_nonce(ctx, account, (made_ms, &bytes), first_ms)?
    {
        return Err(bad().into());
    }
    Ok(())
}
