//! `list` and `doctor`: scenarios, faults, workloads and checkers, and what this machine supports.

use crate::catalogue::{self, Cost, Fault};
use crate::doctor;
use crate::scenario::Scenario;
use crate::terminal::{Exit, table};
use clap::ValueEnum;
use holdfast_workload::Plan;
use serde_json::{Value, json};

/// The fields of `[workload]` with their defaults.
const WORKLOAD: &str = include_str!("workload.toml");

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// Scenarios that can be run
    Scenarios,
    /// Faults that scenarios can use
    Faults,
    /// Operations of the clients, and the fields of `[workload]`
    Workloads,
    /// Checkers and what each of them verifies
    Checkers,
}

#[derive(clap::Args)]
pub(crate) struct List {
    /// Show only this kind
    kind: Option<Kind>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn list(args: &List) -> anyhow::Result<Exit> {
    let scenarios = Scenario::all()?;
    let checkers = [holdfast_check::CHECKERS, crate::judge::PROCESS_CHECKERS].concat();
    let is_wanted = |kind| args.kind.is_none_or(|only| only == kind);
    if args.json {
        let checker = |(name, about): &(&str, &str)| json!({ "name": name, "about": about });
        let all = [
            (Kind::Scenarios, "scenarios", json!(scenarios)),
            (Kind::Faults, "faults", json!(catalogue::ALL)),
            (Kind::Workloads, "workloads", json!(Plan::default())),
            (Kind::Checkers, "checkers", checkers.iter().map(checker).collect()),
        ];
        let wanted = all
            .into_iter()
            .filter(|(kind, ..)| is_wanted(*kind))
            .map(|(_, name, value)| (name.to_owned(), value));
        println!("{:#}", Value::Object(wanted.collect()));
        return Ok(Exit::Pass);
    }
    let scenario = |one: &Scenario| {
        let ci = if one.ci { "ci" } else { "" };
        [one.name.clone(), ci.to_owned(), one.duration.to_string(), one.about.clone()]
    };
    let scenarios: Vec<_> = scenarios.iter().map(scenario).collect();
    let checkers = checkers.iter().map(|(name, about)| [(*name).to_owned(), (*about).to_owned()]);
    let all = [
        (Kind::Scenarios, "scenarios", table(2, &scenarios)),
        (Kind::Faults, "faults", faults()),
        (Kind::Workloads, "workloads", WORKLOAD.to_owned()),
        (Kind::Checkers, "checkers", table(2, &checkers.collect::<Vec<_>>())),
    ];
    let wanted = all.into_iter().filter(|(kind, ..)| is_wanted(*kind));
    let parts: Vec<String> = wanted.map(|(_, name, text)| format!("{name}\n{text}")).collect();
    print!("{}", parts.join("\n"));
    Ok(Exit::Pass)
}

/// One line per fault, followed by one line per parameter.
fn faults() -> String {
    let rows: Vec<_> = catalogue::ALL.iter().map(fault_row).collect();
    let mut text = String::new();
    for (line, fault) in table(2, &rows).lines().zip(catalogue::ALL) {
        let params = fault.params.iter().map(|param| {
            let default = param.default().to_string().replace('"', "");
            let meaning = format!("{}: {}, default {default}", param.about, param.allowed());
            [param.name.to_owned(), meaning]
        });
        text += &format!("{line}\n{}", table(6, &params.collect::<Vec<_>>()));
    }
    text
}

fn fault_row(fault: &Fault) -> [String; 4] {
    let cost = match fault.cost {
        Cost::Nothing => "breaks no node",
        Cost::Targets => "breaks its targets",
        Cost::Lost => "breaks its targets for good",
        Cost::Cut => "breaks the smaller side",
    };
    let needs = match (fault.image, fault.shim) {
        (true, true) => " (needs disk = \"image\" and the shim)",
        (true, false) => " (needs disk = \"image\")",
        (false, true) => " (needs the shim)",
        (false, false) => "",
    };
    [
        fault.name.to_owned(),
        format!("{:?}", fault.group).to_lowercase(),
        cost.to_owned(),
        format!("{}{needs}", fault.about),
    ]
}

#[derive(clap::Args)]
pub(crate) struct Doctor {
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn doctor(args: &Doctor) -> anyhow::Result<Exit> {
    let capabilities = doctor::capabilities();
    let scenarios = Scenario::all()?.into_iter();
    let blocked: Vec<[String; 2]> =
        scenarios.filter_map(|one| Some([one.name.clone(), doctor::missing(&one)?])).collect();
    if args.json {
        let blocked: Value =
            blocked.iter().map(|[name, why]| json!({ "scenario": name, "why": why })).collect();
        println!("{:#}", json!({ "faults": capabilities, "blocked": blocked }));
        return Ok(Exit::Pass);
    }
    let rows = capabilities.iter().map(|one| {
        let mark = if one.works { "works" } else { "fails" };
        [mark.to_owned(), one.name.to_owned(), one.why.clone()]
    });
    print!("{}", table(0, &rows.collect::<Vec<_>>()));
    println!("\nKilling and pausing nodes and all network faults work everywhere.");
    if blocked.is_empty() {
        println!("All scenarios can run on this machine.");
    } else {
        println!("\nScenarios that cannot run on this machine:");
        print!("{}", table(2, &blocked));
    }
    Ok(Exit::Pass)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn fault_list_shows_requirements_and_parameters() {
        let text = faults();
        for line in [
            "      share   CPU time that remains, as a share of one processor: 0.02 to 1.0, default 0.1\n",
            "      bits  number of flipped bits: 1 to 4096, default 1\n",
            "      delay  delay of each sync: 1ms to 10m, default 200ms\n",
            "no free space (needs disk = \"image\")\n",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
    }

    #[test]
    fn all_workload_fields_are_shown_with_their_defaults() {
        let mut shown: BTreeMap<String, Plan> = toml::from_str(WORKLOAD).unwrap();
        assert_eq!(shown.remove("workload"), Some(Plan::default()));
        let Value::Object(fields) = json!(Plan::default()) else {
            panic!("a plan is a table");
        };
        // The seed is set at the top level.
        for name in fields.keys().filter(|name| *name != "seed") {
            assert!(WORKLOAD.contains(name), "{name}");
        }
        for name in fields["mix"].as_object().unwrap().keys() {
            assert!(WORKLOAD.contains(&format!("\n{name} = ")), "{name}");
        }
    }
}
