//! A continuous backup to a destination that fails, and its checker: a base with its segments equals the state that a
//! replay of the committed log has at the same index.

use crate::cluster::Cluster;
use crate::committed_log::CommittedLog;
use holdfast_backup::destination::{BackupDestination, DestinationResult};
use holdfast_barrier::snapshot::continuous::{
    ArchiveCatalog, RestorePlan, RestorePoint, fold_bundle,
};
use holdfast_barrier::snapshot::{Snapshot, SnapshotReader, SnapshotWriter};
use holdfast_consensus::{EntryPayload, read_entry};
use holdfast_machine::testing::MemoryTable;
use holdfast_machine::{Batch, Machine, Row, Space, SystemKey};
use holdfast_request::ObjectLock;
use holdfast_types::RecordHeader;
use holdfast_workload::{Exchange, Nodes as _, Request, Rng, Verb};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SCHEDULE: &str = "sys/storage/raft/snapshot-auto";
/// Longer than an outage of the destination and the pause after a failed base.
const CATCH_UP_TIME: Duration = Duration::from_secs(60);

type Objects = BTreeMap<String, Vec<u8>>;

/// The destination that all nodes share.
pub(crate) struct SimulatedBucket {
    pub(crate) objects: Arc<Mutex<Objects>>,
    /// The paths that were written, for whoever takes them out.
    pub(crate) written: Arc<Mutex<BTreeSet<String>>>,
    faulty_until: Mutex<Instant>,
    rng: Rng,
}

impl SimulatedBucket {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            objects: Arc::default(),
            written: Arc::default(),
            faulty_until: Mutex::new(Instant::now()),
            rng: Rng::new(seed, "bucket"),
        }
    }

    pub(crate) fn fail_for(&self, time: Duration) {
        *self.faulty_until.lock() = Instant::now() + time;
    }

    /// A faulty request is lost, loses its response, or is slow. It can take effect after its node has died.
    fn request<T: Send + 'static>(
        &self,
        path: &str,
        work: impl FnOnce(&mut Objects, String) -> Option<T> + Send + 'static,
    ) -> DestinationResult<'_, T> {
        let is_faulty = Instant::now() < *self.faulty_until.lock();
        let [is_lost, is_unanswered, is_slow] =
            [40, 40, 50].map(|percent| is_faulty && self.rng.percent(percent));
        let delay = Duration::from_millis(self.rng.number(1..if is_slow { 5000 } else { 60 }));
        let (objects, path) = (Arc::clone(&self.objects), path.to_owned());
        let served = tokio::spawn(async move {
            sleep(delay).await;
            (!is_lost).then(|| work(&mut objects.lock(), path)).flatten().filter(|_| !is_unanswered)
        });
        Box::pin(async {
            served.await.ok().flatten().ok_or_else(|| "the bucket failed".to_owned())
        })
    }

    pub(crate) fn catalog(&self) -> ArchiveCatalog {
        ArchiveCatalog::new(&self.objects.lock().keys().cloned().collect(), None)
    }

    fn fold(&self, plan: &RestorePlan) -> anyhow::Result<Vec<u8>> {
        let (bundle, mut file) = (plan.bundle_from(&self.objects.lock())?, Vec::new());
        fold_bundle(&bundle[..], &mut file, &|| Err(std::io::ErrorKind::Unsupported.into()), None)?;
        Ok(file)
    }
}

impl BackupDestination for SimulatedBucket {
    fn url(&self, path: &str) -> String {
        path.to_owned()
    }

    fn save<'a>(
        &'a self,
        path: &'a str,
        snapshot: SnapshotWriter,
    ) -> DestinationResult<'a, Snapshot> {
        Box::pin(async move {
            let file =
                snapshot.collect::<Result<Vec<_>, _>>().map_err(|why| why.to_string())?.concat();
            self.put_segment(path, &file).await?;
            Snapshot::check(&file[..]).map_err(|why| why.to_string())
        })
    }

    fn read_back<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Snapshot> {
        Box::pin(async move {
            Snapshot::check(&self.get_segment(path).await?[..]).map_err(|why| why.to_string())
        })
    }

    fn put_segment<'a>(&'a self, path: &'a str, file: &'a [u8]) -> DestinationResult<'a, ()> {
        let (file, written) = (file.to_vec(), Arc::clone(&self.written));
        self.request(path, move |objects, path| {
            written.lock().insert(path.clone());
            objects.insert(path, file);
            Some(())
        })
    }

    fn get_segment<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Vec<u8>> {
        self.request(path, |objects, path| objects.get(&path).cloned())
    }

    fn paths<'a>(
        &'a self,
        prefix: &'a str,
        range: Range<&'a str>,
    ) -> DestinationResult<'a, Vec<String>> {
        let range = format!("{prefix}{}", range.start)..format!("{prefix}{}", range.end);
        // A real destination reports that as an error. It must not cost a backup even if one does not.
        let is_cut = Instant::now() < *self.faulty_until.lock() && self.rng.percent(30);
        let percent = if is_cut { self.rng.number(0..100) } else { 100 };
        self.request(prefix, move |objects, _| {
            let mut paths = Vec::from_iter(objects.range(range).map(|(path, _)| path.clone()));
            paths.truncate(paths.len() * usize::try_from(percent).ok()? / 100);
            Some(paths)
        })
    }

    fn remove<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Option<ObjectLock>> {
        self.request(path, |objects, path| Some(objects.remove(&path).and(None)))
    }
}

/// Sets the schedule if there is none, or a restore has paused it.
async fn keep_scheduled(cluster: &Cluster, node: u64) {
    let root = cluster.root_token();
    let status = Request::new(Verb::Read, format!("{SCHEDULE}/status/main"), Some(&root));
    if let Exchange::Answered(status) = cluster.exchange(node, status).await
        && (status.status == 404 || status.body.to_string().contains("paused"))
    {
        let settings = json!({ "interval": "1m", "continuous": true });
        cluster
            .exchange(
                node,
                Request::write(format!("{SCHEDULE}/config/main"), Some(&root), settings),
            )
            .await;
    }
}

/// Keeps the backup on, asks for more bases, and makes the destination fail.
pub(crate) async fn run(cluster: Cluster) {
    let rng = Rng::new(cluster.setup.seed, "backup");
    while let Some(node) = rng.pick(&cluster.ids()) {
        keep_scheduled(&cluster, node).await;
        sleep(Duration::from_millis(rng.number(200..3000))).await;
        if rng.percent(20) {
            cluster.setup.bucket.fail_for(Duration::from_millis(rng.number(500..6000)));
            cluster.operator.count("backup-outage");
        } else if rng.percent(20) {
            cluster
                .exchange(
                    node,
                    Request::write(
                        format!("{SCHEDULE}/run/main"),
                        Some(&cluster.root_token()),
                        json!({}),
                    ),
                )
                .await;
        }
    }
}

/// Compares each restorable span at a random index and at its end.
pub(crate) async fn check(cluster: &Cluster, log: &CommittedLog) -> anyhow::Result<()> {
    let (bucket, rng) = (&cluster.setup.bucket, Rng::new(cluster.setup.seed, "restore points"));
    let mut plans = Vec::new();
    for span in bucket.catalog().spans {
        anyhow::ensure!(span.after_hole.is_none(), "a segment after {} is missing", span.until);
        // This also reads every overlap.
        let whole = span.plan(RestorePoint::Latest);
        if whole.objects[1..].windows(2).any(|pair| pair[1].after != pair[0].upto) {
            cluster.operator.count("backup-overlap");
        }
        let index = rng.number(span.from.upto..span.until.upto + 1);
        plans.extend([(index, span.plan(RestorePoint::Index(index))), (span.until.upto, whole)]);
    }
    let planned = plans.len();
    let mut table = MemoryTable::default();
    let mut machine = Machine::load(&table)?;
    // The log lacks an entry if all nodes had purged it before it was read.
    for ((index, entry), _) in log.after(0).zip(1..).take_while(|((index, _), next)| index == next)
    {
        if let EntryPayload::Command(command) = read_entry(entry.clone())?.payload {
            let mut batch = Batch::new();
            machine.apply(&table, &mut batch, index, &command)?;
            table.write(&batch);
        }
        for (_, plan) in plans.extract_if(.., |(at, _)| *at == index) {
            anyhow::ensure!(
                equals(&bucket.fold(&plan)?, &table)?,
                "{} with its segments is not the state at index {index}",
                plan.base
            );
            cluster.operator.count("backup-point");
        }
    }
    cluster.operator.count(match plans.len() {
        left if left == planned => "backup-unchecked",
        0 => "backup-checked",
        _ => "backup-partly-checked",
    });
    catch_up(cluster, machine.last_index()).await.map(drop)
}

fn equals(snapshot: &[u8], table: &MemoryTable) -> anyhow::Result<bool> {
    let mut expected = table.rows().filter(|(key, _)| {
        key[0] == Space::Record as u8 || SystemKey::Keyring.is(key) || SystemKey::SealConfig.is(key)
    });
    let mut reader = SnapshotReader::open(snapshot)?;
    while let rows = reader.next_rows()?
        && !rows.is_empty()
    {
        for (key, row) in rows {
            let Some((_, stored)) = expected.next().filter(|(next, _)| *next == key) else {
                return Ok(false);
            };
            let stored = Row::decode(stored)?;
            // A base encrypts the records of older terms again.
            let is_reencrypted = matches!([&row, &stored].map(|row| RecordHeader::parse(&row.value)), [Ok(new), Ok(old)] if new.term > old.term && new.txn == old.txn);
            if row.written_at != stored.written_at || row.value != stored.value && !is_reencrypted {
                return Ok(false);
            }
        }
    }
    Ok(expected.next().is_none())
}

/// After all faults, the archive must reach the present without help. Returns its latest state as a snapshot.
pub(crate) async fn catch_up(cluster: &Cluster, index: u64) -> anyhow::Result<Vec<u8>> {
    let (bucket, until) = (&cluster.setup.bucket, Instant::now() + CATCH_UP_TIME);
    loop {
        let node = cluster.leader().unwrap_or(1);
        keep_scheduled(cluster, node).await;
        cluster
            .exchange(
                node,
                Request::write(
                    "cubbyhole/backup",
                    Some(&cluster.root_token()),
                    json!({ "at": cluster.trace.now_ns() }),
                ),
            )
            .await;
        match bucket.catalog().plan(RestorePoint::Latest) {
            Ok(plan) if plan.objects.iter().any(|name| name.upto >= index) => {
                return bucket.fold(&plan);
            }
            other => anyhow::ensure!(
                Instant::now() < until,
                "the archive does not reach index {index}: {other:?}"
            ),
        }
        sleep(Duration::from_millis(500)).await;
    }
}
