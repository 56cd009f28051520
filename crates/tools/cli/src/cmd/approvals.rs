//! `holdfast approvals | approve | reject`: requests that need the approval of others.

use super::paths::print_response;
use crate::failure::Failure;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::data_of;
use crate::session::Session;
use clap::Args;
use holdfast_client::{Request, Response};
use serde_json::{Value as Json, json};

const TOKEN_USE: &str = "
Use the client_token for one command:  HOLDFAST_TOKEN=… holdfast …
Or for all commands of this shell:     export HOLDFAST_TOKEN=…";

/// List the control group requests that are waiting for your approval.
///
/// The parameters show what will be executed, such as a token's TTL and policies. A reason in
/// `meta` is unverified text from the requester.
#[derive(Args)]
pub(crate) struct Approvals {}

/// Approve a control group request.
#[derive(Args)]
pub(crate) struct Approve {
    /// Request ID, as shown by `holdfast approvals`.
    id: String,
}

/// Reject a control group request, or withdraw your own.
#[derive(Args)]
pub(crate) struct Reject {
    /// Request ID, as shown by `holdfast approvals`.
    id: String,
}

impl Approvals {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let request = Request::list("sys/control-group/request");
        let response = match session.client.call(request).await {
            Err(error) if error.status() == Some(404) => {
                return if session.out.is_json() {
                    session.out.json(&json!({ "data": { "keys": [] } }))
                } else {
                    session.out.line("No requests are waiting for your approval.")
                };
            }
            answer => answer?,
        };
        let warnings = response.body.iter().filter_map(|body| body["warnings"].as_array());
        for warning in warnings.flatten() {
            print_stderr(&format!("warning: {}", plain_text(warning)));
        }
        if session.out.is_json() {
            return session.out.body(response.body.as_ref());
        }
        let data = data_of(&response);
        let row = |id: String| {
            let request = &data["key_info"][&id];
            let text = |name: &str| plain_text(&request[name]);
            vec![
                requester(request),
                text("request_operation"),
                text("request_path"),
                parameters(request),
                text("missing"),
                text("expire_time").chars().take(19).collect(),
                id,
            ]
        };
        let rows: Vec<_> = response.keys().into_iter().map(row).collect();
        let headings = ["Who", "Operation", "Path", "Parameters", "Needs", "Until (UTC)", "Id"];
        session.out.records(&headings, &rows)
    }
}

/// Servers of earlier releases send only the token's display name.
fn requester(request: &Json) -> String {
    plain_text(request.get("requester_name").unwrap_or(&request["requested_by"]))
}

/// What a request asks for. Servers of earlier releases send no summary.
fn parameters(request: &Json) -> String {
    match request["request_summary"].as_str() {
        Some(summary) => summary.to_owned(),
        None => request["request_data"].to_string(),
    }
}

impl Approve {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let body = json!({ "accessor": self.id });
        let request = Request::post("sys/control-group/authorize", body);
        let response = session.call(request).await?;
        if session.out.is_json() {
            return session.out.body(response.body.as_ref());
        }
        let data = data_of(&response);
        if let Some(path) = data["request_path"].as_str() {
            let who = requester(&data);
            let operation = plain_text(&data["request_operation"]);
            let request = format!("Request of {who}: {operation} {path} {}", parameters(&data));
            session.out.line(one_line(&request).trim_end())?;
        }
        let text = match data.get("missing").and_then(Json::as_str) {
            Some(missing) if !missing.is_empty() => format!("Approved. Still needed: {missing}."),
            _ => "Approved. The requester can now continue.".to_owned(),
        };
        session.out.line(&text)
    }
}

impl Reject {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let body = json!({ "accessor": self.id });
        let request = Request::post("sys/control-group/reject", body);
        session.call(request).await?;
        session.out.done("Rejected. The request will not be executed.")
    }
}

/// Prints a response and, if it contains a token, how to use that.
pub(super) fn print_token(
    session: &Session,
    response: &Response,
    field: Option<&str>,
) -> Result<(), Failure> {
    print_response(session, response, field)?;
    let body = response.body.as_ref();
    let has_token = body.is_some_and(|body| body["auth"]["client_token"].is_string());
    if field.is_some() || !has_token {
        return Ok(());
    }
    session.out.done(TOKEN_USE)?;
    match session.login() {
        Some(_) => session.out.done(
            "The remembered server applies only to the stored token, so set HOLDFAST_ADDR too.",
        ),
        None => Ok(()),
    }
}
