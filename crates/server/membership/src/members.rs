//! Cluster membership: how new nodes join, and the leader's autopilot loop.

use crate::autopilot::{self, Observations};
use crate::ca::authority;
use crate::ca::rotation;
use crate::ca::tls_names::{self, certificate_names};
use crate::invitations::{self, Guest};
use crate::own_state::OwnState;
use crate::plans::{self, Plan};
use crate::raft_status::{self, show_state};
use crate::self_joining;
use holdfast_barrier::{Barrier, CommitError, Freshness, Txn};
use holdfast_contract::{Fields, MembersAction, Refusal, Reply};
use holdfast_core::transactions::DEADLINE;
use holdfast_core::{Core, restore_gate};
use holdfast_machine::{
    MemberChange, MemberChangeError, ReplicaStatus, StorageFault, SystemKey, View,
};
use holdfast_transport::{CertificateRequest, ClusterAuthority, Invitation};
use holdfast_types::NodeId;
use holdfast_types::limits::{NODES_MAX, TXN_ATTEMPTS_MAX};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::time::Duration;
use tokio::time::Instant;

/// Deadline of a change of the members.
const CHANGE_TIME: Duration = Duration::from_secs(10);
/// Interval at which the members are observed.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(500);
/// Lifetime of node certificates. They are renewed after a third of it, so a node can be sealed or off for more than a year
/// before its certificate expires.
pub const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(800 * 24 * 60 * 60);
/// Maximum length in bytes of a node's address or label.
const TEXT_BYTES_MAX: usize = 255;

/// What this node knows of the other members.
#[derive(Default)]
pub struct Observed {
    pub(crate) seen: Mutex<Observations>,
    /// The members that its configuration lists as non-voters.
    pub non_voters: Vec<u64>,
}

/// Runs an action on the members. The caller has checked the route's guard.
pub async fn act_on_members(
    core: &Core,
    observed: &Observed,
    own_state: &OwnState,
    action: MembersAction,
    fields: &Fields,
) -> Result<Reply, Refusal> {
    match action {
        MembersAction::Join => join(core, own_state, fields).await,
        MembersAction::InviteAddress => Box::pin(self_joining::invite_address(core, fields)).await,
        MembersAction::FormingStatus => self_joining::forming_status(core),
        MembersAction::Founder => self_joining::receive_founder(core, fields),
        MembersAction::RotateCa => Box::pin(rotation::act(core, own_state, fields)).await,
        MembersAction::Configuration => Ok(raft_status::show_configuration(&core.barrier)),
        MembersAction::State => show_state(&core.barrier, observed),
        MembersAction::Promote => {
            change_member(core, fields, MemberChange::Promote, |plan| Plan {
                standby: false,
                ..plan
            })
            .await
        }
        MembersAction::Demote => {
            change_member(core, fields, MemberChange::Demote, |plan| Plan { standby: true, ..plan })
                .await
        }
        MembersAction::Remove => {
            change_member(core, fields, MemberChange::Remove, |_| Plan::default()).await
        }
    }
}

/// Changes one member. Its plan is changed first, so that the leader does not undo the change.
async fn change_member(
    core: &Core,
    fields: &Fields,
    change: fn(NodeId) -> MemberChange,
    plan: fn(Plan) -> Plan,
) -> Result<Reply, Refusal> {
    let given = fields.text("server_id").unwrap_or_default();
    let id = given
        .strip_prefix("node-")
        .unwrap_or(given)
        .parse()
        .map_err(|_| Refusal::field("server_id", "must be the id of a node"))?;
    let status = core.barrier.replica().status();
    if !status.members.iter().any(|member| member.id.0 == id) {
        return Err(Refusal::field(
            "server_id",
            "is not a member; unlike Vault, Holdfast reports no success then: `holdfast operator members` lists the IDs",
        ));
    }
    let change = change(NodeId(id));
    plans::change_plans(core, |plans| match change {
        MemberChange::Remove(_) => {
            plans.0.remove(&id);
        }
        _ => plans.set(id, plan(plans.of(id))),
    })
    .await?;
    let replica = core.barrier.replica();
    let changed = replica.change_members(change, CHANGE_TIME).await;
    changed.map(|()| Reply::none()).map_err(|why| not_changed(&why))
}

/// `sys/cluster/join`. A new machine first gets its identity. When it runs with it, it names its node id and becomes a member.
async fn join(core: &Core, own_state: &OwnState, fields: &Fields) -> Result<Reply, Refusal> {
    let token = fields.text("token").and_then(Invitation::parse).ok_or(Refusal::Denied)?;
    let txn = core.begin(Freshness::Stale, DEADLINE).await?;
    if !invitations::is_genuine(&txn, &token) {
        return Err(Refusal::Denied);
    }
    drop(txn);
    match (fields.text("certificate_request"), fields.integer("node_id")) {
        (Some(request), None) => identify(core, own_state, &token, request, fields).await,
        (request, node) => admit(core, &token, request, node).await,
    }
}

/// With a mistyped ID, autopilot would remove a healthy member, and keep the one whose machine was emptied.
fn check_replaced(status: &ReplicaStatus, plan: Plan, guest: &Guest) -> Result<(), Refusal> {
    let there = || status.members.iter().filter(|one| one.peer_addr == guest.peer_addr);
    match (plan.replaces, there().find(|one| one.voter)) {
        (Some(node), Some(other)) if there().all(|one| one.id.0 != node) => {
            let text = format!(
                "the invitation replaces node {node}, but this address is that of node {0}; run `holdfast operator members replace {0}`",
                other.id.0
            );
            Err(Refusal::Invalid(text))
        }
        _ => Ok(()),
    }
}

/// The new node inherits the settings that this node runs with.
async fn identify(
    core: &Core,
    own_state: &OwnState,
    token: &Invitation,
    request: &str,
    fields: &Fields,
) -> Result<Reply, Refusal> {
    let request = CertificateRequest::parse(request).map_err(authority::refused)?;
    let mut guest = read_guest(&request, fields)?;
    let settings = own_state.settings.get();
    let report = own_state.report.lock().clone();
    let of_file = &report.of_file;
    for _ in 0..TXN_ATTEMPTS_MAX {
        let mut txn = core.begin(Freshness::Linearizable, DEADLINE).await?;
        let status = core.barrier.replica().status();
        let view = core.barrier.replica().view().map_err(|why| core.fault(&why))?;
        let highest = highest_id(&*view, &status).map_err(|why| core.fault(&why))?;
        let (plan, before) = invitations::redeem(&mut txn, token, &mut guest, highest)?;
        if status.members.len() >= NODES_MAX {
            let text = format!("a cluster has at most {NODES_MAX} nodes");
            return Err(Refusal::Invalid(text));
        }
        check_replaced(&status, plan, &guest)?;
        let mut plans = plans::load(&mut txn)?;
        plans.set(guest.node, plan);
        if let Some(before) = before {
            let record = view.get(&SystemKey::Node(before).to_bytes());
            // It was a member, and must not come back after its removal.
            if record.map_err(|why| core.fault(&why))?.is_some() {
                return Err(Refusal::Denied);
            }
            plans.0.remove(&before);
        }
        drop(view);
        plans::store(&mut txn, &plans)?;
        let authority = authority::load(&mut txn)?.ok_or_else(authority::missing)?;
        let certificate = authority.open(authority::date(&txn)?)?.certify_node(
            &request,
            NodeId(guest.node),
            // Its address is confirmed when it becomes a member.
            &certificate_names("localhost", &[]),
            CERTIFICATE_LIFETIME,
        );
        let tls_names = invitations::tls_names(&mut txn, token)?;
        let reply = json!({
            "node_id": guest.node,
            "cluster": authority.cluster,
            "timing": settings.map_or(&authority.timing, |settings| &settings.timing),
            "home_region": settings.map_or("", |settings| settings.home_region.as_str()),
            "read_leases": of_file.read_leases,
            "read_lease_holders": of_file.read_lease_holders,
            "read_lease_regions": of_file.read_lease_regions,
            "require_client_cert": report.client_ca_pem.is_some(),
            "client_ca": report.client_ca_pem,
            "tls_names": tls_names,
            "authority": authority.cert_pem,
            "certificate": certificate.map_err(authority::refused)?,
            "members": status.members.iter().map(raft_status::address).collect::<Vec<Json>>(),
        });
        match core.barrier.commit(txn, DEADLINE).await {
            Ok(_) => {
                tracing::info!(node = guest.node, "issued an identity to a new node");
                return Ok(Reply::json(reply));
            }
            Err(CommitError::Conflict) => core.back_off(1).await,
            Err(why) => return Err(why.into()),
        }
    }
    Err(CommitError::Conflict.into())
}

/// Adds a node that runs with the identity that it got for this token. The leader has then reached it at its address, so
/// it gets a certificate that contains the address.
async fn admit(
    core: &Core,
    token: &Invitation,
    request: Option<&str>,
    node: Option<i64>,
) -> Result<Reply, Refusal> {
    let mut txn = core.begin(Freshness::Linearizable, DEADLINE).await?;
    let guest = invitations::guest(&mut txn, token)?;
    let invited = invitations::tls_names(&mut txn, token)?;
    drop(txn);
    let outdated = || {
        let reason = "this machine has got another node id since";
        Ok(Reply::json(json!({ "added": false, "reason": reason })))
    };
    if node.is_some_and(|node| u64::try_from(node) != Ok(guest.node)) {
        return outdated();
    }
    let replica = core.barrier.replica();
    let is_member = || replica.status().members.iter().any(|member| member.id.0 == guest.node);
    let added = MemberChange::Add(guest.member());
    let refused = match replica.change_members(added, CHANGE_TIME).await {
        Ok(()) => {
            tracing::info!(node = guest.node, "node joined the cluster");
            None
        }
        // An earlier request has added it. Otherwise it needs another id and an empty store.
        Err(MemberChangeError::Refused(why)) => (!is_member()).then_some(why),
        Err(why) => Err(Refusal::Unavailable(format!(
            "the leader does not reach the new node at {}, or is busy ({why}); allow UDP to this port from all members",
            guest.peer_addr
        )))?,
    };
    if refused.is_none() && !close_invitation(core, token, guest.node).await? {
        // It got another id while this one was added.
        let remove = MemberChange::Remove(NodeId(guest.node));
        let removed = replica.change_members(remove, CHANGE_TIME).await;
        removed.map_err(|why| Refusal::Unavailable(why.to_string()))?;
        return outdated();
    }
    let request = request.filter(|_| refused.is_none());
    let certificate = request.map(|request| certify_guest(core, &guest, &invited, request));
    Ok(Reply::json(json!({
        "added": refused.is_none(),
        "reason": refused,
        "certificate": certificate.transpose()?,
    })))
}

async fn close_invitation(core: &Core, token: &Invitation, node: u64) -> Result<bool, Refusal> {
    for _ in 0..TXN_ATTEMPTS_MAX {
        let mut txn = core.begin(Freshness::Linearizable, DEADLINE).await?;
        let closed = invitations::close(&mut txn, token, node)?;
        match core.barrier.commit(txn, DEADLINE).await {
            Ok(_) => return Ok(closed),
            Err(CommitError::Conflict) => core.back_off(1).await,
            Err(why) => return Err(why.into()),
        }
    }
    Err(CommitError::Conflict.into())
}

fn certify_guest(
    core: &Core,
    guest: &Guest,
    invited: &[String],
    request: &str,
) -> Result<String, Refusal> {
    let parsed = CertificateRequest::parse(request).map_err(authority::refused)?;
    if parsed.key_bytes() != guest.public_key {
        return Err(Refusal::Denied);
    }
    let host = api_host(&guest.api_addr).unwrap_or("localhost");
    let members = core.barrier.replica().status().members;
    let hosts = members.iter().filter_map(|member| api_host(&member.api_addr));
    let names = tls_names::guest_names(host, invited, &hosts.collect::<Vec<_>>());
    let node = NodeId(guest.node);
    let issued = authority::certify_node(core, request, node, &names, CERTIFICATE_LIFETIME);
    issued?.ok_or_else(authority::missing)
}

/// Observes the members, and while `leads` returns true, makes the changes that are due. Never returns.
pub async fn run_autopilot(core: &Core, observed: &Observed, leads: impl Fn() -> bool + Send) {
    let barrier = &core.barrier;
    let mut has_planned = observed.non_voters.is_empty();
    let mut last_failure = String::new();
    loop {
        tokio::time::sleep(OBSERVE_INTERVAL).await;
        if !has_planned && !barrier.is_sealed() {
            has_planned = plan_non_voters(core, observed).await.is_ok();
        }
        let Some(change) = due_change(barrier, observed, &leads) else {
            continue;
        };
        let replica = barrier.replica();
        let own_id = replica.status().node;
        if change == MemberChange::Remove(own_id) {
            // The next leader removes this node.
            drop(replica.step_down(None, CHANGE_TIME).await);
            continue;
        }
        match replica.change_members(change.clone(), CHANGE_TIME).await {
            Ok(()) => {
                tracing::info!(?change, "membership changed");
                last_failure.clear();
            }
            Err(why) => {
                let why = why.to_string();
                if why != last_failure {
                    tracing::warn!(?change, %why, "membership change failed, will retry");
                    last_failure = why;
                }
            }
        }
    }
}

/// Stores the role of the configured non-voters, for their replacements and for leaders with another configuration.
async fn plan_non_voters(core: &Core, observed: &Observed) -> Result<(), Refusal> {
    // The members are current after a linearizable read.
    restore_gate::check(&core.begin(Freshness::Linearizable, DEADLINE).await?)?;
    let members = core.barrier.replica().status().members;
    let mut nodes = observed.non_voters.clone();
    nodes.retain(|id| members.iter().any(|one| one.id.0 == *id && !one.voter));
    plans::change_plans(core, |plans| plans.keep_without_vote(&nodes)).await?;
    tracing::info!(?nodes, "roles of the configured non-voters stored");
    Ok(())
}

fn due_change(
    barrier: &Barrier,
    observed: &Observed,
    leads: &impl Fn() -> bool,
) -> Option<MemberChange> {
    let status = barrier.replica().status();
    let mut txn = barrier.begin_local().ok()?;
    restore_gate::check(&txn).ok()?;
    let settings = autopilot::load(&mut txn).ok()?;
    let now = Instant::now();
    let mut seen = observed.seen.lock();
    seen.update(&status, &settings, now);
    if !leads() {
        return None;
    }
    let mut plans = plans::load(&mut txn).ok()?;
    plans.keep_without_vote(&observed.non_voters);
    autopilot::next(&status, &seen, &settings, &plans, now)
}

fn not_changed(why: &MemberChangeError) -> Refusal {
    match why {
        MemberChangeError::Unavailable(_) => {
            CommitError::Unknown(format!("{why}; look at the members before you try again")).into()
        }
        MemberChangeError::Refused(text) => Refusal::Invalid(text.clone()),
    }
}

/// The highest node id that was ever a member's.
fn highest_id(view: &dyn View, status: &ReplicaStatus) -> Result<u64, StorageFault> {
    let prefix = SystemKey::nodes_prefix();
    // Removed nodes keep their records.
    let keys = view.scan_keys(&prefix, &prefix, NODES_MAX * 64)?;
    let recorded = keys.last().and_then(|key| key.last_chunk().copied());
    let members = status.members.iter().map(|member| member.id.0).max();
    Ok(recorded.map_or(0, u64::from_be_bytes).max(members.unwrap_or(0)))
}

/// The port of an address, HOST:PORT.
fn port(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

/// The host in the URL of a node's API.
fn api_host(url: &str) -> Option<&str> {
    let address = url.strip_prefix("https://").filter(|rest| port(rest).is_some())?;
    // No wildcard: the certificate is for one machine.
    let is_name = |c: char| c.is_ascii_alphanumeric() || "-._:[]".contains(c);
    let host = address.rsplit_once(':')?.0;
    host.chars().all(is_name).then_some(host)
}

/// The addresses and labels of a new machine.
fn read_guest(request: &CertificateRequest, fields: &Fields) -> Result<Guest, Refusal> {
    let text = |name: &'static str| {
        let text = fields.text(name).unwrap_or_default();
        let is_plain = text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control);
        let refused = || Refusal::field(name, "must be a short text without control characters");
        is_plain.then(|| text.to_owned()).ok_or_else(refused)
    };
    let (peer_addr, api_addr) = (text("peer_address")?, text("api_address")?);
    if port(&peer_addr).is_none() {
        return Err(Refusal::field("peer_address", "must be HOST:PORT"));
    }
    let host = api_host(&api_addr)
        .ok_or_else(|| Refusal::field("api_address", "must be https://HOST:PORT"))?;
    // The leader confirms only the latter.
    if peer_addr.rsplit_once(':').map(|(host, _)| host) != Some(host) {
        let text = "must have the same host as peer_address";
        return Err(Refusal::field("api_address", text));
    }
    Ok(Guest {
        public_key: request.key_bytes().to_vec(),
        node: 0,
        peer_addr,
        api_addr,
        region: text("region")?,
        zone: text("zone")?,
    })
}

/// The cluster's certificate authority, if the cluster has its key.
pub fn authority(txn: &mut Txn) -> Result<Option<ClusterAuthority>, Refusal> {
    let stored = authority::load(txn)?;
    stored.map(|stored| stored.open(txn.date(txn.rough_stamp_ms()))).transpose()
}

/// The certificates of the stored CAs that the members trust.
pub fn trusted_authorities(txn: &mut Txn) -> Result<Vec<String>, Refusal> {
    let rotation = rotation::CaRotation::load(txn)?;
    let other = rotation.other.as_ref().filter(|_| rotation.is_active());
    Ok(authority::load(txn)?
        .as_deref()
        .into_iter()
        .chain(other)
        .map(|ca| ca.cert_pem.clone())
        .collect())
}

/// The certificate of the cluster's authority, for `sys/cluster/authority`.
pub fn authority_certificate(txn: &mut Txn) -> Result<String, Refusal> {
    let authority = authority::load(txn)?.ok_or_else(authority::missing)?;
    Ok(authority.cert_pem.clone())
}
