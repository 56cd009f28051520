//! Actions of the node itself, such as unsealing. They run outside transactions.
//!
//! They are authorized on linearizable state, because no commit verifies what was read. Those that
//! only show the node's state also work without a leader, so that operators can investigate an
//! outage. The token is then checked against the local state, which is at most an hour old.

use super::State;
use crate::features::audit_search;
use crate::gameday::faults;
use crate::service::NodeService;
use crate::sys::restore::contents;
use crate::sys::{self, diagnostics, openapi};
use crate::telemetry::{self, Sources};
use holdfast_backup::snapshots;
use holdfast_barrier::snapshot::Restorer;
use holdfast_ceremonies::{actions, auto_unseal, init, quorum_recovery, recipients, seal};
use holdfast_contract::{
    DiagnoseAction, Effect, Fields, Guard, Matched, NodeAction, Refusal, Reply, Run, route_call,
};
use holdfast_core::request::Request;
use holdfast_membership::ca::authority;
use holdfast_membership::{members, status};

/// The route of an action.
pub(super) struct NodeRoute {
    matched: Matched,
    pub(super) action: NodeAction,
}

impl NodeRoute {
    /// Needs no transaction, so it works on a sealed node and without a leader.
    pub(super) fn of(request: &Request) -> Option<Self> {
        let rest = request.path.strip_prefix("sys")?;
        let matched = route_call(sys::NODE_ROUTES, request.operation, &rest).ok()?;
        match matched.method.run {
            Run::OnNode(action) => Some(Self { matched, action }),
            Run::InTransaction(_) => None,
        }
    }

    pub(super) fn may_write(&self) -> bool {
        self.matched.method.effect != Effect::Read
    }

    /// Whether the action shows only the node's state. A revoked token must not get what clients
    /// have stored or done from a node that does not know of the revocation yet.
    pub(super) fn shows_the_node(&self) -> bool {
        self.matched.method.effect == Effect::Read
            && !matches!(
                self.action,
                NodeAction::SaveSnapshot
                    | NodeAction::ProbeSnapshot
                    | NodeAction::SearchAudit
                    | NodeAction::Diagnose(DiagnoseAction::InFlight | DiagnoseAction::Monitor)
            )
    }
}

impl NodeService {
    /// Runs an action if it needs no token now; otherwise returns `None`.
    pub(super) async fn act_without_token(
        &self,
        request: &Request,
        &NodeRoute { ref matched, action }: &NodeRoute,
        state: &mut State,
    ) -> Result<Option<Reply>, Refusal> {
        let (core, client) = (&self.core, &request.client);
        if matches!(action, NodeAction::Init | NodeAction::Ceremony(_)) && client.wrap_ttl.is_some()
        {
            let text = "header X-Vault-Wrap-TTL: is not possible for this path";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let done = if matched.route.guard == Guard::Open {
            let (fields, _) = request.decode(matched, core.settings.compatibility)?;
            state.mount_type = sys::SYSTEM.name;
            self.audit_action(&mut state.trail, request, matched).await;
            Box::pin(self.act(action, &fields, request)).await
        } else if matches!(action, NodeAction::RestoreSnapshot { .. })
            && snapshots::has_no_tokens(core).await?
        {
            // Only its own snapshot completes an interrupted restore.
            if let Some(desk) = core.forming.desk.get()
                && !core.barrier.is_restoring().map_err(|why| core.fault(&why))?
            {
                desk.check_restore(request.token.as_deref())?;
            }
            self.audit_action(&mut state.trail, request, matched).await;
            Box::pin(self.snapshots.restore_snapshot(core, client, Restorer::Anyone)).await
        } else {
            return Ok(None);
        };
        authority::store_offered_authority(core, &self.own_state).await;
        done.map(Some)
    }

    fn ha_status(&self) -> Result<Reply, Refusal> {
        let webhook_error = self.holder_webhook.error.lock().clone();
        status::ha_status(&self.core, &self.own_state, &self.devices, webhook_error)
            .map(Reply::doubled)
    }

    /// Runs an action. The caller has checked the route's guard.
    pub(super) async fn act(
        &self,
        action: NodeAction,
        fields: &Fields,
        request: &Request,
    ) -> Result<Reply, Refusal> {
        let client = &request.client;
        let (core, barrier, snapshots) = (&self.core, &self.core.barrier, &self.snapshots);
        match action {
            NodeAction::InitStatus => init::status(core),
            NodeAction::Init => init::initialize(core, fields).await,
            NodeAction::SealStatus => seal::seal_status(core),
            NodeAction::ShareSet => recipients::share_set(core),
            NodeAction::Ceremony(action) => {
                actions::act_in_ceremony(self, action, fields, request).await
            }
            NodeAction::Seal => {
                // An isolated node would not learn of the seal, and keep its keys.
                let sealed = seal::seal_cluster(core, request);
                tokio::join!(biased; sealed, faults::end(core, &self.faults)).0
            }
            NodeAction::Faults => faults::list(core, &self.faults).await,
            NodeAction::BeginFault => Box::pin(faults::begin(core, &self.faults, fields)).await,
            NodeAction::EndFaults => Ok(faults::end(core, &self.faults).await),
            NodeAction::AutomaticSeals => auto_unseal::automatic_seals(core).await,
            NodeAction::AddAutomaticSeal => auto_unseal::add_automatic_seal(core, fields).await,
            NodeAction::RemoveAutomaticSeal => {
                auto_unseal::remove_automatic_seal(core, fields).await
            }
            NodeAction::RecoveryPlan => quorum_recovery::recovery_plan(core),
            NodeAction::Recover => quorum_recovery::recover(core, fields, request).await,
            NodeAction::Health => status::health(core, fields, self.is_audit_failing()),
            NodeAction::Leader => Ok(Reply::bare(status::leader(barrier))),
            NodeAction::HaStatus => self.ha_status(),
            NodeAction::Nodes => Ok(status::node_addresses(barrier)),
            NodeAction::StepDown => status::step_down(barrier, fields).await,
            NodeAction::Members(action) => {
                members::act_on_members(core, &self.observed, &self.own_state, action, fields).await
            }
            NodeAction::SaveSnapshot => match fields.text("name") {
                Some(name) => Box::pin(snapshots.send_saved(core, name, fields)).await,
                None => snapshots.send_snapshot(core).await,
            },
            NodeAction::RestoreSnapshot { force } => {
                snapshots.restore_snapshot(core, client, Restorer::Operator { force }).await
            }
            NodeAction::ProbeSnapshot => Box::pin(snapshots.probe_saved(core, fields)).await,
            NodeAction::LoadSnapshot { force } => {
                snapshots.load_snapshot(core, client, force).await
            }
            NodeAction::SnapshotContents => contents::list(snapshots, core, client).await,
            NodeAction::PreviewRestore => Box::pin(snapshots.preview_restore(core, client)).await,
            NodeAction::LoadedSnapshots => Ok(snapshots.loaded_snapshots()),
            NodeAction::UnloadSnapshot => snapshots.unload_snapshot(fields),
            NodeAction::SearchAudit => {
                audit_search::search_audit(core, &self.devices, fields).await
            }
            NodeAction::Diagnose(action) => {
                let (process, now_ms) = (self.process.as_deref(), barrier.environment().wall_ms());
                let (in_flight, streams) = (&self.in_flight, &self.log_streams);
                diagnostics::act(process, in_flight, streams, now_ms, action, fields, request).await
            }
            NodeAction::OpenApi => Ok(Reply::bare(openapi::document(&core.kinds, fields))),
            NodeAction::Metrics => Ok(self.metrics(request)),
        }
    }

    fn metrics(&self, request: &Request) -> Reply {
        self.own_state.note_metrics_read(&self.core.barrier, &request.client);
        let sources = Sources {
            core: &self.core,
            certificates: self.own_state.certificates(),
            accesses: &self.accesses,
            devices: &self.devices,
            observed: &self.observed,
        };
        telemetry::scrape(&sources, request)
    }
}
