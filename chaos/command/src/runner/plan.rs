//! The plan of a run: a scenario with the changes from the command line.

use crate::human_duration::HumanDuration;
use crate::scenario::Scenario;
use crate::terminal::command_name;
use serde::{Deserialize, Serialize};

/// The plan of a run. Its file, repro.json, contains everything needed to repeat the run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunPlan {
    /// The scenario with all changes.
    pub(crate) scenario: Scenario,
    /// Seed of schedule and clients.
    pub(crate) seed: u64,
    /// The command that repeats the run.
    pub(crate) command: String,
}

/// Changes of scenarios.
#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct Changes {
    /// Override how long the scenario injects faults
    #[arg(long, value_name = "TIME")]
    pub(crate) duration: Option<HumanDuration>,
    /// Override the scenario's number of nodes
    #[arg(long, value_name = "COUNT")]
    pub(crate) nodes: Option<u64>,
    /// Allow faults to break more nodes at once than the cluster tolerates; checks safety only
    #[arg(long)]
    pub(crate) over_budget: bool,
}

impl RunPlan {
    /// Applies changes to a scenario. `named` is the scenario as given on the command line.
    pub(crate) fn new(
        named: &str,
        mut scenario: Scenario,
        seed: Option<u64>,
        changes: &Changes,
    ) -> anyhow::Result<Self> {
        let seed = seed.unwrap_or(scenario.seed);
        let mut command = format!("{} run {named} --seed {seed}", command_name());
        if let Some(duration) = changes.duration {
            // CI scenarios have a time limit that does not apply here.
            scenario.ci = false;
            scenario.expect.shorten(scenario.duration, duration);
            scenario.duration = duration;
            command += &format!(" --duration {duration}");
        }
        if let Some(nodes) = changes.nodes {
            // If all nodes may be broken, this stays so.
            if scenario.budget.broken == Some(scenario.cluster.nodes) {
                scenario.budget.broken = Some(nodes);
            }
            scenario.cluster.nodes = nodes;
            command += &format!(" --nodes {nodes}");
        }
        if changes.over_budget {
            scenario.budget.broken = Some(scenario.cluster.nodes);
            scenario.budget.recovers = false;
            command += " --over-budget";
        }
        scenario.workload.seed = seed;
        scenario.check()?;
        Ok(Self { scenario, seed, command })
    }

    /// A name for the files of the run.
    pub(crate) fn name(&self) -> String {
        format!("{}-{}", self.scenario.name, self.seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(named: &str, changes: &Changes) -> RunPlan {
        let scenario = Scenario::find(named).unwrap();
        RunPlan::new(named, scenario, Some(9), changes).unwrap()
    }

    #[test]
    fn changes_apply_to_scenario_and_reproduce_command() {
        let long = plan(
            "leader-kill",
            &Changes { duration: Some("2m".parse().unwrap()), nodes: Some(5), over_budget: true },
        );
        let options = "run leader-kill --seed 9 --duration 2m --nodes 5 --over-budget";
        assert!(long.command.ends_with(options), "{}", long.command);
        assert_eq!((long.scenario.budget(), long.scenario.must_recover()), (5, false));
        assert_eq!(long.scenario.workload.seed, 9);
        let expected = |plan: &RunPlan| {
            let expect = &plan.scenario.expect;
            (expect.operations, expect.installed["kill"])
        };
        let usual = plan("leader-kill", &Changes::default());
        assert_eq!(expected(&long), expected(&usual), "a longer run expects no less");
        let short = Changes { duration: Some("1s".parse().unwrap()), ..Changes::default() };
        let (operations, kills) = expected(&plan("leader-kill", &short));
        assert!(operations < expected(&usual).0 && kills == 1);
        let five = Changes { nodes: Some(5), ..Changes::default() };
        let all = plan("power-cut-all", &five);
        assert_eq!(all.scenario.budget(), 5, "all nodes may still be broken");
        let json = serde_json::to_string(&long).unwrap();
        assert_eq!(serde_json::from_str::<RunPlan>(&json).unwrap(), long);
    }
}
