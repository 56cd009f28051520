//! What a node does for itself every second: renews its certificate, uses new certificate files, moves the authority's key
//! into the cluster's state, and keeps the file with the members up to date.

use crate::config::{Config, Member, TimingPreset, TlsChoice};
use crate::node_dir::{certificate_file, erase, members_text};
use crate::start::load_identity;
use holdfast_api::LiveTls;
use holdfast_consensus::Consensus;
use holdfast_machine::{Replica as _, Role};
use holdfast_request::{Authority, Certificates, Core};
use holdfast_transport::{
    Identity, NodeKey, PeerState, QuicTransport, Transport as _, certificate_expires_at,
    replace_secret_file,
};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

const INTERVAL: Duration = Duration::from_secs(1);
/// Rounds in which most peers must refuse this node before it counts as removed. A restarting peer refuses everybody for a
/// moment.
const REFUSED_ROUNDS: u32 = 10;

/// The parts of a node that need upkeep.
pub(crate) struct Upkeep {
    pub(crate) config: Config,
    pub(crate) core: Arc<Core>,
    pub(crate) consensus: Consensus,
    pub(crate) transport: Arc<QuicTransport>,
    /// `None` for plain HTTP.
    pub(crate) tls: Option<Arc<LiveTls>>,
    /// When the node's certificate expires, seconds since the Unix epoch.
    pub(crate) expires_at: i64,
}

/// Identifies the content of a file: inode, time of the last change, size.
type Stamp = Option<(u64, i64, i64, u64)>;

fn stamp(path: &Path) -> Stamp {
    let found = std::fs::metadata(path).ok()?;
    Some((found.ino(), found.mtime(), found.mtime_nsec(), found.size()))
}

impl Upkeep {
    /// Runs until dropped.
    pub(crate) async fn run(mut self, reload: Arc<Notify>) {
        self.report_certificates();
        let mut files = self.stamps();
        let mut members = self.config.cluster.members.clone();
        let mut refused_rounds = 0;
        let mut failures = BTreeSet::new();
        loop {
            self.wait_for_round(&reload).await;
            let mut results = vec![
                self.restore_members().await,
                self.move_authority_key().await,
                self.record_version().await,
                self.renew(),
            ];
            let now = self.stamps();
            if now != files {
                files = now;
                results.push(self.reload());
            }
            results.push(self.save_members(&mut members));
            let failed: BTreeSet<String> = results.into_iter().filter_map(Result::err).collect();
            for failure in failed.difference(&failures) {
                tracing::warn!(error = %failure, "node maintenance failed, will retry");
            }
            failures = failed;
            refused_rounds = if self.is_refused() {
                refused_rounds + 1
            } else {
                0
            };
            let is_removed = refused_rounds >= REFUSED_ROUNDS;
            let remedy = is_removed.then(|| self.remedy_for_removal());
            self.consensus.report_removal(remedy);
            if is_removed && !self.core.barrier().is_sealed() {
                tracing::warn!("discarding the keys of a removed node");
                self.core.barrier().forget_keys();
            }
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
            self.core.reopen_audit_files();
            if let Err(error) = self.reload() {
                tracing::error!(error, "certificates not reloaded");
            }
        }
    }

    /// The files with certificates and keys.
    fn stamps(&self) -> Vec<Stamp> {
        let peer = &self.config.peer;
        let mut files = vec![&peer.ca_file, &peer.cert_file, &peer.key_file];
        if let TlsChoice::Files(tls) = &self.config.api.tls {
            files.extend([&tls.cert_file, &tls.key_file]);
        }
        files.into_iter().map(|file| stamp(file)).collect()
    }

    /// Tells operators when the certificates expire.
    fn report_certificates(&self) {
        let api = match &self.config.api.tls {
            TlsChoice::Files(files) => holdfast_text::read_pem(&files.cert_file).ok(),
            TlsChoice::Word(_) => None,
        };
        self.core.set_certificates(Certificates {
            peer: Some(self.expires_at),
            api: api.and_then(|pem| certificate_expires_at(&pem)),
        });
    }

    /// Uses the current certificate files for new connections.
    fn reload(&mut self) -> Result<(), String> {
        let identity: Identity = load_identity(&self.config).map_err(|error| error.to_string())?;
        let renewed = self.transport.renew(&identity);
        renewed.map_err(|error| error.to_string())?;
        self.expires_at = identity.expires_at();
        if let (Some(live), TlsChoice::Files(files)) = (&self.tls, &self.config.api.tls) {
            let reloaded = live.reload(&holdfast_api::TlsFiles {
                cert_file: files.cert_file.clone(),
                key_file: files.key_file.clone(),
            });
            reloaded.map_err(|error| error.to_string())?;
        }
        self.report_certificates();
        tracing::info!("using new certificates");
        Ok(())
    }

    /// Writes a new certificate when a third of the old one's lifetime has passed. Only unsealed nodes can.
    fn renew(&self) -> Result<(), String> {
        let Some(lifetime) = self.config.certificate_lifetime() else {
            return Ok(());
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = i64::try_from(now.unwrap_or_default().as_secs()).unwrap_or(i64::MAX);
        let seconds = i64::try_from(lifetime.as_secs()).unwrap_or(i64::MAX);
        let left = self.expires_at.saturating_sub(now);
        // A certificate that is valid for too long is from before the setting was changed.
        let is_fresh = left > seconds / 3 * 2 && left <= seconds;
        if is_fresh {
            return Ok(());
        }
        if self.core.barrier().is_sealed() {
            let is_urgent = left < seconds / 6;
            let text = "the certificate expires soon: unseal this node, so that it can renew it";
            return if is_urgent {
                Err(text.to_owned())
            } else {
                Ok(())
            };
        }
        let text = |error: &dyn std::error::Error| format!("cannot renew the certificate: {error}");
        let key = NodeKey::generate().map_err(|error| text(&error))?;
        let request = key.request().map_err(|error| text(&error))?;
        let member = self.config.member();
        let host = member.and_then(|member| member.api_addr.parse().ok());
        let host = host.map(|address: crate::address::NodeAddress| address.host().to_owned());
        let issued = self.core.certify_node(
            &request,
            self.config.node_id(),
            host.as_deref().unwrap_or("localhost"),
            lifetime,
        );
        let certificate = issued.map_err(|error| text(&error))?.ok_or(
            "cannot renew the certificate: the cluster does not have the key of its authority; set peer.ca_key_file on one node",
        )?;
        let bundle = certificate_file(&key, &certificate);
        let ca =
            holdfast_text::read_pem(&self.config.peer.ca_file).map_err(|error| text(&error))?;
        // After another cluster's snapshot was restored, the state contains that cluster's authority.
        Identity::load(
            &ca,
            bundle.as_bytes(),
            bundle.as_bytes(),
            self.config.node_id(),
            &self.config.cluster.name,
        )
        .map_err(|error| text(&error))?;
        let written = replace_secret_file(&self.config.peer.cert_file, bundle.as_bytes());
        written.map_err(|error| text(&error))
    }

    /// Completes the restore of a snapshot.
    async fn restore_members(&self) -> Result<(), String> {
        let file = &self.config.peer.ca_file;
        let trusted = holdfast_text::read(file);
        let trusted =
            trusted.map_err(|error| format!("cannot read {}: {error}", file.display()))?;
        let restored = self.core.restore_members(&trusted).await;
        restored.map_err(|error| format!("cannot restore what is known of the members: {error}"))
    }

    /// On an unsealed leader, adds its version to `sys/version-history`.
    async fn record_version(&self) -> Result<(), String> {
        if self.core.barrier().is_sealed() || self.consensus.raft_status().role != Role::Leader {
            return Ok(());
        }
        let recorded = self.core.record_version().await;
        recorded.map_err(|error| format!("cannot record the version: {error}"))
    }

    /// Moves the authority's key from its file into the cluster's encrypted state.
    async fn move_authority_key(&self) -> Result<(), String> {
        let Some(file) = &self.config.peer.ca_key_file else {
            return Ok(());
        };
        if self.core.barrier().is_sealed() || !file.exists() {
            return Ok(());
        }
        let read = |path: &Path| {
            let text = holdfast_text::read(path);
            text.map_err(|error| format!("cannot read {}: {error}", path.display()))
        };
        let key_pem = read(file)?;
        let timing = match self.config.cluster.timing {
            TimingPreset::Lan => "lan",
            TimingPreset::Wan => "wan",
        };
        let authority = Authority {
            cluster: self.config.cluster.name.clone(),
            timing: timing.to_owned(),
            cert_pem: read(&self.config.peer.ca_file)?.to_string(),
            key_pem: key_pem.to_string(),
        };
        let stored = self.core.store_authority(&authority).await;
        stored.map_err(|error| format!("cannot store the certificate authority: {error}"))?;
        erase(file).map_err(|error| format!("cannot erase {}: {error}", file.display()))?;
        tracing::info!("cluster CA key moved into the encrypted state");
        Ok(())
    }

    /// Writes the members, if they have changed. A node that loses its store then still knows whom to ask whether it may
    /// take part.
    fn save_members(&self, saved: &mut Vec<Member>) -> Result<(), String> {
        let Some(file) = &self.config.cluster.members_file else {
            return Ok(());
        };
        if !self
            .consensus
            .members()
            .is_some_and(|members| members.settled)
        {
            return Ok(());
        }
        let status = self.consensus.status();
        let members = status.members.into_iter().map(|member| Member {
            id: member.id.0,
            peer_addr: member.peer_addr,
            api_addr: member.api_addr,
            region: member.region,
            zone: member.zone,
            voter: member.voter,
        });
        let members: Vec<Member> = members.collect();
        let has_own = members
            .iter()
            .any(|member| member.id == self.config.node.id);
        if !has_own || members == *saved {
            return Ok(());
        }
        let written = replace_secret_file(file, members_text(&members).as_bytes());
        written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        *saved = members;
        Ok(())
    }

    fn remedy_for_removal(&self) -> String {
        let config = &self.config;
        // The directory of a node with this file contains everything of the node.
        let files = config.cluster.members_file.as_deref();
        let dir = files.and_then(Path::parent);
        format!(
            "this node was removed; to use the machine again, empty {} and join with a new invitation (`holdfast cluster invite`)",
            dir.unwrap_or(&config.node.data_dir).display()
        )
    }

    /// Whether most peers refuse this node because it is not a member, and it is not about to become one.
    fn is_refused(&self) -> bool {
        if self
            .config
            .joining
            .as_ref()
            .is_some_and(|file| file.exists())
        {
            return false;
        }
        let peers = self.transport.status();
        let refused = peers.iter().filter(|peer| {
            let error = peer.last_error.as_deref().unwrap_or_default();
            peer.state != PeerState::Connected && error.contains("not a member")
        });
        refused.count() * 2 > peers.len()
    }
}
