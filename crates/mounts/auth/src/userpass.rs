//! Userpass: people log in with a name and a password.
//!
//! Names are not case-sensitive. Wrong passwords and unknown users get the same answer after the same work,
//! except that the time reveals users with a bcrypt hash until their password is changed.

use crate::fields::{CustomMetadata, LOGIN_FIELDS, update_settings};
use crate::password::{Hash, PASSWORD_BYTES_MAX, Verify, bcrypt_fault};
use crate::requests::{display_name, hex};
use crate::written_form::Written;
use holdfast_contract::fields::{public, secret};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld, StolenKind};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Class, Context, Field, FieldKind, FormatGate, Guard, Issuer, Kind, Login,
    Method, MountHmac, Object, Refusal, Reply, Route, ScanGuard, Stored, TOKEN_POLICIES,
    TokenSettings, check_length, join,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use zeroize::Zeroizing;

/// The kind.
pub(crate) static USERPASS: Kind =
    Kind::new("userpass", Class::Auth, "Log in with a username and password.", &[ROUTES])
        .held(&[HELD])
        .imports(&[&[crate::import::record(crate::import::put)]])
        .renew_login(renew)
        .resume_login(resume);

const USERNAME: Field = public("username", FieldKind::Name, "Name of the user.").in_path();
const PASSWORD: Field = secret("password", "The user's password.");
const PASSWORD_HASH: Field = secret("password_hash", "A bcrypt hash instead of the password.");

static USER: [Field; 3 + LOGIN_FIELDS.len()] =
    join([USERNAME, PASSWORD, PASSWORD_HASH], LOGIN_FIELDS);

static ROUTES: &[Route] = &[
    Route::new("users", "Lists the users.", &[], &[Method::list(list)]),
    Route::new(
        "users/{username}",
        "A user: password and settings of issued tokens.",
        &USER,
        &[Method::read(read), Method::write(write), Method::delete(delete)],
    )
    .merges()
    .exists(|ctx, call| USERS.contains(ctx, call.param("username"))),
    Route::new(
        "users/{username}/password",
        "Changes a user's password.",
        &[USERNAME, PASSWORD, PASSWORD_HASH],
        &[Method::write(change_password)],
    ),
    Route::new(
        "users/{username}/policies",
        "Changes the policies of a user's tokens.",
        &[USERNAME, TOKEN_POLICIES],
        &[Method::write(change_policies)],
    ),
    Route::new("login/{username}", "Logs in.", &[USERNAME, PASSWORD], &[Method::write(login)])
        .guard(Guard::Open),
];

#[derive(Clone, Default, Serialize, Deserialize)]
struct User {
    hash: String,
    settings: TokenSettings,
    alias_metadata: CustomMetadata,
    written: Written,
}

impl Stored for User {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::ALIAS_METADATA, members: &["alias_metadata"] },
        Appended { format: FormatGate::WRITTEN_FORMS, members: &["written"] },
    ];
}

fn username(call: &Call) -> Result<&str, Refusal> {
    crate::short("username", call.param("username"))
}

const USERS: Collection<User> = Collection::new("user");

fn store(ctx: &mut Context<'_>, call: &Call, user: &User) -> Result<Reply, Refusal> {
    USERS.store(ctx, call.param("username"), user)?;
    Ok(Reply::none())
}

fn list(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(USERS.names(ctx, ScanGuard::PointInTime)?)
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let user = USERS.load(ctx, call.param("username"))?.ok_or(Refusal::NotFound)?;
    let mut data = Object::new();
    user.settings.show(&mut data);
    user.alias_metadata.show(&mut data);
    // Older clients read these names.
    data.insert("policies".to_owned(), Json::from(user.settings.policies.clone()));
    data.insert("ttl".to_owned(), Json::from(user.settings.ttl_s));
    data.insert("max_ttl".to_owned(), Json::from(user.settings.max_ttl_s));
    user.written.show(&mut data, &[]);
    Ok(Reply::data(data))
}

/// The hash of the password that the call gives, if it gives one.
fn new_hash(ctx: &mut Context<'_>, call: &Call) -> Result<Option<String>, Refusal> {
    let given = |name| call.fields.text(name).filter(|text| !text.is_empty());
    match (given("password"), given("password_hash")) {
        (Some(_), Some(_)) => Err(Refusal::field(
            "password_hash",
            "cannot be combined with password (\"password\" and \"password_hash\" cannot be supplied together)",
        )),
        (Some(password), None) => {
            check_length("password", password, PASSWORD_BYTES_MAX)?;
            let hash = ctx.lookup(&Hash(Zeroizing::new(password.to_owned())))?;
            Ok(Some((*hash).clone()))
        }
        (None, Some(hash)) => match bcrypt_fault(hash) {
            None => Ok(Some(hash.to_owned())),
            Some(fault) => {
                let text = format!("must be a bcrypt hash with a cost of 4 to 12: {fault}");
                Err(Refusal::field("password_hash", &text))
            }
        },
        (None, None) => Ok(None),
    }
}

fn missing_password() -> Refusal {
    let text = "missing password: \"password\" or \"password_hash\" must be supplied";
    Refusal::Invalid(text.to_owned())
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let known = USERS.load(ctx, username(call)?)?;
    let mut user = known.as_deref().cloned().unwrap_or_default();
    update_settings(&mut user.settings, &call.fields)?;
    user.written.update(ctx, &call.fields, &user.settings)?;
    user.alias_metadata.update(&call.fields)?;
    let hash = new_hash(ctx, call)?.or_else(|| known.map(|user| user.hash.clone()));
    user.hash = hash.ok_or_else(missing_password)?;
    store(ctx, call, &user)
}

fn known(ctx: &mut Context<'_>, call: &Call) -> Result<User, Refusal> {
    let user = USERS.require(ctx, call.param("username"), "username does not exist")?;
    Ok((*user).clone())
}

fn change_password(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut user = known(ctx, call)?;
    let hash = new_hash(ctx, call)?;
    user.hash = hash.ok_or_else(missing_password)?;
    store(ctx, call, &user)
}

fn change_policies(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut user = known(ctx, call)?;
    user.settings.update(&call.fields)?;
    user.written.update(ctx, &call.fields, &user.settings)?;
    store(ctx, call, &user)
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    USERS.delete(ctx, call.param("username"))?;
    Ok(Reply::none())
}

fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let username = username(call)?.to_owned();
    let password = call.fields.text("password").unwrap_or_default();
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(Refusal::Invalid("invalid credentials: missing password".to_owned()));
    }
    if ctx.is_locked_out(&username)? {
        return Err(Refusal::Denied);
    }
    // Where a user may not log in, the user does not exist: the answer does not reveal a correct password.
    let user = USERS.load(ctx, &username)?.filter(|user| user.settings.admits(ctx.client.ip()));
    let question = Verify {
        password: Zeroizing::new(password.to_owned()),
        hash: user.as_ref().map(|user| user.hash.clone()),
    };
    let matches = *ctx.lookup(&question)?;
    let Some(user) = user.filter(|_| matches) else {
        return Err(Refusal::LoginFailed { alias: username, text: "invalid username or password" });
    };
    Ok(Reply::login(Login {
        display_name: display_name(ctx, &username),
        metadata: vec![("username".to_owned(), username.clone())],
        proof: password_id(ctx, &user),
        settings: user.settings.clone(),
        custom_metadata: user.alias_metadata.pairs(),
        alias: username,
        ..Login::default()
    }))
}

/// Changes with the password. Reveals nothing about it.
fn password_id(ctx: &Context<'_>, user: &User) -> String {
    let id = ctx.txn.hmac(MountHmac::UserpassPassword, &[user.hash.as_bytes()]);
    hex(&id[..12])
}

/// A new password ends logins that wait for MFA codes.
fn resume(ctx: &mut Context<'_>, login: &Login) -> Result<bool, Refusal> {
    let user = USERS.load(ctx, &login.alias)?;
    Ok(user.is_some_and(|user| password_id(ctx, &user) == login.proof))
}

/// A token is renewed only while its user exists and has the same policies.
fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let user = USERS.require(ctx, &issuer.alias, "the user no longer exists")?;
    if user.settings.policies != issuer.policies {
        return Err(Refusal::Invalid("policies have changed, not renewing".to_owned()));
    }
    Ok(user.settings.clone())
}

const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "user", |name, user: &User| {
        // The client adds a password.
        HeldSecret::of(StolenKind::Passwords, format!("users/{name}"), [&user.hash])
            .rotated_by(format!("users/{name}/password"))
    })
};
