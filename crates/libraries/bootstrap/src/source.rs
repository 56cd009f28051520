//! The text of a TOML file, for errors that name a line. They never quote it, because it can contain a credential.

use serde::de::DeserializeOwned;
use std::ops::Range;
use std::path::{Path, PathBuf};
use toml::de::{DeTable, DeValue};
use toml::{Spanned, Table, Value};
use zeroize::Zeroizing;

/// What is wrong with a bootstrap folder. It begins with the file.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct FolderError(pub(crate) String);

#[derive(Clone)]
pub struct TomlSource {
    path: PathBuf,
    text: Zeroizing<String>,
}

impl TomlSource {
    #[must_use]
    pub fn new(path: &Path, text: &str) -> Self {
        Self { path: path.to_owned(), text: Zeroizing::new(text.to_owned()) }
    }

    pub fn read(path: &Path) -> Result<Self, FolderError> {
        let unreadable = |error| FolderError(format!("cannot read {}: {error}", path.display()));
        Ok(Self::new(path, &holdfast_text::read(path).map_err(unreadable)?))
    }

    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn table(&self) -> Result<Table, FolderError> {
        let parsed = self.text.parse::<Table>();
        parsed.map_err(|error| self.error_at(error.span(), error.message()))
    }

    /// Deserializes a table whose keys are in this text.
    pub fn typed<T: DeserializeOwned>(&self, table: Table) -> Result<T, FolderError> {
        serde_path_to_error::deserialize(Value::Table(table)).map_err(|error| {
            let (key, message) = (error.path().to_string(), error.inner().message());
            // The path of a tagged table ends before its unknown key.
            let unknown =
                message.strip_prefix("unknown field `").and_then(|it| it.split('`').next());
            match unknown.filter(|name| !key.ends_with(name)) {
                Some(name) => self.error(&format!("{key}.{name}"), message),
                None if key == "." => self.error_at(None, message),
                None => self.error(&key, &without_value(message)),
            }
        })
    }

    /// An error about a key such as `bootstrap.node[1].address`. If it is absent, the line is that of its table.
    #[must_use]
    pub fn error(&self, key: &str, message: &str) -> FolderError {
        self.error_at(self.find(key).map(|(span, _)| span), &format!("{key}: {message}"))
    }

    fn error_at(&self, span: Option<Range<usize>>, message: &str) -> FolderError {
        let before = span.and_then(|span| self.text.as_bytes().get(..span.start));
        let line = before.map(|before| before.split(|byte| *byte == b'\n').count());
        let place = line.map_or_else(String::new, |line| format!(", line {line}"));
        FolderError(format!("{}{place}: {message}", self.path.display()))
    }

    /// The span of the key's value or of its nearest table, and whether it is the former.
    fn find(&self, key: &str) -> Option<(Range<usize>, bool)> {
        let root = DeValue::Table(DeTable::parse(&self.text).ok()?.into_inner());
        let mut found: Option<&Spanned<DeValue<'_>>> = None;
        for part in key.split(['.', '[']) {
            let parent = found.map_or(&root, Spanned::get_ref);
            let child = match part.strip_suffix(']').map(str::parse::<usize>) {
                Some(Ok(index)) => parent.get(index),
                _ => parent.get(part),
            };
            match child {
                Some(child) => found = Some(child),
                None => return found.map(|table| (table.span(), false)),
            }
        }
        found.map(|value| (value.span(), true))
    }

    /// Replaces the value of a key. The rest of the text stays as it is.
    pub fn set(&mut self, key: &str, value: impl Into<Value>) -> Result<(), FolderError> {
        let Some((span, true)) = self.find(key) else {
            return Err(self.error(key, "is missing; add the key"));
        };
        self.text.replace_range(span, &value.into().to_string());
        Ok(())
    }
}

/// Serde quotes a value that has the wrong type.
fn without_value(message: &str) -> String {
    match message.rsplit_once(", expected ") {
        Some((_, expected)) if message.starts_with("invalid ") => {
            format!(
                "expected {}",
                if expected == "u8" { "a number from 0 to 255" } else { expected }
            )
        }
        _ => message.to_owned(),
    }
}
