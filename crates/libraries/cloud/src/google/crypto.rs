//! The primitives that the library asks for. Its own provider would bring the crate `rsa`.

use hmac::{Hmac, KeyInit as _, Mac as _};
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{Error, Result};
use rustls::SignatureScheme;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use sha2::{Digest as _, Sha256};

#[derive(Debug)]
pub(super) struct Crypto;

impl CryptoProvider for Crypto {
    fn sha1(&self, _: &[u8]) -> Result<[u8; 20]> {
        Err(Error::config_invalid("SHA-1 is not supported"))
    }

    fn hmac_sha1(&self, _: &[u8], _: &[u8]) -> Result<[u8; 20]> {
        Err(Error::config_invalid("SHA-1 is not supported"))
    }

    // This and the HMAC are for workload identity federation from AWS.
    fn sha256(&self, input: &[u8]) -> Result<[u8; 32]> {
        Ok(Sha256::digest(input).into())
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32]> {
        let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
        Ok(mac.chain_update(input).finalize().into_bytes().into())
    }

    fn rsa_pkcs1v15_sha256_sign(&self, private_key_pem: &[u8], message: &[u8]) -> Result<Vec<u8>> {
        let der = PrivateKeyDer::from_pem_slice(private_key_pem).ok();
        let key = der.and_then(|der| any_supported_type(&der).ok());
        let signer = key.and_then(|key| key.choose_scheme(&[SignatureScheme::RSA_PKCS1_SHA256]));
        let signature = signer.and_then(|signer| signer.sign(message).ok());
        signature.ok_or_else(|| Error::credential_invalid("private_key is not an RSA key"))
    }
}
