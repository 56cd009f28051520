//! The signals of a service. Only SIGTERM and SIGINT end it: logrotate and certificate hooks send SIGHUP,
//! and operators of Vault send SIGUSR1 and SIGUSR2. SIGPIPE needs nothing: Rust ignores it.

use holdfast_os::{Signal, listen};

const SURVIVED: [(Signal, &str); 4] = [
    (Signal::HUP, "SIGHUP"),
    (Signal::USR1, "SIGUSR1"),
    (Signal::USR2, "SIGUSR2"),
    (Signal::ALARM, "SIGALRM"),
];

/// From now on, these signals do not end the process. Needs no runtime. It installs handlers,
/// because child processes would inherit that a signal is ignored.
pub(crate) fn survive() {
    for (number, _) in SURVIVED {
        holdfast_os::survive(number);
    }
}

/// Logs these signals as ignored, except for `handled`. Must be called on a runtime.
pub fn log_ignored(handled: Option<Signal>) -> std::io::Result<()> {
    for (number, name) in SURVIVED {
        if Some(number) != handled {
            let mut received = listen(number)?;
            tokio::spawn(async move {
                while received.recv().await.is_some() {
                    tracing::info!(signal = name, "signal ignored");
                }
            });
        }
    }
    Ok(())
}

/// Resolves at the first SIGTERM or SIGINT.
pub fn shutdown() -> anyhow::Result<impl Future<Output = ()> + Send> {
    let mut terminate = listen(Signal::TERM)?;
    let mut interrupt = listen(Signal::INT)?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}
