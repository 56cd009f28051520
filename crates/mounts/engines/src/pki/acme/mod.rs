//! ACME (RFC 8555): clients such as certbot get certificates for names that they control.
//!
//! Requests have no token. Each is signed with the key of an ACME account. All state is replicated, so the requests of a
//! client may reach different nodes. Nonces are not stored until they are used: they contain a keyed hash.
//!
//! Records below `acme`: `account/{id}`, `order/{id}` with its authorizations, `issued/{serial}`, `eab/{id}`. For the limits:
//! `usage/{account}`, `new/{group}`, `nonce/{account}/{number}`. For imported accounts: `imported/{derived id}`.

mod account;
mod challenge;
mod config;
mod import;
mod jws;
mod limits;
mod management;
mod order;
mod problem;

pub(super) use account::tidy_accounts;
pub(super) use import::IMPORTS;
pub(super) use order::maintain;

use super::catalog;
use super::config as mount;
use super::issue::ISSUER;
use super::role::Role;
use crate::support::fields::{in_path, secret};
use crate::support::named_records::Named;
use config::Config;
use holdfast_contract::{
    Call, Context, Field, Guard, Method, MountName, Refusal, Reply, Route, join,
};
use problem::{Failure, Problem};
use serde_json::{Value as Json, json};
use std::sync::Arc;

const ROLE: Field = in_path("role", "Name of the role.");
const PATH: Field = in_path("path", "The resource, such as `directory`.");
const JWS: [Field; 4] = [
    PATH,
    secret("protected", "Protected header of the JWS."),
    secret("payload", "Payload of the JWS."),
    secret("signature", "Signature of the JWS."),
];
const BOTH: [Field; 2] = [ISSUER, ROLE];

static ANSWER: [Method; 2] = [Method::read(answer), Method::write(answer)];
static NEW_EAB: [Method; 1] = [Method::write(account::new_eab)];

/// Each directory has its own address for external accounts, which needs a token, and one for everything else.
const fn directory(pattern: &'static str, fields: &'static [Field]) -> Route {
    Route::new(pattern, "An ACME directory.", fields, &ANSWER).guard(Guard::Open)
}

const fn new_eab(pattern: &'static str, fields: &'static [Field]) -> Route {
    let summary = "Creates an external account binding (EAB) key for one ACME account.";
    Route::new(pattern, summary, fields, &NEW_EAB)
}

pub(super) static ROUTES: &[Route] = &[
    management::LIST,
    management::ACCOUNT,
    new_eab("acme/new-eab", &[]),
    new_eab("roles/{role}/acme/new-eab", &[ROLE]),
    new_eab("issuer/{issuer_ref}/acme/new-eab", &[ISSUER]),
    new_eab("issuer/{issuer_ref}/roles/{role}/acme/new-eab", &BOTH),
    directory("acme/{path*}", &JWS),
    directory("roles/{role}/acme/{path*}", &join::<1, 4, 5>([ROLE], JWS)),
    directory("issuer/{issuer_ref}/acme/{path*}", &join::<1, 4, 5>([ISSUER], JWS)),
    directory("issuer/{issuer_ref}/roles/{role}/acme/{path*}", &join::<2, 4, 6>(BOTH, JWS)),
    Route::new(
        "eab",
        "Lists the unused EAB keys.",
        &[holdfast_contract::listing::AFTER, holdfast_contract::listing::LIMIT],
        &[Method::list(account::list_eab)],
    ),
    Route::new(
        "eab/{key_id}",
        "Deletes an unused EAB key.",
        &[in_path("key_id", "ID of the key.")],
        &[Method::delete(account::delete_eab)],
    ),
    Route::new(
        "config/acme",
        "Settings of ACME.",
        config::FIELDS,
        &[Method::read(config::read), Method::write(config::write)],
    )
    .merges(),
];

fn records(ctx: &Context<'_>, kind: &str) -> MountName {
    ctx.root().with("acme").with(kind)
}

/// A directory: where clients find it, and what it issues.
struct Directory {
    config: Arc<Config>,
    /// The path within the mount, such as `roles/web/acme`.
    path: String,
    /// The address.
    url: String,
    role: Role,
    issuer: String,
}

/// The path of a directory, without the resource.
fn directory_path(call: &Call) -> String {
    let path = call.path.as_str().trim_end_matches('/');
    path.strip_suffix(call.param("path")).unwrap_or(path).trim_end_matches('/').to_owned()
}

impl Directory {
    fn open(ctx: &mut Context<'_>, call: &Call) -> Result<Self, Refusal> {
        let config = config::load(ctx)?;
        let cluster = mount::load(ctx)?.cluster.path.clone();
        if !config.enabled || cluster.is_empty() {
            return Err(Refusal::NotFound);
        }
        let allowed =
            |list: &[String], name: &str| list.iter().any(|other| other == "*" || other == name);
        let named = match call.param("role") {
            "" => config.default_directory_policy.strip_prefix("role:").unwrap_or_default(),
            name => name,
        };
        let role = if named.is_empty() {
            if config.default_directory_policy != "sign-verbatim" {
                return Err(Refusal::NotFound);
            }
            Role { server_flag: true, ..Role::unrestricted() }
        } else {
            let role = Role::ALL.load(ctx, named)?;
            let role = role.filter(|role| allowed(&config.allowed_roles, named) && !role.no_store);
            (*role.ok_or(Refusal::NotFound)?).clone()
        };
        let issuer = match call.param("issuer_ref") {
            "" => {
                let is_open = config.allowed_issuers.is_empty()
                    || config.allowed_issuers.iter().any(|name| name == "*");
                if !is_open && !allows_issuer(ctx, &config.allowed_issuers, &role.issuer_ref)? {
                    let text =
                        "the issuer of this directory is not among allowed_issuers of config/acme";
                    return Err(Refusal::Invalid(text.to_owned()));
                }
                role.issuer_ref.clone()
            }
            chosen => {
                if !allows_issuer(ctx, &config.allowed_issuers, chosen)? {
                    return Err(Refusal::NotFound);
                }
                chosen.to_owned()
            }
        };
        let path = directory_path(call);
        Ok(Self {
            url: format!("{}/{path}", cluster.trim_end_matches('/')),
            config,
            path,
            role,
            issuer,
        })
    }

    fn at(&self, resource: &str) -> String {
        format!("{}/{resource}", self.url)
    }

    fn shown(&self) -> Json {
        json!({
            "newNonce": self.at("new-nonce"),
            "newAccount": self.at("new-account"),
            "newOrder": self.at("new-order"),
            "revokeCert": self.at("revoke-cert"),
            "meta": { "externalAccountRequired": self.config.eab_policy != "not-required" },
        })
    }
}

fn allows_issuer(ctx: &mut Context<'_>, allowed: &[String], chosen: &str) -> Result<bool, Refusal> {
    let authority = catalog::load(ctx)?;
    let Some(issuer) = authority.issuer(ctx, chosen)? else {
        return Ok(false);
    };
    Ok(allowed.iter().any(|other| match other.as_str() {
        "*" => true,
        "" | "default" => issuer.id == authority.default_issuer,
        other => other == issuer.id || other == issuer.name,
    }))
}

/// A response with a JSON document.
fn document(value: &Json) -> Reply {
    Reply::text("application/json", value.to_string())
}

/// Answers every request to a directory. Errors have the form that ACME requires.
fn answer(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let directory = Directory::open(ctx, call)?;
    let done = if call.operation == holdfast_contract::Operation::Read {
        get(&directory, call.param("path"))
    } else {
        post(ctx, &directory, call)
    };
    let mut reply = match done {
        Ok(reply) => reply,
        Err(failure) => failure.reply(ctx)?,
    };
    reply.headers.push(("replay-nonce".into(), jws::new_nonce(ctx)));
    let index = format!("<{}>;rel=\"index\"", directory.at("directory"));
    match reply.headers.iter_mut().find(|(name, _)| *name == "link") {
        Some((_, links)) => *links = format!("{links}, {index}"),
        None => reply.headers.push(("link".into(), index)),
    }
    Ok(reply)
}

fn get(directory: &Directory, path: &str) -> Result<Reply, Failure> {
    match path {
        "directory" => Ok(document(&directory.shown())),
        "new-nonce" => Ok(Reply::none()),
        _ => Err(Problem::new(405, "malformed", "this resource requires POST").into()),
    }
}

fn post(ctx: &mut Context<'_>, directory: &Directory, call: &Call) -> Result<Reply, Failure> {
    let message = jws::Message::open(ctx, directory, call)?;
    let parts: Vec<&str> = call.param("path").split('/').collect();
    if let ["new-account"] = parts[..] {
        return account::create(ctx, directory, &message);
    }
    if let ["revoke-cert"] = parts[..] {
        return order::revoke(ctx, directory, &message);
    }
    let account = account::of(ctx, directory, &message)?;
    match parts[..] {
        ["new-order"] => order::create(ctx, directory, &account, &message),
        ["orders"] => order::list(ctx, directory, &account),
        ["order", id] => order::show(ctx, directory, &account, id),
        ["order", id, "finalize"] => order::finalize(ctx, directory, &account, id, &message),
        ["order", id, "cert"] => order::certificate(ctx, &account, id),
        ["authorization", id] => order::authorization(ctx, directory, &account, id, &message),
        ["challenge", id, kind] => challenge::answer(ctx, directory, &account, id, kind),
        ["account", id] if id == account.id => account::change(ctx, directory, &account, &message),
        _ => Err(Problem::new(404, "malformed", "no such resource").into()),
    }
}
