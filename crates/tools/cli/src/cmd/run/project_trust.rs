//! The project files that the user has approved, in `~/.holdfast-projects`.
//!
//! A cloned repository could otherwise give its own scripts any secret that the user may read.

use crate::failure::{Failure, cannot};
use crate::output::{one_line, print_stderr};
use crate::{input, new_file};
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

const FILE: &str = ".holdfast-projects";

/// What each project file named when it was approved, by its absolute path.
type Approvals = BTreeMap<String, Vec<String>>;

/// Asks for an approval, unless the file named exactly this when it got its last one.
pub(super) fn require(file: &Path, summary: &[String]) -> Result<(), Failure> {
    // Not the target of a link: another repository could link to an approved file.
    let file = std::path::absolute(file).map_err(cannot("find", file))?;
    let name = file.to_string_lossy().into_owned();
    let home = std::env::var_os(holdfast_os::HOME).filter(|home| !home.is_empty());
    let store = home.map(|home| PathBuf::from(home).join(FILE));
    let mut approvals = Approvals::new();
    if let Some(store) = store.as_ref().filter(|store| store.exists()) {
        approvals =
            serde_json::from_str(&input::file_text(store)?).map_err(cannot("read", store))?;
    }
    let verb = match approvals.get(&name) {
        Some(approved) if approved == summary => return Ok(()),
        Some(_) => "has changed, and now gives",
        None => "gives",
    };
    let lines: Vec<String> = summary.iter().map(|line| format!("\n  {}", one_line(line))).collect();
    let text = format!("{} {verb} the command these secrets:{}", one_line(&name), lines.concat());
    if !std::io::stdin().is_terminal() {
        return Err(Failure::local(format!(
            "{text}\nRun it once in a terminal to approve them. In CI, pass --trust-project."
        )));
    }
    print_stderr(&text);
    input::confirm("Allow that in this directory?", false)?;
    let Some(store) = store else { return Ok(()) };
    approvals.insert(name, summary.to_vec());
    let text = serde_json::to_string_pretty(&approvals).map_err(cannot("write", &store))?;
    new_file::replace(&store, &text).map_err(cannot("write", &store))
}
