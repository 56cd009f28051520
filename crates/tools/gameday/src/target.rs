//! Selects the nodes for a fault.

use holdfast_workload::Rng;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Target of a fault. The leader is determined when the fault starts; random choices depend on the seed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    rename_all = "kebab-case",
    expecting = "expected leader, follower, minority, all, random, leader-region, holder-region, a list of node ids or { region = NAME }"
)]
pub enum Target {
    Leader,
    /// One follower.
    Follower,
    /// As many nodes as the cluster tolerates to lose, with or without the leader.
    Minority,
    All,
    /// One node.
    #[default]
    Random,
    /// All nodes in the leader's region.
    LeaderRegion,
    /// All nodes in one region that has a node with a read lease, but not the leader.
    HolderRegion,
    /// All nodes in this region.
    #[serde(untagged)]
    Region {
        region: String,
    },
    #[serde(untagged)]
    Nodes(Vec<u64>),
}

/// Nodes by region. Empty: all nodes are in one place.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Regions(pub BTreeMap<String, Vec<u64>>);

impl Regions {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The nodes of a region; `None` if it does not exist.
    pub fn nodes(&self, name: &str) -> Option<&[u64]> {
        self.0.get(name).map(Vec::as_slice)
    }

    /// The region of a node.
    pub fn of(&self, node: u64) -> Option<&str> {
        self.0.iter().find(|(_, nodes)| nodes.contains(&node)).map(|(name, _)| name.as_str())
    }
}

/// The state of the cluster when a fault is due.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    pub nodes: Vec<u64>,
    pub regions: Regions,
    pub leader: Option<u64>,
    /// Nodes that have a read lease.
    pub holders: BTreeSet<u64>,
    /// Nodes that cannot be selected, because another fault affects them.
    pub affected: BTreeSet<u64>,
    /// Nodes that count as broken, including those that are lost for good.
    pub broken: BTreeSet<u64>,
}

impl ClusterView {
    /// Selects nodes that no fault affects. `None` if there are too few, or if the target needs a leader and there is
    /// none.
    pub fn choose(&self, target: &Target, minority: u64, pick: u64) -> Option<Vec<u64>> {
        let is_free = |id: &u64| !self.affected.contains(id);
        let mut free = self.nodes.clone();
        free.retain(is_free);
        let whole = |ids: &[u64]| ids.iter().all(is_free).then(|| ids.to_vec());
        match target {
            Target::Leader => whole(&[self.leader?]),
            Target::Follower => {
                let leader = self.leader?;
                free.retain(|id| *id != leader);
                draw(free, 1, pick)
            }
            Target::Minority => draw(free, minority.max(1), pick),
            Target::Random => draw(free, 1, pick),
            Target::All => whole(&self.nodes),
            Target::Nodes(ids) => whole(ids),
            Target::Region { region } => whole(self.regions.nodes(region)?),
            Target::LeaderRegion => {
                let region = self.regions.of(self.leader?)?;
                whole(self.regions.nodes(region)?)
            }
            Target::HolderRegion => {
                let spared = self.regions.of(self.leader?);
                free.retain(|id| self.holders.contains(id) && self.regions.of(*id) != spared);
                let holder = draw(free, 1, pick)?.pop()?;
                whole(self.regions.nodes(self.regions.of(holder)?)?)
            }
        }
    }
}

/// Draws `count` elements at random, in ascending order; `None` if there are fewer.
fn draw(mut from: Vec<u64>, count: u64, pick: u64) -> Option<Vec<u64>> {
    let rng = Rng::with_state(pick);
    let mut drawn = Vec::new();
    for _ in 0..count {
        let bound = Some(from.len() as u64).filter(|length| *length > 0)?;
        drawn.push(from.swap_remove(usize::try_from(rng.number(0..bound)).ok()?));
    }
    drawn.sort_unstable();
    Some(drawn)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn five() -> ClusterView {
        let regions = r#"{ "us": [1, 2], "eu": [3, 4], "ap": [5] }"#;
        ClusterView {
            nodes: (1..=5).collect(),
            leader: Some(3),
            regions: serde_json::from_str(regions).unwrap(),
            ..ClusterView::default()
        }
    }

    #[test]
    fn targets_select_the_matching_free_nodes() {
        let region = |name: &str| Target::Region { region: name.to_owned() };
        let mut view = five();
        let choose = |view: &ClusterView, target: &Target| view.choose(target, 2, 9);
        assert_eq!(choose(&view, &Target::Leader), Some(vec![3]));
        assert_eq!(choose(&view, &Target::All).unwrap().len(), 5);
        assert_eq!(choose(&view, &Target::Minority).unwrap().len(), 2);
        assert_eq!(choose(&view, &Target::Nodes(vec![2, 4])), Some(vec![2, 4]));
        assert_eq!(choose(&view, &region("us")), Some(vec![1, 2]));
        assert_eq!(choose(&view, &Target::LeaderRegion), Some(vec![3, 4]));
        let random = (0..100).filter_map(|pick| view.choose(&Target::Random, 2, pick));
        assert_eq!(random.collect::<BTreeSet<_>>().len(), 5);
        let followers = (0..100).filter_map(|pick| view.choose(&Target::Follower, 2, pick));
        assert_eq!(followers.collect::<BTreeSet<_>>().len(), 4);

        view.affected = BTreeSet::from([3, 1]);
        let unavailable = [Target::Leader, Target::All, Target::LeaderRegion, region("us")];
        for target in &unavailable {
            assert_eq!(choose(&view, target), None, "{target:?}");
        }
        assert_eq!(choose(&view, &Target::Follower).unwrap().len(), 1);
        (view.leader, view.affected) = (None, BTreeSet::new());
        for target in [Target::Leader, Target::Follower, Target::LeaderRegion] {
            assert_eq!(choose(&view, &target), None, "{target:?} without a leader");
        }
    }

    #[test]
    fn holder_region_has_a_read_lease_but_not_the_leader() {
        let chosen = |holders: &[u64]| {
            let view = ClusterView { holders: holders.iter().copied().collect(), ..five() };
            let all = (0..100).filter_map(|pick| view.choose(&Target::HolderRegion, 2, pick));
            all.collect::<BTreeSet<Vec<u64>>>()
        };
        assert_eq!(chosen(&[2, 4]), BTreeSet::from([vec![1, 2]]));
        assert_eq!(chosen(&[1, 3, 5]), BTreeSet::from([vec![1, 2], vec![5]]));
        assert!(chosen(&[3, 4]).is_empty());
    }
}
