//! `holdfast watch`: changes of secrets as they happen.

use crate::failure::Failure;
use crate::output::{one_line, print_stderr};
use crate::session::Session;
use clap::Args;
use holdfast_client::{Change, Event};
use serde_json::json;

/// Stream change events for secrets, without their values.
///
/// Requires `read` on sys/events/subscribe/kv* and `subscribe` on the secrets, such as
/// secret/data/app/*.
#[derive(Args)]
pub(crate) struct Watch {
    /// Secret or folder, such as secret/app/. Defaults to all secrets.
    #[arg(default_value = "", hide_default_value = true)]
    path: String,
    /// Resume after this index, which --json prints with each event.
    #[arg(long, value_name = "INDEX")]
    after: Option<String>,
}

impl Watch {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut watch = session.client.watch(&self.path).without_polling();
        if let Some(index) = self.after {
            watch = watch.after(index);
        }
        watch.connect().await?;
        if !session.out.is_json() {
            print_stderr("Waiting for changes. Press Ctrl-C to stop.");
        }
        let out = session.out;
        loop {
            match watch.next().await? {
                Event::Changed(change) if out.is_json() => {
                    let Change { path, operation, version, index } = change;
                    out.json_line(&json!({ "path": path, "operation": operation, "version": version, "index": index }))
                }
                Event::Missed if out.is_json() => out.json_line(&json!({ "missed": true })),
                Event::Changed(change) => {
                    let version = change.version.map(|version| format!("  version {version}"));
                    out.line(&one_line(&format!(
                        "{:<16}{}{}",
                        change.operation,
                        change.path,
                        version.unwrap_or_default()
                    )))
                }
                Event::Missed => out.line("Some changes may be missing."),
            }?;
        }
    }
}
