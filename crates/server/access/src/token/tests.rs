//! Tests of expiry and revocation: token trees, crashes, races.

use super::keys::cubbyhole_name;
use super::*;
use crate::fixture::{NS, ROOT, TestNode, evaluate, expire_due};
use holdfast_barrier::{CommitError, HmacPurpose, Txn};
use holdfast_contract::Operation::Write;
use holdfast_lease::{Expiring, schedule};
use holdfast_types::limits::{REVOKED_AT_ONCE_MAX, REVOKED_SECRETS_AT_ONCE_MAX, TOKEN_DEPTH_MAX};
use holdfast_types::{Class, NamespaceId};
use serde_json::json;
use zeroize::Zeroizing;

/// Creates a child with the `root` policy that expires, so that its children can have any rights too.
fn root_child(node: &TestNode, parent: &str) -> String {
    node.child(parent, json!({"policies": ["root"], "ttl": "10h"}))
}

fn make(txn: &mut Txn, parent: &str, end_ms: u64) -> Created {
    let lifetime = Lifetime {
        expiry: Expiry::At(end_ms),
        ttl_s: 1,
        explicit_max_ttl_s: 0,
        period_s: 0,
        warnings: vec![],
    };
    let new = NewToken {
        parent: Some(token_key(txn, parent)),
        policies: vec!["default".to_owned()],
        display_name: "token".to_owned(),
        renewable: true,
        ..NewToken::bare(NS, "auth/token/create".to_owned(), lifetime, txn.now_ms())
    };
    create(txn, new).unwrap_or_else(|refusal| panic!("{refusal}"))
}

/// Creates many children, in transactions of 100.
fn create_children(node: &TestNode, parent: &str, count: usize) -> Vec<String> {
    let mut tokens = Vec::new();
    while tokens.len() < count {
        let some = (count - tokens.len()).min(100);
        node.commit(|txn| {
            let end_ms = txn.now_ms() + 36_000_000;
            tokens.extend((0..some).map(|_| make(txn, parent, end_ms).token.to_string()));
        });
    }
    tokens
}

fn records(node: &TestNode) -> [usize; 4] {
    [Class::Token, Class::Accessor, Class::TokenChild, Class::Expiry].map(|class| node.count(class))
}

/// Expires tokens as the leader does, until none is due. Returns the number of transactions.
fn expire(node: &TestNode) -> usize {
    let step = || node.commit(|txn| expire_due(txn, 100)).unwrap();
    (0..100).take_while(|_| step() > 0).count()
}

fn store_secrets(node: &TestNode, token: &str, count: usize) {
    for chunk in 0..count.div_ceil(500) {
        node.commit(|txn| {
            let root = cubbyhole_name(NS, &token_key(txn, token));
            for i in 0..500.min(count - chunk * 500) {
                let name = root.clone().with(format!("{chunk}-{i}"));
                txn.put(&name, Zeroizing::new(vec![1])).unwrap();
            }
        });
    }
}

#[test]
fn token_keys_are_keyed_hashes() {
    let node = TestNode::new();
    let token = root_child(&node, ROOT);
    assert!(token.starts_with("hfs.") && token.len() == 53);
    let txn = node.txn();
    let key = token_key(&txn, &token);
    assert!(key.len() == 64 && key != token_key(&txn, ROOT) && key == token_key(&txn, &token));
    // The hash input has a prefix for domain separation.
    assert_ne!(
        txn.hmac(HmacPurpose::WRAPPING_JWT, &[token.as_bytes()]),
        txn.hmac(HmacPurpose::TOKEN, &[token.as_bytes()])
    );
}

#[test]
fn revoking_a_small_tree_takes_one_transaction() {
    let node = TestNode::new();
    let before = records(&node);
    let top = root_child(&node, ROOT);
    let (left, right) = (root_child(&node, &top), root_child(&node, &top));
    let leaf = root_child(&node, &left);
    let bystander = root_child(&node, ROOT);
    store_secrets(&node, &leaf, 3);
    store_secrets(&node, &bystander, 2);
    assert_eq!(node.count(Class::Engine), 5);
    node.write(ROOT, "auth/token/revoke", json!({"token": top}));
    for dead in [&top, &left, &right, &leaf] {
        assert!(!node.is_valid(dead));
    }
    assert!(node.is_valid(&bystander) && node.is_valid(ROOT));
    assert_eq!(node.count(Class::Engine), 2);
    node.write(&bystander, "auth/token/revoke-self", json!({}));
    assert_eq!(records(&node), before);
    assert_eq!((node.count(Class::Engine), expire(&node)), (0, 0));
}

#[test]
fn revoked_tree_ends_at_once_and_is_deleted_later() {
    let node = TestNode::new();
    let before = records(&node);
    let top = root_child(&node, ROOT);
    let middle = root_child(&node, &top);
    let leaves = create_children(&node, &middle, REVOKED_AT_ONCE_MAX + 130);
    node.write(ROOT, "auth/token/revoke", json!({"token": top}));
    assert!(records(&node)[0] > before[0]);
    assert!(leaves.iter().chain([&top, &middle]).all(|token| !node.is_valid(token)));
    // Revoked tokens cannot create children.
    let mut txn = node.txn();
    assert!(evaluate(&mut txn, &middle, Write, "auth/token/create", json!({})).is_err());
    // A step that was not committed is repeated.
    let mut lost = node.txn();
    expire_due(&mut lost, 50).unwrap();
    drop(lost);
    assert!(expire(&node) >= 2);
    assert_eq!(records(&node), before);
}

#[test]
fn many_cubbyhole_secrets_are_deleted_in_steps() {
    let node = TestNode::new();
    let before = records(&node);
    let token = root_child(&node, ROOT);
    store_secrets(&node, &token, REVOKED_SECRETS_AT_ONCE_MAX + 300);
    node.write(&token, "auth/token/revoke-self", json!({}));
    assert!(!node.is_valid(&token));
    assert_eq!(node.count(Class::Engine), 300);
    assert_eq!(expire(&node), 1);
    assert_eq!((node.count(Class::Engine), records(&node)), (0, before));
}

#[test]
fn child_created_during_parents_revocation_is_invalid() {
    let node = TestNode::new();
    let parent = root_child(&node, ROOT);
    // The revocation commits first: the parent's record has changed since it was read.
    let mut late = node.txn();
    evaluate(&mut late, &parent, Write, "auth/token/create", json!({"ttl": "1h"}))
        .unwrap_or_else(|why| panic!("{why}"));
    node.write(ROOT, "auth/token/revoke", json!({"token": parent}));
    assert_eq!(node.try_commit(late), Err(CommitError::Conflict));

    // The child commits first. The deletion follows the revocation, and finds it.
    let before = records(&node);
    let parent = root_child(&node, ROOT);
    let mut revocation = node.txn();
    let key = token_key(&revocation, &parent);
    assert_eq!(revoke(&mut revocation, &key), Ok(()));
    let child = node.child(&parent, json!({"ttl": "1h"}));
    assert_eq!(node.try_commit(revocation), Ok(()));
    assert!(!node.is_valid(&child));
    assert_eq!(records(&node), before);

    // The records of a child that never expires would remain forever, so its creation conflicts with the revocation.
    let non_expiring = node.child(ROOT, json!({}));
    let mut revocation = node.txn();
    let key = token_key(&revocation, &non_expiring);
    revoke(&mut revocation, &key).unwrap();
    node.child(&non_expiring, json!({}));
    assert_eq!(node.try_commit(revocation), Err(CommitError::Conflict));
}

#[test]
fn expired_tokens_are_deleted_with_their_children() {
    let node = TestNode::new();
    let before = records(&node);
    let parent = node.child(ROOT, json!({"policies": ["root"], "ttl": "10s"}));
    let child = node.child(&parent, json!({"policies": ["root"], "ttl": "1h"}));
    let other = node.child(ROOT, json!({"policies": ["root"], "ttl": "11s"}));
    node.advance_ms(9_999);
    assert!(node.is_valid(&parent) && node.is_valid(&child));
    assert_eq!(expire(&node), 0);
    node.advance_ms(1);
    assert!(!node.is_valid(&parent) && !node.is_valid(&child) && node.is_valid(&other));
    assert_eq!(expire(&node), 1);
    assert!(node.is_valid(&other));
    node.advance_ms(1_000);
    assert_eq!(expire(&node), 1);
    assert_eq!(records(&node), before);
}

#[test]
fn revoke_orphan_turns_children_into_orphans() {
    for count in [3, REVOKED_AT_ONCE_MAX + 20] {
        let node = TestNode::new();
        let top = root_child(&node, ROOT);
        let middle = root_child(&node, &top);
        let children = create_children(&node, &middle, count);
        node.write(ROOT, "auth/token/revoke-orphan", json!({"token": middle}));
        assert!(!node.is_valid(&middle));
        assert!(children.iter().all(|child| node.is_valid(child)), "{count}");
        // Revoking the former grandparent does not affect the orphans, even before their conversion is complete.
        node.write(ROOT, "auth/token/revoke", json!({"token": top}));
        assert!(children.iter().all(|child| node.is_valid(child)), "{count}");
        expire(&node);
        assert!(children.iter().all(|child| node.is_valid(child)), "{count}");
        let [tokens, _, links, _] = records(&node);
        assert_eq!((tokens, links), (1 + count, 0));
        let orphan = node.write(ROOT, "auth/token/lookup", json!({"token": children[0]})).data();
        assert_eq!(orphan["orphan"], true);
    }
}

#[test]
fn number_of_ancestors_is_limited() {
    let node = TestNode::new();
    let mut token = ROOT.to_owned();
    for _ in 0..TOKEN_DEPTH_MAX {
        token = root_child(&node, &token);
    }
    let answer = node.write(&token, "auth/token/create", json!({"ttl": "1h"}));
    assert_eq!(answer.status, 400);
    assert!(node.is_valid(&token));
    node.write(ROOT, "auth/token/revoke-self", json!({}));
    assert!(!node.is_valid(&token) && !node.is_valid(ROOT));
    assert_eq!(records(&node), [0; 4]);
}

#[test]
fn stale_index_entries_are_removed() {
    let node = TestNode::new();
    let token = root_child(&node, ROOT);
    let before = records(&node);
    node.commit(|txn| {
        let key = token_key(txn, &token);
        let now_ms = txn.now_ms();
        for (at_ms, key) in [(now_ms - 5, key), (now_ms - 4, "gone".to_owned())] {
            schedule(txn, NS, at_ms, &Expiring::Token { key }).unwrap();
        }
    });
    assert_eq!(expire(&node), 1);
    assert!(node.is_valid(&token));
    assert_eq!(records(&node), before);
}

#[test]
fn revoke_orphan_on_revoked_token_revives_no_child() {
    let node = TestNode::new();
    let top = root_child(&node, ROOT);
    let middle = root_child(&node, &top);
    let leaves = create_children(&node, &middle, REVOKED_AT_ONCE_MAX + 10);
    // The tree is too large to be deleted in one transaction.
    node.write(ROOT, "auth/token/revoke", json!({"token": top}));
    assert!(node.count(Class::Token) > 2);
    for ended in [&top, &middle] {
        node.write(ROOT, "auth/token/revoke-orphan", json!({"token": ended}));
        assert!(leaves.iter().all(|leaf| !node.is_valid(leaf)));
    }
    expire(&node);
    assert!(leaves.iter().all(|leaf| !node.is_valid(leaf)));
}

#[test]
fn revoking_twice_keeps_orphans_valid() {
    let node = TestNode::new();
    let parent = root_child(&node, ROOT);
    let children = create_children(&node, &parent, REVOKED_AT_ONCE_MAX + 10);
    node.write(ROOT, "auth/token/revoke-orphan", json!({"token": parent}));
    node.write(ROOT, "auth/token/revoke", json!({"token": parent}));
    expire(&node);
    assert!(!node.is_valid(&parent));
    assert!(children.iter().all(|child| node.is_valid(child)));
}

#[test]
fn only_root_tokens_may_never_expire() {
    let record = |policies: &[&str], expiry| TokenRecord {
        accessor: String::new(),
        parent: None,
        depth: 0,
        policies: policies.iter().map(|name| (*name).to_owned()).collect(),
        meta: vec![],
        display_name: String::new(),
        path: String::new(),
        created_ms: 0,
        ttl_s: 0,
        explicit_max_ttl_s: 0,
        period_s: 0,
        expiry,
        due_ms: None,
        num_uses: 0,
        renewable: false,
        renewed_ms: 0,
        entity_id: String::new(),
        bound_cidrs: vec![],
        issuer: None,
        state: State::Live,
        namespace: NamespaceId::ROOT,
        role: String::new(),
    };
    assert!(record(&["root"], Expiry::Never).is_valid_at(u64::MAX));
    assert!(!record(&["default"], Expiry::Never).is_valid_at(1));
    assert!(!record(&["root"], Expiry::At(0)).is_valid_at(0));
    assert!(
        !record(&["root"], Expiry::At(5)).is_valid_at(5)
            && record(&["a"], Expiry::At(5)).is_valid_at(4)
    );
}
