//! `config/connection` and `config/lease`.

use crate::support::input;
use crate::support::template;
use holdfast_access::passwords;
use holdfast_barrier::Stored;
use holdfast_connectors::rabbitmq::{Error, Server};
use holdfast_contract::{BoxFuture, Call, Context, Lookup, LookupError, Refusal, Reply, Work};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

const USUAL_NAME: &str = "{{ printf \"%s-%s\" (.DisplayName | truncate 64) (uuid) }}";

/// Has no `Debug`, because it contains a password.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Connection {
    uri: String,
    username: String,
    password: String,
    password_policy: String,
    username_template: String,
}

impl Stored for Connection {
    const VERSION: u8 = 1;
}

/// Seconds; 0 = those of the mount.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Terms {
    pub(super) ttl_s: u64,
    pub(super) max_ttl_s: u64,
}

impl Stored for Terms {
    const VERSION: u8 = 1;
}

#[derive(Clone, PartialEq)]
struct Check(Server);

impl Lookup for Check {
    type Answer = ();
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async { self.0.check().await.map_err(failed) })
    }
}

pub(super) fn failed(why: Error) -> LookupError {
    LookupError::Failed(why.to_string())
}

fn find(ctx: &mut Context<'_>) -> Result<Option<Arc<Connection>>, Refusal> {
    let name = ctx.root().with("connection");
    Ok(ctx.txn.load(&name)?)
}

pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Connection>, Refusal> {
    let missing = || Refusal::Invalid("config/connection must be written first".to_owned());
    find(ctx)?.ok_or_else(missing)
}

impl Connection {
    pub(super) fn server(&self) -> Server {
        Server {
            uri: self.uri.clone(),
            username: self.username.clone(),
            password: Zeroizing::new(self.password.clone()),
        }
    }

    /// A name for a new account of the caller.
    pub(super) fn new_name(&self, ctx: &Context<'_>, role: &str) -> Result<String, Refusal> {
        template::new_name(ctx, self.template(), role)
    }

    fn template(&self) -> &str {
        match self.username_template.as_str() {
            "" => USUAL_NAME,
            own => own,
        }
    }

    pub(super) fn new_password(&self, ctx: &mut Context<'_>) -> Result<Zeroizing<String>, Refusal> {
        match passwords::generate(ctx.txn, ctx.namespace, &self.password_policy) {
            Err(Refusal::NotFound) => Err(Refusal::field("password_policy", "does not exist")),
            generated => generated,
        }
    }
}

pub(super) fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let found = find(ctx)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({
        "connection_uri": found.uri,
        "username": found.username,
        "password_policy": found.password_policy,
        "username_template": found.username_template,
    })))
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let known = find(ctx)?;
    let mut connection = known.map_or_else(Connection::default, |known| (*known).clone());
    let before = (connection.uri.clone(), !connection.password.is_empty());
    for (field, target) in [
        ("connection_uri", &mut connection.uri),
        ("username", &mut connection.username),
        ("password", &mut connection.password),
        ("password_policy", &mut connection.password_policy),
        ("username_template", &mut connection.username_template),
    ] {
        input::text(&call.fields, field, target)?;
    }
    for (field, text) in [
        ("connection_uri", &connection.uri),
        ("username", &connection.username),
        ("password", &connection.password),
    ] {
        if text.is_empty() {
            return Err(Refusal::field(field, "is required"));
        }
    }
    let is_moved = before.0 != connection.uri;
    call.fields.check_moved("password", before.1, is_moved)?;
    template::check(connection.template())?;
    connection.new_password(ctx)?;
    let server = connection.server();
    let is_encrypted = server.is_encrypted();
    let is_encrypted = is_encrypted.map_err(|why| Refusal::Invalid(why.to_string()))?;
    if call.fields.boolean("verify_connection").unwrap_or(true) {
        ctx.lookup(&Check(server))?;
    }
    let name = ctx.root().with("connection");
    ctx.txn.store(&name, &connection)?;
    Ok(if is_encrypted {
        Reply::none()
    } else {
        Reply::none().warn("passwords are sent to RabbitMQ without encryption; use https")
    })
}

pub(super) fn terms(ctx: &mut Context<'_>) -> Result<Terms, Refusal> {
    let name = ctx.root().with("lease");
    let known = ctx.txn.load::<Terms>(&name)?;
    Ok(known.map_or_else(Terms::default, |known| (*known).clone()))
}

pub(super) fn read_terms(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let terms = terms(ctx)?;
    Ok(Reply::json(
        json!({ "ttl": terms.ttl_s, "max_ttl": terms.max_ttl_s }),
    ))
}

pub(super) fn write_terms(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut terms = terms(ctx)?;
    for (field, target) in [("ttl", &mut terms.ttl_s), ("max_ttl", &mut terms.max_ttl_s)] {
        let given = call.fields.duration(field);
        *target = given.map_or(*target, |time| time.as_secs());
    }
    if terms.max_ttl_s > 0 && terms.ttl_s > terms.max_ttl_s {
        return Err(Refusal::field("ttl", "must not exceed max_ttl"));
    }
    let name = ctx.root().with("lease");
    ctx.txn.store(&name, &terms)?;
    Ok(Reply::none())
}
