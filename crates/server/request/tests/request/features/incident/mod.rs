//! Tests of `sys/incident/`: what a leaked credential could reach.

mod theft;

use holdfast_databases::DatabaseServer;
use holdfast_fixture::database::{open_postgres, static_account};
use holdfast_fixture::{
    Data, Delete, List, Patch, Read, TestCluster, Write, expect_denied, expect_ok,
};
use serde_json::{Value as Json, json};

async fn ask(cluster: &TestCluster, route: &str, body: Json) -> Data {
    cluster.other.post_data(&cluster.root, &format!("sys/incident/{route}"), body).await
}

async fn accessor(cluster: &TestCluster, token: &str) -> String {
    let own = cluster.node.data(token, "auth/token/lookup-self").await;
    own["accessor"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn reach_follows_the_policies_of_the_credential() {
    let cluster = TestCluster::with_kv2("secret").await;
    let node = &cluster.node;
    for name in ["app/a", "app/private", "app/unread", "other"] {
        cluster.post(&format!("secret/data/{name}"), json!({ "data": { "k": 1 } })).await;
    }
    cluster.post("kv/app", json!({ "k": 1 })).await;
    let policy = "path \"secret/data/app/*\" { policy = \"read\" } \
        path \"secret/data/app/private\" { policy = \"deny\" } path \"kv/+\" { policy = \"read\" } \
        path \"auth/token/create\" { policy = \"write\" }";
    let token = cluster.token_with(policy).await;
    let child = node.post_auth(&token, "auth/token/create", json!({})).await.accessor;
    node.data(&token, "secret/data/app/a").await;
    node.0.write_read_times().await.unwrap();

    let found = ask(&cluster, "reach", json!({ "token": token })).await;
    assert_eq!(found["id"], json!(accessor(&cluster, &token).await));
    assert_eq!(found["unlimited"], json!(false));
    let tokens = found["tokens"].as_array().unwrap();
    let of_child = tokens.iter().find(|one| one["accessor"] == child);
    assert!(tokens.len() == 2 && of_child.unwrap()["child"] == json!(true));

    let paths = |page: &Data| {
        let secrets = page["secrets"].as_array().unwrap().iter();
        let paths: Vec<_> = secrets.map(|one| one["path"].clone()).collect();
        (Json::from(paths), page["unread"].clone())
    };
    let all = ask(&cluster, "stored", json!({ "token": token })).await;
    let expected = json!(["kv/app", "secret/data/app/a", "secret/data/app/unread"]);
    assert_eq!(paths(&all), (expected, json!(0)));
    let read = ask(&cluster, "stored", json!({ "token": token, "since": 0 })).await;
    assert_eq!(paths(&read).1, json!(0));
    let read = ask(&cluster, "stored", json!({ "token": token, "since": 1 })).await;
    let never = paths(&read).1.as_i64().unwrap();
    assert!(never >= 1, "a secret that nobody has read is left out");

    let found = ask(&cluster, "reach", json!({ "path": "secret/data/app/a" })).await;
    let holders = found["tokens"].as_array().unwrap();
    assert!(holders.iter().any(|one| one["accessor"] == child));
    assert_eq!(found["by_hand"], json!(["secret/data/app/a"]));

    for (operation, path) in [
        (Write, "reach"),
        (Write, "stored"),
        (Write, "sign"),
        (List, "open"),
        (Read, "open/x"),
        (Write, "open/x"),
        (Delete, "open/x"),
    ] {
        let path = format!("sys/incident/{path}");
        let body = json!({ "token": token, "digest": "" });
        expect_denied(node.call(&token, operation, &path, body).await);
    }
}

#[tokio::test]
async fn plan_outlives_the_revoked_token() {
    let cluster = TestCluster::with_kv2("secret").await;
    cluster.post("secret/data/a", json!({ "data": { "k": 1 } })).await;
    let token = cluster.token_with("path \"*\" { policy = \"read\" }").await;
    let id = accessor(&cluster, &token).await;
    let open = format!("sys/incident/open/{id}");
    let plan = json!({ "token": token, "by_hand": ["secret/data/a", "secret/data/deleted"] });
    cluster.post(&open, plan).await;
    let revoke = json!({ "accessor": id });
    cluster.post("auth/token/revoke-accessor", revoke).await;
    cluster.post(&open, json!({ "contained": true })).await;
    for leaked in [json!({ "token": token }), json!({ "accessor": id })] {
        let found = ask(&cluster, "reach", leaked).await;
        assert!(found["open"] == json!(true) && found["id"] == json!(id));
    }
    let changed = async || {
        let left = cluster.other.data(&cluster.root, &open).await;
        left["by_hand"][0]["changed"].clone()
    };
    assert_eq!(changed().await, json!(false));
    cluster.set_time_ms(60_000).await;
    cluster.post("secret/data/a", json!({ "data": { "k": 2 } })).await;
    assert_eq!(changed().await, json!(true));
    let left = cluster.other.data(&cluster.root, &open).await;
    assert_eq!(left["by_hand"][1]["state"], json!("missing"));
    expect_ok(cluster.delete(&open).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn password_in_grace_period_counts_as_unchanged() {
    let Some(server) = DatabaseServer::postgres() else { return };
    let cluster = open_postgres(&server).await;
    let second = "CREATE ROLE second LOGIN";
    server.admin_sql(second).unwrap();
    let role = json!({
        "db_name": "main", "username": "app", "alternate_username": "second",
        "rotation_period": "10h", "grace_period": "1h",
    });
    cluster.post("db/static-roles/app", role).await;
    // From now on the password before the current one is valid too.
    cluster.set_time_ms(90_000).await;
    cluster.post("db/rotate-role/app", json!({})).await;
    let (name, leaked) = static_account(&cluster).await;
    let token = cluster.token_with("path \"db/static-creds/*\" { policy = \"read\" }").await;
    let found = ask(&cluster, "reach", json!({ "token": token })).await;
    assert_eq!(found["secrets"][0]["path"], json!("db/static-creds/app"));
    let rotate = found["secrets"][0]["rotate_path"].as_str().unwrap();

    let open = "sys/incident/open/x";
    let plan = json!({ "secrets": ["db/static-creds/app"] });
    cluster.post(open, plan).await;
    cluster.post(open, json!({ "contained": true })).await;
    for (time_ms, changed) in [(120_000, false), (180_000, true)] {
        cluster.set_time_ms(time_ms).await;
        cluster.post(rotate, json!({})).await;
        let left = cluster.other.data(&cluster.root, open).await;
        assert_eq!(left["secrets"][0]["changed"], json!(changed), "{time_ms}");
        let works = server.sql(&name, &leaked, "SELECT 1").is_ok();
        assert_eq!(works, !changed, "{time_ms}");
    }
}

#[tokio::test]
async fn only_new_values_count_as_the_rotation_of_a_leaked_secret() {
    let cluster = TestCluster::with_kv2("v").await;
    let data = |password: &str, key: &str| json!({ "data": { "db_user": "app", "password": password, "api": { "key": key } } });
    cluster.post("v/data/a", data("p0", "k0")).await;
    cluster.post("v/data/a", data("p1", "k1")).await;
    cluster.post("v/config", json!({ "max_versions": 20 })).await;
    let open = "sys/incident/open/x";
    let plan = json!({ "by_hand": ["v/data/a"], "secrets": ["db/static-creds/gone"] });
    cluster.post(open, plan).await;
    cluster.post(open, json!({ "contained": true })).await;
    cluster.set_time_ms(60_000).await;
    let paths = |from: &str, to: &str| json!({ "from": from, "to": to });
    for (operation, path, body, state) in [
        (Write, "sys/kv/copy", paths("v/a", "v/copy"), "pending"),
        (Write, "sys/kv/move", paths("v/a", "v/b"), "missing"),
        (Write, "v/data/a", data("other", "other"), "unknown"),
        (Delete, "v/metadata/a", json!({}), "missing"),
        (Write, "sys/kv/move", paths("v/b", "v/a"), "pending"),
        (Write, "sys/remount", paths("v", "w"), "missing"),
        (Write, "sys/remount", paths("w", "v"), "pending"),
        (Delete, "v/data/a", json!({}), "pending"),
        (Write, "v/undelete/a", json!({ "versions": [2] }), "pending"),
        (Patch, "v/data/a", json!({ "data": { "db_user": "b", "note": "n" } }), "pending"),
        (Write, "v/data/a", data("p1", "k1"), "pending"),
        (Write, "v/data/a", data("k1", "p1"), "pending"),
        (Write, "v/data/a", data("p0", "k0"), "pending"),
        (Write, "v/data/a", data("p2", "k1"), "pending"),
        (Write, "v/data/a", data("p2", ""), "pending"),
        (Write, "v/data/a", data("p2", "k2"), "replaced"),
        (Write, "v/destroy/a", json!({ "versions": [2] }), "unknown"),
    ] {
        let step = format!("{path} {body}");
        expect_ok(cluster.node.call(&cluster.root, operation, path, body).await);
        let left = &cluster.data(open).await["by_hand"];
        assert_eq!(left[0]["state"], state, "{step}");
        assert_eq!(left[0]["changed"] == true, state == "replaced", "{step}");
        assert_eq!(left[1]["path"], "db/static-creds/gone");
    }
}

#[tokio::test]
async fn entity_without_stored_tokens_has_the_rights_of_its_login() {
    let cluster = TestCluster::open().await;
    cluster.post("kv/app", json!({ "k": 1 })).await;
    cluster.policy("app", "path \"kv/app\" { policy = \"read\" }").await;
    let mut body = json!({
        "password": "a", "role_id": "r", "bind_secret_id": false,
        "token_policies": "App", "token_type": "batch",
    });
    for (kind, role, login) in [("userpass", "users/a", "login/a"), ("approle", "role/a", "login")]
    {
        cluster.post(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
        let [role, login] = [role, login].map(|path| format!("auth/{kind}/{path}"));
        if kind == "approle" {
            body["token_bound_cidrs"] = "0.0.0.0/0".into();
        }
        cluster.post(&role, body.clone()).await;
        let auth = cluster.node.post_auth("", &login, body.clone()).await;
        let leaked = json!({ "entity": auth.entity_id });
        let plan = ask(&cluster, "stored", leaked.clone()).await;
        assert!(plan["secrets"][0]["path"] == "kv/app" && plan["complete"] == true, "{plan:?}");
        expect_ok(cluster.delete(&role).await);
        let plan = ask(&cluster, "reach", leaked).await;
        assert_eq!(plan["unknown_logins"], json!([format!("auth/{kind}/")]));
        assert_eq!(plan["complete"], false);
    }
}

#[tokio::test]
async fn second_plan_adds_to_the_first() {
    let cluster = TestCluster::open_at(60_000).await;
    let open = "sys/incident/open/x";
    cluster.post(open, json!({ "by_hand": ["kv/a", "kv/b"], "complete": false })).await;
    cluster.post(open, json!({ "contained": true })).await;
    // A run that is interrupted before the revocation.
    cluster.post(open, json!({ "by_hand": [] })).await;
    cluster.post(open, json!({ "by_hand": ["kv/b", "kv/c"] })).await;
    let left = cluster.data(open).await;
    assert_eq!([0, 1, 2].map(|at| &left["by_hand"][at]["path"]), ["kv/a", "kv/b", "kv/c"]);
    assert_eq!(left["complete"], false);
}
