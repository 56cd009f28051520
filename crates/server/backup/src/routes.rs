//! Routes for snapshots of the whole state.

use holdfast_contract::{Field, FieldKind, Guard, Method, NodeAction, Operation, Route};

/// Actions of the node: they send and receive files.
pub static NODE_ROUTES: &[Route] = &[
    Route::new(
        "storage/raft/snapshot",
        "Saves or restores a snapshot of the cluster.",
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
        "storage/raft/snapshot-download/{name}",
        "Downloads the newest snapshot of a schedule, from its bucket or from the node that saved it.",
        &[crate::schedule::NAME, Field::new("archive", FieldKind::Boolean, "For a continuous backup: download the newest base with all its segments, as a bundle that a restore accepts.").public().in_query()],
        &[Method::node(Operation::Read, NodeAction::SaveSnapshot)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-auto/probe/{name}",
        "Checks that the newest snapshot of a schedule is intact; of one above 4 MiB, only the start and the end. For a continuous backup, it also finds the last point that can be restored, and the lag.",
        &[crate::schedule::NAME],
        &[Method::node(Operation::Read, NodeAction::ProbeSnapshot)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-force",
        "Restores a snapshot, even if it is from another cluster or requires previous key shares.",
        &[],
        &[Method::node(
            Operation::Write,
            NodeAction::RestoreSnapshot { force: true },
        )],
    )
    .guard(Guard::Sudo),
    Route::new(
        "restore/contents",
        "Lists the namespaces, mounts and policies of the snapshot in the body.",
        &[],
        &[Method::node(Operation::Write, NodeAction::SnapshotContents)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "restore/preview",
        "Says what a full restore of the snapshot in the body would discard, revert and revive.",
        &[],
        &[Method::node(Operation::Write, NodeAction::PreviewRestore)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-load",
        "Loads a snapshot into this node for an hour. Clients then read secrets from it with the parameter `read_snapshot_id`.",
        &[],
        &[
            Method::node(Operation::Write, NodeAction::LoadSnapshot { force: false }),
            Method::node(Operation::Read, NodeAction::LoadedSnapshots),
        ],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-load-force",
        "Loads a snapshot even if only a retired audit key authenticates it.",
        &[],
        &[Method::node(Operation::Write, NodeAction::LoadSnapshot { force: true })],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-load/{id}",
        "Unloads a loaded snapshot.",
        &[Field::new("id", FieldKind::Text, "Snapshot ID.")
            .public()
            .in_path(), Field::new("must_exist", FieldKind::Boolean, "Fail if this node does not have the snapshot, so that a client behind a load balancer can try again.").public().in_query()],
        &[Method::node(Operation::Delete, NodeAction::UnloadSnapshot)],
    )
    .guard(Guard::Sudo),
];
