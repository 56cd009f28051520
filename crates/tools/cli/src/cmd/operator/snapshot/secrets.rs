//! `holdfast operator snapshot restore --path`: brings back single secrets, while the cluster serves.

use crate::cmd::kv::Location;
use crate::failure::Failure;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::{elements, optional};
use crate::session::Session;
use holdfast_client::{CallError, Request};
use serde_json::{Value as Json, json};
use std::fs::File;

const LOAD: &str = "sys/storage/raft/snapshot-load";

/// The path of a secret, and the server's response.
type SecretOutcome = (String, Result<Json, CallError>);

/// Restores the secret at a path, and all below it. A secret that fails does not stop the others.
pub(super) async fn restore(
    session: &Session,
    file: &File,
    path: &str,
    dry_run: bool,
    force: bool,
) -> Result<(), Failure> {
    let top = Location::find(session, path).await?;
    let mount = session.get(&format!("sys/internal/ui/mounts/{}", top.mount())).await?;
    let id = &load(session, file, force).await?;
    let restoring = Restoring {
        session,
        id,
        namespace: mount["data"]["child_namespace"].as_str().unwrap_or_default(),
        dry_run,
    };
    let outcomes = restoring.all(&top).await;
    unload(session, id).await;
    restoring.report(outcomes?)
}

/// Loads a snapshot into a node, and returns its ID.
pub(super) async fn load(session: &Session, file: &File, force: bool) -> Result<String, Failure> {
    let route = if force { "sys/storage/raft/snapshot-load-force" } else { LOAD };
    let loaded = super::upload(session, route, file).await?;
    loaded["data"]["snapshot_id"]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| Failure::local("the server returned no snapshot id"))
}

pub(super) async fn unload(session: &Session, id: &str) {
    let unload = Request::delete(&format!("{LOAD}/{id}")).query("must_exist", "true");
    if let Err(error) = session.client.with_namespace("").call(unload).await {
        warn("the snapshot stays loaded for up to an hour", error);
    }
}

fn warn(what: &str, error: CallError) {
    print_stderr(&one_line(&format!("warning: {what}: {}", Failure::from(error).first_line())));
}

struct Restoring<'a> {
    session: &'a Session,
    id: &'a str,
    /// The child namespace with which the paths begin; usually empty.
    namespace: &'a str,
    dry_run: bool,
}

impl Restoring<'_> {
    async fn all(&self, top: &Location) -> Result<Vec<SecretOutcome>, Failure> {
        let folder = top.route("metadata");
        let scan = Request::scan(&folder).query("read_snapshot_id", self.id);
        let (below, denied) = match self.session.client.call(scan).await {
            Err(error) if error.status() == Some(403) => (None, Some(error)),
            answer => (optional(answer)?.and_then(|response| response.body), None),
        };
        let below = below.unwrap_or_default();
        let keys = elements(&below["data"]["keys"]);
        let mut outcomes = Vec::new();
        // The path can name a secret, a folder or both, and a policy may cover only one of them.
        if !top.path().is_empty() {
            match self.one(top).await {
                Some((path, Err(error)))
                    if !keys.is_empty() && error.to_string().contains("needs \"read\"") =>
                {
                    warn(&format!("if {path} is a secret too, it is not restored"), error);
                }
                outcome => outcomes.extend(outcome),
            }
        }
        if let Some(error) = denied {
            let hint = format!(
                "secrets below the path are restored only with the capability `scan` on {folder}/"
            );
            if outcomes.is_empty() {
                return Err(Failure::from(error).with_hint(&hint));
            }
            warn(&hint, error);
        }
        for key in keys.iter().filter_map(Json::as_str).filter(|key| !key.ends_with('/')) {
            let path = format!("{}/{key}", top.path());
            outcomes.extend(self.one(&top.at(path.trim_start_matches('/'))).await);
        }
        if outcomes.is_empty() {
            return Err(Failure::local(
                "the snapshot has no secret there; give the path as for `holdfast kv get`, without `data/`",
            ));
        }
        Ok(outcomes)
    }

    /// Restores one secret. `None` if the snapshot does not have it.
    async fn one(&self, place: &Location) -> Option<SecretOutcome> {
        let body =
            json!({ "path": place.shown().strip_prefix(self.namespace), "dry_run": self.dry_run });
        let request = Request::post(&format!("{}sys/kv/restore", self.namespace), body)
            .query("read_snapshot_id", self.id);
        match self
            .session
            .client
            .call(request)
            .await
            .map(|response| response.body.unwrap_or_default())
        {
            Ok(body) if body["data"]["status"] == "absent" => None,
            answer => Some((place.shown(), answer)),
        }
    }

    fn report(&self, outcomes: Vec<SecretOutcome>) -> Result<(), Failure> {
        let (mut entries, mut rows, mut codes) = (Vec::new(), Vec::new(), Vec::new());
        for (path, answer) in outcomes {
            let mut entry = json!({ "path": path, "result": "failed" });
            let mut notes = Vec::new();
            match answer {
                Ok(body) => {
                    entry["result"] = match body["data"]["status"].as_str() {
                        Some("unchanged") => "unchanged",
                        _ if self.dry_run => "would be restored",
                        _ => "restored",
                    }
                    .into();
                    notes.extend(elements(&body["warnings"]).iter().map(plain_text));
                    if !notes.is_empty() {
                        entry["warnings"] = json!(notes);
                    }
                    if let Some(replaced) = body["data"].get("replaced_metadata") {
                        notes.push(format!("replaces the metadata {replaced}"));
                        entry["replaced_metadata"] = replaced.clone();
                    }
                }
                Err(error) => {
                    if error.status() == Some(404) {
                        notes.push(
                            "the snapshot lacks this mount, or the node needs an upgrade"
                                .to_owned(),
                        );
                    }
                    let failure = Failure::from(error).in_dialect(self.session.dialect());
                    notes.push(failure.text.replace('\n', " "));
                    entry["error"] = notes.join("; ").into();
                    codes.push(failure.code);
                }
            }
            rows.push(vec![path, plain_text(&entry["result"]), notes.join("; ")]);
            entries.push(entry);
        }
        if self.session.out.is_json() {
            self.session.out.json(&entries.into())?;
        } else {
            self.session.out.table(&["Secret", "Result", "Notes"], &rows)?;
        }
        let Some(code) = codes.first() else {
            return Ok(());
        };
        // A failure with a text would add a second document to the JSON output.
        print_stderr(&format!(
            "error: {} of {} secrets failed; the command can be repeated",
            codes.len(),
            rows.len()
        ));
        Err(Failure::new(*code, ""))
    }
}
