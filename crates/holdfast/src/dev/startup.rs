//! Startup after the processes run: initialize, unseal, mount the first engine with a secret, and set the root token.
//!
//! Each step polls a condition. It fails with the last error at its deadline, and at once if a server exits. On a busy
//! machine, a write can take effect although its request failed, so every step can be repeated.

use super::DevArgs;
use super::files::{Files, NodeState, State};
use super::nodes::Nodes;
use anyhow::{Context, bail};
use holdfast_cli::output::print_stderr;
use holdfast_client::{CallError, Client, Token};
use serde_json::json;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// Maximum duration of one step of starting a dev cluster, and of one request in it. The response
/// to `sys/init` has the only copy of the keys, so the client must not give up before the server.
const STEP_MAX: Duration = Duration::from_secs(120);
/// The pause between attempts grows within this range, so that they do not starve slow servers.
const PAUSE: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(1);
/// Interval at which a slow step is reported.
const PROGRESS_PERIOD: Duration = Duration::from_secs(5);

/// Waits until every node responds.
pub(super) async fn await_responses(state: &State, nodes: &mut Nodes) -> anyhow::Result<()> {
    for node in &state.nodes {
        let client = client(state, node)?;
        let what = format!("node {} to respond", node.id);
        until(&what, nodes, async || client.sys().seal_status().await).await?;
    }
    Ok(())
}

/// Makes the cluster usable. A new one gets one key share.
pub(super) async fn unseal(
    files: &mut Files,
    nodes: &mut Nodes,
    args: &DevArgs,
) -> anyhow::Result<()> {
    let first = files.state.nodes.first().context("there are no nodes")?;
    let first = client(&files.state, first)?;
    let initialized = until("a leader", nodes, async || first.sys().is_initialized().await);
    let is_new = !initialized.await?;
    if is_new {
        let keys = until("a leader", nodes, async || first.sys().init(1, 1).await).await?;
        files.state.unseal_keys = keys.keys.iter().map(|key| key.to_string()).collect();
        files.state.root_token = Some(keys.root_token.expose().to_owned());
        files.save()?;
    }
    let (Some(share), Some(token)) = (files.state.unseal_keys.first(), &files.state.root_token)
    else {
        bail!(
            "the keys of this cluster are not in {}: start it with --sealed and unseal it yourself",
            files.dir.display()
        );
    };
    for node in &files.state.nodes {
        let client = client(&files.state, node)?;
        let what = format!("node {} to be unsealed", node.id);
        until(&what, nodes, async || {
            let mut status = client.sys().seal_status().await?;
            if status.initialized && status.sealed {
                status = client.sys().unseal(share).await?;
            }
            if status.sealed {
                return Err(CallError::Malformed("still sealed"));
            }
            Ok(())
        })
        .await?;
    }
    let root = first.with_token(Token::new(token.as_str()));
    let hello = json!({ "from": "holdfast dev" });
    let (version, path, body) = match args.vault.dev_kv_v1 {
        true => ("1", "secret/hello", hello),
        false => ("2", "secret/data/hello", json!({ "data": hello })),
    };
    if !args.vault.dev_no_kv {
        enable_kv(&root, nodes, version).await?;
    }
    if is_new && files.state.regions() > 0 {
        until("the audit device", nodes, async || enable_audit(&root).await).await?;
    }
    // Tests that were written for Vault expect an empty mount.
    if is_new && !args.vault.dev_no_kv && !args.dialect.is_vault() {
        until("the first secret", nodes, async || root.write(path, body.clone()).await).await?;
    }
    match args.root_token.as_deref() {
        Some(wanted) if wanted != token => replace_token(files, nodes, &root, wanted).await,
        _ => Ok(()),
    }
}

/// A client of one node, without a token.
fn client(state: &State, node: &NodeState) -> anyhow::Result<Client> {
    let address = match (state.relay, node.api_addr.split_once(':')) {
        (Some(relay), Some((scheme, _))) if node.id == 1 => format!("{scheme}://{}", relay.node),
        _ => node.api_addr.clone(),
    };
    let mut builder = Client::builder().addr(&address).attempts(1).timeout(STEP_MAX);
    if let Some(ca) = &state.ca_cert {
        builder = builder.ca_cert(ca.as_bytes());
    }
    Ok(builder.build()?)
}

/// Mounts KV at `secret/`, if it is not mounted yet.
async fn enable_kv(root: &Client, nodes: &mut Nodes, version: &str) -> anyhow::Result<()> {
    let is_mounted = async || {
        let mounts = root.sys().mounts().await;
        mounts.map(|mounts| mounts.contains_key("secret/"))
    };
    until("the mount secret/", nodes, async || {
        if is_mounted().await? {
            return Ok(());
        }
        let settings = json!({ "type": "kv", "options": { "version": version }, "description": "key/value secrets" });
        let enabled = root.sys().enable("secret", settings).await;
        if enabled.is_err() && is_mounted().await? {
            return Ok(());
        }
        enabled
    })
    .await
}

/// Enables a file audit device, if it is not enabled yet.
async fn enable_audit(root: &Client) -> Result<(), CallError> {
    let devices = root.read("sys/audit").await?.and_then(|it| it.data).unwrap_or_default();
    if !devices.contains_key("file/") {
        let device = json!({ "type": "file", "options": { "file_path": "audit.log" } });
        root.write("sys/audit/file", device).await?;
    }
    Ok(())
}

/// Creates the requested root token, stores it, and revokes the previous one.
async fn replace_token(
    files: &mut Files,
    nodes: &mut Nodes,
    root: &Client,
    wanted: &str,
) -> anyhow::Result<()> {
    let settings =
        json!({ "id": wanted, "policies": ["root"], "no_parent": true, "display_name": "root" });
    let new = root.with_token(Token::new(wanted));
    let is_root = async || {
        let found = new.token_auth().lookup_self().await;
        found.is_ok_and(|token| token.get("policies") == Some(&settings["policies"]))
    };
    let made = until("the root token", nodes, async || {
        let made = root.token_auth().create(settings.clone()).await;
        if made.is_err() && is_root().await {
            return Ok(());
        }
        made.map(drop)
    });
    made.await.context("--root-token")?;
    files.state.root_token = Some(wanted.to_owned());
    files.save()?;
    let what = "the revocation of the previous root token";
    until(what, nodes, async || match root.token_auth().revoke_self().await {
        Err(error) if error.status() == Some(403) => Ok(()),
        revoked => revoked,
    })
    .await
}

/// Repeats `attempt` until it succeeds, a server exits, the error is permanent, or the time limit passes.
async fn until<T>(
    what: &str,
    nodes: &mut Nodes,
    mut attempt: impl AsyncFnMut() -> Result<T, CallError>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    let mut reported = started;
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        if let Some(exit) = nodes.newly_exited().pop() {
            bail!(exit);
        }
        let permanent = error
            .status()
            .is_some_and(|status| (400..500).contains(&status) && status != 429 && status != 412);
        if permanent || started.elapsed() > STEP_MAX {
            return Err(error).with_context(|| format!("failed while waiting for {what}"));
        }
        if reported.elapsed() > PROGRESS_PERIOD {
            reported = Instant::now();
            print_stderr(&format!("Still waiting for {what}: {error}"));
        }
        let pause = (started.elapsed() / 20).clamp(*PAUSE.start(), *PAUSE.end());
        tokio::time::sleep(pause).await;
    }
}
