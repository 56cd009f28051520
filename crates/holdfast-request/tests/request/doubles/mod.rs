//! Test doubles of other systems.

pub(crate) mod external;
pub(crate) mod google;
pub(crate) mod https;
pub(crate) mod secret_stores;
