//! Sends requests to real processes over HTTP.
//!
//! This uses reqwest and not the SDK, which retries, follows redirects, and hides `Retry-After` and
//! `X-Holdfast-Age-Ms`, which are needed to determine the outcome. Redirects, proxies and retries are disabled. With
//! HTTP/1.1 a connection carries one request at a time, so a broken connection affects only one operation.

use crate::exchange::{Exchange, Nodes, Request, Response, Secret, Verb, encode_index};
use futures::future::BoxFuture;
use holdfast_check::Consistency;
use reqwest::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use reqwest::{Client, Method};
use serde_json::Value as Json;
use std::time::Duration;

/// Connection timeout.
const CONNECT: Duration = Duration::from_secs(1);
/// Maximum size of a response. Larger ones count as no response.
const RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetNode {
    /// Node id.
    pub id: u64,
    /// Base URL, for example `http://127.0.0.1:8200`.
    pub url: String,
}

/// An initialised and unsealed cluster.
#[derive(Clone)]
pub struct Target {
    /// The nodes.
    pub nodes: Vec<TargetNode>,
    /// CA certificate (PEM); `None` for plain HTTP.
    pub ca_pem: Option<Vec<u8>>,
    /// Creates mount and policies and writes secrets.
    pub root_token: Secret,
    /// Unseal shares, hexadecimal or base64. May be empty if no node is ever sealed or restarted.
    pub shares: Vec<Secret>,
    /// Number of shares that unseal a node.
    pub threshold: usize,
}

/// The nodes of a target.
pub(crate) struct HttpNodes {
    client: Client,
    nodes: Vec<TargetNode>,
    root_token: Secret,
}

impl HttpNodes {
    pub(crate) fn new(target: &Target, timeout: Duration) -> Result<Self, reqwest::Error> {
        // Fails only if a provider is installed already, which is then used.
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let mut builder = Client::builder()
            .http1_only()
            .redirect(reqwest::redirect::Policy::none())
            .retry(reqwest::retry::never())
            .no_proxy()
            .tcp_nodelay(true)
            .connect_timeout(CONNECT.min(timeout))
            .timeout(timeout);
        if let Some(pem) = &target.ca_pem {
            builder = builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(pem)?);
        }
        Ok(Self {
            client: builder.build()?,
            nodes: target.nodes.clone(),
            root_token: target.root_token.clone(),
        })
    }
}

impl Request {
    /// The request for the server at this URL.
    pub fn to_http(&self, base_url: &str) -> Result<http::Request<String>, http::Error> {
        let mut url = format!("{}/v1/{}", base_url.trim_end_matches('/'), self.path);
        if let Some(version) = self.version {
            url += &format!("?version={version}");
        }
        let method = match self.verb {
            Verb::Read => Method::GET,
            Verb::List => Method::from_bytes(b"LIST").unwrap_or(Method::GET),
            Verb::Write => Method::POST,
            Verb::Delete => Method::DELETE,
        };
        let mut builder = http::Request::builder().method(method).uri(url);
        if let Some(token) = &self.token {
            let mut value = HeaderValue::from_bytes(token.expose().as_bytes())
                .unwrap_or(HeaderValue::from_static(""));
            value.set_sensitive(true);
            builder = builder.header("x-vault-token", value);
        }
        builder = match self.consistency {
            Consistency::Linearizable => builder,
            Consistency::AtLeast { index } => builder.header("x-vault-index", encode_index(index)),
            Consistency::Bounded { millis } => {
                builder.header("x-holdfast-consistency", format!("bounded={millis}ms"))
            }
            Consistency::Stale => builder.header("x-holdfast-consistency", "stale"),
        };
        if let Some(ttl) = self.wrap_ttl {
            builder = builder.header("x-vault-wrap-ttl", ttl.as_secs());
        }
        if self.path == "sys/unseal" {
            // Each key holder has a connection of their own.
            builder = builder.header(CONNECTION, "close");
        }
        match &self.body {
            Json::Null => builder.body(String::new()),
            body => builder.header(CONTENT_TYPE, "application/json").body(body.to_string()),
        }
    }
}

impl Response {
    /// Reads a response to its end.
    pub async fn receive(mut response: reqwest::Response) -> Exchange {
        let mut bytes = Vec::new();
        while bytes.len() <= RESPONSE_BYTES_MAX
            && let Ok(chunk) = response.chunk().await
        {
            let Some(chunk) = chunk else {
                return Exchange::Answered(Self::new(
                    response.status().as_u16(),
                    response.headers(),
                    &bytes,
                ));
            };
            bytes.extend_from_slice(&chunk);
        }
        Exchange::Lost
    }
}

impl Nodes for HttpNodes {
    fn ids(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    fn root_token(&self) -> Secret {
        self.root_token.clone()
    }

    fn exchange(&self, node: u64, request: Request) -> BoxFuture<'_, Exchange> {
        Box::pin(async move {
            let node = self.nodes.iter().find(|one| one.id == node);
            let Some(request) =
                node.and_then(|node| request.to_http(&node.url).ok()?.try_into().ok())
            else {
                return Exchange::NotSent;
            };
            match self.client.execute(request).await {
                Ok(response) => Response::receive(response).await,
                Err(why) if why.is_connect() || why.is_builder() => Exchange::NotSent,
                Err(_) => Exchange::Lost,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    const SHORT: Duration = Duration::from_millis(150);

    async fn request(url: &str) -> Exchange {
        let url = url.to_owned();
        let target = Target {
            nodes: vec![TargetNode { id: 1, url }],
            ca_pem: None,
            root_token: Secret::new("hvs.root"),
            shares: Vec::new(),
            threshold: 0,
        };
        let nodes = HttpNodes::new(&target, SHORT).unwrap();
        nodes.exchange(1, Request::new(Verb::Read, "x", None)).await
    }

    /// A server that reads a request, sends `reply` if there is one, and closes the connection, after a while if
    /// `hold`.
    async fn server(
        reply: Option<&'static str>,
        hold: bool,
    ) -> (String, tokio::task::JoinHandle<usize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base_url = format!("http://{}", listener.local_addr().unwrap());
        let served = tokio::spawn(async move {
            let mut connections = 0;
            while let Ok(Ok((mut socket, _))) =
                tokio::time::timeout(SHORT * 3, listener.accept()).await
            {
                connections += 1;
                let mut buffer = [0; 4096];
                let _read = socket.read(&mut buffer).await;
                if let Some(reply) = reply {
                    socket.write_all(reply.as_bytes()).await.unwrap();
                }
                if hold {
                    tokio::time::sleep(SHORT * 2).await;
                }
            }
            connections
        });
        (base_url, served)
    }

    #[tokio::test]
    async fn closed_port_means_not_sent() {
        let port = holdfast_tests::free_port();
        assert!(matches!(request(&format!("http://127.0.0.1:{port}")).await, Exchange::NotSent));
    }

    #[tokio::test]
    async fn incomplete_response_is_lost_without_retry() {
        for (reply, hold) in [
            (None, false),
            (None, true),
            (Some("HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nhalf"), false),
        ] {
            let (base_url, served) = server(reply, hold).await;
            assert!(matches!(request(&base_url).await, Exchange::Lost), "{reply:?} {hold}");
            assert_eq!(served.await.unwrap(), 1, "there is no retry");
        }
    }

    #[tokio::test]
    async fn redirects_are_returned_with_their_headers() {
        let (base_url, _served) = server(
            Some("HTTP/1.1 307 T\r\nlocation: /v1/y\r\nx-holdfast-age-ms: 7\r\ncontent-length: 0\r\n\r\n"),
            false,
        )
        .await;
        let Exchange::Answered(response) = request(&base_url).await else {
            panic!("it was answered");
        };
        assert_eq!((response.status, response.seen().age_ms), (307, Some(7)));
    }
}
