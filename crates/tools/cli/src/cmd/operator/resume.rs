//! `holdfast operator resume`: ends the pause of outgoing work after a restore.

use crate::failure::Failure;
use crate::input;
use crate::response::typed;
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use holdfast_wire::undo::MountResume;
use serde_json::json;
use std::io::IsTerminal;

/// Resume outbound work, which restoring another cluster's snapshot pauses, or a restored mount.
///
/// This cluster then rotates all managed credentials, revokes expired leases and syncs secrets in
/// the systems that the other cluster used. Resume only after that cluster is out of service, and
/// never in a disaster recovery drill.
#[derive(Args)]
pub(crate) struct Resume {
    /// Skip the confirmation prompt, which only appears in a terminal.
    #[arg(long, short)]
    yes: bool,
    /// Resume only this mount, which `snapshot restore --mount` has paused. Names the revocations that it lacks.
    #[arg(long, value_name = "PATH")]
    mount: Option<String>,
    /// With --mount: resume it although the original still exists.
    #[arg(long, requires = "mount")]
    force: bool,
    /// With --mount: only show what it lacks.
    #[arg(long, requires = "mount")]
    dry_run: bool,
}

impl Resume {
    async fn resume_mount(&self, session: &Session, mount: &str) -> Result<(), Failure> {
        const ROUTE: &str = "sys/restore/resume";
        let (root, out) = (session.in_root_namespace()?, session.out);
        let request = |dry_run| {
            Request::post(
                ROUTE,
                json!({ "mount": session.full_path(mount), "force": self.force, "dry_run": dry_run }),
            )
        };
        let mut body = root.call(request(true)).await?.body.unwrap_or_default();
        let plan: MountResume = typed(ROUTE, &body)?;
        if !plan.others.is_empty() {
            out.done(&format!(
                "The original, or another resumed copy, still exists: {}",
                plan.others.join(", ")
            ))?;
        }
        if plan.lost_revocation_count > 0 {
            out.done(&format!("Certificate revocations that this mount lacks, and that you must repeat in it: {}\n  {}", plan.lost_revocation_count, plan.lost_revocations.join("\n  ")))?;
        }
        if plan.lost_key_count > 0 {
            out.done(&format!(
                "Keys that this mount lacks. Keep the mount that has them: {}\n  {}",
                plan.lost_key_count,
                plan.lost_keys.join("\n  ")
            ))?;
        }
        if let (Some(count @ 1..), Some(keys)) = (plan.revived_key_count, &plan.revived_keys) {
            out.done(&format!("Keys and issuers that work in this mount, although another has disabled or deleted them: {count}\n  {}", keys.join("\n  ")))?;
        }
        if !plan.was_paused {
            out.done("The mount is not paused.")?;
        } else if self.dry_run {
            out.done("The mount stays paused.")?;
        } else {
            input::confirm(
                "Resume the mount? It then signs, and rotates the credentials that it manages.",
                self.yes || !std::io::stdin().is_terminal(),
            )?;
            // The warnings were shown with the plan.
            body = root.accept(root.client.call(request(false)).await?)?.body.unwrap_or_default();
            out.done(&format!("Resumed: {mount}"))?;
        }
        if out.is_json() { out.json(&body) } else { Ok(()) }
    }

    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if let Some(mount) = &self.mount {
            return self.resume_mount(session, mount).await;
        }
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
            "Resumed. A paused snapshot schedule also needs: holdfast operator snapshot schedule resume NAME"
        } else {
            "Outbound work was not paused."
        })
    }
}
