//! Prints what a leaked credential could reach.

use crate::failure::Failure;
use crate::output::one_line;
use crate::response::{data_of, elements};
use crate::session::Session;
use holdfast_client::Request;
use holdfast_team::LeakPlan;
use holdfast_wire::Leak;
use serde_json::{Value as Json, json};

/// Maximum number of rows in a table.
pub(super) const ROWS_MAX: usize = 100;

pub(super) async fn ask(session: &Session, route: &str, fields: Json) -> Result<Json, Failure> {
    Ok(data_of(&session.call(Request::post(route, fields)).await?))
}

/// `shown` is the response from which the plan was made.
pub(super) fn as_json(plan: &LeakPlan, mut shown: Json) -> Json {
    shown["complete"] = (plan.complete && !plan.is_filtered && plan.reach.complete).into();
    (shown["by_hand"], shown["notes"]) = (json!(plan.by_hand), json!(plan.notes));
    shown
}

pub(super) fn print(session: &Session, plan: &LeakPlan, shown: &Json) -> Result<(), Failure> {
    let (out, reach) = (session.out, &plan.reach);
    let [tokens, identities] = ["tokens", "identities"].map(|name| elements(&shown[name]).len());
    let name = reach.name.escape_debug();
    out.line(&match &reach.leak {
            Leak::Path { .. } => format!(
                "Leaked secret: {name}\nReaders are not revoked (`holdfast access` lists them): tokens {tokens}, identities {identities}"
            ),
            Leak::Token(_) => format!("Leaked token: {name}\nTokens to revoke: {tokens}"),
            Leak::Entity(entity) => {
                let logins = entity.logins.join(", ");
                let logins = if logins.is_empty() { "none" } else { &logins }.escape_debug();
                format!("Leaked entity: {name}\nLogin names: {logins}\nTokens to revoke: {tokens}")
            }
        })?;
    out.line(&format!("Leases to revoke: {}", reach.leases.len()))?;
    out.line(&format!("Secrets to rotate: {}", reach.secrets.len()))?;
    let rows = reach.secrets.iter().map(|one| vec![one.path.clone(), one.state.clone()]);
    print_some(session, &["Path", "State"], rows)?;
    out.line(&format!("Secrets to rotate manually: {}", plan.by_hand.len()))?;
    print_some(session, &["Path"], plan.by_hand.iter().map(|one| vec![one.path.clone()]))?;
    for note in &plan.notes {
        out.line(&one_line(&format!("Note: {note}")))?;
    }
    if !plan.complete {
        out.line("This plan is incomplete.")?;
    }
    Ok(())
}

/// Prints the first rows, and how many are left out.
pub(crate) fn print_some(
    session: &Session,
    headings: &[&str],
    rows: impl ExactSizeIterator<Item = Vec<String>>,
) -> Result<(), Failure> {
    let count = rows.len();
    if count == 0 {
        return Ok(());
    }
    let shown: Vec<Vec<String>> = rows.take(ROWS_MAX).collect();
    session.out.table(headings, &shown)?;
    if count > ROWS_MAX {
        let more = count - ROWS_MAX;
        session.out.line(&format!("... and {more} more; --json shows all"))?;
    }
    session.out.line("")
}
