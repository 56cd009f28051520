//! What a node does for itself every second: follows its settings, keeps its certificates current, moves the authority's key
//! into the cluster's state, keeps the file with the members up to date, and notices its removal.

use crate::certificates::{Renewal, TrustFiles};
use crate::config::{Config, Member, TimingPreset};
use crate::node_dir::{erase, members_text};
use crate::settings::LiveSettings;
use crate::standing::Standing;
use holdfast_consensus::Consensus;
use holdfast_machine::{Replica as _, Role};
use holdfast_membership::ca::authority::Authority;
use holdfast_membership::own_state::StartSettings;
use holdfast_request::NodeService;
use holdfast_transport::{QuicTransport, Transport as _, replace_secret_file};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

const INTERVAL: Duration = Duration::from_secs(1);

/// The parts of a node that need upkeep.
pub(crate) struct Upkeep {
    pub(crate) config: Config,
    pub(crate) service: Arc<NodeService>,
    pub(crate) consensus: Consensus,
    pub(crate) transport: Arc<QuicTransport>,
    pub(crate) renewal: Renewal,
    pub(crate) settings: LiveSettings,
    pub(crate) standing: Standing,
}

const fn timing_name(timing: TimingPreset) -> &'static str {
    match timing {
        TimingPreset::Lan => "lan",
        TimingPreset::Wan => "wan",
    }
}

impl Upkeep {
    /// Tells the pipeline what it must know before the first request.
    pub(crate) async fn prepare(&self) {
        let cluster = &self.config.cluster;
        self.service.report_settings(self.settings.report.clone());
        crate::faults::connect(self.service.faults(), &self.transport);
        self.service.faults().allow(self.settings.allow_faults);
        self.service.set_start_settings(StartSettings {
            timing: timing_name(cluster.timing).to_owned(),
            home_region: cluster.home_region.clone(),
            discard_restored_ca: self.config.peer.discard_restored_ca,
            has_manual_certificate: self.config.certificate_lifetime().is_none(),
        });
        self.consensus.report_removal(self.standing.removal());
        // `move_authority_key` reports a file that cannot be read.
        if let Some(file) = &self.config.peer.ca_key_file
            && let Ok(authority) = self.read_authority(file)
        {
            self.service.offer_authority(authority).await;
        }
    }

    /// Runs until dropped.
    pub(crate) async fn run(mut self, reload: Arc<Notify>) {
        let mut members = self.config.cluster.members.clone();
        let mut failures = BTreeSet::new();
        loop {
            self.wait_for_round(&reload).await;
            let mut results = vec![
                self.settings.read_file(false),
                self.settings.read_cluster(&self.service).await,
                self.settings.apply(),
                self.restore_members().await,
                self.move_authority_key().await,
                self.record_version().await,
            ];
            let mut report = self.settings.report.clone();
            let names = &report.applied.tls_names;
            results.extend(self.renewal.round(names, self.consensus.clock_agrees()));
            results.push(self.follow_ca(names).await);
            report.distrusts_stored_ca = self.renewal.distrusts_stored_ca();
            report.missing_tls_names = self.renewal.missing_names(names);
            report.configuration_error =
                report.configuration_error.or_else(|| self.renewal.files_error.clone());
            self.service.report_settings(report);
            results.push(self.save_members(&mut members));
            results.push(self.observe_peers());
            let failed: BTreeSet<String> = results.into_iter().filter_map(Result::err).collect();
            for failure in failed.difference(&failures) {
                tracing::warn!(error = %failure, "node maintenance failed, will retry");
            }
            failures = failed;
        }
    }

    /// Waits until the next round, and meanwhile reloads whenever an operator asks for it.
    async fn wait_for_round(&mut self, reload: &Notify) {
        let next = Instant::now() + INTERVAL;
        loop {
            tokio::select! {
                () = sleep_until(next) => return,
                () = reload.notified() => {}
            }
            // Now, so that a later edit waits for its own reload. The next round reports an invalid file.
            let _is_invalid = self.settings.read_file(true);
            self.service.faults().allow(self.settings.allow_faults);
            self.service.reopen_audit_files();
            if let Err(error) = self.renewal.reload() {
                tracing::error!(error, "certificates not reloaded");
            }
        }
    }

    async fn follow_ca(&mut self, tls_names: &[String]) -> Result<(), String> {
        let mut files = TrustFiles {
            renewal: &mut self.renewal,
            tls_names,
            clock_agrees: self.consensus.clock_agrees(),
        };
        self.service
            .follow_ca(&mut files)
            .await
            .map_err(|error| format!("cannot follow the change of the cluster CA: {error}"))
    }

    /// Completes the restore of a snapshot.
    async fn restore_members(&self) -> Result<(), String> {
        let file = &self.config.peer.ca_file;
        let trusted = holdfast_text::read(file)
            .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
        let restored = self.service.restore_members(&trusted).await;
        restored.map_err(|error| format!("cannot restore what is known of the members: {error}"))
    }

    /// On an unsealed leader, adds its version to `sys/version-history`.
    async fn record_version(&self) -> Result<(), String> {
        if self.service.barrier().is_sealed() || self.consensus.raft_status().role != Role::Leader {
            return Ok(());
        }
        let recorded = self.service.record_version().await;
        recorded.map_err(|error| format!("cannot record the version: {error}"))
    }

    /// Moves the authority's key from its file into the cluster's encrypted state.
    async fn move_authority_key(&self) -> Result<(), String> {
        let Some(file) = &self.config.peer.ca_key_file else {
            return Ok(());
        };
        if self.service.barrier().is_sealed() || !file.exists() {
            return Ok(());
        }
        let authority = self.read_authority(file)?;
        let stored = self.service.store_authority(&authority).await;
        stored.map_err(|error| format!("cannot store the certificate authority: {error}"))?;
        erase(file).map_err(|error| format!("cannot erase {}: {error}", file.display()))?;
        tracing::info!("cluster CA key moved into the encrypted state");
        Ok(())
    }

    fn read_authority(&self, key_file: &Path) -> Result<Authority, String> {
        let read = |path: &Path| {
            let text = holdfast_text::read(path);
            text.map_err(|error| format!("cannot read {}: {error}", path.display()))
        };
        Ok(Authority {
            cluster: self.config.cluster.name.clone(),
            timing: timing_name(self.config.cluster.timing).to_owned(),
            // The others in the file are being retired, and must not be published with it.
            cert_pem: read(&self.config.peer.ca_file)?
                .split_inclusive("-----END CERTIFICATE-----")
                .take(1)
                .chain(["\n"])
                .collect(),
            key_pem: read(key_file)?.to_string(),
        })
    }

    /// Writes the members, if they have changed. A node that loses its store then still knows whom to ask whether it may
    /// take part.
    fn save_members(&self, saved: &mut Vec<Member>) -> Result<(), String> {
        let Some(file) = &self.config.cluster.members_file else {
            return Ok(());
        };
        if !self.consensus.members().is_some_and(|members| members.settled) {
            return Ok(());
        }
        let status = self.consensus.status();
        let members: Vec<Member> = status
            .members
            .into_iter()
            .map(|member| Member {
                id: member.id.0,
                peer_addr: member.peer_addr,
                api_addr: member.api_addr,
                region: member.region,
                zone: member.zone,
                voter: member.voter,
            })
            .collect();
        let has_own = members.iter().any(|member| member.id == self.config.node.id);
        if !has_own || members == *saved {
            return Ok(());
        }
        let written = replace_secret_file(file, members_text(&members).as_bytes());
        written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        *saved = members;
        Ok(())
    }

    fn observe_peers(&mut self) -> Result<(), String> {
        let peers = self.transport.status();
        if self.config.joining.as_deref().is_some_and(Path::exists) {
            self.standing.observe_joining(&peers);
            return Ok(());
        }
        let leads = self.consensus.raft_status().role == Role::Leader;
        let observed = self.standing.observe(&peers, leads);
        let remedy = self.standing.removal();
        let is_removed = remedy.is_some();
        self.consensus.report_removal(remedy);
        if is_removed && !self.service.barrier().is_sealed() {
            tracing::warn!("discarding the keys of a removed node");
            self.service.barrier().forget_keys();
        }
        observed
    }
}
