//! Revokes certificates.

use super::authority::{Authority, Issuer};
use super::catalog::{self, Term};
use super::certify::{CERTIFICATES, Issued, store};
use super::crl::{self, Kind, PAGE, Revoked};
use super::csr::only_certificate;
use super::issue::LeaseData;
use super::x509::{encoded, not_after_s, serial_from, serial_of};
use super::{crl_rebuild, is_date_certain, keys, revocation_ms};
use crate::support::fields::{secret, text};
use der::Decode;
use holdfast_contract::listing::{AFTER, LIMIT, limit, page};
use holdfast_contract::{
    Call, Context, Field, FollowUp, FormatGate, Lease, LeaseHandlers, Method, Refusal, Reply,
    Route, ScanGuard,
};
use holdfast_types::limits::LIST_KEYS_MAX;
use holdfast_types::{Date, rfc3339_sortable};
use serde_json::json;
use std::collections::BTreeSet;
use x509_cert::Certificate;

const ALREADY_REVOKED: &str = "the certificate was already revoked";

const SERIAL: Field = text("serial_number", "Serial number of the certificate.");
const CERTIFICATE: Field = text("certificate", "The certificate in PEM, if it is not stored here.");

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "revoke",
        "Revokes a certificate.",
        &[SERIAL, CERTIFICATE],
        &[Method::write(revoke)],
    )
    .repeatable(),
    Route::new(
        "revoke-with-key",
        "Revokes a certificate for a caller that has its private key.",
        &[SERIAL, CERTIFICATE, secret("private_key", "The private key in PEM.").required()],
        &[Method::write(revoke_with_key)],
    )
    .repeatable(),
    Route::new(
        "certs/revoked",
        "Lists the serial numbers of revoked certificates.",
        &[AFTER, LIMIT],
        &[Method::list(list)],
    ),
    Route::new(
        "crl/rotate",
        "Rebuilds the CRLs.",
        &[],
        &[Method::generate(rotate), Method::write(rotate)],
    ),
    Route::new(
        "crl/rotate-delta",
        "Rebuilds the delta CRLs.",
        &[],
        &[Method::generate(rotate_deltas), Method::write(rotate_deltas)],
    ),
];

/// A certificate ends with its lease, if it has one.
pub(super) static LEASES: LeaseHandlers = LeaseHandlers {
    create: None,
    renew: |_, _, _| Err(Refusal::Invalid("certificates cannot be renewed".to_owned())),
    revoke: revoke_lease,
};

/// The signer under which a revocation is recorded. `None` for a certificate of another CA.
fn signer_of(
    ctx: &mut Context<'_>,
    authority: &Authority,
    der: &[u8],
    certificate: &Certificate,
) -> Result<Option<String>, Refusal> {
    if let Some(issuer) = authority.issuer_of(ctx, der, certificate)? {
        return Ok(Some(issuer.signer()?.to_owned()));
    }
    let stored = CERTIFICATES.load(ctx, &serial_of(certificate))?;
    // Nodes before format 4 would leave the certificate out of their CRLs.
    let is_own = stored.is_some_and(|stored| stored.der == der)
        && ctx.txn.supports(FormatGate::PKI_DELETED_ISSUERS)?;
    Ok(is_own.then(|| crl::DELETED_ISSUER.to_owned()))
}

/// When a certificate was revoked, if it was.
pub(super) fn revocation(
    ctx: &mut Context<'_>,
    issuer: Option<&Issuer>,
    serial: &str,
) -> Result<Option<Revoked>, Refusal> {
    let own = issuer.map(Issuer::signer).transpose()?;
    for signer in own.into_iter().chain([crl::DELETED_ISSUER]) {
        let name = crl::revoked(ctx, signer).with(serial);
        if let Some(found) = ctx.txn.load::<Revoked>(&name)? {
            return Ok(Some((*found).clone()));
        }
    }
    Ok(None)
}

/// The certificate that a request names.
fn named(ctx: &mut Context<'_>, call: &Call) -> Result<(Vec<u8>, Certificate), Refusal> {
    let text = |name| call.fields.text(name).filter(|text| !text.is_empty());
    match (text("serial_number"), text("certificate")) {
        (Some(serial), None) => {
            let what = "must be hexadecimal digits, with colons or hyphens between bytes";
            let serial =
                serial_from(serial).ok_or_else(|| Refusal::field("serial_number", what))?;
            let stored = CERTIFICATES.load(ctx, &serial)?;
            let what = "no certificate with this number is stored; send the certificate itself (certificate with serial not found)";
            let stored = stored.ok_or_else(|| Refusal::field("serial_number", what))?;
            let certificate = encoded(Certificate::from_der(&stored.der))?;
            Ok((stored.der.clone(), certificate))
        }
        (None, Some(text)) => only_certificate("certificate", text),
        _ => {
            let text = "one of serial_number and certificate is required";
            Err(Refusal::Invalid(text.to_owned()))
        }
    }
}

fn revoke(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (der, certificate) = named(ctx, call)?;
    revoke_certificate(ctx, &der, &certificate)
}

fn revoke_with_key(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (der, certificate) = named(ctx, call)?;
    let key = keys::parse(call.fields.text("private_key").unwrap_or_default());
    let own = key.is_some_and(|(_, public)| {
        public == *certificate.tbs_certificate().subject_public_key_info()
    });
    if !own {
        let what = "is not a private key in PEM, or not that of the certificate";
        return Err(Refusal::field("private_key", what));
    }
    revoke_certificate(ctx, &der, &certificate)
}

/// Revokes a certificate that an issuer of this mount has signed.
pub(super) fn revoke_certificate(
    ctx: &mut Context<'_>,
    der: &[u8],
    certificate: &Certificate,
) -> Result<Reply, Refusal> {
    let authority = catalog::load(ctx)?;
    if authority.first(ctx, &Term::certificate(der))?.is_some() {
        let text = "this is the certificate of an issuer; use issuer/:issuer_ref/revoke";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let Some(signer) = signer_of(ctx, &authority, der, certificate)? else {
        let text = "no issuer of this mount has signed the certificate";
        return Err(Refusal::Invalid(text.to_owned()));
    };
    let mut reply = Reply::none();
    let at_ms = add(ctx, &signer, der, certificate, Some(&mut reply))?;
    reply.data = Reply::json(json!({
        "revocation_time": at_ms / 1000,
        "revocation_time_rfc3339": rfc3339_sortable(Date::from_unix_ms(at_ms)),
        "state": "revoked",
    }))
    .data;
    Ok(reply)
}

/// Records a revocation. Returns its time, which is an earlier one if the certificate was already revoked. Adds
/// warnings and the build of the CRL to the reply.
pub(super) fn add(
    ctx: &mut Context<'_>,
    signer: &str,
    der: &[u8],
    certificate: &Certificate,
    mut reply: Option<&mut Reply>,
) -> Result<u64, Refusal> {
    let mut warn = |text: &str| {
        if let Some(reply) = &mut reply {
            reply.warnings.push(text.to_owned());
        }
    };
    let serial = serial_of(certificate);
    let name = crl::revoked(ctx, signer).with(&serial);
    if let Some(known) = ctx.txn.load::<Revoked>(&name)? {
        warn(ALREADY_REVOKED);
        crl::include(ctx, signer, &serial, false, reply)?;
        return Ok(known.at_ms);
    }
    let revoked = Revoked {
        signer: signer.to_owned(),
        at_ms: revocation_ms(ctx),
        not_after_s: not_after_s(certificate),
    };
    if revoked.not_after_s <= revoked.at_ms / 1000 && is_date_certain(ctx) {
        warn("the certificate has expired, so it was not added to the revocation list");
        return Ok(revoked.at_ms);
    }
    ctx.txn.store(&name, &revoked)?;
    if !CERTIFICATES.contains(ctx, &serial)? {
        let issued =
            Issued { der: der.to_vec(), serial: serial.clone(), not_after_s: revoked.not_after_s };
        store(ctx, &issued)?;
    }
    crl::include(ctx, signer, &serial, true, reply)?;
    Ok(revoked.at_ms)
}

fn revoke_lease(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let LeaseData { serial } = lease.data()?;
    let Some(stored) = CERTIFICATES.load(ctx, &serial)? else {
        return Ok(());
    };
    let has_run_out =
        ctx.txn.has_passed(lease.issued_ms.saturating_add(lease.ttl_s.saturating_mul(1000)));
    if stored.not_after_s <= ctx.txn.date(ctx.now_ms()).unix_s()
        && (has_run_out || is_date_certain(ctx))
    {
        return Ok(());
    }
    let certificate = encoded(Certificate::from_der(&stored.der))?;
    let authority = catalog::load(ctx)?;
    if let Some(signer) = signer_of(ctx, &authority, &stored.der, &certificate)? {
        let mut reply = ctx.shared_step().map(|_| Reply::none());
        add(ctx, &signer, &stored.der, &certificate, reply.as_mut())?;
        let mut reply = reply.unwrap_or_else(Reply::none);
        reply.warnings.retain(|text| text != ALREADY_REVOKED);
        ctx.warnings().append(&mut reply.warnings);
        if let (Some(FollowUp::Share(step)), Some(slot)) = (reply.follow_up, ctx.shared_step()) {
            *slot = Some(Box::new(step));
        }
    }
    Ok(())
}

fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let below = ctx.root().with("revoked");
    let after = call.fields.text("after").unwrap_or_default();
    let (mut serials, mut cursor, mut read) = (BTreeSet::new(), Vec::new(), PAGE);
    let mut is_partial = false;
    while read == PAGE {
        let paths = ctx.txn.next_below(&below, &mut cursor, PAGE, ScanGuard::PointInTime)?;
        read = paths.len();
        let found = paths.into_iter().filter_map(|mut path| path.pop());
        serials.extend(found.filter(|serial| serial.as_str() > after));
        while serials.len() > LIST_KEYS_MAX {
            serials.pop_last();
            is_partial = limit(call).is_none_or(|limit| limit > LIST_KEYS_MAX);
        }
    }
    let mut reply = Reply::keys(page(call, serials.into_iter().collect()))?;
    if is_partial {
        reply = reply.warn(format!(
            "only the first {LIST_KEYS_MAX} serial numbers are listed; continue with `after`"
        ));
    }
    Ok(reply)
}

fn rotate(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    crl_rebuild::rotate(ctx, Kind::Complete)
}

fn rotate_deltas(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    crl_rebuild::rotate(ctx, Kind::Delta)
}
