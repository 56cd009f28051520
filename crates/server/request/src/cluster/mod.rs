//! The members of the cluster, their state, and snapshots.

pub(crate) mod clock;
pub(crate) mod gameday;
pub(crate) mod members;
pub(crate) mod own_state;
pub(crate) mod settings;
pub(crate) mod snapshots;
pub(crate) mod status;
