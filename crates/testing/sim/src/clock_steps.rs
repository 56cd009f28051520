//! Steps the wall clocks of one, most or all nodes of a recovered cluster, and corrects them: while
//! the nodes run or are stopped, and before or after a restore. Meanwhile a client checks that:
//! - no token or lease returns after it has expired;
//! - none outlives its TTL in running time by more than [`OVERTIME_MAX`];
//! - none expires early, unless all nodes were stopped or a snapshot was restored;
//! - no date is wrong while a majority of the clocks is right, and all nodes issue dates within a minute.

use crate::cluster::Cluster;
use crate::host::EPOCH_MS;
use crate::operator::Operator;
use holdfast_workload::{
    Exchange, Nodes as _, Recorder, Request, Response, Rng, Secret, Verb, insist,
};
use serde_json::{Value as Json, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// What must occur in a sweep.
pub(crate) const KINDS: [&str; 5] =
    ["step-of-one", "step-of-most", "step-of-all", "step-while-stopped", "step-with-restore"];
const OVERTIME_MAX: Duration = Duration::from_secs(10);
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// Time in which a node whose own clock stays learns that the others' were corrected.
const COMPARISON_TIME: Duration = Duration::from_secs(2);
/// What the product accepts, and the rounding to seconds.
const DATE_ERROR_S: u64 = holdfast_barrier::DATE_GAP_MS_MAX / 1000 + 3;
const LIVE_MAX: usize = 4;

/// A violation: its checker and its description.
type ClockResult<T = ()> = Result<T, (&'static str, String)>;

/// A token or a lease.
struct Expiring {
    token: Option<Secret>,
    lease_id: Json,
    ends: Instant,
    has_expired: bool,
}

struct ClockCourse<'a> {
    cluster: &'a Cluster,
    rng: Rng,
    /// Generates root tokens. A new one would repeat a wrong choice of node or shares.
    holders: Operator,
    nodes: Vec<u64>,
    credentials: Vec<Expiring>,
    /// From when issued dates must be right; `None` while most clocks are wrong.
    right_from: Option<Instant>,
    /// Since when all nodes are stopped or sealed, which is not running time.
    stopped_since: Option<Instant>,
}

pub(crate) async fn check(cluster: &Cluster) -> ClockResult {
    // The history has ended, and its recorder lets nobody unseal.
    let cluster = &mut cluster.clone();
    cluster.recorder = Recorder::new(usize::MAX);
    let mut course = ClockCourse {
        cluster,
        rng: Rng::new(cluster.setup.seed, "clock steps"),
        holders: Operator::new(cluster.clone()),
        nodes: cluster.active_nodes(),
        credentials: Vec::new(),
        right_from: Some(Instant::now()),
        stopped_since: None,
    };
    let role =
        json!({ "allow_any_name": true, "key_type": "ed25519", "ttl": "1h", "no_store": true });
    course.write("pki/roles/dated", role).await?;
    let non_voters: Vec<u64> = cluster.setup.layout.non_voter_ids().collect();
    if course.nodes.iter().copied().eq(1..=cluster.setup.layout.nodes())
        && cluster.setup.layout.voters == 1
        && course.rng.percent(50)
    {
        // No majority of the members is left, but a quorum is.
        if cluster.handle(1).is_some_and(|node| {
            node.service
                .barrier()
                .replica()
                .status()
                .members
                .iter()
                .all(|member| member.voter == (member.id.0 == 1))
        }) {
            non_voters.into_iter().for_each(|id| cluster.retire(id));
            course.nodes = vec![1];
        }
    }
    for _ in 0..2 {
        Box::pin(course.round()).await?;
    }
    Ok(())
}

impl ClockCourse<'_> {
    async fn round(&mut self) -> ClockResult {
        let (cluster, rng) = (self.cluster, &self.rng);
        let mut wrong = cluster.ids();
        let all = wrong.len();
        rng.shuffle(&mut wrong);
        let counts = [(1, "step-of-one"), (all / 2 + 1, "step-of-most"), (all, "step-of-all")];
        let (count, name) = rng.pick(&counts).unwrap_or(counts[0]);
        wrong.truncate(count);
        // With a node out of service, one clock can be as many as the right ones.
        let is_most = 2 * count >= self.nodes.len();
        let size_s = rng.pick(&[4, 30, 7_200, 40 * 86_400]).unwrap_or(4);
        let by_ms = size_s * if rng.percent(50) { 1000 } else { -1000 };
        let [stops, stops_again] = [(); 2].map(|()| rng.percent(40));
        let mut stays_sealed = stops && rng.percent(30);
        // The phases of the snapshot and of its restore: before the step, after it, after the correction.
        let restore = rng
            .pick(&[(0, 1), (0, 2), (1, 1), (1, 2)])
            .filter(|_| !stays_sealed && rng.percent(30));
        cluster.trace.event(&format!("CLOCKS {wrong:?} by {by_ms} ms; stops: {stops}, {stops_again}; sealed: {stays_sealed}; restore: {restore:?}"));
        let lasting = self.new_token(3600).await?;
        let restores = cluster.operator.restores().len();
        let mut operator = Operator::new(cluster.clone());
        for phase in 0..3 {
            if phase == 1 {
                self.right_from.take_if(|_| is_most);
                self.step(&wrong, by_ms, stops, !stays_sealed).await?;
            } else if phase == 2 {
                // The key holders of an earlier restore can still be submitting shares.
                stays_sealed &= restores == 0 || self.is_sealed();
                let delay = COMPARISON_TIME * u32::from(count < all);
                self.right_from.get_or_insert(Instant::now() + delay);
                self.step(&wrong, 0, stops_again, true).await?;
            }
            self.probe_for([2_000, 16_000, 14_000][phase]).await?;
            if restore.is_some_and(|(saved_in, _)| saved_in == phase) {
                // Without a snapshot, nothing is restored.
                drop(operator.save().await);
            }
            if restore.is_some_and(|(_, restored_in)| restored_in == phase) {
                let restored =
                    tokio::time::timeout(RECOVERY_TIME, Box::pin(operator.restore())).await;
                restored.map_err(|why| ("dates", format!("the restore does not end: {why}")))?;
            }
        }
        self.await_dates().await?;
        let has_restored = cluster.operator.restores().len() > restores;
        if has_restored {
            cluster.operator.count("step-with-restore");
        }
        let looks_like_shutdown =
            is_most && !stays_sealed && if by_ms > 0 { stops } else { stops_again };
        if !has_restored && !looks_like_shutdown && self.is_valid(&lasting).await == Some(false) {
            return Err(("early-expiry", "a token of one hour has expired".to_owned()));
        }
        cluster.operator.count(name);
        Ok(())
    }

    async fn step(
        &mut self,
        wrong: &[u64],
        offset_ms: i64,
        stops: bool,
        unseals: bool,
    ) -> ClockResult {
        let (cluster, began) = (self.cluster, Instant::now());
        cluster.trace.event(&format!("CLOCKS {wrong:?} are off by {offset_ms} ms"));
        for id in wrong {
            cluster.nodes.lock()[id].clock.set_offset_ms(offset_ms);
        }
        let stopped = match cluster.leader() {
            _ if stops => cluster.ids(),
            Some(leader) if self.nodes.len() > 2 && self.rng.percent(30) => vec![leader],
            _ => Vec::new(),
        };
        stopped.iter().for_each(|id| cluster.kill(*id));
        for id in stopped {
            let started = cluster.start(id).await;
            if self.nodes.contains(&id) {
                started.map_err(|why| ("processes", why))?;
            }
        }
        if unseals {
            // Key holders take longer than the comparison of the clocks.
            if self.is_sealed() {
                sleep(COMPARISON_TIME).await;
            }
            for id in &self.nodes {
                cluster.unseal_soon(*id).await;
            }
        }
        if stops {
            cluster.operator.count("step-while-stopped");
            self.stopped_since.get_or_insert(began);
        }
        if let Some(since) = self.stopped_since.take_if(|_| unseals) {
            for credential in &mut self.credentials {
                credential.ends += since.elapsed();
            }
        }
        Ok(())
    }

    fn is_sealed(&self) -> bool {
        self.nodes.iter().all(|id| {
            self.cluster.handle(*id).is_some_and(|node| node.service.barrier().is_sealed())
        })
    }

    async fn await_dates(&mut self) -> ClockResult {
        let until = Instant::now() + RECOVERY_TIME - Duration::from_secs(14);
        for node in self.nodes.clone() {
            while !self.issues_date(node).await? {
                if Instant::now() > until {
                    return Err((
                        "dates",
                        format!("node {node} issues no date a minute after the correction"),
                    ));
                }
                self.probe().await?;
            }
        }
        Ok(())
    }

    async fn write(&self, path: &str, body: Json) -> ClockResult<Json> {
        let request = Request::write(path, Some(&self.cluster.root_token()), body);
        let response = insist(self.cluster, &self.nodes, request).await;
        response.map(|response| response.body).map_err(|why| ("dates", why.to_string()))
    }

    async fn new_token(&self, ttl_s: u64) -> ClockResult<Expiring> {
        let body = self
            .write("auth/token/create", json!({ "policies": ["default"], "ttl": ttl_s }))
            .await?;
        Ok(Expiring::of(&body))
    }

    async fn send(&self, request: Request) -> Option<Response> {
        match self.cluster.exchange(self.rng.pick(&self.nodes)?, request).await {
            Exchange::Answered(response) => Some(response),
            Exchange::NotSent | Exchange::Lost => None,
        }
    }

    /// `None` if the node does not decide.
    async fn is_valid(&self, credential: &Expiring) -> Option<bool> {
        let request = match &credential.token {
            Some(token) => Request::new(Verb::Read, "auth/token/lookup-self", Some(token)),
            None => Request::write(
                "sys/leases/lookup",
                Some(&self.cluster.root_token()),
                json!({ "lease_id": credential.lease_id }),
            ),
        };
        let status = self.send(request).await?.status;
        let lacks_root = status == 403 && credential.token.is_none();
        (status < 500 && !lacks_root).then_some(status == 200)
    }

    async fn issues_date(&self, node: u64) -> ClockResult<bool> {
        let true_s = || EPOCH_MS / 1000 + self.cluster.trace.began().elapsed().as_secs();
        let (from_s, is_judged) =
            (true_s(), self.right_from.is_some_and(|from| from <= Instant::now()));
        let request = Request::write(
            "pki/issue/dated",
            Some(&self.cluster.root_token()),
            json!({ "common_name": "a" }),
        );
        let Exchange::Answered(response) = self.cluster.exchange(node, request).await else {
            return Ok(false);
        };
        // A generated root token expires in what looks like a shutdown.
        if response.status == 403
            && let Err(why) = Box::pin(self.holders.create_root_token()).await
        {
            self.cluster.trace.event(&format!("no root token: {why}"));
        }
        let Some(date_s) =
            response.data()["expiration"].as_u64().filter(|_| is_judged).map(|end_s| end_s - 3600)
        else {
            return Ok(false);
        };
        if !(from_s - DATE_ERROR_S..=true_s() + DATE_ERROR_S).contains(&date_s) {
            return Err((
                "dates",
                format!(
                    "node {node} issued a certificate whose date is off by {} s",
                    date_s.abs_diff(from_s)
                ),
            ));
        }
        Ok(true)
    }

    async fn probe_for(&mut self, longest_ms: u64) -> ClockResult {
        let until = Instant::now() + Duration::from_millis(self.rng.number(1..longest_ms));
        while Instant::now() < until {
            self.probe().await?;
        }
        Ok(())
    }

    async fn probe(&mut self) -> ClockResult {
        self.issues_date(self.rng.pick(&self.nodes).unwrap_or(1)).await?;
        let sampled = self.rng.number(0..self.credentials.len() as u64 + 1);
        for at in 0..self.credentials.len() {
            let (credential, asked) = (&self.credentials[at], Instant::now());
            if credential.has_expired && at as u64 != sampled {
                continue;
            }
            let kind = if credential.token.is_some() { "token" } else { "lease" };
            match self.is_valid(credential).await {
                Some(true) if credential.has_expired => {
                    return Err(("expiry", format!("an expired {kind} is valid again")));
                }
                Some(true) if asked > credential.ends + OVERTIME_MAX => {
                    return Err((
                        "overtime",
                        format!("a {kind} is valid {:?} after its TTL", asked - credential.ends),
                    ));
                }
                Some(false) => self.credentials[at].has_expired = true,
                _ => {}
            }
        }
        if self.credentials.iter().filter(|one| !one.has_expired).count() < LIVE_MAX {
            let root = self.cluster.root_token();
            // A batch token has no record whose deletion could hide that time went back.
            let request = match self.rng.pick(&["lease", "service", "batch"]) {
                Some("lease") => Request::new(Verb::Read, "accounts/creds", Some(&root)),
                kind => Request::write(
                    "auth/token/create",
                    Some(&root),
                    json!({ "policies": ["default"], "type": kind, "ttl": self.rng.number(1..20) }),
                ),
            };
            let created = self.send(request).await.filter(Response::is_ok);
            self.credentials.extend(created.map(|response| Expiring::of(&response.body)));
        }
        sleep(Duration::from_millis(self.rng.number(50..1000))).await;
        Ok(())
    }
}

impl Expiring {
    fn of(body: &Json) -> Self {
        let ttl_s = body["auth"]["lease_duration"].as_u64().or(body["lease_duration"].as_u64());
        Self {
            token: body["auth"]["client_token"].as_str().map(Secret::new),
            lease_id: body["lease_id"].clone(),
            ends: Instant::now() + Duration::from_secs(ttl_s.unwrap_or(0)),
            has_expired: false,
        }
    }
}
