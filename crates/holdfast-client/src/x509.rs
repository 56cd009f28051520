//! Reads from a certificate what identifies it and its issuer. It verifies nothing.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use der::asn1::AnyRef;
use der::{Decode as _, Reader as _, SliceReader, Tagged as _};

/// The encoded OIDs of the two extensions.
const SUBJECT_KEY_ID: &[u8] = &[0x55, 0x1d, 0x0e];
const AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 0x23];

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Certificate {
    der: Vec<u8>,
    /// As the API spells it.
    pub(crate) serial: String,
    subject: KeyName,
    issuer: KeyName,
}

#[derive(Clone, PartialEq, Eq)]
struct KeyName {
    name: Vec<u8>,
    key_id: Option<Vec<u8>>,
}

/// The values in the content of a constructed one.
fn values(content: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    let (mut reader, mut all) = (SliceReader::new(content).ok()?, Vec::new());
    while !reader.is_finished() {
        all.push(AnyRef::decode(&mut reader).ok()?);
    }
    Some(all)
}

/// The content of the first value.
fn first(content: &[u8]) -> Option<&[u8]> {
    Some(values(content)?.into_iter().next()?.value())
}

/// The content of an extension's value.
fn extension<'a>(fields: &[AnyRef<'a>], oid: &[u8]) -> Option<&'a [u8]> {
    let tagged = fields.last().copied().filter(|last| last.tag().is_context_specific())?;
    let all = values(first(tagged.value())?)?;
    let found = all.into_iter().find(|one| first(one.value()) == Some(oid))?;
    first(values(found.value())?.pop()?.value())
}

impl Certificate {
    /// The first certificate in a text.
    pub(crate) fn from_pem(pem: &str) -> Option<Self> {
        let (_, rest) = pem.split_once("-----BEGIN CERTIFICATE-----")?;
        let encoded: String = rest.split_once("-----")?.0.split_whitespace().collect();
        let der = STANDARD.decode(encoded).ok()?;
        let fields = values(first(first(&der)?)?)?;
        let has_version = fields.first()?.tag().is_context_specific();
        let [serial, _, issuer, _, subject, ..] = fields[usize::from(has_version)..] else {
            return None;
        };
        let serial: Vec<String> = serial
            .value()
            .iter()
            .skip_while(|byte| **byte == 0)
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let named = |name: AnyRef<'_>, key_id: Option<&[u8]>| KeyName {
            name: name.value().to_vec(),
            key_id: key_id.map(<[u8]>::to_vec),
        };
        Some(Self {
            serial: serial.join(":"),
            subject: named(subject, extension(&fields, SUBJECT_KEY_ID)),
            issuer: named(issuer, extension(&fields, AUTHORITY_KEY_ID).and_then(first)),
            der: der.clone(),
        })
    }

    pub(crate) fn is_issued_by(&self, ca: &Self) -> bool {
        let keys = self.issuer.key_id.as_ref().zip(ca.subject.key_id.as_ref());
        self.issuer.name == ca.subject.name && keys.is_none_or(|(own, other)| own == other)
    }
}
