//! The context in which the functions of engines and auth methods run.

use crate::host::{Host, NewHost};
use crate::lookup::{Lookup, LookupError, Lookups, Work};
use crate::mount_txn::{MountName, MountTxn};
use crate::sys_context::{Caller, SysContext};
use crate::{Client, Kind, Kinds, Lockout, MountEntry, NodeSettings, Refusal, SharedStep};
use holdfast_barrier::Txn;
use holdfast_keys::KeyModules;
use holdfast_types::NamespaceId;
use serde_json::{Map, Value as Json};
use std::any::Any;
use std::ops::Deref;
use std::sync::Arc;

/// The context of one evaluation, confined to one mount. It dereferences to [`MountScope`].
///
/// An engine can use its own records:
/// ```
/// # use holdfast_contract::*;
/// fn f(ctx: &mut Context) { ctx.txn.get(&ctx.root().with("a")); }
/// ```
/// It cannot name other records,
/// ```compile_fail,E0308
/// # use holdfast_contract::*;
/// fn f(ctx: &mut Context) { ctx.txn.get(&mounts::prefix(ctx.namespace, mounts::SYSTEM)); }
/// ```
/// get the whole transaction, and with it keys,
/// ```compile_fail,E0616
/// # use holdfast_contract::*;
/// fn f(ctx: &mut Context) { ctx.txn.txn.key_admin(); }
/// ```
/// read the caller's token,
/// ```compile_fail,E0308
/// # use holdfast_contract::*;
/// fn f(ctx: &mut Context) { ctx.caller.unwrap().token.expose(&ctx.txn); }
/// ```
/// compute the HMAC of a token,
/// ```compile_fail,E0308
/// # use holdfast_contract::*;
/// fn f(ctx: &mut Context) { ctx.txn.hmac(holdfast_barrier::HmacPurpose::TOKEN, &[]); }
/// ```
/// or change its namespace or mount.
/// ```compile_fail,E0594
/// # use holdfast_contract::*;
/// fn f(ctx: &mut Context) { ctx.namespace = Namespace::root().id; }
/// ```
pub struct Context<'a> {
    /// The transaction for the mount's records.
    pub txn: MountTxn<'a>,
    scope: MountScope<'a>,
    kinds: &'a Kinds,
    modules: &'a Arc<dyn KeyModules>,
    new_host: NewHost,
    lookups: &'a mut Lookups,
}

/// The fields of [`SysContext`] that a mount can read, but not change.
pub struct MountScope<'a> {
    pub mount: &'a MountEntry,
    pub namespace: NamespaceId,
    pub namespace_path: &'a str,
    pub caller: Option<&'a Caller>,
    pub client: &'a Client,
    pub settings: &'a NodeSettings,
    pub denies: &'a dyn Fn(&str) -> bool,
}

impl<'a> Deref for Context<'a> {
    type Target = MountScope<'a>;

    fn deref(&self) -> &MountScope<'a> {
        &self.scope
    }
}

impl SysContext<'_> {
    /// The context for a function of this context's mount.
    pub fn confined(&mut self) -> Context<'_> {
        self.confined_to(self.mount)
    }

    /// The context for a function of a mount in this namespace.
    pub fn confined_to<'b>(&'b mut self, mount: &'b MountEntry) -> Context<'b> {
        Context {
            txn: MountTxn::new(self.txn, self.namespace, mount.id),
            scope: MountScope {
                mount,
                namespace: self.namespace,
                namespace_path: self.namespace_path,
                caller: self.caller,
                client: self.client,
                settings: self.settings,
                denies: self.denies,
            },
            kinds: self.kinds,
            modules: self.modules,
            new_host: self.new_host,
            lookups: self.lookups,
        }
    }

    /// See [`Context::lookup`].
    pub fn lookup<Q: Lookup>(&mut self, question: &Q) -> Result<Arc<Q::Answer>, Refusal> {
        self.confined().lookup(question)
    }
}

impl Context<'_> {
    /// The parent name of everything that this mount stores.
    #[must_use]
    pub fn root(&self) -> MountName {
        self.txn.root()
    }

    /// When history was last lost for this mount: see [`holdfast_barrier::HistoryLoss::at_ms`].
    #[must_use]
    pub fn history_lost_ms(&self) -> Option<u64> {
        let own = Some(self.mount.history_lost_ms).filter(|at_ms| *at_ms > 0);
        own.max(self.txn.txn.history_loss().map(|loss| loss.at_ms))
    }

    /// Whether other systems may have seen a change of a record that is later than the stored one at this time.
    #[must_use]
    pub fn has_lost_history_since(&self, time_ms: u64) -> bool {
        self.history_lost_ms() >= Some(time_ms)
    }

    /// The server's services for this mount.
    pub fn host(&mut self) -> Box<dyn Host + '_> {
        (self.new_host)(SysContext {
            txn: self.txn.txn,
            mount: self.scope.mount,
            namespace: self.scope.namespace,
            namespace_path: self.scope.namespace_path,
            caller: self.scope.caller,
            client: self.scope.client,
            settings: self.scope.settings,
            denies: self.scope.denies,
            kinds: self.kinds,
            modules: self.modules,
            new_host: self.new_host,
            lookups: self.lookups,
        })
    }

    /// The mount's kind.
    #[must_use]
    pub fn kind(&self) -> Option<&'static Kind> {
        self.mount.kind(self.kinds)
    }

    /// See [`Txn::unverified`].
    pub fn unverified<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        Txn::unverified_in(self, |ctx| ctx.txn.txn, read)
    }

    /// See [`SysContext::progress`].
    #[must_use]
    pub fn progress<T: Clone + 'static>(&self) -> Option<T> {
        self.lookups.progress.as_deref()?.downcast_ref().cloned()
    }

    /// Cluster time in milliseconds, for deadlines. It is not a date: see [`MountTxn::checked_date`].
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.txn.now_ms()
    }

    /// The cluster time for new records, up to two seconds after [`Self::now_ms`].
    #[must_use]
    pub fn stamp_ms(&self) -> u64 {
        self.txn.stamp_ms()
    }

    /// Whether a user of this auth method is locked out after failed logins. Ask before an expensive check of the
    /// credentials.
    pub fn is_locked_out(&mut self, alias: &str) -> Result<bool, Refusal> {
        if self.mount.lockout.disabled {
            return Ok(false);
        }
        let (namespace, mount) = (self.namespace, self.mount.id);
        Ok(Lockout::applies(self.txn.txn, namespace, mount, alias)?)
    }

    /// Queries or changes another system, or runs an expensive computation. See [`crate::Lookup`].
    ///
    /// # Errors
    /// [`Refusal::Waiting`] on the first call; return it from the handler. [`Refusal::Upstream`] when the lookup
    /// failed.
    pub fn lookup<Q: Lookup>(&mut self, question: &Q) -> Result<Arc<Q::Answer>, Refusal> {
        if Q::WORK == Work::Change && !self.lookups.changes {
            return Err(Refusal::Internal("change of another system outside a lease or job"));
        }
        if !self.lookups.is_waiting() {
            self.lookups.asker = Some(self.namespace);
            self.lookups.precedes_audit = false;
            self.lookups.plugin_mount = self.mount.plugin.as_ref().map(|_| self.mount.id);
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
        make: impl FnOnce(&MountTxn<'_>) -> T,
    ) -> Arc<T> {
        self.lookups.once(name, || make(&self.txn))
    }

    /// Allows [`Work::Change`] in a handler. Everything that is needed to undo or repeat the change must be committed.
    pub const fn allow_changes(&mut self) {
        self.lookups.changes = true;
    }

    /// See [`Lookups::warnings`].
    pub const fn warnings(&mut self) -> &mut Vec<String> {
        &mut self.lookups.warnings
    }

    /// See [`Lookups::shared_step`]; `None` unless [`Lookups::may_share`].
    pub fn shared_step(&mut self) -> Option<&mut Option<Box<SharedStep>>> {
        let lookups = &mut *self.lookups;
        lookups.may_share.then_some(&mut lookups.shared_step)
    }
}

/// Shorthand for building `data` objects.
pub type Object = Map<String, Json>;
