//! The registered external plugins. Other namespaces than the root see none.
//!
//! Nothing here is in a node's memory. A node compares the revision of its process with the
//! catalog's before each task, so a change applies to all nodes with the transaction.

use crate::plugin_mounts::probe;
use holdfast_barrier::{FormatGate, Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::{
    BoxFuture, Kind, Lookup, LookupError, PluginEntry, Refusal, SysContext, Work,
};
use holdfast_engines::{check_supported, database_plugins, plugin_program};
use holdfast_types::{Class, NamespaceId, uuid_v4};
use semver::Version;
use serde::{Deserialize, Serialize};

pub use holdfast_connectors::plugin::Program;

/// Maximum number of registered plugins of each type.
const PLUGINS_MAX: usize = 64;
/// Maximum number of registered versions of a plugin. All of them must also fit in one record.
const PLUGIN_VERSIONS_MAX: usize = 1_000;
/// Maximum size of the name or the version of a plugin in bytes.
const NAME_BYTES_MAX: usize = 128;
/// Maximum total size of the command, arguments and environment of a plugin in bytes.
const COMMAND_BYTES_MAX: usize = 32 * 1024;

/// The cluster setting that turns the sandbox on for database plugins. It is off in a cluster that was upgraded, because its
/// plugins may need any file.
pub const SANDBOX_SETTING: &str = "sandbox_database_plugins";
/// Other names of built-in kinds.
const ALIASES: [&str; 5] = ["generic", "kv-v1", "kv-v2", "openldap", Kind::PLUGIN];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PluginType {
    Auth,
    Database,
    Secret,
}

impl PluginType {
    pub const ALL: [Self; 3] = [Self::Auth, Self::Database, Self::Secret];

    /// The name in paths and responses. It is also stored.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Database => "database",
            Self::Secret => "secret",
        }
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    /// The type of the plugin of a mount.
    #[must_use]
    pub const fn of_mount(is_auth: bool) -> Self {
        if is_auth { Self::Auth } else { Self::Secret }
    }

    fn folder(self) -> Name {
        Name::new(NamespaceId::ROOT, Class::Config).with(format!("{} plugins", self.name()))
    }
}

/// An entry of the plugin catalog. Has no `Debug`, because environments may contain secrets.
#[derive(Serialize, Deserialize)]
struct Plugin {
    /// Sorted: the one without a version, then from the lowest to the highest.
    versions: Vec<PluginEntry>,
}

impl Stored for Plugin {
    const VERSION: u8 = 1;
}

/// Starts a database plugin on this node. The answer is the version that it reports.
#[derive(Clone, PartialEq)]
struct Probe(Program);

impl Lookup for Probe {
    type Answer = String;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<String, LookupError>> {
        Box::pin(async { self.0.probe().await.map_err(LookupError::failed) })
    }
}

/// An empty record that exists while [`SANDBOX_SETTING`] is on.
fn sandbox_name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with(SANDBOX_SETTING)
}

pub fn sandboxes_databases(txn: &mut Txn) -> Result<bool, TxnError> {
    txn.contains(&sandbox_name())
}

pub fn set_database_sandbox(txn: &mut Txn, is_on: bool) -> Result<(), TxnError> {
    if !is_on {
        return txn.delete(&sandbox_name());
    }
    if !txn.supports(FormatGate::PLUGIN_MOUNTS)? {
        return Err(TxnError::NeedsUpgrade(SANDBOX_SETTING));
    }
    txn.put(&sandbox_name(), Vec::new().into())
}

/// Starts a program and stops it again. Returns the version that it reports.
fn try_program(
    ctx: &mut SysContext<'_>,
    of: PluginType,
    program: &Program,
) -> Result<String, Refusal> {
    match of {
        PluginType::Database => Ok(String::clone(&*ctx.lookup(&Probe(program.clone()))?)),
        _ => Ok(probe::describe(ctx, of, program, &[])?.version),
    }
}

fn is_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(plain)
}

/// Like Vault, accepts a leading `v` and missing numbers, as in `v1.2`.
fn parse_version(text: &str) -> Option<Version> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let (numbers, rest) = text.split_at(text.find(['-', '+']).unwrap_or(text.len()));
    let missing = ".0".repeat(2_usize.saturating_sub(numbers.matches('.').count()));
    let version = Version::parse(&format!("{numbers}{missing}{rest}")).ok();
    version.filter(|_| text.len() < NAME_BYTES_MAX)
}

/// A version as the catalog has it, or an empty text for an empty one.
fn normal_version(text: &str) -> Option<String> {
    if text.is_empty() {
        return Some(String::new());
    }
    parse_version(text).map(|version| format!("v{version}"))
}

/// All registered plugins of a type, sorted by name and version.
pub fn all(ctx: &mut SysContext<'_>, of: PluginType) -> Result<Vec<Program>, Refusal> {
    let mut all = Vec::new();
    for child in ctx.txn.list(&of.folder(), ScanGuard::PointInTime)? {
        all.extend(versions(ctx, of, &child.component)?);
    }
    Ok(all)
}

fn versions(ctx: &mut SysContext<'_>, of: PluginType, name: &str) -> Result<Vec<Program>, Refusal> {
    if ctx.namespace != NamespaceId::ROOT || !is_name(name) {
        return Ok(Vec::new());
    }
    let Some(plugin) = ctx.txn.load::<Plugin>(&of.folder().with(name))? else {
        return Ok(Vec::new());
    };
    let entries = plugin.versions.iter().cloned();
    Ok(entries.map(|entry| plugin_program(name, entry)).collect())
}

/// The plugin that a mount has chosen. Its version is in the normal form.
pub(crate) fn registered(
    txn: &mut Txn,
    of: PluginType,
    name: &str,
    version: &str,
) -> Result<Option<Program>, TxnError> {
    let plugin = txn.load::<Plugin>(&of.folder().with(name))?;
    let mut entries = plugin.iter().flat_map(|plugin| &plugin.versions);
    let entry = entries.find(|entry| entry.version == version);
    Ok(entry.map(|entry| plugin_program(name, entry.clone())))
}

fn store(
    ctx: &mut SysContext<'_>,
    of: PluginType,
    name: &str,
    mut programs: Vec<Program>,
) -> Result<(), Refusal> {
    let name = of.folder().with(name);
    if programs.is_empty() {
        return Ok(ctx.txn.delete(&name)?);
    }
    programs.sort_by_key(|program| parse_version(&program.version));
    let versions = programs.into_iter().map(entry).collect();
    Ok(ctx.txn.store(&name, &Plugin { versions })?)
}

pub(crate) fn entry(program: Program) -> PluginEntry {
    PluginEntry {
        version: program.version,
        command: program.command,
        sha256: program.sha256,
        args: program.args,
        env: program.env,
        revision: program.revision,
    }
}

fn new_revision(ctx: &SysContext<'_>) -> String {
    let mut random = [0; 16];
    ctx.txn.fill_random(&mut random);
    uuid_v4(random)
}

/// The plugin with exactly this version. An empty one names the plugin without a version.
pub fn find(
    ctx: &mut SysContext<'_>,
    of: PluginType,
    name: &str,
    version: &str,
) -> Result<Option<Program>, Refusal> {
    let version = normal_version(version);
    let mut programs = versions(ctx, of, name)?.into_iter();
    Ok(programs.find(|program| Some(&program.version) == version.as_ref()))
}

/// Like [`find`], but an empty version falls back to the highest.
pub fn choose(
    ctx: &mut SysContext<'_>,
    of: PluginType,
    name: &str,
    version: &str,
) -> Result<Option<Program>, Refusal> {
    match find(ctx, of, name, version)? {
        None if version.is_empty() => Ok(versions(ctx, of, name)?.pop()),
        found => Ok(found),
    }
}

fn check(ctx: &SysContext<'_>, of: PluginType, program: &Program) -> Result<(), Refusal> {
    if !is_name(&program.name) {
        let text = format!("must have at most {NAME_BYTES_MAX} letters, digits and `-_.`");
        return Err(Refusal::field("name", &text));
    }
    // Code that knows a kind by its name must never meet a plugin's mount with that name.
    let is_built_in = if of == PluginType::Database {
        check_supported("name", &program.name)?;
        database_plugins().any(|built_in| built_in == program.name)
    } else {
        let mut names = ctx.kinds.iter().map(|kind| kind.name).chain(ALIASES);
        names.any(|built_in| built_in == program.name)
    };
    if is_built_in {
        let text = "is that of a built-in plugin, which cannot be replaced; choose another name";
        return Err(Refusal::field("name", text));
    }
    if program.sha256.len() != 64 || !program.sha256.bytes().all(|c| c.is_ascii_hexdigit()) {
        let text = "must be the file's SHA-256 checksum as 64 hexadecimal digits";
        return Err(Refusal::field("sha256", text));
    }
    let bytes: usize = program.args.iter().chain(&program.env).map(|text| text.len() + 1).sum();
    if program.command.len() + bytes > COMMAND_BYTES_MAX {
        return Err(Refusal::Invalid(format!(
            "command, args and env have more than {COMMAND_BYTES_MAX} bytes"
        )));
    }
    program.check().map_err(|(field, why)| Refusal::field(field, why))
}

/// Registers a plugin, or replaces the one with its name and version, if it starts: a database plugin on this node, and
/// others on the leader. Without a version, it gets the one that it reports.
///
/// # Errors
/// [`Refusal::Invalid`] when a field is wrong or the plugin does not start.
pub fn register(
    ctx: &mut SysContext<'_>,
    of: PluginType,
    mut program: Program,
) -> Result<(), Refusal> {
    ctx.require_root_namespace()?;
    check(ctx, of, &program)?;
    program.sha256.make_ascii_lowercase();
    let wrong = || Refusal::field("version", "is not a valid semantic version, such as v1.2.3");
    program.version = normal_version(&program.version).ok_or_else(wrong)?;
    let gate = match of {
        PluginType::Database => FormatGate::DATABASE_PLUGINS,
        _ => FormatGate::PLUGIN_MOUNTS,
    };
    if !ctx.txn.supports(gate)? {
        let text = "external plugins need a newer version of Holdfast on all nodes; finish the upgrade first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let reported = match try_program(ctx, of, &program) {
        Err(Refusal::Upstream(why)) => return Err(Refusal::Invalid(why)),
        // Development builds report texts that are not versions.
        reported => normal_version(&reported?).unwrap_or_default(),
    };
    if program.version.is_empty() {
        program.version = reported;
    } else if !reported.is_empty() && reported != program.version {
        let text = format!("differs from {reported}, which the plugin reports (version mismatch)");
        return Err(Refusal::field("version", &text));
    }
    let name = program.name.clone();
    let mut programs = versions(ctx, of, &name)?;
    let is_full = programs.is_empty()
        && ctx.txn.has_at_least(&of.folder(), PLUGINS_MAX, ScanGuard::SoftLimit)?;
    programs.retain(|other| other.version != program.version);
    if is_full || programs.len() >= PLUGIN_VERSIONS_MAX {
        return Err(Refusal::Invalid(format!(
            "at most {PLUGINS_MAX} plugins with {PLUGIN_VERSIONS_MAX} versions each can be registered; deregister one"
        )));
    }
    program.revision = new_revision(ctx);
    programs.push(program);
    store(ctx, of, &name, programs)
}

/// Removes and returns the plugin that [`find`] finds.
pub fn deregister(
    ctx: &mut SysContext<'_>,
    of: PluginType,
    name: &str,
    version: &str,
) -> Result<Option<Program>, Refusal> {
    let Some(found) = find(ctx, of, name, version)? else {
        return Ok(None);
    };
    let mut programs = versions(ctx, of, name)?;
    programs.retain(|other| other.version != found.version);
    store(ctx, of, name, programs).map(|()| Some(found))
}

/// Makes all nodes replace their processes of a plugin. Returns whether it is registered.
///
/// # Errors
/// [`Refusal::Upstream`] when one of its versions does not start. Nothing is replaced then.
pub fn reload(ctx: &mut SysContext<'_>, of: PluginType, name: &str) -> Result<bool, Refusal> {
    let mut programs = versions(ctx, of, name)?;
    if programs.is_empty() {
        return Ok(false);
    }
    for program in &mut programs {
        try_program(ctx, of, program)?;
        program.revision = new_revision(ctx);
    }
    store(ctx, of, name, programs).map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_normalized_and_ordered_as_in_vault() {
        for (given, expected) in [
            ("", Some("")),
            ("1.10", Some("v1.10.0")),
            ("v2-rc.1+a", Some("v2.0.0-rc.1+a")),
            ("v1.2.3", Some("v1.2.3")),
            ("latest", None),
        ] {
            assert_eq!(normal_version(given).as_deref(), expected);
        }
        let ordered = ["", "v1.2.3", "v1.10.0-rc.1", "v1.10.0"].map(parse_version);
        assert!(ordered.is_sorted());
    }
}
