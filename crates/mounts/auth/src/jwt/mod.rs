//! JWT and OIDC: services log in with a signed token, people with a browser at their identity provider.
//!
//! `jwt` and `oidc` are two names of one method. The type of a role decides how its users log in. Tokens are refused
//! with one text for all reasons; the reason is in this node's log. Only a token with a valid signature learns that it
//! has expired, and only one that a setting of the role would admit learns the name of that setting.

mod browser;
mod claims;
mod config;
mod lookups;
mod provider;
mod role;
mod workspace;

use crate::requests::{display_name, log_refused};
use crate::short;
use claims::{EXPIRED, Reason, User, check_bounds, check_strictly, check_times};
use config::Config;
use holdfast_connectors::jwt::Claims;
use holdfast_contract::fields::{public, secret};
use holdfast_contract::{
    Call, Class, Context, Field, FieldKind, Guard, Issuer, Kind, Login, Method, Refusal, Reply,
    Route, TokenSettings,
};
use lookups::Verify;
use role::Role;
use zeroize::Zeroizing;

/// The method as `jwt`.
pub(crate) static JWT: Kind =
    Kind::new("jwt", Class::Auth, "Log in with a JWT, or in a browser with OIDC.", TABLES)
        .held(&[config::HELD])
        .imports(&[&[crate::import::record(config::put)]])
        .renew_login(renew)
        .jobs(browser::JOBS);

/// The method as `oidc`.
pub(crate) static OIDC: Kind =
    Kind::new("oidc", Class::Auth, "Log in with OIDC in a browser, or with a JWT.", TABLES)
        .held(&[config::HELD])
        .imports(&[&[crate::import::record(config::put)]])
        .renew_login(renew)
        .jobs(browser::JOBS);

static TABLES: &[&[Route]] = &[config::ROUTES, role::ROUTES, browser::ROUTES, ROUTES];

static ROUTES: &[Route] = &[Route::new(
    "login",
    "Logs in with a JWT.",
    &[
        ROLE,
        secret("jwt", "The JWT."),
        secret(
            "distributed_claim_access_token",
            "Access token with which the provider `azure` fetches the user's groups.",
        ),
    ],
    &[Method::write(login)],
)
.guard(Guard::Open)];

const ROLE: Field =
    public("role", FieldKind::Name, "Name of the role. By default that of the configuration.");

/// The answer to every token that is not accepted.
const REFUSED: &str =
    "error validating token: the role could not be found, or the token is not valid for this role";
/// The answer to an expired token, whether the role exists or not.
const REFUSED_AS_EXPIRED: &str =
    "error validating token: token is expired, so it is not valid for this role";

fn refused(ctx: &Context<'_>, why: &str) -> Refusal {
    log_refused(ctx, why);
    Refusal::Invalid(REFUSED.to_owned())
}

/// The role's name in the request, or the default one.
fn role_name(call: &Call, config: &Config) -> Result<String, Refusal> {
    let given = call.fields.text("role").filter(|name| !name.is_empty());
    let name = given.unwrap_or(&config.default_role);
    if name.is_empty() {
        return Err(Refusal::Invalid("missing role".to_owned()));
    }
    Ok(short("role", name)?.to_owned())
}

fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let token = call.fields.text("jwt").unwrap_or_default().trim();
    if token.is_empty() {
        return Err(Refusal::Invalid("missing token".to_owned()));
    }
    let config = Config::load(ctx)?;
    let name = role_name(call, &config)?;
    // Verified before the role is read, so that the time does not reveal which roles exist.
    let claims = ctx.lookup(&Verify {
        token: Zeroizing::new(token.to_owned()),
        sources: config.sources(),
        algorithms: config.algorithms.clone(),
    })?;
    let role = role::ROLES.load(ctx, &name)?.filter(|role| !role.oidc);
    let Some(mut claims) = (*claims).clone() else {
        return Err(refused(ctx, "no key has signed the token"));
    };
    let checked = match &role {
        Some(role) => check(&claims, &config, role, now_s(ctx)?).map(|()| role),
        None => check_times(&claims, &Role::default(), now_s(ctx)?)
            .and(Err("there is no such role of type jwt".to_owned())),
    };
    let role = checked.map_err(|why| match refused(ctx, &why) {
        _ if why == EXPIRED => Refusal::Invalid(REFUSED_AS_EXPIRED.to_owned()),
        refusal => refusal,
    })?;
    let access_token =
        call.fields.text("distributed_claim_access_token").unwrap_or_default().trim();
    let ca_pem = &config.discovery_ca_pem;
    config.provider.add_groups(ctx, &mut claims, role, access_token, ca_pem)?;
    workspace::add_claims(ctx, &config, role, &mut claims)?;
    admit(ctx, &config, name, role, &claims)
}

fn now_s(ctx: &Context<'_>) -> Result<i64, Refusal> {
    Ok(ctx.txn.checked_date(ctx.now_ms())?.unix_s().cast_signed())
}

/// Checks a token that a client sent.
fn check(claims: &Claims, config: &Config, role: &Role, now_s: i64) -> Result<(), Reason> {
    check_times(claims, role, now_s)?;
    let issuer = config.issuer();
    if !issuer.is_empty() && claims::text(claims, "iss") != Some(issuer) {
        return Err("the token has another issuer".to_owned());
    }
    // A token for another service must not work here.
    let audience = claims.get("aud").filter(|given| !given.as_array().is_some_and(Vec::is_empty));
    if role.bound_audiences.is_empty() && audience.is_some() {
        return Err("the token has an audience, but the role has no bound_audiences".to_owned());
    }
    check_bounds(claims, role)
}

/// The login for claims that are within the role's bounds.
fn admit(
    ctx: &Context<'_>,
    config: &Config,
    name: String,
    role: &Role,
    claims: &Claims,
) -> Result<Reply, Refusal> {
    let user =
        User::of(claims, role, config.provider.separator()).map_err(|why| refused(ctx, &why))?;
    check_strictly(claims, role)?;
    user.check_size()?;
    let mut metadata = user.metadata;
    metadata.push(("role".to_owned(), name.clone()));
    Ok(Reply::login(Login {
        display_name: display_name(ctx, &user.name),
        alias: user.name,
        groups: user.groups,
        metadata,
        role: name,
        settings: role.settings.clone(),
        custom_metadata: role.alias_metadata.pairs(),
        ..Login::default()
    }))
}

fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let role = role::ROLES
        .load(ctx, &issuer.role)?
        .ok_or_else(|| Refusal::Invalid("the role no longer exists".to_owned()))?;
    Ok(role.settings.clone())
}
