//! Cubbyhole: JSON objects that belong to a token.
//!
//! Objects are stored below the keyed hash of their token, so a token cannot reach the objects of another one. Revoking
//! a token deletes its objects.

mod import;

use crate::support::fields::in_path;
use crate::support::object;
use crate::support::secret_path::{components, readable, writable};
use holdfast_contract::listing::{self, AFTER, LIMIT};
use holdfast_contract::{Call, Class, Context, Kind, Method, MountName, Refusal, Reply, Route};

/// The cubbyhole engine.
pub(crate) static CUBBYHOLE: Kind = Kind::new(
    "cubbyhole",
    Class::Builtin,
    "Private secrets of a token, deleted when the token expires or is revoked.",
    &[ROUTES],
)
.held(&[])
.imports(&[import::IMPORTS])
.holds_client_data();

static ROUTES: &[Route] = &[Route::new(
    "{path*}",
    "Reads, writes, deletes and lists private secrets of the calling token.",
    &[in_path("path", "Path of the secret."), AFTER, LIMIT],
    &[Method::read(read), Method::write(write), Method::delete(delete), Method::list(list)],
)
.payload()
.exists(exists)];

fn name(ctx: &Context<'_>, path: &str) -> Result<MountName, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    if caller.token_key.is_empty() {
        let text = "cubbyhole operations are only supported by service tokens";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let root = ctx.root().with(caller.token_key.as_str());
    Ok(root.with_all(components(path)))
}

fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let name = name(ctx, writable(call)?)?;
    Ok(ctx.txn.contains(&name)?)
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(ctx, readable(call)?)?;
    object::read(&mut ctx.txn, &name)?.map(Reply::data).ok_or(Refusal::NotFound)
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(ctx, writable(call)?)?;
    object::replace(&mut ctx.txn, &name, call)
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(ctx, writable(call)?)?;
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}

fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name(ctx, call.param("path"))?;
    listing::list(ctx, call, &name)
}
