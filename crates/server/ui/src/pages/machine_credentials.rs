//! The credentials that somebody has given to a machine: long-lived tokens and the secret IDs of AppRoles.

use super::expiring::{Found, Item};
use crate::admin::calls::details;
use crate::admin::tokens;
use crate::api::{Client, Failure};
use crate::kit::{Rights, generated};
use crate::text::{When, members_of, plain};
use serde_json::Value as Json;

/// Maximum number of tokens, and of AppRoles and their secret IDs, that the web UI's expiry page examines.
const EXAMINED_MAX: usize = 2_000;
/// Minimum TTL of a listed credential. Clients renew or rotate shorter-lived ones automatically.
const TTL_MIN_S: u64 = 24 * 3600;
const ACCESSORS: &str = "auth/token/accessors/";

pub(super) async fn all(client: Client<'_>, auth_mounts: &Json) -> Found {
    let mut found = Found::default();
    // Most users have none of these to look after, and need no warning.
    if Rights::ask(client, &[ACCESSORS]).await.may(ACCESSORS, "list")
        && let Err(failure) = add_tokens(client, &mut found).await
    {
        found.lacks("tokens", "list and sudo", ACCESSORS, &failure);
    }
    let mut left = EXAMINED_MAX;
    for (mount, _) in members_of(auth_mounts).filter(|(_, about)| about["type"] == "approle") {
        let roles = format!("auth/{mount}role/");
        if let Err(failure) = add_secret_ids(client, &roles, &mut left, &mut found).await {
            found.lacks("secret IDs", "list", &format!("{roles}*"), &failure);
        }
    }
    found.keep_earliest();
    found
}

/// Looks up at most `left` of the accessors. One that has expired meanwhile has no details.
async fn look_up(
    client: Client<'_>,
    (path, field): (&str, &str),
    mut accessors: Vec<String>,
    left: &mut usize,
    found: &mut Found,
) -> Result<Vec<Json>, Failure> {
    found.more |= accessors.len() > *left;
    accessors.truncate(*left);
    *left -= accessors.len();
    if !accessors.is_empty() && !Rights::ask(client, &[path]).await.may(path, "update") {
        found.gaps.push(format!(
            "You may not see when some credentials expire. That needs update on {path}."
        ));
        return Ok(Vec::new());
    }
    details(client, path, Some(field), &accessors).await
}

fn expiry(credential: &Json, ttl: &str, time: &str) -> Option<When> {
    credential[time]
        .as_str()
        .and_then(When::parse)
        .filter(|_| credential[ttl].as_u64() >= Some(TTL_MIN_S))
}

async fn add_tokens(client: Client<'_>, found: &mut Found) -> Result<(), Failure> {
    let (accessors, mut left) = (client.list(ACCESSORS).await?, EXAMINED_MAX);
    for token in
        look_up(client, ("auth/token/lookup-accessor", "accessor"), accessors, &mut left, found)
            .await?
    {
        // The holder of a login's token logs in again.
        let expires = expiry(&token, "creation_ttl", "expire_time")
            .filter(|_| plain(&token["path"]).starts_with("auth/token/"));
        if expires.is_some() {
            let (url, policies) = (
                tokens::address(&plain(&token["accessor"])),
                plain(&token["policies"]).replace('\n', ", "),
            );
            found.items.push(Item::new(
                "token",
                &plain(&token["display_name"]),
                url,
                &policies,
                expires,
            ));
        }
    }
    Ok(())
}

async fn add_secret_ids(
    client: Client<'_>,
    roles: &str,
    left: &mut usize,
    found: &mut Found,
) -> Result<(), Failure> {
    for role in client.list(roles).await? {
        let Some(rest) = left.checked_sub(1) else {
            found.more = true;
            break;
        };
        *left = rest;
        let role = format!("{roles}{role}");
        let (accessors, lookup) = (
            client.list(&format!("{role}/secret-id")).await?,
            format!("{role}/secret-id-accessor/lookup"),
        );
        for id in look_up(client, (&lookup, "secret_id_accessor"), accessors, left, found).await? {
            if let expires @ Some(_) = expiry(&id, "secret_id_ttl", "expiration_time") {
                found.items.push(Item::new(
                    "secret ID",
                    &role,
                    generated(&role),
                    &plain(&id["secret_id_accessor"]),
                    expires,
                ));
            }
        }
    }
    Ok(())
}
