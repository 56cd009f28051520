//! Takes the samples and the log of one node.
//!
//! It reads only routes that describe the node or the cluster. All reads accept stale state, so
//! that they work without a leader.

use super::now_ms;
use crate::cmd::monitor::{LogStream, RECONNECT_PAUSE};
use crate::dialect::Dialect;
use crate::failure::Failure;
use clap::ValueEnum;
use futures::future::join_all;
use holdfast_client::{CallError, Client, Consistency, Request, Response};
use holdfast_types::{Date, rfc3339};
use serde_json::{Value as Json, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// Longest wait for one response.
const ANSWER_TIME: Duration = Duration::from_secs(15);
/// Maximum size in bytes of the log that `holdfast debug` collects from a node.
const LOG_BYTES_MAX: usize = 64 * 1024 * 1024;
const MONITOR: &str = "sys/monitor";

/// A part of the archive. The names are Vault's, where it has them.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Target {
    Config,
    Host,
    Jobs,
    Log,
    Members,
    Metrics,
    ReplicationStatus,
    Requests,
    ServerStatus,
    #[value(hide = true)]
    Pprof,
}

/// What to collect, and how.
pub(super) struct Plan {
    pub(super) targets: Vec<Target>,
    pub(super) end: Instant,
    pub(super) interval: Duration,
    pub(super) metrics_interval: Duration,
    pub(super) log_level: String,
    pub(super) log_format: String,
}

/// Keeps what it has collected, so that its work can be dropped at any moment.
pub(super) struct Collector {
    address: String,
    client: Client,
    dialect: Dialect,
    /// The samples for each JSON file.
    samples: RefCell<BTreeMap<&'static str, Vec<Json>>>,
    /// The other files.
    texts: RefCell<BTreeMap<String, String>>,
    /// How often each path failed with each error.
    missing: RefCell<BTreeMap<(&'static str, String), u32>>,
}

impl Collector {
    pub(super) fn new(address: String, client: Client, dialect: Dialect) -> Self {
        Self {
            address,
            client,
            dialect,
            samples: RefCell::default(),
            texts: RefCell::default(),
            missing: RefCell::default(),
        }
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) async fn run(&self, plan: &Plan) {
        let targets = plan.targets.iter();
        join_all(targets.map(|target| self.collect(*target, plan))).await;
    }

    async fn collect(&self, target: Target, plan: &Plan) {
        let (file, paths) = match target {
            Target::Log => return self.log(plan).await,
            Target::Metrics => return self.metrics(plan).await,
            Target::Pprof => return self.miss("sys/pprof", "Holdfast has no profiler".to_owned()),
            Target::Config => {
                let paths = ["sys/config/state/sanitized", "sys/loggers"];
                return self.sample("config.json", &paths).await;
            }
            Target::Host => ("host_info.json", vec!["sys/host-info"]),
            Target::Jobs => ("jobs.json", vec!["sys/jobs"]),
            Target::Members => {
                ("members.json", vec!["sys/ha-status", "sys/storage/raft/autopilot/state"])
            }
            Target::ReplicationStatus => {
                ("replication_status.json", vec!["sys/replication/status"])
            }
            Target::Requests => ("requests.json", vec!["sys/in-flight-req"]),
            Target::ServerStatus => {
                ("server_status.json", vec!["sys/health", "sys/seal-status", "sys/leader"])
            }
        };
        loop {
            let began = Instant::now();
            self.sample(file, &paths).await;
            if !wait(began + plan.interval, plan.end).await {
                return;
            }
        }
    }

    async fn sample(&self, file: &'static str, paths: &[&'static str]) {
        let timestamp = rfc3339(Date::from_unix_ms(now_ms()));
        let responses = join_all(paths.iter().map(|path| self.read(path))).await;
        if responses.iter().all(Option::is_none) {
            return;
        }
        let mut sample = json!({ "timestamp": timestamp });
        for (path, response) in paths.iter().zip(responses) {
            if let Some(response) = response {
                let data = response.data().cloned().map(Json::Object);
                sample[*path] = data.or(response.body).unwrap_or_default();
            }
        }
        self.samples.borrow_mut().entry(file).or_default().push(sample);
    }

    async fn metrics(&self, plan: &Plan) {
        loop {
            let (began, time) =
                (Instant::now(), rfc3339(Date::from_unix_ms(now_ms())).replace(':', "-"));
            if let Some(response) = self.read("sys/metrics").await {
                let text = response.text.unwrap_or_default();
                self.texts.borrow_mut().insert(format!("metrics/{time}.txt"), text);
            }
            if !wait(began + plan.metrics_interval, plan.end).await {
                return;
            }
        }
    }

    /// Connects again until the end, because a node that was sealed or down can come back.
    async fn log(&self, plan: &Plan) {
        while Instant::now() < plan.end {
            let opening = LogStream::open(&self.client, &plan.log_level, &plan.log_format);
            let pause = match self.answer(MONITOR, opening).await {
                None => plan.metrics_interval,
                Some(stream) => match timeout_at(plan.end, self.copy(stream)).await {
                    Ok(true) => RECONNECT_PAUSE,
                    Ok(false) | Err(_) => return,
                },
            };
            sleep_until(plan.end.min(Instant::now() + pause)).await;
        }
    }

    /// Returns whether there is room for more.
    async fn copy(&self, mut stream: LogStream) -> bool {
        while let Some(lines) = stream.next_lines().await {
            let mut texts = self.texts.borrow_mut();
            let log = texts.entry("holdfast.log".to_owned()).or_default();
            if log.len() + lines.len() > LOG_BYTES_MAX {
                let why = "the rest of the log is too large; choose another --log-level";
                self.miss(MONITOR, why.to_owned());
                return false;
            }
            log.push_str(&lines);
        }
        self.miss(MONITOR, "the stream ended early, so the log has a gap".to_owned());
        true
    }

    async fn read(&self, path: &'static str) -> Option<Response> {
        let mut request = Request::get(path).consistency(Consistency::Stale);
        if path == "sys/health" {
            request = request.any_status();
        }
        self.answer(path, self.client.call(request)).await
    }

    async fn answer<T>(
        &self,
        path: &'static str,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Option<T> {
        let why = match timeout(ANSWER_TIME, Box::pin(call)).await {
            Ok(Ok(answer)) => return Some(answer),
            Ok(Err(error)) => Failure::from(error).in_dialect(self.dialect).first_line(),
            Err(_) => "no response in time".to_owned(),
        };
        self.miss(path, why);
        None
    }

    fn miss(&self, path: &'static str, why: String) {
        *self.missing.borrow_mut().entry((path, why)).or_default() += 1;
    }

    /// The names and contents of the files, in a directory that is named after the address.
    pub(super) fn take_files(&self) -> Vec<(String, String)> {
        let host = self.address.split_once("://").map_or(self.address(), |(_, host)| host);
        let is_unusual = |c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '-';
        let directory = format!("node-{}", host.trim_matches('/').replace(is_unusual, "_"));
        let samples = self
            .samples
            .take()
            .into_iter()
            .map(|(name, all)| (name.to_owned(), format!("{:#}\n", Json::Array(all))));
        let files = samples.chain(self.texts.take());
        files.map(|(name, text)| (format!("{directory}/{name}"), text)).collect()
    }

    /// What could not be collected, for `index.json`.
    pub(super) fn take_missing(&self) -> Vec<Json> {
        let (node, missing) = (self.address(), self.missing.take().into_iter());
        missing
            .map(|((path, why), count)| json!({ "node": node, "path": path, "error": why, "count": count }))
            .collect()
    }
}

/// Waits for the time of the next sample. The last one is taken at the end; after it, returns false.
async fn wait(next: Instant, end: Instant) -> bool {
    let is_before_end = Instant::now() < end;
    sleep_until(next.min(end)).await;
    is_before_end
}
