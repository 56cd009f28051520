//! The form that moves, renames or copies a secret or a folder.
//!
//! As in `holdfast kv mv`, all secrets of a folder are checked before any is changed, and sending the form again finishes it.

use super::Place;
use crate::api::{Client, Failure, encoded};
use crate::browser::Browser;
use crate::kit::{Command, Editor, Input, List, Note, Row, confirmed, correctable, done};
use crate::reply::Reply;
use crate::text::elements;
use futures::future::join_all;
use serde_json::{Value as Json, json};

/// Maximum number of secrets and subfolders in a folder that the web UI moves or copies.
const FOLDER_ENTRIES_MAX: usize = 500;
const AT_ONCE: usize = 8;

/// The words in which moving and copying differ.
pub(super) struct Verb {
    /// The last component of the route, the parameter of the page, and the ID of the form.
    pub(super) id: &'static str,
    label: &'static str,
    past: &'static str,
    command: &'static str,
    intro: &'static str,
}

pub(super) static VERBS: [Verb; 2] = [
    Verb {
        id: "move",
        label: "Move",
        past: "moved",
        command: "kv mv",
        intro: "All versions and the metadata go to the new path, and its policies apply from then on. Applications that read the old path will find nothing.",
    },
    Verb {
        id: "copy",
        label: "Copy",
        past: "copied",
        command: "kv cp",
        intro: "The copy has all versions and the metadata. Anyone who may read the new path can read them.",
    },
];

/// The paths of one secret.
struct Pair {
    from: String,
    to: String,
}

/// What became of the secrets.
#[derive(Default)]
struct Report {
    rows: Vec<Row>,
    refused: usize,
    has_warnings: bool,
    /// Why the other secrets were not sent.
    stopped: Option<Failure>,
    is_dry_run: bool,
}

impl Report {
    fn refuse(&mut self, path: &str, why: &str) {
        // First, because they need attention.
        let row = Row::new(path, "").note(why).tag("bad", "refused");
        self.rows.insert(self.refused, row);
        self.refused += 1;
    }

    fn add(&mut self, pair: &Pair, answer: Result<Json, Failure>) {
        match answer {
            Ok(body) => {
                let mut note = format!("to {}", pair.to);
                for warning in elements(&body["warnings"]) {
                    note = format!("{note}; {}", warning.as_str().unwrap_or_default());
                    self.has_warnings = true;
                }
                let row = match body["data"]["status"].as_str().unwrap_or_default() {
                    "unchanged" => Row::new(&pair.from, "").tag("", "already there"),
                    _ if self.is_dry_run => Row::new(&pair.from, "").tag("", "possible"),
                    status => Row::new(&pair.from, &url(&pair.to)).tag("good", status),
                };
                self.rows.push(row.note(&note));
            }
            Err(failure) if matches!(failure.status, 400 | 403 | 404 | 413) => {
                self.refuse(&pair.from, &failure.text());
            }
            Err(failure) => self.stopped = Some(failure),
        }
    }

    fn is_complete(&self) -> bool {
        self.refused == 0 && self.stopped.is_none()
    }

    fn note(&self, verb: &Verb) -> Note {
        let past = verb.past;
        if let Some(failure) = &self.stopped {
            let why = failure.text();
            let text = format!("Stopped: {why}. No secret is lost. Send the form again to finish.");
            return Note::new("bad", &text);
        }
        match (self.refused, self.is_dry_run) {
            (0, true) => Note::new("good", &format!("All can be {past}. Nothing was changed.")),
            (0, false) => Note::new("warn", &format!("All were {past}. Read the notes below.")),
            (_, true) => Note::new("bad", &format!("Some are refused, so nothing was {past}.")),
            (_, false) => Note::new("bad", &format!("Some were refused, and the others {past}.")),
        }
    }
}

fn url(path: &str) -> String {
    format!("/ui/secrets/{}", encoded(path))
}

/// A form that was sent.
struct Job<'a> {
    client: Client<'a>,
    place: &'a Place,
    verb: &'static Verb,
    /// The new path. That of a folder ends with a slash.
    to: String,
    without_history: bool,
    only_checks: bool,
}

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    place: &Place,
    verb: &'static Verb,
) -> Result<Reply, Failure> {
    let job = Job {
        client,
        place,
        verb,
        to: destination(place, browser.form.trimmed("to")),
        without_history: browser.form.has("without_history"),
        only_checks: browser.form.get("also") == "check",
    };
    let mut page = place.page(&format!("{} {}", verb.label, place.name()));
    if browser.action() != verb.id {
        return page.with(&job.editor(browser, None)).show(browser);
    }
    let report = match correctable(job.run(browser).await) {
        Ok(Ok(report)) => report,
        // The API says which right is missing.
        Err(failure) if !failure.is_denied() => return Err(failure),
        Ok(Err(failure)) | Err(failure) => {
            let editor = job.editor(browser, Some(&failure));
            return page.with(&editor).show(browser);
        }
    };
    let is_done = report.is_complete() && !report.is_dry_run;
    if is_done && !report.has_warnings {
        return done(&url(&job.to), verb.past);
    }
    page = page.with(&report.note(verb));
    page.with_if(!is_done, &job.editor(browser, None))
        .with(&List::new("Secrets", "No secret was sent.").rows(report.rows))
        .show(browser)
}

/// The new path from what was typed. In a folder, a secret keeps its name.
fn destination(place: &Place, typed: &str) -> String {
    let typed = typed.trim_start_matches('/');
    match (place.is_folder(), typed.ends_with('/')) {
        _ if typed.is_empty() => String::new(),
        (true, false) => format!("{typed}/"),
        (false, true) => format!("{typed}{}", place.name()),
        _ => typed.to_owned(),
    }
}

impl Job<'_> {
    /// Whether older versions would be erased.
    fn can_lose_history(&self) -> bool {
        self.verb.id == "move" && self.place.versioned
    }

    fn editor<'b>(&self, browser: &'b Browser<'_>, failure: Option<&Failure>) -> Editor<'b> {
        let (place, verb, from) = (self.place, self.verb, self.place.full());
        let to = Input::text("to", "New path")
            .value(&from)
            .help(
                "With the engine, and in this namespace. An existing secret is never overwritten.",
            )
            .required();
        let mut editor = Editor::new(browser, verb.id, verb.label)
            .intro(verb.intro)
            .input(to)
            .also("check", "Only check");
        if place.versioned {
            let only = Input::check("without_history", "Without history", false);
            editor = editor.folded(only.help(
                "Takes only the current version. An engine without versions needs this, and drops the metadata too.",
            ));
        }
        if self.can_lose_history() {
            let label = format!("Type “{}” to erase the older versions", place.name());
            let help = "Only for a move without history, which cannot be undone.";
            editor = editor.folded(Input::text("confirm", &label).help(help));
        }
        let flag = self.without_history.then_some("--without-history");
        let command = Command::new(self.client.namespace, verb.command)
            .arg(flag.unwrap_or_default())
            .arg(&from)
            .arg(if self.to.is_empty() { "NEW" } else { &self.to });
        editor.command(&command).failed(failure)
    }

    fn check_destination(&self) -> Result<(), Failure> {
        if self.to.is_empty() {
            return Err(Failure::field("to", "is required"));
        }
        let (place, from) = (self.place, self.place.full());
        if place.is_folder() && self.to == from {
            return Err(Failure::field("to", "is the path of the folder itself"));
        }
        // A path from a policy would put the secret into a folder `data`, where other policies apply.
        let mount = &place.mount;
        let api = format!("{mount}data/");
        match self.to.strip_prefix(api.as_str()) {
            Some(path) if place.versioned && !from.starts_with(&api) => {
                let text = format!("is an API path; leave out data/, as in {mount}{path}");
                Err(Failure::field("to", &text))
            }
            _ => Ok(()),
        }
    }

    async fn run(&self, browser: &Browser<'_>) -> Result<Report, Failure> {
        self.check_destination()?;
        if self.without_history && self.can_lose_history() && !self.only_checks {
            confirmed(browser, self.place.name())?;
        }
        let mut report = Report { is_dry_run: self.only_checks, ..Report::default() };
        if !self.place.is_folder() {
            let pair = Pair { from: self.place.full(), to: self.to.clone() };
            let body = self.send(&pair, self.only_checks).await?;
            report.add(&pair, Ok(body));
            return Ok(report);
        }
        report.is_dry_run = true;
        let pairs = self.list(&mut report).await?;
        if pairs.is_empty() && report.refused == 0 {
            return Err(Failure::invalid("The folder has no secrets."));
        }
        let source = self.place.full();
        // The next attempt would take such a secret again.
        if pairs.iter().any(|pair| pair.to.starts_with(&source)) {
            let text = "would put secrets inside the folder itself; go through another folder";
            return Err(Failure::field("to", text));
        }
        self.send_all(&pairs, &mut report).await;
        if self.only_checks || !report.is_complete() {
            return Ok(report);
        }
        let mut report = Report::default();
        self.send_all(&pairs, &mut report).await;
        if self.verb.id == "move" && report.is_complete() {
            for pair in self.list(&mut report).await? {
                let why = "It was written during the move, so a client still uses the old path.";
                report.refuse(&pair.from, why);
            }
        }
        Ok(report)
    }

    /// The secrets below the folder. Reports the subfolders that cannot be listed. SCAN would leave out the secrets that a policy
    /// denies.
    async fn list(&self, report: &mut Report) -> Result<Vec<Pair>, Failure> {
        let (from, mut pairs, mut entries) = (self.place.full(), Vec::new(), 0);
        let mut folders = vec![String::new()];
        while let Some(folder) = folders.pop() {
            let path = format!("{}{folder}", self.place.api("metadata"));
            let names = match self.client.list(&path).await {
                Err(failure) if failure.is_denied() => {
                    let why = format!("You may not list {path}.");
                    report.refuse(&format!("{from}{folder}"), &why);
                    continue;
                }
                listed => listed?,
            };
            entries += names.len();
            if entries > FOLDER_ENTRIES_MAX {
                return Err(Failure::invalid(&format!(
                    "The folder has over {FOLDER_ENTRIES_MAX} entries. Take one subfolder at a time, or use the command below."
                )));
            }
            for name in names {
                if name.ends_with('/') {
                    folders.push(format!("{folder}{name}"));
                } else {
                    pairs.push(Pair {
                        from: format!("{from}{folder}{name}"),
                        to: format!("{}{folder}{name}", self.to),
                    });
                }
            }
        }
        Ok(pairs)
    }

    async fn send_all(&self, pairs: &[Pair], report: &mut Report) {
        for some in pairs.chunks(AT_ONCE) {
            let mut requests = Vec::new();
            for pair in some {
                requests.push(self.send(pair, report.is_dry_run));
            }
            let answers = join_all(requests).await;
            for (pair, answer) in some.iter().zip(answers) {
                report.add(pair, answer);
            }
            if report.stopped.is_some() {
                return;
            }
        }
    }

    async fn send(&self, pair: &Pair, dry_run: bool) -> Result<Json, Failure> {
        let body = json!({
            "from": pair.from, "to": pair.to, "without_history": self.without_history, "dry_run": dry_run,
        });
        let path = format!("sys/kv/{}", self.verb.id);
        let answer = self.client.write(&path, body).await;
        answer.map_err(|mut failure| {
            for text in &mut failure.errors {
                *text = text
                    .replace("field \"from\": ", "")
                    .replace("without_history", "“Without history”");
            }
            failure
        })
    }
}
