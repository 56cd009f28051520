//! What Vault's core and `sys/` store, apart from tokens and leases.

mod policies;
pub(crate) mod policy_text;
mod settings;
pub(crate) mod tables;

pub(crate) use settings::{after, quoted};

use crate::engines::{self, Convert};
use crate::item::Out;
use crate::record::Record;
use crate::source::{Mount, Namespace};
use crate::{Error, Sink, auth, plugins};
pub use policies::{is_initial_policy, stand_in_policy};
use serde_json::json;
use tables::{Rest, Settings};

/// The paths of the mounts that every namespace has. Their records have conversions of their own.
const BUILT_IN: [&str; 4] = ["sys/", "auth/token/", "cubbyhole/", "identity/"];
/// By the number that Vault stores. 0 is the default.
const TOKEN_TYPES: [&str; 5] = ["", "service", "batch", "default-service", "default-batch"];

/// Converts a namespace itself, its policies and its mounts. Returns the mounts whose records are to be converted.
pub(crate) fn before<'n, 'a>(
    namespace: &'n Namespace<'a>,
    settings: Settings,
    sink: &mut dyn Sink,
) -> Result<Vec<(&'n Mount<'a>, Convert)>, Error> {
    if !namespace.path.is_empty() {
        let (parent, name) = tables::split(&namespace.path);
        let body = json!({ "custom_metadata": settings.metadata });
        Out::new(sink, parent, "sys/").write("namespaces", &format!("namespaces/{name}"), body)?;
    }
    let mut out = Out::new(sink, &namespace.path, "sys/");
    policies::convert(&namespace.view, &mut out)?;
    let locked = "core/login/lockedUsers/";
    if namespace.view.names(locked).next().is_some() {
        namespace.view.ignore(locked);
        out.note(
            "locked-users",
            "lockouts after failed logins do not move; Holdfast starts counting again",
        );
    }
    let mut moving = Vec::new();
    for (mount, rest) in namespace.mounts.iter().zip(settings.mounts) {
        // Vault 2 mounts it in every cluster. Its records, if there are any, are reported as unread.
        if mount.kind == "agent_registry" {
            continue;
        }
        let mut has_moved = false;
        out.on(&mount.path).attempt("", |out| {
            convert_mount(namespace, mount, rest, out)?;
            has_moved = true;
            Ok(())
        })?;
        match conversion(mount) {
            _ if BUILT_IN.contains(&mount.path.as_str()) => {}
            Some(convert) if has_moved => moving.push((mount, convert)),
            _ => mount.view.ignore(""),
        }
    }
    Ok(moving)
}

fn conversion(mount: &Mount<'_>) -> Option<Convert> {
    if mount.is_plugin {
        return Some(plugins::convert);
    }
    if !mount.path.starts_with("auth/") {
        return engines::conversion(&mount.kind);
    }
    let convert: Convert = auth::convert;
    auth::KINDS.contains(&mount.kind.as_str()).then_some(convert)
}

fn convert_mount(
    namespace: &Namespace<'_>,
    mount: &Mount<'_>,
    rest: Rest,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let Rest { written_type, options, mut config, mut entry } = rest;
    let is_auth = mount.path.starts_with("auth/");
    let is_external = !entry.text("running_sha256")?.is_empty();
    if !BUILT_IN.contains(&mount.path.as_str()) && conversion(mount).is_none() {
        let class = match (is_external, is_auth) {
            (true, _) => "external plugin",
            (false, true) => "auth method",
            (false, false) => "secrets engine",
        };
        let count = mount.view.names("").count();
        let advice = plugins::advice(namespace, mount, &entry.text("plugin_version")?)?;
        let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
        return Err(Error::Record(format!(
            "Holdfast does not have the {class} {written_type}, so the mount and its records stay behind ({count}){advice}"
        )));
    }
    if entry.get::<bool>("tainted")? {
        let why =
            "the mount was being moved or disabled; save another snapshot when that has ended";
        return Err(Error::Record(why.to_owned()));
    }
    entry.ignore(&["table", "running_plugin_version", "mount_state"]);
    let mut lockout = config.nested("user_lockout_config")?;
    let mut settings = tuning(is_auth, &mut entry, &mut config, &mut lockout)?;
    // Only in Vault is it on by default.
    if mount.kind == "approle" {
        let disable = &mut settings["user_lockout_config"]["lockout_disable"];
        *disable = json!(*disable == true);
    }
    for record in [entry, config, lockout] {
        record.report_rest("", out);
    }
    let mut data = json!({ "type": written_type, "accessor": mount.accessor, "options": options, "settings": settings });
    if mount.is_plugin {
        plugins::add_to_mount(mount, &mut data)?;
    }
    let label = if is_auth { "auth methods" } else { "secrets engines" };
    out.on("sys/").import(label, "mount", &mount.path, data)
}

/// The fields of `tune`.
fn tuning(
    is_auth: bool,
    entry: &mut Record,
    config: &mut Record,
    lockout: &mut Record,
) -> Result<serde_json::Value, Error> {
    let mut settings = json!({});
    entry.copy(
        &mut settings,
        &["description", "local", "seal_wrap", "external_entropy_access", "plugin_version"],
    )?;
    config.copy(
        &mut settings,
        &[
            "default_lease_ttl/ns",
            "max_lease_ttl/ns",
            "force_no_cache",
            "listing_visibility",
            "audit_non_hmac_request_keys",
            "audit_non_hmac_response_keys",
            "passthrough_request_headers",
            "allowed_response_headers",
            "allowed_managed_keys",
            "delegated_auth_accessors",
            "identity_token_key",
            "trim_request_trailing_slashes",
        ],
    )?;
    let token_type = TOKEN_TYPES
        .get(config.get::<usize>("token_type")?)
        .ok_or_else(|| Error::Record("its token type is unknown".to_owned()))?;
    if is_auth {
        let mut body = json!({});
        lockout.copy(
            &mut body,
            &[
                "lockout_threshold",
                "lockout_duration/ns",
                "lockout_counter_reset:lockout_counter_reset_duration/ns",
                "disable_lockout:lockout_disable",
            ],
        )?;
        settings["user_lockout_config"] = body;
        settings["token_type"] = json!(token_type);
    }
    Ok(settings)
}
