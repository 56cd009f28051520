//! `static-role/{name}` and `static-cred/{name}`: existing accounts whose passwords are changed regularly.

use super::directory::{Account, Find, set_password};
use super::{JOB, config, library, name, names};
use crate::rotation::{self, Credential, Rotating, Rotation};
use crate::support::input;
use holdfast_barrier::{Appended, Stored};
use holdfast_contract::{Call, Context, Field, FieldKind, Object, Refusal, Reply, join};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const OWN_FIELDS: [Field; 5] = [
    name("Name of the role."),
    Field::new("username", FieldKind::Text, "Name of the account.").public(),
    Field::new(
        "dn",
        FieldKind::Text,
        "Name of the account's entry; by default the account is searched for.",
    )
    .public(),
    Field::new(
        "alternate_username",
        FieldKind::Text,
        "Name of a second account with the same rights. Changes then use the two in turn, so that the old password stays valid for the grace_period.",
    )
    .public(),
    Field::new("skip_import_rotation", FieldKind::Boolean, "When the role is created, leave the password unchanged until the first rotation is due.").public(),
];
const ROTATION_FIELDS: [Field; 9] = join::<3, 6, 9>(
    rotation::SCHEDULE,
    join::<3, 3, 6>(rotation::GRACE, rotation::SAFEGUARDS),
);
pub(super) static FIELDS: [Field; 14] = join(OWN_FIELDS, ROTATION_FIELDS);

/// Has no `Debug`, because it contains passwords.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct StaticRole {
    username: String,
    /// The name of the account's entry; empty if it is searched for.
    dn: String,
    /// The second account; empty if there is none.
    alternate_username: String,
    rotation: Rotation,
    /// The role was created without a rotation.
    skipped_import: bool,
}

impl Stored for StaticRole {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: 3,
        members: &["skipped_import"],
    }];
}

impl Rotating for StaticRole {
    const RECORDS: &'static str = "static-role";
    const JOB: &'static str = JOB;
    const READ: &'static str = "static-cred/";
    const ROTATE: &'static str = "rotate-role/";
    const CONTINUE_MS: u64 = 1_000;

    fn rotation(&self) -> &Rotation {
        &self.rotation
    }

    fn rotation_mut(&mut self) -> &mut Rotation {
        &mut self.rotation
    }

    /// As soon as another password is chosen, it is not certain that the current one is valid. This must not happen while the
    /// directory does not answer.
    fn begin(&mut self, ctx: &mut Context<'_>, _: &str) -> Result<(), Refusal> {
        let config = config::load(ctx)?;
        let accounts = self.accounts().map(|name| self.account(name)).collect();
        ctx.lookup(&Find { config, accounts }).map(drop)
    }

    fn choose(&self, ctx: &mut Context<'_>, _: &str) -> Result<Credential, Refusal> {
        let config = config::load(ctx)?;
        let in_turn = !self.alternate_username.is_empty()
            && self.rotation.is_set()
            && self.rotation.current.id == self.username;
        let id = if in_turn {
            &self.alternate_username
        } else {
            &self.username
        };
        Ok(Credential {
            id: id.clone(),
            secret: String::clone(&*config::new_password(ctx, &config)?),
        })
    }

    fn set(
        &self,
        ctx: &mut Context<'_>,
        _: &str,
        credential: &Credential,
    ) -> Result<Credential, Refusal> {
        let config = config::load(ctx)?;
        let account = self.account(&credential.id);
        set_password(ctx, &config, account, &credential.secret)?;
        Ok(credential.clone())
    }
}

impl StaticRole {
    fn account(&self, username: &str) -> Account {
        if username == self.username && !self.dn.is_empty() {
            return Account::Dn(self.dn.clone());
        }
        Account::Name(username.to_owned())
    }

    /// Whether the role changes the password of an account with this name.
    pub(super) fn uses(&self, name: &str) -> bool {
        self.accounts().any(|own| library::is_same(own, name))
    }

    /// A role without a password is still being created, unless its first rotation was skipped.
    fn is_created(&self) -> bool {
        self.rotation.is_set() || self.skipped_import
    }

    fn accounts(&self) -> impl Iterator<Item = &String> {
        let names = [&self.username, &self.alternate_username].into_iter();
        names.filter(|name| !name.is_empty())
    }

    fn show(&self, data: &mut Object) {
        self.rotation.show(data);
        for (field, text) in [
            ("dn", &self.dn),
            ("alternate_username", &self.alternate_username),
        ] {
            if !text.is_empty() {
                data.insert(field.to_owned(), text.as_str().into());
            }
        }
    }
}

fn load(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<StaticRole>>, Refusal> {
    rotation::load(ctx, name)
}

/// Creating a role takes two transactions, with the same policies.
pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let found = load(ctx, call.param("name"))?;
    Ok(found.is_some_and(|role| role.is_created()))
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let all = rotation::all::<StaticRole>(ctx);
    names::list(ctx, call, &all)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    let mut data = Object::new();
    role.show(&mut data);
    data.insert("username".to_owned(), role.username.as_str().into());
    Ok(Reply::data(data))
}

/// `static-cred/{name}`.
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = load(ctx, name)?;
    let role = role.ok_or_else(|| Refusal::Invalid("unknown role".to_owned()))?;
    // As in Vault, the password is empty until the first rotation.
    let unknown = Credential {
        id: role.username.clone(),
        secret: String::new(),
    };
    let is_unknown = role.skipped_import && !role.rotation.is_set();
    let credential = if is_unknown {
        &unknown
    } else {
        role.rotation.for_caller(ctx)?
    };
    let mut data = Object::new();
    role.show(&mut data);
    if credential.id != role.username {
        data.remove("dn");
    }
    data.insert("username".to_owned(), credential.id.as_str().into());
    data.insert("password".to_owned(), credential.secret.as_str().into());
    let ttl_s = role.rotation.ttl_s(ctx);
    data.insert("ttl".to_owned(), ttl_s.into());
    if is_unknown {
        let text =
            "the password is not known before the first rotation; rotate-role changes it now";
        return Ok(Reply::data(data).warn(text));
    }
    Ok(Reply {
        reads: vec![rotation::read_by::<StaticRole>(ctx, name)],
        ..Reply::data(data)
    })
}

/// Deletes the role. The accounts remain in the directory.
pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    rotation::delete::<StaticRole>(ctx, call.param("name"))?;
    Ok(Reply::none())
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (fields, name) = (&call.fields, names::writable(call)?);
    let known = load(ctx, name)?;
    let is_new = known.is_none();
    let mut role = known.map_or_else(StaticRole::default, |known| (*known).clone());
    let before = role.clone();
    input::text(fields, "username", &mut role.username)?;
    input::text(fields, "dn", &mut role.dn)?;
    input::text(fields, "alternate_username", &mut role.alternate_username)?;
    if role.username.is_empty() || role.username == role.alternate_username {
        let text = "is required, and must differ from alternate_username";
        return Err(Refusal::field("username", text));
    }
    let is_same = before.accounts().eq(role.accounts()) && before.dn == role.dn;
    if !is_new && !is_same {
        let text = "cannot be changed later; delete the role first";
        return Err(Refusal::field("username, dn, alternate_username", text));
    }
    role.rotation.update(fields, ctx.now_ms())?;
    if role.rotation.has_canary() && role.alternate_username.is_empty() {
        return Err(Refusal::field("canary", "requires an alternate_username"));
    }
    if is_new {
        rotation::check_number::<StaticRole>(ctx)?;
        for account in role.accounts() {
            if library::contains(ctx, account)? {
                let text = "belongs to a library set, which changes its password";
                return Err(Refusal::field("username", text));
            }
        }
        for child in ctx.txn.list(&rotation::all::<StaticRole>(ctx))? {
            let other = rotation::load::<StaticRole>(ctx, &child.segment)?;
            if other.is_some_and(|other| role.accounts().any(|name| other.uses(name))) {
                let text =
                    "is the account of another static role, whose password would no longer work";
                return Err(Refusal::field("username", text));
            }
        }
        // A wrong name or an unreachable directory is reported before anything is stored.
        let config = config::load(ctx)?;
        role.skipped_import = fields
            .boolean("skip_import_rotation")
            .unwrap_or(config.skip_import_rotation);
        let mut names = role.accounts().chain([&role.dn]);
        if names.any(|name| !name.is_empty() && config.is_own(name)) {
            let text = "is the engine's own account; use rotate-root to change its password";
            return Err(Refusal::field("username", text));
        }
        let accounts = role.accounts().map(|name| role.account(name)).collect();
        ctx.lookup(&Find { config, accounts })?;
    }
    if !role.is_created() {
        return rotation::advance(ctx, name, role);
    }
    rotation::store(ctx, name, &role)?;
    Ok(Reply::none())
}

/// `rotate-role/{name}`: changes the password now.
pub(super) fn rotate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = load(ctx, name)?;
    let role = role.ok_or_else(|| Refusal::Invalid("unknown static role".to_owned()))?;
    rotation::advance(ctx, name, (*role).clone())
}
