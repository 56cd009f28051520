//! The responses of `sys/migration` that verdicts rest on. A missing member is an error, not an empty result.

use crate::failure::Failure;
use crate::response::typed;
use holdfast_wire::MigrationStatus;
use serde::Deserialize;
use serde_json::Value as Json;

pub(super) fn parse_status(data: &Json) -> Result<MigrationStatus, Failure> {
    Some(typed::<MigrationStatus>("sys/migration", data)?)
        .filter(|status| status.last_run.is_some() == status.suspended.is_some())
        .ok_or_else(|| Failure::local("the response of sys/migration has an unknown form"))
}

#[derive(Deserialize)]
pub(super) struct LedgerEntry {
    pub(super) namespace: String,
    pub(super) mount: String,
    pub(super) import: String,
    pub(super) key: String,
    pub(super) label: String,
    pub(super) digest: String,
    pub(super) order: (u64, u32),
    pub(super) accessor: Option<String>,
    /// Whether the record was changed or deleted in Holdfast; `None` if the server has not compared it.
    pub(super) differs: Option<bool>,
    /// What else has happened to it there.
    pub(super) change: Option<String>,
}

/// The entries of a page of the ledger, and the cursor of the next one. `None` if it has another form.
pub(super) fn ledger_page(data: &Json) -> Option<(Vec<LedgerEntry>, Option<String>)> {
    let lines = data["entries"].as_str()?.lines();
    let entries: Result<_, _> = lines.map(serde_json::from_str).collect();
    Some((entries.ok()?, Option::deserialize(data.get("next")?).ok()?))
}
