//! `holdfast policy test`: whether policies allow a request, and why.

use super::files::{as_error, found, policy_name, policy_text};
use super::replay::replay;
use crate::failure::Failure;
use crate::input;
use crate::output::{Output, one_line, plain_text, print_stderr};
use crate::response::{data_of, elements, list};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use holdfast_team::{Among, find_entity};
use serde_json::{Value as Json, json};
use std::path::PathBuf;

/// Test whether policies allow a request, and show the deciding rule. Exits with 2 if denied.
#[derive(Args)]
pub(crate) struct Test {
    /// Path of the request, such as secret/data/app. The path of a KV secret, such as secret/app, gets
    /// its `data/`, unless it begins with a slash.
    #[arg(required_unless_present = "replay")]
    path: Option<String>,
    /// Operation: create, read, update, patch, delete, list or scan.
    #[arg(long, default_value = "read", value_name = "NAME")]
    operation: String,
    /// Request parameter. Can be repeated.
    #[arg(long = "parameter", value_name = "KEY=VALUE")]
    parameters: Vec<String>,
    /// Subject: policies (`dev,ops`), `accessor=ACCESSOR` or `entity=NAME`. Defaults to your token.
    #[arg(long = "as", value_name = "WHO")]
    subject: Option<String>,
    /// Test as if this file, NAME.hcl, were stored as the policy NAME.
    #[arg(long, value_name = "FILE")]
    with: Option<PathBuf>,
    /// Replay an audit log, and show the requests that the --with policy would newly deny.
    #[arg(long, value_name = "AUDIT.log", requires = "with", conflicts_with_all = ["path", "subject", "parameters"])]
    replay: Option<PathBuf>,
}

impl Test {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let with = match &self.with {
            Some(file) => Some((policy_name(file)?.to_string(), policy_text(file)?)),
            None => None,
        };
        if let (Some(log), Some((name, text))) = (&self.replay, &with) {
            return replay(session, log, name, text).await;
        }
        let mut body = json!({ "path": self.path, "operation": self.operation });
        if !self.parameters.is_empty() {
            body["parameters"] = Json::Object(input::object(&self.parameters, session.dialect())?);
        }
        if let Some(subject) = &self.subject {
            let (kind, value) = subject.split_once('=').unwrap_or(("policies", subject));
            if !matches!(kind, "policies" | "accessor" | "entity") {
                let text = "--as takes policies, accessor=ACCESSOR or entity=NAME";
                return Err(Failure::local(text));
            }
            body[kind] = Json::from(value);
            if kind == "entity" {
                match find_entity(session, value, Among::EnabledFirst).await {
                    Ok(id) => body[kind] = id.as_deref().unwrap_or(value).into(),
                    // With `sudo`, an ID can be tested without the right to read its entity.
                    Err(failure) if failure.status == Some(403) => {}
                    Err(failure) => return Err(failure),
                }
            }
        }
        if let Some((name, text)) = with {
            body["policy_name"] = Json::from(name);
            body["policy"] = Json::from(text);
        }
        let test = async |body| {
            session.call(Request::post("sys/policies/test", body)).await.map_err(as_error)
        };
        let mut data = data_of(&test(body.clone()).await?);
        if let Some(meant) = data["api_path"].as_str() {
            print_stderr(&one_line(&format!(
                "note: requests for this secret have the path {meant}"
            )));
            if !self.path.is_some_and(|given| given.starts_with('/')) {
                body["path"] = meant.into();
                data = data_of(&test(body).await?);
            }
        }
        if session.out.is_json() {
            session.out.json(&data)?;
        } else {
            print(session.out, &data)?;
        }
        if data["allowed"] == true { Ok(()) } else { Err(found()) }
    }
}

fn print(out: Output, data: &Json) -> Result<(), Failure> {
    let is_allowed = data["allowed"] == true;
    let result = if is_allowed { "Allowed" } else { "Denied" };
    let operation = plain_text(&data["operation"]);
    out.line(&format!("{result}: {operation} {}", plain_text(&data["path"])))?;
    if let Some(missing) = data["missing"].as_str() {
        out.line(&format!("Reason: {missing}"))?;
    }
    if let Some(needed) = data["needs_approval"].as_str().filter(|text| !text.is_empty()) {
        out.line(&format!("Waits for: {needed}"))?;
    }
    if data["needs_policy"] == false {
        return out.line("Reason: this path needs no policy");
    }
    if elements(&data["policies"]).contains(&json!("root")) {
        return out.line("Reason: the root policy allows everything");
    }
    if data["rules"] == json!([]) {
        return out.line(&format!("Policies: {}", plain_text(&data["policies"])));
    }
    out.line("")?;
    out.table(&["Deciding rule", "Path", "Capabilities"], &rows(&data["rules"]))?;
    if elements(&data["rules"]).iter().any(is_unresolved) {
        out.line("\nThe caller has no usable value for the template, so the rule denies every path that it could mean.")?;
    }
    if data["overridden"] != json!([]) {
        out.line("\nThese rules grant it, but the rule above is more specific:\n")?;
        out.table(&["Rule", "Path", "Capabilities"], &rows(&data["overridden"]))?;
    }
    Ok(())
}

fn is_unresolved(rule: &Json) -> bool {
    rule["unresolved"] == true
}

/// Rows with a rule's place, path and capabilities.
pub(super) fn rows(rules: &Json) -> Vec<Vec<String>> {
    let row = |rule: &Json| {
        vec![
            format!("{}, line {}", plain_text(&rule["policy"]), rule["line"]),
            plain_text(&rule["path"]),
            list(&rule["capabilities"]),
        ]
    };
    rules.as_array().into_iter().flatten().map(row).collect()
}
