//! Templates, and the process that gets secrets as variables.

use super::block::{Block, duration};
use super::{Command, ConfigError, Source};
use crate::file::Owner;
use crate::signals;
use holdfast_os::Signal;
use std::path::PathBuf;
use std::time::Duration;

const COMMAND_TIME: Duration = Duration::from_secs(30);

/// A template that is written to a file.
pub(crate) struct FileTemplate {
    pub(crate) source: TemplateText,
    pub(crate) destination: PathBuf,
    pub(crate) mode: Option<u32>,
    pub(crate) owner: Owner,
    pub(crate) creates_directories: bool,
    pub(crate) keeps_backup: bool,
    /// Runs when the file has changed.
    pub(crate) command: Option<Command>,
    pub(crate) command_time: Duration,
    pub(crate) wait: Wait,
}

/// After a change, a template waits until nothing has changed for `min`, but at most for `max`.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    pub(crate) min: Duration,
    pub(crate) max: Duration,
}

/// A template whose result is a variable of the child process.
pub(crate) struct EnvTemplate {
    pub(crate) variable: String,
    pub(crate) source: TemplateText,
}

/// The text of a template, or the file that contains it.
pub(crate) struct TemplateText {
    pub(crate) source: Source,
    pub(crate) file: Option<PathBuf>,
}

/// The child process.
pub(crate) struct Exec {
    pub(crate) command: Command,
    pub(crate) restarts: bool,
    pub(crate) stop_signal: Signal,
    /// Files for its standard output and standard error.
    pub(crate) output: [Option<PathBuf>; 2],
}

pub(super) fn files(root: &mut Block) -> Result<Vec<FileTemplate>, ConfigError> {
    root.blocks("template")?.into_iter().map(file).collect()
}

fn file(mut block: Block) -> Result<FileTemplate, ConfigError> {
    let destination = PathBuf::from(block.required("destination")?);
    let mut source = text(&mut block, &destination.display().to_string())?;
    source.source.destination = Some(destination.clone());
    let user = block.text("user")?.or(block.text("uid")?).unwrap_or_default();
    let group = block.text("group")?.or(block.text("gid")?).unwrap_or_default();
    let owner = Owner::parse(&user, &group).map_err(|error| block.invalid(&error))?;
    let mut command = block.command("command")?;
    let mut command_time = block.time("command_timeout")?;
    if let Some(mut exec) = block.block("exec")? {
        command = exec.command("command")?.or(command);
        command_time = exec.time("timeout")?.or(command_time);
        exec.without_effect(
            &["kill_signal", "kill_timeout", "reload_signal", "splay"],
            "the command starts at once, and gets SIGTERM after its timeout",
        );
        exec.end()?;
    }
    let mode = block.mode("perms")?.filter(|mode| *mode != 0);
    if mode.is_none() {
        block.warn(
            "without perms, only the owner can read a new file; Vault Agent lets everybody read it",
        );
    }
    let template = FileTemplate {
        source,
        destination,
        mode,
        owner,
        creates_directories: block.flag("create_dest_dirs")?.unwrap_or(true),
        keeps_backup: block.flag("backup")?.unwrap_or(false),
        command,
        // As in Vault Agent, a command with a timeout of 0 may take any time.
        command_time: match command_time {
            Some(Duration::ZERO) => Duration::MAX,
            time => time.unwrap_or(COMMAND_TIME),
        },
        wait: wait(&mut block)?,
    };
    block.end()?;
    Ok(template)
}

/// A block with `min` and `max`, or `"MIN:MAX"`.
fn wait(template: &mut Block) -> Result<Wait, ConfigError> {
    let (mut min, mut max) = (None, None);
    if template.is_scalar("wait") {
        let text = template.required("wait")?;
        let times: Option<Vec<Duration>> = text.splitn(2, ':').map(duration).collect();
        let times = times.ok_or_else(|| template.invalid("wait is a time, or two as in 2s:10s"))?;
        (min, max) = (times.first().copied(), times.get(1).copied());
    } else if let Some(mut block) = template.block("wait")? {
        let is_enabled = block.flag("enabled")? != Some(false);
        min = block.time("min")?.filter(|_| is_enabled);
        max = block.time("max")?;
        block.end()?;
    }
    let min = min.unwrap_or_default();
    let max = max.unwrap_or(min * 4);
    if max < min {
        return Err(template.invalid("the max of wait is less than its min"));
    }
    Ok(Wait { min, max })
}

/// The settings that all templates have.
fn text(block: &mut Block, name: &str) -> Result<TemplateText, ConfigError> {
    let file = block.file("source")?;
    let contents = block.text("contents")?.filter(|text| !text.is_empty() || file.is_none());
    if file.is_some() == contents.is_some() {
        return Err(block.invalid("either source or contents is needed"));
    }
    let (left, right) = (block.text("left_delimiter")?, block.text("right_delimiter")?);
    let or = |given: Option<String>, default: &str| {
        given.filter(|text| !text.is_empty()).unwrap_or_else(|| default.to_owned())
    };
    let mut denied = block.names("function_denylist")?;
    denied.extend(block.names("function_blacklist")?);
    block.without_effect(&["error_fatal"], "a template that fails is rendered again");
    Ok(TemplateText {
        source: Source {
            name: name.to_owned(),
            text: contents.unwrap_or_default().into(),
            delimiters: Some((or(left, "{{"), or(right, "}}"))),
            fails_on_missing_key: block.flag("error_on_missing_key")?.unwrap_or(false),
            denied,
            sandbox: block.file("sandbox_path")?,
            ..Source::default()
        },
        file,
    })
}

pub(super) fn variables(root: &mut Block) -> Result<Vec<EnvTemplate>, ConfigError> {
    let mut templates: Vec<EnvTemplate> = Vec::new();
    for labelled in root.labelled("env_template")? {
        let mut block = labelled.block;
        let variable =
            labelled.label.filter(|name| !name.is_empty() && !name.contains('=')).ok_or_else(
                || block.invalid("needs the name of a variable: env_template \"NAME\" {…}"),
            )?;
        if templates.iter().any(|other| other.variable == variable) {
            return Err(block.invalid("sets a variable twice"));
        }
        let source = text(&mut block, &variable)?;
        block.end()?;
        templates.push(EnvTemplate { variable, source });
    }
    Ok(templates)
}

pub(super) fn exec(root: &mut Block) -> Result<Option<Exec>, ConfigError> {
    let Some(mut block) = root.block("exec")? else {
        return Ok(None);
    };
    let command = block.command("command")?.ok_or_else(|| block.invalid("command is missing"))?;
    let restarts = match block.text("restart_on_secret_changes")?.as_deref() {
        None | Some("always") => true,
        Some("never") => false,
        Some(_) => return Err(block.invalid("restart_on_secret_changes is always or never")),
    };
    let signal = block.text("restart_stop_signal")?.unwrap_or_else(|| "TERM".to_owned());
    let stop_signal = signals::by_name(&signal);
    let exec = Exec {
        command,
        restarts,
        output: [block.file("child_process_stdout")?, block.file("child_process_stderr")?],
        stop_signal: stop_signal
            .ok_or_else(|| block.invalid("restart_stop_signal is not a signal"))?,
    };
    block.end()?;
    Ok(Some(exec))
}
