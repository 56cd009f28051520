//! `static-roles/{name}` and `static-creds/{name}`: existing users whose access keys are changed regularly.

use super::{NAME, ROTATE, root, text, upstream};
use crate::rotation::{self, Credential, Rotating, Rotation};
use crate::support::input;
use crate::support::listing;
use holdfast_barrier::Stored;
use holdfast_connectors::aws::Task;
use holdfast_contract::{Call, Context, Field, Object, Refusal, Reply, join};
use holdfast_types::rfc3339_sortable;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const OWN_FIELDS: [Field; 2] = [NAME, text("username", "Name of the user in AWS.")];
const ROTATION_FIELDS: [Field; 9] = join::<3, 6, 9>(
    rotation::SCHEDULE,
    join::<3, 3, 6>(rotation::GRACE, rotation::SAFEGUARDS),
);
pub(super) static FIELDS: [Field; 11] = join(OWN_FIELDS, ROTATION_FIELDS);

/// Has no `Debug`, because it contains secrets.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct StaticRole {
    username: String,
    /// Ids of the access keys that the user had before. One of them can stay until the first change, so that clients can
    /// move to the new key.
    found: Vec<String>,
    rotation: Rotation,
}

impl Stored for StaticRole {
    const VERSION: u8 = 1;
}

impl Rotating for StaticRole {
    const RECORDS: &'static str = "static-role";
    const JOB: &'static str = ROTATE;
    const READ: &'static str = "static-creds/";
    const ROTATE: &'static str = "rotate-role/";

    fn rotation(&self) -> &Rotation {
        &self.rotation
    }

    fn rotation_mut(&mut self) -> &mut Rotation {
        &mut self.rotation
    }

    /// AWS chooses id and secret.
    fn choose(&self, _: &mut Context<'_>, _: &str) -> Result<Credential, Refusal> {
        Ok(Credential::default())
    }

    fn set(&self, ctx: &mut Context<'_>, _: &str, _: &Credential) -> Result<Credential, Refusal> {
        let keep = if self.rotation.is_set() {
            vec![self.rotation.current.id.clone()]
        } else {
            self.found.clone()
        };
        let task = Task::ReplaceKey {
            user: self.username.clone(),
            keep,
        };
        let account = root::load(ctx)?.account();
        let key = upstream::new_key(ctx, account, task)?;
        Ok(Credential {
            id: key.id,
            secret: String::clone(&key.secret),
        })
    }

    fn end(&self, ctx: &mut Context<'_>, _: &str, previous: &Credential) -> Result<(), Refusal> {
        let task = Task::DeleteKey {
            user: self.username.clone(),
            id: previous.id.clone(),
        };
        let account = root::load(ctx)?.account();
        upstream::change(ctx, account, task).map(drop)
    }
}

fn load(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<StaticRole>>, Refusal> {
    rotation::load(ctx, name)
}

/// A role without a key is still being created: that takes several transactions, with the same policies.
pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let found = load(ctx, call.param("name"))?;
    Ok(found.is_some_and(|role| role.rotation.is_set()))
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let all = rotation::all::<StaticRole>(ctx);
    listing::list(ctx, call, &all)
}

fn show(role: &StaticRole, name: &str) -> Object {
    let mut data = Object::new();
    role.rotation.show(&mut data);
    data.insert("name".to_owned(), name.into());
    data.insert("username".to_owned(), role.username.as_str().into());
    data
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = load(ctx, name)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::data(show(&role, name)))
}

/// `static-creds/{name}`.
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = load(ctx, name)?;
    let role = role.ok_or_else(|| Refusal::Invalid("unknown role".to_owned()))?;
    let credential = role.rotation.for_caller(ctx)?;
    let now_ms = ctx.now_ms();
    let ttl_s = role.rotation.ttl_s(ctx);
    let expiration = rfc3339_sortable(now_ms.saturating_add(ttl_s.saturating_mul(1000)));
    let data = Object::from_iter([
        ("access_key".to_owned(), credential.id.as_str().into()),
        ("secret_key".to_owned(), credential.secret.as_str().into()),
        ("expiration".to_owned(), expiration.into()),
        ("ttl".to_owned(), ttl_s.into()),
    ]);
    Ok(Reply {
        reads: vec![rotation::read_by::<StaticRole>(ctx, name)],
        ..Reply::data(data)
    })
}

/// Deletes the role. The user and its keys remain in AWS.
pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    rotation::delete::<StaticRole>(ctx, call.param("name"))?;
    Ok(Reply::none())
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (fields, name) = (&call.fields, call.param("name"));
    let known = load(ctx, name)?;
    let is_new = known.is_none();
    let mut role = known.map_or_else(StaticRole::default, |known| (*known).clone());
    let before = role.username.clone();
    input::text(fields, "username", &mut role.username)?;
    if role.username.is_empty() {
        return Err(Refusal::field("username", "is required"));
    }
    if !is_new && before != role.username {
        let text = "cannot be changed later; delete the role first";
        return Err(Refusal::field("username", text));
    }
    role.rotation.update(fields, ctx.now_ms())?;
    if is_new {
        rotation::check_number::<StaticRole>(ctx)?;
        let account = root::load(ctx)?.account();
        let found = upstream::ask(ctx, account, Task::Keys(role.username.clone()))?;
        role.found = found.keys.iter().map(|key| key.id.clone()).collect();
    }
    if !role.rotation.is_set() {
        return rotation::advance(ctx, name, role);
    }
    rotation::store(ctx, name, &role)?;
    Ok(Reply::data(show(&role, name)))
}

/// `rotate-role/{name}`: changes the access key now.
pub(super) fn rotate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = load(ctx, name)?;
    let role = role.ok_or_else(|| Refusal::Invalid("unknown static role".to_owned()))?;
    rotation::advance(ctx, name, (*role).clone())
}

/// The job: changes access keys that are due, and deletes previous ones. Returns the time until the next run.
pub(super) fn run_job(ctx: &mut Context<'_>) -> Result<Option<Duration>, Refusal> {
    let next_ms = rotation::run_due::<StaticRole>(ctx)?;
    Ok(rotation::wait(ctx, next_ms))
}
