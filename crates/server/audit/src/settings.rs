//! The audit devices of the cluster. All nodes have the same ones.

use crate::stream::Standard;
use holdfast_barrier::{FormatGate, Name, Stored, Txn, TxnError};
use holdfast_contract::Refusal;
use holdfast_types::{Class, NamespaceId};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;

/// Maximum number of audit devices per cluster. Every record is written to each.
pub(crate) const DEVICES_MAX: usize = 8;
/// Maximum number of audited request headers.
pub(crate) const HEADERS_MAX: usize = 32;
/// Default and maximum size in bytes of the records that wait to be sent to another system.
const SPOOL_BYTES: u64 = 256 * 1024 * 1024;
/// Maximum value of an audit device's `spool_bytes` option.
const SPOOL_BYTES_MAX: u64 = 64 * 1024 * 1024 * 1024;

/// An option that only the server sets: `file_path` is a stream, not the name of a file. A device
/// of an earlier release lacks it and keeps its file, even if that is called `stdout` or `discard`.
pub(crate) const IS_STREAM: &str = "is_stream";
/// Maximum length in bytes of the absolute `file_path` of an audit device.
const FILE_PATH_BYTES_MAX: usize = 1024;

/// All settings, in one record: every request reads them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Settings {
    /// Increases with every change. A restore can lower it, so it is comparable only within one unseal.
    pub generation: u64,
    /// The devices.
    pub devices: Vec<Entry>,
    /// Request headers in records, in lower case, and whether their values are hashed.
    pub headers: Vec<(String, bool)>,
}

impl Stored for Settings {
    const VERSION: u8 = 1;
}

/// A device.
///
/// Has no `Debug`, because options can contain credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its path in the API, without slashes at the ends.
    pub path: String,
    /// `file`, `syslog`, `socket` or `http`.
    pub kind: String,
    /// A description from the operator.
    pub description: String,
    /// Options from the operator.
    pub options: Vec<(String, String)>,
    /// An identifier. It depends only on the path and type, so a device that is enabled again has the same key.
    pub accessor: String,
    /// Whether it counts for the rule that a required device must accept each record.
    pub required: bool,
}

/// The audited headers: those that are configured, and those that Vault always records.
pub(crate) fn audited(configured: &[(String, bool)]) -> impl Iterator<Item = (&str, bool)> {
    let always = ["correlation-id", "user-agent", "x-correlation-id"]
        .into_iter()
        .filter(|name| configured.iter().all(|(known, _)| known != name));
    let configured = configured.iter().map(|(name, hash)| (name.as_str(), *hash));
    configured.chain(always.map(|name| (name, false)))
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("audit")
}

impl Settings {
    /// Reads the settings.
    pub fn load(txn: &mut Txn) -> Result<Arc<Self>, TxnError> {
        Ok(txn.load(&name())?.unwrap_or_default())
    }

    /// Stores changed settings.
    pub(crate) fn store(mut self, txn: &mut Txn) -> Result<(), TxnError> {
        self.generation += 1;
        txn.store(&name(), &self)
    }
}

impl Entry {
    /// An option's value.
    #[must_use]
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Whether an option is set to true.
    #[must_use]
    pub fn is_set(&self, name: &str) -> bool {
        self.option(name).is_some_and(|value| value == "true")
    }

    /// Whether its records are in a file that can be searched.
    #[must_use]
    pub fn writes_file(&self) -> bool {
        matches!(self.target(), Ok(Target::File(_)))
    }

    /// Whether an earlier release enabled it with a file name that now means a stream.
    pub(crate) fn has_misleading_file(&self) -> bool {
        self.writes_file() && Target::stream(self.file_path()).is_some()
    }

    fn file_path(&self) -> &str {
        let given = self.option("file_path").filter(|path| !path.is_empty());
        given.or_else(|| self.option("path")).unwrap_or_default()
    }

    /// Marks a new device whose `file_path` names a stream.
    pub(crate) fn resolve_stream(&mut self, txn: &Txn) -> Result<(), Refusal> {
        if self.option(IS_STREAM).is_some() {
            return Err(wrong(UNKNOWN_OPTION));
        }
        let Some(target) = Target::stream(self.file_path()) else {
            return Ok(());
        };
        if !txn.supports(FormatGate::AUDIT_STREAMS)? {
            return Err(TxnError::NeedsUpgrade("file_path").into());
        }
        if target == Target::Discard {
            if self.is_set("required") {
                return Err(wrong("a device that discards its records cannot be required"));
            }
            // Otherwise requests would go on although no other device has stored their records.
            self.required = false;
        }
        self.options.push((IS_STREAM.to_owned(), "true".to_owned()));
        Ok(())
    }

    /// The absolute path of its file or socket, if it has one.
    pub(crate) fn absolute_path(&self) -> Option<&Path> {
        let given = match (self.kind.as_str(), self.option("socket_type")) {
            ("file", _) if !self.is_set(IS_STREAM) => self.file_path(),
            ("socket" | "syslog", Some("unix")) => self.option("address")?,
            _ => return None,
        };
        Some(Path::new(given)).filter(|path| path.is_absolute())
    }

    /// The permissions of its file; `None` to leave them as they are, which is 0600 for a new file.
    pub(crate) fn mode(&self) -> Result<Option<u32>, Refusal> {
        let Some(text) = self.option("mode").filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        match u32::from_str_radix(text, 8) {
            Ok(0) => Ok(None),
            Ok(mode) if mode & !0o064 == 0o600 => Ok(Some(mode)),
            _ => Err(wrong(
                "`mode` must be 0000, or from 0600 to 0664 without execute permission and without write permission for others; unlike Vault, Holdfast refuses other modes",
            )),
        }
    }

    /// Refuses a new device that nodes of the previous release could not start.
    pub(crate) fn check_format(&self, txn: &Txn) -> Result<(), Refusal> {
        let is_new = self.absolute_path().is_some()
            || !matches!(self.option("mode"), None | Some("" | "0600" | "600"))
            || INERT.iter().any(|name| self.option(name).is_some());
        if is_new && !txn.supports(FormatGate::AUDIT_FILE_OPTIONS)? {
            return Err(TxnError::NeedsUpgrade("options").into());
        }
        Ok(())
    }

    /// Where it writes.
    pub(crate) fn target(&self) -> Result<Target, Refusal> {
        Target::parse(self)
    }
}

/// Where a device writes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Target {
    /// A file: its name in the node's audit directory, or an absolute path.
    File(String),
    /// A standard stream of the node.
    Stream(Standard),
    /// Nowhere.
    Discard,
    /// Another system. The records wait in a file of limited size.
    Network { to: Remote, spool_bytes: u64 },
}

/// Another system.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Remote {
    pub(crate) endpoint: Endpoint,
    /// Send syslog messages with this facility and tag instead of lines.
    pub(crate) syslog: Option<(u8, String)>,
    /// Certificate authority in PEM.
    pub(crate) ca_pem: String,
}

/// An address.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// The node's own syslog daemon.
    DevLog,
    /// A socket, named like a [`Target::File`].
    Unix(String),
    /// Host and port.
    Tcp(String),
    /// Host and port.
    Tls(String),
    /// A URL and the value of the header `Authorization`.
    Http(String, String),
}

const COMMON: &[&str] = &["required", "format", "hmac_accessor", "log_raw", "elide_list_responses"];
/// Options of Vault that are accepted with a value that changes nothing. A new device is always
/// tested, so `skip_test` can have any.
const INERT: [&str; 5] = ["skip_test", "prefix", "filter", "exclude", "fallback"];
const NETWORK: &[&str] = &["address", "socket_type", "ca_cert", "spool_bytes"];
const UNKNOWN_OPTION: &str = "contains an option that this type does not have";

impl Target {
    /// Vault's names, which ignore case, and the device files that people use for the same purpose.
    fn stream(file_path: &str) -> Option<Self> {
        match file_path.to_ascii_lowercase().as_str() {
            "stdout" | "/dev/stdout" => Some(Self::Stream(Standard::Output)),
            "stderr" | "/dev/stderr" => Some(Self::Stream(Standard::Error)),
            "discard" | "/dev/null" => Some(Self::Discard),
            _ => None,
        }
    }

    fn parse(entry: &Entry) -> Result<Self, Refusal> {
        let option = |name: &str| entry.option(name).unwrap_or_default();
        let own: &[&str] = match entry.kind.as_str() {
            "file" => &["file_path", "path", "mode", IS_STREAM],
            "syslog" => &["facility", "tag"],
            "socket" => &["write_timeout"],
            "http" => &["url", "authorization"],
            _ => {
                let text = "must be file, syslog, socket or http";
                return Err(Refusal::field("type", text));
            }
        };
        for (name, value) in &entry.options {
            let name = name.as_str();
            if INERT.contains(&name) {
                if name == "skip_test"
                    || matches!((name, &**value), (_, "") | ("fallback", "false"))
                {
                    continue;
                }
                return Err(wrong(&format!("`{name}` is not supported; leave it out")));
            }
            let network = if entry.kind == "file" { &[] } else { NETWORK };
            let mut known = [own, network, COMMON].concat();
            if !known.contains(&name) {
                known.retain(|name| *name != IS_STREAM);
                let known = known.join(", ");
                return Err(wrong(&format!(
                    "{UNKNOWN_OPTION}; it has {known} (unlike Vault, Holdfast refuses others: remove it)"
                )));
            }
        }
        if !matches!(option("format"), "" | "json" | "ecs") || entry.is_set("log_raw") {
            return Err(wrong("`format` must be json or ecs, and `log_raw` is not supported"));
        }
        if !matches!(option("hmac_accessor"), "" | "true") {
            return Err(wrong(
                "accessors are always hashed; remove hmac_accessor (unlike Vault, Holdfast never logs them in clear text), and find an accessor with sys/audit-hash",
            ));
        }
        if entry.kind == "file" {
            entry.mode()?;
            return match Self::stream(entry.file_path()) {
                Some(stream) if entry.is_set(IS_STREAM) => Ok(stream),
                _ => file_name(entry.file_path()).map(Self::File),
            };
        }
        let to = remote(entry)?;
        let spool_bytes = match option("spool_bytes") {
            "" => SPOOL_BYTES,
            text => text
                .parse()
                .ok()
                .filter(|bytes| (1024 * 1024..=SPOOL_BYTES_MAX).contains(bytes))
                .ok_or_else(|| wrong("`spool_bytes` must be 1048576 to 68719476736"))?,
        };
        Ok(Self::Network { to, spool_bytes })
    }
}

fn wrong(what: &str) -> Refusal {
    Refusal::field("options", what)
}

/// Checks the name or absolute path of a file or socket. Each node checks the directory of a path,
/// see [`crate::directories`].
fn file_name(given: &str) -> Result<String, Refusal> {
    let is_plain =
        |part: &str| !matches!(part, "" | "." | "..") && !part.contains(char::is_control);
    let name = match given.strip_prefix('/') {
        Some(path) if path.len() < FILE_PATH_BYTES_MAX && path.split('/').all(is_plain) => {
            path.rsplit('/').next().unwrap_or_default()
        }
        _ => given,
    };
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.is_empty()
        || name.len() > 100
        || name.starts_with(['.', '-'])
        || !name.bytes().all(allowed)
    {
        return Err(wrong(
            "`file_path` must be stdout, stderr, discard, the name of a file, such as audit.log, in the directory `audit.directory` of each node's configuration, or its absolute path in one of `audit.allowed_directories`",
        ));
    }
    Ok(given.to_owned())
}

fn remote(entry: &Entry) -> Result<Remote, Refusal> {
    let option = |name: &str| entry.option(name).unwrap_or_default();
    let ca_pem = holdfast_keys::pem_normalized(option("ca_cert")).to_string();
    if entry.kind == "http" {
        let url = reqwest::Url::parse(option("url")).map_err(|_| wrong("`url` must be a URL"))?;
        if !matches!(url.scheme(), "http" | "https") || !url.username().is_empty() {
            return Err(wrong("`url` must begin with https:// or http://, without a user"));
        }
        let authorization = option("authorization").to_owned();
        return Ok(Remote {
            endpoint: Endpoint::Http(url.into(), authorization),
            syslog: None,
            ca_pem,
        });
    }
    let is_syslog = entry.kind == "syslog";
    let address = option("address").to_owned();
    let is_host = |address: &str| {
        let parts = address.rsplit_once(':');
        parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
    };
    let endpoint = match option("socket_type") {
        "" | "unix" if is_syslog && address.is_empty() => Endpoint::DevLog,
        "unix" => Endpoint::Unix(file_name(&address)?),
        "" | "tcp" if is_host(&address) => Endpoint::Tcp(address),
        "tls" if is_host(&address) && !ca_pem.is_empty() => Endpoint::Tls(address),
        "tls" => {
            return Err(wrong("`tls` needs `address` with host and port, and `ca_cert`"));
        }
        "" | "tcp" => return Err(wrong("`address` must be a host and a port")),
        _ => return Err(wrong("`socket_type` must be tcp, tls or unix")),
    };
    let syslog = if is_syslog {
        let tag = match option("tag") {
            "" => "holdfast",
            tag => tag,
        };
        if tag.len() > 48 || !tag.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(wrong("`tag` must be at most 48 printable characters"));
        }
        let facility = crate::syslog::facility(option("facility"))
            .ok_or_else(|| wrong("`facility` is not known"))?;
        Some((facility, tag.to_owned()))
    } else {
        None
    };
    Ok(Remote { endpoint, syslog, ca_pem })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: &str, options: &[(&str, &str)]) -> Entry {
        let options = options.iter();
        Entry {
            path: kind.to_owned(),
            kind: kind.to_owned(),
            description: String::new(),
            options: options
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            accessor: String::new(),
            required: true,
        }
    }

    #[test]
    fn files_cannot_leave_the_audit_directory() {
        assert!(entry("file", &[("file_path", "audit.log")]).target().is_ok());
        for path in [
            "",
            ".",
            "..",
            "/",
            "/var/log/../a",
            "/var/log/./a",
            "/var//a",
            "/var/log/",
            "/var/log/.devices",
            "../a",
            "a/b",
            "a/../../b",
            ".checkpoint-key",
            "a\0b",
            "a b",
            "-a",
            "stdout/",
            "\u{2025}",
        ] {
            for option in ["file_path", "path"] {
                assert!(entry("file", &[(option, path)]).target().is_err(), "{path}");
            }
            let socket = [("socket_type", "unix"), ("address", path)];
            assert!(entry("socket", &socket).target().is_err(), "{path}");
        }
    }

    #[test]
    fn device_of_an_earlier_release_keeps_its_file() {
        for name in ["stdout", "discard"] {
            let former = entry("file", &[("file_path", name)]);
            assert!(former.writes_file() && former.has_misleading_file());
            let new = entry("file", &[("file_path", name), (IS_STREAM, "true")]);
            assert!(new.target().is_ok() && !new.writes_file());
        }
    }

    #[test]
    fn unknown_option_is_answered_with_the_known_ones() {
        let refusal = entry("file", &[("file_pth", "a")]).target().err().unwrap();
        let known = "it has file_path, path, mode, required,";
        assert!(refusal.to_string().contains(known), "{refusal}");
    }

    #[test]
    fn invalid_options_are_rejected_without_their_value() {
        for (kind, options) in [
            ("canary", &[] as &[(&str, &str)]),
            ("file", &[("file_path", "a"), ("canary", "1")]),
            ("file", &[("file_path", "a"), ("log_raw", "true")]),
            ("file", &[("file_path", "a"), ("prefix", "#!/bin/sh canary")]),
            ("file", &[("file_path", "a"), ("mode", "0777")]),
            ("http", &[("url", "file:///canary")]),
            ("http", &[("url", "https://canary:1@host/")]),
            ("socket", &[("address", "canary")]),
            ("syslog", &[("facility", "canary")]),
            ("socket", &[("address", "a:1"), ("socket_type", "tls")]),
        ] {
            let Err(refusal) = entry(kind, options).target() else { panic!("{kind} was accepted") };
            assert!(!refusal.to_string().contains("canary"), "{refusal}");
        }
    }
}
