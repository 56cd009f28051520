//! Who did what: searches the audit files of all nodes.

use crate::api::{Ask, Client, Failure, grants};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::reply::Reply;
use crate::text::{When, elements, plain};
use askama::Template;
use holdfast_team::{Among, find_entity};
use http::StatusCode;
use serde_json::Value as Json;
use url::form_urlencoded;

const ROUTE: &str = "sys/audit-search";
const OPERATIONS: [&str; 6] = ["read", "list", "scan", "update", "patch", "delete"];
const TIMES: [(&str, &str); 4] =
    [("", "any time"), ("1h", "last hour"), ("24h", "last day"), ("168h", "last 7 days")];
/// The fields of the form, with the names that they have in the API.
const FILTERS: [&str; 8] =
    ["path", "operation", "since", "errors", "entity_id", "accessor", "request_id", "until"];

struct Record {
    when: Option<When>,
    /// The exact time.
    time: String,
    node: u64,
    request_id: String,
    operation: String,
    path: String,
    caller: String,
    /// All requests of the same caller.
    caller_url: String,
    address: String,
    error: String,
}

#[derive(Template)]
#[template(path = "audit.html")]
struct Audit<'a> {
    path: &'a str,
    operation: &'a str,
    operations: &'a [&'static str],
    since: &'a str,
    times: &'a [(&'static str, &'static str)],
    errors: bool,
    entity_id: &'a str,
    accessor: &'a str,
    request_id: &'a str,
    records: Vec<Record>,
    /// What can be missing, and why.
    gaps: Vec<String>,
    notes: Vec<String>,
    /// The page with older records, if a limit left them out.
    older: String,
    error: String,
}

impl Audit<'_> {
    fn asks_for_one(&self) -> bool {
        let rare = [self.entity_id, self.accessor, self.request_id];
        rare.iter().any(|filter| !filter.is_empty())
    }
}

/// Whether the user can search the audit log, which is only in the root namespace.
pub(super) async fn is_allowed(client: Client<'_>) -> bool {
    let granted = client.capabilities(&[ROUTE]).await;
    client.namespace.is_empty() && granted.iter().all(|granted| grants(granted, &["sudo"]))
}

/// The form uses GET, so that a result can be passed on as a link. Accessors in it cannot be used to log in.
pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let client = browser.client()?;
    let query = &browser.query;
    let given: Vec<(&str, &str)> = FILTERS
        .map(|name| (name, query.trimmed(name)))
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .collect();
    let mut page = Audit {
        path: query.trimmed("path"),
        operation: query.trimmed("operation"),
        operations: &OPERATIONS,
        since: query.trimmed("since"),
        times: &TIMES,
        errors: query.has("errors"),
        entity_id: query.trimmed("entity_id"),
        accessor: query.trimmed("accessor"),
        request_id: query.trimmed("request_id"),
        records: Vec::new(),
        gaps: Vec::new(),
        notes: Vec::new(),
        older: String::new(),
        error: String::new(),
    };
    let mut status = StatusCode::OK;
    match search(client, &given).await {
        Ok(answer) => {
            page.notes = elements(&answer["warnings"]).iter().map(plain).collect();
            let data = &answer["data"];
            let list = |name: &str| elements(&data[name]).iter();
            page.records = list("records").map(record).collect();
            page.gaps = list("gaps").map(gap).collect();
            if let Some(time) = data["searched_since"].as_str() {
                let same = given.into_iter().filter(|(name, _)| *name != "until");
                page.older = address(same.chain([("until", time)]));
            }
        }
        Err(failure) if failure.status == 400 => {
            page.error = failure.text();
            status = StatusCode::BAD_REQUEST;
        }
        Err(failure) => return Err(failure),
    }
    Ok(browser.page_with(status, "Audit log", Tab::Audit, &page))
}

async fn search(client: Client<'_>, filters: &[(&str, &str)]) -> Result<Json, Failure> {
    let mut ask = Ask::new("GET", ROUTE);
    for (name, value) in filters {
        // An ID also finds the requests of a deleted entity, or of one in a child namespace.
        let is_id = value.len() == 36 && value.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
        if *name == "entity_id" && !is_id {
            let id = find_entity(&client, value, Among::All).await?;
            ask = ask.query(name, id.ok_or_else(|| Failure::invalid("Nobody has this name."))?);
        } else {
            ask = ask.query(name, value);
        }
    }
    client.send(ask).await
}

fn address<'a>(filters: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(filters);
    format!("/ui/audit?{}", query.finish())
}

fn record(record: &Json) -> Record {
    let text = |name: &str| record[name].as_str().unwrap_or_default().to_owned();
    let time = text("time");
    let by = ["entity_id", "accessor"]
        .map(|name| (name, record[name].as_str().unwrap_or_default()))
        .into_iter()
        .find(|(_, value)| !value.is_empty());
    Record {
        when: When::parse(&time),
        time: time.get(..19).unwrap_or_default().replace('T', " "),
        node: record["node"].as_u64().unwrap_or_default(),
        request_id: text("request_id"),
        operation: text("operation"),
        path: text("path"),
        caller: text(if record["entity_name"].is_string() {
            "entity_name"
        } else {
            "display_name"
        }),
        caller_url: by.map_or_else(String::new, |by| address([by].into_iter())),
        address: text("remote_address"),
        error: text("error"),
    }
}

fn gap(gap: &Json) -> String {
    let reason = gap["reason"].as_str().unwrap_or_default();
    format!("Node {}: {reason}.", gap["node"])
}
