//! The web UI in a real browser.

mod access;
mod deploy;
mod forms;
mod holders;
mod operate;
mod site;
mod team;
mod transfer;

use holdfast_tests::{Browser, CHROMEDRIVER, Cluster, are_installed};
use serde_json::json;

#[tokio::test]
async fn secret_is_stored_compared_and_shared_in_browser() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let cluster = Cluster::ready(3).await;
    let browser = Browser::start().await;
    let ui = |node: usize, page: &str| format!("{}/ui/{page}", cluster.nodes[node - 1].api);

    // A link to a secret leads there after the login. The session works on all nodes.
    browser.open(&ui(1, "secrets/secret/?new")).await;
    browser.fill("[name=token]", &cluster.keys.root_token).await;
    browser.click("button.primary").await;
    browser.fill("[name=name]", "app/database").await;
    browser.fill("[name=key]", "password").await;
    browser.fill("[name=value]", "canary-1").await;
    browser.click("button.primary").await;
    browser.wait_for("h1", "database").await;

    browser.open(&ui(2, "secrets/secret/app/database")).await;
    assert!(!browser.everything().await.contains("canary"));
    browser.click("[data-show]").await;
    browser.wait_for("[data-key=password] dd", "canary-1").await;

    browser.open(&ui(3, "secrets/secret/app/database?edit")).await;
    assert!(!browser.everything().await.contains("canary"));
    browser.fill("[name=value]", "canary-2").await;
    browser.click("button.primary").await;
    browser.wait_for("#keys", "Version 2").await;

    browser.click("a[href*='from=1']").await;
    browser.wait_for(".changes", "changed").await;
    assert!(!browser.everything().await.contains("canary"));
    browser.click(".actions button").await;
    browser.wait_for(".old", "canary-1").await;
    browser.wait_for(".new", "canary-2").await;

    browser.open(&ui(1, "secrets/secret/app/database")).await;
    browser.click("[value=restore]").await;
    browser.wait_for("#keys", "Version 3").await;
    let stored = cluster.root(1).get("secret/data/app/database").await.expect(200);
    assert_eq!(stored.body["data"]["data"], json!({ "password": "canary-1" }));

    // Whoever gets the link has no account. Loading the page does not use it up.
    browser.click("[value=share]").await;
    browser.wait_for("#link", "/ui/open#").await;
    let link = browser.run("return document.querySelector('#link').textContent", json!([])).await;
    let link = link.as_str().expect("a link");
    assert!(!browser.everything().await.contains("canary"));
    browser.open(&ui(1, "")).await;
    browser.click("[action='/ui/sign-out'] button").await;
    browser.wait_for(".notice", "signed out").await;
    browser.open(link).await;
    browser.open("about:blank").await;
    browser.open(link).await;
    browser.wait_for("h1", "shared a secret").await;
    assert!(!browser.everything().await.contains("canary"));
    browser.click("button.primary").await;
    browser.wait_for(".keys", "canary-1").await;
    assert_eq!(browser.complaints().await, Vec::<serde_json::Value>::new());

    browser.open("about:blank").await;
    browser.open(link).await;
    browser.click("button.primary").await;
    browser.wait_for(".notice", "opened before").await;
}

#[tokio::test]
async fn second_click_does_not_send_a_form_again() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let cluster = Cluster::ready(1).await;
    let browser = Browser::start().await;
    let page = format!("{}/ui/open", cluster.nodes[0].api);
    browser.open(&page).await;
    browser.fill("[name=code]", "any").await;
    // The page's own listener comes first. This one says what it did, and keeps the browser from leaving the page.
    let submit = "const form = document.querySelector('[data-open]'), ignored = [];
        addEventListener('submit', (event) => { ignored.push(event.defaultPrevented); event.preventDefault(); });
        form.requestSubmit();
        form.requestSubmit();
        dispatchEvent(new Event('pageshow'));
        form.requestSubmit();
        return ignored;";
    let ignored = browser.run(submit, json!([])).await;
    assert_eq!(ignored, json!([false, true, false]));
}

#[tokio::test]
async fn application_on_another_site_gets_the_browser_back() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let cluster = Cluster::ready(1).await;
    let (root, api) = (cluster.root(1), &cluster.nodes[0].api);
    // For the browser, another name of the same machine is another site. Any page there can be the application.
    let callback = format!("{}/ui/open", api.replace("127.0.0.1", "localhost"));
    let client = "identity/oidc/client/app";
    root.post(client, json!({ "redirect_uris": callback })).await.expect(200);
    let client = root.get(client).await.expect(200).body;
    let id = client["data"]["client_id"].as_str().expect("an id");
    let page = format!(
        "{api}/ui/vault/identity/oidc/provider/default/authorize?response_type=code&scope=openid&client_id={id}\
         &redirect_uri={callback}&state=s"
    );
    let browser = Browser::start().await;
    browser.open(&format!("{api}/ui/sign-in")).await;
    browser.fill("[name=token]", &cluster.keys.root_token).await;
    browser.click("button.primary").await;
    browser.wait_for(".who", "root namespace").await;

    // The session's cookie does not come with the first request.
    browser.open(&callback).await;
    browser.run("location.assign(arguments[0])", json!([page])).await;
    browser.click("[action*=authorize] button").await;
    browser.wait_for("h1", "shared a secret").await;
    let address = browser.run("return location.href", json!([])).await;
    // A root token belongs to nobody.
    let expected = format!("{callback}?error=access_denied&");
    let address = address.as_str().expect("an address");
    assert!(address.starts_with(&expected), "{address}");
}
