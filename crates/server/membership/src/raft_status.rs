//! The members and the autopilot's settings, as Vault shows them below `sys/storage/raft`.

use crate::autopilot::{self, MIN_QUORUM, Settings};
use crate::members::Observed;
use crate::status::{member_facts, role_name};
use holdfast_barrier::Barrier;
use holdfast_contract::{Call, Refusal, Reply, SysContext};
use holdfast_machine::{MemberStatus, ReplicaStatus, Role};
use holdfast_readiness::health::{ClusterHealth, answers};
use holdfast_types::rfc3339;
use holdfast_types::{Date, format_go_duration};
use serde_json::{Map, Value as Json, json};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time in milliseconds after which autopilot may remove a dead node. A restart must not
/// cost a node its membership.
const DEAD_AFTER_MS_MIN: u64 = 60_000;

/// A member for the configuration of a new node.
pub(crate) fn address(member: &MemberStatus) -> Json {
    json!({
        "id": member.id.0,
        "peer_addr": member.peer_addr,
        "api_addr": member.api_addr,
        "region": member.region,
        "zone": member.zone,
    })
}

pub(crate) fn show_configuration(barrier: &Barrier) -> Reply {
    let status = barrier.replica().status();
    let server = |member: &MemberStatus| {
        json!({
            "node_id": member.id.to_string(),
            "address": member.peer_addr,
            "leader": status.leader == Some(member.id),
            "voter": member.voter,
            "protocol_version": "3",
        })
    };
    let servers: Vec<Json> = status.members.iter().map(server).collect();
    Reply::json(json!({ "config": { "index": 0, "servers": servers } }))
}

pub fn show_state(barrier: &Barrier, observed: &Observed) -> Result<Reply, Refusal> {
    let status = barrier.replica().status();
    let mut txn = barrier.begin_local().map_err(|_| Refusal::Sealed)?;
    let settings = autopilot::load(&mut txn)?;
    let (now, wall_ms) = (Instant::now(), barrier.environment().wall_ms());
    let mut seen = observed.seen.lock();
    seen.update(&status, &settings, now);
    let mut servers = Map::new();
    let facts = member_facts(barrier, &status);
    // Scripts wait for this tolerance between two nodes of a rolling upgrade. A warning names the assumption.
    let health = ClusterHealth::of(&facts).assuming_unreported_links();
    for (member, facts) in status.members.iter().zip(&facts) {
        // The settings decide when a silent node is unhealthy. Autopilot promotes a sealed node nevertheless.
        let has_fault =
            facts.sealed == Some(true) || answers(facts) && health.fault(facts).is_some();
        let seen = seen.of(member.id).filter(|_| !has_fault);
        let healthy_since = seen.and_then(|seen| seen.healthy_since);
        let stable_since = healthy_since.map(|at| {
            let ms = now.saturating_duration_since(at).as_millis();
            rfc3339(Date::from_unix_ms(
                wall_ms.saturating_sub(u64::try_from(ms).unwrap_or(u64::MAX)),
            ))
        });
        let shown = show_server(&status, member, stable_since);
        servers.insert(member.id.to_string(), shown);
    }
    let ids = |voter: bool| -> Vec<String> {
        let members = status.members.iter().filter(|member| member.voter == voter);
        members.map(|member| member.id.to_string()).collect()
    };
    let voters = ids(true);
    let tolerance = health.failure_tolerance();
    let all_healthy = servers.values().all(|server| server["healthy"] == true);
    let reply = Reply::json(json!({
        "healthy": all_healthy && status.leader.is_some() && health.broken_links().is_empty(),
        "failure_tolerance": tolerance,
        "optimistic_failure_tolerance": tolerance,
        "leader": status.leader.map(|id| id.to_string()).unwrap_or_default(),
        "voters": voters,
        "non_voters": ids(false),
        "servers": servers,
    }));
    Ok(match health.unreported_links()[..] {
        [] => reply,
        _ => reply.warn("The links between nodes of an older version were not examined. `holdfast operator members can-stop` examines them."),
    })
}

fn show_server(
    status: &ReplicaStatus,
    member: &MemberStatus,
    stable_since: Option<String>,
) -> Json {
    let contact = member.last_contact_ms.map(Duration::from_millis);
    let role = match (status.leader == Some(member.id), member.voter) {
        (true, _) => role_name(Role::Leader),
        (_, true) => "voter",
        (_, false) => "non-voter",
    };
    let node_status = match (member.quarantined, contact) {
        (true, _) => "quarantined",
        (_, None) => "unknown",
        (_, Some(time)) if time > Duration::from_secs(10) => "failed",
        (_, Some(_)) => "alive",
    };
    json!({
        "id": member.id.to_string(),
        "name": format!("node-{}", member.id),
        "address": member.peer_addr,
        "node_status": node_status,
        "node_type": if member.voter { "voter" } else { "non-voter" },
        "status": role,
        "last_contact": contact.map(format_go_duration).unwrap_or_default(),
        "last_term": status.term,
        "last_index": member.last_index.unwrap_or(0),
        "healthy": stable_since.is_some(),
        "stable_since": stable_since.unwrap_or_else(|| "0001-01-01T00:00:00Z".to_owned()),
        "disk_stalled": member.disk_stalled,
        "sealed": member.sealed,
        "version": member.version,
        "meta": null,
    })
}

pub(crate) fn read_settings(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let settings = autopilot::load(ctx.txn)?;
    let time = |ms: u64| format_go_duration(Duration::from_millis(ms));
    Ok(Reply::json(json!({
        "cleanup_dead_servers": settings.cleanup_dead_servers,
        "dead_server_last_contact_threshold": time(settings.dead_after_ms),
        "last_contact_threshold": time(settings.contact_ms),
        "max_trailing_logs": settings.trailing_logs_max,
        "min_quorum": settings.min_quorum,
        "server_stabilization_time": time(settings.stabilization_ms),
        "disable_upgrade_migration": settings.disable_upgrade_migration,
    })))
}

pub(crate) fn write_settings(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let fields = &call.fields;
    let old = autopilot::load(ctx.txn)?;
    let ms = |name: &str, old: u64| {
        let given = fields.duration(name).map(|time| time.as_millis());
        given.map_or(old, |ms| u64::try_from(ms).unwrap_or(u64::MAX))
    };
    let count = |name: &'static str, old: u64| match fields.integer(name).map(u64::try_from) {
        None => Ok(old),
        Some(Ok(count)) => Ok(count),
        Some(Err(_)) => Err(Refusal::field(name, "must not be negative")),
    };
    let cleanup = fields.boolean("cleanup_dead_servers");
    let settings = Settings {
        cleanup_dead_servers: cleanup.unwrap_or(old.cleanup_dead_servers),
        dead_after_ms: ms("dead_server_last_contact_threshold", old.dead_after_ms),
        contact_ms: ms("last_contact_threshold", old.contact_ms),
        trailing_logs_max: count("max_trailing_logs", old.trailing_logs_max)?,
        min_quorum: count("min_quorum", old.min_quorum)?,
        stabilization_ms: ms("server_stabilization_time", old.stabilization_ms),
        disable_upgrade_migration: fields
            .boolean("disable_upgrade_migration")
            .unwrap_or(old.disable_upgrade_migration),
    };
    if settings.dead_after_ms < DEAD_AFTER_MS_MIN {
        let text = "must be at least 1 minute, so that no node is removed while it restarts";
        return Err(Refusal::field("dead_server_last_contact_threshold", text));
    }
    if settings.cleanup_dead_servers && settings.min_quorum < MIN_QUORUM {
        let text = format!("must be at least {MIN_QUORUM} with cleanup_dead_servers");
        return Err(Refusal::field("min_quorum", &text));
    }
    autopilot::store(ctx.txn, &settings)?;
    Ok(Reply::none())
}
