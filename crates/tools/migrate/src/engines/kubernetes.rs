//! The Kubernetes secrets engine.

use super::dynamic::{self, CONFIGS, ROLES, body, each, required};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use serde_json::{Value as Json, json};

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    out.with_record(&mount.view, "config", |mut record, out| {
        let settings = body(
            &mut record,
            json!({}),
            &[
                "kubernetes_host",
                "kubernetes_ca_cert",
                "service_account_jwt",
                "disable_local_ca_jwt",
            ],
        )?;
        dynamic::note_identity(out, "config", &settings["service_account_jwt"]);
        record.report_rest("config", out);
        out.write(CONFIGS, "config", settings)
    })?;
    each(mount, out, "roles/", role)
}

fn role(name: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    record.ignore(&["name"]);
    let defaults = json!({
        "allowed_kubernetes_namespaces": [], "token_default_audiences": [],
        "extra_labels": {}, "extra_annotations": {},
    });
    let settings = body(
        &mut record,
        defaults,
        &[
            "allowed_kubernetes_namespaces",
            "allowed_kubernetes_namespace_selector",
            "token_max_ttl/ns",
            "token_default_ttl/ns",
            "token_default_audiences",
            "service_account_name",
            "kubernetes_role_name",
            "kubernetes_role_type",
            "generated_role_rules",
            "name_template",
            "extra_labels",
            "extra_annotations",
        ],
    )?;
    record.finish()?;
    out.write(ROLES, &format!("roles/{name}"), settings)
}

pub(super) fn lease(mut internal: Record) -> Result<Json, Error> {
    let namespace = in_url(required(&mut internal, "service_account_namespace")?)?;
    let role = match internal.text("created_role_type")?.as_str() {
        "ClusterRole" => "ClusterRole",
        _ => "Role",
    };
    let binding = if internal.get::<bool>("cluster_role_binding")? {
        "ClusterRoleBinding"
    } else {
        "RoleBinding"
    };
    let mut objects = Vec::new();
    for (field, kind) in [
        ("created_service_account", "ServiceAccount"),
        ("created_role", role),
        ("created_role_binding", binding),
    ] {
        let name = in_url(internal.text(field)?)?;
        if !name.is_empty() {
            objects.push(json!({ "kind": kind, "name": name, "content": "{}" }));
        }
    }
    Ok(
        json!({ "namespace": namespace, "account": "", "audiences": [], "objects": objects, "metadata": "{}" }),
    )
}

/// Checks a name that becomes a component of the URL that is deleted.
fn in_url(name: String) -> Result<String, Error> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._:".contains(c);
    if name.starts_with('.') || !name.chars().all(plain) {
        return Err(Error::Record("the name of a Kubernetes object is malformed".to_owned()));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_names_only_the_objects_that_vault_created() {
        let mut internal = json!({
            "service_account_namespace": "n", "cluster_role_binding": true, "created_role": "",
            "created_service_account": "v", "created_role_binding": "v", "created_role_type": "ClusterRole",
        });
        let data = lease(Record::of(internal.clone()).unwrap()).unwrap();
        let expected = json!([
            { "kind": "ServiceAccount", "name": "v", "content": "{}" },
            { "kind": "ClusterRoleBinding", "name": "v", "content": "{}" },
        ]);
        assert_eq!(data["objects"], expected);
        internal["created_role"] = json!("..");
        assert!(lease(Record::of(internal).unwrap()).is_err());
    }
}
