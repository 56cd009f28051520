//! The methods that verify signed tokens: JWT, OIDC and Kubernetes.

use super::settings::token_fields;
use super::{ROLES, config, each, finished, leave_out};
use crate::Error;
use crate::item::Out;
use crate::source::Mount;
use serde_json::json;

const JWT_CONFIG: &[&str] = &[
    "oidc_discovery_url",
    "oidc_discovery_ca_pem",
    "oidc_client_id",
    "oidc_client_secret",
    "oidc_response_mode",
    "oidc_response_types",
    "jwks_url",
    "jwks_ca_pem",
    "jwks_pairs",
    "jwt_validation_pubkeys",
    "jwt_supported_algs",
    "bound_issuer",
    "default_role",
    "provider_config",
    "namespace_in_state",
];

const JWT_ROLE: &[&str] = &[
    "bound_audiences",
    "bound_subject",
    "bound_claims",
    "bound_claims_type",
    "claim_mappings",
    "user_claim",
    "user_claim_json_pointer",
    "groups_claim",
    "max_age/ns",
    "oidc_scopes",
    "allowed_redirect_uris",
    "verbose_oidc_logging",
    "callback_mode",
    "poll_interval",
    "oidc_disable_confirmation",
];

const KUBERNETES_CONFIG: &[&str] = &[
    "host:kubernetes_host",
    "ca_cert:kubernetes_ca_cert",
    "token_reviewer_jwt",
    "pem_keys",
    "issuer",
    "disable_iss_validation",
    "disable_local_ca_jwt",
    "use_annotations_as_alias_metadata",
];

const KUBERNETES_ROLE: &[&str] = &[
    "bound_service_account_names",
    "bound_service_account_namespaces",
    "bound_service_account_namespace_selector",
    "audience",
    "alias_name_source",
];

pub(super) fn jwt(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    config(mount, out, |mut record, out| {
        let why = "Holdfast rejects certificates with unknown critical extensions";
        leave_out(&mut record, out, &["unsupported_critical_cert_extensions"], why);
        finished(record, json!({ "namespace_in_state": false }), JWT_CONFIG)
    })?;
    each(mount, out, ROLES, ("role/", "role/"), |_, mut record, _| {
        let mut fields = token_fields(&mut record)?;
        // Roles without a type are older than OIDC logins.
        let kind = record.text("role_type")?;
        fields["role_type"] = if kind.is_empty() { "jwt" } else { kind.as_str() }.into();
        for name in ["clock_skew_leeway", "expiration_leeway", "not_before_leeway"] {
            // A negative leeway means none, and 0 the default.
            let nanoseconds: i64 = record.get(name)?;
            let seconds = (nanoseconds / 1_000_000_000).abs().max(1);
            fields[name] = (seconds * nanoseconds.signum()).into();
        }
        Ok(json!({ "fields": finished(record, fields, JWT_ROLE)? }))
    })
}

pub(super) fn kubernetes(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    config(mount, out, |record, _| {
        // Vault checks the issuer in a configuration that is older than this field.
        let defaults = json!({ "disable_iss_validation": false });
        finished(record, defaults, KUBERNETES_CONFIG)
    })?;
    each(mount, out, ROLES, ("role/", "role/"), |_, mut record, _| {
        let fields = token_fields(&mut record)?;
        Ok(json!({ "fields": finished(record, fields, KUBERNETES_ROLE)? }))
    })
}
