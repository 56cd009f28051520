//! The first pass: finds the items that differ from the server's ledger, and those that the source has deleted.

use super::failed;
use super::progress::Progress;
use super::report::Report;
use super::send::{Id, Line, retried};
use crate::failure::Failure;
use crate::response::data_of;
use crate::session::Session;
use holdfast_client::Request;
use holdfast_migrate::{Error, Item, Options, Remark, Sink, Snapshot};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Maximum size in bytes of one item of a migration, as JSON.
const ITEM_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The items of a snapshot, by the hash of their IDs.
#[derive(Default)]
pub(super) struct Plan(BTreeMap<[u8; 16], Planned>);

pub(super) struct Planned {
    pub(super) digest: [u8; 16],
    pub(super) is_changed: bool,
}

/// An entry of the server's ledger.
#[derive(Deserialize)]
struct Known {
    namespace: String,
    mount: String,
    import: String,
    key: String,
    label: String,
    digest: String,
    order: (u64, u32),
}

impl Plan {
    /// The report gets the remarks, and counts all items as unchanged.
    pub(super) fn of(
        snapshot: &Snapshot,
        options: Options,
        report: &mut Report,
    ) -> Result<Self, Failure> {
        let mut digests = Digests {
            snapshot,
            plan: Self::default(),
            report,
            progress: Progress::new("items converted", None),
        };
        snapshot.convert(options, &mut digests).map_err(failed)?;
        Ok(digests.plan)
    }

    /// Reads the ledger. Returns the removals, each before those of the items that it depends on.
    ///
    /// With `overwrite`, all items count as changed: only the server knows which ones have changed there.
    pub(super) async fn compare(
        &mut self,
        session: &Session,
        snapshot: &Snapshot,
        overwrite: bool,
    ) -> Result<Vec<Line>, Failure> {
        let mut progress = Progress::new("items compared", None);
        let mut removals = Vec::new();
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let request = |_| Request::get("sys/migration/ledger").query("after", cursor.as_str());
            let page = data_of(&retried(session, request).await?);
            for line in page["entries"].as_str().unwrap_or_default().lines() {
                let known: Known = serde_json::from_str(line)
                    .map_err(|_| Failure::local("the server's ledger has an unknown form"))?;
                let id = Id {
                    namespace: known.namespace,
                    mount: known.mount,
                    import: known.import,
                    key: known.key,
                };
                match self.0.get_mut(&id.hash(snapshot)) {
                    Some(item) => {
                        item.is_changed = overwrite || known.digest != hex::encode(item.digest);
                    }
                    None => removals.push((known.order, Line::removal(id, known.label))),
                }
                progress.add(1);
            }
            after = page["next"].as_str().map(str::to_owned);
        }
        removals.sort_unstable_by_key(|(order, _)| *order);
        Ok(removals.into_iter().rev().map(|(_, line)| line).collect())
    }

    pub(super) fn changed(&self) -> usize {
        self.0.values().filter(|item| item.is_changed).count()
    }

    /// `None` for an item that was left out or taken before.
    pub(super) fn take(&mut self, hash: &[u8; 16]) -> Option<Planned> {
        self.0.remove(hash)
    }
}

struct Digests<'a> {
    snapshot: &'a Snapshot,
    plan: Plan,
    report: &'a mut Report,
    progress: Progress,
}

impl Sink for Digests<'_> {
    fn item(&mut self, item: Item) -> Result<(), Error> {
        let (id, data) = (Id::of(&item), item.data.to_string());
        match self.plan.0.entry(id.hash(self.snapshot)) {
            _ if data.len() > ITEM_BYTES_MAX => {
                let remark = id.remark(item.label, "it is too large");
                self.report.omitted.push(remark);
            }
            Entry::Occupied(_) => {
                let remark = id.remark(item.label, "another record has the same name");
                self.report.omitted.push(remark);
            }
            Entry::Vacant(free) => {
                free.insert(Planned {
                    digest: self.snapshot.digest(data.as_bytes()),
                    is_changed: true,
                });
                self.report.count(item.label).unchanged += 1;
            }
        }
        self.progress.add(1);
        Ok(())
    }

    fn omit(&mut self, omission: Remark) {
        self.report.omitted.push(omission);
    }

    fn note(&mut self, note: Remark) {
        self.report.notes.push(note);
    }
}
