//! Absent, damaged and unreadable data are three results, and none of them destroys what is left.

use crate::support::simulation::{Simulated, append_later};
use crate::support::{append, entry, filled, names, open_at, options, purged, put, tables_of};
use holdfast_machine::{SystemKey, View as _};
use holdfast_store::{OpenError, ReceiveError, open};
use std::fs;
use std::path::Path;

/// Flips a bit in place, so that hard links have it too.
fn flip(file: &Path, at: impl Fn(usize) -> usize) {
    let mut bytes = fs::read(file).unwrap();
    let at = at(bytes.len());
    bytes[at] ^= 2;
    fs::write(file, bytes).unwrap();
}

#[test]
fn start_that_fails_at_any_read_loses_nothing() {
    for is_suspect in [false, true] {
        for nth in 0.. {
            let simulated = Simulated::new(1);
            let stores = simulated.open();
            let _answers = append_later(&stores.log, (0..5).map(|i| entry(i, 9)).collect());
            stores.state.apply(vec![put(1, b"row")]).unwrap();
            stores.state.build_snapshot().unwrap();
            if is_suspect {
                stores.state.suspect("an earlier fault");
            }
            simulated.settle();
            // Now only the journal has the entries.
            simulated.disk.crash(0);
            simulated.disk.fail_read(Some(nth));
            let opened = simulated.open_with(&options());
            if simulated.disk.fail_read(None).is_some() {
                assert!(nth > 20, "a start has more reads than {nth}");
                break;
            }
            match opened {
                Ok(stores) => assert!(!stores.damage.expect("the error is told").is_damage()),
                Err(error) => assert!(matches!(error, OpenError::Io(_)), "read {nth}: {error}"),
            }
            simulated.disk.crash(nth);
            let stores = simulated.open();
            assert_eq!((stores.quarantine, stores.damage), (None, None));
            assert_eq!(stores.log.read(0, 9, 999).unwrap().len(), 5, "read {nth}");
            assert_eq!(stores.state.applied().position.index, 1, "read {nth}");
        }
    }
}

#[test]
fn wrong_pointer_or_manifest_deletes_no_table() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let stores = filled(dir.path());
    append(&stores.log, (0..70).map(|i| entry(i, 9)).collect()).unwrap();
    stores.state.build_snapshot().unwrap();
    stores.log.purge(purged(64)).unwrap();
    drop(stores);
    let tables = tables_of(&at("state/1"));
    let manifest = fs::read_to_string(at("state/1/CURRENT")).unwrap();
    let manifest = format!("state/1/{}", manifest.trim());
    let whole = fs::read(at(&manifest)).unwrap();
    for (name, content) in [
        // RocksDB takes a short last record for one that was never written.
        (manifest.as_str(), Some(&whole[..whole.len() - 60])),
        ("state/current", Some(b"3")),
        ("state/current", Some(b"q")),
        ("state/current", None),
        ("state/1/CURRENT", None),
        ("log/CURRENT", None),
    ] {
        let original = fs::read(at(name)).unwrap();
        match content {
            Some(content) => fs::write(at(name), content).unwrap(),
            None => fs::remove_file(at(name)).unwrap(),
        }
        let _may_fail = holdfast_store::read_row(dir.path(), b"a");
        match open(dir.path(), &options()) {
            Ok(stores) => assert!(stores.quarantine.is_some(), "{name}"),
            Err(error) => {
                assert!(matches!(error, OpenError::Corrupt(_)), "{name}: {error}");
                let names_repair = error.to_string().contains("write 1 to that file");
                assert_eq!(names_repair, name == "state/current", "{error}");
            }
        }
        assert!(!at("state/3").exists());
        assert_eq!(tables_of(&at("state/1")), tables, "{name}");
        fs::write(at(name), original).unwrap();
        let stores = open_at(dir.path());
        assert_eq!(stores.quarantine, None, "{name}");
        assert_eq!(stores.state.applied().position.index, 64, "{name}");
    }
}

#[test]
fn snapshot_with_a_flipped_bit_is_refused() {
    let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (source, target) = (filled(here.path()), open_at(there.path()));
    let built = source.state.build_snapshot().unwrap();
    let table = tables_of(&here.path().join("state/1")).pop().unwrap();
    for quarter in 0..=4 {
        built.verify().unwrap();
        flip(&table, |len| (len - 1) * quarter / 4);
        let mut writer = target.state.receive(built.header().clone()).unwrap();
        let mut reader = built.read_from(writer.cursor()).unwrap();
        while let Some(chunk) = reader.next_chunk().unwrap() {
            writer.write(&chunk).unwrap();
        }
        assert!(matches!(writer.finish(), Err(ReceiveError::Rows(_))));
        assert!(names(&there.path().join("snapshots")).is_empty());
        assert!(built.verify().unwrap_err().is_damage());
        flip(&table, |len| (len - 1) * quarter / 4);
    }
    target.log.health().unwrap();
}

#[test]
fn scan_reads_the_files_of_cached_rows() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open_at(dir.path());
    stores.state.apply(vec![put(1, &[7; 999])]).unwrap();
    stores.state.build_snapshot().unwrap();
    stores.state.verify_digest().unwrap();
    flip(&tables_of(&dir.path().join("state/1"))[0], |_| 500);
    assert!(stores.state.verify_digest().unwrap_err().is_damage());
}

#[test]
fn damaged_state_stays_usable_and_suspect_until_a_clean_scan() {
    let dir = tempfile::tempdir().unwrap();
    drop(filled(dir.path()));
    let table = tables_of(&dir.path().join("state/1")).pop().unwrap();
    flip(&table, |len| len / 2);
    assert!(open_at(dir.path()).state.view().scan(&[], &[], 999).is_err());
    // Each round flushes a table, and four of them would start a compaction.
    for index in 65..75 {
        let stores = open_at(dir.path());
        assert!(stores.damage.unwrap().is_damage());
        let view = stores.state.view();
        let lost = (1..=64).filter(|it| view.get(&SystemKey::Node(*it).to_bytes()).is_err());
        assert_eq!(lost.count(), 1);
        assert!(stores.state.erase_deleted(&[Vec::new()]).is_err());
        stores.state.apply(vec![put(index, b"x")]).unwrap();
    }
    flip(&table, |len| len / 2);
    assert_eq!(open_at(dir.path()).damage, None);
    assert!(!dir.path().join("suspect").exists());
}

#[test]
fn suspect_directory_has_its_log_read() {
    let simulated = Simulated::new(1);
    let stores = simulated.open();
    let _answers = append_later(&stores.log, (0..5).map(|i| entry(i, 9)).collect());
    stores.state.suspect("an earlier fault");
    drop(stores);
    simulated.disk.kill(0);
    assert!(simulated.disk.flip_log_entry(2));
    assert!(simulated.open().damage.unwrap().is_damage());
}

#[test]
fn wrong_store_id_is_reported_with_the_right_one() {
    let dir = tempfile::tempdir().unwrap();
    let id = open_at(dir.path()).store_id.to_string();
    let file = dir.path().join("store-id");
    let text = fs::read_to_string(&file).unwrap();
    let other = holdfast_types::StoreId([7; 16]).to_string();
    fs::write(&file, text.replace(&id, &other)).unwrap();
    assert!(open_at(dir.path()).quarantine.unwrap().what.contains(&id));
}
