//! What commands say to people who got stuck.

use crate::members::Machine;
use holdfast_tests::{Cluster, Http, binary, until};
use serde_json::json;
use std::process::{Command, Output};
use std::time::Duration;

/// Runs a command with no other settings than an address and a token.
fn run(cluster: &Cluster, token: &str, args: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.args(args).env_clear().env("HOME", cluster.dir());
    command.env("HOLDFAST_ADDR", &cluster.nodes[0].api);
    command.env("HOLDFAST_TOKEN", token);
    command.output().expect("the program must start")
}

/// The output of a command that must succeed.
#[track_caller]
fn shown(done: &Output) -> String {
    assert!(done.status.success(), "{done:?}");
    String::from_utf8_lossy(&done.stdout).into_owned()
}

/// The errors of a command that must fail.
#[track_caller]
fn errors(done: &Output) -> String {
    assert!(!done.status.success(), "{done:?}");
    String::from_utf8_lossy(&done.stderr).into_owned()
}

#[tokio::test]
async fn refused_command_names_one_cause() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let made = root.write("auth/token/create", json!({ "policies": ["default"] })).await;
    let token = made["auth"]["client_token"].as_str().expect("a token");
    let denied = |token: &str, cause: &str| {
        let text = errors(&run(&cluster, token, &["kv", "get", "secret/app"]));
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines.len() == 2 && lines[1].contains(cause), "{text}");
    };
    denied("", "You are not logged in: `holdfast login`.");
    denied(token, "your policies do not allow this");
    root.write("auth/token/revoke", json!({ "token": token })).await;
    denied(token, "Your token has expired or was revoked");
    let missing = |args: &[&str], text: &str| {
        let shown = errors(&run(&cluster, &cluster.keys.root_token, args));
        assert!(shown.contains(text), "{shown}");
    };
    missing(&["kv", "get", "secret/app/nope"], "no secret at secret/app/nope");
    root.write("secret/data/app/db", json!({ "data": { "a": 1 } })).await;
    let version = ["kv", "get", "--version", "7", "secret/app/db"];
    missing(&version, "secret/app/db, or it has no version 7");
    let mistyped = ["kv", "get", "--namespace", "tema", "secret/app/db"];
    missing(&mistyped, "Check the namespace tema");
    root.write("sys/namespaces/tema", json!({})).await;
    missing(&mistyped, "holdfast secrets enable");
    missing(&["kv", "get", "nowhere/app"], "holdfast secrets enable");
    let user = ["write", "auth/userpass/users/a", "password=b"];
    missing(&user, "holdfast auth enable userpass");
    let method = json!({ "type": "kubernetes" });
    root.write("sys/auth/kubernetes", method).await;
    let config = json!({ "kubernetes_host": "https://a.invalid", "disable_local_ca_jwt": true });
    root.write("auth/kubernetes/config", config).await;
    let pod = ["write", "auth/kubernetes/login", "role=a", "jwt=b"];
    missing(&pod, "The login was refused");
    let login = errors(&run(&cluster, "", &["login", token]));
    assert!(login.contains("does not accept this token"), "{login}");
}

#[tokio::test]
async fn offline_commands_need_no_files_of_a_lost_cluster() {
    let cluster = Cluster::ready(1).await;
    let folder = cluster.dir().join("saved");
    std::fs::create_dir(&folder).expect("a folder");
    let (folder, token) = (folder.to_str().expect("a path"), &cluster.keys.root_token);
    let file = format!("{folder}/a.snap");
    shown(&run(&cluster, token, &["operator", "snapshot", "save", &file]));
    for name in ["CACERT", "CAPATH", "CLIENT_CERT"] {
        let operator = |line: &str| {
            let mut command = Command::new(binary());
            command.arg("operator").args(line.split(' ')).env_clear();
            command.env("HOLDFAST_ADDR", &cluster.nodes[0].api);
            command.env(format!("HOLDFAST_{name}"), format!("{folder}/lost.pem"));
            command.output().expect("the program must start")
        };
        for (line, text) in [
            (format!("snapshot list {folder}"), "a.snap"),
            (format!("snapshot verify {file} --json"), "records"),
            (format!("raft snapshot inspect {file} --json"), "records"),
            ("generate-root --decode AwMD --otp bbb".to_owned(), "aaa"),
        ] {
            assert!(shown(&operator(&line)).contains(text), "{line}");
        }
        for line in ["snapshot list", &format!("snapshot inspect {file} --contents")] {
            let text = errors(&operator(line));
            assert!(text.contains("lost.pem") && text.contains(name), "{text}");
        }
    }
}

#[tokio::test]
async fn path_in_wrong_form_is_corrected() {
    let cluster = Cluster::ready(1).await;
    let holdfast = |args: &[&str]| run(&cluster, &cluster.keys.root_token, args);
    let put = shown(&holdfast(&["kv", "put", "secret/app/db", "a=1"]));
    assert!(put.contains("secret/app/db (in policies: secret/data/app/db)"));
    for args in [
        &["kv", "get", "secret/data/app/db"][..],
        &["kv", "put", "secret/data/app/db", "a=2"],
        &["kv", "delete", "secret/data/app/db"],
    ] {
        let text = errors(&holdfast(args));
        assert!(text.contains("Did you mean secret/app/db?"), "{text}");
    }
    let file = cluster.dir().join("app.hcl");
    std::fs::write(&file, "path \"secret/app/*\" { policy = \"read\" }").expect("a file");
    let lint = ["policy", "lint", "--server", file.to_str().expect("a path")];
    let found = holdfast(&lint);
    let text = String::from_utf8_lossy(&found.stdout);
    assert!(text.contains("secret/data/app/*"), "{found:?}");
    let read = errors(&holdfast(&["read", "secret/app/db"]));
    assert!(read.contains("`holdfast kv get secret/app/db`"), "{read}");
    // A secret can really have such a name.
    let named = ["--mount", "secret", "data/app"];
    shown(&holdfast(&[&["kv", "put"][..], &named, &["a=3"]].concat()));
    shown(&holdfast(&[&["kv", "get"][..], &named].concat()));
}

#[tokio::test]
async fn administrator_enrolls_user_who_cannot_log_in() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let method = json!({ "method_name": "phone", "issuer": "Acme" });
    let rule = json!({ "mfa_method_ids": ["phone"], "auth_method_types": ["userpass"] });
    for (path, body) in [
        ("sys/auth/userpass", json!({ "type": "userpass" })),
        ("auth/userpass/users/alice", json!({ "password": "correct" })),
        ("identity/mfa/method/totp", method),
        ("identity/mfa/login-enforcement/people", rule),
    ] {
        root.write(path, body).await;
    }
    let login = ["login", "--method", "userpass", "alice", "password=correct"];
    let needed = errors(&run(&cluster, "", &login));
    assert!(needed.contains("MFA passcode"), "{needed}");
    let login = [&login[..], &["--mfa", "phone:000000"]].concat();
    let refused = errors(&run(&cluster, "", &login));
    let next = "holdfast mfa enroll phone --for";
    assert!(refused.contains(next), "{refused}");

    let administer = |args: &[&str]| run(&cluster, &cluster.keys.root_token, args);
    let enroll = ["mfa", "enroll", "phone", "--for", "alice", "--json"];
    assert!(shown(&administer(&enroll)).contains("otpauth://"));
    let wrong = errors(&run(&cluster, "", &login));
    assert!(wrong.contains("the MFA code is wrong"), "{wrong}");
    assert_eq!(wrong.lines().count(), 1, "{wrong}");
    // After the loss of the phone.
    let again = errors(&administer(&enroll));
    assert!(again.contains("holdfast mfa remove phone alice"), "{again}");
    let removed = shown(&administer(&["mfa", "remove", "phone", "alice"]));
    assert!(removed.contains(&format!("{next} alice")), "{removed}");
    assert!(shown(&administer(&enroll)).contains("otpauth://"));
}

/// Creates the user alice, who logs in once. Returns the id of the entity.
async fn alice(root: &Http) -> String {
    let password = json!({ "password": "correct" });
    let method = json!({ "type": "userpass" });
    root.write("sys/auth/userpass", method).await;
    root.write("auth/userpass/users/alice", password.clone()).await;
    let login = root.write("auth/userpass/login/alice", password).await;
    login["auth"]["entity_id"].as_str().expect("an id").to_owned()
}

#[tokio::test]
async fn ambiguous_name_of_leaked_entity_is_refused() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let user = alice(&root).await;
    let revoke = |entity: &str| {
        let args = ["incident", "revoke", "--dry-run", "--entity", entity];
        run(&cluster, &cluster.keys.root_token, &args)
    };
    let plan = shown(&revoke("alice"));
    let found = "Login names: alice\nTokens to revoke: 1\n";
    assert!(plan.contains(found), "{plan}");
    let named = root.write("identity/entity/name/alice", json!({})).await;
    let named = named["data"]["id"].as_str().expect("an id");
    let text = errors(&revoke("alice"));
    assert!(text.contains(&user) && text.contains(named), "{text}");
    assert_eq!(shown(&revoke(&user)), plan);
    assert!(shown(&revoke(named)).contains("Login names: none\n"));
}

#[tokio::test]
async fn revoked_user_can_be_let_in_again() {
    let cluster = Cluster::ready(1).await;
    let user = alice(&cluster.root(1)).await;
    let administer = |args: &[&str]| run(&cluster, &cluster.keys.root_token, args);
    let revoke = ["incident", "revoke", "--yes", "--entity", "alice"];
    let done = shown(&administer(&revoke));
    let login = ["login", "--method", "userpass", "alice", "password=correct"];
    let refused = errors(&run(&cluster, "", &login));
    assert!(refused.contains("the user is disabled"), "{refused}");
    let entity = format!("identity/entity/id/{user}");
    let next = ["write", entity.as_str(), "disabled=false"];
    let command = format!("`holdfast {}`", next.join(" "));
    assert!(done.contains(&command), "{done}");
    shown(&administer(&next));
    shown(&run(&cluster, "", &login));
}

#[tokio::test]
async fn plain_address_of_tls_node_is_corrected() {
    let parent = tempfile::tempdir().expect("a directory");
    let mut node = Machine::new(&parent, "node");
    node.start(&[]);
    let corrected = format!("this server speaks HTTPS: use https://{}\n", node.address);
    until("the node to listen", Duration::from_secs(20), || async {
        let mut status = Command::new(binary());
        let address = format!("http://{}", node.address);
        status.arg("status").env_clear().env("HOLDFAST_ADDR", address);
        let refused = errors(&status.output().expect("an output"));
        if refused.ends_with(&corrected) { Ok(()) } else { Err(refused) }
    })
    .await;
}
