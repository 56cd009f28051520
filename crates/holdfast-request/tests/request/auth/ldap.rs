//! Tests of LDAP with OpenLDAP's server.

use crate::database_servers::{Directory, certificates};
use crate::fixture::{TestCluster, expect_denied, expect_ok, expect_refusal};
use holdfast_contract::{Refusal, Reply};
use serde_json::{Value as Json, json};

/// Settings with an account for searches, over TLS.
fn searching(directory: &Directory) -> Json {
    json!({
        "url": format!("ldap://localhost:1,{}", directory.url), "starttls": true, "certificate": directory.ca,
        "binddn": "cn=search,dc=example", "bindpass": "canary-search",
        "userdn": "ou=people,dc=example", "userattr": "uid", "groupdn": "ou=groups,dc=example",
    })
}

async fn open(settings: Json) -> TestCluster {
    let cluster = TestCluster::open().await;
    let root = &cluster.root;
    cluster
        .node
        .post(root, "sys/auth/ldap", json!({ "type": "ldap" }))
        .await;
    cluster.node.post(root, "auth/ldap/config", settings).await;
    let ops = json!({ "policies": "ops" });
    cluster.node.post(root, "auth/ldap/groups/OPS", ops).await;
    cluster
}

async fn login(cluster: &TestCluster, user: &str, password: &str) -> Result<Reply, Refusal> {
    let path = format!("auth/ldap/login/{user}");
    let body = json!({ "password": password });
    cluster.other.write("", &path, body).await
}

#[tokio::test(flavor = "multi_thread")]
async fn login_returns_policies_of_directorys_groups() {
    let Some(directory) = Directory::start() else {
        return;
    };
    let cluster = open(searching(&directory)).await;
    let root = &cluster.root;
    let own = json!({ "policies": "own", "groups": "extra" });
    cluster.node.post(root, "auth/ldap/users/alice", own).await;
    let extra = json!({ "policies": "more" });
    cluster
        .node
        .post(root, "auth/ldap/groups/extra", extra)
        .await;
    let mounts = cluster.node.data(root, "sys/auth").await;
    let staff = json!({ "name": "staff", "type": "external", "policies": "staff" });
    let staff = cluster
        .node
        .post(root, "identity/group", staff)
        .await
        .data
        .unwrap();
    let alias = json!({ "name": "Ops", "canonical_id": staff["id"],
        "mount_accessor": mounts["ldap/"]["accessor"] });
    cluster.node.post(root, "identity/group-alias", alias).await;

    let auth = expect_ok(login(&cluster, "ALICE", "correct").await)
        .auth
        .unwrap();
    assert_eq!(auth.token_policies, ["default", "more", "ops", "own"]);
    assert_eq!(auth.identity_policies, ["staff"]);
    let auth = expect_ok(login(&cluster, "lee, bo", "correct").await)
        .auth
        .unwrap();
    assert_eq!(auth.policies, ["default"]);

    let nested = json!({ "use_token_groups": true });
    cluster.node.post(root, "auth/ldap/config", nested).await;
    let nested = json!({ "policies": "nested" });
    cluster
        .node
        .post(root, "auth/ldap/groups/nested", nested)
        .await;
    let auth = expect_ok(login(&cluster, "alice", "correct").await)
        .auth
        .unwrap();
    assert_eq!(auth.token_policies, ["default", "more", "nested", "own"]);
    let shown = Json::from(cluster.node.data(root, "auth/ldap/config").await).to_string();
    assert!(
        shown.contains("cn=search") && !shown.contains("canary"),
        "{shown}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn all_wrong_credentials_get_the_same_answer() {
    let Some(directory) = Directory::start() else {
        return;
    };
    let account = searching(&directory);
    let mut direct = account.clone();
    direct["binddn"] = json!("");
    for settings in [account, direct] {
        let cluster = open(settings).await;
        expect_ok(login(&cluster, "alice", "correct").await);
        expect_ok(login(&cluster, "lee, bo", "correct").await);
        for (user, password) in [
            ("alice", "wrong"),
            ("nobody", "correct"),
            ("*", "correct"),
            ("ali*", "correct"),
            ("alice)(uid=*", "correct"),
            ("alice,ou=people", "correct"),
        ] {
            let refusal = expect_refusal(login(&cluster, user, password).await);
            assert!(
                matches!(refusal, Refusal::LoginFailed { .. }),
                "{user}: {refusal}"
            );
        }
        // Directories answer a bind without a password with success.
        let refusal = expect_refusal(login(&cluster, "alice", "").await);
        assert_eq!(refusal.to_string(), "missing password");
        // Spaces do not matter to the directory, nor to the lockout.
        for _ in 0..5 {
            expect_refusal(login(&cluster, "lee, bo", "wrong").await);
        }
        expect_denied(login(&cluster, "lee, bo", "correct").await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_requires_user_and_same_policies() {
    let Some(directory) = Directory::start() else {
        return;
    };
    let cluster = open(searching(&directory)).await;
    let token = expect_ok(login(&cluster, "alice", "correct").await)
        .auth
        .unwrap()
        .client_token;
    let renew = async |path: &str, change: Json| {
        cluster.post(path, change).await;
        let path = "auth/token/renew-self";
        cluster.other.write(&token, path, json!({})).await
    };
    let config = "auth/ldap/config";
    expect_ok(renew(config, json!({})).await);
    let gone = renew(config, json!({ "userdn": "ou=groups,dc=example" })).await;
    assert!(
        expect_refusal(gone)
            .to_string()
            .contains("does not have the user")
    );
    expect_ok(renew(config, json!({ "userdn": "ou=people,dc=example" })).await);
    let changed = renew("auth/ldap/groups/ops", json!({ "policies": "more" })).await;
    assert!(
        expect_refusal(changed)
            .to_string()
            .contains("policies have changed")
    );
}

#[tokio::test]
async fn password_of_the_account_stays_with_its_directory() {
    let account = json!({ "url": "ldaps://directory.example", "binddn": "cn=search", "bindpass": "canary-search" });
    let cluster = open(account).await;
    let change = |body| {
        let root = &cluster.root;
        cluster.node.write(root, "auth/ldap/config", body)
    };
    let moved = change(json!({ "url": "ldaps://evil.example" })).await;
    assert!(expect_refusal(moved).to_string().contains("given again"));
    expect_ok(change(json!({ "url": "ldaps://other.example", "bindpass": "x" })).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_directory_gets_no_password() {
    let Some(directory) = Directory::start() else {
        return;
    };
    let mut settings = searching(&directory);
    settings["certificate"] = json!(certificates(tempfile::tempdir().unwrap().path()));
    let cluster = open(settings).await;
    let refusal = expect_refusal(login(&cluster, "alice", "correct").await);
    let text = refusal.to_string();
    assert!(matches!(refusal, Refusal::Upstream(_)), "{text}");
    assert!(
        text.contains("certificate") && !text.contains("localhost"),
        "{text}"
    );
}

/// OpenLDAP binds only by DN, so the name and the domain are chosen to form one: `cn=ann@corp,ou=people,dc=example`.
#[tokio::test(flavor = "multi_thread")]
async fn user_of_upndomain_needs_an_entry_below_userdn() {
    let Some(directory) = Directory::start() else {
        return;
    };
    let dn = "cn=ann@corp,ou=people,dc=example";
    let settings =
        json!({ "url": directory.url, "userdn": dn, "upndomain": "corp,ou=people,dc=example" });
    let cluster = open(settings).await;
    let refusal = expect_refusal(login(&cluster, "cn=ann", "correct").await);
    assert!(
        refusal.to_string().contains("allow_missing_user_entry"),
        "{refusal}"
    );
    let refusal = expect_refusal(login(&cluster, "cn=ann", "wrong").await);
    assert_eq!(
        refusal.to_string(),
        "invalid credentials: invalid username or password"
    );
    for setting in ["enable_samaccountname_login", "allow_missing_user_entry"] {
        let set = |on: bool| cluster.post("auth/ldap/config", json!({ setting: on }));
        set(true).await;
        expect_ok(login(&cluster, "cn=ann", "correct").await);
        set(false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn case_sensitive_names_match_only_their_own_spelling() {
    let Some(directory) = Directory::start() else {
        return;
    };
    let mut settings = searching(&directory);
    settings["case_sensitive_names"] = json!(true);
    let cluster = open(settings).await;
    for (path, policy) in [("groups/Ops", "exact"), ("users/Alice", "own")] {
        let path = format!("auth/ldap/{path}");
        cluster.post(&path, json!({ "policies": policy })).await;
    }
    for (user, expected) in [
        ("Alice", &["default", "exact", "own"][..]),
        ("alice", &["default", "exact"]),
    ] {
        let auth = expect_ok(login(&cluster, user, "correct").await)
            .auth
            .unwrap();
        assert_eq!(auth.token_policies, expected);
        assert_eq!(auth.metadata.unwrap(), [("username".into(), user.into())]);
        let renew = "auth/token/renew-self";
        cluster
            .node
            .post(&auth.client_token, renew, json!({}))
            .await;
    }
    let rules = r#"path "auth/ldap/*" { capabilities = ["read"] }
        path "auth/ldap/groups/Ops" { capabilities = ["deny"] }"#;
    let token = cluster.token_with(rules).await;
    for name in ["Ops", "OPS"] {
        expect_denied(
            cluster
                .node
                .read(&token, &format!("auth/ldap/groups/{name}"))
                .await,
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rotate_root_replaces_the_password_or_keeps_one_that_works() {
    let Some(directory) = Directory::start() else {
        return;
    };
    let (config, rotate) = ("auth/ldap/config", "auth/ldap/config/rotate-root");
    let cluster = open(searching(&directory)).await;
    // This account may not change its password.
    assert_eq!(cluster.post(rotate, json!({})).await.status, Some(502));
    expect_ok(login(&cluster, "alice", "correct").await);
    let manager = json!({ "binddn": "cn=manager,dc=example", "bindpass": "canary-manager" });
    cluster.post(config, manager.clone()).await;
    for _ in 0..2 {
        assert_eq!(cluster.post(rotate, json!({})).await.status, None);
        expect_ok(login(&cluster, "alice", "correct").await);
    }
    cluster
        .post(config, json!({ "rotation_url": directory.url }))
        .await;
    let moved = expect_refusal(cluster.write(rotate, json!({})).await);
    assert!(
        moved.to_string().contains("together with bindpass"),
        "{moved}"
    );
    cluster.post(config, manager).await;
    let old = expect_refusal(login(&cluster, "alice", "correct").await);
    assert!(
        old.to_string().contains("does not accept the account"),
        "{old}"
    );
}
