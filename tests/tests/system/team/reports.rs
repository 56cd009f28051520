//! Answers that must be whole: who has access, which keys there are, and what expires.

use super::{SHOP, elevated, member, run, run_as};
use holdfast_tests::Cluster;
use serde_json::{Value as Json, json};

/// The names of those in a part of the answer that may read.
fn readers(access: &Json, part: &str) -> Vec<String> {
    let all = access[part].as_array().expect("a list").iter();
    let reads = all.filter(|one| {
        one["capabilities"].as_array().expect("capabilities").contains(&json!("read"))
    });
    let name = |one: &Json| {
        one["entity_name"].as_str().or(one["name"].as_str()).unwrap_or("nobody").to_owned()
    };
    let mut names: Vec<String> = reads.map(name).collect();
    names.sort();
    names
}

#[tokio::test]
async fn access_names_everybody_who_reads_and_nobody_else() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    run(&cluster, SHOP, 0);
    root.write_policy("banned", r#"path "secret/data/shop/dev" { capabilities = ["deny"] }"#).await;
    root.write("identity/group/name/banned", json!({ "policies": "banned" })).await;
    let interns = root.write("identity/group/name/interns", json!({})).await["data"]["id"].clone();
    root.write("identity/group/name/shop-developers", json!({ "member_group_ids": [interns] }))
        .await;
    let ben = member(&cluster, "ben", "shop-developers").await;
    for (name, groups) in
        [("ida", "interns"), ("bob", "interns,banned"), ("dee", "interns"), ("gone", "interns")]
    {
        member(&cluster, name, groups).await;
    }
    root.write("identity/entity/name/dee", json!({ "disabled": true })).await;
    root.delete("auth/userpass/users/gone").await.expect(204);
    root.write("identity/entity/name/ida", json!({ "name": "entity_0a1b2c3d" })).await;

    let dev = root.data("sys/access/secret/shop/dev").await;
    assert_eq!((&dev["path"], &dev["complete"]), (&json!("secret/data/shop/dev"), &json!(true)));
    assert_eq!(
        readers(&dev, "identities"),
        ["ben", "gone", "ida", "interns", "shop-developers", "shop-maintainers"]
    );
    assert_eq!(readers(&dev, "tokens"), ["ben", "gone", "ida"]);
    assert_eq!(readers(&dev, "logins"), ["shop-dev"]);
    let own = root.data("sys/access/secret/shop/personal/ben").await;
    assert_eq!(readers(&own, "tokens"), ["ben"]);
    let table = run(&cluster, "access secret/shop/dev", 0);
    assert!(
        table.contains("ida") && !table.contains("bob") && !table.contains("entity_"),
        "{table}"
    );
    let page =
        root.page(&cluster.keys.root_token, "access?path=secret/shop/dev&operation=update").await;
    assert!(
        page.contains("<strong>ida</strong><span>entity in shop-developers")
            && !page.contains("auth/approle"),
        "{page}"
    );
    assert!(
        run(&cluster, "policy test secret/shop/dev --as entity=ida", 0)
            .contains("Allowed: read secret/data/shop/dev")
    );
    run_as(&cluster, &ben, "policy test /secret/shop/dev", 2);

    // An elevated token has its owner's name.
    let incident =
        elevated(&cluster, &ben, &member(&cluster, "mia", "shop-maintainers").await).await;
    assert_eq!(readers(&root.data("sys/access/secret/shop/prod").await, "tokens"), ["ben", "mia"]);
    root.with_token(&incident).put_secret("shop/dev", json!({ "k": "v" })).await;
    assert!(run(&cluster, "kv metadata get secret/shop/dev", 0).contains("ben (token)"));
    assert!(root.page(&ben, "secrets/secret/shop/dev").await.contains("by ben (token)"));
}

#[tokio::test]
async fn access_says_that_another_namespace_has_policies_for_the_path() {
    let cluster = Cluster::ready(1).await;
    let (root, eu) = (cluster.root(1), cluster.root(1).with_header("x-vault-namespace", "eu"));
    root.write("sys/namespaces/eu", json!({})).await;
    run(&cluster, &format!("{SHOP} --namespace eu"), 0);
    assert_eq!(eu.data("sys/access/secret/shop/dev").await["complete"], true);
    let from_above = root.data("sys/access/eu/secret/shop/dev").await;
    assert_eq!(
        (&from_above["path"], &from_above["complete"]),
        (&json!("eu/secret/data/shop/dev"), &json!(false))
    );
    root.write_policy("above", r#"path "+/secret/*" { capabilities = ["read"] }"#).await;
    assert!(
        eu.data("sys/access/secret/shop/dev").await["gaps"][0].as_str().unwrap().contains("parent")
    );
}

#[tokio::test]
async fn list_shows_the_keys_that_subkeys_would_show() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    for name in ["open", "denied", "held", "deleted", "unnamed", "deep/open"] {
        root.put_secret(
            &format!("a/{name}"),
            json!({ "Stripe_Key": "canary", "port": { "inner": 1 } }),
        )
        .await;
    }
    root.delete("secret/data/a/deleted").await.expect(204);
    root.write("identity/group/name/g", json!({})).await;
    let rules = r#"path "secret/metadata/a/*" { capabilities = ["list", "scan"] }
        path "secret/subkeys/a/de*" { capabilities = ["read"] }
        path "secret/subkeys/a/open" { capabilities = ["read"] }
        path "secret/subkeys/a/denied" { capabilities = ["deny"] }
        path "secret/subkeys/a/held" { capabilities = ["read"]
            control_group = { factor "f" { identity { group_names = ["g"] approvals = 1 } } } }"#;
    let token = root.token_with_policy("names", rules).await;
    let http = root.with_token(&token);
    let keys = async |query: &str| {
        let listed = http
            .get(&format!("secret/metadata/a?scan=true&include_subkeys=true{query}"))
            .await
            .expect(200);
        assert!(!listed.text.contains("canary"));
        let details = listed.body["data"]["key_info"].as_object().unwrap().iter();
        Json::from_iter(details.map(|(name, info)| (name.clone(), info["subkeys"].clone())))
    };
    let all = ["Stripe_Key", "port"];
    assert_eq!(
        keys("").await,
        json!({ "open": all, "deep/open": all, "deleted": [], "denied": null, "held": null, "unnamed": null })
    );
    assert_eq!(
        keys("&subkey_filter=STRIPE&after=deleted").await,
        json!({ "open": ["Stripe_Key"], "denied": null, "held": null, "unnamed": null })
    );
    let found = root.page(&token, "search?q=stripe").await;
    assert!(
        found.contains("secret/a/deep/open")
            && !found.contains("secret/a/denied")
            && found.contains("For 3 of"),
        "{found}"
    );
    assert!(!root.page(&token, "search?q=canary").await.contains("secret/a/"));
}

#[tokio::test]
async fn expiry_page_has_versions_and_the_credentials_of_machines() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    run(&cluster, SHOP, 0);
    root.write("secret/metadata/shop/dev", json!({ "delete_version_after": "240h" })).await;
    root.put_secret("shop/dev", json!({ "k": "v" })).await;
    root.write(
        "secret/metadata/shop/prod",
        json!({ "custom_metadata": { "max_age": "3 months" } }),
    )
    .await;
    root.write("auth/approle/role/shop-prod/secret-id", json!({ "ttl": "240h" })).await;
    root.create_token(
        json!({ "display_name": "billing", "ttl": "240h", "policies": ["shop-prod"] }),
    )
    .await;
    member(&cluster, "ben", "shop-developers").await;
    let page = root.page(&cluster.keys.root_token, "expiring").await;
    for shown in
        ["version to be deleted", "max_age is not", "auth/approle/role/shop-prod", "token-billing"]
    {
        assert!(page.contains(shown), "{shown}: {page}");
    }
    assert!(!page.contains("userpass-ben") && !page.contains("incomplete"), "{page}");
}
