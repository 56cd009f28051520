//! Tests of the help of all commands, which only this crate can define.

mod flags;
mod reference;
mod tests;
