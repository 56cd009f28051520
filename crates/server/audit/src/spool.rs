//! The records that wait to be sent to another system: a file of limited size.
//!
//! The device's thread appends to it, and a second thread sends from its start. What was sent is removed in steps. After a
//! restart, records since the last step are sent again; their `seq` shows this.

use crate::log::sync_directory;
use parking_lot::{Condvar, Mutex};
use std::fs::{File, OpenOptions};
use std::io::{Error, ErrorKind, Read, Result, Seek, SeekFrom, copy};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Sent records are removed when they have this size.
const STEP_BYTES: u64 = 4 * 1024 * 1024;
/// Maximum size of the lines that are sent at once, unless a single line is longer.
const CHUNK_BYTES: u64 = 256 * 1024;

/// A file of records, shared by the thread that writes and the one that sends.
pub(crate) struct Spool {
    path: PathBuf,
    bytes_max: u64,
    state: Mutex<State>,
    changed: Condvar,
    /// See [`Spool::waiting_bytes`].
    waiting: AtomicU64,
    /// The last attempt to send failed.
    pub(crate) is_undeliverable: AtomicBool,
}

#[derive(Default)]
struct State {
    /// Length of the file.
    written: u64,
    /// Where the records begin that were not sent.
    sent: u64,
    closed: bool,
}

impl Spool {
    pub(crate) fn new(path: PathBuf, bytes_max: u64) -> Self {
        Self {
            path,
            bytes_max,
            state: Mutex::default(),
            changed: Condvar::new(),
            waiting: AtomicU64::new(0),
            is_undeliverable: AtomicBool::new(false),
        }
    }

    /// Removes sent records. Fails if too many wait.
    pub(crate) fn make_room(&self) -> Result<()> {
        let mut state = self.state.lock();
        if state.written == 0 {
            // Records from before a restart.
            state.written = std::fs::metadata(&self.path).map_or(0, |meta| meta.len());
        }
        if state.written - state.sent >= self.bytes_max {
            let text = "too many audit records wait for the other system";
            return Err(Error::new(ErrorKind::StorageFull, text));
        }
        if state.sent < STEP_BYTES || state.sent * 2 < state.written {
            return Ok(());
        }
        let mut rest = File::open(&self.path)?;
        rest.seek(SeekFrom::Start(state.sent))?;
        let shorter = self.path.with_extension("new");
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .custom_flags(libc::O_NOFOLLOW)
            .open(&shorter)?;
        let length = copy(&mut rest, &mut file)?;
        file.sync_all()?;
        std::fs::rename(&shorter, &self.path)?;
        sync_directory(&self.path)?;
        state.written = length;
        state.sent = 0;
        Ok(())
    }

    /// The file has this length now.
    pub(crate) fn written(&self, length: u64) {
        let mut state = self.state.lock();
        state.written = length;
        // The last known size must not hide these records.
        let waiting = length.saturating_sub(state.sent);
        self.waiting.store(waiting, Ordering::Relaxed);
        drop(state);
        self.changed.notify_all();
    }

    /// Size of the records that were not sent yet. Returns the last known size while the file is being shortened, because that
    /// can hang with the disk.
    pub(crate) fn waiting_bytes(&self) -> u64 {
        if let Some(state) = self.state.try_lock() {
            let waiting = state.written.saturating_sub(state.sent);
            self.waiting.store(waiting, Ordering::Relaxed);
        }
        self.waiting.load(Ordering::Relaxed)
    }

    /// Ends the thread that sends, after its current attempt.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify_all();
    }

    /// Waits for records, and returns complete lines. `None` after [`Spool::close`], when all were sent.
    pub(crate) fn next(&self) -> Result<Option<Vec<u8>>> {
        let mut state = self.state.lock();
        while state.sent >= state.written {
            if state.closed {
                return Ok(None);
            }
            self.changed.wait(&mut state);
        }
        let mut file = File::open(&self.path)?;
        file.seek(SeekFrom::Start(state.sent))?;
        let mut limit = CHUNK_BYTES;
        let mut lines = Vec::new();
        loop {
            let left = (state.written - state.sent).min(limit) - lines.len() as u64;
            if (&mut file).take(left).read_to_end(&mut lines)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            if let Some(end) = lines.iter().rposition(|byte| *byte == b'\n') {
                lines.truncate(end + 1);
                return Ok(Some(lines));
            }
            limit *= 2;
        }
    }

    /// The first bytes were sent.
    pub(crate) fn sent(&self, bytes: usize) {
        self.state.lock().sent += bytes as u64;
    }

    /// Waits before the next attempt. False if the device was closed.
    pub(crate) fn pause(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.closed {
            self.changed.wait_for(&mut state, time);
        }
        !state.closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn write(spool: &Spool, bytes: &[u8]) {
        spool.make_room().unwrap();
        let mut file = OpenOptions::new().create(true).append(true).open(&spool.path).unwrap();
        file.write_all(bytes).unwrap();
        spool.written(file.metadata().unwrap().len());
    }

    #[test]
    fn lines_are_sent_once() {
        let dir = tempfile::tempdir().unwrap();
        let spool = Spool::new(dir.path().join(".spool-a"), 64 * 1024 * 1024);
        let line = |number: usize| format!("{number}{}\n", "x".repeat(300_000)).into_bytes();
        let mut sent = Vec::new();
        for number in 0..60 {
            write(&spool, &line(number));
            if number % 3 == 2 {
                for _ in 0..3 {
                    let lines = spool.next().unwrap().unwrap();
                    spool.sent(lines.len());
                    sent.extend(lines);
                }
            }
        }
        spool.close();
        assert!(spool.next().unwrap().is_none());
        assert_eq!(sent, (0..60).flat_map(line).collect::<Vec<u8>>());
        let left = std::fs::metadata(&spool.path).unwrap().len();
        assert!(left < 3 * STEP_BYTES, "{left}");
    }

    #[test]
    fn full_spool_accepts_no_records() {
        let dir = tempfile::tempdir().unwrap();
        let spool = Spool::new(dir.path().join(".spool-a"), 10);
        write(&spool, b"0123456789\n");
        assert_eq!(spool.make_room().unwrap_err().kind(), ErrorKind::StorageFull);
        spool.sent(11);
        spool.make_room().unwrap();
    }
}
