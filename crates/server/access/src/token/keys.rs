//! Names of token records.
//!
//! The tokens of all namespaces are stored in the root namespace: a token's text does not say where it belongs, and its
//! parent may belong to another namespace. Revoking the anchor of a namespace or mount revokes all its tokens.

use super::record::{AccessorRecord, TokenRecord};
use super::vault_tokens::spelling;
use holdfast_barrier::{HmacPurpose, Name, ScanGuard, Txn, TxnError};
use holdfast_contract::mounts::{self, CUBBYHOLE, MountEntry};
use holdfast_types::{Class, NamespaceId};
use std::sync::Arc;

/// The keyed hash of a token, hexadecimal. The token itself is never stored.
#[must_use]
pub(crate) fn token_key(txn: &Txn, token: &str) -> String {
    hex::encode(txn.hmac(HmacPurpose::TOKEN, &[token.as_bytes()]))
}

/// The keyed hash under which a token is stored. All spellings of an imported token have that of its short form.
pub(crate) fn stored_key(txn: &mut Txn, token: &str) -> Result<String, TxnError> {
    if let Some(short) = spelling::short(token) {
        let key = token_key(txn, &short);
        // Otherwise a client may have chosen the long form as the ID of a token.
        if txn.contains(&token_name(&key))? {
            return Ok(key);
        }
    }
    Ok(token_key(txn, token))
}

pub(crate) fn token_name(key: &str) -> Name {
    tokens_name().with(key)
}

/// The parent name of the records of all tokens.
pub(crate) const fn tokens_name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Token)
}

/// The name contains the accessor itself, because names are encrypted and accessors can then be listed without reading
/// records.
pub(crate) fn accessor_name(namespace: NamespaceId, accessor: &str) -> Name {
    accessors_name(namespace).with(accessor)
}

pub(crate) fn accessors_name(namespace: NamespaceId) -> Name {
    let name = Name::new(NamespaceId::ROOT, Class::Accessor);
    if namespace == NamespaceId::ROOT {
        return name;
    }
    name.with(namespace.to_string())
}

pub(crate) fn children_name(parent: &str) -> Name {
    Name::new(NamespaceId::ROOT, Class::TokenChild).with(parent)
}

pub(crate) fn child_name(parent: &str, child: &str) -> Name {
    children_name(parent).with(child)
}

/// The key of the anchor of an auth mount: the parent record of all tokens that the mount issued. Batch tokens are not
/// stored and only name it, so an undeleted mount must not have the same one.
pub(crate) fn mount_anchor(mount: &MountEntry) -> String {
    match mount.generation {
        0 => format!("mount {}", mount.id),
        generation => format!("mount {}#{generation}", mount.id),
    }
}

/// The key of the anchor of one user of an auth mount, if the auth method has made one.
pub(crate) fn user_anchor(mount: &MountEntry, alias: &str) -> String {
    format!("{} {alias}", mount_anchor(mount))
}

/// The key of the anchor of a namespace: the parent record of its orphans and mount anchors. The root namespace has
/// none.
pub(crate) fn namespace_anchor(namespace: NamespaceId) -> Option<String> {
    (namespace != NamespaceId::ROOT).then(|| format!("namespace {namespace}"))
}

/// Whether a key belongs to an anchor. Keyed hashes contain no space, so no token has such a key.
pub(crate) fn is_anchor(key: &str) -> bool {
    key.contains(' ')
}

/// The parent name of all records in a token's cubbyhole.
pub(crate) fn cubbyhole_name(namespace: NamespaceId, key: &str) -> Name {
    mounts::prefix(namespace, CUBBYHOLE).with(key)
}

pub(crate) fn load(txn: &mut Txn, key: &str) -> Result<Option<Arc<TokenRecord>>, TxnError> {
    txn.load(&token_name(key))
}

/// The keyed hash of the token of a namespace with this accessor.
pub(crate) fn by_accessor(
    txn: &mut Txn,
    namespace: NamespaceId,
    accessor: &str,
) -> Result<Option<String>, TxnError> {
    let found = txn.load::<AccessorRecord>(&accessor_name(namespace, accessor))?;
    Ok(found.map(|record| record.token_key.clone()))
}

/// All committed accessors of a namespace, sorted.
pub(crate) fn accessors(txn: &mut Txn, namespace: NamespaceId) -> Result<Vec<String>, TxnError> {
    let all = txn.list(&accessors_name(namespace), ScanGuard::PointInTime)?;
    let accessors = all.into_iter().filter(|child| child.leaf);
    Ok(accessors.map(|child| child.component).collect())
}
