//! Templates in Consul Template's syntax: Go's text/template with functions that read secrets.
//!
//! A template gives the bytes that Vault Agent gives, or fails. `corpus/` has recorded examples.

mod arithmetic;
mod consul;
mod host;
mod json;
mod library;
mod maps;
mod patterns;
pub(crate) mod pki;
mod secrets;
mod sprig;
mod text;
mod toml;
mod yaml;

use crate::error::Error;
use crate::sources::Sources;
use holdfast_template::{Budget, Limits, Settings, Syntax, Template, Value};
use holdfast_text::{DecodeError, LineEnds};
use host::Host;
use library::Library;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::runtime::Handle;
use zeroize::Zeroizing;

/// Maximum total size of the values that an agent template computes in bytes.
const COMPUTED_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// Maximum number of actions, operands and iterations in one rendering of an agent template.
const STEPS_MAX: usize = 100_000_000;
/// Maximum nesting depth of blocks, parentheses and template calls in an agent template.
const DEPTH_MAX: usize = 100;

/// A template's text and how to read it.
#[derive(Clone, Default)]
pub(crate) struct Source {
    /// For messages.
    pub(crate) name: String,
    pub(crate) text: Vec<u8>,
    /// Delimiters of actions; `{{` and `}}` by default.
    pub(crate) delimiters: Option<(String, String)>,
    pub(crate) fails_on_missing_key: bool,
    /// Names of functions that fail. A `*` stands for any characters.
    pub(crate) denied: Vec<String>,
    /// The only directory that the function `file` can read.
    pub(crate) sandbox: Option<PathBuf>,
    /// The file that is written. A certificate in it is used again.
    pub(crate) destination: Option<PathBuf>,
    /// Another template asks for the same certificate, so both must get the same key.
    pub(crate) shares_certificate: bool,
}

/// Why a template was not rendered. Contains no values.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct RenderError {
    text: String,
    /// A secret or file could not be read or written. Otherwise the template itself failed.
    pub(crate) is_temporary: bool,
}

impl RenderError {
    pub(crate) fn new(text: impl ToString, is_temporary: bool) -> Self {
        Self { text: text.to_string(), is_temporary }
    }
}

impl Source {
    /// Takes the content of a file. UTF-16 is converted; line ends and other encodings are a part of the output.
    pub(crate) fn set_text(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let hides_actions = || {
            let (text, left) = (String::from_utf8_lossy(bytes), self.syntax().left);
            text.replace('\0', "").matches(left).count() > text.matches(left).count()
        };
        self.text = match holdfast_text::decode(bytes, LineEnds::Keep) {
            Ok(text) => text.as_bytes().to_vec(),
            // Actions in UTF-32 or damaged UTF-16 would be copied instead of run.
            Err(error) if hides_actions() => return Err(error),
            Err(_) => bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes).to_vec(),
        };
        Ok(())
    }

    /// Reports syntax errors, and functions that are unknown or not supported.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let parsed = Template::parse(&self.text, self.syntax(), &Library(None));
        let failed = |error| Error::invalid(format!("template {}: {error}", self.name));
        parsed.map(drop).map_err(failed)
    }

    fn syntax(&self) -> Syntax<'_> {
        let mut syntax = Syntax::default();
        if let Some((left, right)) = &self.delimiters {
            (syntax.left, syntax.right) = (left, right);
        }
        syntax
    }

    /// The text of each action.
    fn actions(&self) -> impl Iterator<Item = &str> {
        let Syntax { left, right, .. } = self.syntax();
        let parts = self.text.utf8_chunks();
        let actions = parts.flat_map(move |part| part.valid().split(left).skip(1));
        actions.filter_map(move |rest| Some(rest.split_once(right)?.0.trim_matches(['-', ' '])))
    }

    /// The arguments of each `pkiCert`, as they are written.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = &str> {
        let calls = self.actions();
        calls.filter_map(|action| action.split_once("pkiCert")?.1.split(')').next().map(str::trim))
    }

    /// Whether a certificate is of no use without this field. Vault Agent would write an empty file.
    fn needs(&self, field: &str) -> bool {
        let is_test = |action: &str| action.starts_with("if ") || action.starts_with("with ");
        let mut tests = self.actions().filter(|action| is_test(action));
        let is_guarded = tests.any(|test| test.contains(field) || test.contains(".Key"));
        self.shares_certificate || !is_guarded && self.actions().any(|one| one.contains(field))
    }

    /// Renders the template. Waits for secrets that were not read yet.
    pub(crate) async fn render(
        &self,
        sources: &Arc<Sources>,
    ) -> Result<Zeroizing<Vec<u8>>, RenderError> {
        let (source, sources, runtime) = (self.clone(), Arc::clone(sources), Handle::current());
        // Functions of templates are synchronous.
        let rendered = tokio::task::spawn_blocking(move || {
            let host = Host::new(source, sources, runtime);
            let source = &host.source;
            let settings = Settings {
                functions: &Library(Some(&host)),
                budget: &Budget::new(Limits {
                    bytes: COMPUTED_BYTES_MAX,
                    too_large: "the template computes more than 1 GiB, including intermediate values",
                    steps: STEPS_MAX,
                    depth: DEPTH_MAX,
                }),
                fails_on_missing_key: source.fails_on_missing_key,
                insert: &|bytes| bytes,
            };
            let bytes = Template::parse(&source.text, source.syntax(), settings.functions)
                .and_then(|template| template.render(&Value::Missing, &settings))
                .map_err(|error| RenderError::new(error, host.has_failed.get()))?;
            let bytes = Zeroizing::new(bytes);
            host.write_files().map(|()| bytes)
        });
        let crashed = |_| Err(RenderError::new("the template engine failed", false));
        rendered.await.unwrap_or_else(crashed)
    }
}

#[cfg(test)]
mod tests;
