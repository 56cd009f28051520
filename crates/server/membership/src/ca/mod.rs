//! The cluster CA, which issues the certificates of the nodes.

pub mod authority;
pub mod cross_certificates;
pub mod follower;
pub mod rotation;
pub mod tls_names;
