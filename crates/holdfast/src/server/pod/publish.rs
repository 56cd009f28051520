//! The leader publishes the cluster CA, and records that the cluster exists.

use super::{ChartValues, LastReport, NodePod, ROUND};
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
    holders: String,
    setup: String,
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
        let values = ChartValues::read()?;
        let facts = PublishedFacts {
            holders: values.holders_checksum,
            setup: values.setup_checksum,
            ca_pem: holdfast_text::read(&self.dir.file("ca.pem"))?.to_string(),
            is_initialized: node.is_initialized(),
            is_forming: self.dir.is_forming()?,
        };
        if published.as_ref().is_some_and(|(known, at)| *known == facts && at.elapsed() < REFRESH) {
            return Ok(());
        }
        let state = self.release.update_state(|state| {
            state.ca_pem.clone_from(&facts.ca_pem);
            if facts.is_initialized && !state.has_formed {
                (state.has_formed, state.holders_checksum) = (true, facts.holders.clone());
            }
            if facts.is_initialized && !facts.is_forming {
                state.bootstrap_key.clear();
                if state.setup_checksum.is_empty() {
                    state.setup_checksum.clone_from(&facts.setup);
                }
            }
        });
        let state = state.await?;
        for (namespace, name) in &values.ca_config_maps {
            self.release.publish_ca(namespace, name, &facts.ca_pem).await?;
        }
        let is_changed =
            [(state.holders_checksum, &facts.holders), (state.setup_checksum, &facts.setup)]
                .iter()
                .any(|(applied, wanted)| !applied.is_empty() && applied != *wanted);
        if is_changed && published.as_ref().is_none_or(|(known, _)| *known != facts) {
            tracing::warn!(
                "changed values below `cluster` do not apply to this cluster, which exists; use a rekey for its holders, and `holdfast apply` for the rest"
            );
        }
        *published = Some((facts, Instant::now()));
        Ok(())
    }
}
