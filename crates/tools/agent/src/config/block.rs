//! Reads the settings of a block. A setting that nobody asked for is an error, so none is silently ignored.

use super::ConfigError;
use holdfast_hcl::{Member, Node};
use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// What the blocks of a configuration share.
#[derive(Default)]
pub(super) struct Report {
    /// Settings that are accepted but have no effect.
    pub(super) warnings: RefCell<Vec<String>>,
    /// The names of the files, each with the number of lines before it. Lines count through all.
    pub(super) files: Vec<(String, usize)>,
}

impl Report {
    pub(super) fn place(&self, line: usize) -> String {
        match self.files.iter().rfind(|(_, before)| *before < line) {
            Some((name, before)) => format!("{name}: line {}", line - before),
            None => format!("line {line}"),
        }
    }

    pub(super) fn warn(&self, line: usize, text: &str) {
        let text = format!("{}: {text}", self.place(line));
        self.warnings.borrow_mut().push(text);
    }
}

/// A block of the configuration.
pub(super) struct Block {
    /// Names the block in messages, such as `auto_auth.method`; empty for the whole file.
    name: String,
    line: usize,
    members: Vec<Member>,
    report: Rc<Report>,
}

/// A block with the label behind its name, as in `sink "file" {}`.
pub(super) struct Labelled {
    pub(super) label: Option<String>,
    pub(super) block: Block,
}

type Read<T> = Result<Option<T>, ConfigError>;

impl Block {
    pub(super) fn root(members: Vec<Member>, report: Rc<Report>) -> Self {
        Self { name: String::new(), line: 1, members, report }
    }

    /// An error about a setting of this block.
    pub(super) fn wrong(&self, line: usize, setting: &str, what: &str) -> ConfigError {
        let name = self.path(setting);
        ConfigError(format!("{}: {name}: {what}", self.report.place(line)))
    }

    /// An error about the whole block.
    pub(super) fn invalid(&self, what: &str) -> ConfigError {
        let place = if self.name.is_empty() { "the configuration" } else { &self.name };
        ConfigError(format!("{}: {place}: {what}", self.report.place(self.line)))
    }

    fn path(&self, setting: &str) -> String {
        if self.name.is_empty() { setting.to_owned() } else { format!("{}.{setting}", self.name) }
    }

    fn take_all(&mut self, setting: &str) -> Vec<Member> {
        let (mut taken, left): (Vec<Member>, _) =
            std::mem::take(&mut self.members).into_iter().partition(|member| member.key == setting);
        self.members = left;
        // Generators of JSON write `null` for what is not set.
        taken.retain(|member| member.value != Node::Null);
        taken
    }

    fn take(&mut self, setting: &str) -> Read<Member> {
        let mut all = self.take_all(setting);
        if let Some(second) = all.get(1) {
            return Err(self.wrong(second.line, setting, "is set twice"));
        }
        Ok(all.pop())
    }

    /// Takes a setting that the function converts. `expected` says what it accepts.
    fn value<T>(
        &mut self,
        setting: &str,
        expected: &str,
        convert: impl Fn(&Node) -> Option<T>,
    ) -> Read<T> {
        let Some(member) = self.take(setting)? else {
            return Ok(None);
        };
        let wrong = || self.wrong(member.line, setting, &format!("expected {expected}"));
        convert(&member.value).map(Some).ok_or_else(wrong)
    }

    pub(super) fn text(&mut self, setting: &str) -> Read<String> {
        self.value(setting, "a string", |node| match node {
            Node::Text(text) | Node::Number(text) => Some(text.clone()),
            _ => None,
        })
    }

    /// `true`, `false` or a text.
    pub(super) fn text_or_flag(&mut self, setting: &str) -> Read<String> {
        self.value(setting, "true, false or a string", |node| match node {
            Node::Text(text) => Some(text.to_ascii_lowercase()),
            Node::Boolean(value) => Some(value.to_string()),
            _ => None,
        })
    }

    /// A text that must be there and not be empty.
    pub(super) fn required(&mut self, setting: &str) -> Result<String, ConfigError> {
        let text = self.text(setting)?.filter(|text| !text.is_empty());
        text.ok_or_else(|| self.invalid(&format!("{setting} is missing")))
    }

    pub(super) fn file(&mut self, setting: &str) -> Read<PathBuf> {
        Ok(self.name(setting)?.map(PathBuf::from))
    }

    /// A text, unless it is empty.
    pub(super) fn name(&mut self, setting: &str) -> Read<String> {
        Ok(self.text(setting)?.filter(|text| !text.is_empty()))
    }

    /// A list, or a text with commas.
    pub(super) fn names(&mut self, setting: &str) -> Result<Vec<String>, ConfigError> {
        let name = |node: &Node| match node {
            Node::Text(text) => Some(text.clone()),
            _ => None,
        };
        let names = self.value(setting, "a list of strings", |node| match node {
            Node::List(items) => items.iter().map(name).collect(),
            _ => Some(name(node)?.split(',').map(|one| one.trim().to_owned()).collect()),
        });
        Ok(names?.unwrap_or_default())
    }

    pub(super) fn flag(&mut self, setting: &str) -> Read<bool> {
        self.value(setting, "true or false", |node| match node {
            Node::Boolean(value) => Some(*value),
            Node::Text(text) | Node::Number(text) => match text.to_ascii_lowercase().as_str() {
                "true" | "t" | "1" => Some(true),
                "false" | "f" | "0" => Some(false),
                _ => None,
            },
            _ => None,
        })
    }

    pub(super) fn number(&mut self, setting: &str) -> Read<i64> {
        self.value(setting, "a number", |node| match node {
            Node::Text(text) | Node::Number(text) => text.parse().ok(),
            _ => None,
        })
    }

    pub(super) fn time(&mut self, setting: &str) -> Read<Duration> {
        self.value(setting, "a time such as 30s, 5m or 1h", |node| match node {
            Node::Text(text) | Node::Number(text) => duration(text),
            _ => None,
        })
    }

    /// A file mode. As in HCL, numbers without a leading zero are decimal; texts are octal.
    pub(super) fn mode(&mut self, setting: &str) -> Read<u32> {
        self.value(setting, "an octal file mode such as \"0640\"", |node| {
            let mode = match node {
                Node::Number(text) if !text.starts_with('0') => text.parse().ok(),
                Node::Text(text) | Node::Number(text) => u32::from_str_radix(text, 8).ok(),
                _ => None,
            };
            mode.filter(|mode| *mode <= 0o7777)
        })
    }

    /// A command: a list, or a text for the shell.
    pub(super) fn command(&mut self, setting: &str) -> Read<Vec<std::ffi::OsString>> {
        let command: Option<Vec<std::ffi::OsString>> =
            self.value(setting, "a list of strings, or a string", |node| match node {
                Node::Text(text) if text.is_empty() => Some(Vec::new()),
                Node::Text(text) => Some(vec!["sh".into(), "-c".into(), text.into()]),
                Node::List(items) => {
                    let text = |item: &Node| match item {
                        Node::Text(text) | Node::Number(text) => Some(text.into()),
                        _ => None,
                    };
                    items.iter().map(text).collect::<Option<Vec<_>>>()
                }
                _ => None,
            })?;
        // `command = ["a b"]` is also a text for the shell.
        let for_shell = |command: &[std::ffi::OsString]| match command {
            [only] => only.to_string_lossy().contains(' '),
            _ => false,
        };
        let command = command.filter(|command| !command.is_empty());
        Ok(command.map(|mut command| {
            if for_shell(&command) {
                command.splice(0..0, ["sh".into(), "-c".into()]);
            }
            command
        }))
    }

    /// All blocks with this name. In JSON, several blocks are a list.
    pub(super) fn blocks(&mut self, setting: &str) -> Result<Vec<Self>, ConfigError> {
        let mut blocks = Vec::new();
        for Member { value, line, .. } in self.take_all(setting) {
            let items = match value {
                Node::List(items) => items,
                other => vec![other],
            };
            for item in items {
                let Node::Object(members) = item else {
                    return Err(self.wrong(line, setting, "expected a block"));
                };
                blocks.push(Self {
                    name: self.path(setting),
                    line,
                    members,
                    report: Rc::clone(&self.report),
                });
            }
        }
        Ok(blocks)
    }

    /// The block with this name, which can occur once.
    pub(super) fn block(&mut self, setting: &str) -> Read<Self> {
        let mut blocks = self.blocks(setting)?;
        if blocks.len() > 1 {
            return Err(self.invalid(&format!("{setting} can occur only once")));
        }
        Ok(blocks.pop())
    }

    /// The names of the settings that are left.
    pub(super) fn keys(&self) -> Vec<String> {
        self.members.iter().map(|it| it.key.clone()).collect()
    }

    /// All blocks with this name, and their labels.
    pub(super) fn labelled(&mut self, setting: &str) -> Result<Vec<Labelled>, ConfigError> {
        let mut all = Vec::new();
        for mut block in self.blocks(setting)? {
            let is_block = |node: &Node| match node {
                Node::Object(_) => true,
                Node::List(items) => items.iter().all(|item| matches!(item, Node::Object(_))),
                _ => false,
            };
            let labels = block.keys();
            let has_labels = !labels.is_empty()
                && !labels.iter().any(|label| label == "config")
                && block.members.iter().all(|member| is_block(&member.value));
            if !has_labels {
                all.push(Labelled { label: None, block });
                continue;
            }
            for label in labels {
                for mut inner in block.blocks(&label)? {
                    inner.name.clone_from(&block.name);
                    all.push(Labelled { label: Some(label.clone()), block: inner });
                }
            }
        }
        Ok(all)
    }

    /// Accepts settings that make no difference here, with a warning.
    pub(super) fn without_effect(&mut self, settings: &[&str], why: &str) {
        for setting in settings {
            for member in self.take_all(setting) {
                let text = format!("{} has no effect: {why}", self.path(setting));
                self.report.warn(member.line, &text);
            }
        }
    }

    pub(super) fn warn(&self, text: &str) {
        self.report.warn(self.line, &format!("{}: {text}", self.name));
    }

    /// Whether a setting is a single value, and not a block or list.
    pub(super) fn is_scalar(&self, setting: &str) -> bool {
        let mut members = self.members.iter().filter(|member| member.key == setting);
        members.any(|member| matches!(member.value, Node::Text(_) | Node::Number(_)))
    }

    /// Reports settings that are left.
    pub(super) fn end(self) -> Result<(), ConfigError> {
        match self.members.first() {
            None => Ok(()),
            Some(member) => Err(self.wrong(member.line, &member.key, "is not a known setting")),
        }
    }
}

/// `90`, `90s`, `1h30m`, `500ms` or `7d`.
pub(crate) fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    if let Ok(seconds) = rest.parse::<u32>() {
        return Some(Duration::from_secs(seconds.into()));
    }
    let mut total = Duration::ZERO;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, unit) = rest.split_at(digits);
        let end = unit.find(|c: char| c.is_ascii_digit()).unwrap_or(unit.len());
        let (unit, after) = unit.split_at(end);
        let seconds = match unit {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 0.001,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            "d" => 86400.0,
            _ => return None,
        };
        let part = Duration::try_from_secs_f64(number.parse::<f64>().ok()? * seconds).ok()?;
        total = total.checked_add(part)?;
        rest = after;
    }
    // Longer times would overflow when they are added to the clock.
    Some(total).filter(|total| !text.trim().is_empty() && total.as_secs() <= u32::MAX.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_vaults() {
        for (text, seconds) in
            [("90", 90.0), ("30s", 30.0), ("1h30m", 5400.0), ("500ms", 0.5), ("7d", 604_800.0)]
        {
            assert_eq!(duration(text), Some(Duration::from_secs_f64(seconds)), "{text}");
        }
        for text in ["", "5x", "m", "-1s", "1h x"] {
            assert_eq!(duration(text), None, "{text}");
        }
    }
}
