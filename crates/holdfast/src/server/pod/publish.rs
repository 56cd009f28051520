//! The leader publishes the cluster CA, and records that the cluster exists and which values formed it.

use super::{ChartValues, InitialChecksums, LastReport, NodePod, ROUND};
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
    checksums: InitialChecksums,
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
            checksums: values.checksums,
            ca_pem: holdfast_text::read(&self.dir.file("ca.pem"))?.to_string(),
            is_initialized: node.is_initialized(),
            is_forming: self.dir.is_forming()?,
        };
        if published.as_ref().is_some_and(|(known, at)| *known == facts && at.elapsed() < REFRESH) {
            return Ok(());
        }
        let state = self.release.update_state(|state| state.ca_pem.clone_from(&facts.ca_pem));
        let state = state.await?;
        for (namespace, name) in &values.ca_config_maps {
            self.release.publish_ca(namespace, name, &facts.ca_pem).await?;
        }
        if facts.is_initialized {
            // The chart may already have newer values than this pod. Without a key, none have formed the cluster.
            let applied = |own| match (state.bootstrap_key.is_empty(), state.has_formed) {
                (false, _) => Some(own),
                (true, false) => Some(""),
                (true, true) => None,
            };
            self.release.freeze("holders", applied(&facts.checksums.holders)).await?;
            if !facts.is_forming {
                self.release.freeze("setup", applied(&facts.checksums.setup)).await?;
            }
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
}
