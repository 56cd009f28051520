//! `holdfast kv get | list`.

use super::{Location, SecretPath};
use crate::cmd::paths::{self, print_keys};
use crate::explain;
use crate::failure::Failure;
use crate::output::quoted;
use crate::response::data_of;
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::Value as Json;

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

/// List the keys below a path.
#[derive(Args)]
pub(crate) struct List {
    #[command(flatten)]
    path: SecretPath,
    /// List recursively.
    #[arg(long)]
    recursive: bool,
}

impl Get {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let location = self.path.locate(session).await?;
        let mut request = Request::get(&location.route("data"));
        if let Some(version) = self.version {
            location.require_versions()?;
            request = request.query("version", version.to_string());
        }
        let response = session
            .call(request)
            .await
            .map_err(|failure| explain_deleted(failure, &location))
            .map_err(|failure| {
                name_missing(failure, &format!("no secret at {}", location.shown()))
            })?;
        if response.is_wrapped() {
            return paths::print_response(session, &response, self.field.as_deref());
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
}

/// Names the path as people write it if nothing is there.
fn name_missing(failure: Failure, text: &str) -> Failure {
    if failure.text.starts_with(explain::NOTHING_AT) {
        return Failure {
            text: text.to_owned(),
            ..failure
        };
    }
    failure
}

/// For a deleted version, replaces the error text with one that names the version.
fn explain_deleted(mut failure: Failure, location: &Location) -> Failure {
    let body = failure.body.clone().unwrap_or_default();
    let metadata = &body["data"]["metadata"];
    if location.is_versioned() && metadata.is_object() {
        let version = &metadata["version"];
        failure.text = if metadata["destroyed"] == true {
            format!("version {version} is destroyed and cannot be restored")
        } else {
            let path = quoted(&location.shown());
            format!(
                "version {version} is deleted; `holdfast kv undelete --versions {version} {path}` restores it"
            )
        };
    }
    failure
}

impl List {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let location = self.path.locate(session).await?;
        let route = location.route("metadata");
        let request = if self.recursive {
            Request::scan(&route)
        } else {
            Request::list(&route)
        };
        let keys = session.call(request).await;
        let missing = format!("no secrets below {}", location.shown());
        let keys = keys.map_err(|failure| name_missing(failure, &missing))?;
        print_keys(session, &keys)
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
        let failure = |body| Failure {
            code: 2,
            text: "the server answered 404".to_owned(),
            body,
        };
        let location = Location::versioned("secret").at("app/db");
        let deleted = explain_deleted(
            failure(body(
                serde_json::json!({ "version": 3, "destroyed": false }),
            )),
            &location,
        );
        assert!(
            deleted
                .text
                .contains("`holdfast kv undelete --versions 3 secret/app/db`"),
            "{}",
            deleted.text
        );
        let destroyed = explain_deleted(
            failure(body(serde_json::json!({ "version": 3, "destroyed": true }))),
            &location,
        );
        assert!(
            destroyed.text.contains("is destroyed"),
            "{}",
            destroyed.text
        );
        assert_eq!(
            explain_deleted(failure(None), &location).text,
            "the server answered 404"
        );
    }
}
