//! Generates the operations of each client from the seed.
//!
//! A generated operation contains random numbers. They select the key, the token and the node when it is sent, so the
//! sequence does not depend on responses.

use crate::plan::{FreshnessMix, Mix, Plan};
use crate::rng::Rng;
use holdfast_check::Consistency;

/// Staleness bounds of bounded reads, milliseconds.
const BOUNDS_MS: [u64; 3] = [500, 2_000, 10_000];

/// Weights of the operations of readers.
const READS: [(What, u32); 3] = [(What::Get, 14), (What::UseToken, 5), (What::List, 1)];

/// A generated operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// Selects the node.
    pub(crate) node: u64,
    pub(crate) what: What,
    /// Selects the key or the token.
    pub(crate) pick: u64,
    /// For reads. "At least" stands for the highest index that any client has seen.
    pub(crate) consistency: Consistency,
}

/// The kinds of operations, see [`Mix`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum What {
    Put,
    Cas,
    Get,
    Delete,
    List,
    CreateToken,
    UseToken,
    RevokeToken,
    Issue,
    Redeem,
    Cubbyhole,
}

impl Mix {
    pub(crate) const fn weights(&self) -> [(What, u32); 11] {
        [
            (What::Put, self.put),
            (What::Cas, self.cas),
            (What::Get, self.get),
            (What::Delete, self.delete),
            (What::List, self.list),
            (What::CreateToken, self.create_token),
            (What::UseToken, self.use_token),
            (What::RevokeToken, self.revoke_token),
            (What::Issue, self.issue),
            (What::Redeem, self.redeem),
            (What::Cubbyhole, self.cubbyhole),
        ]
    }
}

impl FreshnessMix {
    pub(crate) const fn weights(&self, millis: u64) -> [(Consistency, u32); 4] {
        [
            (Consistency::Linearizable, self.linearizable),
            (Consistency::AtLeast { index: 0 }, self.at_least),
            (Consistency::Bounded { millis }, self.bounded),
            (Consistency::Stale, self.stale),
        ]
    }
}

/// The endless sequence of operations of one client.
pub(crate) struct Generator {
    rng: Rng,
    plan: Plan,
    /// Selects the only node that it uses; `None`: all nodes.
    home: Option<u64>,
    only_reads: bool,
}

impl Generator {
    /// Two of three clients use a single node, so that a failed node stops only them. The third uses all nodes. The
    /// readers are numbered after the other clients.
    pub(crate) fn new(plan: &Plan, client: u32) -> Self {
        let reader = client.checked_sub(plan.clients);
        let home = (client % 3 != 2).then(|| client / 3 * 2 + client % 3);
        Self {
            rng: Rng::new(plan.seed, &format!("client {client}")),
            plan: plan.clone(),
            home: reader.or(home).map(u64::from),
            only_reads: reader.is_some(),
        }
    }
}

impl Iterator for Generator {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        let millis = self.rng.pick(&BOUNDS_MS)?;
        let mix = self.plan.mix.weights();
        let mix: &[(What, u32)] = if self.only_reads { &READS } else { &mix };
        Some(Step {
            node: self.home.unwrap_or_else(|| self.rng.any()),
            what: self.rng.weighted(mix)?,
            pick: self.rng.any(),
            consistency: self.rng.weighted(&self.plan.freshness.weights(millis))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn first(plan: &Plan, client: u32) -> Vec<Step> {
        Generator::new(plan, client).take(2_000).collect()
    }

    #[test]
    fn operations_depend_only_on_the_plan() {
        let mut plan = Plan::default();
        let steps = first(&plan, 2);
        assert_eq!(steps, first(&plan, 2));
        assert_ne!(steps, first(&plan, 5), "clients differ");
        let kinds = |steps: &[Step]| steps.iter().map(|step| step.what).collect::<BTreeSet<_>>();
        assert_eq!(kinds(&steps).len(), 11);
        plan.mix.delete = 0;
        assert!(!kinds(&first(&plan, 2)).contains(&What::Delete));
        plan.seed = 1;
        assert_ne!(first(&plan, 2), steps, "seeds differ");
    }

    #[test]
    fn readers_only_read_from_their_own_node() {
        let plan = Plan::default();
        let steps = first(&plan, plan.clients + 2);
        let reads = |step: &Step| matches!(step.what, What::Get | What::UseToken | What::List);
        assert!(steps.iter().all(|step| step.node == 2 && reads(step)));
    }

    #[test]
    fn every_node_has_clients_of_its_own() {
        let homes = (0..9).filter_map(|client| Generator::new(&Plan::default(), client).home);
        assert_eq!(homes.collect::<Vec<_>>(), [0, 1, 2, 3, 4, 5]);
    }
}
