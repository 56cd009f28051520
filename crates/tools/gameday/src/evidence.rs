//! What a rehearsal has observed.

use crate::terminal::Progress;
use holdfast_check::{History, Ruling, Verdict};
use serde::Serialize;
use std::cell::RefCell;
use std::time::Duration;
use tokio::time::Instant;

/// Events after this many are shown, but not kept for the report.
const EVENTS_MAX: usize = 1_000;

/// The result of a rehearsal, before it is compared with the objectives. Contains no secrets.
#[derive(Default, Serialize)]
pub(crate) struct Evidence {
    /// Why it ended early.
    pub(crate) aborted: Option<String>,
    /// The affected nodes.
    pub(crate) nodes: Vec<u64>,
    /// The leader at the end.
    pub(crate) leader: Option<u64>,
    /// Number of test writes.
    pub(crate) writes: u64,
    /// How many of them failed.
    pub(crate) failed: u64,
    /// How many acknowledged ones some node did not return; `None` if they were not all read back.
    pub(crate) lost: Option<u64>,
    /// Longest time without a successful write.
    pub(crate) longest_outage_ms: u64,
    pub(crate) steps: Vec<Reached>,
    /// Time after the end until all nodes served; `None` if they did not.
    pub(crate) recovered_after_ms: Option<u64>,
    /// The measured recovery time.
    pub(crate) rto_ms: Option<u64>,
    /// The measured period whose writes are lost.
    pub(crate) rpo_ms: Option<u64>,
    pub(crate) verdicts: Vec<Verdict>,
    /// Names and values of the circumstances.
    pub(crate) facts: Vec<(String, String)>,
    pub(crate) not_tested: Vec<String>,
    #[serde(skip)]
    pub(crate) history: History,
}

/// A step of the plan, and when it happened.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Reached {
    pub(crate) what: String,
    /// Milliseconds after the beginning; `None` if it did not happen, or did not last.
    pub(crate) after_ms: Option<u64>,
    /// Why not.
    pub(crate) error: Option<String>,
    /// It happened, but whether it lasted could not be checked.
    #[serde(skip)]
    pub(crate) is_unknown: bool,
}

impl Reached {
    pub(crate) fn not_yet(what: &str) -> Self {
        Self { what: what.to_owned(), ..Self::default() }
    }
}

/// The verdict of a single check; `None` if it could not be decided.
pub(crate) fn verdict(checker: &str, holds: Option<bool>, summary: impl Into<String>) -> Verdict {
    Verdict {
        checker: checker.to_owned(),
        ruling: match holds {
            Some(true) => Ruling::Ok,
            Some(false) => Ruling::Violation,
            None => Ruling::Inconclusive,
        },
        checked: 1,
        summary: summary.into(),
        violations: Vec::new(),
    }
}

/// Events, shown on the terminal as they happen and kept for the report.
pub(crate) struct LiveTimeline {
    pub(crate) started: Instant,
    /// The line below the events.
    pub(crate) progress: Progress,
    events: RefCell<Vec<(u64, String)>>,
}

impl LiveTimeline {
    pub(crate) fn new(progress: Progress) -> Self {
        Self { started: Instant::now(), progress, events: RefCell::default() }
    }

    pub(crate) fn event(&self, what: impl Into<String>) {
        let (at_ms, what) = (millis(self.started.elapsed()), what.into());
        self.progress.keep(&format!("{:>12}  {what}", time_text(at_ms)));
        let mut events = self.events.borrow_mut();
        match events.len() {
            ..EVENTS_MAX => events.push((at_ms, what)),
            EVENTS_MAX => events.push((at_ms, "Later events are omitted".to_owned())),
            _ => {}
        }
    }

    /// Milliseconds since the start, and what happened.
    pub(crate) fn into_events(self) -> Vec<(u64, String)> {
        self.events.into_inner()
    }
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn time_text(ms: u64) -> String {
    let seconds = ms / 1_000;
    match ms {
        1..1_000 => format!("{ms} ms"),
        ..120_000 => format!("{seconds}.{} s", ms % 1_000 / 100),
        120_000..3_600_000 => format!("{} min {:02} s", seconds / 60, seconds % 60),
        _ => format!("{} h {:02} min", seconds / 3_600, seconds / 60 % 60),
    }
}

/// "node 1" or "nodes 1, 2".
pub(crate) fn nodes_text(ids: &[u64]) -> String {
    let all: Vec<String> = ids.iter().map(u64::to_string).collect();
    let plural = if all.len() == 1 { "" } else { "s" };
    format!("node{plural} {}", all.join(", "))
}
