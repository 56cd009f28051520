//! The steps of a change. Each runs in its own transaction.

use super::safeguards::Event;
use super::{Credential, Rotating, Rotation, Stage, consumers};
use holdfast_contract::{Context, Refusal, Reply, ScanGuard, Tally};

/// Maximum number of records for which one run of the job does a step.
const STEPS_AT_ONCE: usize = 8;
/// Base delay after a failure. It doubles with each consecutive failure.
pub(super) const RETRY_MS: u64 = 10_000;
/// Maximum number of attempts to set one new password of a static role before another is generated.
/// Retrying is safer than a new password while an earlier attempt may still arrive.
const SAME_SECRET_MAX: u32 = 4;
/// Maximum backoff after a failed rotation in milliseconds.
const RETRY_MS_MAX: u64 = 60 * 60 * 1000;

/// Stores a record and makes sure that the job runs when it is due.
pub(crate) fn store<R: Rotating>(
    ctx: &mut Context<'_>,
    name: &str,
    record: &R,
) -> Result<(), Refusal> {
    record.rotation().schedule.check_format(ctx)?;
    R::RECORDS.store(ctx, name, record)?;
    let wake_ms = record.rotation().wake_ms(ctx);
    Ok(ctx.host().run_job_by(R::JOB, wake_ms)?)
}

/// Does the next step of a change, or starts one. The reply says whether there is another step.
pub(crate) fn advance<R: Rotating>(
    ctx: &mut Context<'_>,
    name: &str,
    mut record: R,
) -> Result<Reply, Refusal> {
    let now_ms = ctx.now_ms();
    let stage = record.rotation().stage;
    let reply = match stage {
        Stage::Idle => {
            record.begin(ctx, name)?;
            let next = record.choose(ctx, name)?;
            let rotation = record.rotation_mut();
            rotation.next = next;
            // The next credential may replace this one.
            (rotation.previous, rotation.ends_ms) = (Credential::default(), 0);
            rotation.stage = Stage::Chosen;
            Reply::again()
        }
        Stage::Chosen => {
            let next = record.rotation().next.clone();
            let made = match record.set(ctx, name, &next) {
                Err(Refusal::Invalid(why)) if record.rotation().is_set() => {
                    record.rotation_mut().error = why;
                    return give_up(ctx, name, record);
                }
                made => made?,
            };
            let rotation = record.rotation_mut();
            rotation.next = made;
            if rotation.has_trial(ctx) {
                return begin_trial(ctx, name, record);
            }
            if !rotation.has_valid(ctx) || !rotation.safeguards.has_check() {
                return finish(ctx, name, record);
            }
            rotation.stage = Stage::Trial;
            Reply::again()
        }
        // A snapshot from during the trial was restored, and this credential may have been replaced after it.
        Stage::Trial if record.rotation().is_outdated(ctx) => {
            record.rotation_mut().stage = Stage::Chosen;
            Reply::again()
        }
        Stage::Trial => match record.rotation().safeguards.check(ctx) {
            Err(Refusal::Upstream(why)) => undo(record.rotation_mut(), why),
            Err(other) => return Err(other),
            Ok(()) => return finish(ctx, name, record),
        },
        Stage::Undone => {
            // The secret may have been replaced by a client in the meantime.
            record.begin(ctx, name)?;
            let rotation = record.rotation();
            if rotation.is_set() && rotation.next.id == rotation.current.id {
                let current = rotation.current.clone();
                record.set(ctx, name, &current)?;
            }
            return give_up(ctx, name, record);
        }
    };
    // If this node dies now, the job continues.
    let rotation = record.rotation_mut();
    let wait_ms = match rotation.stage {
        // Clients have the new credential, which is valid.
        Stage::Trial => RETRY_MS,
        // The job goes on at once: until the change has ended, it is not certain which credential is valid.
        _ if ctx.caller.is_none() && R::CONTINUE_MS < RETRY_MS => 0,
        Stage::Idle | Stage::Chosen | Stage::Undone => R::CONTINUE_MS,
    };
    rotation.due_ms = now_ms.saturating_add(wait_ms);
    store(ctx, name, &record)?;
    Ok(reply)
}

fn undo(rotation: &mut Rotation, why: String) -> Reply {
    rotation.stage = Stage::Undone;
    rotation.error = why;
    Reply::again()
}

/// Offers the next credential to the canary only.
fn begin_trial<R: Rotating>(
    ctx: &mut Context<'_>,
    name: &str,
    mut record: R,
) -> Result<Reply, Refusal> {
    let now_ms = ctx.now_ms();
    let rotation = record.rotation_mut();
    rotation.stage = Stage::Trial;
    rotation.offered_ms = now_ms;
    rotation.due_ms = now_ms.saturating_add(rotation.safeguards.canary_ms());
    store(ctx, name, &record)?;
    let text = "only the canary gets the new credential until the canary_period has passed";
    Ok(Reply::none().warn(text))
}

/// Makes the next credential the current one.
fn finish<R: Rotating>(ctx: &mut Context<'_>, name: &str, mut record: R) -> Result<Reply, Refusal> {
    let now_ms = ctx.now_ms();
    let rotation = record.rotation();
    let old = rotation.current.id.clone();
    let remains_valid = rotation.is_set() && old != rotation.next.id;
    let unknown = if remains_valid { record.choose(ctx, name)?.secret } else { String::new() };
    consumers::forget_old::<R>(ctx, name, rotation.changed_before_ms)?;
    let rotation = record.rotation_mut();
    rotation.current = std::mem::take(&mut rotation.next);
    rotation.changed_before_ms = rotation.changed_ms;
    rotation.changed_ms = now_ms;
    rotation.stage = Stage::Idle;
    rotation.failures = 0;
    rotation.error.clear();
    if remains_valid {
        rotation.previous = Credential { id: old, secret: unknown };
        rotation.ends_ms = now_ms.saturating_add(rotation.safeguards.grace_ms());
    }
    rotation.due_ms = rotation.schedule.next_ms(ctx.txn.calendar(), now_ms, now_ms);
    rotation.notice = rotation.safeguards.notice(Event::Changed, now_ms);
    record.settle(ctx, name, true)?;
    ctx.txn.tally(Tally::Rotated);
    store(ctx, name, &record)?;
    Ok(Reply::none())
}

/// The job: does the next step of each record that is due. Returns when the job must run again.
pub(crate) fn run_due<R: Rotating>(ctx: &mut Context<'_>) -> Result<Option<u64>, Refusal> {
    let now_ms = ctx.now_ms();
    let mut next_ms = None;
    let mut left = STEPS_AT_ONCE;
    for name in &R::RECORDS.names(ctx, ScanGuard::Repeated)? {
        let Some(record) = R::RECORDS.load(ctx, name)? else {
            continue;
        };
        let mut wake_ms = record.rotation().wake_ms(ctx);
        if wake_ms <= now_ms && left > 0 {
            left -= 1;
            run_one(ctx, name, (*record).clone())?;
            let stored = R::RECORDS.load(ctx, name)?;
            wake_ms = stored.map_or(u64::MAX, |record| record.rotation().wake_ms(ctx));
        }
        next_ms = Some(next_ms.unwrap_or(u64::MAX).min(wake_ms));
    }
    Ok(next_ms)
}

fn run_one<R: Rotating>(ctx: &mut Context<'_>, name: &str, record: R) -> Result<(), Refusal> {
    match step_due(ctx, name, record.clone()) {
        Err(
            why @ (Refusal::Waiting
            | Refusal::Txn(_)
            | Refusal::Commit(_)
            | Refusal::Sealed
            | Refusal::Internal(_)),
        ) => Err(why),
        // One account that cannot be changed must not delay the others.
        Err(why) => {
            let mut late = record;
            let now_ms = ctx.now_ms();
            ctx.txn.tally(Tally::RotationFailed);
            let rotation = late.rotation_mut();
            rotation.postpone(now_ms, why.to_string(), R::CHOOSES_AGAIN);
            tracing::warn!(mount = %ctx.mount.path, record = name, error = %why, "rotation failed, will retry");
            store(ctx, name, &late)
        }
        Ok(()) => Ok(()),
    }
}

/// Does what is due: sends the notice, ends the previous account, or goes on with the change.
fn step_due<R: Rotating>(ctx: &mut Context<'_>, name: &str, mut record: R) -> Result<(), Refusal> {
    let now_ms = ctx.now_ms();
    let rotation = record.rotation();
    if let Some(notice) = rotation.notice.clone().filter(|notice| notice.due_ms <= now_ms) {
        let path = format!("{}{}{name}", ctx.mount.path, R::READ);
        let left = rotation.safeguards.send(ctx, notice, path)?;
        record.rotation_mut().notice = left;
    } else if rotation.ends_ms > 0 && rotation.ends_ms <= now_ms {
        let previous = rotation.previous.clone();
        record.end(ctx, name, &previous)?;
        let rotation = record.rotation_mut();
        (rotation.previous, rotation.ends_ms) = (Credential::default(), 0);
    } else if rotation.stage == Stage::Idle
        && !rotation.is_replaced()
        && rotation.schedule.is_missed(rotation.next_ms(ctx), now_ms)
    {
        let rotation = record.rotation_mut();
        rotation.due_ms = rotation.schedule.next_ms(ctx.txn.calendar(), now_ms, now_ms);
    } else {
        return advance(ctx, name, record).map(drop);
    }
    store(ctx, name, &record)
}

/// Keeps the old credential after a failed check, or if the new one was not set, and tries again later.
fn give_up<R: Rotating>(
    ctx: &mut Context<'_>,
    name: &str,
    mut record: R,
) -> Result<Reply, Refusal> {
    let now_ms = ctx.now_ms();
    let rotation = record.rotation_mut();
    rotation.stage = Stage::Idle;
    rotation.next = Credential::default();
    rotation.notice = rotation.safeguards.notice(Event::Failed, now_ms);
    let text = format!("the old credential remains valid: {}", rotation.error);
    rotation.delay(now_ms);
    record.settle(ctx, name, false)?;
    ctx.txn.tally(Tally::RotationFailed);
    store(ctx, name, &record)?;
    Ok(Reply::bad_gateway(&text))
}

impl Rotation {
    /// Whether there is an old credential that is surely valid until it is replaced. There is none before the first change.
    fn has_valid(&self, ctx: &Context<'_>) -> bool {
        self.is_set() && !self.is_outdated(ctx)
    }

    pub(super) fn has_trial(&self, ctx: &Context<'_>) -> bool {
        // If the old credential was replaced, the others would have none meanwhile.
        self.safeguards.has_canary() && self.has_valid(ctx) && self.next.id != self.current.id
    }

    /// Plans the next attempt of what failed.
    fn postpone(&mut self, now_ms: u64, why: String, chooses_again: bool) {
        self.error = why;
        if self.ends_ms > 0 && self.ends_ms <= now_ms {
            self.ends_ms = now_ms.saturating_add(RETRY_MS_MAX);
        } else {
            self.delay(now_ms);
            // The other system may never accept this secret, for example because of its own rules for passwords.
            if chooses_again
                && self.stage == Stage::Chosen
                && self.failures.is_multiple_of(SAME_SECRET_MAX)
            {
                self.stage = Stage::Idle;
            }
        }
    }

    /// Plans the next change after a failure.
    fn delay(&mut self, now_ms: u64) {
        let delay_ms = RETRY_MS.saturating_mul(1 << self.failures.min(16));
        self.failures = self.failures.saturating_add(1);
        self.due_ms = now_ms.saturating_add(delay_ms.min(RETRY_MS_MAX));
    }
}
