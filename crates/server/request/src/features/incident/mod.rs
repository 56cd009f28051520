//! `sys/incident/`: what a leaked credential could reach, and what is left to do about it.
//!
//! A client asks what a token, an entity or the secret at a path could reach, opens an incident
//! with this plan, and revokes the credential on the usual routes. The plan is stored, because it
//! cannot be found again after that. So anyone can continue the work.

mod credential;
mod open_incidents;
mod reach;
mod report;
mod theft;
mod theft_list;
mod theft_walk;

use holdfast_contract::mount_walk::CHILD_NAMESPACES;
use holdfast_contract::{Field, FieldKind, Guard, Route, SysMethod};

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "incident/reach",
        "Shows the tokens and leases of a credential, and the secrets it can read that can be rotated automatically.",
        &[ACCESSOR, TOKEN, ENTITY, PATH],
        &[SysMethod::query(reach::reach)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "incident/stored",
        "Lists the secrets that a credential can read and that must be rotated manually.",
        &[ACCESSOR, TOKEN, ENTITY, AFTER, SINCE],
        &[SysMethod::query(reach::stored)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "incident/open",
        "Lists the open incidents.",
        &[CHILD_NAMESPACES],
        &[SysMethod::list(open_incidents::list)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "incident/open/{id*}",
        "Shows the remediation status of a leaked credential, adds a plan, or closes the incident.",
        &[ID, TOKEN, SECRETS, LEASES, BY_HAND, COMPLETE, CONTAINED],
        &[
            SysMethod::read(open_incidents::read),
            SysMethod::write(open_incidents::write),
            SysMethod::delete(open_incidents::close),
        ],
    )
    .guard(Guard::Sudo),
    Route::new(
        "incident/theft",
        "Tracks the recovery from a theft of the whole state, in all namespaces. A write begins a stage, a read lists what is still stolen, and a deletion ends the tracking.",
        &[theft::STAGE, theft::KIND],
        &[SysMethod::read(theft_list::read), SysMethod::write(theft::begin_stage), SysMethod::delete(theft::close)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "incident/report-key",
        "Shows the public key that verifies incident reports.",
        &[],
        &[SysMethod::read(report::key)],
    ),
    Route::new(
        "incident/sign",
        "Signs the hash of an incident report.",
        &[
            Field::new("digest", FieldKind::Text, "SHA-256 hash of the report, hexadecimal.")
                .public()
                .required(),
        ],
        &[SysMethod::query(report::sign)],
    )
    .guard(Guard::Sudo),
];

const ACCESSOR: Field = Field::new("accessor", FieldKind::Text, "The accessor of a leaked token.");
const TOKEN: Field = Field::new("token", FieldKind::Text, "The leaked token.");
const ENTITY: Field =
    Field::new("entity", FieldKind::Text, "The ID of the entity whose credentials leaked.")
        .public();
const PATH: Field = Field::new("path", FieldKind::Text, "The path of a leaked secret.").public();
const AFTER: Field = Field::new(
    "after",
    FieldKind::Text,
    "Pagination cursor: the mount in `next` of the previous response.",
)
.public();
const SINCE: Field = Field::new(
    "since",
    FieldKind::Integer,
    "Omit secrets without a recorded read since this time, in seconds since the Unix epoch.",
)
.public();
const ID: Field = Field::new(
    "id",
    FieldKind::Text,
    "The token accessor, the entity ID or the path of the secret.",
)
.in_path();
const SECRETS: Field =
    Field::new("secrets", FieldKind::StatementList, "The secrets to rotate automatically.")
        .public();
const LEASES: Field =
    Field::new("leases", FieldKind::StatementList, "The leases to revoke.").public();
const BY_HAND: Field =
    Field::new("by_hand", FieldKind::StatementList, "The secrets to rotate manually.").public();
const COMPLETE: Field = Field::new(
    "complete",
    FieldKind::Boolean,
    "False if the lists lack something that the credential could reach.",
)
.public();
const CONTAINED: Field = Field::new(
    "contained",
    FieldKind::Boolean,
    "Marks the credential as revoked. Only later rotations count as remediation.",
)
.public();
