//! The part of DER that RSA keys and ECDSA signatures use: a sequence of non-negative integers.

use crate::{KeyError, KeyType};
use der::asn1::UintRef;
use der::{Decode, Encode};
use zeroize::Zeroizing;

/// Encodes a sequence of big-endian numbers. An empty number is zero.
///
/// # Panics
/// If the numbers exceed the maximum length of DER, which is far above that of a request.
#[must_use]
pub fn write_integers(numbers: &[&[u8]]) -> Zeroizing<Vec<u8>> {
    let integers: der::Result<Vec<_>> = numbers
        .iter()
        .map(|number| UintRef::new(if number.is_empty() { &[0] } else { number }))
        .collect();
    // `to_der` allocates once, so no copy of a key stays behind.
    let der = integers.and_then(|integers| integers.to_der());
    Zeroizing::new(der.expect("the numbers are no larger than a request"))
}

/// Decodes a sequence of numbers, without leading zeros. `None` if it contains anything else or is followed by more.
#[must_use]
pub fn read_integers(der: &[u8]) -> Option<Vec<&[u8]>> {
    let integers = Vec::<UintRef<'_>>::from_der(der).ok()?;
    let numbers = integers.iter().map(UintRef::as_bytes);
    Some(numbers.map(|n| n.strip_prefix(&[0]).unwrap_or(n)).collect())
}

/// Converts an ECDSA signature from ASN.1 to the format of JWS: two numbers of the curve's length.
///
/// # Errors
/// When it is not a signature of this type of key.
pub fn ecdsa_to_fixed(key_type: KeyType, asn1: &[u8]) -> Result<Vec<u8>, KeyError> {
    let size = key_type.curve_bytes().ok_or(KeyError::Unsupported)?;
    let numbers = read_integers(asn1).filter(|numbers| numbers.len() == 2);
    let mut fixed = Vec::with_capacity(2 * size);
    for number in numbers.ok_or(KeyError::Library)? {
        let zeros = size.checked_sub(number.len()).ok_or(KeyError::Library)?;
        fixed.resize(fixed.len() + zeros, 0);
        fixed.extend_from_slice(number);
    }
    Ok(fixed)
}

/// Converts an ECDSA signature from the format of JWS to ASN.1. `None` if it has the wrong length.
#[must_use]
pub fn ecdsa_to_asn1(key_type: KeyType, fixed: &[u8]) -> Option<Vec<u8>> {
    let size = key_type.curve_bytes()?;
    if fixed.len() != 2 * size {
        return None;
    }
    let (r, s) = fixed.split_at(size);
    Some(write_integers(&[r, s]).to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_survive_encoding() {
        let long = vec![0x90; 300];
        let der = write_integers(&[&[0, 0, 5], &[], &long, &[0x80]]);
        assert_eq!(der[..4], [0x30, 0x82, 0x01, 0x3b]);
        assert_eq!(read_integers(&der).unwrap(), [&[5][..], &[], &long, &[0x80]]);
        assert!(read_integers(&der[..der.len() - 1]).is_none());
        assert!(read_integers(&[0x30, 0x84, 1, 1, 1, 1]).is_none());
        assert!(read_integers(&[0x30, 3, 2, 1, 0x80]).is_none());
    }

    #[test]
    fn ecdsa_signatures_keep_leading_zeros_in_jws() {
        let asn1 = [0x30, 6, 2, 1, 1, 2, 1, 2];
        let fixed = ecdsa_to_fixed(KeyType::EcdsaP521, &asn1).unwrap();
        assert_eq!((fixed.len(), fixed[65], fixed[131]), (132, 1, 2));
        assert_eq!(ecdsa_to_asn1(KeyType::EcdsaP521, &fixed).unwrap(), asn1);
        assert!(ecdsa_to_asn1(KeyType::EcdsaP256, &fixed).is_none());
    }
}
