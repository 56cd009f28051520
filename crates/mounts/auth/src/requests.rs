//! Parts of login requests and roles that several auth methods share.

use holdfast_contract::{
    Call, Context, Fields, MountName, Refusal, Reply, ScanGuard, TokenSettings, check_entries,
};

/// Maximum number of entries per list in a role, user, group or configuration of an auth method.
/// Every login compares all of them.
const LIST_MAX: usize = 4096;

/// A list from the request, if it is given.
pub(crate) fn texts(fields: &Fields, name: &str) -> Result<Option<Vec<String>>, Refusal> {
    let list = fields.texts(name);
    check_entries(name, list.unwrap_or_default(), LIST_MAX)?;
    Ok(list.map(<[String]>::to_vec))
}

/// A list of PEM texts from the request. Vault returns them without their final line breaks.
pub(crate) fn pem_list(fields: &Fields, name: &str) -> Result<Vec<String>, Refusal> {
    let given = texts(fields, name)?.unwrap_or_default();
    Ok(given.iter().map(|pem| pem.trim().to_owned()).collect())
}

/// Refuses policies that an auth method must not grant.
pub(crate) fn check_policies(field: &str, policies: &[String]) -> Result<(), Refusal> {
    if policies.iter().any(|name| name == "root") {
        let text = "must not contain root: auth methods cannot issue root tokens; unlike Vault, Holdfast refuses that before a login: name other policies";
        return Err(Refusal::field(field, text));
    }
    Ok(())
}

/// The response to the write of a role. It warns if the mount shortens the role's tokens.
pub(crate) fn role_stored(ctx: &Context<'_>, settings: &TokenSettings) -> Reply {
    if settings.max_ttl_s <= ctx.mount.max_ttl_s() {
        return Reply::none();
    }
    Reply::none()
        .warn("token_max_ttl is greater than the mount's max_lease_ttl, which limits issued tokens")
}

/// The names directly below a directory, sorted.
pub(crate) fn names_below(
    ctx: &mut Context<'_>,
    directory: &MountName,
) -> Result<Vec<String>, Refusal> {
    let found = ctx.txn.list(directory, ScanGuard::PointInTime)?;
    Ok(found.into_iter().map(|child| child.component).collect())
}

/// Lists the roles of a method that stores them as `role/<name>`.
pub(crate) fn list_roles(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(names_below(ctx, &ctx.root().with("role"))?)
}

pub(crate) fn role_name(ctx: &Context<'_>, role: &str) -> MountName {
    ctx.root().with("role").with(role)
}

pub(crate) fn role_exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    Ok(ctx.txn.contains(&role_name(ctx, call.param("name")))?)
}

pub(crate) fn delete_role(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.txn.delete(&role_name(ctx, call.param("name")))?;
    Ok(Reply::none())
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

/// A random ID in the form of a UUID.
pub(crate) fn random_id(ctx: &Context<'_>) -> String {
    let mut random = [0; 16];
    ctx.txn.fill_random(&mut random);
    holdfast_types::hyphenated(random)
}

/// A 400 with this text.
pub(crate) fn invalid(text: &str) -> Refusal {
    Refusal::Invalid(text.to_owned())
}

/// Bytes as lower-case hexadecimal digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
