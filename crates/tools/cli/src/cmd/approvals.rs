//! `holdfast approvals | approve | reject | elevate`: requests that need the approval of others.

use super::paths::print_response;
use crate::failure::Failure;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::data_of;
use crate::session::Session;
use clap::Args;
use holdfast_client::{Request, Response};
use holdfast_types::parse_duration;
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

/// Request a short-lived token with elevated permissions (just-in-time access).
///
/// The token gets only the policies of the token role, not your own, and does not outlive the token
/// that requested it. The policy on the role's path determines who must approve.
#[derive(Args)]
pub(crate) struct Elevate {
    /// Name of the token role.
    role: String,
    /// Justification, which is shown to approvers and written to the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// TTL of the token. The role may enforce a shorter one.
    #[arg(long = "for", value_name = "DURATION", default_value = "1h")]
    time: String,
    /// Print only this field, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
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
                text("requested_by"),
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
            let who = plain_text(&data["requested_by"]);
            let operation = plain_text(&data["request_operation"]);
            let request = format!("Request of {who}: {operation} {path} {}", parameters(&data));
            session.out.line(one_line(&request).trim_end())?;
        }
        let text = match data.get("missing").and_then(Json::as_str) {
            Some(missing) if !missing.is_empty() => format!("Approved. Still needed: {missing}."),
            _ => "Approved. The requester can now unwrap the response.".to_owned(),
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

impl Elevate {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let body = json!({
            "ttl": self.time,
            "explicit_max_ttl": self.time,
            "renewable": false,
            "meta": { "reason": self.reason },
        });
        let path = format!("auth/token/create/{}", self.role);
        let answer = session.call(Request::post(&path, body)).await;
        let body = match &answer {
            Ok(response) => response.body.as_ref(),
            Err(failure) => failure.body.as_ref(),
        };
        // A request that waits for approval also ends with the caller's token.
        let ends_with_own =
            |body: &Json| body["auth"]["orphan"] == false || body["wrap_info"].is_object();
        if body.is_some_and(ends_with_own) {
            self.warn_of_end(session).await;
        }
        print_token(session, &answer?, self.field.as_deref())
    }

    /// Warns if the caller's own token ends clearly before the time that was asked for.
    async fn warn_of_end(&self, session: &Session) {
        let request = Request::get("auth/token/lookup-self");
        let (Ok(asked), Ok(own)) = (parse_duration(&self.time), session.client.call(request).await)
        else {
            return;
        };
        let field = |name: &str| own.data().and_then(|data| data.get(name));
        let left_s = field("ttl").and_then(Json::as_u64).unwrap_or_default();
        if left_s > 0 && left_s + 60 < asked.as_secs() {
            let end = field("expire_time").map(plain_text).unwrap_or_default();
            print_stderr(&format!(
                "warning: this expires with your own token, at {end} at the latest; log in again to get more time"
            ));
        }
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
    session.out.done(TOKEN_USE)
}
