//! `config/rotate-root`: replaces the method's access key with one that only this cluster knows.
//!
//! Each step is a transaction: record the intent, create and store the new key, delete the old one.
//! After an interruption, the next request continues with the same step.

use super::config::CONFIG;
use holdfast_connectors::aws::{Account, Key, Task};
use holdfast_contract::{
    BoxFuture, Call, Context, Lookup, LookupError, Method, Refusal, Reply, Route, Work,
};
use serde_json::json;

pub(super) static ROUTES: &[Route] = &[Route::new(
    "config/rotate-root",
    "Replaces the access key in `config/client`.",
    &[],
    &[Method::write(rotate_root)],
)];

#[derive(Clone, PartialEq)]
struct Step(Account, Task);

impl Lookup for Step {
    type Answer = Vec<Key>;
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<Vec<Key>, LookupError>> {
        Box::pin(async {
            let answer = self.0.run(&self.1).await;
            Ok(answer.map_err(LookupError::failed)?.keys)
        })
    }
}

fn rotate_root(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut config = CONFIG.draft(ctx)?;
    let account = config.account();
    let id = account.key.id.clone();
    for (field, value) in [("access_key", &id), ("secret_key", &account.key.secret)] {
        if value.is_empty() {
            return Err(Refusal::Invalid(format!(
                "can't update {field} because it's unset; write it to config/client"
            )));
        }
    }
    account.check().map_err(|why| Refusal::Invalid(why.to_string()))?;
    ctx.allow_changes();
    // An empty name stands for the owner of the key.
    let user = String::new();
    let reply = if config.retiring_key.is_empty() {
        // The next step deletes every other key, as the remains of an interrupted attempt.
        if ctx.lookup(&Step(account, Task::Keys(user)))?.len() > 1 {
            let text = "the IAM user has a second access key, and AWS allows no third; delete it";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        config.retiring_key = id;
        Reply::again()
    } else if config.retiring_key == id {
        let keep = vec![id];
        let created = ctx.lookup(&Step(account, Task::ReplaceKey { user, keep }))?;
        config.set_key(created.first().ok_or(Refusal::Internal("no new access key"))?);
        Reply::again()
    } else {
        let old = std::mem::take(&mut config.retiring_key);
        ctx.lookup(&Step(account, Task::DeleteKey { user, id: old }))?;
        Reply::json(json!({ "access_key": id }))
    };
    config.store(ctx)?;
    Ok(reply)
}
