//! What expires next: leases, certificates, secrets, and the credentials of machines.

use super::{certificates, machine_credentials, secret_ages};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::{Rights, url};
use crate::reply::{Reply, redirect};
use crate::text::{When, members_of, plain};
use askama::Template;
use futures::future::join_all;
use serde_json::{Value as Json, json};

/// Maximum number of leases, of secrets, of credentials, and of certificates per CA on the web UI's expiry page.
pub(super) const EACH_MAX: usize = 100;
/// Maximum number of lease prefixes that the web UI's expiry page lists.
const FOLDERS_MAX: usize = 50;
/// Requests at once.
pub(super) const AT_ONCE: usize = 8;
const LOOKUP: &str = "sys/leases/lookup";
const RENEW: &str = "sys/leases/renew";

pub(super) struct Item {
    pub(super) kind: &'static str,
    pub(super) name: String,
    /// Its own page.
    pub(super) url: String,
    pub(super) detail: String,
    pub(super) expires: Option<When>,
    /// The ID of a lease that can be renewed.
    pub(super) renewable: String,
    /// Why it could not be revoked.
    pub(super) error: String,
}

impl Item {
    pub(super) fn new(
        kind: &'static str,
        name: &str,
        url: String,
        detail: &str,
        expires: Option<When>,
    ) -> Self {
        let (name, detail) = (name.to_owned(), detail.to_owned());
        Self { kind, name, url, detail, expires, renewable: String::new(), error: String::new() }
    }

    /// How urgent it is.
    fn state(&self) -> &'static str {
        const DAY: i64 = 24 * 60 * 60;
        match self.expires.map(When::seconds_left) {
            _ if !self.error.is_empty() => "bad",
            Some(i64::MIN..0) => "bad",
            Some(left) if self.kind == "certificate" && left < 14 * DAY => "warn",
            _ => "",
        }
    }
}

#[derive(Default)]
pub(super) struct Found {
    pub(super) items: Vec<Item>,
    /// Whether a limit has left some out.
    pub(super) more: bool,
    /// What could not be read, and why.
    pub(super) gaps: Vec<String>,
    /// Whether items were left out that expire later than all others of their kind.
    has_later: bool,
}

impl Found {
    /// Drops the latest items beyond the limit. Those without a time are faults, and come first.
    pub(super) fn keep_earliest(&mut self) {
        self.items.sort_by_key(|item| item.expires);
        self.has_later |= self.items.len() > EACH_MAX;
        self.items.truncate(EACH_MAX);
    }

    /// Notes that something is not shown. `needs` are the capabilities for the request that failed.
    pub(super) fn lacks(&mut self, what: &str, needs: &str, path: &str, failure: &Failure) {
        let gap = if failure.is_denied() {
            format!("You may not see {what}. That needs {needs} on {path}.")
        } else {
            format!("Could not read {what}: {}", failure.text())
        };
        if !self.gaps.contains(&gap) {
            self.gaps.push(gap);
        }
    }
}

#[derive(Template)]
#[template(path = "expiring.html")]
struct Expiring {
    items: Vec<Item>,
    more: bool,
    has_later: bool,
    gaps: Vec<String>,
    may_renew: bool,
    form_token: String,
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let client = browser.client()?;
    if browser.is_post {
        if browser.action() != "renew" {
            return Err(Failure::no_page());
        }
        let body = json!({ "lease_id": browser.form.get("lease") });
        client.write(RENEW, body).await?;
        return Ok(redirect("/ui/expiring?done=renewed"));
    }
    let mut found = Found::default();
    let mounts = match client.read("sys/internal/ui/mounts").await {
        Ok(mounts) => mounts,
        // In a namespace, this is the answer to a user who may use no engine.
        Err(failure) if failure.is_denied() => {
            // Fails if the token has expired.
            client.read("sys/internal/ui/types").await?;
            Json::Null
        }
        Err(failure) => return Err(failure),
    };
    let (leases, certificates, secrets, credentials) = futures::join!(
        leases(client, &mounts["secret"]),
        certificates::all(client, &mounts["secret"]),
        Box::pin(secret_ages::all(client, &mounts["secret"])),
        Box::pin(machine_credentials::all(client, &mounts["auth"]))
    );
    for part in [leases, certificates, secrets, credentials] {
        found.has_later |= part.has_later;
        found.items.extend(part.items);
        found.gaps.extend(part.gaps);
        found.more |= part.more;
    }
    let rights = Rights::ask(client, &[RENEW]).await;
    found.items.sort_by_key(|item| (item.expires.is_none(), item.expires));
    let page = Expiring {
        items: found.items,
        more: found.more,
        has_later: found.has_later,
        gaps: found.gaps,
        may_renew: rights.may(RENEW, "update"),
        form_token: browser.form_token(),
    };
    browser.page("Expiring", Tab::Expiring, &page)
}

/// The paths of the engines that have leases.
///
/// As in Vault, the rule `sys/leases/lookup` of the policy `default` is more specific than `*`, so it hides the top of the
/// list even from an administrator. It does not apply to the folders below.
async fn engines_with_leases(client: Client<'_>, mounts: &Json, found: &mut Found) -> Vec<String> {
    let failure = match client.list(&format!("{LOOKUP}/")).await {
        Ok(names) => return names,
        Err(failure) => failure,
    };
    let mut paths = Vec::new();
    if let Ok(counted) = client.read("sys/leases/count").await {
        for part in ["counts", "removed_mounts"] {
            let counts = members_of(&counted[part]);
            paths.extend(counts.map(|(path, _)| path.clone()));
        }
        paths.sort_unstable();
        paths.dedup();
        return paths;
    }
    let (top, needs) = (format!("{LOOKUP}/*"), "list and sudo");
    found.lacks("all leases", needs, &top, &failure);
    for (path, about) in members_of(mounts) {
        let kind = about["type"].as_str().unwrap_or_default();
        if !matches!(kind, "kv" | "cubbyhole" | "identity" | "system" | "transit") {
            paths.push(path.clone());
        }
    }
    paths
}

async fn leases(client: Client<'_>, mounts: &Json) -> Found {
    let mut found = Found::default();
    let mut folders = engines_with_leases(client, mounts, &mut found).await;
    // These are tokens, which have no secret and are not renewed as leases.
    folders.retain(|folder| !folder.starts_with("auth/"));
    let mut ids: Vec<String> = Vec::new();
    let mut at = 0;
    while at < folders.len().min(FOLDERS_MAX) && ids.len() < EACH_MAX {
        let folder = folders[at].clone();
        at += 1;
        let names = match client.list(&format!("{LOOKUP}/{folder}")).await {
            Ok(names) => names,
            Err(failure) => {
                found.lacks("all leases", "list and sudo", &format!("{LOOKUP}/*"), &failure);
                continue;
            }
        };
        for name in names {
            let list = if name.ends_with('/') { &mut folders } else { &mut ids };
            list.push(format!("{folder}{name}"));
        }
    }
    found.more = at < folders.len() || ids.len() > EACH_MAX;
    ids.truncate(EACH_MAX);
    for ids in ids.chunks(AT_ONCE) {
        let leases = join_all(ids.iter().map(|id| lease(client, id))).await;
        for lease in leases {
            match lease {
                Ok(item) => found.items.push(item),
                // It has expired meanwhile.
                Err(failure) if matches!(failure.status, 400 | 404) => {}
                Err(failure) => found.lacks("when leases expire", "update", LOOKUP, &failure),
            }
        }
    }
    found
}

async fn lease(client: Client<'_>, id: &str) -> Result<Item, Failure> {
    let found = client.write(LOOKUP, json!({ "lease_id": id })).await?;
    let found = &found["data"];
    let (path, number) = id.rsplit_once('/').unwrap_or((id, ""));
    let renewable = if found["renewable"] == true { id } else { "" };
    Ok(Item {
        kind: "lease",
        name: path.to_owned(),
        url: url("/ui/admin/leases", &[("id", id)]),
        detail: number.to_owned(),
        expires: found["expire_time"].as_str().and_then(When::parse),
        renewable: renewable.to_owned(),
        error: plain(&found["revoke_error"]),
    })
}
