//! Roles: whose tokens are accepted, and the settings of the tokens that they get.

use crate::fields::{CustomMetadata, LOGIN_FIELDS, login_fields_with, update_settings};
use crate::requests::{delete_role, list_roles, role_exists, role_stored, texts};
use crate::short;
use crate::written_form::Written;
use holdfast_contract::fields::{duration, flag, inert, list, map, public, text};
use holdfast_contract::pattern::matches;
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, Fields, FormatGate, Method, MountTxn, Object,
    Refusal, Reply, Route, Stored, TokenSettings, join, scalar_text,
};
use holdfast_types::parse_duration;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// Maximum leeway of a JWT role in seconds (ten years).
const LEEWAY_S_MAX: i64 = 3650 * 86_400;

const NULLABLE: &[&str] =
    &["allowed_redirect_uris", "bound_audiences", "bound_claims", "claim_mappings", "oidc_scopes"];

const NAME: Field = public("name", FieldKind::Name, "Name of the role.").in_path();

static FIELDS: [Field; 22 + LOGIN_FIELDS.len()] = join(
    [
        NAME,
        text(
            "role_type",
            "oidc (default): users log in with a browser. jwt: clients send a token.",
        )
        .one_of(&["oidc", "jwt"]),
        list("bound_audiences", "Accepted audiences of tokens."),
        text("bound_subject", "Required subject."),
        public(
            "bound_claims",
            FieldKind::Object,
            "Required claims, each with a value or a list of accepted values.",
        ),
        text(
            "bound_claims_type",
            "string (default) or glob: * in bound_claims matches any characters.",
        )
        .one_of(&["string", "glob"]),
        flag(
            "bound_claims_as_text",
            "Compare bound_claims without regard to JSON types, so that \"true\" matches true.",
        ),
        map(
            "claim_mappings",
            "Claims to copy into the token's metadata, with the metadata's names.",
        ),
        text("user_claim", "Claim that identifies the user."),
        flag("user_claim_json_pointer", "user_claim is a JSON pointer."),
        text("groups_claim", "Claim with the user's groups."),
        flag(
            "groups_claim_optional",
            "Accept tokens without groups_claim. Some providers omit it for users without groups.",
        ),
        text("clock_skew_leeway", "Allowed clock skew. 0 means 60 s, -1 none."),
        text("expiration_leeway", "Validity of tokens without exp. 0 means 150 s, -1 none."),
        text(
            "not_before_leeway",
            "Validity before exp of tokens without nbf and iat. 0 means 150 s, -1 none.",
        ),
        duration("max_age", "Maximum time since the user logged in at the provider."),
        list("oidc_scopes", "Scopes to request in addition to openid."),
        list(
            "allowed_redirect_uris",
            "Allowed redirect URIs. The port of a loopback address is not compared.",
        ),
        text(
            "callback_mode",
            "client (default), direct to this server, or device for a login without a callback.",
        )
        .one_of(&["client", "direct", "device"]),
        duration("poll_interval", "Time between polls in the modes direct and device."),
        inert("verbose_oidc_logging", FieldKind::Boolean, "Claims are never logged."),
        flag(
            "oidc_disable_confirmation",
            "In the mode direct, do not ask users whether they started the login.",
        ),
    ],
    login_fields_with("token_num_uses", &["num_uses"]),
);

pub(super) static ROUTES: &[Route] = &[
    Route::new("role", "Lists the roles.", &[], &[Method::list(list_roles)]),
    Route::new(
        "role/{name}",
        "A role: accepted claims and settings of issued tokens.",
        &FIELDS,
        &[Method::read(read), Method::write(write), Method::delete(delete_role)],
    )
    .merges()
    .exists(role_exists),
];

/// How the result of a login at the provider reaches the client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Mode {
    /// The provider sends the browser to the client.
    #[default]
    Client,
    /// The provider sends the browser to this server, and the client polls.
    Direct,
    /// There is no callback, and the client polls.
    Device,
}

const MODES: [(&str, Mode); 3] =
    [("client", Mode::Client), ("direct", Mode::Direct), ("device", Mode::Device)];

/// A required claim.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Bound {
    pub(super) claim: String,
    pub(super) values: Vec<String>,
    /// Whether the operator gave a list, to show it the same way.
    is_list: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
    pub(super) oidc: bool,
    pub(super) bound_audiences: Vec<String>,
    pub(super) bound_subject: String,
    pub(super) bound_claims: Vec<Bound>,
    pub(super) glob: bool,
    pub(super) claim_mappings: Vec<(String, String)>,
    pub(super) user_claim: String,
    pub(super) user_claim_json_pointer: bool,
    pub(super) groups_claim: String,
    /// Leeways: 0 is the default, a negative number none.
    pub(super) clock_skew_leeway_s: i64,
    pub(super) expiration_leeway_s: i64,
    pub(super) not_before_leeway_s: i64,
    pub(super) max_age_s: u64,
    pub(super) scopes: Vec<String>,
    pub(super) redirect_uris: Vec<String>,
    pub(super) mode: Mode,
    pub(super) poll_interval_s: u64,
    pub(super) verbose: bool,
    pub(super) unconfirmed: bool,
    pub(super) settings: TokenSettings,
    /// `bound_claims` as it was written, in JSON. Empty if an earlier release stored it: the types are lost then.
    pub(super) typed_claims: String,
    pub(super) bound_claims_as_text: bool,
    pub(super) groups_claim_optional: bool,
    pub(super) alias_metadata: CustomMetadata,
    pub(super) written: Written,
}

impl Stored for Role {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::JWT_TYPED_CLAIMS,
            members: &[
                "typed_claims",
                "bound_claims_as_text",
                "groups_claim_optional",
                "alias_metadata",
            ],
        },
        Appended { format: FormatGate::WRITTEN_FORMS, members: &["written"] },
    ];
}

impl Bound {
    #[cfg(test)]
    pub(super) fn new(claim: &str, values: &[&str]) -> Self {
        Self {
            claim: claim.to_owned(),
            values: values.iter().map(|value| (*value).to_owned()).collect(),
            is_list: true,
        }
    }
}

impl Role {
    /// Whether a claim's text matches one value of `bound_claims`.
    pub(super) fn allows(&self, bound: &str, text: &str) -> bool {
        if self.glob { matches(bound, text) } else { bound == text }
    }

    /// `bound_claims` with the JSON types of its values, if they are known.
    pub(super) fn typed_claims(&self) -> Option<Object> {
        serde_json::from_str(&self.typed_claims).ok()
    }

    fn show_bound_claims(&self) -> Object {
        let as_text = |bound: &Bound| {
            let values = match bound.values.as_slice() {
                [one] if !bound.is_list => Json::from(one.as_str()),
                list => Json::from(list),
            };
            (bound.claim.clone(), values)
        };
        self.typed_claims().unwrap_or_else(|| self.bound_claims.iter().map(as_text).collect())
    }

    /// Before the upgrade is complete, all nodes compare claims as text.
    fn update_bound_claims(&mut self, txn: &MountTxn<'_>, fields: &Fields) -> Result<(), Refusal> {
        let as_text = fields.boolean("bound_claims_as_text");
        self.bound_claims_as_text = as_text.unwrap_or(self.bound_claims_as_text);
        let written = match fields.json("bound_claims") {
            Some(claims) => claims.clone(),
            None if as_text == Some(false) => self.show_bound_claims().into(),
            None => return Ok(()),
        };
        self.bound_claims = bounds(&written)?;
        self.typed_claims.clear();
        if txn.supports(FormatGate::JWT_TYPED_CLAIMS)? && !self.bound_claims.is_empty() {
            self.typed_claims = written.to_string();
        }
        Ok(())
    }

    /// Checks that the role can be used, and does not accept every token of an issuer.
    fn check(&self) -> Result<(), Refusal> {
        let text = if self.user_claim.is_empty() {
            "a user claim must be defined on the role"
        } else if self.oidc && self.mode != Mode::Device && self.redirect_uris.is_empty() {
            "'allowed_redirect_uris' must be set if 'role_type' is 'oidc' or unspecified."
        } else if !self.oidc
            && self.bound_audiences.is_empty()
            && self.bound_subject.is_empty()
            && self.bound_claims.is_empty()
            && self.settings.bound_cidrs.is_empty()
        {
            "must have at least one bound constraint when creating/updating a role"
        } else if self.claim_mappings.iter().any(|(_, key)| key == "role") {
            "metadata key \"role\" is reserved and may not be a mapping destination"
        } else {
            return Ok(());
        };
        Err(Refusal::Invalid(text.to_owned()))
    }

    fn update(&mut self, call: &Call) -> Result<(), Refusal> {
        let fields = &call.fields;
        update_settings(&mut self.settings, fields)?;
        self.alias_metadata.update(fields)?;
        match fields.text("role_type") {
            None => {}
            Some("" | "oidc") => self.oidc = true,
            Some("jwt") => self.oidc = false,
            Some(_) => {
                let text = "must be oidc or jwt (invalid 'role_type')";
                return Err(Refusal::field("role_type", text));
            }
        }
        match fields.text("bound_claims_type") {
            None => {}
            Some("" | "string") => self.glob = false,
            Some("glob") => self.glob = true,
            Some(_) => {
                let text = "must be string or glob (invalid 'bound_claims_type')";
                return Err(Refusal::field("bound_claims_type", text));
            }
        }
        if let Some(mode) = fields.text("callback_mode").filter(|mode| !mode.is_empty()) {
            let known = MODES.iter().find(|(name, _)| *name == mode);
            let text = "must be client, direct or device";
            self.mode = known.ok_or_else(|| Refusal::field("callback_mode", text))?.1;
        }
        for (list, name) in [
            (&mut self.bound_audiences, "bound_audiences"),
            (&mut self.scopes, "oidc_scopes"),
            (&mut self.redirect_uris, "allowed_redirect_uris"),
        ] {
            *list = texts(&call.fields, name)?.unwrap_or_else(|| std::mem::take(list));
        }
        for (text, name) in [
            (&mut self.bound_subject, "bound_subject"),
            (&mut self.user_claim, "user_claim"),
            (&mut self.groups_claim, "groups_claim"),
        ] {
            *text = fields.text(name).unwrap_or(text).to_owned();
        }
        for (flag, name) in [
            (&mut self.user_claim_json_pointer, "user_claim_json_pointer"),
            (&mut self.groups_claim_optional, "groups_claim_optional"),
            (&mut self.verbose, "verbose_oidc_logging"),
            (&mut self.unconfirmed, "oidc_disable_confirmation"),
        ] {
            *flag = fields.boolean(name).unwrap_or(*flag);
        }
        if let Some(mappings) = fields.text_map("claim_mappings") {
            self.claim_mappings = distinct(mappings)?;
        }
        self.update_times(fields)?;
        self.check()
    }

    fn update_times(&mut self, fields: &Fields) -> Result<(), Refusal> {
        for (seconds, name) in
            [(&mut self.max_age_s, "max_age"), (&mut self.poll_interval_s, "poll_interval")]
        {
            *seconds = fields.duration(name).map_or(*seconds, |time| time.as_secs());
        }
        for (seconds, name) in [
            (&mut self.clock_skew_leeway_s, "clock_skew_leeway"),
            (&mut self.expiration_leeway_s, "expiration_leeway"),
            (&mut self.not_before_leeway_s, "not_before_leeway"),
        ] {
            if let Some(text) = fields.text(name) {
                *seconds = leeway(text).ok_or_else(|| {
                    Refusal::field(name, "must be a duration of at most ten years, 0 or -1")
                })?;
            }
        }
        Ok(())
    }
}

/// Seconds; 0 is the default, a negative number none.
fn leeway(text: &str) -> Option<i64> {
    let seconds = |text: &str| {
        let seconds = i64::try_from(parse_duration(text).ok()?.as_secs()).ok()?;
        (seconds <= LEEWAY_S_MAX).then_some(seconds)
    };
    match text.trim() {
        "" => Some(0),
        text => match text.strip_prefix('-') {
            Some(rest) => Some(-seconds(rest)?.max(1)),
            None => seconds(text),
        },
    }
}

fn distinct(mappings: &[(String, String)]) -> Result<Vec<(String, String)>, Refusal> {
    let mut keys = BTreeSet::new();
    match mappings.iter().find(|(_, key)| !keys.insert(key)) {
        Some((_, key)) => {
            let text = format!("multiple keys are mapped to metadata key {key:?}");
            Err(Refusal::field("claim_mappings", &text))
        }
        None => Ok(mappings.to_vec()),
    }
}

fn bounds(given: &Json) -> Result<Vec<Bound>, Refusal> {
    let one = |(claim, value): (&String, &Json)| {
        let (values, is_list) = match value {
            Json::Array(list) => (list.as_slice(), true),
            one => (std::slice::from_ref(one), false),
        };
        let values: Option<Vec<String>> = values.iter().map(scalar_text).collect();
        Some(Bound { claim: claim.clone(), values: values?, is_list })
    };
    let bounds: Option<Vec<Bound>> = given.as_object().into_iter().flatten().map(one).collect();
    bounds.ok_or_else(|| Refusal::field("bound_claims", "values must be strings or lists of them"))
}

pub(super) const ROLES: Collection<Role> = Collection::new("role");

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = short("name", call.param("name"))?;
    let mut role = ROLES
        .load(ctx, name)?
        .map_or_else(|| Role { oidc: true, ..Role::default() }, |role| (*role).clone());
    role.update_bound_claims(&ctx.txn, &call.fields)?;
    role.update(call)?;
    role.written.keep_empty(&call.fields, NULLABLE);
    role.written.update(ctx, &call.fields, &role.settings)?;
    ROLES.store(ctx, name, &role)?;
    let reply = role_stored(ctx, &role.settings);
    if role.verbose {
        return Ok(reply.warn("verbose_oidc_logging has no effect: claims are never logged"));
    }
    Ok(reply)
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = ROLES.load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    let has_no_types = role.typed_claims.is_empty() && !role.bound_claims.is_empty();
    let mappings: serde_json::Map<String, Json> = role
        .claim_mappings
        .iter()
        .map(|(claim, key)| (claim.clone(), Json::from(key.as_str())))
        .collect();
    let mode = MODES.iter().find(|(_, mode)| *mode == role.mode);
    let mut reply = Reply::json(json!({
        "role_type": if role.oidc { "oidc" } else { "jwt" },
        "bound_audiences": role.bound_audiences,
        "bound_subject": role.bound_subject,
        "bound_claims": role.show_bound_claims(),
        "bound_claims_as_text": role.bound_claims_as_text || has_no_types,
        "bound_claims_type": if role.glob { "glob" } else { "string" },
        "claim_mappings": mappings,
        "user_claim": role.user_claim,
        "user_claim_json_pointer": role.user_claim_json_pointer,
        "groups_claim": role.groups_claim,
        "groups_claim_optional": role.groups_claim_optional,
        "clock_skew_leeway": role.clock_skew_leeway_s,
        "expiration_leeway": role.expiration_leeway_s,
        "not_before_leeway": role.not_before_leeway_s,
        "max_age": role.max_age_s,
        "oidc_scopes": role.scopes,
        "allowed_redirect_uris": role.redirect_uris,
        "callback_mode": mode.map(|(name, _)| *name),
        "poll_interval": role.poll_interval_s,
        "verbose_oidc_logging": role.verbose,
        "oidc_disable_confirmation": role.unconfirmed,
    }));
    let data = reply.data.get_or_insert_default();
    role.settings.show(data);
    role.alias_metadata.show(data);
    role.written.show(data, NULLABLE);
    Ok(reply)
}
