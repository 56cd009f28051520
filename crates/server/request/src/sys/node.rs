//! Routes of actions of the node itself, which must work on a sealed node or without a leader.

use holdfast_contract::{
    CeremonyAction, Field, FieldKind, Guard, Method, NodeAction, Operation, Route,
};

const fn route(
    pattern: &'static str,
    summary: &'static str,
    fields: &'static [Field],
    guard: Guard,
    methods: &'static [Method],
) -> Route {
    Route::new(pattern, summary, fields, methods).guard(guard)
}

pub(crate) static ROUTES: &[Route] = &[
    route(
        "init",
        "Shows whether the cluster is initialized, or initializes it.",
        &[
            Field::new(
                "secret_shares",
                FieldKind::Integer,
                "Number of unseal shares to create, 1 to 255.",
            )
            .public(),
            Field::new(
                "secret_threshold",
                FieldKind::Integer,
                "Number of shares required to unseal.",
            )
            .public(),
            holdfast_membership::settings::DISPLAY_NAME,
            holdfast_ceremonies::holders::nomination::HOLDERS,
            Field::inert("stored_shares", FieldKind::Integer, "0", "Auto-unseal uses its own key and stores no shares."),
            Field::new(
                "pgp_keys",
                FieldKind::TextList,
                "Encrypt each share to one of these PGP public keys (in base64 or armored) or age recipients.",
            )
            .public(),
            Field::new(
                "root_token_pgp_key",
                FieldKind::Text,
                "Encrypt the root token to this PGP public key or age recipient.",
            )
            .public(),
            Field::new(
                "recovery_shares",
                FieldKind::Integer,
                "The same as `secret_shares`, if this node uses auto-unseal.",
            )
            .public(),
            Field::new(
                "recovery_threshold",
                FieldKind::Integer,
                "The same as `secret_threshold`, if this node uses auto-unseal.",
            )
            .public(),
            Field::new(
                "recovery_pgp_keys",
                FieldKind::TextList,
                "The same as `pgp_keys`, with `recovery_shares`.",
            )
            .public(),
        ],
        Guard::Open,
        &[
            Method::node(Operation::Read, NodeAction::InitStatus),
            Method::node(Operation::Write, NodeAction::Init),
        ],
    ),
    route(
        "seal-status",
        "Shows the seal status of this node.",
        &[],
        Guard::Open,
        &[Method::node(Operation::Read, NodeAction::SealStatus)],
    ),
    route(
        "share-set",
        "Shows commitments to the unseal shares, with which a holder can check a share without sending it.",
        &[],
        Guard::Open,
        &[Method::node(Operation::Read, NodeAction::ShareSet)],
    ),
    route(
        "unseal",
        "Submits a share to unseal the cluster.",
        &[
            Field::new("key", FieldKind::Text, "A share in hexadecimal or base64."),
            Field::new(
                "reset",
                FieldKind::Boolean,
                "Discard the shares submitted from this address, or all if `key` is a valid share. That of a named holder is discarded only if it is `key`.",
            )
            .public(),
            Field::new("nodes", FieldKind::IntegerList, "IDs of the only nodes that this share may unseal; all by default.").public(),
            Field::refused("migrate", FieldKind::Boolean, "false", "Add and remove auto-unseal seals at `sys/auto-unseal`.").public(),
        ],
        Guard::Open,
        &[Method::node(
            Operation::Write,
            NodeAction::Ceremony(CeremonyAction::Unseal),
        )],
    ),
    route(
        "seal",
        "Seals all nodes of the cluster. They stay sealed after a restart.",
        &[],
        Guard::Sudo,
        &[Method::node(Operation::Write, NodeAction::Seal)],
    ),
    route(
        "health",
        "Reports the health of this node in the HTTP status code.",
        &[
            Field::new(
                "standbyok",
                FieldKind::Boolean,
                "On a follower, return the status code of the active node.",
            )
            .public(),
            Field::new(
                "perfstandbyok",
                FieldKind::Boolean,
                "On a follower, return the status code of the active node.",
            )
            .public(),
            Field::new(
                "fullmember",
                FieldKind::Boolean,
                "On a follower, return `haunhealthycode` unless it has its vote, is up to date and reaches the other voters.",
            )
            .public(),
            Field::new(
                "activecode",
                FieldKind::Integer,
                "Status code of an active node.",
            )
            .public(),
            Field::new(
                "standbycode",
                FieldKind::Integer,
                "Status code of a follower.",
            )
            .public(),
            Field::inert("performancestandbycode", FieldKind::Integer, "473", "Every follower answers with `standbycode`."),
            Field::inert("drsecondarycode", FieldKind::Integer, "472", "There are no DR secondaries."),
            Field::new(
                "haunhealthycode",
                FieldKind::Integer,
                "Status code if there is no leader.",
            )
            .public(),
            Field::inert("removedcode", FieldKind::Integer, "530", "A removed node answers with `sealedcode` or `haunhealthycode`."),
            Field::new(
                "sealedcode",
                FieldKind::Integer,
                "Status code of a sealed node.",
            )
            .public(),
            Field::new(
                "uninitcode",
                FieldKind::Integer,
                "Status code if the cluster is not initialized.",
            )
            .public(),
        ],
        Guard::Open,
        &[Method::node(Operation::Read, NodeAction::Health)],
    ),
    route(
        "leader",
        "Shows the leader and the last index that this node applied.",
        &[],
        Guard::Open,
        &[Method::node(Operation::Read, NodeAction::Leader)],
    ),
    route(
        "ha-status",
        "Shows all members of the cluster.",
        &[],
        Guard::Token,
        &[Method::node(Operation::Read, NodeAction::HaStatus)],
    ),
    route(
        "step-down",
        "Transfers leadership to another node.",
        &[Field::new(
            "node_id",
            FieldKind::Integer,
            "The new leader; by default the node with the most complete log.",
        )
        .public()],
        Guard::Sudo,
        &[Method::node(Operation::Write, NodeAction::StepDown)],
    ),
    route(
        "recover",
        "Forms a new cluster from the surviving nodes after a permanent loss of quorum.",
        &[
            Field::new(
                "plan",
                FieldKind::Text,
                "The recovery plan to approve, as previously returned.",
            )
            .public(),
            Field::new(
                "key",
                FieldKind::Text,
                "The share of a key holder who approves the plan. It is not stored.",
            ),
            Field::new("node_id", FieldKind::Integer, "The node that has the plan, if it may be another one.").public(),
        ],
        Guard::Open,
        &[
            Method::node(Operation::Read, NodeAction::RecoveryPlan),
            Method::node(Operation::Write, NodeAction::Recover),
        ],
    ),
    route(
        "metrics",
        "Returns the metrics of this node in the Prometheus format, or in Vault's JSON format for `Accept: application/json`.",
        &[Field::refused("format", FieldKind::Text, "\"prometheus\"", "The only format is `prometheus`.").public()],
        Guard::Token,
        &[Method::node(Operation::Read, NodeAction::Metrics)],
    ),
    route(
        "internal/specs/openapi",
        "Returns the OpenAPI 3 document of this API.",
        &[
            Field::inert("context", FieldKind::Text, "\"\"", "Operation IDs are unique without it."),
            Field::new(
                "generic_mount_paths",
                FieldKind::Boolean,
                "Use parameters for mount paths.",
            )
            .public(),
        ],
        Guard::AnyToken,
        &[
            Method::node(Operation::Read, NodeAction::OpenApi),
            Method::node(Operation::Write, NodeAction::OpenApi),
        ],
    ),
];
