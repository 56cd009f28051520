//! Key-value load on any system: writes, linearizable reads and a mix of both, by many clients at once.

use crate::load;
use crate::report::{Latency, progress};
use crate::usage::Usage;
use futures::{StreamExt as _, stream};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// Writes at the same time, to fill a store.
const FILLERS: usize = 128;
/// Sizes of values in bytes.
const SIZES: [usize; 2] = [256, 4096];
/// Numbers of clients with small values.
const CLIENTS: [usize; 4] = [1, 16, 64, 256];
/// Number of clients with large values.
const CLIENTS_LARGE: [usize; 1] = [64];

/// What a store gets to write.
#[derive(Clone, Copy)]
pub(crate) struct Data {
    pub(crate) keys: u64,
    /// Number of small values that are written before the first phase, if that is more than one for each key.
    first_writes: u64,
    /// Number of writes for which a phase with many clients and small values is extended.
    phase_writes: u64,
}

impl Data {
    /// Eleven versions of each key: every further write drops an old version and an old outcome of a transaction. A phase
    /// includes several flushes and a compaction.
    pub(crate) const STEADY: Self = Self {
        keys: 10_000,
        first_writes: 110_000,
        phase_writes: 60_000,
    };
    /// Vault would take too long for that. This favors it.
    pub(crate) const FOR_VAULT: Self = Self {
        keys: 2_000,
        first_writes: 0,
        phase_writes: 0,
    };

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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Write,
    Read,
    /// One write for nine reads.
    Mixed,
}

/// One load phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Phase {
    pub(crate) kind: Kind,
    pub(crate) clients: usize,
    pub(crate) bytes: usize,
}

impl Phase {
    pub(crate) const fn has_small_values(self) -> bool {
        self.bytes == SIZES[0]
    }
}

/// All phases. With `clients`, each has that number of clients.
pub(crate) fn phases(clients: Option<usize>) -> Vec<Phase> {
    let mut phases = Vec::new();
    for bytes in SIZES {
        let counts = match &clients {
            Some(count) => std::slice::from_ref(count),
            None if bytes == SIZES[0] => &CLIENTS[..],
            None => &CLIENTS_LARGE,
        };
        for count in counts {
            for kind in [Kind::Write, Kind::Read, Kind::Mixed] {
                phases.push(Phase {
                    kind,
                    clients: *count,
                    bytes,
                });
            }
        }
    }
    phases
}

/// A store under load.
pub(crate) struct Loaded<S> {
    name: &'static str,
    pub(crate) store: S,
    span: Duration,
    data: Data,
    /// Size of the values that it has.
    bytes: usize,
}

impl<S: Store> Loaded<S> {
    pub(crate) const fn new(name: &'static str, store: S, span: Duration, data: Data) -> Self {
        Self {
            name,
            store,
            span,
            data,
            bytes: 0,
        }
    }

    pub(crate) async fn run(&mut self, phase: Phase) -> anyhow::Result<Latency> {
        let keys = self.data.keys.max(1);
        if self.bytes != phase.bytes {
            let versions = if phase.has_small_values() {
                self.data.first_writes
            } else {
                0
            };
            self.fill(phase.bytes, keys, versions.max(keys)).await?;
            self.bytes = phase.bytes;
        }
        let is_extended = phase.kind == Kind::Write
            && phase.has_small_values()
            && phase.clients >= CLIENTS_LARGE[0];
        let requests = if is_extended {
            self.data.phase_writes
        } else {
            0
        };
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
            "{}, {:?}, {} clients, {} bytes: {:.0}/s",
            self.name, phase.kind, phase.clients, phase.bytes, latency.per_second
        ));
        Ok(latency)
    }

    /// Writes the keys in turn.
    async fn fill(&self, bytes: usize, keys: u64, writes: u64) -> anyhow::Result<()> {
        let values = Values::new(bytes);
        let write = async |number: u64| {
            if number.is_multiple_of(20_000) {
                progress(&format!(
                    "{}, writing {number} of {writes} values",
                    self.name
                ));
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
        let text: String = std::iter::repeat_with(fastrand::alphanumeric)
            .take(bytes * 1024)
            .collect();
        let text = text.into();
        Self { text, bytes }
    }

    fn next(&self) -> &str {
        let start = fastrand::usize(..self.text.len() - self.bytes);
        &self.text[start..start + self.bytes]
    }
}
