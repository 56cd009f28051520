//! Imports of ACME accounts with their IDs and certificates, and of unused EAB keys.

use super::account::{self, Account, CONTACT_BYTES_MAX, CONTACTS_MAX, Eab};
use super::jws::Jwk;
use super::order::IssuedTo;
use super::{limits, records};
use crate::pki::certify::CERTIFICATES;
use crate::pki::import::{check_id, check_time, serial};
use data_encoding::BASE64;
use holdfast_contract::{
    Context, Import, Refusal, check_entries, check_length, described, described_with_dates,
};
use holdfast_types::Date;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// Maximum size in bytes of the directory path, and of the EAB key ID, of an imported ACME account.
const TEXT_BYTES_MAX: usize = 1024;

pub(in crate::pki) static IMPORTS: &[Import] = &[
    Import { name: "acme-account", state: account_state, put: put_account, remove: remove_account },
    Import {
        name: "acme-certificate",
        state: owner_state,
        put: put_owner,
        remove: |ctx, key| delete(ctx, "issued", &serial(key)?),
    },
    Import {
        name: "acme-eab",
        state: eab_state,
        put: put_eab,
        remove: |ctx, id| delete(ctx, "eab", id),
    },
];

fn delete(ctx: &mut Context<'_>, kind: &str, id: &str) -> Result<(), Refusal> {
    Ok(ctx.txn.delete(&records(ctx, kind).with(id))?)
}

fn check_directory(path: &str) -> Result<(), Refusal> {
    if path.rsplit('/').next() != Some("acme") {
        return Err(Refusal::field("directory", "must be a path such as roles/web/acme"));
    }
    check_length("directory", path, TEXT_BYTES_MAX)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GivenAccount {
    jwk: Json,
    directory: String,
    contact: Vec<String>,
    active: bool,
    eab: String,
    created_ms: u64,
    revoked_ms: u64,
    /// When its last certificate expires. Tidying keeps the account until then.
    needed_ms: u64,
}

fn account_state(ctx: &mut Context<'_>, id: &str) -> Result<Option<Json>, Refusal> {
    let account = account::load(ctx, id)?;
    Ok(account.map(|it| json!([it.thumbprint, it.contact, it.active, it.revoked_ms])))
}

fn put_account(ctx: &mut Context<'_>, id: &str, data: &Json) -> Result<(), Refusal> {
    check_id("key", id)?;
    let given: GivenAccount = described_with_dates(ctx.txn.calendar(), data)?;
    check_directory(&given.directory)?;
    check_length("eab", &given.eab, TEXT_BYTES_MAX)?;
    check_time("created_ms", given.created_ms)?;
    check_time("revoked_ms", given.revoked_ms)?;
    check_entries("contact", &given.contact, CONTACTS_MAX)?;
    for contact in &given.contact {
        check_length("contact", contact, CONTACT_BYTES_MAX)?;
    }
    let what = "is not valid or of an unsupported type";
    let jwk = Jwk::parse(&given.jwk).ok_or_else(|| Refusal::field("jwk", what))?;
    let known = account::account_id(ctx, &given.directory, &jwk.thumbprint)?;
    if known != id && account::load(ctx, &known)?.is_some() {
        return Err(Refusal::field("jwk", "has another account in this directory"));
    }
    forget_id(ctx, id)?;
    let name = account::imported_id(ctx, &given.directory, &jwk.thumbprint);
    ctx.txn.put(&name, Zeroizing::new(id.as_bytes().to_vec()))?;
    let account = Account {
        id: id.to_owned(),
        key: jwk.key,
        thumbprint: jwk.thumbprint,
        contact: given.contact,
        active: given.active,
        eab: given.eab,
        used_ms: given.needed_ms.max(ctx.stamp_ms()),
        directory: given.directory,
        created_ms: given.created_ms,
        revoked_ms: given.revoked_ms,
    };
    account::store(ctx, &account)
}

fn forget_id(ctx: &mut Context<'_>, id: &str) -> Result<(), Refusal> {
    if let Some(old) = account::load(ctx, id)? {
        let name = account::imported_id(ctx, &old.directory, &old.thumbprint);
        ctx.txn.delete(&name)?;
    }
    Ok(())
}

fn remove_account(ctx: &mut Context<'_>, id: &str) -> Result<(), Refusal> {
    forget_id(ctx, id)?;
    limits::delete_account(ctx, id)
}

/// The account that may revoke the certificate whose serial number is the key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Owner {
    account: String,
}

fn owner_state(ctx: &mut Context<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let name = records(ctx, "issued").with(serial(key)?);
    let issued = ctx.txn.load::<IssuedTo>(&name)?;
    Ok(issued.map(|issued| issued.account.as_str().into()))
}

fn put_owner(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let Owner { account } = described(data)?;
    check_id("account", &account)?;
    let serial = serial(key)?;
    let stored = CERTIFICATES.load(ctx, &serial)?;
    let expires_ms = stored
        .map_or(0, |stored| ctx.txn.calendar().time_ms(Date::from_unix_s(stored.not_after_s)));
    let name = records(ctx, "issued").with(serial);
    Ok(ctx.txn.store(&name, &IssuedTo { account, expires_ms })?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GivenEab {
    /// Base64.
    key: String,
    directory: String,
    created_ms: u64,
}

fn eab_state(ctx: &mut Context<'_>, id: &str) -> Result<Option<Json>, Refusal> {
    let eab = ctx.txn.load::<Eab>(&records(ctx, "eab").with(id))?;
    Ok(eab.map(|eab| json!([eab.directory, eab.created_ms])))
}

fn put_eab(ctx: &mut Context<'_>, id: &str, data: &Json) -> Result<(), Refusal> {
    check_id("key", id)?;
    let GivenEab { key, directory, created_ms } = described_with_dates(ctx.txn.calendar(), data)?;
    check_directory(&directory)?;
    check_time("created_ms", created_ms)?;
    let key = BASE64.decode(key.as_bytes()).unwrap_or_default();
    if !(32..=64).contains(&key.len()) {
        return Err(Refusal::field("key", "must be 32 to 64 bytes in base64"));
    }
    let name = records(ctx, "eab").with(id);
    Ok(ctx.txn.store(&name, &Eab { key, directory, created_ms })?)
}
