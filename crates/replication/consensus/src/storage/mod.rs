//! This node's log and state: how Raft uses them, and how they are checked, repaired and erased.

pub(crate) mod applied_index;
pub(crate) mod damage;
pub(crate) mod digest_check;
pub(crate) mod erasure;
pub(crate) mod log_adapter;
pub(crate) mod log_edit;
pub(crate) mod reconcile;
pub(crate) mod state_adapter;
pub(crate) mod stored_members;
