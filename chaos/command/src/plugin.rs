//! Runs whose secrets are in Vault's KV plugin.

use crate::cluster::Cluster;
use crate::scenario::Scenario;
use anyhow::{Context, ensure};
use holdfast_check::{History, Operation, Outcome, Verdict};
use std::path::PathBuf;

/// The directory and the name of the plugin's file, if the scenario has one.
pub(crate) fn find(scenario: &Scenario) -> anyhow::Result<Option<(PathBuf, &str)>> {
    let Some(name) = &scenario.workload.kv_plugin else {
        return Ok(None);
    };
    let needs = || format!("it needs a directory in HOLDFAST_PLUGINS that has the program {name}");
    let directory = std::path::absolute(std::env::var_os("HOLDFAST_PLUGINS").with_context(needs)?)?;
    ensure!(directory.join(name).is_file(), needs());
    Ok(Some((directory, name)))
}

pub(crate) async fn register(scenario: &Scenario, cluster: &Cluster) -> anyhow::Result<()> {
    match find(scenario)? {
        Some((directory, name)) => cluster.root(1)?.register_plugin(&directory, name).await,
        None => Ok(()),
    }
}

/// The checkers take the index of a response for the position of its transaction. A request to a plugin is several
/// transactions, and its index is any that follows them. So such a history is checked by times and versions alone.
pub(crate) fn remove_indexes(operations: &mut [Operation]) {
    for operation in operations {
        if let Outcome::Ok(seen) = &mut operation.outcome {
            seen.index = None;
        }
    }
}

/// Without indexes, a write cannot be looked up in the logs. Later responses and the reads after healing must show it.
pub(crate) fn check_durability(history: &History, verdicts: &mut [Verdict]) {
    let checked = holdfast_check::durability(&History { logs: Vec::new(), ..history.clone() });
    if let Some(verdict) = verdicts.iter_mut().find(|one| one.checker == checked.checker) {
        *verdict = checked;
    }
}
