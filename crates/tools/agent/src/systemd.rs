//! Reports a service's state to systemd, as `sd_notify(3)` does.

/// The variable that names systemd's socket. A daemon removes it for children that might report too.
pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// Sends `READY=1` when it is first polled, and `STOPPING=1` when `stop` has resolved.
pub async fn ready_until<T>(stop: impl Future<Output = T>) -> T {
    notify("READY=1");
    let output = stop.await;
    notify("STOPPING=1");
    output
}

/// Sends a state such as `READY=1`. Does nothing without systemd, and only logs a failure.
pub fn notify(state: &str) {
    if let Some(name) = std::env::var_os(NOTIFY_SOCKET).filter(|name| !name.is_empty()) {
        tracing::debug!(state, socket = %name.display(), "notifying systemd");
        #[cfg(target_os = "linux")]
        if let Err(error) = send(&name, state) {
            tracing::warn!(%error, state, "cannot notify systemd");
        }
    }
}

#[cfg(target_os = "linux")]
fn send(name: &std::ffi::OsStr, state: &str) -> std::io::Result<usize> {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let address = match name.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(std::time::Duration::from_secs(5)))?;
    socket.send_to_addr(state.as_bytes(), &address)
}
