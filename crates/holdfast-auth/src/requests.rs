//! Parts of login requests and roles that several auth methods share.

use holdfast_barrier::Name;
use holdfast_contract::{Call, Context, Fields, Refusal, Reply};

/// Maximum number of entries per list in a role, user, group or configuration of an auth method.
/// Every login compares all of them.
const LIST_MAX: usize = 256;

/// A list from the request, if it is given.
pub(crate) fn texts(fields: &Fields, name: &str) -> Result<Option<Vec<String>>, Refusal> {
    match fields.texts(name) {
        Some(list) if list.len() > LIST_MAX => Err(Refusal::field(
            name,
            &format!("has more than {LIST_MAX} entries"),
        )),
        list => Ok(list.map(<[String]>::to_vec)),
    }
}

/// The names directly below a directory, sorted.
pub(crate) fn names_below(ctx: &mut Context<'_>, directory: &Name) -> Result<Vec<String>, Refusal> {
    let found = ctx.txn.list(directory)?;
    Ok(found.into_iter().map(|child| child.segment).collect())
}

/// Lists the roles of a method that stores them as `role/<name>`.
pub(crate) fn list_roles(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(names_below(ctx, &ctx.root().with("role"))?)
}

/// The display name of a token: the method's path and the user.
pub(crate) fn display_name(ctx: &Context<'_>, user: &str) -> String {
    let path = ctx.mount.path.trim_start_matches("auth/");
    format!("{}-{user}", path.trim_end_matches('/'))
}

/// Logs why a login was refused. Clients get one answer for all reasons, so that it reveals nothing about roles.
pub(crate) fn log_refused(ctx: &Context<'_>, why: &str) {
    // The first evaluation may have read old state; its refusal is not sent.
    if ctx.txn.is_linearizable() {
        tracing::info!(mount = %ctx.mount.path, why, "login refused");
    }
}
