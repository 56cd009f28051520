//! Open-loop writes at three times the cluster's best rate, while an operator works.
//!
//! The nodes get half the processors and the generator the others. If they shared them, it could not offer that load.

use super::{Servers, peak_mib, start_audited};
use crate::access::post;
use crate::load;
use crate::programs::{BenchPlan, version};
use crate::report::{Latency, explain_failure, progress};
use crate::results::{BenchResults, turns};
use crate::store::Store as _;
use crate::usage::Usage;
use anyhow::{Context as _, ensure};
use holdfast_tests::Http;
use serde_json::{Value, json};
use std::ops::Range;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The best rate is the highest with these numbers of clients.
const CLIENTS: [usize; 3] = [64, 256, 1024];
/// Maximum number of requests in flight. It is above what three nodes queue.
const IN_FLIGHT_MAX: usize = 9_000;
/// The time in which connections are opened and queues fill. It is not measured.
const WARM_UP: Duration = Duration::from_secs(10);
/// The time between two overloads, in which the nodes forget the first.
const CALM: Duration = Duration::from_secs(2);
const OPERATOR_ROUNDS: u32 = 10;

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
            explain_failure(&other.map(|answer| answer.status()));
            WriteResult::Failed
        }
    }
}

/// The nodes' CPU time for a 404 that the listener answers directly. No refusal can cost less.
async fn cheapest_answer_us(servers: &Servers, nodes: Arc<[Http]>, span: Duration) -> f64 {
    let answers = Arc::new(AtomicU32::new(0));
    let (before, counted) = (Usage::now(&servers.kv.processes()), Arc::clone(&answers));
    let closed = load::run(CLIENTS[2], span, move |_, _| {
        let nodes = Arc::clone(&nodes);
        counted.fetch_add(1, Ordering::Relaxed);
        async move { nodes[fastrand::usize(..nodes.len())].without_body("", None).await.is_ok() }
    });
    closed.await;
    let answers = answers.load(Ordering::Relaxed).into();
    Usage::now(&servers.kv.processes()).per_request(before, answers).cpu_us
}

async fn new_token(servers: &Servers) -> anyhow::Result<Value> {
    let mut made =
        post(&servers.root, "auth/token/create", json!({ "policies": ["bench"] })).await?;
    Ok(made["auth"]["client_token"].take())
}

pub(crate) async fn measure(plan: &BenchPlan, results: &mut BenchResults) -> anyhow::Result<()> {
    let cores = std::thread::available_parallelism()?.get();
    ensure!(cores > 1, "measuring overload needs two processors");
    let (table, builds) = (results.table("Overload"), plan.builds());
    if let Some(program) = &plan.previous {
        table.beside(version(program)?);
    }
    for round in 0..plan.rounds {
        for (name, program) in turns(round, builds.len()).map(|at| &builds[at]) {
            progress(&format!("{name}: round {} of {}", round + 1, plan.rounds));
            let (cluster, servers) = start_audited(program).await?;
            for node in servers.kv.processes() {
                pin(node, 0..cores / 2)?;
            }
            pin(std::process::id(), cores / 2..cores)?;
            let measured = measure_pinned(&servers, &cluster.keys.shares[0], plan.span).await;
            pin(std::process::id(), 0..cores)?;
            for (row, value) in measured? {
                table.add(row, &[(name, value)]);
            }
        }
    }
    Ok(())
}

fn pin(process: u32, cores: Range<usize>) -> anyhow::Result<()> {
    let mut taskset = Command::new("taskset");
    taskset.args(["-acp", &format!("{}-{}", cores.start, cores.end - 1), &process.to_string()]);
    let output = taskset.output().context("cannot run taskset; install util-linux")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

async fn measure_pinned(
    servers: &Servers,
    share: &str,
    span: Duration,
) -> anyhow::Result<Vec<(&'static str, f64)>> {
    let token = new_token(servers).await?;
    let token = token.as_str().context("no token was created")?;
    let client = |address: &String| Http::patient(address, &servers.ca).with_token(token);
    let nodes: Arc<[Http]> = servers.addresses.iter().map(client).collect();
    let best_per_second = best_rate(&nodes, span).await;
    let mut victims = Vec::new();
    for _ in 0..OPERATOR_ROUNDS {
        victims.push(Some(json!({ "token": new_token(servers).await? })));
    }
    progress("three times that load");
    let (from, span) = (Instant::now() + WARM_UP, span * 4);
    let (results, operator) = tokio::join!(
        offer(&nodes, 3.0 * best_per_second, from, span),
        operate_all(servers, share, victims, from, span)
    );
    let ended = |wanted| {
        let matching = results
            .iter()
            .filter(|(result, time)| *result == wanted && (from..from + span).contains(&time.end));
        Latency::of(matching.map(|(_, time)| time.end - time.start).collect(), span, 0)
    };
    let (served, refused) = (ended(WriteResult::Served), ended(WriteResult::Refused));
    let again = refusals_on_open_connections(&nodes, 3.0 * best_per_second, span / 2).await;
    let failed: f64 =
        results.iter().map(|(result, _)| f64::from(*result == WriteResult::Failed)).sum();
    Ok(vec![
        ("Best rate, writes per second", best_per_second),
        ("Answered ÷ best rate", (served.per_second + refused.per_second) / best_per_second),
        ("Served ÷ best rate", served.per_second / best_per_second),
        ("Served, p50 ms", served.p50_ms),
        ("Refused, p50 ms", refused.p50_ms),
        ("Refused, p99 ms", refused.p99_ms),
        ("The same on open connections", again.p99_ms),
        (
            "Operator's slowest request, ms",
            operator.iter().map(|it| it.longest_ms).fold(0.0, f64::max),
        ),
        (
            "Other failures",
            failed + again.failed + operator.iter().map(|it| it.failed).sum::<f64>(),
        ),
        ("Peak MiB a node", peak_mib(servers)?),
        ("Cheapest answer, CPU µs", cheapest_answer_us(servers, nodes, span / 4).await),
    ])
}

/// A second overload, from its beginning. The times of the first include thousands of TLS handshakes.
async fn refusals_on_open_connections(
    nodes: &Arc<[Http]>,
    per_second: f64,
    span: Duration,
) -> Latency {
    progress("that load again, on open connections");
    tokio::time::sleep(CALM).await;
    let results = offer(nodes, per_second, Instant::now(), span).await;
    let of = |wanted| results.iter().filter(move |(result, _)| *result == wanted);
    let times = of(WriteResult::Refused).map(|(_, time)| time.end - time.start);
    Latency::of(times.collect(), span, of(WriteResult::Failed).count() as u64)
}

async fn best_rate(nodes: &Arc<[Http]>, span: Duration) -> f64 {
    let mut best_per_second = 0.0_f64;
    for clients in CLIENTS {
        let nodes = Arc::clone(nodes);
        let closed = load::run(clients, span, move |_, _| {
            let written = write(Arc::clone(&nodes));
            async { written.await == WriteResult::Served }
        });
        let rate = closed.await.per_second;
        progress(&format!("{rate:.0} writes/s with {clients} clients"));
        best_per_second = best_per_second.max(rate);
    }
    best_per_second
}

/// Starts writes at a fixed rate. Ends `span` after `from`.
async fn offer(
    nodes: &Arc<[Http]>,
    per_second: f64,
    from: Instant,
    span: Duration,
) -> Vec<(WriteResult, Range<Instant>)> {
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
                (result, began..Instant::now())
            });
        }
    }
    results.extend(running.join_all().await);
    results
}

/// Checks health, gives a key share and revokes tokens.
async fn operate_all(
    servers: &Servers,
    share: &str,
    victims: Vec<Option<Value>>,
    from: Instant,
    span: Duration,
) -> Vec<Latency> {
    let requests = [
        ("sys/health?standbyok=true", vec![None; victims.len()]),
        ("sys/unseal", vec![Some(json!({ "key": share })); victims.len()]),
        ("auth/token/revoke", victims),
    ];
    futures::future::join_all(
        requests.map(|(path, bodies)| operate(servers, path, bodies, from, span)),
    )
    .await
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
        match servers.root.status_only(path, body.map(|body| body.to_string())).await {
            Ok(status) if status.is_success() => took.push(began.elapsed()),
            other => {
                explain_failure(&(path, other));
                failed += 1;
            }
        }
    }
    Latency::of(took, span, failed)
}
