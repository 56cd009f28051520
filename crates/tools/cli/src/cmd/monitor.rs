//! `holdfast monitor`: the log of a node as it is written.

use crate::cli::EXIT_LOCAL;
use crate::failure::Failure;
use crate::output::print_stderr;
use crate::session::Session;
use crate::vault;
use clap::Args;
use holdfast_client::{CallError, Client, Consistency, Download, Request};
use std::time::Duration;

pub(super) const LEVELS: [&str; 5] = ["trace", "debug", "info", "warn", "error"];
pub(super) const FORMATS: [&str; 2] = ["standard", "json"];
/// Pause between the end of a stream and the next request.
pub(super) const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// Maximum length in bytes of a log line that `holdfast monitor` keeps together.
const LINE_BYTES_MAX: usize = 1024 * 1024;

/// Stream the log of a node.
///
/// The level is independent of the one at which the node writes its own log. Requires `read` on
/// sys/monitor in the root namespace. Also works while the cluster has no leader. Reconnects if the
/// connection breaks, and fails if the node then refuses or cannot be reached.
#[derive(Args)]
pub(crate) struct Monitor {
    /// Lowest severity to show.
    #[arg(long, value_name = "LEVEL", default_value = "info", value_parser = LEVELS, ignore_case = true)]
    log_level: String,
    /// Format of the lines. `json` is the same as --json.
    #[arg(long, value_name = "FORMAT", default_value = "standard", value_parser = FORMATS, ignore_case = true)]
    log_format: String,
}

impl Monitor {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        // Vault's CLI ignores VAULT_FORMAT here.
        let is_json = session.out.is_json() && !session.is_vault();
        let format = if is_json { "json" } else { self.log_format.as_str() };
        loop {
            let opened = LogStream::open(&session.client, &self.log_level, format).await;
            let mut stream = opened.map_err(|error| vault::exits_with(EXIT_LOCAL)(error.into()))?;
            while let Some(lines) = stream.next_lines().await {
                session.out.document(lines.trim_end_matches('\n'))?;
            }
            if session.is_vault() {
                return Ok(());
            }
            print_stderr(
                "warning: the stream has ended; messages are missing until it is open again",
            );
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    }
}

/// One response of `sys/monitor`.
pub(super) struct LogStream {
    download: Download,
    /// The beginning of a line.
    pending: Vec<u8>,
}

impl LogStream {
    pub(super) async fn open(
        client: &Client,
        level: &str,
        format: &str,
    ) -> Result<Self, CallError> {
        let request = Request::get("sys/monitor")
            .query("log_level", level.to_ascii_lowercase())
            .query("log_format", format.to_ascii_lowercase())
            // The log is needed most when there is no leader.
            .consistency(Consistency::Stale);
        Ok(Self { download: client.download_with(&request).await?, pending: Vec::new() })
    }

    /// The next complete lines; `None` when the stream has ended or the connection broke.
    pub(super) async fn next_lines(&mut self) -> Option<String> {
        loop {
            let part = self.download.next().await.ok()??;
            self.pending.extend_from_slice(&part);
            let end = match self.pending.iter().rposition(|byte| *byte == b'\n') {
                Some(last) => last + 1,
                None if self.pending.len() > LINE_BYTES_MAX => self.pending.len(),
                None => continue,
            };
            let lines: Vec<u8> = self.pending.drain(..end).collect();
            return Some(String::from_utf8_lossy(&lines).into_owned());
        }
    }
}
