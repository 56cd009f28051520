//! What auth methods read back after writes, with the values of Vault 2.0.1.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_fixture::{TestCluster, expect_not_found};
use serde_json::{Value as Json, json};

/// Stands for a member that the response does not have.
const ABSENT: &str = "(absent)";

async fn check(cluster: &TestCluster, path: &str, body: &Json, expected: &Json) {
    let path = format!("auth/{path}");
    cluster.post(&path, body.clone()).await;
    let shown = cluster.data(&path).await;
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(shown.get(name).unwrap_or(&json!(ABSENT)), value, "{path} {name}");
    }
}

#[tokio::test]
async fn token_fields_keep_their_written_form_and_deprecated_names() {
    let cluster = TestCluster::with_all_methods().await;
    let ca = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap();
    let least = json!({
        "approle/role/r": {},
        "aws/role/r": { "bound_iam_principal_arn": "arn:aws:iam::123456789012:role/a" },
        "cert/certs/r": { "certificate": ca.cert.pem() },
        "jwt/role/r": { "role_type": "jwt", "user_claim": "sub", "bound_subject": "a" },
        "kubernetes/role/r": { "bound_service_account_names": "a", "bound_service_account_namespaces": "a" },
    });
    let many: Vec<String> =
        (0..300).map(|at| format!("10.{}.{}.0/24", at / 256, at % 256)).collect();
    let steps = json!([
        [
            { "token_policies": ["b", "A", "b"], "token_bound_cidrs": "127.0.0.1/32,10.1.2.3/8,2001:DB8::1/128" },
            { "token_policies": ["b", "A", "b"], "token_bound_cidrs": ["127.0.0.1", "10.1.2.3/8", "2001:db8::1"],
              "policies": ABSENT }
        ],
        [
            { "policies": "b,A", "period": "1m" },
            { "policies": ["a", "b"], "token_policies": ["a", "b"], "period": 60, "token_period": 60, "ttl": ABSENT }
        ],
        [
            { "token_policies": "z,y", "token_bound_cidrs": many },
            { "token_policies": ["z", "y"], "token_bound_cidrs": many, "policies": ABSENT, "period": 60 }
        ],
    ]);
    for (path, body) in least.as_object().unwrap() {
        check(&cluster, path, body, &json!({ "period": ABSENT })).await;
        for step in steps.as_array().unwrap() {
            check(&cluster, path, &step[0], &step[1]).await;
        }
    }
}

#[tokio::test]
async fn fields_are_read_back_as_in_vault() {
    let cluster = TestCluster::with_all_methods().await;
    expect_not_found(cluster.read("auth/aws/config/client").await);
    let ca = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap();
    let (pem, der) = (ca.cert.pem(), STANDARD.encode(ca.cert.der()));
    let selector = "matchLabels:\n  a: b\n";
    let cases = json!([
        ["approle/role/r", { "token_type": "default-batch" }, { "token_type": "batch", "secret_id_bound_cidrs": null }],
        ["approle/role/r/policies", { "policies": "b,a" }, { "policies": ["a", "b"], "token_policies": ["a", "b"] }],
        ["approle/role/r/policies", { "token_policies": "d,c" }, { "policies": ABSENT, "token_policies": ["c", "d"] }],
        ["aws/config/client", { "allowed_sts_header_values": "x-a-b", "use_sts_region_from_client": true, "secret_key": "s" },
            { "allowed_sts_header_values": ["X-A-B"], "use_sts_region_from_client": true, "secret_key": ABSENT }],
        ["aws/config/client", { "allowed_sts_header_values": null }, { "allowed_sts_header_values": [] }],
        ["aws/config/identity", { "iam_metadata": "inferred_aws_region,client_arn", "ec2_metadata": "default" },
            { "iam_metadata": ["client_arn", "inferred_aws_region"], "ec2_metadata": ["account_id", "auth_type"] }],
        ["aws/config/sts/1", { "sts_role": "arn" }, { "sts_role": "arn", "external_id": ABSENT }],
        ["cert/certs/r", { "certificate": pem, "lease": 20, "allowed_names": [], "ocsp_ca_certificates": der,
            "ocsp_servers_override": "ocsp.invalid" },
            { "ttl": 20, "allowed_names": [], "allowed_dns_sans": null, "ocsp_servers_override": ["ocsp.invalid"] }],
        ["cert/config", {}, { "enable_identity_alias_metadata": false }],
        ["jwt/config", { "jwt_validation_pubkeys": [pem], "jwks_ca_pem": pem, "oidc_response_mode": "query",
            "oidc_response_types": "code", "provider_config": { "provider": "azure", "groups_recurse_max_depth": 1 } },
            { "jwt_validation_pubkeys": [pem.trim()], "jwks_ca_pem": pem, "oidc_response_mode": "query",
            "oidc_response_types": ["code"], "provider_config": { "provider": "azure", "groups_recurse_max_depth": 1 } }],
        ["jwt/role/r", { "role_type": "jwt", "user_claim": "sub", "bound_subject": "a", "bound_claims": {},
            "num_uses": 3, "expiration_leeway": "48h", "clock_skew_leeway": -5 },
            { "bound_claims": {}, "claim_mappings": null, "num_uses": 3, "expiration_leeway": 172_800, "clock_skew_leeway": -5 }],
        ["kubernetes/config", { "kubernetes_host": "k.invalid", "disable_local_ca_jwt": true }, { "kubernetes_ca_cert": "" }],
        ["kubernetes/role/r", { "bound_service_account_names": "a", "bound_service_account_namespace_selector": selector },
            { "bound_service_account_namespace_selector": selector }],
        ["ldap/config", { "userattr": "UID", "groupfilter": "", "max_page_size": -1 },
            { "userattr": "uid", "groupfilter": "", "max_page_size": -1 }],
        ["ldap/groups/R&D/Berlin", { "policies": "b,A,b" }, { "policies": ["a", "b"] }],
        ["ldap/users/u", { "policies": "a", "groups": "G2,g1" }, { "groups": "g1,g2" }],
        ["ldap/users/u", { "policies": "b" }, { "groups": "", "policies": ["b"] }],
    ]);
    for case in cases.as_array().unwrap() {
        check(&cluster, case[0].as_str().unwrap(), &case[1], &case[2]).await;
    }
}

#[tokio::test]
async fn errors_contain_the_texts_that_clients_match() {
    let cluster = TestCluster::with_all_methods().await;
    cluster.post("auth/approle/role/r", json!({})).await;
    let cases = json!([
        ["approle/role/r", { "local_secret_ids": true }, "local_secret_ids can only be modified during role creation"],
        ["approle/role/none/secret-id", {}, "role \"none\" does not exist"],
        ["approle/role/r/token-ttl", {}, "missing token_ttl"],
        ["aws/config/identity", { "ec2_metadata": "x" }, "contains an unavailable field, please select from"],
        ["aws/config/rotate-root", {}, "can't update access_key because it's unset"],
        ["cert/certs/r", { "ocsp_max_retries": -1 }, "ocsp_max_retries can not be a negative number"],
        ["jwt/config", { "provider_config": { "provider": "gsuite", "fetch_groups": true } }, "invalid provider_config"],
        ["jwt/role/r", { "claim_mappings": { "a": "x", "b": "x" } }, "multiple keys are mapped to metadata key"],
        ["kubernetes/role/r", { "bound_service_account_names": "*,a" }, "can not mix \"*\" with values"],
        ["ldap/config", { "tls_min_version": "tls13", "tls_max_version": "tls12" }, "must be greater than or equal"],
        ["ldap/config", { "request_timeout": -20 }, "cannot provide negative value"],
        ["ldap/config/rotate-root", {}, "no root to rotate"],
        ["userpass/users/u", { "password_hash": "x" }, "password hash has incorrect length"],
        ["userpass/users/u", { "token_type": "default-batch" }, "invalid 'token_type' value"],
    ]);
    for case in cases.as_array().unwrap() {
        let path = format!("auth/{}", case[0].as_str().unwrap());
        let text = cluster.refusal(&path, case[1].clone()).await;
        assert!(text.contains(case[2].as_str().unwrap()), "{path}: {text}");
    }
}
