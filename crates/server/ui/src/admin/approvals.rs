//! Control groups: approving requests of others, and carrying out one's own once they are approved.

use super::calls::{look_up, optional, or_gone, text, time};
use crate::api::{Ask, Client, Failure, names};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::{Action, Editor, Facts, Input, List, Note, Page, Row, correctable, done, url};
use crate::reply::Reply;
use crate::text::{elements, plain};
use askama::Template;
use holdfast_sanitize::one_line;
use http::StatusCode;
use serde_json::{Value as Json, json};

const PAGE: &str = "/ui/admin/approvals";
pub(crate) const REQUESTS: &str = "sys/control-group/request";

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    match (rest, browser.query.get("accessor")) {
        ("", "") => list(browser, client).await,
        ("", accessor) => show(browser, client, accessor).await,
        ("result", _) if browser.is_post => match correctable(fetch(browser).await)? {
            Ok(reply) => Ok(reply),
            Err(failure) => {
                let form = &browser.form;
                let sent = json!({
                    "token": form.get("token"),
                    "accessor": form.get("accessor"),
                    "creation_path": form.get("path"),
                });
                Ok(waiting(browser, &sent, &failure.text()))
            }
        },
        ("result", _) => done(PAGE, ""),
        _ => Err(Failure::no_page()),
    }
}

pub(crate) fn address(accessor: &str) -> String {
    url(PAGE, &[("accessor", accessor)])
}

/// The button with which the requester continues. The wrapping token works only with the session's token.
#[derive(Template)]
#[template(path = "admin/held.html")]
struct Held<'a> {
    form_token: String,
    token: &'a str,
    accessor: &'a str,
    path: &'a str,
}

/// The page for any request that a control group holds.
pub(crate) fn held(browser: &Browser<'_>, wrap_info: &Json) -> Reply {
    waiting(browser, wrap_info, "")
}

fn waiting(browser: &Browser<'_>, wrap_info: &Json, error: &str) -> Reply {
    const TITLE: &str = "This needs approval";
    let held = Held {
        form_token: browser.form_token(),
        token: text(&wrap_info["token"]),
        accessor: text(&wrap_info["accessor"]),
        path: text(&wrap_info["creation_path"]),
    };
    let link = format!("{}{}", browser.origin(), address(held.accessor));
    let facts = Facts::new("")
        .text("Path", held.path)
        .copy("Link for approvers", &link)
        .link("Status", "See who has approved, or withdraw", &address(held.accessor))
        .secret("Wrapping token", if browser.is_post { held.token } else { "" });
    let page = Page::new(TITLE)
        .under("Approvals", PAGE)
        .intro("The request was not carried out yet. Approvers find it on their page “Approvals”.")
        .with_if(!error.is_empty(), &Note::new("warn", error))
        .with(&facts)
        .with(&held);
    browser.page_with(StatusCode::OK, TITLE, Tab::Admin, &page)
}

/// Carries out the request of the form's wrapping token, and shows its response.
async fn fetch(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let token = browser.form.trimmed("token");
    // The API would unwrap the session's token.
    if token.is_empty() {
        return Err(Failure::field("token", "is required"));
    }
    let body = json!({ "token": token });
    let answer = browser.at_home()?.write("sys/wrapping/unwrap", body).await?;
    let has_content = ["data", "auth", "warnings"].iter().any(|part| !answer[*part].is_null());
    Page::new("Result")
        .under("Approvals", PAGE)
        .with(&Note::new(
            "good",
            "The request was carried out. To repeat it, you need a new approval.",
        ))
        .with_if(has_content, &Facts::response("", &answer))
        .show(browser)
}

async fn list(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let mut failure = None;
    if browser.action() == "fetch" {
        match correctable(fetch(browser).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let mut list = List::new("Waiting for you", "No request waits for your approval.");
    // The API lists the oldest requests, in their order, and warns if there are more.
    let answer = match client.send(Ask::new("LIST", REQUESTS)).await {
        Err(failure) if failure.is_missing() => Json::Null,
        Err(failure) if failure.is_denied() => {
            list = list.denied("list", REQUESTS);
            Json::Null
        }
        listed => listed?,
    };
    let form = Editor::new(browser, "fetch", "Carry out")
        .title("Your own request")
        .intro("Once it is approved, make the same request again, or enter its wrapping token here. Both work only in the session that made it.")
        .input(Input::text("token", "Wrapping token").secret().required())
        .failed(failure.as_ref());
    Page::new("Approvals")
        .intro("Requests that wait because a policy has a control group for their path.")
        .with_warnings(&answer)
        .with(&list.rows(rows(&answer["data"])))
        .beside_if(true, &form)
        .show(browser)
}

/// The requests in `data` of a list.
pub(crate) fn rows(data: &Json) -> Vec<Row> {
    let row = |accessor: String| {
        let request = &data["key_info"][&accessor];
        Row::new(&format!("{}: {}", requester(request), title(request)), &address(&accessor))
            .note(text(&request["request_summary"]))
            .when("asked", time(&request["creation_time"]))
    };
    names(data).into_iter().map(row).collect()
}

/// The requester chooses the path, and can influence the names.
fn title(request: &Json) -> String {
    let (operation, path) = (&request["request_operation"], &request["request_path"]);
    one_line(&format!("{} {}", text(operation), text(path)))
}

fn requester(request: &Json) -> String {
    one_line(text(&request["requester_name"]))
}

async fn show(browser: &Browser<'_>, client: Client<'_>, accessor: &str) -> Result<Reply, Failure> {
    // A request belongs to the namespace of the requester's token, not to that of its path.
    let home = browser.at_home()?;
    let here = optional(look_up(client, REQUESTS, "accessor", accessor).await)?;
    let (client, request) = match here {
        Some(request) => (client, request),
        None => {
            let gone = "This request was carried out or rejected, or has expired.";
            (home, or_gone(look_up(home, REQUESTS, "accessor", accessor).await, gone)?)
        }
    };
    let body = json!({ "accessor": accessor });
    match browser.action() {
        "approve" => {
            client.write("sys/control-group/authorize", body).await?;
            return done(PAGE, "approved");
        }
        "reject" => {
            client.write("sys/control-group/reject", body).await?;
            return done(PAGE, "rejected");
        }
        _ => {}
    }
    let own = optional(home.read("auth/token/lookup-self").await)?.unwrap_or_default();
    let entity = &own["entity_id"];
    let approvers = elements(&request["authorizations"]).iter();
    let has_approved = approvers.clone().any(|one| one["entity_id"] == *entity);
    let approvers: Vec<String> =
        approvers.map(|one| one_line(text(&one["approver_name"]))).collect();
    let is_own = request["request_entity"]["id"] == *entity;
    let is_approved = request["approved"] == true;
    // A token without an entity, such as a root token, is in no group.
    let approves = !is_own && !has_approved && !is_approved && *entity != "";
    let facts = Facts::new("")
        .text("Requested by", &requester(&request))
        .text("With the token", &one_line(text(&request["requested_by"])))
        .text("Parameters", text(&request["request_summary"]))
        .when("Asked", time(&request["creation_time"]))
        .when("Expires", time(&request["expire_time"]))
        .text("Approved by", &approvers.join("\n"))
        .text("Still needs", &plain(&request["missing"]));
    let ready = "Approved. To carry it out, return to the page that made the request, or make the same request again.";
    let reject = if is_own { "Withdraw the request" } else { "Reject" };
    Page::new(&title(&request))
        .under("Approvals", PAGE)
        .tag(if is_approved { "approved" } else { "waiting" })
        .with_if(is_own && is_approved, &Note::new("good", ready))
        .with(&facts)
        .with_if(
            approves,
            &Editor::new(browser, "approve", "Approve").intro(
                "With all approvals, the requester can carry out exactly this request, once.",
            ),
        )
        .with(&Action::new(browser, "reject", reject))
        .show(browser)
}
