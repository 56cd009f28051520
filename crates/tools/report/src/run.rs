//! The input of a report: a run with its history and verdicts. It must not contain secrets. It is stored as JSON, with
//! the figures derived from it.

use holdfast_check::{History, Ruling, Verdict, overall};
use serde::{Deserialize, Serialize};

use crate::figures::Figures;

/// Version of the format that [`json`] writes. Increase it when a field is removed or changes its meaning, not when one
/// is added.
const SCHEMA: u32 = 2;

/// A run of a scenario.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// Description of the scenario.
    pub title: String,
    pub scenario: String,
    pub seed: u64,
    pub level: Level,
    /// Start time in RFC 3339 format.
    pub started_at: String,
    /// Duration by the clock of the history.
    pub duration_ns: u64,
    /// The nodes, in display order.
    pub nodes: Vec<NodeInfo>,
    /// Name and value of environment details, such as version and machine, in display order.
    pub environment: Vec<(String, String)>,
    pub history: History,
    /// The results of the checkers.
    pub verdicts: Vec<Verdict>,
    /// The command that repeats the run.
    pub reproduce: String,
    /// Faults of the scenario that were not injected.
    pub skipped: Vec<Skipped>,
    /// Further information for the reader.
    pub notes: Vec<String>,
}

/// How the nodes of a run were executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Simulated in one process with virtual time.
    Sim,
    /// As server processes.
    Proc,
}

impl Level {
    /// The name in reports and on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sim => "sim",
            Self::Proc => "proc",
        }
    }
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Id in the history.
    pub id: u64,
    /// Display name; if empty, it is derived from the id.
    pub name: String,
    /// One line with region, address or version, or empty.
    pub detail: String,
    /// Region, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
}

/// A fault that was not injected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// Name in the scenario.
    pub fault: String,
    /// Why it was not injected.
    pub reason: String,
}

impl Run {
    /// The overall verdict: the worst one of all checkers. Inconclusive without any.
    #[must_use]
    pub fn ruling(&self) -> Ruling {
        overall(&self.verdicts)
    }

    /// The common name of the run's files without extension, safe for file names and URLs.
    #[must_use]
    pub fn stem(&self) -> String {
        let scenario: String = self.scenario.chars().take(80).collect();
        let scenario = scenario.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        format!("{}-{scenario}-{}", self.level.name(), self.seed)
    }

    /// The display name of a node.
    pub(crate) fn node_name(&self, id: u64) -> String {
        match self.nodes.iter().find(|node| node.id == id) {
            Some(node) if !node.name.is_empty() => node.name.clone(),
            None if id == 0 => "any node".to_owned(),
            _ => format!("n{id}"),
        }
    }

    /// The display names of several nodes.
    pub(crate) fn node_names(&self, ids: &[u64]) -> String {
        if ids.len() > 2 && ids.len() == self.nodes.len() {
            return format!("all {} nodes", ids.len());
        }
        ids.iter().take(12).map(|id| self.node_name(*id)).collect::<Vec<_>>().join(", ")
    }
}

#[derive(Serialize)]
struct Document<'a> {
    schema: u32,
    ruling: Ruling,
    /// Whether the whole history is included, so that the run can be checked and rendered again.
    complete: bool,
    run: &'a Run,
    figures: &'a Figures,
}

#[derive(Deserialize)]
struct Stored {
    schema: u32,
    complete: bool,
    run: Run,
}

/// Why JSON cannot be read as a run.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Not JSON, or the wrong structure.
    #[error("invalid run.json")]
    Shape(#[from] serde_json::Error),
    /// Another schema version.
    #[error("schema version {0} is not supported, expected {SCHEMA}")]
    Schema(u32),
    /// Written by [`json`], which omits most of the history.
    #[error("the file has no complete history; use the run.json of the output directory")]
    Incomplete,
}

/// Figures, verdicts and faults without operations, samples and logs, so that the size is limited.
#[must_use]
pub fn json(run: &Run) -> String {
    let figures = Figures::of(run);
    let mut run = run.clone();
    run.history =
        History { operations: Vec::new(), samples: Vec::new(), logs: Vec::new(), ..run.history };
    write(&run, &figures, false)
}

/// The same with the whole history, as needed by [`read`].
#[must_use]
pub fn json_complete(run: &Run) -> String {
    write(run, &Figures::of(run), true)
}

fn write(run: &Run, figures: &Figures, complete: bool) -> String {
    let document = Document { schema: SCHEMA, ruling: run.ruling(), complete, run, figures };
    serde_json::to_string(&document).expect("all maps have string keys")
}

/// Reads the output of [`json_complete`].
///
/// # Errors
/// If the structure or version is wrong, or the history is missing.
pub fn read(text: &str) -> Result<Run, ReadError> {
    let stored: Stored = serde_json::from_str(text)?;
    if stored.schema != SCHEMA {
        return Err(ReadError::Schema(stored.schema));
    }
    if !stored.complete {
        return Err(ReadError::Incomplete);
    }
    Ok(stored.run)
}
