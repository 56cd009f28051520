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

#![cfg_attr(windows, allow(dead_code, reason = "the CLI only verifies"))]

#[cfg(unix)]
mod auth;
mod chain;
mod checkpoints;
#[cfg(unix)]
mod clock_steps;
#[cfg(unix)]
mod device;
#[cfg(unix)]
mod devices;
#[cfg(unix)]
mod directories;
mod hasher;
#[cfg(unix)]
mod lines;
#[cfg(unix)]
mod log;
mod members;
#[cfg(unix)]
mod record;
mod report;
#[cfg(unix)]
mod routes;
#[cfg(unix)]
mod search;
#[cfg(unix)]
mod send;
#[cfg(unix)]
mod settings;
#[cfg(unix)]
mod spool;
#[cfg(unix)]
mod stream;
mod syslog;
#[cfg(feature = "testing")]
pub mod testing;
mod transcripts;
mod verify;

#[cfg(unix)]
pub use auth::{PolicyResult, TokenDetails};
pub use chain::Checkpoint;
pub use checkpoints::{newest, store_checkpoint};
#[cfg(unix)]
pub use device::{Device, DeviceState};
#[cfg(unix)]
pub use devices::{ActiveDevices, Devices, Unrecorded, write};
pub use hasher::Hasher;
#[cfg(unix)]
pub use record::{Mount, Record, Subject};
pub use report::{ReportSignature, report_digest, report_key, sign_report};
#[cfg(unix)]
pub use routes::ROUTES;
#[cfg(unix)]
pub use search::{Event, FOUND_MAX, Found, Query, SearchError};
#[cfg(unix)]
pub use settings::{Entry, Settings};
pub use transcripts::{SignedTranscripts, TranscriptsError};
pub use verify::{Problem, Verifier};
