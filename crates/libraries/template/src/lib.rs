//! Go's `text/template` language, for the agent's files and for the names that the server generates.
//!
//! A template gives the bytes that Go gives, or fails with its line. Values therefore keep Go's
//! types, which decide what compares equal and how `printf` prints. The crate has no clock, no
//! randomness and no I/O: the caller supplies all functions except Go's built-in ones, and a
//! [`Budget`] that bounds the evaluation. Errors never contain a value.
//!
//! `holdfast-agent` compares the engine with outputs that were recorded from Vault Agent.

mod budget;
mod builtins;
mod call;
mod error;
mod execute;
mod float;
mod layout;
mod print;
mod quote;
mod syntax;
mod value;

pub use budget::{Budget, Limits};
pub use call::{Call, Functions};
pub use error::{Error, Fault, Outcome};
pub use execute::{Insert, Settings};
pub use float::shortest_float;
pub use layout::format_time;
pub use print::Printer;
pub use quote::{quote, runes};
pub use syntax::{Syntax, Template};
pub use value::{List, ListKind, Map, MapKind, Struct, Text, Value};
