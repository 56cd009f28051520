//! `config/connection` and `config/lease`.

use crate::support::{incomplete, input, password};
use holdfast_connectors::rabbitmq::Server;
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    BoxFuture, Call, Context, Lookup, LookupError, Refusal, Reply, Stored, Work,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Length of generated passwords without a policy, as in Vault.
const PASSWORD_LENGTH: usize = 36;
const USUAL_NAME: &str = "{{ printf \"%s-%s\" (.DisplayName | truncate 64) (uuid) }}";

/// The address of the server and the account that manages the others. Has no `Debug`, because it
/// contains a password.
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

pub(super) const CONNECTION: Singleton<Connection> = Singleton::new("connection");

/// The TTLs of leases in seconds; 0 stands for those of the mount.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Terms {
    pub(super) ttl_s: u64,
    pub(super) max_ttl_s: u64,
}

impl Stored for Terms {
    const VERSION: u8 = 1;
}

pub(super) const TERMS: Singleton<Terms> = Singleton::new("lease");

#[derive(Clone, PartialEq)]
struct Check(Server);

impl Lookup for Check {
    type Answer = ();
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async { self.0.check().await.map_err(LookupError::failed) })
    }
}

pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Connection>, Refusal> {
    CONNECTION.require(ctx, "config/connection must be written first")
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
        incomplete::unique_name(ctx, self.template(), role)
    }

    fn template(&self) -> &str {
        match self.username_template.as_str() {
            "" => USUAL_NAME,
            own => own,
        }
    }

    pub(super) fn new_password(&self, ctx: &mut Context<'_>) -> Result<Zeroizing<String>, Refusal> {
        password::generate_or_plain(ctx, &self.password_policy, PASSWORD_LENGTH)
    }
}

pub(super) fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let found = CONNECTION.load(ctx)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({
        "connection_uri": found.uri,
        "username": found.username,
        "password_policy": found.password_policy,
        "username_template": found.username_template,
    })))
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut connection = CONNECTION.draft(ctx)?;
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
    let mut reply = Reply::none();
    reply.warnings.extend(incomplete::check_template(ctx, connection.template())?);
    let server = connection.server();
    let is_encrypted = server.is_encrypted().map_err(|why| Refusal::Invalid(why.to_string()))?;
    if call.fields.boolean("verify_connection").unwrap_or(true) {
        ctx.lookup(&Check(server))?;
    }
    CONNECTION.store(ctx, &connection)?;
    Ok(if is_encrypted {
        reply
    } else {
        reply.warn("passwords are sent to RabbitMQ without encryption; use https")
    })
}

pub(super) fn read_terms(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let terms = TERMS.load(ctx)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({ "ttl": terms.ttl_s, "max_ttl": terms.max_ttl_s })))
}

pub(super) fn write_terms(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let terms = Terms {
        ttl_s: call.fields.seconds("ttl").unwrap_or_default(),
        max_ttl_s: call.fields.seconds("max_ttl").unwrap_or_default(),
    };
    TERMS.store(ctx, &terms)?;
    Ok(Reply::none())
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "connection", |_, config: &Connection| {
        HeldSecret::connection("config/connection", [&config.password])
    })
};
