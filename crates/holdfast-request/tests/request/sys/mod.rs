//! Administration, the seal, the cluster and background work.

pub(crate) mod background;
mod ceremonies;
mod clock;
mod cluster_settings;
mod continuous_backup;
mod deleted_mounts;
mod inventory;
mod key_holders;
mod keyring;
mod kv_upgrade;
pub(crate) mod members;
mod mount_fields;
mod mounts;
mod namespaces;
mod node;
mod plugins;
mod read_times;
mod restore_memory;
mod restore_mount;
mod restore_pause;
mod restore_preview;
mod retired_keys;
mod rotations;
pub(crate) mod snapshots;
mod vault_answers;
mod verdicts;
