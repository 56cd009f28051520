//! A small parser for the part of HCL that policies and agent configurations use, and for JSON.
//!
//! Only literals are supported: no expressions or functions. Nesting is limited to 16 levels. Objects keep the order of
//! their keys and repeated keys. JSON objects are parsed as HCL objects with `:` and commas. Errors never contain the
//! text.

mod parser;

pub use parser::{Member, Node, SyntaxError, read, read_config};
