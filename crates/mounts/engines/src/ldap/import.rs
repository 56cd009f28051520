//! Imports of the configuration, static roles and library sets. They connect to no directory.

use super::checkout::IMPORTED;
use super::library::{self, Account, Borrower, Set, is_same};
use super::static_role::StaticRole;
use super::{LDAP, config};
use crate::rotation;
use crate::support::named_records::Named;
use crate::support::{cloud, import};
use holdfast_contract::{Context, Import, Object, Refusal, check_length, described};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Maximum size of the password, and of each ID, of an imported LDAP library account in bytes.
const TEXT_BYTES_MAX: usize = 1024;

pub(super) static IMPORTS: &[Import] = &[
    import::settings!("config", LDAP, "config", config::CONFIG, cloud::check_no_leases),
    Import {
        name: "static-role",
        state: rotation::import::state::<StaticRole>,
        put: |ctx, name, data| {
            rotation::import::put::<StaticRole>(ctx, &LDAP, "static-role/", name, data)
        },
        remove: rotation::delete::<StaticRole>,
    },
    Import { name: "library", state, put, remove },
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Description {
    /// The fields of `library/{name}`.
    settings: Object,
    /// One for each of the `service_account_names`.
    accounts: BTreeMap<String, Status>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
enum Status {
    Available {
        password: String,
    },
    /// The data of the lease has the same `id`.
    CheckedOut {
        id: String,
        entity_id: String,
    },
}

fn state(ctx: &mut Context<'_>, name: &str) -> Result<Option<Json>, Refusal> {
    let Some(set) = Set::ALL.load(ctx, name)? else {
        return Ok(None);
    };
    let mut accounts = Vec::new();
    for account in &set.accounts {
        let found = library::load_account(ctx, account)?;
        accounts.push(found.map(|found| (found.password, found.borrower)));
    }
    Ok(Some(json!({ "set": *set, "accounts": accounts })))
}

fn put(ctx: &mut Context<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let mut given: Description = described(data)?;
    let call = import::call(&LDAP, "library/", name, given.settings)?;
    let known = library::writable(ctx, &call)?;
    let set = library::updated(None, &call)?;
    let before = known.as_ref().map_or(&[][..], |set| set.accounts.as_slice());
    let mut new = set.accounts.clone();
    new.retain(|new| !before.iter().any(|old| is_same(old, new)));
    library::check_unused(ctx, &new)?;
    let config = config::load(ctx)?;
    let wrong = || Refusal::field("accounts", "must match service_account_names");
    let mut accounts = Vec::new();
    for account_name in &set.accounts {
        let mut account = Account::new(ctx, &config, name)?;
        apply(given.accounts.remove(account_name).ok_or_else(wrong)?, &mut account)?;
        accounts.push(account);
    }
    if !given.accounts.is_empty() {
        return Err(wrong());
    }
    remove(ctx, name)?;
    for (account_name, account) in set.accounts.iter().zip(&accounts) {
        library::store_account(ctx, account_name, account)?;
    }
    Set::ALL.store(ctx, name, &set)
}

fn apply(status: Status, account: &mut Account) -> Result<(), Refusal> {
    match status {
        Status::Available { password } if !password.is_empty() => {
            check_length("password", &password, TEXT_BYTES_MAX)?;
            account.password = password;
        }
        Status::CheckedOut { id, entity_id } if id.starts_with(IMPORTED) => {
            check_length("id", &id, TEXT_BYTES_MAX)?;
            check_length("entity_id", &entity_id, TEXT_BYTES_MAX)?;
            account.borrower =
                Some(Borrower { id, entity_id, token_key: String::new(), lease: String::new() });
        }
        Status::Available { .. } | Status::CheckedOut { .. } => {
            let text = format!("need a password, or an id that starts with {IMPORTED}");
            return Err(Refusal::field("accounts", &text));
        }
    }
    Ok(())
}

fn remove(ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
    if let Some(set) = Set::ALL.load(ctx, name)? {
        for account in &set.accounts {
            library::forget_account(ctx, account)?;
        }
    }
    Set::ALL.delete(ctx, name)
}
