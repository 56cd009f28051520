//! The identity routes answer as Vault 2.0.1 does.

use holdfast_fixture::{TestCluster, expect_denied, expect_ok, expect_refusal, expect_text};
use serde_json::{Value as Json, json};

async fn create(cluster: &TestCluster, path: &str, body: Json) -> Json {
    cluster.post_data(&format!("identity/{path}"), body).await["id"].clone()
}

async fn accessor(cluster: &TestCluster) -> Json {
    cluster.enable_method("directory").await;
    cluster.data("sys/auth").await["directory/"]["accessor"].clone()
}

#[tokio::test]
async fn names_and_policies_are_read_back_as_written() {
    let cluster = TestCluster::open().await;
    for kind in ["entity", "group"] {
        let path = format!("{kind}/name/Acme/R&D: a@b");
        create(&cluster, &path, json!({ "policies": ["b", "Admin"] })).await;
        create(&cluster, kind, json!({ "name": "Zoe" })).await;
        let found = cluster.data(&format!("identity/{}", path.to_lowercase())).await;
        assert_eq!(found["policies"], json!(["Admin", "b"]));
        let list = format!("identity/{kind}/name");
        assert_eq!(cluster.keys(&list).await, json!(["Acme/R&D: a@b", "Zoe"]));
        let rest = format!("{list}?after=B");
        assert_eq!(cluster.keys(&rest).await, json!(["Zoe"]));
    }
}

#[tokio::test]
async fn rule_with_capitals_applies_to_every_component_of_a_name() {
    let cluster = TestCluster::open().await;
    let policy = r#"path "identity/group/*" { capabilities = ["read", "update"] }
        path "identity/group/name/Acme/Admins" { capabilities = ["read"] }"#;
    let token = cluster.token_with(policy).await;
    let write = |name| cluster.node.write(&token, name, json!({}));
    expect_ok(write("identity/group/name/Acme/Users").await);
    expect_denied(write("identity/group/name/acme/ADMINS").await);
}

#[tokio::test]
async fn updates_have_the_responses_of_vault() {
    let cluster = TestCluster::open().await;
    let accessor = accessor(&cluster).await;
    let entity = create(&cluster, "entity/name/ann", json!({})).await;
    let group = create(&cluster, "group/name/staff", json!({ "type": "external" })).await;
    let alias =
        |name, owner| json!({ "name": name, "mount_accessor": accessor, "canonical_id": owner });
    create(&cluster, "alias", alias("ann", &entity)).await;
    create(&cluster, "group-alias", alias("old", &group)).await;
    for (path, body, is_204) in [
        ("entity/name/ann", json!({}), false),
        ("entity", json!({ "name": "ann" }), true),
        ("group", json!({ "name": "staff" }), true),
        ("entity-alias", alias("ann", &entity), true),
    ] {
        let reply = cluster.post(&format!("identity/{path}"), body).await;
        assert!(reply.data.is_none(), "{path}");
        assert_eq!(reply.lease.is_none(), is_204, "{path}");
    }
    let taken = cluster.write("identity/group-alias", alias("old", &group)).await;
    expect_text(taken, "already in use");
    let new = create(&cluster, "group-alias", alias("new", &group)).await;
    assert_eq!(cluster.keys("identity/group-alias/id").await, json!([new]));

    let path = "identity/group/name/staff";
    assert_eq!(cluster.data(path).await["policies"], Json::Null);
    cluster.post(path, json!({ "policies": [] })).await;
    assert_eq!(cluster.data(path).await["policies"], json!([]));
}

#[tokio::test]
async fn group_takes_more_members_than_one_transaction() {
    let cluster = TestCluster::open().await;
    let mut ids = Vec::new();
    for _ in 0..1002 {
        ids.push(create(&cluster, "entity", json!({})).await);
    }
    ids.sort_by_key(Json::to_string);
    let unknown = [&ids[..], &[json!("unknown")]].concat();
    expect_refusal(cluster.write("identity/group", json!({ "member_entity_ids": unknown })).await);
    let id = create(&cluster, "group", json!({ "member_entity_ids": ids })).await;
    assert_eq!(cluster.keys("identity/group/id").await, json!([id]));
    let path = format!("identity/group/id/{}", id.as_str().unwrap());
    assert_eq!(cluster.data(&path).await["member_entity_ids"], json!(ids));

    cluster.post(&path, json!({ "member_entity_ids": ids[..1], "policies": "one" })).await;
    let group = cluster.data(&path).await;
    assert_eq!(group["member_entity_ids"], json!(ids[..1]));
    assert_eq!(group["policies"], json!(["one"]));
}

#[tokio::test]
async fn login_with_thousands_of_groups_gets_those_with_an_alias() {
    let cluster = TestCluster::open().await;
    let accessor = accessor(&cluster).await;
    let group = create(&cluster, "group", json!({ "type": "external", "policies": "Staff" })).await;
    let alias = json!({ "name": "g4999", "mount_accessor": accessor, "canonical_id": group });
    create(&cluster, "group-alias", alias).await;
    let groups: Vec<String> = (0..5000).map(|at| format!("g{at}")).collect();
    let body = json!({ "name": "ann", "groups": groups });
    let login = cluster.node.post("", "auth/directory/login", body).await;
    assert_eq!(login.auth.unwrap().identity_policies, ["staff"]);
}

#[tokio::test]
async fn built_in_oidc_objects_exist_in_every_namespace() {
    let cluster = TestCluster::with_namespace("team").await;
    for namespace in ["", "team/"] {
        for (kind, name, field) in [
            ("key", "default", "allowed_client_ids"),
            ("provider", "default", "allowed_client_ids"),
            ("assignment", "allow_all", "entity_ids"),
        ] {
            let list = format!("{namespace}identity/oidc/{kind}");
            assert_eq!(cluster.keys(&list).await, json!([name]));
            let path = format!("{list}/{name}");
            assert_eq!(cluster.data(&path).await[field], json!(["*"]));
            expect_text(cluster.delete(&path).await, "not allowed");
        }
    }
}

#[tokio::test]
async fn oidc_objects_keep_their_references_valid() {
    let cluster = TestCluster::open().await;
    for (path, body) in [
        ("key/k", json!({ "algorithm": "ES256" })),
        ("key/k/rotate", json!({ "verification_ttl": 5 })),
        ("assignment/a", json!({ "entity_ids": ["b", "a", "a"] })),
        ("scope/s", json!({ "template": "{\"nbf\": {{time.now}} }" })),
        ("client/c", json!({ "key": "k", "assignments": "a" })),
        ("provider/p", json!({ "scopes_supported": "s" })),
    ] {
        cluster.post(&format!("identity/oidc/{path}"), body).await;
    }
    let assignment = cluster.data("identity/oidc/assignment/a").await;
    assert_eq!(assignment["entity_ids"], json!(["a", "b"]));
    for (path, body, text) in [
        ("key/z", json!({ "algorithm": "RS123" }), "unknown signing algorithm \"RS123\""),
        ("key/z/rotate", json!({}), "no named key found"),
        ("key/k", json!({ "verification_ttl": "1h" }), "these clients: c"),
        ("role/r", json!({ "key": "z" }), "cannot find key \"z\""),
        ("client/c", json!({ "assignments": "z" }), "assignment \"z\" does not exist"),
    ] {
        let refusal = expect_refusal(cluster.write(&format!("identity/oidc/{path}"), body).await);
        assert!(refusal.to_string().contains(text), "{refusal}");
    }
    for path in ["key/k", "assignment/a", "scope/s"] {
        expect_text(cluster.delete(&format!("identity/oidc/{path}")).await, "currently referenced");
    }
}

#[tokio::test]
async fn mfa_method_is_replaced_and_enforcements_name_what_exists() {
    let cluster = TestCluster::open().await;
    let path = "identity/mfa/method/totp";
    let made =
        cluster.post(path, json!({ "issuer": "A: b", "method_name": "m", "digits": 8 })).await;
    let again = cluster.post(path, json!({ "issuer": "B", "method_name": "m" })).await;
    assert_eq!(made.data, again.data);
    let path = format!("{path}/m");
    assert!(cluster.post(&path, json!({ "issuer": "C" })).await.data.is_none());
    let method = cluster.data(&path).await;
    let shown = json!([method["name"], method["digits"], method["namespace_id"]]);
    assert_eq!(shown, json!(["m", 6, "root"]));
    for field in
        ["auth_method_accessors", "auth_method_types", "identity_group_ids", "identity_entity_ids"]
    {
        let body = json!({ "mfa_method_ids": "m", field: "typo" });
        let refusal = expect_refusal(cluster.write("identity/mfa/login-enforcement/e", body).await);
        assert!(refusal.to_string().contains(field), "{refusal}");
    }
}
