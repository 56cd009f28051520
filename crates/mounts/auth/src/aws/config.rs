//! `config/client` and `config/identity`, which share one record.

use super::unsupported_fields;
use crate::fields::{enforced, inert_text};
use crate::requests::texts;
use crate::short;
use crate::written_form::Written;
use holdfast_connectors::aws::{Account, Key, region};
use holdfast_connectors::http::is_protected;
use holdfast_contract::fields::{flag, inert, list, secret, text};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, Fields, FormatGate, InertFields, Method, Object,
    Refusal, Reply, Route, Stored, Value, join,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::Url;
use zeroize::Zeroizing;

const NULLABLE: &[&str] = &["allowed_sts_header_values"];
const IAM_ALIASES: &[&str] = &["role_id", "unique_id", "canonical_arn", "full_arn"];
const EC2_ALIASES: &[&str] = &["role_id", "instance_id", "image_id"];
const DEFAULT_METADATA: [&str; 2] = ["account_id", "auth_type"];
/// What `iam_metadata` can contain, apart from `default`.
const IAM_METADATA: &[&str] = &[
    "account_id",
    "auth_type",
    "canonical_arn",
    "client_arn",
    "client_user_id",
    "inferred_aws_region",
    "inferred_entity_id",
    "inferred_entity_type",
];
const EC2_METADATA: &[&str] = &["account_id", "ami_id", "auth_type", "instance_id", "region"];

const ACCESS_KEY: Field = inert(
    "access_key",
    FieldKind::Text,
    "ID of the access key with which the paths of IAM roles are looked up; by default the node's identity is used.",
);
const IAM_ENDPOINT: Field = inert("iam_endpoint", FieldKind::Text, "URL of AWS IAM.");
/// The fields in [`Config::inert_of_client`].
const IN_INERT: [Field; 2 + unsupported_fields::CLIENT.len()] =
    join([ACCESS_KEY, IAM_ENDPOINT], unsupported_fields::CLIENT);

static CLIENT: [Field; 8 + unsupported_fields::CLIENT.len()] = join(
    [
        text(
            "sts_endpoint",
            "URL to which logins are sent, such as a VPC endpoint of AWS STS; by default that of the region or the global one.",
        ),
        text("sts_region", "Region of AWS STS, for which clients must sign."),
        flag(
            "use_sts_region_from_client",
            "Send each login to AWS STS in the region that it is signed for.",
        ),
        text(
            "iam_server_id_header_value",
            "Value that X-Vault-AWS-IAM-Server-ID must have in signed requests, so that requests for other servers are not accepted.",
        ),
        list("allowed_sts_header_values", "Additional headers that signed requests can have."),
        enforced(ACCESS_KEY),
        secret("secret_key", "Secret of the access key. It is never returned."),
        enforced(IAM_ENDPOINT),
    ],
    unsupported_fields::CLIENT,
);

static IDENTITY: [Field; 2 + unsupported_fields::IDENTITY.len()] = join(
    [
        text(
            "iam_alias",
            "Name of the entity alias: `role_id`, `unique_id`, `canonical_arn` or `full_arn`.",
        )
        .one_of(&["role_id", "unique_id", "canonical_arn", "full_arn"]),
        list("iam_metadata", "Metadata of issued tokens."),
    ],
    unsupported_fields::IDENTITY,
);

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "config/client",
        "The STS endpoint and the headers of signed requests.",
        &CLIENT,
        &[Method::read(read_client), Method::write(write_client), Method::delete(delete_client)],
    )
    .vault_requires_create(|ctx, _| Ok(!CONFIG.draft(ctx)?.no_client)),
    Route::new(
        "config/identity",
        "The name of entity aliases and the metadata of tokens.",
        &IDENTITY,
        &[Method::read(read_identity), Method::write(write_identity)],
    ),
];

/// The settings. Has no `Debug`, because it contains a secret.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Config {
    pub(super) sts_endpoint: String,
    pub(super) sts_region: String,
    pub(super) iam_server_id_header_value: String,
    pub(super) allowed_sts_header_values: Vec<String>,
    pub(super) iam_alias: String,
    pub(super) iam_metadata: Vec<String>,
    inert_of_client: InertFields,
    inert_of_identity: InertFields,
    /// `config/client` was deleted, or never written.
    no_client: bool,
    pub(super) use_sts_region_from_client: bool,
    secret_key: String,
    /// The ID of the key that an unfinished rotation replaces.
    pub(super) retiring_key: String,
    written: Written,
    /// Vault's rule, which keeps the entities of a migrated mount: a user's `canonical_arn` has no path.
    pub(super) omits_user_paths: bool,
}

impl Stored for Config {
    const VERSION: u8 = 4;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::INERT_FIELDS,
            members: &["inert_of_client", "inert_of_identity"],
        },
        Appended {
            format: FormatGate::AWS_AUTH_CLIENT,
            members: &[
                "no_client",
                "use_sts_region_from_client",
                "secret_key",
                "retiring_key",
                "written",
            ],
        },
        Appended { format: FormatGate::VAULT_MIGRATION, members: &["omits_user_paths"] },
    ];
}

impl Default for Config {
    fn default() -> Self {
        Self {
            sts_endpoint: String::new(),
            sts_region: String::new(),
            iam_server_id_header_value: String::new(),
            allowed_sts_header_values: Vec::new(),
            iam_alias: "role_id".to_owned(),
            iam_metadata: DEFAULT_METADATA.map(str::to_owned).to_vec(),
            inert_of_client: InertFields::default(),
            inert_of_identity: InertFields::default(),
            no_client: true,
            use_sts_region_from_client: false,
            secret_key: String::new(),
            retiring_key: String::new(),
            written: Written::default(),
            omits_user_paths: false,
        }
    }
}

pub(super) const CONFIG: Singleton<Config> = Singleton::new("config");

impl Config {
    pub(super) fn store(mut self, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        // These writes also succeeded before the upgrade, which stored none of these members.
        self.written.fit_format(ctx)?;
        if !ctx.txn.supports(FormatGate::AWS_AUTH_CLIENT)? {
            self.no_client = false;
            self.secret_key.clear();
        }
        CONFIG.store(ctx, &self)
    }

    pub(super) fn endpoint(&self) -> String {
        match (self.sts_endpoint.as_str(), self.sts_region.as_str()) {
            ("", "") => format!("https://{}/", region::GLOBAL_STS),
            ("", name) => format!("https://{}/", region::host("sts", name)),
            (endpoint, _) => endpoint.to_owned(),
        }
    }

    /// The region of [`Self::endpoint`], unless `sts_endpoint` is set.
    pub(super) fn region(&self) -> &str {
        match self.sts_region.as_str() {
            "" => region::DEFAULT,
            name => name,
        }
    }

    /// The account with the method's own key, which may be empty.
    pub(super) fn account(&self) -> Account {
        Account {
            key: Key {
                id: inert_text(&self.inert_of_client, ACCESS_KEY),
                secret: Zeroizing::new(self.secret_key.clone()),
                ..Key::default()
            },
            region: self.sts_region.clone(),
            sts_region: String::new(),
            iam_endpoint: inert_text(&self.inert_of_client, IAM_ENDPOINT),
            sts_endpoint: self.sts_endpoint.clone(),
            sts_fallbacks: Vec::new(),
            retries_max: 2,
        }
    }

    pub(super) fn set_key(&mut self, key: &Key) {
        let id = one_field(ACCESS_KEY.name, Value::Text(key.id.clone()));
        self.inert_of_client.update(&[ACCESS_KEY], &id);
        self.secret_key.clone_from(&key.secret);
    }
}

fn one_field(name: &'static str, value: Value) -> Fields {
    Fields::new(vec![(name, value)], Object::new())
}

/// A header's name with capitals at the start of each word, as Vault returns it.
fn header_name(name: &str) -> String {
    let word = |word: &str| {
        let mut word = word.to_ascii_lowercase();
        if let Some(first) = word.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        word
    };
    name.split('-').map(word).collect::<Vec<_>>().join("-")
}

fn read_client(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.draft(ctx)?;
    if config.no_client {
        return Err(Refusal::NotFound);
    }
    let headers: Vec<String> =
        config.allowed_sts_header_values.iter().map(|name| header_name(name)).collect();
    let mut shown = json!({
        "sts_endpoint": config.sts_endpoint,
        "sts_region": config.sts_region,
        "use_sts_region_from_client": config.use_sts_region_from_client,
        "iam_server_id_header_value": config.iam_server_id_header_value,
        "allowed_sts_header_values": headers,
    });
    config.inert_of_client.show(&IN_INERT, &mut shown);
    let mut reply = Reply::json(shown);
    config.written.show(reply.data.get_or_insert_default(), NULLABLE);
    Ok(reply)
}

fn write_client(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let mut config = CONFIG.draft(ctx)?;
    config.no_client = false;
    for (name, target) in [
        ("sts_endpoint", &mut config.sts_endpoint),
        ("sts_region", &mut config.sts_region),
        ("secret_key", &mut config.secret_key),
        ("iam_server_id_header_value", &mut config.iam_server_id_header_value),
    ] {
        if let Some(text) = fields.text(name) {
            short(name, text)?.clone_into(target);
        }
    }
    if let Some(names) = texts(fields, "allowed_sts_header_values")? {
        config.allowed_sts_header_values = names;
    }
    if let Some(from_client) = fields.boolean("use_sts_region_from_client") {
        config.use_sts_region_from_client = from_client;
    }
    if fields.has(ACCESS_KEY.name) {
        config.retiring_key.clear();
    }
    config.inert_of_client.update(&IN_INERT, fields);
    config.written.keep_empty(fields, NULLABLE);
    let endpoint = config.endpoint();
    let is_valid = Url::parse(&endpoint).is_ok_and(|url| {
        let has_path = url.path() != "/" && config.sts_endpoint.is_empty();
        matches!(url.scheme(), "https" | "http") && url.query().is_none() && !has_path
    });
    // Nodes of the previous release rely on this check instead of their own at logins.
    let is_too_early =
        !is_protected(&endpoint) && !ctx.txn.supports(FormatGate::AWS_AUTH_CLIENT)?;
    if !is_valid || is_too_early {
        let field = if config.sts_endpoint.is_empty() { "sts_region" } else { "sts_endpoint" };
        let text = "must result in a URL such as https://sts.eu-west-1.amazonaws.com";
        return Err(Refusal::field(field, text));
    }
    config.store(ctx)?;
    if !is_protected(&endpoint) {
        let text = "sts_endpoint uses plain HTTP, so logins will be refused: an attacker on the network could forge the answers of STS";
        return Ok(Reply::none().warn(text));
    }
    Ok(Reply::none())
}

fn delete_client(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let known = CONFIG.draft(ctx)?;
    let reset = Config {
        iam_alias: known.iam_alias,
        iam_metadata: known.iam_metadata,
        inert_of_identity: known.inert_of_identity,
        omits_user_paths: known.omits_user_paths,
        ..Config::default()
    };
    reset.store(ctx)?;
    Ok(Reply::none())
}

fn read_identity(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = CONFIG.draft(ctx)?;
    let mut shown = json!({
        "iam_alias": config.iam_alias,
        "iam_metadata": config.iam_metadata,
    });
    config.inert_of_identity.show(&unsupported_fields::IDENTITY, &mut shown);
    Ok(Reply::json(shown))
}

fn alias(fields: &Fields, name: &str, known: &[&str]) -> Result<Option<String>, Refusal> {
    match fields.text(name).filter(|alias| !alias.is_empty()) {
        Some(alias) if !known.contains(&alias) => {
            let text =
                format!("must be one of {} (not in set of allowed values)", known.join(", "));
            Err(Refusal::field(name, &text))
        }
        alias => Ok(alias.map(str::to_owned)),
    }
}

fn metadata(fields: &Fields, name: &str, known: &[&str]) -> Result<Option<Vec<String>>, Refusal> {
    let mut names = match fields.texts(name) {
        None => return Ok(None),
        Some([only]) if only == "default" => DEFAULT_METADATA.map(str::to_owned).to_vec(),
        Some(names) => names.to_vec(),
    };
    if !names.iter().all(|name| known.contains(&name.as_str())) {
        let known = known.join(", ");
        let text = format!("contains an unavailable field, please select from {known}");
        return Err(Refusal::field(name, &text));
    }
    names.sort_unstable();
    names.dedup();
    Ok(Some(names))
}

fn write_identity(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let mut config = CONFIG.draft(ctx)?;
    if let Some(alias) = alias(fields, "iam_alias", IAM_ALIASES)? {
        config.iam_alias = alias;
    }
    if let Some(names) = metadata(fields, "iam_metadata", IAM_METADATA)? {
        config.iam_metadata = names;
    }
    let of_ec2 = [
        ("ec2_alias", alias(fields, "ec2_alias", EC2_ALIASES)?.map(Value::Text)),
        ("ec2_metadata", metadata(fields, "ec2_metadata", EC2_METADATA)?.map(Value::TextList)),
    ];
    for (name, value) in of_ec2 {
        if let Some(value) = value {
            config.inert_of_identity.update(&unsupported_fields::IDENTITY, &one_field(name, value));
        }
    }
    config.store(ctx)?;
    Ok(Reply::none())
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config/client", [&config.secret_key])
            .rotated_by("config/rotate-root")
    })
};
