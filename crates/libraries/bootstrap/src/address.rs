//! The address of a node: a host and the port of its API. The port for other nodes is the next one.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::str::FromStr;

/// Default port of the API.
const PORT: u16 = 8200;

/// The address of a node.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct NodeAddress {
    /// A host name or an IP address, without brackets.
    host: String,
    port: u16,
}

/// The text is not the address of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be HOST or HOST:PORT, such as 10.0.0.1, [fd00::1]:8200 or node1.example.com:8200")]
pub struct InvalidAddress;

impl FromStr for NodeAddress {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let text = text.trim().trim_end_matches('/');
        let text = text.strip_prefix("https://").unwrap_or(text);
        if let Ok(ip) = text.parse::<IpAddr>() {
            return Ok(Self::new(ip.to_string(), PORT));
        }
        let in_brackets = text.strip_prefix('[').and_then(|ip| ip.strip_suffix(']'));
        if let Some(Ok(ip)) = in_brackets.map(str::parse::<Ipv6Addr>) {
            return Ok(Self::new(ip.to_string(), PORT));
        }
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Self::new(address.ip().to_string(), address.port()).checked();
        }
        let (host, port) = match text.rsplit_once(':') {
            None => (text, PORT),
            Some((host, port)) => (host, port.parse().map_err(|_| InvalidAddress)?),
        };
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
        if host.is_empty() || host.len() > 253 || !host.chars().all(is_name) {
            return Err(InvalidAddress);
        }
        Self::new(host.to_owned(), port).checked()
    }
}

impl TryFrom<String> for NodeAddress {
    type Error = InvalidAddress;

    fn try_from(text: String) -> Result<Self, InvalidAddress> {
        text.parse()
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.with_port(self.port))
    }
}

impl NodeAddress {
    const fn new(host: String, port: u16) -> Self {
        Self { host, port }
    }

    /// The address of an IP address with the default port.
    #[must_use]
    pub fn of(ip: IpAddr) -> Self {
        Self::new(ip.to_canonical().to_string(), PORT)
    }

    fn checked(self) -> Result<Self, InvalidAddress> {
        if self.port == 0 || self.port == u16::MAX {
            return Err(InvalidAddress);
        }
        Ok(self)
    }

    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    #[must_use]
    pub const fn peer_port(&self) -> u16 {
        self.port + 1
    }

    fn with_port(&self, port: u16) -> String {
        if self.host.contains(':') {
            format!("[{}]:{port}", self.host)
        } else {
            format!("{}:{port}", self.host)
        }
    }

    /// `HOST:PORT` for other nodes.
    #[must_use]
    pub fn peer(&self) -> String {
        self.with_port(self.peer_port())
    }

    /// URL of the API.
    #[must_use]
    pub fn url(&self) -> String {
        format!("https://{self}")
    }

    pub(crate) fn is_unspecified(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }

    /// Whether the host resolves to an address of this machine.
    #[must_use]
    pub fn is_local(&self) -> bool {
        let found = (self.host(), 0).to_socket_addrs();
        found.is_ok_and(|mut all| all.any(|address| UdpSocket::bind(address).is_ok()))
    }

    /// Where to listen: on the address itself if this machine has it, and otherwise, for a name or behind a NAT, on all.
    #[must_use]
    pub fn listen_ip(&self) -> IpAddr {
        match self.host.parse::<IpAddr>() {
            Ok(ip) if UdpSocket::bind((ip, 0)).is_ok() => ip,
            Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            Err(_) if is_dual_stack() || self.has_only_ipv6() => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        }
    }

    fn has_only_ipv6(&self) -> bool {
        let found = (self.host(), self.port).to_socket_addrs();
        found.is_ok_and(|mut all| all.all(|address| address.is_ipv6()))
    }
}

/// Whether a socket on `[::]` also serves IPv4. It does not without IPv6, or with the sysctl `net.ipv6.bindv6only`.
fn is_dual_stack() -> bool {
    let Ok(socket) = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)) else {
        return false;
    };
    // Sends nothing.
    let ipv4 = Ipv4Addr::LOCALHOST.to_ipv6_mapped();
    socket.connect((ipv4, PORT)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_default_ports() {
        for (text, api, peer) in [
            ("10.0.0.1", "https://10.0.0.1:8200", "10.0.0.1:8201"),
            ("https://n1.example:443/", "https://n1.example:443", "n1.example:444"),
            ("::1", "https://[::1]:8200", "[::1]:8201"),
            ("[fd00::5]", "https://[fd00::5]:8200", "[fd00::5]:8201"),
            ("[::1]:9000", "https://[::1]:9000", "[::1]:9001"),
        ] {
            let address: NodeAddress = text.parse().unwrap();
            assert_eq!((address.url().as_str(), address.peer().as_str()), (api, peer));
        }
        for bad in ["", ":8200", "a b", "a:x", "a:0", "a:65535", "http://a", "a/b", "[a]", "[::1"] {
            assert_eq!(bad.parse::<NodeAddress>(), Err(InvalidAddress), "{bad}");
        }
        let foreign: NodeAddress = "192.0.2.1".parse().unwrap();
        assert!(foreign.listen_ip().is_unspecified());
    }
}
