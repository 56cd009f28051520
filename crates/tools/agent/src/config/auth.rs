//! How the agent logs in, and where it writes its token.

use super::ConfigError;
use super::block::{Block, Labelled};
use crate::device::Device;
use crate::file::Owner;
use holdfast_client::Token;
use std::path::PathBuf;
use std::time::Duration;
use zeroize::Zeroizing;

/// Where a pod finds the token of its service account.
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// Default minimum backoff between failed logins (`min_backoff`).
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Default maximum backoff between failed logins (`max_backoff`).
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// Mode of a token file.
const SINK_MODE: u32 = 0o640;
/// Default of `revoke_grace`.
const REVOKE_GRACE: Duration = Duration::from_secs(5);

/// How the agent gets its token.
pub(crate) struct AutoAuth {
    pub(crate) method: Method,
    /// Path of the auth method, such as `auth/approle`.
    pub(crate) mount: String,
    pub(crate) namespace: String,
    /// The login's answer is wrapped for this time, and only sinks get it.
    pub(crate) wrap_ttl: Option<Duration>,
    pub(crate) pause_min: Duration,
    pub(crate) pause_max: Duration,
    pub(crate) exits_on_error: bool,
    pub(crate) sinks: Vec<Sink>,
    /// If the token is revoked at shutdown: how long the agent keeps running before that.
    pub(crate) revoke_grace: Option<Duration>,
    /// The identity of this machine, if that is how it logs in.
    pub(crate) device: Option<Device>,
}

impl AutoAuth {
    /// Logs in as this machine.
    pub(crate) fn by(device: Device) -> Self {
        Self {
            method: certificate_of(&device),
            mount: device.mount().to_owned(),
            namespace: String::new(),
            wrap_ttl: None,
            pause_min: PAUSE_MIN,
            pause_max: PAUSE_MAX,
            exits_on_error: false,
            sinks: Vec::new(),
            revoke_grace: None,
            device: Some(device),
        }
    }
}

fn certificate_of(device: &Device) -> Method {
    let connection = device.connection();
    Method::Certificate {
        name: None,
        // That of the agent's connection, which is by default the device's.
        authority: None,
        certificate: connection.certificate,
        key: connection.key,
    }
}

/// A file that gets each new token.
pub(crate) struct Sink {
    pub(crate) path: PathBuf,
    /// `None` keeps the mode of the file.
    pub(crate) mode: Option<u32>,
    pub(crate) owner: Owner,
    pub(crate) wrap_ttl: Option<Duration>,
    pub(crate) encryption: Option<Encryption>,
}

/// How the token in a sink is encrypted.
pub(crate) struct Encryption {
    /// The file in which the application provides its public key.
    pub(crate) key_file: PathBuf,
    pub(crate) derives_key: bool,
    pub(crate) aad: String,
}

/// An auth method and where its credentials are.
pub(crate) enum Method {
    AppRole {
        role_id: PathBuf,
        secret_id: Option<PathBuf>,
        removes: bool,
        /// The file contains a wrapping token that was created by this path.
        wrapped_by: Option<String>,
    },
    Jwt {
        role: String,
        path: PathBuf,
        removes: bool,
    },
    Certificate {
        name: Option<String>,
        authority: Option<PathBuf>,
        certificate: Option<PathBuf>,
        key: Option<PathBuf>,
    },
    Password {
        username: String,
        path: PathBuf,
        removes: bool,
    },
    Aws {
        role: String,
        region: String,
        header_value: Option<String>,
        keys: Option<holdfast_cloud::aws::Key>,
    },
    Gcp(crate::auth::gcp::Settings),
    /// The role, and the access token to log in with.
    Azure(String, holdfast_cloud::azure::Wanted),
    TokenFile(PathBuf),
    /// A token that the user gave.
    Token(Token),
}

pub(super) fn read(root: &mut Block) -> Result<Option<AutoAuth>, ConfigError> {
    let Some(mut block) = root.block("auto_auth")? else {
        return Ok(None);
    };
    let mut methods = block.labelled("method")?;
    let (Some(Labelled { label, block: mut method }), true) = (methods.pop(), methods.is_empty())
    else {
        return Err(block.invalid("exactly one method is needed"));
    };
    let kind = match label {
        Some(label) => method.name("type")?.unwrap_or(label.to_ascii_lowercase()),
        None => method.required("type")?,
    };
    let mount = method.text("mount_path")?.filter(|path| !path.is_empty());
    let config = method.block("config")?;
    let device = match kind.as_str() {
        "device" => Some(Device::here().map_err(|error| method.invalid(&error.to_string()))?),
        _ => None,
    };
    let mount = mount.unwrap_or_else(|| match &device {
        Some(device) => device.mount().to_owned(),
        None => format!("auth/{kind}"),
    });
    let auth = AutoAuth {
        method: match &device {
            Some(device) => {
                config.map_or(Ok(()), Block::end)?;
                certificate_of(device)
            }
            None => credentials(&method, &kind, config)?,
        },
        mount: mount.trim_matches('/').to_owned(),
        namespace: method.text("namespace")?.unwrap_or_default(),
        wrap_ttl: method.time("wrap_ttl")?.filter(|time| !time.is_zero()),
        pause_min: method.time("min_backoff")?.filter(|time| !time.is_zero()).unwrap_or(PAUSE_MIN),
        pause_max: method.time("max_backoff")?.filter(|time| !time.is_zero()).unwrap_or(PAUSE_MAX),
        exits_on_error: method.flag("exit_on_err")?.unwrap_or(false),
        sinks: sinks(&mut block)?,
        revoke_grace: revoke_grace(&mut block)?,
        device,
    };
    method.end()?;
    block.without_effect(
        &["enable_reauth_on_new_credentials"],
        "new credentials are read at the next login",
    );
    block.end()?;
    Ok(Some(auth))
}

fn credentials(method: &Block, kind: &str, config: Option<Block>) -> Result<Method, ConfigError> {
    let Some(mut config) = config else {
        if kind == "cert" {
            return Ok(Method::Certificate {
                name: None,
                authority: None,
                certificate: None,
                key: None,
            });
        }
        return Err(method.invalid("config is missing"));
    };
    let found = match kind {
        "approle" => Method::AppRole {
            role_id: config.required("role_id_file_path")?.into(),
            secret_id: config.file("secret_id_file_path")?,
            removes: config.flag("remove_secret_id_file_after_reading")?.unwrap_or(true),
            wrapped_by: config.text("secret_id_response_wrapping_path")?,
        },
        "jwt" => jwt(&mut config)?,
        "kubernetes" => Method::Jwt {
            role: config.required("role")?,
            path: config.file("token_path")?.unwrap_or_else(|| POD_TOKEN.into()),
            removes: false,
        },
        "cert" => {
            config.without_effect(&["reload", "reload_period"], "the files are read at each login");
            Method::Certificate {
                name: config.text("name")?,
                authority: config.file("ca_cert")?,
                certificate: config.file("client_cert")?,
                key: config.file("client_key")?,
            }
        }
        "userpass" | "ldap" => {
            config.without_effect(
                &["remove_password_follows_symlinks"],
                "a link is removed, not its target",
            );
            Method::Password {
                username: config.required("username")?,
                path: config.required("password_file_path")?.into(),
                removes: config.flag("remove_password_after_reading")?.unwrap_or(true),
            }
        }
        "aws" => aws(&mut config)?,
        "azure" => super::azure::read(&mut config)?,
        "gcp" => gcp(&mut config)?,
        "token_file" => Method::TokenFile(config.required("token_file_path")?.into()),
        _ => {
            return Err(method.invalid(
                "the method must be approle, aws, azure, cert, device, gcp, jwt, kubernetes, ldap, token_file or userpass",
            ));
        }
    };
    // Vault's injector for Kubernetes sets them for every method.
    config.without_effect(&["role", "token_path"], "this method does not use it");
    config.end()?;
    Ok(found)
}

fn jwt(config: &mut Block) -> Result<Method, ConfigError> {
    config.without_effect(&["jwt_read_period"], "the file is read at each login");
    config.without_effect(&["remove_jwt_follows_symlinks"], "a link is removed, not its target");
    Ok(Method::Jwt {
        role: config.text("role")?.unwrap_or_default(),
        path: config.required("path")?.into(),
        removes: config.flag("remove_jwt_after_reading")?.unwrap_or(true),
    })
}

fn aws(config: &mut Block) -> Result<Method, ConfigError> {
    if config.text("type")?.is_some_and(|kind| kind != "iam") {
        return Err(config.invalid("type must be iam"));
    }
    config.without_effect(&["credential_poll_interval"], "credentials are read at each login");
    let (id, secret) = (config.text("access_key")?, config.text("secret_key")?);
    let session = config.text("session_token")?.map(Zeroizing::new);
    let keys = match (id, secret) {
        (Some(id), Some(secret)) => Some(holdfast_cloud::aws::Key {
            id,
            secret: Zeroizing::new(secret),
            token: session.unwrap_or_default(),
        }),
        (None, None) => None,
        _ => return Err(config.invalid("access_key and secret_key belong together")),
    };
    Ok(Method::Aws {
        role: config.text("role")?.unwrap_or_default(),
        region: config.text("region")?.unwrap_or_else(|| "us-east-1".to_owned()),
        header_value: config.text("header_value")?,
        keys,
    })
}

fn revoke_grace(block: &mut Block) -> Result<Option<Duration>, ConfigError> {
    let revokes = block.flag("revoke_on_shutdown")?.unwrap_or(false);
    let grace = block.time("revoke_grace")?;
    if grace.is_some() && !revokes {
        return Err(block.invalid("revoke_grace needs revoke_on_shutdown = true"));
    }
    Ok(revokes.then_some(grace.unwrap_or(REVOKE_GRACE)))
}

fn sinks(block: &mut Block) -> Result<Vec<Sink>, ConfigError> {
    let mut all = block.labelled("sink")?;
    for mut group in block.blocks("sinks")? {
        all.extend(group.labelled("sink")?);
        group.end()?;
    }
    all.into_iter().map(sink).collect()
}

fn gcp(config: &mut Block) -> Result<Method, ConfigError> {
    let is_gce = match config.required("type")?.as_str() {
        "gce" => true,
        "iam" => false,
        _ => return Err(config.invalid("type must be gce or iam")),
    };
    config.without_effect(&["project"], "the service account determines it");
    let mut settings = crate::auth::gcp::Settings {
        role: config.required("role")?,
        is_gce,
        credentials: None,
        service_account: config.name("service_account")?,
        lifetime: None,
    };
    if is_gce {
        config.without_effect(&["credentials", "jwt_exp"], "the metadata server signs");
        return Ok(Method::Gcp(settings));
    }
    settings.credentials = config.name("credentials")?.map(Zeroizing::new);
    settings.lifetime = match config.number("jwt_exp")? {
        None | Some(0) => None,
        Some(minutes @ 1..=60) => Some(Duration::from_mins(minutes.unsigned_abs())),
        Some(_) => return Err(config.invalid("jwt_exp must be 1 to 60 minutes")),
    };
    Ok(Method::Gcp(settings))
}

fn sink(labelled: Labelled) -> Result<Sink, ConfigError> {
    let mut block = labelled.block;
    let kind = block.text("type")?.or(labelled.label);
    if !kind.is_some_and(|kind| kind.eq_ignore_ascii_case("file")) {
        return Err(block.invalid("the type of a sink must be file"));
    }
    let mut config = block.block("config")?.ok_or_else(|| block.invalid("config is missing"))?;
    let (user, group) = (config.text("owner")?, config.text("group")?);
    let owner = Owner::parse(&user.unwrap_or_default(), &group.unwrap_or_default());
    let sink = Sink {
        owner: owner.map_err(|error| config.invalid(&error))?,
        encryption: encryption(&mut block)?,
        path: config.required("path")?.into(),
        mode: match config.mode("mode")? {
            Some(0) => None,
            other => Some(other.unwrap_or(SINK_MODE)),
        },
        wrap_ttl: block.time("wrap_ttl")?.filter(|time| !time.is_zero()),
    };
    config.end()?;
    block.end()?;
    Ok(sink)
}

fn encryption(sink: &mut Block) -> Result<Option<Encryption>, ConfigError> {
    let derives_key = sink.flag("derive_key")?.unwrap_or(false);
    let mut aad = sink.text("aad")?.unwrap_or_default();
    if let Some(variable) = sink.name("aad_env_var")? {
        aad = std::env::var(&variable).unwrap_or_default();
        if aad.is_empty() {
            sink.warn(&format!("the variable {variable} of aad_env_var is empty"));
        }
    }
    match (sink.name("dh_type")?.as_deref(), sink.file("dh_path")?) {
        (None, None) if !derives_key && aad.is_empty() => Ok(None),
        (Some("curve25519"), Some(key_file)) => Ok(Some(Encryption { key_file, derives_key, aad })),
        _ => Err(sink.invalid("encryption needs dh_type = \"curve25519\" and dh_path")),
    }
}
