//! The input fields of KV v2.

use crate::support::fields::{duration, flag, in_path, number, public, text};
use holdfast_contract::{Field, FieldKind};

pub(super) const PATH: Field = in_path("path", "Path of the secret.");

pub(super) const VERSION: Field =
    number("version", "The version to read; the latest if missing, empty, zero or negative.")
        .zero_is("");

pub(super) const OPTIONS: Field = public(
    "options",
    FieldKind::Object,
    "Options of the write. With \"cas\", the write succeeds only if this is the latest version; 0 if the secret must not exist.",
);

pub(super) const DATA: Field = Field::new(
    "data",
    FieldKind::Object,
    "The secret. For PATCH, a merge patch (RFC 7396) for the latest version.",
);

pub(super) const VERSIONS: Field =
    public("versions", FieldKind::IntegerList, "The version numbers.");

pub(super) const MAX_VERSIONS: Field = number(
    "max_versions",
    "Number of versions to keep of each secret. The greater one of the mount's and the secret's setting applies; 10 if both are zero.",
)
.zero_is("");

pub(super) const CAS_REQUIRED: Field = flag(
    "cas_required",
    "Whether writes require the option \"cas\". Applies if it is true for the mount or the secret.",
);

pub(super) const DELETE_VERSION_AFTER: Field = duration(
    "delete_version_after",
    "Time after which a version is deleted; zero for no limit. The shorter one of the mount's and the secret's setting applies.",
);

pub(super) const MOUNT_DELETE_VERSION_AFTER: Field = text(
    "delete_version_after",
    "Time after which a version is deleted. If zero, the settings of the secrets apply; if negative, versions are never deleted automatically.",
);

pub(super) const CUSTOM_METADATA: Field = Field::new(
    "custom_metadata",
    FieldKind::Object,
    "Key-value pairs that describe the secret: at most 64, keys up to 128 bytes, values up to 512 bytes. For PATCH, null removes a pair.",
);

pub(super) const METADATA_CAS: Field = number(
    "metadata_cas",
    "Change the metadata only if this is its current version; 0 before the first change.",
);

pub(super) const METADATA_CAS_REQUIRED: Field =
    flag("metadata_cas_required", "Whether metadata changes require \"metadata_cas\".");

pub(super) const DELETE_COPIES: Field =
    flag("delete_copies", "For DELETE: also delete the synced copies. See `sys/sync`.").in_query();

pub(super) const EXCLUDE_DELETED: Field =
    flag("exclude_deleted", "For lists: leave out secrets whose current version is deleted.");

pub(super) const DEPTH: Field =
    number("depth", "Maximum depth to show; unlimited if missing, zero or negative.");

pub(super) const INCLUDE_SUBKEYS: Field = flag(
    "include_subkeys",
    "For lists: add `key_info` with the top-level keys of each secret, or null if the caller may not read its `subkeys`.",
);

pub(super) const SUBKEY_FILTER: Field = text(
    "subkey_filter",
    "With `include_subkeys`: only keys that contain this text, in any case. Secrets without one get no `key_info`.",
)
.in_query();
