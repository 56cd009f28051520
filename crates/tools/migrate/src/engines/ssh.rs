//! SSH: the CA, roles and unused one-time passwords.

use crate::Error;
use crate::item::Out;
use crate::record::{Record, is_zero};
use crate::source::{Mount, Namespace};
use crate::view::View;
use data_encoding::HEXLOWER;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The fields of roles that the route takes as they are stored.
const FIELDS: &str = "key_type default_user default_user_template cidr_list exclude_cidr_list port allowed_users \
    allowed_users_template allowed_domains allowed_domains_template default_critical_options default_extensions \
    default_extensions_template allowed_critical_options allowed_extensions allow_user_certificates \
    allow_host_certificates allow_bare_domains allow_subdomains allow_user_key_ids allow_empty_principals key_id_format \
    algorithm_signer";

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let view = &mount.view;
    // How a role can refer to the issuer that moves.
    let mut references = vec![String::new(), "default".to_owned()];
    out.attempt("config/ca", |out| authority(view, &mut references, out))?;
    let is_rsa = half(view, "config/ca_public_key", "public_key")
        .is_ok_and(|key| key.starts_with("ssh-rsa"));
    for name in view.names("roles/") {
        let path = format!("roles/{name}");
        out.attempt(&path, |out| {
            let mut record = view.record(&path)?.unwrap_or_default();
            if !references.contains(&record.text("issuer_ref")?) {
                let why = "it signs with another issuer than the default one; create it in that issuer's new mount";
                return Err(Error::Record(why.to_owned()));
            }
            // Without this permission of OpenBao, the role allows less.
            let allows_commas: bool = record.get("allow_commas_in_identity_templates")?;
            out.write("SSH roles", &path, role(record, is_rsa)?)?;
            if allows_commas {
                let what = format!("{path}: field allow_commas_in_identity_templates");
                out.omit(&what, "Holdfast has no such setting");
            }
            Ok(())
        })?;
    }
    out.attempt("config/zeroaddress", |out| {
        let mut record = view.record("config/zeroaddress")?.unwrap_or_default();
        let roles: Vec<String> = record.get("roles")?;
        record.finish()?;
        for (at, name) in roles.iter().enumerate() {
            if !roles[..at].contains(name) {
                out.import("SSH zero-address roles", "zero-address", name, json!({}))?;
            }
        }
        Ok(())
    })?;
    view.ignore("salt");
    Ok(())
}

/// Converts the unused one-time passwords. Only their leases have the passwords and their expiry.
pub(crate) fn passwords(
    namespace: &Namespace<'_>,
    mount: &Mount<'_>,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let leases = namespace.view.below(&format!("sys/expire/id/{}creds/", mount.path));
    for name in leases.names("") {
        out.attempt(&format!("creds/{name}"), |out| {
            let mut lease = leases.record(name)?.unwrap_or_default();
            let Some((hash, mut record)) = unused(mount, &lease.take("secret"))? else {
                return Ok(());
            };
            let data = json!({
                "user": record.text("username")?,
                "ip": record.text("ip")?,
                "role": record.text("role_name")?,
                "expires_ms": lease.time_ms("expire_time")?,
            });
            record.finish()?;
            out.import("SSH one-time passwords", "otp", &hash, data)
        })?;
    }
    Ok(())
}

/// The data of a one-time password's lease; `None` if the password was used.
pub(crate) fn lease_data(mount: &Mount<'_>, lease: &Json) -> Result<Option<Json>, Error> {
    Ok(unused(mount, &lease["secret"])?.map(|(hash, _)| json!({ "hash": hash })))
}

/// Holdfast's hash and Vault's record of the password in a lease; `None` if it was used.
fn unused(mount: &Mount<'_>, secret: &Json) -> Result<Option<(String, Record)>, Error> {
    let why = "it is not the lease of a one-time password; Holdfast has no dynamic SSH keys";
    let password =
        secret["internal_data"]["otp"].as_str().ok_or_else(|| Error::Record(why.to_owned()))?;
    let salt = mount.view.bytes("salt")?.unwrap_or_default();
    let salted = Sha256::new().chain_update(salt.as_slice()).chain_update(password);
    let record = mount.view.record(&format!("otp/{}", HEXLOWER.encode(&salted.finalize())))?;
    Ok(record.map(|record| (HEXLOWER.encode(&Sha256::digest(password)), record)))
}

/// One half of Vault's CA. The oldest versions stored it as text under another key.
fn half(view: &View<'_>, key: &str, oldest: &str) -> Result<String, Error> {
    let text = view.bytes(oldest)?.unwrap_or_default();
    match view.record(key)? {
        Some(mut record) => record.text("key"),
        None => Ok(String::from_utf8_lossy(&text).into_owned()),
    }
}

fn authority(
    view: &View<'_>,
    references: &mut Vec<String>,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let mut private = half(view, "config/ca_private_key", "config/ca_bundle")?;
    let mut public = half(view, "config/ca_public_key", "public_key")?;
    // OpenBao converts that CA to one of several issuers, and no longer reads it.
    let config = view.record("config/issuers")?;
    if view.bytes("config/migrationLog")?.is_some() || config.is_some() {
        (private, public) = (String::new(), String::new());
    }
    let default = config.unwrap_or_default().text("default")?;
    for id in view.names("config/issuer/") {
        let key = format!("config/issuer/{id}");
        let mut issuer = view.record(&key)?.unwrap_or_default();
        if id == default {
            (private, public) = (issuer.text("private_key")?, issuer.text("public_key")?);
            references.extend([id.to_owned(), issuer.text("name")?]);
        } else {
            out.omit(&key, "an SSH mount of Holdfast has one CA, and only the default issuer moves; create a mount for this one");
        }
    }
    match (private.is_empty(), public.is_empty()) {
        (true, true) => Ok(()),
        (true, false) => Err(Error::Record("its private key is not in the snapshot".to_owned())),
        (false, _) => out.import(
            "SSH CAs",
            "ca",
            "config/ca",
            json!({ "private_key": private, "public_key": public }),
        ),
    }
}

/// The route replaces the whole role, and its defaults are Go's zero values.
fn role(mut record: Record, has_rsa_ca: bool) -> Result<Json, Error> {
    let mut body = json!({});
    record.copy(&mut body, &FIELDS.split_whitespace().collect::<Vec<_>>())?;
    for name in ["ttl", "max_ttl"] {
        let text = record.text(name)?;
        if !text.is_empty() {
            body[name] = text.into();
        }
    }
    let backdated = record.seconds("not_before_duration")?;
    let version: u64 = record.get("role_version")?;
    if body["key_type"] == "otp" {
        body["algorithm_signer"] = "".into();
    } else if version < 2 && has_rsa_ca && is_zero(&body["algorithm_signer"]) {
        // Vault stores this when it next reads the role.
        body["algorithm_signer"] = "ssh-rsa".into();
    }
    // Older roles are backdated by the default.
    if version >= 3 {
        body["not_before_duration"] = backdated.into();
    }
    let mut lengths: BTreeMap<String, Json> = record.get("allowed_user_key_types_lengths")?;
    let old: BTreeMap<String, Json> = record.get("allowed_user_key_lengths")?;
    if lengths.is_empty() {
        lengths = old;
    }
    body["allowed_user_key_lengths"] = json!(lengths);
    record.finish()?;
    Ok(body)
}
