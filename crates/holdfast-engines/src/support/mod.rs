//! Code that several engines use. No module here is an engine.

pub(crate) mod cloud;
pub(crate) mod fields;
pub(crate) mod identity_template;
pub(crate) mod import;
pub(crate) mod incomplete;
pub(crate) mod input;
pub(crate) mod listing;
pub(crate) mod managed;
pub(crate) mod named;
pub(crate) mod new_key;
pub(crate) mod object;
pub(crate) mod password;
pub(crate) mod place;
pub(crate) mod storage;
pub(crate) mod template;
