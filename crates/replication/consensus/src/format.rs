//! The format of the replicated state: raises it when all members support the next one, and keeps nodes out whose version
//! does not support it. See [`holdfast_machine::Formats`].

use crate::inner::{Inner, Phase};
use crate::raft_types::{CommandBytes, Payload};
use crate::records;
use holdfast_machine::{FormatGate, SystemKey, View as _, cluster_format};
use std::time::Duration;

/// Maximum age of a member's response that counts when the cluster upgrades its data format.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(5);
/// The first entries, up to this index, create the cluster and give it its format.
pub(crate) const CREATED_AT: u64 = 1;

/// The format of the cluster as applied here; `None` if this node has no state yet.
pub(crate) fn of_cluster(inner: &Inner) -> Option<u32> {
    let view = inner.state.view();
    let exists = view.position().index > CREATED_AT;
    exists.then(|| cluster_format(&view).ok()).flatten()
}

/// Checks the stored state before this node takes part. The error is for operators.
pub(crate) fn check(inner: &Inner) -> Result<(), String> {
    let checked = of_cluster(inner).map_or(Ok(()), |format| inner.formats.check(format));
    checked.map_err(|unsupported| unsupported.to_string())
}

/// Stops a node that is about to join if its version does not support the cluster's format, which a member has reported
/// (0 if it does not know).
pub(crate) fn check_joining(inner: &Inner, reported: u32) {
    if reported > 0
        && matches!(&*inner.phase.borrow(), Phase::Joining(_))
        && let Err(unsupported) = inner.formats.check(reported)
    {
        inner.fail(&unsupported.to_string());
    }
}

/// Gives a new cluster the newest format that all its members support.
pub(crate) fn of_new_cluster(inner: &Inner) -> Option<Payload> {
    let format =
        supported_by_all(inner).filter(|format| FormatGate::FORMAT_ROW.is_open_at(*format))?;
    let value = format.to_be_bytes().to_vec();
    let command = records::row_command(0, SystemKey::Format, 0, value);
    Some(Payload::Normal(CommandBytes(command.to_bytes().into())))
}

/// Raises the format of the cluster to the newest one that all members support. A member that does not answer prevents
/// that: it may have an older version when it returns.
pub(crate) async fn raise(inner: &Inner) {
    // No node is added meanwhile.
    let Ok(_guard) = inner.membership_lock.try_lock() else {
        return;
    };
    let (Some(now), Some(next)) = (of_cluster(inner), supported_by_all(inner)) else {
        return;
    };
    let row = inner.state.view().get(&SystemKey::Format.to_bytes());
    let Ok(row) = row else {
        return;
    };
    if next > now {
        tracing::info!(format = next, "all nodes support a newer data format");
        let replaces = row.map_or(0, |row| row.written_at);
        let value = next.to_be_bytes().to_vec();
        records::put_row(inner, SystemKey::Format, replaces, value).await;
    }
}

/// The newest format that all members support; `None` if one has not answered lately.
fn supported_by_all(inner: &Inner) -> Option<u32> {
    let mut newest = inner.formats.newest;
    for id in inner.members().into_keys().filter(|id| *id != inner.node()) {
        let view = inner.peers.get(id)?;
        if view.answered_at.elapsed() > ANSWER_AGE_MAX {
            return None;
        }
        newest = newest.min(view.newest_format);
    }
    Some(newest)
}
