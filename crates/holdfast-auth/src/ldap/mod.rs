//! LDAP: people log in with their name and password in a directory.
//!
//! Policies come from the method's settings, and from the local records of the user and of the user's groups. Wrong
//! passwords and unknown users get the same answer after the same requests to the directory.

mod config;
mod directory;
mod template;

use crate::fields::public;
use crate::password::PASSWORD_BYTES_MAX;
use crate::requests::{display_name, names_below, texts};
use crate::short;
use config::Config;
use directory::{Ask, Found};
use holdfast_barrier::Stored;
use holdfast_contract::{
    Call, Class, Context, Field, FieldKind, Guard, Issuer, Kind, Login, Method, Refusal, Reply,
    Route, TokenSettings, normal_name,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The kind.
pub(crate) static LDAP: Kind = Kind::new(
    "ldap",
    Class::Auth,
    "Log in with an LDAP username and password.",
    &[ROUTES],
)
.renew_login(renew);

const USERNAME: Field = public("username", FieldKind::Name, "Name of the user.").in_path();
const GROUP: Field = public("name", FieldKind::Name, "Name of the group.").in_path();
const POLICIES: Field = public("policies", FieldKind::NameList, "Policies.");
const PASSWORD: Field = Field::new("password", FieldKind::Text, "The user's password.");

static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "The directory, and settings of issued tokens.",
        &config::FIELDS,
        &[Method::read(read_config), Method::write(write_config)],
    ),
    Route::new(
        "users",
        "Lists the users that have their own policies or groups.",
        &[],
        &[Method::list(list_users)],
    ),
    Route::new(
        "users/{username}",
        "Policies and additional groups of a user.",
        &[
            USERNAME,
            POLICIES,
            public("groups", FieldKind::TextList, "Additional groups."),
        ],
        &[
            Method::read(read_user),
            Method::write(write_user),
            Method::delete(delete_user),
        ],
    ),
    Route::new(
        "groups",
        "Lists the groups with policies.",
        &[],
        &[Method::list(list_groups)],
    ),
    Route::new(
        "groups/{name}",
        "Policies of a group's members.",
        &[GROUP, POLICIES],
        &[
            Method::read(read_group),
            Method::write(write_group),
            Method::delete(delete_group),
        ],
    ),
    Route::new(
        "login/{username}",
        "Logs in.",
        &[USERNAME, PASSWORD],
        &[Method::write(login)],
    )
    .guard(Guard::Open),
];

/// What the members of a group, or one user, get.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Grant {
    policies: Vec<String>,
    /// Additional groups of a user.
    groups: Vec<String>,
}

impl Stored for Grant {
    const VERSION: u8 = 1;
}

fn config(ctx: &mut Context<'_>) -> Result<Option<Arc<Config>>, Refusal> {
    let name = ctx.root().with("config");
    Ok(ctx.txn.load(&name)?)
}

fn read_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = config(ctx)?.unwrap_or_default();
    Ok(Reply::data(config.show()))
}

fn write_config(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = Config::clone(&*config(ctx)?.unwrap_or_default());
    config.update(&call.fields)?;
    let name = ctx.root().with("config");
    ctx.txn.store(&name, &config)?;
    let searches = config.has_account() || config.discoverdn || !config.upndomain.is_empty();
    if config.has_own_user_filter() && !searches {
        let text = "userfilter does not restrict logins without binddn and bindpass, discoverdn or upndomain";
        return Ok(Reply::none().warn(text));
    }
    Ok(Reply::none())
}

fn list(ctx: &mut Context<'_>, class: &str) -> Result<Reply, Refusal> {
    Reply::keys(names_below(ctx, &ctx.root().with(class))?)
}

fn grant(ctx: &mut Context<'_>, class: &str, name: &str) -> Result<Option<Arc<Grant>>, Refusal> {
    // Names come from the directory, too.
    if name.is_empty() || name.len() > crate::NAME_BYTES_MAX {
        return Ok(None);
    }
    let name = ctx.root().with(class).with(name);
    Ok(ctx.txn.load(&name)?)
}

fn write_grant(
    ctx: &mut Context<'_>,
    call: &Call,
    class: &str,
    name: &str,
) -> Result<Reply, Refusal> {
    let name = short("name", name)?;
    let known = grant(ctx, class, name)?;
    let mut grant = known.map_or_else(Grant::default, |known| (*known).clone());
    for (field, target) in [
        ("policies", &mut grant.policies),
        ("groups", &mut grant.groups),
    ] {
        if let Some(given) = texts(&call.fields, field)? {
            *target = given;
        }
    }
    if grant.policies.iter().any(|name| name == "root") {
        let text = "must not contain root: auth methods cannot issue root tokens";
        return Err(Refusal::field("policies", text));
    }
    let name = ctx.root().with(class).with(name);
    ctx.txn.store(&name, &grant)?;
    Ok(Reply::none())
}

fn delete(ctx: &mut Context<'_>, class: &str, name: &str) -> Result<Reply, Refusal> {
    let name = ctx.root().with(class).with(name);
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}

fn list_users(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    list(ctx, "user")
}

fn read_user(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let user = grant(ctx, "user", call.param("username"))?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(
        json!({ "policies": user.policies, "groups": user.groups.join(",") }),
    ))
}

fn write_user(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    write_grant(ctx, call, "user", call.param("username"))
}

fn delete_user(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    delete(ctx, "user", call.param("username"))
}

fn list_groups(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    list(ctx, "group")
}

fn read_group(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let group = grant(ctx, "group", call.param("name"))?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({ "policies": group.policies })))
}

fn write_group(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    write_grant(ctx, call, "group", call.param("name"))
}

fn delete_group(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    delete(ctx, "group", call.param("name"))
}

fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let username = short("username", call.param("username"))?.to_owned();
    let password = call.fields.text("password").unwrap_or_default();
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(Refusal::Invalid("missing password".to_owned()));
    }
    let failed = |alias: &str| Refusal::LoginFailed {
        alias: alias.to_owned(),
        text: "invalid username or password",
    };
    let config = config(ctx)?;
    let config = config.ok_or_else(|| Refusal::Invalid("ldap is not configured".to_owned()))?;
    if ctx.is_locked_out(&username)? {
        return Err(Refusal::Denied);
    }
    if !is_plain(&username) || !config.settings.admits(ctx.client.ip()) {
        return Err(failed(&username));
    }
    let found = ctx.lookup(&Ask {
        config: Arc::clone(&config),
        username: username.clone(),
        password: Some(Zeroizing::new(password.to_owned())),
    })?;
    if ctx.is_locked_out(&found.alias)? {
        return Err(Refusal::Denied);
    }
    if found.lacks_entry {
        let text = "the user has no entry below userdn that matches userfilter; to admit such users, set \
                    allow_missing_user_entry=true in the method's configuration";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    if !found.accepted {
        return Err(failed(&found.alias));
    }
    let (settings, groups) = rights(ctx, &config, &found)?;
    Ok(Reply::login(Login {
        alias: found.alias.clone(),
        groups,
        display_name: display_name(ctx, &username),
        metadata: vec![("username".to_owned(), username.clone())],
        proof: username,
        settings,
        custom_metadata: config.alias_metadata.pairs(),
        ..Login::default()
    }))
}

/// Directories ignore invisible characters. Names with these would be further spellings of the same user.
fn is_plain(username: &str) -> bool {
    let plain = |c: char| c == ' ' || c.is_alphanumeric() || c.is_ascii_graphic();
    !username.is_empty() && username.chars().all(plain)
}

/// The settings of the user's token with all policies, and the user's groups.
fn rights(
    ctx: &mut Context<'_>,
    config: &Config,
    found: &Found,
) -> Result<(TokenSettings, Vec<String>), Refusal> {
    let mut settings = config.settings.clone();
    let mut groups = found.groups.clone();
    if let Some(user) = grant(ctx, "user", &found.alias)? {
        settings.policies.extend_from_slice(&user.policies);
        groups.extend_from_slice(&user.groups);
    }
    for group in &groups {
        if let Some(group) = grant(ctx, "group", &normal_name(group))? {
            settings.policies.extend_from_slice(&group.policies);
        }
    }
    settings.policies.sort_unstable();
    settings.policies.dedup();
    Ok((settings, groups))
}

/// A token is renewed only while the directory has the user, and the policies are the same.
fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let refused = |text: &str| Refusal::Invalid(text.to_owned());
    let config = config(ctx)?.ok_or_else(|| refused("ldap is not configured"))?;
    let found = ctx.lookup(&Ask {
        config: Arc::clone(&config),
        username: issuer.proof.clone(),
        password: None,
    })?;
    if !found.accepted {
        return Err(refused("the directory does not have the user any more"));
    }
    let (settings, groups) = rights(ctx, &config, &found)?;
    holdfast_identity::update_groups(ctx, &issuer.alias, &groups)?;
    if settings.policies != issuer.policies {
        return Err(refused("policies have changed, not renewing"));
    }
    Ok(settings)
}
