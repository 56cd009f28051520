//! Finds secrets where they do not belong, and hides them in streams.
//!
//! | Part | What it does |
//! |---|---|
//! | `rules`, `checks` | the formats of secrets |
//! | `scanner` | finds secrets in bytes of any length |
//! | `index` | recognises the values of your own secrets without containing them |
//! | `tree`, `git`, `image` | read files, Git repositories and container images |
//! | `unpack`, `format`, `zip`, `tar_files`, `input`, `utf16` | read archives, compressed files and UTF-16 |
//! | `report`, `allowed`, `sarif` | what was found, what is allowed, and the format for CI |
//! | `mask`, `redact`, `encodings` | hide values in streams, also when they are encoded |
//!
//! It links no code of the server. Nothing here prints or returns the whole value of a secret that it found.

mod allowlist;
mod checks;
mod encodings;
mod escapes;
mod format;
mod git;
mod image;
mod index;
mod input;
mod mask;
mod matcher;
mod redact;
mod report;
mod rules;
mod sarif;
mod scanner;
mod strength;
mod tar_files;
mod tree;
mod unpack;
mod utf16;
mod zip;

pub use allowlist::{Allowed, FILE_NAME as ALLOWED_FILE};
pub use git::{scan_history, scan_staged};
pub use image::scan_image;
pub use index::{Builder as IndexBuilder, Index, IndexError, Owned};
pub use mask::Masker;
pub use redact::Redactor;
pub use report::{Finding, Place, Report};
pub use sarif::sarif;
pub use scanner::Scanner;
pub use tree::{scan_stream, scan_tree};

/// Why something cannot be scanned.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or a stream cannot be read.
    #[error("cannot read {what}: {source}")]
    Read {
        /// What was read.
        what: String,
        /// The cause.
        source: std::io::Error,
    },
    /// A stream is packed, so secrets in it cannot be hidden.
    #[error("the input is not plain text but {0}; unpack or convert it first")]
    NotText(&'static str),
    /// `git` failed.
    #[error("git: {0}")]
    Git(String),
    /// A line of the file with allowed findings is not a pattern.
    #[error("line {line} of {FILE}: {problem}", FILE = ALLOWED_FILE)]
    Allowed {
        /// Its number.
        line: usize,
        /// What is wrong.
        problem: String,
    },
}

impl Error {
    /// For `map_err`.
    fn read(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |source| Self::Read { what, source }
    }
}
