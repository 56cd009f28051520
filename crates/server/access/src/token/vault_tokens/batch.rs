//! Vault's batch tokens, which are stored nowhere. Only the keys of Vault's barrier open them.
//!
//! ```text
//! batch/keys            → BatchKeys
//! batch/namespace/ID    → BatchNamespace   for Vault's ID of a namespace
//! batch/parent/HMAC     → BatchParent      for a root token that stays in Vault
//! batch/excluded/ID/NAME                   for a policy that is not from Vault
//! ```
//! Whoever has those keys can forge a token. So a token must say that it was created before the migration finished, never
//! has the policy `root`, and ends with the keys, which are deleted one maximum TTL later.

use super::service::policy_names;
use super::{DAY_MS, delete_at, name};
use crate::token::keys::{namespace_anchor, token_key};
use crate::token::record::{Expiry, State, TokenRecord};
use crate::token::validate;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast_barrier::{
    Appended, Calendar, FormatGate, Name, RestoreId, ScanGuard, Stored, Txn, TxnError,
};
use holdfast_contract::{
    Call, Guard, MountTokenType, Refusal, Reply, Route, SysContext, SysMethod, described,
    described_with_dates, mounts,
};
use holdfast_types::{Date, NamespaceId, rfc3339};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// Maximum time in milliseconds after the import in which Vault can issue batch tokens that work, if the migration is
/// never finished.
const UNFINISHED_MS_MAX: u64 = 90 * DAY_MS;
/// Maximum time in milliseconds for which Vault's batch tokens work after a migration.
const FINISHED_MS_MAX: u64 = 366 * DAY_MS;
/// Maximum number of keys of Vault's barrier that are imported for its batch tokens.
const TERMS_MAX: usize = 10_000;
/// Maximum number of migrated namespaces with which Vault's keys can be kept for less than 32 days.
const NAMESPACES_MAX: usize = 500;
/// Number of records that the removal of the keys deletes at once. The leader deletes the rest.
const DELETED_AT_ONCE: usize = 100;

const ALL: &str = "batch";
const KEYS: &str = "batch/keys";
/// The version of Vault's barrier that authenticates the path of a stored value. A token has no path, so no stored value
/// opens as one.
const BOUND_TO_PATH: u8 = 2;
const TYPE_BATCH: u32 = 2;

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "imported-batch-keys",
    "Shows until when batch tokens of a migrated Vault work. Deleting the keys revokes all of them.",
    &[],
    &[SysMethod::read(read), SysMethod::delete(delete)],
)
.guard(Guard::Sudo)];

#[derive(Clone, Serialize, Deserialize)]
struct BatchKeys {
    /// The number and the AES key of each term, oldest first.
    terms: Vec<(u32, Vec<u8>)>,
    imported_ms: u64,
    /// The latest time at which a token can have been created.
    issued_until_ms: u64,
    /// How long the keys are kept after that.
    kept_ms: u64,
    after_restore: RestoreId,
}

impl Stored for BatchKeys {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::RESTORE_IDS, members: &["after_restore"] }];
}

#[derive(Serialize, Deserialize)]
struct BatchNamespace {
    id: NamespaceId,
}

impl Stored for BatchNamespace {
    const VERSION: u8 = 1;
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchParent {
    valid_until_ms: u64,
}

impl Stored for BatchParent {
    const VERSION: u8 = 1;
}

/// The fields of Vault's token entry that we enforce.
#[derive(prost::Message)]
#[prost(skip_debug)]
struct Entry {
    #[prost(string, tag = "3")]
    parent: String,
    #[prost(string, repeated, tag = "4")]
    policies: Vec<String>,
    #[prost(string, tag = "5")]
    path: String,
    #[prost(message, repeated, tag = "6")]
    meta: Vec<Pair>,
    #[prost(string, tag = "7")]
    display_name: String,
    #[prost(uint64, tag = "9")]
    created_s: u64,
    #[prost(int64, tag = "10")]
    ttl_ns: i64,
    #[prost(string, tag = "12")]
    role: String,
    #[prost(string, tag = "14")]
    entity_id: String,
    #[prost(string, repeated, tag = "15")]
    bound_cidrs: Vec<String>,
    #[prost(string, tag = "16")]
    namespace: String,
    #[prost(uint32, tag = "18")]
    kind: u32,
}

/// Go also encodes the members that are empty.
#[derive(prost::Message)]
#[prost(skip_debug)]
struct Pair {
    #[prost(string, optional, tag = "1")]
    key: Option<String>,
    #[prost(string, optional, tag = "2")]
    value: Option<String>,
}

impl BatchKeys {
    const fn end_ms(&self) -> u64 {
        self.issued_until_ms.saturating_add(self.kept_ms)
    }

    fn store(&self, txn: &mut Txn) -> Result<(), TxnError> {
        let from_ms = txn.load::<Self>(&name(KEYS))?.map(|known| known.end_ms());
        delete_at(txn, ALL, from_ms, Some(self.end_ms()))?;
        txn.store(&name(KEYS), self)
    }

    /// The entry in the text after a token's prefix.
    fn decrypt(&self, text: &str) -> Option<Entry> {
        let bytes = URL_SAFE_NO_PAD.decode(text.split('.').next()?).ok()?;
        let (term, rest) = bytes.split_first_chunk::<4>()?;
        let rest = rest.strip_prefix(&[BOUND_TO_PATH])?;
        let (nonce, ciphertext) = rest.split_first_chunk::<NONCE_LEN>()?;
        let term = u32::from_be_bytes(*term);
        let (_, key) = self.terms.iter().find(|(number, _)| *number == term)?;
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?);
        let mut buffer = Zeroizing::new(ciphertext.to_vec());
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let plain: &[u8] = key.open_in_place(nonce, Aad::empty(), buffer.as_mut_slice()).ok()?;
        let entry = Entry::decode(plain).ok()?;
        // Any other field may be a restriction, like those of the access tokens of Vault's OIDC provider.
        (entry.kind == TYPE_BATCH && entry.encoded_len() == plain.len()).then_some(entry)
    }

    /// The name of the [`BatchParent`] of a root token. The import has only this hash of it.
    fn parent_name(&self, token: &str) -> Option<Name> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.terms.first()?.1);
        let hash = hex::encode(hmac::sign(&key, token.as_bytes()));
        Some(part_name("parent", &hash))
    }

    /// The record of an orphan; `None` if the entry is not acceptable.
    fn record(
        &self,
        calendar: &Calendar,
        entry: Entry,
        namespace: NamespaceId,
    ) -> Option<TokenRecord> {
        let created_ms = calendar.time_ms(Date::from_unix_s(entry.created_s));
        let ttl_ms = u64::try_from(entry.ttl_ns / 1_000_000).ok()?;
        let pairs = entry.meta.into_iter();
        let meta: BTreeMap<String, String> = pairs
            .map(|pair| (pair.key.unwrap_or_default(), pair.value.unwrap_or_default()))
            .collect();
        let record = TokenRecord {
            accessor: String::new(),
            parent: namespace_anchor(namespace),
            depth: 0,
            policies: policy_names(&entry.policies)?,
            meta: meta.into_iter().collect(),
            display_name: entry.display_name,
            path: entry.path,
            created_ms,
            ttl_s: ttl_ms / 1000,
            explicit_max_ttl_s: 0,
            period_s: 0,
            expiry: Expiry::At(created_ms.saturating_add(ttl_ms).min(self.end_ms())),
            due_ms: None,
            num_uses: 0,
            renewable: false,
            renewed_ms: 0,
            entity_id: entry.entity_id,
            bound_cidrs: entry.bound_cidrs,
            issuer: None,
            state: State::Live,
            namespace,
            role: entry.role,
        };
        (created_ms <= self.issued_until_ms && !record.is_root()).then_some(record)
    }
}

fn part_name(part: &str, key: &str) -> Name {
    name(ALL).with(part).with(key)
}

/// The record in a batch token of Vault, if the token and all its ancestors are valid.
pub(crate) fn open(txn: &mut Txn, token: &str) -> Result<Option<TokenRecord>, TxnError> {
    let Some(text) = token.strip_prefix("hvb.").or_else(|| token.strip_prefix("b.")) else {
        return Ok(None);
    };
    // Like all other tokens, these end when a snapshot is restored.
    let keys = txn.load::<BatchKeys>(&name(KEYS))?;
    let Some(keys) =
        keys.filter(|keys| !txn.predates_restore(keys.after_restore, keys.imported_ms))
    else {
        return Ok(None);
    };
    let Some(mut entry) = keys.decrypt(text) else {
        return Ok(None);
    };
    let parent = Zeroizing::new(std::mem::take(&mut entry.parent));
    let home = txn.load::<BatchNamespace>(&part_name("namespace", &entry.namespace))?;
    let Some(mut record) = home.and_then(|home| keys.record(txn.calendar(), entry, home.id)) else {
        return Ok(None);
    };
    if !parent.is_empty() {
        let stayed = match keys.parent_name(&parent) {
            Some(name) => txn.load::<BatchParent>(&name)?,
            None => None,
        };
        if stayed.is_none_or(|stayed| txn.has_passed(stayed.valid_until_ms)) {
            record.parent = Some(token_key(txn, &parent));
        }
    }
    for policy in &record.policies {
        if txn.contains(&exclusion_name(record.namespace, policy))? {
            return Ok(None);
        }
    }
    let has_valid_parent = match &record.parent {
        Some(parent) => validate(txn, parent.clone())?.is_some(),
        None => true,
    };
    Ok((has_valid_parent && record.is_valid_in(txn)).then_some(record))
}

/// Refuses the batch tokens that Vault creates from now on. Part of finishing a migration.
pub fn close_batch_keys(txn: &mut Txn) -> Result<(), TxnError> {
    let Some(known) = txn.load::<BatchKeys>(&name(KEYS))? else {
        return Ok(());
    };
    let mut keys = (*known).clone();
    keys.issued_until_ms = keys.issued_until_ms.min(txn.stamp_ms());
    let guard =
        ScanGuard::Tolerated("the tokens of a namespace that moves meanwhile may end early");
    let mut is_all = true;
    let homes = txn
        .read_first_below::<BatchNamespace>(&name(ALL).with("namespace"), NAMESPACES_MAX, guard)?
        .reported(&mut is_all);
    if is_all {
        keys.kept_ms = 0;
    }
    for (_, home) in homes {
        if txn.has_namespace(home.id)? {
            keys.kept_ms = keys.kept_ms.max(longest_ttl_ms(txn, home.id)?);
        }
    }
    keys.store(txn)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Described {
    /// The number of each term, and its key in base64.
    terms: Vec<(u32, String)>,
}

pub(super) fn put_keys(ctx: &mut SysContext<'_>, _: &str, data: &Json) -> Result<(), Refusal> {
    ctx.require_root_namespace()?;
    let given: Described = described(data)?;
    let decode = |(number, key): &(u32, String)| {
        let key = STANDARD.decode(key).ok()?;
        (key.len() == AES_256_GCM.key_len()).then_some((*number, key))
    };
    let terms: Option<Vec<_>> = given.terms.iter().map(decode).collect();
    let Some(terms) = terms.filter(|terms| (1..=TERMS_MAX).contains(&terms.len())) else {
        let text = format!("must be 1 to {TERMS_MAX} keys of 32 bytes in base64");
        return Err(Refusal::field("terms", &text));
    };
    let known = ctx.txn.load::<BatchKeys>(&name(KEYS))?;
    let keys = BatchKeys {
        terms,
        imported_ms: ctx.stamp_ms(),
        issued_until_ms: ctx.stamp_ms().saturating_add(UNFINISHED_MS_MAX),
        kept_ms: known.map_or(mounts::SYSTEM_TTL_S * 1000, |known| known.kept_ms),
        after_restore: ctx.txn.restore_id(),
    };
    Ok(keys.store(ctx.txn)?)
}

pub(super) fn remove_keys(ctx: &mut SysContext<'_>, _: &str) -> Result<(), Refusal> {
    ctx.require_root_namespace()?;
    let Some(known) = ctx.txn.load::<BatchKeys>(&name(KEYS))? else {
        return Ok(());
    };
    ctx.txn.delete(&name(KEYS))?;
    let is_done = ctx.txn.delete_below(
        &name(ALL),
        DELETED_AT_ONCE,
        ScanGuard::Tolerated("the record is useless without the keys"),
    )? < DELETED_AT_ONCE;
    let to_ms = (!is_done).then_some(ctx.now_ms());
    Ok(delete_at(ctx.txn, ALL, Some(known.end_ms()), to_ms)?)
}

/// The longest TTL of a batch token of the token store or of a migrated auth method.
fn longest_ttl_ms(txn: &mut Txn, namespace: NamespaceId) -> Result<u64, TxnError> {
    let mut longest_s = 0;
    for mount in mounts::committed(txn, namespace)? {
        let may_issue = mount.is_auth() && mount.token_type != MountTokenType::Service;
        if mount.max_ttl_s() > longest_s
            && (mount.id == mounts::TOKEN
                || may_issue && mounts::is_imported(txn, namespace, &mount.accessor)?)
        {
            longest_s = mount.max_ttl_s();
        }
    }
    Ok(longest_s.saturating_mul(1000).min(FINISHED_MS_MAX))
}

fn exclusion_name(namespace: NamespaceId, policy: &str) -> Name {
    part_name("excluded", &namespace.to_string()).with(policy)
}

pub(super) fn put_exclusion(
    ctx: &mut SysContext<'_>,
    policy: &str,
    _: &Json,
) -> Result<(), Refusal> {
    let name = exclusion_name(ctx.namespace, policy);
    Ok(ctx.txn.put(&name, Zeroizing::default())?)
}

pub(super) fn remove_exclusion(ctx: &mut SysContext<'_>, policy: &str) -> Result<(), Refusal> {
    Ok(ctx.txn.delete(&exclusion_name(ctx.namespace, policy))?)
}

/// Also keeps the keys for as long as the namespace's auth methods can issue tokens for.
pub(super) fn put_namespace(ctx: &mut SysContext<'_>, id: &str, _: &Json) -> Result<(), Refusal> {
    let Some(known) = ctx.txn.load::<BatchKeys>(&name(KEYS))? else {
        return Ok(());
    };
    let kept_ms = longest_ttl_ms(ctx.txn, ctx.namespace)?;
    if kept_ms > known.kept_ms {
        let mut keys = (*known).clone();
        keys.kept_ms = kept_ms;
        keys.store(ctx.txn)?;
    }
    let home = BatchNamespace { id: ctx.namespace };
    Ok(ctx.txn.store(&part_name("namespace", id), &home)?)
}

pub(super) fn remove_namespace(ctx: &mut SysContext<'_>, id: &str) -> Result<(), Refusal> {
    Ok(ctx.txn.delete(&part_name("namespace", id))?)
}

pub(super) fn put_parent(ctx: &mut SysContext<'_>, hash: &str, data: &Json) -> Result<(), Refusal> {
    let parent: BatchParent = described_with_dates(ctx.txn.calendar(), data)?;
    if ctx.txn.contains(&name(KEYS))? {
        ctx.txn.store(&part_name("parent", hash), &parent)?;
    }
    Ok(())
}

pub(super) fn remove_parent(ctx: &mut SysContext<'_>, hash: &str) -> Result<(), Refusal> {
    Ok(ctx.txn.delete(&part_name("parent", hash))?)
}

/// Whether the cluster has keys of Vault's batch tokens.
pub fn has_batch_keys(txn: &mut Txn) -> Result<bool, TxnError> {
    txn.contains(&name(KEYS))
}

fn read(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let keys = ctx.txn.load::<BatchKeys>(&name(KEYS))?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({
        "issued_until": rfc3339(ctx.txn.date(keys.issued_until_ms)),
        "expire_time": rfc3339(ctx.txn.date(keys.end_ms())),
    })))
}

fn delete(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    remove_keys(ctx, "")?;
    Ok(Reply::none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{NS, ROOT, TestNode};

    const KEY: [u8; 32] = [7; 32];
    const HOUR_MS: u64 = 3_600_000;

    /// A node with keys that end an hour from now, and an entry that is valid for two.
    fn node() -> (TestNode, impl Fn() -> Entry) {
        let node = TestNode::new();
        let now_ms = node.txn().now_ms();
        let keys = BatchKeys {
            terms: vec![(1, KEY.to_vec())],
            imported_ms: now_ms,
            issued_until_ms: now_ms,
            kept_ms: HOUR_MS,
            after_restore: RestoreId::default(),
        };
        node.commit(|txn| {
            keys.store(txn).unwrap();
            let home = BatchNamespace { id: NS };
            txn.store(&part_name("namespace", "root"), &home).unwrap();
        });
        let entry = move || Entry {
            policies: vec!["default".to_owned()],
            created_s: now_ms / 1000,
            ttl_ns: 7_200_000_000_000,
            namespace: "root".to_owned(),
            kind: TYPE_BATCH,
            ..Entry::default()
        };
        (node, entry)
    }

    fn token(mut plain: Vec<u8>, path: &str) -> String {
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &KEY).unwrap());
        let nonce = Nonce::assume_unique_for_key([9; NONCE_LEN]);
        key.seal_in_place_append_tag(nonce, Aad::from(path.as_bytes()), &mut plain).unwrap();
        let mut bytes = vec![0, 0, 0, 1, BOUND_TO_PATH];
        bytes.extend([9; NONCE_LEN].into_iter().chain(plain));
        format!("hvb.{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    #[test]
    fn batch_token_works_in_all_forms_until_the_keys_end() {
        let (node, entry) = node();
        let text = token(entry().encode_to_vec(), "");
        for form in [text.as_str(), &text[2..], &format!("{text}.abc123")] {
            assert!(node.is_valid(form));
        }
        node.advance_ms(HOUR_MS);
        assert!(!node.is_valid(&text));
    }

    #[test]
    fn batch_token_is_refused_unless_all_of_it_is_enforced() {
        let (node, entry) = node();
        let is_valid = |change: fn(&mut Entry)| {
            let mut entry = entry();
            change(&mut entry);
            node.is_valid(&token(entry.encode_to_vec(), ""))
        };
        assert!(is_valid(|entry| entry.parent = ROOT.to_owned()));
        assert!(!is_valid(|entry| entry.parent = "revoked".to_owned()));
        assert!(!is_valid(|entry| entry.created_s += 60));
        assert!(!is_valid(|entry| entry.created_s -= 7_201));
        assert!(!is_valid(|entry| entry.ttl_ns = -1));
        assert!(!is_valid(|entry| entry.kind = 1));
        assert!(!is_valid(|entry| entry.namespace = "other".to_owned()));
        assert!(!is_valid(|entry| entry.policies.push("ROOT".to_owned())));
        assert!(!is_valid(|entry| entry.bound_cidrs.push("::1".to_owned())));
        assert!(!node.is_valid(&token(entry().encode_to_vec(), "logical/a/b")));
        let no_identity_policies = [entry().encode_to_vec(), vec![0xA8, 1, 1]].concat();
        assert!(!node.is_valid(&token(no_identity_policies, "")));
    }
}
