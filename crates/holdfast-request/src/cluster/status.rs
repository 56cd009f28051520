//! `sys/health`, `sys/leader`, `sys/ha-status` and `sys/step-down`.

use super::own_state;
use crate::base::Base;
use crate::cluster::own_state::OwnState;
use holdfast_barrier::Barrier;
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_machine::{MemberStatus, ReplicaStatus, Role};
use holdfast_types::NodeId;
use serde_json::{Value as Json, json};
use std::time::Duration;

/// Timeout of actions that change the whole cluster.
pub(crate) const CLUSTER_ACTION_TIME: Duration = Duration::from_secs(10);

/// The version of the implemented Vault API. Clients parse it as a semantic version, and take `+ent` for Vault
/// Enterprise.
const API_VERSION: &str = "2.0.1";

pub(crate) fn health(base: &Base, fields: &Fields) -> Result<Reply, Refusal> {
    let seal = base.barrier.seal_status().map_err(|why| base.fault(&why))?;
    let status = base.barrier.replica().status();
    let standby = status.role != Role::Leader;
    let standby_ok =
        fields.boolean("standbyok") == Some(true) || fields.boolean("perfstandbyok") == Some(true);
    let (name, code) = if !seal.initialized {
        ("uninitcode", 501)
    } else if seal.sealed {
        ("sealedcode", 503)
    } else if matches!(status.role, Role::Quarantined | Role::Stopped)
        || status.leader.is_none()
        || member(&status, status.node).is_some_and(|own| own.disk_stalled)
    {
        ("haunhealthycode", 474)
    } else if standby && !standby_ok {
        ("standbycode", 429)
    } else {
        ("activecode", 200)
    };
    let code = match fields.integer(name) {
        None => code,
        Some(requested) => u16::try_from(requested)
            .ok()
            .filter(|code| (100..600).contains(code))
            .ok_or_else(|| Refusal::field(name, "must be a status code, 100 to 599"))?,
    };
    // As in Vault, both measurements are relative to the leader, and 0 on the leader.
    let leader = status.leader.and_then(|id| member(&status, id));
    let is_removed = base.barrier.replica().is_removed();
    let mut body = json!({
        "initialized": seal.initialized,
        "sealed": seal.sealed,
        "standby": standby,
        "performance_standby": false,
        "replication_performance_mode": "disabled",
        "replication_dr_mode": "disabled",
        "server_time_utc": base.barrier.environment().wall_ms() / 1000,
        // Clients split this version at its dots, and expect three parts.
        "version": format!("{API_VERSION}+holdfast-{}", base.info.version.replace('.', "-")),
        "enterprise": false,
        "echo_duration_ms": leader.and_then(|leader| leader.rtt_us).unwrap_or(0) / 1000,
        "clock_skew_ms": leader.and_then(|leader| leader.clock_skew_ms).unwrap_or(0),
        "last_wal": 0,
        "replication_primary_canary_age_ms": 0,
        "ha_connection_healthy": status.leader.is_some(),
        "last_request_forwarding_heartbeat_ms": 0,
        "removed_from_cluster": is_removed,
        "role": if is_removed { "removed" } else { role_name(status.role) },
    });
    if let Some((cluster, name)) = &seal.cluster {
        body["cluster_name"] = Json::from(name.as_str());
        body["cluster_id"] = Json::from(cluster.to_string());
    }
    if let Some(trouble) = status.trouble() {
        body["trouble"] = Json::from(trouble);
    }
    let mut reply = Reply::bare(body);
    reply.status = Some(code);
    Ok(reply)
}

pub(crate) fn leader(barrier: &Barrier) -> Json {
    let status = barrier.replica().status();
    let leader = status.leader.and_then(|id| member(&status, id));
    json!({
        "ha_enabled": true,
        "is_self": status.role == Role::Leader,
        "active_time": "0001-01-01T00:00:00Z",
        "leader_address": leader.map_or("", |member| member.api_addr.as_str()),
        "leader_cluster_address": leader.map_or("", |member| member.peer_addr.as_str()),
        "performance_standby": false,
        "performance_standby_last_remote_wal": 0,
        "raft_committed_index": status.committed,
        "raft_applied_index": status.applied,
        "raft_term": status.term,
        "leader_id": status.leader.map(|id| id.0),
    })
}

pub(crate) fn ha_status(base: &Base, own_state: &OwnState) -> Result<Json, Refusal> {
    let replica = base.barrier.replica();
    let (status, disks) = (replica.status(), replica.disks());
    let leases = replica.read_lease_status();
    let nodes: Vec<Json> = status
        .members
        .iter()
        .map(|member| {
            let mut shown = shown_member(&status, member);
            own_state::show_disk(&disks, member.id, &mut shown);
            shown["read_lease"] = leases.holders.contains(&member.id).into();
            shown
        })
        .collect();
    let format = replica.view().and_then(|view| view.format());
    let mut own = own_state.shown_own_state(status.node);
    own["data_format"] = format.map_err(|why| base.fault(&why))?.into();
    own["read_lease"] = leases.holders.contains(&status.node).into();
    own["local_reads"] = leases.local_reads.into();
    own["quorum_reads"] = base.metrics.quorum_reads.get().into();
    Ok(json!({ "nodes": nodes, "answered_by": own }))
}

pub(crate) fn node_addresses(barrier: &Barrier) -> Reply {
    let members = barrier.replica().status().members.into_iter();
    let nodes = members.map(|member| {
        json!({ "api_address": member.api_addr, "region": member.region, "zone": member.zone })
    });
    Reply::json(json!({ "nodes": nodes.collect::<Vec<_>>() }))
}

pub(crate) async fn step_down(barrier: &Barrier, fields: &Fields) -> Result<Reply, Refusal> {
    let to = match fields.integer("node_id") {
        None => None,
        Some(id) => {
            Some(NodeId(u64::try_from(id).map_err(|_| {
                Refusal::field("node_id", "must be a node id")
            })?))
        }
    };
    if let Some(to) = to
        && member(&barrier.replica().status(), to).is_none()
    {
        return Err(Refusal::field("node_id", "is not a member"));
    }
    // As in Vault, the only node stays the leader.
    let status = barrier.replica().status();
    if status.members.len() == 1 && status.leader == Some(status.node) {
        return Ok(Reply::none());
    }
    let done = barrier.replica().step_down(to, CLUSTER_ACTION_TIME).await;
    done.map(|()| Reply::none())
        .map_err(|why| Refusal::Unavailable(why.to_string()))
}

fn shown_member(status: &ReplicaStatus, member: &MemberStatus) -> Json {
    json!({
        "hostname": format!("node-{}", member.id),
        "node_id": member.id.0,
        "api_address": member.api_addr,
        "cluster_address": member.peer_addr,
        "active_node": status.leader == Some(member.id),
        "voter": member.voter,
        "region": member.region,
        "sealed": member.sealed,
        "quarantined": member.quarantined,
        "disk_stalled": member.disk_stalled,
        "last_echo": null,
        "last_contact_ms": member.last_contact_ms,
        "matched_index": member.matched,
        "last_index": member.last_index,
        "rtt_us": member.rtt_us,
        "echo_duration_ms": member.rtt_us.unwrap_or(0) / 1000,
        "clock_skew_ms": member.clock_skew_ms.unwrap_or(0),
        "version": api_version(&member.version),
        "commit": Some(&member.commit).filter(|commit| !commit.is_empty()),
        "newest_data_format": member.newest_format,
        "upgrade_version": "",
        "redundancy_zone": member.zone,
    })
}

/// The API version, from which clients derive the available features, and a version of Holdfast. Empty if that is not
/// known.
pub(crate) fn api_version(version: &str) -> String {
    if version.is_empty() {
        return String::new();
    }
    format!("{API_VERSION}+holdfast.{version}")
}

pub(crate) fn member(status: &ReplicaStatus, id: NodeId) -> Option<&MemberStatus> {
    status.members.iter().find(|member| member.id == id)
}

/// The name of a role in responses.
pub(crate) const fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Quarantined => "quarantined",
        Role::Stopped => "stopped",
    }
}
