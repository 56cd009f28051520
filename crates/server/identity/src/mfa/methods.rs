//! MFA methods: settings of the TOTP keys that are created for entities.

use super::{ATTEMPTS, Settings, keys, with_namespace};
use crate::store::new_id;
use holdfast_barrier::Txn;
use holdfast_contract::fields::{duration, number, refused, text};
use holdfast_contract::{
    Call, Field, FieldKind, Fields, Object, Refusal, Reply, Route, SysContext, SysMethod, join,
};
use holdfast_totp::{Algorithm, KEY_BYTES, Key, PERIOD_S_MAX, QR_SIZE_MAX};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// Maximum number of MFA methods per namespace.
const METHODS_MAX: usize = 20;
/// Maximum size of the name or issuer of an MFA method in bytes.
const TEXT_BYTES_MAX: usize = 128;

pub(super) const METHOD_ID: Field = text("method_id", "ID or name of the MFA method.");

const SETTINGS: [Field; 10] = [
    text("method_name", "A unique name."),
    text("issuer", "Name of the service in authenticator apps."),
    duration("period", "How long a code is valid; 30 seconds by default."),
    number("key_size", "Size of new keys in bytes; 20 by default."),
    number("qr_size", "Width of QR codes in pixels; 200 by default, 0 for none."),
    text("algorithm", "`SHA1` (default), `SHA256` or `SHA512`.")
        .one_of(&["SHA1", "SHA256", "SHA512"]),
    number("digits", "Number of digits of a code: 6 (default) or 8."),
    number(
        "skew",
        "Number of codes before and after the current one that are accepted: 0 or 1 (default).",
    ),
    number(
        "max_validation_attempts",
        "Number of wrong codes after which an entity is locked out; 5 by default. The lowest of an entity's methods applies.",
    ),
    refused(
        "enable_self_enrollment",
        FieldKind::Boolean,
        "Users enroll after a login, with `holdfast mfa enroll`.",
    )
    .public(),
];
static SETTINGS_BY_ID: [Field; 1 + SETTINGS.len()] = join([METHOD_ID.in_path()], SETTINGS);

pub(crate) static ROUTES: &[Route] = &[
    Route::new("mfa/method", "Lists the MFA methods.", &[], &[SysMethod::list(list)]),
    Route::new(
        "mfa/method/totp",
        "Lists the TOTP methods, creates one, or replaces the one with this name. Changes apply to new keys.",
        &SETTINGS,
        &[SysMethod::list(list), SysMethod::write(create)],
    ),
    Route::new(
        "mfa/method/totp/{method_id}",
        "A TOTP method. A write replaces all settings except the name. Changes apply to new keys.",
        &SETTINGS_BY_ID,
        &[SysMethod::read(read), SysMethod::write(update), SysMethod::delete(delete)],
    ),
    Route::new(
        "mfa/method/{method_id}",
        "An MFA method.",
        &[METHOD_ID.in_path()],
        &[SysMethod::read(read)],
    ),
];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct MfaMethod {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) qr_size: usize,
    issuer: String,
    period_s: u64,
    key_size: usize,
    algorithm: Algorithm,
    digits: u32,
    skew: u64,
}

impl MfaMethod {
    pub(super) fn new(id: String) -> Self {
        Self {
            id,
            name: String::new(),
            qr_size: 200,
            issuer: String::new(),
            period_s: 30,
            key_size: 20,
            algorithm: Algorithm::Sha1,
            digits: 6,
            skew: 1,
        }
    }

    /// Its name, or its id if it has no name.
    pub(super) fn label(&self) -> &str {
        if self.name.is_empty() { &self.id } else { &self.name }
    }

    pub(super) fn new_key(&self, txn: &Txn, account: &str) -> Key {
        let mut secret = vec![0; self.key_size];
        txn.fill_random(&mut secret);
        Key {
            secret,
            issuer: self.issuer.clone(),
            account: account.to_owned(),
            period_s: self.period_s,
            algorithm: self.algorithm,
            digits: self.digits,
            skew: self.skew,
            next_step: 0,
        }
    }

    fn change(&mut self, fields: &Fields) -> Result<(), Refusal> {
        for (name, target) in [("method_name", &mut self.name), ("issuer", &mut self.issuer)] {
            let Some(text) = fields.text(name) else {
                continue;
            };
            if text.len() > TEXT_BYTES_MAX {
                let what = format!("must have at most {TEXT_BYTES_MAX} bytes");
                return Err(Refusal::field(name, &what));
            }
            text.trim().clone_into(target);
        }
        // They separate the parts of the header `X-Vault-MFA`.
        if self.name.contains([':', ',']) {
            return Err(Refusal::field("method_name", "must not contain \":\" or \",\""));
        }
        if self.issuer.is_empty() {
            return Err(Refusal::field("issuer", "is required (issuer must be set)"));
        }
        if let Some(period) = fields.duration("period") {
            self.period_s = period.as_secs();
            if !(1..=PERIOD_S_MAX).contains(&self.period_s) {
                return Err(Refusal::field("period", "must be one second to one day"));
            }
        }
        if let Some(name) = fields.text("algorithm") {
            let found = Algorithm::parse(name);
            let wrong = || Refusal::field("algorithm", "must be SHA1, SHA256 or SHA512");
            self.algorithm = found.ok_or_else(wrong)?;
        }
        let number = |name: &str, known, allowed: fn(&usize) -> bool, what: &str| {
            let Some(given) = fields.integer(name) else {
                return Ok(known);
            };
            let given = usize::try_from(given).ok().filter(allowed);
            given.ok_or_else(|| Refusal::field(name, &format!("must be {what}")))
        };
        let small = |number| u32::try_from(number).unwrap_or(u32::MAX);
        self.key_size = number(
            "key_size",
            self.key_size,
            |n| KEY_BYTES.contains(n),
            "10 to 128; unlike Vault, Holdfast refuses shorter keys",
        )?;
        self.qr_size = number("qr_size", self.qr_size, |n| *n <= QR_SIZE_MAX, "0 to 1024")?;
        self.digits =
            small(number("digits", self.digits as usize, |n| [6, 8].contains(n), "6 or 8")?);
        self.skew =
            small(number("skew", usize::from(self.skew > 0), |n| *n <= 1, "0 or 1")?).into();
        Ok(())
    }

    pub(super) fn show(&self, ctx: &SysContext<'_>, settings: &Settings) -> Json {
        let shown = json!({
            "id": self.id,
            "type": "totp",
            "name": self.name,
            "issuer": self.issuer,
            "period": self.period_s,
            "key_size": self.key_size,
            "qr_size": self.qr_size,
            "algorithm": self.algorithm.name(),
            "digits": self.digits,
            "skew": self.skew,
            "max_validation_attempts": settings.attempts(&self.id),
        });
        with_namespace(ctx, shown)
    }
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let methods = settings.methods.iter();
    let info: Object =
        methods.map(|method| (method.id.clone(), method.show(ctx, &settings))).collect();
    let mut reply = Reply::keys(info.keys().cloned().collect())?;
    if let Some(data) = &mut reply.data {
        data.insert("key_info".to_owned(), info.into());
    }
    Ok(reply)
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let method = settings.method(call.param("method_id"));
    Ok(Reply::json(method.ok_or(Refusal::NotFound)?.show(ctx, &settings)))
}

fn create(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let name = call.fields.text("method_name").unwrap_or_default().trim();
    let known = settings.method(name).filter(|known| known.name == name);
    let id = known.map_or_else(|| new_id(ctx.txn), |known| known.id.clone());
    store(ctx, call, MfaMethod::new(id.clone()))?;
    Ok(Reply::json(json!({ "method_id": id })))
}

fn update(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let known = settings.method(call.param("method_id"));
    let text = "not found: no MFA method has this ID; unlike Vault, Holdfast reports no success then: leave the ID out to create one";
    let known = known.ok_or_else(|| Refusal::NoRoute(text.to_owned()))?;
    let method = MfaMethod { name: known.name.clone(), ..MfaMethod::new(known.id.clone()) };
    store(ctx, call, method)?;
    Ok(Reply::none())
}

pub(super) fn store(
    ctx: &mut SysContext<'_>,
    call: &Call,
    mut method: MfaMethod,
) -> Result<(), Refusal> {
    method.change(&call.fields)?;
    let mut settings = (*Settings::load(ctx.txn, ctx.namespace)?).clone();
    let id = method.id.clone();
    settings.methods.retain(|other| other.id != id);
    let same_name = |other: &MfaMethod| other.name.eq_ignore_ascii_case(&method.name);
    if !method.name.is_empty() && settings.methods.iter().any(same_name) {
        return Err(Refusal::field("method_name", "is already in use"));
    }
    if settings.methods.len() >= METHODS_MAX {
        let text = format!("a namespace can have at most {METHODS_MAX} MFA methods");
        return Err(Refusal::Invalid(text));
    }
    settings.methods.push(method);
    match call.fields.integer("max_validation_attempts").map(u32::try_from) {
        None | Some(Ok(0 | ATTEMPTS)) => {
            settings.max_validation_attempts.remove(&id);
        }
        Some(Ok(count)) => {
            settings.max_validation_attempts.insert(id.clone(), count);
        }
        Some(Err(_)) => return Err(Refusal::field("max_validation_attempts", "is out of range")),
    }
    Ok(settings.store(ctx)?)
}

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let Some(method) = settings.method(call.param("method_id")) else {
        return Ok(Reply::none());
    };
    let id = method.id.clone();
    if let Some(user) = settings.enforcements.iter().find(|one| one.methods.contains(&id)) {
        let text = format!("the method is in use by the login enforcement {}", user.name);
        return Err(Refusal::Invalid(text));
    }
    remove(ctx, &id)?;
    Ok(Reply::none())
}

/// Deletes a method and its keys.
pub(super) fn remove(ctx: &mut SysContext<'_>, id: &str) -> Result<(), Refusal> {
    let mut settings = (*Settings::load(ctx.txn, ctx.namespace)?).clone();
    settings.methods.retain(|other| other.id != id);
    settings.max_validation_attempts.remove(id);
    settings.store(ctx)?;
    Ok(keys::delete_all(ctx, id)?)
}
