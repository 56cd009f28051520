//! Questions to databases, through a built-in driver or an external plugin.

use super::role::Account;
use super::settings::Connection;
use holdfast_connectors::database::plugin::{Database, NewAccount};
use holdfast_connectors::database::{Action, Error, Server, Task, Warning};
use holdfast_connectors::plugin::Program;
use holdfast_contract::{
    BoxFuture, Context, Lookup, LookupError, PluginEntry, Refusal, Reply, Work,
};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// What does the tasks of a connection.
#[derive(PartialEq)]
enum Target {
    Driver(Box<Server>),
    Plugin(Box<Database>),
}

/// The result of a task.
#[derive(Clone)]
struct Done {
    /// The name of the account.
    name: String,
    warning: Warning,
}

impl Target {
    fn of(ctx: &mut Context<'_>, connection: &Connection) -> Result<Arc<Self>, Refusal> {
        if let Some(server) = connection.server() {
            return Ok(Arc::new(Self::Driver(Box::new(server))));
        }
        let (name, version) = (&connection.plugin_name, &connection.plugin_version);
        // Not `Invalid`: a rotation would conclude that no earlier attempt has changed the password.
        let found = ctx.host().plugin(name, version)?;
        let program = found.map(|entry| plugin_program(name, entry)).ok_or_else(|| {
            Refusal::Upstream(format!(
                "plugin not found in the catalog: {name}; register it again, or change the connection's plugin_version"
            ))
        })?;
        let database = connection.database(program);
        Ok(Arc::new(Self::Plugin(Box::new(database))))
    }

    fn system(&self) -> u64 {
        match self {
            Self::Driver(server) => {
                let mut hasher = DefaultHasher::new();
                server.url.hash(&mut hasher);
                hasher.finish()
            }
            Self::Plugin(database) => database.identity(),
        }
    }

    /// The inner error says that the database denied the task. A plugin's errors do not tell that.
    async fn run(
        &self,
        task: &Task,
        new: &NewAccount,
    ) -> Result<Result<Done, String>, LookupError> {
        let (name, warning) = match self {
            Self::Driver(server) => match Box::pin(server.run(task)).await {
                Ok(warning) => (task.name.clone(), warning),
                Err(why @ Error::Denied(_)) => return Ok(Err(why.to_string())),
                Err(why) => return Err(LookupError::failed(why)),
            },
            Self::Plugin(database) => {
                let name = Box::pin(database.run(task, new)).await;
                (name.map_err(LookupError::failed)?, None)
            }
        };
        Ok(Ok(Done { name, warning }))
    }
}

/// A task that changes nothing.
#[derive(Clone, PartialEq)]
struct Ask {
    target: Arc<Target>,
    task: Task,
}

impl Lookup for Ask {
    type Answer = Warning;
    const WORK: Work = Work::Network;

    fn system(&self) -> u64 {
        self.target.system()
    }

    fn run(&self) -> BoxFuture<'_, Result<Warning, LookupError>> {
        Box::pin(async {
            let done = self.target.run(&self.task, &NewAccount::default()).await?;
            done.map(|done| done.warning).map_err(LookupError::Failed)
        })
    }
}

/// A task that creates, changes or removes an account. The answer is an error if the database denied it.
#[derive(Clone, PartialEq)]
struct Change {
    target: Arc<Target>,
    task: Task,
    new: NewAccount,
    /// The data of the lease, if the task creates its account.
    account: Option<Account>,
}

impl Lookup for Change {
    type Answer = Result<Done, String>;
    const WORK: Work = Work::Change;

    fn system(&self) -> u64 {
        self.target.system()
    }

    fn lease_data(&self, answer: &Self::Answer) -> Option<String> {
        self.account.as_ref()?.renamed(&answer.as_ref().ok()?.name)
    }

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            let answer = self.target.run(&self.task, &self.new).await?;
            // Leases and jobs have no response that could show it.
            if let Ok(done) = &answer
                && let Some(warning) = &done.warning
            {
                tracing::warn!(%warning, "database account changed with a warning");
            }
            Ok(answer)
        })
    }
}

/// Connects.
pub(super) fn check(ctx: &mut Context<'_>, connection: &Connection) -> Result<Warning, Refusal> {
    check_account(ctx, connection, "", &[])
}

/// Connects. A built-in driver also checks that the account exists, if its rotation statements need that.
pub(super) fn check_account(
    ctx: &mut Context<'_>,
    connection: &Connection,
    name: &str,
    statements: &[String],
) -> Result<Warning, Refusal> {
    let target = Target::of(ctx, connection)?;
    let mut task = Task::new(Action::Check, name);
    task.statements = statements.to_vec();
    let answer = ctx.lookup(&Ask { target, task })?;
    Ok((*answer).clone())
}

pub(super) fn with_warning(mut reply: Reply, warning: Warning) -> Reply {
    reply.warnings.extend(warning);
    reply
}

/// Changes an account. Everything in the task that was generated must have been committed before.
pub(super) fn change(
    ctx: &mut Context<'_>,
    connection: &Connection,
    task: Task,
) -> Result<Warning, Refusal> {
    try_change(ctx, connection, task)?.map_err(Refusal::Upstream)
}

/// Like [`change`], but tells if the database denied the task, so that nothing was changed.
pub(super) fn try_change(
    ctx: &mut Context<'_>,
    connection: &Connection,
    task: Task,
) -> Result<Result<Warning, String>, Refusal> {
    let done = perform(ctx, connection, task, NewAccount::default(), None)?;
    Ok(done.map(|done| done.warning))
}

/// Like [`change`], for a new account. Returns its name, which an external plugin may have chosen.
pub(super) fn create(
    ctx: &mut Context<'_>,
    connection: &Connection,
    task: Task,
    new: NewAccount,
    account: Account,
) -> Result<String, Refusal> {
    let done = perform(ctx, connection, task, new, Some(account))?;
    done.map(|done| done.name).map_err(Refusal::Upstream)
}

fn perform(
    ctx: &mut Context<'_>,
    connection: &Connection,
    mut task: Task,
    new: NewAccount,
    account: Option<Account>,
) -> Result<Result<Done, String>, Refusal> {
    let now_ms = *ctx.once("time of database tasks", |txn| txn.stamp_ms());
    // A revocation or a rotation must not wait for the clocks to agree.
    if matches!(task.action, Action::Create | Action::Renew) {
        ctx.txn.checked_date(now_ms)?;
    }
    task.now = *ctx.once("date of database tasks", |txn| txn.date(now_ms));
    let target = Target::of(ctx, connection)?;
    ctx.allow_changes();
    let change = Change { target, task, new, account };
    let answer = ctx.lookup(&change)?;
    Ok((*answer).clone())
}

/// The program that an entry of the plugin catalog describes.
pub fn plugin_program(name: &str, entry: PluginEntry) -> Program {
    Program {
        name: name.to_owned(),
        version: entry.version,
        command: entry.command,
        sha256: entry.sha256,
        args: entry.args,
        env: entry.env,
        revision: entry.revision,
    }
}
