//! Audit records, the devices that store them, and their verification.
//!
//! Each device appends its records to a file on every node and syncs it. Network devices then send them from there. A
//! file device can instead write to a standard stream of the node, or discard its records. The
//! lines of a file form a hash chain with signed checkpoints, so that [`Verifier`] finds changes.
//!
//! # Caller contract
//! 1. Load the [`Settings`] in the transaction of each request and pass them to [`Devices::follow`].
//! 2. Write a record of the request before any effect, and one of the response before the answer ([`write()`]).
//! 3. Store the checkpoints from [`Devices::take_checkpoints`] in the cluster.

mod chain;
mod checkpoints;
mod device;
mod devices;
mod directories;
mod hasher;
mod lines;
mod log;
mod members;
mod record;
mod report;
mod routes;
mod search;
mod send;
mod settings;
mod spool;
mod stream;
mod syslog;
#[cfg(feature = "testing")]
pub mod testing;
mod transcripts;
mod verify;

pub use chain::Checkpoint;
pub use checkpoints::{newest, store_checkpoint};
pub use device::{Device, DeviceState};
pub use devices::{Devices, Unrecorded, write};
pub use hasher::Hasher;
pub use record::{Mount, Record, Subject};
pub use report::{ReportSignature, report_digest, report_key, sign_report};
pub use routes::ROUTES;
pub use search::{Event, FOUND_MAX, Found, Query, SearchError};
pub use settings::{Entry, Settings};
pub use transcripts::{SignedTranscripts, TranscriptsError};
pub use verify::{Problem, Verifier};
