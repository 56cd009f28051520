//! `holdfast operator resume`: ends the pause of outgoing work after a restore.

use crate::failure::Failure;
use crate::input;
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::json;
use std::io::IsTerminal;

/// Resume outbound work, which restoring another cluster's snapshot pauses.
///
/// This cluster then rotates all managed credentials, revokes expired leases and syncs secrets in
/// the systems that the other cluster used. Resume only after that cluster is out of service, and
/// never in a disaster recovery drill.
#[derive(Args)]
pub(crate) struct Resume {
    /// Skip the confirmation prompt, which only appears in a terminal.
    #[arg(long, short)]
    yes: bool,
}

impl Resume {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        input::confirm(
            "Resume outbound work? This cluster then rotates credentials in the systems that the snapshot's cluster used.",
            self.yes || !std::io::stdin().is_terminal(),
        )?;
        let request = Request::post("sys/outbound/resume", json!({}));
        let body = session.call(request).await?.body;
        if session.out.is_json() {
            return session.out.body(body.as_ref());
        }
        let was_paused = body.is_some_and(|body| body["data"]["was_paused"] == true);
        session.out.done(if was_paused {
            "Resumed. Snapshot schedules stay paused until: holdfast operator snapshot schedule resume NAME"
        } else {
            "Outbound work was not paused."
        })
    }
}
