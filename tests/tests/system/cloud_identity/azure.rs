//! Real processes use the Azure identity in their environment. Doubles are every source and service.

use crate::auto_unseal::write_secret;
use holdfast_doubles::azure::{self, Azure};
use holdfast_doubles::{entra, microsoft, secret_stores};
use holdfast_tests::{Cluster, Http, binary};
use serde_json::{Value as Json, json};
use std::fs;
use tokio::process::Command;

const LISTED: &str = "[outbound]\ncloud_identity_hosts = [\"127.0.0.1\"]";
const MACHINE: &str =
    "/subscriptions/sub/resourcegroups/web/providers/microsoft.compute/virtualmachines/web-1";

/// A node on a machine with a managed identity. With a token, it runs in a pod with a workload identity.
fn node(azure: &Azure, token: Option<&str>, sections: &str) -> Cluster {
    let mut cluster = Cluster::configured(1);
    let file = cluster.dir().join("token");
    let node = cluster.node(1);
    node.configure(sections);
    let mut variables = vec![
        ("AZURE_TOKEN_CREDENTIALS", "prod"),
        ("AZURE_AUTHORITY_HOST", azure.url.as_str()),
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", azure.url.as_str()),
    ];
    if let Some(token) = token {
        fs::write(&file, token).expect("a file");
        variables.extend([
            ("AZURE_TENANT_ID", "tenant"),
            ("AZURE_CLIENT_ID", "pod"),
            ("AZURE_FEDERATED_TOKEN_FILE", file.to_str().expect("text")),
        ]);
    }
    let variables = variables.into_iter();
    node.variables = variables.map(|(name, value)| (name.into(), value.into())).collect();
    cluster
}

/// The address and the CA of a double, without its credentials.
fn address_of(config: &Json) -> Json {
    json!({ "endpoint": config["endpoint"], "ca_cert": config["ca_cert"] })
}

/// Mounts an engine without a secret, and returns the response to the write of a role.
async fn engine(http: &Http, config: &Json) -> String {
    http.write("sys/mounts/azure", json!({ "type": "azure" })).await;
    http.write("azure/config", address_of(config)).await;
    let role = json!({ "application_object_id": "app" });
    http.post("azure/roles/app", role).await.text
}

#[tokio::test]
async fn engine_and_sync_use_the_identity_of_the_pod() {
    let azure = azure::start().await;
    let (microsoft, config) = microsoft::start().await;
    let (stores, vault) = secret_stores::start().await;
    let cluster = node(&azure, Some(azure::FEDERATED_TOKEN), LISTED).made_ready().await;
    let root = cluster.root(1);
    assert_eq!(engine(&root, &config).await, "");
    root.get("azure/creds/app").await.expect(200);
    assert_eq!(microsoft.lock().expect("a lock").created(), 1);
    root.write("secret/data/db", json!({ "data": { "a": "b" } })).await;
    let destination = json!({ "key_vault_uri": vault.url, "ca_cert": vault.ca_pem, "secret_name_template": "{{ .SecretPath }}" });
    let path = "sys/sync/destinations/azure-kv/prod";
    root.write(path, destination).await;
    let secret = json!({ "mount": "secret", "secret_name": "db" });
    root.write(&format!("{path}/associations/set"), secret).await;
    assert!(stores.lock().expect("a lock").get("db").is_some());
    // The pod's token went only to Entra ID, once for each API.
    assert_eq!((azure.count("/v2.0/token"), azure.count("/metadata/")), (2, 0));
    assert_eq!(microsoft.lock().expect("a lock").tokens, 0);
    let log = fs::read_to_string(&cluster.nodes[0].log).expect("a log");
    assert!(!log.contains("canary"));
}

#[tokio::test]
async fn no_token_is_used_for_tenants_unlisted_hosts_or_a_broken_identity() {
    let azure = azure::start().await;
    let (_, config) = microsoft::start().await;
    let denied = format!("{LISTED}\ndeny_cloud_identity = true");
    let reachable = format!("{LISTED}\nallow = [\"127.0.0.1\"]");
    for (token, sections, is_tenant, expected) in [
        (None, "", false, "outbound.cloud_identity_hosts"),
        (None, denied.as_str(), false, "outbound.deny_cloud_identity"),
        (None, reachable.as_str(), true, "root namespace"),
        (Some("expired"), LISTED, false, "AADSTS700024"),
    ] {
        let cluster = node(&azure, token, sections).made_ready().await;
        let mut http = cluster.root(1);
        if is_tenant {
            http.write("sys/namespaces/team", json!({})).await;
            http = http.with_header("X-Vault-Namespace", "team");
        }
        let refusal = engine(&http, &config).await;
        assert!(refusal.contains(expected), "{refusal}");
    }
    assert_eq!(azure.count("/metadata/"), 0);
}

#[tokio::test]
async fn key_vault_unseals_a_node_after_its_key_is_rotated() {
    let application =
        "tenant_id = \"tenant\"\nclient_id = \"app\"\nclient_secret_file = \"secret\"";
    for (kind, credentials, token) in [
        ("azure-key-vault", "client_id = \"seal\"", "machine-seal"),
        ("azurekeyvault", application, "secret-app"),
    ] {
        let azure = azure::start().await;
        let section = format!(
            "[[seal]]\nname = \"azure\"\ntype = \"{kind}\"\nvault_name = \"acme\"\nkey_name = \"unseal\"\nendpoint = \"{}\"\n{credentials}",
            azure.url
        );
        let mut cluster = node(&azure, None, &section);
        write_secret(&cluster.dir().join("secret"), azure::CLIENT_SECRET);
        cluster.start(1).await;
        cluster.initialize(3, 2).await;
        cluster.wait_until_sealed_is(1, false).await;
        cluster.node(1).kill();
        azure.rotate_key();
        let unwrap = format!("/v0/unwrapkey Bearer granted-canary-{token}");
        let before = azure.count(&unwrap);
        cluster.start(1).await;
        cluster.wait_until_sealed_is(1, false).await;
        assert!(azure.count(&unwrap) > before, "{kind}");
        crate::auto_unseal::wait_for_renewal(&cluster).await;
        assert!(azure.count("/v1/unwrapkey") > 0, "{kind}");
    }
}

#[tokio::test]
async fn agent_logs_in_as_its_machine_which_the_node_reads_with_its_own_identity() {
    let (of_node, of_agent) = (azure::start().await, azure::start().await);
    of_agent.set_token(&entra::sign(&json!({ "oid": "web", "xms_mirid": MACHINE })));
    let (microsoft, config) = microsoft::start().await;
    let machine = json!({ "location": "westeurope", "identity": { "principalId": "web" } });
    microsoft.lock().expect("a lock").resources = [(MACHINE.to_owned(), machine)].into();
    let cluster = node(&of_node, None, LISTED).made_ready().await;
    let root = cluster.root(1);
    root.write("sys/auth/azure", json!({ "type": "azure" })).await;
    let mut config = address_of(&config);
    config["tenant_id"] = json!("tenant");
    config["resource"] = json!(entra::AUDIENCE);
    root.write("auth/azure/config", config).await;
    let role = json!({ "bound_service_principal_ids": "web", "bound_locations": "westeurope" });
    root.write("auth/azure/role/web", role).await;

    let (file, sink) = (cluster.dir().join("agent.hcl"), cluster.dir().join("sink"));
    let text = format!(
        r#"vault {{ address = "{}" }}
auto_auth {{
  method "azure" {{
    exit_on_err = true
    config = {{ role = "web", resource = "{}" }}
  }}
  sink "file" {{
    config = {{ path = "{}" }}
  }}
}}
"#,
        cluster.nodes[0].api,
        entra::AUDIENCE,
        sink.display()
    );
    fs::write(&file, text).expect("a file");
    let mut command = Command::new(binary());
    command.args(["agent", "--exit-after-auth", "--config"]).arg(&file);
    command.env_clear().env("HOME", cluster.dir());
    command.env("AZURE_POD_IDENTITY_AUTHORITY_HOST", &of_agent.url);
    let done = command.output().await.expect("holdfast");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let token = fs::read_to_string(&sink).expect("a token");
    let own = root.with_token(token.trim()).get("auth/token/lookup-self").await;
    assert_eq!(own.body["data"]["meta"]["vm_name"], "web-1");
    assert_eq!(of_node.count("/metadata/identity/"), 1);
}
