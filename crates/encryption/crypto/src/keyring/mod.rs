//! The cluster's keys, which are encrypted with the root key.
//!
//! Records are encrypted with a key derived from a term and a namespace. Data that must stay readable after a
//! rotation (names, tokens, audit, batch tokens) has separate random keys.

use crate::ring_key::{
    KEYRING_BYTES_MAX, KeyringDecodeError, Parts, Term, TermInfo, TermState, Versioned,
};
use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use holdfast_memory::{SecretBox, SecretKey};
use holdfast_types::{NamespaceId, Suite};
use rand_core::CryptoRng;
use sha2::Sha256;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use zeroize::Zeroizing;

const RECORD_LABEL: &[u8] = b"holdfast/v1/ns-rec";
/// Maximum number of terms in the keyring, including retired ones. Daily rotations reach it after
/// eleven years; then retired terms are removed.
const TERMS_MAX: usize = 4096;

/// The key ring of a cluster.
pub struct Keyring {
    parts: Parts,
    /// Keyed once, which halves the hashing of every request's token.
    token_mac: SecretBox<Hmac<Sha256>>,
    /// Cached record keys, at most one per term and namespace.
    derived: RwLock<BTreeMap<(u32, NamespaceId), Arc<SecretKey>>>,
}

/// Why there is no key for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordKeyError {
    /// The ring has no such term.
    #[error("the key ring has no term {0}")]
    UnknownTerm(u32),
    /// The term's key was erased.
    #[error("the key of term {0} is retired")]
    Retired(u32),
}

/// Why the ring cannot be rotated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RotateError {
    /// There is no room for another term. Re-encrypt old records, then retire unused terms.
    #[error("the key ring is full of terms that are still in use")]
    Full,
}

/// Why a term cannot be retired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RetireError {
    /// The ring has no such term.
    #[error("the key ring has no term {0}")]
    Unknown(u32),
    /// The term is used to encrypt new records.
    #[error("term {0} is active")]
    Active(u32),
}

impl Keyring {
    /// Creates the ring of a new cluster: term 1, the root namespace, and one of each other key.
    #[must_use]
    pub fn generate<R: CryptoRng>(rng: &mut R, now_ms: u64) -> Self {
        Self::of(Parts {
            terms: vec![new_term(1, now_ms, rng)],
            names: BTreeMap::from([(NamespaceId::ROOT, random_key(rng))]),
            token: vec![Versioned { version: 1, key: random_key(rng) }],
            batch: vec![Versioned { version: 1, key: random_key(rng) }],
            audit: random_key(rng),
            cursor: random_key(rng),
        })
    }

    fn of(parts: Parts) -> Self {
        let newest = parts.token.last().expect("a ring has a token key");
        let token_mac = Hmac::new_from_slice(newest.key.expose()).expect("HMAC takes any key");
        Self { token_mac: SecretBox::new(token_mac), parts, derived: RwLock::new(BTreeMap::new()) }
    }

    /// Encodes the ring, to at most [`KEYRING_BYTES_MAX`] bytes. Store the result only in a wrap.
    #[must_use]
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        self.parts.encode()
    }

    /// Decodes a ring.
    ///
    /// # Errors
    /// If its version is unknown or a field is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Self, KeyringDecodeError> {
        Parts::decode(bytes).map(Self::of)
    }

    /// The term that encrypts new records.
    #[must_use]
    pub fn active_term(&self) -> u32 {
        self.parts.terms.last().expect("a ring has an active term").info.term
    }

    /// All terms, oldest first.
    pub fn terms(&self) -> impl Iterator<Item = TermInfo> {
        self.parts.terms.iter().map(|term| term.info)
    }

    /// The key for records of a namespace in a term: HKDF-Expand(key, "holdfast/v1/ns-rec" ‖ namespace). `key` is the
    /// term's key in the root namespace, and HKDF-Extract(term key, seed) in others: without the namespace's seed its
    /// records cannot be decrypted.
    ///
    /// # Errors
    /// If the ring does not have the term, or the term is retired.
    pub fn record_key(
        &self,
        term: u32,
        namespace: NamespaceId,
        seed: Option<&SecretKey>,
    ) -> Result<Arc<SecretKey>, RecordKeyError> {
        let derived = self.derived.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(key) = derived.get(&(term, namespace)) {
            return Ok(Arc::clone(key));
        }
        drop(derived);
        let found = self
            .parts
            .terms
            .iter()
            .find(|known| known.info.term == term)
            .ok_or(RecordKeyError::UnknownTerm(term))?;
        let term_key = found.key.as_ref().ok_or(RecordKeyError::Retired(term))?;
        let key = Arc::new(derive_record_key(term_key, namespace, seed));
        let mut derived = self.derived.write().unwrap_or_else(PoisonError::into_inner);
        Ok(Arc::clone(derived.entry((term, namespace)).or_insert(key)))
    }

    /// Adds a new active term and returns its number. Older terms can still decrypt until they are retired.
    ///
    /// # Errors
    /// If there is no room for another term.
    pub fn rotate<R: CryptoRng>(&mut self, rng: &mut R, now_ms: u64) -> Result<u32, RotateError> {
        let number = self.active_term().checked_add(1).ok_or(RotateError::Full)?;
        if self.parts.terms.len() >= TERMS_MAX {
            let retired =
                self.parts.terms.iter().position(|term| term.info.state == TermState::Retired);
            self.parts.terms.remove(retired.ok_or(RotateError::Full)?);
        }
        if self.parts.encoded_len_max() + 64 > KEYRING_BYTES_MAX {
            return Err(RotateError::Full);
        }
        for term in &mut self.parts.terms {
            if term.info.state == TermState::Active {
                term.info.state = TermState::DecryptOnly;
            }
        }
        self.parts.terms.push(new_term(number, now_ms, rng));
        Ok(number)
    }

    /// Erases the key of a term. Records that are still encrypted with it can never be decrypted again.
    ///
    /// # Errors
    /// If the term is unknown or active.
    pub fn retire(&mut self, term: u32) -> Result<(), RetireError> {
        let found = self
            .parts
            .terms
            .iter_mut()
            .find(|known| known.info.term == term)
            .ok_or(RetireError::Unknown(term))?;
        if found.info.state == TermState::Active {
            return Err(RetireError::Active(term));
        }
        found.info.state = TermState::Retired;
        found.key = None;
        let derived = self.derived.get_mut().unwrap_or_else(PoisonError::into_inner);
        derived.retain(|(known, _), _| *known != term);
        Ok(())
    }

    /// The name key of the root namespace. The keys of other namespaces are records in the root namespace.
    #[must_use]
    pub fn name_key(&self) -> &SecretKey {
        self.parts.names.get(&NamespaceId::ROOT).expect("a ring has the root namespace")
    }

    /// HMAC-SHA-256 of the concatenated prefix and parts, with the newest token key.
    #[must_use]
    pub fn token_hmac(&self, prefix: &[&[u8]], parts: &[&[u8]]) -> [u8; 32] {
        let mut mac = self.token_mac.expose().clone();
        for part in prefix.iter().chain(parts) {
            mac.update(part);
        }
        mac.finalize().into_bytes().into()
    }

    /// The newest key for batch tokens, with its version.
    #[must_use]
    pub fn batch_key(&self) -> (u32, &SecretKey) {
        let newest = self.parts.batch.last().expect("a ring has a batch key");
        (newest.version, &newest.key)
    }

    /// The key for batch tokens with this version.
    #[must_use]
    pub fn batch_key_of(&self, version: u32) -> Option<&SecretKey> {
        self.parts.batch.iter().find(|known| known.version == version).map(|found| &found.key)
    }

    /// Adds a term, and a key for new batch tokens whose version is the term's number. The older keys still decrypt.
    ///
    /// # Errors
    /// If there is no room for them.
    pub fn rotate_with_batch_key<R: CryptoRng>(
        &mut self,
        rng: &mut R,
        now_ms: u64,
    ) -> Result<(), RotateError> {
        if self.parts.encoded_len_max() + 128 > KEYRING_BYTES_MAX {
            return Err(RotateError::Full);
        }
        let version = self.rotate(rng, now_ms)?;
        assert!(version > self.batch_key().0, "terms only grow");
        let key = random_key(rng);
        self.parts.batch.push(Versioned { version, key });
        Ok(())
    }

    /// The version of each key for batch tokens, oldest first, and when it was added. The time is 0 if the ring no longer
    /// lists its term.
    #[must_use]
    pub fn batch_key_times(&self) -> Vec<(u32, u64)> {
        let with_time = |key: &Versioned| {
            let term = self.terms().find(|term| term.term == key.version);
            (key.version, term.map_or(0, |term| term.created_ms))
        };
        self.parts.batch.iter().map(with_time).collect()
    }

    /// Erases the keys for batch tokens up to a version, but never the newest.
    pub fn erase_batch_keys(&mut self, up_to: u32) {
        let (newest, _) = self.batch_key();
        self.parts.batch.retain(|key| key.version > up_to || key.version == newest);
    }

    /// Replaces the audit key.
    pub fn rotate_audit_key<R: CryptoRng>(&mut self, rng: &mut R) {
        self.parts.audit = random_key(rng);
    }

    /// The key that encrypts audit salts.
    #[must_use]
    pub const fn audit_key(&self) -> &SecretKey {
        &self.parts.audit
    }
}

fn derive_record_key(
    term_key: &SecretKey,
    namespace: NamespaceId,
    seed: Option<&SecretKey>,
) -> SecretKey {
    let hkdf = match seed {
        Some(seed) => Hkdf::<Sha256>::new(Some(term_key.expose()), seed.expose()),
        None => Hkdf::<Sha256>::from_prk(term_key.expose())
            .expect("a key of 32 bytes is long enough to expand"),
    };
    SecretKey::fill_with(|key| {
        hkdf.expand_multi_info(&[RECORD_LABEL, &namespace.0], key)
            .expect("32 bytes are within HKDF's limit");
    })
}

fn new_term<R: CryptoRng>(term: u32, created_ms: u64, rng: &mut R) -> Term {
    let info =
        TermInfo { term, suite: Suite::XChaCha20Poly1305, state: TermState::Active, created_ms };
    Term { info, key: Some(random_key(rng)) }
}

/// Generates the key on the stack first: the kernel, as a generator, cannot write to locked key pages.
fn random_key<R: CryptoRng>(rng: &mut R) -> SecretKey {
    let mut bytes = [0; 32];
    rng.fill_bytes(&mut bytes);
    SecretKey::from_bytes(&mut bytes)
}

#[cfg(test)]
mod tests;
