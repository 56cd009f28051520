//! Reads the page with which a web server answers an ACME challenge (RFC 8555, section 8.3), or its
//! certificate for `tls-alpn-01` (RFC 8737).
//!
//! The client chooses the server, so the request is guarded against SSRF. Redirects are followed
//! only to the same host, at the addresses that were resolved first, and to ports 80 and 443 (from
//! HTTP to HTTPS, for example). Link-local addresses are refused, because cloud metadata services
//! hand out credentials there.
//!
//! Certificates are not verified, because the server may not have a valid one yet.

use crate::outbound::Filter;
use crate::{dns, tls};
use reqwest::redirect::{Attempt, Policy};
use reqwest::{Client, Response, Url};
use rustls::pki_types::ServerName;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use url::Host;
use x509_parser::extensions::GeneralName;

const ALPN_PROTOCOL: &[u8] = b"acme-tls/1";
const ACME_IDENTIFIER: &str = "1.3.6.1.5.5.7.1.31";
const PORTS: [u16; 2] = [80, 443];
/// Maximum number of redirects per ACME `http-01` validation.
const REDIRECTS_MAX: usize = 10;
/// Maximum size of the response to an ACME `http-01` validation in bytes.
const PAGE_BYTES_MAX: usize = 4096;

/// The page at a URL; `None` if there is none within the time. Finds hosts with the DNS server `resolver`, or as the
/// operating system does. Connects only to addresses that `is_allowed` accepts.
pub async fn page(
    url: &str,
    resolver: Option<SocketAddr>,
    is_allowed: impl Fn(IpAddr) -> bool,
    time: Duration,
) -> Option<Vec<u8>> {
    let url = Url::parse(url).ok()?;
    timeout(time, read(url, &PORTS, resolver, is_allowed, time)).await.ok().flatten()
}

async fn read(
    url: Url,
    ports: &'static [u16],
    resolver: Option<SocketAddr>,
    is_allowed: impl Fn(IpAddr) -> bool,
    time: Duration,
) -> Option<Vec<u8>> {
    let addresses = match url.host()? {
        Host::Domain(name) => dns::addresses(name, resolver, time).await,
        Host::Ipv4(ip) => vec![ip.into()],
        Host::Ipv6(ip) => vec![ip.into()],
    };
    let host = url.host_str()?.to_owned();
    let addresses = permitted(&host, addresses, is_allowed)?;
    let client = client(host, ports, &addresses, time)?;
    body(client.get(url).send().await.ok()?).await
}

/// The digest in the certificate with which a host answers `tls-alpn-01`. The other arguments are those of [`page`].
pub async fn alpn_digest(
    (host, port): (&str, u16),
    resolver: Option<SocketAddr>,
    is_allowed: impl Fn(IpAddr) -> bool,
    time: Duration,
) -> Option<Vec<u8>> {
    let handshake = async move {
        let found = permitted(host, dns::addresses(host, resolver, time).await, is_allowed)?;
        let sockets: Vec<_> = found.iter().map(|ip| SocketAddr::new(*ip, port)).collect();
        let mut config = tls::client("", "", rustls::ALL_VERSIONS, tls::Verify::Nothing)?;
        config.alpn_protocols = vec![ALPN_PROTOCOL.to_vec()];
        let name = ServerName::try_from(host.to_owned()).ok()?;
        let stream = TcpStream::connect(&sockets[..]).await.ok()?;
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.ok()
    };
    let (_, session) = timeout(time, handshake).await.ok()??.into_inner();
    let der = session.peer_certificates()?.first()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let names = certificate.subject_alternative_name().ok()??.value;
    let oid = ACME_IDENTIFIER.parse().ok()?;
    let extension = certificate.get_extension_unique(&oid).ok()??;
    // An OCTET STRING of 32 bytes.
    let digest = extension.value.strip_prefix(&[4, 32])?;
    let is_valid = session.alpn_protocol() == Some(ALPN_PROTOCOL)
        && extension.critical
        && matches!(names.general_names[..], [GeneralName::DNSName(name)] if name.eq_ignore_ascii_case(host));
    is_valid.then(|| digest.to_vec())
}

fn permitted(
    host: &str,
    mut found: Vec<IpAddr>,
    is_allowed: impl Fn(IpAddr) -> bool,
) -> Option<Vec<IpAddr>> {
    found.retain(|ip| !is_link_local(*ip) && is_allowed(*ip));
    Filter::current().ok()?.keep(host, found).ok()
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// A client that finds the host at these addresses, and no other host.
fn client(
    host: String,
    ports: &'static [u16],
    addresses: &[IpAddr],
    time: Duration,
) -> Option<Client> {
    tls::install_provider();
    // With port 0, that of the URL is used.
    let addresses: Vec<SocketAddr> = addresses.iter().map(|ip| SocketAddr::new(*ip, 0)).collect();
    let builder = Client::builder()
        .tls_backend_rustls()
        .tls_danger_accept_invalid_certs(true)
        .no_proxy()
        .connect_timeout(time)
        .resolve_to_addrs(&host, &addresses)
        .redirect(Policy::custom(move |redirect: Attempt<'_>| {
            let to = redirect.url();
            let port = to.port_or_known_default();
            if to.host_str() == Some(host.as_str())
                && port.is_some_and(|port| ports.contains(&port))
                && redirect.previous().len() <= REDIRECTS_MAX
            {
                redirect.follow()
            } else {
                redirect.stop()
            }
        }))
        .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")));
    builder.build().ok()
}

async fn body(mut answer: Response) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) = answer.chunk().await.ok()? {
        if body.len() + chunk.len() > PAGE_BYTES_MAX {
            return None;
        }
        body.extend_from_slice(&chunk);
    }
    answer.status().is_success().then_some(body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::Asker;
    use crate::outbound::tests::tenant;
    use rustls::pki_types::PrivateKeyDer;
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls::{ServerConfig, ServerConnection, StreamOwned};
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;

    const SOON: Duration = Duration::from_secs(5);

    /// TLS settings with a certificate for `tls-alpn-01`, which nobody trusts.
    fn untrusted(name: &str, has_alpn: bool) -> Arc<ServerConfig> {
        let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
        params.custom_extensions = vec![rcgen::CustomExtension::new_acme_identifier(&[7; 32])];
        let key = rcgen::KeyPair::generate().unwrap();
        let chain = vec![params.self_signed(&key).unwrap().der().clone()];
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let key = CertifiedKey::new(chain, provider.key_provider.load_private_key(key).unwrap());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        config.alpn_protocols = Vec::from_iter(has_alpn.then(|| ALPN_PROTOCOL.to_vec()));
        Arc::new(config)
    }

    /// Answers all requests with this text. Returns its port.
    fn serve(answer: String, tls: Option<Arc<ServerConfig>>) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let stream = stream.unwrap();
                if let Some(config) = &tls {
                    let connection = ServerConnection::new(Arc::clone(config)).unwrap();
                    exchange(StreamOwned::new(connection, stream), &answer);
                } else {
                    exchange(stream, &answer);
                }
            }
        });
        port
    }

    fn exchange(mut stream: impl Read + Write, answer: &str) {
        if stream.read(&mut [0; 4096]).is_err() {
            return;
        }
        stream.write_all(answer.as_bytes()).unwrap();
        stream.flush().unwrap();
    }

    fn redirect(to: &str) -> String {
        format!("HTTP/1.1 301 x\r\nLocation: {to}\r\nContent-Length: 0\r\n\r\n")
    }

    #[tokio::test]
    async fn redirects_stay_at_their_host_with_any_certificate() {
        let proof = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nproof";
        let secure = serve(proof.to_owned(), Some(untrusted("other.example", false)));
        let resolver = Some(dns::tests::server().await);
        for (host, ports, expected) in [
            ("a.example.com", &[0, secure][..], Some(&b"proof"[..])),
            ("a.example.com", &[0], None),
            ("b.example.com", &[0, secure], None),
            ("127.0.0.1", &[0, secure], None),
        ] {
            let plain = serve(redirect(&format!("https://{host}:{secure}/x")), None);
            let url = Url::parse(&format!("http://a.example.com:{plain}/x")).unwrap();
            let found = read(url, ports.to_vec().leak(), resolver, |_| true, SOON);
            let found = Asker::process().scope(found).await;
            assert_eq!(found.as_deref(), expected, "{host} {ports:?}");
        }
    }

    #[tokio::test]
    async fn endless_redirects_are_given_up() {
        let port = serve(redirect("/"), None);
        let url = Url::parse(&format!("http://127.0.0.1:{port}")).unwrap();
        let found = read(url, vec![port].leak(), None, |_| true, SOON);
        assert_eq!(Asker::process().scope(found).await, None);
    }

    #[tokio::test]
    async fn tenant_reads_no_page_on_loopback() {
        let port = serve("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n".to_owned(), None);
        let url = format!("http://127.0.0.1:{port}");
        assert!(Asker::process().scope(page(&url, None, |_| true, SOON)).await.is_some());
        let asker = tenant(serde_json::json!({}));
        assert_eq!(asker.scope(page(&url, None, |_| true, SOON)).await, None);
    }

    #[tokio::test]
    async fn alpn_challenge_needs_the_name_the_protocol_and_an_allowed_address() {
        let (host, resolver) = ("a.example.com", Some(dns::tests::server().await));
        for (name, has_alpn, is_allowed, expected) in [
            (host, true, true, Some(vec![7; 32])),
            ("b.example.com", true, true, None),
            (host, false, true, None),
            (host, true, false, None),
        ] {
            let port = serve(String::new(), Some(untrusted(name, has_alpn)));
            let found = alpn_digest((host, port), resolver, |_| is_allowed, SOON);
            assert_eq!(Asker::process().scope(found).await, expected);
        }
    }
}
