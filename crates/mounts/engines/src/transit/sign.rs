//! Signatures and HMACs.

use super::batch::{Batch, Item, SIGNATURE_CONTEXT, base64, split};
use super::key::{self, Algorithm, Key, Material, Version, failed};
use super::managed_key;
use super::work::{self, Task, item};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use holdfast_contract::{Call, Context, Object, Refusal, Reply};
use holdfast_keys::der::{ecdsa_to_asn1, ecdsa_to_fixed};
use holdfast_keys::{Hash, KeyError, KeyType, PrivateKey, RsaPadding, Scheme};
use std::sync::Arc;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// The estimated time of a signature or RSA decryption, in microseconds.
pub(super) const fn cost_us(key_type: KeyType) -> u64 {
    match key_type {
        KeyType::Ed25519 => 100,
        KeyType::EcdsaP256 => 200,
        KeyType::EcdsaP384 => 800,
        KeyType::EcdsaP521 => 1_500,
        KeyType::Rsa2048 => 1_000,
        KeyType::Rsa3072 => 2_500,
        KeyType::Rsa4096 => 5_000,
    }
}

/// The estimated time to verify a signature or to sign with ML-DSA, in microseconds.
const OTHER_US: u64 = 500;

/// How many times longer an RSA signature takes with `hash_algorithm=none`.
const RAW_FACTOR: u64 = 30;

/// The length of the salt of RSA-PSS.
#[derive(Clone, Copy)]
enum Salt {
    /// The longest possible to sign. To verify, each length in common use.
    Auto,
    Hash,
    Bytes(usize),
}

/// How to sign or verify all items of a request.
#[derive(Clone, Copy)]
struct Options {
    /// `None` to sign the input as it is.
    hash: Option<Hash>,
    prehashed: bool,
    /// PKCS#1 v1.5 instead of PSS.
    pkcs1: bool,
    /// Signatures as in JWS instead of ASN.1.
    jws: bool,
    salt: Salt,
}

fn hash_name(call: &Call) -> &str {
    let mut names = vec![call.param("urlalgorithm")];
    names.extend(call.fields.text("hash_algorithm"));
    names.extend(call.fields.text("algorithm"));
    names.into_iter().find(|name| !name.is_empty()).unwrap_or("sha2-256")
}

/// The hash function of a request.
pub(crate) fn hash_of(call: &Call) -> Result<Hash, Refusal> {
    let what = "must be sha1, sha2-224, sha2-256, sha2-384, sha2-512, sha3-224, sha3-256, sha3-384 or sha3-512 (invalid hash algorithm)";
    Hash::from_name(hash_name(call)).ok_or_else(|| Refusal::field("hash_algorithm", what))
}

impl Options {
    fn read(call: &Call, key: &Key) -> Result<Self, Refusal> {
        let text = |name: &str| call.fields.text(name).unwrap_or_default();
        let prehashed = call.fields.boolean("prehashed").unwrap_or(false);
        let hash = match hash_name(call) {
            "none" if prehashed && text("signature_algorithm") == "pkcs1v15" => None,
            "none" => {
                let text = "hash_algorithm=none requires both prehashed=true and signature_algorithm=pkcs1v15";
                return Err(Refusal::Invalid(text.to_owned()));
            }
            _ => Some(hash_of(call)?),
        };
        let may_be_rsa = match key.algorithm {
            Algorithm::Asymmetric(KeyType::Ed25519) | Algorithm::MlDsa(_) => false,
            Algorithm::Asymmetric(kind) => kind.curve_bytes().is_none(),
            _ => true,
        };
        Ok(Self {
            hash,
            prehashed,
            pkcs1: match text("signature_algorithm") {
                "" | "pss" => false,
                "pkcs1v15" => true,
                // Only RSA has a padding. Spring Vault sends the name of the hash function for ECDSA.
                _ if !may_be_rsa => false,
                _ => {
                    return Err(Refusal::field("signature_algorithm", "must be pss or pkcs1v15"));
                }
            },
            jws: match text("marshaling_algorithm") {
                "" | "asn1" => false,
                "jws" => true,
                _ => {
                    return Err(Refusal::field("marshaling_algorithm", "must be asn1 or jws"));
                }
            },
            salt: match text("salt_length").to_ascii_lowercase().as_str() {
                // Vault also accepts the numbers that Go uses for these two.
                "" | "auto" | "0" => Salt::Auto,
                "hash" | "-1" => Salt::Hash,
                length => Salt::Bytes(length.parse().map_err(|_| {
                    let what = "must be auto, hash or a number of bytes";
                    Refusal::field("salt_length", what)
                })?),
            },
        })
    }

    /// The options for one input. An ECDSA signature does not name its hash function, so a digest
    /// only needs the length of any.
    fn for_input(mut self, material: &Material, input: &[u8]) -> Self {
        if self.prehashed && is_ecdsa(material) {
            self.hash = Some(Hash::with_length(input.len()).unwrap_or(Hash::Sha256));
        }
        self
    }

    fn scheme(self, hash: Hash, salt_length: Option<usize>) -> Scheme {
        Scheme {
            hash,
            prehashed: self.prehashed,
            padding: if self.pkcs1 {
                RsaPadding::Pkcs1v15
            } else {
                RsaPadding::Pss { salt_length }
            },
        }
    }

    /// The schemes with which a signature may have been made. The first one is for new signatures.
    /// Empty for RSA without a hash function.
    fn schemes(self, material: &Material) -> Vec<Scheme> {
        let Some(hash) = self.hash else {
            return Vec::new();
        };
        let key_type = material.public().map(holdfast_keys::PublicKey::key_type);
        let longest = key_type.and_then(|key_type| key_type.pss_salt_max(hash));
        match (self.salt, longest) {
            (Salt::Auto, Some(longest)) if !self.pkcs1 => {
                let mut lengths = vec![longest, hash.length()];
                lengths.extend([0, 20, 32, 48, 64].iter().filter(|length| **length < longest));
                lengths.into_iter().map(|length| self.scheme(hash, Some(length))).collect()
            }
            (Salt::Bytes(length), _) => vec![self.scheme(hash, Some(length))],
            _ => vec![self.scheme(hash, None)],
        }
    }

    fn encode(self, signature: &[u8], material: &Material) -> Result<String, String> {
        if !self.jws {
            return Ok(BASE64.encode(signature));
        }
        match material.public().map(holdfast_keys::PublicKey::key_type) {
            Some(curve) if curve.curve_bytes().is_some() => {
                let fixed = ecdsa_to_fixed(curve, signature).map_err(|why| why.to_string())?;
                Ok(BASE64URL_NOPAD.encode(&fixed))
            }
            _ => Ok(BASE64URL_NOPAD.encode(signature)),
        }
    }

    /// A signature in the form that the library verifies. `None` if it cannot be valid.
    fn decode(self, text: &str, material: &Material) -> Result<Option<Vec<u8>>, Refusal> {
        let wrong = || Refusal::field("signature", "has the wrong encoding after the version");
        if !self.jws {
            let signature = base64(text).ok_or_else(wrong)?;
            if is_ecdsa(material) && signature.first() != Some(&0x30) {
                let what = "is not an ASN.1 sequence (supplied signature is invalid)";
                return Err(Refusal::field("signature", what));
            }
            return Ok(Some(signature.to_vec()));
        }
        let signature = BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_| wrong())?;
        Ok(match material.public().map(holdfast_keys::PublicKey::key_type) {
            Some(curve) if curve.curve_bytes().is_some() => ecdsa_to_asn1(curve, &signature),
            _ => Some(signature),
        })
    }
}

fn is_ecdsa(material: &Material) -> bool {
    material.public().is_some_and(|public| public.key_type().curve_bytes().is_some())
}

/// The key of a version, or the one that is derived for a context.
fn material(key: &Key, version: &Version, context: &[u8]) -> Result<Arc<Material>, Refusal> {
    if !key.derived {
        return Ok(Arc::clone(&version.material));
    }
    let derived = version.derive(key, context, 32)?;
    let mut seed = Zeroizing::new([0; 32]);
    seed.copy_from_slice(&derived);
    let private = PrivateKey::from_ed25519_seed(&seed).map_err(failed)?;
    Ok(Arc::new(Material::pair(private)?))
}

/// The public key for a context, in base 64.
pub(super) fn derived_public(
    key: &Key,
    version: &Version,
    context: &[u8],
) -> Result<String, Refusal> {
    let material = material(key, version, context)?;
    let public = material.public().and_then(holdfast_keys::PublicKey::ed25519_bytes);
    Ok(BASE64.encode(public.unwrap_or_default()))
}

#[derive(Clone, PartialEq)]
struct Sign {
    material: Arc<Material>,
    /// `None` for RSA without a hash function.
    scheme: Option<Scheme>,
    message: Zeroizing<Vec<u8>>,
    version: u32,
}

impl Task for Sign {
    type Output = Zeroizing<Vec<u8>>;

    fn cost_us(&self) -> u64 {
        let public = self.material.public();
        let factor = if self.scheme.is_none() { RAW_FACTOR } else { 1 };
        public.map_or(OTHER_US, |public| factor * cost_us(public.key_type()))
    }

    fn run(&self) -> Result<Self::Output, String> {
        let signature = match &*self.material {
            Material::Pair { private, .. } => match self.scheme {
                Some(scheme) => private.sign(scheme, &self.message),
                None => private.sign_raw(&self.message),
            },
            Material::MlDsa { key, .. } => key.sign(&self.message),
            Material::Public(_) | Material::Symmetric(_) | Material::Managed { .. } => {
                return Err("the key version has no private key".to_owned());
            }
        };
        let signature = signature.map_err(explained)?;
        Ok(Zeroizing::new(signature))
    }
}

#[derive(Clone, PartialEq)]
struct Signed {
    material: Arc<Material>,
    schemes: Vec<Scheme>,
    message: Zeroizing<Vec<u8>>,
    signature: Vec<u8>,
}

/// A signature to verify, or an HMAC that was verified.
#[derive(Clone, PartialEq)]
enum Verify {
    Known(bool),
    Signature(Signed),
}

impl Task for Verify {
    type Output = bool;

    fn cost_us(&self) -> u64 {
        match self {
            Self::Known(_) => 0,
            Self::Signature(signed) if signed.schemes.is_empty() => 10 * OTHER_US,
            Self::Signature(_) => OTHER_US,
        }
    }

    fn run(&self) -> Result<bool, String> {
        let signed = match self {
            Self::Known(valid) => return Ok(*valid),
            Self::Signature(signed) => signed,
        };
        match &*signed.material {
            Material::Pair { public, .. }
            | Material::Public(public)
            | Material::Managed { public, .. } => {
                if signed.schemes.is_empty() {
                    let valid = public.verify_raw(&signed.message, &signed.signature);
                    return valid.map_err(|why| why.to_string());
                }
                for scheme in &signed.schemes {
                    let valid = public.verify(*scheme, &signed.message, &signed.signature);
                    if valid.map_err(explained)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Material::MlDsa { key, public } => {
                let key_type = key.key_type();
                Ok(key_type.verify(public, &signed.message, &signed.signature))
            }
            Material::Symmetric(_) => Err("the key version cannot verify signatures".to_owned()),
        }
    }
}

fn explained(why: KeyError) -> String {
    let advice = match why {
        KeyError::UnsupportedScheme => {
            "; unlike Vault, Holdfast has no RSA with sha1 or sha3-224: use sha2-256"
        }
        KeyError::HashLength => {
            "; unlike Vault, Holdfast checks that for ECDSA too: send a digest, or leave out prehashed"
        }
        _ => "",
    };
    format!("{why}{advice}")
}

fn check_type(key: &Key, options: Options) -> Result<(), Refusal> {
    // These would sign the digest as a message, which no verifier of Ed25519ph or HashML-DSA accepts.
    if options.prehashed
        && matches!(key.algorithm, Algorithm::Asymmetric(KeyType::Ed25519) | Algorithm::MlDsa(_))
    {
        let what = "is only for RSA and ECDSA keys; leave it out to use the input as the message";
        return Err(Refusal::field("prehashed", what));
    }
    if key.algorithm.signs() {
        return Ok(());
    }
    let kind = key.algorithm.name();
    let text = format!("keys of type {kind} cannot sign: key type {kind} does not support signing");
    Err(Refusal::Invalid(text))
}

pub(super) fn sign(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let batch = Batch::of(call)?.always("key_version", 0);
    let name = call.param("name");
    let key = key::usable_for(ctx, name, "signing")?;
    let options = Options::read(call, &key)?;
    check_type(&key, options)?;
    // Vault reads the version from the request, not from the items.
    let for_all = Item::Single(&call.fields).key_version()?;
    let tasks = batch.each(|item| {
        item.check_refused(&SIGNATURE_CONTEXT)?;
        let own = item.key_version()?;
        let version = key.version_to_use(if own == 0 { for_all } else { own })?;
        let stored = key::version(ctx, name, version)?;
        let material = material(&key, &stored, &item.bytes("context")?)?;
        let message = item.required_bytes("input")?;
        let options = options.for_input(&material, &message);
        let scheme = match (key.algorithm, options.salt) {
            // Certified modules accept no salt that is longer than the hash.
            (Algorithm::Managed(_), Salt::Auto) => {
                options.hash.map(|hash| options.scheme(hash, None))
            }
            _ => options.schemes(&material).first().copied(),
        };
        Ok(Sign { scheme, material, message, version })
    })?;
    let tasks = Arc::new(tasks);
    let signatures = match key.algorithm {
        Algorithm::Managed(_) => managed_key::run(ctx, &tasks, |ctx, task| {
            let what = "must not be none for a key in a hardware security module";
            let scheme = task.scheme.ok_or_else(|| Refusal::field("hash_algorithm", what))?;
            managed_key::of(ctx, &task.material)?.to_sign(scheme, &task.message)
        }),
        _ => work::run(ctx, &tasks),
    }?;
    let objects = tasks.iter().zip(signatures.iter()).map(|(task, signature)| {
        let task = task.as_ref().map_err(Clone::clone)?;
        let signature = signature.as_ref().map_err(Clone::clone)?;
        let signature = options.encode(signature, &task.material)?;
        let mut object = Object::new();
        let text = format!("vault:v{}:{signature}", task.version);
        object.insert("signature".to_owned(), text.into());
        object.insert("key_version".to_owned(), task.version.into());
        let public = task.material.public().filter(|_| key.derived);
        if let Some(public) = public.and_then(holdfast_keys::PublicKey::ed25519_bytes) {
            let name = if batch.is_list { "publickey" } else { "public_key" };
            object.insert(name.to_owned(), BASE64.encode(public).into());
        }
        Ok(object)
    });
    batch.reply(objects.collect())
}

pub(super) fn verify(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let batch = Batch::of(call)?.always("valid", false);
    let name = call.param("name");
    let key = key::usable_for(ctx, name, "signature verification")?;
    let options = Options::read(call, &key)?;
    let tasks = batch.each(|item| {
        let (signature, hmac) = (item.text("signature")?, item.text("hmac")?);
        match (signature, hmac) {
            (Some(signature), None) => to_verify(ctx, name, &key, options, item, signature),
            (None, Some(hmac)) => {
                verify_hmac(ctx, name, &key, hash_of(call)?, item, hmac).map(Verify::Known)
            }
            _ => Err(Refusal::field(
                "signature",
                "or `hmac` is required, but not both; unlike Vault, Holdfast does not ignore one of them",
            )),
        }
    })?;
    let valid = work::run(ctx, &Arc::new(tasks))?;
    let object = |valid: &Result<bool, String>| {
        let mut object = Object::new();
        object.insert("valid".to_owned(), valid.clone()?.into());
        Ok(object)
    };
    batch.reply(valid.iter().map(object).collect())
}

fn to_verify(
    ctx: &mut Context<'_>,
    name: &str,
    key: &Key,
    options: Options,
    item: &Item<'_>,
    signature: &str,
) -> Result<Verify, Refusal> {
    check_type(key, options)?;
    item.check_refused(&SIGNATURE_CONTEXT)?;
    let (version, text) = split("signature", signature)?;
    let stored = key::version(ctx, name, key.version_to_decrypt_or_verify(version)?)?;
    let material = material(key, &stored, &item.bytes("context")?)?;
    let message = item.required_bytes("input")?;
    let Some(signature) = options.decode(text, &material)? else {
        return Ok(Verify::Known(false));
    };
    Ok(Verify::Signature(Signed {
        schemes: options.for_input(&material, &message).schemes(&material),
        material,
        message,
        signature,
    }))
}

fn check_hmac(key: &Key) -> Result<(), Refusal> {
    if !matches!(key.algorithm, Algorithm::Managed(_)) {
        return Ok(());
    }
    let text = "keys in hardware security modules cannot create HMACs; use a key of type hmac";
    Err(Refusal::Invalid(text.to_owned()))
}

fn verify_hmac(
    ctx: &mut Context<'_>,
    name: &str,
    key: &Key,
    hash: Hash,
    item: &Item<'_>,
    hmac: &str,
) -> Result<bool, Refusal> {
    check_hmac(key)?;
    let (version, text) = split("HMAC to verify", hmac)?;
    let stored = key::version(ctx, name, key.version_to_decrypt_or_verify(version)?)?;
    let given = base64(text).ok_or_else(|| Refusal::field("hmac", "must be base 64"))?;
    let own = hash.hmac(stored.hmac_key(), &item.required_bytes("input")?);
    Ok(own.ct_eq(&given).into())
}

pub(super) fn hmac(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let batch = Batch::of(call)?.always("valid", false);
    let name = call.param("name");
    let hash = hash_of(call)?;
    let key = key::usable(ctx, name)?;
    check_hmac(&key)?;
    let version = key.version_to_use(Item::Single(&call.fields).key_version()?)?;
    let stored = key::version(ctx, name, version)?;
    let mut results = Vec::with_capacity(batch.items.len());
    for one in &batch.items {
        let input = item(one.required_bytes("input"))?;
        results.push(input.map(|input| {
            let mac = BASE64.encode(&hash.hmac(stored.hmac_key(), &input));
            let mut object = Object::new();
            object.insert("hmac".to_owned(), format!("vault:v{version}:{mac}").into());
            object
        }));
    }
    batch.reply(results)
}
