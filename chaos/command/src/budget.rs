//! Checks a fault against the budget of broken nodes.

use crate::catalogue::Cost;
use crate::target::ClusterView;
use std::collections::BTreeSet;

/// The nodes that a fault with this cost would break.
pub(crate) fn breaks(view: &ClusterView, cost: Cost, chosen: &[u64]) -> BTreeSet<u64> {
    let is_smaller_side = chosen.len() * 2 <= view.nodes.len();
    match cost {
        Cost::Nothing => BTreeSet::new(),
        Cost::Cut if !is_smaller_side => {
            view.nodes.iter().filter(|id| !chosen.contains(id)).copied().collect()
        }
        Cost::Targets | Cost::Lost | Cost::Cut => chosen.iter().copied().collect(),
    }
}

/// Whether more nodes can break within the budget.
pub(crate) fn allows(view: &ClusterView, budget: u64, more: &BTreeSet<u64>) -> bool {
    more.is_empty() || view.broken.union(more).count() as u64 <= budget
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_includes_nodes_already_broken() {
        let mut view = ClusterView { nodes: (1..=5).collect(), ..ClusterView::default() };
        let allows =
            |view: &ClusterView, cost, chosen: &[u64]| allows(view, 2, &breaks(view, cost, chosen));
        assert!(allows(&view, Cost::Targets, &[1, 2]));
        assert!(!allows(&view, Cost::Targets, &[1, 2, 3]));
        assert!(allows(&view, Cost::Cut, &[1, 2, 3]), "two nodes are on the smaller side");
        view.broken = BTreeSet::from([4]);
        assert!(allows(&view, Cost::Lost, &[1]));
        assert!(!allows(&view, Cost::Lost, &[1, 2]));
        assert!(allows(&view, Cost::Nothing, &[1, 2, 3, 4, 5]));
    }
}
