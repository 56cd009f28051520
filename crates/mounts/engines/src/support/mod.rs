//! Code that several engines use. No module here is an engine.

pub(crate) mod cloud;
pub mod fields;
pub(crate) mod identity_template;
pub(crate) mod import;
pub(crate) mod incomplete;
pub mod input;
pub(crate) mod managed_keys;
pub(crate) mod named_records;
pub mod new_key;
pub mod object;
pub(crate) mod password;
pub(crate) mod secret_path;
pub mod template;
