//! `holdfast import`: secrets of other systems are copied and compared.

use holdfast_tests::{Cluster, Process, client_program, free_port, printed, run_with_input, until};
use rcgen::{KeyPair, PKCS_RSA_SHA256};
use serde_json::{Value as Json, json};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// Runs an import, checks its exit code and that it prints no secret, and returns its summary.
fn import(target: &Cluster, args: &[&str], env: &[(&str, &str)], stdin: &str, code: i32) -> Json {
    let mut command = target.cli(1);
    command.args(["import", "--json"]).args(args).envs(env.iter().copied());
    let done = run_with_input(&mut command, stdin.as_bytes());
    let text = printed(&done);
    assert_eq!(done.status.code(), Some(code), "{args:?}: {text}");
    assert!(!text.contains("canary"), "{text}");
    serde_json::from_slice(&done.stdout).expect("JSON")
}

fn counts(summary: &Json) -> (u64, u64, usize) {
    let number = |name: &str| summary[name].as_u64().expect("a number");
    let different = summary["different"].as_array().expect("a list");
    (number("copied"), number("equal"), different.len())
}

#[tokio::test]
async fn vault_secrets_are_copied_with_versions() {
    let (source, target) = (Cluster::ready(1).await, Cluster::ready(1).await);
    let (old, new) = (source.root(1), target.root(1));
    for version in 1..=12 {
        old.put_secret("app/db", json!({ "n": version, "password": "canary" })).await;
    }
    let settings = json!({ "max_versions": 12, "custom_metadata": { "owner": "web" } });
    old.post("secret/metadata/app/db", settings).await.expect(204);
    old.put_secret("top", json!({ "password": "canary" })).await;

    let env = [("VAULT_TOKEN", source.keys.root_token.as_str())];
    let from = &source.nodes[0].api;
    let args = ["vault", "--from", from, "secret/", "--to", "secret/old", "--all-versions"];
    let plan = import(&target, &[&args[..], &["--dry-run"]].concat(), &env, "", 0);
    assert_eq!(counts(&plan), (2, 0, 0));
    new.get("secret/data/old/top").await.expect(404);
    assert_eq!(counts(&import(&target, &args, &env, "", 0)), (2, 0, 0));
    assert_eq!(counts(&import(&target, &args, &env, "", 0)), (0, 2, 0));
    let metadata = new.get("secret/metadata/old/app/db").await.expect(200);
    assert_eq!(metadata.body["data"]["custom_metadata"], json!({ "owner": "web" }));
    // The source has kept the last ten.
    new.get("secret/data/old/app/db?version=2").await.expect(404);
    for version in [3, 12] {
        let path = format!("secret/data/old/app/db?version={version}");
        let copy = new.get(&path).await.expect(200);
        assert_eq!(copy.body["data"]["data"]["n"], json!(version));
    }

    new.put_secret("old/top", json!({ "password": "another canary" })).await;
    let refused = import(&target, &args, &env, "", 1);
    assert_eq!(refused["different"], json!(["secret/old/top"]));
    let replaced = import(&target, &[&args[..], &["--overwrite"]].concat(), &env, "", 4);
    assert_eq!(counts(&replaced), (1, 1, 0));
    assert!(replaced["left_out"]["secret/old/top"].to_string().contains("other numbers"));
    let top = new.get("secret/data/old/top").await.expect(200);
    assert_eq!(top.body["data"]["data"], json!({ "password": "canary" }));
}

#[tokio::test]
async fn deleted_versions_and_settings_come_over_or_are_named() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    for mount in ["old", "new"] {
        let kind = json!({ "type": "kv", "options": { "version": "2" } });
        root.post(&format!("sys/mounts/{mount}"), kind).await.expect(204);
    }
    for version in 1..=5 {
        let secret = json!({ "data": { "n": version, "password": "canary" } });
        root.post("old/data/db", secret).await.expect(200);
    }
    for (path, body) in [
        ("old/delete/db", json!({ "versions": [2, 5] })),
        ("old/destroy/db", json!({ "versions": [3] })),
        ("old/metadata/db", json!({ "max_versions": 2, "delete_version_after": "1h" })),
        ("old/metadata/planned", json!({ "max_versions": 0 })),
        ("old/config", json!({ "max_versions": 3 })),
    ] {
        root.post(path, body).await.expect(204);
    }
    let env = [("VAULT_TOKEN", cluster.keys.root_token.as_str())];
    let from = ["vault", "--from", &cluster.nodes[0].api, "old/"];
    let all = [&from[..], &["--to", "new/", "--all-versions"]].concat();
    for expected in [(2, 0, 0), (0, 2, 0)] {
        let done = import(&cluster, &all, &env, "", 4);
        assert_eq!(counts(&done), expected);
        assert_eq!(done["left_out"]["new/db"].as_array().map(Vec::len), Some(2));
    }
    for version in [1, 4] {
        let copy = root.get(&format!("new/data/db?version={version}")).await.expect(200);
        assert_eq!(copy.body["data"]["data"]["n"], json!(version));
        assert_eq!(copy.body["data"]["metadata"]["deletion_time"], "");
    }
    root.post("new/undelete/db", json!({ "versions": [2, 3, 5] })).await.expect(204);
    for version in [0, 2, 3, 5] {
        root.get(&format!("new/data/db?version={version}")).await.expect(404);
    }
    for (path, setting, value) in [
        ("new/config", "max_versions", json!(3)),
        ("new/metadata/db", "max_versions", json!(2)),
        ("new/metadata/db", "delete_version_after", json!("1h0m0s")),
        ("new/metadata/planned", "current_version", json!(0)),
    ] {
        assert_eq!(root.get(path).await.expect(200).body["data"][setting], value);
    }

    let latest = [&from[..], &["--to", "secret/part"]].concat();
    let done = import(&cluster, &latest, &env, "", 4);
    assert!(done["deleted"] == 1 && done["left_out"]["secret/part/db"].is_array());
    let planned = root.get("secret/metadata/part/planned").await.expect(200);
    assert_eq!(planned.body["data"]["max_versions"], json!(3));
}

#[tokio::test]
async fn binary_values_are_marked_until_they_are_replaced() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let args = ["kubernetes", "-", "--to", "secret/k8s", "--overwrite"];
    let manifest = "kind: Secret\nmetadata: {name: a}\ndata: {store: MIL/AA==, user: YQ==}\n";
    let done = import(&cluster, &args, &[], manifest, 0);
    assert_eq!(done["base64"], json!({ "secret/k8s/default/a": ["store"] }));
    let stored = root.get("secret/data/k8s/default/a").await.expect(200);
    assert_eq!(
        stored.body["data"]["metadata"]["custom_metadata"],
        json!({ "base64_keys": "store" })
    );

    let text = manifest.replace("MIL/AA==", "Yg==") + "---\nkind: Service\nmetadata: {name: b}\n";
    assert!(import(&cluster, &args, &[], &text, 4)["left_out"]["Service b"].is_array());
    let stored = root.get("secret/data/k8s/default/a").await.expect(200);
    assert_eq!(stored.body["data"]["data"]["store"], "b");
    assert!(stored.body["data"]["metadata"]["custom_metadata"].is_null());
}

#[tokio::test]
async fn files_are_imported_into_both_kv_versions() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    root.mount("kv").await;
    let env = "A=canary\nB='x y'\n";
    let secret = json!({
        "kind": "Secret", "metadata": { "name": "db", "namespace": "prod" }, "data": { "password": "Y2FuYXJ5" }
    });
    for (to, at) in [("secret", "secret/data"), ("kv", "kv")] {
        let (env_to, all) = (format!("{to}/app"), format!("{to}/k8s"));
        for copied in [(1, 0, 0), (0, 1, 0)] {
            let done = import(&cluster, &["env", "-", "--to", &env_to], &[], env, 0);
            assert_eq!(counts(&done), copied);
            let args = ["kubernetes", "-", "--to", &all];
            let done = import(&cluster, &args, &[], &secret.to_string(), 0);
            assert_eq!(counts(&done), copied);
        }
        let value = |body: &Json| {
            if to == "kv" { body["data"].clone() } else { body["data"]["data"].clone() }
        };
        let app = root.get(&format!("{at}/app")).await.expect(200);
        assert_eq!(value(&app.body), json!({ "A": "canary", "B": "x y" }));
        let db = root.get(&format!("{at}/k8s/prod/db")).await.expect(200);
        assert_eq!(value(&db.body), json!({ "password": "canary" }));
    }
}

/// AWS Secrets Manager. Ends with this value.
pub(crate) struct Moto {
    _process: Process,
    pub(crate) endpoint: String,
}

impl Moto {
    /// `None` if it is not installed.
    pub(crate) fn start() -> Option<Self> {
        let program = client_program("HOLDFAST_MOTO")?;
        let port = free_port().to_string();
        let mut moto = Command::new(program);
        moto.args(["-H", "127.0.0.1", "-p", &port]).stdout(Stdio::null()).stderr(Stdio::null());
        Some(Self {
            _process: Process(moto.spawn().expect("moto")),
            endpoint: format!("http://127.0.0.1:{port}"),
        })
    }

    /// Sends a request, such as `CreateSecret`, until it succeeds.
    pub(crate) async fn call(&self, action: &str, body: Json) -> Json {
        let http = reqwest::Client::builder().no_proxy().build().expect("an HTTP client");
        until("moto to answer", Duration::from_secs(60), || async {
            let request = http
                .post(&self.endpoint)
                .header("X-Amz-Target", format!("secretsmanager.{action}"))
                .header("Content-Type", "application/x-amz-json-1.1")
                .header(
                    "Authorization",
                    "AWS4-HMAC-SHA256 Credential=a/20260101/eu-west-1/secretsmanager/aws4_request",
                )
                .body(body.to_string());
            let answer = request.send().await.map_err(|error| error.to_string())?;
            let is_success = answer.status().is_success();
            let text = answer.text().await.unwrap_or_default();
            if is_success { Ok(serde_json::from_str(&text).expect("JSON")) } else { Err(text) }
        })
        .await
    }
}

#[tokio::test]
async fn aws_secrets_are_imported() {
    let Some(moto) = Moto::start() else {
        return;
    };
    let cluster = Cluster::ready(1).await;
    for (name, value) in
        [("prod/db", r#"{"password": "canary"}"#), ("prod/key", "canary"), ("test/x", "1")]
    {
        let token = "0".repeat(32);
        let secret = json!({ "Name": name, "SecretString": value, "ClientRequestToken": token });
        moto.call("CreateSecret", secret).await;
    }
    let env = [
        ("AWS_ACCESS_KEY_ID", "a"),
        ("AWS_SECRET_ACCESS_KEY", "b"),
        ("AWS_REGION", "eu-west-1"),
        ("AWS_ENDPOINT_URL", moto.endpoint.as_str()),
    ];
    let done = import(&cluster, &["aws", "prod/", "--to", "secret/aws"], &env, "", 0);
    assert_eq!(counts(&done), (2, 0, 0));
    let key = cluster.root(1).get("secret/data/aws/prod/key").await.expect(200);
    assert_eq!(key.body["data"]["data"], json!({ "value": "canary" }));
}

/// What Google Secret Manager and Azure Key Vault answer.
fn answer(address: &str, line: &str) -> Json {
    let secret = |name: &str| json!({ "name": format!("projects/1/secrets/{name}") });
    let vault = |name: &str| json!({ "id": format!("{address}/secrets/{name}"), "attributes": { "enabled": true } });
    match line {
        "POST /token" | "POST /tenant/oauth2/v2.0/token" => {
            json!({ "access_token": "granted", "expires_in": 3599 })
        }
        "GET /v1/projects/proj/secrets?pageSize=250&pageToken=" => {
            json!({ "secrets": [secret("app-db"), secret("other")], "nextPageToken": "next" })
        }
        "GET /v1/projects/proj/secrets?pageSize=250&pageToken=next" => {
            json!({ "secrets": [secret("app-key")] })
        }
        "GET /v1/projects/proj/secrets/app-db/versions/latest:access" => {
            json!({ "payload": { "data": "eyJwYXNzd29yZCI6ImNhbmFyeSJ9" } })
        }
        "GET /v1/projects/proj/secrets/app-key/versions/latest:access" => {
            json!({ "payload": { "data": "/w==" } })
        }
        "GET /secrets?api-version=7.4" => {
            json!({ "value": [vault("app-db")], "nextLink": format!("{address}/secrets?more") })
        }
        "GET /secrets?more" => {
            let mut disabled = vault("off");
            disabled["attributes"]["enabled"] = json!(false);
            json!({ "value": [vault("app-key"), disabled], "nextLink": null })
        }
        "GET /secrets/app-db?api-version=7.4" => json!({ "value": "{\"password\":\"canary\"}" }),
        "GET /secrets/app-key?api-version=7.4" => json!({ "value": "canary" }),
        other => panic!("{other}"),
    }
}

/// A double of both. Returns its address.
pub(crate) async fn clouds() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("http://{}", listener.local_addr().expect("an address"));
    let own = address.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let address = own.clone();
            tokio::spawn(async move {
                let mut text = String::new();
                let is_complete = |text: &str| {
                    let (head, body) = text.split_once("\r\n\r\n")?;
                    let mut lines = head.lines().map(str::to_lowercase);
                    let length =
                        lines.find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                    Some(body.len() >= length.unwrap_or(0))
                };
                while is_complete(&text) != Some(true) {
                    let mut buffer = vec![0; 8192];
                    let length = stream.read(&mut buffer).await.expect("a request");
                    assert!(length > 0, "the request ended early");
                    text.push_str(&String::from_utf8_lossy(&buffer[..length]));
                }
                let line = text.lines().next().unwrap_or_default();
                let body = answer(&address, line.trim_end_matches(" HTTP/1.1")).to_string();
                let length = body.len();
                let head = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length:";
                let text = format!("{head} {length}\r\n\r\n{body}");
                stream.write_all(text.as_bytes()).await.expect("an answer");
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_of_google_and_azure_are_imported() {
    let cluster = Cluster::ready(1).await;
    let url = clouds().await;
    let key = KeyPair::generate_for(&PKCS_RSA_SHA256).expect("a key");
    let credentials = json!({
        "type": "service_account", "project_id": "proj", "private_key_id": "1", "private_key": key.serialize_pem(),
        "client_email": "import@proj.iam.gserviceaccount.com", "token_uri": format!("{url}/token"),
    });
    let file = cluster.dir().join("key.json");
    std::fs::write(&file, credentials.to_string()).expect("a file");
    let env = [
        ("GOOGLE_APPLICATION_CREDENTIALS", file.to_str().expect("text")),
        ("CLOUDSDK_API_ENDPOINT_OVERRIDES_SECRETMANAGER", &url),
        ("AZURE_AUTHORITY_HOST", &url),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_CLIENT_SECRET", "canary"),
    ];
    for (args, key) in [
        (&["gcp", "app-", "--to", "secret/gcp"][..], json!({ "binary": "/w==" })),
        (&["azure", &url, "app-", "--to", "secret/azure"], json!({ "value": "canary" })),
    ] {
        let limited = [args, &["--max-size", "0"]].concat();
        let done =
            cluster.cli(1).arg("import").args(&limited).envs(env).output().expect("holdfast");
        let text = String::from_utf8_lossy(&done.stderr).into_owned();
        assert!(text.contains("--max-size") && !done.status.success(), "{text}");
        assert_eq!(counts(&import(&cluster, args, &env, "", 0)), (2, 0, 0));
        let to = args.last().expect("a path").replace("secret/", "secret/data/");
        let found = cluster.root(1).get(&format!("{to}/app-key")).await.expect(200);
        assert_eq!(found.body["data"]["data"], key);
    }
    let all = import(&cluster, &["azure", &url, "--to", "secret/azure"], &env, "", 4);
    assert_eq!(all["left_out"], json!({ "off": ["it is disabled at the source"] }));
}
