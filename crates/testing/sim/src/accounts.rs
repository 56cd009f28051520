//! A fake external system with accounts, and the secrets engine that creates leased accounts in it.
//!
//! A request to the system takes effect even if the node that sent it dies. Each run has its own system, because it uses
//! one thread.

use crate::cluster::Cluster;
use holdfast_contract::{
    BoxFuture, Call, Class, Context, Kind, Lease, LeaseHandlers, Lookup, LookupError, Method,
    NewLease, Object, Refusal, Reply, Route, Work,
};
use holdfast_workload::{Exchange, Nodes as _, Request, Rng, SetupError, Verb, insist};
use serde_json::json;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The time of a request to the system, and of its response.
const ONE_WAY: Duration = Duration::from_millis(20);
/// Time to live of the leases in seconds.
const TTL_S: u64 = 3;
/// How long after the end of its lease an account may exist. A failed removal is repeated after 20 seconds.
const REMOVAL_TIME: Duration = Duration::from_secs(60);

/// The external system.
#[derive(Default)]
struct System {
    /// The accounts, and whether a client received the lease.
    accounts: BTreeMap<String, bool>,
    /// Number of accounts removed although no client had received the lease.
    abandoned: u64,
    /// The cluster's clock when a snapshot was restored. The state may not contain the leases of earlier accounts.
    restored_ms: u64,
}

impl System {
    /// Whether the cluster has to remove the account.
    fn is_leased(&self, account: &str) -> bool {
        let created_ms = account.split('-').next().and_then(|ms| ms.parse().ok());
        created_ms.is_none_or(|created_ms: u64| created_ms > self.restored_ms)
    }
}

thread_local! {
    static SYSTEM: RefCell<System> = RefCell::default();
}

/// Removes everything that an earlier run on this thread left.
pub(crate) fn reset() {
    SYSTEM.take();
}

/// Records that the state of the cluster was replaced at a time on its clock.
pub(crate) fn on_restore(at_ms: u64) {
    SYSTEM.with_borrow_mut(|system| system.restored_ms = at_ms);
}

/// Enables the secrets engine.
pub(crate) async fn enable(cluster: &Cluster) -> Result<(), SetupError> {
    let body = json!({ "type": "accounts" });
    let mount = Request::write("sys/mounts/accounts", Some(&cluster.root_token()), body);
    insist(cluster, &cluster.ids(), mount).await.map(drop)
}

/// Requests accounts from random nodes. This is not part of the history, because the accounts themselves are checked.
pub(crate) async fn run(cluster: Cluster) {
    let rng = Rng::new(cluster.setup.seed, "accounts");
    loop {
        tokio::time::sleep(Duration::from_millis(rng.number(200..1000))).await;
        let node = rng.pick(&cluster.ids()).unwrap_or(1);
        let root = cluster.root_token();
        let request = Request::new(Verb::Read, "accounts/creds", Some(&root));
        let Exchange::Answered(response) = cluster.exchange(node, request).await else {
            continue;
        };
        if response.status == 400 {
            cluster.report("answers", format!("node {node} refused to lease an account"));
        }
        if let Some(account) = response.data()["account"].as_str() {
            let event = format!("node {node} leased account {account}");
            cluster.trace.event(&event);
            SYSTEM.with_borrow_mut(|system| {
                if let Some(received) = system.accounts.get_mut(account) {
                    *received = true;
                }
            });
        }
    }
}

/// Checks after healing that accounts are removed when their leases end. Leases whose creation was interrupted end only
/// after minutes, so they are revoked.
pub(crate) async fn check_removal(cluster: &Cluster) {
    let expired = remaining(true).await;
    let path = "sys/leases/revoke-prefix/accounts";
    let revoke = Request::write(path, Some(&cluster.root_token()), json!({}));
    // Accounts that remain are reported.
    drop(insist(cluster, &cluster.active_nodes(), revoke).await);
    let revoked = remaining(false).await;
    let expired = expired.into_iter().map(|account| (account, "expired"));
    let revoked = revoked.into_iter().map(|account| (account, "was revoked"));
    for (account, ended) in expired.chain(revoked) {
        let what = format!("account {account} exists a minute after its lease {ended}");
        cluster.report("leases", what);
    }
}

/// Waits until there are no accounts whose lease a client received, or none at all. Returns those that remain.
async fn remaining(received_only: bool) -> Vec<String> {
    let until = Instant::now() + REMOVAL_TIME;
    loop {
        let accounts: Vec<String> = SYSTEM.with_borrow(|system| {
            let accounts = system.accounts.iter();
            let such = accounts.filter(|(account, received)| {
                (**received || !received_only) && system.is_leased(account)
            });
            such.map(|(account, _)| account.clone()).collect()
        });
        if accounts.is_empty() || Instant::now() >= until {
            return accounts;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Number of accounts removed although no client had received the lease.
pub(crate) fn abandoned() -> u64 {
    SYSTEM.with_borrow(|system| system.abandoned)
}

/// The secrets engine.
pub(crate) static ACCOUNTS: Kind = Kind::new(
    "accounts",
    Class::Secret,
    "Accounts of a simulated system.",
    &[&[Route::new("creds", "Creates an account.", &[], &[Method::generate(credentials)])]],
)
.leases(&LeaseHandlers { create: Some(create), renew: |_, _, _| Ok(()), revoke });

/// A request to the system. The account exists afterwards, or not.
#[derive(Clone, PartialEq)]
struct Change {
    account: String,
    exists: bool,
}

impl Change {
    fn apply(self) {
        SYSTEM.with_borrow_mut(|system| {
            if self.exists {
                system.accounts.entry(self.account).or_default();
            } else if system.accounts.remove(&self.account) == Some(false) {
                system.abandoned += 1;
            }
        });
    }
}

impl Lookup for Change {
    type Answer = ();
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async {
            let change = self.clone();
            let arrival = tokio::spawn(async {
                tokio::time::sleep(ONE_WAY).await;
                change.apply();
            });
            let failed = |_| LookupError::Failed("connection lost".to_owned());
            arrival.await.map_err(failed)?;
            tokio::time::sleep(ONE_WAY).await;
            Ok(())
        })
    }
}

fn credentials(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut random = [0; 8];
    ctx.txn.fill_random(&mut random);
    let account = format!("{}-{:016x}", ctx.txn.now_ms(), u64::from_be_bytes(random));
    let mut lease = NewLease::new(&account);
    lease.ttl_s = TTL_S;
    Ok(Reply::leased(Object::new(), lease))
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Object, Refusal> {
    let account: String = lease.data()?;
    ctx.lookup(&Change { account: account.clone(), exists: true })?;
    Ok(Object::from_iter([("account".to_owned(), json!(account))]))
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let account = lease.data()?;
    let exists = false;
    ctx.lookup(&Change { account, exists }).map(drop)
}
