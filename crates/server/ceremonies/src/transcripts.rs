//! What holders are shown of a ceremony, and the transcripts of completed ones.

use crate::holders::nomination::NewHolders;
use holdfast_audit::SignedTranscripts;
use holdfast_barrier::{
    Ceremony, Completed, Contribution, Participant, SealConfig, Share, Task, Transcript, Txn,
    TxnError, Verification,
};
use holdfast_contract::{Call, Refusal, Reply, SysContext};
use holdfast_membership::members;
use holdfast_types::{Date, rfc3339};
use serde_json::{Value as Json, json};

/// Describes a ceremony with everything that the holders agree to. Holders compare a hash of this text, and its transcript
/// contains it, so it must stay the same until the ceremony ends.
pub(crate) fn describe(ceremony: &Ceremony) -> Json {
    let mut shown = match &ceremony.task {
        Task::GenerateRoot { recipient, fingerprint, ttl_s, .. } => {
            let recipient = (!recipient.is_empty()).then_some(fingerprint);
            json!({ "kind": "generate-root", "ttl": ttl_s, "recipient": recipient })
        }
        Task::Rekey(new) => json!({
            "kind": "rekey",
            "shares": new.count,
            "threshold": new.threshold,
            "recipients": new.fingerprints,
            "backup": new.backup,
            "verify": new.verify,
        }),
    };
    if !ceremony.holders.is_empty() {
        shown["named"] = true.into();
    }
    shown["id"] = Json::from(ceremony.nonce());
    shown
}

/// Describes the verification of new shares.
pub(crate) fn describe_verification(verification: &Verification) -> Json {
    json!({ "kind": "verify-shares", "shares": verification.count, "id": verification.nonce() })
}

/// The numbers of new shares and the fingerprints of their recipients.
pub(crate) fn new_shares(shares: &[Share], recipients: &[String], named: &NewHolders) -> Json {
    let shares = shares.iter().enumerate().map(|(at, share)| {
        let mut shown = json!({ "share": share.index() });
        if let Some((holder, _)) = named.0.get(at) {
            shown["name"] = holder.name.as_str().into();
        }
        if let Some(recipient) = recipients.get(at) {
            shown["recipient"] = Json::from(recipient.as_str());
        }
        shown
    });
    json!({ "new_shares": shares.collect::<Vec<_>>() })
}

/// Writes the transcript of a ceremony whose task the transaction has done.
pub(crate) fn record(
    txn: &mut Txn,
    contribution: &Contribution,
    result: &Json,
) -> Result<(), TxnError> {
    txn.key_admin().record_ceremony(Completed {
        ceremony: describe(&contribution.ceremony).to_string(),
        result: result.to_string(),
        required: contribution.threshold,
        participants: contribution.participants.clone(),
    })
}

/// Writes the transcript of a verification that has ended with this share.
pub(crate) fn record_verification(
    txn: &mut Txn,
    verification: &Verification,
) -> Result<(), TxnError> {
    txn.key_admin().record_ceremony(Completed {
        ceremony: describe_verification(verification).to_string(),
        result: json!({}).to_string(),
        required: verification.count,
        participants: verification.participants(),
    })
}

/// Participants in responses and transcripts.
pub(crate) fn shown_participants(participants: &[Participant]) -> Json {
    let shown = participants.iter().map(|participant| {
        let mut shown = json!({ "share": participant.share });
        if let Some(set) = participant.set {
            shown["set_id"] = hex::encode(set).into();
        }
        if let Some((node, time_ms)) = participant.given {
            shown["node_id"] = Json::from(node.0);
            shown["time"] = Json::from(rfc3339(Date::from_unix_ms(time_ms)));
        }
        shown
    });
    shown.collect()
}

/// The progress of the set that is nearest to its threshold, and while two are valid, the participants of both.
pub(crate) fn with_progress(mut shown: Json, config: &SealConfig, all: &[Participant]) -> Json {
    let (seal, participants) = config.nearest(all);
    shown["required"] = seal.shares.threshold().into();
    shown["participants"] = shown_participants(&participants);
    if config.next.is_some() {
        shown["all_participants"] = shown_participants(all);
    }
    shown
}

fn line(transcript: &Transcript) -> Result<String, Refusal> {
    let parse = |text: &str| {
        serde_json::from_str::<Json>(text).map_err(|_| Refusal::Internal("transcript"))
    };
    let fingerprints = |sets: &[[u8; 16]]| sets.iter().map(hex::encode).collect::<Vec<_>>();
    let mut result = parse(&transcript.result)?;
    let names = result.as_object_mut().and_then(|result| result.remove("names"));
    let mut participants = shown_participants(&transcript.participants);
    for one in participants.as_array_mut().into_iter().flatten() {
        if let Some(name) = names.as_ref().and_then(|names| names.get(one["share"].to_string())) {
            one["name"] = name.clone();
        }
    }
    let shown = json!({
        "number": transcript.number,
        "time": rfc3339(Date::from_unix_ms(transcript.time_ms)),
        "ceremony": parse(&transcript.ceremony)?,
        "result": result,
        "required": transcript.required,
        "participants": participants,
        "share_sets_before": fingerprints(&transcript.before),
        "share_sets_after": fingerprints(&transcript.after),
    });
    Ok(shown.to_string())
}

/// `sys/ceremonies/transcripts`: a signed file.
pub(crate) fn read(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let kept = ctx.txn.transcripts()?;
    let lines = kept.iter().map(line).collect::<Result<Vec<_>, _>>()?;
    let authority = members::authority(ctx.txn)?;
    let signed = SignedTranscripts::sign(
        ctx.txn.audit_key(),
        &lines,
        ctx.txn.date(ctx.stamp_ms()).unix_ms(),
        |text| authority.map(|authority| authority.sign(text)).transpose(),
    )
    .map_err(|_| Refusal::Internal("certificate authority"))?;
    Ok(Reply::json(json!({ "file": signed.file(&lines) })))
}
