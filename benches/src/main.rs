//! Benchmarks Holdfast, etcd, Vault and the disk's sync rate in one run on one machine, and prints ratios.
//!
//! `cargo xtask bench` builds everything in release mode and runs this program. It starts all measured processes
//! itself, on loopback. Every phase has a time limit.

mod access;
mod backup;
mod backup_search;
mod command;
mod compare;
mod disk;
mod engines;
mod etcd;
mod failover;
mod forming;
mod growth;
mod instructions;
mod kv;
mod load;
mod migrate;
mod pages;
mod plugins;
mod programs;
mod regions;
mod report;
mod results;
mod scale;
mod stampede;
mod store;
mod team;
mod usage;
mod vault;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    command::run().await
}
