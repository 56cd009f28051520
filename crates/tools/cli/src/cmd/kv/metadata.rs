//! `holdfast kv metadata`: versions and settings of a secret.

use super::SecretPath;
use crate::cmd::paths::{confirm_delete, confirm_write, print_response};
use crate::failure::Failure;
use crate::input;
use crate::output::plain_text;
use crate::response::without_nulls;
use crate::session::Session;
use crate::vault::secret;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};

#[derive(Subcommand)]
pub(crate) enum Metadata {
    /// Show a secret's versions and settings.
    Get(SecretPath),
    /// Change settings and replace the custom metadata.
    Put(Settings),
    /// Change settings and merge the custom metadata.
    Patch(Settings),
    /// Permanently delete a secret and all its versions.
    Delete(SecretPath),
}

#[derive(Args)]
pub(crate) struct Settings {
    #[command(flatten)]
    path: SecretPath,
    /// Number of versions to keep; 0 uses the mount's setting.
    #[arg(long, value_name = "COUNT")]
    max_versions: Option<u64>,
    /// Require check-and-set (--cas) for every write.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    cas_required: Option<bool>,
    /// Soft-delete each version this long after it was written, such as 720h.
    #[arg(long, value_name = "DURATION")]
    delete_version_after: Option<String>,
    /// Custom metadata. Can be repeated.
    #[arg(long = "custom-metadata", value_name = "KEY=VALUE")]
    custom: Vec<String>,
    /// Custom metadata key to remove (patch only). Can be repeated.
    #[arg(long = "remove-custom-metadata", value_name = "KEY")]
    remove: Vec<String>,
}

impl Metadata {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Get(path) => get(session, &path).await,
            Self::Put(settings) if !settings.remove.is_empty() => Err(Failure::local(
                "--remove-custom-metadata works only with `kv metadata patch`; put replaces all custom metadata",
            )),
            Self::Put(settings) => settings.send(session, Request::post).await,
            Self::Patch(settings) => settings.send(session, Request::patch).await,
            Self::Delete(path) => {
                let location = path.locate(session).await?;
                location.require_versions()?;
                session.call(Request::delete(&location.route("metadata"))).await?;
                let text =
                    format!("Deleted with all versions (if it existed): {}", location.shown());
                confirm_delete(session, &text, &location.route("metadata"))
            }
        }
    }
}

impl Settings {
    fn body(&self) -> Result<Map<String, Json>, Failure> {
        let mut custom = input::text_pairs(&self.custom, "--custom-metadata")?;
        custom.extend(self.remove.iter().map(|key| (key.clone(), Json::Null)));
        Ok(without_nulls(&json!({
            "max_versions": self.max_versions,
            "cas_required": self.cas_required,
            "delete_version_after": self.delete_version_after,
            "custom_metadata": (!custom.is_empty()).then_some(custom),
        })))
    }

    async fn send(
        &self,
        session: &Session,
        request: fn(&str, Json) -> Request,
    ) -> Result<(), Failure> {
        let body = self.body()?;
        let location = self.path.locate(session).await?;
        location.require_versions()?;
        session.call(request(&location.route("metadata"), Json::Object(body))).await?;
        let text = format!("Written: {}", location.shown());
        confirm_write(session, &text, &location.route("metadata"))
    }
}

async fn get(session: &Session, path: &SecretPath) -> Result<(), Failure> {
    let location = path.locate(session).await?;
    location.require_versions()?;
    let response = session.read(Request::get(&location.route("metadata"))).await?;
    if session.out.is_json() || response.is_wrapped() {
        return print_response(session, &response, None);
    }
    let mut fields = response.data().cloned().unwrap_or_default();
    let versions = fields.shift_remove("versions").unwrap_or_default();
    if session.is_vault() {
        secret::print_path(session.out, "Metadata Path", &location.route("metadata"))?;
        secret::print_section(session.out, "Metadata", &fields.into())?;
        let mut versions: Vec<_> = versions.as_object().into_iter().flatten().collect();
        versions.sort_by_key(|(number, _)| (number.len(), *number));
        return versions.into_iter().try_for_each(|(number, version)| {
            session.out.line("")?;
            secret::print_section(session.out, &format!("Version {number}"), version)
        });
    }
    if let Some(author) = fields.get_mut("last_updated_by").filter(|author| author.is_object()) {
        *author = author["actor"].take();
    }
    session.out.heading("Metadata")?;
    session.out.pairs(&fields)?;
    session.out.line("")?;
    session.out.heading("Versions")?;
    let rows: Vec<Vec<String>> =
        versions.as_object().into_iter().flatten().map(|(number, of)| row(number, of)).collect();
    session
        .out
        .table(&["Version", "Created", "Deleted", "Destroyed", "Created by", "Deleted by"], &rows)
}

fn row(number: &str, of: &Json) -> Vec<String> {
    let text = |name| of.get(name).map(plain_text).unwrap_or_default();
    let fields = ["created_time", "deletion_time", "destroyed"].map(text);
    let authors = ["created_by", "deleted_by"]
        .map(|name| of[name]["actor"].as_str().unwrap_or_default().to_owned());
    [number.to_owned()].into_iter().chain(fields).chain(authors).collect()
}
