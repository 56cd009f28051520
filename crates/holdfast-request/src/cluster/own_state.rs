//! What `sys/ha-status` and the metrics show about this node and about disks, and the refusal to store more while disks
//! are full.

use crate::core::Core;
use crate::pipeline::evaluate::Request;
use holdfast_barrier::Txn;
use holdfast_contract::{Class, Client, MountEntry, Operation, Refusal};
use holdfast_machine::{DiskRoom, DiskSpace};
use holdfast_types::NodeId;
use holdfast_types::rfc3339;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::sync::atomic::{AtomicU64, Ordering};

/// When the certificates of a node expire, in seconds since the Unix epoch. `None` without a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Certificates {
    /// The certificate for other nodes.
    pub peer: Option<i64>,
    /// The certificate for clients.
    pub api: Option<i64>,
}

/// Facts that only this node has.
#[derive(Default)]
pub(crate) struct OwnState {
    certificates: Mutex<Certificates>,
    /// When a monitoring system last read the metrics, in milliseconds since the Unix epoch; 0 = never.
    metrics_read_ms: AtomicU64,
}

impl Core {
    /// Reports when this node's certificates expire.
    pub fn set_certificates(&self, certificates: Certificates) {
        *self.own_state().certificates.lock() = certificates;
    }

    pub(crate) fn certificates(&self) -> Certificates {
        *self.own_state().certificates.lock()
    }

    /// Remembers when a monitoring system read the metrics. Such systems ask for the text format, people with `curl` do not.
    pub(crate) fn note_metrics_read(&self, client: &Client) {
        let accepted = client.headers.get("accept").map(|value| value.as_bytes());
        let formats = [&b"text/plain"[..], b"openmetrics-text"];
        let names = |accepted: &[u8], format: &[u8]| {
            let mut parts = accepted.windows(format.len());
            parts.any(|part| part == format)
        };
        if !accepted.is_some_and(|accepted| formats.iter().any(|format| names(accepted, format))) {
            return;
        }
        let now_ms = self.barrier().environment().wall_ms();
        let own = self.own_state();
        own.metrics_read_ms.store(now_ms, Ordering::Relaxed);
    }

    /// The facts about this node for `sys/ha-status`.
    pub(crate) fn shown_own_state(&self, id: NodeId) -> Json {
        let own = self.own_state();
        let Certificates { peer, api } = *own.certificates.lock();
        let seconds = |at: Option<i64>| {
            let at = at.and_then(|at| u64::try_from(at).ok());
            at.map(|at| rfc3339(at.saturating_mul(1000)))
        };
        let read_ms = own.metrics_read_ms.load(Ordering::Relaxed);
        json!({
            "node_id": id.0,
            "metrics_read_time": (read_ms > 0).then(|| rfc3339(read_ms)),
            "peer_certificate_expires": seconds(peer),
            "api_certificate_expires": seconds(api),
        })
    }

    /// Refuses what would store more for a caller while too many disks are full: in a secrets engine, in a cubbyhole, or as a
    /// wrapped response. What remains is needed to log in, to delete and revoke, and for the cluster itself.
    pub(crate) fn check_room(
        &self,
        txn: &Txn,
        request: &Request,
        mount: Option<&MountEntry>,
    ) -> Result<(), Refusal> {
        let kind = mount.and_then(|mount| mount.kind(self.kinds()));
        let stores =
            kind.is_some_and(|kind| kind.class == Class::Secret || kind.name == "cubbyhole");
        let wraps =
            request.client.wrap_ttl.is_some() || request.path.as_str().starts_with("sys/wrapping/");
        let changes = matches!(request.operation, Operation::Write | Operation::Patch);
        if !(wraps || changes && stores) {
            return Ok(());
        }
        let full = self.barrier().replica().full_disks();
        if full.is_empty() || !txn.stores_more()? {
            return Ok(());
        }
        let nodes: Vec<String> = full.iter().map(ToString::to_string).collect();
        let nodes = nodes.join(", ");
        Err(Refusal::Unavailable(format!(
            "disks are full (nodes: {nodes}), so nothing new can be stored. Delete secrets or enlarge the disks"
        )))
    }
}

/// Adds the disk of a node to what is shown about it.
pub(crate) fn show_disk(disks: &[(NodeId, DiskSpace)], id: NodeId, shown: &mut Json) {
    let found = disks.iter().find(|(node, _)| *node == id);
    let Some((_, space)) = found else { return };
    shown["disk_free_bytes"] = space.free.into();
    shown["disk_total_bytes"] = space.total.into();
    shown["disk_room"] = Json::from(match space.room() {
        DiskRoom::Enough => "enough",
        DiskRoom::Low => "low",
        DiskRoom::Full | DiskRoom::Exhausted => "full",
    });
}
