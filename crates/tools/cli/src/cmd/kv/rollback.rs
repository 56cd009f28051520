//! `holdfast kv rollback`.

use super::write::written;
use super::{Location, SecretPath};
use crate::cli::EXIT_REFUSED;
use crate::cmd::paths::print_response;
use crate::failure::Failure;
use crate::response::data_of;
use crate::session::Session;
use crate::vault;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Value as Json, json};

/// Write an earlier version of a secret again, as a new version (KV version 2).
#[derive(Args)]
pub(crate) struct Rollback {
    #[command(flatten)]
    path: SecretPath,
    /// Version to restore. It must not be deleted or destroyed.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    version: u64,
}

impl Rollback {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let location = self.path.locate(session).await?;
        location.require_versions().map_err(vault::exits_with(EXIT_REFUSED))?;
        let latest = stored_version(session, &location, None).await?;
        let earlier = stored_version(session, &location, Some(self.version)).await?;
        if earlier["data"].is_null() {
            let state =
                if earlier["metadata"]["destroyed"] == true { "destroyed" } else { "deleted" };
            let text =
                format!("cannot roll back to version {}, which has been {state}", self.version);
            return Err(Failure::new(EXIT_REFUSED, text));
        }
        // Check-and-set keeps a concurrent write from being overwritten.
        let body =
            json!({ "data": earlier["data"], "options": { "cas": latest["metadata"]["version"] } });
        let response = session.call(Request::post(&location.route("data"), body)).await?;
        if session.is_vault() {
            return print_response(session, &response, None);
        }
        written(session, &location, &response, None)
    }
}

/// The `data` and `metadata` of a version, or of the latest. A deleted version has only metadata.
pub(super) async fn stored_version(
    session: &Session,
    location: &Location,
    version: Option<u64>,
) -> Result<Json, Failure> {
    let mut request = Request::get(&location.route("data"));
    let mut missing = format!("no secret at {}", location.shown());
    if let Some(version) = version {
        request = request.query("version", version.to_string());
        missing = format!("{} has no version {version}", location.shown());
    }
    let response = session.without_wrapping()?.find(request).await?;
    let stored = response.as_ref().map(data_of).unwrap_or_default();
    if !stored["metadata"]["version"].is_u64() {
        return Err(Failure::new(EXIT_REFUSED, missing));
    }
    Ok(stored)
}
