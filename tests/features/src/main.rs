//! This program does nothing; its manifest is what matters.
//!
//! Cargo enables the features that the selected packages ask for, so `cargo test -p CRATE` would compile a hundred
//! dependencies again with fewer features. `cargo xtask` therefore selects this package too, and asks for none of its
//! targets. Releases do not select it.

fn main() {}
