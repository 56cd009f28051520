//! Tests of the secrets engine `azure` with a double of Microsoft's APIs.

use crate::doubles::https::{Received, serve};
use crate::features::leases::{MINUTE_MS, hours_pass};
use crate::fixture::{Read, TestCluster, Write, expect_ok, expect_refusal};
use holdfast_contract::{Refusal, Reply};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

const SCOPE: &str = "/subscriptions/sub/resourceGroups/web";
const ROLE: &str = "/subscriptions/sub/providers/Microsoft.Authorization/roleDefinitions/reader";

/// A tenant with an application `root` for the engine, and an application `app`.
struct Microsoft {
    /// By object id. Client ids are `client-` and the object id.
    applications: BTreeMap<String, Json>,
    /// Client ids with a principal. Principals have the ids `principal-` and the client id.
    principals: BTreeSet<String>,
    /// Paths of role assignments.
    assignments: BTreeSet<String>,
    members: Vec<String>,
    /// Ids of deleted objects that can be restored.
    bin: BTreeSet<String>,
    /// For new ids.
    count: usize,
}

type Shared = Arc<Mutex<Microsoft>>;

fn secret(name: &str, text: &str) -> Json {
    json!({ "displayName": name, "secretText": text, "hint": text[..3], "keyId": format!("key-{text}") })
}

impl Microsoft {
    fn new() -> Self {
        let application = |id: &str, secrets: Json| {
            let application = json!({
                "id": id, "appId": format!("client-{id}"), "displayName": id, "passwordCredentials": secrets,
            });
            (id.to_owned(), application)
        };
        let root = [secret("first", "canary-first"), secret("other", "other")];
        Self {
            applications: BTreeMap::from([
                application("root", json!(root)),
                application("app", json!([])),
            ]),
            principals: BTreeSet::new(),
            assignments: BTreeSet::new(),
            members: Vec::new(),
            bin: BTreeSet::new(),
            count: 0,
        }
    }

    /// The texts of an application's secrets.
    fn secrets(&self, id: &str) -> Vec<String> {
        let all = self.applications[id]["passwordCredentials"].as_array();
        let text = |secret: &Json| secret["secretText"].as_str().unwrap().to_owned();
        all.unwrap().iter().map(text).collect()
    }

    /// What exists for leases.
    fn created(&self) -> usize {
        let own = self.applications.len() - 2 + self.principals.len();
        own + self.assignments.len() + self.secrets("app").len()
    }

    fn token(&self, body: &str) -> (u16, Json) {
        let form: BTreeMap<_, _> = url::form_urlencoded::parse(body.as_bytes()).collect();
        let known = self
            .secrets("root")
            .contains(&form["client_secret"].to_string());
        if form["client_id"] != "client-root" || !known {
            let text = "AADSTS7000215: Invalid client secret provided.\r\nTrace";
            return (
                401,
                json!({ "error": "invalid_client", "error_description": text }),
            );
        }
        let token = match form["scope"].as_ref() {
            "https://graph.microsoft.com/.default" => "graph",
            "https://management.azure.com/.default" => "management",
            other => panic!("{other}"),
        };
        (200, json!({ "access_token": token }))
    }

    fn new_id(&mut self, kind: &str) -> String {
        self.count += 1;
        format!("{kind}{}", self.count)
    }

    fn create_application(&mut self, body: &Json) -> Json {
        let id = self.new_id("new");
        let new = json!({
            "id": id, "appId": format!("client-{id}"), "displayName": body["displayName"], "passwordCredentials": [],
            "tags": body["tags"], "signInAudience": body["signInAudience"],
        });
        self.applications.insert(id, new.clone());
        new
    }

    fn change_secrets(&mut self, id: &str, action: &str, body: &Json) -> Json {
        let text = self.new_id("canary-secret");
        let application = self.applications.get_mut(id).unwrap();
        let secrets = application["passwordCredentials"].as_array_mut().unwrap();
        if action == "removePassword" {
            secrets.retain(|secret| secret["keyId"] != body["keyId"]);
            return json!({});
        }
        assert!(body["passwordCredential"]["endDateTime"].is_string());
        let name = body["passwordCredential"]["displayName"].as_str();
        secrets.push(secret(name.unwrap(), &text));
        secrets.last().unwrap().clone()
    }

    fn graph(&mut self, method: &str, path: &str, body: &Json) -> (u16, Json) {
        let listed = |found: Vec<Json>| (200, json!({ "value": found }));
        let quoted = |text: &str| text.split('\'').nth(1).unwrap().to_owned();
        let parts: Vec<&str> = path.split('/').skip(2).collect();
        match (method, parts.as_slice()) {
            ("GET", ["applications(appId='client-root')"]) => {
                (200, self.applications["root"].clone())
            }
            ("GET", [filter]) if filter.starts_with("applications?$filter=displayName eq") => {
                let all = self.applications.values();
                listed(
                    all.filter(|known| known["displayName"] == quoted(filter))
                        .cloned()
                        .collect(),
                )
            }
            ("GET", [filter]) if filter.starts_with("servicePrincipals?$filter=appId eq") => {
                let app_id = quoted(filter);
                let known = self.principals.contains(&app_id);
                let id = format!("principal-{app_id}");
                listed(known.then(|| json!({ "id": id })).into_iter().collect())
            }
            ("GET", [filter]) if filter.starts_with("groups?$filter=displayName eq") => {
                listed(vec![
                    json!({ "id": "group1", "displayName": quoted(filter) }),
                ])
            }
            ("GET", ["applications", id]) => match self.applications.get(*id) {
                Some(known) => (200, known.clone()),
                None => (404, json!({ "error": { "message": "does not exist" } })),
            },
            ("POST", ["applications"]) => (201, self.create_application(body)),
            ("POST", ["applications", id, action]) => (200, self.change_secrets(id, action, body)),
            ("POST", ["servicePrincipals"]) => {
                let app_id = body["appId"].as_str().unwrap().to_owned();
                let id = format!("principal-{app_id}");
                self.principals.insert(app_id);
                (201, json!({ "id": id }))
            }
            ("POST", ["groups", "group1", "members", "$ref"]) => {
                self.members
                    .push(body["@odata.id"].as_str().unwrap().to_owned());
                (204, json!({}))
            }
            ("DELETE", ["directory", "deletedItems", id]) => {
                assert!(self.bin.remove(*id));
                (204, json!({}))
            }
            ("DELETE", [_, id]) => {
                let client_id = id.trim_start_matches("principal-");
                let known =
                    self.applications.remove(*id).is_some() || self.principals.remove(client_id);
                assert!(known && self.bin.insert((*id).to_owned()));
                (204, json!({}))
            }
            _ => panic!("{method} {path}"),
        }
    }

    fn management(&mut self, method: &str, path: &str, body: &Json) -> (u16, Json) {
        let path = path.replace("?api-version=2022-04-01", "");
        match method {
            "GET" => {
                let start = format!("{SCOPE}/providers/Microsoft.Authorization/roleDefinitions");
                assert_eq!(path, format!("{start}&$filter=roleName eq 'Reader'"));
                let role = json!({ "id": ROLE, "properties": { "roleName": "Reader" } });
                (200, json!({ "value": [role] }))
            }
            "PUT" => {
                assert_eq!(body["properties"]["roleDefinitionId"], ROLE);
                let principal = body["properties"]["principalId"].as_str().unwrap();
                assert!(principal.starts_with("principal-client-new"));
                assert!(path.starts_with(SCOPE) && self.assignments.insert(path));
                (201, json!({}))
            }
            "DELETE" => (
                if self.assignments.remove(&path) {
                    200
                } else {
                    204
                },
                json!({}),
            ),
            _ => panic!("{method} {path}"),
        }
    }

    fn answer(&mut self, received: &Received) -> (u16, Json) {
        let (method, path) = received.line.split_once(' ').unwrap();
        if path == "/tenant/oauth2/v2.0/token" {
            return self.token(&received.body);
        }
        let path = path.replace("%20", " ").replace("%27", "'");
        let body = serde_json::from_str(&received.body).unwrap_or_default();
        if path.starts_with("/v1.0/") {
            assert!(received.headers.contains("Bearer graph"));
            self.graph(method, &path, &body)
        } else {
            assert!(received.headers.contains("Bearer management"));
            self.management(method, &path, &body)
        }
    }
}

/// A cluster with the roles `existing` and `new`.
async fn open() -> (TestCluster, Shared) {
    let microsoft = Arc::new(Mutex::new(Microsoft::new()));
    let shared = Arc::clone(&microsoft);
    let double = serve(move |_, received| shared.lock().unwrap().answer(received)).await;
    let cluster = TestCluster::open().await;
    cluster.set_time_ms(MINUTE_MS).await;
    let (node, root) = (&cluster.node, &cluster.root);
    node.post(root, "sys/mounts/azure", json!({ "type": "azure" }))
        .await;
    let config = json!({
        "subscription_id": "sub", "tenant_id": "tenant", "client_id": "client-root",
        "client_secret": "canary-first", "endpoint": double.url, "ca_cert": double.ca_pem,
    });
    node.post(root, "azure/config", config).await;
    let existing = json!({ "application_object_id": "app", "ttl": "1h" });
    node.post(root, "azure/roles/existing", existing).await;
    let roles = json!([{ "role_name": "Reader", "scope": SCOPE }]).to_string();
    let new = json!({
        "azure_roles": roles, "azure_groups": [{ "group_name": "staff" }], "ttl": "1h", "permanently_delete": true,
        "tags": "team:a", "sign_in_audience": "AzureADMultipleOrgs",
    });
    node.post(root, "azure/roles/new", new).await;
    (cluster, microsoft)
}

async fn new_secret(cluster: &TestCluster, role: &str) -> Result<Reply, Refusal> {
    let path = format!("azure/creds/{role}");
    cluster
        .node
        .call(&cluster.root, Read, &path, json!({}))
        .await
}

async fn revoke(cluster: &TestCluster, reply: &Reply) {
    let id = json!({ "lease_id": reply.lease.as_ref().unwrap().lease_id });
    cluster
        .other
        .post(&cluster.root, "sys/leases/revoke", id)
        .await;
}

#[tokio::test]
async fn secret_of_existing_application_ends_with_lease() {
    let (cluster, microsoft) = open().await;
    let reply = expect_ok(new_secret(&cluster, "existing").await);
    let data = reply.data.as_ref().unwrap();
    assert_eq!(data["client_id"], "client-app");
    assert_eq!(
        json!(microsoft.lock().unwrap().secrets("app")),
        json!([data["client_secret"]])
    );
    revoke(&cluster, &reply).await;
    assert_eq!(microsoft.lock().unwrap().created(), 0);
}

#[tokio::test]
async fn new_application_ends_with_its_lease() {
    let (cluster, microsoft) = open().await;
    let reply = expect_ok(new_secret(&cluster, "new").await);
    let client_id = reply.data.as_ref().unwrap()["client_id"].clone();
    {
        let microsoft = microsoft.lock().unwrap();
        let mut all = microsoft.applications.values();
        let made = all.find(|known| known["appId"] == client_id).unwrap();
        assert_eq!(made["tags"], json!(["team:a"]));
        assert_eq!(made["signInAudience"], "AzureADMultipleOrgs");
        assert!(microsoft.principals.contains(client_id.as_str().unwrap()));
        assert_eq!((microsoft.created(), microsoft.members.len()), (3, 1));
    }
    revoke(&cluster, &reply).await;
    let microsoft = microsoft.lock().unwrap();
    assert_eq!((microsoft.created(), microsoft.bin.len()), (0, 0));
}

#[tokio::test]
async fn crash_at_any_step_leaves_nothing_in_azure() {
    let (cluster, microsoft) = open().await;
    let before = cluster.records();
    let mut from_ms = 10 * MINUTE_MS;
    for role in ["existing", "new"] {
        for (proposal, committed) in [(0, true), (1, false), (1, true)] {
            let mut reached = cluster.replica.crash_at(proposal, committed);
            tokio::select! {
                _ = new_secret(&cluster, role) => panic!("the node did not crash"),
                crashed = &mut reached => crashed.unwrap(),
            }
            assert_eq!(microsoft.lock().unwrap().created() > 0, proposal == 1);
            hours_pass(&cluster, from_ms).await;
            from_ms += 300 * MINUTE_MS;
            assert_eq!(
                microsoft.lock().unwrap().created(),
                0,
                "{role} {proposal} {committed}"
            );
            assert_eq!(cluster.records(), before, "{role} {proposal} {committed}");
        }
    }
}

#[tokio::test]
async fn root_secret_is_replaced_after_interrupted_rotation() {
    let (cluster, microsoft) = open().await;
    let rotate = "azure/rotate-root";
    let mut reached = cluster.replica.crash_at(1, false);
    tokio::select! {
        _ = cluster.node.call(&cluster.root, Write, rotate, json!({})) => panic!("no crash"),
        crashed = &mut reached => crashed.unwrap(),
    }
    assert_eq!(microsoft.lock().unwrap().secrets("root").len(), 3);
    cluster.other.post(&cluster.root, rotate, json!({})).await;
    let left = microsoft.lock().unwrap().secrets("root");
    assert!(
        left.len() == 2 && left[0] == "other" && left[1].starts_with("canary-secret"),
        "{left:?}"
    );
    expect_ok(new_secret(&cluster, "existing").await);
    let shown = Json::from(cluster.node.data(&cluster.root, "azure/config").await).to_string();
    assert!(
        shown.contains("client-root") && !shown.contains("canary"),
        "{shown}"
    );
}

#[tokio::test]
async fn invalid_roles_and_secrets_are_refused() {
    let (cluster, _) = open().await;
    let (node, root) = (&cluster.node, &cluster.root);
    for (path, body, expected) in [
        ("config", json!({ "environment": "canary" }), "environment"),
        ("config", json!({ "tenant_id": "canary/x" }), "tenant_id"),
        ("roles/a", json!({}), "one of these"),
        ("roles/a", json!({ "azure_roles": "canary" }), "azure_roles"),
        (
            "roles/a",
            json!({ "azure_roles": [{ "scope": "/../canary" }] }),
            "scope",
        ),
        (
            "roles/a",
            json!({ "application_object_id": "canary" }),
            "does not exist",
        ),
    ] {
        let refusal = node.call(root, Write, &format!("azure/{path}"), body).await;
        let text = expect_refusal(refusal).to_string();
        assert!(
            text.contains(expected) && !text.contains("canary"),
            "{text}"
        );
    }
    let wrong = json!({ "client_secret": "canary-wrong" });
    node.post(root, "azure/config", wrong).await;
    let text = expect_refusal(new_secret(&cluster, "existing").await).to_string();
    assert!(
        text.ends_with("AADSTS7000215: Invalid client secret provided."),
        "{text}"
    );
}

#[tokio::test]
async fn explicit_max_ttl_limits_the_lease() {
    let (cluster, _) = open().await;
    let role = json!({ "ttl": 0, "explicit_max_ttl": "20m", "persist_app": false });
    cluster
        .node
        .post(&cluster.root, "azure/roles/existing", role)
        .await;
    let reply = expect_ok(new_secret(&cluster, "existing").await);
    assert_eq!(reply.lease.unwrap().duration_s, 1200);
}
