//! The key with which the double of Microsoft Entra ID signs access tokens.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_RSA_SHA256, PublicKeyData, SigningKey};
use serde_json::{Value as Json, json};
use std::sync::LazyLock;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

/// The issuer of the tenant's tokens. As in Azure, it is not the address of the discovery document.
pub const ISSUER: &str = "https://sts.windows.net/tenant/";
/// The audience of tokens.
pub const AUDIENCE: &str = "https://management.azure.com/";

static KEY: LazyLock<KeyPair> = LazyLock::new(|| KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap());

/// A signed token. These claims replace or join those of a valid one.
pub fn sign(more: &Json) -> String {
    let mut claims = json!({ "iss": ISSUER, "aud": AUDIENCE, "nbf": 0, "exp": 32_503_680_000_u64 });
    for (name, value) in more.as_object().unwrap() {
        claims[name] = value.clone();
    }
    let header = json!({ "typ": "JWT", "alg": "RS256", "kid": "first" });
    let [header, claims] = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let signed = format!("{header}.{claims}");
    let signature = KEY.sign(signed.as_bytes()).unwrap();
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// The key set.
pub(crate) fn keys() -> Json {
    let der = KEY.subject_public_key_info();
    let (_, info) = SubjectPublicKeyInfo::from_der(&der).unwrap();
    let Ok(PublicKey::RSA(key)) = info.parsed() else {
        panic!("not an RSA key");
    };
    // DER puts a zero before a number whose first bit is set.
    let n = URL_SAFE_NO_PAD.encode(&key.modulus[1..]);
    let e = URL_SAFE_NO_PAD.encode(key.exponent);
    json!({ "keys": [{ "kty": "RSA", "use": "sig", "kid": "first", "n": n, "e": e }] })
}
