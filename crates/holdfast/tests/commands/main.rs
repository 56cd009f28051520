//! Tests that run the `holdfast` program.

mod exit_codes;
mod terminal;
mod text_files;
mod vault_link;
