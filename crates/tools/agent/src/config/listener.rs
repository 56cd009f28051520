//! The proxy: where it listens, and what it caches.

use super::block::Block;
use super::{ConfigError, HttpSettings, TokenUse};
use crate::file::Owner;
use rustls::SupportedCipherSuite;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

/// Memory for cached answers.
const CACHE_BYTES: u64 = 64 * 1024 * 1024;

/// An address for clients.
pub(crate) struct Listener {
    pub(crate) address: Address,
    /// Refuses requests without the header `X-Vault-Request`, which web pages cannot send.
    pub(crate) requires_header: bool,
    /// Whether clients can stop the agent.
    pub(crate) can_quit: bool,
    pub(crate) http: HttpSettings,
}

pub(crate) enum Address {
    Tcp { address: SocketAddr, tls: Option<TlsFiles> },
    Unix { path: PathBuf, mode: u32, owner: Owner },
}

/// Certificate and key in PEM.
#[derive(Clone)]
pub(crate) struct TlsFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    /// Clients need a certificate of these CAs.
    pub(crate) client_authority: Option<PathBuf>,
    /// They also determine the protocol versions.
    pub(crate) cipher_suites: Vec<SupportedCipherSuite>,
}

/// What the proxy keeps.
pub(crate) struct Cache {
    pub(crate) bytes: u64,
    /// How long answers are given while the cluster cannot be reached.
    pub(crate) outage_time: Duration,
}

pub(super) fn read(root: &mut Block) -> Result<Vec<Listener>, ConfigError> {
    let mut listeners = Vec::new();
    for labelled in root.labelled("listener")? {
        let mut block = labelled.block;
        let kind = block.text("type")?.or(labelled.label).unwrap_or_default();
        match block.name("role")?.as_deref() {
            None | Some("default") => {}
            Some("metrics_only") => {
                block.warn("the agent has no metrics, so it does not open this listener");
                continue;
            }
            Some(_) => return Err(block.invalid("role is default or metrics_only")),
        }
        let address = match kind.to_ascii_lowercase().as_str() {
            "tcp" => tcp(&mut block)?,
            "unix" => {
                if tls(&mut block, false)?.is_some() {
                    let text = "a unix listener has no TLS; set tls_disable = true, and limit access with socket_mode";
                    return Err(block.invalid(text));
                }
                let path = block.required("address")?;
                unix(&mut block, path.trim_start_matches("unix://").to_owned())?
            }
            _ => return Err(block.invalid("the type of a listener must be tcp or unix")),
        };
        let mut can_quit = false;
        let apis = [block.block("agent_api")?, block.block("proxy_api")?];
        for mut api in apis.into_iter().flatten() {
            can_quit |= api.flag("enable_quit")?.unwrap_or(false);
            api.end()?;
        }
        listeners.push(Listener {
            address,
            requires_header: block.flag("require_request_header")?.unwrap_or(false),
            can_quit,
            http: HttpSettings::read(&mut block)?,
        });
        block.end()?;
    }
    Ok(listeners)
}

fn tcp(block: &mut Block) -> Result<Address, ConfigError> {
    let address = block.text("address")?.unwrap_or_else(|| "127.0.0.1:8200".to_owned());
    // Go reads a port without a host as all addresses.
    let host = if address.starts_with(':') { "0.0.0.0" } else { "" };
    let address = format!("{host}{address}")
        .to_socket_addrs()
        .ok()
        .and_then(|mut all| all.next())
        .ok_or_else(|| block.invalid("address is not HOST:PORT"))?;
    let tls = tls(block, true)?;
    if tls.is_none() && !address.ip().is_loopback() {
        block.warn("without TLS, others on the network can read secrets and tokens");
    }
    Ok(Address::Tcp { address, tls })
}

fn tls(block: &mut Block, is_default: bool) -> Result<Option<TlsFiles>, ConfigError> {
    let files = (block.file("tls_cert_file")?, block.file("tls_key_file")?);
    let is_plain = block.flag("tls_disable")? == Some(true) || !is_default && files == (None, None);
    let cipher_suites = cipher_suites(block)?;
    let client_authority = block.file("tls_client_ca_file")?;
    let client_authority = match block.flag("tls_require_and_verify_client_cert")? {
        Some(true) if is_plain || client_authority.is_none() => {
            let text = "tls_require_and_verify_client_cert needs tls_client_ca_file and TLS; remove it to accept all clients";
            return Err(block.invalid(text));
        }
        Some(true) => client_authority,
        _ => None,
    };
    let unasked = "clients are asked for a certificate only if one is required";
    block.without_effect(&["tls_disable_client_certs"], unasked);
    match files {
        _ if is_plain => Ok(None),
        _ if cipher_suites.is_empty() => Err(block.invalid(
            "tls_min_version, tls_max_version and tls_cipher_suites leave no cipher suite of TLS 1.2 or 1.3",
        )),
        (Some(certificate), Some(key)) => Ok(Some(TlsFiles { certificate, key, client_authority, cipher_suites })),
        _ => Err(block.invalid("tls_cert_file and tls_key_file are needed, or tls_disable = true")),
    }
}

/// As in Go, `tls_cipher_suites` restricts only TLS 1.2.
fn cipher_suites(block: &mut Block) -> Result<Vec<SupportedCipherSuite>, ConfigError> {
    let mut minor = |key, default| match block.name(key)?.as_deref() {
        None => Ok(default),
        Some("tls10" | "tls11") => Ok(1),
        Some("tls12") => Ok(2),
        Some("tls13") => Ok(3),
        Some(_) => Err(block.invalid(&format!("{key} is tls12 or tls13"))),
    };
    let versions = minor("tls_min_version", 2)?..=minor("tls_max_version", 3)?;
    let mut names = block.names("tls_cipher_suites")?;
    names.retain(|name| !name.is_empty());
    let is_called = |suite: &SupportedCipherSuite, name: &String| {
        let own = format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
        own == *name || own == format!("{name}_SHA256")
    };
    let mut suites = rustls::crypto::aws_lc_rs::DEFAULT_CIPHER_SUITES.to_vec();
    for name in &names {
        if !suites.iter().any(|suite| is_called(suite, name)) {
            block.warn(&format!("tls_cipher_suites: {name} is not offered"));
        }
    }
    suites.retain(|suite| {
        let is_listed = names.is_empty() || names.iter().any(|name| is_called(suite, name));
        match suite.tls13() {
            Some(_) => versions.contains(&3),
            None => versions.contains(&2) && is_listed,
        }
    });
    Ok(suites)
}

/// A path, or an address that only this machine can reach.
pub(super) fn local(block: &mut Block) -> Result<Address, ConfigError> {
    let address = block.required("address")?;
    if address.contains('/') {
        return unix(block, address);
    }
    let address: Option<SocketAddr> = address.parse().ok();
    let address = address.filter(|address| address.ip().is_loopback());
    let text = "address is the path of a socket, or a local one such as 127.0.0.1:8250";
    let address = address.ok_or_else(|| block.invalid(text))?;
    block.warn("all users of this machine can connect; access to a unix socket can be limited");
    Ok(Address::Tcp { address, tls: None })
}

fn unix(block: &mut Block, path: String) -> Result<Address, ConfigError> {
    let owner = Owner::parse(
        &block.text("socket_user")?.unwrap_or_default(),
        &block.text("socket_group")?.unwrap_or_default(),
    )
    .map_err(|error| block.invalid(&error))?;
    // Vault demands it for sockets too.
    block.flag("tls_disable")?;
    Ok(Address::Unix {
        path: path.into(),
        mode: block.mode("socket_mode")?.unwrap_or(0o600),
        owner,
    })
}

pub(super) fn cache(root: &mut Block) -> Result<Option<(Cache, Option<TokenUse>)>, ConfigError> {
    let Some(mut block) = root.block("cache")? else {
        return Ok(None);
    };
    let token_use = token_use(&mut block)?;
    block.without_effect(&["persist"], "cached answers stay in memory");
    block.without_effect(
        &["enforce_consistency", "when_inconsistent"],
        "reads see all earlier writes",
    );
    block.without_effect(
        &["cache_static_secrets", "static_secret_token_capability_refresh_interval"],
        "secrets without a lease are only kept for outages, if outage_time is set",
    );
    let cache = Cache {
        bytes: match block.number("size_mib")? {
            None => CACHE_BYTES,
            Some(size) => {
                let size = u64::try_from(size).ok().filter(|size| (1..=65536).contains(size));
                size.ok_or_else(|| block.invalid("size_mib is 1 to 65536"))? * 1024 * 1024
            }
        },
        outage_time: block.time("outage_time")?.unwrap_or_default(),
    };
    block.end()?;
    Ok(Some((cache, token_use)))
}

pub(super) fn token_use(block: &mut Block) -> Result<Option<TokenUse>, ConfigError> {
    let given = block.text_or_flag("use_auto_auth_token")?;
    match given.as_deref() {
        None => Ok(None),
        Some("true") => Ok(Some(TokenUse::Missing)),
        Some("false") => Ok(Some(TokenUse::Never)),
        Some("force") => Ok(Some(TokenUse::Always)),
        Some(_) => Err(block.invalid("use_auto_auth_token is true, false or \"force\"")),
    }
}
