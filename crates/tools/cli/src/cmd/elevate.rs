//! `holdfast elevate`: just-in-time access with a token role.

use super::approvals::print_token;
use crate::cli::EXIT_REFUSED;
use crate::failure::Failure;
use crate::output::{one_line, plain_text, print_stderr};
use crate::remembered_login::{ElevatedToken, RememberedLogin, now_s};
use crate::response::{data_of, shown_ttl};
use crate::session::Session;
use crate::settings::StoredLogin;
use clap::Args;
use holdfast_client::{Request, Response, Token};
use holdfast_team::elevation_request;
use holdfast_types::parse_duration;
use serde_json::{Value as Json, json};
use std::time::Duration;

/// Interval at which `elevate --wait` checks its request.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of checks in a row that may fail, for example during an election, while `elevate --wait` waits.
const FAILED_POLLS_MAX: u32 = 150;

/// Request a short-lived token with elevated permissions (just-in-time access).
///
/// The token gets the policies of the token role, and keeps those of your entity and groups, but not
/// those of your login. It does not outlive the token that requested it. The policy on the role's
/// path determines who must approve.
#[derive(Args)]
pub(crate) struct Elevate {
    /// Name of the token role.
    #[arg(required_unless_present = "end")]
    role: Option<String>,
    /// Justification, which is shown to approvers and written to the audit log.
    #[arg(long, value_name = "TEXT", required_unless_present = "end")]
    reason: Option<String>,
    /// TTL of the token. The role may enforce a shorter one.
    #[arg(long = "for", value_name = "DURATION", default_value = "1h")]
    time: String,
    /// Wait for the approval. After `holdfast login`, later commands then use the token until it
    /// expires. Otherwise, and with --field or --json, it is printed.
    #[arg(long)]
    wait: bool,
    /// Revoke the token that --wait has stored, and return to that of your login.
    #[arg(long, conflicts_with_all = ["role", "reason", "time", "wait", "field"])]
    end: bool,
    /// Print only this field, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

impl Elevate {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let session = &session.without_elevation()?;
        let (Some(role), Some(reason)) = (&self.role, &self.reason) else {
            let was_elevated = end(session).await?;
            return session.out.done(if was_elevated {
                "The elevated token is revoked."
            } else {
                "No elevated token is stored."
            });
        };
        let request = Request::post(
            &format!("auth/token/create/{role}"),
            elevation_request(reason, &self.time),
        );
        let (path, mut result) = (request.path().to_owned(), session.client.call(request).await);
        // The server's advice to unwrap the token is for those who do not wait.
        if let (true, Ok(Response { body: Some(body), .. })) = (self.wait, &mut result)
            && let Some(Json::Array(warnings)) = body.get_mut("warnings")
        {
            for warning in warnings {
                *warning = plain_text(warning).split(" Afterwards,").next().into();
            }
        }
        let mut answer = session.answered(&path, result).await;
        let body = match &answer {
            Ok(response) => response.body.clone(),
            Err(failure) => failure.body.clone(),
        };
        let body = body.unwrap_or_default();
        // A request that waits for approval also ends with the caller's token.
        if body["auth"]["orphan"] == false || body["wrap_info"].is_object() {
            self.warn_of_end(session).await;
        }
        if self.wait && answer.is_err() && body["wrap_info"].is_object() {
            answer = approved(session, &body["wrap_info"]).await;
        }
        let answer = answer?;
        let is_kept =
            self.wait && self.field.is_none() && !session.out.is_json() && !answer.is_wrapped();
        match session.login().filter(|_| is_kept) {
            Some(login) => keep(session, login, role, &answer).await,
            None => print_token(session, &answer, self.field.as_deref()),
        }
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

/// Waits until a held request is approved, and carries it out. The server ends the wait when the request expires.
async fn approved(session: &Session, held: &Json) -> Result<Response, Failure> {
    let accessor = plain_text(&held["accessor"]);
    print_stderr(&one_line(&format!(
        "Waiting. An approver uses the web UI, or runs: holdfast approve {accessor}"
    )));
    print_stderr("After Ctrl-C, the same command resumes this request.");
    let status =
        Request::post("sys/control-group/request", json!({ "accessor": accessor })).repeatable();
    let mut failures = 0;
    loop {
        match session.client.call(status.clone()).await {
            Ok(status) if data_of(&status)["approved"] == true => break,
            Ok(_) => failures = 0,
            Err(error) if error.to_string().contains("no such request waits") => {
                return Err(Failure::new(EXIT_REFUSED, "the request was rejected, or has expired"));
            }
            Err(error) if error.kind().is_transient() && failures < FAILED_POLLS_MAX => {
                failures += 1
            }
            Err(error) => return Err(session.failure(error)),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    session.call(Request::post("sys/wrapping/unwrap", json!({ "token": held["token"] }))).await
}

/// Stores the token for later commands, in place of an earlier one.
async fn keep(
    session: &Session,
    login: &StoredLogin,
    role: &str,
    answer: &Response,
) -> Result<(), Failure> {
    let auth = answer.body.as_ref().map_or(&Json::Null, |body| &body["auth"]);
    let (Some(token), Some(ttl_s)) =
        (auth["client_token"].as_str(), auth["lease_duration"].as_u64())
    else {
        return Err(Failure::local("the server's response has no token"));
    };
    end_earlier(session).await;
    // The wait can be long, and a new login meanwhile must keep its file.
    let is_current = crate::token_file::read_own(&login.home)
        .is_some_and(|own| own.expose() == login.token.expose());
    if !is_current {
        return print_token(session, answer, None);
    }
    let elevated = ElevatedToken {
        token: token.to_owned(),
        role: role.to_owned(),
        expires_s: now_s().saturating_add(ttl_s),
    };
    RememberedLogin { elevated: Some(elevated), ..login.remembered.clone() }.store(&login.home)?;
    let time = shown_ttl(&ttl_s.into());
    session.out.line(&one_line(&format!(
        "Your commands have the role {role} for {time}. `holdfast elevate --end` ends it earlier."
    )))
}

/// Revokes the stored elevated token, before something else takes its place.
pub(super) async fn end_earlier(session: &Session) {
    if let Err(failure) = end(session).await {
        let why = failure.first_line();
        print_stderr(&format!(
            "warning: the earlier elevated token is valid until it expires: {why}"
        ));
    }
}

/// Revokes the stored elevated token. Returns whether there was one.
async fn end(session: &Session) -> Result<bool, Failure> {
    let Some(login) = session.login() else { return Ok(false) };
    let Some(mut current) = RememberedLogin::load(&login.home, &login.token) else {
        return Ok(false);
    };
    let Some(elevated) = current.elevated.take() else { return Ok(false) };
    let client = session.client.with_token(Token::new(elevated.token));
    let revoked = client.call(Request::post("auth/token/revoke-self", json!({}))).await;
    // A token that may not revoke itself is still valid.
    let is_valid = async || {
        client
            .call(Request::get("sys/cluster/nodes"))
            .await
            .err()
            .is_none_or(|it| it.status() != Some(403))
    };
    if let Err(error) = revoked
        && is_valid().await
    {
        return Err(session.failure(error));
    }
    current.store(&login.home).map(|()| true)
}
