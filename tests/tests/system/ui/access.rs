//! The web UI's pages for policies, people, tokens, leases, namespaces and approvals, in a real browser.

use super::deploy::ADMIN;
use super::site::Site;
use holdfast_tests::{Browser, CHROMEDRIVER, Cluster, are_installed};
use serde_json::{Value, json};

/// A name with markup, and with what has a meaning in an address.
const NAME: &str = "<b>a & b?#%";
const NAME_IN_PATH: &str = "%3Cb%3Ea%20%26%20b%3F%23%25";
const READS: &str = "path \"secret/data/app/*\" {\n  capabilities = [\"read\"]\n}\n";

impl Site {
    /// An administrator without a root token is signed in.
    async fn for_administrator() -> Self {
        let site = Self::start().await;
        site.write("sys/auth/userpass", json!({ "type": "userpass" })).await;
        site.sign_in_as(&site.user("admin", ADMIN).await).await;
        site
    }

    async fn sign_in_as(&self, auth: &Value) {
        self.sign_in(auth["client_token"].as_str().expect("a token")).await;
    }

    /// Creates a user with a policy of the same name, and returns `auth` of a login.
    async fn user(&self, name: &str, policy: &str) -> Value {
        let path = format!("sys/policies/acl/{name}");
        self.write(&path, json!({ "policy": policy })).await;
        let user = json!({ "password": "long enough", "token_policies": [name] });
        self.write(&format!("auth/userpass/users/{name}"), user).await;
        self.login(name, "long enough").await.expect("a login")
    }

    async fn login(&self, name: &str, password: &str) -> Option<Value> {
        let (path, http) = (format!("auth/userpass/login/{name}"), self.cluster.http(1));
        let mut response = http.post(&path, json!({ "password": password })).await;
        response.status.is_success().then(|| response.body["auth"].take())
    }

    async fn expect(&self, selector: &str, text: &str) {
        self.browser.wait_for(selector, text).await;
        assert!(!self.browser.has("main b").await, "a name became markup");
    }

    async fn is_valid(&self, token: &str) -> bool {
        let http = self.cluster.http(1).with_token(token);
        let response = http.get("auth/token/lookup-self").await;
        response.status.is_success()
    }
}

fn row(name: &str) -> String {
    format!("[data-row='{name}']")
}

#[tokio::test]
async fn policies_and_people_are_managed_in_browser() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let site = Site::for_administrator().await;
    policy_is_linted_and_tested_before_it_is_saved(&site).await;
    user_gets_policies_through_nested_groups(&site).await;
    edit_shows_who_loses_access_and_keeps_other_changes(&site).await;
    entity_is_edited_and_keeps_foreign_aliases(&site).await;
    user_is_disabled_and_deleted(&site).await;
    reader_is_offered_no_changes(&site).await;
    assert_eq!(site.browser.complaints().await, Vec::<Value>::new());
}

async fn policy_is_linted_and_tested_before_it_is_saved(site: &Site) {
    let browser = &site.browser;
    site.open("admin/policies").await;
    browser.screenshot("policies").await;
    browser.follow("a[href$='/policies/new']").await;
    browser.screenshot("policy-new").await;
    let broken = READS.replace("read", "fly");
    let fields = [("name", NAME), ("policy", broken.as_str())];
    browser.submit("policy", &fields).await;
    site.expect("[data-field=policy] .problem", "line ").await;
    assert_eq!(browser.text("[name=policy]").await, broken);
    assert!(!browser.has("[value=save]").await);

    let misplaced = READS.replace("data/", "");
    let fields = [("policy", misplaced.as_str()), ("path", "secret/app/db")];
    browser.submit("policy", &fields).await;
    site.expect("[data-lint]", "KV version 2").await;
    site.expect(".status", "Denied").await;

    // The text that was reviewed is another one.
    browser.set("policy", &[("policy", READS)]).await;
    browser.follow("[value=save]").await;
    site.expect(".notice", "changed since the review").await;
    site.expect(".status", "Allowed: read secret/data/app/db").await;
    let path = format!("sys/policies/acl/{NAME_IN_PATH}");
    site.root.get(&path).await.expect(404);
    browser.follow("[value=save]").await;
    site.expect("h1", NAME).await;
    assert_eq!(site.data(&path).await["policy"], READS);
}

async fn user_gets_policies_through_nested_groups(site: &Site) {
    let browser = &site.browser;
    site.open("admin/people/groups").await;
    browser.screenshot("groups-empty").await;
    browser.submit("create", &[("name", NAME)]).await;
    browser.screenshot("group-empty").await;
    site.open("admin/people/groups").await;
    browser.submit("create", &[("name", NAME)]).await;
    site.expect("[data-field=name] .problem", "in use").await;
    let fields = [("name", "staff"), ("policies", NAME)];
    browser.submit("create", &fields).await;
    let fields = [("kind", "group"), ("member", NAME)];
    browser.submit("add", &fields).await;
    site.expect(&row(NAME), "group").await;
    browser.screenshot("group").await;

    site.open("admin/people").await;
    let fields = [("name", "admin"), ("password", "canary")];
    browser.submit("create", &fields).await;
    site.expect("[data-field=name] .problem", "in use").await;
    assert!(!browser.everything().await.contains("canary"));
    let fields = [("name", NAME), ("password", "first"), ("token_policies", "typo")];
    browser.submit("create", &fields).await;
    site.expect(&row("typo"), "does not exist").await;
    browser.submit("join", &[("group", NAME)]).await;
    let reason = format!("from the group staff, which contains {NAME}");
    site.expect(&row(NAME), &reason).await;
    browser.screenshot("user").await;
    browser.submit("password", &[("password", "second")]).await;
    browser.submit("edit", &[("token_policies", "")]).await;
    let auth = site.login(NAME_IN_PATH, "second").await.expect("a login");
    assert_eq!(auth["token_policies"], json!(["default"]));
    assert_eq!(auth["identity_policies"], json!([NAME]));
    for list in ["", "/entities", "/groups"] {
        site.open(&format!("admin/people{list}")).await;
        let name = format!("people{}", list.replace('/', "-"));
        browser.screenshot(&name).await;
    }
}

async fn edit_shows_who_loses_access_and_keeps_other_changes(site: &Site) {
    let browser = &site.browser;
    let path = format!("sys/policies/acl/{NAME_IN_PATH}");
    site.open("admin/policies").await;
    browser.follow(&format!("{} a", row(NAME))).await;
    let lists = READS.replace("read", "list");
    let fields = [("policy", lists.as_str()), ("path", "secret/app/db")];
    browser.submit("policy", &fields).await;
    let effect = "gains list and loses read on secret/data/app/*";
    site.expect(&row("staff"), effect).await;
    site.expect(&row(NAME), effect).await;
    browser.screenshot("policy-review").await;

    let theirs = json!({ "policy": format!("# Theirs.\n{READS}"), "ttl": "1h" });
    site.write(&path, theirs).await;
    let theirs = site.data(&path).await;
    browser.follow("[value=save]").await;
    site.expect("[data-fact=Text]", "# Theirs.").await;
    assert_eq!(site.data(&path).await, theirs);
    browser.follow("[value=save]").await;
    let saved = site.data(&path).await;
    assert_eq!(saved["policy"], lists);
    assert_eq!(saved["expiration"], theirs["expiration"]);

    browser.follow("a[href*='/policies/delete']").await;
    site.expect(&row("staff"), "loses list").await;
    browser.screenshot("policy-delete").await;
    browser.submit("delete", &[("confirm", "another")]).await;
    site.root.get(&path).await.expect(200);
    browser.submit("delete", &[("confirm", NAME)]).await;
    site.root.get(&path).await.expect(404);
}

async fn entity_is_edited_and_keeps_foreign_aliases(site: &Site) {
    let browser = &site.browser;
    site.open("admin/people/entities").await;
    browser.submit("create", &[("name", "robot")]).await;
    browser.screenshot("entity-empty").await;
    let theirs = json!({ "policies": ["theirs"] });
    site.write("identity/entity/name/robot", theirs).await;
    browser.submit("edit", &[("name", "<b>robot")]).await;
    let path = "identity/entity/name/%3Cb%3Erobot";
    assert_eq!(site.data(path).await["policies"], json!(["theirs"]));

    let mount = site.data("sys/internal/ui/mounts/auth/userpass").await;
    let accessor = mount["accessor"].as_str().expect("an accessor");
    let fields = [("mount_accessor", accessor), ("name", "admin")];
    browser.submit("alias", &fields).await;
    site.expect("[data-do=alias] .problem", "is an alias of").await;
    browser.submit("alias", &[("name", "r2")]).await;
    browser.submit("join", &[("group", "staff")]).await;
    browser.screenshot("entity").await;
    let entity = site.data(path).await;
    assert_eq!(entity["group_ids"].as_array().map(Vec::len), Some(1));
    let alias = entity["aliases"][0]["id"].as_str().expect("an alias");
    let form = format!("unalias-{alias}");
    browser.submit(&form, &[("confirm", "r2")]).await;
    browser.submit("leave", &[]).await;
    let entity = site.data(path).await;
    assert_eq!([&entity["aliases"], &entity["group_ids"]], [&json!([]); 2]);
    browser.submit("delete", &[("confirm", "<b>robot")]).await;
    site.root.get(path).await.expect(404);
}

async fn user_is_disabled_and_deleted(site: &Site) {
    let browser = &site.browser;
    site.open("admin/people").await;
    browser.follow(&format!("{} a", row(NAME))).await;
    browser.submit("disable", &[]).await;
    assert_eq!(site.login(NAME_IN_PATH, "second").await, None);
    browser.submit("enable", &[]).await;
    assert!(site.login(NAME_IN_PATH, "second").await.is_some());
    browser.submit("delete", &[("confirm", NAME)]).await;
    let path = format!("auth/userpass/users/{NAME_IN_PATH}");
    site.root.get(&path).await.expect(404);
}

async fn reader_is_offered_no_changes(site: &Site) {
    let browser = &site.browser;
    let policy = r#"path "sys/policies/acl/*" { capabilities = ["read"] }
        path "auth/userpass/users/*" { capabilities = ["read"] }"#;
    site.sign_in_as(&site.user("reader", policy).await).await;
    for page in ["policies", "people", "people/groups", "tokens", "leases", "namespaces"] {
        site.open(&format!("admin/{page}")).await;
        assert!(browser.has("[data-denied]").await, "{page}");
        let offers = browser.has("[data-do=create], a[href$='/new']").await;
        assert!(!offers, "{page}");
    }
    site.open("admin/policies/edit?name=admin").await;
    assert!(browser.has("[name=policy][readonly]").await);
    assert!(!browser.has("[data-submit], a[href*=delete]").await);
    site.open("admin/people/user?mount=userpass&name=admin").await;
    site.expect(".notice", "There can be more policies").await;
    assert!(!browser.has("main form").await);
    browser.screenshot("user-read-only").await;
}

#[tokio::test]
async fn tokens_namespaces_and_approvals_are_managed_in_browser() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let site = Site::for_administrator().await;
    token_is_created_renewed_and_revoked(&site).await;
    leases_are_revoked_singly_and_by_prefix(&site).await;
    namespace_is_entered_locked_and_deleted(&site).await;
    signing_out_in_another_namespace_revokes_the_token(&site).await;
    request_is_carried_out_after_its_approval(&site).await;
    assert_eq!(site.browser.complaints().await, Vec::<Value>::new());
}

async fn token_is_created_renewed_and_revoked(site: &Site) {
    let browser = &site.browser;
    site.open("admin/tokens/new").await;
    browser.screenshot("token-new").await;
    browser.submit("create", &[("display_name", "ci")]).await;
    site.expect("[data-field=policies] .problem", "required").await;
    let fields = [("policies", NAME), ("ttl", "1h"), ("no_parent", "true")];
    browser.submit("create", &fields).await;
    browser.screenshot("token-created").await;
    let token = browser.text("[data-fact=Token] code").await;
    let lookup = json!({ "token": token });
    let found = site.write("auth/token/lookup", lookup.clone()).await;
    assert_eq!(found["data"]["policies"], json!([NAME, "default"]));
    assert_eq!(found["data"]["orphan"], true);

    site.open("admin/tokens").await;
    site.expect(&row("token-ci"), NAME).await;
    assert!(!browser.everything().await.contains("hfs."));
    browser.screenshot("tokens").await;
    browser.submit("find", &[("token", token.as_str())]).await;
    assert!(!browser.everything().await.contains(&token));
    browser.submit("renew", &[("increment", "soon")]).await;
    site.expect("[data-field=increment] .problem", "duration").await;
    browser.submit("renew", &[("increment", "5h")]).await;
    browser.screenshot("token").await;
    let found = site.write("auth/token/lookup", lookup).await;
    assert!(found["data"]["ttl"].as_u64() > Some(4 * 3600));
    browser.submit("revoke", &[("confirm", "token-ci")]).await;
    assert!(!site.is_valid(&token).await);
}

async fn leases_are_revoked_singly_and_by_prefix(site: &Site) {
    let browser = &site.browser;
    let first = site.user("ann", READS).await;
    let second = site.login("ann", "long enough").await.expect("a login");
    let tokens = [&first, &second].map(|auth| auth["client_token"].as_str().expect("a token"));
    site.open("admin/leases").await;
    browser.screenshot("leases").await;
    for folder in ["auth/", "userpass/", "login/", "ann/"] {
        browser.follow(&format!("{} a", row(folder))).await;
    }
    browser.screenshot("leases-prefix").await;
    browser.follow("[data-row] a").await;
    browser.screenshot("lease").await;
    let name = browser.text("h1").await;
    browser.submit("revoke", &[("confirm", &name[..8])]).await;
    assert_ne!(site.is_valid(tokens[0]).await, site.is_valid(tokens[1]).await);
    let fields = [("confirm", "auth/userpass/login/ann")];
    browser.submit("revoke", &fields).await;
    site.expect(".notice", "Leases revoked").await;
    assert!(!site.is_valid(tokens[0]).await && !site.is_valid(tokens[1]).await);
    site.open("admin/leases?prefix=secret").await;
    assert!(browser.has("[data-empty]").await);
    browser.screenshot("leases-empty").await;
}

async fn namespace_is_entered_locked_and_deleted(site: &Site) {
    let browser = &site.browser;
    let (name, path) = ("<b>team", "sys/namespaces/%3Cb%3Eteam");
    site.open("admin/namespaces").await;
    browser.screenshot("namespaces-empty").await;
    browser.submit("create", &[("name", name)]).await;
    browser.screenshot("namespaces").await;
    browser.submit("switch", &[("namespace", "none")]).await;
    site.expect("[data-field=namespace] .problem", "does not exist").await;
    browser.submit("enter", &[]).await;
    site.expect(".who", name).await;
    site.open("admin/policies/new").await;
    let fields = [("name", "inner"), ("policy", READS)];
    browser.submit("policy", &fields).await;
    browser.follow("[value=save]").await;
    site.data("%3Cb%3Eteam/sys/policies/acl/inner").await;
    site.root.get("sys/policies/acl/inner").await.expect(404);
    site.open("admin/namespaces").await;
    browser.submit("enter", &[]).await;
    site.expect(".who", "root namespace").await;

    let page = "admin/namespaces?name=%3Cb%3Eteam";
    site.open(page).await;
    browser.screenshot("namespace").await;
    browser.submit("lock", &[("confirm", name)]).await;
    let key = browser.text("[data-fact='Unlock key'] code").await;
    assert_eq!(site.data(path).await["locked"], true);
    site.open(page).await;
    browser.submit("unlock", &[("unlock_key", key.as_str())]).await;
    assert_eq!(site.data(path).await["locked"], false);
    browser.submit("delete", &[("confirm", name)]).await;
    site.root.get(path).await.expect(404);
}

/// The policy `default` allows a token to revoke itself only in its own namespace.
async fn signing_out_in_another_namespace_revokes_the_token(site: &Site) {
    let browser = &site.browser;
    site.write("sys/namespaces/team", json!({})).await;
    site.user("guest", r#"path "team/secret/*" { policy = "read" }"#).await;
    browser.follow("[action='/ui/sign-out'] button").await;
    site.open("sign-in?method=userpass").await;
    browser.fill("[name=username]", "guest").await;
    browser.fill("[name=password]", "long enough").await;
    browser.follow("button.primary").await;
    site.open("admin/namespaces").await;
    browser.submit("enter", &[]).await;
    site.expect(".who", "team").await;
    let logins = "sys/leases/lookup/auth/userpass/login/guest/";
    let count =
        || async { site.root.list(logins).await.body["data"]["keys"].as_array().map(Vec::len) };
    assert_eq!(count().await, Some(2));
    browser.follow("[action='/ui/sign-out'] button").await;
    assert_eq!(count().await, Some(1));
}

async fn request_is_carried_out_after_its_approval(site: &Site) {
    let browser = &site.browser;
    let policy = r#"path "auth/token/create" {
        capabilities = ["update"]
        control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 1 } } }
    }"#;
    let (requester, lead) = (site.user("bob", policy).await, site.user("lead", READS).await);
    let group = json!({ "name": "leads", "member_entity_ids": [lead["entity_id"]] });
    site.write("identity/group", group).await;
    let request = [("policies", "bob"), ("display_name", NAME)];
    site.sign_in_as(&requester).await;
    site.open("admin/tokens/new").await;
    browser.submit("create", &request).await;
    browser.screenshot("approval-needed").await;
    browser.submit("result", &[]).await;
    site.expect(".notice", "needs further authorization").await;
    browser.follow("[data-fact=Status] a").await;
    assert!(!browser.has("[data-do=approve]").await);

    site.sign_in_as(&lead).await;
    site.open("admin/approvals").await;
    browser.screenshot("approvals").await;
    let waiting = row("bob: update auth/token/create");
    site.expect(&waiting, NAME).await;
    browser.follow(&format!("{waiting} a")).await;
    browser.screenshot("approval").await;
    browser.submit("approve", &[]).await;
    assert!(browser.has("[data-empty]").await);
    browser.screenshot("approvals-empty").await;

    site.sign_in_as(&requester).await;
    site.open("admin/tokens/new").await;
    browser.submit("create", &request).await;
    browser.submit("result", &[]).await;
    browser.screenshot("approval-result").await;
    let token = browser.text("[data-fact=client_token] code").await;
    assert!(site.is_valid(&token).await);
}

#[tokio::test]
async fn current_version_is_shown_if_a_policy_denies_the_version_parameter() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    root.put_secret("a", json!({ "password": "canary" })).await;
    let rule = r#"path "secret/data/a" { policy = "read" denied_parameters = { version = [] } }"#;
    let token = &root.token_with_policy("p", rule).await;
    let browser = Browser::start().await;
    browser.open(&format!("{}/ui/secrets/secret/a", cluster.nodes[0].api)).await;
    browser.fill("[name=token]", token).await;
    browser.click("button.primary").await;
    browser.click("[data-show]").await;
    browser.wait_for("[data-key=password] dd", "canary").await;
}
