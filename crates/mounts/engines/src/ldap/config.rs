//! `config` and `rotate-root`: the directory and the engine's own account there. The names of the settings are Vault's.

use super::directory::{Account, set_passwords};
use super::{JOB, RETRY_MS, library};
use crate::support::fields::{
    ROOT_ROTATION, duration, flag, inert, joined, number, secret, shown_with, text,
};
use crate::support::{input, password};
use holdfast_connectors::ldap::{Passwords, Server, is_url};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, Fields, FormatGate, InertFields, NewLease, Object,
    Refusal, Reply, Stored,
};
use holdfast_keys::{check_ca_pem, check_client_pem};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// Length of generated passwords without a policy.
const LENGTH_USUAL: u16 = 64;
/// Minimum `length` of passwords in the LDAP secrets engine.
const LENGTH_MIN: u16 = 8;
/// Maximum `length` of passwords in the LDAP secrets engine.
const LENGTH_MAX: u16 = 1024;

pub(super) const FIELDS: &[Field] = joined![OWN_FIELDS, LOGIN_FIELDS, ROOT_ROTATION];
const OWN_FIELDS: [Field; 22] = [
    secret("url", "URLs of the directory's servers, with commas. They are tried in order."),
    text("binddn", "DN of the account that manages the others."),
    secret("bindpass", "Root password. It is never returned."),
    text("schema", "How the directory stores passwords: `openldap` (default), `ad` or `racf`.")
        .one_of(&["openldap", "ad", "racf"]),
    text("credential_type", "For `racf`: `password` (default) or `phrase`.")
        .one_of(&["password", "phrase"]),
    text("userdn", "Base DN of the search for accounts."),
    text(
        "userattr",
        "Attribute with an account's name; by default `cn`, `userPrincipalName` or `racfid`, depending on the schema.",
    ),
    text("upndomain", "The engine authenticates as BINDDN@UPNDOMAIN, for Active Directory."),
    text("password_policy", "Policy for generated passwords."),
    number(
        "length",
        "Deprecated: length of generated passwords without a `password_policy`; 64 by default.",
    ),
    text(
        "certificate",
        "CA certificates of the servers (PEM); by default those of the operating system.",
    ),
    text("client_tls_cert", "TLS client certificate (PEM)."),
    secret("client_tls_key", "TLS client key. It is never returned."),
    text("tls_min_version", "`tls12` (default) or `tls13`.").one_of(&["tls12", "tls13"]),
    text("tls_max_version", "`tls12` or `tls13` (default).").one_of(&["tls12", "tls13"]),
    flag("starttls", "Use StartTLS with `ldap://` URLs."),
    flag("insecure_tls", "Do not verify the servers' certificates. Do not use this."),
    duration("request_timeout", "Timeout of each request."),
    duration("connection_timeout", "Connection timeout; at most 5 seconds are used."),
    duration("ttl", "TTL of dynamic accounts and check-outs whose role or set has none."),
    duration("max_ttl", "Maximum TTL of all dynamic accounts and check-outs."),
    flag(
        "skip_static_role_import_rotation",
        "Default of `skip_import_rotation` for new static roles.",
    ),
];

const FOR_LOGINS: &str = "Only the LDAP auth method uses this; the engine logs no users in.";

/// Vault's engine shares these declarations with the auth method, and does not use them either.
const LOGIN_FIELDS: [Field; 14] = [
    inert("anonymous_group_search", FieldKind::Boolean, FOR_LOGINS),
    inert("case_sensitive_names", FieldKind::Boolean, FOR_LOGINS),
    Field::inert("deny_null_bind", FieldKind::Boolean, "true", FOR_LOGINS),
    Field::inert("dereference_aliases", FieldKind::Text, "\"never\"", FOR_LOGINS),
    inert("discoverdn", FieldKind::Boolean, FOR_LOGINS),
    inert("enable_samaccountname_login", FieldKind::Boolean, FOR_LOGINS),
    Field::inert("groupattr", FieldKind::Text, "\"cn\"", FOR_LOGINS),
    inert("groupdn", FieldKind::Text, FOR_LOGINS),
    Field::inert(
        "groupfilter",
        FieldKind::Text,
        "\"(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))\"",
        FOR_LOGINS,
    ),
    inert("max_page_size", FieldKind::Integer, FOR_LOGINS),
    inert("use_pre111_group_cn_behavior", FieldKind::Boolean, FOR_LOGINS),
    inert("use_token_groups", FieldKind::Boolean, FOR_LOGINS),
    Field::inert("userfilter", FieldKind::Text, "\"({{.UserAttr}}={{.Username}})\"", FOR_LOGINS),
    inert("username_as_alias", FieldKind::Boolean, FOR_LOGINS),
];

/// The settings. Has no `Debug`, because it contains passwords.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Config {
    url: String,
    binddn: String,
    bindpass: String,
    /// The password that a rotation is setting. It may be valid already.
    next_bindpass: String,
    schema: String,
    credential_type: String,
    pub(super) userdn: String,
    pub(super) userattr: String,
    upndomain: String,
    password_policy: String,
    certificate: String,
    client_tls_cert: String,
    client_tls_key: String,
    tls_min_version: String,
    tls_max_version: String,
    starttls: bool,
    insecure_tls: bool,
    request_timeout_s: u64,
    connection_timeout_s: u64,
    ttl_s: u64,
    max_ttl_s: u64,
    pub(super) skip_import_rotation: bool,
    inert: InertFields,
    /// 0 for the default.
    length: u16,
}

impl Stored for Config {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::LDAP_ENGINE_OPTIONS,
            members: &["ttl_s", "max_ttl_s", "skip_import_rotation", "inert"],
        },
        Appended { format: FormatGate::LDAP_PASSWORD_LENGTH, members: &["length"] },
    ];
}

pub(super) const CONFIG: Singleton<Config> = Singleton::new("config");

impl Config {
    /// The texts that are shown, by field, with their defaults.
    fn texts(&mut self) -> [(&'static str, &mut String, &'static str); 12] {
        [
            ("url", &mut self.url, "ldap://127.0.0.1"),
            ("binddn", &mut self.binddn, ""),
            ("schema", &mut self.schema, "openldap"),
            ("credential_type", &mut self.credential_type, "password"),
            ("userdn", &mut self.userdn, ""),
            ("userattr", &mut self.userattr, ""),
            ("upndomain", &mut self.upndomain, ""),
            ("password_policy", &mut self.password_policy, ""),
            ("certificate", &mut self.certificate, ""),
            ("client_tls_cert", &mut self.client_tls_cert, ""),
            ("tls_min_version", &mut self.tls_min_version, "tls12"),
            ("tls_max_version", &mut self.tls_max_version, "tls13"),
        ]
    }

    fn flags(&mut self) -> [(&'static str, &mut bool); 3] {
        [
            ("starttls", &mut self.starttls),
            ("insecure_tls", &mut self.insecure_tls),
            ("skip_static_role_import_rotation", &mut self.skip_import_rotation),
        ]
    }

    fn times(&mut self) -> [(&'static str, &mut u64, u64); 2] {
        [
            ("request_timeout", &mut self.request_timeout_s, 90),
            ("connection_timeout", &mut self.connection_timeout_s, 30),
        ]
    }

    /// Changes what the fields contain. Empty texts restore the defaults.
    fn update(&mut self, fields: &Fields) -> Result<(), Refusal> {
        let schema_before = self.schema.clone();
        let (url, is_stored) = (self.url.clone(), !self.bindpass.is_empty());
        for (name, target, default) in self.texts() {
            input::text(fields, name, target)?;
            if target.is_empty() {
                default.clone_into(target);
            }
        }
        if fields.has("bindpass") {
            input::text(fields, "bindpass", &mut self.bindpass)?;
            self.next_bindpass.clear();
        }
        fields.check_moved("bindpass", is_stored, url != self.url)?;
        input::text(fields, "client_tls_key", &mut self.client_tls_key)?;
        for (name, target) in self.flags() {
            input::flag(fields, name, target);
        }
        for (name, target, default) in self.times() {
            input::seconds(fields, name, target);
            if *target == 0 {
                *target = default;
            }
        }
        let is_new_schema = schema_before != self.schema && !fields.has("userattr");
        if self.userattr.is_empty() || is_new_schema {
            let usual = match self.schema.as_str() {
                "ad" => "userPrincipalName",
                "racf" => "racfid",
                _ => "cn",
            };
            usual.clone_into(&mut self.userattr);
        }
        input::ttls(fields, input::TTLS, &mut self.ttl_s, &mut self.max_ttl_s)?;
        if let Some(length) = fields.integer("length") {
            let is_valid =
                |length: &u16| *length == 0 || (LENGTH_MIN..=LENGTH_MAX).contains(length);
            let text = format!("must be {LENGTH_MIN} to {LENGTH_MAX}");
            let length = u16::try_from(length).ok().filter(is_valid);
            self.length = length.ok_or_else(|| Refusal::field("length", &text))?;
        }
        self.inert.update(FIELDS, fields);
        let given = |field| fields.text(field).unwrap_or_default();
        check_ca_pem(given("certificate")).map_err(input::pem_error("certificate"))?;
        for field in ["client_tls_cert", "client_tls_key"] {
            check_client_pem(given(field)).map_err(input::pem_error(field))?;
        }
        self.check()
    }

    fn check(&self) -> Result<(), Refusal> {
        let wrong = |field: &str, text: &str| Err(Refusal::field(field, text));
        if !self.urls().all(is_url) || self.urls().next().is_none() {
            return wrong("url", "must be URLs such as ldaps://directory.example.com");
        }
        if self.binddn.is_empty() || self.bindpass.is_empty() {
            return wrong("binddn, bindpass", "are required");
        }
        if !["openldap", "ad", "racf"].contains(&self.schema.as_str()) {
            return wrong("schema", "must be openldap, ad or racf");
        }
        if self.length > 0 && !self.password_policy.is_empty() {
            return wrong("length", "cannot set both 'password_policy' and 'length'");
        }
        if !["password", "phrase"].contains(&self.credential_type.as_str()) {
            return wrong("credential_type", "must be password or phrase");
        }
        let plain = |c: char| c.is_ascii_alphanumeric() || "-.;".contains(c);
        if !self.userattr.chars().all(plain) {
            return wrong("userattr", "must be the name of an attribute");
        }
        for (name, version) in
            [("tls_min_version", &self.tls_min_version), ("tls_max_version", &self.tls_max_version)]
        {
            // Older versions are accepted, but not used.
            if !["tls10", "tls11", "tls12", "tls13"].contains(&version.as_str()) {
                return wrong(name, "must be tls12 or tls13");
            }
        }
        if self.client_tls_cert.is_empty() != self.client_tls_key.is_empty() {
            return wrong("client_tls_cert, client_tls_key", "must both be set");
        }
        if !self.server().has_valid_tls() {
            let text = "or the client's certificate or key is not valid PEM";
            return wrong("certificate", text);
        }
        Ok(())
    }

    fn urls(&self) -> impl Iterator<Item = &str> {
        self.url.split(',').map(str::trim).filter(|url| !url.is_empty())
    }

    pub(super) fn server(&self) -> Server {
        let client_pem = [self.client_tls_cert.as_str(), &self.client_tls_key].join("\n");
        Server {
            urls: self.urls().map(str::to_owned).collect(),
            starttls: self.starttls,
            insecure: self.insecure_tls,
            ca_pem: self.certificate.clone(),
            client_pem: client_pem.trim().to_owned(),
            only_tls13: self.tls_min_version == "tls13",
            only_tls12: self.tls_max_version != "tls13",
            connect_timeout: Duration::from_secs(self.connection_timeout_s),
            timeout: Duration::from_secs(self.request_timeout_s),
        }
    }

    pub(super) fn passwords(&self) -> Passwords {
        match (self.schema.as_str(), self.credential_type.as_str()) {
            ("ad", _) => Passwords::ActiveDirectory,
            ("racf", "phrase") => Passwords::RacfPhrase,
            ("racf", _) => Passwords::Racf,
            _ => Passwords::Standard,
        }
    }

    /// Whether a name or the name of an entry stands for the engine's own account.
    pub(super) fn is_own(&self, name: &str) -> bool {
        let first = self.binddn.split(',').next().unwrap_or_default();
        let value = first.split_once('=').map_or(first, |(_, value)| value);
        let names = [self.binddn.as_str(), value];
        names.iter().any(|own| library::is_same(own, name))
    }

    /// The name with which the engine authenticates.
    pub(super) fn bind_name(&self) -> String {
        if self.upndomain.is_empty() {
            return self.binddn.clone();
        }
        format!("{}@{}", self.binddn, self.upndomain)
    }

    /// The passwords of the engine's own account, one of which is valid.
    pub(super) fn own_passwords(&self) -> impl Iterator<Item = &str> {
        let passwords = [&self.bindpass, &self.next_bindpass].into_iter();
        passwords.map(String::as_str).filter(|own| !own.is_empty())
    }

    /// An account's name as in the directory: principal names contain the domain.
    pub(super) fn full_name<'a>(&self, name: &'a str) -> Cow<'a, str> {
        let is_principal = self.userattr.eq_ignore_ascii_case("userPrincipalName");
        if is_principal && !self.upndomain.is_empty() && !name.contains('@') {
            return Cow::Owned(format!("{name}@{}", self.upndomain));
        }
        Cow::Borrowed(name)
    }

    /// Applies `ttl` and `max_ttl` to a lease with the times of its role or set.
    pub(super) fn limit(&self, lease: &mut NewLease) {
        if lease.ttl_s == 0 {
            lease.ttl_s = self.ttl_s;
        }
        if self.max_ttl_s > 0 && (lease.max_ttl_s == 0 || lease.max_ttl_s > self.max_ttl_s) {
            lease.max_ttl_s = self.max_ttl_s;
        }
    }

    fn show(&self) -> Object {
        let mut own = self.clone();
        let mut data = Object::new();
        for (name, text, _) in own.texts() {
            data.insert(name.to_owned(), text.as_str().into());
        }
        for (name, flag) in own.flags() {
            data.insert(name.to_owned(), (*flag).into());
        }
        for (name, seconds, _) in own.times() {
            data.insert(name.to_owned(), (*seconds).into());
        }
        data.insert("ttl".to_owned(), self.ttl_s.into());
        data.insert("max_ttl".to_owned(), self.max_ttl_s.into());
        data.insert("length".to_owned(), self.length.into());
        data
    }
}

/// The settings, which must exist.
pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Config>, Refusal> {
    let text = "the directory is not configured yet; write to config first";
    CONFIG.require(ctx, text)
}

/// A new password for an account.
pub(super) fn new_password(
    ctx: &mut Context<'_>,
    config: &Config,
) -> Result<Zeroizing<String>, Refusal> {
    let length = match config.length {
        0 => LENGTH_USUAL,
        length => length,
    };
    password::generate_or_plain(ctx, &config.password_policy, length.into())
}

pub(super) fn read(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let found = CONFIG.load(ctx)?.ok_or(Refusal::NotFound)?;
    shown_with(&found.show(), &found.inert, FIELDS)
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = CONFIG.draft(ctx)?;
    config.update(&call.fields)?;
    let mut reply = Reply::none();
    let has_tls = config.starttls || config.urls().all(|url| url.starts_with("ldaps:"));
    if config.schema == "ad" && !has_tls {
        let text = "Active Directory changes passwords only over TLS; use ldaps:// or starttls";
        reply = reply.warn(text);
    }
    CONFIG.store(ctx, &config)?;
    Ok(reply)
}

/// Deletes the settings, unless they are needed to end leases.
pub(super) fn delete(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    if ctx.host().has_leases()? {
        let text = "the settings are needed to remove accounts with a lease; revoke the leases of this mount first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    CONFIG.delete(ctx)?;
    Ok(Reply::none())
}

/// `rotate-root`: changes the password of the engine's own account. The new one is committed before it is set: whatever
/// fails afterwards, one of the two stored passwords is valid.
pub(super) fn rotate(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let found = load(ctx)?;
    if !found.next_bindpass.is_empty() {
        let refused = finish_rotation(ctx)?;
        return Ok(refused.map_or_else(Reply::none, |why| {
            Reply::bad_gateway(&format!("the old password remains valid: {why}"))
        }));
    }
    let mut config = Config::clone(&found);
    config.next_bindpass = String::clone(&*new_password(ctx, &config)?);
    CONFIG.store(ctx, &config)?;
    // If this node dies now, the job continues.
    let at_ms = ctx.now_ms().saturating_add(RETRY_MS);
    ctx.host().run_job_by(JOB, at_ms)?;
    Ok(Reply::again())
}

/// Sets the next password of the engine's own account, if a rotation has not finished. If the directory does not accept it,
/// returns the reason and forgets it.
pub(super) fn finish_rotation(ctx: &mut Context<'_>) -> Result<Option<String>, Refusal> {
    let Some(found) = CONFIG.load(ctx)?.filter(|config| !config.next_bindpass.is_empty()) else {
        return Ok(None);
    };
    let account = if found.upndomain.is_empty() {
        Account::Dn(found.binddn.clone())
    } else {
        Account::Name(found.binddn.clone())
    };
    let next = Zeroizing::new(found.next_bindpass.clone());
    let failures = set_passwords(ctx, &found, vec![(account, next)])?;
    let mut config = Config::clone(&found);
    let next = std::mem::take(&mut config.next_bindpass);
    let refused = match failures.first() {
        Some(Some(failure)) if failure.is_refused => Some(failure.why.clone()),
        Some(Some(failure)) => return Err(Refusal::Upstream(failure.why.clone())),
        _ => {
            config.bindpass = next;
            None
        }
    };
    CONFIG.store(ctx, &config)?;
    Ok(refused)
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config", [&config.bindpass]).rotated_by("rotate-root")
    })
};

pub(super) const HELD_KEY: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config", [&config.client_tls_key]).note("client_tls_key")
    })
};
