//! Imports of the CA, the roles for any address, and unused one-time passwords.

use super::authority::{Authority, CA, parse_pair};
use super::otp::{Unused, ZERO_ADDRESS, forget_role, unused};
use super::role::Role;
use crate::support::named_records::Named;
use data_encoding::HEXLOWER;
use holdfast_contract::{Context, Import, Refusal, check_length, described, described_with_dates};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::net::IpAddr;
use zeroize::Zeroizing;

/// Maximum size in bytes of the user and role name of an imported one-time password.
const TEXT_BYTES_MAX: usize = 1024;

pub(super) static IMPORTS: &[Import] = &[
    Import {
        name: "ca",
        state: |ctx, _| Ok(CA.load(ctx)?.map(|ca| ca.public_key.as_str().into())),
        put: put_ca,
        remove: |ctx, _| CA.delete(ctx),
    },
    // One item per role, because deleting a role changes the list.
    Import { name: "zero-address", state: zero_state, put: put_zero, remove: forget_role },
    Import { name: "otp", state: otp_state, put: put_otp, remove: remove_otp },
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyPair {
    private_key: String,
    public_key: String,
}

fn put_ca(ctx: &mut Context<'_>, _: &str, data: &Json) -> Result<(), Refusal> {
    let KeyPair { private_key, public_key } = described(data)?;
    if public_key.trim().is_empty() {
        return Err(Refusal::field("public_key", "is required"));
    }
    let key = parse_pair(&Zeroizing::new(private_key), &public_key)?;
    CA.store(ctx, &Authority { key, public_key })
}

fn zero_state(ctx: &mut Context<'_>, role: &str) -> Result<Option<Json>, Refusal> {
    let is_listed = ZERO_ADDRESS.draft(ctx)?.roles.iter().any(|name| name == role);
    Ok(is_listed.then_some(Json::Bool(true)))
}

fn put_zero(ctx: &mut Context<'_>, role: &str, _: &Json) -> Result<(), Refusal> {
    Role::ALL.require(ctx, role, "the role does not exist")?;
    let mut zero = ZERO_ADDRESS.draft(ctx)?;
    if !zero.roles.iter().any(|name| name == role) {
        zero.roles.push(role.to_owned());
    }
    ZERO_ADDRESS.store(ctx, &zero)
}

/// Its key is the SHA-256 hash of the password.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Password {
    user: String,
    ip: IpAddr,
    role: String,
    expires_ms: u64,
}

fn otp_state(ctx: &mut Context<'_>, hash: &str) -> Result<Option<Json>, Refusal> {
    let found = ctx.txn.load::<Unused>(&unused(ctx, hash))?;
    Ok(found.map(|it| json!([it.user, it.ip, it.role, it.expires_ms])))
}

fn put_otp(ctx: &mut Context<'_>, hash: &str, data: &Json) -> Result<(), Refusal> {
    if !HEXLOWER.decode(hash.as_bytes()).is_ok_and(|bytes| bytes.len() == 32) {
        return Err(Refusal::field("key", "must be a SHA-256 hash in hexadecimal"));
    }
    let given: Password = described_with_dates(ctx.txn.calendar(), data)?;
    check_length("user", &given.user, TEXT_BYTES_MAX)?;
    check_length("role", &given.role, TEXT_BYTES_MAX)?;
    let record = Unused {
        user: given.user,
        ip: given.ip.to_canonical().to_string(),
        role: given.role,
        created_ms: ctx.stamp_ms(),
        expires_ms: given.expires_ms,
        after_restore: ctx.txn.restore_id(),
    };
    Ok(ctx.txn.store(&unused(ctx, hash), &record)?)
}

fn remove_otp(ctx: &mut Context<'_>, hash: &str) -> Result<(), Refusal> {
    Ok(ctx.txn.delete(&unused(ctx, hash))?)
}
