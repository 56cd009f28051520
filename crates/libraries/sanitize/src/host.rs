//! The `Host` header (RFC 9112, section 3.2). A proxy in front could otherwise take a request for
//! another one than the server does.

use http::header::HOST;
use http::{Request, Version};
use std::net::Ipv6Addr;

/// Checks that a request has at most one `Host` header, that it is valid, and that an HTTP/1.1
/// request has one. Health checks with HTTP/1.0 and requests with HTTP/2 need none.
///
/// # Errors
/// The text for a response with status 400.
pub fn check_host<B>(request: &Request<B>) -> Result<(), &'static str> {
    let mut hosts = request.headers().get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (None, _) if request.version() == Version::HTTP_11 => {
            Err("an HTTP/1.1 request needs a Host header")
        }
        (Some(_), Some(_)) => Err("the request has more than one Host header"),
        (Some(host), None) if !host.to_str().is_ok_and(is_valid) => {
            Err("the Host header must be HOST or HOST:PORT")
        }
        _ => Ok(()),
    }
}

/// `uri-host [ ":" port ]` of RFC 3986.
fn is_valid(value: &str) -> bool {
    let is_name = |name: &str| {
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=".contains(&byte))
    };
    let (host, port) = match value.rsplit_once(':') {
        Some(parts) if !value.ends_with(']') => parts,
        _ => (value, ""),
    };
    let literal = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let is_host = match literal {
        Some(literal) => {
            let (address, zone) = literal.split_once('%').unwrap_or((literal, ""));
            address.parse::<Ipv6Addr>().is_ok() && is_name(zone)
        }
        None => is_name(host),
    };
    is_host && port.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(version: Version, hosts: &[&str]) -> bool {
        let mut request = Request::builder().version(version);
        for host in hosts {
            request = request.header(HOST, host.as_bytes());
        }
        check_host(&request.body(()).unwrap()).is_ok()
    }

    #[test]
    fn only_http_1_1_needs_a_host() {
        assert!(!is_accepted(Version::HTTP_11, &[]));
        for version in [Version::HTTP_10, Version::HTTP_2] {
            assert!(is_accepted(version, &[]));
            assert!(!is_accepted(version, &["a", "a"]));
        }
    }

    #[test]
    fn host_is_a_name_or_an_address_with_an_optional_port() {
        for host in [
            "",
            "vault_1.example.",
            "10.0.0.1:8200",
            "[::1]",
            "[fe80::1%25eth0]:8200",
            "%2Frun%2Fagent.sock",
        ] {
            assert!(is_accepted(Version::HTTP_11, &[host]), "{host}");
        }
        for host in ["a b", "a, b", "a/b", "u@a", "a:b", "a:1:2", "::1", "[::1", "[a]", "a#b", "ä"]
        {
            assert!(!is_accepted(Version::HTTP_11, &[host]), "{host}");
        }
    }
}
