//! Starts clusters of real server processes on this machine, for tests of the whole system, benchmarks and chaos runs.
//!
//! It runs the `holdfast` binary with generated configuration files and sends HTTP requests. It does not use the server's
//! internal crates. The tests of the whole system are in `tests/`.

mod azurite;
mod backup;
mod browser;
mod clients;
mod cluster;
mod command_line;
mod files;
mod forming;
mod http;
mod kubernetes;
mod node;
mod plugins;
mod pods;
mod process;
mod seaweed;
mod setup;
mod wait;

pub use azurite::Azurite;
pub use backup::{AcknowledgedWrites, NumberedWriters};
pub use browser::{Browser, CHROMEDRIVER};
pub use clients::must_succeed;
pub use cluster::{Cluster, Keys, Member, Settings};
pub use command_line::{printed, run_with_input, start_with_input};
pub use files::{files_below, files_containing};
pub use forming::{FormingMachine, FormingSite};
pub use holdfast_ports::{free_address, free_port};
pub use holdfast_skip::{are_installed, client_program, unsupported};
pub use http::{Http, Response};
pub use kubernetes::Kubernetes;
pub use node::{Node, binary, shim_library};
pub use plugins::{KV_PLUGIN, plugin_checksum};
pub use pods::PodBed;
pub use process::Process;
pub use seaweed::Seaweed;
pub use wait::{eventually, try_until, until};
