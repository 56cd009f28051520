//! The devices that run on this node.
//!
//! They outlive a seal, because a sealed node still records key ceremonies and sends its spools. The first request of each
//! unseal makes them match the stored settings.

use crate::chain::{Checkpoint, Link};
use crate::device::{Device, DeviceState, Place};
use crate::directories::Directories;
use crate::search::AT_ONCE_MAX;
use crate::settings::{DEVICES_MAX, Entry, Settings, Target};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_contract::Refusal;
use holdfast_types::NodeId;
use parking_lot::{Mutex, RwLock};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// The running devices.
pub type ActiveDevices = Arc<[Arc<Device>]>;

/// Longest time that a request waits for devices.
const DEADLINE: Duration = Duration::from_secs(2);
/// Maximum number of audit checkpoints queued per node for storage; further ones are skipped.
const CHECKPOINTS_MAX: usize = 64;

/// File with the file devices, for the next start.
const KNOWN_FILE: &str = ".devices";

/// No required device accepted a record in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no audit device accepted the record")]
pub struct Unrecorded;

/// The devices that run on this node.
pub struct Devices {
    directories: Directories,
    running: RwLock<Running>,
    /// Devices that a restore has removed. They get no records, but still send those in their spools.
    draining: Mutex<Vec<Arc<Device>>>,
    checkpoints: mpsc::Sender<Checkpoint>,
    receiver: Mutex<Option<mpsc::Receiver<Checkpoint>>>,
    searches: Arc<Semaphore>,
}

#[derive(Default)]
struct Running {
    /// The number of the unseal whose settings they follow; 0 before the first.
    unseal: u64,
    /// See [`Settings::generation`].
    generation: u64,
    devices: Arc<[Arc<Device>]>,
    /// A required device could not be started.
    incomplete: bool,
}

impl Devices {
    /// No devices yet. Their files will be in `directory`; without one, none can be started.
    #[must_use]
    pub fn new(directory: Option<PathBuf>) -> Self {
        let (checkpoints, receiver) = mpsc::channel(CHECKPOINTS_MAX);
        Self {
            directories: Directories { own: directory, more: Vec::new() },
            running: RwLock::default(),
            draining: Mutex::default(),
            checkpoints,
            receiver: Mutex::new(Some(receiver)),
            searches: Arc::new(Semaphore::new(AT_ONCE_MAX)),
        }
    }

    /// Sets the other directories in which absolute paths are allowed.
    pub fn allow(&mut self, directories: Vec<PathBuf>) {
        self.directories.more = directories;
    }

    /// Checks that this node allows the path of a new device.
    ///
    /// # Errors
    /// When it does not. The text names the setting.
    pub fn admit(&self, entry: &Entry) -> Result<(), Refusal> {
        self.directories.admit(entry)
    }

    /// The path of a device's file on this node.
    pub(crate) fn file(&self, entry: &Entry) -> Option<PathBuf> {
        let (Some(own), Ok(Target::File(given))) = (&self.directories.own, entry.target()) else {
            return None;
        };
        Some(own.join(self.directories.place(entry, &given)))
    }

    /// This node's audit directory.
    pub(crate) fn directory(&self) -> Option<PathBuf> {
        self.directories.own.clone()
    }

    /// Limits searches.
    pub(crate) fn searches(&self) -> Arc<Semaphore> {
        Arc::clone(&self.searches)
    }

    /// What each running device has done, for the metrics.
    #[must_use]
    pub fn states(&self) -> Vec<DeviceState> {
        let devices = Arc::clone(&self.running.read().devices);
        let mut draining = self.draining.lock();
        draining.retain(|device| device.state().waiting_bytes > 0);
        devices.iter().chain(draining.iter()).map(|device| device.state()).collect()
    }

    /// Whether requests are refused, because no required device stores records.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        let running = self.running.read();
        let mut required = running.devices.iter().filter(|device| device.entry.required).peekable();
        (running.incomplete || required.peek().is_some()) && !required.any(|device| device.stores())
    }

    /// Makes file devices close files that were rotated, and create new ones.
    pub fn reopen(&self) {
        for device in self.running.read().devices.iter() {
            device.reopen();
        }
    }

    /// The checkpoints of all devices. Returns the receiver once.
    #[must_use]
    pub fn take_checkpoints(&self) -> Option<mpsc::Receiver<Checkpoint>> {
        self.receiver.lock().take()
    }

    /// The devices for a sealed node, which cannot read the settings: those that run already, or the file devices that
    /// ran before the node was restarted.
    pub async fn for_sealed_node(&self, node: NodeId) -> Arc<[Arc<Device>]> {
        let started = || {
            let running = self.running.read();
            (running.unseal > 0 || !running.devices.is_empty())
                .then(|| Arc::clone(&running.devices))
        };
        let Some(directory) = self.directories.own.clone() else {
            return Arc::default();
        };
        if let Some(devices) = started() {
            return devices;
        }
        // Reading a file can hang.
        let reading =
            tokio::task::spawn_blocking(move || std::fs::read(directory.join(KNOWN_FILE)));
        let Ok(Ok(Ok(stored))) = tokio::time::timeout(DEADLINE, reading).await else {
            return Arc::default();
        };
        let entries: Vec<Entry> = serde_json::from_slice(&stored).unwrap_or_default();
        let mut running = self.running.write();
        if running.unseal == 0 && running.devices.is_empty() {
            let entries = entries.iter().take(DEVICES_MAX);
            let devices = entries.filter_map(|entry| self.start(entry, node, &[]).ok());
            running.devices = devices.map(Arc::new).collect();
        }
        Arc::clone(&running.devices)
    }

    /// Stores the file devices for [`Devices::for_sealed_node`]. Their options contain no credentials.
    fn remember(&self, settings: &Settings) {
        let entries: Vec<&Entry> =
            settings.devices.iter().filter(|entry| entry.kind == "file").collect();
        let (Some(directory), Ok(text)) =
            (self.directories.own.clone(), serde_json::to_vec(&entries))
        else {
            return;
        };
        let is_unused = settings.generation == 0;
        // On a thread of its own, because writing can hang.
        let write = move || {
            let path = directory.join(KNOWN_FILE);
            if is_unused && matches!(path.try_exists(), Ok(false)) {
                return;
            }
            let new = path.with_extension("new");
            let stored = std::fs::create_dir_all(&directory)
                .and_then(|()| std::fs::write(&new, text))
                .and_then(|()| std::fs::rename(&new, &path));
            if let Err(error) = stored {
                tracing::warn!(%error, "cannot save the audit configuration for the next start");
            }
        };
        if std::thread::Builder::new().spawn(write).is_err() {
            tracing::warn!("cannot save the audit configuration for the next start");
        }
    }

    /// Starts and stops devices so that they match the settings of an unseal, unless later ones are known, and returns them.
    /// `start` is called only if they change. It returns this node's id and the cluster's checkpoints.
    ///
    /// # Errors
    /// When `start` fails, a later unseal has begun, or no required device could be started.
    pub fn follow<E>(
        &self,
        unseal: u64,
        settings: &Settings,
        start: impl FnOnce() -> Result<(NodeId, Vec<Checkpoint>), E>,
    ) -> Result<Result<ActiveDevices, Unrecorded>, E> {
        let current = |running: &Running| {
            if unseal < running.unseal {
                return Some(Err(Unrecorded));
            }
            let is_known = unseal == running.unseal && running.generation >= settings.generation;
            (is_known && !running.incomplete).then(|| Ok(Arc::clone(&running.devices)))
        };
        if let Some(devices) = current(&self.running.read()) {
            return Ok(devices);
        }
        let (node, known) = match settings.devices[..] {
            [] => (NodeId(0), Vec::new()),
            _ => start()?,
        };
        let mut running = self.running.write();
        if let Some(devices) = current(&running) {
            return Ok(devices);
        }
        let mut devices = Vec::new();
        running.incomplete = false;
        for entry in &settings.devices {
            let same = |device: &&Arc<Device>| device.entry == *entry;
            if let Some(device) = running.devices.iter().find(same) {
                devices.push(Arc::clone(device));
                continue;
            }
            match self.start(entry, node, &known) {
                Ok(device) => devices.push(Arc::new(device)),
                Err(error) => {
                    tracing::error!(device = entry.path, %error, "cannot start an audit device");
                    running.incomplete |= entry.required;
                }
            }
        }
        self.remember(settings);
        if unseal != running.unseal {
            self.drain_removed(&running.devices, settings);
        }
        (running.unseal, running.generation) = (unseal, settings.generation);
        running.devices = devices.into();
        let required = |device: &Arc<Device>| device.entry.required;
        if running.incomplete && !running.devices.iter().any(required) {
            return Ok(Err(Unrecorded));
        }
        Ok(Ok(Arc::clone(&running.devices)))
    }

    /// No operator has disabled these devices, so an outage of their collectors must not end the delivery.
    fn drain_removed(&self, before: &[Arc<Device>], settings: &Settings) {
        for device in before {
            let is_same = |entry: &Entry| entry.accessor == device.entry.accessor;
            if device.state().waiting_bytes > 0 && !settings.devices.iter().any(is_same) {
                tracing::warn!(
                    device = device.entry.path,
                    "removed audit device still has records to send"
                );
                self.draining.lock().push(Arc::clone(device));
            }
        }
    }

    fn start(&self, entry: &Entry, node: NodeId, known: &[Checkpoint]) -> std::io::Result<Device> {
        // The new device takes over the spool.
        (self.draining.lock()).retain(|old| old.entry.accessor != entry.accessor);
        let directory =
            self.directories.own.clone().ok_or_else(|| {
                std::io::Error::other("this node has no directory for audit devices")
            })?;
        let place = Place { directory, node, checkpoints: self.checkpoints.clone() };
        let is_own = |known: &&Checkpoint| known.device == entry.accessor && known.node == node.0;
        let last = known
            .iter()
            .find(is_own)
            .map(|known| Link { seq: known.seq, hash: known.hash.clone() });
        Device::start(entry, &self.directories, place, last)
    }

    /// Checks that a new device accepts records on this node, before it is enabled.
    pub async fn check(
        &self,
        entry: &Entry,
        node: NodeId,
        known: &[Checkpoint],
        record: String,
    ) -> Result<(), Unrecorded> {
        let device = self.start(entry, node, known).map_err(|error| {
            tracing::error!(device = entry.path, %error, "cannot start an audit device");
            Unrecorded
        })?;
        write(vec![(Arc::new(device), vec![record])], true).await
    }
}

/// Writes records to devices, in the form that each needs. Returns as soon as a required device has stored them; if there
/// is none, at once. With `all`, every device counts as required.
///
/// # Errors
/// When there are required devices and none of them stores the records in time.
pub async fn write(records: Vec<(Arc<Device>, Vec<String>)>, all: bool) -> Result<(), Unrecorded> {
    let mut required = Vec::new();
    let mut waiting = FuturesUnordered::new();
    for (device, own) in records {
        let receiver = device.submit(own);
        if all || device.entry.required {
            required.push(device);
            waiting.extend(receiver);
        }
    }
    if required.is_empty() {
        return Ok(());
    }
    let stored = async {
        while let Some(done) = waiting.next().await {
            if done == Ok(true) {
                return Ok(());
            }
        }
        Err(Unrecorded)
    };
    let in_time = tokio::time::timeout(DEADLINE, stored).await;
    in_time.unwrap_or_else(|_| {
        for device in required {
            device.stall();
        }
        Err(Unrecorded)
    })
}
