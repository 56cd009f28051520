//! Tests of copies of secrets in other systems.

mod google;

use holdfast_contract::Reply;
use holdfast_doubles::secret_stores::{self, Shared};
use holdfast_fixture::{
    MINUTE_MS, TestCluster, expect_denied, expect_not_found, expect_ok, expect_refusal,
    expect_text, failures, growing, merged,
};
use serde_json::{Value as Json, json};

/// What a destination stores for a value.
type Stored = fn(&str) -> String;

/// The name of a copy with the template `{{ .SecretPath }}` in each type of destination, and its value.
const KINDS: [(&str, &str, Stored); 4] = [
    ("gh", "APP_DB_PASSWORD", str::to_owned),
    ("gitlab", "APP_DB_PASSWORD", str::to_owned),
    ("gcp-sm", "app-db", in_object),
    ("azure-kv", "app-db", in_object),
];

fn in_object(value: &str) -> String {
    json!({ "password": value }).to_string()
}

struct Copies {
    cluster: TestCluster,
    stores: Shared,
    settings: Vec<Json>,
}

impl Copies {
    /// A cluster with a secret, and destinations with the name `prod`.
    async fn open() -> Self {
        let (stores, double) = secret_stores::start().await;
        let cluster = TestCluster::open_at(MINUTE_MS).await;
        cluster.mount("secret", "2").await;
        let credentials = secret_stores::google_key_file(&double);
        let (url, token) = (&double.url, "canary-token");
        let settings = [
            json!({ "enterprise_url": url, "repository_owner": "acme", "repository_name": "web", "access_token": token }),
            json!({ "url": url, "project": "acme/web", "access_token": token }),
            json!({ "endpoint": url, "credentials": credentials }),
            json!({
                "endpoint": url, "key_vault_uri": url, "tenant_id": "tenant", "client_id": "client",
                "client_secret": token,
            }),
        ];
        let copies = Self { cluster, stores, settings: Vec::from(settings) };
        copies.put("canary-1").await;
        for ((kind, ..), settings) in KINDS.iter().zip(&copies.settings) {
            let mut settings = settings.clone();
            settings["ca_cert"] = json!(double.ca_pem);
            let is_by_key = ["gh", "gitlab"].contains(kind);
            let key = if is_by_key { "_{{ .SecretKey }}" } else { "" };
            settings["secret_name_template"] = json!(format!("{{{{ .SecretPath }}}}{key}"));
            copies.cluster.post(&format!("sys/sync/destinations/{kind}/prod"), settings).await;
        }
        copies
    }

    async fn put(&self, password: &str) {
        self.cluster.post("secret/data/app/db", json!({ "data": { "password": password } })).await;
    }

    /// Associates the secret, or another command. Returns the status.
    async fn set(&self, kind: &str, force: bool) -> String {
        let path = format!("sys/sync/destinations/{kind}/prod/associations/set");
        let body = json!({ "mount": "secret", "secret_name": "app/db", "force": force });
        status(&self.cluster.post_data(&path, body).await.into())
    }

    async fn remove(&self, kind: &str, flags: Json) -> Result<Reply, holdfast_contract::Refusal> {
        let path = format!("sys/sync/destinations/{kind}/prod/associations/remove");
        let body = merged(json!({ "mount": "secret", "secret_name": "app/db" }), &flags);
        self.cluster.write(&path, body).await
    }

    async fn status(&self, kind: &str) -> String {
        let path = format!("sys/sync/destinations/{kind}/prod/associations");
        let data = self.cluster.other.data(&self.cluster.root, &path).await;
        status(&data.into())
    }

    /// The leader's work on the other node.
    async fn leader(&self) {
        let mut rounds = 0;
        while self.cluster.other.0.leader_round().await.unwrap() {
            rounds += 1;
            assert!(rounds < 50, "the leader's work does not end");
        }
    }

    fn stored(&self, name: &str) -> Option<String> {
        self.stores.lock().unwrap().get(name).map(str::to_owned)
    }

    fn change(&self, name: &str, value: &str) {
        self.stores.lock().unwrap().set(name, value);
    }
}

fn status(answer: &Json) -> String {
    let associated = answer["associated_secrets"].as_object().unwrap();
    let all: Vec<&str> =
        associated.values().map(|one| one["sync_status"].as_str().unwrap()).collect();
    all.join(",")
}

#[tokio::test]
async fn changed_secrets_are_copied() {
    let copies = Copies::open().await;
    for (round, (kind, name, value)) in (1..).zip(KINDS) {
        assert_eq!(copies.set(kind, false).await, "SYNCED", "{kind}");
        assert_eq!(copies.stored(name), Some(value("canary-1")), "{kind}");
        copies.put("canary-2").await;
        copies.leader().await;
        assert_eq!(copies.stored(name), Some(value("canary-2")), "{kind}");
        // Nothing is written while nothing changes.
        let changes = copies.stores.lock().unwrap().changes();
        copies.cluster.set_time_ms(round * 100 * MINUTE_MS).await;
        copies.leader().await;
        assert_eq!(copies.stores.lock().unwrap().changes(), changes, "{kind}");
        assert_eq!(copies.status(kind).await, "SYNCED", "{kind}");

        let removed = expect_ok(copies.remove(kind, json!({})).await);
        assert!(removed.warnings[0].ends_with(name), "{:?}", removed.warnings);
        assert!(copies.stored(name).is_some(), "{kind}");
        // It is not known any more.
        assert_eq!(copies.set(kind, false).await, "CONFLICT", "{kind}");
        assert_eq!(copies.set(kind, true).await, "SYNCED", "{kind}");
        expect_ok(copies.remove(kind, json!({ "delete_copy": true })).await);
        assert_eq!(copies.stored(name), None, "{kind}");
        copies.put("canary-1").await;
    }
}

#[tokio::test]
async fn template_that_grows_for_one_secret_parks_only_that_one() {
    let copies = Copies::open().await;
    copies.cluster.post("secret/data/a@b", json!({ "data": { "password": "canary-1" } })).await;
    let path = "sys/sync/destinations/gcp-sm/prod";
    let template = growing(".SecretPath", "@");
    let body =
        json!({ "secret_name_template": template, "secrets": ["secret/a@b", "secret/app/db"] });
    copies.cluster.post(path, body).await;
    copies.leader().await;
    assert_eq!(copies.status("gcp-sm").await, "CLIENT_SIDE_ERROR,SYNCED");
    assert_eq!(failures(&copies.cluster, "sync").await, 1);
    copies.cluster.post(path, json!({ "secret_name_template": "{{ .SecretPath }}" })).await;
    copies.leader().await;
    assert_eq!(copies.status("gcp-sm").await, "SYNCED,SYNCED");
}

#[tokio::test]
async fn gitlab_gets_unmasked_and_file_variables_only_with_the_settings() {
    const NAME: &str = "APP_DB_PASSWORD";
    let copies = Copies::open().await;
    let path = "sys/sync/destinations/gitlab/prod";
    let wrong = json!({ "variable_type": "folder" });
    expect_text(copies.cluster.write(path, wrong).await, "variable_type");
    let file = json!({ "variable_type": "file", "access_token": "canary-token" });
    copies.cluster.post(path, file).await;
    assert_eq!(copies.set("gitlab", false).await, "SYNCED");
    // Eight bytes, but four characters.
    copies.put("äöüß").await;
    copies.leader().await;
    assert_eq!(copies.stored(NAME).as_deref(), Some("canary-1"));
    let shown = copies.cluster.data(&format!("{path}/associations")).await;
    assert!(Json::from(shown).to_string().contains("allow_unmasked"));
    copies.cluster.post(path, json!({ "allow_unmasked": true })).await;
    for (value, is_masked) in [("app", false), ("a key\nin lines\n", false), ("canary-2", true)] {
        copies.put(value).await;
        assert_eq!(copies.set("gitlab", false).await, "SYNCED", "{value}");
        let variable = copies.stores.lock().unwrap().gitlab_variables[NAME].clone();
        assert_eq!(variable["value"], value);
        assert_eq!(variable["masked"], is_masked, "{value}");
        assert_eq!(variable["variable_type"], "file");
    }
}

#[tokio::test]
async fn association_that_outgrows_its_record_is_parked() {
    let copies = Copies::open().await;
    let put = async |letter: &str| {
        let keys = (0..4).map(|at| (format!("{at}{}", letter.repeat(150_000)), json!("canary-1")));
        let data: serde_json::Map<_, _> = keys.collect();
        copies.cluster.post("secret/data/a", json!({ "data": data })).await;
    };
    put("a").await;
    let body = json!({
        "secret_name_template": "K{{ .SecretKey | sha256 }}", "secrets": ["secret/a", "secret/app/db"],
    });
    copies.cluster.post("sys/sync/destinations/gitlab/prod", body).await;
    copies.leader().await;
    // The copies of former keys stay in the record.
    put("b").await;
    copies.put("canary-2").await;
    copies.leader().await;
    assert_eq!(copies.status("gitlab").await, "CLIENT_SIDE_ERROR,SYNCED");
}

#[tokio::test]
async fn foreign_changes_are_replaced_only_on_request() {
    let copies = Copies::open().await;
    for (kind, name, value) in KINDS {
        copies.change(name, "other");
        assert_eq!(copies.set(kind, false).await, "CONFLICT", "{kind}");
        copies.put("canary-2").await;
        copies.leader().await;
        assert_eq!(copies.stored(name).as_deref(), Some("other"), "{kind}");
        assert_eq!(copies.set(kind, true).await, "SYNCED", "{kind}");
        assert_eq!(copies.stored(name), Some(value("canary-2")), "{kind}");

        // The secret itself has not changed.
        copies.change(name, "changed");
        assert_eq!(copies.set(kind, false).await, "DRIFTED", "{kind}");
        assert_eq!(copies.set(kind, true).await, "SYNCED", "{kind}");
        assert_eq!(copies.stored(name), Some(value("canary-2")), "{kind}");

        copies.change(name, "changed");
        copies.put("canary-3").await;
        copies.leader().await;
        assert_eq!(copies.status(kind).await, "DRIFTED", "{kind}");
        let refused = copies.remove(kind, json!({ "delete_copy": true })).await;
        let refused = expect_refusal(refused).to_string();
        assert!(refused.contains(name) && !refused.contains("canary"));
        assert_eq!(copies.stored(name).as_deref(), Some("changed"), "{kind}");

        copies.stores.lock().unwrap().delete(name);
        copies.put("canary-4").await;
        copies.leader().await;
        assert_eq!(copies.stored(name), None, "{kind}");
        assert_eq!(copies.set(kind, true).await, "SYNCED", "{kind}");
        copies.change(name, "changed");
        let flags = json!({ "delete_copy": true, "force": true });
        expect_ok(copies.remove(kind, flags).await);
        assert_eq!(copies.stored(name), None, "{kind}");
    }
}

#[tokio::test]
async fn status_404_without_access_does_not_count_as_deleted() {
    let copies = Copies::open().await;
    let delete = json!({ "delete_copy": true });
    for (kind, name, _) in KINDS {
        assert_eq!(copies.set(kind, false).await, "SYNCED", "{kind}");
        for hidden in ["", "DELETE"] {
            copies.stores.lock().unwrap().hides = Some(hidden);
            let refused = expect_refusal(copies.remove(kind, delete.clone()).await);
            assert!(refused.to_string().contains("404"), "{kind}: {refused}");
            assert!(copies.stored(name).is_some(), "{kind}");
            assert!(!copies.status(kind).await.is_empty(), "{kind}");
        }
        // A copy that is really gone is no error.
        copies.stores.lock().unwrap().hides = None;
        copies.stores.lock().unwrap().delete(name);
        expect_ok(copies.remove(kind, delete.clone()).await);
    }
}

#[tokio::test]
async fn deleted_copy_in_key_vault_is_recovered_and_replaced() {
    let copies = Copies::open().await;
    assert_eq!(copies.set("azure-kv", false).await, "SYNCED");
    let delete = json!({ "delete_copy": true });
    expect_ok(copies.remove("azure-kv", delete).await);
    copies.put("canary-2").await;
    copies.stores.lock().unwrap().denies_recovery = true;
    assert_ne!(copies.set("azure-kv", false).await, "SYNCED");
    let path = "sys/sync/destinations/azure-kv/prod/associations";
    let shown = Json::from(copies.cluster.data(path).await).to_string();
    assert!(shown.contains("recover secrets"), "{shown}");
    copies.stores.lock().unwrap().denies_recovery = false;
    assert_eq!(copies.set("azure-kv", false).await, "SYNCED");
    assert_eq!(copies.stored("app-db"), Some(in_object("canary-2")));
}

#[tokio::test]
async fn interrupted_write_is_recognised() {
    let copies = Copies::open().await;
    let (cluster, root) = (&copies.cluster, &copies.cluster.root);
    copies.set("gitlab", false).await;
    copies.put("canary-2").await;
    // The value is announced in the first transaction, and written before the second one.
    let mut reached = cluster.replica.crash_at(1, false);
    let body = json!({ "mount": "secret", "secret_name": "app/db" });
    let path = "sys/sync/destinations/gitlab/prod/associations/set";
    tokio::select! {
        _ = cluster.node.write(root, path, body) => panic!("the node did not crash"),
        crashed = &mut reached => crashed.unwrap(),
    }
    assert_eq!(copies.stored("APP_DB_PASSWORD").as_deref(), Some("canary-2"));
    let secret = json!({ "data": { "password": "canary-3" } });
    cluster.other.post(root, "secret/data/app/db", secret).await;
    copies.leader().await;
    assert_eq!(copies.stored("APP_DB_PASSWORD").as_deref(), Some("canary-3"));
    assert_eq!(copies.status("gitlab").await, "SYNCED");
}

#[tokio::test]
async fn copies_of_deleted_secrets_stay() {
    let copies = Copies::open().await;
    let (node, root) = (&copies.cluster.node, &copies.cluster.root);
    copies.set("gcp-sm", false).await;
    let warnings = expect_ok(node.delete(root, "secret/data/app/db").await).warnings;
    assert!(warnings[0].contains("gcp-sm/prod"), "{warnings:?}");
    copies.leader().await;
    assert_eq!(copies.status("gcp-sm").await, "ORPHANED");
    assert!(copies.stored("app-db").is_some());
    let versions = json!({ "versions": [1] });
    copies.cluster.post("secret/undelete/app/db", versions).await;
    copies.leader().await;
    assert_eq!(copies.status("gcp-sm").await, "SYNCED");

    let all = "secret/metadata/app/db?delete_copies=true";
    expect_ok(node.delete(root, all).await);
    copies.stores.lock().unwrap().is_broken = true;
    copies.leader().await;
    assert_eq!(copies.status("gcp-sm").await, "DELETING");
    copies.stores.lock().unwrap().is_broken = false;
    copies.cluster.set_time_ms(100 * MINUTE_MS).await;
    copies.leader().await;
    assert_eq!(copies.stored("app-db"), None);
    assert_eq!(copies.status("gcp-sm").await, "");
}

#[tokio::test]
async fn only_readers_of_a_secret_decide_where_it_goes() {
    let copies = Copies::open().await;
    let (cluster, node) = (&copies.cluster, &copies.cluster.node);
    let token = cluster
        .token_with(
            r#"path "sys/sync/*" { capabilities = ["create", "read", "update", "delete"] }
            path "secret/data/app/db/*" { capabilities = ["read"] }"#,
        )
        .await;
    let path = "sys/sync/destinations/gitlab/prod";
    let body = json!({ "mount": "secret", "secret_name": "app/db" });
    let set = format!("{path}/associations/set");
    expect_denied(node.write(&token, &set, body).await);
    let list = json!({ "secrets": ["secret/app/db"] });
    expect_denied(node.write(&token, path, list).await);

    copies.set("gitlab", false).await;
    for (change, field) in [
        (json!({ "access_token": "mine" }), "read"),
        (json!({ "secret_name_template": "mine" }), "read"),
        (json!({ "project": "mine", "access_token": "mine" }), "project"),
        (json!({ "ca_cert": "", "protected": false }), "access_token"),
    ] {
        let refused = expect_refusal(node.write(&token, path, change).await);
        assert!(refused.to_string().contains(field), "{refused}");
    }
    let shown = node.data(&token, path).await;
    assert!(!json!(shown).to_string().contains("canary"));
    assert_eq!(shown["secrets"], json!(["secret/app/db"]));
}

#[tokio::test]
async fn copy_of_another_secret_is_never_replaced() {
    for (kind, name, value) in KINDS {
        let copies = Copies::open().await;
        copies.cluster.post("secret/data/app-db", json!({ "data": { "password": "other" } })).await;
        assert_eq!(copies.set(kind, false).await, "SYNCED", "{kind}");
        let path = format!("sys/sync/destinations/{kind}/prod/associations/set");
        let body = json!({ "mount": "secret", "secret_name": "app-db", "force": true });
        let answer = copies.cluster.post_data(&path, body).await;
        assert_eq!(status(&answer.into()), "CONFLICT", "{kind}");
        copies.leader().await;
        assert_eq!(copies.stored(name), Some(value("canary-1")), "{kind}");
    }
}

#[tokio::test]
async fn denied_secrets_stay_unknown() {
    let copies = Copies::open().await;
    let (cluster, node) = (&copies.cluster, &copies.cluster.node);
    copies.set("gitlab", false).await;
    let token = cluster
        .token_with(
            r#"path "sys/sync/*" { capabilities = ["create", "read", "update", "list"] }
            path "secret/data/app/*" { capabilities = ["deny"] }"#,
        )
        .await;
    let path = "sys/sync/destinations/gitlab/prod";
    assert_eq!(node.data(&token, path).await["secrets"], json!([]));
    let associations = format!("{path}/associations");
    assert_eq!(node.data(&token, &associations).await["associated_secrets"], json!({}));
    expect_not_found(node.list(&token, "sys/sync/associations").await);
    // A list without them does not end their copying.
    node.post(&token, path, json!({ "secrets": [] })).await;
    assert_eq!(copies.status("gitlab").await, "SYNCED");
    // Nor does anybody without rights learn which engines exist.
    for mount in ["secret", "missing", "sys"] {
        let body = json!({ "mount": mount, "secret_name": "app/db" });
        let set = format!("{associations}/set");
        expect_denied(node.write(&token, &set, body).await);
    }
}

#[tokio::test]
async fn copying_counts_as_reading() {
    let copies = Copies::open().await;
    let (cluster, node) = (&copies.cluster, &copies.cluster.node);
    let day_ms = 24 * 60 * MINUTE_MS;
    cluster.set_time_ms(100 * day_ms).await;
    node.data(&cluster.root, "secret/data/app/db").await;
    node.0.compare_accesses().await.unwrap();
    cluster.set_time_ms(130 * day_ms).await;
    let token = cluster
        .token_with(
            r#"path "sys/sync/*" { capabilities = ["create", "read", "update"] }
            path "secret/data/*" { capabilities = ["read"] }"#,
        )
        .await;
    let set = "sys/sync/destinations/gitlab/prod/associations/set";
    node.post(&token, set, json!({ "mount": "secret", "secret_name": "app/db" })).await;
    node.0.compare_accesses().await.unwrap();
    let found = node.data(&cluster.root, "sys/unusual-access").await;
    assert_eq!(found["findings"][0]["secrets"], json!(["secret/app/db"]));
}

#[tokio::test]
async fn destination_can_declare_its_secrets() {
    let copies = Copies::open().await;
    let (node, root) = (&copies.cluster.node, &copies.cluster.root);
    let path = "sys/sync/destinations/azure-kv/prod";
    let list = json!({ "secrets": ["secret/app/db"] });
    copies.cluster.post(path, list.clone()).await;
    copies.leader().await;
    assert!(copies.stored("app-db").is_some());
    // The secret keeps its copies when its engine moves.
    copies.cluster.post("sys/remount", json!({ "from": "secret", "to": "moved" })).await;
    copies.cluster.post("moved/data/app/db", json!({ "data": { "password": "canary-2" } })).await;
    copies.leader().await;
    assert_eq!(copies.stored("app-db"), Some(in_object("canary-2")));
    assert_eq!(node.data(root, path).await["secrets"], json!(["moved/app/db"]));
    let all = expect_ok(node.list(root, "sys/sync/associations").await);
    assert_eq!(all.data.unwrap()["keys"], json!(["moved/app/db"]));
    let found = "sys/sync/associations/destinations?mount=moved&secret_name=app/db";
    let found = node.data(root, found).await;
    assert_eq!(found["associated_destinations"]["azure-kv/prod"]["sync_status"], "SYNCED");

    expect_refusal(node.delete(root, path).await);
    let emptied = copies.cluster.post(path, json!({ "secrets": [] })).await;
    assert!(emptied.warnings[0].contains("app-db"), "{:?}", emptied.warnings);
    copies.set_moved().await;
    expect_ok(node.delete(root, &format!("{path}?purge=true")).await);
    assert_eq!(copies.stored("app-db"), None);
    expect_not_found(node.read(root, path).await);
}

impl Copies {
    async fn set_moved(&self) {
        let path = "sys/sync/destinations/azure-kv/prod/associations/set";
        let body = json!({ "mount": "moved", "secret_name": "app/db", "force": true });
        self.cluster.post(path, body).await;
    }
}

#[tokio::test]
async fn synced_secret_is_not_moved() {
    let copies = Copies::open().await;
    assert_eq!(copies.set("gcp-sm", false).await, "SYNCED");
    let paths = || json!({ "from": "secret/app/db", "to": "secret/app/new" });
    expect_text(copies.cluster.write("sys/kv/move", paths()).await, "synced");
    expect_ok(copies.remove("gcp-sm", json!({})).await);
    copies.cluster.post("sys/kv/move", paths()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_is_compared_again_after_a_restore() {
    let copies = Copies::open().await;
    assert_eq!(copies.set("gitlab", false).await, "SYNCED");
    let saved = holdfast_fixture::snapshots::Saved::of(&copies.cluster).await;
    copies.put("canary-2").await;
    copies.leader().await;
    let token = saved.restore(&copies.cluster).await;
    let shown = async || {
        status(
            &saved.node.data(&token, "sys/sync/destinations/gitlab/prod/associations").await.into(),
        )
    };
    assert_eq!(shown().await, "PENDING");
    saved.minutes_pass(&copies.cluster, &token).await;
    assert_eq!(shown().await, "DRIFTED");
}
