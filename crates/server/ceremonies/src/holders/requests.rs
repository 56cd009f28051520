//! `sys/ceremonies/holder`: encrypted requests of named key holders. `docs/internals/key-holders.md` has the protocol.

use super::custody::{self, Roster};
use super::relay;
use super::status::status;
use crate::holders::relay::CeremonyHost;
use crate::progress::has_leader;
use crate::unseal::refused_share;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_barrier::{ChallengeError, HolderContext};
use holdfast_contract::{Fields, Operation, Refusal, Reply};
use holdfast_core::Core;
use holdfast_core::request::Request;
use holdfast_recipients::Recipient;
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
    /// The share of the second valid set.
    other_share: Option<String>,
    /// The nodes that an unseal showed.
    nodes: Vec<u64>,
    parameters: Map<String, Json>,
    set_id: String,
    signature: String,
}

/// `sys/ceremonies/challenge`.
pub(crate) fn challenge(core: &Core) -> Result<Reply, Refusal> {
    let config = crate::recipients::initialized(core)?;
    let (challenge, key) = core.barrier.issue_challenge().map_err(|why| core.fault(&why))?;
    Ok(Reply::bare(json!({
        "cluster_id": config.cluster.to_string(),
        "cluster_name": config.cluster_name,
        "node_key": BASE64_STANDARD.encode(key),
        "challenge": challenge,
    })))
}

pub(super) fn check_challenge(
    core: &Core,
    challenge: &str,
    used_by: Option<&str>,
) -> Result<(), Refusal> {
    let checked = core.barrier.check_challenge(challenge, used_by);
    checked.map_err(|why| match why {
        ChallengeError::Storage(why) => core.fault(&why),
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
    let (core, text) = (host.core(), |name| fields.text(name).unwrap_or_default());
    let (challenge, recipient) = (text("challenge"), text("recipient"));
    // Anyone can call this, and parsing a PGP key is expensive.
    let is_short = recipient.len() < 100;
    let key = (is_short.then(|| Recipient::parse(recipient).ok()?.x25519()).flatten())
        .ok_or_else(|| Refusal::field("recipient", "must be an age recipient"))?;
    let message = decoded("message", text("message"))?;
    if let Some(reply) = relay::to_issuer(core, challenge, request).await? {
        return Ok(reply);
    }
    let roster = Roster::local(core)?;
    let cluster = roster.config.cluster.to_string();
    let context = HolderContext::request(&cluster, challenge);
    // Only the owner of a key learns whether it is a holder's.
    let opened = core
        .barrier
        .decrypt_holder_request(&context, &key, &message)
        .map_err(|why| Refusal::field("message", &why.to_string()))?;
    let stranger = "this key belongs to no key holder of this cluster: no rekey has added it yet, or one has replaced it";
    let (_, holder, held) = (roster.config.held_with(recipient).next())
        .ok_or_else(|| Refusal::Invalid(stranger.to_owned()))?;
    if has_leader(&core.barrier) {
        let _stale_if_failed = core.barrier.replica().read_index(CATCH_UP).await;
    }
    check_challenge(core, challenge, Some(recipient))?;
    // The parser's error could quote a share.
    let asked: HolderRequest = serde_json::from_slice(&opened)
        .map_err(|_| Refusal::field("message", "is not a request that this node knows"))?;
    let result = match asked.action.as_str() {
        "status" => Json::Null,
        "prove" => {
            let own = roster
                .config
                .held_with(recipient)
                .find(|(seal, ..)| hex::encode(seal.shares.set_id()) == asked.set_id);
            let share = own.map_or(holder.share, |(_, holder, _)| holder.share);
            let by = custody::verify(core, challenge, &asked.set_id, share, &asked.signature)?;
            custody::record(core, by, recipient, &held.kind).await?;
            Json::Null
        }
        _ => use_shares(host, recipient, asked, request.client.address).await?,
    };
    let mut status = status(host, recipient).await?;
    status["you"] = json!({ "name": holder.name, "kind": held.kind });
    let reply = json!({ "status": status, "result": result }).to_string();
    let context = HolderContext::reply(&cluster, challenge);
    let reply = core
        .barrier
        .encrypt_holder_reply(&context, &key, reply.as_bytes())
        .map_err(|_| Refusal::Internal("reply to a key holder"))?;
    Ok(Reply::bare(json!({ "reply": BASE64_STANDARD.encode(reply) })))
}

/// The route that takes plain shares for an action, and its field for the ceremony's ID.
fn route(
    action: &str,
    kind: &str,
) -> Result<(Operation, &'static str, Option<&'static str>), Refusal> {
    use Operation::{Delete, Write};
    Ok(match (action, kind) {
        ("approve" | "cancel" | "withdraw", "unseal") => (Write, "sys/unseal", None),
        ("approve" | "withdraw", "rekey") => (Write, "sys/rekey/update", Some("nonce")),
        ("approve", "verify-shares") => (Write, "sys/rekey/verify", Some("nonce")),
        ("approve" | "withdraw", "generate-root") => {
            (Write, "sys/generate-root/update", Some("nonce"))
        }
        ("approve", "recover") => (Write, "sys/recover", Some("plan")),
        ("cancel", "rekey" | "verify-shares") => (Delete, "sys/rekey/init", Some("nonce")),
        ("cancel", "generate-root") => (Delete, "sys/generate-root/attempt", Some("nonce")),
        ("start", "rekey") => (Write, "sys/rekey/init", None),
        ("start", "generate-root") => (Write, "sys/generate-root/attempt", None),
        ("transcripts", "") => (Write, "sys/ceremonies/transcripts", None),
        ("withdraw", "verify-shares" | "recover") => {
            return Err(Refusal::Invalid(
                "a verification and the approval of a recovery cannot be withdrawn".to_owned(),
            ));
        }
        _ => return Err(Refusal::field("message", "has an unknown action or kind")),
    })
}

/// The fields that bind a share to the ceremony that the holder has seen.
fn bound_fields(
    status: &Json,
    asked: &HolderRequest,
    id_field: Option<&str>,
) -> Result<Map<String, Json>, Refusal> {
    let seen = status["pending"].as_array().into_iter().flatten().find_map(|one| {
        let mut ceremony = one["ceremony"].clone();
        // Nodes can differ on who is sealed. The approval covers those that the holder saw.
        if let Some(nodes) = ceremony.get_mut("nodes").filter(|_| !asked.nodes.is_empty()) {
            *nodes = json!(asked.nodes);
        }
        let digest = holdfast_audit::report_digest(ceremony.to_string().as_bytes());
        (ceremony["kind"] == asked.kind && digest[..32] == asked.fingerprint).then_some(ceremony)
    });
    let changed = "the ceremony that you saw has changed or ended, so your share was not used; look at it again";
    let seen = seen.ok_or_else(|| Refusal::Invalid(changed.to_owned()))?;
    let more = match (asked.action.as_str(), asked.kind.as_str()) {
        ("approve", "unseal") => seen.get("nodes").map(|nodes| ("nodes", nodes.clone())),
        (_, "unseal") => Some(("reset", true.into())),
        (_, "recover") => Some(("node_id", status["recovery"]["node_id"].clone())),
        ("withdraw", _) => Some(("withdraw", true.into())),
        _ => None,
    };
    let id = id_field.map(|field| (field, seen["id"].clone()));
    Ok(id.into_iter().chain(more).map(|(name, value)| (name.to_owned(), value)).collect())
}

/// Gives the holder's share of each valid set to the route that takes plain ones.
async fn use_shares(
    host: &dyn CeremonyHost,
    recipient: &str,
    asked: HolderRequest,
    from: Option<SocketAddr>,
) -> Result<Json, Refusal> {
    let (operation, mut path, id_field) = route(&asked.action, &asked.kind)?;
    for share in std::iter::once(&asked.share).chain(&asked.other_share) {
        host.core().barrier.check_share(share).map_err(|why| refused_share(host.core(), why))?;
    }
    let last_seal = host.core().barrier.last_seal();
    let mut body = match asked.action.as_str() {
        "start" | "transcripts" => asked.parameters,
        _ => bound_fields(&status(host, recipient).await?, &asked, id_field)?,
    };
    let has = |name| body.get(name).is_some_and(|given| !given.is_null() && given != "");
    if asked.action == "start" && asked.kind == "generate-root" && !has("otp") && !has("pgp_key") {
        body.insert("pgp_key".to_owned(), recipient.into());
    }
    body.insert("key".to_owned(), asked.share.into());
    let mut result = relay::call(host, operation, path, body.clone(), from).await?;
    let has_ended = operation == Operation::Delete
        || result["complete"] == true
        || result["recovered"] == true
        || host.core().barrier.last_seal() != last_seal;
    if let Some(share) = asked.other_share.filter(|_| !has_ended) {
        if asked.action == "start" {
            path = route("approve", &asked.kind)?.1;
            body = Map::from_iter([("nonce".to_owned(), result["nonce"].take())]);
        }
        body.insert("key".to_owned(), share.into());
        result = relay::call(host, operation, path, body, from).await?;
    }
    if result["kept_for_holder"] == true
        && let Some(result) = result.as_object_mut()
    {
        result.retain(|name, _| !name.starts_with("encoded_"));
    }
    Ok(result)
}
