//! AWS: users and roles of AWS log in with a signed request (`iam`).

mod accounts;
mod arn;
mod config;
mod endpoint;
mod import;
mod request;
mod role;
mod role_path;
mod rotation;
mod unsupported_fields;

use crate::requests::{display_name, invalid};
use crate::short;
use config::{CONFIG, Config};
use holdfast_contract::fields::{public, secret, text};
use holdfast_contract::{
    AliasMetadata, Call, Class, Context, Field, FieldKind, Guard, Issuer, Kind, Login, Method,
    Refusal, Reply, Route, TokenSettings, join,
};
use request::{Signer, Verdict, WhoSigned};

/// The kind.
pub(crate) static AWS: Kind = Kind::new(
    "aws",
    Class::Auth,
    "Log in as an AWS IAM user or role.",
    &[config::ROUTES, rotation::ROUTES, accounts::ROUTES, ROUTES, role::ROUTES],
)
.held(&[config::HELD])
.imports(&[&[crate::import::record(import::put)]])
.renew_login(renew)
.without_lockout();

static LOGIN: [Field; 5 + unsupported_fields::LOGIN.len()] = join(
    [
        public("role", FieldKind::Name, "Name of the role; by default that of the AWS principal."),
        text("iam_http_request_method", "`POST`, or `GET` for a presigned URL."),
        // A presigned URL is a credential, so audit records hash it.
        secret("iam_request_url", "URL of the signed request, base64."),
        text("iam_request_body", "Body of the signed request, base64."),
        Field::new(
            "iam_request_headers",
            FieldKind::Any,
            "Headers of the signed request: an object, or its JSON text in base64.",
        ),
    ],
    unsupported_fields::LOGIN,
);

static ROUTES: &[Route] = &[Route::new(
    "login",
    "Logs in with a signed request to AWS STS.",
    &LOGIN,
    &[Method::write(login)],
)
.guard(Guard::Open)];

/// AWS is asked first, so that only those with an AWS account learn anything about roles.
fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.draft(ctx)?;
    let question = WhoSigned::parse(&call.fields, &config).map_err(Refusal::Invalid)?;
    let verdict = ctx.lookup(&question)?;
    let signer = signer(&verdict)?;
    let principal = arn::canonical(&signer.arn)
        .ok_or_else(|| invalid("only users and roles of AWS can log in"))?;
    let name = match call.fields.text("role").unwrap_or_default() {
        "" => holdfast_contract::normal_name(arn::short_name(&principal)),
        name => short("role", name)?.to_owned(),
    };
    let unique_id = signer.unique_id();
    let role = match role::ROLES.load(ctx, &name)? {
        Some(role)
            if role.settings.admits(ctx.client.ip())
                && role.admits(ctx, &principal, Some(unique_id))? =>
        {
            role
        }
        _ => {
            return Err(invalid("the role does not exist, or is not for this AWS principal"));
        }
    };
    role.record_unique_id(ctx, &name, &principal, unique_id)?;
    let canonical = if config.omits_user_paths {
        arn::without_path(&principal, ":user/")
    } else {
        principal.clone()
    };
    let alias = match config.iam_alias.as_str() {
        "unique_id" => unique_id,
        "canonical_arn" => &canonical,
        "full_arn" => &signer.arn,
        _ => &role.id,
    };
    // For a session, the names of the role and of the session.
    let session = signer.arn.split_once(":assumed-role/");
    let user = session.map_or_else(|| arn::short_name(&principal), |(_, names)| names);
    let of_alias = metadata(&config, signer, &canonical);
    let role_id = ("role_id".to_owned(), role.id.clone());
    Ok(Reply::login(Login {
        alias: alias.to_owned(),
        display_name: display_name(ctx, user),
        metadata: of_alias.iter().cloned().chain([role_id]).collect(),
        alias_metadata: AliasMetadata::Own(of_alias),
        role: name,
        settings: role.settings.clone(),
        custom_metadata: role.alias_metadata.pairs(),
        proof: principal,
        ..Login::default()
    }))
}

fn signer(verdict: &Verdict) -> Result<&Signer, Refusal> {
    let refused = "AWS does not accept the signed request";
    match verdict {
        Verdict::Signed(signer) => Ok(signer),
        Verdict::Refused(None) => Err(Refusal::Invalid(refused.to_owned())),
        Verdict::Refused(Some(code)) => Err(Refusal::Invalid(format!("{refused} ({code})"))),
        Verdict::Throttled => {
            Err(Refusal::RateLimited("AWS STS is throttling requests; try again later".to_owned()))
        }
    }
}

fn metadata(config: &Config, signer: &Signer, principal: &str) -> Vec<(String, String)> {
    let pair = |name: &String| {
        let value = match name.as_str() {
            "account_id" => signer.account.as_str(),
            "auth_type" => "iam",
            "canonical_arn" => principal,
            "client_arn" => &signer.arn,
            "client_user_id" => signer.unique_id(),
            // No EC2 instance is inferred.
            _ => return None,
        };
        Some((name.clone(), value.to_owned()))
    };
    config.iam_metadata.iter().filter_map(pair).collect()
}

/// A token is renewed only while its role has the same policies and is still for its AWS principal.
fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let role = match role::ROLES.load(ctx, &issuer.role)? {
        Some(role) if role.admits(ctx, &issuer.proof, None)? => role,
        _ => {
            let text = "the role does not exist any more, or is not for this AWS principal";
            return Err(Refusal::Invalid(text.to_owned()));
        }
    };
    if role.settings.policies != issuer.policies {
        let text = "policies have changed, not renewing";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(role.settings.clone())
}
