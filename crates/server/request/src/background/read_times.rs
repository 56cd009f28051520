//! Last read times of secrets. Each node collects them in memory and writes them in batches, so
//! that reads cost no writes. Answers are therefore up to [`INTERVAL`] old.

use holdfast_barrier::{CommitError, Freshness, Name};
use holdfast_contract::{LastRead, Refusal, SecretRead};
use holdfast_core::Core;
use holdfast_core::transactions::DEADLINE;
use holdfast_types::limits::TXN_ATTEMPTS_MAX;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;

/// Time between writes.
const INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Maximum number of secrets whose last read time a node buffers between two writes. Reads of
/// further secrets are not recorded.
const SECRETS_MAX: usize = 10_000;
/// Maximum number of times in one transaction.
const WRITTEN_AT_ONCE: usize = 100;

/// The last reads since the last write, by the name of the record for the time.
#[derive(Default)]
pub(crate) struct ReadTimes(Mutex<HashMap<Name, SecretRead>>);

impl ReadTimes {
    pub(crate) fn add(&self, read: SecretRead) {
        let mut reads = self.0.lock();
        if let Some(known) = reads.get_mut(&*read.time) {
            *known = read;
        } else if reads.len() < SECRETS_MAX {
            reads.insert(Name::clone(&read.time), read);
        }
    }

    /// Writes the times of reads from time to time. Never returns.
    pub(crate) async fn run_read_times(core: &Core) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if let Err(error) = Self::write_read_times(core).await {
                tracing::warn!(%error, "cannot store all last read times");
            }
        }
    }

    /// Writes the times of all reads since the last call.
    ///
    /// Fails when some could not be written. They are not repeated.
    pub(crate) async fn write_read_times(core: &Core) -> Result<(), Refusal> {
        let reads = std::mem::take(&mut *core.barrier.memory::<Self>().0.lock());
        let mut reads: Vec<SecretRead> = reads.into_values().collect();
        // A simulation must form the same transactions in every run.
        reads.sort_unstable_by(|one, other| one.time.cmp(&other.time));
        let mut result = Ok(());
        for batch in reads.chunks(WRITTEN_AT_ONCE) {
            result = result.and(write_batch(core, batch).await);
        }
        result
    }
}

async fn write_batch(core: &Core, batch: &[SecretRead]) -> Result<(), Refusal> {
    for attempt in 1..=TXN_ATTEMPTS_MAX {
        let begun = core.barrier.begin(Freshness::Linearizable, DEADLINE).await;
        let mut txn = begun.map_err(|why| Refusal::Unavailable(why.to_string()))?;
        for read in batch {
            let known = txn.load::<LastRead>(&read.time)?;
            let is_newer = known.is_none_or(|known| known.at_ms < read.at_ms);
            // The secret may have been deleted since.
            if is_newer && txn.contains(&read.secret)? {
                let at_ms = read.at_ms;
                txn.store(&read.time, &LastRead { at_ms })?;
            }
        }
        match core.barrier.commit(txn, DEADLINE).await {
            Err(CommitError::Conflict) => core.back_off(attempt).await,
            done => return Ok(done.map(drop)?),
        }
    }
    Err(CommitError::Conflict.into())
}
