//! Finds out whether a PKI or SSH mount still stands behind a certificate. It uses only routes that need no policy.
//!
//! Invariant: only an answer of the mount is a verdict. A failed request is none.

use crate::client::Client;
use crate::error::CallError;
use crate::request::{Consistency, Request};
use crate::token::Token;
use crate::x509::Certificate;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;

/// How Vault and Holdfast say, with status 500, that an issuer does not exist.
const NO_ISSUER: [&str; 2] = ["unable to find PKI issuer", "no default issuer"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Valid,
    Revoked,
    /// Its issuer was deleted or revoked, or another one has taken its place.
    Superseded,
}

/// Where certificates are requested.
#[derive(Clone)]
pub(crate) struct IssuingPath {
    mount: String,
    /// The issuer in the path, or `default`. A role can choose another one.
    reference: String,
}

struct Issuer {
    certificate: Certificate,
    is_revoked: bool,
}

impl IssuingPath {
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let components: Vec<&str> = path.trim_matches('/').split('/').collect();
        let ([start @ .., "issue" | "sign" | "sign-verbatim", _] | [start @ .., "sign-verbatim"]) =
            &components[..]
        else {
            return None;
        };
        let (mount, reference) = match start {
            [mount @ .., "issuer", reference] if !mount.is_empty() => (mount, *reference),
            mount => (mount, "default"),
        };
        Some(Self { mount: mount.join("/"), reference: reference.to_owned() })
    }

    /// `None` if a request does not ask for an X.509 certificate. SSH and transit mounts have `sign` too.
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let signs = request.path.rsplit('/').nth(1) == Some("sign");
        let body = request.body.as_ref()?;
        Self::parse(&request.path).filter(|_| !signs || body["csr"].is_string())
    }

    /// The issuer to which the path refers now, if that can be read. A revoked one issues nothing, but another
    /// one with its name and key can.
    pub(crate) async fn named_issuer(&self, client: &Client) -> Option<Certificate> {
        let issuer = self.issuer(client, &self.reference).await.ok()??;
        (!issuer.is_revoked).then_some(issuer.certificate)
    }

    async fn issuer(&self, client: &Client, reference: &str) -> Result<Option<Issuer>, CallError> {
        let path = format!("{}/issuer/{reference}/json", self.mount);
        let is_absent = |text: &String| NO_ISSUER.iter().any(|words| text.contains(words));
        let data = match data(client, Request::get(&path)).await {
            Err(CallError::Refused(refusal)) if refusal.errors.iter().any(is_absent) => {
                return Ok(None);
            }
            data => data?,
        };
        let certificate = data["certificate"].as_str().and_then(Certificate::from_pem);
        Ok(Some(Issuer {
            certificate: certificate
                .ok_or(CallError::Malformed("an issuer without a certificate"))?,
            is_revoked: is_revoked(&data),
        }))
    }
}

async fn data(client: &Client, request: Request) -> Result<Json, CallError> {
    let request = request.repeatable().consistency(Consistency::Linearizable);
    // A failed request would spend a use. Without a token, a child namespace hides why it failed.
    let anonymous = client.has_limited_token().then(|| client.with_token(Token::new("")));
    let response = anonymous.as_ref().unwrap_or(client).call(request).await?;
    let body = response.body.unwrap_or_default();
    Ok(body["data"].clone())
}

fn is_revoked(data: &Json) -> bool {
    data["revocation_time"].as_u64().is_some_and(|at| at > 0)
}

#[derive(Clone)]
pub(crate) struct CertificateCheck {
    path: IssuingPath,
    serial: String,
    /// `None` if it cannot be parsed, so that only its own revocation shows.
    certificate: Option<Certificate>,
    /// The `issuing_ca` of its response.
    issuing_ca: Option<Certificate>,
    /// Its issuer, if the path has referred to that. When the path refers to another one, it was replaced.
    named: Option<Certificate>,
    /// The ID of its issuer, if that is another one.
    issuer_id: Option<String>,
}

impl CertificateCheck {
    /// `named`: the issuer to which the path referred before the request.
    pub(crate) fn new(path: IssuingPath, data: &Json, named: Option<Certificate>) -> Option<Self> {
        // An SSH mount has `issue` and serial numbers too.
        data["certificate"].as_str()?;
        let parsed = |name: &str| data[name].as_str().and_then(Certificate::from_pem);
        let certificate = parsed("certificate");
        let serial = certificate.as_ref().map(|own| own.serial.as_str());
        let mut check = Self {
            path,
            serial: data["serial_number"].as_str().or(serial)?.to_owned(),
            certificate,
            issuing_ca: parsed("issuing_ca"),
            named: None,
            issuer_id: None,
        };
        check.named = named.filter(|named| check.is_of(named));
        Some(check)
    }

    /// Whether the last check found its issuer, but not as the one to which the path refers.
    pub(crate) const fn has_other_issuer(&self) -> bool {
        self.named.is_none() && self.issuer_id.is_some()
    }

    fn is_of(&self, ca: &Certificate) -> bool {
        let own = self.certificate.as_ref();
        self.issuing_ca.as_ref() == Some(ca) || own.is_some_and(|own| own.is_issued_by(ca))
    }

    pub(crate) async fn run(&mut self, client: &Client) -> Result<Verdict, CallError> {
        let request = Request::get(&format!("{}/cert/{}", self.path.mount, self.serial));
        let stored = match data(client, request).await {
            // A role with `no_store` stores a certificate only when it is revoked.
            Err(error) if !error.kind().is_transient() => Json::Null,
            stored => stored?,
        };
        if is_revoked(&stored) {
            return Ok(Verdict::Revoked);
        }
        if self.certificate.is_none() {
            return Ok(Verdict::Valid);
        }
        let named = self.path.issuer(client, &self.path.reference).await?;
        let is_trusted = match (named, &self.named) {
            (Some(now), Some(before)) => now.certificate == *before && !now.is_revoked,
            (Some(now), None) if self.is_of(&now.certificate) && !now.is_revoked => {
                self.named = Some(now.certificate);
                true
            }
            _ => self.find_issuer(client, stored["issuer_id"].as_str()).await?,
        };
        Ok(match is_trusted {
            true => Verdict::Valid,
            false => Verdict::Superseded,
        })
    }

    /// Whether the mount has an issuer of the certificate that is not revoked. Several can share a name and a key.
    async fn find_issuer(
        &mut self,
        client: &Client,
        hint: Option<&str>,
    ) -> Result<bool, CallError> {
        let hint = hint.filter(|id| !id.is_empty()).map(str::to_owned);
        if let Some(id) = self.issuer_id.clone().or(hint)
            && self.try_issuer(client, &id).await?
        {
            return Ok(true);
        }
        let all = Request::list(&format!("{}/issuers", self.path.mount));
        let all = match data(client, all).await {
            Err(error) if error.status() == Some(404) => Json::Null,
            all => all?,
        };
        for id in all["keys"].as_array().map_or(&[][..], Vec::as_slice) {
            if self.try_issuer(client, id.as_str().unwrap_or_default()).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn try_issuer(&mut self, client: &Client, id: &str) -> Result<bool, CallError> {
        let issuer = self.path.issuer(client, id).await?;
        let fits =
            issuer.is_some_and(|issuer| !issuer.is_revoked && self.is_of(&issuer.certificate));
        self.issuer_id = fits.then(|| id.to_owned());
        Ok(fits)
    }
}

/// An SSH certificate, and where its mount shows the key of its CA.
#[derive(Clone)]
pub(crate) struct SshCheck {
    route: String,
    certificate: Vec<u8>,
}

/// The binary form of a key or certificate in OpenSSH's one-line format.
fn ssh_blob(line: &str) -> Option<Vec<u8>> {
    let blob = STANDARD.decode(line.split_whitespace().nth(1)?).ok();
    blob.filter(|blob| blob.len() >= 32)
}

impl SshCheck {
    pub(crate) fn new(path: &str, data: &Json) -> Option<Self> {
        Some(Self {
            certificate: ssh_blob(data["signed_key"].as_str()?)?,
            route: format!("{}/public_key", IssuingPath::parse(path)?.mount),
        })
    }

    /// Whether the mount has another CA now. A certificate contains the key of its CA.
    pub(crate) async fn is_superseded(&self, client: &Client) -> bool {
        let request = Request::get(&self.route).consistency(Consistency::Linearizable);
        let text = client.call(request).await.ok().and_then(|response| response.text);
        let ca = text.as_deref().and_then(ssh_blob);
        ca.is_some_and(|ca| !self.certificate.windows(ca.len()).any(|part| part == ca))
    }
}
