//! Cert: the configuration, CRLs and roles.

use super::settings::token_fields;
use super::{Needs, RECORD, ROLES, each, finished, import_config, leave_out, refused};
use crate::Error;
use crate::item::Out;
use crate::record::{Record, is_zero};
use crate::source::Mount;
use serde_json::{Map, Value as Json, json};

/// Maximum number of serial numbers per imported CRL, so that it fits into one item. A longer one is split.
const SERIALS_MAX: usize = 16_000;

const CONFIG: &[&str] =
    &["disable_binding", "enable_identity_alias_metadata", "ocsp_cache_size", "role_cache_size"];

const ROLE: &[&str] = &[
    "Certificate:certificate",
    "DisplayName:display_name",
    "AllowedNames:allowed_names",
    "AllowedCommonNames:allowed_common_names",
    "AllowedDNSSANs:allowed_dns_sans",
    "AllowedEmailSANs:allowed_email_sans",
    "AllowedURISANs:allowed_uri_sans",
    "AllowedOrganizationalUnits:allowed_organizational_units",
    "AllowedOrganizations:allowed_organizations",
    "RequiredExtensions:required_extensions",
    "AllowedMetadataExtensions:allowed_metadata_extensions",
    "OcspCaCertificates:ocsp_ca_certificates",
    "OcspEnabled:ocsp_enabled",
    "OcspServersOverride:ocsp_servers_override",
    "OcspFailOpen:ocsp_fail_open",
    "OcspQueryAllServers:ocsp_query_all_servers",
    "OcspThisUpdateMaxAge:ocsp_this_update_max_age/ns",
    "OcspMaxRetries:ocsp_max_retries",
];

pub(super) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let mut needs = Needs::default();
    // Also if Vault has none: Holdfast stores one with the first role, which would conflict with a later snapshot.
    needs.attempt("config", out, |out| {
        let mut record = mount.view.record("config")?.unwrap_or_default();
        let why = "failed logins do not return details of the certificate";
        leave_out(&mut record, out, &["enable_metadata_on_failures"], why);
        let defaults = json!({ "enable_identity_alias_metadata": false });
        import_config(out, json!({ "fields": finished(record, defaults, CONFIG)? }))
    })?;
    for name in mount.view.names("crls/") {
        let key = format!("crls/{name}");
        needs.attempt(&key, out, |out| {
            crl(&key, mount.view.record(&key)?.unwrap_or_default(), out)
        })?;
    }
    each(mount, out, ROLES, ("cert/", "certs/"), |_, mut record, _| {
        record.ignore(&["Name"]);
        let fields = token_fields(&mut record)?;
        needs.role(&finished(record, fields, ROLE)?)
    })
}

/// Converts a CRL. Vault keeps only the serial numbers of a CRL. Returns the keys of the parts.
fn crl(key: &str, mut record: Record, out: &mut Out<'_>) -> Result<Vec<String>, Error> {
    if !is_zero(&record.take("cdp")) {
        return Err(refused(
            "Holdfast does not fetch CRLs from a URL; write the list itself to `crl` in Vault",
        ));
    }
    let serials: Map<String, Json> = record.get("serials")?;
    record.finish()?;
    let serials: Vec<&String> = serials.keys().collect();
    let mut parts = serials.chunks(SERIALS_MAX);
    let first = parts.next().unwrap_or_default();
    out.import("auth CRLs", RECORD, key, json!({ "serials": first }))?;
    let mut keys = vec![key.to_owned()];
    for part in parts {
        let key_of_part = format!("{key}.part{}", keys.len() + 1);
        out.import("auth CRLs", RECORD, &key_of_part, json!({ "serials": part }))?;
        let why = format!("it continues {key}; delete it when you replace that CRL");
        out.note(&key_of_part, &why);
        keys.push(key_of_part);
    }
    Ok(keys)
}
