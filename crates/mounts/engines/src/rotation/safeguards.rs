//! What limits the harm of a change: a grace period, a canary that gets the new credential first, a check, and a webhook.

use crate::support::fields::{duration, secret, text};
use crate::support::input;
use holdfast_connectors::http::{Request, origin};
use holdfast_contract::{
    BoxFuture, Context, Field, Fields, Lookup, LookupError, Object, Refusal, Work,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

const GRACE_S: u64 = 60 * 60;
const CANARY_S: u64 = 10 * 60;
/// Maximum `canary_period` of a rotation in seconds.
const CANARY_S_MAX: u64 = 24 * 60 * 60;
/// Maximum number of attempts to deliver a rotation notification. It is then logged and dropped.
const NOTICES_MAX: u32 = 5;
const NOTICE_RETRY_MS: u64 = 60 * 1000;

/// For engines whose accounts have one credential at a time.
pub(crate) const SAFEGUARDS: [Field; 3] = [
    secret(
        "check_url",
        "Health check URL that must answer GET with 2xx after each rotation but the first; otherwise the rotation is rolled back.",
    ),
    secret(
        "notify_url",
        "Webhook URL that gets a POST after each successful or failed rotation. The body contains no secret.",
    ),
    text(
        "webhook_ca",
        "CA certificates for the webhook URLs (PEM); by default those of the operating system.",
    ),
];

/// For engines in which the previous credential can stay valid.
pub(crate) const GRACE: [Field; 3] = [
    duration(
        "grace_period",
        "How long the previous credential stays valid after a rotation, if it is not replaced; an hour by default.",
    ),
    text("canary", "Name of the entity that gets a new credential before all others."),
    duration(
        "canary_period",
        "How long only the canary gets the new credential; ten minutes by default.",
    ),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Safeguards {
    grace_s: Option<u64>,
    canary: String,
    canary_s: Option<u64>,
    check_url: String,
    notify_url: String,
    webhook_ca: String,
}

/// The result of a change.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Event {
    Changed,
    Failed,
}

/// A result that the webhook has not received yet.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Notice {
    event: Event,
    at_ms: u64,
    /// Time of the next attempt.
    pub(super) due_ms: u64,
    attempts: u32,
}

impl Safeguards {
    /// Changes what the fields contain.
    pub(super) fn update(&mut self, fields: &Fields) -> Result<(), Refusal> {
        self.grace_s = fields.seconds("grace_period").or(self.grace_s);
        self.canary_s = fields.seconds("canary_period").or(self.canary_s);
        if self.canary_s.is_some_and(|time| time > CANARY_S_MAX) {
            return Err(Refusal::field("canary_period", "must be at most 24 hours"));
        }
        input::text(fields, "canary", &mut self.canary)?;
        input::ca_pem(fields, "webhook_ca", &mut self.webhook_ca)?;
        for (field, target) in
            [("check_url", &mut self.check_url), ("notify_url", &mut self.notify_url)]
        {
            input::text(fields, field, target)?;
            if !target.is_empty() && origin(target).is_none() {
                return Err(Refusal::field(field, "must be a URL such as https://HOST/PATH"));
            }
        }
        Ok(())
    }

    pub(super) fn webhook_ca(&self) -> &str {
        &self.webhook_ca
    }

    pub(super) const fn has_check(&self) -> bool {
        !self.check_url.is_empty()
    }

    pub(super) const fn has_canary(&self) -> bool {
        !self.canary.is_empty()
    }

    pub(super) fn is_canary(&self, ctx: &Context<'_>) -> bool {
        let identity = ctx.caller.and_then(|caller| caller.identity.as_ref());
        identity.is_some_and(|identity| identity.name == self.canary)
    }

    pub(super) fn is_canary_name(&self, name: &str) -> bool {
        self.canary == name
    }

    pub(super) fn canary_ms(&self) -> u64 {
        self.canary_s.unwrap_or(CANARY_S).saturating_mul(1000)
    }

    pub(super) fn grace_ms(&self) -> u64 {
        self.grace_s.unwrap_or(GRACE_S).saturating_mul(1000)
    }

    /// Asks the address whether the new credential works.
    pub(super) fn check(&self, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        if self.check_url.is_empty() {
            return Ok(());
        }
        let check = Check { url: self.check_url.clone(), ca_pem: self.webhook_ca.clone() };
        ctx.lookup(&check).map(drop)
    }

    pub(super) fn notice(&self, event: Event, at_ms: u64) -> Option<Notice> {
        (!self.notify_url.is_empty()).then_some(Notice { event, at_ms, due_ms: at_ms, attempts: 0 })
    }

    /// Sends a notice. Returns what to send later.
    pub(super) fn send(
        &self,
        ctx: &mut Context<'_>,
        mut notice: Notice,
        path: String,
    ) -> Result<Option<Notice>, Refusal> {
        let message = Message {
            url: self.notify_url.clone(),
            ca_pem: self.webhook_ca.clone(),
            path,
            event: notice.event,
            time: holdfast_types::rfc3339_sortable(ctx.txn.date(notice.at_ms)),
        };
        match ctx.lookup(&message) {
            Err(Refusal::Upstream(why)) => {
                notice.attempts += 1;
                if notice.attempts == NOTICES_MAX {
                    tracing::warn!(path = message.path, error = %why, "failed to deliver a rotation notification");
                    return Ok(None);
                }
                notice.due_ms = ctx.now_ms().saturating_add(NOTICE_RETRY_MS);
                Ok(Some(notice))
            }
            Err(other) => Err(other),
            Ok(_) => Ok(None),
        }
    }

    /// Shows only the hosts of addresses, because paths and queries often contain a token.
    pub(super) fn show(&self, data: &mut Object) {
        for (field, url) in [("check_url", &self.check_url), ("notify_url", &self.notify_url)] {
            if let Some(origin) = origin(url) {
                data.insert(field.to_owned(), origin.into());
            }
        }
        if self.has_canary() {
            data.insert("canary".to_owned(), self.canary.as_str().into());
            let canary_s = self.canary_ms() / 1000;
            data.insert("canary_period".to_owned(), canary_s.into());
        }
        if let Some(grace_s) = self.grace_s {
            data.insert("grace_period".to_owned(), grace_s.into());
        }
    }
}

#[derive(Clone, PartialEq)]
struct Check {
    url: String,
    ca_pem: String,
}

impl Lookup for Check {
    type Answer = ();
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(answered(Request::get(&self.url).trust(&self.ca_pem)))
    }
}

#[derive(Clone, PartialEq)]
struct Message {
    url: String,
    ca_pem: String,
    path: String,
    event: Event,
    time: String,
}

impl Lookup for Message {
    type Answer = ();
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        let event = match self.event {
            Event::Changed => "secret.rotated",
            Event::Failed => "secret.rotation_failed",
        };
        let body = json!({ "event": event, "path": self.path, "time": self.time });
        Box::pin(answered(Request::post(&self.url).trust(&self.ca_pem).json(&body)))
    }
}

/// Sends a request that must succeed.
async fn answered(request: Request) -> Result<(), LookupError> {
    let answer = request.send().await.and_then(|answer| answer.successful());
    answer.map(drop).map_err(LookupError::failed)
}
