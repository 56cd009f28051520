//! Roles: their record and the routes that change it.

use super::{import, secret_id};
use crate::fields::CustomMetadata;
use crate::requests::{names_below, random_id, role_stored};
use crate::written_form::{Written, deprecated_name};
use holdfast_contract::{
    Appended, Call, Context, Fields, FormatGate, MountName, Object, Operation, Refusal, Reply,
    Stored, TokenSettings, TokenType, check_length, check_networks,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// Maximum size of an AppRole role ID in bytes.
pub(super) const ROLE_ID_BYTES_MAX: usize = 1024;

const NULLABLE: &[&str] = &["secret_id_bound_cidrs"];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Role {
    pub(super) name: String,
    /// Random; the secret IDs are stored below it.
    pub(super) key: String,
    pub(super) role_id: String,
    pub(super) bind_secret_id: bool,
    pub(super) secret_id_cidrs: Vec<String>,
    pub(super) secret_id_uses: u64,
    pub(super) secret_id_ttl_s: u64,
    local_secret_ids: bool,
    /// Settings of issued tokens.
    pub(super) settings: TokenSettings,
    pub(super) alias_metadata: CustomMetadata,
    written: Written,
    /// The key with which the server that the role was imported from hashed secret IDs; empty if it was not imported.
    pub(super) imported_hmac_key: String,
}

impl Stored for Role {
    const VERSION: u8 = 4;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::ALIAS_METADATA, members: &["alias_metadata"] },
        Appended { format: FormatGate::WRITTEN_FORMS, members: &["written"] },
        Appended { format: FormatGate::VAULT_MIGRATION, members: &["imported_hmac_key"] },
    ];
}

#[derive(Serialize, Deserialize)]
struct RoleId(String);

impl Stored for RoleId {
    const VERSION: u8 = 1;
}

fn names(ctx: &Context<'_>) -> MountName {
    ctx.root().with("name")
}

pub(super) fn record_name(root: MountName, role_id: &str) -> MountName {
    root.with("role").with(role_id)
}

/// The role that the call's path names.
pub(super) fn find(ctx: &mut Context<'_>, call: &Call) -> Result<Option<Arc<Role>>, Refusal> {
    named(ctx, call.param("role_name"))
}

pub(super) fn named(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<Role>>, Refusal> {
    let Some(id) = ctx.txn.load::<RoleId>(&names(ctx).with(name))? else {
        return Ok(None);
    };
    Ok(ctx.txn.load(&record_name(ctx.root(), &id.0))?)
}

/// Like [`find`], for routes that need an existing role.
pub(super) fn known(ctx: &mut Context<'_>, call: &Call) -> Result<Arc<Role>, Refusal> {
    let role = find(ctx, call)?;
    role.ok_or_else(|| match call.operation {
        Operation::Read => Refusal::NotFound,
        _ => Refusal::NoRoute(absent(call)),
    })
}

pub(super) fn absent(call: &Call) -> String {
    format!("role {:?} does not exist", call.param("role_name"))
}

impl Role {
    fn new(ctx: &Context<'_>, name: &str) -> Result<Self, Refusal> {
        Ok(Self {
            name: crate::short("role_name", name)?.to_owned(),
            key: random_id(ctx),
            role_id: random_id(ctx),
            bind_secret_id: true,
            secret_id_cidrs: Vec::new(),
            secret_id_uses: 0,
            secret_id_ttl_s: 0,
            local_secret_ids: false,
            settings: TokenSettings::default(),
            alias_metadata: CustomMetadata::default(),
            written: Written::default(),
            imported_hmac_key: String::new(),
        })
    }

    /// Changes the settings for which the call has a field.
    fn update(&mut self, ctx: &Context<'_>, fields: &Fields) -> Result<(), Refusal> {
        self.settings.update(fields)?;
        if let Some(kind) = default_type(fields) {
            self.settings.token_type = TokenType::parse(kind)?;
            // Checks the other settings against this type.
            self.settings.update(&Fields::default())?;
        }
        self.written.keep_empty(fields, NULLABLE);
        self.written.update(ctx, fields, &self.settings)?;
        self.alias_metadata.update(fields)?;
        if let Some(bind) = fields.boolean("bind_secret_id") {
            self.bind_secret_id = bind;
        }
        if let Some(cidrs) = fields.texts("secret_id_bound_cidrs") {
            check_networks("secret_id_bound_cidrs", cidrs)?;
            self.secret_id_cidrs = cidrs.to_vec();
        }
        if let Some(uses) = fields.integer("secret_id_num_uses") {
            let text = "must not be negative (secret_id_num_uses cannot be negative)";
            self.secret_id_uses =
                u64::try_from(uses).map_err(|_| Refusal::field("secret_id_num_uses", text))?;
        }
        if let Some(ttl) = fields.duration("secret_id_ttl") {
            self.secret_id_ttl_s = ttl.as_secs();
        }
        if let Some(id) = fields.text("role_id").filter(|id| !id.is_empty()) {
            check_length("role_id", id, ROLE_ID_BYTES_MAX)?;
            id.clone_into(&mut self.role_id);
        }
        Ok(())
    }

    fn reset(&mut self, setting: &str) {
        let fresh = TokenSettings::default();
        self.written.reset(setting);
        match setting {
            "token_policies" => self.settings.policies = fresh.policies,
            "token_bound_cidrs" => self.settings.bound_cidrs = fresh.bound_cidrs,
            "token_num_uses" => self.settings.num_uses = fresh.num_uses,
            "token_ttl" => self.settings.ttl_s = fresh.ttl_s,
            "token_max_ttl" => self.settings.max_ttl_s = fresh.max_ttl_s,
            "token_period" => self.settings.period_s = fresh.period_s,
            "secret_id_num_uses" => self.secret_id_uses = 0,
            "secret_id_ttl" => self.secret_id_ttl_s = 0,
            "bind_secret_id" => self.bind_secret_id = true,
            _ => self.secret_id_cidrs.clear(),
        }
    }

    fn show(&self) -> Object {
        let mut data = Object::new();
        self.settings.show(&mut data);
        self.alias_metadata.show(&mut data);
        let own = [
            ("bind_secret_id", Json::from(self.bind_secret_id)),
            ("secret_id_bound_cidrs", self.secret_id_cidrs.clone().into()),
            ("secret_id_num_uses", self.secret_id_uses.into()),
            ("secret_id_ttl", self.secret_id_ttl_s.into()),
            ("local_secret_ids", self.local_secret_ids.into()),
        ];
        data.extend(own.map(|(name, value)| (name.to_owned(), value)));
        self.written.show(&mut data, NULLABLE);
        data
    }

    /// Stores the role in place of its previous version.
    fn store(&self, ctx: &mut Context<'_>, previous: Option<&Self>) -> Result<Reply, Refusal> {
        let bound = !self.secret_id_cidrs.is_empty() || !self.settings.bound_cidrs.is_empty();
        if !self.bind_secret_id && !bound {
            let text = "can only be false if the role has secret_id_bound_cidrs or token_bound_cidrs: at least one constraint should be enabled on the role";
            return Err(Refusal::field("bind_secret_id", text));
        }
        let record = record_name(ctx.root(), &self.role_id);
        if previous.is_none_or(|previous| previous.role_id != self.role_id) {
            if ctx.txn.contains(&record)? {
                let text = "is in use by another role (role_id already in use)";
                return Err(Refusal::field("role_id", text));
            }
            if let Some(previous) = previous {
                let old = record_name(ctx.root(), &previous.role_id);
                ctx.txn.delete(&old)?;
            }
            let name = names(ctx).with(self.name.as_str());
            ctx.txn.store(&name, &RoleId(self.role_id.clone()))?;
        }
        ctx.txn.store(&record, self)?;
        Ok(Reply::none())
    }
}

/// The type in `default-service` or `default-batch`. A login cannot ask for the other one.
fn default_type(fields: &Fields) -> Option<&str> {
    fields.text("token_type")?.strip_prefix("default-")
}

pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let name = names(ctx).with(call.param("role_name"));
    Ok(ctx.txn.contains(&name)?)
}

pub(super) fn list(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(names_below(ctx, &names(ctx))?)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(Reply::data(known(ctx, call)?.show()))
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let previous = find(ctx, call)?;
    let local = call.fields.boolean("local_secret_ids");
    let mut role = match &previous {
        Some(role) => (**role).clone(),
        None => Role {
            local_secret_ids: local.unwrap_or(false),
            ..Role::new(ctx, call.param("role_name"))?
        },
    };
    if local.is_some_and(|local| local != role.local_secret_ids) {
        let text = "can only be set when the role is created (local_secret_ids can only be modified during role creation)";
        return Err(Refusal::field("local_secret_ids", text));
    }
    role.update(ctx, &call.fields)?;
    role.store(ctx, previous.as_deref())?;
    let reply = role_stored(ctx, &role.settings);
    Ok(match default_type(&call.fields) {
        Some(kind) => reply.warn(format!("token_type default-{kind} is stored as {kind}")),
        None => reply,
    })
}

/// Stores an imported role. The secret IDs of the previous one stay only if it was imported from the same role.
pub(super) fn replace(
    ctx: &mut Context<'_>,
    call: &Call,
    previous: Option<&Role>,
    imported_hmac_key: String,
) -> Result<(), Refusal> {
    let mut role = Role {
        local_secret_ids: call.fields.boolean("local_secret_ids").unwrap_or(false),
        imported_hmac_key,
        ..Role::new(ctx, call.param("role_name"))?
    };
    role.update(ctx, &call.fields)?;
    match previous {
        Some(same) if same.imported_hmac_key == role.imported_hmac_key => {
            role.key.clone_from(&same.key);
        }
        Some(other) => remove_secret_ids(ctx, other)?,
        None => {}
    }
    role.store(ctx, previous).map(drop)
}

pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    if let Some(role) = find(ctx, call)? {
        remove(ctx, &role)?;
    }
    Ok(Reply::none())
}

pub(super) fn remove(ctx: &mut Context<'_>, role: &Role) -> Result<(), Refusal> {
    let name = names(ctx).with(role.name.as_str());
    let record = record_name(ctx.root(), &role.role_id);
    ctx.txn.delete(&name)?;
    ctx.txn.delete(&record)?;
    remove_secret_ids(ctx, role)
}

fn remove_secret_ids(ctx: &mut Context<'_>, role: &Role) -> Result<(), Refusal> {
    secret_id::delete_all(ctx, &role.key)?;
    Ok(import::delete_links(ctx, role)?)
}

pub(super) fn read_role_id(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = known(ctx, call)?;
    Ok(Reply::json(json!({ "role_id": role.role_id })))
}

pub(super) fn write_role_id(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    if call.fields.text("role_id").unwrap_or_default().is_empty() {
        return Err(Refusal::field("role_id", "is required (missing role_id)"));
    }
    write_setting(ctx, call)
}

/// The name of the setting in responses.
fn setting(call: &Call) -> String {
    let path = call.path.as_str().trim_end_matches('/');
    match path.rsplit('/').next().unwrap_or_default() {
        "policies" => "token_policies".to_owned(),
        "period" => "token_period".to_owned(),
        component => component.replace('-', "_"),
    }
}

pub(super) fn read_setting(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = known(ctx, call)?;
    let name = setting(call);
    let mut all = role.show();
    let value = match name.as_str() {
        "bound_cidr_list" => all.remove("secret_id_bound_cidrs"),
        "token_bound_cidrs" if role.settings.bound_cidrs.is_empty() => Some(Json::Null),
        name => all.remove(name),
    };
    let value = value.ok_or(Refusal::Internal("role without this setting"))?;
    let mut data = Object::from_iter([(name.clone(), value)]);
    data.extend(deprecated_name(&name).and_then(|old| all.remove_entry(old)));
    Ok(Reply::data(data))
}

pub(super) fn write_setting(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let previous = known(ctx, call)?;
    let name = setting(call);
    // As in Vault, a request without networks changes nothing.
    if !name.contains("cidr") && !call.fields.has(&name) {
        let missing = name.replace("token_period", "period");
        return Err(Refusal::Invalid(format!("missing {missing}")));
    }
    let mut role = (*previous).clone();
    role.update(ctx, &call.fields)?;
    if name == "token_policies" {
        // On this route, Vault sorts them.
        role.written.set(&name, None);
    }
    role.store(ctx, Some(&previous))
}

pub(super) fn reset_setting(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let Some(previous) = find(ctx, call)? else {
        return Ok(Reply::none());
    };
    let mut role = (*previous).clone();
    role.reset(&setting(call));
    role.store(ctx, Some(&previous))
}
