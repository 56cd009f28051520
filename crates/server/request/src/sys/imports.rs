//! The imports of `sys/`: mounts with their accessors, and what exists in a new cluster although nobody wrote it.

use super::mount_settings::{self, FLAGS, SETTINGS};
use super::mounts::{change_version, check_path, new_entry, shown, start};
use crate::background::{removal, retained_mounts};
use holdfast_access::PolicyName;
use holdfast_access::policies;
use holdfast_barrier::ScanGuard;
use holdfast_contract::{
    Call, Field, Fields, MountEntry, Object, Operation, Refusal, Route, Run, SysContext, SysImport,
    decode, described, join, mounts, route_call,
};
use holdfast_core::migration;
use holdfast_host::plugin_mounts;
use holdfast_types::{CanonPath, Date, rfc3339};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Maximum length in bytes of the accessor of an imported mount.
const ACCESSOR_BYTES_MAX: usize = 128;

const CORS: &str = "config/cors";
const QUOTAS: &str = "quotas/config";
const AUDITED_HEADERS: &str = "config/auditing/request-headers/";

pub(crate) static IMPORTS: &[SysImport] = &[
    SysImport { name: "mount", state: mount_state, put: put_mount, remove: remove_mount },
    SysImport { name: "policy", state: policy_state, put: put_policy, remove: remove_policy },
    SysImport { name: "setting", state: setting_state, put: put_setting, remove: remove_setting },
];

static TUNING_FIELDS: [Field; FLAGS.len() + SETTINGS.len()] = join(FLAGS, SETTINGS);
static TUNING: Route = Route::new("settings", "", &TUNING_FIELDS, &[]);

/// A mount. Its key is its path.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Mount {
    #[serde(rename = "type")]
    kind: String,
    accessor: String,
    options: BTreeMap<String, String>,
    /// The fields of `tune`. Those that are missing get their defaults.
    settings: Object,
    /// For the mount of an external plugin, which names its keys after this ID.
    backend_uuid: Option<String>,
}

/// An ACL policy. Its key is its name.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Policy {
    text: String,
    /// 0 for never.
    expires_ms: u64,
    cas_required: bool,
    /// The source's policy cannot move. It may restrict what other policies grant, so all who have it are denied access.
    #[serde(default)]
    stand_in: bool,
}

/// It does not parse, and tokens with such a policy are denied access.
const STAND_IN: &str = "This policy did not move from Vault. Until you write it, tokens that have it are denied all access.";

fn canon(path: &str) -> Result<CanonPath, Refusal> {
    CanonPath::parse(path).map_err(|why| Refusal::field("key", &why.to_string()))
}

fn fields(
    route: &'static Route,
    params: &[(&'static str, String)],
    body: Object,
) -> Result<Fields, Refusal> {
    let (fields, unknown) = decode(route, params, &[], body)?;
    match unknown.into_iter().next() {
        Some(text) => Err(Refusal::Invalid(text)),
        None => Ok(fields),
    }
}

/// Runs a route of `sys/`, so that an import is validated like a request. Returns the data of the response.
fn run(
    ctx: &mut SysContext<'_>,
    operation: Operation,
    path: &str,
    body: Object,
) -> Result<Json, Refusal> {
    let matched = route_call(super::SYSTEM.routes, operation, &canon(path)?)?;
    let Run::InTransaction(handler) = matched.method.run else {
        return Err(Refusal::Unsupported);
    };
    let call = Call {
        operation,
        fields: fields(matched.route, &matched.params, body)?,
        path: matched.path,
        params: matched.params,
    };
    Ok(handler.handle(ctx, &call)?.data.map_or(Json::Null, Json::Object))
}

fn is_empty(ctx: &mut SysContext<'_>, entry: &MountEntry) -> Result<bool, Refusal> {
    let root = mounts::prefix(ctx.namespace, entry.id);
    Ok(entry.kind == "kv"
        && !ctx.txn.has_at_least(
            &root,
            1,
            ScanGuard::Tolerated("a first write meanwhile ends with the mount, as at an unmount"),
        )?)
}

/// A mount with the identity of another one, and default settings.
fn untuned(ctx: &SysContext<'_>, entry: &MountEntry) -> Result<MountEntry, Refusal> {
    let kind = entry.kind(ctx.kinds).ok_or(Refusal::Internal("unknown mount kind"))?;
    Ok(MountEntry {
        id: entry.id,
        accessor: entry.accessor.clone(),
        description: entry.description.clone(),
        options: entry.options.clone(),
        created_ms: entry.created_ms,
        moved_from: entry.moved_from.clone(),
        upgraded_ms: entry.upgraded_ms,
        ..MountEntry::new(ctx.txn, entry.path.trim_end_matches('/'), kind)
    })
}

fn mount_state(ctx: &mut SysContext<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let Some(entry) = mounts::at(ctx.txn, ctx.namespace, key)? else {
        return Ok(None);
    };
    if !mounts::is_imported(ctx.txn, ctx.namespace, &entry.accessor)?
        && untuned(ctx, &entry)? == *entry
        && (entry.is_builtin() || is_empty(ctx, &entry)?)
    {
        return Ok(None);
    }
    let mut state = shown(&entry);
    // An upgrade changes it.
    state["running_plugin_version"] = Json::Null;
    if entry.plugin.is_some() {
        state["running_sha256"] = Json::Null;
    }
    Ok(Some(state))
}

fn check_accessor(ctx: &mut SysContext<'_>, path: &str, accessor: &str) -> Result<(), Refusal> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    if !(1..=ACCESSOR_BYTES_MAX).contains(&accessor.len()) || !accessor.bytes().all(is_plain) {
        let text = format!("must have 1 to {ACCESSOR_BYTES_MAX} letters, digits, - and _");
        return Err(Refusal::field("accessor", &text));
    }
    // Aliases and policy templates name auth methods by their accessors, so those are compared with every method. The
    // others are compared with imported ones only: reading all mounts for each would take quadratic time.
    let is_auth = path.starts_with("auth/");
    if is_auth != accessor.starts_with("auth_") {
        let text = "must begin with auth_ for auth methods, and only for them";
        return Err(Refusal::field("accessor", text));
    }
    let mut is_taken = mounts::is_imported(ctx.txn, ctx.namespace, accessor)?;
    if is_auth {
        // Its purge would delete the aliases of the new mount.
        if let Some((deleted, _)) = retained_mounts::deleted(ctx.txn, ctx.namespace)?
            .iter()
            .find(|(other, _)| other.accessor == accessor)
        {
            let text = format!(
                "belongs to the deleted mount {}; run `holdfast auth undelete` or `holdfast auth purge` first",
                deleted.path
            );
            return Err(Refusal::field("accessor", &text));
        }
        let all = mounts::committed_within(ctx.txn, ctx.namespace, "auth/")?;
        for other in all.iter().filter(|other| other.accessor == accessor) {
            // This transaction may have removed it.
            is_taken |= mounts::at(ctx.txn, ctx.namespace, &other.path)?
                .is_some_and(|now| now.accessor == accessor);
        }
    }
    if is_taken {
        let text = "belongs to a mount at another path; move that mount back, or disable it";
        return Err(Refusal::field("accessor", text));
    }
    Ok(())
}

fn put_mount(ctx: &mut SysContext<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let mount: Mount = described(data)?;
    let path = canon(key.trim_end_matches('/'))?;
    let path = path.as_str();
    let settings = fields(&TUNING, &[], mount.settings)?;
    let options: Vec<(String, String)> = mount.options.into_iter().collect();
    let old = mounts::at(ctx.txn, ctx.namespace, path)?;
    if old.as_ref().is_none_or(|old| old.accessor != mount.accessor) {
        check_accessor(ctx, path, &mount.accessor)?;
    }
    if let Some(old) = old.as_ref().filter(|old| old.is_builtin()) {
        if old.kind != mount.kind {
            return Err(Refusal::field("type", "is not that of the built-in mount"));
        }
        mount_settings::check_options(&options)?;
        let mut entry = MountEntry { accessor: mount.accessor, options, ..untuned(ctx, old)? };
        mount_settings::apply(&mut entry, &settings)?;
        return replace(ctx, old, &entry);
    }
    check_path("key", path)?;
    let (mut entry, kind) = if mount.backend_uuid.is_some() {
        let plugin = (mount.kind.as_str(), settings.text("plugin_version").unwrap_or_default());
        let missing = || Refusal::field("type", "is not a registered plugin; register it again");
        super::plugin_mounts::new_entry(ctx, path, plugin, &options)?.ok_or_else(missing)?
    } else {
        new_entry(ctx, path, &mount.kind, options)?
    };
    entry.accessor = mount.accessor;
    mount_settings::apply(&mut entry, &settings)?;
    if let Some(old) = old {
        let old_uuid = old.plugin.as_ref().map(|_| plugin_mounts::backend_uuid(ctx.txn, old.id));
        // A mount of an earlier migration has been in use since, like one that was enabled here.
        let is_imported = ctx.txn.contains(&migration::mount_name(old.id))?;
        let is_recreated =
            is_imported && (old.accessor != entry.accessor || old.kind != entry.kind);
        let fits = old.kind == entry.kind
            && old.version <= entry.version
            && old_uuid.transpose()? == mount.backend_uuid;
        if fits && !is_recreated {
            let version = std::mem::replace(&mut entry.version, old.version.clone());
            (entry.id, entry.created_ms, entry.upgraded_ms) =
                (old.id, old.created_ms, old.upgraded_ms);
            (entry.generation, entry.history_lost_ms) = (old.generation, old.history_lost_ms);
            (entry.original, entry.is_paused) = (old.original, old.is_paused);
            change_version(ctx, &mut entry, &version)?;
            return replace(ctx, &old, &entry);
        }
        // No snapshot could bring back what clients wrote to this mount.
        if !is_recreated && !is_empty(ctx, &old)? {
            let text = "differs from the type or version of the mount at this path, or that is another mount of the plugin; move or disable that mount";
            return Err(Refusal::field("type", text));
        }
        take_away(ctx, &old)?;
        mounts::add_in_place(ctx.txn, ctx.namespace, &entry)?;
    } else {
        mounts::add(ctx.txn, ctx.namespace, &entry)?;
    }
    if let Some(uuid) = &mount.backend_uuid {
        plugin_mounts::create(ctx.txn, entry.id, uuid)?;
    }
    start(ctx, &entry, kind)?;
    Ok(mounts::mark_imported(ctx.txn, ctx.namespace, &entry.accessor)?)
}

fn replace(ctx: &mut SysContext<'_>, old: &MountEntry, new: &MountEntry) -> Result<(), Refusal> {
    // Its users would log in as new entities: not disabled, without their groups, and without MFA.
    if old.accessor != new.accessor
        && holdfast_identity::has_aliases(ctx.txn, ctx.namespace, &old.accessor)?
    {
        let text = "cannot replace the one that aliases in Holdfast name; move the auth method to another path with `holdfast auth move`, or delete its aliases";
        return Err(Refusal::field("accessor", text));
    }
    mounts::unmark_imported(ctx.txn, ctx.namespace, &old.accessor)?;
    mounts::mark_imported(ctx.txn, ctx.namespace, &new.accessor)?;
    Ok(mounts::replace(ctx.txn, ctx.namespace, new)?)
}

/// An auth method goes even if clients have used it here, so it is retained with what they have written.
fn take_away(ctx: &mut SysContext<'_>, entry: &MountEntry) -> Result<(), Refusal> {
    if entry.is_auth() && ctx.txn.contains(&migration::own_data_name(entry.id))? {
        retained_mounts::disable(ctx.txn, ctx.namespace, entry)?;
    } else {
        removal::begin(ctx.txn, ctx.namespace, entry)?;
    }
    Ok(())
}

/// The leader revokes the leases and deletes the data. It must not find the aliases: if the source has moved the mount,
/// the accessor comes back at another path, and otherwise the migration removes them.
fn remove_mount(ctx: &mut SysContext<'_>, key: &str) -> Result<(), Refusal> {
    match mounts::at(ctx.txn, ctx.namespace, key)? {
        Some(entry) if !entry.is_builtin() => {
            mounts::unmark_imported(ctx.txn, ctx.namespace, &entry.accessor)?;
            let anonymous =
                MountEntry { accessor: entry.id.to_string(), ..MountEntry::clone(&entry) };
            take_away(ctx, &anonymous)
        }
        _ => Ok(()),
    }
}

fn policy_name(key: &str) -> Result<PolicyName, Refusal> {
    PolicyName::parse(key).map_err(|why| Refusal::field("key", &why.to_string()))
}

fn policy_state(ctx: &mut SysContext<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let name = policy_name(key)?;
    let stored = policies::load(ctx.txn, ctx.namespace, &name)?;
    let written = stored
        .filter(|stored| !name.is_built_in() || stored.version > 1)
        .filter(|stored| !name.is_default() || stored.text != holdfast_access::DEFAULT_POLICY);
    Ok(written.map(|stored| json!([stored.text, stored.ends_ms, stored.cas_required])))
}

fn put_policy(ctx: &mut SysContext<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let (name, policy) = (policy_name(key)?, described::<Policy>(data)?);
    if policy.stand_in {
        let stand_in = policies::PolicyVersion { text: STAND_IN.to_owned(), ..Default::default() };
        return Ok(policies::store(ctx.txn, ctx.namespace, &name, stand_in)?);
    }
    let mut body = Object::new();
    if policy.expires_ms != 0 {
        if policy.expires_ms <= ctx.txn.date(ctx.stamp_ms()).unix_ms() {
            return remove_policy(ctx, key);
        }
        body.insert("expiration".to_owned(), rfc3339(Date::from_unix_ms(policy.expires_ms)).into());
    }
    let stored = policies::load(ctx.txn, ctx.namespace, &name)?;
    body.insert("cas".to_owned(), stored.map_or(0, |stored| stored.version).into());
    body.insert("cas_required".to_owned(), policy.cas_required.into());
    body.insert("policy".to_owned(), policy.text.into());
    run(ctx, Operation::Write, &format!("policies/acl/{name}"), body).map(drop)
}

/// A built-in policy gets its initial text.
fn remove_policy(ctx: &mut SysContext<'_>, key: &str) -> Result<(), Refusal> {
    let name = policy_name(key)?;
    policies::delete(ctx.txn, ctx.namespace, &name)?;
    if name.is_default() {
        holdfast_access::write_default_policy(ctx.txn, ctx.namespace)?;
    }
    Ok(())
}

/// The key of a setting is the path of a route whose read does not tell by its status whether it was written.
fn check_setting(key: &str) -> Result<(), Refusal> {
    if [CORS, QUOTAS].contains(&key) || key.starts_with(AUDITED_HEADERS) {
        return Ok(());
    }
    Err(Refusal::field("key", "is not a setting that can be imported"))
}

fn setting_state(ctx: &mut SysContext<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    check_setting(key)?;
    let state = match run(ctx, Operation::Read, key, Object::new()) {
        Err(Refusal::Invalid(_)) if key.starts_with(AUDITED_HEADERS) => return Ok(None),
        read => read?,
    };
    let is_initial = match key.strip_prefix(AUDITED_HEADERS) {
        Some(name) => {
            ["correlation-id", "user-agent", "x-correlation-id"].contains(&name)
                && state[name]["hmac"] == false
        }
        None if key == CORS => state["enabled"] == false,
        None => {
            let quotas = crate::features::quotas::load(ctx.txn, ctx.namespace)?;
            quotas.exempt.is_empty()
                && quotas.absolute_exempt.is_empty()
                && !quotas.headers
                && !quotas.audit
        }
    };
    Ok((!is_initial).then_some(state))
}

fn put_setting(ctx: &mut SysContext<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    check_setting(key)?;
    run(ctx, Operation::Write, key, described(data)?).map(drop)
}

fn remove_setting(ctx: &mut SysContext<'_>, key: &str) -> Result<(), Refusal> {
    check_setting(key)?;
    let operation = if key == QUOTAS { Operation::Write } else { Operation::Delete };
    run(ctx, operation, key, Object::new()).map(drop)
}
