//! Real processes use the Google identity in their environment. A double is every source and service.

use holdfast_doubles::google::{self, APP, Plain, SUBJECT_TOKEN};
use holdfast_tests::{Cluster, Http, binary, eventually};
use serde_json::json;
use std::fs;
use tokio::process::Command;

const LISTED: &str = "[outbound]\ncloud_identity_hosts = [\"127.0.0.1\"]\n";

/// A node on an instance, not yet started. `sections` are added to its configuration.
fn instance(double: &Plain, sections: &str) -> Cluster {
    let mut cluster = Cluster::configured(1);
    let node = cluster.node(1);
    node.configure(sections);
    node.variables = vec![
        ("GCE_METADATA_HOST".into(), double.host().into()),
        ("NO_GCE_CHECK".into(), "false".into()),
    ];
    cluster
}

/// Mounts an engine without a key, and returns the response to the creation of a roleset.
async fn roleset(http: &Http, double: &Plain) -> String {
    http.write("sys/mounts/gcp", json!({ "type": "gcp" })).await;
    http.write("gcp/config", json!({ "endpoint": double.url })).await;
    let roleset = json!({
        "project": "proj", "token_scopes": "https://www.googleapis.com/auth/pubsub",
        "bindings": "resource \"projects/proj\" { roles = [\"roles/viewer\"] }",
    });
    http.post("gcp/roleset/app", roleset).await.text
}

/// Runs a command on the instance, and returns its standard output.
async fn run(cluster: &Cluster, double: &Plain, args: &[&str]) -> String {
    let mut command = Command::new(binary());
    command.args(args).env_clear().env("HOME", cluster.dir());
    command.env("HOLDFAST_ADDR", &cluster.nodes[0].api);
    command.env("GCE_METADATA_HOST", double.host());
    command.env("CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS", &double.url);
    let done = command.kill_on_drop(true).output().await.expect("holdfast");
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{args:?}: {errors}");
    String::from_utf8_lossy(&done.stdout).into_owned()
}

#[tokio::test]
async fn engine_and_sync_share_the_token_of_the_instance() {
    let double = google::start_plain().await;
    let cluster = instance(&double, LISTED).made_ready().await;
    let root = cluster.root(1);
    assert_eq!(roleset(&root, &double).await, "");
    let token = root.get("gcp/roleset/app/token").await.expect(200);
    assert_eq!(token.body["data"]["token"], "3600s");
    root.write("secret/data/db", json!({ "data": { "a": "b" } })).await;
    let destination =
        json!({ "project_id": "proj", "endpoint": double.url, "secrets": ["secret/db"] });
    root.write("sys/sync/destinations/gcp-sm/prod", destination).await;
    // The secret is created only after an authenticated read has not found it.
    eventually("sync", || async { double.count("secrets?secretId=") > 0 }).await;
    assert_eq!(double.count("/default/token"), 1);
    let log = fs::read_to_string(&cluster.nodes[0].log).expect("a log");
    assert!(!log.contains("machine-token"));
}

#[tokio::test]
async fn no_token_is_sent_to_unlisted_hosts_or_after_a_broken_file() {
    let double = google::start_plain().await;
    let denied = format!("{LISTED}deny_cloud_identity = true\n");
    for (sections, file, expected) in [
        ("", "", "outbound.cloud_identity_hosts"),
        (denied.as_str(), "", "outbound.deny_cloud_identity"),
        (LISTED, "/dev/null", "GOOGLE_APPLICATION_CREDENTIALS"),
    ] {
        let mut cluster = instance(&double, sections);
        let variable = ("GOOGLE_APPLICATION_CREDENTIALS".into(), file.into());
        cluster.node(1).variables.push(variable);
        let cluster = cluster.made_ready().await;
        let refusal = roleset(&cluster.root(1), &double).await;
        assert!(refusal.contains(expected), "{refusal}");
    }
    assert_eq!(double.count("/"), 0);
}

#[tokio::test]
async fn cloud_kms_unseals_a_node_with_workload_identity_federation() {
    let double = google::start_plain().await;
    let seal = format!(
        "[[seal]]\nname = \"kms\"\ntype = \"gcpckms\"\nproject = \"proj\"\nregion = \"global\"\nkey_ring = \"ring\"\n\
         crypto_key = \"unseal\"\nendpoint = \"{}\"\n",
        double.url
    );
    let mut cluster = instance(&double, &seal);
    let (token, file) = (cluster.dir().join("token"), cluster.dir().join("federation.json"));
    fs::write(&token, SUBJECT_TOKEN).expect("a file");
    let federation = double.federation(token.to_str().expect("text"));
    fs::write(&file, federation.to_string()).expect("a file");
    let variable = ("GOOGLE_APPLICATION_CREDENTIALS".into(), file.into());
    cluster.node(1).variables.push(variable);
    cluster.start(1).await;
    cluster.initialize(3, 2).await;
    let http = cluster.http(1);
    let is_unsealed = || async {
        let status = http.try_send("GET", "sys/seal-status", None).await;
        status.is_ok_and(|status| status.body["sealed"] == false)
    };
    eventually("the first unseal", is_unsealed).await;
    cluster.node(1).kill();
    cluster.start(1).await;
    eventually("the unseal after a restart", is_unsealed).await;
    assert!(double.count(":decrypt") > 0);
    assert_eq!(double.count("/computeMetadata/"), 0);
}

#[tokio::test]
async fn agent_and_cli_log_in_as_the_instance_and_as_its_account() {
    let double = google::start_plain().await;
    let cluster = instance(&double, LISTED).made_ready().await;
    let (root, url) = (cluster.root(1), &double.url);
    root.write("sys/auth/gcp", json!({ "type": "gcp" })).await;
    let endpoints = json!({ "api": url, "iam": url, "compute": url });
    root.write("auth/gcp/config", json!({ "custom_endpoint": endpoints })).await;
    let account = format!("service_account={APP}");
    for (kind, more) in [("gce", None), ("iam", Some(account.as_str()))] {
        let role = json!({ "type": kind, "bound_service_accounts": APP });
        root.write(&format!("auth/gcp/role/{kind}"), role).await;
        let role = format!("role={kind}");
        let mut args = vec!["login", "--method", "gcp", "--token-only", role.as_str()];
        args.extend(more);
        let of_cli = run(&cluster, &double, &args).await;

        let (file, sink) = (cluster.dir().join("agent.hcl"), cluster.dir().join(kind));
        let config = format!(
            "exit_after_auth = true\nauto_auth {{\n\
             method \"gcp\" {{\nexit_on_err = true\nconfig = {{ type = \"{kind}\" role = \"{kind}\" }}\n}}\n\
             sink \"file\" {{ config = {{ path = {sink:?} }} }}\n}}\n"
        );
        fs::write(&file, config).expect("a file");
        run(&cluster, &double, &["agent", "--config", file.to_str().expect("text")]).await;
        for token in [of_cli, fs::read_to_string(sink).expect("a token")] {
            let client = root.with_token(token.trim());
            let found = client.get("auth/token/lookup-self").await.expect(200);
            assert_eq!(found.body["data"]["meta"]["role"], kind);
        }
    }
}
