//! Transit: encrypts, signs and authenticates data with keys that do not leave the server. Compatible with Vault:
//! ciphertexts, signatures, exported keys and backups of one can be used in the other.
//!
//! # Records below the mount's name
//! ```text
//! key/<name>                  key::Key        settings and version numbers of a key
//! version/<name>/<version>    key::Version    a version of a key
//! rotation/<time>-<name>      rotation::Due   next automatic rotation
//! settings                    Settings        settings of the mount
//! wrapping                    key::Version    RSA-4096 key for imports
//! ```
//! Invariants:
//! - using a key writes nothing, unless encryption creates it;
//! - every change of a version also writes the record in `key/`, so that concurrent changes conflict;
//! - clients never choose nonces (CVE-2023-4680).
//!
//! Nonces are random. Rotate a key for AES-GCM or ChaCha20-Poly1305 before it has encrypted 2³² values.

mod backup;
mod batch;
mod certificates;
mod cipher;
mod decimal;
mod encrypt;
mod export;
mod held_versions;
mod key;
mod key_import;
mod lost_versions;
mod manage;
mod managed_key;
mod migration;
mod rotation;
mod routes;
mod sign;
mod work;

pub(crate) use batch::base64;
pub(crate) use sign::hash_of;

use holdfast_contract::{Class, Kind, RecordTopic};

/// The transit engine.
pub(crate) static TRANSIT: Kind = Kind::new(
    "transit",
    Class::Secret,
    "Encryption as a service: encrypt, sign and HMAC with keys that stay on the server.",
    &[routes::ROUTES, crate::tools::ROUTES],
)
.held(&[held_versions::list])
.topics(&[
    ("version", RecordTopic::KeyVersions),
    ("rotation", RecordTopic::Bookkeeping),
    (lost_versions::FOLDER, RecordTopic::Bookkeeping),
])
.meanings(&[("key", lost_versions::disabled), ("version", lost_versions::replaced)])
.numbered("version", lost_versions::FOLDER)
.imports(&[migration::IMPORTS])
.jobs(rotation::JOBS)
.rotations(rotation::list);
