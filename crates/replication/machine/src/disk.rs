//! Free space of the nodes' disks, and when the cluster must not store more.

use holdfast_types::NodeId;

const MIB: u64 = 1 << 20;

/// Space of the file system that contains a node's data, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// What the node can still write.
    pub free: u64,
    /// Size of the file system.
    pub total: u64,
}

/// How much room a disk has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskRoom {
    /// Enough.
    Enough,
    /// An operator should act: less than a tenth is free, or 2 GiB.
    Low,
    /// The rest is reserved for deletions, for operators' work and for compaction: less than a twentieth, or 1 GiB.
    Full,
    /// The node accepts nothing from its leader, so that it does not fail: less than an eightieth, or 256 MiB.
    Exhausted,
}

impl DiskSpace {
    /// How much room there is.
    #[must_use]
    pub fn room(self) -> DiskRoom {
        // The lower limits are for small disks: compaction needs some room on any of them.
        let full = (self.total / 20).clamp(64 * MIB, 1024 * MIB);
        if self.free < full / 4 {
            DiskRoom::Exhausted
        } else if self.free < full {
            DiskRoom::Full
        } else if self.free < full * 2 {
            DiskRoom::Low
        } else {
            DiskRoom::Enough
        }
    }
}

/// A voter's disk, as another node knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterDisk {
    /// The voter.
    pub id: NodeId,
    /// Whether it answers.
    pub answers: bool,
    /// Its room, if it has reported any.
    pub room: DiskRoom,
}

/// The voters with full disks, if the cluster needs them for a majority. It must not store more then. One full disk among
/// three nodes does not stop the others.
#[must_use]
pub fn full_disks(voters: &[VoterDisk]) -> Vec<NodeId> {
    let is_full = |voter: &&VoterDisk| voter.answers && voter.room >= DiskRoom::Full;
    let with_room =
        voters.iter().filter(|voter| voter.answers).filter(|voter| voter.room < DiskRoom::Full);
    if with_room.count() * 2 > voters.len() {
        return Vec::new();
    }
    voters.iter().filter(is_full).map(|voter| voter.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_depends_on_size_within_limits() {
        let room = |free, total| {
            let (free, total) = (free * MIB, total * MIB);
            DiskSpace { free, total }.room()
        };
        let large = 1 << 20;
        assert_eq!(room(2048, large), DiskRoom::Enough);
        assert_eq!(room(2047, large), DiskRoom::Low);
        assert_eq!(room(1023, large), DiskRoom::Full);
        assert_eq!(room(255, large), DiskRoom::Exhausted);
        assert_eq!(room(1000, 10_000), DiskRoom::Enough);
        assert_eq!(room(999, 10_000), DiskRoom::Low);
        assert_eq!(room(128, 512), DiskRoom::Enough);
        assert_eq!(room(63, 512), DiskRoom::Full);
        assert_eq!(room(0, 0), DiskRoom::Exhausted);
    }

    #[test]
    fn full_disks_matter_if_needed_for_a_majority() {
        use DiskRoom::{Enough, Exhausted, Full, Low};
        let full = |voters: &[(bool, DiskRoom)]| {
            let voters = voters.iter().zip(1..).map(|((answers, room), id)| VoterDisk {
                id: NodeId(id),
                answers: *answers,
                room: *room,
            });
            full_disks(&voters.collect::<Vec<_>>()).into_iter().map(|id| id.0).collect::<Vec<_>>()
        };
        assert_eq!(full(&[(true, Full)]), [1]);
        assert!(full(&[(true, Low)]).is_empty());
        assert!(full(&[(true, Enough), (true, Full), (true, Low)]).is_empty());
        assert_eq!(full(&[(true, Enough), (true, Full), (true, Exhausted)]), [2, 3]);
        assert_eq!(full(&[(false, Enough), (true, Full), (true, Enough)]), [2]);
        assert_eq!(full(&[(false, Enough), (false, Enough), (true, Enough)]), []);
    }
}
