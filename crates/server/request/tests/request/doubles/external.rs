//! An engine that creates accounts in another system, and a fake of that system.

use holdfast_contract::{
    BoxFuture, Call, Class, Context, Field, FieldKind, Kind, Lease, LeaseHandlers, Lookup,
    LookupError, Method, NewLease, Object, Refusal, Reply, Route, Work,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use tokio::sync::mpsc;

/// A fake system with accounts.
#[derive(Default)]
pub(crate) struct System {
    pub(crate) accounts: BTreeSet<String>,
    /// All accounts that were ever created, in order.
    pub(crate) created: Vec<String>,
    /// How often the time of an account was extended.
    pub(crate) extended: usize,
    /// Rejects all changes.
    pub(crate) down: bool,
    /// Does not answer requests to remove accounts.
    pub(crate) ignores_removals: bool,
    /// The next creation never returns. It hangs before (`false`) or after (`true`) the account is created, and sends a
    /// message.
    pub(crate) hang: Option<(bool, mpsc::UnboundedSender<()>)>,
}

static SYSTEMS: Mutex<BTreeMap<String, System>> = Mutex::new(BTreeMap::new());

/// Reads or changes a system.
pub(crate) fn with_system<T>(name: &str, act: impl FnOnce(&mut System) -> T) -> T {
    let mut systems = SYSTEMS.lock().unwrap();
    act(systems.entry(name.to_owned()).or_default())
}

/// The engine. The mount option `system` contains the name of the system. Accounts of roles named `unreachable…` cannot be removed.
pub(crate) static ACCOUNTS: Kind = Kind::new(
    "accounts",
    Class::Secret,
    "Accounts of another system.",
    &[&[Route::new(
        "creds/{role}",
        "Creates an account.",
        &[Field::new("role", FieldKind::Text, "A role.").in_path()],
        &[Method::generate(credentials)],
    )
    .repeatable()]],
)
.leases(&LeaseHandlers { create: Some(create), renew, revoke });

#[derive(Serialize, Deserialize)]
struct Account {
    name: String,
}

#[derive(Clone, PartialEq)]
enum Change {
    Create(String, String),
    Extend(String, String),
    Remove(String, String),
}

impl Lookup for Change {
    type Answer = ();
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async {
            let (Self::Create(system, account)
            | Self::Extend(system, account)
            | Self::Remove(system, account)) = self;
            let creates = matches!(self, Self::Create(..));
            if !creates && with_system(system, |system| system.ignores_removals) {
                std::future::pending::<()>().await;
            }
            let hang = with_system(system, |system| {
                if system.down {
                    return Err(LookupError::Failed("connection refused".to_owned()));
                }
                let hang = system.hang.take_if(|_| creates);
                if creates && hang.as_ref().is_none_or(|(after, _)| *after) {
                    system.created.push(account.clone());
                    system.accounts.insert(account.clone());
                } else if matches!(self, Self::Extend(..)) {
                    system.extended += 1;
                } else if !creates {
                    system.accounts.remove(account);
                }
                Ok(hang)
            })?;
            if let Some((_, reached)) = hang {
                reached.send(()).unwrap();
                std::future::pending::<()>().await;
            }
            Ok(())
        })
    }
}

fn system(ctx: &Context<'_>) -> String {
    ctx.mount.option("system").unwrap_or_default().to_owned()
}

fn credentials(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut random = [0; 4];
    ctx.txn.fill_random(&mut random);
    let name = format!("v-{:08x}", u32::from_be_bytes(random));
    Ok(Reply::leased(Object::new(), NewLease::new(&Account { name })))
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Object, Refusal> {
    let Account { name } = lease.data()?;
    ctx.lookup(&Change::Create(system(ctx), name.clone()))?;
    Ok(Object::from_iter([("username".to_owned(), json!(name))]))
}

fn renew(ctx: &mut Context<'_>, lease: &Lease, _: u64) -> Result<(), Refusal> {
    let Account { name } = lease.data()?;
    ctx.lookup(&Change::Extend(system(ctx), name)).map(drop)
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let Account { name } = lease.data()?;
    if lease.path.starts_with("creds/unreachable") {
        return Err(Refusal::Upstream("connection refused".to_owned()));
    }
    ctx.lookup(&Change::Remove(system(ctx), name)).map(drop)
}
