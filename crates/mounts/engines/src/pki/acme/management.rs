//! Operators' routes for ACME accounts. Unlike the directories, they need a token.

use super::account::{self, Account};
use super::order::Order;
use super::records;
use crate::support::fields::{in_path, text};
use holdfast_contract::listing::{self, AFTER, LIMIT};
use holdfast_contract::{
    Calendar, Call, Context, FormatGate, Method, Refusal, Reply, Route, ScanGuard,
};
use holdfast_types::rfc3339;
use serde_json::json;

/// Number of orders that a scan reads at once.
const PAGE: usize = 1_000;

pub(super) const LIST: Route = Route::new(
    "acme/mgmt/account/keyid",
    "Lists the ACME accounts.",
    &[AFTER, LIMIT],
    &[Method::list(list)],
);

pub(super) const ACCOUNT: Route = Route::new(
    "acme/mgmt/account/keyid/{keyid}",
    "An ACME account and its orders.",
    &[
        in_path("keyid", "ID of the account, the last segment of its URL."),
        text("status", "`revoked` refuses the account's requests, `valid` accepts them again."),
    ],
    &[Method::read(read), Method::write(write)],
);

fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let below = records(ctx, "account");
    listing::list(ctx, call, &below)
}

fn shown(calendar: &Calendar, account: &Account) -> Reply {
    let time = |ms: u64| match ms {
        0 => String::new(),
        ms => rfc3339(calendar.date(ms).truncated()),
    };
    let status = match (account.active, account.revoked_ms) {
        (true, _) => "valid",
        (false, 0) => "deactivated",
        (false, _) => "revoked",
    };
    let directory = match account.directory.as_str() {
        "" => String::new(),
        path => format!("{path}/"),
    };
    let eab = if account.eab.is_empty() {
        json!({})
    } else {
        json!({ "eab_id": account.eab, "key_type": "hs", "directory": directory })
    };
    Reply::json(json!({
        "key_id": account.id,
        "status": status,
        "contacts": account.contact,
        "created_time": time(account.created_ms),
        "revoked_time": time(account.revoked_ms),
        "directory": directory,
        "eab": eab,
    }))
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let account = account::load(ctx, call.param("keyid"))?.ok_or(Refusal::NotFound)?;
    let below = records(ctx, "order");
    let (mut orders, mut cursor, mut read) = (Vec::new(), Vec::new(), PAGE);
    while read == PAGE {
        let page =
            ctx.txn.read_below::<Order>(&below, &mut cursor, PAGE, ScanGuard::PointInTime)?;
        read = page.len();
        for (_, order) in page.iter().filter(|(_, order)| order.account == account.id) {
            orders.push(order.summary(ctx)?);
        }
    }
    Ok(shown(ctx.txn.calendar(), &account).with("orders", orders))
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let status = call.fields.text("status").unwrap_or_default();
    let active = match status.trim().to_ascii_lowercase().as_str() {
        "valid" => true,
        "revoked" => false,
        _ => return Err(Refusal::field("status", "must be valid or revoked")),
    };
    let mut account = account::load(ctx, call.param("keyid"))?.ok_or(Refusal::NotFound)?;
    account.active = active;
    if active {
        account.revoked_ms = 0;
    } else if account.revoked_ms == 0 && ctx.txn.supports(FormatGate::ACME_ACCOUNT_DETAILS)? {
        account.revoked_ms = ctx.stamp_ms();
    }
    account::store(ctx, &account)?;
    Ok(shown(ctx.txn.calendar(), &account))
}
