//! Logins that wait for MFA codes.

use super::{Codes, root};
use crate::store::new_id;
use holdfast_barrier::{Appended, FormatGate, Name, RestoreId, Stored, TxnError};
use holdfast_contract::{Call, Login, Refusal, SysContext, mounts};
use holdfast_lease::{Expiring, schedule, unschedule};
use holdfast_types::{CanonPath, MountId, NamespaceId};
use serde::{Deserialize, Serialize};

/// Time until the codes must arrive, in milliseconds.
const PATIENCE_MS: u64 = 5 * 60 * 1000;

/// A login that waits for codes.
#[derive(Clone, Serialize, Deserialize)]
pub struct PendingLogin {
    /// The auth method's mount.
    pub mount: MountId,
    /// Who logged in, and the settings of the token.
    pub login: Login,
    /// The path of the login request.
    pub path: String,
    due_ms: u64,
    after_restore: RestoreId,
}

impl Stored for PendingLogin {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::RESTORE_IDS, members: &["after_restore"] }];
}

/// A pending login with the codes that should complete it.
pub struct Resumed {
    /// The login.
    pub pending: PendingLogin,
    /// The codes.
    pub codes: Codes,
}

fn name(namespace: NamespaceId, id: &str) -> Name {
    root(namespace).with("login").with(id)
}

/// The entry in the expiry index, which makes the leader delete a login that was not completed in time.
fn entry(id: &str) -> Expiring {
    Expiring::Records { id: format!("{}/mfa/login/{id}", mounts::IDENTITY) }
}

/// Stores a login and returns its id.
pub(super) fn store(
    ctx: &mut SysContext<'_>,
    login: &Login,
    path: &CanonPath,
) -> Result<String, TxnError> {
    let id = new_id(ctx.txn);
    let pending = PendingLogin {
        mount: ctx.mount.id,
        login: login.clone(),
        path: path.as_str().to_owned(),
        due_ms: ctx.stamp_ms().saturating_add(PATIENCE_MS),
        after_restore: ctx.txn.restore_id(),
    };
    ctx.txn.store(&name(ctx.namespace, &id), &pending)?;
    schedule(ctx.txn, ctx.namespace, pending.due_ms, &entry(&id))?;
    Ok(id)
}

/// Takes the pending login that a request with `mfa_request_id` and `mfa_payload` continues. It is deleted if the
/// request succeeds, so it can be completed only once.
///
/// # Errors
/// [`Refusal::WrongCode`] when there is none.
pub fn resume(ctx: &mut SysContext<'_>, call: &Call) -> Result<Resumed, Refusal> {
    let id = call.fields.text("mfa_request_id").unwrap_or_default();
    let unknown = || Refusal::WrongCode { entity: None };
    // Other texts may not be valid names.
    let id = id.parse::<MountId>().map_err(|_| unknown())?.to_string();
    let name = name(ctx.namespace, &id);
    let pending = ctx.txn.load::<PendingLogin>(&name)?;
    let pending = pending.filter(|pending| pending.due_ms > ctx.now_ms()).ok_or_else(unknown)?;
    // After a restore it is not known whether it was completed.
    if ctx.txn.may_have_lost_uses(pending.after_restore, pending.due_ms - PATIENCE_MS) {
        return Err(unknown());
    }
    ctx.txn.delete(&name)?;
    unschedule(ctx.txn, ctx.namespace, pending.due_ms, &entry(&id))?;
    let payload = call.fields.json("mfa_payload");
    Ok(Resumed {
        pending: (*pending).clone(),
        codes: Codes::from_payload(payload.unwrap_or_default()),
    })
}
