//! The scenario `plugin-failover`.

use holdfast_tests::{binary, client_program, printed};
use std::process::Command;

#[test]
fn kv_plugin_stays_linearizable_while_leaders_are_killed_and_paused() {
    if client_program("HOLDFAST_PLUGINS").is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"));
    command.args(["run", "plugin-failover", "--out", ".", "--binary"]);
    let printed = printed(&command.arg(binary()).current_dir(&dir).output().unwrap());
    let run = std::fs::read_to_string(dir.path().join("run.json")).expect(&printed);
    // Not the exit code: `liveness` compares throughput, which tests beside this one disturb.
    let mut verdicts = holdfast_report::read(&run).unwrap().verdicts;
    verdicts.retain(|one| one.checker != "liveness");
    assert_eq!(holdfast_check::overall(&verdicts), holdfast_check::Ruling::Ok, "{printed}");
}
