//! The leader publishes the cluster CA, records that the cluster exists, and marks values that did not form it.

use super::{ChartValues, ClusterStart, LastReport, NodePod, ROUND};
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
    pub(super) async fn publish(&self, node: &RunningNode) -> Infallible {
        let (mut published, mut last) = (None, LastReport::default());
        loop {
            if node.leads() {
                let done = self.publish_once(node, &mut published).await;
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
            self.freeze_values(&facts, &state).await?;
            let record = |state: &mut ReleaseState| {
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

    /// The gate has frozen the values that formed the cluster. Others, also those beside a restore, get the empty checksum, so that
    /// upgrades fail until an operator confirms them.
    async fn freeze_values(
        &self,
        facts: &PublishedFacts,
        state: &ReleaseState,
    ) -> anyhow::Result<()> {
        let values = &facts.values;
        let Some(sums) = &values.checksums else { return Ok(()) };
        let parts = [
            ("holders", &sums.holders, &values.holders_checksum, &state.holders_checksum),
            ("setup", &sums.setup, &values.setup_checksum, &state.setup_checksum),
        ];
        for (part, sum, for_secret, in_secret) in parts {
            if part == "setup" && facts.is_forming && values.start == ClusterStart::Form {
                continue;
            }
            let applied = if !in_secret.is_empty() && in_secret == for_secret { sum } else { "" };
            if self.release.freeze(part, applied).await? {
                tracing::warn!(
                    config_map = format!("{}-initial-{part}", self.statefulset),
                    "the values below `cluster` did not form this cluster, so upgrades fail until you confirm them; the ConfigMap's description says how"
                );
            }
        }
        Ok(())
    }
}
