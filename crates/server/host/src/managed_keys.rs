//! `sys/managed-keys`: key pairs in hardware security modules, for PKI and transit. Compatible with Vault's managed keys.
//!
//! The configuration file of each node says how to reach a module. The API only names it, so callers can neither have a
//! library loaded nor see a PIN. A managed key can be any key pair in the module, so only the root namespace has them.
//!
//! The record contains the public key, and each signature is checked with it. So a node whose module has another key with the
//! same label reports that, and does no harm.

use holdfast_barrier::{Appended, Depth, FormatGate, Name, ScanGuard, Stored};
use holdfast_contract::fields;
use holdfast_contract::listing::{self, AFTER, LIMIT};
use holdfast_contract::{
    BoxFuture, Call, Field, FieldKind, Fields, Guard, InertFields, KeyModules, Lookup, LookupError,
    ManagedResults, ManagedTasks, Refusal, Reply, Route, SysContext, SysMethod, Work, mounts,
};
use holdfast_engines::support::fields::{flag, inert, number, public};
use holdfast_engines::support::new_key;
use holdfast_keys::{
    Hash, KeyType, ModuleError, ModuleRequest, ModuleTask, PublicKey, RsaPadding, Scheme,
};
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum size of the name or label of a managed key in bytes.
const NAME_BYTES_MAX: usize = 128;
/// Maximum number of batch items per request with a managed key. A network HSM takes milliseconds
/// for each.
const TASKS_MAX: usize = 100;

const NAME: Field = public("name", FieldKind::Name, "Name of the managed key.").in_path();

const TOKEN_WHY: &str = "The module's section in the node configuration selects the token.";
const INERT: [Field; 4] = [
    inert("mechanism", FieldKind::Text, "The type of the key selects the mechanism."),
    inert("slot", FieldKind::Text, TOKEN_WHY),
    inert("token_label", FieldKind::Text, TOKEN_WHY),
    inert("force_rw_session", FieldKind::Text, "The node chooses the kind of session."),
];

/// The routes below `sys/`.
pub static MANAGED_KEYS: &[Route] = &[
    Route::new(
        "managed-keys/pkcs11",
        "Lists the managed keys.",
        &[AFTER, LIMIT],
        &[SysMethod::list(list)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "managed-keys/pkcs11/{name}",
        "A managed key: a key pair in an HSM, for PKI and transit.",
        &[
            NAME,
            fields::text("library", "Name of the module: that of a `[[seal]]` section in the configuration of the nodes."),
            fields::text("key_label", "Label of the key pair."),
            flag("allow_generate_key", "Generate the key pair now if the module has none with this label."),
            number("key_bits", "For RSA keys: 2048 (default), 3072 or 4096."),
            fields::text("curve", "For ECDSA keys: `P256`, `P384` or `P521`.").one_of(&["P256", "P384", "P521"]),
            flag("any_mount", "Every mount may use the key. By default only those with its name in `allowed_managed_keys`."),
            INERT[0],
            INERT[1],
            INERT[2],
            INERT[3],
        ],
        &[
            SysMethod::read(read),
            SysMethod::write(write),
            SysMethod::delete(delete),
        ],
    )
    .sys_requires_create(exists)
    .guard(Guard::Sudo),
    Route::new(
        "managed-keys/pkcs11/{name}/test/sign",
        "Checks that the node that receives the request can use the key.",
        &[NAME],
        &[SysMethod::query(test)],
    )
    .sys_requires_create(exists)
    .guard(Guard::Sudo),
];

/// The record of a managed key.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ManagedKey {
    module: String,
    label: String,
    any_mount: bool,
    may_generate: bool,
    pub(crate) public: PublicKey,
    /// The hash with which the module decrypts RSA-OAEP; `None` if it does not decrypt with this key.
    pub(crate) oaep: Option<Hash>,
    inert: InertFields,
}

impl Stored for ManagedKey {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::MANAGED_KEY_INERT_FIELDS, members: &["inert"] }];
}

fn records() -> Name {
    mounts::prefix(NamespaceId::ROOT, mounts::SYSTEM).with("managed-key")
}

fn exists(ctx: &mut SysContext<'_>, call: &Call) -> Result<bool, Refusal> {
    ctx.require_root_namespace()?;
    Ok(ctx.txn.contains(&records().with(call.param("name")))?)
}

/// The managed key with this name, if the mount may use it.
pub(crate) fn find(ctx: &mut SysContext<'_>, name: &str) -> Result<Arc<ManagedKey>, Refusal> {
    let refuse = |what: &str| Err(Refusal::field("managed_key_name", what));
    if ctx.namespace != NamespaceId::ROOT {
        return refuse("is possible only in the root namespace");
    }
    let Some(found) = ctx.txn.load::<ManagedKey>(&records().with(name))? else {
        return refuse("does not exist; create it with sys/managed-keys/pkcs11/:name");
    };
    let allowed = &ctx.mount.allowed_managed_keys;
    if !found.any_mount && !allowed.iter().any(|allowed| allowed == name) {
        return refuse(
            "is not allowed for this mount; add it to allowed_managed_keys with sys/mounts/:path/tune",
        );
    }
    Ok(found)
}

/// A task for a managed key.
#[derive(Clone, PartialEq)]
struct Task {
    public: PublicKey,
    request: ModuleRequest,
}

impl ManagedKey {
    fn task(&self, ctx: &SysContext<'_>, task: ModuleTask) -> Task {
        Task {
            public: self.public.clone(),
            request: ModuleRequest {
                module: self.module.clone(),
                label: self.label.clone(),
                task,
                // Jobs have no client.
                open: ctx.caller.is_none() && ctx.client.ip().is_some(),
            },
        }
    }
}

/// A result for each task. Errors concern only this one.
type Results<T> = Vec<Result<T, String>>;

/// Tasks of a request, done one after the other.
#[derive(Clone)]
struct Ask {
    modules: Arc<dyn KeyModules>,
    tasks: Arc<Results<Task>>,
}

impl PartialEq for Ask {
    fn eq(&self, other: &Self) -> bool {
        self.tasks == other.tasks
    }
}

fn failed(why: &ModuleError) -> LookupError {
    match why {
        ModuleError::Busy => LookupError::Busy,
        other => LookupError::Failed(other.to_string()),
    }
}

impl Lookup for Ask {
    type Answer = ManagedResults;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            let mut results = Vec::with_capacity(self.tasks.len());
            for task in &*self.tasks {
                results.push(match task {
                    Ok(task) => match self.modules.ask(&task.request).await {
                        Ok(done) if is_valid(task, &done) => Ok(done),
                        Ok(_) => return Err(LookupError::Failed(OTHER_KEY.to_owned())),
                        Err(ModuleError::Refused(why)) => Err(why),
                        Err(why) => return Err(failed(&why)),
                    },
                    Err(why) => Err(why.clone()),
                });
            }
            Ok(results)
        })
    }
}

const OTHER_KEY: &str =
    "the hardware security module of this node has another key with the label of the managed key";

/// Checks signatures. Nothing else can be checked.
fn is_valid(task: &Task, done: &[u8]) -> bool {
    match &task.request.task {
        ModuleTask::Sign { scheme, digest, .. } => {
            task.public.verify(*scheme, digest, done).unwrap_or(false)
        }
        _ => true,
    }
}

/// Does tasks in the node's hardware security modules.
///
/// # Errors
/// [`Refusal::Waiting`], [`Refusal::Upstream`] if a module cannot be used, and when there are too many tasks.
pub(crate) fn run(
    ctx: &mut SysContext<'_>,
    tasks: ManagedTasks,
) -> Result<Arc<ManagedResults>, Refusal> {
    if tasks.len() > TASKS_MAX {
        let what = format!("must have at most {TASKS_MAX} items for a key of this type");
        return Err(Refusal::field("batch_input", &what));
    }
    let modules = Arc::clone(ctx.modules);
    let tasks = tasks.into_iter().map(|item| match item {
        Ok((name, task)) => find(ctx, &name).map(|key| Ok(key.task(ctx, task))),
        Err(why) => Ok(Err(why)),
    });
    let tasks = Arc::new(tasks.collect::<Result<_, _>>()?);
    ctx.lookup(&Ask { modules, tasks })
}

/// Finds or generates a key pair, and tries what the module does with it.
#[derive(Clone)]
struct Inspect {
    modules: Arc<dyn KeyModules>,
    request: ModuleRequest,
}

impl PartialEq for Inspect {
    fn eq(&self, other: &Self) -> bool {
        self.request == other.request
    }
}

struct Inspected {
    public: PublicKey,
    oaep: Option<Hash>,
}

impl Lookup for Inspect {
    /// The error is about the key.
    type Answer = Result<Inspected, String>;
    /// If the request fails after it has generated a key pair, the next one finds that.
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            match self.inspect().await {
                Ok(inspected) => Ok(Ok(inspected)),
                Err(ModuleError::Missing(why) | ModuleError::Refused(why)) => Ok(Err(why)),
                Err(why) => Err(failed(&why)),
            }
        })
    }
}

impl Inspect {
    async fn ask(&self, task: ModuleTask) -> Result<Zeroizing<Vec<u8>>, ModuleError> {
        let request = ModuleRequest { task, ..self.request.clone() };
        self.modules.ask(&request).await
    }

    async fn inspect(&self) -> Result<Inspected, ModuleError> {
        let refused = |why: &dyn ToString| ModuleError::Refused(why.to_string());
        let public = self.ask(self.request.task.clone()).await?;
        let public = PublicKey::from_spki_der(&public).map_err(|why| refused(&why))?;
        let mut oaep = None;
        if public.key_type().rsa_bits().is_some() {
            // Some modules support only SHA-1 here, where it is as good: nothing depends on collisions.
            for hash in [Hash::Sha256, Hash::Sha1] {
                let ciphertext = public.encrypt_oaep(hash, b"test").map_err(|why| refused(&why))?;
                let decrypted = self.ask(ModuleTask::Decrypt { hash, ciphertext }).await;
                if decrypted.is_ok_and(|decrypted| *decrypted == b"test") {
                    oaep = Some(hash);
                    break;
                }
            }
        }
        let scheme = Scheme { hash: Hash::Sha256, prehashed: false, padding: RsaPadding::Pkcs1v15 };
        let task = public.sign_task(scheme, b"test");
        let signature = self.ask(task.map_err(|why| refused(&why))?).await;
        let is_valid = |signature: &[u8]| public.verify(scheme, b"test", signature) == Ok(true);
        match signature {
            Ok(signature) if !is_valid(&signature) => {
                Err(refused(&"the private and the public key with this label are not a pair"))
            }
            Err(why) if oaep.is_none() => Err(why),
            _ => Ok(Inspected { public, oaep }),
        }
    }
}

fn inspect(
    ctx: &mut SysContext<'_>,
    module: &str,
    label: &str,
    task: ModuleTask,
) -> Result<Arc<Result<Inspected, String>>, Refusal> {
    ctx.lookups.changes = true;
    let question = Inspect {
        modules: Arc::clone(ctx.modules),
        request: ModuleRequest {
            module: module.to_owned(),
            label: label.to_owned(),
            task,
            open: false,
        },
    };
    ctx.lookup(&question)
}

fn shown(name: &str, key: &ManagedKey) -> Reply {
    let key_type = key.public.key_type();
    let mut data = json!({
        "name": name,
        "type": "pkcs11",
        "library": key.module,
        "key_label": key.label,
        "allow_generate_key": key.may_generate,
        "any_mount": key.any_mount,
        "key_type": key_type.name(),
        "public_key": key.public.spki_pem(),
        "supports_decryption": key.oaep.is_some(),
    });
    match key_type.rsa_bits() {
        Some(bits) => data["key_bits"] = bits.into(),
        None => {
            let curve = CURVES.iter().find(|(_, known)| *known == key_type);
            data["curve"] = curve.map(|(name, _)| *name).into();
        }
    }
    key.inert.show(&INERT, &mut data);
    Reply::json(data)
}

const CURVES: [(&str, KeyType); 3] =
    [("P256", KeyType::EcdsaP256), ("P384", KeyType::EcdsaP384), ("P521", KeyType::EcdsaP521)];

fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let guard = ScanGuard::PointInTime;
    let names = ctx.txn.names(&records(), Depth::Children, guard)?;
    Reply::keys(listing::page(call, names))
}

fn stored(ctx: &mut SysContext<'_>, call: &Call) -> Result<Arc<ManagedKey>, Refusal> {
    ctx.require_root_namespace()?;
    ctx.txn.load(&records().with(call.param("name")))?.ok_or(Refusal::NotFound)
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(shown(call.param("name"), &*stored(ctx, call)?))
}

/// The type of key that a request asks for, and the field that says so.
fn wanted(fields: &Fields) -> Result<Option<(KeyType, &'static str)>, Refusal> {
    if let Some(name) = fields.text("curve").filter(|name| !name.is_empty()) {
        let curve = CURVES
            .iter()
            .find(|(known, _)| *known == name)
            .ok_or_else(|| Refusal::field("curve", "must be P256, P384 or P521"))?;
        return Ok(Some((curve.1, "curve")));
    }
    let bits = fields.integer("key_bits").filter(|bits| *bits != 0);
    let rsa = |bits| new_key::key_type("rsa", u64::try_from(bits).unwrap_or(1));
    Ok(bits.map(rsa).transpose()?.map(|rsa| (rsa, "key_bits")))
}

/// A text of the request, or else the stored one.
fn text(fields: &Fields, name: &str, old: Option<&String>) -> Result<String, Refusal> {
    let given = fields.text(name).filter(|text| !text.is_empty());
    let text =
        given.or(old.map(String::as_str)).ok_or_else(|| Refusal::field(name, "is required"))?;
    if text.len() > NAME_BYTES_MAX {
        let what = format!("must have at most {NAME_BYTES_MAX} bytes");
        return Err(Refusal::field(name, &what));
    }
    Ok(text.to_owned())
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let (name, fields) = (call.param("name"), &call.fields);
    let valid = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    if name.len() > NAME_BYTES_MAX || !name.bytes().all(valid) {
        let what = "must have at most 128 letters, digits, `_`, `-` and `.`";
        return Err(Refusal::field("name", what));
    }
    let place = records().with(name);
    let old = ctx.txn.load::<ManagedKey>(&place)?;
    let old = old.as_deref();
    let flag = |name, old: Option<bool>| fields.boolean(name).or(old).unwrap_or(false);
    let module = text(fields, "library", old.map(|old| &old.module))?;
    let label = text(fields, "key_label", old.map(|old| &old.label))?;
    let may_generate = flag("allow_generate_key", old.map(|old| old.may_generate));
    let wanted = wanted(fields)?;
    // A key that exists must not be replaced by a new one.
    let task = if may_generate && old.is_none() {
        ModuleTask::Generate(wanted.map_or(KeyType::Rsa2048, |(key_type, _)| key_type))
    } else {
        ModuleTask::PublicKey
    };
    let found = inspect(ctx, &module, &label, task)?;
    let found = (*found).as_ref().map_err(|why| Refusal::field("key_label", why))?;
    if let Some((key_type, field)) = wanted
        && key_type != found.public.key_type()
    {
        return Err(Refusal::field(field, "is not that of the key pair with this label"));
    }
    if old.is_some_and(|old| old.public != found.public) {
        let what = "is that of another key pair now; create a managed key with another name";
        return Err(Refusal::field("key_label", what));
    }
    let mut inert = old.map(|old| old.inert.clone()).unwrap_or_default();
    // Earlier formats ignored these fields, and the request must still succeed there.
    if ctx.txn.supports(FormatGate::MANAGED_KEY_INERT_FIELDS)? {
        inert.update(&INERT, fields);
    }
    let key = ManagedKey {
        inert,
        any_mount: flag("any_mount", old.map(|old| old.any_mount)),
        module,
        label,
        may_generate,
        public: found.public.clone(),
        oaep: found.oaep,
    };
    ctx.txn.store(&place, &key)?;
    Ok(shown(name, &key))
}

fn test(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let key = stored(ctx, call)?;
    let found = inspect(ctx, &key.module, &key.label, ModuleTask::PublicKey)?;
    match &*found {
        Ok(found) if found.public == key.public => Ok(Reply::none()),
        Ok(_) => Err(Refusal::Upstream(OTHER_KEY.to_owned())),
        Err(why) => Err(Refusal::Upstream(why.clone())),
    }
}

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let name = call.param("name");
    ctx.txn.contains(&mounts::generation_name(NamespaceId::ROOT))?;
    let all = mounts::all(ctx.txn, NamespaceId::ROOT)?;
    let uses = |mount: &&Arc<holdfast_contract::MountEntry>| {
        mount.allowed_managed_keys.iter().any(|known| known == name)
    };
    if let Some(mount) = all.iter().find(uses) {
        let text = format!(
            "{} may use the key; remove it from allowed_managed_keys with sys/mounts/:path/tune first",
            mount.path
        );
        return Err(Refusal::Invalid(text));
    }
    ctx.txn.delete(&records().with(name))?;
    Ok(Reply::none())
}
