//! The stored record of a token. It does not contain the token itself.

use super::keys;
use holdfast_barrier::{Stored, Txn};
use holdfast_contract::Issuer;
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};

/// A token record, stored under the keyed hash of the token.
#[derive(Clone, Serialize, Deserialize)]
pub struct TokenRecord {
    /// An identifier that does not grant access.
    pub accessor: String,
    /// Keyed hash of the parent; `None` for an orphan.
    pub parent: Option<String>,
    /// The number of ancestors at creation.
    pub depth: u16,
    /// Policies, sorted.
    pub policies: Vec<String>,
    /// Metadata from the client.
    pub meta: Vec<(String, String)>,
    /// Display name.
    pub display_name: String,
    /// The path of the request that created the token.
    pub path: String,
    /// Time of creation, milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Initial time to live in seconds, 0 = does not expire.
    pub ttl_s: u64,
    /// Maximum time to live in seconds, including renewals, 0 = none.
    pub explicit_max_ttl_s: u64,
    /// Time to live after each renewal in seconds, 0 = not periodic.
    pub period_s: u64,
    /// When the token expires.
    pub expiry: Expiry,
    /// Time of the token's entry in the expiry index, milliseconds since the Unix epoch.
    pub due_ms: Option<u64>,
    /// Remaining uses, 0 = unlimited.
    pub num_uses: u64,
    /// Whether the token can be renewed.
    pub renewable: bool,
    /// Time of the last renewal, milliseconds since the Unix epoch, 0 = never renewed.
    pub renewed_ms: u64,
    /// The identity entity, empty if there is none.
    pub entity_id: String,
    /// Networks from which the token may be used; empty means any.
    pub bound_cidrs: Vec<String>,
    /// The login that created the token.
    pub issuer: Option<Issuer>,
    /// Whether the token is being revoked.
    pub state: State,
    /// The namespace that the token belongs to.
    pub namespace: NamespaceId,
    /// The token role that it was created with, empty if there is none.
    pub role: String,
}

/// What the fields `namespace` and `role` add to the first format: the root namespace and no role.
const ADDED_IN_2: [u8; 17] = [0; 17];

impl Stored for TokenRecord {
    const VERSION: u8 = 2;

    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => postcard::from_bytes(&[bytes, &ADDED_IN_2].concat()).ok(),
            Self::VERSION => postcard::from_bytes(bytes).ok(),
            _ => None,
        }
    }
}

/// When a token expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// Never. Only valid for root tokens.
    Never,
    /// At a time, in milliseconds since the Unix epoch.
    At(u64),
    /// When the mount is removed. Only for the parent record of an auth mount's tokens, which is not a usable token.
    WithMount,
}

/// The revocation state of a token. Only `Live` tokens are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// Not revoked.
    Live,
    /// Revoked with all its descendants; the records are being deleted.
    Ending,
    /// Revoked without its children, which stay valid and are being converted to orphans.
    Orphaning,
}

impl TokenRecord {
    /// Whether the token is neither revoked nor expired. Does not check its ancestors.
    #[must_use]
    pub fn is_valid_at(&self, now_ms: u64) -> bool {
        self.is_valid(|end_ms| end_ms <= now_ms)
    }

    /// Like [`Self::is_valid_at`] at the transaction's time, on which a read then depends only if the token expires.
    pub(crate) fn is_valid_in(&self, txn: &Txn) -> bool {
        self.is_valid(|end_ms| txn.has_passed(end_ms))
    }

    fn is_valid(&self, has_passed: impl FnOnce(u64) -> bool) -> bool {
        let expired = match self.expiry {
            Expiry::Never => !self.is_root(),
            Expiry::At(end_ms) => has_passed(end_ms),
            Expiry::WithMount => false,
        };
        self.state == State::Live && !expired
    }

    /// Whether the token has the policy `root`.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.policies.iter().any(|policy| policy == "root")
    }

    /// Whether the token has no parent token, only the common ancestor of a mount's or namespace's tokens.
    #[must_use]
    pub fn is_orphan(&self) -> bool {
        self.parent.as_deref().is_none_or(keys::is_anchor)
    }

    /// Whether it is a batch token. These have no accessor.
    #[must_use]
    pub const fn is_batch(&self) -> bool {
        self.accessor.is_empty()
    }

    /// Remaining time to live in seconds, rounded up; 0 if the token does not expire.
    #[must_use]
    pub fn seconds_left(&self, now_ms: u64) -> u64 {
        match self.expiry {
            Expiry::Never | Expiry::WithMount => 0,
            Expiry::At(end_ms) => end_ms.saturating_sub(now_ms).div_ceil(1000),
        }
    }
}

/// Maps an accessor to its token.
#[derive(Serialize, Deserialize)]
pub(crate) struct AccessorRecord {
    /// Keyed hash of the token.
    pub(crate) token_key: String,
}

impl Stored for AccessorRecord {
    const VERSION: u8 = 1;
}
