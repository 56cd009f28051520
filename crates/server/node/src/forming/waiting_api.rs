//! The API of a node whose directory is still empty. It says what the node waits for, and takes proofs.

use super::founder::Founder;
use futures::future::BoxFuture;
use holdfast_api::Pipeline;
use holdfast_bootstrap::STATUS_PATH;
use holdfast_contract::{Incoming, Operation, Refusal, Reply};
use holdfast_core::forming::{BootstrapDesk as _, FounderRequest};
use holdfast_membership::status::api_version;
use holdfast_request::Answer;
use serde_json::json;
use std::future::ready;
use std::time::Duration;

impl Founder {
    fn answer(&self, incoming: &Incoming) -> Result<Reply, Refusal> {
        let status = self.status();
        let summary = || {
            Reply::bare(json!({
                "type": "shamir", "initialized": false, "sealed": true, "standby": true,
                "t": 0, "n": 0, "progress": 0, "nonce": "", "storage_type": "raft",
                "version": api_version(env!("CARGO_PKG_VERSION")), "waits_for": status.waits_for,
            }))
        };
        match (incoming.operation, incoming.path.as_str()) {
            (Operation::Read, STATUS_PATH) => Ok(Reply::json(json!(status))),
            (Operation::Write, STATUS_PATH) => {
                let text = |name| incoming.body.get(name).and_then(|it| it.as_str()).unwrap_or("");
                let token = self.receive(&FounderRequest {
                    address: text("address"),
                    certificate_request: text("certificate_request"),
                    proof: text("proof"),
                })?;
                Ok(Reply::json(json!({ "token": token })))
            }
            (Operation::Read, "sys/seal-status" | "sys/init") => Ok(summary()),
            (Operation::Read, "sys/health") => {
                let asked = incoming.query.iter().find(|(name, _)| name == "uninitcode");
                let code = asked.and_then(|(_, code)| code.parse().ok());
                let mut reply = summary();
                reply.status = code.filter(|code| (100..600).contains(code)).or(Some(501));
                Ok(reply)
            }
            _ => Err(Refusal::Unavailable(format!(
                "this node is in no cluster yet; it waits for {}",
                status.waits_for.as_deref().unwrap_or("the other nodes")
            ))),
        }
    }
}

impl Pipeline for Founder {
    fn handle(&self, incoming: Incoming) -> BoxFuture<'_, Answer> {
        Box::pin(ready(Answer {
            result: self.answer(&incoming),
            request_id: incoming.request_id,
            mount_type: String::new(),
            index: None,
            age_ms: None,
            is_local: false,
            rate: None,
        }))
    }

    fn committed_index(&self) -> u64 {
        0
    }

    fn reaches(&self, _: u64, _: Duration) -> BoxFuture<'_, bool> {
        Box::pin(ready(true))
    }
}
