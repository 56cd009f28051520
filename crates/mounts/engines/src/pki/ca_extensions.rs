//! The extensions that make a certificate that of a CA, and restrict it.

use super::constraints::name_constraints;
use super::csr::Csr;
use super::subject::any_key_usages;
use super::x509::{encoded, extension};
use crate::support::input::texts;
use data_encoding::HEXLOWER_PERMISSIVE;
use der::asn1::OctetString;
use der::flagset::FlagSet;
use der::oid::AssociatedOid;
use holdfast_contract::{Fields, Refusal};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{
    BasicConstraints, KeyUsage, KeyUsages, NameConstraints, PolicyConstraints, SubjectKeyIdentifier,
};

/// Maximum size of a requested subject key identifier (`skid`) in bytes.
const SKID_BYTES_MAX: usize = 64;

/// The extensions that the fields ask for. `above` is the path length of the issuing CA. `csr` is
/// the request whose values are used, with its key usages and constraints.
pub(super) fn ca_extensions(
    fields: &Fields,
    above: Option<u8>,
    csr: Option<&Csr>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Extension>, Refusal> {
    let basic = BasicConstraints { ca: true, path_len_constraint: path_length(fields, above)? };
    let mut usages = key_usages(fields, warnings)?;
    let mut constraints = Vec::from_iter(name_constraints(fields, warnings)?);
    if let Some(csr) = csr {
        usages |= csr.key_usage()?.unwrap_or_default();
        for requested in &csr.extensions {
            if ![NameConstraints::OID, PolicyConstraints::OID].contains(&requested.extn_id) {
                continue;
            }
            // A certificate has each extension once, and neither restriction may be dropped.
            if constraints.iter().any(|other| other.extn_id == requested.extn_id) {
                let what = "has constraints of its own; leave out the permitted_ and excluded_ fields, or use_csr_values";
                return Err(Refusal::field("csr", what));
            }
            constraints.push(requested.clone());
        }
    }
    let mut extensions = vec![extension(true, &basic)?, extension(true, &KeyUsage(usages))?];
    extensions.extend(constraints);
    extensions.extend(subject_key_id(fields)?);
    Ok(extensions)
}

fn path_length(fields: &Fields, above: Option<u8>) -> Result<Option<u8>, Refusal> {
    let wrong = || {
        Refusal::field(
            "max_path_length",
            "must be -1 or 0 to 255, and less than that of the issuer",
        )
    };
    let given = fields
        .integer("max_path_length")
        .filter(|length| *length != -1)
        .map(u8::try_from)
        .transpose()
        .map_err(|_| wrong())?;
    let last = || {
        let what = "the signing certificate has a max path length of zero, and cannot issue further CA certificates";
        Refusal::field("max_path_length", what)
    };
    let limit = above.map(|above| above.checked_sub(1).ok_or_else(last)).transpose()?;
    match (given, limit) {
        (Some(given), Some(limit)) if given > limit => Err(wrong()),
        (given, limit) => Ok(given.or(limit)),
    }
}

fn key_usages(fields: &Fields, warnings: &mut Vec<String>) -> Result<FlagSet<KeyUsages>, Refusal> {
    let required = KeyUsages::KeyCertSign | KeyUsages::CRLSign;
    let possible = required | KeyUsages::DigitalSignature;
    let wanted = any_key_usages(texts(fields, "key_usage")?)?;
    if !possible.contains(wanted) {
        let text = "key_usage: a CA gets only CertSign, CRLSign and DigitalSignature; the others were left out";
        warnings.push(text.to_owned());
    }
    Ok(required | (wanted & possible))
}

fn subject_key_id(fields: &Fields) -> Result<Option<Extension>, Refusal> {
    let digits = fields.text("skid").unwrap_or_default().replace(':', "");
    if digits.is_empty() {
        return Ok(None);
    }
    let id = HEXLOWER_PERMISSIVE
        .decode(digits.as_bytes())
        .ok()
        .filter(|id| id.len() <= SKID_BYTES_MAX)
        .ok_or_else(|| {
            Refusal::field("skid", "must be at most 64 bytes in hexadecimal, such as 1f:02")
        })?;
    extension(false, &SubjectKeyIdentifier(encoded(OctetString::new(id))?)).map(Some)
}
