//! The LDAP secrets engine.

use super::dynamic::{self, CONFIGS, ROLES, STATIC_ROLES, STATIC_WAL, body, each, required};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use data_encoding::HEXLOWER;
use serde_json::{Map, Value as Json, json};
use sha2::{Digest, Sha256};

const CONNECTION: &[&str] = &[
    "anonymous_group_search",
    "binddn",
    "bindpass",
    "certificate",
    "connection_timeout",
    "deny_null_bind",
    "dereference_aliases",
    "discoverdn",
    "groupattr",
    "groupdn",
    "groupfilter",
    "insecure_tls",
    "max_page_size",
    "request_timeout",
    "schema",
    "starttls",
    "tls_max_version",
    "tls_min_version",
    "upndomain",
    "url",
    "use_pre111_group_cn_behavior",
    "use_token_groups",
    "userattr",
    "userdn",
    "userfilter",
    "username_as_alias",
    "CaseSensitiveNames:case_sensitive_names",
    "ClientTLSCert:client_tls_cert",
    "ClientTLSKey:client_tls_key",
    "EnableSamaccountnameLogin:enable_samaccountname_login",
];

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let wal = dynamic::unfinished(mount, out, &[STATIC_WAL])?;
    out.with_record(&mount.view, "config", config)?;
    each(mount, out, "role/", role)?;
    each(mount, out, "static-role/", |name, mut record, out| {
        let mut account = record.nested("static_account")?;
        let settings = body(&mut account, json!({}), &["dn"])?;
        let data = dynamic::static_role(name, settings, &mut account, &wal, out)?;
        account.finish()?;
        record.finish()?;
        out.import(STATIC_ROLES, "static-role", name, data)
    })?;
    each(mount, out, "library/", |name, record, out| set(mount, name, record, out))
}

fn config(mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    let mut ldap = record.nested("LDAP")?;
    let defaults = json!({ "password_policy": "", "length": 0 });
    let mut settings = body(&mut ldap, defaults, CONNECTION)?;
    let credential_type = match ldap.get::<u64>("credential_type")? {
        0 | 1 => "password",
        2 => "phrase",
        _ => return Err(Error::Record("its credential_type is unknown".to_owned())),
    };
    settings["credential_type"] = credential_type.into();
    record.copy(
        &mut settings,
        &[
            "password_policy",
            "length",
            "skip_static_role_import_rotation",
            "disable_automated_rotation",
        ],
    )?;
    ldap.ignore(&["last_bind_password", "last_bind_password_rotation"]);
    record.ignore(&["last_vault_rotation", "next_vault_rotation"]);
    ldap.report_rest("config", out);
    record.report_rest("config", out);
    out.import(CONFIGS, "config", "config", settings)
}

fn role(name: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    record.ignore(&["name"]);
    let defaults =
        json!({ "rollback_ldif": "", "username_template": "", "default_ttl": 0, "max_ttl": 0 });
    let settings = body(
        &mut record,
        defaults,
        &[
            "creation_ldif",
            "deletion_ldif",
            "rollback_ldif",
            "username_template",
            "default_ttl/ns",
            "max_ttl/ns",
        ],
    )?;
    record.finish()?;
    out.write(ROLES, &format!("role/{name}"), settings)
}

fn set(mount: &Mount<'_>, name: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    let names: Vec<String> = record.get("service_account_names")?;
    let mut accounts = Map::new();
    for account in &names {
        accounts.insert(account.clone(), status(mount, account)?);
    }
    let settings = body(
        &mut record,
        json!({ "service_account_names": names }),
        &["ttl/ns", "max_ttl/ns", "disable_check_in_enforcement"],
    )?;
    record.finish()?;
    let data = json!({ "settings": settings, "accounts": accounts });
    out.import("LDAP library sets", "library", name, data)
}

fn status(mount: &Mount<'_>, account: &str) -> Result<Json, Error> {
    let missing = || Error::Record(format!("the account {account:?} has no password or status"));
    let password = mount.view.bytes(&format!("password/{account}"))?;
    let status = mount.view.record(&format!("checkout/{account}"))?;
    let (password, mut status) = password.zip(status).ok_or_else(missing)?;
    let password: String = serde_json::from_slice(&password).map_err(|_| missing())?;
    if status.get::<bool>("is_available")? {
        return Ok(json!({ "available": { "password": password } }));
    }
    // The borrower's token is stored only as a hash. The server finds it through the lease.
    let entity_id = status.text("borrower_entity_id")?;
    Ok(json!({ "checked_out": { "id": check_out_id(&password), "entity_id": entity_id } }))
}

/// The ID of an imported check-out. Vault keeps a lease after a check-in. Only the password tells
/// whose check-out is the current one.
fn check_out_id(password: &str) -> String {
    format!("imported-{}", HEXLOWER.encode(&Sha256::digest(password)))
}

pub(super) fn lease(mut internal: Record, lease: &Json) -> Result<Json, Error> {
    let account = internal.text("service_account_name")?;
    if !account.is_empty() {
        let password = required(&mut Record::of(lease["data"].clone())?, "password")?;
        return Ok(json!({ "CheckOut": { "account": account, "id": check_out_id(&password) } }));
    }
    let mut values = internal.nested("template_data")?;
    Ok(json!({ "Account": {
        "role": internal.text("name")?,
        "name": required(&mut values, "Username")?,
        "display_name": values.text("DisplayName")?,
        "deletion": required(&mut internal, "deletion_ldif")?,
        "rollback": "",
    } }))
}
