//! Userpass: people log in with a name and a password.
//!
//! Names are not case-sensitive. Wrong passwords and unknown users get the same answer after the same work,
//! except that the time reveals users with a bcrypt hash until their password is changed.

mod own_password;

use crate::fields::{CustomMetadata, LOGIN_FIELDS, update_settings};
use crate::password::{Hash, PASSWORD_BYTES_MAX, Verify, bcrypt_fault};
use crate::requests::{display_name, hex};
use crate::written_form::Written;
use holdfast_contract::fields::{flag, public, secret};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld, StolenKind};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Callback, Class, Context, Field, FieldKind, FormatGate, Guard, Issuer, Kind,
    Login, Method, MountHmac, Object, Refusal, Reply, Route, ScanGuard, Stored, TOKEN_POLICIES,
    TokenSettings, TxnError, check_length, join,
};
use holdfast_types::rfc3339;
use own_password::{INVITATION_TTL, Invitation};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The kind.
pub(crate) static USERPASS: Kind = Kind::new(
    "userpass",
    Class::Auth,
    "Log in with a username and password.",
    &[ROUTES, own_password::ROUTES],
)
.revived(USERS.folder, Callback::Confined(delete_revived))
.held(&[HELD])
.imports(&[&[crate::import::record(crate::import::put)]])
.renew_login(renew)
.resume_login(resume);

const USERNAME: Field = public("username", FieldKind::Name, "Name of the user.").in_path();
const PASSWORD: Field = secret("password", "The user's password.");
const PASSWORD_HASH: Field = secret("password_hash", "A bcrypt hash instead of the password.");

const ALLOW_CHANGE: Field = flag(
    "allow_password_change",
    "Let the user change the password with the current one. An invitation turns it on.",
);
const OFFBOARDED: Field =
    flag("offboarded", "For a deletion: the user stays deleted after a restore in place.")
        .in_query();

static USER: [Field; 6 + LOGIN_FIELDS.len()] = join(
    [USERNAME, PASSWORD, PASSWORD_HASH, INVITATION_TTL, ALLOW_CHANGE, OFFBOARDED],
    LOGIN_FIELDS,
);

static ROUTES: &[Route] = &[
    Route::new("users", "Lists the users.", &[], &[Method::list(list)]),
    Route::new(
        "users/{username}",
        "A user: password and settings of issued tokens.",
        &USER,
        &[Method::read(read), Method::write(write), Method::delete(delete)],
    )
    .merges()
    .exists(|ctx, call| Ok(load(ctx, call.param("username"))?.is_some())),
    Route::new(
        "users/{username}/password",
        "Changes a user's password.",
        &[USERNAME, PASSWORD, PASSWORD_HASH, INVITATION_TTL],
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
    /// While it is set, `hash` is that of the invitation, and the user cannot log in.
    invitation: Option<Invitation>,
    allow_password_change: bool,
    /// When the previous user of this name was offboarded; 0 = never. A later time is this user's own offboarding.
    predecessor_ended_ms: u64,
}

impl Stored for User {
    const VERSION: u8 = 4;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::ALIAS_METADATA, members: &["alias_metadata"] },
        Appended { format: FormatGate::WRITTEN_FORMS, members: &["written"] },
        Appended {
            format: FormatGate::INVITATIONS,
            members: &["invitation", "allow_password_change", "predecessor_ended_ms"],
        },
    ];
}

fn username(call: &Call) -> Result<&str, Refusal> {
    crate::short("username", call.param("username"))
}

const USERS: Collection<User> = Collection::new("user");

/// What identifies an offboarded user after the record was deleted.
fn credential(ctx: &Context<'_>, name: &str) -> String {
    format!("{}/user/{name}", ctx.mount.id)
}

/// A user, unless a restore has brought the record back after an offboarding.
fn load(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<User>>, Refusal> {
    let user = USERS.load(ctx, name)?;
    if user.is_none() || !ctx.txn.was_restored_since(0) {
        return Ok(user);
    }
    let ended_ms = ctx.txn.credential_ended_ms(&credential(ctx, name))?;
    Ok(user.filter(|user| ended_ms <= user.predecessor_ended_ms))
}

fn delete_revived(ctx: &mut Context<'_>, path: &[String]) -> Result<(), Refusal> {
    let [name] = path else {
        return Err(TxnError::Corrupt("user").into());
    };
    if load(ctx, name)?.is_none() { USERS.delete(ctx, name) } else { Ok(()) }
}

fn store(ctx: &mut Context<'_>, call: &Call, user: &User) -> Result<Reply, Refusal> {
    USERS.store(ctx, call.param("username"), user)?;
    // Earlier releases ignore the field, so a client must be able to tell that it has had its effect.
    let Some(invitation) =
        user.invitation.as_ref().filter(|_| call.fields.has(INVITATION_TTL.name))
    else {
        return Ok(Reply::none());
    };
    let expires = rfc3339(ctx.txn.date(invitation.expires_ms));
    Ok(Reply::json(json!({ "invitation_expire_time": expires })))
}

fn list(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(USERS.names(ctx, ScanGuard::PointInTime)?)
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let user = load(ctx, call.param("username"))?.ok_or(Refusal::NotFound)?;
    let mut data = Object::new();
    user.settings.show(&mut data);
    user.alias_metadata.show(&mut data);
    // Older clients read these names.
    data.insert("policies".to_owned(), Json::from(user.settings.policies.clone()));
    data.insert("ttl".to_owned(), Json::from(user.settings.ttl_s));
    data.insert("max_ttl".to_owned(), Json::from(user.settings.max_ttl_s));
    user.written.show(&mut data, &[]);
    if user.allow_password_change {
        data.insert(ALLOW_CHANGE.name.to_owned(), true.into());
    }
    if let Some(invitation) = &user.invitation {
        let expires = rfc3339(ctx.txn.date(invitation.expires_ms));
        data.insert("invitation_expire_time".to_owned(), expires.into());
        data.insert("invitation_open".to_owned(), invitation.is_open(ctx).into());
    }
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
    if call.fields.boolean(OFFBOARDED.name) == Some(true) {
        return Err(Refusal::field(OFFBOARDED.name, "is only for a deletion"));
    }
    let known = load(ctx, username(call)?)?;
    let mut user = known.as_deref().cloned().unwrap_or_default();
    if known.is_none() {
        user.predecessor_ended_ms =
            ctx.txn.credential_ended_ms(&credential(ctx, username(call)?))?;
    }
    update_settings(&mut user.settings, &call.fields)?;
    user.written.update(ctx, &call.fields, &user.settings)?;
    user.alias_metadata.update(&call.fields)?;
    match new_hash(ctx, call)? {
        Some(hash) => set_password(ctx, call, &mut user, hash)?,
        None if known.is_some() && !call.fields.has(INVITATION_TTL.name) => {}
        None => return Err(missing_password()),
    }
    if let Some(is_allowed) = call.fields.boolean(ALLOW_CHANGE.name) {
        user.allow_password_change = is_allowed;
    }
    store(ctx, call, &user)
}

/// Replaces the password or the invitation of a user.
fn set_password(
    ctx: &mut Context<'_>,
    call: &Call,
    user: &mut User,
    hash: String,
) -> Result<(), Refusal> {
    (user.hash, user.invitation) = (hash, Invitation::of_call(ctx, call)?);
    user.allow_password_change |= user.invitation.is_some();
    Ok(())
}

fn known(ctx: &mut Context<'_>, call: &Call) -> Result<User, Refusal> {
    let user = load(ctx, call.param("username"))?.map(Arc::unwrap_or_clone);
    user.ok_or_else(|| Refusal::Invalid("username does not exist".to_owned()))
}

fn change_password(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut user = known(ctx, call)?;
    let hash = new_hash(ctx, call)?.ok_or_else(missing_password)?;
    set_password(ctx, call, &mut user, hash)?;
    store(ctx, call, &user)
}

fn change_policies(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut user = known(ctx, call)?;
    user.settings.update(&call.fields)?;
    user.written.update(ctx, &call.fields, &user.settings)?;
    store(ctx, call, &user)
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("username");
    if call.fields.boolean(OFFBOARDED.name) == Some(true) {
        if !ctx.txn.supports(FormatGate::INVITATIONS)? {
            return Err(TxnError::NeedsUpgrade(OFFBOARDED.name).into());
        }
        let after_ms = USERS.load(ctx, name)?.map_or(0, |user| user.predecessor_ended_ms + 1);
        ctx.txn.end_credential(&credential(ctx, name), after_ms, 0)?;
    }
    USERS.delete(ctx, name)?;
    Ok(Reply::none())
}

/// The user whose password or invitation a call has, if `is_usable`. Every other case gets the error `wrong`.
fn verified(
    ctx: &mut Context<'_>,
    call: &Call,
    is_usable: fn(&Context<'_>, &User) -> bool,
    wrong: &'static str,
) -> Result<Arc<User>, Refusal> {
    let username = username(call)?.to_owned();
    let password = call.fields.text("password").unwrap_or_default();
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(Refusal::Invalid("invalid credentials: missing password".to_owned()));
    }
    if ctx.is_locked_out(&username)? {
        return Err(Refusal::Denied);
    }
    // Where a user may not log in, the user does not exist: the answer does not reveal a correct password.
    let user = load(ctx, &username)?
        .filter(|user| user.settings.admits(ctx.client.ip()) && is_usable(ctx, user));
    let question = Verify {
        password: Zeroizing::new(password.to_owned()),
        hash: user.as_ref().map(|user| user.hash.clone()),
    };
    let matches = *ctx.lookup(&question)?;
    user.filter(|_| matches).ok_or(Refusal::LoginFailed { alias: username, text: wrong })
}

fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let has_password = |_: &Context<'_>, user: &User| user.invitation.is_none();
    let user = verified(ctx, call, has_password, "invalid username or password")?;
    let username = username(call)?.to_owned();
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
    let user = load(ctx, &login.alias)?;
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
