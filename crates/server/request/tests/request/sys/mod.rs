//! Administration, the seal, the cluster and background work.

mod background;
mod inventory;
mod kv;
mod mounts;
mod namespaces;
mod node;
mod plugins;
mod read_times;
mod vault_answers;
mod verdicts;
