//! Restores a whole snapshot, or some KV secrets from it.

use super::SNAPSHOT;
use crate::admin::calls::time;
use crate::admin::state::{Engine, may_sudo, seal_status};
use crate::api::{Ask, Client, Failure, names};
use crate::browser::Browser;
use crate::kit::{Command, Editor, Facts, Input, List, Note, Page, Rights, Row};
use crate::kit::{confirmed, correctable, done};
use crate::reply::Reply;
use crate::text::{elements, plain};
use holdfast_wire::undo::RestorePreview;
use serde_json::{Value as Json, json};

pub(super) const HOME: &str = "/ui/admin/snapshots/restore";
pub(super) const LOAD: &str = "sys/storage/raft/snapshot-load";
const FORCE: &str = "sys/storage/raft/snapshot-force";
const PREVIEW: &str = "sys/restore/preview";
const SECRET_IDS: &str = "sys/storage/raft/snapshot-secret-ids";
/// Maximum number of secrets that the web UI restores from a snapshot at once.
const SECRETS_MAX: usize = 500;

fn page(title: &str) -> Page {
    Page::new(title).under("Snapshots", super::HOME)
}

pub(super) async fn answer(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let cluster = plain(&seal_status(client).await?["cluster_name"]);
    let mut failure = None;
    if browser.is_post {
        match correctable(act(browser, client, &cluster).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let failure = failure.as_ref();
    let rights = Rights::ask(client, &[SNAPSHOT, FORCE, LOAD, PREVIEW, SECRET_IDS]).await;
    let may = |path: &str| may_sudo(&rights, path, "update");
    let command = || Command::new("", "operator snapshot restore state.snapshot");
    let secrets = Editor::new(browser, "secrets", "Continue")
        .title("Restore KV secrets")
        .intro(
            "The cluster keeps serving. Secrets get their values, versions and metadata back, and keep newer versions.",
        )
        .input(
            Input::text("path", "Secret or folder")
                .placeholder("secret/app")
                .required(),
        )
        .input(
            Input::text("confirm", "Type the path again to restore")
                .help("Leave it empty to see what would be restored."),
        )
        .input(Input::file("file", "Snapshot"))
        .command(&command().pair("--path", "secret/app"))
        .failed(failure);
    let mut whole = Editor::new(browser, "restore", "Replace all data")
        .title("Restore the whole cluster")
        .intro(
            "This replaces all data, revokes all tokens and seals the cluster. To unseal it, key holders need the shares that \
             were valid when the snapshot was saved. This node first saves the current state in its snapshot directory.",
        )
        .closed();
    if may(FORCE) {
        let label = "The snapshot is from another cluster, or from before a rekey";
        whole = whole.input(Input::check("force", label, false));
    }
    let whole = whole
        .confirm(&cluster)
        .input(Input::file("file", "Snapshot"))
        .command(&command())
        .failed(failure);
    let secret_ids = Editor::new(browser, "secret-ids", "Revoke the secret IDs")
        .title("Revoke AppRole secret IDs from before the last restore")
        .intro("A new cluster does not know which of them were destroyed after the snapshot. Services then need new ones.")
        .closed()
        .confirm(&cluster)
        .command(&Command::new("", "operator snapshot end-secret-ids"))
        .failed(failure);
    let denied = Note::new("warn", "Restoring needs update and sudo on sys/storage/raft/snapshot.");
    page("Restore")
        .with_if(!may(SNAPSHOT) && !may(LOAD), &denied)
        .with_if(may(LOAD), &secrets)
        .with_if(may(PREVIEW), &previewing(browser).failed(failure))
        .with_if(may(SNAPSHOT), &whole)
        .with_if(may_sudo(&rights, SECRET_IDS, "delete"), &secret_ids)
        .show(browser)
}

fn previewing<'a>(browser: &'a Browser<'_>) -> Editor<'a> {
    Editor::new(browser, "compare", "Compare")
        .title("Preview a full restore")
        .intro("Shows what it would discard and revive, and whether a partial restore would do.")
        .closed()
        .input(Input::file("file", "Snapshot"))
        .command(&Command::new("", "operator snapshot restore state.snapshot --dry-run"))
}

async fn preview(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let body = client.send(Ask::new("POST", PREVIEW).upload()).await?;
    let preview: RestorePreview = holdfast_readiness::parse(PREVIEW, &body)
        .map_err(|why| Failure::invalid(&why.to_string()))?;
    let rows = preview
        .differences
        .iter()
        .map(|one| Row::new(&one.to_string(), "").note(one.follow_up().map_or("", |(why, _)| why)));
    let page = page("Preview: nothing was changed")
        .under("Restore", HOME)
        .with_if(!preview.differences.is_empty(), &List::new("", "").rows(rows));
    preview
        .conclusions()
        .iter()
        .fold(page, |page, text| page.with(&Note::new("warn", text)))
        .show(browser)
}

async fn act(browser: &Browser<'_>, client: Client<'_>, cluster: &str) -> Result<Reply, Failure> {
    match browser.action() {
        "secrets" => restore_secrets(browser, client).await,
        "compare" => preview(browser, client).await,
        "restore" => {
            confirmed(browser, cluster)?;
            let path = if browser.form.has("force") { FORCE } else { SNAPSHOT };
            let restored = client.send(Ask::new("POST", path).upload()).await?;
            show_restored(browser, &restored["data"])
        }
        "secret-ids" => {
            confirmed(browser, cluster)?;
            client.delete(SECRET_IDS).await?;
            done(HOME, "revoked")
        }
        _ => Err(Failure::no_page()),
    }
}

/// The cluster is sealed and the session's token is revoked, so this page asks the API for nothing.
fn show_restored(browser: &Browser<'_>, restored: &Json) -> Result<Reply, Failure> {
    let facts = Facts::new("")
        .when("The snapshot was saved", time(&restored["time"]))
        .text("Records", &plain(&restored["records"]))
        .text("Restored by node", &plain(&restored["node_id"]))
        .copy("The previous state", &plain(&restored["old_state"]));
    let paused = if restored["outbound_paused"] == true {
        "Snapshot schedules and outbound work are paused."
    } else {
        "Snapshot schedules are paused."
    };
    let next = format!(
        "The cluster is sealed. Key holders unseal it with the snapshot's shares. {paused} Sign in again, and resume them on the \
         page “Snapshots”."
    );
    page("The snapshot is restored")
        .button_if(true, "Unseal", "/ui/key-holders")
        .with(&Note::new("warn", &next))
        .with(&facts)
        .show(browser)
}

/// Loads, reads and unloads the snapshot in one request, because only this node has it.
async fn restore_secrets(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let (engine, top) = Engine::of_secret(browser, client, "path").await?;
    let is_preview = browser.form.trimmed("confirm").is_empty();
    if !is_preview {
        confirmed(browser, browser.form.trimmed("path"))?;
    }
    let mount = client.read(&format!("sys/internal/ui/mounts/{}", engine.path)).await?;
    let loaded = client.send(Ask::new("POST", LOAD).upload()).await?;
    let id = plain(&loaded["data"]["snapshot_id"]);
    let restoring = Restoring {
        client,
        engine: &engine,
        id: &id,
        namespace: mount["child_namespace"].as_str().unwrap_or_default(),
        is_preview,
    };
    let rows = restoring.all(&top).await;
    let unloaded = client.delete(&format!("{LOAD}/{id}")).await;
    let list = List::new("", "The snapshot has no secret there.").rows(rows?);
    let title = if is_preview { "Preview: nothing was changed" } else { "Restored secrets" };
    let stays = Note::new("warn", "The snapshot stays loaded on this node for an hour.");
    page(title).under("Restore", HOME).with_if(unloaded.is_err(), &stays).with(&list).show(browser)
}

struct Restoring<'a> {
    client: Client<'a>,
    engine: &'a Engine,
    id: &'a str,
    /// The child namespace with which the paths begin; usually empty.
    namespace: &'a str,
    is_preview: bool,
}

impl Restoring<'_> {
    fn route(&self, part: &str, path: &str) -> String {
        if self.engine.is_versioned {
            self.engine.at(&format!("{part}/{path}"))
        } else {
            self.engine.at(path)
        }
    }

    /// A secret that fails does not stop the others, so that the rows say what became of each.
    async fn all(&self, top: &str) -> Result<Vec<Row>, Failure> {
        let folder = self.route("metadata", top);
        let ask = Ask::new("SCAN", &folder).query("read_snapshot_id", self.id);
        let mut paths = names(&self.client.listing(ask).await?);
        paths.retain(|path| !path.ends_with('/'));
        if paths.len() > SECRETS_MAX {
            let text = format!(
                "has more than {SECRETS_MAX} secrets; restore its folders one by one, or use the command"
            );
            return Err(Failure::field("path", &text));
        }
        if !top.is_empty() {
            for path in &mut paths {
                *path = format!("{top}/{path}");
            }
            paths.insert(0, top.to_owned());
        }
        let mut rows = Vec::new();
        for path in paths {
            rows.extend(self.one(&self.engine.at(&path)).await);
        }
        Ok(rows)
    }

    /// `None` if the snapshot does not have the secret.
    async fn one(&self, path: &str) -> Option<Row> {
        let row = Row::new(path, "");
        let route = format!("{}sys/kv/restore", self.namespace);
        let ask = Ask::new("POST", &route)
            .query("read_snapshot_id", self.id)
            .body(json!({ "path": path.strip_prefix(self.namespace), "dry_run": self.is_preview }));
        let body = match self.client.send(ask).await {
            Ok(body) => body,
            Err(failure) => return Some(row.tag("bad", "failed").note(&failure.text())),
        };
        let row = match body["data"]["status"].as_str() {
            Some("absent") => return None,
            Some("unchanged") => row.tag("", "unchanged"),
            _ if self.is_preview => row.tag("warn", "would be restored"),
            _ => row.tag("good", "restored"),
        };
        let mut notes: Vec<_> = elements(&body["warnings"]).iter().map(plain).collect();
        if let Some(replaced) = body["data"].get("replaced_metadata") {
            notes.push(format!("replaces the metadata {replaced}"));
        }
        Some(row.note(&notes.join("; ")))
    }
}
