//! The health model, and the checks of a production cluster. `holdfast operator check` and the web UI only supply a
//! [`FactSource`].

mod facts;
pub mod health;
pub mod majority;
mod rehearsals;
mod report;
mod rules;
mod rules_of_nodes;
mod rules_of_quorum;
mod rules_of_settings;

pub use facts::{Fact, FactSource, Facts, Unknown, parse, read_members};
pub use report::{Finding, Report, Weight};
pub use rules::is_schedule_paused;
