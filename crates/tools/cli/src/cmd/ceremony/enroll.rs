//! `holdfast ceremony enroll`.

use super::describe::grouped;
use super::key_file::passphrase;
use crate::failure::{Failure, cannot};
use crate::new_file::NewFile;
use crate::output::{Output, print_stderr};
use clap::Args;
use holdfast_recipients::{HolderKey, NamedHolder, encrypt_with_passphrase};
use serde_json::json;
use std::path::PathBuf;
use zeroize::Zeroizing;

/// Generate the age key pair to which your key share will be encrypted.
///
/// Prints the public key; give it to the operator for `holdfast operator init --holder`. The
/// private key goes to a file that only you can read and that `age` accepts. Back it up.
#[derive(Args)]
pub(crate) struct Enroll {
    /// New file for the private key.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Your name. Prints `NAME=KEY` for --holder, and a fingerprint to compare with the operator.
    #[arg(long)]
    name: Option<String>,
    /// Encrypt the file with a passphrase, from a prompt or HOLDFAST_KEY_PASSPHRASE.
    #[arg(long)]
    passphrase: bool,
}

impl Enroll {
    pub(super) fn run(self, out: Output) -> Result<(), Failure> {
        if self.name.as_ref().is_some_and(|name| name.contains('=')) {
            return Err(Failure::local("--name must not contain `=`"));
        }
        let key = HolderKey::generate();
        let recipient = key.recipient().fingerprint();
        let line = self.name.map(|name| format!("{}={recipient}", name.trim()));
        let holder = line
            .as_deref()
            .map(NamedHolder::parse)
            .transpose()
            .map_err(|why| Failure::local(format!("--name: the holder {why}")))?;
        let mut text =
            Zeroizing::new(format!("# public key: {recipient}\n{}\n", key.to_text().as_str()));
        if self.passphrase {
            let chosen = passphrase("New passphrase (hidden): ")?;
            if chosen != passphrase("Repeat the passphrase (hidden): ")? {
                return Err(Failure::local("the passphrases differ"));
            }
            let encrypted = encrypt_with_passphrase(&text, &chosen);
            text = encrypted.map_err(cannot("encrypt", &self.out))?.into();
        }
        let file = NewFile::create(&self.out)?;
        file.write(&text).map_err(cannot("write", &self.out))?;
        let fingerprint = holder.as_ref().map(NamedHolder::fingerprint);
        if out.is_json() {
            let all = json!({ "recipient": recipient, "file": self.out, "holder": line, "fingerprint": fingerprint });
            return out.json(&crate::response::without_nulls(&all).into());
        }
        if let Some(fingerprint) = fingerprint {
            print_stderr(&format!("Fingerprint: {}", grouped(&fingerprint)));
        }
        out.line(&line.unwrap_or(recipient))
    }
}
