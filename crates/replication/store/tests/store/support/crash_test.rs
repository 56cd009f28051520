//! Uses a store on a simulated disk at random, crashes it, and checks that acknowledged data survives.

use super::simulation::{Answers, Simulated, append_later, vote_later};
use super::{applied, options, purged, put};
use bytes::Bytes;
use holdfast_store::{LogBounds, Payload, Stores};
use holdfast_types::SplitMix64;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// The expected content of the log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Model {
    first: u64,
    entries: BTreeMap<u64, Bytes>,
    vote: Option<Bytes>,
}

impl Model {
    fn of(stores: &Stores) -> Self {
        let LogBounds { purged, .. } = stores.log.bounds();
        let entries = stores.log.read(0, u64::MAX, usize::MAX).unwrap();
        Self {
            first: purged.map_or(0, |purged| purged.index + 1),
            entries: entries.into_iter().collect(),
            vote: stores.log.vote(),
        }
    }

    fn end(&self) -> u64 {
        let last = self.entries.keys().next_back();
        last.map_or(self.first, |last| last + 1)
    }
}

/// A store under test and the history of its log.
struct CrashTest {
    simulated: Simulated,
    random: SplitMix64,
    stores: Stores,
    /// The log after each operation since the disk was opened.
    history: Vec<Model>,
    /// Pending operations: the index in `history` after the operation, and its result.
    pending: Vec<(usize, Answers)>,
    flushed: u64,
}

impl CrashTest {
    fn new(seed: u64) -> Self {
        let simulated = Simulated::new(1);
        let times = Mutex::new(SplitMix64(seed));
        simulated
            .disk
            .set_latency(move |_| Duration::from_micros(times.lock().unwrap().below(3000)));
        let stores = simulated.open();
        Self {
            history: vec![Model::of(&stores)],
            stores,
            simulated,
            random: SplitMix64(seed),
            pending: Vec::new(),
            flushed: 0,
        }
    }

    fn now(&self) -> Model {
        self.history.last().unwrap().clone()
    }

    fn step(&mut self) {
        let mut now = self.now();
        let log = &self.stores.log;
        match self.random.below(10) {
            0..4 => {
                let count = 1 + self.random.below(3);
                let stamp = self.random.next_u64().to_be_bytes().to_vec();
                let new: Vec<(u64, Bytes)> =
                    (now.end()..now.end() + count).map(|i| (i, stamp.clone().into())).collect();
                now.entries.extend(new.clone());
                self.pending.push((self.history.len(), append_later(log, new)));
            }
            4 => {
                let vote = Bytes::copy_from_slice(&self.random.next_u64().to_be_bytes());
                now.vote = Some(vote.clone());
                self.pending.push((self.history.len(), vote_later(log, vote)));
            }
            5 => {
                let keep = now.first + self.random.below(now.end() - now.first + 1);
                now.entries.split_off(&keep);
                log.truncate_after(keep.checked_sub(1)).unwrap();
            }
            6 => {
                let next = self.stores.state.applied();
                let next = next.log_id.map_or(0, |_| next.position.index + 1);
                // As in Raft, entry 0 writes nothing.
                let entry = match next {
                    0 => applied(0, Payload::Blank),
                    _ => put(next, b"x"),
                };
                self.stores.state.apply(vec![entry]).unwrap();
            }
            7 if self.stores.state.applied().log_id.is_some() => {
                self.flushed = self.stores.state.build_snapshot().unwrap().header().index;
                if self.flushed >= now.first {
                    log.purge(purged(self.flushed)).unwrap();
                    now.first = self.flushed + 1;
                    now.entries = now.entries.split_off(&now.first);
                }
            }
            _ => {
                let time = Duration::from_micros(self.random.below(4000));
                self.simulated.pass(time);
                return;
            }
        }
        assert_eq!(Model::of(&self.stores), now, "readable at once");
        self.history.push(now);
    }

    /// Crashes and reopens the store, then checks that all acknowledged data is there.
    fn crash_and_check(&mut self, crash: impl FnOnce(&Simulated, u64)) -> Result<(), String> {
        let answered = self.pending.iter().filter(|(_, answer)| match answer.try_recv() {
            Ok(result) => result.is_ok(),
            Err(_) => false,
        });
        let acknowledged = answered.map(|(position, _)| *position).max().unwrap_or(0);
        let durable = self.stores.log.batches().durable;
        crash(&self.simulated, self.random.next_u64());
        self.simulated.settle();
        let late = self.pending.iter().any(|(_, answer)| answer.try_recv().is_ok());
        assert!(!late, "answered after the crash");
        let opened = self.simulated.open_with(&options());
        self.stores = opened.map_err(|error| error.to_string())?;
        if let Some(why) = &self.stores.quarantine {
            return Err(why.to_string());
        }
        let batch = self.stores.log.batches().found;
        if batch < durable {
            return Err(format!("batch {durable} was durable, {batch} is found"));
        }
        let found = Model::of(&self.stores);
        if !self.history[acknowledged..].contains(&found) {
            return Err(format!(
                "found {found:?}, which is older than acknowledged operation {acknowledged}"
            ));
        }
        assert!(self.stores.state.applied().position.index >= self.flushed);
        self.stores.state.verify_digest().unwrap();
        self.history = vec![found];
        self.pending.clear();
        Ok(())
    }
}

/// Crashes a store four times on a disk that `prepare` configures.
pub(crate) fn run(seed: u64, prepare: impl Fn(&Simulated)) -> Result<(), String> {
    let mut test = CrashTest::new(seed);
    prepare(&test.simulated);
    for _crash in 0..4 {
        for _step in 0..30 {
            test.step();
        }
        test.crash_and_check(|simulated, choice| match choice % 8 {
            0 => simulated.disk.kill(choice),
            1 => simulated.disk.crash(0),
            2 => simulated.disk.restore(&simulated.disk.image()),
            _ => simulated.disk.crash(choice),
        })?;
    }
    Ok(())
}
