//! Reserves loopback ports for the servers that tests start.
//!
//! A port from `bind(0)` is not enough: until the server binds it, and whenever the server restarts, the kernel can give
//! it to any other socket.
//!
//! Invariant: a reserved port is outside the kernel's ephemeral range, and no other process can reserve it.

mod pool;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{LazyLock, Mutex, PoisonError};

use pool::PortPool;

static POOL: LazyLock<Mutex<PortPool>> = LazyLock::new(Mutex::default);

/// Reserves a port and the one after it, for TCP and UDP. A process keeps about 2,000 reservations, the newest, until it exits.
///
/// # Panics
/// If no port is free.
#[must_use]
pub fn free_port() -> u16 {
    let mut pool = POOL.lock().unwrap_or_else(PoisonError::into_inner);
    pool.reserve()
        .expect("tests need free ports above 11,000 and outside net.ipv4.ip_local_port_range")
}

/// [`free_port`] on 127.0.0.1.
#[must_use]
pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}
