//! Metrics with Vault's names, types, units and labels, for `telemetry.vault_metrics`.

use super::Sources;
use holdfast_access::TokenRecord;
use holdfast_barrier::{Name, ScanGuard, Stored, Txn};
use holdfast_contract::{Lease, Refusal, namespaces};
use holdfast_core::Core;
use holdfast_core::vault_metrics::{Summary, VaultMetrics, WINDOW};
use holdfast_machine::Role;
use holdfast_membership::raft_status::show_state;
use holdfast_types::{Class, NamespaceId};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Vault's format. OpenMetrics has no counters without the suffix `_total`.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// How often the leader counts tokens and leases, and in what steps.
const COUNT_INTERVAL: Duration = Duration::from_secs(600);
const PAGE: usize = 500;
const PAUSE: Duration = Duration::from_millis(20);
/// The values of `creation_ttl`, and their upper bounds in minutes.
const TTL_LABELS: [&str; 9] = ["1m", "10m", "20m", "1h", "2h", "1d", "2d", "7d", "30d"];
const TTL_MINUTES: [u64; 9] = [1, 10, 20, 60, 120, 1440, 2880, 10_080, 43_200];
const LEASES: &str = "expire.num_leases";
const IRREVOCABLE: &str = "expire.num_irrevocable_leases";

type Labels = BTreeMap<&'static str, String>;
/// Values by the metric's name and labels. Names have dots, which are underscores for Prometheus.
type Gauges = BTreeMap<(&'static str, Labels), u64>;

/// The leader's numbers of tokens and leases.
#[derive(Default)]
struct LeaderCounts {
    gauges: Gauges,
    next: Option<Instant>,
}

/// Converts OpenMetrics text to [`CONTENT_TYPE`], and appends the metrics.
pub(super) fn append(text: &mut String, sources: &Sources<'_>, own: &VaultMetrics) -> fmt::Result {
    for line in text.clone().lines() {
        if let ["#", "TYPE", name, "counter"] = line.split(' ').collect::<Vec<_>>()[..] {
            *text = text.replace(&format!(" {name} "), &format!(" {name}_total "));
        }
    }
    let mut previous = "";
    for ((name, labels), value) in gauges(sources) {
        let is_first = std::mem::replace(&mut previous, name) != name;
        let name = name.replace('.', "_");
        if is_first {
            writeln!(text, "# TYPE vault_{name} gauge")?;
        }
        let labels = labels.iter().map(|(name, value)| format!("{name}={}", json!(value)));
        match labels.collect::<Vec<_>>().join(",").as_str() {
            "" => writeln!(text, "vault_{name} {value}")?,
            labels => writeln!(text, "vault_{name}{{{labels}}} {value}")?,
        }
    }
    let (hits, misses) = sources.core.barrier.cache_counts();
    let failures = [&own.audit_requests, &own.audit_responses].map(|it| it.lock().failures);
    for (name, value) in [
        ("audit_log_request_failure", failures[0]),
        ("audit_log_response_failure", failures[1]),
        ("cache_hit", hits),
        ("cache_miss", misses),
    ] {
        writeln!(text, "# TYPE vault_{name} counter\nvault_{name} {value}")?;
    }
    for (name, summary) in summaries(own) {
        let (name, summary) = (name.replace('.', "_"), summary.lock().clone());
        let ms = |time: Duration| time.as_secs_f64() * 1000.0;
        writeln!(text, "# TYPE vault_{name} summary")?;
        for (quantile, percent) in [("0.5", 50), ("0.9", 90), ("0.99", 99)] {
            let value = summary.percentile(percent).map_or(f64::NAN, ms);
            writeln!(text, "vault_{name}{{quantile=\"{quantile}\"}} {value}")?;
        }
        writeln!(text, "vault_{name}_sum {}", ms(summary.sum))?;
        writeln!(text, "vault_{name}_count {}", summary.count)?;
    }
    Ok(())
}

pub(super) const fn summaries(own: &VaultMetrics) -> [(&'static str, &Mutex<Summary>); 5] {
    [
        ("audit.log_request", &own.audit_requests),
        ("audit.log_response", &own.audit_responses),
        ("core.handle_login_request", &own.logins),
        ("core.handle_request", &own.requests),
        ("core.leadership_lost", &own.leadership_lost),
    ]
}

fn cluster_label(core: &Core) -> Labels {
    // It is empty on a node that was just sealed, as in Vault.
    let name = core.begin_local().and_then(|txn| Ok(txn.display_name()?));
    Labels::from([("cluster", name.unwrap_or_default())])
}

fn with(labels: &Labels, name: &'static str, value: &(impl ToString + ?Sized)) -> Labels {
    let mut labels = labels.clone();
    labels.insert(name, value.to_string());
    labels
}

pub(super) fn gauges(sources: &Sources<'_>) -> Gauges {
    let counts = sources.core.barrier.memory::<Mutex<LeaderCounts>>();
    let (core, mut all) = (sources.core, counts.lock().gauges.clone());
    let mut set = |name, labels: &Labels, value: u64| all.insert((name, labels.clone()), value);
    let (status, cluster) = (core.barrier.replica().status(), cluster_label(core));
    let (none, leads) = (Labels::new(), status.role == Role::Leader);
    let peer = with(&cluster, "peer_id", &status.node);
    let running = core.metrics.load.requests.get().unsigned_abs();
    let pending = status.committed.saturating_sub(status.applied);
    set("core.active", &cluster, leads.into());
    set("core.in_flight_requests", &cluster, running);
    set("core.unsealed", &cluster, (!core.barrier.is_sealed()).into());
    set("raft_storage.stats.applied_index", &peer, status.applied);
    set("raft_storage.stats.commit_index", &peer, status.committed);
    set("raft_storage.stats.fsm_pending", &peer, pending);
    set("raft_storage.stats.term", &peer, status.term);
    // A sealed node serves no metrics, so the others report it.
    for sealed in status.members.iter().filter(|it| it.sealed == Some(true) && it.id != status.node)
    {
        set("core.unsealed", &with(&cluster, "peer_id", &sealed.id), 0);
    }
    if leads && let Ok(state) = show_state(&core.barrier, sources.observed) {
        let state = json!(state.data);
        let tolerance = state["failure_tolerance"].as_u64().unwrap_or(0);
        set("raft.peers", &none, status.members.len() as u64);
        set("autopilot.failure_tolerance", &none, tolerance);
        set("autopilot.healthy", &none, (state["healthy"] == true).into());
        for (id, server) in state["servers"].as_object().into_iter().flatten() {
            let (labels, is_healthy) = (with(&none, "node_id", id), server["healthy"] == true);
            set("autopilot.node.healthy", &labels, is_healthy.into());
        }
    }
    all
}

/// Counts tokens and leases while this node leads, and measures how long it led.
pub(crate) async fn run_counts(core: &Core, leads: &(impl Fn() -> bool + Sync)) {
    let Some(own) = &core.metrics.vault else {
        return;
    };
    let mut leading = None;
    loop {
        {
            let mut cache = own.cache_counts.lock();
            cache.retain(|(at, _)| at.elapsed() < WINDOW);
            cache.push_back((Instant::now(), core.barrier.cache_counts()));
        }
        let counts = core.barrier.memory::<Mutex<LeaderCounts>>();
        if leads() && !core.barrier.is_sealed() {
            leading.get_or_insert_with(Instant::now);
            if counts.lock().next.is_none_or(|next| next <= Instant::now()) {
                counts.lock().next = Some(Instant::now() + COUNT_INTERVAL);
                match count(core).await {
                    Ok(gauges) => counts.lock().gauges = gauges,
                    Err(error) => tracing::warn!(%error, "cannot count tokens and leases"),
                }
            }
        } else if let Some(since) = leading.take() {
            own.leadership_lost.lock().observe(since.elapsed(), false);
            *counts.lock() = LeaderCounts::default();
        }
        sleep(Duration::from_secs(1)).await;
    }
}

async fn count(core: &Core) -> Result<Gauges, Refusal> {
    let mut all = Gauges::from([LEASES, IRREVOCABLE].map(|name| ((name, Labels::new()), 0)));
    let mut add = |name, labels, is: bool| *all.entry((name, labels)).or_default() += u64::from(is);
    let cluster = cluster_label(core);
    let add_token = |txn: &mut Txn, token: TokenRecord| {
        // Stored records without an accessor are only the parents of tokens.
        if let Some(home) = namespaces::by_id(txn, token.namespace)?.filter(|_| !token.is_batch()) {
            let home = home.path.strip_suffix('/').unwrap_or("root");
            let fits = |bound: &u64| (1..=bound * 60).contains(&token.ttl_s);
            let ttl = (TTL_MINUTES.iter().position(fits)).map_or("+Inf", |at| TTL_LABELS[at]);
            let by_namespace = with(&cluster, "namespace", home);
            add("token.count.by_ttl", with(&by_namespace, "creation_ttl", ttl), true);
            add("token.count", by_namespace, true);
            add(LEASES, Labels::new(), token.ttl_s > 0);
        }
        Ok(())
    };
    visit_all(core, NamespaceId::ROOT, Class::Token, add_token).await?;
    for namespace in core.all_namespaces()? {
        visit_all(core, namespace, Class::Lease, |_, lease: Lease| {
            add(LEASES, Labels::new(), true);
            add(IRREVOCABLE, Labels::new(), lease.due_ms.is_none());
            Ok(())
        })
        .await?;
    }
    Ok(all)
}

async fn visit_all<T: Stored>(
    core: &Core,
    namespace: NamespaceId,
    class: Class,
    mut visit: impl FnMut(&mut Txn, T) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let (all, mut cursor, mut found) = (Name::new(namespace, class), Vec::new(), PAGE);
    while found == PAGE {
        sleep(PAUSE).await;
        let mut txn = core.begin_local()?;
        let page = txn.read_below(&all, &mut cursor, PAGE, ScanGuard::PointInTime)?;
        found = page.len();
        (page.into_iter()).try_for_each(|(_, record)| visit(&mut txn, record))?;
    }
    Ok(())
}
