//! Where the nodes of a simulated cluster are, which of them vote, and which hold read leases.

use holdfast_consensus::{Member, MemberInfo, Preset, ReadLeases};
use holdfast_types::NodeId;
use std::ops::Range;
use std::time::Duration;

/// Round trips between regions, in milliseconds. The first three regions are those of the chaos scenarios.
const ROUND_TRIPS_MS: [[u64; 5]; 5] = [
    [0, 190, 120, 190, 110],
    [190, 0, 80, 65, 95],
    [120, 80, 0, 135, 25],
    [190, 65, 135, 0, 150],
    [110, 95, 25, 150, 0],
];

/// The distances between the nodes. Nodes are assigned to the regions in turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Geography {
    /// No distances, with the preset `lan`.
    Near,
    /// Three distant regions, with the preset `wan`.
    ThreeRegions,
    /// Five distant regions, with the preset `wan`.
    FiveRegions,
}

impl Geography {
    pub(crate) const fn preset(self) -> Preset {
        match self {
            Self::Near => Preset::Lan,
            Self::ThreeRegions | Self::FiveRegions => Preset::Wan,
        }
    }

    /// The factor by which faults and pauses last longer, and clients are slower, than without distances.
    pub(crate) const fn pace(self) -> u32 {
        match self {
            Self::Near => 1,
            Self::ThreeRegions | Self::FiveRegions => 4,
        }
    }

    pub(crate) const fn region(self, id: u64) -> u64 {
        match self {
            Self::Near | Self::ThreeRegions => id % 3,
            Self::FiveRegions => id % 5,
        }
    }

    /// The time that the distance adds to a message.
    pub(crate) fn one_way(self, from: u64, to: u64) -> Duration {
        if self == Self::Near {
            return Duration::ZERO;
        }
        let region = |id| usize::try_from(self.region(id)).unwrap_or(0);
        Duration::from_millis(ROUND_TRIPS_MS[region(from)][region(to)]) / 2
    }

    /// The member record of a node id.
    pub(crate) fn member(self, id: u64) -> Member {
        Member {
            id: NodeId(id),
            info: MemberInfo {
                peer_addr: format!("10.0.0.{id}:8300"),
                api_addr: format!("https://10.0.0.{id}:8200"),
                region: format!("region-{}", self.region(id)),
                zone: String::new(),
            },
        }
    }
}

/// A cluster at its start. The voters have the lowest ids.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) voters: u64,
    pub(crate) non_voters: u64,
    pub(crate) geography: Geography,
    /// The setting that nodes start with.
    pub(crate) read_leases: Option<ReadLeases>,
    /// The range from which the number of log entries between snapshots is drawn.
    pub(crate) snapshot_every: Range<u64>,
}

impl Layout {
    pub(crate) const fn nodes(&self) -> u64 {
        self.voters + self.non_voters
    }

    pub(crate) const fn non_voter_ids(&self) -> Range<u64> {
        self.voters + 1..self.nodes() + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances_are_symmetric_and_fit_the_preset() {
        let geography = Geography::FiveRegions;
        let longest = geography.preset().timing().round_trip_max();
        for (from, to) in (1..=5).flat_map(|from| (1..=5).map(move |to| (from, to))) {
            let one_way = geography.one_way(from, to);
            assert_eq!(one_way, geography.one_way(to, from));
            assert_eq!(one_way.is_zero(), from == to);
            assert!(2 * one_way <= longest, "{from} {to}");
        }
    }
}
