//! `holdfast redact`: a filter that removes secrets from logs.

use super::kv::read_below;
use super::scan::scanner;
use crate::cli::EXIT_INCOMPLETE;
use crate::failure::Failure;
use crate::session::Session;
use clap::Args;
use holdfast_scan::{Masker, Redactor};
use std::io::{ErrorKind, Read as _, Write as _};
use std::path::PathBuf;
use zeroize::Zeroizing;

const READ_BYTES: usize = 64 * 1024;

/// Redact secrets from standard input, line by line.
///
/// Masks with ***** the values of the given secrets (even if encoded or split over two lines),
/// those in an index, and everything that `holdfast scan` detects. Short or common values, such as
/// a port or `true`, are kept. UTF-16 is converted to UTF-8; compressed input is rejected.
#[derive(Args)]
pub(crate) struct Redact {
    /// KV secrets and folders whose values to redact.
    #[arg(value_name = "PATH")]
    paths: Vec<String>,
    /// Index from `holdfast scan learn`. Defaults to HOLDFAST_SCAN_INDEX.
    #[arg(long, value_name = "FILE")]
    index: Option<PathBuf>,
}

impl Redact {
    /// Whether it runs without a server.
    pub(crate) const fn is_offline(&self) -> bool {
        self.paths.is_empty()
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut masker = Masker::default();
        for path in &self.paths {
            let found = read_below(session, path).await?;
            if let Some(refused) = found.refused.first() {
                let text = format!(
                    "your token cannot read {refused}, so its values would not be redacted"
                );
                return Err(Failure::local(text));
            }
            let values: Vec<Zeroizing<String>> = found
                .secrets
                .iter()
                .flat_map(|secret| secret.values().into_iter().map(|(_, value)| value))
                .collect();
            masker.add(values.iter().map(|value| value.as_str()));
        }
        self.copy(masker)
    }

    pub(crate) fn run_offline(&self) -> Result<(), Failure> {
        self.copy(Masker::default())
    }

    fn copy(&self, masker: Masker) -> Result<(), Failure> {
        let mut redactor = Redactor::new(masker, scanner(self.index.as_deref())?);
        let (mut from, mut to) = (std::io::stdin().lock(), std::io::stdout().lock());
        let mut buffer = Zeroizing::new(vec![0; READ_BYTES]);
        loop {
            let length = match from.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                read => {
                    read.map_err(|error| Failure::caused_by("cannot read standard input", &error))?
                }
            };
            let shown = match length {
                0 => redactor.finish()?,
                _ => redactor.push(buffer.get(..length).unwrap_or_default())?,
            };
            match to.write_all(&shown).and_then(|()| to.flush()) {
                // `| head` closes the pipe early, which needs no message.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                    return Err(Failure::local(""));
                }
                written => {
                    written.map_err(|error| {
                        Failure::caused_by("cannot write to standard output", &error)
                    })?;
                }
            }
            if length == 0 {
                break;
            }
        }
        match redactor.unread_lines() {
            0 => Ok(()),
            count => Err(Failure::new(
                EXIT_INCOMPLETE,
                format!(
                    "{count} lines were hidden whole, because they contain UTF-16 in a stream of another encoding"
                ),
            )),
        }
    }
}
