//! ACME: the settings, accounts and unused EAB keys.

use super::{LABEL, serial};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::view::View;
use data_encoding::BASE64;
use serde_json::{Value as Json, json};

pub(super) fn convert(view: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    out.with_record(view, "config/acme", |record, out| {
        out.write(LABEL, "config/acme", config(record)?)
    })?;
    let mut has_orders = false;
    for name in view.names("acme/accounts/") {
        let key = format!("acme/accounts/{name}");
        match name.split('/').collect::<Vec<_>>()[..] {
            [id] => out.with_record(view, &key, |record, out| {
                out.import("ACME accounts", "acme-account", id, account(record)?)
            })?,
            [id, "certs", number] => {
                view.ignore(&key);
                out.import(
                    "ACME certificates",
                    "acme-certificate",
                    &serial(number),
                    json!({ "account": id }),
                )?;
            }
            [_, "orders" | "authorizations", _] => {
                view.ignore(&key);
                has_orders = true;
            }
            _ => {}
        }
    }
    if has_orders {
        out.note(
            "acme/orders",
            "ACME orders do not move; a client with an unfinished order starts a new one",
        );
    }
    view.ignore("acme/account-thumbprints/");
    view.ignore("acme/validations/");
    for id in view.names("acme/eab/") {
        out.with_record(view, &format!("acme/eab/{id}"), |mut record, out| {
            record.ignore(&["key-id", "key-type"]);
            let data = json!({
                "key": record.text("private-bytes")?,
                "directory": directory(&mut record)?,
                "created_ms": record.time_ms("created-on")?,
            });
            record.finish()?;
            out.import("ACME EAB keys", "acme-eab", id, data)
        })?;
    }
    Ok(())
}

fn config(mut record: Record) -> Result<Json, Error> {
    let mut body = json!({});
    // The equals sign is part of the stored name.
    let names = [
        "enabled",
        "allowed_issuers=:allowed_issuers",
        "allowed_roles",
        "allow_role_ext_key_usage",
        "default_directory_policy",
        "dns_resolver",
        "eab_policy_name:eab_policy",
        "max_ttl/ns",
    ];
    record.copy(&mut body, &names)?;
    for name in ["challenge_permitted_ip_ranges", "challenge_excluded_ip_ranges"] {
        body[name] = record.get::<Vec<String>>(name)?.into();
    }
    record.finish()?;
    Ok(body)
}

fn directory(record: &mut Record) -> Result<String, Error> {
    Ok(record.text("acme-directory")?.trim_matches('/').to_owned())
}

fn account(mut record: Record) -> Result<Json, Error> {
    record.ignore(&["terms-of-service-agreed"]);
    let jwk = BASE64.decode(record.text("jwk")?.as_bytes()).unwrap_or_default();
    let jwk: Json = serde_json::from_slice(&jwk)
        .map_err(|_| Error::Record("its key is not a JWK".to_owned()))?;
    // OpenBao and older versions of Vault keep the binding without its ID.
    let binding = record.take("eab");
    let id = binding["key-id"].as_str().filter(|id| !id.is_empty());
    let eab = if binding.is_null() { "" } else { id.unwrap_or("unknown") };
    let status = record.text("status")?;
    // In Holdfast, this time distinguishes a revoked account from a deactivated one.
    let revoked_ms = record.time_ms("account-revoked-date")?;
    let revoked_ms = if status == "revoked" { revoked_ms.max(1) } else { 0 };
    let data = json!({
        "jwk": jwk,
        "directory": directory(&mut record)?,
        "contact": record.get::<Vec<String>>("contact")?,
        "active": status == "valid",
        "eab": eab,
        "created_ms": record.time_ms("account-created-date")?,
        "revoked_ms": revoked_ms,
        "needed_ms": record.time_ms("account-max-cert-expiry")?,
    });
    record.finish()?;
    Ok(data)
}
