//! Divides the ports between processes, in blocks.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::{fs, process};

/// Most services have their default port below this one.
/// Browsers refuse port 10080.
const FIRST_PORT: u16 = 11_000;
const BLOCK_PORTS: u16 = 64;
/// A process that runs for hours gives its oldest blocks back.
const CLAIMS_MAX: usize = 65;

/// The ports of one process.
pub(crate) struct PortPool {
    /// The first port of each block, in the order in which this process tries them.
    blocks: VecDeque<u16>,
    /// An abstract Unix socket for each claimed block. Like a port, it belongs to a network namespace and to no user.
    claims: VecDeque<UnixDatagram>,
    /// The pairs of ports that are left in the newest block.
    unused: Vec<u16>,
}

impl Default for PortPool {
    fn default() -> Self {
        Self::outside(&ephemeral_ports().unwrap_or(32_768..=60_999))
    }
}

impl PortPool {
    fn outside(ephemeral: &RangeInclusive<u16>) -> Self {
        let mut blocks: VecDeque<u16> =
            (FIRST_PORT..u16::MAX - BLOCK_PORTS).step_by(BLOCK_PORTS.into()).collect();
        let is_outside =
            |first: &u16| first + BLOCK_PORTS <= *ephemeral.start() || first > ephemeral.end();
        // Some machines make every port ephemeral. Reservations then keep only the tests apart.
        if blocks.iter().filter(|first| is_outside(first)).count() > CLAIMS_MAX {
            blocks.retain(is_outside);
        }
        // The ports of the previous test can still be in TIME_WAIT.
        blocks.rotate_left(process::id() as usize % blocks.len());
        Self { blocks, claims: VecDeque::new(), unused: Vec::new() }
    }

    /// The first of two adjacent ports that nothing has bound.
    pub(crate) fn reserve(&mut self) -> Option<u16> {
        for _ in 0..=self.blocks.len() {
            while let Some(port) = self.unused.pop() {
                if is_unbound(port) && is_unbound(port + 1) {
                    return Some(port);
                }
            }
            self.try_next_block();
        }
        None
    }

    fn try_next_block(&mut self) {
        self.blocks.rotate_left(1);
        let first = self.blocks[0];
        let name = SocketAddr::from_abstract_name(format!("holdfast-ports-{first}"));
        if let Ok(claim) = name.and_then(|name| UnixDatagram::bind_addr(&name)) {
            self.claims.push_front(claim);
            self.claims.truncate(CLAIMS_MAX);
            self.unused = (first..first + BLOCK_PORTS).step_by(2).collect();
        }
    }
}

fn ephemeral_ports() -> Option<RangeInclusive<u16>> {
    let text = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let (first, last) = text.trim().split_once(char::is_whitespace)?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

fn is_unbound(port: u16) -> bool {
    let address = (Ipv4Addr::LOCALHOST, port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn pools_share_no_port_with_each_other_or_the_kernel() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let chosen = socket.local_addr().unwrap().port();
        assert!(ephemeral_ports().unwrap().contains(&chosen));

        let ephemeral = 20_001..=60_999;
        let mut pools = [(); 2].map(|()| PortPool::outside(&ephemeral));
        let mut seen = BTreeSet::new();
        for turn in 0..1000 {
            let first = pools[turn % 2].reserve().unwrap();
            for port in [first, first + 1] {
                assert!(seen.insert(port) && !ephemeral.contains(&port), "{port}");
            }
        }
    }

    #[test]
    fn bound_ports_are_passed_over() {
        let mut pool = PortPool::default();
        let [free, tcp, udp] = [(); 3].map(|()| pool.reserve().unwrap());
        let _tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, tcp)).unwrap();
        let _udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, udp + 1)).unwrap();
        pool.unused = vec![free, tcp, udp];
        assert_eq!(pool.reserve(), Some(free));
    }

    #[test]
    fn long_run_does_not_exhaust_the_ports() {
        let mut pool = PortPool::default();
        assert!((0..30_000).all(|_| pool.reserve().is_some()));
        assert!(PortPool::outside(&(1024..=u16::MAX)).reserve().is_some());
    }
}
