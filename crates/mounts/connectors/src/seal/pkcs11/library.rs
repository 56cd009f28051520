//! The process that uses a PKCS#11 library. It answers one question after the other.
//!
//! Each line on its standard input is a JSON value: first [`Open`], then [`Question`]s. Each gets an [`Answer`] on standard
//! output. The process ends with its input, or after the module has failed.

use super::nonce::{self, NONCE_LEN};
use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11 as Library};
use cryptoki::error::{Error as LibraryError, RvError};
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::mechanism::rsa::{PkcsMgfType, PkcsOaepParams, PkcsOaepSource, PkcsPssParams};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::{Attribute, AttributeType, KeyType as Kind, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::Slot;
use cryptoki::types::AuthPin;
use holdfast_keys::der::write_integers;
use holdfast_keys::{Hash, KeyType, ModuleTask, PublicKey, RsaPadding, Scheme};
use serde::{Deserialize, Serialize};
use std::io::{BufRead, Write};
use std::path::PathBuf;
use zeroize::Zeroizing;

const TAG_BITS: std::ffi::c_ulong = 128;
/// The DER form of the curves' names.
const CURVES: [(KeyType, &[u8]); 3] = [
    (KeyType::EcdsaP256, &[6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7]),
    (KeyType::EcdsaP384, &[6, 5, 0x2b, 0x81, 4, 0, 0x22]),
    (KeyType::EcdsaP521, &[6, 5, 0x2b, 0x81, 4, 0, 0x23]),
];

/// The library and the token. The program wipes all memory that it frees.
#[derive(Serialize, Deserialize)]
pub(super) struct Open {
    pub(super) library: PathBuf,
    pub(super) token_label: String,
    /// Selects the token in place of its label.
    pub(super) slot: Option<u64>,
    pub(super) pin: String,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Question {
    /// Encrypts or decrypts the key of a cluster with an AES key.
    Wrap { label: String, cluster: String, encrypt: bool, data: Vec<u8> },
    /// Uses a key pair. These tasks never reach secret keys, such as the one that unseals the cluster.
    Pair { label: String, task: ModuleTask },
}

/// Errors are those of PKCS#11.
#[derive(Serialize, Deserialize)]
pub(super) enum Answer {
    Done(Vec<u8>),
    /// The module works, but cannot do this.
    Refused(String),
    /// The token has no such key, or several.
    Missing(String),
    /// The module refused the PIN.
    WrongPin,
    /// The module failed. The process ends.
    Failed(String),
}

impl From<LibraryError> for Answer {
    fn from(error: LibraryError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<getrandom::Error> for Answer {
    fn from(error: getrandom::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

fn refused<T>(why: &str) -> Result<T, Answer> {
    Err(Answer::Refused(why.to_owned()))
}

fn missing<T>(why: &str) -> Result<T, Answer> {
    Err(Answer::Missing(why.to_owned()))
}

/// Answers the questions on standard input. The program calls it in a process of its own.
///
/// # Errors
/// When standard input or output fails, or a question is not valid.
pub fn answer_parent() -> std::io::Result<()> {
    let mut line = Zeroizing::new(String::new());
    let mut input = std::io::stdin().lock();
    input.read_line(&mut line)?;
    let open: Open = serde_json::from_str(&line)?;
    let token = match Token::open(&open) {
        Ok(token) => token,
        Err(answer) => return print(&answer),
    };
    drop(open);
    print(&Answer::Done(Vec::new()))?;
    loop {
        line.clear();
        if input.read_line(&mut line)? == 0 {
            return Ok(());
        }
        let done = token.answer(&serde_json::from_str(&line)?);
        let answer = done.map_or_else(|other| other, Answer::Done);
        print(&answer)?;
        if matches!(answer, Answer::Failed(_)) {
            return Ok(());
        }
    }
}

/// Libraries may print too, so each answer has a line of its own.
fn print(answer: &Answer) -> std::io::Result<()> {
    let answer = Zeroizing::new(serde_json::to_vec(answer)?);
    let mut out = std::io::stdout().lock();
    out.write_all(b"\n")?;
    out.write_all(&answer)?;
    out.write_all(b"\n")?;
    out.flush()
}

/// A token in which the user is logged in.
struct Token {
    library: Library,
    slot: Slot,
    session: Session,
}

impl Token {
    fn open(open: &Open) -> Result<Self, Answer> {
        let failed = |error: LibraryError| match error {
            LibraryError::Pkcs11(RvError::PinIncorrect, _) => Answer::WrongPin,
            error => Answer::Failed(error.to_string()),
        };
        let library = Library::new(&open.library).map_err(failed)?;
        let threads = CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK);
        library.initialize(threads).map_err(failed)?;
        let slots = library.get_slots_with_initialized_token().map_err(failed)?;
        let has_label = |slot: &Slot| {
            let token = library.get_token_info(*slot);
            token.is_ok_and(|token| token.label().trim_end() == open.token_label)
        };
        let (slot, setting) = match open.slot {
            Some(id) => (slots.into_iter().find(|slot| slot.id() == id), "slot"),
            None => (slots.into_iter().find(has_label), "token_label"),
        };
        let missing = || Answer::Failed(format!("there is no token with this {setting}"));
        let slot = slot.ok_or_else(missing)?;
        let session = library.open_ro_session(slot).map_err(failed)?;
        let pin = AuthPin::new(open.pin.as_str().into());
        session.login(UserType::User, Some(&pin)).map_err(failed)?;
        Ok(Self { library, slot, session })
    }

    fn answer(&self, question: &Question) -> Result<Vec<u8>, Answer> {
        match question {
            Question::Wrap { label, cluster, encrypt, data } => {
                self.wrap(label, cluster, *encrypt, data)
            }
            Question::Pair { label, task } => match task {
                ModuleTask::PublicKey => self.public_key(label),
                ModuleTask::Generate(key_type) => {
                    let private = self.find(ObjectClass::PRIVATE_KEY, label)?;
                    if private.is_empty() {
                        self.generate(label, *key_type)?;
                    }
                    self.public_key(label)
                }
                ModuleTask::Sign { key_type, scheme, digest } => {
                    self.sign(label, *key_type, *scheme, digest)
                }
                ModuleTask::Decrypt { hash, ciphertext } => self.decrypt(label, *hash, ciphertext),
            },
        }
    }

    fn find(&self, class: ObjectClass, label: &str) -> Result<Vec<ObjectHandle>, Answer> {
        let wanted = [Attribute::Class(class), Attribute::Label(label.as_bytes().to_vec())];
        Ok(self.session.find_objects(&wanted)?)
    }

    fn private(&self, label: &str) -> Result<ObjectHandle, Answer> {
        match self.find(ObjectClass::PRIVATE_KEY, label)?[..] {
            [key] => Ok(key),
            [] => missing("the hardware security module has no private key with this key_label"),
            _ => missing("the hardware security module has several keys with this key_label"),
        }
    }

    fn public_key(&self, label: &str) -> Result<Vec<u8>, Answer> {
        self.private(label)?;
        let [key] = self.find(ObjectClass::PUBLIC_KEY, label)?[..] else {
            return missing(
                "the hardware security module must have one public key with this key_label, beside the private one",
            );
        };
        let wanted = [
            AttributeType::Modulus,
            AttributeType::PublicExponent,
            AttributeType::EcParams,
            AttributeType::EcPoint,
        ];
        let (mut modulus, mut exponent) = (Vec::new(), Vec::new());
        let (mut curve, mut point) = (Vec::new(), Vec::new());
        for attribute in self.session.get_attributes(key, &wanted)? {
            match attribute {
                Attribute::Modulus(value) => modulus = value,
                Attribute::PublicExponent(value) => exponent = value,
                Attribute::EcParams(value) => curve = value,
                Attribute::EcPoint(value) => point = value,
                _ => {}
            }
        }
        let known = CURVES.iter().find(|(_, name)| *name == curve);
        let public = match known {
            Some((key_type, _)) => {
                // Some modules wrap the point in an octet string.
                let length = 1 + 2 * key_type.curve_bytes().unwrap_or_default();
                let start = point.len().saturating_sub(length);
                PublicKey::from_point(*key_type, &point[start..])
            }
            None => PublicKey::from_spki_der(&write_integers(&[&modulus, &exponent])),
        };
        match public {
            Ok(public) => Ok(public.spki_der().to_vec()),
            Err(_) => refused(
                "the key must be RSA with 2048, 3072 or 4096 bits, or ECDSA on P-256, P-384 or P-521",
            ),
        }
    }

    fn generate(&self, label: &str, key_type: KeyType) -> Result<(), Answer> {
        let mut id = [0; 16];
        getrandom::fill(&mut id)?;
        let common = [
            Attribute::Token(true),
            Attribute::Label(label.as_bytes().to_vec()),
            Attribute::Id(id.to_vec()),
        ];
        let mut public = common.to_vec();
        public.push(Attribute::Verify(true));
        let mut private = common.to_vec();
        private.extend([
            Attribute::Private(true),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Sign(true),
        ]);
        let curve = CURVES.iter().find(|(known, _)| *known == key_type);
        let mechanism = match (curve, key_type.rsa_bits()) {
            (Some((_, name)), _) => {
                public.push(Attribute::EcParams(name.to_vec()));
                Mechanism::EccKeyPairGen
            }
            (None, Some(bits)) => {
                public.extend([
                    Attribute::Encrypt(true),
                    Attribute::ModulusBits(bits.try_into()?),
                    Attribute::PublicExponent(vec![1, 0, 1]),
                ]);
                private.push(Attribute::Decrypt(true));
                Mechanism::RsaPkcsKeyPairGen
            }
            (None, None) => return refused("this type of key is not supported"),
        };
        let session = self.library.open_rw_session(self.slot)?;
        session.generate_key_pair(&mechanism, &public, &private)?;
        Ok(())
    }

    fn sign(
        &self,
        label: &str,
        key_type: KeyType,
        scheme: Scheme,
        digest: &[u8],
    ) -> Result<Vec<u8>, Answer> {
        let key = self.private(label)?;
        if let Some(size) = key_type.curve_bytes() {
            let digest = &digest[..digest.len().min(size)];
            let signature = self.session.sign(&Mechanism::Ecdsa, key, digest)?;
            let (r, s) = signature.split_at(signature.len() / 2);
            return Ok(write_integers(&[r, s]).to_vec());
        }
        let Some((hash_alg, mgf, prefix)) = hash(scheme.hash) else {
            return refused("RSA keys in a hardware security module sign only SHA-1 and SHA-2");
        };
        let signature = match scheme.padding {
            RsaPadding::Pkcs1v15 => {
                let info = [prefix, digest].concat();
                self.session.sign(&Mechanism::RsaPkcs, key, &info)
            }
            RsaPadding::Pss { salt_length } => {
                let salt = salt_length.unwrap_or_else(|| scheme.hash.length());
                let parameters = PkcsPssParams { hash_alg, mgf, s_len: salt.try_into()? };
                let mechanism = Mechanism::RsaPkcsPss(parameters);
                self.session.sign(&mechanism, key, digest)
            }
        };
        Ok(signature?)
    }

    fn decrypt(&self, label: &str, function: Hash, ciphertext: &[u8]) -> Result<Vec<u8>, Answer> {
        let key = self.private(label)?;
        let Some((hash_alg, mgf, _)) = hash(function) else {
            return refused("the hash function is not supported");
        };
        let parameters = PkcsOaepParams::new(hash_alg, mgf, PkcsOaepSource::empty());
        let mechanism = Mechanism::RsaPkcsOaep(parameters);
        if let Ok(plaintext) = self.session.decrypt(&mechanism, key, ciphertext) {
            return Ok(plaintext);
        }
        // The ciphertext is wrong if the module still answers.
        self.private(label)?;
        refused("the ciphertext was changed, or another key encrypted it")
    }

    fn wrap(
        &self,
        label: &str,
        cluster: &str,
        encrypt: bool,
        data: &[u8],
    ) -> Result<Vec<u8>, Answer> {
        let keys = self.session.find_objects(&[
            Attribute::Class(ObjectClass::SECRET_KEY),
            Attribute::KeyType(Kind::AES),
            Attribute::Label(label.as_bytes().to_vec()),
        ])?;
        let [key] = keys[..] else {
            return missing("there must be one AES key with this key_label");
        };
        if encrypt {
            let mut random = [0; NONCE_LEN];
            getrandom::fill(&mut random)?;
            let encrypted = nonce::encrypt(random, |nonce| {
                self.session.encrypt(&gcm(nonce, cluster)?, key, data)
            });
            return Ok(encrypted?);
        }
        let Some((stored, data)) = data.split_first_chunk::<NONCE_LEN>() else {
            return refused("the stored key is damaged");
        };
        let mut stored = *stored;
        Ok(self.session.decrypt(&gcm(&mut stored, cluster)?, key, data)?)
    }
}

fn gcm<'a>(nonce: &'a mut [u8], cluster: &'a str) -> Result<Mechanism<'a>, LibraryError> {
    GcmParams::new(nonce, cluster.as_bytes(), TAG_BITS.into()).map(Mechanism::AesGcm)
}

/// A hash function as RSA mechanisms name it, and what PKCS#1 v1.5 puts before the hash (RFC 8017, section 9.2).
const fn hash(hash: Hash) -> Option<(MechanismType, PkcsMgfType, &'static [u8])> {
    Some(match hash {
        Hash::Sha1 => (
            MechanismType::SHA1,
            PkcsMgfType::MGF1_SHA1,
            b"\x30\x21\x30\x09\x06\x05\x2b\x0e\x03\x02\x1a\x05\x00\x04\x14",
        ),
        Hash::Sha224 => (
            MechanismType::SHA224,
            PkcsMgfType::MGF1_SHA224,
            b"\x30\x2d\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x04\x05\x00\x04\x1c",
        ),
        Hash::Sha256 => (
            MechanismType::SHA256,
            PkcsMgfType::MGF1_SHA256,
            b"\x30\x31\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01\x05\x00\x04\x20",
        ),
        Hash::Sha384 => (
            MechanismType::SHA384,
            PkcsMgfType::MGF1_SHA384,
            b"\x30\x41\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x02\x05\x00\x04\x30",
        ),
        Hash::Sha512 => (
            MechanismType::SHA512,
            PkcsMgfType::MGF1_SHA512,
            b"\x30\x51\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x03\x05\x00\x04\x40",
        ),
        _ => return None,
    })
}
