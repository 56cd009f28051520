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

/// Copy standard input to standard output without secrets, line by line.
///
/// It replaces by ***** the values of the given secrets, also when they are
/// encoded or split over two lines, those of an index, and everything that
/// `holdfast scan` would find. Values that are too short or common to be secrets,
/// such as a port or `true`, stay. UTF-16 is written as UTF-8, and compressed
/// input is refused.
///
/// holdfast redact secret/app secret/db < app.log
/// ./deploy.sh 2>&1 | holdfast redact --index secrets.index
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Redact {
    /// Secrets and folders in KV engines.
    #[arg(value_name = "PATH")]
    paths: Vec<String>,
    /// Index of `holdfast scan learn`. By default that in HOLDFAST_SCAN_INDEX.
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
                    "your token cannot read {refused}, so its values would not be replaced"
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
            count => Err(Failure {
                code: EXIT_INCOMPLETE,
                ..Failure::local(format!(
                    "{count} lines were hidden whole, because they contain UTF-16 in a stream of another encoding"
                ))
            }),
        }
    }
}
