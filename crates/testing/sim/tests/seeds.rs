//! Tests of the simulator itself: runs are deterministic, correct clusters pass, and the controls fail.

use holdfast_sim::{
    Detail, Load, Loss, Options, Outcome, measure_failover, measure_hot_secret, measure_scale, run,
};
use std::time::Duration;

fn short(seed: u64, lying_disks: bool) -> Outcome {
    let options = Options {
        fault_duration: Duration::from_secs(6),
        detail: Detail::All,
        lying_disks,
        ..Options::default()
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
        assert!(outcome.passed(), "seed {seed}: {:?}", outcome.first_failure());
        assert!(outcome.answered > 200, "seed {seed}: {}", outcome.answered);
        assert!(outcome.leaders > 0 && !outcome.history.faults.is_empty(), "seed {seed}");
    }
}

#[test]
fn expiry_and_dates_survive_clock_steps() {
    for seed in [1, 9] {
        let options = Options {
            fault_duration: Duration::from_secs(2),
            clock_steps: true,
            ..Options::new(seed == 1)
        };
        let outcome = run(seed, options);
        assert!(outcome.passed(), "seed {seed}: {:?}", outcome.first_failure());
        assert!(outcome.exercised.contains_key("step-of-all"));
    }
}

#[test]
fn rotations_of_the_ca_never_split_the_cluster() {
    let options =
        Options { fault_duration: Duration::from_secs(2), ca_rotation: true, ..Options::default() };
    let outcome = run(1, options);
    assert!(outcome.passed(), "{:?}", outcome.first_failure());
    assert!(outcome.exercised["ca-finished"] > 0);
}

#[test]
fn retention_keeps_what_it_has_promised() {
    let options =
        Options { fault_duration: Duration::from_secs(2), retention: true, ..Options::default() };
    let outcome = run(1, options);
    assert!(outcome.passed(), "{:?}", outcome.first_failure());
    assert!(outcome.exercised["retention-point-kept"] > 0);
}

/// Control: the loss caused by a disk that acknowledges unsynced writes must be detected.
#[test]
fn lost_writes_on_lying_disks_are_found() {
    for seed in 0..2 {
        let outcome = short(seed, true);
        assert!(outcome.found_by("durability"), "seed {seed}");
        assert!(!outcome.passed() && outcome.first_failure().is_some());
    }
}

/// Control: a holder whose clock is too slow answers reads after the leader has stopped waiting for it.
#[test]
fn stale_reads_with_excess_drift_are_found() {
    let options = Options { excess_drift: true, ..Options::new(true) };
    let mut outcomes = (0..20).map(|seed| run(seed, options));
    let caught = outcomes
        .find(|outcome| outcome.found_by("linearizability"))
        .expect("linearizability found no stale read in twenty seeds");
    assert!(caught.found_by("read-leases"), "the invariant sees it too");
}

#[test]
fn loss_of_the_leaders_region_stops_writes_for_less_than_four_seconds() {
    for (seed, read_leases) in [(1, false), (2, true)] {
        let took = measure_failover(seed, Loss::RegionCutOff, read_leases).unwrap();
        let expected = Duration::from_millis(500)..Duration::from_secs(4);
        assert!(expected.contains(&took), "{took:?}");
    }
}

#[test]
fn thirty_one_holders_read_without_a_round_trip() {
    let load = Load { writes: 2, reads: 31 };
    let result = measure_scale(1, load, true).unwrap();
    let is_local = |took: &&Duration| **took < Duration::from_millis(10);
    let local = result.reads.iter().filter(is_local).count();
    assert!(100 * local >= 95 * result.reads.len(), "{local}");
    assert!(result.sent.messages > result.sent_by_others.messages);
}

#[test]
fn no_region_starves_while_all_write_one_secret() {
    let (_, latencies) = measure_hot_secret(1, 0, 2).unwrap();
    let worst = latencies.iter().max().unwrap();
    assert!(*worst < Duration::from_secs(8), "{worst:?}");
}
