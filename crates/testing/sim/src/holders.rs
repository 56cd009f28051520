//! What the key holders and the operator of a cluster have in hand: shares and the root token.

use crate::invariants::InvariantChecker;
use crate::node::Running;
use crate::trace::Trace;
use holdfast_workload::Secret;

/// Shares that were created together.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ShareSet {
    pub(crate) shares: Vec<String>,
    /// How many of them unseal the cluster.
    pub(crate) threshold: usize,
}

/// Shares and root token.
#[derive(Default)]
pub(crate) struct Keys {
    /// The root token that clients use.
    root: String,
    /// The sets that have not been destroyed.
    held: Vec<ShareSet>,
    /// All sets that the holders ever had.
    ever_held: Vec<ShareSet>,
    /// How often `held` changed.
    changes: u64,
    /// All shares and root tokens that the cluster ever returned.
    returned: Vec<String>,
}

impl Keys {
    /// The sets in hand.
    pub(crate) fn held(&self) -> &[ShareSet] {
        &self.held
    }

    pub(crate) fn ever_held(&self) -> &[ShareSet] {
        &self.ever_held
    }

    /// What must not appear in plaintext: all shares and root tokens that the cluster ever returned.
    pub(crate) fn canaries(&self) -> impl Iterator<Item = Vec<u8>> {
        self.returned.iter().map(|text| Secret::new(text).canary())
    }

    pub(crate) fn root(&self) -> Secret {
        Secret::new(&self.root)
    }

    pub(crate) fn set_root(&mut self, token: String) {
        self.returned.push(token.clone());
        self.root = token;
    }

    /// Adds a set.
    pub(crate) fn hold(&mut self, set: ShareSet) {
        self.returned.extend(set.shares.iter().cloned());
        if !self.held.contains(&set) {
            self.ever_held.push(set.clone());
            self.held.push(set);
            self.changes += 1;
        }
    }

    /// The holders destroy all other shares.
    pub(crate) fn hold_only(&mut self, set: ShareSet) {
        self.hold(set.clone());
        self.held.retain(|held| *held == set);
        self.changes += 1;
    }
}

/// The newest keys that were checked.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CheckedKeys {
    written_at: u64,
    changes: u64,
}

impl InvariantChecker {
    /// Checks that the shares in hand open the newest state, even if all nodes restart now.
    /// `newest` returns when the newest keys were written that a node knows: one that is behind needs no shares.
    pub(crate) fn check_shares(
        &mut self,
        trace: &Trace,
        keys: &Keys,
        running: &Running,
        newest: impl Fn() -> Option<u64>,
    ) {
        let barrier = running.barrier();
        let Some(written_at) = barrier.keys_written_at() else {
            return;
        };
        let changes = keys.changes;
        let now = CheckedKeys { written_at, changes };
        // Between initialisation and its response nobody has shares yet. Other nodes may have an older state.
        if keys.held.is_empty() || now <= self.checked_keys {
            return;
        }
        self.checked_keys = now;
        let opens = |set: &ShareSet| barrier.keys_behind(&set.shares).is_some();
        if !keys.held.iter().any(opens) && newest() <= Some(written_at) {
            let what = format!("no shares in hand open the keys written at index {written_at}");
            self.report(trace, "shares", what);
        }
    }
}
