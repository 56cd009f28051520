//! Invitations for new nodes. Each lets one machine join, which then has an identity of its own.
//!
//! - A token contains a keyed hash, so invented tokens are refused without reading state.
//! - The first machine that uses an invitation is known by its public key. It can ask again after a
//!   crash, and gets a new node id each time: ids are never reused.

use crate::ca::authority;
use crate::ca::rotation::check_idle;
use crate::ca::tls_names::check_tls_names;
use crate::plans::{self, Plan};
use holdfast_barrier::{Appended, FormatGate, HmacPurpose, Name, Stored, Txn, TxnError};
use holdfast_bootstrap::NodeAddress;
use holdfast_contract::{Call, Refusal, Reply, SysContext};
use holdfast_machine::NewMember;
use holdfast_transport::Invitation;
use holdfast_types::{Class, NamespaceId, NodeId};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// Default TTL of an invitation.
const TTL: Duration = Duration::from_secs(60 * 60);
/// Minimum TTL of an invitation to join the cluster.
const TTL_MIN: Duration = Duration::from_secs(60);
/// Maximum TTL of an invitation to join the cluster.
const TTL_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Time in which a machine that has its identity must become a member.
const ADMISSION_MS: u64 = 60 * 60 * 1000;
/// Maximum number of unexpired invitations to join the cluster.
const INVITATIONS_MAX: usize = 100;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Invitations {
    open: Vec<Open>,
    /// The next node id, unless a higher one was used.
    next_id: u64,
    /// The further names for the new node's certificate, by the id of its invitation.
    tls_names: Vec<([u8; 16], Vec<String>)>,
    /// The only address of the new node, by the id of its invitation.
    address: Vec<([u8; 16], String)>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Open {
    id: [u8; 16],
    expires_ms: u64,
    plan: Plan,
    used: Option<Guest>,
    /// Whether the guest has become a member.
    admitted: bool,
}

/// A machine that used an invitation.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Guest {
    pub(crate) public_key: Vec<u8>,
    pub(crate) node: u64,
    pub(crate) peer_addr: String,
    pub(crate) api_addr: String,
    pub(crate) region: String,
    pub(crate) zone: String,
}

impl Guest {
    pub(crate) fn member(&self) -> NewMember {
        NewMember {
            id: NodeId(self.node),
            peer_addr: self.peer_addr.clone(),
            api_addr: self.api_addr.clone(),
            region: self.region.clone(),
            zone: self.zone.clone(),
        }
    }
}

impl Stored for Invitations {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::INVITATION_TLS_NAMES, members: &["tls_names"] },
        Appended { format: FormatGate::SELF_FORMING, members: &["address"] },
    ];
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("invitations")
}

fn load(txn: &mut Txn) -> Result<Invitations, TxnError> {
    let stored = txn.load::<Invitations>(&name())?;
    Ok(stored.map_or_else(Invitations::default, |stored| (*stored).clone()))
}

/// The next node id, unless a higher one was used.
pub(crate) fn next_id(txn: &mut Txn) -> Result<u64, TxnError> {
    Ok(load(txn)?.next_id)
}

/// Makes sure that the next node id is not lower than this one.
pub(crate) fn continue_at(txn: &mut Txn, next_id: u64) -> Result<(), TxnError> {
    let mut all = load(txn)?;
    all.next_id = all.next_id.max(next_id);
    txn.store(&name(), &all)
}

pub(crate) fn void_all(txn: &mut Txn) -> Result<(), TxnError> {
    let none = Invitations { next_id: next_id(txn)?, ..Invitations::default() };
    txn.store(&name(), &none)
}

fn proof(txn: &Txn, id: &[u8; 16]) -> [u8; 16] {
    let hash = txn.hmac(HmacPurpose::INVITATION, &[id]);
    let mut proof = [0; 16];
    proof.copy_from_slice(&hash[..16]);
    proof
}

/// Whether this cluster made the token. Reads no state.
pub(crate) fn is_genuine(txn: &Txn, token: &Invitation) -> bool {
    let own = proof(txn, &token.id);
    // All bytes are compared, so that the time does not depend on how many are right.
    own.iter().zip(&token.proof).fold(0, |wrong, (own, given)| wrong | (own ^ given)) == 0
}

/// `sys/cluster/invite`.
pub(crate) fn create(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    check_idle(ctx.txn)?;
    let ttl = call.fields.duration("ttl").unwrap_or(TTL);
    if !(TTL_MIN..=TTL_MAX).contains(&ttl) {
        return Err(Refusal::field("ttl", "must be 1 minute to 7 days"));
    }
    let replaces = call
        .fields
        .integer("replaces")
        .map(u64::try_from)
        .transpose()
        .map_err(|_| Refusal::field("replaces", "must be a node id"))?;
    // A replacement takes the role of its predecessor, so that the quorum stays as it was planned.
    let standby = match (call.fields.boolean("standby"), replaces) {
        (None, Some(node)) => plans::load(ctx.txn)?.of(node).standby,
        (given, _) => given == Some(true),
    };
    let tls_names = call.fields.texts("tls_names").unwrap_or_default();
    let terms = Terms { ttl, plan: Plan { standby, replaces }, tls_names, ..Terms::default() };
    issue(ctx.txn, &terms).map(Reply::json)
}

/// What an invitation allows.
#[derive(Default)]
pub(crate) struct Terms<'a> {
    pub(crate) ttl: Duration,
    pub(crate) plan: Plan,
    pub(crate) tls_names: &'a [String],
    /// The only address that the new node can have. An earlier invitation for it becomes void.
    pub(crate) address: Option<&'a NodeAddress>,
    /// The only key that it can have.
    pub(crate) public_key: Option<&'a [u8]>,
}

/// Stores an invitation, and returns the response with its token.
pub(crate) fn issue(txn: &mut Txn, terms: &Terms<'_>) -> Result<Json, Refusal> {
    check_idle(txn)?;
    let authority = authority::load(txn)?.ok_or_else(authority::missing)?;
    check_tls_names(terms.tls_names, &authority.cluster)
        .map_err(|why| Refusal::field("tls_names", &why))?;
    let fingerprint = Invitation::fingerprint(&authority.cert_pem)
        .ok_or(Refusal::Internal("certificate authority"))?;
    let (now_ms, address) = (txn.now_ms(), terms.address.map(NodeAddress::to_string));
    let mut all = load(txn)?;
    let is_superseded = |open: &Open| {
        !open.admitted
            && address.as_ref().is_some_and(|it| all.address.contains(&(open.id, it.clone())))
    };
    all.open.retain(|open| open.expires_ms > now_ms && !is_superseded(open));
    all.tls_names.retain(|(id, _)| all.open.iter().any(|open| open.id == *id));
    all.address.retain(|(id, _)| all.open.iter().any(|open| open.id == *id));
    if all.open.len() >= INVITATIONS_MAX {
        let text = format!("there are {INVITATIONS_MAX} invitations; wait until some have expired");
        return Err(Refusal::Invalid(text));
    }
    let mut id = [0; 16];
    txn.fill_random(&mut id);
    let token = Invitation { id, proof: proof(txn, &id), authority: fingerprint };
    let expires_ms = (txn.stamp_ms() / 1000 + terms.ttl.as_secs()) * 1000;
    let used = terms.public_key.map(|key| Guest { public_key: key.to_vec(), ..Guest::default() });
    all.open.push(Open { id, expires_ms, plan: terms.plan, used, admitted: false });
    if !terms.tls_names.is_empty() {
        all.tls_names.push((id, terms.tls_names.to_vec()));
    }
    all.address.extend(address.map(|address| (id, address)));
    txn.store(&name(), &all)?;
    Ok(json!({
        "token": token.to_text().as_str(),
        "ttl": terms.ttl.as_secs(),
        "expire_time": holdfast_types::rfc3339(txn.date(expires_ms)),
    }))
}

/// Uses an invitation: chooses the node id of the guest, which is above `highest_id`. Returns the plan for the node, and the
/// id that the machine got before.
pub(crate) fn redeem(
    txn: &mut Txn,
    token: &Invitation,
    guest: &mut Guest,
    highest_id: u64,
) -> Result<(Plan, Option<u64>), Refusal> {
    let now_ms = txn.now_ms();
    let mut all = load(txn)?;
    check_idle(txn)?;
    guest.node = all.next_id.max(highest_id + 1);
    all.next_id = guest.node + 1;
    if let Some((_, address)) = all.address.iter().find(|(id, _)| *id == token.id) {
        let is_own = |it: NodeAddress| it.url() == guest.api_addr && it.peer() == guest.peer_addr;
        address.parse().is_ok_and(is_own).ok_or(Refusal::Denied)?;
    }
    let open = find(&mut all, token, now_ms).ok_or(Refusal::Denied)?;
    if let Some(used) = &open.used
        && (open.admitted || used.public_key != guest.public_key)
    {
        return Err(Refusal::Denied);
    }
    let before = open.used.replace(guest.clone());
    if before.is_none() {
        open.expires_ms = open.expires_ms.max(now_ms.saturating_add(ADMISSION_MS));
    }
    let plan = open.plan;
    txn.store(&name(), &all)?;
    Ok((plan, before.map(|guest| guest.node)))
}

/// Makes sure that the invitation admits no other node than this one. Returns false if the machine has got another id since.
pub(crate) fn close(txn: &mut Txn, token: &Invitation, node: u64) -> Result<bool, Refusal> {
    let now_ms = txn.now_ms();
    let mut all = load(txn)?;
    let open = find(&mut all, token, now_ms).ok_or(Refusal::Denied)?;
    if open.used.as_ref().is_none_or(|guest| guest.node != node) {
        return Ok(false);
    }
    open.admitted = true;
    txn.store(&name(), &all)?;
    Ok(true)
}

/// The machine that used an invitation.
pub(crate) fn guest(txn: &mut Txn, token: &Invitation) -> Result<Guest, Refusal> {
    check_idle(txn)?;
    let now_ms = txn.now_ms();
    let mut all = load(txn)?;
    let open = find(&mut all, token, now_ms);
    // Until it is redeemed, an invitation that is bound to a key has a guest without an id.
    open.and_then(|open| open.used.clone()).filter(|guest| guest.node > 0).ok_or(Refusal::Denied)
}

/// The further names that the creator of an invitation has granted. The new machine cannot ask for any.
pub(crate) fn tls_names(txn: &mut Txn, token: &Invitation) -> Result<Vec<String>, TxnError> {
    let found = load(txn)?.tls_names.into_iter().find(|(id, _)| *id == token.id);
    Ok(found.map(|(_, names)| names).unwrap_or_default())
}

fn find<'a>(all: &'a mut Invitations, token: &Invitation, now_ms: u64) -> Option<&'a mut Open> {
    let mut open = all.open.iter_mut();
    open.find(|open| open.id == token.id && open.expires_ms > now_ms)
}
