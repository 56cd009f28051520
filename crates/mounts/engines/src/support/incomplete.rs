//! Settings that Vault stores although they cannot work yet, such as a cloud account without a key.
//! Terraform and scripts write them in any order. They are checked again when they are used.

use crate::support::template::{self, Facts};
use holdfast_contract::{Context, FormatGate, Refusal};

/// Minimum number of random characters in the name of a dynamic LDAP, RabbitMQ or AWS account.
const RANDOM_MIN: usize = 8;

/// Accepts settings whose check has failed, and returns a warning instead. Nodes before format 4
/// rely on the check at the write, so it still fails during an upgrade.
pub(crate) fn allow(
    ctx: &Context<'_>,
    checked: Result<(), Refusal>,
) -> Result<Option<String>, Refusal> {
    match checked {
        Err(Refusal::Invalid(why)) if ctx.txn.supports(FormatGate::INCOMPLETE_SETTINGS)? => {
            let warning = format!("the settings are stored, but may not work: {why}");
            Ok(Some(warning))
        }
        checked => checked.map(|()| None),
    }
}

/// Like [`allow`], where Vault's clients expect a response without content. The warning goes to the log.
pub(crate) fn allow_and_log(
    ctx: &Context<'_>,
    checked: Result<(), Refusal>,
) -> Result<(), Refusal> {
    if let Some(warning) = allow(ctx, checked)? {
        tracing::warn!(mount = %ctx.mount.id, warning, "settings are incomplete");
    }
    Ok(())
}

/// Refuses a `username_template` that cannot be evaluated, and warns if [`unique_name`] may refuse
/// its names.
pub(crate) fn check_template(ctx: &Context<'_>, text: &str) -> Result<Option<String>, Refusal> {
    let checked = template::check(text);
    match example(text, "example", "example", 0) {
        Ok(_) => allow(ctx, checked),
        Err(why) => Err(checked.err().unwrap_or(why)),
    }
}

/// A name for a new account of the caller, which no other account has. Otherwise the new account
/// could replace an existing one, which would be removed with the lease.
pub(crate) fn unique_name(ctx: &Context<'_>, text: &str, role: &str) -> Result<String, Refusal> {
    check_unique(ctx, text, role)?;
    template::new_name(ctx, text, role)
}

pub(crate) fn check_unique(ctx: &Context<'_>, text: &str, role: &str) -> Result<(), Refusal> {
    if !is_unique(ctx, text, role)? {
        let text = format!(
            "must give names with at least {RANDOM_MIN} random characters; unlike Vault, Holdfast requires them so that no existing account is replaced: add {{{{random {RANDOM_MIN}}}}}"
        );
        return Err(Refusal::field("username_template", &text));
    }
    Ok(())
}

/// Whether the names for this caller and role have enough random characters. A template's
/// conditions can give a fixed name to some of them only.
pub(crate) fn is_unique(ctx: &Context<'_>, text: &str, role: &str) -> Result<bool, Refusal> {
    let caller = ctx.caller.map_or("", |caller| &caller.display_name);
    let (one, other) = (example(text, caller, role, 0)?, example(text, caller, role, 0x11)?);
    let differing = one.bytes().zip(other.bytes()).filter(|(a, b)| a != b);
    Ok(differing.count() >= RANDOM_MIN)
}

/// The name for which all random bytes have one value.
fn example(text: &str, display_name: &str, role_name: &str, random: u8) -> Result<String, Refusal> {
    let facts = Facts { display_name, role_name, now_ms: 0, fill: &|bytes| bytes.fill(random) };
    template::render(text, &facts)
        .map_err(|why| Refusal::Invalid(format!("field \"username_template\": {why}")))
}
