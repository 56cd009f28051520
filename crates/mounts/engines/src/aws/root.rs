//! `config/root`, `config/rotate-root` and `config/lease`.

use super::{names, upstream};
use crate::support::fields::{
    FEDERATION, FOR_FEDERATION, ROOT_ROTATION, inert, joined, list, number, secret, shown_with,
    text,
};
use crate::support::{cloud, incomplete, input};
use holdfast_connectors::aws::{Account, Key, Task};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, FormatGate, InertFields, Refusal, Reply, Stored,
};
use holdfast_types::format_go_duration;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

const RETRIES_USUAL: u32 = 3;
/// Maximum number of retries per request to AWS. A higher `max_retries` is capped.
const RETRIES_MAX: u32 = 6;

pub(super) const FIELDS: &[Field] = joined![OWN_FIELDS, FEDERATION, ROOT_ROTATION];
const OWN_FIELDS: [Field; 11] = [
    text(
        "access_key",
        "ID of the access key. Without a key, a mount in the root namespace uses the node's AWS identity.",
    ),
    secret("secret_key", "Secret access key. It is never returned."),
    text("region", "Region; `us-east-1` by default."),
    secret("iam_endpoint", "Custom endpoint of IAM."),
    secret("sts_endpoint", "Custom endpoint of STS."),
    text("sts_region", "Region of STS, if it is another one."),
    text(
        "username_template",
        "Template for names of users and sessions. The name of a user must have at least 8 random characters.",
    ),
    number("max_retries", "Number of retries after a temporary error, up to 6; 3 by default."),
    inert("role_arn", FieldKind::Text, FOR_FEDERATION),
    Field::new(
        "sts_fallback_endpoints",
        FieldKind::TextList,
        "Endpoints of STS that are tried in order when `sts_endpoint` is unavailable.",
    ),
    list("sts_fallback_regions", "The region of each fallback endpoint."),
];

/// The access key and the endpoints of the mount. Has no `Debug`, because it contains secrets.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Root {
    access_key: String,
    secret_key: String,
    region: String,
    iam_endpoint: String,
    sts_endpoint: String,
    sts_region: String,
    pub(super) username_template: String,
    retries_max: Option<u32>,
    rotation: Rotation,
    inert: InertFields,
    sts_fallback_endpoints: Vec<String>,
    sts_fallback_regions: Vec<String>,
    /// There is no key, and the node's identity was asked for.
    uses_identity: bool,
}

/// How far a replacement of the key has come. After a crash, the next request continues.
#[derive(Clone, Default, Serialize, Deserialize)]
enum Rotation {
    #[default]
    None,
    /// The user has no other key than the current one. If there is another, this rotation has created it.
    Started,
    /// The new key exists, but AWS may not accept it everywhere yet.
    Created { id: String, secret: String },
    /// The new key is in use. This one must be deleted.
    Replaced { id: String },
}

impl Stored for Root {
    const VERSION: u8 = 4;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::INERT_FIELDS, members: &["inert"] },
        Appended {
            format: FormatGate::AWS_STS_FALLBACKS,
            members: &["sts_fallback_endpoints", "sts_fallback_regions"],
        },
        Appended { format: FormatGate::CLOUD_IDENTITY, members: &["uses_identity"] },
    ];
}

pub(super) const ROOT: Singleton<Root> = Singleton::new("root");

/// The TTLs of leases in seconds; 0 stands for those of the mount.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Terms {
    pub(super) ttl_s: u64,
    pub(super) max_ttl_s: u64,
}

impl Stored for Terms {
    const VERSION: u8 = 1;
}

pub(super) const TERMS: Singleton<Terms> = Singleton::new("lease");

impl Root {
    pub(super) fn account(&self) -> Account {
        self.account_with(&self.access_key, &self.secret_key)
    }

    /// Whether any part of a key is set.
    pub(super) fn has_key(&self) -> bool {
        !self.access_key.is_empty() || !self.secret_key.is_empty()
    }

    fn check_key(&self) -> Result<(), Refusal> {
        for (field, text) in [("access_key", &self.access_key), ("secret_key", &self.secret_key)] {
            if text.is_empty() {
                let text = "is required in config/root; in the root namespace, write an empty access_key and secret_key to use the node's AWS identity";
                return Err(Refusal::field(field, text));
            }
        }
        Ok(())
    }

    fn account_with(&self, id: &str, secret: &str) -> Account {
        let endpoints = self.sts_fallback_endpoints.iter().cloned();
        Account {
            key: Key {
                id: id.to_owned(),
                secret: Zeroizing::new(secret.to_owned()),
                token: Zeroizing::default(),
            },
            region: self.region.clone(),
            sts_region: self.sts_region.clone(),
            iam_endpoint: self.iam_endpoint.clone(),
            sts_endpoint: self.sts_endpoint.clone(),
            sts_fallbacks: endpoints.zip(self.sts_fallback_regions.iter().cloned()).collect(),
            retries_max: self.retries_max.unwrap_or(RETRIES_USUAL).min(RETRIES_MAX),
        }
    }
}

pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Root>, Refusal> {
    let root = ROOT.load(ctx)?.unwrap_or_default();
    if !cloud::has_identity(ctx, root.uses_identity) {
        root.check_key()?;
    }
    Ok(root)
}

pub(super) fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let root = ROOT.load(ctx)?.ok_or(Refusal::NotFound)?;
    let data = json!({
        "access_key": root.access_key,
        "region": root.region,
        "iam_endpoint": root.iam_endpoint,
        "sts_endpoint": root.sts_endpoint,
        "sts_region": root.sts_region,
        "sts_fallback_endpoints": root.sts_fallback_endpoints,
        "sts_fallback_regions": root.sts_fallback_regions,
        "username_template": names::or_usual(&root.username_template),
        "max_retries": root.retries_max.map_or(-1, i64::from),
    });
    shown_with(&data, &root.inert, FIELDS)
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut root = ROOT.draft(ctx)?;
    let fields = &call.fields;
    for (field, target) in [
        ("access_key", &mut root.access_key),
        ("secret_key", &mut root.secret_key),
        ("region", &mut root.region),
        ("iam_endpoint", &mut root.iam_endpoint),
        ("sts_endpoint", &mut root.sts_endpoint),
        ("sts_region", &mut root.sts_region),
        ("username_template", &mut root.username_template),
    ] {
        input::text(fields, field, target)?;
    }
    if fields.has("access_key") || fields.has("secret_key") || !ROOT.exists(ctx)? {
        root.uses_identity = !root.has_key() && cloud::offers_identity(ctx)?;
        root.rotation = Rotation::None;
    }
    for (field, text) in [("access_key", &root.access_key), ("secret_key", &root.secret_key)] {
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Refusal::field(field, "cannot contain spaces"));
        }
    }
    if !root.uses_identity {
        incomplete::allow_and_log(ctx, root.check_key())?;
    }
    input::list(fields, "sts_fallback_endpoints", &mut root.sts_fallback_endpoints)?;
    input::list(fields, "sts_fallback_regions", &mut root.sts_fallback_regions)?;
    if root.sts_fallback_endpoints.len() != root.sts_fallback_regions.len() {
        let text = "fallback endpoints and fallback regions must be the same length";
        return Err(Refusal::field("sts_fallback_regions", text));
    }
    if let Some(number) = fields.integer("max_retries") {
        // Vault's clients send -1 for the default.
        let number = u32::try_from(number).ok();
        // Nodes before format 4 do not cap the stored number.
        let cap = if ctx.txn.supports(FormatGate::AWS_UNCAPPED_RETRIES)? {
            u32::MAX
        } else {
            RETRIES_MAX
        };
        root.retries_max = number.map(|number| number.min(cap));
    }
    root.inert.update(FIELDS, fields);
    let mut reply = Reply::none();
    reply.warnings.extend(names::check(ctx, &root.username_template)?);
    root.account().check().map_err(|why| Refusal::Invalid(why.to_string()))?;
    ROOT.store(ctx, &root)?;
    Ok(reply)
}

/// Replaces the key in several transactions, so that one of the stored keys is valid whatever fails.
pub(super) fn rotate(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut root = Root::clone(&*load(ctx)?);
    if !root.has_key() {
        let text =
            "config/root has no access_key to rotate; the mount uses the node's AWS identity";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    root.rotation = match root.rotation.clone() {
        Rotation::None => {
            check_only_key(ctx, &root)?;
            Rotation::Started
        }
        Rotation::Started => {
            let task =
                Task::ReplaceKey { user: String::new(), keep: vec![root.access_key.clone()] };
            let key = upstream::new_key(ctx, root.account(), task)?;
            Rotation::Created { id: key.id, secret: String::clone(&key.secret) }
        }
        Rotation::Created { id, secret } => {
            upstream::ask(ctx, root.account_with(&id, &secret), Task::AwaitKey)?;
            root.secret_key = secret;
            Rotation::Replaced { id: std::mem::replace(&mut root.access_key, id) }
        }
        Rotation::Replaced { id } => {
            let user = String::new();
            upstream::change(ctx, root.account(), Task::DeleteKey { user, id })?;
            root.rotation = Rotation::None;
            ROOT.store(ctx, &root)?;
            return Ok(Reply::json(json!({ "access_key": root.access_key })));
        }
    };
    ROOT.store(ctx, &root)?;
    Ok(Reply::again())
}

/// Refuses a rotation if the user has another key, which could be in use elsewhere.
fn check_only_key(ctx: &mut Context<'_>, root: &Root) -> Result<(), Refusal> {
    let found = upstream::ask(ctx, root.account(), Task::Keys(String::new()))?;
    if found.keys.iter().all(|key| key.id == root.access_key) {
        return Ok(());
    }
    let text = "the user of the access key must have no other access key; delete it first";
    Err(Refusal::Invalid(text.to_owned()))
}

pub(super) fn read_terms(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let terms = TERMS.load(ctx)?.ok_or(Refusal::NotFound)?;
    let show = |seconds| format_go_duration(Duration::from_secs(seconds));
    Ok(Reply::json(json!({ "lease": show(terms.ttl_s), "lease_max": show(terms.max_ttl_s) })))
}

pub(super) fn write_terms(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut terms = TERMS.draft(ctx)?;
    input::seconds(&call.fields, "lease", &mut terms.ttl_s);
    input::seconds(&call.fields, "lease_max", &mut terms.max_ttl_s);
    TERMS.store(ctx, &terms)?;
    Ok(Reply::none())
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "root", |_, config: &Root| {
        HeldSecret::connection("config/root", [&config.secret_key]).rotated_by("config/rotate-root")
    })
};
