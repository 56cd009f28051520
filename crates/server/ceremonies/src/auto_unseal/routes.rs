//! Routes for auto-unseal.

use holdfast_contract::{Field, FieldKind, Guard, Method, NodeAction, Operation, Route};

pub static ROUTES: &[Route] = &[Route::new(
    "auto-unseal",
    "Lists, adds or removes auto-unseal seals.",
    &[Field::new("name", FieldKind::Text, "Name of the seal in the configuration of the nodes.")
        .public()],
    &[
        Method::node(Operation::Read, NodeAction::AutomaticSeals),
        Method::node(Operation::Write, NodeAction::AddAutomaticSeal),
        Method::node(Operation::Delete, NodeAction::RemoveAutomaticSeal),
    ],
)
.guard(Guard::Sudo)];
