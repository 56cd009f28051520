//! Agents of both releases that are never restarted, with a restricted role in a child namespace, and a writer behind one.

use super::site::{PATIENCE, Site};
use holdfast_tests::{Http, Process, binary, free_address, until};
use serde_json::json;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

const AGENTS: [&str; 2] = ["previous", "current"];
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
const CONFIG: &str = r#"
auto_auth {
  method "approle" {
    max_backoff = "2s"
    config {
      role_id_file_path = "role_id"
      secret_id_file_path = "secret_id"
      remove_secret_id_file_after_reading = false
    }
  }
}
template_config { static_secret_render_interval = "1s" }
template {
  contents = "{{ with secret \"app/config\" }}{{ .Data.data.version }}{{ end }}"
  destination = "NAME.conf"
}
listener "tcp" {
  address = "ADDRESS"
  tls_disable = true
}
api_proxy { use_auto_auth_token = true }
"#;

pub(super) struct Applications {
    _agents: [Process; 2],
    proxy: Http,
    writer: JoinHandle<()>,
    /// The result of each write so far.
    writes: watch::Receiver<Vec<Result<(), String>>>,
    /// The writes that may have failed or been lost.
    disaster: Range<usize>,
    version: u32,
}

impl Applications {
    pub(super) async fn start(site: &Site, release: &Path) -> Self {
        let (operator, home) = (&site.operator, &site.operator.home);
        fs::write(
            home.join("app.hcl"),
            r#"path "app/data/*" { capabilities = ["create", "read", "update"] }"#,
        )
        .unwrap();
        operator.run("namespace create shop").await;
        for line in [
            "secrets enable --path app kv-v2",
            "kv put app/config version=0",
            "policy write app app.hcl",
            "auth enable approle",
            "write auth/approle/role/app token_policies=app token_ttl=1h",
        ] {
            operator.run(&format!("{line} --namespace shop")).await;
        }
        for (field, line) in [
            ("role_id", "read shop/auth/approle/role/app/role-id"),
            ("secret_id", "write -f shop/auth/approle/role/app/secret-id"),
        ] {
            fs::write(home.join(field), operator.run(&format!("{line} --field {field}")).await)
                .unwrap();
        }
        let address = free_address();
        let agents =
            [(AGENTS[0], release.to_owned(), free_address()), (AGENTS[1], binary(), address)].map(
                |(name, program, address)| {
                    let config = home.join(name).with_extension("hcl");
                    fs::write(
                        &config,
                        CONFIG.replace("NAME", name).replace("ADDRESS", &address.to_string()),
                    )
                    .unwrap();
                    let mut command = Command::new(program);
                    command
                        .args(["agent", "--config"])
                        .arg(&config)
                        .current_dir(home)
                        .env_clear()
                        .envs(operator.clock.clone())
                        .env("HOLDFAST_ADDR", &operator.address)
                        .env("HOLDFAST_CACERT", "agents.pem")
                        .env("HOLDFAST_NAMESPACE", "shop");
                    Process::start(command, &config.with_extension("log"))
                },
            );
        let proxy =
            Http::new(&format!("http://{address}")).with_header("X-Vault-Namespace", "shop");
        until("the proxy", PATIENCE, || proxy.try_send("GET", "app/data/config", None)).await;
        let (results, writes) = watch::channel(Vec::new());
        Self {
            _agents: agents,
            writer: tokio::spawn(write_numbers(proxy.clone(), results)),
            proxy,
            writes,
            disaster: 0..0,
            version: 0,
        }
    }

    async fn after_next_write(&mut self) -> usize {
        let before = self.writes.borrow().len();
        let next = self.writes.wait_for(|all| all[before..].contains(&Ok(())));
        let count = tokio::time::timeout(PATIENCE, next).await.map(|all| all.unwrap().len());
        count.unwrap_or_else(|_| panic!("writes fail: {:?}", self.writes.borrow().last()))
    }

    /// The work must archive all earlier writes.
    pub(super) async fn during_a_disaster(&mut self, work: impl Future<Output = ()>) {
        let start = self.writes.borrow().len();
        work.await;
        self.disaster = start..self.after_next_write().await;
    }

    /// Both agents render a new secret, and no write has failed.
    pub(super) async fn are_served(&mut self, site: &Site) {
        self.version += 1;
        let version = self.version.to_string();
        site.operator.run(&format!("kv put app/config version={version} --namespace shop")).await;
        for name in AGENTS {
            let read = |kind| {
                fs::read_to_string(site.operator.home.join(name).with_extension(kind))
                    .unwrap_or_default()
            };
            until(&format!("the {name} agent"), PATIENCE, async || {
                (read("conf") == version).then_some(()).ok_or_else(|| read("log"))
            })
            .await;
        }
        self.after_next_write().await;
        // The index in the key of a write can be that of the lost cluster.
        for (number, result) in self.writes.borrow().iter().enumerate() {
            assert!(
                result
                    .as_ref()
                    .err()
                    .is_none_or(|error| self.disaster.contains(&number)
                        && !error.contains("required index")),
                "write {number}: {result:?}"
            );
        }
    }

    pub(super) async fn have_their_writes(&self) {
        let count = self.writes.borrow().len();
        for number in (0..count).filter(|number| !self.disaster.contains(number)) {
            let secret = self.proxy.data(&format!("app/data/{number}")).await;
            assert_eq!(secret["data"]["number"], number);
            assert_eq!(secret["metadata"]["version"], 1, "written once");
        }
    }
}

impl Drop for Applications {
    fn drop(&mut self) {
        self.writer.abort();
    }
}

async fn write_numbers(proxy: Http, results: watch::Sender<Vec<Result<(), String>>>) {
    let mut pace = tokio::time::interval(WRITE_INTERVAL);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for number in 0..u32::MAX {
        pace.tick().await;
        let body = json!({ "data": { "number": number } });
        let result = match proxy.try_send("POST", &format!("app/data/{number}"), Some(body)).await {
            Ok(response) if response.status == 200 => Ok(()),
            Ok(response) => Err(response.text),
            Err(error) => Err(error.to_string()),
        };
        results.send_modify(|all| all.push(result));
    }
}
