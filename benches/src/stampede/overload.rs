//! Open-loop writes at three times the cluster's best rate, while an operator works.
//!
//! The nodes get half the processors and the generator the others. If they shared them, it could not offer that load.

use super::{Servers, peak_mib};
use crate::access::post;
use crate::load;
use crate::report::{Latency, progress};
use crate::store::Store as _;
use crate::usage::Usage;
use anyhow::{Context as _, ensure};
use holdfast_tests::Http;
use serde::Serialize;
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::ops::Range;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The best rate is the highest with these numbers of clients.
const CLIENTS: [usize; 3] = [64, 256, 1024];
/// Maximum number of requests in flight. It is above what three nodes queue.
const IN_FLIGHT_MAX: usize = 9_000;
/// The time in which connections are opened and queues fill. It is not measured.
const WARM_UP: Duration = Duration::from_secs(10);
const OPERATOR_ROUNDS: u32 = 10;

#[derive(Serialize)]
pub(super) struct Overload {
    best_per_second: f64,
    /// The nodes' CPU time for a 404 that the listener answers directly. No refusal can cost less.
    cheapest_answer_us: f64,
    /// Its failures are those without `Retry-After`.
    served: Latency,
    refused: Latency,
    operator: Vec<(&'static str, Latency)>,
    peak_mib: f64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteResult {
    Served,
    Refused,
    Failed,
}

async fn write(nodes: Arc<[Http]>) -> WriteResult {
    let node = &nodes[fastrand::usize(..nodes.len())];
    let path = format!("secret/data/bench/{}", fastrand::u64(..));
    let body = format!(r#"{{"data":{{"v":"{:0256}"}}}}"#, fastrand::u64(..));
    match node.without_body(&path, Some(body)).await {
        Ok(answer) if answer.status() == 200 => WriteResult::Served,
        Ok(answer) if answer.headers().contains_key("retry-after") => WriteResult::Refused,
        other => {
            static FIRST: Once = Once::new();
            FIRST.call_once(|| {
                progress(&format!(
                    "first failure: {:?}",
                    other.map(|answer| answer.status())
                ))
            });
            WriteResult::Failed
        }
    }
}

async fn cheapest_answer_us(servers: &Servers, nodes: Arc<[Http]>, span: Duration) -> f64 {
    let answers = Arc::new(AtomicU32::new(0));
    let (before, counted) = (Usage::now(&servers.kv.processes()), Arc::clone(&answers));
    let closed = load::run(CLIENTS[2], span, move |_, _| {
        let nodes = Arc::clone(&nodes);
        counted.fetch_add(1, Ordering::Relaxed);
        async move {
            nodes[fastrand::usize(..nodes.len())]
                .without_body("", None)
                .await
                .is_ok()
        }
    });
    closed.await;
    let answers = answers.load(Ordering::Relaxed).into();
    Usage::now(&servers.kv.processes())
        .per_request(before, answers)
        .cpu_us
}

async fn new_token(servers: &Servers) -> anyhow::Result<Value> {
    let mut made = post(
        &servers.root,
        "auth/token/create",
        json!({ "policies": ["bench"] }),
    )
    .await?;
    Ok(made["auth"]["client_token"].take())
}

pub(super) async fn measure(
    servers: &Servers,
    share: &str,
    span: Duration,
) -> anyhow::Result<Overload> {
    let cores = std::thread::available_parallelism()?.get();
    ensure!(cores > 1, "measuring overload needs two processors");
    for node in servers.kv.processes() {
        pin(node, 0..cores / 2)?;
    }
    pin(std::process::id(), cores / 2..cores)?;
    let measured = measure_pinned(servers, share, span).await;
    pin(std::process::id(), 0..cores)?;
    measured
}

fn pin(process: u32, cores: Range<usize>) -> anyhow::Result<()> {
    let mut taskset = Command::new("taskset");
    taskset.args([
        "-acp",
        &format!("{}-{}", cores.start, cores.end - 1),
        &process.to_string(),
    ]);
    let output = taskset
        .output()
        .context("cannot run taskset; install util-linux")?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

async fn measure_pinned(
    servers: &Servers,
    share: &str,
    span: Duration,
) -> anyhow::Result<Overload> {
    let token = new_token(servers).await?;
    let token = token.as_str().context("no token was created")?;
    let client = |address: &String| Http::patient(address, &servers.ca).with_token(token);
    let nodes: Arc<[Http]> = servers.addresses.iter().map(client).collect();
    let mut best_per_second = 0.0_f64;
    for clients in CLIENTS {
        let nodes = Arc::clone(&nodes);
        let closed = load::run(clients, span, move |_, _| {
            let written = write(Arc::clone(&nodes));
            async { written.await == WriteResult::Served }
        });
        let rate = closed.await.per_second;
        progress(&format!(
            "Holdfast: {rate:.0} writes/s with {clients} clients"
        ));
        best_per_second = best_per_second.max(rate);
    }
    let mut victims = Vec::new();
    for _ in 0..OPERATOR_ROUNDS {
        victims.push(Some(json!({ "token": new_token(servers).await? })));
    }
    progress("Holdfast: three times that load");
    let (from, span) = (Instant::now() + WARM_UP, span * 4);
    let rounds = victims.len();
    let (results, health, unseal, revoke) = tokio::join!(
        offer(&nodes, 3.0 * best_per_second, from, span),
        operate(
            servers,
            "sys/health?standbyok=true",
            vec![None; rounds],
            from,
            span
        ),
        operate(
            servers,
            "sys/unseal",
            vec![Some(json!({ "key": share })); rounds],
            from,
            span
        ),
        operate(servers, "auth/token/revoke", victims, from, span),
    );
    let times = |wanted| -> Vec<Duration> {
        let matching = results.iter().filter(|(result, _)| *result == wanted);
        matching.map(|(_, took)| *took).collect()
    };
    Ok(Overload {
        best_per_second,
        cheapest_answer_us: cheapest_answer_us(servers, nodes, span / 4).await,
        served: Latency::of(
            times(WriteResult::Served),
            span,
            times(WriteResult::Failed).len() as u64,
        ),
        refused: Latency::of(times(WriteResult::Refused), span, 0),
        operator: vec![
            ("Health check", health),
            ("Key share", unseal),
            ("Token revocation", revoke),
        ],
        peak_mib: peak_mib(servers)?,
    })
}

/// Starts writes at a fixed rate. Returns those that ended within `span` after `from`, and all that failed.
async fn offer(
    nodes: &Arc<[Http]>,
    per_second: f64,
    from: Instant,
    span: Duration,
) -> Vec<(WriteResult, Duration)> {
    let (mut running, mut results) = (JoinSet::new(), Vec::new());
    let mut due = Instant::now();
    while Instant::now() < from + span {
        due += Duration::from_secs_f64(1.0 / per_second.max(1.0));
        if due > Instant::now() {
            sleep_until(due).await;
        }
        results.extend(std::iter::from_fn(|| running.try_join_next()).flatten());
        if running.len() < IN_FLIGHT_MAX {
            let (written, began) = (write(Arc::clone(nodes)), Instant::now());
            running.spawn(async move {
                let result = written.await;
                let counts =
                    result == WriteResult::Failed || (from..from + span).contains(&Instant::now());
                counts.then(|| (result, began.elapsed()))
            });
        }
    }
    results.extend(running.join_all().await);
    results.into_iter().flatten().collect()
}

/// Sends a request for each body, spread over the measured time.
async fn operate(
    servers: &Servers,
    path: &str,
    bodies: Vec<Option<Value>>,
    from: Instant,
    span: Duration,
) -> Latency {
    let (mut took, mut failed) = (Vec::new(), 0);
    for (round, body) in (0..).zip(bodies) {
        sleep_until(from + span * round / OPERATOR_ROUNDS).await;
        let began = Instant::now();
        match servers
            .root
            .status_only(path, body.map(|body| body.to_string()))
            .await
        {
            Ok(status) if status.is_success() => took.push(began.elapsed()),
            _ => failed += 1,
        }
    }
    Latency::of(took, span, failed)
}

impl Overload {
    pub(super) fn markdown(&self, out: &mut String) -> std::fmt::Result {
        let best = self.best_per_second;
        writeln!(
            out,
            "\nOffered {:.1} times its best rate of {best:.0} writes per second, Holdfast served {:.0}% of that rate, with at most {:.0} MiB a node. Its cheapest answer takes {:.0} µs of CPU time.\n\n\
             | Request | Per second | p50 ms | p99 ms | Failed |\n|---|--:|--:|--:|--:|",
            (self.served.per_second + self.refused.per_second) / best,
            100.0 * self.served.per_second / best,
            self.peak_mib,
            self.cheapest_answer_us
        )?;
        let writes = [
            ("Write, served", self.served),
            ("Write, refused with `Retry-After`", self.refused),
        ];
        for (name, row) in writes.iter().chain(&self.operator) {
            writeln!(
                out,
                "| {name} | {:.1} | {:.0} | {:.0} | {} |",
                row.per_second, row.p50_ms, row.p99_ms, row.failed
            )?;
        }
        Ok(())
    }
}
