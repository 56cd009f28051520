//! Doubles of the HTTP APIs of other systems, for tests.

pub mod aws;
pub mod azure;
pub mod buckets;
pub mod certificates;
pub mod entra;
pub mod google;
pub mod https;
pub mod loopback;
pub mod microsoft;
pub mod prometheus;
pub mod secret_stores;
