//! The running cluster: how to reach it, its members, and the namespace `gameday`.

use super::plan::Fault;
use crate::target::ClusterView;
use anyhow::{Context, bail, ensure};
use holdfast_client::{CallError, Client, Consistency, Request, Token};
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::Command;
use tokio::time::timeout;

/// Time limit for a request. Some nodes do not answer during a rehearsal.
const REQUEST_TIME: Duration = Duration::from_secs(2);
/// Time limit for a script.
const SCRIPT_TIME: Duration = Duration::from_secs(60);
/// The token that `holdfast login` has stored, in the home directory.
const TOKEN_FILE: &str = ".holdfast-token";
const DEFAULT_ADDR: &str = "https://127.0.0.1:8200";
/// Nodes ping each other every second, so what they say about others may be this old.
const NEWS_TIME: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);
/// The namespace that contains everything that a rehearsal creates.
pub(super) const NAMESPACE: &str = "gameday";
const NAMESPACE_ROUTE: &str = "sys/namespaces/gameday";
/// Number of attempts to delete it: the cluster may have lost its leader.
const ATTEMPTS: u32 = 30;

/// How to reach the cluster: the same settings as those of `holdfast`.
#[derive(Clone)]
pub(crate) struct Connection {
    /// The addresses that the user gave.
    pub(super) addresses: Vec<String>,
    token: Token,
    ca_file: Option<PathBuf>,
}

fn variable(name: &str) -> Option<String> {
    let read = |prefix: &str| std::env::var(format!("{prefix}_{name}")).ok();
    let mut values = ["HOLDFAST", "VAULT"].into_iter().filter_map(read);
    values.find(|value| !value.is_empty())
}

impl Connection {
    /// From the arguments, then environment variables, then the token file.
    pub(crate) fn open(addresses: &[String], ca_file: Option<&Path>) -> anyhow::Result<Self> {
        let addresses = match addresses {
            [] => variable("ADDR").unwrap_or_else(|| DEFAULT_ADDR.to_owned()),
            given => given.join(","),
        };
        let stored = || {
            let file = PathBuf::from(std::env::var_os("HOME")?).join(TOKEN_FILE);
            std::fs::read_to_string(file).ok()
        };
        let token = variable("TOKEN").or_else(stored);
        let token = token.context("no token: set HOLDFAST_TOKEN or run `holdfast login`")?;
        let ca_file = ca_file.map(Path::to_owned);
        Ok(Self {
            addresses: addresses
                .split(',')
                .map(|one| one.trim().to_owned())
                .collect(),
            token: Token::new(token),
            ca_file: ca_file.or_else(|| variable("CACERT").map(PathBuf::from)),
        })
    }

    /// A client for some nodes, which it tries in turn, or for those that the user gave.
    pub(super) fn client(&self, members: &[&Member], namespace: &str) -> anyhow::Result<Client> {
        let addresses = match members {
            [] => self.addresses.clone(),
            members => members.iter().map(|member| member.api.clone()).collect(),
        };
        let mut builder = Client::builder()
            .addrs(addresses)
            .token(self.token.clone())
            .namespace(namespace)
            .timeout(REQUEST_TIME)
            .attempts(1);
        if let Some(file) = &self.ca_file {
            let pem = std::fs::read(file);
            builder = builder.ca_cert(pem.with_context(|| format!("reading {}", file.display()))?);
        }
        Ok(builder.build()?)
    }
}

/// Runs scripts. They use `holdfast` in the namespace `gameday`.
pub(super) struct Scripts(BTreeMap<String, OsString>);

impl Scripts {
    pub(super) fn new(
        connection: &Connection,
        members: &[&Member],
        settings: &BTreeMap<String, String>,
    ) -> anyhow::Result<Self> {
        let addresses: Vec<&str> = members.iter().map(|member| member.api.as_str()).collect();
        // The `holdfast` beside this program, or the one to test, comes before an installed one.
        let this = std::env::current_exe().context("finding this program")?;
        let tested = std::env::var_os("HOLDFAST_BIN").map(PathBuf::from);
        let programs = tested.iter().chain([&this]).filter_map(|one| one.parent());
        let path = std::env::var_os("PATH").unwrap_or_default();
        let others = std::env::split_paths(&path);
        let path = std::env::join_paths(programs.map(Path::to_owned).chain(others))?;
        let ca_file = connection.ca_file.clone().unwrap_or_default();
        let fixed: [(&str, OsString); 5] = [
            ("HOLDFAST_ADDR", addresses.join(",").into()),
            ("HOLDFAST_TOKEN", connection.token.expose().into()),
            ("HOLDFAST_NAMESPACE", NAMESPACE.into()),
            ("HOLDFAST_CACERT", ca_file.into()),
            ("PATH", path),
        ];
        let given = settings
            .iter()
            .map(|(name, value)| (name.clone(), value.into()));
        let fixed = fixed
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value));
        Ok(Self(given.chain(fixed).collect()))
    }

    /// Runs a script with some more variables.
    pub(super) async fn run(
        &self,
        script: &str,
        variables: &[(&str, String)],
    ) -> anyhow::Result<()> {
        let running = Command::new("sh")
            .args(["-ec", script])
            .envs(&self.0)
            .envs(variables.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let done = timeout(SCRIPT_TIME, running).await;
        let done = done.context("a script of the plan takes too long")??;
        let error = String::from_utf8_lossy(&done.stderr);
        ensure!(
            done.status.success(),
            "a script of the plan failed: {}",
            error.trim()
        );
        Ok(())
    }
}

/// A member, as one node sees it.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Member {
    pub(crate) id: u64,
    /// URL of its API.
    pub(crate) api: String,
    /// Or empty.
    pub(crate) region: String,
    /// Whether it votes.
    pub(crate) voter: bool,
    /// Whether it answers its peers and has caught up.
    pub(crate) healthy: bool,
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
    pub(crate) leader: Option<u64>,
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
        Self {
            ok,
            what: what.into(),
        }
    }
}

impl Members {
    /// Asks any node. Works without a leader too.
    pub(crate) async fn find(client: &Client) -> anyhow::Result<Self> {
        let listed = ask(client, "sys/ha-status").await?;
        let health = ask(client, "sys/storage/raft/autopilot/state").await?;
        let seal = ask(client, "sys/seal-status").await?;
        let mut members = Self {
            cluster: text(&seal["cluster_name"]),
            ..Self::default()
        };
        for node in listed["nodes"].as_array().into_iter().flatten() {
            let id = node["node_id"].as_u64().context("a node has no id")?;
            if node["active_node"] == json!(true) {
                members.leader = Some(id);
            }
            let server = &health["data"]["servers"][id.to_string()];
            members.all.push(Member {
                id,
                api: text(&node["api_address"]),
                region: text(&node["region"]),
                voter: node["voter"] == json!(true),
                healthy: server["healthy"] == json!(true),
                sealed: node["sealed"] == json!(true),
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

    /// The members with these ids.
    pub(crate) fn only(&self, ids: &[u64]) -> Vec<&Member> {
        let chosen = self.all.iter().filter(|member| ids.contains(&member.id));
        chosen.collect()
    }

    /// The ids of sealed members.
    pub(super) fn sealed(&self) -> BTreeSet<u64> {
        let sealed = self.all.iter().filter(|member| member.sealed);
        sealed.map(|member| member.id).collect()
    }

    /// The ids of the members that hold a read lease. The leader's does not count: it may have one only as the leader.
    pub(super) fn holders(&self) -> BTreeSet<u64> {
        let holders = self.all.iter().filter(|member| member.read_lease);
        let ids = holders.map(|member| member.id);
        ids.filter(|id| Some(*id) != self.leader).collect()
    }

    pub(super) fn are_ready(&self) -> bool {
        self.findings().iter().all(|finding| finding.ok)
    }

    /// Whether there is a leader and all members are healthy and unsealed.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = vec![match self.leader {
            Some(id) => Finding::new(true, format!("node {id} leads")),
            None => Finding::new(false, "there is no leader"),
        }];
        findings.extend(self.all.iter().map(|member| {
            let state = match (member.healthy, member.sealed) {
                (true, false) => "healthy, caught up, unsealed",
                (true, true) => "sealed",
                (false, _) => "does not answer its peers, or has not caught up",
            };
            let ok = member.healthy && !member.sealed;
            Finding::new(ok, format!("node {}: {state}", member.id))
        }));
        findings
    }

    /// The nodes that a fault affects.
    pub(crate) fn chosen(&self, fault: &Fault) -> anyhow::Result<Vec<u64>> {
        let mut view = ClusterView {
            leader: self.leader,
            holders: self.holders(),
            ..ClusterView::default()
        };
        for member in &self.all {
            view.nodes.push(member.id);
            if !member.region.is_empty() {
                let region = view.regions.0.entry(member.region.clone());
                region.or_default().push(member.id);
            }
        }
        let voters = self.all.iter().filter(|member| member.voter).count();
        let minority = voters.saturating_sub(1) / 2;
        let chosen = view.choose(&fault.target, u64::try_from(minority)?, 0);
        let chosen = chosen.with_context(|| {
            let target = json!(fault.target);
            format!("the cluster has no node for the target {target}; compare the plan with `holdfast operator members`")
        })?;
        let lost = self.only(&chosen).iter().filter(|one| one.voter).count();
        ensure!(
            fault.keeps_serving || lost <= minority,
            "the plan stops {lost} of {voters} voters, so no majority would be left"
        );
        Ok(chosen)
    }
}

async fn ask(client: &Client, path: &str) -> anyhow::Result<Json> {
    let request = Request::get(path).consistency(Consistency::Stale);
    let answer = client.call(request).await;
    let answer = answer.with_context(|| format!("reading {path}"))?;
    Ok(answer.body.unwrap_or_default())
}

fn text(value: &Json) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// The namespace of one rehearsal. It exists as long as that, so that others can see and end it. Its metadata says what
/// happens. Audit logs contain each change of the metadata in plain text, with the caller.
pub(super) struct Namespace {
    /// A client for the root namespace.
    pub(super) root: Client,
    /// A client for the namespace itself.
    inside: Client,
}

impl Namespace {
    pub(super) fn open(connection: &Connection, members: &[&Member]) -> anyhow::Result<Self> {
        Ok(Self {
            root: connection.client(members, "")?,
            inside: connection.client(members, NAMESPACE)?,
        })
    }

    /// The plan that is being rehearsed, if any.
    pub(super) async fn plan(&self) -> Result<Option<String>, CallError> {
        let found = self.root.read(NAMESPACE_ROUTE).await?;
        Ok(found.map(|found| {
            let data = found.data.unwrap_or_default();
            let plan = data
                .get("custom_metadata")
                .and_then(|all| all["plan"].as_str());
            plan.unwrap_or("unknown").to_owned()
        }))
    }

    /// Creates the namespace, with an engine at `canary/`.
    pub(super) async fn create(&self, plan: &str, nodes: &[u64]) -> anyhow::Result<()> {
        let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
        let metadata = json!({ "event": "begin", "plan": plan, "nodes": nodes.join(",") });
        let body = json!({ "custom_metadata": metadata });
        let created = self.root.write(NAMESPACE_ROUTE, body).await;
        created.context("creating the namespace gameday")?;
        let engine = json!({ "type": "kv", "options": { "version": "2" } });
        let mounted = self.inside.write("sys/mounts/canary", engine).await;
        // The mount exists if two rehearsals begin at the same time.
        mounted.context(
            "creating gameday/canary/; `gameday abort` removes what an earlier rehearsal has left",
        )?;
        Ok(())
    }

    /// Records the end and deletes the namespace. Succeeds if it does not exist.
    pub(super) async fn end(&self, plan: &str, aborted: Option<&str>) -> anyhow::Result<()> {
        let metadata = match aborted {
            None => json!({ "event": "end", "plan": plan }),
            Some(why) => json!({ "event": "abort", "plan": plan, "reason": why }),
        };
        for attempt in 1.. {
            let done = self.try_end(json!({ "custom_metadata": metadata })).await;
            match done {
                Ok(()) => break,
                Err(why) if attempt == ATTEMPTS || why.status() == Some(403) => {
                    bail!("deleting the namespace gameday, which contains only test data: {why}")
                }
                Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
            }
        }
        Ok(())
    }

    async fn try_end(&self, body: Json) -> Result<(), CallError> {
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
    use crate::gameday::Plan;
    use crate::scenario::Target;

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
            cluster: String::new(),
            leader: Some(1),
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
        assert_eq!(bad(&three), 3);
    }
}
