//! Tests of the engines through their routes, on an in-memory replica.

mod cubbyhole;
mod fixture;
mod kv_v1;
mod kv_v2;
mod kv_v2_metadata;
mod kv_v2_model;
