//! A double of Microsoft Entra ID, Microsoft Graph and Azure Resource Manager.

use crate::entra;
use crate::https::{Received, serve};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

/// The resource group in which the role `Reader` can be assigned.
pub const SCOPE: &str = "/subscriptions/sub/resourceGroups/web";
const ROLE: &str = "/subscriptions/sub/providers/Microsoft.Authorization/roleDefinitions/reader";

/// A tenant with an application `root` for the engine, and an application `app`.
pub struct Microsoft {
    /// By object id. Client ids are `client-` and the object id.
    pub applications: BTreeMap<String, Json>,
    /// Client ids with a principal. Principals have the ids `principal-` and the client id.
    pub principals: BTreeSet<String>,
    /// Paths of role assignments.
    assignments: BTreeSet<String>,
    pub members: Vec<String>,
    /// Ids of deleted objects that can be restored.
    pub bin: BTreeSet<String>,
    /// What Resource Manager returns for a GET, by the path in lower case and without its query.
    pub resources: BTreeMap<String, Json>,
    /// Refuses this many new principals, as Graph does until it has replicated their application.
    pub unreplicated: usize,
    /// Refuses this many changes of secrets, as Graph does while another one is in progress.
    pub conflicts: usize,
    /// The number of access tokens that were granted.
    pub tokens: usize,
    /// For new ids.
    count: usize,
}

pub type Shared = Arc<Mutex<Microsoft>>;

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
            resources: BTreeMap::new(),
            unreplicated: 0,
            conflicts: 0,
            tokens: 0,
            count: 0,
        }
    }

    /// The texts of an application's secrets.
    pub fn secrets(&self, id: &str) -> Vec<String> {
        let all = self.applications[id]["passwordCredentials"].as_array();
        let text = |secret: &Json| secret["secretText"].as_str().unwrap().to_owned();
        all.unwrap().iter().map(text).collect()
    }

    /// What exists for leases.
    pub fn created(&self) -> usize {
        let own = self.applications.len() - 2 + self.principals.len();
        own + self.assignments.len() + self.secrets("app").len()
    }

    fn token(&mut self, body: &str) -> (u16, Json) {
        let form: BTreeMap<_, _> = url::form_urlencoded::parse(body.as_bytes()).collect();
        let known = self.secrets("root").contains(&form["client_secret"].to_string());
        if form["client_id"] != "client-root" || !known {
            let text = "AADSTS7000215: Invalid client secret provided.\r\nTrace";
            return (401, json!({ "error": "invalid_client", "error_description": text }));
        }
        let token = match form["scope"].as_ref() {
            "https://graph.microsoft.com/.default" => "graph",
            "https://management.azure.com/.default" => "management",
            other => panic!("{other}"),
        };
        self.tokens += 1;
        (200, json!({ "access_token": token, "expires_in": 3599 }))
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

    /// The temporary error of Graph for a POST, if one is due.
    fn temporary_error(&mut self, path: &str) -> Option<(u16, Json)> {
        let (left, status, code, message) = if path.ends_with("/servicePrincipals") {
            let text = "When using this permission, the backing application of the service principal being created must in the local tenant";
            (&mut self.unreplicated, 403, "Authorization_RequestDenied", text)
        } else if path.ends_with("Password") {
            let text = "Error due to concurrent requests being made to the tenant. Please wait briefly and retry.";
            (&mut self.conflicts, 409, "Directory_ConcurrencyViolation", text)
        } else {
            return None;
        };
        *left = left.checked_sub(1)?;
        Some((status, json!({ "error": { "code": code, "message": message } })))
    }

    fn resource(&self, path: &str) -> (u16, Json) {
        let (path, _) = path.split_once("?api-version=").unwrap();
        match self.resources.get(&path.to_lowercase()) {
            Some(found) => (200, found.clone()),
            None => (404, json!({ "error": { "code": "ResourceNotFound" } })),
        }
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
                    all.filter(|known| known["displayName"] == quoted(filter)).cloned().collect(),
                )
            }
            ("GET", [filter]) if filter.starts_with("servicePrincipals?$filter=appId eq") => {
                let app_id = quoted(filter);
                let known = self.principals.contains(&app_id);
                let id = format!("principal-{app_id}");
                listed(known.then(|| json!({ "id": id })).into_iter().collect())
            }
            ("GET", [filter]) if filter.starts_with("groups?$filter=displayName eq") => {
                listed(vec![json!({ "id": "group1", "displayName": quoted(filter) })])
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
                self.members.push(body["@odata.id"].as_str().unwrap().to_owned());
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
            "DELETE" => (if self.assignments.remove(&path) { 200 } else { 204 }, json!({})),
            _ => panic!("{method} {path}"),
        }
    }

    fn answer(&mut self, url: &str, received: &Received) -> (u16, Json) {
        let (method, path) = received.line.split_once(' ').unwrap();
        match path {
            "/tenant/oauth2/v2.0/token" => return self.token(&received.body),
            "/tenant/.well-known/openid-configuration" => {
                let keys = format!("{url}/common/discovery/keys");
                return (200, json!({ "issuer": entra::ISSUER, "jwks_uri": keys }));
            }
            "/common/discovery/keys" => return (200, entra::keys()),
            _ => {}
        }
        let path = path.replace("%20", " ").replace("%27", "'");
        let body = serde_json::from_str(&received.body).unwrap_or_default();
        if path.starts_with("/v1.0/") {
            assert!(received.headers.contains("Bearer graph"));
            self.temporary_error(&path).unwrap_or_else(|| self.graph(method, &path, &body))
        } else {
            assert!(received.headers.contains("Bearer management"));
            if path.contains("/Microsoft.Authorization/") {
                self.management(method, &path, &body)
            } else {
                self.resource(&path)
            }
        }
    }
}

/// Starts the double. Also returns the body of `azure/config` that makes an engine use it.
pub async fn start() -> (Shared, Json) {
    let microsoft = Arc::new(Mutex::new(Microsoft::new()));
    let shared = Arc::clone(&microsoft);
    let double = serve(move |url, received| shared.lock().unwrap().answer(url, received)).await;
    let config = json!({
        "subscription_id": "sub", "tenant_id": "tenant", "client_id": "client-root",
        "client_secret": "canary-first", "endpoint": double.url, "ca_cert": double.ca_pem,
    });
    (microsoft, config)
}
