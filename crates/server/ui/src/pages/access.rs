//! May somebody do something with a path, and which rule decides.

use crate::admin::calls::optional;
use crate::api::{Client, Failure, grants};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::Html;
use crate::reply::Reply;
use crate::text::elements;
use askama::Template;
use holdfast_sanitize::one_line;
use http::StatusCode;
use serde_json::{Value as Json, json};

pub(crate) const OPERATIONS: [&str; 7] =
    ["read", "create", "update", "patch", "delete", "list", "scan"];

struct Rule {
    policy: String,
    path: String,
    line: u64,
    capabilities: String,
}

/// Whether a request is allowed, and by which rules.
#[derive(Template)]
#[template(path = "verdict.html")]
pub(crate) struct Verdict {
    allowed: bool,
    path: String,
    operation: String,
    missing: String,
    needs_approval: String,
    needs_policy: bool,
    is_root: bool,
    rules: Vec<Rule>,
    overridden: Vec<Rule>,
    policies: Vec<String>,
}

/// Somebody who can use the path.
struct Holder {
    kind: String,
    name: String,
    policies: String,
}

/// Who can use the path, and why others can be missing.
struct Holders {
    found: Vec<Holder>,
    gaps: Vec<String>,
}

#[derive(Template)]
#[template(path = "access.html")]
struct Access<'a> {
    path: &'a str,
    operation: &'a str,
    operations: &'a [&'static str],
    policies: &'a str,
    verdict: Option<Html>,
    /// Who else can use the path, if the user may know.
    holders: Option<Holders>,
    error: String,
}

/// The form uses GET, so that an answer can be passed on as a link. Nothing in it is secret.
pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let client = browser.client()?;
    let query = &browser.query;
    let mut page = Access {
        path: query.trimmed("path"),
        operation: Some(query.trimmed("operation"))
            .filter(|name| !name.is_empty())
            .unwrap_or("read"),
        operations: &OPERATIONS,
        policies: query.trimmed("policies"),
        verdict: None,
        holders: None,
        error: String::new(),
    };
    if !page.path.is_empty() {
        let subject = json!({ "policies": policy_names(page.policies) });
        match verdict(client, page.path, page.operation, subject).await {
            Ok(verdict) => {
                let is_listing =
                    ["list", "scan"].contains(&page.operation) && !verdict.path.ends_with('/');
                let path = format!("{}{}", verdict.path, if is_listing { "/" } else { "" });
                page.holders = holders(client, &path, page.operation).await?;
                page.verdict = Some(Html::of(&verdict));
            }
            Err(failure) if failure.is_denied() => {
                "Asking about other policies needs the right to read them, or `sudo` on sys/policies/test. Leave the field empty to ask about yourself.".clone_into(&mut page.error);
            }
            Err(failure) if failure.status < 500 => page.error = failure.text(),
            Err(failure) => return Err(failure),
        }
    }
    let status = if page.error.is_empty() { StatusCode::OK } else { StatusCode::BAD_REQUEST };
    Ok(browser.page_with(status, "Access", Tab::Access, &page))
}

/// Names that are separated by commas or spaces.
pub(crate) fn policy_names(text: &str) -> Vec<&str> {
    text.split([',', ' ']).filter(|name| !name.is_empty()).collect()
}

/// `body` has the fields of `sys/policies/test` that say whose rights to test.
pub(crate) async fn verdict(
    client: Client<'_>,
    path: &str,
    operation: &str,
    mut body: Json,
) -> Result<Verdict, Failure> {
    let operation = if operation.is_empty() { "read" } else { operation };
    body["path"] = json!(path);
    body["operation"] = json!(operation);
    let mut data = client.write("sys/policies/test", body.clone()).await?["data"].take();
    // People think of `secret/app/db`, but the API has it at `secret/data/app/db`.
    if data["api_path"].is_string() {
        body["path"] = data["api_path"].take();
        data = client.write("sys/policies/test", body).await?["data"].take();
    }
    let text = |name: &str| data[name].as_str().unwrap_or_default().to_owned();
    let policies = texts(&data["policies"]);
    Ok(Verdict {
        allowed: data["allowed"] == true,
        path: text("path"),
        operation: text("operation"),
        missing: text("missing"),
        needs_approval: text("needs_approval"),
        needs_policy: data["needs_policy"] == true,
        is_root: policies.iter().any(|policy| policy == "root"),
        rules: rules(&data["rules"]),
        overridden: rules(&data["overridden"]),
        policies,
    })
}

/// The texts in a list. Null has none.
pub(crate) fn texts(list: &Json) -> Vec<String> {
    elements(list).iter().filter_map(Json::as_str).map(str::to_owned).collect()
}

fn rules(list: &Json) -> Vec<Rule> {
    let rule = |rule: &Json| Rule {
        policy: rule["policy"].as_str().unwrap_or_default().to_owned(),
        path: rule["path"].as_str().unwrap_or_default().to_owned(),
        line: rule["line"].as_u64().unwrap_or_default(),
        capabilities: texts(&rule["capabilities"]).join(", "),
    };
    elements(list).iter().map(rule).collect()
}

/// Those who have the capability of the operation. `None` if the user may not know.
async fn holders(
    client: Client<'_>,
    path: &str,
    operation: &str,
) -> Result<Option<Holders>, Failure> {
    let Some(data) =
        optional(client.read(&format!("sys/access/{}", path.trim_start_matches('/'))).await)?
    else {
        return Ok(None);
    };
    let mut found = Vec::new();
    for part in ["identities", "logins", "tokens"] {
        for one in elements(&data[part])
            .iter()
            .filter(|one| grants(&texts(&one["capabilities"]), &[operation]))
        {
            let text = |name: &str| one_line(one[name].as_str().unwrap_or_default());
            let (name, kind) = match (part, texts(&one["groups"]).join(", ")) {
                ("tokens", _) => (text("display_name"), "token".to_owned()),
                ("logins", _) => (text("name"), format!("{} at {}", text("type"), text("path"))),
                (_, groups) if groups.is_empty() => (text("name"), text("type")),
                (_, groups) => (text("name"), format!("{} in {}", text("type"), one_line(&groups))),
            };
            let name = if one["entity_name"].is_string() { text("entity_name") } else { name };
            found.push(Holder { kind, name, policies: texts(&one["policies"]).join(", ") });
        }
    }
    Ok(Some(Holders { found, gaps: texts(&data["gaps"]) }))
}
