//! Moving and copying secrets, and their metadata, in a real browser.

use holdfast_tests::{Browser, CHROMEDRIVER, Cluster, Http, are_installed};
use serde_json::{Value as Json, json};

const NAME: &str = "<b>db ?#%";
const ENCODED: &str = "%3Cb%3Edb%20%3F%23%25";
const NOTE: &str = "<i>a=\"b\"";

const DEVELOPER: &str = r#"
    path "secret/*" { capabilities = ["read", "list"] }
    path "secret/data/team/private" { capabilities = ["deny"] }
    path "secret/data/mine/*" { capabilities = ["create", "read"] }
    path "secret/metadata/mine/*" { capabilities = ["update", "read", "list"] }"#;

/// A browser, and the API with the root token.
struct Desk {
    browser: Browser,
    root: Http,
    api: String,
}

impl Desk {
    async fn open(&self, page: &str) {
        let page = format!("{}/ui/secrets/secret/{page}", self.api);
        self.browser.open(&page).await;
    }

    /// Null if there is no such secret.
    async fn metadata(&self, path: &str) -> Json {
        let read = self.root.get(&format!("secret/metadata/{path}")).await;
        assert!(matches!(read.status.as_u16(), 200 | 404), "{}", read.text);
        read.body["data"].clone()
    }
}

#[tokio::test]
async fn secrets_are_described_moved_and_copied_in_browser() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let cluster = Cluster::ready(1).await;
    let desk = Desk {
        browser: Browser::start().await,
        root: cluster.root(1),
        api: cluster.nodes[0].api.clone(),
    };
    for path in ["first", "first", "app/deep/key", "app/private"] {
        let (path, body) = (format!("secret/data/{path}"), json!({ "data": { "v": "canary" } }));
        desk.root.post(&path, body).await.expect(200);
    }
    let token = &cluster.keys.root_token;
    desk.browser.sign_in(&desk.api, token, "").await;
    edit_metadata(&desk).await;
    move_secret_and_folder(&desk).await;
    copy_with_few_rights(&desk).await;
    desk.browser.sign_in(&desk.api, token, "").await;
    erase(&desk).await;
    assert_eq!(desk.browser.complaints().await, Vec::<Json>::new());
}

async fn edit_metadata(desk: &Desk) {
    let (browser, path) = (&desk.browser, "secret/metadata/first");
    desk.open("first").await;
    browser.follow("a[href$='?metadata']").await;
    browser.screenshot("metadata-empty").await;
    let wrong = [("max_versions", "many"), ("custom_metadata", "owner=ops")];
    browser.submit("metadata", &wrong).await;
    assert!(browser.has("[data-field=max_versions] .problem").await);
    browser.submit("metadata", &[("max_versions", "5")]).await;
    browser.wait_for(".facts", "ops").await;

    // Somebody else is faster.
    desk.open("first?metadata").await;
    let notes = json!({ "owner": "ops", NOTE: " <u>x " });
    let theirs = json!({ "custom_metadata": notes });
    desk.root.post(path, theirs).await.expect(204);
    let mine = [("delete_version_after", "720h")];
    browser.submit("metadata", &mine).await;
    browser.wait_for(".notice", "meanwhile").await;
    browser.follow(".actions a").await;
    browser.screenshot("metadata").await;
    assert!(!browser.has("main i, main u").await);
    browser.submit("metadata", &mine).await;
    let stored = desk.metadata("first").await;
    assert_eq!(stored["custom_metadata"], notes);
    assert_eq!(stored["max_versions"], 5);
    assert_eq!(stored["delete_version_after"], "720h0m0s");
}

async fn move_secret_and_folder(desk: &Desk) {
    let browser = &desk.browser;
    let before = desk.metadata("first").await["versions"].clone();
    desk.open("first").await;
    browser.screenshot("secret").await;
    browser.follow("a[href$='?move']").await;
    browser.screenshot("move").await;
    let taken = [("to", "secret/app/private")];
    browser.submit("move", &taken).await;
    browser.wait_for("[data-field=to] .problem", "exists").await;
    browser.submit("move", &[("to", "secret/data/b")]).await;
    browser.wait_for("[data-field=to] .problem", "API").await;
    let to = format!("secret/app/{NAME}");
    let lossy = [("to", to.as_str()), ("without_history", "true")];
    browser.submit("move", &lossy).await;
    assert!(browser.has("[data-field=confirm] .problem").await);
    let whole = [("without_history", "false")];
    browser.submit("move", &whole).await;
    browser.wait_for("h1", NAME).await;
    assert_eq!(desk.metadata("first").await, Json::Null);

    desk.open("app/").await;
    browser.follow("a[href$='?move']").await;
    browser.submit("move", &[("to", "secret/app/old")]).await;
    browser.wait_for("[data-field=to] .problem", "inside").await;
    browser.set("move", &[("to", "secret/team")]).await;
    browser.follow("[name=also]").await;
    browser.wait_for(".notice", "All can be moved").await;
    browser.screenshot("move-checked").await;
    assert!(!browser.has("main b").await);
    assert!(!browser.everything().await.contains("canary"));
    assert_eq!(desk.metadata("team/private").await, Json::Null);
    browser.submit("move", &[]).await;
    browser.wait_for(".notice", "Moved").await;
    let moved = desk.metadata(&format!("team/{ENCODED}")).await;
    assert_eq!(moved["versions"], before);
    assert_eq!(desk.metadata("team/deep/key").await["current_version"], 1);
    desk.root.list("secret/metadata/app").await.expect(404);
}

async fn copy_with_few_rights(desk: &Desk) {
    let (browser, root) = (&desk.browser, &desk.root);
    let token = &root.token_with_policy("dev", DEVELOPER).await;
    browser.sign_in(&desk.api, token, "").await;

    desk.open("team/").await;
    assert!(!browser.has("a[href$='?move']").await);
    browser.follow("a[href$='?copy']").await;
    browser.submit("copy", &[("to", "secret/mine/")]).await;
    let refused = "[data-row='secret/team/private']";
    browser.wait_for(refused, "refused").await;
    browser.screenshot("copy-refused").await;
    root.list("secret/metadata/mine").await.expect(404);

    desk.open(&format!("team/{ENCODED}")).await;
    let forbidden = "a[href$='?move'], a[href$='?metadata'], [data-do=remove]";
    assert!(!browser.has(forbidden).await);
    browser.follow("a[href$='?copy']").await;
    browser.submit("copy", &[("to", "secret/theirs/")]).await;
    browser.wait_for(".notice", "needs \"create\"").await;
    browser.submit("copy", &[("to", "secret/mine/")]).await;
    browser.wait_for(".notice", "Copied").await;
    let copy = desk.metadata(&format!("mine/{ENCODED}")).await;
    assert_eq!(copy["current_version"], 2);
}

async fn erase(desk: &Desk) {
    let (browser, path) = (&desk.browser, format!("mine/{ENCODED}"));
    desk.open(&path).await;
    for form in ["destroy", "remove"] {
        browser.submit(form, &[("confirm", "yes")]).await;
        let problem = format!("[data-do={form}] .problem");
        browser.wait_for(&problem, "nothing was changed").await;
    }
    let stored = desk.metadata(&path).await;
    assert_eq!(stored["versions"]["2"]["destroyed"], false);
    browser.submit("remove", &[("confirm", NAME)]).await;
    assert_eq!(desk.metadata(&path).await, Json::Null);
}
