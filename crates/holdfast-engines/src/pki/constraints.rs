//! Name constraints of CA certificates (RFC 5280, section 4.2.1.10).

use super::authority::Ca;
use super::names::{alternative_names, as_written, email, host};
use super::x509::extension;
use crate::support::fields::{flag, list};
use crate::support::input::texts;
use der::asn1::{Ia5String, OctetString};
use holdfast_barrier::FormatGate;
use holdfast_contract::{Context, Field, Fields, Refusal};
use ipnet::IpNet;
use url::Url;
use x509_cert::Certificate;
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

pub(super) const DISABLE_CHECKS: Field = flag(
    "disable_name_constraint_checks",
    "Also issue certificates with names that the name constraints of the chain forbid.",
);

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
pub(super) fn name_constraints(
    fields: &Fields,
    warnings: &mut Vec<String>,
) -> Result<Option<Extension>, Refusal> {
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
    for field in [PERMITTED[3], EXCLUDED[3]] {
        if texts(fields, field.name)?
            .iter()
            .any(|text| text.contains("://"))
        {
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
    let (dot, name) = text
        .strip_prefix('.')
        .map_or(("", text), |name| (".", name));
    Ia5String::new(&format!("{dot}{}", as_written(name, host(name, false)?))).ok()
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
        Ia5String::new(&as_written(text, email(text)?)).ok()
    } else {
        domain(text)
    };
    name.map(GeneralName::Rfc822Name)
}

/// Whole URLs are accepted as in Vault, although they match no host.
fn uri_host(text: &str) -> Option<GeneralName> {
    let name = if text.contains("://") {
        Ia5String::new(text).ok()
    } else {
        domain(text)
    };
    name.map(GeneralName::UniformResourceIdentifier)
}

/// Refuses a certificate that verifiers would reject for its alternative names.
pub(super) fn check(ctx: &Context<'_>, ca: &Ca, extensions: &[Extension]) -> Result<(), Refusal> {
    let mut above = Vec::new();
    for issuer in ca.authority.chain(&ca.issuer).skip(1) {
        above.push(issuer.parsed()?);
    }
    let chain: Vec<&Certificate> = std::iter::once(&ca.certificate).chain(&above).collect();
    // Before format 4, an operator could not switch the check off.
    if chain.iter().all(|issuer| constraints_of(issuer).is_none())
        || ca.authority.unconstrained.contains(&ca.issuer.id)
        || !ctx.txn.supports(FormatGate::PKI_NAME_CONSTRAINT_CHECKS)?
    {
        return Ok(());
    }
    let names = alternative_names(extensions)?
        .map(|names| names.0)
        .unwrap_or_default();
    if has_path_for(&chain, &names) {
        return Ok(());
    }
    Err(Refusal::Invalid(format!(
        "a root or intermediate certificate is not authorized to sign for this name: its name \
         constraints forbid one of the SANs ({} on the issuer skips this check)",
        DISABLE_CHECKS.name
    )))
}

fn constraints_of(issuer: &Certificate) -> Option<NameConstraints> {
    let found = issuer.tbs_certificate().get_extension::<NameConstraints>();
    found.ok().flatten().map(|(_, constraints)| constraints)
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
                .is_none_or(|own| names.iter().all(|name| allows(&own, name)));
    }
    allowed.first() == Some(&true)
}

fn allows(constraints: &NameConstraints, name: &GeneralName) -> bool {
    let results = |subtrees: &Option<Vec<GeneralSubtree>>| -> Vec<bool> {
        let subtrees = subtrees.iter().flatten();
        subtrees
            .filter_map(|subtree| is_within(name, &subtree.base))
            .collect()
    };
    let permitted = results(&constraints.permitted_subtrees);
    (permitted.is_empty() || permitted.contains(&true))
        && !results(&constraints.excluded_subtrees).contains(&true)
}

/// `None` if the subtree constrains another type of name.
fn is_within(name: &GeneralName, base: &GeneralName) -> Option<bool> {
    use GeneralName::{DnsName, IpAddress, Rfc822Name, UniformResourceIdentifier as Uri};
    Some(match (name, base) {
        (DnsName(name), DnsName(base)) => is_in_domain(name.as_str(), base.as_str()),
        (Rfc822Name(name), Rfc822Name(base)) if base.as_str().contains('@') => {
            name.as_str().eq_ignore_ascii_case(base.as_str())
        }
        (Rfc822Name(name), Rfc822Name(base)) => {
            let host = name.as_str().rsplit('@').next().unwrap_or_default();
            is_in_domain(host, base.as_str())
        }
        (Uri(name), Uri(base)) => Url::parse(name.as_str()).is_ok_and(|url| {
            url.host_str()
                .is_some_and(|host| is_in_domain(host, base.as_str()))
        }),
        (IpAddress(name), IpAddress(base)) => {
            let (name, base) = (name.as_bytes(), base.as_bytes());
            let (network, mask) = base.split_at(base.len() / 2);
            name.len() == network.len()
                && (name.iter().zip(network).zip(mask))
                    .all(|((own, other), mask)| (own ^ other) & mask == 0)
        }
        _ => return None,
    })
}

fn is_in_domain(host: &str, domain: &str) -> bool {
    let (host, domain) = (host.to_ascii_lowercase(), domain.to_ascii_lowercase());
    host.strip_suffix(&domain).is_some_and(|rest| {
        domain.is_empty() || domain.starts_with('.') || rest.is_empty() || rest.ends_with('.')
    })
}
