//! `holdfast audit`: manage audit devices, read, search and verify their files.

mod search;

use crate::failure::{Failure, cannot};
use crate::input;
use crate::output::plain_text;
use crate::response::data_of;
use crate::session::Session;
use crate::vault;
use clap::{Args, Subcommand};
use holdfast_audit::{Checkpoint, Verifier};
use holdfast_client::Request;
use serde_json::{Value as Json, json};
use std::fs::File;
use std::io::{BufRead, BufReader, stdin};
use std::path::{Path, PathBuf};
use std::time::Duration;

const ROUTE: &str = "sys/audit";
/// Time between two looks at a file that is followed.
const FOLLOW_TIME: Duration = Duration::from_millis(250);

#[derive(Subcommand)]
pub(crate) enum Audit {
    Enable(Enable),
    /// Disable an audit device. Its log files are kept.
    Disable {
        /// Path of the device.
        path: String,
    },
    /// List the audit devices.
    List {
        /// For compatibility with Vault: the options are always shown.
        #[arg(long, hide = true)]
        detailed: bool,
    },
    Search(search::Search),
    Verify(Verify),
    Tail(Tail),
}

/// Enable an audit device on all nodes.
///
/// A request fails if no required device stores its record. Devices are required unless --optional
/// is set. Each type has its own options:
///
///   file     file_path=audit.log (in each node's audit.directory), stdout, stderr or discard
///   syslog   none for the local daemon, or address=HOST:PORT socket_type=tcp|tls ca_cert=PEM
///   socket   address=HOST:PORT socket_type=tcp|tls|unix
///   http     url=URL authorization=TEXT ca_cert=PEM
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Enable {
    /// Device type: file, syslog, socket or http.
    #[arg(value_name = "TYPE")]
    kind: String,
    /// Device options.
    #[arg(value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Path of the device. Defaults to the type.
    #[arg(long)]
    path: Option<String>,
    /// Description, shown in lists.
    #[arg(long)]
    description: Option<String>,
    /// Never fail a request because this device cannot store its record.
    #[arg(long)]
    optional: bool,
    /// Stored for compatibility with Vault; has no effect.
    #[arg(long, hide = true)]
    local: bool,
}

/// Verify that no record in an audit log was modified or removed.
///
/// Compares the log with the cluster's latest checkpoint, which requires `sudo` on
/// sys/audit-checkpoints.
#[derive(Args)]
pub(crate) struct Verify {
    /// Log files of one device and node, oldest first.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Do not contact the cluster. A truncated or completely rewritten log is then not detected.
    #[arg(long)]
    offline: bool,
}

/// Print audit records, one line per response: time, operation, path, caller, address and error.
#[derive(Args)]
pub(crate) struct Tail {
    /// Audit log file. Defaults to standard input.
    file: Option<PathBuf>,
    /// Number of most recent records to print.
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 20)]
    lines: usize,
    /// Keep printing records as they are appended.
    #[arg(short, long, requires = "file")]
    follow: bool,
}

impl Audit {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Enable(enable) => enable.run(session).await,
            Self::Disable { path } => {
                let path = path.trim_matches('/');
                let request = Request::delete(&format!("{ROUTE}/{path}"));
                session.call(request).await?;
                session.out.success(
                    &format!("Disabled (if it existed): {path}/"),
                    &format!("Disabled audit device (if it was enabled) at: {path}/"),
                )
            }
            Self::List { detailed } => list(session, detailed).await,
            Self::Search(search) => search.run(session).await,
            Self::Verify(verify) => verify.run(session).await,
            Self::Tail(tail) => tail.run(session).await,
        }
    }
}

impl Enable {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let path = self.path.as_deref().unwrap_or(&self.kind);
        let path = path.trim_matches('/').to_owned();
        let mut options = input::text_pairs(&self.options, "KEY=VALUE")?;
        if self.optional {
            options.insert("required".to_owned(), Json::from("false"));
        }
        let body = json!({
            "type": self.kind,
            "description": self.description.unwrap_or_default(),
            "options": options,
            "local": self.local,
        });
        let request = Request::post(&format!("{ROUTE}/{path}"), body);
        session.call(request).await?;
        session.out.success(
            &format!("Enabled: {} at {path}/", self.kind),
            &format!("Enabled the {} audit device at: {path}/", self.kind),
        )
    }
}

async fn list(session: &Session, detailed: bool) -> Result<(), Failure> {
    let response = session.call(Request::get(ROUTE)).await?;
    if session.is_vault() {
        return vault::listings::audit_devices(session.out, &data_of(&response), detailed);
    }
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    let row = |(path, device): (&String, &Json)| {
        let mut row = vec![path.clone()];
        row.extend(["type", "options", "description"].map(|name| plain_text(&device[name])));
        row
    };
    let rows: Vec<Vec<String>> = response.data().into_iter().flatten().map(row).collect();
    session.out.table(&["Path", "Type", "Options", "Description"], &rows)
}

pub(super) fn open(path: &Path) -> Result<BufReader<File>, Failure> {
    File::open(path).map(BufReader::new).map_err(cannot("read", path))
}

/// Reads the next line with its line break; false at the end.
pub(super) fn read_line(from: &mut dyn BufRead, line: &mut Vec<u8>) -> Result<bool, Failure> {
    let read = from
        .read_until(b'\n', line)
        .map_err(|error| Failure::caused_by("cannot read the records", &error))?;
    Ok(read > 0)
}

impl Verify {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        // Ask first: the files may grow while they are read.
        let known = if self.offline { Vec::new() } else { checkpoints(session).await? };
        let mut verifier = Verifier::new(known);
        for path in &self.files {
            let mut file = open(path)?;
            let mut line = Vec::new();
            while read_line(&mut file, &mut line)? {
                let checked = verifier.read(&line);
                checked.map_err(|why| Failure::local(format!("{}: {why}", path.display())))?;
                line.clear();
            }
        }
        verifier.finish().map_err(|why| {
            let hint = "If the file was rotated, pass the later files too.";
            Failure::local(format!("{why}\n{hint}"))
        })?;
        let (device, node) = match &verifier.source {
            Some((device, node, _)) => (device.as_str(), *node),
            None => return Err(Failure::local("the files contain no checkpoint")),
        };
        let (first, last) = (verifier.first.unwrap_or_default(), verifier.last());
        let compared = verifier.is_known();
        if session.out.is_json() {
            return session.out.json(&json!({
                "device": device, "node": node, "first": first, "last": last,
                "checkpoint": verifier.checkpoint, "compared_with_cluster": compared,
            }));
        }
        let mut text = format!("Verified: records {first} to {last} of {device} on node {node}.");
        if !compared {
            text.push_str("\nNot compared with the cluster: records may be missing at the end.");
        }
        if verifier.checkpoint < last {
            let after = verifier.checkpoint + 1;
            text.push_str(&format!(
                "\nRecords from {after} onward are not covered by a checkpoint yet."
            ));
        }
        session.out.line(&text)
    }
}

pub(super) async fn checkpoints(session: &Session) -> Result<Vec<Checkpoint>, Failure> {
    let response = session.call(Request::get("sys/audit-checkpoints")).await?;
    let listed =
        response.data().and_then(|data| data.get("checkpoints")).cloned().unwrap_or_default();
    serde_json::from_value(listed)
        .map_err(|error| Failure::caused_by("the server's checkpoints are invalid", &error))
}

impl Tail {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut from: Box<dyn BufRead> = match &self.file {
            Some(path) => Box::new(open(path)?),
            None => Box::new(BufReader::new(stdin())),
        };
        let mut last = std::collections::VecDeque::new();
        let mut line = Vec::new();
        while read_line(&mut *from, &mut line)? {
            // The last line may still be incomplete.
            if line.ends_with(b"\n") {
                last.extend(shown(&line));
                line.clear();
            }
            if last.len() > self.lines {
                last.pop_front();
            }
        }
        for text in last {
            session.out.line(&text)?;
        }
        let Some(path) = self.file.filter(|_| self.follow) else {
            return Ok(());
        };
        let inode = |path: &Path| Some(holdfast_os::file_id(&path.metadata().ok()?));
        let mut opened = inode(&path);
        loop {
            while read_line(&mut *from, &mut line)? && line.ends_with(b"\n") {
                if let Some(text) = shown(&line) {
                    session.out.line(&text)?;
                }
                line.clear();
            }
            let current = inode(&path);
            if current.is_some() && current != opened {
                from = Box::new(open(&path)?);
                opened = current;
                continue;
            }
            tokio::time::sleep(FOLLOW_TIME).await;
        }
    }
}

/// One line about a response; `None` for other records.
fn shown(line: &[u8]) -> Option<String> {
    let mut record: Json = serde_json::from_slice(line).ok()?;
    // Only the format `ecs` has this member.
    if let Some(original) = record.get_mut("holdfast") {
        record = original.take();
    }
    if record["type"] != "response" {
        return None;
    }
    let text = |pointer: &str| {
        let value = record.pointer(pointer).and_then(Json::as_str);
        value.filter(|value| !value.is_empty()).unwrap_or("-").escape_debug().to_string()
    };
    let time = text("/time");
    let seconds = time.get(..19).unwrap_or(&time);
    // The display name of a token that no login has made does not say whose it is.
    let caller = match (text("/auth/display_name"), text("/auth/entity_id")) {
        (name, entity) if name.starts_with("token") && entity != "-" => {
            format!("{name} of entity {entity}")
        }
        (name, _) => name,
    };
    let mut shown = format!(
        "{seconds}  {:6}  {}  {caller}  {}",
        text("/request/operation"),
        text("/request/path"),
        text("/request/remote_address"),
    );
    if let Some(Json::String(why)) = record.get("error").or(record.get("outcome")) {
        shown.push_str(&format!("  {}", why.escape_debug()));
    }
    Some(shown)
}
