//! A node whose directory is empty waits until it can create a cluster or join one.
//!
//! The steps return what the node waits for as their error.

use super::founder::{Founder, Guest};
use super::settings::future_config;
use super::survey::{START_OVER, Survey, Surveyed, root_cause, status_of};
use crate::config::{Config, Member};
use crate::join::JoinOptions;
use crate::node_dir::{CLUSTER_NAME, SetupError, check_flags, erase, merged};
use crate::preflight::with_causes;
use crate::start::listener_options;
use holdfast_api::{ClientCerts, Listener, ListenerOptions, Security, TlsFiles};
use holdfast_bootstrap::{
    Claim, EndorsedCa, FILE, FormingStatus, INVITATION_FILE, NodeAddress, STATUS_PATH, Stage,
};
use holdfast_client::{Client, Request};
use holdfast_membership::ca::tls_names::certificate_names;
use holdfast_transport::{CertificateRequest, ClusterAuthority, NodeKey};
use serde_json::json;
use std::io::ErrorKind;
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;
use tracing::instrument::WithSubscriber as _;
use zeroize::Zeroizing;

const ROUND: Duration = Duration::from_millis(250);
/// The certificate and key of the API while the node waits.
const WAITING_PEM: &str = "waiting.pem";

type Token = Zeroizing<String>;

/// Returns when the directory has a node. `log_in` gets the members of a cluster that exists. It returns an invitation, or what
/// it waits for.
pub async fn wait_for_cluster(
    founder: &Arc<Founder>,
    log_in: impl AsyncFnMut(&[NodeAddress]) -> Result<Token, String>,
) -> Result<(), SetupError> {
    let (dir, address) = (&founder.dir, &founder.options.address);
    let config = future_config(&founder.folder, address)?;
    check_flags(&founder.options.tls_names)?;
    if dir.is_joining()? {
        dir.reset()?;
    }
    dir.prepare()?;
    let peer = config.peer_listen();
    UdpSocket::bind(peer).map_err(|source| SetupError::Port { address: peer, source })?;
    let authority = founder.begin_waiting()?;
    let listener = founder.listen(&config, &authority).await?;
    let mut node = EmptyNode {
        survey: Survey::new(founder)?,
        founder,
        authority,
        tls_names: merged(&founder.options.tls_names, &config.peer.tls_names),
        log_in,
        refused: Token::default(),
    };
    let rounds = async move {
        while let Err(waits_for) = node.round().await {
            founder.report(Some(waits_for));
            tokio::time::sleep(ROUND).await;
        }
        founder.report(None);
    };
    // Dropping the listener's future would leave its port open for a moment.
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = listener.serve(Arc::clone(founder), async move { drop(stopped.await) });
    let rounds = async move {
        rounds.await;
        drop(stop);
    };
    tokio::join!(serving, rounds.with_subscriber(crate::telemetry::early_log(&config.log)));
    Ok(())
}

/// For errors that an operator must repair.
pub(super) fn repair(error: SetupError) -> String {
    format!("a repair: {}", with_causes(&error))
}

impl Founder {
    /// Stores what must not change at a restart. Returns the CA of the first node, or one for the waiting API.
    fn begin_waiting(&self) -> Result<ClusterAuthority, SetupError> {
        let (record, key_file) = (self.record(), self.dir.file("ca.key"));
        let authority = match record.ca.as_ref().filter(|_| record.is_creator) {
            Some(ca) => {
                let key = self.dir.at(&key_file, holdfast_text::read(&key_file))?;
                ClusterAuthority::load(CLUSTER_NAME, &ca.certificate, &key)?
            }
            None => ClusterAuthority::generate(CLUSTER_NAME)?,
        };
        // A promise to another CA also keeps a node from creating a cluster.
        let creates = record.ca.is_none() && self.folder.first().address == self.options.address;
        if creates {
            self.dir.write_secret("ca.key", authority.key_pem().as_bytes())?;
        }
        let key_pem = NodeKey::generate()?.to_pem().to_string();
        self.store(|record| {
            if creates {
                let certificate = authority.cert_pem().to_owned();
                record.ca = Some(EndorsedCa { certificate, signature: String::new() });
                record.is_creator = true;
            }
            record.key_pem.get_or_insert(key_pem);
            (record.settings, record.is_done) = (self.folder.node_settings.to_string(), false);
        })?;
        Ok(authority)
    }

    async fn listen(
        &self,
        config: &Config,
        authority: &ClusterAuthority,
    ) -> Result<Listener, SetupError> {
        let issued = authority.issue_api(&certificate_names(self.options.address.host(), &[]))?;
        let pem = Zeroizing::new([issued.key_pem.as_str(), &issued.cert_pem].concat());
        self.dir.write_secret(WAITING_PEM, pem.as_bytes())?;
        let file = self.dir.file(WAITING_PEM);
        let clients = ClientCerts::Disabled;
        let files = TlsFiles { cert_file: file.clone(), key_file: file.clone(), clients };
        let options =
            ListenerOptions { security: Security::Tls(files), ..listener_options(config) };
        let listener = Listener::bind(options).await;
        self.dir.at(&file, erase(&file))?;
        Ok(listener?)
    }

    /// The proofs of all other listed nodes.
    pub(super) fn all_proofs(&self, others: &[Surveyed]) -> Result<Vec<Guest>, String> {
        if self.folder.first().address != self.options.address {
            return Err(format!("a {FILE} in which this node is the first again; {START_OVER}"));
        }
        self.endorse_own_ca()?;
        self.progress.lock().collects_proofs = true;
        let proven = self.proven();
        let lacks_proof = |(address, _): &&Surveyed| {
            proven.iter().all(|guest| guest.address != address.to_string())
        };
        let missing: Vec<_> =
            others.iter().filter(lacks_proof).map(|it| self.obstacle(it)).collect();
        if missing.is_empty() { Ok(proven) } else { Err(missing.join("; and for ")) }
    }

    /// The region and the zone of this node.
    fn labels(&self) -> (&str, &str) {
        let listed = self.folder.listed(&self.options.address);
        let (region, zone) = listed.map_or(("", ""), |node| (&node.region, &node.zone));
        (if self.options.region.is_empty() { region } else { &self.options.region }, zone)
    }

    /// A client of the first node, if it has this CA.
    fn first_node(&self, ca: &EndorsedCa) -> Result<Client, SetupError> {
        let trusted = [ca.certificate.as_str(), &self.options.api_authorities].join("\n");
        Ok(self.client_of(&self.folder.first().address)?.ca_cert(trusted).build()?)
    }
}

struct EmptyNode<'a, L> {
    founder: &'a Founder,
    survey: Survey,
    authority: ClusterAuthority,
    tls_names: Vec<String>,
    log_in: L,
    /// The content of the invitation's file, if the cluster has refused it.
    refused: Token,
}

impl<L: AsyncFnMut(&[NodeAddress]) -> Result<Token, String>> EmptyNode<'_, L> {
    async fn round(&mut self) -> Result<(), String> {
        let founder = self.founder;
        let (dir, own) = (&founder.dir, &founder.options.address);
        // If this fails, the ways below try again, or say why they cannot.
        if dir.is_joining().map_err(repair)?
            && dir.join(None, &founder.options.identity).await.is_ok()
        {
            return Ok(());
        }
        let others = self.survey.ask_all().await;
        let is_member = |(_, status): &&Surveyed| {
            status.as_ref().is_ok_and(|status| status.stage == Stage::Initialized)
        };
        let members: Vec<_> = others.iter().filter(is_member).collect();
        if !members.is_empty() {
            return self.join_existing(&members).await;
        }
        if founder.record().is_creator {
            founder.all_proofs(&others)?;
            let (region, zone) = founder.labels();
            let member = Member::at(own, 1, region, zone);
            return dir.create_with(&self.authority, own, member, &self.tls_names).map_err(repair);
        }
        if founder.folder.listed(own).is_none() {
            return Err(format!("a cluster to join: no node in {FILE} answers as its member"));
        }
        let first = others.iter().find(|(address, _)| *address == founder.folder.first().address);
        let moved = || format!("an empty directory: it has a promise to another CA; {START_OVER}");
        Err(self.prove(first.ok_or_else(moved)?).await?)
    }

    /// Gives the first node a promise and a proof. Returns what the cluster then waits for.
    async fn prove(&self, first: &Surveyed) -> Result<String, String> {
        let (founder, (address, status)) = (self.founder, first);
        let key = founder.key()?;
        let not_ready = || format!("the first node {}", founder.obstacle(first));
        let promised = founder.record().ca.map(|ca| ca.certificate);
        let is_offered = |ca: &&EndorsedCa| {
            ca.is_endorsed_by(&key.public())
                && promised.as_ref().is_none_or(|it| *it == ca.certificate)
        };
        let status = status.as_ref().map_err(|_| not_ready())?;
        if status.file_hash.as_ref() != Some(&founder.folder.hash) {
            return Err(not_ready());
        }
        let ca =
            status.ca.as_ref().filter(is_offered).ok_or_else(|| match (&promised, &status.ca) {
                (Some(promised), Some(ca)) if *promised != ca.certificate => not_ready(),
                _ => format!(
                    "the first node {address} to sign its CA with the bootstrap key; see its log"
                ),
            })?;
        // An eavesdropper can replay a signature, but cannot serve with that CA.
        let client = founder.first_node(ca).map_err(repair)?;
        let unverified = |why| format!("the first node {address}, which is not verified: {why}");
        let FormingStatus { nonce, waits_for, .. } =
            status_of(&client).await.map_err(unverified)?;
        let nonce = nonce.ok_or_else(|| format!("the first node {address} to ask for proofs"))?;
        founder.store(|record| record.ca = Some(ca.clone())).map_err(repair)?;
        let request = self.certificate_request().map_err(repair)?;
        let signed = CertificateRequest::parse(&request).map_err(|why| repair(why.into()))?;
        let proof = key.sign(Claim::EmptyNode {
            nonce: &nonce,
            file_hash: &founder.folder.hash,
            ca_pem: &ca.certificate,
            address: &founder.options.address,
            public_key: signed.key_bytes(),
        });
        self.tell_first(&client, &proof).await.map_err(unverified)?;
        Ok(quoting(address, waits_for.as_deref()))
    }

    fn certificate_request(&self) -> Result<String, SetupError> {
        let key_pem = Zeroizing::new(self.founder.record().key_pem.unwrap_or_default());
        Ok(NodeKey::load(&key_pem)?.request()?)
    }

    /// Returns this node's invitation, once there is one.
    async fn tell_first(&self, client: &Client, proof: &str) -> Result<Option<Token>, String> {
        let body = json!({
            "address": self.founder.options.address.to_string(),
            "certificate_request": self.certificate_request().map_err(repair)?,
            "proof": proof,
        });
        let answer = client.call(Request::post(STATUS_PATH, body)).await;
        let body = answer.map_err(|why| root_cause(&why))?.body.unwrap_or_default();
        Ok(body["data"]["token"].as_str().map(|token| Zeroizing::new(token.to_owned())))
    }

    async fn join_existing(&mut self, members: &[&Surveyed]) -> Result<(), String> {
        let founder = self.founder;
        let (record, first) = (founder.record(), &founder.folder.first().address);
        let addresses: Vec<_> = members.iter().map(|(address, _)| address.clone()).collect();
        let (member, status) = members[0];
        let waits_for = status.as_ref().ok().and_then(|status| status.waits_for.as_deref());
        if let Some(ca) = record.ca.filter(|_| !record.is_creator && member == first)
            && let Ok(invitation) =
                self.tell_first(&founder.first_node(&ca).map_err(repair)?, "").await
        {
            let token = invitation.ok_or_else(|| quoting(first, waits_for))?;
            match self.join(&token, std::slice::from_ref(first)).await {
                Ok(()) => return Ok(()),
                Err(SetupError::Invitation) => {}
                Err(why) => {
                    return Err(format!("{} ({})", quoting(first, waits_for), with_causes(&why)));
                }
            }
        }
        let file = founder.folder.path.join(INVITATION_FILE);
        let given = match holdfast_text::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Token::default(),
            read => Zeroizing::new(founder.dir.at(&file, read).map_err(repair)?.trim().to_owned()),
        };
        let is_new = !given.is_empty() && given != self.refused;
        let token = if is_new { Ok(given.clone()) } else { (self.log_in)(&addresses).await };
        let why = match token {
            Ok(token) => match self.join(&token, &addresses).await {
                Ok(()) => return Ok(()),
                Err(SetupError::Invitation | SetupError::Token) if is_new => {
                    self.refused = given;
                    "a valid invitation".to_owned()
                }
                Err(why) => format!("its admission ({})", with_causes(&why)),
            },
            Err(why) if given.is_empty() => why,
            Err(why) => {
                format!("{why} (the invitation in that folder is used, expired or mistyped)")
            }
        };
        let rest = waits_for.map(|it| format!("; {member} waits for {it}")).unwrap_or_default();
        Err(format!("{why}. The cluster exists, because {member} is its member{rest}"))
    }

    /// Joins through the first of these members that can admit this node.
    async fn join(&self, token: &Token, members: &[NodeAddress]) -> Result<(), SetupError> {
        let (founder, mut failure) = (self.founder, SetupError::Token);
        let (region, zone) = founder.labels();
        for via in members {
            let options = JoinOptions {
                via: via.clone(),
                token: token.clone(),
                address: Some(founder.options.address.clone()),
                region: region.to_owned(),
                zone: zone.to_owned(),
                key_pem: founder.record().key_pem.map(Zeroizing::new),
                tls_names: founder.options.tls_names.clone(),
                api_authorities: founder.options.api_authorities.clone(),
            };
            match founder.dir.join(Some(options), &founder.options.identity).await {
                Err(why @ (SetupError::Call(_) | SetupError::OtherCluster(_))) => failure = why,
                joined => return joined,
            }
        }
        Err(failure)
    }
}

fn quoting(first: &NodeAddress, waits_for: Option<&str>) -> String {
    match waits_for {
        Some(waits_for) => format!("the first node {first}, which waits for {waits_for}"),
        None => format!("the first node {first} to create the cluster"),
    }
}
