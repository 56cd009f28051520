//! HMACs under the cluster's token key. Each use has a purpose, whose label begins the message.

use crate::txn::Txn;

/// What an HMAC is for. HMACs are stored and given to clients, so a purpose never changes its label.
#[derive(Clone, Copy, Debug)]
pub struct HmacPurpose {
    label: &'static [u8],
    survives_restore: bool,
}

impl HmacPurpose {
    pub const ACME_NONCE: Self = Self::until_restore(b"pki acme nonce\0");
    pub const ANOMALY_ID: Self = Self::lasting(b"unusual access\0");
    pub const APPROLE_SECRET_ID: Self = Self::lasting(b"approle\0");
    pub const CLUSTER_SETTINGS: Self = Self::until_restore(b"cluster settings");
    pub(crate) const DENIALS: Self = Self::until_restore(b"denials\0");
    pub const DEVICE_CODE: Self = Self::until_restore(b"device code\0");
    pub const DEVICE_TPM: Self = Self::until_restore(b"device tpm\0");
    pub(crate) const ENDED_CREDENTIAL: Self = Self::lasting(b"ended\0");
    pub const EVENT_ID: Self = Self::until_restore(b"event\0");
    pub(crate) const HISTORY: Self = Self::until_restore(b"history\0");
    pub const IDEMPOTENT_REQUEST: Self = Self::until_restore(b"once\0");
    pub const INVITATION: Self = Self::until_restore(b"invitation\0");
    pub const MEMBER_PLANS: Self = Self::until_restore(b"plans of nodes");
    pub const MIGRATION_ITEM: Self = Self::lasting(b"migration item\0");
    pub const MIGRATION_STATE: Self = Self::lasting(b"migration state\0");
    pub const NAMESPACE_UNLOCK: Self = Self::lasting(b"unlock\0");
    pub const OIDC_LOGIN: Self = Self::until_restore(b"oidc:");
    pub const PLUGIN_CLIENT: Self = Self::until_restore(b"plugin client\0");
    pub const RESTORED_TOKENS: Self = Self::until_restore(b"restored tokens\0");
    pub const TOKEN: Self = Self::until_restore(b"token\0");
    pub const USERPASS_PASSWORD: Self = Self::until_restore(b"userpass\0");

    // A new purpose needs a label that ends with a zero byte. Only these three have none.
    /// The message begins with an HMAC.
    pub const IDEMPOTENT_ATTEMPT: Self = Self::until_restore(b"");
    /// The message begins with an entity's ID, and the HMAC never leaves the cluster.
    pub const OIDC_PROVIDER_CODE: Self = Self::until_restore(b"");
    /// The message begins with a fixed JWT header.
    pub const WRAPPING_JWT: Self = Self::until_restore(b"");

    /// For tokens, codes and nonces, which a restore must end.
    const fn until_restore(label: &'static [u8]) -> Self {
        Self { label, survives_restore: false }
    }

    /// For credentials that operators manage, and for the names of records.
    const fn lasting(label: &'static [u8]) -> Self {
        Self { label, survives_restore: true }
    }
}

impl Txn {
    /// HMAC-SHA-256 of the concatenated parts.
    #[must_use]
    pub fn hmac(&self, purpose: HmacPurpose, parts: &[&[u8]]) -> [u8; 32] {
        let salt = if purpose.survives_restore { &[] } else { self.keys.restore_salt() };
        self.keys.keyring.token_hmac(&[salt, purpose.label], parts)
    }
}
