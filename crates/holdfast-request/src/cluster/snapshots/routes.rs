//! Routes for snapshots of the whole state.

use holdfast_contract::{Field, FieldKind, Guard, Method, NodeAction, Operation, Route};

/// Actions of the node: they send and receive files.
pub(crate) static NODE_ROUTES: &[Route] = &[
    Route::new(
        "storage/raft/snapshot",
        "Returns a snapshot of the whole state, or replaces the state with one.",
        &[],
        &[
            Method::node(Operation::Read, NodeAction::SaveSnapshot),
            Method::node(
                Operation::Write,
                NodeAction::RestoreSnapshot { force: false },
            ),
        ],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-force",
        "Replaces the state with a snapshot, also if it is of another cluster or needs former key shares.",
        &[],
        &[Method::node(
            Operation::Write,
            NodeAction::RestoreSnapshot { force: true },
        )],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-load",
        "Loads a snapshot into this node for an hour. Clients then read secrets from it with the parameter `read_snapshot_id`.",
        &[],
        &[
            Method::node(Operation::Write, NodeAction::LoadSnapshot),
            Method::node(Operation::Read, NodeAction::LoadedSnapshots),
        ],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-load/{id}",
        "Forgets a loaded snapshot.",
        &[Field::new("id", FieldKind::Text, "Id of the snapshot.")
            .public()
            .in_path()],
        &[Method::node(Operation::Delete, NodeAction::UnloadSnapshot)],
    )
    .guard(Guard::Sudo),
];
