//! Tests of the secrets engine for AWS with moto, which verifies signatures and policies like AWS.

use holdfast_contract::Reply;
use holdfast_databases::{Process, free_port};
use holdfast_fixture::{
    MINUTE_MS, TestCluster, Write, expect_ok, expect_refusal, expect_text, hours_pass, text,
};
use serde_json::{Value as Json, json};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const POLICY: &str = "arn:aws:iam::123456789012:policy/all";
/// A document that allows everything, encoded for a form.
const ALL: &str = "%7B%22Version%22%3A%222012-10-17%22%2C%22Statement%22%3A%7B%22Effect%22%3A%22Allow%22%2C%22Action%22%3A%22*%22%2C%22Resource%22%3A%22*%22%7D%7D";

/// AWS, with an administrator. It ends with this value.
struct Aws {
    _process: Process,
    port: u16,
    admin: (String, String),
}

impl Aws {
    /// `None` if moto is not installed. The test is then skipped, but not in CI.
    fn start() -> Option<Self> {
        let program = holdfast_skip::client_program("HOLDFAST_MOTO")?;
        let port = free_port();
        let process = Command::new(program)
            .args(["-H", "127.0.0.1", "-p", &port.to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut aws = Self { _process: Process(process), port, admin: Default::default() };
        let started = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(started.elapsed() < Duration::from_secs(60), "moto does not answer");
            std::thread::sleep(Duration::from_millis(20));
        }
        aws.iam("Action=CreateUser&UserName=admin");
        aws.iam(&format!("Action=CreatePolicy&PolicyName=all&PolicyDocument={ALL}"));
        let policy = format!("Action=AttachUserPolicy&UserName=admin&PolicyArn={POLICY}");
        aws.iam(&policy);
        let key = aws.iam("Action=CreateAccessKey&UserName=admin");
        let part = |name: &str| between(&key, name).unwrap().to_owned();
        aws.admin = (part("AccessKeyId"), part("SecretAccessKey"));
        Some(aws)
    }

    fn post(&self, path: &str, kind: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        let length = body.len();
        let request = format!(
            "POST {path} HTTP/1.0\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\
             Authorization: AWS4-HMAC-SHA256 Credential=x/20200101/us-east-1/iam/aws4_request, SignedHeaders=host, Signature=x\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    /// Sends a request without a signature.
    fn iam(&self, body: &str) -> String {
        let kind = "application/x-www-form-urlencoded";
        self.post("/", kind, &format!("{body}&Version=2010-05-08"))
    }

    /// Sets whether requests need a valid signature and sufficient rights.
    fn verify(&self, verify: bool) {
        let free = if verify { "0" } else { "inf" };
        let answer = self.post("/moto-api/reset-auth", "text/plain", free);
        assert!(answer.contains("200 OK"), "{answer}");
    }

    /// The ids of a user's access keys.
    fn keys(&self, user: &str) -> Vec<String> {
        let answer = self.iam(&format!("Action=ListAccessKeys&UserName={user}"));
        let parts = answer.split("<AccessKeyId>").skip(1);
        parts.map(|part| part.split('<').next().unwrap().to_owned()).collect()
    }

    /// The number of users, without the administrator.
    fn users(&self) -> usize {
        self.iam("Action=ListUsers").matches("<UserName>").count() - 1
    }
}

fn between<'a>(text: &'a str, element: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{element}>"))?;
    Some(rest.split_once('<')?.0)
}

/// A cluster that manages AWS, with a role `dev` for users.
async fn open(aws: &Aws) -> TestCluster {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    cluster.enable_engine("aws").await;
    let endpoint = format!("http://127.0.0.1:{}", aws.port);
    let settings = json!({
        "access_key": aws.admin.0, "secret_key": aws.admin.1, "iam_endpoint": endpoint, "sts_endpoint": endpoint,
    });
    cluster.post("aws/config/root", settings).await;
    cluster.post("aws/config/lease", json!({ "lease": "1h", "lease_max": "2h" })).await;
    let role = json!({
        "credential_type": "iam_user", "policy_arns": POLICY, "iam_groups": "staff", "iam_tags": { "team": "a" },
        "policy_document": "{\"Version\": \"2012-10-17\", \"Statement\": {\"Effect\": \"Deny\", \"Action\": \"s3:*\", \"Resource\": \"*\"}}", "user_path": "/dev/",
    });
    cluster.post("aws/roles/dev", role).await;
    aws.iam("Action=CreateGroup&GroupName=staff");
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn aws_user_exists_as_long_as_its_lease() {
    let Some(aws) = Aws::start() else { return };
    let cluster = open(&aws).await;
    let creds = async || cluster.read("aws/creds/dev").await;
    aws.verify(true);
    let Reply { data, lease, .. } = expect_ok(creds().await);
    let (data, lease) = (data.unwrap(), lease.unwrap());
    assert!(data["security_token"].is_null() && lease.duration_s == 3600);
    aws.verify(false);
    let users = aws.iam("Action=ListUsers&PathPrefix=/dev/");
    let name = between(&users, "UserName").unwrap().to_owned();
    assert!(name.starts_with("vault-root-dev-"), "{name}");
    assert_eq!(aws.keys(&name), [text(&data, "access_key")]);
    for (list, expected) in [
        ("ListAttachedUserPolicies", POLICY),
        ("ListUserPolicies", ">dev<"),
        ("ListGroupsForUser", "staff"),
        ("ListUserTags", "team"),
    ] {
        let found = aws.iam(&format!("Action={list}&UserName={name}"));
        assert!(found.contains(expected), "{found}");
    }
    aws.verify(true);
    let id = json!({ "lease_id": lease.lease_id });
    cluster.other.post(&cluster.root, "sys/leases/revoke", id).await;
    aws.verify(false);
    assert_eq!(aws.users(), 0);

    let mut from_ms = 10 * MINUTE_MS;
    for (proposal, committed) in [(0, true), (1, false), (1, true)] {
        cluster.crash_during(proposal, committed, creds()).await;
        assert_eq!(aws.users(), proposal);
        hours_pass(&cluster, from_ms).await;
        from_ms += 300 * MINUTE_MS;
        assert_eq!(aws.users(), 0, "{proposal} {committed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_credentials_have_requested_kind_and_validity() {
    let Some(aws) = Aws::start() else { return };
    let cluster = open(&aws).await;
    aws.iam(&format!("Action=CreateRole&RoleName=web&AssumeRolePolicyDocument={ALL}"));
    aws.verify(true);
    let arn = "arn:aws:iam::123456789012:role/web";
    let assumed = json!({
        "credential_type": "assumed_role", "role_arns": [arn, "arn:aws:iam::123456789012:role/x"],
        "external_id": "id", "session_tags": "a=b", "max_sts_ttl": "2h", "policy_arns": POLICY,
    });
    cluster.post("aws/roles/web", assumed).await;
    expect_text(cluster.read("aws/creds/web").await, "\"role_arn\"");
    let request = json!({ "role_arn": arn, "role_session_name": "ci job/4+2", "ttl": "3h" });
    let reply = cluster.post("aws/sts/web", request).await;
    let (data, lease) = (reply.data.unwrap(), reply.lease.unwrap());
    let session = "arn:aws:sts::123456789012:assumed-role/web/ci_job_4+2";
    assert_eq!(text(&data, "arn"), session);
    assert!(lease.duration_s == 7200 && !lease.renewable);
    let reply = cluster.post("aws/sts/web", json!({ "role_arn": arn })).await;
    assert!(text(&reply.data.unwrap(), "arn").contains("/web/vault-root-web-"));

    // Only without its white space is the document short enough for STS.
    let document = format!(r#"{{"Statement":{}[]}}"#, " ".repeat(2048));
    let federation = json!({ "credential_type": "federation_token", "policy_arns": POLICY, "policy_document": document });
    cluster.post("aws/roles/federated", federation).await;
    let session = json!({ "credential_type": "session_token", "default_sts_ttl": "15m" });
    cluster.post("aws/roles/session", session).await;
    for (role, duration_s) in [("federated", 3600), ("session", 900)] {
        let reply = expect_ok(cluster.read(&format!("aws/creds/{role}")).await);
        assert!(!text(&reply.data.unwrap(), "session_token").is_empty());
        assert_eq!(reply.lease.unwrap().duration_s, duration_s);
    }
    let deprecated = json!({ "policy": r#"{"Version": "2012-10-17", "Statement": []}"# });
    cluster.post("aws/roles/old", deprecated).await;
    let reply = cluster.post("aws/sts/old", json!({})).await;
    assert!(text(&reply.data.unwrap(), "arn").contains("federated-user"));
}

/// This process has no identity. The system tests have nodes with one.
#[tokio::test]
async fn only_the_root_namespace_gets_as_far_as_the_identity_of_the_node() {
    let cluster = TestCluster::with_namespace("team").await;
    let endpoint = format!("http://127.0.0.1:{}", free_port());
    for (namespace, mount, secret, expected) in [
        ("", "none", "", "outbound.cloud_identity_hosts"),
        ("", "half", "s", "\"access_key\""),
        ("team", "tenant", "", "\"access_key\""),
    ] {
        let write = async |path: String, body: Json| {
            cluster.node.call_in(namespace, &cluster.root, Write, &path, body).await
        };
        expect_ok(write(format!("sys/mounts/{mount}"), json!({ "type": "aws" })).await);
        let root =
            json!({ "secret_key": secret, "iam_endpoint": endpoint, "sts_endpoint": endpoint });
        expect_ok(write(format!("{mount}/config/root"), root).await);
        let role = json!({ "credential_type": "iam_user", "policy_arns": POLICY });
        expect_ok(write(format!("{mount}/roles/r"), role).await);
        let refusal = expect_refusal(write(format!("{mount}/creds/r"), json!({})).await);
        assert!(refusal.to_string().contains(expected), "{mount}: {refusal}");
        expect_text(write(format!("{mount}/config/rotate-root"), json!({})).await, "access_key");
    }
    // No pending lease is left, which would have to be revoked first.
    expect_ok(cluster.delete("sys/mounts/none").await);
}

#[tokio::test]
async fn incomplete_role_is_stored_but_issues_nothing() {
    let cluster = TestCluster::with_engines(&["aws"]).await;
    for (kind, field) in [("iam_user", "policy_arns"), ("assumed_role", "role_arns")] {
        cluster.post(&format!("aws/roles/{kind}"), json!({ "credential_type": kind })).await;
        let refusal = expect_refusal(cluster.read(&format!("aws/creds/{kind}")).await);
        assert!(refusal.to_string().contains(field), "{refusal}");
    }
    for (role, field) in [
        (json!({ "credential_type": "session_token", "iam_groups": "a" }), "iam_groups"),
        (json!({ "policy_arns": POLICY }), "credential_type"),
    ] {
        let refusal = expect_refusal(cluster.write("aws/roles/x", role).await);
        assert!(refusal.to_string().contains(&format!("\"{field}\"")), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_access_keys_are_known_after_any_crash() {
    let Some(aws) = Aws::start() else { return };
    let cluster = open(&aws).await;
    let root = &cluster.root;
    aws.iam("Action=CreateUser&UserName=app");
    aws.iam("Action=CreateAccessKey&UserName=app");
    let before = aws.keys("app");
    let role = json!({ "username": "app", "rotation_period": "1000h" });
    cluster.post("aws/static-roles/app", role).await;
    let current = async || {
        let data = cluster.other.data(root, "aws/static-creds/app").await;
        text(&data, "access_key").to_owned()
    };
    let mut known = current().await;
    let keys = aws.keys("app");
    // Clients can move to the new key.
    assert!(keys.len() == 2 && keys.contains(&before[0]) && keys.contains(&known));
    let mut from_ms = 10 * MINUTE_MS;
    for (proposal, committed) in [(0, true), (1, false), (1, true)] {
        cluster
            .crash_during(proposal, committed, cluster.write("aws/rotate-role/app", json!({})))
            .await;
        hours_pass(&cluster, from_ms).await;
        from_ms += 300 * MINUTE_MS;
        let next = current().await;
        assert_ne!(next, known, "{proposal} {committed}");
        // The previous key ended with the grace period.
        assert_eq!(aws.keys("app"), [next.as_str()]);
        known = next;
    }

    let mut admin = aws.admin.0.clone();
    for proposal in 0..=4 {
        if proposal < 4 {
            cluster
                .crash_during(
                    proposal,
                    proposal == 3,
                    cluster.write("aws/config/rotate-root", json!({})),
                )
                .await;
        }
        aws.verify(true);
        expect_ok(cluster.other.read(root, "aws/creds/dev").await);
        let reply = cluster.other.post(root, "aws/config/rotate-root", json!({}));
        let next = reply.await.data.unwrap()["access_key"].clone();
        aws.verify(false);
        assert_ne!(next, json!(admin), "{proposal}");
        admin = next.as_str().unwrap().to_owned();
        assert_eq!(aws.keys("admin"), [admin.as_str()]);
    }
}
