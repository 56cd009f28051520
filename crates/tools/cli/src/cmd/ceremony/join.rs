//! `holdfast ceremony join`.

use super::channel::HolderChannel;
use super::check::{read_set, set_of};
use super::consent::TypedFlags;
use super::describe::{explain, fingerprint, grouped, show_outcomes, title};
use super::follow::{follow, show_participants};
use super::holders::holders;
use super::link;
use super::named_holder::{HolderVerb, KeyFlags};
use crate::cmd::operator::{generate_root, recover, rekey, unseal};
use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, plain_text};
use crate::response::{elements, typed};
use crate::session::Session;
use clap::Args;
use holdfast_wire::CeremonyOverview;
use serde_json::{Value as Json, json};
use std::path::Path;

/// What waits for key holders. Anyone may ask for it.
pub(crate) const STATE: &str = "sys/ceremonies";
pub(super) const KINDS: [&str; 5] =
    ["unseal", "rekey", "verify-shares", "generate-root", "recover"];
pub(super) const NOTHING: &str = "No ceremony is pending. Start one with `holdfast operator rekey` or `holdfast operator generate-root`.";

/// Take part in the pending ceremony.
///
/// Shows what the ceremony will do, who has taken part, and fingerprints to compare with the other
/// holders. Then prompts for your share, or with --key for confirmation, and follows the progress.
/// With --json, only prints the pending ceremonies, unless you pass --key and --yes.
#[derive(Args)]
pub(super) struct Join {
    /// Key share, or `-` for standard input. Prompted for if omitted.
    #[arg(conflicts_with_all = ["key", "withdraw"])]
    pub(super) share: Option<String>,
    #[command(flatten)]
    pub(super) flags: JoinFlags,
}

#[derive(Args, Default, PartialEq)]
pub(super) struct JoinFlags {
    /// Ceremony to join if several are pending. `recover` also starts a recovery.
    #[arg(long, value_parser = KINDS)]
    kind: Option<String>,
    /// ID of the ceremony to join if several of a kind are pending.
    #[arg(long, value_name = "NONCE")]
    nonce: Option<String>,
    /// Take your approval back.
    #[arg(long, requires = "key")]
    withdraw: bool,
    #[command(flatten)]
    holder: KeyFlags,
    /// Exit after your part, without waiting for the other key holders.
    #[arg(long)]
    no_wait: bool,
}

impl JoinFlags {
    pub(super) async fn run(self, session: &Session, given: Option<&str>) -> Result<(), Failure> {
        let kind = self.kind.as_deref();
        let flags = TypedFlags::default().with("--nonce", "id", self.nonce.clone());
        if let Some(key) = &self.holder.key {
            return self.run_with_key(session, key, flags).await;
        }
        let mut state = session.get(STATE).await?;
        let facts: CeremonyOverview = typed(STATE, &state)?;
        let recovery = match facts.has_leader {
            true => None,
            false => recover::find_plan(session, false).await.ok(),
        };
        let plan = recovery.as_ref().map(|(_, plan)| plan);
        offer_recovery(&mut state, plan.unwrap_or(&Json::Null), kind);
        if session.out.is_json() {
            return session.out.json(&state);
        }
        if !facts.initialized {
            let text = "The cluster is not initialized: run `holdfast operator init`.";
            return session.out.line(text);
        }
        let sets = session.get("sys/share-set").await?;
        show_cluster(session, &state, &sets)?;
        show_outcomes(session, &state)?;
        let Some(pending) = choose(&state, kind, &flags)? else {
            return session.out.line(NOTHING);
        };
        let ceremony = &pending["ceremony"];
        introduce(session, pending, plan)?;
        flags.check(pending)?;
        let mut names = holders(session, pending, &sets, None).await;
        // An unsealed node of an earlier release does not know who has given a share.
        if ceremony["kind"] == "unseal" && !facts.sealed && state["named"].is_null() {
            session.out.line(
                "Only sealed nodes know the unseal progress. Pass one of them in --addr to see it.",
            )?;
        } else {
            show_participants(session, pending, &names)?;
        }
        link::offer(session, &plain_text(&ceremony["kind"])).await;
        let share = input::secret(given, "Your share (hidden): ")?;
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
            ("unseal", _) => unseal::submit(session, &share).await?,
            ("generate-root", _) => generate_root::contribute(session, id, None, &share).await?,
            ("rekey", _) => rekey::contribute(session, id, &share).await?,
            ("verify-shares", _) => rekey::verify(session, id, &share).await?,
            _ => return Err(Failure::local("this ceremony needs a newer holdfast CLI")),
        }
        drop(share);
        if self.no_wait {
            return Ok(());
        }
        follow(session, pending, &names).await
    }

    /// Takes part as a named key holder, whose key replaces the typed share.
    async fn run_with_key(
        &self,
        session: &Session,
        key: &Path,
        flags: TypedFlags,
    ) -> Result<(), Failure> {
        let channel = HolderChannel::open(session, key).await?;
        if session.out.is_json() && !self.holder.yes {
            return session.out.json(&channel.status);
        }
        let mut intent = self.holder.intent(self.kind.as_deref(), false);
        (intent.follows, intent.typed) = (!self.no_wait, flags);
        if self.withdraw {
            intent.verb = HolderVerb::Withdraw;
        }
        intent.run(channel).await
    }
}

/// Refuses an earlier release, which would ignore names.
pub(crate) async fn require_names(session: &Session) -> Result<(), Failure> {
    if session.prints_curl() || session.get(STATE).await?["named"].is_boolean() {
        return Ok(());
    }
    let text = "this server has neither named key holders nor proofs of custody: upgrade it";
    Err(Failure::local(text))
}

/// Shows what will happen, and what to compare with the other holders.
pub(super) fn introduce(
    session: &Session,
    pending: &Json,
    plan: Option<&Json>,
) -> Result<(), Failure> {
    let ceremony = &pending["ceremony"];
    session.out.heading(title(&ceremony["kind"]))?;
    session.out.line(&explain(pending))?;
    if let Some(plan) = plan.filter(|_| ceremony["kind"] == "recover") {
        recover::show(session, plan)?;
    }
    if let Some(name) = pending["proposed_by"].as_str() {
        session.out.line(&one_line(&format!("Proposed by {name}.")))?;
    }
    if !ceremony["id"].is_null() || ceremony["cause"].is_string() {
        let text = fingerprint(ceremony);
        session.out.line(&format!("Fingerprint of this ceremony: {text}"))?;
    }
    session.out.line(
        "Compare the fingerprints with another key holder, for example by phone. If they differ, stop.\n",
    )
}

/// Lists a recovery as pending only if a key holder has approved it, or this one asks for it.
pub(super) fn offer_recovery(state: &mut Json, plan: &Json, kind: Option<&str>) {
    let Some(Json::Array(pending)) = state.get_mut("pending").filter(|_| plan.is_object()) else {
        return;
    };
    let named = pending.extract_if(.., |one| one["ceremony"]["kind"] == "recover").last();
    if plan["approvals"].as_u64() > Some(0) || kind == Some("recover") {
        // Nothing else can be completed without a majority.
        pending.retain(|one| one["ceremony"]["kind"] == "unseal");
        pending.push(named.unwrap_or_else(|| {
            json!({
                "ceremony": { "kind": "recover", "id": plan["plan"] }, "required": plan["required"],
                "approvals": plan["approvals"], "participants": plan["participants"],
                "all_participants": plan["all_participants"],
            })
        }));
    }
}

pub(super) fn show_cluster(session: &Session, state: &Json, sets: &Json) -> Result<(), Failure> {
    let name = one_line(&plain_text(&state["cluster_name"]));
    let id = plain_text(&state["cluster_id"]);
    if let Some(warning) = state["clock_warning"].as_str() {
        session.out.line(&one_line(warning))?;
    }
    let fingerprint = read_set(sets, "active").map(|set| grouped(&hex::encode(set.fingerprint())));
    session.out.line(&format!(
        "Cluster {name} ({id})\nFingerprint of its key shares: {}\n",
        fingerprint.unwrap_or_default()
    ))
}

/// The pending ceremonies of a kind, or of all kinds.
pub(super) fn of_kind<'a>(state: &'a Json, kind: Option<&str>) -> Vec<&'a Json> {
    elements(&state["pending"])
        .iter()
        .filter(|one| kind.is_none_or(|kind| one["ceremony"]["kind"] == kind))
        .collect()
}

pub(super) fn choose<'a>(
    state: &'a Json,
    kind: Option<&str>,
    flags: &TypedFlags,
) -> Result<Option<&'a Json>, Failure> {
    match flags.pick(of_kind(state, kind))? {
        None if kind.is_some() => Err(Failure::local("no ceremony of this kind is pending")),
        found => Ok(found),
    }
}
