//! `holdfast namespace`: namespaces below the current one.

use super::paths;
use crate::failure::Failure;
use crate::input;
use crate::session::Session;
use clap::Subcommand;
use holdfast_client::Request;
use serde_json::json;

#[derive(Subcommand)]
pub(crate) enum Namespace {
    /// List the child namespaces.
    List {
        /// Also show their IDs and custom metadata.
        #[arg(long)]
        detailed: bool,
    },
    /// Create a namespace, with its own mounts, policies, identities and tokens.
    Create {
        /// Name of the namespace.
        name: String,
        /// Custom metadata. Can be repeated.
        #[arg(long, value_name = "KEY=VALUE")]
        custom_metadata: Vec<String>,
    },
    /// Change the custom metadata of a namespace.
    Patch {
        /// Path of the namespace.
        path: String,
        /// Custom metadata to set. Can be repeated.
        #[arg(long, value_name = "KEY=VALUE")]
        custom_metadata: Vec<String>,
        /// Custom metadata key to remove. Can be repeated.
        #[arg(long, value_name = "KEY")]
        remove_custom_metadata: Vec<String>,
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

/// The path prefixes of the session's namespace, which is empty, and if wanted of all below it.
pub(super) async fn prefixes(
    session: &Session,
    has_children: bool,
) -> Result<Vec<String>, Failure> {
    let (mut found, mut next) = (vec![String::new()], 0);
    while has_children && let Some(above) = found.get(next).cloned() {
        if let Some(response) =
            session.find(Request::list(&format!("{above}sys/namespaces"))).await?
        {
            let names = crate::response::data_of(&response)["keys"].take();
            found.extend(
                crate::response::elements(&names)
                    .iter()
                    .filter_map(|name| Some(format!("{above}{}", name.as_str()?))),
            );
        }
        next += 1;
    }
    Ok(found)
}

impl Namespace {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let route = |path: &str| format!("sys/namespaces/{}", path.trim_matches('/'));
        match self {
            Self::List { detailed } => {
                paths::list(session, "sys/namespaces", false, detailed).await
            }
            Self::Create { name, custom_metadata } => {
                let metadata = input::text_pairs(&custom_metadata, "--custom-metadata")?;
                let body = json!({ "custom_metadata": metadata });
                paths::show(session, Request::post(&route(&name), body)).await
            }
            Self::Patch { path, custom_metadata, remove_custom_metadata: removed } => {
                let mut metadata = input::text_pairs(&custom_metadata, "--custom-metadata")?;
                metadata.extend(removed.into_iter().map(|key| (key, json!(null))));
                let body = json!({ "custom_metadata": metadata });
                paths::show(session, Request::patch(&route(&path), body)).await
            }
            Self::Lookup { path } => paths::show(session, Request::get(&route(&path))).await,
            Self::Delete { path, yes } => {
                let name = path.trim_matches('/');
                let question =
                    format!("Delete the namespace {name} and all its data? This cannot be undone.");
                session.confirm_unless_vault(&question, yes)?;
                session.call(Request::delete(&route(&path))).await?;
                session.out.success(
                    "Deleted the namespace. Its data is being erased.",
                    &format!("Namespace deleted at: {name}/"),
                )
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
