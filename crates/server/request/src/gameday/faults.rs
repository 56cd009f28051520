//! `sys/gameday/faults`: checks a fault, commits it, and then tells the affected nodes.
//!
//! The committed orders serialize the quorum checks. An order counts until its own node reports that it is over, so the
//! check compares no clocks of different nodes, and ending a fault needs no quorum.

use super::injector::{
    FaultInjector, FaultMessage, FaultOrder, InjectedFault, InjectorState, START_DELAY,
};
use futures::future::join_all;
use holdfast_barrier::{CommitError, Freshness, Name, Stored, Txn};
use holdfast_connectors::outbound::HostPort;
use holdfast_contract::{
    Field, FieldKind, Fields, Guard, Method, NodeAction, Operation, Refusal, Reply, Route, mounts,
};
use holdfast_core::Core;
use holdfast_core::transactions::DEADLINE;
use holdfast_machine::ReplicaStatus;
use holdfast_membership::status::{member, member_facts};
use holdfast_readiness::health::ClusterHealth;
use holdfast_types::{Class, Date, NamespaceId, NodeId, rfc3339};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum duration of a fault.
const FAULT_TIME_MAX: Duration = Duration::from_secs(125 * 60);
/// Maximum number of concurrent faults per node.
const FAULTS_MAX: usize = 8;
/// Time in which the views of all members are renewed.
const VIEWS_WAIT: Duration = Duration::from_secs(2);
/// Maximum length of a blocked address.
const ADDRESS_BYTES_MAX: usize = 260;

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "gameday/faults",
    "Lists, starts or ends the faults that nodes inject into themselves. They need `gameday.allow_faults`.",
    &[
        Field::new("kind", FieldKind::Text, "`isolate` drops the traffic of peers and clients; `block` makes an address unreachable.").one_of(&["isolate", "block"]).public(),
        Field::new("nodes", FieldKind::IntegerList, "IDs of the affected nodes.").public(),
        Field::new("duration", FieldKind::Duration, "Duration of the fault, 1s to 2h5m.").public(),
        Field::new("address", FieldKind::Text, "The `HOST:PORT` to block.").public(),
    ],
    &[
        Method::node(Operation::Read, NodeAction::Faults),
        Method::node(Operation::Write, NodeAction::BeginFault),
        Method::node(Operation::Delete, NodeAction::EndFaults),
    ],
)
.guard(Guard::Sudo)];

#[derive(Serialize, Deserialize)]
struct FaultOrders {
    orders: Vec<FaultOrder>,
}

impl Stored for FaultOrders {
    const VERSION: u8 = 1;
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("game day faults")
}

fn load(txn: &mut Txn) -> Result<Vec<FaultOrder>, Refusal> {
    super::require_format(txn)?;
    let stored = txn.load::<FaultOrders>(&name())?;
    Ok(stored.map_or_else(Vec::new, |stored| stored.orders.clone()))
}

/// The members that have answered, and when.
type InjectorStates = BTreeMap<u64, (InjectorState, Instant)>;

async fn ask_all(
    core: &Core,
    injector: &Arc<FaultInjector>,
    message: &FaultMessage,
) -> InjectorStates {
    let members = core.barrier.replica().status().members;
    let asked = members.into_iter().map(|one| async move {
        Some((one.id.0, (injector.ask(one.id, message).await?, Instant::now())))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

pub(crate) async fn list(core: &Core, injector: &Arc<FaultInjector>) -> Result<Reply, Refusal> {
    super::require_format(&mut core.begin_local()?)?;
    let (mut allowed, mut faults) = (Vec::new(), BTreeMap::<_, Vec<u64>>::new());
    let states = ask_all(core, injector, &FaultMessage::Show).await;
    let attempts: Option<u64> = states.values().map(|(state, _)| state.blocked_attempts).sum();
    for (node, (state, _)) in states {
        allowed.extend(state.is_allowed.then_some(node));
        for order in state.orders {
            faults.entry(order.fault).or_default().push(node);
        }
    }
    let faults = faults.iter().map(|(fault, nodes)| {
        json!({ "kind": fault.kind(), "nodes": nodes, "address": fault.address, "ends_at": rfc3339(Date::from_unix_ms(fault.ends_ms)) })
    });
    Ok(Reply::json(
        json!({ "allowed_nodes": allowed, "faults": faults.collect::<Vec<_>>(), "blocked_attempts": attempts }),
    ))
}

/// An isolated node may not know that the token is revoked, so it ends only its own faults.
pub(crate) async fn end(core: &Core, injector: &Arc<FaultInjector>) -> Reply {
    if injector.is_isolated() {
        injector.end_all();
    } else {
        ask_all(core, injector, &FaultMessage::End).await;
    }
    Reply::none()
}

struct FaultRequest {
    nodes: BTreeSet<u64>,
    duration: Duration,
    address: Option<String>,
}

impl FaultRequest {
    async fn parse(fields: &Fields, status: &ReplicaStatus) -> Result<Self, Refusal> {
        let address = fields.text("address").filter(|text| !text.is_empty());
        match (fields.text("kind"), address) {
            (Some("isolate"), None) => {}
            (Some("isolate"), _) => return Err(Refusal::field("address", "is only for block")),
            (Some("block"), _) => check_address(address.unwrap_or_default(), status).await?,
            _ => return Err(Refusal::field("kind", "must be isolate or block")),
        }
        let known = |id: &i64| Some(member(status, NodeId(u64::try_from(*id).ok()?))?.id.0);
        let nodes = fields
            .integers("nodes")
            .filter(|ids| !ids.is_empty())
            .and_then(|ids| ids.iter().map(known).collect());
        let allowed = Duration::from_secs(1)..=FAULT_TIME_MAX;
        let duration = fields.duration("duration").filter(|time| allowed.contains(time));
        Ok(Self {
            nodes: nodes.ok_or_else(|| Refusal::field("nodes", "must list IDs of members"))?,
            duration: duration.ok_or_else(|| Refusal::field("duration", "must be 1s to 2h5m"))?,
            address: address.map(str::to_owned),
        })
    }

    fn orders(&self, states: &InjectorStates, now_ms: u64) -> Result<Vec<FaultOrder>, Refusal> {
        let after = |time: Duration| {
            u64::try_from((time + START_DELAY + self.duration).as_millis()).unwrap_or(0)
        };
        let fault = InjectedFault {
            ends_ms: after(Duration::from_millis(now_ms)),
            address: self.address.clone(),
        };
        let order = |&node: &u64| {
            let refuse = |why: &str| Err(Refusal::Invalid(format!("node {node} {why}")));
            match states.get(&node) {
                None => refuse("does not answer"),
                Some((state, _)) if !state.is_allowed => refuse(
                    "does not allow faults; set gameday.allow_faults = true in its configuration, and reload it",
                ),
                Some((state, _)) if state.is_sealed => refuse("is sealed; unseal it first"),
                Some((state, _)) if state.orders.len() >= FAULTS_MAX => {
                    refuse(&format!("has {FAULTS_MAX} faults already; end them first"))
                }
                Some((state, answered)) => Ok(FaultOrder {
                    node,
                    generation: state.generation,
                    until_ms: after(state.uptime + answered.elapsed()),
                    fault: fault.clone(),
                }),
            }
        };
        self.nodes.iter().map(order).collect()
    }
}

async fn check_address(address: &str, status: &ReplicaStatus) -> Result<(), Refusal> {
    let blocked = HostPort::parse(address)
        .filter(|_| address.len() <= ADDRESS_BYTES_MAX)
        .ok_or_else(|| Refusal::field("address", "must be HOST:PORT"))?;
    for one in &status.members {
        for own in [&one.api_addr, &one.peer_addr] {
            if let Some(own) = HostPort::of(own)
                && own.overlaps(&blocked).await
            {
                let text = format!("belongs to node {}; use the kind isolate", one.id);
                return Err(Refusal::field("address", &text));
            }
        }
    }
    Ok(())
}

/// The probes are newer than the health model, but do not show links or disks.
fn check_quorum(
    core: &Core,
    status: &ReplicaStatus,
    states: &InjectorStates,
    orders: &[FaultOrder],
) -> Result<(), Refusal> {
    let remaining = |node: NodeId| {
        let (state, _) = states.get(&node.0)?;
        let isolates = |order: &FaultOrder| order.node == node.0 && order.fault.address.is_none();
        // A restore replaces the committed orders, so the node's own count too.
        (state.is_current && !orders.iter().chain(&state.orders).any(isolates)).then_some(state)
    };
    let voters = status.members.iter().filter(|one| one.voter);
    let all = voters.clone().count();
    let left: Vec<_> = voters.filter_map(|one| remaining(one.id)).collect();
    let count = left.len();
    if count <= all / 2 {
        return Err(Refusal::Invalid(format!(
            "the fault would cost the quorum: {count} of {all} voters would remain, without those that are isolated, down or lagging"
        )));
    }
    let (mut members, mut lost) = (member_facts(&core.barrier, status), Vec::new());
    for one in &mut members {
        match remaining(NodeId(one.node_id)) {
            Some(state) => one.sealed = Some(state.is_sealed),
            None => lost.push(one.node_id),
        }
    }
    if left.iter().all(|state| state.is_sealed) {
        let text = "the fault would leave only sealed voters; unseal them first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    match ClusterHealth::of(&members).without(&lost).reason {
        Some(reason) => Err(Refusal::Invalid(format!("the fault would stop writes: {reason}"))),
        None => Ok(()),
    }
}

/// Returns the committed orders; `None` if another fault was committed since the nodes were asked.
async fn commit(
    core: &Core,
    injector: &Arc<FaultInjector>,
    request: &FaultRequest,
) -> Result<Option<Vec<FaultOrder>>, Refusal> {
    let before = load(&mut core.begin(Freshness::Linearizable, DEADLINE).await?)?;
    let states = ask_all(core, injector, &FaultMessage::Probe).await;
    let status = core.barrier.replica().status();
    let new = request.orders(&states, core.barrier.environment().wall_ms())?;
    let may_run = |order: &&FaultOrder| match states.get(&order.node) {
        Some((state, _)) => {
            state.generation == order.generation && state.uptime.as_millis() < order.until_ms.into()
        }
        None => member(&status, NodeId(order.node)).is_some(),
    };
    let orders: Vec<_> = before.iter().filter(may_run).chain(&new).cloned().collect();
    if request.address.is_none() {
        check_quorum(core, &status, &states, &orders)?;
    }
    let (record, mut is_unchanged) = (FaultOrders { orders }, false);
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        is_unchanged = load(txn)? == before;
        if is_unchanged {
            txn.store(&name(), &record)?;
        }
        Ok(())
    })
    .await?;
    Ok(is_unchanged.then_some(new))
}

pub(crate) async fn begin(
    core: &Core,
    injector: &Arc<FaultInjector>,
    fields: &Fields,
) -> Result<Reply, Refusal> {
    let status = core.barrier.replica().status();
    let request = FaultRequest::parse(fields, &status).await?;
    // The views are a ping old, so they may still show the previous fault.
    let is_safe = || {
        let members = member_facts(&core.barrier, &core.barrier.replica().status());
        ClusterHealth::of(&members).without(&Vec::from_iter(request.nodes.iter().copied())).can_stop
    };
    let deadline = Instant::now() + VIEWS_WAIT;
    while request.address.is_none() && !is_safe() && Instant::now() < deadline {
        tokio::time::sleep(VIEWS_WAIT / 20).await;
    }
    let tell = |order: FaultOrder| async move {
        let (to, text) = (NodeId(order.node), serde_json::to_vec(&order).ok()?);
        let text = core.begin_local().ok()?.encrypt_for_node(status.node, to, &text);
        let state = injector.ask(to, &FaultMessage::Begin(text.ok()?)).await?;
        state.orders.contains(&order).then_some(())
    };
    for _ in 0..FAULTS_MAX {
        let Some(orders) = commit(core, injector, &request).await? else {
            continue;
        };
        if join_all(orders.into_iter().map(tell)).await.contains(&None) {
            ask_all(core, injector, &FaultMessage::End).await;
            let text =
                "a node did not confirm the fault, so all nodes were told to end their faults";
            return Err(CommitError::Unknown(text.to_owned()).into());
        }
        return Ok(Reply::none());
    }
    let text = "other faults are starting; try again";
    Err(Refusal::Unavailable(text.to_owned()))
}
