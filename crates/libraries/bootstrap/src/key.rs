//! The bootstrap key: an Ed25519 key, whose public half is in the bootstrap file.

use crate::address::NodeAddress;
use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use serde::Deserialize;
use zeroize::Zeroizing;

/// Marks the text as a Holdfast credential, so that scanners for leaked secrets find it.
const PREFIX: &str = "hfk.";

/// What the key signs.
#[derive(Clone, Copy)]
pub enum Claim<'a> {
    /// The first node has created this CA (PEM).
    Ca(&'a str),
    /// The node with this address and public key is empty, and has promised to join the cluster of this CA.
    EmptyNode {
        nonce: &'a str,
        file_hash: &'a str,
        ca_pem: &'a str,
        address: &'a NodeAddress,
        public_key: &'a [u8],
    },
}

impl Claim<'_> {
    /// JSON keeps the parts apart.
    fn message(self) -> Vec<u8> {
        let parts = match self {
            Self::Ca(pem) => serde_json::json!(["holdfast bootstrap CA v1", pem]),
            Self::EmptyNode { nonce, file_hash, ca_pem, address, public_key } => {
                let label = "holdfast bootstrap empty node v1";
                serde_json::json!([label, nonce, file_hash, ca_pem, address.url(), public_key])
            }
        };
        parts.to_string().into_bytes()
    }
}

/// Secret, so there is no `Debug`.
pub struct BootstrapKey(SigningKey);

impl BootstrapKey {
    pub fn generate() -> Result<Self, getrandom::Error> {
        let mut seed = Zeroizing::new([0; 32]);
        getrandom::fill(&mut *seed)?;
        Ok(Self(SigningKey::from_bytes(&seed)))
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let encoded = text.trim().strip_prefix(PREFIX)?;
        let seed = Zeroizing::new(BASE64URL_NOPAD.decode(encoded.as_bytes()).ok()?);
        Some(Self(SigningKey::from_bytes(seed.as_slice().try_into().ok()?)))
    }

    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let encoded = Zeroizing::new(BASE64URL_NOPAD.encode(self.0.as_bytes()));
        Zeroizing::new(format!("{PREFIX}{}", *encoded))
    }

    #[must_use]
    pub fn public(&self) -> PublicBootstrapKey {
        PublicBootstrapKey(self.0.verifying_key())
    }

    #[must_use]
    pub fn sign(&self, claim: Claim<'_>) -> String {
        BASE64URL_NOPAD.encode(&self.0.sign(&claim.message()).to_bytes())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct PublicBootstrapKey(VerifyingKey);

impl PublicBootstrapKey {
    #[must_use]
    pub fn verifies(&self, claim: Claim<'_>, signature: &str) -> bool {
        let bytes = BASE64URL_NOPAD.decode(signature.as_bytes()).unwrap_or_default();
        let signature = Signature::from_slice(&bytes);
        signature.is_ok_and(|signature| self.0.verify_strict(&claim.message(), &signature).is_ok())
    }
}

impl TryFrom<String> for PublicBootstrapKey {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).unwrap_or_default();
        let key = VerifyingKey::try_from(bytes.as_slice()).ok().filter(|key| !key.is_weak());
        key.map(Self).ok_or("must be the public key that `holdfast cluster prepare` wrote")
    }
}

impl std::fmt::Display for PublicBootstrapKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&BASE64URL_NOPAD.encode(self.0.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proof_covers_each_of_its_parts() {
        let key = BootstrapKey::parse(&BootstrapKey::generate().unwrap().to_text()).unwrap();
        let [one, other] = ["a", "b"].map(|host| host.parse::<NodeAddress>().unwrap());
        let claim = |[nonce, file_hash, ca_pem, public_key]: [&'static str; 4], address| {
            let public_key = public_key.as_bytes();
            Claim::EmptyNode { nonce, file_hash, ca_pem, address, public_key }
        };
        let parts = ["n", "h", "c", "k"];
        let proof = key.sign(claim(parts, &one));
        let public = PublicBootstrapKey::try_from(key.public().to_string()).unwrap();
        assert!(public.verifies(claim(parts, &one), &proof));
        for at in 0..parts.len() {
            let mut changed = parts;
            changed[at] = "x";
            assert!(!public.verifies(claim(changed, &one), &proof), "{at}");
        }
        assert!(!public.verifies(claim(parts, &other), &proof));
        assert!(!public.verifies(Claim::Ca("c"), &proof));
        let foreign = BootstrapKey::generate().unwrap().public();
        assert!(!foreign.verifies(claim(parts, &one), &proof));
    }
}
