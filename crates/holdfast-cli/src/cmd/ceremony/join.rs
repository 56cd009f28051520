//! `holdfast ceremony join`.

use super::check::{read_set, set_of};
use super::describe::{explain, fingerprint, grouped, title};
use super::follow::{follow, show_participants};
use super::holders::holders;
use crate::cmd::operator::{generate_root, recover, rekey, unseal};
use crate::failure::Failure;
use crate::input;
use crate::output::plain_text;
use crate::response::elements;
use crate::session::Session;
use clap::Args;
use holdfast_client::{Client, Request};
use serde_json::{Value as Json, json};

/// What waits for key holders. Anyone may ask for it.
pub(super) const STATE: &str = "sys/ceremonies";

/// Take part in the pending ceremony.
///
/// Shows what the ceremony will do, who has taken part, and fingerprints to compare with the other
/// holders. Then prompts for your share and follows the progress until it completes. With --json,
/// only prints the pending ceremonies.
#[derive(Args, Default)]
pub(super) struct Join {
    /// Key share, or `-` for standard input. Prompted for if omitted.
    share: Option<String>,
    /// Ceremony to join if several are pending.
    #[arg(long, value_parser = ["unseal", "rekey", "verify-shares", "generate-root", "recover"])]
    kind: Option<String>,
}

impl Join {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut state = session.get(STATE).await?;
        let sealed = sealed_node(session, &state, self.kind.as_deref()).await;
        let session = sealed.as_ref().map_or(session, |(session, _)| session);
        if let Some((_, seen)) = &sealed {
            state.clone_from(seen);
        }
        let recovery = started_recovery(session, &state).await;
        if let (Some((_, plan)), Some(pending)) = (&recovery, state["pending"].as_array_mut()) {
            // Nothing else can be completed without a majority.
            pending.retain(|one| one["ceremony"]["kind"] == "unseal");
            pending.push(describe_recovery(plan));
        }
        if session.out.is_json() {
            return session.out.json(&state);
        }
        if state["initialized"] != json!(true) {
            let text = "The cluster is not initialized: run `holdfast operator init`.";
            return session.out.line(text);
        }
        let sets = session.get("sys/share-set").await?;
        show_cluster(session, &state, &sets)?;
        let Some(pending) = choose(&state, self.kind.as_deref())? else {
            return session.out.line(
                "No ceremony is pending. Start one with `holdfast operator rekey` or `holdfast operator generate-root`.",
            );
        };
        let ceremony = &pending["ceremony"];
        let plan = recovery.as_ref().map(|(_, plan)| plan);
        introduce(session, pending, plan)?;
        let mut names = holders(session, pending, &sets, None).await;
        if lacks_participants(&state, pending) {
            session.out.line(
                "Only sealed nodes know the unseal progress. Pass one of them in --addr to see it.",
            )?;
        } else {
            show_participants(session, pending, &names)?;
        }

        let share = input::secret(self.share.as_deref(), "Your share (hidden): ")?;
        // A share of another cluster is not sent.
        set_of(&sets, &share)?;
        if names.is_empty() {
            names = holders(session, pending, &sets, Some(&share)).await;
        }
        let id = &ceremony["id"];
        match (ceremony["kind"].as_str().unwrap_or_default(), recovery) {
            ("recover", Some((client, plan))) => {
                return recover::approve(session, &client, &plan, &share).await;
            }
            ("unseal", _) => unseal::submit(session, &share, false).await?,
            ("generate-root", _) => generate_root::contribute(session, id, None, &share).await?,
            ("rekey", _) => rekey::contribute(session, id, &share).await?,
            ("verify-shares", _) => rekey::verify(session, id, &share).await?,
            _ => {
                return Err(Failure::local("this ceremony needs a newer holdfast CLI"));
            }
        }
        drop(share);
        follow(session, pending, &names).await
    }
}

/// Shows what will happen, and what to compare with the other holders.
fn introduce(session: &Session, pending: &Json, plan: Option<&Json>) -> Result<(), Failure> {
    let ceremony = &pending["ceremony"];
    session.out.heading(title(&ceremony["kind"]))?;
    session.out.line(&explain(pending))?;
    if let Some(plan) = plan.filter(|_| ceremony["kind"] == "recover") {
        recover::show(session, plan)?;
    }
    if !ceremony["id"].is_null() {
        let text = fingerprint(ceremony);
        session
            .out
            .line(&format!("Fingerprint of this ceremony: {text}"))?;
    }
    session.out.line(
        "Compare the fingerprints with another key holder, for example by phone. If they differ, stop.\n",
    )
}

/// Whether the node that answered is not one of those that wait for shares, so that it does not know who has given one.
fn lacks_participants(state: &Json, pending: &Json) -> bool {
    pending["ceremony"]["kind"] == "unseal" && state["sealed"] == false
}

/// A node that waits for shares, and what it says, if the node that answered is not one.
async fn sealed_node(
    session: &Session,
    state: &Json,
    kind: Option<&str>,
) -> Option<(Session, Json)> {
    let pending = choose(state, kind).ok()??;
    // A recovery needs all nodes.
    if !lacks_participants(state, pending) || state["has_leader"] != true {
        return None;
    }
    for node in session.at_each_address().ok()? {
        let Ok(answer) = node.client.call(Request::get(STATE)).await else {
            continue;
        };
        let seen = answer.body.unwrap_or_default();
        if seen["sealed"] == true {
            return Some((node, seen));
        }
    }
    None
}

/// A recovery that a key holder has approved. Only the node with the most complete log knows of it.
async fn started_recovery(session: &Session, state: &Json) -> Option<(Client, Json)> {
    if state["has_leader"] == json!(true) {
        return None;
    }
    let found = recover::find_plan(session, false).await.ok()?;
    let approvals = found.1["approvals"].as_u64();
    (approvals > Some(0)).then_some(found)
}

fn describe_recovery(plan: &Json) -> Json {
    json!({
        "ceremony": { "kind": "recover", "id": plan["plan"] },
        "required": plan["required"],
        "approvals": plan["approvals"],
    })
}

fn show_cluster(session: &Session, state: &Json, sets: &Json) -> Result<(), Failure> {
    let name = plain_text(&state["cluster_name"]);
    let id = plain_text(&state["cluster_id"]);
    let active = read_set(sets, "active");
    let fingerprint = active.map(|set| grouped(&hex::encode(set.fingerprint())));
    session.out.line(&format!(
        "Cluster {name} ({id})\nFingerprint of its key shares: {}\n",
        fingerprint.unwrap_or_default()
    ))
}

fn choose<'a>(state: &'a Json, kind: Option<&str>) -> Result<Option<&'a Json>, Failure> {
    let pending = elements(&state["pending"]);
    let is_asked = |one: &&Json| kind.is_none_or(|kind| one["ceremony"]["kind"] == kind);
    let found: Vec<&Json> = pending.iter().filter(is_asked).collect();
    match (found.as_slice(), kind) {
        ([], None) => Ok(None),
        ([], Some(_)) => Err(Failure::local("no ceremony of this kind is pending")),
        ([one], _) => Ok(Some(one)),
        (several, _) => {
            let kinds = several.iter().map(|one| {
                let kind = &one["ceremony"]["kind"];
                format!(
                    "\n  holdfast ceremony join --kind {}: {}",
                    plain_text(kind),
                    title(kind)
                )
            });
            Err(Failure::local(format!(
                "several ceremonies are pending; choose one:{}",
                kinds.collect::<String>()
            )))
        }
    }
}
