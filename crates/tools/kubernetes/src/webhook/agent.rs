//! The configuration of the agent in a pod: a file in the format of Vault Agent, and environment variables.

use super::Defaults;
use super::annotations::{Annotations, invalid};
use super::files::Files;
use holdfast_agent::{Config, log_level};
use serde_json::{Value as Json, json};
use std::num::NonZeroU16;

/// Directory with the configuration in the agent's containers.
pub(super) const CONFIGURATION: &str = "/holdfast/config";
/// Name of the file there with the trusted CA certificates.
pub(super) const CA_FILE: &str = "ca.pem";
const LISTENER_PORT: u16 = 8200;

pub(super) enum Configuration {
    Generated {
        init: Json,
        sidecar: Json,
    },
    /// The name of the pod's own ConfigMap.
    ConfigMap(String),
}

pub(super) struct Agent {
    pub(super) configuration: Configuration,
    /// They override either kind of configuration.
    pub(super) variables: Vec<(&'static str, String)>,
    /// The content of [`CA_FILE`], unless the pod has its own CA certificates.
    pub(super) ca_pem: Option<String>,
    /// The directories with the secrets.
    pub(super) directories: Vec<String>,
}

impl Agent {
    /// `token_file` has the token of the service account.
    pub(super) fn of(
        all: &mut Annotations,
        token_file: &str,
        defaults: &Defaults,
    ) -> Result<Self, String> {
        let mut variables = variables(all, defaults)?;
        let has_ca =
            variables.iter().any(|(name, _)| matches!(*name, "VAULT_CACERT" | "VAULT_CAPATH"));
        let ca_pem = defaults.connection.current_ca_pem().filter(|_| !has_ca);
        if ca_pem.is_some() {
            variables.push(("VAULT_CACERT", format!("{CONFIGURATION}/{CA_FILE}")));
        }
        let (configuration, files) = match all.take("agent-configmap") {
            Some(name) => (Configuration::ConfigMap(name), Files::only_directory(all)?),
            None => {
                let method = method(all, token_file, defaults)?;
                let files = Files::of(all)?;
                (generated(all, &method, &files)?, files)
            }
        };
        Ok(Self {
            configuration,
            variables,
            ca_pem: ca_pem.map(|pem| String::from_utf8_lossy(&pem).into_owned()),
            directories: files.directories,
        })
    }

    /// Only an init container can have a configuration of its own, or make the pod fail.
    pub(super) fn needs_init_container(&self) -> bool {
        let Configuration::Generated { init, .. } = &self.configuration else {
            return true;
        };
        init["template_config"]["exit_on_retry_failure"] == true
            || init["auto_auth"]["method"]["exit_on_err"] == true
    }

    /// Refuses a generated configuration with which the agent would not start.
    pub(super) fn check(&self) -> Result<(), String> {
        let Configuration::Generated { sidecar, .. } = &self.configuration else {
            return Ok(());
        };
        let mut checked = sidecar.clone();
        // Such files are in the pod. The webhook must not open a path that a pod has chosen.
        if let Some(templates) = checked["template"].as_array_mut() {
            templates.retain(|template| template["source"].is_null());
        }
        let refused = |why: String| {
            let why = why.trim_start_matches("line 1: ");
            format!("the agent would not start with these annotations: {why}")
        };
        let mut config =
            Config::parse(&checked.to_string()).map_err(|error| refused(error.to_string()))?;
        config.load_templates().map_err(|error| refused(error.to_string()))
    }
}

fn variables(
    all: &mut Annotations,
    defaults: &Defaults,
) -> Result<Vec<(&'static str, String)>, String> {
    let own = &defaults.connection;
    let address = all.take("service").unwrap_or_else(|| own.addresses.join(","));
    let namespace = all.take("namespace").unwrap_or_else(|| own.namespace.clone());
    let skip_verify = all.flag("tls-skip-verify", own.skip_verify)?;
    let retries = all.number::<u32>("client-max-retries", "a number")?;
    let levels = "trace, debug, info, warn or error";
    let level = all.checked("log-level", levels, |text| log_level(text).ok())?;
    let format = all.word("log-format", &["standard", "json"])?;
    let variables = [
        ("VAULT_ADDR", Some(address)),
        ("VAULT_NAMESPACE", Some(namespace)),
        ("VAULT_CACERT", all.take("ca-cert")),
        // Despite its name, Vault's injector passes it on as a directory of CA certificates.
        ("VAULT_CAPATH", all.take("ca-key")),
        ("VAULT_CLIENT_CERT", all.take("client-cert")),
        ("VAULT_CLIENT_KEY", all.take("client-key")),
        ("VAULT_TLS_SERVER_NAME", all.take("tls-server-name")),
        ("VAULT_SKIP_VERIFY", skip_verify.then(|| "true".to_owned())),
        ("VAULT_CLIENT_TIMEOUT", all.duration("client-timeout")?),
        ("VAULT_MAX_RETRIES", retries.map(|count| count.to_string())),
        ("VAULT_LOG_LEVEL", level.map(str::to_owned)),
        ("VAULT_LOG_FORMAT", format.map(str::to_owned)),
    ];
    let set = variables.into_iter().filter_map(|(name, value)| {
        let value = value.filter(|value| !value.is_empty())?;
        Some((name, value))
    });
    Ok(set.collect())
}

/// The block `auto_auth.method`. In it and in all others, the agent reads null as not set.
fn method(all: &mut Annotations, token_file: &str, defaults: &Defaults) -> Result<Json, String> {
    let kind = all.take("auth-type");
    let kind = kind.as_deref().unwrap_or("kubernetes");
    // To parse this method, the agent would read the files of the webhook's machine.
    if kind == "device" {
        return Err(invalid("auth-type", "a pod has no device identity"));
    }
    let mut config = json!({});
    let mut mount = kind;
    if kind == "kubernetes" {
        config["token_path"] = json!(token_file);
        mount = defaults.auth_mount.as_str();
    }
    for (name, value) in all.take_all("auth-config-") {
        config[name.replace('-', "_")] = json!(value);
    }
    if let Some(role) = all.take("role") {
        config["role"] = json!(role);
    }
    if kind == "kubernetes" && config["role"].is_null() {
        let why = "is missing; it names the role for the login";
        return Err(invalid("role", why));
    }
    let path = all.take("auth-path");
    let mount = path.as_deref().unwrap_or(mount).trim_matches('/');
    let mount = mount.strip_prefix("auth/").unwrap_or(mount);
    let min_backoff = all.duration("auth-min-backoff")?;
    let max_backoff = all.duration("auth-max-backoff")?;
    let exits = all.optional_flag("agent-auto-auth-exit-on-err")?;
    Ok(json!({
        "type": kind, "mount_path": format!("auth/{mount}"), "config": config,
        "min_backoff": min_backoff, "max_backoff": max_backoff, "exit_on_err": exits,
    }))
}

fn generated(all: &mut Annotations, method: &Json, files: &Files) -> Result<Configuration, String> {
    let exits = all.optional_flag("template-config-exit-on-retry-failure")?;
    let interval = all.duration("template-static-secret-render-interval")?;
    let fraction = "above 0 and at most 1";
    let threshold = all.checked("template-lease-renewal-threshold", fraction, |text| {
        text.parse::<f64>().is_ok_and(|part| part > 0.0 && part <= 1.0).then(|| text.to_owned())
    })?;
    let mut init = json!({
        "auto_auth": { "method": method, "sink": files.sinks },
        "template": files.templates,
        "template_config": {
            "exit_on_retry_failure": exits,
            "static_secret_render_interval": interval,
            "lease_renewal_threshold": threshold,
        },
    });
    let mut sidecar = init.clone();
    init["exit_after_auth"] = json!(true);
    add_listener(all, &mut sidecar)?;
    let grace = all.number::<u32>("agent-revoke-grace", "a number of seconds")?;
    if all.flag("agent-revoke-on-shutdown", false)? {
        sidecar["auto_auth"]["revoke_on_shutdown"] = json!(true);
        sidecar["auto_auth"]["revoke_grace"] = json!(grace);
    }
    if files.templates.is_empty() && files.sinks.is_empty() && sidecar["listener"].is_null() {
        return Err(invalid(
            "agent-inject-secret-NAME",
            "is missing; the pod asks for no secret, template, token or cache",
        ));
    }
    Ok(Configuration::Generated { init, sidecar })
}

/// The proxy, which only the pod's own containers can reach.
fn add_listener(all: &mut Annotations, sidecar: &mut Json) -> Result<(), String> {
    let port = all
        .number::<NonZeroU16>("agent-cache-listener-port", "a port")?
        .map_or(LISTENER_PORT, NonZeroU16::get);
    let uses = ["true", "false", "force"];
    let token_use = all.word("agent-cache-use-auto-auth-token", &uses)?;
    let caches = all.flag("agent-cache-enable", false)?;
    let can_quit = all.flag("agent-enable-quit", false)?;
    if caches {
        sidecar["cache"] = json!({ "use_auto_auth_token": token_use.unwrap_or("true") });
    }
    if caches || can_quit {
        sidecar["listener"] = json!([{
            "type": "tcp", "address": format!("127.0.0.1:{port}"), "tls_disable": true,
            "agent_api": { "enable_quit": can_quit },
        }]);
    }
    Ok(())
}
