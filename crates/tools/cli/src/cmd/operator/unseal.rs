//! `holdfast operator unseal`.

use crate::cli::EXIT_REFUSED;
use crate::cmd::ceremony::consent::name_cluster;
use crate::cmd::ceremony::{channel::HolderChannel, link, named_holder::KeyFlags};
use crate::failure::Failure;
use crate::input;
use crate::output::plain_text;
use crate::session::Session;
use crate::vault;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Value as Json, json};

/// Submit a Shamir key share to unseal the cluster.
///
/// The receiving node forwards the share to all others, so key holders can use different nodes. A
/// node that was down needs the shares again; submit them to any node.
#[derive(Args)]
pub(crate) struct Unseal {
    /// Key share, or `-` for standard input. Omit it for a prompt, which avoids the shell history.
    #[arg(conflicts_with = "key")]
    share: Option<String>,
    #[command(flatten)]
    holder: KeyFlags,
    /// Reset the unseal progress on all nodes. Requires a valid share, which is not counted. A named
    /// holder withdraws only their own approval.
    #[arg(long)]
    reset: bool,
    /// Exit with 0 also if the share reaches no sealed node while a node does not answer.
    #[arg(long, conflicts_with_all = ["key", "reset"])]
    allow_undelivered: bool,
}

impl Unseal {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if let Some(key) = &self.holder.key {
            let intent = self.holder.intent(Some("unseal"), self.reset);
            return intent.run(HolderChannel::open(session, key).await?).await;
        }
        if session.is_vault() && self.reset && self.share.is_none() {
            // Without a share, this discards only the shares that came from this address.
            let request = Request::post("sys/unseal", json!({ "reset": true }));
            let status = session.call(request).await?.body.unwrap_or_default();
            return vault::seal::status(session, &status).await;
        }
        // Scripts for Vault expect nothing on standard error, and its status has the name.
        if !session.is_vault() {
            name_cluster(session, self.share.as_deref()).await?;
        }
        link::offer(session, "").await;
        let share = input::secret(self.share.as_deref(), "Share (hidden): ")?;
        let status = send(session, &share, self.reset).await?;
        if self.allow_undelivered {
            print(session, &status).await
        } else {
            show(session, &status).await
        }
    }
}

/// Submits a share and shows what each node did with it.
pub(crate) async fn submit(session: &Session, share: &str) -> Result<(), Failure> {
    show(session, &send(session, share, false).await?).await
}

async fn send(session: &Session, share: &str, reset: bool) -> Result<Json, Failure> {
    let body = json!({ "key": share, "reset": reset });
    Ok(session.call(Request::post("sys/unseal", body)).await?.body.unwrap_or_default())
}

/// Vault's command is about the node that it calls, so it does not fail for another one.
pub(crate) async fn show(session: &Session, status: &Json) -> Result<(), Failure> {
    print(session, status).await?;
    if status["undelivered"] == true && !session.is_vault() {
        let hint = "Repeat this when the node is back, or with its own address. `operator unseal --allow-undelivered` accepts this result.";
        return Err(Failure::new(EXIT_REFUSED, "the share was not delivered").with_hint(hint));
    }
    Ok(())
}

async fn print(session: &Session, status: &Json) -> Result<(), Failure> {
    if session.is_vault() {
        return vault::seal::status(session, status).await;
    }
    if session.out.is_json() {
        return session.out.json(status);
    }
    let nodes = status.get("nodes").and_then(Json::as_array);
    let rows: Vec<_> = match nodes {
        Some(nodes) => nodes.iter().map(row).collect(),
        // Other servers report only themselves.
        None => vec![row(status)],
    };
    let headings = ["Node", "Address", "Sealed", "Shares"];
    session.out.table(&headings, &rows)
}

fn row(node: &Json) -> Vec<String> {
    let text = |name: &str| node.get(name).map(plain_text);
    let (sealed, shares) = match (node.get("sealed").and_then(Json::as_bool), text("error")) {
        (Some(false), _) => ("no".to_owned(), "complete".to_owned()),
        (Some(true), _) => {
            let number = |name| text(name).unwrap_or_default();
            let shares = format!("{} of {}", number("progress"), number("t"));
            ("yes".to_owned(), shares)
        }
        (None, why) => {
            let why = why.unwrap_or_default();
            ("unknown".to_owned(), format!("not delivered: {why}"))
        }
    };
    let node = text("node_id").unwrap_or_default();
    vec![node, text("api_address").unwrap_or_default(), sealed, shares]
}
