//! Leases: they limit the lifetime of a secret, and allow to renew and revoke it.

use crate::refusal::Refusal;
use holdfast_barrier::Stored;
use holdfast_types::MountId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// A handler's request to lease the secret in its response.
///
/// Has no `Debug`, because the data may be secret.
pub struct NewLease {
    /// Time to live in seconds; 0 = the mount's default.
    pub ttl_s: u64,
    /// Maximum time to live in seconds, including renewals; 0 = the mount's maximum.
    pub max_ttl_s: u64,
    /// Whether the lease can be renewed.
    pub renewable: bool,
    /// See [`Lease::secret`].
    pub secret: Zeroizing<String>,
    /// See [`Lease::data`].
    data: String,
}

impl NewLease {
    /// A renewable lease with the mount's times to live. `data` must contain everything that is needed to create, renew
    /// and revoke the secret.
    ///
    /// # Panics
    /// When the data cannot be converted to JSON, such as a map whose keys are not strings.
    #[must_use]
    pub fn new(data: &impl Serialize) -> Self {
        Self {
            ttl_s: 0,
            max_ttl_s: 0,
            renewable: true,
            secret: Zeroizing::default(),
            data: serde_json::to_string(data).expect("plain data can be converted to JSON"),
        }
    }

    /// Returns the data.
    #[must_use]
    pub fn into_data(self) -> String {
        self.data
    }
}

/// A stored lease.
#[derive(Clone, Serialize, Deserialize)]
pub struct Lease {
    /// The mount that issued it.
    pub mount: MountId,
    /// The path of the request within the mount, followed by a random component.
    pub path: String,
    /// Keyed hash of the token that requested the lease. Revoking the token revokes the lease.
    pub token_key: String,
    /// Time of creation, milliseconds since the Unix epoch.
    pub issued_ms: u64,
    /// Time of expiry, milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// Latest possible time of expiry, milliseconds since the Unix epoch.
    pub last_ms: u64,
    /// Time of the last renewal, milliseconds since the Unix epoch; 0 = never renewed.
    pub renewed_ms: u64,
    /// Initial time to live in seconds.
    pub ttl_s: u64,
    /// Whether the lease can be renewed.
    pub renewable: bool,
    /// The state.
    pub state: LeaseState,
    /// Time of the entry in the expiry index; `None` if there is no entry because revocation failed too often.
    pub due_ms: Option<u64>,
    /// Number of failed attempts to revoke the lease.
    pub attempts: u32,
    /// Why the last attempt failed.
    pub error: String,
    /// What only the creation needs, such as a password. Deleted when the lease becomes active.
    pub secret: String,
    /// The kind's own data, as JSON.
    data: String,
}

/// The state of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseState {
    /// The lease is committed and the secret is being created in another system. If that fails, the lease expires and
    /// is revoked.
    Pending,
    /// The secret exists.
    Active,
    /// The lease has ended and the secret is being removed.
    Revoking,
    /// The secret was removed while its creation might still have been in progress. It is removed again later.
    Repeating,
}

impl Stored for Lease {
    const VERSION: u8 = 1;
}

impl Lease {
    /// A pending lease. All times are 0.
    #[must_use]
    pub const fn new(mount: MountId, path: String, token_key: String, data: String) -> Self {
        Self {
            mount,
            path,
            token_key,
            issued_ms: 0,
            expires_ms: 0,
            last_ms: 0,
            renewed_ms: 0,
            ttl_s: 0,
            renewable: false,
            state: LeaseState::Pending,
            due_ms: None,
            attempts: 0,
            error: String::new(),
            secret: String::new(),
            data,
        }
    }

    /// The kind's own data.
    pub fn data<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        serde_json::from_str(&self.data).map_err(|_| Refusal::Internal("invalid lease data"))
    }

    /// Replaces the kind's own data with the result of [`NewLease::into_data`].
    pub fn set_data(&mut self, data: String) {
        self.data = data;
    }

    /// Seconds left, rounded up.
    #[must_use]
    pub const fn seconds_left(&self, now_ms: u64) -> u64 {
        self.expires_ms.saturating_sub(now_ms).div_ceil(1000)
    }
}
