//! The pages below `/ui/admin/`: what administrators do daily.

pub(crate) mod approvals;
mod apps;
mod audit;
pub(crate) mod calls;
pub(crate) mod checklist;
mod credentials;
mod deleted_mounts;
mod fields;
mod game_days;
mod leases;
mod members;
mod mounts;
mod namespaces;
mod people;
mod pki;
mod policies;
mod rotation;
mod seal;
mod snapshots;
mod start;
mod state;
mod sync;
pub(crate) mod tokens;
mod transit;

use crate::api::Failure;
use crate::browser::Browser;
use crate::reply::Reply;

pub(crate) async fn answer(browser: &Browser<'_>, path: &str) -> Result<Reply, Failure> {
    let client = browser.client()?;
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    match first {
        "" => Box::pin(start::answer(browser, client)).await,
        "approvals" => Box::pin(approvals::answer(browser, client, rest)).await,
        "apps" if rest.is_empty() => Box::pin(apps::answer(browser, client)).await,
        "audit" => Box::pin(audit::answer(browser, client, rest)).await,
        "auth" => Box::pin(mounts::answer(browser, client, &mounts::AUTH)).await,
        "checklist" => Box::pin(checklist::answer(browser, client, rest)).await,
        "credentials" if rest.is_empty() => Box::pin(credentials::answer(browser, client)).await,
        "engines" => Box::pin(mounts::answer(browser, client, &mounts::ENGINES)).await,
        "game-days" if rest.is_empty() => Box::pin(game_days::answer(browser, client)).await,
        "leases" => Box::pin(leases::answer(browser, client, rest)).await,
        "members" => Box::pin(members::answer(browser, client, rest)).await,
        "namespaces" => Box::pin(namespaces::answer(browser, client, rest)).await,
        "people" => Box::pin(people::answer(browser, client, rest)).await,
        "pki" => Box::pin(pki::answer(browser, client, rest)).await,
        "policies" => Box::pin(policies::answer(browser, client, rest)).await,
        "rotation" if rest.is_empty() => Box::pin(rotation::answer(browser, client)).await,
        "seal" => Box::pin(seal::answer(browser, client, rest)).await,
        "snapshots" => Box::pin(snapshots::answer(browser, client, rest)).await,
        "sync" => Box::pin(sync::answer(browser, client, rest)).await,
        "tokens" => Box::pin(tokens::answer(browser, client, rest)).await,
        "transit" => Box::pin(transit::answer(browser, client, rest)).await,
        _ => Err(Failure::no_page()),
    }
}
