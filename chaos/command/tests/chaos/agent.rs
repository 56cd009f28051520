//! The first fault of `agent-failover`. The whole scenario takes too long for CI.

use holdfast_tests::{binary, client_program, printed};
use std::process::Command;

#[test]
fn clients_behind_the_agent_survive_a_pause_of_its_node() {
    if ["HOLDFAST_PYTHON", "HOLDFAST_GO"].map(client_program).contains(&None) {
        return;
    }
    let whole = include_str!("../../../scenarios/agent-failover.toml");
    let mut scenario: toml::Table = whole.parse().unwrap();
    scenario["phase"].as_array_mut().unwrap().truncate(1);
    scenario["duration"] = scenario["phase"][0]["for"].clone();
    scenario["expect"] = toml::toml! { agent_operations = 1 }.into();
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("short.toml"), scenario.to_string()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"));
    command.args(["run", "short.toml", "--out", ".", "--binary"]);
    let done = command.arg(binary()).current_dir(&dir).output().unwrap();
    let printed = printed(&done);
    let run = std::fs::read_to_string(dir.path().join("run.json")).expect(&printed);
    // Not the exit code: `liveness` compares throughput, which tests beside this one disturb.
    let mut verdicts = holdfast_report::read(&run).unwrap().verdicts;
    verdicts.retain(|one| one.checker.starts_with("agent-") || one.checker == "coverage");
    let rulings: Vec<_> = verdicts.iter().map(|one| one.ruling).collect();
    assert_eq!(rulings, [holdfast_check::Ruling::Ok; 5], "{printed}");
}
