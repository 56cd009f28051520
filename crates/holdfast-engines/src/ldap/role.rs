//! `role/{name}` and `creds/{name}`: accounts that are created for a lease and removed when it ends.

use super::{LeaseData, config, directory, ldif, names};
use crate::support::input;
use crate::support::template::{self, Facts};
use holdfast_barrier::{Name, Stored};
use holdfast_connectors::ldap::Change;
use holdfast_contract::{
    Call, Context, Field, FieldKind, Lease, LeaseState, NewLease, Object, Refusal, Reply,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::cell::Cell;
use std::sync::Arc;

/// Vault's template, with limits on the length.
const USUAL_NAME: &str =
    "v_{{.DisplayName | truncate 64}}_{{.RoleName | truncate 64}}_{{random 10}}_{{unix_time}}";

/// Not public, because it may contain a fixed password.
const fn ldif(name: &'static str, help: &'static str) -> Field {
    Field::new(name, FieldKind::Text, help)
}

pub(super) static FIELDS: [Field; 7] = [
    super::name("Name of the role."),
    ldif(
        "creation_ldif",
        "LDIF that creates an account, with `{{.Username}}` and `{{.Password}}`; can be in base 64.",
    ),
    ldif(
        "deletion_ldif",
        "LDIF that removes an account, with `{{.Username}}`; can be in base 64.",
    ),
    ldif(
        "rollback_ldif",
        "LDIF that removes what a failed creation has left, before `deletion_ldif` is applied.",
    ),
    Field::new(
        "username_template",
        FieldKind::Text,
        "Template for names of new accounts. It must contain `random` or `uuid`.",
    )
    .public(),
    Field::new(
        "default_ttl",
        FieldKind::Duration,
        "Time to live of accounts; by default that of the mount.",
    )
    .public(),
    Field::new(
        "max_ttl",
        FieldKind::Duration,
        "Maximum time to live of accounts, including renewals.",
    )
    .public(),
];

#[derive(Clone, Default, Serialize, Deserialize)]
struct Role {
    creation: String,
    deletion: String,
    rollback: String,
    username_template: String,
    ttl_s: u64,
    max_ttl_s: u64,
}

impl Stored for Role {
    const VERSION: u8 = 1;
}

/// What the lease of an account contains.
#[derive(Serialize, Deserialize)]
pub(super) struct Account {
    role: String,
    name: String,
    display_name: String,
    /// The role's LDIF for removal, in case the role is deleted first.
    deletion: String,
    rollback: String,
}

fn all(ctx: &Context<'_>) -> Name {
    ctx.root().with("role")
}

fn load(ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<Role>>, Refusal> {
    let name = all(ctx).with(name);
    Ok(ctx.txn.load(&name)?)
}

pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    Ok(load(ctx, call.param("name"))?.is_some())
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let all = all(ctx);
    names::list(ctx, call, &all)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({
        "creation_ldif": role.creation,
        "deletion_ldif": role.deletion,
        "rollback_ldif": role.rollback,
        "username_template": role.username_template,
        "default_ttl": role.ttl_s,
        "max_ttl": role.max_ttl_s,
    })))
}

pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = all(ctx).with(call.param("name"));
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let name = names::writable(call)?;
    let known = load(ctx, name)?;
    let mut role = known.map_or_else(Role::default, |known| (*known).clone());
    for (field, target) in [
        ("creation_ldif", &mut role.creation),
        ("deletion_ldif", &mut role.deletion),
        ("rollback_ldif", &mut role.rollback),
    ] {
        input::text(fields, field, target)?;
        if fields.has(field) {
            *target = ldif::decode(target).into_owned();
        }
    }
    input::text(fields, "username_template", &mut role.username_template)?;
    for (field, target) in [
        ("default_ttl", &mut role.ttl_s),
        ("max_ttl", &mut role.max_ttl_s),
    ] {
        *target = fields.duration(field).map_or(*target, |ttl| ttl.as_secs());
    }
    if role.max_ttl_s > 0 && role.ttl_s > role.max_ttl_s {
        return Err(Refusal::field("default_ttl", "must not exceed max_ttl"));
    }
    role.check()?;
    let name = all(ctx).with(name);
    ctx.txn.store(&name, &role)?;
    Ok(Reply::none())
}

impl Role {
    /// Evaluates all templates for an example.
    fn check(&self) -> Result<(), Refusal> {
        template::check(self.template())?;
        for (field, ldif, password, is_required) in [
            ("creation_ldif", &self.creation, Some("example"), true),
            ("deletion_ldif", &self.deletion, None, true),
            ("rollback_ldif", &self.rollback, None, false),
        ] {
            let changes = example("v_first", field, ldif, password)?;
            if changes.is_empty() && is_required {
                return Err(Refusal::field(field, "is required"));
            }
            let other = example("v_second", field, ldif, password)?;
            let is_fixed = |(first, second): (&Change, &Change)| {
                let exists = matches!(first, Change::Add { .. } | Change::Delete { .. });
                exists && first.dn() == second.dn()
            };
            if changes.iter().zip(&other).any(is_fixed) {
                let text =
                    "must not create or remove an entry whose name does not contain {{.Username}}";
                return Err(Refusal::field(field, text));
            }
        }
        Ok(())
    }

    fn template(&self) -> &str {
        match self.username_template.as_str() {
            "" => USUAL_NAME,
            own => own,
        }
    }
}

/// The changes for an account that does not exist.
fn example(
    name: &str,
    field: &str,
    ldif: &str,
    password: Option<&str>,
) -> Result<Vec<Change>, Refusal> {
    let account = Account {
        role: "example".to_owned(),
        name: name.to_owned(),
        display_name: "example".to_owned(),
        deletion: String::new(),
        rollback: String::new(),
    };
    let values = Values {
        account: &account,
        issued_ms: 0,
        expires_ms: 0,
    };
    values.changes(field, ldif, password)
}

/// What the templates of an account can use. The same for each evaluation.
struct Values<'a> {
    account: &'a Account,
    issued_ms: u64,
    expires_ms: u64,
}

impl<'a> Values<'a> {
    fn new(account: &'a Account, lease: &Lease) -> Self {
        let expires_ms = lease
            .issued_ms
            .saturating_add(lease.ttl_s.saturating_mul(1000));
        Self {
            account,
            issued_ms: lease.issued_ms,
            expires_ms: expires_ms.min(lease.last_ms),
        }
    }

    /// The changes in one of a role's texts. The password is known only during the creation.
    fn changes(
        &self,
        field: &str,
        ldif: &str,
        password: Option<&str>,
    ) -> Result<Vec<Change>, Refusal> {
        let is_random = Cell::new(false);
        let facts = Facts {
            display_name: &self.account.display_name,
            role_name: &self.account.role,
            now_ms: self.issued_ms,
            fill: &|_| is_random.set(true),
        };
        let seconds = |ms: u64| (ms / 1000).to_string();
        let date = |ms| template::timestamp("2006-01-02T15:04:05Z", ms / 1000);
        let (issued, expires) = (self.issued_ms, self.expires_ms);
        let times = [
            ("IssueTime", date(issued)),
            ("IssueTimeSeconds", seconds(issued)),
            ("ExpirationTime", date(expires)),
            ("ExpirationTimeSeconds", seconds(expires)),
        ];
        let mut fields = vec![("Username", self.account.name.as_str())];
        fields.extend(times.iter().map(|(name, time)| (*name, time.as_str())));
        fields.extend(password.map(|password| ("Password", password)));
        let changes = ldif::changes(ldif, &|template, insert, budget| {
            let text = template::expand(template, &facts, &fields, insert, budget)?;
            if is_random.get() {
                // The removal could not repeat the value.
                return Err("random and uuid can be used only in the username_template");
            }
            Ok(text)
        });
        changes.map_err(|why| Refusal::field(field, &why))
    }
}

/// Chooses name and password of a new account. The pipeline commits them, then calls [`create`].
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = load(ctx, name)?;
    let role = role.ok_or_else(|| Refusal::Invalid("unknown role".to_owned()))?;
    let config = config::load(ctx)?;
    let display_name = ctx.caller.map_or("", |caller| &caller.display_name);
    let account_name = template::new_name(ctx, role.template(), name)?;
    let mut lease = NewLease::new(&LeaseData::Account(Account {
        role: name.to_owned(),
        name: account_name,
        display_name: display_name.to_owned(),
        deletion: role.deletion.clone(),
        rollback: role.rollback.clone(),
    }));
    lease.secret = config::new_password(ctx, &config)?;
    (lease.ttl_s, lease.max_ttl_s) = (role.ttl_s, role.max_ttl_s);
    config.limit(&mut lease);
    Ok(Reply::leased(Object::new(), lease))
}

pub(super) fn create(
    ctx: &mut Context<'_>,
    lease: &Lease,
    account: &Account,
) -> Result<Object, Refusal> {
    // The role may have been changed since the lease was committed.
    let role = load(ctx, &account.role)?.ok_or(Refusal::Denied)?;
    let values = Values::new(account, lease);
    let changes = values.changes("creation_ldif", &role.creation, Some(&lease.secret))?;
    let mut names: Vec<String> = changes
        .iter()
        .map(|change| change.dn().to_owned())
        .collect();
    names.dedup();
    let config = config::load(ctx)?;
    directory::apply(ctx, &config, changes, false)?;
    Ok(Object::from_iter([
        ("username".to_owned(), Json::from(account.name.as_str())),
        ("password".to_owned(), Json::from(lease.secret.as_str())),
        ("distinguished_names".to_owned(), Json::from(names)),
    ]))
}

pub(super) fn revoke(
    ctx: &mut Context<'_>,
    lease: &Lease,
    account: &Account,
) -> Result<(), Refusal> {
    // The role's current texts, so that a mistake in them can be corrected.
    let role = load(ctx, &account.role)?;
    let texts = role
        .as_ref()
        .map_or((&account.deletion, &account.rollback), |role| {
            (&role.deletion, &role.rollback)
        });
    let values = Values::new(account, lease);
    let mut changes = Vec::new();
    if matches!(lease.state, LeaseState::Pending | LeaseState::Repeating) {
        // The creation has failed, or it is not known whether it has.
        changes = values.changes("rollback_ldif", texts.1, None)?;
    }
    changes.extend(values.changes("deletion_ldif", texts.0, None)?);
    let config = config::load(ctx)?;
    directory::apply(ctx, &config, changes, true)
}
