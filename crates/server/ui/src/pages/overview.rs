//! The first page after signing in: what there is, and what needs attention.

use super::cluster::{self, Cluster};
use crate::admin::{approvals, checklist};
use crate::api::{Ask, Client, Failure, encoded};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::{Html, List, Rights, Row};
use crate::reply::Reply;
use crate::secrets::applications;
use crate::text::{When, members_of};
use askama::Template;
use serde_json::Value as Json;

const FIRST_STORE: &str = "sys/mounts/secret";
const POLICIES: &str = "sys/policies/acl/";
const NEW_POLICY: &str = "sys/policies/acl/NAME";
const CHECKLIST: &str = "sys/ha-status";

struct Store {
    path: String,
    url: String,
    description: String,
}

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    name: &'a str,
    stores: Vec<Store>,
    may_mount: bool,
    /// The folders of applications, and whether there are more.
    applications: (Vec<String>, bool),
    may_create_application: bool,
    /// Lists of what needs the user's attention.
    attention: Vec<Html>,
    /// The role for which the user's own request waits.
    requested: Option<&'a str>,
    cluster: Option<Cluster>,
    policies: Vec<String>,
    /// When the session ends. `None` for tokens that do not expire.
    ends: Option<When>,
    is_root: bool,
    by_login: bool,
    /// What waits for key holders.
    waiting: usize,
    leases: Option<u64>,
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let (client, home) = (browser.client()?, browser.at_home()?);
    let (rights, mounts, own, cluster, holders, leases) = futures::join!(
        Rights::ask(client, &[FIRST_STORE, POLICIES, NEW_POLICY, CHECKLIST]),
        client.read("sys/internal/ui/mounts"),
        home.read("auth/token/lookup-self"),
        cluster::load(client),
        client.send(Ask::new("GET", "sys/ceremonies")),
        client.read("sys/leases/count")
    );
    let mounts = mounts?;
    if mounts["secret"].as_object().is_none_or(serde_json::Map::is_empty) {
        // Without any mount, the token may have ended.
        own.as_ref().map_err(|failure| Failure {
            status: failure.status,
            ..Failure::invalid("permission denied")
        })?;
    }
    let own = own.unwrap_or_default();
    let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
    let stores = members_of(&mounts["secret"]).filter(|(_, mount)| mount["type"] == "kv").map(
        |(path, mount)| Store {
            path: path.trim_end_matches('/').to_owned(),
            url: format!("/ui/secrets/{}", encoded(path)),
            description: text(&mount["description"]),
        },
    );
    let policies = [&own["policies"], &own["identity_policies"]];
    let policies: Vec<String> =
        policies.into_iter().filter_map(Json::as_array).flatten().map(text).collect();
    let page = Overview {
        name: browser.session.as_ref().map_or("", |session| &session.name),
        stores: stores.collect(),
        may_mount: rights.may_write(FIRST_STORE),
        applications: applications(client, rights.may(POLICIES, "list")).await?,
        may_create_application: rights.may_write(NEW_POLICY),
        attention: Box::pin(attention(client, rights.may(CHECKLIST, "read"))).await,
        requested: browser
            .session
            .as_ref()
            .and_then(|session| Some(&*session.requested.as_ref()?.role)),
        cluster: cluster.ok(),
        is_root: policies.iter().any(|policy| policy == "root"),
        policies,
        ends: own["expire_time"].as_str().and_then(When::parse),
        by_login: browser.session.as_ref().is_some_and(|session| session.by_login),
        waiting: holders
            .ok()
            .and_then(|state| state["pending"].as_array().map(Vec::len))
            .unwrap_or_default(),
        leases: leases.ok().and_then(|leases| leases["lease_count"].as_u64()),
    };
    browser.page("Overview", Tab::Overview, &page)
}

/// The requests that the user can approve, and the serious findings of the checklist.
async fn attention(client: Client<'_>, sees_cluster: bool) -> Vec<Html> {
    let waiting = match client.listing(Ask::new("LIST", approvals::REQUESTS)).await {
        Ok(listed) => approvals::rows(&listed),
        Err(failure) if failure.is_denied() => Vec::new(),
        Err(failure) => vec![
            Row::new("The requests could not be listed", "/ui/admin/approvals")
                .note(&failure.text()),
        ],
    };
    let mut findings = Vec::new();
    if sees_cluster && client.namespace.is_empty() {
        findings = checklist::serious_findings(client).await;
    }
    if !findings.is_empty() {
        findings.push(Row::new("See the reasons and remedies", "/ui/admin/checklist"));
    }
    let lists = [("Waiting for your approval", waiting), ("Not ready for production", findings)];
    let lists = lists.into_iter().filter(|(_, rows)| !rows.is_empty());
    lists.map(|(title, rows)| Html::of(&List::new(title, "").rows(rows))).collect()
}
