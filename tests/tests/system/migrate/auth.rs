//! Auth methods: their records read the same, and clients log in with the credentials that they have.

use super::source::Move;
use crate::vault::server::pem_variables;
use holdfast_databases::Directory;
use holdfast_tests::Http;
use rcgen::{KeyPair, PKCS_RSA_SHA256};
use serde_json::{Value as Json, json};

const TOKEN: &str = r#""token_policies":["writer","reader"],"token_ttl":60,"token_max_ttl":600,
    "token_explicit_max_ttl":700,"token_period":30,"token_num_uses":5,"token_no_default_policy":true,
    "token_bound_cidrs":["127.0.0.1","10.0.0.0/8","::1"],"token_type":"service","alias_metadata":{"k":"v"}"#;
const OLD: &str = r#""policies":"reader","ttl":50,"max_ttl":500"#;
const ROLE: &str = "auth/approle/role/app";

async fn enable(pair: &Move, kinds: &str) {
    for kind in kinds.split(' ') {
        pair.write(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
    }
}

/// The paths and bodies in `auth.txt`.
fn writes(address: &str) -> Vec<(String, Json)> {
    let pem = pem_variables();
    let key = KeyPair::generate_for(&PKCS_RSA_SHA256).expect("a key");
    let file = json!({
        "type": "service_account", "project_id": "p", "client_email": "a@example.com", "client_id": "1",
        "private_key_id": "k", "private_key": key.serialize_pem(),
    });
    let mut text = include_str!("auth.txt").to_owned();
    for (name, value) in [
        ("$CERTIFICATE", pem["certificate"].clone()),
        ("$PRIVATE_KEY", pem["private_key"].clone()),
        ("$PUBLIC_KEY", key.public_key_pem()),
        ("$KEY_FILE", file.to_string()),
        ("$ISSUER", format!("{address}/v1/identity/oidc")),
    ] {
        text = text.replace(name, &json!(value).to_string());
    }
    let write = |line: &str| {
        let (path, body) = line.split_once(' ').expect("a path and a body");
        let body = body.replace("$TOKEN", TOKEN).replace("$OLD", OLD);
        let body: Json = serde_json::from_str(&body).expect("JSON");
        (format!("auth/{path}"), body)
    };
    text.lines().filter(|line| !line.starts_with('#')).map(write).collect()
}

/// The `auth` of a login; null if it is refused.
async fn log_in(server: &Http, path: &str, body: Json) -> Json {
    let mut answer = server.post(&format!("auth/{path}"), body).await;
    assert!(
        [200, 400].contains(&answer.status.as_u16()) || answer.text.contains("migrate status"),
        "{}",
        answer.text
    );
    answer.body["auth"].take()
}

/// Checks that a login has the entity of one in Vault, and that Vault's token can be renewed.
async fn check_same_client(pair: &Move, old: &Json, new: &Json) {
    assert!(old["entity_id"].as_str().is_some_and(|id| !id.is_empty()));
    for field in ["entity_id", "token_policies", "metadata"] {
        assert_eq!(new[field], old[field], "{field}");
    }
    let client = pair.new.with_token(old["client_token"].as_str().expect("a token"));
    client.post("auth/token/renew-self", json!({})).await.expect(200);
}

async fn secret_id(pair: &Move, body: Json) -> Json {
    pair.write(&format!("{ROLE}/secret-id"), body).await["data"].take()
}

async fn use_secret_id(server: &Http, secret: &Json) -> Json {
    let body = json!({ "role_id": "canary-role", "secret_id": secret["secret_id"] });
    log_in(server, "approle/login", body).await
}

/// Posts one member of a secret ID's response to a route of the role.
async fn ask(server: &Http, route: &str, secret: &Json, field: &str) -> Json {
    let body = json!({ field: secret[field] });
    let mut answer = server.post(&format!("{ROLE}/{route}"), body).await;
    assert!(answer.status.is_success(), "{}", answer.text);
    answer.body["data"].take()
}

async fn check_same_lookup(pair: &Move, secret: &Json) {
    let before = ask(&pair.old, "secret-id/lookup", secret, "secret_id").await;
    let after = ask(&pair.new, "secret-id/lookup", secret, "secret_id").await;
    for (name, value) in before.as_object().expect("data") {
        match value.as_str().filter(|_| name.ends_with("_time")) {
            // The servers differ in time zone and precision.
            Some(time) => assert!(after[name].as_str().expect("a time").contains(&time[13..19])),
            None => assert_eq!(&after[name], value, "{name}"),
        }
    }
}

fn names(report: &Json, list: &str) -> Vec<String> {
    let remarks = report[list].as_array().expect("a list").iter();
    remarks.map(|remark| remark["what"].to_string()).collect()
}

#[tokio::test]
async fn every_record_moves_while_other_systems_are_unreachable() {
    let Some(mut pair) = Move::start().await else {
        return;
    };
    enable(&pair, "approle userpass cert jwt oidc kubernetes ldap github aws gcp azure").await;
    let mut expected = Vec::new();
    for (path, body) in writes(&pair.address) {
        pair.write(&path, body).await;
        let data = pair.old.data(&path).await;
        expected.push((path, data));
    }
    let file = pair.snapshot();
    // Vault is also the OIDC provider.
    pair.vault = None;
    let ran = pair.run(&[file.as_str()], &pair.shares[..2].join("\n"));
    assert_eq!(ran.code, 0, "{}", ran.text);
    for (path, old) in expected {
        let new = pair.new.data(&path).await;
        for (name, value) in old.as_object().expect("data") {
            assert_eq!(&new[name], value, "{path}: {name}");
        }
    }
}

#[tokio::test]
async fn secret_ids_keep_working_and_never_get_uses_back() {
    let Some(pair) = Move::start().await else {
        return;
    };
    enable(&pair, "approle").await;
    // The refused logins below would lock the role out, as they do in Vault.
    let lockout = json!({ "user_lockout_config": { "lockout_disable": true } });
    pair.write("sys/auth/approle/tune", lockout).await;
    let role =
        json!({ "role_id": "canary-role", "token_policies": "reader", "local_secret_ids": true });
    pair.write(ROLE, role).await;
    let full = json!({
        "num_uses": 6, "ttl": 900, "metadata": r#"{"a":"b"}"#, "cidr_list": "127.0.0.0/8",
        "token_bound_cidrs": "127.0.0.0/8",
    });
    let counted = secret_id(&pair, full).await;
    let spent = secret_id(&pair, json!({ "num_uses": 2 })).await;
    let elsewhere = secret_id(&pair, json!({ "cidr_list": "10.0.0.0/8" })).await;
    let by_value = secret_id(&pair, json!({ "num_uses": 9 })).await;
    let by_accessor = secret_id(&pair, json!({})).await;
    let in_vault = secret_id(&pair, json!({})).await;
    let old = use_secret_id(&pair.old, &counted).await;
    pair.migrate(&[], 0);

    let list = format!("{ROLE}/secret-id");
    let listed = pair.new.list(&list).await.expect(200).body["data"]["keys"].take();
    let listed = listed.as_array().expect("accessors");
    assert!(listed.len() == 6 && listed.contains(&counted["secret_id_accessor"]));
    check_same_lookup(&pair, &counted).await;
    check_same_client(&pair, &old, &use_secret_id(&pair.new, &counted).await).await;
    assert!(use_secret_id(&pair.new, &elsewhere).await.is_null());
    for secret in [&spent, &spent, &by_value, &by_accessor, &in_vault] {
        assert!(use_secret_id(&pair.new, secret).await.is_object());
    }
    ask(&pair.new, "secret-id/destroy", &by_value, "secret_id").await;
    let accessor = "secret_id_accessor";
    ask(&pair.new, "secret-id-accessor/destroy", &by_accessor, accessor).await;

    for secret in [&counted, &spent, &by_value] {
        assert!(use_secret_id(&pair.old, secret).await.is_object());
    }
    ask(&pair.old, "secret-id/destroy", &in_vault, "secret_id").await;
    pair.write(ROLE, json!({ "token_ttl": 77 })).await;
    for flags in [&[][..], &["--overwrite"]] {
        pair.migrate(flags, 0);
        pair.same(ROLE, &[]).await;
        let found = ask(&pair.new, "secret-id-accessor/lookup", &counted, accessor).await;
        assert_eq!(found["secret_id_num_uses"], 3);
        for secret in [&spent, &by_value, &by_accessor, &in_vault] {
            assert!(use_secret_id(&pair.new, secret).await.is_null());
        }
    }

    // A role that is created again has none of the old secret IDs.
    let own = pair.new.post(&list, json!({})).await.expect(200).body["data"].take();
    pair.old.delete(ROLE).await.expect(204);
    pair.write(ROLE, json!({ "role_id": "canary-role" })).await;
    let fresh = secret_id(&pair, json!({})).await;
    pair.migrate(&[], 0);
    for (secret, is_valid) in [(&counted, false), (&own, false), (&fresh, true)] {
        assert_eq!(use_secret_id(&pair.new, secret).await.is_object(), is_valid);
    }
}

#[tokio::test]
async fn people_keep_their_entities_and_changed_passwords() {
    let Some(pair) = Move::start().await else {
        return;
    };
    let Some(directory) = Directory::start() else {
        return;
    };
    enable(&pair, "userpass ldap").await;
    let password = |text: &str| json!({ "password": text });
    for user in ["ann", "bob", "eve"] {
        let body = json!({ "password": "canary-1", "token_policies": "default,reader" });
        pair.write(&format!("auth/userpass/users/{user}"), body).await;
    }
    // The alias is not the name that the user types.
    let config = json!({
        "url": directory.url, "binddn": "cn=search,dc=example", "bindpass": "canary-search",
        "userdn": "ou=people,dc=example", "userattr": "sn", "userfilter": "(uid={{.Username}})",
        "groupdn": "ou=groups,dc=example",
    });
    pair.write("auth/ldap/config", config).await;
    pair.write("auth/ldap/users/alice", json!({ "policies": "own" })).await;
    pair.write("auth/ldap/groups/ops", json!({ "policies": "ops" })).await;
    let mut logins = Vec::new();
    for (path, text) in [("userpass/login/ann", "canary-1"), ("ldap/login/alice", "correct")] {
        logins.push((path, text, log_in(&pair.old, path, password(text)).await));
    }
    pair.migrate(&[], 0);
    for (path, text, old) in logins {
        check_same_client(&pair, &old, &log_in(&pair.new, path, password(text)).await).await;
    }

    pair.new.post("auth/userpass/users/bob/password", password("canary-here")).await.expect(204);
    for user in ["ann", "bob"] {
        pair.write(&format!("auth/userpass/users/{user}/password"), password("canary-2")).await;
    }
    pair.old.delete("auth/userpass/users/eve").await.expect(204);
    let conflicts = names(&pair.migrate(&[], 4), "conflicts");
    assert!(conflicts.len() == 1 && conflicts[0].contains("users/bob"), "{conflicts:?}");
    for (user, text, is_valid) in [
        ("ann", "canary-1", false),
        ("ann", "canary-2", true),
        ("bob", "canary-here", false),
        ("eve", "canary-1", false),
    ] {
        let auth = log_in(&pair.new, &format!("userpass/login/{user}"), password(text)).await;
        assert_eq!(auth.is_object(), is_valid, "{user} {text}");
    }
}

#[tokio::test]
async fn role_stays_behind_with_a_restriction_that_cannot_be_enforced() {
    let Some(pair) = Move::start().await else {
        return;
    };
    enable(&pair, "aws").await;
    let bound = |name: &str| {
        let arn = format!("arn:aws:iam::123456789012:role/{name}");
        json!({ "bound_iam_principal_arn": arn, "resolve_aws_unique_ids": false })
    };
    let mut socket = bound("web");
    socket["token_bound_cidrs"] = "/run/socket".into();
    let refused = [
        ("auth/aws/role/machine", json!({ "auth_type": "ec2", "bound_ami_id": "ami-1" })),
        ("auth/aws/role/socket", socket),
    ];
    pair.write("auth/aws/role/plain", bound("team/*")).await;
    for (path, body) in &refused {
        pair.write(path, body.clone()).await;
    }
    let omitted = names(&pair.migrate(&[], 4), "omitted");
    assert_eq!(omitted.len(), refused.len(), "{omitted:?}");
    for (path, _) in refused {
        assert!(omitted.iter().any(|what| what.contains(path)), "{omitted:?}");
        pair.new.get(path).await.expect(404);
    }
    pair.same("auth/aws/role/plain", &[]).await;

    // Without the configuration, the role would accept requests that lack the header.
    let config = json!({ "iam_server_id_header_value": "x".repeat(300) });
    pair.write("auth/aws/config/client", config).await;
    pair.write("auth/aws/role/later", bound("web")).await;
    pair.migrate(&[], 4);
    pair.new.get("auth/aws/role/later").await.expect(404);
}
