//! The simulated disk: what survives crashes, injected faults, and that the store detects them.

use crate::support::crash_test::run;
use crate::support::simulation::{Simulated, append_later, counted};
use crate::support::{entry, options, put};
use holdfast_machine::{SystemKey, View as _};
use holdfast_store::memory::{DiskOp, IgnoredSyncs};
use holdfast_store::{OpenError, Options, Stores, VerifyError};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[test]
fn acknowledged_data_survives_crashes() {
    for seed in 0..150 {
        run(seed, |_| {}).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

#[test]
fn same_seed_writes_same_bytes() {
    let written = |seed| {
        let bytes: Arc<Mutex<Vec<u8>>> = Arc::default();
        let notes = Arc::clone(&bytes);
        let tap = move |piece: &[u8]| notes.lock().unwrap().extend_from_slice(piece);
        run(seed, |simulated| simulated.disk.set_tap(tap.clone())).unwrap();
        blake3::hash(&bytes.lock().unwrap())
    };
    assert_eq!(written(3), written(3));
    assert_ne!(written(3), written(4));
}

#[test]
fn ignored_log_sync_is_detected() {
    let simulated = Simulated::new(1);
    let ignored_syncs = IgnoredSyncs { log: true, journal: false };
    simulated.disk.ignore_syncs(ignored_syncs);
    let mut stores = simulated.open();
    let append = |stores: &Stores, index| {
        let answers = append_later(&stores.log, vec![entry(index, 9)]);
        simulated.settle();
        assert_eq!(answers.try_recv(), Ok(Ok(())));
    };
    append(&stores, 0);
    simulated.disk.crash(0);
    stores = simulated.open();
    assert_eq!(stores.quarantine, None, "the journal has the batch");
    (1..20).for_each(|index| append(&stores, index));
    simulated.disk.crash(0);
    let why = simulated.open().quarantine.expect("the table lacks batches");
    assert!(why.to_string().contains("was durable"), "{why}");
}

#[test]
fn batch_numbers_from_before_a_restart_do_not_hide_a_loss() {
    let simulated = Simulated::new(1);
    let append = |stores: &Stores, index| {
        let _answers = append_later(&stores.log, vec![entry(index, 9)]);
        simulated.settle();
    };
    let stores = simulated.open();
    append(&stores, 0);
    // Only the table gets these batches.
    for _ in 0..20 {
        stores.log.save_committed(None).unwrap();
        simulated.settle();
    }
    simulated.disk.kill(0);
    let (log, journal) = (true, false);
    simulated.disk.ignore_syncs(IgnoredSyncs { log, journal });
    let stores = simulated.open();
    (1..20).for_each(|index| append(&stores, index));
    simulated.disk.crash(0);
    assert!(simulated.open().quarantine.is_some());
}

#[test]
fn ignoring_all_syncs_loses_acknowledged_data() {
    let ignored_syncs = IgnoredSyncs { log: true, journal: true };
    let lost = (0..20)
        .filter(|seed| run(*seed, |simulated| simulated.disk.ignore_syncs(ignored_syncs)).is_err());
    assert!(lost.count() > 10, "the checks detect lost data");
}

#[test]
fn restored_image_shows_in_batch_number() {
    let simulated = Simulated::new(1);
    let stores = simulated.open();
    let _answers = append_later(&stores.log, vec![entry(0, 9)]);
    simulated.settle();
    let image = simulated.disk.image();
    let _answers = append_later(&stores.log, vec![entry(1, 9)]);
    simulated.settle();
    let durable = stores.log.batches().durable;
    simulated.disk.restore(&image);
    let stores = simulated.open();
    let found = stores.log.batches().found;
    assert!(found < durable, "found batch {found} after batch {durable} was durable");
    assert_eq!((stores.log.bounds().last, stores.quarantine), (Some(0), None));
}

#[test]
fn stores_opened_before_crash_have_no_effect() {
    let simulated = Simulated::new(1);
    simulated.disk.set_latency(|_| Duration::from_millis(2));
    let old = simulated.open();
    assert!(matches!(simulated.open_with(&options()), Err(OpenError::InUse)));
    let answers = append_later(&old.log, vec![entry(0, 9)]);
    simulated.pass(Duration::from_micros(1500));
    simulated.disk.crash(0);
    let late = append_later(&old.log, vec![entry(1, 9)]);
    old.state.apply(vec![put(1, b"late")]).unwrap();
    let new = simulated.open();
    simulated.settle();
    assert_eq!(new.log.bounds().last, Some(0), "durable, but not yet acknowledged");
    old.log.close();
    assert!(answers.try_recv().is_err() && late.try_recv().is_err());
    assert_eq!(new.state.applied().log_id, None);
    drop(old);
    let found = simulated.disk.durable_log().entries;
    assert_eq!(found, [entry(0, 9)]);
}

#[test]
fn close_writes_queued_entries_and_releases_lock() {
    let simulated = Simulated::new(1);
    simulated.disk.set_latency(|_| Duration::from_secs(1));
    let stores = simulated.open();
    assert!(stores.pristine);
    let first = append_later(&stores.log, vec![entry(0, 9)]);
    simulated.pass(Duration::from_millis(10));
    let second = append_later(&stores.log, vec![entry(1, 9)]);
    drop(stores);
    assert_eq!((first.try_recv(), second.try_recv()), (Ok(Ok(())), Ok(Ok(()))));
    let stores = simulated.open();
    assert_eq!((stores.log.bounds().last, stores.pristine), (Some(1), false));
}

#[test]
fn queued_operations_share_one_sync() {
    let simulated = Simulated::new(1);
    let seen: Arc<Mutex<Vec<DiskOp>>> = Arc::default();
    let notes = Arc::clone(&seen);
    simulated.disk.set_latency(move |op| {
        notes.lock().unwrap().push(op);
        Duration::from_millis(20)
    });
    let stores = simulated.open();
    let answers: Vec<_> = (0..5).map(|i| append_later(&stores.log, vec![entry(i, 9)])).collect();
    simulated.pass(Duration::from_millis(19));
    assert!(answers[0].try_recv().is_err());
    simulated.pass(Duration::from_millis(2));
    assert!(answers.iter().all(|answer| answer.try_recv().is_ok()));
    assert_eq!(*seen.lock().unwrap(), [DiskOp::Sync { ops: 5 }]);
}

#[test]
fn full_queue_returns_error() {
    let simulated = Simulated::new(1);
    let small = Options { log_queue_bytes: 100, ..options() };
    let stores = simulated.open_with(&small).unwrap();
    let first = append_later(&stores.log, vec![entry(0, 200)]);
    assert!(stores.log.save_committed(None).is_err());
    simulated.settle();
    assert_eq!(first.try_recv(), Ok(Ok(())));
    stores.log.save_committed(None).unwrap();
    stores.log.health().unwrap();
}

#[test]
fn failed_write_stops_store_and_may_survive() {
    let mut found = Vec::new();
    for choice in 0..16 {
        let simulated = Simulated::new(1);
        let (stores, reported) = counted(&simulated);
        simulated.disk.fail_write(0);
        let failed = append_later(&stores.log, vec![entry(0, 9)]);
        simulated.settle();
        assert!(failed.try_recv().unwrap().is_err());
        assert!(stores.state.apply(vec![put(1, b"x")]).is_err());
        assert_eq!(reported.load(Ordering::SeqCst), 1);
        simulated.disk.crash(choice);
        let stores = simulated.open();
        assert_eq!(stores.quarantine, None);
        found.push(stores.log.bounds().last);
    }
    assert!(found.contains(&None) && found.contains(&Some(0)), "{found:?}");
}

#[test]
fn cancelled_failure_does_not_occur() {
    let simulated = Simulated::new(1);
    let (stores, reported) = counted(&simulated);
    simulated.disk.fail_write(0);
    simulated.disk.fail_no_write();
    let appended = append_later(&stores.log, vec![entry(0, 9)]);
    simulated.settle();
    assert!(appended.try_recv().unwrap().is_ok());
    assert_eq!(reported.load(Ordering::SeqCst), 0);
    let within = |indexes| simulated.disk.durable_log_within(indexes).entries.len();
    assert_eq!((within(0..1), within(1..9)), (1, 0));
}

#[test]
fn full_disk_stops_store_until_reopened() {
    let simulated = Simulated::new(1);
    let (stores, reported) = counted(&simulated);
    simulated.disk.set_full(true);
    let refused = append_later(&stores.log, vec![entry(0, 9)]);
    simulated.settle();
    let fault = refused.try_recv().unwrap().unwrap_err().to_string();
    assert!(fault.contains("no storage space"), "{fault}");
    simulated.disk.set_full(false);
    assert!(stores.log.health().is_err(), "only reopening clears a fault");
    assert_eq!(reported.load(Ordering::SeqCst), 1);
    simulated.disk.kill(0);
    let stores = simulated.open();
    let kept = append_later(
        &stores.log,
        vec![(stores.log.bounds().last.map_or(0, |i| i + 1), "x".into())],
    );
    simulated.settle();
    assert_eq!(kept.try_recv(), Ok(Ok(())));
}

/// A disk whose journal has entry 0, and entry 1 without a sync, from a process that failed to write it.
fn with_unsynced_batch() -> Simulated {
    let simulated = Simulated::new(1);
    let stores = simulated.open();
    for index in [0, 1] {
        simulated.disk.set_full(index == 1);
        let answers = append_later(&stores.log, vec![entry(index, 9)]);
        simulated.settle();
        let is_written = answers.try_recv() == Ok(Ok(()));
        assert_eq!(is_written, index == 0);
    }
    simulated.disk.kill(0);
    simulated.disk.set_full(false);
    simulated
}

#[test]
fn recovery_that_fails_at_any_write_survives_a_power_cut() {
    for (nth, seed) in (0..4).flat_map(|nth| (0..4).map(move |seed| (nth, seed))) {
        let simulated = with_unsynced_batch();
        simulated.disk.fail_write(nth);
        drop(simulated.open_with(&options()));
        simulated.disk.fail_no_write();
        simulated.disk.crash(seed);
        let stores = simulated.open();
        assert_eq!(stores.quarantine, None, "write {nth}, seed {seed}");
        assert!(stores.log.bounds().last.is_some(), "entry 0 was durable");
    }
}

#[test]
fn full_disk_is_not_reported_as_corruption() {
    let simulated = with_unsynced_batch();
    simulated.disk.set_full(true);
    let error = simulated.open_with(&options()).err().expect("it is full");
    assert!(matches!(error, OpenError::Exhausted(_)), "{error}");
    simulated.disk.kill(0);
    simulated.disk.set_full(false);
    assert_eq!(simulated.open().quarantine, None);
}

#[test]
fn damaged_data_is_detected_on_read() {
    let simulated = Simulated::new(1);
    let (stores, reported) = counted(&simulated);
    let _answers = append_later(&stores.log, (0..3).map(|i| entry(i, 9)).collect());
    let rows = (1..4).map(|i| put(i, b"row")).collect();
    stores.state.apply(rows).unwrap();
    simulated.settle();
    let key = SystemKey::Node(2).to_bytes();
    let stored = simulated.disk.state_rows();
    let (_, genuine) = stored.iter().find(|(other, _)| *other == key).unwrap();
    simulated.disk.forge_row(&key, Some(b"\0\0\0\0\0\0\0\x02forged"));
    assert!(matches!(stores.state.verify_digest(), Err(VerifyError::Mismatch(_))));
    simulated.disk.forge_row(&key, Some(genuine));
    stores.state.verify_digest().unwrap();
    assert!(simulated.disk.flip_log_entry(1) && !simulated.disk.flip_log_entry(7));
    assert_eq!(stores.log.read(0, 1, 99).unwrap().len(), 1);
    assert!(stores.log.read(0, 3, 99).is_err());
    assert_eq!(reported.load(Ordering::SeqCst), 1);
    let scan = || stores.state.view().scan(&SystemKey::nodes_prefix(), &[], 9);
    assert_eq!(scan().unwrap().len(), 3);
    assert!(simulated.disk.damage_row(&key));
    assert!(scan().is_err());
}

#[test]
fn damaged_journal_leads_to_quarantine() {
    let simulated = Simulated::new(1);
    let stores = simulated.open();
    let _answers = append_later(&stores.log, vec![entry(0, 9)]);
    drop(stores);
    assert!(simulated.disk.flip_journal());
    let why = simulated.open().quarantine.expect("the journal is unreadable");
    assert!(why.to_string().contains("watermark"), "{why}");
}

#[test]
fn written_bytes_are_visible_to_tap_and_scan() {
    let simulated = Simulated::new(1);
    let seen: Arc<Mutex<Vec<u8>>> = Arc::default();
    let notes = Arc::clone(&seen);
    simulated.disk.set_tap(move |piece| notes.lock().unwrap().extend_from_slice(piece));
    let stores = simulated.open();
    let _answers = append_later(&stores.log, vec![(0, "a canary in the log".into())]);
    stores.state.apply(vec![put(1, b"a canary in the state")]).unwrap();
    stores.state.build_snapshot().unwrap();
    simulated.settle();
    let mut on_disk = Vec::new();
    simulated.disk.visit_bytes(|piece| on_disk.extend_from_slice(piece));
    for canary in [&b"a canary in the log"[..], b"a canary in the state"] {
        for place in [&*seen.lock().unwrap(), &on_disk] {
            assert!(place.windows(canary.len()).any(|bytes| bytes == canary));
        }
    }
}

#[test]
fn erasing_the_journal_loses_nothing_in_a_power_cut() {
    for seed in 0..8 {
        let simulated = Simulated::new(1);
        let stores = simulated.open();
        let before = append_later(&stores.log, vec![entry(0, 10), entry(1, 10)]);
        simulated.settle();
        let erased = Box::new(|result: Result<(), _>| assert_eq!(result, Ok(())));
        stores.log.erase_journal(erased).unwrap();
        simulated.settle();
        let after = append_later(&stores.log, vec![entry(2, 10)]);
        simulated.settle();
        assert_eq!([before.try_recv(), after.try_recv()], [Ok(Ok(())), Ok(Ok(()))]);
        simulated.disk.crash(seed);
        drop(stores);
        let stores = simulated.open();
        assert_eq!(stores.quarantine, None);
        let found = stores.log.read(0, u64::MAX, usize::MAX).unwrap();
        assert_eq!(found, [0, 1, 2].map(|index| entry(index, 10)), "seed {seed}");
    }
}
