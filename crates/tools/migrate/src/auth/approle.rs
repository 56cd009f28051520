//! AppRole: roles, and the HMACs of their secret IDs.

use super::settings::token_fields;
use super::{RECORD, ROLES, finished, refused};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value as Json, json};
use sha2::Sha256;
use std::collections::BTreeMap;

const FIELDS: &[&str] = &["role_id", "bind_secret_id", "secret_id_num_uses", "secret_id_ttl/ns"];

pub(super) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let spellings = spellings(mount, out)?;
    for name in mount.view.names("role/") {
        let key = format!("role/{name}");
        out.attempt(&key, |out| {
            let mut record = mount.view.record(&key)?.unwrap_or_default();
            let hmac_key = record.text("hmac_key")?;
            let is_lower: bool = record.get("lower_case_role_name")?;
            let spelling = spellings.get(name).filter(|_| !is_lower);
            let hashed = hmac(&hmac_key, spelling.map_or(name, String::as_str))?;
            let is_local = record.text("secret_id_prefix")? == "secret_id_local/";
            let description = json!({ "fields": role(record, is_local)?, "hmac_key": hmac_key });
            out.import(ROLES, RECORD, &key, description)?;
            let local = if is_local { "_local" } else { "" };
            let secret_ids = mount.view.below(&format!("secret_id{local}/{hashed}/"));
            for hmac in secret_ids.names("") {
                let key = format!("{name}/{hmac}");
                out.attempt(&format!("secret ID {key}"), |out| {
                    let description = secret_id(secret_ids.record(hmac)?.unwrap_or_default())?;
                    out.import("AppRole secret IDs", "secret-id", &key, description)
                })?;
            }
            Ok(())
        })?;
    }
    // The remaining secret IDs belong to deleted roles, or to those that the report names.
    for prefix in ["secret_id/", "secret_id_local/", "accessor/", "accessor_local/", "salt"] {
        mount.view.ignore(prefix);
    }
    Ok(())
}

/// The role names with capitals, by their lower case. Early versions of Vault hashed a name as it was written.
fn spellings(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<BTreeMap<String, String>, Error> {
    let mut spellings = BTreeMap::new();
    let index = mount.view.below("role_id/");
    for key in index.names("") {
        out.attempt(&format!("role_id/{key}"), |_| {
            let name = index.record(key)?.unwrap_or_default().text("name")?;
            if name.contains(char::is_uppercase) {
                spellings.insert(name.to_lowercase(), name);
            }
            Ok(())
        })?;
    }
    Ok(spellings)
}

fn hmac(key: &str, text: &str) -> Result<String, Error> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key.as_bytes())
        .map_err(|_| refused("its hmac_key is invalid"))?;
    mac.update(text.as_bytes());
    Ok(HEXLOWER.encode(&mac.finalize().into_bytes()))
}

fn role(mut record: Record, is_local: bool) -> Result<Json, Error> {
    let mut fields = token_fields(&mut record)?;
    fields["local_secret_ids"] = is_local.into();
    record.copy(&mut fields, &["secret_id_bound_cidrs"])?;
    // As in Vault, the deprecated fields take precedence.
    let joined = record.text("bound_cidr_list")?;
    let listed: Vec<String> = record.get("bound_cidr_list_list")?;
    if !listed.is_empty() {
        fields["secret_id_bound_cidrs"] = listed.into();
    } else if !joined.is_empty() {
        fields["secret_id_bound_cidrs"] = joined.into();
    }
    finished(record, fields, FIELDS)
}

fn secret_id(mut record: Record) -> Result<Json, Error> {
    // 0 is unlimited. The second name is from before Vault 0.6.2.
    let counts: [u64; 2] = [record.get("secret_id_num_uses")?, record.get("SecretIDNumUses")?];
    let uses = counts.into_iter().filter(|uses| *uses > 0).min();
    let metadata: BTreeMap<String, String> = record.get("metadata")?;
    let cidrs: Vec<String> = record.get("cidr_list")?;
    let token_cidrs: Vec<String> = record.get("token_cidr_list")?;
    let description = json!({
        "accessor": record.text("secret_id_accessor")?,
        "created_ms": record.time_ms("creation_time")?,
        "updated_ms": record.time_ms("last_updated_time")?,
        "expires_ms": record.time_ms("expiration_time")?,
        "ttl_s": record.seconds("secret_id_ttl")?,
        "uses": uses.unwrap_or(0),
        "metadata": metadata,
        "cidrs": cidrs,
        "token_cidrs": token_cidrs,
    });
    record.finish()?;
    Ok(description)
}
