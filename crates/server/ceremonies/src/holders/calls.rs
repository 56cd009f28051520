//! What the webhook tells key holders. A chat has other readers, so a message has no names and nothing that grants access.

use super::custody::Roster;
use serde_json::{Value as Json, json};
use std::time::Duration;

/// Debounce time of an event. Nodes learn of each other's seals within this time.
const DEBOUNCE: Duration = Duration::from_secs(3);
/// Grace period for a start with auto-unseal, and for the first proofs of custody.
const GRACE_PERIOD: Duration = Duration::from_secs(30);
pub(super) const WEEK: Duration = Duration::from_hours(7 * 24);
pub(super) const SEALED: &str = "sealed";
pub(super) const UNSEALED: &str = "unsealed";

pub(super) struct HolderCall {
    /// The same on all nodes: the name of the event, and after a slash what distinguishes it.
    pub(super) key: String,
    text: String,
    pub(super) delay: Duration,
    /// The time after which the message is sent again, if the event lasts.
    pub(super) repeat: Duration,
}

fn listed(ids: &Json) -> String {
    ids.as_array().into_iter().flatten().map(Json::to_string).collect::<Vec<_>>().join(", ")
}

fn subject(kind: &Json, id: &Json) -> String {
    let what = match kind.as_str() {
        Some("rekey") => "A change of the key shares",
        Some("verify-shares") => "The verification of the new key shares",
        Some("generate-root") => "The generation of a root token",
        _ => "A recovery from the loss of the quorum",
    };
    let start: String = id
        .as_str()
        .unwrap_or_default()
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .take(8)
        .collect();
    format!("[{start}] {what}")
}

fn progress(pending: &Json) -> String {
    let given = pending["participants"].as_array().map_or(0, Vec::len);
    let deadline = pending["expires"]
        .as_str()
        .map_or_else(String::new, |time| format!(" It expires at {time}."));
    format!("{given} of {} approvals.{deadline}", pending["required"].as_u64().unwrap_or_default())
}

impl HolderCall {
    fn new(key: String, text: String) -> Self {
        Self { key, text, delay: DEBOUNCE, repeat: Duration::from_hours(24) }
    }

    pub(super) fn test(node: u64) -> Self {
        Self::new(
            "test".to_owned(),
            format!("This is a test from node {node}. Key holders have nothing to do."),
        )
    }

    /// The loss of the last unsealed node, and each manual seal, is a new event.
    pub(super) fn sealed(
        pending: &Json,
        last_seal: u64,
        is_outage: bool,
        is_automatic: bool,
    ) -> Self {
        let time =
            pending["sealed_at"].as_str().map_or_else(String::new, |time| format!(" at {time}"));
        let cause = match pending["cause"].as_str() {
            Some("seal") => "an operator sealed the cluster",
            Some("restore") => "a backup was restored",
            _ => "they have started, restarted or joined",
        };
        let outage = if is_outage { "No node is known to serve requests. " } else { "" };
        let text = format!(
            "{outage}Sealed nodes need key holders: {}. Cause: {cause}{time}. {}",
            listed(&pending["sealed_nodes"]),
            progress(pending)
        );
        Self {
            delay: if is_automatic && pending["cause"] == "start" {
                GRACE_PERIOD
            } else {
                DEBOUNCE
            },
            ..Self::new(format!("{SEALED}/{last_seal}/{is_outage}"), text)
        }
    }

    pub(super) fn unsealed(unavailable: &Json) -> Self {
        let text = match listed(unavailable).as_str() {
            "" => "All nodes are unsealed.".to_owned(),
            nodes => format!("The available nodes are unsealed. Not available: {nodes}."),
        };
        Self::new(UNSEALED.to_owned(), text)
    }

    pub(super) fn pending(kind: &Json, id: &Json, pending: &Json) -> Self {
        Self::new(
            format!("pending/{id}"),
            format!("{} waits for key holders: {}", subject(kind, id), progress(pending)),
        )
    }

    /// The event for an ended ceremony; `None` for an approved rekey, whose verification is the news.
    pub(super) fn ended(one: &Json) -> Option<Self> {
        let outcome = one["outcome"].as_str().filter(|outcome| *outcome != "approved")?;
        let effect = match (one["kind"].as_str()?, outcome) {
            ("verify-shares", "completed") => " The previous shares are no longer valid.",
            ("verify-shares", "cancelled") => " No key was revoked.",
            _ => "",
        };
        Some(Self::new(
            format!("ended/{}", one["id"]),
            format!("{} has ended: {outcome}.{effect}", subject(&one["kind"], &one["id"])),
        ))
    }

    pub(super) fn proofs(roster: &Roster) -> Option<Self> {
        let count = u64::from(roster.config.active.shares.count());
        let (any, recovery) = (count - roster.proven().0, count - roster.proven_without_passkey());
        let text = format!(
            "Of {count} key holders, {any} must prove custody, and {recovery} must do so with their recovery key or key file."
        );
        (any + recovery > 0).then(|| Self {
            delay: GRACE_PERIOD,
            repeat: WEEK,
            ..Self::new("proof-due".to_owned(), text)
        })
    }

    /// The body of the request. Its `text` is the message in the format of Slack and Mattermost.
    pub(super) fn body(&self, cluster: &str, address: Option<&str>) -> Json {
        // A host without keys can change the name. As code, it becomes neither a link nor a mention.
        let cluster = cluster.replace(|c: char| !c.is_alphanumeric() && !" -_.".contains(c), "?");
        let link = address.map_or_else(String::new, |address| format!(" {address}/ui/key-holders"));
        json!({ "text": format!("Holdfast cluster `{cluster}`: {}{link}", self.text), "event": self.key.split('/').next() })
    }
}
