//! `rotation/{path}`: a value of a secret that is changed regularly.
//!
//! The server generates a new value and sends it to a webhook, which applies it to the system that the secret is for. When
//! the webhook has accepted it, the value becomes part of a new version of the secret.

use super::config::MountConfig;
use super::fields::PATH;
use super::{ROTATE, data, names};
use crate::rotation::{self, Credential, Rotating, Rotation};
use crate::support::fields::{joined, secret, text};
use crate::support::secret_path::writable;
use crate::support::{input, object, password};
use holdfast_connectors::http::{self, Request};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    BoxFuture, Call, Context, Field, Lookup, LookupError, Object, Operation, Refusal, Reply,
    SecretRead, Stored, Work,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use url::{Host, Url};
use zeroize::Zeroizing;

const KEY: &str = "password";

pub(super) const FIELDS: &[Field] = joined![OWN_FIELDS, rotation::SCHEDULE, rotation::SAFEGUARDS];
const OWN_FIELDS: [Field; 5] = [
    PATH,
    text("key", "The key to rotate; `password` by default."),
    secret(
        "webhook_url",
        "URL that receives each new value by POST and applies it. Must be HTTPS, except on loopback.",
    ),
    secret("webhook_token", "Bearer token for the webhook."),
    text("password_policy", "Password policy for new values."),
];

/// The rotation of a KV secret through a webhook. Has no `Debug`, because it contains values.
/// Between changes it contains none: versions can be destroyed.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct KvRotation {
    key: String,
    webhook_url: String,
    webhook_token: String,
    password_policy: String,
    rotation: Rotation,
}

impl Stored for KvRotation {
    const VERSION: u8 = 1;
}

impl Rotating for KvRotation {
    const RECORDS: Collection<Self> = Collection::new("rotation");
    const JOB: &'static str = ROTATE;
    const READ: &'static str = "data/";
    const ROTATE: &'static str = "rotate/";
    // The webhook may have applied a value although its answer was an error.
    const CHOOSES_AGAIN: bool = false;

    fn rotation(&self) -> &Rotation {
        &self.rotation
    }

    fn rotation_mut(&mut self) -> &mut Rotation {
        &mut self.rotation
    }

    fn begin(&mut self, ctx: &mut Context<'_>, path: &str) -> Result<(), Refusal> {
        self.rotation.current =
            Credential { id: path.to_owned(), secret: value(ctx, path, &self.key)? };
        Ok(())
    }

    fn choose(&self, ctx: &mut Context<'_>, path: &str) -> Result<Credential, Refusal> {
        let secret = password::generate(ctx, &self.password_policy)?;
        Ok(Credential { id: path.to_owned(), secret: String::clone(&secret) })
    }

    fn set(
        &self,
        ctx: &mut Context<'_>,
        path: &str,
        credential: &Credential,
    ) -> Result<Credential, Refusal> {
        ctx.allow_changes();
        ctx.lookup(&Apply {
            url: self.webhook_url.clone(),
            token: self.webhook_token.clone(),
            ca_pem: self.rotation.webhook_ca().to_owned(),
            path: format!("{}{path}", ctx.mount.path),
            key: self.key.clone(),
            value: Zeroizing::new(credential.secret.clone()),
        })?;
        Ok(credential.clone())
    }

    fn settle(&mut self, ctx: &mut Context<'_>, path: &str, changed: bool) -> Result<(), Refusal> {
        let new = std::mem::take(&mut self.rotation.current);
        if !changed {
            return Ok(());
        }
        let secret = names::load(ctx, path)?.ok_or_else(|| missing(&self.key))?;
        let config = MountConfig::load(ctx)?;
        let patch = Object::from_iter([(self.key.clone(), Json::from(new.secret))]);
        match data::merge(ctx, path, &config, &secret, &patch) {
            Err(Refusal::Gone(_) | Refusal::NotFound) => Err(missing(&self.key)),
            merged => merged.map(drop),
        }
    }
}

fn missing(key: &str) -> Refusal {
    Refusal::Invalid(format!("the latest version of the secret has no text with the key \"{key}\""))
}

/// The current value. Its key must exist, so that a failed change can be undone.
fn value(ctx: &mut Context<'_>, path: &str, key: &str) -> Result<String, Refusal> {
    let data = data::latest(ctx, path)?;
    let value = data.as_ref().and_then(|data| data.get(key)?.as_str());
    value.filter(|value| !value.is_empty()).map(str::to_owned).ok_or_else(|| missing(key))
}

/// Sends a value to the webhook.
#[derive(Clone, PartialEq)]
struct Apply {
    url: String,
    token: String,
    ca_pem: String,
    path: String,
    key: String,
    value: Zeroizing<String>,
}

impl Lookup for Apply {
    type Answer = ();
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async {
            let body = json!({ "path": self.path, "key": self.key, "value": *self.value });
            let mut request = Request::post(&self.url).trust(&self.ca_pem).json(&body);
            if !self.token.is_empty() {
                request = request.bearer(&self.token);
            }
            let answer = request.send().await.and_then(http::Response::successful);
            let failed = |why: http::Error| LookupError::Failed(format!("webhook: {why}"));
            answer.map(drop).map_err(failed)
        })
    }
}

/// Whether an address is safe for a secret.
fn is_safe(url: &str) -> bool {
    let Ok(url) = Url::parse(url) else {
        return false;
    };
    let is_local = match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(ip)) => ip.is_loopback(),
        Some(Host::Ipv6(ip)) => ip.is_loopback(),
        None => return false,
    };
    url.scheme() == "https" || url.scheme() == "http" && is_local
}

pub fn is_rotated(ctx: &mut Context<'_>, path: &str) -> Result<bool, Refusal> {
    KvRotation::RECORDS.contains(ctx, path)
}

/// The caller's read of the latest version, if the secret is changed regularly.
pub(super) fn last_read(ctx: &mut Context<'_>, path: &str) -> Result<Option<SecretRead>, Refusal> {
    Ok(is_rotated(ctx, path)?.then(|| rotation::read_by::<KvRotation>(ctx, path)))
}

fn load(ctx: &mut Context<'_>, call: &Call) -> Result<Option<KvRotation>, Refusal> {
    let found = KvRotation::RECORDS.load(ctx, writable(call)?)?;
    Ok(found.map(|found| (*found).clone()))
}

pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    Ok(load(ctx, call)?.is_some())
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let found = load(ctx, call)?.ok_or(Refusal::NotFound)?;
    let mut data = Object::new();
    found.rotation.show(ctx.txn.calendar(), &mut data);
    for (field, text) in [("key", &found.key), ("password_policy", &found.password_policy)] {
        data.insert(field.to_owned(), text.as_str().into());
    }
    let origin = Url::parse(&found.webhook_url).ok().map(|url| url.origin().ascii_serialization());
    data.insert("webhook_url".to_owned(), origin.into());
    Ok(Reply::data(data))
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (fields, path) = (&call.fields, writable(call)?);
    check_right(ctx, path, Operation::Read, Object::new())?;
    let known = load(ctx, call)?;
    let is_new = known.is_none();
    let mut record = known.unwrap_or_default();
    let key = record.key.clone();
    let before = (record.webhook_url.clone(), !record.webhook_token.is_empty());
    for (field, target) in [
        ("key", &mut record.key),
        ("webhook_url", &mut record.webhook_url),
        ("webhook_token", &mut record.webhook_token),
        ("password_policy", &mut record.password_policy),
    ] {
        input::text(fields, field, target)?;
    }
    let is_moved = before.0 != record.webhook_url;
    fields.check_moved("webhook_token", before.1, is_moved)?;
    if record.key.is_empty() {
        KEY.clone_into(&mut record.key);
    }
    // The webhook can be corrected at any time.
    if key != record.key {
        record.rotation.check_idle()?;
    }
    if !is_safe(&record.webhook_url) {
        let text = "is required, and must be an HTTPS address, because it receives secrets";
        return Err(Refusal::field("webhook_url", text));
    }
    record.rotation.update(ctx.txn.calendar(), fields, ctx.now_ms())?;
    let example = record.choose(ctx, path)?;
    let mut rotated = data::latest(ctx, path)?.unwrap_or_default();
    rotated.insert(record.key.clone(), example.secret.into());
    check_right(ctx, path, Operation::Write, object::of([("data", rotated.into())]))?;
    value(ctx, path, &record.key)?;
    if is_new {
        rotation::check_number::<KvRotation>(ctx)?;
    }
    rotation::store(ctx, path, &record)?;
    Ok(Reply::none())
}

/// The webhook receives values of the secret, so only those who may read and change it can choose one.
fn check_right(
    ctx: &mut Context<'_>,
    path: &str,
    needed: Operation,
    body: Object,
) -> Result<(), Refusal> {
    if ctx.host().allows(needed, &format!("data/{path}"), body)? {
        return Ok(());
    }
    let text = "a rotation requires the rights to read and update the secret itself, without a code, an approval or wrapping, and parameter constraints that allow a generated value";
    Err(Refusal::Invalid(text.to_owned()))
}

/// Ends the regular changes. The secret remains.
pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    // A webhook that is gone for good must not keep the rotation for ever.
    if let Some(record) = load(ctx, call)?.filter(|record| !record.rotation.is_failing()) {
        record.rotation.check_idle()?;
    }
    forget(ctx, call)
}

/// Ends the regular changes of a deleted secret.
pub(super) fn forget(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    rotation::delete::<KvRotation>(ctx, writable(call)?)?;
    Ok(Reply::none())
}

pub(super) fn rotate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let record = load(ctx, call)?.ok_or(Refusal::NotFound)?;
    rotation::advance(ctx, writable(call)?, record)
}
