//! What only this node knows, and what `sys/ha-status` and the metrics show about it and about disks.

use super::members::Authority;
use super::settings::ClusterSettings;
use holdfast_barrier::Barrier;
use holdfast_contract::Client;
use holdfast_machine::{DiskRoom, DiskSpace};
use holdfast_types::NodeId;
use holdfast_types::rfc3339;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// When the certificates of a node expire, in seconds since the Unix epoch. `None` without a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Certificates {
    /// The certificate for other nodes.
    pub peer: Option<i64>,
    /// The certificate for clients.
    pub api: Option<i64>,
    /// The certificate of the cluster CA.
    pub authority: Option<i64>,
}

/// The settings in a node's configuration that concern the whole cluster, and need a restart.
#[derive(Clone, Debug, Default)]
pub struct StartSettings {
    /// Name of the preset for heartbeats and elections. Nodes that join through this one inherit it.
    pub timing: String,
    /// The leader's preferred region; empty for none. It is inherited too.
    pub home_region: String,
    /// Whether the CA in another cluster's snapshot is discarded when the snapshot is restored.
    pub discard_restored_ca: bool,
}

/// A node's settings that need no restart, and the state of its configuration file.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct SettingsReport {
    /// What the node applies.
    #[serde(flatten)]
    pub applied: ClusterSettings,
    /// The part from its file. Nodes that join through it inherit the keys of read leases.
    #[serde(skip)]
    pub of_file: ClusterSettings,
    /// The further names that its certificate lacks.
    pub missing_tls_names: Vec<String>,
    /// What is wrong with the file. It quotes no value.
    pub configuration_error: Option<String>,
    /// The sections of the file with changes that need a restart.
    pub pending_restart: Vec<String>,
    /// Whether the file has changes that wait for SIGHUP.
    pub pending_reload: bool,
}

/// Facts that only this node has.
#[derive(Default)]
pub(crate) struct OwnState {
    certificates: Mutex<Certificates>,
    /// When a monitoring system last read the metrics, in milliseconds since the Unix epoch; 0 = never.
    metrics_read_ms: AtomicU64,
    /// Unset on a node without a configuration, as in the simulator.
    pub(crate) settings: OnceLock<StartSettings>,
    pub(crate) report: Mutex<SettingsReport>,
    /// The cluster CA, while its key is still in a file of this node.
    pub(crate) offered_authority: tokio::sync::Mutex<Option<Authority>>,
}

impl OwnState {
    /// Reports when this node's certificates expire.
    pub(crate) fn set_certificates(&self, certificates: Certificates) {
        *self.certificates.lock() = certificates;
    }

    pub(crate) fn discards_restored_ca(&self) -> bool {
        let settings = self.settings.get();
        settings.is_some_and(|settings| settings.discard_restored_ca)
    }

    pub(crate) fn certificates(&self) -> Certificates {
        *self.certificates.lock()
    }

    /// Remembers when a monitoring system read the metrics. Such systems ask for the text format, people with `curl` do not.
    pub(crate) fn note_metrics_read(&self, barrier: &Barrier, client: &Client) {
        let accepted = client.headers.get("accept").map(|value| value.as_bytes());
        let formats = [&b"text/plain"[..], b"openmetrics-text"];
        let names = |accepted: &[u8], format: &[u8]| {
            let mut parts = accepted.windows(format.len());
            parts.any(|part| part == format)
        };
        if !accepted.is_some_and(|accepted| formats.iter().any(|format| names(accepted, format))) {
            return;
        }
        let now_ms = barrier.environment().wall_ms();
        let own = self;
        own.metrics_read_ms.store(now_ms, Ordering::Relaxed);
    }

    /// The facts about this node for `sys/ha-status`.
    pub(crate) fn shown_own_state(&self, id: NodeId) -> Json {
        let own = self;
        let Certificates {
            peer,
            api,
            authority,
        } = *own.certificates.lock();
        let seconds = |at: Option<i64>| {
            let at = at.and_then(|at| u64::try_from(at).ok());
            at.map(|at| rfc3339(at.saturating_mul(1000)))
        };
        let read_ms = own.metrics_read_ms.load(Ordering::Relaxed);
        let settings = own.settings.get();
        let mut shown = json!(*own.report.lock());
        shown["node_id"] = json!(id.0);
        shown["timing"] = json!(settings.map(|settings| &settings.timing));
        shown["home_region"] = json!(settings.map(|settings| &settings.home_region));
        shown["metrics_read_time"] = json!((read_ms > 0).then(|| rfc3339(read_ms)));
        shown["peer_certificate_expires"] = json!(seconds(peer));
        shown["api_certificate_expires"] = json!(seconds(api));
        shown["ca_certificate_expires"] = json!(seconds(authority));
        shown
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
