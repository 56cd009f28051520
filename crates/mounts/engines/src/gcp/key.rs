//! `{account}/key`: keys of service accounts, removed when their lease ends.

use super::account::{self, Account};
use super::upstream::{Remove, RemoveById, Upload};
use super::{NAME, config, roleset};
use crate::pki;
use crate::support::cloud::{self, ask};
use crate::support::fields::duration;
use crate::support::{new_key, object};
use data_encoding::{BASE64, HEXLOWER};
use holdfast_contract::{
    Call, Context, Field, FieldKind, Lease, LeaseHandlers, NewLease, Object, Refusal, Reply,
};
use holdfast_keys::{KeyType, PrivateKey};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

/// Clocks may differ by this much, in seconds.
const CLOCK_S: u64 = 10 * 60;

pub(super) static LEASES: LeaseHandlers = LeaseHandlers {
    create: Some(create),
    // The certificate is valid as long as the lease can be renewed.
    renew: |_, _, _| Ok(()),
    revoke,
};

pub(super) static FIELDS: [Field; 4] = [
    NAME,
    Field::refused(
        "key_algorithm",
        FieldKind::Text,
        "\"KEY_ALG_RSA_2048\"",
        "Keys are always `KEY_ALG_RSA_2048`.",
    ),
    Field::refused(
        "key_type",
        FieldKind::Text,
        "\"TYPE_GOOGLE_CREDENTIALS_FILE\"",
        "Keys are always `TYPE_GOOGLE_CREDENTIALS_FILE`.",
    ),
    duration("ttl", "Lease TTL; the `ttl` in `config` by default."),
];
const ALGORITHM: &str = "KEY_ALG_RSA_2048";
const KIND: &str = "TYPE_GOOGLE_CREDENTIALS_FILE";

/// The data of a lease.
#[derive(Serialize, Deserialize)]
struct Key {
    email: String,
    project: String,
    unique_id: String,
    /// SHA-256 of the public key, hexadecimal.
    digest: String,
    /// The roleset of the account; empty for a static account, and in leases of earlier versions.
    #[serde(default)]
    roleset: String,
    /// The ID of a key that Google has generated for another server. It has no digest.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    id: String,
}

/// Generates a key. The pipeline commits it, then calls [`create`].
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let account = account::of_call(ctx, call)?;
    lease(ctx, call, &account, "")
}

/// The response with a key of an account.
pub(super) fn lease(
    ctx: &mut Context<'_>,
    call: &Call,
    account: &Account,
    roleset: &str,
) -> Result<Reply, Refusal> {
    if !account.has_keys {
        let text = "the secret_type of this account is access_token";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let config = config::load(ctx)?;
    let key = new_key::generate(ctx, KeyType::Rsa2048)?;
    let public = key.public_key().map_err(|_| Refusal::Internal("the key has no public key"))?;
    let mut lease = NewLease::new(&Key {
        email: account.email.clone(),
        project: account.project.clone(),
        unique_id: account.unique_id.clone(),
        digest: HEXLOWER.encode(&Sha256::digest(public.spki_der())),
        roleset: roleset.to_owned(),
        id: String::new(),
    });
    lease.secret = key.pkcs8_pem();
    lease.ttl_s = call.fields.seconds("ttl").unwrap_or(config.ttl_s);
    lease.max_ttl_s = config.max_ttl_s;
    Ok(Reply::leased(Object::new(), lease))
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Object, Refusal> {
    let key: Key = lease.data()?;
    let config = config::load(ctx)?;
    let private = PrivateKey::from_pem(&lease.secret)
        .map_err(|_| Refusal::Internal("the lease has no key"))?;
    let from_s = ctx.txn.checked_date(lease.issued_ms)?.unix_s().saturating_sub(CLOCK_S);
    let to_s = ctx.txn.checked_date(lease.last_ms)?.unix_s().saturating_add(CLOCK_S);
    let certificate = pki::envelope(ctx, &private, from_s, to_s)?;
    let upload = Upload { email: key.email.clone(), certificate };
    let id = ask(ctx, &config.service_account()?, upload)?;
    let (token_uri, domain) = config.token_uri_and_domain();
    let file = json!({
        "type": "service_account",
        "project_id": key.project,
        "private_key_id": *id,
        "private_key": lease.secret,
        "client_email": key.email,
        "client_id": key.unique_id,
        "auth_uri": "https://accounts.google.com/o/oauth2/auth",
        "token_uri": token_uri,
        "universe_domain": domain,
    });
    let file = Zeroizing::new(file.to_string());
    Ok(object::of([
        ("private_key_data", BASE64.encode(file.as_bytes()).into()),
        ("key_algorithm", ALGORITHM.into()),
        ("key_type", KIND.into()),
    ]))
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let key: Key = lease.data()?;
    let account = config::load(ctx)?.service_account()?;
    if !key.id.is_empty() {
        let remove = RemoveById { project: key.project, email: key.email, id: key.id };
        return ask(ctx, &account, remove).map(drop);
    }
    let remove = Remove { project: key.project, email: key.email.clone(), digest: key.digest };
    let found = ask(ctx, &account, remove)?;
    // The key went with its account, so it cannot just be missing from a list that is out of date.
    if !key.roleset.is_empty() && roleset::has_deleted(ctx, &key.roleset, &key.email)? {
        return Ok(());
    }
    cloud::check_removed(ctx, lease, *found)
}
