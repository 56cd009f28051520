//! The input fields of KV v2.

use holdfast_contract::{Field, FieldKind};

pub(super) const PATH: Field = Field::new("path", FieldKind::Text, "Path of the secret.")
    .public()
    .in_path();

pub(super) const VERSION: Field = Field::new(
    "version",
    FieldKind::Integer,
    "The version to read; the latest if missing or zero.",
)
.public();

pub(super) const OPTIONS: Field = Field::new(
    "options",
    FieldKind::Object,
    "Options of the write. With \"cas\", the write succeeds only if this is the latest version; 0 if the secret must not exist.",
)
.public();

pub(super) const DATA: Field = Field::new(
    "data",
    FieldKind::Object,
    "The secret. For PATCH, a merge patch (RFC 7396) for the latest version.",
);

pub(super) const VERSIONS: Field =
    Field::new("versions", FieldKind::IntegerList, "The version numbers.").public();

pub(super) const MAX_VERSIONS: Field = Field::new(
    "max_versions",
    FieldKind::Integer,
    "Number of versions to keep of each secret. The greater one of the mount's and the secret's setting applies; 10 if both are zero.",
)
.public();

pub(super) const CAS_REQUIRED: Field = Field::new(
    "cas_required",
    FieldKind::Boolean,
    "Whether writes require the option \"cas\". Applies if it is true for the mount or the secret.",
)
.public();

pub(super) const DELETE_VERSION_AFTER: Field = Field::new(
    "delete_version_after",
    FieldKind::Duration,
    "Time after which a version is deleted; zero for no limit. The shorter one of the mount's and the secret's setting applies.",
)
.public();

pub(super) const MOUNT_DELETE_VERSION_AFTER: Field = Field::new(
    "delete_version_after",
    FieldKind::Text,
    "Time after which a version is deleted. If zero, the settings of the secrets apply; if negative, versions are never deleted automatically.",
)
.public();

pub(super) const CUSTOM_METADATA: Field = Field::new(
    "custom_metadata",
    FieldKind::Object,
    "Key-value pairs that describe the secret: at most 64, keys up to 128 bytes, values up to 512 bytes. For PATCH, null removes a pair.",
);

pub(super) const METADATA_CAS: Field = Field::new(
    "metadata_cas",
    FieldKind::Integer,
    "Change the metadata only if this is its current version; 0 before the first change.",
)
.public();

pub(super) const METADATA_CAS_REQUIRED: Field = Field::new(
    "metadata_cas_required",
    FieldKind::Boolean,
    "Whether metadata changes require \"metadata_cas\".",
)
.public();

pub(super) const DELETE_COPIES: Field = Field::new(
    "delete_copies",
    FieldKind::Boolean,
    "For DELETE: also delete the copies in other systems. See `sys/sync`.",
)
.public()
.in_query();

pub(super) const EXCLUDE_DELETED: Field = Field::new(
    "exclude_deleted",
    FieldKind::Boolean,
    "For lists: leave out secrets whose current version is deleted.",
)
.public();

pub(super) const DEPTH: Field = Field::new(
    "depth",
    FieldKind::Integer,
    "Maximum depth to show; unlimited if missing or zero.",
)
.public();
