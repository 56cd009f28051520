//! `sys/migration`: takes over the records of another server, which `holdfast migrate` describes.
//!
//! An item and its entry in the ledger are written in one transaction, so any request can be repeated. An import can
//! create any token or policy, and no policy is checked on its items: all routes need `sudo` in the root namespace.
//!
//! Lists are sent as text with one JSON object on each line. An audit record then has one hash for all of them.

mod batch;
mod item;
mod ledger;
mod operator;
mod target;

use holdfast_barrier::{FormatGate, Name, ScanGuard, TxnError};
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Refusal, Reply, Route, SysContext, SysMethod,
};
use holdfast_core::create_update;
use holdfast_core::migration::{self, Migration};
use holdfast_core::suspension::{self, LastRun};
use holdfast_types::{Class, NamespaceId, rfc3339};
use holdfast_wire::{MigrationStatus, response};
use serde_json::json;
use zeroize::Zeroizing;

/// Number of records of the ledger that one transaction deletes.
const DELETED_AT_ONCE: usize = 2_000;
/// Maximum length in bytes of the cluster ID of a migration's source.
const SOURCE_BYTES_MAX: usize = 256;
/// Maximum size in bytes of the paths whose clients a migration suspends. With more, it suspends all clients of Vault.
const SUSPENDED_BYTES_MAX: usize = 16 * 1024;

const IMPORT_FIELDS: [Field; 7] = [
    Field::new("source", FieldKind::Text, "Cluster ID of the source.").public().required(),
    Field::new("index", FieldKind::Integer, "Raft index of its snapshot.").public().required(),
    Field::new(
        "items",
        FieldKind::Text,
        "The items to write or remove, one JSON object on each line.",
    ),
    Field::new(
        "overwrite",
        FieldKind::Boolean,
        "Replace records that were created, changed or deleted in this cluster.",
    )
    .public(),
    Field::new(
        "dry_run",
        FieldKind::Boolean,
        "Evaluate the items that fit into one transaction, and write nothing.",
    )
    .public(),
    Field::new(
        "run",
        FieldKind::Text,
        "Records that a run has `begun`, or has ended `complete` or `incomplete`.",
    )
    .public(),
    Field::new(
        "suspended",
        FieldKind::Text,
        "With `run`: the records whose clients are refused, one on each line, or `*`.",
    ),
];

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "migration",
        "Shows whether a migration from Vault or OpenBao is unfinished, and which policies the cluster setting `vault_create_update` would affect.",
        &[],
        &[SysMethod::read(status)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "migration/import",
        "Imports records for `holdfast migrate`. Access to this route is equivalent to a root token.",
        &IMPORT_FIELDS,
        &[SysMethod::write(batch::import)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "migration/ledger",
        "Lists a page of the items that the unfinished migration has imported.",
        &[Field::new("after", FieldKind::Text, "The `next` of the previous page.").public(),
        Field::new("changes", FieldKind::Boolean, "Also show what was changed in this cluster.").public()],
        &[SysMethod::read(ledger::page)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "migration/policies",
        "Lists the policies that the migration has not imported, and whether the caller has each.",
        &[Field::new("of", FieldKind::Text, "Path of the namespace.").public()],
        &[SysMethod::read(operator::own_policies)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "migration/finish",
        "Ends the migration, and starts rotations and revocations on the migrated mounts.",
        &[Field::new("force", FieldKind::Boolean, "End it although its last run was incomplete.").public()],
        &[SysMethod::write(finish)],
    )
    .guard(Guard::Sudo),
];

/// The settings of a request with items.
struct Run {
    /// The migration as the request leaves it.
    migration: Migration,
    overwrite: bool,
    is_dry: bool,
}

impl Run {
    /// Checks that the snapshot may follow those that were imported before.
    fn of(ctx: &mut SysContext<'_>, call: &Call) -> Result<Self, Refusal> {
        ctx.require_root_namespace()?;
        if !ctx.txn.supports(FormatGate::VAULT_MIGRATION)? {
            return Err(TxnError::NeedsUpgrade("migration").into());
        }
        let source = call.fields.text("source").unwrap_or_default();
        if source.is_empty() || source.len() > SOURCE_BYTES_MAX {
            return Err(Refusal::field("source", "is empty or too long"));
        }
        let index = u64::try_from(call.fields.integer("index").unwrap_or_default())
            .map_err(|_| Refusal::field("index", "must not be negative"))?;
        let overwrite = call.fields.boolean("overwrite") == Some(true);
        let known = migration::load(ctx.txn)?;
        let refused = match known.as_deref() {
            Some(known) if known.is_finishing => Some(
                "the end of the last migration was interrupted; run `holdfast migrate finish` again",
            ),
            Some(known) if known.source != source => Some(
                "a migration from another cluster is unfinished; see `holdfast migrate status`, and end it with `holdfast migrate finish`",
            ),
            Some(known) if known.index > index && !overwrite => Some(
                "this snapshot is older than the last one that was migrated; save a new snapshot, or pass --overwrite if it is of a newer copy from `vault operator migrate`, whose index starts again",
            ),
            None if !overwrite && ctx.txn.contains(&finished_name(source))? => Some(
                "the migration from this cluster was finished; another run would bring back what was revoked or deleted since then, so it needs --overwrite",
            ),
            _ => None,
        };
        if let Some(text) = refused {
            return Err(Refusal::Invalid(text.to_owned()));
        }
        Ok(Self {
            migration: Migration {
                source: source.to_owned(),
                index,
                started_ms: known.map_or_else(|| ctx.stamp_ms(), |known| known.started_ms),
                is_finishing: false,
            },
            overwrite,
            is_dry: call.fields.boolean("dry_run") == Some(true),
        })
    }
}

fn record_run(ctx: &mut SysContext<'_>, call: &Call) -> Result<(), Refusal> {
    let (Some(outcome), Some(caller)) = (call.fields.text("run"), ctx.caller) else {
        return Ok(());
    };
    if !ctx.txn.supports(FormatGate::MIGRATION_SUSPENSIONS)? {
        let text = "this migration needs cluster format 11: upgrade all nodes, and try again";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    if !["begun", "complete", "incomplete"].contains(&outcome) {
        return Err(Refusal::field("run", "must be begun, complete or incomplete"));
    }
    let suspended = call.fields.text("suspended").unwrap_or_default();
    let suspended = if suspended.len() > SUSPENDED_BYTES_MAX { "*" } else { suspended };
    let operator = [&caller.accessor, &caller.entity_id].into_iter();
    let run = json!(LastRun {
        outcome: outcome.to_owned(),
        suspended: suspended.lines().map(str::to_owned).collect(),
        operator: operator.filter(|id| !id.is_empty()).cloned().collect(),
    });
    Ok(ctx.txn.put(&suspension::name(), run.to_string().into_bytes().into())?)
}

/// An empty record that says that the migration from a source was finished.
fn finished_name(source: &str) -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("finished migration").with(source)
}

fn status(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let (state, shown) = match migration::load(ctx.txn)? {
        None => ("none", json!({})),
        Some(known) => (
            if known.is_finishing { "finishing" } else { "running" },
            json!({ "source": known.source, "index": known.index, "start_time": rfc3339(ctx.txn.date(known.started_ms)) }),
        ),
    };
    let (last_run, suspended) =
        suspension::last_run(ctx.txn)?.map(|run| (run.outcome, run.suspended)).unzip();
    let facts = MigrationStatus {
        state: state.to_owned(),
        last_run,
        suspended,
        create_update: Some(create_update::status(ctx.txn, ctx.kinds)?),
        plugins: Some(holdfast_host::plugin_mounts::imports::plugins(ctx)?),
    };
    Ok(Reply::json(response(&facts, shown)))
}

/// The first transaction ends the hold. The work that waited is still due, so the leader finds it.
fn finish(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let Some(known) = migration::load(ctx.txn)? else {
        return Ok(Reply::json(json!({ "finished": false })));
    };
    if !known.is_finishing {
        // This also makes the commit fail if a run begins meanwhile.
        if ctx.txn.contains(&suspension::name())? {
            let is_incomplete =
                suspension::last_run(ctx.txn)?.is_some_and(|run| run.outcome != "complete");
            if is_incomplete && call.fields.boolean("force") != Some(true) {
                let text = "the last run was interrupted or left records behind; migrate again, or pass --force, which also admits the clients that `holdfast migrate status` shows as suspended";
                return Err(Refusal::Invalid(text.to_owned()));
            }
            ctx.txn.delete(&suspension::name())?;
        }
        let finishing = Migration { is_finishing: true, ..Migration::clone(&known) };
        ctx.txn.store(&migration::name(), &finishing)?;
        holdfast_access::tokens::close_batch_keys(ctx.txn)?;
        ctx.txn.put(&finished_name(&known.source), Zeroizing::default())?;
        return Ok(Reply::again());
    }
    if ctx.txn.delete_below(
        &migration::ledger(),
        DELETED_AT_ONCE,
        ScanGuard::Mark("the migration is finishing"),
    )? == DELETED_AT_ONCE
    {
        return Ok(Reply::again());
    }
    ctx.txn.delete(&migration::name())?;
    Ok(Reply::json(json!({ "finished": true })))
}
