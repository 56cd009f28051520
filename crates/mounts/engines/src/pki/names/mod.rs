//! Names in certificates, and the check whether a role allows them.
//!
//! Every name that a certificate contains passes through [`Names`], whether it comes from a field or from a client's
//! request for a certificate. Names keep their case, and are normalised to be compared. A host name loses its final
//! dot, and an address among host names becomes an IP SAN. A form that some client could read differently is refused: a
//! host name that ends in a number, a URI with a user name, a wildcard in an unusual place.

use super::role::Role;
use crate::support::identity_template;
use der::asn1::{Any, Ia5String, ObjectIdentifier};
use der::{Decode, Tag};
use holdfast_contract::pattern::matches;
use holdfast_contract::{Context, Refusal, contains_networks};
use std::collections::BTreeSet;
use std::net::IpAddr;
use url::{Host, Url};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::{GeneralName, OtherName};

/// Maximum number of names in a certificate.
const NAMES_MAX: usize = 4096;
/// Maximum size of a URI SAN or other SAN in bytes.
const NAME_BYTES_MAX: usize = 2048;
/// Characters of identity values that could extend a domain or URI pattern.
const FORBIDDEN: &[char] = &['*', '/', '@', ':', '?', '#', '\\'];

/// The alternative names of a certificate.
#[derive(Clone, Default, Debug, PartialEq, Eq)]
pub(super) struct Names {
    pub(super) dns: Vec<String>,
    pub(super) emails: Vec<String>,
    pub(super) ips: Vec<IpAddr>,
    pub(super) uris: Vec<String>,
    /// Object identifiers with text values.
    pub(super) others: Vec<(String, String)>,
    /// A CSR had names of further types, which were left out.
    pub(super) has_unsupported: bool,
}

fn add<T: PartialEq>(list: &mut Vec<T>, value: T) {
    if !list.contains(&value) {
        list.push(value);
    }
}

/// Normalises a host name. A wildcard is accepted in the first label. `strict` accepts only letters, digits and hyphens.
pub(super) fn host(text: &str, strict: bool) -> Option<String> {
    let name = if text.is_ascii() {
        text.to_ascii_lowercase()
    } else if text.contains(['%', '*']) {
        return None;
    } else {
        match Host::parse(text) {
            Ok(Host::Domain(name)) => name,
            _ => return None,
        }
    };
    let labels: Vec<&str> = name.split('.').collect();
    let (first, last) = (*labels.first()?, *labels.last()?);
    let wildcard = first.contains('*');
    let usual = |label: &&str| {
        let allowed = |c: char| match c {
            'a'..='z' | '0'..='9' | '-' | '*' => true,
            '@' | '/' | '\\' | ':' | ',' | '%' | '#' | '?' => false,
            other => !strict && other.is_ascii_graphic(),
        };
        let ends = !strict || !label.starts_with('-') && !label.ends_with('-');
        (1..=63).contains(&label.len()) && label.chars().all(allowed) && ends
    };
    // Clients read such names as IPv4 addresses.
    let number = last.chars().all(|c| c.is_ascii_digit()) || last.starts_with("0x");
    let stars = name.matches('*').count();
    let valid_wildcard = stars == 1 && labels.len() > 1 && !first.starts_with("xn--");
    let valid = name.len() <= 253
        && labels.iter().all(usual)
        && !number
        && (stars == 0 || wildcard && valid_wildcard);
    valid.then_some(name)
}

/// A host name as certificates have it (RFC 5280, section 4.2.1.6).
pub(super) fn without_final_dot(text: &str) -> &str {
    text.strip_suffix('.').unwrap_or(text)
}

/// A name for an error. Certificates are public, but what cannot be a name may have been pasted by mistake.
fn quoted(name: &str) -> String {
    if name.len() > 256 || name.contains('\n') || name.contains(':') && name.contains('@') {
        return format!("a name of {} bytes", name.len());
    }
    format!("{name:?}")
}

fn invalid(field: &str, what: &str, name: &str) -> Refusal {
    Refusal::field(field, &format!("{what}: {}", quoted(name)))
}

/// Normalises an email address.
pub(super) fn email(text: &str) -> Option<String> {
    let (user, domain) = text.split_once('@')?;
    let allowed = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~.".contains(c);
    let dots = user.starts_with('.') || user.ends_with('.') || user.contains("..");
    let domain = host(domain, true).filter(|domain| !domain.contains('*'))?;
    let valid = (1..=64).contains(&user.len()) && user.chars().all(allowed) && !dots;
    valid.then(|| format!("{user}@{domain}"))
}

/// The form of a valid name in a certificate: as written, unless it needs its ASCII form.
pub(super) fn as_written(text: &str, normal: String) -> String {
    if text.is_ascii() { text.to_owned() } else { normal }
}

/// Checks a URI. It must be in its normal form, so that all clients read the same host.
fn uri(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    let normal = url.as_str() == text || url.as_str().strip_suffix('/') == Some(text);
    let plain = url.username().is_empty() && url.password().is_none();
    (normal && plain && text.len() <= NAME_BYTES_MAX).then(|| text.to_owned())
}

/// Whether a URI matches a pattern. A `*` in the host does not match beyond it, unless it is the end of the pattern.
fn uri_matches(pattern: &str, uri: &str) -> bool {
    if pattern == "*" {
        return true;
    }
    let parts = |text: &str| {
        let (scheme, rest) = text.split_once("://")?;
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let (host, path) = rest.split_at(end);
        Some((scheme.to_owned(), host.to_owned(), path.to_owned()))
    };
    match (parts(pattern), parts(uri)) {
        (Some((scheme, host, path)), Some((own_scheme, own_host, own_path))) => {
            let any_path = path.is_empty() && host.ends_with('*');
            scheme == own_scheme
                && matches(&host, &own_host)
                && (any_path || matches(&path, &own_path))
        }
        (None, None) => matches(pattern, uri),
        _ => false,
    }
}

impl Names {
    /// Adds a host name, IP address or email address, as in the field `alt_names`.
    pub(super) fn add_text(
        &mut self,
        field: &str,
        text: &str,
        strict: bool,
    ) -> Result<(), Refusal> {
        let text = text.trim();
        if text.contains('@') {
            let what = "an email address is not valid";
            let found = email(text).ok_or_else(|| invalid(field, what, text))?;
            add(&mut self.emails, as_written(text, found));
            return Ok(());
        }
        self.add_host(field, text, strict)
    }

    /// Clients look for an address only among the IP SANs.
    fn add_host(&mut self, field: &str, text: &str, strict: bool) -> Result<(), Refusal> {
        if let Ok(ip) = text.parse::<IpAddr>() {
            add(&mut self.ips, ip);
            return Ok(());
        }
        let name = without_final_dot(text);
        let what = match name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            true => {
                "a host name is not valid; unlike Vault, Holdfast refuses a number, which clients can take for an address: write the address in full"
            }
            false => "a host name is not valid",
        };
        let found = host(name, strict).ok_or_else(|| invalid(field, what, text))?;
        add(&mut self.dns, as_written(name, found));
        Ok(())
    }

    pub(super) fn add_ip(&mut self, text: &str) -> Result<(), Refusal> {
        let found = text.trim().parse::<IpAddr>();
        let what = "contains something that is not an IP address";
        let found = found.map_err(|_| invalid("ip_sans", what, text))?;
        add(&mut self.ips, found);
        Ok(())
    }

    pub(super) fn add_uri(&mut self, text: &str) -> Result<(), Refusal> {
        let what = "a URI is not valid, not in normal form, or contains a user name; unlike Vault, Holdfast needs a lower-case scheme and no `.` or `..` segments";
        let found = uri(text.trim()).ok_or_else(|| invalid("uri_sans", what, text))?;
        add(&mut self.uris, found);
        Ok(())
    }

    /// Adds a name of the form `OID;UTF8:VALUE`.
    pub(super) fn add_other(&mut self, text: &str) -> Result<(), Refusal> {
        let what = "must contain entries of the form OID;UTF8:VALUE";
        let found = other(text).ok_or_else(|| Refusal::field("other_sans", what))?;
        add(&mut self.others, found);
        Ok(())
    }

    /// Adds the names of a client's request for a certificate.
    pub(super) fn add_requested(
        &mut self,
        names: &SubjectAltName,
        strict: bool,
    ) -> Result<(), Refusal> {
        for name in &names.0 {
            match name {
                GeneralName::DnsName(text) => self.add_host("csr", text.as_str(), strict)?,
                GeneralName::Rfc822Name(text) => {
                    let what = "an email address is not valid";
                    email(text.as_str()).ok_or_else(|| invalid("csr", what, text.as_str()))?;
                    add(&mut self.emails, text.as_str().to_owned());
                }
                GeneralName::UniformResourceIdentifier(text) => self.add_uri(text.as_str())?,
                GeneralName::IpAddress(bytes) => {
                    let bytes = bytes.as_bytes();
                    let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                    let found = short.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                    let what = "an IP address is not valid";
                    let found = found.map_err(|_| Refusal::field("csr", what))?;
                    add(&mut self.ips, found);
                }
                GeneralName::OtherName(other) => {
                    let what = "other names must have the type UTF8String";
                    let text = other
                        .value
                        .decode_as::<String>()
                        .map_err(|_| Refusal::field("csr", what))?;
                    add(&mut self.others, (other.type_id.to_string(), text));
                }
                _ => self.has_unsupported = true,
            }
        }
        Ok(())
    }

    fn count(&self) -> usize {
        let texts = self.dns.len() + self.emails.len() + self.uris.len();
        texts + self.ips.len() + self.others.len()
    }

    /// The extension with the names, in Vault's order; `None` without names.
    pub(super) fn extension(&self) -> Result<Option<SubjectAltName>, Refusal> {
        let broken = |_| Refusal::Internal("a name has no DER form");
        let text = |text: &String| Ia5String::new(text).map_err(broken);
        let mut names = Vec::new();
        for (oid, value) in &self.others {
            names.push(GeneralName::OtherName(OtherName {
                type_id: ObjectIdentifier::new(oid)
                    .map_err(|_| Refusal::Internal("an object identifier is not valid"))?,
                value: Any::new(Tag::Utf8String, value.as_bytes()).map_err(broken)?,
            }));
        }
        for name in BTreeSet::from_iter(&self.dns) {
            names.push(GeneralName::DnsName(text(name)?));
        }
        for name in BTreeSet::from_iter(&self.emails) {
            names.push(GeneralName::Rfc822Name(text(name)?));
        }
        names.extend(self.ips.iter().map(|ip| GeneralName::from(ip.to_canonical())));
        for name in &self.uris {
            names.push(GeneralName::UniformResourceIdentifier(text(name)?));
        }
        Ok((!names.is_empty()).then_some(SubjectAltName(names)))
    }
}

/// Splits `OID;UTF8:VALUE`.
pub(super) fn other(text: &str) -> Option<(String, String)> {
    let (oid, value) = text.trim().split_once(';')?;
    let (kind, value) = value.split_once(':')?;
    let known = kind.eq_ignore_ascii_case("utf8") || kind.eq_ignore_ascii_case("utf-8");
    let valid = known && ObjectIdentifier::new(oid).is_ok() && value.len() <= NAME_BYTES_MAX;
    valid.then(|| (oid.to_owned(), value.to_owned()))
}

/// The names that a role allows to a caller.
pub(super) struct Rules<'a> {
    role: &'a Role,
    domains: Vec<String>,
    uris: Vec<String>,
}

impl<'a> Rules<'a> {
    pub(super) fn new(ctx: &Context<'_>, role: &'a Role) -> Self {
        let identity = ctx.caller.and_then(|caller| caller.identity.as_deref());
        let filled = |list: &[String], template: bool| -> Vec<String> {
            let fill = |text: &String| {
                if template {
                    identity_template::fill(text, identity, FORBIDDEN)
                } else {
                    Some(text.clone())
                }
            };
            list.iter().filter_map(fill).collect()
        };
        let domains = filled(&role.allowed_domains, role.allowed_domains_template);
        let normal = |text: String| text.trim_end_matches('.').to_lowercase();
        Self {
            role,
            domains: domains.into_iter().map(normal).filter(|text| !text.is_empty()).collect(),
            uris: filled(&role.allowed_uri_sans, role.allowed_uri_sans_template),
        }
    }

    /// Checks all names.
    pub(super) fn check(&self, names: &Names) -> Result<(), Refusal> {
        let refuse = |what: &str, name: &str| {
            let name = quoted(name);
            let text = format!(
                "the role does not allow one of the requested {what} (subject alternate name not allowed by this role): {name}"
            );
            Err(Refusal::Invalid(text))
        };
        if names.count() > NAMES_MAX {
            let text = format!("a certificate has at most {NAMES_MAX} names");
            return Err(Refusal::Invalid(text));
        }
        if let Some(name) = names.dns.iter().find(|name| !self.allows_host(name)) {
            return refuse("host names", name);
        }
        if let Some(name) = names.emails.iter().find(|name| !self.allows_email(name)) {
            return refuse("email addresses", name);
        }
        if let Some(ip) = names.ips.iter().find(|ip| !self.allows_ip(**ip)) {
            let what = "IP addresses, by its allow_ip_sans or allowed_ip_sans_cidr";
            return refuse(what, &ip.to_string());
        }
        let allows = |uri: &String| self.uris.iter().any(|rule| uri_matches(rule, uri));
        if let Some(uri) = names.uris.iter().find(|uri| !allows(uri)) {
            return refuse("URIs", uri);
        }
        let mut others = names.others.iter();
        if let Some((oid, _)) = others.find(|(oid, value)| !self.allows_other(oid, value)) {
            return refuse("other names", oid);
        }
        Ok(())
    }

    fn allows_host(&self, name: &str) -> bool {
        let role = self.role;
        let lower = name.to_lowercase();
        let name = lower.as_str();
        let (first, parent) = name.split_once('.').unwrap_or((name, ""));
        let wildcard = first.contains('*');
        if wildcard && !role.allow_wildcard_certificates {
            return false;
        }
        let top = name.rsplit('.').next().filter(|_| role.allow_subdomains);
        let is_local = ["localhost", "localdomain"].contains(&top.unwrap_or(name));
        if role.allow_any_name || role.allow_localhost && is_local {
            return true;
        }
        self.domains.iter().any(|domain| {
            let below = |name: &str| {
                let rest = name.strip_suffix(domain.as_str());
                rest.is_some_and(|rest| rest.len() > 1 && rest.ends_with('.'))
            };
            // A wildcard stands for the names directly below its parent.
            let subdomain = below(name) && (!wildcard || parent == domain || below(parent));
            role.allow_bare_domains && name == domain
                || role.allow_subdomains && subdomain
                || role.allow_glob_domains && domain.contains('*') && matches(domain, name)
        })
    }

    fn allows_email(&self, address: &str) -> bool {
        let (role, address) = (self.role, address.to_ascii_lowercase());
        let whole = |rule: &String| {
            role.allow_bare_domains && *rule == address
                || role.allow_glob_domains
                    && rule.contains('@')
                    && rule.contains('*')
                    && matches(rule, &address)
        };
        let host = address.split_once('@').map_or("", |(_, host)| host);
        self.allows_host(host) || self.domains.iter().any(whole)
    }

    fn allows_ip(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical().to_string();
        self.role.allow_ip_sans && contains_networks(&self.role.allowed_ip_sans_cidr, &[ip])
    }

    fn allows_other(&self, oid: &str, value: &str) -> bool {
        self.role.allowed_other_sans.iter().any(|rule| {
            let own = other(rule);
            rule == "*" || own.is_some_and(|(own, rule)| own == oid && matches(&rule, value))
        })
    }

    /// An address among host names must also be allowed as one, or it would evade a policy that denies `ip_sans`.
    pub(super) fn check_address_as_host(&self, field: &str, text: &str) -> Result<(), Refusal> {
        if text.parse::<IpAddr>().is_ok() && !self.allows_host(text) {
            let what = "an address is not allowed by this role as a host name; put it in ip_sans";
            return Err(invalid(field, what, text));
        }
        Ok(())
    }

    /// Checks a common name, and adds it to the alternative names if it is one.
    pub(super) fn common_name(
        &self,
        names: &mut Names,
        text: &str,
        add_it: bool,
    ) -> Result<(), Refusal> {
        let refuse = |what: &str| Err(invalid("common_name", what, text));
        if text.len() > 256 || text.chars().any(char::is_control) {
            return refuse("is too long or has control characters");
        }
        let role = self.role;
        let validations = |kind: &str| role.cn_validations.iter().any(|known| known == kind);
        let mut own = Names::default();
        if own.add_text("common_name", text, role.enforce_hostnames).is_err() {
            own = Names::default();
            // A device number is well-formed, but clients would read it as an address in a SAN.
            let is_formed =
                !role.enforce_hostnames || text.chars().all(|c| c.is_ascii_alphanumeric());
            let is_listed =
                validations("hostname") && !text.contains(['*', '@']) && self.allows_host(text);
            let has_other_wildcard = text.split_once('*').is_some_and(|(before, after)| {
                !role.allow_wildcard_certificates || before.contains('.') || after.contains('*')
            });
            let kind = if text.contains('@') { "email" } else { "hostname" };
            let is_any = role.allow_any_name && validations(kind) && !has_other_wildcard;
            let is_allowed = is_formed && (is_any || is_listed);
            if !validations("disabled") && !is_allowed {
                return refuse(
                    "must be a host name or email address: common name not allowed by this role (see its cn_validations)",
                );
            }
        }
        if !validations("disabled") {
            let wrong_kind = !own.emails.is_empty() && !validations("email")
                || !own.dns.is_empty() && !validations("hostname")
                || !own.ips.is_empty() && !self.allows_host(text);
            if wrong_kind || self.check(&own).is_err() {
                return refuse("is not allowed by this role");
            }
        }
        if add_it {
            own.dns.into_iter().for_each(|name| add(&mut names.dns, name));
            own.emails.into_iter().for_each(|name| add(&mut names.emails, name));
            own.ips.into_iter().for_each(|ip| add(&mut names.ips, ip));
        }
        Ok(())
    }
}

/// The alternative names in the extensions of a request or certificate.
pub(super) fn alternative_names(
    extensions: &[x509_cert::ext::Extension],
) -> Result<Option<SubjectAltName>, Refusal> {
    let oid = x509_cert::ext::pkix::ID_CE_SUBJECT_ALT_NAME;
    let mut found = extensions.iter().filter(|extension| extension.extn_id == oid);
    let Some(first) = found.next() else {
        return Ok(None);
    };
    let names = SubjectAltName::from_der(first.extn_value.as_bytes())
        .ok()
        .filter(|_| found.next().is_none());
    let what = "its alternative names are not valid";
    names.map(Some).ok_or_else(|| Refusal::field("csr", what))
}

#[cfg(test)]
mod tests;
