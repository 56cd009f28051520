//! Declarations of routes.

use crate::field::Field;
use crate::handler::{Handler, RouteFn, SysHandler};
use crate::reply::Reply;
use holdfast_types::CanonPath;
use serde::{Deserialize, Serialize};

/// The operation that the HTTP method and query request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Operation {
    /// GET, HEAD.
    Read,
    /// LIST, or GET with `list=true`.
    List,
    /// SCAN, or GET with `scan=true`: a recursive listing.
    Scan,
    /// POST or PUT. [`Route::exists()`] decides whether policies must grant `create` or `update`.
    Write,
    /// PATCH.
    Patch,
    /// DELETE.
    Delete,
}

impl Operation {
    /// The effect that most methods with this operation have.
    #[must_use]
    pub const fn usual_effect(self) -> Effect {
        match self {
            Self::Read | Self::List | Self::Scan => Effect::Read,
            Self::Write | Self::Patch | Self::Delete => Effect::Write,
        }
    }
}

/// What a write does to an object that exists. It decides what the web UI's edit form sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rewrite {
    /// Fields that the write leaves out may be reset, so the form sends all.
    Replaces,
    /// Fields that the write leaves out keep their values, so the form sends only changes.
    Merges,
    /// A write cannot change the object, so there is no form.
    CreatesOnly,
}

/// A path pattern with its operations.
#[derive(Debug)]
pub struct Route {
    /// Components joined by `/`. `{name}` matches one component. `{name*}` at the end matches the
    /// rest of the path, which may be empty; before literal components, it matches at least one
    /// component. The first matching route applies.
    pub pattern: &'static str,
    /// A description in one sentence.
    pub summary: &'static str,
    /// The input fields.
    pub fields: &'static [Field],
    /// Whether the body may contain other members than the fields.
    pub body: Body,
    /// What access requires.
    pub guard: Guard,
    /// Distinguishes `create` from `update`. Without it, writes require `update`.
    pub exists: Option<RouteFn<bool>>,
    /// If set, [`Self::exists`] applies only while the cluster setting `vault_create_update` has this value.
    pub exists_if_as_vault: Option<bool>,
    /// What a write does to an object that exists.
    pub rewrite: Rewrite,
    /// The supported operations.
    pub methods: &'static [Method],
    /// For routes of `sys/` that do the same in all namespaces: the namespace header is ignored, so
    /// that it cannot be used to find out which namespaces exist.
    pub ignores_namespace: bool,
    /// For routes whose subject is a token that the caller holds: the rule for the route in the token's own namespace also
    /// applies in those below it.
    pub follows_token: bool,
    /// Errors that mean "ask again". Callers without permissions in the namespace get them too,
    /// instead of "permission denied".
    pub pending_errors: &'static [&'static str],
    /// Whether a second run of a request does no harm, so that a retry with an `Idempotency-Key` runs again and gets a
    /// response of its own. Reads and logins need not declare it.
    pub is_repeatable: bool,
    /// Whether the query of a listing or a deletion is payload, as that of a read always is.
    pub takes_any_query: bool,
}

impl Route {
    /// A route that requires a token and accepts only its declared fields.
    #[must_use]
    pub const fn new(
        pattern: &'static str,
        summary: &'static str,
        fields: &'static [Field],
        methods: &'static [Method],
    ) -> Self {
        Self {
            pattern,
            summary,
            fields,
            body: Body::Declared,
            guard: Guard::Token,
            exists: None,
            exists_if_as_vault: None,
            rewrite: Rewrite::Replaces,
            methods,
            ignores_namespace: false,
            follows_token: false,
            pending_errors: &[],
            is_repeatable: false,
            takes_any_query: false,
        }
    }

    /// Sets what access requires.
    #[must_use]
    pub const fn guard(mut self, guard: Guard) -> Self {
        self.guard = guard;
        self
    }

    /// Sets the check that distinguishes `create` from `update`.
    #[must_use]
    pub const fn exists(mut self, exists: Handler<bool>) -> Self {
        self.exists = Some(RouteFn::Confined(exists));
        self
    }

    /// [`Self::exists`] for a privileged route.
    #[must_use]
    pub const fn sys_exists(mut self, exists: SysHandler<bool>) -> Self {
        self.exists = Some(RouteFn::Sys(exists));
        self
    }

    /// [`Self::vault_requires_create`] for a privileged route.
    #[must_use]
    pub const fn sys_requires_create(mut self, exists: SysHandler<bool>) -> Self {
        self.exists_if_as_vault = Some(true);
        self.sys_exists(exists)
    }

    /// Like [`Self::exists`], but a cluster without `vault_create_update` requires `update` for every write.
    #[must_use]
    pub const fn vault_requires_create(mut self, exists: Handler<bool>) -> Self {
        self.exists_if_as_vault = Some(true);
        self.exists(exists)
    }

    /// Every write requires `update`. Only a cluster without `vault_create_update` uses [`Self::exists`].
    #[must_use]
    pub const fn vault_requires_update(mut self) -> Self {
        self.exists_if_as_vault = Some(false);
        self
    }

    /// Declares [`Rewrite::Merges`].
    #[must_use]
    pub const fn merges(mut self) -> Self {
        self.rewrite = Rewrite::Merges;
        self
    }

    /// Declares [`Rewrite::CreatesOnly`].
    #[must_use]
    pub const fn creates_only(mut self) -> Self {
        self.rewrite = Rewrite::CreatesOnly;
        self
    }

    /// Ignores the namespace header. The pattern must have no parameters.
    #[must_use]
    pub const fn ignores_namespace(mut self) -> Self {
        self.ignores_namespace = true;
        self
    }

    /// See [`Route::follows_token`]. The pattern must have no parameters.
    #[must_use]
    pub const fn follows_token(mut self) -> Self {
        self.follows_token = true;
        self
    }

    /// Sets the errors that mean "ask again".
    #[must_use]
    pub const fn pending_errors(mut self, errors: &'static [&'static str]) -> Self {
        self.pending_errors = errors;
        self
    }

    /// Sets [`Self::is_repeatable`]: for renewals, revocations, and credentials that expire if nobody receives them.
    #[must_use]
    pub const fn repeatable(mut self) -> Self {
        self.is_repeatable = true;
        self
    }

    /// Accepts any members in the body.
    #[must_use]
    pub const fn payload(mut self) -> Self {
        self.body = Body::Payload;
        self
    }
}

/// Whether a body may contain other members than the declared fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body {
    /// Other members are ignored with a warning.
    Declared,
    /// Other members are the payload, available as [`crate::Fields::payload`]. All are treated as secret.
    Payload,
}

/// What access to a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// A valid token with a policy that allows the operation.
    Token,
    /// Like `Token`; the policy must also grant `sudo`.
    Sudo,
    /// Like `Sudo`, or a valid key share in the field `key`.
    KeyHolder,
    /// Nothing. The handler must only return public information.
    Open,
    /// Nothing, but the handler sees the caller if the request has a valid token.
    OptionalToken,
    /// A valid token. The handler checks the caller's rights itself.
    AnyToken,
    /// Like `AnyToken`, but the handler also sees requests without a valid token, and refuses them itself. For wrapping tokens:
    /// all invalid ones give the same error, also to callers who have no other token.
    WrappingToken,
}

impl Guard {
    /// Whether a policy must allow the request. Otherwise the handler checks the caller's rights, if it needs any.
    #[must_use]
    pub const fn needs_policy(self) -> bool {
        match self {
            Self::Token | Self::Sudo | Self::KeyHolder => true,
            Self::Open | Self::OptionalToken | Self::AnyToken | Self::WrappingToken => false,
        }
    }
}

/// An operation of a route.
#[derive(Debug)]
pub struct Method {
    /// The operation.
    pub operation: Operation,
    /// Whether the handler may write.
    pub effect: Effect,
    /// What runs.
    pub run: Run,
}

impl Method {
    const fn new(operation: Operation, effect: Effect, handler: RouteFn<Reply>) -> Self {
        Self { operation, effect, run: Run::InTransaction(handler) }
    }

    /// An operation of the node itself.
    #[must_use]
    pub const fn node(operation: Operation, action: NodeAction) -> Self {
        Self { operation, effect: operation.usual_effect(), run: Run::OnNode(action) }
    }
}

/// The constructors of [`Method`] for privileged handlers.
pub enum SysMethod {}

/// Declares a constructor for each pair of an operation and an effect.
macro_rules! constructors {
    ($(#[$doc:meta] $name:ident: $operation:ident, $effect:ident;)+) => {
        impl Method {$(
            #[$doc]
            pub const fn $name(handler: Handler) -> Self {
                Self::new(Operation::$operation, Effect::$effect, RouteFn::Confined(handler))
            }
        )+}
        impl SysMethod {$(
            #[$doc]
            pub const fn $name(handler: SysHandler) -> Method {
                Method::new(Operation::$operation, Effect::$effect, RouteFn::Sys(handler))
            }
        )+}
    };
}

constructors! {
    /// GET that only reads.
    read: Read, Read;
    /// LIST.
    list: List, Read;
    /// SCAN.
    scan: Scan, Read;
    /// POST or PUT that may write.
    write: Write, Write;
    /// POST or PUT that only reads.
    query: Write, Read;
    /// POST or PUT that usually only reads, but may write, for example to create what is missing.
    upsert: Write, MayWrite;
    /// GET that may write, for example to issue credentials.
    generate: Read, Write;
    /// PATCH.
    patch: Patch, Write;
    /// DELETE.
    delete: Delete, Write;
}

/// What runs an operation.
#[derive(Clone, Copy, Debug)]
pub enum Run {
    /// A handler in a transaction.
    InTransaction(RouteFn<Reply>),
    /// The node itself, without a transaction. For operations that must work on a sealed node or without a leader.
    OnNode(NodeAction),
}

/// An operation of the node itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeAction {
    /// Show whether the cluster is initialised.
    InitStatus,
    /// Initialise the cluster: create the keys and unseal shares.
    Init,
    /// Show the seal status.
    SealStatus,
    /// Show the public commitments to the unseal shares.
    ShareSet,
    /// An action of key holders.
    Ceremony(CeremonyAction),
    /// Seal the whole cluster.
    Seal,
    /// Show the automatic seals, and whether they work on this node.
    AutomaticSeals,
    /// Add an automatic seal.
    AddAutomaticSeal,
    /// Remove an automatic seal.
    RemoveAutomaticSeal,
    /// Show whether the node can serve requests.
    Health,
    /// Show the leader.
    Leader,
    /// Show all members.
    HaStatus,
    /// Show the addresses of the nodes to clients.
    Nodes,
    /// Transfer leadership to another node.
    StepDown,
    /// Show or change the members.
    Members(MembersAction),
    /// Show how the cluster could be recovered from the loss of a majority.
    RecoveryPlan,
    /// Approve that plan with a share, and carry it out when enough have done so.
    Recover,
    /// Metrics for Prometheus.
    Metrics,
    /// Inspect the node's process.
    Diagnose(DiagnoseAction),
    /// Search the audit files of all nodes.
    SearchAudit,
    /// The OpenAPI document.
    OpenApi,
    /// Send a snapshot of the state.
    SaveSnapshot,
    /// Find out whether the newest snapshot of a schedule is still there.
    ProbeSnapshot,
    /// Replace the state with a snapshot.
    RestoreSnapshot {
        /// Also if it is of another cluster.
        force: bool,
    },
    /// Load a snapshot, to read single secrets from it.
    LoadSnapshot {
        /// Also one that only a retired audit key authenticates.
        force: bool,
    },
    /// Lists what is in the snapshot in the body.
    SnapshotContents,
    /// Compares the snapshot in the body with the state.
    PreviewRestore,
    /// Show the loaded snapshots.
    LoadedSnapshots,
    /// Forget a loaded snapshot.
    UnloadSnapshot,
    /// Show the faults of a game day.
    Faults,
    /// Begin such a fault.
    BeginFault,
    /// End all of them.
    EndFaults,
}

/// An operation for troubleshooting, on the node that received the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiagnoseAction {
    /// Show the machine.
    Host,
    /// Show the configuration without its secrets.
    Configuration,
    /// Show the requests that are being processed.
    InFlight,
    /// Show the log levels.
    Levels,
    /// Change them.
    SetLevel,
    /// Change them back to the configured one.
    ResetLevel,
    /// Send the log as it is written.
    Monitor,
}

/// An operation on the members of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembersAction {
    /// A new machine joins.
    Join,
    /// Invite the machine at one address, in place of the silent member there.
    InviteAddress,
    /// Show whom a cluster that forms itself waits for.
    FormingStatus,
    /// A listed node proves that it is empty, or collects its invitation.
    Founder,
    /// List the members.
    Configuration,
    /// Show their health.
    State,
    /// Give a node a vote.
    Promote,
    /// Take a node's vote.
    Demote,
    /// Remove a node.
    Remove,
    /// Show the rotation of the cluster CA, or take a step in it.
    RotateCa,
}

/// An action of key holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CeremonyAction {
    /// Show what waits for key holders.
    Pending,
    /// Submit a share to unseal the cluster.
    Unseal,
    /// Show the creation of a root token.
    RootStatus,
    /// Start it.
    RootStart,
    /// Cancel it.
    RootCancel,
    /// Submit a share for it.
    RootUpdate,
    /// Show the replacement of the shares.
    RekeyStatus,
    /// Start it.
    RekeyStart,
    /// Cancel it.
    RekeyCancel,
    /// Submit a share for it.
    RekeyUpdate,
    /// Show the verification of new shares.
    VerifyStatus,
    /// Start it again.
    VerifyRestart,
    /// Submit a new share.
    VerifyUpdate,
    /// Issue a challenge for a key holder.
    Challenge,
    /// Answer the encrypted request of a named key holder.
    HolderRequest,
    /// Record a proof of custody.
    Prove,
    /// Send a test message to the key holders' webhook.
    TestWebhook,
}

/// Whether a handler may write. The pipeline may write in any case, for example to count the uses of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Reads only.
    Read,
    /// Writes. A response without writes requires a second evaluation on linearizable state.
    Write,
    /// Usually reads only, so it is evaluated on state as fresh as that of a read.
    MayWrite,
}

/// The route and method of a request.
pub struct Matched {
    /// The route.
    pub route: &'static Route,
    /// The method.
    pub method: &'static Method,
    /// The path within the mount, with normalised names. Policies are checked on this path.
    pub path: CanonPath,
    /// Path parameters in the pattern's order, with normalised names.
    pub params: Vec<(&'static str, String)>,
}
