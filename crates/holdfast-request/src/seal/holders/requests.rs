//! `sys/ceremonies/holder`: encrypted requests of named key holders. `docs/internals/key-holders.md` has the protocol.

use super::custody::{self, Roster};
use super::relay;
use crate::base::Base;
use crate::base::request::Request;
use crate::seal::ceremonies::{has_leader, pending, refused_share};
use crate::seal::holders::relay::CeremonyHost;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_barrier::{ChallengeError, HolderContext};
use holdfast_contract::{Fields, Operation, Refusal, Reply};
use holdfast_recipients::Recipient;
use holdfast_types::rfc3339;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a node tries to catch up before it answers from the state that it has.
const CATCH_UP: Duration = Duration::from_secs(2);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct HolderRequest {
    action: String,
    kind: String,
    fingerprint: String,
    share: String,
    parameters: Map<String, Json>,
    set_id: String,
    signature: String,
}

/// `sys/ceremonies/challenge`.
pub(crate) fn challenge(base: &Base) -> Result<Reply, Refusal> {
    let config = crate::seal::recipients::initialized(base)?;
    let issued = base.barrier.issue_challenge();
    let (challenge, key) = issued.map_err(|why| base.fault(&why))?;
    Ok(Reply::bare(json!({
        "cluster_id": config.cluster.to_string(),
        "cluster_name": config.cluster_name,
        "node_key": BASE64_STANDARD.encode(key),
        "challenge": challenge,
    })))
}

pub(super) fn check_challenge(
    base: &Base,
    challenge: &str,
    used_by: Option<u8>,
) -> Result<(), Refusal> {
    let checked = base.barrier.check_challenge(challenge, used_by);
    checked.map_err(|why| match why {
        ChallengeError::Storage(why) => base.fault(&why),
        why => Refusal::field("challenge", &why.to_string()),
    })
}

pub(super) fn decoded(field: &str, text: &str) -> Result<Vec<u8>, Refusal> {
    (BASE64_STANDARD.decode(text)).map_err(|_| Refusal::field(field, "must be base64"))
}

pub(crate) async fn answer(
    host: &dyn CeremonyHost,
    fields: &Fields,
    request: &Request,
) -> Result<Reply, Refusal> {
    let (base, text) = (host.base(), |name| fields.text(name).unwrap_or_default());
    let (challenge, recipient) = (text("challenge"), text("recipient"));
    // Anyone can call this, and parsing a PGP key is expensive.
    let is_short = recipient.len() < 100;
    let key = is_short.then(|| Recipient::parse(recipient).ok()?.x25519());
    let key =
        (key.flatten()).ok_or_else(|| Refusal::field("recipient", "must be an age recipient"))?;
    let message = decoded("message", text("message"))?;
    if let Some(reply) = relay::to_issuer(base, challenge, request).await? {
        return Ok(reply);
    }
    let roster = Roster::local(base)?;
    let cluster = roster.config.cluster.to_string();
    let context = HolderContext::request(&cluster, challenge);
    // Only the owner of a key learns whether it is a holder's.
    let opened = base
        .barrier
        .decrypt_holder_request(&context, &key, &message);
    let opened = opened.map_err(|why| Refusal::field("message", &why.to_string()))?;
    let stranger = "this key belongs to no key holder of this cluster: no rekey has added it yet, or one has replaced it";
    let (_, holder, held) = (roster.config.held_with(recipient).next())
        .ok_or_else(|| Refusal::Invalid(stranger.to_owned()))?;
    if has_leader(&base.barrier) {
        let _stale_if_failed = base.barrier.replica().read_index(CATCH_UP).await;
    }
    check_challenge(base, challenge, Some(holder.share))?;
    // The parser's error could quote a share.
    let asked: HolderRequest = serde_json::from_slice(&opened)
        .map_err(|_| Refusal::field("message", "is not a request that this node knows"))?;
    let result = match asked.action.as_str() {
        "status" => Json::Null,
        "prove" => {
            let mut own = roster.config.held_with(recipient);
            let own = own.find(|(seal, ..)| hex::encode(seal.shares.set_id()) == asked.set_id);
            let share = own.map_or(holder.share, |(_, holder, _)| holder.share);
            let by = custody::verify(base, challenge, &asked.set_id, share, &asked.signature)?;
            custody::record(base, by, recipient, &held.kind).await?;
            Json::Null
        }
        _ => use_share(host, recipient, asked, request.client.address).await?,
    };
    let mut status = status(host, recipient).await?;
    status["you"] = json!({ "name": holder.name, "kind": held.kind });
    let reply = json!({ "status": status, "result": result }).to_string();
    let context = HolderContext::reply(&cluster, challenge);
    let reply = base
        .barrier
        .encrypt_holder_reply(&context, &key, reply.as_bytes());
    let reply = reply.map_err(|_| Refusal::Internal("reply to a key holder"))?;
    Ok(Reply::bare(
        json!({ "reply": BASE64_STANDARD.encode(reply) }),
    ))
}

/// Gives the share to the route that takes plain ones, for the ceremony that the holder has seen.
async fn use_share(
    host: &dyn CeremonyHost,
    recipient: &str,
    asked: HolderRequest,
    from: Option<SocketAddr>,
) -> Result<Json, Refusal> {
    use Operation::{Delete, Write};
    let (operation, path, id_field) = match (asked.action.as_str(), asked.kind.as_str()) {
        ("approve" | "cancel", "unseal") => (Write, "sys/unseal", None),
        ("approve", "rekey") => (Write, "sys/rekey/update", Some("nonce")),
        ("approve", "verify-shares") => (Write, "sys/rekey/verify", Some("nonce")),
        ("approve", "generate-root") => (Write, "sys/generate-root/update", Some("nonce")),
        ("approve", "recover") => (Write, "sys/recover", Some("plan")),
        ("cancel", "rekey" | "verify-shares") => (Delete, "sys/rekey/init", None),
        ("cancel", "generate-root") => (Delete, "sys/generate-root/attempt", None),
        ("start", "rekey") => (Write, "sys/rekey/init", None),
        ("start", "generate-root") => (Write, "sys/generate-root/attempt", None),
        _ => return Err(Refusal::field("message", "has an unknown action or kind")),
    };
    let checked = host.base().barrier.check_share(&asked.share);
    checked.map_err(|why| refused_share(host.base(), why))?;
    let mut body = Map::new();
    if asked.action == "start" {
        body = asked.parameters;
        let has = |name| {
            body.get(name)
                .is_some_and(|given: &Json| !given.is_null() && given != "")
        };
        if asked.kind == "generate-root" && !has("otp") && !has("pgp_key") {
            body.insert("pgp_key".to_owned(), recipient.into());
        }
    } else {
        let status = status(host, recipient).await?;
        let open = status["pending"].as_array().into_iter().flatten();
        let seen = open.map(|one| &one["ceremony"]).find(|one| {
            let digest = holdfast_audit::report_digest(one.to_string().as_bytes());
            one["kind"] == asked.kind && digest[..32] == asked.fingerprint
        });
        let changed = "the ceremony that you saw has changed or ended, so your share was not used; look at it again";
        let seen = seen.ok_or_else(|| Refusal::Invalid(changed.to_owned()))?;
        body.extend(id_field.map(|field| (field.to_owned(), seen["id"].clone())));
        if asked.kind == "unseal" {
            body.insert("reset".to_owned(), (asked.action == "cancel").into());
        }
        if asked.kind == "recover" {
            body.insert("node_id".to_owned(), status["recovery"]["node_id"].clone());
        }
    }
    body.insert("key".to_owned(), asked.share.into());
    let mut result = relay::call(host, operation, path, body, from).await?;
    if result["kept_for_holder"] == true
        && let Some(result) = result.as_object_mut()
    {
        result.retain(|name, _| !name.starts_with("encoded_"));
    }
    Ok(result)
}

/// `sys/ceremonies` with names, and with what is encrypted to this key.
async fn status(host: &dyn CeremonyHost, recipient: &str) -> Result<Json, Refusal> {
    let mut status = pending(host).await?;
    let roster = Roster::local(host.base())?;
    let last_seal = host
        .base()
        .barrier
        .last_seal()
        .map_err(|why| host.base().fault(&why))?;
    let plan = status["recovery"].clone();
    let open = status["pending"].as_array_mut().expect("it is a list");
    if !plan.is_null() {
        open.push(json!({
            "ceremony": { "kind": "recover", "id": plan["plan"] },
            "required": plan["required"],
            "approvals": plan["approvals"],
            "participants": plan["participants"],
        }));
    }
    for one in open {
        if one["ceremony"]["kind"] == "unseal" {
            // An approval from before an emergency seal must not undo it.
            one["ceremony"]["last_seal"] = last_seal.into();
        }
        add_names(&roster, one);
    }
    let shares = roster
        .config
        .held_with(recipient)
        .map(|(seal, holder, key)| {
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

fn add_names(roster: &Roster, pending: &mut Json) {
    let config = &roster.config;
    let next = config.next.as_ref().filter(|next| {
        pending["ceremony"]["kind"] == "verify-shares"
            || pending["participants"][0]["set_id"] == hex::encode(next.shares.set_id())
    });
    let mut waiting = Vec::new();
    for holder in &next.unwrap_or(&config.active).holders {
        let mut given = pending["participants"].as_array_mut().into_iter().flatten();
        match given.find(|one| one["share"] == holder.share) {
            Some(one) => one["name"] = holder.name.as_str().into(),
            None => waiting.push(&holder.name),
        }
    }
    pending["waiting_for"] = json!(waiting);
    let recipient = pending["ceremony"]["recipient"]
        .as_str()
        .unwrap_or_default();
    let name = json!(
        config
            .held_with(recipient)
            .next()
            .map(|(_, holder, _)| &holder.name)
    );
    pending["recipient_name"] = name;
}
