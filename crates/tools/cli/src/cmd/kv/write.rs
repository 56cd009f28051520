//! `holdfast kv put | patch | delete`.

use super::SecretPath;
use super::location::Location;
use super::rollback::stored_version;
use super::versions::{VersionChange, Versions};
use crate::cli::EXIT_REFUSED;
use crate::cmd::paths::{confirm_delete, confirm_write, is_empty, print_response};
use crate::failure::Failure;
use crate::input;
use crate::response::data_of;
use crate::session::Session;
use crate::vault::{self, secret};
use clap::{Args, ValueEnum};
use holdfast_client::{Request, Response};
use serde_json::{Map, Value as Json, json};

/// Write a secret. KV version 2 keeps the previous versions.
#[derive(Args)]
pub(crate) struct Put {
    #[command(flatten)]
    path: SecretPath,
    /// Fields as key=value, key=@file or key=- (standard input), or JSON as @file.json or -.
    #[arg(required = true)]
    data: Vec<String>,
    /// Check-and-set: write only if this is the current version, or for 0, if the secret is new.
    #[arg(long, value_name = "VERSION")]
    cas: Option<u64>,
    /// Print only this field of the response, such as version, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

/// Update some fields of a secret and keep the others (KV version 2).
#[derive(Args)]
pub(crate) struct Patch {
    #[command(flatten)]
    path: SecretPath,
    /// Fields to set, as in `put`.
    data: Vec<String>,
    /// Field to remove. Can be repeated.
    #[arg(
        long = "remove-data",
        visible_alias = "remove",
        value_name = "KEY",
        value_delimiter = ','
    )]
    remove: Vec<String>,
    /// Check-and-set: write only if this is the current version.
    #[arg(long, value_name = "VERSION")]
    cas: Option<u64>,
    /// How to update the secret. Defaults to `patch`.
    #[arg(long, value_enum)]
    method: Option<Method>,
    /// Print only this field of the response, such as version, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Method {
    /// One request, which needs the `patch` capability.
    Patch,
    /// Read the secret and write it with check-and-set, which needs `read` and `update`.
    Rw,
}

/// Delete a secret. KV version 2 soft-deletes the latest version, or the given versions.
#[derive(Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    path: SecretPath,
    /// Version numbers, separated by commas.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
    versions: Vec<u64>,
    /// Also delete the secret from its secrets sync destinations.
    #[arg(long, conflicts_with = "versions")]
    delete_copies: bool,
}

impl Put {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let data = input::object(&self.data, session.dialect())?;
        let location = self.path.locate(session).await?;
        if self.cas.is_some() {
            location.require_versions()?;
        }
        let body =
            if location.is_versioned() { versioned(data, self.cas) } else { Json::Object(data) };
        let response = session.call(Request::post(&location.route("data"), body)).await?;
        written(session, &location, &response, self.field.as_deref())
    }
}

impl Patch {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut data = input::object(&self.data, session.dialect())?;
        data.extend(self.remove.iter().map(|key| (key.clone(), Json::Null)));
        if data.is_empty() {
            return Err(Failure::local("nothing to change: pass key=value or --remove-data KEY"));
        }
        let location = self.path.locate(session).await?;
        location.require_versions().map_err(vault::exits_with(EXIT_REFUSED))?;
        let request = Request::patch(&location.route("data"), versioned(data.clone(), self.cas));
        let response = match self.method {
            Some(Method::Rw) => self.read_and_write(session, &location, data).await?,
            // Vault's CLI falls back, because many policies are older than the `patch` capability.
            None if session.is_vault() => match session.client.call(request).await {
                Err(error) if error.status() == Some(403) => {
                    self.read_and_write(session, &location, data).await?
                }
                Err(error) if error.status() == Some(404) => {
                    return Err(vault::no_value(&location.route("data")));
                }
                answer => session.accept(answer?)?,
            },
            None | Some(Method::Patch) => session.call(request).await?,
        };
        written(session, &location, &response, self.field.as_deref())
    }

    async fn read_and_write(
        &self,
        session: &Session,
        location: &Location,
        changes: Map<String, Json>,
    ) -> Result<Response, Failure> {
        let current = stored_version(session, location, None).await?;
        let mut data = current["data"].as_object().cloned().ok_or_else(|| {
            let text = format!("the latest version of {} is deleted", location.shown());
            Failure::new(EXIT_REFUSED, text)
        })?;
        for (key, value) in changes {
            match value {
                Json::Null => data.shift_remove(&key),
                value => data.insert(key, value),
            };
        }
        let cas = self.cas.or(current["metadata"]["version"].as_u64());
        let request = Request::post(&location.route("data"), versioned(data, cas));
        session.call(request).await
    }
}

fn versioned(data: Map<String, Json>, cas: Option<u64>) -> Json {
    match cas {
        Some(cas) => json!({ "data": data, "options": { "cas": cas } }),
        None => json!({ "data": data }),
    }
}

/// Prints the response to a write of a secret.
pub(super) fn written(
    session: &Session,
    location: &Location,
    response: &Response,
    field: Option<&str>,
) -> Result<(), Failure> {
    let path = location.route("data");
    let is_short = field.is_some() || response.is_wrapped() || session.out.is_json();
    match session.is_vault() {
        true if is_empty(response) => return confirm_write(session, "", &path),
        true if is_short => return print_response(session, response, field),
        true => {
            secret::print_path(session.out, "Secret Path", &path)?;
            return secret::print_section(session.out, "Metadata", &data_of(response));
        }
        false if field.is_some() => return print_response(session, response, field),
        false => {}
    }
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    match response.data() {
        None => session.out.line(&format!("Written: {}", location.shown())),
        Some(metadata) => {
            session.out.heading("Secret path")?;
            let path = location.in_both_forms();
            session.out.line(&format!("{path}\n"))?;
            session.out.heading("Metadata")?;
            session.out.pairs(metadata)
        }
    }
}

impl Delete {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if !self.versions.is_empty() {
            let Self { path, versions, .. } = self;
            let versions = Versions { path, versions };
            return versions.run(session, VersionChange::Delete).await;
        }
        let location = self.path.locate(session).await?;
        let mut request = Request::delete(&location.route("data"));
        if self.delete_copies {
            location.require_versions()?;
            request = request.query("delete_copies", "true");
        }
        session.call(request).await?;
        let text = format!("Deleted (if it existed): {}", location.shown());
        confirm_delete(session, &text, &location.route("data"))
    }
}
