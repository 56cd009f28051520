//! Logging of the agent to standard error, and to a file.

use crate::error::Error;
use holdfast_os::OutputFile;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt as _};

/// How long a log file is written by default.
const ROTATE_TIME: Duration = Duration::from_hours(24);

/// What the agent logs, and where.
#[derive(Clone, Default)]
pub struct LogSettings {
    /// A result of [`log_level`]; `info` by default.
    pub level: Option<&'static str>,
    /// Whether log lines are JSON.
    pub is_json: bool,
    /// A file that gets the log too, or its directory.
    pub file: Option<PathBuf>,
    /// The time after which a new file is started.
    pub rotate_time: Option<Duration>,
    /// The size at which a new file is started; 0 for none.
    pub rotate_bytes: Option<i64>,
    /// The number of older files that are kept: 0 for all, and -1 for none.
    pub kept_files: Option<i64>,
}

/// The level that one of Vault's names stands for.
pub fn log_level(name: &str) -> Result<&'static str, &'static str> {
    match name.trim().to_ascii_lowercase().as_str() {
        "trace" => Ok("trace"),
        "debug" => Ok("debug"),
        "info" | "notice" => Ok("info"),
        "warn" | "warning" => Ok("warn"),
        "error" | "err" => Ok("error"),
        _ => Err("must be trace, debug, info, warn or error"),
    }
}

/// A time such as `24h`, as the configuration accepts it.
pub fn log_duration(text: &str) -> Result<Duration, &'static str> {
    crate::config::duration(text).ok_or("must be a time such as 30m or 24h")
}

impl LogSettings {
    /// Starts logging.
    pub fn start(&self) -> Result<(), Error> {
        let level = self.level.unwrap_or("info");
        let Some(path) = &self.file else {
            start_logging(level, self.is_json);
            return Ok(());
        };
        let failed = Error::io(format!("write the log to {}", path.display()));
        let file = Mutex::new(LogFile::open(path, self).map_err(failed)?);
        start(level, self.is_json, BoxMakeWriter::new(file.and(io::stderr)), false);
        Ok(())
    }
}

/// Starts logging to standard error.
pub fn start_logging(level: &str, is_json: bool) {
    start(level, is_json, BoxMakeWriter::new(io::stderr), io::stderr().is_terminal());
}

/// Libraries log only errors, because their other messages may contain secrets.
fn start(level: &str, is_json: bool, writer: BoxMakeWriter, has_colors: bool) {
    let filter = EnvFilter::new(format!("error,holdfast={level}"));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_target(false)
        // It would report a closed standard error to standard error, and panic.
        .log_internal_errors(false)
        .with_writer(writer);
    let _already_set =
        if is_json { builder.json().try_init() } else { builder.with_ansi(has_colors).try_init() };
}

/// `agent.log`, which becomes `agent-NANOSECONDS.log` when it is rotated.
struct LogFile {
    path: PathBuf,
    settings: LogSettings,
    file: File,
    opened: Instant,
    is_stream: bool,
}

impl LogFile {
    fn open(path: &Path, settings: &LogSettings) -> io::Result<Self> {
        let path = match path.extension() {
            _ if path.is_dir() => path.join("agent.log"),
            None if !OutputFile::is_stream(path) => path.with_extension("log"),
            _ => path.to_owned(),
        };
        Ok(Self {
            file: crate::file::append(&path)?,
            is_stream: OutputFile::is_stream(&path),
            path,
            settings: settings.clone(),
            opened: Instant::now(),
        })
    }

    fn is_full(&self) -> io::Result<bool> {
        let bytes = u64::try_from(self.settings.rotate_bytes.unwrap_or(0)).unwrap_or(0);
        let time = self.settings.rotate_time.filter(|time| !time.is_zero());
        let is_old = self.opened.elapsed() >= time.unwrap_or(ROTATE_TIME);
        Ok(is_old || bytes > 0 && self.file.metadata()?.len() >= bytes)
    }

    fn rotate(&mut self) -> io::Result<()> {
        let start = format!("{}-", self.path.file_stem().unwrap_or_default().display());
        let end = format!(".{}", self.path.extension().unwrap_or_default().display());
        let named = |time: u128| self.path.with_file_name(format!("{start}{time}{end}"));
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        // Another program may have moved the file.
        drop(OutputFile::rename(&self.path, &named(now.as_nanos())));
        self.file = crate::file::append(&self.path)?;
        self.opened = Instant::now();
        let kept = match self.settings.kept_files.unwrap_or(0) {
            0 => return Ok(()),
            count => usize::try_from(count).unwrap_or(0),
        };
        let time = |entry: fs::DirEntry| -> Option<u128> {
            let name = entry.file_name().into_string().ok()?;
            let digits = name.strip_prefix(&start)?.strip_suffix(&end)?;
            // Only nanoseconds: `agent-2.log` and `agent-20260101.log` belong to others.
            digits.parse().ok().filter(|_| digits.len() == 19)
        };
        let entries = fs::read_dir(self.path.with_file_name("."))?;
        let mut times: Vec<u128> = entries.flatten().filter_map(time).collect();
        times.sort_unstable();
        times.into_iter().rev().skip(kept).try_for_each(|time| fs::remove_file(named(time)))
    }
}

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if !self.is_stream && self.is_full()? {
            // The line is better kept in a file that is too large than lost.
            drop(self.rotate());
        }
        self.file.write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_file_is_rotated_and_the_oldest_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let settings =
            LogSettings { rotate_bytes: Some(2), kept_files: Some(1), ..LogSettings::default() };
        let mut log = LogFile::open(dir.path(), &settings).unwrap();
        fs::write(dir.path().join("agent-2.log"), "other").unwrap();
        for line in ["a", "b", "c", "d", "e"] {
            log.write_all(line.as_bytes()).unwrap();
        }
        let files = fs::read_dir(dir.path()).unwrap().flatten();
        let mut texts: Vec<_> = files.map(|one| fs::read_to_string(one.path()).unwrap()).collect();
        texts.sort();
        assert_eq!(texts, ["cd", "e", "other"]);
        assert_eq!(fs::read(dir.path().join("agent.log")).unwrap(), b"e");
    }
}
