//! Whether today's holders can open the newest backup.

use super::terminal::Terminal;
use holdfast_tests::{Cluster, eventually};
use serde_json::json;
use std::fs;

const SCHEDULES: &str = "sys/storage/raft/snapshot-auto";

#[tokio::test]
async fn damaged_or_replaced_backup_fails_the_check() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let operator = Terminal::new(cluster.dir(), &cluster.nodes[0].api, &cluster.keys.root_token);
    let read = async |path: String| root.data(&format!("{SCHEDULES}/{path}")).await;
    let mut older = Vec::new();
    // The large one is not read whole.
    for (name, secrets) in [("small", 0), ("large", 20)] {
        for at in 0..secrets {
            root.post(&format!("cubbyhole/{at}"), json!({ "a": "a".repeat(250_000) }))
                .await
                .expect(204);
        }
        operator.run(&format!("operator snapshot schedule set {name} --every 24h")).await;
        let url = async || {
            read(format!("status/{name}")).await["last_snapshot_url"]
                .as_str()
                .unwrap_or_default()
                .replace("file://node-1", "")
        };
        eventually("a snapshot", async || !url().await.is_empty()).await;
        let file = url().await;
        let intact = fs::read(&file).unwrap();
        assert_eq!(intact.len() > 4 << 20, secrets > 0);
        let mut changed = intact.clone();
        changed[if secrets == 0 { intact.len() / 2 } else { 0 }] ^= 1;
        for damaged in [&intact[..intact.len() - 1], &intact[..intact.len() / 2], &changed, &older]
        {
            fs::write(&file, damaged).unwrap();
            operator.fails("operator check", &format!("{name} cannot be read")).await;
        }
        fs::write(&file, &intact).unwrap();
        assert_eq!(read(format!("probe/{name}")).await["error"], "");
        older = intact;
    }
}
