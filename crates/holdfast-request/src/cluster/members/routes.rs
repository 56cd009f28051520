//! `sys/cluster` and `sys/storage/raft`: the members of the cluster, and how new ones join.

use crate::cluster::members;
use holdfast_contract::{
    Call, Context, Field, FieldKind, Guard, MembersAction, Method, NodeAction, Operation, Refusal,
    Reply, Route,
};
use serde_json::json;

const fn field(name: &'static str, kind: FieldKind, help: &'static str) -> Field {
    Field::new(name, kind, help).public()
}

const fn action(operation: Operation, action: MembersAction) -> Method {
    Method::node(operation, NodeAction::Members(action))
}

const SERVER: [Field; 1] = [field("server_id", FieldKind::Text, "Id of the node.").required()];

/// Routes that are answered by the node itself.
pub(crate) static NODE_ROUTES: &[Route] = &[
    Route::new(
        "cluster/join",
        "Gives a new machine its identity, for an invitation. When it runs, the same request with `node_id` makes it a member.",
        &[
            Field::new("token", FieldKind::Text, "The invitation."),
            field(
                "certificate_request",
                FieldKind::Text,
                "A request for a certificate, PEM. Only its key is used.",
            ),
            field(
                "peer_address",
                FieldKind::Text,
                "HOST:PORT for the other nodes.",
            ),
            field("api_address", FieldKind::Text, "https://HOST:PORT for clients."),
            field(
                "node_id",
                FieldKind::Integer,
                "Id with which the node runs. It then becomes a member and gets a certificate for its address.",
            ),
            field("region", FieldKind::Text, "Region of the node."),
            field("zone", FieldKind::Text, "Zone of the node within the region."),
        ],
        &[action(Operation::Write, MembersAction::Join)],
    )
    .guard(Guard::Open),
    Route::new(
        "cluster/nodes",
        "Lists the addresses of the nodes, for clients that try another one when theirs fails.",
        &[],
        &[Method::node(Operation::Read, NodeAction::Nodes)],
    )
    .guard(Guard::AnyToken),
    Route::new(
        "storage/raft/configuration",
        "Lists the members.",
        &[],
        &[action(Operation::Read, MembersAction::Configuration)],
    ),
    Route::new(
        "storage/raft/autopilot/state",
        "Shows the health of the members.",
        &[],
        &[action(Operation::Read, MembersAction::State)],
    ),
    Route::new(
        "storage/raft/remove-peer",
        "Removes a node for good.",
        &SERVER,
        &[action(Operation::Write, MembersAction::Remove)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/promote",
        "Gives a node a vote.",
        &SERVER,
        &[action(Operation::Write, MembersAction::Promote)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/demote",
        "Takes a node's vote. It still replicates and answers reads.",
        &SERVER,
        &[action(Operation::Write, MembersAction::Demote)],
    )
    .guard(Guard::Sudo),
];

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "cluster/authority",
        "Shows the certificate of the cluster's authority, which signs the certificates of its nodes.",
        &[],
        &[Method::read(show_authority)],
    )
    .guard(Guard::Open)
    .ignores_namespace(),
    Route::new(
        "cluster/invite",
        "Creates a token with which one new machine can join the cluster.",
        &[
            field(
                "ttl",
                FieldKind::Duration,
                "How long it is valid; 1 hour by default.",
            ),
            field(
                "standby",
                FieldKind::Boolean,
                "The node gets no vote: it replicates and answers reads.",
            ),
            field(
                "replaces",
                FieldKind::Integer,
                "Id of a node that is removed when the new one has caught up.",
            ),
        ],
        &[Method::write(members::invite)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/autopilot/configuration",
        "Settings for what the leader does with new and dead nodes.",
        &[
            field(
                "cleanup_dead_servers",
                FieldKind::Boolean,
                "Remove nodes that do not answer any more.",
            ),
            field(
                "dead_server_last_contact_threshold",
                FieldKind::Duration,
                "Time after which they are removed; 24 hours by default.",
            ),
            field(
                "last_contact_threshold",
                FieldKind::Duration,
                "Time without an answer after which a node is unhealthy.",
            ),
            field(
                "max_trailing_logs",
                FieldKind::Integer,
                "Log entries that a healthy node may lack.",
            ),
            field(
                "min_quorum",
                FieldKind::Integer,
                "Number of voters that automatic removals leave; at least 3.",
            ),
            field(
                "server_stabilization_time",
                FieldKind::Duration,
                "How long a new node must be healthy before it gets a vote; 3 seconds by default.",
            ),
            Field::inert("disable_upgrade_migration", FieldKind::Boolean, "false", "Autopilot never replaces voters because of their version."),
        ],
        &[
            Method::read(members::read_settings),
            Method::write(members::write_settings),
        ],
    )
    .guard(Guard::Sudo),
];

fn show_authority(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let certificate = members::authority_certificate(ctx.txn)?;
    Ok(Reply::json(json!({ "certificate": certificate })))
}
