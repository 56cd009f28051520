//! One process of a mount, and the calls that run in it.

use super::calls::{CallAnswer, CallFault, CallPurpose, PluginCall};
use super::leases;
use super::storage::FencedHost;
use super::supervisor::ProcessSpec;
use holdfast_connectors::plugin::backend::{Backend, BackendFault};
use holdfast_contract::MountPlugin;
use holdfast_proto::backendplugin::{BackendRequest, RequestReply};
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, RwLock, Semaphore, watch};
use tokio::time::timeout;

/// Maximum number of calls that run in the process of a plugin.
const RUNNING_MAX: u32 = 1024;
/// Maximum time that the process of a plugin may take to finish its calls, before a reload or a new leader replaces it.
pub(super) const DRAIN_TIME: Duration = Duration::from_secs(10);
/// Number of revocations that a process remembers.
const REMEMBERED: usize = 1024;

pub(super) struct MountProcess {
    pub(super) spec: ProcessSpec,
    pub(super) plugin: MountPlugin,
    pub(super) backend: Backend,
    pub(super) host: Arc<FencedHost>,
    /// Set when it takes no more calls.
    pub(super) is_retired: watch::Sender<bool>,
    running: Arc<Semaphore>,
    /// The paths at which requests create something.
    creations: Mutex<BTreeMap<String, Arc<RwLock<()>>>>,
    /// A client's node and the leader can revoke a lease at the same time, and many plugins fail the second revocation.
    revocations: Mutex<VecDeque<(String, Arc<OnceCell<()>>)>>,
}

impl MountProcess {
    pub(super) fn new(
        spec: ProcessSpec,
        plugin: MountPlugin,
        backend: Backend,
        host: Arc<FencedHost>,
    ) -> Self {
        Self {
            spec,
            plugin,
            backend,
            host,
            is_retired: watch::Sender::new(false),
            running: Arc::new(Semaphore::new(RUNNING_MAX as usize)),
            creations: Mutex::default(),
            revocations: Mutex::default(),
        }
    }

    pub(super) fn takes_calls(&self) -> bool {
        !*self.is_retired.borrow() && self.backend.runs()
    }

    /// The permit for a call; `None` if the process has been retired meanwhile.
    pub(super) fn admit(&self) -> Result<Option<OwnedSemaphorePermit>, CallFault> {
        let permit = Arc::clone(&self.running).try_acquire_owned();
        if !self.takes_calls() {
            return Ok(None);
        }
        let name = &self.spec.program.name;
        let full = |_| {
            CallFault::Busy(format!(
                "the plugin {name} has {RUNNING_MAX} calls that it has not answered"
            ))
        };
        permit.map(Some).map_err(full)
    }

    /// Lets running calls finish, and kills the process. Call it once.
    pub(super) async fn stop(&self) {
        self.is_retired.send_replace(true);
        let drained = || timeout(DRAIN_TIME, self.running.acquire_many(RUNNING_MAX));
        let mut is_broken = self.host.is_broken.subscribe();
        tokio::select! {
            biased;
            _ = is_broken.wait_for(|is_broken| *is_broken) => {}
            () = async { drop(drained().await); self.backend.clean_up().await } => {}
        }
        self.backend.kill().await;
        // A call may still be committing its lease.
        drop(drained().await);
    }

    pub(super) async fn run(&self, call: PluginCall) -> Result<CallAnswer, CallFault> {
        let request = BackendRequest::decode(&*call.request).map_err(CallFault::busy)?;
        let mut answer = CallAnswer::default();
        answer.reply = match call.purpose {
            CallPurpose::Request { guard, .. } if guard != self.plugin.guard(&request.path) => {
                return Err(CallFault::busy(
                    "the plugin has changed what this path requires; try again",
                ));
            }
            CallPurpose::Request { may_update, .. } if request.operation == "create" => {
                self.create(request, may_update, &mut answer).await?.encode_to_vec()
            }
            CallPurpose::Request { .. } => self.serve(request, &mut answer).await?.encode_to_vec(),
            CallPurpose::Existence => {
                let reply = self.backend.exists(request).await;
                reply.map_err(|fault| self.failed(&fault))?.encode_to_vec()
            }
            CallPurpose::Revocation(lease) => self.revoke(lease, request).await?.encode_to_vec(),
            CallPurpose::Other => self.handle(request).await?.encode_to_vec(),
        };
        if *self.host.is_broken.borrow() {
            return Err(self.unknown("it lost its storage, probably in a change of the leader"));
        }
        Ok(answer)
    }

    async fn handle(&self, request: BackendRequest) -> Result<RequestReply, CallFault> {
        self.backend.handle(request).await.map_err(|fault| self.failed(&fault))
    }

    /// Another request may have created the target since the check for its existence. So a client that must not overwrite it
    /// waits for the other creations at its path, and checks again.
    async fn create(
        &self,
        request: BackendRequest,
        may_update: bool,
        answer: &mut CallAnswer,
    ) -> Result<RequestReply, CallFault> {
        let lock = {
            let mut creations = self.creations.lock();
            creations.retain(|_, lock| Arc::strong_count(lock) > 1);
            // Many plugins ignore case in names.
            Arc::clone(creations.entry(request.path.to_lowercase()).or_default())
        };
        if may_update {
            let _shared = lock.read().await;
            return self.serve(request, answer).await;
        }
        let _exclusive = lock.write().await;
        let found = self.backend.exists(request.clone()).await;
        let found = found.map_err(|fault| self.failed(&fault).without_effect())?;
        if found.exists || found.err.is_some() {
            return Err(CallFault::busy(
                "another request has just written to this path; try again",
            ));
        }
        self.serve(request, answer).await
    }

    /// Commits the secret in a reply as a pending lease before anybody sees it, so that it is revoked unless a client gets it.
    async fn serve(
        &self,
        request: BackendRequest,
        answer: &mut CallAnswer,
    ) -> Result<RequestReply, CallFault> {
        let path = request.path.clone();
        let reply = self.handle(request).await?;
        let Some(secret) = leases::PluginSecret::of(path, &reply) else {
            return Ok(reply);
        };
        match leases::commit_pending(&self.host, &secret).await {
            Ok((path, exceeds_quota)) => {
                (answer.lease, answer.exceeds_quota) = (Some(path), exceeds_quota);
                Ok(reply)
            }
            Err(error) => {
                let revoked = self.handle(secret.request("revoke", 0, 0)).await;
                let is_revoked = revoked.is_ok_and(|reply| leases::is_success(&reply));
                let mount = self.host.mount;
                tracing::error!(%mount, %error, is_revoked, "cannot store the lease of a plugin's secret");
                Err(self.unknown(&format!("its secret could not be leased: {error}")))
            }
        }
    }

    async fn revoke(
        &self,
        lease: String,
        request: BackendRequest,
    ) -> Result<RequestReply, CallFault> {
        let once = self.revocation_of(lease);
        let revoke = async || match self.handle(request).await {
            Ok(reply) if leases::is_success(&reply) && !*self.host.is_broken.borrow() => Ok(()),
            failed => Err(failed),
        };
        once.get_or_try_init(revoke)
            .await
            .map_or_else(|failed| failed, |()| Ok(RequestReply::default()))
    }

    fn revocation_of(&self, lease: String) -> Arc<OnceCell<()>> {
        let mut known = self.revocations.lock();
        if let Some((_, once)) = known.iter().find(|(other, _)| *other == lease) {
            return Arc::clone(once);
        }
        let once = Arc::new(OnceCell::new());
        known.truncate(REMEMBERED - 1);
        known.push_front((lease, Arc::clone(&once)));
        once
    }

    fn failed(&self, fault: &BackendFault) -> CallFault {
        if !matches!(fault, BackendFault::Failed(_)) {
            self.is_retired.send_replace(true);
        }
        self.unknown(&fault.summary())
    }

    fn unknown(&self, why: &str) -> CallFault {
        CallFault::Unknown(format!("no answer from the plugin {}: {why}", self.spec.program.name))
    }
}
