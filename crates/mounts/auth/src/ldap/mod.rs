//! LDAP: people log in with their name and password in a directory.
//!
//! Policies come from the method's settings, and from the local records of the user and of the user's groups. Wrong
//! passwords and unknown users get the same answer after the same requests to the directory.

mod config;
mod directory;
mod rotation;
mod template;

use crate::import;
use crate::password::PASSWORD_BYTES_MAX;
use crate::requests::{check_policies, display_name, invalid, names_below, texts};
use crate::short;
use config::Config;
use directory::{Ask, Found};
use holdfast_connectors::ldap::is_valid_filter;
use holdfast_contract::fields::{self, public, secret};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    AliasMetadata, Call, Class, Context, Field, FieldKind, Guard, Issuer, Kind, Login, Method,
    Refusal, Reply, Route, Stored, TokenSettings, described, normal_name,
};
use holdfast_types::CanonPath;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The kind.
pub(crate) static LDAP: Kind =
    Kind::new("ldap", Class::Auth, "Log in with an LDAP username and password.", &[ROUTES])
        .held(&[config::HELD, config::HELD_KEY])
        .imports(&[&[import::record(put)]])
        .renew_login(renew);

const USERNAME: Field = public("username", FieldKind::Name, "Name of the user.").in_path();
const GROUP: Field = public("name", FieldKind::Name, "Name of the group.").in_path();
const POLICIES: Field = public("policies", FieldKind::NameList, "Policies.");
const PASSWORD: Field = secret("password", "The user's password.");

static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "The directory, and settings of issued tokens.",
        &config::FIELDS,
        &[Method::read(read_config), Method::write(write_config)],
    )
    .merges(),
    Route::new(
        "config/rotate-root",
        "Replaces the password of `binddn` with a generated one.",
        &[],
        &[Method::write(rotation::rotate_root)],
    ),
    Route::new(
        "users",
        "Lists the users that have their own policies or groups.",
        &[],
        &[Method::list(|ctx, _| list(ctx, "user"))],
    ),
    Route::new(
        "users/{username*}",
        "Policies and additional groups of a user.",
        &[USERNAME, POLICIES, fields::list("groups", "Additional groups.")],
        &[
            Method::read(read_user),
            Method::write(|ctx, call| write_grant(ctx, call, "user", "username")),
            Method::delete(|ctx, call| delete(ctx, call, "user", "username")),
        ],
    ),
    Route::new(
        "groups",
        "Lists the groups with policies.",
        &[],
        &[Method::list(|ctx, _| list(ctx, "group"))],
    ),
    Route::new(
        "groups/{name*}",
        "Policies of a group's members.",
        &[GROUP, POLICIES],
        &[
            Method::read(read_group),
            Method::write(|ctx, call| write_grant(ctx, call, "group", "name")),
            Method::delete(|ctx, call| delete(ctx, call, "group", "name")),
        ],
    ),
    Route::new("login/{username*}", "Logs in.", &[USERNAME, PASSWORD], &[Method::write(login)])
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

const CONFIG: Singleton<Config> = Singleton::new("config");

fn read_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.load(ctx)?.unwrap_or_default();
    Ok(Reply::data(config.show()))
}

fn write_config(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = CONFIG.draft(ctx)?;
    config.update(ctx, &call.fields)?;
    CONFIG.store(ctx, &config)?;
    let searches = config.searches_before_bind() || !config.upndomain.is_empty();
    for (field, filter) in
        [("userfilter", config.user_filter("x")), ("groupfilter", config.group_filter("x", "x"))]
    {
        // A warning in the response would change the status 204, which clients check. The error of a login says it again.
        if filter.is_some_and(|filter| !is_valid_filter(&filter)) {
            tracing::warn!(mount = %ctx.mount.id, field, "invalid LDAP filter, logins that use it will fail");
        }
    }
    if config.has_own_user_filter() && !searches {
        let text = "userfilter does not restrict logins without binddn and bindpass, discoverdn or upndomain";
        return Ok(Reply::none().warn(text));
    }
    Ok(Reply::none())
}

/// Imports a record.
fn put(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    if !is_case_sensitive(ctx)? {
        import::check_case(key)?;
    }
    import::replace(ctx, key, described(data)?)?;
    if key == "config" {
        let mut imported = CONFIG.draft(ctx)?;
        imported.has_vault_names = true;
        CONFIG.store(ctx, &imported)?;
    }
    Ok(())
}

fn list(ctx: &mut Context<'_>, class: &str) -> Result<Reply, Refusal> {
    Reply::keys(names_below(ctx, &ctx.root().with(class))?)
}

fn grant(ctx: &mut Context<'_>, class: &str, name: &str) -> Result<Option<Arc<Grant>>, Refusal> {
    // Names come from the directory, too.
    if name.is_empty() || name.len() > crate::NAME_BYTES_MAX {
        return Ok(None);
    }
    Ok(ctx.txn.load(&ctx.root().with(class).with(name))?)
}

/// The name in the path as it is stored.
fn local_name<'a>(ctx: &mut Context<'_>, call: &'a Call, param: &str) -> Result<&'a str, Refusal> {
    if call.param(param).is_empty() {
        return Err(Refusal::Unsupported);
    }
    if is_case_sensitive(ctx)? {
        return Ok(call.written_name(param));
    }
    Ok(call.param(param))
}

fn is_case_sensitive(ctx: &mut Context<'_>) -> Result<bool, Refusal> {
    Ok(CONFIG.load(ctx)?.is_some_and(|config| config.case_sensitive))
}

/// The name under which the policies of a group are stored.
fn group_name(case_sensitive: bool, name: &str) -> String {
    if case_sensitive {
        return CanonPath::normalise(name.trim()).into_owned();
    }
    normal_name(name)
}

/// Replaces the whole record: Terraform removes a user's groups by leaving them out.
fn write_grant(
    ctx: &mut Context<'_>,
    call: &Call,
    class: &str,
    param: &str,
) -> Result<Reply, Refusal> {
    let name = short("name", local_name(ctx, call, param)?)?;
    let case_sensitive = is_case_sensitive(ctx)?;
    let sorted = |field: &str| {
        let given = texts(&call.fields, field)?.unwrap_or_default();
        let names: BTreeSet<String> = given
            .iter()
            .map(|name| group_name(case_sensitive, name))
            .filter(|name| !name.is_empty())
            .collect();
        Ok::<_, Refusal>(Vec::from_iter(names))
    };
    let grant = Grant { policies: sorted("policies")?, groups: sorted("groups")? };
    check_policies("policies", &grant.policies)?;
    ctx.txn.store(&ctx.root().with(class).with(name), &grant)?;
    Ok(Reply::none())
}

fn delete(ctx: &mut Context<'_>, call: &Call, class: &str, param: &str) -> Result<Reply, Refusal> {
    let name = local_name(ctx, call, param)?;
    ctx.txn.delete(&ctx.root().with(class).with(name))?;
    Ok(Reply::none())
}

fn read_user(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = local_name(ctx, call, "username")?;
    let user = grant(ctx, "user", name)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({ "policies": user.policies, "groups": user.groups.join(",") })))
}

fn read_group(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = local_name(ctx, call, "name")?;
    let group = grant(ctx, "group", name)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({ "policies": group.policies })))
}

fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let username = short("username", call.param("username"))?.to_owned();
    let password = call.fields.text("password").unwrap_or_default();
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(Refusal::Invalid("missing password".to_owned()));
    }
    let failed = |alias: &str| Refusal::LoginFailed {
        alias: alias.to_owned(),
        text: "invalid credentials: invalid username or password",
    };
    let config = CONFIG.require(ctx, "ldap is not configured")?;
    if ctx.is_locked_out(&username)? {
        return Err(Refusal::Denied);
    }
    if !is_plain(&username) || !config.settings.admits(ctx.client.ip()) {
        return Err(failed(&username));
    }
    let typed = call.written_name("username");
    let found = ctx.lookup(&Ask {
        config: Arc::clone(&config),
        username: username.clone(),
        typed: typed.to_owned(),
        password: Some(Zeroizing::new(password.to_owned())),
    })?;
    for name in &found.names {
        if ctx.is_locked_out(name)? {
            return Err(Refusal::Denied);
        }
    }
    let alias = alias(ctx, &found)?;
    if found.lacks_entry {
        let text = "the user has no entry below userdn that matches userfilter; to admit such users, set \
                    allow_missing_user_entry=true in the method's configuration";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    if !found.accepted {
        return Err(failed(&alias));
    }
    check_other_names(ctx, &found, &alias)?;
    let (settings, groups) = rights(ctx, &config, &found, typed)?;
    // Templated policies use these, so they must not depend on how the user spells the name.
    let of_alias = [
        ("effectiveUsername", &alias),
        ("name", &username),
        ("rawUsername", &username),
        ("username", &username),
    ];
    let of_alias = of_alias.map(|(key, value)| (key.to_owned(), value.clone()));
    Ok(Reply::login(Login {
        alias,
        groups,
        display_name: display_name(ctx, typed),
        metadata: vec![("username".to_owned(), typed.to_owned())],
        alias_metadata: AliasMetadata::Own(of_alias.to_vec()),
        proof: typed.to_owned(),
        settings,
        custom_metadata: config.alias_metadata.pairs(),
        ..Login::default()
    }))
}

/// One entry is one entity: a name that has an entity keeps it, and the other names share it. As in Vault, a new one gets
/// the entry's first name.
fn alias(ctx: &mut Context<'_>, found: &Found) -> Result<String, Refusal> {
    if found.aliases.len() > 1 {
        for name in [&found.name].into_iter().chain(&found.aliases) {
            if ctx.host().is_user_enabled(name)?.is_some() {
                return Ok(name.clone());
            }
        }
    }
    Ok(found.aliases.first().unwrap_or(&found.name).clone())
}

/// An entry can have entities under several names, and disabling one disables the user. The pipeline checks that of `alias`.
fn check_other_names(ctx: &mut Context<'_>, found: &Found, alias: &str) -> Result<(), Refusal> {
    for name in found.names.iter().filter(|name| *name != alias) {
        if ctx.host().is_user_enabled(name)? == Some(false) {
            return Err(Refusal::DeniedWith(
                "the entity of another name of this directory entry is disabled; unlike in Vault, that applies to all its names until an administrator enables it",
            ));
        }
    }
    Ok(())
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
    typed: &str,
) -> Result<(TokenSettings, Vec<String>), Refusal> {
    let mut settings = config.settings.clone();
    let mut groups = found.groups.clone();
    let user = match normal_name(typed) {
        name if name != found.name && !config.has_vault_names => found.name.clone(),
        _ if config.case_sensitive => typed.to_owned(),
        name => name,
    };
    if let Some(user) = grant(ctx, "user", &user)? {
        settings.policies.extend_from_slice(&user.policies);
        groups.extend_from_slice(&user.groups);
    }
    for group in &groups {
        if let Some(group) = grant(ctx, "group", &group_name(config.case_sensitive, group))? {
            settings.policies.extend_from_slice(&group.policies);
        }
    }
    settings.policies.sort_unstable();
    settings.policies.dedup();
    Ok((settings, groups))
}

/// A token is renewed only while the directory has the user, and the policies are the same.
fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let config = CONFIG.require(ctx, "ldap is not configured")?;
    let found = ctx.lookup(&Ask {
        config: Arc::clone(&config),
        username: normal_name(&issuer.proof),
        typed: issuer.proof.clone(),
        password: None,
    })?;
    if !found.accepted {
        return Err(invalid("the directory does not have the user any more"));
    }
    check_other_names(ctx, &found, &issuer.alias)?;
    let (settings, groups) = rights(ctx, &config, &found, &issuer.proof)?;
    ctx.host().update_groups(&issuer.alias, &groups)?;
    if settings.policies != issuer.policies {
        return Err(invalid("policies have changed, not renewing"));
    }
    Ok(settings)
}
