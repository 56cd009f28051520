//! Tests that run `holdfast-chaos` against real servers.

mod agent;
mod azurite;
mod broken_server;
mod gameday;
mod plugin;
