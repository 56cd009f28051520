//! The settings of a mount, in requests and responses.

use holdfast_contract::fields::public;
use holdfast_contract::{
    Field, FieldKind, Fields, LockoutSettings, MountEntry, MountTokenType, Refusal, Route, decode,
    join, mounts,
};
use serde_json::{Map, Value as Json, json};

/// Maximum number of options per mount.
const OPTIONS_MAX: usize = 64;
/// Maximum total length of a mount's options in bytes, keys and values together.
const OPTIONS_BYTES_MAX: usize = 16 * 1024;
/// Maximum length of a mount's description in bytes.
const DESCRIPTION_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of names per list in a mount's settings, such as `audit_non_hmac_request_keys`.
const NAMES_MAX: usize = 1024;
/// Maximum size in bytes of a list of names in a mount's settings, and of a setting that is stored
/// but has no effect.
const NAMES_BYTES_MAX: usize = 32 * 1024;

const AUDIT_REQUEST: &str = "audit_non_hmac_request_keys";
const AUDIT_RESPONSE: &str = "audit_non_hmac_response_keys";
const REQUEST_HEADERS: &str = "passthrough_request_headers";
const RESPONSE_HEADERS: &str = "allowed_response_headers";
const MANAGED_KEYS: &str = "allowed_managed_keys";

/// At the top level to change a mount, in `config` to enable one.
pub(super) const SETTINGS: [Field; OWN.len() + INERT.len()] = join(OWN, INERT);

/// The settings that have members of their own in [`MountEntry`].
const OWN: [Field; 13] = [
    public(
        "plugin_name",
        FieldKind::Text,
        "The type of a new mount, if `type` is `plugin` or empty.",
    ),
    public(
        "default_lease_ttl",
        FieldKind::Duration,
        "Default TTL of leases and tokens of the mount; 0 or `system` for the system's default.",
    )
    .zero_is("system"),
    public(
        "max_lease_ttl",
        FieldKind::Duration,
        "Maximum TTL of leases and tokens of the mount; 0 or `system` for the system's maximum.",
    )
    .zero_is("system"),
    public("description", FieldKind::Text, "Description of the mount."),
    public(
        "listing_visibility",
        FieldKind::Text,
        "`unauth` to show the mount to all tokens; otherwise only tokens with rights in the mount see it.",
    ).one_of(&["hidden", "unauth"]),
    public(
        "token_type",
        FieldKind::Text,
        "Type of issued tokens: `default-service`, `default-batch`, `service` or `batch`. Only for auth methods.",
    ).one_of(&["default-service", "default-batch", "service", "batch"]),
    public(
        "user_lockout_config",
        FieldKind::Object,
        "Lockout after failed logins: `lockout_threshold`, `lockout_duration`, `lockout_counter_reset_duration`, \
         `lockout_disable`. Only for auth methods.",
    ),
    public(
        AUDIT_REQUEST,
        FieldKind::TextList,
        "Request fields that audit devices log in plaintext instead of as an HMAC.",
    ),
    public(
        AUDIT_RESPONSE,
        FieldKind::TextList,
        "Response fields that audit devices log in plaintext instead of as an HMAC.",
    ),
    public(
        REQUEST_HEADERS,
        FieldKind::TextList,
        "Request headers that an external plugin gets. Built-in engines and methods read those that their protocols need.",
    ),
    public(
        RESPONSE_HEADERS,
        FieldKind::TextList,
        "Response headers that an external plugin can set. Built-in engines and methods set those that their protocols need.",
    ),
    public(
        PLUGIN_VERSION.name,
        FieldKind::Text,
        "Version of the external plugin; for a new mount, the highest by default. Built-in engines and methods only read it back.",
    ),
    public(
        MANAGED_KEYS,
        FieldKind::NameList,
        "Managed keys (in HSMs) that the mount may use. See `sys/managed-keys`.",
    ),
];

const NO_CACHE: Field = Field::inert(
    "force_no_cache",
    FieldKind::Boolean,
    "false",
    "Caches never return stale records.",
);
/// As a built-in mount stores it.
const PLUGIN_VERSION: Field = Field::inert("plugin_version", FieldKind::Text, "\"\"", "");

/// The settings in [`MountEntry::inert`].
const STORED_INERT: [Field; INERT.len() + 1] = join([PLUGIN_VERSION], INERT);
const INERT: [Field; 4] = [
    NO_CACHE,
    Field::inert(
        "delegated_auth_accessors",
        FieldKind::TextList,
        "[]",
        "No engine delegates authentication to an auth method.",
    ),
    Field::inert(
        "identity_token_key",
        FieldKind::Text,
        "\"\"",
        "No engine or method uses plugin identity tokens.",
    ),
    Field::inert(
        "trim_request_trailing_slashes",
        FieldKind::Boolean,
        "false",
        "Only CMPv2 needs it, which Holdfast does not have.",
    ),
];

/// The inert fields beside `config`. Terraform replaces a mount if one reads back differently. `tune` accepts them too, to
/// set them on mounts of releases that did not store them.
pub(super) const FLAGS: [Field; 3] = [
    Field::inert("local", FieldKind::Boolean, "false", "There is no replication between clusters."),
    Field::inert(
        "seal_wrap",
        FieldKind::Boolean,
        "false",
        "Every record is encrypted under the seal.",
    ),
    Field::inert(
        "external_entropy_access",
        FieldKind::Boolean,
        "false",
        "Random bytes always come from the operating system.",
    ),
];

/// The members of `config`.
static CONFIG: Route = Route::new("config", "", &SETTINGS, &[]);

/// The members of `user_lockout_config`.
static LOCKOUT: Route = Route::new(
    "user_lockout_config",
    "",
    &[
        public("lockout_threshold", FieldKind::Integer, ""),
        public("lockout_duration", FieldKind::Duration, ""),
        public("lockout_counter_reset_duration", FieldKind::Duration, "")
            .formerly(&["lockout_counter_reset"]),
        public("lockout_disable", FieldKind::Boolean, ""),
    ],
    &[],
);

/// Decodes the object in the field that `members` is named after. Unknown members give a warning.
fn nested(
    fields: &Fields,
    members: &'static Route,
    warnings: &mut Vec<String>,
) -> Result<Fields, Refusal> {
    let name = members.pattern;
    let mut object = fields.json(name).and_then(Json::as_object).cloned().unwrap_or_default();
    // Vault's Go client sends the members that are not set, too.
    object.retain(|_, raw| !raw.is_null() && raw.as_str() != Some(""));
    let (decoded, unknown) = decode(members, &[], &[], object)
        .map_err(|why| Refusal::Invalid(why.to_string().replacen('"', &format!("\"{name}."), 1)))?;
    warnings.extend(unknown.iter().map(|text| format!("{text} in {name}")));
    Ok(decoded)
}

/// The settings in a call. Those at the top level take precedence over those in `config`.
fn given(fields: &Fields, warnings: &mut Vec<String>) -> Result<Fields, Refusal> {
    let config = nested(fields, &CONFIG, warnings)?;
    let values = fields
        .iter()
        .chain(config.iter())
        // Vault's Go client sends `force_no_cache=false` with every change of another setting.
        .filter(|(name, value)| *name != NO_CACHE.name || value.to_json() == true)
        .map(|(name, value)| (name, value.clone()));
    Ok(Fields::new(values.collect(), Map::new()))
}

/// Limits the size of options, because every request to the mount reads them.
pub(super) fn check_options(options: &[(String, String)]) -> Result<(), Refusal> {
    let bytes: usize = options.iter().map(|(key, value)| key.len() + value.len()).sum();
    if options.len() > OPTIONS_MAX || bytes > OPTIONS_BYTES_MAX {
        let text = format!("has more than {OPTIONS_MAX} members or {OPTIONS_BYTES_MAX} bytes");
        return Err(Refusal::field("options", &text));
    }
    Ok(())
}

/// Applies the settings in a call, except options. Returns warnings.
pub(super) fn apply(entry: &mut MountEntry, fields: &Fields) -> Result<Vec<String>, Refusal> {
    let mut warnings = Vec::new();
    let fields = given(fields, &mut warnings)?;
    let seconds = |name: &str| fields.duration(name).map(|found| found.as_secs());
    entry.default_lease_s = seconds("default_lease_ttl").unwrap_or(entry.default_lease_s);
    entry.max_lease_s = seconds("max_lease_ttl").unwrap_or(entry.max_lease_s);
    if entry.max_lease_s != 0 && entry.default_lease_s > entry.max_lease_s {
        let text = "is longer than max_lease_ttl: given default lease TTL greater than given max lease TTL";
        return Err(Refusal::field("default_lease_ttl", text));
    }
    if let Some(description) = fields.text("description") {
        if description.len() > DESCRIPTION_BYTES_MAX {
            let text = format!("is longer than {DESCRIPTION_BYTES_MAX} bytes");
            return Err(Refusal::field("description", &text));
        }
        description.clone_into(&mut entry.description);
    }
    if let Some(visibility) = fields.text("listing_visibility") {
        if !matches!(visibility, "" | "hidden" | "unauth") {
            let text = "must be hidden or unauth: invalid listing_visibility";
            return Err(Refusal::field("listing_visibility", text));
        }
        visibility.clone_into(&mut entry.listing_visibility);
    }
    for (name, target) in lists(entry) {
        if let Some(names) = fields.texts(name) {
            let bytes: usize = names.iter().map(String::len).sum();
            if names.len() > NAMES_MAX || bytes > NAMES_BYTES_MAX {
                let text = format!("has more than {NAMES_MAX} names or {NAMES_BYTES_MAX} bytes");
                return Err(Refusal::field(name, &text));
            }
            *target = names.to_vec();
        }
    }
    for field in &STORED_INERT {
        let value = fields.get(field.name);
        if value.is_some_and(|value| value.to_json().to_string().len() > NAMES_BYTES_MAX) {
            let text = format!("is longer than {NAMES_BYTES_MAX} bytes");
            return Err(Refusal::field(field.name, &text));
        }
    }
    let inert: &[Field] = if entry.plugin.is_some() { &INERT } else { &STORED_INERT };
    entry.inert.update(inert, &fields);
    entry.inert.update(&FLAGS, &fields);
    apply_to_auth(entry, &fields)?;
    apply_lockout(&mut entry.lockout, &nested(&fields, &LOCKOUT, &mut warnings)?)?;
    Ok(warnings)
}

const fn lists(entry: &mut MountEntry) -> [(&'static str, &mut Vec<String>); 5] {
    [
        (AUDIT_REQUEST, &mut entry.audit_non_hmac_request_keys),
        (AUDIT_RESPONSE, &mut entry.audit_non_hmac_response_keys),
        (REQUEST_HEADERS, &mut entry.passthrough_request_headers),
        (RESPONSE_HEADERS, &mut entry.allowed_response_headers),
        (MANAGED_KEYS, &mut entry.allowed_managed_keys),
    ]
}

fn apply_to_auth(entry: &mut MountEntry, fields: &Fields) -> Result<(), Refusal> {
    let token_type = fields.text("token_type").filter(|text| !text.is_empty());
    let lockout = fields.json("user_lockout_config").and_then(Json::as_object);
    let sets_lockout = lockout.is_some_and(|members| !members.is_empty());
    for (name, given) in
        [("token_type", token_type.is_some()), ("user_lockout_config", sets_lockout)]
    {
        if given && !entry.is_auth() {
            return Err(Refusal::field(name, "is only for auth methods"));
        }
    }
    if let Some(text) = token_type {
        let text_of_all = "must be default-service, default-batch, service or batch";
        entry.token_type =
            MountTokenType::parse(text).ok_or_else(|| Refusal::field("token_type", text_of_all))?;
    }
    Ok(())
}

fn apply_lockout(lockout: &mut LockoutSettings, given: &Fields) -> Result<(), Refusal> {
    let threshold =
        given.integer("lockout_threshold").map(u32::try_from).transpose().map_err(|_| {
            Refusal::field("user_lockout_config.lockout_threshold", "is out of range")
        })?;
    let seconds = |name| given.duration(name).map(|time| time.as_secs());
    lockout.update(
        threshold,
        seconds("lockout_duration"),
        seconds("lockout_counter_reset_duration"),
    );
    lockout.disabled = given.boolean("lockout_disable").unwrap_or(lockout.disabled);
    Ok(())
}

/// Adds the inert fields that are beside `config` to a response.
pub(super) fn show_flags(entry: &MountEntry, mount: &mut Json) {
    entry.inert.show(&FLAGS, mount);
    entry.inert.show(&[PLUGIN_VERSION], mount);
    // As Vault shows its built-in mounts.
    match entry.id {
        mounts::SYSTEM => mount["seal_wrap"] = true.into(),
        mounts::CUBBYHOLE => mount["local"] = true.into(),
        _ => {}
    }
}

/// Adds the settings other than times to live and options to a response.
pub(super) fn show(entry: &MountEntry, settings: &mut Json) {
    let mut inert = json!({});
    entry.inert.show(&STORED_INERT, &mut inert);
    for field in &STORED_INERT {
        // Vault leaves the others out unless they are set.
        if field.name == NO_CACHE.name || field.default().as_ref() != inert.get(field.name) {
            settings[field.name] = inert[field.name].take();
        }
    }
    if !entry.listing_visibility.is_empty() {
        settings["listing_visibility"] = Json::from(entry.listing_visibility.as_str());
    }
    if entry.is_auth() {
        settings["token_type"] = Json::from(entry.token_type.as_str());
    }
    match entry.id {
        mounts::SYSTEM => settings[REQUEST_HEADERS] = json!(["Accept"]),
        mounts::IDENTITY => {
            settings[REQUEST_HEADERS] = json!(["Authorization"]);
            settings[RESPONSE_HEADERS] = json!(["Location"]);
        }
        _ => {}
    }
    for (name, names) in lists(&mut entry.clone()) {
        if !names.is_empty() {
            settings[name] = Json::from(std::mem::take(names));
        }
    }
}

/// The lockout settings in responses.
pub(super) fn lockout(entry: &MountEntry) -> Json {
    json!({
        "user_lockout_threshold": entry.lockout.threshold(),
        "user_lockout_duration": entry.lockout.duration_s(),
        "user_lockout_counter_reset_duration": entry.lockout.reset_s(),
        "user_lockout_disable": entry.lockout.disabled,
    })
}
