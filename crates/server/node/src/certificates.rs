//! Keeps a node's certificates current: renews them, follows the further TLS names, and uses changed files.

use crate::config::{Config, ConfigError, TlsChoice};
use crate::node_dir::certificate_file;
use crate::start::load_identity;
use holdfast_api::{ClientCerts, LiveTls, TlsFiles};
use holdfast_bootstrap::NodeAddress;
use holdfast_membership::ca::follower::NodeTrust;
use holdfast_membership::ca::tls_names::{certificate_names, check_tls_names};
use holdfast_membership::own_state::Certificates;
use holdfast_request::NodeService;
use holdfast_transport::{
    ClusterAuthority, Identity, NodeKey, QuicTransport, certificate_expires_at, normal_name,
    replace_public_file, replace_secret_file,
};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Identifies the content and the permissions of a file: inode, time of the last change, size.
pub(crate) type Stamp = Option<(u64, i64, i64, u64)>;

pub(crate) fn stamp(path: &Path) -> Stamp {
    let found = std::fs::metadata(path).ok()?;
    Some((found.ino(), found.ctime(), found.ctime_nsec(), found.size()))
}

/// Seconds since the Unix epoch.
pub(crate) fn now_s() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(now.unwrap_or_default().as_secs()).unwrap_or(i64::MAX)
}

/// Validates `peer.tls_names`.
pub(crate) fn check_names(config: &Config) -> Result<(), ConfigError> {
    let names = &config.peer.tls_names;
    let checked = if names.is_empty() || config.peer.certificate_lifetime.is_some() {
        check_tls_names(names, &config.cluster.name)
    } else {
        let text = "requires peer.certificate_lifetime; for certificates that you create yourself, use `holdfast cluster certs --host`";
        Err(text.to_owned())
    };
    checked.map_err(|message| ConfigError::Value { key: "peer.tls_names", message })
}

/// The files that the API serves; `None` for plain HTTP.
pub(crate) fn api_files(config: &Config) -> Option<TlsFiles> {
    let TlsChoice::Files(files) = &config.api.tls else {
        return None;
    };
    Some(TlsFiles {
        cert_file: files.cert_file.clone(),
        key_file: files.key_file.clone(),
        // `Config::check` allows the file only together with `require_and_verify_client_cert`, and the reverse.
        clients: match &files.client_ca_file {
            Some(ca_file) => ClientCerts::Required(ca_file.clone()),
            None if files.disable_client_certs => ClientCerts::Disabled,
            None => ClientCerts::Optional,
        },
    })
}

/// The certificates of a running node.
pub(crate) struct Renewal {
    config: Config,
    service: Arc<NodeService>,
    transport: Arc<QuicTransport>,
    /// Of each API listener with TLS.
    listeners: Vec<Arc<LiveTls>>,
    /// The one that the transport uses.
    identity: Identity,
    files: Vec<Stamp>,
    /// Why they cannot be used. The node keeps its previous certificates, but would not start.
    pub(crate) files_error: Option<String>,
    /// It was logged that other names wait for the unseal.
    awaits_unseal: bool,
}

impl Renewal {
    pub(crate) fn new(
        config: &Config,
        service: &Arc<NodeService>,
        transport: &Arc<QuicTransport>,
        listeners: Vec<Arc<LiveTls>>,
        identity: Identity,
    ) -> Self {
        let renewal = Self {
            config: config.clone(),
            service: Arc::clone(service),
            transport: Arc::clone(transport),
            listeners,
            identity,
            files: stamps(config),
            files_error: None,
            awaits_unseal: false,
        };
        renewal.report();
        renewal
    }

    /// Does all that is due. Returns the result of each step.
    /// `clock_agrees` is [`holdfast_consensus::Consensus::clock_agrees`].
    pub(crate) fn round(
        &mut self,
        tls_names: &[String],
        clock_agrees: Option<bool>,
    ) -> Vec<Result<(), String>> {
        let mut results = vec![self.reload_if_changed()];
        // A joining node gets its certificate from the cluster.
        let is_joining = self.config.joining.as_deref().is_some_and(Path::exists);
        if let Some(lifetime) = self.config.certificate_lifetime()
            && !is_joining
        {
            results
                .extend([self.renew(lifetime, tls_names, clock_agrees), self.reload_if_changed()]);
        }
        results
    }

    fn reload_if_changed(&mut self) -> Result<(), String> {
        let now = stamps(&self.config);
        if now == self.files {
            return Ok(());
        }
        self.files = now;
        self.reload()
    }

    /// Uses the current certificate files for new connections.
    pub(crate) fn reload(&mut self) -> Result<(), String> {
        let loaded = self.load_files();
        self.files_error = loaded.clone().err();
        loaded
    }

    fn load_files(&mut self) -> Result<(), String> {
        let identity = load_identity(&self.config).map_err(|error| error.to_string())?;
        self.transport.renew(&identity).map_err(|error| error.to_string())?;
        self.identity = identity;
        if let Some(files) = api_files(&self.config) {
            for live in &self.listeners {
                live.reload(&files).map_err(|error| error.to_string())?;
            }
        }
        self.report();
        tracing::info!("using new certificates");
        Ok(())
    }

    /// Tells operators when the certificates expire.
    fn report(&self) {
        let api = api_files(&self.config)
            .and_then(|files| holdfast_text::read_pem(&files.cert_file).ok());
        self.service.set_certificates(Certificates {
            peer: Some(self.identity.expires_at()),
            authority: self.identity.authority_expires_at(),
            api: api.and_then(|pem| certificate_expires_at(&pem)),
        });
    }

    /// The further names that the node's certificate lacks, if the API serves that certificate.
    pub(crate) fn missing_names(&self, tls_names: &[String]) -> Vec<String> {
        if api_files(&self.config).is_none_or(|api| api.cert_file != self.config.peer.cert_file) {
            return Vec::new();
        }
        let present = self.identity.api_names();
        let names = tls_names.iter().filter_map(|name| normal_name(name));
        names.filter(|name| !present.contains(name)).collect()
    }

    /// Whether the cluster would issue certificates that this node refuses.
    pub(crate) fn distrusts_stored_ca(&self) -> bool {
        self.service.issuing_ca().is_ok_and(|ca| !self.identity.trusts(&ca))
    }

    fn wanted_names(&self, tls_names: &[String]) -> Vec<String> {
        let member = self.config.member();
        let address = member.and_then(|member| member.api_addr.parse::<NodeAddress>().ok());
        let host = address.as_ref().map_or("localhost", NodeAddress::host);
        certificate_names(host, tls_names)
    }

    /// Writes a new certificate when a third of the old one's lifetime has passed, or its names or cross-certificates are
    /// outdated. Only unsealed nodes can.
    fn renew(
        &mut self,
        lifetime: Duration,
        tls_names: &[String],
        clock_agrees: Option<bool>,
    ) -> Result<(), String> {
        let now = now_s();
        let seconds = i64::try_from(lifetime.as_secs()).unwrap_or(i64::MAX);
        let left = self.identity.expires_at().saturating_sub(now);
        let is_valid = self.identity.is_valid_at(now);
        // A certificate that is valid for too long is from before the setting was changed.
        let is_fresh = is_valid && left > seconds / 3 * 2 && left <= seconds;
        let names = self.wanted_names(tls_names);
        let has_names = self.identity.api_names() == names.iter().cloned().collect::<BTreeSet<_>>();
        let is_sealed = self.service.barrier().is_sealed();
        let awaited = std::mem::replace(&mut self.awaits_unseal, is_sealed && !has_names);
        if self.awaits_unseal && !awaited {
            tracing::info!(?names, "the certificate gets its names when this node is unsealed");
        }
        if is_sealed && left < seconds / 6 {
            let text = "the certificate expires soon: unseal this node, so that it can renew it";
            return Err(text.to_owned());
        }
        // Unknown until a restore is complete.
        let lacks_chain = |pem: String| !self.identity.has_cross_certificates(&pem);
        if is_sealed
            || (is_fresh && has_names && !self.service.cross_certificates().is_ok_and(lacks_chain))
        {
            return Ok(());
        }
        // The local state may be outdated, so only `NodeService::follow_ca` changes the issuer of a working certificate.
        if is_valid
            && self
                .service
                .issuing_ca()
                .is_ok_and(|ca| self.identity.trusts(&ca) && !self.identity.is_issued_by(&ca))
        {
            return Ok(());
        }
        self.write_certificate(lifetime, &names, clock_agrees)
    }

    fn write_certificate(
        &self,
        lifetime: Duration,
        names: &[String],
        clock_agrees: Option<bool>,
    ) -> Result<(), String> {
        // Peers refuse a certificate that is not valid, so its node cannot compare clocks first.
        if !clock_agrees.unwrap_or(!self.identity.is_valid_at(now_s())) {
            let text =
                "the certificate is not renewed until this node's clock agrees with its peers'";
            return Err(text.to_owned());
        }
        let text = |error: &dyn std::error::Error| format!("cannot renew the certificate: {error}");
        let key = NodeKey::generate().map_err(|error| text(&error))?;
        let request = key.request().map_err(|error| text(&error))?;
        let id = self.config.node_id();
        let issued = self.service.certify_node(&request, id, names, lifetime);
        let certificate = issued.map_err(|error| text(&error))?.ok_or(
            "cannot renew the certificate: the cluster does not have the key of its authority; set peer.ca_key_file on one node",
        )?;
        let bundle = certificate_file(&key, &certificate);
        let ca =
            holdfast_text::read_pem(&self.config.peer.ca_file).map_err(|error| text(&error))?;
        // After another cluster's snapshot was restored, the state contains that cluster's authority.
        let pem = bundle.as_bytes();
        Identity::load(&ca, pem, pem, id, &self.config.cluster.name)
            .map_err(|error| text(&error))?;
        replace_secret_file(&self.config.peer.cert_file, pem).map_err(|error| text(&error))
    }
}

/// The node's files in a rotation of the CA.
pub(crate) struct TrustFiles<'a> {
    pub(crate) renewal: &'a mut Renewal,
    pub(crate) tls_names: &'a [String],
    pub(crate) clock_agrees: Option<bool>,
}

impl TrustFiles<'_> {
    fn lifetime(&self) -> Result<Duration, &'static str> {
        self.renewal.config.certificate_lifetime().ok_or("it does not renew its own certificate; roll back, and see \"Rotating your own CA\" in docs/operations/tls.md")
    }
}

impl NodeTrust for TrustFiles<'_> {
    fn trusts(&self, ca_pem: &str) -> bool {
        self.renewal.identity.trusts(ca_pem)
    }

    fn is_issued_by(&self, ca_pem: &str) -> bool {
        self.renewal.identity.is_issued_by(ca_pem)
    }

    fn set_trusted(&mut self, ca_pem: &str, is_trusted: bool) -> Result<(), String> {
        let file = &self.renewal.config.peer.ca_file;
        let failed = |error| format!("cannot update {}: {error}", file.display());
        let old =
            String::from_utf8_lossy(&holdfast_text::read_pem(file).map_err(failed)?).into_owned();
        let mut blocks: Vec<&str> = old
            .split_inclusive("-----END CERTIFICATE-----")
            .map(str::trim)
            .filter(|block| !block.is_empty() && !ClusterAuthority::is_among(ca_pem, block))
            .collect();
        if is_trusted {
            self.lifetime()?;
            blocks.push(ca_pem.trim());
        } else if self.is_issued_by(ca_pem) {
            return Err("its certificate is still from the retired CA; replace the node".to_owned());
        }
        // A file that has the CA is written too, because a crash may have prevented its sync.
        if is_trusted || ClusterAuthority::is_among(ca_pem, &old) {
            replace_public_file(file, (blocks.join("\n") + "\n").as_bytes()).map_err(failed)?;
        }
        self.renewal.files = stamps(&self.renewal.config);
        self.renewal.reload()
    }

    fn renew(&mut self) -> Result<(), String> {
        let names = self.renewal.wanted_names(self.tls_names);
        self.renewal.write_certificate(self.lifetime()?, &names, self.clock_agrees)?;
        self.renewal.reload_if_changed()
    }
}

/// The files with certificates and keys.
fn stamps(config: &Config) -> Vec<Stamp> {
    let (peer, api) = (&config.peer, api_files(config));
    let mut files = vec![&peer.ca_file, &peer.cert_file, &peer.key_file];
    if let Some(api) = &api {
        files.extend([&api.cert_file, &api.key_file]);
        if let ClientCerts::Required(ca_file) = &api.clients {
            files.push(ca_file);
        }
    }
    files.into_iter().map(|file| stamp(file)).collect()
}
