//! Notes where this node's clock went back, because a search otherwise relies on the order of the records' times.
//!
//! All file devices share the notes. Those of another device only make a search read a little more.

use crate::lines::{Stamp, last_time_ms};
use crate::log::sync_directory;
use std::fs::OpenOptions;
use std::io::{Error, ErrorKind, Result, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Between steps, records are written in the order of their times, except for those of about the same time.
pub(crate) const DISORDER_MS: u64 = 1_000;
/// Each line has the number of the first record after a step, and the latest time before it.
const FILE: &str = ".clock-steps";
/// Maximum size in bytes of a node's notes of clock steps. Beyond it, audit searches are incomplete.
const NOTES_BYTES_MAX: u64 = 16 * 1024;

/// Watches the clock for the writer of a file.
#[derive(Default)]
pub(crate) struct StepWatch {
    /// The latest time since the last step.
    latest_ms: Option<u64>,
}

impl StepWatch {
    /// Call it before `next` is appended to `log`. The notes are in `directory`.
    pub(crate) fn observe(&mut self, directory: &Path, log: &Path, next: Stamp) -> Result<()> {
        let latest_ms = match self.latest_ms.replace(next.time_ms) {
            Some(latest_ms) => latest_ms,
            None => last_time_ms(log)?,
        };
        if next.time_ms + DISORDER_MS >= latest_ms {
            self.latest_ms = Some(latest_ms.max(next.time_ms));
            return Ok(());
        }
        let path = directory.join(FILE);
        let mut file = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .custom_flags(libc::O_NOFOLLOW)
            .open(&path)?;
        if file.metadata()?.len() <= NOTES_BYTES_MAX {
            file.write_all(format!("{} {latest_ms}\n", next.seq).as_bytes())?;
            file.sync_data()?;
        }
        sync_directory(&path)
    }
}

/// The numbers of the records at which the clock went back from `since_ms` or later, in ascending order.
pub(crate) fn steps_since(directory: &Path, since_ms: u64) -> Result<Vec<u64>> {
    let text = match std::fs::read_to_string(directory.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        text => text?,
    };
    if text.len() as u64 > NOTES_BYTES_MAX {
        return Err(Error::other(format!("{FILE} is full")));
    }
    let mut steps = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let Some((Ok(seq), Ok(latest_ms))) =
            line.split_once(' ').map(|(seq, time)| (seq.parse(), time.parse::<u64>()))
        else {
            return Err(Error::other(format!("line {number} of {FILE} is damaged")));
        };
        if latest_ms >= since_ms.saturating_sub(DISORDER_MS) {
            steps.push(seq);
        }
    }
    steps.sort_unstable();
    Ok(steps)
}
