//! The methods of cloud providers: AWS, Google Cloud and Azure.

use super::settings::token_fields;
use super::{
    CONFIGURATIONS, Needs, ROLES, config, each, finished, import_config, leave_out, refused,
    rotation,
};
use crate::Error;
use crate::item::Out;
use crate::record::{Record, is_zero};
use crate::source::Mount;
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;

const AWS_CLIENT: &[&str] = &[
    "access_key",
    "secret_key",
    "endpoint",
    "iam_endpoint",
    "sts_endpoint",
    "sts_region",
    "use_sts_region_from_client",
    "iam_server_id_header_value",
    "allowed_sts_header_values",
    "max_retries",
    "role_arn",
    "identity_token_audience",
    "identity_token_ttl/ns",
];

const GCP_CONFIG: &[&str] = &[
    "iam_alias",
    "gce_alias",
    "google_certs_endpoint",
    "service_account_email",
    "identity_token_ttl/ns",
];

const GCP_ROLE: &[&str] = &[
    "role_type:type",
    "bound_service_accounts",
    "add_group_aliases",
    "max_jwt_exp/ns",
    "allow_gce_inference",
];

/// Lists of a role, each with the field that held a single value in early versions.
const GCP_LISTS: [(&str, &str); 4] = [
    ("bound_projects", "project_id"),
    ("bound_zones", "bound_zone"),
    ("bound_regions", "bound_region"),
    ("bound_instance_groups", "bound_instance_group"),
];

const AZURE_CONFIG: &[&str] = &[
    "tenant_id",
    "resource",
    "environment",
    "client_id",
    "root_password_ttl/ns",
    "max_retries",
    "max_retry_delay/ns",
    "retry_delay/ns",
    "identity_token_ttl/ns",
];

const AZURE_ROLE: &[&str] = &[
    "bound_service_principal_ids",
    "bound_group_ids",
    "bound_subscription_ids",
    "bound_resource_groups",
    "bound_locations",
    "bound_scale_sets",
];

const NO_FEDERATION: &str =
    "Holdfast issues no identity tokens for auth methods; it uses the node's own cloud identity";

pub(super) fn aws(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    // The version of the storage format, and when Vault cleans up its lists of EC2 instances.
    mount.view.ignore("config/version");
    mount.view.ignore("config/tidy/");
    let mut needs = Needs::default();
    needs.attempt("config", out, |out| aws_config(mount, out))?;
    let accounts = ("config/sts/", "config/sts/");
    each(mount, out, CONFIGURATIONS, accounts, |_, record, _| {
        let names = ["sts_role", "external_id"];
        Ok(json!({ "fields": finished(record, json!({}), &names)? }))
    })?;
    each(mount, out, ROLES, ("role/", "role/"), |_, record, _| aws_role(record, &needs))
}

/// Holdfast stores `config/client` and `config/identity` in one record.
fn aws_config(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<Vec<String>, Error> {
    let client = mount.view.record("config/client");
    let identity = mount.view.record("config/identity");
    let (client, identity) = (client?, identity?);
    if client.is_none() && identity.is_none() {
        return Ok(Vec::new());
    }
    let mut description = json!({ "client": null });
    if let Some(mut record) = client {
        let mut fields = json!({});
        rotation(&mut record, &mut fields, out)?;
        description["client"] = finished(record, fields, AWS_CLIENT)?;
    }
    let mut record = identity.unwrap_or_default();
    let fields = metadata(&mut record, ["iam", "ec2"])?;
    description["identity"] = finished(record, fields, &["iam_alias", "ec2_alias"])?;
    import_config(out, description)
}

/// The names of the metadata that logins of each type get. Null stands for the default.
fn metadata(record: &mut Record, types: [&str; 2]) -> Result<Json, Error> {
    let mut fields = json!({});
    for kind in types {
        let mut handler = record.nested(&format!("{kind}_auth_metadata_handler"))?;
        let names = format!("auth_metadata:{kind}_metadata");
        handler.copy(&mut fields, &[names.as_str()])?;
        handler.finish()?;
    }
    Ok(fields)
}

fn aws_role(mut record: Record, needs: &Needs) -> Result<Json, Error> {
    if record.text("auth_type")? != "iam" {
        return Err(refused("Holdfast has only AWS roles of the type iam"));
    }
    // The key signs role tags, which only the type `ec2` has.
    record.ignore(&["hmac_key", "version"]);
    let mut fields = token_fields(&mut record)?;
    let bound: Vec<String> = record.get("bound_iam_principal_arn_list")?;
    fields["bound_iam_principal_arn"] = bound.into();
    fields["resolve_aws_unique_ids"] = record.get::<bool>("resolve_aws_unique_ids")?.into();
    let unique_ids: Vec<String> = record.get("bound_iam_principal_id_list")?;
    let role_id = record.text("role_id")?;
    record.finish()?;
    let mut description = needs.role(&fields)?;
    description["role_id"] = role_id.into();
    description["unique_ids"] = unique_ids.into();
    Ok(description)
}

pub(super) fn gcp(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let needs = config(mount, out, gcp_config)?;
    each(mount, out, ROLES, ("role/", "role/"), |_, record, _| gcp_role(record, &needs))
}

fn gcp_config(mut record: Record, out: &mut Out<'_>) -> Result<Json, Error> {
    let mut fields = metadata(&mut record, ["iam", "gce"])?;
    rotation(&mut record, &mut fields, out)?;
    leave_out(&mut record, out, &["identity_token_audience"], NO_FEDERATION);
    let stored: Map<String, Json> = record.get("credentials")?;
    if !stored.values().all(is_zero) {
        // Vault keeps only some members of the key file.
        let mut file = json!({ "type": "service_account", "project_id": "", "private_key_id": "" });
        for (name, value) in stored.into_iter().filter(|(_, value)| !is_zero(value)) {
            file[name] = value;
        }
        fields["credentials"] = file.to_string().into();
    }
    for service in ["api", "iam", "crm", "compute"] {
        let url = record.text(&format!("{service}_custom_endpoint"))?;
        fields["custom_endpoint"][service] = url.into();
    }
    finished(record, fields, GCP_CONFIG)
}

/// Converts a role of the Google Cloud method. Vault leaves out the fields that are not set, and
/// the route refuses those of the other type.
fn gcp_role(mut record: Record, needs: &Needs) -> Result<Json, Error> {
    let mut fields = token_fields(&mut record)?;
    for (name, older) in GCP_LISTS {
        let (list, single): (Vec<String>, _) = (record.get(name)?, record.text(older)?);
        if !list.is_empty() {
            fields[name] = list.into();
        } else if !single.is_empty() {
            fields[name] = json!([single]);
        }
    }
    let labels: BTreeMap<String, String> = record.get("bound_labels")?;
    if !labels.is_empty() {
        let labels = labels.iter().map(|(key, value)| format!("{key}:{value}"));
        fields["bound_labels"] = labels.collect();
    }
    let role_id = record.text("role_id")?;
    let mut fields = finished(record, fields, GCP_ROLE)?;
    if fields["type"] == "iam" && fields["allow_gce_inference"].is_null() {
        fields["allow_gce_inference"] = false.into();
    }
    let mut description = needs.role(&fields)?;
    description["role_id"] = role_id.into();
    Ok(description)
}

pub(super) fn azure(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    config(mount, out, |mut record, out| {
        // Shortly after `rotate-root`, Vault has both secrets and is about to delete the old one.
        let (old, new) = (record.text("client_secret")?, record.text("new_client_secret")?);
        let secret = if new.is_empty() { old } else { new };
        let mut fields = json!({ "client_secret": secret });
        record.ignore(&[
            "client_secret_key_id",
            "new_client_secret_created",
            "new_client_secret_expiration_date",
            "new_client_secret_key_id",
            "root_password_expiration_date",
        ]);
        rotation(&mut record, &mut fields, out)?;
        leave_out(&mut record, out, &["identity_token_audience"], NO_FEDERATION);
        finished(record, fields, AZURE_CONFIG)
    })?;
    each(mount, out, ROLES, ("role/", "role/"), |_, mut record, _| {
        let fields = token_fields(&mut record)?;
        Ok(json!({ "fields": finished(record, fields, AZURE_ROLE)? }))
    })
}
