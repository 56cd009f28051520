//! Scenario files. Unknown fields, faults, targets and parameters are errors.

mod check;
#[cfg(test)]
mod tests;

use crate::catalogue::Params;
use crate::faults::relay::Rule;
pub(crate) use crate::target::{Regions, Target};

use crate::human_duration::HumanDuration;
use crate::terminal::command_name;
use anyhow::{Context, ensure};
use holdfast_check::Claims;
use holdfast_workload::Plan;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

macro_rules! shipped {
    ($($name:literal)*) => {
        /// Name and content of the files in `chaos/scenarios`.
        const SHIPPED: &[(&str, &str)] = &[
            $(($name, include_str!(concat!("../../../scenarios/", $name, ".toml"))),)*
        ];
    };
}

shipped! {
    "leader-kill" "leader-pause" "power-cut-all" "partition-mix" "holder-loss"
    "follower-kill" "minority-kill" "follower-pause" "rolling-restart" "kill-all"
    "freeze" "cpu-starved" "cpu-starved-all" "memory-pressure" "fd-exhaustion"
    "flaky-network" "majority-ring" "swizzle" "seven-nodes"
    "region-loss" "home-region" "region-brownout"
    "holder-region-cut" "holder-region-slow" "holder-region-pause"
    "measure-regions" "measure-read-leases" "measure-failover"
    "full-disk" "hung-disk" "slow-disk" "io-error" "read-error" "no-space" "torn-write"
    "bit-flip-log" "bit-flip-state" "bit-flip-manifest" "purged-log" "damaged-snapshot"
    "rolled-back-disk" "rolled-back-leader" "wiped-disk" "wiped-leader" "wiped-in-restart"
    "lying-fsync-control" "clock-jump" "clock-drift" "seal-unseal-storm" "token-storm"
    "hung-disk-home" "slow-disk-all" "slow-disk-election" "dead-address" "demote-after-kill"
    "partition-heal" "clock-ahead-restart" "total-loss" "agent-failover" "plugin-failover"
}

/// A scenario.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scenario {
    /// Name, equal to the file name.
    pub(crate) name: String,
    /// Description in one sentence.
    pub(crate) about: String,
    /// Whether CI runs it. Limits the total time to 30 seconds.
    #[serde(default)]
    pub(crate) ci: bool,
    /// Default seed.
    #[serde(default = "first_seed")]
    pub(crate) seed: u64,
    /// How long clients run before the first fault.
    #[serde(default = "two_seconds")]
    pub(crate) warmup: HumanDuration,
    /// How long faults are injected, after `warmup`.
    pub(crate) duration: HumanDuration,
    /// Interval at which the phases are repeated; `None`: they run once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cycle: Option<HumanDuration>,
    /// How long clients go on after all faults are healed. Throughput must recover in this time.
    #[serde(default = "four_seconds")]
    pub(crate) calm: HumanDuration,
    #[serde(default)]
    pub(crate) cluster: ClusterShape,
    /// What clients do.
    #[serde(default)]
    pub(crate) workload: Plan,
    /// The faults and their times.
    #[serde(rename = "phase")]
    pub(crate) phases: Vec<Phase>,
    #[serde(default)]
    pub(crate) budget: Budget,
    #[serde(default)]
    pub(crate) expect: Expect,
}

const fn first_seed() -> u64 {
    1
}

const fn two_seconds() -> HumanDuration {
    HumanDuration::millis(2_000)
}

const fn four_seconds() -> HumanDuration {
    HumanDuration::millis(4_000)
}

/// The cluster of a scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClusterShape {
    /// Number of nodes, 1 to 9.
    pub(crate) nodes: u64,
    /// Timing preset.
    pub(crate) preset: Preset,
    /// The number of processors for which each node starts threads; by default those of this machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) processors: Option<std::num::NonZeroU8>,
    /// Whether clients use TLS.
    pub(crate) tls: bool,
    /// Whether nodes renew their own certificates.
    pub(crate) renews_certificates: bool,
    /// Where nodes store their data.
    pub(crate) disk: Disk,
    /// The regions of the nodes.
    #[serde(skip_serializing_if = "Regions::is_empty")]
    pub(crate) regions: Regions,
    /// The region in which the leader should be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) home: Option<String>,
    /// Distances between regions. Pairs without one have no delay.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) distances: Vec<Distance>,
    /// The nodes that hold read leases. Without any, read leases are off.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) read_lease_holders: Vec<u64>,
}

impl Default for ClusterShape {
    fn default() -> Self {
        Self {
            nodes: 3,
            preset: Preset::Lan,
            processors: None,
            tls: false,
            renews_certificates: false,
            disk: Disk::Dir,
            regions: Regions::default(),
            home: None,
            distances: Vec::new(),
            read_lease_holders: Vec::new(),
        }
    }
}

impl ClusterShape {
    /// The permanent rule of the link from one node to another.
    pub(crate) fn distance(&self, from: u64, to: u64) -> Rule {
        let regions = [self.regions.of(from), self.regions.of(to)].map(Option::unwrap_or_default);
        let distance = self.distances.iter().find(|distance| distance.joins(regions));
        distance.map_or_else(Rule::default, |distance| Rule {
            delay: distance.round_trip.0 / 2,
            jitter: distance.jitter.0,
            ..Rule::default()
        })
    }
}

/// Timing of heartbeats and elections, named as in the server's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Preset {
    /// One site.
    Lan,
    /// Several regions.
    Wan,
}

impl Preset {
    /// The longest time for which the leader waits for a holder: the voters' promise, which outlasts every lease.
    pub(crate) const fn read_lease_max(self) -> Duration {
        let preset = match self {
            Self::Lan => holdfast_consensus::Preset::Lan,
            Self::Wan => holdfast_consensus::Preset::Wan,
        };
        preset.timing().election_max
    }
}

/// Where nodes keep their data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Disk {
    /// A directory.
    Dir,
    /// A file system of its own in an image, as needed for power cuts.
    Image,
}

/// The distance between two regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Distance {
    pub(crate) between: [String; 2],
    pub(crate) round_trip: HumanDuration,
    /// Maximum additional random delay in each direction.
    #[serde(default)]
    pub(crate) jitter: HumanDuration,
}

impl Distance {
    fn joins(&self, [one, other]: [&str; 2]) -> bool {
        self.between == [one, other] || self.between == [other, one]
    }
}

/// A fault with its target and times.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Phase {
    /// First start, after `warmup`.
    pub(crate) at: HumanDuration,
    /// Duration.
    #[serde(rename = "for")]
    pub(crate) lasts: HumanDuration,
    /// Name in the catalogue.
    pub(crate) fault: String,
    #[serde(default)]
    pub(crate) target: Target,
    /// The fault hits the node that the agent uses, instead of `target`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) on_agent_node: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) params: Params,
    /// Interval of repetition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) every: Option<HumanDuration>,
    /// Maximum number of starts; without it, `every` repeats until the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) repeat: Option<u32>,
    /// Maximum random delay of each start.
    #[serde(default = "a_little")]
    pub(crate) jitter: HumanDuration,
}

const fn a_little() -> HumanDuration {
    HumanDuration::millis(300)
}

/// How many nodes may be broken at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Budget {
    /// Number of nodes [default: the minority that the cluster tolerates].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) broken: Option<u64>,
    /// With more than a minority broken, only safety is checked. Set this if service must recover after healing, which
    /// is right for faults without lasting damage.
    pub(crate) recovers: bool,
}

/// What must happen. A run that does not reach these counts is inconclusive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Expect {
    /// Successful operations.
    pub(crate) operations: u64,
    /// hvac and Vault's Go client run behind an agent. Each must complete each kind of operation this many times.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) agent_operations: Option<u64>,
    pub(crate) leader_changes: u64,
    /// Acknowledged seals.
    pub(crate) seals: u64,
    /// Acknowledged revocations of tokens.
    pub(crate) revocations: u64,
    /// Linearizable reads answered by followers.
    pub(crate) follower_reads: u64,
    /// Linearizable reads answered under a read lease.
    pub(crate) local_reads: u64,
    /// The scenario tests the checkers: the run passes only if acknowledged writes are lost and the durability checker
    /// reports it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) loss: bool,
    /// The cluster must keep its leader and serve during each fault.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stable: bool,
    /// Each fault may delay writes by one read lease, once. This compares times, so CI's scenarios cannot use it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) one_lease_wait: bool,
    /// Longest time without an acknowledged write during a fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outage: Option<HumanDuration>,
    /// Longest time from a fault of the leader alone until another node leads and has acknowledged a write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) takeover: Option<HumanDuration>,
    /// Longest time from the end of a fault to the next acknowledged write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resumption: Option<HumanDuration>,
    /// The cluster has a continuous backup, and the run ends with the loss of all nodes. New ones must restore every write
    /// that was acknowledged this long before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rpo: Option<HumanDuration>,
    /// Faults with an observed effect, by name. Faults of the phases that are missing here count as 1.
    pub(crate) installed: BTreeMap<String, u64>,
}

impl Expect {
    /// Reduces the counts for a shorter run in proportion, but each fault to 1 at least.
    pub(crate) fn shorten(&mut self, whole: HumanDuration, part: HumanDuration) {
        let (whole, part) = (whole.as_millis().max(1), part.as_millis());
        let share = |number: &mut u64| *number = *number * part.min(whole) / whole;
        for number in [
            &mut self.operations,
            &mut self.leader_changes,
            &mut self.follower_reads,
            &mut self.local_reads,
            &mut self.seals,
            &mut self.revocations,
        ] {
            share(number);
        }
        for times in self.installed.values_mut().chain(&mut self.agent_operations) {
            share(times);
            *times = (*times).max(1);
        }
    }
}

impl Scenario {
    /// Parses and validates a scenario.
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let scenario: Self = toml::from_str(text)?;
        ensure!(
            scenario.workload.seed == Plan::default().seed,
            "workload.seed: set `seed` at the top level instead"
        );
        scenario.check()?;
        Ok(scenario)
    }

    /// All scenarios that are compiled in.
    pub(crate) fn all() -> anyhow::Result<Vec<Self>> {
        SHIPPED.iter().map(|(name, _)| Self::find(name)).collect()
    }

    /// Finds a scenario by name, or reads a file.
    pub(crate) fn find(named: &str) -> anyhow::Result<Self> {
        let shipped = SHIPPED.iter().find(|(name, _)| *name == named);
        let text = match shipped {
            Some((_, text)) => (*text).to_owned(),
            None => std::fs::read_to_string(named).with_context(|| {
                let command = command_name();
                format!("no scenario or file `{named}`; `{command} list scenarios` shows the names")
            })?,
        };
        Self::parse(&text).with_context(|| format!("invalid scenario {named}"))
    }

    /// Number of nodes whose failure the cluster tolerates.
    pub(crate) const fn minority(&self) -> u64 {
        self.cluster.nodes.saturating_sub(1) / 2
    }

    /// Number of nodes that may be broken at once.
    pub(crate) fn budget(&self) -> u64 {
        self.budget.broken.unwrap_or_else(|| self.minority())
    }

    /// Whether service must recover after healing.
    pub(crate) fn must_recover(&self) -> bool {
        self.budget() <= self.minority() || self.budget.recovers
    }

    /// The minimum counts for the coverage checker.
    pub(crate) fn claims(&self) -> Claims {
        let least = |fault: &str| self.expect.installed.get(fault).copied().unwrap_or(1);
        let faults = self.faults().into_iter();
        Claims {
            operations: self.expect.operations,
            leader_changes: self.expect.leader_changes,
            seals: self.expect.seals,
            revocations: self.expect.revocations,
            follower_reads: self.expect.follower_reads,
            local_reads: self.expect.local_reads,
            faults: faults.map(|fault| (fault.to_owned(), least(fault))).collect(),
        }
    }

    /// Names of the faults in the phases, without repetition.
    pub(crate) fn faults(&self) -> Vec<&str> {
        let names = self.phases.iter().map(|phase| phase.fault.as_str());
        names.collect::<BTreeSet<&str>>().into_iter().collect()
    }
}
