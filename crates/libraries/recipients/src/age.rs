//! age files for one recipient, as described at <https://age-encryption.org/v1>.
//!
//! ```text
//! age-encryption.org/v1
//! -> X25519 (ephemeral public key)
//! (file key, encrypted with ChaCha20-Poly1305)
//! --- (HMAC-SHA-256 of the lines above)
//! nonce (16) ‖ ChaCha20-Poly1305(plaintext)
//! ```
//! Binary values in the header are base64 without padding. The format divides the plaintext into chunks of 64 KiB; here it
//! always fits in one. Own code, because the `age` crate brings 57 more crates, mostly for translations and other recipients.

use crate::passphrase::WORK_FACTOR_MAX;
use crate::recipient::Kind;
use crate::{EncryptError, PLAINTEXT_BYTES_MAX, Recipient, bech32};
use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use holdfast_memory::SecretKey;
use sha2::Sha256;
use zeroize::Zeroizing;

const VERSION_LINE: &str = "age-encryption.org/v1";
const STANZA: &str = "-> X25519 ";
const MAC_MARK: &str = "---";
const WRAP_LABEL: &[u8] = b"age-encryption.org/v1/X25519";
const FILE_KEY_LEN: usize = 16;
const PAYLOAD_NONCE_LEN: usize = 16;
const TAG_LEN: usize = 16;
/// Each file key is used once, so its nonce can be constant.
pub(crate) const WRAP_NONCE: [u8; 12] = [0; 12];
/// Number of the chunk (11 bytes) and whether it is the last one.
const ONLY_CHUNK_NONCE: [u8; 12] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
/// Maximum size of the header of an age file in bytes. One recipient takes about 100 bytes.
const HEADER_BYTES_MAX: usize = 16 * 1024;

/// An age recipient: an X25519 public key.
pub(crate) struct PublicKey(pub(crate) [u8; 32]);

impl PublicKey {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Some(Self(*bech32::decode("age", text)?))
    }

    pub(crate) fn to_text(&self) -> String {
        bech32::encode("age", &self.0).to_string()
    }

    pub(crate) fn encrypt(&self, plaintext: &[u8]) -> Result<Vec<u8>, EncryptError> {
        let ephemeral = PrivateKey::generate(&X25519).map_err(|_| EncryptError)?;
        let share = ephemeral.compute_public_key().map_err(|_| EncryptError)?;
        let wrap_key =
            agree(&ephemeral, UnparsedPublicKey::new(&X25519, self.0), EncryptError, |secret| {
                Ok(wrap_key(secret, share.as_ref(), &self.0))
            })?;
        let share = STANDARD_NO_PAD.encode(share.as_ref());
        write_file(&format!("{STANZA}{share}"), &wrap_key, plaintext)
    }
}

/// The private key of a holder.
pub struct HolderKey(SecretKey);

/// The Bech32 characters of 32 bytes and their checksum.
const KEY_CHARS: usize = 58;

/// In lower case, without white space.
fn squeezed<'a>(lines: impl Iterator<Item = &'a str>) -> Zeroizing<String> {
    let visible = lines
        .flat_map(str::chars)
        .filter(|c| !c.is_whitespace() && !matches!(c, '\0' | '\u{feff}'));
    Zeroizing::new(visible.map(|c| c.to_ascii_lowercase()).collect())
}

/// Why a text is not a holder key. Does not contain the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HolderKeyError {
    /// There is none.
    #[error("the text contains no holder key (AGE-SECRET-KEY-1…)")]
    Missing,
    /// There is more than one.
    #[error("the text contains several keys; keep only one")]
    Several,
    /// Its checksum is wrong.
    #[error("the key is incomplete or mistyped; copy it again")]
    Mistyped,
}

/// Why a file cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Not an age file, or longer than any that this crate creates.
    #[error("the data is not an age file with a share, token or key")]
    Malformed,
    /// Encrypted to others.
    #[error("the data is encrypted to another key")]
    OtherKey,
    /// Encrypted with another passphrase.
    #[error("the passphrase is wrong")]
    Passphrase,
    /// It would take too much memory.
    #[error("the scrypt work factor is not between 1 and {WORK_FACTOR_MAX}")]
    WorkFactor,
    /// Modified after it was encrypted.
    #[error("the data was modified")]
    Modified,
}

const PRIVATE_PREFIX: &str = "age-secret-key-";

impl HolderKey {
    /// Creates a random key.
    ///
    /// # Panics
    /// If the operating system provides no random bytes.
    #[must_use]
    pub fn generate() -> Self {
        let mut bytes = [0; 32];
        aws_lc_rs::rand::fill(&mut bytes).expect("the operating system provides random bytes");
        Self(SecretKey::from_bytes(&mut bytes))
    }

    /// Reads a key file. Like `parseKeyFile` of the web page, it ignores case, white space and the text around the key.
    ///
    /// # Errors
    /// If it does not contain exactly one key.
    pub fn parse(text: &str) -> Result<Self, HolderKeyError> {
        let start = format!("{PRIVATE_PREFIX}1");
        // A key in a comment counts only if there is no other, as when the line breaks were lost.
        let mut text = [
            squeezed(text.lines().filter(|line| !line.trim_start().starts_with('#'))),
            squeezed(text.lines()),
        ]
        .into_iter();
        let text = text.find(|text| text.contains(&start)).ok_or(HolderKeyError::Missing)?;
        let mut found = text.match_indices(&start);
        let (Some((at, _)), None) = (found.next(), found.next()) else {
            return Err(HolderKeyError::Several);
        };
        let key = text.get(at..at + start.len() + KEY_CHARS);
        let mut bytes = key
            .and_then(|key| bech32::decode(PRIVATE_PREFIX, key))
            .ok_or(HolderKeyError::Mistyped)?;
        Ok(Self(SecretKey::from_bytes(&mut bytes)))
    }

    /// Whether a text contains a private key, valid or not.
    #[must_use]
    pub fn looks_like(text: &str) -> bool {
        squeezed(text.lines()).contains(PRIVATE_PREFIX)
    }

    /// The key as text, as in a key file of `age`.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut text = bech32::encode(PRIVATE_PREFIX, self.0.expose());
        text.make_ascii_uppercase();
        text
    }

    /// The public half, to which shares are encrypted.
    #[must_use]
    pub fn recipient(&self) -> Recipient {
        Recipient(Kind::Age(self.public()))
    }

    /// The X25519 private key.
    #[must_use]
    pub const fn x25519(&self) -> &SecretKey {
        &self.0
    }

    fn private(&self) -> PrivateKey {
        PrivateKey::from_private_key(&X25519, self.0.expose())
            .expect("32 bytes are a private key of X25519")
    }

    fn public(&self) -> PublicKey {
        let public = self.private().compute_public_key().expect("a private key has a public one");
        PublicKey(public.as_ref().try_into().expect("it has 32 bytes"))
    }

    /// Decrypts what was encrypted to this key.
    ///
    /// # Errors
    /// If it is not an age file, or was encrypted to others, or was modified.
    pub fn open(&self, file: &[u8]) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        read_file(file, |lines| self.find_file_key(lines).ok_or(OpenError::OtherKey))
    }

    /// Tries each stanza for an X25519 key. The line after it has the encrypted file key.
    fn find_file_key<'a>(
        &self,
        mut lines: impl Iterator<Item = &'a str>,
    ) -> Option<Zeroizing<Vec<u8>>> {
        let (private, public) = (self.private(), self.public());
        while let Some(line) = lines.next() {
            let Some(share) = line.strip_prefix(STANZA) else {
                continue;
            };
            let share = STANDARD_NO_PAD.decode(share).ok()?;
            let wrapped = STANDARD_NO_PAD.decode(lines.next()?).ok()?;
            let peer = UnparsedPublicKey::new(&X25519, &share);
            let key = agree(&private, peer, (), |secret| Ok(wrap_key(secret, &share, &public.0)));
            let opened = key.ok().and_then(|key| decrypt(&key, WRAP_NONCE, &wrapped));
            if let Some(file_key) = opened.filter(|key| key.len() == FILE_KEY_LEN) {
                return Some(file_key);
            }
        }
        None
    }
}

/// A file with one stanza, which has this first line.
pub(crate) fn write_file(
    stanza: &str,
    wrap_key: &Key,
    plaintext: &[u8],
) -> Result<Vec<u8>, EncryptError> {
    let mut file_key = Zeroizing::new([0; FILE_KEY_LEN]);
    let mut nonce = [0; PAYLOAD_NONCE_LEN];
    for buffer in [&mut *file_key, &mut nonce] {
        aws_lc_rs::rand::fill(buffer).map_err(|_| EncryptError)?;
    }
    let wrapped = encrypt(wrap_key, WRAP_NONCE, &*file_key)?;
    let mut file =
        format!("{VERSION_LINE}\n{stanza}\n{}\n{MAC_MARK}", STANDARD_NO_PAD.encode(wrapped))
            .into_bytes();
    let mac = header_mac(&*file_key, &file).finalize().into_bytes();
    file.extend_from_slice(format!(" {}\n", STANDARD_NO_PAD.encode(mac)).as_bytes());
    file.extend_from_slice(&nonce);
    file.extend(encrypt(&derive(&*file_key, &nonce, b"payload"), ONLY_CHUNK_NONCE, plaintext)?);
    Ok(file)
}

/// Decrypts a file. `find_file_key` gets the lines of the header after the version.
pub(crate) fn read_file(
    file: &[u8],
    find_file_key: impl FnOnce(std::str::Lines<'_>) -> Result<Zeroizing<Vec<u8>>, OpenError>,
) -> Result<Zeroizing<Vec<u8>>, OpenError> {
    let head = &file[..file.len().min(HEADER_BYTES_MAX)];
    let mark = format!("\n{MAC_MARK} ");
    let end = head.windows(mark.len()).position(|window| window == mark.as_bytes());
    let (header, rest) = file.split_at(end.ok_or(OpenError::Malformed)? + mark.len() - 1);
    let text = std::str::from_utf8(header).map_err(|_| OpenError::Malformed)?;
    let mut lines = text.lines();
    if lines.next() != Some(VERSION_LINE) {
        return Err(OpenError::Malformed);
    }
    let file_key = find_file_key(lines)?;

    let line = rest.iter().position(|byte| *byte == b'\n');
    let (mac, payload) = rest.split_at(line.ok_or(OpenError::Malformed)?);
    let mac = STANDARD_NO_PAD.decode(mac.trim_ascii());
    header_mac(&file_key, header)
        .verify_slice(&mac.map_err(|_| OpenError::Malformed)?)
        .map_err(|_| OpenError::Modified)?;
    let (nonce, chunk) =
        payload[1..].split_at_checked(PAYLOAD_NONCE_LEN).ok_or(OpenError::Malformed)?;
    if chunk.len() > PLAINTEXT_BYTES_MAX + TAG_LEN {
        return Err(OpenError::Malformed);
    }
    let payload_key = derive(&file_key, nonce, b"payload");
    decrypt(&payload_key, ONLY_CHUNK_NONCE, chunk).ok_or(OpenError::Modified)
}

type Key = Zeroizing<[u8; 32]>;

fn derive(secret: &[u8], salt: &[u8], info: &[u8]) -> Key {
    let mut key = Zeroizing::new([0; 32]);
    Hkdf::<Sha256>::new(Some(salt), secret)
        .expand(info, &mut *key)
        .expect("32 bytes are within HKDF's limit");
    key
}

fn wrap_key(secret: &[u8], ephemeral: &[u8], recipient: &[u8; 32]) -> Key {
    derive(secret, &[ephemeral, recipient].concat(), WRAP_LABEL)
}

fn header_mac(file_key: &[u8], header: &[u8]) -> Hmac<Sha256> {
    let key = derive(file_key, &[], b"header");
    let mut mac = Hmac::<Sha256>::new_from_slice(&*key).expect("HMAC takes any key");
    mac.update(header);
    mac
}

fn cipher(key: &Key) -> Option<LessSafeKey> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, &**key).ok()?;
    Some(LessSafeKey::new(key))
}

fn encrypt(key: &Key, nonce: [u8; 12], plaintext: &[u8]) -> Result<Vec<u8>, EncryptError> {
    // Allocated at full size, so that encrypting in place leaves no copy.
    let mut data = Vec::with_capacity(plaintext.len() + TAG_LEN);
    data.extend_from_slice(plaintext);
    let nonce = Nonce::assume_unique_for_key(nonce);
    cipher(key)
        .ok_or(EncryptError)?
        .seal_in_place_append_tag(nonce, Aad::empty(), &mut data)
        .map_err(|_| EncryptError)?;
    Ok(data)
}

pub(crate) fn decrypt(key: &Key, nonce: [u8; 12], ciphertext: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let mut data = Zeroizing::new(ciphertext.to_vec());
    let nonce = Nonce::assume_unique_for_key(nonce);
    let length = cipher(key)?.open_in_place(nonce, Aad::empty(), &mut data).ok()?.len();
    data.truncate(length);
    Some(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> HolderKey {
        HolderKey(SecretKey::from_bytes(&mut [7; 32]))
    }

    #[test]
    fn key_file_round_trips() {
        let text = format!("# public key: x\n\n{}\n", key().to_text().as_str());
        let read = HolderKey::parse(&text).expect("a key");
        assert_eq!(read.to_text(), key().to_text());
        assert_eq!(HolderKey::parse(&text.repeat(2)).err(), Some(HolderKeyError::Several));
        let (line, other) = (read.to_text().to_string(), HolderKey::generate().to_text());
        let (start, end) = line.split_at(40);
        for form in [
            text.replace('\n', " "),
            text.replace('\n', ""),
            format!("{start}\r\n\u{a0}{}", end.to_lowercase()),
            format!("key: \"{line}\","),
            format!("# {}\n{line}", *other),
        ] {
            assert_eq!(*HolderKey::parse(&form).expect("a key").to_text(), line);
        }
        let mistyped = key().to_text().replacen("-1", "-1Q", 1);
        assert_eq!(HolderKey::parse(&mistyped).err(), Some(HolderKeyError::Mistyped));
    }

    #[test]
    fn modified_files_are_refused() {
        let file = key().recipient().encrypt(b"share").expect("encrypts");
        assert_eq!(key().open(&file).expect("opens").as_slice(), b"share");
        assert_eq!(HolderKey::generate().open(&file), Err(OpenError::OtherKey));
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(key().open(&changed).is_err(), "byte {at}");
            assert!(key().open(&file[..at]).is_err(), "cut at {at}");
        }
    }
}
