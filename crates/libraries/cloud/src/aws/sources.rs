//! Chooses the source of credentials, and asks it.

use super::Key;
use super::profile_files::PROFILE_FILES;
use crate::{Error, Expiring, io};
use reqsign_aws_core::{
    AssumeRoleWithWebIdentityCredentialProvider, Credential, ECSCredentialProvider,
    EnvCredentialProvider, IMDSv2CredentialProvider, SharedConfig,
};
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, ProvideCredential as _};
use std::error::Error as _;
use std::fmt::Display;
use std::path::Path;
use zeroize::Zeroizing;

const VARIABLES: &str = "environment variables";
const WEB_IDENTITY: &str = "the web identity token (AWS_WEB_IDENTITY_TOKEN_FILE)";
const FILES: &str = "the shared credentials and config files";
const CONTAINER: &str = "the container credentials endpoint";
const INSTANCE: &str = "the EC2 instance metadata service";

/// The agents of ECS and of EKS Pod Identity, which use plain HTTP.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];

/// The name of a source, and its credentials.
type Found = (&'static str, Expiring<Key>);

type Provided = reqsign_core::Result<Option<Credential>>;

pub(super) async fn load(context: &Context) -> Result<Found, Error> {
    if are_set(context, ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])? {
        let provider = EnvCredentialProvider::new();
        return found(VARIABLES, provider.provide_credential(context).await);
    }
    if are_set(context, ["AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"])? {
        return found(WEB_IDENTITY, web_identity(context).await);
    }
    if let Some(credential) = profile(context).await? {
        return found(FILES, Ok(Some(credential)));
    }
    if let Some(url) = container_url(context)? {
        let mut provider = ECSCredentialProvider::new().with_endpoint(url);
        // As in AWS's SDKs, the file takes precedence over the variable with the token.
        if let Some(path) = context.env_var("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            provider = provider.with_auth_token_file(path);
        }
        return found(CONTAINER, provider.provide_credential(context).await);
    }
    instance(context).await
}

/// Whether both variables are set. One without the other is an error.
fn are_set(context: &Context, [one, other]: [&str; 2]) -> Result<bool, Error> {
    let is_set = context.env_var(one).is_some();
    if is_set != context.env_var(other).is_some() {
        let why = format!("set both {one} and {other}, or neither");
        return Err(failed(VARIABLES, why));
    }
    Ok(is_set)
}

async fn web_identity(context: &Context) -> Provided {
    let name = context.env_var("AWS_ROLE_SESSION_NAME");
    let mut provider = AssumeRoleWithWebIdentityCredentialProvider::new()
        .with_role_session_name(name.unwrap_or_else(|| "holdfast".to_owned()));
    let files = SharedConfig::new();
    if let Some(region) = files.resolve_region(context).await? {
        provider = provider.with_region(region).with_regional_sts_endpoint();
    }
    provider.provide_credential(context).await
}

/// The keys of the selected profile; `None` if it says nothing about credentials.
async fn profile(context: &Context) -> Result<Option<Credential>, Error> {
    for (variable, usual) in PROFILE_FILES {
        check_readable(context, variable, usual)?;
    }
    let files = SharedConfig::new();
    let profile = files.load(context).await.map_err(|why| failed(FILES, why))?;
    let refused = |what: &str| failed(FILES, format!("the profile {:?} {what}", profile.name()));
    let setting = |name: &str| profile.get(name).filter(|text| !text.is_empty());
    let unsupported = |name: &str| {
        refused(&format!(
            "has {name}, which is not supported; use `aws configure export-credentials --format env`"
        ))
    };
    // With a role, the profile's keys are not its identity.
    if setting("role_arn").is_some() {
        return Err(unsupported("role_arn"));
    }
    let others = ["credential_process", "login_session", "sso_session", "sso_start_url"];
    let other = others.into_iter().find(|name| profile.get(name).is_some());
    match (setting("aws_access_key_id"), setting("aws_secret_access_key"), other) {
        (Some(id), Some(secret), _) => Ok(Some(Credential {
            access_key_id: id.to_owned(),
            secret_access_key: secret.to_owned(),
            session_token: setting("aws_session_token").map(str::to_owned),
            expires_in: None,
        })),
        (None, None, Some(name)) => Err(unsupported(name)),
        (None, None, None) if profile.name() == "default" => Ok(None),
        _ => Err(refused("must have aws_access_key_id and aws_secret_access_key")),
    }
}

/// The library takes a file that it cannot read for an empty one.
fn check_readable(context: &Context, variable: &str, usual: &str) -> Result<(), Error> {
    let usual = context.expand_home_dir(usual);
    let path = match context.env_var(variable) {
        Some(path) => Some(context.expand_home_dir(&path).unwrap_or(path)),
        None => usual.filter(|path| Path::new(path).exists()),
    };
    let Some(path) = path else {
        return Ok(());
    };
    io::read(Path::new(&path)).map(drop).map_err(|why| failed(FILES, why))
}

/// The endpoint of ECS or EKS Pod Identity; `None` if there is none.
pub(super) fn container_url(context: &Context) -> Result<Option<String>, Error> {
    let relative = context.env_var("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let url = relative.map(|path| format!("http://{}{path}", CONTAINER_HOSTS[0]));
    match url.or_else(|| context.env_var("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
        Some(url) if !io::is_protected(&url, &CONTAINER_HOSTS) => Err(failed(
            CONTAINER,
            "its URI must use HTTPS, a loopback address, or the address of the ECS or EKS agent",
        )),
        url => Ok(url),
    }
}

async fn instance(context: &Context) -> Result<Found, Error> {
    let mut provider = IMDSv2CredentialProvider::new().with_imdsv1_fallback();
    if let Some(url) = context.env_var("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
        provider = provider.with_endpoint(url.trim_end_matches('/'));
    }
    let why = match provider.provide_credential(context).await {
        Ok(None) => "AWS_EC2_METADATA_DISABLED is true".to_owned(),
        Err(why) => format!("{INSTANCE} gives none: {}", reason(&why)),
        provided => return found(INSTANCE, provided),
    };
    Err(Error(format!(
        "no AWS credentials: the environment has no access key, web identity or container credentials, and {why}"
    )))
}

fn found(source: &'static str, provided: Provided) -> Result<Found, Error> {
    let credential = provided
        .map_err(|why| failed(source, reason(&why)))?
        .filter(|it| !it.access_key_id.is_empty() && !it.secret_access_key.is_empty())
        .ok_or_else(|| failed(source, "there is no access key"))?;
    let key = Key {
        id: credential.access_key_id,
        secret: Zeroizing::new(credential.secret_access_key),
        token: Zeroizing::new(credential.session_token.unwrap_or_default()),
    };
    let expires = credential.expires_in.map(Timestamp::as_system_time);
    Ok((source, Expiring::new(key, expires)))
}

fn failed(source: &str, why: impl Display) -> Error {
    Error(format!("cannot get AWS credentials from {source}: {why}"))
}

/// The text of an error, with its cause if that is a file or a connection. The errors of parsers
/// can quote a response with credentials.
fn reason(error: &reqsign_core::Error) -> String {
    let cause = error.source();
    let text = match cause.and_then(|cause| cause.downcast_ref::<reqsign_core::Error>()) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    };
    io::shortened(&text)
}
