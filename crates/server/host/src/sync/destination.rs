//! `sys/sync/destinations`: where copies are, with which credentials.

use super::association::{self, Association};
use super::connect::Settings;
use super::kinds::{
    self, AWS_FIELDS, AZURE_FIELDS, GITHUB_FIELDS, GITLAB_FIELDS, GOOGLE_FIELDS, KUBERNETES_FIELDS,
    Kind,
};
use super::{NAME, copy, names, root, source};
use holdfast_barrier::{FormatGate, Name, ScanGuard, Stored, TxnError};
use holdfast_connectors::secret_store::SecretStore;
use holdfast_contract::held_secrets::{self, HeldScan, HeldSecret};
use holdfast_contract::{
    Call, Field, FieldKind, Method, Object, Refusal, Reply, Route, SysContext, SysMethod, Value,
    check_length, mounts,
};
use holdfast_engines::support::fields::{flag, in_path};
use holdfast_engines::support::input;
use holdfast_types::{MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of sync destinations per namespace.
const DESTINATIONS_MAX: usize = 1000;
/// Maximum size of the name of a sync destination in bytes.
const NAME_BYTES_MAX: usize = 128;
/// Maximum size of a setting of a sync destination in bytes.
const TEXT_BYTES_MAX: usize = 32 * 1024;
/// Settings that need [`FormatGate::SYNC_DESTINATION_OPTIONS`].
const NEWER_SETTINGS: [&str; 6] = [
    "allow_unmasked",
    "disable_previous_versions",
    "global_kms_key",
    "locational_kms_keys",
    "replication_locations",
    "variable_type",
];
/// Copies that are deleted before the next transaction.
const DELETED_AT_ONCE: usize = 8;

const TYPE: Field =
    in_path("type", "Type: `aws-sm`, `azure-kv`, `gcp-sm`, `gh`, `gitlab` or `k8s`.");

static DELETE_FIELDS: &[Field] = &[
    TYPE,
    flag("purge", "Delete the copies too."),
    flag("force_delete", "Remove the associations too. The synced copies stay."),
    NAME,
];

static WRITE: [Method; 1] = [SysMethod::write(write)];

const fn of_kind(pattern: &'static str, summary: &'static str, fields: &'static [Field]) -> Route {
    Route::new(pattern, summary, fields, &WRITE).sys_exists(exists)
}

/// The routes for destinations, below `sys/`.
pub static ROUTES: &[Route] = &[
    Route::new("sync/destinations", "Lists the sync destinations.", &[], &[SysMethod::list(list)]),
    Route::new(
        "sync/destinations/{type}",
        "Lists the destinations of one type.",
        &[TYPE],
        &[SysMethod::list(list_kind)],
    ),
    of_kind("sync/destinations/aws-sm/{name}", "Syncs secrets to AWS Secrets Manager.", AWS_FIELDS),
    of_kind("sync/destinations/azure-kv/{name}", "Syncs secrets to Azure Key Vault.", AZURE_FIELDS),
    of_kind(
        "sync/destinations/gcp-sm/{name}",
        "Syncs secrets to Google Secret Manager.",
        GOOGLE_FIELDS,
    ),
    of_kind("sync/destinations/gh/{name}", "Syncs secrets to GitHub Actions.", GITHUB_FIELDS),
    of_kind(
        "sync/destinations/gitlab/{name}",
        "Syncs secrets to variables of GitLab CI/CD.",
        GITLAB_FIELDS,
    ),
    of_kind(
        "sync/destinations/k8s/{name}",
        "Syncs secrets to Kubernetes Secrets.",
        KUBERNETES_FIELDS,
    ),
    Route::new(
        "sync/destinations/{type}/{name}",
        "Shows or deletes a destination.",
        DELETE_FIELDS,
        &[SysMethod::read(read), SysMethod::delete(delete)],
    ),
];

/// Another system to which secrets are synced. Has no `Debug`, because it contains a credential.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Destination {
    kind: String,
    settings: BTreeMap<String, String>,
    /// Empty for the type's own.
    template: String,
    /// `None` for that of the type.
    by_key: Option<bool>,
}

impl Stored for Destination {
    const VERSION: u8 = 1;
}

impl Destination {
    pub(super) fn connect(&self, namespace: NamespaceId) -> Result<SecretStore, Refusal> {
        (kinds::find(&self.kind)?.connect)(&Settings { values: &self.settings, namespace })
    }

    pub(super) fn template(&self) -> Result<&str, Refusal> {
        Ok(match self.template.as_str() {
            "" => kinds::find(&self.kind)?.template,
            own => own,
        })
    }

    pub(super) fn by_key(&self) -> Result<bool, Refusal> {
        Ok(match self.by_key {
            Some(by_key) => by_key,
            None => kinds::find(&self.kind)?.by_key,
        })
    }

    /// Sets what the request contains.
    fn change(&mut self, kind: &Kind, call: &Call) -> Result<(), Refusal> {
        let fields = &call.fields;
        for field in kind.settings {
            let text = match fields.get(field.name) {
                Some(Value::Text(text)) => text.trim().to_owned(),
                Some(Value::Boolean(flag)) => flag.to_string(),
                Some(Value::TextList(items)) if items.is_empty() => String::new(),
                Some(Value::TextMap(pairs)) if pairs.is_empty() => String::new(),
                Some(many @ (Value::TextList(_) | Value::TextMap(_))) => many.to_json().to_string(),
                _ => continue,
            };
            check_length(field.name, &text, TEXT_BYTES_MAX)?;
            self.settings.insert(field.name.to_owned(), text);
        }
        if let Some(template) = fields.text("secret_name_template") {
            check_length("secret_name_template", template, 1024)?;
            template.clone_into(&mut self.template);
        }
        self.by_key = match fields.text("granularity") {
            None => self.by_key,
            Some("") => None,
            Some("secret-path") => Some(false),
            Some("secret-key") if kind.name != "k8s" => Some(true),
            Some(_) => {
                let text = "must be \"secret-path\" or, except for Kubernetes, \"secret-key\"";
                return Err(Refusal::field("granularity", text));
            }
        };
        // A template that an earlier version stored must not prevent a change of the credential.
        let is_given = fields.has("secret_name_template") || fields.has("granularity");
        if is_given && !self.template.is_empty() {
            names::check(kind, &self.template, self.by_key()?)?;
        }
        Ok(())
    }
}

fn all(namespace: NamespaceId) -> Name {
    root(namespace).with("sync-destination")
}

pub(super) fn name(namespace: NamespaceId, id: &(String, String)) -> Name {
    all(namespace).with(&*id.0).with(&*id.1)
}

/// Type and name of the destination in the path.
pub(super) fn id(call: &Call) -> Result<(String, String), Refusal> {
    let kind = call.path.components().nth(2).unwrap_or_default();
    let name = call.param("name");
    check_length("name", name, NAME_BYTES_MAX)?;
    Ok((kinds::find(kind)?.name.to_owned(), name.to_owned()))
}

pub(super) fn load(
    ctx: &mut SysContext<'_>,
    id: &(String, String),
) -> Result<Option<Arc<Destination>>, Refusal> {
    Ok(ctx.txn.load(&name(ctx.namespace, id))?)
}

/// Writes the record of a destination again, so that a concurrent change of its settings conflicts with a new secret there.
pub(super) fn touch(
    ctx: &mut SysContext<'_>,
    id: &(String, String),
    destination: &Destination,
) -> Result<(), Refusal> {
    Ok(ctx.txn.store(&name(ctx.namespace, id), destination)?)
}

/// The destination of an association.
pub(super) fn of(
    ctx: &mut SysContext<'_>,
    association: &Association,
) -> Result<Arc<Destination>, Refusal> {
    let missing = Refusal::Invalid("the destination does not exist".to_owned());
    load(ctx, &association.id())?.ok_or(missing)
}

fn exists(ctx: &mut SysContext<'_>, call: &Call) -> Result<bool, Refusal> {
    Ok(load(ctx, &id(call)?)?.is_some())
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut kinds = Object::new();
    let mut total = 0;
    for kind in ctx.txn.list(&all(ctx.namespace), ScanGuard::PointInTime)? {
        let names: Vec<String> = ctx
            .txn
            .list(&all(ctx.namespace).with(&*kind.component), ScanGuard::PointInTime)?
            .into_iter()
            .map(|name| name.component)
            .collect();
        total += names.len();
        kinds.insert(format!("{}/", kind.component), names.into());
    }
    Ok(Reply::keys(kinds.keys().cloned().collect())?
        .with("key_info", kinds)
        .with("total_destinations", total))
}

fn list_kind(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let names: Vec<String> = ctx
        .txn
        .list(&all(ctx.namespace).with(call.param("type")), ScanGuard::PointInTime)?
        .into_iter()
        .map(|name| name.component)
        .collect();
    let total = names.len();
    Ok(Reply::keys(names)?.with("total_destinations", total))
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let id = id(call)?;
    let destination = load(ctx, &id)?.ok_or(Refusal::NotFound)?;
    let mut secrets = Vec::new();
    for association in association::of_destination(ctx, &id)? {
        secrets.extend(association.known_path(ctx)?);
    }
    show(&id, &destination, secrets)
}

fn show(
    id: &(String, String),
    destination: &Destination,
    secrets: Vec<String>,
) -> Result<Reply, Refusal> {
    let kind = kinds::find(&id.0)?;
    let settings = destination.settings.iter();
    let public = settings.filter(|(name, text)| *name != kind.credential && !text.is_empty());
    let details = public.map(|(name, text)| {
        let field = kind.settings.iter().find(|field| field.name == *name);
        let value = match field.map(|field| field.kind) {
            Some(FieldKind::TextList | FieldKind::TextMap) => {
                serde_json::from_str(text).unwrap_or_default()
            }
            _ => Json::from(text.as_str()),
        };
        (name.clone(), value)
    });
    let granularity = if destination.by_key()? { "secret-key" } else { "secret-path" };
    let template = destination.template()?;
    Ok(Reply::json(json!({
        "name": id.1,
        "type": id.0,
        "connection_details": details.collect::<Object>(),
        "options": { "granularity_level": granularity, "secret_name_template": template },
        // As in requests.
        "granularity": granularity,
        "secret_name_template": template,
        "secrets": secrets,
    })))
}

/// A leader of an earlier version would ignore the newer settings, and has no cloud identity.
fn check_format(
    ctx: &SysContext<'_>,
    kind: &Kind,
    destination: &Destination,
) -> Result<(), Refusal> {
    let settings = &destination.settings;
    let is_set = |name: &str| settings.get(name).is_some_and(|text| !text.is_empty());
    let uses_identity =
        matches!(kind.name, "aws-sm" | "azure-kv" | "gcp-sm") && !is_set(kind.credential);
    let newer = NEWER_SETTINGS.into_iter().find(|&name| is_set(name));
    match newer.or(uses_identity.then_some(kind.credential)) {
        Some(name) if !ctx.txn.supports(FormatGate::SYNC_DESTINATION_OPTIONS)? => {
            Err(TxnError::NeedsUpgrade(name).into())
        }
        _ => Ok(()),
    }
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let id = id(call)?;
    let kind = kinds::find(&id.0)?;
    let known = load(ctx, &id)?;
    if known.is_none()
        && ctx.txn.has_at_least(&all(ctx.namespace), DESTINATIONS_MAX, ScanGuard::SoftLimit)?
    {
        let text = format!("a namespace can have at most {DESTINATIONS_MAX} destinations");
        return Err(Refusal::Invalid(text));
    }
    let mut destination = known.as_deref().cloned().unwrap_or_default();
    kind.name.clone_into(&mut destination.kind);
    destination.change(kind, call)?;
    input::ca_pem(&call.fields, "ca_cert", &mut String::new())?;
    destination.connect(ctx.namespace)?;
    check_format(ctx, kind, &destination)?;
    let present = association::of_destination(ctx, &id)?;
    if let Some(known) = &known {
        check_change(ctx, call, kind, (known, &destination), &present)?;
    }
    touch(ctx, &id, &destination)?;
    if known.is_some_and(|known| known.template != destination.template) {
        association::retry_unnamed(ctx, &present)?;
    }
    let mut stay = Vec::new();
    let mut secrets = Vec::new();
    let mut reads = Vec::new();
    if let Some(wanted) = call.fields.texts("secrets") {
        let mut kept: BTreeSet<(MountId, String)> = BTreeSet::new();
        let mut new = Vec::new();
        for path in wanted {
            let (mount, path) = source::find(ctx, "", path, "secrets")?;
            secrets.push(format!("{}{path}", mount.path));
            let secret = (mount.id, path);
            if !present.iter().any(|known| known.secret() == secret) && !kept.contains(&secret) {
                let by_key = destination.by_key()?;
                reads.push(source::read_of(ctx, &mount, &secret.1)?);
                new.push(Association::new(&id, &mount, &secret.1, by_key));
            }
            kept.insert(secret);
        }
        association::add(ctx, &new)?;
        for gone in present.iter().filter(|known| !kept.contains(&known.secret())) {
            // The caller's list cannot contain what the caller may not know.
            if gone.known_path(ctx)?.is_some() {
                stay.extend(gone.remaining());
                association::forget(ctx, gone)?;
            }
        }
    } else {
        for association in &present {
            secrets.extend(association.known_path(ctx)?);
        }
    }
    let mut reply = show(&id, &destination, secrets)?;
    reply.warnings = stay;
    reply.reads = reads;
    Ok(reply)
}

/// Refuses a change with which somebody could get a secret or the credential: whoever decides where copies go may read them.
fn check_change(
    ctx: &mut SysContext<'_>,
    call: &Call,
    kind: &Kind,
    (known, new): (&Destination, &Destination),
    present: &[Association],
) -> Result<(), Refusal> {
    // The name of a copy can decide who may read it there.
    if known.settings == new.settings && known.template == new.template {
        return Ok(());
    }
    let value = |of: &Destination, name: &str| of.settings.get(name).cloned().unwrap_or_default();
    let is_changed = |name: &&&str| value(known, name) != value(new, name);
    let moved = kind.place.iter().find(is_changed);
    if let Some(name) = moved.filter(|_| !present.is_empty()) {
        let text = "cannot change while secrets are copied there; use another destination, or end the copying with `holdfast sync remove`";
        return Err(Refusal::field(name, text));
    }
    let is_moved = moved.is_some() || is_changed(&&"ca_cert");
    let is_stored = !value(known, kind.credential).is_empty();
    call.fields.check_moved(kind.credential, is_stored, is_moved)?;
    for association in present {
        let mount = mounts::by_id(ctx.txn, ctx.namespace, association.mount)?;
        let Some((mount, false)) = mount else {
            continue;
        };
        match source::check_readable(ctx, &mount.path, &association.path) {
            Err(Refusal::Denied) => {
                let text = "only a caller who may read all secrets that are copied there can change the settings";
                return Err(Refusal::Invalid(text.to_owned()));
            }
            other => other?,
        }
    }
    Ok(())
}

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let id = id(call)?;
    if load(ctx, &id)?.is_none() {
        return Ok(Reply::none());
    }
    let flag = |name: &str| call.fields.boolean(name) == Some(true);
    let (purge, force) = (flag("purge"), flag("force_delete"));
    let mut present = association::of_destination(ctx, &id)?;
    if !present.is_empty() && purge == force {
        let count = present.len();
        let text = format!(
            "{count} secrets are copied there; either \"purge\" deletes the copies, or \"force_delete\" leaves them"
        );
        return Err(Refusal::Invalid(text));
    }
    if purge && present.iter().any(|association| !association.ends) {
        return association::end(ctx, &present);
    }
    let mut reply = Reply::none();
    if purge && present.len() > DELETED_AT_ONCE {
        present.truncate(DELETED_AT_ONCE);
        reply.again = true;
    }
    for association in &present {
        if purge {
            copy::delete_all(ctx, association, false)?;
        } else {
            reply.warnings.extend(association.remaining());
        }
        association::forget(ctx, association)?;
    }
    if !reply.again {
        ctx.txn.delete(&name(ctx.namespace, &id))?;
    }
    Ok(reply)
}

/// The credentials of the next destinations, with paths below `sys/`.
pub fn held(ctx: &mut SysContext<'_>, scan: &mut HeldScan) -> Result<Vec<HeldSecret>, Refusal> {
    let page = ctx.txn.read_below::<Destination>(
        &all(ctx.namespace),
        &mut scan.cursor,
        held_secrets::PAGE,
        ScanGuard::PointInTime,
    )?;
    if page.len() < held_secrets::PAGE {
        scan.cursor.clear();
    }
    let describe = |(name, destination): &(String, Destination)| {
        let credential = destination.settings.get(kinds::find(&destination.kind)?.credential);
        Ok(HeldSecret::connection(
            format!("sync/destinations/{}/{name}", destination.kind),
            credential,
        ))
    };
    page.iter().map(describe).collect()
}
