//! Starting with a state that is ahead of the log.

use super::simulation;
use crate::raft_types::{Entry, LeaderId, LogId};
use crate::storage::applied_index::AppliedIndex;
use crate::storage::log_adapter::LogAdapter;
use crate::storage::reconcile::reconcile;
use crate::storage::state_adapter::StateAdapter;
use holdfast_machine::Formats;
use holdfast_store::Stores;
use openraft::StorageHelper;
use openraft::entry::RaftEntry as _;
use openraft::storage::{RaftLogStorageExt as _, RaftStateMachine as _};
use std::sync::Arc;

const fn id(term: u64, node_id: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId { term, node_id }, index }
}

/// Stores with these logged and applied entries.
async fn stores(logged: &[LogId], applied: &[LogId]) -> Stores {
    let stores = simulation::open(&simulation::disk()).unwrap();
    let entries =
        |ids: &[LogId]| -> Vec<Entry> { ids.iter().copied().map(Entry::new_blank).collect() };
    let (mut log, mut state) = adapters(&stores);
    log.blocking_append(entries(logged)).await.unwrap();
    let entries = entries(applied).into_iter().map(|entry| Ok((entry, None)));
    state.apply(futures::stream::iter(entries)).await.unwrap();
    stores
}

fn adapters(stores: &Stores) -> (LogAdapter, StateAdapter) {
    let log = LogAdapter::new(Arc::clone(&stores.log));
    let applied = Arc::new(AppliedIndex::new(0));
    (log, StateAdapter::new(Arc::clone(&stores.state), applied, Formats::SUPPORTED))
}

/// The last log id with which openraft would start.
async fn initial_state(stores: &Stores) -> Result<Option<LogId>, String> {
    let (mut log, mut state) = adapters(stores);
    let mut helper = StorageHelper::new(&mut log, &mut state).with_id(2);
    let initial = helper.get_initial_state().await;
    initial.map(|state| state.log_ids.last().copied()).map_err(|error| error.to_string())
}

fn common() -> Vec<LogId> {
    vec![id(0, 0, 0), id(1, 1, 1), id(3, 2, 2)]
}

#[tokio::test(start_paused = true)]
async fn log_end_that_contradicts_the_state_is_removed() {
    // The contradicting end has one entry, or more than were applied.
    for stale in [1, 3] {
        let old = (3..3 + stale).map(|index| id(3, 2, index));
        let logged: Vec<_> = common().into_iter().chain(old).collect();
        let applied: Vec<_> = common().into_iter().chain([id(4, 1, 3)]).collect();
        let stores = stores(&logged, &applied).await;
        let refused = initial_state(&stores).await.unwrap_err();
        assert!(refused.contains("inverted log order"), "{refused}");
        reconcile(&stores.log, &stores.state).unwrap();
        assert_eq!(initial_state(&stores).await, Ok(Some(id(4, 1, 3))));
    }
}

#[tokio::test(start_paused = true)]
async fn consistent_log_is_unchanged() {
    let longer: Vec<_> = common().into_iter().chain([id(3, 2, 3)]).collect();
    let cases = [
        (longer.clone(), common(), id(3, 2, 3)),
        (common(), longer.clone(), id(3, 2, 3)),
        (longer.clone(), longer, id(3, 2, 3)),
    ];
    for (logged, applied, last) in cases {
        let stores = stores(&logged, &applied).await;
        let before = stores.log.bounds();
        reconcile(&stores.log, &stores.state).unwrap();
        assert_eq!(stores.log.bounds(), before);
        assert_eq!(initial_state(&stores).await, Ok(Some(last)));
    }
}

#[tokio::test(start_paused = true)]
async fn later_entry_cannot_replace_applied_one() {
    let logged: Vec<_> = common().into_iter().chain([id(5, 1, 3)]).collect();
    let applied: Vec<_> = common().into_iter().chain([id(4, 1, 3)]).collect();
    let stores = stores(&logged, &applied).await;
    let refused = reconcile(&stores.log, &stores.state).unwrap_err();
    assert!(refused.contains("T4-N1.3") && refused.contains("T5-N1.3"), "{refused}");
}
