//! `roles/{name}` and `creds/{name}`.

use super::connection;
use crate::support::fields::with_nulls;
use crate::support::named_records::Named;
use crate::support::{input, object};
use holdfast_connectors::rabbitmq::{Account, Permission, Server};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    BoxFuture, Call, Context, Fields, Lease, LeaseHandlers, Lookup, LookupError, NewLease, Object,
    Refusal, Reply, Stored, Work,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// Maximum number of permissions per RabbitMQ role. Each costs a request to the server.
const PERMISSIONS_MAX: usize = 1024;
/// Maximum size of `vhosts` or `vhost_topics` of a RabbitMQ role in bytes, if sent as a string.
const JSON_BYTES_MAX: usize = 256 * 1024;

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
pub(super) struct Role {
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
            done.map_err(LookupError::failed)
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

impl Named for Role {
    const ALL: Collection<Self> = Collection::new("role");

    fn show(&self, _: &Context<'_>, _: &str) -> Result<Reply, Refusal> {
        let reply = Reply::json(json!({
            "tags": self.tags, "vhosts": self.vhosts, "vhost_topics": self.topics,
        }));
        Ok(with_nulls(reply, &["vhost_topics"]))
    }

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        // As in Vault, a write replaces the role, so omitted permissions are withdrawn.
        let mut role = Self::default();
        input::text(&call.fields, "tags", &mut role.tags)?;
        map(&call.fields, "vhosts", &mut role.vhosts)?;
        map(&call.fields, "vhost_topics", &mut role.topics)?;
        let number = role.permissions().len();
        let has_vhosts = call.fields.json("vhosts").is_some_and(|given| given != "");
        if number == 0 && role.tags.is_empty() && !has_vhosts {
            return Err(Refusal::field(
                "vhosts",
                "is required, unless there are tags (both tags and vhosts not specified)",
            ));
        }
        if number > PERMISSIONS_MAX {
            let text = format!("a role can have {PERMISSIONS_MAX} permissions");
            return Err(Refusal::field("vhosts", &text));
        }
        Self::ALL.store(ctx, call.param("name"), &role)?;
        Ok(Reply::none())
    }
}

/// Chooses name and password of a new account. The pipeline commits them, then calls [`create`].
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = call.param("name");
    Role::ALL.require(ctx, role, &format!("unknown role: {role}"))?;
    let connection = connection::load(ctx)?;
    let mut lease =
        NewLease::new(&Leased { name: connection.new_name(ctx, role)?, role: role.to_owned() });
    lease.secret = connection.new_password(ctx)?;
    let terms = connection::TERMS.draft(ctx)?;
    (lease.ttl_s, lease.max_ttl_s) = (terms.ttl_s, terms.max_ttl_s);
    Ok(Reply::leased(Object::new(), lease))
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Object, Refusal> {
    let leased: Leased = lease.data()?;
    // The role may have been changed since the lease was committed.
    let role = Role::ALL.load(ctx, &leased.role)?.ok_or(Refusal::Denied)?;
    let account = Account {
        name: leased.name.clone(),
        password: Zeroizing::new(lease.secret.clone()),
        tags: role.tags.clone(),
        permissions: role.permissions(),
    };
    let server = connection::load(ctx)?.server();
    ctx.lookup(&Change::Create(server, account))?;
    Ok(object::of([("username", leased.name.into()), ("password", lease.secret.as_str().into())]))
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let leased: Leased = lease.data()?;
    let server = connection::load(ctx)?.server();
    ctx.lookup(&Change::Remove(server, leased.name)).map(drop)
}
