//! `sys/mfa/validate`: completes a login with MFA codes.

use crate::features::login;
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Issuer, Refusal, Reply, Route, SysContext, SysMethod, mounts,
};
use holdfast_types::CanonPath;

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "mfa/validate",
    "Completes a login with MFA codes.",
    &[
        Field::new(
            "mfa_request_id",
            FieldKind::Text,
            "The MFA request ID from the login response.",
        )
        .required(),
        Field::new(
            "mfa_payload",
            FieldKind::Object,
            "Map from each MFA method ID to a list with one passcode.",
        )
        .required(),
    ],
    &[SysMethod::write(validate)],
)
.guard(Guard::Open)];

fn validate(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let resumed = holdfast_identity::resume_login(ctx, call)?;
    let pending = resumed.pending;
    let Some((mount, false)) = mounts::by_id(ctx.txn, ctx.namespace, pending.mount)? else {
        return Err(Refusal::Denied);
    };
    let path = CanonPath::parse(&pending.path)
        .map_err(|_| Refusal::Internal("path of a pending login"))?;
    let mut reply = Reply::none();
    let mut ctx = ctx.on_mount(&mount);
    let kind = mount.kind(ctx.kinds);
    if let Some(resume) = kind.and_then(|kind| kind.resume_login)
        && !resume(&mut ctx.confined(), &pending.login)?
    {
        return Err(Refusal::Denied);
    }
    // The user may have been deleted, or have lost policies, since the password was checked. A plugin cannot be asked
    // that: its renewal would send a one-time password again.
    if let Some(renew) = kind.and_then(|kind| kind.renew_login).filter(|_| mount.plugin.is_none()) {
        renew(&mut ctx.confined(), &Issuer::of(mount.id, &pending.login)).map_err(
            |why| match why {
                Refusal::Invalid(_) => Refusal::Denied,
                other => other,
            },
        )?;
    }
    login::token(&mut ctx, pending.login, &path, &resumed.codes, &mut reply)?;
    Ok(reply)
}
