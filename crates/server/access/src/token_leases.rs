//! Tokens as leases below `auth/`, as Vault shows them. The ID is the path that issued the token,
//! followed by the token's keyed hash.
//!
//! There is no index by path: it would add a write to every login, and older tokens would lack it.
//! So the records of all tokens are read, page by page. The commit does not verify these reads.

use crate::token::{
    ROOT_PATH, State, TokenRecord, is_anchor, load, revoke, revoke_later, token_name, tokens_name,
    validate,
};
use holdfast_barrier::{ScanGuard, Txn, TxnError};
use holdfast_contract::mounts;
use holdfast_types::limits::TOKEN_DEPTH_MAX;
use holdfast_types::{MountId, NamespaceId};
use std::collections::BTreeMap;

/// Number of token records that [`TokenLeases::next_page`] reads.
pub const PAGE: usize = 250;

/// The lease of a valid token.
pub struct TokenLease {
    /// The lease ID.
    pub id: String,
    /// The token's record.
    pub record: TokenRecord,
    /// The keyed hash of the token.
    pub key: String,
}

impl TokenLease {
    /// Whether the ID is a prefix, given without slashes around it, or lies below it. A login that
    /// spelled the user's name with capitals also counts as one without them.
    #[must_use]
    pub fn is_below(&self, prefix: &str) -> bool {
        let is_below = |id: &str| {
            let rest = id.strip_prefix(prefix);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let login = self.id.rsplit_once("/login/");
        is_below(&self.id)
            || login.is_some_and(|(mount, user)| {
                is_below(&format!("{mount}/login/{}", user.to_lowercase()))
            })
    }

    /// Revokes the token and its descendants, and deletes what fits into the transaction.
    pub fn revoke(&self, txn: &mut Txn) -> Result<(), TxnError> {
        revoke(txn, &self.key)
    }

    /// Like [`Self::revoke`], with three writes. The leader deletes the records.
    pub fn revoke_later(&self, txn: &mut Txn) -> Result<(), TxnError> {
        revoke_later(txn, &self.key)
    }
}

/// Finds the leases of a namespace's tokens in one transaction.
pub struct TokenLeases {
    namespace: NamespaceId,
    /// The paths of the auth methods.
    paths: BTreeMap<MountId, String>,
    /// Whether the children of a token can be valid, by its keyed hash.
    parents: BTreeMap<String, bool>,
}

impl TokenLeases {
    /// Begins a search.
    pub fn of(txn: &mut Txn, namespace: NamespaceId) -> Result<Self, TxnError> {
        let methods = mounts::committed_within(txn, namespace, "auth/")?.into_iter();
        Ok(Self {
            namespace,
            paths: methods.map(|mount| (mount.id, mount.path)).collect(),
            parents: BTreeMap::new(),
        })
    }

    /// The lease with an ID, which can be from before a move of its auth method.
    pub fn find(&self, txn: &mut Txn, id: &str) -> Result<Option<TokenLease>, TxnError> {
        let Some((_, key)) = id.rsplit_once("/h") else {
            return Ok(None);
        };
        let valid = validate(txn, key.to_owned())?;
        let lease = valid.and_then(|valid| self.lease(valid.key, (*valid.record).clone()));
        let Some(issuer) =
            lease.as_ref().filter(|lease| lease.id != id).map(|lease| &lease.record.issuer)
        else {
            return Ok(lease);
        };
        let mount = issuer
            .as_ref()
            .map(|issuer| mounts::by_id(txn, self.namespace, issuer.mount))
            .transpose()?;
        let has_moved = mount.flatten().is_some_and(|(mount, _)| !mount.moved_from.is_empty());
        Ok(lease.filter(|_| has_moved))
    }

    /// The leases of the token with a keyed hash and of its ancestors.
    pub fn lineage(&self, txn: &mut Txn, key: &str) -> Result<Vec<TokenLease>, TxnError> {
        let found = lineage(txn, key)?.into_iter();
        Ok(found.filter_map(|(key, record)| self.lease(key, record)).collect())
    }

    /// The `wanted` leases among the next tokens after `cursor`, which is empty at first. Also
    /// returns whether these were the last tokens.
    pub fn next_page(
        &mut self,
        txn: &mut Txn,
        cursor: &mut Vec<u8>,
        wanted: impl Fn(&TokenLease) -> bool,
    ) -> Result<(Vec<TokenLease>, bool), TxnError> {
        self.next_valid(txn, cursor, |this, key, record| this.lease(key, record).filter(&wanted))
    }

    /// Like [`Self::next_page`], for the tokens of all namespaces, and also for root tokens.
    pub fn next_tokens(
        &mut self,
        txn: &mut Txn,
        cursor: &mut Vec<u8>,
        created_until_ms: u64,
    ) -> Result<(Vec<TokenLease>, bool), TxnError> {
        self.next_valid(txn, cursor, |_, key, record| {
            let id = record.path.clone();
            (!is_anchor(&key) && record.created_ms <= created_until_ms).then_some(TokenLease {
                id,
                record,
                key,
            })
        })
    }

    fn next_valid(
        &mut self,
        txn: &mut Txn,
        cursor: &mut Vec<u8>,
        select: impl Fn(&Self, String, TokenRecord) -> Option<TokenLease>,
    ) -> Result<(Vec<TokenLease>, bool), TxnError> {
        let page =
            txn.read_below::<TokenRecord>(&tokens_name(), cursor, PAGE, ScanGuard::PointInTime)?;
        let is_last = page.len() < PAGE;
        let mut found = Vec::new();
        for (key, record) in page {
            if record.is_valid_at(txn.now_ms())
                && let Some(lease) = select(self, key, record)
                && self.has_valid_children(txn, lease.record.parent.as_deref(), 0)?
            {
                found.push(lease);
            }
        }
        Ok((found, is_last))
    }

    /// Unlike [`validate`], leaves the read set alone. It is too small for so many tokens, and the
    /// leader is deleting those with a revoked ancestor, which would make every commit conflict.
    fn has_valid_children(
        &mut self,
        txn: &mut Txn,
        key: Option<&str>,
        depth: u16,
    ) -> Result<bool, TxnError> {
        let Some(key) = key else { return Ok(true) };
        if let Some(known) = self.parents.get(key) {
            return Ok(*known);
        }
        if depth > TOKEN_DEPTH_MAX {
            return Err(TxnError::Corrupt("token"));
        }
        let found = txn.read_any::<TokenRecord>(&token_name(key), ScanGuard::PointInTime)?;
        let is_valid = match found {
            Some(record) if record.state == State::Orphaning => true,
            Some(record) if record.is_valid_at(txn.now_ms()) => {
                self.has_valid_children(txn, record.parent.as_deref(), depth + 1)?
            }
            _ => false,
        };
        self.parents.insert(key.to_owned(), is_valid);
        Ok(is_valid)
    }

    /// As in Vault, the root tokens of key holders have no lease, so no prefix revokes them.
    fn lease(&self, key: String, record: TokenRecord) -> Option<TokenLease> {
        if is_anchor(&key) || record.namespace != self.namespace || record.path == ROOT_PATH {
            return None;
        }
        let path = match &record.issuer {
            Some(issuer) => login_path(self.paths.get(&issuer.mount)?, &record.path),
            None if record.path.starts_with("auth/") => record.path.clone(),
            None => return None,
        };
        let id = format!("{path}/h{key}");
        Some(TokenLease { id, record, key })
    }
}

/// The token with a keyed hash and its ancestors.
pub fn lineage(txn: &mut Txn, key: &str) -> Result<Vec<(String, TokenRecord)>, TxnError> {
    let (mut found, mut key) = (Vec::new(), key.to_owned());
    for _ in 0..=TOKEN_DEPTH_MAX {
        let Some(record) = load(txn, &key)? else {
            break;
        };
        let parent = record.parent.clone().unwrap_or_default();
        found.push((key, (*record).clone()));
        key = parent;
    }
    Ok(found)
}

/// The path of a login below the path that its mount has now. The recorded one can begin with a
/// namespace, or with the path from which the mount was moved.
fn login_path(mount: &str, recorded: &str) -> String {
    let rest = match (recorded.split_once(mount), recorded.rsplit_once("/login/")) {
        (Some((_, rest)), _) => rest.to_owned(),
        (None, Some((_, user))) => format!("login/{user}"),
        (None, None) => "login".to_owned(),
    };
    format!("{mount}{rest}")
}
