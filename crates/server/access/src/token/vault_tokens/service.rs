//! Imports service tokens. The key of an import is the token's accessor.
//!
//! Between two imports, a token can be used on both servers. It then has the later of both expiry times and the uses that
//! neither has spent, and stays revoked if either has revoked it. If it has only expired here, a renewal in Vault brings it
//! back.

use super::{DAY_MS, delete_at, name};
use crate::policy::PolicyName;
use crate::token::create::{add_child, login_anchor};
use crate::token::keys::{
    accessor_name, by_accessor, child_name, children_name, load, namespace_anchor, token_key,
    token_name,
};
use crate::token::record::{AccessorRecord, Expiry, State, TokenRecord};
use crate::token::text::ACCESSOR_LEN;
use crate::token::{revoke, revoke_later, revoke_orphan, validate};
use holdfast_barrier::{Bounded, FormatGate, Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::{
    Issuer, Refusal, SysContext, check_networks, described_with_dates, mounts, namespaces,
    normal_name,
};
use holdfast_lease::limits::{self, Counted};
use holdfast_lease::{Expiring, reschedule};
use holdfast_types::NamespaceId;
use holdfast_types::limits::{TOKEN_BYTES_MAX, TOKEN_POLICIES_MAX};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// How long a [`History`] is kept in milliseconds: longer than any migration takes.
const HISTORY_MS: u64 = 366 * DAY_MS;
/// Maximum number of children that an imported token can have without losing them when Vault revokes it alone.
const CHILDREN_MAX: usize = 100_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Described {
    token: String,
    /// The parent token, which was imported before.
    parent: Option<String>,
    policies: Vec<String>,
    meta: BTreeMap<String, String>,
    display_name: String,
    path: String,
    role: String,
    entity_id: String,
    bound_cidrs: Vec<String>,
    created_ms: u64,
    renewed_ms: u64,
    /// `None` for a root token that does not expire.
    expires_ms: Option<u64>,
    ttl_s: u64,
    explicit_max_ttl_s: u64,
    period_s: u64,
    num_uses: u64,
    renewable: bool,
    login: Option<Login>,
    /// The earliest expiry of the token and its ancestors. It makes the token come again with an ancestor that was renewed.
    #[serde(rename = "valid_until_ms")]
    _valid_until_ms: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Login {
    mount_path: String,
    mount_accessor: String,
    issuer: LoginIssuer,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct LoginIssuer {
    alias: String,
    policies: Vec<String>,
    role: String,
    proof: String,
}

/// What has happened to an imported token here, and must outlast its record.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct History {
    /// The uses that it had in Vault at the last import.
    source_uses: u64,
    /// The uses that it has here, while it has no record.
    uses_left: u64,
    revoked: bool,
}

impl Stored for History {
    const VERSION: u8 = 1;
}

impl History {
    fn path(accessor: &str) -> String {
        format!("imported/{accessor}")
    }

    fn load(txn: &mut Txn, accessor: &str) -> Result<Self, TxnError> {
        let found = txn.load::<Self>(&name(&Self::path(accessor)))?;
        Ok(found.map_or_else(Self::default, |found| *found))
    }

    fn store(self, txn: &mut Txn, accessor: &str) -> Result<(), TxnError> {
        let path = Self::path(accessor);
        if !txn.contains(&name(&path))? {
            let end_ms = txn.now_ms().saturating_add(HISTORY_MS);
            delete_at(txn, &path, None, Some(end_ms))?;
        }
        txn.store(&name(&path), &self)
    }
}

/// Vault's accessors are longer than ours.
#[must_use]
pub const fn is_imported(accessor: &str) -> bool {
    accessor.len() > ACCESSOR_LEN
}

/// Whether the imported token with this accessor was revoked or used up here.
pub fn was_revoked(txn: &mut Txn, accessor: &str) -> Result<bool, TxnError> {
    Ok(History::load(txn, accessor)?.revoked)
}

/// An empty record for a token that the migration has removed, until the token's records are deleted.
fn withdrawn_name(accessor: &str) -> Name {
    name(&format!("withdrawn/{accessor}"))
}

/// Called when the record of any token is deleted. `with_anchor` says that its auth method or namespace was removed.
pub(crate) fn remember(
    txn: &mut Txn,
    record: &TokenRecord,
    with_anchor: bool,
) -> Result<(), TxnError> {
    let revoked = with_anchor || record.state != State::Live;
    let is_needed = is_imported(&record.accessor) && (revoked || record.num_uses > 0);
    if !is_needed || !txn.supports(FormatGate::VAULT_MIGRATION)? {
        return Ok(());
    }
    let withdrawn = withdrawn_name(&record.accessor);
    if txn.contains(&withdrawn)? {
        txn.delete(&withdrawn)?;
        return txn.delete(&name(&History::path(&record.accessor)));
    }
    let history =
        History { uses_left: record.num_uses, revoked, ..History::load(txn, &record.accessor)? };
    history.store(txn, &record.accessor)
}

pub(super) fn put(ctx: &mut SysContext<'_>, accessor: &str, data: &Json) -> Result<(), Refusal> {
    let mut given: Described = described_with_dates(ctx.txn.calendar(), data)?;
    check(accessor, &given)?;
    let key = token_key(ctx.txn, &given.token);
    let parent = given.parent.take().map(|text| token_key(ctx.txn, &text));
    let mut record = record(ctx, accessor, given)?;
    let known = load(ctx.txn, &key)?;
    let indexed = by_accessor(ctx.txn, ctx.namespace, accessor)?;
    if (known.is_some() || indexed.is_some()) && indexed.as_ref() != Some(&key) {
        let text = "another token has this ID or accessor; revoke it, and migrate again";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let known = known.as_deref();
    if !merge_uses(ctx.txn, known, &mut record)? {
        return Ok(revoke_later(ctx.txn, &key)?);
    }
    if let Some(known) = known {
        update(ctx.txn, &key, known, parent.is_some(), &mut record)?;
    } else if !record.is_valid_at(ctx.now_ms()) || !attach(ctx, &key, parent, &mut record)? {
        return Ok(());
    }
    if let Some(issuer) = &record.issuer {
        limits::add(ctx.txn, ctx.namespace, Counted::Login(issuer))?;
    }
    if let Expiry::At(end_ms) = record.expiry {
        record.due_ms = Some(end_ms);
    }
    let what = Expiring::Token { key: key.clone() };
    let from_ms = known.and_then(|known| known.due_ms);
    reschedule(ctx.txn, NamespaceId::ROOT, from_ms, record.due_ms, &what)?;
    ctx.txn.store(&token_name(&key), &record)?;
    let index = AccessorRecord { token_key: key };
    Ok(ctx.txn.store(&accessor_name(ctx.namespace, accessor), &index)?)
}

fn check(accessor: &str, given: &Described) -> Result<(), Refusal> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
    if !is_imported(accessor) || accessor.len() > 64 || !accessor.bytes().all(is_allowed) {
        return Err(Refusal::field("key", "is no accessor of Vault"));
    }
    if given.token.is_empty() || given.token.len() > TOKEN_BYTES_MAX {
        let text = format!("must have 1 to {TOKEN_BYTES_MAX} bytes");
        return Err(Refusal::field("token", &text));
    }
    if given.policies.len() > TOKEN_POLICIES_MAX {
        let text = format!("has more than {TOKEN_POLICIES_MAX} names");
        return Err(Refusal::field("policies", &text));
    }
    check_networks("bound_cidrs", &given.bound_cidrs)
}

/// The names as tokens have them; `None` if one is invalid.
pub(super) fn policy_names(given: &[String]) -> Option<Vec<String>> {
    let parse = |text: &String| Some(PolicyName::parse(text).ok()?.as_str().to_owned());
    let mut names: Vec<String> = given.iter().map(parse).collect::<Option<_>>()?;
    names.sort_unstable();
    names.dedup();
    Some(names)
}

/// The record, as that of an orphan.
fn record(
    ctx: &mut SysContext<'_>,
    accessor: &str,
    given: Described,
) -> Result<TokenRecord, Refusal> {
    let is_login = given.login.is_some();
    let issuer = match given.login {
        Some(login) => issuer(ctx, login)?,
        None => None,
    };
    let record = TokenRecord {
        accessor: accessor.to_owned(),
        parent: match &issuer {
            Some(issuer) => {
                let (mount, _) = mounts::by_id(ctx.txn, ctx.namespace, issuer.mount)?
                    .ok_or(TxnError::Corrupt("mount"))?;
                Some(login_anchor(ctx.txn, &mount, issuer)?)
            }
            None => namespace_anchor(ctx.namespace),
        },
        depth: 0,
        policies: policy_names(&given.policies)
            .ok_or_else(|| Refusal::field("policies", "contains an invalid name"))?,
        meta: given.meta.into_iter().collect(),
        display_name: given.display_name,
        path: given.path,
        created_ms: given.created_ms,
        ttl_s: given.ttl_s,
        explicit_max_ttl_s: given.explicit_max_ttl_s,
        period_s: given.period_s,
        expiry: given.expires_ms.map_or(Expiry::Never, Expiry::At),
        due_ms: None,
        num_uses: given.num_uses,
        // Without its auth method, nothing could refuse a renewal.
        renewable: given.renewable && is_login == issuer.is_some(),
        renewed_ms: given.renewed_ms,
        entity_id: given.entity_id,
        bound_cidrs: given.bound_cidrs,
        issuer,
        state: State::Live,
        namespace: ctx.namespace,
        role: normal_name(&given.role),
    };
    if record.expiry == Expiry::Never && !record.is_root() {
        return Err(Refusal::field("expires_ms", "is required"));
    }
    Ok(record)
}

/// `None` if the auth method has not moved.
fn issuer(ctx: &mut SysContext<'_>, login: Login) -> Result<Option<Issuer>, Refusal> {
    let mount = mounts::at(ctx.txn, ctx.namespace, &login.mount_path)?;
    let mount = mount.filter(|mount| mount.is_auth() && !mount.is_builtin());
    let mount = mount.filter(|mount| mount.accessor == login.mount_accessor);
    Ok(mount.map(|mount| Issuer {
        mount: mount.id,
        alias: login.issuer.alias,
        policies: login.issuer.policies,
        role: login.issuer.role,
        proof: login.issuer.proof,
    }))
}

/// Subtracts the uses that were spent here. Returns false if none are left, or the token was revoked here.
fn merge_uses(
    txn: &mut Txn,
    known: Option<&TokenRecord>,
    record: &mut TokenRecord,
) -> Result<bool, TxnError> {
    let history = History::load(txn, &record.accessor)?;
    if history.revoked || known.is_some_and(|known| known.state != State::Live) {
        return Ok(false);
    }
    let source_uses = record.num_uses;
    if source_uses == 0 {
        return Ok(true);
    }
    let left = known.map_or(history.uses_left, |known| known.num_uses);
    let spent = history.source_uses.saturating_sub(left);
    record.num_uses = source_uses.saturating_sub(spent);
    let history =
        History { source_uses, uses_left: record.num_uses, revoked: record.num_uses == 0 };
    history.store(txn, &record.accessor)?;
    Ok(!history.revoked)
}

/// Links a new token to its parent. Returns false if that has expired or was revoked.
fn attach(
    ctx: &mut SysContext<'_>,
    key: &str,
    parent: Option<String>,
    record: &mut TokenRecord,
) -> Result<bool, Refusal> {
    if let Some(parent) = parent {
        let Some(parent) = validate(ctx.txn, parent)? else {
            return Ok(false);
        };
        let home = namespaces::by_id(ctx.txn, parent.record.namespace)?;
        let is_above = home.is_some_and(|home| ctx.namespace_path.starts_with(home.path.as_str()));
        if !is_above || !is_imported(&parent.record.accessor) {
            let text = "must be an imported token of this namespace or one above it";
            return Err(Refusal::field("parent", text));
        }
        record.parent = Some(parent.key);
    }
    if let Some(parent) = &record.parent {
        record.depth = add_child(ctx.txn, parent, key, record.expiry)?;
    }
    Ok(true)
}

/// Merges what an earlier import has become into a new record. A token can lose its parent, but get no other.
fn update(
    txn: &mut Txn,
    key: &str,
    known: &TokenRecord,
    has_parent: bool,
    record: &mut TokenRecord,
) -> Result<(), TxnError> {
    if let (Expiry::At(here_ms), Expiry::At(there_ms)) = (known.expiry, record.expiry) {
        record.expiry = Expiry::At(here_ms.max(there_ms));
    }
    record.renewed_ms = record.renewed_ms.max(known.renewed_ms);
    record.depth = known.depth;
    if has_parent {
        record.parent.clone_from(&known.parent);
    } else if record.parent != known.parent {
        if let Some(former) = &known.parent {
            txn.delete(&child_name(former, key))?;
        }
        if let Some(anchor) = &record.parent {
            txn.put(&child_name(anchor, key), Zeroizing::new(Vec::new()))?;
        }
    }
    match &known.issuer {
        Some(issuer) => limits::give_back(txn, known.namespace, Counted::Login(issuer)),
        None => Ok(()),
    }
}

pub(super) fn remove(ctx: &mut SysContext<'_>, accessor: &str) -> Result<(), Refusal> {
    let txn = &mut *ctx.txn;
    let Some(key) = by_accessor(txn, ctx.namespace, accessor)?.filter(|_| is_imported(accessor))
    else {
        return Ok(());
    };
    let is_live = load(txn, &key)?.is_some_and(|record| record.state == State::Live);
    // Vault may have revoked it without its children. If not, the import removes those too.
    if validate(txn, key.clone())?.is_some() && revoke_own_children(txn, &key)? {
        revoke_orphan(txn, &key)?;
    } else {
        revoke(txn, &key)?;
    }
    // It was not revoked here, so it may come again, such as a root token that is asked for later.
    if is_live {
        txn.put(&withdrawn_name(accessor), Zeroizing::default())?;
    }
    Ok(())
}

/// Revokes the children that were created here. Returns false if there are too many children to find them.
fn revoke_own_children(txn: &mut Txn, key: &str) -> Result<bool, TxnError> {
    let children = txn.some_below(
        &children_name(key),
        CHILDREN_MAX,
        ScanGuard::Tolerated("a child created meanwhile becomes an orphan"),
    )?;
    let Bounded::All(children) = children else {
        return Ok(false);
    };
    for child in children {
        // Unlike `load`, this leaves the read set alone, which is too small for so many tokens.
        let found = txn.read_any::<TokenRecord>(
            &token_name(&child),
            ScanGuard::Tolerated("a child created meanwhile becomes an orphan"),
        )?;
        if found.is_some_and(|own| !is_imported(&own.accessor)) {
            revoke_later(txn, &child)?;
        }
    }
    Ok(true)
}
