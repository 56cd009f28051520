//! Name constraints (RFC 5280, section 4.2.1.10). A name that cannot be compared with a constraint of its type violates it.

use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::x509::{RelativeDistinguishedName, X509Name};

/// Maximum number of comparisons of a certificate's names with the name constraints of a CA.
const COMPARISONS_MAX: usize = 100_000;

/// Whether the constraints of each CA allow all certificates below it. The path begins with the peer's certificate.
pub(super) fn hold(path: &[&X509Certificate<'_>]) -> bool {
    let holds = |at: usize| {
        let constraints = path[at].get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS);
        let Some(extension) = constraints.ok()? else {
            return Some(true);
        };
        let subtrees = subtrees(extension.value)?;
        for (below, certificate) in path[..at].iter().enumerate() {
            if below > 0 && certificate.subject().as_raw() == certificate.issuer().as_raw() {
                continue;
            }
            let names = names(certificate, below == 0)?;
            if names.len() * subtrees.len() > COMPARISONS_MAX
                || !names.iter().all(|name| allow(&subtrees, name))
            {
                return None;
            }
        }
        Some(true)
    };
    (1..path.len()).all(|at| holds(at) == Some(true))
}

struct Subtree<'a> {
    base: GeneralName<'a>,
    is_excluded: bool,
}

fn elements(mut der: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut found = Vec::new();
    while !der.is_empty() {
        let (rest, element) = Any::from_der(der).ok()?;
        found.push(element);
        der = rest;
    }
    Some(found)
}

/// The library's parser skips what it does not understand, which would lift a constraint.
fn subtrees(extension: &[u8]) -> Option<Vec<Subtree<'_>>> {
    let [whole] = <[Any<'_>; 1]>::try_from(elements(extension)?).ok()?;
    let mut found = Vec::new();
    for list in elements(whole.data)? {
        let is_excluded = *[false, true].get(list.tag().0 as usize)?;
        for subtree in elements(list.data)? {
            // The profile forbids `minimum` and `maximum`.
            let [base] = <[Any<'_>; 1]>::try_from(elements(subtree.data)?).ok()?;
            let base = GeneralName::try_from(base).ok().filter(is_valid)?;
            found.push(Subtree { base, is_excluded });
        }
    }
    Some(found)
}

const fn is_valid(name: &GeneralName<'_>) -> bool {
    !matches!(name, GeneralName::Invalid(..))
}

/// The SANs, and the names in the subject that OpenSSL treats like them.
fn names<'a>(certificate: &'a X509Certificate<'_>, is_leaf: bool) -> Option<Vec<GeneralName<'a>>> {
    let (subject, mut names) = (certificate.subject(), Vec::new());
    if let Some(found) = certificate.subject_alternative_name().ok()? {
        names.extend(found.value.general_names.iter().cloned());
    }
    let has_host = names.iter().any(|it| matches!(it, GeneralName::DNSName(_)));
    if is_leaf && !has_host {
        let texts = subject.iter_common_name().filter_map(|it| it.as_str().ok());
        let hosts = texts.filter(|text| text.contains('.') && is_host(text.trim_end_matches('.')));
        names.extend(hosts.map(GeneralName::DNSName));
    }
    for address in subject.iter_email() {
        names.push(GeneralName::RFC822Name(address.as_str().unwrap_or("")));
    }
    if subject.iter().next().is_some() {
        names.push(GeneralName::DirectoryName(subject.clone()));
    }
    names.iter().all(is_valid).then_some(names)
}

fn allow(subtrees: &[Subtree<'_>], name: &GeneralName<'_>) -> bool {
    let has_type = |subtree: &&Subtree<'_>| match (name, &subtree.base) {
        (GeneralName::OtherName(own, _), GeneralName::OtherName(base, _)) => {
            own.as_bytes() == base.as_bytes()
        }
        (name, base) => std::mem::discriminant(name) == std::mem::discriminant(base),
    };
    let mut is_permitted = None;
    for subtree in subtrees.iter().filter(has_type) {
        let is_within = is_within(name, &subtree.base);
        if !subtree.is_excluded {
            *is_permitted.get_or_insert(false) |= is_within == Some(true);
        } else if is_within != Some(false) {
            return false;
        }
    }
    is_permitted != Some(false)
}

/// `None` if the name is malformed, or verifiers disagree about it. It is then neither permitted nor outside an exclusion.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    use GeneralName::{DNSName, DirectoryName, IPAddress, RFC822Name, URI};
    match (name, base) {
        (DNSName(name), DNSName(base)) => {
            let is_within = is_in_domain(name, base)?;
            // `*.example.com` is also valid for `a.example.com`.
            let covers_base =
                (name.split_once('.').zip(base.split_once('.'))).is_some_and(|(own, base)| {
                    own.0.contains('*') && own.1.eq_ignore_ascii_case(base.1)
                });
            (is_within || !covers_base).then_some(is_within)
        }
        (RFC822Name(name), RFC822Name(base)) => {
            let (user, host) = name.split_once('@').filter(|(user, _)| !user.contains('"'))?;
            let Some((base_user, base_host)) = base.split_once('@') else {
                return is_on_host(host, base);
            };
            let is_similar = user.eq_ignore_ascii_case(base_user) && is_on_host(host, base_host)?;
            (!is_similar || user == base_user).then_some(is_similar)
        }
        (URI(name), URI(base)) => is_on_host(uri_host(name)?, base),
        (IPAddress(address), IPAddress(range)) => {
            let (network, mask) = range.split_at(range.len() / 2);
            let is_mapped = address.starts_with(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff]);
            let is_formed = matches!((address.len(), range.len()), (4 | 16, 8 | 32)) && !is_mapped;
            let mut bytes = address.iter().zip(network).zip(mask);
            let is_same = bytes.all(|((own, base), mask)| own & mask == base & mask);
            is_formed.then_some(address.len() == network.len() && is_same)
        }
        (DirectoryName(name), DirectoryName(base)) => begins_with(name, base),
        _ => None,
    }
}

fn is_host(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_*".contains(c);
    let is_label = |label: &str| !label.is_empty() && label.chars().all(is_allowed);
    text.split('.').all(is_label)
}

/// Whether a host is a domain or below it. A leading dot excludes the domain itself.
fn is_in_domain(host: &str, domain: &str) -> Option<bool> {
    let (host, domain) = (host.to_ascii_lowercase(), domain.to_ascii_lowercase());
    let parent = domain.strip_prefix('.').unwrap_or(&domain);
    (is_host(&host) && (domain.is_empty() || is_host(parent)))
        .then(|| domain.is_empty() || host == domain || host.ends_with(&format!(".{parent}")))
}

/// For URIs and email addresses, a constraint without a leading dot is one host. Go also includes those below it.
fn is_on_host(host: &str, base: &str) -> Option<bool> {
    let is_within = is_in_domain(host, base).filter(|_| !host.contains('*'))?;
    let is_clear = base.is_empty() || base.starts_with('.') || host.eq_ignore_ascii_case(base);
    (is_clear || !is_within).then_some(is_within)
}

/// The host name in a URI. `None` if it has a user, an address or no host.
fn uri_host(uri: &str) -> Option<&str> {
    let (_, rest) = uri.split_once(':')?;
    let authority = rest.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
    let is_number = |text: &str| text.chars().all(|c| c.is_ascii_digit());
    (is_number(port) && !is_number(host.rsplit('.').next()?)).then_some(host)
}

fn begins_with(name: &X509Name<'_>, base: &X509Name<'_>) -> Option<bool> {
    let folded = |part: &RelativeDistinguishedName<'_>| {
        let mut attributes = Vec::new();
        for attribute in part.iter() {
            let words: Vec<&str> = attribute.as_str().ok()?.split_whitespace().collect();
            let kind = attribute.attr_type().as_bytes().to_vec();
            attributes.push((kind, words.join(" ").to_lowercase()));
        }
        attributes.sort_unstable();
        Some(attributes)
    };
    for (own, base) in name.iter().zip(base.iter()) {
        if own != base && folded(own)? != folded(base)? {
            return Some(false);
        }
    }
    Some(name.iter().count() >= base.iter().count())
}
