//! Checks the claims of a JWT whose signature is valid.

use super::role::{JWT_EXP_S_MAX, Role, Type};
use crate::requests::invalid;
use holdfast_connectors::google::Signer;
use holdfast_connectors::jwt::Claims;
use holdfast_contract::{Refusal, normal_name};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// Clocks may differ by this much, in seconds.
const CLOCK_S: u64 = 60;

/// What a login has proven. It is stored with the token as JSON, for renewals.
#[derive(Serialize, Deserialize)]
pub(super) struct Proof {
    /// The email address or the numeric ID of the service account.
    pub(super) subject: String,
    pub(super) is_identity_token: bool,
    /// Only for roles of the type `gce`.
    pub(super) machine: Option<Machine>,
}

/// The claim `google.compute_engine` of an identity token.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Machine {
    pub(super) project_id: String,
    pub(super) project_number: u64,
    pub(super) zone: String,
    pub(super) instance_id: String,
    pub(super) instance_name: String,
    pub(super) instance_creation_timestamp: u64,
}

pub(super) fn check(
    signer: Signer,
    claims: &Claims,
    name: &str,
    role: &Role,
    now_s: u64,
) -> Result<Proof, Refusal> {
    let claim = |name: &str| claims.get(name).unwrap_or(&Json::Null);
    let Some(expires_s) =
        claim("exp").as_u64().filter(|at_s| at_s.saturating_add(CLOCK_S) >= now_s)
    else {
        return Err(invalid("JWT is expired or does not have proper 'exp' claim"));
    };
    let start = claim("nbf");
    if !start.is_null() && start.as_u64().is_none_or(|at_s| at_s > now_s + CLOCK_S) {
        return Err(invalid(
            "JWT is not valid yet; unlike Vault, Holdfast checks nbf: correct the clock of its signer",
        ));
    }
    let (lifetime_s, setting) = match role.kind {
        Type::Iam => (role.max_jwt_exp_s, " (max_jwt_exp)"),
        Type::Gce => (JWT_EXP_S_MAX, ""),
    };
    if expires_s > now_s + lifetime_s + CLOCK_S {
        return Err(Refusal::Invalid(format!(
            "role requires that JWTs expire within {lifetime_s} seconds{setting}"
        )));
    }
    if !is_for_role(claim("aud"), name) {
        return Err(invalid(
            "the JWT claim 'aud' must end in \"vault/\" and the name of the role; unlike Vault, Holdfast also refuses a JWT without it",
        ));
    }
    let is_identity_token = signer == Signer::Google;
    let machine = if role.kind == Type::Gce {
        // A service account can put anything into a JWT that it signs itself.
        let machine = Machine::deserialize(&claim("google")["compute_engine"]).ok();
        let text = "expected JWT to have claims with GCE metadata; get an identity token from the metadata server with format=full";
        Some(machine.filter(|_| is_identity_token).ok_or_else(|| invalid(text))?)
    } else {
        None
    };
    Ok(Proof {
        subject: claim("sub").as_str().unwrap_or_default().to_owned(),
        is_identity_token,
        machine,
    })
}

/// Whether the audience of a JWT names this role. Without an audience, any JWT that the account has
/// signed for another service would log in.
fn is_for_role(audience: &Json, name: &str) -> bool {
    let is_it = |one: &Json| {
        let parts = one.as_str().and_then(|text| text.rsplit_once("vault/"));
        parts.is_some_and(|(_, role)| normal_name(role) == name)
    };
    match audience {
        Json::Array(all) => !all.is_empty() && all.iter().all(is_it),
        one => is_it(one),
    }
}
