//! Finds out whether this node could run the plugins of all mounts, as it must when it becomes the leader.

use super::{PluginMounts, fence, in_use};
use crate::plugin_catalog::{self, PluginType, Program};
use holdfast_connectors::plugin::CheckedFiles;
use holdfast_contract::Refusal;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl PluginMounts {
    /// Tells the peers and `sys/health`. A sealed node cannot read the catalog, and keeps its last result. Never returns.
    pub async fn run_program_checks(&self) {
        let mut known = CheckedFiles::default();
        loop {
            let problem = match self.programs_of_mounts() {
                Ok(programs) if programs.is_empty() => None,
                Ok(programs) => {
                    let plugins = Arc::clone(&self.programs);
                    let check = move || (plugins.first_problem(&programs, &mut known), known);
                    let checked = tokio::task::spawn_blocking(check).await;
                    let failed = |_| {
                        (
                            Some("the check of its plugins has failed".to_owned()),
                            CheckedFiles::default(),
                        )
                    };
                    let problem;
                    (problem, known) = checked.unwrap_or_else(failed);
                    problem
                }
                Err(error) => Some(format!("cannot read the catalog of plugins: {error}")),
            };
            if !self.barrier.is_sealed() {
                self.barrier.replica().set_lacking_plugin(problem);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Those that are not in the catalog run on no node, so they are left out.
    fn programs_of_mounts(&self) -> Result<Vec<Program>, Refusal> {
        let begun = self.barrier.begin_local();
        let mut txn = begun.map_err(|why| Refusal::Unavailable(why.to_string()))?;
        let mut programs = Vec::new();
        for mount in fence::mounts(&mut txn)? {
            if let Some(entry) = in_use(&mut txn, mount)?
                && let Some(plugin) = &entry.plugin
            {
                let of = PluginType::of_mount(entry.is_auth());
                programs.extend(plugin_catalog::registered(
                    &mut txn,
                    of,
                    &entry.kind,
                    &plugin.version,
                )?);
            }
        }
        Ok(programs)
    }
}
