//! The Rust SDK with a restricted token: its logins and typed calls, and an application that runs through faults.

use crate::vault::server::{ROOT_TOKEN, Vault, is_isolated, program};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast_client::{
    AppRole, Cert, CertificateRequest, Client, ErrorKind, Jwt, Kubernetes, Request, Token,
    TokenFile, Userpass,
};
use holdfast_databases::DatabaseServer;
use holdfast_skip::client_program;
use holdfast_tests::{Cluster, must_succeed};
use serde_json::{Value as Json, json};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::watch;
use tokio::time::timeout;

const POLICY: &str = r#"
    path "secret/data/shop/*" { capabilities = ["read", "create", "update", "subscribe"] }
    path "sys/events/subscribe/kv*" { capabilities = ["read"] }
    path "db/creds/shop" { capabilities = ["read"] }
    path "pki/issue/shop" { capabilities = ["update"] }
    path "transit/*" { capabilities = ["update"] }"#;
const MINUTE: Duration = Duration::from_secs(60);

async fn post(root: &Client, path: &str, body: Json) -> Json {
    let response = root.call(Request::post(path, body)).await.expect(path);
    response.body.unwrap_or_default()["data"].take()
}

async fn set_up(addresses: &[String], ca: Option<&String>, token: &str) -> Client {
    let builder = Client::builder()
        .addrs(addresses)
        .token(Token::new(token))
        .patience(MINUTE)
        .poll_interval(Duration::from_millis(200));
    let root = ca
        .into_iter()
        .fold(builder, |builder, ca| builder.ca_cert(ca.as_str()))
        .build()
        .expect("a client");
    for (path, body) in [
        ("sys/policies/acl/shop", json!({ "policy": POLICY })),
        ("sys/auth/approle", json!({ "type": "approle" })),
        ("auth/approle/role/shop", json!({ "token_policies": "shop", "token_ttl": "1h" })),
        ("auth/approle/role/shop/role-id", json!({ "role_id": "role" })),
        ("auth/approle/role/shop/custom-secret-id", json!({ "secret_id": "canary" })),
        ("sys/mounts/transit", json!({ "type": "transit" })),
        ("transit/keys/cards", json!({})),
        ("transit/keys/signer", json!({ "type": "ed25519" })),
        ("sys/mounts/pki", json!({ "type": "pki" })),
        ("pki/root/generate/internal", json!({ "common_name": "CA", "key_type": "ec" })),
        ("pki/roles/shop", json!({ "allow_any_name": true, "key_type": "ec", "ttl": 24 })),
        ("secret/data/shop/stripe", json!({ "data": { "merchant": "first", "key": "test" } })),
    ] {
        post(&root, path, body).await;
    }
    root
}

async fn typed_calls(root: &Client) -> anyhow::Result<()> {
    let client = root.login(AppRole::new("role", "canary")).await?;
    let (kv, value) = (client.kv2("secret"), json!({ "a": 1 }));
    let written = kv.write("shop/a", &value, Some(0)).await?;
    assert_eq!(kv.read_versioned("shop/a").await?, (value.clone(), written));
    let errors = [
        kv.write("shop/a", &value, Some(0)).await.err(),
        kv.read::<Json>("shop/b").await.err(),
        kv.read::<Json>("b").await.err(),
    ];
    assert_eq!(
        errors.map(|error| error.expect("an error").kind()),
        [ErrorKind::Conflict, ErrorKind::NotFound, ErrorKind::PermissionDenied]
    );

    let transit = client.transit("transit");
    let key = transit.data_key("cards").await?;
    assert_eq!(
        transit.decrypt("cards", &transit.rewrap("cards", &key.ciphertext).await?).await?,
        key.plaintext
    );
    assert!(transit.decrypt("cards", &transit.encrypt("cards", "").await?).await?.is_empty());
    let signature = transit.sign("signer", "a").await?;
    assert!(
        transit.is_valid("signer", "a", &signature).await?
            && !transit.is_valid("signer", "b", &signature).await?
    );
    assert_ne!(transit.hmac("cards", "a").await?, transit.hmac("cards", "b").await?);

    let wanted = CertificateRequest::new("a.test").alt_names(&["b.test"]).ttl(MINUTE * 10);
    let mut live = client.pki("pki").live("shop", &wanted).await?;
    let issued = live.next().await.expect("no end")?;
    assert_eq!(client.pki("pki").ca_chain().await?.trim(), issued.issuing_ca);
    root.pki("pki").revoke(&issued.serial_number).await?;
    let next = timeout(MINUTE, live.next()).await?.expect("no end")?;
    assert_ne!(next.serial_number, issued.serial_number);

    let wrapping = client.wrapping();
    let token = wrapping.wrap(&value, MINUTE).await?.token;
    assert_eq!(wrapping.creation_path(&token).await?, "sys/wrapping/wrap");
    assert_eq!(wrapping.unwrap(&token).await?.decode::<Json>()?, value);

    let mut watch = client.watch("secret/shop/");
    watch.connect().await?;
    client.token_auth().revoke_self().await?;
    kv.write("shop/a", &value, None).await?;
    timeout(MINUTE, watch.next()).await??;
    assert_eq!(client.discover().await?, 1);
    Ok(())
}

async fn signed_jwt(root: &Client) -> String {
    let claims = [r#"{"alg":"ES256"}"#, r#"{"sub":"a","iat":1,"exp":9999999999}"#]
        .map(|part| URL_SAFE_NO_PAD.encode(part))
        .join(".");
    let signed = post(
        root,
        "transit/sign/jwt",
        json!({ "input": STANDARD.encode(&claims), "marshaling_algorithm": "jws" }),
    )
    .await;
    claims + &signed["signature"].as_str().expect("a text").replace("vault:v1:", ".")
}

#[tokio::test]
async fn typed_calls_and_every_login_work() -> anyhow::Result<()> {
    let cluster = Cluster::ready_with_tls(1).await;
    let root =
        set_up(&[cluster.nodes[0].api.clone()], cluster.api_ca.as_ref(), &cluster.keys.root_token)
            .await;
    typed_calls(&root).await?;
    logins(&cluster, &root).await
}

async fn logins(cluster: &Cluster, root: &Client) -> anyhow::Result<()> {
    let file = |name: &str, text: &str| {
        std::fs::write(cluster.dir().join(name), text).map(|()| cluster.dir().join(name))
    };
    let issued =
        root.pki("pki").issue("shop", &CertificateRequest::new("a.test").ttl(MINUTE * 10)).await?;
    post(root, "transit/keys/jwt", json!({ "type": "ecdsa-p256" })).await;
    let keys: Json = root.read("transit/keys/jwt").await?.expect("a key").decode()?;
    for kind in ["cert", "jwt", "userpass"] {
        post(root, &format!("sys/auth/{kind}"), json!({ "type": kind })).await;
    }
    for (path, body) in [
        (
            "auth/cert/certs/shop",
            json!({ "certificate": issued.issuing_ca, "token_policies": "shop" }),
        ),
        ("auth/userpass/users/ada", json!({ "password": "canary-ada", "token_policies": "shop" })),
        ("auth/jwt/config", json!({ "jwt_validation_pubkeys": [keys["keys"]["1"]["public_key"]] })),
        (
            "auth/jwt/role/shop",
            json!({ "role_type": "jwt", "user_claim": "sub", "bound_subject": "a", "token_policies": "shop" }),
        ),
    ] {
        post(root, path, body).await;
    }
    let jwt = signed_jwt(root).await;
    let (certificate, key) =
        (file("c", &issued.certificate)?, file("k", issued.private_key.expect("a key").expose())?);
    let token = root.token_auth().create(json!({ "policies": ["shop"] })).await?.client_token;
    for client in [
        root.login(Cert::role("shop").files(certificate, key)).await?,
        root.login(Userpass::new("ada", "canary-ada")).await?,
        root.login(Jwt::new("shop", &jwt)).await?,
        // Its request is that of a JWT login.
        root.login(Kubernetes::role("shop").mount("auth/jwt").token_file(file("j", &jwt)?)).await?,
        root.login(TokenFile::new(file("t", token.expose())?)).await?,
    ] {
        assert_eq!(
            client.token_auth().lookup_self().await?["policies"],
            json!(["default", "shop"])
        );
    }
    Ok(())
}

#[tokio::test]
async fn cli_and_agent_use_only_the_proxy_that_is_meant_for_them() -> anyhow::Result<()> {
    let cluster = Cluster::ready(1).await;
    // A node accepts the absolute URLs that a proxy gets, and nothing listens at the address.
    let (node, closed) =
        (&cluster.nodes[0].api, &format!("http://{}", holdfast_ports::free_address()));
    std::fs::write(
        cluster.dir().join("agent.hcl"),
        "exit_after_auth = true\ntemplate {\ncontents = \"a\"\ndestination = \"out\"\n}",
    )?;
    let run = |arguments: &str, address: &str, proxy: (&str, &str)| {
        let mut command = program(&holdfast_tests::binary(), cluster.dir());
        command.args(arguments.split(' ')).envs([
            proxy,
            ("HOLDFAST_ADDR", address),
            ("HOLDFAST_TOKEN", &cluster.keys.root_token),
        ]);
        tokio::process::Command::from(command)
    };
    for arguments in ["token lookup", "agent --config agent.hcl"] {
        must_succeed(run(arguments, closed, ("HOLDFAST_PROXY_ADDR", node))).await;
        must_succeed(run(arguments, closed, ("VAULT_HTTP_PROXY", node))).await;
        must_succeed(run(arguments, node, ("HTTP_PROXY", closed))).await;
    }
    let failed = run("token lookup", closed, ("HTTPS_PROXY", node)).output().await?;
    assert!(String::from_utf8(failed.stderr)?.contains("set HOLDFAST_PROXY_ADDR"));
    Ok(())
}

/// The example `shop`, which gets orders without a break.
struct Shop {
    receipt: watch::Receiver<Json>,
    errors: tokio::task::JoinHandle<String>,
}

impl Shop {
    async fn start(
        application: &Path,
        root: &Client,
        postgres: &DatabaseServer,
        addresses: &[String],
        ca: Option<&String>,
    ) -> Self {
        let table =
            "CREATE TABLE orders (id int PRIMARY KEY, card text); GRANT ALL ON orders TO PUBLIC";
        postgres.sql("admin", "canary-admin", table).expect("a table");
        let url = format!(
            "postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{}/postgres?sslmode=disable",
            postgres.port
        );
        let create =
            "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'";
        post(root, "sys/mounts/db", json!({ "type": "database" })).await;
        let config = json!({
            "plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "connection_url": url,
            "username": "admin", "password": "canary-admin",
        });
        post(root, "db/config/main", config).await;
        // The first renewal reaches the maximum, which leaves 7 s to replace the account while a node hangs.
        let role = json!({ "db_name": "main", "creation_statements": create, "default_ttl": 20, "max_ttl": 21 });
        post(root, "db/roles/shop", role).await;
        let mut command = tokio::process::Command::from(program(application, Path::new("/")));
        command
            .envs([("ROLE_ID", "role"), ("SECRET_ID", "canary")])
            .env("VAULT_ADDR", addresses.join(","));
        command.envs(ca.map(|pem| ("VAULT_CACERT_BYTES", pem)));
        command.env("DATABASE", format!("host=127.0.0.1 port={} dbname=postgres", postgres.port));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("a process");
        let (sender, receipt) = watch::channel(Json::Null);
        let errors = tokio::spawn(async move {
            let mut orders = child.stdin.take().expect("a pipe");
            let mut receipts = BufReader::new(child.stdout.take().expect("a pipe")).lines();
            for id in 1.. {
                let order = json!({ "kind": "Buy", "id": id, "card": "4242", "price": 1.5 });
                drop(orders.write_all(format!("{order}\n").as_bytes()).await);
                let Ok(Some(line)) = receipts.next_line().await else {
                    break;
                };
                let receipt: Json = serde_json::from_str(&line).expect("a receipt");
                assert_eq!(receipt["number"], id, "each write takes effect once");
                sender.send_replace(receipt);
            }
            String::from_utf8_lossy(&child.wait_with_output().await.expect("an end").stderr)
                .into_owned()
        });
        let mut shop = Self { receipt, errors };
        shop.changes("number", async {}).await;
        shop
    }

    /// Waits until the receipts have another value in this field than before the action.
    async fn changes(&mut self, field: &str, action: impl Future) {
        let before = self.receipt.borrow()[field].clone();
        action.await;
        let changed = timeout(MINUTE, self.receipt.wait_for(|now| now[field] != before));
        let runs = changed.await.expect(field).is_ok();
        assert!(runs, "the shop has failed: {:?}", (&mut self.errors).await);
    }

    async fn sees_new_secret(&mut self, root: &Client, merchant: &str) {
        let stripe = json!({ "merchant": merchant, "key": "test", "fee": 94.52706955539223 });
        let write = async {
            root.kv2("secret").write("shop/stripe", &stripe, None).await.expect("a write")
        };
        self.changes("merchant", write).await;
    }

    async fn outlives_its_credentials(&mut self, root: &Client, postgres: &DatabaseServer) {
        let first = self.receipt.borrow().clone();
        for prefix in ["auth/approle/login", "db/creds/shop"] {
            self.changes(
                "account",
                post(root, &format!("sys/leases/revoke-prefix/{prefix}"), json!({})),
            )
            .await;
        }
        let account = self.receipt.borrow()["account"].as_str().expect("a name").to_owned();
        let query = format!("SELECT rolname FROM pg_roles WHERE rolname = '{account}'");
        self.sees_new_secret(root, "after the revocation").await;
        while postgres.sql("admin", "canary-admin", &query).expect("rows").contains(&account) {
            self.changes("number", async {}).await;
        }
        self.changes("number", async {}).await;
        if self.receipt.borrow()["certificate"] == first["certificate"] {
            self.changes("certificate", async {}).await;
        }
    }
}

#[tokio::test]
async fn application_notices_no_fault() {
    let Some((application, postgres)) =
        client_program("HOLDFAST_SDK_APP").zip(DatabaseServer::postgres())
    else {
        return;
    };
    let mut cluster = Cluster::ready_with_tls(3).await;
    let (ca, leader) = (cluster.api_ca.clone(), cluster.leader().await);
    let mut addresses: Vec<String> = cluster.nodes.iter().map(|node| node.api.clone()).collect();
    addresses.rotate_left(leader - 1);
    let root = set_up(&addresses, ca.as_ref(), &cluster.keys.root_token).await;
    let mut shop = Shop::start(&application, &root, &postgres, &addresses, ca.as_ref()).await;
    cluster.node(leader).kill();
    shop.sees_new_secret(&root, "after the kill").await;
    cluster.start_unsealed(leader).await;
    // The shop uses one of them.
    for id in 1..=3 {
        cluster.node(id).signal("STOP");
        shop.sees_new_secret(&root, &format!("without node {id}")).await;
        shop.changes("number", async {}).await;
        cluster.node(id).signal("CONT");
        cluster.leader().await;
    }
    shop.outlives_its_credentials(&root, &postgres).await;

    let large = r#"{"data":{"merchant":"m","key":"k","n":123456789012345678901234567890}}"#;
    post(&root, "secret/data/shop/stripe", large.parse().expect("JSON")).await;
    let errors = timeout(MINUTE, shop.errors).await.expect("an end").expect("a text");
    assert!(errors.contains("`arbitrary_precision`"), "{errors}");
}

#[tokio::test]
async fn application_and_typed_calls_work_with_vault() {
    let Some((application, programs)) = client_program("HOLDFAST_SDK_APP")
        .zip(client_program("HOLDFAST_VAULT"))
        .filter(|_| is_isolated())
    else {
        return;
    };
    let Some(postgres) = DatabaseServer::postgres() else {
        return;
    };
    let vault = Vault::start(&programs).await;
    let addresses = [vault.address.clone()];
    let root = set_up(&addresses, None, ROOT_TOKEN).await;
    let mut shop = Shop::start(&application, &root, &postgres, &addresses, None).await;
    typed_calls(&root).await.expect("typed calls");
    shop.outlives_its_credentials(&root, &postgres).await;
}
