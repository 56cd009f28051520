//! Tests that cover several engines.

mod cloud_settings;
mod evaluators;
mod fields;
mod managed_keys;
