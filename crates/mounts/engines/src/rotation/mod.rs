//! Credentials of other systems that are changed regularly, such as the passwords of static roles.
//!
//! A change takes several transactions, so that no crash loses a credential that is valid:
//! ```text
//! Idle     the next credential is chosen and committed
//! Chosen   it is set in the other system
//! Trial    clients get it, or only the canary for some time; then the check must succeed
//! Undone   the check failed: the old credential is set again, if it was replaced
//! ```
//! An engine implements [`Rotating`] for its record, calls [`advance`] to change a credential now, and [`run_due`] from a
//! job. If a record has two accounts that are changed in turn, the previous credential stays valid for a grace period.
//!
//! A snapshot can be older than the last change. So after a restore, all credentials are changed at once.
//!
//! Clients never get a credential that may have been replaced: see [`Rotation::for_caller`].

mod consumers;
mod cron;
pub(crate) mod import;
mod safeguards;
mod schedule;
pub(crate) mod static_role;
mod status;
mod steps;

pub(crate) use consumers::read_by;
pub(crate) use safeguards::SAFEGUARDS;
pub(crate) use schedule::{SCHEDULE, Schedule};
pub(crate) use status::{held, list};
pub(crate) use steps::{advance, run_due, store};

use holdfast_contract::storage::Collection;
use holdfast_contract::{Calendar, Context, Fields, Object, Pause, Refusal, Stored};
use safeguards::{GRACE, Safeguards};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Maximum number of static roles, KV rotations or root rotations per mount. The rotation job reads
/// all of them.
const RECORDS_MAX: usize = 1_000;
/// How often a client's request waits for the end of a change. This takes two seconds.
const PAUSES: u32 = 20;

/// A record with a credential that is changed regularly.
pub(crate) trait Rotating: Stored + Clone {
    /// Where the records are stored.
    const RECORDS: Collection<Self>;
    /// The job that calls [`run_due`].
    const JOB: &'static str;
    /// The route on which clients read the credential, without the record's name.
    const READ: &'static str;
    /// The route that changes the credential now, without the record's name.
    const ROTATE: &'static str;
    /// Whether another secret may be chosen when setting one has failed often. Not if the failed one could be needed: only
    /// this record contains it.
    const CHOOSES_AGAIN: bool = true;
    /// How long after a step the job continues, in milliseconds. Until then, clients may get a credential that is not valid any
    /// more. Short only if it does no harm to repeat [`Rotating::set`] while the first call still runs.
    const CONTINUE_MS: u64 = steps::RETRY_MS;

    fn rotation(&self) -> &Rotation;
    fn rotation_mut(&mut self) -> &mut Rotation;

    /// Runs before a change begins.
    fn begin(&mut self, _: &mut Context<'_>, _name: &str) -> Result<(), Refusal> {
        Ok(())
    }

    /// Chooses the next credential.
    fn choose(&self, ctx: &mut Context<'_>, name: &str) -> Result<Credential, Refusal>;

    /// Makes a credential valid in the other system. Runs again after a crash. Returns the credential, with what the other
    /// system has generated. [`Refusal::Invalid`] means that nothing was changed, and that it makes no sense to repeat this.
    fn set(
        &self,
        ctx: &mut Context<'_>,
        name: &str,
        credential: &Credential,
    ) -> Result<Credential, Refusal>;

    /// Ends the validity of the credential before the current one. Its secret has already been replaced by a new one that
    /// nobody knows.
    fn end(&self, ctx: &mut Context<'_>, name: &str, previous: &Credential) -> Result<(), Refusal> {
        self.set(ctx, name, previous).map(drop)
    }

    /// Runs in the transaction that ends a change. If it succeeded, `rotation().current` is the new credential.
    fn settle(&mut self, _: &mut Context<'_>, _name: &str, _changed: bool) -> Result<(), Refusal> {
        Ok(())
    }
}

/// An account with its secret. Has no `Debug`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Credential {
    /// What identifies it in the other system: the name of an account, or the id of a key.
    pub(crate) id: String,
    pub(crate) secret: String,
}

/// A credential, and when and how it is changed. Has no `Debug`. All times are cluster time.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Rotation {
    schedule: Schedule,
    safeguards: Safeguards,
    /// What clients get. Empty until the first one is set.
    pub(crate) current: Credential,
    next: Credential,
    stage: Stage,
    /// Since when the canary gets the next credential.
    offered_ms: u64,
    /// The account before the current one, with the secret that it gets at `ends_ms`.
    previous: Credential,
    /// 0 = there is no previous account.
    ends_ms: u64,
    /// Time of the last change, and of the one before; 0 = none. Until the first change, the second one is the time at which
    /// the record was created.
    changed_ms: u64,
    changed_before_ms: u64,
    /// Time of the next step.
    due_ms: u64,
    /// Number of consecutive failures, and the last error.
    failures: u32,
    error: String,
    /// The result of the last change, until it was sent to the webhook.
    notice: Option<safeguards::Notice>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    #[default]
    Idle,
    Chosen,
    Trial,
    Undone,
}

impl Rotation {
    /// Changes what the fields contain.
    pub(crate) fn update(
        &mut self,
        calendar: &Calendar,
        fields: &Fields,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        self.safeguards.update(fields)?;
        let mut schedule = self.schedule.clone();
        schedule.update(fields)?;
        self.set_schedule(calendar, schedule, now_ms);
        Ok(())
    }

    /// Replaces the schedule, and plans the next change by it.
    pub(crate) fn set_schedule(&mut self, calendar: &Calendar, schedule: Schedule, now_ms: u64) {
        if self.changed_ms == 0 && self.changed_before_ms == 0 {
            self.changed_before_ms = now_ms;
        }
        if schedule != self.schedule && self.stage == Stage::Idle && !self.is_replaced() {
            let last_ms = if self.changed_ms > 0 { self.changed_ms } else { now_ms };
            self.due_ms = schedule.next_ms(calendar, last_ms, now_ms);
        }
        self.schedule = schedule;
    }

    /// Starts the schedule again, after the credential was replaced in another way. Abandons a change in progress.
    pub(crate) fn restart(&mut self, calendar: &Calendar, now_ms: u64) {
        *self = Self {
            schedule: self.schedule.clone(),
            safeguards: self.safeguards.clone(),
            changed_ms: now_ms,
            changed_before_ms: self.changed_ms,
            due_ms: self.schedule.next_ms(calendar, now_ms, now_ms),
            ..Self::default()
        };
    }

    /// Whether history was lost since the last change. The other system may then have a newer credential.
    fn is_outdated(&self, ctx: &Context<'_>) -> bool {
        let changed_ms = self.changed_ms.max(self.changed_before_ms);
        changed_ms > 0 && ctx.has_lost_history_since(changed_ms)
    }

    /// Whether the next secret is replacing the current one of the same account. After failures the next one is kept, because
    /// it may have been set.
    fn is_replaced(&self) -> bool {
        let is_same = !self.next.id.is_empty() && self.next.id == self.current.id;
        is_same && self.stage != Stage::Trial
    }

    /// Whether the last step failed.
    pub(crate) const fn is_failing(&self) -> bool {
        self.failures > 0
    }

    /// Refuses changes of the settings during a change of the secret: the other system may already have the new one.
    pub(crate) fn check_idle(&self) -> Result<(), Refusal> {
        if self.stage == Stage::Idle {
            return Ok(());
        }
        let text =
            "the secret is being changed; try again when `sys/rotations` shows that this has ended";
        Err(Refusal::Invalid(text.to_owned()))
    }

    /// The CA certificates that webhooks must have.
    pub(crate) fn webhook_ca(&self) -> &str {
        self.safeguards.webhook_ca()
    }

    pub(crate) const fn has_canary(&self) -> bool {
        self.safeguards.has_canary()
    }

    /// Whether there is a credential for clients.
    pub(crate) fn is_set(&self) -> bool {
        !self.current.secret.is_empty()
    }

    /// The credential for the caller. During the check, clients get the next one, or only the canary if there is one.
    ///
    /// It is not certain that the credential is valid while the secret of its account is being replaced, and after a restore
    /// until the next change. Waits some time for the end of this, then fails.
    pub(crate) fn for_caller(&self, ctx: &mut Context<'_>) -> Result<&Credential, Refusal> {
        let unavailable = |text: &str| Err(Refusal::Unavailable(text.to_owned()));
        if !self.is_set() {
            return unavailable("the credential could not be set yet; try again later");
        }
        if self.is_replaced() || self.is_outdated(ctx) {
            ctx.mount.check_resumed()?;
            if ctx.txn.is_outbound_paused()? {
                return unavailable(
                    "the credential may have been changed after the snapshot; it is rotated when an operator runs `holdfast operator resume`",
                );
            }
            if self.is_failing() {
                return unavailable(
                    "a change of the credential has failed, and it is not certain which one is valid; try again later",
                );
            }
            for turn in 0..PAUSES {
                ctx.lookup(&Pause(turn))?;
            }
            return unavailable("the credential is being changed; try again in a few seconds");
        }
        if self.stage == Stage::Trial && (!self.has_trial(ctx) || self.safeguards.is_canary(ctx)) {
            return Ok(&self.next);
        }
        Ok(&self.current)
    }

    /// Seconds until the next change.
    pub(crate) fn ttl_s(&self, ctx: &Context<'_>) -> u64 {
        self.next_ms(ctx).saturating_sub(ctx.now_ms()) / 1000
    }

    /// The settings and the time of the last change.
    pub(crate) fn show(&self, calendar: &Calendar, data: &mut Object) {
        self.schedule.show(data);
        self.safeguards.show(data);
        let changed = (self.changed_ms > 0)
            .then(|| holdfast_types::rfc3339_sortable(calendar.date(self.changed_ms)));
        data.insert("last_vault_rotation".to_owned(), changed.into());
    }

    /// Time of the next step of a change.
    fn next_ms(&self, ctx: &Context<'_>) -> u64 {
        let can_wait = match self.stage {
            Stage::Idle => self.failures > 0,
            Stage::Trial => false,
            // These steps are always soon.
            Stage::Chosen | Stage::Undone => true,
        };
        if !can_wait && self.is_outdated(ctx) {
            ctx.now_ms()
        } else if !can_wait && self.stage == Stage::Idle {
            self.schedule.corrected_ms(ctx.txn.calendar(), self.due_ms)
        } else {
            self.due_ms
        }
    }

    /// Time of the next work for this record.
    fn wake_ms(&self, ctx: &Context<'_>) -> u64 {
        let ends = (self.ends_ms > 0).then_some(self.ends_ms);
        let notice = self.notice.as_ref().map(|notice| notice.due_ms);
        ends.into_iter().chain(notice).fold(self.next_ms(ctx), u64::min)
    }
}

/// Deletes a record. The accounts remain in the other system.
pub(crate) fn delete<R: Rotating>(ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
    consumers::forget_all::<R>(ctx, name)?;
    R::RECORDS.delete(ctx, name)
}

/// Refuses a new record if the mount has too many.
pub(crate) fn check_number<R: Rotating>(ctx: &mut Context<'_>) -> Result<(), Refusal> {
    if !R::RECORDS.has_at_least(ctx, RECORDS_MAX)? {
        return Ok(());
    }
    let text = format!("a mount can have {RECORDS_MAX} of these; use another mount");
    Err(Refusal::Invalid(text))
}

/// The job of an engine that only rotates records of one type. Returns the time until the next run.
pub(crate) fn run_job<R: Rotating>(ctx: &mut Context<'_>) -> Result<Option<Duration>, Refusal> {
    let next_ms = run_due::<R>(ctx)?;
    Ok(wait(ctx, next_ms))
}

/// The time from now until a job's next work.
pub(crate) fn wait(ctx: &Context<'_>, next_ms: Option<u64>) -> Option<Duration> {
    next_ms.map(|next_ms| Duration::from_millis(next_ms.saturating_sub(ctx.now_ms())))
}
