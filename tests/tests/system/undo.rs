//! Brings mounts and policies back with the CLI, while the cluster serves.

use crate::everything;
use crate::verdicts::assert_rule_fails;
use holdfast_databases::DatabaseServer;
use holdfast_tests::{Cluster, Http, binary, eventually, printed};
use serde_json::{Value as Json, json};
use std::process::Stdio;
use tokio::process::Command;

fn command(cluster: &Cluster, line: &str) -> Command {
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.api.as_str()));
    let mut command = Command::new(binary());
    command
        .args(line.split(' '))
        .current_dir(cluster.dir())
        .stdin(Stdio::null())
        .env("HOLDFAST_ADDR", addresses.join(","))
        .env("HOLDFAST_TOKEN", &cluster.keys.root_token);
    command
}

/// Runs a command that must succeed and print a text.
async fn run(cluster: &Cluster, line: &str, expected: &str) {
    let done = command(cluster, line).output().await.unwrap();
    let text = printed(&done);
    assert!(done.status.success() && text.contains(expected), "{line}: {text}");
}

pub(crate) async fn rekey(cluster: &Cluster) {
    let root = cluster.root(1);
    root.write(
        "sys/rekey/init",
        json!({ "secret_shares": 1, "secret_threshold": 1, "require_verification": true }),
    )
    .await;
    let mut made = Json::Null;
    for share in &cluster.keys.shares[..cluster.keys.threshold] {
        made = root.post("sys/rekey/update", json!({ "key": share })).await.body;
    }
    root.write(
        "sys/rekey/verify",
        json!({ "key": made["keys"][0], "nonce": made["verification_nonce"] }),
    )
    .await;
}

/// The secrets engines, among which must be one of each type.
async fn engines(root: &Http) -> serde_json::Map<String, Json> {
    let mut mounts = root.get("sys/mounts").await.body["data"].as_object().unwrap().clone();
    mounts.retain(|path, _| !["sys/", "identity/", "cubbyhole/"].contains(&path.as_str()));
    for kind in
        root.get("sys/internal/ui/types").await.body["data"]["secret"].as_object().unwrap().keys()
    {
        assert!(
            mounts.values().any(|mount| kind.starts_with(mount["type"].as_str().unwrap())),
            "{kind}"
        );
    }
    mounts
}

/// Requests that only a resumed mount serves.
async fn assert_served(root: &Http, is_paused: bool) {
    let code = root.data("totp/code/shop").await;
    for (path, body) in [
        ("totp/code/shop", Some(code)),
        ("pki/issue/web", Some(json!({ "common_name": "c.example.com" }))),
        ("ssh/issue/dev", Some(json!({ "key_type": "ed25519" }))),
        ("ssh/creds/otp", Some(json!({ "ip": "10.0.0.1" }))),
        ("database/creds/app", None),
        ("database/static-creds/app", None),
        ("database/rotate-role/app", Some(json!({}))),
    ] {
        let answer = root.send(if body.is_some() { "POST" } else { "GET" }, path, body).await;
        let is_served = answer.status.is_success() && answer.body["data"]["valid"] != false;
        assert_eq!(
            (answer.text.contains("resume --mount"), is_served),
            (is_paused, !is_paused),
            "{path}: {}",
            answer.status
        );
    }
}

#[tokio::test]
async fn every_engine_returns_from_a_snapshot_before_a_rekey() {
    let Some(postgres) = DatabaseServer::postgres() else {
        return;
    };
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    // Later formats add no engine, but a migration, which holds work back.
    let mut requests = everything::write(&root, &postgres, 6).await;
    let mounts = engines(&root).await;
    // Static roles are rotated.
    requests.retain(|line| {
        mounts.keys().any(|path| line.contains(&format!(" {path}")))
            && !line.contains("/static-")
            && !line.contains("/rotation/")
    });
    requests.extend(
        mounts
            .keys()
            .map(|path| format!("-uuid -accessor GET sys/mounts/{}", path.trim_end_matches('/'))),
    );
    let checks = everything::record(&root, requests).await;
    let otp = root.write("ssh/creds/otp", json!({ "ip": "10.0.0.1" })).await["data"].take();
    run(&cluster, "operator snapshot save old.snap", "").await;
    root.write("database/rotate-role/app", json!({})).await;
    rekey(&cluster).await;
    for path in mounts.keys() {
        run(&cluster, &format!("secrets disable {path} --yes"), "can be undone until").await;
        run(&cluster, &format!("secrets purge {path} --yes"), "Purged").await;
        run(
            &cluster,
            &format!("operator snapshot restore old.snap --mount {path} --yes"),
            "is paused",
        )
        .await;
    }
    assert_served(&root, true).await;
    assert_rule_fails("recovery", "pki/ is paused", &cluster).await;
    for path in mounts.keys() {
        run(&cluster, &format!("operator resume --mount {path}"), "Resumed").await;
    }
    eventually("a valid static password", async || {
        let answer = root.get("database/static-creds/app").await;
        answer.body["data"]["password"]
            .as_str()
            .is_some_and(|password| postgres.sql("static", password, "SELECT 1").is_ok())
    })
    .await;
    everything::verify(&root, &checks).await;
    assert_served(&root, false).await;
    root.post("ssh/verify", json!({ "otp": otp["key"] })).await.expect(400);
}

async fn crl_number(root: &Http, mount: &str) -> u64 {
    let pem = root.get(&format!("{mount}/crl/pem")).await.expect(200).text;
    let der = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap().1.contents;
    x509_parser::parse_x509_crl(&der).unwrap().1.crl_number().unwrap().try_into().unwrap()
}

#[tokio::test]
async fn commands_say_what_a_restore_would_lose() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    root.write("sys/namespaces/t", json!({})).await;
    root.write("t/sys/mounts/pki", json!({ "type": "pki" })).await;
    root.write("t/pki/root/generate/internal", json!({ "common_name": "ca", "key_type": "ec" }))
        .await;
    root.write("t/pki/roles/any", json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" }))
        .await;
    root.write("t/sys/policies/acl/deploy", json!({ "policy": "# old" })).await;
    let issued = root.write("t/pki/issue/any", json!({ "common_name": "a" })).await["data"].take();
    let serial = issued["serial_number"].as_str().unwrap();
    run(&cluster, "operator snapshot save old.snap", "").await;
    root.write("t/pki/revoke", json!({ "serial_number": serial })).await;
    root.write("t/sys/policies/acl/deploy", json!({ "policy": "# new" })).await;
    for (line, expected) in [
        ("operator snapshot inspect old.snap --contents", "t/deploy"),
        ("operator snapshot restore old.snap --dry-run", serial),
        ("operator snapshot restore old.snap --policy t/deploy --dry-run", "# new"),
        ("operator snapshot restore old.snap --policy deploy --namespace t --yes", ": restored"),
        ("operator snapshot restore old.snap --policy t/deploy", "unchanged"),
        ("secrets disable pki --namespace t --yes", "secrets undelete pki"),
        ("secrets list --deleted --namespace t", "pki/"),
        ("secrets undelete pki --namespace t", "Undeleted"),
        ("operator snapshot restore old.snap --mount t/pki --to copy --yes", "another namespace"),
        ("operator resume --mount copy --force", serial),
    ] {
        run(&cluster, line, expected).await;
    }
    crl_numbers_only_grow(root).await;
    failed_preview_does_not_prevent_a_restore(&cluster).await;
}

async fn crl_numbers_only_grow(root: Http) {
    let published = crl_number(&root, "t/pki").await;
    eventually("a later CRL", async || crl_number(&root, "copy").await > published).await;
    let published = crl_number(&root, "copy").await;
    root.delete("sys/mounts/copy").await.expect(204);
    eventually("the original to pass it", async || crl_number(&root, "t/pki").await > published)
        .await;
}

async fn failed_preview_does_not_prevent_a_restore(cluster: &Cluster) {
    let root = cluster.root(1);
    root.write(
        "sys/policies/acl/backup",
        json!({ "policy": r#"path "sys/storage/*" { policy = "sudo" }"# }),
    )
    .await;
    let made = root.post("auth/token/create", json!({ "policies": "backup" })).await.body;
    let line = format!(
        "operator snapshot restore old.snap --yes --token {}",
        made["auth"]["client_token"].as_str().unwrap()
    );
    run(cluster, &line, "comparison with the live state failed").await;
    run(cluster, "operator snapshot restore old.snap --dry-run", "no live state to compare").await;
}

#[tokio::test]
async fn restore_of_a_mount_survives_the_loss_of_its_node_and_leader() {
    let mut cluster = Cluster::ready(3).await;
    let leader = cluster.leader().await;
    let (root, value) =
        (cluster.root(leader % 3 + 1), json!({ "data": { "v": "a".repeat(530_000) } }));
    // Each takes a step of its own.
    for number in 0..40 {
        root.write(&format!("secret/data/{number}"), value.clone()).await;
    }
    run(&cluster, "operator snapshot save old.snap", "").await;
    root.write(
        "sys/audit/file",
        json!({ "type": "file", "options": { "file_path": "audit.log" } }),
    )
    .await;
    let addresses = [leader - 1, leader % 3].map(|at| cluster.nodes[at].api.as_str()).join(",");
    let restoring =
        command(&cluster, "operator snapshot restore old.snap --mount secret --to copy --yes")
            .env("HOLDFAST_ADDR", addresses)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
    let log = cluster.node(leader).data.join("audit/audit.log");
    eventually("some steps", async || {
        std::fs::read_to_string(&log).unwrap_or_default().matches("sys/restore/mount").count() > 8
    })
    .await;
    cluster.node(leader).kill();
    let done = restoring.wait_with_output().await.unwrap();
    assert!(
        done.status.success() && String::from_utf8_lossy(&done.stderr).contains("Retrying"),
        "{done:?}"
    );
    for number in 0..40 {
        assert!(
            root.get(&format!("copy/data/{number}")).await.body["data"]["data"] == value["data"]
        );
    }
}

#[tokio::test]
async fn one_of_many_undeletes_and_purges_wins_after_a_seal() {
    let cluster = Cluster::ready(3).await;
    let root = cluster.root(1);
    for mount in 0..8 {
        root.write(&format!("sys/mounts/m{mount}"), json!({ "type": "kv" })).await;
        root.write(&format!("m{mount}/a"), json!({ "v": mount })).await;
        root.delete(&format!("sys/mounts/m{mount}")).await.expect(204);
    }
    root.write("sys/seal", json!({})).await;
    cluster.wait_for_sealed_nodes(&[1, 2, 3]).await;
    for id in 1..=3 {
        cluster.unseal(id).await;
    }
    for mount in 0..8 {
        let route = &format!("sys/deleted-mounts/m{mount}");
        let purges = |client: usize| mount > 0 && (mount + client).is_multiple_of(2);
        let answers = futures::future::join_all((0..32).map(async |client| {
            let http = cluster.root(client % 3 + 1);
            match purges(client) {
                true => http.delete(route).await,
                false => http.post(route, json!({ "to": format!("m{mount}-{client}") })).await,
            }
        }))
        .await;
        assert_eq!(answers.iter().filter(|one| one.status.is_success()).count(), 1);
        for (client, answer) in answers.iter().enumerate() {
            let read = root.get(&format!("m{mount}-{client}/a")).await;
            if answer.status.is_success() && !purges(client) {
                assert_eq!(read.body["data"]["v"], mount);
            } else {
                read.expect(404);
            }
        }
    }
}

/// Runs a command. Returns its exit code and all that it printed.
async fn outcome(cluster: &Cluster, line: &str) -> (Option<i32>, String) {
    let done = command(cluster, line).output().await.unwrap();
    let text = printed(&done);
    (done.status.code(), text)
}

#[tokio::test]
async fn suggested_undo_acts_in_the_namespace_of_the_mistake() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    root.write("sys/namespaces/t", json!({})).await;
    for flag in ["", " --namespace t"] {
        for line in
            ["secrets enable --path app --version 2 kv", "kv put app/db a=1", "kv delete app/db"]
        {
            run(&cluster, &format!("{line}{flag}"), "").await;
        }
    }
    for line in ["kv get app/db", "secrets disable app --yes"] {
        outcome(&cluster, line).await;
        let (_, text) = outcome(&cluster, &format!("{line} --namespace t")).await;
        let (_, suggested) = text.split_once("holdfast ").unwrap();
        run(&cluster, suggested.split(['`', '\n']).next().unwrap(), "").await;
        root.get("t/app/data/db").await.expect(200);
        root.get("app/data/db").await.expect(404);
    }
}

#[tokio::test]
async fn skipped_versions_are_not_reported_as_changed() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    run(&cluster, "secrets enable --path app --version 2 kv", "").await;
    for _ in 0..2 {
        run(&cluster, "kv put app/db a=1", "").await;
    }
    let policy = r#"path "app/undelete/*" { capabilities = ["update"] }"#;
    root.write("sys/policies/acl/undo", json!({ "policy": policy })).await;
    let mut created = root.post("auth/token/create", json!({ "policies": ["undo"] })).await;
    let token = created.body["auth"]["client_token"].take();
    let restricted = format!("undelete --versions 9 app/db --token {}", token.as_str().unwrap());
    for (line, code, said, unsaid) in [
        ("destroy --versions 1 app/other", 0, "no versions [1]", "Destroyed"),
        ("destroy --versions 1,9 app/db", 0, "Destroyed versions [1] ", "[1, 9]"),
        ("destroy --versions 1 app/db", 0, "Destroyed versions [1] ", "warning"),
        ("delete --versions 2,9 app/db", 0, "no versions [9]", "[2, 9]"),
        ("delete --versions 1 app/db", 0, "destroyed", "Deleted"),
        ("undelete --versions 1 app/other", 2, "do not exist", "Restored"),
        ("undelete --versions 1 app/db --json", 2, "destroyed", "Restored"),
        ("undelete --versions 1,2 app/db", 2, "Restored versions [2] ", "[1, 2]"),
        ("undelete --versions 2 app/db", 0, "Restored versions [2] ", "exist"),
        (&restricted, 0, "unless they do not exist", "error"),
    ] {
        let (exit, text) = outcome(&cluster, &format!("kv {line}")).await;
        assert!(
            exit == Some(code) && text.contains(said) && !text.contains(unsaid),
            "{line}: {exit:?} {text}"
        );
    }
    root.get("app/data/db").await.expect(200);
}
