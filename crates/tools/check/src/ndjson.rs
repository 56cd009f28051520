//! Reads and writes a history as JSON lines. Each line is one event with its kind, so that `grep` works on the file.
//!
//! Errors name the line and the field but never quote the content, because a wrong file may contain secrets.

use crate::{Fault, History, NodeLog, NodeSample, Operation};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Maximum line length. The log of one node is one line.
const LINE_BYTES_MAX: usize = 256 << 20;

/// Why a history cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct NdjsonError {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong, without the content.
    pub what: String,
}

fn refuse<T>(line: usize, what: impl Into<String>) -> Result<T, NdjsonError> {
    let what = what.into();
    Err(NdjsonError { line, what })
}

#[derive(Serialize)]
struct Written<'a, T> {
    kind: &'static str,
    event: &'a T,
}

#[derive(Deserialize)]
struct Line<'a> {
    kind: String,
    #[serde(borrow)]
    event: &'a RawValue,
}

#[derive(Serialize, Deserialize)]
struct Run {
    healed_ns: Option<u64>,
    #[serde(default)]
    load_until_ns: Option<u64>,
    ended_ns: u64,
}

impl History {
    /// Writes the history. The first line holds the times of the run.
    #[must_use]
    pub fn to_ndjson(&self) -> String {
        let mut text = String::new();
        let run = Run {
            healed_ns: self.healed_ns,
            load_until_ns: self.load_until_ns,
            ended_ns: self.ended_ns,
        };
        write(&mut text, "run", [&run]);
        write(&mut text, "fault", &self.faults);
        write(&mut text, "operation", &self.operations);
        write(&mut text, "sample", &self.samples);
        write(&mut text, "log", &self.logs);
        text
    }

    /// Reads a history. Event kinds may be mixed; the order within a kind is kept. Empty lines are skipped.
    pub fn from_ndjson(text: &str) -> Result<Self, NdjsonError> {
        let mut history = Self::default();
        for (at, line) in text.lines().enumerate() {
            if !line.trim().is_empty() {
                history.add_line(at + 1, line)?;
            }
        }
        Ok(history)
    }

    fn add_line(&mut self, line: usize, text: &str) -> Result<(), NdjsonError> {
        if text.len() > LINE_BYTES_MAX {
            return refuse(line, "too long");
        }
        let Ok(Line { kind, event }) = serde_json::from_str(text) else {
            return refuse(line, "not an event with `kind` and `event`");
        };
        match kind.as_str() {
            "run" => {
                let run: Run = read(line, event)?;
                self.healed_ns = run.healed_ns;
                self.load_until_ns = run.load_until_ns;
                self.ended_ns = run.ended_ns;
            }
            "fault" => self.faults.push(read::<Fault>(line, event)?),
            "operation" => self.operations.push(read::<Operation>(line, event)?),
            "sample" => self.samples.push(read::<NodeSample>(line, event)?),
            "log" => self.logs.push(read::<NodeLog>(line, event)?),
            _ => return refuse(line, "field `kind` is not a known event kind"),
        }
        Ok(())
    }
}

fn write<'a, T: Serialize + 'a>(
    text: &mut String,
    kind: &'static str,
    events: impl IntoIterator<Item = &'a T>,
) {
    for event in events {
        let line = serde_json::to_string(&Written { kind, event })
            .expect("every type of the model can be written as JSON");
        text.push_str(&line);
        text.push('\n');
    }
}

fn read<T: DeserializeOwned>(line: usize, event: &RawValue) -> Result<T, NdjsonError> {
    let mut json = serde_json::Deserializer::from_str(event.get());
    serde_path_to_error::deserialize(&mut json).or_else(|why| {
        let inner = why.inner().to_string();
        // serde's text for a missing field contains only the field name. Its other texts may quote the input.
        let missing = inner.strip_prefix("missing field `").and_then(|rest| rest.split('`').next());
        let field = format!("{}.{}", why.path(), missing.unwrap_or_default());
        let field = field.trim_matches('.');
        refuse(line, format!("field `{field}` of the event is missing or not valid"))
    })
}
