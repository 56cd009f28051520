//! Tests of the auth methods `jwt` and `oidc` with a double of an identity provider.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_contract::{Refusal, Reply};
use holdfast_doubles::https::{Double, serve};
use holdfast_fixture::{Node, TestCluster, alias_of, expect_ok, expect_refusal, expect_text};
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use rcgen::{KeyPair, PKCS_RSA_SHA256, PublicKeyData};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use url::Url;

const NOW_S: u64 = 1_000_000;
const CALLBACK: &str = "http://localhost:8250/oidc/callback";

/// Signs with a new key.
#[derive(Clone)]
struct Signer(Arc<KeyPair>);

impl Signer {
    fn new() -> Self {
        Self(Arc::new(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()))
    }

    fn sign(&self, claims: &Json) -> String {
        let key = EncodingKey::from_ec_der(&self.0.serialize_der());
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some(self.id());
        encode(&header, claims, &key).unwrap()
    }

    fn id(&self) -> String {
        URL_SAFE_NO_PAD.encode(&self.0.der_bytes()[1..9])
    }

    fn jwk(&self) -> Json {
        let (x, y) = self.0.der_bytes()[1..].split_at(32);
        let encode = |part| URL_SAFE_NO_PAD.encode(part);
        json!({ "kty": "EC", "crv": "P-256", "kid": self.id(), "x": encode(x), "y": encode(y) })
    }
}

fn claims(subject: &str) -> Json {
    json!({
        "sub": subject, "aud": "vault", "iat": NOW_S, "exp": NOW_S + 600,
        "env": { "name": "prod" }, "groups": ["dev"],
    })
}

async fn cluster_with(kind: &str, config: Json, role: Json) -> TestCluster {
    let cluster = TestCluster::open_at(NOW_S * 1000).await;
    cluster.post(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
    cluster.post(&format!("auth/{kind}/config"), config).await;
    cluster.post(&format!("auth/{kind}/role/dev"), role).await;
    cluster
}

fn jwt_role() -> Json {
    json!({
        "role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": "vault",
        "bound_claims": { "/env/name": "pro*" }, "bound_claims_type": "glob",
        "claim_mappings": { "/env/name": "env" }, "token_policies": "dev",
    })
}

async fn login(cluster: &TestCluster, role: &str, token: &str) -> Result<Reply, Refusal> {
    cluster.other.write("", "auth/jwt/login", json!({ "role": role, "jwt": token })).await
}

#[tokio::test]
async fn signed_token_logs_in_until_the_role_is_deleted() {
    let signer = Signer::new();
    let config = json!({ "jwt_validation_pubkeys": signer.0.public_key_pem() });
    let cluster = cluster_with("jwt", config, jwt_role()).await;
    let token = signer.sign(&claims("alice"));
    let auth = expect_ok(login(&cluster, "dev", &token).await).auth.unwrap();
    assert_eq!(auth.token_policies, ["default", "dev"]);
    let metadata = auth.metadata.unwrap();
    assert!(metadata.contains(&("env".to_owned(), "prod".to_owned())));
    assert!(metadata.contains(&("role".to_owned(), "dev".to_owned())));
    let token = auth.client_token;
    let renew = || cluster.node.write(&token, "auth/token/renew-self", json!({}));
    expect_ok(renew().await);
    let role = "auth/jwt/role/dev";
    expect_ok(cluster.delete(role).await);
    expect_text(renew().await, "role");
}

#[tokio::test]
async fn refused_tokens_all_get_the_same_answer() {
    let signer = Signer::new();
    let config = json!({ "jwt_validation_pubkeys": signer.0.public_key_pem() });
    let cluster = cluster_with("jwt", config, jwt_role()).await;
    let with = |name: &str, value: Json| {
        let mut claims = claims("alice");
        claims[name] = value;
        signer.sign(&claims)
    };
    let good = signer.sign(&claims("alice"));
    let mut texts = vec![
        login(&cluster, "none", &good).await,
        login(&cluster, "dev", "canary").await,
        login(&cluster, "dev", &Signer::new().sign(&claims("alice"))).await,
    ];
    for bad in [
        with("aud", json!("other")),
        with("exp", json!(NOW_S - 61)),
        with("nbf", json!(NOW_S + 61)),
        with("env", json!({ "name": "test" })),
        with("sub", json!(7)),
    ] {
        texts.push(login(&cluster, "dev", &bad).await);
    }
    for result in texts {
        let text = expect_refusal(result).to_string();
        assert!(text.starts_with("error validating token"), "{text}");
        assert!(text.ends_with("not valid for this role"), "{text}");
    }
}

#[tokio::test]
async fn expired_token_is_told_so_whether_or_not_the_role_exists() {
    let signer = Signer::new();
    let config = json!({ "jwt_validation_pubkeys": signer.0.public_key_pem() });
    let cluster = cluster_with("jwt", config, jwt_role()).await;
    cluster.set_time_ms((NOW_S + 661) * 1000).await;
    for (role, signer, is_told) in
        [("dev", &signer, true), ("none", &signer, true), ("dev", &Signer::new(), false)]
    {
        let refusal = expect_refusal(login(&cluster, role, &signer.sign(&claims("alice"))).await);
        assert_eq!(refusal.to_string().contains("token is expired"), is_told, "{role}");
    }
}

#[tokio::test]
async fn any_key_set_of_jwks_pairs_admits_a_token_with_many_groups() {
    let signers = [Signer::new(), Signer::new()];
    let mut pairs = Vec::new();
    for signer in &signers {
        let keys = provider(signer).await;
        pairs.push(json!({ "jwks_url": format!("{}/keys", keys.url), "jwks_ca_pem": keys.ca_pem }));
    }
    let mut role = jwt_role();
    role["claim_mappings"] = json!({ "/not/sent": "absent" });
    let cluster = cluster_with("jwt", json!({ "jwks_pairs": pairs }), role).await;
    assert_eq!(cluster.data("auth/jwt/config").await["jwks_pairs"], json!(pairs));
    let with_groups = |signer: &Signer, count: u32, width: usize| {
        let mut claims = claims("alice");
        claims["groups"] = (0..count).map(|at| format!("{at:0width$}")).collect();
        signer.sign(&claims) + "\n"
    };
    for signer in &signers {
        expect_ok(login(&cluster, "dev", &with_groups(signer, 600, 36)).await);
    }
    expect_refusal(login(&cluster, "dev", &with_groups(&Signer::new(), 1, 1)).await);
    expect_text(login(&cluster, "dev", &with_groups(&signers[0], 10_001, 1)).await, "10000 groups");
}

#[tokio::test]
async fn provider_config_finds_groups_that_are_joined_or_distributed() {
    let graph = serve(|_, received| {
        assert!(received.headers.contains("Bearer access"));
        (200, json!({ "value": ["dev"] }))
    })
    .await;
    let signer = Signer::new();
    let mut config = json!({ "jwt_validation_pubkeys": signer.0.public_key_pem(), "oidc_discovery_ca_pem": graph.ca_pem });
    let cluster = cluster_with("jwt", config.clone(), jwt_role()).await;
    let group = json!({ "type": "external", "policies": "of-group" });
    let group = cluster.post_data("identity/group", group).await;
    let accessor = &cluster.data("sys/auth/jwt").await["accessor"];
    let alias = json!({ "name": "dev", "canonical_id": group["id"], "mount_accessor": accessor });
    cluster.post("identity/group-alias", alias).await;
    for (provider, groups) in
        [("secureauth", Some("a,dev")), ("ibmisam", Some("a dev")), ("azure", None)]
    {
        config["provider_config"] = json!({ "provider": provider });
        cluster.post("auth/jwt/config", config.clone()).await;
        let mut claims = claims(provider);
        claims["groups"] = json!(groups);
        claims["_claim_names"] = json!({ "groups": "src1" });
        claims["_claim_sources"] = json!({ "src1": { "endpoint": graph.url } });
        let body = json!({ "role": "dev", "jwt": signer.sign(&claims), "distributed_claim_access_token": "access" });
        let auth = cluster.other.post("", "auth/jwt/login", body).await.auth;
        assert_eq!(auth.unwrap().identity_policies, ["of-group"], "{provider}");
    }
}

/// An identity provider. Its codes contain the nonce and PKCE challenge of their login, and work once.
async fn provider(signer: &Signer) -> Double {
    let signer = signer.clone();
    let used = Mutex::new(Vec::<String>::new());
    serve(move |url, received| match received.line.as_str() {
        "GET /.well-known/openid-configuration" => {
            let at = |path: &str| format!("{url}/{path}");
            let metadata = json!({
                "issuer": url, "authorization_endpoint": at("login"), "token_endpoint": at("token"),
                "jwks_uri": at("keys"), "userinfo_endpoint": at("me"),
                "device_authorization_endpoint": at("device"),
            });
            (200, metadata)
        }
        "GET /keys" => (200, json!({ "keys": [signer.jwk()] })),
        "GET /me" => (200, json!({ "sub": "alice", "groups": ["dev"], "exp": 0 })),
        // As Google does.
        "POST /device" if !received.body.contains("client_id=id") => {
            (400, json!({ "error": "invalid_request" }))
        }
        "POST /device" => {
            let device =
                json!({ "device_code": "device", "user_code": "ABC", "verification_url": url });
            (200, device)
        }
        "POST /token" => {
            let form: BTreeMap<String, String> =
                url::form_urlencoded::parse(received.body.as_bytes()).into_owned().collect();
            let secret = URL_SAFE_NO_PAD.encode("id:secret");
            if !received.headers.contains(&secret) {
                return (401, json!({ "error": "invalid_client" }));
            }
            let code = form.get("code").or_else(|| form.get("device_code")).unwrap();
            let mut used = used.lock().unwrap();
            used.push(code.clone());
            let count = used.iter().filter(|other| *other == code).count();
            let mut claims = json!({
                "iss": url, "aud": "id", "sub": "alice", "iat": NOW_S, "exp": NOW_S + 60,
            });
            match code.split_once('.') {
                None if count == 1 => return (428, json!({ "error": "authorization_pending" })),
                None => {}
                Some((nonce, challenge)) => {
                    let verifier = Sha256::digest(&form["code_verifier"]);
                    if URL_SAFE_NO_PAD.encode(verifier) != challenge || count > 1 {
                        return (400, json!({ "error": "invalid_grant" }));
                    }
                    claims["nonce"] = json!(nonce);
                }
            }
            (200, json!({ "id_token": signer.sign(&claims), "access_token": "access" }))
        }
        line => panic!("{line}"),
    })
    .await
}

async fn cluster_with_oidc(mode: &str) -> TestCluster {
    let provider = provider(&Signer::new()).await;
    let config = json!({
        "oidc_discovery_url": provider.url, "oidc_discovery_ca_pem": provider.ca_pem,
        "oidc_client_id": "id", "oidc_client_secret": "secret", "default_role": "dev",
    });
    let role = json!({
        "user_claim": "sub", "groups_claim": "groups", "bound_claims": { "groups": ["dev"] },
        "allowed_redirect_uris": CALLBACK, "callback_mode": mode, "token_policies": "dev",
    });
    cluster_with("oidc", config, role).await
}

/// Starts a login; returns the query with which the provider sends the browser back.
async fn start(node: &Node) -> String {
    let body = json!({ "redirect_uri": CALLBACK, "client_nonce": "own" });
    let started = node.post("", "auth/oidc/oidc/auth_url", body).await;
    let url = started.data.unwrap()["auth_url"].as_str().unwrap().to_owned();
    let url = Url::parse(&url).unwrap();
    let query: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
    assert_eq!(query["redirect_uri"], CALLBACK);
    let code = format!("{}.{}", query["nonce"], query["code_challenge"]);
    format!("state={}&code={code}", query["state"])
}

#[tokio::test]
async fn browser_login_works_once_and_only_for_its_client() {
    let cluster = cluster_with_oidc("client").await;
    let back = start(&cluster.node).await;
    let path = format!("auth/oidc/oidc/callback?{back}&client_nonce=");
    let call = |node: &'static str, nonce: &str| {
        let path = format!("{path}{nonce}");
        let cluster = &cluster;
        async move {
            let node = if node == "other" { &*cluster.other } else { &cluster.node };
            node.read("", &path).await
        }
    };
    let stolen = expect_refusal(call("other", "canary").await).to_string();
    assert_eq!(stolen, "invalid client_nonce");
    let (first, second) = tokio::join!(call("node", "own"), call("other", "own"));
    let won: Vec<Reply> = [first, second].into_iter().filter_map(Result::ok).collect();
    assert_eq!(won.len(), 1);
    let auth = won.into_iter().next().unwrap().auth.unwrap();
    assert_eq!(auth.token_policies, ["default", "dev"]);
    let again = expect_refusal(call("node", "own").await).to_string();
    assert_eq!(again, "Expired or missing OAuth state.");
    let late = start(&cluster.node).await;
    cluster.set_time_ms((NOW_S + 601) * 1000).await;
    let path = format!("auth/oidc/oidc/callback?{late}&client_nonce=own");
    assert_eq!(expect_refusal(cluster.other.read("", &path).await).to_string(), again);
}

#[tokio::test]
async fn wrong_issuer_and_wrong_client_secret_name_their_fields() {
    let cluster = cluster_with_oidc("client").await;
    let known = cluster.data("auth/oidc/config").await;
    let url = known["oidc_discovery_url"].as_str().unwrap();
    let mut config = json!({
        "oidc_discovery_url": format!("{url}/"), "oidc_discovery_ca_pem": known["oidc_discovery_ca_pem"],
        "oidc_client_id": "id", "oidc_client_secret": "canary", "default_role": "dev",
    });
    expect_text(cluster.write("auth/oidc/config", config.clone()).await, "without a slash");
    config["oidc_discovery_url"] = json!(url);
    cluster.post("auth/oidc/config", config).await;
    let back = start(&cluster.node).await;
    let path = format!("auth/oidc/oidc/callback?{back}&client_nonce=own");
    let text = expect_refusal(cluster.other.read("", &path).await).to_string();
    assert!(text.contains("oidc_client_secret"), "{text}");
    assert!(!text.contains("canary"), "{text}");
}

/// The Directory API. Alice's second page has `team`, which is in `dev`, which is in `all`.
async fn workspace() -> Double {
    serve(|_, received| {
        if received.line == "POST /token" {
            let claims = received.body.split('.').nth(1).unwrap();
            let claims: Json =
                serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap();
            assert_eq!(claims["sub"], "admin@corp");
            return (200, json!({ "access_token": "granted" }));
        }
        assert!(received.headers.contains("Bearer granted"));
        let (request, _) = received
            .line
            .strip_prefix("GET /admin/directory/v1/")
            .unwrap()
            .split_once("&fields=")
            .unwrap();
        let group = |email: &str| json!({ "groups": [{ "email": email }] });
        match request {
            "groups?userKey=alice" => (200, json!({ "nextPageToken": "2" })),
            "groups?userKey=alice&pageToken=2" => (200, group("team")),
            "groups?userKey=team" => (200, group("dev")),
            "groups?userKey=dev" => (200, group("all")),
            "users/alice?projection=custom&customFieldMask=Job" => {
                (200, json!({ "customSchemas": { "Job": { "site": "x" } } }))
            }
            _ => (404, json!({ "error": { "message": "Resource Not Found" } })),
        }
    })
    .await
}

#[tokio::test]
async fn google_workspace_adds_nested_groups_and_attributes() {
    let (google, signer) = (workspace().await, Signer::new());
    let key = json!({
        "type": "service_account", "project_id": "p", "private_key_id": "canary", "client_email": "a@p",
        "private_key": KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap().serialize_pem(),
        "token_uri": format!("{}/token", google.url),
    });
    let mut config = json!({
        "jwt_validation_pubkeys": signer.0.public_key_pem(), "oidc_discovery_ca_pem": google.ca_pem,
        "provider_config": {
            "provider": "gsuite", "gsuite_service_account": key.to_string(), "gsuite_endpoint": google.url,
            "gsuite_admin_impersonate": "admin@corp", "fetch_groups": true, "fetch_user_info": true,
            "user_custom_schemas": "Job",
        },
    });
    let mut role = jwt_role();
    role["claim_mappings"] = json!({ "/Job/site": "site" });
    let cluster = cluster_with("jwt", config.clone(), role).await;
    let shown = Json::from(cluster.data("auth/jwt/config").await).to_string();
    assert!(shown.contains("admin@corp") && !shown.contains("canary"));
    let group = json!({ "type": "external", "policies": "of-group" });
    let group = cluster.post_data("identity/group", group).await;
    let accessor = &cluster.data("sys/auth/jwt").await["accessor"];
    let alias = json!({ "name": "dev", "canonical_id": group["id"], "mount_accessor": accessor });
    cluster.post("identity/group-alias", alias).await;
    // The token itself names `dev`, but the directory decides.
    let token = signer.sign(&claims("alice"));
    for depth in [0, 1] {
        config["provider_config"]["groups_recurse_max_depth"] = json!(depth);
        cluster.post("auth/jwt/config", config.clone()).await;
        let auth = expect_ok(login(&cluster, "dev", &token).await).auth.unwrap();
        assert_eq!(auth.identity_policies.len(), depth);
        let site = ("site".to_owned(), "x".to_owned());
        assert!(auth.metadata.unwrap().contains(&site));
    }
    expect_refusal(login(&cluster, "dev", &signer.sign(&claims("unknown"))).await);
}

#[tokio::test]
async fn unknown_roles_and_addresses_get_no_login_page() {
    let cluster = cluster_with_oidc("client").await;
    let before = cluster.records();
    for (role, uri) in [("none", CALLBACK), ("dev", "https://canary/oidc/callback")] {
        let body = json!({ "role": role, "redirect_uri": uri });
        let started = cluster.other.post("", "auth/oidc/oidc/auth_url", body).await;
        assert_eq!(started.data.unwrap()["auth_url"], json!(""));
    }
    let port = json!({ "redirect_uri": CALLBACK.replace("8250", "9999") });
    let started = cluster.other.post("", "auth/oidc/oidc/auth_url", port).await;
    assert_ne!(started.data.unwrap()["auth_url"], json!(""));
    assert_eq!(cluster.records(), before, "strangers store nothing");
}

#[tokio::test]
async fn direct_login_needs_a_confirmation() {
    let cluster = cluster_with_oidc("direct").await;
    let back = start(&cluster.node).await;
    let state = back.split(['=', '&']).nth(1).unwrap();
    let body = json!({ "state": state, "client_nonce": "own" });
    let poll = || cluster.node.write("", "auth/oidc/oidc/poll", body.clone());
    let path = format!("auth/oidc/oidc/callback?{back}");
    let page = cluster.other.data("", &path).await;
    assert!(page["text"].as_str().unwrap().contains("confirm=true"));
    assert_eq!(expect_refusal(poll().await).to_string(), "authorization_pending");
    cluster.other.data("", &format!("{path}&confirm=true")).await;
    let auth = expect_ok(poll().await).auth.unwrap();
    assert_eq!(auth.token_policies, ["default", "dev"]);
    expect_refusal(poll().await);
}

#[tokio::test]
async fn device_login_waits_for_the_user() {
    let cluster = cluster_with_oidc("device").await;
    let started = cluster.node.post_data("", "auth/oidc/oidc/auth_url", json!({})).await;
    assert_eq!(started["user_code"], json!("ABC"));
    assert!(started["auth_url"].as_str().unwrap().starts_with("https:"));
    let body = json!({ "state": started["state"] });
    let poll = || cluster.other.write("", "auth/oidc/oidc/poll", body.clone());
    assert_eq!(expect_refusal(poll().await).to_string(), "authorization_pending");
    assert!(!expect_ok(poll().await).auth.unwrap().client_token.is_empty());
    expect_refusal(poll().await);
}

#[tokio::test]
async fn missing_groups_and_other_claim_types_need_a_setting_of_the_role() {
    let signer = Signer::new();
    let config = json!({ "jwt_validation_pubkeys": signer.0.public_key_pem() });
    let role = json!({
        "role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": "vault",
        "bound_claims": { "text": "true", "flag": true, "number": [7, 8] }, "alias_metadata": { "a": "b" },
    });
    let cluster = cluster_with("jwt", config, role).await;
    let mut good = claims("alice");
    (good["text"], good["flag"], good["number"]) = (json!("true"), json!(true), json!(8));
    let auth = expect_ok(login(&cluster, "dev", &signer.sign(&good)).await).auth;
    let alias = alias_of(&cluster, &auth.unwrap().entity_id).await;
    assert_eq!(alias["custom_metadata"], json!({ "a": "b" }));
    for (claim, value, setting) in [
        ("groups", None, "groups_claim_optional"),
        ("groups", Some(Json::Null), "groups_claim_optional"),
        ("text", Some(json!(true)), "bound_claims_as_text"),
        ("flag", Some(json!("true")), "bound_claims_as_text"),
        ("number", Some(json!(["7"])), "bound_claims_as_text"),
    ] {
        let mut changed = good.as_object().unwrap().clone();
        changed.remove(claim);
        changed.extend(value.map(|value| (claim.to_owned(), value)));
        let token = signer.sign(&changed.into());
        let refusal = expect_refusal(login(&cluster, "dev", &token).await);
        assert!(refusal.to_string().contains(setting), "{refusal}");
        let set = |on: bool| cluster.post("auth/jwt/role/dev", json!({ setting: on }));
        set(true).await;
        expect_ok(login(&cluster, "dev", &token).await);
        set(false).await;
    }
}
