//! The checks of a production cluster. They do no I/O: `holdfast operator check` and the web UI collect the [`Facts`].

mod facts;
pub mod health;
pub mod majority;
mod rehearsals;
mod report;
mod rules;
mod rules_of_nodes;
mod rules_of_settings;

pub use facts::{Facts, Node, Part};
pub use report::{Finding, Report, Weight};
