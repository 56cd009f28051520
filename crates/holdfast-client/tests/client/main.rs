//! The client with mock servers on real sockets.
#![expect(clippy::unwrap_used, reason = "a test that cannot set up its servers should stop there")]

mod failover;
mod logins;
mod mock;
mod retries;
mod values;
