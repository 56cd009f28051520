//! Calls the key holders through a webhook, also while all nodes are sealed or there is no leader.
//!
//! Nothing is stored. Each node derives the same events from `sys/ceremonies`, waits for its turn, and sends one unless a peer
//! has. So a node that lacks the webhook or cannot reach it costs only its turn, and each side of a partition sends once.

use super::calls::{HolderCall, SEALED, UNSEALED, WEEK};
use super::custody::Roster;
use super::relay::CeremonyHost;
use crate::progress::pending;
use holdfast_connectors::http::{Request, is_protected};
use holdfast_contract::{Purpose, Refusal, Reply};
use holdfast_types::{Date, NamespaceId, rfc3339};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);
const FAILED_ROUNDS_PER_WARNING: u32 = 30;
/// How much later than the member before it a node sends.
const TURN: Duration = Duration::from_secs(2);
/// Maximum time of one request to the key holders' webhook. After a failure, a node waits three times as long, and
/// tries again while the event lasts.
const SEND_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum age in milliseconds at which the end of a ceremony is still sent to the key holders' webhook.
const OUTCOME_AGE_MS_MAX: u64 = 3_600_000;
/// Maximum number of messages to key holders that a node remembers. Beyond it, the oldest may be sent again.
const SENT_MAX: usize = 256;

/// How key holders are called. Use the same settings on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HolderSettings {
    /// Address of the cluster in links for key holders, such as `https://holdfast.example.com:8200`. It applies from
    /// before `init`; `holdfast cluster settings --holder-address` overrides it.
    pub address: Option<String>,
    /// File with the URL of a webhook, such as an incoming webhook of Slack or Mattermost. It is read for each message.
    pub webhook_url_file: Option<PathBuf>,
    /// CA certificates of that URL in PEM, in place of the system's.
    pub webhook_ca_file: Option<PathBuf>,
}

impl HolderSettings {
    fn request(&self) -> Result<Request, String> {
        let read = |file: &Path| {
            holdfast_text::read(file)
                .map_err(|why| format!("cannot read {}: {why}", file.display()))
        };
        let url =
            read(self.webhook_url_file.as_deref().ok_or("holders.webhook_url_file is not set")?)?;
        if !is_protected(url.trim()) || url.trim().contains(char::is_whitespace) {
            return Err("holders.webhook_url_file must contain one URL that begins with https://"
                .to_owned());
        }
        let ca = self.webhook_ca_file.as_deref().map(read).transpose()?.unwrap_or_default();
        Ok(Request::post(url.trim()).trust(&ca))
    }

    /// What is wrong with the files of the webhook, if there is one.
    #[must_use]
    pub fn webhook_problem(&self) -> Option<String> {
        self.webhook_url_file.as_ref().and_then(|_| self.request().err())
    }
}

#[derive(Default)]
pub struct HolderWebhook {
    pub settings: HolderSettings,
    /// Whether nodes get the root key from their peers.
    pub unseals_from_peers: bool,
    /// When each message was sent, or its request began.
    sent: Mutex<BTreeMap<String, Instant>>,
    /// Why the last request failed.
    pub error: Mutex<Option<String>>,
}

impl HolderWebhook {
    /// For peers: the age of each message in seconds.
    pub(super) fn ages(&self) -> Json {
        self.sent.lock().iter().map(|(key, at)| (key, at.elapsed().as_secs())).collect()
    }

    fn remember(&self, key: &str, at: Instant) {
        let mut sent = self.sent.lock();
        let oldest = sent.values().min().copied().filter(|_| sent.len() >= SENT_MAX);
        sent.retain(|_, at| at.elapsed() < WEEK && Some(*at) != oldest);
        sent.insert(key.to_owned(), at);
    }

    /// Sends a message. The URL is a credential, so an error has only its host.
    async fn post(&self, body: &Json) -> Result<(), String> {
        let mut request = self.settings.request()?.json(body);
        let late = "the webhook did not answer in time";
        let sent = tokio::time::timeout(SEND_TIME_MAX, request.send()).await;
        let mut answer = sent.map_err(|_| late)?;
        // Some chats, such as Google's, refuse members that they do not know.
        if answer.as_ref().is_ok_and(|answer| answer.status == 400) {
            request = self.settings.request()?.json(&serde_json::json!({ "text": body["text"] }));
            let sent = tokio::time::timeout(SEND_TIME_MAX, request.send()).await;
            answer = sent.map_err(|_| late)?;
        }
        answer.and_then(|answer| answer.successful()).map(drop).map_err(|why| why.to_string())
    }
}

async fn send(host: &dyn CeremonyHost, call: &HolderCall) -> Result<(), String> {
    let (core, webhook) = (host.core(), host.webhook());
    let config = core.barrier.config().map_err(|why| why.to_string())?;
    let body = call.body(
        config.as_ref().map_or("", |config| &config.cluster_name),
        host.holder_address().as_deref(),
    );
    let sent =
        core.asker(NamespaceId::ROOT, Purpose::Other).scope(Box::pin(webhook.post(&body))).await;
    *webhook.error.lock() = sent.clone().err();
    sent
}

/// `sys/ceremonies/test-webhook`.
pub(crate) async fn test(host: &dyn CeremonyHost) -> Result<Reply, Refusal> {
    let node = host.core().barrier.replica().status().node.0;
    if host.webhook().settings.webhook_url_file.is_none() {
        return Err(Refusal::Invalid(format!(
            "node {node} has no webhook: set holders.webhook_url_file in its configuration, and restart it"
        )));
    }
    send(host, &HolderCall::test(node)).await.map_err(Refusal::Upstream)?;
    Ok(Reply::json(json!({ "node_id": node })))
}

/// Watches the cluster, and calls the key holders when it needs them. Never returns.
pub async fn run(host: &dyn CeremonyHost) {
    *host.webhook().error.lock() = host.webhook().settings.webhook_problem();
    let mut caller = HolderCaller {
        host,
        started_ms: host.core().barrier.environment().wall_ms(),
        due: BTreeMap::new(),
        owes_all_clear: false,
    };
    let mut failed_rounds = 0;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Err(error) = Box::pin(caller.round()).await else {
            failed_rounds = 0;
            continue;
        };
        // A seal can make one round fail.
        failed_rounds = (failed_rounds + 1) % FAILED_ROUNDS_PER_WARNING;
        if failed_rounds == 0 {
            tracing::warn!(%error, "cannot read the ceremonies, so this node calls no key holders");
        }
    }
}

struct HolderCaller<'a> {
    host: &'a dyn CeremonyHost,
    started_ms: u64,
    /// When this node next tries each unsent message.
    due: BTreeMap<String, Instant>,
    /// The holders were called to an unseal that has ended.
    owes_all_clear: bool,
}

impl HolderCaller<'_> {
    async fn round(&mut self) -> Result<(), Refusal> {
        let replica = self.host.core().barrier.replica();
        let status = replica.status();
        if replica.is_removed()
            || self.host.core().forming.desk.get().is_some_and(|desk| desk.defers_holders())
            || status.members.iter().any(|one| one.id == status.node && one.quarantined)
        {
            return Ok(());
        }
        let state = pending(self.host).await?;
        let mut calls =
            self.calls(&state, status.members.iter().filter(|one| !one.quarantined).count())?;
        calls.retain(|call| {
            self.host
                .webhook()
                .sent
                .lock()
                .get(&call.key)
                .is_none_or(|at| at.elapsed() >= call.repeat)
        });
        self.due.retain(|key, _| calls.iter().any(|call| call.key == *key));
        let turn: Duration =
            status.members.iter().filter(|one| one.id < status.node).map(|_| TURN).sum();
        for call in calls {
            if *self.due.entry(call.key.clone()).or_insert(Instant::now() + call.delay + turn)
                <= Instant::now()
            {
                let wait = self.deliver(&call).await;
                self.due.insert(call.key, Instant::now() + wait);
            }
        }
        Ok(())
    }

    fn calls(&mut self, state: &Json, members: usize) -> Result<Vec<HolderCall>, Refusal> {
        let (core, webhook) = (self.host.core(), self.host.webhook());
        let list = |name: &str| state[name].as_array().into_iter().flatten();
        let since_ms = core.barrier.environment().wall_ms().saturating_sub(OUTCOME_AGE_MS_MAX);
        let since = rfc3339(Date::from_unix_ms(since_ms.max(self.started_ms)));
        let mut calls: Vec<_> = list("outcomes")
            .rev()
            .filter(|one| one["time"].as_str() >= Some(&since))
            // One holder must not flood the chat with proposals that were never announced.
            .filter(|one| {
                one["outcome"] == "completed"
                    || one["kind"] == "verify-shares"
                    || webhook.sent.lock().contains_key(&format!("pending/{}", one["id"]))
            })
            .filter_map(HolderCall::ended)
            .collect();
        let (unseal, others): (Vec<_>, Vec<_>) =
            list("pending").partition(|one| one["ceremony"]["kind"] == "unseal");
        calls.extend(
            others.iter().map(|one| {
                HolderCall::pending(&one["ceremony"]["kind"], &one["ceremony"]["id"], one)
            }),
        );
        let plan = &state["recovery"];
        if plan["approvals"].as_u64() > Some(0) {
            calls.push(HolderCall::pending(&json!("recover"), &plan["plan"], plan));
        }
        if let Some(one) = unseal.first() {
            let last_seal = core.barrier.last_seal().map_err(|why| core.fault(&why))?;
            let is_outage = one["nodes"].as_array().is_some_and(|nodes| nodes.len() >= members);
            calls.push(HolderCall::sealed(
                one,
                last_seal,
                is_outage,
                core.barrier.has_seals() || webhook.unseals_from_peers,
            ));
            webhook.sent.lock().remove(UNSEALED);
        } else if state["sealed"] == false {
            let mut sent = webhook.sent.lock();
            self.owes_all_clear |=
                sent.extract_if(.., |key, _| key.starts_with(SEALED)).count() > 0;
            self.owes_all_clear &= !sent.contains_key(UNSEALED);
            calls.extend(
                self.owes_all_clear.then(|| HolderCall::unsealed(&state["unavailable_nodes"])),
            );
        }
        if state["sealed"] == false {
            calls.extend(HolderCall::proofs(&Roster::local(core)?));
        }
        Ok(calls)
    }

    /// Returns how long to wait if the message is still unsent.
    async fn deliver(&self, call: &HolderCall) -> Duration {
        let (peers, webhook) =
            (self.host.peer_progress().get(self.host.core()).await, self.host.webhook());
        let ages = peers.iter().filter_map(|peer| peer["called"][&call.key].as_u64());
        if let Some(age) = ages.map(Duration::from_secs).min().filter(|age| *age < call.repeat) {
            // Until then, the peer's request can still fail.
            if age > SEND_TIME_MAX {
                webhook.remember(
                    &call.key,
                    Instant::now().checked_sub(age).unwrap_or_else(Instant::now),
                );
            }
            return TURN;
        }
        webhook.remember(&call.key, Instant::now());
        if let Err(error) = send(self.host, call).await {
            tracing::warn!(error, "cannot call the key holders, will retry");
            webhook.sent.lock().remove(&call.key);
        }
        3 * SEND_TIME_MAX
    }
}
