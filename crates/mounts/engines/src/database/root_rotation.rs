//! Rotates the password of a connection's own account: with `rotate-root/{name}`, or on the connection's schedule.
//!
//! The new password is committed in the connection before it is set, and is not replaced by a later attempt. Whatever
//! fails afterwards, one of the two stored passwords is valid.

use super::settings::Connection;
use super::{ROTATE, connection, upstream};
use crate::rotation::{self, Credential, Rotating, Rotation};
use holdfast_connectors::database::{Action, Task, Warning};
use holdfast_contract::storage::Collection;
use holdfast_contract::{Call, Context, Refusal, Reply, Stored};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The state of a scheduled rotation. It exists while the connection has an active schedule, and contains no password.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct RootRotation {
    rotation: Rotation,
}

impl Stored for RootRotation {
    const VERSION: u8 = 1;
}

impl Rotating for RootRotation {
    const RECORDS: Collection<Self> = Collection::new("root-rotation");
    const JOB: &'static str = ROTATE;
    const READ: &'static str = "config/";
    const ROTATE: &'static str = "rotate-root/";
    const CHOOSES_AGAIN: bool = false;

    fn rotation(&self) -> &Rotation {
        &self.rotation
    }

    fn rotation_mut(&mut self) -> &mut Rotation {
        &mut self.rotation
    }

    fn begin(&mut self, ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
        choose_password(ctx, name).map(drop)
    }

    fn choose(&self, _: &mut Context<'_>, name: &str) -> Result<Credential, Refusal> {
        Ok(Credential { id: name.to_owned(), secret: String::new() })
    }

    fn set(
        &self,
        ctx: &mut Context<'_>,
        name: &str,
        credential: &Credential,
    ) -> Result<Credential, Refusal> {
        set_password(ctx, name)?;
        Ok(credential.clone())
    }
}

fn load(ctx: &mut Context<'_>, name: &str) -> Result<Connection, Refusal> {
    let found = connection::load(ctx, name)?.ok_or(Refusal::NotFound)?;
    found.check_can_rotate()?;
    Ok(Connection::clone(&found))
}

/// Stores the next password, unless there is one. Returns whether it did.
fn choose_password(ctx: &mut Context<'_>, name: &str) -> Result<bool, Refusal> {
    let mut found = load(ctx, name)?;
    if !found.next_password.is_empty() {
        return Ok(false);
    }
    found.next_password = String::clone(&*connection::generate_password(ctx, &found, "")?);
    connection::ALL.store(ctx, name, &found)?;
    Ok(true)
}

/// Sets the committed next password in the database, and makes it the current one once a login with it has succeeded.
fn set_password(ctx: &mut Context<'_>, name: &str) -> Result<Warning, Refusal> {
    let mut found = load(ctx, name)?;
    if found.next_password.is_empty() {
        return Err(Refusal::Unavailable("no new password was chosen".to_owned()));
    }
    let mut task = Task::new(Action::SetPassword, &found.username);
    task.password = Zeroizing::new(found.next_password.clone());
    task.statements.clone_from(&found.root_statements);
    let warning = upstream::change(ctx, &found, task)?;
    found.password = std::mem::take(&mut found.next_password);
    upstream::check(ctx, &found)?;
    connection::ALL.store(ctx, name, &found)?;
    Ok(warning)
}

/// `rotate-root/{name}`.
pub(super) fn rotate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    if choose_password(ctx, name)? {
        return Ok(Reply::again());
    }
    let warning = set_password(ctx, name)?;
    let rotated = load(ctx, name)?;
    plan(ctx, name, &rotated, true)?;
    Ok(upstream::with_warning(Reply::none(), warning))
}

/// Plans the next rotation after a connection was stored. A new password starts the period again.
pub(super) fn plan(
    ctx: &mut Context<'_>,
    name: &str,
    stored: &Connection,
    has_new_password: bool,
) -> Result<(), Refusal> {
    if let Some(schedule) = &stored.rotation_schedule {
        schedule.check_format(ctx)?;
    }
    let Some(schedule) = stored.active_schedule() else {
        return stop(ctx, name);
    };
    let known = RootRotation::RECORDS.load(ctx, name)?;
    if known.is_none() {
        rotation::check_number::<RootRotation>(ctx)?;
    }
    let mut record = known.as_deref().cloned().unwrap_or_default();
    record.rotation.set_schedule(ctx.txn.calendar(), schedule.clone(), ctx.now_ms());
    if has_new_password {
        record.rotation.restart(ctx.txn.calendar(), ctx.now_ms());
    }
    rotation::store(ctx, name, &record)
}

/// Ends scheduled rotations. If one is in progress, the connection keeps both passwords.
pub(super) fn stop(ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
    rotation::delete::<RootRotation>(ctx, name)
}
