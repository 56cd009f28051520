//! `holdfast plugin` and `holdfast version-history`: what the server can run, and since when.

use super::external_plugin::ExternalPlugin;
use super::paths::print_response;
use crate::failure::Failure;
use crate::response::{data_of, elements};
use crate::session::Session;
use crate::vault::text::{cell, cells, shaped};
use crate::vault::{self, secret};
use clap::Subcommand;
use holdfast_client::Request;
use serde_json::{Value as Json, json};

pub(super) const CATALOG: &str = "sys/plugins/catalog";
pub(super) const TYPES: [&str; 3] = ["auth", "database", "secret"];

#[derive(Subcommand)]
pub(crate) enum Plugin {
    /// List the auth methods, database plugins and secrets engines.
    List {
        /// List only the plugins of this type.
        #[arg(value_name = "TYPE", value_parser = TYPES)]
        kind: Option<String>,
        /// Also show the deprecation status.
        #[arg(long)]
        detailed: bool,
    },
    /// Show a plugin.
    Info {
        /// Type of the plugin.
        #[arg(value_name = "TYPE", value_parser = TYPES)]
        kind: String,
        /// Name of the plugin, such as approle.
        name: String,
        /// Print only this field, without formatting.
        #[arg(long, value_name = "NAME")]
        field: Option<String>,
        /// Semantic version of an external plugin, such as v1.2.3.
        #[arg(long, value_name = "VERSION")]
        version: Option<String>,
    },
    #[command(flatten)]
    External(ExternalPlugin),
}

impl Plugin {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (kind, name, field, version) = match self {
            Self::List { kind, detailed } => return list(session, kind.as_deref(), detailed).await,
            Self::External(command) => return command.run(session).await,
            Self::Info { kind, name, field, version } => (kind, name, field, version),
        };
        let mut request = Request::get(&format!("{CATALOG}/{kind}/{name}"));
        if let Some(version) = version {
            request = request.query("version", version);
        }
        let response = session.read(request).await?;
        if !session.is_vault() {
            return print_response(session, &response, field.as_deref());
        }
        let defaults = json!({
            "args": [], "builtin": false, "command": "", "deprecation_status": "", "name": "",
            "oci_image": "", "runtime": "", "sha256": "", "version": "",
        });
        let info = shaped(&data_of(&response), defaults);
        match field {
            Some(name) => secret::print_field(session.out, &name, &info[&name]),
            None if session.out.is_json() => session.out.json(&info),
            None => secret::print_rows(session.out, &vault::text::rows(&info)),
        }
    }
}

async fn list(session: &Session, kind: Option<&str>, detailed: bool) -> Result<(), Failure> {
    let response = session.call(Request::get(CATALOG)).await?;
    let is_listed = |own: &str| kind.is_none_or(|kind| kind == own);
    let data = data_of(&response);
    let plugins: Vec<_> = elements(&data["detailed"])
        .iter()
        .filter(|plugin| is_listed(&cell(&plugin["type"])))
        .collect();
    if session.out.is_json() {
        let mut catalog = json!({ "details": plugins });
        for kind in TYPES.into_iter().filter(|kind| is_listed(kind)) {
            catalog[kind] = data[kind].clone();
        }
        return session.out.json(&catalog);
    }
    let (headings, names): (&[&str], _) = match (detailed, kind) {
        (true, _) => (
            &["Name", "Type", "Version", "Container", "Deprecation Status"],
            "name type version container deprecation_status",
        ),
        (false, None) => (&["Name", "Type", "Version"], "name type version"),
        (false, Some(_)) => (&["Name", "Version"], "name version"),
    };
    let row = |plugin: &Json| {
        let mut plugin = plugin.clone();
        plugin["container"] = (!cell(&plugin["oci_image"]).is_empty()).into();
        cells(&plugin, names)
    };
    session.out.table(headings, &plugins.into_iter().map(row).collect::<Vec<_>>())
}

pub(crate) async fn version_history(session: &Session) -> Result<(), Failure> {
    let response = session.call(Request::list("sys/version-history")).await?;
    if session.out.is_json() {
        return print_response(session, &response, None);
    }
    let data = data_of(&response);
    let row = |version: String| {
        let times = cells(&data["key_info"][&version], "timestamp_installed build_date");
        [vec![version], times].concat()
    };
    let rows: Vec<_> = response.keys().into_iter().map(row).collect();
    session.out.table(&["Version", "Installation Time", "Build Date"], &rows)
}
