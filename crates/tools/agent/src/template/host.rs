//! The functions that use this machine: its files, environment, clock and programs.

use super::library::{Hosted, done};
use super::{RenderError, Source};
use crate::file::{Owner, Written};
use crate::sources::{Query, Sources};
use holdfast_os::{Destination, os_string};
use holdfast_template::{Call, Fault, Map, MapKind, Outcome, Value, format_time};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use time::OffsetDateTime;
use tokio::runtime::Handle;
use zeroize::Zeroizing;

/// Maximum size in bytes of a file that an agent template reads.
const FILE_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Maximum time that a program may take when an agent template runs it with `plugin`.
const PLUGIN_TIME_MAX: Duration = Duration::from_secs(30);

pub(super) const ALL: &[Hosted] = &[
    ("file", "s", read_file),
    ("writeToFile", "ssssss*", write_file),
    ("plugin", "ss*", plugin),
    ("env", "s", |_, c| done(variable(c).unwrap_or_default())),
    ("envOrDefault", "ss", |_, c| Ok(variable(c).map_or(c.value(1), Value::from))),
    ("mustEnv", "s", |_, c| match variable(c).filter(|value| !value.is_empty()) {
        Some(value) => done(value),
        None => Err(format!("the environment variable {} is empty", c.text(0)?).into()),
    }),
    ("timestamp", "s*", |_, c| timestamp(c)),
];

/// The state of one rendering.
pub(super) struct Host {
    pub(super) source: Source,
    pub(super) sources: Arc<Sources>,
    pub(super) runtime: Handle,
    /// Each secret is read once, so that a file never mixes two versions of it.
    pub(super) secrets: RefCell<BTreeMap<Query, Value>>,
    pub(super) scratch: Map,
    /// Whether a secret, file or program has failed, and not the template.
    pub(super) has_failed: Cell<bool>,
    files: RefCell<BTreeMap<PathBuf, File>>,
}

/// What `writeToFile` writes once the whole template is rendered.
struct File {
    content: Zeroizing<Vec<u8>>,
    mode: u32,
    owner: Owner,
}

impl Host {
    pub(super) fn new(source: Source, sources: Arc<Sources>, runtime: Handle) -> Self {
        Self {
            source,
            sources,
            runtime,
            secrets: RefCell::default(),
            scratch: Map::new(MapKind::Any, []),
            has_failed: Cell::new(false),
            files: RefCell::default(),
        }
    }

    /// A failure that another attempt may not have.
    pub(super) fn failure(&self, text: String) -> Fault {
        self.has_failed.set(true);
        text.into()
    }

    pub(super) fn write_files(&self) -> Result<(), RenderError> {
        for (path, file) in self.files.take() {
            let written = Written {
                path: &path,
                mode: Some(file.mode),
                owner: file.owner,
                creates_directories: true,
                keeps_backup: false,
            };
            written.replace(&file.content).map_err(|error| {
                let path = path.display();
                RenderError::new(format!("writeToFile: cannot write {path}: {error}"), true)
            })?;
        }
        Ok(())
    }
}

/// What `writeToFile` appends to. A stream has no content, and another user's link is not read.
fn present_content(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if let Some(mut file) = Destination::find(path)?.read()? {
        file.read_to_end(&mut content)?;
    }
    Ok(content)
}

fn variable(call: &Call<'_>) -> Option<Vec<u8>> {
    std::env::var_os(os_string(call.bytes(0))).map(|value| value.into_encoded_bytes())
}

fn timestamp(call: &Call<'_>) -> Outcome {
    let now = OffsetDateTime::now_utc();
    match (call.rest(0).len(), call.text(0)?) {
        (0, _) => done(format_time(now, "2006-01-02T15:04:05Z07:00")),
        (1, "unix") => done(now.unix_timestamp().to_string()),
        (1, layout) => done(format_time(now, layout)),
        _ => Err("the function takes at most one argument".into()),
    }
}

fn read_file(host: &Host, call: &Call<'_>) -> Outcome {
    if call.bytes(0).is_empty() {
        return done("");
    }
    let path = call.text(0)?.trim();
    if let Some(file) = host.files.borrow().get(Path::new(path)) {
        return done(file.content.as_slice());
    }
    let cannot = |error: io::Error| host.failure(format!("cannot read {path}: {error}"));
    host.sources.watch_file(Path::new(path));
    let real = Path::new(path).canonicalize().map_err(cannot)?;
    if let Some(sandbox) = &host.source.sandbox
        && !real.starts_with(sandbox.canonicalize().map_err(cannot)?)
    {
        return Err(format!("{path} is outside of sandbox_path").into());
    }
    let mut content = Vec::new();
    let mut file = std::fs::File::open(real).map_err(cannot)?.take(FILE_BYTES_MAX + 1);
    file.read_to_end(&mut content).map_err(cannot)?;
    if file.limit() == 0 {
        return Err(format!("{path} is larger than 32 MiB").into());
    }
    done(content)
}

/// `writeToFile PATH USER GROUP MODE [FLAGS] CONTENT`.
fn write_file(host: &Host, call: &Call<'_>) -> Outcome {
    let (flags, added) = match call.rest(0).len() {
        5 => ("", call.bytes(4)),
        6 => (call.text(4)?, call.bytes(5)),
        _ => return Err("the function takes 5 or 6 arguments".into()),
    };
    let path = PathBuf::from(call.text(0)?);
    let mode = u32::from_str_radix(call.text(3)?, 8).ok();
    let mode = mode.filter(|mode| *mode <= 0o7777).ok_or("the mode is not an octal number")?;
    let owner = Owner::parse(call.text(1)?, call.text(2)?)?;
    let mut files = host.files.borrow_mut();
    let mut content = match files.remove(&path) {
        _ if !flags.contains("append") => Zeroizing::default(),
        Some(earlier) => earlier.content,
        None => match present_content(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(host.failure(format!("cannot read {}: {error}", path.display())));
            }
            present => Zeroizing::new(present.unwrap_or_default()),
        },
    };
    content.extend(added);
    content.extend(flags.contains("newline").then_some(b'\n'));
    files.insert(path, File { content, mode, owner });
    done("")
}

/// Runs a program and returns what it prints. Its error output may contain its arguments.
fn plugin(host: &Host, call: &Call<'_>) -> Outcome {
    let name = call.text(0)?;
    if name.is_empty() {
        return done("");
    }
    let arguments = call
        .rest(1)
        .iter()
        .filter_map(Value::bytes)
        .map(<[u8]>::trim_ascii)
        .filter(|one| !one.is_empty());
    let mut command = tokio::process::Command::new(name);
    command.args(arguments.map(os_string));
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = async { tokio::time::timeout(PLUGIN_TIME_MAX, command.output()).await };
    let why = match host.runtime.block_on(output) {
        Ok(Ok(output)) if output.status.success() => return done(output.stdout.trim_ascii()),
        Ok(Ok(output)) => output.status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it did not end within 30 seconds".to_owned(),
    };
    Err(host.failure(format!("{name} failed: {why}")))
}
