//! Mount kinds: secrets engines, auth methods and built-in mounts.
//!
//! A kind consists of data and plain functions. Routing, mount listings, OpenAPI and help read the kinds from the
//! registry [`Kinds`].

use crate::context::{Context, Object};
use crate::events::Events;
use crate::held_secrets::ListHeld;
use crate::import::{Import, SysImport};
use crate::lease::Lease;
use crate::login::{Issuer, Login, TokenSettings};
use crate::refusal::Refusal;
use crate::route::{Operation, Route, Run};
use crate::{Callback, MountTxn, RecordTopic, RestoreEffect, RouteFn, SysContext};
use holdfast_barrier::{FormatGate, TxnError};
use std::time::Duration;

/// The class of a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// A built-in mount. It is created with the cluster and cannot be removed.
    Builtin,
    /// A secrets engine.
    Secret,
    /// An auth method. Its mounts are below `auth/`.
    Auth,
}

/// A kind of mount.
#[derive(Debug)]
pub struct Kind {
    /// The `type` of its mounts, such as `kv`.
    pub name: &'static str,
    /// The value of the mount option `version` that selects this kind; empty if the name has only one version.
    pub version: &'static str,
    /// The class.
    pub class: Class,
    /// A description in one sentence.
    pub summary: &'static str,
    /// Tables of routes below the mount. The first matching route applies.
    pub routes: &'static [&'static [Route]],
    /// Whether its mounts hold data of clients. Full disks refuse to store more of it.
    pub holds_client_data: bool,
    /// The gate that must be open before it can be mounted, if nodes of earlier releases do not know it.
    pub format: Option<FormatGate>,
    /// Functions for its leases, if it issues any.
    pub leases: Option<&'static LeaseHandlers>,
    /// For auth methods: decides whether a token that the method issued may be renewed.
    pub renew_login: Option<RenewLogin>,
    /// For auth methods: whether a login that waited for MFA codes is still valid.
    pub resume_login: Option<ResumeLogin>,
    /// For auth methods: whether new mounts lock users out after failed logins.
    pub lockout: bool,
    /// For auth methods whose login requests do not contain the role's name: finds it, for quotas.
    pub login_role: Option<LoginRole>,
    /// For kinds that call [`MountTxn::has_ended`]: the folder of their credentials, and what deletes one that has ended.
    pub revived: Option<(&'static str, DeleteRevived)>,
    /// What its records are, by the first component of their names, to say what a restore changes. Others are settings.
    pub topics: &'static [(&'static str, RecordTopic)],
    /// For folders whose records can be revoked, replaced or disabled in place: what going back to an earlier one does.
    pub meanings: &'static [(&'static str, RecordMeaning)],
    /// For records that are named `FOLDER/NAME/NUMBER`, whose numbers must not be given twice: that folder, and the one in which
    /// a restore leaves an empty record for the highest number that it has discarded. A number of [`Kind::EVERY_NAME`] applies to all names.
    pub numbered: Option<(&'static str, &'static str)>,
    /// The folders of records that only the end of a lease deletes. The copy of a mount has no leases, so it omits them.
    pub leased_folders: &'static [&'static str],
    /// Lists the roles that have credentials with a use limit.
    pub limited_roles: Option<LimitedRoles>,
    /// Periodic work of its mounts.
    pub jobs: &'static [Job],
    /// Lists the secrets of a mount that are changed regularly.
    pub rotations: Option<ListRotations>,
    /// Shows the secrets of a mount that clients have stored.
    pub stored: Option<&'static StoredSecrets>,
    /// List the secrets of a mount that a thief of the state could use, other than leases. `None` if that is unknown.
    pub held: Option<&'static [ListHeld]>,
    /// Describes changes in its mounts to subscribers.
    pub events: Option<&'static Events>,
    /// Tables of the records that `holdfast migrate` can bring.
    pub imports: &'static [&'static [Import]],
    /// The same for a privileged kind.
    pub sys_imports: &'static [&'static [SysImport]],
    /// The warning for a path that has no route, in place of an error text.
    pub path_hint: Option<&'static str>,
}

/// The folders that most auth methods have.
const LOGIN_TOPICS: &[(&str, RecordTopic)] = &[
    ("config", RecordTopic::Connections),
    ("user", RecordTopic::Logins),
    ("group", RecordTopic::Logins),
    ("role", RecordTopic::Logins),
    ("users", RecordTopic::Logins),
    ("teams", RecordTopic::Logins),
    ("crl", RecordTopic::Revocations),
    ("state", RecordTopic::Bookkeeping),
];

impl Kind {
    /// See [`Kind::numbered`].
    pub const EVERY_NAME: &str = "*";
    /// The name of the two kinds that serve the mounts of external plugins.
    pub const PLUGIN: &str = "plugin";

    /// A kind without leases and jobs.
    #[must_use]
    pub const fn new(
        name: &'static str,
        class: Class,
        summary: &'static str,
        routes: &'static [&'static [Route]],
    ) -> Self {
        Self {
            name,
            version: "",
            class,
            summary,
            routes,
            holds_client_data: matches!(class, Class::Secret),
            format: None,
            leases: None,
            renew_login: None,
            resume_login: None,
            lockout: true,
            login_role: None,
            revived: None,
            topics: match class {
                Class::Auth => LOGIN_TOPICS,
                Class::Secret | Class::Builtin => &[],
            },
            meanings: &[],
            numbered: None,
            leased_folders: &[],
            limited_roles: None,
            jobs: &[],
            rotations: None,
            stored: None,
            held: None,
            events: None,
            imports: &[],
            sys_imports: &[],
            path_hint: None,
        }
    }

    /// Sets the version.
    #[must_use]
    pub const fn version(mut self, version: &'static str) -> Self {
        self.version = version;
        self
    }

    /// Sets the gate that must be open before it can be mounted.
    #[must_use]
    pub const fn since_format(mut self, gate: FormatGate) -> Self {
        self.format = Some(gate);
        self
    }

    /// For a built-in kind: its mounts hold data of clients, as secrets engines do.
    #[must_use]
    pub const fn holds_client_data(mut self) -> Self {
        self.holds_client_data = true;
        self
    }

    /// Adds leases.
    #[must_use]
    pub const fn leases(mut self, leases: &'static LeaseHandlers) -> Self {
        self.leases = Some(leases);
        self
    }

    /// Adds the check for renewals of issued tokens.
    #[must_use]
    pub const fn renew_login(mut self, renew: RenewLogin) -> Self {
        self.renew_login = Some(renew);
        self
    }

    /// Adds the check for logins that waited for MFA codes.
    #[must_use]
    pub const fn resume_login(mut self, resume: ResumeLogin) -> Self {
        self.resume_login = Some(resume);
        self
    }

    /// New mounts do not lock users out. For credentials that cannot be guessed: with a lockout, anyone who knows a name
    /// could keep its owner from logging in.
    #[must_use]
    pub const fn without_lockout(mut self) -> Self {
        self.lockout = false;
        self
    }

    /// Adds the function that finds the role of a login request.
    #[must_use]
    pub const fn login_role(mut self, find: LoginRole) -> Self {
        self.login_role = Some(find);
        self
    }

    /// Adds the deletion of destroyed credentials that a restore has brought back.
    #[must_use]
    pub const fn revived(mut self, folder: &'static str, delete: DeleteRevived) -> Self {
        self.revived = Some((folder, delete));
        self
    }

    /// Sets the topics of its records.
    #[must_use]
    pub const fn topics(mut self, topics: &'static [(&'static str, RecordTopic)]) -> Self {
        self.topics = topics;
        self
    }

    /// Sets [`Kind::meanings`].
    #[must_use]
    pub const fn meanings(mut self, meanings: &'static [(&'static str, RecordMeaning)]) -> Self {
        self.meanings = meanings;
        self
    }

    /// Sets [`Kind::numbered`].
    #[must_use]
    pub const fn numbered(mut self, folder: &'static str, discarded: &'static str) -> Self {
        self.numbered = Some((folder, discarded));
        self
    }

    /// Sets the folders of records that belong to leases.
    #[must_use]
    pub const fn leased_folders(mut self, folders: &'static [&'static str]) -> Self {
        self.leased_folders = folders;
        self
    }

    /// Adds the list of roles that have credentials with a use limit.
    #[must_use]
    pub const fn limited_roles(mut self, list: LimitedRoles) -> Self {
        self.limited_roles = Some(list);
        self
    }

    /// Adds jobs.
    #[must_use]
    pub const fn jobs(mut self, jobs: &'static [Job]) -> Self {
        self.jobs = jobs;
        self
    }

    /// Adds the list of secrets that are changed regularly.
    #[must_use]
    pub const fn rotations(mut self, list: ListRotations) -> Self {
        self.rotations = Some(list);
        self
    }

    /// Adds functions that show the secrets which clients have stored.
    #[must_use]
    pub const fn stored(mut self, secrets: &'static StoredSecrets) -> Self {
        self.stored = Some(secrets);
        self
    }

    /// Sets [`Kind::held`].
    #[must_use]
    pub const fn held(mut self, lists: &'static [ListHeld]) -> Self {
        self.held = Some(lists);
        self
    }

    /// Sets the warning for a path that has no route.
    #[must_use]
    pub const fn path_hint(mut self, hint: &'static str) -> Self {
        self.path_hint = Some(hint);
        self
    }

    /// Puts an error of [`crate::route_call`] into the words that Vault's clients match.
    #[must_use]
    pub fn explain(&self, operation: Operation, refusal: Refusal) -> Refusal {
        match (refusal, self.path_hint) {
            (Refusal::NotFound, Some(hint)) => Refusal::Misdirected(hint),
            (Refusal::Unsupported, Some(hint)) if operation == Operation::List => {
                Refusal::Misdirected(hint)
            }
            (Refusal::NotFound, None) => Refusal::NoRoute("unsupported path".to_owned()),
            (other, _) => other,
        }
    }

    /// Adds imports.
    #[must_use]
    pub const fn imports(mut self, imports: &'static [&'static [Import]]) -> Self {
        self.imports = imports;
        self
    }

    /// Adds privileged imports.
    #[must_use]
    pub const fn sys_imports(mut self, imports: &'static [&'static [SysImport]]) -> Self {
        self.sys_imports = imports;
        self
    }

    /// Whether one of its functions gets a [`SysContext`].
    fn is_privileged(&self) -> bool {
        let is_sys = |route: &Route| {
            let mut runs = route.methods.iter().map(|method| &method.run);
            matches!(route.exists, Some(RouteFn::Sys(_)))
                || runs.any(|run| !matches!(run, Run::InTransaction(RouteFn::Confined(_))))
        };
        self.routes.iter().copied().flatten().any(is_sys)
            || self.jobs.iter().any(|job| matches!(job.run, JobFn::Sys(_)))
            || !self.sys_imports.is_empty()
            || matches!(self.revived, Some((_, Callback::Sys(_))))
    }

    /// Adds events.
    #[must_use]
    pub const fn events(mut self, events: &'static Events) -> Self {
        self.events = Some(events);
        self
    }
}

/// Lists the secrets of a mount that are changed regularly.
pub type ListRotations = fn(&mut Context<'_>) -> Result<Vec<RotationStatus>, Refusal>;

/// Lists the roles that have credentials with a use limit; if the flag is set, only credentials that lost history has ended.
pub type LimitedRoles = fn(&mut Context<'_>, bool) -> Result<Vec<String>, Refusal>;

/// Compares the earlier and the later content of a record, after its path within its folder. Returns what the earlier one
/// undoes, each with its name; nothing for a mere change of settings, and `None` if a record does not decode.
pub type RecordMeaning =
    fn(&[String], &[u8], &[u8]) -> Option<Vec<(RecordTopic, RestoreEffect, String)>>;

/// Deletes the credential at a path within its folder, if [`MountTxn::has_ended`] says so.
pub type DeleteRevived = Callback<
    fn(&mut Context<'_>, &[String]) -> Result<(), Refusal>,
    fn(&mut SysContext<'_>, &[String]) -> Result<(), Refusal>,
>;

/// A secret that is changed regularly. Times are milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RotationStatus {
    /// The path within the mount on which clients read the secret.
    pub read_path: String,
    /// The path within the mount that changes the secret now.
    pub rotate_path: String,
    /// `ok`, `changing`, `canary` or `failing`.
    pub state: &'static str,
    /// Time of the last change; 0 = none.
    pub changed_ms: u64,
    /// Since when clients could read the oldest secret that is still valid; 0 = unknown.
    pub valid_since_ms: u64,
    /// Time of the next change.
    pub next_ms: u64,
    /// Why the last change failed; empty if it did not.
    pub error: String,
    /// What is wrong with its schedule, if anything.
    pub schedule_warning: Option<String>,
    /// The consumers that have not read the secret since its last change.
    pub behind: Vec<String>,
}

/// Functions that show the secrets which clients have stored in a mount. Only clients can change these.
#[derive(Debug)]
pub struct StoredSecrets {
    /// Lists all of them.
    pub list: fn(&mut Context<'_>) -> Result<Vec<StoredSecret>, Refusal>,
    /// What became of the values that the secret with this [`StoredSecret::read_path`] had until a
    /// time, in milliseconds since the Unix epoch.
    pub replacement: fn(&mut Context<'_>, &str, u64) -> Result<Replacement, Refusal>,
    /// Says how old secrets are. `None` if the kind does not record it.
    pub inventory: Option<NextSecrets>,
}

/// What became of the leaked values of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// All have been replaced.
    Complete,
    /// At least one has not been replaced.
    Pending,
    /// The secret has no history with which to compare it.
    Unknown,
    /// There is no such secret. Its values can be elsewhere, and remain valid.
    Missing,
}

/// Describes the next secrets, at most as many as given. The cursor is empty at first. `None` after the last secret.
pub type NextSecrets =
    fn(&mut Context<'_>, &mut Vec<u8>, usize) -> Result<Option<Vec<SecretAge>>, Refusal>;

/// How old a secret is that has a value. Times are milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretAge {
    /// What people call its class; empty if they have not given one.
    pub class: String,
    /// When it was last read or written.
    pub used_ms: u64,
    /// When it reaches its maximum age.
    pub change_by_ms: Option<u64>,
    /// When its value will be deleted.
    pub ends_ms: Option<u64>,
}

/// A secret that a client has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSecret {
    /// The path within the mount on which clients read the secret.
    pub read_path: String,
    /// The time of the last read in milliseconds since the Unix epoch, recorded some minutes later; 0 = none, `None` = the
    /// kind does not record it.
    pub read_ms: Option<u64>,
}

/// Creates the secret of a lease, and returns the response data.
pub type CreateSecret = fn(&mut Context<'_>, &Lease) -> Result<Object, Refusal>;

/// Functions that create, renew and revoke the leases of a kind.
///
/// Each function runs in a transaction on the lease's mount and may change other systems ([`crate::Work::Change`]). It
/// runs again after a crash or conflict.
#[derive(Debug)]
pub struct LeaseHandlers {
    /// Runs after the lease was committed as pending. `None` if the route's handler creates the secret in its own
    /// transaction.
    pub create: Option<CreateSecret>,
    /// Extends the secret's validity to a number of seconds from now.
    pub renew: fn(&mut Context<'_>, &Lease, u64) -> Result<(), Refusal>,
    /// Removes the secret. Must succeed if the secret does not exist.
    pub revoke: fn(&mut Context<'_>, &Lease) -> Result<(), Refusal>,
}

/// Decides whether a token may be renewed, and returns the settings for the renewal.
pub type RenewLogin = fn(&mut Context<'_>, &Issuer) -> Result<TokenSettings, Refusal>;

/// Decides whether a login that waited for MFA codes is still valid, for example after a change of the password.
pub type ResumeLogin = fn(&mut Context<'_>, &Login) -> Result<bool, Refusal>;

/// Finds the name of the role of a login request, from the request's body.
pub type LoginRole = fn(&mut MountTxn<'_>, &Object) -> Result<Option<String>, TxnError>;

/// Periodic work of a mount. Each run is a transaction on the leader and may change other systems.
#[derive(Debug)]
pub struct Job {
    /// A name that is unique within the kind. It is stored, so it must never change.
    pub name: &'static str,
    /// The time between runs and before the first run.
    pub every: Duration,
    /// Runs the job.
    pub run: JobFn,
}

/// Runs a job. Returns the time until the next run if it differs from [`Job::every`].
pub type JobFn = Callback<
    fn(&mut Context<'_>) -> Result<Option<Duration>, Refusal>,
    fn(&mut SysContext<'_>) -> Result<Option<Duration>, Refusal>,
>;

/// The built-in kinds that are not confined.
const PRIVILEGED: [&str; 3] = ["system", "token", "identity"];

/// The registry of all kinds.
#[derive(Clone, Debug)]
pub struct Kinds(Vec<&'static Kind>);

impl Kinds {
    /// A registry of these kinds.
    ///
    /// # Panics
    /// When a kind that must be confined declares a privileged function or a node action.
    #[must_use]
    pub fn new(kinds: Vec<&'static Kind>) -> Self {
        for kind in kinds.iter().filter(|kind| kind.is_privileged()) {
            if kind.class != Class::Builtin || !PRIVILEGED.contains(&kind.name) {
                // The server does not log the text of a panic.
                tracing::error!(kind = kind.name, "only built-in kinds can use SysContext");
                panic!("the kind {} must be confined", kind.name);
            }
        }
        Self(kinds)
    }

    /// The kinds that are built in, in the order registered.
    pub fn iter(&self) -> impl Iterator<Item = &'static Kind> {
        self.0.iter().copied().filter(|kind| kind.name != Kind::PLUGIN)
    }

    /// The kind that serves the external plugins of a class.
    #[must_use]
    pub fn of_plugins(&self, class: Class) -> Option<&'static Kind> {
        self.0.iter().copied().find(|kind| kind.class == class && kind.name == Kind::PLUGIN)
    }

    /// Finds a kind. An empty version selects the first kind with that name.
    #[must_use]
    pub fn find(&self, class: Class, name: &str, version: &str) -> Option<&'static Kind> {
        let found = self.0.iter().copied().find(|kind| {
            kind.class == class
                && kind.name == name
                && (version.is_empty() || kind.version == version)
        });
        found.filter(|_| name != Kind::PLUGIN)
    }
}
