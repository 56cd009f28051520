//! `holdfast kv get | export | list`.

use super::{Location, SecretPath};
use crate::cli::EXIT_REFUSED;
use crate::cmd::paths;
use crate::explain;
use crate::failure::{Failure, cannot};
use crate::new_file::NewFile;
use crate::output::{one_line, print_stderr, quoted};
use crate::response::data_of;
use crate::session::Session;
use crate::vault::secret;
use clap::Args;
use holdfast_client::{Request, Response};
use serde_json::Value as Json;
use std::path::PathBuf;

/// Read a secret.
#[derive(Args)]
pub(crate) struct Get {
    #[command(flatten)]
    path: SecretPath,
    /// Version to read. Defaults to the latest.
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
    /// Print only this field, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

/// Print a secret as a dotenv file (NAME=VALUE lines), which `holdfast import env` reads back.
///
/// Prefer `holdfast run`, which leaves no file. With --json, it prints the keys and values as an object.
#[derive(Args)]
pub(crate) struct Export {
    #[command(flatten)]
    path: SecretPath,
    /// Write a new file that only you can read, in place of printing.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// List the keys below a path.
#[derive(Args)]
pub(crate) struct List {
    /// Path including the mount, such as secret/app; with --mount, relative to the mount.
    #[arg(required_unless_present = "mount")]
    path: Option<String>,
    /// Mount path of the KV engine.
    #[arg(long, value_name = "MOUNT")]
    mount: Option<String>,
    /// List recursively.
    #[arg(long)]
    recursive: bool,
}

impl Get {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let location = self.path.locate(session).await?;
        let mut request = Request::get(&location.route("data"));
        let mut missing = format!("no secret at {}", location.shown());
        if let Some(version) = self.version.filter(|version| *version > 0) {
            location.require_versions()?;
            request = request.query("version", version.to_string());
            missing = format!("{missing}, or it has no version {version}");
        }
        let response = session
            .read(request)
            .await
            .map_err(|failure| explain_deleted(failure, &location, &session.namespace_flag()))
            .map_err(|failure| name_missing(failure, &missing))?;
        if response.is_wrapped() {
            return paths::print_response(session, &response, self.field.as_deref());
        }
        if session.is_vault() {
            return self.print_as_vault(session, &location, &response);
        }
        let data = data_of(&response);
        let object = |value: &Json| value.as_object().cloned().unwrap_or_default();
        let secret = match location.is_versioned() {
            true => object(&data["data"]),
            false => object(&data),
        };
        if let Some(name) = &self.field {
            return paths::print_field(session, &secret, name);
        }
        if session.out.is_json() {
            return session.out.body(response.body.as_ref());
        }
        if location.is_versioned() {
            session.out.heading("Secret path")?;
            let path = location.in_both_forms();
            session.out.line(&format!("{path}\n"))?;
            session.out.heading("Metadata")?;
            session.out.pairs(&object(&data["metadata"]))?;
            session.out.line("")?;
            session.out.heading("Data")?;
        }
        session.out.pairs(&secret)
    }

    /// A deleted version is no error here: its metadata is printed.
    fn print_as_vault(
        &self,
        session: &Session,
        location: &Location,
        response: &Response,
    ) -> Result<(), Failure> {
        let (out, data, path) = (session.out, data_of(response), location.route("data"));
        let fields = if location.is_versioned() { &data["data"] } else { &data };
        match self.field.as_deref() {
            field if !location.is_versioned() && field.is_some() => {
                secret::print(out, response, field)
            }
            Some(_) if fields.is_null() => {
                Err(Failure::new(EXIT_REFUSED, format!("No data found at {path}")))
            }
            Some(name @ "data") => {
                secret::print_field(out, name, fields.get(name).unwrap_or(fields))
            }
            Some(name) => secret::print_field(out, name, &fields[name]),
            None if out.is_json() => secret::print(out, response, None),
            None => {
                if location.is_versioned() {
                    secret::print_path(out, "Secret Path", &path)?;
                    secret::print_section(out, "Metadata", &data["metadata"])?;
                    out.line("")?;
                }
                if fields.is_null() {
                    return Ok(());
                }
                secret::print_section(out, "Data", fields)
            }
        }
    }
}

impl Export {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let session = &session.without_wrapping()?;
        let location = self.path.locate(session).await?;
        let read = session.call(Request::get(&location.route("data"))).await;
        let mut data =
            data_of(&read.map_err(|failure| explain_missing(session, failure, &location))?);
        let values = if location.is_versioned() { data["data"].take() } else { data };
        let Json::Object(keys) = &values else {
            return Err(Failure::local("the server's response has no keys"));
        };
        let (text, warnings) = match (session.out.is_json(), &self.out) {
            (true, None) => return session.out.json(&values),
            (true, Some(_)) => (format!("{values:#}\n"), Vec::new()),
            (false, _) => holdfast_text::format_env(keys).map_err(Failure::local)?,
        };
        warnings.iter().for_each(|warning| print_stderr(&one_line(&format!("warning: {warning}"))));
        let Some(file) = &self.out else {
            return session.out.bytes(text.as_bytes());
        };
        NewFile::create(file)?.write(&text).map_err(cannot("write", file))?;
        session.out.done(&format!("Wrote {}. Keys: {}.", file.display(), keys.len()))
    }
}

/// Says whether the secret of a failed read is missing or deleted.
pub(super) fn explain_missing(session: &Session, failure: Failure, location: &Location) -> Failure {
    let failure = explain_deleted(failure, location, &session.namespace_flag());
    name_missing(failure, &format!("no secret at {}", location.shown()))
}

/// Names the path as people write it if nothing is there.
fn name_missing(failure: Failure, text: &str) -> Failure {
    if failure.text.starts_with(explain::NOTHING_AT) {
        return failure.map_text(|_| text.to_owned());
    }
    failure
}

/// For a deleted version, replaces the error text with one that names the version.
fn explain_deleted(mut failure: Failure, location: &Location, flag: &str) -> Failure {
    let body = failure.body.clone().unwrap_or_default();
    let metadata = &body["data"]["metadata"];
    if location.is_versioned() && metadata.is_object() {
        let version = &metadata["version"];
        failure.text = if metadata["destroyed"] == true {
            format!("version {version} is destroyed and cannot be restored")
        } else {
            let path = quoted(&location.shown());
            format!(
                "version {version} is deleted; `holdfast kv undelete --versions {version} {path}{flag}` restores it"
            )
        };
    }
    failure
}

impl List {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (path, mount) = (self.path.unwrap_or_default(), self.mount);
        let location = SecretPath { path, mount }.locate(session).await?;
        let listed = paths::list(session, &location.route("metadata"), self.recursive, false).await;
        let missing = format!("no secrets below {}", location.shown());
        listed.map_err(|failure| name_missing(failure, &missing))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_version_is_named_in_the_error() {
        let body = |metadata: Json| {
            Some(serde_json::json!({ "data": { "data": null, "metadata": metadata } }))
        };
        let failure = |body| Failure::new(2, "the server answered 404").with_body(body);
        let location = Location::versioned("secret").at("app/db");
        let deleted = explain_deleted(
            failure(body(serde_json::json!({ "version": 3, "destroyed": false }))),
            &location,
            " --namespace t",
        );
        assert!(
            deleted
                .text
                .contains("`holdfast kv undelete --versions 3 secret/app/db --namespace t`"),
            "{}",
            deleted.text
        );
        let destroyed = explain_deleted(
            failure(body(serde_json::json!({ "version": 3, "destroyed": true }))),
            &location,
            "",
        );
        assert!(destroyed.text.contains("is destroyed"), "{}", destroyed.text);
        assert_eq!(explain_deleted(failure(None), &location, "").text, "the server answered 404");
    }
}
