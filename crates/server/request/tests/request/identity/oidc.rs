//! Tests of identity tokens and the OIDC provider on two nodes.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast_contract::{Incoming, Refusal};
use holdfast_fixture::{Data, Node, Read, TestCluster, Write, expect_ok, expect_refusal};
use serde_json::{Value as Json, json};

/// A cluster with a user, a client and a provider.
struct Fixture {
    cluster: TestCluster,
    token: String,
    entity: String,
    client: Data,
}

const PROVIDER: &str = "identity/oidc/provider/main";
/// The example of RFC 7636.
const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
const CHALLENGE: &str = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";

async fn fixture() -> Fixture {
    let cluster = TestCluster::with_methods(&["directory"]).await;
    let policy = "path \"identity/oidc/*\" { capabilities = [\"read\", \"update\"] }";
    cluster.policy("default", policy).await;
    let body = json!({ "name": "ann" });
    let auth = cluster.node.post_auth("", "auth/directory/login", body).await;
    let settings = [
        ("key/main", json!({ "algorithm": "ES256", "allowed_client_ids": "*" })),
        ("scope/user", json!({ "template": "{\"username\": {{identity.entity.name}} }" })),
        ("assignment/ann", json!({ "entity_ids": [auth.entity_id] })),
        (
            "client/app",
            json!({ "key": "main", "redirect_uris": "https://app/back", "assignments": "ann" }),
        ),
        (
            "provider/main",
            json!({ "allowed_client_ids": "*", "scopes_supported": "user", "issuer": "https://id" }),
        ),
        ("role/main", json!({ "key": "main", "ttl": "1h" })),
    ];
    for (path, body) in settings {
        cluster.post(&format!("identity/oidc/{path}"), body).await;
    }
    let client = cluster.other.data(&cluster.root, "identity/oidc/client/app").await;
    Fixture { client, token: auth.client_token, entity: auth.entity_id, cluster }
}

impl Fixture {
    async fn authorize(&self, max_age: &str) -> Data {
        let query = format!(
            "response_type=code&client_id={}&redirect_uri=https://app/back&scope=openid user&state=s&nonce=n\
             &code_challenge={CHALLENGE}&code_challenge_method=S256&max_age={max_age}",
            self.client["client_id"].as_str().unwrap()
        );
        let path = format!("{PROVIDER}/authorize?{query}");
        let reply = expect_ok(self.cluster.node.read(&self.token, &path).await);
        reply.data.unwrap()
    }

    async fn code(&self) -> String {
        let answer = self.authorize("").await;
        assert_eq!(answer["state"], json!("s"));
        answer["code"].as_str().unwrap().to_owned()
    }

    /// The status and content of the response from the token endpoint.
    async fn exchange(&self, node: &Node, code: &str, verifier: &str) -> (u16, Data) {
        let text = |name: &str| self.client[name].as_str().unwrap();
        let pair = format!("{}:{}", text("client_id"), text("client_secret"));
        let path = format!("{PROVIDER}/token?:authorization=Basic {}", STANDARD.encode(pair));
        let body = json!({
            "grant_type": "authorization_code", "code": code, "redirect_uri": "https://app/back",
            "code_verifier": verifier,
        });
        let reply = node.post("", &path, body).await;
        (reply.status.unwrap_or(200), reply.data.unwrap())
    }

    async fn user_info(&self, token: &Json) -> (u16, Data) {
        let token = token.as_str().unwrap();
        let path = format!("{PROVIDER}/userinfo");
        let reply =
            self.cluster.other.read(token, &path).await.unwrap_or_else(|why| panic!("{why}"));
        (reply.status.unwrap_or(200), reply.data.unwrap())
    }
}

fn claims(token: &Json) -> Json {
    let part = token.as_str().unwrap().split('.').nth(1).unwrap();
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap()
}

#[tokio::test]
async fn client_learns_who_user_is() {
    let fixture = fixture().await;
    let code = fixture.code().await;
    let (status, tokens) = fixture.exchange(&fixture.cluster.other, &code, VERIFIER).await;
    assert_eq!(status, 200, "{tokens:?}");
    let id = claims(&tokens["id_token"]);
    assert_eq!(id["iss"], json!("https://id/v1/identity/oidc/provider/main"));
    assert_eq!((&id["aud"], &id["nonce"]), (&fixture.client["client_id"], &json!("n")));
    let (status, user) = fixture.user_info(&tokens["access_token"]).await;
    assert_eq!((status, &user["sub"]), (200, &json!(fixture.entity)));
    assert_eq!(user["username"], id["username"]);
    // An ID token is for the client and opens nothing.
    assert_eq!(fixture.user_info(&tokens["id_token"]).await.0, 401);

    let root = &fixture.cluster.root;
    let path = format!("identity/entity/id/{}", fixture.entity);
    fixture.cluster.node.post(root, &path, json!({ "disabled": true })).await;
    assert_eq!(fixture.user_info(&tokens["access_token"]).await.0, 401);
}

#[tokio::test]
async fn max_age_limits_the_age_of_the_login() {
    let fixture = fixture().await;
    let node = &fixture.cluster.node;
    let path = format!("auth/token/lookup?token={}", fixture.token);
    let login = node.data(&fixture.cluster.root, &path).await;
    let later_s = login["creation_time"].as_u64().unwrap() + 62;
    fixture.cluster.set_time_ms(later_s * 1000).await;
    assert_eq!(fixture.authorize("60").await["error"], "max_age_violation");
    let answer = fixture.authorize("3600").await;
    let code = answer["code"].as_str().unwrap();
    let later = format!("{code}0");
    assert_eq!(fixture.exchange(node, &later, VERIFIER).await.0, 400);
    let (_, tokens) = fixture.exchange(node, code, VERIFIER).await;
    let id = claims(&tokens["id_token"]);
    assert_eq!(id["auth_time"], login["creation_time"]);
}

#[tokio::test]
async fn code_works_once_and_only_with_its_verifier() {
    let mut fixture = fixture().await;
    let (node, other) = (&fixture.cluster.node, &fixture.cluster.other);
    let code = fixture.code().await;
    let (one, two) = tokio::join!(
        fixture.exchange(node, &code, VERIFIER),
        fixture.exchange(other, &code, VERIFIER)
    );
    let mut statuses = [one.0, two.0];
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 400]);

    let code = fixture.code().await;
    assert_eq!(fixture.exchange(other, &code, "guess").await.0, 400);
    let (status, answer) = fixture.exchange(other, &code, VERIFIER).await;
    assert_eq!((status, &answer["error"]), (400, &json!("invalid_grant")));

    let code = fixture.code().await;
    fixture.client["client_secret"] = json!("guess");
    let other = &fixture.cluster.other;
    assert_eq!(fixture.exchange(other, &code, VERIFIER).await.0, 401);
}

#[tokio::test]
async fn client_without_assignment_is_refused() {
    let fixture = fixture().await;
    let (node, root) = (&fixture.cluster.node, &fixture.cluster.root);
    let code = fixture.code().await;
    let nobody = json!({ "entity_ids": [] });
    node.post(root, "identity/oidc/assignment/ann", nobody).await;
    assert_eq!(fixture.exchange(node, &code, VERIFIER).await.0, 400);
}

#[tokio::test]
async fn identity_token_verifies_until_its_key_is_retired() {
    let fixture = fixture().await;
    let (node, other) = (&fixture.cluster.node, &fixture.cluster.other);
    let root = &fixture.cluster.root;
    fixture.cluster.set_time_ms(1_000_000).await;
    let path = "identity/oidc/token/main";
    let made = node.data(&fixture.token, path).await;
    let introspect = async || {
        let body = json!({ "token": made["token"], "client_id": made["client_id"] });
        other.post_data(root, "identity/oidc/introspect", body).await["active"].clone()
    };
    assert_eq!(claims(&made["token"])["sub"], json!(fixture.entity));
    assert_eq!(introspect().await, json!(true));
    let published = node.data("", "identity/oidc/.well-known/keys").await;
    let rotate = "identity/oidc/key/main/rotate";
    node.post(root, rotate, json!({ "verification_ttl": "1h" })).await;
    let keys = node.data("", "identity/oidc/.well-known/keys").await;
    let ids = |keys: &Data| -> Vec<String> {
        keys["keys"].as_array().unwrap().iter().map(|key| key["kid"].to_string()).collect()
    };
    assert_eq!(ids(&keys)[0], ids(&published)[1], "the next key was published before");
    assert_eq!((ids(&keys).len(), introspect().await), (3, json!(true)));
    fixture.cluster.set_time_ms(1_000_000 + 3_600_000).await;
    assert_eq!(introspect().await, json!(false));
    let keys = node.data("", "identity/oidc/.well-known/keys").await;
    assert_eq!(ids(&keys).len(), 2);
    // The token of an operator belongs to nobody.
    expect_refusal(node.read(root, path).await);
    expect_refusal(node.write("", path, json!({})).await);
}

#[tokio::test]
async fn issuer_does_not_depend_on_host_header() {
    let cluster = TestCluster::open().await;
    let sent_to = |host: &'static str| {
        move |incoming: &mut Incoming| {
            let host = host.parse().unwrap();
            incoming.client.headers.insert("host", host);
        }
    };
    let path = "identity/oidc/client/app";
    let made = cluster.node.adjusted(&cluster.root, Write, path, json!({}), sent_to("id:8200"));
    assert_eq!(expect_ok(made.await.result).warnings.len(), 1);
    for path in [".well-known", "provider/default/.well-known"] {
        let path = format!("identity/oidc/{path}/openid-configuration");
        let read = cluster.other.adjusted("", Read, &path, json!({}), sent_to("attacker"));
        let found = expect_ok(read.await.result).data.unwrap();
        let issuer = found["issuer"].as_str().unwrap();
        assert!(issuer.starts_with("http://id:8200/v1/"), "{issuer}");
    }
    let config = cluster.other.data(&cluster.root, "identity/oidc/config").await;
    assert_eq!(config["issuer_in_use"], json!("http://id:8200"));
}

#[tokio::test]
async fn client_is_named_only_with_its_own_address() {
    let fixture = fixture().await;
    let node = &fixture.cluster.other;
    let id = fixture.client["client_id"].as_str().unwrap();
    for (id, address, known) in [
        (id, "https://app/back", true),
        (id, "https://app/back/", false),
        (id, "", false),
        ("guess", "https://app/back", false),
    ] {
        let path = format!("{PROVIDER}/client?client_id={id}&redirect_uri={address}");
        for token in ["", fixture.token.as_str()] {
            let answer = node.read(token, &path).await;
            if known {
                let expected = json!({ "name": "app", "authenticated": !token.is_empty() });
                assert_eq!(Json::from(expect_ok(answer).data.unwrap()), expected);
            } else {
                let refusal = expect_refusal(answer);
                assert!(matches!(refusal, Refusal::Invalid(_)), "{refusal}");
            }
        }
    }
}

#[tokio::test]
async fn provider_names_its_login_page_in_the_ui() {
    let cluster = TestCluster::with_namespace("team").await;
    for namespace in ["", "team/"] {
        cluster.post(&format!("{namespace}identity/oidc/client/app"), json!({})).await;
        let provider = format!("{namespace}identity/oidc/provider/default");
        let path = format!("{provider}/.well-known/openid-configuration");
        let found = cluster.node.data("", &path).await;
        let page = format!("http://127.0.0.1:8200/ui/vault/{provider}/authorize");
        assert_eq!(found["authorization_endpoint"], json!(page));
    }
}
