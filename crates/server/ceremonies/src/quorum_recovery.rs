//! Recovery from a loss of quorum. There is no leader, so tokens cannot be checked: key holders
//! authorize it.

use crate::holders::relay;
use crate::recipients::initialized;
use crate::transcripts::with_progress;
use holdfast_barrier::{Approved, Barrier, Completed, Participant, UnsealError};
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_core::Core;
use holdfast_core::request::Request;
use holdfast_machine::{RecoveryMember, RecoveryPlan};
use holdfast_types::{NodeId, rfc3339};
use serde_json::{Value as Json, json};

pub fn recovery_plan(core: &Core) -> Result<Reply, Refusal> {
    let plan = core.barrier.replica().plan_recovery().map_err(Refusal::Invalid)?;
    let approved =
        core.barrier.recovery_approvals(&plan.id).map_err(|why| not_approved(core, &why))?;
    let members: Vec<Json> = plan.members.iter().map(shown_member).collect();
    let shown = json!({
        "plan": plan.id,
        "node_id": plan.node.0,
        "last_index": plan.last_index,
        "last_time": rfc3339(core.clock_status()?.calendar.date(plan.time_ms)),
        "members": members,
        "approvals": approved.count,
    });
    Ok(Reply::bare(with_progress(
        shown,
        &initialized(core)?,
        &core.barrier.recovery_participants(&plan.id),
    )))
}

pub async fn recover(core: &Core, fields: &Fields, request: &Request) -> Result<Reply, Refusal> {
    let required =
        |name: &'static str| fields.text(name).ok_or_else(|| Refusal::field(name, "is required"));
    let (approved_plan, share) = (required("plan")?, required("key")?);
    if let Some(node) = fields.integer("node_id") {
        // Without a valid share there is no traffic between nodes.
        (core.barrier.check_share(share)).map_err(|why| not_approved(core, &why))?;
        let node = u64::try_from(node).ok().map(NodeId);
        if let Some(reply) = relay::to_node(core, "node_id", node, request).await? {
            return Ok(reply);
        }
    }
    let replica = core.barrier.replica();
    let plan = replica.plan_recovery().map_err(Refusal::Invalid)?;
    if plan.id != approved_plan {
        let what = "is outdated: the nodes that answer, or their logs, have changed";
        return Err(Refusal::field("plan", what));
    }
    let approved =
        core.barrier.approve_recovery(&plan.id, share).map_err(|why| not_approved(core, &why))?;
    if approved.is_enough() {
        let (_, participants) =
            initialized(core)?.nearest(&core.barrier.recovery_participants(&plan.id));
        replica.recover(plan.id.clone()).await.map_err(Refusal::Unavailable)?;
        record_recovery(&core.barrier, &plan, approved.required, participants).await;
    }
    Ok(Reply::bare(progress(approved)))
}

async fn record_recovery(
    barrier: &Barrier,
    plan: &RecoveryPlan,
    required: u8,
    participants: Vec<Participant>,
) {
    let members = |stay: bool| {
        let members = plan.members.iter().filter(|member| member.stays == stay);
        members.map(|member| member.id.0).collect::<Vec<u64>>()
    };
    let result = json!({
        "last_index": plan.last_index,
        "members": members(true),
        "shut_out": members(false),
    });
    let done = Completed {
        ceremony: json!({ "kind": "recover", "id": plan.id }).to_string(),
        result: result.to_string(),
        required,
        participants,
    };
    barrier.record_completed(done).await;
}

fn not_approved(core: &Core, why: &UnsealError) -> Refusal {
    match why {
        UnsealError::Storage(fault) => core.fault(fault),
        why => Refusal::Invalid(why.to_string()),
    }
}

fn progress(approved: Approved) -> Json {
    json!({
        "approvals": approved.count,
        "required": approved.required,
        "recovered": approved.is_enough(),
    })
}

fn shown_member(member: &RecoveryMember) -> Json {
    json!({
        "node_id": member.id.0,
        "region": member.region,
        "voter": member.voter,
        "stays": member.stays,
        "last_index": member.last_index,
    })
}
