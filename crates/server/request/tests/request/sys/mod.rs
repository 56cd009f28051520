//! Administration, the seal, the cluster and background work.

mod background;
mod backup_retention;
mod ceremonies;
mod clock;
mod cluster_settings;
mod continuous_backup;
mod inventory;
mod key_holders;
mod keyring;
mod kv;
mod members;
mod mounts;
mod namespaces;
mod node;
mod plugins;
mod read_times;
mod restore_memory;
mod restore_mount;
mod restore_outside;
mod restore_pause;
mod restore_preview;
mod retired_keys;
mod rotations;
mod snapshots;
mod vault_answers;
mod verdicts;
