//! A device on this node. A thread of its own appends its records to a file: all that wait are written and synced at
//! once.

use crate::chain::{CHAIN_BYTES, Checkpoint, Link, Signer};
use crate::clock_steps::StepWatch;
use crate::directories::Directories;
use crate::lines::Stamp;
use crate::log::Log;
use crate::send;
use crate::settings::{Endpoint, Entry, Target};
use crate::spool::Spool;
use crate::stream::Stream;
use aws_lc_rs::signature::Ed25519KeyPair;
use holdfast_types::NodeId;
use std::fs::OpenOptions;
use std::io::{Error, ErrorKind, Read, Result, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::{mpsc, oneshot};

/// Maximum size in bytes of the records queued per audit device. The device rejects further ones.
const QUEUE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum size in bytes at which an audit device stops adding records to one write.
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Records between two checkpoints.
const CHECKPOINT_RECORDS: u64 = 1_000;
/// Longest time from a record to the next checkpoint.
const CHECKPOINT_TIME: Duration = Duration::from_secs(10);
/// Shortest time between two checkpoints that are stored in the cluster.
const STORE_TIME: Duration = Duration::from_secs(1);
/// Interval at which a failing device is tried. A load balancer sends its node no requests that would do it.
const RETRY_TIME: Duration = Duration::from_secs(1);
/// File with the key that signs this node's checkpoints. Names of devices cannot begin with a dot.
const KEY_FILE: &str = ".checkpoint-key";

/// A running device. Its thread ends when it is dropped.
pub struct Device {
    pub(crate) entry: Entry,
    /// `None` only makes the thread open its file again.
    queue: Sender<Option<Job>>,
    load: Arc<Load>,
    spool: Option<Arc<Spool>>,
}

/// What a device has done since this node started it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceState {
    /// See [`Entry::accessor`].
    pub accessor: String,
    /// Number of records that were stored on this node.
    pub records: u64,
    /// Number of records that were not.
    pub failures: u64,
    /// Size of the records that wait to be sent to another system.
    pub waiting_bytes: u64,
    /// Whether it fails to store records, or to send them.
    pub is_failing: bool,
}

/// What waits for the thread, and what it has done.
#[derive(Default)]
struct Load {
    records: AtomicU64,
    failures: AtomicU64,
    bytes: AtomicUsize,
    /// A batch has taken longer than the deadline. No request waits for the device until the batch is finished.
    stalled: AtomicBool,
    /// The last write failed.
    failing: AtomicBool,
}

struct Job {
    records: Vec<String>,
    done: oneshot::Sender<bool>,
}

impl Job {
    fn bytes(&self) -> usize {
        self.records.iter().map(String::len).sum()
    }
}

/// What a device needs from its node.
pub(crate) struct Place {
    pub(crate) directory: PathBuf,
    pub(crate) node: NodeId,
    pub(crate) checkpoints: mpsc::Sender<Checkpoint>,
}

impl Device {
    /// Starts a device. `last` is its last checkpoint in the cluster.
    pub(crate) fn start(
        entry: &Entry,
        allowed: &Directories,
        place: Place,
        last: Option<Link>,
    ) -> Result<Self> {
        let invalid = |_| Error::new(ErrorKind::InvalidInput, "invalid options");
        let directory = place.directory.clone();
        if entry.has_misleading_file() {
            tracing::warn!(
                device = entry.path,
                "audit device of an earlier release writes to a file; enable it again to use the stream"
            );
        }
        if allowed.admit(entry).is_err() {
            tracing::error!(
                device = entry.path,
                "audit.allowed_directories lacks the path of an audit device; its records stay in audit.directory"
            );
        }
        let (sink, spool) = match entry.target().map_err(invalid)? {
            Target::File(name) => {
                let mut log = Log::new(directory.join(allowed.place(entry, &name)));
                log.mode = entry.mode().map_err(invalid)?;
                (Sink::File(log), None)
            }
            Target::Stream(to) => {
                let position = directory.join(format!(".position-{}", entry.accessor));
                (Sink::Stream(Stream::new(to, position)), None)
            }
            Target::Discard => (Sink::Discard, None),
            Target::Network { mut to, spool_bytes } => {
                if let Endpoint::Unix(name) = &mut to.endpoint {
                    *name = allowed.place(entry, name);
                }
                let path = directory.join(format!(".spool-{}", entry.accessor));
                let spool = Arc::new(Spool::new(path.clone(), spool_bytes));
                send::start(Arc::clone(&spool), to, directory)?;
                (Sink::File(Log::new(path)), Some(spool))
            }
        };
        let (queue, jobs) = channel();
        let load = Arc::new(Load::default());
        let writer = Writer {
            sink,
            spool,
            device: entry.accessor.clone(),
            place,
            signer: None,
            last: last.unwrap_or_default(),
            since: 0,
            checkpoint_at: Instant::now(),
            stored_at: None,
            clock: StepWatch::default(),
            has_written: false,
        };
        let (shared, waiting) = (Arc::clone(&load), writer.spool.clone());
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || writer.run(&jobs, &shared))?;
        Ok(Self { entry: entry.clone(), queue, load, spool: waiting })
    }

    pub(crate) fn state(&self) -> DeviceState {
        let waiting = self.spool.as_ref().map(|spool| spool.waiting_bytes());
        DeviceState {
            accessor: self.entry.accessor.clone(),
            records: self.load.records.load(Ordering::Relaxed),
            failures: self.load.failures.load(Ordering::Relaxed),
            waiting_bytes: waiting.unwrap_or(0),
            is_failing: !self.stores()
                || self
                    .spool
                    .as_ref()
                    .is_some_and(|spool| spool.is_undeliverable.load(Ordering::Relaxed)),
        }
    }

    /// Whether its last write succeeded, and the current one is in time.
    pub(crate) fn stores(&self) -> bool {
        !self.load.failing.load(Ordering::Relaxed) && !self.load.stalled.load(Ordering::SeqCst)
    }

    /// Its settings.
    #[must_use]
    pub const fn entry(&self) -> &Entry {
        &self.entry
    }

    /// Passes records to the device. The receiver learns whether they were stored. Returns `None` if the device is stalled
    /// or has too much to do.
    pub(crate) fn submit(&self, records: Vec<String>) -> Option<oneshot::Receiver<bool>> {
        let (done, receiver) = oneshot::channel();
        let job = Job { records, done };
        let (length, count) = (job.bytes(), job.records.len() as u64);
        let waiting = self.load.bytes.fetch_add(length, Ordering::SeqCst);
        let refused = self.load.stalled.load(Ordering::SeqCst) || waiting > QUEUE_BYTES_MAX;
        if refused || self.queue.send(Some(job)).is_err() {
            self.load.bytes.fetch_sub(length, Ordering::SeqCst);
            self.load.failures.fetch_add(count, Ordering::Relaxed);
            return None;
        }
        Some(receiver)
    }

    /// Opens the file again now if it was rotated. Otherwise the next record does that.
    pub(crate) fn reopen(&self) {
        if self.entry.writes_file() && !self.load.stalled.load(Ordering::SeqCst) {
            let _ended = self.queue.send(None);
        }
    }

    /// Stops waiting for the device until it finishes its current batch.
    pub(crate) fn stall(&self) {
        if self.load.bytes.load(Ordering::SeqCst) > 0
            && !self.load.stalled.swap(true, Ordering::SeqCst)
        {
            tracing::error!(device = self.entry.path, "audit device is blocked");
        }
    }
}

/// Where a device's thread puts the lines.
enum Sink {
    File(Log),
    Stream(Stream),
    Discard,
}

/// The thread's state.
struct Writer {
    sink: Sink,
    spool: Option<Arc<Spool>>,
    device: String,
    place: Place,
    signer: Option<Signer>,
    last: Link,
    /// Records since the last checkpoint.
    since: u64,
    checkpoint_at: Instant,
    /// When a checkpoint was last passed on to the cluster.
    stored_at: Option<Instant>,
    clock: StepWatch,
    has_written: bool,
}

impl Writer {
    fn run(mut self, jobs: &Receiver<Option<Job>>, load: &Load) {
        let mut failing = false;
        loop {
            let wait = match self.since {
                _ if failing => RETRY_TIME,
                0 => Duration::from_secs(3600),
                _ => CHECKPOINT_TIME.saturating_sub(self.checkpoint_at.elapsed()),
            };
            let mut batch: Vec<Job> = Vec::new();
            match jobs.recv_timeout(wait) {
                Ok(job) => batch.extend(job),
                Err(RecvTimeoutError::Timeout) if self.since == 0 && !failing => continue,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            // If this thread has displaced one with requests, their records can share the sync. On an idle processor,
            // it goes on at once.
            std::thread::yield_now();
            let mut bytes = batch.iter().map(Job::bytes).sum::<usize>();
            while bytes < BATCH_BYTES_MAX
                && let Ok(job) = jobs.try_recv()
            {
                bytes += job.as_ref().map_or(0, Job::bytes);
                batch.extend(job);
            }
            let written = self.write(&batch, failing && batch.is_empty());
            load.bytes.fetch_sub(bytes, Ordering::SeqCst);
            if load.stalled.swap(false, Ordering::SeqCst) {
                tracing::warn!("audit device is no longer blocked");
            }
            match &written {
                Err(error) if !failing => tracing::error!(%error, "audit device failed"),
                Ok(()) if failing => tracing::warn!("audit device recovered"),
                _ => {}
            }
            failing = written.is_err();
            load.failing.store(failing, Ordering::Relaxed);
            let count = if failing { &load.failures } else { &load.records };
            let records = batch.iter().map(|job| job.records.len() as u64);
            count.fetch_add(records.sum(), Ordering::Relaxed);
            if failing {
                // Do not try the next checkpoint at once.
                self.checkpoint_at = Instant::now();
            }
            for job in batch {
                // The request may have ended.
                let _ended = job.done.send(!failing);
            }
        }
        if self.since > 0 {
            // The last checkpoint covers everything.
            self.stored_at = None;
            if self.write(&[], true).is_err() {
                tracing::warn!("cannot write the final audit checkpoint");
            }
        }
        if let Some(spool) = &self.spool {
            spool.close();
        }
    }

    /// Appends the records, and a checkpoint if one is due or wanted.
    fn write(&mut self, batch: &[Job], wants_checkpoint: bool) -> Result<()> {
        if self.signer.is_none() {
            self.signer = Some(Signer {
                key: node_key(&self.place.directory)?,
                device: self.device.clone(),
                node: self.place.node.0,
            });
        }
        if let Some(spool) = &self.spool {
            spool.make_room()?;
        }
        let opened = match &mut self.sink {
            Sink::File(log) => log.open()?.map(|found| match found.seq {
                // It was rotated while the node was stopped. A sealed node cannot read the cluster's checkpoint.
                0 if !self.has_written => log.rotated_end().unwrap_or(found),
                _ => found,
            }),
            Sink::Stream(stream) => stream.open()?,
            Sink::Discard => return Ok(()),
        };
        if let Some(found) = opened.as_ref().filter(|found| found.seq >= self.last.seq) {
            self.last = found.clone();
        }
        let (mut link, mut lines) = (self.last.clone(), Vec::new());
        let (mut since, mut checkpoint) = (self.since, None);
        let signer = self.signer.as_ref().ok_or(ErrorKind::NotFound)?;
        let late = since > 0 && self.checkpoint_at.elapsed() >= CHECKPOINT_TIME;
        if opened.is_some() {
            // Every file begins with a checkpoint, which names its device and node.
            checkpoint = Some(signer.append(&mut link, &mut lines, now_ms()));
        }
        // Growing would copy and wipe the lines.
        lines.reserve(batch.iter().map(|job| job.bytes() + CHAIN_BYTES * job.records.len()).sum());
        for record in batch.iter().flat_map(|job| &job.records) {
            link.append(record, &mut lines);
            since += 1;
        }
        if since >= CHECKPOINT_RECORDS || late || wants_checkpoint {
            checkpoint = Some(signer.append(&mut link, &mut lines, now_ms()));
            since = 0;
        }
        match &mut self.sink {
            Sink::File(log) => {
                let next = Stamp { seq: self.last.seq + 1, time_ms: now_ms() };
                if self.spool.is_none()
                    && let Err(error) = self.clock.observe(&self.place.directory, &log.path, next)
                {
                    // The records matter more.
                    tracing::error!(%error, "cannot note steps of the clock; audit searches may miss records");
                }
                let length = log.append(&lines)?;
                if let Some(spool) = &self.spool {
                    spool.written(length);
                }
            }
            Sink::Stream(stream) => stream.append(&lines, &link)?,
            Sink::Discard => {}
        }
        (self.last, self.has_written) = (link, true);
        if self.since == 0 || since == 0 {
            self.checkpoint_at = Instant::now();
        }
        self.since = since;
        if let Some(checkpoint) = checkpoint {
            self.pass_on(checkpoint);
        }
        Ok(())
    }

    fn pass_on(&mut self, checkpoint: Checkpoint) {
        if self.stored_at.is_none_or(|at| at.elapsed() >= STORE_TIME) {
            self.stored_at = Some(Instant::now());
            if self.place.checkpoints.try_send(checkpoint).is_err() {
                tracing::warn!(
                    cause = "earlier ones are still waiting",
                    "cannot store an audit checkpoint in the cluster"
                );
            }
        }
    }
}

/// The current time, milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// The key that signs this node's checkpoints. It is created once.
fn node_key(directory: &Path) -> Result<Ed25519KeyPair> {
    // Several devices start at the same time.
    static CREATING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _one_at_a_time = CREATING.lock();
    std::fs::create_dir_all(directory)?;
    let path = directory.join(KEY_FILE);
    let mut options = OpenOptions::new();
    options.custom_flags(libc::O_NOFOLLOW).mode(0o600);
    let mut stored = Vec::new();
    match options.clone().read(true).open(&path) {
        Ok(file) => {
            file.take(1024).read_to_end(&mut stored)?;
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let new = Ed25519KeyPair::generate().and_then(|key| key.to_pkcs8());
            stored = new.map_err(|_| ErrorKind::Other)?.as_ref().to_vec();
            let mut file = options.write(true).create_new(true).open(&path)?;
            file.write_all(&stored)?;
            file.sync_all()?;
        }
        Err(error) => return Err(error),
    }
    Ed25519KeyPair::from_pkcs8(&stored).map_err(|_| {
        let text = "the key for checkpoints is damaged; delete .checkpoint-key to create a new one";
        Error::new(ErrorKind::InvalidData, text)
    })
}
