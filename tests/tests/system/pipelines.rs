//! The recipe for GitHub Actions, run as GitHub runs it. Holdfast itself signs the identity of the job in place of GitHub.

use holdfast_tests::{Cluster, Http, are_installed, client_program, must_succeed};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::process::Command;

const AUDIENCE: &str = "https://holdfast.example.com:8200";

fn recipe(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../cluster-config/pipelines").join(name)
}

/// An identity token that says what GitHub says about a job.
async fn identity(root: &Http, claims: &Value) -> String {
    let role = json!({ "key": "ci", "client_id": AUDIENCE, "template": claims.to_string() });
    root.write("identity/oidc/role/ci", role).await;
    // Only tokens of users have an identity.
    root.post("sys/auth/userpass", json!({ "type": "userpass" })).await;
    let policy =
        json!({ "policy": r#"path "identity/oidc/token/ci" { capabilities = ["read"] }"# });
    root.write("sys/policies/acl/ci", policy).await;
    let user = json!({ "password": "pw", "token_policies": "ci" });
    root.write("auth/userpass/users/ci", user).await;
    let login = root.write("auth/userpass/login/ci", json!({ "password": "pw" })).await;
    let user = root.with_token(login["auth"]["client_token"].as_str().expect("a token"));
    let made = user.get("identity/oidc/token/ci").await.expect(200);
    made.body["data"]["token"].as_str().expect("a token").to_owned()
}

/// Answers one job that asks for its identity. Returns the address.
async fn github(identity: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let mut request = vec![0; 8192];
        let length = stream.read(&mut request).await.expect("a request");
        let request = String::from_utf8_lossy(&request[..length]).into_owned();
        assert!(request.contains("Bearer request-token") && request.contains("&audience=http"));
        let body = json!({ "value": identity }).to_string();
        let answer = format!(
            "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(answer.as_bytes()).await.expect("an answer");
    });
    format!("http://{address}/token?version=2")
}

/// A secret, and the role that `cluster-config/pipelines` has for it.
async fn configure(root: &Http, address: &str) -> Value {
    let secret = json!({ "data": { "password": "canary" } });
    root.write("secret/data/app/deploy", secret).await;
    let policy =
        json!({ "policy": r#"path "secret/data/app/deploy" { capabilities = ["read"] }"# });
    root.write("sys/policies/acl/deploy", policy).await;
    let key = json!({ "allowed_client_ids": "*" });
    root.write("identity/oidc/key/ci", key).await;
    root.write("sys/auth/github", json!({ "type": "jwt" })).await;
    let keys = json!({ "jwks_url": format!("{address}/v1/identity/oidc/.well-known/keys") });
    root.write("auth/github/config", keys).await;
    let role = std::fs::read(recipe("github-role.json")).expect("a role");
    let role: Value = serde_json::from_slice(&role).expect("JSON");
    root.write("auth/github/role/deploy", role.clone()).await;
    role
}

#[tokio::test]
async fn github_job_gets_a_masked_secret() {
    if !are_installed(&["/usr/bin/jq", "/usr/bin/curl"]) {
        return;
    }
    if let Some(programs) = client_program("HOLDFAST_ACTIONLINT") {
        let mut lint = Command::new(programs.join("actionlint"));
        lint.arg(recipe("github-actions.yml"));
        must_succeed(lint).await;
    }
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let address = &cluster.nodes[0].api;
    let role = configure(&root, address).await;
    let text = std::fs::read_to_string(recipe("github-actions.yml")).expect("a recipe");
    let workflow: Value = serde_saphyr::from_str(&text).expect("valid YAML");
    let script = workflow["jobs"]["deploy"]["steps"][1]["run"]
        .as_str()
        .expect("a script")
        .replace("./deploy.sh", "echo \"deployed with ${#DEPLOY_PASSWORD} characters\"");
    let mut fork = role["bound_claims"].clone();
    fork["repository"] = json!("fork/app");
    for (claims, is_allowed) in [(&role["bound_claims"], true), (&fork, false)] {
        let url = github(identity(&root, claims).await).await;
        let mut bash = Command::new("bash");
        bash.args(["-e", "-c", &script]).current_dir(cluster.dir()).kill_on_drop(true);
        bash.env("HOLDFAST_ADDR", address).env("HOLDFAST_ROLE", "deploy");
        bash.env("ACTIONS_ID_TOKEN_REQUEST_URL", url);
        bash.env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "request-token");
        let ended = bash.output().await.expect("bash runs");
        let output = String::from_utf8_lossy(&ended.stdout).into_owned();
        assert_eq!(ended.status.success(), is_allowed, "{output}");
        assert_eq!(output.contains("deployed with 6 characters"), is_allowed, "{output}");
        // GitHub hides what is announced this way.
        let shown = output.lines().filter(|line| !line.starts_with("::add-mask::"));
        assert!(!shown.collect::<String>().contains("canary"), "{output}");
    }
}
