//! Browser logins: with a real identity provider, `oidc-provider` for Node, and to applications whose provider is Holdfast. The
//! tests follow the redirects in place of a browser.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_tests::{Cluster, Http, binary, client_program, eventually, free_port};
use reqwest::Url;
use reqwest::header::{COOKIE, LOCATION, SET_COOKIE};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// Starts the provider and waits until it answers.
async fn provider(modules: &Path, port: u16, callback: &str) -> Child {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/oidc_provider.mjs");
    let mut node = Command::new("node");
    node.arg(script).arg(modules).arg(port.to_string());
    node.arg(callback).kill_on_drop(true);
    node.stdin(Stdio::null()).stderr(Stdio::null());
    let started = node.spawn().expect("node runs");
    let url = format!("http://127.0.0.1:{port}/jwks");
    eventually("the provider", || async { reqwest::get(&url).await.is_ok() }).await;
    started
}

/// A browser without scripts.
#[derive(Default)]
struct Visitor {
    cookies: BTreeMap<String, String>,
}

impl Visitor {
    /// Opens an address, or sends a form there. Follows redirects to the end, and returns the last page.
    async fn open(&mut self, url: &str, mut form: Option<&[(&str, &str)]>) -> String {
        let no_redirects = reqwest::redirect::Policy::none();
        let client =
            reqwest::Client::builder().redirect(no_redirects).no_proxy().build().expect("a client");
        let mut url = Url::parse(url).expect("an address");
        for _ in 0..20 {
            let request = match form.take() {
                Some(fields) => {
                    let fields = Url::parse_with_params("http://form", fields).expect("a form");
                    let body = fields.query().unwrap_or_default().to_owned();
                    client.post(url.clone()).body(body)
                }
                None => client.get(url.clone()),
            };
            let cookies = self.cookies.iter();
            let sent: Vec<String> =
                cookies.map(|(name, value)| format!("{name}={value}")).collect();
            let request = request.header(COOKIE, sent.join("; "));
            let answer = request.send().await.expect("an answer");
            for cookie in answer.headers().get_all(SET_COOKIE) {
                let cookie = cookie.to_str().expect("text").split(';').next();
                let (name, value) = cookie.and_then(|pair| pair.split_once('=')).expect("a cookie");
                self.cookies.insert(name.to_owned(), value.to_owned());
            }
            let Some(next) = answer.headers().get(LOCATION) else {
                return answer.text().await.expect("a page");
            };
            let next = url.join(next.to_str().expect("text"));
            url = next.expect("an address");
        }
        panic!("too many redirects")
    }
}

/// The part of a page between a text and the next quotation mark.
fn after(page: &str, text: &str) -> String {
    let (_, found) = page.split_once(text).unwrap_or_else(|| panic!("{page}"));
    found.split('"').next().expect("a text").replace("&#38;", "&")
}

#[tokio::test]
async fn browser_login_works_with_a_real_provider() {
    let Some(modules) = client_program("HOLDFAST_OIDC_PROVIDER") else {
        return;
    };
    let cluster = Cluster::ready(3).await;
    let follower = cluster.followers().await[0];
    let (issuer_port, port) = (free_port(), free_port());
    let callback = format!("http://localhost:{port}/oidc/callback");
    let _provider = provider(&modules, issuer_port, &callback).await;
    let root = cluster.root(follower);
    root.enable_auth("oidc").await;
    let config = json!({
        "oidc_discovery_url": format!("http://127.0.0.1:{issuer_port}"),
        "oidc_client_id": "holdfast", "oidc_client_secret": "a secret of the client",
    });
    root.post("auth/oidc/config", config).await.expect(200);
    let role = json!({
        "user_claim": "sub", "groups_claim": "groups", "oidc_scopes": "groups", "token_policies": "staff",
        "bound_claims": { "groups": "operators" }, "allowed_redirect_uris": callback,
    });
    root.post("auth/oidc/role/staff", role).await.expect(204);

    let mut command = Command::new(binary());
    command
        .args(["login", "--method", "oidc", "role=staff", "skip_browser=true"])
        .arg(format!("port={port}"))
        .env("HOLDFAST_ADDR", &cluster.nodes[follower - 1].api)
        .env("HOME", cluster.dir())
        .env_remove("BROWSER")
        .kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut login = command.spawn().expect("the command starts");
    let mut lines = BufReader::new(login.stderr.take().expect("its output")).lines();
    let page = loop {
        let line = lines.next_line().await.expect("text").expect("a login page");
        if line.trim().starts_with("http") {
            break line.trim().to_owned();
        }
    };
    let last = Visitor::default().open(&page, None).await;
    assert!(last.contains("You are logged in"), "{last}");
    let ended = login.wait_with_output().await.expect("it ends");
    assert!(ended.status.success());
    let token = std::fs::read_to_string(cluster.dir().join(".holdfast-token"));
    let own = cluster.http(1).with_token(&token.expect("a stored token"));
    let own = own.get("auth/token/lookup-self").await.expect(200);
    assert_eq!(own.body["data"]["policies"], json!(["default", "staff"]));
    assert_eq!(own.body["data"]["display_name"], json!("oidc-alice"));
}

/// Creates the user ann, whose email address applications can learn, and an application. Returns its settings.
async fn create_application(root: &Http, callback: &str) -> Json {
    let client = "identity/oidc/client/app";
    let email = r#"{"email": {{identity.entity.metadata.email}}}"#;
    for (path, body) in [
        ("sys/auth/userpass", json!({ "type": "userpass" })),
        ("auth/userpass/users/ann", json!({ "password": "a long password" })),
        (client, json!({ "redirect_uris": callback, "assignments": "allow_all" })),
        ("identity/oidc/scope/email", json!({ "template": email })),
        ("identity/oidc/provider/default", json!({ "scopes_supported": "email" })),
    ] {
        root.write(path, body).await;
    }
    let password = json!({ "password": "a long password" });
    let login = root.post("auth/userpass/login/ann", password).await;
    let entity = login.expect(200).body["auth"]["entity_id"].clone();
    let entity = format!("identity/entity/id/{}", entity.as_str().expect("an id"));
    let named = json!({ "name": "ann", "metadata": { "email": "ann@example.com" } });
    root.post(&entity, named).await.expect(200);
    root.data(client).await
}

#[tokio::test]
async fn user_logs_in_to_an_application() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let callback = "https://app.example/back?from=here";
    let client = create_application(&root, callback).await;
    let client = |name: &str| client[name].as_str().expect("a text");
    let provider = "identity/oidc/provider/default";
    let about = format!("{provider}/.well-known/openid-configuration");
    let about = root.get(&about).await.expect(200).body;

    // Some applications keep much in it.
    let state = "s&".repeat(400);
    let request = [
        ("client_id", client("client_id")),
        ("redirect_uri", callback),
        ("response_type", "code"),
        ("scope", "openid profile email"),
        ("state", state.as_str()),
    ];
    let page = about["authorization_endpoint"].as_str().expect("a page");
    let page = Url::parse_with_params(page, request).expect("an address");
    let mut visitor = Visitor::default();
    let login = visitor.open(page.as_str(), None).await;
    let field = |page: &str, name: &str| after(page, &format!("name=\"{name}\" value=\""));
    let (token, next) = (field(&login, "csrf"), field(&login, "next"));
    let form = [
        ("csrf", token.as_str()),
        ("next", next.as_str()),
        ("method", "userpass"),
        ("username", "ann"),
        ("password", "a long password"),
    ];
    let sign_in = format!("{}/ui/sign-in", cluster.nodes[0].api);
    let question = visitor.open(&sign_in, Some(&form)).await;
    assert!(question.contains("Continue to app"), "{question}");
    let token = field(&question, "csrf");
    let form = [("csrf", token.as_str())];
    let back = visitor.open(page.as_str(), Some(&form)).await;
    let back = Url::parse(&after(&back, "0;url=")).expect("an address");
    assert!(back.as_str().starts_with(callback), "{back}");
    let given: BTreeMap<_, _> = back.query_pairs().collect();
    assert_eq!(given["state"], state);

    let exchange = json!({
        "grant_type": "authorization_code", "code": given["code"], "redirect_uri": callback,
        "client_id": client("client_id"), "client_secret": client("client_secret"),
    });
    let (application, path) = (cluster.http(1), format!("{provider}/token"));
    let tokens = application.post(&path, exchange).await.expect(200).body;
    let mut claims = tokens["id_token"].as_str().expect("a token").split('.');
    let claims = URL_SAFE_NO_PAD.decode(claims.nth(1).expect("claims"));
    let claims: Json = serde_json::from_slice(&claims.expect("base 64")).expect("an object");
    assert_eq!(claims["email"], json!("ann@example.com"));
}
