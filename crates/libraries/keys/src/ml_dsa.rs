//! ML-DSA (FIPS 204): signatures that quantum computers cannot forge.

use crate::KeyError;
use aws_lc_rs::encoding::{AsDer, PublicKeyX509Der};
use aws_lc_rs::signature::{
    KeyPair, ML_DSA_44, ML_DSA_44_SIGNING, ML_DSA_65, ML_DSA_65_SIGNING, ML_DSA_87,
    ML_DSA_87_SIGNING, PqdsaKeyPair, PqdsaSigningAlgorithm, PqdsaVerificationAlgorithm,
    VerificationAlgorithm,
};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

/// The parameter set. The order of the variants is part of the storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MlDsaType {
    /// ML-DSA-44.
    MlDsa44,
    /// ML-DSA-65.
    MlDsa65,
    /// ML-DSA-87.
    MlDsa87,
}

impl MlDsaType {
    const fn signing(self) -> &'static PqdsaSigningAlgorithm {
        match self {
            Self::MlDsa44 => &ML_DSA_44_SIGNING,
            Self::MlDsa65 => &ML_DSA_65_SIGNING,
            Self::MlDsa87 => &ML_DSA_87_SIGNING,
        }
    }

    const fn verifying(self) -> &'static PqdsaVerificationAlgorithm {
        match self {
            Self::MlDsa44 => &ML_DSA_44,
            Self::MlDsa65 => &ML_DSA_65,
            Self::MlDsa87 => &ML_DSA_87,
        }
    }

    /// Whether a signature is valid. The public key is a `SubjectPublicKeyInfo`.
    #[must_use]
    pub fn verify(self, public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
        self.verifying().verify_sig(public_key, message, signature).is_ok()
    }
}

/// A private key: its seed. The serde representation is a storage format.
///
/// Has no `Debug`, and is erased when it is dropped.
#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
pub struct MlDsaKey {
    #[zeroize(skip)]
    key_type: MlDsaType,
    seed: [u8; 32],
}

impl MlDsaKey {
    /// Generates a key. `random` fills a buffer.
    #[must_use]
    pub fn generate(key_type: MlDsaType, random: &mut dyn FnMut(&mut [u8])) -> Self {
        let mut key = Self { key_type, seed: [0; 32] };
        random(&mut key.seed);
        key
    }

    /// The parameter set.
    #[must_use]
    pub const fn key_type(&self) -> MlDsaType {
        self.key_type
    }

    fn pair(&self) -> Result<PqdsaKeyPair, KeyError> {
        let algorithm = self.key_type.signing();
        PqdsaKeyPair::from_seed(algorithm, &self.seed).map_err(|_| KeyError::Library)
    }

    /// The public key as `SubjectPublicKeyInfo`.
    pub fn public_key(&self) -> Result<Vec<u8>, KeyError> {
        let pair = self.pair()?;
        let der: PublicKeyX509Der<'_> =
            pair.public_key().as_der().map_err(|_| KeyError::Library)?;
        Ok(der.as_ref().to_vec())
    }

    /// PKCS#8, with the seed.
    pub fn pkcs8_der(&self) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        let der = self.pair()?.to_pkcs8v1().map_err(|_| KeyError::Library)?;
        Ok(Zeroizing::new(der.as_ref().to_vec()))
    }

    /// Signs a message.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, KeyError> {
        let pair = self.pair()?;
        let mut signature = vec![0; self.key_type.signing().signature_len()];
        let length = pair.sign(message, &mut signature);
        signature.truncate(length.map_err(|_| KeyError::Library)?);
        Ok(signature)
    }
}
