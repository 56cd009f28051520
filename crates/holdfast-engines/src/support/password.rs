//! Generates the passwords of engines.

use holdfast_access::passwords;
use holdfast_contract::{Context, Refusal};
use zeroize::Zeroizing;

/// Generates a password with the policy in an engine's `password_policy`, which may be empty.
pub(crate) fn generate(ctx: &mut Context<'_>, policy: &str) -> Result<Zeroizing<String>, Refusal> {
    match passwords::generate(ctx.txn, ctx.namespace, policy) {
        Err(Refusal::NotFound) => Err(Refusal::field("password_policy", "does not exist")),
        generated => generated,
    }
}
