//! Finds in audit files what a credential did.
//!
//! Tokens that it created are followed too. A file of one node can show the creation and that of another the use, so the
//! files are read again until no new token is found.

use crate::cmd::audit::{open, read_line};
use crate::failure::Failure;
use holdfast_audit::{Checkpoint, Verifier};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Maximum number of requests in a report.
const EVENTS_MAX: usize = 200_000;
/// Maximum number of times that the files are read.
const PASSES_MAX: usize = 16;

/// Where a response contains the hashes of new tokens.
const CREATED: [&str; 5] = [
    "/response/auth/client_token",
    "/response/auth/accessor",
    "/response/wrap_info/token",
    "/response/wrap_info/accessor",
    "/response/wrap_info/wrapped_accessor",
];

/// A request of the credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) time: String,
    pub(super) node: u64,
    pub(super) operation: String,
    /// With the path of the namespace. A move or a copy also has those of its secrets.
    pub(super) path: String,
    pub(super) address: String,
    /// `ok`, the error, or `no response`.
    pub(super) result: String,
}

/// What to search for, and what was found.
#[derive(Default)]
pub(super) struct Timeline {
    /// Hashes of tokens and accessors, as the devices record them.
    pub(super) hashes: BTreeSet<String>,
    /// Id of the entity; empty if the credential is a token.
    pub(super) entity: String,
    since_ms: u64,
    /// By id of the request, with the index of the chain.
    events: BTreeMap<String, (usize, Event)>,
    chains: Vec<Verifier>,
    /// What is wrong with the files.
    pub(super) problems: Vec<String>,
}

impl Timeline {
    pub(super) fn since(since_ms: u64) -> Self {
        Self { since_ms, ..Self::default() }
    }

    /// Reads files of any nodes. Those of one node must be in order, oldest first.
    pub(super) fn read(&mut self, files: &[PathBuf], known: &[Checkpoint]) -> Result<(), Failure> {
        for pass in 1..=PASSES_MAX {
            let before = self.hashes.len();
            self.events.clear();
            self.chains.clear();
            self.problems.clear();
            for path in files {
                let name = path.display().to_string();
                self.read_file(&name, &mut open(path)?, known)?;
            }
            if self.hashes.len() == before {
                break;
            } else if pass == PASSES_MAX {
                self.problems.push(format!("pass {pass} over the files still found new child tokens, so requests may be missing"));
            }
        }
        for chain in &self.chains {
            if let Err(why) = chain.finish() {
                self.problems.push(format!("{}: {why}", described(chain)));
            }
        }
        Ok(())
    }

    fn read_file(
        &mut self,
        name: &str,
        file: &mut dyn std::io::BufRead,
        known: &[Checkpoint],
    ) -> Result<(), Failure> {
        let mut line = Vec::new();
        let mut at = None;
        while read_line(file, &mut line)? {
            let chain = match at {
                Some(at) => at,
                None => self.chain_before(&line, known),
            };
            at = Some(chain);
            if let Err(why) = self.chains[chain].read(&line) {
                self.problems.push(format!("{name}: {why}"));
                // Go on with a new chain: a report about a changed file is still useful.
                let mut next = Verifier::new(known.to_vec());
                if next.read(&line).is_ok() {
                    self.chains.push(next);
                    at = Some(self.chains.len() - 1);
                }
            }
            if let Ok(record) = serde_json::from_slice::<Json>(&line) {
                self.examine(at.unwrap_or_default(), &record)?;
            }
            line.clear();
        }
        Ok(())
    }

    /// The chain that the first line of a file continues, or a new one.
    fn chain_before(&mut self, line: &[u8], known: &[Checkpoint]) -> usize {
        let found = self.chains.iter().position(|chain| chain.is_followed_by(line));
        found.unwrap_or_else(|| {
            self.chains.push(Verifier::new(known.to_vec()));
            self.chains.len() - 1
        })
    }

    fn examine(&mut self, chain: usize, record: &Json) -> Result<(), Failure> {
        // Only the format `ecs` has this member.
        let record = record.get("holdfast").unwrap_or(record);
        let text =
            |pointer: &str| record.pointer(pointer).and_then(Json::as_str).unwrap_or_default();
        let id = text("/request/id");
        if id.is_empty() || !self.is_own(&text) {
            return Ok(());
        }
        let renews = text("/request/path").starts_with("auth/token/renew");
        // A refused request has only the hash of the token itself.
        let mut tokens = vec!["/auth/client_token"];
        if !renews {
            tokens.extend(CREATED);
        }
        let tokens = tokens.into_iter().map(|pointer| text(pointer).to_owned());
        self.hashes.extend(tokens.filter(|hash| !hash.is_empty()));
        let time = text("/time");
        let at = OffsetDateTime::parse(time, &Rfc3339);
        let is_old =
            at.is_ok_and(|at| at.unix_timestamp_nanos() / 1_000_000 < i128::from(self.since_ms));
        if is_old {
            return Ok(());
        }
        let result = match (text("/type"), text("/error")) {
            _ if !text("/outcome").is_empty() => text("/outcome"),
            ("response", "") => "ok",
            (_, "") => "no response",
            (_, error) => error,
        };
        let full = |pointer: &str| {
            let path = text(pointer).trim_start_matches('/');
            format!("{}{path}", text("/request/namespace/path"))
        };
        let mut path = full("/request/path");
        if matches!(text("/request/path"), "sys/kv/move" | "sys/kv/copy") {
            let (from, to) = (full("/request/data/from"), full("/request/data/to"));
            path = format!("{path} {from} -> {to}");
        }
        let event = Event {
            time: time.to_owned(),
            node: 0,
            operation: text("/request/operation").to_owned(),
            path,
            address: text("/request/remote_address").to_owned(),
            result: result.to_owned(),
        };
        // Several devices of a node can record the same request.
        let known = self.events.get(id);
        if known.is_none_or(|(_, known)| known.result == "no response") {
            if known.is_none() && self.events.len() == EVENTS_MAX {
                let text = format!("more than {EVENTS_MAX} requests: choose a later --since");
                return Err(Failure::local(text));
            }
            self.events.insert(id.to_owned(), (chain, event));
        }
        Ok(())
    }

    /// Whether the credential sent a request, or got its token by it.
    fn is_own<'a>(&self, text: &impl Fn(&str) -> &'a str) -> bool {
        let sent = ["/auth/accessor", "/auth/client_token", "/request/client_token"];
        if sent.iter().any(|pointer| self.hashes.contains(text(pointer))) {
            return true;
        }
        // Others may renew a token of the entity.
        let is_login = text("/auth/accessor").is_empty();
        let entity =
            if is_login { text("/response/auth/entity_id") } else { text("/auth/entity_id") };
        !self.entity.is_empty() && entity == self.entity
    }

    /// All requests, by time.
    pub(super) fn events(&self) -> Vec<Event> {
        let node = |chain: &usize| {
            let source = self.chains.get(*chain).and_then(|chain| chain.source.as_ref());
            source.map_or(0, |(_, node, _)| *node)
        };
        let event = |(chain, event): &(usize, Event)| Event { node: node(chain), ..event.clone() };
        let mut events: Vec<Event> = self.events.values().map(event).collect();
        // As texts, times with different numbers of digits have another order.
        events.sort_by_cached_key(|event| {
            let at = OffsetDateTime::parse(&event.time, &Rfc3339);
            at.map_or(0, OffsetDateTime::unix_timestamp_nanos)
        });
        events
    }

    /// What the files contain.
    pub(super) fn sources(&self) -> Vec<String> {
        let source = |chain: &Verifier| {
            let compared = if chain.is_known() { "" } else { ", not compared with the cluster" };
            format!("{}{compared}", described(chain))
        };
        self.chains.iter().map(source).collect()
    }

    /// The nodes among the cluster's checkpoints of which there is no file.
    pub(super) fn missing_nodes(&self, known: &[Checkpoint]) -> BTreeSet<u64> {
        let sources = self.chains.iter().filter_map(|chain| chain.source.as_ref());
        let nodes: BTreeSet<u64> = sources.map(|(_, node, _)| *node).collect();
        known.iter().map(|known| known.node).filter(|node| !nodes.contains(node)).collect()
    }
}

fn described(chain: &Verifier) -> String {
    let (first, last) = (chain.first.unwrap_or_default(), chain.last());
    match &chain.source {
        Some((device, node, _)) => format!("records {first} to {last} of {device} on node {node}"),
        None => format!("records {first} to {last} without a checkpoint"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn record(seq: u64, kind: &str, id: &str, accessor: &str, more: &Json) -> String {
        let mut record = json!({
            "time": format!("2026-05-04T10:00:0{seq}Z"), "type": kind,
            "auth": { "accessor": accessor, "entity_id": "" },
            "request": { "id": id, "operation": "read", "path": "kv/a", "remote_address": "::1" },
            "seq": seq, "prev": "",
        });
        if let Some(more) = more.as_object() {
            record.as_object_mut().unwrap().extend(more.clone());
        }
        format!("{record}\n")
    }

    #[test]
    fn copy_names_its_secrets() {
        let request = json!({
            "id": "r1", "path": "sys/kv/copy", "namespace": { "path": "team/" },
            "data": { "from": "kv/a", "to": "/kv/b" },
        });
        let mut timeline =
            Timeline { hashes: BTreeSet::from(["h1".to_owned()]), ..Timeline::default() };
        let record = json!({ "auth": { "accessor": "h1" }, "request": request });
        assert!(timeline.examine(0, &record).is_ok());
        let expected = "team/sys/kv/copy team/kv/a -> team/kv/b";
        assert_eq!(timeline.events()[0].path, expected);
    }

    #[test]
    fn tokens_created_by_the_credential_are_followed() {
        let dir = tempfile::tempdir().unwrap();
        let (one, other) = (dir.path().join("one"), dir.path().join("other"));
        let none = json!({});
        let created = json!({ "response": { "auth": { "accessor": "h2" } } });
        let used = record(1, "request", "r1", "h2", &none);
        std::fs::write(&one, used + &record(3, "response", "r2", "other", &none)).unwrap();
        let asked = record(1, "request", "r3", "h1", &none);
        std::fs::write(&other, asked + &record(2, "response", "r3", "h1", &created)).unwrap();
        let mut timeline =
            Timeline { hashes: BTreeSet::from(["h1".to_owned()]), ..Timeline::default() };
        let read = timeline.read(&[one, other], &[]);
        assert!(read.is_ok());
        let results: Vec<String> =
            timeline.events().into_iter().map(|event| event.result).collect();
        assert_eq!(results, ["no response", "ok"]);
        assert!(!timeline.problems.is_empty(), "the chain is broken");
    }
}
