//! Identity tokens: a caller gets a signed token that says who it is.

use super::keys::{NAME, NamedKey, load_or_default, public_keys, sign_token, verify_token};
use super::settings::{self, Setting};
use super::signature::Algorithm;
use super::template;
use crate::input::{namespace_text, quoted, text};
use holdfast_barrier::{Name, Stored};
use holdfast_contract::fields::{self, duration, secret};
use holdfast_contract::{
    Call, Field, Guard, Identity, Object, Refusal, Reply, Route, SysContext, SysMethod,
};
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

const DAY_S: u64 = 24 * 3600;
/// Maximum size of an OIDC issuer or of a role's client ID in bytes.
const TEXT_BYTES_MAX: usize = 512;
/// The `typ` of identity tokens.
pub(crate) const ID_TOKEN: &str = "JWT";
pub(crate) const NEW_ISSUER: &str = "All clients must now validate tokens against this issuer.";

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "oidc/config",
        "Settings of identity tokens.",
        &[fields::text(
            "issuer",
            "Scheme, host and port of the tokens' issuer: an address that leads to all nodes. By default those of the request that created the first client or role.",
        )],
        &[SysMethod::read(read_config), SysMethod::write(write_config)],
    ),
    settings::list_route::<Role>("oidc/role", "Lists the roles."),
    Route::new(
        "oidc/role/{name}",
        "A role: settings of identity tokens.",
        &[
            NAME,
            fields::text("key", "Name of the signing key."),
            TEMPLATE,
            fields::text("client_id", "The tokens' audience; random by default."),
            duration("ttl", "TTL of the tokens; 24 hours by default."),
        ],
        &[
            SysMethod::read(settings::read::<Role>),
            SysMethod::write(write_role),
            SysMethod::delete(settings::delete::<Role>),
        ],
    )
    .sys_requires_create(settings::exists::<Role>)
    .merges(),
    Route::new(
        "oidc/token/{name}",
        "Creates an identity token for the caller with the settings of a role.",
        &[NAME],
        &[SysMethod::generate(create)],
    ),
    Route::new(
        "oidc/introspect",
        "Checks whether an identity token is valid.",
        &[secret("token", "The token."), fields::text("client_id", "The expected audience.")],
        &[SysMethod::query(introspect)],
    ),
    Route::new(
        "oidc/.well-known/openid-configuration",
        "The OIDC discovery document for identity tokens.",
        &[],
        &[SysMethod::read(describe)],
    )
    .guard(Guard::Open),
    Route::new(
        "oidc/.well-known/keys",
        "The public keys (JWKS) that verify identity tokens.",
        &[],
        &[SysMethod::read(keys)],
    )
    .guard(Guard::Open),
];

/// The template of a role or scope.
pub(crate) const TEMPLATE: Field = fields::text(
    "template",
    "A JSON object with more claims, as text or base64. Parameters such as {{identity.entity.name}} are replaced.",
);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Config {
    issuer: String,
}

impl Stored for Config {
    const VERSION: u8 = 1;
}

/// The issuer's scheme, host and port while none are configured.
#[derive(Serialize, Deserialize)]
struct Address(String);

impl Stored for Address {
    const VERSION: u8 = 1;
}

/// Settings of identity tokens.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Role {
    pub(crate) key: String,
    template: String,
    client_id: String,
    pub(crate) ttl_s: u64,
}

impl Stored for Role {
    const VERSION: u8 = 1;
}

impl Setting for Role {
    const KIND: &'static str = "role";
    /// Maximum number of identity token roles per namespace.
    const COUNT_MAX: usize = 1000;

    fn show(&self, _: bool) -> Object {
        let mut data = Object::new();
        let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
        put("key", self.key.as_str().into());
        put("template", self.template.as_str().into());
        put("client_id", self.client_id.as_str().into());
        put("ttl", self.ttl_s.into());
        data
    }
}

fn config_name(ctx: &mut SysContext<'_>) -> Name {
    settings::names(ctx, "config")
}

fn read_config(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let name = config_name(ctx);
    let config = ctx.txn.load::<Config>(&name)?;
    let issuer = config.map(|config| config.issuer.clone());
    Ok(Reply::json(json!({
        // Vault's clients expect what was written.
        "issuer": issuer.unwrap_or_default(),
        "issuer_in_use": known_address(ctx)?,
    })))
}

fn write_config(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let Some(issuer) = issuer_field(call)? else {
        return Ok(Reply::none());
    };
    let reply = if issuer.is_empty() { Reply::none() } else { Reply::none().warn(NEW_ISSUER) };
    let address = address(ctx);
    set_issuer(ctx, issuer, address)?;
    Ok(reply)
}

/// Stores the configured issuer, and the address that applies while that is empty.
pub(super) fn set_issuer(
    ctx: &mut SysContext<'_>,
    issuer: String,
    address: String,
) -> Result<(), Refusal> {
    let name = config_name(ctx);
    ctx.txn.store(&name, &Config { issuer })?;
    let name = settings::names(ctx, "address");
    Ok(ctx.txn.store(&name, &Address(address))?)
}

/// The field `issuer`: a URL without a path.
pub(crate) fn issuer_field(call: &Call) -> Result<Option<String>, Refusal> {
    let Some(given) = call.fields.text("issuer") else {
        return Ok(None);
    };
    if given.is_empty() || is_origin(given) {
        return Ok(Some(given.to_owned()));
    }
    let text =
        "must be a URL with scheme, host and optional port, and without a path (invalid issuer)";
    Err(Refusal::field("issuer", text))
}

/// Whether a text is a URL without a path.
pub(crate) fn is_origin(text: &str) -> bool {
    let host = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    let valid = host.is_some_and(|host| !host.is_empty() && host.bytes().all(plain));
    valid && text.len() <= TEXT_BYTES_MAX
}

/// The issuer's scheme, host and port. Empty if no operator has configured any client or role yet.
pub(super) fn known_address(ctx: &mut SysContext<'_>) -> Result<String, Refusal> {
    let name = config_name(ctx);
    let config = ctx.txn.load::<Config>(&name)?;
    if let Some(config) = config.filter(|config| !config.issuer.is_empty()) {
        return Ok(config.issuer.clone());
    }
    let name = settings::names(ctx, "address");
    let address = ctx.txn.load::<Address>(&name)?;
    Ok(address.map_or_else(String::new, |address| address.0.clone()))
}

/// Scheme, host and port that a request was sent to.
fn address(ctx: &SysContext<'_>) -> String {
    let header = |name| ctx.client.headers.get(name)?.to_str().ok();
    let scheme = header("x-forwarded-proto").filter(|scheme| *scheme == "https");
    let host = header("host").unwrap_or("127.0.0.1:8200");
    let address = format!("{}://{host}", scheme.unwrap_or("http"));
    if is_origin(&address) { address } else { "http://127.0.0.1:8200".to_owned() }
}

/// Makes the address of an operator's request the default issuer, if there is none. So all nodes have the same one, and
/// clients cannot choose it. Returns a warning.
pub(crate) fn fix_address(ctx: &mut SysContext<'_>) -> Result<Option<String>, Refusal> {
    if !known_address(ctx)?.is_empty() {
        return Ok(None);
    }
    let address = address(ctx);
    let warning = format!(
        "Tokens are issued for {address} from now on. If this is the address of a single node, set one that leads to all nodes, such as a DNS name: `holdfast write identity/oidc/config issuer=https://holdfast.example.com`"
    );
    let name = settings::names(ctx, "address");
    ctx.txn.store(&name, &Address(address))?;
    Ok(Some(warning))
}

/// Refuses requests to a namespace in which no operator has configured a client or role. The open routes must not reveal that
/// it exists.
pub(crate) fn check_published(ctx: &mut SysContext<'_>) -> Result<(), Refusal> {
    if ctx.namespace != NamespaceId::ROOT && known_address(ctx)?.is_empty() {
        return Err(Refusal::NotFound);
    }
    Ok(())
}

/// The URL below which clients reach the identity routes.
pub(crate) fn base_url(ctx: &mut SysContext<'_>) -> Result<String, Refusal> {
    let known = known_address(ctx)?;
    let origin = Some(known).filter(|known| !known.is_empty()).unwrap_or_else(|| address(ctx));
    Ok(url_below(ctx, &origin))
}

/// The URL of the identity routes on a server.
pub(crate) fn url_below(ctx: &SysContext<'_>, origin: &str) -> String {
    format!("{origin}/v1/{}{}oidc", ctx.namespace_path, ctx.mount.path)
}

pub(super) fn write_role(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let known = settings::load::<Role>(ctx, name)?;
    let mut role = match known {
        Some(known) => (*known).clone(),
        None => Role {
            key: String::new(),
            template: String::new(),
            client_id: super::provider::random_text(ctx, 26),
            ttl_s: DAY_S,
        },
    };
    if let Some(key) = text(call, "key") {
        key.clone_into(&mut role.key);
    }
    if role.key.is_empty() {
        return Err(Refusal::field("key", "is required (the key parameter is required)"));
    }
    if let Some(given) = call.fields.text("template") {
        role.template = template::check(given)?;
    }
    if let Some(client_id) = text(call, "client_id") {
        client_id.clone_into(&mut role.client_id);
    }
    if role.client_id.len() > TEXT_BYTES_MAX {
        return Err(Refusal::field("client_id", "is too long"));
    }
    role.ttl_s = call.fields.seconds("ttl").unwrap_or(role.ttl_s);
    let unknown = || Refusal::field("key", &format!("cannot find key {}", quoted(&role.key)));
    let key = load_or_default(ctx, &role.key)?.ok_or_else(unknown)?;
    if role.ttl_s > key.verification_ttl_s {
        let text = "is longer than the key's verification_ttl (a role's token ttl cannot be longer than the verification_ttl of the key it references)";
        return Err(Refusal::field("ttl", text));
    }
    settings::save(ctx, name, &role)?;
    let mut reply = Reply::none();
    reply.warnings.extend(fix_address(ctx)?);
    Ok(reply)
}

/// The caller's identity, if it belongs to this namespace.
pub(crate) fn caller<'a>(ctx: &SysContext<'a>) -> Option<&'a Identity> {
    let caller = ctx.caller.filter(|caller| caller.home.id == ctx.namespace)?;
    caller.identity.as_deref()
}

fn create(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let invalid = |text: &str| Refusal::Invalid(text.to_owned());
    let name = call.param("name");
    let role = settings::load::<Role>(ctx, name)?
        .ok_or_else(|| invalid(&format!("role {} not found", quoted(name))))?;
    let identity =
        caller(ctx).ok_or_else(|| invalid("the token belongs to no entity of this namespace: no entity associated with the request's token"))?;
    let key =
        load_or_default(ctx, &role.key)?.ok_or_else(|| invalid("the role's key does not exist"))?;
    if !key.allows(&role.client_id) {
        return Err(invalid("the key does not allow the role's client_id"));
    }
    let issuer = base_url(ctx)?;
    let ttl_s = role.ttl_s.min(key.verification_ttl_s);
    let audience = (role.client_id.as_str(), ttl_s);
    let mut claims = claims(ctx, identity, &issuer, audience)?;
    let now_s = ctx.txn.checked_date(ctx.stamp_ms())?.unix_s();
    let mut left = template::CLAIMS_BYTES_MAX;
    claims.extend(template::render(&role.template, identity, now_s, &mut left)?);
    let token = sign_token(ctx, &role.key, ID_TOKEN, &claims)?;
    Ok(Reply::json(json!({ "token": token, "client_id": role.client_id, "ttl": ttl_s })))
}

/// The claims that all tokens have, for an audience and a time to live in seconds.
pub(crate) fn claims(
    ctx: &SysContext<'_>,
    identity: &Identity,
    issuer: &str,
    (audience, ttl_s): (&str, u64),
) -> Result<Object, Refusal> {
    let now_s = ctx.txn.checked_date(ctx.stamp_ms())?.unix_s();
    let mut claims = Object::new();
    let mut put = |name: &str, value: Json| claims.insert(name.to_owned(), value);
    put("iss", issuer.into());
    put("sub", identity.id.as_str().into());
    put("aud", audience.into());
    put("iat", now_s.into());
    put("exp", now_s.saturating_add(ttl_s).into());
    put("namespace", namespace_text(ctx.namespace).into());
    Ok(claims)
}

fn introspect(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let names = settings::all::<NamedKey>(ctx)?;
    let token = text(call, "token").unwrap_or_default();
    let claims = verify_token(ctx, &names, ID_TOKEN, token)?;
    let claim = |name| Some(claims.as_ref()?.get(name)?.as_str()?.to_owned());
    let audience = claim("aud");
    let expected = text(call, "client_id");
    let fits = expected.is_none_or(|expected| audience.as_deref() == Some(expected));
    let entity = claim("sub").filter(|_| fits);
    let active = match entity {
        Some(id) => is_active(ctx, &id)?,
        None => false,
    };
    Ok(Reply::bare(if active {
        json!({ "active": true })
    } else {
        json!({ "active": false, "error": "the token is invalid or expired, or its entity is disabled" })
    }))
}

fn is_active(ctx: &mut SysContext<'_>, id: &str) -> Result<bool, Refusal> {
    match crate::load(ctx.txn, ctx.namespace, id) {
        Ok(found) => Ok(found.is_some()),
        Err(Refusal::Denied) => Ok(false),
        Err(other) => Err(other),
    }
}

/// The names of all signing algorithms.
pub(crate) fn algorithms() -> Vec<&'static str> {
    Algorithm::ALL.iter().map(|(_, name)| *name).collect()
}

fn describe(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    check_published(ctx)?;
    let issuer = base_url(ctx)?;
    Ok(Reply::bare(json!({
        "issuer": issuer,
        "authorization_endpoint": "",
        "token_endpoint": "",
        "jwks_uri": format!("{issuer}/.well-known/keys"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": algorithms(),
        "scopes_supported": null,
        "token_endpoint_auth_methods_supported": null,
        "claims_supported": null,
    })))
}

fn keys(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    check_published(ctx)?;
    let names = settings::all::<NamedKey>(ctx)?;
    Ok(Reply::bare(public_keys(ctx, &names)?))
}
