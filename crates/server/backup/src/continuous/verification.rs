//! Checks in the background that every retained point of a continuous backup can still be restored.
//!
//! A pass first follows the names of all files, and then reads them slowly. Names show a missing segment between two others.
//! What is missing at either end of a chain shows only against the previous pass, so its chains are stored. Files appear and are
//! deleted during a pass, so a finding counts only if the next pass repeats it.

use super::archive_status::ArchiveStatus;
use crate::destination::LAST_NAME;
use crate::schedule::saver::ScheduleSaver;
use crate::schedule::{self, RetentionPromise};
use holdfast_barrier::snapshot::continuous::{Segment, SegmentName, time_slices};
use holdfast_barrier::{FormatGate, Name, Stored, Txn, TxnError};
use holdfast_contract::{Refusal, mounts};
use holdfast_types::{NamespaceId, rfc3339};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time before the first pass, and before one that must confirm a finding.
const SHORT_PAUSE: Duration = Duration::from_secs(3);
/// Minimum time between two checks of a whole continuous backup. The pause grows with the time that a check takes.
const PASS_PAUSE_MIN: Duration = Duration::from_secs(30);
/// Maximum time between two checks of a whole continuous backup.
const PASS_PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The pause after each file.
const FILE_PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of chains of a continuous backup whose ends the leader remembers. It forgets the oldest.
const CHAINS_MAX: usize = 200;

/// What the last pass has found. Times are those in the names of files.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchiveVerification {
    /// The URL of the folder with the segments.
    folder: String,
    chains: BTreeMap<u64, VerifiedChain>,
    damage: Option<ArchiveDamage>,
    /// The time up to which files are not checked, because an operator has accepted a loss among them.
    accepted_until: String,
}

impl Stored for ArchiveVerification {
    const VERSION: u8 = 1;
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct VerifiedChain {
    first_base: String,
    last_base: String,
    /// The index that it reaches. For the chain that still grows, the stored one is that of its last base.
    upto: u64,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ArchiveDamage {
    time: String,
    text: String,
}

enum VerificationFailure {
    Damage(ArchiveDamage),
    Incomplete(String),
}

impl From<String> for VerificationFailure {
    fn from(why: String) -> Self {
        Self::Incomplete(why)
    }
}

fn damage(time: &str, text: String) -> VerificationFailure {
    VerificationFailure::Damage(ArchiveDamage { time: time.to_owned(), text })
}

impl ArchiveVerification {
    pub(crate) fn name(schedule: &str) -> Name {
        // The stored name cannot change.
        schedule::root().with("audit").with(schedule)
    }

    pub(crate) fn load(txn: &mut Txn, schedule: &str) -> Result<Self, TxnError> {
        let stored = txn.load(&Self::name(schedule))?;
        Ok(stored.map(Arc::unwrap_or_clone).unwrap_or_default())
    }

    /// Describes the damage that was found, if any.
    pub(crate) fn damage_text(self) -> Option<String> {
        self.damage.map(|damage| damage.text)
    }

    /// Ends the report of the damage. Returns whether there was any.
    pub(crate) fn accept_damage(txn: &mut Txn, schedule: &str) -> Result<bool, TxnError> {
        let mut last = Self::load(txn, schedule)?;
        let Some(damage) = last.damage.take() else {
            return Ok(false);
        };
        last.accepted_until = format!("{}{LAST_NAME}", damage.time);
        last.chains.retain(|_, chain| chain.first_base > damage.time);
        txn.store(&Self::name(schedule), &last).map(|()| true)
    }
}

/// One pass, with the state in which it began.
struct VerificationPass<'a> {
    saver: &'a ScheduleSaver<'a>,
    folder: &'a str,
    last: ArchiveVerification,
    promise: RetentionPromise,
    /// The newest anchor.
    anchor: SegmentName,
    now_ms: u64,
}

/// Runs one pass after another, and never returns. `begin` fails once the archiver is outdated.
pub(crate) async fn run(
    saver: &ScheduleSaver<'_>,
    folder: &str,
    begin: impl Fn() -> Result<Txn, Refusal> + Sync,
) {
    let (mut suspect, mut pause) = (None::<String>, SHORT_PAUSE);
    loop {
        sleep(std::mem::replace(&mut pause, PASS_PAUSE_MIN)).await;
        let began = Instant::now();
        let pass = begin().and_then(|mut txn| Ok(VerificationPass::new(saver, folder, &mut txn)?));
        let Ok(Some(pass)) = pass else {
            pause = SHORT_PAUSE;
            continue;
        };
        let stored = pass.last.damage.as_ref().map(|damage| damage.time.clone());
        let examined = suspect.take().or(stored);
        let mut next = pass.last.clone();
        match Box::pin(pass.examine(examined.as_deref(), &mut next)).await {
            // The pass has read only the files of that time.
            Ok(()) if examined.is_some() => (next.damage, pause) = (None, SHORT_PAUSE),
            Ok(()) => {}
            Err(VerificationFailure::Damage(found)) if Some(&found.time) == examined.as_ref() => {
                // The text of an error can vary, which is no reason for a write.
                next.damage = next.damage.filter(|known| known.time == found.time).or(Some(found));
            }
            Err(VerificationFailure::Damage(found)) => {
                (suspect, pause) = (Some(found.time), SHORT_PAUSE)
            }
            Err(VerificationFailure::Incomplete(error)) => {
                tracing::warn!(
                    schedule = saver.name,
                    error,
                    "cannot check a continuous backup, will retry"
                );
                continue;
            }
        }
        if let Err(error) = Box::pin(pass.store(&next)).await {
            tracing::warn!(%error, "cannot record the check of a continuous backup");
        } else if pause == PASS_PAUSE_MIN {
            // A pass of a minute is repeated hourly, and one of five minutes daily.
            let seconds = began.elapsed().as_secs().saturating_pow(2);
            pause = Duration::from_secs(seconds).clamp(PASS_PAUSE_MIN, PASS_PAUSE_MAX);
        }
    }
}

impl<'a> VerificationPass<'a> {
    /// Begins a pass; `None` before the first base, and while a leader of an earlier version may delete files without a record.
    fn new(
        saver: &'a ScheduleSaver<'a>,
        folder: &'a str,
        txn: &mut Txn,
    ) -> Result<Option<Self>, TxnError> {
        let anchor = ArchiveStatus::load(txn, &saver.name)?.anchor();
        let (Some(anchor), true) = (anchor, txn.supports(FormatGate::CARRIED_PROMISES)?) else {
            return Ok(None);
        };
        Ok(Some(Self {
            saver,
            folder,
            last: ArchiveVerification::load(txn, &saver.name)?,
            promise: RetentionPromise::load(txn, &saver.name)?,
            anchor,
            now_ms: txn.now_ms(),
        }))
    }

    /// The time before which nothing is expected.
    fn floor(&self) -> &str {
        self.promise.floor.as_str().max(&self.last.accepted_until)
    }

    fn url(&self, name: &SegmentName) -> String {
        self.saver.destination.url(&format!("{}{name}", self.folder))
    }

    async fn list(&self, slice: Range<&str>) -> Result<Vec<SegmentName>, String> {
        let paths = self.saver.destination.paths(self.folder, slice).await?;
        let mut names = Vec::from_iter(paths.iter().filter_map(|path| SegmentName::parse(path)));
        let (time, index) = self.promise.owns_after();
        names.retain(|name| (&name.time, name.upto) > (&time, index));
        names.sort_unstable();
        Ok(names)
    }

    /// Checks the names and the files. With a time, it reads only the files of that second.
    async fn examine(
        &self,
        only: Option<&str>,
        next: &mut ArchiveVerification,
    ) -> Result<(), VerificationFailure> {
        let prefix = format!("{}-", self.saver.schedule.prefix());
        let bases = self.saver.destination.paths(&prefix, ""..LAST_NAME).await?;
        let bases = BTreeSet::from_iter(bases);
        let times = bases.iter().filter_map(|path| path[prefix.len()..].split('-').next());
        let owned = self.promise.owns_after().0;
        let mut slices = time_slices(self.floor().max(&owned), times, LAST_NAME);
        let mut walk = ChainWalk::default();
        for slice in &slices {
            for name in self.list(slice.clone()).await? {
                self.follow(&mut walk, &bases, name)?;
            }
        }
        self.compare(&walk.chains)?;
        // This comes first, because a leader may never get to the end of a long pass.
        (next.folder, next.chains) =
            (self.saver.destination.url(self.folder), walk.remembered(&self.anchor));
        self.store(next).await.map_err(|why| why.to_string())?;
        // For the same reason, each pass begins somewhere else.
        let first = usize::try_from(self.now_ms % slices.len() as u64).unwrap_or_default();
        slices.rotate_left(first);
        slices.retain(|slice| only.is_none_or(|time| slice.contains(&time)));
        for slice in slices {
            for name in self.list(slice).await? {
                let chain = walk.chains.get(&name.chain);
                if chain.is_some_and(|chain| chain.first_base <= name.time)
                    && only.is_none_or(|time| time == name.time)
                {
                    self.read(&name, &bases).await.map_err(|why| damage(&name.time, why))?;
                    sleep(FILE_PAUSE).await;
                }
            }
        }
        Ok(())
    }

    fn follow(
        &self,
        walk: &mut ChainWalk,
        bases: &BTreeSet<String>,
        name: SegmentName,
    ) -> Result<(), VerificationFailure> {
        let Some(base) = name.base_path(self.folder) else {
            let Some(chain) = walk.chains.get_mut(&name.chain) else {
                return Ok(());
            };
            if name.after > chain.upto {
                let (date, url) = (rfc3339(name.date()), self.url(&name));
                return Err(damage(
                    &name.time,
                    format!("a segment from before {date} is missing; the next one is {url}"),
                ));
            }
            chain.upto = chain.upto.max(name.upto);
            return Ok(());
        };
        if bases.contains(&base) {
            let new = VerifiedChain {
                first_base: name.time.clone(),
                last_base: String::new(),
                upto: name.upto,
            };
            walk.chains.entry(name.chain).or_insert(new).last_base = name.time;
        // An earlier release may have left the anchors of deleted bases, and a new base can be newer than its listing.
        } else if !(walk.chains.is_empty() && self.promise.floor.is_empty()) && name <= self.anchor
        {
            let url = self.saver.destination.url(&base);
            return Err(damage(&name.time, format!("{url} is missing")));
        }
        Ok(())
    }

    /// Finds what the last pass has seen, and this one has not.
    fn compare(&self, found: &BTreeMap<u64, VerifiedChain>) -> Result<(), VerificationFailure> {
        let (destination, floor, known) =
            (&self.saver.destination, self.floor(), &self.last.chains);
        // Each leader may have a directory of its own.
        if self.last.folder != destination.url(self.folder)
            && !known.keys().any(|id| found.contains_key(id))
        {
            return Ok(());
        }
        let missing = |time: &str| {
            damage(
                time,
                format!(
                    "the base of {time} or its anchor is missing in {}",
                    destination.url(self.folder)
                ),
            )
        };
        for (id, then) in known.iter().filter(|(_, then)| then.last_base.as_str() >= floor) {
            match found.get(id) {
                None => return Err(missing(&then.last_base)),
                Some(now)
                    if then.first_base.as_str() >= floor && now.first_base > then.first_base =>
                {
                    return Err(missing(&then.first_base));
                }
                Some(now) if now.upto < then.upto => {
                    let (url, first) = (destination.url(self.folder), now.upto + 1);
                    let text = format!(
                        "the segments with the indexes {first} to {} are missing in {url}",
                        then.upto
                    );
                    return Err(damage(&then.last_base, text));
                }
                Some(_) => {}
            }
        }
        // Retention has made this base the first since the last pass.
        let is_own =
            floor == self.promise.floor && self.promise.floor_url.starts_with(&destination.url(""));
        if is_own
            && known.values().any(|then| then.first_base.as_str() < floor)
            && !found.values().any(|now| now.first_base == floor)
        {
            return Err(missing(floor));
        }
        Ok(())
    }

    /// Checks all that needs no keys.
    async fn read(&self, name: &SegmentName, bases: &BTreeSet<String>) -> Result<(), String> {
        let destination = &self.saver.destination;
        let unreadable = |path: &str, why| format!("cannot read {}: {why}", destination.url(path));
        let path = format!("{}{name}", self.folder);
        let file = destination.get_segment(&path).await.map_err(|why| unreadable(&path, why))?;
        let segment = Segment::parse_named(name, &file)
            .map_err(|fault| format!("{} {fault}", self.url(name)))?;
        let Some(base) = name.base_path(self.folder).filter(|base| bases.contains(base)) else {
            return Ok(());
        };
        let snapshot = destination.read_back(&base).await.map_err(|why| unreadable(&base, why))?;
        match segment.is_anchor_of(&[snapshot.end.digest, [0; 32]].concat()) {
            true => Ok(()),
            false => Err(format!("{} was replaced by another snapshot", destination.url(&base))),
        }
    }

    /// Writes only a change, because each write makes a segment.
    async fn store(&self, next: &ArchiveVerification) -> Result<(), Refusal> {
        let ScheduleSaver { core, name, .. } = self.saver;
        if ArchiveVerification::load(&mut core.begin_local()?, name)? == *next {
            return Ok(());
        }
        let new_damage = next.damage.as_ref().filter(|_| next.damage != self.last.damage);
        let stored = core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
            if !self.saver.is_current(txn)?
                || ArchiveVerification::load(txn, name)?.accepted_until != next.accepted_until
            {
                return Ok(());
            }
            // Without a new base, no later point could be restored.
            if new_damage.is_some_and(|damage| damage.time >= self.anchor.time) {
                schedule::run(txn, name)?;
            }
            Ok(txn.store(&ArchiveVerification::name(name), next)?)
        });
        Box::pin(stored).await?;
        if let Some(damage) = new_damage {
            tracing::error!(schedule = name, error = damage.text, "continuous backup is damaged");
        }
        Ok(())
    }
}

/// The chains that have a base, as far as their names were followed.
#[derive(Default)]
struct ChainWalk {
    chains: BTreeMap<u64, VerifiedChain>,
}

impl ChainWalk {
    /// Leaves out what has come after the newest anchor, so that the result changes only with that.
    fn remembered(&self, anchor: &SegmentName) -> BTreeMap<u64, VerifiedChain> {
        let mut all = Vec::from_iter(self.chains.clone());
        for (_, chain) in all.iter_mut().filter(|(id, _)| *id == anchor.chain) {
            chain.upto = chain.upto.min(anchor.upto);
        }
        all.retain(|(_, chain)| chain.first_base <= anchor.time);
        all.sort_by(|(_, one), (_, other)| other.first_base.cmp(&one.first_base));
        all.into_iter().take(CHAINS_MAX).collect()
    }
}
