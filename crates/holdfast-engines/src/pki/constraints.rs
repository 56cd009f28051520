//! Name constraints of CA certificates (RFC 5280, section 4.2.1.10).

use super::names::{email, host};
use super::x509::extension;
use crate::support::fields::list;
use crate::support::input::texts;
use der::asn1::{Ia5String, OctetString};
use holdfast_contract::{Field, Fields, Refusal};
use ipnet::IpNet;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::name::GeneralName;

/// In the order of [`FORMS`].
pub(super) const PERMITTED: [Field; 4] = [
    list(
        "permitted_dns_domains",
        "DNS domains for which the CA may issue certificates.",
    ),
    list(
        "permitted_ip_ranges",
        "CIDR ranges for which the CA may issue certificates.",
    ),
    list(
        "permitted_email_addresses",
        "Email addresses or domains for which the CA may issue certificates.",
    ),
    list(
        "permitted_uri_domains",
        "Hosts of the URIs for which the CA may issue certificates.",
    ),
];
/// In the order of [`FORMS`].
pub(super) const EXCLUDED: [Field; 4] = [
    list(
        "excluded_dns_domains",
        "DNS domains for which the CA must not issue certificates.",
    ),
    list(
        "excluded_ip_ranges",
        "CIDR ranges for which the CA must not issue certificates.",
    ),
    list(
        "excluded_email_addresses",
        "Email addresses or domains for which the CA must not issue certificates.",
    ),
    list(
        "excluded_uri_domains",
        "Hosts of the URIs for which the CA must not issue certificates.",
    ),
];

type Parse = fn(&str) -> Option<GeneralName>;

/// The parser of each type of name, and what it expects.
const FORMS: [(Parse, &str); 4] = [
    (
        dns_name,
        "a domain such as example.com, or .example.com for subdomains only",
    ),
    (ip_range, "a CIDR range such as 10.0.0.0/8"),
    (mailbox, "an email address, or a domain such as example.com"),
    (
        uri_host,
        "a host such as example.com, or .example.com for subdomains, without a scheme",
    ),
];

/// The extension that the fields describe; `None` if they are all empty.
pub(super) fn name_constraints(fields: &Fields) -> Result<Option<Extension>, Refusal> {
    // Verifiers take `*` literally, so such an entry would exclude nothing.
    for field in EXCLUDED {
        if texts(fields, field.name)?
            .iter()
            .any(|text| text.contains('*'))
        {
            let what = "must not contain wildcards; write .example.com for all subdomains";
            return Err(Refusal::field(field.name, what));
        }
    }
    let constraints = NameConstraints {
        permitted_subtrees: subtrees(fields, &PERMITTED)?,
        excluded_subtrees: subtrees(fields, &EXCLUDED)?,
    };
    if constraints.permitted_subtrees.is_none() && constraints.excluded_subtrees.is_none() {
        return Ok(None);
    }
    extension(true, &constraints).map(Some)
}

fn subtrees(fields: &Fields, lists: &[Field; 4]) -> Result<Option<Vec<GeneralSubtree>>, Refusal> {
    let mut subtrees = Vec::new();
    for (field, (parse, expected)) in lists.iter().zip(FORMS) {
        for (number, text) in (1..).zip(texts(fields, field.name)?) {
            let wrong =
                || Refusal::field(field.name, &format!("entry {number} must be {expected}"));
            subtrees.push(GeneralSubtree {
                base: parse(text.trim()).ok_or_else(wrong)?,
                minimum: 0,
                maximum: None,
            });
        }
    }
    Ok(Some(subtrees).filter(|subtrees| !subtrees.is_empty()))
}

/// A domain in its ASCII form. A leading dot stands for its subdomains.
fn domain(text: &str) -> Option<Ia5String> {
    let (dot, name) = text
        .strip_prefix('.')
        .map_or(("", text), |name| (".", name));
    Ia5String::new(&format!("{dot}{}", host(name, false)?)).ok()
}

/// The empty name matches every domain.
fn dns_name(text: &str) -> Option<GeneralName> {
    let name = if text.is_empty() {
        Ia5String::new("").ok()
    } else {
        domain(text)
    };
    name.map(GeneralName::DnsName)
}

fn ip_range(text: &str) -> Option<GeneralName> {
    let address_and_mask = match text.parse().ok()? {
        IpNet::V4(range) => [range.network().octets(), range.netmask().octets()].concat(),
        IpNet::V6(range) => [range.network().octets(), range.netmask().octets()].concat(),
    };
    OctetString::new(address_and_mask)
        .ok()
        .map(GeneralName::IpAddress)
}

fn mailbox(text: &str) -> Option<GeneralName> {
    let name = if text.contains('@') {
        Ia5String::new(&email(text)?).ok()
    } else {
        domain(text)
    };
    name.map(GeneralName::Rfc822Name)
}

fn uri_host(text: &str) -> Option<GeneralName> {
    domain(text).map(GeneralName::UniformResourceIdentifier)
}
