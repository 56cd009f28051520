//! The HTTP API as Vault's clients use it.

use crate::scripted::{client, node, scripted, send, unsealed};
use holdfast_api::Limits;
use reqwest::Method;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

fn verb(name: &str) -> Method {
    Method::from_bytes(name.as_bytes()).unwrap()
}

#[tokio::test]
async fn requests_reach_the_pipeline_decoded() {
    let (served, _) = scripted(Limits::default()).await;
    let client = client();
    let request = client
        .request(verb("LIST"), served.url("/v1/secret/metadata/a%20b/?after=x"))
        .header("authorization", "Bearer tok")
        .header("x-vault-namespace", "/ns/")
        .header("x-holdfast-consistency", "bounded=250ms");
    let (status, headers, body) = send(request).await;
    let seen = &body["data"];
    assert_eq!(status, 200);
    assert_eq!(seen["operation"], "List");
    assert_eq!(seen["path"], "secret/metadata/a b/");
    assert_eq!(seen["query"], json!([["after", "x"]]));
    assert_eq!((&seen["token"], &seen["namespace"]), (&json!("tok"), &json!("ns")));
    assert_eq!(seen["freshness"], "BoundedMs(250)");
    assert!(seen["remote"].as_str().unwrap().starts_with("127.0.0.1:"));
    let basic = client.get(served.url("/v1/a"));
    let (_, _, answer) = send(basic.header("authorization", "Basic YTpi")).await;
    let pair = json!([[":authorization", "Basic YTpi"]]);
    assert_eq!(answer["data"]["query"], pair);
    assert_eq!(headers["cache-control"], "no-store");
    assert_eq!(headers["content-type"], "application/json");
    assert_eq!(headers["x-content-type-options"], "nosniff");
    let policy = headers["content-security-policy"].to_str().unwrap();
    assert!(policy.contains("default-src 'none'"), "{policy}");

    let index = headers["x-vault-index"].to_str().unwrap().to_owned();
    let (_, _, body) = send(client.get(served.url("/v1/a")).header("x-vault-index", index)).await;
    assert_eq!(body["data"]["freshness"], "AtLeast(7)");

    let (_, _, body) = send(
        client.put(served.url("/v1/a")).body(r#"{"n": 1.10, "big": 12345678901234567890123}"#),
    )
    .await;
    assert_eq!(body["data"]["body"].to_string(), r#"{"n":1.10,"big":12345678901234567890123}"#);
    assert_eq!(body["data"]["operation"], "Write");
    assert_eq!(body["request_id"].as_str().unwrap().len(), 36);

    // A key holder cancels a ceremony with a share in the body.
    let delete = client.delete(served.url("/v1/a"));
    let (_, _, body) = send(delete.body(r#"{"key": "share"}"#)).await;
    assert_eq!(body["data"]["body"], json!({ "key": "share" }));
}

#[tokio::test]
async fn invalid_requests_have_the_expected_status() {
    let (served, _) = scripted(Limits::default()).await;
    let client = client();
    for (method, path, expected) in [
        ("GET", "/uix", 404),
        ("GET", "/v1/absent", 404),
        ("OPTIONS", "/v1/a", 405),
        ("FOO", "/v1/a", 405),
        ("GET", "/v1/a?list=maybe", 400),
        ("GET", "/v1/a?list=true&scan=true", 400),
        ("POST", "/v1/a/", 400),
        ("GET", "/v1/a%2F..%2Fb", 400),
        ("GET", "/v1/a//b", 400),
        ("PATCH", "/v1/a", 415),
    ] {
        let (status, _, body) = send(client.request(verb(method), served.url(path))).await;
        assert_eq!(status, expected, "{method} {path}: {body}");
        assert_eq!(
            body["errors"].as_array().unwrap().is_empty(),
            expected == 404,
            "{method} {path}: {body}"
        );
    }
    let patch =
        client.patch(served.url("/v1/a")).header("content-type", "application/merge-patch+json");
    assert_eq!(send(patch.body("{}")).await.0, 200);
    for body in ["[]", "{", "{\"a\":1,\"a\":2}", "null 1"] {
        assert_eq!(send(client.post(served.url("/v1/a")).body(body)).await.0, 400, "{body}");
    }
    let wrapped = client.get(served.url("/v1/a")).header("x-vault-wrap-ttl", "soon");
    assert_eq!(send(wrapped).await.0, 400);
}

/// Vault's CLI sends `null` for `write -f`.
#[tokio::test]
async fn null_body_is_read_as_empty() {
    let (served, _) = scripted(Limits::default()).await;
    for body in ["null", " null\n", ""] {
        let (status, _, answer) = send(client().put(served.url("/v1/a")).body(body)).await;
        assert_eq!((status, &answer["data"]["body"]), (200, &json!({})), "{body}");
    }
}

#[tokio::test]
async fn request_needs_one_valid_host_header() {
    let (served, _) = scripted(Limits::default()).await;
    for (version, headers, status) in [
        ("1.1", "host: a\r\n", "200"),
        ("1.0", "", "200"),
        ("1.1", "", "400"),
        ("1.1", "host: a\r\nhost: b\r\n", "400"),
        ("1.1", "host: a/b\r\n", "400"),
    ] {
        let mut stream = TcpStream::connect(served.addr).await.unwrap();
        let request = format!("GET /v1/a HTTP/{version}\r\n{headers}connection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer.split(' ').nth(1), Some(status), "{request}{answer}");
    }
}

#[tokio::test]
async fn head_answer_has_no_body() {
    let (served, _) = scripted(Limits::default()).await;
    let response = client().head(served.url("/v1/a")).send().await.unwrap();
    assert_eq!(response.status(), 200);
    let length: usize = response.headers()["content-length"].to_str().unwrap().parse().unwrap();
    assert!(length > 10);
    assert!(response.bytes().await.unwrap().is_empty());
}

#[tokio::test]
async fn secret_is_written_read_and_deleted() {
    let served = node().await;
    let client = client();
    let (status, _, body) = send(client.get(served.url("/v1/sys/health"))).await;
    assert_eq!((status, &body["initialized"]), (501, &json!(false)));
    let (status, _, body) =
        send(client.get(served.url("/v1/secret/data/a")).header("x-vault-token", "t")).await;
    assert_eq!(status, 503, "{body}");

    let token = unsealed(&served).await;
    let ask = |method: &str, path: &str| {
        client.request(verb(method), served.url(path)).header("x-vault-token", &token)
    };

    let (status, headers, body) =
        send(ask("POST", "/v1/secret/data/a").body(r#"{"data": {"n": 1.10}}"#)).await;
    assert_eq!((status, &body["data"]["version"]), (200, &json!(1)));
    assert!(headers.contains_key("x-vault-index"));
    let (status, _, body) = send(ask("GET", "/v1/secret/data/a")).await;
    assert_eq!((status, body["data"]["data"].to_string().as_str()), (200, r#"{"n":1.10}"#));
    assert_eq!(body["mount_type"], "kv");
    let (_, _, body) = send(ask("GET", "/v1/secret/metadata?list=true")).await;
    assert_eq!(body["data"]["keys"], json!(["a"]));

    assert_eq!(send(ask("DELETE", "/v1/secret/data/a")).await.0, 204);
    let (status, _, body) = send(ask("GET", "/v1/secret/data/a")).await;
    assert_eq!((status, &body["data"]["data"]), (404, &Json::Null));
    assert_eq!(body["data"]["metadata"]["version"], 1);
    let (status, _, body) = send(ask("GET", "/v1/secret/data/none")).await;
    assert_eq!((status, body), (404, json!({ "errors": [] })));
    let (status, _, body) =
        send(client.get(served.url("/v1/secret/data/a")).header("x-vault-token", "wrong")).await;
    let invalid = "2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n";
    assert_eq!((status, body), (403, json!({ "errors": [invalid] })));

    let (status, _, body) = send(ask("HELP", "/v1/secret/data/a")).await;
    assert_eq!(status, 200, "{body}");
    assert_eq!(body["openapi"]["paths"].as_object().unwrap().len(), 1, "{body}");
    let (status, headers, _) = send(ask("GET", "/v1/sys/metrics?format=prometheus")).await;
    assert_eq!(status, 200);
    assert!(headers["content-type"].to_str().unwrap().contains("text"), "{headers:?}");
}

#[tokio::test]
async fn only_allowed_origins_are_served_once_cors_is_enabled() {
    let served = node().await;
    let (client, token) = (client(), unsealed(&served).await);
    let ask = |method: &str, path: &str, page: &str| {
        let request = client
            .request(verb(method), served.url(path))
            .header("access-control-request-method", "PUT");
        request.header("x-vault-token", &token).header("origin", page)
    };
    let (good, bad) = ("https://a.example", "https://b.example");
    assert_eq!(send(ask("OPTIONS", "/v1/sys/mounts", good)).await.0, 405);
    let settings = json!({ "allowed_origins": good, "allowed_headers": "X-A" }).to_string();
    let (status, headers, _) = send(ask("PUT", "/v1/sys/config/cors", bad).body(settings)).await;
    assert_eq!(status, 204);
    assert!(!headers.contains_key("access-control-allow-origin"));

    let (status, headers, _) = send(ask("OPTIONS", "/v1/sys/mounts", good)).await;
    let allowed = headers["access-control-allow-headers"].to_str().unwrap();
    assert!(status == 200 && allowed.contains("X-Vault-Token,X-A"));
    let (status, headers, body) = send(ask("GET", "/v1/secret/a", good)).await;
    assert_eq!(status, 404);
    assert_eq!(headers["access-control-allow-origin"], good);
    let hint = body["warnings"][0].as_str().unwrap();
    assert!(hint.starts_with("Invalid path for a versioned K/V secrets engine"));
    for method in ["OPTIONS", "DELETE"] {
        let (status, headers, _) = send(ask(method, "/v1/sys/config/cors", bad)).await;
        assert!(status == 403 && !headers.contains_key("access-control-allow-origin"));
    }
    assert_eq!(send(ask("DELETE", "/v1/sys/config/cors", good)).await.0, 204);
    assert_eq!(send(ask("GET", "/v1/secret/?help=1", bad)).await.0, 200);
}

#[tokio::test]
async fn custom_ui_headers_are_sent_and_cannot_weaken_the_pages() {
    let served = node().await;
    let (client, token) = (client(), unsealed(&served).await);
    let ask = |method: &str, name: &str| {
        let url = served.url(&format!("/v1/sys/config/ui/headers/{name}"));
        client.request(verb(method), url).header("x-vault-token", &token)
    };
    for (name, values, expected, warns) in [
        ("x-TEAM", json!(["a, b", "c"]), 200, false),
        ("Content-Security-Policy", json!("default-src *"), 200, true),
        ("X-Frame-Options", json!("ALLOWALL"), 200, true),
        ("X-A", json!("a\r\nSet-Cookie: b=c"), 400, false),
        ("X-A", json!([]), 400, false),
        ("X-A", json!("a".repeat(40_000)), 400, false),
        ("X:A", json!("a"), 400, false),
        ("X-Vault-A", json!("a"), 400, false),
        ("Set-Cookie", json!("a=b"), 400, false),
        ("Access-Control-Allow-Origin", json!("*"), 400, false),
    ] {
        let body = json!({ "values": values }).to_string();
        let (status, _, body) = send(ask("PUT", name).body(body)).await;
        let found = (status, body["warnings"].is_array());
        assert_eq!(found, (expected, warns), "{name}");
    }
    let names = ["Content-Security-Policy", "X-Frame-Options", "X-Team"];
    for (method, name, data) in [
        ("GET", "X-Team", json!({ "value": "a, b" })),
        ("GET", "x-team?multivalue=true", json!({ "values": ["a, b", "c"] })),
        ("LIST", "", json!({ "keys": names })),
    ] {
        assert_eq!(send(ask(method, name)).await.2["data"], data);
    }
    let page = async || send(client.get(served.url("/ui/"))).await.1;
    let headers = page().await;
    let all = |name: &str| -> Vec<&str> {
        headers.get_all(name).iter().map(|value| value.to_str().unwrap()).collect()
    };
    assert_eq!(all("x-team"), ["a, b", "c"]);
    assert_eq!(all("x-frame-options"), ["DENY"]);
    let policies = all("content-security-policy");
    assert!(policies[0].starts_with("default-src 'none'") && policies[1] == "default-src *");
    let (status, headers, _) = send(ask("DELETE", "X-Team")).await;
    assert!(status == 204 && !headers.contains_key("x-team"));
    assert_eq!(send(ask("GET", "X-Team")).await.0, 404);
    assert!(!page().await.contains_key("x-team"));
}

#[tokio::test]
async fn patch_of_an_absent_secret_gives_404_without_a_body() {
    let served = node().await;
    let request = client()
        .patch(served.url("/v1/secret/data/absent"))
        .header("x-vault-token", unsealed(&served).await)
        .header("content-type", "application/merge-patch+json");
    let (status, _, body) = send(request.body(r#"{"data":{"a":1}}"#)).await;
    assert_eq!((status, body), (404, json!("")));
}

#[tokio::test]
async fn wrapping_jwt_names_the_server_and_works_once() {
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
    let served = node().await;
    let (client, root) = (client(), unsealed(&served).await);
    let post = |route: &str, token: &str| {
        client.post(served.url(&format!("/v1/sys/wrapping/{route}"))).header("x-vault-token", token)
    };
    let wrap =
        post("wrap", &root).header("x-vault-wrap-ttl", "60").header("x-vault-wrap-format", "jwt");
    let (_, _, wrapped) = send(wrap.body(r#"{"a":1}"#)).await;
    let token = wrapped["wrap_info"]["token"].as_str().unwrap();
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap());
    let claims: Json = serde_json::from_slice(&claims.unwrap()).unwrap();
    assert_eq!(claims["addr"], served.url(""));
    assert_eq!(claims["exp"], claims["iat"].as_u64().unwrap() + 60);
    let unsigned = token.rsplit_once('.').unwrap().0;
    assert_eq!(send(post("unwrap", unsigned)).await.0, 400);
    assert_eq!(send(post("unwrap", token)).await.2["data"], json!({ "a": 1 }));
    assert_eq!(send(post("unwrap", token)).await.0, 400);
}
