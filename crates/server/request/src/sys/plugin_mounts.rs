//! Enables, tunes and reloads the mounts of external plugins. Each change is first tried on the leader, and replaces the
//! mount's process when it is committed.

use holdfast_contract::{Call, Class, Kind, MountEntry, MountPlugin, Refusal, SysContext, mounts};
use holdfast_host::plugin_catalog::{self, PluginType, Program};
use holdfast_host::plugin_mounts::{self, fence, probe};
use serde_json::Value as Json;

const VERSION: &str = "plugin_version";

/// The version in a call; empty if it has none.
pub(super) fn asked_version(call: &Call) -> &str {
    let in_config = call.fields.json("config").and_then(|config| config.get(VERSION)?.as_str());
    [call.fields.text(VERSION), in_config]
        .into_iter()
        .flatten()
        .find(|text| !text.is_empty())
        .unwrap_or_default()
}

fn unknown_version(name: &str, version: &str) -> Refusal {
    let text = format!(
        "plugin not found in the catalog: {name} {version}; `holdfast plugin list` shows the registered versions"
    );
    Refusal::field(VERSION, &text)
}

/// Like [`super::mounts::new_entry`]. `None` if no plugin has this name.
pub(super) fn new_entry(
    ctx: &mut SysContext<'_>,
    path: &str,
    (name, version): (&str, &str),
    options: &[(String, String)],
) -> Result<Option<(MountEntry, &'static Kind)>, Refusal> {
    let is_auth = path.starts_with("auth/");
    let of = PluginType::of_mount(is_auth);
    let Some(program) = plugin_catalog::choose(ctx, of, name, version)? else {
        if plugin_catalog::choose(ctx, of, name, "")?.is_some() {
            return Err(unknown_version(name, version));
        }
        let class = if is_auth { Class::Auth } else { Class::Secret };
        let other = PluginType::of_mount(!is_auth);
        if ctx.kinds.find(class, name, "").is_none()
            && plugin_catalog::choose(ctx, other, name, "")?.is_some()
        {
            let text =
                format!("{name} is a plugin of the type `{}`, not `{}`", other.name(), of.name());
            return Err(Refusal::field("type", &text));
        }
        return Ok(None);
    };
    super::mount_settings::check_options(options)?;
    let kind = ctx.kinds.of_plugins(if is_auth { Class::Auth } else { Class::Secret });
    let kind = kind.ok_or(Refusal::Internal("no kind for plugins"))?;
    let new = MountEntry::new(ctx.txn, path, kind);
    let tried = match probe::for_mount(ctx, of, &program, options) {
        // This evaluation is not committed, but the dry run of a migration goes on with the mount's records.
        Err(Refusal::Waiting) => MountPlugin::default(),
        tried => tried?,
    };
    let entry = MountEntry {
        kind: program.name.clone(),
        accessor: new.accessor.replacen(Kind::PLUGIN, name, 1),
        options: options.to_vec(),
        plugin: Some(Box::new(tried)),
        ..new
    };
    Ok(Some((entry, kind)))
}

fn program_of(
    ctx: &mut SysContext<'_>,
    entry: &MountEntry,
    version: &str,
) -> Result<Program, Refusal> {
    let found =
        plugin_catalog::find(ctx, PluginType::of_mount(entry.is_auth()), &entry.kind, version)?;
    found.ok_or_else(|| unknown_version(&entry.kind, version))
}

fn restart(
    ctx: &mut SysContext<'_>,
    entry: &mut MountEntry,
    program: &Program,
    reloads: u64,
) -> Result<(), Refusal> {
    let tried =
        probe::for_mount(ctx, PluginType::of_mount(entry.is_auth()), program, &entry.options)?;
    entry.plugin = Some(Box::new(MountPlugin { reloads, ..tried }));
    Ok(())
}

/// Applies the version in a call to a mount that already has its new options.
pub(super) fn tune(
    ctx: &mut SysContext<'_>,
    call: &Call,
    old: &MountEntry,
    entry: &mut MountEntry,
) -> Result<(), Refusal> {
    let Some(plugin) = &old.plugin else {
        return Ok(());
    };
    // The KV plugin would take its records for those of version 1.
    if old.option("version") == Some("2") && matches!(entry.option("version"), None | Some("1")) {
        return Err(Refusal::field("options.version", "cannot downgrade mount from version 2"));
    }
    let version =
        Some(asked_version(call)).filter(|asked| !asked.is_empty()).unwrap_or(&plugin.version);
    let has_same_options = old.options.len() == entry.options.len()
        && old.options.iter().all(|option| entry.options.contains(option));
    if has_same_options {
        entry.options.clone_from(&old.options);
    }
    if version != plugin.version || !has_same_options {
        let program = program_of(ctx, entry, version)?;
        restart(ctx, entry, &program, plugin.reloads)?;
    }
    Ok(())
}

/// Replaces the process of a mount, if it has one.
pub(super) fn reload(ctx: &mut SysContext<'_>, old: &MountEntry) -> Result<(), Refusal> {
    let Some(plugin) = &old.plugin else {
        return Ok(());
    };
    let (program, mut entry) = (program_of(ctx, old, &plugin.version)?, old.clone());
    restart(ctx, &mut entry, &program, plugin.reloads + 1)?;
    Ok(mounts::replace(ctx.txn, ctx.namespace, &entry)?)
}

/// The paths of the mounts that need a program. Disabled ones do until their leases are revoked.
pub(super) fn users(
    ctx: &mut SysContext<'_>,
    of: PluginType,
    program: &Program,
) -> Result<Vec<String>, Refusal> {
    let mut paths = Vec::new();
    for id in fence::mounts(ctx.txn)? {
        if let Some(entry) = plugin_mounts::in_use(ctx.txn, id)?
            && (PluginType::of_mount(entry.is_auth()), &entry.kind) == (of, &program.name)
            && entry.plugin.as_ref().is_some_and(|plugin| plugin.version == program.version)
        {
            paths.push(entry.path.clone());
        }
    }
    paths.sort_unstable();
    Ok(paths)
}

/// Adds the plugin of a mount to its description in a response.
pub(super) fn show(plugin: &MountPlugin, mount: &mut Json) {
    mount[VERSION] = plugin.version.as_str().into();
    mount["running_plugin_version"] = plugin.version.as_str().into();
    mount["running_sha256"] = plugin.sha256.as_str().into();
    if let Some(members) = mount.as_object_mut() {
        members.shift_remove("deprecation_status");
    }
}
