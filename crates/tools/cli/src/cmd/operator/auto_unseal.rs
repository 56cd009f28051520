//! `holdfast operator auto-unseal`.

use crate::failure::Failure;
use crate::output::{plain_text, print_stderr};
use crate::session::Session;
use clap::Subcommand;
use holdfast_client::Request;
use serde_json::{Value as Json, json};

/// Manage auto-unseal with a KMS, an HSM, a TPM or another cluster.
///
/// Each seal is a `[[seal]]` section in the node configuration. Shamir key shares keep working
/// alongside the seals. To migrate, add the new seal and then remove the old one.
#[derive(Subcommand)]
pub(crate) enum AutoUnseal {
    /// List the auto-unseal seals, and test them on each node in --addr.
    List,
    /// Add or refresh an auto-unseal seal. It is tested by encrypting and decrypting a key.
    Add {
        /// The `name` of a `[[seal]]` section on the node that receives the request.
        name: String,
    },
    /// Remove an auto-unseal seal.
    ///
    /// Its key can still decrypt earlier copies of the data, such as backups.
    Remove {
        /// Name of the seal.
        name: String,
    },
}

impl AutoUnseal {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::List => list(session).await,
            Self::Add { name } => {
                let request = Request::post("sys/auto-unseal", json!({ "name": name }));
                session.call(request).await?;
                session.out.done(&format!(
                    "Added {name}. Nodes that have this [[seal]] section now unseal automatically.\nNext: holdfast operator auto-unseal list"
                ))
            }
            Self::Remove { name } => {
                let request = Request::delete("sys/auto-unseal").query("name", &name);
                session.call(request).await?;
                session.out.done(&format!(
                    "Removed {name}. Its key can still decrypt backups and other earlier copies of the data."
                ))
            }
        }
    }
}

/// Asks each node, because each has its own configuration.
async fn list(session: &Session) -> Result<(), Failure> {
    let nodes = session.node_clients()?;
    let mut first_failure = None;
    let mut rows = Vec::new();
    for (address, client) in &nodes {
        match client.call(Request::get("sys/auto-unseal")).await {
            Ok(response) if session.out.is_json() => session.out.body(response.body.as_ref())?,
            Ok(response) => {
                let body = response.body.unwrap_or_default();
                let seals = body["data"]["seals"].as_array();
                rows.extend(seals.into_iter().flatten().map(|seal| row(address, seal)));
            }
            Err(error) => {
                let failure = session.failure(error);
                if nodes.len() > 1 {
                    print_stderr(&format!("{address}: {}", failure.text));
                }
                first_failure.get_or_insert(failure);
            }
        }
    }
    if !rows.is_empty() {
        let headings = ["Node", "Name", "Type", "State"];
        session.out.table(&headings, &rows)?;
    } else if first_failure.is_none() {
        session.out.done(
            "Auto-unseal is not configured. Add a [[seal]] section to the node configuration.",
        )?;
    }
    first_failure.map_or(Ok(()), Err)
}

fn row(address: &str, seal: &Json) -> Vec<String> {
    let text = |name: &str| seal.get(name).map(plain_text).unwrap_or_default();
    let state = match seal["error"].as_str() {
        Some(error) => format!("{}: {error}", text("state")),
        None => text("state"),
    };
    vec![address.to_owned(), text("name"), text("type"), state]
}
