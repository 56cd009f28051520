//! `holdfast ceremony link`, and the link that other commands print.

use super::describe::fingerprint;
use super::join::{KINDS, STATE};
use crate::failure::Failure;
use crate::output::{print_stderr, qr_code};
use crate::response::elements;
use crate::session::Session;
use clap::Args;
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

/// Prints the link to standard error if the cluster has named holders. The command reports its own errors.
pub(crate) async fn offer(session: &Session, kind: &str) {
    if is_for_people(session)
        && let Ok((url, true)) = find(session, kind).await
    {
        let flag = url.contains('?').then_some(" --kind recover");
        let flag = flag.unwrap_or_default();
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
        let mut open = elements(&state["pending"])
            .iter()
            .map(|one| &one["ceremony"]);
        if let Some(own) = open.find(|one| one.get("id") == Some(id)) {
            print_stderr(&format!(
                "Fingerprint of this ceremony: {}",
                fingerprint(own)
            ));
        }
    }
}

fn is_for_people(session: &Session) -> bool {
    !(session.out.is_json() || session.is_vault() || session.prints_curl())
}

/// The link at the first address that answers, and whether the cluster has named holders.
async fn find(session: &Session, kind: &str) -> Result<(String, bool), Failure> {
    let query = if kind == "recover" {
        "?ceremony=recover"
    } else {
        ""
    };
    let mut failure = Failure::local("no address was given");
    for node in session.at_each_address()? {
        let address = node.connection().addresses.concat();
        let url = format!("{}/ui/key-holders{query}", address.trim_end_matches('/'));
        match node.get(STATE).await {
            Ok(state) => return Ok((url, state["named"] == true)),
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
        print_stderr("Passkeys do not work at an IP address: pass the DNS name in --addr.");
    }
}
