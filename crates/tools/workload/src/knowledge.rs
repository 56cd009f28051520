//! What the clients know of the cluster: the keys in use with their versions, tokens, and credentials that can be used
//! once. Revoked tokens are still used, to check that they are refused.

use crate::exchange::Secret;
use crate::rng::pick;
use holdfast_check::SingleUse;
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// Number of keys in use at a time. With fewer, all clients compete for the same ones.
const KEYS: u64 = 8;
/// Number of valid tokens at a time.
const TOKENS: usize = 48;
/// Maximum depth of child tokens.
const DEPTH_MAX: u32 = 4;
/// Half of the revoked tokens in use are among this many last ones. Nodes may not know of their revocation yet.
const RECENT: usize = 16;
/// The credentials in use are among this many last ones.
const CREDENTIALS: usize = 4;

/// A key in use. After a number of uses it is replaced by a new one.
#[derive(Clone, Copy)]
struct Slot {
    key: u64,
    used: u32,
    /// The version in the last response.
    version: u64,
}

impl Slot {
    const fn new(key: u64) -> Self {
        let (used, version) = (0, 0);
        Self { key, used, version }
    }
}

/// All keys, numbered from 0.
pub(crate) struct Keys {
    slots: Mutex<Vec<Slot>>,
    uses_max: u32,
}

impl Keys {
    pub(crate) fn new(uses_max: u32) -> Self {
        let slots = Mutex::new((0..KEYS).map(Slot::new).collect());
        Self { slots, uses_max }
    }

    /// The key that a random number selects, and its last known version. Counts a use.
    pub(crate) fn take(&self, number: u64) -> (u64, u64) {
        let mut slots = self.slots.lock();
        let next = slots.iter().map(|slot| slot.key + 1).max().unwrap_or(0);
        let slot = &mut slots[usize::try_from(number % KEYS).unwrap_or(0)];
        if slot.used >= self.uses_max {
            *slot = Slot::new(next);
        }
        slot.used += 1;
        (slot.key, slot.version)
    }

    /// Records the version in a response.
    pub(crate) fn saw(&self, key: u64, version: u64) {
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.iter_mut().find(|slot| slot.key == key) {
            slot.version = version;
        }
    }

    /// The number of keys so far.
    pub(crate) fn count(&self) -> u64 {
        let slots = self.slots.lock();
        slots.iter().map(|slot| slot.key + 1).max().unwrap_or(0)
    }
}

/// A token.
#[derive(Clone)]
pub(crate) struct Token {
    pub(crate) label: u64,
    pub(crate) parent: Option<u64>,
    pub(crate) depth: u32,
    pub(crate) secret: Secret,
    pub(crate) accessor: String,
}

/// A credential that can be used once.
#[derive(Clone)]
pub(crate) struct Credential {
    pub(crate) label: u64,
    pub(crate) kind: SingleUse,
    pub(crate) secret: Secret,
}

/// All tokens and credentials.
#[derive(Default)]
pub(crate) struct Tokens {
    pub(crate) valid: Vec<Token>,
    pub(crate) revoked: Vec<Token>,
    pub(crate) credentials: Vec<Credential>,
}

impl Tokens {
    pub(crate) const fn is_full(&self) -> bool {
        self.valid.len() >= TOKENS
    }

    /// A valid token.
    pub(crate) fn valid(&self, number: u64) -> Option<Token> {
        pick(&self.valid, number).cloned()
    }

    fn revoked(&self, number: u64) -> Option<Token> {
        let recent = self.revoked.len().saturating_sub(RECENT);
        let from = if number.is_multiple_of(2) { recent } else { 0 };
        pick(&self.revoked[from..], number / 2).cloned()
    }

    /// The parent for a new token: the root token (`None`), a valid one, or a revoked one, which must be refused.
    pub(crate) fn parent(&self, number: u64) -> Option<Token> {
        let parent = match number % 16 {
            0..6 => None,
            6..9 => self.revoked(number / 16),
            _ => self.valid(number / 16),
        };
        parent.filter(|token| token.depth < DEPTH_MAX)
    }

    /// A token for a read. One in four is revoked.
    pub(crate) fn any(&self, number: u64) -> Option<Token> {
        let revoked = number.is_multiple_of(4).then(|| self.revoked(number / 4));
        revoked.flatten().or_else(|| self.valid(number / 4))
    }

    /// A recent credential.
    pub(crate) fn credential(&self, number: u64) -> Option<Credential> {
        let from = self.credentials.len().saturating_sub(CREDENTIALS);
        pick(&self.credentials[from..], number).cloned()
    }

    /// Marks a token and its descendants as revoked, before the revocation is sent.
    pub(crate) fn revoke(&mut self, label: u64) {
        let mut ending = BTreeSet::from([label]);
        // Parents are created before their children and come first.
        let ended = self.valid.extract_if(.., |token| {
            let parent_ends = token.parent.is_some_and(|parent| ending.contains(&parent));
            parent_ends && ending.insert(token.label) || token.label == label
        });
        self.revoked.extend(ended);
    }
}

/// At most `most` of the items, evenly distributed.
pub(crate) fn sample<T>(items: &[T], most: usize) -> impl Iterator<Item = &T> {
    items.iter().step_by(items.len().div_ceil(most).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_replaced_after_its_last_use() {
        let keys = Keys::new(2);
        keys.saw(1, 9);
        assert_eq!([keys.take(1), keys.take(1 + KEYS)], [(1, 9); 2]);
        assert_eq!(keys.take(1), (KEYS, 0));
        keys.saw(1, 11);
        assert_eq!(keys.take(1), (KEYS, 0), "a late response is ignored");
        assert_eq!((keys.take(0), keys.count()), ((0, 0), KEYS + 1));
    }

    fn tokens(all: &[(u64, Option<u64>)]) -> Tokens {
        let token = |(label, parent): &(u64, Option<u64>)| Token {
            label: *label,
            parent: *parent,
            depth: 0,
            secret: Secret::new("hvs.text"),
            accessor: String::new(),
        };
        Tokens { valid: all.iter().map(token).collect(), ..Tokens::default() }
    }

    fn labels(tokens: &[Token]) -> Vec<u64> {
        tokens.iter().map(|token| token.label).collect()
    }

    #[test]
    fn revocation_includes_all_descendants() {
        let family = [(0, None), (1, Some(0)), (2, None), (3, Some(1)), (4, Some(2))];
        let mut tokens = tokens(&family);
        tokens.revoke(0);
        assert_eq!(labels(&tokens.valid), [2, 4]);
        assert_eq!(labels(&tokens.revoked), [0, 1, 3]);
    }

    #[test]
    fn revoked_tokens_are_still_used() {
        let mut tokens = tokens(&(0..101).map(|label| (label, None)).collect::<Vec<_>>());
        (0..100).for_each(|label| tokens.revoke(label));
        let parents = (0..10_000).filter_map(|number| tokens.parent(number));
        let used = (0..10_000).filter_map(|number| tokens.any(number));
        for found in [parents.collect::<Vec<_>>(), used.collect()] {
            let old = found.iter().filter(|token| token.label < 80).count();
            let valid = found.iter().filter(|token| token.label == 100).count();
            assert!(old > 400 && valid > 2_000, "{old} {valid}");
            assert!(found.len() - valid > 2 * old, "half of them are recent");
        }
        let some = sample(&tokens.revoked, 30).map(|token| token.label);
        assert_eq!(some.collect::<Vec<_>>().len(), 25);
    }
}
