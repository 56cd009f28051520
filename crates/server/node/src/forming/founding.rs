//! A running node takes the cluster from its creation to the end of its setup.
//!
//! The steps return what the node waits for as their error.

use super::backups::has_archive;
use super::founder::{FormingStep, Founder, Guest, time_left};
use super::survey::{Survey, Surveyed};
use super::waiting::repair;
use crate::config::Config;
use crate::node_dir::erase;
use holdfast_bootstrap::{FILE, ListedNode, NodeAddress, Stage};
use holdfast_ceremonies::init::initialize_forming;
use holdfast_machine::{ReplicaStatus, Role};
use holdfast_membership::self_joining::invite_founder;
use holdfast_membership::status::CLUSTER_ACTION_TIME;
use holdfast_request::NodeService;
use holdfast_types::rfc3339;
use std::sync::Arc;
use std::time::{Duration, Instant};

const ROUND: Duration = Duration::from_millis(100);
/// Pause after the backup location, the initialization or the setup of a bootstrap folder has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
const HOLDERS: &str = "the key holders to unseal the cluster: `holdfast ceremony link`";
const RESTORE: &str = "a restore (`holdfast cluster prepare --for-restore`)";

impl Founder {
    /// Lets the node's routes ask this founder. Returns the work that is left until the cluster serves.
    pub(crate) fn attach(
        self: Arc<Self>,
        service: &Arc<NodeService>,
        config: &Config,
    ) -> impl Future<Output = ()> + use<> {
        let _already_set = service.core().forming.desk.set(Arc::clone(&self) as _);
        let mut node = FoundingNode {
            founder: self,
            service: Arc::clone(service),
            config: config.clone(),
            has_keys_of_init: false,
            failure: None,
        };
        async move {
            if let Err(error) = node.run().await {
                tracing::error!(%error, "cannot form the cluster");
                node.founder.report(Some(format!("a restart after {}", repair(error))));
            }
        }
    }
}

struct FoundingNode {
    founder: Arc<Founder>,
    service: Arc<NodeService>,
    config: Config,
    /// Whether this node is unsealed although no key holder has approved.
    has_keys_of_init: bool,
    /// The last slow step that has failed, and when.
    failure: Option<(Instant, String)>,
}

fn failed(what: &str, why: impl std::fmt::Display) -> String {
    format!("{what} to succeed: {why}")
}

impl FoundingNode {
    async fn run(&mut self) -> Result<(), crate::SetupError> {
        let founder = Arc::clone(&self.founder);
        if self.config.node.invitation.is_some() && founder.record().is_creator {
            // This first node has joined a cluster that existed.
            let file = founder.dir.file("ca.key");
            if founder.dir.has(&file)? {
                founder.dir.at(&file, erase(&file))?;
            }
            founder.store(|record| (record.ca, record.is_creator) = (None, false))?;
        }
        if founder.record().ca.is_some() && !founder.record().is_done {
            let survey = Survey::new(&founder)?;
            while let Err(waits_for) = self.round(&survey).await {
                founder.report(Some(waits_for));
                tokio::time::sleep(ROUND).await;
            }
            tracing::info!("the cluster has formed");
        }
        founder.store(|record| {
            (record.is_done, record.key_pem, record.guests) = (true, None, Vec::new())
        })?;
        *founder.progress.lock() = Default::default();
        Ok(())
    }

    async fn round(&mut self, survey: &Survey) -> Result<(), String> {
        let (founder, service) = (Arc::clone(&self.founder), Arc::clone(&self.service));
        let (core, barrier) = (service.core(), service.barrier());
        let unreadable = |why| failed("a read of its state", why);
        if barrier.is_restoring().map_err(unreadable)? {
            founder.progress.lock().collects_proofs = false;
            return Err("the end of the restore; if it was interrupted, run it again".to_owned());
        }
        let is_creator = founder.record().is_creator;
        if is_creator && barrier.config().map_err(unreadable)?.is_none() {
            self.create(&survey.ask_all().await).await?;
        }
        let status = barrier.replica().status();
        let missing: Vec<_> =
            founder.folder.file.nodes.iter().filter(|node| !has_joined(&status, node)).collect();
        let is_restored = founder.folder.file.restore;
        let is_sealed = barrier.is_sealed();
        {
            let mut progress = founder.progress.lock();
            progress.collects_proofs = false;
            progress.defers_holders =
                !(missing.is_empty() || is_restored || is_creator && is_sealed);
        }
        if is_sealed && is_creator && !missing.is_empty() {
            return Err(format!("{HOLDERS}. It can then admit the other nodes"));
        }
        let mut pending = None;
        if !is_sealed {
            let read =
                core.begin_local().and_then(|mut txn| Ok(core.forming.pending_setup(&mut txn)?));
            pending = read.map_err(|why| failed("a read of its state", why))?;
            let may_admit = self.invite(pending.is_some()).await?;
            if pending.is_none() && (missing.is_empty() || !may_admit) {
                return Ok(());
            }
        }
        if !missing.is_empty() || status.leader.is_none() {
            return Err(self.absentees(&missing, &survey.ask_all().await));
        }
        let pending = pending.ok_or(HOLDERS)?;
        if self.has_keys_of_init {
            self.hand_over_to_holders(&status).await?;
        }
        if status.role == Role::Leader && self.recent_failure().is_none() {
            let applied = super::setup::attempt(&founder, &service, &self.config).await;
            self.failure = applied.err().map(|why| (Instant::now(), why));
        }
        Err(match (self.recent_failure(), pending.failure.as_str()) {
            (Some(why), _) => why,
            (None, "") => "the leader to apply the setup".to_owned(),
            (None, why) => why.to_owned(),
        })
    }

    fn recent_failure(&self) -> Option<String> {
        self.failure.clone().filter(|(at, _)| at.elapsed() < RETRY_PAUSE).map(|(_, why)| why)
    }

    /// Initializes the cluster, if nothing says that one has existed before.
    async fn create(&mut self, others: &[Surveyed]) -> Result<(), String> {
        let founder = Arc::clone(&self.founder);
        let proofs = founder.all_proofs(others);
        founder.progress.lock().accepts_restore &= proofs.is_ok();
        let mut guests = proofs?;
        guests.retain(|_| time_left(&founder.folder).is_some());
        let is_for_restore = founder.folder.file.restore;
        let stored = founder
            .store(|record| (record.guests, record.is_for_restore) = (guests, is_for_restore));
        stored.map_err(repair)?;
        if let Some(why) = self.recent_failure() {
            return Err(why);
        }
        if self.service.barrier().replica().status().role != Role::Leader {
            return Err("its election".to_owned());
        }
        let created = self.initialize().await;
        founder.progress.lock().accepts_restore = created.is_err();
        self.failure = created.clone().err().map(|why| (Instant::now(), why));
        created
    }

    async fn initialize(&mut self) -> Result<(), String> {
        let (file, core) = (&self.founder.folder.file, self.service.core());
        if time_left(&self.founder.folder).is_none() {
            return Err(format!(
                "{RESTORE}, because {FILE} expired at {}. For a new cluster, renew it with --renew",
                rfc3339(file.expires)
            ));
        }
        if file.restore {
            return Err(
                "a restore: `holdfast operator snapshot restore --bootstrap-key FILE`".to_owned()
            );
        }
        if let Some(location) = &file.backup {
            let (found, url) = (has_archive(core, location).await, &location.url);
            if found.map_err(|why| failed(&format!("a listing of {url}"), why))? {
                return Err(format!(
                    "{RESTORE}, because {url} has the backups of an earlier cluster. A new cluster needs an empty location"
                ));
            }
        }
        let passed = self.founder.pass(FormingStep::Initialize).await;
        passed.map_err(|why| failed("its initialization", why))?;
        let made = initialize_forming(core, &file.name, &file.holders, file.threshold).await;
        made.map_err(|why| failed("its initialization", why))?;
        self.has_keys_of_init = !core.barrier.has_seals();
        tracing::info!("initialized the cluster");
        Ok(())
    }

    /// Creates the invitations that are missing. Returns whether there are any that can admit a node.
    async fn invite(&self, is_setup_pending: bool) -> Result<bool, String> {
        let (founder, record) = (&self.founder, self.founder.record());
        let left = time_left(&founder.folder).filter(|_| is_setup_pending || record.is_for_restore);
        let Some(ttl) = left.filter(|_| !record.guests.is_empty()) else {
            return Ok(false);
        };
        self.service.store_offered_authority().await;
        for (at, Guest { address, public_key, invitation }) in record.guests.iter().enumerate() {
            let listed = address.parse::<NodeAddress>().ok();
            let listed = listed.and_then(|address| founder.folder.listed(&address));
            if let (Some(node), None) = (listed, invitation) {
                let names = &self.config.peer.tls_names;
                let token = invite_founder(self.service.core(), node, public_key, names, ttl).await;
                let token =
                    token.map_err(|why| failed(&format!("the invitation of {address}"), why))?;
                founder
                    .store(|record| record.guests[at].invitation = Some(token))
                    .map_err(repair)?;
            }
        }
        Ok(true)
    }

    fn absentees(&self, missing: &[&ListedNode], others: &[Surveyed]) -> String {
        let is_absent = |(address, status): &&Surveyed| {
            missing.iter().any(|node| node.address == *address)
                || !status.as_ref().is_ok_and(|status| status.stage == Stage::Initialized)
        };
        let obstacles: Vec<_> =
            others.iter().filter(is_absent).map(|node| self.founder.obstacle(node)).collect();
        let expiry = match time_left(&self.founder.folder) {
            Some(_) => String::new(),
            None => format!(". {FILE} has expired, so it admits no further node"),
        };
        if obstacles.is_empty() {
            let port = self.founder.options.address.peer_port();
            return format!("the other nodes to reach it at UDP port {port}{expiry}");
        }
        obstacles.join("; and for ") + &expiry
    }

    /// Seals this node, so that the first unseal proves that the key holders can do it.
    async fn hand_over_to_holders(&mut self, status: &ReplicaStatus) -> Result<(), String> {
        let barrier = self.service.barrier();
        if self.config.peer.ca_key_file.as_deref().is_some_and(|file| file.exists()) {
            return Err("the CA's key to move into the encrypted state".to_owned());
        }
        self.has_keys_of_init = false;
        let mut others = status.members.iter().filter(|member| member.id != status.node);
        if self.config.cluster.unseal_from_peers {
            // The others have the keys too.
            let sealed = barrier.seal_cluster(CLUSTER_ACTION_TIME).await;
            sealed.map_err(|why| failed("its seal", why))?;
        } else if others.any(|member| member.sealed == Some(false)) {
            // The holders were faster.
            return Ok(());
        } else {
            barrier.forget_keys();
        }
        Err(HOLDERS.to_owned())
    }
}

fn has_joined(status: &ReplicaStatus, node: &ListedNode) -> bool {
    let mut members = status.members.iter().filter(|member| member.api_addr == node.address.url());
    members.any(|member| member.voter || node.standby && member.last_index.is_some_and(|it| it > 0))
}
