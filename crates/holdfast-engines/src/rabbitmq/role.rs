//! `roles/{name}` and `creds/{name}`.

use super::connection::{self, failed};
use crate::support::input;
use crate::support::listing;
use holdfast_barrier::{Name, Stored};
use holdfast_connectors::rabbitmq::{Account, Permission, Server};
use holdfast_contract::{
    BoxFuture, Call, Context, Fields, Lease, LeaseHandlers, Lookup, LookupError, NewLease, Object,
    Refusal, Reply, Work,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum number of permissions of a role. Each is a request to the server.
const PERMISSIONS_MAX: usize = 64;
/// Longest permissions of a role as JSON, in bytes.
const JSON_BYTES_MAX: usize = 64 * 1024;

pub(super) static LEASES: LeaseHandlers = LeaseHandlers {
    create: Some(create),
    // Accounts have no own expiration.
    renew: |_, _, _| Ok(()),
    revoke,
};

/// Regular expressions. The names are RabbitMQ's and Vault's.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Rights {
    configure: String,
    write: String,
    read: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TopicRights {
    write: String,
    read: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Role {
    tags: String,
    vhosts: BTreeMap<String, Rights>,
    /// By virtual host and exchange.
    topics: BTreeMap<String, BTreeMap<String, TopicRights>>,
}

impl Stored for Role {
    const VERSION: u8 = 1;
}

/// The data of a lease.
#[derive(Serialize, Deserialize)]
struct Leased {
    name: String,
    role: String,
}

#[derive(Clone, PartialEq)]
enum Change {
    Create(Server, Account),
    Remove(Server, String),
}

impl Lookup for Change {
    type Answer = ();
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async {
            let done = match self {
                Self::Create(server, account) => server.create(account).await,
                Self::Remove(server, name) => server.remove(name).await,
            };
            done.map_err(failed)
        })
    }
}

impl Role {
    fn permissions(&self) -> Vec<Permission> {
        let names = self.vhosts.iter().map(|(vhost, rights)| Permission {
            vhost: vhost.clone(),
            configure: rights.configure.clone(),
            write: rights.write.clone(),
            read: rights.read.clone(),
            topics_of: None,
        });
        let topics = self.topics.iter().flat_map(|(vhost, exchanges)| {
            exchanges.iter().map(|(exchange, rights)| Permission {
                vhost: vhost.clone(),
                configure: String::new(),
                write: rights.write.clone(),
                read: rights.read.clone(),
                topics_of: Some(exchange.clone()),
            })
        });
        names.chain(topics).collect()
    }
}

fn all(ctx: &Context<'_>) -> Name {
    ctx.root().with("role")
}

fn load(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<Role>>, Refusal> {
    let name = all(ctx).with(name);
    Ok(ctx.txn.load(&name)?)
}

pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    Ok(load(ctx, call.param("name"))?.is_some())
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let all = all(ctx);
    listing::list(ctx, call, &all)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({
        "tags": role.tags, "vhosts": role.vhosts, "vhost_topics": role.topics,
    })))
}

pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = all(ctx).with(call.param("name"));
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}

/// Replaces a map if the field is given: as an object, or as its JSON text.
fn map<T: DeserializeOwned + Default>(
    fields: &Fields,
    field: &str,
    target: &mut T,
) -> Result<(), Refusal> {
    let wrong = || {
        let text = "must be an object of permissions by virtual host, or its JSON text; see the help of this path";
        Refusal::field(field, text)
    };
    let parsed = match fields.json(field) {
        None => return Ok(()),
        Some(Json::String(text)) if text.trim().is_empty() => Some(T::default()),
        Some(Json::String(text)) if text.len() > JSON_BYTES_MAX => return Err(wrong()),
        Some(Json::String(text)) => serde_json::from_str::<Option<T>>(text).map_err(|_| wrong())?,
        Some(given) => T::deserialize(given).map(Some).map_err(|_| wrong())?,
    };
    *target = parsed.unwrap_or_default();
    Ok(())
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let known = load(ctx, call.param("name"))?;
    let mut role = known.map_or_else(Role::default, |known| (*known).clone());
    input::text(&call.fields, "tags", &mut role.tags)?;
    map(&call.fields, "vhosts", &mut role.vhosts)?;
    map(&call.fields, "vhost_topics", &mut role.topics)?;
    let number = role.permissions().len();
    if number == 0 && role.tags.is_empty() {
        return Err(Refusal::field(
            "vhosts",
            "is required, unless there are tags",
        ));
    }
    if number > PERMISSIONS_MAX {
        let text = format!("a role can have {PERMISSIONS_MAX} permissions");
        return Err(Refusal::field("vhosts", &text));
    }
    let name = all(ctx).with(call.param("name"));
    ctx.txn.store(&name, &role)?;
    Ok(Reply::none())
}

/// Chooses name and password of a new account. The pipeline commits them, then calls [`create`].
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = call.param("name");
    if load(ctx, role)?.is_none() {
        return Err(Refusal::Invalid("unknown role".to_owned()));
    }
    let connection = connection::load(ctx)?;
    let mut lease = NewLease::new(&Leased {
        name: connection.new_name(ctx, role)?,
        role: role.to_owned(),
    });
    lease.secret = connection.new_password(ctx)?;
    let terms = connection::terms(ctx)?;
    (lease.ttl_s, lease.max_ttl_s) = (terms.ttl_s, terms.max_ttl_s);
    Ok(Reply::leased(Object::new(), lease))
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Object, Refusal> {
    let leased: Leased = lease.data()?;
    // The role may have been changed since the lease was committed.
    let role = load(ctx, &leased.role)?.ok_or(Refusal::Denied)?;
    let account = Account {
        name: leased.name.clone(),
        password: Zeroizing::new(lease.secret.clone()),
        tags: role.tags.clone(),
        permissions: role.permissions(),
    };
    let server = connection::load(ctx)?.server();
    ctx.lookup(&Change::Create(server, account))?;
    Ok(Object::from_iter([
        ("username".to_owned(), Json::from(leased.name)),
        ("password".to_owned(), Json::from(lease.secret.as_str())),
    ]))
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let leased: Leased = lease.data()?;
    let server = connection::load(ctx)?.server();
    ctx.lookup(&Change::Remove(server, leased.name)).map(drop)
}
