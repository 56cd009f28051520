//! Identity tokens and the OIDC provider: other systems learn from signed tokens who a caller is.

mod flow;
mod import;
mod keys;
mod provider;
mod settings;
mod signature;
mod template;
mod tokens;

pub(crate) use flow::ROUTES as FLOW_ROUTES;
pub(crate) use import::IMPORTS;
pub(crate) use keys::{HELD as HELD_KEYS, ROUTES as KEY_ROUTES};
pub(crate) use provider::{HELD as HELD_CLIENTS, ROUTES as PROVIDER_ROUTES};
pub(crate) use tokens::ROUTES as TOKEN_ROUTES;

use holdfast_contract::{Refusal, SysContext};

/// The roles or clients that use a key; with `ttl_s`, only those whose tokens live longer.
fn users_of_key(
    ctx: &mut SysContext<'_>,
    key: &str,
    ttl_s: Option<u64>,
) -> Result<Option<String>, Refusal> {
    let outlives = |own_s: u64| ttl_s.is_none_or(|ttl_s| own_s > ttl_s);
    let roles =
        settings::users(ctx, |role: &tokens::Role| role.key == key && outlives(role.ttl_s))?;
    if roles.is_some() {
        return Ok(roles);
    }
    settings::users(ctx, |client: &provider::Client| {
        client.key == key && outlives(client.id_token_ttl_s)
    })
}
