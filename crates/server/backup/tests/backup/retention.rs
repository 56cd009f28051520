//! Which files a schedule deletes, and what the leader notices of the others, in virtual time.

use holdfast_barrier::snapshot::continuous::{ArchiveCatalog, RestorePoint};
use holdfast_fixture::snapshots::Saved;
use holdfast_fixture::{MINUTE_MS, TestCluster, expect_ok, expect_text};
use serde_json::{Value as Json, json};
use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const AUTO: &str = "sys/storage/raft/snapshot-auto";

/// A leader that saves snapshots, and the state from before its first schedule.
struct Leader<'a> {
    cluster: &'a TestCluster,
    saved: &'a Saved,
    token: RefCell<String>,
}

async fn with_leader(test: impl AsyncFnOnce(&Leader<'_>)) {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    let saved = Saved::of(&cluster).await;
    let leader = Leader { cluster: &cluster, saved: &saved, token: cluster.root.clone().into() };
    tokio::select! {
        () = Box::pin(saved.node.0.run_snapshots(|| true)) => unreachable!(),
        () = Box::pin(test(&leader)) => {}
    }
}

fn walk(directory: &Path) -> Vec<PathBuf> {
    let paths = directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let mut all =
        Vec::from_iter(paths.flat_map(|path| if path.is_dir() { walk(&path) } else { vec![path] }));
    all.sort();
    all
}

impl Leader<'_> {
    fn token(&self) -> String {
        self.token.borrow().clone()
    }

    async fn status(&self) -> Json {
        self.saved.node.data(&self.token(), &format!("{AUTO}/status/main")).await.into()
    }

    async fn metrics(&self) -> String {
        self.saved.node.metrics(&self.token()).await
    }

    async fn until(&self, what: &str, is_done: impl Fn(&Json) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(200);
        while !is_done(&self.status().await) {
            assert!(Instant::now() < deadline, "{what}: {}", self.status().await);
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Writes to a route of the schedule, and waits for the snapshot that this causes. Returns the warnings.
    async fn write(&self, route: &str, body: Json) -> String {
        let reply =
            self.saved.node.post(&self.token(), &format!("{AUTO}/{route}/main"), body).await;
        let index = self.saved.node.0.barrier().begin_local().unwrap().index();
        self.until("a snapshot", |status| status["last_snapshot_index"].as_u64() >= Some(index))
            .await;
        reply.warnings.concat()
    }

    /// Moves cluster time, and saves a snapshot then.
    async fn save_at(&self, hour: u64) {
        self.cluster.replica.set_time_ms(hour * 60 * MINUTE_MS);
        self.saved.node.post(&self.token(), "kv/clock", json!({ "hour": hour })).await;
        self.write("run", json!({})).await;
        // The segment with its result.
        let ends = Instant::now() + Duration::from_secs(3);
        self.until("a segment", |_| Instant::now() > ends).await;
    }

    fn files(&self, end: &str) -> Vec<PathBuf> {
        let mut all = walk(&self.saved.dir.path().join("snapshots"));
        all.retain(|path| path.to_str().unwrap().ends_with(end));
        all
    }

    /// The hours of the snapshots that exist.
    fn hours(&self) -> Vec<u64> {
        let hour = |path: &PathBuf| {
            path.to_str().unwrap().rsplit_once("19700101T").unwrap().1[..2].parse().unwrap()
        };
        let mut hours = Vec::from_iter(self.files(".snap").iter().map(hour));
        hours.dedup();
        hours
    }

    fn can_restore(&self, hour: u64) -> bool {
        let paths = self.files("").into_iter().map(|path| path.to_str().unwrap().to_owned());
        let point =
            RestorePoint::Date(holdfast_types::Date::from_unix_ms(hour * 60 * MINUTE_MS + 1));
        ArchiveCatalog::new(&paths.collect(), None).plan(point).is_ok()
    }
}

#[tokio::test]
async fn two_schedules_never_get_the_same_files() {
    let cluster = TestCluster::open().await;
    let set = async |name: &str, mut body: Json| {
        (body["interval"], body["file_prefix"]) = ("1h".into(), "vault-snapshot".into());
        cluster.write(&format!("{AUTO}/config/{name}"), body).await
    };
    let s3 = |endpoint: &str| json!({ "storage_type": "aws-s3", "aws_s3_bucket": "b", "aws_s3_endpoint": endpoint });
    let azure = |name: &str| json!({ "storage_type": "azure-blob", "azure_account_name": name, "azure_container_name": "b" });
    for (number, (first, same)) in [
        (json!({ "path_prefix": "a/b" }), json!({ "path_prefix": "a//b/" })),
        (s3(""), s3("https://s3.eu-west-1.amazonaws.com")),
        (s3("http://localhost:1"), s3("http://127.0.0.1:1/")),
        (
            s3("https://storage.googleapis.com"),
            json!({ "storage_type": "google-gcs", "google_gcs_bucket": "b" }),
        ),
        (azure("one"), azure("one")),
        (azure("two"), azure("two")),
    ]
    .into_iter()
    .enumerate()
    {
        expect_ok(set(&format!("s{number}"), first.clone()).await);
        expect_ok(set(&format!("s{number}"), first).await);
        expect_text(
            set("new", same.clone()).await,
            &format!("schedule s{number} has the same folder"),
        );
        if number > 0 {
            let mut moved = same;
            moved["path_prefix"] = "".into();
            expect_text(set("s0", moved).await, "would delete");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn shorter_retention_keeps_existing_files_for_the_old_period() {
    for continuous in [false, true] {
        with_leader(async |leader| {
            leader
                .write("config", json!({ "interval": "1h", "retain": 4, "continuous": continuous }))
                .await;
            for hour in 2..5 {
                leader.save_at(hour).await;
            }
            let warning = leader.write("config", json!({ "retain": 1 })).await;
            assert!(
                warning.contains("4 hours to") && warning.contains("until 1970-01-01T08:00:00Z"),
                "{warning}"
            );
            leader.save_at(7).await;
            assert_eq!(leader.hours(), [0, 2, 3, 4, 7]);
            assert_eq!(leader.can_restore(2), continuous);
            leader.save_at(9).await;
            assert_eq!(leader.hours(), if continuous { &[7, 9][..] } else { &[9] });
            assert_eq!(leader.status().await["retention_held_until"], Json::Null);
            assert!(
                !leader.can_restore(4)
                    && leader.files("").iter().all(|path| !path.to_str().unwrap().contains("T04"))
            );
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn prune_deletes_at_once_but_never_the_files_of_an_earlier_schedule() {
    with_leader(async |leader| {
        let settings = json!({ "interval": "1h", "retain": 5, "continuous": true });
        leader.write("config", settings.clone()).await;
        leader.save_at(2).await;
        expect_ok(leader.saved.node.delete(&leader.token(), &format!("{AUTO}/config/main")).await);
        let earlier = leader.files("");
        leader.write("config", settings).await;
        for hour in [4, 6, 8] {
            leader.save_at(hour).await;
        }
        assert_eq!(leader.write("config", json!({ "retain": 1, "prune": true })).await, "");
        assert_eq!(leader.hours(), [0, 2, 6, 8]);
        assert!(earlier.iter().all(|path| path.exists()));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn snapshot_without_its_anchor_does_not_replace_the_oldest_base() {
    with_leader(async |leader| {
        leader.write("config", json!({ "interval": "1h", "retain": 3, "continuous": true })).await;
        leader.save_at(2).await;
        fs::remove_file(leader.files(".anchor").pop().unwrap()).unwrap();
        leader.save_at(6).await;
        assert!(leader.can_restore(3), "{:?}", leader.hours());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn restore_keeps_the_live_schedules_and_all_files_for_a_period() {
    with_leader(async |leader| {
        let (node, other) = (&leader.saved.node, format!("{AUTO}/config/other"));
        node.post(&leader.token(), &other, json!({ "interval": "100h", "path_prefix": "x" })).await;
        leader.write("config", json!({ "interval": "1h", "retain": 1, "continuous": true })).await;
        let state = holdfast_fixture::snapshots::save(node);
        expect_ok(node.delete(&leader.token(), &other).await);
        leader.write("config", json!({ "retain": 3 })).await;
        leader.save_at(2).await;
        *leader.token.borrow_mut() = leader.saved.restore_file(leader.cluster, &state).await;
        let names = expect_ok(node.list(&leader.token(), &format!("{AUTO}/config")).await);
        assert_eq!(names.data.unwrap()["keys"], json!(["main"]));
        assert_eq!(node.data(&leader.token(), &format!("{AUTO}/config/main")).await["retain"], 3);
        assert!(
            leader.status().await["last_snapshot_error"].as_str().unwrap().starts_with("paused")
        );
        assert!(leader.metrics().await.contains("continuous_backup_gaps_total{schedule=\"main\"}"));

        // The period begins when the schedule is resumed.
        leader.cluster.replica.set_time_ms(9 * 60 * MINUTE_MS);
        node.post(&leader.token(), "kv/clock", json!({ "hour": 9 })).await;
        leader.write("config", json!({})).await;
        leader.save_at(11).await;
        assert!(leader.can_restore(1), "{:?}", leader.hours());
        leader.save_at(13).await;
        assert!(!leader.can_restore(1) && leader.can_restore(10), "{:?}", leader.hours());
    })
    .await;
}

/// Fills an archive with several bases and two chains, and waits until it has been read.
async fn fill_archive(leader: &Leader<'_>) {
    leader.write("config", json!({ "interval": "1h", "retain": 20, "continuous": true })).await;
    for hour in 2..7 {
        leader.save_at(hour).await;
        if hour == 3 {
            leader.saved.node.post(&leader.token(), "sys/rotate", json!({})).await;
            leader.write("run", json!({})).await;
        }
    }
    let ends = Instant::now() + Duration::from_secs(60);
    leader.until("a pass", |status| status["archive_damage"] == "" && Instant::now() > ends).await;
}

fn in_hour<'a>(segments: &'a [PathBuf], hour: &str) -> &'a PathBuf {
    let is_in_hour = |path: &&PathBuf| path.to_str().unwrap().contains(hour);
    segments.iter().find(is_in_hour).unwrap()
}

#[tokio::test(start_paused = true)]
async fn each_lost_or_damaged_older_file_is_reported_until_it_is_back() {
    with_leader(async |leader| {
        fill_archive(leader).await;
        let [bases, anchors, segments] = [".snap", ".anchor", ".seg"].map(|end| leader.files(end));
        let chain = |path: &PathBuf| {
            path.file_stem().unwrap().to_str().unwrap().rsplit('-').next().unwrap().to_owned()
        };
        let mut old_chain = [anchors.clone(), segments.clone()].concat();
        old_chain.retain(|path| chain(path) == chain(&anchors[0]));
        let one = |path: &PathBuf| vec![path.clone()];
        for (paths, is_removed, text) in [
            (one(in_hour(&segments, "T02")), true, "is missing; the next one"),
            (one(in_hour(&segments, "T02")), false, ".seg is damaged"),
            (one(&bases[1]), true, ".snap is missing"),
            (one(&bases[1]), false, "the snapshot is incomplete"),
            (one(&anchors[1]), false, ".anchor is damaged"),
            (vec![bases[0].clone(), anchors[0].clone()], true, "or its anchor is missing"),
            (one(old_chain.last().unwrap()), true, "are missing"),
            (old_chain.clone(), true, "or its anchor is missing"),
        ] {
            let files = Vec::from_iter(paths.iter().map(|path| fs::read(path).unwrap()));
            for (path, file) in paths.iter().zip(&files) {
                if is_removed {
                    fs::remove_file(path)
                } else {
                    fs::write(path, &file[..file.len() - 1])
                }
                .unwrap();
            }
            leader
                .until(text, |status| status["archive_damage"].as_str().unwrap().contains(text))
                .await;
            paths.iter().zip(files).for_each(|(path, file)| fs::write(path, file).unwrap());
            leader.until("the repair", |status| status["archive_damage"] == "").await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn accepting_one_loss_does_not_hide_the_next() {
    with_leader(async |leader| {
        fill_archive(leader).await;
        let segments = leader.files(".seg");
        let (node, damage) = (&leader.saved.node, format!("{AUTO}/damage/main"));
        expect_text(node.delete(&leader.token(), &damage).await, "no damage");
        for hour in ["T02", "T05"] {
            fs::remove_file(in_hour(&segments, hour)).unwrap();
        }
        for hour in ["T02", "T05"] {
            leader
                .until(hour, |status| status["archive_damage"].as_str().unwrap().contains(hour))
                .await;
            assert!(leader.metrics().await.contains("backup_damaged{schedule=\"main\"} 1"));
            expect_ok(node.delete(&leader.token(), &damage).await);
        }
        let ends = Instant::now() + Duration::from_secs(100);
        leader
            .until("passes", |status| status["archive_damage"] == "" && Instant::now() > ends)
            .await;
    })
    .await;
}
