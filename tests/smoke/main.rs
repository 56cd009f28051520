//! The main job on real clusters: the tutorials, unsealing, replication and failover.
//!
//! These are the system tests that `cargo xtask test` runs. They are a package of their own, so that it compiles neither
//! the other system tests nor their dependencies.

mod durability;
mod lifecycle;
mod manual;
mod secrecy;
mod shares;
mod upgrade;
