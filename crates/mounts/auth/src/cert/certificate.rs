//! A client's certificate: its names, and whether it can be used now.

use crate::requests;
use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;

/// Maximum size of a certificate extension that becomes token metadata, in bytes. Longer values are
/// omitted.
const METADATA_BYTES_MAX: usize = 512;

/// The access method for OCSP servers.
const OCSP: &str = "1.3.6.1.5.5.7.48.1";

/// A parsed certificate. Its signature has not been checked.
pub(super) struct Certificate<'a>(X509Certificate<'a>);

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let (rest, parsed) = X509Certificate::from_der(der).ok()?;
        rest.is_empty().then_some(Self(parsed))
    }

    pub(super) fn is_valid_at(&self, now_ms: u64) -> bool {
        let seconds = i64::try_from(now_ms / 1000).ok();
        let now = seconds.and_then(|seconds| ASN1Time::from_timestamp(seconds).ok());
        now.is_some_and(|now| self.0.validity().is_valid_at(now))
    }

    /// Whether clients may authenticate with it. Certificates without usages are unrestricted.
    pub(super) fn is_for_clients(&self) -> bool {
        let signs = self
            .0
            .key_usage()
            .is_ok_and(|found| found.is_none_or(|usage| usage.value.digital_signature()));
        let clients = self.0.extended_key_usage().is_ok_and(|found| {
            found.is_none_or(|usage| usage.value.client_auth || usage.value.any)
        });
        signs && clients
    }

    /// Whether it may issue certificates.
    pub(super) fn is_authority(&self) -> bool {
        let signs = self
            .0
            .key_usage()
            .is_ok_and(|found| found.is_none_or(|usage| usage.value.key_cert_sign()));
        self.0.is_ca() && signs
    }

    /// The issuer's name in a form that does not depend on its encoding.
    pub(super) fn issuer(&self) -> String {
        self.0.issuer().to_string()
    }

    /// The issuer's encoded name.
    pub(super) fn issuer_der(&self) -> &[u8] {
        self.0.issuer().as_raw()
    }

    /// The holder's encoded name.
    pub(super) fn subject_der(&self) -> &[u8] {
        self.0.subject().as_raw()
    }

    /// The content of the public key.
    pub(super) fn key(&self) -> &[u8] {
        &self.0.public_key().subject_public_key.data
    }

    /// The signed part and the signature.
    pub(super) fn signed(&self) -> (&[u8], &[u8]) {
        (self.0.tbs_certificate.as_ref(), &self.0.signature_value.data)
    }

    /// Whether it was issued to sign OCSP answers.
    pub(super) fn may_sign_ocsp(&self) -> bool {
        let usage = self.0.extended_key_usage().ok().flatten();
        usage.is_some_and(|usage| usage.value.ocsp_signing)
    }

    /// The addresses of the issuer's OCSP servers.
    pub(super) fn ocsp_servers(&self) -> Vec<String> {
        let mut servers = Vec::new();
        for extension in self.0.iter_extensions() {
            if let ParsedExtension::AuthorityInfoAccess(access) = extension.parsed_extension() {
                for found in &access.accessdescs {
                    if let GeneralName::URI(url) = &found.access_location
                        && found.access_method.to_id_string() == OCSP
                    {
                        servers.push((*url).to_owned());
                    }
                }
            }
        }
        servers
    }

    pub(super) fn serial(&self) -> &[u8] {
        self.0.raw_serial()
    }

    /// The common name. A certificate with several has none, so that all checks see the same one.
    pub(super) fn common_name(&self) -> Option<&str> {
        let mut names = self.0.subject().iter_common_name();
        match (names.next(), names.next()) {
            (Some(name), None) => name.as_str().ok(),
            _ => None,
        }
    }

    pub(super) fn common_names(&self) -> Vec<&str> {
        self.common_name().into_iter().collect()
    }

    fn alternative_names(&self) -> &[GeneralName<'a>] {
        let found = self.0.subject_alternative_name().ok().flatten();
        found.map_or(&[], |names| &names.value.general_names)
    }

    pub(super) fn dns_names(&self) -> Vec<&str> {
        let names = self.alternative_names().iter();
        let dns = |name: &GeneralName<'a>| match name {
            GeneralName::DNSName(text) => Some(*text),
            _ => None,
        };
        names.filter_map(dns).collect()
    }

    pub(super) fn emails(&self) -> Vec<&str> {
        let names = self.alternative_names().iter();
        let email = |name: &GeneralName<'a>| match name {
            GeneralName::RFC822Name(text) => Some(*text),
            _ => None,
        };
        names.filter_map(email).collect()
    }

    pub(super) fn uris(&self) -> Vec<&str> {
        let names = self.alternative_names().iter();
        let uri = |name: &GeneralName<'a>| match name {
            GeneralName::URI(text) => Some(*text),
            _ => None,
        };
        names.filter_map(uri).collect()
    }

    /// The names to which `allowed_names` applies.
    pub(super) fn names(&self) -> Vec<&str> {
        [self.common_names(), self.dns_names(), self.emails()].concat()
    }

    pub(super) fn units(&self) -> Vec<&str> {
        self.0.subject().iter_organizational_unit().filter_map(|unit| unit.as_str().ok()).collect()
    }

    pub(super) fn organizations(&self) -> Vec<&str> {
        self.0.subject().iter_organization().filter_map(|name| name.as_str().ok()).collect()
    }

    /// The text in an extension that contains one of ASN.1's string types.
    pub(super) fn extension_text(&self, oid: &str) -> Option<String> {
        let (rest, value) = Any::from_der(self.extension(oid)?).ok()?;
        let texts = [
            Tag::Utf8String,
            Tag::PrintableString,
            Tag::Ia5String,
            Tag::NumericString,
            Tag::VisibleString,
        ];
        let is_text = rest.is_empty() && texts.contains(&value.tag());
        is_text.then(|| String::from_utf8(value.data.to_vec()).ok())?
    }

    /// The encoded value of an extension, hexadecimal.
    pub(super) fn extension_hex(&self, oid: &str) -> Option<String> {
        let bytes = self.extension(oid)?;
        Some(requests::hex(bytes))
    }

    fn extension(&self, oid: &str) -> Option<&[u8]> {
        let found =
            self.0.iter_extensions().find(|extension| extension.oid.to_id_string() == oid)?;
        Some(found.value)
    }

    /// The name of the identity: the common name or, without one, the first alternative name.
    pub(super) fn alias(&self) -> Option<&str> {
        let others = || [self.uris(), self.dns_names(), self.emails()].concat();
        let name = self.common_name().or_else(|| others().first().copied());
        name.filter(|name| !name.is_empty() && name.len() <= crate::NAME_BYTES_MAX)
    }

    /// The metadata of issued tokens, with these extensions if they contain text.
    pub(super) fn metadata(&self, extensions: &[String]) -> Vec<(String, String)> {
        let (mut own_id, mut issuer_id) = (String::new(), String::new());
        for extension in self.0.iter_extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => own_id = hex(id.0),
                ParsedExtension::AuthorityKeyIdentifier(ids) => {
                    issuer_id =
                        ids.key_identifier.as_ref().map_or_else(String::new, |id| hex(id.0));
                }
                _ => {}
            }
        }
        let common_name = self.common_name().unwrap_or_default().to_owned();
        let mut metadata = vec![
            ("common_name".to_owned(), common_name),
            ("serial_number".to_owned(), self.0.serial.to_string()),
            ("subject_key_id".to_owned(), own_id),
            ("authority_key_id".to_owned(), issuer_id),
        ];
        for oid in extensions {
            let text = self.extension_text(oid);
            if let Some(text) = text.filter(|text| text.len() <= METADATA_BYTES_MAX) {
                metadata.push((oid.replace('.', "-"), text));
            }
        }
        metadata
    }
}

fn hex(bytes: &[u8]) -> String {
    let pairs: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    pairs.join(":")
}
