//! A named key holder starts, approves or cancels a ceremony with `--key`.

use super::channel::HolderChannel;
use super::consent::TypedFlags;
use super::describe::{fingerprint, proposed_names, show_outcomes};
use super::follow::{follow, show_participants};
use super::holders::Holders;
use super::join::{NOTHING, choose, introduce, of_kind, offer_recovery, show_cluster};
use super::link;
use crate::cmd::operator::{generate_root, recover, rekey, unseal};
use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::elements;
use crate::session::Session;
use clap::Args;
use serde_json::{Value as Json, json};
use std::path::PathBuf;

#[derive(Args, Default, PartialEq)]
pub(crate) struct KeyFlags {
    /// Private key file of a named key holder, in place of a share.
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// Skip the confirmation prompt.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum HolderVerb {
    /// Approve, or start if nothing is pending.
    #[default]
    Approve,
    /// Start even if the proposals of others are pending.
    Start,
    Cancel,
    Withdraw,
}

/// What a holder's command asks for.
#[derive(Default)]
pub(crate) struct HolderIntent<'a> {
    pub(crate) kind: Option<&'a str>,
    pub(crate) typed: TypedFlags,
    /// The ceremony to start if none of this kind is pending, and the parameters of that request.
    pub(crate) start: Option<(Json, Json)>,
    pub(crate) verb: HolderVerb,
    pub(crate) follows: bool,
    pub(crate) yes: bool,
}

impl KeyFlags {
    pub(crate) fn intent<'a>(&self, kind: Option<&'a str>, cancels: bool) -> HolderIntent<'a> {
        HolderIntent {
            kind,
            verb: if cancels { HolderVerb::Cancel } else { HolderVerb::Approve },
            yes: self.yes,
            ..HolderIntent::default()
        }
    }
}

impl HolderIntent<'_> {
    /// The action and its ceremony; `None` if there is nothing to do.
    fn select(&self, state: &Json) -> Result<Option<(&'static str, Json)>, Failure> {
        let mut found = of_kind(state, self.kind);
        let starts = match self.verb {
            HolderVerb::Approve => found.is_empty() || self.typed.is_new_proposal(state, &found),
            verb => verb == HolderVerb::Start,
        };
        if let Some((plan, _)) = self.start.as_ref().filter(|_| starts) {
            return Ok(Some(("start", plan.clone())));
        }
        if self.verb == HolderVerb::Cancel
            && found.iter().any(|one| one["own"] == true && self.typed.check(one).is_ok())
        {
            found.retain(|one| one["own"] == true);
        }
        let Some(mut pending) = self.typed.pick(found)?.cloned() else {
            return Ok(None);
        };
        pending["names"] =
            proposed_names(pending.get("proposed").unwrap_or(&state["holders"]["proposed"]));
        let action = match self.verb {
            HolderVerb::Cancel if pending["ceremony"]["cause"].is_string() => "withdraw",
            HolderVerb::Cancel => "cancel",
            HolderVerb::Withdraw => "withdraw",
            HolderVerb::Approve | HolderVerb::Start => "approve",
        };
        Ok(Some((action, pending)))
    }

    async fn show_idle(&self, session: &Session, state: &Json) -> Result<(), Failure> {
        // Like a share, a key that comes too late is no error.
        if self.kind == Some("unseal") {
            return unseal::show(session, &session.get("sys/seal-status").await?).await;
        }
        show_outcomes(session, state)?;
        choose(state, self.kind, &self.typed)?;
        session.out.done(if state["root_token"].is_object() {
            generate_root::COLLECT
        } else {
            NOTHING
        })
    }

    pub(crate) async fn run(self, mut channel: HolderChannel<'_>) -> Result<(), Failure> {
        let (session, mut state) = (channel.session, channel.status.clone());
        offer_recovery(&mut state, &channel.status["recovery"], self.kind);
        let Some((action, mut pending)) = self.select(&state)? else {
            return self.show_idle(session, &state).await;
        };
        pending["current"] = state["holders"]["holders"].clone();
        pending["next"] = state["holders"]["next"].clone();
        let kind = plain_text(&pending["ceremony"]["kind"]);
        let is_next = kind == "verify-shares" || pending["set"] == "next";
        let names = Holders::read(&state["holders"][if is_next { "next" } else { "holders" }]);
        if !session.out.is_json() {
            show_cluster(session, &state, &session.get("sys/share-set").await?)?;
            show_outcomes(session, &state)?;
            introduce(session, &pending, Some(&state["recovery"]))?;
            show_participants(session, &pending, &names)?;
        } else if !self.yes {
            return Err(Failure::local("--json does not show the ceremony: pass --yes"));
        }
        self.typed.check(&pending)?;
        let shares = channel.shares(kind == "verify-shares" && action == "approve")?;
        let you = one_line(&plain_text(&state["you"]["name"]));
        let verb = action.replace("withdraw", "withdraw your approval of");
        input::confirm(&format!("{you}, do you {verb} this ceremony?"), self.yes)?;
        let mut request = json!({ "action": action, "kind": kind });
        match &self.start {
            Some((_, parameters)) if action == "start" => {
                request["parameters"] = parameters.clone()
            }
            _ => request["fingerprint"] = fingerprint(&pending["ceremony"]).replace(' ', "").into(),
        }
        if let Some(nodes) = pending["ceremony"].get("nodes") {
            request["nodes"] = nodes.clone();
        }
        let result = channel.act(request, &shares).await?;
        drop(shares);
        match kind.as_str() {
            _ if action == "withdraw" => return show_withdrawal(session, &pending, &you, &result),
            _ if action == "cancel" => return session.out.done("Canceled."),
            "generate-root" => return self.collect(channel, &result, &names).await,
            "unseal" => unseal::show(session, &result).await?,
            "recover" => recover::show_approval(session, &state["recovery"], &result)?,
            "rekey" => rekey::show(session, &result).await?,
            _ => rekey::show_verification(session, &result)?,
        }
        let is_sealed = |node: &Json| node["sealed"] == true;
        let waits = [&result["complete"], &result["recovered"]].contains(&&json!(false));
        if waits || kind == "rekey" || elements(&result["nodes"]).iter().any(is_sealed) {
            link::offer(session, &kind).await;
        }
        if self.follows && !session.out.is_json() && result["recovered"] != true {
            follow(session, &pending, &names).await?;
        }
        Ok(())
    }

    /// Shows the progress of a root token generation, and the token if it is for this key.
    async fn collect(
        self,
        mut channel: HolderChannel<'_>,
        result: &Json,
        names: &Holders,
    ) -> Result<(), Failure> {
        let session = channel.session;
        let mut pending = elements(&channel.status["pending"]).iter();
        if let Some(pending) = pending.find(|one| one["ceremony"]["id"] == result["nonce"]) {
            link::identify(session, &result["nonce"]).await;
            link::offer(session, "").await;
            let is_own = pending["recipient_name"] == channel.status["you"]["name"];
            // `operator generate-root` waits only for the holder's own token.
            if self.follows && (is_own || self.start.is_none() && !session.out.is_json()) {
                follow(session, pending, names).await?;
                if !is_own {
                    return Ok(());
                }
                return channel.await_token(&result["nonce"]).await;
            }
        } else if channel.status["root_token"]["id"] == result["nonce"] {
            return channel.show_token();
        }
        generate_root::show(session, result)
    }
}

fn show_withdrawal(
    session: &Session,
    pending: &Json,
    you: &str,
    result: &Json,
) -> Result<(), Failure> {
    if session.out.is_json() {
        return session.out.json(result);
    }
    if elements(&pending["waiting_for"]).iter().any(|name| name == you) {
        print_stderr("warning: this node had no approval of yours for this ceremony");
    }
    for node in elements(&result["nodes"]).iter().filter(|node| node["error"].is_string()) {
        print_stderr(&format!(
            "warning: node {} did not answer, and may still count your approval; repeat this later",
            node["node_id"]
        ));
    }
    session.out.done(
        "Your approval is withdrawn. The ceremony stays pending, with the approvals of the others.",
    )
}
