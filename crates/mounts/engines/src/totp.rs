//! TOTP (RFC 6238): generates codes to log in to other systems, and validates the codes of users.
//!
//! Each code is accepted only once in the cluster: the record of a key contains the next time step that is still
//! acceptable.

use crate::support::fields::{duration, flag, in_path, number, secret, text};
use crate::support::named_records::{self, Named};
use data_encoding::BASE32_NOPAD;
use holdfast_contract::held_secrets::{HeldSecret, ListHeld, StolenKind};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Call, Class, Context, Field, Kind, Method, RecordTopic, Refusal, Reply, Route, Stored,
    check_length,
};
use holdfast_totp::{Algorithm, KEY_BYTES, Key, PERIOD_S_MAX, QR_SIZE_MAX, Redeemed};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::Url;
use zeroize::Zeroizing;

/// The TOTP engine.
pub(crate) static TOTP: Kind = Kind::new(
    "totp",
    Class::Secret,
    "Time-based one-time passwords: generate and validate.",
    &[ROUTES],
)
.held(&[HELD])
.topics(&[("key", RecordTopic::TotpKeys)]);

const NAME: Field = in_path("name", "Name of the key.");

/// Maximum size of the issuer or account name of a TOTP key in bytes.
const LABEL_BYTES_MAX: usize = 256;
/// Maximum number of wrong codes per TOTP key and time step, so that codes cannot be guessed.
const WRONG_MAX: u32 = 5;

static ROUTES: &[Route] = &[
    named_records::list::<StoredKey>("keys", "Lists the keys."),
    named_records::route::<StoredKey>(
        "keys/{name}",
        "Creates, reads and deletes a key. The key is generated, or comes from another system.",
        &[
            NAME,
            flag(
                "generate",
                "Generate a key, to validate the codes of an authenticator app.",
            ),
            flag(
                "exported",
                "Return the URL and QR code of a generated key; true by default.",
            ),
            number(
                "key_size",
                "Size of a generated key in bytes; 20 by default.",
            ),
            secret(
                "url",
                "An `otpauth://` URL that contains a key. Its settings take precedence over the other fields.",
            ),
            secret("key", "A key in base32."),
            text("issuer", "Name of the service."),
            text("account_name", "Name of the account."),
            duration(
                "period",
                "Time step: how long a code is valid; 30 seconds by default.",
            ),
            text("algorithm", "`SHA1` (default), `SHA256` or `SHA512`.").one_of(&["SHA1", "SHA256", "SHA512"]),
            number("digits", "Number of digits of a code: 6 (default) or 8."),
            number(
                "skew",
                "Number of time steps before and after the current one whose codes are accepted: 0 or 1 (default).",
            ),
            number(
                "qr_size",
                "Width of the QR code in pixels; 200 by default, 0 for none.",
            ),
        ],
    )
    .vault_requires_update().creates_only(),
    Route::new(
        "code/{name}",
        "Generates the current code, or validates a code.",
        &[NAME, secret("code", "The code to validate.")],
        &[Method::read(generate), Method::write(validate)],
    ),
];

/// A stored key.
#[derive(Clone, Serialize, Deserialize)]
struct StoredKey {
    key: Key,
    /// The time step of the last wrong code, and the number of wrong codes in it.
    wrong: (u64, u32),
}

impl Stored for StoredKey {
    const VERSION: u8 = 1;
}

impl Named for StoredKey {
    const ALL: Collection<Self> = Collection::new("key");

    fn show(&self, _: &Context<'_>, _: &str) -> Result<Reply, Refusal> {
        Ok(Reply::json(json!({
            "account_name": self.key.account,
            "algorithm": self.key.algorithm.name(),
            "digits": self.key.digits,
            "issuer": self.key.issuer,
            "period": self.key.period_s,
        })))
    }

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        let fields = &call.fields;
        let generate = fields.boolean("generate").unwrap_or(false);
        let mut given = Given::default();
        for name in ["url", "key"] {
            if generate && fields.text(name).is_some_and(|text| !text.is_empty()) {
                let what = format!(
                    "cannot be combined with generate (a {name} should not be passed if generate is true)"
                );
                return Err(Refusal::field(name, &what));
            }
        }
        if let Some(url) = fields.text("url").filter(|url| !url.is_empty()) {
            given = Given::from_url(url)?;
        }
        let text = |name: &str, from_url: &Option<String>| {
            let own = fields.text(name).map(str::to_owned);
            from_url.clone().or(own).unwrap_or_default()
        };
        let issuer = text("issuer", &given.issuer);
        let account = text("account_name", &given.account);
        for (name, text) in [("issuer", &issuer), ("account_name", &account)] {
            check_length(name, text, LABEL_BYTES_MAX)?;
            if generate && text.is_empty() {
                return Err(Refusal::field(name, "is required when a key is generated"));
            }
        }
        let key = Key {
            secret: if generate {
                new_secret(ctx, call)?
            } else {
                given_secret(call, given.secret.take())?
            },
            issuer,
            account,
            period_s: period(call, given.period_s)?,
            algorithm: algorithm(call, given.algorithm.as_deref())?,
            digits: one_of(call, "digits", given.digits, &[6, 8])?,
            skew: one_of(call, "skew", None, &[1, 0])?.into(),
            next_step: 0,
        };
        let stored = Self { key: key.clone(), wrong: (0, 0) };
        Self::ALL.store(ctx, call.param("name"), &stored)?;
        if !generate || !fields.boolean("exported").unwrap_or(true) {
            return Ok(Reply::none());
        }
        let size = usize::try_from(fields.integer("qr_size").unwrap_or(200)).ok();
        let size = size
            .filter(|size| *size <= QR_SIZE_MAX)
            .ok_or_else(|| Refusal::field("qr_size", &format!("must be 0 to {QR_SIZE_MAX}")))?;
        let too_long = || Refusal::field("account_name", "is too long for a QR code");
        let barcode = key.barcode(size).ok_or_else(too_long)?;
        Ok(Reply::json(json!({ "barcode": barcode, "url": key.url().as_str() })))
    }
}

fn new_secret(ctx: &Context<'_>, call: &Call) -> Result<Vec<u8>, Refusal> {
    let size = usize::try_from(call.fields.integer("key_size").unwrap_or(20)).ok();
    let size = size.filter(|size| KEY_BYTES.contains(size)).ok_or_else(|| {
        Refusal::field("key_size", "must be 10 to 128; unlike Vault, Holdfast refuses shorter keys")
    })?;
    let mut secret = vec![0; size];
    ctx.txn.fill_random(&mut secret);
    Ok(secret)
}

fn given_secret(call: &Call, from_url: Option<String>) -> Result<Vec<u8>, Refusal> {
    let text = from_url
        .or_else(|| call.fields.text("key").map(str::to_owned))
        .ok_or_else(|| Refusal::field("key", "is required, unless generate is true"))?;
    let mut text = Zeroizing::new(text.to_ascii_uppercase());
    text.retain(|c| !c.is_ascii_whitespace() && c != '=');
    // Services pick random letters, so the bits after the last whole byte need not be zero.
    let mut base32 = BASE32_NOPAD.specification();
    base32.check_trailing_bits = false;
    let base32 = base32.encoding().map_err(|_| Refusal::Internal("invalid encoding"))?;
    let secret = base32.decode(text.as_bytes()).ok();
    let secret = secret.filter(|secret| !secret.is_empty() && secret.len() <= *KEY_BYTES.end());
    secret.ok_or_else(|| {
        Refusal::field("key", "must be 1 to 128 bytes in base 32 (invalid key value)")
    })
}

fn period(call: &Call, from_url: Option<u64>) -> Result<u64, Refusal> {
    let own = call.fields.seconds("period");
    let period_s = from_url.or(own).unwrap_or(30);
    if !(1..=PERIOD_S_MAX).contains(&period_s) {
        return Err(Refusal::field("period", "must be one second to one day"));
    }
    Ok(period_s)
}

fn algorithm(call: &Call, from_url: Option<&str>) -> Result<Algorithm, Refusal> {
    let name = from_url.or_else(|| call.fields.text("algorithm")).unwrap_or("SHA1");
    Algorithm::parse(name)
        .ok_or_else(|| Refusal::field("algorithm", "must be SHA1, SHA256 or SHA512"))
}

/// Reads a number that must be one of a few values. The first one is the default.
fn one_of(call: &Call, name: &str, from_url: Option<i64>, allowed: &[u32]) -> Result<u32, Refusal> {
    let requested =
        from_url.or_else(|| call.fields.integer(name)).unwrap_or_else(|| i64::from(allowed[0]));
    let found = allowed.iter().find(|value| i64::from(**value) == requested);
    found.copied().ok_or_else(|| {
        let values: Vec<String> = allowed.iter().map(u32::to_string).collect();
        Refusal::field(name, &format!("must be {}", values.join(" or ")))
    })
}

fn generate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let stored = StoredKey::ALL.require(ctx, call.param("name"), "unknown key")?;
    let code = stored.key.code(ctx.txn.checked_date(ctx.stamp_ms())?.unix_ms());
    Ok(Reply::json(json!({ "code": code })))
}

fn validate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.mount.check_resumed()?;
    let code = call.fields.text("code").unwrap_or_default();
    if code.trim().is_empty() {
        return Err(Refusal::field("code", "is required"));
    }
    let stored = StoredKey::ALL.require(ctx, call.param("name"), "unknown key")?;
    let mut stored = (*stored).clone();
    let date_ms = ctx.txn.checked_date(ctx.stamp_ms())?.unix_ms();
    let now = stored.key.step(date_ms);
    if stored.wrong.0 != now {
        stored.wrong = (now, 0);
    }
    if stored.wrong.1 >= WRONG_MAX {
        return Err(Refusal::RateLimited(
            "too many wrong codes; wait until the next time period".to_owned(),
        ));
    }
    let redeemed = stored.key.redeem(code, date_ms);
    match redeemed {
        Redeemed::Accepted => {}
        Redeemed::Wrong => stored.wrong.1 += 1,
        Redeemed::Used => {
            return Err(Refusal::Invalid(
                "code already used; wait until the next time period".to_owned(),
            ));
        }
    }
    StoredKey::ALL.store(ctx, call.param("name"), &stored)?;
    Ok(Reply::json(json!({ "valid": redeemed == Redeemed::Accepted })))
}

/// The content of an `otpauth://` URL.
#[derive(Default)]
struct Given {
    secret: Option<String>,
    issuer: Option<String>,
    account: Option<String>,
    algorithm: Option<String>,
    digits: Option<i64>,
    period_s: Option<u64>,
}

impl Given {
    fn from_url(text: &str) -> Result<Self, Refusal> {
        let wrong = || Refusal::field("url", "must be an otpauth://totp/ URL");
        let url = Url::parse(text).map_err(|_| wrong())?;
        if url.scheme() != "otpauth"
            || !url.host_str().is_some_and(|host| host.eq_ignore_ascii_case("totp"))
        {
            return Err(wrong());
        }
        let label = percent_decode_str(url.path().trim_start_matches('/'));
        let label = label.decode_utf8().map_err(|_| wrong())?;
        let (issuer, account) = label.split_once(':').unwrap_or(("", &label));
        let mut given = Self {
            issuer: Some(issuer.to_owned()).filter(|text| !text.is_empty()),
            account: Some(account.to_owned()).filter(|text| !text.is_empty()),
            ..Self::default()
        };
        for (name, value) in url.query_pairs().filter(|(_, value)| !value.is_empty()) {
            match &*name {
                "secret" => given.secret = Some(value.into_owned()),
                "issuer" => given.issuer = Some(value.into_owned()),
                "algorithm" => given.algorithm = Some(value.into_owned()),
                "digits" => given.digits = Some(value.parse().map_err(|_| wrong())?),
                "period" => given.period_s = Some(value.parse().map_err(|_| wrong())?),
                _ => {}
            }
        }
        Ok(given)
    }
}

const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "key", |name, stored: &StoredKey| {
        HeldSecret::of(StolenKind::TotpKeys, format!("keys/{name}"), [&stored.key.secret])
    })
};
