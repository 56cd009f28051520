//! The Google Cloud secrets engine.

use super::dynamic::{self, CONFIGS, body, each, required};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use data_encoding::BASE64;
use serde_json::{Map, Value as Json, json};

const ACCOUNTS: &str = "Google Cloud service accounts";

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    dynamic::unfinished(mount, out, &[])?;
    let folders = ["roleset/", "static-account/", "impersonated-account/"];
    dynamic::cloud_config(mount, out, "config", &folders, config)?;
    each(mount, out, "roleset/", |name, mut record, out| {
        let mut id = record.nested("AccountId")?;
        let data = account(&mut id)?;
        out.import(ACCOUNTS, "roleset", name, with_secrets(data, record)?)
    })?;
    each(mount, out, "static-account/", |name, mut record, out| {
        let data = account(&mut record)?;
        out.import(ACCOUNTS, "static-account", name, with_secrets(data, record)?)
    })?;
    each(mount, out, "impersonated-account/", |name, mut record, out| {
        let mut data = account(&mut record)?;
        record.copy(&mut data["settings"], &["TokenScopes:token_scopes", "Ttl:ttl"])?;
        record.ignore(&["Name"]);
        record.finish()?;
        out.import(ACCOUNTS, "impersonated-account", name, data)
    })
}

fn config(mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    let mut settings = body(
        &mut record,
        json!({ "credentials": "" }),
        &[
            "CredentialsRaw:credentials",
            "TTL:ttl/ns",
            "MaxTTL:max_ttl/ns",
            "ServiceAccountEmail:service_account_email",
        ],
    )?;
    dynamic::cloud_fields(&mut record, &mut settings)?;
    dynamic::note_identity(out, "config", &settings["credentials"]);
    record.report_rest("config", out);
    out.import(CONFIGS, "config", "config", settings)
}

fn account(id: &mut Record) -> Result<Json, Error> {
    Ok(
        json!({ "settings": {}, "email": required(id, "EmailOrId")?, "project": id.text("Project")? }),
    )
}

/// Adds what rolesets and static accounts share.
fn with_secrets(mut data: Json, mut record: Record) -> Result<Json, Error> {
    record.ignore(&["Name"]);
    record.copy(&mut data["settings"], &["SecretType:secret_type"])?;
    // The text as written, so that writing it again is no change, which would replace a roleset's account.
    let bindings = record.text("RawBindings")?;
    if !record.get::<Map<String, Json>>("Bindings")?.is_empty() {
        if bindings.is_empty() {
            return Err(Error::Record(
                "its bindings have no text; write them again in Vault".to_owned(),
            ));
        }
        data["settings"]["bindings"] = bindings.into();
    }
    let mut tokens = record.nested("TokenGen")?;
    tokens.copy(&mut data["settings"], &["Scopes:token_scopes"])?;
    let file = BASE64.decode(tokens.text("B64KeyJSON")?.as_bytes()).ok();
    let file = file
        .and_then(|file| String::from_utf8(file).ok())
        .ok_or_else(|| Error::Record("its key is malformed".to_owned()))?;
    if !file.is_empty() {
        data["token_key"] = file.into();
    }
    tokens.ignore(&["KeyName"]);
    tokens.finish()?;
    record.finish()?;
    Ok(data)
}

pub(super) fn lease(mut internal: Record) -> Result<Option<Json>, Error> {
    // Old versions lease access tokens, which cannot be revoked.
    if internal.text("secret_type")? == "access_token" {
        return Ok(None);
    }
    let name = internal.text("key_name")?;
    match name.split('/').collect::<Vec<_>>().as_slice() {
        ["projects", project, "serviceAccounts", email, "keys", id] if !id.is_empty() => Ok(Some(
            json!({ "email": email, "project": project, "id": id, "unique_id": "", "digest": "" }),
        )),
        _ => Err(Error::Record("the name of its key is malformed".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_names_the_key_by_its_id() {
        let convert = |name| lease(Record::of(json!({ "key_name": name })).unwrap());
        let data = convert("projects/p/serviceAccounts/a@b/keys/1").unwrap().unwrap();
        assert_eq!([&data["project"], &data["email"], &data["id"]], ["p", "a@b", "1"]);
        assert!(convert("projects/p/serviceAccounts/a@b/keys/").is_err());
    }
}
