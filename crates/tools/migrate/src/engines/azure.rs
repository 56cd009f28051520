//! The Azure secrets engine.

use super::dynamic::{self, CONFIGS, ROLES, body, each, required};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use serde_json::{Value as Json, json};

/// Between the scope and the name in the ID of a role assignment. Azure ignores its case.
const ASSIGNMENTS: &str = "/providers/microsoft.authorization/roleassignments/";

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    dynamic::unfinished(mount, out, &[])?;
    dynamic::cloud_config(mount, out, "config", &["roles/"], config)?;
    each(mount, out, "roles/", role)
}

fn config(mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    let mut settings = body(
        &mut record,
        json!({ "client_secret": "" }),
        &[
            "subscription_id",
            "tenant_id",
            "client_id",
            "client_secret",
            "environment",
            "root_password_ttl/ns",
            "password_policy",
            "use_microsoft_graph_api",
        ],
    )?;
    // It is valid already, and Vault is about to delete the old one.
    let new_secret = record.text("new_client_secret")?;
    if !new_secret.is_empty() {
        settings["client_secret"] = new_secret.into();
        out.note(
            "config",
            "Vault has not finished a root rotation. The new secret moves; remove the old one from the application if Vault does not",
        );
    }
    record.ignore(&[
        "client_secret_key_id",
        "new_client_secret_created",
        "new_client_secret_expiration_date",
        "new_client_secret_key_id",
        "root_password_expiration_date",
    ]);
    dynamic::cloud_fields(&mut record, &mut settings)?;
    dynamic::note_identity(out, "config", &settings["client_secret"]);
    record.report_rest("config", out);
    out.import(CONFIGS, "config", "config", settings)
}

fn role(name: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    let settings = body(
        &mut record,
        json!({}),
        &[
            "application_object_id",
            "azure_roles",
            "azure_groups",
            "sign_in_audience",
            "tags",
            "ttl/ns",
            "max_ttl/ns",
            "explicit_max_ttl/ns",
            "permanently_delete",
        ],
    )?;
    if record.get::<bool>("persist_app")? {
        out.note(
            &format!("roles/{name}"),
            "the role keeps the application that Vault created for persist_app, but Holdfast does not change or delete that application",
        );
    }
    record.ignore(&[
        "role_assignment_ids",
        "group_membership_ids",
        "sp_object_id",
        "managed_application_object_id",
    ]);
    let data = json!({ "settings": settings, "client_id": record.text("application_id")? });
    record.finish()?;
    out.import(ROLES, "role", name, data)
}

pub(super) fn lease(mut internal: Record) -> Result<Json, Error> {
    let imported = match internal.text("secret_type")?.as_str() {
        "service_principal" => {
            json!({ "Application": { "principal": internal.text("sp_object_id")? } })
        }
        "static_service_principal" => {
            json!({ "Secret": { "key_id": required(&mut internal, "key_id")? } })
        }
        _ => return Err(Error::Record("its secret_type is unknown".to_owned())),
    };
    let ids: Vec<String> = internal.get("role_assignment_ids")?;
    let roles = ids
        .iter()
        .filter(|id| !id.is_empty())
        .map(|id| assignment(id))
        .collect::<Result<Vec<_>, _>>()?;
    Ok(json!({
        "name": "",
        "application": required(&mut internal, "app_object_id")?,
        "client_id": "",
        "roles": roles,
        "groups": [],
        "for_good": internal.get::<bool>("permanently_delete")?,
        "imported": imported,
    }))
}

fn assignment(id: &str) -> Result<Json, Error> {
    let at = id.to_ascii_lowercase().rfind(ASSIGNMENTS);
    // The scope follows the host in a URL.
    let Some(at) = at.filter(|_| id.starts_with('/')) else {
        return Err(Error::Record("the ID of a role assignment is malformed".to_owned()));
    };
    let (scope, name) = (&id[..at], &id[at + ASSIGNMENTS.len()..]);
    Ok(json!({ "id": name, "scope": scope, "role": "" }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_of_an_existing_application_names_only_its_secret() {
        let convert = |internal| lease(Record::of(internal).unwrap());
        let mut internal =
            json!({ "secret_type": "static_service_principal", "app_object_id": "a" });
        assert!(convert(internal.clone()).is_err());
        internal["key_id"] = json!("k");
        let data = convert(internal).unwrap();
        assert_eq!(data["imported"], json!({ "Secret": { "key_id": "k" } }));
    }

    #[test]
    fn assignment_is_split_into_scope_and_name() {
        let id = "/subscriptions/S/providers/Microsoft.Authorization/roleAssignments/N";
        let expected = json!({ "id": "N", "scope": "/subscriptions/S", "role": "" });
        assert_eq!(assignment(id).unwrap(), expected);
        assert!(assignment(&id[1..]).is_err());
    }
}
