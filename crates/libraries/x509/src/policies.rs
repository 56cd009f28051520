//! Certificate policies (RFC 5280, section 6.1). Any policy is acceptable, so only the last level of the policy tree matters.

use std::collections::BTreeSet;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;

/// `anyPolicy`, 2.5.29.32.0.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0x00];

/// The extensions of a certificate about policies. The numbers count the certificates below it until a rule applies.
#[derive(Default)]
struct Rules<'a> {
    policies: Vec<&'a [u8]>,
    /// The issuer's policy and the subject's.
    mappings: Vec<(&'a [u8], &'a [u8])>,
    require_explicit: Option<u32>,
    inhibit_mapping: Option<u32>,
    inhibit_any: Option<u32>,
}

impl<'a> Rules<'a> {
    fn of(certificate: &'a X509Certificate<'_>) -> Self {
        let mut rules = Self::default();
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::CertificatePolicies(list) => {
                    rules.policies = list.iter().map(|it| it.policy_id.as_bytes()).collect();
                }
                ParsedExtension::PolicyMappings(list) => {
                    for it in &list.mappings {
                        let (from, to) = (&it.issuer_domain_policy, &it.subject_domain_policy);
                        rules.mappings.push((from.as_bytes(), to.as_bytes()));
                    }
                }
                ParsedExtension::PolicyConstraints(constraints) => {
                    rules.require_explicit = constraints.require_explicit_policy;
                    rules.inhibit_mapping = constraints.inhibit_policy_mapping;
                }
                ParsedExtension::InhibitAnyPolicy(it) => rules.inhibit_any = Some(it.skip_certs),
                _ => {}
            }
        }
        rules
    }
}

/// Whether a policy is valid for the whole path, or none is required. The path begins with the peer's certificate, and does
/// not contain the trust anchor.
pub(super) fn hold(path: &[&X509Certificate<'_>]) -> bool {
    let (mut explicit, mut mapping, mut any) = (u32::MAX, u32::MAX, u32::MAX);
    let mut expected = BTreeSet::from([ANY]);
    for (at, certificate) in path.iter().enumerate().rev() {
        let rules = Rules::of(certificate);
        let is_self_issued = certificate.subject().as_raw() == certificate.issuer().as_raw();
        let is_in =
            |set: &BTreeSet<&[u8]>, policy: &[u8]| set.contains(policy) || set.contains(ANY);
        let mut valid: BTreeSet<&[u8]> = rules.policies.iter().copied().collect();
        let has_any = valid.remove(ANY);
        valid.retain(|policy| is_in(&expected, policy));
        if has_any && (any > 0 || at > 0 && is_self_issued) {
            valid.append(&mut expected);
        }
        if at == 0 {
            return !valid.is_empty() || explicit > 1 && rules.require_explicit != Some(0);
        }
        expected.clone_from(&valid);
        for (from, to) in &rules.mappings {
            if *from == ANY || *to == ANY {
                return false;
            }
            expected.remove(from);
        }
        let allowed = rules.mappings.iter().filter(|(from, _)| mapping > 0 && is_in(&valid, from));
        expected.extend(allowed.map(|(_, to)| *to));
        for (left, own) in [
            (&mut explicit, rules.require_explicit),
            (&mut mapping, rules.inhibit_mapping),
            (&mut any, rules.inhibit_any),
        ] {
            *left = (left.saturating_sub(u32::from(!is_self_issued))).min(own.unwrap_or(u32::MAX));
        }
    }
    false
}
