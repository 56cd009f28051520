//! Keys in OpenSSH's formats, and signing with them.

use holdfast_keys::der::{read_integers, write_integers};
use holdfast_keys::{Hash, KeyError, KeyType, PemBlock, PrivateKey, RsaPadding, Scheme};
use ssh_key::encoding::Encode;
use ssh_key::private::{Ed25519Keypair, Ed25519PrivateKey, KeypairData, RsaKeypair};
use ssh_key::public::{EcdsaPublicKey, Ed25519PublicKey, KeyData, RsaPublicKey};
use ssh_key::{Algorithm, EcdsaCurve, HashAlg, LineEnding, Mpint, PublicKey, Signature};
use subtle::{Choice, ConditionallySelectable};
use zeroize::Zeroizing;

/// The public key in OpenSSH's types.
pub(super) fn public_key(key: &PrivateKey) -> Result<KeyData, KeyError> {
    let public = key.public_key()?;
    let broken = |_| KeyError::Library;
    if let Some(bytes) = public.ed25519_bytes() {
        let bytes = bytes.try_into().map_err(|_| KeyError::Library)?;
        return Ok(KeyData::Ed25519(Ed25519PublicKey(bytes)));
    }
    if let Some(size) = key.key_type().curve_bytes() {
        // The point is the last part: a byte for its form, and two numbers.
        let der = public.spki_der();
        let start = der.len().checked_sub(2 * size + 1);
        let point = &der[start.ok_or(KeyError::Library)?..];
        let point = EcdsaPublicKey::from_sec1_bytes(point);
        return Ok(KeyData::Ecdsa(point.map_err(broken)?));
    }
    let numbers = public.rsa_pkcs1()?;
    let numbers = read_integers(&numbers).unwrap_or_default();
    let [modulus, exponent] = numbers.as_slice() else {
        return Err(KeyError::Library);
    };
    let number = |bytes: &[u8]| Mpint::from_bytes(bytes).map_err(|_| KeyError::Library);
    let key = RsaPublicKey::new(number(exponent)?, number(modulus)?);
    Ok(KeyData::Rsa(key.map_err(broken)?))
}

/// A public key as a line of OpenSSH's `authorized_keys`.
pub(super) fn public_text(key: KeyData) -> Result<String, KeyError> {
    let text = PublicKey::new(key, "").to_openssh();
    Ok(text.map_err(|_| KeyError::Library)?.trim_end().to_owned() + "\n")
}

/// A private key in a form that all versions of OpenSSH read.
pub(super) fn private_text(key: &PrivateKey) -> Result<Zeroizing<String>, KeyError> {
    if key.key_type() != KeyType::Ed25519 {
        return key.traditional_pem();
    }
    // The seed is the last part of PKCS#8.
    let seed = key.pkcs8_der().last_chunk().ok_or(KeyError::Library)?;
    let KeyData::Ed25519(public) = public_key(key)? else {
        return Err(KeyError::Library);
    };
    let private = Ed25519PrivateKey::from_bytes(seed);
    let pair = KeypairData::Ed25519(Ed25519Keypair { public, private });
    let text = ssh_key::PrivateKey::new(pair, "").and_then(|key| key.to_openssh(LineEnding::LF));
    text.map_err(|_| KeyError::Library)
}

/// Parses a private key in PEM: OpenSSH's own form, PKCS#8, PKCS#1 or SEC1. It must not be encrypted.
pub(super) fn parse_private(block: &PemBlock) -> Result<PrivateKey, KeyError> {
    if block.label != "OPENSSH PRIVATE KEY" {
        return PrivateKey::from_der(&block.der);
    }
    let key = ssh_key::PrivateKey::from_bytes(&block.der).map_err(|_| KeyError::InvalidKey)?;
    match key.key_data() {
        KeypairData::Ed25519(pair) => {
            PrivateKey::from_ed25519_seed(&Zeroizing::new(pair.private.to_bytes()))
        }
        KeypairData::Ecdsa(pair) => {
            let kind = match pair.curve() {
                EcdsaCurve::NistP256 => KeyType::EcdsaP256,
                EcdsaCurve::NistP384 => KeyType::EcdsaP384,
                EcdsaCurve::NistP521 => KeyType::EcdsaP521,
            };
            PrivateKey::from_ecdsa_number(kind, pair.private_key_bytes())
        }
        KeypairData::Rsa(pair) => parse_rsa(pair),
        _ => Err(KeyError::InvalidKey),
    }
}

/// Converts an RSA key to PKCS#1, which has two more numbers.
fn parse_rsa(pair: &RsaKeypair) -> Result<PrivateKey, KeyError> {
    let (public, private) = (pair.public(), pair.private());
    let [p, q, d] = [private.p(), private.q(), private.d()].map(Mpint::as_bytes);
    if public.key_size() > 4096 || d.len() > 512 || p.len() > 256 || q.len() > 256 {
        return Err(KeyError::InvalidKey);
    }
    PrivateKey::from_der(&write_integers(&[
        &[],
        public.n().as_bytes(),
        public.e().as_bytes(),
        d,
        p,
        q,
        &reduced(d, p),
        &reduced(d, q),
        private.iqmp().as_bytes(),
    ]))
}

/// `number` modulo `prime - 1`, big-endian. The steps do not depend on the number.
fn reduced(number: &[u8], prime: &[u8]) -> Zeroizing<Vec<u8>> {
    // One byte longer, so that doubling the rest does not overflow. Primes are odd, so the subtraction borrows nothing.
    let mut modulus = Zeroizing::new(vec![0; 1]);
    modulus.extend_from_slice(prime);
    if let Some(last) = modulus.last_mut() {
        *last &= 0xfe;
    }
    let mut rest = Zeroizing::new(vec![0_u8; modulus.len()]);
    let mut less = Zeroizing::new(vec![0_u8; modulus.len()]);
    for bit in (0..number.len() * 8).map(|at| number[at / 8] >> (7 - at % 8) & 1) {
        let mut carry = bit;
        for byte in rest.iter_mut().rev() {
            (*byte, carry) = (*byte << 1 | carry, *byte >> 7);
        }
        let mut borrow = 0;
        for at in (0..modulus.len()).rev() {
            let difference = 0x100 + u16::from(rest[at]) - u16::from(modulus[at]) - borrow;
            let [high, low] = difference.to_be_bytes();
            less[at] = low;
            borrow = 1 - u16::from(high);
        }
        let smaller = Choice::from(u8::from(borrow == 0));
        for (byte, less) in rest.iter_mut().zip(less.iter()) {
            byte.conditional_assign(less, smaller);
        }
    }
    rest
}

/// Signs certificates.
pub(super) struct Signer<'a> {
    pub(super) key: &'a PrivateKey,
    /// The key's public part.
    pub(super) public: KeyData,
    /// The hash function, for RSA.
    pub(super) rsa_hash: HashAlg,
}

impl From<&Signer<'_>> for KeyData {
    fn from(signer: &Signer<'_>) -> Self {
        signer.public.clone()
    }
}

impl signature::Signer<Signature> for Signer<'_> {
    fn try_sign(&self, message: &[u8]) -> Result<Signature, signature::Error> {
        let (algorithm, hash) = match self.public.algorithm() {
            Algorithm::Rsa { .. } => {
                let hash = match self.rsa_hash {
                    HashAlg::Sha512 => Hash::Sha512,
                    _ => Hash::Sha256,
                };
                let with = Some(self.rsa_hash);
                (Algorithm::Rsa { hash: with }, hash)
            }
            Algorithm::Ecdsa { curve } => {
                let hash = match curve {
                    EcdsaCurve::NistP256 => Hash::Sha256,
                    EcdsaCurve::NistP384 => Hash::Sha384,
                    EcdsaCurve::NistP521 => Hash::Sha512,
                };
                (Algorithm::Ecdsa { curve }, hash)
            }
            other => (other, Hash::Sha512),
        };
        let scheme = Scheme { hash, prehashed: false, padding: RsaPadding::Pkcs1v15 };
        let failed = |_| signature::Error::new();
        let mut signed = self.key.sign(scheme, message).map_err(failed)?;
        if self.key.key_type().curve_bytes().is_some() {
            signed = numbers(&signed).ok_or_else(signature::Error::new)?;
        }
        Signature::new(algorithm, signed).map_err(|_| signature::Error::new())
    }
}

/// Converts an ECDSA signature from ASN.1 to the format of SSH.
fn numbers(asn1: &[u8]) -> Option<Vec<u8>> {
    let mut converted = Vec::new();
    for number in read_integers(asn1)? {
        let number = Mpint::from_bytes(number).ok()?;
        number.encode(&mut converted).ok()?;
    }
    Some(converted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_reduced_modulo_prime_minus_one() {
        for (number, prime) in [(1_u64, 3_u64), (123_456_789, 65_537), (u64::MAX, 251), (250, 251)]
        {
            let reduced = reduced(&number.to_be_bytes(), &prime.to_be_bytes());
            let bytes = reduced[reduced.len() - 8..].try_into().unwrap();
            assert_eq!(u64::from_be_bytes(bytes), number % (prime - 1), "{number}");
        }
    }
}
