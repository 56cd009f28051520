//! Runs Terraform with Vault's provider, unmodified, on the configuration in `clients/terraform`.

use super::server::{is_isolated, pem_variables, program};
use crate::import::Moto;
use holdfast_databases::{DatabaseServer, Directory};
use holdfast_tests::{Cluster, client_program, eventually, must_succeed};
use std::fs;

/// Creates the IAM user `app`, as soon as the emulator has started.
async fn create_iam_user(moto: &Moto) {
    let http = reqwest::Client::builder().no_proxy().build();
    let http = http.expect("an HTTP client");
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

#[tokio::test]
async fn terraform_applies_plans_no_change_and_destroys() {
    let Some(programs) = client_program("HOLDFAST_TERRAFORM").filter(|_| is_isolated()) else {
        return;
    };
    let (Some(moto), Some(postgres), Some(directory)) = (
        Moto::start(),
        DatabaseServer::postgres(),
        Directory::start(),
    ) else {
        return;
    };
    let cluster = Cluster::ready_for_load(3).await;
    let follower = cluster.followers().await[0];
    postgres
        .sql("admin", "canary-admin", "CREATE ROLE app LOGIN")
        .unwrap();
    create_iam_user(&moto).await;

    let home = cluster.dir().join("terraform");
    fs::create_dir(&home).unwrap();
    for file in fs::read_dir("clients/terraform").unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), home.join(file.file_name())).unwrap();
    }
    fs::write(home.join("ca.pem"), cluster.api_ca.as_ref().unwrap()).unwrap();
    let mut variables = pem_variables();
    variables.insert("postgres_port".to_owned(), postgres.port.to_string());
    variables.insert("ldap_url".to_owned(), directory.url.clone());
    variables.insert("aws_endpoint".to_owned(), moto.endpoint.clone());
    let variables = serde_json::to_string(&variables).unwrap();
    fs::write(home.join("terraform.tfvars.json"), variables).unwrap();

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
    // The exit code is 2 if anything would change.
    terraform(&["plan", "-detailed-exitcode"]).await;
    terraform(&["destroy", "-auto-approve"]).await;
    assert_eq!(mounts().await, before);
}
