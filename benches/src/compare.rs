//! Reads and writes in the steady state: beside other systems, and with read leases.
//!
//! Each ratio is of two phases of one round.

use crate::etcd::Etcd;
use crate::failover::resident_mib;
use crate::kv::Kv;
use crate::programs::{BenchPlan, cluster_of, version};
use crate::report::Latency;
use crate::results::{BenchResults, turns};
use crate::stampede::Servers;
use crate::store::{Data, Kind, Loaded, Phase, Store};
use crate::vault::Vault;
use holdfast_tests::{Cluster, binary};

const STEADY: &str = "Steady state";
const COST: &str = "Cost of a request";

#[derive(Clone)]
enum AnyStore {
    Kv(Kv),
    Etcd(Etcd),
}

impl Store for AnyStore {
    async fn write(&self, client: usize, key: u64, value: &str) -> bool {
        match self {
            Self::Kv(store) => store.write(client, key, value).await,
            Self::Etcd(store) => store.write(client, key, value).await,
        }
    }

    async fn read(&self, client: usize, key: u64) -> bool {
        match self {
            Self::Kv(store) => store.read(client, key).await,
            Self::Etcd(store) => store.read(client, key).await,
        }
    }

    fn processes(&self) -> Vec<u32> {
        match self {
            Self::Kv(store) => store.processes(),
            Self::Etcd(store) => store.processes(),
        }
    }
}

pub(crate) async fn measure(
    plan: &BenchPlan,
    phases: &[Phase],
    results: &mut BenchResults,
) -> anyhow::Result<()> {
    for program in [&plan.previous, &plan.vault, &plan.etcd].into_iter().flatten() {
        results.table(STEADY).beside(version(program)?);
    }
    let (mut clusters, mut audited, mut systems) = (Vec::new(), Vec::new(), Vec::new());
    let mut add = |name, store, data| systems.push(Loaded::new(name, store, plan.span, data));
    for (name, program) in plan.builds() {
        let cluster = clusters.push_mut(cluster_of(&program, 3).made_ready().await);
        let servers = audited.push_mut(Servers::of(cluster).await?);
        add(name, AnyStore::Kv(servers.kv.clone()), Data::STEADY);
    }
    let vault;
    if let Some(program) = &plan.vault {
        vault = Vault::start(program).await?;
        audited.push(vault.servers.clone());
        add("Vault", AnyStore::Kv(vault.servers.kv.clone()), Data::FOR_VAULT);
    }
    if let Some(program) = &plan.etcd {
        add("etcd", AnyStore::Etcd(Etcd::start(program).await?), Data::STEADY);
    }
    for &phase in phases {
        for servers in &audited {
            servers.set_audit(phase.is_audited).await?;
        }
        let count = if phase.is_audited { audited.len() } else { systems.len() };
        for round in 0..plan.rounds {
            let measured = run_round(&mut systems[..count], phase, round, STEADY, results).await?;
            if phase == Phase::usual(phase.kind) {
                add_costs(&systems, &measured, phase.kind, results)?;
            }
        }
    }
    Ok(())
}

pub(crate) async fn measure_read_leases(
    plan: &BenchPlan,
    phases: &[Phase],
    results: &mut BenchResults,
) -> anyhow::Result<()> {
    let plain = Cluster::ready_for_load(3).await;
    let leased = cluster_of(&binary(), 3);
    leased.configure_read_leases(&[])?;
    let leased = leased.made_ready().await;
    leased.wait_for_read_leases(&[1, 2, 3]).await?;
    let mut systems = Vec::new();
    for (name, cluster) in [("with leases", &leased), ("without", &plain)] {
        systems.push(Loaded::new(name, Kv::of_holdfast(cluster).await?, plan.span, Data::STEADY));
    }
    for &phase in phases.iter().filter(|it| it.has_small_values() && !it.is_audited) {
        for round in 0..plan.rounds {
            run_round(&mut systems, phase, round, "With read leases", results).await?;
        }
    }
    Ok(())
}

/// Compares the first system with the others.
pub(crate) async fn run_round<S: Store>(
    systems: &mut [Loaded<S>],
    phase: Phase,
    round: u32,
    title: &str,
    results: &mut BenchResults,
) -> anyhow::Result<Vec<Latency>> {
    for system in &mut *systems {
        system.prepare(phase).await?;
    }
    let mut measured = vec![Latency::default(); systems.len()];
    for at in turns(round, systems.len()) {
        measured[at] = systems[at].run(phase).await?;
    }
    let (table, row) = (results.table(title), phase.to_string());
    let failed = measured.iter().map(|it| it.failed).sum();
    table.add(&row, &Latency { failed, ..measured[0] }.cells());
    for (system, theirs) in systems.iter().zip(&measured).skip(1) {
        table.add(
            &row,
            &[(&format!("÷ {}", system.name), measured[0].per_second / theirs.per_second)],
        );
    }
    Ok(measured)
}

fn add_costs(
    systems: &[Loaded<AnyStore>],
    measured: &[Latency],
    kind: Kind,
    results: &mut BenchResults,
) -> anyhow::Result<()> {
    for (system, Latency { usage, .. }) in systems.iter().zip(measured) {
        let cells: &[_] = match kind {
            Kind::Read => {
                &[("Read, CPU µs", usage.cpu_us), ("Read, generator µs", usage.generator_us)]
            }
            Kind::Write => &[
                ("Write, CPU µs", usage.cpu_us),
                ("kB written", usage.written_bytes / 1000.0),
                ("Disk flushes", usage.flushes),
                ("MiB a node", largest_mib(&system.store.processes())?),
            ],
            Kind::Mixed => &[],
        };
        results.table(COST).add(system.name, cells);
    }
    Ok(())
}

/// The resident memory of the largest of these processes.
pub(crate) fn largest_mib(processes: &[u32]) -> anyhow::Result<f64> {
    let larger = |most: f64, process: &u32| Ok(most.max(resident_mib(*process, "VmRSS")?));
    processes.iter().try_fold(0.0, larger)
}
