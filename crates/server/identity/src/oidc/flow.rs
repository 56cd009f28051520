//! The provider's protocol: OpenID Connect with authorization codes and PKCE.
//!
//! Access tokens are signed and not stored. They only open `userinfo`, which checks the client and the entity again.

use super::keys::{NAME, NamedKey, load_or_default, public_keys, sign_token, verify_token};
use super::provider::{Client, Provider, Scope, client, client_name, random_text};
use super::tokens::{ID_TOKEN, algorithms, caller, check_published, claims};
use super::{settings, template};
use crate::input::text;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast_barrier::{HmacPurpose, Name, ScanGuard, Stored};
use holdfast_contract::fields::{self, duration, secret};
use holdfast_contract::{
    Call, Field, Guard, Identity, Object, Refusal, Reply, Route, SysContext, SysMethod,
};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// How long a code is valid, in milliseconds.
const CODE_MS: u64 = 5 * 60 * 1000;
/// Maximum number of unused authorization codes per OIDC client and user. A further code
/// invalidates the oldest.
const CODES_MAX: usize = 8;
/// Maximum size of a parameter of an OIDC authorization request in bytes.
const PARAMETER_BYTES_MAX: usize = 2048;
/// Most codes deleted with their client in one transaction.
const DELETED_AT_ONCE: usize = 1000;
/// The `typ` of access tokens (RFC 9068).
const ACCESS_TOKEN: &str = "at+jwt";

const AUTHORIZATION: Field =
    secret("authorization", "The credentials of the client.").in_authorization();

const REQUEST: &[Field] = &[
    NAME,
    fields::text("response_type", "Must be `code`."),
    fields::text("client_id", "The client's ID."),
    fields::text("redirect_uri", "The client's redirect URI."),
    fields::text("scope", "Requested scopes, separated by spaces; must contain `openid`."),
    fields::text("state", "Opaque value that is returned unchanged."),
    fields::text("nonce", "Becomes a claim of the ID token."),
    duration(
        "max_age",
        "Maximum age of the caller's token, unless 0. The ID token gets its creation time as `auth_time`.",
    ),
    // With the method `plain` it is the verifier itself.
    secret("code_challenge", "The PKCE challenge."),
    fields::text("code_challenge_method", "`S256`, or `plain` (default)."),
];

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "oidc/provider/{name}/authorize",
        "Authorization endpoint: issues an authorization code for the caller.",
        REQUEST,
        &[SysMethod::generate(authorize), SysMethod::write(authorize)],
    ),
    Route::new(
        "oidc/provider/{name}/client",
        "For the login page: returns the client of a redirect URI, and whether the caller has a valid token.",
        &[
            NAME,
            fields::text("client_id", "The client's ID."),
            fields::text("redirect_uri", "The client's redirect URI."),
        ],
        &[SysMethod::read(check_client)],
    )
    .guard(Guard::OptionalToken),
    Route::new(
        "oidc/provider/{name}/token",
        "Token endpoint: exchanges an authorization code for an ID token and an access token.",
        &[
            NAME,
            AUTHORIZATION,
            fields::text("grant_type", "Must be `authorization_code`."),
            secret("code", "The authorization code."),
            fields::text("redirect_uri", "As in the authorization request."),
            fields::text("client_id", "The client's ID."),
            secret("client_secret", "The client's secret."),
            secret("code_verifier", "The PKCE verifier."),
        ],
        &[SysMethod::write(exchange)],
    )
    .guard(Guard::Open),
    Route::new(
        "oidc/provider/{name}/userinfo",
        "UserInfo endpoint: returns the claims about the user of an access token.",
        &[NAME, AUTHORIZATION],
        &[SysMethod::read(user_info), SysMethod::query(user_info)],
    )
    .guard(Guard::Open),
    Route::new(
        "oidc/provider/{name}/.well-known/openid-configuration",
        "The provider's OIDC discovery document.",
        &[NAME],
        &[SysMethod::read(describe)],
    )
    .guard(Guard::Open),
    Route::new(
        "oidc/provider/{name}/.well-known/keys",
        "The public keys (JWKS) that verify the provider's tokens.",
        &[NAME],
        &[SysMethod::read(keys)],
    )
    .guard(Guard::Open),
];

/// The codes of a client for one user.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Codes(Vec<Code>);

impl Stored for Codes {
    const VERSION: u8 = 1;
}

#[derive(Clone, Serialize, Deserialize)]
struct Code {
    /// Keyed hash of the code.
    hash: [u8; 32],
    provider: String,
    redirect_uri: String,
    nonce: String,
    scopes: Vec<String>,
    /// The PKCE challenge, and whether it is a hash.
    challenge: Option<(String, bool)>,
    expires_ms: u64,
}

/// An error in the form of RFC 6749.
struct Failure {
    status: u16,
    error: &'static str,
    description: &'static str,
}

const fn failure(error: &'static str, description: &'static str) -> Failure {
    Failure { status: 400, error, description }
}

impl Failure {
    /// An error is a response, so that a code stays used after a wrong attempt.
    fn reply(&self) -> Reply {
        let body = json!({ "error": self.error, "error_description": self.description });
        let mut reply = Reply::bare(body);
        reply.status = Some(self.status);
        if self.status == 401 {
            let scheme = if self.error == "invalid_client" {
                "Basic realm=\"oidc\"".to_owned()
            } else {
                format!("Bearer error=\"{}\"", self.error)
            };
            reply.headers.push(("www-authenticate".into(), scheme));
        }
        reply
    }
}

fn provider(ctx: &mut SysContext<'_>, call: &Call) -> Result<Arc<Provider>, Refusal> {
    check_published(ctx)?;
    settings::load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)
}

fn codes_name(ctx: &mut SysContext<'_>, client_id: &str) -> Name {
    settings::names(ctx, "code").with(client_id)
}

/// Deletes codes of a deleted client. Any that remain are useless.
pub(crate) fn delete_codes(ctx: &mut SysContext<'_>, client_id: &str) -> Result<(), Refusal> {
    let name = codes_name(ctx, client_id);
    ctx.txn.delete_below(
        &name,
        DELETED_AT_ONCE,
        ScanGuard::Tolerated("a code is useless without its client"),
    )?;
    Ok(())
}

fn authorize(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let state = text(call, "state").unwrap_or_default();
    Ok(new_code(ctx, call)?.with("state", state))
}

fn new_code(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let provider = match provider(ctx, call) {
        Err(Refusal::NotFound) => {
            return Ok(failure("invalid_request", "provider not found").reply());
        }
        found => found?,
    };
    let id = text(call, "client_id").unwrap_or_default();
    let client = client(ctx, id)?.filter(|client| provider.allows(&client.id));
    let Some(client) = client else {
        return Ok(failure("invalid_client_id", "the client is unknown to this provider").reply());
    };
    let mut code = match requested(call, &client, &provider) {
        Ok(code) => code,
        Err(failure) => return Ok(failure.reply()),
    };
    let Some(identity) = caller(ctx) else {
        return Ok(failure("access_denied", "the token belongs to no entity").reply());
    };
    if !client.admits(ctx, identity)? {
        return Ok(failure("access_denied", "the client is not assigned to the user").reply());
    }
    let mut given = format!("{}.{}", identity.id, random_text(ctx, 43));
    if let Some(max_age) = call.fields.duration("max_age") {
        let token = ctx.caller.ok_or(Refusal::Denied)?.token.expose(ctx.txn);
        let record = holdfast_access::tokens::find(ctx, token)?.ok_or(Refusal::Denied)?;
        let age_ms = ctx.now_ms().saturating_sub(record.created_ms);
        if !max_age.is_zero() && u128::from(age_ms) > max_age.as_millis() {
            let text = "the login is older than max_age: log in again";
            return Ok(failure("max_age_violation", text).reply());
        }
        // The code's hash authenticates this third part, which becomes `auth_time`.
        given = format!("{given}.{}", ctx.txn.date(record.created_ms).unix_s());
    }
    code.hash = ctx.txn.hmac(HmacPurpose::OIDC_PROVIDER_CODE, &[given.as_bytes()]);
    code.expires_ms = ctx.now_ms().saturating_add(CODE_MS);
    let name = codes_name(ctx, &client.id).with(identity.id.clone());
    let known = ctx.txn.load::<Codes>(&name)?;
    let mut codes = known.map_or_else(Codes::default, |known| (*known).clone());
    let now_ms = ctx.now_ms();
    codes.0.retain(|code| code.expires_ms > now_ms);
    if codes.0.len() >= CODES_MAX {
        codes.0.remove(0);
    }
    codes.0.push(code);
    ctx.txn.store(&name, &codes)?;
    Ok(Reply::bare(json!({ "code": given })))
}

/// The page on which users continue must not send anybody to an address that is not the client's, not even with an error.
fn check_client(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let provider = provider(ctx, call)?;
    let id = text(call, "client_id").unwrap_or_default();
    let client = client(ctx, id)?.filter(|client| provider.allows(&client.id));
    let Some(client) = client else {
        let text = "is unknown to this provider";
        return Err(Refusal::field("client_id", text));
    };
    let redirect_uri = text(call, "redirect_uri").unwrap_or_default();
    if !client.redirects_to(redirect_uri) {
        let text = "is not allowed for the client";
        return Err(Refusal::field("redirect_uri", text));
    }
    let name = client_name(ctx, id)?;
    Ok(Reply::json(json!({ "name": name, "authenticated": ctx.caller.is_some() })))
}

/// Checks an authorization request. The result has no hash and expiry yet.
fn requested(call: &Call, client: &Client, provider: &Provider) -> Result<Code, Failure> {
    let invalid = |description| failure("invalid_request", description);
    let given = |name| text(call, name).unwrap_or_default();
    let names = ["redirect_uri", "scope", "state", "nonce", "code_challenge"];
    if names.iter().any(|name| given(name).len() > PARAMETER_BYTES_MAX) {
        return Err(invalid("a parameter is too long"));
    }
    let redirect_uri = given("redirect_uri");
    if !client.redirects_to(redirect_uri) {
        return Err(failure("invalid_redirect_uri", "redirect_uri is not allowed for the client"));
    }
    if given("response_type") != "code" {
        let text = "response_type must be code";
        return Err(failure("unsupported_response_type", text));
    }
    let scopes: BTreeSet<&str> = given("scope").split(' ').collect();
    if !scopes.contains("openid") {
        return Err(invalid("scope must contain openid"));
    }
    let challenge = match (given("code_challenge"), given("code_challenge_method")) {
        ("", _) if client.is_public() => {
            return Err(invalid("public clients must use PKCE"));
        }
        ("", _) => None,
        (challenge, _) if !(43..=128).contains(&challenge.len()) => {
            return Err(invalid("invalid code_challenge: it must have 43 to 128 characters"));
        }
        (challenge, "S256") => Some((challenge.to_owned(), true)),
        (challenge, "" | "plain") => Some((challenge.to_owned(), false)),
        _ => return Err(invalid("code_challenge_method must be S256 or plain")),
    };
    let supported = |scope: &&str| provider.scopes.iter().any(|own| own == scope);
    let scopes = scopes.into_iter().filter(supported);
    Ok(Code {
        hash: [0; 32],
        provider: call.param("name").to_owned(),
        redirect_uri: redirect_uri.to_owned(),
        nonce: given("nonce").to_owned(),
        scopes: scopes.map(str::to_owned).collect(),
        challenge,
        expires_ms: 0,
    })
}

/// The id and secret with which a client authenticates: from the header, or else from the body.
fn credentials(call: &Call) -> Option<(String, String)> {
    let header = text(call, "authorization").and_then(|header| header.split_once(' '));
    // A client that also sends its own token has that in the header.
    let Some((_, encoded)) = header.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))
    else {
        let secret = text(call, "client_secret").unwrap_or_default();
        return Some((text(call, "client_id")?.to_owned(), secret.to_owned()));
    };
    let pair = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (id, secret) = pair.split_once(':')?;
    // RFC 6749 encodes both like the values of a form.
    let decode = |text: &str| {
        let text = text.replace('+', " ");
        let decoded = percent_decode_str(&text).decode_utf8().ok()?;
        Some(decoded.into_owned())
    };
    Some((decode(id)?, decode(secret)?))
}

fn authenticate(
    ctx: &mut SysContext<'_>,
    call: &Call,
    provider: &Provider,
) -> Result<Option<Arc<Client>>, Refusal> {
    let Some((id, secret)) = credentials(call) else {
        return Ok(None);
    };
    let found = client(ctx, &id)?.filter(|client| provider.allows(&client.id));
    Ok(found.filter(|client| bool::from(client.secret.as_bytes().ct_eq(secret.as_bytes()))))
}

fn exchange(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let provider = provider(ctx, call)?;
    let header = text(call, "authorization").filter(|header| !header.starts_with("Bearer "));
    if header.is_none() && text(call, "client_id").is_none() {
        return Ok(failure("invalid_request", "client_id parameter is required").reply());
    }
    let Some(client) = authenticate(ctx, call, &provider)? else {
        let failure = Failure {
            status: 401,
            ..failure("invalid_client", "the client's credentials are wrong")
        };
        return Ok(failure.reply());
    };
    if text(call, "grant_type") != Some("authorization_code") {
        let text = "grant_type must be authorization_code";
        return Ok(failure("unsupported_grant_type", text).reply());
    }
    let refused = || failure("invalid_grant", "the code is wrong, expired or already used").reply();
    let given = text(call, "code").unwrap_or_default();
    let Some(code) = take_code(ctx, &client, given)? else {
        return Ok(refused());
    };
    let verifier = text(call, "code_verifier").unwrap_or_default();
    let fits = code.expires_ms > ctx.now_ms()
        && code.provider == call.param("name")
        && text(call, "redirect_uri") == Some(&code.redirect_uri)
        && verifies(code.challenge.as_ref(), verifier);
    let entity = given.split_once('.').map_or("", |(entity, _)| entity);
    let identity = match identity(ctx, &client, entity)? {
        Some(identity) if fits => identity,
        _ => return Ok(refused()),
    };
    let key = load_or_default(ctx, &client.key)?;
    let Some(key) = key.filter(|key| key.allows(&client.id)) else {
        let text = "the client's key does not allow its client_id";
        return Ok(failure("unauthorized_client", text).reply());
    };
    let issuer = provider.issuer_url(ctx, call.param("name"))?;
    issue(ctx, (&client, &key), (&code, given), &identity, &issuer)
}

/// Finds a code and makes it invalid.
fn take_code(
    ctx: &mut SysContext<'_>,
    client: &Client,
    given: &str,
) -> Result<Option<Code>, Refusal> {
    let Some((entity, _)) = given.split_once('.') else {
        return Ok(None);
    };
    let name = codes_name(ctx, &client.id).with(entity);
    let Some(known) = ctx.txn.load::<Codes>(&name)? else {
        return Ok(None);
    };
    let hash = ctx.txn.hmac(HmacPurpose::OIDC_PROVIDER_CODE, &[given.as_bytes()]);
    let same = |code: &Code| bool::from(code.hash.ct_eq(&hash));
    let Some(at) = known.0.iter().position(same) else {
        return Ok(None);
    };
    let mut codes = (*known).clone();
    let code = codes.0.remove(at);
    if codes.0.is_empty() {
        ctx.txn.delete(&name)?;
    } else {
        ctx.txn.store(&name, &codes)?;
    }
    Ok(Some(code))
}

fn verifies(challenge: Option<&(String, bool)>, verifier: &str) -> bool {
    match challenge {
        None => verifier.is_empty(),
        Some((challenge, true)) => {
            let hash = digest(&SHA256, verifier.as_bytes());
            URL_SAFE_NO_PAD.encode(hash.as_ref()).as_bytes().ct_eq(challenge.as_bytes()).into()
        }
        Some((challenge, false)) => verifier.as_bytes().ct_eq(challenge.as_bytes()).into(),
    }
}

/// An entity that may use the client.
fn identity(
    ctx: &mut SysContext<'_>,
    client: &Client,
    entity: &str,
) -> Result<Option<Arc<Identity>>, Refusal> {
    let found = match crate::load(ctx.txn, ctx.namespace, entity) {
        Err(Refusal::Denied) => None,
        found => found?,
    };
    match found {
        Some(identity) if client.admits(ctx, &identity)? => Ok(Some(identity)),
        _ => Ok(None),
    }
}

/// Creates the ID token and the access token.
fn issue(
    ctx: &mut SysContext<'_>,
    (client, key): (&Client, &NamedKey),
    (code, given): (&Code, &str),
    identity: &Identity,
    issuer: &str,
) -> Result<Reply, Refusal> {
    let mut access = claims(ctx, identity, issuer, (issuer, client.access_token_ttl_s))?;
    access.insert("client_id".to_owned(), client.id.as_str().into());
    access.insert("scope".to_owned(), code.scopes.join(" ").into());
    access.insert("jti".to_owned(), random_text(ctx, 22).into());
    let access = sign_token(ctx, &client.key, ACCESS_TOKEN, &access)?;

    let mut id = claims(ctx, identity, issuer, (&client.id, client.id_token_ttl_s))?;
    id.extend(of_scopes(ctx, &code.scopes, identity)?);
    id.insert("at_hash".to_owned(), key.half_hash(&access).into());
    id.insert("c_hash".to_owned(), key.half_hash(given).into());
    if let Some(Ok(auth_time)) = given.split('.').nth(2).map(str::parse::<u64>) {
        id.insert("auth_time".to_owned(), auth_time.into());
    }
    if !code.nonce.is_empty() {
        id.insert("nonce".to_owned(), code.nonce.as_str().into());
    }
    let id = sign_token(ctx, &client.key, ID_TOKEN, &id)?;
    Ok(Reply::bare(json!({
        "access_token": access,
        "token_type": "Bearer",
        "expires_in": client.access_token_ttl_s,
        "id_token": id,
    })))
}

/// The claims of some scopes.
fn of_scopes(
    ctx: &mut SysContext<'_>,
    scopes: &[String],
    identity: &Identity,
) -> Result<Object, Refusal> {
    let now_s = ctx.txn.checked_date(ctx.stamp_ms())?.unix_s();
    let mut claims = Object::new();
    let mut left = template::CLAIMS_BYTES_MAX;
    for name in scopes {
        if let Some(scope) = settings::load::<Scope>(ctx, name)? {
            claims.extend(template::render(&scope.template, identity, now_s, &mut left)?);
        }
    }
    Ok(claims)
}

fn user_info(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let provider = provider(ctx, call)?;
    let header = text(call, "authorization").and_then(|header| header.split_once(' '));
    let token = header.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let token = token.map_or("", |(_, token)| token.trim());
    let issuer = provider.issuer_url(ctx, call.param("name"))?;
    // The client is named by the token, and its key must have signed the token.
    let client = client(ctx, &client_of(token).unwrap_or_default())?;
    let client = client.filter(|client| provider.allows(&client.id));
    let claims = match &client {
        Some(client) => verify_token(ctx, std::slice::from_ref(&client.key), ACCESS_TOKEN, token)?,
        None => None,
    };
    let claims = claims.unwrap_or_default();
    let claim = |name| claims.get(name).and_then(Json::as_str).unwrap_or_default();
    let identity = match client.filter(|_| claim("aud") == issuer) {
        Some(client) => identity(ctx, &client, claim("sub"))?,
        None => None,
    };
    let Some(identity) = identity else {
        let failure = Failure {
            status: 401,
            ..failure("invalid_token", "the access token is invalid or expired")
        };
        return Ok(failure.reply());
    };
    let scopes: Vec<String> = claim("scope").split(' ').map(str::to_owned).collect();
    let mut answer = of_scopes(ctx, &scopes, &identity)?;
    answer.insert("sub".to_owned(), identity.id.as_str().into());
    Ok(Reply::bare(answer.into()))
}

/// The client that a token names. Nothing is verified yet.
fn client_of(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: Object = serde_json::from_slice(&claims).ok()?;
    Some(claims.get("client_id")?.as_str()?.to_owned())
}

/// The keys with which the provider's clients sign.
fn key_names(ctx: &mut SysContext<'_>, provider: &Provider) -> Result<Vec<String>, Refusal> {
    let mut keys = BTreeSet::new();
    for name in settings::all::<Client>(ctx)? {
        let client = settings::load::<Client>(ctx, &name)?;
        if let Some(client) = client.filter(|client| provider.allows(&client.id)) {
            keys.insert(client.key.clone());
        }
    }
    Ok(keys.into_iter().collect())
}

fn keys(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let provider = provider(ctx, call)?;
    let names = key_names(ctx, &provider)?;
    Ok(Reply::bare(public_keys(ctx, &names)?))
}

fn describe(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let provider = provider(ctx, call)?;
    let issuer = provider.issuer_url(ctx, call.param("name"))?;
    let scopes: Vec<&str> = provider.scopes.iter().map(String::as_str).chain(["openid"]).collect();
    // Browsers have no token for the API. This page of the web UI has the same path as in Vault.
    let page = issuer.replacen("/v1/", "/ui/vault/", 1);
    Ok(Reply::bare(json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/.well-known/keys"),
        "authorization_endpoint": format!("{page}/authorize"),
        "token_endpoint": format!("{issuer}/token"),
        "userinfo_endpoint": format!("{issuer}/userinfo"),
        "request_parameter_supported": false,
        "request_uri_parameter_supported": false,
        "id_token_signing_alg_values_supported": algorithms(),
        "response_types_supported": ["code"],
        "scopes_supported": scopes,
        "claims_supported": [],
        "subject_types_supported": ["public"],
        "grant_types_supported": ["authorization_code"],
        "code_challenge_methods_supported": ["plain", "S256"],
        "token_endpoint_auth_methods_supported": ["none", "client_secret_basic", "client_secret_post"],
    })))
}
