//! A named key holder starts, approves or cancels a ceremony with `--key`.

use super::channel::HolderChannel;
use super::consent::TypedFlags;
use super::describe::{fingerprint, proposed_names};
use super::follow::{follow, show_participants};
use super::holders::Holders;
use super::join::{NOTHING, choose, introduce, offer_recovery, show_cluster};
use super::link;
use crate::cmd::operator::{generate_root, recover, rekey, unseal};
use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, plain_text};
use crate::response::elements;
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

/// What a holder's command asks for.
#[derive(Default)]
pub(crate) struct HolderIntent<'a> {
    pub(crate) kind: Option<&'a str>,
    pub(crate) typed: TypedFlags,
    /// The ceremony to start if none of this kind is pending, and the parameters of that request.
    pub(crate) start: Option<(Json, Json)>,
    pub(crate) cancels: bool,
    pub(crate) follows: bool,
    pub(crate) yes: bool,
}

impl KeyFlags {
    pub(crate) fn intent<'a>(&self, kind: Option<&'a str>, cancels: bool) -> HolderIntent<'a> {
        HolderIntent {
            kind,
            cancels,
            yes: self.yes,
            ..HolderIntent::default()
        }
    }
}

impl HolderIntent<'_> {
    pub(crate) async fn run(self, mut channel: HolderChannel<'_>) -> Result<(), Failure> {
        let (session, mut state) = (channel.session, channel.status.clone());
        offer_recovery(&mut state, &channel.status["recovery"], self.kind);
        let (action, mut pending, parameters) = match (choose(&state, self.kind), &self.start) {
            (Ok(Some(one)), _) if self.cancels => ("cancel", one.clone(), None),
            (Ok(Some(one)), _) => ("approve", one.clone(), None),
            (_, Some((plan, body))) if !self.cancels => ("start", plan.clone(), Some(body)),
            // Like a share, a key that comes too late is no error.
            _ if self.kind == Some("unseal") => {
                return unseal::show(session, &session.get("sys/seal-status").await?).await;
            }
            (Err(failure), _) => return Err(failure),
            _ if state["root_token"].is_object() => {
                return session.out.done(generate_root::COLLECT);
            }
            _ => return session.out.done(NOTHING),
        };
        if action != "start" {
            pending["names"] = proposed_names(&state["holders"]["proposed"]);
        }
        pending["current"] = state["holders"]["holders"].clone();
        let kind = plain_text(&pending["ceremony"]["kind"]);
        let (sets, list): (&[&str], _) = match kind == "verify-shares" {
            true if self.cancels => (&["active", "next"], "next"),
            true => (&["next"], "next"),
            false => (&["active", "next"], "holders"),
        };
        let names = Holders::read(&state["holders"][list]);
        if !session.out.is_json() {
            show_cluster(session, &state, &session.get("sys/share-set").await?)?;
            introduce(session, &pending, Some(&state["recovery"]))?;
            show_participants(session, &pending, &names)?;
        } else if !self.yes {
            return Err(Failure::local(
                "--json does not show the ceremony: pass --yes",
            ));
        }
        self.typed.check(&pending)?;
        let share = channel.share(sets)?.0.to_hex();
        let you = one_line(&plain_text(&state["you"]["name"]));
        input::confirm(&format!("{you}, do you {action} this ceremony?"), self.yes)?;
        let seen = fingerprint(&pending["ceremony"]).replace(' ', "");
        let request = |_: &Json| match parameters {
            Some(all) => {
                json!({ "action": action, "kind": kind, "share": *share, "parameters": all })
            }
            None => json!({ "action": action, "kind": kind, "share": *share, "fingerprint": seen }),
        };
        let result = channel.send(request).await?;
        drop(share);
        match kind.as_str() {
            _ if self.cancels => return session.out.done("Canceled."),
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
        let pending = choose(&channel.status, Some("generate-root")).unwrap_or_default();
        if let Some(pending) = pending {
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
