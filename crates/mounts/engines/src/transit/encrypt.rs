//! Encrypt, decrypt, rewrap, and data keys.

use super::batch::{Batch, IV, Item, NONCE, base64, split};
use super::cipher::Cipher;
use super::key::{self, Algorithm, KEYS, Key, Material};
use super::work::{self, Results, Task, item};
use super::{manage, managed_key};
use data_encoding::BASE64;
use holdfast_contract::{Call, Context, Field, FieldKind, Object, Refusal, Reply};
use holdfast_keys::{Hash, KeyError};
use std::sync::Arc;
use zeroize::Zeroizing;

/// With PKCS #1 v1.5, success or failure of a rewrap is a padding oracle. It would let a client that
/// may only rewrap decrypt every ciphertext of the key.
pub(super) const DECRYPT_PADDING: Field = Field::refused(
    "decrypt_padding_scheme",
    FieldKind::Text,
    "\"oaep\"",
    "Only `oaep` is safe here. Use `decrypt` with `padding_scheme=pkcs1v15`, then `encrypt`.",
);

/// The padding of RSA ciphertexts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Padding {
    Oaep,
    Pkcs1v15,
}

impl Padding {
    fn read(item: &Item<'_>, field: &str) -> Result<Self, Refusal> {
        match item.text(field)? {
            None | Some("oaep") => Ok(Self::Oaep),
            Some("pkcs1v15") => Ok(Self::Pkcs1v15),
            Some(_) => Err(Refusal::field(field, "must be oaep or pkcs1v15")),
        }
    }

    fn check(self, key: &Key) -> Result<(), Refusal> {
        if self == Self::Oaep || matches!(key.algorithm, Algorithm::Asymmetric(_)) {
            return Ok(());
        }
        let what = "pkcs1v15 is only for the types rsa-2048, rsa-3072 and rsa-4096";
        Err(Refusal::field("padding_scheme", what))
    }
}

/// Something to encrypt.
struct Plain {
    text: Zeroizing<Vec<u8>>,
    context: Zeroizing<Vec<u8>>,
    associated: Zeroizing<Vec<u8>>,
    /// 0 for the latest.
    version: u32,
    padding: Padding,
}

impl Plain {
    fn read(item: &Item<'_>) -> Result<Self, Refusal> {
        item.check_refused(&NONCE)?;
        item.check_refused(&IV)?;
        Ok(Self {
            text: item.required_bytes("plaintext")?,
            context: item.bytes("context")?,
            associated: item.bytes("associated_data")?,
            version: item.key_version()?,
            padding: Padding::read(item, "padding_scheme")?,
        })
    }
}

/// Something to decrypt.
struct Ciphertext {
    bytes: Zeroizing<Vec<u8>>,
    context: Zeroizing<Vec<u8>>,
    associated: Zeroizing<Vec<u8>>,
    version: u32,
    padding: Padding,
}

impl Ciphertext {
    fn read(item: &Item<'_>, padding: Padding) -> Result<Self, Refusal> {
        let (version, text) = split("ciphertext", item.required("ciphertext")?)?;
        let wrong = || {
            Refusal::field(
                "ciphertext",
                "must be base 64 after the version (invalid ciphertext: could not decode base64)",
            )
        };
        Ok(Self {
            bytes: base64(text).ok_or_else(wrong)?,
            context: item.bytes("context")?,
            associated: item.bytes("associated_data")?,
            version,
            padding,
        })
    }
}

/// With what an item is encrypted or decrypted.
#[derive(Clone)]
enum With {
    Symmetric {
        cipher: Cipher,
        key: Zeroizing<Vec<u8>>,
        /// Empty to decrypt.
        nonce: Vec<u8>,
        associated: Zeroizing<Vec<u8>>,
    },
    Rsa(Arc<Material>, Padding),
}

/// Symmetric operations are never part of a lookup, so they need not be compared.
impl PartialEq for With {
    fn eq(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Rsa(a, x), Self::Rsa(b, y)) if (a, x) == (b, y))
    }
}

#[derive(Clone, PartialEq)]
struct Encrypt {
    with: With,
    text: Zeroizing<Vec<u8>>,
    version: u32,
}

impl Task for Encrypt {
    type Output = (String, u32);

    fn cost_us(&self) -> u64 {
        match &self.with {
            With::Symmetric { .. } => 0,
            With::Rsa(..) => 100,
        }
    }

    fn run(&self) -> Result<Self::Output, String> {
        let encrypted = match &self.with {
            With::Symmetric { cipher, key, nonce, associated } => {
                cipher.encrypt(key, nonce, associated, &self.text)
            }
            With::Rsa(material, padding) => {
                let public = material.public().ok_or("the key version is not an RSA key")?;
                let hash = material
                    .oaep()
                    .ok_or("the hardware security module does not decrypt with this key")?;
                let encrypted = match padding {
                    Padding::Oaep => public.encrypt_oaep(hash, &self.text),
                    Padding::Pkcs1v15 => public.encrypt_pkcs1v15(&self.text),
                };
                Some(encrypted.map_err(|why| why.to_string())?)
            }
        };
        let encrypted = encrypted.ok_or("the key version has the wrong length")?;
        let text = format!("vault:v{}:{}", self.version, BASE64.encode(&encrypted));
        Ok((text, self.version))
    }
}

#[derive(Clone, PartialEq)]
struct Decrypt {
    with: With,
    ciphertext: Zeroizing<Vec<u8>>,
}

const CANNOT_DECRYPT: &str = "the ciphertext cannot be decrypted: it was changed, or key, context or associated data are not those that encrypted it (cipher: message authentication failed)";

impl Task for Decrypt {
    type Output = Zeroizing<Vec<u8>>;

    fn cost_us(&self) -> u64 {
        match &self.with {
            With::Symmetric { .. } => 0,
            With::Rsa(material, _) => {
                let public = material.public();
                public.map_or(0, |public| super::sign::cost_us(public.key_type()))
            }
        }
    }

    fn run(&self) -> Result<Self::Output, String> {
        match &self.with {
            With::Symmetric { cipher, key, associated, .. } => {
                let decrypted = cipher.decrypt(key, associated, &self.ciphertext);
                decrypted.ok_or_else(|| CANNOT_DECRYPT.to_owned())
            }
            With::Rsa(material, padding) => {
                let private = material.private().ok_or("the key version has no private key")?;
                let decrypted = match padding {
                    Padding::Oaep => private.decrypt_oaep(Hash::Sha256, &self.ciphertext),
                    Padding::Pkcs1v15 => private.decrypt_pkcs1v15(&self.ciphertext),
                };
                decrypted.map_err(|why| match why {
                    KeyError::Cipher => CANNOT_DECRYPT.to_owned(),
                    other => other.to_string(),
                })
            }
        }
    }
}

fn check_type(key: &Key) -> Result<(), Refusal> {
    if key.algorithm.encrypts() {
        return Ok(());
    }
    let kind = key.algorithm.name();
    let text = format!(
        "keys of type {kind} cannot encrypt: message encryption not supported for key type {kind}"
    );
    Err(Refusal::Invalid(text))
}

fn check_associated(key: &Key, associated: &[u8]) -> Result<(), Refusal> {
    if associated.is_empty() || matches!(key.algorithm, Algorithm::Symmetric(_)) {
        return Ok(());
    }
    let what = "is not supported for this type of key";
    Err(Refusal::field("associated_data", what))
}

/// Encrypts with a key.
fn encrypt_all(
    ctx: &mut Context<'_>,
    name: &str,
    key: &Key,
    inputs: Results<Plain>,
) -> Result<Arc<Results<(String, u32)>>, Refusal> {
    check_type(key)?;
    let mut tasks = Vec::with_capacity(inputs.len());
    for input in inputs {
        tasks.push(match input {
            Ok(input) => item(prepare_encrypt(ctx, name, key, input))?,
            Err(error) => Err(error),
        });
    }
    work::run(ctx, &Arc::new(tasks))
}

fn prepare_encrypt(
    ctx: &mut Context<'_>,
    name: &str,
    key: &Key,
    input: Plain,
) -> Result<Encrypt, Refusal> {
    check_associated(key, &input.associated)?;
    input.padding.check(key)?;
    let version = key.version_to_use(input.version)?;
    let stored = key::version(ctx, name, version)?;
    let with = match (key.algorithm, &*stored.material) {
        (Algorithm::Symmetric(cipher), Material::Symmetric(secret)) => {
            let mut nonce = vec![0; cipher.nonce_bytes()];
            let secret = if key.convergent {
                // The nonce repeats for equal plaintexts. With different associated data, two tags would then reveal the
                // authentication key.
                if !input.associated.is_empty() {
                    let what = "cannot be combined with convergent encryption; unlike Vault, Holdfast refuses that, because it reveals the authentication key: put the data in `context`";
                    return Err(Refusal::field("associated_data", what));
                }
                let mut secret = stored.derive(key, &input.context, cipher.key_bytes() + 32)?;
                let mac = if version <= key.convergent_2_until {
                    Hash::Sha256.hmac(&input.context, &input.text)
                } else {
                    Hash::Sha256.hmac(&secret[cipher.key_bytes()..], &input.text)
                };
                nonce.copy_from_slice(&mac[..cipher.nonce_bytes()]);
                secret.truncate(cipher.key_bytes());
                secret
            } else {
                ctx.txn.fill_random(&mut nonce);
                if key.derived {
                    stored.derive(key, &input.context, cipher.key_bytes())?
                } else {
                    Zeroizing::new(secret.0.clone())
                }
            };
            With::Symmetric { cipher, key: secret, nonce, associated: input.associated }
        }
        _ => {
            if let Material::Managed { .. } = &*stored.material {
                // Nothing could decrypt the result.
                managed_key::of(ctx, &stored.material)?;
            }
            With::Rsa(Arc::clone(&stored.material), input.padding)
        }
    };
    Ok(Encrypt { with, text: input.text, version })
}

/// Decrypts with a key.
fn decrypt_all(
    ctx: &mut Context<'_>,
    name: &str,
    key: &Key,
    inputs: &Results<Ciphertext>,
) -> Result<Arc<Results<Zeroizing<Vec<u8>>>>, Refusal> {
    check_type(key)?;
    if let Algorithm::Managed(_) = key.algorithm {
        return managed_key::run(ctx, inputs, |ctx, input| {
            check_associated(key, &input.associated)?;
            input.padding.check(key)?;
            let version = key.version_to_decrypt_or_verify(input.version)?;
            let stored = key::version(ctx, name, version)?;
            managed_key::of(ctx, &stored.material)?.to_decrypt(&input.bytes)
        });
    }
    let mut tasks = Vec::with_capacity(inputs.len());
    for input in inputs {
        tasks.push(match input {
            Ok(input) => item(prepare_decrypt(ctx, name, key, input))?,
            Err(error) => Err(error.clone()),
        });
    }
    work::run(ctx, &Arc::new(tasks))
}

fn prepare_decrypt(
    ctx: &mut Context<'_>,
    name: &str,
    key: &Key,
    input: &Ciphertext,
) -> Result<Decrypt, Refusal> {
    check_associated(key, &input.associated)?;
    input.padding.check(key)?;
    let version = key.version_to_decrypt_or_verify(input.version)?;
    let stored = key::version(ctx, name, version)?;
    let with = match (key.algorithm, &*stored.material) {
        (Algorithm::Symmetric(cipher), Material::Symmetric(secret)) => With::Symmetric {
            cipher,
            key: if key.derived {
                stored.derive(key, &input.context, cipher.key_bytes())?
            } else {
                Zeroizing::new(secret.0.clone())
            },
            nonce: Vec::new(),
            associated: input.associated.clone(),
        },
        _ => With::Rsa(Arc::clone(&stored.material), input.padding),
    };
    Ok(Decrypt { with, ciphertext: input.bytes.clone() })
}

fn objects(encrypted: &Results<(String, u32)>) -> Results<Object> {
    let object = |encrypted: &Result<(String, u32), String>| {
        let (text, version) = encrypted.as_ref().map_err(Clone::clone)?;
        let mut object = Object::new();
        object.insert("ciphertext".to_owned(), text.as_str().into());
        object.insert("key_version".to_owned(), (*version).into());
        Ok(object)
    };
    encrypted.iter().map(object).collect()
}

pub(super) fn encrypt(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let batch = Batch::of(call)?;
    let name = call.param("name");
    let inputs = batch.each(Plain::read)?;
    let derived = batch.has_contexts()?;
    if KEYS.load(ctx, name)?.is_none() {
        manage::create_to_encrypt(ctx, call, name, derived)?;
    }
    let key = key::usable(ctx, name)?;
    let encrypted = encrypt_all(ctx, name, &key, inputs)?;
    batch.strict_reply(call, objects(&encrypted))
}

pub(super) fn decrypt(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let batch = Batch::of(call)?.always("plaintext", "");
    batch.has_contexts()?;
    let name = call.param("name");
    let key = key::usable(ctx, name)?;
    let inputs =
        batch.each(|item| Ciphertext::read(item, Padding::read(item, "padding_scheme")?))?;
    let decrypted = decrypt_all(ctx, name, &key, &inputs)?;
    let object = |decrypted: &Result<Zeroizing<Vec<u8>>, String>| {
        let decrypted = decrypted.as_ref().map_err(Clone::clone)?;
        let mut object = Object::new();
        object.insert("plaintext".to_owned(), BASE64.encode(decrypted).into());
        Ok(object)
    };
    batch.strict_reply(call, decrypted.iter().map(object).collect())
}

pub(super) fn rewrap(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let batch = Batch::of(call)?;
    batch.has_contexts()?;
    let name = call.param("name");
    let key = key::usable(ctx, name)?;
    let inputs = batch.each(|item| {
        item.check_refused(&NONCE)?;
        item.check_refused(&DECRYPT_PADDING)?;
        Ciphertext::read(item, Padding::Oaep)
    })?;
    let targets = batch
        .each(|item| Ok((item.key_version()?, Padding::read(item, "encrypt_padding_scheme")?)))?;
    let decrypted = decrypt_all(ctx, name, &key, &inputs)?;
    let again =
        inputs.into_iter().zip(targets).zip(decrypted.iter()).map(|((input, target), text)| {
            let (input, (version, padding)) = (input?, target?);
            Ok(Plain {
                text: text.as_ref().map_err(Clone::clone)?.clone(),
                context: input.context,
                associated: input.associated,
                version,
                padding,
            })
        });
    let encrypted = encrypt_all(ctx, name, &key, again.collect())?;
    Ok(batch.warn_of_ignored(call, batch.reply(objects(&encrypted))?))
}

pub(super) fn data_key(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let shown = match call.param("plaintext") {
        "plaintext" => true,
        "wrapped" => false,
        _ => {
            return Err(Refusal::field("plaintext", "must be 'plaintext' or 'wrapped'"));
        }
    };
    let length = match call.fields.integer("bits").unwrap_or(256) {
        128 => 16,
        256 => 32,
        512 => 64,
        _ => return Err(Refusal::field("bits", "must be 128, 256 or 512")),
    };
    let name = call.param("name");
    let key = key::usable(ctx, name)?;
    let mut text = Zeroizing::new(vec![0; length]);
    ctx.txn.fill_random(&mut text);
    let item = Item::Single(&call.fields);
    let plain = Plain {
        text: text.clone(),
        context: item.bytes("context")?,
        associated: item.bytes("associated_data")?,
        version: item.key_version()?,
        padding: Padding::read(&item, "padding_scheme")?,
    };
    let encrypted = encrypt_all(ctx, name, &key, vec![Ok(plain)])?;
    let mut only = objects(&encrypted).pop().ok_or(Refusal::Internal("no result"))?;
    if let (Ok(object), true) = (&mut only, shown) {
        object.insert("plaintext".to_owned(), BASE64.encode(&text).into());
    }
    only.map(Reply::data).map_err(Refusal::Invalid)
}
