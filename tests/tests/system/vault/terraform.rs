//! Runs Terraform with Vault's provider, unmodified, on the configuration in `clients/terraform`.

use super::server::{is_isolated, pem_variables, program};
use crate::hsm::add_module;
use crate::import::Moto;
use holdfast_databases::{DatabaseServer, Directory};
use holdfast_doubles::{google, https, microsoft, secret_stores};
use holdfast_tests::{Cluster, are_installed, client_program, eventually, must_succeed};
use serde_json::{Value as Json, json};
use std::fs;
use std::path::PathBuf;

/// Creates the IAM user `app`, as soon as the emulator has started.
async fn create_iam_user(moto: &Moto) {
    let http = reqwest::Client::builder().no_proxy().build().expect("an HTTP client");
    eventually("moto to answer", || async {
        let scope = "AWS4-HMAC-SHA256 Credential=a/20260101/us-east-1/iam/aws4_request";
        let request = http
            .post(&moto.endpoint)
            .header("Authorization", scope)
            .header("Content-Type", "application/x-www-form-urlencoded")
            .body("Action=CreateUser&UserName=app&Version=2010-05-08");
        let answer = request.send().await;
        answer.is_ok_and(|answer| answer.status().is_success())
    })
    .await;
}

/// Starts an STS for which the role `app` has signed every request. Returns its URL.
async fn start_sts() -> String {
    let signer = json!({
        "Account": "123456789012",
        "Arn": "arn:aws:sts::123456789012:assumed-role/app/session",
        "UserId": "AROAEXAMPLE:session",
    });
    let answer = json!({ "GetCallerIdentityResponse": { "GetCallerIdentityResult": signer } });
    https::serve_plain(move |_| (200, "", answer.to_string())).await
}

/// Creates a directory with the configuration, the values of its variables, and the API's CA.
fn working_directory(cluster: &Cluster, mut variables: Json) -> PathBuf {
    let home = cluster.dir().join("terraform");
    fs::create_dir(&home).expect("a directory");
    for file in fs::read_dir("clients/terraform").expect("the configuration") {
        let file = file.expect("a file");
        fs::copy(file.path(), home.join(file.file_name())).expect("a copy");
    }
    let ca = cluster.api_ca.as_ref().expect("a CA");
    fs::write(home.join("ca.pem"), ca).expect("a file");
    for (name, pem) in pem_variables() {
        variables[name] = pem.into();
    }
    fs::write(home.join("terraform.tfvars.json"), variables.to_string()).expect("a file");
    home
}

#[tokio::test]
async fn terraform_applies_plans_no_change_and_destroys() {
    let Some(programs) = client_program("HOLDFAST_TERRAFORM").filter(|_| is_isolated()) else {
        return;
    };
    let (Some(moto), Some(postgres), Some(directory)) =
        (Moto::start(), DatabaseServer::postgres(), Directory::start())
    else {
        return;
    };
    if !are_installed(&["/usr/bin/softhsm2-util"]) {
        return;
    }
    let mut cluster = Cluster::configured_for_load(3);
    add_module(&mut cluster, &[1, 2, 3]);
    let cluster = cluster.made_ready().await;
    let follower = cluster.followers().await[0];
    postgres.sql("admin", "canary-admin", "CREATE ROLE app LOGIN").unwrap();
    create_iam_user(&moto).await;

    let (google, gcp_config) = google::start().await;
    let (stores, secret_manager) = secret_stores::start().await;
    let services = json!({
        "postgres_port": postgres.port,
        "ldap_url": directory.url,
        "aws_endpoint": moto.endpoint,
        "sts_endpoint": start_sts().await,
        "azure_config": microsoft::start().await.1,
        "gcp_config": gcp_config,
        "secret_manager": { "endpoint": secret_manager.url, "ca_cert": secret_manager.ca_pem },
    });
    let home = working_directory(&cluster, services);

    let terraform = async |arguments: &[&str]| {
        let mut command = program(&programs.join("terraform"), &home);
        command.args(arguments).args(["-no-color", "-input=false"]);
        command.env("VAULT_ADDR", &cluster.nodes[follower - 1].api);
        command.env("VAULT_TOKEN", &cluster.keys.root_token);
        command.env("VAULT_CACERT", home.join("ca.pem"));
        must_succeed(command.into()).await;
    };
    let root = cluster.root(follower);
    let mounts = async || {
        let (secrets, auth) = (root.get("sys/mounts").await, root.get("sys/auth").await);
        [secrets, auth].map(|table| table.body["data"].as_object().map_or(0, |all| all.len()))
    };
    let before = mounts().await;
    let plugins = format!("-plugin-dir={}", programs.join("../plugins").display());
    terraform(&["init", &plugins]).await;
    terraform(&["apply", "-auto-approve"]).await;
    let secret = root.get("apps/data/web/database").await.expect(200);
    assert_eq!(secret.body["data"]["data"]["port"], 5432);
    assert_eq!(google.lock().unwrap().viewers.len(), 1);
    assert!(stores.lock().unwrap().get("web-database").is_some());
    // The exit code is 2 if anything would change.
    terraform(&["plan", "-detailed-exitcode"]).await;
    terraform(&["destroy", "-auto-approve"]).await;
    assert_eq!(mounts().await, before);
    assert_eq!(google.lock().unwrap().accounts, Vec::<String>::new());
}
