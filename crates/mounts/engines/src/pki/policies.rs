//! Certificate policies (RFC 5280, section 4.2.1.4). A role stores each as an OID, or as a JSON
//! object with its qualifiers.

use super::x509::{encoded, extension};
use der::asn1::{Any, Ia5String, ObjectIdentifier};
use holdfast_contract::Refusal;
use serde::{Deserialize, Serialize};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::CertificatePolicies;
use x509_cert::ext::pkix::certpolicy::{PolicyInformation, PolicyQualifierInfo};

pub(super) const FIELD: &str = "policy_identifiers";
const CPS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.2.1");
const USER_NOTICE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.2.2");

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Policy {
    oid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    cps: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    notice: String,
}

fn wrong() -> Refusal {
    let what = "must contain only object identifiers such as 1.2.3, or JSON objects with oid and \
                optionally cps (a URL in ASCII) and notice";
    Refusal::field(FIELD, what)
}

pub(super) fn is_json(entry: &str) -> bool {
    entry.trim_start().starts_with('{')
}

/// The entries of the field. A single string is a JSON array, a JSON object, or OIDs with commas.
pub(super) fn entries(given: &[String]) -> Result<Vec<String>, Refusal> {
    match given {
        [array] if array.trim_start().starts_with('[') => {
            let policies: Vec<Policy> = serde_json::from_str(array).map_err(|_| wrong())?;
            let text = |policy| serde_json::to_string(policy).map_err(|_| wrong());
            policies.iter().map(text).collect()
        }
        [oids] if !is_json(oids) => {
            let oids = oids.split(',').map(str::trim).filter(|oid| !oid.is_empty());
            Ok(oids.map(str::to_owned).collect())
        }
        _ => Ok(given.to_vec()),
    }
}

fn information(entry: &str) -> Result<PolicyInformation, Refusal> {
    let policy = if is_json(entry) {
        serde_json::from_str(entry).map_err(|_| wrong())?
    } else {
        Policy { oid: entry.to_owned(), ..Policy::default() }
    };
    let mut qualifiers = Vec::new();
    if !policy.cps.is_empty() {
        let url = Ia5String::new(&policy.cps).map_err(|_| wrong())?;
        qualifiers.push(PolicyQualifierInfo {
            policy_qualifier_id: CPS,
            qualifier: Some(encoded(Any::encode_from(&url))?),
        });
    }
    if !policy.notice.is_empty() {
        // A UserNotice with only its explicit text.
        qualifiers.push(PolicyQualifierInfo {
            policy_qualifier_id: USER_NOTICE,
            qualifier: Some(encoded(Any::encode_from(&vec![policy.notice]))?),
        });
    }
    Ok(PolicyInformation {
        policy_identifier: ObjectIdentifier::new(policy.oid.trim()).map_err(|_| wrong())?,
        policy_qualifiers: (!qualifiers.is_empty()).then_some(qualifiers),
    })
}

/// The extension with a role's policies; `None` if it has none.
pub(super) fn policies_extension(entries: &[String]) -> Result<Option<Extension>, Refusal> {
    if entries.is_empty() {
        return Ok(None);
    }
    let policies = entries.iter().map(|entry| information(entry));
    let policies = CertificatePolicies(policies.collect::<Result<_, _>>()?);
    extension(false, &policies).map(Some)
}
