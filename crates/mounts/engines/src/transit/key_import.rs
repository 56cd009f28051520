//! Imports keys that were generated elsewhere, and exports keys to another server without showing them.
//!
//! A wrapped key is an AES-256 key that is encrypted with RSA-OAEP, followed by the key itself, wrapped with AES-KWP
//! (RFC 5649). The mount's own RSA-4096 key is created when it is first read.

use super::batch::base64;
use super::export::{exported, selected};
use super::key::{self, Algorithm, KEYS, Material, Secret, Version, check_name, failed};
use super::{manage, rotation};
use crate::support::input::pem_error;
use crate::support::new_key;
use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrapPadded};
use data_encoding::BASE64;
use holdfast_contract::{Call, Context, MountName, Object, Refusal, Reply};
use holdfast_keys::{Hash, KeyType, PemKind, PrivateKey, PublicKey, pem_block};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The length of an RSA-4096 ciphertext in bytes.
const WRAPPED_AES_BYTES: usize = 512;

pub(super) fn wrapping_name(ctx: &Context<'_>) -> MountName {
    ctx.root().with("wrapping")
}

pub(super) fn wrapping_key(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let name = wrapping_name(ctx);
    let version = match ctx.txn.load::<Version>(&name)? {
        Some(version) => version,
        None => {
            let private = new_key::rsa(ctx, KeyType::Rsa4096, "wrapping".to_owned())?;
            let version = Version {
                created_ms: ctx.txn.date(ctx.stamp_ms()).unix_ms(),
                material: Arc::new(Material::pair(private)?),
                hmac: Secret::default(),
                certificate_chain: Vec::new(),
            };
            ctx.txn.store(&name, &version)?;
            Arc::new(version)
        }
    };
    let public = version.material.public().map(PublicKey::spki_pem);
    Ok(Reply::json(json!({ "public_key": public })))
}

fn hash_of(call: &Call, field: &str) -> Result<Hash, Refusal> {
    let name = call.fields.text(field).unwrap_or_default();
    match name.to_ascii_uppercase().as_str() {
        "" | "SHA256" => Ok(Hash::Sha256),
        "SHA1" => Ok(Hash::Sha1),
        "SHA384" => Ok(Hash::Sha384),
        "SHA512" => Ok(Hash::Sha512),
        _ => Err(Refusal::field(field, "must be SHA1, SHA256, SHA384 or SHA512")),
    }
}

/// The key in a request, and its length.
fn imported(
    ctx: &mut Context<'_>,
    call: &Call,
    algorithm: Algorithm,
) -> Result<(Material, usize), Refusal> {
    let wrong = |field: &str| {
        let what = format!("does not contain a key of type {}", algorithm.name());
        Refusal::field(field, &what)
    };
    let Some(text) = call.fields.text("ciphertext").filter(|text| !text.is_empty()) else {
        let text = call.fields.text("public_key").unwrap_or_default();
        let block = pem_block(text, &[PemKind::PublicKey]).map_err(pem_error("public_key"))?;
        let public = PublicKey::from_spki_der(&block.der)
            .ok()
            .filter(|key| Algorithm::Asymmetric(key.key_type()) == algorithm)
            .ok_or_else(|| wrong("public_key"))?;
        return Ok((Material::Public(public), 0));
    };
    let wrapped = base64(text).ok_or_else(|| Refusal::field("ciphertext", "must be base 64"))?;
    let secret = unwrap(ctx, hash_of(call, "hash_function")?, &wrapped)?;
    let length = secret.len();
    let material = match algorithm {
        Algorithm::Symmetric(cipher) => (length == cipher.key_bytes()).then_some(()),
        Algorithm::Hmac => (32..=512).contains(&length).then_some(()),
        Algorithm::Asymmetric(key_type) => {
            let private = PrivateKey::from_exported_der(&secret).ok();
            let private = private
                .filter(|private| private.key_type() == key_type)
                .ok_or_else(|| wrong("ciphertext"))?;
            return Ok((Material::pair(private)?, length));
        }
        Algorithm::MlDsa(_) | Algorithm::Managed(_) => None,
    };
    material.ok_or_else(|| wrong("ciphertext"))?;
    Ok((Material::Symmetric(Secret(secret.to_vec())), length))
}

fn unwrap(
    ctx: &mut Context<'_>,
    hash: Hash,
    wrapped: &[u8],
) -> Result<Zeroizing<Vec<u8>>, Refusal> {
    let own = ctx.txn.load::<Version>(&wrapping_name(ctx))?;
    let wrong = || Refusal::field("ciphertext", "was not encrypted with this mount's wrapping key");
    let own = own.ok_or_else(wrong)?;
    let private = own.material.private().ok_or_else(wrong)?;
    let (aes_key, secret) = wrapped.split_at_checked(WRAPPED_AES_BYTES).ok_or_else(wrong)?;
    let aes_key = private.decrypt_oaep(hash, aes_key).map_err(|_| wrong())?;
    let aes_key = AesKek::new(&AES_256, &aes_key).map_err(|_| wrong())?;
    let mut buffer = Zeroizing::new(vec![0; secret.len()]);
    let length = aes_key.unwrap_with_padding(secret, &mut buffer).map_err(|_| wrong())?.len();
    buffer.truncate(length);
    Ok(buffer)
}

pub(super) fn import(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    check_name(name)?;
    if KEYS.load(ctx, name)?.is_some() {
        let text = "a key with this name already exists; add a version with import_version";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let mut key = manage::new_key(&call.fields)?;
    if key.convergent {
        // The nonce would depend on a key that others may also use in another way.
        let what = "is not possible for imported keys";
        return Err(Refusal::field("convergent_encryption", what));
    }
    key.imported = true;
    key.allow_rotation = call.fields.boolean("allow_rotation").unwrap_or(false);
    if key.auto_rotate_s > 0 && !key.allow_rotation {
        return Err(Refusal::field("auto_rotate_period", "requires allow_rotation=true"));
    }
    let (material, length) = imported(ctx, call, key.algorithm)?;
    if key.derived && matches!(material, Material::Public(_)) {
        return Err(Refusal::field("derived", "requires the private key"));
    }
    if key.algorithm == Algorithm::Hmac {
        key.key_size = u32::try_from(length).unwrap_or_default();
    }
    rotation::add_version(ctx, name, &mut key, material)?;
    Ok(Reply::none())
}

pub(super) fn import_version(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let mut key = (*key::usable(ctx, name)?).clone();
    if !key.imported {
        return Err(Refusal::Invalid("the key was not imported".to_owned()));
    }
    let (material, length) = imported(ctx, call, key.algorithm)?;
    let requested = call.fields.integer("version").filter(|version| *version != 0);
    let number = requested.map_or(Some(key.latest), |version| u32::try_from(version).ok());
    let number = number
        .filter(|number| (key.oldest..=key.latest).contains(number))
        .ok_or_else(|| Refusal::field("version", "does not exist"))?;
    // The private key of a version that has only the public one.
    let version = key::version(ctx, name, number)?;
    if matches!(&*version.material, Material::Public(_))
        && material.private().is_some()
        && version.material.public() == material.public()
    {
        let mut version = (*version).clone();
        version.material = Arc::new(material);
        let place = key::versions(ctx, name).with(number.to_string());
        ctx.txn.store(&place, &version)?;
        return Ok(Reply::none());
    }
    if requested.is_some() {
        let what = "must have only a public key, which belongs to the imported private key";
        return Err(Refusal::field("version", what));
    }
    if key.derived && matches!(material, Material::Public(_)) {
        return Err(Refusal::field("public_key", "is not possible for derived keys"));
    }
    if key.algorithm == Algorithm::Hmac {
        key.key_size = u32::try_from(length).unwrap_or_default();
    }
    rotation::add_version(ctx, name, &mut key, material)?;
    Ok(Reply::none())
}

/// Exports a key, encrypted for the wrapping key of another server, which was imported here as a public key.
pub(super) fn export_wrapped(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let hash = hash_of(call, "hash")?;
    let destination = call.param("destination");
    let target = key::usable(ctx, destination)?;
    let target = key::version(ctx, destination, target.latest)?;
    let public = target
        .material
        .public()
        .filter(|public| public.key_type().rsa_bits().is_some())
        .ok_or_else(|| Refusal::field("destination", "must be an RSA key"))?;
    let name = call.param("source");
    let source = key::usable(ctx, name)?;
    if !source.exportable {
        return Err(Refusal::Invalid("the source key is not exportable".to_owned()));
    }
    let mut keys = Object::new();
    for number in
        super::lost_versions::without_gaps(ctx, name, selected(&source, call.param("version"))?)?
    {
        let version = key::version(ctx, name, number)?;
        let secret = match &*version.material {
            Material::Symmetric(secret) => &secret.0,
            other => match other.private() {
                Some(private) => private.pkcs8_der(),
                None => return Err(Refusal::field("source", "has no private key to export")),
            },
        };
        let mut aes_key = Zeroizing::new([0; 32]);
        ctx.txn.fill_random(&mut *aes_key);
        let mut wrapped = public.encrypt_oaep(hash, &*aes_key).map_err(failed)?;
        let library = || Refusal::Internal("key cannot be wrapped");
        let aes_key = AesKek::new(&AES_256, &*aes_key).map_err(|_| library())?;
        let mut buffer = vec![0; secret.len() + 16];
        let done = aes_key.wrap_with_padding(secret, &mut buffer).map_err(|_| library())?;
        wrapped.extend_from_slice(done);
        keys.insert(number.to_string(), BASE64.encode(&wrapped).into());
    }
    Ok(exported(call, name, &source, &keys))
}
