//! Rotates the cluster CA while nodes crash, stay sealed, pause and are partitioned, and snapshots are restored.
//!
//! The virtual network has no TLS. Each node's files are modeled, and after every change of one, each member must trust the issuer of
//! every member's certificate: otherwise their next connection would fail.

use crate::cluster::Cluster;
use crate::node::CLUSTER;
use crate::operator::Operator;
use crate::request::run_on;
use holdfast_membership::ca::authority::Authority;
use holdfast_membership::ca::follower::NodeTrust;
use holdfast_request::NodeService;
use holdfast_workload::{Nodes as _, Recorder, Request, Rng, Verb, insist};
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub(crate) const CHECKER: &str = "ca-rotation";
/// What must happen during the faults in some run of a sweep.
pub(crate) const KINDS: [&str; 6] = [
    "ca-prepared",
    "ca-switched",
    "ca-finished",
    "ca-rolling-back",
    "ca-rolled-back",
    "ca-restore",
];
const ROUTE: &str = "sys/rotate/ca";
const PAUSE: Duration = Duration::from_millis(300);
const SAVE_TIME: Duration = Duration::from_secs(10);
const RECOVERY_TIME: Duration = Duration::from_secs(120);

/// Ed25519 signatures need no random numbers.
pub(crate) fn authority(seed: [u8; 32]) -> Authority {
    const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let key = KeyPair::try_from([PKCS8_PREFIX, &seed].concat()).expect("any seed is a key");
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Authority {
        cluster: CLUSTER.to_owned(),
        timing: String::new(),
        cert_pem: params.self_signed(&key).expect("valid parameters").pem(),
        key_pem: key.serialize_pem(),
    }
}

#[derive(Clone, PartialEq)]
struct NodeFiles {
    issuer: String,
    trusted: BTreeSet<String>,
}

impl NodeFiles {
    fn of(ca_pem: &str) -> Self {
        Self { issuer: ca_pem.to_owned(), trusted: [ca_pem.to_owned()].into() }
    }
}

#[derive(Clone)]
struct RotationCourse {
    cluster: Cluster,
    rng: Arc<Rng>,
    files: Arc<Mutex<BTreeMap<u64, NodeFiles>>>,
}

struct SimulatedTrust {
    course: RotationCourse,
    id: u64,
    service: Arc<NodeService>,
}

impl SimulatedTrust {
    /// A write can fail before or after it takes effect.
    fn write(&self, change: impl FnOnce(&mut NodeFiles)) -> Result<(), String> {
        let may_fail = || {
            if self.course.rng.percent(5) { Err("the disk is full".to_owned()) } else { Ok(()) }
        };
        may_fail()?;
        let mut all = self.course.files.lock();
        all.get_mut(&self.id).map(change);
        for (id, own) in &*all {
            if let Some((other, _)) =
                all.iter().find(|(_, other)| !own.trusted.contains(&other.issuer))
            {
                self.course.cluster.report(
                    CHECKER,
                    format!("node {id} does not trust the certificate of node {other}"),
                );
            }
        }
        may_fail()
    }
}

impl NodeTrust for SimulatedTrust {
    fn trusts(&self, ca_pem: &str) -> bool {
        self.course.files.lock()[&self.id].trusted.contains(ca_pem)
    }

    fn is_issued_by(&self, ca_pem: &str) -> bool {
        self.course.files.lock()[&self.id].issuer == ca_pem
    }

    fn set_trusted(&mut self, ca_pem: &str, is_trusted: bool) -> Result<(), String> {
        self.write(|files| {
            files.trusted.remove(ca_pem);
            files.trusted.extend(is_trusted.then(|| ca_pem.to_owned()));
        })
    }

    fn renew(&mut self) -> Result<(), String> {
        let issuer = self.service.issuing_ca().map_err(|why| why.to_string())?;
        self.write(|files| files.issuer = issuer)
    }
}

pub(crate) async fn check(cluster: &Cluster) -> Result<(), String> {
    // The history has ended, and its recorder lets nobody unseal.
    let mut cluster = cluster.clone();
    cluster.recorder = Recorder::new(usize::MAX);
    let (mut operator, first) = (Operator::new(cluster.clone()), authority([0; 32]));
    operator.nodes_have_upkeep = true;
    for id in cluster.quarantined() {
        cluster.retire(id);
        insist(
            &cluster,
            &cluster.active_nodes(),
            Request::write(
                "sys/storage/raft/remove-peer",
                Some(&cluster.root_token()),
                json!({ "server_id": id.to_string() }),
            ),
        )
        .await
        .map_err(|why| why.to_string())?;
    }
    let files = cluster.ids().into_iter().map(|id| (id, NodeFiles::of(&first.cert_pem)));
    let course = RotationCourse {
        files: Arc::new(Mutex::new(files.collect())),
        rng: Arc::new(Rng::new(cluster.setup.seed, CHECKER)),
        cluster,
    };
    let leader = course
        .cluster
        .leader()
        .and_then(|id| course.cluster.handle(id))
        .ok_or("there is no leader")?;
    let (service, retired) = (Arc::clone(&leader.service), first.cert_pem.clone());
    run_on(&leader, async move { service.store_authority(&first).await })
        .await
        .ok_or("the leader has ended")?
        .map_err(|why| why.to_string())?;
    course.cluster.ids().into_iter().for_each(|id| course.follow(id));
    // Its requests are in flight during the faults.
    let steps = tokio::spawn(course.clone().take_random_steps());
    let mut result = Ok(());
    for _ in 0..60 {
        result = result.and(timeout(RECOVERY_TIME, Box::pin(course.fault(&mut operator))).await);
    }
    steps.abort();
    let last = timeout(RECOVERY_TIME, course.complete(&operator)).await;
    if let Some(split) = course.cluster.reported(CHECKER).into_iter().next() {
        return Err(split);
    }
    let (last, files) =
        result.and(last).map_err(|_| "a restore or the rotation does not end after the faults")?;
    let wanted = NodeFiles::of(last["ca_pem"].as_str().unwrap_or_default());
    let is_done = wanted.issuer != retired && files.values().all(|own| *own == wanted);
    is_done.then_some(()).ok_or_else(|| {
        "the rotation is reported as finished, but a node has a retired CA".to_owned()
    })
}

impl RotationCourse {
    /// What a server's upkeep does.
    fn follow(&self, id: u64) {
        let Some(handle) = self.cluster.handle(id) else {
            return;
        };
        let service = Arc::clone(&handle.service);
        let mut files = SimulatedTrust { course: self.clone(), id, service: Arc::clone(&service) };
        drop(run_on(&handle, async move {
            loop {
                sleep(PAUSE).await;
                let trusted: String =
                    files.course.files.lock()[&id].trusted.iter().cloned().collect();
                // The next round tries again.
                drop(service.restore_members(&trusted).await);
                drop(service.follow_ca(&mut files).await);
            }
        }));
    }

    async fn start(&self, id: u64) {
        if let Some(handle) = self.cluster.handle(id) {
            handle.process.resume();
        } else if self.cluster.start(id).await.is_ok() {
            self.follow(id);
        }
    }

    async fn heal(&self) {
        self.cluster.conditions.clear();
        for id in self.cluster.ids() {
            self.start(id).await;
        }
        for id in self.cluster.ids() {
            if self.cluster.handle(id).is_some_and(|node| node.service.barrier().is_sealed()) {
                self.cluster.unseal(id).await;
            }
        }
    }

    async fn fault(&self, operator: &mut Operator) {
        let (cluster, ids) = (&self.cluster, self.cluster.ids());
        let (id, choice) = (self.rng.pick(&ids).unwrap_or(1), self.rng.number(0..100));
        let isolate =
            || cluster.conditions.cut(ids.iter().flat_map(|other| [(id, *other), (*other, id)]));
        cluster.trace.event(&format!("CA fault {choice} at node {id}"));
        match choice {
            0..6 => cluster.kill(id),
            6..14 => {
                cluster.kill(id);
                self.start(id).await;
            }
            14..26 => {
                // It runs unsealed on a state that can be older than what it has confirmed.
                isolate();
                cluster.kill(id);
                self.start(id).await;
                cluster.unseal(id).await;
            }
            26..33 => isolate(),
            33..38 => cluster.handle(id).into_iter().for_each(|node| node.process.pause()),
            38..40 => cluster.kill_all(),
            // The node may be paused until a later step.
            40..46 => drop(timeout(SAVE_TIME, operator.save()).await),
            46..48 => {
                let before = cluster.operator.restores().len();
                self.heal().await;
                operator.restore().await;
                if cluster.operator.restores().len() > before {
                    cluster.operator.count("ca-restore");
                }
            }
            48..58 => self.forget_confirmed_step(id, isolate).await,
            _ => self.heal().await,
        }
        sleep(Duration::from_millis(self.rng.number(0..2000))).await;
    }

    /// The node confirms a new certificate while its disk hangs, so only the others store that. It
    /// then loses power, and runs alone on the state from before the step.
    async fn forget_confirmed_step(&self, id: u64, isolate: impl Fn()) {
        let cluster = &self.cluster;
        self.heal().await;
        let issuer = || self.files.lock()[&id].issuer.clone();
        let (before, delay) = (issuer(), Arc::clone(&cluster.nodes.lock()[&id].sync_delay));
        delay.set(RECOVERY_TIME);
        for _ in 0..10 {
            let is_renewed = issuer() != before;
            sleep(PAUSE).await;
            if is_renewed {
                break;
            }
        }
        delay.set(Duration::ZERO);
        isolate();
        cluster.nodes.lock().entry(id).and_modify(|node| node.cut_power(&cluster.setup.network));
        self.start(id).await;
        cluster.unseal(id).await;
    }

    fn step(&self, step: &str) -> Request {
        Request::write(
            ROUTE,
            Some(&self.cluster.root_token()),
            json!({ "step": step, "clients_updated": true }),
        )
    }

    /// The steps come in any order, and never wait for the members.
    async fn take_random_steps(self) {
        let (operator, mut last) = (Operator::new(self.cluster.clone()), None);
        loop {
            sleep(PAUSE).await;
            let step = self
                .rng
                .pick(&["prepare", "switch", "finish"])
                .filter(|_| self.rng.percent(93))
                .unwrap_or("rollback");
            if let Ok(status) = operator.ask(self.step(step)).await
                && let Some(kind) =
                    KINDS.into_iter().find(|kind| status["phase"] == kind["ca-".len()..])
                && last.replace(kind) != Some(kind)
            {
                self.cluster.trace.event(kind);
                self.cluster.operator.count(kind);
            }
        }
    }

    /// Returns the last status, and the files between two reads of it: a paused node may have held back another step.
    async fn complete(&self, operator: &Operator) -> (Json, BTreeMap<u64, NodeFiles>) {
        let mut finished = None;
        loop {
            self.heal().await;
            sleep(PAUSE).await;
            let status = operator
                .ask(Request::new(Verb::Read, ROUTE, Some(&self.cluster.root_token())))
                .await
                .unwrap_or_default();
            let step = match status["phase"].as_str() {
                _ if status["waiting_for"] != json!({}) => continue,
                Some("finished") => {
                    match finished.replace((status.clone(), self.files.lock().clone())) {
                        Some(earlier) if earlier.0 == status => return earlier,
                        _ => continue,
                    }
                }
                Some("switched") => "finish",
                Some("prepared" | "rolling-back") => "switch",
                _ => "prepare",
            };
            drop(operator.ask(self.step(step)).await);
        }
    }
}
