//! A team's setup and daily work in the web UI. axe-core checks each page on the way.

use super::site::Site;
use holdfast_tests::{CHROMEDRIVER, are_installed, client_program, eventually};
use serde_json::{Value as Json, json};

const PASSWORD: &str = "correct horse battery";

struct Visit {
    site: Site,
    axe: String,
    is_phone: bool,
}

impl Visit {
    async fn check(&self, name: &str) {
        let browser = &self.site.browser;
        assert_eq!(browser.barriers(&self.axe).await, Vec::<Json>::new(), "{name}");
        if !self.is_phone {
            browser.screenshot(&format!("team-{name}")).await;
        }
    }

    async fn sign_in(&self, name: &str) {
        let browser = &self.site.browser;
        self.site.open(&format!("sign-in?method=userpass&username={name}")).await;
        browser.fill("[name=password]", PASSWORD).await;
        browser.follow("button.primary").await;
    }

    async fn set_up(&self) {
        let (site, browser) = (&self.site, &self.site.browser);
        site.sign_in(&site.cluster.keys.root_token).await;
        browser.wait_for(".main", "Not ready for production").await;
        self.check("overview-admin").await;
        browser.follow("a[href='/ui/admin/apps']").await;
        self.check("new-application").await;
        let issuer = format!("{}/v1/identity/oidc", site.cluster.nodes[0].api);
        browser
            .submit(
                "create",
                &[("name", "shop"), ("ci", "github:acme/shop"), ("ci-issuer", &issuer)],
            )
            .await;
        self.check("application-created").await;
        browser.follow(".actions .primary").await;
        self.check("table-empty").await;
        let mut links = Vec::new();
        for (name, group) in [("ben", "shop-developers"), ("mia", "shop-maintainers")] {
            site.open("admin/people").await;
            self.check("people").await;
            browser.submit("invite", &[("name", name), ("group", group)]).await;
            links.push(browser.text(".values code").await);
        }
        self.check("invitation").await;
        for link in links {
            browser.open(&link).await;
            self.check("welcome").await;
            browser.fill("[name=new_password]", PASSWORD).await;
            browser.fill("[name=again]", PASSWORD).await;
            browser.follow("button.primary").await;
            browser.wait_for("h1", "Your password is set").await;
        }
        self.check("password-set").await;
        browser.follow("a.primary").await;
        site.open("").await;
        browser.follow("[action='/ui/sign-out'] button").await;
        site.open("password").await;
        self.check("own-password").await;
    }

    async fn edit(&self) {
        let (site, browser) = (&self.site, &self.site.browser);
        let dev = async || site.data("secret/data/shop/dev").await["data"].clone();
        self.check("overview-developer").await;
        browser.follow("[aria-labelledby=applications] .list a").await;
        browser.follow("[data-column=dev] a").await;
        browser.tap("#paste").await;
        browser.fill("#paste", "DATABASE_URL=canary-db\nSTRIPE_KEY=canary-1\n").await;
        browser.follow("button.primary").await;
        site.open("secrets/secret/shop/").await;
        assert_eq!(browser.text("[data-missing]").await, "5 missing");
        assert!(!browser.has("[data-row=SENTRY_DSN] td:last-child a").await);
        self.check("table").await;

        browser.follow("[data-row=STRIPE_KEY] td a").await;
        assert!(!browser.everything().await.contains("canary"));
        self.check("table-edit").await;
        // Somebody else changes another key, and then the same one.
        site.root
            .send("PATCH", "secret/data/shop/dev", Some(json!({ "data": { "PORT": 80 } })))
            .await
            .expect(200);
        browser.submit("save", &[("value", "canary-2")]).await;
        assert_eq!(
            dev().await,
            json!({ "DATABASE_URL": "canary-db", "STRIPE_KEY": "canary-2", "PORT": 80 })
        );
        browser.follow("[data-row=PORT] td a").await;
        site.root
            .send("PATCH", "secret/data/shop/dev", Some(json!({ "data": { "PORT": 81 } })))
            .await
            .expect(200);
        browser.submit("save", &[("value", "82")]).await;
        browser.wait_for("[role=alert]", "changed by somebody else").await;
        browser.follow("[data-row=STRIPE_KEY] .missing a").await;
        browser.submit("save", &[("value", "canary-2")]).await;
        browser.follow("[data-new-key]").await;
        self.check("table-new-key").await;
        browser.submit("save", &[("key", "PORT"), ("value", "1")]).await;
        browser.wait_for("[role=alert]", "already has this key").await;
        browser.submit("save", &[("key", "<b>NEW</b>"), ("value", "1")]).await;
        browser.follow("[data-row='<b>NEW</b>'] td a").await;
        browser.follow("[value=remove]").await;
        assert_eq!(
            dev().await,
            json!({ "DATABASE_URL": "canary-db", "STRIPE_KEY": "canary-2", "PORT": 81 })
        );
        browser.submit("compare", &[]).await;
        browser.wait_for("[data-row=STRIPE_KEY]", "same as dev").await;
        assert!(!browser.everything().await.contains("canary"));
        self.check("table-compared").await;
    }

    async fn find_and_share(&self) {
        let (site, browser) = (&self.site, &self.site.browser);
        site.open("search?q=stripe").await;
        browser.wait_for(".list", "secret/shop/staging").await;
        self.check("search").await;
        browser.follow(".list a").await;
        self.check("secret").await;
        let downloads = site.cluster.dir().join("downloads");
        browser.download_to(&downloads).await;
        browser.tap("[value=download]").await;
        let file = || std::fs::read_to_string(downloads.join("secret.env")).unwrap_or_default();
        eventually("the file", async || file().contains("STRIPE_KEY=canary-2\n")).await;
        browser.set("share", &[("only", "\"STRIPE_KEY\"")]).await;
        browser.follow("[value=share]").await;
        browser.open(&browser.text("#link").await).await;
        browser.follow("button.primary").await;
        let shared = browser.text(".keys").await;
        assert!(shared.contains("canary-2") && !shared.contains("DATABASE_URL"), "{shared}");
        self.check("shared").await;
    }

    /// The approver needs a browser of her own, because a sign-out would withdraw the request.
    async fn elevate(&self, approver: &holdfast_tests::Browser) {
        let (site, browser) = (&self.site, &self.site.browser);
        site.open("secrets/secret/shop/prod?edit").await;
        browser.wait_for("[role=alert]", "`read` on secret/data/shop/prod").await;
        self.check("denied").await;
        site.open("secrets/secret/shop/prod").await;
        self.check("names-only").await;
        browser.follow("[data-request]").await;
        self.check("request").await;
        browser.submit("request", &[("reason", "incident 12")]).await;
        self.check("request-waits").await;

        let login = site.write("auth/userpass/login/mia", json!({ "password": PASSWORD })).await;
        approver
            .sign_in(
                &site.cluster.nodes[0].api,
                login["auth"]["client_token"].as_str().expect("a token"),
                "",
            )
            .await;
        approver.wait_for(".entries a", "ben: update auth/token/create/shop-prod").await;
        approver.wait_for(".entries", r#"policies=["shop-prod"]"#).await;
        assert_eq!(approver.barriers(&self.axe).await, Vec::<Json>::new());
        approver.screenshot("team-overview-approver").await;
        approver.follow(".entries a").await;
        approver.submit("approve", &[]).await;

        browser.follow(".actions a").await;
        browser.submit("start", &[]).await;
        browser.click("[data-key=SENTRY_DSN] [data-show]").await;
        browser.wait_for("[data-key=SENTRY_DSN] dd", "canary-3").await;
        self.check("elevated").await;
        browser.submit("end", &[]).await;
        site.open("secrets/secret/shop/prod").await;
        assert!(!browser.has("[data-show]").await);
        let tokens = site.data("sys/access/secret/shop/prod").await["tokens"].to_string();
        assert!(!tokens.contains("ben"), "{tokens}");
    }

    async fn offboard(&self) {
        let (site, browser) = (&self.site, &self.site.browser);
        site.sign_in(&site.cluster.keys.root_token).await;
        site.open("access?path=secret/shop/dev").await;
        self.check("access").await;
        site.open("audit?path=secret/shop/prod&entity_id=ben").await;
        browser.wait_for(".expiring a", "ben").await;
        self.check("audit").await;
        site.open("admin/people").await;
        browser.follow("[data-row=ben] a").await;
        self.check("user").await;
        browser.submit("offboard", &[("confirm", "ben")]).await;
        browser.wait_for("[data-row='secret/data/shop/prod']", "read").await;
        self.check("offboarded").await;
        site.root
            .post("auth/userpass/login/ben", json!({ "password": PASSWORD }))
            .await
            .expect(400);
    }
}

async fn play(is_phone: bool) {
    let Some(axe) = client_program("HOLDFAST_AXE").filter(|_| are_installed(&[CHROMEDRIVER]))
    else {
        return;
    };
    let visit = Visit {
        site: Site::start().await,
        axe: std::fs::read_to_string(axe).expect("the script"),
        is_phone,
    };
    let approver = holdfast_tests::Browser::start().await;
    if is_phone {
        visit.site.browser.narrow().await;
        approver.narrow().await;
    }
    visit.site.root.enable_audit("audit.log").await;
    visit.set_up().await;
    visit
        .site
        .root
        .put_secret("shop/prod", json!({ "DATABASE_URL": "canary-db", "SENTRY_DSN": "canary-3" }))
        .await;
    visit.sign_in("ben").await;
    visit.edit().await;
    visit.find_and_share().await;
    visit.elevate(&approver).await;
    visit.offboard().await;
    // The check can fail.
    visit
        .site
        .browser
        .run("document.querySelector('main').append(document.createElement('button'))", json!([]))
        .await;
    assert_ne!(visit.site.browser.barriers(&visit.axe).await, Vec::<Json>::new());
}

#[tokio::test]
async fn team_works_on_a_desktop() {
    Box::pin(play(false)).await;
}

#[tokio::test]
async fn team_works_on_a_phone() {
    Box::pin(play(true)).await;
}
