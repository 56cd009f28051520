//! `sys/generate-root`: a quorum of key holders creates a root token, which expires.
//!
//! Vault's clients read the top level of the responses, and those of OpenBao `data`.

use crate::actions::{
    cannot_encrypt, check_open, commit_ceremony, contribute, ended, has_first_share,
};
use crate::proposals::{CeremonyActor, in_status, with_others};
use crate::{recipients, transcripts};
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use holdfast_access::TOKEN_LEN;
use holdfast_barrier::{
    Barrier, Ceremony, CeremonyKind, Contribution, Freshness, HolderContext, KeptToken, Task, Txn,
};
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_core::Core;
use holdfast_core::request::Request;
use holdfast_core::transactions::DEADLINE;
use holdfast_recipients::Recipient;
use serde_json::{Value as Json, json};
use std::net::IpAddr;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

const KIND: CeremonyKind = CeremonyKind::GenerateRoot;
const TTL_S_DEFAULT: u64 = 60 * 60;
/// Maximum TTL in seconds of a root token from `sys/generate-root`.
const TTL_S_MAX: u64 = 24 * 60 * 60;

pub(crate) fn root_status(core: &Core) -> Result<Reply, Refusal> {
    let open = Ceremony::open(&mut core.begin_local()?, KIND)?;
    Ok(Reply::doubled(with_others(shown_root(&core.barrier, in_status(&open, false)), &open)))
}

fn shown_root(barrier: &Barrier, open: Option<&Ceremony>) -> Json {
    let fingerprint = match open.map(|open| &open.task) {
        Some(Task::GenerateRoot { fingerprint, .. }) => fingerprint.as_str(),
        _ => "",
    };
    let progress = open.and_then(|open| barrier.ceremony_progress(open));
    let threshold = || Some(barrier.seal_status().ok()?.threshold);
    let (progress, required) = progress.unwrap_or_else(|| (0, threshold().unwrap_or_default()));
    json!({
        "nonce": open.map(Ceremony::nonce).unwrap_or_default(),
        "started": open.is_some(),
        "progress": progress,
        "required": required,
        "complete": false,
        "encoded_token": "",
        "encoded_root_token": "",
        "pgp_fingerprint": fingerprint,
        "otp": "",
        "otp_length": TOKEN_LEN,
    })
}

pub(crate) async fn start_root(
    core: &Core,
    fields: &Fields,
    request: &Request,
) -> Result<Reply, Refusal> {
    let given = fields.text("otp").unwrap_or_default();
    let recipient = fields.text("pgp_key").unwrap_or_default();
    let parsed = recipients::parse("pgp_key", recipient)?;
    let fingerprint = parsed.map(|parsed| parsed.fingerprint());
    if fingerprint.is_some() && !given.is_empty() {
        return Err(Refusal::field("otp", "is not used with pgp_key"));
    }
    if !given.is_empty() && given.len() != TOKEN_LEN {
        let what = format!("must have {TOKEN_LEN} characters");
        return Err(Refusal::field("otp", &what));
    }
    let ttl_s = fields.duration("ttl").map_or(TTL_S_DEFAULT, |ttl| ttl.as_secs());
    if !(1..=TTL_S_MAX).contains(&ttl_s) {
        return Err(Refusal::field("ttl", "must be at least 1s and at most 24h"));
    }
    let has_share = has_first_share(core, fields)?;
    let mut started = None;
    let mut made = Zeroizing::new(String::new());
    commit_ceremony(core, |txn| {
        if given.is_empty() && recipient.is_empty() {
            *made = random_text(txn);
        }
        let otp = if given.is_empty() { made.as_str() } else { given };
        let task = Task::GenerateRoot {
            otp: otp.to_owned(),
            recipient: recipient.to_owned(),
            fingerprint: fingerprint.clone().unwrap_or_default(),
            ttl_s,
        };
        let ceremony = Ceremony::new(txn, task);
        started = Some(CeremonyActor::of(core, txn, fields, request)?.start(txn, ceremony)?);
        Ok(())
    })
    .await?;
    tracing::warn!("root token generation started");
    let mut shown = if has_share && let Some(started) = &started {
        let contribution =
            contribute(core, KIND, &started.nonce(), fields, request.client.ip()).await?;
        after_root_share(core, contribution).await?
    } else {
        shown_root(&core.barrier, started.as_ref())
    };
    shown["otp"] = Json::from(made.as_str());
    Ok(Reply::doubled(shown))
}

pub(crate) async fn update_root(
    core: &Core,
    nonce: &str,
    fields: &Fields,
    from: Option<IpAddr>,
) -> Result<Reply, Refusal> {
    let otp = fields.text("otp").unwrap_or_default();
    // Only a key holder may learn whether a one-time password is right.
    if !otp.is_empty() && has_first_share(core, fields)? {
        check_otp(core, nonce, otp).await?;
    }
    let contribution = contribute(core, KIND, nonce, fields, from).await?;
    Ok(Reply::doubled(after_root_share(core, contribution).await?))
}

/// The nonce ensures that the share then goes to the ceremony that was checked.
async fn check_otp(core: &Core, nonce: &str, given: &str) -> Result<(), Refusal> {
    let mut txn = core.begin(Freshness::Linearizable, DEADLINE).await?;
    let open = Ceremony::open(&mut txn, KIND)?
        .into_iter()
        .find(|open| open.nonce() == nonce)
        .ok_or_else(|| Refusal::field("nonce", "is not that of a pending attempt"))?;
    match &open.task {
        Task::GenerateRoot { otp, .. } if otp.as_bytes().ct_eq(given.as_bytes()).into() => Ok(()),
        _ => Err(Refusal::field(
            "otp",
            "differs from that of the pending attempt, so the share was not counted",
        )),
    }
}

/// Creates the token if there are enough shares.
async fn after_root_share(core: &Core, contribution: Contribution) -> Result<Json, Refusal> {
    let ceremony = &*contribution.ceremony;
    let mut shown = shown_root(&core.barrier, Some(ceremony));
    let Task::GenerateRoot { otp, recipient, ttl_s, .. } = &ceremony.task else {
        return Err(Refusal::Internal("ceremony of another kind"));
    };
    if !contribution.is_complete() {
        check_open(core, ceremony).await?;
        return Ok(shown);
    }
    let recipient = recipients::parse("pgp_key", recipient)?;
    let mut encoded = Zeroizing::new(String::new());
    commit_ceremony(core, |txn| {
        if !contribution.conclude(txn)? {
            return Err(ended());
        }
        let token = holdfast_access::create_expiring_root_token(txn, *ttl_s)?;
        encoded = if let Some(recipient) = &recipient {
            if keep_for_holder(txn, ceremony, recipient, &token, *ttl_s)? {
                shown["kept_for_holder"] = true.into();
            }
            let encrypted = recipients::encrypt_token(recipient, &token);
            encrypted.map_err(|why| cannot_encrypt("pgp_key", why))?
        } else {
            let padded = xor(token.as_bytes(), otp.as_bytes());
            Zeroizing::new(BASE64_STANDARD_NO_PAD.encode(&*padded))
        };
        transcripts::record(txn, &contribution, &json!({}))?;
        Ok(())
    })
    .await?;
    tracing::warn!(ttl_s, "root token created by key holders");
    shown["complete"] = Json::from(true);
    shown["progress"] = Json::from(contribution.progress);
    shown["encoded_token"] = Json::from(encoded.as_str());
    shown["encoded_root_token"] = Json::from(encoded.as_str());
    Ok(shown)
}

/// If the recipient is a named holder, keeps the token for them: another holder may submit the last share.
fn keep_for_holder(
    txn: &mut Txn,
    ceremony: &Ceremony,
    to: &Recipient,
    token: &str,
    ttl_s: u64,
) -> Result<bool, Refusal> {
    let (config, recipient, id) = (txn.trusted_seal_config()?, to.fingerprint(), ceremony.nonce());
    let key = config.held_with(&recipient).next().and(to.x25519());
    let context = HolderContext::token(&config.cluster.to_string(), &id);
    let Some(encrypted) =
        key.and_then(|key| txn.encrypt_to_holder(&context, &key, token.as_bytes()))
    else {
        return Ok(false);
    };
    let expires_ms = txn.stamp_ms() + ttl_s * 1000;
    txn.key_admin().keep_token(KeptToken { recipient, id, encrypted, expires_ms })?;
    Ok(true)
}

pub(crate) fn xor(text: &[u8], pad: &[u8]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(text.iter().zip(pad).map(|(a, b)| a ^ b).collect())
}

/// Random letters and digits, as many as a token has characters.
fn random_text(txn: &Txn) -> String {
    const CHARACTERS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut text = String::with_capacity(TOKEN_LEN);
    let mut byte = [0];
    while text.len() < TOKEN_LEN {
        txn.fill_random(&mut byte);
        // 248 is a multiple of 62, so that all characters are equally likely.
        if byte[0] < 248 {
            text.push(char::from(CHARACTERS[usize::from(byte[0] % 62)]));
        }
    }
    text
}
