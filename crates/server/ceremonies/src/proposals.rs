//! Who may start and cancel a ceremony.
//!
//! No single key of a named holder can obstruct a threshold: it withdraws only its own approval, or its own proposal before
//! that is approved. Anything more takes `sudo`. With unnamed shares, one share cancels as in Vault.

use crate::actions::{commit_ceremony, not_contributed};
use crate::transcripts::{describe, describe_verification};
use crate::unseal::refused_share;
use holdfast_barrier::{
    Ceremony, CeremonyKind, Completed, FormatGate, KeyHolder, Participant, Task, Txn, TxnError,
    Verification, discard_next_shares,
};
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_core::Core;
use holdfast_core::request::{Request, authenticate};
use serde_json::{Value as Json, json};
use std::sync::Arc;

const UNKNOWN_NONCE: &str =
    "the nonce was not that of a pending ceremony; without named key holders, it need not be";

/// Whether the rules for named holders apply to the active set.
pub(crate) fn has_proposals(txn: &mut Txn) -> Result<bool, TxnError> {
    Ok(txn.supports(FormatGate::HOLDER_PROPOSALS)?
        && !txn.trusted_seal_config()?.active.holders.is_empty())
}

/// Who has passed `Guard::KeyHolder`: a share, or otherwise a token with `sudo`.
#[derive(Default)]
pub(crate) struct CeremonyActor {
    share: Option<Participant>,
    holder: Option<KeyHolder>,
    operator: Option<String>,
    /// Whether the rules for named holders apply.
    pub(crate) has_proposals: bool,
}

impl CeremonyActor {
    pub(crate) fn of(
        core: &Core,
        txn: &mut Txn,
        fields: &Fields,
        request: &Request,
    ) -> Result<Self, Refusal> {
        let mut actor = Self { has_proposals: has_proposals(txn)?, ..Self::default() };
        match fields
            .text("key")
            .filter(|key| !key.is_empty())
            .map(|key| core.barrier.participant_of(key))
        {
            Some(Ok(share)) => {
                if txn.supports(FormatGate::HOLDER_PROPOSALS)? {
                    let custody = txn.custody()?;
                    actor.holder = share
                        .set
                        .and_then(|set| Some(custody.of(set, share.share)?.holder.clone()?.0));
                }
                actor.has_proposals |= actor.holder.is_some();
                // Ending a ceremony is no proof of custody.
                actor.share = Some(Participant { custody_key: None, ..share });
            }
            // It may have been retired since the guard accepted it, and must not count as `sudo` then.
            Some(Err(why)) if actor.has_proposals => return Err(refused_share(core, why)),
            _ => {
                actor.operator = authenticate(&mut core.begin_local()?, request)
                    .ok()
                    .map(|caller| caller.display_name)
            }
        }
        Ok(actor)
    }

    const fn is_single_key(&self) -> bool {
        self.has_proposals && self.share.is_some()
    }

    pub(crate) fn check_may_undo_others(&self) -> Result<(), Refusal> {
        if self.is_single_key() {
            let text = "a named key holder can withdraw only their own approval, or their own proposal until it is approved. Anything else takes a token with sudo on this path and no share; a threshold of holders can also approve another rekey";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        Ok(())
    }

    /// Fails if cancelling a proposal would be a veto: a key could propose its own removal, and discard the approvals of
    /// those who join it.
    fn check_not_a_veto(&self, core: &Core, txn: &mut Txn, own: &Ceremony) -> Result<(), Refusal> {
        let (Some(holder), Task::Rekey(new)) = (&self.holder, &own.task) else {
            return Ok(());
        };
        let custody = txn.custody()?;
        let is_of_another = |one: &Participant| {
            let known = one.set.and_then(|set| custody.of(set, one.share)?.holder.as_ref());
            known.is_none_or(|(other, _)| !own.is_proposal_of(other))
        };
        if !new.fingerprints.contains(&holder.fingerprint)
            && core.barrier.ceremony_participants(own).iter().any(is_of_another)
        {
            let text = "this rekey removes your keys, and another holder has approved it, so only a token with sudo can cancel it. You can still withdraw your approval";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        Ok(())
    }

    pub(crate) fn start(self, txn: &mut Txn, ceremony: Ceremony) -> Result<Ceremony, Refusal> {
        let ceremony = Ceremony { proposer: self.holder, ..ceremony };
        if ceremony.in_same_record(txn)?.is_some() {
            let text = match ceremony.proposer {
                Some(_) => {
                    "your earlier proposal is already in progress; cancel it first, or ask an operator"
                }
                None => "it is already in progress; submit shares, or cancel it first",
            };
            return Err(Refusal::Invalid(text.to_owned()));
        }
        ceremony.store(txn)?;
        Ok(ceremony)
    }

    /// Writes the transcript of a ceremony that has not completed.
    pub(crate) fn record_end(
        &self,
        txn: &mut Txn,
        ceremony: &Json,
        outcome: &str,
    ) -> Result<(), TxnError> {
        txn.key_admin().record_ceremony(Completed {
            ceremony: json!({ "kind": "cancel", "cancelled": ceremony }).to_string(),
            result: json!({ "outcome": outcome, "by": self.operator }).to_string(),
            required: self.share.is_some().into(),
            participants: self.share.into_iter().collect(),
        })
    }
}

/// Ends the open ceremonies that a rekey has outdated.
pub(crate) fn supersede(
    txn: &mut Txn,
    is_outdated: impl Fn(&Ceremony) -> bool,
) -> Result<(), TxnError> {
    for kind in CeremonyKind::ALL {
        for open in Ceremony::open(txn, kind)? {
            if is_outdated(&open) && open.end(txn)? {
                CeremonyActor::default().record_end(txn, &describe(&open), "superseded")?;
            }
        }
    }
    Ok(())
}

/// Cancels the open ceremonies of a kind, or if there is no such rekey, the verification.
pub(crate) async fn cancel(
    core: &Core,
    kind: CeremonyKind,
    fields: &Fields,
    request: &Request,
) -> Result<Reply, Refusal> {
    let nonce = fields.text("nonce").filter(|nonce| !nonce.is_empty());
    let mut warning = None;
    commit_ceremony(core, |txn| {
        let actor = CeremonyActor::of(core, txn, fields, request)?;
        let mut open = Ceremony::open(txn, kind)?;
        let mut verification =
            Verification::find(txn)?.filter(|one| one.required && kind == CeremonyKind::Rekey);
        if let Some(nonce) = nonce {
            if open
                .iter()
                .map(|one| one.nonce())
                .chain(verification.iter().map(|one| one.nonce()))
                .any(|id| id == nonce)
            {
                open.retain(|one| one.nonce() == nonce);
                verification.take_if(|one| one.nonce() != nonce);
            } else if actor.has_proposals {
                return Err(Refusal::field(
                    "nonce",
                    "is not that of a pending ceremony, so nothing was cancelled",
                ));
            } else {
                warning = Some(UNKNOWN_NONCE);
            }
        }
        let pending = open.len() + usize::from(verification.is_some());
        open.retain(|one| {
            !actor.is_single_key()
                || actor.holder.as_ref().is_some_and(|holder| one.is_proposal_of(holder))
        });
        for one in &open {
            actor.check_not_a_veto(core, txn, one)?;
            one.end(txn)?;
            actor.record_end(txn, &describe(one), "cancelled")?;
        }
        if open.is_empty() && pending > 0 {
            actor.check_may_undo_others()?;
            if let Some(one) = verification {
                discard_next_shares(&mut txn.key_admin())?;
                actor.record_end(txn, &describe_verification(&one), "cancelled")?;
            }
        } else if pending > open.len() {
            warning = Some("other ceremonies are still pending; sys/ceremonies lists them");
        }
        Ok(())
    })
    .await?;
    Ok(warning.into_iter().fold(Reply::none(), Reply::warn))
}

/// Takes the share in `key` out of a ceremony.
pub(crate) async fn withdraw(
    core: &Core,
    kind: CeremonyKind,
    fields: &Fields,
) -> Result<Reply, Refusal> {
    let [nonce, share] = ["nonce", "key"].map(|name| fields.text(name).unwrap_or_default());
    let nodes = core
        .barrier
        .withdraw(kind, nonce, share)
        .await
        .map_err(|why| not_contributed(core, why))?;
    let unreached = nodes.iter().filter_map(|one| {
        Some(json!({ "node_id": one.node.0, "error": one.state.as_ref().err()? }))
    });
    Ok(Reply::bare(json!({ "withdrawn": true, "nodes": unreached.collect::<Json>() })))
}

/// The ceremony in Vault's status. Clients send shares to its nonce, so a holder's proposal is shown only if nothing else is pending.
pub(crate) fn in_status(open: &[Arc<Ceremony>], is_verifying: bool) -> Option<&Ceremony> {
    let found = open.iter().find(|one| one.proposer.is_none());
    found.or(open.first().filter(|_| open.len() == 1 && !is_verifying)).map(AsRef::as_ref)
}

/// Adds the other open proposals to a status. Several are shown as started, without a nonce.
pub(crate) fn with_others(mut status: Json, open: &[Arc<Ceremony>]) -> Json {
    if !open.is_empty() && status["started"] == false {
        status["started"] = true.into();
    }
    status
}
