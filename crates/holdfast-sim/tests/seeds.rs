//! Tests of the simulator itself: runs are deterministic, correct clusters pass, and lying disks are detected.

use holdfast_sim::{Detail, Options, Outcome, run};
use std::time::Duration;

fn short(seed: u64, lying_disks: bool) -> Outcome {
    let options = Options {
        fault_duration: Duration::from_secs(6),
        detail: Detail::All,
        lying_disks,
        early_seal: false,
    };
    run(seed, options)
}

#[test]
#[expect(
    clippy::print_stdout,
    reason = "the panic hook of the runs hides the messages of assertions"
)]
fn equal_seeds_give_identical_traces() {
    let (first, second) = (short(1, false), short(1, false));
    let mut lines = first.lines.iter().zip(&second.lines);
    if let Some((one, other)) = lines.find(|(one, other)| one != other) {
        println!("first difference:\n{one}\n{other}");
    }
    assert_eq!(first.trace, second.trace);
    assert_eq!(first.lines, second.lines);
    assert_ne!(first.trace, short(2, false).trace);
}

#[test]
fn correct_clusters_pass_and_make_progress() {
    for seed in 100..102 {
        let outcome = short(seed, false);
        assert!(
            outcome.passed(),
            "seed {seed}: {:?}",
            outcome.first_failure()
        );
        assert!(outcome.answered > 200, "seed {seed}: {}", outcome.answered);
        assert!(
            outcome.leaders > 0 && !outcome.history.faults.is_empty(),
            "seed {seed}"
        );
    }
}

/// Control: the loss caused by a disk that acknowledges unsynced writes must be detected.
#[test]
fn lost_writes_on_lying_disks_are_found() {
    let caught = (0..12)
        .map(|seed| short(seed, true))
        .find(|outcome| outcome.found_by("durability"));
    let caught = caught.expect("durability found no lost write in twelve seeds with lying disks");
    assert!(!caught.passed() && caught.first_failure().is_some());
}
