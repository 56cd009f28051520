//! Certificates for Envoy: where it asks for them, and who issues them.

use super::ConfigError;
use super::block::Block;
use super::listener::{self, Address};
use std::time::Duration;

/// Where Envoy asks, and what it can get.
pub(crate) struct Envoy {
    pub(crate) address: Address,
    pub(crate) certificates: Vec<Certificate>,
}

/// A certificate that a PKI engine issues.
pub(crate) struct Certificate {
    /// Its SPIFFE ID, which is also the name that Envoy asks for.
    pub(crate) id: String,
    /// The name of the authorities that Envoy asks for: `spiffe://example.com`.
    pub(crate) trust_domain: String,
    pub(crate) mount: String,
    pub(crate) role: String,
    /// That of the role if there is none.
    pub(crate) ttl: Option<Duration>,
}

/// The beginning of a SPIFFE ID that names its trust domain; `None` if it is no SPIFFE ID.
fn trust_domain(id: &str) -> Option<&str> {
    let (domain, path) = id.strip_prefix("spiffe://")?.split_once('/')?;
    let end = id.len() - path.len() - 1;
    (!domain.is_empty() && !path.is_empty()).then(|| &id[..end])
}

pub(super) fn read(root: &mut Block) -> Result<Option<Envoy>, ConfigError> {
    let Some(mut block) = root.block("envoy")? else {
        return Ok(None);
    };
    let mut certificates: Vec<Certificate> = Vec::new();
    for labelled in block.labelled("certificate")? {
        let mut block = labelled.block;
        let id = labelled.label.unwrap_or_default();
        let Some(trust_domain) = trust_domain(&id).map(str::to_owned) else {
            let text =
                "needs a SPIFFE ID: certificate \"spiffe://example.com/app\" { role = \"mesh\" }";
            return Err(block.invalid(text));
        };
        if certificates.iter().any(|other| other.id == id) {
            return Err(block.invalid("has the same SPIFFE ID as another one"));
        }
        let mount = block.text("mount")?.unwrap_or_else(|| "pki".to_owned());
        certificates.push(Certificate {
            id,
            trust_domain,
            mount: mount.trim_matches('/').to_owned(),
            role: block.required("role")?,
            ttl: block.time("ttl")?,
        });
        block.end()?;
    }
    if certificates.is_empty() {
        return Err(block.invalid("needs a certificate block"));
    }
    let address = listener::local(&mut block)?;
    block.end()?;
    Ok(Some(Envoy { address, certificates }))
}
