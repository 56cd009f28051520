//! Joins a cluster with an invitation.
//!
//! The machine makes its own key, and keeps it with the invitation in `joining.json` until it is a member. So it can go on
//! after a crash at any step: the cluster recognises the key. Each attempt to get an identity gives it a new node id. A node
//! whose addition was interrupted may have received entries and cannot be added any more, so it starts over with another id
//! and an empty store.

use crate::config::{Member, TimingPreset, from_environment};
use crate::node_dir::{
    NewNode, NodeDir, SetupError, certificate_file, check_flags, check_ports, erase, merged,
};
use crate::start::Ended;
use holdfast_bootstrap::NodeAddress;
use holdfast_client::{CallError, Client, ClientBuilder, Request};
use holdfast_connectors::tls::ClientCas;
use holdfast_consensus::Consensus;
use holdfast_machine::Replica as _;
use holdfast_transport::{Invitation, NodeKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// Name of the file in the node's directory.
pub(crate) const JOINING_FILE: &str = "joining.json";
/// Pause between two attempts to become a member.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long the invitation must be refused before this node gives up.
const REFUSED_TIME: Duration = Duration::from_secs(5);
/// Timeout of a request. Adding a node takes up to ten seconds.
const CALL_TIME: Duration = Duration::from_secs(20);

/// The content of `joining.json`. Contains secrets, so there is no `Debug`.
#[derive(Serialize, Deserialize)]
struct Joining {
    /// URL of a member's API.
    via: String,
    token: String,
    key_pem: String,
    /// The cluster's authority, after it was verified.
    ca_pem: String,
    /// See [`JoinOptions::api_authorities`].
    #[serde(default)]
    api_authorities: String,
    address: String,
    region: String,
    #[serde(default)]
    zone: String,
    /// See [`JoinOptions::tls_names`].
    #[serde(default)]
    tls_names: Vec<String>,
}

/// How to join a cluster.
pub struct JoinOptions {
    /// Address of a member.
    pub via: NodeAddress,
    /// The invitation.
    pub token: Zeroizing<String>,
    /// Address of this node; by default the one from which this machine reaches the member.
    pub address: Option<NodeAddress>,
    /// Region of this node.
    pub region: String,
    /// Its zone.
    pub zone: String,
    /// The key of a node that waits with a bootstrap folder. It already listens at its address.
    pub key_pem: Option<Zeroizing<String>>,
    /// Further names for this node's certificate. It gets those that the invitation does not grant when it is unsealed.
    pub tls_names: Vec<String>,
    /// Who else may have issued the certificate of the member's API (PEM); can be empty. They are trusted only for the requests
    /// with which this node joins. The other nodes always need a certificate of the authority in the invitation.
    pub api_authorities: String,
}

/// The part of an invitation that names it and is not secret.
fn invitation_id(token: &str) -> Result<String, SetupError> {
    let token = Invitation::parse(token).ok_or(SetupError::Token)?;
    Ok(token.id.iter().map(|byte| format!("{byte:02x}")).collect())
}

impl NodeDir {
    /// Whether the node joined with this invitation.
    ///
    /// # Errors
    /// When the text is not an invitation, or the configuration is invalid.
    pub fn joined_with(&self, token: &str) -> Result<bool, SetupError> {
        let id = invitation_id(token)?;
        let config = self.config()?;
        Ok(config.is_some_and(|config| config.node.invitation == Some(id)))
    }

    /// Whether this machine has begun to join a cluster and is not a member yet.
    pub fn is_joining(&self) -> Result<bool, SetupError> {
        self.has(&self.file(JOINING_FILE))
    }

    /// Gets an identity from a cluster and writes the node's files. Without options, goes on with an earlier attempt.
    /// `identity` names the files of a client certificate and its key, for a member that requires one.
    ///
    /// # Errors
    /// When the cluster cannot be reached or refuses the invitation, or a file cannot be written. Can be repeated.
    pub async fn join(
        &self,
        options: Option<JoinOptions>,
        identity: &[PathBuf],
    ) -> Result<(), SetupError> {
        self.prepare()?;
        let joining = match options {
            Some(options) => self.begin(options, identity).await?,
            None => self.earlier_attempt()?.ok_or(SetupError::Token)?,
        };
        let invitation = invitation_id(&joining.token)?;
        let address: NodeAddress =
            joining.address.parse().map_err(|_| SetupError::Answer("address"))?;
        let key = NodeKey::load(&joining.key_pem)?;
        let own = Member::at(&address, 0, &joining.region, &joining.zone);
        let request = json!({
            "token": joining.token,
            "certificate_request": key.request()?,
            "peer_address": own.peer_addr,
            "api_address": own.api_addr,
            "region": own.region,
            "zone": own.zone,
        });
        let answer = match call(client(identity)?, &joining, request).await {
            Err(CallError::Refused(refusal)) if refusal.status == 403 => {
                let file = self.file(JOINING_FILE);
                self.at(&file, erase(&file))?;
                return Err(SetupError::Invitation);
            }
            answer => answer?,
        };
        let mut node = read_identity(&answer, &joining, own, address, invitation)?;
        node.client_ca_pem = inherited_client_cas(&answer, &joining, identity).await?;
        self.write(&node, &key)
    }

    fn earlier_attempt(&self) -> Result<Option<Joining>, SetupError> {
        let file = self.file(JOINING_FILE);
        self.at(&file, read(&file))
    }

    /// Verifies the cluster and writes `joining.json`.
    async fn begin(
        &self,
        options: JoinOptions,
        identity: &[PathBuf],
    ) -> Result<Joining, SetupError> {
        check_flags(&options.tls_names)?;
        let via = options.via.url();
        let token = Invitation::parse(&options.token).ok_or(SetupError::Token)?;
        // The answer is verified below. Nothing secret is sent before.
        let unverified = client(identity)?.addr(&via).skip_verify(true).attempts(1).build()?;
        let shown =
            unverified.call(Request::get("sys/cluster/authority")).await?.body.unwrap_or_default();
        let shown = shown["data"]["certificate"].as_str().unwrap_or_default();
        let Some(ca_pem) = token.verified_authority(shown) else {
            return Err(SetupError::OtherCluster(via));
        };
        let address = match options.address {
            Some(address) => address,
            None => own_address(&options.via).await?,
        };
        // Before the invitation is used.
        if options.key_pem.is_none() {
            check_ports(&address)?;
        }
        // The cluster knows a machine that asks again by its key.
        let earlier = self.earlier_attempt()?;
        let earlier = earlier.filter(|earlier| earlier.token == *options.token);
        let key_pem = match (earlier, options.key_pem) {
            (Some(earlier), _) => earlier.key_pem,
            (None, Some(key_pem)) => key_pem.to_string(),
            (None, None) => NodeKey::generate()?.to_pem().to_string(),
        };
        let joining = Joining {
            via,
            token: options.token.to_string(),
            key_pem,
            ca_pem,
            address: address.to_string(),
            region: options.region,
            zone: options.zone,
            tls_names: options.tls_names,
            api_authorities: options.api_authorities,
        };
        let text = serde_json::to_vec(&joining).expect("strings can be represented in JSON");
        self.write_secret(JOINING_FILE, &Zeroizing::new(text))?;
        Ok(joining)
    }
}

/// `None` if the file is absent, or its erasure has begun.
fn read(file: &Path) -> std::io::Result<Option<Joining>> {
    match std::fs::read(file).map(Zeroizing::new) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => Ok(serde_json::from_slice(&text?).ok()),
    }
}

/// The address from which this machine reaches a member.
async fn own_address(via: &NodeAddress) -> Result<NodeAddress, SetupError> {
    let connected = holdfast_connectors::tcp::connect((via.host(), via.port())).await;
    let local = connected.and_then(|connection| connection.local_addr());
    let ip = local.map_err(|source| SetupError::File { path: via.to_string().into(), source })?;
    Ok(NodeAddress::of(ip.ip()))
}

/// The cluster's answer to a node that runs.
enum Answer {
    /// The node was added, and its certificate is written.
    Certified,
    /// It was not, and will not be.
    NotAdded(String),
}

async fn ask_to_join(
    joining: &Joining,
    node: u64,
    file: &Path,
    identity: &[PathBuf],
) -> Result<Answer, SetupError> {
    let key = NodeKey::load(&joining.key_pem)?;
    let request = json!({
        "token": joining.token,
        "certificate_request": key.request()?,
        "node_id": node,
    });
    let answer = match call(client(identity)?, joining, request).await {
        Err(CallError::Refused(refusal)) if refusal.status == 403 => {
            return Err(SetupError::Invitation);
        }
        answer => answer?,
    };
    if answer["added"] == false {
        let reason = answer["reason"].as_str().unwrap_or_default();
        return Ok(Answer::NotAdded(reason.to_owned()));
    }
    let certificate = answer["certificate"].as_str().ok_or(SetupError::Answer("certificate"))?;
    let dir = NodeDir::new(file.parent().unwrap_or_else(|| Path::new(".")));
    // The running node uses the new file by itself.
    let bundle = certificate_file(&key, certificate);
    dir.write_secret("node.pem", bundle.as_bytes())?;
    Ok(Answer::Certified)
}

pub(crate) fn client(identity: &[PathBuf]) -> Result<ClientBuilder, SetupError> {
    if identity.is_empty() {
        return Ok(Client::builder());
    }
    let mut pem = Vec::new();
    for path in identity {
        let read = holdfast_text::read_pem(path)
            .map_err(|source| SetupError::File { path: path.clone(), source })?;
        pem.extend(read.iter().chain(b"\n"));
    }
    Ok(Client::builder().client_cert(pem))
}

async fn call(builder: ClientBuilder, joining: &Joining, body: Json) -> Result<Json, CallError> {
    let client = builder
        .addr(&joining.via)
        .ca_cert([joining.ca_pem.as_str(), joining.api_authorities.as_str()].join("\n"))
        .timeout(CALL_TIME)
        .build()
        .map_err(|_| CallError::InvalidRequest("the address, --ca-cert or --client-cert"))?;
    let answer = client.call(Request::post("sys/cluster/join", body)).await?;
    let data = answer.body.as_ref().and_then(|body| body.get("data"));
    Ok(data.cloned().unwrap_or_default())
}

/// A field with which earlier releases do not answer.
fn optional<T: DeserializeOwned + Default>(
    answer: &Json,
    name: &'static str,
) -> Result<T, SetupError> {
    let given = Option::<T>::deserialize(&answer[name]);
    given.map(Option::unwrap_or_default).map_err(|_| SetupError::Answer(name))
}

fn read_identity(
    answer: &Json,
    joining: &Joining,
    own: Member,
    address: NodeAddress,
    invitation: String,
) -> Result<NewNode, SetupError> {
    let text = |name: &'static str| {
        answer[name].as_str().map(str::to_owned).ok_or(SetupError::Answer(name))
    };
    let id = answer["node_id"].as_u64().ok_or(SetupError::Answer("node_id"))?;
    let mut members = Vec::<Member>::deserialize(&answer["members"])
        .map_err(|_| SetupError::Answer("members"))?;
    members.retain(|member| member.id != id);
    members.push(Member { id, ..own });
    let invited: Vec<String> = optional(answer, "tls_names")?;
    Ok(NewNode {
        id,
        cluster: text("cluster")?,
        timing: TimingPreset::deserialize(&answer["timing"])
            .map_err(|_| SetupError::Answer("timing"))?,
        home_region: optional(answer, "home_region")?,
        read_leases: optional(answer, "read_leases")?,
        read_lease_holders: optional(answer, "read_lease_holders")?,
        read_lease_regions: optional(answer, "read_lease_regions")?,
        members,
        address,
        tls_names: merged(&invited, &joining.tls_names),
        invitation: Some(invitation),
        ca_pem: joining.ca_pem.clone(),
        cert_pem: text("certificate")?,
        client_ca_pem: None,
    })
}

/// The CAs of the member's clients, if it requires mutual TLS. A node without that requirement would open the API to all.
async fn inherited_client_cas(
    answer: &Json,
    joining: &Joining,
    identity: &[PathBuf],
) -> Result<Option<String>, SetupError> {
    let chosen = from_environment(&["api", "tls", "require_and_verify_client_cert"]);
    match optional::<Option<bool>>(answer, "require_client_cert")? {
        _ if chosen.as_ref().is_some_and(|chosen| chosen.eq_ignore_ascii_case("false")) => Ok(None),
        Some(true) => {
            let cas = answer["client_ca"].as_str().and_then(ClientCas::parse);
            Ok(Some(cas.ok_or(SetupError::Answer("client_ca"))?.pem))
        }
        // An earlier release does not say it, but then answers no request without a certificate.
        None if chosen.is_none() && !identity.is_empty() => {
            let anonymous = Client::builder().addr(&joining.via).skip_verify(true);
            let anonymous = anonymous.attempts(1).timeout(CALL_TIME).build()?;
            match anonymous.call(Request::get("sys/cluster/authority")).await {
                Ok(_) => Ok(None),
                Err(_) => Err(SetupError::MutualTls(joining.via.clone())),
            }
        }
        Some(false) | None => Ok(None),
    }
}

/// Asks the cluster to add this node, which runs, until it is a member and has a certificate for its address. Returns only if
/// that cannot succeed any more.
pub(crate) async fn become_member(
    file: &Path,
    identity: &[PathBuf],
    consensus: &Consensus,
) -> Ended {
    let own_id = consensus.status().node.0;
    let mut last_failure = String::new();
    let mut is_certified = false;
    let mut refused_at = None;
    while let Some(joining) = read(file).transpose() {
        let joining = match joining {
            Ok(joining) => joining,
            Err(error) => return Ended::Fatal(format!("cannot read {}: {error}", file.display())),
        };
        let members = consensus.members();
        let is_member = members.as_ref().is_some_and(|members| members.all.contains_key(&own_id));
        if is_certified && is_member && members.is_some_and(|members| members.settled) {
            match erase(file) {
                Ok(()) => {
                    tracing::info!(node = own_id, "joined; next: `holdfast operator unseal`");
                }
                Err(error) => tracing::warn!(%error, "cannot erase the invitation"),
            }
            break;
        }
        if is_certified {
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        }
        match ask_to_join(&joining, own_id, file, identity).await {
            Ok(Answer::Certified) => is_certified = true,
            Ok(Answer::NotAdded(why)) if !is_member => return Ended::NotAdded(why),
            Ok(Answer::NotAdded(_)) => {}
            // The invitation has expired since the node was added. Its address is in its next certificate.
            Err(SetupError::Invitation) if is_member => is_certified = true,
            Err(SetupError::Invitation)
                if refused_at.get_or_insert_with(Instant::now).elapsed() > REFUSED_TIME =>
            {
                return Ended::NotInvited;
            }
            Err(error) => {
                let failure = match error {
                    SetupError::Call(error) => error.to_string(),
                    error => error.to_string(),
                };
                if failure != last_failure {
                    tracing::warn!(error = %failure, "cannot join the cluster yet, will retry");
                    last_failure = failure;
                }
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    std::future::pending().await
}
