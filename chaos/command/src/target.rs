//! Selects the nodes for a fault and checks the budget.

use crate::catalogue::Cost;
use crate::scenario::{Regions, Target};
use crate::schedule::Rng;
use std::collections::BTreeSet;

/// The state of the cluster when a fault is due.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterView {
    pub(crate) nodes: Vec<u64>,
    pub(crate) regions: Regions,
    pub(crate) leader: Option<u64>,
    /// Nodes that have a read lease.
    pub(crate) holders: BTreeSet<u64>,
    /// Nodes that cannot be selected, because another fault affects them.
    pub(crate) affected: BTreeSet<u64>,
    /// Nodes that count as broken, including those that are lost for good.
    pub(crate) broken: BTreeSet<u64>,
}

impl ClusterView {
    /// Selects nodes that no fault affects. `None` if there are too few, or if the target needs a leader and there is
    /// none.
    pub(crate) fn choose(&self, target: &Target, minority: u64, pick: u64) -> Option<Vec<u64>> {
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

    /// The nodes that a fault with this cost would break.
    pub(crate) fn breaks(&self, cost: Cost, chosen: &[u64]) -> BTreeSet<u64> {
        let is_smaller_side = chosen.len() * 2 <= self.nodes.len();
        match cost {
            Cost::Nothing => BTreeSet::new(),
            Cost::Cut if !is_smaller_side => {
                let others = self.nodes.iter().filter(|id| !chosen.contains(id));
                others.copied().collect()
            }
            Cost::Targets | Cost::Lost | Cost::Cut => chosen.iter().copied().collect(),
        }
    }

    /// Whether more nodes can break within the budget.
    pub(crate) fn allows(&self, budget: u64, more: &BTreeSet<u64>) -> bool {
        more.is_empty() || self.broken.union(more).count() as u64 <= budget
    }
}

/// Draws `count` elements at random, in ascending order; `None` if there are fewer.
fn draw(mut from: Vec<u64>, count: u64, pick: u64) -> Option<Vec<u64>> {
    let mut rng = Rng::new(pick);
    let mut drawn = Vec::new();
    for _ in 0..count {
        let bound = Some(from.len() as u64).filter(|length| *length > 0)?;
        drawn.push(from.swap_remove(usize::try_from(rng.below(bound)).ok()?));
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
        let region = |name: &str| Target::Region {
            region: name.to_owned(),
        };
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
        let unavailable = [
            Target::Leader,
            Target::All,
            Target::LeaderRegion,
            region("us"),
        ];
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
            let view = ClusterView {
                holders: holders.iter().copied().collect(),
                ..five()
            };
            let all = (0..100).filter_map(|pick| view.choose(&Target::HolderRegion, 2, pick));
            all.collect::<BTreeSet<Vec<u64>>>()
        };
        assert_eq!(chosen(&[2, 4]), BTreeSet::from([vec![1, 2]]));
        assert_eq!(chosen(&[1, 3, 5]), BTreeSet::from([vec![1, 2], vec![5]]));
        assert!(chosen(&[3, 4]).is_empty());
    }

    #[test]
    fn budget_includes_nodes_already_broken() {
        let mut view = five();
        let allows =
            |view: &ClusterView, cost, chosen: &[u64]| view.allows(2, &view.breaks(cost, chosen));
        assert!(allows(&view, Cost::Targets, &[1, 2]));
        assert!(!allows(&view, Cost::Targets, &[1, 2, 3]));
        assert!(
            allows(&view, Cost::Cut, &[1, 2, 3]),
            "two nodes are on the smaller side"
        );
        view.broken = BTreeSet::from([4]);
        assert!(allows(&view, Cost::Lost, &[1]));
        assert!(!allows(&view, Cost::Lost, &[1, 2]));
        assert!(allows(&view, Cost::Nothing, &[1, 2, 3, 4, 5]));
    }
}
