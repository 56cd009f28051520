//! Metrics with Vault's names, types, units and labels, for `telemetry.vault_metrics`.

use super::Sources;
use crate::base::Base;
use crate::base::vault_metrics::VaultMetrics;
use crate::cluster::members::show_state;
use holdfast_access::TokenRecord;
use holdfast_barrier::{Name, ScanGuard, Stored, Txn};
use holdfast_contract::{Lease, Refusal, namespaces};
use holdfast_machine::Role;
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
const LEASES: &str = "expire_num_leases";
const IRREVOCABLE: &str = "expire_num_irrevocable_leases";

/// Values by the metric's name and labels.
type Gauges = BTreeMap<(&'static str, String), u64>;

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
        if std::mem::replace(&mut previous, name) != name {
            writeln!(text, "# TYPE vault_{name} gauge")?;
        }
        writeln!(text, "vault_{name}{labels} {value}")?;
    }
    let (hits, misses) = sources.base.barrier.cache_counts();
    let failures = [&own.audit_requests, &own.audit_responses].map(|it| it.lock().failures);
    for (name, value) in [
        ("audit_log_request_failure", failures[0]),
        ("audit_log_response_failure", failures[1]),
        ("cache_hit", hits),
        ("cache_miss", misses),
    ] {
        writeln!(text, "# TYPE vault_{name} counter\nvault_{name} {value}")?;
    }
    for (name, summary) in [
        ("audit_log_request", &own.audit_requests),
        ("audit_log_response", &own.audit_responses),
        ("core_handle_login_request", &own.logins),
        ("core_handle_request", &own.requests),
        ("core_leadership_lost", &own.leadership_lost),
    ] {
        let summary = summary.lock().clone();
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

fn cluster_label(base: &Base) -> String {
    // It is empty on a node that was just sealed, as in Vault.
    let name = base.begin_local().and_then(|txn| Ok(txn.display_name()?));
    format!("cluster={}", json!(name.unwrap_or_default()))
}

fn gauges(sources: &Sources<'_>) -> Gauges {
    let counts = sources.base.barrier.memory::<Mutex<LeaderCounts>>();
    let (base, mut all) = (sources.base, counts.lock().gauges.clone());
    let mut set = |name, labels: &str, value: u64| all.insert((name, labels.to_owned()), value);
    let (status, label) = (base.barrier.replica().status(), cluster_label(base));
    let (cluster, leads) = (format!("{{{label}}}"), status.role == Role::Leader);
    let peer = format!("{{{label},peer_id=\"{}\"}}", status.node);
    let running = base.metrics.load.requests.get().unsigned_abs();
    let pending = status.committed.saturating_sub(status.applied);
    set("core_active", &cluster, leads.into());
    set("core_in_flight_requests", &cluster, running);
    set(
        "core_unsealed",
        &cluster,
        (!base.barrier.is_sealed()).into(),
    );
    set("raft_storage_stats_applied_index", &peer, status.applied);
    set("raft_storage_stats_commit_index", &peer, status.committed);
    set("raft_storage_stats_fsm_pending", &peer, pending);
    set("raft_storage_stats_term", &peer, status.term);
    // A sealed node serves no metrics, so the others report it.
    for sealed in status
        .members
        .iter()
        .filter(|it| it.sealed == Some(true) && it.id != status.node)
    {
        let labels = format!("{{{label},peer_id=\"{}\"}}", sealed.id);
        set("core_unsealed", &labels, 0);
    }
    if leads && let Ok(state) = show_state(&base.barrier, sources.observed) {
        let state = json!(state.data);
        let tolerance = state["failure_tolerance"].as_u64().unwrap_or(0);
        set("raft_peers", "", status.members.len() as u64);
        set("autopilot_failure_tolerance", "", tolerance);
        set("autopilot_healthy", "", (state["healthy"] == true).into());
        for (id, server) in state["servers"].as_object().into_iter().flatten() {
            let (labels, is_healthy) = (format!("{{node_id=\"{id}\"}}"), server["healthy"] == true);
            set("autopilot_node_healthy", &labels, is_healthy.into());
        }
    }
    all
}

/// Counts tokens and leases while this node leads, and measures how long it led.
pub(crate) async fn run_counts(base: &Base, leads: &(impl Fn() -> bool + Sync)) {
    let Some(own) = &base.metrics.vault else {
        return;
    };
    let mut leading = None;
    loop {
        let counts = base.barrier.memory::<Mutex<LeaderCounts>>();
        if leads() && !base.barrier.is_sealed() {
            leading.get_or_insert_with(Instant::now);
            if counts.lock().next.is_none_or(|next| next <= Instant::now()) {
                counts.lock().next = Some(Instant::now() + COUNT_INTERVAL);
                match count(base).await {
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

async fn count(base: &Base) -> Result<Gauges, Refusal> {
    let mut all = Gauges::from([LEASES, IRREVOCABLE].map(|name| ((name, String::new()), 0)));
    let mut add = |name, labels, is: bool| *all.entry((name, labels)).or_default() += u64::from(is);
    let cluster = cluster_label(base);
    let add_token = |txn: &mut Txn, token: TokenRecord| {
        // Stored records without an accessor are only the parents of tokens.
        if let Some(home) = namespaces::by_id(txn, token.namespace)?.filter(|_| !token.is_batch()) {
            let home = json!(home.path.strip_suffix('/').unwrap_or("root"));
            let fits = |bound: &u64| (1..=bound * 60).contains(&token.ttl_s);
            let ttl = (TTL_MINUTES.iter().position(fits)).map_or("+Inf", |at| TTL_LABELS[at]);
            let by_ttl = format!("{{{cluster},creation_ttl=\"{ttl}\",namespace={home}}}");
            let by_namespace = format!("{{{cluster},namespace={home}}}");
            add("token_count", by_namespace, true);
            add("token_count_by_ttl", by_ttl, true);
            add(LEASES, String::new(), token.ttl_s > 0);
        }
        Ok(())
    };
    visit_all(base, NamespaceId::ROOT, Class::Token, add_token).await?;
    for namespace in base.all_namespaces()? {
        visit_all(base, namespace, Class::Lease, |_, lease: Lease| {
            add(LEASES, String::new(), true);
            add(IRREVOCABLE, String::new(), lease.due_ms.is_none());
            Ok(())
        })
        .await?;
    }
    Ok(all)
}

async fn visit_all<T: Stored>(
    base: &Base,
    namespace: NamespaceId,
    class: Class,
    mut visit: impl FnMut(&mut Txn, T) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let (all, mut cursor, mut found) = (Name::new(namespace, class), Vec::new(), PAGE);
    while found == PAGE {
        sleep(PAUSE).await;
        let mut txn = base.begin_local()?;
        let page = txn.read_below(&all, &mut cursor, PAGE, ScanGuard::PointInTime)?;
        found = page.len();
        (page.into_iter()).try_for_each(|(_, record)| visit(&mut txn, record))?;
    }
    Ok(())
}
