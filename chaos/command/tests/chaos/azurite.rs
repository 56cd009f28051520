//! The scenario `total-loss` with its archive in Azure Blob Storage.

use holdfast_tests::{binary, client_program, printed};
use std::process::Command;

#[test]
fn lost_cluster_comes_back_from_azurite() {
    let Some(azurite) = client_program("HOLDFAST_AZURITE") else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"));
    command.args(["run", "total-loss", "--out", ".", "--azurite"]).arg(azurite);
    let done = command.arg("--binary").arg(binary()).current_dir(&dir).output().unwrap();
    let printed = printed(&done);
    let run = std::fs::read_to_string(dir.path().join("run.json")).expect(&printed);
    // Not the exit code: `liveness` compares throughput, which tests beside this one disturb.
    let mut verdicts = holdfast_report::read(&run).unwrap().verdicts;
    verdicts.retain(|one| ["backup", "canaries"].contains(&one.checker.as_str()));
    let rulings: Vec<_> = verdicts.iter().map(|one| one.ruling).collect();
    assert_eq!(rulings, [holdfast_check::Ruling::Ok; 2], "{printed}");
}
