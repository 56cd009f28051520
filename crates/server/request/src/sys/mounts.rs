//! `sys/mounts` and `sys/auth`: manage secrets engines and auth methods.

use super::mount_settings::{self, FLAGS, SETTINGS, check_options};
use super::plugin_mounts;
use crate::background::{jobs, retained_mounts};
use crate::features::leases::prefixes::{REVOKED_AT_ONCE, revoke_left};
use holdfast_access::{Capability, Inputs, acl_of_caller};
use holdfast_contract::{
    Call, Class, Field, FieldKind, Fields, FollowUp, Guard, Kind, MountEntry, Object, Operation,
    Refusal, Reply, Route, SysContext, SysMethod, Value, join, mounts,
};
use holdfast_lease::leases;
use holdfast_types::CanonPath;
use serde_json::{Value as Json, json};
use std::sync::Arc;

const ENABLE: [Field; 4] = [
    Field::new("path", FieldKind::Text, "Path of the mount.")
        .in_path()
        .public(),
    Field::new("type", FieldKind::Text, "Type, such as `kv` or `userpass`.").public(),
    Field::new(
        "config",
        FieldKind::Object,
        "Settings of the mount, as for `tune`.",
    )
    .public(),
    Field::new(
        "options",
        FieldKind::TextMap,
        "Options of the mount, such as `version`. In `tune`, an empty value removes an option, and `version=2` upgrades a KV mount.",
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
        &[SysMethod::read(list_secrets)],
    ),
    Route::new(
        "auth",
        "Lists the auth methods with their settings.",
        &[],
        &[SysMethod::read(list_auth)],
    ),
    Route::new(
        "mounts/{path*}",
        "Enables, reads and disables a secrets engine. With `/tune` at the end, reads and tunes its settings. Below `auth/`, also reads and tunes auth methods, without `sudo`.",
        &FIELDS,
        &[
            SysMethod::read(read),
            SysMethod::write(write),
            SysMethod::delete(disable),
        ],
    ),
    Route::new(
        "auth/{path*}",
        "Enables, reads and disables an auth method. With `/tune` at the end, reads and tunes its settings.",
        &FIELDS,
        &[
            SysMethod::read(read),
            SysMethod::write(write),
            SysMethod::delete(disable),
        ],
    )
    .guard(Guard::Sudo),
];

/// The older name of KV version 1.
const GENERIC: &str = "generic";
/// The older name of the LDAP secrets engine.
pub(super) const OPENLDAP: &str = "openldap";
/// The version of the built-in engines and methods, which are part of the program.
pub(super) const PLUGIN_VERSION: &str =
    concat!("v", env!("CARGO_PKG_VERSION"), "+builtin.holdfast");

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
        "running_plugin_version": PLUGIN_VERSION,
        "running_sha256": "",
        "deprecation_status": "supported",
        "config": config,
    });
    mount_settings::show_flags(entry, &mut mount);
    if let Some(plugin) = &entry.plugin {
        plugin_mounts::show(plugin, &mut mount);
    }
    if entry.is_paused {
        mount["paused"] = true.into();
    }
    mount
}

/// Like [`shown`], with what is in effect: the type and version of the mount's kind, by which
/// clients choose routes, and the system's TTLs in place of 0.
pub(super) fn shown_with_kind(entry: &MountEntry) -> Json {
    let mut mount = shown(entry);
    mount["config"]["default_lease_ttl"] = entry.default_ttl_s().into();
    mount["config"]["max_lease_ttl"] = entry.max_ttl_s().into();
    mount["type"] = entry.kind.as_str().into();
    if !entry.version.is_empty() {
        mount["options"]["version"] = entry.version.as_str().into();
    }
    mount
}

fn list_secrets(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let all = mounts::all(ctx.txn, ctx.namespace)?;
    let secrets = all.iter().filter(|entry| !entry.is_auth());
    let shown: Object = secrets.map(|entry| (entry.path.clone(), shown(entry))).collect();
    Ok(Reply::doubled(Json::Object(shown)))
}

fn list_auth(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let all = mounts::all(ctx.txn, ctx.namespace)?;
    let below = |entry: &Arc<MountEntry>| {
        let path = entry.path.strip_prefix("auth/")?.to_owned();
        Some((path, shown(entry)))
    };
    let shown: Object = all.iter().filter_map(below).collect();
    Ok(Reply::doubled(Json::Object(shown)))
}

/// The mount path in a call, and whether the call is about the mount's settings (`…/tune`).
fn target(ctx: &SysContext<'_>, call: &Call) -> Result<(String, bool), Refusal> {
    let path = call.param("path");
    let (path, tune) = path.strip_suffix("/tune").map_or((path, false), |path| (path, true));
    if is_auth(call) {
        return Ok((format!("auth/{path}"), tune));
    }
    // Clients also read and tune auth methods here. Enabling and disabling them requires rights on
    // `sys/auth`.
    if path == "auth" || path.starts_with("auth/") {
        if !tune && call.operation != Operation::Read {
            let text = format!("cannot mount \"{path}/\": it is an auth method; use sys/auth");
            return Err(Refusal::field("path", &text));
        }
        if (ctx.denies)(&format!("sys/{}", call.param("path"))) {
            return Err(Refusal::DeniedWith(
                "a policy denies this path of sys/auth; unlike in Vault, that also applies at sys/mounts/auth: narrow that rule",
            ));
        }
    }
    Ok((path.to_owned(), tune))
}

/// Whether the call is about auth methods.
fn is_auth(call: &Call) -> bool {
    call.path.components().next() == Some("auth")
}

/// The error has Vault's words too: Terraform takes them to mean that it must create the mount.
fn existing(ctx: &mut SysContext<'_>, call: &Call) -> Result<Arc<MountEntry>, Refusal> {
    let (path, tune) = target(ctx, call)?;
    mounts::at(ctx.txn, ctx.namespace, &path)?.ok_or_else(|| {
        let text = match (tune, call.operation) {
            (true, Operation::Read) => format!("cannot fetch sysview for path \"{path}/\""),
            (true, _) => format!("tune of path \"{path}/\" failed: no mount entry found"),
            _ if is_auth(call) => format!("No auth engine at {}/", call.param("path")),
            _ => format!("No secret engine mount at {path}/"),
        };
        Refusal::Invalid(format!("{text}: no matching mount at this path"))
    })
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (_, tune) = target(ctx, call)?;
    let entry = existing(ctx, call)?;
    if !tune {
        return Ok(Reply::doubled(shown(&entry)));
    }
    let mut settings = json!({
        "default_lease_ttl": entry.default_ttl_s(),
        "max_lease_ttl": entry.max_ttl_s(),
        "description": entry.description,
    });
    mount_settings::show(&entry, &mut settings);
    if let (true, Json::Object(lockout), Some(shown)) =
        (entry.is_auth(), mount_settings::lockout(&entry), settings.as_object_mut())
    {
        shown.extend(lockout);
    }
    if let Some(plugin) = entry.plugin.as_ref().filter(|plugin| !plugin.version.is_empty()) {
        settings["plugin_version"] = plugin.version.as_str().into();
    }
    if !entry.options.is_empty() {
        settings["options"] = options(&entry);
    }
    Ok(Reply::doubled(settings))
}

fn options(entry: &MountEntry) -> Json {
    entry.options.iter().map(|(key, value)| (key.clone(), Json::from(value.as_str()))).collect()
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (path, tune) = target(ctx, call)?;
    if tune { tune_mount(ctx, call) } else { enable(ctx, call, &path) }
}

/// Checks that a secrets engine or auth method can be mounted at a path.
pub(super) fn check_path(field: &str, path: &str) -> Result<(), Refusal> {
    let first = path.split('/').next().unwrap_or_default();
    let reserved = match path.strip_prefix("auth/") {
        Some(rest) => rest.is_empty(),
        None => path.is_empty() || RESERVED.contains(&first),
    };
    if reserved {
        let text = format!("is empty or reserved: cannot mount \"{path}/\"");
        return Err(Refusal::field(field, &text));
    }
    Ok(())
}

/// The type of a new mount. Older clients send `plugin`, or no type, and the name in `plugin_name`.
fn written_type(call: &Call) -> Result<&str, Refusal> {
    let config = call.fields.json("config");
    let in_config = config.and_then(|config| config.get("plugin_name")?.as_str());
    let names = [call.fields.text("type"), call.fields.text("plugin_name"), in_config];
    let name = names.into_iter().flatten().find(|name| !matches!(*name, "" | "plugin"));
    name.ok_or_else(|| {
        let text = "is required: backend type must be specified as a string";
        Refusal::field("type", text)
    })
}

/// Parameter constraints on `type` also apply to a type that another field gives.
fn check_type(ctx: &mut SysContext<'_>, call: &Call, written: &str) -> Result<(), Refusal> {
    if call.fields.text("type") == Some(written) {
        return Ok(());
    }
    let others = call
        .fields
        .iter()
        .filter(|(name, _)| *name != "type")
        .map(|(name, value)| (name, value.clone()));
    let values = others.chain([("type", Value::Text(written.to_owned()))]);
    let inputs = Inputs {
        route: &Route::new("", "", &FIELDS, &[]),
        fields: &Fields::new(values.collect(), Object::new()),
        wrap_ttl: ctx.client.wrap_ttl,
    };
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let acl = acl_of_caller(ctx.txn, caller, ctx.namespace_path)?;
    let path = CanonPath::parse(&format!("sys/{}", call.path))
        .map_err(|why| Refusal::Invalid(why.to_string()))?;
    let decision = acl.check(&path, Capability::Update, &inputs);
    decision.allowed.then_some(()).ok_or(Refusal::Denied)
}

fn enable(ctx: &mut SysContext<'_>, call: &Call, path: &str) -> Result<Reply, Refusal> {
    check_path("path", path)?;
    let written = written_type(call)?;
    check_type(ctx, call, written)?;
    let options = call.fields.text_map("options").unwrap_or_default().to_vec();
    let plugin = (written, plugin_mounts::asked_version(call));
    let (mut entry, kind) = match plugin_mounts::new_entry(ctx, path, plugin, &options)? {
        Some((entry, kind)) => {
            holdfast_host::plugin_mounts::create(ctx.txn, entry.id, &entry.id.to_string())?;
            (entry, kind)
        }
        None => new_entry(ctx, path, written, options)?,
    };
    let warnings = mount_settings::apply(&mut entry, &call.fields)?;
    if entry.default_lease_s > entry.max_ttl_s() {
        let text = format!(
            "given default lease TTL greater than system max lease TTL of {}; set max_lease_ttl too",
            mounts::SYSTEM_TTL_S
        );
        return Err(Refusal::field("config.default_lease_ttl", &text));
    }
    mounts::add(ctx.txn, ctx.namespace, &entry)?;
    start(ctx, &entry, kind)?;
    Ok(Reply { warnings, ..Reply::none() })
}

/// A mount with default settings that is not stored yet. `written` is its type as clients name it.
pub(super) fn new_entry(
    ctx: &SysContext<'_>,
    path: &str,
    written: &str,
    mut options: Vec<(String, String)>,
) -> Result<(MountEntry, &'static Kind), Refusal> {
    let class = if path.starts_with("auth/") { Class::Auth } else { Class::Secret };
    check_options(&options)?;
    let (kind, implied) = match written {
        "kv-v1" => ("kv", Some("1")),
        "kv-v2" => ("kv", Some("2")),
        GENERIC => ("kv", None),
        OPENLDAP if class == Class::Secret => ("ldap", None),
        kind => (kind, None),
    };
    if let Some(version) = implied {
        options.retain(|(key, _)| key != "version");
        options.insert(0, ("version".to_owned(), version.to_owned()));
    }
    let version = options.iter().find(|(key, _)| key == "version").map(|(_, value)| value.as_str());
    let kind = ctx.kinds.find(class, kind, version.unwrap_or_default()).ok_or_else(|| {
        let text = match class {
            Class::Auth => "is not a known auth method",
            _ => "is not a known secrets engine, or has no such version",
        };
        let others =
            "Holdfast lacks some of Vault's types: sys/plugins/catalog lists those that it has, and in the root namespace, `holdfast plugin register` adds others";
        Refusal::field("type", &format!("{text}: plugin not found in the catalog; {others}"))
    })?;
    let mut entry = MountEntry::new(ctx.txn, path, kind);
    entry.options = options;
    if written == GENERIC && kind.version == "1" || written == OPENLDAP {
        written.clone_into(&mut entry.type_alias);
    }
    Ok((entry, kind))
}

/// Writes what a new mount needs besides its entry.
pub(super) fn start(
    ctx: &mut SysContext<'_>,
    entry: &MountEntry,
    kind: &Kind,
) -> Result<(), Refusal> {
    jobs::add(ctx.txn, ctx.namespace, entry.id, kind)?;
    if let Some(gate) = kind.format
        && !ctx.txn.supports(gate)?
    {
        return Err(holdfast_barrier::TxnError::NeedsUpgrade(kind.name).into());
    }
    if entry.is_auth() {
        holdfast_access::create_mount_root(ctx.txn, ctx.namespace, entry)?;
    }
    Ok(())
}

/// Changes the version of a mount, which is possible only from KV 1 to KV 2. No data is copied:
/// version 2 reads the records of version 1. Returns a warning if the version changed.
pub(super) fn change_version(
    ctx: &mut SysContext<'_>,
    entry: &mut MountEntry,
    version: &str,
) -> Result<Option<String>, Refusal> {
    let refuse = |text| Err(Refusal::field("options.version", text));
    match (entry.version.as_str(), version) {
        // Version 1 is the default, so its option can be removed.
        ("1", "") => return Ok(None),
        (old, new) if old == new => return Ok(None),
        ("1", "2") => {}
        ("2", "" | "1") => return refuse("cannot downgrade mount from version 2"),
        _ => return refuse("invalid version provided; only KV can change, from 1 to 2"),
    }
    version.clone_into(&mut entry.version);
    entry.upgraded_ms = ctx.stamp_ms().max(1);
    let kind = entry.kind(ctx.kinds).ok_or(Refusal::Internal("unknown mount kind"))?;
    jobs::add(ctx.txn, ctx.namespace, entry.id, kind)?;
    Ok(Some(format!(
        "Upgraded the mount from version 1 to version 2. Policies must now name {0}data/ and {0}metadata/.",
        entry.path
    )))
}

fn tune_mount(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let old = existing(ctx, call)?;
    let mut entry = (*old).clone();
    let requested = call.fields.text_map("options").unwrap_or_default();
    check_options(requested)?;
    let mut warnings = Vec::new();
    for (key, value) in requested {
        if key == "version" && entry.plugin.is_none() {
            warnings.extend(change_version(ctx, &mut entry, value)?);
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
    warnings.extend(mount_settings::apply(&mut entry, &call.fields)?);
    if !["", &entry.kind, &entry.type_alias].contains(&kind) {
        warnings.push("type was ignored: the type of a mount cannot change".to_owned());
    }
    plugin_mounts::tune(ctx, call, &old, &mut entry)?;
    mounts::replace(ctx.txn, ctx.namespace, &entry)?;
    Ok(Reply { warnings, ..Reply::none() })
}

fn disable(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (path, tune) = target(ctx, call)?;
    if tune || call.param("path").is_empty() {
        return Err(Refusal::Unsupported);
    }
    // Succeeds if the mount does not exist, so that clients can repeat the call, unless its secrets remain.
    let Some(entry) =
        mounts::at(ctx.txn, ctx.namespace, &path)?.filter(|_| ctx.lookups.progress.is_none())
    else {
        return revoke_left(ctx, &path);
    };
    if entry.is_builtin() {
        let text = match entry.is_auth() {
            true => "token credential backend cannot be disabled".to_owned(),
            false => format!("cannot unmount \"{}\"", entry.path),
        };
        let text = format!("{text}: built-in mounts cannot be disabled");
        return Err(Refusal::Invalid(text));
    }
    // Most mounts have few leases: their secrets are removed before the answer. The leader removes the others.
    let mut is_all = true;
    let ended = leases::first_below(ctx.txn, ctx.namespace, entry.id, "", REVOKED_AT_ONCE)?
        .reported(&mut is_all);
    for id in &ended {
        leases::end(ctx.txn, ctx.namespace, id)?;
    }
    let mut warnings = retained_mounts::disable(ctx.txn, ctx.namespace, &entry)?;
    if !is_all {
        warnings.push("Further leases are still being revoked. To wait for them and see errors, disable the mount again.".to_owned());
    }
    let ended = ended.into_iter().map(|id| (id.mount, id.path)).collect();
    Ok(Reply { warnings, follow_up: Some(FollowUp::Revoke(ended)), ..Reply::none() })
}
