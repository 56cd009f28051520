//! The listener on real sockets, with a scripted pipeline and with the real one.
#![expect(clippy::unwrap_used, reason = "a test that cannot set up its servers should stop there")]

mod bounds;
mod denial;
mod grpc;
mod proxies;
mod scripted;
mod tls;
mod vault_api;
