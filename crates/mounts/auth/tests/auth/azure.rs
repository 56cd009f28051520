//! Tests of the auth method `azure` with a double of Entra ID and Resource Manager.

use holdfast_contract::{Refusal, Reply};
use holdfast_doubles::entra::{self, AUDIENCE};
use holdfast_doubles::microsoft::{self, Shared};
use holdfast_fixture::{TestCluster, alias_of, expect_not_found, expect_ok, expect_text, merged};
use serde_json::{Value as Json, json};

const NOW_S: u64 = 1000;
const CONFIG: &str = "auth/azure/config";
const ROLE: &str = "auth/azure/role/app";
/// The object ID of a user-assigned identity, which all resources of the tests have.
const SHARED: &str = "principal";

fn id(group: &str, rest: &str) -> String {
    format!("/subscriptions/sub/resourcegroups/{group}/providers/Microsoft.{rest}")
}

fn machine(group: &str, name: &str) -> String {
    id(group, &format!("Compute/virtualMachines/{name}"))
}

fn identity() -> String {
    id("ids", "ManagedIdentity/userAssignedIdentities/shared")
}

fn resources() -> Vec<(String, Json)> {
    let resource = |location: &str, set: &str| {
        let assigned = json!({ identity(): { "principalId": SHARED } });
        json!({
            "location": location, "identity": { "userAssignedIdentities": assigned },
            "properties": { "virtualMachineScaleSet": { "id": set } },
        })
    };
    let scale_set = |name: &str| id("prod", &format!("Compute/virtualMachineScaleSets/{name}"));
    let sites =
        json!({ "resourceType": "sites", "apiVersions": ["2024-01-01-preview", "2023-01-01"] });
    let identities = json!({ "value": [{ "properties": { "principalId": SHARED } }] });
    vec![
        (machine("prod", "web"), resource("westeurope", "")),
        (machine("prod", "web-2"), resource("eastus", "")),
        (machine("prod-2", "web"), resource("westeurope", "")),
        (machine("prod", "bare"), json!({ "location": "westeurope" })),
        (machine("prod", "flex_1"), resource("westeurope", &scale_set("flex"))),
        (machine("prod", "flex_alone"), resource("westeurope", "")),
        (scale_set("pool"), resource("westeurope", "")),
        (scale_set("pool-2"), resource("westeurope", "")),
        (id("prod", "Web/sites/shop"), resource("West Europe", "")),
        (
            "/subscriptions/sub/providers/Microsoft.Web".to_owned(),
            json!({ "resourceTypes": [sites] }),
        ),
        (id("ids", "ManagedIdentity/userAssignedIdentities"), identities),
    ]
}

async fn open() -> (TestCluster, Shared) {
    let (microsoft, mut config) = microsoft::start().await;
    let known = resources().into_iter().map(|(path, body)| (path.to_lowercase(), body));
    microsoft.lock().unwrap().resources = known.collect();
    config.as_object_mut().unwrap().remove("subscription_id");
    config["resource"] = json!(AUDIENCE);
    let cluster = TestCluster::open_at(NOW_S * 1000).await;
    cluster.enable_method("azure").await;
    cluster.post(CONFIG, config).await;
    (cluster, microsoft)
}

/// Replaces the role. It is for the shared identity, unless the fields say otherwise.
async fn set_role(cluster: &TestCluster, fields: &Json) -> Reply {
    expect_ok(cluster.delete(ROLE).await);
    let role = json!({ "bound_service_principal_ids": "PRINCIPAL", "token_policies": "app" });
    cluster.post(ROLE, merged(role, fields)).await
}

async fn login(cluster: &TestCluster, claims: &Json, fields: &Json) -> Result<Reply, Refusal> {
    let jwt = entra::sign(&merged(json!({ "oid": SHARED, "appid": "client" }), claims));
    let body = json!({ "role": "App", "jwt": jwt, "subscription_id": "sub", "resource_group_name": "prod" });
    cluster.other.write("", "auth/azure/login", merged(body, fields)).await
}

/// The claims of the shared identity on a resource.
fn on(resource: &str) -> Json {
    json!({ "xms_mirid": identity(), "xms_az_rid": resource })
}

/// An empty text expects success.
fn check(result: Result<Reply, Refusal>, expected: &str, case: &str) {
    match result {
        Ok(reply) => assert!(expected.is_empty() && reply.auth.is_some(), "{case}"),
        Err(why) => {
            let text = why.to_string();
            assert!(!expected.is_empty() && text.contains(expected), "{case}: {text}");
        }
    }
}

#[tokio::test]
async fn token_must_be_valid_and_of_an_admitted_principal() {
    let (cluster, microsoft) = open().await;
    set_role(&cluster, &json!({ "bound_group_ids": "staff,ops" })).await;
    let member = json!({ "groups": ["other", "OPS"] });
    let signed = entra::sign(&json!({ "oid": "other" }));
    let forged = entra::sign(&merged(json!({ "oid": SHARED }), &member));
    let (start, _) = forged.rsplit_once('.').unwrap();
    let forged = format!("{start}.{}", signed.rsplit_once('.').unwrap().1);
    let cases = json!([
        [{}, {}, ""],
        [{}, { "jwt": forged }, "has signed"],
        [{}, { "jwt": "text" }, "malformed"],
        [{}, { "jwt": "" }, "jwt is required"],
        [{}, { "role": "none" }, "invalid role name"],
        [{ "iss": "https://sts.windows.net/other/" }, {}, "configured tenant"],
        [{ "aud": "https://vault.azure.net" }, {}, "audience"],
        [{ "exp": NOW_S - 1 }, {}, "expired"],
        [{ "exp": null }, {}, "expired"],
        [{ "nbf": NOW_S + 3600 }, {}, "not yet valid"],
        [{ "oid": "" }, {}, "object ID"],
        [{ "oid": "other" }, {}, "not for this service principal"],
        [{ "groups": ["other"] }, {}, "not for this service principal"],
    ]);
    for case in cases.as_array().unwrap() {
        let result = login(&cluster, &merged(member.clone(), &case[0]), &case[1]).await;
        check(result, case[2].as_str().unwrap(), &case.to_string());
    }
    // Such a role needs no credentials.
    assert_eq!(microsoft.lock().unwrap().tokens, 0);
}

#[tokio::test]
async fn role_without_specific_principals_or_groups_warns() {
    let (cluster, _) = open().await;
    for (principals, groups, warning, expected) in [
        ("*", "*", "will be refused", "invalid role name"),
        ("", "", "will be refused", "invalid role name"),
        ("*", "", "every user", ""),
    ] {
        let place = if principals.is_empty() { "sub" } else { "" };
        let role = json!({ "bound_service_principal_ids": principals, "bound_group_ids": groups, "bound_subscription_ids": place });
        assert!(set_role(&cluster, &role).await.warnings[0].contains(warning), "{role}");
        let result = login(&cluster, &json!({}), &json!({})).await;
        check(result, expected, &role.to_string());
    }
}

#[tokio::test]
async fn machine_cannot_log_in_as_another_with_the_same_identity() {
    let (cluster, microsoft) = open().await;
    let role = json!({ "bound_subscription_ids": "SUB", "bound_resource_groups": "Prod", "bound_locations": "westeurope" });
    set_role(&cluster, &role).await;
    let (web, shop) = (machine("prod", "web"), id("prod", "Web/sites/shop"));
    let elsewhere = web.replace("/sub/", "/other/");
    let cases = json!([
        [on(&web), { "vm_name": "WEB" }, ""],
        [{ "xms_mirid": web }, { "vm_name": "web" }, ""],
        [on(&shop), { "resource_id": shop }, ""],
        [on(&web), {}, "is required"],
        [on(&web), { "vm_name": "web", "subscription_id": "" }, "are required"],
        [on(&machine("prod", "web-2")), { "vm_name": "web" }, "\"vm_name\""],
        [on(&machine("prod", "web-2")), { "resource_id": web }, "\"resource_id\""],
        [on(&machine("prod", "web-2")), { "vm_name": "web-2" }, "location not authorized"],
        [on(&machine("prod-2", "web")), { "vm_name": "web" }, "does not match"],
        [on(&machine("prod-2", "web")), { "vm_name": "web", "resource_group_name": "prod-2" }, "resource group not"],
        [on(&elsewhere), { "vm_name": "web" }, "does not match"],
        [on(&elsewhere), { "vm_name": "web", "subscription_id": "other" }, "subscription not"],
        [on(&machine("prod", "bare")), { "vm_name": "bare" }, "token's identity"],
        [on(&machine("prod", "gone")), { "vm_name": "gone" }, "does not exist"],
        [on("/unknown"), { "resource_id": shop }, "unknown form"],
        [{}, { "vm_name": "web" }, "name no machine"],
        [{}, { "resource_id": shop }, "location not authorized"],
        [{}, { "resource_id": "shop" }, "must have the form"],
    ]);
    for case in cases.as_array().unwrap() {
        let result = login(&cluster, &case[0], &case[1]).await;
        check(result, case[2].as_str().unwrap(), &case.to_string());
    }
    assert_eq!(microsoft.lock().unwrap().tokens, 1);
}

#[tokio::test]
async fn only_members_of_a_scale_set_pass_its_binding() {
    let (cluster, _) = open().await;
    set_role(&cluster, &json!({ "bound_scale_sets": "pool,flex" })).await;
    let uniform = |rest: &str| id("prod", &format!("Compute/virtualMachineScaleSets/{rest}"));
    for (host, name, expected) in [
        (uniform("pool"), "pool", ""),
        (uniform("pool/virtualMachines/0"), "pool", ""),
        (machine("prod", "flex_1"), "flex", ""),
        (uniform("pool-2"), "pool", "does not match"),
        (uniform("pool-2"), "pool-2", "scale set not authorized"),
        (machine("prod", "flex_alone"), "flex", "is not the scale set"),
        (machine("prod", "flex_1"), "pool", "is not the scale set"),
        (machine("prod", "web"), "", "scale set not authorized"),
    ] {
        let fields = json!({ "vm_name": "web", "vmss_name": name });
        check(login(&cluster, &on(&host), &fields).await, expected, &host);
    }
}

#[tokio::test]
async fn workload_identity_must_be_in_a_bound_resource_group() {
    let (cluster, _) = open().await;
    let (shop, pod) = (id("prod", "Web/sites/shop"), json!({ "xms_mirid": identity() }));
    let cases = json!([
        ["none,ids", {}, {}, ""],
        ["ids", pod, { "resource_id": identity() }, ""],
        ["prod", {}, { "resource_id": shop }, ""],
        ["prod", pod, { "resource_group_name": "ids" }, "authorized resource group"],
        ["ids", { "oid": "other" }, {}, "authorized resource group"],
        ["ids", {}, { "resource_group_name": "ids", "resource_id": shop }, "does not match"],
        ["ids", on(&shop), { "resource_group_name": "ids" }, "does not match"],
    ]);
    for case in cases.as_array().unwrap() {
        let role = json!({ "bound_service_principal_ids": "*", "bound_resource_groups": case[0] });
        set_role(&cluster, &role).await;
        let result = login(&cluster, &case[1], &case[2]).await;
        check(result, case[3].as_str().unwrap(), &case.to_string());
    }
}

#[tokio::test]
async fn metadata_has_only_what_the_token_confirms() {
    let (cluster, _) = open().await;
    set_role(&cluster, &json!({})).await;
    let fields = json!({ "vm_name": "web" });
    let true_one = json!({ "subscription_id": "sub", "resource_group_name": "prod", "vm_name": "web", "app_id": "client" });
    let false_one =
        json!({ "subscription_id": "sub", "resource_group_name": "", "app_id": "client" });
    for (host, expected) in
        [(machine("prod", "web"), true_one), (machine("prod-2", "web-2"), false_one)]
    {
        let auth = expect_ok(login(&cluster, &on(&host), &fields).await).auth.unwrap();
        assert_eq!(auth.token_policies, ["app", "default"]);
        let own = cluster.node.data(&auth.client_token, "auth/token/lookup-self").await;
        let alias = alias_of(&cluster, own["entity_id"].as_str().unwrap()).await;
        assert_eq!((&alias["name"], &alias["metadata"]), (&json!(SHARED), &expected));
        assert_eq!(own["meta"], merged(expected, &json!({ "role": "app" })));
        assert_eq!(own["display_name"], "azure-principal");
    }
}

#[tokio::test]
async fn groups_of_the_token_are_group_aliases_and_renewal_needs_the_role() {
    let (cluster, _) = open().await;
    set_role(&cluster, &json!({})).await;
    let accessor = cluster.data("sys/auth/azure").await["accessor"].clone();
    let group = json!({ "type": "external", "policies": "ops" });
    let group = cluster.post_data("identity/group", group).await;
    let alias = json!({ "name": "ops", "canonical_id": group["id"], "mount_accessor": accessor });
    cluster.post("identity/group-alias", alias).await;
    let reply = expect_ok(login(&cluster, &json!({ "groups": ["ops"] }), &json!({})).await);
    let auth = reply.auth.unwrap();
    assert_eq!(auth.identity_policies, ["ops"]);
    let renew = || cluster.node.write(&auth.client_token, "auth/token/renew-self", json!({}));
    expect_ok(renew().await);
    set_role(&cluster, &json!({ "bound_service_principal_ids": "other" })).await;
    check(renew().await, "not for this service principal", "renewal");
}

#[tokio::test]
async fn settings_are_read_back_as_in_vault_and_checked() {
    let (cluster, _) = open().await;
    cluster.post(CONFIG, json!({ "retry_delay": "7s" })).await;
    let shown = Json::from(cluster.data(CONFIG).await);
    assert_eq!(shown["retry_delay"], 7_000_000_000_u64);
    assert_eq!(shown["max_retry_delay"], 60_000_000_000_u64);
    assert_eq!(shown["root_password_ttl"], 15_768_000);
    assert!(!shown.to_string().contains("canary"));
    set_role(&cluster, &json!({ "bound_scale_sets": [], "num_uses": 3 })).await;
    let shown = cluster.data(ROLE).await;
    let lists = (&shown["bound_scale_sets"], &shown["bound_locations"]);
    assert_eq!(lists, (&json!([]), &Json::Null));
    assert_eq!(shown["token_num_uses"], 3);
    let cases = json!([
        [CONFIG, { "resource": "" }, "resource is required"],
        [CONFIG, { "tenant_id": "a/b" }, "tenant_id"],
        [CONFIG, { "environment": "Mars" }, "environment"],
        [CONFIG, { "endpoint": "http://gateway.example" }, "endpoint"],
        [CONFIG, { "endpoint": "https://gateway.example" }, "client_secret"],
        [CONFIG, { "identity_token_audience": "a" }, "not supported"],
        [ROLE, { "bound_service_principal_ids": "" }, "at least one bound constraint"],
    ]);
    for case in cases.as_array().unwrap() {
        let result = cluster.write(case[0].as_str().unwrap(), case[1].clone()).await;
        check(result, case[2].as_str().unwrap(), &case.to_string());
    }
    expect_ok(cluster.delete(CONFIG).await);
    expect_not_found(cluster.read(CONFIG).await);
}

#[tokio::test]
async fn client_secret_is_replaced_after_interrupted_rotation() {
    let (cluster, microsoft) = open().await;
    let rotate = "auth/azure/rotate-root";
    cluster.crash_during(1, false, cluster.write(rotate, json!({}))).await;
    assert_eq!(microsoft.lock().unwrap().secrets("root").len(), 3);
    cluster.other.post(&cluster.root, rotate, json!({})).await;
    let left = microsoft.lock().unwrap().secrets("root");
    assert!(left.len() == 2 && left[1].starts_with("canary-secret"), "{left:?}");
    assert!(cluster.data(CONFIG).await["root_password_expiration_date"].is_string());
    set_role(&cluster, &json!({ "bound_resource_groups": "ids" })).await;
    expect_ok(login(&cluster, &json!({}), &json!({})).await);
    cluster.post(CONFIG, json!({ "client_secret": "" })).await;
    expect_text(cluster.write(rotate, json!({})).await, "to rotate");
}
