//! Tests of logins with signed requests to AWS STS, with a double of STS that verifies the signatures.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use holdfast_contract::{Refusal, Reply};
use holdfast_doubles::https::{Received, serve_plain};
use holdfast_fixture::{TestCluster, expect_ok, expect_rate_limited, expect_refusal, expect_text};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

const BODY: &str = "Action=GetCallerIdentity&Version=2011-06-15";
const ID: &str = "X-Vault-AWS-IAM-Server-ID";
const SIGNED: &str = "host;x-amz-date;x-vault-aws-iam-server-id";
/// Access keys with the ARNs of their owners. Each is its own secret.
const KEYS: [(&str, &str); 4] = [
    ("KEYWEB", "arn:aws:sts::123456789012:assumed-role/Web/i-1"),
    ("KEYNEW", "arn:aws:sts::123456789012:assumed-role/Web/i-2"),
    ("KEYANN", "arn:aws:iam::123456789012:user/dev/ann"),
    ("KEYOTHER", "arn:aws:sts::210987654321:assumed-role/Web/i-1"),
];

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).unwrap();
    mac.update(text.as_bytes());
    mac.finalize().into_bytes().to_vec()
}

/// AWS's signature, version 4.
fn signature(key: &str, headers: &BTreeMap<String, String>, signed: &str, body: &str) -> String {
    let lines: String =
        signed.split(';').map(|name| format!("{name}:{}\n", headers[name])).collect();
    let body = hex(&Sha256::digest(body));
    let request = format!("POST\n/\n\n{lines}\n{signed}\n{body}");
    let scope = "20260101/us-east-1/sts/aws4_request";
    let digest = hex(&Sha256::digest(request));
    let text = format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{digest}", headers["x-amz-date"]);
    let key = scope.split('/').fold(format!("AWS4{key}").into_bytes(), |key, part| mac(&key, part));
    hex(&mac(&key, &text))
}

/// Answers a request as STS does.
fn answer(received: &Received) -> (u16, Json) {
    let body = received.body.as_str();
    let lines = received.headers.lines().map(|line| line.split_once(": ").unwrap());
    let headers: BTreeMap<String, String> =
        lines.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
    assert_eq!((body, headers["accept"].as_str()), (BODY, "application/json"));
    let given = &headers["authorization"];
    let signed = given.split_once("SignedHeaders=").unwrap().1;
    let signed = signed.split_once(',').unwrap().0;
    assert!(signed.contains("accept-encoding") || !headers.contains_key("accept-encoding"));
    let owner = KEYS.iter().find(|(key, _)| {
        let expected = signature(key, &headers, signed, body);
        given.contains(&format!("Credential={key}/")) && given.ends_with(&expected)
    });
    let error =
        |code: &str| json!({ "Error": { "Code": code, "Message": "canary", "Type": "Sender" } });
    match owner {
        _ if given.contains("Credential=KEYBUSY/") => (400, error("Throttling")),
        Some((key, arn)) => {
            let found = json!({ "Account": "123456789012", "Arn": arn, "UserId": format!("AROA{key}:i-1") });
            (200, json!({ "GetCallerIdentityResponse": { "GetCallerIdentityResult": found } }))
        }
        None => (403, error("InvalidClientTokenId")),
    }
}

struct Aws {
    cluster: TestCluster,
    host: String,
    requests: Arc<AtomicUsize>,
}

impl Aws {
    async fn open() -> Self {
        let requests = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&requests);
        let url = serve_plain(move |received| {
            count.fetch_add(1, Ordering::SeqCst);
            let (status, body) = answer(received);
            (status, "", body.to_string())
        })
        .await;
        let host = url.trim_start_matches("http://").to_owned();
        let cluster = TestCluster::with_methods(&["aws"]).await;
        let config = json!({ "sts_endpoint": url, "iam_server_id_header_value": "here" });
        cluster.post("auth/aws/config/client", config).await;
        let web = json!({ "bound_iam_principal_arn": "arn:aws:iam::123456789012:role/any/path/Web", "policies": "web" });
        cluster.post("auth/aws/role/web", web).await;
        let people = json!({ "bound_iam_principal_arn": "arn:aws:iam::123456789012:user/dev/*" });
        cluster.post("auth/aws/role/people", people).await;
        Self { cluster, host, requests }
    }

    /// A login with a valid request.
    fn request(&self, key: &str) -> Json {
        Self::signed_for("http", &self.host, key)
    }

    fn signed_for(scheme: &str, host: &str, key: &str) -> Json {
        let mut headers: BTreeMap<String, String> = BTreeMap::new();
        headers.insert("host".to_owned(), host.to_owned());
        headers.insert("x-amz-date".to_owned(), "20260101T000000Z".to_owned());
        headers.insert(ID.to_lowercase(), "here".to_owned());
        let signature = signature(key, &headers, SIGNED, BODY);
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={key}/20260101/us-east-1/sts/aws4_request, SignedHeaders={SIGNED}, Signature={signature}"
        );
        json!({
            "iam_http_request_method": "POST",
            "iam_request_url": STANDARD.encode(format!("{scheme}://{host}/")),
            "iam_request_body": STANDARD.encode(BODY),
            "iam_request_headers": {
                "Host": host, "X-Amz-Date": ["20260101T000000Z"], ID: "here", "Authorization": authorization,
            },
        })
    }

    async fn login(&self, request: Json) -> Result<Reply, Refusal> {
        self.cluster.other.write("", "auth/aws/login", request).await
    }
}

#[tokio::test]
async fn principals_log_in_to_their_roles_only() {
    let aws = Aws::open().await;
    let mut request = aws.request("KEYWEB");
    let text = request["iam_request_headers"].to_string();
    request["iam_request_headers"] = json!(STANDARD.encode(text));
    let auth = expect_ok(aws.login(request.clone()).await).auth.unwrap();
    assert_eq!(auth.policies, ["default", "web"]);
    let renew = "auth/token/renew-self";
    aws.cluster.node.post(&auth.client_token, renew, json!({})).await;
    let own = aws.cluster.node.data(&auth.client_token, "auth/token/lookup-self").await;
    let role_id = &aws.cluster.data("auth/aws/role/web").await["role_id"];
    assert_eq!(
        own["meta"],
        json!({ "account_id": "123456789012", "auth_type": "iam", "role_id": role_id })
    );
    assert_eq!(own["display_name"], "aws-Web/i-1");

    let mut ann = aws.request("KEYANN");
    ann["role"] = json!("people");
    expect_ok(aws.login(ann).await);
    for (key, role) in
        [("KEYWEB", "people"), ("KEYANN", "web"), ("KEYOTHER", "web"), ("KEYWEB", "unknown")]
    {
        let mut request = aws.request(key);
        request["role"] = json!(role);
        let refusal = expect_refusal(aws.login(request).await).to_string();
        assert!(refusal.contains("does not exist, or is not for"), "{key} {role}: {refusal}");
    }
    let refusal = expect_refusal(aws.login(aws.request("KEYUNKNOWN")).await);
    assert_eq!(
        refusal.to_string(),
        "AWS does not accept the signed request (InvalidClientTokenId)"
    );
}

/// The double verifies the signature with the `Host` that it receives.
#[tokio::test]
async fn private_endpoint_gets_requests_that_are_signed_for_a_public_one() {
    let aws = Aws::open().await;
    let allowed = json!({ "allowed_sts_header_values": "Host" });
    aws.cluster.post("auth/aws/config/client", allowed).await;
    for host in ["sts.amazonaws.com", "sts.us-east-1.amazonaws.com"] {
        let mut request = Aws::signed_for("https", host, "KEYWEB");
        request["iam_request_headers"]["Host"] = json!("other.invalid");
        expect_ok(aws.login(request).await);
    }
    let other = Aws::signed_for("https", "other.invalid", "KEYWEB");
    expect_text(aws.login(other).await, "iam_request_url");
    assert_eq!(aws.requests.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn signature_may_cover_the_headers_of_http_clients() {
    let aws = Aws::open().await;
    for (name, value) in
        [("accept-encoding", "identity"), ("accept-encoding", ""), ("accept", "application/json")]
    {
        let headers = [
            (name, value),
            ("host", &aws.host),
            ("x-amz-date", "20260101T000000Z"),
            ("x-vault-aws-iam-server-id", "here"),
        ];
        let mut headers = BTreeMap::from(headers.map(|(a, b)| (a.to_owned(), b.to_owned())));
        let signed = format!("{name};{SIGNED}");
        let signature = signature("KEYWEB", &headers, &signed, BODY);
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential=KEYWEB/20260101/us-east-1/sts/aws4_request, SignedHeaders={signed}, Signature={signature}"
        );
        headers.insert("authorization".to_owned(), authorization);
        let mut request = aws.request("KEYWEB");
        request["iam_request_headers"] = json!(headers);
        expect_ok(aws.login(request).await);
    }
    let mut unsigned = aws.request("KEYWEB");
    unsigned["iam_request_headers"]["Accept-Encoding"] = json!("gzip");
    expect_ok(aws.login(unsigned).await);
}

#[tokio::test]
async fn throttling_is_not_reported_as_a_wrong_signature() {
    let aws = Aws::open().await;
    expect_rate_limited(aws.login(aws.request("KEYBUSY")).await);
}

/// CVE-2020-16250 and CVE-2020-16251: clients chose what was asked, and of whom.
#[tokio::test]
async fn other_requests_are_never_sent() {
    let aws = Aws::open().await;
    let valid = aws.request("KEYWEB");
    let encoded = |text: &str| json!(STANDARD.encode(text));
    let headers = |name: &str, value: &str| {
        let mut headers = valid["iam_request_headers"].clone();
        headers[name] = json!(value);
        headers
    };
    let authorization = valid["iam_request_headers"]["Authorization"].as_str().unwrap();
    let unsigned = authorization.replace(";x-vault-aws-iam-server-id", "");
    let more = authorization.replace("SignedHeaders=", "SignedHeaders=accept;");
    let mut accept = headers("Accept", "text/html");
    accept["Authorization"] = json!(more);
    let host = &aws.host;
    for (field, value) in [
        ("iam_http_request_method", json!("GET")),
        ("iam_request_url", encoded("http://127.0.0.1:1/")),
        ("iam_request_url", encoded(&format!("http://{host}@127.0.0.1:1/"))),
        ("iam_request_url", encoded(&format!("http://{host}/?Action=AssumeRole"))),
        ("iam_request_url", encoded(&format!("http://{host}/other"))),
        ("iam_request_body", encoded(&format!("{BODY}&Action=AssumeRole"))),
        ("iam_request_body", encoded("Action=GetSessionToken&Version=2011-06-15")),
        ("iam_request_headers", headers(ID, "elsewhere")),
        ("iam_request_headers", headers("Authorization", &unsigned)),
        ("iam_request_headers", headers("authorization", authorization)),
        ("iam_request_headers", accept),
    ] {
        let mut request = valid.clone();
        request[field] = value.clone();
        let refusal = expect_refusal(aws.login(request).await);
        assert!(matches!(refusal, Refusal::Invalid(_)), "{value}: {refusal}");
    }
    assert_eq!(aws.requests.load(Ordering::SeqCst), 0);
    expect_ok(aws.login(valid).await);
}

#[tokio::test]
async fn roles_with_unsupported_bounds_are_refused() {
    let aws = Aws::open().await;
    let arn = "arn:aws:iam::123456789012:role/a";
    for body in [
        json!({ "bound_iam_principal_arn": arn, "bound_account_id": "123456789012" }),
        json!({ "bound_iam_principal_arn": arn, "auth_type": "ec2" }),
        json!({ "bound_iam_principal_arn": "arn:aws:iam::*:role/a" }),
        json!({}),
    ] {
        let root = &aws.cluster.root;
        let made = aws.cluster.node.write(root, "auth/aws/role/x", body).await;
        assert!(matches!(expect_refusal(made), Refusal::Invalid(_)));
    }
}

#[tokio::test]
async fn principal_that_was_created_again_is_refused_until_the_role_is_written() {
    let aws = Aws::open().await;
    let write = |body: Json| aws.cluster.post("auth/aws/role/web", body);
    expect_ok(aws.login(aws.request("KEYWEB")).await);
    expect_text(aws.login(aws.request("KEYNEW")).await, "resolve_aws_unique_ids");
    write(json!({ "bound_iam_principal_arn": "arn:aws:iam::123456789012:role/Web" })).await;
    expect_ok(aws.login(aws.request("KEYNEW")).await);
    expect_refusal(aws.login(aws.request("KEYWEB")).await);
    write(json!({ "resolve_aws_unique_ids": false })).await;
    expect_ok(aws.login(aws.request("KEYWEB")).await);
}

#[tokio::test]
async fn endpoint_with_plain_http_is_stored_but_not_asked() {
    let aws = Aws::open().await;
    let endpoint = "http://sts.invalid/sts";
    let stored = aws.cluster.post("auth/aws/config/client", json!({ "sts_endpoint": endpoint }));
    assert!(stored.await.warnings[0].contains("logins will be refused"));
    let mut request = aws.request("KEYWEB");
    request["iam_request_url"] = json!(STANDARD.encode(endpoint));
    expect_text(aws.login(request).await, "must use HTTPS");
}

#[tokio::test]
async fn rotate_root_replaces_the_only_key_of_the_user() {
    let keys = Arc::new(Mutex::new(vec!["OLD", "OTHER"]));
    let of_iam = Arc::clone(&keys);
    let url = serve_plain(move |received| {
        let mut keys = of_iam.lock().unwrap();
        let asks = |action: &str| received.body.contains(&format!("Action={action}"));
        let shown = |id: &&str| {
            format!("<AccessKeyId>{id}</AccessKeyId><CreateDate>1</CreateDate><SecretAccessKey>s</SecretAccessKey>")
        };
        if asks("CreateAccessKey") {
            keys.push("NEW");
            return (200, "", shown(&"NEW"));
        }
        if asks("DeleteAccessKey") {
            keys.retain(|id| !received.body.contains(&format!("AccessKeyId={id}")));
        }
        (200, "", keys.iter().map(shown).collect())
    })
    .await;
    let cluster = Aws::open().await.cluster;
    let (client, rotate) = ("auth/aws/config/client", "auth/aws/config/rotate-root");
    let config =
        json!({ "access_key": "OLD", "secret_key": "s", "iam_endpoint": url, "sts_endpoint": url });
    cluster.post(client, config).await;
    expect_text(cluster.write(rotate, json!({})).await, "second access key");
    assert_eq!(keys.lock().unwrap().pop(), Some("OTHER"));
    assert_eq!(cluster.post_data(rotate, json!({})).await["access_key"], "NEW");
    assert_eq!(cluster.data(client).await["access_key"], "NEW");
    assert_eq!(*keys.lock().unwrap(), ["NEW"]);
}

/// Points the method at an IAM that gives this answer to `GetRole` requests.
async fn use_iam(aws: &Aws, status: u16, arn: &str, id: &str) {
    let answer = format!("<Role><Arn>arn:aws:iam::{arn}</Arn><RoleId>{id}</RoleId></Role>");
    let url = serve_plain(move |received| {
        assert!(received.body.contains("RoleName=Web"));
        (status, "", answer.clone())
    })
    .await;
    let config = json!({ "access_key": "OWN", "secret_key": "s", "iam_endpoint": url });
    aws.cluster.post("auth/aws/config/client", config).await;
}

async fn bind(aws: &Aws, role: &str) {
    let arn = format!("arn:aws:iam::123456789012:role/{role}");
    let role = json!({ "bound_iam_principal_arn": arn, "resolve_aws_unique_ids": false });
    aws.cluster.post("auth/aws/role/web", role).await;
}

#[tokio::test]
async fn logins_and_renewals_compare_the_path_of_a_role() {
    let aws = Aws::open().await;
    let login = || aws.login(aws.request("KEYWEB"));
    let token = expect_ok(login().await).auth.unwrap().client_token;
    use_iam(&aws, 200, "123456789012:role/sandbox/Web", "AROAKEYWEB").await;
    for (bound, admits) in [
        ("W*", false),
        ("prod/*", false),
        ("prod/Web", false),
        ("sand*", true),
        ("sandbox/W*", true),
        ("sandbox/Web", true),
    ] {
        bind(&aws, bound).await;
        let renewed = aws.cluster.node.write(&token, "auth/token/renew-self", json!({})).await;
        assert_eq!([renewed.is_ok(), login().await.is_ok()], [admits; 2], "{bound}");
    }
    // The cached path is not that of a role that was created again.
    expect_refusal(aws.login(aws.request("KEYNEW")).await);

    bind(&aws, "W*").await;
    for (status, arn, id, error) in [
        (200, "210987654321:role/Web", "AROAKEYWEB", "is not for"),
        (200, "123456789012:role/Web", "AROAOTHER", "is not for"),
        (403, "123456789012:role/Web", "AROAKEYWEB", "iam:GetRole"),
    ] {
        use_iam(&aws, status, arn, id).await;
        let refusal = expect_refusal(login().await).to_string();
        assert!(refusal.contains(error), "{refusal}");
    }
    for without_iam in ["*", "Web"] {
        bind(&aws, without_iam).await;
        expect_ok(login().await);
    }
}

#[tokio::test]
async fn presigned_url_of_another_account_logs_in_and_can_ask_nothing_else() {
    let aws = Aws::open().await;
    let query = format!(
        "{BODY}&X-Amz-Credential=K%2F1%2Fus-east-1%2Fsts&X-Amz-Security-Token=a%2Bb&X-Amz-Signature=0\
         &X-Amz-SignedHeaders=amz-sdk-request%3Bhost%3Bx-vault-aws-iam-server-id"
    );
    let expected = format!("GET /?{query} ");
    let url = serve_plain(move |received| {
        let head = format!("{} {}", received.line, received.headers);
        let answer = if received.body.contains("ExternalId=outer") {
            "<AccessKeyId>ASSUMED</AccessKeyId><SecretAccessKey>s</SecretAccessKey>".to_owned()
        } else if head.contains("Credential=ASSUMED/") {
            "<Arn>arn:aws:iam::123456789012:role/a/Web</Arn><RoleId>AROA</RoleId>".to_owned()
        } else {
            assert!(head.starts_with(&expected) && head.contains("attempt=1"), "{head}");
            let found =
                json!({ "Account": "123456789012", "Arn": KEYS[0].1, "UserId": "AROA:i-1" });
            json!({ "GetCallerIdentityResponse": { "GetCallerIdentityResult": found } }).to_string()
        };
        (200, "", answer)
    })
    .await;
    for (path, body) in [
        (
            "client",
            json!({ "access_key": "OWN", "secret_key": "s", "iam_endpoint": url, "sts_endpoint": url }),
        ),
        ("identity", json!({ "iam_metadata": "client_user_id" })),
        ("sts/123456789012", json!({ "sts_role": "reader", "external_id": "outer" })),
    ] {
        aws.cluster.post(&format!("auth/aws/config/{path}"), body).await;
    }
    bind(&aws, "a/*").await;
    let login = |query: &str, header: &str| {
        aws.login(json!({
            "iam_http_request_method": "GET",
            "iam_request_url": STANDARD.encode(format!("{url}?{query}")),
            "iam_request_headers": { ID: "here", header: "attempt=1" },
        }))
    };
    let auth = expect_ok(login(&query, "Amz-Sdk-Request").await).auth.unwrap();
    let own = aws.cluster.node.data(&auth.client_token, "auth/token/lookup-self").await;
    assert_eq!(own["meta"]["client_user_id"], "AROA");
    for (query, header, error) in [
        (format!("Action=AssumeRole&{query}"), "A", "each once"),
        (format!("{query}&RoleArn=a"), "A", "each once"),
        (query.replace("CallerIdentity", "SessionToken"), "A", "each once"),
        (query.replace("x-vault", "x"), "A", "be signed"),
        (format!("{query}%3Bx-k8s-aws-id"), "X-K8s-Aws-Id", "x-k8s-aws-id"),
        (query.clone(), "Authorization", "no Authorization"),
    ] {
        let refusal = expect_refusal(login(&query, header).await).to_string();
        assert!(refusal.contains(error), "{query}: {refusal}");
    }
}
