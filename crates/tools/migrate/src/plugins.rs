//! Mounts that move to an external plugin: those of Vault's external plugins, and of its built-in ones that exist as programs.
//!
//! Only the plugin knows what its records mean, so they move verbatim.

use crate::Error;
use crate::item::Out;
use crate::record::{Record, is_zero};
use crate::source::{Mount, Namespace};
use crate::sys::quoted;
use data_encoding::BASE64;
use holdfast_proto::backendplugin::{
    BackendAuth, BackendRequest, EntityAlias, LeaseOptions, Number,
};
use holdfast_types::CanonPath;
use prost::Message as _;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// Vault's built-in types that HashiCorp publishes as `vault-plugin-secrets-NAME` or `vault-plugin-auth-NAME`.
const OF_HASHICORP: &str = "secret/ad secret/alicloud secret/gcpkms secret/mongodbatlas secret/terraform \
    auth/alicloud auth/cf auth/kerberos auth/oci";
/// Those that are in `OpenBao`'s repository of plugins.
const OF_OPENBAO: &str = "secret/consul secret/nomad auth/radius";

fn class(mount: &Mount<'_>) -> &'static str {
    if mount.path.starts_with("auth/") { "auth" } else { "secret" }
}

/// The type and the name that a mount's plugin has in a catalog.
pub(crate) fn id(mount: &Mount<'_>) -> String {
    format!("{}/{}", class(mount), mount.kind)
}

/// What makes a mount move whose type Holdfast lacks; `None` if no program is known.
pub(crate) fn advice(
    namespace: &Namespace<'_>,
    mount: &Mount<'_>,
    version: &str,
) -> Result<Option<String>, Error> {
    if !namespace.path.is_empty() {
        return Ok(Some("only the root namespace can have external plugins".to_owned()));
    }
    let (id, class, name) = (id(mount), class(mount), quoted(&mount.kind));
    let is_in = |list: &str| list.split_whitespace().any(|known| known == id);
    let key = format!("core/plugin-catalog/{id}/{version}");
    let mut flags = vec!["--sha256=CHECKSUM".to_owned(), "--command=FILE".to_owned()];
    let program = if let Some(mut known) = namespace.view.record(key.trim_end_matches('/'))? {
        let sha256 = BASE64.decode(known.text("sha256")?.as_bytes()).unwrap_or_default();
        let command = known.text("command")?;
        flags[0] = format!("--sha256={}", data_encoding::HEXLOWER.encode(&sha256));
        flags[1] = quoted(&format!("--command={command}"));
        flags.extend((!version.is_empty()).then(|| quoted(&format!("--version={version}"))));
        // Both can contain secrets.
        for (field, flag) in [("args", "--args=ARGUMENT"), ("env", "--env=NAME=VALUE")] {
            flags.extend((!is_zero(&known.take(field))).then(|| flag.to_owned()));
        }
        format!("the file {} of Vault's plugin_directory", quoted(&command))
    } else if is_in(OF_HASHICORP) {
        format!("HashiCorp's vault-plugin-{}-{name}", class.replace("secret", "secrets"))
    } else if is_in(OF_OPENBAO) {
        format!("the {name} plugin of OpenBao's repository openbao-plugins")
    } else {
        return Ok(None);
    };
    Ok(Some(format!(
        "to move it, copy {program} to plugins.directory on every node, run `holdfast plugin register {} {class} {name}`, and migrate again",
        flags.join(" ")
    )))
}

/// Completes the description of a mount.
pub(crate) fn add_to_mount(mount: &Mount<'_>, data: &mut Json) -> Result<(), Error> {
    if mount.backend_aware_uuid.is_empty() {
        return Err(Error::Record("it has no backend_aware_uuid".to_owned()));
    }
    data["backend_uuid"] = json!(mount.backend_aware_uuid);
    let version = &mut data["settings"]["plugin_version"];
    if version.as_str().is_none_or(|version| version.contains("+builtin")) {
        *version = json!("");
    }
    Ok(())
}

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    for key in mount.view.names("") {
        if CanonPath::normalise(key) != key {
            out.omit(key, "it moves, but no request can name it, because its name is not in Unicode NFC; rename it in Vault");
        }
        out.attempt_restriction(key, |out| {
            let value = BASE64.encode(&mount.view.verbatim(key)?.unwrap_or_default());
            out.import("records of plugins", "plugin value", key, json!({ "base64": value }))
        })?;
    }
    Ok(())
}

fn within<'a>(mount: &Mount<'_>, path: &'a str) -> Result<&'a str, Error> {
    let elsewhere = || Error::Record("it was issued before its mount was moved".to_owned());
    path.strip_prefix(mount.path.as_str()).ok_or_else(elsewhere)
}

/// What the plugin gets back to renew or revoke a secret. `None` for the TTL of a KV secret, which has nothing to revoke.
pub(crate) fn lease(mount: &Mount<'_>, lease: &Json) -> Result<Option<Json>, Error> {
    let mut secret = Record::of(lease["secret"].clone())?;
    let (internal, renewable) = (secret.take("internal_data"), secret.get::<bool>("renewable")?);
    if !renewable && is_zero(&internal) {
        return Ok(None);
    }
    Ok(Some(json!({
        "path": within(mount, lease["path"].as_str().unwrap_or_default())?,
        "internal_data": internal.to_string(),
        "data": lease["data"].to_string(),
        "ttl_ns": secret.get::<i64>("lease")?,
        "max_ttl_ns": secret.get::<i64>("max_ttl")?,
        "renewable": renewable,
    })))
}

fn alias(described: Json) -> Result<EntityAlias, Error> {
    let mut alias = Record::of(described)?;
    let (name, metadata) = (alias.text("name")?, alias.get("metadata")?);
    Ok(EntityAlias { name, metadata, ..EntityAlias::default() })
}

/// The request that renews a token, as the server keeps it after a login. `policies` are those that the plugin has granted.
pub(crate) fn proof(
    mount: &Mount<'_>,
    auth: &Json,
    policies: BTreeSet<String>,
    (path, created_ms): (&str, u64),
) -> Result<String, Error> {
    let (mut auth, policies) = (Record::of(auth.clone())?, Vec::from_iter(policies));
    let groups: Vec<Json> = auth.get("group_aliases")?;
    let auth = BackendAuth {
        lease_options: Some(LeaseOptions {
            ttl: auth.get("lease")?,
            renewable: auth.get("renewable")?,
            increment: 0,
            issue_time: Some(Number { number: i64::try_from(created_ms / 1000).unwrap_or(0) }),
            max_ttl: auth.get("max_ttl")?,
        }),
        internal_data: auth.take("internal_data").to_string(),
        display_name: auth.text("display_name")?,
        token_policies: policies.clone(),
        policies,
        metadata: auth.get("metadata")?,
        period: auth.get("period")?,
        num_uses: auth.get("num_uses")?,
        alias: auth.get::<Option<Json>>("alias")?.map(alias).transpose()?,
        group_aliases: groups.into_iter().map(alias).collect::<Result<_, _>>()?,
        bound_cidrs: auth.get("bound_cidrs")?,
        explicit_max_ttl: auth.get("explicit_max_ttl")?,
        no_default_policy: auth.get("no_default_policy")?,
        ..BackendAuth::default()
    };
    let request = BackendRequest {
        operation: "renew".to_owned(),
        path: within(mount, path)?.to_owned(),
        data: "null".to_owned(),
        auth: Some(auth),
        ..BackendRequest::default()
    };
    Ok(BASE64.encode(&request.encode_to_vec()))
}
