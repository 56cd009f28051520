//! The transaction of an engine or auth method. It reaches only the records below the prefix of one mount.

use crate::{mounts, restore_notice};
use holdfast_barrier::{
    Bounded, Calendar, Child, Depth, FormatGate, HmacPurpose, Name, RestoreId, ScanGuard, Stored,
    Tally, TimeJump, Txn, TxnError,
};
use holdfast_types::{Date, MountId, NamespaceId};
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The name of a record of one mount. It starts at [`MountTxn::root`], and can only be extended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountName(Name, MountId);

impl MountName {
    /// Appends a component, which may contain any text.
    #[must_use]
    pub fn with(self, component: impl AsRef<str>) -> Self {
        Self(self.0.with(component), self.1)
    }

    /// Appends several components.
    #[must_use]
    pub fn with_all<'a>(self, components: impl IntoIterator<Item = &'a str>) -> Self {
        Self(self.0.with_all(components), self.1)
    }
}

impl Deref for MountName {
    type Target = Name;

    fn deref(&self) -> &Name {
        &self.0
    }
}

/// The [`HmacPurpose`]s that a mount can use.
#[derive(Clone, Copy, Debug)]
pub enum MountHmac {
    AcmeNonce,
    AppRoleSecretId,
    DeviceCode,
    DeviceTpm,
    /// With the name of a value of the login.
    OidcLogin([u8; 8]),
    PluginClient,
    UserpassPassword,
}

/// A [`Txn`] that is confined to one mount.
pub struct MountTxn<'a> {
    pub(crate) txn: &'a mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    /// Whether the transaction has writes from outside the mount, such as the use of a token.
    has_earlier_writes: bool,
}

const FOREIGN: TxnError = TxnError::Invariant("a mount reached outside its own records");

/// Declares methods that call the method of [`Txn`] with the same name.
macro_rules! forward {
    ($(fn $method:ident(&self $(, $arg:ident: $kind:ty)*) $(-> $out:ty)?;)+) => {$(
        #[doc = concat!("See [`Txn::", stringify!($method), "`].")]
        pub fn $method(&self $(, $arg: $kind)*) $(-> $out)? {
            self.txn.$method($($arg),*)
        }
    )+};
    ($(fn $method:ident $(<$T:ident>)? (name $(, $arg:ident: $kind:ty)*) -> $out:ty;)+) => {$(
        #[doc = concat!("See [`Txn::", stringify!($method), "`].")]
        pub fn $method $(<$T: Stored>)? (&mut self, name: &MountName $(, $arg: $kind)*) -> Result<$out, TxnError> {
            self.check(name)?;
            self.txn.$method(&name.0 $(, $arg)*)
        }
    )+};
}

impl<'a> MountTxn<'a> {
    pub fn new(txn: &'a mut Txn, namespace: NamespaceId, mount: MountId) -> Self {
        Self { has_earlier_writes: txn.has_writes(), txn, namespace, mount }
    }

    /// The parent name of everything that the mount stores.
    #[must_use]
    pub fn root(&self) -> MountName {
        MountName(mounts::prefix(self.namespace, self.mount), self.mount)
    }

    /// A name can outlive its request. `sys/tools` runs transit's handlers, which must not see the records of `sys/`.
    pub(crate) fn check(&self, name: &MountName) -> Result<(), TxnError> {
        let is_own = name.1 == self.mount && name.0.namespace() == self.namespace;
        if is_own && self.mount != mounts::SYSTEM {
            return Ok(());
        }
        Err(FOREIGN)
    }

    // Each of these takes `&mut self` and a `&MountName`, and can fail with a `TxnError`.
    forward! {
        fn contains(name) -> bool;
        fn get(name) -> Option<Zeroizing<Vec<u8>>>;
        fn peek(name) -> Option<Zeroizing<Vec<u8>>>;
        fn load<T>(name) -> Option<Arc<T>>;
        fn put(name, plaintext: Zeroizing<Vec<u8>>) -> ();
        fn store<T>(name, value: &T) -> ();
        fn claim(name, text: &str) -> ();
        fn delete(name) -> ();
        fn delete_unread(name) -> ();
        fn delete_below(name, limit: usize, guard: ScanGuard<'_>) -> usize;
        fn written_below(name) -> BTreeSet<String>;
        fn count_below(name, guard: ScanGuard<'_>) -> usize;
        fn has_at_least(name, count: usize, guard: ScanGuard<'_>) -> bool;
        fn list(name, guard: ScanGuard<'_>) -> Vec<Child>;
        fn names(name, depth: Depth, guard: ScanGuard<'_>) -> Vec<String>;
        fn page(name, depth: Depth, after: &str, limit: usize, wanted: impl Fn(&str) -> bool, guard: ScanGuard<'_>) -> Vec<String>;
        fn walk(name, limit: usize, guard: ScanGuard<'_>) -> Vec<String>;
        fn some_below(name, limit: usize, guard: ScanGuard<'_>) -> Bounded<Vec<String>>;
        fn next_below(name, cursor: &mut Vec<u8>, limit: usize, guard: ScanGuard<'_>) -> Vec<Vec<String>>;
        fn read_all_below<T>(name, guard: ScanGuard<'_>) -> Vec<(String, T)>;
        fn read_below<T>(name, cursor: &mut Vec<u8>, limit: usize, guard: ScanGuard<'_>) -> Vec<(String, T)>;
        fn read_paths_below<T>(name, cursor: &mut Vec<u8>, limit: usize, guard: ScanGuard<'_>) -> Vec<(Vec<String>, T)>;
    }

    forward! {
        fn fill_random(&self, buffer: &mut [u8]);
        fn now_ms(&self) -> u64;
        fn stamp_ms(&self) -> u64;
        fn rough_stamp_ms(&self) -> u64;
        fn has_passed(&self, time_ms: u64) -> bool;
        fn calendar(&self) -> &Calendar;
        fn date(&self, time_ms: u64) -> Date;
        fn checked_date(&self, time_ms: u64) -> Result<Date, TxnError>;
        fn unconfirmed_jump(&self) -> Option<TimeJump>;
        fn is_linearizable(&self) -> bool;
        fn supports(&self, gate: FormatGate) -> Result<bool, TxnError>;
        fn is_outbound_paused(&self) -> Result<bool, TxnError>;
        fn has_carried(&self) -> Result<bool, TxnError>;
        fn restore_id(&self) -> RestoreId;
        fn was_restored_since(&self, time_ms: u64) -> bool;
        fn may_have_lost_uses(&self, after_restore: RestoreId, created_ms: u64) -> bool;
    }

    /// See [`Txn::has_unshared_rows`].
    pub fn has_unshared_rows(&mut self) -> Result<bool, TxnError> {
        self.txn.has_unshared_rows()
    }

    /// See [`restore_notice`].
    pub fn is_restore_announced(&mut self) -> Result<bool, TxnError> {
        restore_notice::is_announced(self.txn)
    }

    /// See [`Txn::tally`].
    pub fn tally(&mut self, event: Tally) {
        self.txn.tally(event);
    }

    /// Forgets the handler's writes. Fails if there are others.
    pub fn discard_writes(&mut self) -> Result<(), TxnError> {
        if self.has_earlier_writes {
            return Err(FOREIGN);
        }
        self.txn.discard_writes();
        Ok(())
    }

    /// An HMAC that covers the mount's ID. For AppRole and userpass, the message has a secret of the mount instead.
    #[must_use]
    pub fn hmac(&self, purpose: MountHmac, parts: &[&[u8]]) -> [u8; 32] {
        let id = self.mount.to_string();
        let (purpose, prefix): (_, &[&[u8]]) = match &purpose {
            MountHmac::AcmeNonce => (HmacPurpose::ACME_NONCE, &[id.as_bytes()]),
            MountHmac::AppRoleSecretId => (HmacPurpose::APPROLE_SECRET_ID, &[]),
            MountHmac::DeviceCode => (HmacPurpose::DEVICE_CODE, &[id.as_bytes(), b"\0"]),
            MountHmac::DeviceTpm => (HmacPurpose::DEVICE_TPM, &[id.as_bytes(), b"\0"]),
            MountHmac::OidcLogin(value) => (HmacPurpose::OIDC_LOGIN, &[value, &self.mount.0]),
            MountHmac::PluginClient => (HmacPurpose::PLUGIN_CLIENT, &[&self.mount.0]),
            MountHmac::UserpassPassword => (HmacPurpose::USERPASS_PASSWORD, &[]),
        };
        self.txn.hmac(purpose, &[prefix, parts].concat())
    }

    /// See [`Txn::end_credential`]. The credential's ID must contain that of the mount.
    pub fn end_credential(&mut self, id: &str, from_ms: u64, to_ms: u64) -> Result<(), TxnError> {
        self.txn.end_credential(self.own(id)?, from_ms, to_ms)
    }

    /// See [`Txn::has_ended`].
    pub fn has_ended(&mut self, id: &str, after: RestoreId, at_ms: u64) -> Result<bool, TxnError> {
        self.txn.has_ended(self.own(id)?, after, at_ms)
    }

    /// See [`Txn::credential_ended_ms`].
    pub fn credential_ended_ms(&mut self, id: &str) -> Result<u64, TxnError> {
        self.txn.credential_ended_ms(self.own(id)?)
    }

    fn own<'c>(&self, credential: &'c str) -> Result<&'c str, TxnError> {
        credential.contains(&self.mount.to_string()).then_some(credential).ok_or(FOREIGN)
    }
}
