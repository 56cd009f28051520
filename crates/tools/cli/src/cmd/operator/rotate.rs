//! `holdfast operator rotate` and `key-status`.

use crate::cmd::paths::print_response;
use crate::failure::Failure;
use crate::output::plain_text;
use crate::response::data_of;
use crate::session::Session;
use crate::vault;
use clap::{Args, ValueEnum};
use holdfast_client::Request;
use serde_json::{Value as Json, json};

/// Rotate the encryption key.
///
/// Existing records are re-encrypted in the background, and the previous keys are then erased. Key
/// shares stay valid; `holdfast operator rekey` replaces them.
#[derive(Args)]
pub(crate) struct Rotate {
    /// Rotate the root key, which encrypts the keyring, instead.
    #[arg(long, conflicts_with = "status")]
    root_key: bool,
    /// Rotate the audit key instead. It hashes audit records, and signs transcripts, reports and snapshots.
    #[arg(long, conflicts_with_all = ["status", "root_key", "erase_retired"])]
    audit_key: bool,
    /// Only show the keys in use and the progress of re-encryption.
    #[arg(long)]
    status: bool,
    /// Only erase keys that rekeys and --root-key have retired. Existing snapshots keep their copies.
    #[arg(long, value_name = "KEYS", conflicts_with_all = ["status", "root_key"])]
    erase_retired: Option<RetiredKeyKind>,
}

#[derive(Clone, Copy, ValueEnum)]
enum RetiredKeyKind {
    /// Partial restore from snapshots older than the last rekey then fails.
    RootKeys,
    /// Invalidates the batch tokens from before the last rekey, but not their leases.
    BatchKeys,
}

impl Rotate {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.status {
            return show_status(session).await;
        }
        if let Some(kind) = self.erase_retired {
            let (path, done) = match kind {
                RetiredKeyKind::RootKeys => (
                    "sys/rotate/retired/root-keys",
                    "Erased the retired root keys. Only their own key shares open older snapshots.",
                ),
                RetiredKeyKind::BatchKeys => (
                    "sys/rotate/retired/batch-keys",
                    "Erased the retired keys of batch tokens. Tokens from before the last rekey no longer work.\nTheir leases stay valid; to revoke them: holdfast lease revoke --prefix PREFIX",
                ),
            };
            session.call(Request::delete(path)).await?;
            return session.out.done(done);
        }
        if self.audit_key {
            let answer =
                data_of(&session.call(Request::post("sys/rotate/audit-key", json!({}))).await?);
            if session.out.is_json() {
                return session.out.json(&answer);
            }
            return session.out.done(&format!("Rotated the audit key to version {}. The hashes in new audit records differ; `audit search` and `incident report` find both.\nRestoring an older snapshot now needs --force.\nNext: give the output of `holdfast incident key` to everybody who verifies transcripts or reports.", answer["version"]));
        }
        if self.root_key {
            let request = Request::post("sys/rotate/root", json!({}));
            session.call(request).await?;
            return session.out.done(
                "Rotated the root key. Key shares stay valid. Nodes that are offline for more than an hour must be unsealed with shares.\nThe previous root key is kept for partial restore. To erase it: holdfast operator rotate --erase-retired root-keys",
            );
        }
        if session.is_vault() {
            session.call(Request::post("sys/rotate", json!({}))).await?;
            session.out.done("Success! Rotated key\n")?;
            return show_key(session).await;
        }
        let request = Request::post("sys/rotate/keyring", json!({}));
        session.call(request).await?;
        session.out.done(
            "Rotated the encryption key. Existing records are re-encrypted in the background.\nNext: holdfast operator rotate --status",
        )
    }
}

pub(super) async fn show_key(session: &Session) -> Result<(), Failure> {
    let response = session.call(Request::get("sys/key-status")).await?;
    if session.is_vault() {
        return vault::seal::key_status(session.out, &data_of(&response));
    }
    print_response(session, &response, None)
}

async fn show_status(session: &Session) -> Result<(), Failure> {
    let response = session.call(Request::get("sys/rotate/keyring/status")).await?;
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    let body = response.body.unwrap_or_default();
    let data = body.get("data").unwrap_or(&Json::Null);
    let terms = data.get("terms_in_use").and_then(Json::as_array);
    let text = |value: &Json, name: &str| value.get(name).map(plain_text).unwrap_or_default();
    let rows: Vec<Vec<String>> = terms
        .into_iter()
        .flatten()
        .map(|term| {
            let number = text(term, "term");
            let usage = if number == text(data, "term") { "new records" } else { "older records" };
            vec![number, text(term, "install_time"), usage.to_owned()]
        })
        .collect();
    session.out.table(&["Key", "Created", "Used for"], &rows)?;
    let count = |name: &str| data.get(name).and_then(Json::as_u64).unwrap_or(0);
    if let version @ 2.. = count("audit_key_version") {
        session.out.line(&format!("\nVersion of the audit key: {version}"))?;
    }
    if let kept @ 1.. = count("retired_root_keys") {
        session.out.line(&format!("\nRetired root keys, kept for partial restore: {kept}"))?;
    }
    if data["retired_batch_keys_until"].is_string() {
        let until = text(data, "retired_batch_keys_until");
        session.out.line(&format!(
            "\nBatch tokens from before the last rekey work until {until} at the latest."
        ))?;
    }
    let (checked, total) = (count("records_checked"), count("records_total"));
    let changed = count("records_reencrypted");
    session.out.line(&if text(data, "state") == "complete" {
        "\nAll records use the newest key.".to_owned()
    } else {
        let percent = checked.min(total) * 100 / total.max(1);
        format!("\nRe-encryption: {percent} % ({checked} of {total} records checked, {changed} re-encrypted)")
    })
}
