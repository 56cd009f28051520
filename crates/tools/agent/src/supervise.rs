//! Runs a command with secrets, and tells it when they change.

use crate::child::{Child, Program, STOP_TIME};
use crate::error::{Error, chain};
use crate::memory_files::MemoryFiles;
use crate::signals::Signals;
use holdfast_os::Signal;
use std::collections::BTreeMap;
use std::ffi::OsString;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// Secrets by the names of their variables.
pub(crate) type Variables = BTreeMap<String, Zeroizing<String>>;

/// Names the directory with the secrets, if they are files.
const DIRECTORY: &str = "HOLDFAST_SECRETS_DIR";

/// What happens when a secret changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnChange {
    Nothing,
    /// Stops the command with this signal and starts it again.
    Restart(Signal),
    Signal(Signal),
}

/// A command that gets secrets.
pub(crate) struct Supervisor<'a> {
    pub(crate) command: &'a [OsString],
    /// Variables that the command does not inherit.
    pub(crate) removed: &'a [&'a str],
    /// Secrets are files here instead of variables.
    pub(crate) files: Option<MemoryFiles>,
    /// Files to which standard output and standard error are appended.
    pub(crate) output: [Option<&'a std::path::Path>; 2],
    pub(crate) masks_stdout: bool,
    pub(crate) masks_stderr: bool,
    pub(crate) on_change: OnChange,
}

impl Supervisor<'_> {
    /// Runs the command to its end and returns its exit code. `collect` reads the current secrets.
    pub(crate) async fn run(
        &self,
        mut variables: Variables,
        mut changes: watch::Receiver<u64>,
        signals: &mut Signals,
        collect: impl AsyncFn() -> Result<Variables, Error>,
    ) -> Result<u8, Error> {
        let mut child = self.start(&variables)?;
        loop {
            tokio::select! {
                code = child.wait() => return Ok(code),
                signal = signals.next() => {
                    // Nobody may read its last output.
                    if child.has_ended() && signal != Signal::WINCH {
                        return Ok(child.stop(signal, STOP_TIME).await);
                    }
                    child.pass_on(signal);
                }
                Ok(()) = changes.changed(), if self.on_change != OnChange::Nothing => {
                    if child.has_ended() {
                        continue;
                    }
                    let new = match collect().await {
                        Ok(new) if new == variables => continue,
                        Ok(new) => new,
                        Err(error) => {
                            tracing::warn!(error = chain(&error), "command keeps its previous secrets");
                            continue;
                        }
                    };
                    variables = new;
                    match self.on_change {
                        OnChange::Nothing => {}
                        OnChange::Restart(signal) => {
                            tracing::warn!("secret changed, restarting the command");
                            child.stop(signal, STOP_TIME).await;
                            child = self.start(&variables)?;
                        }
                        OnChange::Signal(signal) => {
                            let values: Vec<&str> = variables.values().map(|value| value.as_str()).collect();
                            child.hide(&values);
                            self.write(&variables)?;
                            child.notify(signal);
                        }
                    }
                }
            }
        }
    }

    fn start(&self, variables: &Variables) -> Result<Child, Error> {
        let files = self.write(variables)?;
        let mut program = Program {
            command: self.command,
            variables: files.iter().map(|(name, path)| (name.as_str(), path.as_str())).collect(),
            removed: self.removed,
            output: self.output,
            masks_stdout: self.masks_stdout,
            masks_stderr: self.masks_stderr,
            hidden: variables.values().map(|value| value.as_str()).collect(),
        };
        if self.files.is_none() {
            for (name, value) in variables {
                if value.contains('\0') {
                    let text = format!(
                        "the value for {name} cannot be an environment variable because it contains a null byte: use files"
                    );
                    return Err(Error::invalid(text));
                }
                program.variables.push((name.as_str(), value.as_str()));
            }
        }
        Child::start(&program)
    }

    /// Writes the secrets to files, if they shall be files. Returns the variables with their paths.
    fn write(&self, variables: &Variables) -> Result<Vec<(String, String)>, Error> {
        let Some(files) = &self.files else {
            return Ok(Vec::new());
        };
        let shown = |path: &std::path::Path| path.to_string_lossy().into_owned();
        let mut paths = vec![(DIRECTORY.to_owned(), shown(files.path()))];
        for (name, value) in variables {
            paths.push((format!("{name}_FILE"), shown(&files.write(name, value)?)));
        }
        files.keep_only(|name| variables.contains_key(name));
        Ok(paths)
    }
}
