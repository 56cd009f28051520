//! Questions to databases.

use holdfast_connectors::database::{Action, Error, Server, Task, Warning};
use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Refusal, Reply, Work};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// A task that changes nothing.
#[derive(Clone, PartialEq)]
struct Ask {
    server: Arc<Server>,
    task: Task,
}

impl Lookup for Ask {
    type Answer = Warning;
    const WORK: Work = Work::Network;

    fn system(&self) -> u64 {
        system(&self.server)
    }

    fn run(&self) -> BoxFuture<'_, Result<Warning, LookupError>> {
        Box::pin(async {
            let done = self.server.run(&self.task).await;
            done.map_err(LookupError::failed)
        })
    }
}

/// A task that creates, changes or removes an account. The answer is an error if the database denied it.
#[derive(Clone, PartialEq)]
struct Change {
    server: Arc<Server>,
    task: Task,
}

impl Lookup for Change {
    type Answer = Result<Warning, String>;
    const WORK: Work = Work::Change;

    fn system(&self) -> u64 {
        system(&self.server)
    }

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            match self.server.run(&self.task).await {
                Ok(warning) => {
                    // Leases and jobs have no response that could show it.
                    if let Some(warning) = &warning {
                        tracing::warn!(%warning, "database account changed with a warning");
                    }
                    Ok(Ok(warning))
                }
                Err(why @ Error::Denied(_)) => Ok(Err(why.to_string())),
                Err(why) => Err(LookupError::Failed(why.to_string())),
            }
        })
    }
}

fn system(server: &Server) -> u64 {
    let mut hasher = DefaultHasher::new();
    server.url.hash(&mut hasher);
    hasher.finish()
}

/// Connects, and checks that the account exists if a name is given.
pub(super) fn check(ctx: &mut Context<'_>, server: Server, name: &str) -> Result<Warning, Refusal> {
    let answer = ctx.lookup(&Ask {
        server: Arc::new(server),
        task: Task::new(Action::Check, name),
    })?;
    Ok((*answer).clone())
}

pub(super) fn with_warning(mut reply: Reply, warning: Warning) -> Reply {
    reply.warnings.extend(warning);
    reply
}

/// Changes an account. Everything in the task that was generated must have been committed before.
pub(super) fn change(
    ctx: &mut Context<'_>,
    server: Server,
    task: Task,
) -> Result<Warning, Refusal> {
    try_change(ctx, server, task)?.map_err(Refusal::Upstream)
}

/// Like [`change`], but tells if the database denied the task, so that nothing was changed.
pub(super) fn try_change(
    ctx: &mut Context<'_>,
    server: Server,
    task: Task,
) -> Result<Result<Warning, String>, Refusal> {
    ctx.lookups.changes = true;
    let server = Arc::new(server);
    let answer = ctx.lookup(&Change { server, task })?;
    Ok((*answer).clone())
}
