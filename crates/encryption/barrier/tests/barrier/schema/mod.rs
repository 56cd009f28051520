//! Pins the layout of every stored type of every crate in `stored.txt`.
//!
//! `postcard` is positional, so a member that moves or changes its type makes old records decode
//! wrongly. `HOLDFAST_WRITE_GOLDEN=1` writes the file again, but only if old records still decode.

mod comparison;
mod source;
