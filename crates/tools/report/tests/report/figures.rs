//! Tests of the figures.

use holdfast_check::{LogRecord, NodeLog, Payload};
use holdfast_report::figures::{FaultTimes, Figures};

use super::samples::*;

fn figures(history: History) -> Figures {
    Figures::of(&Run { history, duration_ns: 0, ..run() })
}

fn after(operations: impl IntoIterator<Item = Operation>) -> Figures {
    figures(History { operations: operations.into_iter().collect(), ..History::default() })
}

fn ms<const N: usize>(times: [Option<u64>; N]) -> [Option<u64>; N] {
    times.map(|ns| Some(ns? / MS))
}

/// Node 1 leads in term 1 and is down from 1000 to 2000 ms; node 2 leads in term 2 from 1600 ms on.
fn leader_kill() -> History {
    let samples = [
        (1, 900, Leader, 1),
        (2, 900, Follower, 1),
        (3, 900, Follower, 1),
        (1, 1100, Down, 0),
        (2, 1100, Follower, 1),
        (3, 1100, Follower, 1),
        (1, 1400, Down, 0),
        (2, 1400, Candidate, 2),
        (3, 1400, Follower, 1),
        (1, 1600, Down, 0),
        (2, 1600, Leader, 2),
        (3, 1600, Follower, 2),
        (1, 2100, Follower, 2),
        (2, 2100, Leader, 2),
        (1, 2300, Follower, 2),
    ];
    let mut samples = samples.map(sample);
    for sample in &mut samples {
        (sample.committed, sample.applied) = (50, 50);
    }
    samples[12].applied = 40;
    History {
        operations: vec![
            put(980, 1001, 49),
            put(1002, 1003, 50),
            failed(1100, 1150, Outcome::Unavailable),
            put(1150, 1550, 52),
            put(1600, 1650, 53),
        ],
        samples: samples.to_vec(),
        faults: vec![kill(1, 1000, Some(2000), true)],
        ended_ns: 3000 * MS,
        ..History::default()
    }
}

/// The time for which the old leader accepted writes, then detection, election and next write.
fn times(history: &History) -> [Option<u64>; 4] {
    let times = &figures(history.clone()).faults[0];
    let led_on_ns = times.leader_lost.then_some(times.led_on_ns);
    ms([led_on_ns, times.detected_ns, times.elected_ns, times.first_ack_ns])
}

#[test]
fn effects_of_a_killed_leader_are_measured() {
    let mut history = leader_kill();
    let caught_up = figures(history.clone()).faults[0].caught_up_ns;
    assert_eq!(caught_up, Some(300 * MS), "measured from healing");
    // Without logs, writes before the detection count as the old leader's.
    assert_eq!(times(&history), [Some(0), Some(400), Some(600), Some(550)]);

    // With logs, the term of the entry decides. The old leader accepted a write 150 ms after the fault.
    let record = |(index, term)| LogRecord {
        index,
        term,
        leader: term,
        hash: String::new(),
        payload: Payload::Blank,
    };
    let log = |terms: &[(u64, u64)]| NodeLog {
        node: 2,
        purged: 0,
        committed: 60,
        records: terms.iter().copied().map(record).collect(),
    };
    history.logs = vec![log(&[(49, 1), (50, 1), (52, 1), (53, 2)])];
    assert_eq!(times(&history), [Some(150), Some(250), Some(450), Some(500)]);
    // A write sent before the fault does not count as accepted after it.
    history.operations[3].invoked_ns = 990 * MS;
    assert_eq!(times(&history), [Some(2), Some(398), Some(598), Some(648)]);
    history.logs = vec![log(&[(49, 1), (50, 2)])];
    assert_eq!(times(&history)[3], Some(3));

    history.operations.truncate(3);
    history.samples.truncate(9);
    history.logs.clear();
    assert_eq!(times(&history), [Some(0), Some(400), None, None]);
}

#[test]
fn leader_is_lost_only_if_another_node_notices() {
    let mut history = leader_kill();
    let early = [(1, 900, Leader, 1), (2, 900, Follower, 1), (2, 1100, Follower, 1)];
    let late = [(1, 2100, Leader, 1), (2, 2700, Candidate, 2)];
    history.samples = early.into_iter().chain(late).map(sample).collect();
    assert_eq!(times(&history), [None, None, None, Some(3)], "it returned in time");

    // Node 3 knew no leader before the fault.
    let mut history = leader_kill();
    let node_3 = history.samples.iter_mut().filter(|one| one.node == 3);
    node_3.take(3).for_each(|sample| sample.leader = None);
    assert_eq!(times(&history)[1], Some(400));
    history.samples[2].leader = Some(1);
    assert_eq!(times(&history)[1], Some(100));

    history.faults = vec![kill(3, 1000, None, false)];
    assert_eq!(times(&history), [None, None, None, Some(3)], "a follower");
    assert_eq!(figures(history).faults[0].caught_up_ns, None);
}

#[test]
fn loss_ends_if_the_old_leader_is_followed_again_in_its_term() {
    let mut history = leader_kill();
    let samples = [
        (1, 900, Leader, 1),
        (2, 900, Follower, 1),
        (2, 1400, Candidate, 1),
        (3, 1500, Follower, 1),
        (1, 2050, Leader, 1),
        (2, 2100, Follower, 1),
    ];
    history.samples = samples.map(sample).to_vec();
    history.operations = vec![put(1002, 1003, 50), put(2060, 2070, 51), put(2110, 2120, 52)];
    let record = |index| LogRecord {
        index,
        term: 1,
        leader: 1,
        hash: String::new(),
        payload: Payload::Blank,
    };
    history.logs = vec![NodeLog {
        node: 1,
        purged: 0,
        committed: 60,
        records: (50..=52).map(record).collect(),
    }];
    assert_eq!(times(&history), [Some(2), Some(398), Some(1098), Some(1118)]);

    // An election that follows is the end of the loss.
    history.samples.push(sample((2, 2500, Leader, 2)));
    assert_eq!(times(&history)[2..], [Some(1500), None]);

    // Node 3 has never lost sight of the leader, so it shows nothing.
    history.samples.truncate(5);
    assert_eq!(times(&history)[2..], [None, None]);
}

#[test]
fn later_loss_is_not_attributed_to_an_earlier_fault() {
    let lost = |history: &History| -> Vec<bool> {
        figures(history.clone()).faults.iter().map(|times: &FaultTimes| times.leader_lost).collect()
    };
    let mut history = leader_kill();
    history.faults.insert(0, kill(1, 500, Some(600), true));
    assert_eq!(lost(&history), [false, true], "no leader is known before it");
    history.samples.insert(0, sample((1, 400, Leader, 1)));
    let between = 600 * MS..=1000 * MS;
    history.samples.retain(|sample| !between.contains(&sample.at_ns));
    assert_eq!(lost(&history), [false, true]);
    history.faults.truncate(1);
    assert_eq!(lost(&history), [true], "without the later fault it counts");
}

#[test]
fn statistics_exclude_losses_without_quorum() {
    let mut run = run();
    let recovery = Figures::of(&run).recovery;
    assert_eq!((recovery.leader_losses, recovery.first_ack.count), (1, 1));
    run.history.faults[0].nodes = vec![1, 2];
    let recovery = Figures::of(&run).recovery;
    assert_eq!((recovery.leader_losses, recovery.leader_losses_with_quorum), (1, 0));
    assert_eq!((recovery.first_ack.count, recovery.caught_up.count), (0, 1));
}

#[test]
fn samples_are_merged_into_periods() {
    let periods = |samples: &[(u64, u64, NodeState, u64)]| -> Vec<(u64, u64)> {
        let figures = figures(History {
            samples: samples.iter().copied().map(sample).collect(),
            ended_ns: 110 * MS,
            ..History::default()
        });
        figures.lanes[0].periods.iter().map(|one| (one.from_ns / MS, one.until_ns / MS)).collect()
    };
    let samples = [
        (1, 0, Leader, 1),
        (2, 0, Follower, 1),
        (1, 10, Leader, 1),
        (1, 90, Down, 1),
        (1, 95, Down, 0),
        (1, 100, Follower, 2),
        (1, 105, Follower, 3),
    ];
    // The node is down from its first missed sample.
    let expected = [(0, 20), (20, 100), (100, 105), (105, 110)];
    assert_eq!(periods(&samples), expected);
    assert_eq!(periods(&samples[2..4]), [(10, 90), (90, 110)], "unknown interval");
}

#[test]
fn leader_of_an_older_term_is_ignored() {
    let leaders = [(1, 0, 1), (1, 10, 1), (2, 20, 3), (1, 25, 1), (2, 30, 3), (2, 40, 4)];
    let leaders = leaders.map(|(node, ms, term)| sample((node, ms, Leader, term)));
    let figures = figures(History { samples: leaders.to_vec(), ..History::default() });
    let changes: Vec<_> =
        figures.leader_changes.iter().map(|one| (one.at_ns / MS, one.leader, one.term)).collect();
    assert_eq!(changes, [(20, 2, 3), (40, 2, 4)]);
}

#[test]
fn operations_are_counted_by_kind_and_time() {
    let figures = after([
        put(0, 5, 1),
        put(1, 15, 2),
        put(12, 19, 2),
        get(20, 25, Consistency::Stale, 1),
        get(20, 29, Consistency::Linearizable, 1),
        unanswered(35),
        failed(36, 37, Outcome::CasMismatch),
        failed(38, 39, Outcome::Sealed),
        put(230, 240, 5),
    ]);
    let kinds = figures.actions.iter().map(|row| (row.action, row.consistency, row.total()));
    let expected = [("get", Some("linearizable"), 1), ("get", Some("stale"), 1), ("put", None, 7)];
    assert_eq!(kinds.collect::<Vec<_>>(), expected);
    let put = &figures.actions[2];
    assert_eq!((put.acknowledged, put.unknown, put.sealed, put.mismatched), (4, 1, 1, 1));
    assert_eq!(ms(put.latency.all()), [Some(7), Some(14), Some(14)]);

    let intervals = &figures.intervals;
    assert_eq!(
        (intervals.len(), intervals[1].from_ns, intervals[1].until_ns),
        (24, 10 * MS, 20 * MS)
    );
    assert_eq!((intervals[0].acknowledged, intervals[1].acknowledged), (1, 2));
    assert_eq!((intervals[3].failed, intervals[3].refused), (2, 1));
    assert_eq!(intervals[23].acknowledged, 1, "the end belongs to the last interval");
}

#[test]
fn number_of_intervals_is_limited() {
    for (operations, span_ms, length_us) in [(2, 999, 50_000), (5000, 240, 1000), (5000, 241, 1500)]
    {
        let figures = after((0..operations).map(|n| put(n * span_ms / operations, span_ms, n)));
        assert_eq!(figures.intervals[0].until_ns / 1000, length_us);
        assert!(figures.intervals.len() <= 240);
    }
    assert!(after([]).intervals.is_empty());
}

#[test]
fn outages_are_periods_with_attempts_but_without_success() {
    let outages = |operations: Vec<Operation>| -> Vec<(u64, u64)> {
        after(operations).outages.iter().map(|one| (one.from_ns / MS, one.until_ns / MS)).collect()
    };
    let refused = (20..900).step_by(100).map(|ms| failed(ms, ms + 2, Outcome::Unavailable));
    let refused = [put(0, 10, 1)].into_iter().chain(refused).chain([put(905, 930, 3)]);
    assert_eq!(outages(refused.collect()), [(20, 930)]);
    assert_eq!(outages(vec![put(0, 5, 1), put(6, 700, 2)]), [(6, 700)], "a slow write");
    assert!(outages(vec![put(0, 5, 1), put(6, 255, 2)]).is_empty());
    let lost = vec![unanswered(100), put(1000, 1010, 1), put(3000, 3010, 2)];
    assert_eq!(outages(lost), [(100, 1010)], "until the next acknowledgement");
    let last = get(2000, 2010, Consistency::Stale, 1);
    let lost = vec![put(0, 5, 1), unanswered(500), last];
    assert_eq!(outages(lost), [(500, 2010)], "until the last activity");
    let pauses = (0..9).map(|n| put(n * 240, n * 240 + 200, n));
    assert!(outages(pauses.collect()).is_empty(), "pauses between writes do not count");
    for other in [get(2, 900, Consistency::Linearizable, 1), failed(2, 900, Outcome::CasMismatch)] {
        assert!(outages(vec![put(0, 1, 1), other]).is_empty());
    }
}

#[test]
fn each_region_has_its_own_times() {
    let elsewhere = |operation| Operation { node: 2, ..operation };
    let down = |ms| failed(ms, ms + 100, Outcome::Unavailable);
    let leaders = [(1, 0, Leader, 1), (2, 50, Leader, 2), (1, 900, Leader, 3)];
    let mut run = run();
    run.nodes[1].region = "other".to_owned();
    run.history = History {
        operations: vec![
            put(0, 10, 1),
            elsewhere(put(0, 90, 3)),
            elsewhere(get(0, 80, Consistency::Linearizable, 3)),
            elsewhere(get(0, 1, Consistency::Stale, 3)),
            down(20),
            down(200),
            down(400),
            put(600, 700, 2),
        ],
        samples: leaders.map(sample).to_vec(),
        faults: vec![kill(1, 20, Some(600), true)],
        ..History::default()
    };
    let regions = Figures::of(&run).regions;
    let [other, home] = &regions[..] else { panic!("{regions:?}") };
    assert_eq!(ms([home.write_outage_ns, home.leads_again_ns]), [Some(680), Some(300)]);
    assert_eq!((other.write_outage_ns, other.leads_again_ns), (None, None));
    let latencies = [other.write_ns, other.linearizable_read_ns, other.stale_read_ns];
    assert_eq!(ms(latencies), [Some(90), Some(80), Some(1)]);
}

#[test]
fn lag_is_relative_to_earlier_acknowledged_writes() {
    let figures = after([
        put(0, 10, 7),
        put(0, 20, 9),
        put(0, 25, 8),
        failed(0, 26, Outcome::Unknown),
        get(5, 30, Consistency::Stale, 3),
        get(15, 30, Consistency::Stale, 3),
        get(30, 40, Consistency::Bounded { millis: 100 }, 3),
        get(30, 41, Consistency::Linearizable, 12),
    ]);
    let lags: Vec<_> = figures.reads.iter().map(|read| read.lag).collect();
    assert_eq!(lags, [Some(0), Some(4), Some(6), Some(0)]);
    let rows = figures.staleness.iter().map(|row| (row.consistency, row.reads, row.lag.max));
    let expected = [("linearizable", 1, Some(0)), ("bounded", 1, Some(6)), ("stale", 2, Some(4))];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
    assert_eq!(figures.staleness[2].age_ms.count, 0, "missing ages do not count as zero");
}
