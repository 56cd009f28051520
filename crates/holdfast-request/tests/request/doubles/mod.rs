//! Test doubles of other systems and of replicas.

pub(crate) mod external;
pub(crate) mod google;
pub(crate) mod https;
pub(crate) mod replicas;
pub(crate) mod secret_stores;
