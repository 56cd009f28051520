//! The `X-Forwarded-For` header: a list to which each proxy appends the address that connected to it.

use http::HeaderMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

pub(super) const HEADER: &str = "x-forwarded-for";

/// The entry before the last `hop_skips` ones, with `port` unless it has its own. The client wrote all earlier entries, so
/// they are not even parsed.
pub(super) fn client(
    headers: &HeaderMap,
    hop_skips: usize,
    port: u16,
) -> Result<SocketAddr, &'static str> {
    let lines = headers.get_all(HEADER).iter().rev();
    let entry = lines
        .flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','))
        .nth(hop_skips)
        .ok_or("malformed x-forwarded-for configuration or request, hops to skip would skip before earliest chain link")?;
    parse(entry, port).ok_or("malformed x-forwarded-for IP address")
}

fn parse(entry: &[u8], port: u16) -> Option<SocketAddr> {
    let text = str::from_utf8(entry.trim_ascii()).ok()?;
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Some(address);
    }
    let address: IpAddr = match text.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?.into(),
        None => text.parse().ok()?,
    };
    Some(SocketAddr::new(address, port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn found(lines: &[&str], hop_skips: usize) -> Option<String> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(HEADER, HeaderValue::from_bytes(line.as_bytes()).unwrap());
        }
        Some(client(&headers, hop_skips, 9).ok()?.to_string())
    }

    #[test]
    fn entries_are_counted_from_the_end_of_all_lines() {
        let lines = ["é, 10.0.0.1", "10.0.0.2,\t10.0.0.3", "10.0.0.4"];
        for skips in 0..4 {
            let expected = format!("10.0.0.{}:9", 4 - skips);
            assert_eq!(found(&lines, skips), Some(expected));
        }
        assert_eq!(found(&lines, 4), None);
        assert_eq!(found(&lines, 5), None);
    }

    #[test]
    fn entry_is_an_address_with_or_without_a_port() {
        for (entry, expected) in [
            ("10.0.0.1:443", "10.0.0.1:443"),
            ("2001:db8::1", "[2001:db8::1]:9"),
            ("[2001:db8::1]", "[2001:db8::1]:9"),
            ("[2001:db8::1]:443", "[2001:db8::1]:443"),
        ] {
            assert_eq!(found(&[entry], 0).as_deref(), Some(expected));
        }
    }

    #[test]
    fn malformed_entry_is_not_replaced_by_an_earlier_one() {
        for entry in [
            "",
            "unknown",
            "example.com",
            "10.0.0.2,",
            "10.0.0.2 10.0.0.3",
            "010.0.0.2",
            "10.0.0.2/8",
            "10.0.0.2:65536",
            "[10.0.0.2]",
            "[::1",
        ] {
            assert_eq!(found(&["10.0.0.1", entry], 0), None, "{entry}");
        }
    }
}
