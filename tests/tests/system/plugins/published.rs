//! The published KV, OpenLDAP and Kerberos plugins, unmodified. Vault runs the same files, and must answer the same.

use super::{checksum, install, programs, text};
use crate::vault::server::{Vault, is_isolated, program};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_databases::Directory;
use holdfast_tests::{
    Cluster, Http, Process, client_program, eventually, free_port, must_succeed, printed,
    run_with_input,
};
use serde_json::{Value as Json, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) const KV: &str = holdfast_tests::KV_PLUGIN;
pub(super) const LDAP: &str = "vault-plugin-secrets-openldap";
pub(super) const KERBEROS: &str = "vault-plugin-auth-kerberos";
/// Members that differ between any two runs. Only their presence is compared.
const RANDOM: &str = "request_id lease_id created_time updated_time deletion_time password last_password ttl \
    last_vault_rotation last_bind_password_rotation username distinguished_names client_token accessor entity_id mount_type actor client_id";

/// Holdfast and Vault, each with one plugin in its directory.
struct PluginPair {
    cluster: Cluster,
    vault: Vault,
    vault_cli: PathBuf,
    follower: usize,
    sha256: String,
}

impl PluginPair {
    async fn new(plugin: &str) -> Option<Self> {
        let (file, of_vault) = (programs()?.join(plugin), client_program("HOLDFAST_VAULT")?);
        let mut cluster = Cluster::configured(3);
        install(&mut cluster, "unused", &[(&file, plugin)]);
        let config = cluster.dir().join("vault.hcl");
        fs::write(&config, format!("plugin_directory = {:?}", cluster.dir().join("plugins1")))
            .expect("a file");
        let vault = Vault::start_with(&of_vault, &[format!("-config={}", config.display())]).await;
        let cluster = cluster.made_ready().await;
        let follower = cluster.followers().await[0];
        Some(Self {
            cluster,
            vault,
            vault_cli: of_vault.join("vault"),
            follower,
            sha256: checksum(&file),
        })
    }

    /// The address, the root token and a client of Vault, and then of a follower.
    fn sides(&self) -> [(String, &str, Http); 2] {
        let address = self.cluster.nodes[self.follower - 1].api.clone();
        [
            (self.vault.address.clone(), crate::vault::server::ROOT_TOKEN, self.vault.root.clone()),
            (address, &self.cluster.keys.root_token, self.cluster.root(self.follower)),
        ]
    }

    /// Runs Vault's CLI against one side.
    async fn cli(&self, side: usize, line: &str) {
        let (address, token, _) = &self.sides()[side];
        let mut command = program(&self.vault_cli, self.cluster.dir());
        command.args(line.split(' ')).env("VAULT_ADDR", address).env("VAULT_TOKEN", token);
        must_succeed(command.into()).await;
    }

    /// Sends each side its request, and returns the bodies.
    async fn compare(&self, method: &str, path: &str, bodies: [Json; 2]) -> [Json; 2] {
        let mut answers = Vec::new();
        for ((_, _, client), body) in self.sides().into_iter().zip(bodies) {
            let media =
                if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
            let client = client.with_header("content-type", media);
            answers
                .push(client.send(method, path, Some(body).filter(|body| !body.is_null())).await);
        }
        let (vault, own) = (&answers[0], &answers[1]);
        assert_eq!(
            (vault.status, comparable(&vault.body)),
            (own.status, comparable(&own.body)),
            "{method} {path}"
        );
        [vault.body.clone(), own.body.clone()]
    }

    /// Each line is `METHOD PATH [BODY]`.
    async fn compare_lines(&self, lines: &str) {
        for line in lines.trim().lines() {
            let mut words = line.trim().splitn(3, ' ');
            let (method, path) = (words.next().expect("a method"), words.next().expect("a path"));
            let body =
                words.next().map_or(Json::Null, |body| serde_json::from_str(body).expect("JSON"));
            self.compare(method, path, [body.clone(), body]).await;
        }
    }
}

fn comparable(body: &Json) -> Json {
    let member = |(name, value): (&String, &Json)| {
        let value = match (name.as_str(), value) {
            // Vault puts some errors into a list, and Holdfast begins them with the plugin's name.
            ("errors", Json::Array(errors)) => errors
                .iter()
                .map(|error| {
                    let error = text(error).trim().trim_start_matches("1 error occurred:\n\t* ");
                    let own =
                        error.strip_prefix("plugin vault-").and_then(|rest| rest.split_once(": "));
                    own.map_or(error, |(_, rest)| rest)
                        .split_whitespace()
                        .collect::<Vec<_>>()
                        .join(" ")
                })
                .collect(),
            _ if RANDOM.split_whitespace().any(|random| random == name) => {
                json!(!value.is_null() && value != "")
            }
            _ => comparable(value),
        };
        (name.clone(), value)
    };
    body.as_object().map_or_else(|| body.clone(), |members| members.iter().map(member).collect())
}

#[tokio::test]
async fn kv_plugin_answers_as_in_vault() {
    let Some(pair) = PluginPair::new(KV).await else {
        return;
    };
    for side in 0..2 {
        pair.cli(side, &format!("plugin register -sha256={} secret {KV}", pair.sha256)).await;
        pair.cli(side, &format!("secrets enable -path=two {KV}")).await;
        pair.cli(side, "write two/old from=1").await;
        // For a new mount, Vault accepts this option only with its built-in KV engine.
        pair.cli(side, "secrets tune -options=version=2 two").await;
        let client = &pair.sides()[side].2;
        eventually("the upgrade", || async { client.get("two/config").await.status == 200 }).await;
        assert_eq!(client.data("sys/mounts/two").await["running_sha256"], pair.sha256);
        pair.cli(side, "kv put two/by/cli a=1").await;
    }
    let lines = r#"
        POST two/config {"max_versions":3}
        GET two/config
        GET two/data/old
        POST two/data/a/b {"data":{"n":12345678901234567890,"nested":{"list":[1,null,"é"]}}}
        POST two/data/a/b {"data":{"n":2},"options":{"cas":0}}
        POST two/data/a/b {"data":{"n":2},"options":{"cas":1},"unknown":1}
        POST two/data/a/c {}
        PATCH two/data/a/b {"data":{"n":null,"m":3}}
        PATCH two/data/none {"data":{"m":3}}
        GET two/data/a/b
        GET two/data/a/b?version=1
        GET two/data/a/b?version=many
        GET two/subkeys/a/b?version=1&depth=1
        GET two/data/none
        LIST two/metadata
        LIST two/metadata/a/
        LIST two/metadata/none
        LIST two/data/a
        DELETE two/data/a/b
        GET two/data/a/b
        POST two/undelete/a/b {"versions":[3]}
        POST two/destroy/a/b {"versions":[1]}
        POST two/metadata/a/b {"custom_metadata":{"owner":"a"}}
        GET two/metadata/a/b
        DELETE two/metadata/a/b
        LIST two/metadata
        GET two/unknown
        DELETE two/config"#;
    pair.compare_lines(lines).await;
}

#[tokio::test]
async fn terraform_registers_and_mounts_a_plugin() {
    let (Some(terraform), Some(programs)) = (client_program("HOLDFAST_TERRAFORM"), programs())
    else {
        return;
    };
    let mut cluster = Cluster::configured(1);
    install(&mut cluster, "terraform", &[(&programs.join(KV), KV)]);
    let (cluster, sha256) = (cluster.made_ready().await, checksum(&programs.join(KV)));
    let home = cluster.dir().join("terraform");
    let plugin = json!({ "type": "secret", "name": KV, "command": KV, "sha256": sha256, "version": "v0.25.0" });
    let resources = json!({ "vault_plugin": { "kv": plugin }, "vault_mount": { "one": { "path": "one", "type": "${vault_plugin.kv.name}" } } });
    fs::write(home.join("main.tf.json"), json!({ "resource": resources }).to_string()).unwrap();
    let run = async |line: &str| {
        let mut command = program(&terraform.join("terraform"), &home);
        command
            .args(line.split(' '))
            .env("VAULT_ADDR", &cluster.nodes[0].api)
            .env("VAULT_TOKEN", &cluster.keys.root_token);
        must_succeed(command.into()).await;
    };
    run(&format!("init -plugin-dir={}", terraform.join("../plugins").display())).await;
    run("apply -auto-approve").await;
    cluster.root(1).write("one/a", json!({ "a": 1 })).await;
    let read = cluster.root(1).get("one/a").await.expect(200).body;
    assert_eq!([&read["data"], &read["lease_id"]], [&json!({ "a": 1 }), &json!("")]);
    run("plan -detailed-exitcode").await;
    run("destroy -auto-approve").await;
}

/// Whether a directory accepts a password. Holdfast's own LDAP auth method asks it.
pub(super) async fn binds(root: &Http, directory: &Directory, user: &str, password: &Json) -> bool {
    let config = json!({ "url": directory.url, "userdn": "ou=people,dc=example", "userattr": "uid", "groupfilter": "" });
    root.write("auth/ldap/config", config).await;
    root.post(&format!("auth/ldap/login/{user}"), json!({ "password": password })).await.status
        == 200
}

pub(super) fn ldap_config(directory: &Directory) -> Json {
    json!({ "url": directory.url, "binddn": "cn=manager,dc=example", "bindpass": "canary-manager", "userdn": "ou=people,dc=example" })
}

pub(super) fn ldap_role() -> Json {
    let dn = "dn: uid={{.Username}},ou=people,dc=example";
    json!({
        "creation_ldif": format!("{dn}\nobjectClass: inetOrgPerson\ncn: a\nsn: b\nuserPassword: {{{{.Password}}}}"),
        "deletion_ldif": format!("{dn}\nchangetype: delete"),
        "username_template": "v{{random 12 | lowercase}}", "default_ttl": "10m", "max_ttl": "1h",
    })
}

#[tokio::test]
async fn ldap_plugin_answers_as_in_vault_and_manages_accounts() {
    let (Some(pair), Some(first), Some(second)) =
        (PluginPair::new(LDAP).await, Directory::start(), Directory::start())
    else {
        return;
    };
    let (directories, root) = ([first, second], pair.cluster.root(1));
    root.enable_auth("ldap").await;
    for side in 0..2 {
        pair.cli(side, &format!("plugin register -sha256={} secret {LDAP}", pair.sha256)).await;
        pair.cli(side, &format!("secrets enable -path=dir {LDAP}")).await;
    }
    pair.compare_lines("GET dir/config\nPOST dir/config {}\nGET dir/creds/none").await;
    pair.compare("POST", "dir/config", directories.each_ref().map(ldap_config)).await;
    let role = ldap_role();
    let lines = format!(
        r#"
        POST dir/role/web {role}
        GET dir/role/web
        LIST dir/role
        POST dir/static-role/alice {{"dn":"uid=alice,ou=people,dc=example","username":"alice","rotation_period":"5s"}}
        POST dir/static-role/wrong {{"username":"alice"}}
        GET dir/static-role/alice
        POST dir/rotate-root {{}}"#
    );
    pair.compare_lines(&lines).await;
    let issued = pair.compare("GET", "dir/creds/web", [Json::Null, Json::Null]).await;
    let (user, password) = (text(&issued[1]["data"]["username"]), &issued[1]["data"]["password"]);
    assert!(binds(&root, &directories[1], user, password).await);
    let leases = |increment: u64| {
        issued
            .each_ref()
            .map(|body| json!({ "lease_id": body["lease_id"], "increment": increment }))
    };
    pair.compare("POST", "sys/leases/renew", leases(0)).await;
    pair.compare("POST", "sys/leases/renew", leases(1200)).await;

    // The new leader's process takes over the lease and the timer.
    root.write("sys/step-down", json!({})).await;
    root.write("sys/leases/revoke", json!({ "lease_id": issued[1]["lease_id"] })).await;
    assert!(!binds(&root, &directories[1], user, password).await);
    let current = async || root.data("dir/static-cred/alice").await["password"].take();
    let before = current().await;
    eventually("a rotation", || async {
        let now = current().await;
        now != before && binds(&root, &directories[1], "alice", &now).await
    })
    .await;
    let scheduled = root.post("dir/config", json!({ "rotation_period": 3600 })).await;
    assert!(scheduled.text.contains("does not support automated rotation"), "{}", scheduled.text);
}

/// A realm in which `alice` has a ticket. Returns its KDC, and the keytab of `HTTP/localhost`.
pub(super) async fn start_realm(dir: &Path) -> (Process, Vec<u8>) {
    let (port, at) = (free_port(), dir.display());
    let config = format!(
        "[libdefaults]\ndefault_realm = EXAMPLE\ndns_lookup_kdc = false\ndns_canonicalize_hostname = false\nqualify_shortname = \"\"\n\
         [realms]\nEXAMPLE = {{\nkdc = 127.0.0.1:{port}\nkdc_listen = 127.0.0.1:{port}\nkdc_tcp_listen = 127.0.0.1:{port}\n\
         database_name = {at}/principals\nkey_stash_file = {at}/stash\ndisable_pac = true\n}}\n"
    );
    fs::write(dir.join("krb5.conf"), config).expect("a file");
    must_succeed(in_realm(dir, "/usr/sbin/kdb5_util", &["create", "-s", "-P", "master"]).into())
        .await;
    for query in [
        "addprinc -pw correct alice",
        "addprinc -randkey HTTP/localhost",
        "ktadd -k keytab HTTP/localhost",
    ] {
        must_succeed(in_realm(dir, "/usr/sbin/kadmin.local", &["-p", "admin", "-q", query]).into())
            .await;
    }
    let kdc = Process::start(in_realm(dir, "/usr/sbin/krb5kdc", &["-n"]), &dir.join("kdc.log"));
    let has_ticket =
        || run_with_input(&mut in_realm(dir, "kinit", &["alice"]), b"correct\n").status.success();
    eventually("a ticket", || async { has_ticket() }).await;
    (kdc, fs::read(dir.join("keytab")).expect("a keytab"))
}

fn in_realm(dir: &Path, name: &str, arguments: &[&str]) -> Command {
    let mut command = program(name.as_ref(), dir);
    command.args(arguments).env("KRB5CCNAME", dir.join("tickets"));
    command
        .env("KRB5_CONFIG", dir.join("krb5.conf"))
        .env("KRB5_KDC_PROFILE", dir.join("krb5.conf"));
    command
}

/// The bodies for `config` and `config/ldap`.
pub(super) fn kerberos_config(keytab: &[u8], directory: &Directory) -> [Json; 2] {
    let config = json!({ "keytab": STANDARD.encode(keytab), "service_account": "HTTP/localhost" });
    let ldap = json!({
        "url": directory.url, "binddn": "cn=search,dc=example", "bindpass": "canary-search", "userattr": "uid",
        "userdn": "ou=people,dc=example", "groupdn": "ou=groups,dc=example", "token_ttl": "10m",
    });
    [config, ldap]
}

/// Logs `alice` in at `auth/krb`.
pub(super) fn negotiate(dir: &Path, address: &str) -> Json {
    let url = format!("{}/v1/auth/krb/login", address.replace("127.0.0.1", "localhost"));
    let done =
        in_realm(dir, "curl", &["-sS", "--negotiate", "-u", ":", "-X", "POST", &url]).output();
    let done = done.expect("curl runs");
    serde_json::from_slice(&done.stdout).unwrap_or_else(|_| panic!("{}", printed(&done)))
}

#[tokio::test]
async fn kerberos_plugin_answers_as_in_vault_and_logs_in() {
    if programs().is_none() || client_program("HOLDFAST_VAULT").is_none() || !is_isolated() {
        return;
    }
    let (Some(pair), Some(directory)) = (PluginPair::new(KERBEROS).await, Directory::start())
    else {
        return;
    };
    let dir = pair.cluster.dir();
    let (_kdc, keytab) = start_realm(dir).await;
    for side in 0..2 {
        pair.cli(side, &format!("plugin register -sha256={} auth {KERBEROS}", pair.sha256)).await;
        let headers =
            "-passthrough-request-headers=Authorization -allowed-response-headers=www-authenticate";
        pair.cli(side, &format!("auth enable -path=krb {headers} {KERBEROS}")).await;
    }
    let [config, ldap] = kerberos_config(&keytab, &directory);
    let lines = format!(
        r#"
        POST auth/krb/login {{}}
        POST auth/krb/config {config}
        GET auth/krb/config
        POST auth/krb/config/ldap {ldap}
        POST auth/krb/groups/Ops {{"policies":"operators"}}
        LIST auth/krb/groups
        GET auth/krb/login
        POST auth/krb/login {{}}"#
    );
    pair.compare_lines(&lines).await;
    let logins = pair.sides().map(|(address, ..)| negotiate(dir, &address));
    assert_eq!(logins[1]["auth"]["policies"], json!(["default", "operators"]), "{}", logins[1]);
    for member in ["policies", "metadata", "lease_duration", "renewable", "token_type", "orphan"] {
        assert_eq!(logins[0]["auth"][member], logins[1]["auth"][member], "{member}");
    }
    let challenge = pair.cluster.http(pair.follower).get("auth/krb/login").await.expect(401);
    assert_eq!(challenge.header("www-authenticate"), Some("Negotiate"));
}
