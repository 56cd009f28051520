//! `holdfast operator resume`: ends the pause of outgoing work after a restore.

use crate::failure::Failure;
use crate::input;
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::json;
use std::io::IsTerminal;

/// Resume outgoing work after the snapshot of another cluster was restored.
///
/// This cluster then rotates all managed credentials, revokes expired leases and syncs secrets in the systems that the other
/// cluster used. Resume only when that cluster is out of service, never in a rehearsal.
#[derive(Args)]
pub(crate) struct Resume {
    /// Do not ask. Without a terminal, nothing is asked either.
    #[arg(long, short)]
    yes: bool,
}

impl Resume {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        input::confirm(
            "Resume outgoing work? This cluster then changes passwords in the systems that the snapshot's cluster used.",
            self.yes || !std::io::stdin().is_terminal(),
        )?;
        let request = Request::post("sys/outbound/resume", json!({}));
        let body = session.call(request).await?.body;
        if session.out.is_json() {
            return session.out.body(body.as_ref());
        }
        let was_paused = body.is_some_and(|body| body["data"]["was_paused"] == true);
        session.out.done(if was_paused {
            "Resumed. Snapshot schedules stay paused until you set them again."
        } else {
            "Outgoing work was not paused."
        })
    }
}
