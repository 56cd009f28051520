//! Sends the same requests to Vault and to Holdfast, for every route and field that both declare.
//!
//! `HOLDFAST_ROUTES='pki/*'` compares only some routes.

use super::compare::differences;
use super::declarations::shared_routes;
use super::differences::unlisted;
use super::plan::{Plan, Step, matches};
use super::server::{Vault, is_isolated, pem_variables};
use holdfast_tests::{Cluster, Http, Response, client_program, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// A server with its values of the variables.
struct Side {
    root: Http,
    variables: BTreeMap<String, String>,
}

impl Side {
    async fn play(&mut self, steps: &[Step]) -> Vec<Response> {
        let mut responses = Vec::new();
        for step in steps {
            let (path, body) = (self.expand(&step.path), self.expand(&step.body));
            let body = (!body.is_empty()).then(|| serde_json::from_str(&body).expect(&body));
            let response = self.send(&step.method, &path, body).await;
            // The first setup has nothing to delete.
            let may_fail = !step.route.is_empty() || step.method == "DELETE";
            let text = &response.text;
            assert!(may_fail || response.status.is_success(), "{path}: {text}");
            for (name, pointer) in &step.keep {
                let value = response.body.pointer(pointer).and_then(Value::as_str);
                self.variables.insert(name.clone(), value.expect(text).to_owned());
            }
            responses.push(response);
        }
        responses
    }

    /// Vault tidies in the background, and starts no further run until the last one has ended.
    async fn send(&self, method: &str, path: &str, body: Option<Value>) -> Response {
        until(path, Duration::from_mins(1), || async {
            let response = self.root.send(method, path, body.clone()).await;
            let is_busy = response.text.contains("Tidy operation already in progress");
            (!is_busy).then_some(response).ok_or("still tidying")
        })
        .await
    }

    fn expand(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (name, value) in &self.variables {
            let reference = format!("${{{name}}}");
            if text.contains(&reference) {
                text = text.replace(&reference, &value.replace('\n', "\\n"));
            }
        }
        text
    }
}

async fn play([vault, twin, ours]: &mut [Side; 3], steps: &[Step]) -> [Vec<Response>; 3] {
    tokio::join!(vault.play(steps), twin.play(steps), ours.play(steps)).into()
}

/// The results of all routes.
#[derive(Default)]
struct Report {
    /// How the responses differ, by method, route and place.
    found: BTreeMap<String, String>,
    requests: usize,
    /// Writes of a field that both servers accepted.
    accepted: usize,
}

impl Report {
    fn add(&mut self, steps: &[Step], [vault, twin, ours]: &[Vec<Response>; 3]) {
        // After one server has refused a write that the other accepted, reads must differ.
        let mut diverged = None;
        for (at, step) in steps.iter().enumerate() {
            let (vault, twin, ours) = (&vault[at], &twin[at], &ours[at]);
            if step.route.is_empty() || diverged == Some(&step.field) || vault.status != twin.status
            {
                continue;
            }
            let mut found = Vec::new();
            if vault.status != ours.status {
                let [want, got] = [vault, ours].map(|response| response.status.as_u16());
                let errors = [vault, ours].map(|response| &response.body["errors"]);
                let with = if step.method == "POST" { &step.field } else { "" };
                let place = format!("status {want}/{got} {with}");
                found.push((place.trim_end().to_owned(), json!(errors).to_string()));
                if step.method == "POST" && (want < 400) != (got < 400) {
                    diverged = Some(&step.field);
                }
            } else if vault.status.is_success() {
                differences("", [vault, twin, ours].map(|one| Some(&one.body)), &mut found);
                self.accepted += usize::from(step.body.contains(&format!("\"{}\":", step.field)));
            }
            self.requests += 1;
            for (place, how) in found {
                let place = format!("{} {} {place}", step.method, step.route);
                let how = format!("{how} (while testing `{}`)", step.field);
                self.found.entry(place).or_insert(how);
            }
        }
    }
}

#[tokio::test]
async fn routes_that_vault_has_too_answer_as_vault_does() {
    let Some(programs) = client_program("HOLDFAST_VAULT").filter(|_| is_isolated()) else {
        return;
    };
    let (vault, twin, cluster) =
        tokio::join!(Vault::start(&programs), Vault::start(&programs), Cluster::ready_for_load(1));
    let variables = pem_variables();
    let mut sides = [vault.root.clone(), twin.root.clone(), cluster.root(1)]
        .map(|root| Side { root, variables: variables.clone() });
    let plan = Plan::parse(&std::fs::read_to_string("tests/system/vault/requests.txt").unwrap());
    for mount in &plan.mounts {
        play(&mut sides, &mount.setup).await;
    }
    let document = async |side: &Side| side.root.get("sys/internal/specs/openapi").await.body;
    let routes = shared_routes(&document(&sides[0]).await, &document(&sides[2]).await);
    let chosen = std::env::var("HOLDFAST_ROUTES").unwrap_or_else(|_| "*".to_owned());
    let (mut report, mut compared) = (Report::default(), 0);
    for route in &routes {
        if plan.skips(route) || !matches(&chosen, &route.pattern) {
            continue;
        }
        let mount = plan
            .mounts
            .iter()
            .find(|mount| route.pattern.starts_with(&mount.path))
            .expect("requests.txt has every mount");
        let steps = plan.steps(route, &mount.setup);
        report.add(&steps, &play(&mut sides, &steps).await);
        if route.has("POST") || route.has("DELETE") {
            play(&mut sides, &mount.setup).await;
        }
        compared += 1;
    }
    let directory = cluster.nodes[0].data.join("audit");
    let directories = [vault.home.path(), twin.home.path(), &directory];
    let logs = [0, 1, 2].map(|at| (&sides[at].root, directories[at]));
    report.found.extend(super::audit::compare(logs).await);
    let unlisted = unlisted(&report.found);
    let Report { requests, accepted, .. } = report;
    let summary = format!(
        "{compared} of {} routes, {requests} requests, {accepted} accepted fields",
        routes.len()
    );
    assert!(
        unlisted.is_empty(),
        "{}\n{} differences in {summary}. Correct them, or add them to docs/reference/vault-differences.toml.",
        unlisted.join("\n"),
        unlisted.len()
    );
    if chosen == "*" {
        assert!(compared > 350 && accepted > 1000, "only {summary}");
    }
}

/// Routes that would end the test, that need no policy on one server, or that only seem to be shared.
const NO_CAPABILITY: &str = "sys/seal|sys/step-down|sys/rekey*|sys/generate-root*|sys/storage/raft/*|auth/token/revoke-self|\
    sys/control-group/*|sys/wrapping/*wrap|identity/alias/id/*|identity/mfa/method/duo*|identity/mfa/method/okta*|\
    identity/mfa/method/pingid*|sys/plugins/catalog/{name}";

/// Whether a write is denied to a token that has only `update`, and to one that has only `create`.
async fn denials(tokens: &[Http], path: &str) -> Vec<bool> {
    let mut denied = Vec::new();
    for token in tokens {
        // Generating RSA keys would take seconds.
        let invalid = json!({ "key_type": "none", "algorithm": "none" });
        denied.push(token.post(path, invalid).await.status == 403);
    }
    denied
}

#[tokio::test]
async fn writes_need_the_capability_that_they_need_in_vault() {
    let Some(programs) = client_program("HOLDFAST_VAULT").filter(|_| is_isolated()) else {
        return;
    };
    let (vault, cluster) = tokio::join!(Vault::start(&programs), Cluster::ready_for_load(1));
    let plan = Plan::parse(include_str!("requests.txt"));
    let mut sides = Vec::new();
    for root in [vault.root.clone(), cluster.root(1)] {
        let mut tokens = Vec::new();
        for name in ["update", "create"] {
            let policy = format!(r#"path "*" {{ capabilities = ["{name}", "sudo"] }}"#);
            root.post(&format!("sys/policy/{name}"), json!({ "policy": policy })).await;
            let token = json!({ "policies": [name], "no_default_policy": true });
            let token = root.post("auth/token/create", token).await.body;
            tokens.push(root.with_token(token["auth"]["client_token"].as_str().unwrap()));
        }
        let variables = pem_variables();
        sides.push((Side { root, variables }, tokens));
    }
    let (mut differing, mut compared) = (Vec::new(), 0);
    let mut documents = Vec::new();
    for has_records in [false, true] {
        for (side, _) in &mut sides {
            let mut setup: Vec<Step> = plan.mounts.iter().flat_map(|it| it.setup.clone()).collect();
            setup.retain(|step| has_records || matches("sys/mounts/*|sys/auth/*", &step.path));
            side.play(&setup).await;
            if !has_records {
                documents.push(side.root.get("sys/internal/specs/openapi").await.body);
            }
        }
        let others = "sys/managed-keys/pkcs11/a identity/oidc/key/default identity/oidc/provider/default identity/oidc/assignment/allow_all";
        let mut paths: Vec<String> = others.split(' ').map(str::to_owned).collect();
        for route in shared_routes(&documents[0], &documents[1]) {
            if route.has("POST") && !matches(NO_CAPABILITY, &route.pattern) {
                paths.push(match has_records {
                    true if !route.has("GET") && !route.pattern.contains("encrypt") => continue,
                    true => plan.path(&route, "main"),
                    false => route.pattern.replace(['{', '}'], &paths.len().to_string()),
                });
            }
        }
        for path in paths {
            let ask = async |(side, tokens): &(Side, Vec<Http>)| {
                denials(tokens, &side.expand(&path)).await
            };
            let (want, got) = tokio::join!(ask(&sides[0]), ask(&sides[1]));
            compared += usize::from(want[0] != want[1]);
            differing.extend((want != got).then(|| format!("{path}: {got:?}, not {want:?}")));
        }
    }
    assert!(differing.is_empty(), "{}", differing.join("\n"));
    assert!(compared > 350, "only {compared} writes");
}
