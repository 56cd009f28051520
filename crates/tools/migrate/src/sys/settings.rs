//! The settings of the whole cluster: quotas, headers, CORS, audit devices and plugins.

use super::tables;
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Source;
use crate::view::View;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

const LABEL: &str = "settings";
/// What belongs to Vault's own seal, nodes, feature switches and statistics. Holdfast has its own.
const INTERNAL: &str = "audit/ core/canary-keyring core/cluster/ core/hsm/ core/index-header-hmac-key \
    core/initialize-lock core/keyring core/leader/ core/lock core/master core/raft/autopilot/state core/raft/tls \
    core/recovery- core/root-key core/seal- core/shamir-kek core/sscGenCounter/ core/status/ core/unseal-keys-backup \
    core/upgrade/ core/versions/ core/wrapping/jwtkey pki-certificate-counts/ sys/activation-flags \
    sys/billing/ sys/counters/ sys/quotas/default_rate_limit_exempt_paths_toggle sys/uiconfig_plaintext";
/// The request headers that both servers audit unless they are told otherwise.
const ALWAYS_AUDITED: [&str; 3] = ["correlation-id", "user-agent", "x-correlation-id"];
/// The request headers that CORS always allows. Vault stores them before the operator's.
const ALWAYS_ALLOWED: &str = "Content-Type X-Requested-With X-Vault-AWS-IAM-Server-ID X-Vault-MFA \
    X-Vault-No-Request-Forwarding X-Vault-Wrap-Format X-Vault-Wrap-TTL X-Vault-Policy-Override Authorization X-Vault-Token";
/// The options of audit devices that Holdfast accepts, and whose values cannot be credentials.
const PUBLIC_OPTIONS: &str =
    "address elide_list_responses facility file_path mode path socket_type tag write_timeout";

type Step = fn(&View<'_>, &mut Out<'_>) -> Result<(), Error>;

/// Quotas come last: they name mounts, and could limit the migration itself.
pub(crate) fn after(source: &Source<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    for namespace in source.namespaces {
        for prefix in INTERNAL.split_whitespace() {
            namespace.view.ignore(prefix);
        }
    }
    let steps: [(&str, Step); 7] = [
        ("audit", audit_devices),
        ("plugins/catalog", plugins),
        ("config/cors", cors),
        ("config/auditing/request-headers", audited_headers),
        ("config/ui/headers", ui_headers),
        ("storage/raft/autopilot/configuration", autopilot),
        ("quotas", quotas),
    ];
    for (what, step) in steps {
        out.attempt(what, |out| step(&source.root, out))?;
    }
    Ok(())
}

/// A word for a POSIX shell.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-./:=".contains(c);
    if word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

fn audit_devices(root: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    for table in ["core/audit", "core/local-audit"] {
        for mut device in tables::entries(root, table)? {
            let (path, kind) = (device.text("path")?, device.text("type")?);
            let mut words = vec![format!("--path={}", path.trim_end_matches('/')), kind];
            let (mut first, mut dropped) = ("", Vec::new());
            for (name, value) in device.get::<BTreeMap<String, String>>("options")? {
                if name.ends_with("path") && value.starts_with('/') && !value.starts_with("/dev/") {
                    first = "add its directory to audit.allowed_directories on each node, restart them, and ";
                }
                if PUBLIC_OPTIONS.split(' ').any(|known| known == name) {
                    words.push(format!("{name}={value}"));
                } else {
                    dropped.push(format!("its option {name} is left out; "));
                }
            }
            let words: Vec<String> = words.iter().map(|word| quoted(word)).collect();
            let why = format!(
                "audit devices do not move; {}{first}enable it with: holdfast audit enable {}",
                dropped.concat(),
                words.join(" ")
            );
            out.omit(&format!("audit/{path}"), &why);
        }
    }
    Ok(())
}

/// Registering a plugin runs it, so that is left to the operator.
fn plugins(root: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let catalog = root.below("core/plugin-catalog/");
    for name in catalog.names("") {
        let what = format!("plugins/catalog/{name}");
        match name.split('/').next() {
            Some("database") => out.omit(&what, "copy the plugin to plugins.directory on every node, and register it with `holdfast write sys/plugins/catalog/database/NAME`"),
            Some("auth" | "secret") => out.note(&what, "registrations do not move; a mount that needs this one says so"),
            _ => out.omit(&what, "Holdfast pins no versions, and each of its plugins has a type"),
        }
    }
    catalog.ignore("");
    Ok(())
}

fn autopilot(root: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    if root.bytes("core/raft/autopilot/configuration")?.is_some() {
        let why = "the settings of autopilot describe Vault's nodes, and do not move";
        out.note("storage/raft/autopilot/configuration", why);
    }
    Ok(())
}

fn cors(root: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let mut record = root.record("sys/config/cors")?.unwrap_or_default();
    if record.get::<u32>("enabled")? != 1 {
        return Ok(());
    }
    let mut headers: Vec<String> = record.get("allowed_headers")?;
    headers.retain(|name| ALWAYS_ALLOWED.split_whitespace().all(|known| known != name.as_str()));
    let body =
        json!({ "allowed_origins": record.take("allowed_origins"), "allowed_headers": headers });
    record.report_rest("config/cors", out);
    out.import(LABEL, "setting", "config/cors", body)
}

fn audited_headers(root: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let Some(bytes) = root.bytes("sys/audited-headers-config/audited-headers")? else {
        return Ok(());
    };
    let headers: Option<BTreeMap<String, Json>> = serde_json::from_slice(&bytes)
        .map_err(|_| Error::Record("it is not a JSON object".to_owned()))?;
    for (name, settings) in headers.unwrap_or_default() {
        let (name, hmac) = (name.to_lowercase(), settings["hmac"] == true);
        if hmac || !ALWAYS_AUDITED.contains(&name.as_str()) {
            let path = format!("config/auditing/request-headers/{name}");
            out.import(LABEL, "setting", &path, json!({ "hmac": hmac }))?;
        }
    }
    Ok(())
}

fn ui_headers(root: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let mut record = root.record("sys/uiconfig")?.unwrap_or_default();
    for (name, values) in record.get::<BTreeMap<String, Json>>("headers")? {
        let path = format!("config/ui/headers/{}", name.to_lowercase());
        out.write(LABEL, &path, json!({ "values": values }))?;
    }
    Ok(())
}

fn quotas(root: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let view = root.below("sys/");
    out.attempt("quotas/config", |out| {
        let Some(mut record) = view.record("quotas/config")? else {
            return Ok(());
        };
        let mut body = json!({});
        record.copy(
            &mut body,
            &[
                "rate_limit_exempt_paths",
                "absolute_rate_limit_exempt_paths",
                "enable_rate_limit_audit_logging",
                "enable_rate_limit_response_headers",
            ],
        )?;
        record.report_rest("quotas/config", out);
        out.import(LABEL, "setting", "quotas/config", body)
    })?;
    for directory in ["quotas/rate-limit/", "quotas/lease-count/"] {
        for name in view.names(directory) {
            let path = format!("{directory}{name}");
            out.attempt(&path, |out| quota(&path, view.record(&path)?.unwrap_or_default(), out))?;
        }
    }
    Ok(())
}

fn quota(path: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    let (namespace, mount) = (record.text("namespace_path")?, record.text("mount_path")?);
    let namespace = if namespace == "root" { "" } else { namespace.as_str() };
    let mut body = json!({ "path": format!("{namespace}{mount}{}", record.text("path_suffix")?) });
    if mount.is_empty() {
        record.copy(&mut body, &["inheritable"])?;
    }
    record.copy(
        &mut body,
        &[
            "role",
            "rate",
            "interval/ns",
            "block_interval/ns",
            "group_by",
            "secondary_rate",
            "max_leases",
        ],
    )?;
    record.ignore(&["id", "type", "name", "inheritable"]);
    record.report_rest(path, out);
    out.write("quotas", path, body)
}
