//! Settings of the mount: addresses in certificates, and revocation lists.

use super::authority::Issuer;
use super::crl::REVOKED_MAX;
use super::x509::{encoded, extension};
use crate::support::fields::{flag, list, number, refused, shown, shown_with, text};
use crate::support::input::updated;
use der::asn1::{Ia5String, ObjectIdentifier};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, FormatGate, InertFields, Method, Refusal, Reply,
    Route, Stored,
};
use holdfast_types::parse_duration;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::sync::Arc;
use url::Url;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::crl::dp::DistributionPoint;
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName};
use x509_cert::ext::pkix::{
    AccessDescription, AuthorityInfoAccessSyntax, CrlDistributionPoints, FreshestCrl,
};

const OCSP: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.48.1");
const CA_ISSUERS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.48.2");

/// The addresses that certificates contain.
pub(super) const URL_FIELDS: [Field; 4] = [
    list("issuing_certificates", "AIA URLs of the issuer's certificate."),
    list("crl_distribution_points", "URLs of the CRL."),
    list("delta_crl_distribution_points", "URLs of the delta CRL."),
    list("ocsp_servers", "URLs of OCSP responders."),
];

const ONE_CLUSTER: &str =
    "Revocations are not shared between clusters; each CRL covers all nodes of its own.";
const CRL_FIELDS: &[Field] = &[
    text("expiry", "How long a CRL is valid; `72h` by default."),
    flag("disable", "Publish only empty CRLs."),
    flag("ocsp_disable", "Refuse OCSP requests."),
    text("ocsp_expiry", "How long clients may keep an OCSP response; `12h` by default."),
    flag("auto_rebuild", "Rebuild CRLs periodically instead of at each revocation."),
    text(
        "auto_rebuild_grace_period",
        "How long before it expires a CRL is rebuilt; `12h` by default.",
    ),
    flag("enable_delta", "Also build delta CRLs. Requires `auto_rebuild`."),
    text(
        "delta_rebuild_interval",
        "Time between delta CRLs; `15m` by default. Shorter times than a minute count as a minute.",
    ),
    number(
        "max_crl_entries",
        "A CRL with more entries is not built. At most 100,000 (default) apply, also with -1.",
    ),
    refused("cross_cluster_revocation", FieldKind::Boolean, ONE_CLUSTER),
    refused("unified_crl", FieldKind::Boolean, ONE_CLUSTER),
    refused("unified_crl_on_existing_paths", FieldKind::Boolean, ONE_CLUSTER),
];

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "config/urls",
        "The AIA, CRL and OCSP URLs in issued certificates.",
        &[
            URL_FIELDS[0],
            URL_FIELDS[1],
            URL_FIELDS[2],
            URL_FIELDS[3],
            flag(
                "enable_templating",
                "Replace `{{issuer_id}}`, `{{cluster_path}}` and `{{cluster_aia_path}}` in the URLs.",
            ),
        ],
        &[Method::read(read_urls), Method::write(write_urls)],
    ).merges(),
    Route::new(
        "config/cluster",
        "URLs of the mount, for templates and ACME.",
        &[
            text(
                "path",
                "URL of the mount, such as `https://vault.example.com/v1/pki`.",
            ),
            text(
                "aia_path",
                "URL from which clients fetch CA certificates and CRLs; may be plain HTTP.",
            ),
        ],
        &[Method::read(read_cluster), Method::write(write_cluster)],
    ),
    Route::new(
        "config/crl",
        "Settings of CRLs and OCSP.",
        CRL_FIELDS,
        &[Method::read(read_crl), Method::write(write_crl)],
    ).merges(),
];

/// All settings except those of issuers, ACME and tidying. One record, because issuing reads it.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Config {
    pub(super) urls: Urls,
    pub(super) cluster: Cluster,
    pub(super) crl: CrlConfig,
    /// As written; `None` for the default.
    max_crl_entries: Option<i64>,
}

impl Stored for Config {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::PKI_CRL_ENTRY_LIMIT, members: &["max_crl_entries"] }];
}

const CONFIG: Singleton<Config> = Singleton::new("config");

impl Config {
    /// The maximum number of entries in a CRL.
    pub(super) fn crl_entries_max(&self) -> usize {
        self.max_crl_entries
            .and_then(|entries| usize::try_from(entries).ok())
            .map_or(REVOKED_MAX, |entries| entries.min(REVOKED_MAX))
    }

    fn shown_crl(&self) -> Result<Reply, Refusal> {
        let mut reply = shown_with(&self.crl, &InertFields::default(), CRL_FIELDS)?;
        let entries = self.max_crl_entries.map_or(REVOKED_MAX.into(), Json::from);
        if let Some(data) = &mut reply.data {
            data.insert("max_crl_entries".to_owned(), entries);
        }
        Ok(reply)
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Urls {
    pub(super) issuing_certificates: Vec<String>,
    pub(super) crl_distribution_points: Vec<String>,
    pub(super) delta_crl_distribution_points: Vec<String>,
    pub(super) ocsp_servers: Vec<String>,
    pub(super) enable_templating: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Cluster {
    pub(super) path: String,
    pub(super) aia_path: String,
}

/// Durations are stored as given, because clients compare them.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CrlConfig {
    pub(super) expiry: String,
    pub(super) disable: bool,
    pub(super) ocsp_disable: bool,
    pub(super) ocsp_expiry: String,
    pub(super) auto_rebuild: bool,
    pub(super) auto_rebuild_grace_period: String,
    pub(super) enable_delta: bool,
    pub(super) delta_rebuild_interval: String,
}

impl Default for CrlConfig {
    fn default() -> Self {
        Self {
            expiry: "72h".to_owned(),
            disable: false,
            ocsp_disable: false,
            ocsp_expiry: "12h".to_owned(),
            auto_rebuild: false,
            auto_rebuild_grace_period: "12h".to_owned(),
            enable_delta: false,
            delta_rebuild_interval: "15m".to_owned(),
        }
    }
}

impl CrlConfig {
    fn check(&self, ctx: &Context<'_>) -> Result<(), Refusal> {
        // Nodes before format 4 would rebuild delta lists without a pause.
        let may_be_short = ctx.txn.supports(FormatGate::PKI_SHORT_DELTA_INTERVAL)?;
        let delta_s = if may_be_short { 0 } else { 60 };
        let durations = [
            ("expiry", &self.expiry, 10),
            ("ocsp_expiry", &self.ocsp_expiry, 0),
            ("auto_rebuild_grace_period", &self.auto_rebuild_grace_period, 0),
            ("delta_rebuild_interval", &self.delta_rebuild_interval, delta_s),
        ];
        for (name, text, least_s) in durations {
            let duration = parse_duration(text).ok();
            if duration.is_none_or(|duration| duration.as_secs() < least_s) {
                let text = format!(
                    "must be a duration of at least {least_s} seconds, which is Holdfast's minimum"
                );
                return Err(Refusal::field(name, &text));
            }
        }
        if self.auto_rebuild && seconds(&self.auto_rebuild_grace_period) >= seconds(&self.expiry) {
            let text = "must be shorter than expiry";
            return Err(Refusal::field("auto_rebuild_grace_period", text));
        }
        if self.enable_delta && !self.auto_rebuild {
            return Err(Refusal::field("enable_delta", "requires auto_rebuild"));
        }
        Ok(())
    }

    /// The time between delta lists. Vault also looks only once a minute.
    pub(super) fn delta_interval_s(&self) -> u64 {
        seconds(&self.delta_rebuild_interval).max(60)
    }

    /// How long before its end a list is replaced, in seconds.
    pub(super) fn grace_s(&self) -> u64 {
        let half = seconds(&self.expiry) / 2;
        seconds(&self.auto_rebuild_grace_period).min(half)
    }
}

/// A duration that was checked when it was stored.
pub(super) fn seconds(duration: &str) -> u64 {
    parse_duration(duration).map_or(0, |duration| duration.as_secs())
}

pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Config>, Refusal> {
    Ok(CONFIG.load(ctx)?.unwrap_or_default())
}

fn read_urls(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    shown(&load(ctx)?.urls)
}

fn write_urls(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = (*load(ctx)?).clone();
    config.urls = updated(&config.urls, &call.fields)?;
    config.urls.check()?;
    CONFIG.store(ctx, &config)?;
    shown(&config.urls)
}

fn read_cluster(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    shown(&load(ctx)?.cluster)
}

fn write_cluster(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = (*load(ctx)?).clone();
    config.cluster = updated(&config.cluster, &call.fields)?;
    for (name, address) in
        [("path", &mut config.cluster.path), ("aia_path", &mut config.cluster.aia_path)]
    {
        if !address.is_empty() && !is_url(address) {
            return Err(Refusal::field(name, "must be a URL"));
        }
        // Nodes before format 4 would put two slashes into certificates and ACME's URLs.
        if !ctx.txn.supports(FormatGate::PKI_TRAILING_SLASHES)? {
            address.truncate(address.trim_end_matches('/').len());
        }
    }
    CONFIG.store(ctx, &config)?;
    shown(&config.cluster)
}

fn read_crl(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    load(ctx)?.shown_crl()
}

fn write_crl(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = (*load(ctx)?).clone();
    config.crl = updated(&config.crl, &call.fields)?;
    config.crl.check(ctx)?;
    match call.fields.integer("max_crl_entries") {
        // Terraform sends 0 if it is not set.
        None | Some(0) => {}
        Some(..=-2) => return Err(Refusal::field("max_crl_entries", "must be positive, or -1")),
        Some(entries) => {
            config.max_crl_entries =
                (usize::try_from(entries) != Ok(REVOKED_MAX)).then_some(entries);
        }
    }
    CONFIG.store(ctx, &config)?;
    let warnings = super::crl_rebuild::start(ctx)?;
    let mut reply = config.shown_crl()?;
    reply.warnings = warnings;
    if config.max_crl_entries.is_some() && config.crl_entries_max() == REVOKED_MAX {
        reply =
            reply.warn(format!("max_crl_entries: a CRL never has more than {REVOKED_MAX} entries"));
    }
    Ok(reply)
}

fn is_url(text: &str) -> bool {
    text.is_ascii() && Url::parse(text).is_ok_and(|url| url.has_host() || url.scheme() == "ldap")
}

/// Maximum total size of the AIA and CRL URLs of a certificate in bytes, after templating.
const FILLED_BYTES_MAX: usize = 64 * 1024;

impl Urls {
    pub(super) fn lists(&self) -> [(&'static str, &Vec<String>); 4] {
        [
            ("issuing_certificates", &self.issuing_certificates),
            ("crl_distribution_points", &self.crl_distribution_points),
            ("delta_crl_distribution_points", &self.delta_crl_distribution_points),
            ("ocsp_servers", &self.ocsp_servers),
        ]
    }

    pub(super) fn check(&self) -> Result<(), Refusal> {
        for (name, list) in self.lists() {
            let is_template = |text: &str| self.enable_templating && text.contains("{{");
            if !list.iter().all(|text| is_template(text) || is_url(text)) {
                return Err(Refusal::field(
                    name,
                    "must contain only URLs; unlike Vault, Holdfast needs their scheme, such as http://",
                ));
            }
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lists().iter().all(|(_, list)| list.is_empty())
    }

    fn fill(&mut self, cluster: &Cluster, issuer: &str) -> Result<(), Refusal> {
        if !self.enable_templating {
            return Ok(());
        }
        let values = [
            ("{{issuer_id}}", issuer),
            ("{{cluster_path}}", cluster.path.trim_end_matches('/')),
            ("{{cluster_aia_path}}", cluster.aia_path.trim_end_matches('/')),
        ];
        let mut left = FILLED_BYTES_MAX;
        for list in [
            &mut self.issuing_certificates,
            &mut self.crl_distribution_points,
            &mut self.delta_crl_distribution_points,
            &mut self.ocsp_servers,
        ] {
            for address in list {
                let filled = crate::support::template::substitute(address, &values, left);
                *address = filled.ok_or_else(|| {
                    let text = "the addresses from config/urls have more than 64 KiB after their \
                                templates were replaced; shorten them or config/cluster";
                    Refusal::Invalid(text.to_owned())
                })?;
                left -= address.len();
                if !is_url(address) {
                    let text = "an address from config/urls is not a URL after its templates were \
                                replaced; set config/cluster";
                    return Err(Refusal::Invalid(text.to_owned()));
                }
            }
        }
        Ok(())
    }
}

fn name(address: &str) -> Result<GeneralName, Refusal> {
    let text = encoded(Ia5String::new(address))?;
    Ok(GeneralName::UniformResourceIdentifier(text))
}

fn points(addresses: &[String]) -> Result<Vec<DistributionPoint>, Refusal> {
    let point = |address: &String| {
        Ok(DistributionPoint {
            distribution_point: Some(DistributionPointName::FullName(vec![name(address)?])),
            reasons: None,
            crl_issuer: None,
        })
    };
    addresses.iter().map(point).collect()
}

/// An issuer's own addresses replace those of the mount.
fn urls_of(config: &Config, issuer: Option<&Issuer>) -> Urls {
    let own = issuer.map(|issuer| issuer.settings.urls());
    own.filter(|urls| !urls.is_empty()).unwrap_or_else(|| config.urls.clone())
}

/// The extension with which a complete CRL points to its delta CRLs, if they have addresses (RFC 5280, section 5.2.6).
pub(super) fn freshest_crl(config: &Config, issuer: &Issuer) -> Result<Vec<Extension>, Refusal> {
    let mut urls = urls_of(config, Some(issuer));
    // An incomplete template must not keep revocations from being published. Issuing reports it.
    if !config.crl.enable_delta
        || urls.delta_crl_distribution_points.is_empty()
        || urls.fill(&config.cluster, &issuer.id).is_err()
    {
        return Ok(Vec::new());
    }
    let points = points(&urls.delta_crl_distribution_points)?;
    Ok(vec![extension(false, &FreshestCrl(points))?])
}

/// The extensions with addresses in a certificate from this issuer.
/// `None` stands for a root that is being generated, which has no id yet.
pub(super) fn address_extensions(
    config: &Config,
    issuer: Option<&Issuer>,
) -> Result<Vec<Extension>, Refusal> {
    let mut urls = urls_of(config, issuer);
    let names_issuer = |list: &[String]| list.iter().any(|url| url.contains("{{issuer_id}}"));
    if issuer.is_none()
        && urls.enable_templating
        && urls.lists().iter().any(|(_, list)| names_issuer(list))
    {
        let text =
            "config/urls contains {{issuer_id}}, which a root does not have before it is signed";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    urls.fill(&config.cluster, issuer.map_or("", |issuer| &issuer.id))?;
    let mut extensions = Vec::new();
    let mut access = Vec::new();
    for (method, list) in [(OCSP, &urls.ocsp_servers), (CA_ISSUERS, &urls.issuing_certificates)] {
        for address in list {
            access
                .push(AccessDescription { access_method: method, access_location: name(address)? });
        }
    }
    if !access.is_empty() {
        extensions.push(extension(false, &AuthorityInfoAccessSyntax(access))?);
    }
    if !urls.crl_distribution_points.is_empty() {
        let points = points(&urls.crl_distribution_points)?;
        extensions.push(extension(false, &CrlDistributionPoints(points))?);
    }
    if !urls.delta_crl_distribution_points.is_empty() {
        let points = points(&urls.delta_crl_distribution_points)?;
        extensions.push(extension(false, &FreshestCrl(points))?);
    }
    Ok(extensions)
}
