//! `sys/rekey`: a quorum of key holders replaces the shares.

use crate::actions::{
    cannot_encrypt, check_open, commit_ceremony, contribute, ended, has_first_share,
};
use crate::holders::nomination::{NewHolders, intended_set};
use crate::proposals::{CeremonyActor, in_status, supersede, with_others};
use crate::recipients::{self, ShownShares};
use crate::{transcripts, unseal};
use holdfast_barrier::{
    Barrier, Ceremony, CeremonyKind, Contribution, NewShares, RekeyError, ShareBackup, ShareSeal,
    Shown, Task, Txn, Verification, create_next_shares, show_share,
};
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_core::Core;
use holdfast_core::request::Request;
use holdfast_recipients::Recipient;
use serde_json::{Value as Json, json};
use std::net::IpAddr;

const KIND: CeremonyKind = CeremonyKind::Rekey;
const UNVERIFIED: &str =
    "the new shares of the last rekey are not verified yet; verify them, or cancel it first";

pub(crate) fn rekey_status(core: &Core) -> Result<Reply, Refusal> {
    let mut txn = core.begin_local()?;
    let open = Ceremony::open(&mut txn, KIND)?;
    let verification = Verification::find(&mut txn)?;
    let shown = in_status(&open, verification.as_ref().is_some_and(|one| one.required));
    Ok(Reply::bare(with_others(shown_rekey(&core.barrier, shown, verification.as_deref()), &open)))
}

fn shown_rekey(
    barrier: &Barrier,
    open: Option<&Ceremony>,
    verification: Option<&Verification>,
) -> Json {
    let status = barrier.seal_status().ok();
    let required = status.map_or(0, |status| status.threshold);
    // Like Vault, this shows a rekey whose new shares must be verified as started.
    let verification = verification.filter(|verification| verification.required);
    let mut shown = json!({
        "nonce": "", "started": false, "t": 0, "n": 0, "progress": 0, "required": required,
        "pgp_fingerprints": null, "backup": false, "verification_required": false,
    });
    if let Some((open, new)) = open.and_then(|open| Some((open, new_shares(open)?))) {
        let (progress, required) = barrier.ceremony_progress(open).unwrap_or((0, required));
        shown["nonce"] = Json::from(open.nonce());
        shown["started"] = Json::from(true);
        shown["t"] = Json::from(new.threshold);
        shown["n"] = Json::from(new.count);
        shown["progress"] = Json::from(progress);
        shown["required"] = Json::from(required);
        shown["backup"] = Json::from(new.backup);
        shown["pgp_fingerprints"] = fingerprints(new);
        shown["verification_required"] = Json::from(new.verify);
    } else if let Some(verification) = verification {
        shown["nonce"] = Json::from(verification.nonce());
        shown["started"] = Json::from(true);
        shown["t"] = Json::from(verification.threshold);
        shown["n"] = Json::from(verification.count);
        shown["verification_required"] = Json::from(true);
        shown["verification_nonce"] = Json::from(verification.nonce());
    }
    shown
}

pub(crate) async fn start_rekey(
    core: &Core,
    fields: &Fields,
    request: &Request,
) -> Result<Reply, Refusal> {
    let has_share = has_first_share(core, fields)?;
    let mut started = None;
    commit_ceremony(core, |txn| {
        let (ceremony, actor) =
            (requested(txn, fields)?, CeremonyActor::of(core, txn, fields, request)?);
        if !actor.has_proposals && Verification::find(txn)?.is_some_and(|open| open.required) {
            return Err(Refusal::Invalid(UNVERIFIED.to_owned()));
        }
        started = Some(actor.start(txn, ceremony)?);
        Ok(())
    })
    .await?;
    tracing::warn!("rekey started");
    if has_share && let Some(started) = &started {
        return update_rekey(core, &started.nonce(), fields, request.client.ip()).await;
    }
    Ok(Reply::bare(shown_rekey(&core.barrier, started.as_ref(), None)))
}

pub(crate) async fn update_rekey(
    core: &Core,
    nonce: &str,
    fields: &Fields,
    from: Option<IpAddr>,
) -> Result<Reply, Refusal> {
    let contribution = contribute(core, KIND, nonce, fields, from).await?;
    let ceremony = &*contribution.ceremony;
    if !contribution.is_complete() {
        let shown = shown_rekey(&core.barrier, Some(ceremony), None);
        check_open(core, ceremony).await?;
        return Ok(Reply::bare(shown));
    }
    let new = new_shares(ceremony).ok_or(Refusal::Internal("ceremony of another kind"))?;
    let named = NewHolders::parse(&ceremony.holders)?;
    let (made, verification) = replace_shares(core, new, &named, &contribution).await?;
    tracing::warn!("new key shares created");
    let mut shown = json!({
        "nonce": ceremony.nonce(),
        "complete": true,
        "keys": made.hex,
        "keys_base64": made.base64,
        "pgp_fingerprints": fingerprints(new),
        "backup": new.backup,
        "verification_required": verification.required,
    });
    named.show(&mut shown, "holders");
    if verification.required {
        shown["verification_nonce"] = Json::from(verification.nonce());
    } else {
        let text =
            "the former shares stay valid until the new ones have unsealed a node or were verified";
        shown["warnings"] = json!([text]);
    }
    Ok(Reply::bare(shown))
}

async fn replace_shares(
    core: &Core,
    new: &NewShares,
    named: &NewHolders,
    contribution: &Contribution,
) -> Result<(ShownShares, Verification), Refusal> {
    let recipients = recipients::parse_all("pgp_keys", &new.recipients)?;
    let mut result = None;
    commit_ceremony(core, |txn| {
        if !contribution.conclude(txn)? {
            return Err(ended());
        }
        supersede(txn, |other| other.kind() == KIND)?;
        if let Some(unverified) = Verification::find(txn)?.filter(|open| open.required) {
            CeremonyActor::default().record_end(
                txn,
                &transcripts::describe_verification(&unverified),
                "superseded",
            )?;
        }
        let (shares, verification) = create_next_shares(&mut txn.key_admin(), new, contribution)?;
        named.enroll(txn, &shares)?;
        let made = ShownShares::new(&shares, &named.recipients(&recipients))
            .map_err(|why| cannot_encrypt("pgp_keys", why))?;
        if new.backup {
            let fingerprints = recipients.iter().map(Recipient::fingerprint);
            let shares = made.hex.iter().cloned();
            let backup = ShareBackup {
                nonce: contribution.ceremony.nonce(),
                shares: fingerprints.zip(shares).collect(),
            };
            txn.store(&ShareBackup::record(), &backup)?;
        }
        let numbers = transcripts::new_shares(&shares, &new.fingerprints, named);
        transcripts::record(txn, contribution, &numbers)?;
        result = Some((made, verification));
        Ok(())
    })
    .await?;
    result.ok_or(Refusal::Internal("no new shares"))
}

pub(crate) fn verify_status(core: &Core) -> Result<Reply, Refusal> {
    let verification = Verification::find(&mut core.begin_local()?)?.ok_or_else(no_verification)?;
    Ok(Reply::bare(shown_verification(&verification)))
}

pub(crate) async fn restart_verify(
    core: &Core,
    fields: &Fields,
    request: &Request,
) -> Result<Reply, Refusal> {
    let mut shown = Json::Null;
    commit_ceremony(core, |txn| {
        let verification = Verification::find(txn)?.ok_or_else(no_verification)?;
        let actor = CeremonyActor::of(core, txn, fields, request)?;
        actor.check_may_undo_others()?;
        actor.record_end(txn, &transcripts::describe_verification(&verification), "reset")?;
        shown = shown_verification(&verification.restart(txn)?);
        Ok(())
    })
    .await?;
    Ok(Reply::bare(shown))
}

pub(crate) async fn update_verify(core: &Core, fields: &Fields) -> Result<Reply, Refusal> {
    let share = fields.text("key").unwrap_or_default();
    // Anyone can call this, so it must not cost a quorum round without a valid share.
    core.barrier.check_share(share).map_err(|why| unseal::refused_share(core, why))?;
    let nonce = fields.text("nonce").unwrap_or_default();
    let mut shown = Json::Null;
    commit_ceremony(core, |txn| {
        let verification = Verification::find(txn)?.ok_or_else(no_verification)?;
        if !nonce.is_empty() && nonce != verification.nonce() {
            return Err(Refusal::field(
                "nonce",
                "does not match; the verification was started again",
            ));
        }
        shown = match show_share(&mut txn.key_admin(), share) {
            Ok(Shown::Active) => {
                let text = "is one of the former shares; submit one of the new shares";
                return Err(Refusal::field("key", text));
            }
            Ok(Shown::Counted(verification)) => shown_verification(&verification),
            Ok(Shown::Complete(verification)) => {
                let staying =
                    txn.trusted_seal_config()?.next.map(|next| next.holders).unwrap_or_default();
                supersede(txn, |open| {
                    open.proposer.is_some() && !staying.iter().any(|one| open.is_proposal_of(one))
                })?;
                transcripts::record_verification(txn, &verification)?;
                json!({ "nonce": verification.nonce(), "complete": true })
            }
            Err(RekeyError::Share(why)) => return Err(unseal::refused_share(core, why)),
            Err(RekeyError::Txn(why)) => return Err(why.into()),
            Err(RekeyError::NoVerification) => return Err(no_verification()),
        };
        Ok(())
    })
    .await?;
    Ok(Reply::bare(shown))
}

const fn new_shares(ceremony: &Ceremony) -> Option<&NewShares> {
    match &ceremony.task {
        Task::Rekey(new) => Some(new),
        Task::GenerateRoot { .. } => None,
    }
}

fn requested(txn: &mut Txn, fields: &Fields) -> Result<Ceremony, Refusal> {
    let named = NewHolders::of_rekey(txn, fields)?;
    let is_named = !named.0.is_empty();
    let count = named.count(fields, "secret_shares", "pgp_keys")?;
    let verify = fields.boolean("require_verification").unwrap_or(is_named);
    if is_named && !verify {
        return Err(Refusal::field("require_verification", "must be true with holders"));
    }
    let recipients = recipients::of_shares(fields, "pgp_keys", count)?;
    let backup = fields.boolean("backup") == Some(true);
    if backup && recipients.is_empty() {
        return Err(Refusal::field("backup", "is only possible with pgp_keys"));
    }
    let config = txn.trusted_seal_config()?;
    let threshold = match fields.integer("secret_threshold") {
        None if is_named => intended_set(&config).shares.threshold(),
        _ => crate::seal::count(fields, "secret_threshold")?,
    };
    holdfast_barrier::check_share_counts(count, threshold)
        .map_err(|why| Refusal::Invalid(why.to_string()))?;
    let new = NewShares {
        count,
        threshold,
        recipients: fields.texts("pgp_keys").unwrap_or_default().to_vec(),
        fingerprints: named.fingerprints(&recipients),
        backup,
        verify,
    };
    let is_same = |next: &ShareSeal| {
        (next.shares.threshold(), next.holders.len()) == (threshold, named.0.len())
            && next.holders.iter().all(|one| new.fingerprints.contains(&one.fingerprint))
    };
    // Its approval would only restart the verification.
    if is_named && config.next.as_ref().is_some_and(is_same) {
        return Err(Refusal::Invalid(UNVERIFIED.to_owned()));
    }
    Ok(Ceremony {
        holders: named.0.into_iter().map(|(_, line)| line).collect(),
        ..Ceremony::new(txn, Task::Rekey(new))
    })
}

fn fingerprints(new: &NewShares) -> Json {
    match new.fingerprints.as_slice() {
        [] => Json::Null,
        all => all.into(),
    }
}

fn no_verification() -> Refusal {
    Refusal::Invalid("no new shares wait for verification".to_owned())
}

/// The status of a verification. Every holder must show a share, so all of them are required.
fn shown_verification(verification: &Verification) -> Json {
    json!({
        "nonce": verification.nonce(),
        "started": true,
        "t": verification.count,
        "n": verification.count,
        "progress": verification.progress(),
        "complete": false,
    })
}
