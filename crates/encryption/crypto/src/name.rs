//! Encryption of the names in record keys.
//!
//! Each path component is encrypted with AES-256-SIV, with the parent's synthetic IV as associated data. This is
//! deterministic, so that names can be looked up, but equal names under different parents differ. Components are padded
//! to a multiple of 16 bytes (ISO 7816-4: 0x80, then zeros) to hide their exact length.
//!
//! ```text
//! encrypted component = synthetic IV (16) ‖ AES-CTR(component ‖ 0x80 ‖ zeros)
//! associated data = parent's synthetic IV (16), or for a first component
//!                   "holdfast/name/v1" ‖ namespace (16) ‖ class (2)
//! ```
//!
//! The `aes-siv` cipher needs `&mut`, so each call expands the key again instead of taking a lock.
//! `benches/siv.rs` measures what that costs.

use aes_siv::KeyInit;
use hkdf::Hkdf;
use holdfast_memory::{SecretBytes, SecretKey};
use holdfast_types::{Class, NamespaceId};
use sha2::Sha256;
use zeroize::Zeroizing;

type Siv = aes_siv::siv::CmacSiv<aes::Aes256Enc>;

const IV_LEN: usize = aes_siv::siv::IV_SIZE;
/// One half for S2V, one for CTR.
const KEY_LEN: usize = 64;
const DOMAIN: [u8; 16] = *b"holdfast/name/v1";
const KEY_LABEL: &[u8] = b"holdfast/v1/name-siv";
const ROOT_LEN: usize = DOMAIN.len() + 16 + 2;

/// Encrypts and decrypts the names of one namespace.
pub struct NameCipher {
    key: SecretBytes<KEY_LEN>,
}

/// The position of a component in the tree. Not secret: it is part of stored keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParentIv(Parent);

/// As associated data the variants have different lengths, so they cannot be confused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Parent {
    Root([u8; ROOT_LEN]),
    Component([u8; IV_LEN]),
}

/// Why a name cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// It was encrypted with another key or under another parent, or was modified.
    #[error("the stored name cannot be decrypted under its parent")]
    NotAuthentic,
    /// Its length or padding is invalid.
    #[error("the stored name is malformed")]
    Malformed,
}

impl NameCipher {
    /// Creates the cipher from a namespace's name key.
    #[must_use]
    pub fn new(name_key: &SecretKey) -> Self {
        let key = SecretBytes::<KEY_LEN>::fill_with(|key| {
            Hkdf::<Sha256>::from_prk(name_key.expose())
                .expect("a key of 32 bytes is long enough to expand")
                .expand(KEY_LABEL, key)
                .expect("64 bytes are within HKDF's limit");
        });
        Self { key }
    }

    fn siv(&self) -> Siv {
        Siv::new(self.key.expose().into())
    }

    /// The parent of the first components of a class in a namespace.
    #[must_use]
    pub fn root(&self, namespace: NamespaceId, class: Class) -> ParentIv {
        let mut root = [0; ROOT_LEN];
        root[..16].copy_from_slice(&DOMAIN);
        root[16..32].copy_from_slice(&namespace.0);
        root[32..].copy_from_slice(&(class as u16).to_be_bytes());
        ParentIv(Parent::Root(root))
    }

    /// Encrypts a component. Also returns the parent for the components below it.
    #[must_use]
    pub fn encrypt_component(&self, parent: &ParentIv, component: &[u8]) -> (Vec<u8>, ParentIv) {
        let padded = (component.len() / IV_LEN + 1) * IV_LEN;
        let mut ciphertext = Vec::with_capacity(IV_LEN + padded);
        ciphertext.resize(IV_LEN, 0);
        ciphertext.extend_from_slice(component);
        ciphertext.push(0x80);
        ciphertext.resize(IV_LEN + padded, 0);
        let body = &mut ciphertext[IV_LEN..];
        let iv: [u8; IV_LEN] = self
            .siv()
            .encrypt_inout_detached([parent.as_bytes()], body.into())
            .expect("one string of associated data is within the limit")
            .into();
        ciphertext[..IV_LEN].copy_from_slice(&iv);
        (ciphertext, ParentIv(Parent::Component(iv)))
    }

    /// Decrypts a component. Also returns the parent for the components below it.
    ///
    /// # Errors
    /// If it was not encrypted with this key under this parent.
    pub fn decrypt_component(
        &self,
        parent: &ParentIv,
        ciphertext: &[u8],
    ) -> Result<(Zeroizing<Vec<u8>>, ParentIv), NameError> {
        let (iv, body) = ciphertext.split_first_chunk::<IV_LEN>().ok_or(NameError::Malformed)?;
        if body.is_empty() || body.len() % IV_LEN != 0 {
            return Err(NameError::Malformed);
        }
        let padded = self.siv().decrypt([parent.as_bytes()], ciphertext);
        let mut component = Zeroizing::new(padded.map_err(|_| NameError::NotAuthentic)?);
        // The component is authentic here, so the time of this search reveals nothing to an attacker.
        let mark = component.iter().rposition(|byte| *byte != 0).ok_or(NameError::Malformed)?;
        if component[mark] != 0x80 || component.len() - mark > IV_LEN {
            return Err(NameError::Malformed);
        }
        component.truncate(mark);
        Ok((component, ParentIv(Parent::Component(*iv))))
    }

    /// Encrypts all components of a path.
    #[must_use]
    pub fn encrypt_path(
        &self,
        namespace: NamespaceId,
        class: Class,
        components: &[&str],
    ) -> Vec<Vec<u8>> {
        let mut parent = self.root(namespace, class);
        let encrypt = |component: &&str| {
            let (ciphertext, child) = self.encrypt_component(&parent, component.as_bytes());
            parent = child;
            ciphertext
        };
        components.iter().map(encrypt).collect()
    }
}

impl ParentIv {
    const fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Parent::Root(root) => root,
            Parent::Component(iv) => iv,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn cipher(byte: u8) -> NameCipher {
        NameCipher::new(&SecretKey::from_bytes(&mut [byte; 32]))
    }

    fn root(cipher: &NameCipher) -> ParentIv {
        cipher.root(NamespaceId::ROOT, Class::Engine)
    }

    #[test]
    fn equal_names_differ_under_different_parents() {
        let cipher = cipher(1);
        let (a, under_a) = cipher.encrypt_component(&root(&cipher), b"a");
        let (b, under_b) = cipher.encrypt_component(&root(&cipher), b"b");
        assert_ne!(a, b);
        assert_eq!(cipher.encrypt_component(&root(&cipher), b"a").0, a);
        let below = |parent: &ParentIv| cipher.encrypt_component(parent, b"db").0;
        assert_ne!(below(&under_a), below(&under_b));
        assert_ne!(below(&under_a), below(&root(&cipher)));
        let elsewhere = [
            cipher.root(NamespaceId([1; 16]), Class::Engine),
            cipher.root(NamespaceId::ROOT, Class::Auth),
        ];
        for other in elsewhere {
            assert_ne!(cipher.encrypt_component(&other, b"a").0, a);
            assert_eq!(cipher.decrypt_component(&other, &a).err(), Some(NameError::NotAuthentic));
        }
    }

    #[test]
    fn length_is_padded_to_multiple_of_16() {
        let cipher = cipher(1);
        for (length, expected) in [(0, 32), (1, 32), (15, 32), (16, 48), (31, 48), (32, 64)] {
            let (bytes, _) = cipher.encrypt_component(&root(&cipher), &vec![b'x'; length]);
            assert_eq!(bytes.len(), expected, "length {length}");
        }
    }

    #[test]
    fn wrong_key_does_not_decrypt_name() {
        let (ciphertext, _) = cipher(1).encrypt_component(&root(&cipher(1)), b"name");
        let refused = cipher(2).decrypt_component(&root(&cipher(2)), &ciphertext).err();
        assert_eq!(refused, Some(NameError::NotAuthentic));
    }

    #[test]
    fn invalid_lengths_are_refused() {
        let cipher = cipher(1);
        for length in [0, 15, 16, 17, 33, 47] {
            let refused = cipher.decrypt_component(&root(&cipher), &vec![0; length]).err();
            assert_eq!(refused, Some(NameError::Malformed), "length {length}");
        }
    }

    #[test]
    fn path_decrypts_component_by_component() {
        let cipher = cipher(3);
        let path = cipher.encrypt_path(NamespaceId::ROOT, Class::Engine, &["team", "prod", "db"]);
        let mut parent = root(&cipher);
        let mut names = Vec::new();
        for ciphertext in &path {
            let (name, child) = cipher.decrypt_component(&parent, ciphertext).unwrap();
            names.push(String::from_utf8(name.to_vec()).unwrap());
            parent = child;
        }
        assert_eq!(names, ["team", "prod", "db"]);
    }

    proptest! {
        #[test]
        fn component_round_trips(component in prop::collection::vec(any::<u8>(), 0..100)) {
            let cipher = cipher(4);
            let (ciphertext, child) = cipher.encrypt_component(&root(&cipher), &component);
            let (decrypted, again) = cipher.decrypt_component(&root(&cipher), &ciphertext).unwrap();
            prop_assert_eq!(decrypted.as_slice(), component.as_slice());
            prop_assert_eq!(child, again);
        }

        #[test]
        fn modified_component_is_detected(
            component in prop::collection::vec(any::<u8>(), 0..40),
            at in any::<prop::sample::Index>(),
            bit in 0..8u8,
        ) {
            let cipher = cipher(4);
            let (mut ciphertext, _) = cipher.encrypt_component(&root(&cipher), &component);
            let at = at.index(ciphertext.len());
            ciphertext[at] ^= 1 << bit;
            let refused = cipher.decrypt_component(&root(&cipher), &ciphertext).err();
            prop_assert_eq!(refused, Some(NameError::NotAuthentic));
        }
    }
}
