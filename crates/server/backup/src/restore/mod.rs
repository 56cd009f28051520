//! What comes before and after a restore, and reads of single secrets from a snapshot.

pub mod follow_ups;
pub mod jobs_after_restore;
pub mod loaded_snapshots;
pub mod outside_facts;
pub(crate) mod preview;
pub mod resumption;
pub(crate) mod revived_credentials;
