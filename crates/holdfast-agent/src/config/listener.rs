//! The proxy: where it listens, and what it caches.

use super::block::Block;
use super::{ConfigError, TokenUse};
use crate::file::Owner;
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
}

pub(crate) enum Address {
    Tcp {
        address: SocketAddr,
        tls: Option<TlsFiles>,
    },
    Unix {
        path: PathBuf,
        mode: u32,
        owner: Owner,
    },
}

/// Certificate and key in PEM.
#[derive(Clone)]
pub(crate) struct TlsFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    /// Clients need a certificate of these CAs.
    pub(crate) client_authority: Option<PathBuf>,
    pub(crate) allows_tls12: bool,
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
        block.without_effect(&["telemetry"], "the agent has no metrics");
        let address = match kind.as_str() {
            "tcp" => tcp(&mut block)?,
            "unix" => {
                let path = block.required("address")?;
                unix(&mut block, path.trim_start_matches("unix://").to_owned())?
            }
            _ => return Err(block.invalid("the type of a listener must be tcp or unix")),
        };
        let mut can_quit = false;
        if let Some(mut api) = block.block("agent_api")? {
            can_quit = api.flag("enable_quit")?.unwrap_or(false);
            api.end()?;
        }
        listeners.push(Listener {
            address,
            requires_header: block.flag("require_request_header")?.unwrap_or(false),
            can_quit,
        });
        block.end()?;
    }
    Ok(listeners)
}

fn tcp(block: &mut Block) -> Result<Address, ConfigError> {
    let address = block
        .text("address")?
        .unwrap_or_else(|| "127.0.0.1:8200".to_owned());
    // Go reads a port without a host as all addresses.
    let host = if address.starts_with(':') {
        "0.0.0.0"
    } else {
        ""
    };
    let address = format!("{host}{address}")
        .to_socket_addrs()
        .ok()
        .and_then(|mut all| all.next());
    let address = address.ok_or_else(|| block.invalid("address is not HOST:PORT"))?;
    let is_plain = block.flag("tls_disable")?.unwrap_or(false);
    let files = (block.file("tls_cert_file")?, block.file("tls_key_file")?);
    let allows_tls12 = match block.name("tls_min_version")?.as_deref() {
        None | Some("tls10" | "tls11" | "tls12") => true,
        Some("tls13") => false,
        Some(_) => return Err(block.invalid("tls_min_version is tls12 or tls13")),
    };
    let client_authority = block.file("tls_client_ca_file")?;
    let client_authority = match block.flag("tls_require_and_verify_client_cert")? {
        Some(true) if client_authority.is_none() => {
            return Err(
                block.invalid("tls_require_and_verify_client_cert needs tls_client_ca_file")
            );
        }
        Some(true) => client_authority,
        _ => None,
    };
    let unasked = "clients are asked for a certificate only if one is required";
    block.without_effect(&["tls_disable_client_certs"], unasked);
    let tls = match files {
        _ if is_plain => None,
        (Some(certificate), Some(key)) => Some(TlsFiles {
            certificate,
            key,
            client_authority,
            allows_tls12,
        }),
        _ => {
            return Err(
                block.invalid("tls_cert_file and tls_key_file are needed, or tls_disable = true")
            );
        }
    };
    if tls.is_none() && !address.ip().is_loopback() {
        block.warn("without TLS, others on the network can read secrets and tokens");
    }
    Ok(Address::Tcp { address, tls })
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
    );
    let owner = owner.map_err(|error| block.invalid(&error))?;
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
        &[
            "cache_static_secrets",
            "static_secret_token_capability_refresh_interval",
        ],
        "secrets without a lease are only kept for outages, if outage_time is set",
    );
    let cache = Cache {
        bytes: match block.number("size_mib")? {
            None => CACHE_BYTES,
            Some(size) => {
                let size = u64::try_from(size)
                    .ok()
                    .filter(|size| (1..=65536).contains(size));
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
