//! Converts plain names to encrypted keys and back.
//!
//! ```text
//! 1 ‖ namespace (16) ‖ class (2) ‖ [order (8), ordered classes only] ‖ (length (2) ‖ encrypted component)*
//! ```
//! Because each component has a length, the keys below a name are exactly those that begin with the name's key.

use crate::name::Name;
use crate::txn::TxnError;
use holdfast_crypto::{NameCipher, ParentIv};
use holdfast_machine::{Key, Space};
use holdfast_types::limits::KEY_BYTES_MAX;
use holdfast_types::{Class, NamespaceId};

pub(crate) const CLASS_END: usize = 1 + 16 + 2;

/// An encrypted key, with the IV for its child components.
pub(crate) struct KeyPath {
    pub(crate) key: Key,
    pub(crate) iv: ParentIv,
}

/// The key prefix of a namespace.
pub(crate) fn namespace_prefix(namespace: NamespaceId) -> Key {
    let mut key = Vec::with_capacity(128);
    key.push(Space::Record as u8);
    key.extend_from_slice(&namespace.0);
    key
}

/// The key prefix of a class in a namespace.
pub(crate) fn class_prefix(namespace: NamespaceId, class: Class) -> Key {
    let mut key = namespace_prefix(namespace);
    key.extend_from_slice(&(class as u16).to_be_bytes());
    key
}

/// The offset of the first component in keys of this class.
pub(crate) const fn components_start(class: Class) -> usize {
    if class.is_ordered() { CLASS_END + 8 } else { CLASS_END }
}

impl KeyPath {
    /// The path of a name without its components.
    pub(crate) fn root(cipher: &NameCipher, name: &Name) -> Self {
        let mut key = class_prefix(name.namespace, name.class);
        if name.class.is_ordered() {
            key.extend_from_slice(&name.order.to_be_bytes());
        }
        let iv = cipher.root(name.namespace, name.class);
        Self { key, iv }
    }

    /// The path with one more component.
    pub(crate) fn child(&self, cipher: &NameCipher, component: &str) -> Result<Self, TxnError> {
        let (ciphertext, iv) = cipher.encrypt_component(&self.iv, component.as_bytes());
        let length = u16::try_from(ciphertext.len()).map_err(|_| TxnError::TooLarge("name"))?;
        let key = [&self.key[..], &length.to_be_bytes(), &ciphertext].concat();
        if key.len() > KEY_BYTES_MAX {
            return Err(TxnError::TooLarge("name"));
        }
        Ok(Self { key, iv })
    }
}

/// The encrypted component at an offset, and the offset of the next one.
pub(crate) fn component_at(key: &[u8], start: usize) -> Result<(&[u8], usize), TxnError> {
    let body = start.checked_add(2).ok_or(TxnError::Corrupt("key"))?;
    let length = key.get(start..body).ok_or(TxnError::Corrupt("key"))?;
    let end = body + usize::from(u16::from_be_bytes([length[0], length[1]]));
    let ciphertext = key.get(body..end).ok_or(TxnError::Corrupt("key"))?;
    Ok((ciphertext, end))
}

/// Decrypts a component.
pub(crate) fn decrypt_component(
    cipher: &NameCipher,
    parent: &ParentIv,
    ciphertext: &[u8],
) -> Result<(String, ParentIv), TxnError> {
    let (plain, iv) =
        cipher.decrypt_component(parent, ciphertext).map_err(|_| TxnError::Corrupt("key"))?;
    let text = std::str::from_utf8(&plain).map_err(|_| TxnError::Corrupt("key"))?;
    Ok((text.to_owned(), iv))
}

/// Decrypts all components of a key from offset `at`, below `parent`.
pub(crate) fn decrypt_components(
    cipher: &NameCipher,
    mut parent: ParentIv,
    key: &[u8],
    mut at: usize,
) -> Result<Vec<String>, TxnError> {
    let mut components = Vec::new();
    while at < key.len() {
        let (ciphertext, end) = component_at(key, at)?;
        let (component, next) = decrypt_component(cipher, &parent, ciphertext)?;
        components.push(component);
        (at, parent) = (end, next);
    }
    Ok(components)
}

/// The first key after all keys that begin with `prefix`.
pub(crate) fn after_prefix(prefix: &[u8]) -> Key {
    let mut key = prefix.to_vec();
    while let Some(last) = key.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            return key;
        }
        key.pop();
    }
    key
}
