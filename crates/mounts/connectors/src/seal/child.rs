//! Runs another program that handles a key.

use super::Error;
use std::process::Stdio;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use zeroize::Zeroizing;

/// Maximum size in bytes of the output of a program that a TPM seal runs.
const OUTPUT_BYTES_MAX: u64 = 64 * 1024;
/// Maximum length in characters of the error message of a TPM seal's program. Longer ones are
/// truncated.
const REASON_MAX: usize = 200;

/// Passes `input` to a program and returns what it prints. The program is killed if the caller stops waiting. An error
/// contains the first line that the program wrote to standard error.
pub(super) async fn run(mut command: Command, input: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let failed = |why: std::io::Error| Error::Refused(format!("{program}: {why}"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    command.stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().map_err(failed)?;
    let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
    let stderr = child.stderr.take();
    let write = async {
        if let Some(mut stdin) = stdin {
            // It may end without reading, and then its exit code says why.
            drop(stdin.write_all(input).await);
        }
    };
    let mut output = Zeroizing::new(Vec::<u8>::new());
    let mut reason = Vec::new();
    let read = async {
        match stdout {
            Some(stdout) => stdout.take(OUTPUT_BYTES_MAX).read_to_end(&mut output).await,
            None => Ok(0),
        }
    };
    let explain = async {
        match stderr {
            Some(stderr) => stderr.take(OUTPUT_BYTES_MAX).read_to_end(&mut reason).await,
            None => Ok(0),
        }
    };
    let ((), read, explained) = tokio::join!(write, read, explain);
    read.and(explained).map_err(failed)?;
    let status = child.wait().await.map_err(failed)?;
    if status.success() {
        return Ok(output);
    }
    let reason = String::from_utf8_lossy(&reason);
    let line = reason.lines().find(|line| line.starts_with("ERROR: ")).unwrap_or_default();
    let line: String = line.chars().filter(|c| !c.is_control()).take(REASON_MAX).collect();
    Err(Error::Refused(format!("{program} failed ({status}) {line}").trim_end().to_owned()))
}
