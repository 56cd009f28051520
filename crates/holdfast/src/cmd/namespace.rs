//! `holdfast namespace`: namespaces below the current one.

use super::paths::{print_keys, print_response};
use crate::failure::Failure;
use crate::input;
use crate::session::Session;
use clap::Subcommand;
use holdfast_client::Request;
use serde_json::json;

#[derive(Subcommand)]
pub(crate) enum Namespace {
    /// List the namespaces.
    List,
    /// Create a namespace. It has its own engines, policies, identities and tokens.
    Create {
        /// Name of the namespace.
        name: String,
        /// Metadata. Can be repeated.
        #[arg(long, value_name = "KEY=VALUE")]
        custom_metadata: Vec<String>,
    },
    /// Show a namespace.
    Lookup {
        /// Path of the namespace.
        path: String,
    },
    /// Delete a namespace with all its data, which nobody can restore.
    Delete {
        /// Path of the namespace.
        path: String,
        /// Do not ask.
        #[arg(long, short)]
        yes: bool,
    },
    /// Reject all requests in a namespace. Prints the key that unlocks it.
    Lock {
        /// Path of the namespace.
        path: String,
    },
    /// Accept requests in a namespace again.
    Unlock {
        /// Path of the namespace.
        path: String,
        /// The key that `lock` printed. Not needed with sudo in the namespace that set the lock, or above it.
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
                let request = Request::post(&route(&name), body);
                print_response(session, &session.call(request).await?, None)
            }
            Self::Lookup { path } => print_response(
                session,
                &session.call(Request::get(&route(&path))).await?,
                None,
            ),
            Self::Delete { path, yes } => {
                let name = path.trim_matches('/');
                let question = format!(
                    "Delete the namespace {name} with all its data? Nobody can restore it."
                );
                input::confirm(&question, yes)?;
                session.call(Request::delete(&route(&path))).await?;
                session
                    .out
                    .done("The namespace is gone; its data is being erased.")
            }
            Self::Lock { path } => {
                let route = format!("sys/namespaces/api-lock/lock/{}", path.trim_matches('/'));
                let request = Request::post(&route, json!({}));
                print_response(session, &session.call(request).await?, None)
            }
            Self::Unlock { path, unlock_key } => {
                let route = format!("sys/namespaces/api-lock/unlock/{}", path.trim_matches('/'));
                let body = json!({ "unlock_key": unlock_key });
                session.call(Request::post(&route, body)).await?;
                session.out.done("The namespace accepts requests again.")
            }
        }
    }
}
