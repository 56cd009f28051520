//! Deletes the backups that a schedule no longer retains.
//!
//! The choice is committed before the first deletion. That transaction fails if the settings or the promises have changed
//! since the snapshot began, and it tells the verification which files to expect.

use super::RetentionPromise;
use super::retention::Series;
use super::saver::ScheduleSaver;
use crate::continuous::archiver::ActiveChain;
use crate::destination::LAST_NAME;
use crate::{files, schedule};
use holdfast_barrier::snapshot::continuous::{SegmentName, time_slices, time_text};
use holdfast_barrier::{FormatGate, Txn};
use holdfast_connectors::bucket::Lock;
use holdfast_contract::{Refusal, mounts};
use holdfast_types::NamespaceId;
use std::ops::Range;

/// What the state says about deletions.
#[derive(PartialEq, Eq)]
enum PruningTerms {
    /// The settings have changed, or a restore has paused them.
    Outdated,
    /// This other schedule takes the same files for its own.
    Shared(String),
    Open {
        owns_after: (String, u64),
        /// The cluster time up to which files must stay.
        held_ms: Option<u64>,
        /// The same, because time has jumped after it.
        jumped_ms: Option<u64>,
    },
}

fn text(why: impl ToString) -> String {
    why.to_string()
}

impl ScheduleSaver<'_> {
    pub(crate) fn is_current(&self, txn: &mut Txn) -> Result<bool, Refusal> {
        let stored = schedule::load(txn, &self.name)?;
        Ok(stored.is_some_and(|now| now == self.schedule && !now.is_paused(txn)))
    }

    /// Decides what may be deleted. `listed` are the snapshots with this schedule's prefix.
    fn terms(&self, txn: &mut Txn, listed: &[String]) -> Result<PruningTerms, Refusal> {
        if !self.is_current(txn)? {
            return Ok(PruningTerms::Outdated);
        }
        for (other, theirs) in schedule::namesakes(txn, &self.name, &self.schedule)? {
            // Two endpoints can be names of one server.
            let status = schedule::load_status(txn, &other)?;
            let urls = [status.saved.map(|saved| saved.url), Some(status.running_url)];
            let is_listed = |url: &String| {
                let file = url.rsplit('/').next();
                listed.iter().any(|path| path.rsplit('/').next() == file)
            };
            if theirs.claims_files_of(&self.schedule) || urls.iter().flatten().any(is_listed) {
                return Ok(PruningTerms::Shared(other));
            }
        }
        let promise = RetentionPromise::load(txn, &self.name)?;
        Ok(PruningTerms::Open {
            owns_after: promise.owns_after(),
            held_ms: promise.hold(txn, &self.schedule).map(|hold| hold.before_ms),
            jumped_ms: txn.unconfirmed_jump().map(|jump| jump.from_ms),
        })
    }

    /// Deletes snapshots, and then the segments before the oldest one that is left. The error says why some remain.
    pub(crate) async fn prune(
        &self,
        series: Series,
        now_ms: u64,
        chain: Option<&ActiveChain<'_>>,
    ) -> Result<(), String> {
        let names = self.destination.paths(&series.prefix, ""..LAST_NAME).await?;
        if !names.contains(&series.newest) {
            return Err("the listing of the destination lacks the newest snapshot".to_owned());
        }
        let mut txn = self.core.begin_local().map_err(text)?;
        let terms = self.terms(&mut txn, &names).map_err(text)?;
        let folder = self.schedule.segment_folder(&txn).map_err(text)?;
        drop(txn);
        let series = match &terms {
            PruningTerms::Shared(other) => return Err(schedule::shared_with(other)),
            // An archive is held as a whole, so that it gets no gap.
            PruningTerms::Open { owns_after, held_ms, jumped_ms }
                if *owns_after == series.owns_after && held_ms.and(chain).is_none() =>
            {
                series.keeping_until(*held_ms.max(jumped_ms))
            }
            _ => return Ok(()),
        };
        let mut own =
            Vec::from_iter(names.iter().filter_map(|name| Some((series.order(name)?.0, name))));
        own.sort_unstable();
        let keep = match chain {
            Some(_) => {
                let from = time_text(now_ms.saturating_sub(self.schedule.window_ms()));
                let first = self.base_before(&own, &from, &folder).await?;
                own.iter().filter(|(time, _)| *time >= first).count()
            }
            None => usize::try_from(self.schedule.retain).unwrap_or(usize::MAX),
        };
        let outdated = series.outdated(&names, keep);
        let (gone, kept): (Vec<_>, Vec<_>) =
            own.into_iter().partition(|(_, name)| outdated.contains(name));
        let is_later = |(time, _): &&(&str, _)| gone.last().is_none_or(|(last, _)| time >= last);
        let (Some((oldest, _)), Some(floor)) = (kept.first(), kept.iter().find(is_later)) else {
            return Ok(());
        };
        // The floor also passes files that are lost, but only when retention has passed them.
        let has_passed = !gone.is_empty()
            || floor.0 < time_text(now_ms.saturating_sub(self.schedule.window_ms())).as_str();
        if !self.commit(&terms, &names, has_passed.then_some(*floor)).await? {
            return Ok(());
        }
        let locked = self.delete(&outdated, chain).await?;
        let warning = locked.map(|(left, why)| {
            format!("Object Lock keeps {left} more than the {keep} snapshots to retain: {why}")
        });
        let slices = time_slices(&series.owns_after.0, gone.iter().map(|(time, _)| *time), oldest);
        let segments = self.delete_segments(&folder, slices, &series, chain).await;
        warning.map_or(segments, Err)
    }

    async fn delete_segments(
        &self,
        folder: &str,
        slices: Vec<Range<&str>>,
        series: &Series,
        chain: Option<&ActiveChain<'_>>,
    ) -> Result<(), String> {
        let is_own = |path: &&String| {
            let name = SegmentName::parse(files::finished(path));
            name.is_some_and(|name| (name.time, name.upto) > series.owns_after)
        };
        for slice in slices.into_iter().filter(|_| self.schedule.has_segments) {
            let old = self.destination.paths(folder, slice).await?;
            let old = Vec::from_iter(old.iter().filter(is_own));
            if let Some((left, why)) = self.delete(&old, chain).await? {
                return Err(format!("Object Lock keeps {left} outdated segments: {why}"));
            }
        }
        Ok(())
    }

    /// The time of the newest base before this time; empty if there is none. A snapshot without its anchor is no base.
    async fn base_before<'a>(
        &self,
        oldest_first: &[(&'a str, &String)],
        before: &str,
        folder: &str,
    ) -> Result<&'a str, String> {
        for (time, path) in oldest_first.iter().rev().filter(|(time, _)| *time < before) {
            let end = format!("{time}{LAST_NAME}");
            let found = self.destination.paths(folder, time..&end).await?;
            let mut bases =
                found.iter().filter_map(|name| SegmentName::parse(name)?.base_path(folder));
            if bases.any(|base| base == **path) {
                return Ok(time);
            }
        }
        Ok("")
    }

    /// Commits the choice of the files to delete. Returns whether the terms still hold.
    async fn commit(
        &self,
        terms: &PruningTerms,
        listed: &[String],
        floor: Option<(&str, &String)>,
    ) -> Result<bool, String> {
        let mut still_hold = false;
        let committed = self.core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
            still_hold = self.terms(txn, listed)? == *terms;
            let mut promise = RetentionPromise::load(txn, &self.name)?;
            // A leader of an earlier version deletes without moving the floor.
            if let Some((time, path)) =
                floor.filter(|(time, _)| still_hold && *time > promise.floor.as_str())
                && txn.supports(FormatGate::CARRIED_PROMISES)?
            {
                (promise.floor, promise.floor_url) = (time.to_owned(), self.destination.url(path));
                promise.store(txn, &self.name)?;
            }
            Ok(())
        });
        Box::pin(committed).await.map_err(text)?;
        Ok(still_hold)
    }

    /// Returns how many are left because of a lock, and an example. The base of the next chain must not wait for this.
    async fn delete(
        &self,
        oldest_first: &[&String],
        chain: Option<&ActiveChain<'_>>,
    ) -> Result<Option<(usize, String)>, String> {
        let (mut left, mut reason) = (oldest_first.len(), None);
        for name in oldest_first {
            // An operator may raise the retention to save what is left.
            let is_current = self.core.begin_local().and_then(|mut txn| self.is_current(&mut txn));
            if chain.is_some_and(ActiveChain::has_ended) || !is_current.map_err(text)? {
                return Err(
                    "the deletion was interrupted, and goes on after the next snapshot".to_owned()
                );
            }
            match self.destination.remove(name).await? {
                None => left -= 1,
                Some(Lock::LegalHold) => reason = Some(format!("{name} has a legal hold")),
                // Newer files are locked longer, and there can be thousands.
                Some(Lock::Until(time)) => {
                    return Ok(Some((left, format!("{name} is locked until {time}"))));
                }
            }
        }
        Ok(reason.map(|reason| (left, reason)))
    }
}
