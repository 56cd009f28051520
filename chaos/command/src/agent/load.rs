//! Starts the agent and its clients, and chooses their operations.

use super::driver::{Call, Driver};
use anyhow::{Context, ensure};
use holdfast_check::{Action, Consistency};
use holdfast_tests::{Cluster, Http, Process};
use holdfast_types::SplitMix64;
use holdfast_workload::Recorder;
use serde_json::json;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::process::Command;
use tokio::task::JoinSet;

pub(super) const LIBRARIES: [&str; 2] = ["hvac", "Go"];
/// The think time of each process of a library. A fault interrupts the requests of busy clients. The others send theirs
/// to a node that is already paused, which reads them only when it resumes.
const THINK_TIMES_MS: [u64; 6] = [0, 0, 0, 0, 250, 250];
/// Clients share one secret and one policy for this many operations. Nothing overwrites the pair afterwards, so the
/// final reads find a write that a resumed node applied late.
const OPERATIONS_PER_PAIR: u64 = 48;
/// Time limit for the agent to name its node, during which no fault is healed.
const STATUS_MAX: Duration = Duration::from_secs(2);
const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/clients");
const POLICY: &str = r#"
path "agent/*" { capabilities = ["create", "read", "update", "delete"] }
path "sys/policies/acl/agent-*" { capabilities = ["create", "read", "update", "delete"] }
path "sys/ha-status" { capabilities = ["read"] }
"#;

/// Python with hvac, and the Go toolchain.
pub(crate) fn programs() -> anyhow::Result<(OsString, OsString)> {
    let found = std::env::var_os("HOLDFAST_PYTHON").zip(std::env::var_os("HOLDFAST_GO"));
    found.context("it needs HOLDFAST_PYTHON (with hvac) and HOLDFAST_GO")
}

/// The agent and its clients. They end when this is dropped.
pub(crate) struct AgentLoad {
    workers: JoinSet<anyhow::Result<(Driver, Vec<Call>)>>,
    is_stopped: Arc<AtomicBool>,
    proxy: Http,
    _agent: Process,
}

impl AgentLoad {
    pub(crate) async fn start(
        cluster: &Cluster,
        clock: &Recorder,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let (python, go) = programs()?;
        let go_driver = cluster.build_go(go.as_ref(), "./driver".as_ref()).await?;
        let kv = Some(json!({ "type": "kv-v2" }));
        let mounted = cluster.root(1).try_send("POST", "sys/mounts/agent", kv).await?;
        ensure!(mounted.status.is_success(), "mounting KV: {}", mounted.text);
        let (agent, url) = cluster.start_agent(POLICY, "1h").await?;
        let mut hvac = Command::new(python);
        hvac.arg(format!("{SOURCES}/python/hvac_driver.py"));
        let mut workers = JoinSet::new();
        let next_id = Arc::new(AtomicU64::new(0));
        let is_stopped = Arc::new(AtomicBool::new(false));
        for (library, mut command) in LIBRARIES.into_iter().zip([hvac, Command::new(go_driver)]) {
            command.env_clear().env("VAULT_ADDR", &url);
            command.env("HOME", cluster.dir());
            for think_time in THINK_TIMES_MS.map(Duration::from_millis) {
                let mut driver = Driver::start(library, &mut command, clock.clone())?;
                // The first reply shows that the process is ready for the faults.
                let mut calls = vec![driver.call(next_id.fetch_add(1, Relaxed), read(0)).await?];
                let (next_id, is_stopped) = (Arc::clone(&next_id), Arc::clone(&is_stopped));
                workers.spawn(async move {
                    while !is_stopped.load(Relaxed) {
                        let id = next_id.fetch_add(1, Relaxed);
                        calls.push(driver.call(id, action(seed, id)).await?);
                        tokio::time::sleep(think_time).await;
                    }
                    Ok((driver, calls))
                });
            }
        }
        Ok(Self { workers, is_stopped, proxy: Http::new(&url), _agent: agent })
    }

    /// The node to which the agent sends requests now.
    pub(crate) async fn node(&self) -> Option<u64> {
        let request = self.proxy.try_send("GET", "sys/ha-status", None);
        let response = tokio::time::timeout(STATUS_MAX, request).await.ok()?.ok()?;
        response.body["data"]["answered_by"]["node_id"].as_u64()
    }

    /// Lets each client finish its current call.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    /// Reads every key once more, and returns all calls. All nodes must have resumed and caught up.
    pub(crate) async fn finish(mut self) -> anyhow::Result<Vec<Call>> {
        self.stop();
        let (mut reader, mut calls) = self.workers.join_next().await.context("no clients")???;
        while let Some(worker) = self.workers.join_next().await {
            calls.extend(worker??.1);
        }
        calls.sort_by_key(|call| call.operation.invoked_ns);
        let keys: BTreeSet<u64> = calls.iter().map(|call| call.key).collect();
        for key in keys {
            calls.push(reader.call(calls.len() as u64, read(key)).await?);
            // The run has failed, and every further read might wait for its timeout.
            if calls.last().is_some_and(|call| call.error.is_some()) {
                break;
            }
        }
        Ok(calls)
    }
}

const fn read(key: u64) -> Action {
    let consistency = Consistency::Linearizable;
    Action::Get { key, consistency }
}

fn action(seed: u64, id: u64) -> Action {
    let mut rng = SplitMix64(seed.rotate_left(32) ^ id);
    let key = id / OPERATIONS_PER_PAIR * 2 + rng.below(2);
    match rng.below(10) {
        0..5 => Action::Put { key, value: id, cas: None },
        5..7 => Action::Delete { key },
        _ => read(key),
    }
}
