//! The web UI's generated pages, and its pages for mounts, in a real browser.

use holdfast_tests::{Browser, CHROMEDRIVER, Cluster, Http, are_installed};
use serde_json::{Value, json};

const MARKUP: &str = "<b>a&\"?#%";
const MARKUP_ENCODED: &str = "%3Cb%3Ea%26%22%3F%23%25";

/// One node, and a browser that is signed in as root.
struct Desk {
    cluster: Cluster,
    root: Http,
    browser: Browser,
}

impl Desk {
    async fn start() -> Self {
        let cluster = Cluster::ready(1).await;
        let browser = Browser::start().await;
        let api = &cluster.nodes[0].api;
        browser.sign_in(api, &cluster.keys.root_token, "").await;
        Self { root: cluster.root(1), cluster, browser }
    }

    async fn open(&self, page: &str) {
        let api = &self.cluster.nodes[0].api;
        self.browser.open(&format!("{api}/ui/{page}")).await;
    }

    async fn read(&self, path: &str) -> Value {
        self.root.get(path).await.expect(200).body["data"].clone()
    }

    async fn write(&self, path: &str, body: Value) -> Value {
        let answer = self.root.post(path, body).await;
        assert!(answer.status.is_success(), "{path}: {}", answer.body);
        answer.body
    }

    async fn sign_in_with(&self, policy: &str) {
        self.write("sys/policies/acl/few", json!({ "policy": policy })).await;
        let made = self.write("auth/token/create", json!({ "policies": ["few"] })).await;
        let token = made["auth"]["client_token"].as_str().expect("a token");
        let api = &self.cluster.nodes[0].api;
        self.browser.sign_in(api, token, "").await;
    }
}

/// Loads each page that links lead to from the mounts' pages, and gives each parameter the value `x`. Returns the addresses
/// that work, and those that fail.
const WALK: &str = "return (async () => {
    const todo = [...arguments[0]], seen = new Set(todo), good = [], bad = [];
    const add = (url) => { if (!seen.has(url) && !url.includes('/x/x/x')) { seen.add(url); todo.push(url); } };
    while (todo.length) {
        const url = todo.pop(), response = await fetch(url);
        const page = new DOMParser().parseFromString(await response.text(), 'text/html');
        const isUnknownId = response.status === 404 && /\\/(id|keyid|totp|open|issuer|key|data)\\/x$/.test(url);
        const isUnknownRole = response.status === 400 && url.endsWith('/x/secret-id/');
        const isUnknownIssuer = response.status === 500 && page.body.textContent.includes('unable to find PKI');
        if (isUnknownId || isUnknownRole || isUnknownIssuer) continue;
        const works = response.ok && page.querySelector('main h1') && page.querySelector('main .card');
        if (works) good.push(url); else bad.push(`${url}: ${response.status} ${page.querySelector('main')?.textContent}`);
        for (const link of page.querySelectorAll('main a[href^=\"/ui/api/\"]')) add(link.getAttribute('href'));
        const route = new URL(url, location).searchParams.get('route');
        if (route) add(url.split('?')[0] + route.replace(/{.*?}/g, 'x'));
    }
    return [good, bad];
})()";

#[tokio::test]
async fn every_kind_of_mount_has_pages_and_loading_them_changes_nothing() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let desk = Desk::start().await;
    let types = desk.read("sys/internal/ui/types").await;
    let mut mounts = ["sys", "identity", "auth/token"].map(str::to_owned).to_vec();
    for (class, table, prefix) in [("secret", "mounts", ""), ("auth", "auth", "auth/")] {
        let kinds = types[class].as_object().expect("types").keys();
        for kind in kinds.filter(|kind| *kind != "kv-v1") {
            desk.write(&format!("sys/{table}/{kind}"), json!({ "type": kind })).await;
            mounts.push(format!("{prefix}{kind}"));
        }
    }
    assert!(mounts.len() > 20, "{mounts:?}");
    desk.write("pki/root/generate/internal", json!({ "common_name": "root", "key_type": "ec" }))
        .await;
    let crl = desk.read("pki/cert/crl").await;
    let (mut walked, mut broken) = (Vec::new(), Vec::new());
    for mount in &mounts {
        desk.open(&format!("api/{mount}/")).await;
        desk.browser.screenshot(&format!("routes-{}", mount.replace('/', "-"))).await;
        let found = desk.browser.run(WALK, json!([[format!("/ui/api/{mount}/")]])).await;
        broken.extend(found[1].as_array().expect("addresses").clone());
        let good = found[0].as_array().expect("addresses");
        assert!(good.len() > 2, "{mount}: {good:?}");
        walked.extend(good.clone());
    }
    assert!(broken.is_empty(), "{broken:#?}");
    for page in [
        "pki/crl/rotate",
        "database/roles/?new",
        "auth/approle/role/x/secret-id",
        "sys/quotas/config",
    ] {
        assert!(walked.contains(&json!(format!("/ui/api/{page}"))), "{page}");
    }
    assert_eq!(desk.read("pki/cert/crl").await, crl);
    desk.open("api/pki/crl/rotate").await;
    desk.browser.submit("generate", &[]).await;
    assert_ne!(desk.read("pki/cert/crl").await, crl);
}

#[tokio::test]
async fn mounts_and_their_objects_are_managed_in_browser() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let desk = Desk::start().await;
    mount_is_enabled_tuned_moved_and_disabled(&desk).await;
    role_is_created_edited_and_deleted(&desk).await;
    edit_keeps_secrets(&desk).await;
    action_shows_its_response(&desk).await;
    stale_forms_show_conflicts(&desk).await;
    secret_is_edited_as_rows_and_as_json(&desk).await;
    share_goes_only_to_the_ceremony_that_was_shown(&desk).await;
    edit_sends_only_changes(&desk).await;
    user_sees_only_what_is_allowed(&desk).await;
    assert_eq!(desk.browser.complaints().await, Vec::<Value>::new());
}

async fn mount_is_enabled_tuned_moved_and_disabled(desk: &Desk) {
    let browser = &desk.browser;
    for page in ["", "engines", "auth", "auth?new"] {
        desk.open(&format!("admin/{page}")).await;
        browser.screenshot(&format!("admin-{}", page.replace('?', "-"))).await;
    }
    browser.follow("[data-row=userpass] a").await;
    browser.submit("enable", &[("path", MARKUP), ("max_lease_ttl", "soon")]).await;
    browser.wait_for("[data-field=max_lease_ttl] .problem", "duration").await;
    browser.screenshot("mount-enable").await;
    browser.submit("enable", &[("max_lease_ttl", "2h")]).await;
    assert_eq!(browser.text("h1").await, MARKUP);
    browser.submit("tune", &[("description", MARKUP), ("user_lockout_threshold", "3")]).await;
    browser.screenshot("mount").await;
    let mount = desk.read(&format!("sys/auth/{MARKUP_ENCODED}")).await;
    let config = &mount["config"];
    assert_eq!(mount["description"], MARKUP);
    assert_eq!(config["user_lockout_config"]["user_lockout_threshold"], 3);
    assert_eq!(config["max_lease_ttl"], 7200);
    assert_eq!(config["default_lease_ttl"], 0);

    browser.submit("move", &[("to", "staff"), ("confirm", MARKUP)]).await;
    browser.submit("disable", &[("confirm", "other")]).await;
    browser.wait_for("[data-do=disable] .problem", "nothing was changed").await;
    assert!(desk.read("sys/auth").await["staff/"].is_object());
    browser.submit("disable", &[("confirm", "staff")]).await;
    assert!(desk.read("sys/auth").await["staff/"].is_null());
    deletion_is_undone(desk, &mount).await;
}

async fn deletion_is_undone(desk: &Desk, mount: &Value) {
    let browser = &desk.browser;
    browser.screenshot("mounts-deleted").await;
    browser.follow("a[href*='deleted=']").await;
    browser.submit("undelete", &[("to", "token")]).await;
    browser.wait_for("[data-do=undelete]", "already in use").await;
    browser.screenshot("mount-deleted").await;
    browser.submit("undelete", &[("to", "staff")]).await;
    browser.wait_for(".notice", "Undeleted").await;
    assert_eq!(desk.read("sys/auth/staff").await, *mount);
    browser.submit("disable", &[("confirm", "staff")]).await;
    browser.follow("a[href*='deleted=']").await;
    browser.submit("purge", &[("confirm", "staff")]).await;
    assert_eq!(desk.read("sys/deleted-auth").await["mounts"], json!([]));
}

/// A write to a role of the PKI engine resets the fields that it leaves out.
async fn role_is_created_edited_and_deleted(desk: &Desk) {
    let browser = &desk.browser;
    desk.write(&format!("sys/mounts/{MARKUP_ENCODED}"), json!({ "type": "pki" })).await;
    let (list, role) =
        (format!("api/{MARKUP_ENCODED}/roles/"), format!("{MARKUP_ENCODED}/roles/web"));
    desk.open(&list).await;
    assert!(browser.has("[data-empty]").await);
    browser.screenshot("list-empty").await;
    browser.follow(".actions .primary").await;
    let fields = [
        ("name", "web"),
        ("allowed_domains", "a.example\nb.example"),
        ("server_flag", "false"),
        ("organization", MARKUP),
    ];
    browser.set("create", &fields).await;
    browser.follow("[name=also]").await;
    browser.wait_for(".command", "server_flag=false").await;
    browser.screenshot("object-new").await;
    desk.root.get(&role).await.expect(404);
    browser.submit("create", &[]).await;
    let mut expected = desk.read(&role).await;
    assert_eq!(expected["allowed_domains"], json!(["a.example", "b.example"]));
    assert_eq!(expected["organization"], json!([MARKUP]));

    desk.open(&format!("{list}?new")).await;
    browser.submit("create", &[("name", "web")]).await;
    browser.wait_for("[data-field=name] .problem", "exists already").await;

    desk.open(&format!("api/{role}?edit")).await;
    browser.screenshot("object-edit").await;
    expected["allow_subdomains"] = json!(true);
    desk.write(&role, expected.clone()).await;
    browser.submit("edit", &[("ttl", "1h")]).await;
    expected["ttl"] = json!(3600);
    assert_eq!(desk.read(&role).await, expected);

    desk.open(&list).await;
    browser.screenshot("list").await;
    browser.follow("[data-row=web] a").await;
    browser.screenshot("object").await;
    browser.submit("delete", &[("confirm", "web")]).await;
    desk.root.get(&role).await.expect(404);
}

async fn edit_keeps_secrets(desk: &Desk) {
    let browser = &desk.browser;
    desk.write("sys/auth/userpass", json!({ "type": "userpass" })).await;
    desk.open("api/auth/userpass/users/?new").await;
    let fields = [("username", "anna"), ("password", "canary-1"), ("token_ttl", "soon")];
    browser.submit("create", &fields).await;
    assert!(!browser.everything().await.contains("canary"));
    browser.submit("create", &[("password", "canary-1"), ("token_ttl", "1h")]).await;
    desk.open("api/auth/userpass/users/anna?edit").await;
    browser.submit("edit", &[("token_policies", "web")]).await;
    let login = desk.write("auth/userpass/login/anna", json!({ "password": "canary-1" })).await;
    assert_eq!(login["auth"]["policies"], json!(["default", "web"]));

    // This route removes the token unless each write has it.
    desk.write("sys/auth/kubernetes", json!({ "type": "kubernetes" })).await;
    let config = json!({ "kubernetes_host": "https://127.0.0.1:1", "token_reviewer_jwt": "a.b.c", "disable_local_ca_jwt": true });
    desk.write("auth/kubernetes/config", config).await;
    desk.open("api/auth/kubernetes/config?edit").await;
    browser.submit("edit", &[("issuer", "other")]).await;
    browser.wait_for("[data-field=token_reviewer_jwt] .problem", "enter it again").await;
    assert_eq!(desk.read("auth/kubernetes/config").await["token_reviewer_jwt_set"], true);

    desk.write("identity/oidc/client/app", json!({})).await;
    let client = desk.read("identity/oidc/client/app").await;
    let secret = client["client_secret"].as_str().expect("a secret");
    desk.open("api/identity/oidc/client/app").await;
    assert!(!browser.everything().await.contains(secret));
    browser.submit("reveal", &[]).await;
    assert_eq!(browser.text("[data-fact=client_secret] code").await, secret);
}

async fn action_shows_its_response(desk: &Desk) {
    let browser = &desk.browser;
    desk.write("sys/auth/approle", json!({ "type": "approle" })).await;
    desk.write("auth/approle/role/web", json!({})).await;
    desk.open("api/auth/approle/role/web").await;
    browser.follow("[data-row=secret-id] a").await;
    browser.submit("write", &[("num_uses", "2")]).await;
    browser.screenshot("action").await;
    let id = browser.text("[data-fact=secret_id] [data-masked] code").await;
    let found =
        desk.write("auth/approle/role/web/secret-id/lookup", json!({ "secret_id": id })).await;
    assert_eq!(found["data"]["secret_id_num_uses"], 2);
}

async fn stale_forms_show_conflicts(desk: &Desk) {
    let group = desk.write("identity/group/name/g", json!({})).await;
    let group = format!("group?id={}", group["data"]["id"].as_str().expect("an ID"));
    for (page, path, field) in [
        (group.as_str(), "identity/group/name/g", "policies"),
        ("user?mount=userpass&name=anna", "auth/userpass/users/anna", "token_policies"),
    ] {
        desk.write(path, json!({ field: ["admin", "dev"] })).await;
        desk.open(&format!("admin/people/{page}")).await;
        desk.write(path, json!({ field: ["dev"] })).await;
        desk.browser.submit("edit", &[(field, "admin\ndev\nlogs")]).await;
        desk.browser.submit("edit", &[]).await;
        desk.browser.wait_for(".problem", "meanwhile").await;
        assert_eq!(desk.read(path).await[field], json!(["dev"]));
    }
}

async fn secret_is_edited_as_rows_and_as_json(desk: &Desk) {
    let browser = &desk.browser;
    desk.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    let mut secret = json!({ "": "a\r\nb", "a\n": "\n\0\r", "gone": "", "port ": 12 });
    desk.write("kv/a", secret.clone()).await;
    desk.open("secrets/kv/a?edit").await;
    browser.follow("[value=reveal]").await;
    browser.screenshot("secret-rows").await;
    browser.fill("[name=value]", "a\nc").await;
    browser.click("[value=gone] ~ [data-remove]").await;
    browser.follow("[value=json]").await;
    browser.screenshot("secret-json").await;
    browser.follow("button.primary").await;
    secret[""] = json!("a\r\nc");
    secret.as_object_mut().expect("keys").remove("gone");
    assert_eq!(desk.read("kv/a").await, secret);
}

async fn share_goes_only_to_the_ceremony_that_was_shown(desk: &Desk) {
    let (browser, path) = (&desk.browser, "sys/rekey/init");
    let plan = json!({ "secret_shares": 1, "secret_threshold": 1 });
    desk.write(path, plan.clone()).await;
    desk.open("key-holders").await;
    browser.wait_for(".ceremony dl", "plaintext").await;
    browser.screenshot("ceremony").await;
    assert_eq!(browser.complaints().await, Vec::<Value>::new());
    for button in ["rekey", "cancel"] {
        browser.fill(".ceremony [name=key]", &desk.cluster.keys.shares[0]).await;
        desk.root.send("DELETE", path, None).await.expect(204);
        let other = desk.write(path, plan.clone()).await;
        browser.follow(&format!("button[value={button}]")).await;
        assert_eq!(desk.root.get(path).await.body, other);
        assert_eq!(browser.complaints().await.len(), 1, "the status 400");
    }
}

async fn edit_sends_only_changes(desk: &Desk) {
    for (path, field, value) in
        [("sys/policy/p", "policy", "# a"), ("sys/config/ui/headers/x-a", "values", "a")]
    {
        desk.write(path, json!({ field: value })).await;
        desk.open(&format!("api/{path}?edit")).await;
        assert_eq!(desk.browser.text(&format!("[name={field}]")).await, value);
        desk.browser.submit("edit", &[(field, "# b")]).await;
        assert!(desk.read(path).await.to_string().contains("# b"));
    }
    let path = "auth/approle/role/web";
    let rule = json!({ "capabilities": ["read", "update"], "denied_parameters": { "token_policies": [] } });
    desk.sign_in_with(&json!({ "path": { path: rule } }).to_string()).await;
    desk.open(&format!("api/{path}?edit")).await;
    assert!(desk.browser.has("select[name=token_type]").await);
    desk.browser.submit("edit", &[("token_type", "batch")]).await;
    assert_eq!(desk.read(path).await["token_type"], "batch");
}

async fn user_sees_only_what_is_allowed(desk: &Desk) {
    let browser = &desk.browser;
    desk.sign_in_with("path \"auth/approle/role/web\" { capabilities = [\"read\"] }").await;
    desk.open("admin/").await;
    assert!(!browser.has("main [href='/ui/admin/policies']").await);
    browser.screenshot("admin-few-rights").await;
    desk.open("api/auth/approle/role/").await;
    assert!(browser.has("[data-denied]").await && !browser.has("[href$='?new']").await);
    browser.screenshot("list-denied").await;
    browser.follow(".actions a").await;
    browser.submit("open", &[("role_name", "web")]).await;
    assert!(browser.has("[data-fact=bind_secret_id]").await);
    assert!(!browser.has("[href$='?edit'], [data-do=delete], [data-row]").await);
}
