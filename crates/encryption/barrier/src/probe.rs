//! Checks that changes reach every node: writes, replaces and deletes a test record, and lets each node read it.
//!
//! The record contains a random number. It shows nothing, so its value is sent between nodes as it is. Each probe costs
//! three small log entries, and the record takes the place of the previous one.

use crate::barrier::Barrier;
use crate::name::Name;
use crate::peers::text;
use crate::txn::Freshness;
use futures::future::join_all;
use holdfast_types::{Class, NamespaceId, NodeId};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

/// Longest time of one step on one node.
const STEP_TIME: Duration = Duration::from_secs(5);

/// The value of the test record.
pub(crate) type ProbeValue = [u8; 16];

/// A step of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeStep {
    /// This node writes the record.
    Write,
    /// A node reads it.
    Read,
    /// The record gets another value: until a node reads only the new one.
    Rotate,
    /// The record is deleted: until a node finds none.
    Revoke,
}

/// The result of a step on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probed {
    /// The step.
    pub step: ProbeStep,
    /// The node.
    pub node: NodeId,
    /// How long it took; the error if it failed.
    pub result: Result<Duration, String>,
}

pub(crate) fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("probe")
}

impl Barrier {
    /// Runs all steps. Ends after the first change that cannot be committed.
    pub async fn probe(&self) -> Vec<Probed> {
        let mut results = Vec::new();
        for step in [ProbeStep::Write, ProbeStep::Rotate, ProbeStep::Revoke] {
            let mut value = ProbeValue::default();
            self.environment().fill(&mut value);
            let value = (step != ProbeStep::Revoke).then_some(value);
            let began = Instant::now();
            let written = self.write_probe(value).await.map(|()| began.elapsed());
            let failed = written.is_err();
            if step == ProbeStep::Write || failed {
                let node = self.replica().status().node;
                results.push(Probed { step, node, result: written });
            }
            if failed {
                break;
            }
            let (step, began) = match step {
                ProbeStep::Write => (ProbeStep::Read, Instant::now()),
                other => (other, began),
            };
            results.extend(self.read_everywhere(step, value, began).await);
        }
        results
    }

    async fn write_probe(&self, value: Option<ProbeValue>) -> Result<(), String> {
        let mut txn = self.begin(Freshness::Linearizable, STEP_TIME).await.map_err(text)?;
        match value {
            Some(value) => txn.put(&name(), Zeroizing::new(value.to_vec())),
            None => txn.delete(&name()),
        }
        .map_err(text)?;
        self.commit(txn, STEP_TIME).await.map(drop).map_err(text)
    }

    async fn read_everywhere(
        &self,
        step: ProbeStep,
        value: Option<ProbeValue>,
        began: Instant,
    ) -> Vec<Probed> {
        let status = self.replica().status();
        let own = status.node;
        let read = |node: NodeId| async move {
            let found = async {
                if node == own {
                    self.has_probe(value).await
                } else {
                    self.ask_for_probe(node, value, STEP_TIME).await
                }
            };
            let found = timeout(STEP_TIME, found).await;
            let result = match found.unwrap_or_else(|_| Err("no answer in time".to_owned())) {
                Ok(true) => Ok(began.elapsed()),
                Ok(false) => Err("the node does not see the last change".to_owned()),
                Err(why) => Err(why),
            };
            Probed { step, node, result }
        };
        join_all(status.members.iter().map(|member| read(member.id))).await
    }

    /// Whether a linearizable read on this node finds this value.
    pub(crate) async fn has_probe(&self, value: Option<ProbeValue>) -> Result<bool, String> {
        let mut txn = self.begin(Freshness::Linearizable, STEP_TIME).await.map_err(text)?;
        let found = txn.get(&name()).map_err(text)?;
        Ok(found.as_ref().map(|found| found.as_slice()) == value.as_ref().map(|value| &value[..]))
    }
}
