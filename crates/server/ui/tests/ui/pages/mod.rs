//! Pages with an API that answers from a table: escaping, forms, headers, cookies.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod edits;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_ui::{Api, answer};
use http::header::{CONTENT_SECURITY_POLICY, COOKIE, LOCATION, SET_COOKIE};
use http::{Request, Response, StatusCode};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Mutex;
use url::form_urlencoded;

/// Answers from a table, and keeps the requests that could change something.
#[derive(Default)]
struct Table {
    answers: BTreeMap<String, (u16, Json)>,
    writes: Mutex<Vec<(String, Json)>>,
}

impl Table {
    /// `what` is a method and a path without its query.
    fn with(mut self, what: &str, status: u16, body: Json) -> Self {
        self.answers.insert(what.to_owned(), (status, body));
        self
    }

    fn with_data(self, what: &str, data: Json) -> Self {
        self.with(what, 200, json!({ "data": data }))
    }

    fn writes_to(&self, path: &str) -> Vec<Json> {
        let writes = self.writes.lock().unwrap();
        writes.iter().filter(|(to, _)| to == path).map(|(_, body)| body.clone()).collect()
    }
}

impl Api for Table {
    fn call(&self, request: Request<Bytes>) -> BoxFuture<'_, Response<Bytes>> {
        let what =
            format!("{} {}", request.method(), request.uri().path().trim_start_matches("/v1/"));
        if request.method() != "GET" {
            let body = serde_json::from_slice(request.body()).unwrap_or_default();
            self.writes.lock().unwrap().push((what.clone(), body));
        }
        let missing = (404, json!({ "errors": [] }));
        let (status, body) = self.answers.get(&what).cloned().unwrap_or(missing);
        let response = Response::builder().status(status).body(Bytes::from(body.to_string()));
        Box::pin(async { response.unwrap() })
    }
}

/// A browser with its cookies.
struct Visit<'a> {
    api: &'a Table,
    cookies: BTreeMap<String, String>,
    headers: Vec<(&'static str, &'static str)>,
}

struct Page {
    status: StatusCode,
    text: String,
    headers: http::HeaderMap,
}

impl Page {
    /// The token in the page's forms.
    fn token(&self) -> String {
        let (_, rest) = self.text.split_once("name=\"csrf\" value=\"").expect("a form");
        rest.split('"').next().unwrap().to_owned()
    }

    fn location(&self) -> &str {
        self.headers[LOCATION].to_str().unwrap()
    }
}

impl<'a> Visit<'a> {
    fn new(api: &'a Table) -> Self {
        Self { api, cookies: BTreeMap::new(), headers: vec![("sec-fetch-site", "same-origin")] }
    }

    async fn send(&mut self, method: &str, path: &str, body: String) -> Page {
        let cookies: Vec<String> =
            self.cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let mut request = Request::builder().method(method).uri(path).header("host", "node:8200");
        for (name, value) in &self.headers {
            request = request.header(*name, *value);
        }
        if !cookies.is_empty() {
            request = request.header(COOKIE, cookies.join("; "));
        }
        let (parts, body) = answer(self.api, request.body(body.into()).unwrap()).await.into_parts();
        for cookie in parts.headers.get_all(SET_COOKIE) {
            let (name, rest) = cookie.to_str().unwrap().split_once('=').unwrap();
            self.cookies.insert(name.to_owned(), rest.split(';').next().unwrap().to_owned());
        }
        Page {
            status: parts.status,
            text: String::from_utf8(body.to_vec()).unwrap(),
            headers: parts.headers,
        }
    }

    async fn get(&mut self, path: &str) -> Page {
        self.send("GET", path, String::new()).await
    }

    async fn post(&mut self, path: &str, fields: &[(&str, &str)]) -> Page {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        self.send("POST", path, body).await
    }

    /// Signs in with a token.
    async fn signed_in(api: &'a Table) -> Self {
        let mut visit = Self::new(api);
        let token = visit.get("/ui/sign-in").await.token();
        let page = visit
            .post("/ui/sign-in", &[("csrf", &token), ("method", "token"), ("token", "hfs.own")])
            .await;
        assert_eq!(
            (page.status, page.location()),
            (StatusCode::SEE_OTHER, "/ui/"),
            "{}",
            page.text
        );
        visit
    }
}

/// A secret with names that contain HTML.
fn table() -> Table {
    let mount = json!({ "data": { "path": "kv/", "type": "kv", "options": { "version": "2" } } });
    let about = json!({ "version": 2, "created_time": "2026-01-01T00:00:00Z" });
    let versions = json!({ "1": { "created_time": "2026-01-01T00:00:00Z", "deletion_time": "" }, "2": { "deletion_time": "" } });
    Table::default()
        .with_data("GET auth/token/lookup-self", json!({ "display_name": "<b>ann</b>" }))
        .with("GET sys/seal-status", 200, json!({ "sealed": false, "initialized": true }))
        .with("GET sys/internal/ui/mounts/kv/a%22%3E%3Cb%3E", 200, mount)
        .with_data(
            "GET kv/subkeys/a%22%3E%3Cb%3E",
            json!({ "subkeys": { "<i>": null, "port": null }, "metadata": about }),
        )
        .with_data(
            "GET kv/data/a%22%3E%3Cb%3E",
            json!({ "data": { "<i>": "canary<u>", "port": 1 }, "metadata": about }),
        )
        .with_data(
            "GET kv/metadata/a%22%3E%3Cb%3E",
            json!({ "current_version": 2, "versions": versions }),
        )
        .with_data("POST kv/data/a%22%3E%3Cb%3E", json!({ "version": 3 }))
}

const SECRET: &str = "/ui/secrets/kv/a%22%3E%3Cb%3E";

#[tokio::test]
async fn names_and_values_are_escaped() {
    let api = table();
    let mut visit = Visit::signed_in(&api).await;
    let page = visit.get(SECRET).await;
    assert_eq!(page.status, StatusCode::OK, "{}", page.text);
    let token = page.token();
    let shown = visit.post(SECRET, &[("csrf", &token), ("do", "reveal")]).await;
    assert!(shown.text.contains("canary&#60;u&#62;"), "{}", shown.text);
    let edit = visit
        .post(
            &format!("{SECRET}?edit"),
            &[
                ("csrf", &token),
                ("do", "reveal"),
                ("key", "</textarea><u>"),
                ("mode", "merge"),
                ("old", ""),
                ("seen", "1"),
                ("value", "</textarea><u>"),
            ],
        )
        .await;
    for page in [page, shown, edit] {
        for raw in ["<b>", "<i>", "<u>"] {
            assert!(!page.text.contains(raw), "{raw} in {}", page.text);
        }
    }
}

#[tokio::test]
async fn value_appears_only_when_asked_for() {
    let api = table();
    let mut visit = Visit::signed_in(&api).await;
    let mut token = String::new();
    for path in [SECRET.to_owned(), format!("{SECRET}?edit"), format!("{SECRET}?from=1&to=2")] {
        let page = visit.get(&path).await;
        assert!(page.status == StatusCode::OK && !page.text.contains("canary"), "{path}");
        token = page.token();
    }
    let other = visit.post(SECRET, &[("csrf", &token), ("do", "reveal"), ("key", "port")]).await;
    assert!(!other.text.contains("canary"));
    visit.headers.push(("accept", "application/json"));
    let one = visit.post(SECRET, &[("csrf", &token), ("do", "reveal"), ("key", "<i>")]).await;
    assert_eq!(
        serde_json::from_str::<Json>(&one.text).unwrap(),
        json!({ "values": { "<i>": "canary<u>" } })
    );
}

#[tokio::test]
async fn form_of_another_site_does_nothing() {
    let api = table();
    let mut visit = Visit::signed_in(&api).await;
    let token = visit.get(SECRET).await.token();
    let stranger = Visit::new(&api).get("/ui/sign-in").await.token();
    for (token, header) in [
        ("", ("sec-fetch-site", "same-origin")),
        (stranger.as_str(), ("sec-fetch-site", "same-origin")),
        (&token, ("sec-fetch-site", "cross-site")),
        (&token, ("sec-fetch-site", "same-site")),
        (&token, ("origin", "http://evil.example")),
        (&token, ("origin", "https://node:8200")),
    ] {
        visit.headers = vec![header];
        let page = visit.post(SECRET, &[("csrf", token), ("do", "remove")]).await;
        assert_eq!(page.status, StatusCode::FORBIDDEN, "{header:?}");
    }
    assert!(api.writes_to("DELETE kv/metadata/a%22%3E%3Cb%3E").is_empty());
    // Old browsers send only the origin, or `null` because of the referrer policy.
    for origin in ["http://node:8200", "null"] {
        visit.headers = vec![("origin", origin)];
        let page = visit.post(SECRET, &[("csrf", &token), ("do", "reveal")]).await;
        assert_eq!(page.status, StatusCode::OK, "{origin}");
    }
}

#[tokio::test]
async fn every_response_is_protected() {
    let api = table();
    let mut visit = Visit::signed_in(&api).await;
    for path in [
        "/",
        "/ui/",
        "/ui/sign-in",
        SECRET,
        "/ui/absent",
        "/ui/open",
        "/ui/key-holders",
        "/ui/assets/absent",
        "/ui/share",
    ] {
        let page = visit.get(path).await;
        let policy = page.headers[CONTENT_SECURITY_POLICY].to_str().unwrap();
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
        for (name, value) in [
            ("cache-control", "no-store"),
            ("x-frame-options", "DENY"),
            ("x-content-type-options", "nosniff"),
            ("referrer-policy", "no-referrer"),
        ] {
            assert_eq!(page.headers[name], value, "{path}");
        }
        // The policy forbids these, so they would not work.
        for inline in [" style=", " onclick=", "<style", "javascript:"] {
            assert!(!page.text.contains(inline), "{path}: {inline}");
        }
    }
}

#[tokio::test]
async fn cookies_are_hidden_from_scripts_and_other_sites() {
    let api = table();
    for (scheme, name, attributes) in [
        ("http", "holdfast", "; Path=/ui; HttpOnly; SameSite=Strict"),
        ("https", "__Host-holdfast", "; Path=/; Secure; HttpOnly; SameSite=Strict"),
    ] {
        let mut visit = Visit::new(&api);
        visit.headers.push(("x-forwarded-proto", scheme));
        let token = visit.get("/ui/sign-in").await.token();
        let page = visit
            .post("/ui/sign-in", &[("csrf", &token), ("method", "token"), ("token", "hfs.own")])
            .await;
        let cookie = page.headers[SET_COOKIE].to_str().unwrap();
        assert!(
            cookie.starts_with(&format!("{name}=")) && cookie.ends_with(attributes),
            "{cookie}"
        );
        assert!(!cookie.contains("hfs.own"));
    }
}

#[tokio::test]
async fn one_time_link_on_another_site_opens_at_once() {
    let api = table();
    let mut own = Visit::signed_in(&api).await;
    // The browser does not send the cookies that it has.
    let mut linked = Visit::new(&api);
    linked.headers = vec![("sec-fetch-site", "cross-site")];
    let token = linked.get("/ui/open").await.token();
    own.cookies.extend(linked.cookies);
    let page = own.post("/ui/open", &[("csrf", token.as_str())]).await;
    assert!(page.text.contains("Enter the part of the link"), "{}", page.text);
}

#[tokio::test]
async fn link_from_another_site_is_followed_with_cookies() {
    let api = table();
    let mut visit = Visit::new(&api);
    visit.headers = vec![("sec-fetch-site", "cross-site")];
    let page = visit.get("/ui/secrets/kv/?a='b'").await;
    assert!(
        page.status == StatusCode::OK && page.text.contains("http-equiv=\"refresh\""),
        "{}",
        page.text
    );
    assert!(!page.text.contains("'b'"), "{}", page.text);
    visit.headers = vec![("sec-fetch-site", "same-origin")];
    let page = visit.get("/ui/secrets/kv/").await;
    assert_eq!(page.location(), "/ui/sign-in?next=%2Fui%2Fsecrets%2Fkv%2F");
}

#[tokio::test]
async fn failed_login_does_not_repeat_the_password() {
    let wrong = json!({ "errors": ["invalid username or password"] });
    let api = table().with("POST auth/userpass/login/ann", 400, wrong);
    let mut visit = Visit::new(&api);
    let token = visit.get("/ui/sign-in?method=userpass").await.token();
    let fields = [
        ("csrf", token.as_str()),
        ("method", "userpass"),
        ("username", "ann"),
        ("password", "canary"),
    ];
    let page = visit.post("/ui/sign-in", &fields).await;
    assert!(
        page.status == StatusCode::BAD_REQUEST
            && page.text.contains("invalid username or password")
    );
    assert!(page.text.contains("value=\"ann\"") && !page.text.contains("canary"));
    assert!(!visit.cookies.contains_key("holdfast"));
}

#[tokio::test]
async fn github_token_is_sent_to_the_method_and_not_repeated() {
    let wrong = json!({ "errors": ["user is not part of required org"] });
    let api = table().with("POST auth/github/login", 400, wrong);
    let mut visit = Visit::new(&api);
    let token = visit.get("/ui/sign-in?method=github").await.token();
    let fields = [("csrf", token.as_str()), ("method", "github"), ("token", "canary")];
    let page = visit.post("/ui/sign-in", &fields).await;
    assert!(page.text.contains("not part of required org") && !page.text.contains("canary"));
}

#[tokio::test]
async fn sign_in_page_leaves_out_long_fields() {
    let api = table();
    for method in ["userpass", "oidc"] {
        let address = format!("/ui/sign-in?method={method}");
        let usual = Visit::new(&api).get(&address).await.text.len();
        for field in ["next", "namespace", "mount", "username", "role"] {
            let long = "'".repeat(3000);
            let page = Visit::new(&api).get(&format!("{address}&{field}={long}")).await;
            assert!(page.text.len() < usual + 1000, "{method} {field}");
        }
    }
}

#[tokio::test]
async fn signing_out_revokes_only_tokens_of_logins() {
    let login =
        json!({ "auth": { "client_token": "hfs.new", "lease_duration": 3600, "renewable": true } });
    let api = table().with("POST auth/userpass/login/ann", 200, login).with(
        "POST auth/token/revoke-self",
        204,
        Json::Null,
    );
    for (method, revoked) in [("token", 0), ("userpass", 1)] {
        let mut visit = Visit::new(&api);
        let token = visit.get("/ui/sign-in").await.token();
        let fields = [
            ("csrf", token.as_str()),
            ("method", method),
            ("token", "hfs.own"),
            ("username", "ann"),
            ("password", "x"),
        ];
        visit.post("/ui/sign-in", &fields).await;
        let token = visit.get(SECRET).await.token();
        let page = visit.post("/ui/sign-out", &[("csrf", &token)]).await;
        assert_eq!(page.location(), "/ui/sign-in?done=signed-out");
        assert_eq!(visit.cookies["holdfast"], "");
        assert_eq!(api.writes_to("POST auth/token/revoke-self").len(), revoked, "{method}");
    }
}

#[tokio::test]
async fn known_path_opens_without_the_right_to_list() {
    let denied = json!({ "errors": ["permission denied"] });
    let mount = json!({ "data": { "path": "kv/", "type": "kv", "options": { "version": "2" } } });
    let api = table()
        .with("GET sys/internal/ui/mounts/kv", 200, mount)
        .with("LIST kv/detailed-metadata/", 403, denied.clone())
        .with("LIST kv/metadata/", 403, denied);
    let mut visit = Visit::signed_in(&api).await;
    let page = visit.get("/ui/secrets/kv/").await;
    assert_eq!(page.status, StatusCode::OK, "{}", page.text);
    assert!(page.text.contains("name=\"open\""), "{}", page.text);
    let known = visit.get("/ui/secrets/kv/?open=app%2Fa%20b").await;
    assert_eq!(known.location(), "/ui/secrets/kv/app/a%20b");
}

#[tokio::test]
async fn audit_log_shows_gaps_and_is_linked_for_auditors() {
    let record = json!({
        "time": "2026-05-04T10:00:00.5Z", "node": 2, "request_id": "r1", "operation": "read", "path": "kv/<b>",
        "display_name": "ann", "entity_id": "e1", "accessor": "h1", "remote_address": "::1", "error": "denied",
    });
    let answer = json!({
        "records": [record], "complete": false, "searched_since": "2026-05-04T10:00:00.5Z",
        "gaps": [{ "node": 3, "reason": "no answer" }],
    });
    for (granted, linked) in [("deny", false), ("sudo", true)] {
        let rights = json!({ "data": { "sys/audit-search": [granted] } });
        let api = table()
            .with("POST sys/capabilities-self", 200, rights)
            .with_data("GET sys/audit-search", json!(answer));
        let mut visit = Visit::signed_in(&api).await;
        let other = visit.get("/ui/share").await;
        assert_eq!(other.text.contains("href=\"/ui/audit\""), linked);
        let page = visit.get("/ui/audit?path=kv&until=x").await;
        for shown in [
            "read kv/&#60;b&#62;",
            "/ui/audit?entity_id=e1",
            "Node 3: no answer",
            "/ui/audit?path=kv&#38;until=2026-05-04T10%3A00%3A00.5Z",
        ] {
            assert!(page.text.contains(shown), "{shown} in {}", page.text);
        }
    }
}

/// The page to which an application sends its users.
const AUTHORIZE: &str = "/ui/vault/identity/oidc/provider/main/authorize?client_id=c\
    &redirect_uri=https%3A%2F%2Fapp%2Fback%3Fa%3D1&state=s%26t";

/// An API that knows the application.
fn with_application(authenticated: bool) -> Table {
    let client = json!({ "data": { "name": "<b>app", "authenticated": authenticated } });
    table().with("GET identity/oidc/provider/main/client", 200, client)
}

#[tokio::test]
async fn application_gets_the_answer_after_a_click() {
    let path = "POST identity/oidc/provider/main/authorize";
    for (status, name, value) in [(200, "code", "c1"), (400, "error", "access_denied")] {
        let api = with_application(true).with(path, status, json!({ name: value }));
        let mut visit = Visit::signed_in(&api).await;
        let page = visit.get(AUTHORIZE).await;
        assert!(page.text.contains("Continue to &#60;b&#62;app</button>"));
        assert!(api.writes_to(path).is_empty());
        let token = page.token();
        let answer = visit.post(AUTHORIZE, &[("csrf", &token)]).await;
        let url = format!("0;url=https://app/back?a=1&#38;{name}={value}&#38;state=s%26t\"");
        assert!(answer.text.contains(&url), "{}", answer.text);
        assert_eq!(api.writes_to(path)[0]["state"], json!("s&t"));
    }
}

#[tokio::test]
async fn login_older_than_max_age_is_repeated() {
    let path = "POST identity/oidc/provider/main/authorize";
    let api = with_application(true).with(path, 400, json!({ "error": "max_age_violation" }));
    let mut visit = Visit::signed_in(&api).await;
    let address = format!("{AUTHORIZE}&max_age=1");
    let token = visit.get(&address).await.token();
    let answer = visit.post(&address, &[("csrf", &token)]).await;
    assert!(answer.location().contains("max_age%3D60"));
}

#[tokio::test]
async fn browser_is_not_sent_to_unknown_addresses() {
    let refused = json!({ "errors": ["field \"redirect_uri\": is not allowed for the client"] });
    let api = table().with("GET identity/oidc/provider/main/client", 400, refused);
    let mut visit = Visit::new(&api);
    for address in [AUTHORIZE.to_owned(), format!("{AUTHORIZE}&prompt=none")] {
        let page = visit.get(&address).await;
        assert_eq!(page.status, StatusCode::BAD_REQUEST);
        assert!(!page.text.contains("https://app"), "{}", page.text);
    }
}

#[tokio::test]
async fn user_unknown_to_the_provider_signs_in_first() {
    let login = format!("{AUTHORIZE}&prompt=login");
    let team = AUTHORIZE.replace("identity/", "team/identity/");
    for (authenticated, address, namespace) in
        [(false, AUTHORIZE, ""), (true, login.as_str(), ""), (true, team.as_str(), "team")]
    {
        let api = with_application(authenticated);
        let mut visit = Visit::signed_in(&api).await;
        let page = visit.get(address).await;
        let next = address.replace("&prompt=login", "");
        let fields = [("next", next.as_str()), ("namespace", namespace)];
        let fields = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        assert_eq!(page.location(), format!("/ui/sign-in?{fields}"));
    }
}

#[tokio::test]
async fn application_can_forbid_the_login_page() {
    let api = with_application(false);
    let mut visit = Visit::new(&api);
    let page = visit.get(&format!("{AUTHORIZE}&prompt=none")).await;
    assert!(page.text.contains("error=login_required"), "{}", page.text);
}
