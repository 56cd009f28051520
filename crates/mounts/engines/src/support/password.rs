//! Generates the passwords of engines.

use holdfast_contract::{Context, Refusal};
use zeroize::Zeroizing;

/// Generates a password with the policy in an engine's `password_policy`, which may be empty.
pub(crate) fn generate(ctx: &mut Context<'_>, policy: &str) -> Result<Zeroizing<String>, Refusal> {
    match ctx.host().generate_password(policy) {
        Err(Refusal::NotFound) => Err(Refusal::field("password_policy", "does not exist")),
        generated => generated,
    }
}

/// Generates a password with the policy, or of `length` letters and digits if there is none.
pub(crate) fn generate_or_plain(
    ctx: &mut Context<'_>,
    policy: &str,
    length: usize,
) -> Result<Zeroizing<String>, Refusal> {
    if !policy.is_empty() {
        return generate(ctx, policy);
    }
    let mut password = Zeroizing::new(String::with_capacity(length));
    let mut random = Zeroizing::new([0; 256]);
    while password.len() < length {
        ctx.txn.fill_random(&mut *random);
        let plain = random.iter().filter(|byte| byte.is_ascii_alphanumeric());
        let missing = length - password.len();
        password.extend(plain.take(missing).map(|byte| char::from(*byte)));
    }
    Ok(password)
}
