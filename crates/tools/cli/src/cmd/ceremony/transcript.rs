//! `holdfast ceremony transcript`.

use super::channel::HolderChannel;
use crate::failure::{Failure, cannot};
use crate::input;
use crate::new_file::NewFile;
use crate::output::plain_text;
use crate::session::Session;
use clap::Args;
use holdfast_client::{CallError, Request};
use serde_json::json;
use std::path::PathBuf;

/// Save the signed transcript of recent ceremonies: what was done, when, with which shares.
///
/// Requires a token with `sudo`, --key, or a key share. Save a copy after each ceremony: the cluster keeps
/// only the last 100, and an attacker with a node's certificate can delete them.
#[derive(Args)]
pub(super) struct Transcript {
    /// New file to write. Defaults to standard output.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Key share, or `-` for standard input. Prompted for if omitted and your token lacks `sudo`.
    share: Option<String>,
    /// Private key file of a named key holder, in place of a share.
    #[arg(long, value_name = "FILE", conflicts_with = "share")]
    key: Option<PathBuf>,
}

impl Transcript {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let file = if let Some(key) = &self.key {
            let mut channel = HolderChannel::open(session, key).await?;
            let share = [channel.share(&["active", "next"])?.0.to_hex()];
            plain_text(&channel.act(json!({ "action": "transcripts" }), &share).await?["file"])
        } else {
            match fetch(session, None).await {
                Err(CallError::Refused(refusal)) if refusal.status == 403 => {
                    let share = input::secret(self.share.as_deref(), "Your share (hidden): ")?;
                    fetch(session, Some(&share)).await?
                }
                fetched => fetched?,
            }
        };
        let Some(path) = &self.out else {
            return if session.out.is_json() {
                session.out.json(&json!({ "file": file }))
            } else {
                session.out.value(&file)
            };
        };
        NewFile::create(path)?.write(&file).map_err(cannot("write", path))?;
        session.out.done(&format!("Saved. Next: holdfast ceremony verify {}", path.display()))
    }
}

/// The signed file. `share` is needed without a token that has `sudo`.
pub(super) async fn fetch(session: &Session, share: Option<&str>) -> Result<String, CallError> {
    let body = share.map_or_else(|| json!({}), |share| json!({ "key": share }));
    let request = Request::post("sys/ceremonies/transcripts", body);
    let response = session.client.call(request).await?;
    let file = response.data().and_then(|data| data.get("file"));
    Ok(file.map(plain_text).unwrap_or_default())
}
