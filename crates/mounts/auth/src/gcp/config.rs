//! `config`: the method's own credentials, and the aliases and metadata of logins.

use crate::fields::{ROTATION_FIELDS, inert_text};
use crate::short;
use holdfast_connectors::google::{KeyFile, ServiceAccount};
use holdfast_connectors::http::is_protected;
use holdfast_contract::fields::{inert, list, map, refused, secret, text};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Call, Context, Field, FieldKind, Fields, InertFields, Method, Object, Refusal, Reply, Route,
    Stored, join,
};
use holdfast_keys::PrivateKey;
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

const IAM_METADATA: [&str; 4] =
    ["project_id", "role", "service_account_id", "service_account_email"];
const GCE_METADATA: [&str; 9] = [
    "instance_creation_timestamp",
    "instance_id",
    "instance_name",
    "project_id",
    "project_number",
    "role",
    "service_account_id",
    "service_account_email",
    "zone",
];
/// The services in `custom_endpoint` that get the method's access token. `api` serves only public keys.
const AUTHENTICATED: [&str; 3] = ["iam", "crm", "compute"];

const NO_FEDERATION: &str =
    "Holdfast issues no identity tokens for auth methods. Give the node a Google identity instead.";
const EMAIL: Field = inert("service_account_email", FieldKind::Text, NO_FEDERATION);
/// The inert and refused fields that Vault always returns.
const SHOWN: [Field; 2 + ROTATION_FIELDS.len()] = join(
    [
        refused("identity_token_audience", FieldKind::Text, NO_FEDERATION).public(),
        inert("identity_token_ttl", FieldKind::Duration, NO_FEDERATION),
    ],
    ROTATION_FIELDS,
);
static FIELDS: [Field; 8 + SHOWN.len()] = join(
    [
        secret(
            "credentials",
            "The JSON file with a key of a service account. It is never returned. Without a key, a mount in the root namespace uses the node's Google identity.",
        ),
        text(
            "iam_alias",
            "Name of the entity alias for `iam` roles: `role_id` (default) or `unique_id`.",
        )
        .one_of(&["role_id", "unique_id"]),
        text(
            "gce_alias",
            "Name of the entity alias for `gce` roles: `role_id` (default) or `instance_id`.",
        )
        .one_of(&["role_id", "instance_id"]),
        list("iam_metadata", "Metadata of tokens and aliases for `iam` roles."),
        list("gce_metadata", "Metadata of tokens and aliases for `gce` roles."),
        map(
            "custom_endpoint",
            "Base URLs in place of Google's, for `api`, `iam`, `crm` and `compute`.",
        ),
        inert("google_certs_endpoint", FieldKind::Text, "Vault ignores it too."),
        EMAIL,
    ],
    SHOWN,
);

pub(super) static ROUTES: &[Route] = &[Route::new(
    "config",
    "The credentials with which logins are checked, and the aliases and metadata of logins.",
    &FIELDS,
    &[Method::read(read), Method::write(write)],
)];

/// The settings. Has no `Debug`, because it contains a key.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Config {
    pub(super) credentials: Option<Credentials>,
    /// Empty for the default.
    pub(super) iam_alias: String,
    pub(super) gce_alias: String,
    pub(super) iam_metadata: Vec<String>,
    pub(super) gce_metadata: Vec<String>,
    endpoints: BTreeMap<String, String>,
    inert: InertFields,
}

impl Stored for Config {
    const VERSION: u8 = 1;
}

/// A key of a service account.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Credentials {
    pub(super) email: String,
    client_id: String,
    pub(super) project: String,
    pub(super) key_id: String,
    pub(super) key: PrivateKey,
    token_uri: String,
    domain: String,
    /// The key that a rotation is uploading.
    pub(super) next_key: Option<PrivateKey>,
    /// The key that a rotation has replaced and must still remove.
    pub(super) old_key_id: String,
}

impl Credentials {
    fn parse(text: &str) -> Result<Self, Refusal> {
        let file = KeyFile::parse(text).map_err(|why| Refusal::field("credentials", why))?;
        Ok(Self {
            email: file.email,
            client_id: file.client_id,
            project: file.project,
            key_id: file.key_id,
            key: file.key,
            token_uri: file.token_uri,
            domain: file.domain,
            next_key: None,
            old_key_id: String::new(),
        })
    }

    pub(super) fn account(&self, endpoint: &str) -> Result<ServiceAccount, Refusal> {
        let file = KeyFile {
            email: self.email.clone(),
            client_id: self.client_id.clone(),
            project: self.project.clone(),
            key_id: self.key_id.clone(),
            key: self.key.clone(),
            token_uri: self.token_uri.clone(),
            domain: self.domain.clone(),
        };
        file.account(endpoint, "").map_err(Refusal::Internal)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            credentials: None,
            iam_alias: String::new(),
            gce_alias: String::new(),
            iam_metadata: IAM_METADATA.map(str::to_owned).to_vec(),
            gce_metadata: GCE_METADATA.map(str::to_owned).to_vec(),
            endpoints: BTreeMap::new(),
            inert: InertFields::default(),
        }
    }
}

pub(super) const CONFIG: Singleton<Config> = Singleton::new("config");

impl Config {
    /// The base URL of a service; empty for Google's.
    pub(super) fn endpoint(&self, service: &str) -> &str {
        let url = self.endpoints.get(service).map_or("", String::as_str);
        // Vault needs this path in the endpoint of Compute Engine.
        url.trim_end_matches('/').trim_end_matches("/compute/v1")
    }

    /// The account with which the method calls a service.
    pub(super) fn account(
        &self,
        ctx: &Context<'_>,
        service: &str,
    ) -> Result<ServiceAccount, Refusal> {
        let endpoint = self.endpoint(service);
        match &self.credentials {
            Some(credentials) => credentials.account(endpoint),
            None if ctx.namespace == NamespaceId::ROOT => {
                Ok(ServiceAccount { endpoint: endpoint.to_owned(), ..ServiceAccount::default() })
            }
            None => Err(Refusal::field(
                "credentials",
                "is required in config; only the root namespace can use the node's Google identity",
            )),
        }
    }

    fn update_endpoints(&mut self, fields: &Fields) -> Result<(), Refusal> {
        const FIELD: &str = "custom_endpoint";
        let mut is_moved = false;
        for (service, url) in fields.text_map(FIELD).unwrap_or_default() {
            let gets_token = AUTHENTICATED.contains(&service.as_str());
            if !gets_token && service != "api" {
                let text = "invalid custom endpoint type; use api, iam, crm or compute";
                return Err(Refusal::field(FIELD, text));
            }
            if url.is_empty() {
                self.endpoints.remove(service);
                continue;
            }
            if !is_protected(short(FIELD, url)?) || url.contains(['@', '?', '#']) {
                let text = "must be URLs such as https://HOST; unlike in Vault, plain HTTP is allowed only for loopback addresses";
                return Err(Refusal::field(FIELD, text));
            }
            let before = self.endpoints.insert(service.clone(), url.clone());
            is_moved |= gets_token && before.as_ref() != Some(url);
        }
        fields.check_moved("credentials", self.credentials.is_some(), is_moved)
    }
}

fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.draft(ctx)?;
    let mut data = Object::new();
    data.insert("iam_metadata".to_owned(), json!(config.iam_metadata));
    data.insert("gce_metadata".to_owned(), json!(config.gce_metadata));
    if !config.endpoints.is_empty() {
        data.insert("custom_endpoint".to_owned(), json!(config.endpoints));
    }
    let email = inert_text(&config.inert, EMAIL);
    let mut texts = vec![
        ("iam_alias", &config.iam_alias),
        ("gce_alias", &config.gce_alias),
        (EMAIL.name, &email),
    ];
    if let Some(credentials) = &config.credentials {
        texts.extend([
            ("client_email", &credentials.email),
            ("client_id", &credentials.client_id),
            ("private_key_id", &credentials.key_id),
            ("project_id", &credentials.project),
        ]);
    }
    for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
        data.insert(name.to_owned(), text.as_str().into());
    }
    data.extend(config.inert.members(&SHOWN));
    Ok(Reply::data(data))
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let mut config = CONFIG.draft(ctx)?;
    match fields.text("credentials") {
        None => {}
        Some("") => config.credentials = None,
        Some(text) => config.credentials = Some(Credentials::parse(text)?),
    }
    config.update_endpoints(fields)?;
    update_alias(fields, "iam_alias", "unique_id", &mut config.iam_alias)?;
    update_alias(fields, "gce_alias", "instance_id", &mut config.gce_alias)?;
    update_metadata(fields, "iam_metadata", &IAM_METADATA, &mut config.iam_metadata)?;
    update_metadata(fields, "gce_metadata", &GCE_METADATA, &mut config.gce_metadata)?;
    config.inert.update(&FIELDS, fields);
    CONFIG.store(ctx, &config)?;
    Ok(Reply::none())
}

fn update_alias(fields: &Fields, name: &str, own: &str, alias: &mut String) -> Result<(), Refusal> {
    let Some(given) = fields.text(name) else {
        return Ok(());
    };
    if !["", "role_id", own].contains(&given) {
        return Err(Refusal::field(
            name,
            &format!("must be role_id or {own}; unlike Vault, Holdfast stores no other value"),
        ));
    }
    given.clone_into(alias);
    Ok(())
}

fn update_metadata(
    fields: &Fields,
    name: &str,
    known: &[&str],
    names: &mut Vec<String>,
) -> Result<(), Refusal> {
    match fields.texts(name) {
        None => {}
        Some([only]) if only == "default" => {
            *names = known.iter().copied().map(str::to_owned).collect()
        }
        Some(given) if given.iter().all(|one| known.contains(&one.as_str())) => {
            *names = given.to_vec();
            names.sort_unstable();
            names.dedup();
        }
        Some(_) => {
            let known = known.join(", ");
            let text = format!(
                "contains an unavailable field, please select from {known}; or only default"
            );
            return Err(Refusal::field(name, &text));
        }
    }
    Ok(())
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        let keys = config.credentials.iter().map(|own| own.key.pkcs8_der());
        HeldSecret::connection("config", keys).rotated_by("config/rotate-root")
    })
};
