//! Templates in Consul Template's syntax: Go's text/template with functions that read secrets.

mod formats;
mod functions;
mod layout;
mod pki;
mod value;
mod yaml;

use crate::error::Error;
use crate::sources::Sources;
use gotmpl::parse::{Node, Parser};
use gotmpl::{MissingKey, TemplateError};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::runtime::Handle;
use zeroize::Zeroizing;

/// A template's text and how to read it.
#[derive(Clone, Default)]
pub(crate) struct Source {
    /// For messages.
    pub(crate) name: String,
    pub(crate) text: String,
    /// Delimiters of actions; `{{` and `}}` by default.
    pub(crate) delimiters: Option<(String, String)>,
    pub(crate) fails_on_missing_key: bool,
    /// The only directory that the function `file` can read.
    pub(crate) sandbox: Option<PathBuf>,
    /// The file that is written. A certificate in it is used again.
    pub(crate) destination: Option<PathBuf>,
}

/// Why a template was not rendered. Contains no values.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct RenderError(pub(crate) String);

impl Source {
    /// Reports syntax errors.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let parsed = self.template().parse(&self.text);
        let failed = |error| {
            Error::invalid(format!(
                "template {}: {}",
                self.name,
                without_values(&error)
            ))
        };
        parsed.map_err(failed)?;
        if self.is_balanced() {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "template {}: an `end` is missing, or an `end` or `else` belongs to no `if`, `with` or `range`",
            self.name
        )))
    }

    /// Unlike Go, the library accepts a missing `end`, and drops all that follows a stray one. In
    /// both cases, a text after the template is not its last top-level node.
    fn is_balanced(&self) -> bool {
        const LAST: &str = "\0last\0";
        let text = format!("{}{LAST}", self.text);
        let delimiters = self.delimiters.as_ref();
        let (left, right) = delimiters.map_or(("{{", "}}"), |(left, right)| {
            (left.as_str(), right.as_str())
        });
        let parsed = Parser::new(&text, left, right).and_then(Parser::parse);
        parsed.is_ok_and(|(list, _)| matches!(list.nodes.last(), Some(Node::Text(last)) if last.text.ends_with(LAST)))
    }

    fn template(&self) -> gotmpl::Template {
        let template = gotmpl::Template::new("");
        let template = match &self.delimiters {
            Some((left, right)) => template.delims(left, right),
            None => template,
        };
        template.missing_key(if self.fails_on_missing_key {
            MissingKey::Error
        } else {
            MissingKey::Invalid
        })
    }

    /// Renders the template. Waits for secrets that were not read yet.
    pub(crate) async fn render(
        &self,
        sources: &Arc<Sources>,
    ) -> Result<Zeroizing<Vec<u8>>, RenderError> {
        let source = self.clone();
        let reader = functions::Reader {
            sources: Arc::clone(sources),
            runtime: Handle::current(),
            sandbox: self.sandbox.clone(),
            destination: self.destination.clone(),
        };
        // Functions of templates are synchronous.
        let rendered = tokio::task::spawn_blocking(move || -> Result<_, RenderError> {
            let template = source.template().funcs(functions::all(&Arc::new(reader)));
            let text = template
                .parse(&source.text)
                .and_then(|template| template.execute_to_string(&gotmpl::Value::Nil));
            let text = text.map_err(|error| RenderError(without_values(&error)))?;
            Ok(Zeroizing::new(value::bytes(&text)))
        });
        rendered
            .await
            .unwrap_or_else(|_| Err(RenderError("the template engine failed".to_owned())))
    }
}

/// The text of an error, without the values that the library adds to some.
fn without_values(error: &TemplateError) -> String {
    match error {
        TemplateError::FuncPanic { name, .. } => format!("the function {name} failed"),
        TemplateError::Exec(text) if text.starts_with("can't use ") => {
            "a range over a number can have only one variable".to_owned()
        }
        TemplateError::Exec(text) => {
            let ends = [
                ("printf: first arg", ", got "),
                ("len: cannot take length", " of "),
            ];
            let end = ends.iter().find(|(start, _)| text.starts_with(start));
            let end = end.and_then(|(_, end)| text.find(end));
            text.get(..end.unwrap_or(text.len()))
                .unwrap_or_default()
                .to_owned()
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
