//! A mounted engine on an unsealed single node, with a small copy of the request pipeline and a clock that the test
//! sets.

use futures::executor::block_on;
use holdfast_barrier::{
    Barrier, Environment, Freshness, InitOptions, ScanGuard, SystemEnvironment, Txn, TxnError,
};
use holdfast_contract::{
    Call, Caller, Client, Effect, KeyModules, Kind, Kinds, LeaseReply, Lookups, Method, MountEntry,
    NoModules, Operation, Refusal, Reply, Route, Run, SysContext, decode, route_call,
};
use holdfast_machine::testing::MemoryReplica;
use holdfast_machine::{Command, Replica};
use holdfast_types::{CanonPath, MountId, NamespaceId};
use serde_json::{Map, Value as Json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(crate) use holdfast_contract::Operation::{Delete, List, Patch, Read, Scan, Write};

const DEADLINE: Duration = Duration::from_secs(5);

/// Start time of the tests: 2018-03-22T02:24:06.945Z.
pub(crate) const START_MS: u64 = 1_521_685_446_945;

struct TestEnvironment {
    wall_ms: AtomicU64,
}

impl Environment for TestEnvironment {
    fn wall_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::Relaxed)
    }

    fn fill(&self, buffer: &mut [u8]) {
        SystemEnvironment.fill(buffer);
    }
}

/// A mounted engine on an unsealed node.
pub(crate) struct Mounted {
    barrier: Barrier,
    replica: Arc<MemoryReplica>,
    environment: Arc<TestEnvironment>,
    engine: &'static Kind,
    mount: MountEntry,
    kinds: Kinds,
    modules: Arc<dyn KeyModules>,
    client: Client,
    /// Paths that the caller's policies deny, including the mount path.
    pub(crate) denied: Vec<&'static str>,
}

/// The response to a call.
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// Null if there is none.
    pub(crate) data: Json,
    pub(crate) warnings: Vec<String>,
    pub(crate) lease: Option<LeaseReply>,
    /// The error text, empty if there is none.
    pub(crate) error: String,
}

impl Answer {
    fn of(result: Result<Reply, Refusal>) -> Self {
        let mut answer = Self {
            status: 0,
            data: Json::Null,
            warnings: Vec::new(),
            lease: None,
            error: String::new(),
        };
        match result {
            Ok(reply) => {
                let empty = reply.data.is_none() && reply.warnings.is_empty();
                answer.status = if empty { 204 } else { 200 };
                answer.data = reply.data.map_or(Json::Null, Json::Object);
                answer.warnings = reply.warnings;
                answer.lease = reply.lease;
            }
            Err(Refusal::Gone(data)) => {
                answer.status = 404;
                answer.data = Json::Object(data);
            }
            Err(Refusal::NotFound) => answer.status = 404,
            Err(refusal) => {
                answer.error = refusal.to_string();
                answer.status = match refusal {
                    Refusal::Invalid(_) => 400,
                    Refusal::Denied => 403,
                    Refusal::Unsupported => 405,
                    Refusal::Txn(TxnError::TooLarge(_)) => 413,
                    _ => 500,
                };
            }
        }
        answer
    }

    /// The keys of a list.
    pub(crate) fn keys(&self) -> Vec<&str> {
        let keys = self.data["keys"].as_array().expect("a list has keys");
        keys.iter().map(|key| key.as_str().expect("keys are texts")).collect()
    }
}

impl Mounted {
    pub(crate) fn new(kind: &str, version: &str) -> Self {
        let replica = Arc::new(MemoryReplica::new());
        replica.set_time_ms(START_MS);
        let environment = Arc::new(TestEnvironment { wall_ms: AtomicU64::new(START_MS) });
        let barrier = Barrier::new(
            Arc::clone(&replica) as Arc<dyn Replica>,
            Arc::clone(&environment) as Arc<dyn Environment>,
        );
        let options = InitOptions { cluster_name: "test".to_owned(), shares: 1, threshold: 1 };
        let made = block_on(barrier.initialize(&options, DEADLINE, |_| Ok(())))
            .unwrap_or_else(|why| panic!("initialize: {why}"));
        for share in &made.shares {
            block_on(barrier.submit_share(&share.to_hex(), None))
                .expect("the share unseals the node");
        }
        let kinds = Kinds::new(holdfast_engines::KINDS.to_vec());
        let mut found = holdfast_engines::KINDS.iter();
        let engine = found
            .find(|found| found.name == kind && found.version == version)
            .expect("the engine exists");
        let txn = barrier.begin_local().expect("the node is unsealed");
        let mut mount = MountEntry::new(&txn, "mounted", engine);
        mount.id = MountId([7; 16]);
        drop(txn);
        Self {
            barrier,
            replica,
            environment,
            engine,
            mount,
            kinds,
            modules: Arc::new(NoModules),
            client: Client::default(),
            denied: Vec::new(),
        }
    }

    /// Sets the replicated clock and the node's clock.
    pub(crate) fn set_time_ms(&self, now_ms: u64) {
        self.set_wall_ms(now_ms);
        self.replica.set_time_ms(now_ms);
        self.replica.commit_elsewhere(Command::Tick { proposed_at_ms: 0 });
    }

    /// Sets only the node's clock.
    pub(crate) fn set_wall_ms(&self, now_ms: u64) {
        self.environment.wall_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(crate) fn call(&self, operation: Operation, path: &str, body: Json) -> Answer {
        self.call_as("token-a", operation, path, body)
    }

    pub(crate) fn read(&self, path: &str) -> Answer {
        self.call(Read, path, Json::Null)
    }

    /// Calls as the token with this keyed hash. The path may have a query.
    pub(crate) fn call_as(
        &self,
        token_key: &str,
        operation: Operation,
        path: &str,
        body: Json,
    ) -> Answer {
        Answer::of(self.evaluate(token_key, operation, path, body, || ()))
    }

    /// Like [`Mounted::call`], and runs `meanwhile` between evaluation and commit.
    pub(crate) fn race(
        &self,
        operation: Operation,
        path: &str,
        body: Json,
        meanwhile: impl FnOnce(),
    ) -> Result<(), Refusal> {
        self.evaluate("token-a", operation, path, body, meanwhile).map(|_| ())
    }

    fn evaluate(
        &self,
        token_key: &str,
        operation: Operation,
        path: &str,
        body: Json,
        meanwhile: impl FnOnce(),
    ) -> Result<Reply, Refusal> {
        let routed = route(self.engine, operation, path, body)?;
        let mut txn = block_on(self.barrier.begin(Freshness::Linearizable, DEADLINE))
            .expect("the node is open");
        let caller = caller(token_key);
        let mut lookups = Lookups::default();
        let denies = |path: &str| self.denied.contains(&path);
        let mut ctx = self.context(&mut txn, &caller, &mut lookups, &denies);
        let Run::InTransaction(handler) = routed.method.run else {
            panic!("engines have no node actions")
        };
        let mut reply = handler.handle(&mut ctx, &routed.call)?;
        reply.warnings.extend(routed.warnings);
        meanwhile();
        if routed.method.effect == Effect::Read {
            assert!(!txn.has_writes(), "a read writes nothing");
        } else {
            block_on(self.barrier.commit(txn, DEADLINE))?;
        }
        Ok(reply)
    }

    /// Whether a write to the path requires `update` instead of `create`.
    pub(crate) fn exists(&self, path: &str) -> bool {
        let Ok(routed) = route(self.engine, Write, path, Json::Null) else {
            panic!("the path does not support writes")
        };
        let exists = routed.route.exists.expect("the route tells creation from update");
        let mut txn = self.barrier.begin_local().expect("the node is open");
        let caller = caller("token-a");
        let mut lookups = Lookups::default();
        let mut ctx = self.context(&mut txn, &caller, &mut lookups, &|_| false);
        exists.exists(&mut ctx, &routed.call).unwrap_or_else(|why| panic!("existence: {why}"))
    }

    /// The number of records below a component of the mount.
    pub(crate) fn records_below(&self, component: &str) -> usize {
        let mut txn = self.barrier.begin_local().expect("the node is open");
        let caller = caller("token-a");
        let mut lookups = Lookups::default();
        let ctx = self.context(&mut txn, &caller, &mut lookups, &|_| false);
        let name = ctx.root().with(component);
        txn.count_below(&name, ScanGuard::PointInTime).expect("the table in memory is sound")
    }

    fn context<'a>(
        &'a self,
        txn: &'a mut Txn,
        caller: &'a Caller,
        lookups: &'a mut Lookups,
        denies: &'a dyn Fn(&str) -> bool,
    ) -> SysContext<'a> {
        SysContext {
            txn,
            mount: &self.mount,
            namespace: NamespaceId::ROOT,
            namespace_path: "",
            caller: Some(caller),
            client: &self.client,
            kinds: &self.kinds,
            modules: &self.modules,
            new_host: holdfast_host::of_mount,
            settings: &holdfast_contract::NodeSettings::DEFAULT,
            lookups,
            denies,
        }
    }
}

struct Routed {
    route: &'static Route,
    method: &'static Method,
    call: Call,
    warnings: Vec<String>,
}

fn route(
    engine: &'static Kind,
    operation: Operation,
    path: &str,
    body: Json,
) -> Result<Routed, Refusal> {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let query: Vec<(String, String)> =
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let path = CanonPath::parse(path).expect("the test's path is canonical");
    let path = match operation {
        List | Scan => path.into_directory(),
        _ => path,
    };
    let body = match body {
        Json::Object(body) => body,
        _ => Map::new(),
    };
    let matched = route_call(engine.routes, operation, &path)?;
    let (fields, warnings) = decode(matched.route, &matched.params, &query, body)?;
    let call = Call { operation, path, params: matched.params, fields };
    Ok(Routed { route: matched.route, method: matched.method, call, warnings })
}

fn caller(token_key: &str) -> Caller {
    Caller {
        token: holdfast_contract::CallerToken::new(""),
        token_key: token_key.to_owned(),
        accessor: String::new(),
        policies: Vec::new(),
        display_name: String::new(),
        home: Arc::new(holdfast_contract::Namespace::root()),
        entity_id: String::new(),
        identity: None,
        lease_owner: token_key.to_owned(),
        leases_end_ms: u64::MAX,
        last_use: false,
    }
}
