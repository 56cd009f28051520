//! Logins, and the token settings that all auth methods share.

use crate::call::Fields;
use crate::check_entries;
use crate::context::Object;
use crate::field::{Field, FieldKind};
use crate::fields::public;
use crate::refusal::Refusal;
use holdfast_barrier::{Name, Stored, Txn, TxnError};
use holdfast_types::{Class, MountId, NamespaceId};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::net::IpAddr;

/// A successful login. The request pipeline then checks lockouts and creates the token.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Login {
    /// The normalised name of the user within the auth method.
    pub alias: String,
    /// The names of the user's groups within the auth method.
    pub groups: Vec<String>,
    /// Display name of the token.
    pub display_name: String,
    /// Metadata of the token. See also [`Login::alias_metadata`].
    pub metadata: Vec<(String, String)>,
    /// The role that the client used, if the auth method has roles. See [`Issuer::role`].
    pub role: String,
    /// What the client must present again to renew the token. See [`Issuer::proof`].
    pub proof: String,
    /// Settings of the token, including its policies.
    pub settings: TokenSettings,
    /// Metadata of the identity's alias. Not stored with a login that waits for MFA codes: its alias is already written.
    #[serde(skip, default = "AliasMetadata::unchanged")]
    pub alias_metadata: AliasMetadata,
    /// Custom metadata of the alias, if this login creates it: the `alias_metadata` of a user or role.
    #[serde(skip)]
    pub custom_metadata: Vec<(String, String)>,
}

/// The metadata that a login gives its alias.
#[derive(Clone, Default)]
pub enum AliasMetadata {
    /// That of the token.
    #[default]
    OfToken,
    /// These pairs.
    Own(Vec<(String, String)>),
    /// The alias keeps what it has.
    Unchanged,
}

impl AliasMetadata {
    const fn unchanged() -> Self {
        Self::Unchanged
    }
}

/// The login that created a token. It is stored with the token and passed to the auth method when the token is renewed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// The auth method's mount.
    pub mount: MountId,
    /// See [`Login::alias`].
    pub alias: String,
    /// The token's policies without `default`.
    pub policies: Vec<String>,
    /// The role that the client used; empty if there was none.
    pub role: String,
    /// What the auth method checks at renewals, such as the fingerprint of a certificate or the
    /// user's GitHub token. It must not appear in responses or logs. Without one, the token of an external
    /// plugin is not renewable.
    pub proof: String,
}

impl std::fmt::Debug for Issuer {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Issuer")
            .field("mount", &self.mount)
            .field("role", &self.role)
            .finish_non_exhaustive()
    }
}

impl Issuer {
    /// The issuer of a login's token.
    #[must_use]
    pub fn of(mount: MountId, login: &Login) -> Self {
        Self {
            mount,
            alias: login.alias.clone(),
            policies: login.settings.policies.clone(),
            role: login.role.clone(),
            proof: login.proof.clone(),
        }
    }
}

/// A lockout: the user cannot log in until it ends. The request pipeline creates it after several failed logins.
#[derive(Serialize, Deserialize)]
pub struct Lockout {
    /// When it ends, milliseconds since the Unix epoch.
    pub until_ms: u64,
}

/// When an auth method locks users out. Zero stands for the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockoutSettings {
    /// Users are never locked out.
    pub disabled: bool,
    pub(crate) threshold: u32,
    pub(crate) duration_s: u64,
    pub(crate) reset_s: u64,
}

impl LockoutSettings {
    /// Changes the settings that are given.
    pub fn update(
        &mut self,
        threshold: Option<u32>,
        duration_s: Option<u64>,
        reset_s: Option<u64>,
    ) {
        self.threshold = threshold.unwrap_or(self.threshold);
        self.duration_s = duration_s.unwrap_or(self.duration_s);
        self.reset_s = reset_s.unwrap_or(self.reset_s);
    }

    /// Number of failed logins after which a user is locked out.
    #[must_use]
    pub const fn threshold(&self) -> u32 {
        if self.threshold == 0 { 5 } else { self.threshold }
    }

    /// Duration of a lockout in seconds.
    #[must_use]
    pub const fn duration_s(&self) -> u64 {
        or_quarter_hour(self.duration_s)
    }

    /// Time in seconds after which failed logins are forgotten.
    #[must_use]
    pub const fn reset_s(&self) -> u64 {
        or_quarter_hour(self.reset_s)
    }
}

const fn or_quarter_hour(seconds: u64) -> u64 {
    if seconds == 0 { 15 * 60 } else { seconds }
}

impl Stored for Lockout {
    const VERSION: u8 = 1;
}

impl Lockout {
    /// Where the lockouts of an auth method are stored.
    #[must_use]
    pub fn names(namespace: NamespaceId, mount: MountId) -> Name {
        Name::new(namespace, Class::Auth).with(mount.to_string()).with("locked")
    }

    /// Whether a user is locked out.
    pub fn applies(
        txn: &mut Txn,
        namespace: NamespaceId,
        mount: MountId,
        alias: &str,
    ) -> Result<bool, TxnError> {
        let now_ms = txn.now_ms();
        let found = txn.load::<Self>(&Self::names(namespace, mount).with(alias))?;
        Ok(found.is_some_and(|lockout| lockout.until_ms > now_ms))
    }
}

/// Settings of issued tokens: the `token_*` fields of every auth method's users and roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSettings {
    /// Policies.
    pub policies: Vec<String>,
    /// Time to live in seconds; 0 = the mount's default.
    pub ttl_s: u64,
    /// Maximum time to live in seconds, including renewals; 0 = the mount's maximum.
    pub max_ttl_s: u64,
    /// Maximum time to live in seconds that later changes of the settings do not extend; 0 = none.
    pub explicit_max_ttl_s: u64,
    /// Time to live after each renewal in seconds; 0 = not periodic.
    pub period_s: u64,
    /// Number of allowed uses; 0 = unlimited.
    pub num_uses: u64,
    /// Do not add the policy `default`.
    pub no_default_policy: bool,
    /// Networks from which login and use of the token are allowed; empty means any.
    pub bound_cidrs: Vec<String>,
    /// The type of issued tokens.
    pub token_type: TokenType,
}

/// The type of issued tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenType {
    /// As the mount's setting says.
    #[default]
    Default,
    /// Stored, renewable and revocable.
    Service,
    /// Not stored: cheap to create, but neither renewable nor revocable by itself.
    Batch,
}

impl TokenType {
    /// Parses the field `token_type`.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        match text {
            "" | "default" => Ok(Self::Default),
            "service" | "default-service" => Ok(Self::Service),
            "batch" | "default-batch" => Ok(Self::Batch),
            _ => Err(Refusal::field("token_type", "must be default, service or batch")),
        }
    }

    /// The name in responses.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Service => "service",
            Self::Batch => "batch",
        }
    }
}

/// Maximum number of entries in each of `token_bound_cidrs` and `token_policies`.
const LIST_MAX: usize = 4096;

/// The fields that [`TokenSettings::update`] reads.
pub const TOKEN_FIELDS: [Field; 9] = [
    TOKEN_POLICIES,
    public("token_ttl", FieldKind::Duration, "TTL of issued tokens.").formerly(&["ttl"]),
    public(
        "token_max_ttl",
        FieldKind::Duration,
        "Maximum TTL of issued tokens, including renewals.",
    )
    .formerly(&["max_ttl"]),
    public(
        "token_explicit_max_ttl",
        FieldKind::Duration,
        "Hard limit on the TTL of issued tokens. Later changes of the settings do not extend it.",
    )
    .formerly(&["explicit_max_ttl"]),
    public(
        "token_period",
        FieldKind::Duration,
        "Makes issued tokens periodic: each renewal resets their TTL to this value.",
    )
    .formerly(&["period"]),
    public(
        "token_num_uses",
        FieldKind::Integer,
        "Number of times that an issued token can be used; 0 means unlimited.",
    ),
    public(
        "token_no_default_policy",
        FieldKind::Boolean,
        "Do not add the policy `default` to issued tokens.",
    ),
    public(
        "token_bound_cidrs",
        FieldKind::TextList,
        "CIDR blocks from which clients may log in and use the token.",
    )
    .formerly(&["bound_cidrs"]),
    public(
        "token_type",
        FieldKind::Text,
        "Type of issued tokens: `default` (as the mount says), `service` or `batch`.",
    )
    .one_of(&["default", "service", "batch"]),
];

/// The field with the policies, for routes that change only these.
pub const TOKEN_POLICIES: Field =
    public("token_policies", FieldKind::NameList, "Policies of issued tokens.")
        .formerly(&["policies"]);

impl TokenSettings {
    /// Changes the settings for which the call has a field.
    pub fn update(&mut self, fields: &Fields) -> Result<(), Refusal> {
        let seconds = |name: &str| fields.duration(name).map(|duration| duration.as_secs());
        let texts = |name: &str| match fields.texts(name) {
            Some(given) if given.len() > LIST_MAX => {
                let text = format!("has more than {LIST_MAX} entries");
                Err(Refusal::field(name, &text))
            }
            given => Ok(given.map(<[String]>::to_vec)),
        };
        if let Some(text) = fields.text("token_type") {
            self.token_type = TokenType::parse(text)?;
        }
        if let Some(mut policies) = texts("token_policies")? {
            if policies.iter().any(|name| name == "root") {
                let text = "must not contain root: auth methods cannot issue root tokens; unlike Vault, Holdfast refuses that before a login: name other policies";
                return Err(Refusal::field("token_policies", text));
            }
            // Compared when a token is renewed, so that the order must not matter.
            policies.sort();
            policies.dedup();
            self.policies = policies;
        }
        if let Some(cidrs) = texts("token_bound_cidrs")? {
            check_networks("token_bound_cidrs", &cidrs)?;
            self.bound_cidrs = shown_networks(&cidrs);
        }
        for (target, given) in [
            (&mut self.ttl_s, seconds("token_ttl")),
            (&mut self.max_ttl_s, seconds("token_max_ttl")),
            (&mut self.explicit_max_ttl_s, seconds("token_explicit_max_ttl")),
            (&mut self.period_s, seconds("token_period")),
        ] {
            *target = given.unwrap_or(*target);
        }
        if self.max_ttl_s > 0 && self.ttl_s > self.max_ttl_s {
            let text =
                "is longer than token_max_ttl ('token_ttl' cannot be greater than 'token_max_ttl')";
            return Err(Refusal::field("token_ttl", text));
        }
        if let Some(uses) = fields.integer("token_num_uses") {
            let text = "must not be negative ('token_num_uses' cannot be negative)";
            self.num_uses =
                u64::try_from(uses).map_err(|_| Refusal::field("token_num_uses", text))?;
        }
        if let Some(flag) = fields.boolean("token_no_default_policy") {
            self.no_default_policy = flag;
        }
        if self.token_type == TokenType::Batch && (self.period_s > 0 || self.num_uses > 0) {
            let tokens =
                if self.period_s > 0 { "periodic tokens" } else { "tokens with limited use count" };
            let text = format!(
                "cannot be batch with token_period or token_num_uses ('token_type' cannot be 'batch' \
                 or 'default_batch' when set to generate {tokens})"
            );
            return Err(Refusal::field("token_type", &text));
        }
        Ok(())
    }

    /// Adds the settings to the response for a user or role.
    pub fn show(&self, data: &mut Object) {
        let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
        put("token_policies", self.policies.clone().into());
        put("token_ttl", self.ttl_s.into());
        put("token_max_ttl", self.max_ttl_s.into());
        put("token_explicit_max_ttl", self.explicit_max_ttl_s.into());
        put("token_period", self.period_s.into());
        put("token_num_uses", self.num_uses.into());
        put("token_no_default_policy", self.no_default_policy.into());
        put("token_bound_cidrs", shown_networks(&self.bound_cidrs).into());
        put("token_type", self.token_type.name().into());
    }

    /// Whether login and use of the token are allowed from this address.
    #[must_use]
    pub fn admits(&self, address: Option<IpAddr>) -> bool {
        admits(&self.bound_cidrs, address)
    }
}

/// Whether an address is in one of the networks. An empty list allows every address.
#[must_use]
pub fn admits(cidrs: &[String], address: Option<IpAddr>) -> bool {
    let inside = |address: IpAddr| {
        let contains = |network: IpNet| network.contains(&address.to_canonical());
        cidrs.iter().filter_map(|text| network(text)).any(contains)
    };
    cidrs.is_empty() || address.is_some_and(inside)
}

/// Checks that a field contains only addresses and networks, and not too many.
///
/// # Errors
/// [`Refusal::Invalid`] with the field's name.
pub fn check_networks(field: &str, cidrs: &[String]) -> Result<(), Refusal> {
    check_entries(field, cidrs, LIST_MAX)?;
    if cidrs.iter().any(|text| network(text).is_none()) {
        let text = "must be addresses or networks such as 10.0.0.0/8";
        return Err(Refusal::field(field, text));
    }
    Ok(())
}

/// Whether each inner network is part of an outer one. An empty outer list contains every network.
#[must_use]
pub fn contains_networks(outer: &[String], inner: &[String]) -> bool {
    let networks: Vec<IpNet> = outer.iter().filter_map(|text| network(text)).collect();
    let inside = |inner: IpNet| networks.iter().any(|outer| outer.contains(&inner));
    outer.is_empty() || inner.iter().all(|text| network(text).is_some_and(inside))
}

/// Networks as Vault prints those of tokens: a single address has no prefix length.
#[must_use]
pub fn shown_networks(cidrs: &[String]) -> Vec<String> {
    let shown = |text: &String| match network(text) {
        Some(one) if one.prefix_len() == one.max_prefix_len() => one.addr().to_string(),
        Some(network) => network.to_string(),
        None => text.clone(),
    };
    cidrs.iter().map(shown).collect()
}

fn network(text: &str) -> Option<IpNet> {
    let single = || text.parse::<IpAddr>().ok().map(IpNet::from);
    text.parse().or_else(|_| holdfast_types::normal_cidr(text).parse()).ok().or_else(single)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::field::Value;
    use serde_json::Map;

    fn updated(values: Vec<(&'static str, Value)>) -> Result<TokenSettings, String> {
        let mut settings = TokenSettings::default();
        let fields = Fields::new(values, Map::new());
        settings.update(&fields).map(|()| settings).map_err(|why| why.to_string())
    }

    #[test]
    fn stored_network_with_leading_zeros_keeps_its_meaning() {
        let list = |text: &str| [text.to_owned()];
        assert!(admits(&list("10.010.0.0/16"), "10.10.0.1".parse().ok()));
        assert!(!contains_networks(&list("10.010.0.0/16"), &list("10.8.0.1")));
        assert!(!contains_networks(&list("unreadable"), &list("10.8.0.1")));
    }

    #[test]
    fn root_policy_and_invalid_networks_are_rejected() {
        let texts = |text: &str| Value::TextList(vec![text.to_owned()]);
        assert!(updated(vec![("token_policies", texts("root"))]).is_err());
        assert!(updated(vec![("token_bound_cidrs", texts("10.0.0.0/33"))]).is_err());
        assert!(updated(vec![("token_num_uses", Value::Integer(-1))]).is_err());
        let several = ["ops", "dev", "ops"].map(str::to_owned).to_vec();
        let settings = updated(vec![("token_policies", Value::TextList(several))]).unwrap();
        assert_eq!(settings.policies, ["dev", "ops"]);
    }

    #[test]
    fn only_addresses_in_the_networks_are_allowed() {
        let cidrs = ["10.0.0.0/8".to_owned(), "192.168.1.7".to_owned()];
        let at = |text: &str| admits(&cidrs, Some(text.parse().unwrap()));
        assert!(at("10.1.2.3") && at("192.168.1.7") && at("::ffff:10.0.0.1"));
        assert!(!at("11.0.0.1") && !at("192.168.1.8") && !at("::1"));
        assert!(!admits(&cidrs, None) && admits(&[], None));
    }

    #[test]
    fn networks_contain_only_their_parts() {
        let texts = |texts: &[&str]| -> Vec<String> {
            texts.iter().map(|text| (*text).to_owned()).collect()
        };
        let outer = texts(&["10.0.0.0/8", "192.168.1.7"]);
        let within = |inner: &[&str]| contains_networks(&outer, &texts(inner));
        assert!(within(&["10.1.0.0/16", "192.168.1.7/32"]) && within(&[]));
        assert!(!within(&["10.1.0.0/16", "0.0.0.0/0"]) && !within(&["192.168.1.0/24"]));
        assert!(contains_networks(&[], &texts(&["0.0.0.0/0"])));
    }
}
