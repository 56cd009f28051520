//! Tests with whole clusters in one process: real stores in temporary directories, and a network in memory or QUIC on
//! loopback.

mod batches;
mod bootstrap;
mod cluster;
mod consistency;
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
mod restored_disk;
mod slow_link;
mod snapshots;
mod storage_fault;
mod suite;
mod terms;
mod wire;
