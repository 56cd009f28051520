//! Vault's external database plugins: programs that serve the gRPC service `dbplugin.v5.Database`.
//!
//! - Each task initializes its own instance of the plugin and closes it, as the drivers close their
//!   connections. So no instance has outdated settings, or those of another connection.
//! - A plugin that multiplexes serves all instances in one process. Any other gets a process for
//!   each task.
//! - A plugin chooses the name of a new account from its `username_template`. The instance that
//!   creates an account gets the name of the committed lease as its template.
//! - A plugin opens its own connections, so `outbound` cannot check them. Plugins therefore run
//!   only in the scope of [`Plugins`], which only the root namespace gets.

use super::{Action, TIME_MAX, Task, slot};
use crate::gate;
use crate::plugin::process::Process;
use crate::plugin::rpc::{self, CallLimits};
use crate::plugin::{Plugins, Program, redaction};
use data_encoding::HEXLOWER;
use holdfast_proto::dbplugin::value::Kind;
use holdfast_proto::dbplugin::{
    ChangeExpiration, ChangePassword, DeleteUserRequest, Empty, InitializeRequest, ListValue,
    NewUserRequest, NewUserResponse, Statements, Struct, Timestamp, UpdateUserRequest,
    UsernameConfig, Value, VersionReply,
};
use serde_json::{Map, Value as Json};
use std::error::Error as _;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use zeroize::Zeroizing;

const INITIALIZE: &str = "/dbplugin.v5.Database/Initialize";
const NEW_USER: &str = "/dbplugin.v5.Database/NewUser";
const UPDATE_USER: &str = "/dbplugin.v5.Database/UpdateUser";
const DELETE_USER: &str = "/dbplugin.v5.Database/DeleteUser";
const CLOSE: &str = "/dbplugin.v5.Database/Close";
const VERSION: &str = "/logical.PluginVersion/Version";

/// Maximum time that a database plugin may take to close a connection. After it, the plugin's
/// process is replaced.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum size of a response of a database plugin in bytes.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;
/// Maximum size in bytes of the account name that a database plugin returns.
const NAME_BYTES_MAX: usize = 1024;
/// The end of the year 9999, after which Go refuses a timestamp.
const LAST_SECOND: i64 = 253_402_300_799;

/// How a plugin connects to a database. Has no `Debug`, because it contains passwords.
#[derive(Clone, PartialEq, Eq)]
pub struct Database {
    /// The plugin.
    pub program: Program,
    /// The plugin's settings, without `password`.
    pub settings: Map<String, Json>,
    /// See [`super::Server::passwords`]. An empty one is not sent.
    pub passwords: Vec<Zeroizing<String>>,
    /// The texts in the settings that errors must not contain.
    pub secrets: Vec<String>,
    /// Whether the plugin verifies the connection before each change.
    pub verifies: bool,
    /// Maximum number of instances on this node.
    pub connections_max: usize,
}

/// What a plugin is told about a new account, besides the [`Task`].
#[derive(Clone, Default, PartialEq, Eq)]
pub struct NewAccount {
    /// The display name of the client's token.
    pub display_name: String,
    /// The name of the role.
    pub role_name: String,
    /// Statements that undo a creation that failed halfway.
    pub rollback: Vec<String>,
}

/// Why a plugin did not do a task.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The work runs outside the scope of [`Plugins`].
    #[error("external plugins are available only in the root namespace")]
    RootOnly,
    /// The file is missing or was changed, or the program is no database plugin.
    #[error("node {node} cannot start the plugin {plugin}: {why}")]
    Start {
        /// The node that tried.
        node: u64,
        /// The name in the catalog.
        plugin: String,
        /// The cause, and what to do.
        why: String,
    },
    /// The connection to the process broke on this node. A change may have been made.
    #[error("the plugin on node {0} exited before it answered; the next request starts it again")]
    Lost(u64),
    /// The plugin refused its settings, or could not log in.
    #[error("the plugin cannot connect to the database: {0}")]
    Connect(String),
    /// The plugin returned an error. A change may have been made.
    #[error("the plugin reported an error: {0}")]
    Refused(String),
    /// No answer in time.
    #[error("no answer from the plugin within {} seconds", TIME_MAX.as_secs())]
    Timeout,
    /// The name of a new account cannot be used.
    #[error("the plugin returned no valid name for the new account")]
    Name,
}

impl Program {
    /// Starts a new process on this node and stops it again. Returns the version that the plugin
    /// reports; empty if it reports none.
    pub async fn probe(&self) -> Result<String, Error> {
        let probe = async {
            let plugins = Plugins::current().ok_or(Error::RootOnly)?;
            let started = plugins.start_database(self).await;
            let process = started.map_err(|why| not_started(&plugins, self, why))?;
            match process.call(VERSION, None, Empty {}).await {
                Ok(VersionReply { plugin_version }) => Ok(plugin_version),
                // Older plugins lack the method.
                Err(Error::Refused(_)) => Ok(String::new()),
                Err(other) => Err(other),
            }
        };
        timeout(TIME_MAX, probe).await.unwrap_or(Err(Error::Timeout))
    }
}

impl Process {
    /// The text of [`Error::Refused`] may contain secrets.
    async fn call<Q: rpc::Message, A: rpc::Message>(
        &self,
        method: &'static str,
        instance: Option<&str>,
        message: Q,
    ) -> Result<A, Error> {
        let limits = CallLimits { time: TIME_MAX, response_bytes: RESPONSE_BYTES_MAX };
        let call = self.channel.clone().unary(method, instance, message, limits);
        Box::pin(call).await.map_err(|status| {
            if status.source().is_none() {
                return Error::Refused(status.message().to_owned());
            }
            self.retire();
            Error::Lost(self.node)
        })
    }
}

fn not_started(plugins: &Plugins, program: &Program, why: String) -> Error {
    tracing::warn!(plugin = %program.name, error = %why, "cannot start a database plugin");
    Error::Start { node: plugins.node, plugin: program.name.clone(), why }
}

impl Database {
    /// Tells databases apart, for the limits on concurrent work.
    #[must_use]
    pub fn identity(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.program.name.hash(&mut hasher);
        Json::from(self.settings.clone()).to_string().hash(&mut hasher);
        hasher.finish()
    }

    /// Does a task, and returns the name of the account. That of a new account differs from the
    /// task's if the plugin ignores its template. [`Action::Check`] only connects, because the
    /// protocol cannot ask whether an account exists.
    pub async fn run(&self, task: &Task, new: &NewAccount) -> Result<String, Error> {
        match timeout(TIME_MAX, self.with_each_password(task, new)).await {
            Ok(Err(Error::Connect(text))) => Err(Error::Connect(self.redacted(&text, task))),
            Ok(Err(Error::Refused(text))) => Err(Error::Refused(self.redacted(&text, task))),
            Ok(done) => done,
            Err(_) => Err(Error::Timeout),
        }
    }

    async fn with_each_password(&self, task: &Task, new: &NewAccount) -> Result<String, Error> {
        let mut failed = Error::Connect("no password".to_owned());
        for password in &self.passwords {
            let why = match self.attempt(task, new, password).await {
                Err(why @ Error::Connect(_)) => why,
                // Some plugins log in only for a change. All changes but a creation can be repeated.
                Err(why @ Error::Refused(_)) if task.action != Action::Create => why,
                done => return done,
            };
            if !matches!(failed, Error::Refused(_)) {
                failed = why;
            }
        }
        Err(failed)
    }

    async fn attempt(
        &self,
        task: &Task,
        new: &NewAccount,
        password: &str,
    ) -> Result<String, Error> {
        let mut opened = self.open(task, password).await;
        // A shared process may have died just before, and nothing was changed yet.
        if matches!(opened, Err(Error::Lost(_))) {
            opened = self.open(task, password).await;
        }
        let instance = opened?;
        if task.action != Action::Check {
            gate::pass().await;
        }
        instance.perform(task, new).await
    }

    async fn open(&self, task: &Task, password: &str) -> Result<Instance, Error> {
        let plugins = Plugins::current().ok_or(Error::RootOnly)?;
        let key = format!("plugin {}", self.identity());
        let permit = slot(key, self.connections_max).await;
        let mut id = [0; 16];
        getrandom::fill(&mut id).expect("the operating system provides random bytes");
        let process = plugins.database_process(&self.program).await;
        let instance = Instance {
            process: process.map_err(|why| not_started(&plugins, &self.program, why))?,
            id: HEXLOWER.encode(&id),
            permit,
        };
        let mut settings = self.settings.clone();
        if !password.is_empty() {
            settings.insert("password".to_owned(), password.into());
        }
        if task.action == Action::Create {
            settings.insert("username_template".to_owned(), task.name.as_str().into());
        }
        let must_log_in = task.action == Action::Check || self.passwords.len() > 1;
        let request = InitializeRequest {
            config_data: Some(to_struct(&settings)),
            verify_connection: self.verifies || must_log_in,
        };
        let initialized = instance.call(INITIALIZE, request).await;
        match initialized {
            Ok(()) => Ok(instance),
            Err(Error::Refused(text)) => Err(Error::Connect(text)),
            Err(other) => Err(other),
        }
    }

    fn redacted(&self, text: &str, task: &Task) -> String {
        let mut secrets = self.program.secrets();
        secrets.push(task.password.as_str());
        secrets.extend(self.passwords.iter().map(|password| password.as_str()));
        secrets.extend(self.secrets.iter().map(String::as_str));
        // Statements may contain a fixed password, and are quoted with their placeholders replaced.
        for statement in &task.statements {
            let parts = statement
                .split(['{', '}', ';'])
                .map(str::trim)
                .filter(|part| !["username", "password", "expiration"].contains(part));
            secrets.extend(parts.filter(|part| redaction::is_long(part)));
        }
        redaction::apply(text, &secrets)
    }
}

/// A plugin's connection to a database. It is closed when it is dropped, also if its task is.
struct Instance {
    process: Arc<Process>,
    id: String,
    permit: Option<OwnedSemaphorePermit>,
}

impl Instance {
    async fn call<Q: rpc::Message>(&self, method: &'static str, request: Q) -> Result<(), Error> {
        let id = Some(self.id.as_str());
        let _: Empty = self.process.call(method, id, request).await?;
        Ok(())
    }

    async fn perform(&self, task: &Task, new: &NewAccount) -> Result<String, Error> {
        let (username, statements) = (task.name.clone(), Some(listed(&task.statements)));
        match task.action {
            Action::Check => {}
            Action::Create => return self.create(task, new).await,
            Action::Renew => {
                let expiration =
                    ChangeExpiration { new_expiration: Some(expiration(task)), statements };
                let request =
                    UpdateUserRequest { username, password: None, expiration: Some(expiration) };
                self.call(UPDATE_USER, request).await?;
            }
            Action::SetPassword => {
                let password =
                    ChangePassword { new_password: String::clone(&task.password), statements };
                let request =
                    UpdateUserRequest { username, password: Some(password), expiration: None };
                self.call(UPDATE_USER, request).await?;
            }
            Action::Remove => {
                let request = DeleteUserRequest { username, statements };
                self.call(DELETE_USER, request).await?;
            }
        }
        Ok(task.name.clone())
    }

    async fn create(&self, task: &Task, new: &NewAccount) -> Result<String, Error> {
        let request = NewUserRequest {
            username_config: Some(UsernameConfig {
                display_name: plain(&new.display_name),
                role_name: plain(&new.role_name),
            }),
            password: String::clone(&task.password),
            expiration: Some(expiration(task)),
            statements: Some(listed(&task.statements)),
            rollback_statements: Some(listed(&new.rollback)),
        };
        let id = Some(self.id.as_str());
        let created: NewUserResponse = self.process.call(NEW_USER, id, request).await?;
        let name = created.username;
        // The name is logged.
        let reveals = name.contains(task.password.as_str()) && redaction::is_long(&task.password);
        let is_text = !name.is_empty() && !name.contains(char::is_control);
        if reveals || !is_text || name.len() > NAME_BYTES_MAX {
            return Err(Error::Name);
        }
        if name != task.name {
            // Until the lease has the name, this is the only record of the account.
            tracing::info!(account = %name, "database plugin chose the name of an account");
        }
        Ok(name)
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let (process, id) = (Arc::clone(&self.process), std::mem::take(&mut self.id));
        runtime.spawn(close(process, id, self.permit.take()));
    }
}

async fn close(process: Arc<Process>, id: String, _permit: Option<OwnedSemaphorePermit>) {
    let closed = process.call(CLOSE, Some(id.as_str()), Empty {});
    // It hangs, or it keeps the instance with its password and connections.
    if !matches!(timeout(CLOSE_TIME_MAX, closed).await, Ok(Ok(Empty {}))) {
        process.retire();
    }
}

fn listed(statements: &[String]) -> Statements {
    Statements { commands: statements.to_vec() }
}

fn expiration(task: &Task) -> Timestamp {
    Timestamp {
        seconds: i64::try_from(task.end_s()).map_or(LAST_SECOND, |end| end.min(LAST_SECOND)),
    }
}

/// Plugins put names into statements without escaping them.
fn plain(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && !"-_.@".contains(c), "_")
}

fn to_struct(members: &Map<String, Json>) -> Struct {
    let fields = members.iter().map(|(name, json)| (name.clone(), to_value(json)));
    Struct { fields: fields.collect() }
}

fn to_value(json: &Json) -> Value {
    let kind = match json {
        Json::Null => Kind::NullValue(0),
        Json::Bool(flag) => Kind::BoolValue(*flag),
        Json::Number(number) => match number.as_f64() {
            Some(number) => Kind::NumberValue(number),
            None => Kind::StringValue(number.to_string()),
        },
        Json::String(text) => Kind::StringValue(text.clone()),
        Json::Array(items) => {
            Kind::ListValue(ListValue { values: items.iter().map(to_value).collect() })
        }
        Json::Object(members) => Kind::StructValue(to_struct(members)),
    };
    Value { kind: Some(kind) }
}
