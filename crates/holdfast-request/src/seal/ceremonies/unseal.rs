//! `sys/unseal`.

use crate::core::Core;
use crate::pipeline::actions::member;
use holdfast_barrier::{NodeProgress, NodeSeal, SealStatus, UnsealError};
use holdfast_contract::{Fields, Refusal, Reply};
use serde_json::{Value as Json, json};
use std::net::IpAddr;

impl Core {
    pub(crate) async fn unseal(
        &self,
        fields: &Fields,
        from: Option<IpAddr>,
    ) -> Result<Reply, Refusal> {
        if self.barrier().replica().is_removed() {
            // Its shares would never count.
            let why = self.barrier().replica().status().trouble;
            let why = why.unwrap_or_else(|| "this node was removed from the cluster".to_owned());
            return Err(Refusal::Invalid(why));
        }
        let share = fields.text("key");
        let status = if fields.boolean("reset") == Some(true) {
            let share = share.filter(|share| !share.is_empty());
            self.barrier().reset_attempt(from, share).await
        } else {
            let share =
                share.ok_or_else(|| Refusal::field("key", "is required, unless reset is true"))?;
            self.barrier().submit_share(share, from).await
        };
        let status = status.map_err(|why| self.refused_share(why))?;
        let mut shown = self.shown_seal(&status);
        if status.repeated {
            let text = "this share had been given already, and counts once: another holder must give the next one";
            shown["warnings"] = json!([text]);
        }
        shown["nodes"] = self.shown_nodes(status);
        Ok(Reply::bare(shown))
    }

    pub(crate) fn refused_share(&self, why: UnsealError) -> Refusal {
        match why {
            UnsealError::Storage(why) => self.fault(&why),
            why => Refusal::Invalid(why.to_string()),
        }
    }

    /// The progress of every node, this one included.
    fn shown_nodes(&self, status: SealStatus) -> Json {
        let replica = self.barrier().replica().status();
        let own = NodeSeal {
            node: replica.node,
            state: Ok(NodeProgress {
                sealed: status.sealed,
                progress: status.progress,
                threshold: status.threshold,
            }),
        };
        let mut nodes = status.nodes;
        nodes.push(own);
        nodes.sort_by_key(|seal| seal.node);
        let shown = nodes.iter().map(|seal| {
            let member = member(&replica, seal.node);
            let mut shown = json!({
                "node_id": seal.node.0,
                "api_address": member.map_or("", |member| member.api_addr.as_str()),
            });
            match &seal.state {
                Ok(state) => {
                    shown["sealed"] = Json::from(state.sealed);
                    shown["progress"] = Json::from(state.progress);
                    shown["t"] = Json::from(state.threshold);
                }
                Err(why) => shown["error"] = Json::from(why.as_str()),
            }
            shown
        });
        shown.collect()
    }
}
