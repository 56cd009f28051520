//! Archives in memory. The simulator covers elections and failing destinations.

use super::*;
use crate::snapshot::{Keep, RestoreError, Restorer, Snapshot, SnapshotError};
use crate::{Barrier, InitOptions, Name, SystemEnvironment, Txn, UnsealError};
use holdfast_machine::testing::MemoryReplica;
use holdfast_types::{Class, Date, NamespaceId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(5);
const FOLDER: &str = "backup.cluster/";

fn record() -> Name {
    Name::new(NamespaceId::ROOT, Class::Engine).with("a")
}

fn empty() -> (Arc<MemoryReplica>, Barrier) {
    let replica = Arc::new(MemoryReplica::new());
    (Arc::clone(&replica), Barrier::new(replica, Arc::new(SystemEnvironment)))
}

async fn restore(node: &Barrier, bundle: &[u8], restorer: Restorer) -> Result<(), RestoreError> {
    let mut file = Vec::new();
    let snapshot = fold_bundle(bundle, &mut file, &tempfile::tempfile, Some(node))?;
    let keep: Keep = Box::new(|old| {
        Ok(Snapshot::check(&old.flat_map(Result::unwrap).collect::<Vec<_>>()[..]).unwrap())
    });
    node.restore(&snapshot, &file[..], restorer, keep).await.map(drop)
}

struct Archived {
    replica: Arc<MemoryReplica>,
    node: Barrier,
    share: String,
    collector: SegmentCollector,
    files: BTreeMap<String, Vec<u8>>,
}

impl Archived {
    async fn new() -> Self {
        let (replica, node) = empty();
        let options = InitOptions { cluster_name: String::new(), shares: 1, threshold: 1 };
        let share = node.initialize(&options, SOON, |_| Ok(())).await.unwrap().shares[0]
            .to_hex()
            .to_string();
        node.submit_share(&share, None).await.unwrap();
        let collector = node.begin_local().unwrap().begin_chain().unwrap();
        let mut archived = Self { replica, node, share, collector, files: BTreeMap::new() };
        archived.save_base();
        archived
    }

    fn txn(&self) -> Txn {
        self.node.begin_local().unwrap()
    }

    fn store(&mut self, segment: NewSegment) -> String {
        let path = format!("{FOLDER}{}", segment.name);
        self.files.insert(path.clone(), segment.bytes);
        path
    }

    fn save_base(&mut self) -> String {
        let file: Vec<u8> = self.node.snapshot().unwrap().flat_map(Result::unwrap).collect();
        let anchor = self.collector.chain().anchor(&Snapshot::check(&file[..]).unwrap());
        let path = anchor.name.base_path(FOLDER).unwrap();
        self.files.insert(path.clone(), file);
        self.store(anchor);
        path
    }

    /// Writes a second later; 0 deletes. Returns the index and the time.
    async fn write(&self, value: u8) -> (u64, u64) {
        self.replica.set_time_ms(self.txn().now_ms() + 1000);
        let mut txn = self.txn();
        if value == 0 { txn.delete(&record()) } else { txn.put(&record(), vec![value].into()) }
            .unwrap();
        self.node.commit(txn, SOON).await.unwrap();
        (self.txn().index(), self.txn().now_ms())
    }

    async fn segment(&mut self, value: u8) -> String {
        self.write(value).await;
        assert_eq!(self.collector.read(&*self.replica), Ok(LogProgress::CaughtUp));
        let segment = self.collector.cut().unwrap();
        self.store(segment)
    }

    fn resume(&self, path: &str) -> Option<SegmentCollector> {
        self.txn().resume_chain(&Segment::parse(&self.files[path]).unwrap()).unwrap()
    }

    fn bundle(&self, point: RestorePoint) -> Result<Vec<u8>, String> {
        let plan = ArchiveCatalog::new(&self.files.keys().cloned().collect(), None).plan(point);
        plan.map_err(|why| why.to_string())?.bundle_from(&self.files).map_err(|why| why.to_string())
    }

    /// The value in a new cluster.
    async fn restored(&self, point: RestorePoint) -> u8 {
        let (_, node) = empty();
        restore(&node, &self.bundle(point).unwrap(), Restorer::Anyone).await.unwrap();
        node.submit_share(&self.share, None).await.unwrap();
        node.begin_local().unwrap().get(&record()).unwrap().map_or(0, |value| value[0])
    }

    #[track_caller]
    fn assert_refused(&self, point: RestorePoint, texts: &[&str]) {
        let why = self.bundle(point).map(drop).unwrap_err();
        assert!(texts.iter().all(|text| why.contains(text.trim_start_matches(FOLDER))), "{why}");
    }
}

fn at_ms(ms: u64) -> RestorePoint {
    RestorePoint::Date(Date::from_unix_ms(ms))
}

#[tokio::test]
async fn each_index_and_millisecond_is_restored_across_bases() {
    let (mut archived, mut points) = (Archived::new().await, Vec::new());
    for value in [1, 0, 2, 3] {
        archived.segment(9).await;
        points.push((archived.write(value).await, value));
        if value == 2 {
            archived.save_base();
        }
    }
    archived.segment(4).await;
    for ((index, ms), value) in points {
        for (point, value) in [
            (RestorePoint::Index(index), value),
            (at_ms(ms), value),
            (at_ms(ms + 999), value),
            (at_ms(ms - 1), 9),
        ] {
            assert_eq!(archived.restored(point).await, value, "{point:?}");
        }
    }
    assert_eq!(archived.restored(RestorePoint::Latest).await, 4);
    archived.assert_refused(at_ms(archived.txn().now_ms() + 1), &["does not cover"]);
    archived.assert_refused(RestorePoint::Index(0), &["begins later"]);
}

#[tokio::test]
async fn changed_segment_is_refused_by_name_with_the_last_good_point() {
    let (mut archived, mut other) = (Archived::new().await, Archived::new().await);
    archived.segment(1).await;
    let (good, good_ms) = (format!("(index {})", archived.txn().index()), archived.txn().now_ms());
    let (second, third, foreign) =
        (archived.segment(2).await, archived.segment(3).await, other.segment(1).await);
    let file = archived.files.remove(&second).unwrap();
    archived.assert_refused(RestorePoint::Latest, &["is missing", &third, &good]);
    let mut wrong = vec![
        archived.files[&third].clone(),
        other.files[&foreign].clone(),
        [&file[..], &[0]].concat(),
    ];
    for at in 0..file.len() {
        wrong.extend([
            file[..at].to_vec(),
            [&file[..at], &[file[at] ^ 1], &file[at + 1..]].concat(),
        ]);
    }
    for wrong in wrong {
        archived.files.insert(second.clone(), wrong);
        archived.assert_refused(RestorePoint::Latest, &[&second, &good]);
    }
    assert_eq!(archived.restored(at_ms(good_ms)).await, 1);
    archived.files.insert(second, forge_segment(&file, Vec::clear).unwrap());
    archived.assert_refused(RestorePoint::Latest, &[&third, "does not continue"]);
}

#[tokio::test]
async fn forgery_is_refused_before_any_change_or_else_at_the_unseal() {
    let mut archived = Archived::new().await;
    let (first, _, last) =
        (archived.segment(1).await, archived.segment(2).await, archived.segment(0).await);
    let anchor = archived.files.keys().find(|path| path.ends_with("anchor")).unwrap().clone();
    let (files, honest) = (archived.files.clone(), archived.bundle(RestorePoint::Latest).unwrap());
    for path in [&anchor, &first, &last] {
        archived.files = files.clone();
        let forged =
            forge_segment(&files[path], |transactions| transactions.retain(|_| *path != last));
        archived.files.insert(path.clone(), forged.unwrap());
        let (forged, name) =
            (archived.bundle(RestorePoint::Latest).unwrap(), &path[FOLDER.len()..]);
        let refused = restore(&archived.node, &forged, Restorer::Operator { force: true }).await;
        assert!(
            matches!(refused, Err(RestoreError::File(SnapshotError::Chain(why))) if why.name == name)
        );
        assert!(!archived.node.is_sealed() && archived.resume(path).is_none());

        let (_, new) = empty();
        restore(&new, &forged, Restorer::Anyone).await.unwrap();
        assert_eq!(restore(&new, &honest, Restorer::Anyone).await, Err(RestoreError::Changed));
        assert_eq!(
            new.submit_share(&archived.share, None).await,
            Err(UnsealError::AlteredArchive(name.to_owned()))
        );
        restore(&new, &honest, Restorer::Anyone).await.unwrap();
        assert_eq!(restore(&new, &forged, Restorer::Anyone).await, Err(RestoreError::Changed));
        // The MACs do not fit a later root key, which must not keep the cluster sealed.
        for _ in 0..2 {
            new.submit_share(&archived.share, None).await.unwrap();
            let mut txn = new.begin_local().unwrap();
            txn.key_admin().rotate_root_key().unwrap();
            new.commit(txn, SOON).await.unwrap();
            new.forget_keys();
        }
    }
}

#[tokio::test]
async fn base_is_bound_to_its_anchor() {
    let mut archived = Archived::new().await;
    let older = archived.save_base();
    archived.segment(1).await;
    let newer = archived.save_base();
    archived.files.insert(newer.clone(), archived.files[&older].clone());
    let refused =
        restore(&empty().1, &archived.bundle(RestorePoint::Latest).unwrap(), Restorer::Anyone)
            .await;
    assert!(refused.unwrap_err().to_string().contains("not the base"));
    archived.files.remove(&newer);
    assert_eq!(archived.restored(RestorePoint::Latest).await, 1);
}

#[tokio::test]
async fn segments_of_two_leaders_must_agree() {
    let mut archived = Archived::new().await;
    let first = archived.segment(1).await;
    let late = archived.segment(2).await;
    archived.collector = archived.resume(&first).unwrap();
    archived.segment(3).await;
    assert_eq!(archived.restored(RestorePoint::Latest).await, 3);
    archived.files.insert(late.clone(), forge_segment(&archived.files[&late], Vec::clear).unwrap());
    archived.assert_refused(RestorePoint::Latest, &["does not continue"]);
}

#[tokio::test]
async fn new_keys_end_the_chain_and_a_purge_is_a_gap() {
    let mut archived = Archived::new().await;
    let first = archived.segment(1).await;
    let (before, _) = archived.write(2).await;
    for _ in 0..2 {
        let mut txn = archived.txn();
        txn.key_admin().rotate_root_key().unwrap();
        archived.node.commit(txn, SOON).await.unwrap();
    }
    assert_eq!(archived.collector.read(&*archived.replica), Ok(LogProgress::ChainEnded));
    assert_eq!(archived.collector.cut().unwrap().name.upto, before);
    assert!(archived.resume(&first).is_none());
    archived.collector = archived.txn().begin_chain().unwrap();
    let without_base = archived.segment(3).await;
    archived.assert_refused(RestorePoint::Latest, &[&without_base, "is newer"]);
    archived.write(4).await;
    archived.replica.purge_log();
    assert_eq!(archived.collector.read(&*archived.replica), Ok(LogProgress::Gap));
}

#[tokio::test]
async fn point_on_two_timelines_is_refused() {
    let mut origin = Archived::new().await;
    origin.segment(1).await;
    let ((replica, node), share) = (empty(), origin.share.clone());
    restore(&node, &origin.bundle(RestorePoint::Latest).unwrap(), Restorer::Anyone).await.unwrap();
    node.submit_share(&share, None).await.unwrap();
    let collector = node.begin_local().unwrap().begin_chain().unwrap();
    let mut copy = Archived { replica, node, share, collector, files: origin.files.clone() };
    copy.save_base();
    copy.segment(2).await;
    assert_eq!(copy.restored(RestorePoint::Latest).await, 2);
    origin.write(3).await;
    origin.segment(3).await;
    copy.files.extend(origin.files);
    for point in [RestorePoint::Latest, at_ms(copy.txn().now_ms())] {
        copy.assert_refused(point, &["ambiguous"]);
    }
}

#[test]
fn rollbacks_and_wrong_clocks_make_a_point_ambiguous() {
    // Bases at index 5, each with its cluster, cluster time, date and timeline.
    for (bases, point, expected) in [
        (vec![("a", 1, 1, 1), ("a", 2, 2, 1)], RestorePoint::Index(5), "occurs twice"),
        (
            vec![("a", 1, 9, 1), ("a", 2, 2, 2), ("b", 3, 3, 3)],
            RestorePoint::Latest,
            "timelines: 0000000000000002 in x.a/",
        ),
        (vec![("a", 9, 1, 1), ("b", 2, 2, 2)], RestorePoint::Latest, "ambiguous"),
    ] {
        let paths = bases.into_iter().flat_map(|(cluster, second, date, timeline)| {
            let time = time_text(second * 1000);
            [
                format!("x-{time}-5-{cluster}.snap"),
                format!("x.{cluster}/{time}-5-5-{date}-{timeline:016}-{second:016}.anchor"),
            ]
        });
        let why = ArchiveCatalog::new(&paths.collect(), None).plan(point).unwrap_err();
        assert!(why.to_string().contains(expected), "{why}");
    }
}
