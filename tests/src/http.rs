//! A minimal HTTP client for one node. It sends the same requests as any Vault client.

use reqwest::header::{HeaderMap, HeaderName};
use reqwest::{Method, StatusCode};
use serde_json::Value;
use std::time::Duration;

/// A client for one node's API.
#[derive(Clone)]
pub struct Http {
    client: reqwest::Client,
    base_url: String,
    headers: HeaderMap,
}

/// A response.
#[derive(Clone)]
pub struct Response {
    /// The HTTP status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body as text.
    pub text: String,
    /// The body as JSON, or null.
    pub body: Value,
}

impl Http {
    /// Creates a client for a base address such as `http://127.0.0.1:8200`.
    #[must_use]
    pub fn new(base_url: &str) -> Self {
        Self::trusting(base_url, None)
    }

    /// Creates a client that trusts only this CA certificate (PEM).
    ///
    /// # Panics
    /// If the certificate is invalid.
    #[must_use]
    pub fn trusting(base_url: &str, ca: Option<&str>) -> Self {
        Self::with_timeouts(base_url, ca, Duration::from_secs(2), Duration::from_secs(30))
    }

    /// Like [`Http::trusting`], with the timeout of Vault's client, for servers under heavy load.
    #[must_use]
    pub fn patient(base_url: &str, ca: &str) -> Self {
        let time = Duration::from_secs(60);
        Self::with_timeouts(base_url, Some(ca), time, time)
    }

    /// A client that accepts any certificate.
    pub(crate) fn unverified(base_url: &str) -> Self {
        let plain = Self::new(base_url);
        let builder = reqwest::Client::builder().timeout(Duration::from_secs(10)).no_proxy();
        let builder = builder.tls_certs_only([]).tls_danger_accept_invalid_certs(true);
        Self { client: builder.build().expect("an HTTP client"), ..plain }
    }

    /// A client of port 8200 at an address with this name. It opens a connection for each request.
    pub(crate) fn without_pool(name: &str, ip: std::net::IpAddr, ca: &str) -> Self {
        let plain = Self::new(&format!("https://{name}:8200"));
        let ca = reqwest::Certificate::from_pem_bundle(ca.as_bytes()).expect("certificates");
        let builder = reqwest::Client::builder().timeout(Duration::from_secs(30)).no_proxy();
        let builder = builder.tls_certs_only(ca).resolve(name, (ip, 8200).into());
        let client = builder.http1_only().pool_max_idle_per_host(0).build();
        Self { client: client.expect("an HTTP client"), ..plain }
    }

    fn with_timeouts(base_url: &str, ca: Option<&str>, connect: Duration, total: Duration) -> Self {
        let _first_wins = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let ca =
            ca.map(|pem| reqwest::Certificate::from_pem(pem.as_bytes()).expect("a certificate"));
        let builder = reqwest::Client::builder()
            .timeout(total)
            .connect_timeout(connect)
            .http1_only()
            .no_proxy()
            .tls_certs_only(ca);
        Self {
            client: builder.build().expect("an HTTP client"),
            base_url: base_url.to_owned(),
            headers: HeaderMap::new(),
        }
    }

    /// Returns a copy with a token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        self.with_header("X-Vault-Token", token)
    }

    /// Returns a copy that sends a header with every request.
    ///
    /// # Panics
    /// If the name or the value is invalid.
    #[must_use]
    pub fn with_header(&self, name: &str, value: &str) -> Self {
        let mut made = self.clone();
        let name: HeaderName = name.parse().expect("the name of a header");
        let value = value.parse().expect("the value of a header");
        made.headers.insert(name, value);
        made
    }

    /// Sends a request. Any HTTP status is `Ok`.
    pub async fn try_send(
        &self,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> Result<Response, reqwest::Error> {
        let kind =
            if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        let url = format!("{}/v1/{path}", self.base_url);
        let mut request = self.client.request(method, url);
        request = request.headers(self.headers.clone());
        if let Some(body) = body {
            request = request.header("content-type", kind).body(body.to_string());
        }
        let answer = request.send().await?;
        let (status, headers) = (answer.status(), answer.headers().clone());
        let text = answer.text().await?;
        Ok(Response {
            status,
            headers,
            body: serde_json::from_str(&text).unwrap_or(Value::Null),
            text,
        })
    }

    /// Sends a GET request, or a POST request with a JSON text, and discards the response's body. For load generators.
    pub async fn status_only(
        &self,
        path: &str,
        body: Option<String>,
    ) -> Result<StatusCode, reqwest::Error> {
        Ok(self.without_body(path, body).await?.status())
    }

    /// Like [`Http::status_only`], with the headers.
    pub async fn without_body(
        &self,
        path: &str,
        body: Option<String>,
    ) -> Result<reqwest::Response, reqwest::Error> {
        let url = format!("{}/v1/{path}", self.base_url);
        let request = match body {
            Some(body) => {
                self.client.post(url).header("content-type", "application/json").body(body)
            }
            None => self.client.get(url),
        };
        let mut answer = request.headers(self.headers.clone()).send().await?;
        while answer.chunk().await?.is_some() {}
        Ok(answer)
    }

    /// Sends a request to a node that must respond.
    pub async fn send(&self, method: &str, path: &str, body: Option<Value>) -> Response {
        self.try_send(method, path, body)
            .await
            .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Sends a GET request.
    pub async fn get(&self, path: &str) -> Response {
        self.send("GET", path, None).await
    }

    /// Sends a LIST request.
    pub async fn list(&self, path: &str) -> Response {
        self.send("LIST", path, None).await
    }

    /// Sends a POST request.
    pub async fn post(&self, path: &str, body: Value) -> Response {
        self.send("POST", path, Some(body)).await
    }

    /// Sends a DELETE request.
    pub async fn delete(&self, path: &str) -> Response {
        self.send("DELETE", path, None).await
    }
}

impl Response {
    /// The log index in `X-Vault-Index`.
    #[must_use]
    pub fn index(&self) -> Option<u64> {
        let text = base64::Engine::decode(
            &base64::prelude::BASE64_STANDARD,
            self.header("x-vault-index")?,
        )
        .ok()?;
        str::from_utf8(&text).ok()?.split(':').nth(2)?.parse().ok()
    }

    /// The value of a header.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the response if it has this status.
    ///
    /// # Panics
    /// If the status is different.
    pub fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "unexpected status; body: {}", self.text);
        self
    }
}
