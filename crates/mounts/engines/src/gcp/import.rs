//! Imports of the settings and of service accounts that exist with their roles. They send no request to Google.

use super::account::{self, Account};
use super::config::CONFIG;
use super::token_key::{self, TokenKey};
use super::{GCP, bindings, roleset};
use crate::support::{cloud, import};
use holdfast_contract::storage::Collection;
use holdfast_contract::{Context, Import, Object, Refusal, described};
use serde::Deserialize;
use serde_json::Value as Json;

pub(super) static IMPORTS: &[Import] = &[
    import::settings!("config", GCP, "config", CONFIG, cloud::check_no_leases),
    Import {
        name: "roleset",
        state: |ctx, name| {
            let found = import::state(roleset::load(ctx, name)?)?;
            with_key(ctx, roleset::ALL.folder, name, found)
        },
        put: put_roleset,
        remove: |ctx, name| {
            token_key::store(ctx, roleset::ALL.folder, name, None)?;
            roleset::ALL.delete(ctx, name)
        },
    },
    Import {
        name: "static-account",
        state: |ctx, name| state(ctx, &account::STATIC, name),
        put: |ctx, name, data| put(ctx, &account::STATIC, name, data),
        remove: |ctx, name| {
            token_key::store(ctx, account::STATIC.folder, name, None)?;
            account::STATIC.delete(ctx, name)
        },
    },
    Import {
        name: "impersonated-account",
        state: |ctx, name| state(ctx, &account::IMPERSONATED, name),
        put: |ctx, name, data| put(ctx, &account::IMPERSONATED, name, data),
        remove: |ctx, name| account::IMPERSONATED.delete(ctx, name),
    },
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Description {
    /// The fields of the route, without the two below.
    settings: Object,
    email: String,
    project: String,
    /// The JSON file of the key that gets the account's access tokens.
    token_key: Option<String>,
}

/// The account in a description for the route `{folder}/{name}`.
fn read(
    ctx: &Context<'_>,
    folder: &str,
    name: &str,
    data: &Json,
) -> Result<(Account, Option<TokenKey>), Refusal> {
    let given: Description = described(data)?;
    let call = import::call(&GCP, &format!("{folder}/"), name, given.settings)?;
    roleset::check_project(&given.project)?;
    let mut account = Account { email: given.email, project: given.project, ..Account::default() };
    account.update(&call.fields)?;
    if let Some(text) = call.fields.text("bindings").filter(|text| !text.trim().is_empty()) {
        account.bindings = bindings::parse(ctx, text)?;
    }
    account.granted.clone_from(&account.bindings);
    if given.token_key.is_some() && (account.has_keys || folder == account::IMPERSONATED.folder) {
        let text = "is only for rolesets and static accounts that issue access tokens";
        return Err(Refusal::field("token_key", text));
    }
    let key = given.token_key.map(|file| TokenKey::new(file, &account.email));
    Ok((account, key.transpose()?))
}

fn put_roleset(ctx: &mut Context<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let (account, key) = read(ctx, roleset::ALL.folder, name, data)?;
    roleset::adopt(ctx, name, account)?;
    token_key::store(ctx, roleset::ALL.folder, name, key.as_ref())
}

fn put(
    ctx: &mut Context<'_>,
    all: &Collection<Account>,
    name: &str,
    data: &Json,
) -> Result<(), Refusal> {
    let (account, key) = read(ctx, all.folder, name, data)?;
    all.store(ctx, name, &account)?;
    token_key::store(ctx, all.folder, name, key.as_ref())
}

fn state(
    ctx: &mut Context<'_>,
    all: &Collection<Account>,
    name: &str,
) -> Result<Option<Json>, Refusal> {
    let found = import::state(all.load(ctx, name)?)?;
    with_key(ctx, all.folder, name, found)
}

/// Adds the token key to a state, so that an import does not bring back one that was deleted.
fn with_key(
    ctx: &mut Context<'_>,
    folder: &str,
    name: &str,
    found: Option<Json>,
) -> Result<Option<Json>, Refusal> {
    let key = import::state(token_key::load(ctx, folder, name)?)?;
    Ok(found.map(|found| Json::Array(vec![found, key.unwrap_or_default()])))
}
