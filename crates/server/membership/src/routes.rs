//! `sys/cluster` and `sys/storage/raft`: the members of the cluster, and how new ones join.

use crate::{invitations, members, raft_status};
use holdfast_contract::fields::public;
use holdfast_contract::{
    Call, Field, FieldKind, Guard, MembersAction, Method, NodeAction, Operation, Refusal, Reply,
    Route, SysContext, SysMethod,
};
use serde_json::json;

const fn action(operation: Operation, action: MembersAction) -> Method {
    Method::node(operation, NodeAction::Members(action))
}

const SERVER: [Field; 1] = [public("server_id", FieldKind::Text, "Node ID.").required()];

/// Routes that are answered by the node itself.
pub static NODE_ROUTES: &[Route] = &[
    Route::new(
        "cluster/join",
        "Issues a node ID and a certificate in exchange for an invitation. Once the node runs, the same request with `node_id` adds it to the cluster.",
        &[
            Field::new("token", FieldKind::Text, "The invitation token from `sys/cluster/invite`."),
            public(
                "certificate_request",
                FieldKind::Text,
                "CSR in PEM. Only its public key is used.",
            ),
            public(
                "peer_address",
                FieldKind::Text,
                "Peer address of the node, as HOST:PORT.",
            ),
            public("api_address", FieldKind::Text, "API address of the node, as `https://HOST:PORT`."),
            public(
                "node_id",
                FieldKind::Integer,
                "ID of the running node. It then becomes a member and gets a certificate for its address.",
            ),
            public("region", FieldKind::Text, "Region of the node."),
            public("zone", FieldKind::Text, "Zone of the node within the region."),
        ],
        &[action(Operation::Write, MembersAction::Join)],
    )
    .guard(Guard::Open),
    Route::new(
        "cluster/bootstrap",
        "Shows what a node of a bootstrap folder waits for, and the CA that the bootstrap key has signed. A listed node writes its proof that it is empty, and later gets its invitation.",
        &[
            public("address", FieldKind::Text, "Address of the listed node."),
            public("certificate_request", FieldKind::Text, "CSR in PEM, for the key with which the node joins."),
            Field::new("proof", FieldKind::Text, "Signature of the bootstrap key."),
        ],
        &[
            action(Operation::Read, MembersAction::FormingStatus),
            action(Operation::Write, MembersAction::Founder),
        ],
    )
    .guard(Guard::Open),
    Route::new(
        "cluster/invite/{address}",
        "Creates an invitation for the machine at one address. It replaces the member at that address, which must be silent.",
        &[
            public("address", FieldKind::Text, "API address of the machine, as HOST:PORT.").in_path(),
            public("standby", FieldKind::Boolean, "Join as a permanent non-voter. A replacement has the role of its predecessor."),
        ],
        &[action(Operation::Write, MembersAction::InviteAddress)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "rotate/ca",
        "Shows the phase of the rotation of the cluster CA, and the members that it waits for.",
        &[],
        &[action(Operation::Read, MembersAction::RotateCa)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "rotate/ca",
        "Takes a step in the rotation of the cluster CA. Each can be repeated. After a switch, `rollback` takes two calls.",
        &[
            public("step", FieldKind::Text, "`prepare`, `switch`, `finish` or `rollback`.").required(),
            public("clients_updated", FieldKind::Boolean, "All clients trust the new CA. It allows `switch` without a cross-certificate, and makes `finish` discard all cross-certificates."),
        ],
        &[action(Operation::Write, MembersAction::RotateCa)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "cluster/nodes",
        "Lists the API addresses of the nodes, for client failover.",
        &[],
        &[Method::node(Operation::Read, NodeAction::Nodes)],
    )
    .guard(Guard::AnyToken),
    Route::new(
        "storage/raft/configuration",
        "Shows the Raft configuration: the voters and non-voters.",
        &[],
        &[action(Operation::Read, MembersAction::Configuration)],
    ),
    Route::new(
        "storage/raft/autopilot/state",
        "Shows the autopilot state: the health of each node.",
        &[],
        &[action(Operation::Read, MembersAction::State)],
    ),
    Route::new(
        "storage/raft/remove-peer",
        "Removes a node from the cluster permanently.",
        &SERVER,
        &[action(Operation::Write, MembersAction::Remove)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/promote",
        "Promotes a non-voter to a voter.",
        &SERVER,
        &[action(Operation::Write, MembersAction::Promote)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/demote",
        "Demotes a voter to a non-voter, which still replicates the log and serves reads.",
        &SERVER,
        &[action(Operation::Write, MembersAction::Demote)],
    )
    .guard(Guard::Sudo),
];

pub static ROUTES: &[Route] = &[
    Route::new(
        "cluster/authority",
        "Shows the certificate of the cluster CA, which signs the node certificates.",
        &[],
        &[SysMethod::read(show_authority)],
    )
    .guard(Guard::Open)
    .ignores_namespace(),
    Route::new(
        "cluster/invite",
        "Creates an invitation token with which one new node can join the cluster.",
        &[
            public(
                "ttl",
                FieldKind::Duration,
                "TTL of the invitation; 1 hour by default.",
            ),
            public(
                "standby",
                FieldKind::Boolean,
                "Join as a permanent non-voter, which replicates the log and serves reads. With `replaces`, the default is the role of that node.",
            ),
            public(
                "replaces",
                FieldKind::Integer,
                "ID of a node to remove once the new node has caught up.",
            ),
            public(
                "tls_names",
                FieldKind::TextList,
                "Further DNS names and IP addresses for the new node's certificate, such as a load balancer's.",
            ),
        ],
        &[SysMethod::write(invitations::create)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/autopilot/configuration",
        "Configures autopilot, which promotes new nodes and removes dead ones.",
        &[
            public(
                "cleanup_dead_servers",
                FieldKind::Boolean,
                "Remove dead nodes automatically.",
            ),
            public(
                "dead_server_last_contact_threshold",
                FieldKind::Duration,
                "Time without contact after which a node is dead; 24 hours by default.",
            ),
            public(
                "last_contact_threshold",
                FieldKind::Duration,
                "Time without contact with the leader after which a node is unhealthy.",
            ),
            public(
                "max_trailing_logs",
                FieldKind::Integer,
                "Maximum number of log entries by which a healthy node may trail the leader.",
            ),
            public(
                "min_quorum",
                FieldKind::Integer,
                "Minimum number of voters that autopilot keeps when it removes dead nodes; at least 3.",
            ),
            public(
                "server_stabilization_time",
                FieldKind::Duration,
                "How long a new node must be healthy before autopilot promotes it to a voter; 3 seconds by default.",
            ),
            Field::inert("disable_upgrade_migration", FieldKind::Boolean, "false", "Autopilot never replaces voters because of their version."),
        ],
        &[
            SysMethod::read(raft_status::read_settings),
            SysMethod::write(raft_status::write_settings),
        ],
    )
    .guard(Guard::Sudo),
];

fn show_authority(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let certificate = members::authority_certificate(ctx.txn)?;
    Ok(Reply::json(json!({ "certificate": certificate })))
}
