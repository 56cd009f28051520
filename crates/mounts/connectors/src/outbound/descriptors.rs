//! Keeps outgoing connections away from the file descriptors that a node reserves for its files.

use super::Error;
use std::sync::OnceLock;

static CEILING: OnceLock<i32> = OnceLock::new();

/// Refuses outgoing connections while all descriptors below this number are open. Only the first call has an effect.
pub fn set_descriptor_ceiling(ceiling: i32) {
    CEILING.get_or_init(|| ceiling);
}

/// Call it just before a socket is opened. At the ceiling, it closes idle HTTP connections, so that a retry finds room.
pub(crate) fn check_descriptors() -> Result<(), Error> {
    if CEILING.get().is_none_or(|ceiling| is_free_below(*ceiling)) {
        return Ok(());
    }
    crate::http::close_idle_connections();
    Err(Error::Descriptors)
}

/// A duplicate gets the lowest free number.
#[cfg(unix)]
fn is_free_below(ceiling: i32) -> bool {
    use std::os::fd::{AsFd as _, AsRawFd as _};
    let lowest = std::io::stderr().as_fd().try_clone_to_owned();
    lowest.is_ok_and(|lowest| lowest.as_raw_fd() < ceiling)
}

#[cfg(not(unix))]
const fn is_free_below(_: i32) -> bool {
    true
}
