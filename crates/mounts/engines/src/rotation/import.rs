//! Imports a static role with its credential and the times of its rotation.

use super::static_role::Static;
use super::{Credential, Stage};
use crate::support::import;
use holdfast_contract::{Context, Kind, Object, Refusal, check_length, described_with_dates};
use serde::Deserialize;
use serde_json::Value as Json;

/// Maximum size of an imported password or key of a static role in bytes.
const SECRET_BYTES_MAX: usize = 4096;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Description {
    /// The fields of the role's route.
    settings: Object,
    /// The ID of the key; `None` for the password of `username`.
    key_id: Option<String>,
    /// Empty before the first rotation.
    secret: String,
    last_secret: String,
    /// The password that an unfinished rotation may have set.
    next_secret: String,
    /// The last and the next rotation; 0 if unknown.
    changed_ms: u64,
    due_ms: u64,
}

/// Creates or replaces the role at `{prefix}{name}`. It is not compared with the other roles: that
/// would read all of them for each one, and the source has accepted them together.
pub(crate) fn put<R: Static>(
    ctx: &mut Context<'_>,
    kind: &Kind,
    prefix: &str,
    name: &str,
    data: &Json,
) -> Result<(), Refusal> {
    let given: Description = described_with_dates(ctx.txn.calendar(), data)?;
    let call = import::call(kind, prefix, name, given.settings)?;
    let username = call.fields.text("username").unwrap_or_default();
    let id = given.key_id.unwrap_or_else(|| username.to_owned());
    for (field, text) in [
        ("key_id", &id),
        ("secret", &given.secret),
        ("last_secret", &given.last_secret),
        ("next_secret", &given.next_secret),
    ] {
        check_length(field, text, SECRET_BYTES_MAX)?;
    }
    let mut role = R::default();
    role.update(&call, None)?;
    let now_ms = ctx.now_ms();
    let rotation = role.rotation_mut();
    // This records the time of creation, so an earlier restore does not make the credential outdated.
    rotation.update(ctx.txn.calendar(), &call.fields, now_ms)?;
    rotation.changed_ms = given.changed_ms;
    if given.due_ms > 0 {
        rotation.due_ms = given.due_ms;
    } else if given.changed_ms > 0 {
        rotation.due_ms = rotation.schedule.next_ms(ctx.txn.calendar(), given.changed_ms, now_ms);
    }
    let credential = |secret| Credential { id: id.clone(), secret };
    if !given.secret.is_empty() {
        rotation.current = credential(given.secret);
    }
    if !given.next_secret.is_empty() {
        rotation.next = credential(given.next_secret);
        (rotation.stage, rotation.due_ms) = (Stage::Chosen, now_ms);
    }
    role.check(ctx, name)?;
    role.adopt(ctx, &call, &given.last_secret)?;
    if !role.is_created() {
        return Err(Refusal::field("secret", "is required"));
    }
    if !R::RECORDS.contains(ctx, name)? {
        super::check_number::<R>(ctx)?;
    }
    super::store(ctx, name, &role)
}

pub(crate) fn state<R: Static>(ctx: &mut Context<'_>, name: &str) -> Result<Option<Json>, Refusal> {
    import::state(R::RECORDS.load(ctx, name)?)
}
