//! Reads a snapshot, and opens it with Vault's unseal keys or its seal.

use super::failed;
use super::progress::Progress;
use crate::failure::Failure;
use crate::input;
use crate::output::one_line;
use holdfast_migrate::{Archive, SealKind, Snapshot};
use std::io::IsTerminal;
use std::path::Path;
use zeroize::Zeroizing;

/// Also returns the snapshot's Raft index.
pub(super) async fn snapshot(file: &Path, seal: Option<&Path>) -> Result<(Snapshot, u64), Failure> {
    let archive = read(file)?;
    let index = archive.index();
    let opened = match (archive.seal(), seal) {
        (SealKind::Shamir { threshold }, None) => archive.unseal(&shares(threshold)?),
        (SealKind::Automatic(_), Some(config)) => {
            let opening = Box::pin(archive.unseal_with(config));
            crate::cmd::behind_proxy().scope(opening).await
        }
        (SealKind::Shamir { .. }, Some(_)) => {
            let text = "this snapshot is opened with unseal keys; leave out --seal";
            return Err(Failure::local(text));
        }
        (SealKind::Automatic(kind), None) => {
            return Err(Failure::local(format!(
                "this snapshot needs Vault's {} seal, and recovery keys cannot open it; pass Vault's configuration file with --seal",
                one_line(&kind)
            )));
        }
    };
    Ok((opened.map_err(failed)?, index))
}

fn read(file: &Path) -> Result<Archive, Failure> {
    let mib = |bytes: u64| usize::try_from(bytes >> 20).unwrap_or(usize::MAX);
    let length = file.metadata().ok().map(|metadata| mib(metadata.len()));
    let mut progress = Progress::new("MiB read", length);
    Archive::read(file, &mut |bytes| progress.set(mib(bytes))).map_err(failed)
}

fn shares(threshold: usize) -> Result<Vec<Zeroizing<String>>, Failure> {
    if std::io::stdin().is_terminal() {
        let ask = |number: usize| {
            let prompt = format!("Vault's unseal key {number} of {threshold} (hidden): ");
            input::secret(None, &prompt)
        };
        return (1..=threshold).map(ask).collect();
    }
    let text = input::stdin_text()?;
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let shares: Vec<_> = lines.map(|line| Zeroizing::new(line.to_owned())).collect();
    if shares.len() < threshold {
        return Err(Failure::local(format!(
            "this snapshot needs {threshold} unseal keys, but standard input has {}; put one key on each line",
            shares.len()
        )));
    }
    Ok(shares)
}
