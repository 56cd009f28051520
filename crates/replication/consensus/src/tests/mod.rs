//! Tests with whole clusters in one process.
//!
//! Most run on one thread with paused time, simulated disks and a network in memory. Those whose subject is RocksDB's
//! files, QUIC or races between threads use the real ones, and real time.

mod batches;
mod bootstrap;
mod cluster;
mod consistency;
mod damage;
mod digest_check;
mod disk;
mod erasure;
mod failover;
mod format;
mod gossip;
mod lease_model;
mod leases;
mod members;
mod pipeline;
mod reconcile;
mod records;
mod recovery;
mod regions;
mod reservations;
mod restored_disk;
mod sick_disks;
mod simulation;
mod slow_link;
mod snapshots;
mod storage_fault;
mod suite;
mod terms;
mod wire;
