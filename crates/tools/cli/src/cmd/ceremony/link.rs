//! `holdfast ceremony link`, `test-webhook`, and the link that other commands print.

use super::describe::fingerprint;
use super::join::{KINDS, STATE};
use crate::cli::EXIT_REFUSED;
use crate::failure::Failure;
use crate::output::{one_line, print_stderr, qr_code};
use crate::response::{data_of, elements};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Value as Json, json};
use std::io::IsTerminal as _;
use url::Url;

/// Print the link at which key holders take part in a browser. Requires no token or share.
#[derive(Args)]
pub(super) struct Link {
    /// Ceremony to ask for. Only the link for `recover` lets key holders start a recovery.
    #[arg(long, value_parser = KINDS)]
    kind: Option<String>,
}

impl Link {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (url, _) = find(session, &self.kind.unwrap_or_default()).await?;
        if session.out.is_json() {
            return session.out.json(&json!({ "url": url }));
        }
        session.out.line(&url).map(|()| illustrate(&url))
    }
}

/// Asks each node, because each has its own configuration.
pub(super) async fn test_webhook(session: &Session) -> Result<(), Failure> {
    let (mut rows, mut has_failed) = (Vec::new(), false);
    for (address, client) in session.node_clients()? {
        let answer = client.call(Request::post("sys/ceremonies/test-webhook", json!({}))).await;
        has_failed |= answer.is_err();
        let node = answer.map(|answer| data_of(&answer)["node_id"].take());
        rows.push(vec![
            address,
            node.map_or_else(|why| why.to_string(), |id| format!("sent by node {id}")),
        ]);
    }
    if session.out.is_json() {
        session.out.json(
            &rows.iter().map(|row| json!({ "address": row[0], "result": row[1] })).collect(),
        )?;
    } else {
        session.out.records(&["Address", "Result"], &rows)?;
    }
    if has_failed {
        return Err(Failure::new(EXIT_REFUSED, "not every node has sent its message"));
    }
    Ok(())
}

/// Prints the link to standard error if the cluster has named holders. The command reports its own errors.
pub(crate) async fn offer(session: &Session, kind: &str) {
    if is_for_people(session)
        && let Ok((url, true)) = find(session, kind).await
    {
        let flag = if url.contains('?') { " --kind recover" } else { "" };
        print_stderr(&format!(
            "Key holders open {url}\nor run `holdfast ceremony --key FILE{flag}`."
        ));
        illustrate(&url);
    }
}

/// Prints the fingerprint of a ceremony to standard error, so that its initiator can read it to the holders.
pub(crate) async fn identify(session: &Session, id: &Json) {
    if is_for_people(session)
        && let Ok(state) = session.get(STATE).await
    {
        let mut open = elements(&state["pending"]).iter().map(|one| &one["ceremony"]);
        if let Some(own) = open.find(|one| one.get("id") == Some(id)) {
            print_stderr(&format!("Fingerprint of this ceremony: {}", fingerprint(own)));
        }
    }
}

fn is_for_people(session: &Session) -> bool {
    !(session.out.is_json() || session.is_vault() || session.prints_curl())
}

/// The link at the holders' address, or else at the first one that answers, and whether the cluster has named holders.
async fn find(session: &Session, kind: &str) -> Result<(String, bool), Failure> {
    let query = if kind == "recover" { "?ceremony=recover" } else { "" };
    let mut failure = Failure::local("no address was given");
    for node in session.at_each_address()? {
        let address = node.connection().addresses.concat();
        match node.get(STATE).await {
            Ok(state) => {
                let address = one_line(
                    state["holder_address"].as_str().unwrap_or(address.trim_end_matches('/')),
                );
                return Ok((format!("{address}/ui/key-holders{query}"), state["named"] == true));
            }
            Err(other) => failure = other,
        }
    }
    Err(failure)
}

fn illustrate(url: &str) {
    if std::io::stderr().is_terminal() {
        print_stderr(&qr_code(url));
    }
    if Url::parse(url).is_ok_and(|url| url.domain().is_none()) {
        print_stderr(
            "Passkeys do not work at an IP address: pass the DNS name in --addr, or store it with `holdfast cluster settings --holder-address URL`.",
        );
    }
}
