//! A process that runs operations with a third-party client.
//!
//! It reads a line of JSON with `operation`, `name` and `text`, makes one call, and prints a [`Reply`] as a line of JSON.

use anyhow::{Context, bail};
use holdfast_check::{Action, Operation, Outcome, Seen};
use holdfast_workload::Recorder;
use serde::Deserialize;
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

/// Longer than the default timeouts of both clients.
const REPLY_MAX: Duration = Duration::from_secs(90);

#[derive(Deserialize)]
struct Reply {
    text: Option<String>,
    version: Option<u64>,
    error: Option<String>,
}

/// One call of a client library, including its retries.
pub(crate) struct Call {
    pub(super) library: &'static str,
    /// The operation's name in the protocol.
    pub(super) kind: String,
    pub(super) key: u64,
    pub(super) operation: Operation,
    pub(super) error: Option<String>,
}

/// Odd keys are ACL policies, and even keys are KV secrets.
pub(super) const fn is_policy(key: u64) -> bool {
    key % 2 == 1
}

pub(super) struct Driver {
    library: &'static str,
    process: Child,
    replies: Lines<BufReader<ChildStdout>>,
    clock: Recorder,
}

impl Driver {
    pub(super) fn start(
        library: &'static str,
        command: &mut Command,
        clock: Recorder,
    ) -> anyhow::Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.process_group(0).kill_on_drop(true);
        let mut process = command.spawn().with_context(|| format!("starting {library}"))?;
        let replies = BufReader::new(process.stdout.take().context("no pipe")?).lines();
        Ok(Self { library, process, replies, clock })
    }

    /// An error is one of the harness. The client's errors are part of the result.
    pub(super) async fn call(&mut self, id: u64, action: Action) -> anyhow::Result<Call> {
        let (verb, key, value) = match action {
            Action::Put { key, value, .. } => ("put", key, value),
            Action::Get { key, .. } => ("get", key, 0),
            Action::Delete { key } => ("delete", key, 0),
            _ => bail!("drivers do not support {action:?}"),
        };
        let noun = if is_policy(key) { "policy" } else { "secret" };
        let kind = format!("{verb}-{noun}");
        let text = format!(r#"path "{value}" {{ capabilities = ["read"] }}"#);
        let request = json!({ "operation": kind, "name": format!("agent-{key}"), "text": text });
        let (library, invoked_ns) = (self.library, self.clock.now_ns());
        let reply = self.exchange(&request).await.with_context(|| format!("calling {library}"))?;
        // A damaged text becomes a value that nobody wrote, which the checkers report.
        let parse = |text: &str| text.split('"').nth(1)?.parse().ok();
        let outcome = match reply.error {
            Some(_) => Outcome::Unknown,
            None => Outcome::Ok(Seen {
                version: reply.version,
                value: reply.text.map(|text| parse(&text).unwrap_or(u64::MAX)),
                ..Seen::default()
            }),
        };
        let operation = Operation {
            id,
            client: id,
            // Only the agent knows the node.
            node: 0,
            invoked_ns,
            returned_ns: Some(self.clock.now_ns()),
            action,
            outcome,
        };
        Ok(Call { library, kind, key, operation, error: reply.error })
    }

    async fn exchange(&mut self, request: &Value) -> anyhow::Result<Reply> {
        let input = self.process.stdin.as_mut().context("no pipe")?;
        input.write_all(format!("{request}\n").as_bytes()).await?;
        let line = tokio::time::timeout(REPLY_MAX, self.replies.next_line()).await??;
        Ok(serde_json::from_str(&line.context("the driver exited")?)?)
    }
}
