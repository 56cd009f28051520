//! Roles: which certificates and one-time passwords may be requested.

use super::otp;
use crate::support::fields::{
    ROLE, duration, flag, inert, list, map, number, public, text, to_object,
};
use crate::support::input::updated;
use crate::support::named_records::{self, Named};
use holdfast_contract::listing::{self, AFTER, LIMIT};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, Fields, FormatGate, Method, Object, Refusal, Reply,
    Route, Stored, check_length, check_networks,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size of an SSH role name in bytes.
const NAME_BYTES_MAX: usize = 256;
/// Maximum number of sizes per key type in `allowed_user_key_lengths` of an SSH role.
const KEY_LENGTHS_MAX: usize = 32;
/// Maximum size in bytes of a list of an SSH role as one text, with its commas and spaces.
const WRITTEN_BYTES_MAX: usize = 256 * 1024;

pub(super) static ROUTES: &[Route] = &[
    Route::new("roles", "Lists the roles.", &[AFTER, LIMIT], &[Method::list(list_roles)]),
    named_records::route::<Role>(
        "roles/{name}",
        "A role: which certificates or one-time passwords may be requested.",
        FIELDS,
    )
    .vault_requires_update(),
];

const DYNAMIC: &str = "Only the former key type `dynamic` used it.";

/// The members of [`Role`] have the same names, except `allowed_user_key_lengths`.
static FIELDS: &[Field] = &[
    ROLE,
    text("key_type", "`ca` for certificates, `otp` for one-time passwords.").one_of(&["ca", "otp"]),
    text(
        "default_user",
        "User of a request that names none. Certificates need it in `allowed_users`, too.",
    ),
    flag("default_user_template", "`default_user` contains identity templates."),
    list("allowed_users", "Users that may be requested; `*` for any user."),
    flag("allowed_users_template", "`allowed_users` contains identity templates."),
    list("allowed_domains", "Domains of hosts that may be requested; `*` for any host."),
    flag("allowed_domains_template", "`allowed_domains` contains identity templates."),
    flag("allow_bare_domains", "Allow the domains themselves."),
    flag("allow_subdomains", "Allow hosts in the domains."),
    list("allowed_extensions", "Extensions that may be requested; `*` for any, none if empty."),
    map(
        "default_extensions",
        "Extensions of certificates whose request names none, such as `permit-pty`.",
    ),
    flag(
        "default_extensions_template",
        "Values in `default_extensions` contain identity templates.",
    ),
    list("allowed_critical_options", "Critical options that may be requested; any if empty."),
    map(
        "default_critical_options",
        "Critical options of all certificates of users, unless a request replaces an allowed one.",
    ),
    public(
        "allowed_user_key_lengths",
        FieldKind::Object,
        "Types of keys that may be certified with their sizes, such as `{\"rsa\": [3072, 4096], \"ed25519\": 0}`.",
    ),
    flag("allow_user_certificates", "Allow certificates of users."),
    flag("allow_host_certificates", "Allow certificates of hosts."),
    flag("allow_user_key_ids", "Allow requests to choose the key ID, which sshd logs."),
    flag(
        "allow_empty_principals",
        "Allow certificates without principals. They are valid for every user or host.",
    ),
    text(
        "key_id_format",
        "Template for key IDs, with `{{token_display_name}}`, `{{role_name}}` and `{{public_key_hash}}`.",
    ),
    text("algorithm_signer", "How an RSA key signs: `rsa-sha2-256` (default) or `rsa-sha2-512`.")
        .one_of(&["rsa-sha2-256", "rsa-sha2-512"]),
    duration("not_before_duration", "How far certificates are backdated; 30 seconds by default."),
    duration("ttl", "Default TTL; the mount's by default."),
    duration("max_ttl", "Maximum TTL; the mount's by default."),
    number("port", "Port of the hosts, as information for clients; 22 by default."),
    list("cidr_list", "CIDR blocks of the hosts for which one-time passwords may be requested."),
    list("exclude_cidr_list", "CIDR blocks to exclude."),
    // hvac sends these with every role.
    inert("key", FieldKind::Text, DYNAMIC),
    inert("admin_user", FieldKind::Text, DYNAMIC),
    inert("key_bits", FieldKind::Integer, DYNAMIC),
    inert("install_script", FieldKind::Text, DYNAMIC),
    inert("key_option_specs", FieldKind::Text, DYNAMIC),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
    pub(super) key_type: String,
    pub(super) default_user: String,
    pub(super) default_user_template: bool,
    pub(super) allowed_users: Vec<String>,
    pub(super) allowed_users_template: bool,
    pub(super) allowed_domains: Vec<String>,
    pub(super) allowed_domains_template: bool,
    pub(super) allow_bare_domains: bool,
    pub(super) allow_subdomains: bool,
    pub(super) allowed_extensions: Vec<String>,
    pub(super) default_extensions: BTreeMap<String, String>,
    pub(super) default_extensions_template: bool,
    pub(super) allowed_critical_options: Vec<String>,
    pub(super) default_critical_options: BTreeMap<String, String>,
    /// The sizes for each name of a type. Empty if all keys are allowed.
    pub(super) key_lengths: BTreeMap<String, Vec<u64>>,
    pub(super) allow_user_certificates: bool,
    pub(super) allow_host_certificates: bool,
    pub(super) allow_user_key_ids: bool,
    pub(super) allow_empty_principals: bool,
    pub(super) key_id_format: String,
    pub(super) algorithm_signer: String,
    pub(super) not_before_duration: u64,
    pub(super) ttl: u64,
    pub(super) max_ttl: u64,
    /// The bits of an `i64`. It is only passed on to clients, and Vault takes any number.
    pub(super) port: u64,
    pub(super) cidr_list: Vec<String>,
    pub(super) exclude_cidr_list: Vec<String>,
    /// The lists whose text had more than commas between the entries, as they were written.
    pub(super) written: BTreeMap<String, String>,
}

impl Stored for Role {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::WRITTEN_FORMS, members: &["written"] }];
}

impl Role {
    fn check(&self) -> Result<(), Refusal> {
        match self.key_type.as_str() {
            "otp" if self.default_user.is_empty() => {
                return Err(Refusal::field(
                    "default_user",
                    "is required for otp (missing default user)",
                ));
            }
            "ca" if !self.allow_user_certificates && !self.allow_host_certificates => {
                let text = "either allow_user_certificates or allow_host_certificates must be true";
                return Err(Refusal::Invalid(text.to_owned()));
            }
            "ca" | "otp" => {}
            _ => return Err(Refusal::field("key_type", "must be ca or otp")),
        }
        let signer = self.algorithm_signer.as_str();
        if !["", "default", "rsa-sha2-256", "rsa-sha2-512"].contains(&signer) {
            let text = "must be default, rsa-sha2-256 or rsa-sha2-512; OpenSSH refuses ssh-rsa, and so does Holdfast, unlike Vault";
            return Err(Refusal::field("algorithm_signer", text));
        }
        if self.max_ttl > 0 && self.ttl > self.max_ttl {
            return Err(Refusal::field("ttl", "must not be longer than max_ttl"));
        }
        for (field, networks) in
            [("cidr_list", &self.cidr_list), ("exclude_cidr_list", &self.exclude_cidr_list)]
        {
            let invalid = |why| Refusal::Invalid(format!("{why} (invalid CIDR address)"));
            check_networks(field, networks).map_err(invalid)?;
        }
        Ok(())
    }
}

/// The texts of lists that would read back differently.
fn written(fields: &Fields) -> Result<BTreeMap<String, String>, Refusal> {
    let mut written = BTreeMap::new();
    for field in FIELDS {
        let text = fields.written(field.name).and_then(Json::as_str);
        if let (Some(text), Some(list)) = (text, fields.texts(field.name))
            && text != list.join(",")
        {
            check_length(field.name, text, WRITTEN_BYTES_MAX)?;
            written.insert(field.name.to_owned(), text.to_owned());
        }
    }
    Ok(written)
}

/// The sizes in the field `allowed_user_key_lengths`.
fn key_lengths(fields: &Fields) -> Result<BTreeMap<String, Vec<u64>>, Refusal> {
    let Some(Json::Object(given)) = fields.json("allowed_user_key_lengths") else {
        return Ok(BTreeMap::new());
    };
    let size = |value: &Json| match value {
        Json::String(text) => text.trim().parse().ok(),
        other => other.as_u64(),
    };
    let sizes = |value: &Json| match value {
        Json::Array(list) => list.iter().map(size).collect(),
        Json::String(text) => text.split(',').map(|part| part.trim().parse().ok()).collect(),
        other => size(other).map(|one| vec![one]),
    };
    let known = |name: &str| {
        let curves = ["nistp256", "nistp384", "nistp521"];
        let curve = name.strip_prefix("ecdsa-sha2-");
        ["rsa", "ssh-rsa", "dsa", "ssh-dss", "ec", "ecdsa", "ed25519", "ssh-ed25519"]
            .contains(&name)
            || curve.is_some_and(|curve| curves.contains(&curve))
    };
    let entry = |(name, value): (&String, &Json)| {
        let sizes: Vec<u64> = sizes(value).filter(|_| known(name))?;
        (sizes.len() <= KEY_LENGTHS_MAX).then(|| (name.clone(), sizes))
    };
    let lengths: Option<_> = given.iter().map(entry).collect();
    lengths.ok_or_else(|| {
        let text = "must map rsa, ec, ed25519 or names such as ecdsa-sha2-nistp256 to sizes";
        Refusal::field("allowed_user_key_lengths", text)
    })
}

/// The role of a request for credentials of this type.
pub(super) fn require(
    ctx: &mut Context<'_>,
    call: &Call,
    kind: &str,
) -> Result<Arc<Role>, Refusal> {
    let role =
        Role::ALL.require(ctx, call.param("name"), "Unknown role: the role does not exist")?;
    if role.key_type != kind {
        let text = format!("the role does not have the key_type {kind}");
        return Err(Refusal::Invalid(text));
    }
    Ok(role)
}

fn list_roles(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let names = listing::children(ctx, call, &Role::ALL.parent(ctx))?;
    let mut details = Object::new();
    for name in &names {
        if let Some(role) = Role::ALL.load(ctx, name)? {
            details.insert(name.clone(), json!({ "key_type": role.key_type }));
        }
    }
    Ok(Reply::keys(names)?.with("key_info", details))
}

impl Named for Role {
    const ALL: Collection<Self> = Collection::new("role");

    /// The role as Vault shows it: lists are texts with commas, and only members that apply.
    fn show(&self, _: &Context<'_>, _: &str) -> Result<Reply, Refusal> {
        let mut data = to_object(self)?;
        for value in data.values_mut() {
            if let Json::Array(list) = value {
                let texts: Vec<&str> = list.iter().filter_map(Json::as_str).collect();
                *value = Json::from(texts.join(","));
            }
        }
        data.shift_remove("written");
        for (name, text) in &self.written {
            data.insert(name.clone(), text.as_str().into());
        }
        data.insert("port".to_owned(), self.port.cast_signed().into());
        if self.algorithm_signer.is_empty() {
            data.insert("algorithm_signer".to_owned(), "default".into());
        }
        let lengths = data.shift_remove("key_lengths").unwrap_or_default();
        if self.key_type == "ca" {
            data.insert("allowed_user_key_lengths".to_owned(), lengths);
            data.retain(|name, _| !name.contains("cidr") && name != "port");
        } else {
            data.retain(|name, value| match name.as_str() {
                "key_type" | "default_user" | "allowed_users" | "port" => true,
                "ttl" | "max_ttl" => *value != 0,
                name => name.contains("cidr"),
            });
        }
        Ok(Reply::data(data))
    }

    /// Replaces the whole role, as in Vault.
    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        check_length("name", call.param("name"), NAME_BYTES_MAX)?;
        let initial = Self { not_before_duration: 30, ..Self::default() };
        let others = call
            .fields
            .iter()
            .filter(|(name, _)| *name != "port")
            .map(|(name, value)| (name, value.clone()))
            .collect();
        let mut role = updated(&initial, &Fields::new(others, Object::new()))?;
        let port = call.fields.integer("port").filter(|port| *port != 0);
        role.port = port.unwrap_or(22).cast_unsigned();
        role.key_type.make_ascii_lowercase();
        if ctx.txn.supports(FormatGate::WRITTEN_FORMS)? {
            role.written = written(&call.fields)?;
        }
        role.key_lengths = key_lengths(&call.fields)?;
        role.check()?;
        Self::ALL.store(ctx, call.param("name"), &role)?;
        Ok(Reply::none())
    }

    fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        Self::ALL.delete(ctx, call.param("name"))?;
        otp::forget_role(ctx, call.param("name"))?;
        Ok(Reply::none())
    }
}
