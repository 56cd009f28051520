//! Snapshot schedules: where they are stored, and which of them run.

mod carry_over;
mod promise;
pub(crate) mod pruning;
pub(crate) mod retention;
mod routes;
pub(crate) mod saver;
mod settings;
mod status;
mod storage;

pub use carry_over::CarriedSchedules;
pub(crate) use promise::{RetentionPromise, namesakes, shared_with};
pub use routes::ROUTES;
pub(crate) use settings::{NAME, Schedule};
pub(crate) use status::{Saved, Status};

use crate::continuous::archive_status::ArchiveStatus;
use crate::continuous::verification::ArchiveVerification;
use holdfast_barrier::{Name, ScanGuard, Txn, TxnError};
use holdfast_types::{Class, NamespaceId};
use std::sync::Arc;

pub(crate) fn root() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("snapshots")
}

fn configs() -> Name {
    root().with("config")
}

fn config_name(name: &str) -> Name {
    configs().with(name)
}

fn status_name(name: &str) -> Name {
    root().with("status").with(name)
}

/// All records of a schedule, its settings first. A restore carries them in this order.
fn record_names(name: &str) -> [Name; 5] {
    [
        config_name(name),
        status_name(name),
        RetentionPromise::name(name),
        ArchiveStatus::name(name),
        ArchiveVerification::name(name),
    ]
}

pub(crate) fn load_status(txn: &mut Txn, name: &str) -> Result<Status, TxnError> {
    let status = txn.load::<Status>(&status_name(name))?;
    Ok(status.map_or_else(Status::default, |status| (*status).clone()))
}

pub(crate) fn store_status(txn: &mut Txn, name: &str, status: &Status) -> Result<(), TxnError> {
    txn.store(&status_name(name), status)
}

pub(crate) fn load(txn: &mut Txn, name: &str) -> Result<Option<Arc<Schedule>>, TxnError> {
    txn.load(&config_name(name))
}

pub(crate) fn names(txn: &mut Txn) -> Result<Vec<String>, TxnError> {
    let found = txn.list(&configs(), ScanGuard::PointInTime)?;
    Ok(found.into_iter().map(|child| child.component).collect())
}

/// The schedule whose next snapshot has been due for the longest time. So one that is always due does not stop the others.
pub(crate) fn due(txn: &mut Txn) -> Result<Option<(String, Arc<Schedule>)>, TxnError> {
    if txn.is_outbound_paused()? || txn.key_history()?.is_exposed() {
        return Ok(None);
    }
    let mut due = Vec::new();
    for name in names(txn)? {
        let next_ms = load_status(txn, &name)?.due_ms(txn)?;
        if next_ms <= txn.now_ms()
            && let Some(schedule) = load(txn, &name)?
            && !schedule.is_paused(txn)
            && !schedule.continuous
        {
            due.push((next_ms, name, schedule));
        }
    }
    let first = due.into_iter().min_by_key(|(next_ms, ..)| *next_ms);
    Ok(first.map(|(_, name, schedule)| (name, schedule)))
}

/// The continuous schedules that are not paused. They save their own snapshots.
pub(crate) fn continuous(txn: &mut Txn) -> Result<Vec<(String, Arc<Schedule>)>, TxnError> {
    let mut all = Vec::new();
    for name in names(txn)? {
        if let Some(schedule) = load(txn, &name)?
            && schedule.continuous
            && !schedule.is_paused(txn)
            && !txn.is_outbound_paused()?
            && !txn.key_history()?.is_exposed()
        {
            all.push((name, schedule));
        }
    }
    Ok(all)
}

/// The highest age of a schedule's newest snapshot, in milliseconds, and the number of schedules that fail. `None` without
/// schedules.
pub fn health(txn: &mut Txn) -> Result<Option<(u64, u64)>, TxnError> {
    let mut oldest_ms = None;
    let mut failing = 0;
    for name in names(txn)? {
        let status = load_status(txn, &name)?;
        let time_ms = status.saved.map_or(status.created_ms, |saved| saved.time_ms);
        oldest_ms = Some(oldest_ms.map_or(time_ms, |oldest: u64| oldest.min(time_ms)));
        let is_paused = load(txn, &name)?.is_some_and(|schedule| schedule.is_paused(txn));
        failing += u64::from(status.failures > 0 || is_paused);
    }
    let now_ms = txn.now_ms();
    Ok(oldest_ms.map(|oldest_ms| (now_ms.saturating_sub(oldest_ms), failing)))
}

/// Why the newest scheduled snapshot may not open with the active shares.
pub fn obstacle_for_holders(txn: &mut Txn) -> Result<Option<&'static str>, TxnError> {
    let mut all = Vec::new();
    for name in names(txn)? {
        all.push(load_status(txn, &name)?);
    }
    let time_ms = |status: &Status| Some(status.saved.as_ref()?.time_ms);
    let newest = all.into_iter().max_by_key(time_ms).unwrap_or_default();
    Ok(match time_ms(&newest) {
        None => Some("no schedule has saved a snapshot"),
        Some(time_ms) if txn.was_restored_since(time_ms) => {
            Some("no schedule has saved a snapshot since the restore")
        }
        Some(_) => newest
            .predates_rekey(txn)?
            .then_some("the newest scheduled snapshot is from before the last rekey"),
    })
}

/// Makes all schedules due, so that the newest backups have the present keys.
pub fn run_all(txn: &mut Txn) -> Result<(), TxnError> {
    names(txn)?.iter().try_for_each(|name| run(txn, name))
}

/// Makes a schedule due.
pub(crate) fn run(txn: &mut Txn, name: &str) -> Result<(), TxnError> {
    let status = Status { next_ms: txn.now_ms(), ..load_status(txn, name)? };
    store_status(txn, name, &status)
}
