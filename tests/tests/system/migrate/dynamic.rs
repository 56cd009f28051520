//! The engines for dynamic credentials and static roles, and their leases.

use super::source::Move;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_databases::{DatabaseServer, Directory};
use holdfast_doubles::google;
use holdfast_tests::{Http, eventually};
use serde_json::{Value as Json, json};

/// Nothing listens there.
const NOWHERE: &str = "https://127.0.0.1:1";
const TIMES: [&str; 2] = ["last_vault_rotation", "ttl"];

/// Mounts engines in Vault, and returns a token that can use them.
async fn mount(m: &Move, kinds: &[&str]) -> String {
    for kind in kinds {
        m.write(&format!("sys/mounts/{kind}"), json!({ "type": kind })).await;
    }
    let policy = r#"path "*" { capabilities = ["read", "update"] }"#;
    m.write("sys/policies/acl/app", json!({ "policy": policy })).await;
    let token = m.write("auth/token/create-orphan", json!({ "policies": ["app"] })).await;
    text(&token["auth"]["client_token"])
}

fn text(value: &Json) -> String {
    value.as_str().expect("a text").to_owned()
}

async fn password(http: &Http, path: &str) -> String {
    text(&http.get(path).await.expect(200).body["data"]["password"])
}

/// Migrates a last snapshot after Vault has stopped, so that only Holdfast changes other systems.
fn leave(m: &mut Move) -> Json {
    let file = m.snapshot();
    m.vault = None;
    let ran = m.run(&[file.as_str()], &m.shares[..2].join("\n"));
    assert_eq!(ran.code, 0, "{}", ran.text);
    ran.json
}

fn finish(m: &Move) {
    let ran = m.run(&["finish"], "");
    assert_eq!(ran.code, 0, "{}", ran.text);
}

async fn fill_database(m: &Move, server: &DatabaseServer) {
    let create = "CREATE ROLE app LOGIN; CREATE ROLE batch LOGIN; \
        CREATE ROLE vault LOGIN SUPERUSER PASSWORD 'canary-root'";
    server.sql("admin", "canary-admin", create).expect("the roles");
    let url = format!(
        "postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{}/postgres?sslmode=disable",
        server.port
    );
    let connection = json!({
        "plugin_name": "postgresql-database-plugin", "connection_url": url, "allowed_roles": "*",
        "username": "vault", "password": "canary-root", "max_open_connections": 3,
    });
    m.write("database/config/pg", connection).await;
    m.write("database/rotate-root/pg", json!({})).await;
    let creation = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;
    for (name, ttl) in [("long", 600), ("short", 8)] {
        let role = json!({ "db_name": "pg", "creation_statements": creation, "default_ttl": ttl, "max_ttl": 7200 });
        m.write(&format!("database/roles/{name}"), role).await;
    }
    let app = json!({ "db_name": "pg", "username": "app", "rotation_period": 3600 });
    m.write("database/static-roles/app", app).await;
    let batch = json!({ "db_name": "pg", "username": "batch", "rotation_schedule": "0 3 1 1 *", "rotation_window": 7200 });
    m.write("database/static-roles/batch", batch).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn database_accounts_are_rotated_and_revoked_only_after_finish() {
    let Some(mut m) = Move::start().await else {
        return;
    };
    let Some(server) = DatabaseServer::postgres() else {
        return;
    };
    let token = mount(&m, &["database"]).await;
    fill_database(&m, &server).await;
    let client = m.old.with_token(&token);
    let long = client.get("database/creds/long").await.expect(200).body;
    m.migrate(&[], 0);
    for path in ["config/pg", "roles/long"] {
        m.same(&format!("database/{path}"), &[]).await;
    }
    for path in ["database/static-creds/app", "database/static-creds/batch"] {
        m.same(path, &TIMES).await;
    }
    m.new.get("database/creds/long").await.expect(200);

    m.old.delete("database/static-roles/batch").await.expect(204);
    let often = json!({ "username": "app", "rotation_period": 10 });
    m.write("database/rotate-role/app", json!({})).await;
    m.write("database/static-roles/app", often).await;
    let short = client.get("database/creds/short").await.expect(200).body;
    m.old.delete("database/roles/short").await.expect(204);
    let before = password(&m.old, "database/static-creds/app").await;
    leave(&mut m);
    m.new.get("database/roles/short").await.expect(404);
    m.new.get("database/static-roles/batch").await.expect(404);
    let renew = json!({ "lease_id": long["lease_id"], "increment": 3000 });
    let client = m.new.with_token(&token);
    let renewed = client.post("sys/leases/renew", renew).await;
    assert_eq!(renewed.expect(200).body["lease_duration"], 3000);

    let logs_in = |name: &str, password: &str| server.sql(name, password, "SELECT 1").is_ok();
    let works = |lease: &Json| {
        let data = &lease["data"];
        logs_in(&text(&data["username"]), &text(&data["password"]))
    };
    eventually("the rotation to be due", || async {
        m.new.get("database/static-creds/app").await.body["data"]["ttl"] == 0
    })
    .await;
    assert_eq!(password(&m.new, "database/static-creds/app").await, before);
    assert!(logs_in("app", &before) && works(&short));

    finish(&m);
    eventually("the rotation and the revocation", || async {
        !logs_in("app", &before) && !works(&short)
    })
    .await;
    eventually("the new password", || async {
        let read = m.new.get("database/static-creds/app").await;
        read.body["data"]["password"].as_str().is_some_and(|new| logs_in("app", new))
    })
    .await;
    assert!(works(&long));
    let revoke = json!({ "lease_id": long["lease_id"] });
    m.new.post("sys/leases/revoke", revoke).await.expect(204);
    eventually("the revocation", || async { !works(&long) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_rotation_is_completed_with_the_password_that_vault_chose() {
    let Some(mut m) = Move::start().await else {
        return;
    };
    let Some(server) = DatabaseServer::postgres() else {
        return;
    };
    mount(&m, &["database"]).await;
    fill_database(&m, &server).await;
    let admin = |statement: &str| server.sql("admin", "canary-admin", statement).unwrap();
    admin("ALTER ROLE app RENAME TO away");
    m.old.post("database/rotate-role/app", json!({})).await.expect(500);
    let directory = format!("{}/wal", storage(&m, "database").await);
    let id = text(&m.old.list(&directory).await.expect(200).body["data"]["keys"][0]);
    let entry = m.old.get(&format!("{directory}/{id}")).await.expect(200);
    let entry: Json = serde_json::from_str(&text(&entry.body["data"]["value"])).unwrap();
    let chosen = text(&entry["data"]["new_password"]);

    let report = leave(&mut m);
    assert!(report["notes"].to_string().contains("not finished a rotation"));
    admin("ALTER ROLE away RENAME TO app");
    finish(&m);
    eventually("the rotation", || async {
        m.new.get("database/static-creds/app").await.body["data"]["password"] == chosen
    })
    .await;
    server.sql("app", &chosen, "SELECT 1").unwrap();
}

async fn fill_ldap(m: &Move, directory: &Directory) {
    let config = json!({
        "url": directory.url, "binddn": "cn=manager,dc=example", "bindpass": "canary-manager",
        "userdn": "ou=people,dc=example",
    });
    m.write("ldap/config", config).await;
    m.write("ldap/rotate-root", json!({})).await;
    let role =
        json!({ "username": "search", "dn": "cn=search,dc=example", "rotation_period": 3600 });
    m.write("ldap/static-role/team/search", role).await;
    m.write("ldap/rotate-role/team/search", json!({})).await;
    let dn = "dn: cn={{.Username}},ou=people,dc=example";
    let role = json!({
        "creation_ldif": format!("{dn}\nobjectClass: person\ncn: {{{{.Username}}}}\nsn: s\n"),
        "deletion_ldif": format!("{dn}\nchangetype: delete\n"), "default_ttl": 600,
    });
    m.write("ldap/role/app", role).await;
    m.write("ldap/library/pool", json!({ "service_account_names": "Alice" })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ldap_roles_and_check_outs_move_with_their_passwords() {
    let Some(mut m) = Move::start().await else {
        return;
    };
    let Some(directory) = Directory::start() else {
        return;
    };
    let token = mount(&m, &["ldap"]).await;
    fill_ldap(&m, &directory).await;
    let client = m.old.with_token(&token);
    let account = client.get("ldap/creds/app").await.expect(200).body;
    let (out, back) = ("ldap/library/pool/check-out", "ldap/library/pool/check-in");
    let earlier = client.post(out, json!({})).await.expect(200).body;
    client.post(back, json!({})).await.expect(200);
    let current = client.post(out, json!({})).await.expect(200).body;
    m.migrate(&[], 0);
    for path in ["config", "role/app", "library/pool", "static-cred/team/search"] {
        m.same(
            &format!("ldap/{path}"),
            &[
                "last_vault_rotation",
                "ttl",
                "use_pre111_group_cn_behavior",
                "last_bind_password_rotation",
            ],
        )
        .await;
    }
    m.old.delete("ldap/role/app").await.expect(204);
    leave(&mut m);
    finish(&m);

    // A static role can be created only for an account that exists.
    let probe = json!({ "username": account["data"]["username"], "rotation_period": 3600 });
    let path = "ldap/static-role/probe";
    m.new.post(path, probe.clone()).await.expect(204);
    m.new.delete(path).await.expect(204);
    for lease in [&account, &earlier] {
        let revoke = json!({ "lease_id": lease["lease_id"], "sync": true });
        m.new.post("sys/leases/revoke", revoke).await.expect(204);
    }
    assert!(m.new.post(path, probe).await.text.contains("no such account"));
    let client = m.new.with_token(&token);
    client.post(out, json!({})).await.expect(400);
    let returned = client.post(back, json!({})).await.expect(200).body;
    assert_eq!(returned["data"]["check_ins"], json!(["Alice"]));
    assert_ne!(
        client.post(out, json!({})).await.expect(200).body["data"]["password"],
        current["data"]["password"]
    );
}

/// The path of a mount's records in `sys/raw`.
async fn storage(m: &Move, mount: &str) -> String {
    let found = m.old.get(&format!("sys/mounts/{mount}")).await.expect(200);
    format!("sys/raw/logical/{}", text(&found.body["data"]["uuid"]))
}

/// Stores records that Vault creates only with a real cloud.
async fn plant(m: &Move, key_file: &str) {
    let scopes = ["https://www.googleapis.com/auth/cloud-platform"];
    let roleset = json!({
        "Name": "r", "SecretType": "access_token",
        "RawBindings": r#"resource "projects/proj" { roles = ["roles/viewer"] }"#,
        "Bindings": { "projects/proj": { "roles/viewer": {} } },
        "AccountId": { "Project": "proj", "EmailOrId": google::ROOT },
        "TokenGen": { "KeyName": "k", "B64KeyJSON": STANDARD.encode(key_file), "Scopes": scopes },
    });
    let account = json!({ "Name": "s", "SecretType": "service_account_key", "Project": "proj", "EmailOrId": google::APP });
    let impersonated = json!({ "Name": "i", "Project": "proj", "EmailOrId": google::APP, "TokenScopes": scopes, "Ttl": 600 });
    let role = json!({
        "azure_roles": [{ "role_name": "Reader", "role_id": "/subscriptions/s/r", "scope": "/subscriptions/s" }],
        "azure_groups": [{ "group_name": "g", "object_id": "1" }], "tags": ["a"], "ttl": 60_000_000_000_u64,
    });
    let user = json!({ "name": "s", "id": "1", "username": "u", "rotation_period": 3_600_000_000_000_u64 });
    let key = json!({ "access_key": "AKIA1", "secret_key": "canary-static", "expiration": "2099-01-01T00:00:00Z" });
    for (mount, path, record) in [
        ("gcp", "roleset/r", roleset),
        ("gcp", "static-account/s", account),
        ("gcp", "impersonated-account/i", impersonated),
        ("azure", "roles/r", role),
        ("aws", "static-roles/s", user),
        ("aws", "static-creds/s", key),
    ] {
        let path = format!("{}/{path}", storage(m, mount).await);
        m.write(&path, json!({ "value": record.to_string() })).await;
    }
}

fn settings(key_file: &str) -> Json {
    json!({
        "rabbitmq/config/connection": { "connection_uri": NOWHERE, "username": "u", "password": "canary", "verify_connection": false },
        "rabbitmq/config/lease": { "ttl": 60, "max_ttl": 600 },
        "rabbitmq/roles/r": { "tags": "a", "vhosts": r#"{"/":{"read":"x"}}"#, "vhost_topics": r#"{"/":{"t":{"read":"x"}}}"# },
        "aws/config/root": { "access_key": "AKIA0", "secret_key": "canary", "region": "eu-west-1", "iam_endpoint": NOWHERE, "sts_endpoint": NOWHERE },
        "aws/config/lease": { "lease": "1h", "lease_max": "2h" },
        "aws/roles/user": { "credential_type": "iam_user", "policy_arns": "arn:aws:iam::aws:policy/x", "iam_tags": { "a": "b" }, "user_path": "/a/" },
        "aws/roles/assumed": { "credential_type": "assumed_role", "role_arns": "arn:aws:iam::1:role/x", "default_sts_ttl": 900, "external_id": "e" },
        "aws/roles/old": { "policy": "{}" },
        "azure/config": { "subscription_id": "s", "tenant_id": "t", "client_id": "c", "client_secret": "canary" },
        "gcp/config": { "credentials": key_file, "ttl": 60 },
        "kubernetes/config": { "kubernetes_host": NOWHERE, "service_account_jwt": "canary", "disable_local_ca_jwt": true },
        "kubernetes/roles/r": { "allowed_kubernetes_namespaces": "a", "service_account_name": "a", "token_default_ttl": 700, "extra_labels": { "a": "b" } },
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn cloud_engines_move_without_a_request_and_what_cannot_is_named() {
    let Some(m) = Move::start().await else { return };
    let double = google::start_plain().await;
    mount(&m, &["rabbitmq", "aws", "azure", "gcp", "kubernetes", "database"]).await;
    let settings = settings(&double.key_file);
    for (path, body) in settings.as_object().unwrap() {
        m.write(path, body.clone()).await;
    }
    plant(&m, &double.key_file).await;
    m.migrate(&[], 0);
    assert_eq!(double.count(""), 0);
    for path in settings.as_object().unwrap().keys() {
        // Vault cannot read this one.
        if path != "rabbitmq/config/connection" {
            m.same(path, &[]).await;
        }
    }
    for path in
        ["azure/roles/r", "gcp/roleset/r", "gcp/static-account/s", "gcp/impersonated-account/i"]
    {
        m.same(path, &[]).await;
    }
    m.same("aws/static-creds/s", &["expiration", "ttl"]).await;
    let token = m.new.get("gcp/roleset/r/token").await.expect(200).body;
    assert_eq!(token["data"]["token"], "root-token");
    assert_eq!(double.count("generateAccessToken"), 0);

    let roleset = format!("{}/roleset/r", storage(&m, "gcp").await);
    m.old.delete(&roleset).await.expect(204);
    m.write("aws/roles/user", json!({ "iam_tags": {} })).await;
    let keys = json!({ "db_name": "pg", "credential_type": "rsa_private_key" });
    m.write("database/roles/keys", keys).await;
    let mongo = json!({ "plugin_name": "mongodb-database-plugin", "connection_url": "mongodb://127.0.0.1:1", "verify_connection": false });
    m.write("database/config/mongo", mongo).await;
    let requests = double.count("");
    let report = m.migrate(&[], 4);
    let omitted = report["omitted"].to_string();
    assert!(omitted.contains("role/keys") && omitted.contains("mongo"), "{omitted}");
    assert!(report["notes"].to_string().contains("Database plugins"));
    m.new.get("gcp/roleset/r").await.expect(404);
    assert_eq!(double.count(""), requests);
    let role = m.new.get("aws/roles/user").await.expect(200).body;
    assert_eq!(role["data"]["iam_tags"], Json::Null);
}
