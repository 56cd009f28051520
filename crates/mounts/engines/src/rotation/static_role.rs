//! Static roles: existing accounts in another system whose credentials are rotated.
//!
//! The handlers are here. An engine implements [`Rotating`] for the calls to its system, and
//! [`Static`] for its fields, checks and responses.

use super::{Credential, GRACE, Rotating, Rotation, SAFEGUARDS, SCHEDULE};
use crate::support::fields::{flag, joined, text};
use crate::support::named_records::Named;
use holdfast_contract::storage::Collection;
use holdfast_contract::{Calendar, Call, Context, Field, Object, Refusal, Reply};
use std::sync::Arc;

/// The fields that all static roles have.
pub(crate) const FIELDS: &[Field] = joined![SCHEDULE, GRACE, SAFEGUARDS];

/// See [`Accounts`].
pub(crate) const ALTERNATE_USERNAME: Field = text(
    "alternate_username",
    "Name of a second account with the same privileges. Rotations alternate between the two, so the previous password stays valid for the grace_period.",
);

/// See [`Static::skipped_import`].
pub(crate) const SKIP_IMPORT_ROTATION: Field = flag(
    "skip_import_rotation",
    "When the role is created, leave the password unchanged until the first rotation is due.",
);

/// What an engine supplies for its static roles. A write calls the first three methods in order.
pub(crate) trait Static: Rotating + Default {
    /// Applies the engine's own fields. `stored` is `None` for a new role. May return a warning.
    fn update(&mut self, call: &Call, stored: Option<&Self>) -> Result<Option<String>, Refusal>;

    /// Checks the role after the shared fields were applied.
    fn check(&self, _: &mut Context<'_>, _name: &str) -> Result<(), Refusal> {
        Ok(())
    }

    /// Verifies the accounts of a new role, so that a wrong name or an unreachable system is
    /// reported before anything is stored.
    fn onboard(&mut self, ctx: &mut Context<'_>, call: &Call) -> Result<(), Refusal>;

    /// In place of [`Static::onboard`] for an imported role, which has its credential already.
    fn adopt(&mut self, _: &mut Context<'_>, _: &Call, _last_secret: &str) -> Result<(), Refusal> {
        Ok(())
    }

    /// Creating a role takes several transactions, which must all need the same capability. So a
    /// role does not exist for policies until its first rotation has finished.
    fn is_created(&self) -> bool {
        self.rotation().is_set() || self.skipped_import().is_some()
    }

    /// Does the next step of a rotation for a client.
    fn advance(self, ctx: &mut Context<'_>, name: &str) -> Result<Reply, Refusal> {
        super::advance(ctx, name, self)
    }

    /// The data of a read of the role.
    fn settings(&self, calendar: &Calendar, name: &str) -> Object;

    /// The response to a write that needs no rotation.
    fn written(&self, _: &Calendar, _name: &str) -> Reply {
        Reply::none()
    }

    /// The data of a read of the credential.
    fn credential(&self, ctx: &Context<'_>, credential: &Credential) -> Object;

    /// The account's name, if the role was created without a rotation.
    fn skipped_import(&self) -> Option<&str> {
        None
    }
}

impl<R: Static> Named for R {
    const ALL: Collection<Self> = R::RECORDS;

    fn show(&self, ctx: &Context<'_>, name: &str) -> Result<Reply, Refusal> {
        Ok(Reply::data(self.settings(ctx.txn.calendar(), name)))
    }

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        let name = call.param("name");
        let stored = R::RECORDS.load(ctx, name)?;
        let mut role = stored.as_deref().cloned().unwrap_or_default();
        let warning = role.update(call, stored.as_deref())?;
        role.rotation_mut().update(ctx.txn.calendar(), &call.fields, ctx.now_ms())?;
        role.check(ctx, name)?;
        if stored.is_none() {
            super::check_number::<R>(ctx)?;
            role.onboard(ctx, call)?;
        }
        let mut reply = if role.is_created() {
            super::store(ctx, name, &role)?;
            role.written(ctx.txn.calendar(), name)
        } else {
            role.advance(ctx, name)?
        };
        reply.warnings.extend(warning);
        Ok(reply)
    }

    fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
        let stored = R::RECORDS.load(ctx, call.param("name"))?;
        Ok(stored.is_some_and(|role| role.is_created()))
    }

    /// The accounts remain in the other system.
    fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        super::delete::<R>(ctx, call.param("name"))?;
        Ok(Reply::none())
    }
}

/// `static-creds/{name}`.
pub(crate) fn credentials<R: Static>(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = R::RECORDS.require(ctx, name, &format!("unknown role: {name}"))?;
    if let Some(username) = role.skipped_import().filter(|_| !role.rotation().is_set()) {
        // As in Vault, the password is empty until the first rotation.
        let unknown = Credential { id: username.to_owned(), secret: String::new() };
        let text =
            "the password is not known before the first rotation; rotate-role changes it now";
        let reply = Reply::data(role.credential(ctx, &unknown));
        return Ok(reply.with("last_vault_rotation", "0001-01-01T00:00:00Z").warn(text));
    }
    let credential = role.rotation().for_caller(ctx)?;
    Ok(Reply {
        reads: vec![super::read_by::<R>(ctx, name)],
        ..Reply::data(role.credential(ctx, credential))
    })
}

/// `rotate-role/{name}`: rotates the credential now.
pub(crate) fn rotate<R: Static>(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let unknown = format!(
        "unknown static role: no static role found for role name; role doesn't exist: {name}"
    );
    let role = R::RECORDS.require(ctx, name, &unknown)?;
    Arc::unwrap_or_clone(role).advance(ctx, name)
}

/// The error for a change of the fields that identify the accounts.
pub(crate) fn immutable(fields: &str) -> Refusal {
    let text =
        "cannot be changed later; delete the role first (cannot update static account username)";
    Refusal::field(fields, text)
}

/// Refuses a new role if a stored one `overlaps` with its accounts.
pub(crate) fn check_unused<R: Static>(
    ctx: &mut Context<'_>,
    accounts: Accounts<'_>,
    overlaps: impl Fn(&R) -> bool,
) -> Result<(), Refusal> {
    if R::RECORDS.claim_accounts(ctx, accounts.names(), overlaps)? {
        let text = "is the account of another static role, whose password would no longer work";
        return Err(Refusal::field("username", text));
    }
    Ok(())
}

/// The account of a role with a password, and an optional second one. Rotations alternate between
/// them, so that the previous password stays valid.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Accounts<'a> {
    pub(crate) username: &'a str,
    /// Empty if there is none.
    pub(crate) alternate: &'a str,
}

impl<'a> Accounts<'a> {
    pub(crate) fn names(self) -> impl Iterator<Item = &'a str> {
        [self.username, self.alternate].into_iter().filter(|name| !name.is_empty())
    }

    /// The credential that gives a password to the account whose turn it is.
    pub(crate) fn next(self, rotation: &Rotation, password: &str) -> Credential {
        let alternates =
            !self.alternate.is_empty() && rotation.is_set() && rotation.current.id == self.username;
        let id = if alternates { self.alternate } else { self.username };
        Credential { id: id.to_owned(), secret: password.to_owned() }
    }

    pub(crate) fn check_names(self) -> Result<(), Refusal> {
        if self.username.is_empty() || self.username == self.alternate {
            let text = "is required, and must differ from alternate_username";
            return Err(Refusal::field("username", text));
        }
        Ok(())
    }

    /// While only the canary has the new password, all other clients need a second account.
    pub(crate) fn check_canary(self, rotation: &Rotation) -> Result<(), Refusal> {
        if rotation.has_canary() && self.alternate.is_empty() {
            return Err(Refusal::field("canary", "requires an alternate_username"));
        }
        Ok(())
    }
}

impl Rotation {
    /// The rotation settings, followed by those of the engine's `texts` that are not empty.
    pub(crate) fn show_with(&self, calendar: &Calendar, texts: &[(&str, &str)]) -> Object {
        let mut data = Object::new();
        self.show(calendar, &mut data);
        for (field, text) in texts.iter().filter(|(_, text)| !text.is_empty()) {
            data.insert((*field).to_owned(), (*text).into());
        }
        data
    }

    /// Adds an account, its password and the seconds until the next rotation.
    pub(crate) fn show_password(
        &self,
        ctx: &Context<'_>,
        credential: &Credential,
        data: &mut Object,
    ) {
        data.insert("username".to_owned(), credential.id.as_str().into());
        data.insert("password".to_owned(), credential.secret.as_str().into());
        data.insert("ttl".to_owned(), self.ttl_s(ctx).into());
    }
}
