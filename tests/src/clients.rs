//! Runs third-party clients as programs, directly or behind the agent.

use crate::{Cluster, Http, Process, free_address, try_until};
use anyhow::{Context, ensure};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// Time limit for the tests of one client.
const DEADLINE: Duration = Duration::from_secs(180);
const AGENT_WAIT_MAX: Duration = Duration::from_secs(30);
const SOURCES: &str = env!("CARGO_MANIFEST_DIR");
const GUIDE_NODES: &str = "https://node1:8200,https://node2:8200,https://node3:8200";
const GUIDE_LISTENER: &str = "127.0.0.1:8100";

/// Runs the tests of a client to the end.
///
/// # Panics
/// If they fail or take too long. The message contains their output.
pub async fn must_succeed(mut command: Command) {
    command.stdin(Stdio::null()).kill_on_drop(true);
    let run = tokio::time::timeout(DEADLINE, command.output()).await;
    let ended =
        run.expect("the client's tests must end in time").expect("the client's tests must start");
    assert!(
        ended.status.success(),
        "{}\n{}",
        String::from_utf8_lossy(&ended.stdout),
        String::from_utf8_lossy(&ended.stderr)
    );
}

/// The first code block in this language in the guide to other languages.
fn recipe(language: &str) -> anyhow::Result<String> {
    let page = fs::read_to_string(format!("{SOURCES}/../docs/guides/other-languages.md"))?;
    let start = format!("{language}\n");
    let block = page.split("```").find_map(|part| part.strip_prefix(&start));
    Ok(block.context("the guide has no such recipe")?.to_owned())
}

impl Cluster {
    /// Builds a package or a file in the module of Vault's Go client. Returns the program.
    pub async fn build_go(&self, go: &Path, source: &Path) -> anyhow::Result<PathBuf> {
        let program = self.dir().join("go-client");
        let mut build = Command::new(go);
        build.current_dir(format!("{SOURCES}/clients/go"));
        build.args(["build", "-mod=readonly", "-buildvcs=false", "-o"]);
        build.arg(&program).arg(source).kill_on_drop(true);
        let built = tokio::time::timeout(DEADLINE, build.output()).await??;
        let errors = String::from_utf8_lossy(&built.stderr);
        ensure!(built.status.success(), "go build failed: {errors}");
        Ok(program)
    }

    /// Starts an agent with the configuration from the guide to other languages, and waits for its login. Returns the
    /// process, which ends with the calling thread, and the URL of its API proxy.
    ///
    /// # Errors
    /// If the cluster has no TLS, or the agent does not log in.
    pub async fn start_agent(
        &self,
        policy: &str,
        max_ttl: &str,
    ) -> anyhow::Result<(Process, String)> {
        let (root, dir) = (self.root(1), self.dir());
        let role = json!({ "role_id": "app", "token_policies": "app", "token_ttl": max_ttl, "token_max_ttl": max_ttl });
        let _may_exist = root.post("sys/auth/approle", json!({ "type": "approle" })).await;
        let policy = json!({ "policy": policy });
        root.post("sys/policies/acl/app", policy).await.expect(204);
        root.post("auth/approle/role/app", role).await.expect(204);
        let issued = root.post("auth/approle/role/app/secret-id", json!({})).await;
        let secret_id = issued.body["data"]["secret_id"].as_str();
        fs::write(dir.join("role-id"), "app")?;
        fs::write(dir.join("secret-id"), secret_id.context("no secret ID")?)?;
        fs::write(dir.join("ca.pem"), self.api_ca.as_ref().context("no TLS")?)?;

        let listen = free_address().to_string();
        let nodes: Vec<&str> = self.nodes.iter().map(|node| node.api.as_str()).collect();
        let mut config = recipe("hcl")?;
        for (shown, actual) in [(GUIDE_NODES, &nodes.join(",")), (GUIDE_LISTENER, &listen)] {
            ensure!(config.contains(shown), "the guide does not use {shown}");
            config = config.replace(shown, actual);
        }
        fs::write(dir.join("agent.hcl"), config)?;
        let mut command = std::process::Command::new("setpriv");
        command.arg("--pdeathsig=KILL").arg(&self.nodes[0].binary);
        command.args(["agent", "--config", "agent.hcl"]);
        command.current_dir(dir).env_clear().env("HOME", dir);
        command.env("AWS_EC2_METADATA_DISABLED", "true");
        let agent = Process::start(command, &dir.join("agent.log"));
        let url = format!("http://{listen}");
        try_until("the agent's login", AGENT_WAIT_MAX, || agent_token(&url)).await?;
        Ok((agent, url))
    }

    /// Saves the guide's recipe in this language. Returns its path.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn save_recipe(&self, language: &str) -> PathBuf {
        let path = self.dir().join("recipe").with_extension(language);
        fs::write(&path, recipe(language).expect("a recipe")).expect("a file");
        path
    }

    /// Runs a recipe repeatedly until the agent's token is past its maximum TTL, and once after revoking the next token.
    ///
    /// # Errors
    /// If the agent does not start, or its token does not expire.
    ///
    /// # Panics
    /// If a run does not print the secret.
    pub async fn check_recipe(&self, program: &Path, args: &[&Path]) -> anyhow::Result<()> {
        let root = self.root(1);
        let secret = json!({ "data": { "username": "shop" } });
        root.post("secret/data/app/db", secret).await.expect(200);
        let policy = r#"path "secret/data/app/*" { capabilities = ["read"] }"#;
        let (_agent, url) = self.start_agent(policy, "6s").await?;
        let run = async |when: &str| {
            let mut command = Command::new(program);
            command.args(args).env_clear().env("VAULT_ADDR", &url);
            let output = command.env("HOME", self.dir()).output().await;
            let has_read = output.as_ref().is_ok_and(|it| it.stdout == b"shop\n");
            assert!(has_read, "{when}: {output:?}");
        };
        let first = root.with_token(&agent_token(&url).await?);
        try_until("the first token to expire", AGENT_WAIT_MAX, || async {
            let status = first.get("auth/token/lookup-self").await.status;
            run("around the maximum TTL").await;
            (status == 403).then_some(()).ok_or(status)
        })
        .await?;
        let current = json!({ "token": agent_token(&url).await? });
        root.post("auth/token/revoke", current).await.expect(204);
        run("after the revocation").await;
        Ok(())
    }
}

async fn agent_token(url: &str) -> anyhow::Result<String> {
    let proxy = Http::new(url);
    let found = proxy.try_send("GET", "auth/token/lookup-self", None).await?;
    let token = found.body["data"]["id"].as_str();
    Ok(token.context(found.status)?.to_owned())
}
