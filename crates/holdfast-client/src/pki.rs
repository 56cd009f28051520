//! The PKI engine.

use crate::client::Client;
use crate::conversions::{SecretText, decode, ttl_text};
use crate::live::{IssuedSource, Live};
use crate::request::Request;
use crate::sdk_error::SdkError;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::time::Duration;

/// A PKI mount.
pub struct Pki<'a> {
    client: &'a Client,
    mount: String,
}

/// What a certificate is for.
#[derive(Clone, Debug)]
pub struct CertificateRequest(Json);

impl CertificateRequest {
    /// A request for a common name.
    #[must_use]
    pub fn new(common_name: &str) -> Self {
        Self(json!({ "common_name": common_name }))
    }

    /// Sets the further DNS names and email addresses.
    #[must_use]
    pub fn alt_names(self, names: &[&str]) -> Self {
        self.parameter("alt_names", names.join(","))
    }

    /// Sets the lifetime, in place of the role's.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        self.parameter("ttl", ttl_text(ttl))
    }

    /// Sets another parameter of the API, such as `ip_sans` or `uri_sans`.
    #[must_use]
    pub fn parameter(mut self, name: &str, value: impl Into<Json>) -> Self {
        self.0[name] = value.into();
        self
    }
}

/// A certificate in PEM. Unit tests can set the fields of the default.
#[derive(Clone, Debug, Default, Deserialize)]
#[non_exhaustive]
pub struct IssuedCertificate {
    /// The certificate alone.
    pub certificate: String,
    /// Its key; `None` if a CSR was signed.
    pub private_key: Option<SecretText>,
    /// The certificate of its issuer.
    pub issuing_ca: String,
    /// Its issuer and those above.
    #[serde(default)]
    pub ca_chain: Vec<String>,
    /// Identifies it to [`Pki::revoke`].
    pub serial_number: String,
    /// Its end in seconds since the Unix epoch.
    pub expiration: u64,
}

impl Client {
    /// A PKI mount.
    #[must_use]
    pub fn pki<'a>(&'a self, mount: &str) -> Pki<'a> {
        Pki { client: self, mount: mount.trim_matches('/').to_owned() }
    }
}

impl Pki<'_> {
    fn request(&self, route: &str, role: &str, wanted: &CertificateRequest) -> Request {
        Request::post(&format!("{}/{route}/{role}", self.mount), wanted.0.clone())
    }

    /// Issues a certificate with a new key. The request is not repeated if its answer is lost.
    pub async fn issue(
        &self,
        role: &str,
        wanted: &CertificateRequest,
    ) -> Result<IssuedCertificate, SdkError> {
        self.client.typed(self.request("issue", role, wanted), "/data").await
    }

    /// Signs a CSR in PEM. The request is not repeated if its answer is lost.
    pub async fn sign(
        &self,
        role: &str,
        csr: &str,
        wanted: &CertificateRequest,
    ) -> Result<IssuedCertificate, SdkError> {
        let wanted = wanted.clone().parameter("csr", csr);
        self.client.typed(self.request("sign", role, &wanted), "/data").await
    }

    /// A certificate that is replaced, with a new key, soon after half of its lifetime. So is one that is revoked, or whose
    /// issuer is deleted, revoked or no longer the default.
    pub async fn live(
        &self,
        role: &str,
        wanted: &CertificateRequest,
    ) -> Result<Live<IssuedCertificate>, SdkError> {
        IssuedSource::start(self.client, self.request("issue", role, wanted), |body| {
            decode(&body["data"])
        })
        .await
    }

    /// Revokes a certificate.
    pub async fn revoke(&self, serial_number: &str) -> Result<(), SdkError> {
        let request = Request::post(
            &format!("{}/revoke", self.mount),
            json!({ "serial_number": serial_number }),
        );
        self.client.done(request.repeatable()).await
    }

    /// The default issuer and those above it, in PEM.
    pub async fn ca_chain(&self) -> Result<String, SdkError> {
        let request = Request::get(&format!("{}/cert/ca_chain", self.mount));
        self.client.typed(request, "/data/certificate").await
    }
}
