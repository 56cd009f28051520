//! `holdfast plugin register`, `deregister` and `reload`: external plugins.

use super::catalog::{CATALOG, TYPES};
use crate::failure::Failure;
use crate::response::{data_of, elements};
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use serde_json::{Value as Json, json};

#[derive(Subcommand)]
pub(crate) enum ExternalPlugin {
    /// Register an external plugin.
    ///
    /// Every node needs the file in its `plugins.directory`.
    Register(Register),
    /// Remove an external plugin from the catalog.
    ///
    /// Its mounts or connections stop working, and their leases cannot be revoked until it is registered again.
    Deregister(Named),
    /// Restart an external plugin, if it starts.
    ///
    /// A database plugin is tried on the node that is asked, and others on the leader.
    Reload(Reload),
}

#[derive(Args)]
pub(crate) struct Named {
    /// Type of the plugin.
    #[arg(value_name = "TYPE", value_parser = TYPES)]
    kind: String,
    /// Name of the plugin: the type of its mounts, or the `plugin_name` of its connections.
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
    #[arg(long, value_name = "NAME", required_unless_present = "mounts")]
    plugin: Option<String>,
    /// Type of the plugin; by default any.
    #[arg(long = "type", value_name = "TYPE", value_parser = TYPES)]
    kind: Option<String>,
    /// Restart only the plugins of these mounts, such as `dir` or `auth/kerberos`.
    #[arg(long, value_name = "PATH", value_delimiter = ',', conflicts_with_all = ["plugin", "kind"])]
    mounts: Vec<String>,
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
    let (kind, name) = (&command.named.kind, &command.named.name);
    let body = json!({
        "command": command.file.as_ref().unwrap_or(name),
        "sha256": command.sha256,
        "args": command.args,
        "env": command.env,
        "version": command.named.version,
    });
    let request = Request::post(&format!("{CATALOG}/{kind}/{name}"), body);
    session.call(request).await?;
    session
        .out
        .success(&format!("Registered the plugin {name}."), &format!("Registered plugin: {name}"))
}

async fn deregister(session: &Session, named: Named) -> Result<(), Failure> {
    let (kind, name) = (&named.kind, &named.name);
    let version = named.version.as_deref().unwrap_or_default();
    let path = format!("{CATALOG}/{kind}/{name}");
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
    let (scope, name) = (&command.scope, command.plugin.as_deref().unwrap_or_default());
    let any = json!({ "scope": scope, "plugin": name, "mounts": command.mounts });
    let mut request = Request::post("sys/plugins/reload/backend", any);
    if command.mounts.is_empty() {
        // A policy may allow only the route of one database plugin.
        let kind = command.kind.as_deref().unwrap_or("database");
        let typed =
            Request::post(&format!("sys/plugins/reload/{kind}/{name}"), json!({ "scope": scope }));
        if command.kind.is_some() || !is_of_mounts(session, name).await {
            request = typed;
        }
    }
    let body = session.call(request).await?.body.unwrap_or_default();
    if body["warnings"][0].is_string() && !session.is_vault() {
        return Err(Failure::local(format!("{name} is not in the catalog")));
    }
    let (what, of_vault) = match command.mounts.join(" ") {
        paths if paths.is_empty() => (format!("the plugin {name}"), format!("plugin: {name}")),
        paths => (format!("the mounts {paths}"), format!("mounts: [{paths}]")),
    };
    let of_vault = match (scope, body["data"]["reload_id"].as_str()) {
        (Some(_), Some(id)) => format!("Reloading {of_vault}, reload_id: {id}"),
        _ => format!("Reloaded {of_vault}"),
    };
    session.out.success(&format!("Reloaded {what}."), &of_vault)
}

/// Whether the catalog has a secrets or auth plugin with this name. A caller who may not read it learns that from the reload.
async fn is_of_mounts(session: &Session, name: &str) -> bool {
    let catalog = session.client.call(Request::get(CATALOG)).await;
    catalog.is_ok_and(|catalog| {
        let is_it = |plugin: &Json| plugin["name"] == name && plugin["type"] != "database";
        elements(&data_of(&catalog)["detailed"]).iter().any(is_it)
    })
}
