//! Reads, writes and deletes versions.

use super::authors::{Action, Author};
use super::config::MountConfig;
use super::record::{Deletion, SecretRecord, VERSIONS_MAX, VersionRecord, WrittenBy};
use super::{check_and_set, merge_patch, names, response, rotation, v1_secrets};
use crate::support::object;
use crate::support::secret_path::{readable, writable};
use holdfast_contract::{Calendar, Call, Context, Object, Refusal, Reply, SecretRead};
use serde_json::Value as Json;
use std::sync::Arc;

/// The version that a call requests.
pub(super) struct RequestedVersion {
    pub(super) secret: Arc<SecretRecord>,
    pub(super) number: u64,
}

impl RequestedVersion {
    /// Finds the version in the field `version`, or the latest one.
    ///
    /// # Errors
    /// [`Refusal::NotFound`] when it does not exist.
    pub(super) fn find(ctx: &mut Context<'_>, call: &Call) -> Result<Self, Refusal> {
        let secret = names::load(ctx, readable(call)?)?.ok_or(Refusal::NotFound)?;
        let requested = u64::try_from(call.fields.integer("version").unwrap_or(0)).unwrap_or(0);
        let number = if requested == 0 { secret.current } else { requested };
        if secret.version(number).is_none() {
            return Err(Refusal::NotFound);
        }
        Ok(Self { secret, number })
    }

    pub(super) fn version(&self) -> &VersionRecord {
        self.secret.version(self.number).expect("find returns only existing versions")
    }

    /// The response, with the value in `member`.
    ///
    /// # Errors
    /// [`Refusal::Gone`] when the value is `None`: the version is deleted or destroyed.
    pub(super) fn answer(
        &self,
        calendar: &Calendar,
        member: &str,
        shown: Option<Object>,
    ) -> Result<Reply, Refusal> {
        let metadata = response::version(calendar, &self.secret, self.number, self.version());
        let gone = shown.is_none();
        let mut data = Object::new();
        data.insert(member.to_owned(), shown.map_or(Json::Null, Json::Object));
        data.insert("metadata".to_owned(), Json::Object(metadata));
        if gone { Err(Refusal::Gone(data)) } else { Ok(Reply::data(data)) }
    }

    /// The value; `None` if the version is deleted or destroyed.
    pub(super) fn value(
        &self,
        ctx: &mut Context<'_>,
        call: &Call,
    ) -> Result<Option<Object>, Refusal> {
        if !self.version().is_readable_in(&ctx.txn) {
            return Ok(None);
        }
        stored(ctx, readable(call)?, self.number).map(Some)
    }
}

/// Reads the value of a version that is not destroyed.
fn stored(ctx: &mut Context<'_>, path: &str, number: u64) -> Result<Object, Refusal> {
    let name = v1_secrets::find(ctx, path)?.unwrap_or_else(|| names::value(ctx, path, number));
    object::read(&mut ctx.txn, &name)?.ok_or(Refusal::Internal("version of a secret has no value"))
}

/// The caller's read of a secret, for the reply.
pub fn read_of(ctx: &Context<'_>, path: &str) -> SecretRead {
    SecretRead {
        secret: names::record(ctx, path),
        time: names::last_read(ctx, path),
        at_ms: ctx.txn.rough_stamp_ms(),
        place: None,
    }
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let requested = RequestedVersion::find(ctx, call)?;
    let value = requested.value(ctx, call)?;
    let mut reply = requested.answer(ctx.txn.calendar(), "data", value)?;
    let path = readable(call)?;
    let mut read = read_of(ctx, path);
    if let Some(name) = v1_secrets::find(ctx, path)? {
        read.secret = name;
    }
    reply.reads.push(read);
    reply.reads.extend(rotation::last_read(ctx, path)?);
    Ok(reply)
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let path = writable(call)?;
    let data = given(call)?;
    let config = MountConfig::load(ctx)?;
    let (mut secret, action) = match names::load(ctx, path)? {
        Some(secret) => ((*secret).clone(), Action::Update),
        None => (SecretRecord::new(ctx.stamp_ms()), Action::Create),
    };
    check_and_set::check(call, &config, &secret)?;
    secret.written_by = WrittenBy::DataWrite;
    add_version(ctx, path, &config, secret, data, action)
}

pub(super) fn patch(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let path = writable(call)?;
    let patch = given(call)?;
    let secret = names::load(ctx, path)?.ok_or(Refusal::NotFound)?;
    let config = MountConfig::load(ctx)?;
    check_and_set::check(call, &config, &secret)?;
    merge(ctx, path, &config, &secret, patch)
}

/// Writes a new version: the latest one, changed by a merge patch.
pub(super) fn merge(
    ctx: &mut Context<'_>,
    path: &str,
    config: &MountConfig,
    secret: &SecretRecord,
    patch: &Object,
) -> Result<Reply, Refusal> {
    let latest = secret.version(secret.current).ok_or(Refusal::NotFound)?;
    if !latest.is_readable(ctx.now_ms()) {
        return Err(Refusal::Gone(response::version(
            ctx.txn.calendar(),
            secret,
            secret.current,
            latest,
        )));
    }
    let mut data = stored(ctx, path, secret.current)?;
    merge_patch::apply(&mut data, patch);
    let mut secret = secret.clone();
    secret.written_by = WrittenBy::DataPatch;
    add_version(ctx, path, config, secret, &data, Action::Patch)
}

/// Deletes the latest version. It can be restored.
pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let path = writable(call)?;
    let Some(secret) = names::load(ctx, path)? else {
        return Ok(Reply::none());
    };
    let (now_ms, stamp_ms) = (ctx.now_ms(), ctx.stamp_ms());
    let mut secret = (*secret).clone();
    let latest = secret.version_mut(secret.current).filter(|latest| latest.is_readable(now_ms));
    let Some(latest) = latest else {
        return Ok(Reply::none());
    };
    latest.deletion = Deletion::Done(stamp_ms);
    secret.written_by = WrittenBy::DataDelete;
    secret.note_deleter(secret.current, Author::of(ctx, Action::Delete)?);
    names::store(ctx, path, &secret)?;
    deleted(ctx, call, path)
}

/// The response after the current value of a secret was deleted: says which copies in other systems stay.
pub(super) fn deleted(ctx: &mut Context<'_>, call: &Call, path: &str) -> Result<Reply, Refusal> {
    let with_copies = call.fields.boolean("delete_copies") == Some(true);
    Ok(Reply { warnings: ctx.host().secret_deleted(path, with_copies)?, ..Reply::none() })
}

/// The value of the latest version; `None` if there is none that can be read.
pub fn latest(ctx: &mut Context<'_>, path: &str) -> Result<Option<Object>, Refusal> {
    let now_ms = ctx.now_ms();
    let secret = names::load(ctx, path)?;
    let latest = secret.filter(|secret| {
        let latest = secret.version(secret.current);
        latest.is_some_and(|latest| latest.is_readable(now_ms))
    });
    let number = latest.map(|secret| secret.current);
    number.map(|number| stored(ctx, path, number)).transpose()
}

fn given(call: &Call) -> Result<&Object, Refusal> {
    let data = call.fields.json("data").and_then(Json::as_object);
    let text = "no data provided; send an object in `data` (unlike Vault, Holdfast does not take null for an empty one)";
    data.ok_or_else(|| Refusal::Invalid(text.to_owned()))
}

/// Writes a new version and the secret's record, and deletes the values of the oldest versions beyond the limit.
fn add_version(
    ctx: &mut Context<'_>,
    path: &str,
    config: &MountConfig,
    mut secret: SecretRecord,
    data: &Object,
    action: Action,
) -> Result<Reply, Refusal> {
    let created_ms = ctx.stamp_ms();
    let deletion = config.deletion(&secret, created_ms);
    let dropped = secret.add(created_ms, deletion, config.keep(&secret));
    if secret.count() > VERSIONS_MAX {
        let text = format!("a secret can keep at most {VERSIONS_MAX} versions; lower max_versions");
        return Err(Refusal::Invalid(text));
    }
    secret.note_creator(Author::of(ctx, action)?);
    let name = names::value(ctx, path, secret.current);
    object::write(&mut ctx.txn, &name, data)?;
    for number in dropped {
        ctx.txn.delete_unread(&names::value(ctx, path, number))?;
    }
    names::store(ctx, path, &secret)?;
    let added = secret.version(secret.current).expect("the version was just added");
    Ok(Reply::data(response::version(ctx.txn.calendar(), &secret, secret.current, added)))
}
