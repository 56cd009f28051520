//! Writes the audit records of requests.
//!
//! - The record of a request is durable before its first lookup, commit or refusal; otherwise the
//!   request fails and changes nothing. The record of the response is durable before it is sent.
//!   If the response is all that is left to do, both records are written together. Only a plugin's
//!   check for existence comes first, because the record says whether the request creates.
//! - Every transaction reads the settings, so no change commits on a node that does not know a new
//!   device yet.
//! - Operators can replace devices, seal the cluster, transfer leadership and read metrics even if
//!   no device works, and key holders can generate a root token for that.
//! - A sealed node has no key. Its records contain no values, and the request does not depend on
//!   them.

use super::evaluate::Seen;
use super::steps;
use crate::service::NodeService;
use crate::sys;
use holdfast_audit::{
    ActiveDevices, Checkpoint, Device, Entry, Hasher, Mount, PolicyResult, Record, Settings,
    Subject, TokenDetails, Unrecorded, newest, store_checkpoint, write,
};
use holdfast_barrier::{Barrier, CommitError, Freshness, Txn};
use holdfast_contract::{Effect, Matched, Namespace, Operation, Refusal, Reply};
use holdfast_core::request::Request;
use holdfast_core::transactions::DEADLINE;
use std::sync::Arc;
use tokio::sync::mpsc::Receiver;
use tokio::time::Instant;

/// Attempts to store a checkpoint. The next one replaces it.
const STORE_ATTEMPTS: usize = 3;

/// Whether the request is allowed although no device stores its record. Otherwise an operator could
/// not recover from a full disk.
fn is_exempt(request: &Request) -> bool {
    let path = request.path.as_str().trim_end_matches('/');
    match (request.operation, path) {
        (Operation::Write | Operation::Delete, _) if path.starts_with("sys/audit/") => true,
        (Operation::Write, "sys/seal" | "sys/step-down")
        // They contain no secrets, and alerts about failing devices need the metrics.
        | (Operation::Read, "sys/metrics" | "sys/audit")
        // The transcript records the ceremony.
        | (_, "sys/generate-root" | "sys/generate-root/attempt" | "sys/generate-root-token/attempt") => true,
        _ => false,
    }
}

/// The audit records of one request.
pub(super) struct Trail {
    request_id: String,
    namespace: Arc<Namespace>,
    /// The settings under which the request was recorded, see [`Settings::generation`].
    generation: u64,
    copies: Vec<Copy>,
    /// An evaluation wrote something.
    pub(super) writes: bool,
    /// The result does not depend on the records.
    exempt: bool,
    /// What the records say. `None` once a part of the request is committed, which makes it final.
    pub(super) policy_result: Option<PolicyResult>,
}

/// A device's record of the request.
struct Copy {
    device: Arc<Device>,
    hasher: Hasher,
    record: Record,
    /// The line of the request, if it waits for that of the response.
    unwritten: Option<String>,
}

/// When the record of a request must be durable.
#[derive(Clone, Copy)]
pub(super) enum Recorded<'a> {
    /// Before the request goes on. Holds the error, if it is refused.
    First(Option<&'a Refusal>),
    /// Before the response is sent, because the request has no other effect.
    WithResponse,
}

impl<'a> Recorded<'a> {
    const fn refusal(self) -> Option<&'a Refusal> {
        match self {
            Self::First(refusal) => refusal,
            Self::WithResponse => None,
        }
    }
}

impl Trail {
    pub(super) fn new(request_id: &str) -> Self {
        Self {
            request_id: request_id.to_owned(),
            namespace: Arc::new(Namespace::root()),
            generation: 0,
            copies: Vec::new(),
            writes: false,
            exempt: false,
            policy_result: None,
        }
    }
}

impl NodeService {
    /// Records a request, unless this was done already.
    pub(super) async fn audit_request(
        &self,
        trail: &mut Trail,
        txn: &mut Txn,
        seen: &Seen<'_>,
        when: Recorded<'_>,
    ) -> Result<(), Refusal> {
        trail.writes |= txn.has_writes();
        if trail.generation != seen.audit.generation {
            Box::pin(self.record_request(trail, txn, seen, when)).await?;
        } else if trail.generation == 0 {
            // Nothing was ever audited in this state, but devices from before a restore may still run.
            let _none = self.follow_devices(txn, &seen.audit)?;
        } else if (trail.policy_result.as_ref()).is_some_and(|old| *old != seen.policy_result) {
            // The record of the response describes the last attempt, which may have lost a race to create.
            trail.policy_result = Some(seen.policy_result.clone());
            for at in 0..trail.copies.len() {
                let Copy { hasher, device, .. } = &trail.copies[at];
                trail.copies[at].record = self.record(txn, trail, seen, hasher, device.entry());
            }
        }
        if seen.request.path.as_str().starts_with("sys/audit/") && when.refusal().is_none() {
            Box::pin(self.check_new_devices(trail, txn, seen)).await?;
        }
        Ok(())
    }

    /// Makes the devices match the local state, unless this node is sealed.
    pub(crate) fn follow_stored_devices(&self) {
        if let Ok(mut txn) = self.barrier().begin_local() {
            let settings = Settings::load(&mut txn).map_err(Refusal::from);
            if let Err(error) = settings.and_then(|settings| self.follow_devices(&txn, &settings)) {
                tracing::error!(%error, "cannot read the audit settings");
            }
        }
    }

    fn follow_devices(
        &self,
        txn: &Txn,
        settings: &Settings,
    ) -> Result<Result<ActiveDevices, Unrecorded>, Refusal> {
        self.devices.follow(txn.unseal().number(), settings, || {
            if let Some(checkpoints) = self.devices.take_checkpoints() {
                tokio::spawn(store_checkpoints(Arc::clone(&self.core.barrier), checkpoints));
            }
            let node = self.barrier().replica().status().node;
            // Not in the request's transaction, whose writes do not depend on this scan.
            Ok((node, newest(&mut self.core.begin_local()?)?))
        })
    }

    async fn record_request(
        &self,
        trail: &mut Trail,
        txn: &mut Txn,
        seen: &Seen<'_>,
        when: Recorded<'_>,
    ) -> Result<(), Refusal> {
        trail.generation = seen.audit.generation;
        trail.namespace = Arc::clone(&seen.namespace);
        trail.policy_result = Some(seen.policy_result.clone());
        trail.exempt = is_exempt(seen.request);
        let devices = self.follow_devices(txn, &seen.audit)?;
        let started = Instant::now();
        let stored = match devices {
            Ok(devices) => {
                let copies = devices.iter().map(|device| {
                    let hasher = Hasher::new(txn.audit_key(), &device.entry().accessor);
                    let record = self.record(txn, trail, seen, &hasher, device.entry());
                    Copy { device: Arc::clone(device), hasher, record, unwritten: None }
                });
                trail.copies = copies.collect();
                let now_ms = self.barrier().environment().wall_ms();
                if matches!(when, Recorded::WithResponse) {
                    for copy in &mut trail.copies {
                        copy.unwritten = Some(copy.record.request_line(None, now_ms));
                    }
                    return Ok(());
                }
                let line = |copy: &Copy| {
                    let line = copy.record.request_line(when.refusal(), now_ms);
                    (Arc::clone(&copy.device), vec![line])
                };
                write(trail.copies.iter().map(line).collect(), false).await
            }
            Err(why) => Err(why),
        };
        if let Some(vault) = &self.core.metrics.vault {
            (vault.audit_requests.lock()).observe(started.elapsed(), stored.is_err());
        }
        match stored {
            Ok(()) => Ok(()),
            Err(_) if trail.exempt => {
                tracing::error!(request = trail.request_id, "request allowed without audit record");
                Ok(())
            }
            Err(why) => {
                trail.copies.clear();
                Err(Refusal::Unavailable(why.to_string()))
            }
        }
    }

    fn record(
        &self,
        txn: &Txn,
        trail: &Trail,
        seen: &Seen<'_>,
        hasher: &Hasher,
        device: &Entry,
    ) -> Record {
        let mount = seen.mount.as_deref().map(|mount| Mount {
            path: &mount.path,
            kind: &mount.kind,
            accessor: &mount.accessor,
            plugin: mount.plugin.as_deref(),
            routes: mount.kind(self.kinds()).map_or(&[], |kind| kind.routes),
            plain_request: &mount.audit_non_hmac_request_keys,
            plain_response: &mount.audit_non_hmac_response_keys,
        });
        let headers = &seen.audit.headers;
        let subject = subject(trail, seen.request, &seen.namespace, mount, headers);
        let subject = Subject {
            caller: seen.caller.as_deref(),
            token_details: seen.token.as_deref().map(|token| TokenDetails {
                policies: &token.policies,
                metadata: &token.meta,
                is_batch: token.is_batch(),
                ttl_s: token.ttl_s,
                created_ms: Some(txn.date(token.created_ms).unix_ms()),
                uses: token.num_uses,
            }),
            policy_result: Some(&seen.policy_result),
            path: &seen.path,
            ..subject
        };
        Record::new(&subject, hasher, device)
    }

    /// Tries devices that the request is about to enable, so that a wrong address cannot stop the
    /// cluster.
    async fn check_new_devices(
        &self,
        trail: &Trail,
        txn: &mut Txn,
        seen: &Seen<'_>,
    ) -> Result<(), Refusal> {
        let changed = Settings::load(txn)?;
        for entry in &changed.devices {
            if seen.audit.devices.contains(entry) {
                continue;
            }
            self.devices.admit(entry)?;
            let hasher = Hasher::new(txn.audit_key(), &entry.accessor);
            let line = self.record(txn, trail, seen, &hasher, entry);
            let line = line.request_line(None, self.barrier().environment().wall_ms());
            let node = self.barrier().replica().status().node;
            let known = newest(&mut self.core.begin_local()?)?;
            let checked = self.devices.check(entry, node, &known, line).await;
            checked.map_err(|_| {
                let text = "this node cannot write there; its log contains the reason";
                Refusal::field("options", text)
            })?;
        }
        Ok(())
    }

    /// Records a change of the node that needs no token. It may be sealed, so this is not required
    /// to succeed.
    pub(super) async fn audit_action(
        &self,
        trail: &mut Trail,
        request: &Request,
        matched: &Matched,
    ) {
        if matched.method.effect == Effect::Read {
            return;
        }
        trail.exempt = true;
        // This can be the first request of an unseal, such as the one for a root token after a restore.
        self.follow_stored_devices();
        let mount =
            Mount { path: "sys/", kind: "system", routes: sys::NODE_ROUTES, ..Mount::default() };
        let node = self.barrier().replica().status().node;
        for device in self.devices.for_sealed_node(node).await.iter() {
            let hasher = Hasher::without_key();
            let subject = subject(trail, request, &trail.namespace, Some(mount.clone()), &[]);
            trail.copies.push(Copy {
                device: Arc::clone(device),
                record: Record::new(&subject, &hasher, device.entry()),
                hasher,
                unwritten: None,
            });
        }
        let now_ms = self.barrier().environment().wall_ms();
        let line = |copy: &Copy| {
            let line = copy.record.request_line(None, now_ms);
            (Arc::clone(&copy.device), vec![line])
        };
        if write(trail.copies.iter().map(line).collect(), false).await.is_err() {
            tracing::error!(request = trail.request_id, "request allowed without audit record");
        }
    }

    /// Records the response. If that fails, revokes what the response contains and returns an error
    /// instead.
    pub(super) async fn audit_response(
        &self,
        mut trail: Trail,
        result: Result<Reply, Refusal>,
    ) -> Result<Reply, Refusal> {
        if trail.copies.is_empty() {
            return result;
        }
        let now_ms = self.barrier().environment().wall_ms();
        let (started, has_request) = (Instant::now(), trail.copies[0].unwritten.is_some());
        let lines = |copy: &mut Copy| {
            let line = copy.record.response_line(&result, &copy.hasher, now_ms);
            let lines = copy.unwritten.take().into_iter().chain([line]);
            (Arc::clone(&copy.device), lines.collect())
        };
        let lines = trail.copies.iter_mut().map(lines).collect();
        let stored = Box::pin(write(lines, false)).await;
        if let Some(vault) = &self.core.metrics.vault {
            let request = has_request.then_some(&vault.audit_requests);
            for summary in request.into_iter().chain([&vault.audit_responses]) {
                summary.lock().observe(started.elapsed(), stored.is_err());
            }
        }
        let Err(why) = stored else {
            return result;
        };
        if trail.exempt {
            tracing::error!(request = trail.request_id, "response sent without audit record");
            return result;
        }
        match result {
            Ok(reply) => Box::pin(self.revoke_issued(&trail, &reply)).await,
            // It already says that the change may stand.
            Err(Refusal::Commit(unknown @ CommitError::Unknown(_))) => return Err(unknown.into()),
            Err(_) => return Err(Refusal::Unavailable(why.to_string())),
        }
        Err(if trail.writes {
            let text = format!("{why}, so the response is withheld; the change may stand");
            CommitError::Unknown(text).into()
        } else {
            Refusal::Unavailable(why.to_string())
        })
    }

    /// Revokes a token or lease that a withheld response contains, unless the client had it before.
    async fn revoke_issued(&self, trail: &Trail, reply: &Reply) {
        let namespace = trail.namespace.id;
        let is_new = |value: &str| {
            let known = |copy: &Copy| copy.record.mentions(value, &copy.hasher);
            !value.is_empty() && !trail.copies.iter().any(known)
        };
        let token = reply
            .auth
            .as_ref()
            .map(|auth| auth.client_token.as_str())
            .or(reply.wrap.as_ref().map(|wrap| wrap.token.as_str()));
        let lease = reply.lease.as_ref().map(|lease| lease.lease_id.as_str());
        let (token, lease) = (token.filter(|new| is_new(new)), lease.filter(|new| is_new(new)));
        if let Err(error) = steps::after_withholding(&self.core, namespace, token, lease).await {
            tracing::error!(%error, request = trail.request_id, "cannot revoke a withheld secret");
        }
    }
}

fn subject<'a>(
    trail: &'a Trail,
    request: &'a Request,
    namespace: &'a Namespace,
    mount: Option<Mount<'a>>,
    headers: &'a [(String, bool)],
) -> Subject<'a> {
    Subject {
        id: &trail.request_id,
        operation: request.operation,
        namespace,
        path: &request.path,
        mount,
        token: request.token.as_deref(),
        body: &request.body,
        query: &request.query,
        client: &request.client,
        caller: None,
        token_details: None,
        policy_result: None,
        headers,
        approved_by: (request.approved.as_ref()).map_or(&[], |approved| &approved.by),
    }
}

/// Stores the checkpoints of this node's devices in the cluster.
async fn store_checkpoints(barrier: Arc<Barrier>, mut checkpoints: Receiver<Checkpoint>) {
    while let Some(checkpoint) = checkpoints.recv().await {
        let store = || async {
            let begun = barrier.begin(Freshness::Linearizable, DEADLINE).await;
            let mut txn = begun.map_err(|why| CommitError::Unavailable(why.to_string()))?;
            store_checkpoint(&mut txn, &checkpoint)?;
            barrier.commit(txn, DEADLINE).await
        };
        for attempt in 1..=STORE_ATTEMPTS {
            match store().await {
                Ok(_) => break,
                Err(_) if attempt < STORE_ATTEMPTS => {}
                Err(cause) => {
                    tracing::warn!(%cause, "cannot store an audit checkpoint in the cluster");
                }
            }
        }
    }
}
