//! PKI with ACME, and SSH.

use super::source::Move;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_tests::{Http, Response, are_installed};
use rcgen::{KeyPair, SigningKey as _};
use serde_json::{Value as Json, json};
use std::path::Path;
use std::process::Command;

pub(super) const OPENSSL: &str = "/usr/bin/openssl";

const SETTINGS: &str = r#"
pki/issuer/int {"issuer_name":"int","manual_chain":"self,root","usage":"crl-signing,issuing-certificates","leaf_not_after_behavior":"truncate","revocation_signature_algorithm":"SHA384WithRSAPSS","issuing_certificates":"http://a.example/{{issuer_id}}","crl_distribution_points":"http://c.example","delta_crl_distribution_points":"http://d.example","ocsp_servers":"http://o.example","enable_aia_url_templating":true}
pki/roles/plain {"allow_any_name":true,"key_type":"ec","ttl":"1h","generate_lease":true}
pki/roles/full {"issuer_ref":"int","ttl":"1h","max_ttl":"2h","allow_localhost":false,"allowed_domains":["a.example","*.b.example"],"allowed_domains_template":true,"allow_bare_domains":true,"allow_subdomains":true,"allow_glob_domains":true,"allow_wildcard_certificates":false,"enforce_hostnames":false,"allow_ip_sans":false,"allowed_uri_sans":["spiffe://a/*"],"allowed_uri_sans_template":true,"allowed_other_sans":["1.2.3;UTF8:*"],"allowed_serial_numbers":["1*"],"allowed_user_ids":["u"],"server_flag":false,"client_flag":false,"code_signing_flag":true,"email_protection_flag":true,"key_type":"ec","key_bits":384,"signature_bits":384,"use_pss":true,"key_usage":[],"ext_key_usage":["TimeStamping"],"ext_key_usage_oids":["1.2.5"],"use_csr_common_name":false,"use_csr_sans":false,"ou":["b","a"],"organization":["Example, Inc."],"country":["DE"],"locality":["l"],"province":["p"],"street_address":["s"],"postal_code":["1"],"no_store":true,"require_cn":false,"policy_identifiers":"[{\"oid\":\"1.2.3\",\"cps\":\"http://cps.example\"}]","basic_constraints_valid_for_non_ca":true,"not_before_duration":"1m","cn_validations":["hostname"],"serial_number_source":"json"}
pki/roles/dated {"not_after":"2040-01-01T00:00:00Z","issuer_ref":"int"}
pki/config/urls {"issuing_certificates":"{{cluster_aia_path}}/ca","crl_distribution_points":"http://c.example","delta_crl_distribution_points":"http://d.example","ocsp_servers":"http://o.example","enable_templating":true}
pki/config/cluster {"path":"http://vault.example/v1/pki","aia_path":"http://aia.example"}
pki/config/crl {"expiry":"48h","ocsp_expiry":"1h","auto_rebuild":true,"auto_rebuild_grace_period":"2h","enable_delta":true,"delta_rebuild_interval":"20m","max_crl_entries":500}
pki/config/auto-tidy {"enabled":true,"interval_duration":"5h","tidy_cert_store":true,"tidy_revoked_certs":true,"tidy_acme":true,"safety_buffer":"9h","pause_duration":"1500ms"}
pki/config/acme {"enabled":true,"allowed_issuers":"root","allowed_roles":"plain","allow_role_ext_key_usage":true,"default_directory_policy":"role:plain","dns_resolver":"127.0.0.1:53","eab_policy":"new-account-required","max_ttl":"5h","challenge_excluded_ip_ranges":"10.0.0.0/8"}
pki/config/issuers {"default":"root","default_follows_latest_issuer":true}
"#;

const SSH: &str = r#"
ssh/config/ca {"key_type":"ssh-ed25519"}
ssh/roles/ca {"key_type":"ca","allow_user_certificates":true,"allow_host_certificates":true,"default_user":"a","default_user_template":true,"allowed_users":"a, b","allowed_users_template":true,"allowed_domains":"a.example","allowed_domains_template":true,"allow_bare_domains":true,"allow_subdomains":true,"allow_user_key_ids":true,"allow_empty_principals":true,"key_id_format":"{{role_name}}","ttl":"1h","max_ttl":"2h","allowed_user_key_lengths":{"rsa":[2048,4096],"ed25519":0},"allowed_extensions":"permit-pty","default_extensions":{"permit-pty":""},"default_extensions_template":true,"allowed_critical_options":"force-command","default_critical_options":{"force-command":"true"},"algorithm_signer":"rsa-sha2-512","not_before_duration":"1m"}
ssh/roles/plain {"key_type":"ca","allow_user_certificates":true}
ssh/roles/otp {"key_type":"otp","default_user":"u","allowed_users":"v","cidr_list":"10.0.0.0/8","exclude_cidr_list":"10.9.0.0/16","port":2222}
ssh/roles/any {"key_type":"otp","default_user":"u"}
ssh/config/zeroaddress {"roles":"any,otp"}
"#;

/// Sends each line, a path and a body, to Vault. Returns the paths.
pub(super) async fn fill<'a>(both: &Move, lines: &'a str) -> Vec<&'a str> {
    let mut paths = Vec::new();
    for (path, body) in lines.lines().filter_map(|line| line.split_once(' ')) {
        both.write(path, serde_json::from_str(body).expect("JSON")).await;
        paths.push(path);
    }
    paths
}

pub(super) fn text(value: &Json) -> &str {
    value.as_str().expect("a text")
}

/// Runs `openssl`, which must succeed, with the arguments and then the name of a file with the input.
fn openssl(dir: &Path, args: &str, input: &str) -> String {
    std::fs::write(dir.join("input.pem"), input).expect("a file");
    let mut command = Command::new(OPENSSL);
    command.current_dir(dir).args(args.split(' ')).arg("input.pem");
    let done = command.output().expect("openssl");
    let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert!(done.status.success(), "{output}");
    output
}

/// Checks that a CA has signed a certificate.
pub(super) fn verify(both: &Move, ca: &Json, certificate: &Json) {
    let dir = both.home.path();
    std::fs::write(dir.join("ca.pem"), text(ca)).expect("a file");
    openssl(dir, "verify -partial_chain -CAfile ca.pem", text(certificate));
}

/// The number of a CRL, and its serial numbers in Vault's form.
pub(super) async fn crl(both: &Move, server: &Http, path: &str) -> (u64, Vec<String>) {
    let pem = server.get(path).await.expect(200).text;
    let shown = openssl(both.home.path(), "crl -noout -text -in", &pem);
    let (_, rest) = shown.split_once("CRL Number:").expect("a number");
    let number = rest.split_whitespace().next().expect("a number");
    let serials = shown.lines().filter_map(|line| line.trim().strip_prefix("Serial Number: "));
    let with_colons = |hex: &str| {
        let bytes: Vec<&str> = (0..hex.len()).step_by(2).map(|at| &hex[at..at + 2]).collect();
        bytes.join(":").to_lowercase()
    };
    let mut serials: Vec<String> = serials.map(with_colons).collect();
    serials.sort();
    (number.parse().expect("a number"), serials)
}

/// Checks that the CRL of the issuer `root` has these entries, and a higher number than any of Vault.
async fn crl_continues(both: &Move, revoked: &[&Json]) {
    let (complete, _) = crl(both, &both.old, "pki/issuer/root/crl/pem").await;
    let (delta, _) = crl(both, &both.old, "pki/issuer/root/crl/delta/pem").await;
    let (number, serials) = crl(both, &both.new, "pki/issuer/root/crl/pem").await;
    let (new_delta, _) = crl(both, &both.new, "pki/issuer/root/crl/delta/pem").await;
    assert!(complete.max(delta) < number && number < new_delta);
    let mut expected: Vec<&str> =
        revoked.iter().map(|issued| text(&issued["data"]["serial_number"])).collect();
    expected.sort_unstable();
    assert_eq!(serials, expected);
    for serial in expected {
        both.same(&format!("pki/cert/{serial}"), &["revocation_time_rfc3339"]).await;
    }
}

/// Creates an intermediate CA below `root`, and returns the response that signed it.
async fn intermediate(both: &Move, name: &str, key_type: &str) -> Json {
    let mut body = json!({ "common_name": name, "key_type": key_type, "key_name": name });
    let request = both.write("pki/intermediate/generate/internal", body).await;
    body = json!({ "csr": request["data"]["csr"], "common_name": name, "ttl": "600h" });
    let signed = both.write("pki/issuer/root/sign-intermediate", body).await;
    body = json!({ "certificate": signed["data"]["certificate"] });
    let set = both.write("pki/intermediate/set-signed", body).await;
    let path = format!("pki/issuer/{}", text(&set["data"]["imported_issuers"][0]));
    both.write(&path, json!({ "issuer_name": name })).await;
    signed
}

/// Creates the issuer `root`, a key without an issuer, and an issuer without a key. Returns the response for `root`.
async fn authorities(both: &Move) -> Json {
    for mount in ["pki", "other", "empty"] {
        both.write(&format!("sys/mounts/{mount}"), json!({ "type": "pki" })).await;
    }
    let mut body =
        json!({ "common_name": "Root", "key_type": "ec", "issuer_name": "root", "ttl": "700h" });
    let root = both.write("pki/root/generate/internal", body.clone()).await;
    body["common_name"] = "Other".into();
    let other = both.write("other/root/generate/internal", body).await;
    both.write("pki/issuers/import/cert", json!({ "pem_bundle": other["data"]["certificate"] }))
        .await;
    both.write("pki/keys/generate/internal", json!({ "key_name": "spare", "key_type": "ed25519" }))
        .await;
    root
}

async fn revoke(both: &Move, issued: &Json) {
    let body = json!({ "serial_number": issued["data"]["serial_number"] });
    both.write("pki/revoke", body).await;
}

async fn same_issuers_and_keys(both: &Move) {
    for (list, one) in [("issuers", "issuer"), ("keys", "key")] {
        let path = format!("pki/{list}");
        let ids = both.old.list(&path).await.expect(200).body["data"]["keys"].take();
        assert_eq!(both.new.list(&path).await.body["data"]["keys"], ids);
        for id in ids.as_array().expect("IDs") {
            both.same(&format!("pki/{one}/{}", text(id)), &["revocation_time_rfc3339"]).await;
        }
    }
    both.same("pki/config/keys", &[]).await;
    both.same("pki/config/issuers", &[]).await;
}

#[tokio::test]
async fn issuers_roles_and_revocations_move_and_crl_numbers_continue() {
    if !are_installed(&[OPENSSL]) {
        return;
    }
    let Some(both) = Move::start().await else {
        return;
    };
    let root = authorities(&both).await;
    let int = intermediate(&both, "int", "rsa").await;
    let retired = intermediate(&both, "retired", "ec").await;
    both.write("pki/issuer/retired/revoke", json!({})).await;
    let paths = fill(&both, SETTINGS).await;
    let policy = r#"path "pki/issue/*" { capabilities = ["update"] }"#;
    both.write("sys/policies/acl/issue", json!({ "policy": policy })).await;
    let token =
        both.write("auth/token/create-orphan", json!({ "policies": ["issue"], "ttl": "2h" })).await;
    let client = both.old.with_token(text(&token["auth"]["client_token"]));
    let name = json!({ "common_name": "a.example" });
    let issue = async || client.post("pki/issue/plain", name.clone()).await.expect(200).body;
    let (first, second, leased) = (issue().await, issue().await, issue().await);
    revoke(&both, &first).await;
    both.old.get("pki/crl/rotate-delta").await.expect(200);

    both.migrate(&[], 0);
    for path in paths {
        both.same(path, &[]).await;
    }
    same_issuers_and_keys(&both).await;
    crl_continues(&both, &[&retired, &first]).await;
    for (role, ca) in [("plain", &root), ("full", &int)] {
        let issued = both.new.post(&format!("pki/issue/{role}"), name.clone()).await.expect(200);
        verify(&both, &ca["data"]["certificate"], &issued.body["data"]["certificate"]);
    }
    both.new.post("pki/issue/full", json!({ "common_name": "c.example" })).await.expect(400);
    both.new.post("pki/issuer/retired/issue/plain", name.clone()).await.expect(400);

    // With `auto_rebuild`, this revocation changes no CRL number of Vault.
    revoke(&both, &second).await;
    let report = both.migrate(&[], 0);
    assert_eq!(report["counts"]["PKI revocations"]["moved"], 1);
    crl_continues(&both, &[&retired, &first, &second]).await;
    deletions_move_and_lease_revokes(&both, &leased).await;
}

async fn deletions_move_and_lease_revokes(both: &Move, leased: &Json) {
    both.write("pki/config/issuers", json!({ "default": "int" })).await;
    for path in ["pki/roles/dated", "pki/issuer/retired", "pki/key/retired"] {
        assert!(both.old.delete(path).await.status.is_success(), "{path}");
    }
    both.migrate(&[], 0);
    same_issuers_and_keys(both).await;
    both.new.get("pki/roles/dated").await.expect(404);
    let lease = json!({ "lease_id": leased["lease_id"] });
    both.new.post("sys/leases/lookup", lease).await.expect(200);
    let lease = json!({ "lease_id": leased["lease_id"], "sync": true });
    both.new.write("sys/leases/revoke", lease).await;
    both.new.get("pki/crl/rotate").await.expect(200);
    crl_has(both, leased).await;
}

/// Checks that the CRL of Holdfast's issuer `root` lists the certificate in a response.
pub(super) async fn crl_has(both: &Move, issued: &Json) {
    let (_, serials) = crl(both, &both.new, "pki/issuer/root/crl/pem").await;
    let serial = text(&issued["data"]["serial_number"]);
    assert!(serials.iter().any(|listed| listed == serial), "{serials:?}");
}

/// The URL of the ACME directory. No client resolves it.
const DIRECTORY: &str = "http://vault.example/v1/pki/acme";

/// Sends an ACME request with ES256, as the account `kid` or else with the public key.
async fn acme(
    server: &Http,
    key: &KeyPair,
    kid: Option<&str>,
    path: &str,
    payload: Json,
) -> Response {
    let response = server.get("pki/acme/new-nonce").await;
    let nonce = response.header("replay-nonce").expect("a nonce");
    let mut header =
        json!({ "alg": "ES256", "nonce": nonce, "url": format!("{DIRECTORY}/{path}") });
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    match kid {
        Some(kid) => header["kid"] = kid.into(),
        None => {
            header["jwk"] = json!({ "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y) })
        }
    }
    let [protected, payload] = [header, payload].map(|part| encode(part.to_string().as_bytes()));
    let der = key.sign(format!("{protected}.{payload}").as_bytes()).expect("a signature");
    // A sequence of two integers becomes two numbers of 32 bytes.
    let (r, rest) = der[4..].split_at(der[3].into());
    let fixed = |number: &[u8]| [&[0; 32][..], number].concat().split_off(number.len());
    let signature = encode(&[fixed(r), fixed(&rest[2..])].concat());
    let body = json!({ "protected": protected, "payload": payload, "signature": signature });
    server.post(&format!("pki/acme/{path}"), body).await
}

#[tokio::test]
async fn acme_accounts_keep_their_urls() {
    let Some(both) = Move::start().await else {
        return;
    };
    let lines = r#"
sys/mounts/pki {"type":"pki","config":{"allowed_response_headers":["Replay-Nonce","Location","Link"]}}
pki/root/generate/internal {"common_name":"Root","key_type":"ec"}
pki/config/cluster {"path":"http://vault.example/v1/pki"}
pki/config/acme {"enabled":true}
"#;
    fill(&both, lines).await;
    let eab = both.write("pki/acme/new-eab", json!({})).await;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let body = json!({ "termsOfServiceAgreed": true, "contact": ["mailto:a@example.com"] });
    let created = acme(&both.old, &key, None, "new-account", body).await.expect(201);
    let kid = created.header("location").expect("an account");
    let order = json!({ "identifiers": [{ "type": "dns", "value": "a.example" }] });
    acme(&both.old, &key, Some(kid), "new-order", order.clone()).await.expect(201);

    both.migrate(&[], 0);
    let existing = json!({ "onlyReturnExisting": true });
    let found = acme(&both.new, &key, None, "new-account", existing).await.expect(200);
    assert_eq!(found.header("location"), Some(kid));
    assert_eq!(found.body["contact"], created.body["contact"]);
    acme(&both.new, &key, Some(kid), "new-order", order.clone()).await.expect(201);
    let listed = both.new.list("pki/eab").await.expect(200);
    assert_eq!(listed.body["data"]["keys"], json!([eab["data"]["id"]]));

    let (_, id) = kid.rsplit_once('/').expect("an ID");
    both.write(&format!("pki/acme/mgmt/account/keyid/{id}"), json!({ "status": "revoked" })).await;
    both.old.delete(&format!("pki/eab/{}", text(&eab["data"]["id"]))).await;
    both.migrate(&[], 0);
    let refused = acme(&both.new, &key, Some(kid), "new-order", order).await;
    assert_eq!(refused.body["type"], "urn:ietf:params:acme:error:unauthorized");
    both.new.list("pki/eab").await.expect(404);
}

#[tokio::test]
async fn ssh_ca_roles_and_unused_passwords_move() {
    let Some(both) = Move::start().await else {
        return;
    };
    both.write("sys/mounts/ssh", json!({ "type": "ssh" })).await;
    let paths = fill(&both, SSH).await;
    let policy = r#"path "ssh/creds/*" { capabilities = ["update"] }"#;
    both.write("sys/policies/acl/otp", json!({ "policy": policy })).await;
    let token = both.write("auth/token/create-orphan", json!({ "policies": ["otp"] })).await;
    let client = both.old.with_token(text(&token["auth"]["client_token"]));
    let password = async || {
        let made = client.post("ssh/creds/otp", json!({ "ip": "10.0.0.1" })).await.expect(200);
        json!({ "otp": made.body["data"]["key"] })
    };
    let (used, used_later, unused) = (password().await, password().await, password().await);
    both.write("ssh/verify", used.clone()).await;

    both.migrate(&[], 0);
    for path in paths {
        both.same(path, &[]).await;
    }
    let ca = both.old.get("ssh/public_key").await.text;
    both.new.post("ssh/sign/ca", json!({ "public_key": ca })).await.expect(200);

    both.write("ssh/verify", used_later.clone()).await;
    for path in ["ssh/roles/any", "ssh/config/ca"] {
        both.old.delete(path).await.expect(204);
    }
    both.write("ssh/config/ca", json!({ "key_type": "ec" })).await;
    both.write(
        "ssh/roles/plain",
        json!({ "key_type": "ca", "allow_user_certificates": true, "algorithm_signer": "ssh-rsa" }),
    )
    .await;
    let report = both.migrate(&[], 4);
    both.new.get("ssh/roles/plain").await.expect(404);
    assert_eq!(report["omitted"].as_array().map(Vec::len), Some(1), "{report}");
    assert!(text(&report["omitted"][0]["what"]).contains("roles/plain"));
    assert_eq!(report["conflicts"], json!([]));
    both.same("ssh/config/ca", &[]).await;
    both.same("ssh/config/zeroaddress", &[]).await;
    let verified = both.new.post("ssh/verify", unused.clone()).await.expect(200);
    assert_eq!(
        verified.body["data"],
        json!({ "username": "u", "ip": "10.0.0.1", "role_name": "otp" })
    );
    for password in [used, used_later, unused] {
        both.new.post("ssh/verify", password).await.expect(400);
    }
}
