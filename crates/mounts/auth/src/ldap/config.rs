//! Settings of the method. The names are Vault's.

use super::template::render;
use crate::fields::{
    CustomMetadata, LOGIN_FIELDS, ROTATION_FIELDS, enforced, inert_text, update_settings,
};
use crate::written_form::Written;
use holdfast_connectors::ldap::{Passwords, Server, is_url};
use holdfast_contract::fields::{duration, flag, inert, number, secret, text};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::{
    Appended, Context, Field, FieldKind, Fields, FormatGate, InertFields, Object, Refusal, Stored,
    TokenSettings, check_length, join,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Maximum size of a text setting of the LDAP auth method in bytes.
const TEXT_BYTES_MAX: usize = 64 * 1024;

const OWN: [Field; 33] = [
    text("url", "Comma-separated URLs of the LDAP servers. They are tried in order."),
    text("binddn", "Bind DN of the account that searches for users."),
    secret("bindpass", "Password of the bind DN. It is never returned."),
    text("userdn", "Base DN of user searches."),
    text("userattr", "Attribute with the user's name; `cn` by default."),
    text("userfilter", "Filter that finds a user, with `{{.UserAttr}}` and `{{.Username}}`."),
    text("groupdn", "Base DN of group searches."),
    text(
        "groupfilter",
        "Filter that finds a user's groups, with `{{.UserDN}}` and `{{.Username}}`.",
    ),
    text("groupattr", "Attribute with the group's name; `cn` by default."),
    text("upndomain", "Users authenticate as NAME@DOMAIN, for Active Directory."),
    text(
        "certificate",
        "CA certificates of the servers (PEM); by default those of the operating system.",
    ),
    text("client_tls_cert", "TLS client certificate (PEM)."),
    secret("client_tls_key", "Private key of the TLS client certificate. It is never returned."),
    text("tls_min_version", "`tls12` or `tls13`. Older versions are accepted, but not used.")
        .one_of(&["tls12", "tls13"]),
    text("tls_max_version", "`tls12` or `tls13`.").one_of(&["tls12", "tls13"]),
    text("dereference_aliases", "`never`, `finding`, `searching` or `always`.").one_of(&[
        "never",
        "finding",
        "searching",
        "always",
    ]),
    flag("starttls", "Use StartTLS on connections to `ldap://` URLs."),
    flag("insecure_tls", "Do not verify the servers' certificates. Do not use this."),
    flag("discoverdn", "Search for users with an anonymous bind."),
    Field::inert("deny_null_bind", FieldKind::Boolean, "true", "An empty password never logs in."),
    flag(
        "enable_samaccountname_login",
        "With `upndomain` and the default `userfilter`, also find users by `sAMAccountName`.",
    ),
    flag(
        "allow_missing_user_entry",
        "With `upndomain`, admit users whose password is correct but who have no entry below `userdn`.",
    ),
    flag("anonymous_group_search", "Search for groups with an anonymous bind."),
    flag(
        "use_token_groups",
        "Read the groups from Active Directory's `tokenGroups`, which contains nested groups.",
    ),
    flag(
        "username_as_alias",
        "Name the entity alias after the username of the login, not after the directory's attribute.",
    ),
    duration("request_timeout", "Timeout of each request."),
    duration("connection_timeout", "Connection timeout; at most 5 seconds are used."),
    number("max_page_size", "Number of entries to request at a time; 0 for all."),
    flag(
        "case_sensitive_names",
        "Distinguish case in the names below `users/` and `groups/`. ACL policies for these paths still ignore it.",
    ),
    flag(
        "use_pre111_group_cn_behavior",
        "Take a group's name from a DN only if the DN spells `CN` in upper case.",
    ),
    enforced(PASSWORD_POLICY),
    enforced(ROTATION_URL),
    enforced(SCHEMA),
];

const PASSWORD_POLICY: Field =
    inert("password_policy", FieldKind::Text, "Password policy for `config/rotate-root`.");
const ROTATION_URL: Field = inert(
    "rotation_url",
    FieldKind::Text,
    "URLs of the servers for `config/rotate-root`; by default `url`. Write it together with `bindpass`.",
);
const SCHEMA: Field = Field::inert(
    "schema",
    FieldKind::Text,
    "\"openldap\"",
    "How `config/rotate-root` sets the password: `openldap` (default), `ad` or `racf`.",
);
/// The fields that have no member of their own in [`Config`].
const IN_INERT: [Field; 3 + ROTATION_FIELDS.len()] =
    join([PASSWORD_POLICY, ROTATION_URL, SCHEMA], ROTATION_FIELDS);
/// An empty text restores the default of these fields, but is read back as written.
const EMPTY_IS_DEFAULT: &[&str] =
    &["userattr", "userfilter", "groupattr", "groupfilter", "dereference_aliases"];
const SETTINGS: [Field; OWN.len() + ROTATION_FIELDS.len()] = join(OWN, ROTATION_FIELDS);
pub(super) static FIELDS: [Field; SETTINGS.len() + LOGIN_FIELDS.len()] =
    join(SETTINGS, LOGIN_FIELDS);

const DEFAULT_USERFILTER: &str = "({{.UserAttr}}={{.Username}})";

/// The settings. Has no `Debug`, because it contains secrets.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Config {
    url: String,
    pub(super) binddn: String,
    pub(super) bindpass: String,
    pub(super) userdn: String,
    pub(super) userattr: String,
    pub(super) userfilter: String,
    pub(super) groupdn: String,
    pub(super) groupfilter: String,
    pub(super) groupattr: String,
    pub(super) upndomain: String,
    certificate: String,
    client_tls_cert: String,
    client_tls_key: String,
    tls_min_version: String,
    tls_max_version: String,
    pub(super) dereference_aliases: String,
    starttls: bool,
    insecure_tls: bool,
    pub(super) discoverdn: bool,
    deny_null_bind: bool,
    /// Unused; part of the stored format.
    case_sensitive_names: bool,
    pub(super) anonymous_group_search: bool,
    pub(super) use_token_groups: bool,
    pub(super) username_as_alias: bool,
    request_timeout_s: u64,
    connection_timeout_s: u64,
    pub(super) max_page_size: u32,
    pub(super) settings: TokenSettings,
    enable_samaccountname_login: bool,
    allow_missing_user_entry: bool,
    pub(super) alias_metadata: CustomMetadata,
    inert: InertFields,
    /// `case_sensitive_names`. Earlier releases stored that field without enforcing it.
    pub(super) case_sensitive: bool,
    pub(super) use_pre111_group_cn_behavior: bool,
    /// The last `rotation_url` whose author knew `bindpass`, which is sent there.
    confirmed_rotation_url: String,
    /// The password of an unfinished rotation. The directory may have it already.
    pub(super) next_bindpass: String,
    written: Written,
    /// Vault's rules, which keep the entities and policies of a migrated mount: the alias is the first value of `userattr`,
    /// also with `upndomain`, and `users/` has the names that users type.
    pub(super) has_vault_names: bool,
}

impl Stored for Config {
    const VERSION: u8 = 4;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::LDAP_AUTH_OPTIONS,
            members: &[
                "enable_samaccountname_login",
                "allow_missing_user_entry",
                "alias_metadata",
                "inert",
            ],
        },
        Appended {
            format: FormatGate::LDAP_AUTH_ROOT_ROTATION,
            members: &[
                "case_sensitive",
                "use_pre111_group_cn_behavior",
                "confirmed_rotation_url",
                "next_bindpass",
                "written",
            ],
        },
        Appended { format: FormatGate::VAULT_MIGRATION, members: &["has_vault_names"] },
    ];
}

impl Default for Config {
    fn default() -> Self {
        let none = String::new;
        Self {
            url: "ldap://127.0.0.1".to_owned(),
            binddn: none(),
            bindpass: none(),
            userdn: none(),
            userattr: "cn".to_owned(),
            userfilter: DEFAULT_USERFILTER.to_owned(),
            groupdn: none(),
            groupfilter:
                "(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))"
                    .to_owned(),
            groupattr: "cn".to_owned(),
            upndomain: none(),
            certificate: none(),
            client_tls_cert: none(),
            client_tls_key: none(),
            tls_min_version: "tls12".to_owned(),
            tls_max_version: "tls13".to_owned(),
            dereference_aliases: "never".to_owned(),
            starttls: false,
            insecure_tls: false,
            discoverdn: false,
            deny_null_bind: true,
            case_sensitive_names: false,
            anonymous_group_search: false,
            use_token_groups: false,
            username_as_alias: false,
            request_timeout_s: 90,
            connection_timeout_s: 30,
            max_page_size: 0,
            settings: TokenSettings::default(),
            enable_samaccountname_login: false,
            allow_missing_user_entry: false,
            alias_metadata: CustomMetadata::default(),
            inert: InertFields::default(),
            case_sensitive: false,
            use_pre111_group_cn_behavior: false,
            confirmed_rotation_url: none(),
            next_bindpass: none(),
            written: Written::default(),
            has_vault_names: false,
        }
    }
}

impl Config {
    /// The texts that are shown, by field.
    fn texts(&mut self) -> [(&'static str, &mut String); 14] {
        [
            ("url", &mut self.url),
            ("binddn", &mut self.binddn),
            ("userdn", &mut self.userdn),
            ("userattr", &mut self.userattr),
            ("userfilter", &mut self.userfilter),
            ("groupdn", &mut self.groupdn),
            ("groupfilter", &mut self.groupfilter),
            ("groupattr", &mut self.groupattr),
            ("upndomain", &mut self.upndomain),
            ("certificate", &mut self.certificate),
            ("client_tls_cert", &mut self.client_tls_cert),
            ("tls_min_version", &mut self.tls_min_version),
            ("tls_max_version", &mut self.tls_max_version),
            ("dereference_aliases", &mut self.dereference_aliases),
        ]
    }

    fn secrets(&mut self) -> [(&'static str, &mut String); 2] {
        [("bindpass", &mut self.bindpass), ("client_tls_key", &mut self.client_tls_key)]
    }

    fn flags(&mut self) -> [(&'static str, &mut bool); 11] {
        [
            ("case_sensitive_names", &mut self.case_sensitive),
            ("use_pre111_group_cn_behavior", &mut self.use_pre111_group_cn_behavior),
            ("starttls", &mut self.starttls),
            ("insecure_tls", &mut self.insecure_tls),
            ("discoverdn", &mut self.discoverdn),
            ("deny_null_bind", &mut self.deny_null_bind),
            ("enable_samaccountname_login", &mut self.enable_samaccountname_login),
            ("allow_missing_user_entry", &mut self.allow_missing_user_entry),
            ("anonymous_group_search", &mut self.anonymous_group_search),
            ("use_token_groups", &mut self.use_token_groups),
            ("username_as_alias", &mut self.username_as_alias),
        ]
    }

    fn times(&mut self) -> [(&'static str, &mut u64); 2] {
        [
            ("request_timeout", &mut self.request_timeout_s),
            ("connection_timeout", &mut self.connection_timeout_s),
        ]
    }

    /// Changes what the call contains. Empty texts restore the defaults.
    pub(super) fn update(&mut self, ctx: &Context<'_>, fields: &Fields) -> Result<(), Refusal> {
        let before = (self.url.clone(), !self.bindpass.is_empty());
        let mut defaults = Self::default();
        let secrets = self.secrets().into_iter().zip(defaults.secrets());
        for ((name, target), (_, default)) in secrets {
            update_text(fields, name, target, default)?;
        }
        for ((name, target), (_, default)) in self.texts().into_iter().zip(defaults.texts()) {
            update_text(fields, name, target, default)?;
        }
        fields.check_moved("bindpass", before.1, !before.0.eq_ignore_ascii_case(&self.url))?;
        if fields.has("bindpass") {
            self.next_bindpass.clear();
        }
        if let Some(url) = fields.text(ROTATION_URL.name)
            && (fields.has("bindpass") || !before.1)
            && ctx.txn.supports(FormatGate::LDAP_AUTH_ROOT_ROTATION)?
        {
            url.clone_into(&mut self.confirmed_rotation_url);
        }
        for (name, target) in self.flags() {
            *target = fields.boolean(name).unwrap_or(*target);
        }
        for (name, target) in self.times() {
            let given = fields.duration(name).map(|time| time.as_secs().max(1));
            *target = given.unwrap_or(*target);
        }
        if let Some(size) = fields.integer("max_page_size") {
            // Vault's clients send -1 for "all".
            self.max_page_size = u32::try_from(size.max(0)).unwrap_or(u32::MAX);
            self.written.set("max_page_size", (size < 0).then(|| size.into()));
        }
        update_settings(&mut self.settings, fields)?;
        self.written.keep_empty(fields, EMPTY_IS_DEFAULT);
        self.written.update(ctx, fields, &self.settings)?;
        self.alias_metadata.update(fields)?;
        self.inert.update(&IN_INERT, fields);
        self.check()
    }

    fn check(&self) -> Result<(), Refusal> {
        let wrong = |field: &str, text: &str| Err(Refusal::field(field, text));
        if !self.urls().all(is_url) || self.urls().next().is_none() {
            return wrong("url", "must be URLs such as ldaps://directory.example.com");
        }
        for (name, version) in
            [("tls_min_version", &self.tls_min_version), ("tls_max_version", &self.tls_max_version)]
        {
            if !["tls10", "tls11", "tls12", "tls13"].contains(&version.as_str()) {
                return Err(Refusal::Invalid(format!("invalid '{name}'")));
            }
        }
        if self.tls_max_version < self.tls_min_version {
            let text = "'tls_max_version' must be greater than or equal to 'tls_min_version'";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        if self.client_tls_cert.is_empty() != self.client_tls_key.is_empty() {
            let text = "both client_tls_cert and client_tls_key must be set";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        holdfast_keys::check_ca_pem(&self.certificate)
            .map_err(|why| Refusal::field("certificate", &why.to_string()))?;
        for (field, pem) in
            [("client_tls_cert", &self.client_tls_cert), ("client_tls_key", &self.client_tls_key)]
        {
            holdfast_keys::check_client_pem(pem)
                .map_err(|why| Refusal::field(field, &why.to_string()))?;
        }
        if !self.server().has_valid_tls() {
            return wrong("certificate", "or the client's certificate or key is not valid PEM");
        }
        let known = ["never", "finding", "searching", "always"];
        if !known.contains(&self.dereference_aliases.as_str()) {
            let text = "must be never, finding, searching or always";
            return wrong("dereference_aliases", text);
        }
        if self.user_filter("x").is_none() {
            let text = "can contain only {{.UserAttr}} and {{.Username}}, and give at most 256 KiB and 64 levels of parentheses";
            return wrong("userfilter", text);
        }
        if self.group_filter("x", "x").is_none() {
            let text = "can contain only {{.UserDN}} and {{.Username}}, and give at most 256 KiB and 64 levels of parentheses";
            return wrong("groupfilter", text);
        }
        Ok(())
    }

    pub(super) fn show(&self) -> Object {
        let mut own = self.clone();
        own.url.make_ascii_lowercase();
        own.userattr.make_ascii_lowercase();
        let mut data = Object::new();
        for (name, text) in own.texts() {
            data.insert(name.to_owned(), text.as_str().into());
        }
        for (name, flag) in own.flags() {
            data.insert(name.to_owned(), (*flag).into());
        }
        for (name, seconds) in own.times() {
            data.insert(name.to_owned(), (*seconds).into());
        }
        data.insert("max_page_size".to_owned(), self.max_page_size.into());
        self.settings.show(&mut data);
        self.alias_metadata.show(&mut data);
        data.extend(self.inert.members(&IN_INERT));
        self.written.show(&mut data, &[]);
        data
    }

    fn urls(&self) -> impl Iterator<Item = &str> {
        self.url.split(',').map(str::trim).filter(|url| !url.is_empty())
    }

    pub(super) fn server(&self) -> Server {
        Server {
            urls: self.urls().map(str::to_owned).collect(),
            starttls: self.starttls,
            insecure: self.insecure_tls,
            ca_pem: self.certificate.clone(),
            client_pem: [self.client_tls_cert.as_str(), "\n", &self.client_tls_key]
                .concat()
                .trim()
                .to_owned(),
            only_tls13: self.tls_min_version == "tls13",
            only_tls12: self.tls_max_version != "tls13",
            connect_timeout: Duration::from_secs(self.connection_timeout_s),
            timeout: Duration::from_secs(self.request_timeout_s),
        }
    }

    pub(super) fn password_policy(&self) -> String {
        inert_text(&self.inert, PASSWORD_POLICY)
    }

    /// The settings with which the account's password is changed, and how the directory stores it.
    pub(super) fn for_rotation(&self) -> Result<(Self, Passwords), Refusal> {
        let passwords = match inert_text(&self.inert, SCHEMA).as_str() {
            "" | "openldap" => Passwords::Standard,
            "ad" => Passwords::ActiveDirectory,
            "racf" => Passwords::Racf,
            _ => return Err(Refusal::field(SCHEMA.name, "must be openldap, ad or racf")),
        };
        let mut config = self.clone();
        match inert_text(&self.inert, ROTATION_URL) {
            url if url.is_empty() => {}
            url if url == self.confirmed_rotation_url => config.url = url,
            _ => {
                let text = "must be written together with bindpass, because the password is sent there; Vault does not require that";
                return Err(Refusal::field(ROTATION_URL.name, text));
            }
        }
        Ok((config, passwords))
    }

    /// Whether there is an account for searches.
    pub(super) const fn has_account(&self) -> bool {
        !self.binddn.is_empty() && !self.bindpass.is_empty()
    }

    /// Whether a login looks for the user's entry, instead of binding with a name that it composes.
    pub(super) fn searches_before_bind(&self) -> bool {
        self.has_account() || self.discoverdn
    }

    pub(super) fn has_own_user_filter(&self) -> bool {
        self.userfilter != DEFAULT_USERFILTER
    }

    /// Whether a user who binds as NAME@DOMAIN must have an entry below `userdn`. Any user of the domain can bind so.
    pub(super) const fn requires_entry(&self) -> bool {
        !self.upndomain.is_empty() && !self.userdn.is_empty() && !self.allow_missing_user_entry
    }

    /// The filter that finds a user. The name is already escaped.
    pub(super) fn user_filter(&self, username: &str) -> Option<String> {
        if self.upndomain.is_empty() {
            let values = [("UserAttr", self.userattr.as_str()), ("Username", username)];
            return render(&self.userfilter, &values);
        }
        let name = format!("{username}@{}", self.upndomain);
        if self.enable_samaccountname_login && !self.has_own_user_filter() {
            return Some(format!("(|(userPrincipalName={name})(sAMAccountName={username}))"));
        }
        let values = [("UserAttr", "userPrincipalName"), ("Username", &name)];
        render(&self.userfilter, &values)
    }

    /// The filter that finds a user's groups. The names are already escaped.
    pub(super) fn group_filter(&self, user_dn: &str, username: &str) -> Option<String> {
        render(&self.groupfilter, &[("UserDN", user_dn), ("Username", username)])
    }
}

fn update_text(
    fields: &Fields,
    name: &str,
    target: &mut String,
    default: &str,
) -> Result<(), Refusal> {
    match fields.text(name) {
        None => {}
        Some("") => default.clone_into(target),
        Some(text) => {
            check_length(name, text, TEXT_BYTES_MAX)?;
            text.clone_into(target);
        }
    }
    Ok(())
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config", [&config.bindpass]).rotated_by("config/rotate-root")
    })
};

pub(super) const HELD_KEY: ListHeld = |ctx, scan| {
    scan.describe(ctx, "config", |_, config: &Config| {
        HeldSecret::connection("config", [&config.client_tls_key]).note("client_tls_key")
    })
};
