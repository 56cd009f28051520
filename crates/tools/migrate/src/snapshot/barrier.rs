//! Vault's barrier: the keyring, and the encryption and compression of values.
//!
//! ```text
//! term (4, big endian) ‖ version (1) ‖ nonce (12) ‖ AES-GCM ciphertext      version 2 authenticates the key too
//! ```

use super::archive::{ENTRY_BYTES_MAX, State, parsed};
use crate::Error;
use crate::source::Term;
use crate::view::Storage;
use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use data_encoding::BASE64;
use flate2::read::GzDecoder;
use serde_json::Value as Json;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::Read;
use zeroize::Zeroizing;

pub(super) type Secret = Zeroizing<Vec<u8>>;

pub(super) const KEYRING: &str = "core/keyring";
const SEAL_WRAPPED: &str = "is seal-wrapped by Vault Enterprise; migrate that Vault to a Shamir seal, and save another snapshot";

pub(super) fn cipher(key: &[u8]) -> Option<LessSafeKey> {
    let algorithm = if key.len() == 16 { &AES_128_GCM } else { &AES_256_GCM };
    UnboundKey::new(algorithm, key).ok().map(LessSafeKey::new)
}

/// Decrypts a nonce followed by a ciphertext.
pub(super) fn decrypt(cipher: &LessSafeKey, bytes: &[u8], associated: &[u8]) -> Option<Secret> {
    let (nonce, ciphertext) = bytes.split_first_chunk::<12>()?;
    let mut buffer = Zeroizing::new(ciphertext.to_vec());
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let length =
        cipher.open_in_place(nonce, Aad::from(associated), buffer.as_mut_slice()).ok()?.len();
    buffer.truncate(length);
    Some(buffer)
}

/// The error completes a sentence about the value.
fn open<'a>(
    key: &str,
    value: &[u8],
    cipher_of: impl Fn(u32) -> Option<&'a LessSafeKey>,
) -> Result<Secret, &'static str> {
    let malformed = "is not encrypted as Vault does it";
    let (term, rest) = value.split_first_chunk::<4>().ok_or(malformed)?;
    if term[0] != 0 && value.ends_with(b"s") {
        return Err(SEAL_WRAPPED);
    }
    let (associated, rest) = match rest.split_first() {
        Some((1, rest)) => ("", rest),
        Some((2, rest)) => (key, rest),
        _ => return Err(malformed),
    };
    let cipher =
        cipher_of(u32::from_be_bytes(*term)).ok_or("has a term that is not in the keyring")?;
    decrypt(cipher, rest, associated.as_bytes()).ok_or("cannot be decrypted")
}

/// A letter names the compression. Values of any content can begin with it, so the format's own magic number decides.
fn decompress(value: Secret) -> Result<Secret, Error> {
    let mut plain = Zeroizing::new(Vec::<u8>::new());
    let limit = ENTRY_BYTES_MAX + 1;
    let read = if value.starts_with(b"G\x1f\x8b\x08") {
        GzDecoder::new(&value[1..]).take(limit).read_to_end(&mut plain)
    } else if value.starts_with(b"S\xff\x06\0\0sNaPpY") {
        snap::read::FrameDecoder::new(&value[1..]).take(limit).read_to_end(&mut plain)
    } else if value.starts_with(b"4\x04\x22\x4d\x18") {
        return Err(Error::Record("it is compressed with LZ4, which is not supported".to_owned()));
    } else {
        return Ok(value);
    };
    match read {
        Ok(length) if (length as u64) < limit => Ok(plain),
        Ok(_) => Err(Error::Record(format!("it has more than {ENTRY_BYTES_MAX} bytes"))),
        Err(_) => Err(Error::Record("it cannot be decompressed".to_owned())),
    }
}

pub(super) struct Keyring {
    /// At least one, the oldest first.
    pub(super) terms: Vec<Term>,
    /// Whether Vault adds terms on a schedule.
    pub(super) is_scheduled: bool,
}

impl Keyring {
    pub(super) fn open(state: &State, root_key: &[u8]) -> Result<Self, Error> {
        let failed = |why: &str| Error::Seal(format!("the snapshot's keyring {why}"));
        let value = state.value(KEYRING)?.ok_or_else(|| failed("is missing"))?;
        let root = cipher(root_key).ok_or_else(|| failed("has a root key of the wrong length"))?;
        let keyring = parsed(&open(KEYRING, &value, |_| Some(&root)).map_err(failed)?);
        let term = |entry: &Json| {
            let key = Zeroizing::new(BASE64.decode(entry["Value"].as_str()?.as_bytes()).ok()?);
            let number = u32::try_from(entry["Term"].as_u64()?).ok()?;
            cipher(&key).is_some().then_some(Term { number, key })
        };
        let terms: Option<Vec<Term>> =
            keyring["Keys"].as_array().and_then(|keys| keys.iter().map(term).collect());
        let mut terms =
            terms.filter(|terms| !terms.is_empty()).ok_or_else(|| failed("is malformed"))?;
        terms.sort_by_key(|term| term.number);
        let schedule = &keyring["RotationConfig"];
        Ok(Self {
            terms,
            is_scheduled: schedule["Disabled"] != true && schedule["Interval"].as_u64() > Some(0),
        })
    }
}

/// The storage during one conversion.
pub(super) struct Barrier<'a> {
    state: &'a State,
    ciphers: BTreeMap<u32, LessSafeKey>,
    /// In the order of the state's entries.
    marks: Vec<Cell<bool>>,
}

impl<'a> Barrier<'a> {
    pub(super) fn new(state: &'a State, keyring: &Keyring) -> Self {
        let terms = keyring.terms.iter();
        Self {
            state,
            ciphers: terms.filter_map(|term| Some((term.number, cipher(&term.key)?))).collect(),
            marks: vec![Cell::new(false); state.entries.len()],
        }
    }

    pub(super) fn unread(&self) -> impl Iterator<Item = &str> {
        let entries = self.state.entries.iter().zip(&self.marks);
        entries.filter(|(_, mark)| !mark.get()).map(|(entry, _)| &*entry.key)
    }
}

impl Storage for Barrier<'_> {
    fn get(&self, key: &str) -> Result<Option<Secret>, Error> {
        self.verbatim(key)?.map(decompress).transpose()
    }

    fn verbatim(&self, key: &str) -> Result<Option<Secret>, Error> {
        let Some(position) = self.state.position(key) else {
            return Ok(None);
        };
        self.marks[position].set(true);
        let value = open(key, &self.state.value_at(position)?, |term| self.ciphers.get(&term));
        value.map(Some).map_err(|why| Error::Record(format!("it {why}")))
    }

    fn keys<'a>(&'a self, prefix: &str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        let entries = self.state.entries.as_slice();
        let rest = &entries[entries.partition_point(|entry| &*entry.key < prefix)..];
        let count = rest.partition_point(|entry| entry.key.starts_with(prefix));
        Box::new(rest[..count].iter().map(|entry| &*entry.key))
    }

    fn mark(&self, key: &str) {
        if let Some(position) = self.state.position(key) {
            self.marks[position].set(true);
        }
    }
}
