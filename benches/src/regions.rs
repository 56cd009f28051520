//! Latencies and failover between regions, from the checked runs of `holdfast-chaos measure`.

use crate::report::progress;
use crate::results::BenchResults;
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::process::{Command, Stdio};

pub(crate) fn measure(results: &mut BenchResults) -> anyhow::Result<()> {
    progress("three chaos scenarios, about seven minutes");
    let mut chaos = Command::new(std::env::current_exe()?.with_file_name("holdfast-chaos"));
    let output =
        chaos.args(["measure", "--json"]).stderr(Stdio::inherit()).output().context(
            "cannot run the chaos harness; `cargo xtask chaos --release doctor` builds it",
        )?;
    ensure!(output.status.success(), "a chaos scenario did not pass");
    let figures: Value = serde_json::from_slice(&output.stdout)?;
    for (member, column) in
        [("without_read_leases", "Without read leases, ms"), ("with_read_leases", "With them, ms")]
    {
        let mut add = |row: &str, ns: &Value| {
            let ms = ns.as_f64().with_context(|| format!("{row} was not measured"))? / 1e6;
            results.table("Regions").add(row, &[(column, ms)]);
            anyhow::Ok(())
        };
        for region in figures[member]["regions"].as_array().context("there are no regions")? {
            let name = region["region"].as_str().context("a region has no name")?;
            add(&format!("Read in {name}, p95"), &region["read_ns"]["p95"])?;
            add(&format!("Write in {name}, median"), &region["write_ns"]["p50"])?;
        }
        add("Failover, median", &figures[member]["failover_ns"]["p50"])?;
        add("Failover, worst", &figures[member]["failover_ns"]["max"])?;
    }
    Ok(())
}
