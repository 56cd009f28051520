//! `associations`: which secrets are copied, and whether the copies are up to date.

use super::copy::{self, Copy, Status};
use super::{ASSOCIATIONS_MAX, NAME, NAMESPACES_MAX, destination, root, source, used};
use holdfast_barrier::{Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::{
    Call, Field, MountEntry, Object, Refusal, Reply, Route, SysContext, SysMethod, mounts,
};
use holdfast_engines::support::fields::{flag, in_path, text};
use holdfast_types::{MountId, NamespaceId, rfc3339_sortable};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// Time between two comparisons with the copies.
const CHECK_MS: u64 = 30 * 60 * 1000;
/// Base delay after an error. It doubles with each further one.
pub(super) const RETRY_MS: u64 = 10_000;

const TYPE: Field = in_path("type", "Type of the destination.");
const MOUNT: Field = text("mount", "Path of the KV engine, such as `secret`.").required();
const SECRET_NAME: Field = text("secret_name", "Path of the secret in the engine.").required();

static ALL_FIELDS: &[Field] = &[TYPE, NAME];
static SET_FIELDS: &[Field] = &[
    TYPE,
    MOUNT,
    SECRET_NAME,
    flag("force", "Overwrite a value that was created or changed outside of sync."),
    NAME,
];
static REMOVE_FIELDS: &[Field] = &[
    TYPE,
    MOUNT,
    SECRET_NAME,
    flag("delete_copy", "Delete the synced copy. Otherwise it stays and is no longer updated."),
    flag("force", "Delete the copy even if somebody else has changed it."),
    NAME,
];

/// The routes for secrets with copies, below `sys/`.
pub static ROUTES: &[Route] = &[
    Route::new(
        "sync/destinations/{type}/{name}/associations",
        "Shows the associations of a destination and their sync status.",
        ALL_FIELDS,
        &[SysMethod::read(read)],
    ),
    Route::new(
        "sync/destinations/{type}/{name}/associations/set",
        "Syncs a secret to a destination, or checks an existing association now. The caller must be allowed to read the secret.",
        SET_FIELDS,
        &[SysMethod::write(set)],
    ),
    Route::new(
        "sync/destinations/{type}/{name}/associations/remove",
        "Removes an association, which stops the sync of a secret.",
        REMOVE_FIELDS,
        &[SysMethod::write(remove)],
    ),
    Route::new("sync/associations", "Lists all synced secrets.", &[], &[SysMethod::list(list)]),
    Route::new(
        "sync/associations/destinations",
        "Shows the sync destinations of a secret.",
        &[MOUNT, SECRET_NAME],
        &[SysMethod::read(destinations)],
    ),
];

/// A secret that is copied to a destination.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Association {
    /// Type of the destination.
    pub(super) kind: String,
    /// Its name.
    pub(super) destination: String,
    /// The mount of the secret. It can have been moved or removed.
    pub(super) mount: MountId,
    accessor: String,
    /// Path of the mount when the association was made.
    mount_path: String,
    /// Path of the secret in the mount.
    pub(super) path: String,
    /// Each key has a copy of its own.
    pub(super) by_key: bool,
    /// The version that was compared last; 0 = none could be read.
    pub(super) version: u64,
    pub(super) copies: Vec<Copy>,
    /// Why nothing could be copied; empty otherwise.
    pub(super) error: String,
    /// The copies are being deleted, then this record.
    pub(super) ends: bool,
    /// When to compare again, milliseconds since the Unix epoch.
    pub(super) due_ms: u64,
    failures: u32,
    updated_ms: u64,
}

impl Stored for Association {
    const VERSION: u8 = 1;
}

impl Association {
    pub(super) fn new(id: &(String, String), mount: &MountEntry, path: &str, by_key: bool) -> Self {
        Self {
            kind: id.0.clone(),
            destination: id.1.clone(),
            mount: mount.id,
            accessor: mount.accessor.clone(),
            mount_path: mount.path.clone(),
            path: path.to_owned(),
            by_key,
            version: 0,
            copies: Vec::new(),
            error: String::new(),
            ends: false,
            due_ms: 0,
            failures: 0,
            updated_ms: 0,
        }
    }

    /// Type and name of the destination.
    pub(super) fn id(&self) -> (String, String) {
        (self.kind.clone(), self.destination.clone())
    }

    /// Mount and path of the secret.
    pub(super) fn secret(&self) -> (MountId, String) {
        (self.mount, self.path.clone())
    }

    /// The present path of the secret.
    pub(super) fn shown_path(&self, ctx: &mut SysContext<'_>) -> Result<String, Refusal> {
        let mount = mounts::by_id(ctx.txn, ctx.namespace, self.mount)?;
        let mount = mount.map_or_else(|| self.mount_path.clone(), |(mount, _)| mount.path.clone());
        Ok(format!("{mount}{}", self.path))
    }

    /// The present path of the secret, if no policy denies it to the caller.
    pub(super) fn known_path(&self, ctx: &mut SysContext<'_>) -> Result<Option<String>, Refusal> {
        let path = self.shown_path(ctx)?;
        let mount = path.strip_suffix(&self.path).unwrap_or_default();
        let is_denied = (ctx.denies)(&format!("{mount}data/{}", self.path));
        Ok((!is_denied).then_some(path))
    }

    /// Says where copies stay.
    pub(super) fn remaining(&self) -> Vec<String> {
        let copies = self.copies.iter().filter(|copy| copy.may_exist());
        let text = |copy: &Copy| {
            let stays = if copy.was_written() { "stays" } else { "may be" };
            format!(
                "a copy of {}{} {stays} in {}/{} with the name {}",
                self.mount_path, self.path, self.kind, self.destination, copy.name
            )
        };
        copies.map(text).collect()
    }

    /// Records a failure. The secret's present version counts as compared, so it is not due before [`Self::due_ms`].
    pub(super) fn fail(&mut self, txn: &mut Txn, namespace: NamespaceId, why: &Refusal) {
        self.error = why.to_string();
        let version = source::version(txn, namespace, (self.mount, &self.path));
        self.version = version.unwrap_or(self.version);
    }

    /// Whether there is nothing to repeat.
    pub(super) fn is_settled(&self) -> bool {
        let is_settled = |copy: &Copy| matches!(copy.status, Status::Synced | Status::Orphaned);
        self.error.is_empty() && self.copies.iter().all(is_settled)
    }

    /// Whether history was lost since the last comparison, in which another value may have been synced.
    pub(super) fn is_outdated(&self, txn: &Txn) -> bool {
        self.updated_ms > 0 && txn.has_lost_history_since(self.updated_ms)
    }

    /// Sets when to compare again.
    pub(super) fn schedule(&mut self, now_ms: u64) {
        self.updated_ms = now_ms;
        let wait_ms = if self.is_settled() {
            self.failures = 0;
            CHECK_MS
        } else {
            self.failures = self.failures.saturating_add(1);
            (RETRY_MS << self.failures.min(16)).min(CHECK_MS)
        };
        self.due_ms = now_ms.saturating_add(wait_ms);
    }

    /// The state of the copy that needs the most attention, in the words of Vault, and some of our own.
    fn status(&self, txn: &Txn) -> &'static str {
        let has = |status| self.copies.iter().any(|copy| copy.status == status);
        if self.ends {
            "DELETING"
        } else if !self.error.is_empty() {
            "CLIENT_SIDE_ERROR"
        } else if has(Status::Conflict) {
            "CONFLICT"
        } else if has(Status::Drifted) {
            "DRIFTED"
        } else if has(Status::Failed) {
            "EXTERNAL_SERVICE_ERROR"
        } else if self.copies.is_empty() && self.updated_ms == 0
            || has(Status::Pending)
            || self.is_outdated(txn)
        {
            "PENDING"
        } else if self.version == 0 || has(Status::Orphaned) {
            "ORPHANED"
        } else {
            "SYNCED"
        }
    }

    fn show(&self, txn: &Txn, path: &str) -> Json {
        let status = |copy: &Copy| match copy.status {
            Status::Pending => "PENDING",
            Status::Synced if self.is_outdated(txn) => "PENDING",
            Status::Synced => "SYNCED",
            Status::Drifted => "DRIFTED",
            Status::Conflict => "CONFLICT",
            Status::Orphaned => "ORPHANED",
            Status::Failed => "EXTERNAL_SERVICE_ERROR",
        };
        let copy = |copy: &Copy| {
            json!({
                "name": copy.name, "key": copy.key, "sync_status": status(copy), "error": copy.error,
            })
        };
        json!({
            "accessor": self.accessor,
            "secret_name": self.path,
            "sync_status": self.status(txn),
            "updated_at": rfc3339_sortable(txn.date(self.updated_ms)),
            "path": path,
            "version": self.version,
            "error": self.error,
            "copies": self.copies.iter().map(copy).collect::<Vec<_>>(),
        })
    }
}

fn records(namespace: NamespaceId) -> Name {
    root(namespace).with("sync")
}

pub(super) fn name(
    namespace: NamespaceId,
    secret: &(MountId, String),
    destination: &(String, String),
) -> Name {
    records(namespace)
        .with(secret.0.to_string())
        .with(&*secret.1)
        .with(&*destination.0)
        .with(&*destination.1)
}

fn below(txn: &mut Txn, name: &Name, guard: ScanGuard<'_>) -> Result<Vec<Association>, TxnError> {
    let found = txn.read_all_below(name, guard)?;
    let mut found: Vec<Association> = found.into_iter().map(|(_, found)| found).collect();
    found.sort_by(|one, other| (one.mount, &one.path).cmp(&(other.mount, &other.path)));
    Ok(found)
}

/// All associations of a namespace.
pub(super) fn all(txn: &mut Txn, namespace: NamespaceId) -> Result<Vec<Association>, TxnError> {
    below(txn, &records(namespace), ScanGuard::Repeated)
}

pub(super) fn of_secret(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    path: &str,
) -> Result<Vec<Association>, TxnError> {
    // Deleting a KV secret asks this, and a scan would cost it a read index.
    if !txn.contains(&used().with(namespace.to_string()))? {
        return Ok(Vec::new());
    }
    let name = records(namespace).with(mount.to_string()).with(path);
    below(
        txn,
        &name,
        ScanGuard::Tolerated("the association stays, and reports that its secret is gone"),
    )
}

/// New associations also write the record of the destination, so a change of that is not based on an old list.
pub(super) fn of_destination(
    ctx: &mut SysContext<'_>,
    id: &(String, String),
) -> Result<Vec<Association>, Refusal> {
    let destination = destination::name(ctx.namespace, id);
    let mut found = below(ctx.txn, &records(ctx.namespace), ScanGuard::Row(&destination))?;
    found.retain(|one| one.kind == id.0 && one.destination == id.1);
    Ok(found)
}

/// Stores new associations.
pub(super) fn add(ctx: &mut SysContext<'_>, new: &[Association]) -> Result<(), Refusal> {
    if new.is_empty() {
        return Ok(());
    }
    let records = records(ctx.namespace);
    let present = ctx.txn.count_below(&records, ScanGuard::SoftLimit)?;
    if present + new.len() > ASSOCIATIONS_MAX {
        let text = format!("a namespace can have at most {ASSOCIATIONS_MAX} secrets with copies");
        return Err(Refusal::Invalid(text));
    }
    let namespace = used().with(ctx.namespace.to_string());
    if !ctx.txn.contains(&namespace)? {
        if ctx.txn.has_at_least(&used(), NAMESPACES_MAX, ScanGuard::SoftLimit)? {
            let text = format!("at most {NAMESPACES_MAX} namespaces can have secrets with copies");
            return Err(Refusal::Invalid(text));
        }
        ctx.txn.put(&namespace, Zeroizing::default())?;
    }
    new.iter().try_for_each(|association| store(ctx, association))
}

pub(super) fn store(ctx: &mut SysContext<'_>, association: &Association) -> Result<(), Refusal> {
    let name = name(ctx.namespace, &association.secret(), &association.id());
    Ok(ctx.txn.store(&name, association)?)
}

/// Makes the associations due that failed before any copy had a name. A corrected template then applies at once.
pub(super) fn retry_unnamed(
    ctx: &mut SysContext<'_>,
    associations: &[Association],
) -> Result<(), Refusal> {
    let is_unnamed = |one: &&Association| one.copies.is_empty() && !one.error.is_empty();
    for association in associations.iter().filter(is_unnamed) {
        let mut due = association.clone();
        (due.due_ms, due.failures) = (0, 0);
        store(ctx, &due)?;
    }
    Ok(())
}

/// Commits that copies are deleted before the request deletes them. If it does not succeed, the leader goes on.
pub(super) fn end(
    ctx: &mut SysContext<'_>,
    associations: &[Association],
) -> Result<Reply, Refusal> {
    let due_ms = ctx.stamp_ms().saturating_add(RETRY_MS);
    for association in associations {
        let mut ends = association.clone();
        ends.ends = true;
        ends.due_ms = due_ms;
        store(ctx, &ends)?;
    }
    Ok(Reply::again())
}

/// Deletes an association. Its copies stay.
pub(super) fn forget(ctx: &mut SysContext<'_>, association: &Association) -> Result<(), Refusal> {
    let name = name(ctx.namespace, &association.secret(), &association.id());
    Ok(ctx.txn.delete(&name)?)
}

fn answer(id: &(String, String), associated: Object) -> Reply {
    Reply::json(json!({
        "associated_secrets": associated, "store_type": id.0, "store_name": id.1,
    }))
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let id = destination::id(call)?;
    destination::load(ctx, &id)?.ok_or(Refusal::NotFound)?;
    let mut associated = Object::new();
    for association in of_destination(ctx, &id)? {
        let Some(path) = association.known_path(ctx)? else {
            continue;
        };
        let key = format!("{}/{}", association.accessor, association.path);
        associated.insert(key, association.show(ctx.txn, &path));
    }
    Ok(answer(&id, associated))
}

fn set(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let id = destination::id(call)?;
    let text = |field: &str| call.fields.text(field).unwrap_or_default();
    let destination = destination::load(ctx, &id)?.ok_or(Refusal::NotFound)?;
    let (mount, path) = source::find(ctx, text("mount"), text("secret_name"), "secret_name")?;
    let name = name(ctx.namespace, &(mount.id, path.clone()), &id);
    let known = ctx.txn.load::<Association>(&name)?;
    let is_new = known.is_none();
    let mut association = match known {
        Some(known) => (*known).clone(),
        None => Association::new(&id, &mount, &path, destination.by_key()?),
    };
    association.ends = false;
    let force = call.fields.boolean("force") == Some(true);
    let again = copy::update(ctx, &mut association, force)?;
    if is_new && association.version == 0 {
        return Err(Refusal::field("secret_name", "is not a secret with a current version"));
    }
    if !again {
        association.schedule(ctx.now_ms());
    }
    if is_new {
        destination::touch(ctx, &id, &destination)?;
        add(ctx, std::slice::from_ref(&association))?;
    } else {
        store(ctx, &association)?;
    }
    let key = format!("{}/{path}", association.accessor);
    let shown = association.show(ctx.txn, &format!("{}{path}", mount.path));
    Ok(Reply {
        again,
        reads: vec![source::read_of(ctx, &mount, &path)?],
        ..answer(&id, Object::from_iter([(key, shown)]))
    })
}

fn remove(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let id = destination::id(call)?;
    let text = |field: &str| call.fields.text(field).unwrap_or_default();
    let flag = |field: &str| call.fields.boolean(field) == Some(true);
    let path = text("secret_name").trim_matches('/');
    let wanted = format!("{}/{path}", text("mount").trim_matches('/'));
    let mut meant = None;
    for association in of_destination(ctx, &id)? {
        // The mount may not exist any more.
        if association.shown_path(ctx)? == wanted {
            meant = Some(association);
        }
    }
    let Some(association) = meant else {
        return Ok(answer(&id, Object::new()));
    };
    let mut warnings = Vec::new();
    if !flag("delete_copy") {
        warnings = association.remaining();
    } else if association.ends {
        copy::delete_all(ctx, &association, flag("force"))?;
    } else {
        return end(ctx, &[association]);
    }
    forget(ctx, &association)?;
    let key = format!("{}/{path}", association.accessor);
    let mut shown = association.show(ctx.txn, &wanted);
    shown["sync_status"] = "UNSYNCED".into();
    Ok(Reply { warnings, ..answer(&id, Object::from_iter([(key, shown)])) })
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let all = all(ctx.txn, ctx.namespace)?;
    let mut info = Object::new();
    let mut total = 0_usize;
    for association in &all {
        let Some(path) = association.known_path(ctx)? else {
            continue;
        };
        total += 1;
        let mount = path.strip_suffix(&association.path).unwrap_or_default();
        let secret = json!([{ "mount": mount, "secret_path": association.path }]);
        info.insert(path.clone(), secret);
    }
    let secrets = info.len();
    Ok(Reply::keys(info.keys().cloned().collect())?
        .with("key_info", info)
        .with("total_associations", total)
        .with("total_secrets", secrets))
}

fn destinations(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let text = |field: &str| call.fields.text(field).unwrap_or_default().trim_matches('/');
    let wanted = format!("{}/{}", text("mount"), text("secret_name"));
    let mut found = Object::new();
    for association in all(ctx.txn, ctx.namespace)? {
        if association.known_path(ctx)?.as_ref() == Some(&wanted) {
            let id = format!("{}/{}", association.kind, association.destination);
            let shown = json!({
                "type": association.kind, "name": association.destination,
                "sync_status": association.status(ctx.txn), "updated_at": rfc3339_sortable(ctx.txn.date(association.updated_ms)),
            });
            found.insert(id, shown);
        }
    }
    Ok(Reply::json(json!({ "associated_destinations": found })))
}
