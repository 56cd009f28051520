//! `sys/mounts` and `sys/auth`: manage secrets engines and auth methods.

use super::mount_settings::{self, FLAGS, SETTINGS, check_options};
use crate::background::jobs;
use crate::background::removal;
use crate::features::leases::routes::REVOKED_AT_ONCE;
use holdfast_contract::{
    Call, Class, Context, Field, FieldKind, FollowUp, Guard, Method, MountEntry, Object, Refusal,
    Reply, Route, join, mounts,
};
use holdfast_lease::leases;
use serde_json::{Value as Json, json};
use std::sync::Arc;

const ENABLE: [Field; 4] = [
    Field::new("path", FieldKind::Text, "Path of the mount.")
        .in_path()
        .public(),
    Field::new("type", FieldKind::Text, "Type, such as `kv` or `userpass`.")
        .formerly(&["plugin_name"])
        .public(),
    Field::new(
        "config",
        FieldKind::Object,
        "Settings of the mount, as for `tune`.",
    )
    .public(),
    Field::new(
        "options",
        FieldKind::TextMap,
        "Options of the mount, such as `version`. In `tune`, an empty value removes an option.",
    )
    .public(),
];

const TOP_LEVEL: [Field; ENABLE.len() + FLAGS.len()] = join(ENABLE, FLAGS);
static FIELDS: [Field; TOP_LEVEL.len() + SETTINGS.len()] = join(TOP_LEVEL, SETTINGS);

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "mounts",
        "Lists the secrets engines with their settings.",
        &[],
        &[Method::read(list_secrets)],
    ),
    Route::new(
        "auth",
        "Lists the auth methods with their settings.",
        &[],
        &[Method::read(list_auth)],
    ),
    Route::new(
        "mounts/{path*}",
        "Enables, reads and disables a secrets engine. With `/tune` at the end, reads and tunes its settings.",
        &FIELDS,
        &[
            Method::read(read),
            Method::write(write),
            Method::delete(disable),
        ],
    ),
    Route::new(
        "auth/{path*}",
        "Enables, reads and disables an auth method. With `/tune` at the end, reads and tunes its settings.",
        &FIELDS,
        &[
            Method::read(read),
            Method::write(write),
            Method::delete(disable),
        ],
    )
    .guard(Guard::Sudo),
];

/// The older name of KV version 1.
const GENERIC: &str = "generic";

/// Paths at which secrets engines cannot be mounted.
const RESERVED: [&str; 5] = ["sys", "auth", "identity", "cubbyhole", "audit"];

/// A mount in a response, with the type and options that it was enabled with.
pub(crate) fn shown(entry: &MountEntry) -> Json {
    let options = match entry.is_builtin() && entry.options.is_empty() {
        true => Json::Null,
        false => options(entry),
    };
    let mut config = json!({
        "default_lease_ttl": entry.default_lease_s,
        "max_lease_ttl": entry.max_lease_s,
    });
    mount_settings::show(entry, &mut config);
    if entry.is_auth() {
        config["user_lockout_config"] = mount_settings::lockout(entry);
    }
    let mut mount = json!({
        "type": if entry.type_alias.is_empty() { &entry.kind } else { &entry.type_alias },
        "description": entry.description,
        "accessor": entry.accessor,
        "uuid": entry.id.to_string(),
        "options": options,
        "running_plugin_version": concat!("v", env!("CARGO_PKG_VERSION"), "+builtin.holdfast"),
        "running_sha256": "",
        "deprecation_status": "supported",
        "config": config,
    });
    mount_settings::show_flags(entry, &mut mount);
    mount
}

/// Like [`shown`], for clients that choose routes by type and version: both are those of the mount's kind.
pub(super) fn shown_with_kind(entry: &MountEntry) -> Json {
    let mut mount = shown(entry);
    mount["type"] = entry.kind.as_str().into();
    if !entry.version.is_empty() {
        mount["options"]["version"] = entry.version.as_str().into();
    }
    mount
}

fn list_secrets(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let all = mounts::all(ctx.txn, ctx.namespace)?;
    let secrets = all.iter().filter(|entry| !entry.is_auth());
    let shown: Object = secrets
        .map(|entry| (entry.path.clone(), shown(entry)))
        .collect();
    Ok(Reply::doubled(Json::Object(shown)))
}

fn list_auth(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let all = mounts::all(ctx.txn, ctx.namespace)?;
    let below = |entry: &Arc<MountEntry>| {
        let path = entry.path.strip_prefix("auth/")?.to_owned();
        Some((path, shown(entry)))
    };
    let shown: Object = all.iter().filter_map(below).collect();
    Ok(Reply::doubled(Json::Object(shown)))
}

/// The mount path in a call, and whether the call is about the mount's settings (`…/tune`).
fn target(ctx: &Context<'_>, call: &Call) -> Result<(String, bool), Refusal> {
    let path = call.param("path");
    let (path, tune) = path
        .strip_suffix("/tune")
        .map_or((path, false), |path| (path, true));
    if is_auth(call) {
        return Ok((format!("auth/{path}"), tune));
    }
    // Clients also change the settings of auth methods at `sys/mounts/auth/…/tune`. Everything else about them requires
    // rights on `sys/auth`.
    if path == "auth" || path.starts_with("auth/") {
        if !tune {
            return Err(Refusal::field("path", "is an auth method; use sys/auth"));
        }
        if (ctx.denies)(&format!("sys/{path}/tune")) {
            return Err(Refusal::Denied);
        }
    }
    Ok((path.to_owned(), tune))
}

/// Whether the call is about auth methods.
fn is_auth(call: &Call) -> bool {
    call.path.segments().next() == Some("auth")
}

fn existing(ctx: &mut Context<'_>, path: &str) -> Result<Arc<MountEntry>, Refusal> {
    let entry = mounts::at(ctx.txn, ctx.namespace, path)?;
    entry.ok_or_else(|| Refusal::Invalid("no matching mount at this path".to_owned()))
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (path, tune) = target(ctx, call)?;
    let entry = existing(ctx, &path)?;
    if !tune {
        return Ok(Reply::doubled(shown(&entry)));
    }
    let mut settings = json!({
        "default_lease_ttl": entry.default_ttl_s(),
        "max_lease_ttl": entry.max_ttl_s(),
        "description": entry.description,
    });
    mount_settings::show(&entry, &mut settings);
    if let (true, Json::Object(lockout), Some(shown)) = (
        entry.is_auth(),
        mount_settings::lockout(&entry),
        settings.as_object_mut(),
    ) {
        shown.extend(lockout);
    }
    if !entry.options.is_empty() {
        settings["options"] = options(&entry);
    }
    Ok(Reply::doubled(settings))
}

fn options(entry: &MountEntry) -> Json {
    let pairs = entry.options.iter();
    pairs
        .map(|(key, value)| (key.clone(), Json::from(value.as_str())))
        .collect()
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (path, tune) = target(ctx, call)?;
    if tune {
        tune_mount(ctx, call, &path)
    } else {
        enable(ctx, call, &path)
    }
}

/// Checks that a secrets engine or auth method can be mounted at a path.
pub(super) fn check_path(field: &str, path: &str) -> Result<(), Refusal> {
    let first = path.split('/').next().unwrap_or_default();
    let reserved = match path.strip_prefix("auth/") {
        Some(rest) => rest.is_empty(),
        None => path.is_empty() || RESERVED.contains(&first),
    };
    if reserved {
        return Err(Refusal::field(field, "is empty or reserved"));
    }
    Ok(())
}

fn enable(ctx: &mut Context<'_>, call: &Call, path: &str) -> Result<Reply, Refusal> {
    let class = if is_auth(call) {
        Class::Auth
    } else {
        Class::Secret
    };
    check_path("path", path)?;
    let written = call.fields.text("type").filter(|kind| !kind.is_empty());
    let written = written.ok_or_else(|| Refusal::field("type", "is required"))?;
    let mut options = call.fields.text_map("options").unwrap_or_default().to_vec();
    check_options(&options)?;
    let (kind, implied) = match written {
        "kv-v1" => ("kv", Some("1")),
        "kv-v2" => ("kv", Some("2")),
        GENERIC => ("kv", None),
        kind => (kind, None),
    };
    if let Some(version) = implied {
        options.retain(|(key, _)| key != "version");
        options.insert(0, ("version".to_owned(), version.to_owned()));
    }
    let version = options.iter().find(|(key, _)| key == "version");
    let version = version.map(|(_, value)| value.as_str());
    let kind = ctx.kinds.find(class, kind, version.unwrap_or_default());
    let kind = kind.ok_or_else(|| {
        let text = match class {
            Class::Auth => "is not a known auth method",
            _ => "is not a known secrets engine, or has no such version",
        };
        Refusal::field("type", text)
    })?;
    let mut entry = MountEntry::new(ctx.txn, path, kind);
    entry.options = options;
    if written == GENERIC && kind.version == "1" {
        written.clone_into(&mut entry.type_alias);
    }
    let warnings = mount_settings::apply(&mut entry, call)?;
    mounts::add(ctx.txn, ctx.namespace, &entry)?;
    jobs::add(ctx.txn, ctx.namespace, entry.id, kind)?;
    if kind.format > 0 && ctx.txn.format()? < kind.format {
        return Err(holdfast_barrier::TxnError::NeedsUpgrade(kind.name).into());
    }
    if class == Class::Auth {
        holdfast_access::create_mount_root(ctx.txn, ctx.namespace, entry.id)?;
    }
    Ok(Reply {
        warnings,
        ..Reply::none()
    })
}

fn tune_mount(ctx: &mut Context<'_>, call: &Call, path: &str) -> Result<Reply, Refusal> {
    let mut entry = (*existing(ctx, path)?).clone();
    let requested = call.fields.text_map("options").unwrap_or_default();
    check_options(requested)?;
    for (key, value) in requested {
        // Version 1 is the default, so its option can be removed.
        let is_same = *value == entry.version || value.is_empty() && entry.version == "1";
        if key == "version" && !is_same {
            return Err(Refusal::field(
                "options.version",
                "cannot be changed after mounting",
            ));
        }
        entry.options.retain(|(known, _)| known != key);
        if !value.is_empty() {
            entry.options.push((key.clone(), value.clone()));
        }
    }
    check_options(&entry.options)?;
    // Earlier releases stored `generic` as `kv`. Operators must be able to correct this without losing the mount.
    let kind = call.fields.text("type").unwrap_or_default();
    if kind == GENERIC && entry.kind == "kv" && entry.version == "1" {
        GENERIC.clone_into(&mut entry.type_alias);
    }
    let mut warnings = mount_settings::apply(&mut entry, call)?;
    if !["", &entry.kind, &entry.type_alias].contains(&kind) {
        warnings.push("type was ignored: the type of a mount cannot change".to_owned());
    }
    mounts::replace(ctx.txn, ctx.namespace, &entry)?;
    Ok(Reply {
        warnings,
        ..Reply::none()
    })
}

fn disable(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (path, tune) = target(ctx, call)?;
    if tune {
        return Err(Refusal::Unsupported);
    }
    // Succeeds if the mount does not exist, so that clients can repeat the call.
    let Some(entry) = mounts::at(ctx.txn, ctx.namespace, &path)? else {
        return Ok(Reply::none());
    };
    if entry.is_builtin() {
        return Err(Refusal::Invalid(
            "built-in mounts cannot be disabled".to_owned(),
        ));
    }
    // Most mounts have few leases: their secrets are removed before the answer. The leader removes the others.
    let ended = leases::first_below(ctx.txn, ctx.namespace, entry.id, "", REVOKED_AT_ONCE)?;
    for id in &ended {
        leases::end(ctx.txn, ctx.namespace, id)?;
    }
    removal::begin(ctx.txn, ctx.namespace, &entry)?;
    let ended = ended.into_iter().map(|id| (id.mount, id.path)).collect();
    Ok(Reply {
        follow_up: Some(FollowUp::Revoke(ended)),
        ..Reply::none()
    })
}
