//! Key files with a passphrase, as `age --passphrase --armor` writes them.

use crate::age::{WRAP_NONCE, decrypt, read_file, write_file};
use crate::{EncryptError, OpenError};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use zeroize::Zeroizing;

const BEGIN: &str = "-----BEGIN AGE ENCRYPTED FILE-----";
const END: &str = "-----END AGE ENCRYPTED FILE-----";
/// The default of `age`, which takes 256 MiB.
const WORK_FACTOR: u8 = 18;
/// Maximum scrypt work factor of a key file with a passphrase, which takes 1 GiB of memory.
pub(crate) const WORK_FACTOR_MAX: u8 = 20;

/// The binary form of an armored age file.
#[must_use]
pub fn dearmor(text: &str) -> Option<Vec<u8>> {
    let (body, _) = text.split_once(BEGIN)?.1.split_once(END)?;
    STANDARD.decode(body.replace(char::is_whitespace, "")).ok()
}

/// Creates an armored age file.
pub fn encrypt_with_passphrase(text: &str, passphrase: &str) -> Result<String, EncryptError> {
    let mut salt = [0; 16];
    aws_lc_rs::rand::fill(&mut salt).map_err(|_| EncryptError)?;
    let key = wrap_key(passphrase, &salt, WORK_FACTOR).ok_or(EncryptError)?;
    let stanza = format!("-> scrypt {} {WORK_FACTOR}", STANDARD_NO_PAD.encode(salt));
    let file = write_file(&stanza, &key, text.as_bytes())?;
    let lines: Vec<_> = file.chunks(48).map(|line| STANDARD.encode(line)).collect();
    Ok(format!("{BEGIN}\n{}\n{END}\n", lines.join("\n")))
}

/// Decrypts a binary age file whose only stanza is for a passphrase.
///
/// # Errors
/// If it is another file or was modified, or the passphrase is wrong.
pub fn decrypt_with_passphrase(
    file: &[u8],
    passphrase: &str,
) -> Result<Zeroizing<Vec<u8>>, OpenError> {
    read_file(file, |lines| {
        let words: Vec<&str> = lines.flat_map(|line| line.split(' ')).collect();
        let ["->", "scrypt", salt, factor, wrapped, "---"] = words[..] else {
            return Err(OpenError::OtherKey);
        };
        let bytes = |text| STANDARD_NO_PAD.decode(text).or(Err(OpenError::Malformed));
        let Ok(factor @ 1..=WORK_FACTOR_MAX) = factor.parse() else {
            return Err(OpenError::WorkFactor);
        };
        let key = wrap_key(passphrase, &bytes(salt)?, factor).ok_or(OpenError::WorkFactor)?;
        decrypt(&key, WRAP_NONCE, &bytes(wrapped)?).ok_or(OpenError::Passphrase)
    })
}

fn wrap_key(passphrase: &str, salt: &[u8], factor: u8) -> Option<Zeroizing<[u8; 32]>> {
    let mut key = Zeroizing::new([0; 32]);
    let salt = [b"age-encryption.org/v1/scrypt", salt].concat();
    let cost = scrypt::Params::new(factor, 8, 1).ok()?;
    scrypt::scrypt(passphrase.as_bytes(), &salt, &cost, &mut *key).ok()?;
    Some(key)
}
