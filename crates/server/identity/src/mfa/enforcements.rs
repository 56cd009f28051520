//! Login enforcements: which logins need which MFA methods.

use super::{Settings, with_namespace};
use crate::input::{keys_with_info, limited};
use crate::store::{Entity, Group, Store, new_id};
use holdfast_contract::fields::{public, text};
use holdfast_contract::{
    Call, Class, Field, FieldKind, Identity, MountEntry, Refusal, Reply, Route, SysContext,
    SysMethod, mounts,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// Maximum number of MFA login enforcements per namespace. Every login checks all of them.
const ENFORCEMENTS_MAX: usize = 100;
/// Maximum number of entries per list in an MFA login enforcement.
const LIST_MAX: usize = 5000;

const NAME: Field = text("name", "Name of the enforcement.").in_path();

const fn texts(name: &'static str, help: &'static str) -> Field {
    public(name, FieldKind::TextList, help)
}

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "mfa/login-enforcement",
        "Lists the login enforcements.",
        &[],
        &[SysMethod::list(list)],
    ),
    Route::new(
        "mfa/login-enforcement/{name}",
        "Requires MFA for logins that meet any of the conditions.",
        &[
            NAME,
            texts(
                "mfa_method_ids",
                "IDs of the MFA methods. A passcode of any of them is sufficient.",
            ),
            texts("auth_method_accessors", "Logins to these auth methods, by accessor."),
            texts("auth_method_types", "Logins to auth methods of these types."),
            texts("identity_group_ids", "Logins of entities in these groups."),
            texts("identity_entity_ids", "Logins of these entities."),
        ],
        &[SysMethod::read(read), SysMethod::write(write), SysMethod::delete(delete)],
    ),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Enforcement {
    pub(super) name: String,
    pub(super) id: String,
    /// Ids of MFA methods.
    pub(super) methods: Vec<String>,
    accessors: Vec<String>,
    kinds: Vec<String>,
    groups: Vec<String>,
    entities: Vec<String>,
}

impl Enforcement {
    pub(super) fn show(&self, ctx: &SysContext<'_>) -> Json {
        let shown = json!({
            "name": self.name,
            "id": self.id,
            "mfa_method_ids": self.methods,
            "auth_method_accessors": self.accessors,
            "auth_method_types": self.kinds,
            "identity_group_ids": self.groups,
            "identity_entity_ids": self.entities,
        });
        with_namespace(ctx, shown)
    }

    /// Takes the lists that a call sets.
    pub(super) fn change(&mut self, call: &Call) -> Result<(), Refusal> {
        for (field, target) in [
            ("mfa_method_ids", &mut self.methods),
            ("auth_method_accessors", &mut self.accessors),
            ("auth_method_types", &mut self.kinds),
            ("identity_group_ids", &mut self.groups),
            ("identity_entity_ids", &mut self.entities),
        ] {
            if let Some(given) = limited(call, field, LIST_MAX)? {
                *target = given.to_vec();
            }
        }
        Ok(())
    }

    /// Adds it to settings that have none with its name, and stores them.
    pub(super) fn add(
        self,
        ctx: &mut SysContext<'_>,
        mut settings: Settings,
    ) -> Result<(), Refusal> {
        if settings.enforcements.len() >= ENFORCEMENTS_MAX {
            let text =
                format!("a namespace can have at most {ENFORCEMENTS_MAX} login enforcements");
            return Err(Refusal::Invalid(text));
        }
        settings.enforcements.push(self);
        Ok(settings.store(ctx)?)
    }

    /// Whether a login to an auth method needs a code.
    pub(super) fn applies(&self, mount: &MountEntry, identity: Option<&Identity>) -> bool {
        self.accessors.contains(&mount.accessor)
            || self.kinds.contains(&mount.kind)
            || identity.is_some_and(|identity| {
                self.entities.contains(&identity.id)
                    || identity.groups.iter().any(|group| self.groups.contains(&group.id))
            })
    }
}

/// Keeps the conditions that name an entity when it is merged into another one.
pub(super) fn rename_entity(settings: &mut Settings, from: &str, to: &str) {
    for one in &mut settings.enforcements {
        for entity in one.entities.iter_mut().filter(|entity| *entity == from) {
            to.clone_into(entity);
        }
    }
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let mut names: Vec<_> = settings.enforcements.iter().map(|one| one.name.clone()).collect();
    names.sort_unstable();
    keys_with_info(names, |name| {
        let found = settings.enforcements.iter().find(|one| one.name == name);
        Ok(found.map(|found| found.show(ctx)))
    })
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let found = settings.enforcements.iter().find(|one| one.name == call.param("name"));
    Ok(Reply::json(found.ok_or(Refusal::NotFound)?.show(ctx)))
}

/// Refuses conditions that no login can meet: a typing mistake would leave logins without MFA.
fn check_conditions(ctx: &mut SysContext<'_>, call: &Call) -> Result<(), Refusal> {
    let given = |field| call.fields.texts(field).unwrap_or_default();
    let refuse = |field, what| Err(Refusal::field(field, &format!("contains an unknown {what}")));
    let mounts = mounts::all(ctx.txn, ctx.namespace)?;
    for accessor in given("auth_method_accessors") {
        if !mounts.iter().any(|mount| mount.is_auth() && mount.accessor == *accessor) {
            return refuse("auth_method_accessors", "accessor");
        }
    }
    for kind in given("auth_method_types") {
        // The token store, and external plugins.
        let is_mounted = mounts.iter().any(|mount| mount.is_auth() && mount.kind == *kind);
        if !is_mounted && ctx.kinds.find(Class::Auth, kind, "").is_none() {
            return refuse("auth_method_types", "auth method type");
        }
    }
    let mut store = Store::of(ctx);
    for id in given("identity_group_ids") {
        if !store.has::<Group>(id)? {
            return refuse("identity_group_ids", "group");
        }
    }
    for id in given("identity_entity_ids") {
        if !store.has::<Entity>(id)? {
            return refuse("identity_entity_ids", "entity");
        }
    }
    Ok(())
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut settings = (*Settings::load(ctx.txn, ctx.namespace)?).clone();
    let name = call.param("name");
    let at = settings.enforcements.iter().position(|one| one.name == name);
    let mut changed = at.map_or_else(
        || Enforcement { name: name.to_owned(), id: new_id(ctx.txn), ..Enforcement::default() },
        |at| settings.enforcements.swap_remove(at),
    );
    changed.change(call)?;
    check_conditions(ctx, call)?;
    for method in &mut changed.methods {
        let found = settings.method(method);
        let unknown = || Refusal::field("mfa_method_ids", "contains an unknown MFA method");
        *method = found.ok_or_else(unknown)?.id.clone();
    }
    if changed.methods.is_empty() {
        return Err(Refusal::field("mfa_method_ids", "is required"));
    }
    let conditions = [&changed.accessors, &changed.kinds, &changed.groups, &changed.entities];
    if conditions.iter().all(|list| list.is_empty()) {
        let text = "one of auth_method_accessors, auth_method_types, identity_group_ids and identity_entity_ids is required";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    changed.add(ctx, settings)?;
    Ok(Reply::none())
}

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    remove(ctx, call.param("name"))?;
    Ok(Reply::none())
}

pub(super) fn remove(ctx: &mut SysContext<'_>, name: &str) -> Result<(), Refusal> {
    let mut settings = (*Settings::load(ctx.txn, ctx.namespace)?).clone();
    settings.enforcements.retain(|one| one.name != name);
    Ok(settings.store(ctx)?)
}
