//! A pod forms the cluster only from the values of the last upgrade, although its file can be a minute older.
//!
//! Before a step becomes final, the pod freezes the checksum of its values. So an upgrade either fails, or comes first and is applied.

use super::{ChartValues, NodePod, PodFolder};
use anyhow::{Context as _, ensure};
use futures::future::BoxFuture;
use holdfast_bootstrap::Folder;
use holdfast_kubernetes::ReleaseState;
use holdfast_node::{FormingGate, FormingStep};
use std::sync::Arc;
use tokio::sync::Mutex;

pub(super) const OUTDATED: &str = "the values in this pod are not those of the release";

/// Lets a step pass if the release has the values that it uses.
pub(in crate::server) struct ReleaseGate {
    pod: NodePod,
    folder: Arc<Folder>,
    /// The values of the current attempt of the setup.
    attempted: Mutex<Option<ChartValues>>,
}

impl ReleaseGate {
    pub(in crate::server) fn new(pod: NodePod, folder: Arc<Folder>) -> Self {
        Self { pod, folder, attempted: Mutex::default() }
    }

    async fn check(&self, step: FormingStep) -> anyhow::Result<()> {
        let (release, mut attempted) = (&self.pod.release, self.attempted.lock().await);
        let values = match step {
            FormingStep::EndSetup => attempted.take().context("no setup has begun")?,
            _ => ChartValues::read()?,
        };
        if step == FormingStep::Initialize {
            ensure!(PodFolder::is_from(&self.folder, &values)?, OUTDATED);
        }
        if let Some(sums) = &values.checksums {
            let is_final = step == FormingStep::EndSetup;
            ensure!(release.has_checksum("setup", &sums.setup, is_final).await?, OUTDATED);
            if step == FormingStep::Initialize {
                ensure!(release.has_checksum("holders", &sums.holders, true).await?, OUTDATED);
            }
        } else {
            let record = |state: &mut ReleaseState| match step {
                FormingStep::Initialize => {
                    state.holders_checksum.clone_from(&values.holders_checksum)
                }
                FormingStep::BeginSetup => {}
                FormingStep::EndSetup => state.setup_checksum.clone_from(&values.setup_checksum),
            };
            release.update_state(record).await?;
        }
        if step == FormingStep::BeginSetup {
            PodFolder::write_setup(&values)?;
            *attempted = Some(values);
        }
        Ok(())
    }
}

impl FormingGate for ReleaseGate {
    fn pass(&self, step: FormingStep) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move { self.check(step).await.map_err(|why| format!("{why:#}")) })
    }
}
