//! `holdfast namespace`: namespaces below the current one.

use super::paths::{self, print_keys};
use crate::failure::Failure;
use crate::input;
use crate::session::Session;
use clap::Subcommand;
use holdfast_client::Request;
use serde_json::json;

#[derive(Subcommand)]
pub(crate) enum Namespace {
    /// List the child namespaces.
    List,
    /// Create a namespace, with its own mounts, policies, identities and tokens.
    Create {
        /// Name of the namespace.
        name: String,
        /// Custom metadata. Can be repeated.
        #[arg(long, value_name = "KEY=VALUE")]
        custom_metadata: Vec<String>,
    },
    /// Show a namespace.
    Lookup {
        /// Path of the namespace.
        path: String,
    },
    /// Permanently delete a namespace and all its data.
    Delete {
        /// Path of the namespace.
        path: String,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// Lock a namespace, so that it rejects all API requests. Prints the unlock key.
    Lock {
        /// Path of the namespace.
        path: String,
    },
    /// Unlock a namespace.
    Unlock {
        /// Path of the namespace.
        path: String,
        /// Key printed by `lock`. Not needed with `sudo` in or above the namespace that set the
        /// lock.
        #[arg(long, value_name = "KEY")]
        unlock_key: Option<String>,
    },
}

impl Namespace {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let route = |path: &str| format!("sys/namespaces/{}", path.trim_matches('/'));
        match self {
            Self::List => print_keys(
                session,
                &session.call(Request::list("sys/namespaces")).await?,
            ),
            Self::Create {
                name,
                custom_metadata,
            } => {
                let metadata = input::text_pairs(&custom_metadata, "--custom-metadata")?;
                let body = json!({ "custom_metadata": metadata });
                paths::show(session, Request::post(&route(&name), body)).await
            }
            Self::Lookup { path } => paths::show(session, Request::get(&route(&path))).await,
            Self::Delete { path, yes } => {
                let name = path.trim_matches('/');
                let question =
                    format!("Delete the namespace {name} and all its data? This cannot be undone.");
                input::confirm(&question, yes)?;
                session.call(Request::delete(&route(&path))).await?;
                session
                    .out
                    .done("Deleted the namespace. Its data is being erased.")
            }
            Self::Lock { path } => {
                let route = format!("sys/namespaces/api-lock/lock/{}", path.trim_matches('/'));
                paths::show(session, Request::post(&route, json!({}))).await
            }
            Self::Unlock { path, unlock_key } => {
                let route = format!("sys/namespaces/api-lock/unlock/{}", path.trim_matches('/'));
                let body = json!({ "unlock_key": unlock_key });
                session.call(Request::post(&route, body)).await?;
                session.out.done("Unlocked the namespace.")
            }
        }
    }
}
