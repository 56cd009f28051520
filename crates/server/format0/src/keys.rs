//! The seal configuration and the encryption of records in format 0, and their successors.
//!
//! ```text
//! record   1 ‖ 1 ‖ term (4) ‖ revision (8) ‖ nonce (24) ‖ XChaCha20-Poly1305(length (4) ‖ plaintext ‖ zeros) ‖ tag (16)
//! key      1 ‖ namespace (16) ‖ class (2) ‖ [order (8)] ‖ (length (2) ‖ encrypted component)*
//! ```
//! The root key and the key ring stay the same, so shares and the keyed hashes of tokens stay valid.

use crate::error::MigrateError;
use crate::replay::OldNode;
use chacha20poly1305::aead::AeadInOut;
use chacha20poly1305::{KeyInit, Tag, XChaCha20Poly1305};
use holdfast_barrier::{Environment as _, SystemEnvironment};
use holdfast_crypto::{
    Keyring, NameCipher, Recipient, RecordContext, Share, ShareSet, WrapContext,
};
use holdfast_machine::{Key, Space, SystemKey};
use holdfast_types::{Class, ClusterId, NamespaceId, TxnHash};
use rand_core::{Infallible, TryCryptoRng, TryRng};
use serde::Deserialize;
use zeroize::Zeroizing;

/// The first byte of the seal configuration in format 0. Later formats have higher ones.
pub(crate) const OLD_SEAL_CONFIG: u8 = 1;
const NEW_SEAL_CONFIG: u8 = 2;
/// Format 0 has no other namespace.
const ROOT: NamespaceId = NamespaceId::ROOT;

#[derive(Deserialize)]
pub(crate) struct SealConfig {
    pub(crate) cluster: ClusterId,
    cluster_name: String,
    pub(crate) created_ms: u64,
    pub(crate) shares: ShareSet,
    wrapped_root: Vec<u8>,
    root_epoch: u32,
}

impl SealConfig {
    pub(crate) fn of(node: &OldNode) -> Result<Self, MigrateError> {
        let row = node.get(&SystemKey::SealConfig.to_bytes())?;
        let config = row
            .and_then(|row| postcard::from_bytes(row.value.strip_prefix(&[OLD_SEAL_CONFIG])?).ok());
        config.ok_or(MigrateError::Corrupt("the seal configuration"))
    }

    const fn context(&self, purpose: &'static str) -> WrapContext {
        WrapContext { cluster: self.cluster, epoch: self.root_epoch, purpose }
    }

    /// The same configuration in format 1.
    fn converted(&self, wrapped_recipient: &[u8]) -> Vec<u8> {
        let cluster = (self.cluster, &self.cluster_name, self.created_ms, self.root_epoch);
        let active = (&self.shares, &self.wrapped_root, wrapped_recipient);
        // No next share set, no retired ones, no automatic seals.
        let unset = [0_u8; 3];
        postcard::serialize_with_flavor(&(cluster, active, unset), vec![NEW_SEAL_CONFIG])
            .expect("plain data that postcard can encode")
    }
}

/// The name of a record in the root namespace.
pub(crate) struct PlainName {
    pub(crate) class: Class,
    /// The time of an entry of the expiry index; 0 in other classes.
    pub(crate) order: u64,
    pub(crate) components: Vec<String>,
}

impl PlainName {
    pub(crate) fn new<'a>(class: Class, components: impl IntoIterator<Item = &'a str>) -> Self {
        let components = components.into_iter().map(str::to_owned).collect();
        Self { class, order: 0, components }
    }
}

pub(crate) struct Keys {
    cluster: ClusterId,
    keyring: Keyring,
    names: NameCipher,
    /// The system rows of the new format. They are equal on all nodes.
    pub(crate) rows: [(SystemKey, Vec<u8>); 2],
}

impl Keys {
    pub(crate) fn unseal(node: &OldNode, config: &SealConfig, shares: &[Share]) -> Option<Self> {
        let wrapped_keyring = node.get(&SystemKey::Keyring.to_bytes()).ok()??.value;
        let seal_key = holdfast_crypto::combine(shares).ok()?;
        let context = config.context("root key");
        let root_key =
            holdfast_crypto::unwrap_key(&seal_key, &context, &config.wrapped_root).ok()?;
        let context = config.context("key ring");
        let keyring = holdfast_crypto::unwrap_bytes(&root_key, &context, &wrapped_keyring).ok()?;
        let keyring = Keyring::decode(&keyring).ok()?;
        // All nodes must compute the same bytes, so the nonce is constant. With this key it only ever encrypts this
        // plaintext: every other nonce is random.
        let wrapped_recipient = holdfast_crypto::wrap_bytes(
            &root_key,
            &config.context("seal key"),
            &Recipient::of(&seal_key).to_bytes(),
            &mut Nonces(|nonce| nonce.fill(0)),
        );
        Some(Self {
            cluster: config.cluster,
            names: NameCipher::new(keyring.name_key()),
            keyring,
            rows: [
                (SystemKey::SealConfig, config.converted(&wrapped_recipient)),
                (SystemKey::Keyring, wrapped_keyring),
            ],
        })
    }

    pub(crate) fn decrypt_name(&self, key: &[u8]) -> Option<PlainName> {
        let (class, mut rest) =
            key.strip_prefix(&[Space::Record as u8])?.strip_prefix(&ROOT.0)?.split_first_chunk()?;
        let mut name = PlainName::new(Class::from_number(u16::from_be_bytes(*class))?, []);
        if name.class.is_ordered() {
            let (order, components) = rest.split_first_chunk()?;
            (name.order, rest) = (u64::from_be_bytes(*order), components);
        }
        let mut parent = self.names.root(ROOT, name.class);
        while !rest.is_empty() {
            let (length, tail) = rest.split_first_chunk()?;
            let (component, tail) = tail.split_at_checked(u16::from_be_bytes(*length).into())?;
            let (plain, iv) = self.names.decrypt_component(&parent, component).ok()?;
            name.components.push(std::str::from_utf8(&plain).ok()?.to_owned());
            (parent, rest) = (iv, tail);
        }
        Some(name)
    }

    pub(crate) fn encrypt_name(&self, name: &PlainName) -> Key {
        let mut key = vec![Space::Record as u8];
        key.extend(ROOT.0);
        key.extend((name.class as u16).to_be_bytes());
        if name.class.is_ordered() {
            key.extend(name.order.to_be_bytes());
        }
        let mut parent = self.names.root(ROOT, name.class);
        for component in &name.components {
            let (encrypted, iv) = self.names.encrypt_component(&parent, component.as_bytes());
            let length = u16::try_from(encrypted.len()).expect("keys are shorter than 64 KiB");
            key.extend(length.to_be_bytes());
            key.extend(encrypted);
            parent = iv;
        }
        key
    }

    /// Decrypts a record of format 0.
    pub(crate) fn decrypt(
        &self,
        class: Class,
        key: &[u8],
        record: &[u8],
    ) -> Option<Zeroizing<Vec<u8>>> {
        let (header, rest) = record.split_first_chunk::<14>()?;
        let (nonce, rest) = rest.split_first_chunk::<24>()?;
        let (ciphertext, tag) = rest.split_last_chunk::<16>()?;
        let term = u32::from_be_bytes(*header.strip_prefix(&[1, 1])?.first_chunk()?);
        let associated = [
            &b"holdfast/rec/v1"[..],
            header,
            &self.cluster.0,
            &ROOT.0,
            &(class as u16).to_be_bytes(),
            &u32::try_from(key.len()).ok()?.to_be_bytes(),
            key,
        ]
        .concat();
        let record_key = self.keyring.record_key(term, ROOT, None).ok()?;
        let mut padded = Zeroizing::new(ciphertext.to_vec());
        XChaCha20Poly1305::new(record_key.expose().into())
            .decrypt_inout_detached(
                &(*nonce).into(),
                &associated,
                padded.as_mut_slice().into(),
                &Tag::from(*tag),
            )
            .ok()?;
        let (length, rest) = padded.split_first_chunk()?;
        let plaintext = rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        Some(Zeroizing::new(plaintext.to_vec()))
    }

    /// Encrypts a record of the current format.
    pub(crate) fn encrypt(
        &self,
        class: Class,
        key: &[u8],
        txn: TxnHash,
        plaintext: &[u8],
    ) -> Option<Vec<u8>> {
        let term = self.keyring.active_term();
        let record_key = self.keyring.record_key(term, ROOT, None).ok()?;
        let context = RecordContext { cluster: self.cluster, namespace: ROOT, class, key };
        let mut nonces = Nonces(|nonce| SystemEnvironment.fill(nonce));
        holdfast_crypto::encrypt_record(&record_key, &context, term, txn, plaintext, &mut nonces)
            .ok()
    }
}

/// Adapts a function to the random number generator interface of the ciphers.
struct Nonces(fn(&mut [u8]));

impl TryRng for Nonces {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        rand_core::utils::next_word_via_fill(self)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        rand_core::utils::next_word_via_fill(self)
    }

    fn try_fill_bytes(&mut self, buffer: &mut [u8]) -> Result<(), Infallible> {
        self.0(buffer);
        Ok(())
    }
}

impl TryCryptoRng for Nonces {}
