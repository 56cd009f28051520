//! The settings of a node that restrict clients, tenants and operators, for `operator check` to compare between nodes.

use crate::certificates::{Stamp, stamp};
use crate::config::{Config, TlsChoice, TlsFiles};
use holdfast_connectors::outbound::Rules;
use holdfast_connectors::tls::ClientCas;
use holdfast_membership::own_state::SettingsReport;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// Follows `api.tls.client_ca_file`, as the listener does.
#[derive(Default)]
pub(crate) struct SecuritySettings {
    ca_file: Stamp,
    /// The last usable content.
    client_cas: ClientCas,
}

impl SecuritySettings {
    /// Names each key, so that a new setting with a credential is not shown by accident.
    pub(crate) fn report(
        &mut self,
        config: &Config,
        allow_faults: bool,
        report: &mut SettingsReport,
    ) {
        let plain = TlsFiles::default();
        let tls = match &config.api.tls {
            TlsChoice::Files(files) => files,
            TlsChoice::Word(_) => &plain,
        };
        if let Some(file) = &tls.client_ca_file {
            let now = stamp(file);
            if now != self.ca_file
                && let Ok(text) = holdfast_text::read_pem(file)
                && let Some(cas) = ClientCas::parse(&String::from_utf8_lossy(&text))
            {
                (self.ca_file, self.client_cas) = (now, cas);
            }
        }
        let is_mutual = tls.client_ca_file.is_some();
        report.client_ca_pem = is_mutual.then(|| self.client_cas.pem.clone());
        let settings = [
            ("api.tls.require_and_verify_client_cert", json!(is_mutual)),
            ("api.tls.disable_client_certs", json!(tls.disable_client_certs)),
            (
                "audit.allowed_directories",
                sorted(config.audit.allowed_directories.iter().map(|path| path.to_string_lossy())),
            ),
            ("cluster.unseal_from_peers", json!(config.cluster.unseal_from_peers)),
            ("gameday.allow_faults", json!(allow_faults)),
            ("namespaces.max_per_tree", json!(config.namespaces.max_per_tree)),
        ];
        let all = &mut report.security_settings;
        let settings = settings.into_iter().chain(of_outbound(&config.outbound));
        all.extend(settings.map(|(key, value)| (key.to_owned(), value)));
        if is_mutual {
            all.insert("api.tls.client_ca_file".to_owned(), json!(self.client_cas.fingerprints));
        }
        // These are all switches.
        for (key, value) in json!(config.compatibility).as_object().into_iter().flatten() {
            all.insert(format!("compatibility.{key}"), value.clone());
        }
    }
}

fn of_outbound(outbound: &Rules) -> [(&'static str, Json); 11] {
    [
        ("outbound.allow", sorted(outbound.allow.iter().copied())),
        ("outbound.deny", sorted(outbound.deny.iter().copied())),
        ("outbound.tenant_deny", sorted(outbound.tenant_deny.iter().copied())),
        ("outbound.tenant_unix_sockets", json!(outbound.tenant_unix_sockets)),
        ("outbound.tenant_pod_token", json!(outbound.tenant_pod_token)),
        ("outbound.tenant_error_texts", json!(outbound.tenant_error_texts)),
        ("outbound.cloud_identity_hosts", sorted(&outbound.cloud_identity_hosts)),
        ("outbound.deny_cloud_identity", json!(outbound.deny_cloud_identity)),
        ("outbound.proxy", json!(outbound.proxy.as_ref().map(|_| "set"))),
        ("outbound.proxy_from_environment", json!(outbound.proxy_from_environment)),
        ("outbound.proxy_resolves", sorted(&outbound.proxy_resolves)),
    ]
}

/// The order of a list has no meaning.
fn sorted(items: impl IntoIterator<Item: Into<String>>) -> Json {
    json!(items.into_iter().map(Into::into).collect::<BTreeSet<String>>())
}
