//! What waits for key holders: sealed nodes, new shares, a new root token. Anyone may see it; a share is the proof.
//!
//! The page also works on a sealed node and without a leader. For named holders, the scripts in `assets/holders` call the API
//! themselves, because their keys must stay in the browser.

mod actions;
mod armor;

use super::access::texts;
use crate::api::{Ask, Failure};
use crate::browser::{Browser, Form};
use crate::frame::Tab;
use crate::kit::{List, Row};
use crate::reply::{self, Reply};
use crate::text::{When, elements, exact_span, plain};
use askama::Template;
use http::StatusCode;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// Something that key holders do together.
struct Ceremony {
    kind: String,
    title: &'static str,
    text: String,
    /// Everything that a share approves, with labels.
    parameters: Vec<(&'static str, String)>,
    /// Whether somebody gets several of the new shares.
    repeats_recipient: bool,
    id: String,
    /// For holders to compare. Empty for unsealing, which has no parameters.
    fingerprint: String,
    given: Vec<String>,
    /// Shares that are still needed.
    missing: usize,
    required: usize,
}

#[derive(Template)]
#[template(path = "holders/page.html")]
struct Holders<'a> {
    /// Changes when somebody does something. The script then loads the page again.
    state: String,
    initialized: bool,
    cluster: &'a str,
    cluster_id: &'a str,
    share_set: String,
    clock_warning: &'a str,
    unsealed: bool,
    named: bool,
    /// Loading the page again would lose a named holder's key, or the request for a recovery.
    reloads: bool,
    custody: Option<List>,
    ceremonies: Vec<Ceremony>,
    /// Whether a rekey or a new root token can be started: none is open.
    can_rekey: bool,
    can_make_root: bool,
    signed_in: bool,
    form: &'a Form,
    error: &'a str,
    form_token: String,
}

impl Holders<'_> {
    fn typed(&self, name: &str, default: &'static str) -> &str {
        self.form.all(name).first().copied().unwrap_or(default)
    }
}

#[derive(Template)]
#[template(path = "holders/enroll.html")]
struct Enrollment {
    cluster: String,
    cluster_id: String,
}

pub(crate) async fn enroll(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let state = public(browser, "sys/ceremonies").await?;
    let page = Enrollment {
        cluster: plain(&state["cluster_name"]),
        cluster_id: plain(&state["cluster_id"]),
    };
    browser.page("Become a key holder", Tab::Alone, &page)
}

async fn public(browser: &Browser<'_>, path: &str) -> Result<Json, Failure> {
    browser.stranger("").send(Ask::new("GET", path)).await
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    if !browser.is_post {
        return show(browser, "").await;
    }
    match actions::act(browser).await {
        Err(failure) if failure.is_denied() => {
            show(
                browser,
                "Starting or cancelling this needs a valid share, or a session with `sudo`.",
            )
            .await
        }
        Err(failure) if failure.status < 500 => show(browser, &failure.text()).await,
        done => done,
    }
}

async fn show(browser: &Browser<'_>, error: &str) -> Result<Reply, Failure> {
    let state = public(browser, "sys/ceremonies").await?;
    let mut pending = state["pending"].as_array().cloned().unwrap_or_default();
    // Any loss of the quorum has a recovery plan, but most are transient.
    let recovers = browser.query.get("ceremony") == "recover" || browser.action() == "recover";
    let mut plan = state["recovery"].clone();
    if plan.is_object() && (recovers || plan["approvals"] != 0) {
        plan["ceremony"] = json!({ "kind": "recover", "id": plan["plan"] });
        pending.push(plan);
    }
    let changes = blake3::hash(json!(pending).to_string().as_bytes()).to_string();
    if browser.query.has("state") {
        return Ok(reply::of_type("text/plain; charset=utf-8", changes));
    }
    let ceremonies: Vec<Ceremony> = pending.iter().map(ceremony).collect();
    let is_open = |kinds: &[&str]| {
        state["proposals"] != true
            && ceremonies.iter().any(|open| kinds.contains(&open.kind.as_str()))
    };
    let open = state["sealed"] == false;
    let sets = public(browser, "sys/share-set").await.unwrap_or_default();
    let page = Holders {
        state: changes,
        initialized: state["initialized"] == true,
        cluster_id: state["cluster_id"].as_str().unwrap_or_default(),
        share_set: grouped(&plain(&sets["fingerprint"])),
        clock_warning: state["clock_warning"].as_str().unwrap_or_default(),
        unsealed: open,
        named: state["named"] == true,
        reloads: state["named"] != true && !recovers,
        custody: custody(browser, open && state["has_leader"] == true).await,
        cluster: state["cluster_name"].as_str().unwrap_or_default(),
        can_rekey: open && !is_open(&["rekey", "verify-shares"]),
        can_make_root: open && !is_open(&["generate-root"]),
        ceremonies,
        signed_in: browser.session.is_some(),
        form: &browser.form,
        error,
        form_token: browser.form_token(),
    };
    let status = if error.is_empty() { StatusCode::OK } else { StatusCode::BAD_REQUEST };
    Ok(browser.page_with(status, "Key holders", Tab::Holders, &page))
}

/// When each holder last proved custody, for a session with `sudo`. Ceremonies must not wait for it during an outage.
async fn custody(browser: &Browser<'_>, is_available: bool) -> Option<List> {
    let client = browser.client().ok().filter(|_| is_available)?;
    let list = match client.read("sys/ceremonies/holders").await {
        Ok(list) => list,
        Err(failure) if failure.is_denied() => return None,
        Err(failure) => return Some(List::new("Custody", &failure.text())),
    };
    let row = |holder: &Json| {
        let unnamed = format!("Share {}", holder["share"]);
        let row = Row::new(holder["name"].as_str().unwrap_or(&unnamed), "")
            .note(&grouped(&plain(&holder["fingerprint"])))
            .when("proved", When::parse(&plain(&holder["last_proof"])));
        let proof = holder["proved_with"].as_str().unwrap_or("no proof");
        match holder["recent"].as_bool() {
            Some(true) if holder["recovery_recent"] == false => row.tag("warn", "recovery key due"),
            Some(true) => row.tag("good", proof),
            _ => row.tag("warn", "due").tag("", proof),
        }
    };
    let [recent, days, wanted] = ["recent", "days", "wanted"].map(|name| &list[name]);
    let title = format!("Custody: {recent} proven in {days} days, {wanted} wanted");
    Some(List::new(&title, "").rows(list["holders"].as_array()?.iter().map(row)))
}

fn ceremony(pending: &Json) -> Ceremony {
    let about = &pending["ceremony"];
    let kind = about["kind"].as_str().unwrap_or_default();
    let required =
        usize::try_from(pending["required"].as_u64().unwrap_or_default()).unwrap_or_default();
    let given: Vec<String> = elements(&pending["participants"])
        .iter()
        .map(|participant| participant["share"].to_string())
        .collect();
    let id = about["id"].as_str().unwrap_or_default();
    let (title, text) = describe(kind, pending);
    Ceremony {
        kind: kind.to_owned(),
        title,
        text,
        parameters: parameters(kind, pending),
        repeats_recipient: has_repeats(&texts(&about["recipients"])),
        fingerprint: if id.is_empty() { String::new() } else { fingerprint(about) },
        id: id.to_owned(),
        missing: required.saturating_sub(given.len()),
        given,
        required,
    }
}

/// What happens when enough holders have taken part.
fn describe(kind: &str, pending: &Json) -> (&'static str, String) {
    let list = |items: &Json| {
        let items = elements(items)
            .iter()
            .map(|item| item.as_str().map_or_else(|| item.to_string(), str::to_owned));
        items.collect::<Vec<_>>().join(", ")
    };
    match kind {
        "unseal" => {
            let nodes = list(&pending["sealed_nodes"]);
            ("Unseal the cluster", format!("IDs of the sealed nodes: {nodes}. They store the data but cannot read it. One ceremony unseals all of them."))
        }
        "rekey" => ("Replace the key shares", "Your share approves these new shares.".to_owned()),
        "verify-shares" => (
            "Verify the new shares",
            "Each new holder shows that they have theirs. When all have, the former shares are no longer valid. Enter your new share.".to_owned(),
        ),
        "generate-root" => ("Create a root token", "With it, everything can be read and changed.".to_owned()),
        "recover" => ("Recover the cluster", "The lost nodes are removed permanently, and must be shut down. Writes that only they have are lost.".to_owned()),
        _ => ("Unknown", "This node is too old to describe it.".to_owned()),
    }
}

fn parameters(kind: &str, pending: &Json) -> Vec<(&'static str, String)> {
    let about = &pending["ceremony"];
    let either =
        |name: &str, yes: &str, no: &str| if about[name] == true { yes } else { no }.to_owned();
    let recipients = |name: &str, otherwise: &str| match plain(&about[name]) {
        names if names.is_empty() => ("Encrypted to", format!("Nobody: {otherwise}")),
        names => ("Encrypted to", names),
    };
    let shares = ("New shares", plain(&about["shares"]));
    match kind {
        "unseal" => {
            let cause = match pending["cause"].as_str() {
                Some("seal") => "An operator sealed the cluster, as in an attack",
                Some("restore") => "A backup was restored",
                _ => "Nodes have started, restarted or joined",
            };
            let time = pending["sealed_at"].as_str().map(|time| ("Sealed at", time.to_owned()));
            [("Cause", cause.to_owned())].into_iter().chain(time).collect()
        }
        "rekey" => vec![
            shares,
            ("Threshold", plain(&about["threshold"])),
            recipients("recipients", "the holder who gives the last share sees all in plaintext"),
            ("Verification", either("verify", "Required", "Not required")),
            ("Backup", either("backup", "The cluster keeps the encrypted shares", "None")),
        ],
        "verify-shares" => vec![shares, ("Threshold", plain(&pending["new_threshold"]))],
        "generate-root" => vec![
            ("TTL", exact_span(about["ttl"].as_u64().unwrap_or_default())),
            recipients(
                "recipient",
                "it is encoded with the one-time password (OTP) of the key holder who started the ceremony",
            ),
        ],
        "recover" => {
            let node = |node: &Json| {
                let stays = node["stays"] == true;
                let [id, region] = ["node_id", "region"].map(|name| plain(&node[name]));
                let last = node["last_index"].as_u64().map(|last| format!(", up to entry {last}"));
                let text = format!("Node {id} ({region}){}", last.unwrap_or_default());
                (if stays { "Stays" } else { "Removed" }, text)
            };
            let nodes = elements(&pending["members"]).iter();
            let kept = ("Data is kept up to", plain(&pending["last_time"]));
            nodes.map(node).chain([kept]).collect()
        }
        _ => Vec::new(),
    }
}

fn has_repeats<T: Ord>(recipients: &[T]) -> bool {
    recipients.iter().collect::<BTreeSet<_>>().len() < recipients.len()
}

/// The same as `holdfast ceremony` shows.
fn fingerprint(ceremony: &Json) -> String {
    let digest = Sha256::digest(ceremony.to_string().as_bytes());
    grouped(&data_encoding::HEXLOWER.encode(&digest[..16]))
}

fn grouped(digits: &str) -> String {
    digits.as_bytes().chunks(4).map(String::from_utf8_lossy).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_is_that_of_the_command() {
        // `printf '{"kind":"rekey","id":"a"}' | sha256sum`
        let shown = fingerprint(&json!({ "kind": "rekey", "id": "a" }));
        assert_eq!(shown, "c85d 2e4c 6e75 023b a7e5 e866 9de9 9896");
    }

    #[test]
    fn progress_counts_missing_shares() {
        let pending = json!({ "ceremony": { "kind": "unseal" }, "sealed_nodes": [1, 2], "required": 3, "participants": [{ "share": 4 }] });
        let shown = ceremony(&pending);
        assert_eq!((shown.missing, shown.given.as_slice()), (2, &["4".to_owned()][..]));
        assert!(shown.text.contains("1, 2") && shown.fingerprint.is_empty());
    }
}
