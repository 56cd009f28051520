//! Bech32, the encoding of age's keys.
//!
//! The crate's iterators are used because its `encode` and `decode` copy the key into buffers that
//! are not wiped. Its errors quote characters of the input, so they are dropped.

use bech32::primitives::decode::CheckedHrpstring;
use bech32::{Bech32, ByteIterExt, Fe32IterExt, Hrp};
use zeroize::Zeroizing;

/// Encodes a key, in lower case.
pub(crate) fn encode(prefix: &str, key: &[u8; 32]) -> Zeroizing<String> {
    let prefix = Hrp::parse_unchecked(prefix);
    let symbols = key.iter().copied().bytes_to_fes();
    // Large enough from the start, so that no copy of the key stays behind.
    let mut text = Zeroizing::new(String::with_capacity(prefix.len() + 2 * key.len()));
    text.extend(symbols.with_checksum::<Bech32>(&prefix).chars());
    text
}

/// Decodes a key, in lower or upper case; `None` if it is not valid.
pub(crate) fn decode(prefix: &str, text: &str) -> Option<Zeroizing<[u8; 32]>> {
    let parsed = CheckedHrpstring::new::<Bech32>(text).ok()?;
    parsed.validate_segwit_padding().ok()?;
    let mut key = Zeroizing::new([0; 32]);
    let bytes = parsed.byte_iter();
    if parsed.hrp() != Hrp::parse_unchecked(prefix) || bytes.len() != key.len() {
        return None;
    }
    key.iter_mut().zip(bytes).for_each(|(to, byte)| *to = byte);
    Some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_32_bytes_with_the_prefix_and_checksum_of_age_are_accepted() {
        let (age, text) = (Hrp::parse_unchecked("age"), encode("age", &[7; 32]));
        assert_eq!(*decode("age", &text.to_uppercase()).unwrap(), [7; 32]);
        for wrong in [
            text.replacen('a', "A", 1),
            encode("ag", &[7; 32]).to_string(),
            bech32::encode::<Bech32>(age, &[7; 31]).unwrap(),
            bech32::encode::<Bech32>(age, &[7; 33]).unwrap(),
            bech32::encode::<bech32::Bech32m>(age, &[7; 32]).unwrap(),
        ] {
            assert!(decode("age", &wrong).is_none(), "{wrong}");
        }
    }
}
