//! Named keys, which sign tokens.
//!
//! Each has a current and a next key pair. Verifiers see the next one before it signs anything. A key that is due is
//! rotated by the next request that signs with it, so unused keys cost nothing. Private keys are records of their own
//! and are read only to sign; they never stay in the cache of decoded records.

use super::settings::{self, Setting, texts};
use super::signature::{Algorithm, Generate, PublicKey, sign};
use crate::input::{quoted, text};
use crate::store::new_id;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_barrier::{Name, Stored};
use holdfast_contract::fields::{self, duration, list};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld, PAGE_VALUES_MAX, StolenKind};
use holdfast_contract::{Call, Field, Object, Refusal, Reply, Route, SysContext, SysMethod};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// Minimum rotation period of an OIDC signing key in seconds.
const PERIOD_S_MIN: u64 = 60;
/// Maximum `verification_ttl` of an OIDC signing key, as a multiple of its rotation period.
const VERIFICATION_PERIODS_MAX: u64 = 10;
/// Maximum number of previous versions per OIDC signing key that still verify tokens. Beyond it, a
/// manual rotation fails and an automatic one waits.
pub(super) const RETIRED_MAX: usize = 32;
const DAY_S: u64 = 24 * 3600;
/// The key that exists without being created. Its key pairs are generated when it is first used.
pub(crate) const DEFAULT: &str = "default";

pub(crate) const NAME: Field = fields::text("name", "The name.").in_path();

pub(crate) static ROUTES: &[Route] = &[
    settings::list_route::<NamedKey>("oidc/key", "Lists the keys."),
    Route::new(
        "oidc/key/{name}",
        "A signing key.",
        &[
            NAME,
            fields::text(
                "algorithm",
                "RS256 (default), RS384, RS512, ES256, ES384, ES512 or EdDSA.",
            )
            .one_of(&["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "EdDSA"]),
            duration("rotation_period", "Time between rotations; 24 hours by default."),
            duration(
                "verification_ttl",
                "How long a key verifies tokens after its rotation; 24 hours by default.",
            ),
            list(
                "allowed_client_ids",
                "The client IDs whose tokens the key may sign; `*` for all.",
            ),
        ],
        &[SysMethod::read(read), SysMethod::write(write), SysMethod::delete(delete)],
    )
    .sys_requires_create(settings::exists::<NamedKey>)
    .merges(),
    Route::new(
        "oidc/key/{name}/rotate",
        "Rotates a key.",
        &[
            NAME,
            duration(
                "verification_ttl",
                "How long the previous version verifies tokens; the key's `verification_ttl` by default.",
            ),
        ],
        &[SysMethod::write(rotate_now)],
    ),
];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) id: String,
    pub(super) algorithm: Algorithm,
    pub(super) public: PublicKey,
}

/// A named key.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct NamedKey {
    pub(super) algorithm: Algorithm,
    pub(super) rotation_period_s: u64,
    pub(crate) verification_ttl_s: u64,
    pub(super) allowed_client_ids: Vec<String>,
    pub(super) current: Key,
    pub(super) next: Key,
    pub(super) rotated_ms: u64,
    /// Former keys, with the time until which they verify.
    pub(super) retired: Vec<(Key, u64)>,
}

impl Stored for NamedKey {
    const VERSION: u8 = 1;
}

impl Setting for NamedKey {
    const KIND: &'static str = "key";
    /// Maximum number of OIDC signing keys per namespace.
    const COUNT_MAX: usize = 1000;
    const BUILTIN: Option<&'static str> = Some(DEFAULT);

    fn show(&self, _: bool) -> Object {
        let mut data = Object::new();
        let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
        put("algorithm", self.algorithm.name().into());
        put("rotation_period", self.rotation_period_s.into());
        put("verification_ttl", self.verification_ttl_s.into());
        put("allowed_client_ids", self.allowed_client_ids.clone().into());
        data
    }
}

impl NamedKey {
    /// Whether it may sign tokens for a client id.
    pub(crate) fn allows(&self, client_id: &str) -> bool {
        self.allowed_client_ids.iter().any(|id| id == "*" || id == client_id)
    }

    /// The left half of a text's hash, for the claims `at_hash` and `c_hash`.
    pub(crate) fn half_hash(&self, text: &str) -> String {
        let hash = aws_lc_rs::digest::digest(self.algorithm.hash(), text.as_bytes());
        let hash = hash.as_ref();
        URL_SAFE_NO_PAD.encode(&hash[..hash.len() / 2])
    }

    /// All keys that verify tokens now.
    fn verifying(&self, now_ms: u64) -> impl Iterator<Item = &Key> {
        let retired = self.retired.iter().filter(move |(_, until_ms)| *until_ms > now_ms);
        [&self.current, &self.next].into_iter().chain(retired.map(|(key, _)| key))
    }
}

pub(super) fn private_name(ctx: &mut SysContext<'_>, id: &str) -> Name {
    settings::names(ctx, "private").with(id)
}

/// Generates and stores a key pair.
fn generate(ctx: &mut SysContext<'_>, algorithm: Algorithm, number: u8) -> Result<Key, Refusal> {
    let pair = ctx.lookup(&Generate { algorithm, number })?;
    let id = new_id(ctx.txn);
    let name = private_name(ctx, &id);
    ctx.txn.put(&name, pair.private.clone())?;
    Ok(Key { id, algorithm, public: pair.public.clone() })
}

fn new_key(
    ctx: &mut SysContext<'_>,
    name: &str,
    algorithm: Algorithm,
) -> Result<NamedKey, Refusal> {
    Ok(NamedKey {
        algorithm,
        rotation_period_s: DAY_S,
        verification_ttl_s: DAY_S,
        allowed_client_ids: Vec::from_iter((name == DEFAULT).then(|| "*".to_owned())),
        current: generate(ctx, algorithm, 0)?,
        next: generate(ctx, algorithm, 1)?,
        rotated_ms: ctx.now_ms(),
        retired: Vec::new(),
    })
}

/// The key with this name. Creates the default key.
pub(crate) fn load_or_default(
    ctx: &mut SysContext<'_>,
    name: &str,
) -> Result<Option<Arc<NamedKey>>, Refusal> {
    let found = settings::load(ctx, name)?;
    if found.is_some() || name != DEFAULT {
        return Ok(found);
    }
    let key = new_key(ctx, name, Algorithm::Rs256)?;
    settings::save(ctx, name, &key)?;
    Ok(Some(Arc::new(key)))
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    match settings::read::<NamedKey>(ctx, call) {
        Err(Refusal::NotFound) if call.param("name") == DEFAULT => Ok(Reply::json(json!({
            "algorithm": Algorithm::Rs256.name(),
            "rotation_period": DAY_S,
            "verification_ttl": DAY_S,
            "allowed_client_ids": ["*"],
        }))),
        other => other,
    }
}

pub(super) fn algorithm(name: &str) -> Result<Algorithm, Refusal> {
    Algorithm::parse(name).ok_or_else(|| {
        let text = format!(
            "unknown signing algorithm {}; must be RS256, ES256, EdDSA or similar",
            quoted(name)
        );
        Refusal::field("algorithm", &text)
    })
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let known = settings::load::<NamedKey>(ctx, name)?;
    let given = text(call, "algorithm").map(algorithm).transpose()?;
    let mut key = match known {
        Some(known) => {
            let mut key = (*known).clone();
            if let Some(algorithm) = given.filter(|given| *given != key.algorithm) {
                key.algorithm = algorithm;
                let next = generate(ctx, algorithm, 1)?;
                discard(ctx, std::mem::replace(&mut key.next, next))?;
                rotate(ctx, &mut key, None)?;
            }
            key
        }
        None => new_key(ctx, name, given.unwrap_or(Algorithm::Rs256))?,
    };
    key.rotation_period_s = call.fields.seconds("rotation_period").unwrap_or(key.rotation_period_s);
    if let Some(given) = call.fields.seconds("verification_ttl") {
        if given < key.verification_ttl_s
            && let Some(users) = super::users_of_key(ctx, name, Some(given))?
        {
            let text = format!(
                "is shorter than the TTL of tokens: unable to update key because it is {users}"
            );
            return Err(Refusal::field("verification_ttl", &text));
        }
        key.verification_ttl_s = given;
    }
    if let Some(given) = texts(call, "allowed_client_ids")? {
        key.allowed_client_ids = given;
    }
    check_periods(&key)?;
    settings::save(ctx, name, &key)?;
    Ok(Reply::none())
}

pub(super) fn check_periods(key: &NamedKey) -> Result<(), Refusal> {
    if key.rotation_period_s < PERIOD_S_MIN {
        let text = format!(
            "must be at least {PERIOD_S_MIN} seconds (rotation_period must be at least one minute)"
        );
        return Err(Refusal::field("rotation_period", &text));
    }
    let most = key.rotation_period_s.saturating_mul(VERIFICATION_PERIODS_MAX);
    if key.verification_ttl_s <= most {
        return Ok(());
    }
    let text = format!(
        "must be at most {VERIFICATION_PERIODS_MAX} times the rotation_period (verification_ttl cannot be longer than 10x rotation_period)"
    );
    Err(Refusal::field("verification_ttl", &text))
}

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let known = settings::load::<NamedKey>(ctx, name)?;
    let users = super::users_of_key(ctx, name, None)?;
    let reply = settings::delete_unused::<NamedKey>(ctx, call, users)?;
    if let Some(key) = known {
        discard(ctx, key.current.clone())?;
        discard(ctx, key.next.clone())?;
    }
    Ok(reply)
}

/// Deletes a private key.
pub(super) fn discard(ctx: &mut SysContext<'_>, key: Key) -> Result<Key, Refusal> {
    let name = private_name(ctx, &key.id);
    ctx.txn.delete(&name)?;
    Ok(key)
}

/// Makes the next key the current one. The former key only verifies, by default for the key's
/// `verification_ttl`.
fn rotate(ctx: &mut SysContext<'_>, key: &mut NamedKey, ttl_s: Option<u64>) -> Result<(), Refusal> {
    let now_ms = ctx.now_ms();
    let next = generate(ctx, key.algorithm, 0)?;
    let current = std::mem::replace(&mut key.next, next);
    let former = discard(ctx, std::mem::replace(&mut key.current, current))?;
    let ttl_s = ttl_s.unwrap_or(key.verification_ttl_s);
    let until_ms = now_ms.saturating_add(ttl_s.saturating_mul(1000));
    key.retired.retain(|(_, until_ms)| *until_ms > now_ms);
    key.retired.push((former, until_ms));
    if key.retired.len() > RETIRED_MAX {
        let text = format!("{RETIRED_MAX} former keys still verify tokens; try again later");
        return Err(Refusal::Invalid(text));
    }
    key.rotated_ms = now_ms;
    Ok(())
}

fn rotate_now(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let unknown = || Refusal::Invalid(format!("no named key found at {}", quoted(name)));
    let is_new = settings::load::<NamedKey>(ctx, name)?.is_none();
    let mut key = (*load_or_default(ctx, name)?.ok_or_else(unknown)?).clone();
    // Key pairs that this request generated have signed nothing.
    if !is_new {
        rotate(ctx, &mut key, call.fields.seconds("verification_ttl"))?;
    }
    settings::save(ctx, name, &key)?;
    Ok(Reply::none())
}

/// Signs claims as a JSON web token. Rotates the key first if that is due.
pub(crate) fn sign_token(
    ctx: &mut SysContext<'_>,
    name: &str,
    kind: &str,
    claims: &Object,
) -> Result<String, Refusal> {
    let known = load_or_default(ctx, name)?
        .ok_or_else(|| Refusal::Invalid("the key does not exist".to_owned()))?;
    let mut key = (*known).clone();
    let period_ms = key.rotation_period_s.saturating_mul(1000);
    let now_ms = ctx.now_ms();
    let full = key.verifying(now_ms).count() >= 2 + RETIRED_MAX;
    if key.rotated_ms.saturating_add(period_ms) <= now_ms && !full {
        rotate(ctx, &mut key, None)?;
        settings::save(ctx, name, &key)?;
    }
    let Key { id, algorithm, .. } = &key.current;
    let private = private_name(ctx, id);
    let private = ctx.txn.get(&private)?;
    let header = json!({ "alg": algorithm.name(), "kid": id, "typ": kind });
    let claims = Json::from(claims.clone());
    let part = |json: Json| URL_SAFE_NO_PAD.encode(json.to_string());
    let message = format!("{}.{}", part(header), part(claims));
    let signature = private
        .and_then(|private| sign(*algorithm, &private, message.as_bytes()))
        .ok_or(Refusal::Internal("signing key is missing or invalid"))?;
    Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// The claims of a token that one of the named keys signed and that has not expired.
pub(crate) fn verify_token(
    ctx: &mut SysContext<'_>,
    names: &[String],
    kind: &str,
    token: &str,
) -> Result<Option<Object>, Refusal> {
    let Some((message, signature)) = token.rsplit_once('.') else {
        return Ok(None);
    };
    let bytes = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
    let object = |part: &str| serde_json::from_slice::<Object>(&bytes(part)?).ok();
    let parts = message
        .split_once('.')
        .and_then(|(header, claims)| Some((object(header)?, object(claims)?)));
    let (Some((header, claims)), Some(signature)) = (parts, bytes(signature)) else {
        return Ok(None);
    };
    let now_ms = ctx.now_ms();
    let now_s = ctx.txn.checked_date(now_ms)?.unix_s();
    let expires = claims.get("exp").and_then(Json::as_u64);
    let is = |name: &str, value: &str| header.get(name).and_then(Json::as_str) == Some(value);
    // The ID tokens of a migrated Vault have no type.
    let has_kind =
        is("typ", kind) || kind == super::tokens::ID_TOKEN && !header.contains_key("typ");
    if !has_kind || expires.is_none_or(|expires| expires <= now_s) {
        return Ok(None);
    }
    for name in names {
        let Some(named) = settings::load::<NamedKey>(ctx, name)? else {
            continue;
        };
        // The algorithm comes from the key, never from the token.
        let mut keys = named.verifying(now_ms);
        if let Some(key) = keys.find(|key| is("kid", &key.id)) {
            let valid = key.public.verifies(key.algorithm, message.as_bytes(), &signature);
            return Ok(valid.then_some(claims));
        }
    }
    Ok(None)
}

/// The public keys of named keys, as a JWK set.
pub(crate) fn public_keys(ctx: &mut SysContext<'_>, names: &[String]) -> Result<Json, Refusal> {
    let now_ms = ctx.now_ms();
    let mut keys = Vec::new();
    for name in names {
        if let Some(named) = settings::load::<NamedKey>(ctx, name)? {
            let jwk = |key: &Key| key.public.jwk(&key.id, key.algorithm);
            keys.extend(named.verifying(now_ms).map(jwk));
        }
    }
    Ok(json!({ "keys": keys }))
}

pub(crate) const HELD: ListHeld = |ctx, scan| {
    let mut found = Vec::new();
    for (name, key) in
        scan.records_up_to::<NamedKey>(ctx, "oidc/key", PAGE_VALUES_MAX / (RETIRED_MAX + 2))?
    {
        let (path, now_ms) = (format!("oidc/key/{name}"), ctx.now_ms());
        let signing = HeldSecret::of(StolenKind::OidcKeys, &path, [&key.current.id, &key.next.id]);
        found.push(signing.ended_by(format!("{path}/rotate"), json!({ "verification_ttl": 0 })));
        let retired = key.verifying(now_ms).skip(2).map(|version| &version.id);
        found.push(HeldSecret::of(StolenKind::OidcKeys, path, retired).note(
            "a retired version still verifies tokens; move its roles to a new key, and delete it",
        ));
    }
    Ok(found)
};
