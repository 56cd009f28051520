//! Key holders in Chromium at the size of a phone, each with a virtual authenticator.

use super::deploy::{save, unseal};
use crate::recipients::run;
use crate::snapshots;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use holdfast_tests::{
    Browser, CHROMEDRIVER, Cluster, Http, are_installed, files_containing, until,
};
use serde_json::{Value as Json, json};
use std::time::Duration;
use tempfile::TempDir;

const MARKUP: &str = "<i>Dan</i> & Zoë";
/// A page in the background does not poll.
const BACKGROUND: &str =
    "Object.defineProperty(document, 'hidden', { value: arguments[0], configurable: true })";

/// The key holders' page. Chromium resolves every name below `localhost` itself.
fn link(cluster: &Cluster, id: usize, host: &str) -> String {
    cluster.nodes[id - 1].api.replace("127.0.0.1", host) + "/ui/key-holders"
}

/// Waits until every running node shows a value in `sys/ceremonies`.
async fn await_state(cluster: &Cluster, pointer: &str, value: Json) {
    for node in cluster.nodes.iter().filter(|node| node.runs()) {
        until(pointer, Duration::from_mins(1), || async {
            let state = cluster.http(node.id).get("sys/ceremonies").await;
            state.body.pointer(pointer).filter(|shown| **shown == value).map(drop).ok_or(state.text)
        })
        .await;
    }
}

struct Phone {
    browser: Browser,
    page: String,
    files: TempDir,
    line: String,
    fingerprint: String,
    recovery_file: String,
}

impl Phone {
    async fn enroll(browser: Browser, page: String, name: &str) -> Self {
        let shot = |step| format!("holder-{step}-{}", name.replace(MARKUP, "Dan"));
        browser.open(&format!("{page}/enroll")).await;
        browser.fill("#start:not([hidden]) #name", name).await;
        browser.screenshot(&shot("enroll")).await;
        browser.tap("#passkey").await;
        browser.tap("#check-passkey").await;
        let files = tempfile::tempdir().expect("a directory");
        let file = save(&browser, "#download", files.path()).await;
        browser.screenshot(&shot("recovery-key")).await;
        browser.tap("#saved").await;
        let recovery_file = file.display().to_string();
        browser.fill("#key-file", &recovery_file).await;
        browser.wait_for("#line", name).await;
        browser.screenshot(&shot("line")).await;
        let line = browser.text("#line").await;
        let fingerprint = browser.text("#fingerprint").await;
        Self { browser, page, files, line, fingerprint, recovery_file }
    }

    async fn expect(&self, button: &str, message: &str) {
        self.browser.tap(button).await;
        self.browser.wait_for("#holder:enabled #message", message).await;
    }

    async fn with_passkey(&self) -> &Self {
        self.browser.open(&self.page).await;
        self.browser.tap("#passkey").await;
        self.browser.wait_for("#holder", ", with your passkey").await;
        self
    }

    async fn with_recovery_key(&self, page: &str) -> &Self {
        self.browser.open(page).await;
        self.expect("#passkey", "No passkey was used").await;
        self.browser.fill("#key-file", &self.recovery_file).await;
        self
    }

    async fn approve(&self, kind: &str, shown: &str, message: &str) {
        let (browser, card) = (&self.browser, format!("#ceremony-{kind}"));
        browser.wait_for(&card, shown).await;
        browser.screenshot(&format!("holder-{kind}")).await;
        if !matches!(kind, "unseal" | "verify-shares") {
            browser.tap(&format!("{card} input")).await;
        }
        self.expect(&format!("{card} .primary"), message).await;
    }

    async fn propose(&self, leaving: &str, joining: &Self) {
        self.browser.tap(&format!("#leaving [value={leaving}]")).await;
        self.browser.fill("#joining", &joining.line).await;
        self.browser.wait_for("#replace", &joining.fingerprint).await;
        self.browser.tap("#compared").await;
        self.expect("#replace button", "counted").await;
    }

    /// The share that the holder never sees, decrypted with the recovery key.
    async fn share(&self) -> Vec<u8> {
        let script = "const load = (name) => import(`/ui/assets/holders/${name}.js`);
            const [keys, { cluster }, { HolderSession }] = await Promise.all(['keys', 'page', 'session'].map(load));
            const session = new HolderSession(await keys.parseKeyFile(arguments[0], cluster), cluster);
            return [...await session.decryptShare((await session.send()).status.shares[0])];";
        let key = std::fs::read_to_string(&self.recovery_file).expect("a key");
        serde_json::from_value(self.browser.run(script, json!([key])).await).expect("bytes")
    }
}

#[tokio::test]
async fn named_holders_finish_every_ceremony_and_no_share_is_exposed() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let mut cluster = Cluster::uninitialized(3).await;
    let enroll = async |id, name| {
        let page = link(&cluster, id, "vault.localhost");
        let browser = Browser::phone().await.with_authenticator(true).await;
        Phone::enroll(browser, page, name).await
    };
    let (alice, bob, carol) =
        tokio::join!(enroll(1, "Alice"), enroll(2, "Bob"), enroll(3, "Carol"));
    initialize_and_restart(&mut cluster, [&alice, &bob, &carol]).await;
    let mut shares = join_all([&alice, &bob, &carol].map(Phone::share)).await;

    prove_custody(&cluster, [&alice, &bob, &carol]).await;

    let (_kept, retired) = (carol.files, carol.recovery_file);
    let dan = Phone::enroll(carol.browser, carol.page, MARKUP).await;
    replace_carol(&cluster, [&alice, &bob, &dan]).await;
    shares.extend(join_all([&alice, &bob, &dan].map(Phone::share)).await);
    dan.browser.tap("#lock").await;
    dan.browser.tap("#key-text").await;
    dan.browser.fill("#key-file", &retired).await;
    dan.browser.wait_for("#message.bad", "holder").await;

    let token = generate_root(&cluster, &alice, &bob).await;
    let restored = restore(&cluster, &token, [&alice, &dan]).await;
    dan.browser.sign_in(&cluster.nodes[0].api, &token, "").await;
    dan.browser.open(&link(&cluster, 1, "127.0.0.1")).await;
    dan.browser.wait_for("#plain .entries", MARKUP).await;
    dan.browser.screenshot("holders-for-operators").await;

    cluster.node(2).kill();
    cluster.node(3).kill();
    await_state(&cluster, "/recovery/approvals", json!(0)).await;
    alice.browser.open(&format!("{}?ceremony=recover", alice.page)).await;
    alice.browser.tap("#passkey").await;
    alice.approve("recover", "Removed", "counted").await;

    let exposed = async |shares: &[Vec<u8>]| {
        let sent = join_all([&alice, &bob, &dan].map(|phone| phone.browser.requests())).await;
        std::fs::write(cluster.dir().join("requests"), sent.concat()).expect("a file");
        let texts = shares.iter().flat_map(|share| [hex::encode(share), STANDARD.encode(share)]);
        let needles = texts.map(String::into_bytes).chain(shares.to_vec());
        let search =
            |needle: Vec<u8>| [&cluster, &restored].map(|one| files_containing(one.dir(), &needle));
        needles.flat_map(search).flatten().collect::<Vec<_>>()
    };
    let found = exposed(&shares).await;
    assert!(found.is_empty(), "{found:?}");
    // The shares are real, and the search finds one that is typed into a form.
    bob.browser.open(&alice.page).await;
    bob.browser.tap(".ceremony [name=key]").await;
    bob.browser.fill(".ceremony [name=key]", &hex::encode(&shares[4])).await;
    bob.browser.follow("button[value=recover]").await;
    await_state(&cluster, "/has_leader", json!(true)).await;
    assert_eq!(exposed(&shares[4..5]).await, [cluster.dir().join("requests")]);
}

async fn initialize_and_restart(cluster: &mut Cluster, phones: [&Phone; 3]) {
    let [alice, bob, carol] = phones;
    let lines = phones.map(|phone| phone.line.as_str()).join("\n");
    cluster.leader().await;
    alice.browser.open(&alice.page).await;
    let form = [("holders", &*lines), ("threshold", "2"), ("display_name", "production")];
    alice.browser.submit("init", &form).await;
    assert_eq!(alice.browser.text("#made-2").await, bob.fingerprint);
    cluster.keys.root_token = alice.browser.text("#made-4").await;
    await_state(cluster, "/initialized", json!(true)).await;
    for (second, restarts) in [(carol, false), (bob, true)] {
        if restarts {
            cluster.nodes.iter_mut().for_each(holdfast_tests::Node::kill);
            for id in 1..=3 {
                cluster.start(id).await;
            }
        }
        await_state(cluster, "/pending/0/sealed_nodes", json!([1, 2, 3])).await;
        tokio::join!(alice.with_passkey(), second.with_passkey());
        alice.approve("unseal", "Whom to call", "counted").await;
        second.approve("unseal", "✓ Alice", "unsealed").await;
        await_state(cluster, "/pending", json!([])).await;
    }
    // The page's own requests are not cross-origin.
    let cors = json!({ "allowed_origins": "https://app.example" });
    cluster.root(1).post("sys/config/cors", cors).await.expect(204);
}

async fn prove_custody(cluster: &Cluster, [alice, bob, carol]: [&Phone; 3]) {
    carol.browser.lose_passkeys().await;
    carol.with_recovery_key(&carol.page).await;
    carol.browser.wait_for("#you", "recovery key").await;
    // As behind a load balancer, the challenge comes from another node. It serves once.
    let challenge = cluster.http(1).get("sys/ceremonies/challenge").await.text;
    let script = "const real = fetch;
        window.fetch = async (url, options) => url.endsWith('challenge') ? new Response(arguments[0]) : real(url, options)";
    carol.browser.run(BACKGROUND, json!([true])).await;
    carol.browser.run(script, json!([challenge])).await;
    for phone in [carol, bob, alice] {
        phone.browser.wait_for("#idle:not([hidden])", "Nothing").await;
        phone.expect("#prove", "recorded").await;
    }
    alice.browser.wait_for("#custody", "3 of 3").await;
    alice.browser.wait_for("#custody", "recovery key").await;
    alice.browser.screenshot("holder-custody").await;
    carol.expect("#prove", "used before").await;
}

async fn replace_carol(cluster: &Cluster, [alice, bob, dan]: [&Phone; 3]) {
    alice.propose("Carol", dan).await;
    bob.browser.tap("#look-again").await;
    bob.approve("rekey", &dan.fingerprint, "created").await;
    assert!(!bob.browser.has("#handouts *, main i").await);
    await_state(cluster, "/pending/0/ceremony/kind", json!("verify-shares")).await;
    for (phone, message) in [(alice, "counted"), (bob, "counted"), (dan, "active")] {
        phone.with_passkey().await;
        phone.approve("verify-shares", MARKUP, message).await;
    }
    await_state(cluster, "/pending", json!([])).await;
}

async fn generate_root(cluster: &Cluster, alice: &Phone, bob: &Phone) -> String {
    let (root, path) = (cluster.root(2), "sys/generate-root/attempt");
    root.post(path, json!({})).await.expect(200);
    await_state(cluster, "/pending/0/required", json!(2)).await;
    tokio::join!(alice.with_passkey(), bob.with_passkey());
    // Bob taps on a ceremony that has been replaced.
    bob.browser.run(BACKGROUND, json!([true])).await;
    root.delete(path).await.expect(204);
    alice.expect("#start-root", "counted").await;
    await_state(cluster, "/pending/0/required", json!(2)).await;
    bob.approve("generate-root", "one-time password", "changed").await;
    bob.browser.run(BACKGROUND, json!([false])).await;
    bob.browser.wait_for("#ceremonies > :disabled", "one-time password").await;
    bob.browser.screenshot("holder-changed").await;
    bob.browser.tap("#look-again").await;
    bob.approve("generate-root", "goes toAlice", "ready").await;
    alice.browser.tap("#show-token").await;
    alice.browser.wait_for("#token", "hfs.").await;
    alice.browser.text("#token").await
}

async fn restore(cluster: &Cluster, token: &str, phones: [&Phone; 2]) -> Cluster {
    let new = Cluster::uninitialized(1).await;
    new.leader().await;
    let file = new.dir().join("snapshot").display().to_string();
    let (save, restore) = (["save", &file], ["restore", &file, "--yes"]);
    for (at, token, args) in [(cluster, token, &save[..]), (&new, "", &restore)] {
        holdfast_tests::must_succeed(snapshots::command(&at.nodes[0].api, token, args).into())
            .await;
    }
    await_state(&new, "/named", json!(true)).await;
    let page = link(&new, 1, "restored.localhost");
    for (phone, message) in phones.into_iter().zip(["counted", "unsealed"]) {
        phone.with_recovery_key(&page).await;
        phone.approve("unseal", "Bob", message).await;
    }
    await_state(&new, "/sealed", json!(false)).await;
    new
}

#[tokio::test]
async fn lost_phone_is_replaced_against_the_will_of_its_finder() {
    if !are_installed(&[CHROMEDRIVER]) {
        return;
    }
    let mut cluster = Cluster::uninitialized(1).await;
    let enroll = async |name| {
        Phone::enroll(
            Browser::phone().await.with_authenticator(true).await,
            link(&cluster, 1, "vault.localhost"),
            name,
        )
        .await
    };
    let (alice, lost, carol) = tokio::join!(enroll("Alice"), enroll("Carol"), enroll("Carol"));
    let bob = enroll("Bob").await;
    cluster.leader().await;
    let init = json!({ "holders": [alice.line, bob.line, lost.line], "secret_threshold": 2 });
    cluster.keys.root_token = cluster.http(1).post("sys/init", init).await.body["root_token"]
        .as_str()
        .unwrap()
        .to_owned();
    for (phone, message) in [(&alice, "counted"), (&bob, "unsealed")] {
        phone.with_passkey().await.approve("unseal", "have started", message).await;
    }
    let root = cluster.root(1);
    for is_cancelled in [true, false] {
        // The finder proposes something else first.
        lost.with_passkey().await.propose("Carol", &lost).await;
        alice.with_passkey().await.propose("Carol", &carol).await;
        bob.with_passkey().await.approve("rekey-1", "Proposed byAlice", "created").await;
        alice.with_passkey().await.approve("verify-shares", "new keys", "counted").await;
        if is_cancelled {
            root.delete("sys/rekey/init").await.expect(204);
            alice.browser.wait_for("#message.bad", "no key was revoked").await;
            bob.browser.wait_for("#outcomes", "cancelled by the operator root").await;
        }
    }
    lost.with_passkey().await.browser.wait_for("#ceremonies", "This is your old key").await;
    assert!(!lost.browser.has("#ceremonies button").await);
    let share = json!({ "key": hex::encode(lost.share().await) });
    for path in ["sys/rekey/init", "sys/rekey/verify"] {
        let refusal = cluster.http(1).send("DELETE", path, Some(share.clone())).await.expect(400);
        assert!(refusal.text.contains("only their own"));
    }
    finish_after_a_seal(&root, [&alice, &bob, &carol, &lost], &share).await;
}

async fn finish_after_a_seal(root: &Http, [alice, bob, carol, lost]: [&Phone; 4], share: &Json) {
    root.post("sys/seal", json!({})).await.expect(204);
    alice.with_passkey().await.approve("unseal", "An operator sealed", "counted").await;
    alice.expect("#ceremonies button.bad", "withdrawn").await;
    alice.approve("unseal", "0 of 2", "counted").await;
    root.post("sys/unseal", json!({ "reset": true, "key": share["key"] })).await.expect(200);
    carol.with_passkey().await.approve("unseal", "✓ Alice", "unsealed").await;
    for (phone, message) in [(&carol, "counted"), (&bob, "active")] {
        phone.with_passkey().await.approve("verify-shares", "new keys", message).await;
    }
    carol.browser.wait_for("#message.good", "no longer work").await;
    lost.browser.open(&lost.page).await;
    lost.expect("#passkey", "no key holder").await;
    prove_recovery_keys(root, bob, [alice, carol]).await;
}

async fn prove_recovery_keys(root: &Http, bob: &Phone, others: [&Phone; 2]) {
    root.post("sys/storage/raft/snapshot-auto/config/daily", json!({ "interval": "24h" }))
        .await
        .expect(204);
    for (phone, missing) in others.into_iter().zip([2, 1]) {
        let metrics = root.get("sys/metrics?format=prometheus").await.text;
        assert!(metrics.contains(&format!("recovery_missing {missing}")), "{metrics}");
        bob.browser.wait_for("#custody .notice.warn", "recovery key").await;
        phone.browser.lose_passkeys().await;
        phone.with_recovery_key(&phone.page).await.browser.wait_for("#you", "recovery key").await;
        phone.expect("#prove", "recorded").await;
    }
    bob.browser.wait_for("#custody .notice.good", "Yes").await;
}

#[tokio::test]
async fn holders_without_passkeys_are_told_why_and_use_files() {
    if !are_installed(&[CHROMEDRIVER, "/usr/bin/gpg", "/usr/bin/age"]) {
        return;
    }
    let cluster = Cluster::uninitialized(1).await;
    let browser = refused_passkeys(&cluster).await;
    let (home, page) = (cluster.dir(), link(&cluster, 1, "127.0.0.1"));
    browser.open(&format!("{page}/enroll")).await;
    browser.wait_for("#message", "IP address").await;
    browser.fill("#name", "Alice").await;
    browser.tap("#without-passkey").await;
    let key = save(&browser, "#download", &home.join("key")).await;
    let shell = |line: &str| String::from_utf8(run("sh", home, &["-ec", line], b"")).expect("text");
    browser.tap("#saved").await;
    browser.fill("#key-text", &shell("age-keygen | tail -1")).await;
    browser.wait_for("#message", "another key").await;
    browser.fill("#key-file", &key.to_string_lossy()).await;
    let age = shell("age-keygen -y key/*");
    browser.wait_for("#line", age.trim()).await;

    shell("gpg --batch --passphrase '' --quick-generate-key bob@example future-default");
    let keys = shell("gpg --armor --export") + &age;
    cluster.leader().await;
    browser.open(&page).await;
    let form = [("shares", "2"), ("threshold", "2"), ("recipients", &keys)];
    browser.submit("init", &form).await;
    save(&browser, "#file-1", &home.join("1")).await;
    save(&browser, "#file-2", &home.join("2")).await;
    let shares = ["gpg -d 1/*; gpgconf --kill all", "age -d -i key/* 2/*"].map(shell);
    let http = cluster.http(1);
    unseal(&browser, &cluster.nodes[0].api, &http, 1, &shares).await;
    assert_eq!(browser.text("#share-set").await.len(), 39);

    browser.submit("start-root", &[("key", &shares[0])]).await;
    let otp = browser.text("#made-1").await;
    browser.open(&page).await;
    browser.fill(".ceremony [name=key]", &shares[1]).await;
    browser.follow("button[value=generate-root]").await;
    let form = [("encoded", &*browser.text("#made-1").await), ("otp", &otp)];
    browser.open(&page).await;
    browser.submit("decode", &form).await;
    let root = http.with_token(&browser.text("#made-1").await);
    root.get("sys/mounts").await.expect(200);
}

async fn refused_passkeys(cluster: &Cluster) -> Browser {
    let expect = async |browser: &Browser, problem| {
        browser.fill("#start:not([hidden]) #name", "Alice").await;
        browser.tap("#passkey").await;
        browser.wait_for("#message", problem).await;
    };
    let mut untrusted = Cluster::configured_for_load(1);
    let (browser, ()) = tokio::join!(Browser::phone(), untrusted.start(1));
    let page = |cluster, host| link(cluster, 1, host) + "/enroll";
    browser.open(&page(cluster, "vault.test")).await;
    browser.wait_for("#message", "HTTPS").await;
    browser.open(&page(&untrusted, "vault.test")).await;
    browser.tap("#details-button").await;
    browser.tap("#proceed-link").await;
    expect(&browser, "certificate").await;
    let browser = browser.with_authenticator(false).await;
    browser.open(&page(cluster, "localhost")).await;
    expect(&browser, "PRF").await;
    browser
}
