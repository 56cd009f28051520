//! Checks a configuration and the files that it names, as the current user.
//!
//! It only reads: it opens no port, does not lock the data directory, and contacts no seal. So it
//! can run beside the node.

use crate::certificates::{api_files, now_s};
use crate::config::{Config, OPEN_FILES_MIN};
use crate::reload::without_excerpt;
use crate::start::{StartError, load_identity};
use holdfast_bootstrap::{Folder, INVITATION_FILE, NodeAddress};
use holdfast_connectors::seal::{Seal, check_secret_file};
use holdfast_transport::certificate_expires_at;
use rustix::fs::{Access, access};
use rustix::process::{Resource, getrlimit};
use std::error::Error;
use std::path::Path;
use toml::Value;
use zeroize::Zeroizing;

/// Keys whose files have checks of their own. The node erases the one of `peer.ca_key_file`.
const CHECKED: [&str; 7] = [
    "peer.ca_file",
    "peer.ca_key_file",
    "peer.cert_file",
    "peer.key_file",
    "api.tls.cert_file",
    "api.tls.client_ca_file",
    "api.tls.key_file",
];
/// Keys of seals whose files contain credentials.
const SECRET_FILES: [&str; 3] = ["token_file", "pin_file", "credentials_file"];
/// A certificate that expires within this many days gets a warning.
const EXPIRY_DAYS: i64 = 30;

/// What is wrong with a configuration. Each text begins with the key, variable or file.
#[derive(Debug, Default)]
pub struct Preflight {
    /// What prevents the node from starting, or a seal or a variable from working.
    pub errors: Vec<String>,
    /// What the node starts in spite of.
    pub warnings: Vec<String>,
}

impl Preflight {
    /// Checks a configuration file, with the keys that environment variables set.
    pub async fn of(file: &Path) -> Self {
        let mut found = Self::default();
        match Config::load(file) {
            Err(error) => found.errors.push(without_excerpt(&with_causes(&error))),
            Ok(config) => {
                found.errors.clone_from(&config.ignored_variables);
                found.certificates(&config);
                found.directories(&config);
                found.proxies(&config);
                found.open_files();
                found.errors.extend(config.holders.webhook_problem());
                if let Ok(all) = Value::try_from(&config) {
                    found.references("", &all);
                }
                found.key_files(&config).await;
            }
        }
        found
    }

    /// Checks what a node that does not exist yet would need on this machine, with the settings of a bootstrap folder.
    pub async fn of_folder(folder: &Folder, address: &NodeAddress) -> Self {
        let mut found = Self::default();
        let mut config = match crate::forming::future_config(folder, address) {
            Ok(config) => config,
            Err(error) => return Self { errors: vec![with_causes(&error)], ..found },
        };
        config.cluster.members_file = None;
        if let Some(files) = api_files(&config).filter(|files| files.key_file.is_absolute())
            && let Err(error) = files.check()
        {
            found.fail("api.tls", &error);
        }
        found.proxies(&config);
        found.errors.extend(config.holders.webhook_problem().map(|why| format!("holders: {why}")));
        if let Ok(all) = Value::try_from(&config) {
            found.references("", &all);
        }
        found.key_files(&config).await;
        for text in found.errors.iter_mut().chain(&mut found.warnings) {
            if let Some((key, why)) = text.split_once(": ") {
                *text = folder.source.error(key, why).to_string();
            }
        }
        found.errors.extend(config.ignored_variables);
        found.open_files();
        found
    }

    /// A node that joins a cluster that exists needs neither the key nor an unexpired file.
    pub fn check_bootstrap_key(&mut self, folder: &Folder, address: &NodeAddress) {
        let is_listed = folder.listed(address).is_some();
        let may_join = !is_listed
            || folder.file.join.is_some() && folder.ca_file().exists()
            || folder.path.join(INVITATION_FILE).exists();
        let mut faults = Vec::from_iter(crate::forming::private_key(folder).err());
        if crate::forming::time_left(folder).is_none() {
            let text = "has passed; for a new cluster, run `holdfast cluster prepare --renew`";
            faults.push(folder.source.error("bootstrap.expires", text).to_string());
        }
        if may_join { &mut self.warnings } else { &mut self.errors }.extend(faults);
        if !is_listed {
            let text =
                format!("{address} is not listed, so it can only join a cluster that exists");
            self.warnings.push(folder.source.error("bootstrap.node", &text).to_string());
        }
    }

    fn fail(&mut self, key: &str, error: &dyn Error) {
        let text = with_causes(error);
        self.errors.push(if text.starts_with(key) { text } else { format!("{key}: {text}") });
    }

    fn certificates(&mut self, config: &Config) {
        match load_identity(config) {
            Ok(identity) if identity.expires_at() > now_s() && !identity.is_valid_at(now_s()) => {
                let text = "peer.cert_file: the certificate is not valid yet";
                self.warnings.push(text.to_owned());
            }
            Ok(identity) => self.expiry("peer.cert_file", identity.expires_at()),
            Err(error) => self.fail("peer", &error),
        }
        let Some(files) = api_files(config) else {
            return;
        };
        if let Err(error) = files.check() {
            self.fail("api.tls", &error);
        }
        let pem = holdfast_text::read_pem(&files.cert_file).ok();
        if let Some(expires_at) = pem.and_then(|pem| certificate_expires_at(&pem)) {
            self.expiry("api.tls.cert_file", expires_at);
        }
    }

    fn expiry(&mut self, key: &str, expires_at: i64) {
        let state = match expires_at.saturating_sub(now_s()).div_euclid(86_400) {
            ..0 => "has expired".to_owned(),
            EXPIRY_DAYS.. => return,
            _ => format!("expires within {EXPIRY_DAYS} days"),
        };
        self.warnings.push(format!("{key}: the certificate {state}"));
    }

    /// The node raises its soft limit to the hard one.
    fn open_files(&mut self) {
        let limit = getrlimit(Resource::Nofile).maximum;
        if let Some(Ok(limit @ ..OPEN_FILES_MIN)) = limit.map(usize::try_from) {
            self.fail("RLIMIT_NOFILE", &StartError::OpenFiles(limit));
        }
    }

    fn proxies(&mut self, config: &Config) {
        let api = &config.api;
        for (key, networks) in [
            ("x_forwarded_for", &api.x_forwarded_for_authorized_addrs),
            ("proxy_protocol", &api.proxy_protocol_authorized_addrs),
        ] {
            let networks = networks.iter().map(|network| String::from(*network));
            for network in networks.filter(|network| network.ends_with("/0")) {
                self.warnings.push(format!(
                    "api.{key}_authorized_addrs: {network} lets every client choose its address, which defeats bound CIDRs and rate limits and falsifies the audit log; list only the proxies"
                ));
            }
        }
    }

    fn directories(&mut self, config: &Config) {
        let data_dir = &config.node.data_dir;
        if let Err(error) = holdfast_store::check_owner(data_dir) {
            self.fail("node.data_dir", &error);
        } else if let Err(why) = check_writable(data_dir) {
            self.errors.push(format!("node.data_dir: {why}"));
        }
        let audit = config.audit.directory.iter().map(|dir| ("audit.directory", dir));
        let allowed =
            config.audit.allowed_directories.iter().map(|dir| ("audit.allowed_directories", dir));
        let snapshots = config.snapshots.directory.iter().map(|dir| ("snapshots.directory", dir));
        for (key, directory) in audit.chain(allowed).chain(snapshots) {
            if let Err(why) = check_writable(directory) {
                self.warnings.push(format!("{key}: {why}"));
            }
        }
    }

    /// Checks the other files and variables that keys name. It knows them by the ends of the keys.
    fn references(&mut self, key: &str, value: &Value) {
        match value {
            Value::Table(table) => {
                for (name, value) in table {
                    self.references(format!("{key}.{name}").trim_start_matches('.'), value);
                }
            }
            Value::Array(items) => {
                for (at, item) in items.iter().enumerate() {
                    self.references(&format!("{key}[{at}]"), item);
                }
            }
            Value::String(text) if !CHECKED.contains(&key) => self.reference(key, text),
            _ => {}
        }
    }

    fn reference(&mut self, key: &str, text: &str) {
        let (name, path) = (key.rsplit('.').next().unwrap_or(key), Path::new(text));
        if key.starts_with("seal[") && SECRET_FILES.contains(&name) {
            if let Err(error) = check_secret_file(path) {
                self.fail(key, &error);
            }
        } else if name.ends_with("_file") || name == "library" || key.starts_with("plugins.") {
            if let Err(error) = access(path, Access::READ_OK) {
                self.errors.push(format!("{key}: cannot read {text}: {error}"));
            }
        } else if name.ends_with("_env") && std::env::var_os(text).is_none() {
            // Without the name, in whose place an operator may have written the credential.
            let why = "the environment variable that it names is not set";
            self.errors.push(format!("{key}: {why}"));
        }
    }

    /// A `key-file` seal is the only one that can be tried without another system.
    async fn key_files(&mut self, config: &Config) {
        let key = Zeroizing::new([0; 32]);
        for (at, seal) in config.seals.iter().enumerate() {
            if matches!(seal, Seal::KeyFile(_))
                && let Err(error) = Box::pin(seal.encrypt("", &key)).await
            {
                self.fail(&format!("seal[{at}].path"), &error);
            }
        }
    }
}

/// Whether this user can write in a directory, or create it.
fn check_writable(directory: &Path) -> Result<(), String> {
    let existing =
        directory.ancestors().find(|path| path.exists()).unwrap_or_else(|| Path::new("."));
    if !existing.is_dir() {
        return Err(format!("{} is not a directory", existing.display()));
    }
    access(existing, Access::WRITE_OK | Access::EXEC_OK)
        .map_err(|error| format!("cannot write to {}: {error}", existing.display()))
}

pub(crate) fn with_causes(error: &dyn Error) -> String {
    let mut texts = vec![error.to_string()];
    let mut cause = error.source();
    while let Some(next) = cause {
        texts.push(next.to_string());
        cause = next.source();
    }
    texts.join(": ")
}
