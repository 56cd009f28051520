//! Public keys.

use crate::pem::{PemKind, pem, pem_decode};
use crate::private::{oaep, rsa_padding};
use crate::{Hash, KeyError, KeyType, Scheme};
use aws_lc_rs::digest::{self, Digest};
use aws_lc_rs::encoding::{AsDer, PublicKeyX509Der};
use aws_lc_rs::rsa::{
    KeySize, OaepPublicEncryptingKey, Pkcs1PublicEncryptingKey, PublicEncryptingKey,
};
use aws_lc_rs::signature::{
    ED25519, EcdsaCurve, EcdsaSignatureFormat, EcdsaVerificationAlgorithm, ParsedPublicKey,
    RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, RSA_PKCS1_2048_8192_SHA256, RsaParameters,
    UnparsedPublicKey, VerificationAlgorithm,
};
use serde::{Deserialize, Serialize};

/// A public key. The serde representation is a storage format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicKey {
    key_type: KeyType,
    /// `SubjectPublicKeyInfo`.
    der: Vec<u8>,
}

impl PublicKey {
    pub(crate) fn new(key_type: KeyType, der: &[u8]) -> Self {
        let der = der.to_vec();
        Self { key_type, der }
    }

    /// Parses a `SubjectPublicKeyInfo`.
    pub fn from_spki_der(der: &[u8]) -> Result<Self, KeyError> {
        // The library also accepts keys without their algorithm.
        if der.first() != Some(&0x30) || der.len() < 44 {
            return Err(KeyError::InvalidKey);
        }
        if let Ok(parsed) = UnparsedPublicKey::new(&ED25519, der).parse() {
            return Self::from_parsed(KeyType::Ed25519, &parsed);
        }
        for key_type in [KeyType::EcdsaP256, KeyType::EcdsaP384, KeyType::EcdsaP521] {
            let algorithm = ecdsa_algorithm(key_type, Hash::Sha256)?;
            if let Ok(parsed) = UnparsedPublicKey::new(algorithm, der).parse() {
                return Self::from_parsed(key_type, &parsed);
            }
        }
        let rsa = aws_lc_rs::rsa::PublicKey::from_der(der).map_err(|_| KeyError::InvalidKey)?;
        let bits = RsaParameters::public_modulus_len(rsa.as_ref()).ok();
        let bits = bits.and_then(|bits| usize::try_from(bits).ok());
        let of_size = |key_type: &KeyType| key_type.rsa_bits().is_some_and(|own| Some(own) == bits);
        let key_type = KeyType::ALL.into_iter().find(of_size).ok_or(KeyError::InvalidKey)?;
        let parsed = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, der).parse();
        Self::from_parsed(key_type, &parsed.map_err(|_| KeyError::InvalidKey)?)
    }

    fn from_parsed(key_type: KeyType, parsed: &ParsedPublicKey) -> Result<Self, KeyError> {
        let der: PublicKeyX509Der<'_> = parsed.as_der().map_err(|_| KeyError::Library)?;
        Ok(Self::new(key_type, der.as_ref()))
    }

    /// The ECDSA key with this point, uncompressed.
    ///
    /// # Errors
    /// When the point is not on the curve.
    pub fn from_point(key_type: KeyType, point: &[u8]) -> Result<Self, KeyError> {
        let algorithm = ecdsa_algorithm(key_type, Hash::Sha256)?;
        let parsed = UnparsedPublicKey::new(algorithm, point).parse();
        Self::from_parsed(key_type, &parsed.map_err(|_| KeyError::InvalidKey)?)
    }

    /// Parses a `SubjectPublicKeyInfo` in PEM.
    pub fn from_spki_pem(text: &str) -> Result<Self, KeyError> {
        Self::from_spki_der(&pem_decode(text, PemKind::PublicKey)?)
    }

    /// Algorithm and size.
    #[must_use]
    pub const fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// `SubjectPublicKeyInfo`.
    #[must_use]
    pub fn spki_der(&self) -> &[u8] {
        &self.der
    }

    /// `SubjectPublicKeyInfo` in PEM.
    #[must_use]
    pub fn spki_pem(&self) -> String {
        (*pem("PUBLIC KEY", &self.der)).clone()
    }

    /// The key without its algorithm, for Ed25519: 32 bytes.
    #[must_use]
    pub fn ed25519_bytes(&self) -> Option<&[u8]> {
        if self.key_type != KeyType::Ed25519 {
            return None;
        }
        self.der.len().checked_sub(32).map(|at| &self.der[at..])
    }

    /// PKCS#1, for RSA.
    pub fn rsa_pkcs1(&self) -> Result<Vec<u8>, KeyError> {
        if self.key_type.rsa_bits().is_none() {
            return Err(KeyError::Unsupported);
        }
        let key = aws_lc_rs::rsa::PublicKey::from_der(&self.der);
        Ok(key.map_err(|_| KeyError::Library)?.as_ref().to_vec())
    }

    /// Whether a signature is valid. ECDSA signatures are encoded as ASN.1.
    ///
    /// # Errors
    /// When the key does not support the scheme, or the length of a hashed message is wrong.
    pub fn verify(
        &self,
        scheme: Scheme,
        message: &[u8],
        signature: &[u8],
    ) -> Result<bool, KeyError> {
        let der = &self.der;
        if self.key_type == KeyType::Ed25519 {
            return Ok(ED25519.verify_sig(der, message, signature).is_ok());
        }
        let (hash, digest) = prepared(self.key_type, scheme, message)?;
        if self.key_type.rsa_bits().is_none() {
            let algorithm = ecdsa_algorithm(self.key_type, hash)?;
            return Ok(algorithm.verify_digest_sig(der, &digest, signature).is_ok());
        }
        let (padding, salt) = rsa_padding(self.key_type, scheme)?;
        if scheme.hash == Hash::Sha1 {
            let algorithm = &RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY;
            if scheme.padding != crate::RsaPadding::Pkcs1v15 {
                return Err(KeyError::UnsupportedScheme);
            }
            return Ok(algorithm.verify_digest_sig(der, &digest, signature).is_ok());
        }
        let algorithm = RsaParameters::get(padding, digest.algorithm(), KeySize::Rsa2048)
            .ok_or(KeyError::UnsupportedScheme)?;
        let algorithm = algorithm.copy_with_pss_salt_length(salt);
        Ok(algorithm.verify_digest_sig(der, &digest, signature).is_ok())
    }

    /// Encrypts with RSA-OAEP, with the same hash for the mask and an empty label.
    ///
    /// # Errors
    /// When the key is not an RSA key, or the plaintext is too long.
    pub fn encrypt_oaep(&self, hash: Hash, plaintext: &[u8]) -> Result<Vec<u8>, KeyError> {
        self.encrypt_oaep_for(hash, &[], plaintext)
    }

    /// The same with a label, which says what the plaintext is for.
    ///
    /// # Errors
    /// When the key is not an RSA key, or the plaintext is too long.
    pub fn encrypt_oaep_for(
        &self,
        hash: Hash,
        label: &[u8],
        plaintext: &[u8],
    ) -> Result<Vec<u8>, KeyError> {
        if self.key_type.rsa_bits().is_none() {
            return Err(KeyError::Unsupported);
        }
        let key = PublicEncryptingKey::from_der(&self.der).map_err(|_| KeyError::Library)?;
        let key = OaepPublicEncryptingKey::new(key).map_err(|_| KeyError::Library)?;
        let mut buffer = vec![0; key.ciphertext_size()];
        let ciphertext = key.encrypt(oaep(hash)?, plaintext, &mut buffer, Some(label));
        let length = ciphertext.map_err(|_| KeyError::Cipher)?.len();
        buffer.truncate(length);
        Ok(buffer)
    }

    /// Encrypts with RSAES-PKCS1-v1_5, for systems that lack OAEP.
    ///
    /// # Errors
    /// When the key is not an RSA key, or the plaintext is too long.
    pub fn encrypt_pkcs1v15(&self, plaintext: &[u8]) -> Result<Vec<u8>, KeyError> {
        if self.key_type.rsa_bits().is_none() {
            return Err(KeyError::Unsupported);
        }
        let key = PublicEncryptingKey::from_der(&self.der).map_err(|_| KeyError::Library)?;
        let key = Pkcs1PublicEncryptingKey::new(key).map_err(|_| KeyError::Library)?;
        let mut buffer = vec![0; key.ciphertext_size()];
        let length = key.encrypt(plaintext, &mut buffer).map_err(|_| KeyError::Cipher)?.len();
        buffer.truncate(length);
        Ok(buffer)
    }
}

/// The curve of an ECDSA key.
pub(crate) const fn curve_of(key_type: KeyType) -> Option<EcdsaCurve> {
    match key_type {
        KeyType::EcdsaP256 => Some(EcdsaCurve::P256),
        KeyType::EcdsaP384 => Some(EcdsaCurve::P384),
        KeyType::EcdsaP521 => Some(EcdsaCurve::P521),
        _ => None,
    }
}

fn ecdsa_algorithm(
    key_type: KeyType,
    hash: Hash,
) -> Result<&'static EcdsaVerificationAlgorithm, KeyError> {
    let curve = curve_of(key_type).ok_or(KeyError::Unsupported)?;
    let hash = algorithm(hash).ok_or(KeyError::UnsupportedScheme)?;
    EcdsaVerificationAlgorithm::get(curve, hash, EcdsaSignatureFormat::ASN1)
        .ok_or(KeyError::UnsupportedScheme)
}

/// The library's name of a hash.
pub(crate) const fn algorithm(hash: Hash) -> Option<&'static digest::Algorithm> {
    match hash {
        Hash::Sha1 => Some(&digest::SHA1_FOR_LEGACY_USE_ONLY),
        Hash::Sha224 => Some(&digest::SHA224),
        Hash::Sha256 => Some(&digest::SHA256),
        Hash::Sha384 => Some(&digest::SHA384),
        Hash::Sha512 => Some(&digest::SHA512),
        Hash::Sha3_224 => None,
        Hash::Sha3_256 => Some(&digest::SHA3_256),
        Hash::Sha3_384 => Some(&digest::SHA3_384),
        Hash::Sha3_512 => Some(&digest::SHA3_512),
    }
}

/// The hash of a message in the library's form, and the hash function to name to the library.
///
/// ECDSA signs a number. So a hash that the library does not support for ECDSA is signed as a longer one with zeros in
/// front. All curves have room for 32 bytes.
pub(crate) fn prepared(
    key_type: KeyType,
    scheme: Scheme,
    message: &[u8],
) -> Result<(Hash, Digest), KeyError> {
    let mut digest = if scheme.prehashed { message.to_vec() } else { scheme.hash.digest(message) };
    if digest.len() != scheme.hash.length() {
        return Err(KeyError::HashLength);
    }
    let mut hash = scheme.hash;
    if curve_of(key_type).is_some() && matches!(hash, Hash::Sha1 | Hash::Sha3_224) {
        hash = Hash::Sha256;
        let mut padded = vec![0; hash.length() - digest.len()];
        padded.append(&mut digest);
        digest = padded;
    }
    let algorithm = algorithm(hash).ok_or(KeyError::UnsupportedScheme)?;
    let digest = Digest::import_less_safe(&digest, algorithm).map_err(|_| KeyError::HashLength)?;
    Ok((hash, digest))
}
