//! Searches the files of a file device on one node, from their end backwards.
//!
//! The result says who sent which request and how it ended. It has none of the values, not even their hashes. If matching
//! records can be missing, [`Found::stopped_ms`] or [`Found::gaps`] says so.

use crate::clock_steps::{DISORDER_MS, steps_since};
use crate::device::now_ms;
use crate::devices::Devices;
use crate::lines::{Lines, Section, bisect, parse_time, rotated, sections};
use crate::settings::Entry;
use holdfast_types::{Date, rfc3339};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Maximum number of records per audit search result.
pub const FOUND_MAX: usize = 1_000;
/// Maximum size in bytes of one node's audit search result; the oldest records are omitted.
const FOUND_BYTES_MAX: usize = 512 * 1024;
/// Maximum number of bytes that an audit search reads per node before it returns a partial result.
const READ_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Longest time of a search.
const SEARCH_TIME: Duration = Duration::from_secs(3);
/// Maximum number of concurrent audit searches per node. Each uses one core.
pub(crate) const AT_ONCE_MAX: usize = 2;
/// A request without a response for this long was interrupted. Others are found when they are answered.
const INTERRUPTED_MS: u64 = 60_000;

/// What to search for. An empty text matches everything.
#[derive(Clone, Serialize, Deserialize)]
// A node that does not know a filter must refuse: it would return too much.
#[serde(deny_unknown_fields)]
pub struct Query {
    /// Only records from this time on, milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// Only records until this time.
    pub until_ms: u64,
    /// Beginning of the path, with the path of the namespace.
    pub path: String,
    /// The operation, as records name it. `update` includes `create`.
    pub operation: String,
    /// Accessor of the token, hashed as in the records.
    pub accessor: String,
    /// Its hashes under retired audit keys. Each node computes them.
    #[serde(skip)]
    pub retired_accessors: Vec<String>,
    /// Id of the entity.
    pub entity_id: String,
    /// Id of the request.
    pub request_id: String,
    /// Only requests that failed.
    pub errors: bool,
    /// Most records to return.
    pub limit: usize,
}

/// A request in the result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When it was answered, milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Its id.
    pub id: String,
    /// The operation.
    pub operation: String,
    /// The path, with the path of the namespace.
    pub path: String,
    /// Name of the caller.
    pub display_name: String,
    /// Id of the caller's entity.
    pub entity_id: String,
    /// Hash of the accessor of the caller's token.
    pub accessor: String,
    /// The client's address.
    pub remote_address: String,
    /// The error; empty if the request succeeded.
    pub error: String,
}

/// The result of a search on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// Newest first.
    pub events: Vec<Event>,
    /// A limit ended the search at this time: older records can match too.
    pub stopped_ms: Option<u64>,
    /// Why other records can be missing. For people.
    pub gaps: Vec<String>,
}

/// Why nothing was searched.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SearchError {
    /// Too many searches.
    #[error("too many searches at once; try again")]
    Busy,
    /// The disk did not respond in time.
    #[error("the disk does not respond")]
    Hanging,
    /// The files cannot be read.
    #[error("cannot read the audit files: {0}")]
    Io(String),
}

impl Devices {
    /// Searches the files of a file device, on a thread of its own. `has_records`: the cluster knows that there were some.
    ///
    /// # Errors
    /// When nothing could be searched.
    pub async fn search(
        &self,
        device: &Entry,
        has_records: bool,
        query: Query,
    ) -> Result<Found, SearchError> {
        let permit = self.searches().try_acquire_owned().map_err(|_| SearchError::Busy)?;
        let paths = self.directory().zip(self.file(device));
        let (directory, path) =
            paths.ok_or_else(|| SearchError::Io("no file device".to_owned()))?;
        let (done, found) = oneshot::channel();
        let run = move || {
            let found = match path.try_exists().unwrap_or(true) || has_records {
                true => Search::new(query).run(&directory, &path),
                false => Ok(Found::default()),
            };
            drop(permit);
            // The caller may have given up.
            let _gone = done.send(found);
        };
        let failed = |error: std::io::Error| SearchError::Io(error.to_string());
        let thread = std::thread::Builder::new().name("audit-search".to_owned());
        thread.spawn(run).map_err(failed)?;
        let found = tokio::time::timeout(SEARCH_TIME * 2, found).await;
        let Ok(Ok(found)) = found else {
            return Err(SearchError::Hanging);
        };
        let mut found = found.map_err(failed)?;
        // Requests go on if another device stores their records.
        let states = self.states();
        let own = states.iter().find(|state| state.accessor == device.accessor);
        let failures = own.map_or(0, |state| state.failures);
        if failures > 0 {
            let gap = format!("{failures} records were not written since this node started");
            found.gaps.push(gap);
        }
        Ok(found)
    }
}

/// A line of a file.
#[derive(Deserialize)]
struct Line {
    time: String,
    #[serde(default)]
    seq: u64,
    #[serde(rename = "type", default)]
    kind: String,
    #[serde(default)]
    auth: Auth,
    request: Option<Request>,
    #[serde(default, alias = "outcome")]
    error: Json,
    /// The record, if the device has the format `ecs`.
    holdfast: Option<Box<Self>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Auth {
    accessor: String,
    display_name: String,
    entity_id: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Request {
    id: String,
    operation: String,
    path: String,
    namespace: Namespace,
    remote_address: String,
    data: Json,
}

impl Request {
    /// The source and the destination of a move, a copy or a restore, with the path of the namespace.
    fn secrets(&self) -> Option<[String; 2]> {
        let fields = match &*self.path {
            "sys/kv/move" | "sys/kv/copy" => ["from", "to"],
            "sys/kv/restore" => ["path", "path"],
            _ => return None,
        };
        let path_in = |field: &str| {
            let path = self.data[field].as_str().unwrap_or_default();
            format!("{}{}", self.namespace.path, path.trim_start_matches('/'))
        };
        Some(fields.map(path_in))
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Namespace {
    path: String,
}

struct Search {
    query: Query,
    /// By time and position, oldest first.
    events: BTreeMap<(u64, u64), Event>,
    /// Size of the events in bytes.
    size: usize,
    /// Older events were left out.
    is_full: bool,
    /// Requests whose response was read. Their own records come next.
    answered: HashSet<String>,
    /// The current time, or the end of the time range if that is earlier.
    now_ms: u64,
    /// Time and number of the last line that was read, unless lines were skipped since.
    oldest: Option<(u64, u64)>,
    /// That line is too old for the result.
    is_over: bool,
    /// The earliest time of the lines that were read.
    earliest_ms: u64,
    started: Instant,
    bytes: u64,
    lines: u64,
    damaged: u64,
    /// Lines that are missing between others.
    missing: u64,
}

impl Search {
    fn new(query: Query) -> Self {
        Self {
            now_ms: query.until_ms.min(now_ms()),
            query,
            events: BTreeMap::new(),
            size: 0,
            is_full: false,
            answered: HashSet::new(),
            oldest: None,
            is_over: false,
            earliest_ms: u64::MAX,
            started: Instant::now(),
            bytes: 0,
            lines: 0,
            damaged: 0,
            missing: 0,
        }
    }

    /// Reads the file at `path`, then the rotated ones. `directory` has the notes of clock steps.
    fn run(mut self, directory: &Path, path: &Path) -> std::io::Result<Found> {
        let (mut files, mut gaps) = (rotated(path)?, Vec::new());
        if files.is_empty() {
            gaps.push("this node has no audit file".to_owned());
        }
        let steps = steps_since(directory, self.query.since_ms).unwrap_or_else(|why| {
            gaps.push(format!("the steps of this node's clock are unknown: {why}"));
            Vec::new()
        });
        if !steps.is_empty() {
            // An unreadable file fails the search when it is opened again.
            files.sort_by_cached_key(|file| {
                (file.path != path, Reverse(file.last().ok().flatten().map(|last| last.seq)))
            });
        }
        for file in files {
            // Times of files are less exact than those of records, and can be from the clock of a file server.
            let last_ms = file.last().ok().flatten().map_or(0, |last| last.time_ms);
            let is_old =
                file.modified_ms.max(last_ms).saturating_add(DISORDER_MS) < self.query.since_ms;
            if steps.is_empty() && (self.is_over || is_old) {
                return Ok(self.finish(gaps, false));
            }
            if file.is_compressed {
                gaps.push(format!("{} is compressed and was not searched", file.name));
                continue;
            }
            let file = File::open(&file.path)?;
            for section in sections(&file, &steps)?.into_iter().rev() {
                if !self.read_section(&file, section)? {
                    let megabytes = self.bytes / 1_000_000;
                    gaps.push(format!("the search stopped after {megabytes} MB"));
                    return Ok(self.finish(gaps, true));
                }
            }
        }
        if let Some((time_ms, seq)) = self.oldest
            && seq > 1
            && !self.is_over
        {
            let time = rfc3339(Date::from_unix_ms(time_ms));
            gaps.push(format!("this node has no records from before {time}"));
        }
        Ok(self.finish(gaps, false))
    }

    /// Examines the lines that can be part of the result. Returns false if a limit ends the search.
    fn read_section(
        &mut self,
        file: &File,
        Section { mut bytes, is_ordered }: Section,
    ) -> std::io::Result<bool> {
        if is_ordered {
            let until_ms = self.query.until_ms.saturating_add(DISORDER_MS);
            let end = bisect(file, bytes.clone(), |line| line.time_ms > until_ms)?.end;
            self.oldest.take_if(|_| end < bytes.end);
            bytes.end = end;
        }
        let mut lines = Lines::new(file, bytes);
        while let Some(block) = lines.before()? {
            self.bytes += block.len() as u64;
            if self.read(&block, is_ordered) {
                self.oldest = None;
                break;
            }
            if self.bytes >= READ_BYTES_MAX || self.started.elapsed() > SEARCH_TIME {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Examines lines. Returns true if no earlier line of their section can be part of the result.
    fn read(&mut self, block: &[u8], is_ordered: bool) -> bool {
        // The last line may still be incomplete.
        let lines = block.split_inclusive(|byte| *byte == b'\n');
        for line in lines.rev().filter(|line| line.ends_with(b"\n")) {
            let line = serde_json::from_slice::<Line>(line).ok();
            let timed = line.and_then(|line| Some((parse_time(&line.time)?, line)));
            let Some((time_ms, mut line)) = timed else {
                self.damaged += 1;
                continue;
            };
            if let Some((_, next)) = self.oldest.replace((time_ms, line.seq)) {
                let missing = next.saturating_sub(line.seq).saturating_sub(1);
                self.missing = self.missing.saturating_add(missing);
            }
            self.earliest_ms = self.earliest_ms.min(time_ms);
            let line = line.holdfast.take().map_or(line, |record| *record);
            // The record of a read is written together with its response, which can be much later.
            let is_punctual = line.kind != "request";
            self.examine(time_ms, line);
            let kept = self.events.first_key_value().filter(|_| self.is_full);
            let oldest_ms = kept.map_or(self.query.since_ms, |((time_ms, _), _)| *time_ms);
            self.is_over = time_ms + DISORDER_MS < oldest_ms;
            if self.is_over && is_ordered && is_punctual {
                return true;
            }
        }
        false
    }

    fn examine(&mut self, time_ms: u64, line: Line) {
        let Some(request) = line.request.filter(|_| line.kind != "checkpoint") else {
            return;
        };
        let mut error = line.error.as_str().unwrap_or_default().to_owned();
        if line.kind == "response" {
            self.answered.insert(request.id.clone());
        } else if self.answered.remove(&request.id) {
            return;
        } else if error.is_empty() {
            if time_ms + INTERRUPTED_MS > self.now_ms {
                return;
            }
            "no response".clone_into(&mut error);
        }
        let secrets = request.secrets();
        let mut path = request.namespace.path + &request.path;
        if let Some([from, to]) = &secrets {
            path = format!("{path} {from} -> {to}");
        }
        let event = Event {
            time_ms,
            id: request.id,
            operation: request.operation,
            path,
            display_name: line.auth.display_name,
            entity_id: line.auth.entity_id,
            accessor: line.auth.accessor,
            remote_address: request.remote_address,
            error,
        };
        if self.query.matches(&event, secrets.as_ref()) {
            self.size += event.size();
            self.lines += 1;
            self.events.insert((time_ms, u64::MAX - self.lines), event);
        }
        while self.events.len() > self.query.limit || self.size > FOUND_BYTES_MAX {
            self.is_full = true;
            let Some((_, left_out)) = self.events.pop_first() else {
                break;
            };
            self.size -= left_out.size();
        }
    }

    /// `is_cut`: not all lines in the time range were read.
    fn finish(self, mut gaps: Vec<String>, is_cut: bool) -> Found {
        let read_ms = self.earliest_ms.checked_add(DISORDER_MS).filter(|_| is_cut);
        let first = self.events.first_key_value();
        let kept_ms = first.filter(|_| self.is_full).map(|((time_ms, _), _)| *time_ms);
        if self.damaged > 0 {
            gaps.push(format!("{} lines are damaged", self.damaged));
        }
        let missing = self.missing.saturating_sub(self.damaged);
        if missing > 0 {
            gaps.push(format!("{missing} records are missing"));
        }
        Found {
            events: self.events.into_values().rev().collect(),
            stopped_ms: read_ms.max(kept_ms),
            gaps,
        }
    }
}

impl Query {
    /// Whether the query's path, with or without the `data/` of KV version 2, includes a secret.
    fn includes(&self, secret: &str) -> bool {
        let without = |part: &str| self.path.replacen(part, "/", 1);
        let forms = [self.path.clone(), without("/data/"), without("/metadata/")];
        forms.iter().any(|path| secret.starts_with(path))
    }

    fn matches(&self, event: &Event, secrets: Option<&[String; 2]>) -> bool {
        let mut secrets = secrets.into_iter().flatten();
        let is = |wanted: &str, value: &str| wanted.is_empty() || wanted == value;
        (self.since_ms..=self.until_ms).contains(&event.time_ms)
            && (event.path.starts_with(&self.path) || secrets.any(|path| self.includes(path)))
            && (is(&self.operation, &event.operation)
                || self.operation == "update" && event.operation == "create")
            && (is(&self.accessor, &event.accessor)
                || self.retired_accessors.contains(&event.accessor))
            && is(&self.entity_id, &event.entity_id)
            && is(&self.request_id, &event.id)
            && (!self.errors || !event.error.is_empty())
    }
}

impl Event {
    /// Its size as JSON. Escaped characters can make it much longer than its texts.
    fn size(&self) -> usize {
        serde_json::to_vec(self).map_or(0, |text| text.len() + 1)
    }
}

#[cfg(test)]
mod tests;
