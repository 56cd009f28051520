//! No `--dry-run` changes anything, beside any other flag. A test of the command tree keeps `dry_runs.txt` complete.

use holdfast_doubles::https::serve_plain;
use holdfast_tests::{Cluster, binary, eventually};
use rcgen::{KeyPair, PKCS_RSA_SHA256};
use serde_json::{Value as Json, json};
use std::fs;
use std::process::Output;
use tokio::process::Command;

const STATE: &str = "secret/metadata?list=true secret/metadata/app/a sys/mounts sys/auth sys/policies/acl?list=true \
    auth/token/accessors?list=true identity/entity/name/leaked sys/incident/open?list=true sys/migration sys/restore/status";
const AWS: &str = r#"{"SecretList":[{"Name":"a"}],"SecretString":"b"}"#;
const MANIFEST: &str =
    r#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"a"},"stringData":{"a":"b"}}"#;

/// Writes the commands' input files, and returns their environment.
async fn prepare(cluster: &Cluster, cloud: &str) -> String {
    let (node, token) = (&cluster.nodes[0].api, &cluster.keys.root_token);
    let google = json!({
        "type": "service_account", "project_id": "proj", "private_key_id": "1", "token_uri": format!("{cloud}/token"),
        "private_key": KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap().serialize_pem(),
        "client_email": "import@proj.iam.gserviceaccount.com",
    });
    for (name, content) in [
        ("google", google.to_string().as_bytes()),
        ("env", b"a=b"),
        ("manifest", MANIFEST.as_bytes()),
        ("token", token.as_bytes()),
        ("vault.snap", include_bytes!("migrate/vault-1.1/vault.snap")),
        ("input", include_bytes!("migrate/vault-1.1/unseal-key")),
    ] {
        fs::write(cluster.dir().join(name), content).unwrap();
    }
    let aws = serve_plain(|_| (200, "", AWS.to_owned())).await;
    format!(
        "HOME=. HOLDFAST_ADDR={node} HOLDFAST_TOKEN={token} VAULT_ADDR={node} VAULT_TOKEN={token} \
         AWS_ENDPOINT_URL={aws} AWS_REGION=eu-west-1 AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b AWS_EC2_METADATA_DISABLED=true \
         GOOGLE_APPLICATION_CREDENTIALS=google CLOUDSDK_API_ENDPOINT_OVERRIDES_SECRETMANAGER={cloud} GCE_METADATA_HOST={} \
         AZURE_AUTHORITY_HOST={cloud} AZURE_POD_IDENTITY_AUTHORITY_HOST={cloud} \
         AZURE_TENANT_ID=tenant AZURE_CLIENT_ID=client AZURE_CLIENT_SECRET=canary",
        cloud.trim_start_matches("http://")
    )
}

async fn state(cluster: &Cluster) -> Vec<Json> {
    let (root, mut all) = (cluster.root(1), Vec::new());
    if !cluster.nodes[1].runs() {
        return vec![root.get("sys/recover").await.expect(200).body["approvals"].take()];
    }
    for path in STATE.split(' ') {
        all.push(root.get(path).await.body["data"].take());
    }
    all
}

#[tokio::test]
async fn dry_runs_change_nothing() {
    let mut cluster = Cluster::ready(2).await;
    let (root, dir) = (cluster.root(1), cluster.dir().to_owned());
    let cloud = crate::import::clouds().await;
    let env = prepare(&cluster, &cloud).await;
    let run = async |program: &str, line: &str| -> Output {
        let mut command = Command::new(binary());
        command.arg0(program).args(line.split_whitespace());
        command.current_dir(&dir).env_clear();
        command.envs(env.split(' ').filter_map(|pair| pair.split_once('=')));
        command.stdin(fs::File::open(dir.join("input")).unwrap());
        command.output().await.unwrap()
    };
    for line in [
        "kv put secret/app/a v=1",
        "secrets enable --path=old kv",
        "write sys/policies/acl/old policy=#",
        "operator snapshot save old.snap",
        "operator snapshot restore old.snap --mount=old --to=copy --yes",
        "secrets disable old --yes",
        "delete sys/policies/acl/old",
        "kv put secret/app/a v=2",
        "write identity/entity name=leaked",
        "incident theft open",
    ] {
        assert!(run("holdfast", line).await.status.success(), "{line}");
    }
    let leaked = &root.post("auth/token/create", json!({})).await.body["auth"];
    let table = include_str!("dry_runs.txt")
        .replace("CLOUD", &cloud)
        .replace("NODE", &cluster.nodes[0].api)
        .replace("SHARE", &cluster.keys.shares[0])
        .replace("ACCESSOR", leaked["accessor"].as_str().unwrap())
        .replace("TOKEN", leaked["client_token"].as_str().unwrap());
    for row in table.lines().skip(1) {
        let [command, needed, others] = Vec::from_iter(row.split('|')).try_into().unwrap();
        if command.starts_with("operator recover") {
            cluster.node(2).kill();
            let has_plan = async || root.get("sys/recover").await.status == 200;
            eventually("a recovery plan", has_plan).await;
        }
        let before = state(&cluster).await;
        let done = run("holdfast", &format!("{command}{needed}")).await;
        // With 4, `migrate` says that it would leave something out.
        assert!(matches!(done.status.code(), Some(0 | 4)), "{row}: {done:?}");
        run("vault", &format!("{command}{needed}--json").replace(" --", " -")).await;
        for flag in others.split_whitespace() {
            run("holdfast", &format!("{command}{needed}{flag}")).await;
            if needed != " " {
                let line = format!("{command}{flag}");
                run("holdfast", &line).await;
                run("vault", &line.replace(" --", " -")).await;
            }
        }
        assert_eq!(state(&cluster).await, before, "{row}");
    }
}
