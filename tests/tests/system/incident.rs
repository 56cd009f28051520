//! The answer to a leaked token, with the client program: revoke it, and report what it did.

use holdfast_tests::{Cluster, Http, eventually};
use serde_json::{Value as Json, json};

fn revoke(cluster: &Cluster, accessor: &str) -> Json {
    let done = cluster.run(&["incident", "revoke", "--accessor", accessor, "--yes", "--json"]);
    assert!(done.status.success(), "{done:?}");
    serde_json::from_slice(&done.stdout).expect("a JSON object")
}

/// A token that may read everything.
async fn leaked_token(root: &Http) -> (String, String) {
    root.write_policy("all", "path \"*\" { policy = \"read\" }").await;
    let request = json!({ "policies": ["all"] });
    let made = root.post("auth/token/create", request).await.expect(200);
    let text = |name: &str| made.body["auth"][name].as_str().expect("a text").to_owned();
    (text("client_token"), text("accessor"))
}

#[tokio::test]
async fn leaked_token_is_revoked_and_its_requests_reported() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    root.enable_audit("audit.log").await;
    let secret = json!({ "data": { "password": "canary" } });
    root.post("secret/data/app", secret.clone()).await.expect(200);
    let (token, accessor) = leaked_token(&root).await;
    let thief = cluster.http(1).with_token(&token);
    thief.get("secret/data/app").await.expect(200);

    let done = revoke(&cluster, &accessor);
    assert_eq!(done["tokens"], json!(1));
    assert_eq!(done["by_hand"], json!(["secret/data/app"]));
    thief.get("secret/data/app").await.expect(403);
    root.post("secret/data/app", secret).await.expect(200);
    assert_eq!(revoke(&cluster, &accessor)["by_hand"], done["by_hand"]);
    root.put_secret("app", json!({ "password": "new" })).await;
    assert_eq!(revoke(&cluster, &accessor)["by_hand"], json!([]));

    eventually("a checkpoint", || async {
        let known = root.get("sys/audit-checkpoints").await.expect(200).body;
        known["data"]["checkpoints"].as_array().map(Vec::len) == Some(1)
    })
    .await;
    let log = cluster.nodes[0].data.join("audit/audit.log");
    let log = log.to_str().expect("a path");
    let report = cluster.run(&["incident", "report", "--accessor", &accessor, log]);
    assert!(report.status.success(), "{report:?}");
    let text = String::from_utf8(report.stdout).expect("a text");
    let read = |line: &&str| line.contains("secret/data/app  127.0.0.1  ok");
    assert_eq!(text.lines().filter(read).count(), 1, "{text}");
    assert!(text.contains("permission denied") && !text.contains("canary"));

    root.post("sys/namespaces/team", json!({})).await;
    let entity = json!({ "name": "ci" });
    root.post("team/identity/entity", entity).await.expect(200);
    let args = ["incident", "report", "--namespace", "team", "--entity", "ci", log];
    let report = cluster.run(&args);
    assert!(report.status.success(), "{report:?}");

    let key = cluster.run(&["incident", "key"]).stdout;
    let key = String::from_utf8(key).expect("a text");
    let path = cluster.dir().join("report.txt");
    let file = path.to_str().expect("a path");
    let verify = |text: &str| {
        std::fs::write(&path, text).expect("a file");
        let done = cluster.run(&["incident", "verify", file, "--key", key.trim()]);
        done.status.success()
    };
    assert!(verify(&text));
    assert!(!verify(&text.replacen("127.0.0.1", "127.0.0.2", 1)));
}

#[tokio::test]
async fn incident_with_an_incomplete_plan_stays_open() {
    let mut cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    root.put_secret("app", json!({ "k": 1 })).await;
    let (_, filtered) = leaked_token(&root).await;
    for (since, code) in [("2999-01-01T00:00:00Z", 1), ("1h", 0)] {
        let args = ["incident", "revoke", "--accessor", &filtered, "--yes", "--since", since];
        let done = cluster.run(&args);
        assert_eq!(done.status.code(), Some(code), "{done:?}");
    }
    root.get(&format!("sys/incident/open/{filtered}")).await.expect(200);

    let (token, accessor) = leaked_token(&root).await;
    let policy = "path \"*\" { policy = \"sudo\" } path \"secret/*\" { policy = \"deny\" }";
    root.write_policy("responder", policy).await;
    let made = root.post("auth/token/create", json!({ "policies": ["responder"] })).await;
    cluster.keys.root_token = made.body["auth"]["client_token"].as_str().unwrap().to_owned();
    // The last run has only the stored plan.
    for (flag, code) in [("--dry-run", 0), ("--yes", 4), ("--yes", 4)] {
        let done = cluster.run(&["incident", "revoke", "--accessor", &accessor, "--json", flag]);
        assert_eq!(done.status.code(), Some(code), "{done:?}");
        let shown: Json = serde_json::from_slice(&done.stdout).unwrap();
        assert_eq!(shown["complete"], false, "{shown}");
    }
    root.with_token(&token).get("secret/data/app").await.expect(403);
    root.get(&format!("sys/incident/open/{accessor}")).await.expect(200);
}
