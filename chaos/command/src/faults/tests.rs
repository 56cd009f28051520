//! Tests of faults. Their effects are observed from outside, in the output and the files of a child process.

use super::data::{CutPower, HangDisk};
use super::disk::run;
use super::*;
use crate::catalogue::{self, Action, Params};
use crate::doctor::{SmallDisk, Worker, observe};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Child, Command, Stdio};

const LONG: Duration = Duration::from_secs(30);
/// Prints `ok` or the error after each write of a new block.
const WRITE: &str = "while kill -0 $PPID; do
    said=$(LC_ALL=C dd if=/dev/zero of=file bs=4k count=1 oflag=append conv=notrunc,fsync 2>&1) &&
        echo ok || echo \"$said\" | head -n 1
done";

/// The effect of a fault in the catalogue.
fn effect(name: &str, params: Value, target: &Target) -> Box<dyn Effect> {
    let Action::Affect(begin) = catalogue::find(name).unwrap().action else {
        panic!("{name} does not last");
    };
    let params: Params = serde_json::from_value(params).unwrap();
    begin(target, &params).unwrap()
}

fn output(worker: &Worker) -> String {
    fs::read_to_string(&worker.output).unwrap()
}

fn says(worker: &Worker, word: &str) -> bool {
    output(worker).lines().last().is_some_and(|last| last.contains(word))
}

/// A disk, unless this machine does not support them.
fn disk() -> Option<SmallDisk> {
    if !rustix::process::geteuid().is_root() || !Path::new("/dev/loop-control").exists() {
        holdfast_tests::unsupported("disk images need root and loop devices");
        return None;
    }
    Some(SmallDisk::create().unwrap())
}

#[test]
fn calls_fail_until_healed() {
    let open = "while kill -0 $PPID; do cat /dev/null && echo ok || echo refused; done";
    let allocate = "while kill -0 $PPID; do
        dd if=/dev/zero of=/dev/null bs=64M count=1 && echo ok || echo refused
    done";
    let year = "while kill -0 $PPID; do [ $(date +%Y) = 1999 ] && echo past || echo ok; done";
    let past = json!({ "offset_s": 930_000_000 - i64::try_from(now_s()).unwrap() });
    for (fault, params, script, message) in [
        ("io-error", json!({}), WRITE, "Input/output error"),
        ("no-space", json!({}), WRITE, "No space left on device"),
        ("full-disk", json!({}), WRITE, "No space left on device"),
        ("fd-exhaustion", json!({}), open, "refused"),
        ("memory-pressure", json!({ "mib": 8 }), allocate, "refused"),
        ("clock-jump", past, year, "past"),
    ] {
        let small = if fault == "full-disk" { disk() } else { None };
        if fault == "full-disk" && small.is_none() {
            continue;
        }
        let disk = small.as_ref().map(|small| &small.disk);
        let worker = Worker::start(script, disk, true).unwrap();
        let mut effect = effect(fault, params, &worker.target);
        until("a success", LONG, || says(&worker, "ok")).unwrap();
        effect.install().unwrap();
        until(message, LONG, || says(&worker, message)).unwrap();
        effect.heal().unwrap();
        until("another success", LONG, || says(&worker, "ok")).unwrap();
    }
}

fn now_s() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs()
}

#[test]
fn process_makes_no_progress_until_healed() {
    let small = disk();
    let disk = small.as_ref().map(|small| &small.disk);
    for fault in ["pause", "freeze", "hung-disk"] {
        if fault != "pause" && small.is_none() {
            continue;
        }
        let worker = Worker::start(WRITE, disk, false).unwrap();
        let mut effect = effect(fault, json!({}), &worker.target);
        let grows = |within| {
            let before = output(&worker).len();
            until("output", within, || output(&worker).len() > before).is_ok()
        };
        effect.install().unwrap();
        assert!(observe(effect.as_mut()).unwrap().effective, "{fault}");
        assert!(!grows(Duration::from_millis(100)), "{fault}");
        effect.heal().unwrap();
        assert!(grows(LONG), "{fault}");
    }
}

#[test]
fn syncs_are_delayed() {
    let worker = Worker::start(WRITE, None, true).unwrap();
    let mut slow = effect("slow-disk", json!({ "delay": "100ms" }), &worker.target);
    slow.install().unwrap();
    assert!(observe(slow.as_mut()).unwrap().effective);
    let (started, before) = (Instant::now(), output(&worker).lines().count());
    until("five syncs", LONG, || output(&worker).lines().count() >= before + 5).unwrap();
    // The first sync may have started before the fault.
    assert!(started.elapsed() >= Duration::from_millis(300));
}

/// Waits for the file `go`, then runs the commands.
fn on_go(commands: &str, disk: Option<&Arc<NodeDisk>>) -> Worker {
    let script = format!("echo up; until [ -e go ]; do :; done; {commands}; exec sleep 60");
    Worker::start(&script, disk, true).unwrap()
}

#[test]
fn control_group_is_removed_with_child_processes_in_it() {
    let Some(small) = disk() else { return };
    let worker = on_go("sleep 20 & echo done", Some(&small.disk));
    let mut starved = effect("cpu-starved", json!({}), &worker.target);
    starved.install().unwrap();
    fs::write(worker.target.data.join("go"), "").unwrap();
    until("a child process", LONG, || says(&worker, "done")).unwrap();
    starved.heal().unwrap();
}

#[test]
fn one_write_is_torn() {
    let write = "dd if=/dev/zero bs=512 count=1";
    let worker = on_go(&format!("{write} of=one; {write} of=two; echo done"), None);
    let data = &worker.target.data;
    effect("torn-write", json!({}), &worker.target).install().unwrap();
    fs::write(data.join("go"), "").unwrap();
    until("both writes", LONG, || says(&worker, "done")).unwrap();
    let length = |name| fs::metadata(data.join(name)).unwrap().len();
    assert_eq!((length("one"), length("two")), (256, 512));
}

#[test]
fn power_cut_loses_only_what_was_not_synced() {
    let Some(small) = disk() else { return };
    for lies in [false, true] {
        let write = "dd if=/dev/zero of=synced bs=512 count=1 conv=fsync; echo done";
        let mut worker = on_go(write, Some(&small.disk));
        let data = worker.target.data.clone();
        run("sync -f \"$1\"", &[&data]).unwrap();
        let mut fault: Box<dyn Effect> = Box::new(CutPower(Arc::clone(&small.disk)));
        if lies {
            fault = effect("lying-sync", json!({}), &worker.target);
            fault.install().unwrap();
        }
        fs::write(data.join("go"), "").unwrap();
        until("a sync", LONG, || says(&worker, "done")).unwrap();
        fs::write(data.join("loose"), "lost").unwrap();
        if !lies {
            fault.install().unwrap();
        }
        assert!(observe(fault.as_mut()).unwrap().effective);
        assert!(fault.heals_stopped_nodes());
        worker.kill();
        fault.heal().unwrap();
        let length = |name| fs::metadata(data.join(name)).map_or(0, |file| file.len());
        assert_eq!(length("synced") == 512, !lies, "lying: {lies}");
        assert_eq!(length("loose"), 0, "it was not synced");
    }
}

/// A stopped node.
fn stopped(data: &Path, disk: Option<&SmallDisk>) -> Target {
    Target {
        node: 1,
        process: None,
        data: data.to_owned(),
        disk: disk.map(|small| Arc::clone(&small.disk)),
        shim: None,
    }
}

#[test]
fn snapshot_is_restored() {
    let Some(small) = disk() else { return };
    let path = small.disk.mount_point.join("file");
    fs::write(&path, "old").unwrap();
    small.disk.take_snapshot().unwrap();
    fs::write(&path, "new").unwrap();
    data::roll_back(&stopped(&small.disk.mount_point, Some(&small))).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "old");
}

#[test]
fn wipe_empties_only_the_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let [data, other] = ["data", "other"].map(|name| dir.path().join(name));
    for path in [data.join("log"), other.clone()] {
        fs::create_dir_all(&path).unwrap();
        fs::write(path.join("file"), "").unwrap();
    }
    std::os::unix::fs::symlink(&other, data.join("link")).unwrap();
    let target = stopped(&data, None);
    assert!(data::wipe(&target).unwrap().effective);
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
    assert!(other.join("file").is_file(), "links are not followed");
    assert!(!data::wipe(&target).unwrap().effective, "nothing was left");
}

#[test]
fn seed_determines_the_flipped_bits_in_one_file() {
    let files = [
        ("log", "log/000007.log"),
        ("table", "state/3/000009.sst"),
        ("log-manifest", "log/MANIFEST-000004"),
        ("state-manifest", "state/3/MANIFEST-000002"),
        ("watermark", "watermark"),
    ];
    // Preallocated zeros follow the written data.
    let original = [vec![0xa5; 1_000], vec![0; 100_000]].concat();
    let damage = |kind: &str, seed: u64| {
        let dir = tempfile::tempdir().unwrap();
        for (_, file) in files {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, &original).unwrap();
        }
        let seen = data::flip_bits(&stopped(dir.path(), None), kind, 40, seed).unwrap();
        let mut changed = Vec::new();
        for (kind, file) in files {
            let bytes = fs::read(dir.path().join(file)).unwrap();
            let flipped: Vec<u32> = bytes
                .iter()
                .zip(&original)
                .map(|(one, other)| (one ^ other).count_ones())
                .collect();
            assert_eq!(flipped[1_000..].iter().sum::<u32>(), 0, "only written data is damaged");
            changed.push((kind, flipped.iter().sum::<u32>()));
        }
        changed.retain(|(_, bits)| *bits > 0);
        assert_eq!(changed, [(kind, 40)]);
        seen.text
    };
    for (kind, _) in files {
        assert_eq!(damage(kind, 5), damage(kind, 5));
        assert_ne!(damage(kind, 5), damage(kind, 6));
    }
}

/// Tells a second process of this test to hang a disk and wait to be killed. Contains the path of its ready file.
const VICTIM: &str = "HOLDFAST_CHAOS_VICTIM";

fn hang_until_killed(ready: &Path) {
    let small = SmallDisk::create().unwrap();
    HangDisk::new(Arc::clone(&small.disk)).install().unwrap();
    let draft = ready.with_extension("draft");
    fs::write(&draft, small.disk.mount_point.display().to_string()).unwrap();
    fs::rename(draft, ready).unwrap();
    until("death", LONG, || false).unwrap();
}

/// Starts a process that hangs a disk. Returns its mount point too.
fn start_victim(ready: &Path) -> (Child, String) {
    let test = "faults::tests::disk_is_removed_after_its_harness_was_killed";
    let victim = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test])
        .env(VICTIM, ready)
        .stdout(Stdio::null())
        .spawn();
    until("a hung disk", LONG, || ready.exists()).unwrap();
    (victim.unwrap(), fs::read_to_string(ready).unwrap())
}

#[test]
fn disk_is_removed_after_its_harness_was_killed() {
    if let Some(ready) = std::env::var_os(VICTIM) {
        return hang_until_killed(Path::new(&ready));
    }
    let Some(own) = disk() else { return };
    let is_mounted =
        |mount_point: &str| fs::read_to_string("/proc/self/mounts").unwrap().contains(mount_point);
    let dir = tempfile::tempdir().unwrap();
    for has_watchdog in [true, false] {
        let (mut victim, mount_point) = start_victim(&dir.path().join(has_watchdog.to_string()));
        if !has_watchdog {
            let parent = victim.id().to_string();
            let killed = Command::new("pkill").args(["-KILL", "-P", &parent]).status();
            assert!(killed.unwrap().success());
        }
        victim.kill().unwrap();
        victim.wait().unwrap();
        if !has_watchdog {
            sweep();
        }
        until("the disk to be unmounted", LONG, || !is_mounted(&mount_point)).unwrap();
    }
    assert!(is_mounted(own.disk.mount_point.to_str().unwrap()), "its program is running");
}
