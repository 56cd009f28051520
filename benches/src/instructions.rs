//! Counts all instructions of a single node under Valgrind while one client sends requests. Unlike times, counts show small
//! differences between two builds.

use crate::programs::{BenchPlan, PREVIOUS, cluster_of, version};
use crate::report::progress;
use crate::results::BenchResults;
use crate::stampede::Servers;
use crate::store::{Kind, Store as _};
use anyhow::{Context as _, ensure};
use holdfast_tests::Http;
use std::fs;
use std::path::Path;
use std::process::Command;

const REQUESTS: u32 = 500;
const KEYS: u32 = 100;
const PHASES: [(&str, Kind, bool); 4] = [
    ("Read", Kind::Read, false),
    ("Write", Kind::Write, false),
    ("Read, audited", Kind::Read, true),
    ("Write, audited", Kind::Write, true),
];

pub(crate) async fn measure(plan: &BenchPlan, results: &mut BenchResults) -> anyhow::Result<()> {
    let table = results.table("Instructions");
    let ours = count(&holdfast_tests::binary(), plan.rounds).await?;
    for (row, count) in &ours {
        table.add(row, &[("Thousands", count / 1000.0)]);
    }
    if let Some(program) = &plan.previous {
        table.beside(version(program)?);
        for ((row, ours), (_, theirs)) in ours.iter().zip(count(program, plan.rounds).await?) {
            table.add(row, &[(&format!("÷ {PREVIOUS}"), ours / theirs)]);
        }
    }
    Ok(())
}

async fn count(program: &Path, rounds: u32) -> anyhow::Result<Vec<(&'static str, f64)>> {
    let mut cluster = cluster_of(program, 1);
    let profile = cluster.dir().join("calls");
    let out = format!("--callgrind-out-file={}", profile.display());
    let launcher = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--fair-sched=yes", &out];
    cluster.node(1).launcher = launcher.map(str::to_owned).into();
    let cluster = cluster.made_ready().await;
    let mut servers = Servers::of(&cluster).await?;
    // Under Valgrind, a handshake takes seconds.
    servers.root =
        Http::patient(&servers.addresses[0], &servers.ca).with_token(&cluster.keys.root_token);
    let control = |flag: &str| {
        let output = Command::new("callgrind_control")
            .args([flag, &cluster.nodes[0].pid().to_string()])
            .output()?;
        ensure!(output.status.success(), "callgrind_control {flag} failed");
        Ok(())
    };
    // As in the steady state, each further write also deletes a version.
    send(&servers, Kind::Write, KEYS * 11).await?;
    control("--instr=on")?;
    let mut counts = Vec::new();
    for (row, kind, is_audited) in PHASES {
        progress(&format!("{}: {row}", program.display()));
        servers.set_audit(is_audited).await?;
        send(&servers, kind, KEYS).await?;
        for _ in 0..rounds {
            control("--zero")?;
            send(&servers, kind, REQUESTS).await?;
            control("--dump")?;
            let text = fs::read_to_string(profile.with_extension((counts.len() + 1).to_string()))?;
            let total = text
                .lines()
                .find_map(|line| line.strip_prefix("totals: "))
                .context("the profile has no total")?;
            counts.push((row, total.parse::<f64>()? / f64::from(REQUESTS)));
        }
    }
    Ok(counts)
}

async fn send(servers: &Servers, kind: Kind, requests: u32) -> anyhow::Result<()> {
    for key in (0..requests).map(|number| (number % KEYS).into()) {
        let has_succeeded = if kind == Kind::Write {
            servers.kv.write(0, key, &"v".repeat(256)).await
        } else {
            servers.kv.read(0, key).await
        };
        ensure!(has_succeeded, "a request failed");
    }
    Ok(())
}
