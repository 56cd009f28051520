//! The metadata record of a secret, and the management of its versions.

use super::authors::{Author, Authors};
use holdfast_contract::{Appended, FormatGate, MountTxn, Stored};
use serde::{Deserialize, Serialize};

/// Number of versions to keep if neither the mount nor the secret has a setting.
pub const MAX_VERSIONS_DEFAULT: u32 = 10;
/// Maximum number of versions that a KV v2 secret keeps, even if `max_versions` is higher. A write
/// beyond it is refused, because one record lists all versions.
pub const VERSIONS_MAX: usize = 50_000;
/// Maximum number of old versions that one write to a KV v2 secret removes after `max_versions` was
/// lowered. The following writes remove the others.
pub(super) const REMOVED_AT_ONCE_MAX: usize = 1_024;

const _: () = assert!(
    REMOVED_AT_ONCE_MAX < holdfast_types::limits::TXN_WRITES_MAX / 2,
    "removing versions must fit into a transaction"
);

/// The metadata of a secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct SecretRecord {
    pub created_ms: u64,
    /// Time of the latest write; initially the time of creation.
    pub updated_ms: u64,
    /// Number of the latest version, 0 if there is none.
    pub current: u64,
    /// Number of the oldest version, 0 until the limit of versions is first reached.
    pub oldest: u64,
    /// The latest versions up to `current`, without gaps.
    versions: Vec<VersionRecord>,
    /// Number of versions to keep, 0 = the mount's setting.
    pub max_versions: u32,
    pub cas_required: bool,
    /// Time after which versions are deleted in nanoseconds, 0 = the mount's setting.
    pub delete_after_ns: u64,
    pub custom_metadata: Vec<(String, String)>,
    /// Number of metadata changes.
    pub metadata_version: u64,
    pub metadata_cas_required: bool,
    /// What wrote the record. Subscribers learn it from here.
    pub written_by: WrittenBy,
    pub(super) authors: Option<Authors>,
}

impl Stored for SecretRecord {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::KV_AUTHORS, members: &["authors"] }];

    /// A record of version 1 may end before [`SecretRecord::written_by`], which was appended
    /// without a new version. The added zero decodes as [`WrittenBy::Unknown`].
    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        (version == Self::VERSION)
            .then(|| postcard::from_bytes(&[bytes, &[0]].concat()).ok())
            .flatten()
    }
}

/// The operation that wrote a secret's record. The positions are stored: never reuse one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WrittenBy {
    #[default]
    Unknown,
    DataWrite,
    DataPatch,
    DataDelete,
    Delete,
    Undelete,
    Destroy,
    MetadataWrite,
    MetadataPatch,
}

/// The metadata of a version.
#[derive(Clone, Serialize, Deserialize)]
pub struct VersionRecord {
    pub created_ms: u64,
    pub deletion: Deletion,
    /// The value was permanently deleted.
    pub destroyed: bool,
}

/// Whether and when a version is deleted. Deleted versions can be restored.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deletion {
    /// Not deleted.
    Never,
    /// Deleted when the replicated clock reaches this time.
    At(u64),
    /// Deleted by a client at this time. The time is not compared with the replicated clock, which may be slightly
    /// behind the clock of the node that deleted the version.
    Done(u64),
}

impl Deletion {
    pub(super) const fn shown_ms(self) -> Option<u64> {
        match self {
            Self::Never => None,
            Self::At(ms) | Self::Done(ms) => Some(ms),
        }
    }
}

impl VersionRecord {
    pub const fn is_deleted(&self, now_ms: u64) -> bool {
        match self.deletion {
            Deletion::Never => false,
            Deletion::At(ms) => ms <= now_ms,
            Deletion::Done(_) => true,
        }
    }

    /// Whether the version is neither deleted nor destroyed.
    pub const fn is_readable(&self, now_ms: u64) -> bool {
        !self.destroyed && !self.is_deleted(now_ms)
    }

    /// Like [`Self::is_readable`] at the transaction's time, on which a read then depends only if a deletion is due.
    pub(super) fn is_readable_in(&self, txn: &MountTxn<'_>) -> bool {
        let is_deleted = match self.deletion {
            Deletion::Never => false,
            Deletion::At(ms) => txn.has_passed(ms),
            Deletion::Done(_) => true,
        };
        !self.destroyed && !is_deleted
    }
}

impl SecretRecord {
    pub const fn new(now_ms: u64) -> Self {
        Self {
            created_ms: now_ms,
            updated_ms: now_ms,
            current: 0,
            oldest: 0,
            versions: Vec::new(),
            max_versions: 0,
            cas_required: false,
            delete_after_ns: 0,
            custom_metadata: Vec::new(),
            metadata_version: 0,
            metadata_cas_required: false,
            written_by: WrittenBy::Unknown,
            authors: None,
        }
    }

    /// The metadata of a secret that was written before its mount was upgraded.
    pub fn inherited(upgraded_ms: u64) -> Self {
        let mut secret = Self::new(upgraded_ms);
        secret.add(upgraded_ms, Deletion::Never, 1);
        secret.note_creator(Some(Author::upgrade()));
        secret
    }

    /// Replaces the versions, of which the last one has the number `current`.
    pub fn set_versions(&mut self, current: u64, versions: Vec<VersionRecord>) {
        (self.current, self.versions) = (current, versions);
    }

    /// Whether an import wrote the record last. Requests name their operation, and the releases
    /// that did not had no authors.
    pub(super) fn is_imported(&self) -> bool {
        self.written_by == WrittenBy::Unknown && self.authors.is_some()
    }

    /// Records the author of the version that was just added.
    pub fn note_creator(&mut self, author: Option<Author>) {
        let (number, first) = (self.current, self.first());
        if author.is_some() || self.authors.is_some() {
            let authors = self.authors.get_or_insert_default();
            authors.create(number, author, first);
        }
    }

    /// Records who deleted or restored a version.
    pub fn note_deleter(&mut self, number: u64, author: Option<Author>) {
        if author.is_some() || self.authors.is_some() {
            self.authors.get_or_insert_default().delete(number, author);
        }
    }

    /// The number of versions in the list.
    pub const fn count(&self) -> usize {
        self.versions.len()
    }

    /// Number of the first version in the list.
    fn first(&self) -> u64 {
        self.current + 1 - self.versions.len() as u64
    }

    /// The versions with their numbers.
    pub fn versions(&self) -> impl Iterator<Item = (u64, &VersionRecord)> {
        (self.first()..).zip(&self.versions)
    }

    /// The numbers of the versions that have a value.
    pub fn with_value(&self) -> impl Iterator<Item = u64> {
        let kept = self.versions().filter(|(_, version)| !version.destroyed);
        kept.map(|(number, _)| number)
    }

    /// Forgets all versions but the current one, which keeps its number.
    pub fn keep_current(&mut self) {
        if self.versions.len() > 1 {
            self.versions.drain(..self.versions.len() - 1);
            self.oldest = self.current;
        }
    }

    /// Has all values deleted at a time, unless that happens earlier. Returns whether this changed any.
    pub fn delete_by(&mut self, limit_ms: u64) -> bool {
        let mut has_changed = false;
        for version in &mut self.versions {
            let is_later = match version.deletion {
                Deletion::Never => true,
                Deletion::At(ms) => ms > limit_ms,
                Deletion::Done(_) => false,
            };
            if is_later && !version.destroyed {
                version.deletion = Deletion::At(limit_ms);
                has_changed = true;
            }
        }
        has_changed
    }

    pub fn version(&self, number: u64) -> Option<&VersionRecord> {
        let at = number.checked_sub(self.first())?;
        self.versions.get(usize::try_from(at).ok()?)
    }

    pub(super) fn version_mut(&mut self, number: u64) -> Option<&mut VersionRecord> {
        let at = number.checked_sub(self.first())?;
        self.versions.get_mut(usize::try_from(at).ok()?)
    }

    /// Adds a version and removes the oldest ones beyond `keep`. Returns the numbers of removed versions whose values
    /// exist.
    pub fn add(&mut self, created_ms: u64, deletion: Deletion, keep: u32) -> Vec<u64> {
        self.current += 1;
        self.updated_ms = created_ms;
        self.versions.push(VersionRecord { created_ms, deletion, destroyed: false });
        let keep = u64::from(keep.max(1));
        if self.current - self.oldest < keep {
            return Vec::new();
        }
        let first = self.first();
        self.oldest = (self.current - keep + 1).min(first + REMOVED_AT_ONCE_MAX as u64);
        let drop = usize::try_from(self.oldest.saturating_sub(first)).unwrap_or(usize::MAX);
        let dropped = self.versions.drain(..drop.min(self.versions.len()));
        (first..)
            .zip(dropped)
            .filter(|(_, gone)| !gone.destroyed)
            .map(|(number, _)| number)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(secret: &SecretRecord) -> Vec<u64> {
        secret.versions().map(|(number, _)| number).collect()
    }

    #[test]
    fn oldest_versions_beyond_limit_are_removed() {
        let mut secret = SecretRecord::new(0);
        for version in 1..=3 {
            assert!(secret.add(version, Deletion::Never, 3).is_empty());
        }
        assert_eq!((secret.current, secret.oldest), (3, 1));
        assert_eq!(secret.add(4, Deletion::Never, 3), [1]);
        assert_eq!((numbers(&secret), secret.oldest), (vec![2, 3, 4], 2));
        secret.version_mut(3).unwrap().destroyed = true;
        assert_eq!(secret.add(5, Deletion::Never, 1), [2, 4]);
        assert_eq!((numbers(&secret), secret.oldest), (vec![5], 5));
        assert!(secret.version(4).is_none() && secret.version(6).is_none());
        assert!(secret.add(6, Deletion::Never, 3).is_empty());
        assert_eq!(numbers(&secret), [5, 6]);
    }

    #[test]
    fn record_of_an_earlier_release_is_read() {
        let mut secret = SecretRecord::new(7);
        secret.written_by = WrittenBy::Destroy;
        let bytes = postcard::to_vec(&secret).unwrap();
        let read = |bytes| SecretRecord::decode(2, bytes).unwrap().written_by;
        assert_eq!(read(&bytes), WrittenBy::Destroy);
        // The barrier adds the zero for `authors`.
        let oldest = [&bytes[..bytes.len() - 2], &[0]].concat();
        assert_eq!(read(&oldest), WrittenBy::Unknown);
    }

    #[test]
    fn lowered_limit_is_reached_in_steps() {
        let mut secret = SecretRecord::new(0);
        for _ in 0..1_500 {
            secret.add(0, Deletion::Never, 5_000);
        }
        assert_eq!(secret.add(0, Deletion::Never, 2).len(), 1_024);
        assert_eq!((secret.oldest, secret.count()), (1_025, 477));
        assert_eq!(secret.add(0, Deletion::Never, 2).len(), 476);
        assert_eq!(numbers(&secret), [1_501, 1_502]);
    }

    #[test]
    fn most_versions_fit_into_a_record() {
        let now_ms = 4_000_000_000_000;
        let mut secret = SecretRecord::new(now_ms);
        for _ in 0..VERSIONS_MAX {
            secret.add(now_ms, Deletion::Done(now_ms), u32::MAX);
        }
        let bytes = postcard::to_vec(&secret).unwrap().len();
        assert!(bytes < holdfast_types::limits::RECORD_PLAINTEXT_BYTES_MAX * 3 / 4);
    }

    #[test]
    fn deletion_by_client_ignores_the_clock() {
        let version = |deletion| VersionRecord { created_ms: 5, deletion, destroyed: false };
        assert!(version(Deletion::Never).is_readable(u64::MAX));
        assert!(version(Deletion::At(10)).is_readable(9));
        assert!(!version(Deletion::At(10)).is_readable(10));
        assert!(!version(Deletion::Done(10)).is_readable(0));
    }
}
