//! The AWS secrets engine.

use super::dynamic::{self, CONFIGS, ROLES, STATIC_ROLES, body, each, required, role_of};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use serde_json::{Value as Json, json};

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    dynamic::unfinished(mount, out, &[])?;
    dynamic::cloud_config(mount, out, "config/root", &["role/", "static-roles/"], root)?;
    out.with_record(&mount.view, "config/lease", |mut record, out| {
        let settings = body(&mut record, json!({}), &["Lease:lease/ns", "LeaseMax:lease_max/ns"])?;
        record.report_rest("config/lease", out);
        out.import(CONFIGS, "lease", "config/lease", settings)
    })?;
    each(mount, out, "role/", role)?;
    each(mount, out, "static-roles/", |name, record, out| static_role(mount, name, record, out))
}

fn root(mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    let defaults = json!({
        "access_key": "", "secret_key": "", "sts_fallback_endpoints": [], "sts_fallback_regions": [],
    });
    let mut settings = body(
        &mut record,
        defaults,
        &[
            "access_key",
            "secret_key",
            "region",
            "iam_endpoint",
            "sts_endpoint",
            "sts_region",
            "sts_fallback_endpoints",
            "sts_fallback_regions",
            "max_retries",
            "username_template",
            "role_arn",
        ],
    )?;
    dynamic::cloud_fields(&mut record, &mut settings)?;
    dynamic::note_identity(out, "config/root", &settings["secret_key"]);
    record.report_rest("config/root", out);
    out.import(CONFIGS, "root", "config/root", settings)
}

fn role(name: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    // The second marks a role that was written with the deprecated fields.
    record.ignore(&["version", "prohibit_flexible_cred_path"]);
    let defaults = json!({
        "policy_arns": [], "role_arns": [], "iam_groups": [], "iam_tags": {}, "session_tags": {},
    });
    let mut settings = body(
        &mut record,
        defaults,
        &[
            "policy_arns",
            "role_arns",
            "iam_groups",
            "iam_tags",
            "session_tags",
            "external_id",
            "default_sts_ttl/ns",
            "max_sts_ttl/ns",
            "user_path",
            "permissions_boundary_arn",
            "mfa_serial_number",
        ],
    )?;
    let document = record.text("policy_document")?;
    let types = record.get::<Vec<String>>("credential_types")?.join(",");
    if types == "iam_user,federation_token" {
        settings["policy"] = document.into();
    } else {
        settings["credential_type"] = types.into();
        settings["policy_document"] = document.into();
    }
    record.finish()?;
    out.write(ROLES, &format!("roles/{name}"), settings)
}

fn static_role(
    mount: &Mount<'_>,
    name: &str,
    mut record: Record,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let mut key = mount.view.record(&format!("static-creds/{name}"))?.unwrap_or_default();
    record.ignore(&["name", "id"]);
    let period_s = record.seconds("rotation_period")?;
    let due_ms = key.time_ms("expiration")?;
    let data = json!({
        "settings": { "username": record.text("username")?, "rotation_period": period_s },
        "key_id": required(&mut key, "access_key")?,
        "secret": required(&mut key, "secret_key")?,
        "changed_ms": due_ms.saturating_sub(period_s.saturating_mul(1000)),
        "due_ms": due_ms,
    });
    record.finish()?;
    key.finish()?;
    out.import(STATIC_ROLES, "static-role", name, data)
}

pub(super) fn lease(mut internal: Record, lease: &Json) -> Result<Json, Error> {
    let is_user = !internal.get::<bool>("is_sts")?;
    let name = if is_user { required(&mut internal, "username")? } else { String::new() };
    Ok(json!({ "role": role_of(lease), "name": name, "is_user": is_user, "aws_role": "" }))
}
