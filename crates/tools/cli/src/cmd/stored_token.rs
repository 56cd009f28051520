//! `holdfast logout` and `holdfast print token`: the token that commands use.

use crate::cli::Global;
use crate::failure::Failure;
use crate::output::print_stderr;
use crate::session::Session;
use crate::token_file;
use clap::{Args, Subcommand};
use holdfast_client::{Request, Token};
use holdfast_os::HOME;
use serde_json::json;
use std::path::PathBuf;

/// Delete the token that `holdfast login` has stored, and forget its server.
#[derive(Args)]
pub(crate) struct Logout {
    /// Also revoke the token, with its child tokens and leases. Otherwise it stays valid.
    #[arg(long)]
    revoke: bool,
}

#[derive(Subcommand)]
pub(crate) enum Print {
    /// Print the token that commands use. The server is not asked whether it is valid.
    Token,
}

impl Logout {
    /// Without a revocation it needs no server, so it also works if the remembered CA file is gone.
    pub(super) fn session(&self, global: Global) -> Result<Session, Failure> {
        if self.revoke { Session::open(global) } else { Session::open_offline(global) }
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let home = std::env::var_os(HOME).filter(|home| !home.is_empty());
        let home = PathBuf::from(home.ok_or_else(|| Failure::local(format!("{HOME} is not set")))?);
        let dialect = session.dialect();
        let text = match token_file::read_login(&home, dialect) {
            None => "No token is stored.",
            Some(token) if self.revoke => {
                let client = session.client.with_token(token);
                // If this fails, the token stays stored, so that the command can be repeated.
                client.call(Request::post("auth/token/revoke-self", json!({}))).await?;
                token_file::erase(&home, dialect)?;
                "Logged out. The token is revoked."
            }
            Some(_) => {
                token_file::erase(&home, dialect)?;
                "Logged out. The token is deleted here, but stays valid until it expires."
            }
        };
        if dialect.variable("TOKEN").is_some() {
            print_stderr("warning: commands still use the token in the environment");
        } else if token_file::read(&home, dialect).is_some() {
            print_stderr("warning: commands still use the token that `vault login` has stored");
        }
        session.out.done(text)
    }
}

impl Print {
    pub(crate) fn run(self, session: &Session) -> Result<(), Failure> {
        match session.client.token_in_use().map(Token::expose) {
            None if !session.is_vault() => {
                Err(Failure::local("there is no token: `holdfast login`"))
            }
            token => session.out.document(token.unwrap_or_default()),
        }
    }
}
