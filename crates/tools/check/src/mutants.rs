//! Seeded bugs (mutants), which test the checkers.
//!
//! The product's source does not contain them. `cargo xtask sim --mutant NAME` applies `xtask/mutants.patch` to a copy
//! of it and builds the simulator from that copy.

use std::sync::atomic::{AtomicUsize, Ordering};

/// A seeded bug.
#[derive(Debug)]
pub struct Mutant {
    /// Its name on command lines, in reports and in the patch.
    pub name: &'static str,
    /// The checker that has to find it. If it does not, that checker does not work.
    pub checker: &'static str,
    /// Whether it shows only in runs with read leases.
    pub needs_leases: bool,
}

/// All seeded bugs.
pub static MUTANTS: [Mutant; 45] = [
    // A leader acknowledges a write as soon as it is in its own log.
    mutant("ack-before-quorum", "durability"),
    // The log reports entries as durable before they are synced.
    mutant("ack-before-sync", "durability"),
    // Disks acknowledge syncs without syncing. This one is in the simulator, not in the patch.
    mutant("lying-disks", "durability"),
    // A leader answers a read-index request without confirming its leadership with a quorum.
    mutant("read-unconfirmed", "linearizability"),
    // A read joins a read-index round that has already started.
    mutant("read-joins-late", "linearizability"),
    // A node that lost acknowledged log entries continues as if nothing were missing.
    mutant("watermark-ignored", "quarantine"),
    // A node installs a snapshot without reading its rows.
    mutant("snapshot-unverified", "processes"),
    // The rows written by `apply` depend on the iteration order of a hash table.
    mutant("apply-by-hash-order", "digests"),
    // A transaction that is proposed twice is applied twice.
    mutant("dedupe-forgotten", "duplicates"),
    // A transaction is applied although a row that it read has changed.
    mutant("revision-unchecked", "cas"),
    // The revocation of a token is acknowledged before it is committed.
    mutant("revocation-not-awaited", "revocation"),
    // A wrapped response is returned before the deletion of its token is committed.
    mutant("unwrap-not-awaited", "single-use"),
    // A write is applied although the token, policy or mount that allowed it has changed.
    mutant("rights-unasserted", "revocation"),
    // The cached policies of a caller are used although one of them has changed.
    mutant("policies-cached", "policies"),
    // A write asserts neither the policies that allowed it nor their revision.
    mutant("policies-unasserted", "policies"),
    // The root key is stored in plaintext.
    mutant("key-in-clear", "canaries"),
    // The components of a record's name are stored in plaintext.
    mutant("name-in-clear", "canaries"),
    // Nonces start from zero after each unseal.
    mutant("nonce-reused", "nonces"),
    // A node reports that it is sealed but keeps its key.
    mutant("seal-keeps-key", "sealed"),
    // A vote is sent before it is saved to disk.
    mutant("vote-unsaved", "election-safety"),
    // A node takes part although its peers know its id with another data directory.
    mutant("wiped-disk-trusted", "quarantine"),
    // A cached value is used although its row has changed.
    mutant("cache-unkeyed", "linearizability"),
    // The former key shares end when new ones are created, before their holders have them.
    mutant("shares-end-early", "shares"),
    // A token's leases and children are scanned on stale state, in the transaction that revokes it.
    mutant("revocation-unguarded", "relations"),
    // A write that has scanned commits on stale state.
    mutant("scan-stale", "crl"),
    // An undeleted auth method gets the token anchor that it had before.
    mutant("undelete-same-anchor", "undelete"),
    // The leader deletes the data of a mount that is retained.
    mutant("undelete-data-erased", "undelete"),
    // A continuous backup archives transactions that were refused.
    mutant("backup-refused-writes", "backup"),
    // A new leader continues the archive from its own position.
    mutant("backup-resumes-late", "backup"),
    // A shorter retention applies to existing files at once.
    mutant("retention-without-hold", "retention"),
    // A restore rolls the schedules back.
    mutant("retention-rolled-back", "retention"),
    // A step of a CA rotation does not wait for the members.
    mutant("ca-unconfirmed-step", "ca-rotation"),
    // A node changes its certificates without a linearizable read.
    mutant("ca-stale-step", "ca-rotation"),
    // A rekey wraps the same root key for the new shares.
    mutant("rekey-keeps-keys", "unsealing"),
    // The health model takes every link between two running nodes for working.
    mutant("health-ignores-links", "can-stop"),
    // Cluster time waits for wall clocks that were set back.
    mutant("time-freezes", "overtime"),
    // Cluster time follows the wall clocks back.
    mutant("time-goes-back", "expiry"),
    // Cluster time jumps although every node is sealed.
    mutant("time-jumps-sealed", "early-expiry"),
    // Dates are issued before the offset is corrected.
    mutant("time-unchecked", "dates"),
    // An entry is committed and applied before every holder of a read lease has received it.
    lease_mutant("applied-unreleased", "linearizability"),
    // A holder uses its lease before it has applied the lease's floor.
    lease_mutant("lease-below-floor", "read-leases"),
    // A voter that restarts forgets its promise not to vote.
    lease_mutant("promise-forgotten", "read-leases"),
    // A leader transfers leadership while its leases are still valid.
    lease_mutant("lease-outlives-transfer", "read-leases"),
    // A holder answers a read although an entry that it has not applied writes the row.
    lease_mutant("pending-ignored", "linearizability"),
    // Monotonic clocks drift beyond the bound. This one is in the simulator, not in the patch.
    lease_mutant("drift-beyond-bound", "linearizability"),
];

const fn mutant(name: &'static str, checker: &'static str) -> Mutant {
    Mutant { name, checker, needs_leases: false }
}

const fn lease_mutant(name: &'static str, checker: &'static str) -> Mutant {
    Mutant { needs_leases: true, ..mutant(name, checker) }
}

/// The index of the active one in [`MUTANTS`].
static ACTIVE: AtomicUsize = AtomicUsize::new(usize::MAX);

impl Mutant {
    /// Activates it in this process, in place of the last one.
    pub fn activate(&self) {
        let index = MUTANTS.iter().position(|other| other.name == self.name);
        ACTIVE.store(index.unwrap_or(usize::MAX), Ordering::Relaxed);
    }
}

/// The seeded bug that is active in this process.
#[must_use]
pub fn active_mutant() -> Option<&'static Mutant> {
    MUTANTS.get(ACTIVE.load(Ordering::Relaxed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patch_contains_all_mutants_of_the_product() {
        let patch = include_str!("../../../../xtask/mutants.patch");
        for Mutant { name, .. } in &MUTANTS {
            let found = patch.contains(&format!("mutant(\"{name}\")"));
            let in_simulator = ["lying-disks", "drift-beyond-bound"].contains(name);
            assert_eq!(found, !in_simulator, "{name}");
        }
    }
}
