//! Programs that encrypt their own data with the transit engine: OpenTofu, and Vault for its seal.

use super::server::{is_isolated, program};
use holdfast_tests::{Cluster, Http, Process, client_program, eventually, free_port};
use serde_json::{Value as Json, json};
use std::fs;
use std::path::Path;
use std::process::Stdio;

const TOFU: &str = r#"
terraform {
  encryption {
    key_provider "openbao" "holdfast" { key_name = "key" }
    method "aes_gcm" "holdfast" { keys = key_provider.openbao.holdfast }
    state {
      method   = method.aes_gcm.holdfast
      enforced = true
    }
    plan {
      method   = method.aes_gcm.holdfast
      enforced = true
    }
  }
}
variable "secret" { type = string }
resource "terraform_data" "secret" { input = var.secret }
output "secret" { value = terraform_data.secret.output }
"#;

/// Creates the transit key `key`, and returns a periodic token that may use only these of its routes.
async fn transit_token(root: &Http, routes: [&str; 2]) -> String {
    root.mount("transit").await;
    root.write("transit/keys/key", json!({})).await;
    let rule = |route| format!("path \"transit/{route}/key\" {{ capabilities = [\"update\"] }}\n");
    let policy = json!({ "policy": routes.map(rule).concat() });
    root.post("sys/policies/acl/key", policy).await.expect(204);
    let token = json!({ "policies": ["key"], "period": "1h", "no_parent": true });
    root.create_token(token).await
}

async fn rotate(root: &Http) {
    root.write("transit/keys/key/rotate", json!({})).await;
}

async fn retire_first_version(root: &Http) {
    let config = json!({ "min_decryption_version": 2 });
    root.write("transit/keys/key/config", config).await;
}

#[tokio::test]
async fn opentofu_encrypts_its_state_across_a_key_rotation() {
    let Some(programs) = client_program("HOLDFAST_OPENTOFU").filter(|_| is_isolated()) else {
        return;
    };
    let cluster = Cluster::ready(1).await;
    let (root, home) = (cluster.root(1), cluster.dir().join("tofu"));
    let token = transit_token(&root, ["datakey/plaintext", "decrypt"]).await;
    fs::create_dir(&home).unwrap();
    fs::write(home.join("main.tf"), TOFU).unwrap();
    let tofu = |arguments: &str| {
        let mut command = program(&programs.join("tofu"), &home);
        command.env("BAO_ADDR", &cluster.nodes[0].api).env("BAO_TOKEN", &token);
        let ended = command.args(arguments.split(' ')).output().expect("tofu");
        let text = |bytes| String::from_utf8(bytes).unwrap();
        match ended.status.success() {
            true => Ok(text(ended.stdout)),
            false => Err(text(ended.stderr)),
        }
    };
    let state = home.join("terraform.tfstate");
    tofu("init").unwrap();
    tofu("apply -auto-approve -var secret=canary-one").unwrap();
    let first = fs::read_to_string(&state).unwrap();
    assert!(first.contains("encrypted_data") && !first.contains("canary"));
    rotate(&root).await;
    assert_eq!(tofu("output -raw secret").unwrap(), "canary-one");
    tofu("plan -out plan -var secret=canary-two").unwrap();
    tofu("apply -var secret=canary-two plan").unwrap();
    retire_first_version(&root).await;
    assert_eq!(tofu("output -raw secret").unwrap(), "canary-two");
    fs::write(&state, first).unwrap();
    let refused = tofu("output -raw secret").unwrap_err();
    assert!(refused.contains("transit/decrypt/key"), "{refused}");
}

async fn start_vault(programs: &Path, home: &Path, vault: &Http) -> Process {
    let mut command = program(&programs.join("vault"), home);
    command.args(["server", "-config=vault.json"]).stdout(Stdio::null());
    let process = Process::start(command, &home.join("vault.log"));
    eventually("Vault to start", || async {
        vault.try_send("GET", "sys/seal-status", None).await.is_ok()
    })
    .await;
    process
}

async fn wait_until_active(vault: &Http) {
    eventually("Vault to unseal itself", || async { vault.get("sys/health").await.status == 200 })
        .await;
}

#[tokio::test]
async fn vault_unseals_with_the_transit_seal_across_a_key_rotation() {
    let Some(programs) = client_program("HOLDFAST_VAULT").filter(|_| is_isolated()) else {
        return;
    };
    let cluster = Cluster::ready(1).await;
    let (root, home) = (cluster.root(1), cluster.dir().join("vault"));
    let token = transit_token(&root, ["encrypt", "decrypt"]).await;
    let listen = format!("127.0.0.1:{}", free_port());
    let config = json!({
        "disable_mlock": true,
        "storage": { "file": { "path": home.join("data") } },
        "listener": { "tcp": { "address": listen, "tls_disable": true } },
        "seal": { "transit": {
            "address": cluster.nodes[0].api, "token": token, "mount_path": "transit", "key_name": "key",
        }},
    });
    fs::create_dir(&home).unwrap();
    fs::write(home.join("vault.json"), config.to_string()).unwrap();
    let vault = Http::new(&format!("http://{listen}"));
    let mut process = start_vault(&programs, &home, &vault).await;
    let shares = json!({ "recovery_shares": 1, "recovery_threshold": 1 });
    let keys: Json = vault.post("sys/init", shares).await.expect(200).body;
    let vault = vault.with_token(keys["root_token"].as_str().unwrap());
    wait_until_active(&vault).await;
    vault.post("cubbyhole/a", json!({ "a": "kept" })).await.expect(204);
    rotate(&root).await;
    // The first start encrypts Vault's root key with the new version, so the second does not need the old one.
    for _ in 0..2 {
        drop(process);
        process = start_vault(&programs, &home, &vault).await;
        wait_until_active(&vault).await;
        assert_eq!(vault.get("cubbyhole/a").await.expect(200).body["data"]["a"], "kept");
        retire_first_version(&root).await;
    }
}
