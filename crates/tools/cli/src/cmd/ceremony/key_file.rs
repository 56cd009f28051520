//! A holder's private key on disk, with its passphrase and the clusters that it is for.

use crate::failure::{Failure, cannot};
use crate::input;
use crate::new_file::{OutputFile, WriteMode};
use crate::output::print_stderr;
use holdfast_recipients::{HolderKey, dearmor, decrypt_with_passphrase};
use holdfast_text::{LineEnds, decode};
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const CLUSTER: &str = "# cluster:";

pub(super) struct KeyFile {
    pub(super) key: HolderKey,
    clusters: Vec<String>,
    /// Where a cluster is appended: the file itself if it is writable UTF-8, otherwise `FILE.cluster`.
    /// So a key is never rewritten. `None` for a pipe.
    record: Option<PathBuf>,
}

impl KeyFile {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let mut bytes = input::file_bytes(path)?;
        let encrypted = match decode(&bytes, LineEnds::Lf) {
            _ if bytes.starts_with(b"age-encryption.org/") => Some(bytes.to_vec()),
            text => dearmor(&text.map_err(cannot("read", path))?),
        };
        if let Some(file) = &encrypted {
            let passphrase = passphrase("Passphrase of the key (hidden): ")?;
            bytes = decrypt_with_passphrase(file, &passphrase).map_err(cannot("decrypt", path))?;
        }
        let text = decode(&bytes, LineEnds::Lf).map_err(cannot("read", path))?;
        let file = path.canonicalize().ok().filter(|file| file.is_file());
        let beside = file.as_ref().map(|at| at.with_added_extension("cluster"));
        let more = beside
            .as_deref()
            .filter(|beside| beside.try_exists().unwrap_or(true))
            .map(input::file_text)
            .transpose()?
            .unwrap_or_default();
        // The file may have lost its line breaks.
        let all = Zeroizing::new(
            [text.as_str(), &more].concat().to_lowercase().replace(char::is_whitespace, ""),
        );
        let id = |rest: &str| {
            rest.chars().take_while(|c| c.is_ascii_hexdigit() || *c == '-').take(36).collect()
        };
        let is_plain = encrypted.is_none() && !bytes.contains(&0);
        let is_writable = path.metadata().is_ok_and(|at| !at.permissions().readonly());
        Ok(Self {
            key: HolderKey::parse(&text).map_err(cannot("read", path))?,
            clusters: all.split("#cluster:").skip(1).map(id).collect(),
            record: file.filter(|_| is_plain && is_writable).or(beside),
        })
    }

    /// Refuses a cluster if the key remembers only others.
    pub(super) fn check(&self, cluster: &str) -> Result<(), Failure> {
        if self.clusters.is_empty() || self.clusters.iter().any(|own| own == cluster) {
            return Ok(());
        }
        let record = self.record.as_deref().unwrap_or(Path::new("the key file"));
        let (own, record) = (self.clusters.join(", "), record.display());
        Err(Failure::local(format!(
            "this key is for cluster {own}, but cluster {cluster} answered, so nothing was sent. Check the address.\nTo use the key with both clusters, add the line `{CLUSTER} {cluster}` to {record}"
        )))
    }

    /// Records the first cluster that accepts the key. A failure must not stop a ceremony.
    pub(super) fn remember(&mut self, cluster: &str) {
        if !self.clusters.is_empty() {
            return;
        }
        self.clusters.push(cluster.to_owned());
        let line = format!("\n{CLUSTER} {}\n", cluster.escape_default());
        let record = self.record.as_ref().ok_or(io::Error::other("not a file"));
        if let Err(why) = record.and_then(|to| OutputFile::save(to, WriteMode::Append, line)) {
            print_stderr(&format!(
                "warning: this key cannot remember cluster {cluster}, so it will not refuse others: {why}"
            ));
        }
    }
}

pub(super) fn passphrase(prompt: &str) -> Result<Zeroizing<String>, Failure> {
    let text = "cannot ask for the passphrase without a terminal: set HOLDFAST_KEY_PASSPHRASE";
    match std::env::var("HOLDFAST_KEY_PASSPHRASE") {
        Ok(given) if !given.is_empty() => Ok(Zeroizing::new(given)),
        _ if io::stdin().is_terminal() => input::password(Some(&input::prompted(prompt)?)),
        _ => Err(Failure::local(text)),
    }
}
