//! KV v2: JSON objects with versions.
//!
//! # Records below the mount's name
//! ```text
//! config                      MountConfig    settings of the mount
//! meta/<component>/…            SecretRecord   metadata of a secret; LIST and SCAN only read the names
//! data/<whole path>/<version> JSON text      the value of a version
//! read/<whole path>           LastRead       when the secret was last read
//! rotation/<whole path>       KvRotation     how a value of the secret is changed regularly
//! object/<component>/…          JSON text      a secret from before an upgrade, see `v1_secrets`
//! ```
//! Invariants, checked by the model test:
//! - the value of a version exists if and only if the secret's record contains the version and it is not destroyed;
//! - every change of a value also writes the secret's record, so that concurrent changes conflict;
//! - version numbers increase until the secret's metadata is deleted.

pub mod authors;
mod browse;
mod check_and_set;
pub mod config;
mod custom_metadata;
pub mod data;
mod events;
mod fields;
mod import;
pub(crate) mod leaks;
mod merge_patch;
mod metadata;
pub mod names;
pub mod record;
pub mod response;
pub mod rotation;
mod subkeys;
pub mod v1_secrets;
mod versions;

pub use data::{latest, read_of};
pub use names::readable_version;

use fields::{
    CAS_REQUIRED, CUSTOM_METADATA, DATA, DELETE_COPIES, DELETE_VERSION_AFTER, DEPTH,
    EXCLUDE_DELETED, INCLUDE_SUBKEYS, MAX_VERSIONS, METADATA_CAS, METADATA_CAS_REQUIRED,
    MOUNT_DELETE_VERSION_AFTER, OPTIONS, PATH, SUBKEY_FILTER, VERSION, VERSIONS,
};
use holdfast_contract::listing::{AFTER, LIMIT};
use holdfast_contract::{Class, Job, JobFn, Kind, Method, RecordTopic, Route};
use std::time::Duration;

/// The KV v2 engine.
pub static KV_V2: Kind = Kind::new(
    "kv",
    Class::Secret,
    "Key-value secrets with versions, soft deletion and check-and-set.",
    &[ROUTES],
)
.held(&[leaks::held, leaks::held_unversioned, crate::rotation::held::<rotation::KvRotation>]).topics(&[("meta", RecordTopic::Secrets), (crate::kv_v1::OBJECTS, RecordTopic::Secrets), ("data", RecordTopic::Bookkeeping), (names::LAST_READ, RecordTopic::Bookkeeping), ("rotation-read", RecordTopic::Bookkeeping)])
.version("2")
.path_hint(
    "Invalid path for a versioned K/V secrets engine. Read and write secrets below data/, and list them below metadata/. The `kv` commands, such as `kv put`, add these segments.",
)
.stored(&browse::STORED)
.imports(&[import::IMPORTS])
.jobs(&[Job {
    name: ROTATE,
    every: Duration::from_secs(24 * 60 * 60),
    run: JobFn::Confined(crate::rotation::run_job::<rotation::KvRotation>),
}])
.rotations(crate::rotation::list::<rotation::KvRotation>)
.events(&events::EVENTS);

/// The name of the job.
const ROTATE: &str = "rotate";

static ROUTES: &[Route] = &[
    Route::new(
        "config",
        "Reads and changes the settings of the mount.",
        &[
            MAX_VERSIONS,
            CAS_REQUIRED,
            MOUNT_DELETE_VERSION_AFTER,
            METADATA_CAS_REQUIRED,
        ],
        &[Method::read(config::read), Method::write(config::write)],
    ).merges(),
    Route::new(
        "data/{path*}",
        "Reads a version of a secret, writes a new version, or deletes the latest version.",
        &[PATH, VERSION, OPTIONS, DATA, DELETE_COPIES],
        &[
            Method::read(data::read),
            Method::write(data::write),
            Method::patch(data::patch),
            Method::delete(data::delete),
        ],
    )
    .exists(names::exists),
    Route::new(
        "delete/{path*}",
        "Deletes versions of a secret. They can be restored with \"undelete\".",
        &[PATH, VERSIONS],
        &[Method::write(versions::delete)],
    ),
    Route::new(
        "undelete/{path*}",
        "Restores deleted versions of a secret.",
        &[PATH, VERSIONS],
        &[Method::write(versions::undelete)],
    ),
    Route::new(
        "destroy/{path*}",
        "Destroys versions of a secret permanently.",
        &[PATH, VERSIONS],
        &[Method::write(versions::destroy)],
    ),
    Route::new(
        "metadata/{path*}",
        "Reads and changes the metadata of a secret, deletes a secret with all versions, or lists secrets.",
        &[
            PATH,
            MAX_VERSIONS,
            CAS_REQUIRED,
            DELETE_VERSION_AFTER,
            CUSTOM_METADATA,
            METADATA_CAS,
            METADATA_CAS_REQUIRED,
            DELETE_COPIES,
            EXCLUDE_DELETED,
            INCLUDE_SUBKEYS,
            SUBKEY_FILTER,
            AFTER,
            LIMIT,
        ],
        &[
            Method::read(metadata::read),
            Method::write(metadata::write),
            Method::patch(metadata::patch),
            Method::delete(metadata::delete),
            Method::list(browse::list),
            Method::scan(browse::scan),
        ],
    ).merges()
    .exists(names::exists),
    Route::new(
        "detailed-metadata/{path*}",
        "Lists secrets with their metadata.",
        &[PATH, AFTER, LIMIT],
        &[
            Method::list(browse::list_detailed),
            Method::scan(browse::scan_detailed),
        ],
    ),
    Route::new(
        "subkeys/{path*}",
        "Shows the keys of a secret without its values.",
        &[PATH, VERSION, DEPTH],
        &[Method::read(subkeys::read)],
    ),
    Route::new(
        "rotation/{path*}",
        "Scheduled rotation of a value of a secret: a webhook receives the new value and applies it.",
        rotation::FIELDS,
        &[
            Method::read(rotation::read),
            Method::write(rotation::write),
            Method::delete(rotation::delete),
        ],
    )
    .exists(rotation::exists),
    Route::new(
        "rotate/{path*}",
        "Rotates the value of a secret now, through its webhook.",
        &[PATH],
        &[Method::write(rotation::rotate)],
    ),
];
