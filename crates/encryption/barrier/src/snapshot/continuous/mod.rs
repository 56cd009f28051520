//! Continuous backup: an archive of the effects of transactions, from which any point can be restored.
//!
//! A *segment* has the encrypted puts and deletes of a range of the log. Segments without a gap and under the same keys form
//! a *chain*. An *anchor* ties a scheduled snapshot to a chain, as a *base*. A chain outlives its bases, so archiving does
//! not wait while the next one is uploaded.
//!
//! ```text
//! log ─collector─► segments ─catalog─► plan ─► bundle ─fold─► snapshot ─► any restore
//! ```

mod bundle;
mod catalog;
mod chain;
mod collector;
mod fold;
mod name;
mod segment;
mod sort;
#[cfg(test)]
mod tests;

pub use bundle::{BundleStart, BundleWriter, is_bundle};
pub use catalog::{ArchiveCatalog, RestorableSpan, RestorePlan, RestorePoint, UnrestorablePoint};
pub use chain::BrokenChain;
pub use collector::{ArchiveChain, LogProgress, NewSegment, SegmentCollector};
pub use fold::fold_bundle;
pub use name::{SegmentName, Timeline, is_time_text, time_slices, time_text};
#[cfg(any(test, feature = "testing"))]
pub use segment::forge_segment;
pub use segment::{SEGMENT_BYTES_MAX, Segment, SegmentFault};

pub(crate) use chain::forged_segment;
