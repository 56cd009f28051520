//! The context in which a handler runs.

use crate::call::Client;
use crate::host::{Host, NewHost};
use crate::identity::Identity;
use crate::kind::Kinds;
use crate::login::Lockout;
use crate::lookup::{Lookup, LookupError, Lookups, Work};
use crate::mounts::MountEntry;
use crate::namespaces::Namespace;
use crate::refusal::Refusal;
use crate::settings::NodeSettings;
use holdfast_barrier::{Name, Txn};
use holdfast_keys::KeyModules;
use holdfast_types::{Class, NamespaceId};
use serde_json::{Map, Value as Json};
use std::any::Any;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The authenticated caller.
///
/// Has no `Debug`, because it contains the token.
#[derive(Clone)]
pub struct Caller {
    /// The token itself. Use it only in responses about the token.
    pub token: Zeroizing<String>,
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

/// The context of one evaluation of a handler.
pub struct Context<'a> {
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
    /// See [`Context::host`].
    pub new_host: NewHost,
    /// What the configuration of this node allows.
    pub settings: &'a NodeSettings,
    /// The lookups of this request.
    pub lookups: &'a mut Lookups,
    /// Whether the caller's policies deny a path. The path includes the mount path.
    pub denies: &'a dyn Fn(&str) -> bool,
}

impl AsMut<Txn> for Context<'_> {
    fn as_mut(&mut self) -> &mut Txn {
        self.txn
    }
}

impl Context<'_> {
    /// See [`Txn::unverified`].
    ///
    /// # Errors
    /// Those of `read`, and if it writes.
    pub fn unverified<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        Txn::unverified(self, read)
    }

    /// What the previous transaction of this request has passed to [`crate::Reply::again_with`].
    #[must_use]
    pub fn progress<T: Clone + 'static>(&self) -> Option<T> {
        self.lookups.progress.as_deref()?.downcast_ref().cloned()
    }

    /// The parent name of everything that this mount stores.
    #[must_use]
    pub fn root(&self) -> Name {
        Name::new(self.namespace, Class::Engine).with(self.mount.id.to_string())
    }

    /// For routes that concern the whole cluster.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] in other namespaces than the root.
    pub fn require_root_namespace(&self) -> Result<(), Refusal> {
        if self.namespace == NamespaceId::ROOT {
            return Ok(());
        }
        Err(Refusal::Invalid(
            "operation unavailable in namespaces".to_owned(),
        ))
    }

    /// The replicated clock, milliseconds since the Unix epoch. Use it to check whether something has expired.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.txn.now_ms()
    }

    /// The time for new records, milliseconds since the Unix epoch: this node's clock, limited to two seconds from the
    /// replicated clock.
    #[must_use]
    pub fn stamp_ms(&self) -> u64 {
        self.txn.stamp_ms()
    }

    /// Whether a user of this auth method is locked out after failed logins. Ask before an expensive check of the
    /// credentials.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn is_locked_out(&mut self, alias: &str) -> Result<bool, Refusal> {
        if self.mount.lockout.disabled {
            return Ok(false);
        }
        Ok(Lockout::applies(
            self.txn,
            self.namespace,
            self.mount.id,
            alias,
        )?)
    }

    /// Queries or changes another system, or runs an expensive computation. See [`crate::Lookup`].
    ///
    /// # Errors
    /// [`Refusal::Waiting`] on the first call; return it from the handler. [`Refusal::Upstream`] when the lookup
    /// failed.
    pub fn lookup<Q: Lookup>(&mut self, question: &Q) -> Result<Arc<Q::Answer>, Refusal> {
        if Q::WORK == Work::Change && !self.lookups.changes {
            return Err(Refusal::Internal(
                "change of another system outside a lease or job",
            ));
        }
        if !self.lookups.is_waiting() {
            self.lookups.asker = Some(self.namespace);
        }
        match self.lookups.ask(question) {
            None => Err(Refusal::Waiting),
            Some(answer) => answer.map_err(|why| match why {
                LookupError::Busy => Refusal::Unavailable(why.to_string()),
                LookupError::Failed(text) => Refusal::Upstream(text),
            }),
        }
    }

    /// A value that all evaluations of this request share: the first one that asks makes it. For random numbers and times
    /// that a later question contains. Each value of a request needs its own name.
    pub fn once<T: Any + Send + Sync>(
        &mut self,
        name: &'static str,
        make: impl FnOnce(&Txn) -> T,
    ) -> Arc<T> {
        let txn = &*self.txn;
        self.lookups.once(name, || make(txn))
    }

    /// The server's services for this mount.
    pub fn host(&mut self) -> Box<dyn Host + '_> {
        (self.new_host)(self.on_mount(self.mount))
    }

    /// The same context on another mount, to renew or revoke leases and tokens that the mount issued.
    pub fn on_mount<'b>(&'b mut self, mount: &'b MountEntry) -> Context<'b> {
        Context {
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

/// Shorthand for building `data` objects.
pub type Object = Map<String, Json>;
