//! Sends items to `sys/migration/import`, in order. The ledger makes every request safe to repeat.

use super::fallback::{self, EVERYBODY};
use super::progress::Progress;
use super::report::{Report, Verdict};
use crate::failure::Failure;
use crate::response::data_of;
use crate::session::Session;
use holdfast_client::{CallError, Request, Response};
use holdfast_contract::normal_name;
use holdfast_migrate::{Action, Item, Remark, Snapshot};
use holdfast_types::CanonPath;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Numbers of items and of their bytes with which a batch is full. The server's limit leaves room for one more item.
pub(super) const BATCH_ITEMS: usize = 999;
pub(super) const BATCH_BYTES: usize = 1024 * 1024;
/// Maximum number of attempts for a request of a migration. Each has half the items of the one before.
const ATTEMPTS_MAX: u32 = 11;
/// The pause after a failure, multiplied by the number of attempts.
const BACKOFF: Duration = Duration::from_millis(500);

/// Identifies an item in every snapshot.
#[derive(Clone)]
pub(super) struct Id {
    pub(super) namespace: String,
    pub(super) mount: String,
    /// Empty for a write to a route.
    pub(super) import: String,
    pub(super) key: String,
}

impl Id {
    pub(super) fn of(item: &Item) -> Self {
        Self {
            namespace: item.namespace.clone(),
            mount: item.mount.clone(),
            import: match item.action {
                Action::Write => String::new(),
                Action::Import(name) => name.to_owned(),
            },
            key: item.key.clone(),
        }
    }

    pub(super) fn hash(&self, snapshot: &Snapshot) -> [u8; 16] {
        let parts = [&self.namespace, &self.mount, &self.import, &self.key];
        snapshot.digest(parts.map(String::as_str).join("\0").as_bytes())
    }

    /// The full path of the mount that contains it.
    pub(super) fn place(&self) -> String {
        format!("{}{}", self.namespace, self.mount)
    }

    /// The full path of the mount that it describes, if it describes one.
    pub(super) fn described_mount(&self) -> Option<String> {
        (self.mount == "sys/" && self.import == "mount")
            .then(|| format!("{}{}/", self.namespace, self.key.trim_end_matches('/')))
    }

    /// The full path of the mount or the namespace that it describes.
    fn described_folder(&self) -> Option<String> {
        let is_route = self.mount == "sys/" && self.import.is_empty();
        match self.key.strip_prefix("namespaces/").filter(|_| is_route) {
            Some(name) => Some(format!("{}{name}/", self.namespace)),
            None => self.described_mount(),
        }
    }

    pub(super) fn remark(&self, label: &str, why: &str) -> Remark {
        let path = (self.described_folder()).unwrap_or_else(|| self.place() + &self.key);
        Remark { what: format!("{path} ({label})"), why: why.to_owned() }
    }

    /// The key in the form in which Holdfast compares it.
    pub(super) fn normal_key(&self, data: &Json) -> String {
        match (self.mount.as_str(), self.import.as_str()) {
            (_, "entity-alias" | "group-alias") => fallback::login_key(data),
            ("auth/token/", "") | ("sys/", "policy") => normal_name(&self.key),
            _ => CanonPath::normalise(&self.key).into_owned(),
        }
    }

    fn is_in_builtin_mount(&self) -> bool {
        ["sys/", "identity/", "cubbyhole/", "auth/token/"].contains(&self.mount.as_str())
    }
}

/// An item or a removal as the server gets it. Has no `Debug`, because the text is secret.
#[derive(Clone)]
pub(super) struct Line {
    pub(super) id: Id,
    pub(super) label: String,
    pub(super) text: String,
    /// An earlier run has moved a version of it.
    pub(super) is_known: bool,
    /// Why it must not be sent.
    pub(super) refusal: Option<&'static str>,
}

impl Line {
    pub(super) fn new(id: Id, label: String, mut fields: Json) -> Self {
        for (name, value) in [
            ("namespace", &id.namespace),
            ("mount", &id.mount),
            ("import", &id.import),
            ("key", &id.key),
            ("label", &label),
        ] {
            fields[name] = Json::from(value.as_str());
        }
        let text = fields.to_string();
        Self { id, label, text, is_known: false, refusal: None }
    }

    pub(super) fn removal(id: Id, label: String) -> Self {
        Self { is_known: true, ..Self::new(id, label, json!({ "remove": true })) }
    }

    pub(super) fn data(&self) -> Json {
        serde_json::from_str::<Json>(&self.text).unwrap_or_default()["data"].take()
    }
}

pub(super) struct Sender<'a> {
    session: &'a Session,
    /// The fields of each request, other than the items.
    settings: Json,
    pub(super) report: Report,
    /// In a dry run, each request begins with the cluster's real state. These are the items of the changed mounts.
    mounts: BTreeMap<String, Line>,
    /// The mounts in which it has discarded changes, and whether there were removals among them.
    discarded: BTreeMap<String, bool>,
}

impl<'a> Sender<'a> {
    pub(super) const fn new(session: &'a Session, settings: Json, report: Report) -> Self {
        Self { session, settings, report, mounts: BTreeMap::new(), discarded: BTreeMap::new() }
    }

    /// Fails if the server does not accept this snapshot.
    pub(super) async fn check(&self) -> Result<(), Failure> {
        let mut body = self.settings.clone();
        body["dry_run"] = Json::from(true);
        retried(self.session, |_| import(body.clone())).await.map(drop)
    }

    /// Suspends all of Vault's clients until [`Self::end`].
    pub(super) async fn begin(&self) -> Result<(), Failure> {
        self.record("begun", EVERYBODY).await
    }

    pub(super) async fn end(&self) -> Result<(), Failure> {
        let run = if self.report.is_complete() { "complete" } else { "incomplete" };
        let paths: Vec<&str> = self.report.suspended.iter().map(String::as_str).collect();
        self.record(run, &paths.join("\n")).await
    }

    async fn record(&self, run: &str, suspended: &str) -> Result<(), Failure> {
        let mut body = self.settings.clone();
        (body["run"], body["suspended"]) = (run.into(), suspended.into());
        retried(self.session, |_| import(body.clone())).await.map(drop)
    }

    pub(super) async fn put(&mut self, lines: &[Line]) -> Result<(), Failure> {
        let (mut owners, mut others) = (Vec::new(), Vec::new());
        for (line, verdict) in lines.iter().zip(self.send(lines).await?) {
            match (&verdict, line.id.import.as_str()) {
                (Verdict::Refused(_), "entity" | "group") | (Verdict::Invalid(_), _) => {
                    owners.push((line, verdict))
                }
                (Verdict::Refused(_), _) => others.push((line, verdict)),
                _ => self.report.put(line, verdict),
            }
        }
        // Aliases and members that were refused with their owner can move to its stand-in.
        let again = !owners.is_empty() && !self.report.dry_run;
        self.substitute(owners).await?;
        if again {
            let lines: Vec<Line> = others.iter().map(|(line, _)| Line::clone(line)).collect();
            for (other, verdict) in others.iter_mut().zip(self.send(&lines).await?) {
                other.1 = verdict;
            }
        }
        self.substitute(others).await
    }

    /// Reports the verdicts, and sends what replaces the refused lines.
    async fn substitute(&mut self, judged: Vec<(&Line, Verdict)>) -> Result<(), Failure> {
        let mut substitutes = Vec::new();
        for (line, mut verdict) in judged {
            if let Verdict::Invalid(why) | Verdict::Refused(why) = &verdict
                && let Some((lines, effect)) = fallback::substitutes(line)
            {
                substitutes.extend(lines);
                verdict = Verdict::Substituted(format!("{why}; {effect}"));
            }
            self.report.put(line, verdict);
        }
        if !self.report.dry_run {
            for (line, verdict) in substitutes.iter().zip(self.send(&substitutes).await?) {
                self.report.add(line, verdict);
            }
        }
        Ok(())
    }

    /// A mount or namespace stays if one of its items was changed in Holdfast. Items that cannot be deleted go with it.
    pub(super) async fn remove(&mut self, lines: Vec<Line>) -> Result<(), Failure> {
        let mut progress = Progress::new("items removed", Some(lines.len()));
        let is_folder = |line: &Line| line.id.described_folder().is_some();
        let (mut changed, mut refused) = (BTreeSet::<String>::new(), Vec::new());
        let runs = lines.chunk_by(|a, b| !is_folder(a) && !is_folder(b));
        for batch in runs.flat_map(|run| run.chunks(BATCH_ITEMS)) {
            let folder = batch.first().and_then(|line| line.id.described_folder());
            let stays = folder.is_some_and(|path| changed.iter().any(|at| at.starts_with(&path)));
            let verdicts = if stays {
                let why = "the source has removed it, but records in it were changed in Holdfast";
                vec![Verdict::Conflict(why.to_owned())]
            } else {
                self.send(batch).await?
            };
            for (line, verdict) in batch.iter().zip(verdicts) {
                if matches!(verdict, Verdict::Conflict(_)) {
                    changed.insert(line.id.place());
                }
                match verdict {
                    Verdict::Removed | Verdict::Conflict(_) => self.report.add(line, verdict),
                    _ => refused.push((line.clone(), verdict)),
                }
            }
            progress.add(batch.len());
        }
        let (again, mut verdicts): (Vec<Line>, Vec<Verdict>) = refused.into_iter().unzip();
        if self.report.dry_run {
            let removed: BTreeSet<String> =
                lines.iter().filter_map(|line| line.id.described_mount()).collect();
            for (line, verdict) in again.iter().zip(&mut verdicts) {
                let place = line.id.place();
                if removed.contains(&place) && !changed.contains(&place) {
                    *verdict = Verdict::Removed;
                }
            }
        } else {
            verdicts = self.send(&again).await?;
        }
        for (line, verdict) in again.iter().zip(verdicts) {
            self.report.add(line, verdict);
        }
        Ok(())
    }

    /// Returns a verdict for each line.
    async fn send(&mut self, lines: &[Line]) -> Result<Vec<Verdict>, Failure> {
        let mut verdicts = Vec::new();
        while verdicts.len() < lines.len() {
            let rest = &lines[verdicts.len()..];
            if let Some(why) = rest[0].refusal {
                verdicts.push(Verdict::Invalid(why.to_owned()));
                continue;
            }
            let sendable = rest.iter().take(BATCH_ITEMS).take_while(|line| line.refusal.is_none());
            let batch = &rest[..sendable.count()];
            verdicts.extend(match self.report.dry_run {
                true => self.try_out(batch).await?,
                false => self.request(None, batch).await?,
            });
        }
        Ok(verdicts)
    }

    /// Has the server evaluate the first lines and discard the result. A refusal is uncertain if the item may depend on
    /// one that an earlier request has discarded.
    async fn try_out(&mut self, lines: &[Line]) -> Result<Vec<Verdict>, Failure> {
        let own = |line: &Line| (!line.id.is_in_builtin_mount()).then(|| line.id.place());
        let mount = lines.first().and_then(own);
        let is_first = self.discarded.is_empty();
        let same = lines.iter().take_while(|&line| is_first || own(line) == mount);
        let lines = &lines[..same.count()];
        let mount_item = mount.as_ref().and_then(|path| self.mounts.get(path));
        let mut verdicts = self.request(mount_item, lines).await?;
        let earlier = mount.as_ref().and_then(|path| self.discarded.get(path));
        let mut is_certain = is_first || mount.is_some() && earlier.is_none();
        // After an upgrade of KV, the new items meet the records that the real run has removed by then.
        let is_refilled = mount_item.is_some() && earlier == Some(&true);
        // After a remount, the mount at the old path still has the accessor, because its removal was discarded.
        let may_lack_mount =
            mount_item.is_some_and(|item| self.discarded.get(&item.id.place()) == Some(&true));
        for (line, verdict) in lines.iter().zip(&mut verdicts) {
            let may_lack_namespace = !is_first && !line.id.namespace.is_empty();
            match verdict {
                Verdict::Refused(why) if !is_certain => {
                    *verdict = Verdict::Uncertain(std::mem::take(why));
                }
                Verdict::Conflict(why) if is_refilled => {
                    *verdict = Verdict::Uncertain(std::mem::take(why));
                }
                Verdict::Blocked if may_lack_namespace || may_lack_mount => {
                    *verdict = Verdict::Unchecked;
                }
                Verdict::Unchecked => is_certain = false,
                _ => {}
            }
            if matches!(verdict, Verdict::Moved(_) | Verdict::Removed | Verdict::Unchecked) {
                let has_removals = self.discarded.entry(line.id.place()).or_default();
                *has_removals |= matches!(verdict, Verdict::Removed);
            }
            if let (Some(path), Verdict::Moved(_) | Verdict::Uncertain(_) | Verdict::Unchecked) =
                (line.id.described_mount(), &*verdict)
            {
                self.mounts.insert(path, line.clone());
            }
        }
        Ok(verdicts)
    }

    /// Returns the verdicts of the first lines, at least one. `before` is evaluated before them.
    async fn request(
        &self,
        before: Option<&Line>,
        lines: &[Line],
    ) -> Result<Vec<Verdict>, Failure> {
        let request = |failures: u32| {
            let some = lines.iter().take((lines.len() >> failures).max(1));
            let all = before.into_iter().chain(some);
            let texts: Vec<&str> = all.map(|line| line.text.as_str()).collect();
            let mut body = self.settings.clone();
            body["items"] = Json::from(texts.join("\n"));
            import(body)
        };
        let data = data_of(&retried(self.session, request).await?);
        let texts = data["verdicts"]
            .as_str()
            .unwrap_or_default()
            .lines()
            .skip(usize::from(before.is_some()));
        match texts.map(serde_json::from_str).collect::<Result<Vec<Verdict>, _>>() {
            Ok(verdicts) if (1..=lines.len()).contains(&verdicts.len()) => Ok(verdicts),
            _ => Err(Failure::local("the server's answer has an unknown form")),
        }
    }
}

fn import(body: Json) -> Request {
    Request::post("sys/migration/import", body)
}

/// Repeats a request after a failure that may pass. `request` gets the number of failures so far.
pub(super) async fn retried(
    session: &Session,
    request: impl Fn(u32) -> Request,
) -> Result<Response, Failure> {
    let mut failures = 0;
    loop {
        let error = match session.client.call(request(failures)).await {
            Ok(response) => return session.accept(response),
            Err(error) => error,
        };
        failures += 1;
        let may_pass = matches!(error, CallError::Unreachable { .. } | CallError::NoAnswer { .. })
            || matches!(error.status(), Some(413 | 429 | 502..=504));
        if !may_pass || failures == ATTEMPTS_MAX {
            return Err(error.into());
        }
        tokio::time::sleep(BACKOFF * failures).await;
    }
}
