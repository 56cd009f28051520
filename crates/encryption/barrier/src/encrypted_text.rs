//! Encryption of data that clients keep, such as batch tokens, and of messages between request pipelines.

use crate::environment::Entropy;
use crate::open_keys::OpenKeys;
use crate::txn::{Txn, TxnError};
use holdfast_crypto::RecordContext;
use holdfast_types::{Class, NamespaceId, NodeId, RecordHeader, TxnHash};
use zeroize::Zeroizing;

const BATCH_TOKEN: &str = "batch token";

/// The purpose of a message between nodes. No other node can use it.
fn message(from: NodeId, to: NodeId) -> String {
    format!("message from {} to {} ", from.0, to.0)
}

impl OpenKeys {
    /// In place of a stored key. What was encrypted before a snapshot was restored cannot be decrypted after.
    fn salted(&self, purpose: &str) -> Vec<u8> {
        [purpose.as_bytes(), self.restore_salt()].concat()
    }

    fn batch_context<'a>(&self, purpose: &'a [u8]) -> RecordContext<'a> {
        RecordContext {
            cluster: self.cluster,
            namespace: NamespaceId::ROOT,
            class: Class::Token,
            key: purpose,
        }
    }

    /// Encrypts with a version of the key for batch tokens.
    pub(crate) fn encrypt_text(
        &self,
        purpose: &str,
        version: u32,
        plaintext: &[u8],
    ) -> Option<Vec<u8>> {
        let key = self.keyring.batch_key_of(version)?;
        let mut entropy = Entropy(&*self.environment);
        let no_txn = TxnHash([0; 16]);
        let purpose = self.salted(purpose);
        let context = self.batch_context(&purpose);
        holdfast_crypto::encrypt_record(key, &context, version, no_txn, plaintext, &mut entropy)
            .ok()
    }

    pub(crate) fn decrypt_text(
        &self,
        purpose: &str,
        ciphertext: &[u8],
    ) -> Option<Zeroizing<Vec<u8>>> {
        let version = RecordHeader::parse(ciphertext).ok()?.term;
        let key = self.keyring.batch_key_of(version)?;
        let purpose = self.salted(purpose);
        holdfast_crypto::decrypt_record(key, &self.batch_context(&purpose), ciphertext).ok()
    }
}

impl Txn {
    /// Encrypts data for a client. Only this cluster can decrypt it.
    pub fn encrypt_for_client(&self, plaintext: &[u8]) -> Result<Vec<u8>, TxnError> {
        self.encrypt_text(BATCH_TOKEN, plaintext).ok_or(TxnError::TooLarge("token"))
    }

    /// Encrypts a message to another node. It can decrypt it only while it is unsealed.
    pub fn encrypt_for_node(
        &self,
        from: NodeId,
        to: NodeId,
        plaintext: &[u8],
    ) -> Result<Vec<u8>, TxnError> {
        self.encrypt_text(&message(from, to), plaintext).ok_or(TxnError::TooLarge("message"))
    }

    fn encrypt_text(&self, purpose: &str, plaintext: &[u8]) -> Option<Vec<u8>> {
        self.keys.encrypt_text(purpose, self.keys.keyring.batch_key().0, plaintext)
    }

    /// Decrypts data from a client; `None` if it is not from this cluster.
    #[must_use]
    pub fn decrypt_from_client(&self, ciphertext: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        self.keys.decrypt_text(BATCH_TOKEN, ciphertext)
    }

    /// Decrypts a message of another node.
    #[must_use]
    pub fn decrypt_from_node(
        &self,
        from: NodeId,
        to: NodeId,
        ciphertext: &[u8],
    ) -> Option<Zeroizing<Vec<u8>>> {
        self.keys.decrypt_text(&message(from, to), ciphertext)
    }
}
