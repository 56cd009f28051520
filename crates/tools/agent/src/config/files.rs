//! Joins the files of a configuration as Vault Agent does.

use super::block::Report;
use crate::error::Error;
use holdfast_hcl::{Member, Node};
use std::path::{Path, PathBuf};

/// Maximum size of one of the agent's configuration files in bytes.
const BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Blocks of all files count. For other keys, the last file wins.
const JOINED: [&str; 3] = ["template", "env_template", "listener"];

/// The members of these files, and of those in these directories.
pub(super) fn read(paths: &[PathBuf], report: &mut Report) -> Result<Vec<Member>, Error> {
    let (mut all, mut lines) = (Vec::<Member>::new(), 0);
    let files: Result<Vec<_>, _> = paths.iter().map(|path| files_at(path)).collect();
    for path in files?.concat() {
        let shown = path.display();
        let failed = Error::io(format!("read {shown}"));
        if std::fs::metadata(&path).map_err(&failed)?.len() > BYTES_MAX {
            return Err(Error::invalid(format!("{shown} is larger than 4 MiB")));
        }
        let text = holdfast_text::read(&path).map_err(failed)?;
        let mut members = holdfast_hcl::read_config(&text)
            .map_err(|error| Error::invalid(format!("{shown}: {error}")))?;
        members.iter_mut().for_each(|member| shift(member, lines));
        report.files.push((shown.to_string(), lines));
        lines += text.lines().count() + 1;
        // One file that asks for it suffices.
        let exits = |one: &Member| one.key == "exit_after_auth" && one.value == Node::Boolean(true);
        if all.iter().any(exits) {
            members.retain(|member| member.key != "exit_after_auth");
        }
        all.retain(|earlier| {
            let mut later = members.iter().filter(|_| !JOINED.contains(&earlier.key.as_str()));
            let later = later.find(|later| later.key == earlier.key);
            if let Some(later) = later.filter(|later| later.value != earlier.value) {
                let text = format!("{} is replaced by {}", earlier.key, report.place(later.line));
                report.warn(earlier.line, &text);
            }
            later.is_none()
        });
        all.extend(members);
    }
    Ok(all)
}

/// A file, or the configuration files of a directory by name, without the backups of editors.
fn files_at(path: &Path) -> Result<Vec<PathBuf>, Error> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let failed = Error::io(format!("read {}", path.display()));
    let mut files = Vec::new();
    for entry in std::fs::read_dir(path).map_err(&failed)? {
        let entry = entry.map_err(&failed)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_configuration = name.ends_with(".hcl") || name.ends_with(".json");
        if is_configuration && !name.starts_with(".#") && !entry.path().is_dir() {
            files.push(entry.path());
        }
    }
    if files.is_empty() {
        let text = format!("{} has no files that end in .hcl or .json", path.display());
        return Err(Error::invalid(text));
    }
    files.sort();
    Ok(files)
}

fn shift(member: &mut Member, lines: usize) {
    member.line += lines;
    let mut nodes = vec![&mut member.value];
    while let Some(node) = nodes.pop() {
        match node {
            Node::List(items) => nodes.extend(items),
            Node::Object(members) => members.iter_mut().for_each(|inner| shift(inner, lines)),
            _ => {}
        }
    }
}
