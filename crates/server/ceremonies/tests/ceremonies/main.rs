//! Tests of ceremonies, key holders and the keyring, through the request pipeline.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod fixture;
mod generate_root_and_rekey;
mod key_holders;
mod keyring;
mod retired_keys;
