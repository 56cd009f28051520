//! Reads and writes of Holdfast, etcd and Vault in the steady state.

use crate::etcd::Etcd;
use crate::failover::resident_mib;
use crate::kv::Kv;
use crate::report::Latency;
use crate::store::{Data, Loaded, Phase, Store};
use crate::vault::Vault;
use anyhow::{Context as _, ensure};
use holdfast_tests::{Cluster, binary};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The phases of one system.
pub(crate) type Phases = Vec<(Phase, Latency)>;

/// The results of one system.
#[derive(Default)]
pub(crate) struct System {
    /// What its program says about itself; empty if it was skipped.
    pub(crate) version: String,
    pub(crate) phases: Phases,
    /// Resident memory of a node in MiB after the phases with small values; the maximum of three nodes.
    pub(crate) loaded_mib: f64,
}

/// The programs to compare with.
pub(crate) struct Peers<'a> {
    pub(crate) etcd: Option<&'a Path>,
    pub(crate) vault: Option<&'a Path>,
}

/// Returns the results of Holdfast, etcd and Vault.
pub(crate) async fn measure(
    phases: Vec<Phase>,
    peers: &Peers<'_>,
    span: Duration,
) -> anyhow::Result<[System; 3]> {
    let mut ours = system(Some(&binary()))?;
    let (mut etcds, mut vaults) = (system(peers.etcd)?, system(peers.vault)?);
    let cluster = Cluster::ready_for_load(3).await;
    let holdfast = Kv::of_holdfast(&cluster).await?;
    let mut holdfast = Some(Loaded::new("Holdfast", holdfast, span, Data::STEADY));
    let mut etcd = match peers.etcd {
        Some(program) => Some(Loaded::new(
            "etcd",
            Etcd::start(program).await?,
            span,
            Data::STEADY,
        )),
        None => None,
    };
    let running = match peers.vault {
        Some(program) => Some(Vault::start(program).await?),
        None => None,
    };
    let vault = running.as_ref().map(|vault| vault.servers.kv.clone());
    let mut vault = vault.map(|kv| Loaded::new("Vault", kv, span, Data::FOR_VAULT));
    // In turns, because the speed of a shared machine changes from minute to minute.
    for phase in phases {
        run(&mut holdfast, phase, &mut ours).await?;
        run(&mut etcd, phase, &mut etcds).await?;
        run(&mut vault, phase, &mut vaults).await?;
    }
    Ok([ours, etcds, vaults])
}

fn system(program: Option<&Path>) -> anyhow::Result<System> {
    let Some(program) = program else {
        return Ok(System::default());
    };
    let advice = || {
        let program = program.display();
        format!(
            "cannot run {program}; name a peer with --etcd or --vault, or skip it with --without-etcd or --without-vault"
        )
    };
    let output = Command::new(program).arg("--version").output();
    let output = output.with_context(advice)?;
    ensure!(output.status.success(), advice());
    let text = String::from_utf8_lossy(&output.stdout);
    // Vault adds its revision and the time of its build.
    let version = text.split(['\n', '(', ',']).next().unwrap_or_default();
    Ok(System {
        version: version.trim().replace(" Version:", ""),
        ..System::default()
    })
}

async fn run<S: Store>(
    loaded: &mut Option<Loaded<S>>,
    phase: Phase,
    results: &mut System,
) -> anyhow::Result<()> {
    let Some(loaded) = loaded else {
        return Ok(());
    };
    results.phases.push((phase, loaded.run(phase).await?));
    if phase.has_small_values() {
        results.loaded_mib = largest_mib(&loaded.store.processes())?;
    }
    Ok(())
}

/// The resident memory of the largest of these processes.
pub(crate) fn largest_mib(processes: &[u32]) -> anyhow::Result<f64> {
    let larger = |most: f64, process: &u32| Ok(most.max(resident_mib(*process, "VmRSS")?));
    processes.iter().try_fold(0.0, larger)
}
