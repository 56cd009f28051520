//! `holdfast migrate replay`: reports the requests of Vault's audit log that Holdfast would treat differently.

mod entities;
mod handlers;
mod judge;

use super::progress::Progress;
use crate::cli::EXIT_FOUND;
use crate::cmd::policy::log::{AuditLog, Auth, Requested};
use crate::failure::{Failure, cannot};
use crate::output::{Output, one_line};
use crate::session::Session;
use holdfast_contract::pattern::matches;
use judge::{Judge, Verdict};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::process::ExitCode;

/// Maximum size in bytes of the rows that `holdfast migrate replay` keeps for each outcome. Further requests are counted.
const ROWS_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of characters of a path or name in the report of `holdfast migrate replay`.
const CELL_CHARS_MAX: usize = 512;
/// Maximum number of rows that `holdfast migrate replay` prints as text for each outcome.
const PRINTED_ROWS_MAX: usize = 100;
/// Maximum number of requests whose response record `holdfast migrate replay` waits for.
const AWAITED_MAX: usize = 1024;
/// The paths after which a token, an accessor or a lease ID can follow.
const BEFORE_SECRET: &str = "*auth/token/lookup* *auth/token/renew* *auth/token/revoke* *sys/*renew *sys/*revoke *sys/wrapping/*";
const OUTCOMES: [&str; 4] = ["refused", "newly_allowed", "unsupported", "unjudged"];
const COLUMNS: &str = "client entity_id address policies operation path reason";
const NOT_CHECKED: [&str; 3] = [
    "values of parameters",
    "headers that Vault does not log",
    "whether each token, role and secret has moved",
];
const PATH: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Refused,
    NewlyAllowed,
    Unsupported,
    Unjudged,
}

/// The cells for [`COLUMNS`].
type Row = [String; 7];

/// The requests with one outcome.
#[derive(Default)]
struct Tally {
    rows: BTreeMap<Row, u64>,
    bytes: usize,
    requests: u64,
}

impl Tally {
    fn add(&mut self, mut row: Row) {
        self.requests += 1;
        // A client with many paths must leave room for the other clients.
        if self.bytes > ROWS_BYTES_MAX / 2 && !self.rows.contains_key(&row) {
            row[PATH] = "(other paths)".into();
        }
        if let Some(count) = self.rows.get_mut(&row) {
            *count += 1;
        } else if self.bytes < ROWS_BYTES_MAX {
            self.bytes += size_of::<Row>() + row.iter().map(String::len).sum::<usize>();
            self.rows.insert(row, 1);
        }
    }
}

fn cell(text: &str) -> String {
    text.chars().take(CELL_CHARS_MAX).collect()
}

/// A path without the secrets in it. Vault does not hash paths, and clients put tokens into some.
fn without_secrets(path: &str) -> String {
    let mut shown = String::new();
    for component in cell(path).split_inclusive('/') {
        let is_token = |(at, _): (usize, &str)| {
            let prefix = component[..at].rsplit(|c: char| !c.is_alphanumeric()).next();
            component.len() - at > 24
                && matches!(prefix, Some("hvs" | "hvb" | "hvr" | "hfs" | "hfb" | "s" | "b" | "r"))
        };
        let follows = |pattern| matches(pattern, shown.trim_end_matches('/'));
        if component.match_indices('.').any(is_token) || BEFORE_SECRET.split(' ').any(follows) {
            return shown + "(hidden)";
        }
        shown.push_str(component);
    }
    shown
}

fn row(auth: &Auth, request: &Requested, reason: &str) -> Row {
    let (client, entity, address) = (&*auth.display_name, &auth.entity_id, &request.remote_address);
    let names = auth.policies.as_deref().unwrap_or_default().join(",");
    let (verb, path) = (&request.operation, without_secrets(&request.path));
    [client, entity, address, &names, verb, &path, reason].map(cell)
}

/// Counts each request once, whether the logs have its request record, its response record or both.
#[derive(Default)]
struct Replayed {
    tallies: [Tally; 4],
    requests: u64,
    /// The requests without a response so far, by ID. Only that tells whether Vault had the route.
    awaited: VecDeque<(String, Awaited)>,
}

enum Awaited {
    Same,
    Unsupported(Box<Row>),
    Counted,
}

impl Replayed {
    fn add(&mut self, verdict: Option<Verdict>, auth: &Auth, request: &Requested) -> Awaited {
        match verdict {
            None => Awaited::Same,
            Some((Outcome::Unsupported, why)) => {
                Awaited::Unsupported(row(auth, request, why).into())
            }
            Some((outcome, why)) => {
                self.tallies[outcome as usize].add(row(auth, request, why));
                Awaited::Counted
            }
        }
    }

    fn request(&mut self, judge: &Judge, auth: &Auth, request: &Requested, error: &str) {
        // Vault writes this record to test a new device.
        if request.path == "sys/audit/test" && auth.policies.is_none() {
            return;
        }
        self.requests += 1;
        let state = self.add(judge.compare(auth, request, error), auth, request);
        self.awaited.push_back((cell(&request.id), state));
        self.await_at_most(AWAITED_MAX);
    }

    fn response(&mut self, judge: &Judge, auth: &Auth, request: &Requested, error: &str) {
        let has_route =
            !error.contains("unsupported path") && !error.contains("unsupported operation");
        let at = self.awaited.iter().rposition(|(id, _)| *id == request.id);
        let state = match at.and_then(|at| self.awaited.remove(at)) {
            Some((_, state)) => state,
            // Each device's log begins with the response to the request that enabled it.
            None if request.path.starts_with("sys/audit/") && request.operation == "update" => {
                return;
            }
            None => {
                self.requests += 1;
                let verdict = match has_route && !error.is_empty() {
                    true => judge.compare(auth, request, error).map(|_| {
                        (Outcome::Unjudged, "it failed in Vault, and its request record is missing")
                    }),
                    false => judge.compare(auth, request, ""),
                };
                self.add(verdict, auth, request)
            }
        };
        match (state, has_route) {
            (Awaited::Unsupported(row), true) => {
                self.tallies[Outcome::Unsupported as usize].add(*row)
            }
            (Awaited::Same, false) => {
                let why = "the policies allow it, and only Holdfast has the route";
                self.add(Some((Outcome::Unjudged, why)), auth, request);
            }
            _ => {}
        }
    }

    fn await_at_most(&mut self, count: usize) {
        for (_, state) in self.awaited.drain(..self.awaited.len().saturating_sub(count)) {
            if let Awaited::Unsupported(row) = state {
                self.tallies[Outcome::Unsupported as usize].add(*row);
            }
        }
    }
}

pub(super) async fn run(session: &Session, logs: &[PathBuf]) -> Result<ExitCode, Failure> {
    let mut judge = Judge::load(session).await?;
    let mut progress = Progress::new("records replayed", None);
    let (mut replayed, mut unread) = (Replayed::default(), Vec::new());
    for path in logs {
        let (mut log, mut lines, mut first) = (AuditLog::open(path)?, 0_u64, None);
        while let Some(record) = log.read().map_err(cannot("read", path))? {
            progress.add(1);
            let Some(request) = record.request.filter(|request| !request.operation.is_empty())
            else {
                (lines, first) = (lines + 1, first.or(Some(log.line)));
                continue;
            };
            let (auth, error) = (record.auth.unwrap_or_default(), record.error.unwrap_or_default());
            judge.entities.fetch(session, &auth.entity_id).await?;
            match record.kind.as_str() {
                "response" => replayed.response(&judge, &auth, &request, &error),
                _ => replayed.request(&judge, &auth, &request, &error),
            }
        }
        let file = path.display().to_string();
        unread.extend(first.map(|at| json!({ "file": file, "lines": lines, "first_line": at })));
    }
    replayed.await_at_most(0);
    drop((progress, judge));
    let (requests, tallies) = (replayed.requests, replayed.tallies);
    if requests == 0 {
        let text = "found no request records; each line must have one audit record in JSON, alone or in an envelope of Docker, journald or Google Cloud; `jq -c` converts other forms";
        return Err(Failure::local(text));
    }
    print(session.out, requests, &tallies, &unread)?;
    Ok(match tallies.map(|tally| tally.requests) {
        [0, 0, 0, unjudged] => super::exit_code(unjudged == 0 && unread.is_empty()),
        _ => ExitCode::from(EXIT_FOUND),
    })
}

fn print(out: Output, requests: u64, tallies: &[Tally], unread: &[Json]) -> Result<(), Failure> {
    let same = requests - tallies.iter().map(|tally| tally.requests).sum::<u64>();
    let mut report = json!({ "requests": requests, "counts": { "same": same }, "unread": unread, "not_checked": NOT_CHECKED });
    for (name, tally) in OUTCOMES.into_iter().zip(tallies) {
        let mut rows: Vec<(&Row, &u64)> = tally.rows.iter().collect();
        if out.is_json() {
            let shown = |(row, count): (&Row, &u64)| -> Json {
                let cells = COLUMNS.split(' ').zip(row.clone().map(Json::from));
                cells.chain([("count", json!(count))]).collect()
            };
            report["counts"][name] = json!(tally.requests);
            report["unnamed"][name] = json!(tally.requests - tally.rows.values().sum::<u64>());
            report[name] = rows.into_iter().map(shown).collect();
            continue;
        }
        rows.sort_by(|one, other| other.1.cmp(one.1));
        rows.truncate(PRINTED_ROWS_MAX);
        rows.sort();
        out.line(&format!("{}: {}", name.replace('_', " "), tally.requests))?;
        let (mut last, mut more) = (None, tally.requests);
        for ([client @ .., operation, path, reason], count) in rows {
            if last.replace(client) != Some(client) {
                let [name, entity, address, policies] = client;
                out.line(&one_line(&format!(
                    "  {name:?} from {address}, entity {entity:?}, policies {policies:?}"
                )))?;
            }
            out.line(&one_line(&format!("{count:9} {operation} {path}: {reason}")))?;
            more -= count;
        }
        if more > 0 {
            out.line(&format!("  and {more} more requests; see --json"))?;
        }
    }
    if out.is_json() {
        return out.json(&report);
    }
    for log in unread {
        let [file, lines, at] = ["file", "lines", "first_line"].map(|name| &log[name]);
        out.line(&format!("unreadable lines in {file}: {lines}, first line {at}"))?;
    }
    out.line(&format!("Not checked: {}.", NOT_CHECKED.join("; ")))?;
    out.line(&format!("{same} of {requests} requests get the same decision."))
}
