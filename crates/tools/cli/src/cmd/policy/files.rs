//! `holdfast policy fmt`, `lint`, `diff` and `apply`: policies in files.

use super::lines::difference;
use crate::cli::{EXIT_LOCAL, EXIT_REFUSED};
use crate::failure::{Failure, cannot};
use crate::folder::{Exclude, Unread};
use crate::input;
use crate::output::{Output, print_stderr};
use crate::session::Session;
use clap::Args;
use holdfast_access::{PolicyName, format_policy, lint_kv2, lint_policy, parse_policy};
use holdfast_agent::{OutputFile, WriteMode};
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) const POLICY_EXTENSIONS: [&str; 2] = ["hcl", "json"];

/// Format policy files, offline. Comments are preserved.
#[derive(Args)]
pub(crate) struct Fmt {
    /// Files, or directories with .hcl and .json files. `-` formats standard input.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Only list the files that are not formatted, and exit with 2 if there are any.
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    exclude: Exclude,
}

/// Find mistakes in policy files, such as ineffective rules. Exits with 2 if there are any.
#[derive(Args)]
pub(crate) struct Lint {
    /// Also check the paths against the server's mounts, to find KV version 2 rules without
    /// `data/`. Otherwise the command works offline.
    #[arg(long)]
    pub(super) server: bool,
    /// Files, or directories with .hcl and .json files.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    exclude: Exclude,
}

/// Compare a directory of policies with the server.
///
/// Exits with 2 if they differ, 4 if files are left out, and 1 after an error.
#[derive(Args)]
pub(crate) struct Diff {
    /// Directory tree with one file per policy: NAME.hcl or NAME.json.
    dir: PathBuf,
    /// Also report policies that have no file.
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    exclude: Exclude,
}

/// Write the policies in a directory that differ from the server's.
///
/// If other files are left out, nothing is deleted and the exit code is 4.
#[derive(Args)]
pub(crate) struct Apply {
    /// Directory tree with one file per policy: NAME.hcl or NAME.json.
    dir: PathBuf,
    /// Also delete policies that have no file, except the built-in ones.
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    exclude: Exclude,
}

/// Ends a command with an exit code for changes or findings. They were already printed.
pub(crate) fn found() -> Failure {
    Failure::new(EXIT_REFUSED, "")
}

pub(crate) fn now_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since_epoch.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// For commands that exit with 2 to report a result: all errors exit with 1.
pub(crate) fn as_error(failure: Failure) -> Failure {
    failure.with_code(EXIT_LOCAL)
}

impl Fmt {
    pub(crate) fn run(self, out: Output) -> Result<(), Failure> {
        if self.files == [PathBuf::from("-")] {
            let given = input::stdin_text()?;
            let text = formatted(&given, "standard input")?;
            if self.check {
                return if text == *given { Ok(()) } else { Err(found()) };
            }
            return out.document(text.trim_end());
        }
        let mut changed = Vec::new();
        let (files, unread) = policy_files(&self.files, &self.exclude)?;
        for file in files {
            let text = input::file_text(&file)?;
            let name = file.display().to_string();
            let formatted = formatted(&text, &name)?;
            if formatted == *text {
                continue;
            }
            if !self.check {
                OutputFile::save(&file, WriteMode::Public, formatted)
                    .map_err(cannot("write", &file))?;
            }
            changed.push(name);
        }
        if out.dialect().is_vault() && !self.check {
            for file in &self.files {
                out.success("", &format!("Formatted policy: {}", file.display()))?;
            }
        } else if out.is_json() {
            out.json(&json!({ "changed": changed }))?;
        } else {
            changed.iter().try_for_each(|name| out.line(name))?;
        }
        unread.check()?;
        if self.check && !changed.is_empty() {
            return Err(found());
        }
        Ok(())
    }
}

fn formatted(text: &str, name: &str) -> Result<String, Failure> {
    format_policy(text).map_err(|why| Failure::local(format!("{name}: {why}")))
}

impl Lint {
    pub(super) async fn run_with_server(self, session: &Session) -> Result<(), Failure> {
        let mounts = session.client.sys().mounts().await?.into_iter();
        let versioned: Vec<String> = mounts
            .filter(|(_, mount)| mount.kind == "kv" && mount.kv_version() == 2)
            .map(|(path, _)| path)
            .collect();
        self.run(session.out, &versioned)
    }

    /// `versioned` are the paths of the engines of KV version 2.
    pub(super) fn run(self, out: Output, versioned: &[String]) -> Result<(), Failure> {
        let now_ms = now_ms();
        let mut findings = Vec::new();
        let (files, unread) = policy_files(&self.files, &self.exclude)?;
        for file in &files {
            let name = file.display().to_string();
            let text = input::file_text(file)?;
            let found = lint_policy(&text, now_ms).and_then(|mut found| {
                found.extend(lint_kv2(&parse_policy(&text)?, versioned));
                Ok(found)
            });
            match found {
                Ok(more) => findings.extend(more.into_iter().map(|finding| {
                    (name.clone(), format!("line {}: {}", finding.line, finding.text))
                })),
                Err(why) => findings.push((name, why.to_string())),
            }
        }
        if out.is_json() {
            let shown = |(file, text): &(String, String)| json!({ "file": file, "finding": text });
            out.json(&findings.iter().map(shown).collect())?;
        } else {
            for (file, text) in &findings {
                out.line(&format!("{file}: {text}"))?;
            }
            let count = findings.len();
            out.done(&format!("{} files, {count} findings", files.len()))?;
        }
        unread.check()?;
        if findings.is_empty() { Ok(()) } else { Err(found()) }
    }
}

/// The given files, and the policies in given directories. Reports what it leaves out.
fn policy_files(given: &[PathBuf], exclude: &Exclude) -> Result<(Vec<PathBuf>, Unread), Failure> {
    let (mut files, mut unread) = (Vec::new(), Unread::default());
    for path in given {
        if path.is_dir() {
            files.extend(unread.walk(path, &POLICY_EXTENSIONS, exclude)?);
        } else {
            files.push(path.clone());
        }
    }
    unread.report();
    Ok((files, unread))
}

/// The name of the policy in a file: the file's name without its extension.
pub(crate) fn policy_name(file: &Path) -> Result<PolicyName, Failure> {
    let stem = file.file_stem().and_then(|stem| stem.to_str());
    PolicyName::parse(stem.unwrap_or_default()).map_err(|why| {
        let file = file.display();
        Failure::local(format!("{file}: its name is not a policy name: {why}"))
    })
}

/// Reads a policy file and checks its syntax.
pub(crate) fn policy_text(file: &Path) -> Result<String, Failure> {
    let text = input::file_text(file)?;
    parse_policy(&text).map_err(|why| Failure::local(format!("{}: {why}", file.display())))?;
    Ok(text.to_string())
}

/// A difference between a directory and the server.
struct Change {
    name: String,
    /// The text on the server, with its version.
    old: Option<(String, u64)>,
    /// The text in the directory.
    new: Option<String>,
}

impl Change {
    const fn verb(&self) -> &'static str {
        match (&self.old, &self.new) {
            (None, _) => "create",
            (Some(_), Some(_)) => "update",
            (Some(_), None) => "delete",
        }
    }

    fn print(&self, out: Output) -> Result<(), Failure> {
        out.heading(&format!("{} {}", self.verb(), self.name))?;
        let old = self.old.as_ref().map_or("", |(text, _)| text);
        out.line(&difference(old, self.new.as_deref().unwrap_or_default()))
    }

    /// The request for the change. It fails if the policy was changed since it was compared.
    fn request(&self) -> Request {
        let path = super::route(&self.name);
        match &self.new {
            Some(text) => {
                let version = self.old.as_ref().map_or(0, |(_, version)| *version);
                Request::post(&path, json!({ "policy": text, "cas": version }))
            }
            None => Request::delete(&path),
        }
    }
}

/// The policies on the server by name, with their versions.
pub(crate) async fn stored(session: &Session) -> Result<BTreeMap<String, (String, u64)>, Failure> {
    let response = session.call(Request::list("sys/policies/detailed/acl")).await?;
    let details = response.data().and_then(|data| data.get("key_info")).and_then(Json::as_object);
    let entry = |(name, policy): (&String, &Json)| {
        let text = policy["policy"].as_str().unwrap_or_default().to_owned();
        (name.clone(), (text, policy["version"].as_u64().unwrap_or(0)))
    };
    Ok(details.into_iter().flatten().map(entry).collect())
}

async fn changes(
    session: &Session,
    dir: &Path,
    exclude: &Exclude,
    prune: bool,
) -> Result<(Vec<Change>, Unread), Failure> {
    let mut unread = Unread::default();
    let paths = unread.walk(dir, &POLICY_EXTENSIONS, exclude)?;
    unread.report();
    let mut files: BTreeMap<String, String> = BTreeMap::new();
    for file in paths {
        let name = policy_name(&file)?.to_string();
        if files.insert(name.clone(), policy_text(&file)?).is_some() {
            let text = format!("{}: two files define the policy {name}", dir.display());
            return Err(Failure::local(text));
        }
    }
    let mut stored = stored(session).await?;
    let mut changes = Vec::new();
    for (name, text) in files {
        let old = stored.remove(&name);
        let is_same = |old: &(String, u64)| old.0.trim_end() == text.trim_end();
        if !old.as_ref().is_some_and(is_same) {
            let new = Some(text);
            changes.push(Change { name, old, new });
        }
    }
    let is_built_in = |name: &str| PolicyName::parse(name).is_ok_and(|name| name.is_built_in());
    let mut is_removable =
        |name: &String| prune && !is_built_in(name) && unread.allows_deleting(name);
    let extra = stored.into_iter().filter(|(name, _)| is_removable(name));
    changes.extend(extra.map(|(name, old)| Change { name, old: Some(old), new: None }));
    Ok((changes, unread))
}

fn as_json(changes: &[Change], unread: &Unread) -> Json {
    let mut shown = Map::new();
    for change in changes {
        shown.insert(change.name.clone(), Json::from(change.verb()));
    }
    json!({ "changes": shown, "left_out": unread.as_json() })
}

impl Diff {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = session.out;
        let (changes, unread) =
            changes(session, &self.dir, &self.exclude, self.prune).await.map_err(as_error)?;
        if out.is_json() {
            out.json(&as_json(&changes, &unread))?;
        } else {
            changes.iter().try_for_each(|change| change.print(out))?;
        }
        unread.check()?;
        if changes.is_empty() { out.done("No differences.") } else { Err(found()) }
    }
}

impl Apply {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (changes, unread) =
            changes(session, &self.dir, &self.exclude, self.prune).await.map_err(as_error)?;
        let total = changes.len();
        for (number, change) in (1..).zip(&changes) {
            if let Err(failure) = session.call(change.request()).await {
                let done = number - 1;
                print_stderr(&format!(
                    "cannot {} policy {}; {done} of {total} changes were made",
                    change.verb(),
                    change.name
                ));
                return Err(as_error(failure));
            }
            session.out.done(&format!("{number}/{total} {} {}", change.verb(), change.name))?;
        }
        if session.out.is_json() {
            session.out.json(&as_json(&changes, &unread))?;
        }
        unread.check()?;
        if changes.is_empty() && !session.out.is_json() {
            return session.out.done("No differences.");
        }
        Ok(())
    }
}
