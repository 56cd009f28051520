//! Azure: managed identities and service principals log in with an access token of Microsoft Entra ID.
//!
//! The token is verified first, so that only members of the tenant learn anything about roles. What a client says about
//! its machine counts only as far as the token or Azure confirms it.

mod config;
mod place;
mod role;
mod rotation;
mod token;

use crate::requests::{display_name, invalid};
use crate::short;
use config::Config;
use holdfast_connectors::http::Error;
use holdfast_contract::fields::{public, secret, text};
use holdfast_contract::{
    AliasMetadata, Call, Class, Context, Field, FieldKind, FormatGate, Guard, Issuer, Kind, Login,
    LookupError, Method, Refusal, Reply, Route, TokenSettings,
};
use place::Place;
use token::Identity;

/// The kind.
pub(crate) static AZURE: Kind = Kind::new(
    "azure",
    Class::Auth,
    "Log in with a managed identity or service principal of Azure.",
    &[config::ROUTES, rotation::ROUTES, role::ROUTES, ROUTES],
)
.held(&[config::HELD])
.since_format(FormatGate::AZURE_AUTH)
.imports(&[&[crate::import::record(crate::import::put)]])
.renew_login(renew)
.without_lockout();

static LOGIN: [Field; 7] = [
    public("role", FieldKind::Name, "Name of the role."),
    secret("jwt", "Access token for the configured `resource`."),
    text("subscription_id", "Subscription of the client."),
    text("resource_group_name", "Resource group of the client."),
    text("vm_name", "Name of its virtual machine. `vmss_name` takes precedence."),
    text("vmss_name", "Name of its virtual machine scale set."),
    text("resource_id", "ID of any other resource on which it runs, such as a web app."),
];

static ROUTES: &[Route] =
    &[Route::new("login", "Logs in with an access token.", &LOGIN, &[Method::write(login)])
        .guard(Guard::Open)];

/// Logs a failed request, and returns an error without its reason. Only the log says why: anyone
/// can ask for a login.
fn unavailable(error: Error) -> LookupError {
    tracing::warn!(%error, "request to azure failed");
    LookupError::Failed("a request to Azure failed; the reason is in the node's log".to_owned())
}

fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let required = |name: &str| {
        let given = call.fields.text(name).filter(|given| !given.is_empty());
        given.ok_or_else(|| invalid(&format!("{name} is required")))
    };
    let jwt = required("jwt")?.trim();
    let name = short("role", required("role")?)?;
    let given = Place::given(&call.fields)?;
    let config = Config::require(ctx)?;
    let tenant = config.tenant()?;
    let identity = Identity::of(ctx, &tenant, &config.resource, jwt)?;
    let role =
        role::ROLES.load(ctx, name)?.filter(|role| role.admits(&identity)).ok_or_else(|| {
            invalid(
                "invalid role name, or the role is not for this service principal or its groups",
            )
        })?;
    let found = place::check(ctx, &tenant, &role.bound, &identity, &given)?;
    let mut of_alias = given.confirmed_by(&found);
    if !identity.app_id.is_empty() {
        of_alias.push(("app_id".to_owned(), identity.app_id));
    }
    let of_role = ("role".to_owned(), name.to_owned());
    Ok(Reply::login(Login {
        display_name: display_name(ctx, &identity.principal),
        alias: identity.principal,
        groups: identity.groups,
        metadata: of_alias.iter().cloned().chain([of_role]).collect(),
        alias_metadata: AliasMetadata::Own(of_alias),
        role: name.to_owned(),
        settings: role.settings.clone(),
        custom_metadata: role.alias_metadata.pairs(),
        ..Login::default()
    }))
}

fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let role = role::ROLES
        .load(ctx, &issuer.role)?
        .filter(|role| role.admits_principal(&issuer.alias))
        .ok_or_else(|| {
            invalid("the role does not exist any more, or is not for this service principal")
        })?;
    Ok(role.settings.clone())
}
