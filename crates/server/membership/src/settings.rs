//! `sys/cluster/settings`: the display name, and the settings that all nodes apply without a restart.
//!
//! - The settings are an encrypted record, because a host without keys can write system rows. Each node keeps a copy of
//!   what it last read, for the time in which it is sealed.
//! - They describe the network around the running cluster, so those in a snapshot are never used. After a restore, the
//!   nodes put their copies back. `core/create_update.rs`, `core/mount_retention.rs` and `host/plugin_catalog.rs` have the exceptions.

use crate::ca::tls_names::check_tls_names;
use holdfast_barrier::{Appended, FormatGate, HmacPurpose, Name, Stored, Txn, TxnError};
use holdfast_connectors::outbound::Network;
use holdfast_contract::fields::public;
use holdfast_contract::{
    Call, Field, FieldKind, Fields, Guard, Refusal, Reply, Route, SysContext, SysMethod, mounts,
};
use holdfast_core::{Core, create_update, mount_retention, plugin_catalog};
use holdfast_types::{Class, NamespaceId};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Maximum number of entries in each list of the cluster settings.
const ENTRIES_MAX: usize = 64;
/// Maximum length in bytes of a region in the cluster settings.
const REGION_BYTES_MAX: usize = 255;
/// Maximum length in characters of a cluster's display name.
const DISPLAY_NAME_CHARS_MAX: usize = 63;

pub const DISPLAY_NAME: Field = public(
    "display_name",
    FieldKind::Text,
    "Name by which key holders and operators recognize the cluster. Anyone can read it.",
);

pub static ROUTES: &[Route] = &[Route::new(
    "cluster/settings",
    "Reads and changes the settings that all nodes apply without a restart. Omitted fields keep their values.",
    &[
        DISPLAY_NAME,
        public("holder_address", FieldKind::Text, "Address in links for key holders, such as `https://holdfast.example.com:8200`; empty to remove it. Anyone can read it."),
        public("tls_names", FieldKind::TextList, "Further DNS names and IP addresses in every node's certificate."),
        public("x_forwarded_for_authorized_addrs", FieldKind::TextList, "Addresses or CIDR blocks of the proxies whose `X-Forwarded-For` names the client."),
        public("x_forwarded_for_hop_skips", FieldKind::Integer, "Number of entries at the end of `X-Forwarded-For` that are further proxies."),
        public("x_forwarded_for_reject_not_authorized", FieldKind::Boolean, "Reject `X-Forwarded-For` from other addresses."),
        public("x_forwarded_for_reject_not_present", FieldKind::Boolean, "Reject requests without `X-Forwarded-For`, except health checks."),
        public("proxy_protocol_authorized_addrs", FieldKind::TextList, "Addresses or CIDR blocks of the proxies whose PROXY header names the client."),
        public("proxy_protocol_behavior", FieldKind::Text, "`allow_authorized`, or `deny_unauthorized` to close connections from other addresses."),
        public("read_leases", FieldKind::Boolean, "Answer linearizable reads locally, under read leases."),
        public("read_lease_holders", FieldKind::IntegerList, "IDs of the nodes that hold read leases. Without IDs and regions, all do."),
        public("read_lease_regions", FieldKind::TextList, "Regions whose nodes hold read leases."),
        public(create_update::SETTING, FieldKind::Boolean, "Require the same one of `create` and `update` as Vault. `sys/migration` lists the policies that turning it on affects."),
        public(mount_retention::SETTING, FieldKind::Duration, "How long a mount that is disabled from now on can be undeleted. 0 erases its data at once."),
        public(plugin_catalog::SANDBOX_SETTING, FieldKind::Boolean, "Keep database plugins from the node's files, like all other plugins. Running ones are replaced at their next use."),
        public("allow_lockout", FieldKind::Boolean, "Make the change although the node would then reject this request. It is not stored."),
        public("unset", FieldKind::TextList, "Names of settings to remove, so that each node's configuration file decides."),
    ],
    &[SysMethod::read(read), SysMethod::write(write)],
)
.guard(Guard::Sudo)];

/// Settings that apply without a restart. Each has the name and the meaning of a configuration key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// Further names in node certificates.
    pub tls_names: Vec<String>,
    /// Trusted HTTP proxies, as CIDR blocks.
    pub x_forwarded_for_authorized_addrs: Vec<String>,
    /// Number of further proxies in the header.
    pub x_forwarded_for_hop_skips: Option<u64>,
    /// Whether the header is rejected from other addresses.
    pub x_forwarded_for_reject_not_authorized: Option<bool>,
    /// Whether the header is required.
    pub x_forwarded_for_reject_not_present: Option<bool>,
    /// Trusted TCP proxies, as CIDR blocks.
    pub proxy_protocol_authorized_addrs: Vec<String>,
    /// [`Self::ALLOW_AUTHORIZED`] or [`Self::DENY_UNAUTHORIZED`].
    pub proxy_protocol_behavior: Option<String>,
    /// Whether nodes hold read leases.
    pub read_leases: Option<bool>,
    /// The holders by node ID.
    pub read_lease_holders: Option<Vec<u64>>,
    /// The holders by region.
    pub read_lease_regions: Option<Vec<String>>,
}

impl ClusterSettings {
    /// Addresses other than the TCP proxies can connect.
    pub const ALLOW_AUTHORIZED: &str = "allow_authorized";
    /// Only the TCP proxies can connect.
    pub const DENY_UNAUTHORIZED: &str = "deny_unauthorized";

    /// What a node applies: the names and addresses of both, and otherwise the file's value unless the cluster has one.
    #[must_use]
    pub fn over(self, file: Self) -> Self {
        let both = |mut all: Vec<String>, more| {
            all.extend::<Vec<String>>(more);
            all.sort_unstable();
            all.dedup();
            all
        };
        Self {
            tls_names: both(self.tls_names, file.tls_names),
            x_forwarded_for_authorized_addrs: both(
                self.x_forwarded_for_authorized_addrs,
                file.x_forwarded_for_authorized_addrs,
            ),
            proxy_protocol_authorized_addrs: both(
                self.proxy_protocol_authorized_addrs,
                file.proxy_protocol_authorized_addrs,
            ),
            x_forwarded_for_hop_skips: self
                .x_forwarded_for_hop_skips
                .or(file.x_forwarded_for_hop_skips),
            x_forwarded_for_reject_not_authorized: self
                .x_forwarded_for_reject_not_authorized
                .or(file.x_forwarded_for_reject_not_authorized),
            x_forwarded_for_reject_not_present: self
                .x_forwarded_for_reject_not_present
                .or(file.x_forwarded_for_reject_not_present),
            proxy_protocol_behavior: self.proxy_protocol_behavior.or(file.proxy_protocol_behavior),
            read_leases: self.read_leases.or(file.read_leases),
            read_lease_holders: self.read_lease_holders.or(file.read_lease_holders),
            read_lease_regions: self.read_lease_regions.or(file.read_lease_regions),
        }
    }

    /// Without the rules for proxies.
    #[must_use]
    pub fn without_proxies(self) -> Self {
        Self {
            tls_names: self.tls_names,
            read_leases: self.read_leases,
            read_lease_holders: self.read_lease_holders,
            read_lease_regions: self.read_lease_regions,
            ..Self::default()
        }
    }

    fn changed(mut self, fields: &Fields) -> Result<Self, Refusal> {
        let defaults = json!(Self::default());
        let given = fields.iter().filter(|(name, _)| defaults.get(name).is_some());
        let mut changes: Vec<(&str, _)> =
            given.map(|(name, value)| (name, value.to_json())).collect();
        for name in fields.texts("unset").unwrap_or_default() {
            let text = "must name settings such as tls_names or read_leases, other than display_name, holder_address, deleted_mount_retention, sandbox_database_plugins and vault_create_update, that this request does not set";
            let default = defaults.get(name).filter(|_| !fields.has(name));
            changes.push((name, default.ok_or_else(|| Refusal::field("unset", text))?.clone()));
        }
        for (name, value) in changes {
            if value.as_array().is_some_and(|list| list.len() > ENTRIES_MAX) {
                let text = format!("must have at most {ENTRIES_MAX} entries");
                return Err(Refusal::field(name, &text));
            }
            let mut all = json!(self);
            all[name] = value;
            // The route has checked everything else about the type.
            self =
                Self::deserialize(all).map_err(|_| Refusal::field(name, "must not be negative"))?;
        }
        self.normalized()
    }

    fn normalized(mut self) -> Result<Self, Refusal> {
        let has_rules = self.x_forwarded_for_hop_skips > Some(0)
            || self.x_forwarded_for_reject_not_authorized == Some(true)
            || self.x_forwarded_for_reject_not_present == Some(true);
        let proxies = &mut self.x_forwarded_for_authorized_addrs;
        normalize_proxies("x_forwarded_for_authorized_addrs", proxies, has_rules)?;
        let denies = match self.proxy_protocol_behavior.as_deref() {
            None | Some(Self::ALLOW_AUTHORIZED) => false,
            Some(Self::DENY_UNAUTHORIZED) => true,
            Some(_) => {
                let text = "must be allow_authorized or deny_unauthorized";
                return Err(Refusal::field("proxy_protocol_behavior", text));
            }
        };
        let proxies = &mut self.proxy_protocol_authorized_addrs;
        normalize_proxies("proxy_protocol_authorized_addrs", proxies, denies)?;
        let mut regions = self.read_lease_regions.iter().flatten();
        if !regions.all(|region| (1..=REGION_BYTES_MAX).contains(&region.len())) {
            let text = format!("must have names of 1 to {REGION_BYTES_MAX} bytes");
            return Err(Refusal::field("read_lease_regions", &text));
        }
        Ok(self)
    }
}

fn normalize_proxies(field: &str, proxies: &mut [String], has_rules: bool) -> Result<(), Refusal> {
    if has_rules && proxies.is_empty() {
        let text = "must list the proxies while another setting has rules for them";
        return Err(Refusal::field(field, text));
    }
    for (number, proxy) in (1..).zip(proxies) {
        let refuse = |text| Refusal::field(field, &format!("entry {number} {text}"));
        let network = Network::try_from(proxy.clone());
        *proxy = network.map_err(|_| refuse("must be an IP address or a CIDR block"))?.into();
        if proxy.ends_with("/0") {
            return Err(refuse("lets every client choose its address; list only the proxies"));
        }
    }
    Ok(())
}

/// The settings of the cluster after a number of changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsRevision {
    /// Counts the changes.
    pub number: u64,
    /// The settings.
    pub settings: ClusterSettings,
    /// Where links for key holders lead. It is stored beside this type.
    #[serde(skip)]
    pub holder_address: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct SettingsRecord {
    /// Identifies the history that the record belongs to. It changes with every restore.
    era: [u8; 32],
    /// Whether this is a node's copy, which a node with a later one replaces.
    is_put_back: bool,
    revision: SettingsRevision,
    holder_address: Option<String>,
}

impl Stored for SettingsRecord {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::HOLDER_PROPOSALS, members: &["holder_address"] }];
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("cluster settings")
}

fn era(txn: &Txn) -> [u8; 32] {
    txn.hmac(HmacPurpose::CLUSTER_SETTINGS, &[])
}

/// The stored settings; `None` from a restore until a node has put its copy back.
fn load(txn: &mut Txn) -> Result<Option<SettingsRecord>, TxnError> {
    if !txn.supports(FormatGate::CLUSTER_SETTINGS)? {
        return Ok(Some(SettingsRecord::default()));
    }
    Ok(match txn.load::<SettingsRecord>(&name())? {
        Some(record) => (record.era == era(txn)).then(|| (*record).clone()),
        None => (!txn.was_restored_since(0)).then(SettingsRecord::default),
    })
}

fn store(txn: &mut Txn, revision: SettingsRevision, is_put_back: bool) -> Result<(), TxnError> {
    let era = era(txn);
    txn.store(
        &name(),
        &SettingsRecord {
            era,
            is_put_back,
            holder_address: revision.holder_address.clone(),
            revision,
        },
    )
}

pub fn current(txn: &mut Txn) -> Result<SettingsRevision, Refusal> {
    let text =
        "a snapshot was just restored, and the cluster settings are not known yet; try again";
    let record = load(txn)?.ok_or_else(|| Refusal::Unavailable(text.to_owned()))?;
    Ok(SettingsRevision { holder_address: record.holder_address, ..record.revision })
}

/// The settings in the local state. After a restore, it first puts back this node's copy.
pub async fn follow(core: &Core, copy: &SettingsRevision) -> Result<SettingsRevision, Refusal> {
    let is_lost = |txn: &mut Txn| {
        let is_older =
            |record: SettingsRecord| record.is_put_back && record.revision.number < copy.number;
        load(txn).map(|record| record.is_none_or(is_older))
    };
    if !is_lost(&mut core.begin_local()?)? {
        return current(&mut core.begin_local()?);
    }
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        if is_lost(txn)? {
            store(txn, copy.clone(), true)?;
        }
        Ok(())
    })
    .await?;
    Ok(copy.clone())
}

/// The display name in a request.
pub fn display_name(fields: &Fields) -> Result<Option<&str>, Refusal> {
    let name = fields.text("display_name");
    let checked = name.map_or(Ok(()), check_display_name);
    checked.map(|()| name).map_err(|why| Refusal::field("display_name", &why))
}

pub fn check_display_name(name: &str) -> Result<(), String> {
    let is_valid = name.starts_with(char::is_alphanumeric)
        && !name.ends_with(' ')
        && name.chars().count() <= DISPLAY_NAME_CHARS_MAX
        && name.chars().all(|c| c.is_alphanumeric() || " -_.".contains(c));
    is_valid.then_some(()).ok_or_else(|| format!(
        "must have 1 to {DISPLAY_NAME_CHARS_MAX} letters, digits, inner spaces, `-`, `_` or `.`, and begin with a letter or digit"
    ))
}

/// The key holders' address without a final slash.
pub fn holder_address(text: &str) -> Result<String, &'static str> {
    let text = text.trim_end_matches('/');
    let is_host = |host: &str| {
        host.len() < 260 && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c))
    };
    (text.split_once("://").is_some_and(|(_, host)| is_host(host))
        && holdfast_connectors::http::is_protected(text))
    .then(|| text.trim().to_owned())
    .ok_or("must be https://HOST[:PORT], without a path")
}

fn shown(txn: &mut Txn, revision: &SettingsRevision, display_name: &str) -> Result<Reply, Refusal> {
    let mut shown = json!(revision.settings);
    shown["holder_address"] = json!(revision.holder_address);
    shown[mount_retention::SETTING] = mount_retention::seconds(txn)?.into();
    // Clients write back what they have read, and a list that is null would then be set to an empty one.
    if let Some(all) = shown.as_object_mut() {
        all.retain(|_, value| !value.is_null());
    }
    shown["display_name"] = display_name.into();
    shown[create_update::SETTING] = create_update::is_as_vault(txn)?.into();
    shown[plugin_catalog::SANDBOX_SETTING] = plugin_catalog::sandboxes_databases(txn)?.into();
    Ok(Reply::json(shown))
}

fn read(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let (revision, name) = (current(ctx.txn)?, ctx.txn.display_name()?);
    shown(ctx.txn, &revision, &name)
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    if !ctx.txn.supports(FormatGate::CLUSTER_SETTINGS)? {
        return Err(TxnError::NeedsUpgrade("cluster settings").into());
    }
    let mut revision = current(ctx.txn)?;
    revision.number += 1;
    revision.settings = revision.settings.changed(&call.fields)?;
    if let Some(names @ [_, ..]) = call.fields.texts("tls_names") {
        let cluster = crate::ca::authority::cluster_name(ctx.txn)?;
        check_tls_names(names, &cluster).map_err(|why| Refusal::field("tls_names", &why))?;
    }
    if let Some(text) = call.fields.text("holder_address") {
        revision.holder_address = (!text.is_empty())
            .then(|| holder_address(text))
            .transpose()
            .map_err(|why| Refusal::field("holder_address", why))?;
    }
    if let Some(as_vault) = call.fields.boolean(create_update::SETTING) {
        create_update::set(ctx.txn, as_vault)?;
    }
    if let Some(is_on) = call.fields.boolean(plugin_catalog::SANDBOX_SETTING) {
        plugin_catalog::set_database_sandbox(ctx.txn, is_on)?;
    }
    if let Some(retention) = call.fields.duration(mount_retention::SETTING) {
        if retention > mount_retention::RETENTION_MAX || retention.subsec_nanos() > 0 {
            return Err(Refusal::field(
                mount_retention::SETTING,
                "must be whole seconds, and at most 365 days",
            ));
        }
        mount_retention::set(ctx.txn, retention)?;
    }
    let name = match display_name(&call.fields)? {
        Some(name) => {
            ctx.txn.set_display_name(name)?;
            name.to_owned()
        }
        None => ctx.txn.display_name()?,
    };
    let reply = shown(ctx.txn, &revision, &name)?;
    store(ctx.txn, revision, false)?;
    Ok(reply)
}
