//! Collects what the cluster and each of its nodes say about themselves.

use crate::health::{CLOCK_SERIOUS_MS, ClusterHealth, NodeFault, answers};
use futures::future::join_all;
use holdfast_wire::undo::RecoveryStatus;
use holdfast_wire::{
    AnsweringNode, AuditDevice, AutoSeals, CustodyCounts, FailingLeases, HaMember, HaStatus,
    HolderRoster, MemberView, MigrationStatus, NodeHealth, ParkedJobs, PathAccess, Rehearsals,
    ScheduleConfig, ScheduleStatus, SealSummary, SnapshotProbe,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::fmt;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const HA_STATUS: &str = "sys/ha-status";
const SCHEDULES: &str = "sys/storage/raft/snapshot-auto";
const ALL_NAMESPACES: (&str, &str) = ("include_child_namespaces", "true");
/// Otherwise the state of a node looks like a refusal.
const ANY_HEALTH: [(&str, &str); 4] = [
    ("standbyok", "true"),
    ("sealedcode", "200"),
    ("haunhealthycode", "200"),
    ("uninitcode", "200"),
];

/// A fact is known, unsupported or unreadable.
pub type Fact<T> = Result<T, Unknown>;

/// Why a fact is not known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// The server lacks this route.
    Unsupported(String),
    /// With the reason.
    Unreadable(String),
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsupported(path) => write!(f, "{path}: the server does not have this route"),
            Self::Unreadable(why) => f.write_str(why),
        }
    }
}

impl From<&Self> for Unknown {
    fn from(why: &Self) -> Self {
        why.clone()
    }
}

/// Access to the API.
pub trait FactSource {
    /// The body of a GET from the node with this address, or from any. `None` for status 404.
    fn get(
        &self,
        address: Option<&str>,
        path: &str,
        query: &[(&str, &str)],
    ) -> impl Future<Output = Result<Option<Json>, String>>;
}

/// The input of the checks.
pub struct Facts {
    /// This machine's time, in seconds since the Unix epoch.
    pub(crate) now_s: i64,
    pub(crate) seal: Fact<SealSummary>,
    pub(crate) members: Fact<Vec<HaMember>>,
    /// The answers of the members themselves, in the order of `members`.
    pub(crate) nodes: Fact<Vec<NodeFacts>>,
    pub(crate) audit: Fact<BTreeMap<String, AuditDevice>>,
    pub(crate) own_token: Fact<OwnToken>,
    /// Who has access to everything.
    pub(crate) access: Fact<PathAccess>,
    pub(crate) schedules: Fact<Vec<ScheduleFacts>>,
    pub(crate) leases: Fact<FailingLeases>,
    pub(crate) jobs: Fact<ParkedJobs>,
    pub(crate) holders: Fact<(CustodyCounts, HolderRoster)>,
    pub(crate) game_days: Fact<Rehearsals>,
    pub(crate) migration: Fact<MigrationStatus>,
    pub(crate) recovery: Fact<RecoveryStatus>,
}

pub(crate) struct NodeFacts {
    pub(crate) id: u64,
    pub(crate) own: Fact<AnsweringNode>,
    /// The same without types, to compare the nodes key by key.
    pub(crate) settings: Fact<Json>,
    pub(crate) health: Fact<NodeHealth>,
    pub(crate) seals: Fact<AutoSeals>,
}

#[derive(Deserialize)]
pub(crate) struct OwnToken {
    pub(crate) accessor: String,
}

pub(crate) struct ScheduleFacts {
    pub(crate) name: String,
    pub(crate) config: ScheduleConfig,
    pub(crate) status: ScheduleStatus,
    pub(crate) probe: Fact<SnapshotProbe>,
}

#[derive(Deserialize)]
struct ScheduleNames {
    keys: Vec<String>,
}

/// Gives the response of a path its type.
pub fn parse<T: DeserializeOwned>(path: &str, body: &Json) -> Fact<T> {
    T::deserialize(body.get("data").unwrap_or(body))
        .map_err(|why| Unknown::Unreadable(format!("{path}: unexpected response: {why}")))
}

async fn read<T: DeserializeOwned>(
    source: &impl FactSource,
    address: Option<&str>,
    path: &str,
    query: &[(&str, &str)],
) -> Fact<T> {
    match Box::pin(source.get(address, path, query)).await {
        Ok(Some(body)) => parse(path, &body),
        Ok(None) => Err(Unknown::Unsupported(path.to_owned())),
        Err(why) => Err(Unknown::Unreadable(format!("{path}: {why}"))),
    }
}

/// The member's own `sys/ha-status`. A load balancer at its address may pass the request to another node.
async fn own_status(source: &impl FactSource, member: &HaMember) -> Fact<(HaStatus, Json)> {
    let address = &member.api_address;
    let mut body: Json = read(source, Some(address), HA_STATUS, &[]).await?;
    let status: HaStatus = parse(HA_STATUS, &body)?;
    match status.answered_by.node_id {
        id if id == member.node_id => Ok((status, body["answered_by"].take())),
        id => Err(Unknown::Unreadable(format!("node {id} answers at {address}"))),
    }
}

/// The members of a response of `sys/ha-status`, with all views. Up to 0.3.0, a node does not send its view to its peers,
/// so it is asked directly. If that fails, its view stays unknown.
pub async fn read_members(source: &impl FactSource, status: &Json) -> Fact<Vec<HaMember>> {
    let HaStatus { nodes: mut members, answered_by } = parse(HA_STATUS, status)?;
    // The leader may reach a node that a follower does not.
    if !members.iter().all(answers)
        && let Some(leader) =
            members.iter().find(|one| one.active_node && one.node_id != answered_by.node_id)
        && let Ok((own, _)) = own_status(source, leader).await
    {
        members = own.nodes;
    }
    if members.is_empty() {
        return Err(Unknown::Unreadable(format!("{HA_STATUS}: this node knows no members")));
    }
    for at in 0..members.len() {
        let member = &members[at];
        let fault = ClusterHealth::of(&members).fault(member);
        if member.view.is_none()
            && answers(member)
            && member.sealed == Some(false)
            && let Ok((own, _)) = own_status(source, member).await
        {
            let peers = || own.nodes.iter().filter(|peer| peer.node_id != member.node_id);
            let leader =
                own.nodes.iter().find(|peer| peer.active_node && fault != Some(NodeFault::Behind));
            members[at].view = Some(MemberView {
                peer_contact_ms: peers()
                    .filter_map(|peer| Some((peer.node_id, peer.last_contact_ms?)))
                    .collect(),
                staleness_ms: leader.and_then(|leader| leader.last_contact_ms),
                clock_wrong: peers()
                    .filter(|peer| peer.clock_skew_ms.unsigned_abs() >= CLOCK_SERIOUS_MS)
                    .count()
                    * 2
                    > own.nodes.len(),
                // It has recorded this request.
                audit_failing: false,
                lacks_plugin: None,
            });
        }
    }
    Ok(members)
}

async fn ask_node(source: &impl FactSource, member: &HaMember) -> NodeFacts {
    let address = Some(member.api_address.as_str());
    let health: Fact<NodeHealth> = read(source, address, "sys/health", &ANY_HEALTH).await;
    let own = match &health {
        Ok(_) => own_status(source, member).await,
        Err(why) => Err(why.clone()),
    };
    NodeFacts {
        id: member.node_id,
        seals: match &own {
            Ok(_) => read(source, address, "sys/auto-unseal", &[]).await,
            Err(why) => Err(why.clone()),
        },
        settings: own.clone().map(|(_, settings)| settings),
        own: own.map(|(status, _)| status.answered_by),
        health,
    }
}

async fn schedules(source: &impl FactSource) -> Fact<Vec<ScheduleFacts>> {
    let config = format!("{SCHEDULES}/config");
    let names: ScheduleNames = match read(source, None, &config, &[("list", "true")]).await {
        // As in Vault, an empty list has status 404.
        Err(Unknown::Unsupported(_)) => return Ok(Vec::new()),
        names => names?,
    };
    let mut schedules = Vec::new();
    for name in names.keys {
        let config = read(source, None, &format!("{config}/{name}"), &[]).await?;
        let status = read(source, None, &format!("{SCHEDULES}/status/{name}"), &[]).await?;
        let probe = read(source, None, &format!("{SCHEDULES}/probe/{name}"), &[]).await;
        schedules.push(ScheduleFacts { name, config, status, probe });
    }
    Ok(schedules)
}

impl Facts {
    /// Asks the cluster and all of its nodes.
    pub async fn collect(source: &impl FactSource) -> Self {
        let members = match read::<Json>(source, None, HA_STATUS, &[]).await {
            Ok(status) => read_members(source, &status).await,
            Err(why) => Err(why),
        };
        let mut asked = Vec::new();
        for member in members.as_deref().unwrap_or_default() {
            asked.push(ask_node(source, member));
        }
        let nodes = join_all(asked).await;
        let roster = "sys/ceremonies/holders";
        let holders = read::<Json>(source, None, roster, &[]).await;
        let failing = [("type", "failing"), ALL_NAMESPACES];
        Self {
            now_s: OffsetDateTime::now_utc().unix_timestamp(),
            seal: read(source, None, "sys/seal-status", &[]).await,
            nodes: members.as_ref().map(|_| nodes).map_err(Unknown::from),
            members,
            audit: read(source, None, "sys/audit", &[]).await,
            own_token: read(source, None, "auth/token/lookup-self", &[]).await,
            // On a path that no policy names, only tokens for everything have rights.
            access: read(source, None, "sys/access/holdfast-operator-check", &[]).await,
            schedules: schedules(source).await,
            leases: read(source, None, "sys/leases/count", &failing).await,
            jobs: read(source, None, "sys/jobs", &[ALL_NAMESPACES]).await,
            holders: holders.and_then(|body| Ok((parse(roster, &body)?, parse(roster, &body)?))),
            game_days: read(source, None, "sys/gameday/results", &[]).await,
            migration: read(source, None, "sys/migration", &[]).await,
            recovery: read(source, None, "sys/restore/status", &[]).await,
        }
    }

    /// Whether the leader is still examining a restore or a quorum recovery.
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        self.recovery.as_ref().is_ok_and(|status| status.repairing)
    }

    /// The seconds since a time in a response; negative for the future.
    pub(crate) fn age_s(&self, time: &str) -> Fact<i64> {
        let time = OffsetDateTime::parse(time, &Rfc3339)
            .map_err(|why| Unknown::Unreadable(format!("unexpected time in a response: {why}")))?;
        Ok(self.now_s - time.unix_timestamp())
    }
}
