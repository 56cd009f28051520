//! Invitations that no person creates: for the nodes of a bootstrap file, and for machines that log in.

use crate::invitations::{self, Terms};
use crate::plans::{self, Plan};
use crate::status::{CLUSTER_ACTION_TIME, member_facts};
use holdfast_bootstrap::{FormingStatus, ListedNode, NodeAddress, Stage};
use holdfast_contract::{Fields, Refusal, Reply, mounts};
use holdfast_core::Core;
use holdfast_core::forming::FounderRequest;
use holdfast_machine::{MemberChange, MemberStatus, ReplicaStatus};
use holdfast_readiness::health::{ClusterHealth, SILENT_MS};
use holdfast_types::NamespaceId;
use serde_json::{Value as Json, json};
use std::time::Duration;

/// TTL of the invitation that a machine gets by logging in.
const LOGIN_INVITATION_TTL: Duration = Duration::from_mins(15);

pub(crate) fn forming_status(core: &Core) -> Result<Reply, Refusal> {
    let config = core.barrier.config().map_err(|why| core.fault(&why))?;
    let is_restoring = core.barrier.is_restoring().map_err(|why| core.fault(&why))?;
    let stage =
        if config.is_some() || is_restoring { Stage::Initialized } else { Stage::Uninitialized };
    let status = match core.forming.desk.get() {
        Some(desk) => FormingStatus { stage, ..desk.status() },
        None => FormingStatus { stage, waits_for: None, file_hash: None, ca: None, nonce: None },
    };
    Ok(Reply::json(json!(status)))
}

pub(crate) fn receive_founder(core: &Core, fields: &Fields) -> Result<Reply, Refusal> {
    let no_folder = || Refusal::Invalid("this node has no bootstrap folder".to_owned());
    let text = |name| fields.text(name).unwrap_or_default();
    let invitation = core.forming.desk.get().ok_or_else(no_folder)?.receive(&FounderRequest {
        address: text("address"),
        certificate_request: text("certificate_request"),
        proof: text("proof"),
    })?;
    Ok(Reply::json(json!({ "token": invitation })))
}

async fn issue(core: &Core, terms: &Terms<'_>) -> Result<Json, Refusal> {
    let mut made = Json::Null;
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        made = invitations::issue(txn, terms)?;
        Ok(())
    })
    .await?;
    Ok(made)
}

/// Returns an invitation that admits only this key at the address of a listed node.
pub async fn invite_founder(
    core: &Core,
    node: &ListedNode,
    public_key: &[u8],
    tls_names: &[String],
    ttl: Duration,
) -> Result<String, Refusal> {
    let plan = Plan { standby: node.standby, replaces: None };
    let (address, public_key) = (Some(&node.address), Some(public_key));
    let made = issue(core, &Terms { ttl, plan, tls_names, address, public_key }).await?;
    Ok(made["token"].as_str().unwrap_or_default().to_owned())
}

/// `sys/cluster/invite/{address}`.
pub(crate) async fn invite_address(core: &Core, fields: &Fields) -> Result<Reply, Refusal> {
    // A policy has allowed this text, so it must be the only one for the address.
    let given = fields.text("address").unwrap_or_default();
    let address = given.parse::<NodeAddress>().ok().filter(|address| address.to_string() == given);
    let address = address.ok_or_else(|| Refusal::field("address", "must be HOST:PORT"))?;
    let replica = core.barrier.replica();
    let status = replica.status();
    let plans = plans::load(&mut core.begin_local()?)?;
    let is_there = |one: &&MemberStatus| one.api_addr.eq_ignore_ascii_case(&address.url());
    let mut there: Vec<_> = status.members.iter().filter(is_there).collect();
    there.sort_by_key(|one| (!one.voter, one.id));
    check_replaceable(core, &status, &there)?;
    // Earlier replacements that were lost before they took the member's place.
    for leftover in there.iter().skip(1) {
        let removed =
            replica.change_members(MemberChange::Remove(leftover.id), CLUSTER_ACTION_TIME);
        removed.await.map_err(|why| Refusal::Unavailable(why.to_string()))?;
    }
    let plan = match there.first() {
        Some(old) => Plan { standby: plans.of(old.id.0).standby, replaces: Some(old.id.0) },
        None => Plan { standby: fields.boolean("standby") == Some(true), replaces: None },
    };
    let terms =
        Terms { ttl: LOGIN_INVITATION_TTL, plan, address: Some(&address), ..Terms::default() };
    let mut made = issue(core, &terms).await?;
    made["replaces"] = json!(plan.replaces);
    Ok(Reply::json(made))
}

fn check_replaceable(
    core: &Core,
    status: &ReplicaStatus,
    members: &[&MemberStatus],
) -> Result<(), Refusal> {
    let answers = |one: &&&MemberStatus| {
        one.id == status.node || one.last_contact_ms.is_some_and(|ms| ms < SILENT_MS)
    };
    if let Some(one) = members.iter().find(answers) {
        let text = format!("node {} has this address, and is not silent", one.id.0);
        return Err(Refusal::field("address", &text));
    }
    let ids: Vec<u64> = members.iter().map(|one| one.id.0).collect();
    match ClusterHealth::of(&member_facts(&core.barrier, status)).without(&ids).reason {
        Some(why) => Err(Refusal::Unavailable(format!("no node can be invited now: {why}"))),
        None => Ok(()),
    }
}
