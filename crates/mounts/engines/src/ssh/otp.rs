//! One-time passwords. sshd asks `verify` through a PAM module whether a password is valid.
//!
//! A password is usable once: `verify` reads and deletes its record in one transaction. Only a hash of it is stored.

use super::principals::{allows_user, default_users};
use super::role::{self, Role};
use crate::support::fields::{ROLE, list, secret, text};
use crate::support::input::texts;
use crate::support::named_records::Named;
use crate::support::object;
use data_encoding::HEXLOWER;
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Appended, Call, Context, Field, FormatGate, Guard, Lease, LeaseHandlers, Method, MountName,
    NewLease, Refusal, Reply, RestoreId, Route, ScanGuard, Stored, admits,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::net::IpAddr;

/// With this text instead of a password, Vault's PAM helper tests its connection.
const ECHO: (&str, &str) = ("verify-echo-request", "verify-echo-response");

const IP: Field = text("ip", "IP address of the host.").required();

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "creds/{name}",
        "Creates a one-time password for a user on a host.",
        &[ROLE, IP, text("username", "User on the host; the role's default_user if missing.")],
        &[Method::write(create)],
    )
    .repeatable(),
    Route::new(
        "verify",
        "Checks a one-time password. It is then no longer valid.",
        &[secret("otp", "The one-time password.").required()],
        &[Method::write(verify)],
    )
    .guard(Guard::Open),
    Route::new(
        "lookup",
        "Lists the roles with which the caller can request one-time passwords for a host.",
        &[IP],
        &[Method::query(lookup)],
    ),
    Route::new(
        "config/zeroaddress",
        "The roles whose one-time passwords may be requested for any address.",
        &[list("roles", "Names of the roles. Their cidr_list is ignored.")],
        &[Method::read(read_zero), Method::write(write_zero), Method::delete(delete_zero)],
    ),
    Route::new(
        "tidy/dynamic-keys",
        "Does nothing: there are no host keys of Vault's former key type `dynamic` to delete.",
        &[],
        &[Method::delete(|_, _| {
            Ok(Reply::json(json!({ "message": "Removed 0 of 0 host keys." })))
        })],
    ),
];

pub(super) static LEASES: LeaseHandlers = LeaseHandlers {
    create: None,
    renew: |_, _, _| {
        let text = "one-time passwords cannot be renewed";
        Err(Refusal::Invalid(text.to_owned()))
    },
    revoke,
};

/// A password that has not been used.
#[derive(Serialize, Deserialize)]
pub(super) struct Unused {
    pub(super) user: String,
    pub(super) ip: String,
    pub(super) role: String,
    /// Milliseconds since the Unix epoch.
    pub(super) created_ms: u64,
    pub(super) expires_ms: u64,
    pub(super) after_restore: RestoreId,
}

impl Stored for Unused {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::RESTORE_IDS, members: &["after_restore"] }];
}

#[derive(Serialize, Deserialize)]
struct LeaseData {
    /// The last component of the record's name.
    hash: String,
}

/// The roles for any address.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct ZeroAddress {
    pub(super) roles: Vec<String>,
}

impl Stored for ZeroAddress {
    const VERSION: u8 = 1;
}

pub(super) const ZERO_ADDRESS: Singleton<ZeroAddress> = Singleton::new("zero-address");

pub(super) fn unused(ctx: &Context<'_>, hash: &str) -> MountName {
    ctx.root().with("otp").with(hash)
}

fn hash(password: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(password.as_bytes()))
}

fn address(call: &Call) -> Result<IpAddr, Refusal> {
    let given: IpAddr = call
        .fields
        .text("ip")
        .unwrap_or_default()
        .trim()
        .parse()
        .map_err(|_| Refusal::field("ip", "must be an IP address"))?;
    Ok(given.to_canonical())
}

fn admits_address(zero: &ZeroAddress, name: &str, role: &Role, ip: IpAddr) -> bool {
    let inside = |networks: &[String]| !networks.is_empty() && admits(networks, Some(ip));
    let listed = zero.roles.iter().any(|listed| listed == name);
    role.key_type == "otp"
        && (listed || inside(&role.cidr_list) && !inside(&role.exclude_cidr_list))
}

fn create(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = role::require(ctx, call, "otp")?;
    let ip = address(call)?;
    let zero = ZERO_ADDRESS.draft(ctx)?;
    if !admits_address(&zero, call.param("name"), &role, ip) {
        let text = "is not in the role's cidr_list, and the role is not in config/zeroaddress (IP does not belong to role)";
        return Err(Refusal::field("ip", text));
    }
    let identity = ctx.caller.and_then(|caller| caller.identity.as_deref());
    let mut default = default_users(&role, identity);
    default.truncate(1);
    let given = call.fields.text("username").unwrap_or_default();
    let user = match (given, default.first()) {
        ("", Some(user)) => user,
        (user, default) if Some(user) == default.map(String::as_str) => user,
        (user, _) if !user.is_empty() && allows_user(&role, identity, user) => user,
        _ => return Err(Refusal::field("username", "is not allowed by the role")),
    };

    let mut random = [0; 16];
    ctx.txn.fill_random(&mut random);
    let password = HEXLOWER.encode(&random);
    let or = |own: u64, default: u64| if own == 0 { default } else { own };
    let mut lease = NewLease::new(&LeaseData { hash: hash(&password) });
    lease.renewable = false;
    lease.max_ttl_s = or(role.max_ttl, ctx.mount.max_ttl_s());
    lease.ttl_s = or(role.ttl, ctx.mount.default_ttl_s()).min(lease.max_ttl_s);
    let valid_ms = lease.ttl_s.saturating_mul(1000);
    let record = Unused {
        user: user.to_owned(),
        ip: ip.to_string(),
        role: call.param("name").to_owned(),
        created_ms: ctx.stamp_ms(),
        expires_ms: ctx.stamp_ms().saturating_add(valid_ms),
        after_restore: ctx.txn.restore_id(),
    };
    ctx.txn.store(&unused(ctx, &hash(&password)), &record)?;
    let data = object::of([
        ("key", password.into()),
        ("key_type", "otp".into()),
        ("username", record.user.into()),
        ("ip", record.ip.into()),
        ("port", role.port.cast_signed().into()),
    ]);
    Ok(Reply::leased(data, lease))
}

fn verify(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let password = call.fields.text("otp").unwrap_or_default().trim();
    if password == ECHO.0 {
        return Ok(Reply::json(json!({ "message": ECHO.1 })));
    }
    ctx.mount.check_resumed()?;
    let name = unused(ctx, &hash(password));
    let found = ctx.txn.load::<Unused>(&name)?;
    let found = found.filter(|found| ctx.now_ms() < found.expires_ms);
    // After a restore it is not known whether it was used.
    let found = found
        .filter(|found| !ctx.txn.may_have_lost_uses(found.after_restore, found.created_ms))
        .ok_or_else(|| Refusal::Invalid("OTP not found".to_owned()))?;
    ctx.txn.delete(&name)?;
    Ok(Reply::json(json!({
        "username": found.user,
        "ip": found.ip,
        "role_name": found.role,
    })))
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let name = unused(ctx, &lease.data::<LeaseData>()?.hash);
    Ok(ctx.txn.delete(&name)?)
}

fn lookup(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let ip = address(call)?;
    let zero = ZERO_ADDRESS.draft(ctx)?;
    let mut found = Vec::new();
    for name in Role::ALL.names(ctx, ScanGuard::PointInTime)? {
        let denied = (ctx.denies)(&format!("{}creds/{name}", ctx.mount.path));
        let role = Role::ALL.load(ctx, &name)?;
        if !denied && role.is_some_and(|role| admits_address(&zero, &name, &role, ip)) {
            found.push(name);
        }
    }
    let found = (!found.is_empty()).then_some(found);
    Ok(Reply::json(json!({ "roles": found })))
}

fn read_zero(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let zero = ZERO_ADDRESS.draft(ctx)?;
    if zero.roles.is_empty() {
        return Err(Refusal::NotFound);
    }
    Ok(Reply::json(json!({ "roles": zero.roles })))
}

fn write_zero(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let roles = texts(&call.fields, "roles")?.to_vec();
    if roles.is_empty() {
        let text = "is required (Missing roles); delete this path to remove all roles";
        return Err(Refusal::field("roles", text));
    }
    for name in &roles {
        if !Role::ALL.contains(ctx, name)? {
            return Err(Refusal::field("roles", "contains a role that does not exist"));
        }
    }
    ZERO_ADDRESS.store(ctx, &ZeroAddress { roles })?;
    Ok(Reply::none())
}

fn delete_zero(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    ZERO_ADDRESS.delete(ctx)?;
    Ok(Reply::none())
}

/// Removes a deleted role from the list, so that a new role with its name does not inherit the right.
pub(super) fn forget_role(ctx: &mut Context<'_>, role: &str) -> Result<(), Refusal> {
    let mut zero = ZERO_ADDRESS.draft(ctx)?;
    if zero.roles.iter().any(|name| name == role) {
        zero.roles.retain(|name| name != role);
        ZERO_ADDRESS.store(ctx, &zero)?;
    }
    Ok(())
}
