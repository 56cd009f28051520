//! Transit. Vault stores a key as its backups show it: `policy/NAME` has the settings and the versions from
//! `min_decryption_version`, and `archive/NAME` all versions that were not trimmed.

use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use crate::view::View;
use serde_json::{Value as Json, json};

const WRAPPING_KEY: &str = "import/wrapping-key";

/// The types in the order of their numbers, as far as Vault and OpenBao agree.
const TYPES: [&str; 10] = [
    "aes256-gcm96",
    "ecdsa-p256",
    "ed25519",
    "rsa-2048",
    "rsa-4096",
    "chacha20-poly1305",
    "ecdsa-p384",
    "ecdsa-p521",
    "aes128-gcm96",
    "rsa-3072",
];

const SETTINGS: &[&str] = &[
    "type",
    "key_size",
    "derived",
    "kdf",
    "convergent_encryption",
    "convergent_version",
    "exportable",
    "allow_plaintext_backup",
    "deletion_allowed",
    "soft_deleted",
    "latest_version",
    "min_available_version",
    "min_decryption_version",
    "min_encryption_version",
    "auto_rotate_period",
    "backup_info",
    "restore_info",
    "Imported",
    "AllowImportedKeyRotation",
];

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    out.attempt("config/keys", |out| settings(&mount.view, out))?;
    for name in mount.view.names("policy/") {
        out.attempt(&format!("keys/{name}"), |out| key(&mount.view, name, out))?;
    }
    // An archive without a policy belongs to a key whose deletion was interrupted.
    mount.view.ignore("archive/");
    Ok(())
}

fn settings(view: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let (keys, cache) = (view.record("config/keys")?, view.record("config/cache")?);
    if keys.is_none() && cache.is_none() {
        return Ok(());
    }
    let (mut keys, mut cache) = (keys.unwrap_or_default(), cache.unwrap_or_default());
    let (disable_upsert, size): (bool, u32) = (keys.get("disable_upsert")?, cache.get("size")?);
    keys.report_rest("config/keys", out);
    cache.report_rest("cache-config", out);
    let data = json!({ "disable_upsert": disable_upsert, "cache_size": size });
    out.import("transit configurations", "settings", "config", data)
}

fn unsupported(why: &str) -> Error {
    Error::Record(why.to_owned())
}

/// The name of the key's type, if Holdfast can compute what Vault does with the key.
fn type_name(policy: &Json) -> Result<&'static str, Error> {
    if policy["convergent_encryption"] == true
        && (policy["kdf"] != 1
            || matches!(policy["convergent_version"].as_i64(), None | Some(0 | 1)))
    {
        return Err(unsupported(
            "it uses version 1 of convergent encryption, in which clients choose nonces; encrypt its data with a new key",
        ));
    }
    // HMAC is 11 in Vault and 10 in OpenBao, and only it has a size.
    let has_size = policy["key_size"].as_u64() > Some(0);
    let number = policy["type"].as_u64().and_then(|n| usize::try_from(n).ok());
    match number {
        Some(10 | 11) if has_size => Some("hmac"),
        Some(11) => Some("xchacha20-poly1305"),
        number => number.and_then(|number| TYPES.get(number).copied()),
    }
    .ok_or_else(|| {
        unsupported(
            "its type cannot move: it is a managed or external key, or needs Vault Enterprise",
        )
    })
}

fn key(view: &View<'_>, name: &str, out: &mut Out<'_>) -> Result<(), Error> {
    let mut stored = view.record(&format!("policy/{name}"))?.unwrap_or_default();
    let mut policy = json!({});
    stored.copy(&mut policy, SETTINGS)?;
    let kind = type_name(&policy)?;
    if !stored.text("version_template")?.is_empty() {
        return Err(unsupported("its ciphertexts have a custom prefix"));
    }
    let mut versions = versions(view, name, &policy, &mut stored)?;
    stored.ignore(&["name", "archive_version", "archive_min_version"]);
    stored.report_rest(&format!("keys/{name}"), out);
    if name == WRAPPING_KEY {
        let entry = versions.pop().map(|(_, entry)| entry.to_string());
        let data = json!({ "type": kind, "entry": entry });
        return out.import("transit wrapping keys", "wrapping", "wrapping_key", data);
    }
    let has_old = policy["convergent_encryption"] == true && policy["convergent_version"] == 2;
    let mut convergent_2_until = 0;
    for (number, entry) in versions {
        if has_old && entry["convergent_version"] != 3 {
            convergent_2_until = number;
        }
        let data = json!({ "type": kind, "entry": entry.to_string() });
        out.import("transit key versions", "version", &format!("{name}/{number}"), data)?;
    }
    let data = json!({ "policy": policy, "convergent_2_until": convergent_2_until });
    out.import("transit keys", "key", name, data)
}

/// The policy's copy of a version counts, because the archive lacks later changes such as a certificate chain.
fn versions(
    view: &View<'_>,
    name: &str,
    policy: &Json,
    stored: &mut Record,
) -> Result<Vec<(u64, Json)>, Error> {
    let mut current = stored.nested("keys")?;
    let mut archive = view.record(&format!("archive/{name}"))?.unwrap_or_default().take("keys");
    let available = policy["min_available_version"].as_u64().unwrap_or(0);
    let latest = policy["latest_version"].as_u64().unwrap_or(0);
    let version = |number: u64| {
        let mut entry = current.take(&number.to_string());
        if entry.is_null()
            && let Ok(at) = usize::try_from(number - available)
            && let Some(archived) = archive.get_mut(at)
        {
            entry = archived.take();
        }
        if entry.is_object() {
            Ok((number, entry))
        } else {
            Err(Error::Record(format!("its version {number} is missing")))
        }
    };
    (available.max(1)..=latest).map(version).collect()
}
