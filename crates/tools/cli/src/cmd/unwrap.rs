//! `holdfast unwrap`: the content of a wrapped response.

use super::approvals::print_token;
use super::paths::print_response;
use crate::cli::EXIT_REFUSED;
use crate::failure::Failure;
use crate::input;
use crate::session::Session;
use crate::vault;
use clap::Args;
use holdfast_client::{CallError, Request, Response, Token};
use serde_json::json;

const PATH: &str = "sys/wrapping/unwrap";
const INVALID: &str = "The wrapping token is invalid: it was already used, or it has expired.
If nobody you know has used it, treat the wrapped secret as stolen, and rotate it.
For a control group request: it was rejected, or the requester's token expired or was revoked. Make the request again.";

/// Unwrap a response with its single-use wrapping token.
#[derive(Args)]
pub(crate) struct Unwrap {
    /// Wrapping token, or `-` for standard input. Prompted for if omitted.
    // An argument with the id `token` would also set the global flag `--token`.
    #[arg(id = "wrapping_token", value_name = "TOKEN")]
    token: Option<String>,
    /// Print only this field, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

impl Unwrap {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.token.is_none() && session.is_vault() {
            // In Vault, the caller's own token is then the wrapping token.
            let response = session.call(Request::post(PATH, json!({}))).await?;
            return self.print(session, &response);
        }
        let token = input::secret(self.token.as_deref(), "Wrapping token (hidden): ")?;
        // A request that waited for approval needs the requester's token. For a wrapped response, the wrapping token suffices.
        let request = Request::post(PATH, json!({ "token": token.as_str() }));
        let response = match session.client.call(request).await {
            Err(denied) if denied.status() == Some(403) => {
                let client = session.client.with_token(Token::new(token.as_str()));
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
