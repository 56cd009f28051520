//! What the routes for troubleshooting see of a node's process.

use crate::config::{Config, LogFormat, TlsChoice};
use crate::{monitor, telemetry};
use holdfast_request::{LogReader, Process};
use serde_json::{Map, Value as Json, json};
use std::path::PathBuf;
use tracing::Level;

/// A node with the configuration that it was started with.
pub(crate) struct OwnProcess(pub(crate) Config);

impl Process for OwnProcess {
    /// Names each key, so that a new setting with a credential is not shown by accident.
    fn configuration(&self) -> Map<String, Json> {
        let config = &self.0;
        let api_addr = config.member().map(|own| &own.api_addr);
        let peer_addr = config.member().map(|own| &own.peer_addr);
        let mut listener = json!({
            "address": config.api.listen,
            "cluster_address": config.peer_listen(),
            "tls_disable": matches!(config.api.tls, TlsChoice::Word(_)),
        });
        if let TlsChoice::Files(files) = &config.api.tls {
            listener["tls_cert_file"] = files.cert_file.to_string_lossy().into();
            listener["tls_key_file"] = files.key_file.to_string_lossy().into();
            if let Some(ca_file) = &files.client_ca_file {
                listener["tls_require_and_verify_client_cert"] = true.into();
                listener["tls_client_ca_file"] = ca_file.to_string_lossy().into();
            }
        }
        let seals = config
            .seals
            .iter()
            .map(|seal| (seal.name(), seal.kind()))
            .chain([("shamir", "shamir")])
            .map(|(name, kind)| json!({ "name": name, "type": kind, "disabled": false }));
        let format = match config.log.format {
            LogFormat::Text => "standard",
            LogFormat::Json => "json",
        };
        let storage =
            json!({ "type": "raft", "redirect_addr": api_addr, "cluster_addr": peer_addr });
        let plugins = config.plugins.directory.clone().unwrap_or_default();
        let shown = [
            ("api_addr", json!(api_addr)),
            ("cluster_addr", json!(peer_addr)),
            ("cluster_name", json!(config.cluster.name)),
            // As in Vault, 0 stands for the system's TTL.
            ("default_lease_ttl", json!(0)),
            ("max_lease_ttl", json!(0)),
            ("enable_ui", json!(true)),
            ("listeners", json!([{ "type": "tcp", "config": listener }])),
            ("log_format", json!(format)),
            ("log_level", json!(config.log.level)),
            ("plugin_directory", json!(plugins.to_string_lossy())),
            ("raw_storage_endpoint", json!(false)),
            ("seals", seals.collect()),
            ("storage", storage),
        ];
        Map::from_iter(shown.map(|(name, value)| (name.to_owned(), value)))
    }

    fn data_directory(&self) -> PathBuf {
        self.0.node.data_dir.clone()
    }

    fn levels(&self) -> Vec<(&'static str, Level)> {
        telemetry::loggers()
    }

    fn set_level(&self, logger: Option<&str>, level: Option<Level>) {
        telemetry::set_logger(logger, level);
    }

    fn monitor(&self, level: Level, is_json: bool) -> Option<Box<dyn LogReader>> {
        monitor::reader(level, is_json)
    }
}
