//! Token roles: presets for `create/{role}`. A role can allow policies that the caller does not have.

use super::token_create;
use crate::policy::PolicyName;
use crate::token::TokenRecord;
use holdfast_barrier::{Appended, FormatGate, Name, ScanGuard, Stored, Txn};
use holdfast_contract::fields::{flag, inert, public, text};
use holdfast_contract::{
    Call, Field, FieldKind, Fields, Object, Refusal, Reply, Route, SysContext, SysMethod,
    TOKEN_FIELDS, TOKEN_POLICIES, TokenSettings, TokenType, check_entries, check_length, join,
    mounts, pattern, shown_networks,
};
use holdfast_types::limits::TOKEN_POLICIES_MAX;
use holdfast_types::{CanonPath, NamespaceId};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::sync::Arc;

/// Maximum number of entries per list in a token role, such as `allowed_policies`.
const LIST_MAX: usize = 4096;
/// Maximum length of a token role's name or `path_suffix` in bytes.
const NAME_BYTES_MAX: usize = 512;

pub(super) const ROLE: Field = public("role", FieldKind::Name, "Name of the token role.").in_path();

const OWN: [Field; 10] = [
    ROLE,
    public(
        "allowed_policies",
        FieldKind::NameList,
        "Policies that tokens can have; the caller's policies if no allowed list is set.",
    ),
    public(
        "allowed_policies_glob",
        FieldKind::NameList,
        "Like `allowed_policies`, with `*` as a wildcard.",
    ),
    public("disallowed_policies", FieldKind::NameList, "Policies that tokens cannot have."),
    public(
        "disallowed_policies_glob",
        FieldKind::NameList,
        "Like `disallowed_policies`, with `*` as a wildcard.",
    ),
    flag("orphan", "Create orphan tokens."),
    flag("renewable", "Whether tokens can be renewed; true by default."),
    text("path_suffix", "Appended to the path that is stored with tokens."),
    public(
        "allowed_entity_aliases",
        FieldKind::NameList,
        "Entity aliases that tokens can have, with `*` as a wildcard.",
    ),
    inert(
        "alias_metadata",
        FieldKind::TextMap,
        "As in Vault, token roles neither use nor return it.",
    ),
];
const SETTINGS: [Field; TOKEN_FIELDS.len()] = {
    let mut fields = TOKEN_FIELDS;
    // The first one is `token_policies`.
    fields[0] = Field::inert(
        TOKEN_POLICIES.name,
        TOKEN_POLICIES.kind,
        "[]",
        "As in Vault, the request and `allowed_policies` choose the policies.",
    )
    .formerly(TOKEN_POLICIES.older);
    // The last one is `token_type`.
    fields[fields.len() - 1].help = "Type of issued tokens: `service` or `batch`. With `default-service` (the default) or `default-batch`, the request can choose the other.";
    fields[fields.len() - 1].choices = &["default-service", "default-batch", "service", "batch"];
    fields
};
static FIELDS: [Field; OWN.len() + SETTINGS.len()] = join(OWN, SETTINGS);

pub(super) static ROUTES: &[Route] = &[
    Route::new("roles", "Lists the token roles.", &[], &[SysMethod::list(list)]),
    Route::new(
        "roles/{role}",
        "Reads, writes and deletes a token role.",
        &FIELDS,
        &[SysMethod::read(read), SysMethod::write(write), SysMethod::delete(delete)],
    )
    .merges()
    .sys_exists(exists),
];

/// A token role.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
    allowed: Vec<String>,
    allowed_glob: Vec<String>,
    disallowed: Vec<String>,
    disallowed_glob: Vec<String>,
    pub(super) orphan: bool,
    pub(super) renewable: bool,
    path_suffix: String,
    pub(super) settings: TokenSettings,
    allowed_aliases: Vec<String>,
    /// With [`TokenType::Default`]: tokens are batch tokens unless the request says otherwise.
    pub(super) default_batch: bool,
    /// Those of [`OLDER_NAMES`] and [`ALIASES`] that were written. Vault shows the others as unset.
    written: Vec<String>,
}

/// Deprecated fields, each with its current name.
const OLDER_NAMES: [(&str, &str); 3] = [
    ("period", "token_period"),
    ("explicit_max_ttl", "token_explicit_max_ttl"),
    ("bound_cidrs", "token_bound_cidrs"),
];
const ALIASES: &str = "allowed_entity_aliases";

/// What [`Role::allowed_aliases`] adds to the first format: an empty list.
const ADDED_IN_2: [u8; 1] = [0];
/// The unset values of the members that version 3 appended.
const ADDED_IN_3: [u8; 2] = [0; 2];

impl Stored for Role {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::TOKEN_ROLE_DEFAULT_BATCH,
        members: &["default_batch", "written"],
    }];

    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => postcard::from_bytes(&[bytes, &ADDED_IN_2, &ADDED_IN_3].concat()).ok(),
            Self::VERSION => postcard::from_bytes(bytes).ok(),
            _ => None,
        }
    }
}

impl Role {
    /// The policies of a new token. `parent` are those of the caller, which apply if the role names none.
    pub(super) fn policies(
        &self,
        requested: &[String],
        parent: &[String],
        no_default: bool,
    ) -> Result<Vec<String>, Refusal> {
        let restricts = !self.allowed.is_empty() || !self.allowed_glob.is_empty();
        let has_denials = !self.disallowed.is_empty() || !self.disallowed_glob.is_empty();
        let parent_is_root = parent.iter().any(|name| name == "root");
        let mut given = match (requested.is_empty(), restricts) {
            (false, _) => requested.to_vec(),
            (true, true) => self.allowed.clone(),
            (true, false) => parent.to_vec(),
        };
        if given.len() > TOKEN_POLICIES_MAX {
            let text = format!("has more than {TOKEN_POLICIES_MAX} names");
            return Err(Refusal::field("policies", &text));
        }
        let matches = |names: &[String], globs: &[String], name: &String| {
            names.contains(name) || globs.iter().any(|glob| pattern::matches(glob, name))
        };
        let default = "default".to_owned();
        let adds_default = !no_default
            && !self.settings.no_default_policy
            && !matches(&self.disallowed, &self.disallowed_glob, &default);
        for name in &given {
            PolicyName::parse(name)
                .ok()
                .filter(|parsed| !parsed.is_internal())
                .ok_or_else(|| Refusal::field("policies", "contains an invalid name"))?;
            let allowed = if restricts {
                adds_default && *name == default || matches(&self.allowed, &self.allowed_glob, name)
            } else {
                parent_is_root || parent.contains(name)
            };
            let denied = matches(&self.disallowed, &self.disallowed_glob, name);
            if !allowed || denied || name == "root" && !parent_is_root {
                let why = match denied {
                    true => "a token policy is disallowed by this role",
                    false if restricts => "they must be subset of the role's allowed policies",
                    false if has_denials && name != "root" => {
                        "child policies must be subset of parent; unlike in Vault, that also applies to a role with only disallowed policies: set allowed_policies_glob=* on the role to allow all others"
                    }
                    false => "child policies must be subset of parent",
                };
                let text = format!("token policies are not allowed by the role: {why}");
                return Err(Refusal::Invalid(text));
            }
        }
        if given.iter().any(|name| name == "root") {
            given = vec!["root".to_owned()];
        } else if adds_default {
            given.push(default);
        } else if no_default {
            given.retain(|name| *name != default);
        }
        given.sort_unstable();
        given.dedup();
        Ok(given)
    }

    /// Whether tokens can belong to the entity with this alias.
    pub(super) fn allows_alias(&self, alias: &str) -> bool {
        let mut allowed = self.allowed_aliases.iter();
        allowed.any(|allowed| pattern::matches(allowed, alias))
    }

    /// The path to store with a new token.
    pub(super) fn path(&self, name: &str) -> String {
        let path = format!("auth/token/create/{name}");
        match self.path_suffix.as_str() {
            "" => path,
            suffix => format!("{path}/{suffix}"),
        }
    }
}

fn roles(ctx: &SysContext<'_>) -> Name {
    ctx.root().with("role")
}

/// The role with this name.
pub(super) fn load(ctx: &mut SysContext<'_>, name: &str) -> Result<Option<Arc<Role>>, Refusal> {
    let name = roles(ctx).with(name);
    Ok(ctx.txn.load(&name)?)
}

/// The policies that a role gives to a request that names none. Empty if they are those of the caller.
pub fn policies_of_role(
    txn: &mut Txn,
    namespace: NamespaceId,
    name: &str,
) -> Result<Vec<String>, Refusal> {
    let root = mounts::prefix(namespace, mounts::TOKEN);
    let role = txn.load::<Role>(&root.with("role").with(name))?;
    Ok(role.map(|role| role.allowed.clone()).unwrap_or_default())
}

/// The settings that a token's role has now, for a renewal.
pub(super) fn settings_of(txn: &mut Txn, token: &TokenRecord) -> Result<TokenSettings, Refusal> {
    let root = mounts::prefix(token.namespace, mounts::TOKEN);
    let role = txn.load::<Role>(&root.with("role").with(token.role.as_str()))?.ok_or_else(|| {
        Refusal::Invalid(format!(
            "original token role {:?} could not be found, not renewing; create the role again to renew its tokens",
            token.role
        ))
    })?;
    Ok(role.settings.clone())
}

fn exists(ctx: &mut SysContext<'_>, call: &Call) -> Result<bool, Refusal> {
    let name = roles(ctx).with(call.param("role"));
    Ok(ctx.txn.contains(&name)?)
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let names = roles(ctx);
    let found = ctx.txn.list(&names, ScanGuard::PointInTime)?;
    Reply::keys(found.into_iter().map(|child| child.component).collect())
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = load(ctx, call.param("role"))?.ok_or(Refusal::NotFound)?;
    let mut data = Object::new();
    role.settings.show(&mut data);
    let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
    let was_written = |name: &str| role.written.iter().any(|written| written == name);
    put("name", call.param("role").into());
    put("allowed_policies", sorted(&role.allowed).into());
    put("allowed_policies_glob", sorted(&role.allowed_glob).into());
    put("disallowed_policies", sorted(&role.disallowed).into());
    put("disallowed_policies_glob", sorted(&role.disallowed_glob).into());
    let has_aliases = was_written(ALIASES) || !role.allowed_aliases.is_empty();
    put(ALIASES, has_aliases.then(|| sorted(&role.allowed_aliases)).into());
    put("orphan", role.orphan.into());
    put("renewable", role.renewable.into());
    put("path_suffix", role.path_suffix.as_str().into());
    let token_type = match role.settings.token_type {
        TokenType::Default if role.default_batch => "default-batch",
        TokenType::Default => "default-service",
        fixed => fixed.name(),
    };
    put("token_type", token_type.into());
    for (name, seconds) in
        [("period", role.settings.period_s), ("explicit_max_ttl", role.settings.explicit_max_ttl_s)]
    {
        put(name, if was_written(name) { seconds } else { 0 }.into());
    }
    if was_written("bound_cidrs") {
        put("bound_cidrs", shown_networks(&role.settings.bound_cidrs).into());
    }
    Ok(Reply::data(data))
}

/// Without duplicates and empty names.
fn sorted(names: &[String]) -> Vec<&str> {
    let mut names: Vec<&str> =
        names.iter().map(String::as_str).filter(|name| !name.is_empty()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("role");
    check_length("role", name, NAME_BYTES_MAX)?;
    let fields = &call.fields;
    let known = load(ctx, name)?;
    let mut role =
        known.map_or_else(|| Role { renewable: true, ..Role::default() }, |role| (*role).clone());
    for (field, target) in [
        ("allowed_policies", &mut role.allowed),
        ("allowed_policies_glob", &mut role.allowed_glob),
        ("disallowed_policies", &mut role.disallowed),
        ("disallowed_policies_glob", &mut role.disallowed_glob),
        (ALIASES, &mut role.allowed_aliases),
    ] {
        if let Some(names) = fields.texts(field) {
            check_entries(field, names, LIST_MAX)?;
            *target = names.to_vec();
        }
    }
    role.orphan = fields.boolean("orphan").unwrap_or(role.orphan);
    role.renewable = fields.boolean("renewable").unwrap_or(role.renewable);
    if let Some(suffix) = fields.text("path_suffix") {
        let is_path = CanonPath::parse(suffix).is_ok_and(|path| path.as_str() == suffix);
        if suffix.len() > NAME_BYTES_MAX || !is_path {
            let text = format!("must be a relative path of at most {NAME_BYTES_MAX} bytes");
            return Err(Refusal::field("path_suffix", &text));
        }
        suffix.clone_into(&mut role.path_suffix);
    }
    let may_append = ctx.txn.supports(FormatGate::TOKEN_ROLE_DEFAULT_BATCH)?;
    update_settings(&mut role, fields, may_append)?;
    let name = roles(ctx).with(name);
    ctx.txn.store(&name, &role)?;
    Ok(Reply::none())
}

/// `may_append`: the cluster's format has the members that version 3 appended.
fn update_settings(role: &mut Role, fields: &Fields, may_append: bool) -> Result<(), Refusal> {
    if let Some(text) = fields.text("token_type") {
        (role.settings.token_type, role.default_batch) = match text {
            "" | "default" | "default-service" => (TokenType::Default, false),
            "default-batch" if may_append => (TokenType::Default, true),
            "service" => (TokenType::Service, false),
            "batch" | "default-batch" => (TokenType::Batch, false),
            _ => {
                let text = "must be default-service, default-batch, service or batch: invalid 'token_type' value";
                return Err(Refusal::field("token_type", text));
            }
        };
    }
    // The roles of auth methods have other token types.
    let others = fields
        .iter()
        .filter(|(name, _)| *name != "token_type")
        .map(|(name, value)| (name, value.clone()))
        .collect();
    role.settings.update(&Fields::new(others, Object::new()))?;
    if !may_append {
        return Ok(());
    }
    for (shown, field) in OLDER_NAMES.into_iter().chain([(ALIASES, ALIASES)]) {
        if fields.has(field) {
            role.written.retain(|name| name != shown);
            let is_older = fields.written(shown).is_some() && fields.written(field).is_none();
            if shown == field || is_older {
                role.written.push(shown.to_owned());
            }
        }
    }
    Ok(())
}

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = roles(ctx).with(call.param("role"));
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}

pub(super) fn create(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("role");
    let role = load(ctx, name)?
        .ok_or_else(|| Refusal::Invalid("unknown role: unknown token role".to_owned()))?;
    token_create::with_role(ctx, &call.fields, name, &role)
}
