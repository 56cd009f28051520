//! Accounts, and keys with which operators admit them.

use super::jws::{Binding, Jwk, Message, Signer};
use super::problem::{Failure, Problem};
use super::{Directory, directory_path, document, limits, records};
use crate::pki::authority::new_id;
use crate::pki::x509::encoded;
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use der::Decode;
use holdfast_contract::listing::page;
use holdfast_contract::{
    Appended, Call, Context, FormatGate, MountName, Object, Refusal, Reply, ScanGuard, Stored,
};
use holdfast_keys::PublicKey;
use holdfast_types::rfc3339_sortable;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use x509_cert::SubjectPublicKeyInfo;

/// Maximum number of contacts per ACME account.
pub(super) const CONTACTS_MAX: usize = 10;
/// Maximum size of a contact of an ACME account in bytes.
pub(super) const CONTACT_BYTES_MAX: usize = 256;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Account {
    pub(super) id: String,
    pub(super) key: PublicKey,
    pub(super) thumbprint: String,
    pub(super) contact: Vec<String>,
    pub(super) active: bool,
    /// Id of the external account, empty if there is none.
    pub(super) eab: String,
    /// Milliseconds since the Unix epoch.
    pub(super) used_ms: u64,
    /// The path of its directory; empty if it was created before format 4.
    pub(super) directory: String,
    /// 0 if it was created before format 4.
    pub(super) created_ms: u64,
    /// When an operator revoked it; 0 if none has.
    pub(super) revoked_ms: u64,
}

impl Stored for Account {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::ACME_ACCOUNT_DETAILS,
        members: &["directory", "created_ms", "revoked_ms"],
    }];
}

/// A key that an operator gives to a client. It admits one account.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Eab {
    pub(super) key: Vec<u8>,
    /// The path of the directory for which it is valid.
    pub(super) directory: String,
    pub(super) created_ms: u64,
}

impl Stored for Eab {
    const VERSION: u8 = 1;
}

impl Account {
    pub(super) fn public_key(&self) -> Result<SubjectPublicKeyInfo, Refusal> {
        encoded(SubjectPublicKeyInfo::from_der(self.key.spki_der()))
    }
}

fn derived_id(directory: &str, thumbprint: &str) -> String {
    let hash = Sha256::digest(format!("{directory}\0{thumbprint}"));
    HEXLOWER.encode(&hash[..16])
}

/// The record with the id of an imported account, which its client knows and which therefore stays.
pub(super) fn imported_id(ctx: &Context<'_>, directory: &str, thumbprint: &str) -> MountName {
    records(ctx, "imported").with(derived_id(directory, thumbprint))
}

/// The id of the account with this key in a directory, so that a key has one account there.
pub(super) fn account_id(
    ctx: &mut Context<'_>,
    directory: &str,
    thumbprint: &str,
) -> Result<String, Refusal> {
    Ok(match ctx.txn.get(&imported_id(ctx, directory, thumbprint))? {
        Some(id) => String::from_utf8_lossy(&id).into_owned(),
        None => derived_id(directory, thumbprint),
    })
}

pub(super) fn load(ctx: &mut Context<'_>, id: &str) -> Result<Option<Account>, Refusal> {
    let name = records(ctx, "account").with(id);
    Ok(ctx.txn.load::<Account>(&name)?.map(|found| (*found).clone()))
}

pub(super) fn store(ctx: &mut Context<'_>, account: &Account) -> Result<(), Refusal> {
    let name = records(ctx, "account").with(&account.id);
    Ok(ctx.txn.store(&name, account)?)
}

/// Notes that an account was used, so that it is not deleted.
pub(super) fn touch(ctx: &mut Context<'_>, account: &Account) -> Result<(), Refusal> {
    let mut account = account.clone();
    account.used_ms = ctx.stamp_ms();
    store(ctx, &account)
}

/// The account that signed a message.
pub(super) fn of(
    ctx: &mut Context<'_>,
    directory: &Directory,
    message: &Message,
) -> Result<Account, Failure> {
    let Signer::Account(id) = &message.signer else {
        return Err(Problem::malformed("this resource requires kid").into());
    };
    let what = "the account does not exist in this directory";
    let unknown = || Problem::new(400, "accountDoesNotExist", what);
    let account = load(ctx, id)?.ok_or_else(unknown)?;
    if account.id != account_id(ctx, &directory.path, &account.thumbprint)? {
        return Err(unknown().into());
    }
    message.check(&account.key)?;
    if !account.active {
        return Err(Problem::unauthorized("the account was deactivated or revoked").into());
    }
    if directory.config.eab_policy == "always-required" && account.eab.is_empty() {
        let text = "accounts without an external account are no longer accepted";
        return Err(Problem::unauthorized(text).into());
    }
    Ok(account)
}

fn shown(directory: &Directory, account: &Account, status: u16) -> Reply {
    let url = directory.at(&format!("account/{}", account.id));
    let mut reply = document(&json!({
        "status": if account.active { "valid" } else { "deactivated" },
        "contact": account.contact,
        "orders": directory.at("orders"),
    }));
    reply.status = Some(status);
    reply.headers.push(("location".into(), url));
    reply
}

fn contacts(payload: &Object) -> Result<Vec<String>, Failure> {
    let wrong = || {
        let text =
            format!("an account has at most {CONTACTS_MAX} contacts, such as mailto:a@example.com");
        Problem::new(400, "invalidContact", text)
    };
    let Some(list) = payload.get("contact") else {
        return Ok(Vec::new());
    };
    let list = list.as_array().filter(|list| list.len() <= CONTACTS_MAX).ok_or_else(wrong)?;
    let text = |contact: &Json| {
        let contact = contact.as_str().filter(|text| text.len() <= CONTACT_BYTES_MAX);
        contact.map(str::to_owned).ok_or_else(|| Failure::from(wrong()))
    };
    list.iter().map(text).collect()
}

/// Creates an account, or finds the one with the same key.
pub(super) fn create(
    ctx: &mut Context<'_>,
    directory: &Directory,
    message: &Message,
) -> Result<Reply, Failure> {
    let Signer::Key(key) = &message.signer else {
        return Err(Problem::malformed("this resource requires jwk").into());
    };
    let payload = message.content()?;
    let id = account_id(ctx, &directory.path, &key.thumbprint)?;
    if let Some(account) = load(ctx, &id)? {
        if !account.active {
            return Err(Problem::unauthorized("the account was deactivated or revoked").into());
        }
        return Ok(shown(directory, &account, 200));
    }
    if payload.get("onlyReturnExisting") == Some(&Json::Bool(true)) {
        return Err(Problem::new(400, "accountDoesNotExist", "the account does not exist").into());
    }
    let mut eab = String::new();
    if let Some(binding) = payload.get("externalAccountBinding") {
        eab = admit(ctx, directory, key, binding)?;
    } else if directory.config.eab_policy != "not-required" {
        let text = "an external account is required";
        return Err(Problem::new(403, "externalAccountRequired", text).into());
    }
    let has_details = ctx.txn.supports(FormatGate::ACME_ACCOUNT_DETAILS);
    let (path, created_ms) = if has_details.map_err(Refusal::from)? {
        (directory.path.clone(), ctx.stamp_ms())
    } else {
        (String::new(), 0)
    };
    let account = Account {
        id,
        key: key.key.clone(),
        thumbprint: key.thumbprint.clone(),
        contact: contacts(payload)?,
        active: true,
        eab,
        used_ms: ctx.stamp_ms(),
        directory: path,
        created_ms,
        revoked_ms: 0,
    };
    // The operator has admitted accounts with a binding.
    if account.eab.is_empty() {
        limits::add_account(ctx, &account.id)?;
    }
    store(ctx, &account)?;
    Ok(shown(directory, &account, 201))
}

/// Checks a binding to an external account, and deletes its key.
fn admit(
    ctx: &mut Context<'_>,
    directory: &Directory,
    key: &Jwk,
    binding: &Json,
) -> Result<String, Failure> {
    let wrong = || Problem::unauthorized("the binding to the external account is not valid");
    let binding = Binding::parse(binding, key, &directory.at("new-account")).ok_or_else(wrong)?;
    let name = records(ctx, "eab").with(&binding.id);
    let eab = ctx.txn.load::<Eab>(&name)?.ok_or_else(wrong)?;
    if eab.directory != directory.path || !binding.is_signed_with(&eab.key) {
        return Err(wrong().into());
    }
    ctx.txn.delete(&name)?;
    Ok(binding.id)
}

/// Shows, changes or deactivates an account.
pub(super) fn change(
    ctx: &mut Context<'_>,
    directory: &Directory,
    account: &Account,
    message: &Message,
) -> Result<Reply, Failure> {
    let mut account = account.clone();
    if let Some(payload) = &message.payload {
        if payload.contains_key("contact") {
            account.contact = contacts(payload)?;
        }
        if payload.get("status").and_then(Json::as_str) == Some("deactivated") {
            account.active = false;
        }
        store(ctx, &account)?;
    }
    Ok(shown(directory, &account, 200))
}

/// Creates a key for an external account.
pub(super) fn new_eab(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut key = vec![0; 32];
    ctx.txn.fill_random(&mut key);
    let id = new_id(ctx);
    let path = directory_path(call);
    let eab = Eab {
        key,
        directory: path.strip_suffix("/new-eab").unwrap_or(&path).to_owned(),
        created_ms: ctx.stamp_ms(),
    };
    ctx.txn.store(&records(ctx, "eab").with(&id), &eab)?;
    Ok(Reply::json(json!({
        "id": id,
        "key": BASE64URL_NOPAD.encode(&eab.key),
        "key_type": "hs",
        "acme_directory": format!("{}/directory", eab.directory),
        "created_on": rfc3339_sortable(ctx.txn.date(eab.created_ms)),
    })))
}

pub(super) fn list_eab(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let below = records(ctx, "eab");
    let ids = ctx
        .txn
        .list(&below, ScanGuard::PointInTime)?
        .into_iter()
        .map(|child| child.component)
        .collect();
    let ids = page(call, ids);
    let mut details = Object::new();
    for id in ids.iter().take(1000) {
        if let Some(eab) = ctx.txn.load::<Eab>(&below.clone().with(id))? {
            let detail = json!({
                "key_type": "hs",
                "acme_directory": format!("{}/directory", eab.directory),
                "created_on": rfc3339_sortable(ctx.txn.date(eab.created_ms)),
            });
            details.insert(id.clone(), detail);
        }
    }
    let is_partial = details.len() < ids.len();
    let mut reply = Reply::keys(ids)?.with("key_info", details);
    if is_partial {
        reply = reply.warn("key_info covers only the first keys; continue with `after`");
    }
    Ok(reply)
}

pub(super) fn delete_eab(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = records(ctx, "eab").with(call.param("key_id"));
    if !ctx.txn.contains(&name)? {
        return Ok(Reply::none().warn("no unused key has this id"));
    }
    ctx.txn.delete(&name)?;
    // Vault answers 200.
    Ok(Reply::data(Object::new()))
}

/// Deletes accounts that were not used for some time. Reads up to `limit` after `cursor`, and returns how many it read and deleted.
pub(in crate::pki) fn tidy_accounts(
    ctx: &mut Context<'_>,
    cursor: &mut Vec<u8>,
    keep_s: u64,
    limit: usize,
) -> Result<(usize, u64), Refusal> {
    let below = records(ctx, "account");
    let accounts = ctx.txn.read_below::<Account>(&below, cursor, limit, ScanGuard::Repeated)?;
    let now_ms = ctx.now_ms();
    let mut deleted = 0;
    for (id, account) in &accounts {
        // A start with a wrong clock ages it in cluster time only.
        let by_date =
            ctx.txn.date(now_ms).unix_ms().saturating_sub(ctx.txn.date(account.used_ms).unix_ms());
        if now_ms.saturating_sub(account.used_ms).min(by_date) > keep_s * 1000 {
            limits::delete_account(ctx, id)?;
            deleted += 1;
        }
    }
    Ok((accounts.len(), deleted))
}
