//! Signs CRLs whose entries the caller supplies. They are returned, and neither stored nor published.

use super::authority::{Ca, SIGN_CRL};
use super::certify::moment;
use super::crl::{self, Content, REVOKED_MAX};
use super::issue::ISSUER;
use super::request_ms;
use super::x509::{LAST_S, Signed, pem, serial_from, serial_number, serial_text, time};
use crate::support::fields::{duration, joined, list, number, public, text};
use crate::support::input::pem_error;
use data_encoding::BASE64;
use der::Decode;
use der::asn1::{ObjectIdentifier, OctetString};
use der::oid::AssociatedOid;
use holdfast_contract::{Call, Context, Field, FieldKind, Fields, Method, Refusal, Reply, Route};
use holdfast_keys::{PemKind, pem_block};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use x509_cert::crl::{CertificateList, RevokedCert};
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BaseCrlNumber, CrlNumber};
use x509_cert::ext::{Extension, Extensions};

const FIELDS: [Field; 5] = [
    ISSUER,
    number("crl_number", "Number of the CRL."),
    number(
        "delta_crl_base_number",
        "Makes it a delta CRL for the complete CRL with this number; -1 (default) for a complete CRL.",
    ),
    duration("next_update", "How long the CRL is valid; 72 hours by default."),
    text("format", "Form of the CRL: `pem` (default), or `der` for base64.")
        .one_of(&["pem", "der"]),
];
const CRLS: Field = list("crls", "CRLs in PEM that the issuer has signed.");
const REVOKED: Field = public(
    "revoked_certs",
    FieldKind::Any,
    "A list of objects with `serial_number` in hexadecimal, `revocation_time` in Unix seconds or RFC 3339, and optionally `extensions`.",
);
const EXTENSIONS: Field = public(
    "extensions",
    FieldKind::Any,
    "Extensions of the CRL: a list of objects with the OID as `id`, `critical`, and `value` in base64.",
);

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "issuer/{issuer_ref}/resign-crls",
        "Combines CRLs of an issuer into one.",
        joined![FIELDS, [CRLS]],
        &[Method::write(resign)],
    ),
    Route::new(
        "issuer/{issuer_ref}/sign-revocation-list",
        "Signs a CRL with the given entries.",
        joined![FIELDS, [REVOKED, EXTENSIONS]],
        &[Method::write(sign_given)],
    ),
];

/// Entries by serial number.
type Entries = BTreeMap<String, RevokedCert>;

fn resign(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let ca = Ca::load(ctx, call.param("issuer_ref"), SIGN_CRL)?;
    let key = ca.certificate.tbs_certificate().subject_public_key_info();
    let mut entries = Entries::new();
    for (index, text) in call.fields.texts(CRLS.name).unwrap_or_default().iter().enumerate() {
        let wrong = |what: &str| Refusal::field(CRLS.name, &format!("CRL index: {index} {what}"));
        let block = pem_block(text, &[PemKind::Crl]).map_err(pem_error(CRLS.name))?;
        let list: CertificateList =
            CertificateList::from_der(&block.der).map_err(|_| wrong("is not a valid CRL"))?;
        if !Signed::parse(&block.der).is_some_and(|signed| signed.is_signed_by(key)) {
            return Err(wrong("was not signed by requested issuer"));
        }
        for entry in list.tbs_cert_list.revoked_certificates.unwrap_or_default() {
            let serial = serial_text(entry.serial_number.as_bytes());
            let at = |entry: &RevokedCert| entry.revocation_date.to_unix_duration();
            if entries.get(&serial).is_none_or(|known| at(&entry) < at(known)) {
                entries.insert(serial, entry);
            }
        }
    }
    signed(ctx, &call.fields, &ca, entries, Vec::new())
}

fn sign_given(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let ca = Ca::load(ctx, call.param("issuer_ref"), SIGN_CRL)?;
    let given = items(call.fields.json(REVOKED.name))
        .ok_or_else(|| Refusal::field(REVOKED.name, "must be a list"))?;
    let mut entries = Entries::new();
    for (index, item) in given.iter().enumerate() {
        let wrong = |what: &str| Refusal::field(REVOKED.name, &format!("entry {index}: {what}"));
        let (serial, entry) = entry(item).map_err(wrong)?;
        if entries.insert(serial, entry).is_some() {
            return Err(wrong("duplicate serial number"));
        }
    }
    let extensions = extensions(call.fields.json(EXTENSIONS.name))
        .map_err(|what| Refusal::field(EXTENSIONS.name, what))?;
    signed(ctx, &call.fields, &ca, entries, extensions)
}

/// The items of a list that may be missing; `None` if it is no list.
fn items(list: Option<&Json>) -> Option<&[Json]> {
    match list {
        None | Some(Json::Null) => Some(&[]),
        Some(list) => list.as_array().map(Vec::as_slice),
    }
}

fn entry(item: &Json) -> Result<(String, RevokedCert), &'static str> {
    let no_serial = "serial_number must be an integer, or at most 20 bytes in hexadecimal";
    let serial = match &item["serial_number"] {
        Json::String(text) => serial_from(text),
        other => other.as_u64().map(|number| serial_text(&number.to_be_bytes())),
    };
    let serial = serial.ok_or(no_serial)?;
    let at_s = match &item["revocation_time"] {
        Json::String(text) => text.parse().ok().or_else(|| moment("", text).ok()),
        other => other.as_u64(),
    };
    let at = at_s.filter(|at_s| *at_s <= LAST_S).and_then(|at_s| time(at_s).ok());
    let extensions = extensions(item.get("extensions"))?;
    let entry = RevokedCert {
        serial_number: serial_number(&serial).map_err(|_| no_serial)?,
        revocation_date: at.ok_or("revocation_time must be in Unix seconds or RFC 3339")?,
        crl_entry_extensions: Some(extensions).filter(|list| !list.is_empty()),
    };
    Ok((serial, entry))
}

fn extensions(list: Option<&Json>) -> Result<Extensions, &'static str> {
    let malformed = "extensions must be a list of objects with an OID as id, a boolean as critical, and a value in base64";
    let parse = |item: &Json| {
        let value = item["value"].as_str()?.replace(['\r', '\n'], "");
        let value = BASE64.decode(value.as_bytes()).ok()?;
        Some(Extension {
            extn_id: ObjectIdentifier::new(item["id"].as_str()?).ok()?,
            critical: item.get("critical").map_or(Some(false), Json::as_bool)?,
            extn_value: OctetString::new(value).ok()?,
        })
    };
    let mut taken = std::collections::BTreeSet::from([
        AuthorityKeyIdentifier::OID,
        CrlNumber::OID,
        BaseCrlNumber::OID,
    ]);
    let mut extensions = Vec::new();
    for item in items(list).ok_or(malformed)? {
        let extension = parse(item).ok_or(malformed)?;
        if !taken.insert(extension.extn_id) {
            return Err(
                "an extension is repeated, or is reserved: the authority key identifier, CRL number or delta CRL indicator",
            );
        }
        extensions.push(extension);
    }
    Ok(extensions)
}

fn signed(
    ctx: &mut Context<'_>,
    fields: &Fields,
    ca: &Ca,
    entries: Entries,
    extensions: Extensions,
) -> Result<Reply, Refusal> {
    let is_der = match fields.text("format").unwrap_or_default().to_ascii_lowercase().as_str() {
        "" | "pem" => false,
        "der" => true,
        _ => return Err(Refusal::field("format", "must be pem or der")),
    };
    if entries.len() > REVOKED_MAX {
        return Err(Refusal::Invalid(format!("a CRL has at most {REVOKED_MAX} entries")));
    }
    let valid_s = fields.seconds("next_update").unwrap_or(72 * 3600);
    if valid_s == 0 {
        return Err(Refusal::field("next_update", "must be greater than 0"));
    }
    let number = u64::try_from(fields.integer("crl_number").unwrap_or(0));
    let base_crl_number =
        fields.integer("delta_crl_base_number").filter(|base_crl_number| *base_crl_number != -1);
    let now_s = request_ms(ctx)? / 1000;
    let content = Content {
        number: number.map_err(|_| Refusal::field("crl_number", "must be 0 or greater"))?,
        base_crl_number: base_crl_number
            .map(u64::try_from)
            .transpose()
            .map_err(|_| Refusal::field("delta_crl_base_number", "must be -1 or greater"))?,
        this_update_s: now_s,
        next_update_s: now_s.saturating_add(valid_s),
        entries: entries.into_values().collect(),
        extensions,
    };
    let der = crl::sign(ctx, &ca.issuer, content)?;
    let text = if is_der { BASE64.encode(&der) } else { pem("X509 CRL", &der) + "\n" };
    Ok(Reply::json(json!({ "crl": text })))
}
