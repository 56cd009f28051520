//! Validation of scenarios. Errors begin with the name of the field.

use super::{ClusterShape, Disk, Phase, Scenario, Target};
use crate::catalogue::{self, Action, Cost, Fault, Params};
use crate::faults::relay::Rule;
use anyhow::{Context, ensure};

/// Maximum total time of a CI scenario, including `warmup` and `calm`.
const CI_MILLIS_MAX: u128 = 30_000;
const NODES_MAX: u64 = 9;

impl Scenario {
    /// Validates the values against each other and against the catalogue.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let is_plain =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_named = !self.name.is_empty() && self.name.bytes().all(is_plain);
        ensure!(is_named, "name: must consist of a-z, 0-9 and -");
        self.cluster.check()?;
        if let Err(error) = self.workload.validate() {
            anyhow::bail!("workload.{}: {}", error.field, error.what);
        }
        ensure!(self.duration.as_millis() >= 1_000, "duration: must be at least 1s");
        let whole = self.warmup.0 + self.duration.0 + self.calm.0;
        ensure!(
            !self.ci || whole.as_millis() <= CI_MILLIS_MAX,
            "duration: with ci = true, warmup, duration and calm must not exceed 30s in total"
        );
        let is_long = self.cycle.is_none_or(|cycle| cycle.as_millis() >= 1_000);
        ensure!(is_long, "cycle: must be at least 1s");
        let fits = self.budget() <= self.cluster.nodes;
        ensure!(fits, "budget.broken: must not exceed cluster.nodes");
        for (number, phase) in (1..).zip(&self.phases) {
            // The error names a field of the phase.
            self.check_phase(phase).map_err(|error| anyhow::anyhow!("phase {number}: {error}"))?;
        }
        ensure!(
            !self.expect.loss || !self.must_recover(),
            "expect.loss: needs `budget.broken` above a minority: otherwise nothing may be lost"
        );
        let has_leases = !self.cluster.read_lease_holders.is_empty();
        ensure!(
            !self.expect.one_lease_wait || (has_leases && self.workload.mix.issue > 0 && !self.ci),
            "expect.one_lease_wait: needs cluster.read_lease_holders, workload.mix.issue above 0, and ci = false"
        );
        ensure!(
            self.expect.agent_operations.is_none() || self.cluster.tls,
            "expect.agent_operations: needs cluster.tls"
        );
        for fault in self.expect.installed.keys() {
            let is_used = self.faults().contains(&fault.as_str());
            ensure!(is_used, "expect.installed.{fault}: is not used in any phase");
        }
        Ok(())
    }

    fn check_phase(&self, phase: &Phase) -> anyhow::Result<()> {
        let name = &phase.fault;
        let fault = catalogue::find(name).with_context(|| {
            let names: Vec<&str> = catalogue::ALL.iter().map(|fault| fault.name).collect();
            format!("fault: unknown fault `{name}`, expected one of {}", names.join(", "))
        })?;
        check_params(fault, &phase.params)?;
        ensure!(
            !fault.image || self.cluster.disk == Disk::Image,
            "fault: `{name}` needs disk = \"image\" in [cluster]"
        );
        let has_agent = self.expect.agent_operations.is_some();
        ensure!(
            !phase.on_agent_node || (has_agent && phase.target == Target::default()),
            "on_agent_node: needs expect.agent_operations and no `target`"
        );
        let is_repeated = phase.repeat.is_none() || phase.every.is_some();
        ensure!(is_repeated, "repeat: needs `every`");
        let is_long = phase.every.is_none_or(|every| every.as_millis() >= 100);
        ensure!(is_long, "every: must be at least 100ms");
        let is_in_time = phase.at <= self.duration;
        ensure!(is_in_time, "at: must not be after the end of `duration`");
        if let Action::SendSnapshot { is_damaged } = fault.action {
            let (target, word) = match is_damaged {
                true => (Target::Leader, "leader"),
                false => (Target::Follower, "follower"),
            };
            ensure!(
                phase.target == target && self.cluster.nodes >= 3,
                "target: `{name}` needs target = \"{word}\" and at least three nodes"
            );
        }
        let nodes = self.cluster.largest_target(&phase.target)?;
        ensure!(
            fault.cost != Cost::Cut || nodes < self.cluster.nodes,
            "target: `{name}` must leave at least one node on the other side"
        );
        Ok(())
    }
}

fn check_params(fault: &Fault, params: &Params) -> anyhow::Result<()> {
    let name = fault.name;
    for given in params.keys() {
        let is_known = fault.params.iter().any(|param| param.name == given);
        ensure!(is_known, "params: `{name}` has no parameter `{given}`");
    }
    for param in fault.params {
        let allowed = param.allowed();
        ensure!(param.accepts(params), "params.{}: must be {allowed}", param.name);
    }
    if let Action::Link(rule, _) = fault.action {
        let names: Vec<&str> = fault.params.iter().map(|param| param.name).collect();
        let has_effect = rule(params) != Rule::default();
        ensure!(has_effect, "params: `{name}` needs at least one of {}", names.join(", "));
    }
    Ok(())
}

impl ClusterShape {
    fn check(&self) -> anyhow::Result<()> {
        let (count, regions) = (self.nodes, &self.regions);
        let is_possible = (1..=NODES_MAX).contains(&count);
        ensure!(is_possible, "cluster.nodes: must be 1 to {NODES_MAX}");
        for (name, nodes) in &regions.0 {
            let are_there = !nodes.is_empty() && nodes.iter().all(|id| (1..=count).contains(id));
            ensure!(are_there, "cluster.regions.{name}: must contain node ids from 1 to {count}");
        }
        for node in (1..=count).filter(|_| !regions.is_empty()) {
            let times = regions.0.values().flatten().filter(|id| **id == node).count();
            ensure!(
                times == 1,
                "cluster.regions: node {node} must be in one region, but is in {times}"
            );
        }
        for (place, distance) in self.distances.iter().enumerate() {
            let field = format!("cluster.distances {}: between", place + 1);
            let [one, other] = distance.between.each_ref().map(String::as_str);
            for name in [one, other] {
                let is_known = regions.nodes(name).is_some();
                ensure!(is_known, "{field}: `{name}` is not in [cluster.regions]");
            }
            let earlier = &self.distances[..place];
            let is_new = one != other && !earlier.iter().any(|it| it.joins([one, other]));
            ensure!(is_new, "{field}: must be two regions, and each pair only once");
        }
        let holders = &self.read_lease_holders;
        ensure!(
            holders.iter().all(|id| (1..=count).contains(id)),
            "cluster.read_lease_holders: must be node ids from 1 to {count}"
        );
        if let Some(home) = &self.home {
            let is_known = regions.nodes(home).is_some();
            ensure!(is_known, "cluster.home: `{home}` is not in [cluster.regions]");
        }
        Ok(())
    }

    /// The largest number of nodes that a target can mean.
    fn largest_target(&self, target: &Target) -> anyhow::Result<u64> {
        let largest = match target {
            Target::All => return Ok(self.nodes),
            Target::Nodes(ids) => {
                let are_there =
                    !ids.is_empty() && ids.iter().all(|id| (1..=self.nodes).contains(id));
                ensure!(are_there, "target: node ids must be 1 to {}", self.nodes);
                Some(ids.len())
            }
            Target::Region { region } => {
                let nodes = self
                    .regions
                    .nodes(region)
                    .with_context(|| format!("target: `{region}` is not in [cluster.regions]"));
                Some(nodes?.len())
            }
            Target::LeaderRegion => {
                let largest = self.regions.0.values().map(Vec::len).max();
                Some(largest.context("target: `leader-region` needs [cluster.regions]")?)
            }
            Target::HolderRegion => {
                ensure!(
                    self.regions.0.len() > 1 && !self.read_lease_holders.is_empty(),
                    "target: `holder-region` needs cluster.read_lease_holders and two [cluster.regions]"
                );
                self.regions.0.values().map(Vec::len).max()
            }
            // A minority, or one node.
            Target::Leader | Target::Follower | Target::Minority | Target::Random => None,
        };
        Ok(largest.map_or(0, |largest| largest as u64))
    }
}
