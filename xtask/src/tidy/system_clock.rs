//! Keeps the clock of one node out of what outlives a request. The server takes such dates from `Txn::checked_date`.

use super::crates::in_crate;

/// The crates that run beside applications or on the operator's machine, where there is no cluster time.
const CLIENTS: &str = "agent check cli cloud gameday holdfast-client kubernetes migrate readiness report sim workload";
const CALLS: [&str; 10] = [
    "SystemTime::now",
    "UNIX_EPOCH.elapsed",
    "now_utc(",
    "UnixTime::now",
    "Timestamp::now",
    "Utc::now",
    ".wall_ms()",
    ".wall_date()",
    // These two date certificates by the system clock.
    "ClusterAuthority::generate(",
    "ClusterAuthority::load(",
];
/// The files and folders that can read the clock, by the reason.
const READERS: [&str; 7] = [
    // They are the source of cluster time, or compare it with the clock.
    "consensus/src/clock.rs barrier/src/environment.rs barrier/src/barrier.rs barrier/src/snapshot/view.rs",
    // No cluster exists yet, or the node must work without one: for its own certificate, and in ceremonies.
    "holdfast/src/dev/files.rs node/src/node_dir.rs node/src/certificates.rs node/src/forming/ \
     transport/src/certs/authority.rs \
     membership/src/ca/authority.rs barrier/src/init.rs barrier/src/unseal/mod.rs barrier/src/recovery.rs \
     ceremonies/src/holders/",
    // A record of this node has this node's time; see docs/operations/clocks.md.
    "audit/src/device.rs request/src/pipeline/ request/src/features/audit_search.rs request/src/features/anomalies/mod.rs",
    // They show the state of this node, or limit a fault on it.
    "node/src/monitor.rs request/src/telemetry/ membership/src/status.rs membership/src/own_state.rs \
     membership/src/raft_status.rs request/src/gameday/faults.rs",
    // The time is in the signature of one request, or is compared with one response.
    "connectors/src/aws/json.rs connectors/src/aws/mod.rs connectors/src/http/retry.rs connectors/src/bucket/mod.rs",
    // They verify a certificate or a key.
    "transport/src/certs/identity/mod.rs recipients/src/openpgp.rs",
    // The web UI is a client.
    "ui/src/browser.rs",
];

/// Each file and folder of [`READERS`].
pub(super) fn readers() -> impl Iterator<Item = &'static str> {
    READERS.iter().flat_map(|group| group.split_whitespace())
}

/// What is wrong with a file.
pub(super) fn check(path: &str, text: &str) -> Option<String> {
    let file = in_crate(path)?;
    let name = file.split_once("/src/")?.0;
    let is_test = file.contains("/tests/") || file.ends_with("/tests.rs");
    if is_test
        || CLIENTS.split(' ').any(|client| client == name)
        || readers().any(|reader| file.starts_with(reader))
    {
        return None;
    }
    let code = text.split("\n#[cfg(test)]\nmod tests {").next()?;
    let call = CALLS.iter().find(|call| code.contains(*call))?;
    Some(format!(
        "`{call}` uses this node's clock, which can be wrong; use `Txn::checked_date`, or give a reason in {}",
        file!()
    ))
}
