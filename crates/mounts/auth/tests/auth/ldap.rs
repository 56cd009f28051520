//! Tests of LDAP with OpenLDAP's server.

use holdfast_connectors::ldap::{Attribute, Change, Connection, Server};
use holdfast_connectors::outbound::Asker;
use holdfast_contract::{Refusal, Reply};
use holdfast_databases::{Directory, certificates};
use holdfast_fixture::{TestCluster, expect_denied, expect_ok, expect_refusal, expect_text};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// Settings with an account for searches, over TLS.
fn searching(directory: &Directory) -> Json {
    json!({
        "url": format!("ldap://localhost:1,{}", directory.url), "starttls": true, "certificate": directory.ca,
        "binddn": "cn=search,dc=example", "bindpass": "canary-search",
        "userdn": "ou=people,dc=example", "userattr": "uid", "groupdn": "ou=groups,dc=example",
    })
}

async fn open(settings: Json) -> TestCluster {
    let cluster = TestCluster::with_methods(&["ldap"]).await;
    cluster.post("auth/ldap/config", settings).await;
    let ops = json!({ "policies": "ops" });
    cluster.post("auth/ldap/groups/OPS", ops).await;
    cluster
}

async fn login(cluster: &TestCluster, user: &str, password: &str) -> Result<Reply, Refusal> {
    let path = format!("auth/ldap/login/{user}");
    cluster.other.write("", &path, json!({ "password": password })).await
}

#[tokio::test(flavor = "multi_thread")]
async fn login_returns_policies_of_directorys_groups() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(searching(&directory)).await;
    let own = json!({ "policies": "own", "groups": "extra" });
    cluster.post("auth/ldap/users/alice", own).await;
    let extra = json!({ "policies": "more" });
    cluster.post("auth/ldap/groups/extra", extra).await;
    let mounts = cluster.data("sys/auth").await;
    let staff = json!({ "name": "staff", "type": "external", "policies": "staff" });
    let staff = cluster.post_data("identity/group", staff).await;
    let alias = json!({ "name": "Ops", "canonical_id": staff["id"],
        "mount_accessor": mounts["ldap/"]["accessor"] });
    cluster.post("identity/group-alias", alias).await;

    let auth = expect_ok(login(&cluster, "ALICE", "correct").await).auth.unwrap();
    assert_eq!(auth.token_policies, ["default", "more", "ops", "own"]);
    assert_eq!(auth.identity_policies, ["staff"]);
    let auth = expect_ok(login(&cluster, "lee, bo", "correct").await).auth.unwrap();
    assert_eq!(auth.policies, ["default"]);

    let nested = json!({ "use_token_groups": true });
    cluster.post("auth/ldap/config", nested).await;
    let nested = json!({ "policies": "nested" });
    cluster.post("auth/ldap/groups/nested", nested).await;
    let auth = expect_ok(login(&cluster, "alice", "correct").await).auth.unwrap();
    assert_eq!(auth.token_policies, ["default", "more", "nested", "own"]);
    let shown = Json::from(cluster.data("auth/ldap/config").await).to_string();
    assert!(shown.contains("cn=search") && !shown.contains("canary"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_wrong_credentials_get_the_same_answer() {
    let Some(directory) = Directory::start() else { return };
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
            assert!(matches!(refusal, Refusal::LoginFailed { .. }), "{user}: {refusal}");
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
    let Some(directory) = Directory::start() else { return };
    let cluster = open(searching(&directory)).await;
    let token = expect_ok(login(&cluster, "alice", "correct").await).auth.unwrap().client_token;
    let renew = async |path: &str, change: Json| {
        cluster.post(path, change).await;
        cluster.other.write(&token, "auth/token/renew-self", json!({})).await
    };
    let config = "auth/ldap/config";
    expect_ok(renew(config, json!({})).await);
    let gone = renew(config, json!({ "userdn": "ou=groups,dc=example" })).await;
    expect_text(gone, "does not have the user");
    expect_ok(renew(config, json!({ "userdn": "ou=people,dc=example" })).await);
    let changed = renew("auth/ldap/groups/ops", json!({ "policies": "more" })).await;
    expect_text(changed, "policies have changed");
}

#[tokio::test]
async fn password_of_the_account_stays_with_its_directory() {
    let account = json!({ "url": "ldaps://directory.example", "binddn": "cn=search", "bindpass": "canary-search" });
    let cluster = open(account).await;
    let change = |body| cluster.write("auth/ldap/config", body);
    expect_text(change(json!({ "url": "ldaps://evil.example" })).await, "given again");
    expect_ok(change(json!({ "url": "ldaps://other.example", "bindpass": "x" })).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_directory_gets_no_password() {
    let Some(directory) = Directory::start() else { return };
    let mut settings = searching(&directory);
    settings["certificate"] = json!(certificates(tempfile::tempdir().unwrap().path()));
    let cluster = open(settings).await;
    let refusal = expect_refusal(login(&cluster, "alice", "correct").await);
    let text = refusal.to_string();
    assert!(matches!(refusal, Refusal::Upstream(_)), "{text}");
    assert!(text.contains("certificate") && !text.contains("localhost"), "{text}");
}

/// OpenLDAP binds only by DN, so the name and the domain are chosen to form one: `cn=ann@corp,ou=people,dc=example`.
#[tokio::test(flavor = "multi_thread")]
async fn user_of_upndomain_needs_an_entry_below_userdn() {
    let Some(directory) = Directory::start() else { return };
    let dn = "cn=ann@corp,ou=people,dc=example";
    let settings =
        json!({ "url": directory.url, "userdn": dn, "upndomain": "corp,ou=people,dc=example" });
    let cluster = open(settings).await;
    expect_text(login(&cluster, "cn=ann", "correct").await, "allow_missing_user_entry");
    let refusal = expect_refusal(login(&cluster, "cn=ann", "wrong").await);
    assert_eq!(refusal.to_string(), "invalid credentials: invalid username or password");
    for setting in ["enable_samaccountname_login", "allow_missing_user_entry"] {
        let set = |on: bool| cluster.post("auth/ldap/config", json!({ setting: on }));
        set(true).await;
        expect_ok(login(&cluster, "cn=ann", "correct").await);
        set(false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn case_sensitive_names_match_only_their_own_spelling() {
    let Some(directory) = Directory::start() else { return };
    let mut settings = searching(&directory);
    settings["case_sensitive_names"] = json!(true);
    let cluster = open(settings).await;
    for (path, policy) in [("groups/Ops", "exact"), ("users/Alice", "own")] {
        cluster.post(&format!("auth/ldap/{path}"), json!({ "policies": policy })).await;
    }
    for (user, expected) in
        [("Alice", &["default", "exact", "own"][..]), ("alice", &["default", "exact"])]
    {
        let auth = expect_ok(login(&cluster, user, "correct").await).auth.unwrap();
        assert_eq!(auth.token_policies, expected);
        assert_eq!(auth.metadata.unwrap(), [("username".into(), user.into())]);
        let renew = "auth/token/renew-self";
        cluster.node.post(&auth.client_token, renew, json!({})).await;
    }
    let rules = r#"path "auth/ldap/*" { capabilities = ["read"] }
        path "auth/ldap/groups/Ops" { capabilities = ["deny"] }"#;
    let token = cluster.token_with(rules).await;
    for name in ["Ops", "OPS"] {
        expect_denied(cluster.node.read(&token, &format!("auth/ldap/groups/{name}")).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rotate_root_replaces_the_password_or_keeps_one_that_works() {
    let Some(directory) = Directory::start() else { return };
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
    cluster.post(config, json!({ "rotation_url": directory.url })).await;
    expect_text(cluster.write(rotate, json!({})).await, "together with bindpass");
    cluster.post(config, manager).await;
    expect_text(login(&cluster, "alice", "correct").await, "does not accept the account");
}

async fn add_entry(directory: &Directory, dn: &str, attributes: &[(&str, &[&str])]) {
    let server = Server {
        urls: vec![directory.url.clone()],
        connect_timeout: Duration::from_secs(5),
        timeout: Duration::from_secs(5),
        ..Server::default()
    };
    let attribute = |(name, values): &(&str, &[&str])| Attribute {
        name: (*name).to_owned(),
        values: values.iter().map(|one| one.as_bytes().to_vec()).collect(),
    };
    let add =
        Change::Add { dn: dn.to_owned(), attributes: attributes.iter().map(attribute).collect() };
    let mut connection = Asker::process().scope(Connection::open(&server)).await.unwrap();
    assert!(connection.bind("cn=manager,dc=example", "canary-manager").await.unwrap());
    connection.change(&add).await.unwrap();
}

async fn add_person(directory: &Directory, name: &str, uids: &[&str]) {
    let attributes: [(&str, &[&str]); 5] = [
        ("objectClass", &["inetOrgPerson"]),
        ("cn", &[name]),
        ("sn", &["s"]),
        ("uid", uids),
        ("userPassword", &["correct"]),
    ];
    add_entry(directory, &format!("cn={name},ou=people,dc=example"), &attributes).await;
}

/// Creates an entity as the login of an earlier release did.
async fn add_entity(cluster: &TestCluster, alias: &str) -> String {
    let entity = cluster.post_data("identity/entity", json!({})).await;
    let accessor = &cluster.data("sys/auth").await["ldap/"]["accessor"];
    let alias = json!({ "name": alias, "canonical_id": entity["id"], "mount_accessor": accessor });
    cluster.post("identity/entity-alias", alias).await;
    entity["id"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_found_by_the_directorys_spelling() {
    let Some(directory) = Directory::start() else { return };
    add_person(&directory, "one", &["J.Doe", "J.Smith"]).await;
    for (group, member) in [("a", "J.Doe"), ("b", "j.doe"), ("c", "J.Smith"), ("d", "J.DOE")] {
        let attributes: [(&str, &[&str]); 4] = [
            ("objectClass", &["groupOfNames"]),
            ("cn", &[group]),
            ("member", &["cn=none"]),
            ("description", &[member]),
        ];
        add_entry(&directory, &format!("cn={group},ou=groups,dc=example"), &attributes).await;
    }
    let mut settings = searching(&directory);
    // It compares as `memberUid` does, and has the double parentheses that Vault accepts.
    settings["groupfilter"] = json!("((description:caseExactMatch:={{.Username}}))");
    let cluster = open(settings).await;
    for group in ["a", "b", "c", "d"] {
        cluster.post(&format!("auth/ldap/groups/{group}"), json!({ "policies": group })).await;
    }
    for name in ["J.Doe", "J.DOE", "j.smith"] {
        let auth = expect_ok(login(&cluster, name, "correct").await).auth.unwrap();
        assert_eq!(auth.policies, ["a", "b", "c", "default"], "{name}");
        cluster.other.post(&auth.client_token, "auth/token/renew-self", json!({})).await;
    }
    let by_other_attribute = json!({ "userattr": "cn", "userfilter": "(uid={{.Username}})" });
    cluster.post("auth/ldap/config", by_other_attribute).await;
    let auth = expect_ok(login(&cluster, "J.Doe", "correct").await).auth.unwrap();
    assert_eq!(auth.policies, ["a", "b", "default"]);
    cluster.other.post(&auth.client_token, "auth/token/renew-self", json!({})).await;
    let broken = cluster.post("auth/ldap/config", json!({ "groupfilter": "(cn=a" })).await;
    assert!(broken.warnings.is_empty());
    expect_text(login(&cluster, "J.Doe", "correct").await, "groupfilter");
}

#[tokio::test(flavor = "multi_thread")]
async fn entry_with_several_names_is_one_user() {
    let Some(directory) = Directory::start() else { return };
    for name in ["new", "old", "both"] {
        add_person(&directory, name, &[&format!("{name}1"), &format!("{name}2")]).await;
    }
    add_person(&directory, "thief", &["alice", "thief"]).await;
    let cluster = open(searching(&directory)).await;
    let auth = async |name: &str| expect_ok(login(&cluster, name, "correct").await).auth.unwrap();
    let disable = async |id: &str| {
        cluster.post(&format!("identity/entity/id/{id}"), json!({ "disabled": true })).await;
    };

    let new = auth("new2").await.entity_id;
    assert_eq!(auth("new1").await.entity_id, new);
    disable(&new).await;
    expect_denied(login(&cluster, "new2", "correct").await);

    let old = add_entity(&cluster, "old2").await;
    cluster.post("auth/ldap/users/old2", json!({ "policies": "own" })).await;
    assert_eq!(auth("old1").await.entity_id, old);
    assert_eq!(auth("old2").await.policies, ["default", "own"]);
    for name in ["old1", "old2", "old1", "old2", "old1"] {
        expect_refusal(login(&cluster, name, "wrong").await);
    }
    expect_denied(login(&cluster, "old2", "correct").await);

    let (first, second) =
        (add_entity(&cluster, "both1").await, add_entity(&cluster, "both2").await);
    assert_eq!(auth("both1").await.entity_id, first);
    let kept = auth("both2").await;
    assert_eq!(kept.entity_id, second);
    disable(&first).await;
    expect_denied(login(&cluster, "both2", "correct").await);
    expect_denied(
        cluster.other.write(&kept.client_token, "auth/token/renew-self", json!({})).await,
    );
    let wrong = expect_refusal(login(&cluster, "both2", "wrong").await);
    assert!(matches!(wrong, Refusal::LoginFailed { .. }), "{wrong}");

    let alice = add_entity(&cluster, "alice").await;
    assert_ne!(auth("thief").await.entity_id, alice);
}

#[tokio::test(flavor = "multi_thread")]
async fn token_of_an_entry_with_several_names_is_renewed_without_a_search_account() {
    let Some(directory) = Directory::start() else { return };
    let person: [(&str, &[&str]); 4] = [
        ("objectClass", &["inetOrgPerson"]),
        ("cn", &["first", "second"]),
        ("sn", &["s"]),
        ("userPassword", &["correct"]),
    ];
    // Anybody can search below this entry.
    let public = "ou=public,dc=example";
    add_entry(&directory, public, &[("objectClass", &["organizationalUnit"]), ("ou", &["public"])])
        .await;
    add_entry(&directory, &format!("cn=first,{public}"), &person).await;
    let group: [(&str, &[&str]); 4] = [
        ("objectClass", &["groupOfNames"]),
        ("cn", &["a"]),
        ("member", &["cn=none"]),
        ("description", &["second"]),
    ];
    add_entry(&directory, &format!("cn=a,{public}"), &group).await;
    let mut settings = searching(&directory);
    for (field, value) in [
        ("binddn", ""),
        ("bindpass", ""),
        ("userattr", "cn"),
        ("userdn", public),
        ("groupdn", public),
        ("groupfilter", "(description={{.Username}})"),
    ] {
        settings[field] = json!(value);
    }
    let cluster = open(settings).await;
    cluster.post("auth/ldap/groups/a", json!({ "policies": "a" })).await;
    let auth = expect_ok(login(&cluster, "first", "correct").await).auth.unwrap();
    cluster.other.post(&auth.client_token, "auth/token/renew-self", json!({})).await;
}
