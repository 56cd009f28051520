//! Users set their own password: with an invitation, or with the current one.
//!
//! An invitation is a password that cannot log in, and can be replaced once. It is set on the same
//! routes and in the same fields as any password, so it needs the same rights, and only its hash is stored.

use super::{USERNAME, User, store, verified};
use crate::password::{Hash, PASSWORD_BYTES_MAX};
use holdfast_contract::fields::{duration, secret};
use holdfast_contract::{
    Call, Context, Field, Guard, InvitationRights, Method, Refusal, Reply, RestoreId, Route,
    check_length,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;
use zeroize::Zeroizing;

/// Maximum TTL of an invitation of a userpass user.
const INVITATION_TTL_MAX: Duration = Duration::from_hours(30 * 24);
/// Minimum number of characters in a password that users choose themselves.
const CHOSEN_PASSWORD_CHARS_MIN: usize = 8;

pub(super) const INVITATION_TTL: Field = duration(
    "invitation_ttl",
    "Makes the password an invitation, which is valid for this time. It cannot log in, but lets the user choose a password once.",
);

pub(super) static ROUTES: &[Route] = &[Route::new(
    "password/{username}",
    "Lets a user choose a password. After an invitation, it also returns the TOTP keys that the user needs to log in.",
    &[
        USERNAME,
        secret("password", "The invitation, or the current password.").required(),
        secret("new_password", "The password that the user chooses.").required(),
        secret("passcode", "With the current password: a TOTP code, if the user has MFA."),
    ],
    &[Method::write(choose)],
)
.guard(Guard::Open)];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Invitation {
    created_ms: u64,
    pub(super) expires_ms: u64,
    after_restore: RestoreId,
    rights: InvitationRights,
}

impl Invitation {
    /// The invitation that the new password of a call is, if it is one.
    pub(super) fn of_call(ctx: &mut Context<'_>, call: &Call) -> Result<Option<Self>, Refusal> {
        let Some(ttl) = call.fields.duration(INVITATION_TTL.name) else {
            return Ok(None);
        };
        if ttl.as_secs() == 0 || ttl > INVITATION_TTL_MAX {
            return Err(Refusal::field(INVITATION_TTL.name, "must be from 1 second to 30 days"));
        }
        let rights = ctx.host().invitation_rights(call.param("username"))?;
        Ok(Some(Self {
            created_ms: ctx.now_ms(),
            expires_ms: ctx.stamp_ms().saturating_add(ttl.as_secs() * 1000),
            after_restore: ctx.txn.restore_id(),
            rights,
        }))
    }

    /// After a restore, nobody knows whether it was used.
    pub(super) fn is_open(&self, ctx: &Context<'_>) -> bool {
        !ctx.txn.has_passed(self.expires_ms)
            && !ctx.txn.may_have_lost_uses(self.after_restore, self.created_ms)
    }
}

fn choose(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let chosen = call.fields.text("new_password").unwrap_or_default();
    check_length("new_password", chosen, PASSWORD_BYTES_MAX)?;
    if chosen.chars().count() < CHOSEN_PASSWORD_CHARS_MIN {
        let text = format!("must have at least {CHOSEN_PASSWORD_CHARS_MIN} characters");
        return Err(Refusal::field("new_password", &text));
    }
    if call.fields.text("password") == Some(chosen) {
        return Err(Refusal::field("new_password", "must differ from the current one"));
    }
    let is_usable =
        |ctx: &Context<'_>, user: &User| user.invitation.as_ref().is_none_or(|it| it.is_open(ctx));
    let wrong = "invalid username or password, or the invitation is used, expired or replaced";
    let mut user = (*verified(ctx, call, is_usable, wrong)?).clone();
    let name = call.param("username");
    if ctx.host().is_user_enabled(name)? == Some(false) {
        return Err(Refusal::Denied);
    }
    if user.invitation.is_none() && !user.allow_password_change {
        return Err(Refusal::DeniedWith(
            "this user cannot change the password; an administrator can set allow_password_change, or send an invitation",
        ));
    }
    user.hash.clone_from(&*ctx.lookup(&Hash(Zeroizing::new(chosen.to_owned())))?);
    let keys = match user.invitation.take() {
        Some(invitation) => ctx.host().accept_invitation(name, &invitation.rights)?,
        None => {
            ctx.host()
                .check_user_factors(name, call.fields.text("passcode").unwrap_or_default())?;
            Vec::new()
        }
    };
    store(ctx, call, &user)?;
    Ok(Reply::json(json!({ "totp_keys": keys })))
}
