//! The web UI's pages for certificates, transit, credentials, rotation, sync and restores, in a real browser.

use super::deploy::{ADMIN, download, unseal};
use super::site::Site;
use holdfast_databases::DatabaseServer;
use holdfast_doubles::https::{Double, serve_plain};
use holdfast_doubles::secret_stores;
use holdfast_tests::{CHROMEDRIVER, are_installed, eventually};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A name with markup, and the same for an address.
const MARKUP: &str = "<b>x&y";
const ENCODED: &str = "%3Cb%3Ex%26y";

impl Site {
    /// The guide's administrator is signed in.
    async fn with_admin_token() -> Option<Self> {
        if !are_installed(&[CHROMEDRIVER]) {
            return None;
        }
        let site = Self::start().await;
        site.root.write_policy("admin", ADMIN).await;
        // The expiry page would list a long-lived token.
        let made =
            site.write("auth/token/create", json!({ "policies": "admin", "ttl": "1h" })).await;
        site.sign_in(made["auth"]["client_token"].as_str().expect("a token")).await;
        Some(site)
    }

    async fn mount(&self, path: &str, kind: &str) {
        self.write(&format!("sys/mounts/{path}"), json!({ "type": kind })).await;
    }

    async fn fact(&self, label: &str) -> String {
        self.browser.text(&format!("[data-fact='{label}'] code")).await
    }

    /// Checks that names stayed text.
    async fn look(&self, name: &str) {
        assert!(!self.browser.has("main b").await, "{name}");
        self.browser.screenshot(name).await;
    }

    async fn put(&self, password: &str) {
        let secret = json!({ "data": { "password": password } });
        self.write("secret/data/app/db", secret).await;
    }

    async fn password(&self) -> Json {
        self.data("secret/data/app/db").await["data"]["password"].take()
    }
}

#[tokio::test]
async fn certificates_and_ciphertexts_are_made_in_browser() {
    let Some(site) = Site::with_admin_token().await else {
        return;
    };
    site.open("expiring").await;
    assert!(site.browser.has("[data-empty]").await);
    site.look("expiring-empty").await;
    Box::pin(set_up_authorities(&site)).await;
    Box::pin(issue_and_revoke(&site)).await;
    Box::pin(encrypt_and_rotate(&site)).await;
    Box::pin(use_with_few_rights(&site)).await;
    assert_eq!(site.browser.complaints().await, Vec::<Json>::new());
}

async fn set_up_authorities(site: &Site) {
    let browser = &site.browser;
    site.mount(ENCODED, "pki").await;
    site.mount("pki", "pki").await;
    site.open("secrets/pki/").await;
    browser.wait_for(".notice", "no CA yet").await;
    site.look("pki-empty").await;
    let parent = format!("admin/pki/ca?mount={ENCODED}");
    site.open(&parent).await;
    site.look("pki-ca-empty").await;
    browser.submit("root", &[("common_name", "<b>Root")]).await;
    site.open("admin/pki/ca?mount=pki").await;
    browser.submit("request", &[("common_name", "Issuing CA")]).await;
    let csr = site.fact("csr").await;
    site.open(&parent).await;
    browser.submit("sign", &[("csr", csr.as_str())]).await;
    let chain = format!("{}\n{}", site.fact("certificate").await, site.fact("issuing_ca").await);
    site.open("admin/pki/ca?mount=pki").await;
    browser.submit("import", &[("certificate", chain.as_str())]).await;
    site.open("admin/pki/ca?mount=pki").await;
    browser.wait_for("[data-row='Issuing CA']", "default").await;
    browser.wait_for("main", "<b>Root").await;
    site.look("pki-ca").await;
    let role = json!({ "allow_any_name": true, "enforce_hostnames": false, "cn_validations": "disabled", "key_type": "ec" });
    site.write(&format!("pki/roles/{ENCODED}"), role).await;
    site.open("admin/pki?mount=pki").await;
    browser.submit("sign", &[("csr", csr.as_str()), ("ttl", "1h")]).await;
    assert!(site.fact("certificate").await.contains("BEGIN CERTIFICATE"));
    assert!(!browser.has("[data-fact='private_key']").await);
}

async fn issue_and_revoke(site: &Site) {
    let browser = &site.browser;
    site.open("admin/pki?mount=pki").await;
    browser.submit("issue", &[("role", MARKUP), ("common_name", MARKUP), ("ttl", "soon")]).await;
    assert!(browser.has("[data-do=issue] [data-field=ttl] .problem").await);
    // The form has kept the name.
    browser.submit("issue", &[("ttl", "1h")]).await;
    assert!(site.fact("private_key").await.contains("PRIVATE KEY"));
    let stored = format!("pki/cert/{}", site.fact("serial_number").await);
    site.look("pki-issued").await;
    site.open("expiring").await;
    browser.wait_for(".expiring", MARKUP).await;
    site.look("expiring").await;
    site.open("admin/pki?mount=pki").await;
    site.look("pki").await;
    browser.follow(&format!("[data-row='{MARKUP}'] a")).await;
    browser.submit("revoke", &[("confirm", "another")]).await;
    site.look("pki-certificate").await;
    assert_eq!(site.data(&stored).await["revocation_time"], 0);
    browser.submit("revoke", &[("confirm", MARKUP)]).await;
    browser.wait_for(".title .tag", "revoked").await;
    assert_ne!(site.data(&stored).await["revocation_time"], 0);
}

async fn encrypt_and_rotate(site: &Site) {
    let browser = &site.browser;
    site.mount("transit", "transit").await;
    site.open("secrets/transit/").await;
    site.look("transit-empty").await;
    browser.submit("create", &[("name", "orders")]).await;
    browser.submit("encrypt", &[("plaintext", "<b>canary\nä")]).await;
    let first = site.fact("Ciphertext").await;
    assert!(!browser.everything().await.contains("canary"));
    let decrypted = site.write("transit/decrypt/orders", json!({ "ciphertext": first })).await;
    assert_eq!(decrypted["data"]["plaintext"], "PGI+Y2FuYXJ5CsOk");
    browser.submit("rotate", &[]).await;
    browser.submit("rewrap", &[("ciphertext", first.as_str())]).await;
    let second = site.fact("Ciphertext").await;
    assert!(second.starts_with("vault:v2:"), "{second}");
    browser.submit("decrypt", &[("ciphertext", second.as_str())]).await;
    assert_eq!(site.fact("Plaintext").await, "<b>canary\nä");
    site.look("transit-key").await;
    browser.submit("schedule", &[("auto_rotate_period", "1h")]).await;
    assert_eq!(site.data("transit/keys/orders").await["auto_rotate_period"], 3600);

    site.open("admin/transit?mount=transit").await;
    for (name, error) in [("orders", "exists already"), ("orders/rotate", "slash")] {
        browser.submit("create", &[("name", name)]).await;
        browser.wait_for("[data-field=name] .problem", error).await;
    }
    site.look("transit").await;
    assert_eq!(site.data("transit/keys/orders").await["latest_version"], 2);
    browser.submit("create", &[("name", "releases"), ("type", "ed25519")]).await;
    browser.submit("sign", &[("input", "a")]).await;
    let signature = site.fact("Signature").await;
    for (input, verdict) in [("a", "is valid"), ("b", "does not match")] {
        browser.submit("verify", &[("input", input), ("signature", signature.as_str())]).await;
        browser.wait_for(".notice", verdict).await;
    }
}

async fn use_with_few_rights(site: &Site) {
    let browser = &site.browser;
    let policy = r#"path "transit/encrypt/orders" { capabilities = ["update"] }
        path "pki/issue/*" { capabilities = ["update"] }
        path "secret/data/*" { capabilities = ["read"] }"#;
    site.sign_in_with("few", policy).await;
    site.open("expiring").await;
    let gaps = browser.text("[data-denied]").await;
    for hidden in ["leases", "certificates of pki/", "secrets in secret/"] {
        assert!(gaps.contains(hidden), "{hidden}: {gaps}");
    }
    assert!(!browser.text("main").await.contains("Nothing expires"));
    site.look("expiring-denied").await;
    site.open("admin/transit?mount=transit").await;
    assert!(browser.has("[data-denied]").await && !browser.has("[data-do=create]").await);
    browser.submit("open", &[("name", "orders")]).await;
    assert!(!browser.has("[data-do=decrypt], [data-do=rotate]").await);
    browser.submit("encrypt", &[("plaintext", "a")]).await;
    assert!(site.fact("Ciphertext").await.starts_with("vault:v2:"));
    site.open("admin/pki?mount=pki").await;
    browser.submit("issue", &[("role", MARKUP), ("common_name", "a"), ("ttl", "1h")]).await;
    assert!(site.fact("private_key").await.contains("PRIVATE KEY"));
    for page in ["members", "snapshots", "audit", "seal", "rotation", "sync"] {
        site.open(&format!("admin/{page}")).await;
        assert!(browser.has("[data-denied]").await, "{page}");
        assert!(!browser.has("[data-empty], main [data-do]").await, "{page}");
    }
}

#[tokio::test]
async fn administrator_gets_database_credentials_and_sees_their_lease() {
    let Some(server) = DatabaseServer::postgres() else {
        return;
    };
    let Some(site) = Site::with_admin_token().await else {
        return;
    };
    let browser = &site.browser;
    site.mount("database", "database").await;
    site.open("secrets/database/").await;
    site.look("credentials-empty").await;
    let port = server.port;
    let connection = json!({
        "plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "username": "admin", "password": "canary-admin",
        "connection_url": format!("postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{port}/postgres?sslmode=disable"),
    });
    site.write("database/config/pg", connection).await;
    let creation = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;
    let role = json!({ "db_name": "pg", "creation_statements": creation, "default_ttl": "1h" });
    site.write("database/roles/app", role).await;
    site.open("secrets/database/").await;
    site.look("credentials-roles").await;
    assert_eq!(site.data("sys/leases/count").await["lease_count"], 0);
    browser.follow("[data-row=app] [data-submit]").await;
    let (user, password) = (site.fact("username").await, site.fact("password").await);
    assert!(server.sql(&user, &password, "SELECT 1").is_ok());
    site.look("credentials").await;

    // The policy `default` hides the top of the list of leases from this administrator.
    site.open("expiring").await;
    browser.wait_for(".expiring", "database/creds/app").await;
    assert!(!browser.has("[data-denied]").await);
    browser.follow("button[value=renew]").await;
    browser.wait_for(".notice", "Renewed").await;
}

#[tokio::test]
async fn secret_is_rotated_synced_and_restored_in_browser() {
    let Some(site) = Site::with_admin_token().await else {
        return;
    };
    site.put("canary-1").await;
    site.open("admin/snapshots").await;
    let snapshot = download(&site.browser, &site.cluster.dir().join("downloads")).await;
    Box::pin(sync(&site)).await;
    Box::pin(rotate(&site)).await;
    Box::pin(restore(&site, snapshot.to_str().expect("a path"))).await;
}

#[tokio::test]
async fn shorter_retention_is_confirmed_in_browser() {
    let Some(site) = Site::with_admin_token().await else {
        return;
    };
    let (browser, path) = (&site.browser, "sys/storage/raft/snapshot-auto/config/daily");
    let schedule = json!({ "interval": "24h", "retain": 30, "storage_type": "local" });
    site.cluster.root(1).post(path, schedule).await.expect(204);
    site.open("admin/snapshots").await;
    browser.submit("retention", &[("name", "daily"), ("retain", "2")]).await;
    browser.wait_for("main", "from 30 snapshot(s) in 30 days to 2 snapshot(s)").await;
    assert_eq!(site.data(path).await["retain"], 30);
    browser.submit("retention", &[("confirm", "daily")]).await;
    assert_eq!(site.data(path).await["retain"], 2);

    browser.submit("retention", &[("name", "daily"), ("retain", "9"), ("hours", "12")]).await;
    assert_eq!(site.data(path).await["interval"], 43_200);
}

async fn add_destination(site: &Site, double: &Double) {
    let browser = &site.browser;
    site.open("admin/sync").await;
    site.look("sync-empty").await;
    browser.submit("new", &[("type", "gitlab"), ("name", MARKUP)]).await;
    let settings = [
        ("url", double.url.as_str()),
        ("ca_cert", double.ca_pem.as_str()),
        ("project", "acme/web"),
        ("access_token", "canary-token"),
    ];
    browser.submit("create", &settings).await;
    // Nothing is synced until it is certain that the destination is the double.
    let stored = site.data(&format!("sys/sync/destinations/gitlab/{ENCODED}")).await;
    assert_eq!(stored["connection_details"]["url"], double.url.as_str());
}

async fn sync(site: &Site) {
    const COPY: &str = "APP_DB_PASSWORD";
    let browser = &site.browser;
    let (stores, double) = secret_stores::start().await;
    let copy = || stores.lock().expect("the stores").get(COPY).map(str::to_owned);
    add_destination(site, &double).await;
    site.open("admin/sync").await;
    browser.follow("[data-row] a").await;
    site.look("sync-destination-empty").await;
    browser.submit("add", &[("secret_name", "secret/app/none")]).await;
    assert!(browser.has("[data-field=secret_name] .problem").await);
    browser.submit("add", &[("secret_name", "secret/app/db")]).await;
    assert_eq!(copy().as_deref(), Some("canary-1"));

    stores.lock().expect("the stores").set(COPY, "of-somebody-else");
    browser.submit("sync", &[]).await;
    browser.wait_for(".notice.bad", "changed at the destination").await;
    site.look("sync-destination").await;
    site.open("admin/sync").await;
    browser.wait_for("[data-row]", "1 not synced").await;
    site.look("sync").await;
    browser.follow("[data-row] a").await;
    browser.follow("[data-row='secret/app/db'] a").await;
    site.look("sync-secret").await;
    assert!(!browser.everything().await.contains("canary"));
    browser.submit("overwrite", &[("confirm", "secret/app/db")]).await;
    assert_eq!(copy().as_deref(), Some("canary-1"));
    browser.follow("[data-row='secret/app/db'] a").await;
    browser.submit("stop", &[("delete_copy", "true"), ("confirm", "secret/app/db")]).await;
    assert_eq!(copy(), None);
    let name = format!("gitlab/{MARKUP}");
    browser.submit("delete", &[("confirm", name.as_str())]).await;
    site.root.list("sys/sync/destinations").await.expect(404);
}

async fn rotate(site: &Site) {
    let browser = &site.browser;
    let is_broken = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&is_broken);
    let webhook = serve_plain(move |_| {
        let status = if seen.load(Ordering::SeqCst) { 400 } else { 200 };
        (status, "", String::new())
    })
    .await;
    let secret = json!({ "data": { "password": "canary-1" } });
    site.write("secret/data/web", secret).await;
    site.open("admin/rotation").await;
    site.look("rotation-empty").await;
    let rotation = [("path", "secret/web"), ("webhook_url", webhook.as_str())];
    browser.submit("webhook", &rotation).await;
    browser.submit("rotate", &[]).await;
    browser.wait_for(".notice", "Rotated").await;
    let rotated = site.data("secret/data/web").await;
    assert_eq!(rotated["metadata"]["version"], 2);
    site.look("rotation").await;
    is_broken.store(true, Ordering::SeqCst);
    browser.submit("rotate", &[]).await;
    browser.wait_for(".notice.bad", "webhook").await;
    site.look("rotation-failed").await;
}

async fn restore(site: &Site, snapshot: &str) {
    let browser = &site.browser;
    site.put("canary-2").await;
    site.open("admin/snapshots/restore").await;
    site.look("restore").await;
    browser.submit("secrets", &[("path", "secret/app"), ("file", snapshot)]).await;
    browser.wait_for("[data-row='secret/app/db']", "would be restored").await;
    site.look("restore-preview").await;
    assert_eq!(site.password().await, "canary-2");
    site.open("admin/snapshots/restore").await;
    browser.submit("compare", &[("file", snapshot)]).await;
    browser.wait_for("main", "Reverted in secret/: KV secrets").await;
    site.open("admin/snapshots/restore").await;
    let confirmed = [("path", "secret/app"), ("confirm", "secret/app"), ("file", snapshot)];
    browser.submit("secrets", &confirmed).await;
    assert_eq!(site.password().await, "canary-1");
    let loaded = site.data("sys/storage/raft/snapshot-load").await;
    assert_eq!(loaded["snapshots"], json!([]));

    site.open("admin/snapshots/restore").await;
    browser.submit("restore", &[("confirm", "another"), ("file", snapshot)]).await;
    assert!(browser.has("[data-do=restore] [data-field=confirm] .problem").await);
    assert_eq!(site.password().await, "canary-1");
    browser.submit("restore", &[("confirm", "test"), ("file", snapshot)]).await;
    browser.wait_for("h1", "The snapshot is restored").await;
    site.look("restore-done").await;
    let (cluster, http) = (&site.cluster, site.cluster.http(1));
    unseal(browser, &cluster.nodes[0].api, &http, 1, &cluster.keys.shares[..2]).await;
    // Only a restore revokes the root token.
    eventually("the tokens to be revoked", || async {
        site.root.get("auth/token/lookup-self").await.status == 403
    })
    .await;
}
