//! The time of a transaction. Timestamps and deadlines are in cluster time; whatever users or other
//! systems see is a [`Date`].

use crate::barrier::Barrier;
use crate::txn::{Txn, TxnError};
use holdfast_machine::{Calendar, StorageFault, SystemKey, TimeJump, Unavailable};
use holdfast_types::Date;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum time in milliseconds by which a stored timestamp may be ahead of the cluster's clock.
pub const STAMP_AHEAD_MS_MAX: u64 = 2_000;
/// Maximum difference in milliseconds between the cluster's date and the nodes' clocks at which
/// dates are issued and verified.
pub const DATE_GAP_MS_MAX: u64 = 15_000;

/// How cluster time relates to the clocks, as a node sees it. It needs no keys.
pub struct ClockStatus {
    /// The cluster's calendar.
    pub calendar: Calendar,
    /// Cluster time.
    pub now_ms: u64,
    /// Milliseconds by which the clocks are ahead of the cluster's date; negative if they are behind.
    pub gap_ms: i64,
}

impl ClockStatus {
    /// The last jump of time in milliseconds, while it is unconfirmed; otherwise 0.
    #[must_use]
    pub fn unconfirmed_jump_ms(&self) -> i64 {
        self.calendar.unconfirmed_jump(self.now_ms).map_or(0, |jump| jump.by_ms)
    }
}

impl Barrier {
    /// Compares the local state with the clocks.
    pub fn clock_status(&self) -> Result<ClockStatus, StorageFault> {
        let view = self.replica().view()?;
        let (calendar, now_ms) = (Calendar::of(&*view)?, view.position().time_ms);
        let wall = self.replica().wall_clock().filter(|_| now_ms > 0);
        let gap_ms = wall.map_or(0, |wall| wall.latest.ms_after(calendar.date(now_ms)));
        Ok(ClockStatus { calendar, now_ms, gap_ms })
    }

    /// A read index that also waits until an entry has recorded the time of a shutdown or an outage.
    pub(crate) async fn read_index_with_time(&self, deadline: Duration) -> Result<(), Unavailable> {
        let (replica, started) = (self.replica(), Instant::now());
        let mut index = replica.read_index(deadline).await?;
        while replica.time_lag_ms() > 0 {
            let left = deadline.checked_sub(started.elapsed()).ok_or(Unavailable::Behind)?;
            index = replica.wait_applied(index + 1, left).await?;
        }
        Ok(())
    }
}

impl Txn {
    /// Cluster time in milliseconds. A read that calls this is local under a lease only while no
    /// entry is pending; see [`Txn::has_passed`].
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        let now_ms = self.view.position().time_ms;
        self.depends_on(|reads| reads.add_deadline(now_ms.saturating_add(1)));
        now_ms
    }

    const fn stamp_ahead_ms_max(&self) -> u64 {
        if self.is_first { u64::MAX } else { STAMP_AHEAD_MS_MAX }
    }

    fn indicated_ms(&self) -> u64 {
        self.calendar().indicated_ms(Date::from_unix_ms(self.wall_ms))
    }

    /// The cluster time to write into what is made now: by this node's clock, held to within two seconds after
    /// [`Txn::now_ms`]. In the first transaction of a cluster, it can be any time later.
    #[must_use]
    pub fn stamp_ms(&self) -> u64 {
        let stamp_ms = self.rough_stamp_ms();
        // The view of a lease holder can be far behind its log, and its time with it.
        let valid_until_ms = if stamp_ms < self.indicated_ms() {
            self.view.position().time_ms
        } else {
            stamp_ms.saturating_add(self.stamp_ahead_ms_max())
        };
        self.depends_on(|reads| reads.add_deadline(valid_until_ms.saturating_add(1)));
        stamp_ms
    }

    /// Like [`Txn::stamp_ms`], for a time that is not part of the response. Under a read lease it can be as old as the view.
    #[must_use]
    pub fn rough_stamp_ms(&self) -> u64 {
        let now = self.view.position().time_ms;
        self.indicated_ms().clamp(now, now.saturating_add(self.stamp_ahead_ms_max()))
    }

    /// The age of the view in milliseconds. Without contact to a leader since this node's start, only its clock tells.
    #[must_use]
    pub fn estimated_age_ms(&self) -> u64 {
        self.age_ms().unwrap_or_else(|| self.indicated_ms().abs_diff(self.view.position().time_ms))
    }

    /// This node's own clock, which dates ceremonies, because sealed nodes take part in them.
    #[must_use]
    pub const fn wall_date(&self) -> Date {
        Date::from_unix_ms(self.wall_ms)
    }

    /// Converts between cluster time and dates.
    #[must_use]
    pub fn calendar(&self) -> &Calendar {
        static EMPTY: Calendar = Calendar::EMPTY;
        self.calendar.as_deref().unwrap_or(&EMPTY)
    }

    /// The date of a cluster time, for display.
    #[must_use]
    pub fn date(&self, time_ms: u64) -> Date {
        self.calendar().date(time_ms)
    }

    /// The date of a cluster time, for what is issued, verified or deleted by it.
    ///
    /// # Errors
    /// While the cluster's date and the clocks disagree.
    pub fn checked_date(&self, time_ms: u64) -> Result<Date, TxnError> {
        if let Some(wall) = self.replica.as_ref().and_then(|replica| replica.wall_clock()) {
            let gap_ms =
                wall.latest.ms_after(self.date(self.view.position().time_ms)).unsigned_abs();
            if gap_ms > DATE_GAP_MS_MAX {
                return Err(TxnError::UnknownDate(gap_ms / 1000));
            }
        }
        // A request can have taken its time before a correction.
        let error_ms = self.calendar().indicated_ms(self.date(time_ms)).abs_diff(time_ms);
        if error_ms > DATE_GAP_MS_MAX && time_ms < self.calendar().changed_ms() {
            return Err(TxnError::UnknownDate(error_ms / 1000));
        }
        Ok(self.date(time_ms))
    }

    /// The jumps of time that nobody has confirmed. Meanwhile nothing but keys and expired credentials is deleted for its age.
    #[must_use]
    pub fn unconfirmed_jump(&self) -> Option<TimeJump> {
        self.calendar().unconfirmed_jump(self.view.position().time_ms)
    }

    /// Confirms the jumps of time.
    ///
    /// # Errors
    /// While the cluster's date and the clocks disagree, or when the disk fails.
    pub fn confirm_jump(&mut self) -> Result<(), TxnError> {
        self.checked_date(self.now_ms())?;
        if self.unconfirmed_jump().is_none() {
            return Ok(());
        }
        let mut calendar = self.calendar().clone();
        calendar.confirm();
        self.replace_system_row(SystemKey::Calendar, calendar.encode())
    }
}
