//! Runs continuous backups on the leader. No request waits for any of this.
//!
//! For each chain, three loops run side by side: one cuts the log into segments, one uploads them in order, and one saves
//! bases. A node that is sealed or no longer leads first uploads what it has applied, because it may have no successor. The
//! next leader finds its position at the destination.

use super::archive_status::{ArchiveStatus, ArchivedUntil};
use super::verification;
use crate::destination::LAST_NAME;
use crate::schedule;
use crate::schedule::saver::ScheduleSaver;
use crate::snapshots::{READ_TIME, Snapshots};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use holdfast_barrier::snapshot::Snapshot;
use holdfast_barrier::snapshot::continuous::{
    ArchiveCatalog, ArchiveChain, LogProgress, NewSegment, Segment, SegmentCollector, SegmentName,
    time_text,
};
use holdfast_barrier::{Freshness, Txn, TxnError};
use holdfast_contract::{Refusal, mounts};
use holdfast_core::Core;
use holdfast_types::NamespaceId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::replace;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time between two segments while there are changes.
const SEGMENT_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two segments without changes. Such a segment shows that the time up to it can be restored.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum size in bytes of the segments that wait for the destination of one continuous backup, plus one segment.
const QUEUED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum pause between two attempts to save the first base snapshot of a continuous backup.
const BASE_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Time between two checks that the destination still has the newest base and its segments.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// The RPO. A longer period between two chains counts as a gap, whatever has ended the first.
const CHANGEOVER_MS_MAX: u64 = 10_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Time for the last uploads of a node that must stop.
const DRAIN_TIME: Duration = Duration::from_secs(3);
const LOST_FILES: &str = "the destination has lost files";

type Leads<'a> = &'a (dyn Fn() -> bool + Sync);

impl Snapshots {
    /// Keeps an archiver running for each continuous backup while this node leads. Never returns.
    pub(crate) async fn run_archives(&self, core: &Core, leads: Leads<'_>) {
        let (mut running, mut names) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            tokio::select! {
                biased;
                Some(name) = running.next() => drop(names.remove(&name)),
                () = sleep(RETRY_PAUSE) => {}
            }
            let Some(Ok(mut txn)) = leads().then(|| core.barrier.begin_local()) else {
                continue;
            };
            let started = schedule::continuous(&mut txn).and_then(|all| {
                all.into_iter().try_for_each(|(name, schedule)| {
                    if !names.contains(&name) {
                        running.push(
                            Archiver::new(self.saver(core, name.clone(), schedule), &mut txn)?
                                .run(leads),
                        );
                        names.insert(name);
                    }
                    Ok(())
                })
            });
            if let Err(error) = started {
                tracing::error!(%error, "cannot start a continuous backup, will retry");
            }
        }
    }
}

/// How the last use of the destination has ended.
#[derive(Clone, Default)]
enum DestinationState {
    #[default]
    Untried,
    Working,
    /// With the error, as a text for operators.
    Failing(String),
}

/// Runs one continuous backup. It lasts for one leadership, one unseal and one version of the schedule.
struct Archiver<'a> {
    saver: ScheduleSaver<'a>,
    folder: String,
    unseal: u64,
    /// See [`ArchivedUntil`].
    archived_ms: Arc<AtomicU64>,
    /// For each chain that this archiver has written since the newest base, the last index that reached the destination.
    uploaded: Mutex<BTreeMap<u64, u64>>,
    destination_state: Mutex<DestinationState>,
    must_stop: AtomicBool,
}

impl<'a> Archiver<'a> {
    fn new(saver: ScheduleSaver<'a>, txn: &mut Txn) -> Result<Self, TxnError> {
        let failure = ArchiveStatus::load(txn, &saver.name)?.failure;
        let archived_ms =
            Arc::new(AtomicU64::new(failure.map_or(txn.now_ms(), |(_, since_ms)| since_ms)));
        let all = txn.unseal().memory::<ArchivedUntil>();
        all.0.lock().retain(|_, known| known.strong_count() > 0);
        all.0.lock().insert(saver.name.clone(), Arc::downgrade(&archived_ms));
        Ok(Self {
            folder: saver.schedule.segment_folder(txn)?,
            unseal: txn.unseal().number(),
            saver,
            archived_ms,
            uploaded: Mutex::default(),
            destination_state: Mutex::default(),
            must_stop: AtomicBool::new(false),
        })
    }

    /// Archives until this archiver is outdated. Returns the name of the schedule.
    async fn run(self, leads: Leads<'_>) -> String {
        let stopped = async {
            while leads() && self.begin().is_ok() {
                sleep(POLL_INTERVAL).await;
            }
            self.must_stop.store(true, Relaxed);
            sleep(DRAIN_TIME).await;
        };
        tokio::select! {
            biased;
            () = stopped => {}
            () = Box::pin(self.archive()) => {}
            () = Box::pin(self.report_failures()) => {}
            () = Box::pin(verification::run(&self.saver, &self.folder, || self.begin())) => {}
        }
        self.saver.name
    }

    /// Begins a transaction, unless this archiver is outdated. After a restore, it must not begin a chain: the schedule is paused.
    fn begin(&self) -> Result<Txn, Refusal> {
        let mut txn = self.saver.core.begin_local()?;
        self.check_current(&mut txn).map(|()| txn)
    }

    fn check_current(&self, txn: &mut Txn) -> Result<(), Refusal> {
        let is_current = txn.unseal().number() == self.unseal
            && schedule::load(txn, &self.saver.name)?.is_some_and(|now| now == self.saver.schedule);
        is_current.then_some(()).ok_or_else(|| {
            Refusal::Unavailable("the schedule has changed, or the node was sealed".to_owned())
        })
    }

    async fn archive(&self) {
        let mut is_first = true;
        while !self.must_stop.load(Relaxed) {
            let resumed = if is_first { self.resume().await } else { Ok(None) };
            let has_base = AtomicBool::new(matches!(resumed, Ok(Some(_))));
            match resumed.transpose().unwrap_or_else(|| Ok(self.begin()?.begin_chain()?)) {
                Ok(collector) => {
                    self.note_uploaded(collector.chain().id(), 0);
                    let active = ActiveChain {
                        archiver: self,
                        chain: collector.chain().clone(),
                        queue: Mutex::default(),
                        has_base,
                        has_ended: AtomicBool::new(false),
                        loss_check_at: Mutex::new(Instant::now() + LOSS_CHECK_INTERVAL),
                    };
                    tokio::join!(biased; active.collect(collector), active.upload(), Box::pin(active.save_bases()));
                    is_first = false;
                }
                Err(why) => {
                    *self.destination_state.lock() = DestinationState::Failing(why.to_string());
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Continues the chain of the newest base. `None` if a new one is needed.
    async fn resume(&self) -> Result<Option<SegmentCollector>, Refusal> {
        let fresh = || self.saver.core.begin(Freshness::Linearizable, READ_TIME);
        let mut txn = fresh().await?;
        let status = ArchiveStatus::load(&mut txn, &self.saver.name)?;
        let anchor = match status.anchor() {
            Some(anchor) if !status.is_broken && txn.continues_chain(&anchor)? => anchor,
            _ => return Ok(None),
        };
        let times_ms = [txn.now_ms(), txn.calendar().time_ms(anchor.date())];
        drop(txn);
        let file = self.last_segment(&anchor, times_ms).await.map_err(Refusal::Unavailable)?;
        let collector = match file.as_deref().map(Segment::parse) {
            Some(Ok(last)) if last.name().chain == anchor.chain => {
                self.note_uploaded(anchor.chain, last.name().upto);
                fresh().await?.resume_chain(&last)?
            }
            _ => None,
        };
        let Some(collector) = collector else {
            self.record_gap("the destination lacks the end of the chain").await;
            return Ok(None);
        };
        self.archived_ms.store(collector.time_ms(), Relaxed);
        // A shared directory is read through the node that writes it.
        self.change_status(|status| status.folder = self.saver.destination.url(&self.folder))
            .await?;
        Ok(Some(collector))
    }

    async fn is_base_present(&self, anchor: &SegmentName) -> Result<bool, String> {
        let (destination, folder) = (&self.saver.destination, &self.folder);
        for path in anchor.base_path(folder).into_iter().chain([format!("{folder}{anchor}")]) {
            if !destination.paths(&path, ""..LAST_NAME).await?.contains(&path) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn note_uploaded(&self, chain: u64, index: u64) {
        let mut all = self.uploaded.lock();
        let upto = all.entry(chain).or_default();
        *upto = index.max(*upto);
    }

    /// Whether the destination lacks the newest base, or a segment after it.
    async fn has_lost_files(&self) -> Result<bool, Refusal> {
        let (destination, folder) = (&self.saver.destination, &self.folder);
        let anchor = ArchiveStatus::load(&mut self.begin()?, &self.saver.name)?.anchor();
        let Some((anchor, base)) =
            anchor.and_then(|anchor| anchor.base_path(folder).map(|base| (anchor, base)))
        else {
            return Ok(false);
        };
        // A listing can miss a segment that is added meanwhile and have the next one, so only earlier ones count.
        let uploaded = self.uploaded.lock().get(&anchor.chain).copied();
        let mut paths = BTreeSet::new();
        for (prefix, from) in [(&base, ""), (folder, &anchor.time)] {
            let listed = destination.paths(prefix, from..LAST_NAME).await;
            paths.extend(listed.map_err(Refusal::Unavailable)?);
        }
        let spans = ArchiveCatalog::new(&paths, None).spans;
        Ok(!spans.iter().any(|span| {
            span.from == anchor
                && uploaded.map_or(span.after_hole.is_none(), |upto| span.until.upto >= upto)
        }))
    }

    /// Reads the last segment of the anchor's chain. It searches from shortly before each of the times, because a chain can
    /// have too many segments to list in seconds.
    async fn last_segment(
        &self,
        anchor: &SegmentName,
        times_ms: [u64; 2],
    ) -> Result<Option<Vec<u8>>, String> {
        let (destination, folder) = (&self.saver.destination, &self.folder);
        if !self.is_base_present(anchor).await? {
            return Ok(None);
        }
        for time_ms in times_ms {
            let from = time_text(time_ms.saturating_sub(2000 * IDLE_INTERVAL.as_secs()));
            let paths = destination.paths(folder, from.as_str()..LAST_NAME).await?;
            let names = paths.iter().filter_map(|path| SegmentName::parse(path));
            if let Some(last) =
                names.filter(|name| name.chain == anchor.chain && !name.is_anchor()).max()
            {
                // One unreadable file must not stop all later backups.
                let file = destination.get_segment(&format!("{folder}{last}")).await;
                return Ok(file
                    .inspect_err(|error| tracing::error!(error, "cannot read the last segment"))
                    .ok());
            }
        }
        Ok(None)
    }

    async fn record_gap(&self, reason: &str) {
        tracing::error!(
            schedule = self.saver.name,
            reason,
            "continuous backup has a gap, will save a new base"
        );
        let count = |status: &mut ArchiveStatus| {
            status.gaps += u64::from(!replace(&mut status.is_broken, true))
        };
        if let Err(error) = self.change_status(count).await {
            tracing::warn!(%error, "cannot record the gap of a continuous backup");
        }
    }

    /// Stores only the start and the end of a failure. Never returns.
    async fn report_failures(&self) {
        let mut reported = DestinationState::Untried;
        loop {
            sleep(SEGMENT_INTERVAL).await;
            let state = self.destination_state.lock().clone();
            let failure = match (&state, &reported) {
                (DestinationState::Untried, _)
                | (DestinationState::Working, DestinationState::Working)
                | (DestinationState::Failing(_), DestinationState::Failing(_)) => continue,
                (DestinationState::Working, _) => None,
                (DestinationState::Failing(error), _) => {
                    Some((error.clone(), self.archived_ms.load(Relaxed)))
                }
            };
            if let Some((error, _)) = &failure {
                tracing::error!(
                    schedule = self.saver.name,
                    error,
                    "continuous backup fails, will retry"
                );
            }
            let stored = self.change_status(|status| status.failure.clone_from(&failure)).await;
            reported = if stored.is_ok() { state } else { DestinationState::Untried };
        }
    }

    async fn change_status(
        &self,
        change: impl Fn(&mut ArchiveStatus) + Sync,
    ) -> Result<(), Refusal> {
        let ScheduleSaver { core, name, .. } = &self.saver;
        Box::pin(core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
            self.check_current(txn)?;
            let before = ArchiveStatus::load(txn, name)?;
            let mut status = before.clone();
            change(&mut status);
            // Only an upload ends a failure. Storing it again gives the leader of an idle cluster something to upload.
            let must_store = status != before || status.failure.is_some();
            // The status belongs to the next leader.
            if must_store && !self.must_stop.load(Relaxed) {
                txn.store(&ArchiveStatus::name(name), &status)?;
            }
            Ok(())
        }))
        .await
    }

    async fn put(&self, segment: &NewSegment) -> Result<(), String> {
        let path = format!("{}{}", self.folder, segment.name);
        self.saver.destination.put_segment(&path, &segment.bytes).await
    }
}

/// The chain that this node writes.
pub(crate) struct ActiveChain<'a> {
    archiver: &'a Archiver<'a>,
    pub(crate) chain: ArchiveChain,
    /// The segments that are not uploaded yet, each with the cluster time of its end.
    queue: Mutex<VecDeque<(Arc<NewSegment>, u64)>>,
    has_base: AtomicBool,
    has_ended: AtomicBool,
    loss_check_at: Mutex<Instant>,
}

impl ActiveChain<'_> {
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Relaxed)
    }

    fn note_archived(&self, until_ms: u64) {
        if self.has_base.load(Relaxed) {
            self.archiver.archived_ms.fetch_max(until_ms, Relaxed);
        }
    }

    fn enqueue(&self, collector: &mut SegmentCollector) {
        let segment = collector.cut().map(|segment| (Arc::new(segment), collector.time_ms()));
        self.queue.lock().extend(segment);
    }

    async fn collect(&self, mut collector: SegmentCollector) {
        let mut last_cut = Instant::now();
        // The first change does not wait, because an election may have delayed it already.
        let mut interval = Duration::ZERO;
        let gap = loop {
            let queued: usize =
                self.queue.lock().iter().map(|(segment, _)| segment.bytes.len()).sum();
            if queued >= QUEUED_BYTES_MAX {
                // From here on only the log has the changes, until it is purged.
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let is_behind = match collector.read(&**self.archiver.saver.core.barrier.replica()) {
                Ok(LogProgress::Behind) => true,
                Ok(LogProgress::CaughtUp) if !self.archiver.must_stop.load(Relaxed) => false,
                Ok(LogProgress::CaughtUp | LogProgress::ChainEnded) => break None,
                Ok(LogProgress::Gap) => {
                    break Some("the log no longer has the next entry".to_owned());
                }
                Err(fault) => break Some(fault.to_string()),
            };
            let changed_ms = collector.changed_ms();
            if queued == 0 {
                self.note_archived(changed_ms.unwrap_or(collector.time_ms()));
            }
            let is_due = last_cut.elapsed() >= changed_ms.map_or(IDLE_INTERVAL, |_| interval);
            if collector.is_full() || is_due && queued == 0 && !is_behind {
                self.enqueue(&mut collector);
                (last_cut, interval) = (Instant::now(), SEGMENT_INTERVAL);
            }
            match is_behind {
                true => tokio::task::yield_now().await,
                false => sleep(POLL_INTERVAL).await,
            }
        };
        self.enqueue(&mut collector);
        self.has_ended.store(true, Relaxed);
        if let Some(reason) = gap {
            self.archiver.record_gap(&reason).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn upload(&self) {
        loop {
            let Some((segment, until_ms)) = self.queue.lock().front().cloned() else {
                if self.has_ended() {
                    return;
                }
                sleep(POLL_INTERVAL).await;
                continue;
            };
            if let Err(error) = self.archiver.put(&segment).await {
                *self.archiver.destination_state.lock() = DestinationState::Failing(error);
                sleep(RETRY_PAUSE).await;
                continue;
            }
            let before =
                replace(&mut *self.archiver.destination_state.lock(), DestinationState::Working);
            if matches!(before, DestinationState::Failing(_)) {
                *self.loss_check_at.lock() = Instant::now();
            }
            self.archiver.note_uploaded(self.chain.id(), segment.name.upto);
            self.queue.lock().pop_front();
            self.note_archived(until_ms);
        }
    }

    /// Saves a base whenever one is needed. A base that has begun is completed also after a gap, or a slow destination would
    /// never get one.
    async fn save_bases(&self) {
        let (mut not_before, mut pause) = (Instant::now(), RETRY_PAUSE);
        while !self.has_ended() {
            if self.needs_base().is_ok_and(|is_needed| !is_needed) {
                (not_before, pause) = (Instant::now(), RETRY_PAUSE);
                if let Err(error) = self.check_for_loss().await {
                    tracing::warn!(%error, "cannot list a continuous backup, will retry");
                }
            } else if Instant::now() >= not_before && self.archiver.begin().is_ok() {
                if let Err(error) = self.archiver.saver.save(Some(self)).await {
                    tracing::warn!(%error, "scheduled snapshot failed, will retry");
                }
                (not_before, pause) = (Instant::now() + pause, BASE_PAUSE_MAX.min(pause * 2));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Notices lost files, such as those of a volume that has returned empty. Later segments would be of no use.
    async fn check_for_loss(&self) -> Result<(), Refusal> {
        if Instant::now() < *self.loss_check_at.lock() {
            return Ok(());
        }
        *self.loss_check_at.lock() = Instant::now() + LOSS_CHECK_INTERVAL;
        if self.archiver.has_lost_files().await? {
            self.has_base.store(false, Relaxed);
            self.archiver.record_gap(LOST_FILES).await;
        }
        Ok(())
    }

    fn needs_base(&self) -> Result<bool, Refusal> {
        let (mut txn, name) = (self.archiver.begin()?, &self.archiver.saver.name);
        let anchor =
            ArchiveStatus::load(&mut txn, name)?.anchor().filter(|_| self.has_base.load(Relaxed));
        Ok(anchor.is_none_or(|anchor| anchor.chain != self.chain.id())
            || schedule::load_status(&mut txn, name)?.due_ms(&mut txn)? <= txn.now_ms())
    }

    /// Makes a snapshot that was read back a base of this chain.
    pub(crate) async fn anchor(&self, snapshot: &Snapshot) -> Result<(), String> {
        let (archiver, anchor) = (self.archiver, self.chain.anchor(snapshot));
        // Giving up sooner would leave a whole snapshot behind for each attempt.
        let until = Instant::now() + Duration::from_secs(archiver.saver.schedule.interval_s);
        while let Err(error) = archiver.put(&anchor).await {
            if self.has_ended() || Instant::now() >= until {
                return Err(error);
            }
            *archiver.destination_state.lock() = DestinationState::Failing(error);
            sleep(RETRY_PAUSE).await;
        }
        *archiver.destination_state.lock() = DestinationState::Working;
        let is_late = !self.has_base.swap(true, Relaxed)
            && snapshot.header.time_ms > archiver.archived_ms.load(Relaxed) + CHANGEOVER_MS_MAX;
        if is_late {
            tracing::warn!(
                schedule = archiver.saver.name,
                "continuous backup has a base again, after more than its RPO"
            );
        }
        // Later checks begin at the new base, which would hide a loss before it.
        match archiver.has_lost_files().await {
            Ok(true) => archiver.record_gap(LOST_FILES).await,
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot check the previous base of a continuous backup");
            }
        }
        let change = |status: &mut ArchiveStatus| {
            status.gaps += u64::from(is_late && !status.is_broken && !status.anchor.is_empty());
            status.folder = archiver.saver.destination.url(&archiver.folder);
            (status.anchor, status.is_broken) = (anchor.name.to_string(), false);
        };
        archiver.change_status(change).await.map_err(|why| why.to_string())?;
        let mut uploaded = archiver.uploaded.lock();
        uploaded.retain(|chain, _| *chain == self.chain.id());
        Ok(())
    }
}
