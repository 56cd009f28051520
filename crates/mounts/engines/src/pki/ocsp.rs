//! OCSP (RFC 6960): tells whether a certificate was revoked.
//!
//! The issuer signs the responses itself. A request may ask for several certificates of one issuer.

use super::authority::{Issuer, SIGN_OCSP};
use super::catalog::{self, Term};
use super::config::{self, seconds};
use super::request_ms;
use super::revoke::revocation;
use super::signing::{SigningKey, module_failure};
use super::x509::{RsaOptions, Signer, der, encoded, key_id, raw_subject, serial_text};
use crate::support::fields::{in_path, text};
use data_encoding::{BASE64, BASE64URL};
use der::asn1::{Any, GeneralizedTime, ObjectIdentifier, OctetString};
use der::{Decode, Tag, TagNumber};
use holdfast_contract::{BINARY_BODY, Call, Context, Guard, Method, Refusal, Reply, Route};
use holdfast_keys::ocsp::{
    BASIC, CertificateId, OcspRequest, ResponseBytes, ResponseData, SingleResponse,
};
use std::time::Duration;
use x509_cert::ext::{Extension, Extensions};
use x509_cert::serial_number::SerialNumber;

const TYPE: &str = "application/ocsp-response";
const NONCE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.48.1.2");
/// Maximum number of certificates per OCSP request.
const CERTIFICATES_MAX: usize = 16;
/// Maximum size of an OCSP nonce in bytes, including its tag (RFC 9654).
const NONCE_BYTES_MAX: usize = 131;

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "ocsp",
        "Answers an OCSP request.",
        &[text(BINARY_BODY, "The request in DER.")],
        &[Method::query(respond), Method::read(respond)],
    )
    .guard(Guard::Open),
    Route::new(
        "ocsp/{request*}",
        "Answers an OCSP request.",
        &[in_path("request", "The request in base64.")],
        &[Method::read(respond)],
    )
    .guard(Guard::Open),
];

/// A response without a signature (RFC 6960, section 4.2.1).
#[derive(Clone, Copy)]
enum Failure {
    Malformed = 1,
    InternalError = 2,
    TryLater = 3,
    Unauthorized = 6,
}

fn failed(failure: Failure) -> Reply {
    Reply::binary(TYPE, BASE64.encode(&[0x30, 3, 0x0a, 1, failure as u8]))
}

fn respond(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let config = config::load(ctx)?;
    if config.crl.ocsp_disable {
        return Ok(failed(Failure::Unauthorized));
    }
    let in_path = Some(call.param("request")).filter(|text| !text.is_empty());
    let text = in_path.or_else(|| call.fields.text(BINARY_BODY)).unwrap_or_default();
    let decoded = BASE64.decode(text.as_bytes()).or_else(|_| BASE64URL.decode(text.as_bytes()));
    let request = decoded.ok().and_then(|der| OcspRequest::from_der(&der).ok());
    let Some(request) = request.map(|request| request.tbs) else {
        return Ok(failed(Failure::Malformed));
    };
    let Some(first) =
        request.requests.first().filter(|_| request.requests.len() <= CERTIFICATES_MAX)
    else {
        return Ok(failed(Failure::Malformed));
    };
    let Some(issuer) = &find(ctx, &first.certificate)? else {
        return Ok(failed(Failure::Unauthorized));
    };
    let now_s = request_ms(ctx)? / 1000;
    let next_s = Some(seconds(&config.crl.ocsp_expiry))
        .filter(|expiry| *expiry > 0)
        .map(|expiry| now_s + expiry);
    let mut responses = Vec::new();
    for wanted in &request.requests {
        let id = wanted.certificate.clone();
        let same = id.key_hash == first.certificate.key_hash
            && id.name_hash == first.certificate.name_hash;
        let status = if same {
            status(ctx, issuer, &id.serial)?
        } else {
            encoded(Any::new(context(2, false), Vec::new()))?
        };
        responses.push(SingleResponse {
            certificate: id,
            status,
            this_update: moment(now_s)?,
            next_update: next_s.map(moment).transpose()?,
            extensions: None,
        });
    }
    let key = key_id(issuer.parsed()?.tbs_certificate().subject_public_key_info());
    let key = der(&encoded(OctetString::new(key))?)?;
    let data = ResponseData {
        version: 0,
        responder: encoded(Any::new(context(2, true), key))?,
        produced_at: moment(now_s)?,
        responses,
        extensions: nonce(request.extensions),
    };
    signed(ctx, issuer, &data)
}

fn signed(ctx: &mut Context<'_>, issuer: &Issuer, data: &ResponseData) -> Result<Reply, Refusal> {
    let Some(key) = SigningKey::load(ctx, &issuer.key)? else {
        return Ok(failed(Failure::InternalError));
    };
    let signer = Signer::new(&key, RsaOptions::default())?;
    let response = match signer.sign_for_anyone(ctx, data) {
        Ok(response) => response,
        Err(why) => return module_failure(why).map(|_| failed(Failure::TryLater)),
    };
    let bytes =
        der(&ResponseBytes { kind: BASIC, response: encoded(OctetString::new(response))? })?;
    // The status `successful`, then the response in an explicit tag 0.
    let successful = [0x0a, 1, 0].as_slice();
    let tagged = encoded(Any::new(context(0, true), bytes))?;
    let content = [successful, &der(&tagged)?].concat();
    let whole = der(&encoded(Any::new(Tag::Sequence, content))?)?;
    Ok(Reply::binary(TYPE, BASE64.encode(&whole)))
}

const fn context(number: u32, constructed: bool) -> Tag {
    Tag::ContextSpecific { constructed, number: TagNumber(number) }
}

fn moment(seconds: u64) -> Result<GeneralizedTime, Refusal> {
    encoded(GeneralizedTime::from_unix_duration(Duration::from_secs(seconds)))
}

/// The issuer with these hashes of its name and key, if it may sign responses.
fn find(ctx: &mut Context<'_>, id: &CertificateId) -> Result<Option<Issuer>, Refusal> {
    let term = Term::key_hash(id.key_hash.as_bytes());
    catalog::load(ctx)?.find(ctx, &term, |issuer| {
        let certificate = issuer.parsed()?;
        let tbs = certificate.tbs_certificate();
        let name = der(&raw_subject(&issuer.certificate)?)?;
        let key = tbs.subject_public_key_info().subject_public_key.raw_bytes();
        Ok(!issuer.key.is_empty() && issuer.may(SIGN_OCSP) && id.is_issued_by(&name, key))
    })
}

fn status(ctx: &mut Context<'_>, issuer: &Issuer, serial: &SerialNumber) -> Result<Any, Refusal> {
    let revoked = revocation(ctx, Some(issuer), &serial_text(serial.as_bytes()))?;
    let (tag, content) = match revoked {
        None => (context(0, false), Vec::new()),
        Some(revoked) => (context(1, true), der(&moment(revoked.date_s(request_ms(ctx)?))?)?),
    };
    encoded(Any::new(tag, content))
}

/// The client's nonce, which the response repeats.
fn nonce(extensions: Option<Extensions>) -> Option<Extensions> {
    let mut found = extensions?.into_iter();
    let usable = |extension: &Extension| {
        extension.extn_id == NONCE && extension.extn_value.as_bytes().len() <= NONCE_BYTES_MAX
    };
    found.find(usable).map(|nonce| vec![nonce])
}
