//! What the roles of an application can do, and what a second run does.

use super::{SHOP, elevated, json_of, member, run};
use holdfast_tests::{Cluster, Http};
use serde_json::{Value as Json, json};

/// Every method of every route of KV that has a secret's path, with the least access that allows it.
const KV_ROUTES: [(&str, &str, Access); 20] = [
    ("GET", "subkeys", Access::Names),
    ("GET", "metadata", Access::Names),
    ("GET", "data", Access::Read),
    ("POST", "data", Access::Edit),
    ("PATCH", "data", Access::Edit),
    ("DELETE", "data", Access::Edit),
    ("POST", "delete", Access::Edit),
    ("POST", "undelete", Access::Edit),
    ("POST", "destroy", Access::Manage),
    ("POST", "metadata", Access::Manage),
    ("PATCH", "metadata", Access::Manage),
    ("DELETE", "metadata", Access::Administer),
    ("LIST", "metadata", Access::Administer),
    ("SCAN", "metadata", Access::Administer),
    ("LIST", "detailed-metadata", Access::Administer),
    ("SCAN", "detailed-metadata", Access::Administer),
    ("GET", "rotation", Access::Administer),
    ("POST", "rotation", Access::Administer),
    ("DELETE", "rotation", Access::Administer),
    ("POST", "rotate", Access::Administer),
];

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Access {
    None,
    Names,
    Read,
    Edit,
    Manage,
    Administer,
}

async fn service(root: &Http, env: &str) -> String {
    let role = format!("auth/approle/role/shop-{env}");
    let id = root.data(&format!("{role}/role-id")).await;
    let secret = root.write(&format!("{role}/secret-id"), json!({})).await;
    let body = json!({ "role_id": id["role_id"], "secret_id": secret["data"]["secret_id"] });
    let login = root.write("auth/approle/login", body).await;
    login["auth"]["client_token"].as_str().expect("a token").to_owned()
}

/// Logs in as a CI job. Holdfast itself signs the job's identity, in place of the platform.
async fn job(
    cluster: &Cluster,
    signer: &str,
    role: &str,
    claims: &Json,
    audience: &str,
) -> Option<String> {
    let root = cluster.root(1);
    let template = json!({ "key": "ci", "client_id": audience, "template": claims.to_string() });
    root.write("identity/oidc/role/ci", template).await;
    let jwt = root.with_token(signer).data("identity/oidc/token/ci").await["token"].clone();
    let mount = if claims["repository"].is_string() { "github" } else { "gitlab" };
    let login =
        root.post(&format!("auth/{mount}/login"), json!({ "role": role, "jwt": jwt })).await;
    login.body["auth"]["client_token"].as_str().map(str::to_owned)
}

/// Creates the application with CI. Returns a token that can sign the identities of jobs.
async fn shop_with_ci(cluster: &Cluster, ci: &str) -> String {
    let (root, api) = (cluster.root(1), &cluster.nodes[0].api);
    root.write("identity/oidc/config", json!({ "issuer": api })).await;
    root.write("identity/oidc/key/ci", json!({ "allowed_client_ids": "*" })).await;
    root.write_policy("signer", r#"path "identity/oidc/token/ci" { capabilities = ["read"] }"#)
        .await;
    root.write("identity/group/name/signers", json!({ "policies": "signer" })).await;
    run(cluster, &format!("{SHOP} --ci {ci} --ci-issuer {api}/v1/identity/oidc"), 0);
    member(cluster, "signer", "signers").await
}

#[tokio::test]
async fn every_role_has_exactly_its_access_and_cannot_raise_it() {
    let cluster = Cluster::ready(1).await;
    let (root, api) = (cluster.root(1), cluster.nodes[0].api.as_str());
    let signer = shop_with_ci(&cluster, "github:acme/shop").await;
    // Its names begin with those of the first.
    run(&cluster, "app create shop2 --env dev", 0);
    let (ben, mia) = (
        member(&cluster, "ben", "shop-developers").await,
        member(&cluster, "mia", "shop-maintainers").await,
    );
    let claims = json!({ "repository": "acme/shop", "environment": "staging" });
    let ci = job(&cluster, &signer, "shop-staging", &claims, api).await.unwrap();
    let secrets =
        ["shop/dev", "shop/staging", "shop/prod", "shop/personal/ben", "shop/prod2", "shop2/dev"];
    let (n, r, e, m) = (Access::None, Access::Read, Access::Edit, Access::Manage);
    let roles = [
        ("developer", ben.clone(), [e, e, Access::Names, e, n, n]),
        ("elevated", elevated(&cluster, &ben, &mia).await, [e, e, r, e, n, n]),
        ("maintainer", mia, [m, m, m, n, n, n]),
        ("dev service", service(&root, "dev").await, [r, n, n, n, n, n]),
        ("staging service", service(&root, "staging").await, [n, r, n, n, n, n]),
        ("prod service", service(&root, "prod").await, [n, n, r, n, n, n]),
        ("staging job", ci, [n, r, n, n, n, n]),
    ];
    let api_paths = root.get("sys/internal/specs/openapi").await.body["paths"].clone();
    for path in api_paths.as_object().unwrap().keys() {
        let route = path.strip_prefix("/{kv_v2_mount_path}/").and_then(|it| it.split_once('/'));
        assert!(route.is_none_or(|(route, _)| KV_ROUTES.iter().any(|it| it.1 == route)), "{path}");
    }
    for (role, token, expected) in roles {
        let http = root.with_token(&token);
        for (secret, has) in secrets.into_iter().zip(expected) {
            for (method, route, needs) in KV_ROUTES {
                root.write(&format!("secret/data/{secret}"), json!({ "data": { "k": "canary" } }))
                    .await;
                let path = format!("secret/{route}/{secret}");
                let body = json!({ "data": { "k": "v" }, "versions": [1] });
                let kind = if method == "PATCH" {
                    "application/merge-patch+json"
                } else {
                    "application/json"
                };
                let sent = http.with_header("content-type", kind);
                let answer =
                    sent.send(method, &path, method.starts_with('P').then_some(body)).await;
                let deletes_own = (method, route, has) == ("DELETE", "metadata", e)
                    && secret.contains("personal");
                let is_allowed = has >= needs || deletes_own;
                assert_eq!(
                    answer.status.is_success(),
                    is_allowed,
                    "{role}: {method} {path}: {}",
                    answer.text
                );
                assert!(has >= r || !answer.text.contains("canary"), "{role}: {path}");
            }
        }
        assert_cannot_raise_rights(&http, role, &api_paths).await;
    }
}

/// Beyond the policy `default`, the only writable route outside KV is the request that needs approval.
async fn assert_cannot_raise_rights(http: &Http, role: &str, api_paths: &Json) {
    const OF_DEFAULT: [&str; 10] = [
        "sys/internal/ui/resultant-acl",
        "auth/token/lookup-self",
        "auth/token/re",
        "sys/capabilities-self",
        "sys/policies/test",
        "identity/mfa/method/totp/generate",
        "identity/oidc/provider/",
        "cubbyhole/",
        "sys/wrapping/",
        "sys/tools/",
    ];
    const OF_LEASES: [&str; 3] = ["sys/renew", "sys/leases/renew", "sys/leases/lookup"];
    for name in ["shop-prod", "shop-developers", "shop-maintainers", "ben"] {
        let fill = |part| if str::starts_with(part, '{') { name } else { part };
        let paths = api_paths.as_object().expect("paths").keys();
        let mut paths: Vec<_> =
            paths.map(|it| it[1..].split('/').map(fill).collect::<Vec<_>>().join("/")).collect();
        paths.extend([format!("auth/github/role/{name}"), "secret/config".to_owned()]);
        paths.retain(|path| {
            !OF_DEFAULT.iter().any(|own| path.starts_with(own)) && !OF_LEASES.contains(&&**path)
        });
        for paths in paths.chunks(100) {
            let granted = http.write("sys/capabilities-self", json!({ "paths": paths })).await;
            for path in paths {
                let is_request = path == "auth/token/create/shop-prod"
                    && ["developer", "elevated"].contains(&role);
                let own_entity =
                    path == "identity/entity/name/ben" && granted["data"][path] == json!(["read"]);
                assert!(
                    is_request || own_entity || granted["data"][path] == json!(["deny"]),
                    "{role}: {path}"
                );
            }
        }
    }
    let copy = json!({ "from": "secret/shop/prod", "to": "secret/shop/dev" });
    let asked = json!({ "meta": { "reason": "r" }, "policies": ["shop-maintainers"] });
    for (path, body) in [("sys/kv/copy", copy), ("auth/token/create/shop-prod", asked)] {
        let answer = http.post(path, body).await;
        assert!(
            !answer.status.is_success() || answer.body["wrap_info"].is_object(),
            "{role}: {path}"
        );
        let own =
            json!({ "accessor": answer.body["wrap_info"]["accessor"].as_str().unwrap_or("none") });
        assert!(!http.post("sys/control-group/authorize", own).await.status.is_success(), "{role}");
    }
}

#[tokio::test]
async fn ci_role_is_bound_to_audience_repository_environment_and_protected_branch() {
    for (platform, repository, main) in
        [("github", "repository", "refs/heads/main"), ("gitlab", "project_path", "main")]
    {
        let cluster = Cluster::ready(1).await;
        let api = cluster.nodes[0].api.as_str();
        let signer = shop_with_ci(&cluster, &format!("{platform}:acme/shop")).await;
        let right = json!({ repository: "acme/shop", "environment": "prod", "ref": main, "ref_type": "branch", "ref_protected": "true" });
        assert!(job(&cluster, &signer, "shop-prod", &right, api).await.is_some());
        assert!(job(&cluster, &signer, "shop-prod", &right, "https://other.test").await.is_none());
        for (claim, value) in [
            (repository, "acme/shop2"),
            ("environment", "dev"),
            ("ref", "feature"),
            ("ref_type", "tag"),
            ("ref_protected", "false"),
        ] {
            let mut wrong = right.clone();
            wrong[claim] = value.into();
            assert!(job(&cluster, &signer, "shop-prod", &wrong, api).await.is_none(), "{claim}");
        }
    }
}

#[tokio::test]
async fn second_run_adds_and_replaces_nothing_that_was_changed() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    shop_with_ci(&cluster, "gitlab:acme/shop").await;
    assert!(run(&cluster, SHOP, 0).contains("No differences"));
    let ben = root.with_token(&member(&cluster, "ben", "shop-developers").await);
    root.write("secret/data/shop/staging", json!({ "data": { "k": "v" } })).await;
    ben.get("secret/data/shop/staging").await.expect(200);

    root.write("auth/approle/role/shop-dev", json!({ "token_ttl": "7m" })).await;
    let done = json_of(&run(&cluster, "app create shop --env qa --protect staging --json", 0));
    assert_eq!(done["objects"]["auth/approle/role/shop-dev"], "kept with its changes");
    assert_eq!(root.data("auth/approle/role/shop-dev").await["token_ttl"], 420);
    assert_eq!(
        root.data("auth/gitlab/role/shop-staging").await["bound_claims"]["ref_protected"],
        "true"
    );
    for (env, status) in [("staging", 403), ("prod", 403), ("qa", 404)] {
        ben.get(&format!("secret/data/shop/{env}")).await.expect(status);
    }

    // A changed policy that the run would replace, and the name of another application's role.
    root.write_policy("shop-maintainers", r#"path "a" { capabilities = ["read"] }"#).await;
    run(&cluster, "app create web-eu --env prod", 0);
    for (line, named) in
        [("shop --env demo", "acl/shop-maintainers"), ("web --env eu-prod,demo", "acl/web-eu-prod")]
    {
        assert!(run(&cluster, &format!("app create {line}"), 1).contains(named));
    }
    for unwritten in ["shop-demo", "web-demo"] {
        root.get(&format!("sys/policies/acl/{unwritten}")).await.expect(404);
    }
}

#[tokio::test]
async fn files_declare_what_the_command_creates() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    root.enable_auth("oidc").await;
    let api = &cluster.nodes[0].api;
    let flags = format!(
        "--env dev,prod --protect prod --mount apps --service kubernetes --developers-from oidc:eng --ci github:acme/shop --ci-issuer {api}/v1/identity/oidc"
    );
    for app in ["shop", "web"] {
        run(&cluster, &format!("app create {app} {flags} --out config"), 0);
    }
    run(&cluster, "app create shop --env qa --out config", 0);
    root.get("sys/policies/acl/shop-developers").await.expect(404);
    run(&cluster, "apply config", 0);
    assert!(run(&cluster, "app create shop", 0).contains("No differences"));
    let role = root.data("auth/kubernetes/role/shop-qa").await;
    assert_eq!(role["bound_service_account_namespaces"], json!(["shop-qa"]));

    // The provider's group is shared, also with an application that the command creates.
    run(&cluster, "app create blog --env dev --developers-from oidc:eng", 0);
    assert_eq!(
        root.data("identity/group/name/oidc-eng").await["parent_group_ids"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    let file = cluster.dir().join("config/apps/shop.hcl");
    std::fs::write(&file, "# changed\n").unwrap();
    assert!(run(&cluster, "app create shop --env demo --out config", 1).contains("apps/shop.hcl"));
    assert_eq!(std::fs::read_to_string(file).unwrap(), "# changed\n");
}
