//! `holdfast ceremony open`.

use super::key_file::KeyFile;
use crate::failure::Failure;
use crate::input;
use crate::output::Output;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use holdfast_crypto::without_label;
use holdfast_recipients::dearmor;
use serde_json::json;
use std::path::PathBuf;
use zeroize::Zeroizing;

/// Decrypt a key share or root token that was encrypted to your holder key.
#[derive(Args)]
pub(crate) struct Open {
    /// File with your private holder key.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// The encrypted share in base64, hexadecimal or armor, or `-` for standard input.
    #[arg(default_value = "-")]
    share: String,
}

impl Open {
    pub(super) fn run(self, out: Output) -> Result<(), Failure> {
        let key = KeyFile::read(&self.key)?.key;
        let text = match self.share.as_str() {
            "-" => input::stdin_text()?,
            given => Zeroizing::new(given.to_owned()),
        };
        let armored = dearmor(&text);
        let text: String = without_label(&text).split_ascii_whitespace().collect();
        // Base64 of an age file begins with `YWdl`, which is not hexadecimal.
        let file = hex::decode(&text).or_else(|_| STANDARD.decode(&text));
        let file = armored.or(file.ok()).ok_or_else(|| {
            Failure::local("the share is neither base64 nor hexadecimal: copy it as it was printed")
        })?;
        let opened = key.open(&file).map_err(|why| Failure::local(why.to_string()))?;
        let opened = std::str::from_utf8(&opened)
            .map_err(|_| Failure::local("the decrypted data is not a share or token"))?;
        if out.is_json() {
            return out.json(&json!({ "value": opened }));
        }
        out.value(opened)
    }
}
