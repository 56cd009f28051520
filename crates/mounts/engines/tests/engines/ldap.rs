//! Tests of the secrets engine for LDAP with OpenLDAP's server.

use holdfast_connectors::ldap::{Connection, Search, Server};
use holdfast_connectors::outbound::Asker;
use holdfast_contract::{Refusal, Reply};
use holdfast_databases::Directory;
use holdfast_fixture::snapshots::Saved;
use holdfast_fixture::{
    Data, MINUTE_MS, TestCluster, expect_ok, expect_refusal, expect_text, hours_pass,
};
use serde_json::{Value as Json, json};
use std::time::Duration;

const CREATE: &str = "dn: cn={{.Username}},ou=people,dc=example\n\
    objectClass: inetOrgPerson\ncn: {{.Username}}\nsn: {{.RoleName}}\nuserPassword: {{.Password}}\n\n\
    dn: cn=Other,ou=groups,dc=example\nchangetype: modify\nadd: member\n\
    member: cn={{.Username}},ou=people,dc=example\n-\n";
const REMOVE: &str = "dn: cn=Other,ou=groups,dc=example\nchangetype: modify\ndelete: member\n\
    member: cn={{.Username}},ou=people,dc=example\n-\n\n\
    dn: cn={{.Username}},ou=people,dc=example\nchangetype: delete\n";

fn settings(directory: &Directory) -> Json {
    json!({
        "url": directory.url, "starttls": true, "certificate": directory.ca, "userattr": "uid",
        "binddn": "cn=manager,dc=example", "bindpass": "canary-manager", "userdn": "ou=people,dc=example",
    })
}

/// A cluster with the engine, and a role `team/dev`.
async fn open(directory: &Directory) -> TestCluster {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    cluster.enable_engine("ldap").await;
    let reply = cluster.post("ldap/config", settings(directory)).await;
    assert_eq!(reply.warnings, Vec::<String>::new());
    let role = json!({ "creation_ldif": CREATE, "deletion_ldif": REMOVE, "default_ttl": "1h" });
    cluster.post("ldap/role/team/dev", role).await;
    cluster
}

async fn credentials(cluster: &TestCluster) -> Result<Reply, Refusal> {
    cluster.read("ldap/creds/team/dev").await
}

fn text(data: &Data, field: &str) -> String {
    data[field].as_str().unwrap().to_owned()
}

async fn connection(directory: &Directory) -> Connection {
    let server = Server {
        urls: vec![directory.url.clone()],
        insecure: true,
        connect_timeout: Duration::from_secs(5),
        timeout: Duration::from_secs(5),
        ..Server::default()
    };
    Asker::process().scope(Connection::open(&server)).await.unwrap()
}

/// Whether the directory accepts a password.
async fn accepts(directory: &Directory, dn: &str, password: &str) -> bool {
    connection(directory).await.bind(dn, password).await.unwrap()
}

/// The number of accounts that the engine has created, and of their groups' members.
async fn accounts(directory: &Directory) -> (usize, usize) {
    let mut connection = connection(directory).await;
    let bound = connection.bind("cn=search,dc=example", "canary-search");
    assert!(bound.await.unwrap());
    let search = Search {
        base_dn: "dc=example",
        filter: "(|(cn=v_*)(cn=Other))",
        attributes: &["member"],
        limit: 100,
        ..Search::default()
    };
    let found = connection.search(&search).await.unwrap();
    let members = found
        .iter()
        .flat_map(|entry| entry.texts("member"))
        .filter(|member| member.starts_with("cn=v_"))
        .count();
    (found.len() - 1, members)
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_account_exists_as_long_as_its_lease() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(&directory).await;
    let reply = expect_ok(credentials(&cluster).await);
    let (lease, data) = (reply.lease.unwrap(), reply.data.unwrap());
    let (name, password) = (text(&data, "username"), text(&data, "password"));
    assert!(name.starts_with("v_root_team_dev_"), "{name}");
    let dn = format!("cn={name},ou=people,dc=example");
    assert_eq!(data["distinguished_names"][0], json!(dn));
    assert!(accepts(&directory, &dn, &password).await);
    assert_eq!(accounts(&directory).await, (1, 1));
    let listed = cluster.list("ldap/role/team").await;
    assert_eq!(expect_ok(listed).data.unwrap()["keys"], json!(["dev"]));

    // The settings are still needed, the role is not.
    expect_text(cluster.delete("ldap/config").await, "leases");
    expect_ok(cluster.delete("ldap/role/team/dev").await);
    let id = json!({ "lease_id": lease.lease_id });
    cluster.other.post(&cluster.root, "sys/leases/renew", id.clone()).await;
    cluster.other.post(&cluster.root, "sys/leases/revoke", id).await;
    assert!(!accepts(&directory, &dn, &password).await);
    assert_eq!(accounts(&directory).await, (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_at_any_step_leaves_no_directory_account() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(&directory).await;
    let before = cluster.records();
    let mut from_ms = 10 * MINUTE_MS;
    for (proposal, committed) in [(0, true), (1, false), (1, true)] {
        cluster.crash_during(proposal, committed, credentials(&cluster)).await;
        let made = usize::from(proposal > 0);
        assert_eq!(accounts(&directory).await, (made, made));
        hours_pass(&cluster, from_ms).await;
        from_ms += 300 * MINUTE_MS;
        assert_eq!(accounts(&directory).await, (0, 0));
        assert_eq!(cluster.records(), before, "{proposal} {committed}");
    }
    // The directory refuses the last change, after it has made the others.
    let creation = format!(
        "{CREATE}\ndn: cn=Nobody,ou=groups,dc=example\nchangetype: modify\ndelete: member\n"
    );
    cluster.post("ldap/role/team/dev", json!({ "creation_ldif": creation })).await;
    let refusal = expect_refusal(credentials(&cluster).await).to_string();
    assert!(refusal.contains("change 3") && refusal.contains("no such entry"), "{refusal}");
    hours_pass(&cluster, from_ms).await;
    assert_eq!(accounts(&directory).await, (0, 0));
}

const ALICE: &str = "uid=alice,ou=people,dc=example";

#[tokio::test(flavor = "multi_thread")]
async fn static_directory_password_is_known_after_any_crash() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(&directory).await;
    let root = &cluster.root;
    let role = json!({ "username": "alice", "rotation_period": "10h" });
    cluster.post("ldap/static-role/team/alice", role).await;
    assert!(!accepts(&directory, ALICE, "correct").await);
    let mut known = String::new();
    let mut from_ms = 2 * MINUTE_MS;
    for (proposal, committed) in [(0, true), (1, false), (1, true)] {
        let rotate = "ldap/rotate-role/team/alice";
        cluster.crash_during(proposal, committed, cluster.write(rotate, json!({}))).await;
        // Until the change has ended, nobody gets a password that may be wrong.
        let path = "ldap/static-cred/team/alice";
        assert_eq!(cluster.other.read(root, path).await.is_ok(), proposal == 1 && committed);
        hours_pass(&cluster, from_ms).await;
        from_ms += 300 * MINUTE_MS;
        let data = cluster.other.data(root, "ldap/static-cred/team/alice").await;
        let password = text(&data, "password");
        assert_ne!(password, known, "{proposal} {committed}");
        assert!(accepts(&directory, ALICE, &password).await);
        known = password;
    }
    // The period has passed.
    hours_pass(&cluster, from_ms + 600 * MINUTE_MS).await;
    assert!(!accepts(&directory, ALICE, &known).await);

    // The engine's own password.
    cluster.crash_during(1, false, cluster.write("ldap/rotate-root", json!({}))).await;
    assert!(!accepts(&directory, "cn=manager,dc=example", "canary-manager").await);
    expect_ok(credentials(&cluster).await);
    cluster.other.post(root, "ldap/rotate-root", json!({})).await;
    cluster.other.post(root, "ldap/rotate-root", json!({})).await;
    expect_ok(credentials(&cluster).await);
    let shown = Json::from(cluster.data("ldap/config").await).to_string();
    assert!(shown.contains("cn=manager") && !shown.contains("canary"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn last_account_of_set_has_one_borrower() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(&directory).await;
    let (node, other, root) = (&cluster.node, &cluster.other, &cluster.root);
    let set = json!({ "service_account_names": ["alice", "lee, bo"] });
    assert_eq!(node.post(root, "ldap/library/ops", set).await.warnings, Vec::<String>::new());
    assert!(!accepts(&directory, ALICE, "correct").await);
    let out = "ldap/library/ops/check-out";
    let first = node.post(root, out, json!({ "ttl": "1h" })).await;
    assert_eq!(first.lease.as_ref().unwrap().duration_s, 3600);
    let first = first.data.unwrap();
    assert!(accepts(&directory, ALICE, &text(&first, "password")).await);

    let client = cluster
        .token_with("path \"ldap/library/ops/*\" { capabilities = [\"read\", \"update\"] }")
        .await;
    let (one, two) =
        tokio::join!(node.write(&client, out, json!({})), other.write(&client, out, json!({})));
    let (won, lost) = if one.is_ok() { (one, two) } else { (two, one) };
    assert_eq!(expect_ok(won).data.unwrap()["service_account_name"], "lee, bo");
    expect_text(lost, "No service accounts available");

    // Only the borrower, or an operator, can return an account.
    let path = "ldap/library/ops/check-in";
    let names = json!({ "service_account_names": ["Alice"] });
    expect_text(node.write(&client, path, names).await, "another client");
    let returned = other.post_data(&client, path, json!({})).await;
    assert_eq!(returned["check_ins"], json!(["lee, bo"]));
    let names = json!({ "service_account_names": "alice" });
    node.post(root, "ldap/library/manage/ops/check-in", names).await;
    assert!(!accepts(&directory, ALICE, &text(&first, "password")).await);
    let status = other.data(root, "ldap/library/ops/status").await;
    assert_eq!(status["alice"], json!({ "available": true }));
    assert_eq!(status["lee, bo"], json!({ "available": true }));
}

#[tokio::test(flavor = "multi_thread")]
async fn former_borrowers_know_no_password_after_a_restore() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(&directory).await;
    let set = json!({ "service_account_names": "alice" });
    cluster.post("ldap/library/ops", set).await;
    let saved = Saved::of(&cluster).await;
    let node = &saved.node;
    let borrow = async |token: &str| {
        let out = node.post(token, "ldap/library/ops/check-out", json!({}));
        text(&out.await.data.unwrap(), "password")
    };
    let mut known = Vec::new();
    for _ in 0..2 {
        known.push(borrow(&cluster.root).await);
        node.post(&cluster.root, "ldap/library/ops/check-in", json!({})).await;
    }
    let token = saved.restore(&cluster).await;
    saved.minutes_pass(&cluster, &token).await;
    let password = borrow(&token).await;
    assert!(accepts(&directory, ALICE, &password).await);
    assert!(!known.contains(&password));
}

#[tokio::test(flavor = "multi_thread")]
async fn borrowed_account_comes_back_after_any_crash() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(&directory).await;
    let (other, root) = (&cluster.other, &cluster.root);
    let set = json!({ "service_account_names": "alice", "ttl": "1h" });
    let out = "ldap/library/ops/check-out";
    let mut from_ms = 10 * MINUTE_MS;
    for (path, body, proposal, committed) in [
        ("ldap/library/ops", set, 0, true),
        (out, json!({}), 0, true),
        (out, json!({}), 1, true),
        ("ldap/library/ops/check-in", json!({}), 0, true),
        ("ldap/library/ops/check-in", json!({}), 1, false),
    ] {
        if path.ends_with("check-in") {
            other.post(root, out, json!({})).await;
        }
        cluster.crash_during(proposal, committed, cluster.write(path, body)).await;
        hours_pass(&cluster, from_ms).await;
        from_ms += 300 * MINUTE_MS;
        let status = other.data(root, "ldap/library/ops/status").await;
        assert_eq!(status["alice"]["available"], true, "{path} {proposal}");
    }
    // An operator need not wait for the end of a check-out that was interrupted, and its end does not concern the next one.
    cluster.set_time_ms(from_ms).await;
    cluster.crash_during(0, true, cluster.write(out, json!({}))).await;
    let force = "ldap/library/manage/ops/check-in";
    other.post(root, force, json!({})).await;
    other.lead().await;
    let data = other.post_data(root, out, json!({})).await;
    cluster.set_time_ms(from_ms + 6 * MINUTE_MS).await;
    other.lead().await;
    let status = other.data(root, "ldap/library/ops/status").await;
    assert_eq!(status["alice"]["available"], false);
    assert!(accepts(&directory, ALICE, &text(&data, "password")).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn unusable_settings_are_named() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(&directory).await;
    let refused = async |path: &str, body: Json, expected: &str| {
        let refusal = cluster.refusal(path, body).await;
        assert!(refusal.contains(expected) && !refusal.contains("canary"), "{refusal}");
    };
    let role = "ldap/static-role/x";
    let unknown = json!({ "username": "al*", "rotation_period": 60 });
    refused(role, unknown, "no such account").await;
    let set = json!({ "service_account_names": "alice" });
    cluster.post("ldap/library/ops", set.clone()).await;
    let taken = json!({ "username": "ALICE", "rotation_period": 60 });
    refused(role, taken, "library set").await;
    refused("ldap/library/other", set, "another set").await;

    let role = "ldap/role/x";
    let all = json!({ "creation_ldif": CREATE, "deletion_ldif": "dn: ou=people,dc=example\nchangetype: delete" });
    refused(role, all, "deletion_ldif").await;
    let same =
        json!({ "creation_ldif": CREATE, "deletion_ldif": REMOVE, "username_template": "app" });
    assert!(cluster.post(role, same).await.warnings[0].contains("random"));
    expect_text(cluster.read("ldap/creds/x").await, "random");
    cluster.post("ldap/config", json!({ "bindpass": "canary-wrong" })).await;
    refused("ldap/rotate-root", json!({}), "does not accept the account").await;
}

#[tokio::test]
async fn skipped_import_leaves_the_password_until_the_first_rotation() {
    let Some(directory) = Directory::start() else { return };
    for by_config in [false, true] {
        let cluster = open(&directory).await;
        let mut role = json!({ "username": "alice", "rotation_period": "3h" });
        cluster.post("ldap/config", json!({ "skip_static_role_import_rotation": by_config })).await;
        if !by_config {
            role["skip_import_rotation"] = true.into();
        }
        cluster.post("ldap/static-role/alice", role).await;
        cluster.post("ldap/static-role/alice", json!({ "rotation_period": "2h" })).await;
        assert_eq!(cluster.data("ldap/static-cred/alice").await["password"], "");
        assert!(accepts(&directory, ALICE, "correct").await);
        if by_config {
            hours_pass(&cluster, MINUTE_MS).await;
            let password = text(&cluster.data("ldap/static-cred/alice").await, "password");
            assert!(!password.is_empty() && accepts(&directory, ALICE, &password).await);
        }
    }
}

#[tokio::test]
async fn max_ttl_of_the_directory_limits_accounts_and_check_outs() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(&directory).await;
    cluster.post("ldap/config", json!({ "ttl": "5m", "max_ttl": "10m" })).await;
    assert_eq!(expect_ok(credentials(&cluster).await).lease.unwrap().duration_s, 600);
    cluster.post("ldap/role/team/dev", json!({ "default_ttl": 0 })).await;
    assert_eq!(expect_ok(credentials(&cluster).await).lease.unwrap().duration_s, 300);
    cluster.post("ldap/library/ops", json!({ "service_account_names": "alice" })).await;
    let lent = cluster.post("ldap/library/ops/check-out", json!({})).await;
    assert_eq!(lent.lease.unwrap().duration_s, 600);
}

#[tokio::test]
async fn nested_sets_and_last_passwords_are_as_in_vault() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(&directory).await;
    let role = json!({ "username": "alice", "rotation_period": "3h" });
    cluster.post("ldap/static-role/alice", role).await;
    let first = cluster.data("ldap/static-cred/alice").await;
    assert_eq!((&first["dn"], &first["last_password"]), (&json!(""), &json!("")));
    cluster.post("ldap/config", json!({ "length": 30 })).await;
    cluster.post("ldap/rotate-role/alice", json!({})).await;
    let second = cluster.data("ldap/static-cred/alice").await;
    assert_eq!(second["last_password"], first["password"]);
    assert_eq!([&first, &second].map(|data| text(data, "password").len()), [64, 30]);
    expect_ok(cluster.delete("ldap/static-role/alice").await);

    let set = json!({ "service_account_names": "alice" });
    expect_refusal(cluster.write("ldap/library/team/status", set.clone()).await);
    cluster.post("ldap/library/team/ops", set).await;
    for (path, key) in [("ldap/library/", "team/"), ("ldap/library/team/", "ops")] {
        let listed = expect_ok(cluster.list(path).await);
        assert_eq!(listed.data.unwrap()["keys"], json!([key]));
    }
    for (path, is_available) in [("team/ops/check-out", false), ("manage/team/ops/check-in", true)]
    {
        cluster.post(&format!("ldap/library/{path}"), json!({})).await;
        let status = cluster.data("ldap/library/team/ops/status").await;
        assert_eq!(status["alice"]["available"], is_available);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ldif_can_have_random_values_and_control_lines() {
    let Some(directory) = Directory::start() else { return };
    let cluster = open(&directory).await;
    let role = "ldap/role/team/dev";
    // The directory refuses equal values of one attribute.
    let creation = CREATE.replace("sn: ", "sn: {{uuid}}\nsn: {{uuid}}\nsn: {{random 8}}\nsn: ");
    let deletion = REMOVE
        .replace("changetype: delete", "control: 1.2.840.113556.1.4.805 true\nchangetype: delete");
    let written =
        cluster.post(role, json!({ "creation_ldif": creation, "deletion_ldif": deletion })).await;
    assert!(written.warnings[0].contains("control:"));
    let lease = expect_ok(credentials(&cluster).await).lease.unwrap();
    assert_eq!(accounts(&directory).await, (1, 1));
    cluster.post("sys/leases/revoke", json!({ "lease_id": lease.lease_id })).await;
    assert_eq!(accounts(&directory).await, (0, 0));
    for (field, text) in [("creation_ldif", CREATE), ("deletion_ldif", REMOVE)] {
        let unrepeatable =
            json!({ field: text.replace("dn: cn={{.Username}}", "dn: cn={{.Username}}{{uuid}}") });
        expect_text(cluster.write(role, unrepeatable).await, "Vault");
    }
}
