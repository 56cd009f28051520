//! The context of privileged code: the pipeline, and the handlers of `sys/`, `auth/token/` and `identity/`.

use crate::call::Client;
use crate::host::NewHost;
use crate::identity::Identity;
use crate::kind::Kinds;
use crate::lookup::Lookups;
use crate::mount_txn::{MountHmac, MountTxn};
use crate::mounts::{self, MountEntry};
use crate::namespaces::Namespace;
use crate::refusal::Refusal;
use crate::settings::NodeSettings;
use holdfast_barrier::{Name, Txn};
use holdfast_keys::KeyModules;
use holdfast_types::NamespaceId;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The text of a caller's token.
#[derive(Clone)]
pub struct CallerToken(Zeroizing<String>);

impl CallerToken {
    #[must_use]
    pub fn new(token: &str) -> Self {
        Self(Zeroizing::new(token.to_owned()))
    }

    /// The argument is the proof of privilege: engines and auth methods have no [`Txn`].
    #[must_use]
    pub fn expose(&self, _: &Txn) -> &str {
        &self.0
    }

    /// A hash that is stable for the token and the mount, and useless as a token.
    #[must_use]
    pub fn salted(&self, txn: &MountTxn<'_>) -> [u8; 32] {
        txn.hmac(MountHmac::PluginClient, &[self.0.as_bytes()])
    }
}

/// The authenticated caller.
///
/// Has no `Debug`, because it contains the token.
#[derive(Clone)]
pub struct Caller {
    /// The token itself. Use it only in responses about the token.
    pub token: CallerToken,
    /// Keyed hash of the token, hexadecimal. Identifies the token's records without revealing the token. Empty for
    /// batch tokens, which have no records.
    pub token_key: String,
    /// Accessor of the token.
    pub accessor: String,
    /// The caller's policies: those of the token and those of the identity.
    pub policies: Vec<String>,
    /// Display name.
    pub display_name: String,
    /// The namespace of the token. It can be used in this namespace and those below it; its policies and identity
    /// belong to this namespace.
    pub home: Arc<Namespace>,
    /// The identity's id, empty if there is none.
    pub entity_id: String,
    /// The identity, if the token has one.
    pub identity: Option<Arc<Identity>>,
    /// Keyed hash of the token whose revocation ends the leases of this one: the token itself, or the parent of a batch
    /// token. Empty if there is none.
    pub lease_owner: String,
    /// Latest end of its leases, milliseconds since the Unix epoch. Batch tokens cannot outlive themselves.
    pub leases_end_ms: u64,
    /// This request is the last one that the token allows.
    pub last_use: bool,
}

impl Caller {
    /// The display name. That of a token which no login has made says nothing about its owner, so it gets the entity's.
    #[must_use]
    pub fn shown_name(&self) -> String {
        let name = &self.display_name;
        match &self.identity {
            Some(identity) if name == "token" || name.starts_with("token-") => {
                format!("{} ({name})", identity.shown_name())
            }
            _ => name.clone(),
        }
    }
}

/// The context of one evaluation, with the whole transaction.
pub struct SysContext<'a> {
    /// The transaction for all reads and writes.
    pub txn: &'a mut Txn,
    /// The mount that the call was routed to.
    pub mount: &'a MountEntry,
    /// The namespace.
    pub namespace: NamespaceId,
    /// The path of the namespace, with a trailing slash; empty for the root namespace.
    pub namespace_path: &'a str,
    /// The caller; `None` on routes with [`crate::Guard::Open`] and in jobs.
    pub caller: Option<&'a Caller>,
    /// The client.
    pub client: &'a Client,
    /// All kinds of mounts.
    pub kinds: &'a Kinds,
    /// The hardware security modules that this node can use, in lookups.
    pub modules: &'a Arc<dyn KeyModules>,
    /// See [`crate::Context::host`].
    pub new_host: NewHost,
    /// What the configuration of this node allows.
    pub settings: &'a NodeSettings,
    /// The lookups of this request.
    pub lookups: &'a mut Lookups,
    /// Whether the caller's policies deny a path. The path includes the mount path.
    pub denies: &'a dyn Fn(&str) -> bool,
}

impl SysContext<'_> {
    /// See [`Txn::unverified`].
    ///
    /// # Errors
    /// Those of `read`, and if it writes.
    pub fn unverified<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        Txn::unverified_in(self, |ctx| ctx.txn, read)
    }

    /// What the previous transaction of this request has passed to [`crate::Reply::again_with`].
    #[must_use]
    pub fn progress<T: Clone + 'static>(&self) -> Option<T> {
        self.lookups.progress.as_deref()?.downcast_ref().cloned()
    }

    /// The parent name of everything that this mount stores.
    #[must_use]
    pub fn root(&self) -> Name {
        mounts::prefix(self.namespace, self.mount.id)
    }

    /// For routes that concern the whole cluster.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] in other namespaces than the root.
    pub fn require_root_namespace(&self) -> Result<(), Refusal> {
        if self.namespace == NamespaceId::ROOT {
            return Ok(());
        }
        Err(Refusal::Invalid("operation unavailable in namespaces".to_owned()))
    }

    /// See [`crate::Context::now_ms`].
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.txn.now_ms()
    }

    /// See [`crate::Context::stamp_ms`].
    #[must_use]
    pub fn stamp_ms(&self) -> u64 {
        self.txn.stamp_ms()
    }

    /// The same context on another mount, to renew or revoke leases and tokens that the mount issued.
    pub fn on_mount<'b>(&'b mut self, mount: &'b MountEntry) -> SysContext<'b> {
        SysContext {
            txn: self.txn,
            mount,
            namespace: self.namespace,
            namespace_path: self.namespace_path,
            caller: self.caller,
            client: self.client,
            kinds: self.kinds,
            modules: self.modules,
            new_host: self.new_host,
            settings: self.settings,
            lookups: self.lookups,
            denies: self.denies,
        }
    }
}
