//! Google Cloud: service accounts (`iam`) and instances of Compute Engine (`gce`) log in with a JWT.
//!
//! A login verifies the JWT, and then asks Google for the current state of the account and the
//! instance. A renewal asks again.

mod claims;
mod config;
mod import;
mod lookups;
mod role;
mod rotation;

use crate::requests::{display_name, invalid, log_refused};
use crate::short;
use claims::Proof;
use config::{CONFIG, Config};
use holdfast_connectors::google::Account;
use holdfast_connectors::jwt::TOKEN_BYTES_MAX;
use holdfast_contract::fields::{public, secret};
use holdfast_contract::{
    Call, Class, Context, FieldKind, FormatGate, Guard, Issuer, Kind, Login, Method, Refusal,
    Reply, Route, TokenSettings,
};
use lookups::{Ancestry, Describe, Inspect, Verify};
use role::{Role, Type};
use zeroize::Zeroizing;

/// The kind.
pub(crate) static GCP: Kind = Kind::new(
    "gcp",
    Class::Auth,
    "Log in as a Google Cloud service account or Compute Engine instance.",
    &[config::ROUTES, rotation::ROUTES, ROUTES, role::ROUTES],
)
.held(&[config::HELD])
.since_format(FormatGate::GCP_AUTH)
.imports(&[&[crate::import::record(import::put)]])
.renew_login(renew)
.without_lockout();

/// The states in which an instance can log in.
const ACTIVE: [&str; 3] = ["PROVISIONING", "STAGING", "RUNNING"];

static ROUTES: &[Route] = &[Route::new(
    "login",
    "Logs in with a JWT that Google or a service account has signed.",
    &[
        public("role", FieldKind::Name, "Name of the role."),
        secret("jwt", "A JWT whose audience ends with `vault/ROLE`: an identity token, or for `iam` one that the service account has signed."),
    ],
    &[Method::write(login)],
)
.guard(Guard::Open)];

fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = short("role", call.fields.text("role").unwrap_or_default())?;
    let token = call.fields.text("jwt").unwrap_or_default().trim();
    if name.is_empty() {
        return Err(invalid("role is required"));
    }
    if token.is_empty() || token.len() > TOKEN_BYTES_MAX {
        let text = format!("jwt argument is required, with at most {TOKEN_BYTES_MAX} bytes");
        return Err(Refusal::Invalid(text));
    }
    let unverified = |ctx: &Context<'_>, why: &str| {
        log_refused(ctx, why);
        invalid(
            "the role does not exist or is not for this address, or no key of Google or of the JWT's subject has signed the JWT",
        )
    };
    let role = role::ROLES
        .load(ctx, name)?
        .filter(|role| role.settings.admits(ctx.client.ip()))
        .ok_or_else(|| unverified(ctx, "there is no such role for this address"))?;
    let config = CONFIG.draft(ctx)?;
    let verified = ctx.lookup(&Verify {
        token: Zeroizing::new(token.to_owned()),
        endpoint: config.endpoint("api").to_owned(),
    })?;
    let Some((signer, claims)) = &*verified else {
        return Err(unverified(ctx, "the signature of the JWT is not valid"));
    };
    let mut proof =
        claims::check(*signer, claims, name, &role, ctx.txn.checked_date(ctx.now_ms())?.unix_s())?;
    let account = authorize(ctx, &config, &role, &proof)?;
    // An account that is created again with the same address must not renew the token.
    proof.subject.clone_from(&account.unique_id);
    let machine = proof.machine.as_ref();
    let groups = if role.add_group_aliases {
        let project = machine.map_or(&account.project_id, |machine| &machine.project_id);
        let ancestry = Ancestry(config.account(ctx, "crm")?, project.clone());
        ctx.lookup(&ancestry)?.to_vec()
    } else {
        Vec::new()
    };
    let alias = match machine {
        Some(machine) if config.gce_alias == "instance_id" => {
            format!("gce-{}", machine.instance_id)
        }
        None if config.iam_alias == "unique_id" => account.unique_id.clone(),
        _ => role.id.clone(),
    };
    let user = machine.map_or(&account.email, |machine| &machine.instance_name);
    Ok(Reply::login(Login {
        alias,
        groups,
        display_name: display_name(ctx, user),
        metadata: metadata(&config, name, &account, &proof),
        role: name.to_owned(),
        proof: serde_json::to_string(&proof).map_err(|_| Refusal::Internal("invalid proof"))?,
        settings: role.settings.clone(),
        custom_metadata: role.alias_metadata.pairs(),
        ..Login::default()
    }))
}

/// Checks the bindings of a role against what Google says now.
fn authorize(
    ctx: &mut Context<'_>,
    config: &Config,
    role: &Role,
    proof: &Proof,
) -> Result<Account, Refusal> {
    if (role.kind == Type::Gce) != proof.machine.is_some() {
        return Err(invalid("the type of the role has changed"));
    }
    if role.kind == Type::Iam && proof.is_identity_token && !role.allow_gce_inference {
        return Err(invalid(
            "the role does not allow GCE inference: allow_gce_inference=false refuses identity tokens of Google, unlike in Vault; set it to true to accept them",
        ));
    }
    let describe = Describe(config.account(ctx, "iam")?, proof.subject.clone());
    let found = ctx.lookup(&describe)?;
    let is_subject = |it: &Account| it.unique_id == proof.subject || it.email == proof.subject;
    let Some(account) = Option::clone(&found).filter(|it| is_subject(it) && !it.disabled) else {
        return Err(invalid(
            "could not find service account: it is deleted or disabled, or the auth method lacks the permission iam.serviceAccounts.get on it; unlike Vault, Holdfast refuses a disabled account: enable it",
        ));
    };
    if !role.admits_account(&account) {
        return Err(invalid("the service account is not authorized for role"));
    }
    let machine = proof.machine.as_ref();
    let project = machine.map_or(&account.project_id, |machine| &machine.project_id);
    if !role.projects.is_empty() && !role.projects.contains(project) {
        return Err(invalid("the service account or instance is not in bound projects"));
    }
    let Some(machine) = machine else {
        return Ok(account);
    };
    if !role.admits_zone(&machine.zone) {
        return Err(invalid("instance not in bound zones or regions"));
    }
    let inspect = Inspect {
        by: config.account(ctx, "compute")?,
        machine: machine.clone(),
        groups: role.instance_groups.clone(),
        has_regional_groups: role.zones.is_empty(),
    };
    let found = ctx.lookup(&inspect)?;
    let found = Option::as_ref(&found).filter(|(instance, _)| {
        instance.id == machine.instance_id && ACTIVE.contains(&instance.status.as_str())
    });
    let Some((instance, is_in_group)) = found else {
        return Err(invalid("unable to find instance: it was deleted, replaced or stopped"));
    };
    let has = |(key, value): (&String, &String)| instance.labels.get(key) == Some(value);
    if !role.labels.iter().all(has) {
        return Err(invalid("instance missing bound label"));
    }
    if !role.instance_groups.is_empty() && !*is_in_group {
        return Err(invalid("instance is not part of instance groups of the role"));
    }
    Ok(account)
}

fn metadata(
    config: &Config,
    role: &str,
    account: &Account,
    proof: &Proof,
) -> Vec<(String, String)> {
    let machine = proof.machine.as_ref();
    let pair = |name: &String| {
        let value = match (name.as_str(), machine) {
            ("role", _) => role.to_owned(),
            ("service_account_id", _) => account.unique_id.clone(),
            ("service_account_email", _) => account.email.clone(),
            ("project_id", None) => account.project_id.clone(),
            ("project_id", Some(it)) => it.project_id.clone(),
            ("project_number", Some(it)) => it.project_number.to_string(),
            ("zone", Some(it)) => it.zone.clone(),
            ("instance_id", Some(it)) => it.instance_id.clone(),
            ("instance_name", Some(it)) => it.instance_name.clone(),
            ("instance_creation_timestamp", Some(it)) => it.instance_creation_timestamp.to_string(),
            _ => return None,
        };
        Some((name.clone(), value))
    };
    let names = match machine {
        Some(_) => &config.gce_metadata,
        None => &config.iam_metadata,
    };
    names.iter().filter_map(pair).collect()
}

/// A token is renewed only while its role has the same policies, and still admits its account and instance.
fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let role =
        role::ROLES.load(ctx, &issuer.role)?.ok_or_else(|| invalid("the role no longer exists"))?;
    if role.settings.policies != issuer.policies {
        return Err(invalid("policies on the role have changed, cannot renew"));
    }
    let proof = serde_json::from_str::<Proof>(&issuer.proof)
        .map_err(|_| Refusal::Internal("invalid proof"))?;
    let config = CONFIG.draft(ctx)?;
    authorize(ctx, &config, &role, &proof)?;
    Ok(role.settings.clone())
}
