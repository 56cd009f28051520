//! Tests that run `holdfast-chaos` against real servers.

mod broken_server;
mod gameday;
