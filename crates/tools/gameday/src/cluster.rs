//! The running cluster: its members, the operator, and the namespace `gameday`.

use crate::connection::Connection;
use crate::plan::{Fault, Plan};
use crate::target::ClusterView;
use anyhow::{Context, ensure};
use holdfast_client::{CallError, Client, Consistency, Request};
use holdfast_readiness::health::{ClusterHealth, NodeFault};
use holdfast_wire::{AuditDevice, HaStatus};
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

const NO_AUDIT: &str =
    "there is no audit device that keeps records: `holdfast audit enable file file_path=audit.log`";
const RESULTS_ROUTE: &str = "sys/gameday/results";
/// Nodes ping each other every second, so what they say about others may be this old.
const NEWS_TIME: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);
/// The namespace that contains everything that a rehearsal creates.
pub(crate) const NAMESPACE: &str = "gameday";
pub(crate) const FOREIGN_NAMESPACE: &str = "the namespace gameday was not created by a game day, and is left alone; game days need its name, so move its data and delete it";
const NAMESPACE_ROUTE: &str = "sys/namespaces/gameday";
/// Number of attempts after a fault: the cluster may have lost its leader.
const ATTEMPTS: u32 = 30;

/// The user of the token.
#[derive(Default)]
pub(crate) struct Operator {
    pub(crate) name: String,
    /// What else tells who it is, as names and values.
    pub(crate) facts: Vec<(String, String)>,
    /// `None` if the token does not expire.
    pub(crate) ttl: Option<Duration>,
    /// A batch token cannot create tokens.
    pub(crate) is_batch: bool,
}

/// Finds the members and the operator, and checks that requests are audited.
pub(crate) async fn survey(
    plan: &Plan,
    connection: &Connection,
) -> anyhow::Result<(Members, Operator, Vec<Finding>)> {
    if !plan.needs_cluster() {
        let (cluster, name) =
            ("dev".to_owned(), std::env::var("USER").unwrap_or_else(|_| "unknown".to_owned()));
        return Ok((
            Members { cluster, ..Members::default() },
            Operator { name, ..Operator::default() },
            Vec::new(),
        ));
    }
    let (members, client) = (Members::find_current(connection).await?, connection.client(&[], "")?);
    let token = &ask(&client, "auth/token/lookup-self").await?["data"];
    let facts = [
        ("Operator's entity", text(&token["entity_id"])),
        ("Operator's local account", std::env::var("USER").unwrap_or_default()),
    ];
    let facts = facts.into_iter().filter(|(_, value)| !value.is_empty());
    let operator = Operator {
        facts: facts.map(|(name, value)| (name.to_owned(), value)).collect(),
        name: text(&token["display_name"]),
        ttl: token["ttl"].as_u64().filter(|ttl| *ttl > 0).map(Duration::from_secs),
        is_batch: token["type"] == "batch",
    };
    let devices = match client.call(Request::get("sys/audit")).await {
        Ok(found) => holdfast_readiness::parse::<BTreeMap<String, AuditDevice>>(
            "sys/audit",
            &found.body.unwrap_or_default(),
        )
        .map_err(|why| why.to_string()),
        Err(why) => Err(why.to_string()),
    };
    let audit = match devices {
        Ok(all) if !all.values().all(AuditDevice::discards) => {
            Finding::new(true, "requests are recorded by an audit device")
        }
        Ok(_) => Finding::new(false, NO_AUDIT),
        Err(why) => Finding::new(false, format!("audit devices: {why}")),
    };
    Ok((members, operator, vec![audit]))
}

/// Adds a result to those that the cluster keeps.
pub(crate) async fn keep_result(connection: &Connection, result: &Json) -> anyhow::Result<()> {
    let client = connection.patient_client(&[], "")?;
    patiently(|| client.write(RESULTS_ROUTE, result.clone())).await.map(drop).context(RESULTS_ROUTE)
}

/// Repeats a call while the cluster is unavailable.
async fn patiently<T, Call: Future<Output = Result<T, CallError>>>(
    call: impl Fn() -> Call,
) -> Result<T, CallError> {
    for _ in 1..ATTEMPTS {
        match call().await {
            Err(why) if !matches!(why.status(), Some(400..=405)) => {
                tokio::time::sleep(Duration::from_secs(1)).await
            }
            done => return done,
        }
    }
    call().await
}

/// A member, as one node sees it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    pub(crate) id: u64,
    /// URL of its API.
    pub(crate) api: String,
    /// Whether this machine is known to reach it there.
    pub(crate) is_direct: bool,
    pub(crate) version: String,
    /// Or empty.
    pub(crate) region: String,
    /// Whether it votes.
    pub(crate) voter: bool,
    /// By the health model and by autopilot's settings.
    pub(crate) healthy: bool,
    pub(crate) fault: Option<NodeFault>,
    pub(crate) sealed: bool,
    /// Whether it holds a read lease.
    pub(crate) read_lease: bool,
}

/// All members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    /// In order of their ids.
    pub(crate) all: Vec<Member>,
    /// Name of the cluster.
    pub(crate) cluster: String,
    pub(crate) cluster_id: String,
    pub(crate) leader: Option<u64>,
    pub(crate) broken_links: Vec<(u64, u64)>,
}

/// The result of one check before a rehearsal.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Finding {
    /// Whether the rehearsal may begin.
    pub(crate) ok: bool,
    /// What was checked.
    pub(crate) what: String,
}

impl Finding {
    pub(crate) fn new(ok: bool, what: impl Into<String>) -> Self {
        Self { ok, what: what.into() }
    }
}

impl Members {
    /// Asks any node. Works without a leader too.
    pub(crate) async fn find(client: &Client) -> anyhow::Result<Self> {
        let listed = ask(client, "sys/ha-status").await?;
        let health = ask(client, "sys/storage/raft/autopilot/state").await?;
        let seal = ask(client, "sys/seal-status").await?;
        let status: HaStatus =
            holdfast_readiness::parse("sys/ha-status", &listed).map_err(anyhow::Error::msg)?;
        let model = ClusterHealth::of(&status.nodes);
        let mut members = Self {
            broken_links: model.broken_links(),
            cluster: text(&seal["cluster_name"]),
            cluster_id: text(&seal["cluster_id"]),
            ..Self::default()
        };
        for (at, facts) in status.nodes.iter().enumerate() {
            let (id, node) = (facts.node_id, &listed["nodes"][at]);
            if facts.active_node {
                members.leader = Some(id);
            }
            let server = &health["data"]["servers"][id.to_string()];
            members.all.push(Member {
                id,
                api: facts.api_address.clone(),
                is_direct: false,
                version: text(&node["version"]).rsplit("+holdfast.").take(1).collect(),
                region: facts.region.clone(),
                voter: facts.voter,
                healthy: server["healthy"] == json!(true) && model.fault(facts).is_none(),
                sealed: facts.sealed != Some(false),
                fault: model.fault(facts),
                read_lease: node["read_lease"] == json!(true),
            });
        }
        members.all.sort_by_key(|member| member.id);
        Ok(members)
    }

    /// Like [`Members::find`]. If a node seems to be sealed or unhealthy, it asks again for a few seconds: that may be
    /// over already.
    pub(crate) async fn find_current(connection: &Connection) -> anyhow::Result<Self> {
        let (client, begun) = (connection.client(&[], "")?, Instant::now());
        loop {
            let members = Self::find(&client).await?;
            if members.are_ready() || begun.elapsed() > NEWS_TIME {
                return Ok(members);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The versions that the members run; without any, that of this program.
    pub(crate) fn version(&self) -> String {
        let mut versions: BTreeSet<&str> = self.all.iter().map(|member| &*member.version).collect();
        versions.extend(self.all.is_empty().then_some(env!("CARGO_PKG_VERSION")));
        Vec::from_iter(versions).join(", ")
    }

    /// The members with these ids.
    pub(crate) fn only(&self, ids: &[u64]) -> Vec<&Member> {
        self.all.iter().filter(|member| ids.contains(&member.id)).collect()
    }

    /// The ids of sealed members.
    pub(crate) fn sealed(&self) -> BTreeSet<u64> {
        self.all.iter().filter(|member| member.sealed).map(|member| member.id).collect()
    }

    /// The ids of the members that hold a read lease. The leader's does not count: it may have one only as the leader.
    pub(crate) fn holders(&self) -> BTreeSet<u64> {
        let holders = self.all.iter().filter(|member| member.read_lease);
        holders.map(|member| member.id).filter(|id| Some(*id) != self.leader).collect()
    }

    pub(crate) fn are_ready(&self) -> bool {
        self.findings().iter().all(|finding| finding.ok)
    }

    /// Whether there is a leader and all members are healthy and unsealed.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = vec![match self.leader {
            Some(id) => Finding::new(true, format!("node {id} leads")),
            None => Finding::new(false, "there is no leader"),
        }];
        findings.extend(self.all.iter().map(|member| {
            let ok = member.healthy && !member.sealed;
            let state = match member.fault {
                _ if ok => "healthy, caught up, unsealed",
                None | Some(NodeFault::Unreachable | NodeFault::Behind) => {
                    "does not answer its peers, or has not caught up"
                }
                Some(fault) => fault.label(),
            };
            Finding::new(ok, format!("node {}: {state}", member.id))
        }));
        for (one, other) in &self.broken_links {
            findings.push(Finding::new(
                false,
                format!("nodes {one} and {other} cannot reach each other"),
            ));
        }
        findings
    }

    /// The nodes that a fault affects.
    pub(crate) fn chosen(&self, fault: &Fault) -> anyhow::Result<Vec<u64>> {
        let mut view =
            ClusterView { leader: self.leader, holders: self.holders(), ..ClusterView::default() };
        for member in &self.all {
            view.nodes.push(member.id);
            if !member.region.is_empty() {
                view.regions.0.entry(member.region.clone()).or_default().push(member.id);
            }
        }
        let voters = self.all.iter().filter(|member| member.voter).count();
        let minority = voters.saturating_sub(1) / 2;
        let chosen = view.choose(&fault.target, u64::try_from(minority)?, 0).filter(|ids| !ids.is_empty() && self.only(ids).len() == ids.len()).with_context(|| {
            let target = json!(fault.target);
            format!("fault.target: the cluster has no node for the target {target}; compare the plan with the nodes and regions of `holdfast operator members`")
        })?;
        let lost = self.only(&chosen).iter().filter(|one| one.voter).count();
        ensure!(
            fault.keeps_serving || lost <= minority,
            "the plan stops {lost} of {voters} voters, so no majority would be left"
        );
        Ok(chosen)
    }
}

pub(crate) async fn ask(client: &Client, path: &str) -> anyhow::Result<Json> {
    let request = Request::get(path).consistency(Consistency::Stale);
    let answer = client.call(request).await.with_context(|| format!("reading {path}"))?;
    Ok(answer.body.unwrap_or_default())
}

fn text(value: &Json) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// The namespace of one rehearsal. It exists as long as that, so that others can see and end it. Its metadata says what
/// happens. Audit logs contain each change of the metadata in plain text, with the caller.
pub(crate) struct Namespace {
    /// A client for the root namespace.
    pub(crate) root: Client,
    /// A client for the namespace itself.
    inside: Client,
    /// The UUID of the namespace that [`Namespace::create`] created.
    created: OnceLock<Json>,
}

/// Who has the namespace `gameday`.
#[derive(PartialEq, Eq)]
pub(crate) enum NamespaceOwner {
    Nobody,
    /// A rehearsal of this plan.
    Rehearsal(String),
    Other,
}

impl Namespace {
    pub(crate) fn open(connection: &Connection, members: &[&Member]) -> anyhow::Result<Self> {
        Ok(Self {
            root: connection.patient_client(members, "")?,
            inside: connection.patient_client(members, NAMESPACE)?,
            created: OnceLock::new(),
        })
    }

    /// The proof of ownership is the metadata that a rehearsal's namespace has from its creation.
    pub(crate) async fn owner(&self) -> Result<NamespaceOwner, CallError> {
        let Some(found) = self.root.read(NAMESPACE_ROUTE).await? else {
            return Ok(NamespaceOwner::Nobody);
        };
        let data = Json::from(found.data.unwrap_or_default());
        let is_same = self.created.get().is_none_or(|uuid| *uuid == data["uuid"]);
        let marks = ["event", "plan", "nodes"].map(|key| data["custom_metadata"][key].as_str());
        Ok(match marks {
            [Some("begin" | "end" | "abort"), Some(plan), Some(_)] if is_same => {
                NamespaceOwner::Rehearsal(plan.to_owned())
            }
            _ => NamespaceOwner::Other,
        })
    }

    /// The same right after a fault.
    pub(crate) async fn owner_patiently(&self) -> Result<NamespaceOwner, CallError> {
        patiently(|| self.owner()).await
    }

    /// Creates the namespace, with an engine at `canary/`.
    pub(crate) async fn create(&self, plan: &str, nodes: &[u64]) -> anyhow::Result<()> {
        let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
        let metadata = json!({ "event": "begin", "plan": plan, "nodes": nodes.join(",") });
        let body = json!({ "custom_metadata": metadata });
        // The request would also replace the metadata of an existing namespace.
        ensure!(
            self.owner().await? == NamespaceOwner::Nobody,
            "the namespace gameday was created after the checks; nothing was done"
        );
        let created = self
            .root
            .write(NAMESPACE_ROUTE, body)
            .await
            .context("creating the namespace gameday")?;
        let uuid = created
            .and_then(|created| created.data?.get("uuid").cloned())
            .context("the new namespace gameday has no UUID")?;
        self.created.get_or_init(|| uuid);
        let engine = json!({ "type": "kv", "options": { "version": "2" } });
        let mounted = self.inside.write("sys/mounts/canary", engine).await;
        match mounted {
            Err(why) if why.status() == Some(400) => {
                Err(why).context("another rehearsal has begun at the same time")
            }
            Err(why) => {
                self.end(plan, Some("an error"), None).await?;
                Err(why).context("creating gameday/canary/; the token needs the rule for gameday/*")
            }
            Ok(_) => Ok(()),
        }
    }

    /// Records the end and deletes the namespace. Does nothing if it is gone, or another has its name.
    pub(crate) async fn end(
        &self,
        plan: &str,
        aborted: Option<&str>,
        result: Option<&Json>,
    ) -> anyhow::Result<()> {
        let mut metadata = match aborted {
            None => json!({ "event": "end", "plan": plan }),
            Some(why) => json!({ "event": "abort", "plan": plan, "reason": why }),
        };
        if let Some(result) = result {
            for field in ["verdict", "report_sha256"] {
                metadata[field] = result[field].clone();
            }
        }
        let ended = patiently(|| self.try_end(json!({ "custom_metadata": metadata }))).await;
        ended.context(
            "the namespace gameday remains, with test data only; `gameday abort` deletes it",
        )
    }

    async fn try_end(&self, body: Json) -> Result<(), CallError> {
        if !matches!(self.owner().await?, NamespaceOwner::Rehearsal(_)) {
            return Ok(());
        }
        match self.root.call(Request::patch(NAMESPACE_ROUTE, body)).await {
            Err(why) if why.status() == Some(404) => return Ok(()),
            noted => noted?,
        };
        self.root.delete(NAMESPACE_ROUTE).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::Target;

    fn members(regions: &[&str]) -> Members {
        let member = |(id, region): (u64, &&str)| Member {
            id,
            region: (*region).to_owned(),
            voter: true,
            healthy: true,
            ..Member::default()
        };
        Members {
            all: (1..).zip(regions).map(member).collect(),
            leader: Some(1),
            ..Members::default()
        }
    }

    #[test]
    fn majority_of_voters_must_remain() {
        let mut fault = Plan::find("region-loss").unwrap().fault.unwrap();
        let five = members(&["a", "a", "b", "b", "c"]);
        assert_eq!(five.chosen(&fault).unwrap(), [1, 2]);
        let mut three = members(&["a", "a", "b"]);
        assert!(three.chosen(&fault).is_err());
        three.all[1].voter = false;
        assert!(three.chosen(&fault).is_err(), "one of two voters");
        assert!(members(&["", "", ""]).chosen(&fault).is_err());
        (fault.target, fault.keeps_serving) = (Target::All, true);
        assert_eq!(five.chosen(&fault).unwrap().len(), 5);
    }

    #[test]
    fn holder_region_needs_a_read_lease_outside_the_leaders_region() {
        let fault = Plan::find("holder-region-loss").unwrap().fault.unwrap();
        let mut five = members(&["a", "a", "b", "b", "c"]);
        five.all[1].read_lease = true;
        assert!(five.chosen(&fault).is_err());
        five.all[3].read_lease = true;
        assert_eq!(five.chosen(&fault).unwrap(), [3, 4]);
    }

    #[test]
    fn sealed_or_unhealthy_node_is_reported() {
        let mut three = members(&["a", "b", "c"]);
        let bad = |members: &Members| members.findings().iter().filter(|one| !one.ok).count();
        assert_eq!(bad(&three), 0);
        three.all[0].sealed = true;
        three.all[1].healthy = false;
        three.leader = None;
        three.broken_links.push((2, 3));
        assert_eq!(bad(&three), 4);
    }
}
