//! The leader publishes the cluster CA, and records that the cluster exists and which values formed it.

use super::{ChartValues, ClusterStart, LastReport, NodePod, PodFolder, ROUND};
use holdfast_kubernetes::ReleaseState;
use holdfast_node::RunningNode;
use std::convert::Infallible;
use std::time::{Duration, Instant};

/// Interval at which the leader restores what others have changed or deleted.
const REFRESH: Duration = Duration::from_secs(30);

#[derive(PartialEq)]
struct PublishedFacts {
    ca_pem: String,
    is_initialized: bool,
    is_forming: bool,
    values: ChartValues,
}

impl NodePod {
    pub(super) async fn publish(
        &self,
        node: &RunningNode,
        folder: Option<&PodFolder>,
    ) -> Infallible {
        let (mut published, mut last) = (None, LastReport::default());
        loop {
            if node.leads() {
                let done = self.publish_once(node, folder, &mut published).await;
                let error = done.err().map(|error| format!("{error:#}")).unwrap_or_default();
                if last.is_new(&error) {
                    tracing::warn!(error, "cannot update the objects of the release, will retry");
                }
            }
            tokio::time::sleep(ROUND).await;
        }
    }

    async fn publish_once(
        &self,
        node: &RunningNode,
        folder: Option<&PodFolder>,
        published: &mut Option<(PublishedFacts, Instant)>,
    ) -> anyhow::Result<()> {
        let facts = PublishedFacts {
            values: ChartValues::read()?,
            ca_pem: holdfast_text::read(&self.dir.file("ca.pem"))?.to_string(),
            is_initialized: node.is_initialized(),
            is_forming: self.dir.is_forming()?,
        };
        if published.as_ref().is_some_and(|(known, at)| *known == facts && at.elapsed() < REFRESH) {
            return Ok(());
        }
        let state = self.release.update_state(|state| state.ca_pem.clone_from(&facts.ca_pem));
        let state = state.await?;
        for (namespace, name) in &facts.values.ca_config_maps {
            self.release.publish_ca(namespace, name, &facts.ca_pem).await?;
        }
        if facts.is_initialized {
            // The values form a cluster only through a folder with the bootstrap key. A restored one has those of its backup.
            let founding = folder.map(|folder| &folder.values);
            let founding = founding
                .filter(|it| it.start == ClusterStart::Form && !state.bootstrap_key.is_empty());
            self.freeze_values(&facts, founding, &state).await?;
            let record = |state: &mut ReleaseState| {
                if let Some(founding) = founding.filter(|it| it.checksums.is_none()) {
                    state.holders_checksum.clone_from(&founding.holders_checksum);
                    if !facts.is_forming {
                        state.setup_checksum.clone_from(&facts.values.setup_checksum);
                    }
                }
                state.has_formed = true;
                if !facts.is_forming {
                    state.bootstrap_key.clear();
                }
            };
            self.release.update_state(record).await?;
        }
        *published = Some((facts, Instant::now()));
        Ok(())
    }

    /// Values that have not formed the cluster get the empty checksum, so that upgrades fail until an operator confirms them.
    async fn freeze_values(
        &self,
        facts: &PublishedFacts,
        founding: Option<&ChartValues>,
        state: &ReleaseState,
    ) -> anyhow::Result<()> {
        let values = &facts.values;
        let Some(sums) = &values.checksums else { return Ok(()) };
        let is_recorded = |recorded: &str, own: &str| !recorded.is_empty() && recorded == own;
        // The node has read its holders once, and reads its setup again for each attempt.
        let holders = match founding.and_then(|it| it.checksums.as_ref()) {
            Some(founding) => founding.holders.as_str(),
            None if is_recorded(&state.holders_checksum, &values.holders_checksum) => &sums.holders,
            None => "",
        };
        self.freeze("holders", holders).await?;
        match founding {
            Some(_) if facts.is_forming => Ok(()),
            None if !is_recorded(&state.setup_checksum, &values.setup_checksum) => {
                self.freeze("setup", "").await
            }
            _ => self.freeze("setup", &sums.setup).await,
        }
    }

    async fn freeze(&self, part: &str, applied: &str) -> anyhow::Result<()> {
        if self.release.freeze(part, applied).await? {
            tracing::warn!(
                config_map = format!("{}-initial-{part}", self.statefulset),
                "the values below `cluster` did not form this cluster, so upgrades fail until you confirm them; the ConfigMap's description says how"
            );
        }
        Ok(())
    }
}
