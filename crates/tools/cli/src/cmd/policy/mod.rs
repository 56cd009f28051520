//! `holdfast policy`: access policies.

mod files;
pub(super) mod lines;
pub(super) mod log;
mod replay;
mod test;

pub(crate) use files::{
    POLICY_EXTENSIONS, as_error, found, now_ms, policy_name, policy_text, stored,
};
pub(crate) use lines::difference;

use super::paths::print_keys;
use crate::cli::EXIT_REFUSED;
use crate::failure::Failure;
use crate::input;
use crate::output::Output;
use crate::response::data_of;
use crate::session::Session;
use crate::vault;
use clap::Subcommand;
use holdfast_client::Request;
use serde_json::json;
use std::path::PathBuf;

#[derive(Subcommand)]
pub(crate) enum Policy {
    /// List the policies.
    List,
    /// Print a policy.
    Read {
        /// Name of the policy.
        name: String,
    },
    /// Create or replace a policy.
    Write {
        /// Name of the policy.
        name: String,
        /// File with the policy in HCL or JSON, or `-` for standard input.
        file: PathBuf,
    },
    /// Delete a policy. Tokens with this policy lose its permissions immediately.
    Delete {
        /// Name of the policy.
        name: String,
    },
    Test(test::Test),
    Fmt(files::Fmt),
    Lint(files::Lint),
    Diff(files::Diff),
    Apply(files::Apply),
}

fn route(name: &str) -> String {
    format!("sys/policies/acl/{name}")
}

impl Policy {
    /// Runs a command that needs no server. Returns other commands.
    pub(crate) fn run_offline(self, out: Output) -> Result<Option<Self>, Failure> {
        match self {
            Self::Fmt(fmt) => fmt.run(out).map(|()| None),
            Self::Lint(lint) if !lint.server => lint.run(out, &[]).map(|()| None),
            other => Ok(Some(other)),
        }
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::List => list(session).await,
            Self::Read { name } => read(session, &name).await,
            Self::Write { name, file } => {
                let text = if file.as_os_str() == "-" {
                    input::stdin_text()?
                } else {
                    input::file_text(&file).map_err(vault::exits_with(EXIT_REFUSED))?
                };
                session
                    .call(Request::post(&route(&name), json!({ "policy": text.as_str() })))
                    .await?;
                session.out.success(
                    &format!("Written: policy {name}"),
                    &format!("Uploaded policy: {}", name.to_lowercase()),
                )
            }
            Self::Test(test) => test.run(session).await,
            Self::Diff(diff) => diff.run(session).await,
            Self::Apply(apply) => apply.run(session).await,
            Self::Lint(lint) => lint.run_with_server(session).await,
            Self::Fmt(_) => Ok(()),
            Self::Delete { name } => {
                session.call(Request::delete(&route(&name))).await?;
                session.out.success(
                    &format!("Deleted (if it existed): policy {name}"),
                    &format!("Deleted policy: {}", name.to_lowercase()),
                )
            }
        }
    }
}

async fn list(session: &Session) -> Result<(), Failure> {
    let response = session.call(Request::list("sys/policies/acl")).await?;
    match (session.is_vault(), session.out.is_json()) {
        (true, true) => session.out.json(&response.keys().into()),
        (true, false) => session.out.line(&response.keys().join("\n")),
        (false, _) => print_keys(session, &response),
    }
}

async fn read(session: &Session, name: &str) -> Result<(), Failure> {
    let request = Request::get(&route(name));
    let response = match session.is_vault() {
        true => session.find(request).await?,
        false => Some(session.call(request).await?),
    };
    let missing = || Failure::new(EXIT_REFUSED, format!("No policy named: {name}"));
    let response = response.ok_or_else(missing)?;
    let data = data_of(&response);
    let text = data["policy"].as_str().unwrap_or_default();
    match (session.is_vault(), session.out.is_json()) {
        (true, true) => session.out.json(&json!({ "policy": text })),
        (true, false) => session.out.document(text.trim()),
        (false, true) => session.out.body(response.body.as_ref()),
        (false, false) => session.out.document(text.trim_end()),
    }
}
