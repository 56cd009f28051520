//! The Raft members: invitations, promotion, removal and leadership.

use super::calls::time;
use super::fields::{self, Field, field};
use super::state::{allowed, may_sudo, require_root_namespace, with_failure};
use crate::api::{Ask, Client, Failure};
use crate::browser::Browser;
use crate::kit::{Command, Editor, Facts, List, Note, Page, Rights, Row};
use crate::kit::{confirmed, correctable, done, generated, url};
use crate::pages::cluster::problem;
use crate::reply::{Reply, of_type};
use crate::text::{elements, plain};
use http::HeaderValue;
use http::header::CONTENT_DISPOSITION;
use serde_json::{Value as Json, json};

const HOME: &str = "/ui/admin/members";
const STATUS: &str = "sys/ha-status";
const CA: &str = "sys/cluster/authority";
const INVITE: &str = "sys/cluster/invite";
const STEP_DOWN: &str = "sys/step-down";
const PROMOTE: &str = "sys/storage/raft/promote";
const DEMOTE: &str = "sys/storage/raft/demote";
const REMOVE: &str = "sys/storage/raft/remove-peer";
const AUTOPILOT: &str = "sys/storage/raft/autopilot/configuration";

const TTL: Field = field("ttl", "TTL of the invitation").value("1h");
const TLS_NAMES: Field = field("tls_names", "Further names in the node's certificate")
    .help("DNS names and IP addresses, such as a load balancer's, separated by commas.")
    .folded();
static INVITATION: &[Field] =
    &[TTL, field("standby", "Join as a permanent non-voter").check(), TLS_NAMES];
static REPLACEMENT: &[Field] = &[TTL, TLS_NAMES];

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    require_root_namespace(client)?;
    let node = match (rest, browser.query.get("node")) {
        ("", "") => None,
        ("", id) => Some(id.parse::<u64>().map_err(|_| Failure::no_page())?),
        _ => return Err(Failure::no_page()),
    };
    let mut failure = None;
    if browser.is_post {
        match correctable(act(browser, client, node).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let paths = [INVITE, STEP_DOWN, PROMOTE, DEMOTE, REMOVE, AUTOPILOT];
    let rights = Rights::ask(client, &paths).await;
    let status = client.send(Ask::new("GET", STATUS).stale()).await;
    let Some(id) = node else {
        return list(browser, client, allowed(status)?, &rights, failure.as_ref()).await;
    };
    let status = status?;
    let members = elements(&status["data"]["nodes"]);
    let member =
        members.iter().find(|member| member["node_id"] == id).ok_or_else(Failure::no_page)?;
    show(browser, client, member, &rights, failure.as_ref())
}

/// The name that confirms a removal.
fn name(id: u64) -> String {
    format!("node-{id}")
}

async fn act(
    browser: &Browser<'_>,
    client: Client<'_>,
    node: Option<u64>,
) -> Result<Reply, Failure> {
    let server = |id: u64| json!({ "server_id": id.to_string() });
    let (path, body) = match (browser.action(), node) {
        ("download", None) => return download_ca(client).await,
        ("invite", None) => {
            return invite(browser, client, fields::body(browser, INVITATION)).await;
        }
        ("replace", Some(id)) => {
            confirmed(browser, &name(id))?;
            let mut body = fields::body(browser, REPLACEMENT);
            body["replaces"] = id.into();
            return invite(browser, client, body).await;
        }
        ("lead", Some(id)) => (STEP_DOWN, json!({ "node_id": id })),
        ("promote", Some(id)) => (PROMOTE, server(id)),
        ("demote", Some(id)) => (DEMOTE, server(id)),
        ("remove", Some(id)) => {
            confirmed(browser, &name(id))?;
            (REMOVE, server(id))
        }
        _ => return Err(Failure::no_page()),
    };
    client.write(path, body).await?;
    done(HOME, "ok")
}

async fn download_ca(client: Client<'_>) -> Result<Reply, Failure> {
    let pem = plain(&client.read(CA).await?["certificate"]);
    let mut reply = of_type("application/octet-stream", pem);
    let saved = HeaderValue::from_static("attachment; filename=\"ca.pem\"");
    reply.headers_mut().insert(CONTENT_DISPOSITION, saved);
    Ok(reply)
}

async fn invite(browser: &Browser<'_>, client: Client<'_>, body: Json) -> Result<Reply, Failure> {
    let next = match body["replaces"].as_u64() {
        Some(id) => format!(
            "Autopilot removes node {id} once the new node has caught up. If the cluster needs node {id} for its quorum, keep it running until then."
        ),
        None if body["standby"].is_null() => {
            "Autopilot promotes the new node to a voter once it has caught up.".to_owned()
        }
        None => "The new node stays a non-voter.".to_owned(),
    };
    let made = client.write(INVITE, body).await?;
    // The leader is unsealed if any node is. Without its address, the node of this page does.
    let leader = client.send(Ask::new("GET", "sys/leader")).await;
    let mut address = plain(&leader.unwrap_or_default()["leader_address"]);
    if address.is_empty() {
        address = browser.origin();
    }
    let join = address.strip_prefix("https://").unwrap_or(&address);
    let token = plain(&made["data"]["token"]);
    let command = format!("sudo -u holdfast holdfast server --join {join} --token {token}");
    let facts = Facts::new("")
        .secret("Token", &token)
        .secret("Command", &command)
        .when("Expires", time(&made["data"]["expire_time"]));
    let intro = format!(
        "It works once and is not shown again. Store the token in the new machine's --token-file, or run the command there. \
         When the node has joined, key holders unseal it. {next}"
    );
    Page::new("Invitation")
        .under("Members", HOME)
        .intro(&intro)
        .button_if(true, "Done", HOME)
        .with(&facts)
        .show(browser)
}

fn role(member: &Json) -> &'static str {
    match (member["active_node"] == true, member["voter"] == true) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "non-voter",
    }
}

fn state(member: &Json) -> (&'static str, &str) {
    problem(member).unwrap_or(("good", "unsealed"))
}

fn row(member: &Json) -> Row {
    let id = plain(&member["node_id"]);
    let (tone, text) = state(member);
    let is_leader = member["active_node"] == true;
    Row::new(&format!("Node {id}"), &url(HOME, &[("node", id.as_str())]))
        .note(&plain(&member["api_address"]))
        .tag("", &plain(&member["region"]))
        .tag(if is_leader { "accent" } else { "" }, role(member))
        .tag(tone, text)
}

async fn list(
    browser: &Browser<'_>,
    client: Client<'_>,
    status: Option<Json>,
    rights: &Rights,
    failure: Option<&Failure>,
) -> Result<Reply, Failure> {
    // A cluster with a static member list has no CA of its own, and says so here.
    let ca = client.send(Ask::new("GET", CA).stale()).await;
    let members = List::new("", "There are no members.");
    let members = match &status {
        Some(status) => members.rows(elements(&status["data"]["nodes"]).iter().map(row)),
        None => members.denied("read", STATUS),
    };
    let page = Page::new("Members")
        .intro("Use three or five voters. An even number tolerates no more failures than one voter less.")
        .button_if(true, "Health", "/ui/cluster")
        .button_if(may_sudo(rights, AUTOPILOT, "read"), "Autopilot", &generated(AUTOPILOT));
    let page = with_failure(page, browser, failure, &["invite"]).with(&members);
    let may_invite = may_sudo(rights, INVITE, "update");
    if let Err(missing) = ca {
        let text = format!("No node can be invited: {}", missing.text());
        return page.with_if(may_invite, &Note::new("warn", &text)).show(browser);
    }
    let invite = Editor::new(browser, "invite", "Create an invitation").title("Add a node");
    let invite = fields::add(invite, client, INVITE, INVITATION)
        .command(&Command::new("", "cluster invite"))
        .failed(failure);
    let download = Editor::new(browser, "download", "Download ca.pem")
        .title("Cluster CA")
        .intro("Clients verify the nodes with this certificate.");
    page.with_if(may_invite, &invite).with(&download).show(browser)
}

fn show(
    browser: &Browser<'_>,
    client: Client<'_>,
    member: &Json,
    rights: &Rights,
    failure: Option<&Failure>,
) -> Result<Reply, Failure> {
    let id = member["node_id"].as_u64().unwrap_or_default();
    let may = |path: &str| may_sudo(rights, path, "update");
    let command = |words: &'static str| Command::new("", words).arg(&id.to_string());
    let facts = Facts::new("")
        .text("State", state(member).1)
        .text("API address", &plain(&member["api_address"]))
        .text("Peer address", &plain(&member["cluster_address"]))
        .text("Region", &plain(&member["region"]))
        .text("Version", &plain(&member["version"]));
    let lead = Editor::new(browser, "lead", "Make it the leader")
        .title("Transfer leadership")
        .intro("Writes wait briefly. With a home region, leadership later returns there.")
        .command(&command("operator step-down --to"));
    let promote = Editor::new(browser, "promote", "Promote")
        .title("Promote to a voter")
        .command(&command("operator members promote"));
    let demote = Editor::new(browser, "demote", "Demote")
        .title("Demote to a non-voter")
        .intro("It still has all data and serves requests, but no longer counts toward the quorum.")
        .closed()
        .command(&command("operator members demote"));
    let replace = Editor::new(browser, "replace", "Create an invitation")
        .title("Replace the node")
        .intro("Invites a new node. Autopilot removes this one permanently when the new one has caught up.")
        .closed();
    let replace = fields::add(replace, client, INVITE, REPLACEMENT)
        .confirm(&name(id))
        .command(&command("operator members replace"))
        .failed(failure);
    let remove = Editor::new(browser, "remove", "Remove")
        .title("Remove the node")
        .intro("Its certificate is refused at once, and its ID is never reused.")
        .closed()
        .confirm(&name(id))
        .command(&command("operator members remove"))
        .failed(failure);
    let role = role(member);
    let page = Page::new(&format!("Node {id}")).under("Members", HOME).tag(role);
    with_failure(page, browser, failure, &["replace", "remove"])
        .with(&facts)
        .with_if(role == "voter" && may(STEP_DOWN), &lead)
        .with_if(role == "non-voter" && may(PROMOTE), &promote)
        .with_if(role != "non-voter" && may(DEMOTE), &demote)
        .with_if(may(INVITE), &replace)
        .with_if(may(REMOVE), &remove)
        .show(browser)
}
