//! Runs two schedules for minutes while their retention changes, snapshots are restored, nodes crash and listings fail.
//!
//! The model knows only what the operator was promised. A point of the continuous backup stays for the longest period that was
//! in force while it was still promised. A snapshot of the other schedule stays while it is among the newest. A shorter
//! retention, and a restore, keep what exists for the old period. Only `prune` takes a promise back.

use crate::cluster::Cluster;
use crate::operator::Operator;
use holdfast_barrier::snapshot::continuous::{SegmentName, time_text};
use holdfast_workload::{Exchange, Nodes as _, Recorder, Request, Rng, Verb};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

pub(crate) const CHECKER: &str = "retention";
/// What must happen in some run of a sweep.
pub(crate) const KINDS: [&str; 8] = [
    "retention-shortened",
    "retention-pruned",
    "retention-restore",
    "retention-clash-refused",
    "retention-recreated",
    "retention-bad-listing",
    "retention-point-kept",
    "retention-file-deleted",
];
const ROUTE: &str = "sys/storage/raft/snapshot-auto";
const CONTINUOUS: &str = "main";
const COUNTED: &str = "daily";
const COURSE_TIME: Duration = Duration::from_secs(300);
const STEP_TIME: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);
/// The clocks of the nodes differ, and names are exact to a second.
const SLACK_MS: u64 = 8_000;
const MINUTE_MS: u64 = 60_000;

/// The promise for a snapshot of [`COUNTED`].
#[derive(Default)]
struct SnapshotPromise {
    is_among_newest: bool,
    held_until_ms: u64,
}

#[derive(Default)]
struct Promises {
    now_ms: u64,
    /// By schedule. During a change, it is the lower of the two.
    retain: BTreeMap<&'static str, u64>,
    /// Each point that could be restored, with its cluster time and the end of its promise.
    points: BTreeMap<SegmentName, (u64, u64)>,
    snapshots: BTreeMap<(String, u64, String), SnapshotPromise>,
}

impl Promises {
    fn period_ms(&self, schedule: &str) -> u64 {
        self.retain.get(schedule).map_or(0, |count| count * MINUTE_MS)
    }

    /// What is promised now stays at least until this time.
    fn hold(&mut self, schedule: &str, until_ms: u64) {
        let now_ms = self.now_ms + SLACK_MS;
        if schedule == CONTINUOUS {
            for (_, end_ms) in self.points.values_mut().filter(|(_, end_ms)| *end_ms > now_ms) {
                *end_ms = until_ms.max(*end_ms);
            }
        } else {
            for one in self
                .snapshots
                .values_mut()
                .filter(|one| one.is_among_newest || one.held_until_ms > now_ms)
            {
                one.held_until_ms = until_ms.max(one.held_until_ms);
            }
        }
    }

    /// Takes back all that the present retention does not cover.
    fn prune(&mut self, schedule: &str) {
        let period_ms = self.period_ms(schedule);
        if schedule == CONTINUOUS {
            self.points
                .values_mut()
                .for_each(|(at_ms, end_ms)| *end_ms = (*at_ms + period_ms).min(*end_ms));
        } else {
            // Those of a deleted schedule are nobody's to prune.
            for one in self.snapshots.values_mut().filter(|one| one.held_until_ms < u64::MAX) {
                one.held_until_ms = 0;
            }
        }
    }
}

#[derive(Clone)]
struct RetentionCourse {
    cluster: Cluster,
    rng: Arc<Rng>,
    promises: Arc<Mutex<Promises>>,
}

pub(crate) async fn check(cluster: &Cluster) -> Result<(), String> {
    // The history has ended, and its recorder lets nobody unseal.
    let mut cluster = cluster.clone();
    cluster.recorder = Recorder::new(usize::MAX);
    let mut operator = Operator::new(cluster.clone());
    let course = RetentionCourse {
        rng: Arc::new(Rng::new(cluster.setup.seed, CHECKER)),
        promises: Arc::default(),
        cluster,
    };
    let watcher = tokio::spawn(course.clone().watch());
    let steps = async {
        for schedule in [CONTINUOUS, COUNTED] {
            timeout(STEP_TIME, course.change(schedule, false)).await?;
        }
        let until = Instant::now() + COURSE_TIME;
        while Instant::now() < until {
            timeout(STEP_TIME, Box::pin(course.step(&mut operator))).await?;
        }
        timeout(STEP_TIME, course.settle()).await
    };
    let ended = Box::pin(steps).await;
    watcher.abort();
    match course.cluster.reported(CHECKER).into_iter().next() {
        Some(lost) => Err(lost),
        None => ended.map_err(|_| {
            "a step does not end, or the leader reports damage that there is not".to_owned()
        }),
    }
}

impl RetentionCourse {
    async fn watch(self) {
        loop {
            sleep(PAUSE).await;
            self.observe();
        }
    }

    /// Makes promises for what is new, and checks the others.
    fn observe(&self) {
        let (cluster, mut promises) = (&self.cluster, self.promises.lock());
        let nodes = cluster.ids().into_iter().filter_map(|id| cluster.handle(id));
        let times =
            nodes.filter_map(|node| Some(node.service.barrier().begin_local().ok()?.now_ms()));
        promises.now_ms = times.fold(promises.now_ms, u64::max);
        let (now_ms, period_ms) = (promises.now_ms + SLACK_MS, promises.period_ms(CONTINUOUS));
        let (bucket, spans) = (&cluster.setup.bucket, cluster.setup.bucket.catalog().spans);
        let is_restorable = |name: &SegmentName| {
            let mut own = spans.iter().filter(|span| span.from.chain == name.chain);
            own.any(|span| {
                (span.from.upto..=span.until.upto).contains(&name.upto)
                    && span.from.time <= name.time
            })
        };
        let written = bucket.written.lock().clone();
        for path in &written {
            let mut parts = path.split('-');
            if let Some(name) = SegmentName::parse(path).filter(is_restorable) {
                // A point that appears late is promised only from its own time on.
                let seconds = (0..).map(|back| promises.now_ms.saturating_sub(back * 1000));
                let at_ms = seconds.take(3600).find(|ms| time_text(*ms) <= name.time).unwrap_or(0);
                promises.points.entry(name).or_insert((at_ms, at_ms + period_ms));
            } else if let (Some(COUNTED), Some(time), Some(Ok(index))) =
                (parts.next(), parts.next(), parts.next().map(str::parse))
            {
                let new = SnapshotPromise { is_among_newest: true, held_until_ms: 0 };
                promises.snapshots.entry((time.to_owned(), index, path.clone())).or_insert(new);
            }
        }
        bucket.written.lock().retain(|path| {
            SegmentName::parse(path).is_some_and(|name| !promises.points.contains_key(&name))
        });
        for (name, (at_ms, end_ms)) in
            promises.points.iter_mut().filter(|(_, (_, end_ms))| *end_ms > now_ms)
        {
            *end_ms = (*at_ms + period_ms).max(*end_ms);
            if !is_restorable(name) {
                cluster.report(
                    CHECKER,
                    format!("{name} cannot be restored, {} s early", (*end_ms - now_ms) / 1000),
                );
            }
        }
        let retain = promises.period_ms(COUNTED) / MINUTE_MS;
        for (rank, ((.., path), one)) in (0..).zip(promises.snapshots.iter_mut().rev()) {
            one.is_among_newest &= rank < retain;
            if (one.is_among_newest || one.held_until_ms > now_ms)
                && !bucket.objects.lock().contains_key(path)
            {
                cluster.report(CHECKER, format!("{path} was deleted early"));
            }
        }
    }

    /// Repeats a request until a node has carried it out or refused it as invalid.
    async fn ask(&self, verb: Verb, path: &str, body: &Json) -> (u16, Json) {
        loop {
            let (node, root) =
                (self.rng.pick(&self.cluster.ids()).unwrap_or(1), self.cluster.root_token());
            let request = match verb {
                Verb::Write => Request::write(path, Some(&root), body.clone()),
                verb => Request::new(verb, path, Some(&root)),
            };
            match self.cluster.exchange(node, request).await {
                Exchange::Answered(response) if response.is_ok() || response.status == 400 => {
                    return (response.status, response.data().clone());
                }
                _ => sleep(PAUSE).await,
            }
        }
    }

    async fn set(&self, schedule: &str, body: &Json) -> u16 {
        self.cluster.trace.event(&format!("schedule {schedule}: {body}"));
        self.ask(Verb::Write, &format!("{ROUTE}/config/{schedule}"), body).await.0
    }

    async fn change(&self, schedule: &'static str, prunes: bool) {
        let new = self.rng.number(1..4);
        self.observe();
        {
            let mut promises = self.promises.lock();
            let (old, held_ms) = (
                promises.period_ms(schedule) / MINUTE_MS,
                promises.now_ms + promises.period_ms(schedule),
            );
            promises.retain.insert(schedule, if old == 0 { new } else { old.min(new) });
            if prunes {
                promises.prune(schedule);
                self.cluster.operator.count("retention-pruned");
            } else if new < old {
                promises.hold(schedule, held_ms);
                self.cluster.operator.count("retention-shortened");
            }
        }
        let body = json!({ "interval": "1m", "retain": new, "continuous": schedule == CONTINUOUS, "file_prefix": schedule, "prune": prunes });
        if self.set(schedule, &body).await == 400 {
            self.cluster.report(CHECKER, format!("{body} was refused"));
        }
        self.observe();
        self.promises.lock().retain.insert(schedule, new);
    }

    async fn heal(&self) {
        for id in self.cluster.ids() {
            if self.cluster.handle(id).is_none() {
                drop(self.cluster.start(id).await);
            }
        }
        for id in self.cluster.ids() {
            if self.cluster.handle(id).is_some_and(|node| node.service.barrier().is_sealed()) {
                self.cluster.unseal(id).await;
            }
        }
    }

    async fn restore(&self, operator: &mut Operator) {
        let before = self.cluster.operator.restores().len();
        self.observe();
        let began_ms = self.promises.lock().now_ms;
        let promised = {
            let promises = self.promises.lock();
            [CONTINUOUS, COUNTED]
                .map(|schedule| (schedule, began_ms + promises.period_ms(schedule)))
        };
        operator.restore().await;
        if self.cluster.operator.restores().len() > before {
            self.cluster.operator.count("retention-restore");
            for (schedule, until_ms) in promised {
                self.promises.lock().hold(schedule, until_ms);
                // As `schedule resume` does. It is refused if the snapshot has taken the schedule away.
                if self.set(schedule, &json!({})).await == 400 {
                    self.cluster
                        .report(CHECKER, format!("the restore has lost the schedule {schedule}"));
                }
            }
        }
    }

    async fn step(&self, operator: &mut Operator) {
        let cluster = &self.cluster;
        let schedule = self.rng.pick(&[CONTINUOUS, COUNTED]).unwrap_or(CONTINUOUS);
        match self.rng.number(0..100) {
            0..20 => self.change(schedule, self.rng.percent(40)).await,
            20..24 => {
                let body = json!({ "interval": "1m", "retain": 1, "file_prefix": schedule });
                match self.set("third", &body).await {
                    400 => cluster.operator.count("retention-clash-refused"),
                    _ => cluster
                        .report(CHECKER, format!("a schedule has taken the files of {schedule}")),
                }
            }
            24..27 => {
                self.observe();
                self.ask(Verb::Delete, &format!("{ROUTE}/config/{COUNTED}"), &Json::Null).await;
                self.observe();
                self.promises.lock().hold(COUNTED, u64::MAX);
                self.change(COUNTED, false).await;
                cluster.operator.count("retention-recreated");
            }
            27..45 => {
                drop(self.ask(Verb::Write, &format!("{ROUTE}/run/{schedule}"), &json!({})).await)
            }
            45..55 => drop(operator.save().await),
            55..61 => self.restore(operator).await,
            61..67 => {
                cluster.leader().into_iter().for_each(|id| cluster.kill(id));
                sleep(Duration::from_millis(self.rng.number(0..4000))).await;
            }
            67..82 => {
                cluster.setup.bucket.fail_for(Duration::from_millis(self.rng.number(2000..20_000)));
                cluster.operator.count("retention-bad-listing");
            }
            _ => drop(
                self.ask(
                    Verb::Write,
                    "cubbyhole/retention",
                    &json!({ "at": cluster.trace.now_ns() }),
                )
                .await,
            ),
        }
        self.heal().await;
        sleep(Duration::from_millis(self.rng.number(1000..12_000))).await;
    }

    /// Nothing was lost, so a report of damage must end with the faults.
    async fn settle(&self) {
        let status = format!("{ROUTE}/status/{CONTINUOUS}");
        while self.ask(Verb::Read, &status, &Json::Null).await.1["archive_damage"] != "" {
            sleep(PAUSE).await;
        }
        let (promises, objects) = (self.promises.lock(), self.cluster.setup.bucket.objects.lock());
        let count =
            |kind, has_happened: bool| has_happened.then(|| self.cluster.operator.count(kind));
        count("retention-point-kept", !promises.points.is_empty());
        let is_gone =
            |name: &SegmentName| !objects.keys().any(|path| path.ends_with(&name.to_string()));
        count("retention-file-deleted", promises.points.keys().any(is_gone));
    }
}
