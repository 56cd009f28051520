//! Decrypts what an automatic seal of Vault or `OpenBao` encrypted, for `holdfast migrate`.

use super::{Error, Seal};
use crate::aws::Key;
use crate::outbound::Asker;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

/// What Vault's configuration of a seal contains and ours cannot. Has no `Debug`, because it contains secrets.
#[derive(Default)]
pub struct Given {
    /// The token, PIN, client secret or secret access key. If it is empty, clouds get the identity of the process.
    pub secret: Zeroizing<String>,
    /// The ID of an AWS access key.
    pub access_key: String,
    /// The token of a temporary AWS access key.
    pub session_token: Zeroizing<String>,
    /// The PKCS#11 slot, in place of the token's label.
    pub slot: Option<u64>,
    /// The hash function of RSA-OAEP in a PKCS#11 token; empty for `sha256`.
    pub oaep_hash: String,
}

/// What the system of a seal returned to Vault.
pub struct Ciphertext<'a> {
    /// The encrypted data or data key.
    pub bytes: &'a [u8],
    /// The nonce, if the system needs it.
    pub nonce: &'a [u8],
    /// The version of the key, if the system needs it.
    pub key_id: &'a str,
}

impl Seal {
    /// Decrypts what Vault encrypted with the same key.
    pub async fn decrypt_foreign(
        &self,
        given: &Given,
        encrypted: &Ciphertext<'_>,
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let bytes = encrypted.bytes;
        let work = Box::pin(async {
            match self {
                Self::Transit(seal) => seal.decrypt_as(&given.secret, bytes).await,
                Self::AwsKms(seal) => {
                    let key = Key {
                        id: given.access_key.clone(),
                        secret: given.secret.clone(),
                        token: given.session_token.clone(),
                    };
                    seal.decrypt_as(&key, bytes).await
                }
                Self::GcpKms(seal) => seal.decrypt("", bytes).await,
                Self::AzureKeyVault(seal) => {
                    // Most versions store the key as the API returned it.
                    let wrapped = URL_SAFE_NO_PAD.decode(bytes).unwrap_or_else(|_| bytes.to_vec());
                    seal.decrypt_as(&given.secret, encrypted.key_id, &wrapped).await
                }
                Self::Pkcs11(seal) => seal.decrypt_as(given, encrypted).await,
                Self::Tpm(_) | Self::KeyFile(_) => Err(Error::refused("Vault has no such seal")),
            }
        });
        Asker::process().scope(work).await
    }
}
