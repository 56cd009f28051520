//! Records the results of the corpus with the real Vault:
//!
//! ```sh
//! VAULT_BIN=$(which vault) cargo test -p holdfast-agent --lib -- --ignored record
//! ```

use super::corpus::{ARROW, Case, files, result};
use super::mock;
use holdfast_client::{Client, Token};
use serde_json::{Value as Json, json};
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;
use tokio::process::{Child, Command};

fn vault(dir: &Path, arguments: &[&str]) -> Child {
    let log = fs::File::create(dir.join(format!("{}.log", arguments[0]))).unwrap();
    let mut command = Command::new(std::env::var_os("VAULT_BIN").expect("VAULT_BIN"));
    command.args(arguments).current_dir(dir).kill_on_drop(true);
    command.env_clear().env("HOME", dir).env("CHECKPOINT_DISABLE", "1");
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command.stdout(log.try_clone().unwrap()).stderr(log);
    command.spawn().unwrap()
}

async fn until(condition: impl AsyncFn() -> bool) {
    let deadline = std::time::Instant::now() + Duration::from_secs(120);
    while !condition().await {
        assert!(
            std::time::Instant::now() < deadline,
            "Vault is not ready, or a template waits for a secret that does not exist"
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Gives Vault what the mock has.
async fn fill(address: &str) {
    let client = Client::builder().addr(address).token(Token::new("root")).build().unwrap();
    until(async || client.read("secret/config").await.is_ok_and(|found| found.is_some())).await;
    let root = json!({ "common_name": "Test", "key_type": "ec", "ttl": "48h" });
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" });
    for (path, body) in [
        ("sys/mounts/old", json!({ "type": "kv" })),
        ("sys/mounts/pki", json!({ "type": "pki" })),
        ("pki/root/generate/internal", root),
        ("pki/roles/web", role),
    ] {
        client.write(path, body).await.unwrap();
    }
    for (path, data) in mock::secrets() {
        let (path, body) = match path.strip_prefix("secret/") {
            Some(name) => (format!("secret/data/{name}"), json!({ "data": data })),
            None => (path, data),
        };
        client.write(&path, body).await.unwrap();
    }
}

/// The `template` block of a case. Without `error_fatal`, one agent renders all cases.
fn block(dir: &Path, number: usize, case: &Case) -> Json {
    fs::write(dir.join(format!("{number}.in")), &case.source.text).unwrap();
    let (left, right) = case.source.delimiters.clone().unwrap();
    json!({
        "source": format!("./{number}.in"),
        "destination": format!("{number}.out"),
        "left_delimiter": left,
        "right_delimiter": right,
        "error_on_missing_key": case.source.fails_on_missing_key,
        "error_fatal": false,
    })
}

#[tokio::test]
#[ignore = "needs Vault in VAULT_BIN, and rewrites the corpus"]
async fn record_the_corpus() {
    let temporary = tempfile::tempdir().unwrap();
    let (dir, files) = (temporary.path(), files());
    let listen = std::env::var("VAULT_DEV_LISTEN_ADDRESS").unwrap_or_else(|_| {
        TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
    });
    let flags = ["-dev-root-token-id=root", &format!("-dev-listen-address={listen}")];
    let _server = vault(dir, &["server", "-dev", "-dev-no-store-token", flags[0], flags[1]]);
    let address = format!("http://{listen}");
    fill(&address).await;

    let cases = files.iter().flat_map(|(_, text)| text.lines()).filter_map(Case::parse).enumerate();
    let mut open: Vec<(usize, Json)> =
        cases.map(|(at, case)| (at, block(dir, at, &case))).collect();
    let output = |number: usize| fs::read(dir.join(format!("{number}.out"))).ok();
    fs::write(dir.join("token"), "root").unwrap();
    // The agent crashes when a template fails for the second time, so it is started for the rest.
    while !open.is_empty() {
        let blocks: Vec<&Json> = open.iter().map(|(_, block)| block).collect();
        let method = json!({ "type": "token_file", "config": { "token_file_path": "token" } });
        let config = json!({ "vault": { "address": address }, "auto_auth": { "method": [method] }, "template": blocks });
        fs::write(dir.join("agent.json"), config.to_string()).unwrap();
        let mut agent = vault(dir, &["agent", "-config=agent.json", "-log-level=warn"]);
        let undecided = || {
            let log = fs::read(dir.join("agent.log")).unwrap();
            let log = String::from_utf8_lossy(&log);
            let mut open = open.clone();
            open.retain(|(at, _)| output(*at).is_none() && !log.contains(&format!("./{at}.in")));
            open
        };
        tokio::select! {
            _ = agent.wait() => {}
            () = until(async || undecided().is_empty()) => {}
        }
        let rest = undecided();
        assert!(rest.len() < open.len(), "the agent does not start");
        open = rest;
    }

    let mut results = (0..).map(|number| result(output(number).as_deref()));
    for (path, text) in files {
        let lines = text.lines().map(|line| match Case::parse(line) {
            Some(case) => format!("{}{ARROW}{}\n", case.written, results.next().unwrap()),
            None => format!("{line}\n"),
        });
        fs::write(path, lines.collect::<String>()).unwrap();
    }
}
