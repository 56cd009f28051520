//! Logins with a browser at an identity provider.
//!
//! ```text
//! client   POST oidc/auth_url                → the provider's login page, and a state
//! browser  logs in; the provider sends it back with the state and a code
//! client   GET oidc/callback?state=…&code=…  → token                     callback_mode client
//! browser  GET oidc/callback?state=…&code=…  → page; the client polls    callback_mode direct
//! client   POST oidc/poll                    → token                     callback_modes direct and device
//! ```
//! The state contains the login's data, authenticated by a key that all nodes have. So starting a login stores nothing, however
//! often strangers do it, and any node can continue it. Nonce and PKCE verifier are derived from it. Invariants:
//! - a state is valid for ten minutes on its mount;
//! - the transaction that issues a token also creates a record for the state, so each state works once.

use super::claims::{self, Reason, check_bounds, check_times};
use super::config::Config;
use super::lookups::{Discover, Exchange, StartDevice};
use super::role::{self, Mode, Role};
use super::{ROLE, admit, now_s, refused, role_name, workspace};
use crate::requests::log_refused;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_connectors::jwt::Claims;
use holdfast_connectors::oidc::{Grant, Granted, Provider};
use holdfast_contract::fields::{self, flag, inert, text};
use holdfast_contract::{
    Call, Context, Field, FieldKind, Guard, Job, JobFn, Method, MountHmac, MountName, Refusal,
    Reply, Route, ScanGuard, Stored,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use std::time::Duration;
use subtle::ConstantTimeEq;
use url::{Url, form_urlencoded};
use zeroize::Zeroizing;

/// Validity of a state in milliseconds.
const STATE_MS: u64 = 10 * 60 * 1000;
/// Maximum size of the `state` of an OIDC login in bytes. In the device flow, the state contains
/// the device code.
const STATE_BYTES_MAX: usize = 4096;
/// Maximum size of the redirect URI or client nonce of an OIDC login in bytes.
const INPUT_BYTES_MAX: usize = 1024;
/// Default time between polls in seconds.
const POLL_S: u64 = 5;
/// Maximum number of records that one run of the job deletes.
const DELETED_AT_ONCE: usize = 1000;

const STATE: Field = fields::secret("state", "The OAuth state of the login.");
const CLIENT_NONCE: Field = fields::secret(
    "client_nonce",
    "A nonce that the client chooses. Later requests of the login must repeat it.",
);

static CALLBACK: [Field; 8] = [
    STATE,
    fields::secret("code", "The authorization code."),
    CLIENT_NONCE,
    text("error", "The provider's error code."),
    inert("error_description", FieldKind::Text, "Anyone can send it, so it is not shown."),
    inert("error_uri", FieldKind::Text, "Anyone can send it, so it is not shown."),
    fields::refused("id_token", FieldKind::Text, "Only the authorization code flow is supported."),
    flag("confirm", "The user confirms the login."),
];

/// Only a caller that knows the secret of a login gets these errors.
const PENDING: &[&str] = &["authorization_pending", "slow_down"];

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "oidc/auth_url",
        "Starts an OIDC login.",
        &[
            ROLE,
            text(
                "redirect_uri",
                "The URI to which the provider redirects the browser after the login.",
            ),
            CLIENT_NONCE,
        ],
        &[Method::query(auth_url)],
    )
    .guard(Guard::Open),
    Route::new(
        "oidc/callback",
        "Continues an OIDC login after the provider's redirect.",
        &CALLBACK,
        &[Method::generate(callback), Method::write(callback)],
    )
    .guard(Guard::Open)
    .pending_errors(PENDING),
    Route::new(
        "oidc/poll",
        "Asks whether the user has logged in.",
        &[STATE, CLIENT_NONCE],
        &[Method::generate(poll), Method::write(poll)],
    )
    .guard(Guard::Open)
    .pending_errors(PENDING),
];

/// Deletes records of states that have expired.
pub(super) static JOBS: &[Job] = &[Job {
    name: "expired-states",
    every: Duration::from_secs(3600),
    run: JobFn::Confined(forget_expired),
}];

/// A login that someone has started.
#[derive(Serialize, Deserialize)]
struct Attempt {
    id: [u8; 16],
    started_ms: u64,
    role: String,
    redirect_uri: String,
    /// Identifies the client nonce; empty if there is none.
    client: Vec<u8>,
    /// The address that started the login, to show it to the user.
    address: Option<IpAddr>,
    device_code: String,
}

/// A state that was used.
#[derive(Serialize, Deserialize)]
struct Used {
    /// The user's claims as JSON until the client fetches its token, then empty.
    claims: String,
}

impl Stored for Used {
    const VERSION: u8 = 1;
}

/// A keyed hash that only this mount can compute.
fn keyed(ctx: &Context<'_>, purpose: &[u8; 8], text: &[u8]) -> [u8; 32] {
    ctx.txn.hmac(MountHmac::OidcLogin(*purpose), &[text])
}

impl Attempt {
    fn encoded(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("plain data can be encoded")
    }

    fn state(&self, ctx: &Context<'_>) -> String {
        let mut bytes = self.encoded();
        let mac = keyed(ctx, b"state   ", &bytes);
        bytes.extend_from_slice(&mac);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// The login of a state in the request, if it is valid and unused, or used only by the browser.
    fn of(ctx: &mut Context<'_>, call: &Call) -> Result<(Self, Option<String>), Refusal> {
        let invalid = || Refusal::Invalid("Expired or missing OAuth state.".to_owned());
        let state = call.fields.text("state").unwrap_or_default();
        let bytes = URL_SAFE_NO_PAD.decode(state).ok();
        let bytes = bytes.filter(|bytes| bytes.len() <= STATE_BYTES_MAX).ok_or_else(invalid)?;
        let (data, mac) = bytes.split_last_chunk::<32>().ok_or_else(invalid)?;
        if !bool::from(keyed(ctx, b"state   ", data).ct_eq(mac)) {
            return Err(invalid());
        }
        let attempt: Self = postcard::from_bytes(data).map_err(|_| invalid())?;
        let name = attempt.record(ctx);
        let used = ctx.txn.load::<Used>(&name)?.map(|used| used.claims.clone());
        let expired = attempt.started_ms.saturating_add(STATE_MS) <= ctx.now_ms();
        if expired || used.as_deref() == Some("") {
            return Err(invalid());
        }
        Ok((attempt, used))
    }

    /// Where the record of the state is. Records are grouped by time, so that expired ones are deleted unread.
    fn record(&self, ctx: &Context<'_>) -> MountName {
        let id = u128::from_be_bytes(self.id);
        let period = self.started_ms / STATE_MS;
        let names = [format!("{period}"), format!("{id:032x}")];
        ctx.root().with("state").with_all(names.iter().map(String::as_str))
    }

    fn secret(&self, ctx: &Context<'_>, purpose: &[u8; 8]) -> String {
        URL_SAFE_NO_PAD.encode(keyed(ctx, purpose, &self.encoded()))
    }

    fn nonce(&self, ctx: &Context<'_>) -> String {
        self.secret(ctx, b"nonce   ")
    }

    fn verifier(&self, ctx: &Context<'_>) -> String {
        self.secret(ctx, b"verifier")
    }

    /// Checks that the request comes from the client that started the login.
    fn check_client(&self, ctx: &Context<'_>, call: &Call) -> Result<(), Refusal> {
        if bool::from(self.client.ct_eq(&client_of(ctx, call))) {
            return Ok(());
        }
        Err(Refusal::Invalid("invalid client_nonce".to_owned()))
    }
}

fn client_of(ctx: &Context<'_>, call: &Call) -> Vec<u8> {
    match call.fields.text("client_nonce").unwrap_or_default() {
        "" => Vec::new(),
        nonce => keyed(ctx, b"client  ", nonce.as_bytes())[..16].to_vec(),
    }
}

fn auth_url(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let config = Config::load(ctx)?;
    let name = role_name(call, &config)?;
    let input = |name: &str| match call.fields.text(name).unwrap_or_default() {
        text if text.len() > INPUT_BYTES_MAX => {
            let what = format!("is longer than {INPUT_BYTES_MAX} bytes");
            Err(Refusal::field(name, &what))
        }
        text => Ok(text.to_owned()),
    };
    input("client_nonce")?;
    let provider = config.provider()?;
    let metadata = ctx.lookup(&Discover(provider.clone()))?;
    let mut attempt = Attempt {
        id: [0; 16],
        started_ms: ctx.now_ms(),
        role: name,
        redirect_uri: input("redirect_uri")?,
        client: client_of(ctx, call),
        address: ctx.client.ip(),
        device_code: String::new(),
    };
    ctx.txn.fill_random(&mut attempt.id);
    let role = role::ROLES.load(ctx, &attempt.role)?.filter(|role| {
        role.oidc && (role.mode == Mode::Device || allows_redirect(role, &attempt.redirect_uri))
    });
    let Some(role) = role else {
        // Vault's clients expect this answer. It does not reveal whether the role exists.
        log_refused(ctx, "no role of type oidc with this name allows the redirect_uri");
        return Ok(Reply::json(json!({ "auth_url": "" })));
    };
    let mut scopes = vec!["openid"];
    scopes.extend(role.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid"));
    let scopes = scopes.join(" ");
    if role.mode == Mode::Device {
        return start_device(ctx, attempt, &role, provider, scopes);
    }
    if role.mode == Mode::Direct && attempt.client.is_empty() {
        // The browser and the provider see the state, so it must not suffice to fetch the token.
        let what = "is required in the callback mode direct";
        return Err(Refusal::field("client_nonce", what));
    }
    let state = attempt.state(ctx);
    let endpoint = &metadata.authorization_endpoint;
    let url = login_page(ctx, &attempt, &config, &role, endpoint, &scopes);
    let mut data = json!({ "auth_url": url });
    if role.mode == Mode::Direct {
        data["state"] = Json::from(state);
        data["poll_interval"] = Json::from(poll_interval(&role, None));
    }
    Ok(Reply::json(data))
}

fn login_page(
    ctx: &Context<'_>,
    attempt: &Attempt,
    config: &Config,
    role: &Role,
    endpoint: &str,
    scopes: &str,
) -> String {
    let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(attempt.verifier(ctx)));
    let mut query = form_urlencoded::Serializer::new(String::new());
    query
        .append_pair("client_id", &config.client_id)
        .append_pair("code_challenge", &challenge)
        .append_pair("code_challenge_method", "S256")
        .append_pair("nonce", &attempt.nonce(ctx))
        .append_pair("redirect_uri", &attempt.redirect_uri)
        .append_pair("response_type", "code")
        .append_pair("scope", scopes)
        .append_pair("state", &attempt.state(ctx));
    if config.form_post {
        query.append_pair("response_mode", "form_post");
    }
    if role.max_age_s > 0 {
        query.append_pair("max_age", &role.max_age_s.to_string());
    }
    let separator = if endpoint.contains('?') { '&' } else { '?' };
    format!("{endpoint}{separator}{}", query.finish())
}

fn start_device(
    ctx: &mut Context<'_>,
    mut attempt: Attempt,
    role: &Role,
    provider: Provider,
    scopes: String,
) -> Result<Reply, Refusal> {
    let device = ctx.lookup(&StartDevice(provider, scopes))?;
    let Some(device) = &*device else {
        let text = "the identity provider does not support logins by device";
        return Err(Refusal::Invalid(text.to_owned()));
    };
    attempt.device_code.clone_from(&device.device_code);
    let page = device.verification_uri_complete.as_ref();
    Ok(Reply::json(json!({
        "auth_url": page.unwrap_or(&device.verification_uri),
        "user_code": device.user_code,
        "state": attempt.state(ctx),
        "poll_interval": poll_interval(role, device.interval),
    })))
}

fn poll_interval(role: &Role, provider: Option<u64>) -> u64 {
    match role.poll_interval_s {
        0 => provider.unwrap_or(POLL_S),
        seconds => seconds,
    }
}

/// Whether the provider may send users to this address. Commands choose a free port on the loopback interface.
fn allows_redirect(role: &Role, given: &str) -> bool {
    let without_port = |text: &str| {
        let mut url = Url::parse(text).ok()?;
        let local = matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
        (local && url.scheme() == "http" && url.set_port(None).is_ok()).then_some(url)
    };
    let same = |allowed: &String| {
        allowed == given
            || without_port(given).is_some_and(|given| without_port(allowed) == Some(given))
    };
    role.redirect_uris.iter().any(same)
}

fn callback(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (attempt, used) = Attempt::of(ctx, call)?;
    let role = role::ROLES
        .load(ctx, &attempt.role)?
        .filter(|role| role.oidc)
        .ok_or_else(|| refused(ctx, "the role no longer exists"))?;
    let direct = role.mode == Mode::Direct;
    if !direct {
        attempt.check_client(ctx, call)?;
    }
    let code = call
        .fields
        .text("code")
        .filter(|code| !code.is_empty())
        .ok_or_else(|| Refusal::Invalid(provider_error(call)))?;
    if direct && used.is_some() {
        return Ok(page("You are logged in. You can close this window.", ""));
    }
    if direct && !role.unconfirmed && call.fields.boolean("confirm") != Some(true) {
        return Ok(confirmation(&attempt, call, code));
    }
    let grant = Grant::Code {
        code: Zeroizing::new(code.to_owned()),
        redirect_uri: attempt.redirect_uri.clone(),
        verifier: attempt.verifier(ctx),
    };
    let config = Config::load(ctx)?;
    let granted = ctx.lookup(&Exchange(config.provider()?, grant))?;
    let nonce = attempt.nonce(ctx);
    let claims = accepted(ctx, &granted, &config, &role, Some(&nonce))?;
    if direct {
        let claims = Json::Object(claims).to_string();
        ctx.txn.store(&attempt.record(ctx), &Used { claims })?;
        return Ok(page("You are logged in. You can close this window.", ""));
    }
    finish(ctx, &attempt, &role, &claims)
}

/// The provider's error, if it is one of those in RFC 6749 and OpenID Connect.
fn provider_error(call: &Call) -> String {
    const KNOWN: [&str; 10] = [
        "access_denied",
        "consent_required",
        "interaction_required",
        "invalid_request",
        "invalid_scope",
        "login_required",
        "server_error",
        "temporarily_unavailable",
        "unauthorized_client",
        "unsupported_response_type",
    ];
    let given = call.fields.text("error");
    match KNOWN.iter().find(|known| given == Some(known)) {
        Some(known) => format!("the identity provider refused the login: {known}"),
        None => "No code received.".to_owned(),
    }
}

fn poll(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (attempt, used) = Attempt::of(ctx, call)?;
    attempt.check_client(ctx, call)?;
    let role = role::ROLES
        .load(ctx, &attempt.role)?
        .filter(|role| role.oidc)
        .ok_or_else(|| refused(ctx, "the role no longer exists"))?;
    let claims = if attempt.device_code.is_empty() {
        let claims = used.ok_or_else(|| Refusal::Invalid("authorization_pending".to_owned()))?;
        serde_json::from_str(&claims).map_err(|_| Refusal::Internal("stored claims"))?
    } else {
        let config = Config::load(ctx)?;
        let grant = Grant::Device(attempt.device_code.clone());
        let granted = ctx.lookup(&Exchange(config.provider()?, grant))?;
        accepted(ctx, &granted, &config, &role, None)?
    };
    finish(ctx, &attempt, &role, &claims)
}

/// All claims about the user, if the provider's answer is valid for the role.
fn accepted(
    ctx: &mut Context<'_>,
    granted: &Granted,
    config: &Config,
    role: &Role,
    nonce: Option<&str>,
) -> Result<Claims, Refusal> {
    let (claims, more, access_token) = match granted {
        Granted::Pending(text) => return Err(Refusal::Invalid((*text).to_owned())),
        Granted::Refused => return Err(refused(ctx, "the provider did not accept the code")),
        Granted::InvalidClient => {
            let why = "the identity provider does not accept this mount as a client; check \
                       oidc_client_id and oidc_client_secret, and the flows that the client may use";
            log_refused(ctx, why);
            return Err(Refusal::Invalid(why.to_owned()));
        }
        Granted::User { claims, more, access_token } => (claims, more, access_token),
    };
    let mut all = more.clone();
    all.extend(claims.clone());
    check(claims, config, role, nonce, now_s(ctx)?)
        .and_then(|()| check_bounds(&all, role))
        .map_err(|why| refused(ctx, &why))?;
    let ca_pem = &config.discovery_ca_pem;
    config.provider.add_groups(ctx, &mut all, role, access_token, ca_pem)?;
    workspace::add_claims(ctx, config, role, &mut all)?;
    Ok(all)
}

/// Checks an ID token as OpenID Connect demands.
fn check(
    claims: &Claims,
    config: &Config,
    role: &Role,
    nonce: Option<&str>,
    now_s: i64,
) -> Result<(), Reason> {
    let client_id = &config.client_id;
    check_times(claims, role, now_s)?;
    let why = if claims::text(claims, "iss") != Some(config.issuer()) {
        "the ID token has another issuer"
    } else if !claims::is_meant_for(claims, std::slice::from_ref(client_id))
        || claims.get("azp").is_some_and(|party| party != client_id)
    {
        "the ID token is for another client"
    } else if nonce.is_some() && claims::text(claims, "nonce") != nonce {
        "the ID token is from another login"
    } else if !claims.contains_key("exp") {
        "the ID token does not expire"
    } else {
        return Ok(());
    };
    Err(why.to_owned())
}

/// Issues the token and marks the state as used, in one transaction.
fn finish(
    ctx: &mut Context<'_>,
    attempt: &Attempt,
    role: &Role,
    claims: &Claims,
) -> Result<Reply, Refusal> {
    let config = Config::load(ctx)?;
    let reply = admit(ctx, &config, attempt.role.clone(), role, claims)?;
    let name = attempt.record(ctx);
    let claims = String::new();
    ctx.txn.store(&name, &Used { claims })?;
    Ok(reply)
}

/// Asks whether the user has started the login: whoever did gets the token. The link contains the code, which only this browser
/// has.
fn confirmation(attempt: &Attempt, call: &Call, code: &str) -> Reply {
    let state = call.fields.text("state").unwrap_or_default();
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs([("state", state), ("code", code), ("confirm", "true")]);
    let from = match attempt.address {
        Some(address) => format!(" at {address}"),
        None => String::new(),
    };
    // An encoded query contains no character with a meaning in HTML but `&`.
    let query = query.finish().replace('&', "&amp;");
    let text = format!(
        "A computer{from} wants to log in as you. Continue only if you have just started this login yourself."
    );
    page(&text, &format!("<p><a href=\"?{query}\">Log in</a></p>"))
}

/// A page for the user. The text must not contain anything from a request.
fn page(text: &str, more: &str) -> Reply {
    let html = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Login</title><p>{text}</p>{more}</html>"
    );
    let data = json!({ "text": html, "content_type": "text/html; charset=utf-8" });
    Reply { form: holdfast_contract::Form::Text, ..Reply::json(data) }
}

fn forget_expired(ctx: &mut Context<'_>) -> Result<Option<Duration>, Refusal> {
    let states = ctx.root().with("state");
    let current = ctx.now_ms() / STATE_MS;
    let mut left = DELETED_AT_ONCE;
    for period in ctx.txn.some_below(&states, DELETED_AT_ONCE, ScanGuard::Repeated)?.batch() {
        let expired = period.parse::<u64>().is_ok_and(|period| period + 1 < current);
        if expired && left > 0 {
            left -=
                ctx.txn.delete_below(&states.clone().with(&period), left, ScanGuard::Repeated)?;
        }
    }
    Ok((left == 0).then_some(Duration::from_secs(1)))
}
