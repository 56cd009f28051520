//! `operator check` in the moment after a restore, which a double of the API prolongs.

use super::{has, holdfast};
use holdfast_doubles::https::serve;
use serde_json::json;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

#[tokio::test(flavor = "multi_thread")]
async fn check_waits_a_limited_time_for_revived_holders() {
    for (slow_reads, part, text) in
        [(2, "findings", "leaver"), (u32::MAX, "not_checked", "not yet examined")]
    {
        let reads = AtomicU32::new(0);
        let api = serve(move |_, request| {
            if !request.line.contains("sys/restore/status") {
                return (200, json!({}));
            }
            let is_done = reads.fetch_add(1, Relaxed) >= slow_reads;
            let status = json!({
                "repairing": !is_done, "revived_holders": is_done.then_some(["leaver"]),
                "lost_after": [], "differences": [], "paused_mounts": [], "deleted_mount_retention": 1,
            });
            (200, json!({ "data": status }))
        })
        .await;
        let ca = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&ca, &api.ca_pem).unwrap();
        let (_, said) = holdfast(&api.url, ca.path(), "token", "operator check --json");
        let report = serde_json::from_str(&said).expect(&said);
        assert!(has(&report, part, "recovery", text), "{said}");
    }
}
