//! Control group settings, and the webhook that announces pending requests.
//!
//! A job on the leader sends one message for each request, until the webhook accepts it or the
//! request ends.

use super::summary::is_word;
use super::{Waiting, all, name};
use holdfast_access::tokens;
use holdfast_barrier::{Name, Stored, Txn, TxnError};
use holdfast_connectors::http::Request;
use holdfast_contract::{
    BoxFuture, Job, JobFn, Lookup, LookupError, Object, Refusal, SysContext, Work, mounts,
};
use holdfast_lease::jobs;
use holdfast_sanitize::one_line;
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::time::Duration;

/// The name of the job.
const ANNOUNCE: &str = "announce approvals";
/// Maximum number of control group webhook messages per run of the job. The next run sends the
/// rest.
const MESSAGES_MAX: usize = 20;
/// Maximum length in characters of a quoted value in a control group webhook message. Longer values
/// are shortened, because chat services truncate long messages.
const QUOTED_CHARS_MAX: usize = 1_000;
/// Time until the next run after a failure.
const RETRY: Duration = Duration::from_secs(30);

/// The job runs when a request begins to wait. The interval only finds what was left.
pub(crate) static JOBS: &[Job] =
    &[Job { name: ANNOUNCE, every: Duration::from_secs(24 * 3600), run: JobFn::Sys(announce) }];

/// The settings of a namespace.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// Longest time that a request waits, in seconds; 0 = no limit.
    pub(crate) max_ttl_s: u64,
    /// Empty if there is no webhook.
    pub(crate) webhook_url: String,
    /// Signs the messages.
    pub(crate) webhook_key: String,
    pub(crate) webhook_ca: String,
}

impl Stored for Settings {
    const VERSION: u8 = 1;
}

impl Settings {
    pub(crate) fn name(home: NamespaceId) -> Name {
        mounts::prefix(home, mounts::SYSTEM).with("approval settings")
    }

    pub(crate) fn load(txn: &mut Txn, home: NamespaceId) -> Result<Self, TxnError> {
        let stored = txn.load::<Self>(&Self::name(home))?;
        Ok(stored.map_or_else(Self::default, |stored| (*stored).clone()))
    }

    pub(super) fn limit(&self, ttl: Duration) -> Duration {
        match self.max_ttl_s {
            0 => ttl,
            most => ttl.min(Duration::from_secs(most)),
        }
    }

    /// Makes the leader send the message about a new request.
    pub(super) fn announce(&self, txn: &mut Txn, home: NamespaceId) -> Result<(), TxnError> {
        if self.webhook_url.is_empty() {
            return Ok(());
        }
        let now_ms = txn.now_ms();
        jobs::run_by(txn, home, mounts::SYSTEM, ANNOUNCE, now_ms)
    }
}

/// Why the webhook has not received the last message.
#[derive(Serialize, Deserialize)]
pub(crate) struct Trouble {
    pub(crate) error: String,
    pub(crate) at_ms: u64,
}

impl Stored for Trouble {
    const VERSION: u8 = 1;
}

impl Trouble {
    pub(crate) fn name(home: NamespaceId) -> Name {
        mounts::prefix(home, mounts::SYSTEM).with("approval webhook trouble")
    }
}

fn announce(ctx: &mut SysContext<'_>) -> Result<Option<Duration>, Refusal> {
    let home = ctx.namespace;
    let settings = Settings::load(ctx.txn, home)?;
    if settings.webhook_url.is_empty() {
        return Ok(None);
    }
    let mut new = all(ctx.txn, home)?;
    new.retain(|(_, waiting)| !waiting.is_announced);
    let mut wait = (new.len() > MESSAGES_MAX).then_some(Duration::ZERO);
    let (mut is_received, mut failure) = (false, None);
    for (accessor, _) in new.into_iter().take(MESSAGES_MAX) {
        let name = name(home, &accessor);
        // Unlike the list, this makes the commit conflict with an approval.
        let Some(waiting) = ctx.txn.load::<Waiting>(&name)? else {
            continue;
        };
        if tokens::key_of_accessor(ctx.txn, home, &accessor)?.is_none() {
            continue;
        }
        let shown = waiting.show(ctx.txn, home)?;
        match ctx.lookup(&Message::new(shown, &settings, &accessor, &waiting)) {
            Ok(_) => {
                let mut waiting = (*waiting).clone();
                waiting.is_announced = true;
                ctx.txn.store(&name, &waiting)?;
                is_received = true;
            }
            Err(Refusal::Upstream(why)) => failure = Some(why),
            Err(other) => return Err(other),
        }
    }
    // Each lookup repeats the loop, so this is logged after it.
    if let Some(error) = failure {
        tracing::warn!(%error, "control group webhook failed, will retry");
        let at_ms = ctx.txn.now_ms();
        ctx.txn.store(&Trouble::name(home), &Trouble { error, at_ms })?;
        wait = Some(RETRY);
    } else if is_received {
        ctx.txn.delete(&Trouble::name(home))?;
    }
    Ok(wait)
}

/// A message to the webhook. Contains no secret: whoever approves needs a token.
#[derive(Clone, PartialEq)]
struct Message {
    url: String,
    key: String,
    ca_pem: String,
    body: Json,
}

impl Message {
    fn new(mut body: Object, settings: &Settings, accessor: &str, waiting: &Waiting) -> Self {
        let text = text(accessor, waiting, &body);
        body.insert("event".to_owned(), "approval.requested".into());
        body.insert("accessor".to_owned(), accessor.into());
        body.insert("needs".to_owned(), super::list(&waiting.factors).into());
        body.insert("text".to_owned(), text.into());
        Self {
            url: settings.webhook_url.clone(),
            key: settings.webhook_key.clone(),
            ca_pem: settings.webhook_ca.clone(),
            body: body.into(),
        }
    }
}

/// The message as a sentence, which chats show.
fn text(accessor: &str, waiting: &Waiting, shown: &Object) -> String {
    let field = |name: &str| shown[name].as_str().unwrap_or_default();
    let parameters = match field("request_summary") {
        "" => String::new(),
        parameters => format!(" Parameters: {}.", quoted(parameters)),
    };
    let text = format!(
        "{} asks for access to {}, which needs {}.{parameters} To approve: holdfast approve {accessor}",
        quoted(field("requester_name")),
        quoted(&waiting.path),
        one_line(&super::list(&waiting.factors))
    );
    // In chats, these characters begin links and mentions.
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// The requester's text as inline code, in which chats format nothing.
fn quoted(text: &str) -> String {
    if is_word(text) {
        return text.to_owned();
    }
    let escaped = one_line(text).replace('`', r"\u{60}");
    let shown: String = escaped.chars().take(QUOTED_CHARS_MAX).collect();
    if shown.len() < escaped.len() {
        return format!("`{shown}` (shortened; `holdfast approvals` shows all)");
    }
    format!("`{shown}`")
}

impl Lookup for Message {
    type Answer = ();
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        let post = |body: &Json| {
            Request::post(&self.url).trust(&self.ca_pem).json(body).signed(&self.key).send()
        };
        Box::pin(async move {
            let mut answer = post(&self.body).await;
            // Some chats, such as Google's, refuse members that they do not know.
            if answer.as_ref().is_ok_and(|answer| answer.status == 400) {
                answer = post(&serde_json::json!({ "text": self.body["text"] })).await;
            }
            let answer = answer.and_then(|answer| answer.successful());
            let failed =
                |why: holdfast_connectors::http::Error| LookupError::Failed(why.to_string());
            answer.map(drop).map_err(failed)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requester_cannot_leave_the_quotation() {
        assert_eq!(quoted("kv/one"), "kv/one");
        assert_eq!(quoted("a`\n@all"), r"`a\u{60}\n@all`");
        assert!(quoted(&" ".repeat(QUOTED_CHARS_MAX + 1)).contains("shortened"));
    }
}
