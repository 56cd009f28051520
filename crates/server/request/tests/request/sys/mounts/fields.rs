//! Mounts read back as they were written. Terraform replaces one that does not, which deletes its secrets.

use holdfast_fixture::{TestCluster, expect_ok, expect_text};
use serde_json::{Value as Json, json};

async fn enabled(cluster: &TestCluster, path: &str, body: Json) -> Json {
    assert_eq!(cluster.post(path, body).await.warnings, [""; 0]);
    cluster.other.data(&cluster.root, path).await.into()
}

#[tokio::test]
async fn inert_settings_survive_tune_and_remount() {
    let cluster = TestCluster::open().await;
    let config = json!({
        "force_no_cache": true, "delegated_auth_accessors": ["a"], "identity_token_key": "k",
        "trim_request_trailing_slashes": true, "passthrough_request_headers": ["X-A"],
    });
    for (table, prefix, kind) in [("mounts", "", "transit"), ("auth", "auth/", "approle")] {
        let body = json!({
            "type": kind, "local": true, "seal_wrap": true, "external_entropy_access": true, "config": config,
        });
        enabled(&cluster, &format!("sys/{table}/a"), body).await;
        // As Vault's Go client sends it.
        let tune = json!({ "options": null, "default_lease_ttl": "1h", "max_lease_ttl": "", "force_no_cache": false });
        enabled(&cluster, &format!("sys/{table}/a/tune"), tune).await;
        let moved = json!({ "from": format!("{prefix}a"), "to": format!("{prefix}b") });
        cluster.post("sys/remount", moved).await;
        let shown = &cluster.data(&format!("sys/{table}")).await["b/"];
        for flag in ["local", "seal_wrap", "external_entropy_access"] {
            assert_eq!(shown[flag], true, "{table} {flag}");
        }
        for (name, value) in config.as_object().unwrap() {
            assert_eq!(shown["config"][name], *value, "{table} {name}");
        }
        let path = format!("sys/{table}/b");
        expect_ok(cluster.delete(&path).await);
        let again = enabled(&cluster, &path, json!({ "type": kind })).await;
        assert_eq!(again["seal_wrap"], false);
    }
}

#[tokio::test]
async fn type_and_options_read_back_as_in_vault() {
    let cluster = TestCluster::open().await;
    let (one, two) = (json!({ "version": "1" }), json!({ "version": "2" }));
    let cases = [
        ("kv", json!({}), "kv", json!({}), &one),
        ("generic", json!({}), "generic", json!({}), &one),
        ("kv-v1", json!({}), "kv", one.clone(), &one),
        ("kv-v2", one.clone(), "kv", two.clone(), &two),
        ("kv", two.clone(), "kv", two.clone(), &two),
    ];
    for (at, (written, options, kind, expected, version)) in cases.into_iter().enumerate() {
        let body = json!({ "type": written, "options": options });
        let shown = enabled(&cluster, &format!("sys/mounts/m{at}"), body).await;
        assert_eq!((&shown["type"], &shown["options"]), (&json!(kind), &expected));
        let shown = cluster.data(&format!("sys/internal/ui/mounts/m{at}")).await;
        assert_eq!((&shown["type"], &shown["options"]), (&json!("kv"), version));
    }
}

#[tokio::test]
async fn tune_sets_what_earlier_releases_did_not_store() {
    let cluster = TestCluster::open().await;
    let repair = json!({ "type": "generic", "seal_wrap": true, "options": { "version": "" } });
    enabled(&cluster, "sys/mounts/kv/tune", repair).await;
    let shown = cluster.data("sys/mounts/kv").await;
    assert_eq!(shown["options"], json!({}));
    assert_eq!((&shown["type"], &shown["seal_wrap"]), (&json!("generic"), &json!(true)));
    let other = json!({ "type": "pki" });
    let tuned = cluster.post("sys/mounts/kv/tune", other);
    assert!(tuned.await.warnings[0].contains("type was ignored"));
}

#[tokio::test]
async fn unknown_and_invalid_members_of_nested_settings_are_named() {
    let cluster = TestCluster::open().await;
    let enable = |config: Json| {
        let body = json!({ "type": "userpass", "config": config });
        cluster.write("sys/auth/a", body)
    };
    expect_text(enable(json!({ "max_lease_ttl": "soon" })).await, "\"config.max_lease_ttl\"");
    let config = json!({ "max_ttl": 1, "user_lockout_config": { "threshold": 1 } });
    let warnings = expect_ok(enable(config).await).warnings;
    assert!(warnings[0].ends_with("[max_ttl] in config"));
    assert!(warnings[1].ends_with("[threshold] in user_lockout_config"));
}
