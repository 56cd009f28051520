//! Tests of the auth method `gcp` with a double of Google's APIs.

use holdfast_contract::{Refusal, Reply};
use holdfast_doubles::google::{
    self, APP, Plain, ROOT, identity_claims, signed_by_app, signed_by_google,
};
use holdfast_fixture::{TestCluster, alias_of, expect_ok, expect_text, merged};
use serde_json::{Value as Json, json};

const NOW_S: u64 = 1_000_000;
const CONFIG: &str = "auth/gcp/config";
const ROLE: &str = "auth/gcp/role/app";
const AUDIENCE: &str = "http://vault/App";

async fn open() -> (TestCluster, Plain) {
    let double = google::start_plain().await;
    let cluster = TestCluster::open_at(NOW_S * 1000).await;
    cluster.enable_method("gcp").await;
    let url = &double.url;
    let endpoints =
        json!({ "api": url, "iam": url, "crm": url, "compute": format!("{url}/compute/v1/") });
    let config = json!({ "credentials": double.key_file, "custom_endpoint": endpoints });
    cluster.post(CONFIG, config).await;
    (cluster, double)
}

/// An object with some members replaced. Null removes one.
fn with(object: Json, changes: &Json) -> Json {
    let mut object = merged(object, changes);
    object.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    object
}

async fn replace_role(cluster: &TestCluster, role: Json) {
    expect_ok(cluster.delete(ROLE).await);
    cluster.post(ROLE, role).await;
}

fn of_account(changes: &Json) -> String {
    let claims = json!({ "aud": AUDIENCE, "sub": APP, "exp": NOW_S + 900 });
    signed_by_app(&with(claims, changes))
}

fn of_instance() -> String {
    signed_by_google(&identity_claims(AUDIENCE, NOW_S))
}

async fn login(cluster: &TestCluster, jwt: &str) -> Result<Reply, Refusal> {
    cluster.other.write("", "auth/gcp/login", json!({ "role": "App", "jwt": jwt })).await
}

/// `expected` is a part of the refusal, or empty for success.
fn check(result: Result<Reply, Refusal>, expected: &str, case: &Json) {
    let text = result.err().map(|why| why.to_string()).unwrap_or_default();
    assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "{case}: {text}");
}

#[tokio::test]
async fn service_account_needs_a_fresh_jwt_of_its_own_for_the_role() {
    let (cluster, _double) = open().await;
    cluster.post(ROLE, json!({ "type": "iam", "bound_service_accounts": APP })).await;
    for (changes, expected) in [
        (json!({}), ""),
        (json!({ "sub": "123", "aud": ["vault/app"] }), ""),
        (json!({ "sub": ROOT }), "has signed"),
        (json!({ "sub": "../certs" }), "has signed"),
        (json!({ "iss": "https://accounts.google.com" }), "has signed"),
        (json!({ "exp": NOW_S - 61 }), "expired"),
        (json!({ "exp": null }), "expired"),
        (json!({ "exp": NOW_S + 1000 }), "max_jwt_exp"),
        (json!({ "nbf": NOW_S + 100 }), "not valid yet"),
        (json!({ "aud": null }), "'aud'"),
        (json!({ "aud": [] }), "'aud'"),
        (json!({ "aud": "vault/other-app" }), "'aud'"),
        (json!({ "aud": [AUDIENCE, "https://other.example"] }), "'aud'"),
    ] {
        check(login(&cluster, &of_account(&changes)).await, expected, &changes);
    }
}

#[tokio::test]
async fn bindings_of_an_iam_role_are_enforced() {
    let (cluster, _double) = open().await;
    let (own, identity) = (of_account(&json!({})), of_instance());
    for (changes, jwt, expected) in [
        (json!({ "bound_service_accounts": "123" }), &own, ""),
        (json!({ "bound_service_accounts": ROOT }), &own, "not authorized"),
        (json!({ "bound_projects": "other,proj" }), &own, ""),
        (json!({ "project_id": "other" }), &own, "bound projects"),
        (json!({ "token_bound_cidrs": "192.0.2.0/24" }), &own, "not for this address"),
        (json!({ "allow_gce_inference": false }), &own, ""),
        (json!({}), &identity, "max_jwt_exp"),
        (json!({ "max_jwt_exp": "1h" }), &identity, ""),
        (json!({ "max_jwt_exp": "1h", "allow_gce_inference": false }), &identity, "GCE inference"),
    ] {
        let role = json!({ "type": "iam", "bound_service_accounts": "*" });
        replace_role(&cluster, with(role, &changes)).await;
        check(login(&cluster, jwt).await, expected, &changes);
    }
}

#[tokio::test]
async fn bindings_of_a_gce_role_are_enforced() {
    let (cluster, _double) = open().await;
    let in_zone =
        |groups: &str| json!({ "bound_zones": "europe-west1-b", "bound_instance_groups": groups });
    let in_region =
        |groups: &str| json!({ "bound_regions": "europe-west1", "bound_instance_groups": groups });
    let jwt = of_instance();
    for (bindings, expected) in [
        (
            json!({ "bound_projects": "proj", "bound_service_accounts": APP, "bound_labels": "env:prod" }),
            "",
        ),
        (json!({ "bound_projects": "other" }), "bound projects"),
        (json!({ "bound_service_accounts": ROOT }), "not authorized"),
        (json!({ "bound_labels": "env:prod,team:a" }), "label"),
        (json!({ "bound_labels": "env:dev" }), "label"),
        (json!({ "bound_zones": "europe-west1-c", "bound_regions": "europe-west1" }), "zones"),
        (json!({ "bound_region": "europe-west10" }), "regions"),
        (in_zone("absent,zonal"), ""),
        (in_zone("other,regional"), "instance groups"),
        (in_region("zonal"), ""),
        (in_region("regional"), ""),
        (in_region("absent,other"), "instance groups"),
    ] {
        replace_role(&cluster, with(json!({ "type": "gce" }), &bindings)).await;
        check(login(&cluster, &jwt).await, expected, &bindings);
    }
    // The account claims to be the instance.
    replace_role(&cluster, json!({ "type": "gce" })).await;
    let claims = with(identity_claims(AUDIENCE, NOW_S), &json!({ "iss": APP }));
    check(login(&cluster, &signed_by_app(&claims)).await, "GCE metadata", &claims);
}

#[tokio::test]
async fn login_has_the_alias_metadata_and_groups_of_the_settings() {
    let (cluster, _double) = open().await;
    let accessor = cluster.data("sys/auth/gcp").await["accessor"].clone();
    let group = json!({ "type": "external", "policies": "of-folder" });
    let group = cluster.post_data("identity/group", group).await;
    let alias =
        json!({ "name": "folder-5", "canonical_id": group["id"], "mount_accessor": accessor });
    cluster.post("identity/group-alias", alias).await;
    let config = json!({ "gce_alias": "instance_id", "gce_metadata": "zone,project_number" });
    cluster.post(CONFIG, config).await;
    cluster.post(ROLE, json!({ "type": "gce", "add_group_aliases": true })).await;
    let auth = expect_ok(login(&cluster, &of_instance()).await).auth.unwrap();
    assert_eq!(auth.identity_policies, ["of-folder"]);
    let alias = alias_of(&cluster, &auth.entity_id).await;
    assert_eq!(alias["name"], "gce-777");
    assert_eq!(alias["metadata"], json!({ "project_number": "42", "zone": "europe-west1-b" }));

    replace_role(&cluster, json!({ "type": "iam", "bound_service_accounts": APP })).await;
    let auth = expect_ok(login(&cluster, &of_account(&json!({}))).await).auth.unwrap();
    assert!(auth.identity_policies.is_empty());
    let alias = alias_of(&cluster, &auth.entity_id).await;
    assert_eq!(alias["name"], cluster.data(ROLE).await["role_id"]);
    let expected = json!({ "project_id": "proj", "role": "app", "service_account_id": "123", "service_account_email": APP });
    assert_eq!(alias["metadata"], expected);
}

#[tokio::test]
async fn renewal_follows_the_instance_its_account_and_the_role() {
    let (cluster, double) = open().await;
    cluster
        .post(ROLE, json!({ "type": "gce", "bound_labels": "env:prod", "token_ttl": "1h" }))
        .await;
    let auth = expect_ok(login(&cluster, &of_instance()).await).auth.unwrap();
    let renew = || cluster.node.write(&auth.client_token, "auth/token/renew-self", json!({}));
    let running = double.google.lock().unwrap().instance.clone();
    for (instance, expected) in [
        (Json::Null, "deleted"),
        (with(running.clone(), &json!({ "status": "TERMINATED" })), "stopped"),
        (with(running.clone(), &json!({ "id": "778" })), "replaced"),
        (with(running.clone(), &json!({ "labels": null })), "label"),
        (running, ""),
    ] {
        double.google.lock().unwrap().instance = instance.clone();
        check(renew().await, expected, &instance);
    }
    double.google.lock().unwrap().is_disabled = true;
    check(renew().await, "disabled", &Json::Null);
    double.google.lock().unwrap().is_disabled = false;
    for (path, change, expected) in [
        ("/labels", json!({ "add": "team:a" }), "label"),
        ("/labels", json!({ "remove": "team" }), ""),
        ("", json!({ "token_policies": "more" }), "policies"),
    ] {
        cluster.post(&format!("{ROLE}{path}"), change.clone()).await;
        check(renew().await, expected, &change);
    }
}

#[tokio::test]
async fn settings_that_would_not_work_are_refused() {
    let (cluster, double) = open().await;
    cluster.post(ROLE, json!({ "type": "iam", "bound_service_accounts": APP })).await;
    let moved = format!("{}/other", double.url);
    let cases = json!([
        ["role/new", {}, "cannot be empty"],
        ["role/new", { "type": "iam" }, "at least one"],
        ["role/new", { "type": "gce", "bound_projects": [""] }, "empty entry"],
        ["role/new", { "type": "gce", "bound_labels": "env" }, "key:value"],
        ["role/new", { "type": "gce", "bound_instance_groups": "a" }, "region or zone"],
        ["role/new", { "type": "gce", "max_jwt_exp": 60 }, "max_jwt_exp"],
        ["role/app", { "type": "gce" }, "cannot be changed"],
        ["role/app", { "bound_zone": "a" }, "bound_zones"],
        ["role/app", { "max_jwt_exp": "2h" }, "60 minutes"],
        ["role/app", { "bound_projects": [], "project_id": "a" }, "together"],
        ["role/app/service-accounts", { "add": "*" }, "wildcard"],
        ["role/app/service-accounts", { "remove": APP }, "at least one"],
        ["role/app/labels", { "add": "a:b" }, "expected role type"],
        ["config", { "credentials": "{}" }, "JSON file"],
        ["config", { "iam_alias": "instance_id" }, "unique_id"],
        ["config", { "iam_metadata": "zone" }, "unavailable"],
        ["config", { "custom_endpoint": { "iam": moved } }, "given again"],
        ["config", { "custom_endpoint": { "api": "http://keys.invalid" } }, "https"],
    ]);
    for case in cases.as_array().unwrap() {
        let path = format!("auth/gcp/{}", case[0].as_str().unwrap());
        let written = cluster.write(&path, case[1].clone()).await;
        check(written, case[2].as_str().unwrap(), case);
    }
}

#[tokio::test]
async fn key_is_replaced_after_interrupted_rotation() {
    let (cluster, double) = open().await;
    let rotate = "auth/gcp/config/rotate-root";
    cluster.crash_during(1, false, cluster.write(rotate, json!({}))).await;
    assert_eq!(double.google.lock().unwrap().keys.len(), 2);
    let reply = cluster.other.post(&cluster.root, rotate, json!({})).await;
    assert_eq!(reply.data.unwrap()["private_key_id"], "uploaded1");
    assert_eq!(double.google.lock().unwrap().keys.len(), 1);
    let shown = Json::from(cluster.data(CONFIG).await).to_string();
    assert!(shown.contains("uploaded1") && !shown.contains("PRIVATE"), "{shown}");
    cluster.post(CONFIG, json!({ "credentials": "" })).await;
    expect_text(cluster.write(rotate, json!({})).await, "no key to rotate");
}
