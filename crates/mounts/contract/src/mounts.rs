//! The mount table, which contains secrets engines, auth methods and built-in mounts.
//!
//! ```text
//! path/<components>  MountEntry   the mount at this path; finding a mount reads one record per path component
//! id/<mount id>    Place        the mount's path; for a removed mount, its entry until its data is deleted
//! imported/<accessor>           empty; `holdfast migrate` brought the mount with this accessor
//! generation       Generation   overwritten by every change of the table
//! count            MountCount   the settled number of mounts, since format 9
//! nesting/<slot>                empty; touched by a new mount for each path above it, since format 9
//! ```
//! Mounts cannot be nested. Of two concurrent changes that would nest mounts, the inner one has read that the outer path is
//! free, and the outer one has read its nesting row, so the second one conflicts. Before format 9, all changes conflict on the
//! generation.

use crate::inert_fields::InertFields;
use crate::kind::{Class as KindClass, Kind, Kinds};
use crate::login::LockoutSettings;
use crate::namespaces;
use crate::plugin_mount::MountPlugin;
use crate::refusal::Refusal;
use holdfast_barrier::{
    Appended, Bounded, FormatGate, Name, ScanGuard, ShardedCounter, Stored, Txn, TxnError,
};
use holdfast_types::limits::{PATH_COMPONENTS_MAX, TXN_ASSERTS_MAX};
use holdfast_types::{CanonPath, Class, MountId, NamespaceId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The system's default and maximum time to live in seconds: 768 hours.
pub const SYSTEM_TTL_S: u64 = 768 * 3600;
/// The mount of `sys/`. Built-in mounts have the same id in every namespace.
pub const SYSTEM: MountId = MountId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
/// The mount of `auth/token/`.
pub const TOKEN: MountId = MountId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);
/// The mount of `cubbyhole/`.
pub const CUBBYHOLE: MountId = MountId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3]);
/// The mount of `identity/`.
pub const IDENTITY: MountId = MountId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 4]);
/// All built-in mounts.
pub const BUILTIN: [MountId; 4] = [SYSTEM, TOKEN, CUBBYHOLE, IDENTITY];

/// Maximum number of components in a mount path.
const MOUNT_COMPONENTS_MAX: usize = 16;
const _: () = assert!(MOUNT_COMPONENTS_MAX < PATH_COMPONENTS_MAX);
/// Maximum number of mounts per namespace.
const MOUNTS_MAX: u64 = 20_000;
/// Number of nesting rows per namespace. Paths share them, so that they need not be deleted.
const NESTING_SLOTS: u32 = 4093;
/// Number of mounts up to which a commit verifies each entry of a listing.
const VERIFIED_MOUNTS: usize = 2_000;
const _: () =
    assert!(VERIFIED_MOUNTS * 2 <= TXN_ASSERTS_MAX, "the verified mounts fit a transaction");

/// A mount.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MountEntry {
    /// The id. The names of all records of the mount begin with it.
    pub id: MountId,
    /// The path with a trailing slash.
    pub path: String,
    /// Name of the kind, or of the external plugin.
    pub kind: String,
    /// Version of the kind; empty if the kind has only one.
    pub version: String,
    /// An identifier for clients.
    pub accessor: String,
    /// A description from the operator.
    pub description: String,
    /// Options from the operator, such as `version`.
    pub options: Vec<(String, String)>,
    /// Default time to live in seconds; 0 = the system's default.
    pub default_lease_s: u64,
    /// Maximum time to live in seconds; 0 = the system's maximum.
    pub max_lease_s: u64,
    /// `unauth`, `hidden` or empty.
    pub listing_visibility: String,
    /// Time of creation, milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// For auth methods: the type of issued tokens.
    pub token_type: MountTokenType,
    /// For auth methods: when users are locked out.
    pub lockout: LockoutSettings,
    /// Fields of requests that audit records contain in plaintext.
    pub audit_non_hmac_request_keys: Vec<String>,
    /// Fields of responses that audit records contain in plaintext.
    pub audit_non_hmac_response_keys: Vec<String>,
    /// The headers of a request that an external plugin gets.
    pub passthrough_request_headers: Vec<String>,
    /// The headers that an external plugin can set in a response.
    pub allowed_response_headers: Vec<String>,
    /// The path before the mount was last moved; empty if it never was.
    pub moved_from: String,
    /// The keys in hardware security modules that the mount may use.
    pub allowed_managed_keys: Vec<String>,
    /// The type to read back, if the mount was enabled under an older name of its kind; otherwise empty.
    pub type_alias: String,
    /// Settings that are only read back, such as `seal_wrap`.
    pub inert: InertFields,
    /// When a KV mount was upgraded from version 1, milliseconds since the Unix epoch; 0 = never.
    pub upgraded_ms: u64,
    /// How often it was undeleted. Its tokens descend from an anchor with this number, so earlier ones stay revoked.
    pub generation: u64,
    /// When its records were found to be outdated, as after a restore of this mount alone; 0 = never.
    pub history_lost_ms: u64,
    /// The first of the mounts that were restored from one another; `None` for that one itself.
    pub original: Option<(NamespaceId, MountId)>,
    /// See [`MountEntry::check_resumed`].
    pub is_paused: bool,
    /// `None` if the kind is built in.
    pub plugin: Option<Box<MountPlugin>>,
}

impl Stored for MountEntry {
    const VERSION: u8 = 6;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::MOUNT_TYPE_ALIASES, members: &["type_alias", "inert"] },
        Appended { format: FormatGate::KV_UPGRADE_TIME, members: &["upgraded_ms"] },
        Appended {
            format: FormatGate::UNDO,
            members: &["generation", "history_lost_ms", "original", "is_paused"],
        },
        Appended { format: FormatGate::PLUGIN_MOUNTS, members: &["plugin"] },
    ];

    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        decode_extended(version, bytes)
    }
}

/// Decodes version 1, which ends before [`MountEntry::token_type`], and later ones, which may end before
/// [`MountEntry::allowed_managed_keys`]. The default values of all later fields are encoded as zeros.
fn decode_extended<T: DeserializeOwned>(version: u8, bytes: &[u8]) -> Option<T> {
    matches!(version, 1..=6)
        .then(|| postcard::from_bytes(&[bytes, &[0; 32]].concat()).ok())
        .flatten()
}

/// The type of the tokens that an auth method issues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountTokenType {
    /// Service tokens, unless the user or role requests another type.
    #[default]
    DefaultService,
    /// Batch tokens, unless the user or role requests another type.
    DefaultBatch,
    /// Only service tokens.
    Service,
    /// Only batch tokens.
    Batch,
}

impl MountTokenType {
    const ALL: [Self; 4] = [Self::DefaultService, Self::DefaultBatch, Self::Service, Self::Batch];

    /// The name in requests and responses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::DefaultService => "default-service",
            Self::DefaultBatch => "default-batch",
            Self::Service => "service",
            Self::Batch => "batch",
        }
    }

    /// The type with this name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.as_str() == text)
    }
}

#[derive(Serialize, Deserialize)]
struct Generation(u64);

impl Stored for Generation {
    const VERSION: u8 = 1;
}

#[derive(Serialize, Deserialize)]
struct MountCount(u64);

impl Stored for MountCount {
    const VERSION: u8 = 1;
}

#[derive(Serialize, Deserialize)]
enum Place {
    At(String),
    Removed(Box<MountEntry>),
}

// Nodes of the previous release read this too: the entry comes last, and they ignore the bytes after its last member.
impl Stored for Place {
    const VERSION: u8 = 2;

    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        decode_extended(version, bytes)
    }
}

/// The parent name of the records that a mount stores.
#[must_use]
pub fn prefix(namespace: NamespaceId, mount: MountId) -> Name {
    Name::new(namespace, Class::Engine).with(mount.to_string())
}

impl MountEntry {
    /// A new mount with default settings.
    #[must_use]
    pub fn new(txn: &Txn, path: &str, kind: &Kind) -> Self {
        let mut id = [0; 16];
        txn.fill_random(&mut id);
        let mut tail = [0; 4];
        txn.fill_random(&mut tail);
        let prefix =
            if kind.class == KindClass::Auth || path.starts_with("auth/") { "auth_" } else { "" };
        let options = if kind.version.is_empty() {
            Vec::new()
        } else {
            vec![("version".to_owned(), kind.version.to_owned())]
        };
        Self {
            id: MountId(id),
            path: format!("{path}/"),
            kind: kind.name.to_owned(),
            version: kind.version.to_owned(),
            accessor: format!("{prefix}{}_{:08x}", kind.name, u32::from_be_bytes(tail)),
            description: String::new(),
            options,
            default_lease_s: 0,
            max_lease_s: 0,
            listing_visibility: String::new(),
            created_ms: txn.stamp_ms(),
            token_type: MountTokenType::default(),
            lockout: LockoutSettings { disabled: !kind.lockout, ..LockoutSettings::default() },
            audit_non_hmac_request_keys: Vec::new(),
            audit_non_hmac_response_keys: Vec::new(),
            passthrough_request_headers: Vec::new(),
            allowed_response_headers: Vec::new(),
            moved_from: String::new(),
            allowed_managed_keys: Vec::new(),
            type_alias: String::new(),
            inert: InertFields::default(),
            upgraded_ms: 0,
            generation: 0,
            history_lost_ms: 0,
            original: None,
            is_paused: false,
            plugin: None,
        }
    }

    /// Refuses what a restored mount must not do beside its original, or before an operator has seen what it lacks.
    ///
    /// # Errors
    /// While it is paused.
    pub fn check_resumed(&self) -> Result<(), Refusal> {
        if !self.is_paused {
            return Ok(());
        }
        Err(Refusal::Invalid(format!(
            "this mount is paused after a restore, so it changes no external system, accepts no one-time code and signs no certificate or CRL; run `holdfast operator resume --mount {}` in its namespace",
            self.path.trim_end_matches('/')
        )))
    }

    /// Whether this is an auth mount.
    #[must_use]
    pub fn is_auth(&self) -> bool {
        self.path.starts_with("auth/")
    }

    /// Whether this is a built-in mount.
    #[must_use]
    pub fn is_builtin(&self) -> bool {
        BUILTIN.contains(&self.id)
    }

    /// The kind; `None` if it is not registered.
    #[must_use]
    pub fn kind(&self, kinds: &Kinds) -> Option<&'static Kind> {
        let class = match (self.is_builtin(), self.is_auth()) {
            (true, _) => KindClass::Builtin,
            (false, true) => KindClass::Auth,
            (false, false) => KindClass::Secret,
        };
        match self.plugin {
            None => kinds.find(class, &self.kind, &self.version),
            Some(_) => kinds.of_plugins(class),
        }
    }

    /// Default time to live of leases and tokens in seconds.
    #[must_use]
    pub const fn default_ttl_s(&self) -> u64 {
        or_system(self.default_lease_s)
    }

    /// Maximum time to live of leases and tokens in seconds.
    #[must_use]
    pub const fn max_ttl_s(&self) -> u64 {
        or_system(self.max_lease_s)
    }

    /// An option's value.
    #[must_use]
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

const fn or_system(seconds: u64) -> u64 {
    if seconds == 0 { SYSTEM_TTL_S } else { seconds }
}

fn table(namespace: NamespaceId) -> Name {
    Name::new(namespace, Class::Mount).with("path")
}

fn entry_name(namespace: NamespaceId, path: &str) -> Name {
    table(namespace).with_all(path.split('/').filter(|component| !component.is_empty()))
}

fn places(namespace: NamespaceId) -> Name {
    Name::new(namespace, Class::Mount).with("id")
}

fn place_name(namespace: NamespaceId, id: MountId) -> Name {
    places(namespace).with(id.to_string())
}

/// Finds the mount of a path. Also returns the path within the mount.
pub fn find(
    txn: &mut Txn,
    namespace: NamespaceId,
    path: &CanonPath,
) -> Result<Option<(Arc<MountEntry>, CanonPath)>, TxnError> {
    let mut prefix = String::new();
    for component in path.components().take(MOUNT_COMPONENTS_MAX) {
        if !prefix.is_empty() {
            prefix.push('/');
        }
        prefix.push_str(component);
        if let Some(entry) = at(txn, namespace, &prefix)? {
            let rest = path.strip_prefix(&prefix);
            return Ok(Some((entry, rest.ok_or(TxnError::Corrupt("mount"))?)));
        }
    }
    Ok(None)
}

/// The committed mount with whose path a text begins, such as a rule of a policy. The commit does not verify these reads.
pub fn enclosing(
    txn: &mut Txn,
    namespace: NamespaceId,
    text: &str,
) -> Result<Option<MountEntry>, TxnError> {
    let prefixes = text
        .match_indices('/')
        .map(|(end, _)| &text[..end])
        .take_while(|prefix| CanonPath::parse(prefix).is_ok());
    for prefix in prefixes.take(MOUNT_COMPONENTS_MAX) {
        let first =
            txn.read_any::<MountEntry>(&entry_name(namespace, prefix), ScanGuard::PointInTime)?;
        if first.as_ref().is_none_or(|one| text.starts_with(&one.path)) {
            return Ok(first);
        }
    }
    Ok(None)
}

/// The mount at exactly this path.
pub fn at(
    txn: &mut Txn,
    namespace: NamespaceId,
    path: &str,
) -> Result<Option<Arc<MountEntry>>, TxnError> {
    txn.load(&entry_name(namespace, path))
}

/// The mount with this id, and whether it was removed. Removed mounts are found until their data is deleted.
pub fn by_id(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: MountId,
) -> Result<Option<(Arc<MountEntry>, bool)>, TxnError> {
    let Some(place) = txn.load::<Place>(&place_name(namespace, id))? else {
        return Ok(None);
    };
    Ok(match &*place {
        Place::At(path) => at(txn, namespace, path)?.map(|entry| (entry, false)),
        Place::Removed(entry) => Some((Arc::new(MountEntry::clone(entry)), true)),
    })
}

/// Whether the auth method of an alias is disabled. A migration can have passed its accessor to another mount.
pub fn is_disabled(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: MountId,
    accessor: &str,
) -> Result<bool, TxnError> {
    let place = txn.load::<Place>(&place_name(namespace, id))?;
    Ok(matches!(place.as_deref(), Some(Place::Removed(entry)) if entry.accessor == accessor))
}

/// Whether a namespace has mounts that are not built in. Removed mounts count until their data is deleted.
pub fn has_own(txn: &mut Txn, namespace: NamespaceId) -> Result<bool, TxnError> {
    let builtin = BUILTIN.map(|id| id.to_string());
    let found = txn.some_below(
        &places(namespace),
        BUILTIN.len(),
        ScanGuard::Mark("the namespace is removed"),
    )?;
    Ok(!matches!(found, Bounded::All(ids) if ids.iter().all(|id| builtin.contains(id))))
}

/// All mounts, sorted by path. If there are thousands, the commit verifies only that none was added,
/// moved or removed.
pub fn all(txn: &mut Txn, namespace: NamespaceId) -> Result<Vec<Arc<MountEntry>>, TxnError> {
    all_within(txn, namespace, "")
}

/// Like [`all`], for the mounts below a path such as `auth/`.
pub fn all_within(
    txn: &mut Txn,
    namespace: NamespaceId,
    prefix: &str,
) -> Result<Vec<Arc<MountEntry>>, TxnError> {
    let root = entry_name(namespace, prefix);
    let paths = txn.walk(&root, usize::MAX, ScanGuard::PointInTime)?;
    if paths.len() > VERIFIED_MOUNTS {
        txn.contains(&generation_name(namespace))?;
        let mut entries = committed_within(txn, namespace, prefix)?;
        entries.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        return Ok(entries.into_iter().map(Arc::new).collect());
    }
    let mut entries = Vec::new();
    for path in paths {
        entries.extend(at(txn, namespace, &format!("{prefix}/{path}"))?);
    }
    Ok(entries)
}

/// All committed mounts, for requests that change nothing: the commit does not verify these reads.
pub fn committed(txn: &mut Txn, namespace: NamespaceId) -> Result<Vec<MountEntry>, TxnError> {
    committed_within(txn, namespace, "")
}

/// Like [`committed`], for the mounts at or below a path.
pub fn committed_within(
    txn: &mut Txn,
    namespace: NamespaceId,
    prefix: &str,
) -> Result<Vec<MountEntry>, TxnError> {
    let found =
        txn.read_all_below::<MountEntry>(&entry_name(namespace, prefix), ScanGuard::PointInTime)?;
    Ok(found.into_iter().map(|(_, entry)| entry).collect())
}

/// The removed mounts whose data is not deleted yet. The commit does not verify these reads.
pub fn removed(txn: &mut Txn, namespace: NamespaceId) -> Result<Vec<MountEntry>, TxnError> {
    let found = txn.read_all_below::<Place>(&places(namespace), ScanGuard::PointInTime)?;
    let removed = found.into_iter().filter_map(|(_, place)| match place {
        Place::At(_) => None,
        Place::Removed(entry) => Some(*entry),
    });
    Ok(removed.collect())
}

/// Adds a mount.
///
/// # Errors
/// [`Refusal::Invalid`] when the path is in use, or there are too many mounts.
pub fn add(txn: &mut Txn, namespace: NamespaceId, entry: &MountEntry) -> Result<(), Refusal> {
    check_free(txn, namespace, entry.path.trim_end_matches('/'))?;
    if !change_count(txn, namespace, entry.id, |count, txn| count.take(txn, MOUNTS_MAX))? {
        let text = format!("a namespace can have at most {MOUNTS_MAX} mounts");
        return Err(Refusal::Invalid(text));
    }
    Ok(insert(txn, namespace, entry)?)
}

/// Adds a mount at the path of one that this transaction has removed.
pub fn add_in_place(
    txn: &mut Txn,
    namespace: NamespaceId,
    entry: &MountEntry,
) -> Result<(), TxnError> {
    change_count(txn, namespace, entry.id, |count, txn| count.force(txn, MOUNTS_MAX))?;
    insert(txn, namespace, entry)
}

/// Changes the number of mounts. The first change in format 9 counts the table and stores the result.
fn change_count<T>(
    txn: &mut Txn,
    namespace: NamespaceId,
    MountId([first, second, ..]): MountId,
    change: impl FnOnce(&mut ShardedCounter, &mut Txn) -> Result<T, TxnError>,
) -> Result<T, TxnError> {
    let name = Name::new(namespace, Class::Mount).with("count");
    let stored = txn.load::<MountCount>(&name)?.map(|count| count.0);
    let guard = ScanGuard::Row(&generation_name(namespace));
    let count = match stored {
        Some(count) => count,
        None => txn.count_below(&table(namespace), guard)? as u64,
    };
    let mut counter = ShardedCounter::new(&name, count, [first, second]);
    let result = change(&mut counter, txn)?;
    if stored != Some(counter.settled) && txn.has_unshared_rows()? {
        txn.store(&name, &MountCount(counter.settled))?;
    }
    Ok(result)
}

/// The row that every new mount below a path writes. The hash is part of the format.
fn nesting_guard(txn: &mut Txn, namespace: NamespaceId, path: &str) -> Result<Name, TxnError> {
    if !txn.has_unshared_rows()? {
        return Ok(generation_name(namespace));
    }
    let bytes = path.bytes().filter(|byte| *byte != b'/');
    let slot = bytes.fold(0, |hash, byte| (hash * 257 + u32::from(byte)) % NESTING_SLOTS);
    Ok(Name::new(namespace, Class::Mount).with("nesting").with(slot.to_string()))
}

/// Whether there is a mount at a path or below it. The commit verifies this.
pub fn any_within(txn: &mut Txn, namespace: NamespaceId, path: &str) -> Result<bool, TxnError> {
    let (name, guard) = (entry_name(namespace, path), nesting_guard(txn, namespace, path)?);
    let mut cursor = Vec::new();
    while let Some(rest) = txn.next_below(&name, &mut cursor, 1, ScanGuard::Row(&guard))?.pop() {
        // This transaction may have removed it.
        if txn.contains(&name.clone().with_all(rest.iter().map(String::as_str)))? {
            return Ok(true);
        }
    }
    txn.contains(&name)
}

/// Moves a mount to another path. Its id stays, so its data, leases and tokens do too.
///
/// # Errors
/// [`Refusal::Invalid`] when the path is in use.
pub fn relocate(
    txn: &mut Txn,
    namespace: NamespaceId,
    entry: &MountEntry,
    path: &str,
) -> Result<(), Refusal> {
    txn.delete(&entry_name(namespace, &entry.path))?;
    check_free(txn, namespace, path)?;
    let moved =
        MountEntry { path: format!("{path}/"), moved_from: entry.path.clone(), ..entry.clone() };
    Ok(insert(txn, namespace, &moved)?)
}

/// Checks that a new mount at a path is not nested with another one.
///
/// # Errors
/// [`Refusal::Invalid`] when the path is in use.
pub fn check_free(txn: &mut Txn, namespace: NamespaceId, path: &str) -> Result<(), Refusal> {
    let canon = CanonPath::parse(path).map_err(|why| Refusal::field("path", &why.to_string()))?;
    if canon.components().count() > MOUNT_COMPONENTS_MAX {
        return Err(Refusal::field("path", "has too many segments for a mount"));
    }
    if let Some((taken, _)) = find(txn, namespace, &canon)? {
        // Vault names an auth method as `sys/auth` lists it.
        let at = taken.path.strip_prefix("auth/").unwrap_or(&taken.path);
        let text = format!("path is already in use at {at}");
        return Err(Refusal::Invalid(text));
    }
    // Mounts are found before namespaces, so this one would receive the namespace's requests.
    if let (Some(own), Some(first)) =
        (namespaces::by_id(txn, namespace)?, canon.components().next())
        && namespaces::at(txn, &format!("{}{first}", own.path))?.is_some()
    {
        let text = format!("path is already in use by the namespace {first}/");
        return Err(Refusal::Invalid(text));
    }
    if any_within(txn, namespace, path)? {
        let text = format!("existing mount at {}/ or below it", canon.as_str());
        return Err(Refusal::Invalid(text));
    }
    Ok(())
}

/// Adds a mount without checking or counting it. For the initial mounts of a namespace.
pub fn insert(txn: &mut Txn, namespace: NamespaceId, entry: &MountEntry) -> Result<(), TxnError> {
    let path = entry.path.trim_end_matches('/').to_owned();
    change_generation(txn, namespace)?;
    if txn.has_unshared_rows()? {
        let mut rest = path.as_str();
        while let Some((above, _)) = rest.rsplit_once('/') {
            let guard = nesting_guard(txn, namespace, above)?;
            txn.touch(&guard)?;
            rest = above;
        }
    }
    txn.store(&place_name(namespace, entry.id), &Place::At(path))?;
    replace(txn, namespace, entry)
}

/// Replaces a mount's settings.
pub fn replace(txn: &mut Txn, namespace: NamespaceId, entry: &MountEntry) -> Result<(), TxnError> {
    txn.store(&entry_name(namespace, &entry.path), entry)
}

/// Removes a mount from its path. [`by_id`] finds its entry until [`forget`] is called.
pub fn remove(txn: &mut Txn, namespace: NamespaceId, entry: &MountEntry) -> Result<(), TxnError> {
    if txn.has_unshared_rows()? {
        change_count(txn, namespace, entry.id, |count, txn| count.subtract(txn, 1))?;
    }
    change_generation(txn, namespace)?;
    txn.delete(&entry_name(namespace, &entry.path))?;
    unmark_imported(txn, namespace, &entry.accessor)?;
    store_removed(txn, namespace, entry)
}

/// Stores the entry of a mount that is at no path.
pub fn store_removed(
    txn: &mut Txn,
    namespace: NamespaceId,
    entry: &MountEntry,
) -> Result<(), TxnError> {
    txn.store(&place_name(namespace, entry.id), &Place::Removed(Box::new(entry.clone())))
}

/// Deletes the entry of a removed mount, after its data was deleted.
pub fn forget(txn: &mut Txn, namespace: NamespaceId, id: MountId) -> Result<(), TxnError> {
    txn.delete(&place_name(namespace, id))
}

fn imported_name(namespace: NamespaceId, accessor: &str) -> Name {
    Name::new(namespace, Class::Mount).with("imported").with(accessor)
}

/// Whether a mount with this accessor exists that came from another server.
pub fn is_imported(
    txn: &mut Txn,
    namespace: NamespaceId,
    accessor: &str,
) -> Result<bool, TxnError> {
    txn.contains(&imported_name(namespace, accessor))
}

/// See [`is_imported`].
pub fn mark_imported(
    txn: &mut Txn,
    namespace: NamespaceId,
    accessor: &str,
) -> Result<(), TxnError> {
    txn.put(&imported_name(namespace, accessor), Zeroizing::new(Vec::new()))
}

/// See [`is_imported`].
pub fn unmark_imported(
    txn: &mut Txn,
    namespace: NamespaceId,
    accessor: &str,
) -> Result<(), TxnError> {
    if is_imported(txn, namespace, accessor)? {
        txn.delete(&imported_name(namespace, accessor))?;
    }
    Ok(())
}

/// The row that is written when a mount of the namespace is added, moved or removed. Except in the root namespace,
/// creating the first child namespace writes it too.
#[must_use]
pub fn generation_name(namespace: NamespaceId) -> Name {
    Name::new(namespace, Class::Mount).with("generation")
}

/// Writes the row [`generation_name`].
pub fn change_generation(txn: &mut Txn, namespace: NamespaceId) -> Result<(), TxnError> {
    txn.overwrite(&generation_name(namespace), &Generation(txn.index()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_version_1_have_default_settings() {
        let old = (
            MountId([7; 16]),
            "kv/",
            "kv",
            "2",
            "kv_1",
            "",
            vec![("version", "2")],
            0_u64,
            60_u64,
            "",
            99_u64,
        );
        let bytes = postcard::to_vec(&old).unwrap();
        let entry = MountEntry::decode(1, &bytes).unwrap();
        assert_eq!((entry.path.as_str(), entry.created_ms), ("kv/", 99));
        assert_eq!(entry.token_type, MountTokenType::DefaultService);
        assert!(!entry.lockout.disabled && entry.moved_from.is_empty());
        let again = postcard::to_vec(&entry).unwrap();
        assert_eq!(MountEntry::decode(2, &again).as_ref(), Some(&entry));
        // Version 2 may end before allowed_managed_keys.
        let shorter = &again[..again.len() - 9];
        assert_eq!(MountEntry::decode(2, shorter).as_ref(), Some(&entry));
        // The entry of a removed mount has no version of its own. Up to format 14, it is five bytes shorter, and a
        // release ignores the members that follow those it knows.
        let removed = postcard::to_vec(&Place::Removed(Box::new(entry.clone()))).unwrap();
        for bytes in [&removed[..removed.len() - 5], &[&removed[..], &[0; 4]].concat()] {
            assert!(
                matches!(Place::decode(2, bytes), Some(Place::Removed(found)) if *found == entry)
            );
        }
    }
}
