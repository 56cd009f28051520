//! Key-value load on any system: writes, linearizable reads and a mix of both, by many clients at once.

use crate::load;
use crate::report::{Latency, progress};
use crate::usage::Usage;
use futures::{StreamExt as _, stream};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Writes at the same time, to fill a store.
const FILLERS: usize = 128;
/// Sizes of values in bytes.
const SIZES: [usize; 2] = [256, 4096];
/// Numbers of clients with small values. Other phases have the second.
const CLIENTS: [usize; 3] = [1, 64, 256];

/// What a store gets to write.
#[derive(Clone, Copy)]
pub(crate) struct Data {
    pub(crate) keys: u64,
    /// Number of small values that are written before the first phase, if that is more than one for each key.
    first_writes: u64,
    /// Number of writes for which the usual phase is extended.
    phase_writes: u64,
}

impl Data {
    /// Eleven versions of each key: every further write drops an old version and an old outcome of a transaction. A phase
    /// includes several flushes and a compaction.
    pub(crate) const STEADY: Self =
        Self { keys: 10_000, first_writes: 110_000, phase_writes: 60_000 };
    /// Vault would take too long for that. This favors it.
    pub(crate) const FOR_VAULT: Self = Self { keys: 2_000, first_writes: 0, phase_writes: 0 };

    pub(crate) const fn with_keys(self, keys: u64) -> Self {
        Self { keys, ..self }
    }
}

/// A cluster that stores values.
pub(crate) trait Store: Clone + Send + Sync + 'static {
    /// Writes a value, through the node that this client uses. Returns whether it was acknowledged.
    fn write(&self, client: usize, key: u64, value: &str) -> impl Future<Output = bool> + Send;

    /// Reads the latest value.
    fn read(&self, client: usize, key: u64) -> impl Future<Output = bool> + Send;

    /// The processes of all nodes.
    fn processes(&self) -> Vec<u32>;
}

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Write,
    Read,
    /// One write for nine reads.
    Mixed,
}

/// One load phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Phase {
    pub(crate) kind: Kind,
    pub(crate) clients: usize,
    pub(crate) bytes: usize,
    pub(crate) is_audited: bool,
}

impl Phase {
    pub(crate) const fn usual(kind: Kind) -> Self {
        Self { kind, clients: CLIENTS[1], bytes: SIZES[0], is_audited: false }
    }

    pub(crate) const fn has_small_values(self) -> bool {
        self.bytes == SIZES[0]
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.clients == 1 { "" } else { "s" };
        write!(out, "{:?}, {} client{plural}", self.kind, self.clients)?;
        if !self.has_small_values() {
            write!(out, ", {} KiB", self.bytes / 1024)?;
        }
        out.write_str(if self.is_audited { ", audited" } else { "" })
    }
}

/// All phases. With `only`, each has that number of clients.
pub(crate) fn phases(only: Option<usize>) -> Vec<Phase> {
    let usual = |kind| Phase { clients: only.unwrap_or(CLIENTS[1]), ..Phase::usual(kind) };
    let (both, mut phases) = ([Kind::Read, Kind::Write].map(usual), Vec::new());
    for phase in both {
        phases.extend(CLIENTS.map(|count| Phase { clients: only.unwrap_or(count), ..phase }));
    }
    phases.dedup();
    phases.push(usual(Kind::Mixed));
    phases.extend(both.map(|phase| Phase { is_audited: true, ..phase }));
    phases.extend(both.map(|phase| Phase { bytes: SIZES[1], ..phase }));
    phases
}

/// A store under load.
pub(crate) struct Loaded<S> {
    pub(crate) name: &'static str,
    pub(crate) store: S,
    span: Duration,
    data: Data,
    /// Size of the values that it has.
    bytes: usize,
}

impl<S: Store> Loaded<S> {
    pub(crate) const fn new(name: &'static str, store: S, span: Duration, data: Data) -> Self {
        Self { name, store, span, data, bytes: 0 }
    }

    /// Gives the store the values that a phase needs.
    pub(crate) async fn prepare(&mut self, phase: Phase) -> anyhow::Result<()> {
        let keys = self.data.keys.max(1);
        if self.bytes != phase.bytes {
            let versions = if phase.has_small_values() { self.data.first_writes } else { 0 };
            self.fill(phase.bytes, keys, versions.max(keys)).await?;
            self.bytes = phase.bytes;
        }
        Ok(())
    }

    pub(crate) async fn run(&mut self, phase: Phase) -> anyhow::Result<Latency> {
        self.prepare(phase).await?;
        let keys = self.data.keys.max(1);
        let is_extended = phase == Phase::usual(Kind::Write);
        let requests = if is_extended { self.data.phase_writes } else { 0 };
        let (shared, values) = (self.store.clone(), Values::new(phase.bytes));
        let before = Usage::now(&self.store.processes());
        let mut latency =
            load::run_at_least(phase.clients, self.span, requests, move |client, n| {
                let (store, values) = (shared.clone(), values.clone());
                async move {
                    let writes = match phase.kind {
                        Kind::Write => true,
                        Kind::Read => false,
                        Kind::Mixed => fastrand::u8(..10) == 0,
                    };
                    // The counter goes through all keys, in a scattered order.
                    let key = n.wrapping_mul(7919) % keys;
                    if writes {
                        store.write(client, key, values.next()).await
                    } else {
                        store.read(client, key).await
                    }
                }
            })
            .await;
        latency.usage = Usage::now(&self.store.processes()).per_request(before, latency.requests);
        progress(&format!(
            "{}: {phase}: {:.0}/s, {} failed",
            self.name, latency.per_second, latency.failed
        ));
        Ok(latency)
    }

    /// Writes the keys in turn.
    async fn fill(&self, bytes: usize, keys: u64, writes: u64) -> anyhow::Result<()> {
        let values = Values::new(bytes);
        let write = async |number: u64| {
            if number.is_multiple_of(20_000) {
                progress(&format!("{}, writing {number} of {writes} values", self.name));
            }
            let client = usize::try_from(number).unwrap_or(0);
            for _ in 0..10 {
                if self.store.write(client, number % keys, values.next()).await {
                    return true;
                }
            }
            false
        };
        let written = stream::iter(0..writes).map(write).buffer_unordered(FILLERS);
        let all = written.all(std::future::ready).await;
        anyhow::ensure!(all, "{} does not accept writes", self.name);
        Ok(())
    }
}

/// Random values, so that no system gains from compressing them: parts of one text.
#[derive(Clone)]
struct Values {
    text: Arc<str>,
    bytes: usize,
}

impl Values {
    fn new(bytes: usize) -> Self {
        let text: String =
            std::iter::repeat_with(fastrand::alphanumeric).take(bytes * 1024).collect();
        let text = text.into();
        Self { text, bytes }
    }

    fn next(&self) -> &str {
        let start = fastrand::usize(..self.text.len() - self.bytes);
        &self.text[start..start + self.bytes]
    }
}
