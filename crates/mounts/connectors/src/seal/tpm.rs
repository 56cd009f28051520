//! The TPM 2.0 of a node's machine, through the programs of tpm2-tools.
//!
//! They run as processes of their own, so the server links no library for it. A key is sealed below the TPM's owner
//! hierarchy and can be unsealed only by the same TPM; with `pcrs`, only while these registers have the same values.
//!
//! ```text
//! length of the public part (2) ‖ public part ‖ private part, as tpm2_create writes them
//! ```

use super::{Error, child};
use serde::{Deserialize, Serialize};
use std::path::Path;
use tempfile::TempDir;
use tokio::process::Command;
use zeroize::Zeroizing;

/// The TPM 2.0 of this node's machine. The seal must have a different name on each node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tpm {
    /// Name of the seal.
    pub name: String,
    /// PCRs to which the key is bound, such as `sha256:7`. The default is none.
    #[serde(default)]
    pub pcrs: String,
    /// TCTI string as in tpm2-tools, such as `device:/dev/tpmrm0`. The default is the first TPM.
    #[serde(default)]
    pub tcti: String,
}

impl Tpm {
    pub(super) fn check(&self) -> Result<(), String> {
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b":,+".contains(&byte);
        if !self.pcrs.bytes().all(is_valid) {
            return Err("pcrs must be a list such as sha256:0,7".to_owned());
        }
        Ok(())
    }

    /// Runs one program in a directory.
    async fn run(
        &self,
        dir: &Path,
        program: &str,
        args: &[&str],
        input: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let command = |program: &str, args: &[&str]| {
            let mut command = Command::new(program);
            command.current_dir(dir).arg("-Q").args(args);
            if !self.tcti.is_empty() {
                command.env("TPM2TOOLS_TCTI", &self.tcti);
            }
            command
        };
        // Without a resource manager, what earlier programs loaded fills the TPM's memory.
        drop(child::run(command("tpm2_flushcontext", &["-t"]), &[]).await);
        child::run(command(program, args), input).await
    }

    /// Creates a directory with the primary key. The same TPM always derives the same one.
    async fn open(&self) -> Result<TempDir, Error> {
        let dir = tempfile::tempdir().map_err(|error| Error::Refused(error.to_string()))?;
        let args = ["-C", "o", "-G", "ecc", "-c", "primary"];
        self.run(dir.path(), "tpm2_createprimary", &args, &[]).await?;
        Ok(dir)
    }

    pub(super) async fn encrypt(&self, key: &[u8; 32]) -> Result<Vec<u8>, Error> {
        let dir = self.open().await?;
        let dir = dir.path();
        let mut args = vec!["-C", "primary", "-i", "-", "-u", "public", "-r", "private"];
        if !self.pcrs.is_empty() {
            let policy = ["--policy-pcr", "-l", &self.pcrs, "-L", "policy"];
            self.run(dir, "tpm2_createpolicy", &policy, &[]).await?;
            // Without `userwithauth`, nothing but the policy opens it.
            args.extend(["-L", "policy", "-a", "fixedtpm|fixedparent"]);
        }
        self.run(dir, "tpm2_create", &args, key).await?;
        let read = |name: &str| {
            std::fs::read(dir.join(name)).map_err(|error| Error::Refused(error.to_string()))
        };
        let (public, private) = (read("public")?, read("private")?);
        let length = u16::try_from(public.len())
            .map_err(|_| Error::refused("the TPM's public part is too long"))?;
        Ok([&length.to_be_bytes()[..], &public, &private].concat())
    }

    pub(super) async fn decrypt(&self, encrypted: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
        let split = || {
            let (length, rest) = encrypted.split_first_chunk()?;
            rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))
        };
        let (public, private) =
            split().ok_or_else(|| Error::refused("the stored key is damaged"))?;
        let dir = self.open().await?;
        let dir = dir.path();
        for (name, part) in [("public", public), ("private", private)] {
            let written = std::fs::write(dir.join(name), part);
            written.map_err(|error| Error::Refused(error.to_string()))?;
        }
        let load = ["-C", "primary", "-u", "public", "-r", "private", "-c", "sealed"];
        self.run(dir, "tpm2_load", &load, &[]).await?;
        let policy = format!("pcr:{}", self.pcrs);
        let mut unseal = vec!["-c", "sealed"];
        if !self.pcrs.is_empty() {
            unseal.extend(["-p", &policy]);
        }
        self.run(dir, "tpm2_unseal", &unseal, &[]).await
    }
}
