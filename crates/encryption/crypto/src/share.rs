//! A share of the seal key and its encodings.
//!
//! ```text
//! y (32) ‖ x (1)     a point of the polynomial; x is 1 to 255
//! key (32)           the whole key, if it is the only share
//! ```
//! Text forms: hexadecimal, base64 with padding, and URL-safe base64 without padding. Encoding and decoding use no
//! lookup tables.

use base64ct::{Base64, Base64UrlUnpadded, Encoding};
use holdfast_memory::SecretKey;
use zeroize::Zeroizing;

/// Size of a point.
const POINT_LEN: usize = 33;
/// Size of a whole key.
const WHOLE_LEN: usize = 32;
/// Maximum length of a Shamir share in characters, which is that of its hexadecimal form.
const TEXT_LEN_MAX: usize = 2 * POINT_LEN;

/// A share, in locked memory.
pub struct Share {
    index: u8,
    value: SecretKey,
}

/// Why a text is not a share. Does not contain the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShareTextError {
    /// Neither hexadecimal nor base64, or not 32 or 33 bytes long.
    #[error("a share must be 33 bytes in hexadecimal or base64")]
    Malformed,
    /// Too long for a share, but encoded like one.
    #[error("the share is encrypted: open it first with `holdfast ceremony open --key FILE SHARE`")]
    Encrypted,
    /// The index is 0. That point would be the key.
    #[error("the index of a share must be 1 to 255")]
    Index,
}

/// A share without what was printed before it, such as `Share 11: `.
#[must_use]
pub fn without_label(text: &str) -> &str {
    text.rsplit_once(':').map_or(text, |(_, share)| share)
}

impl Share {
    /// The point at `index`, or a whole key with index 0.
    pub(crate) const fn new(index: u8, value: SecretKey) -> Self {
        Self { index, value }
    }

    /// The x coordinate, 1 to 255; 0 for a whole key. Not secret.
    #[must_use]
    pub const fn index(&self) -> u8 {
        self.index
    }

    pub(crate) const fn value(&self) -> &SecretKey {
        &self.value
    }

    /// Parses a share in any text form. Ignores surrounding whitespace, and what was printed before it, such as `Share 11: `.
    pub fn parse(text: &str) -> Result<Self, ShareTextError> {
        let text = without_label(text).trim_ascii().as_bytes();
        if text.len() > TEXT_LEN_MAX {
            let is_encoded = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/-_=".contains(byte);
            return Err(if text.iter().all(is_encoded) {
                ShareTextError::Encrypted
            } else {
                ShareTextError::Malformed
            });
        }
        let mut buffer = Zeroizing::new([0; TEXT_LEN_MAX]);
        let decoded = match text.len() {
            64 | 66 => base16ct::mixed::decode(text, &mut *buffer).ok(),
            _ => None,
        };
        let length = match decoded {
            Some(bytes) => bytes.len(),
            None => match Base64::decode(text, &mut *buffer) {
                Ok(bytes) => bytes.len(),
                Err(_) => Base64UrlUnpadded::decode(text, &mut *buffer)
                    .map_err(|_| ShareTextError::Malformed)?
                    .len(),
            },
        };
        Self::from_bytes(buffer.get(..length).ok_or(ShareTextError::Malformed)?)
    }

    /// Decodes a share.
    ///
    /// # Errors
    /// If it does not have 32 or 33 bytes, or the index is 0.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ShareTextError> {
        let index = match bytes.len() {
            WHOLE_LEN => 0,
            POINT_LEN if bytes[WHOLE_LEN] == 0 => return Err(ShareTextError::Index),
            POINT_LEN => bytes[WHOLE_LEN],
            _ => return Err(ShareTextError::Malformed),
        };
        let value = SecretKey::fill_with(|value| value.copy_from_slice(&bytes[..WHOLE_LEN]));
        Ok(Self { index, value })
    }

    /// Encodes the share as bytes.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(POINT_LEN));
        bytes.extend_from_slice(self.value.expose());
        if self.index != 0 {
            bytes.push(self.index);
        }
        bytes
    }

    /// Lower-case hexadecimal, as in Vault's `keys`.
    #[must_use]
    pub fn to_hex(&self) -> Zeroizing<String> {
        Zeroizing::new(base16ct::lower::encode_string(&self.to_bytes()))
    }

    /// Base64 with padding, as in Vault's `keys_base64`.
    #[must_use]
    pub fn to_base64(&self) -> Zeroizing<String> {
        Zeroizing::new(Base64::encode_string(&self.to_bytes()))
    }

    /// Copies the share in locked memory.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        Self { index: self.index, value: self.value.duplicate() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share() -> Share {
        let mut bytes: Vec<u8> = (0..32).map(|i: u8| i.wrapping_mul(37) ^ 0xfb).collect();
        bytes.push(0xe1);
        Share::from_bytes(&bytes).expect("a point")
    }

    fn same(a: &Share, b: &Share) -> bool {
        a.to_bytes() == b.to_bytes()
    }

    fn parse(text: &str) -> Result<Share, ShareTextError> {
        Share::parse(text)
    }

    #[test]
    fn all_text_forms_are_parsed() {
        let share = share();
        let hex = share.to_hex();
        let base64 = share.to_base64();
        let url = Base64UrlUnpadded::encode_string(&share.to_bytes());
        assert!(
            base64.contains(['+', '/']) && url.contains(['-', '_']),
            "the two base64 forms differ"
        );
        for text in [
            hex.as_str(),
            &hex.to_uppercase(),
            base64.as_str(),
            &url,
            &format!("  {}\n", base64.as_str()),
            &format!("Share 225: {}\n", base64.as_str()),
        ] {
            assert!(parse(text).is_ok_and(|read| same(&read, &share)), "length {}", text.len());
        }
        assert_eq!(hex.len(), 66);
        assert_eq!(base64.len(), 44);
    }

    #[test]
    fn single_share_is_the_whole_key() {
        let whole = Share::from_bytes(&[0x9f; 32]).expect("a key");
        assert_eq!(whole.index(), 0);
        for text in [whole.to_hex(), whole.to_base64()] {
            assert!(parse(&text).is_ok_and(|read| same(&read, &whole)));
        }
        let url = Base64UrlUnpadded::encode_string(&[0x9f; 32]);
        assert!(parse(&url).is_ok_and(|read| same(&read, &whole)));
    }

    #[test]
    fn malformed_shares_are_refused() {
        let long = "a".repeat(10_000);
        for text in ["", "zz", "00", &"0".repeat(65), &"g".repeat(66), &"A".repeat(43), &long, "é"]
        {
            let refused = parse(text).err();
            let expected = match text.len() {
                // 43 characters of URL-safe base64 are 32 bytes.
                43 => None,
                10_000 => Some(ShareTextError::Encrypted),
                _ => Some(ShareTextError::Malformed),
            };
            assert_eq!(refused, expected, "length {}", text.len());
        }
        assert_eq!(parse(&"0".repeat(66)).err(), Some(ShareTextError::Index));
        assert_eq!(Share::from_bytes(&[1; 34]).err(), Some(ShareTextError::Malformed));
    }
}
