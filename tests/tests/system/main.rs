//! Tests of whole clusters, in one program: linking one per file takes longer than running them.

mod agent;
mod api_shapes;
mod apply;
mod approvals;
mod audit;
mod auto_unseal;
mod behaviour;
mod ceremonies;
mod cert;
mod check;
mod crash_points;
mod curl;
#[expect(dead_code, reason = "other tests use more of it")]
#[expect(
    clippy::unwrap_used,
    reason = "helpers of tests fail the test that calls them"
)]
#[path = "../../../crates/holdfast-request/tests/request/database_servers.rs"]
mod database_servers;
mod dev;
mod device;
mod durability;
mod envoy;
mod everything;
mod format0;
mod formats;
mod go_client;
mod grpc;
mod guidance;
mod hsm;
mod hvac;
mod import;
mod incident;
mod kubernetes;
mod lifecycle;
mod members;
mod monitoring;
mod oidc;
mod pipelines;
mod proxy;
mod recipients;
mod recover;
mod refusals;
mod releases;
mod rolling_upgrade;
mod scan;
mod secrecy;
mod signals;
mod signing;
mod snapshots;
mod sync;
mod ui;
mod unusual;
mod upgrade;
mod users_text;
mod vaultrs;
mod watch;
