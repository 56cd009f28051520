//! What tools ask to learn which server they talk to: its versions and its optional features.

use holdfast_barrier::{FormatGate, Name, Stored};
use holdfast_contract::{Call, Guard, Object, Refusal, Reply, Route, SysContext, SysMethod};
use holdfast_core::Core;
use holdfast_membership::status::api_version;
use holdfast_types::{Class, NamespaceId, rfc3339};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Maximum number of versions in `sys/version-history`. Older ones are forgotten.
const VERSIONS_MAX: usize = 1_000;

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "version-history",
        "Lists the versions that the cluster's leaders have run, oldest first.",
        &[],
        &[SysMethod::list(list)],
    ),
    Route::new(
        "replication/status",
        "Shows that there is no replication between clusters.",
        &[],
        &[SysMethod::read(|ctx, _| {
            ctx.require_root_namespace()?;
            Ok(Reply::json(json!({ "mode": "disabled" })))
        })],
    )
    .guard(Guard::Open)
    .ignores_namespace(),
    Route::new(
        "internal/ui/feature-flags",
        "Shows that the web UI has no feature flags.",
        &[],
        &[SysMethod::read(|ctx, _| {
            ctx.require_root_namespace()?;
            Ok(Reply::bare(json!({ "feature_flags": null })))
        })],
    )
    .guard(Guard::Open)
    .ignores_namespace(),
];

/// Versions of Holdfast, and when a leader first ran each, in milliseconds since the Unix epoch.
#[derive(Clone, Default, Serialize, Deserialize)]
struct VersionHistory(Vec<(String, u64)>);

impl Stored for VersionHistory {
    const VERSION: u8 = 1;
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("versions")
}

/// Adds this node's version to the history, unless it is there.
pub(crate) async fn record(core: &Core) -> Result<(), Refusal> {
    let version = &core.info.version;
    core.commit_step(&mut (), |txn, ()| {
        let known = txn.load::<VersionHistory>(&name())?.unwrap_or_default();
        if !txn.supports(FormatGate::VERSION_HISTORY)?
            || known.0.iter().any(|(known, _)| known == version)
        {
            return Ok(false);
        }
        let mut history = VersionHistory::clone(&known);
        history.0.push((version.clone(), txn.stamp_ms()));
        let excess = history.0.len().saturating_sub(VERSIONS_MAX);
        history.0.drain(..excess);
        txn.store(&name(), &history)?;
        Ok(true)
    })
    .await
    .map(drop)
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let history = ctx.txn.load::<VersionHistory>(&name())?;
    // Until the leader has recorded its version, the running one is all that is known.
    let versions = history.map_or_else(
        || vec![(env!("CARGO_PKG_VERSION").to_owned(), ctx.stamp_ms())],
        |history| history.0.clone(),
    );
    let (mut keys, mut info) = (Vec::<String>::new(), Object::new());
    for (version, installed_ms) in versions {
        let shown = json!({
            "timestamp_installed": rfc3339(ctx.txn.date(installed_ms)),
            "previous_version": keys.last(),
            "build_date": "",
        });
        info.insert(api_version(&version), shown);
        keys.push(api_version(&version));
    }
    Ok(Reply::keys(keys)?.with("key_info", info))
}
