//! Kubernetes: pods log in with the token of their service account.
//!
//! The API server checks each token (`TokenReview`), so deleted accounts and pods cannot log in. Every refusal is the same
//! 403 and comes after the same request to the API server; the reason is in this node's log.

mod annotations;

use crate::fields::{CustomMetadata, LOGIN_FIELDS, login_fields_with, update_settings};
use crate::requests::{
    delete_role, display_name, list_roles, log_refused, pem_list, role_exists, role_stored, texts,
};
use crate::short;
use crate::written_form::Written;
use annotations::Annotations;
use holdfast_connectors::http::{Error, is_ca_pem};
use holdfast_connectors::jwt::{self, Claims, Keys};
use holdfast_connectors::kubernetes::{Cluster, DOCUMENT_LIMITS, Selector, ServiceAccount};
use holdfast_contract::fields::{flag, list, public, secret, text};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::pattern::matches;
use holdfast_contract::storage::{Collection, Singleton};
use holdfast_contract::{
    AliasMetadata, Appended, BoxFuture, Call, Class, Context, Field, FieldKind, FormatGate, Guard,
    Issuer, Kind, Login, Lookup, LookupError, Method, Refusal, Reply, Route, Stored, TokenSettings,
    Work, join,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The kind.
pub(crate) static KUBERNETES: Kind =
    Kind::new("kubernetes", Class::Auth, "Log in with a Kubernetes service account.", &[ROUTES])
        .held(&[HELD])
        .imports(&[&[crate::import::record(crate::import::put)]])
        .renew_login(renew);

const SELECTOR: &str = "bound_service_account_namespace_selector";

const ROLE: Field = public("name", FieldKind::Name, "Name of the role.").in_path();

static CONFIG: [Field; 8] = [
    text("kubernetes_host", "URL of the API server."),
    text(
        "kubernetes_ca_cert",
        "CA certificates of the API server (PEM). By default those of the pod in which this server runs, or else of the operating system.",
    ),
    secret("token_reviewer_jwt", "Token for TokenReview requests. By default that of this server's pod, or else the token to review.")
    .resent(),
    list(
        "pem_keys",
        "Public keys or certificates (PEM) that must have signed the tokens.",
    ),
    text(
        "issuer",
        "Required issuer of the tokens, if disable_iss_validation is false.",
    ),
    flag(
        "disable_iss_validation",
        "Do not check the issuer. Default: true.",
    ),
    flag(
        "disable_local_ca_jwt",
        "Do not use the CA certificate and token of this server's pod.",
    ),
    flag(
        "use_annotations_as_alias_metadata",
        "Add the service account's annotations vault.hashicorp.com/alias-metadata-KEY to the metadata of its entity alias.",
    ),
];

static ROLE_FIELDS: [Field; 6 + LOGIN_FIELDS.len()] = join(
    [
        ROLE,
        list("bound_service_account_names", "Allowed service accounts; * matches any characters."),
        list("bound_service_account_namespaces", "Allowed namespaces; * matches any characters."),
        public(
            "bound_service_account_namespace_selector",
            FieldKind::Any,
            "Label selector (JSON or YAML) for more allowed namespaces.",
        ),
        text("audience", "Audience for which the tokens must be valid."),
        text(
            "alias_name_source",
            "Name of the entity alias: serviceaccount_uid (default) or serviceaccount_name.",
        )
        .one_of(&["serviceaccount_uid", "serviceaccount_name"]),
    ],
    login_fields_with("token_num_uses", &["num_uses"]),
);

static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "The Kubernetes cluster.",
        &CONFIG,
        &[Method::read(read_config), Method::write(write_config)],
    ),
    Route::new("role", "Lists the roles.", &[], &[Method::list(list_roles)]),
    Route::new(
        "role/{name}",
        "A role: allowed service accounts and settings of issued tokens.",
        &ROLE_FIELDS,
        &[Method::read(read_role), Method::write(write_role), Method::delete(delete_role)],
    )
    .merges()
    .exists(role_exists),
    Route::new(
        "login",
        "Logs in.",
        &[
            public("role", FieldKind::Name, "Name of the role."),
            secret("jwt", "Token of the service account."),
        ],
        &[Method::write(login)],
    )
    .guard(Guard::Open),
];

#[derive(Clone, Serialize, Deserialize)]
struct Config {
    host: String,
    ca_pem: String,
    reviewer: String,
    pem_keys: Vec<String>,
    issuer: String,
    any_issuer: bool,
    local: bool,
    use_annotations_as_alias_metadata: bool,
}

impl Config {
    fn cluster(&self) -> Cluster {
        Cluster {
            host: if self.host.contains("://") {
                self.host.clone()
            } else {
                format!("https://{}", self.host)
            },
            ca_pem: self.ca_pem.clone(),
            token: Zeroizing::new(self.reviewer.clone()),
            local: self.local,
        }
    }
}

impl Stored for Config {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::ALIAS_METADATA,
        members: &["use_annotations_as_alias_metadata"],
    }];
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Role {
    names: Vec<String>,
    namespaces: Vec<String>,
    /// A [`Selector`] as JSON; empty if there is none.
    selector: String,
    audience: String,
    /// The alias is the account's name instead of its id.
    alias_is_name: bool,
    settings: TokenSettings,
    alias_metadata: CustomMetadata,
    written: Written,
}

impl Stored for Role {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::ALIAS_METADATA, members: &["alias_metadata"] },
        Appended { format: FormatGate::WRITTEN_FORMS, members: &["written"] },
    ];
}

const SETTINGS: Singleton<Config> = Singleton::new("config");

fn read_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = SETTINGS.load(ctx)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({
        "kubernetes_host": config.host,
        "kubernetes_ca_cert": config.ca_pem,
        "token_reviewer_jwt_set": !config.reviewer.is_empty(),
        "pem_keys": config.pem_keys,
        "issuer": config.issuer,
        "disable_iss_validation": config.any_issuer,
        "disable_local_ca_jwt": !config.local,
        "use_annotations_as_alias_metadata": config.use_annotations_as_alias_metadata,
    })))
}

fn write_config(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let text = |name| call.fields.text(name).unwrap_or_default().to_owned();
    let config = Config {
        host: text("kubernetes_host"),
        ca_pem: text("kubernetes_ca_cert"),
        reviewer: text("token_reviewer_jwt").trim().to_owned(),
        pem_keys: pem_list(&call.fields, "pem_keys")?,
        issuer: text("issuer"),
        any_issuer: call.fields.boolean("disable_iss_validation").unwrap_or(true),
        local: !call.fields.boolean("disable_local_ca_jwt").unwrap_or(false),
        use_annotations_as_alias_metadata: call
            .fields
            .boolean("use_annotations_as_alias_metadata")
            .unwrap_or(false),
    };
    if config.host.is_empty() {
        return Err(Refusal::Invalid("no host provided".to_owned()));
    }
    jwt::check_public_keys(&config.pem_keys).map_err(|why| Refusal::field("pem_keys", &why))?;
    // hvac's tests store placeholders here. A text without a certificate gets the warning below.
    if is_ca_pem(&config.ca_pem) {
        holdfast_keys::check_ca_pem(&config.ca_pem)
            .map_err(|why| Refusal::field("kubernetes_ca_cert", &why.to_string()))?;
    }
    SETTINGS.store(ctx, &config)?;
    if !config.ca_pem.is_empty() && !is_ca_pem(&config.ca_pem) {
        let text = "kubernetes_ca_cert contains no valid certificate: logins will fail. Check its line breaks.";
        return Ok(Reply::none().warn(text));
    }
    if config.local && config.reviewer.is_empty() && !ctx.namespace_path.is_empty() {
        let text = "without token_reviewer_jwt, each client's token must be allowed to review itself: only the root namespace uses the token and CA certificate of the node's pod, unless the node configuration sets outbound.tenant_pod_token";
        return Ok(Reply::none().warn(text));
    }
    Ok(Reply::none())
}

const ROLES: Collection<Role> = Collection::new("role");

fn read_role(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = ROLES.load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    let source = if role.alias_is_name { "serviceaccount_name" } else { "serviceaccount_uid" };
    let mut reply = Reply::json(json!({
        "bound_service_account_names": role.names,
        "bound_service_account_namespaces": role.namespaces,
        "bound_service_account_namespace_selector": role.selector,
        "audience": role.audience,
        "alias_name_source": source,
    }));
    let data = reply.data.get_or_insert_default();
    role.settings.show(data);
    role.alias_metadata.show(data);
    role.written.show(data, &[]);
    Ok(reply)
}

fn write_role(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = short("name", call.param("name"))?;
    let mut role = ROLES.draft(ctx, name)?;
    update_settings(&mut role.settings, &call.fields)?;
    role.alias_metadata.update(&call.fields)?;
    for (list, field) in [
        (&mut role.names, "bound_service_account_names"),
        (&mut role.namespaces, "bound_service_account_namespaces"),
    ] {
        if let Some(given) = texts(&call.fields, field)? {
            if given.len() > 1 && given.iter().any(|pattern| pattern == "*") {
                return Err(Refusal::field(field, "can not mix \"*\" with values"));
            }
            *list = given;
        }
    }
    if let Some(given) = call.fields.json(SELECTOR) {
        role.selector = Selector::normalised(given).ok_or_else(|| {
            let text = format!(
                "must be a label selector with matchLabels or matchExpressions ({DOCUMENT_LIMITS}): \
                 invalid {SELECTOR:?} configured"
            );
            Refusal::field(SELECTOR, &text)
        })?;
        let text = given.as_str().filter(|text| *text != role.selector);
        role.written.set(SELECTOR, text.map(Json::from));
    }
    role.written.update(ctx, &call.fields, &role.settings)?;
    if let Some(audience) = call.fields.text("audience") {
        audience.clone_into(&mut role.audience);
    }
    match call.fields.text("alias_name_source") {
        None => {}
        Some("" | "serviceaccount_uid") => role.alias_is_name = false,
        Some("serviceaccount_name") => role.alias_is_name = true,
        Some(_) => {
            let text =
                "must be serviceaccount_uid or serviceaccount_name (invalid alias_name_source)";
            return Err(Refusal::field("alias_name_source", text));
        }
    }
    if role.names.is_empty() {
        let text = "\"bound_service_account_names\" can not be empty";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    if role.namespaces.is_empty() && role.selector.is_empty() {
        let text = "\"bound_service_account_namespaces\" can not be empty if \"bound_service_account_namespace_selector\" is not set";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    ROLES.store(ctx, name, &role)?;
    let reply = role_stored(ctx, &role.settings);
    if role.audience.is_empty() {
        let text = "the role does not have an audience, so it also accepts tokens that are meant for other services";
        return Ok(reply.warn(text));
    }
    Ok(reply)
}

/// Asks the API server whose token this is.
#[derive(Clone, PartialEq)]
struct Review {
    cluster: Cluster,
    token: Zeroizing<String>,
    audiences: Vec<String>,
    /// Keys of which one must have signed the token, if there are any.
    pem_keys: Vec<String>,
}

impl Lookup for Review {
    type Answer = Option<ServiceAccount>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            let keys = Keys::Pem(self.pem_keys.clone());
            if !self.pem_keys.is_empty() {
                let verified = jwt::verify(&self.token, &keys, &[]).await;
                if verified.map_err(unavailable)?.is_none() {
                    return Ok(None);
                }
            }
            self.cluster.review(&self.token, &self.audiences).await.map_err(unavailable)
        })
    }
}

/// Asks the API server for the labels of a namespace.
#[derive(Clone, PartialEq)]
struct Labels {
    cluster: Cluster,
    token: Zeroizing<String>,
    namespace: String,
}

impl Lookup for Labels {
    type Answer = BTreeMap<String, String>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            self.cluster.labels(&self.token, &self.namespace).await.map_err(unavailable)
        })
    }
}

/// Logs a failed request, and returns an error without its reason. Only the log says why: anyone
/// can ask for a login.
fn unavailable(error: Error) -> LookupError {
    tracing::warn!(%error, "request to the Kubernetes API server failed");
    LookupError::Failed("the Kubernetes API server does not answer as expected".to_owned())
}

fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let given = |name: &str| {
        let text = call.fields.text(name).filter(|text| !text.is_empty());
        text.ok_or_else(|| Refusal::Invalid(format!("missing {name}")))
    };
    let role_name = short("role", given("role")?)?.to_owned();
    let token = given("jwt")?.trim().to_owned();
    let config = SETTINGS.require(ctx, "could not load backend configuration")?;
    let role = ROLES.load(ctx, &role_name)?;
    match check(ctx, &config, role.as_deref(), &token)? {
        Ok((role, account, claims)) => {
            let mut login = admitted(ctx, role_name, role, account.clone(), &claims);
            if config.use_annotations_as_alias_metadata {
                let annotations = Annotations {
                    cluster: config.cluster(),
                    token: Zeroizing::new(token),
                    account,
                };
                login.alias_metadata =
                    AliasMetadata::Own(annotations.added_to(ctx, &login.metadata)?);
            }
            Ok(Reply::login(login))
        }
        Err(why) => {
            log_refused(ctx, why);
            Err(Refusal::Denied)
        }
    }
}

type Checked<'a> = Result<(&'a Role, ServiceAccount, Claims), &'static str>;

/// Checks the token, then whether the role admits its account. The inner error is the reason to refuse the login.
fn check<'a>(
    ctx: &mut Context<'_>,
    config: &Config,
    role: Option<&'a Role>,
    token: &str,
) -> Result<Checked<'a>, Refusal> {
    let Some(claims) = jwt::claims_without_verification(token) else {
        return Ok(Err("the token is malformed"));
    };
    let cluster = config.cluster();
    let audience = role.map_or("", |role| role.audience.as_str());
    let token = Zeroizing::new(token.to_owned());
    let review = Review {
        cluster: cluster.clone(),
        token: token.clone(),
        audiences: match audience {
            "" => audiences(&claims),
            audience => vec![audience.to_owned()],
        },
        pem_keys: config.pem_keys.clone(),
    };
    let Some(account) = (*ctx.lookup(&review)?).clone() else {
        return Ok(Err("the API server rejected the token"));
    };
    let Some(role) = role else {
        return Ok(Err("the role does not exist"));
    };
    let issuer = match config.issuer.as_str() {
        "" => "kubernetes/serviceaccount",
        issuer => issuer,
    };
    if !config.any_issuer && claims.get("iss").and_then(Json::as_str) != Some(issuer) {
        return Ok(Err("the token has another issuer"));
    }
    let any =
        |patterns: &[String], text: &str| patterns.iter().any(|pattern| matches(pattern, text));
    if !any(&role.names, &account.name) {
        return Ok(Err("service account name not authorized"));
    }
    let mut admitted = any(&role.namespaces, &account.namespace);
    if !admitted && !role.selector.is_empty() {
        let question = Labels { cluster, token, namespace: account.namespace.clone() };
        let labels = ctx.lookup(&question)?;
        admitted = Selector::selects(&role.selector, &labels);
    }
    if !admitted {
        return Ok(Err("namespace not authorized"));
    }
    Ok(Ok((role, account, claims)))
}

/// The token's own audiences. A role without an audience accepts all, as in Vault.
fn audiences(claims: &Claims) -> Vec<String> {
    match claims.get("aud") {
        Some(Json::String(one)) => vec![one.clone()],
        Some(Json::Array(list)) => {
            list.iter().filter_map(Json::as_str).take(16).map(str::to_owned).collect()
        }
        _ => Vec::new(),
    }
}

fn admitted(
    ctx: &Context<'_>,
    role_name: String,
    role: &Role,
    account: ServiceAccount,
    claims: &Claims,
) -> Login {
    let ServiceAccount { namespace, name, uid } = account;
    // Tokens from before Kubernetes 1.24 belong to a secret.
    let secret = claims
        .get("kubernetes.io/serviceaccount/secret.name")
        .and_then(Json::as_str)
        .unwrap_or_default();
    let metadata = [
        ("role", role_name.as_str()),
        ("service_account_name", &name),
        ("service_account_namespace", &namespace),
        ("service_account_secret_name", secret),
        ("service_account_uid", &uid),
    ];
    let metadata = metadata.map(|(key, value)| (key.to_owned(), value.to_owned()));
    Login {
        alias: if role.alias_is_name { format!("{namespace}/{name}") } else { uid },
        display_name: display_name(ctx, &format!("{namespace}-{name}")),
        metadata: metadata.to_vec(),
        role: role_name,
        settings: role.settings.clone(),
        custom_metadata: role.alias_metadata.pairs(),
        ..Login::default()
    }
}

fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let role = ROLES.require(ctx, &issuer.role, "the role no longer exists")?;
    Ok(role.settings.clone())
}

const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config", [&config.reviewer])
    })
};
