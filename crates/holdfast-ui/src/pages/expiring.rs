//! What expires next: leases, certificates and secrets with a maximum age.

use super::{ageing, certificates};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::reply::{Reply, redirect};
use crate::text::When;
use askama::Template;
use futures::future::join_all;
use serde_json::json;

/// Maximum number of leases, of secrets, and of certificates per CA on the web UI's expiry page.
pub(super) const EACH_MAX: usize = 100;
/// Maximum number of lease prefixes that the web UI's expiry page lists.
const FOLDERS_MAX: usize = 50;
/// Requests at once.
pub(super) const AT_ONCE: usize = 8;

pub(super) struct Item {
    pub(super) kind: &'static str,
    pub(super) name: String,
    pub(super) detail: String,
    pub(super) expires: Option<When>,
    /// The id of a lease, for its buttons.
    pub(super) lease: String,
    pub(super) renewable: bool,
    /// Why it could not be revoked.
    pub(super) error: String,
}

impl Item {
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

#[derive(Template)]
#[template(path = "expiring.html")]
struct Expiring {
    items: Vec<Item>,
    /// Whether there are more.
    partly: bool,
    /// Whether the user may not see leases.
    leases_hidden: bool,
    form_token: String,
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let client = browser.client()?;
    if browser.is_post {
        return act(browser, client).await;
    }
    let (leases, certificates, secrets) = futures::join!(
        leases(client),
        certificates::all(client),
        ageing::all(client)
    );
    let leases_hidden = leases.as_ref().is_err_and(Failure::is_denied);
    let (mut items, partly) = match leases {
        Err(failure) if !failure.is_denied() => return Err(failure),
        leases => leases.unwrap_or_default(),
    };
    let more = certificates.1 || secrets.1;
    items.extend(certificates.0.into_iter().chain(secrets.0));
    items.sort_by_key(|item| (item.expires.is_none(), item.expires));
    let page = Expiring {
        items,
        partly: partly || more,
        leases_hidden,
        form_token: browser.form_token(),
    };
    browser.page("Expiring", Tab::Expiring, &page)
}

async fn act(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let body = json!({ "lease_id": browser.form.get("lease") });
    let (path, done) = match browser.form.get("do") {
        "renew" => ("sys/leases/renew", "renewed"),
        _ => ("sys/leases/revoke", "revoked"),
    };
    client.write(path, body).await?;
    Ok(redirect(&format!("/ui/expiring?done={done}")))
}

/// The leases, and whether there are more.
async fn leases(client: Client<'_>) -> Result<(Vec<Item>, bool), Failure> {
    let (mut folders, mut ids) = (vec![String::new()], Vec::new());
    let mut at = 0;
    while let Some(folder) = folders.get(at).cloned() {
        at += 1;
        if at > FOLDERS_MAX || ids.len() >= EACH_MAX {
            break;
        }
        for name in client.list(&format!("sys/leases/lookup/{folder}")).await? {
            // These are tokens, which have no secret and are not renewed as leases.
            if folder.is_empty() && name == "auth/" {
                continue;
            }
            let list = if name.ends_with('/') {
                &mut folders
            } else {
                &mut ids
            };
            list.push(format!("{folder}{name}"));
        }
    }
    let more = at < folders.len() || ids.len() > EACH_MAX;
    ids.truncate(EACH_MAX);
    let mut found = Vec::new();
    for ids in ids.chunks(AT_ONCE) {
        let leases = join_all(ids.iter().map(|id| lease(client, id))).await;
        found.extend(leases.into_iter().flatten());
    }
    Ok((found, more))
}

/// `None` if it has ended meanwhile.
async fn lease(client: Client<'_>, id: &str) -> Option<Item> {
    let found = client
        .write("sys/leases/lookup", json!({ "lease_id": id }))
        .await
        .ok()?;
    let found = &found["data"];
    let (path, number) = id.rsplit_once('/').unwrap_or((id, ""));
    Some(Item {
        kind: "lease",
        name: path.to_owned(),
        detail: number.to_owned(),
        expires: found["expire_time"].as_str().and_then(When::parse),
        renewable: found["renewable"] == true,
        error: found["revoke_error"]
            .as_str()
            .unwrap_or_default()
            .to_owned(),
        lease: id.to_owned(),
    })
}
