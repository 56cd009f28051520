//! Tests that cover several auth methods.

mod fields;
mod read_back;
