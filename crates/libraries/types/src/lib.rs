//! Identifiers, canonical paths, durations, timestamps, limits, the record header, and seeded numbers for tests.
//!
//! These types are used both with and without access to keys. They only parse and print. A value proves that its text
//! was valid.

mod canon_path;
mod cidr;
mod date;
mod duration;
mod ids;
pub mod limits;
mod record;
mod split_mix;
mod timestamp;

pub use canon_path::{CanonPath, PathError};
pub use cidr::normal_cidr;
pub use date::Date;
pub use duration::{DurationError, format_go_duration, parse_duration};
pub use ids::{
    ClusterId, IdError, MountId, NamespaceId, NodeId, StoreId, TxnId, hyphenated, uuid_v4,
};
pub use record::{
    Class, RECORD_HEADER_LEN, RECORD_OVERHEAD, RecordHeader, RecordHeaderError, Suite, TxnHash,
};
pub use split_mix::SplitMix64;
pub use timestamp::{rfc3339, rfc3339_sortable};
