//! Backup and restore, in Vault's format: keys can be moved between Vault and Holdfast in both directions.

use super::cipher::Cipher;
use super::key::{
    self, Algorithm, Event, KEYS, Key, Material, Secret, Version, check_name, go_ed25519_key,
};
use super::lost_versions;
use super::manage::{self, SHOWN_MAX};
use super::{decimal, rotation};
use data_encoding::BASE64;
use holdfast_contract::{Call, Context, FormatGate, Object, Refusal, Reply};
use holdfast_keys::der::{read_integers, write_integers};
use holdfast_keys::{KeyType, PrivateKey, PublicKey};
use holdfast_types::{Date, rfc3339_sortable};
use serde_json::{Number, Value as Json, json};
use std::sync::Arc;
use zeroize::Zeroizing;

const NANOSECONDS: u64 = 1_000_000_000;
/// The `SubjectPublicKeyInfo` of an Ed25519 key, up to the key itself (RFC 8410).
const ED25519_SPKI: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

/// The number of an algorithm in Vault's storage format.
const fn type_number(algorithm: Algorithm) -> Option<u64> {
    Some(match algorithm {
        Algorithm::Symmetric(Cipher::Aes256Gcm) => 0,
        Algorithm::Asymmetric(KeyType::EcdsaP256) => 1,
        Algorithm::Asymmetric(KeyType::Ed25519) => 2,
        Algorithm::Asymmetric(KeyType::Rsa2048) => 3,
        Algorithm::Asymmetric(KeyType::Rsa4096) => 4,
        Algorithm::Symmetric(Cipher::ChaCha20Poly1305) => 5,
        Algorithm::Asymmetric(KeyType::EcdsaP384) => 6,
        Algorithm::Asymmetric(KeyType::EcdsaP521) => 7,
        Algorithm::Symmetric(Cipher::Aes128Gcm) => 8,
        Algorithm::Asymmetric(KeyType::Rsa3072) => 9,
        // OpenBao uses 10 for HMAC, and 11 for XChaCha20.
        Algorithm::Hmac | Algorithm::Symmetric(Cipher::XChaCha20Poly1305) => 11,
        Algorithm::MlDsa(_) | Algorithm::Managed(_) => return None,
    })
}

fn algorithm(number: u64, key_size: u32) -> Option<Algorithm> {
    let known = [
        Algorithm::Symmetric(Cipher::Aes256Gcm),
        Algorithm::Symmetric(Cipher::Aes128Gcm),
        Algorithm::Symmetric(Cipher::ChaCha20Poly1305),
    ];
    let asymmetric = KeyType::ALL.into_iter().map(Algorithm::Asymmetric);
    match number {
        10 => Some(Algorithm::Hmac),
        11 if key_size > 0 => Some(Algorithm::Hmac),
        11 => Some(Algorithm::Symmetric(Cipher::XChaCha20Poly1305)),
        _ => known
            .into_iter()
            .chain(asymmetric)
            .find(|algorithm| type_number(*algorithm) == Some(number)),
    }
}

/// A response with status 500. Vault refuses these requests with 500, and callers of hvac catch the
/// exception of that status.
fn server_error(text: &str) -> Reply {
    Reply { status: Some(500), ..Reply::bare(json!({ "errors": [text] })) }
}

pub(super) fn backup(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let mut key = (*key::usable(ctx, name)?).clone();
    let invalid = |text: &str| Err(Refusal::Invalid(text.to_owned()));
    if !key.exportable || !key.allow_backup {
        let missing = if key.exportable { "plaintext backup" } else { "exporting" };
        return Ok(server_error(&format!(
            "the key's config does not allow exportable and allow_plaintext_backup: {missing} is disallowed on the policy"
        )));
    }
    let Some(number) = type_number(key.algorithm) else {
        return invalid("this type of key has no backup format");
    };
    if key.latest - key.oldest >= SHOWN_MAX {
        return invalid("the key has more than 1,000 versions; trim it first");
    }
    key.backup = Some(rotation::event(ctx, &key));
    KEYS.store(ctx, name, &key)?;

    let (keys, archive) = entries(ctx, name, &key)?;
    let event = key
        .backup
        .map(|event| json!({ "time": rfc3339_sortable(Date::from_unix_ms(event.at_ms)), "version": event.version }));
    let text = Zeroizing::new(
        json!({
            "policy": {
                "name": name,
                "keys": keys,
                "key_size": key.key_size,
                "derived": key.derived,
                "kdf": u8::from(key.derived && !key.counter_kdf),
                "convergent_encryption": key.convergent,
                "exportable": key.exportable,
                "min_decryption_version": key.min_decryption,
                "min_encryption_version": key.min_encryption,
                "latest_version": key.latest,
                "archive_version": key.latest,
                "archive_min_version": key.min_available,
                "min_available_version": key.min_available,
                "deletion_allowed": key.deletion_allowed,
                "convergent_version": key.convergent_version(),
                "type": number,
                "backup_info": event,
                "restore_info": null,
                "allow_plaintext_backup": key.allow_backup,
                "version_template": "",
                "storage_prefix": "",
                "auto_rotate_period": key.auto_rotate_s.saturating_mul(NANOSECONDS),
                "Imported": key.imported,
                "AllowImportedKeyRotation": key.allow_rotation,
            },
            "archived_keys": { "keys": archive },
        })
        .to_string(),
    );
    Ok(Reply::json(json!({ "backup": BASE64.encode(text.as_bytes()) })))
}

/// The versions that the policy lists, and those of the archive.
fn entries(ctx: &mut Context<'_>, name: &str, key: &Key) -> Result<(Object, Vec<Json>), Refusal> {
    let mut keys = Object::new();
    // The position in the archive is the version, minus the lowest one that is available.
    let mut archive = vec![entry(None)?; usize::from(key.min_available == 0)];
    for number in key.oldest..=key.latest {
        if lost_versions::is_gap(ctx, name, number)? {
            archive.push(entry(None)?);
            continue;
        }
        let mut entry = entry(Some(&*key::version(ctx, name, number)?))?;
        if number <= key.convergent_2_until {
            entry["convergent_version"] = 2.into();
        }
        if number >= key.min_decryption {
            keys.insert(number.to_string(), entry.clone());
        }
        archive.push(entry);
    }
    Ok((keys, archive))
}

/// Go's JSON for a large number.
fn number(bytes: &[u8]) -> Result<Json, Refusal> {
    let number = decimal::format(bytes)
        .parse::<Number>()
        .map_err(|_| Refusal::Internal("invalid decimal number"))?;
    Ok(Json::Number(number))
}

/// A version in Vault's format.
fn entry(version: Option<&Version>) -> Result<Json, Refusal> {
    let mut entry = json!({
        "key": null,
        "hmac_key": null,
        "time": "0001-01-01T00:00:00Z",
        "ec_x": null,
        "ec_y": null,
        "ec_d": null,
        "rsa_key": null,
        "rsa_public_key": null,
        "public_key": "",
        "convergent_version": 0,
        "creation_time": 0,
        "certificate_chain": null,
    });
    let Some(version) = version else {
        return Ok(entry);
    };
    entry["time"] = rfc3339_sortable(Date::from_unix_ms(version.created_ms)).into();
    entry["creation_time"] = (version.created_ms / 1000).into();
    entry["hmac_key"] = BASE64.encode(version.hmac_key()).into();
    if !version.certificate_chain.is_empty() {
        let chain = version.certificate_chain.iter();
        entry["certificate_chain"] = chain.map(|der| BASE64.encode(der)).collect();
    }
    add_material(&mut entry, &version.material)?;
    Ok(entry)
}

/// Adds the key of a version to its entry.
fn add_material(entry: &mut Json, material: &Material) -> Result<(), Refusal> {
    let wrong = || Refusal::Internal("stored key is invalid");
    if let Material::Symmetric(secret) = material {
        entry["key"] = BASE64.encode(&secret.0).into();
        // Only convergent keys use it.
        entry["convergent_version"] = 3.into();
    }
    let Some(public) = material.public() else {
        return Ok(());
    };
    if let Some(bytes) = public.ed25519_bytes() {
        entry["public_key"] = BASE64.encode(bytes).into();
        if let Some(key) = go_ed25519_key(material) {
            entry["key"] = BASE64.encode(&key).into();
        }
    } else if let Some(size) = public.key_type().curve_bytes() {
        entry["public_key"] = public.spki_pem().into();
        let der = public.spki_der();
        let point = der.len().checked_sub(2 * size).ok_or_else(wrong)?;
        let (x, y) = der[point..].split_at(size);
        entry["ec_x"] = number(x)?;
        entry["ec_y"] = number(y)?;
        if let Some(private) = material.private() {
            entry["ec_d"] = number(&private.ecdsa_number().map_err(key::failed)?)?;
        }
    } else if let Some(private) = material.private() {
        let der = private.traditional_der().map_err(key::failed)?;
        let numbers: Vec<Json> = read_integers(&der)
            .filter(|numbers| numbers.len() == 9)
            .ok_or_else(wrong)?
            .into_iter()
            .map(number)
            .collect::<Result<_, _>>()?;
        entry["rsa_key"] = json!({
            "N": numbers[1],
            "E": numbers[2],
            "D": numbers[3],
            "Primes": [numbers[4], numbers[5]],
            "Precomputed": { "Dp": numbers[6], "Dq": numbers[7], "Qinv": numbers[8], "CRTValues": [] },
        });
    } else {
        let der = public.rsa_pkcs1().map_err(key::failed)?;
        let numbers = read_integers(&der).filter(|numbers| numbers.len() == 2).ok_or_else(wrong)?;
        entry["rsa_public_key"] = json!({ "N": number(numbers[0])?, "E": number(numbers[1])? });
    }
    Ok(())
}

fn invalid() -> Refusal {
    Refusal::field("backup", "must be the output of the backup path of Holdfast, Vault or OpenBao")
}

pub(super) fn restore(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let text = call.fields.text("backup").unwrap_or_default();
    let text = super::batch::base64(text).ok_or_else(invalid)?;
    // The parser's error is discarded, because it may quote the keys.
    let parsed: Json = serde_json::from_slice(&text).map_err(|_| invalid())?;
    let policy = &parsed["policy"];
    let name = match call.param("name") {
        "" => policy["name"].as_str().ok_or_else(invalid)?,
        name => name,
    };
    check_name(name)?;
    let mut key = settings(policy)?;
    if key.latest - key.oldest >= SHOWN_MAX {
        return Err(invalid());
    }
    let archive = parsed["archived_keys"]["keys"].as_array();
    let (mut versions, mut reply) = (Vec::new(), Reply::none());
    let (gap, mut last_gap) = (entry(None)?, None);
    for number in key.oldest..=key.latest {
        let archived = archive.and_then(|archive| {
            let position = usize::try_from(number - key.min_available).ok()?;
            archive.get(position)
        });
        let stored = policy["keys"].get(number.to_string()).or(archived).ok_or_else(invalid)?;
        if number < key.latest && *stored == gap {
            last_gap = Some(number);
            continue;
        }
        if key.convergent && policy["convergent_version"] == 2 && stored["convergent_version"] != 3
        {
            key.convergent_2_until = number;
        }
        let mut version = read_version(key.algorithm, stored)?;
        if !version.certificate_chain.is_empty()
            && !ctx.txn.supports(FormatGate::TRANSIT_CERTIFICATE_CHAINS)?
        {
            version.certificate_chain.clear();
            reply.warnings = vec![
                "Certificate chains were not restored; they need an upgrade of all nodes."
                    .to_owned(),
            ];
        }
        versions.push((number, version));
    }
    if let Some(existing) = KEYS.load(ctx, name)? {
        if !call.fields.boolean("force").unwrap_or(false) {
            let text = "a key with this name already exists; force=true replaces it";
            return Ok(server_error(text));
        }
        let removed = manage::remove(ctx, name, &mut (*existing).clone())?;
        if removed.again {
            return Ok(removed);
        }
    }
    let created_ms = versions.last().map_or(0, |(_, latest)| latest.created_ms);
    for (number, version) in &versions {
        let place = key::versions(ctx, name).with(number.to_string());
        ctx.txn.store(&place, version)?;
    }
    last_gap.map(|number| lost_versions::note(ctx, name, number)).transpose()?;
    key.restore = Some(rotation::event(ctx, &key));
    rotation::schedule(ctx, name, &mut key, created_ms)?;
    KEYS.store(ctx, name, &key)?;
    Ok(reply)
}

/// The settings of a key in a backup.
pub(super) fn settings(policy: &Json) -> Result<Key, Refusal> {
    let number = |name: &str| policy[name].as_u64().unwrap_or(0);
    let version = |name: &str| u32::try_from(number(name)).map_err(|_| invalid());
    let flag = |name: &str| policy[name].as_bool().unwrap_or(false);
    let key_size = version("key_size")?;
    let kind = policy["type"].as_u64().ok_or_else(invalid)?;
    let algorithm = algorithm(kind, key_size).ok_or_else(invalid)?;
    let mut key = Key::new(algorithm);
    key.derived = flag("derived");
    key.convergent = flag("convergent_encryption");
    key.exportable = flag("exportable");
    key.allow_backup = flag("allow_plaintext_backup");
    key.deletion_allowed = flag("deletion_allowed");
    key.imported = flag("Imported");
    key.allow_rotation = flag("AllowImportedKeyRotation");
    key.soft_deleted = flag("soft_deleted");
    key.key_size = if algorithm == Algorithm::Hmac { key_size.max(32) } else { 0 };
    key.latest = version("latest_version")?;
    key.min_available = version("min_available_version")?;
    key.min_decryption = version("min_decryption_version")?.max(1);
    key.min_encryption = version("min_encryption_version")?;
    key.oldest = key.min_available.max(1);
    key.auto_rotate_s = number("auto_rotate_period") / NANOSECONDS;
    key.backup = read_event(&policy["backup_info"]);
    key.check()?;
    let ordered = key.oldest <= key.min_decryption && key.min_decryption <= key.latest;
    if !ordered || key.min_encryption > key.latest {
        return Err(invalid());
    }
    key.counter_kdf = key.derived && number("kdf") == 0;
    // Vault has used the counter mode only for AES-256. In version 1 of convergent encryption, clients choose nonces.
    let is_aes = algorithm == Algorithm::Symmetric(Cipher::Aes256Gcm);
    if key.counter_kdf && (key.convergent || !is_aes)
        || key.derived && number("kdf") > 1
        || key.convergent && number("convergent_version") == 1
    {
        let what = "contains a key with an old derivation that is not supported";
        return Err(Refusal::field("backup", what));
    }
    Ok(key)
}

pub(super) fn read_event(event: &Json) -> Option<Event> {
    Some(Event {
        at_ms: read_time_ms(event)?,
        version: u32::try_from(event["version"].as_u64()?).ok()?,
    })
}

fn read_time_ms(object: &Json) -> Option<u64> {
    let time = chrono::DateTime::parse_from_rfc3339(object["time"].as_str()?).ok()?;
    u64::try_from(time.timestamp_millis()).ok()
}

/// A version in a backup.
pub(super) fn read_version(algorithm: Algorithm, entry: &Json) -> Result<Version, Refusal> {
    let bytes = |name: &str| {
        let text = entry[name].as_str()?;
        BASE64.decode(text.as_bytes()).ok().map(Zeroizing::new)
    };
    let material = match algorithm {
        Algorithm::Symmetric(cipher) => {
            let secret = bytes("key").filter(|secret| secret.len() == cipher.key_bytes());
            secret.map(|secret| Material::Symmetric(Secret(secret.to_vec())))
        }
        Algorithm::Hmac => bytes("key").map(|secret| Material::Symmetric(Secret(secret.to_vec()))),
        Algorithm::Asymmetric(key_type) => read_pair(key_type, entry, bytes("key")),
        Algorithm::MlDsa(_) | Algorithm::Managed(_) => None,
    };
    let hmac = if algorithm == Algorithm::Hmac {
        Secret::default()
    } else {
        Secret(bytes("hmac_key").ok_or_else(invalid)?.to_vec())
    };
    let chain = entry["certificate_chain"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|der| BASE64.decode(der.as_str()?.as_bytes()).ok());
    let created_s = entry["creation_time"].as_u64().unwrap_or(0);
    Ok(Version {
        certificate_chain: chain.collect::<Option<_>>().ok_or_else(invalid)?,
        created_ms: read_time_ms(entry).unwrap_or(created_s.saturating_mul(1000)),
        material: Arc::new(material.ok_or_else(invalid)?),
        hmac,
    })
}

fn read_pair(key_type: KeyType, entry: &Json, key: Option<Zeroizing<Vec<u8>>>) -> Option<Material> {
    let number = |value: &Json| decimal::parse(&value.as_number()?.to_string());
    let rsa = &entry["rsa_key"];
    let has_private = key.as_ref().is_some_and(|key| !key.is_empty())
        || entry["ec_d"].is_number()
        || rsa.is_object();
    let private = if key_type == KeyType::Ed25519 {
        key.filter(|key| key.len() == 64).and_then(|key| {
            let mut seed = Zeroizing::new([0; 32]);
            seed.copy_from_slice(&key[..32]);
            PrivateKey::from_ed25519_seed(&seed).ok()
        })
    } else if key_type.curve_bytes().is_some() {
        number(&entry["ec_d"]).and_then(|d| PrivateKey::from_ecdsa_number(key_type, &d).ok())
    } else if rsa.is_object() {
        let parts = &rsa["Precomputed"];
        let primes = &rsa["Primes"];
        let values = [&rsa["N"], &rsa["E"], &rsa["D"], &primes[0], &primes[1]];
        let values = values.into_iter().chain([&parts["Dp"], &parts["Dq"], &parts["Qinv"]]);
        let numbers: Vec<_> = values.map(number).collect::<Option<_>>()?;
        let mut sequence: Vec<&[u8]> = vec![&[]];
        sequence.extend(numbers.iter().map(|number| number.as_slice()));
        PrivateKey::from_der(&write_integers(&sequence)).ok()
    } else {
        None
    };
    if has_private {
        return Material::pair(private?)
            .ok()
            .filter(|pair| pair.public().is_some_and(|public| public.key_type() == key_type));
    }
    let public = if key_type.rsa_bits().is_some() {
        let rsa = &entry["rsa_public_key"];
        let (n, e) = (number(&rsa["N"])?, number(&rsa["E"])?);
        PublicKey::from_spki_der(&write_integers(&[&n, &e])).ok()
    } else if key_type == KeyType::Ed25519 {
        let bytes = BASE64.decode(entry["public_key"].as_str()?.as_bytes()).ok()?;
        PublicKey::from_spki_der(&[ED25519_SPKI, bytes.as_slice()].concat()).ok()
    } else {
        PublicKey::from_spki_pem(entry["public_key"].as_str()?).ok()
    };
    public.filter(|public| public.key_type() == key_type).map(Material::Public)
}
