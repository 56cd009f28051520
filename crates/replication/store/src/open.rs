//! Opens a data directory.
//!
//! ```text
//! <data>/LOCK        locked while a process has the directory open
//! <data>/store-id    format and identity; written last when a directory is created
//! <data>/watermark   the latest batches of the log; see the module `journal`
//! <data>/log/        RocksDB
//! <data>/state/      `current` and one numbered RocksDB directory per generation
//! <data>/snapshots/  complete and incoming snapshots
//! <data>/retired     why the directory must not be used any more; usually absent
//! <data>/suspect     a storage fault that no scan has cleared; usually absent
//! <data>/vote-floor  see [`Stores::vote_floor`]; only after a migration
//! ```
//! Directories have mode 0700 and the files named here 0600. RocksDB's files are inside those directories.

use crate::disk::{Disk, StateMode};
use crate::fault::{Cause, Faults};
use crate::files;
use crate::journal::{Found, Journal, Kept, Mark};
use crate::local::Local;
use crate::log::{self, LogStore};
use crate::options::Options;
use crate::snapshot::SnapshotDir;
use crate::state::{FoundState, StateStore, VerifyError};
use crate::suspicion::Suspicion;
use holdfast_machine::StorageFault;
use holdfast_types::StoreId;
use std::io;
use std::path::Path;
use std::sync::Arc;

const IDENTITY_FILE: &str = "store-id";
/// Named after what it contained in older versions, which must find it.
pub(crate) const JOURNAL_FILE: &str = "watermark";
pub(crate) const RETIRED_FILE: &str = "retired";
/// The file with [`Stores::vote_floor`].
pub const VOTE_FLOOR_FILE: &str = "vote-floor";
const IDENTITY_HEAD: &str = "holdfast data directory, format 1\n";

/// An open data directory.
pub struct Stores {
    /// The log.
    pub log: Arc<LogStore>,
    /// The state.
    pub state: Arc<StateStore>,
    /// Random identity of this directory, created when it was first opened.
    pub store_id: StoreId,
    /// No vote, entry or state was ever written here.
    pub pristine: bool,
    /// Why this node must not vote. All writes are refused then.
    pub quarantine: Option<Quarantine>,
    /// What the scan after an earlier storage fault has found. The intact rows can be read and written.
    pub damage: Option<VerifyError>,
    /// A log id of the caller. This node must not vote for a candidate whose log ends before it.
    pub vote_floor: Option<Vec<u8>>,
}

/// The directory has lost data that was acknowledged as durable, or was retired.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}; this node must not vote again")]
pub struct Quarantine {
    /// What happened, as text for operators.
    pub what: String,
}

impl Quarantine {
    pub(crate) fn lost(what: &str) -> Self {
        Self { what: format!("this node's data directory has lost acknowledged data ({what})") }
    }
}

/// Why a data directory cannot be opened.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Other users can access it, or this user does not own it.
    #[error("{path} must be owned by this user and not accessible to others; run: {remedy}")]
    Permissions {
        /// The file or directory.
        path: String,
        /// The shell command that fixes it.
        remedy: String,
    },
    /// It belongs to another user, who has to run the node.
    #[error("{path} belongs to another user: run this command as that user, with `sudo -u {user}`")]
    Owner {
        /// The file or directory.
        path: String,
        /// Its owner.
        user: String,
    },
    /// Another process has it open.
    #[error("the data directory is in use by another process")]
    InUse,
    /// It contains other files, or was written by another version.
    #[error("not a data directory of this version: {0}")]
    Foreign(String),
    /// Its content is wrong, or a file is missing.
    #[error(
        "the data directory is corrupt: {0}. If the other nodes have a quorum, replace this node: run \
         `holdfast operator members replace` against one of them. Otherwise keep the directory, and see \
         \"Damaged data\" in docs/operations/disaster-recovery.md"
    )]
    Corrupt(String),
    /// The machine lacks space, memory or file descriptors.
    #[error(
        "cannot open the data directory: {0}. Free some space or raise the limit, and start the node again. \
         Delete nothing in the directory"
    )]
    Exhausted(String),
    /// The operating system returned an error, which says nothing about the data.
    #[error(
        "cannot open the data directory: {0}. Check the disk and its permissions, and start the node again. \
         Delete nothing in the directory"
    )]
    Io(String),
}

impl OpenError {
    /// The error for a fault of the log or the state.
    #[must_use]
    pub fn of(StorageFault(text): StorageFault) -> Self {
        match Cause::of(&text) {
            Cause::Exhausted => Self::Exhausted(text),
            Cause::Io => Self::Io(text),
            Cause::Damage => Self::Corrupt(text),
        }
    }
}

impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        let text = error.to_string();
        match Cause::of(&text) {
            Cause::Exhausted => Self::Exhausted(text),
            Cause::Io | Cause::Damage => Self::Io(text),
        }
    }
}

/// Opens a data directory, or creates it if it is empty. Blocks on the disk.
///
/// # Errors
/// If the directory is foreign, corrupt, in use, or accessible to other users. A directory that has lost data opens
/// in quarantine.
pub fn open(dir: &Path, options: &Options) -> Result<Stores, OpenError> {
    let disk: Arc<dyn Disk> = Arc::new(Local::new(options));
    open_on(&disk, dir, options)
}

/// Like [`open`], but a new directory gets this identity.
pub fn create(dir: &Path, options: &Options, store_id: StoreId) -> Result<Stores, OpenError> {
    let mut local = Local::new(options);
    local.store_id = Some(store_id);
    let disk: Arc<dyn Disk> = Arc::new(local);
    open_on(&disk, dir, options)
}

/// Opens a data directory on any kind of disk. It inspects both databases before it writes to either, and deletes
/// leftovers only after it has found the data complete.
pub(crate) fn open_on(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    options: &Options,
) -> Result<Stores, OpenError> {
    disk.make_or_check_dir(dir)?;
    let lock = disk.lock(&dir.join("LOCK"))?;
    let identity = read_identity(&**disk, dir)?;
    if identity.is_none() {
        check_unused(&**disk, dir)?;
    }
    let store_id = match identity {
        Some(store_id) => store_id,
        None => disk.new_store_id()?,
    };
    for part in ["log", "state", "snapshots"] {
        disk.make_or_check_dir(&dir.join(part))?;
    }
    let faults = Arc::new(Faults::new(lock, Suspicion::of(disk, dir)));
    let is_suspect = faults.suspicion.is_recorded()?;
    let vote_floor = files::read_if_there(&**disk, &dir.join(VOTE_FLOOR_FILE))?;
    let retired = files::read_if_there(&**disk, &dir.join(RETIRED_FILE))?
        .map(|why| Quarantine { what: String::from_utf8_lossy(&why).into_owned() });
    let root = dir.join("state");
    let stored = FoundState::inspect(disk, &root, identity.is_none())?;
    let mut damage = is_suspect.then(|| stored.verify().err()).flatten();
    let path = dir.join(JOURNAL_FILE);
    let room = options.log_journal_bytes;
    let found = find_journal(&**disk, &path, (identity, store_id), room)?;
    let recovered = log::recover(disk, &dir.join("log"), options, found, &faults)?;
    let purged = recovered.log.bounds().purged.map(|purged| purged.index);
    let quarantine = retired.or(recovered.quarantine).or_else(|| state_gap(stored.applied, purged));
    let pristine = recovered.pristine && stored.applied.is_none() && quarantine.is_none();
    let applier = stored.open(match (&quarantine, &damage, identity) {
        (_, _, None) => StateMode::Create,
        (Some(_), _, _) => StateMode::Inspect,
        (None, Some(_), _) => StateMode::Salvage,
        (None, None, _) => StateMode::Write,
    })?;
    let snapshots = SnapshotDir::new(disk, &dir.join("snapshots"));
    if quarantine.is_none() {
        snapshots.remove_complete()?;
        if is_suspect && damage.is_none() {
            damage = finish_scan(&recovered.log, &faults.suspicion)?;
        }
    }
    let state = StateStore::new(disk, &root, &faults, applier, snapshots);
    if identity.is_none() {
        write_identity(&**disk, dir, store_id)?;
    }
    if let Some(why) = &quarantine {
        tracing::error!(%why, "data directory quarantined");
        faults.refuse(why);
    }
    Ok(Stores {
        log: Arc::new(recovered.log),
        state: Arc::new(state),
        store_id,
        pristine,
        quarantine,
        damage,
        vote_floor,
    })
}

/// Reads the log of a suspect directory whose state is intact. Returns the damage, or clears the suspicion.
fn finish_scan(log: &LogStore, suspicion: &Suspicion) -> io::Result<Option<VerifyError>> {
    if let Err(fault) = log.verify() {
        return Ok(Some(fault.into()));
    }
    tracing::info!("the scan found no damage");
    suspicion.clear().map(|()| None)
}

fn find_journal(
    disk: &dyn Disk,
    path: &Path,
    (identity, store_id): (Option<StoreId>, StoreId),
    room: usize,
) -> Result<Found, OpenError> {
    if identity.is_none() {
        let made = Journal::create(disk, path, store_id, room)?;
        let nothing = Kept { synced: Mark::default(), batches: Vec::new(), gap_after: None };
        return Ok(Found::Journal(made, nothing));
    }
    disk.check_private(path)?;
    Journal::load(disk, path, store_id, room).map_err(|error| files::naming(path, &error).into())
}

/// Checks that the log still has every entry that the state has not applied.
fn state_gap(applied: Option<u64>, purged: Option<u64>) -> Option<Quarantine> {
    let purged = purged?;
    let what = match applied {
        Some(applied) if applied >= purged => return None,
        Some(applied) => format!("the state ends at entry {applied}"),
        None => "the state is empty".to_owned(),
    };
    let what = format!("{what} and the log begins after entry {purged}");
    Some(Quarantine::lost(&what))
}

fn read_identity(disk: &dyn Disk, dir: &Path) -> Result<Option<StoreId>, OpenError> {
    let path = dir.join(IDENTITY_FILE);
    disk.check_private(&path)?;
    let Some(content) = files::read_if_there(disk, &path)? else {
        return Ok(None);
    };
    std::str::from_utf8(&content)
        .ok()
        .and_then(|text| text.strip_prefix(IDENTITY_HEAD)?.trim_end().parse().ok())
        .map(Some)
        .ok_or_else(|| OpenError::Foreign("store-id has an unknown format".to_owned()))
}

fn write_identity(disk: &dyn Disk, dir: &Path, store_id: StoreId) -> io::Result<()> {
    let content = format!("{IDENTITY_HEAD}{store_id}\n");
    files::replace_file(disk, &dir.join(IDENTITY_FILE), content.as_bytes())
}

/// A directory without `store-id` must be empty or left over from an interrupted creation.
fn check_unused(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    const OURS: [&str; 6] = ["LOCK", "log", "state", "snapshots", JOURNAL_FILE, "store-id.new"];
    for entry in disk.list(dir)? {
        if !OURS.contains(&entry.name.as_str()) {
            let text = "it contains other files and no store-id".to_owned();
            return Err(OpenError::Foreign(text));
        }
    }
    // The subdirectories may exist, but the journal shows that nothing was written to them.
    if Journal::is_used(disk, &dir.join(JOURNAL_FILE))? {
        let text = "it has been used, but its store-id is missing".to_owned();
        return Err(OpenError::Foreign(text));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_operating_system_are_not_corruption() {
        let of = |text: &str| OpenError::of(StorageFault(format!("opening the log: {text}")));
        // ENOSPC, EDQUOT, EFBIG, EMFILE, ENFILE and ENOMEM.
        for code in [28, 122, 27, 24, 23, 12] {
            let error = of(&format!("IO error: {}", io::Error::from_raw_os_error(code)));
            assert!(matches!(error, OpenError::Exhausted(_)), "{error}");
        }
        for text in [
            "IO error: While pread: 000008.sst: Stale file handle",
            "Corruption: IO error: Input/output error. The file MANIFEST-000005 may be corrupted",
            "current: Permission denied (os error 13)",
            "Invalid argument: Direct I/O is not supported by the specified DB.",
            "Failed to create RocksDB directory: `Os { code: 17, kind: AlreadyExists }`.",
        ] {
            assert!(matches!(of(text), OpenError::Io(_)), "{text}");
        }
        for text in ["Corruption: bad checksum", "IO error: No such file"] {
            assert!(matches!(of(text), OpenError::Corrupt(_)), "{text}");
        }
    }
}
