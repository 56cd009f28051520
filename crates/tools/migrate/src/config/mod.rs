//! Translates the configuration file of a Vault server into `holdfast.toml`.
//!
//! Only the values of known keys are copied, and none of those is a credential.

mod block;
pub(crate) mod seal;
#[cfg(test)]
mod tests;

use crate::{Error, Remark};
use block::{Block, parse};
use serde_json::Value as Json;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use url::Url;

const HEADER: &str = "\
# `holdfast server --data-dir DIR --address HOST` generates [node], [cluster] and [peer] with their certificates in
# DIR/holdfast.toml, and other nodes get them with --join. Then copy only the other sections into that file.
# To use this file with --config instead, list all nodes in cluster.members, and create the files of [peer] with
# `holdfast cluster certs`. The data directory must not be Vault's.
";
const NONE: &str = "Holdfast has no equivalent, or none for this value";

/// Keys whose purpose Holdfast serves without a setting.
const NEEDLESS: [(&str, &str); 9] = [
    ("disable_mlock", "keys are locked in memory if possible"),
    ("ui", "the web UI is always served"),
    ("license_path", "there is no license file"),
    ("storage.path", "see node.data_dir"),
    ("storage.node_id", "node.id is a number"),
    ("storage.retry_join", "nodes join with --join, or are listed in cluster.members"),
    ("storage.performance_multiplier", "see cluster.timing"),
    ("telemetry.prometheus_retention_time", "sys/metrics always serves Prometheus"),
    ("telemetry.disable_hostname", "the names of metrics contain no host"),
];
/// What to do about keys that have no equivalent. A name that ends with a dot stands for all keys of a block.
const ADVICE: [(&str, &str); 11] = [
    (
        "default_lease_ttl",
        "the default is always 768h; tune default_lease_ttl of each mount and auth method in Vault before the snapshot",
    ),
    (
        "max_lease_ttl",
        "the maximum is always 768h; tune max_lease_ttl of each mount and auth method in Vault before the snapshot",
    ),
    ("user_lockout", "tune user_lockout_config of each auth method"),
    ("audit", "enable the device with `holdfast audit enable`"),
    ("service_registration", "use sys/health as the health check; every node serves requests"),
    ("telemetry.", "scrape sys/metrics with Prometheus"),
    (
        "listener.proxy_protocol_behavior",
        "list the proxies in api.proxy_protocol_authorized_addrs; use_always would let every client choose its address",
    ),
    (
        "listener.tls_client_ca_file",
        "it has no effect without TLS and tls_require_and_verify_client_cert",
    ),
    ("listener.x_forwarded_for_client_cert_header", "certificate logins need TCP passthrough"),
    (
        "listener.telemetry",
        "metrics always need a token; give Prometheus one that can read sys/metrics",
    ),
    ("seal.slot", "set token_label instead"),
];

/// The result of [`translate`].
#[derive(Debug, Default)]
pub struct Translated {
    /// The content of `holdfast.toml`.
    pub toml: String,
    /// The keys that have no equivalent, without their values.
    pub omitted: Vec<Remark>,
}

/// The files that Vault reads for `-config=PATH`, in alphabetical order.
pub fn files(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in path.read_dir()? {
        let (name, file) = entry.map(|entry| (entry.file_name(), entry.path()))?;
        let is_config = (file.extension()).is_some_and(|end| end == "hcl" || end == "json");
        let is_editors_lock = name.as_encoded_bytes().starts_with(b".#");
        files.extend((is_config && !is_editors_lock && !file.is_dir()).then_some(file));
    }
    files.sort();
    Ok(files)
}

/// Translates a configuration: the names and texts of its files in HCL or JSON, in order.
///
/// # Errors
/// When the text is malformed, or has no listener, storage or seal.
pub fn translate(files: &[(&str, &str)]) -> Result<Translated, Error> {
    let mut vault = parse(files)?;
    let mut listeners = vault.labeled("listener");
    let storages = ["storage", "backend", "ha_storage"].map(|key| vault.labeled(key));
    let seals = vault.labeled("seal");
    if listeners.is_empty() && seals.is_empty() && storages.iter().all(Vec::is_empty) {
        let text =
            "this is not the configuration of a Vault server: it has no listener, storage or seal";
        return Err(Error::Config(text.to_owned()));
    }
    let mut out = Translated { toml: HEADER.to_owned(), omitted: Vec::new() };
    let tcp = (0..listeners.len()).filter(|at| listeners[*at].0 == "tcp");
    let public = tcp.min_by_key(|at| {
        let mut listener = listeners[*at].1.clone();
        let address = listener.parsed("address", socket);
        let is_local = address.is_none_or(|(listen, _)| listen.ip().is_loopback());
        (is_local, listener.flag("tls_disable") == Some(true))
    });
    let listener = public.map(|at| listeners.remove(at).1);
    out.node(&mut vault, listener.unwrap_or_default());
    for (label, _) in listeners {
        out.omit(
            &format!("listener \"{label}\""),
            "a node has one TCP listener; a public address was preferred, and then TLS",
        );
    }
    out.log(&mut vault);
    out.section("[telemetry]");
    out.set("vault_metrics", true);
    if let Some(directory) = vault.text("plugin_directory") {
        out.section("[plugins]");
        out.set("directory", directory);
    }
    for (at, (label, block)) in seals.into_iter().enumerate() {
        out.seal(&label, at, block);
    }
    out.toml.push('\n');
    for (label, block) in storages.into_iter().flatten() {
        if label == "raft" {
            out.rest("storage.", block);
        } else {
            let why = "the only storage is Raft; for a snapshot, copy the data with `vault operator migrate`";
            out.omit(&format!("storage \"{label}\""), why);
        }
    }
    out.rest("telemetry.", vault.nested("telemetry"));
    if vault.parsed("ui", |text| matches!(text, "false" | "0").then_some(())).is_some() {
        out.omit("ui", "the web UI is always served");
    }
    for key in ["default_lease_ttl", "max_lease_ttl"] {
        let is_default = |text: &str| matches!(text, "768h" | "32d" | "2764800" | "2764800s");
        if vault.parsed(key, |text| is_default(text).then_some(())).is_some() {
            out.comment(&format!("{key} is not needed: it is always 768h."));
        }
    }
    out.rest("", vault);
    Ok(out)
}

/// Where to listen, and the host if it is a name or a template: Holdfast listens on IP addresses only.
fn socket(text: &str) -> Option<(SocketAddr, Option<String>)> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let (ip, name) = match (host, text.trim().parse()) {
        (_, Ok(address)) => return Some((address, None)),
        ("", _) => ([0; 4], None),
        _ if host.contains(['/', '@']) && !host.contains('{') => return None,
        _ if host.eq_ignore_ascii_case("localhost") => ([127, 0, 0, 1], None),
        _ => ([0; 4], Some(host.to_owned())),
    };
    Some(((ip, port.parse::<u16>().ok()?).into(), name))
}

/// The address under which others reach a listener.
fn advertised((listen, host): &(SocketAddr, Option<String>)) -> String {
    match host {
        Some(host) if !host.contains('{') => format!("{host}:{}", listen.port()),
        _ => listen.to_string(),
    }
}

/// `HOST:PORT` of a URL.
fn host_and_port(text: &str) -> Option<String> {
    let url = Url::parse(text).ok().filter(|_| !text.contains('{'))?;
    Some(format!("{}:{}", url.host_str()?, url.port_or_known_default()?))
}

impl Translated {
    fn section(&mut self, header: &str) {
        self.toml.extend(["\n", header, "\n"]);
    }

    fn comment(&mut self, text: &str) {
        self.toml.extend(["# ", text, "\n"]);
    }

    /// Strings, numbers and lists in JSON are valid TOML, apart from one character.
    fn set(&mut self, key: &str, value: impl Into<Json>) {
        let value: Json = value.into();
        let text = value.to_string().replace('\x7f', "\\u007f");
        self.toml.extend([key, " = ", text.as_str(), "\n"]);
    }

    fn omit(&mut self, what: &str, why: &str) {
        self.omitted.push(Remark { what: what.to_owned(), why: why.to_owned() });
    }

    fn rest(&mut self, prefix: &str, block: Block) {
        for key in block.rest() {
            let name = format!("{prefix}{key}");
            if let Some((_, why)) = NEEDLESS.iter().find(|(known, _)| *known == name) {
                self.comment(&format!("{name} is not needed: {why}."));
            } else {
                let advice = ADVICE.iter().find(|(known, _)| *known == name || *known == prefix);
                self.omit(&name, advice.map_or(NONE, |(_, why)| *why));
            }
        }
    }

    fn node(&mut self, vault: &mut Block, mut listener: Block) {
        let default = (SocketAddr::from(([127, 0, 0, 1], 8200)), None);
        let own = listener.parsed("address", socket).unwrap_or(default);
        let listen = own.0;
        let next = (SocketAddr::new(listen.ip(), listen.port().wrapping_add(1)), own.1.clone());
        let own_peer = listener.parsed("cluster_address", socket).unwrap_or(next);
        for (key, (_, host)) in [("address", &own), ("cluster_address", &own_peer)] {
            if host.is_some() {
                let why =
                    "a node listens on an IP address; replace 0.0.0.0, which is every interface";
                self.omit(&format!("listener.{key}"), why);
            }
        }
        let wants_plain = listener.flag("tls_disable") == Some(true);
        let is_plain = wants_plain && listen.ip().is_loopback();
        let is_name = |name: &str| {
            let is_valid =
                |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
            (1..=63).contains(&name.len()) && name.bytes().all(is_valid)
        };
        let name = vault.parsed("cluster_name", |name| is_name(name).then(|| name.to_owned()));
        let with_scheme =
            |url: &str| Some((Url::parse(url).ok()?.scheme() == "http", host_and_port(url)?));
        let (is_http, api) = vault.parsed("api_addr", with_scheme).unzip();
        let peer = vault.parsed("cluster_addr", host_and_port);
        self.section("[node]");
        self.set("id", 1);
        self.set("data_dir", "data");
        self.section("[cluster]");
        self.set("name", name.unwrap_or_else(|| "holdfast".to_owned()));
        self.section("[[cluster.members]]");
        if api.is_none() || peer.is_none() {
            self.comment("Check these addresses: other nodes and clients must reach them.");
        }
        self.set("id", 1);
        self.set("peer_addr", peer.unwrap_or_else(|| advertised(&own_peer)));
        let scheme = match (is_http, is_plain) {
            (Some(true) | None, true) => "http",
            (Some(true), false) => {
                self.omit("api_addr", "the listener uses TLS, so http became https");
                "https"
            }
            _ => "https",
        };
        let api = api.unwrap_or_else(|| advertised(&own));
        self.set("api_addr", format!("{scheme}://{api}"));
        self.section("[peer]");
        self.comment("Nodes talk to each other over UDP, not TCP.");
        self.set("listen", own_peer.0.to_string());
        self.set("ca_file", "ca.pem");
        self.set("cert_file", "node-1.pem");
        self.set("key_file", "node-1.key");
        self.section("[api]");
        self.set("listen", listen.to_string());
        self.proxies(&mut listener);
        self.tls(listener, wants_plain, is_plain);
    }

    fn tls(&mut self, mut listener: Block, wants_plain: bool, is_plain: bool) {
        let files = (listener.text("tls_cert_file"), listener.text("tls_key_file"));
        if is_plain {
            self.set("tls", "off");
        } else {
            if wants_plain {
                let why = "plain HTTP is only possible on a loopback address; the output uses TLS";
                self.omit("listener.tls_disable", why);
            }
            self.set("tls.cert_file", files.0.unwrap_or_else(|| "node-1.pem".to_owned()));
            self.set("tls.key_file", files.1.unwrap_or_else(|| "node-1.key".to_owned()));
            self.client_certs(&mut listener);
        }
        listener.parsed("tls_min_version", |version| (version == "tls12").then_some(()));
        self.rest("listener.", listener);
    }

    fn client_certs(&mut self, listener: &mut Block) {
        if listener.flag("tls_disable_client_certs") == Some(true) {
            self.set("tls.disable_client_certs", true);
        }
        if listener.flag("tls_require_and_verify_client_cert") == Some(true) {
            self.set("tls.require_and_verify_client_cert", true);
            match listener.text("tls_client_ca_file") {
                Some(file) => self.set("tls.client_ca_file", file),
                None => self.omit(
                    "listener.tls_client_ca_file",
                    "the system's CAs are not the default; the node starts only with api.tls.client_ca_file",
                ),
            }
        }
    }

    fn proxies(&mut self, listener: &mut Block) {
        let key = "x_forwarded_for_authorized_addrs";
        if let Some(addresses) = listener.list(key) {
            self.set(key, addresses);
            let key = "x_forwarded_for_hop_skips";
            if let Some(count) = listener.parsed(key, |text| text.parse::<u32>().ok()) {
                self.set(key, count);
            }
            for key in
                ["x_forwarded_for_reject_not_authorized", "x_forwarded_for_reject_not_present"]
            {
                if let Some(flag) = listener.flag(key) {
                    self.set(key, flag);
                }
            }
        }
        let key = "proxy_protocol_authorized_addrs";
        if let Some(addresses) = listener.list(key) {
            let is_known = |text: &str| matches!(text, "allow_authorized" | "deny_unauthorized");
            let behavior = listener
                .parsed("proxy_protocol_behavior", |text| is_known(text).then(|| text.to_owned()));
            self.set(key, addresses);
            if let Some(behavior) = behavior {
                self.set("proxy_protocol_behavior", behavior);
            }
        }
    }

    fn log(&mut self, vault: &mut Block) {
        let level = vault.parsed("log_level", |text| match text.trim().to_lowercase().as_str() {
            "trace" => Some("trace"),
            "debug" => Some("debug"),
            "" | "info" | "notice" => Some("info"),
            "warn" | "warning" => Some("warn"),
            "err" | "error" => Some("error"),
            _ => None,
        });
        let format = vault.parsed("log_format", |text| match text.trim().to_lowercase().as_str() {
            "" | "standard" => Some("text"),
            "json" => Some("json"),
            _ => None,
        });
        self.section("[log]");
        self.set("level", level.unwrap_or("info"));
        self.set("format", format.unwrap_or("text"));
    }

    fn seal(&mut self, label: &str, position: usize, mut block: Block) {
        if label == "shamir" || block.flag("disabled") == Some(true) {
            return;
        }
        let Some(kind) = seal::KINDS.iter().find(|kind| kind.name == label) else {
            self.omit(&format!("seal \"{label}\""), "Holdfast has no seal of this type");
            return;
        };
        self.section("[[seal]]");
        self.set("type", kind.name);
        self.set("name", format!("{}-{}", kind.name, position + 1));
        for (ours, places) in kind.settings {
            let mut keys = places.split_whitespace().filter(|place| !seal::is_variable(place));
            let plain = |text: &str| (!seal::has_credential(text)).then(|| text.to_owned());
            match keys.find_map(|key| block.parsed(key, plain)) {
                Some(value) => self.set(ours, value),
                None => self.comment(&format!("Set {ours} if Vault has it from its environment.")),
            }
        }
        if let Some(flag) = block.flag("disable_renewal").filter(|_| label == "transit") {
            self.set("disable_renewal", flag);
        }
        let keys = kind.secret.1.split_whitespace().chain(["access_key", "session_token"]);
        let has_secret = keys.filter(|key| block.discard(key)).count() > 0;
        if kind.secret.0.ends_with("_env") {
            self.comment("Put the credential into this environment variable.");
            self.set(
                kind.secret.0,
                if label == "transit" { "VAULT_TRANSIT_SEAL_TOKEN" } else { "VAULT_HSM_PIN" },
            );
        } else if has_secret && !kind.secret.0.is_empty() {
            self.comment("Put the credentials into this file, with mode 0600.");
            self.set(kind.secret.0, "seal-credentials");
        }
        block.discard("name");
        self.rest("seal.", block);
    }
}
