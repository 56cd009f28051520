//! The kinds of faults that the simulator injects.

use holdfast_consensus::ReadLeases;
use std::time::Duration;

/// A fault, or an operation that disturbs the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Processes are killed.
    Kill(Vec<u64>),
    /// A process is paused.
    Pause(u64),
    /// Directed links are cut. The text names the pattern.
    Partition(&'static str, Vec<(u64, u64)>),
    /// Messages are delayed and overtake each other.
    Delay(Duration),
    /// Messages are lost.
    Loss(u64),
    /// Syncs of a disk are slow.
    SlowDisk(u64, Duration),
    /// A sync takes so long that the node reports a stall.
    HungDisk(u64, Duration),
    /// Syncs of all disks take longer than the election timeout of `lan`.
    ThrottledDisks(Vec<u64>, Duration),
    /// A write fails. The process exits and is restarted.
    IoError(u64),
    /// A read fails once, half of the time during a start. The node must return with all its data.
    ReadError(u64),
    /// This node is down. Just before it returns and may need a snapshot, a row of the leader is damaged. Only the
    /// leader may stop.
    BitFlip(u64),
    /// A disk is full for some time.
    FullDisk(u64),
    /// A disk acknowledges syncs of the log without doing them, and then loses power. The node must detect the loss
    /// and stay quarantined.
    LyingDisk(u64),
    /// A disk is rolled back to an older image, including its log. Only peers can detect this.
    RolledBackDisk(u64),
    /// A node restarts with an empty disk under its old number, half of the time while all other nodes restart too.
    /// It must not rejoin.
    WipedDisk { id: u64, all: bool },
    /// A clock jumps.
    Clock(u64, i64),
    /// The cluster is sealed manually, and its nodes are unsealed one by one.
    Seal(u64),
    /// The leader is asked to step down.
    StepDown(u64),
    /// A voter is demoted to a learner and promoted again.
    DemoteVoter(u64),
    /// A node is removed permanently and replaced by a new one with an empty disk. `dead`: the old node is already
    /// down.
    Replace { old: u64, new: u64, dead: bool },
    /// Processes are killed and started again at once.
    Restart(Vec<u64>),
    /// On directed links, log entries and snapshots are delayed, or dropped (`None`). Heartbeats are not affected.
    Lag(Vec<(u64, u64)>, Option<Duration>),
    /// A node restarts with another setting for read leases, and later with its former one.
    Reconfigure(u64, Option<ReadLeases>),
}

/// The names of the kinds that every run draws from, as used in histories and JSON output.
pub(crate) const KINDS: [&str; 20] = [
    "kill",
    "pause",
    "partition",
    "delay",
    "loss",
    "slow-disk",
    "hung-disk",
    "throttled-disks",
    "io-error",
    "read-error",
    "bit-flip",
    "full-disk",
    "lying-disk",
    "rolled-back-disk",
    "wiped-disk",
    "clock-jump",
    "seal",
    "step-down",
    "vote-taken",
    "node-replaced",
];

/// The names of the kinds that only runs with read leases have.
pub(crate) const LEASE_KINDS: [&str; 3] = ["restart", "lag", "reconfigure"];

impl Kind {
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Kill(_) => "kill",
            Self::Pause(_) => "pause",
            Self::Partition(..) => "partition",
            Self::Delay(_) => "delay",
            Self::Loss(_) => "loss",
            Self::SlowDisk(..) => "slow-disk",
            Self::HungDisk(..) => "hung-disk",
            Self::ThrottledDisks(..) => "throttled-disks",
            Self::IoError(_) => "io-error",
            Self::ReadError(_) => "read-error",
            Self::BitFlip(_) => "bit-flip",
            Self::FullDisk(_) => "full-disk",
            Self::LyingDisk(_) => "lying-disk",
            Self::RolledBackDisk(_) => "rolled-back-disk",
            Self::WipedDisk { .. } => "wiped-disk",
            Self::Clock(..) => "clock-jump",
            Self::Seal(_) => "seal",
            Self::StepDown(_) => "step-down",
            Self::DemoteVoter(_) => "vote-taken",
            Self::Replace { .. } => "node-replaced",
            Self::Restart(_) => "restart",
            Self::Lag(..) => "lag",
            Self::Reconfigure(..) => "reconfigure",
        }
    }

    /// How much longer than others it lasts.
    pub(super) const fn extra_ms(&self) -> u64 {
        match self {
            // Time for the leader to purge its log.
            Self::BitFlip(_) => 4000,
            _ => 0,
        }
    }

    pub(super) fn nodes(&self) -> Vec<u64> {
        match self {
            Self::Kill(nodes) | Self::Restart(nodes) | Self::ThrottledDisks(nodes, _) => {
                nodes.clone()
            }
            Self::Pause(id)
            | Self::SlowDisk(id, _)
            | Self::HungDisk(id, _)
            | Self::IoError(id)
            | Self::ReadError(id)
            | Self::BitFlip(id)
            | Self::FullDisk(id)
            | Self::LyingDisk(id)
            | Self::RolledBackDisk(id)
            | Self::WipedDisk { id, .. }
            | Self::Clock(id, _)
            | Self::Seal(id)
            | Self::StepDown(id)
            | Self::DemoteVoter(id)
            | Self::Reconfigure(id, _)
            | Self::Replace { old: id, .. } => vec![*id],
            Self::Partition(_, links) | Self::Lag(links, _) => {
                let mut nodes: Vec<u64> = links.iter().map(|(from, _)| *from).collect();
                nodes.sort_unstable();
                nodes.dedup();
                nodes
            }
            Self::Delay(_) | Self::Loss(_) => Vec::new(),
        }
    }
}
