//! `creds/{name}` and `sts/{name}`: users and temporary credentials with a lease.

use super::names::{self, Use};
use super::role::{Role, Type, compact};
use super::{root, upstream};
use crate::support::named_records::Named;
use crate::support::{cloud, object};
use holdfast_connectors::aws::{NewUser, Session, SessionKind, Task};
use holdfast_contract::{Call, Context, Lease, LeaseHandlers, NewLease, Object, Refusal, Reply};
use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

/// Default TTL of STS credentials in seconds.
const SESSION_S: u64 = 60 * 60;
/// Minimum TTL of STS credentials in seconds. AWS sets the limit.
const SESSION_S_MIN: u64 = 15 * 60;
/// Maximum length of an STS session name in characters. Longer names are truncated.
const SESSION_NAME_MAX: usize = 64;
/// Maximum length of the name of an IAM user's inline policy in characters. Longer role names are truncated.
const POLICY_NAME_MAX: usize = 128;

pub(super) static LEASES: LeaseHandlers = LeaseHandlers {
    create: Some(create),
    // Users have no own expiration, and temporary credentials cannot be renewed.
    renew: |_, _, _| Ok(()),
    revoke,
};

/// The data of a lease.
#[derive(Serialize, Deserialize)]
struct Leased {
    role: String,
    /// The name of the user or the session.
    name: String,
    /// Whether it is a user.
    is_user: bool,
    /// The AWS role to assume; empty if there is none.
    aws_role: String,
}

/// Chooses what to create. The pipeline commits it, then calls [`create`].
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = Role::ALL.require(ctx, name, &format!("unknown role: Role {name:?} not found"))?;
    role.check_complete()?;
    let settings = root::load(ctx)?;
    let template = &settings.username_template;
    let is_federated = role.federates_on_sts && call.path.as_str().starts_with("sts/");
    let is_user = role.kind == Type::User && !is_federated;
    if is_user && !settings.has_key() {
        // Without credentials, the pending lease of a user could not be revoked.
        upstream::ask(ctx, settings.account(), Task::FindCredentials)?;
    }
    let session_name = call.fields.text("role_session_name").unwrap_or_default();
    let made = if is_user {
        names::new(ctx, template, name, Use::User)?
    } else if role.kind != Type::AssumedRole {
        names::new(ctx, template, name, Use::Session)?
    } else if session_name.is_empty() {
        names::new(ctx, template, name, Use::AssumedRole)?
    } else {
        names::normalized(session_name, SESSION_NAME_MAX)
    };
    let mut lease = NewLease::new(&Leased {
        role: name.to_owned(),
        name: made,
        is_user,
        aws_role: aws_role(&role, call)?,
    });
    if is_user {
        let terms = root::TERMS.draft(ctx)?;
        (lease.ttl_s, lease.max_ttl_s) = (terms.ttl_s, terms.max_ttl_s);
    } else {
        let session_s = session_s(&role, call)?;
        (lease.ttl_s, lease.max_ttl_s) = (session_s, session_s);
        lease.renewable = false;
        let code = call.fields.text("mfa_code").unwrap_or_default();
        lease.secret = Zeroizing::new(code.to_owned());
    }
    Ok(Reply::leased(Object::new(), lease))
}

/// The AWS role that the caller has chosen.
fn aws_role(role: &Role, call: &Call) -> Result<String, Refusal> {
    let chosen = call.fields.text("role_arn").unwrap_or_default();
    match role.aws_roles.as_slice() {
        [] if chosen.is_empty() => Ok(String::new()),
        [only] if chosen.is_empty() => Ok(only.clone()),
        known if known.iter().any(|known| known == chosen) => Ok(chosen.to_owned()),
        _ => Err(Refusal::field("role_arn", "must be one of the role's role_arns")),
    }
}

/// The validity of temporary credentials in seconds.
fn session_s(role: &Role, call: &Call) -> Result<u64, Refusal> {
    let given = call.fields.seconds("ttl");
    let usual = Some(role.session_s).filter(|time| *time > 0);
    let wanted = given.filter(|time| *time > 0).or(usual).unwrap_or(SESSION_S);
    let longest = match role.session_max_s {
        0 => u64::MAX,
        longest => longest,
    };
    if wanted.min(longest) < SESSION_S_MIN {
        return Err(Refusal::field("ttl", "must be at least 15 minutes"));
    }
    Ok(wanted.min(longest))
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Object, Refusal> {
    let leased: Leased = lease.data()?;
    let role = Role::ALL.load(ctx, &leased.role)?.ok_or(Refusal::Denied)?;
    let account = root::load(ctx)?.account();
    let made = upstream::change(ctx, account, task(&role, &leased, lease)?)?;
    let key = made.keys.first().ok_or(Refusal::Internal("no key in the answer"))?;
    let token = Some(&*key.token).filter(|token| !token.is_empty());
    let mut data = object::of([
        ("access_key", json!(key.id)),
        ("secret_key", json!(*key.secret)),
        // The name changed; clients use either.
        ("security_token", json!(token)),
        ("session_token", json!(token)),
    ]);
    if !leased.is_user {
        data.insert("arn".to_owned(), made.arn.as_str().into());
        data.insert("ttl".to_owned(), lease.ttl_s.into());
    }
    Ok(data)
}

/// What to create. Refuses if the role has been changed since the lease was committed and does not allow it any more.
fn task(role: &Role, leased: &Leased, lease: &Lease) -> Result<Task, Refusal> {
    role.check_complete()?;
    let kind = match role.kind {
        Type::User if leased.is_user => {
            return Ok(Task::CreateUser(NewUser {
                name: leased.name.clone(),
                path: role.path.clone(),
                boundary: role.boundary.clone(),
                policies: role.policies.clone(),
                own_policy: compact(&role.own_policy),
                own_policy_name: names::normalized(&leased.role, POLICY_NAME_MAX),
                groups: role.groups.clone(),
                tags: role.user_tags.clone(),
            }));
        }
        _ if leased.is_user => return Err(Refusal::Denied),
        Type::AssumedRole if role.aws_roles.contains(&leased.aws_role) => SessionKind::AssumedRole,
        Type::User if role.federates_on_sts => SessionKind::FederationToken,
        Type::FederationToken => SessionKind::FederationToken,
        Type::SessionToken => SessionKind::SessionToken,
        Type::User | Type::AssumedRole => return Err(Refusal::Denied),
    };
    Ok(Task::Open(Session {
        kind,
        name: leased.name.clone(),
        duration_s: lease.ttl_s.max(SESSION_S_MIN),
        role: leased.aws_role.clone(),
        external_id: role.external_id.clone(),
        policies: role.policies.clone(),
        // White space counts toward STS's limit of 2,048 characters.
        own_policy: compact(&role.own_policy),
        groups: role.groups.clone(),
        mfa_serial: role.mfa_serial.clone(),
        mfa_code: Zeroizing::new(lease.secret.clone()),
        tags: role.session_tags.clone(),
    }))
}

/// Temporary credentials cannot be revoked. They end with their lease.
fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let leased: Leased = lease.data()?;
    if !leased.is_user {
        return Ok(());
    }
    let account = root::load(ctx)?.account();
    let done = upstream::change(ctx, account, Task::RemoveUser(leased.name))?;
    cloud::check_removed(ctx, lease, done.removed)
}
