//! Device: machines log in with a key that never leaves them.
//!
//! An administrator invites a device and gets a code. The device shows its key on a TLS connection and exchanges the code for a
//! certificate.
//!
//! - TLS has proven that the client has the key, and the key alone identifies a device. Nothing else in a certificate that a client
//!   shows is trusted: who issued it does not matter, and the record says when the identity ends.
//! - The first key that uses a code is the only one that can use it again, if the answer was lost.
//! - A certificate is renewed only for its own key, so no request needs more proof than the connection gives.
//! - All tokens of a device descend from one record. Revoking the device ends them with the transaction that deletes the device.

mod authority;
mod code;
mod record;
mod tpm;

use crate::requests::{display_name, hex};
use authority::{Authority, Subject};
use code::Code;
use holdfast_contract::fields::{duration, number, public, secret, text};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Call, Class, Client, Context, Field, FieldKind, Guard, Issuer, Kind, LastRead, Login, Method,
    RecordTopic, Refusal, Reply, Route, Stored, TOKEN_FIELDS, TokenSettings, join,
};
use record::{
    Device, credential, devices, is_name, key_owner, last_login, list, load, name_of, read, store,
    take_key, time_text, update, write,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

/// The kind.
pub(crate) static DEVICE: Kind = Kind::new(
    "device",
    Class::Auth,
    "Log in with the key of an enrolled laptop or machine.",
    &[ROUTES],
)
.held(&[authority::HELD])
.topics(&[
    (record::FOLDER, RecordTopic::Credentials),
    ("login", RecordTopic::Bookkeeping),
    ("key", RecordTopic::Bookkeeping),
])
.renew_login(renew_login)
.resume_login(resume_login)
.revived(record::FOLDER, holdfast_contract::Callback::Confined(delete_revived))
.without_lockout();

/// Default TTL of an invitation code.
const CODE_TIME: Duration = Duration::from_hours(1);
/// Minimum TTL of a device's invitation code (`code_ttl`).
const CODE_TIME_MIN: Duration = Duration::from_mins(1);
/// Maximum TTL of a device's invitation code (`code_ttl`).
const CODE_TIME_MAX: Duration = Duration::from_hours(7 * 24);
/// Default TTL of a certificate. A device that is off for longer has to be invited again.
const VALIDITY_S: u64 = 30 * 24 * 3600;
/// Minimum TTL of a device certificate in seconds (`certificate_ttl`).
const VALIDITY_S_MIN: u64 = 3600;
/// Maximum TTL of a device certificate in seconds (`certificate_ttl`).
const VALIDITY_S_MAX: u64 = 366 * 24 * 3600;
/// Default time to live of tokens. They are easily replaced, and a stolen one is useless soon.
const TOKEN_TTL_S: u64 = 3600;
/// Time in which only one login is recorded.
const RECORDED_EVERY_MS: u64 = 60 * 1000;
/// Time in which a certificate is not renewed again. Each renewal writes the device's record, so many could delay its revocation.
const RENEWED_EVERY_MS: u64 = 60 * 1000;

const NAME: Field = public("name", FieldKind::Name, "Name of the device.").in_path();
const CODE: Field = secret("code", "The invitation code.").required();
const OWN: [Field; 2] = [NAME, text("owner", "Owner of the device.")];
static SETTINGS: [Field; OWN.len() + TOKEN_FIELDS.len()] = join(OWN, TOKEN_FIELDS);
static INVITATION: [Field; 2 + SETTINGS.len()] = join(
    [
        duration("code_ttl", "TTL of the invitation code: 1 minute to 7 days, by default 1 hour."),
        text(
            "server_authority",
            "CA certificates (PEM) with which the device verifies the cluster. The code contains their fingerprint.",
        ),
    ],
    join::<{ OWN.len() }, { TOKEN_FIELDS.len() }, { OWN.len() + TOKEN_FIELDS.len() }>(
        OWN,
        TOKEN_FIELDS,
    ),
);

static ROUTES: &[Route] = &[
    Route::new(
        "devices",
        "Lists the devices.",
        &[
            text("after", "Continue after this name."),
            number("limit", "Maximum number of devices."),
        ],
        &[Method::list(list)],
    ),
    Route::new(
        "devices/{name}",
        "A device: its settings and state. Deleting it revokes its certificate, tokens and leases.",
        &SETTINGS,
        &[
            Method::read(read),
            Method::write(write),
            Method::delete(revoke),
        ],
    ),
    Route::new(
        "invite/{name}",
        "Invites a device: returns a single-use code. Replaces the previous invitation.",
        &INVITATION,
        &[Method::write(invite)],
    ),
    Route::new(
        "enroll",
        "Exchanges an invitation code for a certificate for the TLS client key.",
        &[
            CODE,
            secret("tpm_secret", "The secret that the TPM decrypted from the credential of the route `tpm`, in hexadecimal."),
        ],
        &[Method::write(enroll)],
    )
    .guard(Guard::Open),
    Route::new(
        "tpm",
        "Returns a credential that only a TPM with the TLS client key can decrypt, for tpm2_activatecredential.",
        &[
            CODE,
            text("endorsement_certificate",
                "The TPM's endorsement key certificate, as base64-encoded DER.",
            )
            .required(),
        ],
        &[Method::query(tpm::challenge)],
    )
    .guard(Guard::Open),
    Route::new(
        "renew",
        "Renews the TLS client certificate, for the same key.",
        &[],
        &[Method::write(renew)],
    )
    .guard(Guard::Open),
    Route::new(
        "login",
        "Logs in with the TLS client key.",
        &[],
        &[Method::write(login)],
    )
    .guard(Guard::Open),
    Route::new(
        "ca",
        "Returns the certificate of the CA that issues device certificates.",
        &[],
        &[Method::read(authority::show)],
    )
    .guard(Guard::Open),
    Route::new(
        "server/{fingerprint}",
        "Returns the CA certificates with which a new device verifies the cluster.",
        &[text("fingerprint",
            "The last part of the device's code.",
        )
        .in_path()],
        &[Method::read(authority::show_server)],
    )
    .guard(Guard::Open),
    Route::new(
        "config",
        "Settings of the auth method.",
        &[
            duration("certificate_ttl", "TTL of device certificates: 1 hour to 366 days, by default 30 days."),
            text("tpm_authorities",
                "CA certificates of TPM manufacturers (PEM). Keys in their TPMs are marked as hardware-bound.",
            ),
        ],
        &[Method::read(read_config), Method::write(write_config)],
    ),
];

#[derive(Clone, Serialize, Deserialize)]
struct Config {
    validity_s: u64,
    /// Certificates, DER.
    tpm_authorities: Vec<Vec<u8>>,
}

impl Default for Config {
    fn default() -> Self {
        Self { validity_s: VALIDITY_S, tpm_authorities: Vec::new() }
    }
}

impl Stored for Config {
    const VERSION: u8 = 1;
}

/// What a client shows on its TLS connection.
struct Presented<'a> {
    certificate: X509Certificate<'a>,
    /// SHA-256 of the public key, hexadecimal.
    key: String,
}

impl<'a> Presented<'a> {
    fn by(client: &'a Client) -> Result<Self, Refusal> {
        let shown = client.certificates.first();
        let parsed = shown.and_then(|der| X509Certificate::from_der(der).ok());
        let (_, certificate) = parsed.ok_or_else(|| {
            let text = "the connection shows no key: devices need an address that begins with https://, and no proxy that ends TLS";
            Refusal::Invalid(text.to_owned())
        })?;
        let key = hex(&Sha256::digest(certificate.public_key().raw));
        Ok(Self { certificate, key })
    }

    /// The name that it claims.
    fn name(&self) -> Option<&str> {
        let name = self.certificate.subject().iter_common_name().next()?;
        name.as_str().ok().filter(|name| is_name(name))
    }
}

const CONFIG: Singleton<Config> = Singleton::new("config");

fn read_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.draft(ctx)?;
    let pem = |der: &Vec<u8>| holdfast_keys::pem("CERTIFICATE", der).to_string();
    let authorities: String = config.tpm_authorities.iter().map(pem).collect();
    Ok(Reply::json(json!({
        "certificate_ttl": config.validity_s,
        "tpm_authorities": authorities,
    })))
}

fn write_config(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = CONFIG.draft(ctx)?;
    if let Some(ttl) = call.fields.duration("certificate_ttl") {
        if !(VALIDITY_S_MIN..=VALIDITY_S_MAX).contains(&ttl.as_secs()) {
            let text = "must be 1 hour to 366 days";
            return Err(Refusal::field("certificate_ttl", text));
        }
        config.validity_s = ttl.as_secs();
    }
    match call.fields.text("tpm_authorities") {
        None => {}
        Some("") => config.tpm_authorities.clear(),
        Some(pem) => {
            config.tpm_authorities = crate::cert::parse_certificates("tpm_authorities", pem)?;
        }
    }
    CONFIG.store(ctx, &config)?;
    Ok(Reply::none())
}

fn invite(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name_of(call)?;
    let known = load(ctx, name)?;
    if known.is_some_and(|known| !known.key.is_empty()) {
        let text = "a device with this name is enrolled: revoke it first, or choose another name";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let ttl = call.fields.duration("code_ttl").unwrap_or(CODE_TIME);
    if !(CODE_TIME_MIN..=CODE_TIME_MAX).contains(&ttl) {
        return Err(Refusal::field("code_ttl", "must be 1 minute to 7 days"));
    }
    let mut device = Device::default();
    device.settings.ttl_s = TOKEN_TTL_S;
    update(&mut device, call)?;
    // A device that cannot get a certificate should not be invited.
    authority::open(ctx)?;
    let code = Code::new(ctx, name);
    device.code = code.id;
    device.code_ends_ms = (ctx.stamp_ms() / 1000 + ttl.as_secs()) * 1000;
    store(ctx, name, &device)?;
    let mut code = code.to_text();
    if let Some(pem) = call.fields.text("server_authority").filter(|pem| !pem.is_empty()) {
        code.push('.');
        code.push_str(&authority::keep_server(ctx, pem)?);
    }
    Ok(Reply::json(json!({
        "code": code.as_str(),
        "ttl": ttl.as_secs(),
        "expire_time": time_text(ctx, device.code_ends_ms),
    })))
}

/// The device that a code was made for, if this key may use it. Invented codes are refused without reading state.
fn invited(
    ctx: &mut Context<'_>,
    call: &Call,
    presented: &Presented<'_>,
) -> Result<(String, Device), Refusal> {
    let refused = || {
        let text = "the code is wrong, has expired or was used: ask for another one (`holdfast device invite`)";
        Refusal::Invalid(text.to_owned())
    };
    let code = Code::parse(call.fields.text("code").unwrap_or_default());
    let code = code.filter(|code| code.is_genuine(ctx)).ok_or_else(refused)?;
    let device = load(ctx, &code.name)?.ok_or_else(refused)?;
    let is_open = device.code == code.id && device.code_ends_ms > ctx.now_ms();
    let is_own =
        device.key.is_empty() || (device.key == presented.key && device.expires_ms > ctx.now_ms());
    if !is_open || !is_own {
        return Err(refused());
    }
    Ok((code.name, (*device).clone()))
}

fn enroll(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let client = ctx.client;
    let presented = Presented::by(client)?;
    let (name, mut device) = invited(ctx, call, &presented)?;
    let was_bound = device.hardware_bound;
    let secret = call.fields.text("tpm_secret").filter(|text| !text.is_empty());
    if let Some(secret) = secret {
        tpm::check(ctx, &presented, secret)?;
        device.hardware_bound = true;
    }
    let is_new = device.key.is_empty();
    if is_new {
        take_key(ctx, &presented.key, &name)?;
        device.key.clone_from(&presented.key);
        device.after_restore = ctx.txn.restore_id();
        device.enrolled_ms = ctx.stamp_ms();
        device.expires_ms = next_end_ms(ctx)?;
        ctx.host().create_user_anchor(&name)?;
    }
    // Repeated requests write nothing, so they cannot delay a revocation.
    if is_new || device.hardware_bound != was_bound {
        store(ctx, &name, &device)?;
    }
    certify(ctx, &name, &device, &presented)
}

/// When a certificate ends that is issued now.
fn next_end_ms(ctx: &mut Context<'_>) -> Result<u64, Refusal> {
    let validity_s = CONFIG.draft(ctx)?.validity_s;
    Ok((ctx.stamp_ms() / 1000 + validity_s) * 1000)
}

/// Issues a certificate for the key of the connection, until the time in the device's record.
fn certify(
    ctx: &mut Context<'_>,
    name: &str,
    device: &Device,
    presented: &Presented<'_>,
) -> Result<Reply, Refusal> {
    let subject = Subject {
        name,
        public_key: presented.certificate.public_key().raw,
        hardware_bound: device.hardware_bound,
        now_s: ctx.txn.checked_date(ctx.stamp_ms())?.unix_s(),
        expires_s: ctx.txn.date(device.expires_ms).unix_s(),
    };
    let authority: Authority = authority::open(ctx)?;
    let certificate = authority.certify(ctx, &subject)?;
    Ok(Reply::json(json!({
        "name": name,
        "certificate": certificate,
        "expire_time": time_text(ctx, device.expires_ms),
        "hardware_bound": device.hardware_bound,
    })))
}

/// The enrolled device on the other side of the connection.
fn known(
    ctx: &mut Context<'_>,
    presented: &Presented<'_>,
) -> Result<(String, Arc<Device>), Refusal> {
    let refused = || {
        let text = "this device is not enrolled, its certificate has expired, or it was revoked: ask for an invitation (`holdfast device invite`)";
        Refusal::Invalid(text.to_owned())
    };
    let name = presented.name().ok_or_else(refused)?;
    let device = load(ctx, name)?.ok_or_else(refused)?;
    let is_current = device.key == presented.key && device.expires_ms > ctx.now_ms();
    if !is_current || has_ended(ctx, &device)? {
        return Err(refused());
    }
    Ok((name.to_owned(), device))
}

fn renew(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let client = ctx.client;
    let presented = Presented::by(client)?;
    let (name, device) = known(ctx, &presented)?;
    let expires_ms = next_end_ms(ctx)?;
    // Unless the validity was changed, the ends are as far apart as the renewals.
    if expires_ms.abs_diff(device.expires_ms) < RENEWED_EVERY_MS {
        let text = "the certificate was issued less than a minute ago: renew it later";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let mut device = (*device).clone();
    device.expires_ms = expires_ms;
    store(ctx, &name, &device)?;
    certify(ctx, &name, &device, &presented)
}

/// Failures are not counted: a key cannot be guessed.
fn login(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let client = ctx.client;
    let (name, device) = known(ctx, &Presented::by(client)?)?;
    keep_revocable(ctx, &name)?;
    let last = last_login(ctx, &name);
    let at_ms = ctx.stamp_ms();
    let before = ctx.txn.load::<LastRead>(&last)?;
    if before.is_none_or(|before| at_ms.saturating_sub(before.at_ms) > RECORDED_EVERY_MS) {
        ctx.txn.store(&last, &LastRead { at_ms })?;
    }
    let metadata = [
        ("device", name.as_str()),
        ("owner", &device.owner),
        ("hardware_bound", if device.hardware_bound { "true" } else { "false" }),
    ];
    let metadata = metadata.map(|(key, value)| (key.to_owned(), value.to_owned()));
    Ok(Reply::login(Login {
        display_name: display_name(ctx, &name),
        metadata: metadata.into(),
        proof: device.key.clone(),
        settings: device.settings.clone(),
        alias: name,
        ..Login::default()
    }))
}

/// A token is renewed only on a connection with the device's key, so a stolen one ends soon.
fn renew_login(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let client = ctx.client;
    let (name, device) = known(ctx, &Presented::by(client)?)?;
    if name != issuer.alias || device.key != issuer.proof {
        let text = "the token can be renewed only by the device that it was issued for";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(device.settings.clone())
}

/// Another device may have got the name since.
fn resume_login(ctx: &mut Context<'_>, login: &Login) -> Result<bool, Refusal> {
    let device = load(ctx, &login.alias)?;
    let is_same = device.is_some_and(|device| device.key == login.proof);
    if is_same {
        keep_revocable(ctx, &login.alias)?;
    }
    Ok(is_same)
}

/// Disabling the mount has deleted the anchor by which revoking a device finds its tokens.
fn keep_revocable(ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
    if ctx.mount.generation == 0 {
        return Ok(());
    }
    ctx.host().create_user_anchor(name)
}

fn revoke(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = name_of(call)?;
    // Success must not hide a misspelt name.
    let device = load(ctx, name)?.ok_or(Refusal::NotFound)?;
    if !device.key.is_empty() {
        let credential = credential(ctx, &device);
        ctx.txn.end_credential(&credential, device.enrolled_ms, device.expires_ms)?;
        ctx.host().revoke_user_tokens(name)?;
    }
    delete(ctx, name, &device)?;
    Ok(Reply::none())
}

fn has_ended(ctx: &mut Context<'_>, device: &Device) -> Result<bool, Refusal> {
    let (credential, txn) = (credential(ctx, device), &mut ctx.txn);
    Ok(txn.has_ended(&credential, device.after_restore, device.enrolled_ms)?)
}

fn delete_revived(ctx: &mut Context<'_>, path: &[String]) -> Result<(), Refusal> {
    let name = path.concat();
    if let Some(device) = load(ctx, &name)?
        && !device.key.is_empty()
        && has_ended(ctx, &device)?
    {
        delete(ctx, &name, &device)?;
    }
    Ok(())
}

fn delete(ctx: &mut Context<'_>, name: &str, device: &Device) -> Result<(), Refusal> {
    if !device.key.is_empty() {
        let owner = key_owner(ctx, &device.key);
        ctx.txn.delete(&owner)?;
    }
    let (device, last) = (devices(ctx).with(name), last_login(ctx, name));
    ctx.txn.delete(&device)?;
    Ok(ctx.txn.delete(&last)?)
}
