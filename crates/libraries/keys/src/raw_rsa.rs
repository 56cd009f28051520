//! RSASSA-PKCS1-v1_5 over bytes that the caller prepared, without a `DigestInfo` (PKCS #11's
//! `CKM_RSA_PKCS`).
//!
//! aws-lc-rs does not offer it. The exponentiation here takes constant time and does not use the
//! CRT, so a fault cannot reveal a prime.

use crate::der::read_integers;
use crate::{KeyError, PrivateKey, PublicKey};
use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};
use crypto_bigint::{BoxedUint, Odd};
use zeroize::Zeroizing;

impl PrivateKey {
    /// Pads and signs bytes as they are. Takes about 30 times as long as [`Self::sign`].
    ///
    /// # Errors
    /// When the key is not an RSA key, or the input is too long for it.
    pub fn sign_raw(&self, input: &[u8]) -> Result<Vec<u8>, KeyError> {
        let bits = self.key_type().rsa_bits().ok_or(KeyError::Unsupported)?;
        let der = self.traditional_der()?;
        let numbers = read_integers(&der).unwrap_or_default();
        let [_, modulus, _, exponent, ..] = numbers[..] else {
            return Err(KeyError::Library);
        };
        power(&padded(input, bits / 8)?, exponent, bits / 8, modulus)
    }
}

impl PublicKey {
    /// Whether a signature of [`PrivateKey::sign_raw`] is valid.
    ///
    /// # Errors
    /// When the key is not an RSA key, or the input is too long for it.
    pub fn verify_raw(&self, input: &[u8], signature: &[u8]) -> Result<bool, KeyError> {
        let der = self.rsa_pkcs1()?;
        let numbers = read_integers(&der).unwrap_or_default();
        let [modulus, exponent] = numbers[..] else {
            return Err(KeyError::Library);
        };
        let expected = padded(input, modulus.len())?;
        if signature.len() != modulus.len() || signature >= modulus {
            return Ok(false);
        }
        Ok(power(signature, exponent, exponent.len(), modulus)? == expected)
    }
}

/// RFC 8017, section 9.2, with at least eight bytes of padding.
fn padded(input: &[u8], length: usize) -> Result<Vec<u8>, KeyError> {
    let padding = length.checked_sub(input.len() + 3).filter(|padding| *padding >= 8);
    let padding = vec![0xff; padding.ok_or(KeyError::HashLength)?];
    Ok([&[0, 1], &padding[..], &[0], input].concat())
}

/// Big-endian numbers. The time depends on `exponent_bytes`, not on the exponent.
fn power(
    base: &[u8],
    exponent: &[u8],
    exponent_bytes: usize,
    modulus: &[u8],
) -> Result<Vec<u8>, KeyError> {
    let number = |bytes: &[u8], length: usize| {
        let bits = u32::try_from(8 * length).map_err(|_| KeyError::Library)?;
        BoxedUint::from_be_slice(bytes, bits).map_err(|_| KeyError::Library)
    };
    let length = modulus.len();
    let modulus = Odd::new(number(modulus, length)?).into_option();
    let parameters = BoxedMontyParams::new(modulus.ok_or(KeyError::Library)?);
    let exponent = Zeroizing::new(number(exponent, exponent_bytes)?);
    let result = BoxedMontyForm::new(number(base, length)?, &parameters).pow(&exponent);
    Ok(result.retrieve().to_be_bytes().into_vec())
}

#[cfg(test)]
mod tests {
    use crate::{Hash, KeyType, PrivateKey, RsaPadding, Scheme};

    #[test]
    fn raw_signature_of_a_digest_info_is_the_usual_signature() {
        let key = PrivateKey::generate(KeyType::Rsa2048, &mut |_| {}).unwrap();
        let prefix = hex::decode("3031300d060960864801650304020105000420").unwrap();
        let input = [prefix, Hash::Sha256.digest(b"abc")].concat();
        let scheme = Scheme { hash: Hash::Sha256, prehashed: false, padding: RsaPadding::Pkcs1v15 };
        let signature = key.sign_raw(&input).unwrap();
        assert_eq!(signature, key.sign(scheme, b"abc").unwrap());
        let public = key.public_key().unwrap();
        assert_eq!(public.verify_raw(&input, &signature), Ok(true));
        assert_eq!(public.verify_raw(&input[1..], &signature), Ok(false));
        assert_eq!(public.verify_raw(&input, &[0xff; 256]), Ok(false));
        assert!(key.sign_raw(&[0; 246]).is_err());
    }
}
