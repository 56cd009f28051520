//! `holdfast unwrap`: the content of a wrapped response.

use super::approvals::print_token;
use super::paths::print_response;
use crate::cli::{EXIT_REFUSED, Global};
use crate::failure::Failure;
use crate::input;
use crate::session::Session;
use crate::vault;
use clap::Args;
use holdfast_client::{CallError, Request, Response, Token};
use serde_json::json;
use url::Url;

const PATH: &str = "sys/wrapping/unwrap";
const INVALID: &str = "The wrapping token is invalid: it was already used, has expired, or is for another cluster.
If nobody you know has used it, treat the wrapped secret as stolen, and rotate it.
For a control group request: it was rejected, or the requester's token expired or was revoked. Make the request again.";

/// Unwrap a response with its single-use wrapping token.
#[derive(Args)]
pub(crate) struct Unwrap {
    /// Wrapping token, a one-time link of the web UI, or `-` for standard input. Prompted for if omitted.
    // An argument with the id `token` would also set the global flag `--token`.
    #[arg(id = "wrapping_token", value_name = "TOKEN")]
    token: Option<String>,
    /// Print only this field, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

/// The wrapping token in what the user has given. An error, and no alarm, for what cannot be one.
fn token_in(given: &str) -> Result<&str, Failure> {
    if let Some((_, token)) = given.split_once("/ui/open#").filter(|(_, token)| !token.is_empty()) {
        return Ok(token);
    }
    if given.contains("/ui/welcome?") {
        return Err(Failure::local("this is an invitation; open it with `holdfast user accept`"));
    }
    if given.contains(|c: char| c.is_whitespace() || "/\"'<>#".contains(c)) {
        let text =
            "this is neither a wrapping token nor a whole one-time link; nothing was unwrapped";
        return Err(Failure::local(text));
    }
    Ok(given)
}

impl Unwrap {
    pub(super) fn session(&self, global: Global) -> Result<Session, Failure> {
        match self.token.as_deref().and_then(|given| Url::parse(given).ok()).filter(Url::has_host) {
            Some(link) => Session::open_for_link(global, &link),
            None => Session::open(global),
        }
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.token.is_none() && session.is_vault() {
            // In Vault, the caller's own token is then the wrapping token.
            let response = session.call(Request::post(PATH, json!({}))).await?;
            return self.print(session, &response);
        }
        let token = input::secret(self.token.as_deref(), "Wrapping token (hidden): ")?;
        let token = if session.is_vault() { &token } else { token_in(&token)? };
        // A request that waited for approval needs the requester's token. For a wrapped response, the wrapping token suffices.
        let request = Request::post(PATH, json!({ "token": token }));
        let response = match session.client.call(request).await {
            Err(denied) if denied.status() == Some(403) => {
                let client = session.client.with_token(Token::new(token));
                let alone = client.call(Request::post(PATH, json!({}))).await;
                alone.map_err(|error| match error.status() {
                    Some(400) if !is_spent(&error) => denied.into(),
                    _ => explain(session, error),
                })
            }
            answer => answer.map_err(|error| explain(session, error)),
        };
        self.print(session, &response?)
    }

    fn print(&self, session: &Session, response: &Response) -> Result<(), Failure> {
        let field = self.field.as_deref();
        if !session.is_vault() {
            return print_token(session, response, field);
        }
        if field.is_none() && !response.keys().is_empty() {
            return vault::listings::keys(session.out, PATH, Some(response), false);
        }
        print_response(session, response, field)
    }
}

fn is_spent(error: &CallError) -> bool {
    let CallError::Refused(refusal) = error else {
        return false;
    };
    let is_invalid = |text: &String| text.contains("wrapping token is not valid");
    refusal.status == 403 || refusal.errors.iter().any(is_invalid)
}

fn explain(session: &Session, error: CallError) -> Failure {
    let is_spent = is_spent(&error);
    let failure = Failure::from(error);
    // Scripts for Vault match the text of the server.
    if is_spent && !session.is_vault() {
        return Failure::new(EXIT_REFUSED, INVALID).with_body(failure.body);
    }
    failure
}
