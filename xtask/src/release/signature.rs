//! Signs with an SSH key, and verifies the signature as RELEASING.md tells users to.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::checkout;
use crate::child::capture;
use crate::dist::{read, write};

/// Keeps the key's signatures for other purposes from passing as those of a release.
const NAMESPACE: &str = "holdfast-release";

/// Returns the signature of `text`. Creates and removes the directory `scratch`.
pub(super) fn sign(key: &Path, text: &str, scratch: &Path) -> Result<String> {
    let signature = sign_and_verify(key, text, scratch);
    checkout::remove(scratch)?;
    signature.with_context(|| {
        format!(
            "cannot sign with {}; pass a private SSH key that has its `.pub` file beside it, or the `.pub` file of a key in ssh-agent",
            key.display()
        )
    })
}

fn sign_and_verify(key: &Path, text: &str, scratch: &Path) -> Result<String> {
    let public = match key.extension() {
        Some(extension) if extension == "pub" => read(key)?,
        _ => read(&key.with_added_extension("pub"))?,
    };
    let [message, signature, signers] = ["text", "text.sig", "signers"].map(|it| scratch.join(it));
    write(&message, text)?;
    write(&signers, &format!("holdfast {public}"))?;
    let ssh_keygen = |operation: &str, keys: &Path| {
        let mut command = Command::new("ssh-keygen");
        command.args(["-Y", operation, "-n", NAMESPACE, "-f"]);
        command.arg(keys);
        command
    };
    capture(ssh_keygen("sign", key).arg(&message))?;
    let mut verify = ssh_keygen("verify", &signers);
    verify.args(["-I", "holdfast", "-s"]).arg(&signature);
    capture(verify.stdin(File::open(&message)?))?;
    read(&signature)
}
