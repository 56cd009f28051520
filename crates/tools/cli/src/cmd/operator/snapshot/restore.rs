//! `holdfast operator snapshot restore`: its options, and the full restore with its preview.

use super::partial::PartialRestore;
use super::{Source, body_of, length_of, secrets, show, upload, verified};
use crate::failure::Failure;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::typed;
use crate::session::Session;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use holdfast_barrier::snapshot::Snapshot;
use holdfast_client::Token;
use holdfast_types::rfc3339;
use holdfast_wire::undo::RestorePreview;
use serde_json::json;
use std::fs::File;
use std::path::PathBuf;

const PREVIEW: &str = "sys/restore/preview";
const PAUSED: &str = "The snapshot is from another cluster, so outbound work is paused: rotation, lease revocation, secrets sync, jobs, and requests that change external systems.
When the other cluster is out of service, resume it with: holdfast operator resume
(compatibility.resume_after_restore in the node configuration restores without this pause.)";

/// Restore the cluster from a snapshot or to a point in time, or online a mount, a policy or KV secrets.
///
/// A full restore first shows what it discards and revives, and saves the current state on the
/// restoring node. The cluster is then sealed, and the snapshot's key shares unseal it. All tokens
/// are revoked, and so are AppRole secret IDs with a use limit. Other secret IDs stay valid, and
/// accounts in external systems, such as database users, remain. If the command fails midway, run
/// it again against any node.
///
/// A full restore pauses the snapshot schedules until `holdfast operator snapshot schedule resume`.
/// Restoring another cluster's snapshot also pauses outbound work until `holdfast operator resume`.
#[derive(Args)]
#[command(group(ArgGroup::new("part").args(["path", "mount", "policy"]).conflicts_with("skip_preview")))]
#[command(group(ArgGroup::new("named").args(["mount", "policy"])))]
pub(crate) struct Restore {
    #[command(flatten)]
    source: Source,
    /// Allow a snapshot from another cluster, one that needs previous key shares, or one from before a
    /// rotation of the CA or the audit key. An uninitialized cluster does not need this flag.
    #[arg(long)]
    force: bool,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
    /// Restore only the KV secrets at and below this path, such as secret/app. The cluster stays
    /// online, and KV version 2 secrets get their versions and metadata back, and keep newer versions.
    #[arg(long, value_name = "PATH", value_parser = NonEmptyStringValueParser::new())]
    path: Option<String>,
    /// Restore only this secrets engine, as a new mount at a free path. It is paused until
    /// `holdfast operator resume --mount`, but KV and transit serve at once.
    #[arg(long, value_name = "PATH", value_parser = NonEmptyStringValueParser::new())]
    mount: Option<String>,
    /// Restore only this ACL policy, after showing the difference.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    policy: Option<String>,
    /// Another path for the mount, or another name for the policy.
    #[arg(long, value_name = "PATH", requires = "named", conflicts_with_all = ["path", "skip_preview"], value_parser = NonEmptyStringValueParser::new())]
    to: Option<String>,
    /// Only show what would change.
    #[arg(long)]
    dry_run: bool,
    /// Do not show what a full restore changes, which takes a second upload.
    #[arg(long, conflicts_with = "dry_run")]
    skip_preview: bool,
    /// File with the bootstrap key, which the empty nodes of a bootstrap folder require.
    #[arg(long, value_name = "FILE", conflicts_with = "part")]
    bootstrap_key: Option<PathBuf>,
}

/// The preview, or why there is no live state to compare.
async fn compare(
    session: &Session,
    snapshot: &Snapshot,
    file: &File,
) -> Result<Result<RestorePreview, &'static str>, Failure> {
    let status = session.in_root_namespace()?.get("sys/seal-status").await?;
    Ok(if status["initialized"] == false {
        Err("the cluster is not initialized, or a restore was interrupted")
    } else if status["sealed"] == true {
        Err("the cluster is sealed")
    } else if status["cluster_id"]
        .as_str()
        .is_some_and(|id| id != snapshot.header.cluster.to_string())
    {
        Err(
            "the snapshot is of another cluster, so a restore needs --force and discards everything in this one",
        )
    } else {
        print_stderr("Comparing the snapshot with the cluster...");
        Ok(typed(PREVIEW, &upload(session, PREVIEW, file).await?)?)
    })
}

impl Restore {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (ref file, snapshot) = self.source.checked().await?;
        let partial = || {
            PartialRestore::new(
                session,
                file,
                self.to.as_deref(),
                self.dry_run,
                self.yes,
                self.force,
            )
        };
        match (&self.path, &self.mount, &self.policy) {
            (Some(path), ..) => {
                return secrets::restore(session, file, path, self.dry_run, self.force).await;
            }
            (_, Some(mount), _) => return Box::pin(partial()?.mount(mount)).await,
            (.., Some(policy)) => return Box::pin(partial()?.policy(policy)).await,
            (None, None, None) if self.dry_run => {
                return self.preview(session, &snapshot, file).await;
            }
            (None, None, None) => {}
        }
        if !self.skip_preview && !session.is_vault() && !session.prints_curl() {
            self.preview(session, &snapshot, file).await?;
        }
        self.replace(session, &snapshot, file).await
    }

    /// Only a dry run fails if the comparison does.
    async fn preview(
        &self,
        session: &Session,
        snapshot: &Snapshot,
        file: &File,
    ) -> Result<(), Failure> {
        let compared = compare(session, snapshot, file).await;
        let mut shown = verified(snapshot, length_of(file));
        let unknown = || {
            format!(
                "All changes after {} are lost: key versions, revocations, deleted logins, incidents, root passwords and leases can be among them. Renewals are lost too, so each lease that has expired by its time in the snapshot is revoked with its account: at the unseal, or in another cluster at `operator resume`.",
                rfc3339(snapshot.header.date())
            )
        };
        let mut lines = vec!["A full restore seals the cluster, revokes all tokens, and needs a threshold of the snapshot's key shares.".to_owned()];
        match &compared {
            Ok(Ok(preview)) => {
                lines.extend(preview.differences.iter().map(|one| format!("  {one}")));
                lines.extend(preview.conclusions());
            }
            Ok(Err(why)) => {
                lines.extend([format!("There is no live state to compare: {why}."), unknown()])
            }
            Err(failure) => lines.extend([
                format!("The comparison with the live state failed: {}", failure.first_line()),
                unknown(),
            ]),
        }
        if self.source.at.is_some() && matches!(compared, Ok(Err(_))) {
            lines.push(
                "The MACs of the segments are not checked yet; the unseal checks them.".to_owned(),
            );
        }
        let text = lines.iter().map(|line| one_line(line)).collect::<Vec<_>>().join("\n");
        if !session.out.is_json() {
            show(session, &shown)?;
            session.out.line(&format!("\n{text}\n"))?;
        } else if !self.dry_run {
            print_stderr(&text);
        } else if let Ok(compared) = &compared {
            shown.insert("preview".to_owned(), json!(compared.as_ref().ok()));
            shown.insert("not_compared".to_owned(), json!(compared.as_ref().err()));
            show(session, &shown)?;
        }
        if !self.dry_run {
            return Ok(());
        }
        compared.and_then(|_| session.out.done("Nothing was changed."))
    }

    async fn replace(
        &self,
        session: &Session,
        snapshot: &Snapshot,
        file: &File,
    ) -> Result<(), Failure> {
        let question = format!(
            "Replace the whole state of the cluster with that of cluster {} at {}? All tokens are revoked, and the cluster is sealed.",
            snapshot.header.cluster_name,
            rfc3339(snapshot.header.date())
        );
        session.confirm_unless_vault(&question, self.yes)?;
        let path = if self.force {
            "sys/storage/raft/snapshot-force"
        } else {
            "sys/storage/raft/snapshot"
        };
        let key = self.bootstrap_key.as_deref().map(crate::input::file_text).transpose()?;
        let with_key = key.map(|key| session.with_token(Token::new(key.trim()))).transpose()?;
        let client = &with_key.as_ref().unwrap_or(session).client;
        let response = client.upload(path, body_of(file)?).await?;
        if session.out.is_json() {
            return session.out.body(response.body.as_ref());
        }
        let data = response.body.as_ref().and_then(|body| body.get("data"));
        let text = |name: &str| data.and_then(|data| data.get(name)).map(plain_text);
        let kept = text("old_state").filter(|kept| kept != "n/a");
        if let Some(kept) = &kept {
            let node = text("node_id").unwrap_or_default();
            session.out.line(&format!("The old state is on node {node}: {kept}"))?;
        }
        session.out.line(&format!(
            "Restored {} records. The cluster is sealed: {} of the {} key shares of the snapshot unseal it (holdfast operator unseal).\nAll previous tokens are revoked: log in again, or run `holdfast operator generate-root` if no user can.\nThen `holdfast operator check` lists what is left to do.",
            snapshot.end.records,
            snapshot.seal.active.shares.threshold(),
            snapshot.seal.active.shares.count(),
        ))?;
        session.out.line("Snapshot schedules are paused. Resume each with: holdfast operator snapshot schedule resume NAME")?;
        if data.is_some_and(|data| data["outbound_paused"] == true) {
            session.out.line(PAUSED)?;
        }
        if kept.is_some() && !self.force {
            return Ok(());
        }
        session.out.line(&format!(
            "If the snapshot is from another cluster, AppRole secret IDs that were destroyed after {} are valid again. To revoke all that predate the restore: holdfast operator snapshot end-secret-ids",
            rfc3339(snapshot.header.date())
        ))
    }
}
