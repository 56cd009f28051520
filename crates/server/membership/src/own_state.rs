//! What only this node knows, and what `sys/ha-status` and the metrics show about it.

use crate::ca::authority::Authority;
use crate::settings::ClusterSettings;
use holdfast_audit::Devices;
use holdfast_barrier::Barrier;
use holdfast_contract::{Client, Refusal};
use holdfast_core::Core;
use holdfast_types::rfc3339;
use holdfast_types::{Date, NodeId};
use holdfast_wire::{AnsweringNode, response};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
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
    /// Whether the operator creates the node's certificates, so that the node does not renew them.
    pub has_manual_certificate: bool,
}

/// A node's settings that need no restart, and the state of its configuration file.
#[derive(Clone, Debug, Default)]
pub struct SettingsReport {
    /// What the node applies.
    pub applied: ClusterSettings,
    /// The part from its file. Nodes that join through it inherit the keys of read leases.
    pub of_file: ClusterSettings,
    /// The further names that its certificate lacks.
    pub missing_tls_names: Vec<String>,
    /// What is wrong with the file. It quotes no value.
    pub configuration_error: Option<String>,
    /// The sections of the file with changes that need a restart.
    pub pending_restart: Vec<String>,
    /// Whether the file has changes that wait for SIGHUP.
    pub pending_reload: bool,
    /// Whether its `ca.pem` lacks the CA whose key the cluster has.
    pub distrusts_stored_ca: bool,
    /// The key holders' address in the node's copy of the cluster settings.
    pub holder_address: Option<String>,
    /// The CA certificates of its clients in PEM, if it requires mutual TLS. Nodes that join through it inherit them.
    pub client_ca_pem: Option<String>,
    /// See [`AnsweringNode::security_settings`].
    pub security_settings: BTreeMap<String, Json>,
}

/// Facts that only this node has.
#[derive(Default)]
pub struct OwnState {
    certificates: Mutex<Certificates>,
    /// When a monitoring system last read the metrics, in milliseconds since the Unix epoch; 0 = never.
    metrics_read_ms: AtomicU64,
    /// The settings that the node has started with. They are unset on a node without a configuration, as in the simulator.
    pub settings: OnceLock<StartSettings>,
    pub report: Mutex<SettingsReport>,
    /// Creates the CA of a rotation from a seed, so that simulations are deterministic.
    pub ca_generator: Option<fn([u8; 32]) -> Authority>,
    /// The cluster CA, while its key is still in a file of this node.
    pub offered_authority: tokio::sync::Mutex<Option<Authority>>,
}

impl OwnState {
    /// Reports when this node's certificates expire.
    pub fn set_certificates(&self, certificates: Certificates) {
        *self.certificates.lock() = certificates;
    }

    pub(crate) fn discards_restored_ca(&self) -> bool {
        let settings = self.settings.get();
        settings.is_some_and(|settings| settings.discard_restored_ca)
    }

    pub fn certificates(&self) -> Certificates {
        *self.certificates.lock()
    }

    /// Remembers when a monitoring system read the metrics. Such systems ask for the text format, people with `curl` do not.
    pub fn note_metrics_read(&self, barrier: &Barrier, client: &Client) {
        let accepted = client.headers.get("accept").map(|value| value.as_bytes());
        let formats = [&b"text/plain"[..], b"openmetrics-text"];
        let names = |accepted: &[u8], format: &[u8]| {
            accepted.windows(format.len()).any(|part| part == format)
        };
        if !accepted.is_some_and(|accepted| formats.iter().any(|format| names(accepted, format))) {
            return;
        }
        let now_ms = barrier.environment().wall_ms();
        let own = self;
        own.metrics_read_ms.store(now_ms, Ordering::Relaxed);
    }

    /// The facts about this node for `sys/ha-status`.
    pub(crate) fn shown_own_state(
        &self,
        core: &Core,
        id: NodeId,
        devices: &Devices,
        holder_webhook_error: Option<String>,
    ) -> Result<Json, Refusal> {
        let time = |seconds: Option<i64>| {
            Some(rfc3339(Date::from_unix_ms(u64::try_from(seconds?).ok()?.saturating_mul(1000))))
        };
        let (certificates, report) = (self.certificates(), self.report.lock().clone());
        let read_ms = self.metrics_read_ms.load(Ordering::Relaxed);
        let (replica, clock) = (core.barrier.replica(), core.clock_status()?);
        let view = replica.view().map_err(|why| core.fault(&why))?;
        let leases = replica.read_lease_status();
        let failing = devices.states().into_iter().filter(|device| device.is_failing);
        let settings = self.settings.get();
        let mut displayed = json!(report.applied);
        displayed["timing"] = json!(settings.map(|settings| &settings.timing));
        displayed["home_region"] = json!(settings.map(|settings| &settings.home_region));
        displayed["local_reads"] = leases.local_reads.into();
        displayed["quorum_reads"] = core.metrics.quorum_reads.get().into();
        let facts = AnsweringNode {
            node_id: id.0,
            data_format: view.format().map_err(|why| core.fault(&why))?,
            cluster_time_ahead_ms: Some(clock.gap_ms.min(0).unsigned_abs()),
            cluster_time_behind_ms: Some(clock.gap_ms.max(0).unsigned_abs()),
            unconfirmed_jump_ms: Some(clock.unconfirmed_jump_ms()),
            metrics_read_time: (read_ms > 0).then(|| rfc3339(Date::from_unix_ms(read_ms))),
            peer_certificate_expires: time(certificates.peer),
            api_certificate_expires: time(certificates.api),
            ca_certificate_expires: time(certificates.authority),
            read_lease: leases.holders.contains(&id),
            read_leases: report.applied.read_leases,
            read_lease_holders: report.applied.read_lease_holders,
            read_lease_regions: report.applied.read_lease_regions,
            missing_tls_names: Some(report.missing_tls_names),
            configuration_error: report.configuration_error,
            pending_restart: Some(report.pending_restart),
            pending_reload: Some(report.pending_reload),
            distrusts_stored_ca: Some(report.distrusts_stored_ca),
            holder_webhook_error,
            security_settings: Some(report.security_settings),
            failing_audit_devices: Some(failing.map(|device| device.accessor).collect()),
        };
        Ok(response(&facts, displayed))
    }
}
