//! Keeps one process running for each mount, while this node leads.
//!
//! A call starts the process if it must, and so does the leader's background work, because plugins have timers. A process
//! ends when it crashes, hangs or loses its storage, when the mount wants another one, and when the node no longer leads.
//! A new leader first asks the former one to finish its calls, and fences it if it does not answer.

use super::PluginMounts;
use super::calls::{CallAnswer, CallFault, PeerAnswer, PeerQuestion, PluginCall, START_WAIT};
use super::fence::{self, PluginInstance};
use super::instance::{DRAIN_TIME, MountProcess};
use super::probe::{mount_plugin, set_up};
use super::storage::{self, FencedHost};
use crate::plugin_catalog::{self, PluginType, Program};
use holdfast_barrier::{Freshness, ScanGuard, Txn};
use holdfast_connectors::plugin::backend::Backend;
use holdfast_contract::{MountEntry, MountPlugin, Refusal, mounts};
use holdfast_lease::leases;
use holdfast_types::{MountId, NamespaceId, NodeId};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

const ROOT: NamespaceId = NamespaceId::ROOT;
/// Interval at which a process is compared with what its mount wants.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// Time that a new leader waits for each answer of the former one.
const RELEASE_TIME: Duration = Duration::from_millis(300);
const RELEASE_PAUSE: Duration = Duration::from_millis(20);
/// Pause before a process is started again. It doubles with each failure.
const BACKOFF: Duration = Duration::from_millis(50);
/// Maximum backoff before the process of a plugin is started again.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Time without a failure after which the backoff begins again.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// Everything whose change needs a new process. Has no `Debug`, because the program's environment may contain secrets.
#[derive(Clone, PartialEq)]
pub(super) struct ProcessSpec {
    pub(super) program: Program,
    of: PluginType,
    options: Vec<(String, String)>,
    reloads: u64,
    generation: u64,
}

impl ProcessSpec {
    /// Identifies it without its secrets, which must not outlast a seal.
    fn label(&self) -> String {
        format!("{} {} {:?}", self.program.revision, self.reloads, self.options)
    }
}

/// The last failure of a mount's process.
struct StartBackoff {
    label: String,
    count: u32,
    retry_at: Instant,
    /// Why it did not start; `None` if it did, and ended later.
    fault: Option<CallFault>,
}

#[derive(Default)]
pub(super) struct MountSlot {
    process: Mutex<Option<Arc<MountProcess>>>,
    backoff: Mutex<Option<StartBackoff>>,
    /// Held from the beginning of a start until the process has ended, so there are never two.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// Changes when a start has succeeded or failed, and when a process has ended.
    changed: watch::Sender<()>,
}

impl MountSlot {
    /// Returns whether the fault is new.
    fn note_failure(&self, spec: &ProcessSpec, fault: Option<CallFault>) -> bool {
        let (label, mut backoff) = (spec.label(), self.backoff.lock());
        let is_recent =
            |last: &StartBackoff| last.label == label && last.retry_at.elapsed() < FORGET_AFTER;
        let last = backoff.take().filter(is_recent);
        let count = last.as_ref().map_or(0, |last| last.count.saturating_add(1));
        let retry_at = Instant::now() + (BACKOFF * (1 << count.min(16))).min(BACKOFF_MAX);
        let is_new = last.is_none_or(|last| last.fault != fault);
        *backoff = Some(StartBackoff { label, count, retry_at, fault });
        is_new
    }

    /// When the next start may begin, or the error of the last one until then.
    fn next_start(&self, spec: &ProcessSpec) -> Result<Instant, CallFault> {
        let (now, backoff) = (Instant::now(), self.backoff.lock());
        match backoff.as_ref().filter(|last| now < last.retry_at && last.label == spec.label()) {
            Some(StartBackoff { fault: Some(fault), .. }) => Err(fault.clone()),
            last => Ok(last.map_or(now, |last| last.retry_at)),
        }
    }
}

fn fault_of(refusal: Refusal) -> CallFault {
    match refusal {
        Refusal::Invalid(why) => CallFault::Refused(why),
        Refusal::Upstream(why) => CallFault::NotStarted(why),
        other => CallFault::busy(other),
    }
}

/// The entry of a mount, unless it is disabled and its leases are revoked.
pub fn in_use(txn: &mut Txn, mount: MountId) -> Result<Option<Arc<MountEntry>>, Refusal> {
    let guard = ScanGuard::Tolerated("the revocation of the lease starts a process");
    Ok(match mounts::by_id(txn, ROOT, mount)? {
        Some((entry, is_removed)) if !is_removed || leases::exist(txn, ROOT, mount, guard)? => {
            Some(entry)
        }
        _ => None,
    })
}

impl PluginMounts {
    fn slot(&self, mount: MountId) -> Arc<MountSlot> {
        Arc::clone(self.slots.lock().entry(mount).or_default())
    }

    fn check_leads(&self) -> Result<NodeId, CallFault> {
        let (own, leader) = self.barrier.replica().node_and_leader();
        let leads = leader == Some(own) && !self.is_stopping.load(Ordering::Relaxed);
        leads
            .then_some(own)
            .ok_or_else(|| CallFault::NoLeader(format!("node {own} no longer leads")))
    }

    /// The process that a mount needs.
    fn spec(&self, txn: &mut Txn, mount: MountId) -> Result<ProcessSpec, Refusal> {
        let entry = in_use(txn, mount)?;
        let entry = entry.ok_or_else(|| Refusal::Invalid("the mount was disabled".to_owned()))?;
        let plugin = entry.plugin.as_ref().ok_or(Refusal::Internal("mount without a plugin"))?;
        (self.check_unpaused)(txn, &entry)?;
        let of = PluginType::of_mount(entry.is_auth());
        let program = plugin_catalog::registered(txn, of, &entry.kind, &plugin.version)?;
        let program = program.ok_or_else(|| {
            let name = format!("{} {}", entry.kind, plugin.version);
            Refusal::Upstream(format!(
                "the plugin {} is not in the catalog; register it again, or tune plugin_version of the mount",
                name.trim_end()
            ))
        })?;
        let (options, reloads) = (entry.options.clone(), plugin.reloads);
        Ok(ProcessSpec { program, of, options, reloads, generation: entry.generation })
    }

    /// What this node should run for a mount, and its process if that fits.
    fn compare(
        &self,
        slot: &MountSlot,
        mount: MountId,
    ) -> Result<(ProcessSpec, Option<Arc<MountProcess>>), CallFault> {
        self.check_leads()?;
        // Before the state is read, so that the state has the start of this process.
        let Some(process) = slot.process.lock().clone() else {
            let txn = &mut self.barrier.begin_local().map_err(CallFault::busy)?;
            return Ok((self.spec(txn, mount).map_err(fault_of)?, None));
        };
        let txn = &mut self.barrier.begin_local().map_err(CallFault::busy)?;
        let spec = self.spec(txn, mount).map_err(fault_of)?;
        let fits = process.spec == spec
            && process.takes_calls()
            && process.host.owns(txn).map_err(CallFault::busy)?;
        if !fits {
            process.is_retired.send_replace(true);
        }
        Ok((spec, fits.then_some(process)))
    }

    /// Runs a call in the mount's process, which it starts if necessary.
    pub(super) async fn serve(self: &Arc<Self>, call: PluginCall) -> Result<CallAnswer, CallFault> {
        let (slot, deadline) = (self.slot(call.mount), Instant::now() + START_WAIT);
        let mut changed = slot.changed.subscribe();
        loop {
            let (spec, process) = self.compare(&slot, call.mount)?;
            if let Some(process) = process
                && let Some(_permit) = process.admit()?
            {
                let answer = process.run(call).await?;
                let index = self.applied().map_err(|why| CallFault::Unknown(why.to_string()))?;
                return Ok(CallAnswer { index, ..answer });
            }
            slot.next_start(&spec)?;
            self.begin(&slot, call.mount);
            if timeout_at(deadline, changed.changed()).await.is_err() {
                let name = spec.program.name;
                return Err(CallFault::Busy(format!(
                    "the plugin {name} is still starting; try again"
                )));
            }
        }
    }

    /// Starts the processes that are missing, and releases the mounts that need none any more.
    pub fn start_missing(self: &Arc<Self>) -> Result<(), Refusal> {
        let begun = self.barrier.begin_local();
        let mut txn = begun.map_err(|why| Refusal::Unavailable(why.to_string()))?;
        for mount in fence::mounts(&mut txn)? {
            self.begin(&self.slot(mount), mount);
        }
        Ok(())
    }

    /// Does nothing if a process is starting, running or stopping.
    fn begin(self: &Arc<Self>, slot: &Arc<MountSlot>, mount: MountId) {
        let Ok(turn) = Arc::clone(&slot.turn).try_lock_owned() else {
            return;
        };
        let (this, slot) = (Arc::clone(self), Arc::clone(slot));
        tokio::spawn(async move {
            match this.compare(&slot, mount) {
                Ok((spec, _)) => Box::pin(this.run_process(&slot, mount, spec)).await,
                Err(CallFault::Refused(_)) => Box::pin(this.release_if_unused(mount)).await,
                Err(_) => {}
            }
            drop(turn);
            slot.changed.send_replace(());
        });
    }

    /// The whole life of a process.
    async fn run_process(&self, slot: &MountSlot, mount: MountId, spec: ProcessSpec) {
        let Ok(start_at) = slot.next_start(&spec) else {
            return;
        };
        sleep_until(start_at).await;
        let process = match self.start(mount, &spec).await {
            Ok(process) => Arc::new(process),
            Err(fault) => {
                let lasting = matches!(fault, CallFault::NotStarted(_) | CallFault::Refused(_));
                if slot.note_failure(&spec, lasting.then(|| fault.clone())) {
                    tracing::warn!(%mount, error = %fault, "cannot start the plugin of a mount");
                }
                return;
            }
        };
        tracing::info!(%mount, plugin = %spec.program.name, "plugin of a mount started");
        *slot.process.lock() = Some(Arc::clone(&process));
        slot.changed.send_replace(());
        let (mut is_retired, mut is_broken) =
            (process.is_retired.subscribe(), process.host.is_broken.subscribe());
        let until_outdated = async {
            while matches!(self.compare(slot, mount), Ok((_, Some(_)))) {
                sleep(WATCH_INTERVAL).await;
            }
        };
        tokio::select! {
            () = until_outdated => {}
            () = process.backend.until_ended() => {}
            _ = is_retired.wait_for(|is_retired| *is_retired) => {}
            _ = is_broken.wait_for(|is_broken| *is_broken) => {}
        }
        process.stop().await;
        *slot.process.lock() = None;
        if self.compare(slot, mount).is_ok_and(|(wanted, _)| wanted == spec) {
            slot.note_failure(&spec, None);
        }
    }

    async fn start(&self, mount: MountId, spec: &ProcessSpec) -> Result<MountProcess, CallFault> {
        let program = &spec.program;
        let failed = |why: String| self.not_started(program, &why);
        let (backend, ()) =
            futures::join!(Backend::start(&self.programs, program), self.wait_for_former(mount));
        let mut backend = backend.map_err(failed)?;
        let (host, uuid) = self.claim(mount, spec).await?;
        let described =
            set_up(&mut backend, (spec.of, program), &spec.options, &uuid, Arc::clone(&host) as _)
                .await;
        // Losing the storage is no fault of the plugin.
        let failed = |why| match *host.is_broken.borrow() {
            true => CallFault::busy("the plugin lost its storage while it started"),
            false => failed(why),
        };
        let plugin = MountPlugin {
            reloads: spec.reloads,
            ..mount_plugin(program, described.map_err(failed)?)
        };
        self.store_description(&host, spec, &plugin).await.map_err(fault_of)?;
        // As in Vault, the mount serves after an error, so that its settings can be corrected. The text may contain secrets.
        if !backend
            .initialize()
            .await
            .map_err(|fault| failed(format!("while it initialized, {}", fault.summary())))?
        {
            tracing::warn!(%mount, plugin = %program.name, "plugin reported an error while it initialized");
        }
        Ok(MountProcess::new(spec.clone(), plugin, backend, host))
    }

    pub(super) fn not_started(&self, program: &Program, why: &str) -> CallFault {
        let (node, _) = self.barrier.replica().node_and_leader();
        let why = super::response::without_forgery(why, 502);
        CallFault::NotStarted(format!(
            "node {node}, the leader, cannot start the plugin {}: {why}",
            program.name
        ))
    }

    /// Fences the former process. Returns the storage of the new one, and its `backendUUID`.
    async fn claim(
        &self,
        mount: MountId,
        spec: &ProcessSpec,
    ) -> Result<(Arc<FencedHost>, String), CallFault> {
        let mut instance = PluginInstance { node: self.check_leads()?.0, id: [0; 16] };
        self.barrier.environment().fill(&mut instance.id);
        let claimed = fence::commit(&self.barrier, Freshness::Linearizable, |txn| {
            self.check_leads()?;
            self.check_spec(txn, mount, spec)?;
            fence::claim(txn, mount, instance)?;
            Ok((txn.unseal().number(), storage::backend_uuid(txn, mount)?))
        });
        let (unseal, uuid) = claimed.await.map_err(fault_of)?;
        let host = FencedHost {
            barrier: Arc::clone(&self.barrier),
            mount,
            is_auth: spec.of == PluginType::Auth,
            instance,
            unseal,
            is_broken: watch::Sender::new(false),
        };
        Ok((Arc::new(host), uuid))
    }

    fn check_spec(&self, txn: &mut Txn, mount: MountId, spec: &ProcessSpec) -> Result<(), Refusal> {
        let changed =
            || Refusal::Unavailable("the mount changed while its plugin started".to_owned());
        (self.spec(txn, mount)? == *spec).then_some(()).ok_or_else(changed)
    }

    /// A program that was registered again can have other special paths, by which all nodes route.
    async fn store_description(
        &self,
        host: &FencedHost,
        spec: &ProcessSpec,
        plugin: &MountPlugin,
    ) -> Result<(), Refusal> {
        fence::commit(&self.barrier, Freshness::Stale, |txn| {
            host.check(txn)?;
            if let Some((entry, false)) = mounts::by_id(txn, ROOT, host.mount)?
                && entry.plugin.as_deref() != Some(plugin)
            {
                self.check_spec(txn, host.mount, spec)?;
                let plugin = Some(Box::new(plugin.clone()));
                mounts::replace(txn, ROOT, &MountEntry { plugin, ..(*entry).clone() })?;
            }
            Ok(())
        })
        .await
    }

    /// Waits until the process on another node has ended, as long as that node answers.
    async fn wait_for_former(&self, mount: MountId) {
        let former = self
            .barrier
            .begin_local()
            .ok()
            .and_then(|mut txn| fence::load(&mut txn, mount).ok()?);
        let (own, _) = self.barrier.replica().node_and_leader();
        let Some(former) = former.filter(|former| ![0, own.0].contains(&former.node)) else {
            return;
        };
        let (question, deadline) =
            (PeerQuestion::Release(mount, former), Instant::now() + DRAIN_TIME);
        while let Ok(PeerAnswer::Draining) =
            self.ask(NodeId(former.node), &question, RELEASE_TIME).await
            && Instant::now() < deadline
        {
            sleep(RELEASE_PAUSE).await;
        }
    }

    /// Answers [`PeerQuestion::Release`].
    pub(super) fn release(&self, mount: MountId, instance: PluginInstance) -> PeerAnswer {
        let slot = self.slots.lock().get(&mount).cloned();
        let process = slot.and_then(|slot| slot.process.lock().clone());
        match process.filter(|process| process.host.instance == instance) {
            Some(process) => {
                process.is_retired.send_replace(true);
                PeerAnswer::Draining
            }
            None => PeerAnswer::Released,
        }
    }

    /// Lets the data of a disabled mount be deleted. No process of it runs on this node.
    async fn release_if_unused(&self, mount: MountId) {
        let is_unused = |txn: &mut Txn| Ok::<_, Refusal>(in_use(txn, mount)?.is_none());
        if !self.barrier.begin_local().is_ok_and(|mut txn| is_unused(&mut txn).unwrap_or(false)) {
            return;
        }
        self.wait_for_former(mount).await;
        let released = fence::commit(&self.barrier, Freshness::Linearizable, |txn| {
            Ok(is_unused(txn)?.then(|| fence::release(txn, mount)).transpose()?)
        });
        if let Err(error) = released.await {
            tracing::warn!(%mount, %error, "cannot release the mount of a plugin, will retry");
        }
    }

    /// Lets running calls finish, and ends all processes. For a node that stops.
    pub async fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        let slots: Vec<_> = self.slots.lock().values().cloned().collect();
        let running: Vec<_> = slots.iter().filter_map(|slot| slot.process.lock().clone()).collect();
        for process in &running {
            process.is_retired.send_replace(true);
        }
        let deadline = Instant::now() + DRAIN_TIME;
        for slot in slots {
            drop(timeout_at(deadline, slot.turn.lock()).await);
        }
    }
}
