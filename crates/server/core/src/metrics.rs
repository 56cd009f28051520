//! Counters and histograms, which are updated when something happens. `telemetry` exports them.

use crate::load::Load;
use crate::vault_metrics::VaultMetrics;
use holdfast_contract::{Class, Kind, Operation, Refusal, Reply};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use std::time::Duration;

/// Upper bounds of the latency buckets, seconds.
const LATENCY_S: [f64; 13] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0];
/// Upper bounds of the buckets for the time until a lease's credentials are revoked, seconds.
const REVOCATION_S: [f64; 8] = [0.1, 0.5, 1.0, 5.0, 30.0, 300.0, 3600.0, 36_000.0];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RequestLabels {
    class: &'static str,
    mount_type: &'static str,
    operation: &'static str,
    outcome: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ClassLabel {
    class: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct LoginLabels {
    method: &'static str,
    outcome: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OutcomeLabel {
    outcome: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct TaskLabel {
    task: &'static str,
}

type Histograms<L> = Family<L, Histogram, fn() -> Histogram>;

/// A metric that appears with its description also while it has no values. So all names can be
/// found on each node.
#[derive(Debug)]
pub struct Always<M>(pub M);

impl<M: EncodeMetric> EncodeMetric for Always<M> {
    fn encode(&self, encoder: MetricEncoder<'_>) -> std::fmt::Result {
        self.0.encode(encoder)
    }

    fn metric_type(&self) -> MetricType {
        self.0.metric_type()
    }
}

/// The kinds of background work.
#[derive(Clone, Copy)]
pub enum Background {
    Job,
    Lease,
    Sync,
    /// A loop that finds or does work, such as the expiry of tokens.
    Loop,
}

impl Background {
    pub(crate) const ALL: [Self; 4] = [Self::Job, Self::Lease, Self::Sync, Self::Loop];

    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Job => "job",
            Self::Lease => "lease",
            Self::Sync => "sync",
            Self::Loop => "loop",
        }
    }
}

/// The outcome of an attempt to revoke a lease's credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revocation {
    /// Revoked, with the milliseconds since the lease ended.
    Done(u64),
    /// It will be retried.
    Failed,
    /// It failed too often: the lease is irrevocable.
    GivenUp,
}

/// A request, as it is counted.
pub struct Counted<'a> {
    pub operation: Operation,
    /// The kind of its mount; `None` if it was not found.
    pub kind: Option<&'static Kind>,
    /// Whether its route accepts logins.
    pub is_login: bool,
    /// Whether its path begins with `sys/`.
    pub is_system: bool,
    pub result: &'a Result<Reply, Refusal>,
    pub took: Duration,
}

/// The counters and histograms of a node.
pub struct Metrics {
    pub registry: Registry,
    requests: Family<RequestLabels, Counter>,
    latency: Histograms<ClassLabel>,
    conflicts: Counter,
    logins: Family<LoginLabels, Counter>,
    revocations: Family<OutcomeLabel, Counter>,
    revocation_time: Histogram,
    background_failures: Family<TaskLabel, Counter>,
    /// Linearizable reads of clients that used the read index. The replica counts the local ones.
    pub quorum_reads: Counter,
    pub load: Load,
    pub vault: Option<Box<VaultMetrics>>,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let latency: fn() -> Histogram = || Histogram::new(LATENCY_S);
        let mut made = Self {
            registry: Registry::with_prefix("holdfast"),
            requests: Family::default(),
            latency: Family::new_with_constructor(latency),
            conflicts: Counter::default(),
            logins: Family::default(),
            revocations: Family::default(),
            revocation_time: Histogram::new(REVOCATION_S),
            background_failures: Family::default(),
            quorum_reads: Counter::default(),
            load: Load::default(),
            vault: None,
        };
        // From the start, so that the first failure is an increase.
        for outcome in ["ok", "failed", "given_up"] {
            drop(made.revocations.get_or_create(&OutcomeLabel { outcome }));
        }
        for task in Background::ALL.map(Background::label) {
            drop(made.background_failures.get_or_create(&TaskLabel { task }));
        }
        made.register();
        made
    }

    fn register(&mut self) {
        let registry = &mut self.registry;
        registry.register(
            "requests",
            "Number of completed requests",
            Always(self.requests.clone()),
        );
        registry.register_with_unit(
            "request",
            "Duration of requests",
            Unit::Seconds,
            Always(self.latency.clone()),
        );
        registry.register(
            "conflicts",
            "Number of transactions retried after a conflict",
            self.conflicts.clone(),
        );
        registry.register("logins", "Number of logins", Always(self.logins.clone()));
        registry.register(
            "lease_revocations",
            "Number of attempts to revoke the credentials of expired or revoked leases",
            self.revocations.clone(),
        );
        registry.register_with_unit(
            "lease_revocation",
            "Time from the end of a lease until its credentials were revoked",
            Unit::Seconds,
            self.revocation_time.clone(),
        );
        registry.register(
            "background_failures",
            "Number of background tasks that failed or panicked",
            self.background_failures.clone(),
        );
        self.load.register(registry);
    }

    pub fn observe(&self, request: &Counted<'_>) {
        let outcome = outcome(request.result);
        let class = class(request);
        let labels = RequestLabels {
            class,
            mount_type: request.kind.map_or("none", |kind| kind.name),
            operation: operation(request.operation),
            outcome,
        };
        self.requests.get_or_create(&labels).inc();
        let latency = self.latency.get_or_create(&ClassLabel { class });
        latency.observe(request.took.as_secs_f64());
        drop(latency);
        match &self.vault {
            Some(vault) if request.is_login => vault.logins.lock().observe(request.took, false),
            Some(vault) => vault.requests.lock().observe(request.took, false),
            None => {}
        }
        if let (true, Some(kind)) = (request.is_login, request.kind)
            && let Some(outcome) = login_outcome(request.result, outcome)
        {
            let method = kind.name;
            let labels = LoginLabels { method, outcome };
            self.logins.get_or_create(&labels).inc();
        }
    }

    pub(crate) fn conflict(&self) {
        self.conflicts.inc();
    }

    pub fn background_failure(&self, kind: Background) {
        let task = kind.label();
        self.background_failures.get_or_create(&TaskLabel { task }).inc();
    }

    pub fn revocation(&self, revocation: Revocation) {
        let outcome = match revocation {
            Revocation::Done(after_ms) => {
                let after = Duration::from_millis(after_ms);
                self.revocation_time.observe(after.as_secs_f64());
                "ok"
            }
            Revocation::Failed => "failed",
            Revocation::GivenUp => "given_up",
        };
        self.revocations.get_or_create(&OutcomeLabel { outcome }).inc();
    }
}

pub const fn operation(operation: Operation) -> &'static str {
    match operation {
        Operation::Read => "read",
        Operation::List => "list",
        Operation::Scan => "scan",
        Operation::Write => "write",
        Operation::Patch => "patch",
        Operation::Delete => "delete",
    }
}

/// What a request is for: `fetch` reads secrets, `change` is any other use of a secrets engine.
/// `unknown` has no mount: there is none, or the request failed before it was looked up, for
/// example because there is no leader.
fn class(request: &Counted<'_>) -> &'static str {
    let reads = matches!(request.operation, Operation::Read | Operation::List | Operation::Scan);
    match request.kind.map(|kind| kind.class) {
        _ if request.is_login => "login",
        Some(Class::Secret) if reads => "fetch",
        Some(Class::Secret) => "change",
        None if !request.is_system => "unknown",
        _ => "system",
    }
}

/// `denied` and `refused` are errors of clients, `upstream` those of other systems. The rest is the
/// cluster's fault.
pub const fn outcome(result: &Result<Reply, Refusal>) -> &'static str {
    match result {
        Ok(_) => "ok",
        Err(Refusal::Denied | Refusal::InvalidToken | Refusal::DeniedWith(_)) => "denied",
        Err(Refusal::Sealed) => "sealed",
        Err(Refusal::Upstream(_)) => "upstream",
        Err(Refusal::Plugin(refused)) if refused.status >= 500 => "upstream",
        Err(Refusal::Unavailable(_) | Refusal::Behind | Refusal::Commit(_)) => "unavailable",
        Err(Refusal::Internal(_) | Refusal::Txn(_)) => "internal",
        Err(_) => "refused",
    }
}

/// The outcome of a login. `None` for its first step, such as the address of an identity provider.
fn login_outcome(
    result: &Result<Reply, Refusal>,
    request_outcome: &'static str,
) -> Option<&'static str> {
    match result {
        Ok(reply) if reply.wrap.is_some() => Some("ok"),
        Ok(reply) => match &reply.auth {
            Some(auth) if auth.mfa.is_some() => Some("mfa_required"),
            Some(_) => Some("ok"),
            None => None,
        },
        Err(_) if matches!(request_outcome, "denied" | "refused") => Some("refused"),
        Err(_) => Some("error"),
    }
}
