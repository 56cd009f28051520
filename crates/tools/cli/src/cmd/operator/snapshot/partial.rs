//! `holdfast operator snapshot restore --mount` and `--policy`, which work while the cluster serves.

use super::secrets::{load, unload};
use crate::cmd::migrate::progress::Progress;
use crate::cmd::policy::lines::difference;
use crate::failure::Failure;
use crate::input;
use crate::output::print_stderr;
use crate::response::{data_of, optional, typed, without_nulls};
use crate::session::Session;
use holdfast_client::{CallError, Request};
use holdfast_wire::undo::{MountRestore, SavedPolicy};
use serde_json::{Value as Json, json};
use std::fs::File;
use std::time::{Duration, Instant};

const MOUNT: &str = "sys/restore/mount";
const POLICY: &str = "sys/restore/policy";
/// Maximum time for which the restore of a mount repeats a request that the cluster does not serve.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct PartialRestore<'a> {
    session: &'a Session,
    root: Session,
    file: &'a File,
    to: Option<String>,
    dry_run: bool,
    yes: bool,
    force: bool,
}

impl<'a> PartialRestore<'a> {
    pub(super) fn new(
        session: &'a Session,
        file: &'a File,
        to: Option<&str>,
        dry_run: bool,
        yes: bool,
        force: bool,
    ) -> Result<Self, Failure> {
        Ok(Self {
            session,
            root: session.in_root_namespace()?.without_wrapping()?,
            file,
            to: to.map(|to| session.full_path(to)),
            dry_run,
            yes,
            force,
        })
    }

    pub(super) async fn mount(self, mount: &str) -> Result<(), Failure> {
        let mut snapshot = load(&self.root, self.file, self.force).await?;
        let copied = self.copy(&self.session.full_path(mount), &mut snapshot).await;
        unload(&self.root, &snapshot).await;
        let (copied, out) = (copied?, self.session.out);
        let path = format!("{}{}", copied.namespace, copied.path);
        let what =
            format!("{} records of the {} mount {mount} to {path}", copied.records, copied.kind);
        if out.is_json() {
            return out.json(&json!(copied));
        }
        if self.dry_run {
            return out.line(&format!("Would restore {what}\nNothing was changed."));
        }
        let namespace = self.session.full_path("");
        let flag = self.session.namespace_flag();
        let relative = path.strip_prefix(&namespace).unwrap_or(&path).trim_end_matches('/');
        out.line(&format!("Restored {what}\nIt has no leases, quotas or sync associations, and is paused: it runs no job, changes no external system, accepts no one-time code and signs no certificate. KV and transit serve requests all the same, but an external plugin does not run.\nTo resume it: holdfast operator resume --mount {relative}{flag}"))
    }

    async fn copy(&self, mount: &str, snapshot: &mut String) -> Result<MountRestore, Failure> {
        let body = |dry_run: bool, id: Option<&str>| {
            Json::from(without_nulls(
                &json!({ "mount": mount, "to": self.to, "dry_run": dry_run, "id": id }),
            ))
        };
        let planned = self
            .root
            .call(
                Request::post(MOUNT, body(true, None))
                    .query("read_snapshot_id", &*snapshot)
                    .repeatable(),
            )
            .await?;
        let mut state: MountRestore = typed(MOUNT, &planned.body.unwrap_or_default())?;
        if self.dry_run {
            return Ok(state);
        }
        input::confirm(
            &format!(
                "Copy {} records to a new mount at {}{}? The policies for that path apply to it.",
                state.records, state.namespace, state.path
            ),
            self.yes,
        )?;
        let mut progress = Progress::new("records restored", Some(state.records));
        while !state.complete {
            let hint = "Unless `holdfast secrets list` shows the mount, nothing of it is visible, and you can run the command again.";
            state = self
                .step(body(false, state.id.as_deref()), snapshot)
                .await
                .map_err(|failure| failure.with_hint(hint))?;
            progress.set(state.copied);
        }
        Ok(state)
    }

    /// Sends a request until a node serves it. Another node has to load the snapshot first.
    async fn step(&self, body: Json, snapshot: &mut String) -> Result<MountRestore, Failure> {
        let mut until = Instant::now() + OUTAGE_MAX;
        let mut has_reloaded = false;
        loop {
            let request = Request::post(MOUNT, body.clone()).query("read_snapshot_id", &*snapshot);
            let error = match self.root.client.call(request.repeatable()).await {
                Ok(response) => {
                    return typed(MOUNT, &self.root.accept(response)?.body.unwrap_or_default());
                }
                Err(error) => error,
            };
            let is_unloaded = error.to_string().contains("has no such snapshot");
            let is_temporary =
                matches!(error, CallError::Unreachable { .. } | CallError::NoAnswer { .. })
                    || matches!(error.status(), Some(429 | 502..=504));
            let mut failure = Failure::from(error);
            if Instant::now() > until || !is_unloaded && !is_temporary {
                return Err(failure);
            }
            if is_unloaded {
                match load(&self.root, self.file, self.force).await {
                    Ok(id) => *snapshot = id,
                    Err(other) => failure = other,
                }
                // One upload can take longer than the limit.
                if !std::mem::replace(&mut has_reloaded, true) {
                    until = Instant::now() + OUTAGE_MAX;
                }
            }
            print_stderr(&format!("Retrying: {}", failure.first_line()));
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    pub(super) async fn policy(self, name: &str) -> Result<(), Failure> {
        let (root, out) = (&self.root, self.session.out);
        let snapshot = load(root, self.file, self.force).await?;
        let mut request = Request::get(POLICY)
            .query("read_snapshot_id", &snapshot)
            .query("policy", self.session.full_path(name));
        if let Some(to) = &self.to {
            request = request.query("to", to);
        }
        let found = root.call(request).await;
        unload(root, &snapshot).await;
        let saved: SavedPolicy = typed(POLICY, &found?.body.unwrap_or_default())?;
        let live = optional(root.client.call(Request::get(&saved.path)).await)?
            .map(|response| root.accept(response))
            .transpose()?
            .as_ref()
            .map(data_of)
            .unwrap_or_default();
        let mut body = json!({ "policy": saved.policy, "expiration": saved.expiration, "cas_required": saved.cas_required.then_some(true) });
        let (now, then) = (with_settings(&live), with_settings(&body));
        let (mut result, mut lines) = ("unchanged", String::new());
        if now != then {
            (result, lines) = ("would be restored", difference(&now, &then));
            out.done(&format!("--- the cluster\n+++ the snapshot\n{}", lines.trim_end()))?;
            if !self.dry_run {
                input::confirm(&format!("Write this to {}?", saved.path), self.yes)?;
                // A change after the difference was shown must not be overwritten.
                body["cas"] = live["version"].as_u64().unwrap_or(0).into();
                root.call(Request::post(&saved.path, without_nulls(&body).into())).await?;
                result = "restored";
            }
        }
        if out.is_json() {
            return out.json(&json!({ "path": saved.path, "result": result, "difference": lines }));
        }
        out.line(&format!("{}: {result}", saved.path))
    }
}

/// The text of a policy, and a line for each of its settings.
fn with_settings(policy: &Json) -> String {
    let set = ["expiration", "cas_required"]
        .into_iter()
        .filter(|name| policy[name] == true || policy[name].is_string());
    let settings = set.map(|name| format!("({name}: {})\n", policy[name]));
    settings.chain(policy["policy"].as_str().map(str::to_owned)).collect()
}
