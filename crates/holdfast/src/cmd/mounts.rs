//! `holdfast secrets` and `holdfast auth`: the mount table, which holds secrets engines and auth methods.

use super::paths::{self};
use crate::failure::Failure;
use crate::input;
use crate::output::plain_text;
use crate::response::without_nulls;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};

/// Route of the secrets engines.
pub(crate) const SECRETS: &str = "sys/mounts";
/// Route of the auth methods.
pub(crate) const AUTH: &str = "sys/auth";

#[derive(Subcommand)]
pub(crate) enum Mounts {
    Enable(Enable),
    /// Disable a mount and delete all its data.
    Disable {
        /// Mount path.
        path: String,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// List the mounts.
    List,
    Tune(Tune),
}

/// Enable a secrets engine or an auth method.
#[derive(Args)]
pub(crate) struct Enable {
    /// Type of the engine or method, such as kv-v2 or userpass.
    #[arg(value_name = "TYPE")]
    kind: String,
    /// Mount path. Defaults to the type.
    #[arg(long)]
    path: Option<String>,
    /// Version of the engine; the same as `--option version=NUMBER`.
    #[arg(long, value_name = "NUMBER")]
    version: Option<u8>,
    #[command(flatten)]
    settings: Settings,
}

/// Show or change the settings of a mount.
#[derive(Args)]
pub(crate) struct Tune {
    /// Mount path.
    path: String,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Args)]
struct Settings {
    /// Description, shown in lists.
    #[arg(long)]
    description: Option<String>,
    /// Default TTL of leases and tokens, such as 1h.
    #[arg(long, value_name = "DURATION")]
    default_lease_ttl: Option<String>,
    /// Maximum TTL of leases and tokens.
    #[arg(long, value_name = "DURATION")]
    max_lease_ttl: Option<String>,
    /// Option of the engine or method. Can be repeated.
    #[arg(long = "option", alias = "options", value_name = "KEY=VALUE")]
    options: Vec<String>,
}

impl Mounts {
    /// `table` is [`SECRETS`] or [`AUTH`].
    pub(crate) async fn run(self, session: &Session, table: &str) -> Result<(), Failure> {
        match self {
            Self::Enable(enable) => enable.run(session, table).await,
            Self::Disable { path, yes } => {
                let path = path.trim_matches('/');
                let question = format!("Disable {path}/ and delete all its data?");
                input::confirm(&question, yes)?;
                let request = Request::delete(&format!("{table}/{path}"));
                session.call(request).await?;
                session
                    .out
                    .done(&format!("Disabled (if it existed): {path}/"))
            }
            Self::List => list(session, table).await,
            Self::Tune(tune) => tune.run(session, table).await,
        }
    }
}

impl Enable {
    async fn run(self, session: &Session, table: &str) -> Result<(), Failure> {
        let path = self.path.as_deref().unwrap_or(&self.kind);
        let path = path.trim_matches('/').to_owned();
        let mut body = self.settings.into_body()?;
        if let Some(version) = self.version {
            let options = body.entry("options").or_insert_with(|| Map::new().into());
            options["version"] = Json::from(version.to_string());
        }
        // Vault reads these two from `config` here, and from the top level in `tune`.
        let config: Map<String, Json> = ["default_lease_ttl", "max_lease_ttl"]
            .into_iter()
            .filter_map(|name| body.remove_entry(name))
            .collect();
        body.insert("config".to_owned(), Json::Object(config));
        body.insert("type".to_owned(), Json::from(self.kind.as_str()));
        let request = Request::post(&format!("{table}/{path}"), Json::Object(body));
        session.call(request).await?;
        session
            .out
            .done(&format!("Enabled: {} at {path}/", self.kind))
    }
}

impl Tune {
    async fn run(self, session: &Session, table: &str) -> Result<(), Failure> {
        let path = self.path.trim_matches('/');
        let route = format!("{table}/{path}/tune");
        let body = self.settings.into_body()?;
        if body.is_empty() {
            return paths::show(session, Request::get(&route)).await;
        }
        session
            .call(Request::post(&route, Json::Object(body)))
            .await?;
        session.out.done(&format!("Tuned: {path}/"))
    }
}

impl Settings {
    fn into_body(self) -> Result<Map<String, Json>, Failure> {
        let options = input::text_pairs(&self.options, "--option")?;
        Ok(without_nulls(&json!({
            "description": self.description,
            "default_lease_ttl": self.default_lease_ttl,
            "max_lease_ttl": self.max_lease_ttl,
            "options": (!options.is_empty()).then_some(options),
        })))
    }
}

async fn list(session: &Session, table: &str) -> Result<(), Failure> {
    let response = session.call(Request::get(table)).await?;
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    let row = |(path, mount): (&String, &Json)| {
        let text = |pointer: &str| {
            let value = mount.pointer(pointer).filter(|value| !value.is_null());
            value.map(plain_text).unwrap_or_default()
        };
        let fields = ["/type", "/options/version", "/accessor", "/description"];
        let mut row = vec![path.clone()];
        row.extend(fields.map(text));
        row
    };
    let mut rows: Vec<Vec<String>> = response.data().into_iter().flatten().map(row).collect();
    rows.sort();
    let headings = ["Path", "Type", "Version", "Accessor", "Description"];
    session.out.table(&headings, &rows)
}
