//! Startup after the processes run: initialize, unseal, mount the first engine with a secret, and set the root token.
//!
//! Each step polls a condition. It fails with the last error at its deadline, and at once if a server exits.

use super::files::{Files, NodeState, State};
use super::nodes::Nodes;
use anyhow::{Context, bail};
use holdfast_client::{CallError, Client, Token};
use serde_json::json;
use std::time::{Duration, Instant};

/// Maximum duration of one step of starting a dev cluster.
const STEP_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(10);
/// Maximum duration of a request to a node while a dev cluster starts.
const CALL_MAX: Duration = Duration::from_secs(5);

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
    root_token: Option<&str>,
) -> anyhow::Result<()> {
    let first = files.state.nodes.first().context("there are no nodes")?;
    let first = client(&files.state, first)?;
    let initialized = until("a leader", nodes, async || {
        first.sys().is_initialized().await
    });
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
    enable_kv(&root, nodes).await?;
    if is_new {
        let (secrets, hello) = (root.kv2("secret"), json!({ "from": "holdfast dev" }));
        until("the first secret", nodes, async || {
            secrets.put("hello", &hello, None).await
        })
        .await?;
    }
    match root_token {
        Some(wanted) if wanted != token => replace_token(files, &root, wanted).await,
        _ => Ok(()),
    }
}

/// A client of one node, without a token.
fn client(state: &State, node: &NodeState) -> anyhow::Result<Client> {
    let mut builder = Client::builder()
        .addr(&node.api_addr)
        .attempts(1)
        .timeout(CALL_MAX);
    if let Some(ca) = &state.ca_cert {
        builder = builder.ca_cert(ca.as_bytes());
    }
    Ok(builder.build()?)
}

/// Mounts KV version 2 at `secret/`, if it is not mounted yet.
async fn enable_kv(root: &Client, nodes: &mut Nodes) -> anyhow::Result<()> {
    until("the mount secret/", nodes, async || {
        if root.sys().mounts().await?.contains_key("secret/") {
            return Ok(());
        }
        let settings = json!({ "type": "kv", "options": { "version": "2" }, "description": "key/value secrets" });
        root.sys().enable("secret", settings).await
    })
    .await
}

/// Creates the requested root token, stores it, and revokes the previous one.
async fn replace_token(files: &mut Files, root: &Client, wanted: &str) -> anyhow::Result<()> {
    let settings =
        json!({ "id": wanted, "policies": ["root"], "no_parent": true, "display_name": "root" });
    let made = root.token_auth().create(settings).await;
    made.context("--root-token")?;
    files.state.root_token = Some(wanted.to_owned());
    files.save()?;
    let revoked = root.token_auth().revoke_self().await;
    revoked.context("cannot revoke the previous root token")
}

/// Repeats `attempt` until it succeeds, a server exits, the error is permanent, or the time limit passes.
async fn until<T>(
    what: &str,
    nodes: &mut Nodes,
    mut attempt: impl AsyncFnMut() -> Result<T, CallError>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + STEP_MAX;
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
        if permanent || Instant::now() > deadline {
            return Err(error).with_context(|| format!("failed while waiting for {what}"));
        }
        tokio::time::sleep(POLL).await;
    }
}
