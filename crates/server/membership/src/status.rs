//! `sys/health`, `sys/leader`, `sys/ha-status` and `sys/step-down`.

use crate::own_state::OwnState;
use holdfast_audit::Devices;
use holdfast_barrier::Barrier;
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_core::Core;
use holdfast_machine::{DiskRoom, FormatGate, MemberStatus, ReplicaStatus, Role};
use holdfast_readiness::health::{ClusterHealth, NodeFault, SILENT_MS};
use holdfast_types::NodeId;
use holdfast_wire::{DiskLevel, HaMember, MemberView, NodeHealth, response};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// Timeout of actions that change the whole cluster.
pub const CLUSTER_ACTION_TIME: Duration = Duration::from_secs(10);

/// The version of the implemented Vault API. Clients parse it as a semantic version, and take `+ent` for Vault
/// Enterprise.
const API_VERSION: &str = "2.0.1";

/// Whether a node that is unsealed fails most requests.
fn is_unhealthy(status: &ReplicaStatus) -> bool {
    matches!(status.role, Role::Quarantined | Role::Stopped)
        || status.leader.is_none()
        || member(status, status.node).is_some_and(|own| own.disk_stalled)
        || status.role != Role::Leader && status.quorum_age_ms.is_none_or(|ms| ms >= SILENT_MS)
}

/// The leader needs no such check: it must stay in service when all nodes have the same fault, such as a full disk.
fn is_full_member(core: &Core, status: &ReplicaStatus) -> Result<bool, Refusal> {
    let has_role = member(status, status.node).is_some_and(|own| own.voter)
        || crate::plans::load(&mut core.begin_local()?)?.of(status.node.0).standby;
    let facts = member_facts(&core.barrier, status);
    Ok(has_role && ClusterHealth::of(&facts).does_its_part(status.node.0))
}

pub fn health(core: &Core, fields: &Fields, is_audit_failing: bool) -> Result<Reply, Refusal> {
    let seal = core.barrier.seal_status().map_err(|why| core.fault(&why))?;
    let status = core.barrier.replica().status();
    let standby = status.role != Role::Leader;
    let standby_ok =
        fields.boolean("standbyok") == Some(true) || fields.boolean("perfstandbyok") == Some(true);
    let wants_full_member = standby && fields.boolean("fullmember") == Some(true);
    let (name, code) = if !seal.initialized {
        ("uninitcode", 501)
    } else if seal.sealed {
        ("sealedcode", 503)
    } else if is_audit_failing
        || is_unhealthy(&status)
        || core.is_setup_pending()
        || wants_full_member && !is_full_member(core, &status)?
    {
        ("haunhealthycode", 474)
    } else if standby && !standby_ok {
        ("standbycode", 429)
    } else {
        ("activecode", 200)
    };
    let code =
        match fields.integer(name) {
            None => code,
            Some(requested) => u16::try_from(requested)
                .ok()
                .filter(|code| (100..600).contains(code))
                .ok_or_else(|| Refusal::field(name, "must be a status code, 100 to 599"))?,
        };
    // As in Vault, both measurements are relative to the leader, and 0 on the leader.
    let leader = status.leader.and_then(|id| member(&status, id));
    let is_removed = core.barrier.replica().is_removed();
    let mut body = json!({
        "initialized": seal.initialized,
        "sealed": seal.sealed,
        "standby": standby,
        "performance_standby": false,
        "replication_performance_mode": "disabled",
        "replication_dr_mode": "disabled",
        "server_time_utc": core.barrier.environment().wall_ms() / 1000,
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
    let troubles = status.troubles.iter().map(|(kind, text)| ((*kind).to_owned(), text.clone()));
    let facts = NodeHealth {
        // Clients split this version at its dots, and expect three parts.
        version: format!("{API_VERSION}+holdfast-{}", core.info.version.replace('.', "-")),
        trouble: status.trouble(),
        troubles: (!status.troubles.is_empty()).then(|| troubles.collect()),
    };
    let mut reply = Reply::bare(response(&facts, body));
    reply.status = Some(code);
    Ok(reply)
}

pub fn leader(barrier: &Barrier) -> Json {
    let status = barrier.replica().status();
    let leader = status.leader.and_then(|id| member(&status, id));
    let mut body = json!({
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
    });
    // Clients conclude from it that every node accepts their idempotency keys.
    if let Ok(view) = barrier.replica().view()
        && view.format().is_ok_and(|format| FormatGate::ATTEMPT_MARKS.is_open_at(format))
    {
        body["cluster_time_ms"] = view.position().time_ms.into();
    }
    body
}

/// The input of the health model, in the order of the status.
pub fn member_facts(barrier: &Barrier, status: &ReplicaStatus) -> Vec<HaMember> {
    let disks = barrier.replica().disks();
    let facts = |member: &MemberStatus| {
        let disk = disks.iter().find(|(node, _)| *node == member.id);
        HaMember {
            node_id: member.id.0,
            api_address: member.api_addr.clone(),
            active_node: status.leader == Some(member.id),
            voter: member.voter,
            region: member.region.clone(),
            redundancy_zone: member.zone.clone(),
            sealed: (member.id == status.node).then(|| barrier.is_sealed()).or(member.sealed),
            quarantined: member.quarantined,
            disk_stalled: Some(member.disk_stalled),
            last_contact_ms: member.last_contact_ms,
            last_index: member.last_index,
            clock_skew_ms: member.clock_skew_ms.unwrap_or(0),
            disk_free_bytes: disk.map(|(_, space)| space.free),
            disk_room: disk.map(|(_, space)| match space.room() {
                DiskRoom::Enough => DiskLevel::Enough,
                DiskRoom::Low => DiskLevel::Low,
                DiskRoom::Full | DiskRoom::Exhausted => DiskLevel::Full,
            }),
            view: member.view.as_ref().map(|view| MemberView {
                peer_contact_ms: view.contact_ms.clone(),
                staleness_ms: view.staleness_ms,
                clock_wrong: view.clock_wrong,
                audit_failing: view.audit_failing,
                lacks_plugin: Some(view.lacks_plugin),
            }),
        }
    };
    status.members.iter().map(facts).collect()
}

pub fn ha_status(
    core: &Core,
    own_state: &OwnState,
    devices: &Devices,
    holder_webhook_error: Option<String>,
) -> Result<Json, Refusal> {
    let replica = core.barrier.replica();
    let (status, disks) = (replica.status(), replica.disks());
    let leases = replica.read_lease_status();
    let facts = member_facts(&core.barrier, &status);
    let health = ClusterHealth::of(&facts);
    let nodes = status.members.iter().zip(&facts).map(|(member, facts)| {
        let mut shown = response(facts, shown_member(member));
        if let Some((_, space)) = disks.iter().find(|(node, _)| *node == member.id) {
            shown["disk_total_bytes"] = space.total.into();
        }
        shown["read_lease"] = leases.holders.contains(&member.id).into();
        shown["fault"] = json!(health.fault(facts).map(NodeFault::label));
        response(&shown, json!(health.without(&[facts.node_id])))
    });
    Ok(json!({
        "nodes": nodes.collect::<Json>(),
        "answered_by": own_state.shown_own_state(core, status.node, devices, holder_webhook_error)?,
        "regions": health.regions(),
        "failure_tolerance": health.failure_tolerance(),
    }))
}

pub fn node_addresses(barrier: &Barrier) -> Reply {
    let members = barrier.replica().status().members.into_iter();
    let nodes = members.map(|member| {
        json!({ "api_address": member.api_addr, "region": member.region, "zone": member.zone })
    });
    Reply::json(json!({ "nodes": nodes.collect::<Vec<_>>() }))
}

pub async fn step_down(barrier: &Barrier, fields: &Fields) -> Result<Reply, Refusal> {
    let to = match fields.integer("node_id") {
        None => None,
        Some(id) => Some(NodeId(
            u64::try_from(id).map_err(|_| Refusal::field("node_id", "must be a node id"))?,
        )),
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
    done.map(|()| Reply::none()).map_err(|why| Refusal::Unavailable(why.to_string()))
}

fn shown_member(member: &MemberStatus) -> Json {
    json!({
        "hostname": format!("node-{}", member.id),
        "cluster_address": member.peer_addr,
        "last_echo": null,
        "matched_index": member.matched,
        "rtt_us": member.rtt_us,
        "echo_duration_ms": member.rtt_us.unwrap_or(0) / 1000,
        "version": api_version(&member.version),
        "commit": Some(&member.commit).filter(|commit| !commit.is_empty()),
        "newest_data_format": member.newest_format,
        "upgrade_version": "",
    })
}

/// The API version, from which clients derive the available features, and a version of Holdfast. Empty if that is not
/// known.
pub fn api_version(version: &str) -> String {
    if version.is_empty() {
        return String::new();
    }
    format!("{API_VERSION}+holdfast.{version}")
}

pub fn member(status: &ReplicaStatus, id: NodeId) -> Option<&MemberStatus> {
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
