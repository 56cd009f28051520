//! The second pass: converts the snapshot on a thread, and hands over the changed items in batches.

use super::plan::Plan;
use super::send::{BATCH_BYTES, BATCH_ITEMS, Id, Line};
use holdfast_migrate::{Error, Item, Options, Remark, Sink, Snapshot};
use serde_json::json;
use std::collections::BTreeMap;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::JoinHandle;

/// Maximum number of batches of a migration that wait to be sent.
const WAITING_BATCHES_MAX: usize = 2;

type Converting = JoinHandle<Result<(), Error>>;

/// The conversion stops when the receiver is dropped.
pub(super) fn start(
    snapshot: Snapshot,
    options: Options,
    plan: Plan,
) -> (Receiver<Vec<Line>>, Converting) {
    let (sender, receiver) = channel(WAITING_BATCHES_MAX);
    let converting = tokio::task::spawn_blocking(move || {
        let mut batches = Batches {
            snapshot: &snapshot,
            plan,
            mounts: BTreeMap::new(),
            batch: Vec::new(),
            bytes: 0,
            sender,
        };
        snapshot.convert(&options, &mut batches)?;
        batches.flush()
    });
    (receiver, converting)
}

struct Batches<'a> {
    snapshot: &'a Snapshot,
    plan: Plan,
    /// The digest of each mount's own item, and whether it has changed.
    mounts: BTreeMap<String, (String, bool)>,
    batch: Vec<Line>,
    bytes: usize,
    sender: Sender<Vec<Line>>,
}

impl Batches<'_> {
    fn flush(&mut self) -> Result<(), Error> {
        self.bytes = 0;
        self.sender.blocking_send(std::mem::take(&mut self.batch)).map_err(|_| Error::Stopped)
    }
}

impl Sink for Batches<'_> {
    fn item(&mut self, item: Item) -> Result<(), Error> {
        let id = Id::of(&item);
        let Some(planned) = self.plan.take(&id.hash(self.snapshot)) else {
            return Ok(());
        };
        let digest = hex::encode(planned.digest);
        if let Some(path) = id.described_mount() {
            self.mounts.insert(path, (digest.clone(), planned.is_changed));
        }
        let mount = self.mounts.get(&id.place());
        // A mount that has changed may be a new one, or of another kind. The server skips the items that it has.
        let is_sent = planned.is_changed || mount.is_some_and(|(_, is_changed)| *is_changed);
        if !is_sent {
            return Ok(());
        }
        let mut fields = json!({
            "digest": digest,
            "mount_digest": mount.map_or("", |(digest, _)| digest.as_str()),
        });
        fields["data"] = item.data;
        let mut line = Line::new(id, item.label.to_owned(), fields);
        (line.is_known, line.refusal) = (planned.is_known, planned.refusal);
        self.bytes += line.text.len();
        self.batch.push(line);
        if self.batch.len() >= BATCH_ITEMS || self.bytes >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    // The first pass has reported these.
    fn omit(&mut self, _: Remark) {}

    fn note(&mut self, _: Remark) {}
}
