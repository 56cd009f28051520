//! Private keys.

use crate::pem::{PemKind, pem, pem_decode};
use crate::public::{PublicKey, curve_of, prepared};
use crate::{KeyError, KeyType, RsaPadding, Scheme};
use aws_lc_rs::encoding::{
    AsBigEndian, AsDer, EcPrivateKeyBin, EcPrivateKeyRfc5915Der, Pkcs8V1Der, PublicKeyX509Der,
};
use aws_lc_rs::rsa::{
    KeySize, OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OAEP_SHA384_MGF1SHA384,
    OAEP_SHA512_MGF1SHA512, OaepAlgorithm, OaepPrivateDecryptingKey, Pkcs1PrivateDecryptingKey,
    PrivateDecryptingKey,
};
use aws_lc_rs::signature::{
    EcdsaKeyPair, EcdsaSignatureFormat, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, RsaKeyPair,
    RsaPssSaltLength, RsaSignatureEncoding, RsaSignaturePadding,
};
use der::asn1::ObjectIdentifier;
use der::{AnyRef, Decode, Tag, Tagged};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

const RSA_PSS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.10");
const EC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
/// What hardware security modules call Ed25519: its own identifier, that of NSS, and that of X25519, which Vault accepts.
const ED25519_CURVES: [ObjectIdentifier; 3] = [
    ObjectIdentifier::new_unwrap("1.3.101.112"),
    ObjectIdentifier::new_unwrap("1.3.6.1.4.1.11591.15.1"),
    ObjectIdentifier::new_unwrap("1.3.101.110"),
];

/// A private key. The serde representation is a storage format.
///
/// Has no `Debug`, and is erased when it is dropped.
#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
pub struct PrivateKey {
    #[zeroize(skip)]
    key_type: KeyType,
    /// PKCS#8.
    der: Vec<u8>,
}

impl PrivateKey {
    /// Generates a key. `random` fills a buffer; RSA keys use the library's randomness instead. RSA keys take up to
    /// seconds: generate them in a lookup.
    pub fn generate(
        key_type: KeyType,
        random: &mut dyn FnMut(&mut [u8]),
    ) -> Result<Self, KeyError> {
        let size = match key_type {
            KeyType::Rsa2048 => KeySize::Rsa2048,
            KeyType::Rsa3072 => KeySize::Rsa3072,
            KeyType::Rsa4096 => KeySize::Rsa4096,
            KeyType::EcdsaP256 | KeyType::EcdsaP384 | KeyType::EcdsaP521 => {
                return Self::generate_ecdsa(key_type, random);
            }
            KeyType::Ed25519 => {
                let mut seed = Zeroizing::new([0; 32]);
                random(&mut *seed);
                return Self::from_ed25519_seed(&seed);
            }
        };
        let pair = RsaKeyPair::generate(size).map_err(|_| KeyError::Library)?;
        Self::from_rsa(&pair)
    }

    fn generate_ecdsa(
        key_type: KeyType,
        random: &mut dyn FnMut(&mut [u8]),
    ) -> Result<Self, KeyError> {
        let size = key_type.curve_bytes().ok_or(KeyError::Unsupported)?;
        let mut number = Zeroizing::new(vec![0; size]);
        // The library refuses numbers that are not below the curve's order. Each attempt succeeds with a probability of
        // at least one half.
        for _ in 0..256 {
            random(&mut number);
            if key_type == KeyType::EcdsaP521 {
                number[0] &= 1;
            }
            if let Ok(key) = Self::from_ecdsa_number(key_type, &number) {
                return Ok(key);
            }
        }
        Err(KeyError::Library)
    }

    /// The ECDSA key with this private number, big-endian.
    ///
    /// # Errors
    /// When the number is not valid for the curve.
    pub fn from_ecdsa_number(key_type: KeyType, number: &[u8]) -> Result<Self, KeyError> {
        let size = key_type.curve_bytes().ok_or(KeyError::Unsupported)?;
        let zeros = size.checked_sub(number.len()).ok_or(KeyError::InvalidKey)?;
        let length = u8::try_from(size).map_err(|_| KeyError::Unsupported)?;
        // An ECPrivateKey without optional parts: version 1 and the private number.
        let mut der = Zeroizing::new(Vec::with_capacity(size + 7));
        der.extend_from_slice(&[0x30, length + 5, 2, 1, 1, 4, length]);
        let padded = der.len() + zeros;
        der.resize(padded, 0);
        der.extend_from_slice(number);
        Self::from_ecdsa(key_type, &der)
    }

    /// The private number of an ECDSA key, big-endian.
    pub fn ecdsa_number(&self) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        let pair = ecdsa_pair(self.key_type, crate::Hash::Sha256, &self.der)?;
        let number: EcPrivateKeyBin<'_> =
            pair.private_key().as_be_bytes().map_err(|_| KeyError::Library)?;
        Ok(Zeroizing::new(number.as_ref().to_vec()))
    }

    /// The Ed25519 key of a seed.
    pub fn from_ed25519_seed(seed: &[u8; 32]) -> Result<Self, KeyError> {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).map_err(|_| KeyError::Library)?;
        Self::from_ed25519(&pair)
    }

    /// Parses PKCS#8, PKCS#1 or SEC1.
    pub fn from_der(der: &[u8]) -> Result<Self, KeyError> {
        if let Ok(pair) = Ed25519KeyPair::from_pkcs8(der) {
            return Self::from_ed25519(&pair);
        }
        for key_type in [KeyType::EcdsaP256, KeyType::EcdsaP384, KeyType::EcdsaP521] {
            if let Ok(key) = Self::from_ecdsa(key_type, der) {
                return Ok(key);
            }
        }
        let pair = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der));
        Self::from_rsa(&pair.map_err(|_| KeyError::InvalidKey)?)
    }

    /// Like [`Self::from_der`], and also the forms in which hardware security modules export keys: RSA with the algorithm
    /// RSASSA-PSS, whose parameters are dropped, and Ed25519 as an EC key.
    pub fn from_exported_der(der: &[u8]) -> Result<Self, KeyError> {
        Self::from_der(der).or_else(|error| Self::from_unusual_der(der).ok_or(error))
    }

    fn from_unusual_der(der: &[u8]) -> Option<Self> {
        let members = Vec::<AnyRef<'_>>::from_der(der).ok()?;
        let (second, third) = (members.get(1)?, members.get(2)?);
        let (curve, key) = if second.tag() == Tag::Sequence {
            let algorithm = second.decode_as::<Vec<ObjectIdentifier>>();
            let (first, _) = ObjectIdentifier::from_der_partial(second.value()).ok()?;
            match first {
                RSA_PSS => return Self::from_rsa(&RsaKeyPair::from_der(third.value()).ok()?).ok(),
                EC => (*algorithm.ok()?.get(1)?, third.value()),
                curve => (curve, third.value()),
            }
        } else {
            (ObjectIdentifier::from_der(third.value()).ok()?, der)
        };
        let members = Vec::<AnyRef<'_>>::from_der(key).ok()?;
        let seed = members
            .get(1)
            .filter(|seed| seed.tag() == Tag::OctetString)
            .filter(|_| ED25519_CURVES.contains(&curve))?;
        Self::from_ed25519_seed(seed.value().try_into().ok()?).ok()
    }

    /// Parses PEM with a key that [`Self::from_der`] accepts.
    pub fn from_pem(text: &str) -> Result<Self, KeyError> {
        Self::from_der(&pem_decode(text, PemKind::PrivateKey)?)
    }

    fn from_ed25519(pair: &Ed25519KeyPair) -> Result<Self, KeyError> {
        let der = pair.to_pkcs8v1().map_err(|_| KeyError::Library)?;
        Ok(Self::new(KeyType::Ed25519, der.as_ref()))
    }

    fn from_ecdsa(key_type: KeyType, der: &[u8]) -> Result<Self, KeyError> {
        let pair = ecdsa_pair(key_type, crate::Hash::Sha256, der)?;
        let der = pair.to_pkcs8v1().map_err(|_| KeyError::Library)?;
        Ok(Self::new(key_type, der.as_ref()))
    }

    fn from_rsa(pair: &RsaKeyPair) -> Result<Self, KeyError> {
        let bits = pair.public_modulus_len() * 8;
        let of_size = |key_type: &KeyType| key_type.rsa_bits() == Some(bits);
        let key_type = KeyType::ALL.into_iter().find(of_size).ok_or(KeyError::InvalidKey)?;
        let der: Pkcs8V1Der<'_> = pair.as_der().map_err(|_| KeyError::Library)?;
        Ok(Self::new(key_type, der.as_ref()))
    }

    fn new(key_type: KeyType, der: &[u8]) -> Self {
        let der = der.to_vec();
        Self { key_type, der }
    }

    /// Algorithm and size.
    #[must_use]
    pub const fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// PKCS#8.
    #[must_use]
    pub fn pkcs8_der(&self) -> &[u8] {
        &self.der
    }

    /// PKCS#8 in PEM.
    #[must_use]
    pub fn pkcs8_pem(&self) -> Zeroizing<String> {
        pem("PRIVATE KEY", &self.der)
    }

    /// PKCS#1 for RSA, SEC1 for ECDSA, and PKCS#8 for Ed25519.
    pub fn traditional_der(&self) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        let der = match self.key_type {
            KeyType::Ed25519 => self.der.clone(),
            KeyType::EcdsaP256 | KeyType::EcdsaP384 | KeyType::EcdsaP521 => {
                let pair = ecdsa_pair(self.key_type, crate::Hash::Sha256, &self.der)?;
                let der: EcPrivateKeyRfc5915Der<'_> =
                    pair.private_key().as_der().map_err(|_| KeyError::Library)?;
                der.as_ref().to_vec()
            }
            KeyType::Rsa2048 | KeyType::Rsa3072 | KeyType::Rsa4096 => {
                // PKCS#8 contains the PKCS#1 key after the version and the algorithm.
                let members = Vec::<AnyRef<'_>>::from_der(&self.der).unwrap_or_default();
                members.get(2).ok_or(KeyError::Library)?.value().to_vec()
            }
        };
        Ok(Zeroizing::new(der))
    }

    /// [`Self::traditional_der`] in PEM.
    pub fn traditional_pem(&self) -> Result<Zeroizing<String>, KeyError> {
        let label = match self.key_type {
            KeyType::Ed25519 => "PRIVATE KEY",
            KeyType::EcdsaP256 | KeyType::EcdsaP384 | KeyType::EcdsaP521 => "EC PRIVATE KEY",
            KeyType::Rsa2048 | KeyType::Rsa3072 | KeyType::Rsa4096 => "RSA PRIVATE KEY",
        };
        Ok(pem(label, &self.traditional_der()?))
    }

    /// The public key.
    pub fn public_key(&self) -> Result<PublicKey, KeyError> {
        let der: Result<PublicKeyX509Der<'_>, _> = match self.key_type {
            KeyType::Ed25519 => self.ed25519_pair()?.public_key().as_der(),
            KeyType::EcdsaP256 | KeyType::EcdsaP384 | KeyType::EcdsaP521 => {
                ecdsa_pair(self.key_type, crate::Hash::Sha256, &self.der)?.public_key().as_der()
            }
            KeyType::Rsa2048 | KeyType::Rsa3072 | KeyType::Rsa4096 => {
                self.rsa_pair()?.public_key().as_der()
            }
        };
        let der = der.map_err(|_| KeyError::Library)?;
        Ok(PublicKey::new(self.key_type, der.as_ref()))
    }

    /// Signs a message. ECDSA signatures are encoded as ASN.1.
    ///
    /// # Errors
    /// When the key does not support the scheme, or the length of a hashed message is wrong.
    pub fn sign(&self, scheme: Scheme, message: &[u8]) -> Result<Vec<u8>, KeyError> {
        match self.key_type {
            KeyType::Ed25519 => {
                let signature = self.ed25519_pair()?.try_sign(message);
                Ok(signature.map_err(|_| KeyError::Library)?.as_ref().to_vec())
            }
            KeyType::EcdsaP256 | KeyType::EcdsaP384 | KeyType::EcdsaP521 => {
                let (hash, digest) = prepared(self.key_type, scheme, message)?;
                let pair = ecdsa_pair(self.key_type, hash, &self.der)?;
                let signature = pair.sign_digest(&digest);
                Ok(signature.map_err(|_| KeyError::Library)?.as_ref().to_vec())
            }
            KeyType::Rsa2048 | KeyType::Rsa3072 | KeyType::Rsa4096 => {
                let (_, digest) = prepared(self.key_type, scheme, message)?;
                let (padding, salt) = rsa_padding(self.key_type, scheme)?;
                let encoding = RsaSignatureEncoding::get(padding, digest.algorithm())
                    .ok_or(KeyError::UnsupportedScheme)?;
                let encoding = encoding.copy_with_pss_salt_length(salt);
                let pair = self.rsa_pair()?;
                let mut signature = vec![0; pair.public_modulus_len()];
                let signed = pair.sign_digest(&encoding, &digest, &mut signature);
                signed.map_err(|_| KeyError::Library)?;
                Ok(signature)
            }
        }
    }

    /// Decrypts with RSA-OAEP, with the same hash for the mask and an empty label.
    ///
    /// # Errors
    /// When the key is not an RSA key, or the ciphertext is wrong.
    pub fn decrypt_oaep(
        &self,
        hash: crate::Hash,
        ciphertext: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        if self.key_type.rsa_bits().is_none() {
            return Err(KeyError::Unsupported);
        }
        let key = PrivateDecryptingKey::from_pkcs8(&self.der).map_err(|_| KeyError::Library)?;
        let key = OaepPrivateDecryptingKey::new(key).map_err(|_| KeyError::Library)?;
        let mut buffer = Zeroizing::new(vec![0; key.min_output_size()]);
        let plaintext = key.decrypt(oaep(hash)?, ciphertext, &mut buffer, None);
        let length = plaintext.map_err(|_| KeyError::Cipher)?.len();
        buffer.truncate(length);
        Ok(buffer)
    }

    /// Decrypts with RSAES-PKCS1-v1_5. The error is a padding oracle (Bleichenbacher), so only
    /// callers that may see the plaintext may learn of it.
    ///
    /// # Errors
    /// When the key is not an RSA key, or the ciphertext is wrong.
    pub fn decrypt_pkcs1v15(&self, ciphertext: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        if self.key_type.rsa_bits().is_none() {
            return Err(KeyError::Unsupported);
        }
        let key = PrivateDecryptingKey::from_pkcs8(&self.der).map_err(|_| KeyError::Library)?;
        let key = Pkcs1PrivateDecryptingKey::new(key).map_err(|_| KeyError::Library)?;
        let mut buffer = Zeroizing::new(vec![0; key.min_output_size()]);
        let length = key.decrypt(ciphertext, &mut buffer).map_err(|_| KeyError::Cipher)?.len();
        buffer.truncate(length);
        Ok(buffer)
    }

    fn ed25519_pair(&self) -> Result<Ed25519KeyPair, KeyError> {
        Ed25519KeyPair::from_pkcs8(&self.der).map_err(|_| KeyError::InvalidKey)
    }

    fn rsa_pair(&self) -> Result<RsaKeyPair, KeyError> {
        RsaKeyPair::from_pkcs8(&self.der).map_err(|_| KeyError::InvalidKey)
    }
}

/// The algorithm for RSA-OAEP.
pub(crate) fn oaep(hash: crate::Hash) -> Result<&'static OaepAlgorithm, KeyError> {
    match hash {
        crate::Hash::Sha1 => Ok(&OAEP_SHA1_MGF1SHA1),
        crate::Hash::Sha256 => Ok(&OAEP_SHA256_MGF1SHA256),
        crate::Hash::Sha384 => Ok(&OAEP_SHA384_MGF1SHA384),
        crate::Hash::Sha512 => Ok(&OAEP_SHA512_MGF1SHA512),
        _ => Err(KeyError::UnsupportedScheme),
    }
}

/// The library's form of the padding. Refuses salts that do not fit.
pub(crate) fn rsa_padding(
    key_type: KeyType,
    scheme: Scheme,
) -> Result<(RsaSignaturePadding, RsaPssSaltLength), KeyError> {
    let RsaPadding::Pss { salt_length } = scheme.padding else {
        return Ok((RsaSignaturePadding::PKCS1, RsaPssSaltLength::Digest));
    };
    let salt = salt_length.unwrap_or_else(|| scheme.hash.length());
    if key_type.pss_salt_max(scheme.hash).is_none_or(|max| salt > max) {
        return Err(KeyError::UnsupportedScheme);
    }
    let salt = u16::try_from(salt).map_err(|_| KeyError::UnsupportedScheme)?;
    Ok((RsaSignaturePadding::PSS, RsaPssSaltLength::Custom(salt)))
}

fn ecdsa_pair(key_type: KeyType, hash: crate::Hash, der: &[u8]) -> Result<EcdsaKeyPair, KeyError> {
    let curve = curve_of(key_type).ok_or(KeyError::Unsupported)?;
    let hash = crate::public::algorithm(hash).ok_or(KeyError::UnsupportedScheme)?;
    let algorithm = EcdsaSigningAlgorithm::get(curve, hash, EcdsaSignatureFormat::ASN1)
        .ok_or(KeyError::UnsupportedScheme)?;
    EcdsaKeyPair::from_private_key_der(algorithm, der).map_err(|_| KeyError::InvalidKey)
}
