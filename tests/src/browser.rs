//! A headless Chromium, driven through the WebDriver protocol: JSON over HTTP.

use crate::process::Process;
use crate::wait::until;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_ports::free_port;
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Chromium's driver, from Debian's package `chromium-driver`.
pub const CHROMEDRIVER: &str = "/usr/bin/chromedriver";
/// Chromium's engine alone, which needs less than half the processor time. The script in `/usr/bin` would leave it running.
const HEADLESS_SHELL: &str = "/usr/lib/chromium/chromium-headless-shell";
/// The name under which WebDriver returns the id of an element.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";
const WAIT: Duration = Duration::from_secs(30);

/// A browser with one window. It ends when this is dropped.
pub struct Browser {
    client: reqwest::Client,
    session: String,
    authenticator: Value,
    _driver: Process,
    _profile: TempDir,
}

impl Browser {
    /// Starts the browser.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn start() -> Self {
        Self::launch(false).await
    }

    /// Starts a browser with a phone's screen. It checks certificates, and records requests.
    pub async fn phone() -> Self {
        let browser = Self::launch(true).await;
        browser.resize(390, json!(800)).await;
        browser
    }

    /// Adds a virtual authenticator. Chromium then allows passkeys with any certificate.
    pub async fn with_authenticator(mut self, has_prf: bool) -> Self {
        self.devtools("WebAuthn.enable", json!({})).await;
        let options = json!({ "options": {
            "protocol": "ctap2", "ctap2Version": "ctap2_1", "transport": "internal", "hasPrf": has_prf,
            "hasResidentKey": true, "hasUserVerification": true, "isUserVerified": true,
        } });
        let added = self.devtools("WebAuthn.addVirtualAuthenticator", options);
        self.authenticator = added.await;
        self
    }

    /// Empties a phone's authenticator.
    pub async fn lose_passkeys(&self) {
        self.devtools("WebAuthn.clearCredentials", self.authenticator.clone()).await;
    }

    /// A phone's requests since the last call, with headers and bodies.
    pub async fn requests(&self) -> String {
        self.send("se/log", json!({ "type": "performance" })).await.to_string()
    }

    async fn launch(is_phone: bool) -> Self {
        let port = free_port();
        let profile = tempfile::tempdir().expect("a temporary directory");
        let driver = Command::new(CHROMEDRIVER)
            .arg(format!("--port={port}"))
            .env("HOME", profile.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("chromedriver starts");
        let _first_wins = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let client = reqwest::Client::builder().no_proxy().build();
        let mut browser = Self {
            client: client.expect("an HTTP client"),
            session: format!("http://127.0.0.1:{port}"),
            authenticator: Value::Null,
            _driver: Process(driver),
            _profile: profile,
        };
        let mut options = json!({ "args": [
            "--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--window-size=1280,900",
            "--disable-gpu", "--no-proxy-server", "--host-resolver-rules=MAP *.test 127.0.0.1",
        ] });
        // A phone needs the whole browser, for its certificate warnings and its rules for passkeys.
        if !is_phone && Path::new(HEADLESS_SHELL).exists() {
            options["binary"] = HEADLESS_SHELL.into();
        }
        let wanted = json!({ "capabilities": { "alwaysMatch": {
            "acceptInsecureCerts": !is_phone,
            "goog:chromeOptions": options, "goog:loggingPrefs": { "browser": "ALL", "performance": if is_phone { "ALL" } else { "OFF" } },
            "timeouts": { "script": 180_000 },
        } } });
        let started = until("chromedriver", WAIT, || async {
            browser.try_send(Method::POST, "session", Some(&wanted)).await
        });
        let id = started.await["sessionId"].as_str().expect("a session").to_owned();
        browser.session = format!("{}/session/{id}", browser.session);
        browser
    }

    async fn try_send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, String> {
        let mut request = self.client.request(method, format!("{}/{path}", self.session));
        if let Some(body) = body {
            request = request.header("content-type", "application/json").body(body.to_string());
        }
        let answer = request.send().await.map_err(|error| error.to_string())?;
        let succeeded = answer.status().is_success();
        let text = answer.text().await.map_err(|error| error.to_string())?;
        let mut answer: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        if succeeded { Ok(answer["value"].take()) } else { Err(text) }
    }

    async fn send(&self, path: &str, body: Value) -> Value {
        let answer = self.try_send(Method::POST, path, Some(&body)).await;
        answer.unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Opens an address and waits until the page is loaded.
    pub async fn open(&self, url: &str) {
        self.send("url", json!({ "url": url })).await;
    }

    /// The element that a CSS selector finds, as soon as there is one.
    async fn find(&self, selector: &str) -> String {
        let wanted = json!({ "using": "css selector", "value": selector });
        let found = until(selector, WAIT, || async {
            self.try_send(Method::POST, "element", Some(&wanted)).await
        });
        found.await[ELEMENT].as_str().expect("an element").to_owned()
    }

    /// Clicks on an element.
    pub async fn click(&self, selector: &str) {
        let element = self.find(selector).await;
        self.send(&format!("element/{element}/click"), json!({})).await;
    }

    /// Clicks on an element, also a folded one, as soon as a script has shown and enabled it.
    pub async fn tap(&self, selector: &str) {
        let usable = format!("{selector}:not(:disabled, [hidden], [hidden] *)");
        self.unfold(&usable).await;
        self.click(&usable).await;
    }

    /// Types into a field.
    pub async fn fill(&self, selector: &str, text: &str) {
        let element = self.find(selector).await;
        self.send(&format!("element/{element}/clear"), json!({})).await;
        self.send(&format!("element/{element}/value"), json!({ "text": text })).await;
    }

    /// Waits until an element contains a text.
    pub async fn wait_for(&self, selector: &str, text: &str) {
        let script = "return document.querySelector(arguments[0])?.textContent ?? ''";
        until(&format!("{selector} with {text}"), WAIT, || async {
            let shown = self.run(script, json!([selector])).await;
            let shown = shown.as_str().unwrap_or_default().to_owned();
            if shown.contains(text) { Ok(()) } else { Err(shown) }
        })
        .await;
    }

    /// Signs in with a token, which replaces the current session. `api` is the address of a node.
    pub async fn sign_in(&self, api: &str, token: &str, namespace: &str) {
        let page = format!("{api}/ui/sign-in?method=token&namespace={namespace}");
        self.open(&page).await;
        self.devtools("Network.clearBrowserCookies", json!({})).await;
        self.open(&page).await;
        self.fill("[name=token]", token).await;
        self.follow("button.primary").await;
        self.find(".who").await;
    }

    /// Clicks on a link or button, also a folded one, and waits for the next page.
    pub async fn follow(&self, selector: &str) {
        self.unfold(selector).await;
        self.run("window.left = true", json!([])).await;
        self.click(selector).await;
        let script = "return !window.left && document.readyState === 'complete'";
        let script = json!({ "script": script, "args": [] });
        let what = format!("the page after {selector}");
        until(&what, WAIT, || async {
            let loaded = self.try_send(Method::POST, "execute/sync", Some(&script));
            match loaded.await? {
                Value::Bool(true) => Ok(()),
                _ => Err("the browser is on the same page".to_owned()),
            }
        })
        .await;
    }

    /// Opens the folded parts around an element.
    async fn unfold(&self, selector: &str) {
        self.find(selector).await;
        let script = "const element = document.querySelector(arguments[0]);
            for (let at = element; at; at = at.parentElement) if (at.tagName === 'DETAILS') at.open = true;
            element.scrollIntoView({ block: 'center' });";
        self.run(script, json!([selector])).await;
    }

    /// Fills in the form with this ID. A checkbox takes `true` or `false`, and a file field takes a path.
    pub async fn set(&self, form: &str, fields: &[(&str, &str)]) {
        let script = "const field = document.querySelector(arguments[0]);
            if (field.type === 'file') return false;
            if (field.type === 'checkbox') field.checked = arguments[1] === 'true';
            else field.value = arguments[1];
            if (field.tagName === 'SELECT' && field.selectedIndex < 0) throw new Error('no such option');
            field.dispatchEvent(new Event('input', { bubbles: true }));
            return true;";
        for (name, value) in fields {
            let selector = format!("[data-do='{form}'] [name='{name}']");
            self.unfold(&selector).await;
            if self.run(script, json!([selector, value])).await == false {
                let element = self.find(&selector).await;
                self.send(&format!("element/{element}/value"), json!({ "text": value })).await;
            }
        }
    }

    /// Fills in the form with this ID, sends it, and waits for the next page.
    pub async fn submit(&self, form: &str, fields: &[(&str, &str)]) {
        self.set(form, fields).await;
        self.follow(&format!("[data-do='{form}'] [data-submit]")).await;
    }

    /// Whether the page has an element now.
    pub async fn has(&self, selector: &str) -> bool {
        let script = "return document.querySelector(arguments[0]) !== null";
        self.run(script, json!([selector])).await == true
    }

    /// The text of an element, also a folded one, or the value of a field.
    pub async fn text(&self, selector: &str) -> String {
        self.find(selector).await;
        let script = "const element = document.querySelector(arguments[0]);
            return element.matches('input, textarea, select') ? element.value : element.textContent";
        self.run(script, json!([selector])).await.as_str().unwrap_or_default().to_owned()
    }

    /// Saves later downloads in a directory.
    pub async fn download_to(&self, directory: &Path) {
        let wanted = json!({ "behavior": "allow", "downloadPath": directory });
        self.devtools("Browser.setDownloadBehavior", wanted).await;
    }

    async fn devtools(&self, command: &str, parameters: Value) -> Value {
        let command = json!({ "cmd": command, "params": parameters });
        self.send("goog/cdp/execute", command).await
    }

    /// Saves the whole page as `NAME-light.png`, `NAME-dark.png` and `NAME-phone.png`, if `HOLDFAST_SCREENSHOTS` names a
    /// directory.
    ///
    /// # Panics
    /// If a file cannot be written.
    pub async fn screenshot(&self, name: &str) {
        let Some(directory) = std::env::var_os("HOLDFAST_SCREENSHOTS") else {
            return;
        };
        std::fs::create_dir_all(&directory).expect("a directory for screenshots");
        let looks = [("dark", "dark", 1280), ("phone", "light", 390), ("light", "light", 1280)];
        for (look, scheme, width) in looks {
            self.emulate(scheme).await;
            self.resize(width, json!(800)).await;
            let height = "return document.documentElement.scrollHeight";
            self.resize(width, self.run(height, json!([])).await).await;
            let image = self.devtools("Page.captureScreenshot", json!({})).await;
            let image = STANDARD.decode(image["data"].as_str().expect("an image"));
            let file = Path::new(&directory).join(format!("{name}-{look}.png"));
            std::fs::write(file, image.expect("base64")).expect("the screenshot is saved");
        }
        self.devtools("Emulation.clearDeviceMetricsOverride", json!({})).await;
    }

    /// Gives the window the size of a phone's screen.
    pub async fn narrow(&self) {
        self.resize(375, json!(700)).await;
    }

    /// What axe-core finds in the page, in light and dark mode, and whether the page is wider than the window. `axe` is
    /// the text of its script.
    pub async fn barriers(&self, axe: &str) -> Vec<Value> {
        let check = "const found = (await axe.run()).violations.flatMap((rule) => rule.nodes.map((node) => [rule.id, node.html, node.failureSummary]));
            return document.documentElement.scrollWidth > innerWidth ? [...found, 'the page is too wide'] : found;";
        self.run(&format!("{axe}\nreturn null"), json!([])).await;
        let mut all = Vec::new();
        for scheme in ["dark", "light"] {
            self.emulate(scheme).await;
            let found = self.run(&format!("return (async () => {{ {check} }})()"), json!([])).await;
            all.extend(found.as_array().expect("a list").iter().cloned());
        }
        all
    }

    async fn emulate(&self, scheme: &str) {
        let media = json!({ "features": [
            { "name": "prefers-color-scheme", "value": scheme },
            { "name": "prefers-reduced-motion", "value": "reduce" },
        ] });
        self.devtools("Emulation.setEmulatedMedia", media).await;
    }

    async fn resize(&self, width: u32, height: Value) {
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.devtools("Emulation.setDeviceMetricsOverride", size).await;
    }

    /// Runs a script in the page.
    pub async fn run(&self, script: &str, arguments: Value) -> Value {
        self.send("execute/sync", json!({ "script": script, "args": arguments })).await
    }

    /// Everything in which a page can keep a value: its address, its source, its state and the browser's storage.
    pub async fn everything(&self) -> String {
        let script = "return JSON.stringify([location.href, document.documentElement.outerHTML, \
            [...document.querySelectorAll('input, textarea')].map((field) => field.value), \
            {...localStorage}, {...sessionStorage}, document.cookie, history.state])";
        self.run(script, json!([])).await.as_str().unwrap_or_default().to_owned()
    }

    /// Errors and warnings in the browser's console since the last call.
    pub async fn complaints(&self) -> Vec<Value> {
        let log = self.send("se/log", json!({ "type": "browser" })).await;
        let log = log.as_array().into_iter().flatten().cloned();
        log.filter(|entry| entry["level"] != "INFO" && entry["level"] != "DEBUG").collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium outlives a driver that is killed, and sometimes one that is asked to stop.
        let mut end = Command::new("curl");
        end.args(["--silent", "--max-time", "10", "--request", "DELETE"]);
        let _ended = end.arg(&self.session).stdout(Stdio::null()).status();
    }
}
