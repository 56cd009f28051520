//! Invitations, own passwords and offboarding, also with MFA, restricted tokens, namespaces and restores.

use super::{PASSWORD, SHOP, accept, elevated, json_of, link_of, log_in, member, run, run_as};
use holdfast_tests::{Cluster, Http, eventually, files_containing};
use serde_json::{Value as Json, json};

const ALL: &str =
    r#"path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }"#;

fn code_of(link: &str) -> &str {
    link.split_once('#').expect("a fragment").1
}

async fn change(http: &Http, name: &str, current: &str, passcode: &str) -> (u16, String) {
    let body = json!({ "password": current, "new_password": format!("{current} again"), "passcode": passcode });
    let answer = http.post(&format!("auth/userpass/password/{name}"), body).await;
    (answer.status.as_u16(), answer.text)
}

#[tokio::test]
async fn invitation_sets_one_password_once() {
    let cluster = Cluster::ready(3).await;
    let (root, http) = (cluster.root(1), cluster.http(2));
    root.enable_audit("audit.log").await;
    run(&cluster, SHOP, 0);
    assert!(run(&cluster, "user invite ben --group shop-develpers", 1).contains("does not exist"));
    root.get("sys/auth/userpass").await.expect(400);

    // Invitations at the same time lose no membership.
    let names = ["ann", "ben", "cai", "dee", "eli", "fay", "gus", "hal"];
    let links = std::thread::scope(|scope| {
        let cluster = &cluster;
        let invite =
            |name| move || run(cluster, &format!("user invite {name} --group shop-developers"), 0);
        names.map(|name| scope.spawn(invite(name))).map(|thread| link_of(&thread.join().unwrap()))
    });
    let group = root.data("identity/group/name/shop-developers").await;
    assert_eq!(group["member_entity_ids"].as_array().unwrap().len(), names.len());
    assert_eq!(root.list("identity/entity/name").await.body["data"]["keys"], json!(names));

    let code = code_of(&links[1]);
    http.post("auth/userpass/login/ben", json!({ "password": code })).await.expect(400);
    assert_eq!(change(&http, "ann", code, "").await.0, 400);
    let nodes = [1, 2, 3].map(|id| cluster.http(id));
    let tries =
        futures::future::join_all(nodes.iter().map(|node| change(node, "ben", code, ""))).await;
    assert_eq!(tries.iter().filter(|(status, _)| *status == 200).count(), 1, "{tries:?}");
    assert_eq!(files_containing(cluster.dir(), code.as_bytes()), Vec::<std::path::PathBuf>::new());

    // A reset replaces the password and the earlier invitation. So does a password from an administrator.
    assert!(accept(&cluster, &links[0]).0);
    let reset = run(&cluster, "user invite ann", 0);
    assert!(reset.contains("no longer works") && log_in(&http, "ann").await.is_none());
    root.write("auth/userpass/users/ann/password", json!({ "password": "from an admin" })).await;
    assert!(!accept(&cluster, &link_of(&reset)).0);
    let short = link_of(&run(&cluster, "user invite cai --ttl 1s", 0));
    eventually("its end", async || {
        root.data("auth/userpass/users/cai").await["invitation_open"] == false
    })
    .await;
    assert!(!accept(&cluster, &short).0);
}

#[tokio::test]
async fn reset_and_leaving_end_the_access_that_they_took_away() {
    let cluster = Cluster::ready(1).await;
    let http = cluster.http(1);
    run(&cluster, SHOP, 0);
    let mia = member(&cluster, "mia", "shop-maintainers").await;
    let ben = member(&cluster, "ben", "shop-developers").await;
    cluster.root(1).put_secret("shop/prod", json!({ "k": "v" })).await;
    let reads =
        async |token: &str| http.with_token(token).get("secret/data/shop/prod").await.status;

    // Neither a namesake nor a bad name later in the list resets anybody.
    assert!(run(&cluster, "user invite Mia --group shop-developers", 1).contains("is taken"));
    run(&cluster, "user invite mia a/b", 1);
    assert!(log_in(&http, "mia").await.is_some());

    let approved = elevated(&cluster, &ben, &mia).await;
    let body = json!({ "meta": { "reason": "for later" } });
    let held = http.with_token(&ben).write("auth/token/create/shop-prod", body).await;
    run_as(
        &cluster,
        &mia,
        &format!("approve {}", held["wrap_info"]["accessor"].as_str().unwrap()),
        0,
    );
    assert_eq!(reads(&approved).await, 200);
    run(&cluster, "user leave ben shop-developers", 0);
    assert_eq!(reads(&approved).await, 403);
    let wrapped = json!({ "token": held["wrap_info"]["token"] });
    http.with_token(&ben).post("sys/wrapping/unwrap", wrapped).await.expect(400);
    http.with_token(&ben).get("auth/token/lookup-self").await.expect(200);

    let other_case = log_in(&http, "MIA").await.unwrap();
    assert!(run(&cluster, "user invite mia", 0).contains("Sessions revoked: 3."));
    assert_eq!([reads(&mia).await, reads(&other_case).await], [403, 403]);

    // Who may not revoke tokens is told so.
    let rules = r#"path "auth/userpass/users/+/password" { capabilities = ["update"] }
        path "identity/*" { capabilities = ["read", "update", "list"] }"#;
    let helpdesk = cluster.root(1).token_with_policy("helpdesk", rules).await;
    assert!(run_as(&cluster, &helpdesk, "user invite ben", 0).contains("NOT revoked"));
    let left = run_as(&cluster, &helpdesk, "user leave ben shop-developers", 1);
    assert!(left.contains("was not revoked"), "{left}");
}

#[tokio::test]
async fn inviter_gives_no_more_than_it_may() {
    let cluster = Cluster::ready(1).await;
    let (root, http) = (cluster.root(1), cluster.http(1));
    run(&cluster, SHOP, 0);
    run(&cluster, "user invite ben --group shop-developers", 0);
    root.mount("totp").await;
    let method = root
        .write("identity/mfa/method/totp", json!({ "issuer": "Acme", "method_name": "phone" }))
        .await;
    let rule = json!({ "mfa_method_ids": [method["data"]["method_id"]], "auth_method_types": ["userpass"] });
    root.write("identity/mfa/login-enforcement/all", rule).await;
    let keys = |printed: &str| {
        json_of(&accept(&cluster, &link_of(printed)).1)["data"]["totp_keys"].clone()
    };

    let rule = r#"path "auth/userpass/users/*" { capabilities = ["read", "update"] denied_parameters = { password = [] } }"#;
    run_as(&cluster, &root.token_with_policy("settings", rule).await, "user invite ben", 2);
    let rule = r#"path "auth/userpass/users/+/password" { capabilities = ["update"] }"#;
    let helpdesk = root.token_with_policy("helpdesk", rule).await;
    run_as(&cluster, &helpdesk, "user invite ben --group shop-maintainers", 2);
    assert_eq!(keys(&run_as(&cluster, &helpdesk, "user invite ben", 0)), json!([]));
    assert!(change(&http, "ben", PASSWORD, "").await.1.contains("no TOTP key"));

    let enrolled = keys(&run(&cluster, "user invite ben", 0));
    assert_eq!(keys(&run(&cluster, "user invite ben", 0)), json!([]));
    root.write("totp/keys/phone", json!({ "url": enrolled[0]["url"] })).await;
    assert!(change(&http, "ben", PASSWORD, "").await.1.contains("passcode"));
    let code = root.data("totp/code/phone").await;
    assert_eq!(change(&http, "ben", PASSWORD, code["code"].as_str().unwrap()).await.0, 200);
    // Wrong codes lock the entity out, although each attempt has the right password.
    let current = format!("{PASSWORD} again");
    for _ in 0..5 {
        assert!(change(&http, "ben", &current, "000000").await.1.contains("MFA code is wrong"));
    }
    assert!(!change(&http, "ben", &current, "000000").await.1.contains("MFA code"));
}

#[tokio::test]
async fn own_password_is_a_setting_and_counts_toward_lockout() {
    let cluster = Cluster::ready(1).await;
    let (root, http) = (cluster.root(1), cluster.http(1));
    root.enable_auth("userpass").await;
    root.write("auth/userpass/users/ann", json!({ "password": PASSWORD })).await;
    assert!(change(&http, "ann", PASSWORD, "").await.1.contains("allow_password_change"));
    root.write("auth/userpass/users/ann", json!({ "allow_password_change": true })).await;
    let mut command = cluster.cli(1);
    command.args(["user", "password", "ann"]).env_remove("HOLDFAST_TOKEN");
    let input = format!("{PASSWORD}\nanother password\n");
    assert!(holdfast_tests::run_with_input(&mut command, input.as_bytes()).status.success());
    let login = async || {
        http.post("auth/userpass/login/ann", json!({ "password": "another password" })).await
    };
    login().await.expect(200);
    for _ in 0..5 {
        assert_eq!(
            change(&http, "ann", PASSWORD, "").await,
            change(&http, "nobody", PASSWORD, "").await
        );
    }
    login().await.expect(403);
}

fn exposed(done: &Json) -> Vec<(&str, bool)> {
    let secrets = done["secrets"].as_array().expect("secrets").iter();
    secrets
        .map(|one| (one["path"].as_str().expect("a path"), one["last_read"].is_string()))
        .collect()
}

#[tokio::test]
async fn offboarding_ends_access_and_lists_what_was_read() {
    let cluster = Cluster::ready(3).await;
    let (root, http) = (cluster.root(1), cluster.http(3));
    root.enable_audit("audit.log").await;
    run(&cluster, SHOP, 0);
    let (ben, mia) = (
        member(&cluster, "ben", "shop-developers").await,
        member(&cluster, "mia", "shop-maintainers").await,
    );
    for secret in ["dev", "staging", "prod", "personal/ben"] {
        root.write(&format!("secret/data/shop/{secret}"), json!({ "data": { "k": "old" } })).await;
    }
    let incident = http.with_token(&elevated(&cluster, &ben, &mia).await);
    incident.get("secret/data/shop/prod").await.expect(200);
    incident.post("auth/token/revoke-self", json!({})).await.expect(204);
    http.with_token(&ben).get("secret/data/shop/dev").await.expect(200);

    // Without the right to disable the entity, it does not report success.
    let rule = r#"path "identity/entity/id/*" { capabilities = ["read"] }"#;
    run_as(
        &cluster,
        &root.token_with_policy("reader", &format!("{ALL}\n{rule}")).await,
        "user offboard ben",
        2,
    );
    let done = json_of(&run(&cluster, "user offboard ben --json", 0));
    let data = |secret| format!("secret/data/shop/{secret}");
    let [dev, prod, own, staging] = ["dev", "prod", "personal/ben", "staging"].map(data);
    assert_eq!(exposed(&done), [(&*dev, true), (&*prod, true), (&*own, false), (&*staging, false)]);
    assert_eq!((&done["reads_complete"], &done["tokens"]), (&json!(true), &json!(1)));
    http.with_token(&ben).get("auth/token/lookup-self").await.expect(403);
    assert!(log_in(&http, "ben").await.is_none());
    root.write(&prod, json!({ "data": { "k": "new" } })).await;
    assert_eq!(exposed(&json_of(&run(&cluster, "user offboard ben --json", 0))).len(), 3);

    // A new person of that name inherits nothing, and is the one whom the name then means.
    run(&cluster, "app create web --env dev", 0);
    let namesake = http.with_token(&member(&cluster, "ben", "web-developers").await);
    namesake.get(&dev).await.expect(403);
    run(&cluster, "user join ben shop-developers", 0);
    namesake.get(&dev).await.expect(200);
    namesake.get(&own).await.expect(403);
    // A plain deletion leaves the entity, whose rights a new user must not get.
    root.delete("auth/userpass/users/mia").await.expect(204);
    assert!(run(&cluster, "user invite mia", 1).contains("user offboard"));
}

#[tokio::test]
async fn offboarded_inviter_keeps_no_way_back_in_a_child_namespace() {
    let cluster = Cluster::ready(1).await;
    cluster.root(1).write("sys/namespaces/eu", json!({})).await;
    let root = cluster.root(1).with_header("x-vault-namespace", "eu");
    root.write_policy("admin", ALL).await;
    root.write("identity/group/name/admins", json!({ "policies": "admin" })).await;
    run(&cluster, &format!("{SHOP} --namespace eu"), 0);
    assert!(
        accept(
            &cluster,
            &link_of(&run(&cluster, "user invite ada --group admins --namespace eu", 0))
        )
        .0
    );
    let ada = log_in(&root, "ada").await.unwrap();
    let spare =
        link_of(&run_as(&cluster, &ada, "user invite spare --group admins --namespace eu", 0));
    assert!(run_as(&cluster, &ada, "user offboard ada --namespace eu", 1).contains("yourself"));
    let own = link_of(&run(&cluster, "user invite ada --namespace eu", 0));
    assert!(
        run(&cluster, "user offboard ada --namespace eu", 0).contains("audit log is incomplete")
    );
    assert!(!accept(&cluster, &spare).0 && !accept(&cluster, &own).0);
    assert!(accept(&cluster, &link_of(&run(&cluster, "user invite spare --namespace eu", 0))).0);
}

async fn restore(cluster: &mut Cluster, file: &str) {
    run(cluster, &format!("operator snapshot restore {file} --yes"), 0);
    cluster.wait_until_sealed_is(1, true).await;
    cluster.unseal(1).await;
    cluster.keys.root_token = log_in(&cluster.http(1), "ada").await.expect("the administrator");
}

/// Logs in with single sign-on, for which a token role with an entity alias stands.
async fn signs_on(cluster: &Cluster, name: &str) -> bool {
    let body = json!({ "entity_alias": name });
    cluster.root(1).post("auth/token/create/sso", body).await.status.is_success()
}

#[tokio::test]
async fn restore_ends_invitations_and_brings_nobody_back() {
    let mut cluster = Cluster::ready(1).await;
    let (root, http) = (cluster.root(1), cluster.http(1));
    root.write_policy("admin", ALL).await;
    root.write("identity/group/name/admins", json!({ "policies": "admin" })).await;
    root.write(
        "auth/token/roles/sso",
        json!({ "allowed_entity_aliases": "*", "allowed_policies": "default" }),
    )
    .await;
    run(&cluster, SHOP, 0);
    member(&cluster, "ada", "admins").await;
    member(&cluster, "ben", "shop-developers").await;
    let open = link_of(&run(&cluster, "user invite cai", 0));
    assert!(signs_on(&cluster, "early").await);
    run(&cluster, "operator snapshot save before.snap", 0);
    assert!(signs_on(&cluster, "late").await);
    for name in ["ben", "early", "late"] {
        run(&cluster, &format!("user offboard {name}"), 0);
    }

    restore(&mut cluster, "before.snap").await;
    assert!(log_in(&http, "ben").await.is_none() && !accept(&cluster, &open).0);
    assert!(!signs_on(&cluster, "early").await && !signs_on(&cluster, "late").await);
    assert!(signs_on(&cluster, "other").await);
    // A later snapshot has no marks, so it must have their effect.
    run(&cluster, "operator snapshot save after.snap", 0);
    let root = cluster.root(1);
    assert_eq!(root.list("auth/userpass/users").await.body["data"]["keys"], json!(["ada", "cai"]));
    let ben = root.data("identity/entity/name/ben").await;
    assert_eq!((&ben["disabled"], &ben["group_ids"]), (&json!(true), &json!([])));

    // People who come back, or have the same name, outlast the next restore.
    let offboard_again = |name| {
        let mut again = cluster.cli(1);
        again
            .args(["user", "offboard", name, "--json"])
            .env("HOLDFAST_TOKEN", &cluster.keys.root_token);
        let done = again.output().unwrap();
        // 4 once the restore's sweep has deleted the last token that shows the policies of a login.
        assert!(matches!(done.status.code(), Some(0 | 4)));
        json_of(&holdfast_tests::printed(&done))
    };
    offboard_again("ben");
    member(&cluster, "ben", "shop-developers").await;
    let early = offboard_again("early");
    root.write(
        &format!("identity/entity/id/{}", early["entity_id"].as_str().unwrap()),
        json!({ "disabled": false }),
    )
    .await;
    run(&cluster, "operator snapshot save again.snap", 0);
    restore(&mut cluster, "again.snap").await;
    assert!(log_in(&http, "ben").await.is_some() && signs_on(&cluster, "early").await);
}
