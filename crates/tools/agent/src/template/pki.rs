//! What `pkiCert` returns. A certificate in the template's file is used again after a restart.

use crate::file::open_present;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};
use std::io::Read as _;
use std::path::Path;
use std::time::{Duration, SystemTime};
use x509_parser::oid_registry::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER;
use x509_parser::parse_x509_certificate;
use zeroize::Zeroizing;

/// The part of a certificate's lifetime after which Vault Agent replaces it.
pub(crate) const THRESHOLD: f64 = 0.9;

/// PEM blocks, each with a final line break. Absent ones are empty.
#[derive(Default)]
pub(crate) struct Bundle {
    pub(super) certificate: String,
    pub(super) key: Zeroizing<String>,
    /// The CA certificates, starting with the issuer.
    pub(super) chain: Vec<String>,
    /// Start and end of the certificate's validity, in seconds since 1970.
    validity: Option<(i64, i64)>,
    /// The name and the key ID of the certificate's issuer.
    pub(crate) issuer: Vec<u8>,
    /// The common names.
    names: Vec<String>,
}

impl Bundle {
    pub(super) fn of_file(file: &Path) -> Option<Self> {
        let mut bytes = Zeroizing::new(Vec::new());
        open_present(file, None)?.0.read_to_end(&mut bytes).ok()?;
        let mut bundle = Self::default();
        bundle.add(&String::from_utf8_lossy(&bytes))?;
        Some(bundle)
    }

    /// `None` if a certificate cannot be parsed.
    pub(crate) fn of_response(body: &Json) -> Option<Self> {
        let data = &body["data"];
        let parts = ["certificate", "private_key", "issuing_ca"].map(|name| &data[name]);
        let chain = data["ca_chain"].as_array().into_iter().flatten();
        let mut bundle = Self::default();
        for text in parts.into_iter().chain(chain).filter_map(Json::as_str) {
            bundle.add(text)?;
        }
        Some(bundle)
    }

    pub(super) fn to_response(&self) -> Json {
        json!({ "data": {
            "certificate": self.certificate,
            "private_key": self.key.as_str(),
            "ca_chain": self.chain,
        }})
    }

    /// Adds the PEM blocks of a text. They may be indented, and other text may surround them.
    fn add(&mut self, text: &str) -> Option<()> {
        for block in text.split("-----BEGIN ").skip(1) {
            let (label, rest) = block.split_once("-----")?;
            let encoded: String = rest.split_once("-----END ")?.0.split_whitespace().collect();
            let der = Zeroizing::new(STANDARD.decode(&encoded).ok()?);
            let lines = encoded
                .as_bytes()
                .chunks(64)
                .map(String::from_utf8_lossy)
                .collect::<Vec<_>>()
                .join("\n");
            let pem = format!("-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n");
            if label.ends_with("PRIVATE KEY") {
                self.key = Zeroizing::new(pem);
                continue;
            }
            let (_, parsed) = parse_x509_certificate(&der).ok()?;
            if parsed.is_ca() {
                if !self.chain.contains(&pem) {
                    self.chain.push(pem);
                }
                continue;
            }
            let names = parsed.subject().iter_common_name().filter_map(|name| name.as_str().ok());
            self.names = names.map(str::to_owned).collect();
            let mut extensions = parsed.extensions().iter();
            let key_id = extensions
                .find(|one| one.oid == OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER)
                .map(|one| one.value)
                .unwrap_or_default();
            self.issuer = [parsed.issuer().as_raw(), key_id].concat();
            let validity = parsed.validity();
            self.validity = Some((validity.not_before.timestamp(), validity.not_after.timestamp()));
            self.certificate = pem;
        }
        Some(())
    }

    /// Whether the certificate has the common name that the template asks for, if any.
    pub(super) fn is_for(&self, name: Option<&str>) -> bool {
        name.is_none_or(|name| self.names.iter().any(|own| own.eq_ignore_ascii_case(name)))
    }

    /// The time until the certificate is due to be replaced; `None` without a certificate.
    pub(crate) fn time_left(&self, threshold: Option<f64>) -> Option<Duration> {
        let (start, end) = self.validity?;
        let due = start as f64 + (end - start) as f64 * threshold.unwrap_or(THRESHOLD);
        let now = SystemTime::UNIX_EPOCH.elapsed().ok()?.as_secs_f64();
        Some(Duration::try_from_secs_f64(due - now).unwrap_or_default())
    }
}
