//! Subjects of certificates, and usages of their keys.

use super::role::Role;
use super::x509::{der, encoded};
use crate::support::fields::{list, text};
use der::asn1::{Any, ObjectIdentifier, PrintableStringRef};
use der::flagset::FlagSet;
use der::{Decode, Tag, Tagged};
use holdfast_contract::{Field, Refusal};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::ext::pkix::KeyUsages;
use x509_cert::name::{Name, RdnSequence, RelativeDistinguishedName};

/// The values of `subject_order`. A role stores [`LEGACY`] as an empty text.
pub(super) const VAULT: &str = "vault";
pub(super) const LEGACY: &str = "legacy";

pub(super) const SUBJECT_ORDER: Field = text(
    "subject_order",
    "Order of the subject: `vault` (C, ST, L, street, postal code, O, OU, CN) or `legacy` (C, O, OU, L, ST, street, postal code, CN). By default, existing roles and CAs keep theirs, and new ones get `vault`.",
).one_of(&["vault", "legacy"]);

/// The parts of the subject of a CA's certificate.
pub(super) const SUBJECT_FIELDS: [Field; 9] = [
    SUBJECT_ORDER,
    list("ou", "Organizational units in the subject."),
    list("organization", "Organizations in the subject."),
    list("country", "Countries in the subject."),
    list("locality", "Localities in the subject."),
    list("province", "Provinces in the subject."),
    list("street_address", "Street addresses in the subject."),
    list("postal_code", "Postal codes in the subject."),
    text("serial_number", "Serial number in the subject. The certificate's own one is random."),
];

pub(super) const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const SERIAL_NUMBER: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.5");
const USER_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("0.9.2342.19200300.100.1.1");

const fn oid(text: &str) -> ObjectIdentifier {
    ObjectIdentifier::new_unwrap(text)
}

/// `domainComponent` and `emailAddress`, which RFC 5280 requires to be IA5Strings.
const IA5_ATTRIBUTES: [ObjectIdentifier; 2] =
    [oid("0.9.2342.19200300.100.1.25"), oid("1.2.840.113549.1.9.1")];

/// An attribute with the string type that Vault chooses.
fn attribute(oid: ObjectIdentifier, text: &str) -> Result<AttributeTypeAndValue, Refusal> {
    let tag =
        if PrintableStringRef::new(text).is_ok() { Tag::PrintableString } else { Tag::Utf8String };
    let value = encoded(Any::new(tag, text.as_bytes()))?;
    Ok(AttributeTypeAndValue { oid, value })
}

fn name_of(rdns: Vec<Vec<AttributeTypeAndValue>>) -> Result<Name, Refusal> {
    let mut names = RdnSequence::default();
    for attributes in rdns.into_iter().filter(|rdn| !rdn.is_empty()) {
        names.push(encoded(RelativeDistinguishedName::try_from(attributes))?);
    }
    encoded(Name::from_der(&der(&names)?))
}

/// Builds a subject. The parts that are the same for all certificates come from the role.
pub(super) fn subject(
    role: &Role,
    common_name: &str,
    serial_number: &str,
    user_ids: &[String],
) -> Result<Name, Refusal> {
    let is_legacy = role.has_legacy_subject();
    let country = (oid("2.5.4.6"), role.country.as_slice());
    let province = (oid("2.5.4.8"), role.province.as_slice());
    let locality = (oid("2.5.4.7"), role.locality.as_slice());
    let street = (oid("2.5.4.9"), role.street_address.as_slice());
    let code = (oid("2.5.4.17"), role.postal_code.as_slice());
    let organization = (oid("2.5.4.10"), role.organization.as_slice());
    let unit = (oid("2.5.4.11"), role.ou.as_slice());
    let mut parts = if is_legacy {
        vec![country, organization, unit, locality, province, street, code]
    } else {
        vec![country, province, locality, street, code, organization, unit]
    };
    let single =
        [(COMMON_NAME, [common_name.to_owned()]), (SERIAL_NUMBER, [serial_number.to_owned()])];
    let given = single.iter().filter(|(_, [text])| !text.is_empty());
    parts.extend(given.map(|(oid, text)| (*oid, text.as_slice())));
    if is_legacy {
        parts.push((USER_ID, user_ids));
    } else {
        parts.extend(user_ids.chunks(1).map(|id| (USER_ID, id)));
    }
    let mut rdns = Vec::new();
    for (oid, values) in parts {
        let mut attributes = Vec::new();
        for value in values.iter().filter(|value| is_legacy || !value.is_empty()) {
            let attribute = attribute(oid, value)?;
            if !attributes.contains(&attribute) {
                attributes.push(attribute);
            }
        }
        rdns.push(attributes);
    }
    name_of(rdns)
}

/// The subject of a CSR as Vault's `sign-verbatim` writes it: one attribute per RDN, with the
/// string types of [`subject`].
pub(super) fn reencoded(name: &Name) -> Result<Name, Refusal> {
    let rdn = |given: &AttributeTypeAndValue| match decoded(&given.value) {
        Some(text) if !IA5_ATTRIBUTES.contains(&given.oid) => {
            Ok(vec![attribute(given.oid, &text)?])
        }
        _ => Ok(vec![given.clone()]),
    };
    name_of(name.iter().map(rdn).collect::<Result<_, Refusal>>()?)
}

/// The text of an attribute, in any of the string types of a subject.
fn decoded(value: &Any) -> Option<String> {
    let bytes = value.value();
    let utf8 = || std::str::from_utf8(bytes).ok().map(str::to_owned);
    match value.tag() {
        Tag::BmpString => {
            let (pairs, rest) = bytes.as_chunks::<2>();
            let units: Vec<u16> = pairs.iter().copied().map(u16::from_be_bytes).collect();
            // Windows may add a terminator.
            let units = units.strip_suffix(&[0]).unwrap_or(&units);
            String::from_utf16(units).ok().filter(|_| rest.is_empty())
        }
        // In practice a T61String contains UTF-8 or Latin-1.
        Tag::TeletexString => {
            utf8().or_else(|| Some(bytes.iter().copied().map(char::from).collect()))
        }
        Tag::Utf8String
        | Tag::PrintableString
        | Tag::Ia5String
        | Tag::NumericString
        | Tag::VisibleString => utf8(),
        _ => None,
    }
}

pub(super) fn values(name: &Name, oid: ObjectIdentifier) -> Result<Vec<String>, Refusal> {
    let what = "a part of its subject is not a text";
    let text = |attribute: &AttributeTypeAndValue| {
        decoded(&attribute.value)
            .filter(|text| !text.chars().any(char::is_control))
            .ok_or_else(|| Refusal::field("csr", what))
    };
    name.iter().filter(|attribute| attribute.oid == oid).map(text).collect()
}

/// The common name, serial number and user ids in the subject of a client's request. Of several
/// common names or serial numbers, the last counts, as in Vault.
pub(super) fn requested(name: &Name) -> Result<(String, String, Vec<String>), Refusal> {
    let last = |oid| values(name, oid).map(|mut found| found.pop().unwrap_or_default());
    Ok((last(COMMON_NAME)?, last(SERIAL_NUMBER)?, values(name, USER_ID)?))
}

/// The usages of a leaf certificate with these names.
pub(super) fn key_usages(names: &[String]) -> Result<FlagSet<KeyUsages>, Refusal> {
    let usages = any_key_usages(names)?;
    // Some clients would accept such a certificate as that of a CA.
    if !usages.is_disjoint(KeyUsages::KeyCertSign | KeyUsages::CRLSign) {
        let what = "CertSign and CRLSign are only for CAs; unlike Vault, Holdfast refuses them for a leaf: remove them, or use sign-intermediate";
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
            _ => {
                return Err(Refusal::field(
                    "key_usage",
                    "contains an unknown usage; unlike Vault, Holdfast does not ignore it: correct or remove it",
                ));
            }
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
                _ => return Err(Refusal::field("ext_key_usage", "contains an unknown usage; unlike Vault, Holdfast does not ignore it: correct it, or use ext_key_usage_oids")),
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
    names.extend(flags.iter().filter(|(set, _)| *set).map(|(_, name)| (*name).to_owned()));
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
