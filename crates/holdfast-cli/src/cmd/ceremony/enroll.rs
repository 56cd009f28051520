//! `holdfast ceremony enroll`.

use crate::failure::{Failure, cannot};
use crate::new_file::NewFile;
use crate::output::Output;
use clap::Args;
use holdfast_recipients::HolderKey;
use serde_json::json;
use std::path::PathBuf;
use zeroize::Zeroizing;

/// Generate the age key pair to which your key share will be encrypted.
///
/// Prints the public key; give it to the operator for `holdfast operator init --recipient`. The
/// private key goes to a file that only you can read and that `age` accepts. Back it up.
#[derive(Args)]
pub(crate) struct Enroll {
    /// New file for the private key.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

impl Enroll {
    pub(super) fn run(self, out: Output) -> Result<(), Failure> {
        let key = HolderKey::generate();
        let recipient = key.recipient().fingerprint();
        let text = Zeroizing::new(format!(
            "# public key: {recipient}\n{}\n",
            key.to_text().as_str()
        ));
        let file = NewFile::create(&self.out)?;
        file.write(&text).map_err(cannot("write", &self.out))?;
        if out.is_json() {
            return out.json(&json!({ "recipient": recipient, "file": self.out }));
        }
        out.line(&recipient)
    }
}
