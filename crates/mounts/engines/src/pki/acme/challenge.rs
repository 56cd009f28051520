//! Challenges: how a client proves that it controls a name.
//!
//! The check runs while the client waits. Errors do not tell what the other host answered, so that clients cannot explore
//! the network through this server.

use super::account::Account;
use super::config::{Config, resolver};
use super::order::{self, Authorization, Status, split};
use super::problem::{Failure, Problem};
use super::{Directory, document};
use data_encoding::BASE64URL_NOPAD;
use holdfast_connectors::{acme, dns};
use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Reply, Work};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;

/// Time limit of one attempt.
const ATTEMPT_TIME: Duration = Duration::from_secs(5);

/// Whether a host answers a challenge with the expected text.
#[derive(Clone, PartialEq)]
struct Check {
    /// `http-01`, `dns-01` or `tls-alpn-01`.
    kind: String,
    /// The URL or domain.
    target: String,
    expected: String,
    config: Arc<Config>,
}

impl Lookup for Check {
    type Answer = bool;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<bool, LookupError>> {
        Box::pin(async {
            let resolver = resolver(&self.config.dns_resolver);
            if self.kind == "dns-01" {
                let found = dns::texts(&self.target, resolver, ATTEMPT_TIME).await;
                return Ok(found.is_ok_and(|texts| texts.contains(&self.expected)));
            }
            let is_allowed = |address| self.config.allows_challenge_at(address);
            if self.kind == "tls-alpn-01" {
                let found =
                    acme::alpn_digest((&self.target, 443), resolver, is_allowed, ATTEMPT_TIME)
                        .await;
                return Ok(found.is_some_and(|digest| digest == Sha256::digest(&self.expected)[..]));
            }
            let page = acme::page(&self.target, resolver, is_allowed, ATTEMPT_TIME).await;
            Ok(page.is_some_and(|page| page.trim_ascii_end() == self.expected.as_bytes()))
        })
    }
}

/// The types of challenges for a name.
const fn kinds(authorization: &Authorization, is_ip: bool) -> &'static [&'static str] {
    if authorization.wildcard {
        &["dns-01"]
    } else if is_ip {
        &["http-01"]
    } else {
        &["http-01", "dns-01", "tls-alpn-01"]
    }
}

fn one(directory: &Directory, id: &str, kind: &str, authorization: &Authorization) -> Json {
    let tried = authorization.challenge == kind;
    let status = if tried { authorization.status } else { Status::Pending };
    let mut shown = json!({
        "type": kind,
        "url": directory.at(&format!("challenge/{id}/{kind}")),
        "status": status.name(),
        "token": authorization.token,
    });
    if tried && !authorization.error.is_empty() {
        shown["error"] = json!({
            "type": "urn:ietf:params:acme:error:incorrectResponse",
            "detail": authorization.error,
            "status": 403,
        });
    }
    shown
}

/// The challenges of an authorization.
pub(super) fn shown(directory: &Directory, id: &str, authorization: &Authorization) -> Vec<Json> {
    let kinds = kinds(authorization, authorization.kind == "ip").iter();
    kinds.map(|kind| one(directory, id, kind, authorization)).collect()
}

/// Checks the answer to a challenge.
pub(super) fn answer(
    ctx: &mut Context<'_>,
    directory: &Directory,
    account: &Account,
    id: &str,
    kind: &str,
) -> Result<Reply, Failure> {
    let missing = || Problem::new(404, "malformed", "the challenge does not exist");
    let (order, at) = split(id).ok_or_else(missing)?;
    let mut order = order::load(ctx, account, order)?;
    let found = order.authorizations.get_mut(at).ok_or_else(missing)?;
    if !kinds(found, found.kind == "ip").contains(&kind) {
        return Err(missing().into());
    }
    if found.status == Status::Pending {
        let key = format!("{}.{}", found.token, account.thumbprint);
        let host = if found.value.contains(':') {
            format!("[{}]", found.value)
        } else {
            found.value.clone()
        };
        let (target, expected) = if kind == "dns-01" {
            let hash = BASE64URL_NOPAD.encode(&Sha256::digest(&key));
            (format!("_acme-challenge.{}", found.value), hash)
        } else if kind == "tls-alpn-01" {
            (host, key)
        } else {
            let path = format!(".well-known/acme-challenge/{}", found.token);
            (format!("http://{host}/{path}"), key)
        };
        let check = Check {
            kind: kind.to_owned(),
            target,
            expected,
            config: Arc::clone(&directory.config),
        };
        let valid = *ctx.lookup(&check)?;
        kind.clone_into(&mut found.challenge);
        if valid {
            found.status = Status::Valid;
        } else {
            found.status = Status::Invalid;
            "the expected text was not found".clone_into(&mut found.error);
            if kind != "dns-01" {
                found.error += "; a loopback address is tried only if challenge_permitted_ip_ranges in config/acme contains it";
            }
        }
        order::store(ctx, &order)?;
    }
    let mut reply = document(&one(directory, id, kind, &order.authorizations[at]));
    let up = directory.at(&format!("authorization/{id}"));
    reply.headers.push(("link".into(), format!("<{up}>;rel=\"up\"")));
    Ok(reply)
}
