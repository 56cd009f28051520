//! Nodes and clients that use the identity which their cloud gives them.

mod aws;
mod azure;
mod google;
