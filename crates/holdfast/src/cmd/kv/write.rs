//! `holdfast kv put | patch | delete | undelete | destroy`.

use super::SecretPath;
use super::location::Location;
use crate::failure::Failure;
use crate::input;
use crate::session::Session;
use clap::Args;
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

#[derive(Args)]
pub(crate) struct Versions {
    #[command(flatten)]
    path: SecretPath,
    /// Version numbers, separated by commas.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', required = true)]
    versions: Vec<u64>,
}

impl Put {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let data = input::object(&self.data)?;
        let location = self.path.locate(session).await?;
        if self.cas.is_some() {
            location.require_versions()?;
        }
        let body = if location.is_versioned() {
            versioned(data, self.cas)
        } else {
            Json::Object(data)
        };
        let response = session
            .call(Request::post(&location.route("data"), body))
            .await?;
        written(session, &location, &response)
    }
}

impl Patch {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut data = input::object(&self.data)?;
        data.extend(self.remove.into_iter().map(|key| (key, Json::Null)));
        if data.is_empty() {
            return Err(Failure::local(
                "nothing to change: pass key=value or --remove-data KEY",
            ));
        }
        let location = self.path.locate(session).await?;
        location.require_versions()?;
        let response = session
            .call(Request::patch(
                &location.route("data"),
                versioned(data, self.cas),
            ))
            .await?;
        written(session, &location, &response)
    }
}

fn versioned(data: Map<String, Json>, cas: Option<u64>) -> Json {
    match cas {
        Some(cas) => json!({ "data": data, "options": { "cas": cas } }),
        None => json!({ "data": data }),
    }
}

fn written(session: &Session, location: &Location, response: &Response) -> Result<(), Failure> {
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
            return versions.run(session, "delete", "Deleted").await;
        }
        let location = self.path.locate(session).await?;
        let mut request = Request::delete(&location.route("data"));
        if self.delete_copies {
            location.require_versions()?;
            request = request.query("delete_copies", "true");
        }
        session.call(request).await?;
        session
            .out
            .done(&format!("Deleted (if it existed): {}", location.shown()))
    }
}

impl Versions {
    pub(super) async fn run(
        self,
        session: &Session,
        kind: &str,
        done: &str,
    ) -> Result<(), Failure> {
        let (location, versions) = (self.path.locate(session).await?, self.versions);
        location.require_versions()?;
        let request = Request::post(&location.route(kind), json!({ "versions": versions }));
        session.call(request).await?;
        let text = format!("{done} versions {versions:?} of {}", location.shown());
        session.out.done(&text)
    }
}
