//! Subjects of certificates, and usages of their keys.

use super::role::Role;
use super::x509::{der, encoded};
use crate::support::fields::{list, text};
use der::asn1::{Any, ObjectIdentifier, PrintableStringRef};
use der::flagset::FlagSet;
use der::{Decode, Tag};
use holdfast_contract::{Field, Refusal};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::ext::pkix::KeyUsages;
use x509_cert::name::{Name, RdnSequence, RelativeDistinguishedName};

/// The parts of the subject of a CA's certificate.
pub(super) const SUBJECT_FIELDS: [Field; 8] = [
    list("ou", "Organizational units in the subject."),
    list("organization", "Organizations in the subject."),
    list("country", "Countries in the subject."),
    list("locality", "Localities in the subject."),
    list("province", "Provinces in the subject."),
    list("street_address", "Street addresses in the subject."),
    list("postal_code", "Postal codes in the subject."),
    text(
        "serial_number",
        "Serial number in the subject. The certificate's own one is random.",
    ),
];

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const SERIAL_NUMBER: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.5");
const USER_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("0.9.2342.19200300.100.1.1");

/// Builds a subject. The parts that are the same for all certificates come from the role.
pub(super) fn subject(
    role: &Role,
    common_name: &str,
    serial_number: &str,
    user_ids: &[String],
) -> Result<Name, Refusal> {
    let one = |text: &str| -> Vec<String> {
        if text.is_empty() {
            Vec::new()
        } else {
            vec![text.to_owned()]
        }
    };
    let (common_name, serial_number) = (one(common_name), one(serial_number));
    let user_ids = user_ids.to_vec();
    let parts = [
        ("2.5.4.6", &role.country),
        ("2.5.4.10", &role.organization),
        ("2.5.4.11", &role.ou),
        ("2.5.4.7", &role.locality),
        ("2.5.4.8", &role.province),
        ("2.5.4.9", &role.street_address),
        ("2.5.4.17", &role.postal_code),
        ("2.5.4.3", &common_name),
        ("2.5.4.5", &serial_number),
        ("0.9.2342.19200300.100.1.1", &user_ids),
    ];
    let mut names = RdnSequence::default();
    for (oid, values) in parts {
        let oid = ObjectIdentifier::new_unwrap(oid);
        let mut attributes: Vec<AttributeTypeAndValue> = Vec::new();
        for value in values {
            let tag = if PrintableStringRef::new(value).is_ok() {
                Tag::PrintableString
            } else {
                Tag::Utf8String
            };
            let value = encoded(Any::new(tag, value.as_bytes()))?;
            let attribute = AttributeTypeAndValue { oid, value };
            if !attributes.contains(&attribute) {
                attributes.push(attribute);
            }
        }
        if !attributes.is_empty() {
            names.push(encoded(RelativeDistinguishedName::try_from(attributes))?);
        }
    }
    encoded(Name::from_der(&der(&names)?))
}

fn values(name: &Name, oid: ObjectIdentifier) -> Result<Vec<String>, Refusal> {
    let what = "a part of its subject is not a text";
    let text = |attribute: &AttributeTypeAndValue| {
        let text = std::str::from_utf8(attribute.value.value()).ok();
        let text = text.filter(|text| !text.chars().any(char::is_control));
        text.map(str::to_owned)
            .ok_or_else(|| Refusal::field("csr", what))
    };
    name.iter()
        .filter(|attribute| attribute.oid == oid)
        .map(text)
        .collect()
}

/// The common name, serial number and user ids in the subject of a client's request.
pub(super) fn requested(name: &Name) -> Result<(String, String, Vec<String>), Refusal> {
    let single = |oid| -> Result<String, Refusal> {
        let mut found = values(name, oid)?;
        if found.len() > 1 {
            // Clients disagree on which one counts.
            let what = "its subject has several common names or serial numbers";
            return Err(Refusal::field("csr", what));
        }
        Ok(found.pop().unwrap_or_default())
    };
    Ok((
        single(COMMON_NAME)?,
        single(SERIAL_NUMBER)?,
        values(name, USER_ID)?,
    ))
}

/// The usages of a leaf certificate with these names.
pub(super) fn key_usages(names: &[String]) -> Result<FlagSet<KeyUsages>, Refusal> {
    let usages = any_key_usages(names)?;
    // Some clients would accept such a certificate as that of a CA.
    if !usages.is_disjoint(KeyUsages::KeyCertSign | KeyUsages::CRLSign) {
        let what = "CertSign and CRLSign are only for CAs";
        return Err(Refusal::field("key_usage", what));
    }
    Ok(usages)
}

/// The usages with these names. Case and the prefix `KeyUsage` do not matter.
pub(super) fn any_key_usages(names: &[String]) -> Result<FlagSet<KeyUsages>, Refusal> {
    let mut usages = FlagSet::default();
    for name in names {
        let name = name.trim().to_ascii_lowercase();
        usages |= match name.strip_prefix("keyusage").unwrap_or(&name) {
            "" => continue,
            "digitalsignature" => KeyUsages::DigitalSignature,
            "contentcommitment" | "nonrepudiation" => KeyUsages::NonRepudiation,
            "keyencipherment" => KeyUsages::KeyEncipherment,
            "dataencipherment" => KeyUsages::DataEncipherment,
            "keyagreement" => KeyUsages::KeyAgreement,
            "encipheronly" => KeyUsages::EncipherOnly,
            "decipheronly" => KeyUsages::DecipherOnly,
            "certsign" => KeyUsages::KeyCertSign,
            "crlsign" => KeyUsages::CRLSign,
            _ => return Err(Refusal::field("key_usage", "contains an unknown usage")),
        };
    }
    Ok(usages)
}

/// The extended usages with these names.
pub(super) fn extended_usages(names: &[String]) -> Result<Vec<ObjectIdentifier>, Refusal> {
    let mut usages = Vec::new();
    for name in names {
        let name = name.trim().to_ascii_lowercase();
        usages.push(ObjectIdentifier::new_unwrap(
            match name.strip_prefix("extkeyusage").unwrap_or(&name) {
                "" => continue,
                "any" => "2.5.29.37.0",
                "serverauth" => "1.3.6.1.5.5.7.3.1",
                "clientauth" => "1.3.6.1.5.5.7.3.2",
                "codesigning" => "1.3.6.1.5.5.7.3.3",
                "emailprotection" => "1.3.6.1.5.5.7.3.4",
                "ipsecendsystem" => "1.3.6.1.5.5.7.3.5",
                "ipsectunnel" => "1.3.6.1.5.5.7.3.6",
                "ipsecuser" => "1.3.6.1.5.5.7.3.7",
                "timestamping" => "1.3.6.1.5.5.7.3.8",
                "ocspsigning" => "1.3.6.1.5.5.7.3.9",
                "microsoftservergatedcrypto" => "1.3.6.1.4.1.311.10.3.3",
                "netscapeservergatedcrypto" => "2.16.840.1.113730.4.1",
                "microsoftcommercialcodesigning" => "1.3.6.1.4.1.311.2.1.22",
                "microsoftkernelcodesigning" => "1.3.6.1.4.1.311.61.1.1",
                _ => return Err(Refusal::field("ext_key_usage", "contains an unknown usage")),
            },
        ));
    }
    Ok(usages)
}

/// Parses object identifiers.
pub(super) fn oids(field: &str, texts: &[String]) -> Result<Vec<ObjectIdentifier>, Refusal> {
    let what = "must contain only object identifiers such as 1.2.3";
    let parse =
        |text: &String| ObjectIdentifier::new(text.trim()).map_err(|_| Refusal::field(field, what));
    texts.iter().map(parse).collect()
}

/// All extended usages of a role's certificates.
pub(super) fn role_usages(role: &Role) -> Result<Vec<ObjectIdentifier>, Refusal> {
    let flags = [
        (role.server_flag, "ServerAuth"),
        (role.client_flag, "ClientAuth"),
        (role.code_signing_flag, "CodeSigning"),
        (role.email_protection_flag, "EmailProtection"),
    ];
    let mut names: Vec<String> = Vec::new();
    names.extend(
        flags
            .iter()
            .filter(|(set, _)| *set)
            .map(|(_, name)| (*name).to_owned()),
    );
    names.extend_from_slice(&role.ext_key_usage);
    let mut usages = extended_usages(&names)?;
    usages.extend(oids("ext_key_usage_oids", &role.ext_key_usage_oids)?);
    let mut unique = Vec::new();
    for usage in usages {
        if !unique.contains(&usage) {
            unique.push(usage);
        }
    }
    Ok(unique)
}
