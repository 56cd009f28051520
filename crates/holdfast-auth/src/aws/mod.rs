//! AWS: users and roles of AWS log in with a signed request (`iam`).

mod arn;
mod request;
mod role;
mod unused;

use crate::fields::{list, public, text};
use crate::requests::{display_name, texts};
use crate::short;
use holdfast_barrier::{Appended, Stored};
use holdfast_contract::{
    Call, Class, Context, Field, FieldKind, Guard, InertFields, Issuer, Kind, Login, Method,
    Refusal, Reply, Route, TokenSettings, join,
};
use request::{Signer, WhoSigned};
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::Url;

/// The kind.
pub(crate) static AWS: Kind = Kind::new(
    "aws",
    Class::Auth,
    "Log in as an AWS IAM user or role.",
    &[ROUTES, role::ROUTES],
)
.renew_login(renew)
.without_lockout();

/// What `iam_alias` can be.
const ALIASES: [&str; 4] = ["role_id", "unique_id", "canonical_arn", "full_arn"];
/// What `iam_metadata` can contain, apart from `default`.
const METADATA: [&str; 5] = [
    "account_id",
    "auth_type",
    "canonical_arn",
    "client_arn",
    "client_user_id",
];

static CLIENT: [Field; 5 + unused::CLIENT.len()] = join(
    [
        text(
            "sts_endpoint",
            "URL of AWS STS; by default that of the region or the global one.",
        ),
        text("sts_region", "Region of AWS STS."),
        text(
            "iam_server_id_header_value",
            "Value that X-Vault-AWS-IAM-Server-ID must have in signed requests, so that requests for other servers are not accepted.",
        ),
        list(
            "allowed_sts_header_values",
            "Additional headers that signed requests can have.",
        ),
        unused::SECRET_KEY,
    ],
    unused::CLIENT,
);

static IDENTITY: [Field; 2 + unused::IDENTITY.len()] = join(
    [
        text(
            "iam_alias",
            "Name of the entity alias: `role_id`, `unique_id`, `canonical_arn` or `full_arn`.",
        ),
        list("iam_metadata", "Metadata of issued tokens."),
    ],
    unused::IDENTITY,
);

static LOGIN: [Field; 5 + unused::LOGIN.len()] = join(
    [
        public(
            "role",
            FieldKind::Name,
            "Name of the role; by default that of the AWS principal.",
        ),
        text("iam_http_request_method", "`POST`."),
        text("iam_request_url", "URL of the signed request, base64."),
        text("iam_request_body", "Body of the signed request, base64."),
        Field::new(
            "iam_request_headers",
            FieldKind::Any,
            "Headers of the signed request: an object, or its JSON text in base64.",
        ),
    ],
    unused::LOGIN,
);

static ROUTES: &[Route] = &[
    Route::new(
        "config/client",
        "The STS endpoint and the headers of signed requests.",
        &CLIENT,
        &[
            Method::read(read_config),
            Method::write(write_config),
            Method::delete(delete_config),
        ],
    ),
    Route::new(
        "config/identity",
        "The name of entity aliases and the metadata of tokens.",
        &IDENTITY,
        &[Method::read(read_identity), Method::write(write_identity)],
    ),
    Route::new(
        "login",
        "Logs in with a signed request to AWS STS.",
        &LOGIN,
        &[Method::write(login)],
    )
    .guard(Guard::Open),
];

#[derive(Clone, Serialize, Deserialize)]
struct Config {
    sts_endpoint: String,
    sts_region: String,
    iam_server_id_header_value: String,
    allowed_sts_header_values: Vec<String>,
    iam_alias: String,
    iam_metadata: Vec<String>,
    inert_of_client: InertFields,
    inert_of_identity: InertFields,
}

impl Stored for Config {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: 3,
        members: &["inert_of_client", "inert_of_identity"],
    }];
}

impl Default for Config {
    fn default() -> Self {
        Self {
            sts_endpoint: String::new(),
            sts_region: String::new(),
            iam_server_id_header_value: String::new(),
            allowed_sts_header_values: Vec::new(),
            iam_alias: "role_id".to_owned(),
            iam_metadata: vec!["account_id".to_owned(), "auth_type".to_owned()],
            inert_of_client: InertFields::default(),
            inert_of_identity: InertFields::default(),
        }
    }
}

impl Config {
    fn endpoint(&self) -> String {
        match (self.sts_endpoint.as_str(), self.sts_region.as_str()) {
            ("", "") => "https://sts.amazonaws.com/".to_owned(),
            ("", region) => format!("https://sts.{region}.amazonaws.com/"),
            (endpoint, _) => endpoint.to_owned(),
        }
    }
}

fn config(ctx: &mut Context<'_>) -> Result<Config, Refusal> {
    let name = ctx.root().with("config");
    let known = ctx.txn.load::<Config>(&name)?;
    Ok(known.map_or_else(Config::default, |known| (*known).clone()))
}

fn store_config(ctx: &mut Context<'_>, config: &Config) -> Result<Reply, Refusal> {
    let name = ctx.root().with("config");
    ctx.txn.store(&name, config)?;
    Ok(Reply::none())
}

fn read_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = config(ctx)?;
    let mut shown = json!({
        "sts_endpoint": config.sts_endpoint,
        "sts_region": config.sts_region,
        "iam_server_id_header_value": config.iam_server_id_header_value,
        "allowed_sts_header_values": config.allowed_sts_header_values,
    });
    config.inert_of_client.show(&unused::CLIENT, &mut shown);
    Ok(Reply::json(shown))
}

/// Whether requests to this endpoint are protected: by TLS, or because they stay on this host.
fn is_safe_endpoint(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| {
        let local = matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
        url.path() == "/"
            && url.query().is_none()
            && (url.scheme() == "https" || url.scheme() == "http" && local)
    })
}

fn write_config(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = config(ctx)?;
    for (name, target) in [
        ("sts_endpoint", &mut config.sts_endpoint),
        ("sts_region", &mut config.sts_region),
        (
            "iam_server_id_header_value",
            &mut config.iam_server_id_header_value,
        ),
    ] {
        if let Some(text) = call.fields.text(name) {
            short(name, text)?.clone_into(target);
        }
    }
    if let Some(names) = texts(&call.fields, "allowed_sts_header_values")? {
        config.allowed_sts_header_values = names;
    }
    config.inert_of_client.update(&unused::CLIENT, &call.fields);
    if !is_safe_endpoint(&config.endpoint()) {
        let field = if config.sts_endpoint.is_empty() {
            "sts_region"
        } else {
            "sts_endpoint"
        };
        let text = "must result in a URL such as https://sts.eu-west-1.amazonaws.com";
        return Err(Refusal::field(field, text));
    }
    store_config(ctx, &config)
}

fn delete_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let known = config(ctx)?;
    let reset = Config {
        iam_alias: known.iam_alias,
        iam_metadata: known.iam_metadata,
        inert_of_identity: known.inert_of_identity,
        ..Config::default()
    };
    store_config(ctx, &reset)
}

fn read_identity(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = config(ctx)?;
    let mut shown = json!({
        "iam_alias": config.iam_alias,
        "iam_metadata": config.iam_metadata,
    });
    config.inert_of_identity.show(&unused::IDENTITY, &mut shown);
    Ok(Reply::json(shown))
}

fn write_identity(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = config(ctx)?;
    config
        .inert_of_identity
        .update(&unused::IDENTITY, &call.fields);
    if let Some(alias) = call
        .fields
        .text("iam_alias")
        .filter(|alias| !alias.is_empty())
    {
        if !ALIASES.contains(&alias) {
            let text = format!("must be one of {}", ALIASES.join(", "));
            return Err(Refusal::field("iam_alias", &text));
        }
        alias.clone_into(&mut config.iam_alias);
    }
    if let Some(names) = call.fields.texts("iam_metadata") {
        config.iam_metadata = match names {
            [only] if only == "default" => Config::default().iam_metadata,
            names if names.iter().all(|name| METADATA.contains(&name.as_str())) => names.to_vec(),
            _ => {
                let known = METADATA.join(", ");
                let text = format!("contains an unavailable field, please select from {known}");
                return Err(Refusal::field("iam_metadata", &text));
            }
        };
    }
    store_config(ctx, &config)
}

/// AWS is asked first, so that only those with an AWS account learn anything about roles.
fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let refused = |text: &str| Refusal::Invalid(text.to_owned());
    let config = config(ctx)?;
    let question = WhoSigned::parse(&call.fields, &config).map_err(refused)?;
    let signer = ctx.lookup(&question)?;
    let signer = signer.as_ref().as_ref();
    let signer = signer.ok_or_else(|| refused("AWS does not accept the signed request"))?;
    let principal = arn::canonical(&signer.arn);
    let principal = principal.ok_or_else(|| refused("only users and roles of AWS can log in"))?;
    let name = match call.fields.text("role").unwrap_or_default() {
        "" => holdfast_contract::normal_name(arn::short_name(&principal)),
        name => short("role", name)?.to_owned(),
    };
    let role = role::load(ctx, &name)?;
    let role = role.filter(|role| role.admits(&principal) && role.settings.admits(ctx.client.ip()));
    let role =
        role.ok_or_else(|| refused("the role does not exist, or is not for this AWS principal"))?;
    let unique_id = signer.user_id.split(':').next().unwrap_or_default();
    role.check_unique_id(ctx, &name, &principal, unique_id)?;
    let alias = match config.iam_alias.as_str() {
        "unique_id" => unique_id,
        "canonical_arn" => &principal,
        "full_arn" => &signer.arn,
        _ => &role.id,
    };
    Ok(Reply::login(Login {
        alias: alias.to_owned(),
        display_name: display_name(ctx, arn::short_name(&principal)),
        metadata: metadata(&config, signer, &principal),
        role: name,
        settings: role.settings.clone(),
        custom_metadata: role.alias_metadata.pairs(),
        proof: principal,
        ..Login::default()
    }))
}

fn metadata(config: &Config, signer: &Signer, principal: &str) -> Vec<(String, String)> {
    let value = |name: &String| match name.as_str() {
        "account_id" => signer.account.clone(),
        "canonical_arn" => principal.to_owned(),
        "client_arn" => signer.arn.clone(),
        "client_user_id" => signer.user_id.clone(),
        _ => "iam".to_owned(),
    };
    let names = config.iam_metadata.iter();
    names.map(|name| (name.clone(), value(name))).collect()
}

/// A token is renewed only while its role has the same policies and is still for its AWS principal.
fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let role = role::load(ctx, &issuer.role)?.filter(|role| role.admits(&issuer.proof));
    let role = role.ok_or_else(|| {
        Refusal::Invalid(
            "the role does not exist any more, or is not for this AWS principal".to_owned(),
        )
    })?;
    if role.settings.policies != issuer.policies {
        let text = "policies have changed, not renewing";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(role.settings.clone())
}
