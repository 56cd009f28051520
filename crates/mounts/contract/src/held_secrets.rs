//! The secrets that a mount holds, so that `sys/incident/theft` can tell which ones predate a theft.

use crate::{Context, Refusal};
use holdfast_barrier::{ScanGuard, Stored};
use holdfast_wire::theft::Remedy;
pub use holdfast_wire::theft::StolenKind;
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// Number of records in one page.
pub const PAGE: usize = 100;
/// Maximum number of values in one page.
pub const PAGE_VALUES_MAX: usize = 2_000;

/// Describes the next page of a mount's secrets of one sort.
pub type ListHeld = fn(&mut Context<'_>, &mut HeldScan) -> Result<Vec<HeldSecret>, Refusal>;

/// The position of a [`ListHeld`]. It is called again while a cursor is not empty.
#[derive(Clone, Default)]
pub struct HeldScan {
    pub cursor: Vec<u8>,
    /// For the records that belong to the one after `cursor`.
    pub inner: Vec<u8>,
    /// The cut-off for stored secrets, in cluster time.
    pub cut_off_ms: u64,
}

/// How to tell whether a secret predates a cut-off.
#[derive(Clone)]
pub enum HeldSince {
    /// By the cluster time at which its oldest valid value appeared; 0 if that is unknown.
    Time(u64),
    /// By whether any of these values existed at the cut-off. Only their salted hashes are stored.
    Values(Vec<Zeroizing<Vec<u8>>>),
}

/// A secret that a mount holds. Has no `Debug`, because it can contain the secret.
#[derive(Clone)]
pub struct HeldSecret {
    pub kind: StolenKind,
    /// Like the path of the remedy, it is relative to the mount.
    pub path: String,
    pub since: HeldSince,
    pub note: String,
    pub remedy: Option<Remedy>,
}

impl HeldSecret {
    /// A secret whose record tells its age.
    pub fn since(kind: StolenKind, path: impl Into<String>, time_ms: u64) -> Self {
        Self {
            kind,
            path: path.into(),
            since: HeldSince::Time(time_ms),
            note: String::new(),
            remedy: None,
        }
    }

    /// A secret that is known by its values. Empty ones do not count.
    pub fn of<V: AsRef<[u8]>>(
        kind: StolenKind,
        path: impl Into<String>,
        values: impl IntoIterator<Item = V>,
    ) -> Self {
        let values = values.into_iter().map(|value| Zeroizing::new(value.as_ref().to_vec()));
        Self {
            since: HeldSince::Values(values.filter(|value| !value.is_empty()).collect()),
            ..Self::since(kind, path, 0)
        }
    }

    /// The credential with which a mount reaches another system.
    pub fn connection<V: AsRef<[u8]>>(
        path: impl Into<String>,
        values: impl IntoIterator<Item = V>,
    ) -> Self {
        Self::of(StolenKind::Connections, path, values)
    }

    /// How many records it takes at most to mark it.
    #[must_use]
    pub fn weight(&self) -> usize {
        match &self.since {
            HeldSince::Time(_) => 1,
            HeldSince::Values(values) => values.len(),
        }
    }

    #[must_use]
    pub fn note(mut self, note: impl Into<String>) -> Self {
        self.note = note.into();
        self
    }

    /// Names the write without fields that replaces it.
    #[must_use]
    pub fn rotated_by(self, path: impl Into<String>) -> Self {
        self.ended_by(path, json!({}))
    }

    /// Names the write that replaces or revokes it.
    #[must_use]
    pub fn ended_by(mut self, path: impl Into<String>, fields: Json) -> Self {
        self.remedy = Some(Remedy { path: path.into(), is_deletion: false, fields });
        self
    }
}

impl HeldScan {
    /// The next records at or below a folder of the mount, each with its path within the folder.
    pub fn records<T: Stored>(
        &mut self,
        ctx: &mut Context<'_>,
        folder: &str,
    ) -> Result<Vec<(String, T)>, Refusal> {
        self.records_up_to(ctx, folder, PAGE)
    }

    /// Like [`Self::records`], for those that have many values.
    pub fn records_up_to<T: Stored>(
        &mut self,
        ctx: &mut Context<'_>,
        folder: &str,
        limit: usize,
    ) -> Result<Vec<(String, T)>, Refusal> {
        let name = ctx.root().with_all(folder.split('/'));
        let page =
            ctx.txn.read_paths_below(&name, &mut self.cursor, limit, ScanGuard::PointInTime)?;
        if page.len() < limit {
            self.cursor.clear();
        }
        Ok(page.into_iter().map(|(path, record)| (path.join("/"), record)).collect())
    }

    /// Describes the next [`Self::records`].
    pub fn describe<T: Stored>(
        &mut self,
        ctx: &mut Context<'_>,
        folder: &str,
        describe: impl Fn(&str, &T) -> HeldSecret,
    ) -> Result<Vec<HeldSecret>, Refusal> {
        let records = self.records(ctx, folder)?;
        Ok(records.iter().map(|(path, record)| describe(path, record)).collect())
    }
}
