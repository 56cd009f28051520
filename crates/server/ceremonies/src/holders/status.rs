//! What a named key holder is shown.

use super::custody::Roster;
use super::nomination::NewHolders;
use super::relay::CeremonyHost;
use crate::outcomes::CeremonyOutcome;
use crate::progress::pending;
use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_barrier::{FormatGate, SealConfig, ShareSeal};
use holdfast_contract::Refusal;
use holdfast_types::rfc3339;
use serde_json::{Value as Json, json};

/// `sys/ceremonies` with names, and with what is encrypted to this key.
pub(super) async fn status(host: &dyn CeremonyHost, recipient: &str) -> Result<Json, Refusal> {
    let mut status = pending(host).await?;
    let roster = Roster::local(host.core())?;
    let last_seal = host.core().barrier.last_seal().map_err(|why| host.core().fault(&why))?;
    let format = host
        .core()
        .barrier
        .replica()
        .view()
        .and_then(|view| view.format())
        .map_err(|why| host.core().fault(&why))?;
    let plan = status["recovery"].clone();
    let open = status["pending"].as_array_mut().expect("it is a list");
    if !plan.is_null() {
        open.push(json!({
            "ceremony": { "kind": "recover", "id": plan["plan"] },
            "required": plan["required"],
            "approvals": plan["approvals"],
            "participants": plan["participants"],
            "all_participants": plan["all_participants"],
        }));
    }
    for one in open {
        if one["ceremony"]["kind"] == "unseal" {
            // An approval from before an emergency seal must not undo it.
            one["ceremony"]["last_seal"] = last_seal.into();
            // Behind a load balancer, a node of an earlier release may get the approval.
            for name in ["nodes", "cause", "sealed_at"]
                .into_iter()
                .filter(|_| FormatGate::HOLDER_PROPOSALS.is_open_at(format))
            {
                one["ceremony"][name] = one[name].clone();
            }
        }
        add_names(&roster, recipient, one);
    }
    if status["sealed"] == false {
        let outcomes = CeremonyOutcome::latest(&mut host.core().begin_local()?)?;
        status["outcomes"] = outcomes.iter().map(|one| one.shown(true)).collect();
    }
    let shares = roster.config.held_with(recipient).map(|(seal, holder, key)| {
        let is_active = seal.shares == roster.config.active.shares;
        json!({
            "set": if is_active { "active" } else { "next" },
            "set_id": hex::encode(seal.shares.set_id()),
            "share": holder.share,
            "encrypted": BASE64_STANDARD.encode(&key.encrypted),
        })
    });
    status["shares"] = shares.collect();
    status["holders"] = roster.shown();
    let mut tokens = roster.custody.iter().flat_map(|custody| &custody.tokens);
    let token = tokens.find(|one| one.recipient == recipient && one.expires_ms > roster.now_ms);
    status["root_token"] = json!(token.map(|token| json!({
        "id": token.id,
        "encrypted": BASE64_STANDARD.encode(&token.encrypted),
        "expires": rfc3339(roster.calendar.date(token.expires_ms)),
    })));
    Ok(status)
}

/// Shows the progress of the holder's set that lacks the fewest shares. In a tie that is the new one, so that nobody is told
/// to call a holder who is being removed.
fn show_own_set<'a>(config: &'a SealConfig, key: &str, pending: &mut Json) -> &'a ShareSeal {
    let Some(next) = &config.next else {
        return &config.active;
    };
    if pending["ceremony"]["kind"] == "verify-shares" {
        return next;
    }
    let all = pending["all_participants"]
        .as_array()
        .or(pending["participants"].as_array())
        .cloned()
        .unwrap_or_default();
    let given = |seal: &ShareSeal| -> Vec<&Json> {
        all.iter().filter(|one| one["set_id"] == hex::encode(seal.shares.set_id())).collect()
    };
    let own = config
        .held_with(key)
        .map(|(seal, ..)| seal)
        .min_by_key(|seal| {
            (
                usize::from(seal.shares.threshold()).saturating_sub(given(seal).len()),
                seal.shares != next.shares,
            )
        })
        .unwrap_or(next);
    pending["participants"] = json!(given(own));
    pending["required"] = own.shares.threshold().into();
    own
}

fn add_names(roster: &Roster, key: &str, pending: &mut Json) {
    let config = &roster.config;
    let seal = show_own_set(config, key, pending);
    pending["set_id"] = hex::encode(seal.shares.set_id()).into();
    pending["set"] = if seal.shares == config.active.shares { "active" } else { "next" }.into();
    if let Some(open) = roster.open.iter().find(|open| pending["ceremony"]["id"] == open.nonce()) {
        pending["proposed_by"] = json!(open.proposer.as_ref().map(|holder| &holder.name));
        pending["own"] =
            config.held_with(key).any(|(_, holder, _)| open.is_proposal_of(holder)).into();
        if let Ok(proposed) = NewHolders::parse(&open.holders) {
            proposed.show(pending, "proposed");
        }
    }
    let mut waiting = Vec::new();
    for holder in &seal.holders {
        let mut given = pending["participants"].as_array_mut().into_iter().flatten();
        match given.find(|one| one["share"] == holder.share) {
            Some(one) => one["name"] = holder.name.as_str().into(),
            None => waiting.push(&holder.name),
        }
    }
    pending["waiting_for"] = json!(waiting);
    let recipient = pending["ceremony"]["recipient"].as_str().unwrap_or_default();
    let name = json!(config.held_with(recipient).next().map(|(_, holder, _)| &holder.name));
    pending["recipient_name"] = name;
}
