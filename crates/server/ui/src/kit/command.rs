//! The command that does the same as a form.

use crate::text::shell_word;
use askama::Template;

/// A command line of `holdfast`, safe to paste into a POSIX shell.
#[derive(Template)]
#[template(path = "kit/command.html")]
pub(crate) struct Command {
    line: String,
}

impl Command {
    /// `words` are the subcommand and constant flags, such as `policy write`.
    pub(crate) fn new(namespace: &str, words: &'static str) -> Self {
        let line = match namespace {
            "" => format!("holdfast {words}"),
            _ => format!("holdfast {words} --namespace={}", shell_word(namespace)),
        };
        Self { line }
    }

    /// Adds an argument. An empty one is left out.
    pub(crate) fn arg(mut self, word: &str) -> Self {
        if !word.is_empty() {
            self.line = format!("{} {}", self.line, shell_word(word));
        }
        self
    }

    /// Adds a path of the API, which the command must not take for a flag.
    pub(crate) fn path(self, path: &str) -> Self {
        if path.starts_with('-') {
            return self.arg(&format!("/{path}"));
        }
        self.arg(path)
    }

    /// Gives the command a text on standard input.
    pub(crate) fn piped(mut self, text: &str) -> Self {
        self.line = format!("printf %s {} | {} -", shell_word(text), self.line);
        self
    }

    /// Adds `name=value` or `--flag=value`, unless the value is empty.
    pub(crate) fn pair(mut self, name: &str, value: &str) -> Self {
        if !value.is_empty() {
            self.line = format!("{} {}={}", self.line, shell_word(name), shell_word(value));
        }
        self
    }

    /// Adds a field whose value the command reads from a file with the field's name.
    pub(crate) fn secret(self, name: &str) -> Self {
        self.pair(name, &format!("@{name}.txt"))
    }
}
