//! Reports of runs and sweeps as HTML, JSON and JUnit.
//!
//! Pure functions from a [`Run`] or a [`Sweep`] to text: no IO, no clock, and the same input gives identical output.

pub mod figures;
mod junit;
mod page;
mod run;
mod sweep;
mod text;
mod timeline;

pub use junit::{junit, junit_sweep};
pub use page::{Card, GamedayPage, html, html_gameday, html_index};
pub use run::{Level, NodeInfo, ReadError, Run, Skipped, json, json_complete, read};
pub use sweep::{HarnessFailure, MutantRow, SkippedScenario, Summary, Sweep};
