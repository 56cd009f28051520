//! Creates, shows, configures, trims and deletes keys.

use super::batch::base64;
use super::key::{self, Algorithm, Event, KEYS, Key, Material, check_deleted, check_name};
use super::{certificates, managed_key, rotation, sign};
use crate::support::input;
use data_encoding::BASE64;
use holdfast_contract::storage::Singleton;
use holdfast_contract::{Call, Context, Fields, Import, Object, Refusal, Reply, Stored, described};
use holdfast_keys::{KeyType, pem};
use holdfast_types::{Date, rfc3339_sortable};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// Minimum `auto_rotate_period` of a transit key in seconds.
const AUTO_ROTATE_S_MIN: u64 = 60 * 60;
/// Lengths of HMAC keys in bytes.
const HMAC_BYTES: std::ops::RangeInclusive<i64> = 32..=512;
/// Maximum number of transit key versions per response or backup. A read shows the latest ones.
pub(super) const SHOWN_MAX: u32 = 1_000;
/// Maximum number of transit key versions deleted per transaction. More take several transactions.
pub(super) const DELETED_AT_ONCE_MAX: u32 = 1_000;

/// Settings of the mount.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Settings {
    /// Encrypting does not create keys.
    disable_upsert: bool,
    /// Clients read back what they set. The cache needs no settings.
    cache_size: u32,
}

impl Stored for Settings {
    const VERSION: u8 = 1;
}

const SETTINGS: Singleton<Settings> = Singleton::new("settings");

pub(super) const IMPORT: Import = Import {
    name: "settings",
    state: |ctx, _| Ok(SETTINGS.load(ctx)?.map(|settings| json!(*settings))),
    put: |ctx, _, data| {
        let given: Described = described(data)?;
        let settings =
            Settings { disable_upsert: given.disable_upsert, cache_size: given.cache_size };
        SETTINGS.store(ctx, &settings)
    },
    remove: |ctx, _| SETTINGS.delete(ctx),
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Described {
    disable_upsert: bool,
    cache_size: u32,
}

pub(super) fn read_keys_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let settings = SETTINGS.draft(ctx)?;
    Ok(Reply::json(json!({ "disable_upsert": settings.disable_upsert })))
}

pub(super) fn write_keys_config(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut settings = SETTINGS.draft(ctx)?;
    settings.disable_upsert = call.fields.boolean("disable_upsert").unwrap_or(false);
    SETTINGS.store(ctx, &settings)?;
    read_keys_config(ctx, call)
}

pub(super) fn read_cache_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let settings = SETTINGS.draft(ctx)?;
    Ok(Reply::json(json!({ "size": settings.cache_size })))
}

pub(super) fn write_cache_config(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut settings = SETTINGS.draft(ctx)?;
    let size = u32::try_from(call.fields.integer("size").unwrap_or(0)).ok();
    let size = size.filter(|size| *size == 0 || *size >= 10);
    settings.cache_size = size.ok_or_else(|| Refusal::field("size", "must be 0 or at least 10"))?;
    SETTINGS.store(ctx, &settings)?;
    read_cache_config(ctx, call)
}

/// The type of a new key.
pub(super) fn algorithm(fields: &Fields) -> Result<Algorithm, Refusal> {
    let text = |name: &str| fields.text(name).unwrap_or_default();
    let name = text("type").to_ascii_lowercase();
    Algorithm::parse(&name, text("parameter_set")).ok_or_else(|| {
        let what = "must be aes256-gcm96, aes128-gcm96, chacha20-poly1305, xchacha20-poly1305, ed25519, ecdsa-p256, ecdsa-p384, ecdsa-p521, rsa-2048, rsa-3072, rsa-4096, hmac, or ml-dsa with parameter_set 44, 65 or 87 (unknown key type)";
        Refusal::field("type", what)
    })
}

/// The settings of a new key, from the request.
pub(super) fn new_key(fields: &Fields) -> Result<Key, Refusal> {
    let flag = |name: &str| fields.boolean(name).unwrap_or(false);
    let mut key = Key::new(algorithm(fields)?);
    key.derived = flag("derived");
    key.convergent = flag("convergent_encryption");
    key.exportable = flag("exportable");
    key.allow_backup = flag("allow_plaintext_backup");
    key.auto_rotate_s = auto_rotate(fields)?.unwrap_or(0);
    let size = fields.integer("key_size").filter(|size| *size != 0);
    if key.algorithm == Algorithm::Hmac {
        let size = Some(size.unwrap_or(32)).filter(|size| HMAC_BYTES.contains(size));
        let size = size.and_then(|size| u32::try_from(size).ok());
        key.key_size = size.ok_or_else(|| Refusal::field("key_size", "must be 32 to 512"))?;
    } else if size.is_some() {
        return Err(Refusal::field("key_size", "is only for the type hmac"));
    }
    key.check()?;
    Ok(key)
}

fn auto_rotate(fields: &Fields) -> Result<Option<u64>, Refusal> {
    let seconds = fields.seconds("auto_rotate_period");
    if seconds.is_some_and(|seconds| (1..AUTO_ROTATE_S_MIN).contains(&seconds)) {
        let what = "must be 0 or at least one hour (auto rotate period must be 0 to disable or at least an hour)";
        return Err(Refusal::field("auto_rotate_period", what));
    }
    Ok(seconds)
}

pub(super) fn create(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let managed = managed_key::requested(ctx, &call.fields)?;
    let (mut key, material) = match managed {
        Some((key, material)) => (key, Some(material)),
        None => (new_key(&call.fields)?, None),
    };
    if let Some(existing) = KEYS.load(ctx, name)? {
        let reply = describe(ctx, name, &existing, &[])?;
        return Ok(reply.warn(format!("key {name} already existed and was not changed")));
    }
    check_name(name)?;
    match material {
        Some(material) => rotation::add_version(ctx, name, &mut key, material),
        None => rotation::rotate_key(ctx, name, &mut key),
    }?;
    describe(ctx, name, &key, &[])
}

/// Creates a key for a request that encrypts with it.
pub(super) fn create_to_encrypt(
    ctx: &mut Context<'_>,
    call: &Call,
    name: &str,
    derived: bool,
) -> Result<(), Refusal> {
    if SETTINGS.draft(ctx)?.disable_upsert {
        return Err(Refusal::Invalid("encryption key not found".to_owned()));
    }
    check_name(name)?;
    let mut key = Key::new(algorithm(&call.fields)?);
    if !key.algorithm.encrypts() {
        return Err(Refusal::field("type", "must be symmetric or RSA, because the key is new"));
    }
    key.derived = derived;
    key.convergent = call.fields.boolean("convergent_encryption").unwrap_or(false);
    key.check()?;
    rotation::rotate_key(ctx, name, &mut key)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let key = KEYS.load(ctx, name)?.ok_or(Refusal::NotFound)?;
    let context = base64(call.fields.text("context").unwrap_or_default())
        .ok_or_else(|| Refusal::field("context", "must be base 64"))?;
    describe(ctx, name, &key, &context)
}

/// The versions that a response contains.
pub(super) fn shown(key: &Key) -> std::ops::RangeInclusive<u32> {
    let first = key.min_decryption.max(key.oldest);
    first.max(key.latest.saturating_sub(SHOWN_MAX - 1))..=key.latest
}

/// Adds a warning to a response with the [`shown`] versions, unless those are all.
pub(super) fn warn_of_older(key: &Key, reply: Reply) -> Reply {
    match *shown(key).start() {
        first if first > key.min_decryption.max(key.oldest) => reply.warn(format!(
            "versions before {first} are omitted, although they are still valid; export them by number"
        )),
        _ => reply,
    }
}

/// The response about a key. The context selects the public keys of a derived key.
pub(super) fn describe(
    ctx: &mut Context<'_>,
    name: &str,
    key: &Key,
    context: &[u8],
) -> Result<Reply, Refusal> {
    let Json::Object(mut data) = json!({
        "name": name,
        "type": key.algorithm.name(),
        "latest_version": key.latest,
        "min_available_version": key.min_available,
        "min_decryption_version": key.min_decryption,
        "min_encryption_version": key.min_encryption,
        "deletion_allowed": key.deletion_allowed,
        "derived": key.derived,
        "exportable": key.exportable,
        "allow_plaintext_backup": key.allow_backup,
        "auto_rotate_period": key.auto_rotate_s,
        "supports_encryption": key.algorithm.encrypts(),
        "supports_decryption": key.algorithm.encrypts(),
        "supports_signing": key.algorithm.signs(),
        "supports_derivation": key.algorithm.derives(),
        "imported_key": key.imported,
        "soft_deleted": key.soft_deleted,
    }) else {
        return Err(Refusal::Internal("key is not an object"));
    };
    let mut add = |name: &str, value: Json| drop(data.insert(name.to_owned(), value));
    if key.key_size > 0 {
        add("key_size", key.key_size.into());
    }
    if let Some(parameters) = key.algorithm.parameters() {
        add("parameter_set", parameters.into());
    }
    if key.imported {
        add("imported_key_allow_rotation", key.allow_rotation.into());
    }
    let event = |event: Event| json!({ "time": rfc3339_sortable(Date::from_unix_ms(event.at_ms)), "version": event.version });
    if let Some(backup) = key.backup {
        add("backup_info", event(backup));
    }
    if let Some(restore) = key.restore {
        add("restore_info", event(restore));
    }
    if key.derived {
        if key.counter_kdf {
            add("kdf", "hmac-sha256-counter".into());
            add("kdf_mode", "hmac-sha256-counter".into());
        } else {
            add("kdf", "hkdf_sha256".into());
        }
        add("convergent_encryption", key.convergent.into());
        if key.convergent {
            add("convergent_encryption_version", key.convergent_version().into());
        }
    }
    let mut versions = Object::new();
    for number in super::lost_versions::without_gaps(ctx, name, shown(key))? {
        let shown = describe_version(ctx, name, key, number, context)?;
        versions.insert(number.to_string(), shown);
    }
    add("keys", Json::Object(versions));
    Ok(warn_of_older(key, Reply::data(data)))
}

fn describe_version(
    ctx: &mut Context<'_>,
    name: &str,
    key: &Key,
    number: u32,
    context: &[u8],
) -> Result<Json, Refusal> {
    let version = key::version(ctx, name, number)?;
    let mut managed = None;
    if let Material::Managed { name, .. } = &*version.material {
        managed = Some(name);
    }
    let (kind, public) = match &*version.material {
        Material::Symmetric(_) => return Ok((version.created_ms / 1000).into()),
        Material::MlDsa { public, .. } => {
            (key.algorithm.name(), (*pem("PUBLIC KEY", public)).clone())
        }
        Material::Pair { public, .. }
        | Material::Public(public)
        | Material::Managed { public, .. } => {
            let text = match public.ed25519_bytes() {
                None => public.spki_pem(),
                Some(bytes) if !key.derived => BASE64.encode(bytes),
                Some(_) if context.is_empty() => String::new(),
                Some(_) => sign::derived_public(key, &version, context)?,
            };
            let kind = match public.key_type() {
                KeyType::EcdsaP256 => "P-256",
                KeyType::EcdsaP384 => "P-384",
                KeyType::EcdsaP521 => "P-521",
                other => other.name(),
            };
            (kind, text)
        }
    };
    let mut shown = json!({
        "name": kind,
        "public_key": public,
        "hybrid_public_key": "",
        "certificate_chain": certificates::chain(&version).trim_end(),
        "creation_time": rfc3339_sortable(Date::from_unix_ms(version.created_ms)),
    });
    if let Some(managed) = managed {
        shown["managed_key_name"] = managed.as_str().into();
    }
    Ok(shown)
}

/// A key that is to be changed.
fn existing(ctx: &mut Context<'_>, name: &str) -> Result<Key, Refusal> {
    let key = KEYS.require(ctx, name, "no existing key with this name")?;
    Ok((*key).clone())
}

fn version_field(fields: &Fields, name: &str, max: u32) -> Result<Option<u32>, Refusal> {
    let Some(number) = fields.integer(name) else {
        return Ok(None);
    };
    let number = u32::try_from(number).ok().filter(|number| *number <= max);
    let what = "must be 0 to the latest version";
    number.map(Some).ok_or_else(|| Refusal::field(name, what))
}

pub(super) fn configure(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let mut key = existing(ctx, name)?;
    check_deleted(&key)?;
    let fields = &call.fields;
    if let Algorithm::Managed(_) = key.algorithm {
        managed_key::check_settings(fields)?;
    }
    if let Some(version) = version_field(fields, "min_decryption_version", key.latest)? {
        key.min_decryption = version.max(1);
    }
    if let Some(version) = version_field(fields, "min_encryption_version", key.latest)? {
        key.min_encryption = version;
    }
    if key.min_encryption > 0 && key.min_encryption < key.min_decryption {
        let what = "must not be lower than min_decryption_version";
        return Err(Refusal::field("min_encryption_version", what));
    }
    if key.min_available > key.min_decryption || key.min_available > key.min_encryption {
        let text = "min_decryption_version and min_encryption_version must not be lower than min_available_version";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    input::flag(fields, "deletion_allowed", &mut key.deletion_allowed);
    // These two cannot be disabled again: somebody may already have a copy of the key.
    key.exportable |= fields.boolean("exportable").unwrap_or(false);
    key.allow_backup |= fields.boolean("allow_plaintext_backup").unwrap_or(false);
    if let Some(seconds) = auto_rotate(fields)? {
        key.auto_rotate_s = seconds;
        let latest = key::version(ctx, name, key.latest)?;
        rotation::schedule(ctx, name, &mut key, latest.created_ms)?;
    }
    KEYS.store(ctx, name, &key)?;
    describe(ctx, name, &key, &[])
}

/// Deletes the records of versions below `end`, as many as fit in a transaction. Returns whether all are deleted.
pub(super) fn delete_versions(
    ctx: &mut Context<'_>,
    name: &str,
    key: &mut Key,
    end: u32,
) -> Result<bool, Refusal> {
    let stop = end.min(key.oldest.saturating_add(DELETED_AT_ONCE_MAX));
    let versions = key::versions(ctx, name);
    for number in key.oldest..stop {
        ctx.txn.delete(&versions.clone().with(number.to_string()))?;
    }
    key.oldest = key.oldest.max(stop);
    Ok(key.oldest >= end)
}

pub(super) fn trim(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let mut key = existing(ctx, name)?;
    let field = "min_available_version";
    let version = version_field(&call.fields, field, key.latest)?
        .ok_or_else(|| Refusal::field(field, "is required"))?;
    if version == 0 || version < key.min_available {
        let what = "must be at least 1 and not lower than before";
        return Err(Refusal::field(field, what));
    }
    if version > key.min_encryption || version > key.min_decryption {
        let what = "must not be higher than min_encryption_version and min_decryption_version; set these first";
        return Err(Refusal::field(field, what));
    }
    key.min_available = version;
    let done = delete_versions(ctx, name, &mut key, version)?;
    KEYS.store(ctx, name, &key)?;
    let mut reply = describe(ctx, name, &key, &[])?;
    reply.again = !done;
    Ok(reply)
}

pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let found = KEYS.require(ctx, name, "could not delete key; not found")?;
    let mut key = (*found).clone();
    if !key.deletion_allowed {
        let text = "deletion is not allowed for this key; set deletion_allowed in its config first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    remove(ctx, name, &mut key)
}

/// Deletes a key with its versions.
pub(super) fn remove(ctx: &mut Context<'_>, name: &str, key: &mut Key) -> Result<Reply, Refusal> {
    let end = key.latest + 1;
    if delete_versions(ctx, name, key, end)? {
        rotation::unschedule(ctx, name, key)?;
        KEYS.delete(ctx, name)?;
        return Ok(Reply::none());
    }
    // The key must not be used while only a part of it exists.
    key.soft_deleted = true;
    KEYS.store(ctx, name, key)?;
    Ok(Reply::again())
}

pub(super) fn soft_delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    mark_deleted(ctx, call, true)
}

pub(super) fn soft_delete_restore(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    mark_deleted(ctx, call, false)
}

fn mark_deleted(ctx: &mut Context<'_>, call: &Call, deleted: bool) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let mut key = existing(ctx, name)?;
    key.soft_deleted = deleted;
    KEYS.store(ctx, name, &key)?;
    describe(ctx, name, &key, &[])
}
