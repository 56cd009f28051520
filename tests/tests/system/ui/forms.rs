//! The web UI's generated pages, and its pages for mounts, in a real browser.

use super::site::Site;
use holdfast_tests::{CHROMEDRIVER, are_installed};
use serde_json::{Value, json};

const MARKUP: &str = "<b>a&\"?#%";
const MARKUP_ENCODED: &str = "%3Cb%3Ea%26%22%3F%23%25";

async fn signed_in_as_root() -> Site {
    let site = Site::start().await;
    site.sign_in(&site.cluster.keys.root_token).await;
    site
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
    let site = signed_in_as_root().await;
    let types = site.data("sys/internal/ui/types").await;
    let mut mounts = ["sys", "identity", "auth/token"].map(str::to_owned).to_vec();
    for (class, table, prefix) in [("secret", "mounts", ""), ("auth", "auth", "auth/")] {
        let kinds = types[class].as_object().expect("types").keys();
        for kind in kinds.filter(|kind| *kind != "kv-v1") {
            site.write(&format!("sys/{table}/{kind}"), json!({ "type": kind })).await;
            mounts.push(format!("{prefix}{kind}"));
        }
    }
    assert!(mounts.len() > 20, "{mounts:?}");
    site.write("pki/root/generate/internal", json!({ "common_name": "root", "key_type": "ec" }))
        .await;
    let crl = site.data("pki/cert/crl").await;
    let (mut walked, mut broken) = (Vec::new(), Vec::new());
    for mount in &mounts {
        site.open(&format!("api/{mount}/")).await;
        site.browser.screenshot(&format!("routes-{}", mount.replace('/', "-"))).await;
        let found = site.browser.run(WALK, json!([[format!("/ui/api/{mount}/")]])).await;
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
    assert_eq!(site.data("pki/cert/crl").await, crl);
    site.open("api/pki/crl/rotate").await;
    site.browser.submit("generate", &[]).await;
    assert_ne!(site.data("pki/cert/crl").await, crl);
}

#[tokio::test]
async fn mounts_and_their_objects_are_managed_in_browser() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let site = signed_in_as_root().await;
    mount_is_enabled_tuned_moved_and_disabled(&site).await;
    role_is_created_edited_and_deleted(&site).await;
    edit_keeps_secrets(&site).await;
    action_shows_its_response(&site).await;
    stale_forms_show_conflicts(&site).await;
    secret_is_edited_as_rows_and_as_json(&site).await;
    share_goes_only_to_the_ceremony_that_was_shown(&site).await;
    edit_sends_only_changes(&site).await;
    user_sees_only_what_is_allowed(&site).await;
    assert_eq!(site.browser.complaints().await, Vec::<Value>::new());
}

async fn mount_is_enabled_tuned_moved_and_disabled(site: &Site) {
    let browser = &site.browser;
    for page in ["", "engines", "auth", "auth?new"] {
        site.open(&format!("admin/{page}")).await;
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
    let mount = site.data(&format!("sys/auth/{MARKUP_ENCODED}")).await;
    let config = &mount["config"];
    assert_eq!(mount["description"], MARKUP);
    assert_eq!(config["user_lockout_config"]["user_lockout_threshold"], 3);
    assert_eq!(config["max_lease_ttl"], 7200);
    assert_eq!(config["default_lease_ttl"], 0);

    browser.submit("move", &[("to", "staff"), ("confirm", MARKUP)]).await;
    browser.submit("disable", &[("confirm", "other")]).await;
    browser.wait_for("[data-do=disable] .problem", "nothing was changed").await;
    assert!(site.data("sys/auth").await["staff/"].is_object());
    browser.submit("disable", &[("confirm", "staff")]).await;
    assert!(site.data("sys/auth").await["staff/"].is_null());
    deletion_is_undone(site, &mount).await;
}

async fn deletion_is_undone(site: &Site, mount: &Value) {
    let browser = &site.browser;
    browser.screenshot("mounts-deleted").await;
    browser.follow("a[href*='deleted=']").await;
    browser.submit("undelete", &[("to", "token")]).await;
    browser.wait_for("[data-do=undelete]", "already in use").await;
    browser.screenshot("mount-deleted").await;
    browser.submit("undelete", &[("to", "staff")]).await;
    browser.wait_for(".notice", "Undeleted").await;
    assert_eq!(site.data("sys/auth/staff").await, *mount);
    browser.submit("disable", &[("confirm", "staff")]).await;
    browser.follow("a[href*='deleted=']").await;
    browser.submit("purge", &[("confirm", "staff")]).await;
    assert_eq!(site.data("sys/deleted-auth").await["mounts"], json!([]));
}

/// A write to a role of the PKI engine resets the fields that it leaves out.
async fn role_is_created_edited_and_deleted(site: &Site) {
    let browser = &site.browser;
    site.write(&format!("sys/mounts/{MARKUP_ENCODED}"), json!({ "type": "pki" })).await;
    let (list, role) =
        (format!("api/{MARKUP_ENCODED}/roles/"), format!("{MARKUP_ENCODED}/roles/web"));
    site.open(&list).await;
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
    site.root.get(&role).await.expect(404);
    browser.submit("create", &[]).await;
    let mut expected = site.data(&role).await;
    assert_eq!(expected["allowed_domains"], json!(["a.example", "b.example"]));
    assert_eq!(expected["organization"], json!([MARKUP]));

    site.open(&format!("{list}?new")).await;
    browser.submit("create", &[("name", "web")]).await;
    browser.wait_for("[data-field=name] .problem", "exists already").await;

    site.open(&format!("api/{role}?edit")).await;
    browser.screenshot("object-edit").await;
    expected["allow_subdomains"] = json!(true);
    site.write(&role, expected.clone()).await;
    browser.submit("edit", &[("ttl", "1h")]).await;
    expected["ttl"] = json!(3600);
    assert_eq!(site.data(&role).await, expected);

    site.open(&list).await;
    browser.screenshot("list").await;
    browser.follow("[data-row=web] a").await;
    browser.screenshot("object").await;
    browser.submit("delete", &[("confirm", "web")]).await;
    site.root.get(&role).await.expect(404);
}

async fn edit_keeps_secrets(site: &Site) {
    let browser = &site.browser;
    site.write("sys/auth/userpass", json!({ "type": "userpass" })).await;
    site.open("api/auth/userpass/users/?new").await;
    let fields = [("username", "anna"), ("password", "canary-1"), ("token_ttl", "soon")];
    browser.submit("create", &fields).await;
    assert!(!browser.everything().await.contains("canary"));
    browser.submit("create", &[("password", "canary-1"), ("token_ttl", "1h")]).await;
    site.open("api/auth/userpass/users/anna?edit").await;
    browser.submit("edit", &[("token_policies", "web")]).await;
    let login = site.write("auth/userpass/login/anna", json!({ "password": "canary-1" })).await;
    assert_eq!(login["auth"]["policies"], json!(["default", "web"]));

    // This route removes the token unless each write has it.
    site.write("sys/auth/kubernetes", json!({ "type": "kubernetes" })).await;
    let config = json!({ "kubernetes_host": "https://127.0.0.1:1", "token_reviewer_jwt": "a.b.c", "disable_local_ca_jwt": true });
    site.write("auth/kubernetes/config", config).await;
    site.open("api/auth/kubernetes/config?edit").await;
    browser.submit("edit", &[("issuer", "other")]).await;
    browser.wait_for("[data-field=token_reviewer_jwt] .problem", "enter it again").await;
    assert_eq!(site.data("auth/kubernetes/config").await["token_reviewer_jwt_set"], true);

    site.write("identity/oidc/client/app", json!({})).await;
    let client = site.data("identity/oidc/client/app").await;
    let secret = client["client_secret"].as_str().expect("a secret");
    site.open("api/identity/oidc/client/app").await;
    assert!(!browser.everything().await.contains(secret));
    browser.submit("reveal", &[]).await;
    assert_eq!(browser.text("[data-fact=client_secret] code").await, secret);
}

async fn action_shows_its_response(site: &Site) {
    let browser = &site.browser;
    site.write("sys/auth/approle", json!({ "type": "approle" })).await;
    site.write("auth/approle/role/web", json!({})).await;
    site.open("api/auth/approle/role/web").await;
    browser.follow("[data-row=secret-id] a").await;
    browser.submit("write", &[("num_uses", "2")]).await;
    browser.screenshot("action").await;
    let id = browser.text("[data-fact=secret_id] [data-masked] code").await;
    let found =
        site.write("auth/approle/role/web/secret-id/lookup", json!({ "secret_id": id })).await;
    assert_eq!(found["data"]["secret_id_num_uses"], 2);
}

async fn stale_forms_show_conflicts(site: &Site) {
    let group = site.write("identity/group/name/g", json!({})).await;
    let group = format!("group?id={}", group["data"]["id"].as_str().expect("an ID"));
    for (page, path, field) in [
        (group.as_str(), "identity/group/name/g", "policies"),
        ("user?mount=userpass&name=anna", "auth/userpass/users/anna", "token_policies"),
    ] {
        site.write(path, json!({ field: ["admin", "dev"] })).await;
        site.open(&format!("admin/people/{page}")).await;
        site.write(path, json!({ field: ["dev"] })).await;
        site.browser.submit("edit", &[(field, "admin\ndev\nlogs")]).await;
        site.browser.submit("edit", &[]).await;
        site.browser.wait_for(".problem", "meanwhile").await;
        assert_eq!(site.data(path).await[field], json!(["dev"]));
    }
}

async fn secret_is_edited_as_rows_and_as_json(site: &Site) {
    let browser = &site.browser;
    site.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    let mut secret = json!({ "": "a\r\nb", "a\n": "\n\0\r", "gone": "", "port ": 12 });
    site.write("kv/a", secret.clone()).await;
    site.open("secrets/kv/a?edit").await;
    browser.follow("[value=reveal]").await;
    browser.screenshot("secret-rows").await;
    browser.fill("[name=value]", "a\nc").await;
    browser.click("[value=gone] ~ [data-remove]").await;
    browser.follow("[value=json]").await;
    browser.screenshot("secret-json").await;
    browser.follow("button.primary").await;
    secret[""] = json!("a\r\nc");
    secret.as_object_mut().expect("keys").remove("gone");
    assert_eq!(site.data("kv/a").await, secret);
}

async fn share_goes_only_to_the_ceremony_that_was_shown(site: &Site) {
    let (browser, path) = (&site.browser, "sys/rekey/init");
    let plan = json!({ "secret_shares": 1, "secret_threshold": 1 });
    site.write(path, plan.clone()).await;
    site.open("key-holders").await;
    browser.wait_for(".ceremony dl", "plaintext").await;
    browser.screenshot("ceremony").await;
    assert_eq!(browser.complaints().await, Vec::<Value>::new());
    for button in ["rekey", "cancel"] {
        browser.fill(".ceremony [name=key]", &site.cluster.keys.shares[0]).await;
        site.root.send("DELETE", path, None).await.expect(204);
        let other = site.write(path, plan.clone()).await;
        browser.follow(&format!("button[value={button}]")).await;
        assert_eq!(site.root.get(path).await.body, other);
        assert_eq!(browser.complaints().await.len(), 1, "the status 400");
    }
}

async fn edit_sends_only_changes(site: &Site) {
    for (path, field, value) in
        [("sys/policy/p", "policy", "# a"), ("sys/config/ui/headers/x-a", "values", "a")]
    {
        site.write(path, json!({ field: value })).await;
        site.open(&format!("api/{path}?edit")).await;
        assert_eq!(site.browser.text(&format!("[name={field}]")).await, value);
        site.browser.submit("edit", &[(field, "# b")]).await;
        assert!(site.data(path).await.to_string().contains("# b"));
    }
    let path = "auth/approle/role/web";
    let rule = json!({ "capabilities": ["read", "update"], "denied_parameters": { "token_policies": [] } });
    site.sign_in_with("few", &json!({ "path": { path: rule } }).to_string()).await;
    site.open(&format!("api/{path}?edit")).await;
    assert!(site.browser.has("select[name=token_type]").await);
    site.browser.submit("edit", &[("token_type", "batch")]).await;
    assert_eq!(site.data(path).await["token_type"], "batch");
}

async fn user_sees_only_what_is_allowed(site: &Site) {
    let browser = &site.browser;
    site.sign_in_with("few", "path \"auth/approle/role/web\" { capabilities = [\"read\"] }").await;
    site.open("admin/").await;
    assert!(!browser.has("main [href='/ui/admin/policies']").await);
    browser.screenshot("admin-few-rights").await;
    site.open("api/auth/approle/role/").await;
    assert!(browser.has("[data-denied]").await && !browser.has("[href$='?new']").await);
    browser.screenshot("list-denied").await;
    browser.follow(".actions a").await;
    browser.submit("open", &[("role_name", "web")]).await;
    assert!(browser.has("[data-fact=bind_secret_id]").await);
    assert!(!browser.has("[href$='?edit'], [data-do=delete], [data-row]").await);
}
