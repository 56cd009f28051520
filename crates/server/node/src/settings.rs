//! Applies the cluster settings together with those of the node's file, and notices changes of that file.
//!
//! A sealed node cannot read the cluster settings. It uses the copy in its data directory, which it wrote while it was
//! unsealed, so that it stays reachable through a load balancer without trusting what other hosts replicate.

use crate::certificates::{Stamp, stamp};
use crate::config::{Config, ConfigError};
use crate::reload::changed_sections;
use crate::security::SecuritySettings;
use holdfast_api::{Proxies, TrustedProxies};
use holdfast_consensus::{Consensus, ReadLeases};
use holdfast_membership::own_state::SettingsReport;
use holdfast_membership::settings::{ClusterSettings, SettingsRevision};
use holdfast_request::NodeService;
use holdfast_transport::replace_secret_file;
use holdfast_types::NodeId;
use serde_json::{Value as Json, json};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The settings of a running node that need no restart.
pub(crate) struct LiveSettings {
    started: Config,
    config_file: Stamp,
    consensus: Consensus,
    /// Of each API listener.
    proxies: Vec<Arc<Proxies>>,
    of_cluster: SettingsRevision,
    copy_file: PathBuf,
    is_copy_saved: bool,
    ignores_cluster_proxies: bool,
    security: SecuritySettings,
    pub(crate) allow_faults: bool,
    pub(crate) report: SettingsReport,
}

impl LiveSettings {
    /// Applies the file and the saved copy. Call it before the listeners serve.
    pub(crate) fn new(config: &Config, consensus: Consensus, proxies: Vec<Arc<Proxies>>) -> Self {
        let copy_file = config.node.data_dir.join("cluster-settings.json");
        let copy = read_copy(&copy_file).inspect_err(|error| {
            let file = copy_file.display();
            tracing::error!(%file, %error, "cluster settings do not apply until this node is unsealed");
        });
        let mut settings = Self {
            started: config.clone(),
            config_file: None,
            allow_faults: config.gameday.allow_faults,
            ignores_cluster_proxies: config.api.ignore_cluster_proxies,
            security: SecuritySettings::default(),
            consensus,
            proxies,
            is_copy_saved: copy.is_ok(),
            of_cluster: copy.unwrap_or_default(),
            copy_file,
            report: SettingsReport::default(),
        };
        settings.report.of_file = settings_in(config);
        if let Err(error) = settings.apply() {
            tracing::error!(error, "cluster settings not applied");
        }
        settings
    }

    /// On an unsealed node, reads the cluster settings and saves their copy.
    pub(crate) async fn read_cluster(&mut self, service: &NodeService) -> Result<(), String> {
        if service.barrier().is_sealed() {
            return Ok(());
        }
        let read = service
            .cluster_settings(&self.of_cluster)
            .await
            .map_err(|error| format!("cannot read the cluster settings: {error}"))?;
        if read != self.of_cluster {
            tracing::info!(revision = read.number, "cluster settings changed");
            (self.of_cluster, self.is_copy_saved) = (read, false);
        }
        if !self.is_copy_saved {
            let mut copy = json!(self.of_cluster);
            copy["holder_address"] = json!(self.of_cluster.holder_address);
            replace_secret_file(&self.copy_file, copy.to_string().as_bytes())
                .map_err(|error| format!("cannot write {}: {error}", self.copy_file.display()))?;
            self.is_copy_saved = true;
        }
        Ok(())
    }

    /// Reads the configuration file if it has changed. Only `peer.tls_names` does not wait for a reload.
    pub(crate) fn read_file(&mut self, is_reload: bool) -> Result<(), String> {
        let Some(file) = &self.started.file else {
            return Ok(());
        };
        let (now, report) = (stamp(file), &mut self.report);
        if !is_reload && now.is_some() && now == self.config_file {
            return Ok(());
        }
        // Messages can quote the file, which can contain the credentials of a seal.
        let loaded = Config::load(file).map_err(|error| match error {
            ConfigError::Value { key, .. } => format!("{key} in {} is not valid", file.display()),
            _ => format!("cannot read or parse {}", file.display()),
        });
        report.configuration_error = loaded.as_ref().err().cloned();
        self.config_file = now.filter(|_| loaded.is_ok());
        let config = loaded?;
        if is_reload {
            report.of_file = settings_in(&config);
            self.ignores_cluster_proxies = config.api.ignore_cluster_proxies;
            self.allow_faults = config.gameday.allow_faults;
        }
        report.of_file.tls_names.clone_from(&config.peer.tls_names);
        report.pending_reload = report.of_file != settings_in(&config)
            || self.ignores_cluster_proxies != config.api.ignore_cluster_proxies
            || self.allow_faults != config.gameday.allow_faults;
        report.pending_restart = changed_sections(&self.started, config);
        Ok(())
    }

    /// Passes changed settings to the listeners and to consensus.
    pub(crate) fn apply(&mut self) -> Result<(), String> {
        self.report.holder_address.clone_from(&self.of_cluster.holder_address);
        self.security.report(&self.started, self.allow_faults, &mut self.report);
        let of_file = self.report.of_file.clone();
        let mut of_cluster = self.of_cluster.settings.clone();
        if self.ignores_cluster_proxies {
            of_cluster = of_cluster.without_proxies();
        }
        let settings = of_cluster.over(of_file);
        if settings != self.report.applied {
            let trusted = TrustedProxies::of(&settings)?;
            for proxies in &self.proxies {
                proxies.replace(trusted.clone());
            }
            self.consensus.set_read_leases(read_leases(&settings).as_ref());
            self.report.applied = settings;
        }
        Ok(())
    }
}

fn read_copy(file: &Path) -> io::Result<SettingsRevision> {
    let copy: SettingsRevision = match std::fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => SettingsRevision::default(),
        bytes => {
            let copy: Json = serde_json::from_slice(&bytes?)?;
            SettingsRevision {
                holder_address: copy["holder_address"].as_str().map(str::to_owned),
                ..serde_json::from_value(copy)?
            }
        }
    };
    TrustedProxies::of(&copy.settings).map_err(io::Error::other)?;
    Ok(copy)
}

fn settings_in(config: &Config) -> ClusterSettings {
    ClusterSettings {
        tls_names: config.peer.tls_names.clone(),
        read_leases: Some(config.cluster.read_leases),
        read_lease_holders: Some(config.cluster.read_lease_holders.clone()),
        read_lease_regions: Some(config.cluster.read_lease_regions.clone()),
        ..config.api.proxy_settings()
    }
}

fn read_leases(settings: &ClusterSettings) -> Option<ReadLeases> {
    let holders = settings.read_lease_holders.iter().flatten();
    let regions = settings.read_lease_regions.iter().flatten();
    settings.read_leases?.then(|| ReadLeases {
        nodes: holders.copied().map(NodeId).collect(),
        regions: regions.cloned().collect(),
    })
}
