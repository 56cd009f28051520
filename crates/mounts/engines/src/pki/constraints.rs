//! Name constraints of CA certificates (RFC 5280, section 4.2.1.10).

use super::authority::Ca;
use super::names::{alternative_names, as_written, email, host};
use super::subject;
use super::x509::{Template, encoded, extension};
use crate::support::fields::{flag, list};
use crate::support::input::texts;
use der::asn1::{Ia5String, ObjectIdentifier, OctetString};
use der::oid::AssociatedOid;
use der::{Decode, Encode};
use holdfast_contract::{Context, Field, Fields, FormatGate, Refusal, pattern};
use ipnet::IpNet;
use std::mem::discriminant;
use std::net::Ipv6Addr;
use url::Url;
use x509_cert::Certificate;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, NameConstraints};
use x509_cert::name::Name;

/// In the order of [`FORMS`].
pub(super) const PERMITTED: [Field; 4] = [
    list("permitted_dns_domains", "DNS domains for which the CA may issue certificates."),
    list("permitted_ip_ranges", "CIDR ranges for which the CA may issue certificates."),
    list(
        "permitted_email_addresses",
        "Email addresses or domains for which the CA may issue certificates.",
    ),
    list("permitted_uri_domains", "Hosts of the URIs for which the CA may issue certificates."),
];
/// In the order of [`FORMS`].
pub(super) const EXCLUDED: [Field; 4] = [
    list("excluded_dns_domains", "DNS domains for which the CA must not issue certificates."),
    list("excluded_ip_ranges", "CIDR ranges for which the CA must not issue certificates."),
    list(
        "excluded_email_addresses",
        "Email addresses or domains for which the CA must not issue certificates.",
    ),
    list("excluded_uri_domains", "Hosts of the URIs for which the CA must not issue certificates."),
];

pub(super) const DISABLE_CHECKS: Field = flag(
    "disable_name_constraint_checks",
    "Also issue certificates with names that the name constraints of the chain forbid.",
);

const EMAIL_ADDRESS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.1");

type Parse = fn(&str) -> Option<GeneralName>;

/// The parser of each type of name, and what it expects.
const FORMS: [(Parse, &str); 4] = [
    (dns_name, "a domain such as example.com, or .example.com for subdomains only"),
    (ip_range, "a CIDR range such as 10.0.0.0/8"),
    (mailbox, "an email address, or a domain such as example.com"),
    (uri_host, "a host such as example.com, or .example.com for subdomains, without a scheme"),
];

/// The extension that the fields describe; `None` if they are all empty.
pub(super) fn name_constraints(
    fields: &Fields,
    warnings: &mut Vec<String>,
) -> Result<Option<Extension>, Refusal> {
    // Verifiers take `*` literally, so such an entry would exclude nothing.
    for field in EXCLUDED {
        if texts(fields, field.name)?.iter().any(|text| text.contains('*')) {
            let what = "must not contain wildcards; write .example.com for all subdomains";
            return Err(Refusal::field(field.name, what));
        }
    }
    for field in [PERMITTED[3], EXCLUDED[3]] {
        if texts(fields, field.name)?.iter().any(|text| text.contains("://")) {
            warnings.push(format!("{}: an entry with a scheme matches no URI; write only the host, such as example.com", field.name));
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
    let (dot, name) = text.strip_prefix('.').map_or(("", text), |name| (".", name));
    Ia5String::new(&format!("{dot}{}", as_written(name, host(name, false)?))).ok()
}

/// The empty name matches every domain.
fn dns_name(text: &str) -> Option<GeneralName> {
    let name = if text.is_empty() { Ia5String::new("").ok() } else { domain(text) };
    name.map(GeneralName::DnsName)
}

fn ip_range(text: &str) -> Option<GeneralName> {
    let address_and_mask = match holdfast_types::normal_cidr(text).parse().ok()? {
        IpNet::V4(range) => [range.network().octets(), range.netmask().octets()].concat(),
        IpNet::V6(range) => [range.network().octets(), range.netmask().octets()].concat(),
    };
    OctetString::new(address_and_mask).ok().map(GeneralName::IpAddress)
}

fn mailbox(text: &str) -> Option<GeneralName> {
    let name = if text.contains('@') {
        Ia5String::new(&as_written(text, email(text)?)).ok()
    } else {
        domain(text)
    };
    name.map(GeneralName::Rfc822Name)
}

/// Whole URLs are accepted as in Vault, although they match no host.
fn uri_host(text: &str) -> Option<GeneralName> {
    let name = if text.contains("://") { Ia5String::new(text).ok() } else { domain(text) };
    name.map(GeneralName::UniformResourceIdentifier)
}

/// Refuses a certificate with a name that the constraints forbid, or that cannot be compared with them.
pub(super) fn check(ctx: &Context<'_>, ca: &Ca, template: &Template) -> Result<(), Refusal> {
    let mut above = Vec::new();
    for issuer in ca.chain.iter().skip(1) {
        above.push(issuer.parsed()?);
    }
    let chain: Vec<&Certificate> = std::iter::once(&ca.certificate).chain(&above).collect();
    // Before format 4, an operator could not switch the check off.
    if chain.iter().all(|issuer| matches!(constraints_of(issuer), Ok(None)))
        || ca.issuer.is_unconstrained
        || !ctx.txn.supports(FormatGate::PKI_NAME_CONSTRAINT_CHECKS)?
    {
        return Ok(());
    }
    if has_path_for(&chain, &constrained_names(template)?) {
        return Ok(());
    }
    Err(Refusal::Invalid(format!(
        "a root or intermediate certificate is not authorized to sign for this name: its name \
         constraints forbid one of the SANs or the subject, or cannot be compared with it \
         ({} on the issuer skips this check). Unlike Vault, Holdfast also refuses a wildcard that \
         covers an excluded name",
        DISABLE_CHECKS.name
    )))
}

/// The SANs, and the names in the subject that verifiers use like them.
fn constrained_names(template: &Template) -> Result<Vec<GeneralName>, Refusal> {
    let mut names =
        alternative_names(&template.extensions)?.map(|names| names.0).unwrap_or_default();
    let own = encoded(template.subject.to_der().and_then(|der| Name::from_der(&der)))?;
    let is_ca = template.extensions.iter().any(|extension| {
        extension.extn_id == BasicConstraints::OID
            && BasicConstraints::from_der(extension.extn_value.as_bytes())
                .is_ok_and(|basic| basic.ca)
    });
    // Without a DNS SAN, clients fall back to the common name (RFC 6125, section 6.4.4).
    if !is_ca && !names.iter().any(|name| matches!(name, GeneralName::DnsName(_))) {
        for text in subject::values(&own, subject::COMMON_NAME)? {
            // Beside other SANs, a single word is the name of a user or a service.
            if text.contains('.') || names.is_empty() {
                let name = host(text.trim_end_matches('.'), false);
                names.extend(name.as_deref().and_then(dns_name));
            }
        }
    }
    for text in subject::values(&own, EMAIL_ADDRESS)? {
        let address = Ia5String::new(&text).or_else(|_| Ia5String::new(""));
        names.push(GeneralName::Rfc822Name(encoded(address)?));
    }
    if !own.is_empty() {
        names.push(GeneralName::DirectoryName(own));
    }
    Ok(names)
}

fn constraints_of(issuer: &Certificate) -> der::Result<Option<NameConstraints>> {
    let found = issuer.tbs_certificate().get_extension::<NameConstraints>()?;
    Ok(found.map(|(_, constraints)| constraints))
}

/// Whether any path from the first certificate upwards allows the names. Cross-signing makes
/// several paths, and a verifier needs only one.
fn has_path_for(chain: &[&Certificate], names: &[GeneralName]) -> bool {
    let mut allowed = vec![false; chain.len()];
    for at in (0..chain.len()).rev() {
        let own = chain[at].tbs_certificate();
        let parents: Vec<bool> = (at + 1..chain.len())
            .filter(|above| chain[*above].tbs_certificate().subject() == own.issuer())
            .map(|above| allowed[above])
            .collect();
        let is_top = own.subject() == own.issuer() || parents.is_empty();
        allowed[at] = (is_top || parents.contains(&true))
            && constraints_of(chain[at])
                .is_ok_and(|own| own.is_none_or(|own| names.iter().all(|name| allows(&own, name))));
    }
    allowed.first() == Some(&true)
}

fn allows(constraints: &NameConstraints, name: &GeneralName) -> bool {
    let has_type = |constraint: &&GeneralName| match (name, constraint) {
        (GeneralName::OtherName(name), GeneralName::OtherName(constraint)) => {
            name.type_id == constraint.type_id
        }
        _ => discriminant(name) == discriminant(*constraint),
    };
    let results = |subtrees: &Option<Vec<GeneralSubtree>>| -> Vec<Option<bool>> {
        let bounds = subtrees.iter().flatten().map(|subtree| &subtree.base);
        bounds.filter(has_type).map(|constraint| is_within(name, constraint)).collect()
    };
    let permitted = results(&constraints.permitted_subtrees);
    (permitted.is_empty() || permitted.contains(&Some(true)))
        && results(&constraints.excluded_subtrees).iter().all(|is_within| *is_within == Some(false))
}

/// `None` if the name cannot be compared with a subtree of its type, or is only partly within it.
fn is_within(name: &GeneralName, constraint: &GeneralName) -> Option<bool> {
    use GeneralName::{
        DirectoryName, DnsName, IpAddress, Rfc822Name, UniformResourceIdentifier as Uri,
    };
    match (name, constraint) {
        (DnsName(name), DnsName(constraint)) => is_host_within(name.as_str(), constraint.as_str()),
        (Rfc822Name(name), Rfc822Name(constraint)) if constraint.as_str().contains('@') => {
            // Only the mail server knows whether the case of a user name matters.
            let (name, constraint) = (email(name.as_str())?, email(constraint.as_str())?);
            (name == constraint || !name.eq_ignore_ascii_case(&constraint))
                .then_some(name == constraint)
        }
        (Rfc822Name(name), Rfc822Name(constraint)) => {
            is_host_within(name.as_str().split_once('@')?.1, constraint.as_str())
        }
        (Uri(name), Uri(constraint)) => {
            is_host_within(Url::parse(name.as_str()).ok()?.domain()?, constraint.as_str())
        }
        (IpAddress(name), IpAddress(constraint)) => {
            is_in_range(name.as_bytes(), constraint.as_bytes())
        }
        (DirectoryName(name), DirectoryName(constraint)) => {
            let parts = |name: &Name| -> Vec<String> {
                name.iter().map(|part| part.to_string().to_lowercase()).collect()
            };
            Some(parts(name).starts_with(&parts(constraint)))
        }
        _ => None,
    }
}

fn is_host_within(name: &str, domain: &str) -> Option<bool> {
    let name = host(name, false)?;
    if is_in_domain(&name, domain) {
        return Some(true);
    }
    // `*.example.com` is also valid for `a.example.com`.
    let covers_domain = !domain.starts_with('.')
        && name.matches('.').count() == domain.matches('.').count()
        && pattern::matches(&name, &domain.to_ascii_lowercase());
    (!covers_domain).then_some(false)
}

fn is_in_range(address: &[u8], range: &[u8]) -> Option<bool> {
    let (network, mask) = range.split_at(range.len() / 2);
    // Some verifiers take `::ffff:10.0.0.1` for `10.0.0.1`, and others do not.
    let is_ipv6 = <[u8; 16]>::try_from(address)
        .is_ok_and(|bytes| Ipv6Addr::from(bytes).to_ipv4_mapped().is_none());
    (address.len() == 4 || is_ipv6).then(|| {
        address.len() == network.len()
            && (address.iter().zip(network).zip(mask))
                .all(|((own, other), mask)| (own ^ other) & mask == 0)
    })
}

fn is_in_domain(host: &str, domain: &str) -> bool {
    let (host, domain) = (host.to_ascii_lowercase(), domain.to_ascii_lowercase());
    host.strip_suffix(&domain).is_some_and(|rest| {
        domain.is_empty() || domain.starts_with('.') || rest.is_empty() || rest.ends_with('.')
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use GeneralName::{DirectoryName, DnsName, Rfc822Name, UniformResourceIdentifier as Uri};

    #[test]
    fn name_that_cannot_be_compared_is_neither_permitted_nor_outside_an_exclusion() {
        let text = |text: &str| Ia5String::new(text).unwrap();
        let ip = |text: &str| GeneralName::from(text.parse::<std::net::IpAddr>().unwrap());
        let directory = |text: &str| DirectoryName(text.parse().unwrap());
        for (name, constraint, is_within) in [
            (DnsName(text("*.A.test")), dns_name("a.test"), Some(true)),
            (DnsName(text("*.a.test")), dns_name("c.b.a.test"), Some(false)),
            (DnsName(text("*.a.test")), dns_name("b.a.test"), None),
            (DnsName(text("a.test.")), dns_name("a.test"), None),
            (Rfc822Name(text("a.test")), mailbox("a.test"), None),
            (Uri(text("spiffe://a.test/x")), uri_host("a.test"), Some(true)),
            (Uri(text("urn:a:b")), uri_host("a.test"), None),
            (Uri(text("spiffe://%61.test/")), uri_host("a.test"), None),
            (Uri(text("spiffe://10.0.0.1/")), uri_host("a.test"), None),
            (ip("::1"), ip_range("10.0.0.0/8"), Some(false)),
            (ip("::ffff:10.0.0.1"), ip_range("10.0.0.0/8"), None),
            (directory("CN=a,O=One"), Some(directory("O=one")), Some(true)),
            (directory("CN=a,O=Two"), Some(directory("O=one")), Some(false)),
        ] {
            let subtrees = constraint.map(|constraint| {
                vec![GeneralSubtree { base: constraint, minimum: 0, maximum: None }]
            });
            let permits =
                NameConstraints { permitted_subtrees: subtrees.clone(), excluded_subtrees: None };
            let excludes =
                NameConstraints { permitted_subtrees: None, excluded_subtrees: subtrees };
            assert_eq!(allows(&permits, &name), is_within == Some(true), "{name:?}");
            assert_eq!(allows(&excludes, &name), is_within == Some(false), "{name:?}");
        }
    }
}
