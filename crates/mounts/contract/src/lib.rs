//! Declarations of routes, secrets engines and auth methods, and the interface of their handlers.
//!
//! A route is declared as data: pattern, operations, typed fields with their sensitivity, help texts and handlers.
//! Routing, input validation, redaction, OpenAPI and help use this declaration. Handlers are plain
//! functions over a transaction. They have no state and do no IO, so an evaluation can be discarded
//! and repeated.

mod admission;
mod call;
mod context;
mod decode;
mod events;
mod field;
pub mod fields;
mod handler;
pub mod held_secrets;
mod host;
mod identity;
pub mod identity_template;
mod import;
mod inert_fields;
mod kind;
mod lease;
pub mod listing;
mod login;
mod lookup;
mod mount_txn;
pub mod mount_walk;
pub mod mounts;
pub mod namespaces;
mod parts;
pub mod pattern;
mod plugin_mount;
mod refusal;
mod reply;
pub mod restore_notice;
mod route;
mod routing;
mod settings;
pub mod storage;
mod sys_context;

pub use admission::{RequestSlot, is_revocation};
pub use call::{BINARY_BODIES, BINARY_BODY, Call, Client, Fields, Incoming, InlineAuth, network};
pub use context::{Context, MountScope, Object};
pub use decode::{
    AUTHORIZATION, decode, ignore_refused, ignored_warning, normal_name, scalar_text, value_of,
};
pub use events::{Event, Events, MountChange, MountEvent, News, Notice, Notices, Subscription};
pub use field::{Field, FieldKind, Place, Sensitivity, Support, Value, join};
pub use handler::{Callback, Handler, RouteFn, SysHandler};
pub use holdfast_barrier::{
    Appended, Calendar, Depth, FormatGate, RecordChange, RestoreId, STAMP_AHEAD_MS_MAX, ScanGuard,
    Stored, Tally, TxnError,
};
pub use holdfast_keys::{KeyModules, NoModules};
pub use holdfast_wire::undo::{RecordTopic, RestoreEffect};
pub use host::{Host, InvitationRights, ManagedResults, ManagedTasks, NewHost, PluginEntry};
pub use identity::{Alias, Group, Identity};
pub use import::{Import, SysImport, described, described_with_dates};
pub use inert_fields::InertFields;
pub use kind::{
    Class, CreateSecret, DeleteRevived, Job, JobFn, Kind, Kinds, LeaseHandlers, LimitedRoles,
    ListRotations, LoginRole, NextSecrets, RecordMeaning, RenewLogin, Replacement, ResumeLogin,
    RotationStatus, SecretAge, StoredSecret, StoredSecrets,
};
pub use lease::{Lease, LeaseState, NewLease};
pub use login::{
    AliasMetadata, Issuer, Lockout, LockoutSettings, Login, TOKEN_FIELDS, TOKEN_POLICIES,
    TokenSettings, TokenType, admits, check_networks, contains_networks, shown_networks,
};
pub use lookup::{
    Answered, BoxFuture, Lookup, LookupError, Lookups, Pause, Progress, Purpose, Waiting, Work,
};
pub use mount_txn::{MountHmac, MountName, MountTxn};
pub use mounts::{MountEntry, MountTokenType};
pub use namespaces::Namespace;
pub use parts::{Parts, Upload};
pub use plugin_mount::{MountPlugin, PluginGuard};
pub use refusal::{PluginRefusal, Refusal, check_entries, check_length};
pub use reply::{
    AuthReply, FollowUp, Form, Identified, LastRead, LeaseReply, MfaFactor, MfaRequirement, Reply,
    SecretRead, SharedStep, WrapReply,
};
pub use route::{
    Body, CeremonyAction, DiagnoseAction, Effect, Guard, Matched, MembersAction, Method,
    NodeAction, Operation, Rewrite, Route, Run, SysMethod,
};
pub use routing::{WRITTEN_NAME, route_call};
pub use settings::{Compatibility, NamespaceLimits, NodeSettings};
pub use sys_context::{Caller, CallerToken, SysContext};
