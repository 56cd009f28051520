//! `holdfast plugin register`, `deregister` and `reload`: external database plugins.

use crate::failure::Failure;
use crate::response::data_of;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use serde_json::json;

const CATALOG: &str = "sys/plugins/catalog/database";
const TYPES: [&str; 1] = ["database"];

#[derive(Subcommand)]
pub(crate) enum ExternalPlugin {
    /// Register an external database plugin.
    ///
    /// Every node needs the file in its `plugins.directory`.
    Register(Register),
    /// Remove an external database plugin from the catalog.
    ///
    /// Its connections stop working, and their leases cannot be revoked until it is registered again.
    Deregister(Named),
    /// Restart an external database plugin on all nodes, if it starts on the one that is asked.
    Reload(Reload),
}

#[derive(Args)]
pub(crate) struct Named {
    /// Type of the plugin.
    #[arg(value_name = "TYPE", value_parser = TYPES)]
    kind: String,
    /// Name of the plugin: the `plugin_name` of its connections.
    name: String,
    /// Semantic version of the plugin, such as v1.2.3.
    #[arg(long, value_name = "VERSION")]
    version: Option<String>,
}

#[derive(Args)]
pub(crate) struct Register {
    #[command(flatten)]
    named: Named,
    /// SHA-256 checksum of the file, in hexadecimal.
    #[arg(long, value_name = "HEX")]
    sha256: String,
    /// Name of the file in the plugin directory; by default the plugin's name.
    #[arg(long = "command", value_name = "FILE")]
    file: Option<String>,
    /// An argument of the plugin. Can be repeated.
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    args: Vec<String>,
    /// An environment variable of the plugin. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    env: Vec<String>,
}

#[derive(Args)]
pub(crate) struct Reload {
    /// Name of the plugin.
    #[arg(long, value_name = "NAME")]
    plugin: String,
    /// Type of the plugin.
    #[arg(long = "type", value_name = "TYPE", value_parser = TYPES, default_value = "database")]
    kind: String,
    /// For scripts written for Vault. A reload always applies to all nodes.
    #[arg(long, value_name = "SCOPE", value_parser = ["global"])]
    scope: Option<String>,
}

impl ExternalPlugin {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Register(command) => register(session, command).await,
            Self::Deregister(named) => deregister(session, named).await,
            Self::Reload(command) => reload(session, command).await,
        }
    }
}

async fn register(session: &Session, command: Register) -> Result<(), Failure> {
    let name = &command.named.name;
    let body = json!({
        "command": command.file.as_ref().unwrap_or(name),
        "sha256": command.sha256,
        "args": command.args,
        "env": command.env,
        "version": command.named.version,
    });
    let request = Request::post(&format!("{CATALOG}/{name}"), body);
    session.call(request).await?;
    session
        .out
        .success(&format!("Registered the plugin {name}."), &format!("Registered plugin: {name}"))
}

async fn deregister(session: &Session, named: Named) -> Result<(), Failure> {
    let (kind, name) = (&named.kind, &named.name);
    let version = named.version.as_deref().unwrap_or_default();
    let path = format!("{CATALOG}/{name}");
    // The server reports success also if nothing is removed.
    let Some(found) = session.find(Request::get(&path).query("version", version)).await? else {
        let text = format!(
            "Plugin {name:?} (type: {kind:?}, version {version:?}) does not exist in the catalog"
        );
        if session.is_vault() {
            return session.out.line(&text);
        }
        return Err(Failure::local(text).with_hint("`holdfast plugin list` shows the versions"));
    };
    if data_of(&found)["builtin"] == true {
        let text = format!("{name} is a built-in plugin and cannot be deregistered");
        return Err(Failure::local(text));
    }
    let request = Request::delete(&path).query("version", version);
    session.call(request).await?;
    session.out.success(
        &format!("Deregistered the plugin {name}."),
        &format!("Deregistered {kind} plugin: {name}"),
    )
}

async fn reload(session: &Session, command: Reload) -> Result<(), Failure> {
    let (kind, name) = (&command.kind, &command.plugin);
    let path = format!("sys/plugins/reload/{kind}/{name}");
    let request = Request::post(&path, json!({ "scope": command.scope }));
    let body = session.call(request).await?.body.unwrap_or_default();
    if body["warnings"][0].is_string() && !session.is_vault() {
        return Err(Failure::local(format!("{name} is not in the catalog")));
    }
    let of_vault = match (&command.scope, body["data"]["reload_id"].as_str()) {
        (Some(_), Some(id)) => format!("Reloading plugin: {name}, reload_id: {id}"),
        _ => format!("Reloaded plugin: {name}"),
    };
    let text = format!("Reloaded the plugin {name}.");
    session.out.success(&text, &of_vault)
}
