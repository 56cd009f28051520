//! Real processes use the AWS identity in their environment. A double is every source and service.

use holdfast_doubles::aws::{self, Aws};
use holdfast_tests::{Cluster, Http, binary, eventually};
use serde_json::json;
use std::fs;
use std::future::ready;
use tokio::process::Command;

/// A node in a pod with IRSA, on a machine with a role. `outbound` are lines of that section.
async fn pod(aws: &Aws, token: &str, outbound: &str) -> Cluster {
    let mut cluster = Cluster::configured(1);
    let file = cluster.dir().join("token");
    fs::write(&file, token).expect("a file");
    let node = cluster.node(1);
    let config = fs::read_to_string(&node.config).expect("a configuration");
    fs::write(&node.config, format!("{config}\n[outbound]\n{outbound}\n")).expect("a file");
    node.variables = vec![
        ("AWS_ROLE_ARN".into(), "arn:aws:iam::123456789012:role/node".into()),
        ("AWS_WEB_IDENTITY_TOKEN_FILE".into(), file.into()),
        ("AWS_ENDPOINT_URL_STS".into(), aws.url.as_str().into()),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT".into(), aws.url.as_str().into()),
        ("AWS_EC2_METADATA_DISABLED".into(), "false".into()),
    ];
    cluster.made_ready().await
}

const LISTED: &str = r#"cloud_identity_hosts = ["127.0.0.1"]"#;

/// Mounts an engine without a key, and returns the response to a request for credentials.
async fn credentials(http: &Http, aws: &Aws) -> String {
    http.write("sys/mounts/aws", json!({ "type": "aws" })).await;
    let root = json!({ "iam_endpoint": aws.url, "sts_endpoint": aws.url });
    http.write("aws/config/root", root).await;
    let role = json!({ "credential_type": "assumed_role", "role_arns": "arn:aws:iam::123456789012:role/app" });
    http.write("aws/roles/app", role).await;
    http.get("aws/creds/app").await.text
}

#[tokio::test]
async fn engine_sync_and_backups_share_the_identity_of_the_pod() {
    let aws = aws::start().await;
    let cluster = pod(&aws, aws::WEB_TOKEN, LISTED).await;
    let root = cluster.root(1);
    let issued = credentials(&root, &aws).await;
    assert!(issued.contains("ASIAASSUMED"), "{issued}");
    root.write("secret/data/db", json!({ "data": { "a": "b" } })).await;
    let destination =
        json!({ "region": "eu-west-1", "endpoint": aws.url, "secrets": ["secret/db"] });
    root.write("sys/sync/destinations/aws-sm/prod", destination).await;
    let schedule = json!({ "interval": "1h", "storage_type": "aws-s3", "aws_s3_bucket": "b", "aws_s3_endpoint": aws.url });
    root.write("sys/storage/raft/snapshot-auto/config/s3", schedule).await;
    for service in ["sts", "secretsmanager", "s3"] {
        let signer = format!("{service} by ASIAWEB with {}", aws::SESSION_TOKEN);
        eventually(&signer, || ready(aws.count(&signer) > 0)).await;
    }
    assert_eq!((aws.count("POST /"), aws.count("/latest/")), (1, 0));
    let log = fs::read_to_string(&cluster.nodes[0].log).expect("a log");
    assert!(!log.contains("canary") && !log.contains(aws::WEB_TOKEN));
}

#[tokio::test]
async fn nothing_is_signed_for_tenants_unlisted_hosts_or_a_broken_role() {
    let aws = aws::start().await;
    let denied = format!("{LISTED}\ndeny_cloud_identity = true");
    let reachable = format!("{LISTED}\nallow = [\"127.0.0.1\"]");
    for (token, outbound, is_tenant, expected) in [
        (aws::WEB_TOKEN, "", false, "outbound.cloud_identity_hosts"),
        (aws::WEB_TOKEN, denied.as_str(), false, "outbound.deny_cloud_identity"),
        (aws::WEB_TOKEN, reachable.as_str(), true, "root namespace"),
        ("expired", LISTED, false, "InvalidIdentityToken"),
    ] {
        let cluster = pod(&aws, token, outbound).await;
        let mut http = cluster.root(1);
        if is_tenant {
            http.write("sys/namespaces/team", json!({})).await;
            http = http.with_header("X-Vault-Namespace", "team");
        }
        let refusal = credentials(&http, &aws).await;
        assert!(refusal.contains(expected), "{refusal}");
    }
    assert_eq!((aws.count(" by "), aws.count("/latest/")), (0, 0));
}

#[tokio::test]
async fn commands_use_the_role_of_the_machine() {
    let aws = aws::start().await;
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    root.write("sys/auth/aws", json!({ "type": "aws" })).await;
    root.write("auth/aws/config/client", json!({ "sts_endpoint": aws.url })).await;
    for (line, service) in [
        ("login --method aws role=app region=auto", "sts"),
        ("import aws --to secret/", "secretsmanager"),
    ] {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).env_clear();
        command.env("HOME", cluster.dir());
        command.env("HOLDFAST_ADDR", &cluster.nodes[0].api);
        command.env("HOLDFAST_TOKEN", &cluster.keys.root_token);
        command.env("AWS_REGION", "eu-west-1");
        command.env("AWS_ENDPOINT_URL", &aws.url);
        command.env("AWS_EC2_METADATA_SERVICE_ENDPOINT", &aws.url);
        let done = command.output().await.expect("holdfast");
        let errors = String::from_utf8_lossy(&done.stderr);
        let signer = format!("{service} by ASIAINSTANCE with {}", aws::SESSION_TOKEN);
        assert_eq!(aws.count(&signer), 1, "{line}: {errors}");
    }
}
