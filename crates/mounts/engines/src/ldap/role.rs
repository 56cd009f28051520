//! `role/{name}` and `creds/{name}`: accounts that are created for a lease and removed when it ends.

use super::{LeaseData, config, directory, ldif, names};
use crate::support::fields::{ROLE, duration, secret, text};
use crate::support::named_records::Named;
use crate::support::template::{self, Facts};
use crate::support::{incomplete, input, object};
use holdfast_connectors::ldap::Change;
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Call, Context, Field, Lease, LeaseState, NewLease, Object, Refusal, Reply, Stored,
};
use holdfast_types::Date;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::cell::Cell;

/// Vault's template, with limits on the length.
const USUAL_NAME: &str =
    "v_{{.DisplayName | truncate 64}}_{{.RoleName | truncate 64}}_{{random 10}}_{{unix_time}}";

/// The LDIF is secret, because it may contain a fixed password.
pub(super) const FIELDS: [Field; 7] = [
    ROLE,
    secret(
        "creation_ldif",
        "LDIF that creates an account, with `{{.Username}}` and `{{.Password}}`; can be in base64.",
    ),
    secret(
        "deletion_ldif",
        "LDIF that removes an account, with `{{.Username}}`; can be in base64.",
    ),
    secret(
        "rollback_ldif",
        "LDIF that removes what a failed creation has left, before `deletion_ldif` is applied.",
    ),
    text(
        "username_template",
        "Template for dynamic usernames. It must contain `random` or `uuid`.",
    ),
    duration("default_ttl", "Lease TTL; the mount's by default."),
    duration("max_ttl", "Maximum lease TTL, including renewals."),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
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

impl Named for Role {
    const ALL: Collection<Self> = Collection::new("role");

    fn show(&self, _: &Context<'_>, _: &str) -> Result<Reply, Refusal> {
        Ok(Reply::json(json!({
            "creation_ldif": self.creation,
            "deletion_ldif": self.deletion,
            "rollback_ldif": self.rollback,
            "username_template": self.username_template,
            "default_ttl": self.ttl_s,
            "max_ttl": self.max_ttl_s,
        })))
    }

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        let fields = &call.fields;
        let name = names::writable(call)?;
        let mut role = Self::ALL.draft(ctx, name)?;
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
        input::seconds(fields, "default_ttl", &mut role.ttl_s);
        input::seconds(fields, "max_ttl", &mut role.max_ttl_s);
        let mut reply = Reply::none();
        reply.warnings.extend(incomplete::check_template(ctx, role.template())?);
        role.check()?;
        if [&role.creation, &role.deletion, &role.rollback]
            .iter()
            .any(|text| text.lines().any(ldif::is_control))
        {
            reply = reply.warn("as in Vault, `control:` lines in LDIF have no effect: no control is sent to the directory");
        }
        Self::ALL.store(ctx, name, &role)?;
        Ok(reply)
    }
}

impl Role {
    /// Evaluates all LDIF for an example.
    fn check(&self) -> Result<(), Refusal> {
        for (field, ldif, password, is_required) in [
            ("creation_ldif", &self.creation, Some("example"), true),
            ("deletion_ldif", &self.deletion, None, true),
            ("rollback_ldif", &self.rollback, None, false),
        ] {
            let changes = example("v_first", field, ldif, password)?;
            if changes.is_empty() && is_required {
                return Err(Refusal::field(field, "is required"));
            }
            // Random values follow from the password, so another one shows where they are used.
            let again = example("v_first", field, ldif, password.map(|_| "another"))?;
            if changes.iter().zip(&again).any(|(first, second)| first.dn() != second.dn()) {
                let text = "must not have random, uuid or the password in a dn, which deletion_ldif could not repeat; unlike Vault, Holdfast refuses this: use {{.Username}} there";
                return Err(Refusal::field(field, text));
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
    let values = Values { account: &account, lease_path: "", issued_ms: 0, expires_ms: 0 };
    values.changes(field, ldif, password)
}

/// What the templates of an account can use. The same for each evaluation.
struct Values<'a> {
    account: &'a Account,
    lease_path: &'a str,
    issued_ms: u64,
    expires_ms: u64,
}

impl<'a> Values<'a> {
    fn new(account: &'a Account, lease: &'a Lease, issued: Date) -> Self {
        let expires_ms = lease.issued_ms.saturating_add(lease.ttl_s.saturating_mul(1000));
        Self {
            account,
            lease_path: &lease.path,
            issued_ms: issued.unix_ms(),
            expires_ms: issued
                .unix_ms()
                .saturating_add(expires_ms.min(lease.last_ms).saturating_sub(lease.issued_ms)),
        }
    }

    /// The changes in one of a role's texts. The password is known only during the creation.
    fn changes(
        &self,
        field: &str,
        ldif: &str,
        password: Option<&str>,
    ) -> Result<Vec<Change>, Refusal> {
        let blocks = Cell::new(0_u64);
        // Each evaluation must give the same changes, so random values are derived from the lease's ID and password.
        let fill = |bytes: &mut [u8]| {
            for part in bytes.chunks_mut(32) {
                let block = Sha256::new()
                    .chain_update(b"ldif random")
                    .chain_update(blocks.replace(blocks.get() + 1).to_be_bytes())
                    .chain_update(self.lease_path)
                    .chain_update(password.unwrap_or_default())
                    .finalize();
                part.copy_from_slice(&block[..part.len()]);
            }
        };
        let facts = Facts {
            display_name: &self.account.display_name,
            role_name: &self.account.role,
            now_ms: self.issued_ms,
            fill: &fill,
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
            if blocks.get() > 0 && password.is_none() {
                return Err(
                    "unlike in Vault, random and uuid work only in creation_ldif and username_template, because a removal can be repeated",
                );
            }
            Ok(text)
        });
        changes.map_err(|why| Refusal::field(field, &why))
    }
}

/// Chooses name and password of a new account. The pipeline commits them, then calls [`create`].
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role = Role::ALL.load(ctx, name)?.ok_or(Refusal::NotFound)?;
    let config = config::load(ctx)?;
    let display_name = ctx.caller.map_or("", |caller| &caller.display_name);
    let account_name = incomplete::unique_name(ctx, role.template(), name)?;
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
    let role = Role::ALL.load(ctx, &account.role)?.ok_or(Refusal::Denied)?;
    let values = Values::new(account, lease, ctx.txn.checked_date(lease.issued_ms)?);
    let changes = values.changes("creation_ldif", &role.creation, Some(&lease.secret))?;
    let mut names: Vec<String> = changes.iter().map(|change| change.dn().to_owned()).collect();
    names.dedup();
    let config = config::load(ctx)?;
    directory::apply(ctx, &config, changes, false)?;
    Ok(object::of([
        ("username", account.name.as_str().into()),
        ("password", lease.secret.as_str().into()),
        ("distinguished_names", names.into()),
    ]))
}

pub(super) fn revoke(
    ctx: &mut Context<'_>,
    lease: &Lease,
    account: &Account,
) -> Result<(), Refusal> {
    // The role's current texts, so that a mistake in them can be corrected.
    let role = Role::ALL.load(ctx, &account.role)?;
    let texts = role
        .as_ref()
        .map_or((&account.deletion, &account.rollback), |role| (&role.deletion, &role.rollback));
    let values = Values::new(account, lease, ctx.txn.date(lease.issued_ms));
    let mut changes = Vec::new();
    if matches!(lease.state, LeaseState::Pending | LeaseState::Repeating) {
        // The creation has failed, or it is not known whether it has.
        changes = values.changes("rollback_ldif", texts.1, None)?;
    }
    changes.extend(values.changes("deletion_ldif", texts.0, None)?);
    let config = config::load(ctx)?;
    directory::apply(ctx, &config, changes, true)
}
