//! An unsealed single node for tests, with a small copy of the request pipeline and a clock that the test sets.

use crate::policy::Inputs;
use crate::{
    Budget, Capability, POLICY_ROUTES, Revoked, TOKENS, acl_of, authenticate, create_root_token_as,
    expire_token, write_default_policy,
};
use futures::executor::block_on;
use holdfast_barrier::{
    Barrier, CommitError, Environment, Freshness, InitOptions, Name, ScanGuard, SystemEnvironment,
    Txn, TxnError,
};
use holdfast_contract::{
    Call, Client, Guard, KeyModules, Kinds, Lookups, Method, MountEntry, NoModules, Operation,
    Refusal, Reply, Route, Run, SysContext, decode, mounts, route_call,
};
use holdfast_lease::{Expiring, due};
use holdfast_machine::testing::MemoryReplica;
use holdfast_machine::{Command, Replica};
use holdfast_types::{CanonPath, Class, NamespaceId};
use serde_json::{Map, Value as Json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(crate) const NS: NamespaceId = NamespaceId::ROOT;
/// The root token of every fixture.
pub(crate) const ROOT: &str = "root-token";
pub(crate) const START_MS: u64 = 1_700_000_000_000;
const DEADLINE: Duration = Duration::from_secs(5);

struct Clock(AtomicU64);

impl Environment for Clock {
    fn wall_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn fill(&self, buffer: &mut [u8]) {
        SystemEnvironment.fill(buffer);
    }
}

pub(crate) struct TestNode {
    replica: Arc<MemoryReplica>,
    clock: Arc<Clock>,
    barrier: Barrier,
}

/// The response to a call.
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) error: String,
    pub(crate) reply: Reply,
}

impl Answer {
    pub(crate) fn data(&self) -> Json {
        self.reply.data.clone().map_or(Json::Null, Json::Object)
    }

    /// The created or renewed token.
    pub(crate) fn token(&self) -> String {
        let auth =
            self.reply.auth.as_ref().unwrap_or_else(|| panic!("{}: {}", self.status, self.error));
        auth.client_token.clone()
    }

    pub(crate) fn accessor(&self) -> String {
        self.reply.auth.as_ref().expect("an auth object").accessor.clone()
    }

    pub(crate) fn policies(&self) -> Vec<String> {
        self.reply.auth.as_ref().expect("an auth object").policies.clone()
    }
}

impl TestNode {
    pub(crate) fn new() -> Self {
        let replica = Arc::new(MemoryReplica::new());
        replica.set_time_ms(START_MS);
        let clock = Arc::new(Clock(AtomicU64::new(START_MS)));
        let barrier = Barrier::new(
            Arc::clone(&replica) as Arc<dyn Replica>,
            Arc::clone(&clock) as Arc<dyn Environment>,
        );
        let options = InitOptions { cluster_name: "test".to_owned(), shares: 1, threshold: 1 };
        let first = |txn: &mut Txn| {
            write_default_policy(txn, NS)?;
            create_root_token_as(txn, ROOT).map_err(|_| TxnError::Corrupt("root token"))
        };
        let made = block_on(barrier.initialize(&options, DEADLINE, first)).unwrap();
        block_on(barrier.submit_share(&made.shares[0].to_hex(), None)).unwrap();
        let node = Self { replica, clock, barrier };
        node.advance_ms(0);
        node
    }

    /// Advances the replicated clock and the node's clock.
    pub(crate) fn advance_ms(&self, for_ms: u64) {
        let now_ms = self.clock.0.fetch_add(for_ms, Ordering::Relaxed) + for_ms;
        self.replica.set_time_ms(now_ms);
        self.replica.commit_elsewhere(Command::Tick { proposed_at_ms: 0 });
    }

    pub(crate) fn txn(&self) -> Txn {
        block_on(self.barrier.begin(Freshness::Linearizable, DEADLINE)).unwrap()
    }

    pub(crate) fn try_commit(&self, mut txn: Txn) -> Result<(), CommitError> {
        let marked = txn.take_marked_tokens();
        block_on(self.barrier.commit(txn, DEADLINE))?;
        let mut txn = self.txn();
        crate::delete_marked_tokens(&mut txn, &marked)?;
        block_on(self.barrier.commit(txn, DEADLINE)).map(drop)
    }

    pub(crate) fn commit<T>(&self, work: impl FnOnce(&mut Txn) -> T) -> T {
        let mut txn = self.txn();
        let out = work(&mut txn);
        self.try_commit(txn).unwrap();
        out
    }

    /// The number of records of a class.
    pub(crate) fn count(&self, class: Class) -> usize {
        if class.is_ordered() {
            return self
                .txn()
                .scan_ordered(NS, class, u64::MAX, 10_000, ScanGuard::PointInTime)
                .unwrap()
                .batch()
                .len();
        }
        self.txn().count_below(&Name::new(NS, class), ScanGuard::PointInTime).unwrap()
    }

    pub(crate) fn write(&self, token: &str, path: &str, body: Json) -> Answer {
        self.call(token, Operation::Write, path, body)
    }

    pub(crate) fn read(&self, token: &str, path: &str) -> Answer {
        self.call(token, Operation::Read, path, Json::Object(Map::new()))
    }

    /// Evaluates a call as the request pipeline does, and commits it unless it failed.
    pub(crate) fn call(&self, token: &str, operation: Operation, path: &str, body: Json) -> Answer {
        let mut txn = self.txn();
        let result = evaluate(&mut txn, token, operation, path, body);
        if result.is_ok() {
            self.try_commit(txn).unwrap();
        }
        match result {
            Ok(reply) => {
                let empty =
                    reply.data.is_none() && reply.auth.is_none() && reply.warnings.is_empty();
                let status = reply.status.unwrap_or(if empty { 204 } else { 200 });
                Answer { status, error: String::new(), reply }
            }
            Err(refusal) => {
                let status = match refusal {
                    Refusal::Invalid(_) => 400,
                    Refusal::Denied | Refusal::DeniedWith(_) => 403,
                    Refusal::NotFound => 404,
                    Refusal::Unsupported => 405,
                    _ => 500,
                };
                Answer { status, error: refusal.to_string(), reply: Reply::none() }
            }
        }
    }

    /// Creates a child token.
    pub(crate) fn child(&self, token: &str, body: Json) -> String {
        self.write(token, "auth/token/create", body).token()
    }

    /// Whether a token is valid.
    pub(crate) fn is_valid(&self, token: &str) -> bool {
        authenticate(&mut self.txn(), token, None).is_ok()
    }
}

/// Expires the tokens that are due, as the leader does. Returns the number of entries and tokens it handled.
pub(crate) fn expire_due(txn: &mut Txn, limit: usize) -> Result<usize, TxnError> {
    let now_ms = txn.now_ms();
    let mut budget = Budget::of(limit);
    let tokens = budget.tokens;
    let mut entries = 0;
    for item in due(txn, now_ms, tokens)? {
        let Expiring::Token { key } = &item.what else {
            continue;
        };
        entries += 1;
        if budget.tokens == 0 || expire_token(txn, key, item.at_ms, &mut budget)? == Revoked::More {
            break;
        }
    }
    Ok(entries + (tokens - budget.tokens))
}

/// Evaluates a call without committing it.
pub(crate) fn evaluate(
    txn: &mut Txn,
    token: &str,
    operation: Operation,
    path: &str,
    body: Json,
) -> Result<Reply, Refusal> {
    let Json::Object(body) = body else { panic!("a body is an object") };
    let path = CanonPath::parse(path).unwrap();
    static SYS: &[&[Route]] = &[POLICY_ROUTES];
    let (routes, rest) = match path.strip_prefix("auth/token") {
        Some(rest) => (TOKENS.routes, rest),
        None => (SYS, path.strip_prefix("sys").expect("a route of this crate")),
    };
    let (caller, _) = authenticate(txn, token, None)?;
    let matched = route_call(routes, operation, &rest)?;
    let capability = match operation {
        Operation::Read => Capability::Read,
        Operation::List => Capability::List,
        Operation::Delete => Capability::Delete,
        _ => Capability::Update,
    };
    let (fields, warnings) = decode(matched.route, &matched.params, &[], body)?;
    let inputs = Inputs { route: matched.route, fields: &fields, wrap_ttl: None };
    let decision = acl_of(txn, NS, &caller.policies, None)?.check(&path, capability, &inputs);
    if !decision.allowed || matched.route.guard == Guard::Sudo && !decision.sudo {
        return Err(Refusal::Denied);
    }
    let call = Call { operation, path: rest, params: matched.params, fields };
    let mut mount = MountEntry::new(txn, "auth/token", &TOKENS);
    mount.id = mounts::TOKEN;
    let Method { run: Run::InTransaction(handler), .. } = matched.method else {
        panic!("a handler")
    };
    let no_modules: Arc<dyn KeyModules> = Arc::new(NoModules);
    let mut ctx = SysContext {
        txn,
        mount: &mount,
        namespace: NS,
        namespace_path: "",
        caller: Some(&caller),
        client: &Client::default(),
        kinds: &Kinds::new(Vec::new()),
        modules: &no_modules,
        new_host: |_| unreachable!("no engine is mounted"),
        settings: &holdfast_contract::NodeSettings::DEFAULT,
        lookups: &mut Lookups::default(),
        denies: &|_| false,
    };
    let mut reply = handler.handle(&mut ctx, &call)?;
    reply.warnings.splice(0..0, warnings);
    Ok(reply)
}
