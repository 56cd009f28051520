//! A node's own key, and the request with which it asks the authority for a certificate. The key never leaves the node.

use super::authority::AuthorityError;
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DistinguishedName, KeyPair, PublicKey,
    PublicKeyData,
};
use zeroize::Zeroizing;

/// Maximum size of a node's certificate signing request in bytes.
const REQUEST_BYTES_MAX: usize = 4 * 1024;

/// A new key. There is no `Debug`, so that it is never logged.
pub struct NodeKey(KeyPair);

impl NodeKey {
    /// Generates a key.
    pub fn generate() -> Result<Self, AuthorityError> {
        Ok(Self(
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(AuthorityError::Issue)?,
        ))
    }

    /// Loads a key that was stored as PEM.
    pub fn load(pem: &str) -> Result<Self, AuthorityError> {
        Ok(Self(KeyPair::from_pem(pem).map_err(|_| AuthorityError::Key)?))
    }

    /// The key as PEM (PKCS #8). Secret.
    #[must_use]
    pub fn to_pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.0.serialize_pem())
    }

    /// A certificate request, signed with this key, as PEM.
    pub fn request(&self) -> Result<String, AuthorityError> {
        let mut params = CertificateParams::default();
        // The authority chooses all names.
        params.distinguished_name = DistinguishedName::new();
        let request = params.serialize_request(&self.0);
        request.and_then(|request| request.pem()).map_err(AuthorityError::Issue)
    }
}

/// A certificate request whose sender has the key. Only the key is taken from it.
pub struct CertificateRequest(PublicKey);

impl CertificateRequest {
    /// Parses a PEM request and checks its signature.
    pub fn parse(pem: &str) -> Result<Self, AuthorityError> {
        if pem.len() > REQUEST_BYTES_MAX {
            return Err(AuthorityError::Request);
        }
        let parsed = CertificateSigningRequestParams::from_pem(pem);
        Ok(Self(parsed.map_err(|_| AuthorityError::Request)?.public_key))
    }

    pub(super) const fn public_key(&self) -> &PublicKey {
        &self.0
    }

    /// The public key. Identifies the node that asks.
    #[must_use]
    pub fn key_bytes(&self) -> &[u8] {
        self.0.der_bytes()
    }
}
