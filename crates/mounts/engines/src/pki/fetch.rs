//! Certificates and revocation lists. They are public, so these routes need no token.

use super::authority::{Authority, Issuer, NO_DEFAULT_ISSUER, UNKNOWN_ISSUER};
use super::catalog::{self, ISSUERS_MAX};
use super::certify::CERTIFICATES;
use super::crl::{self, Kind};
use super::issue::ISSUER;
use super::revoke::revocation;
use super::x509::{encoded, hex_text, pem, serial_from};
use crate::support::fields::in_path;
use data_encoding::BASE64;
use der::Decode;
use holdfast_contract::listing::{AFTER, LIMIT, page};
use holdfast_contract::{
    Call, Context, Field, Guard, Handler, Method, Object, Refusal, Reply, Route,
};
use holdfast_types::{Date, rfc3339_sortable};
use serde_json::{Value as Json, json};
use x509_cert::Certificate;
use x509_cert::ext::pkix::AuthorityKeyIdentifier;

const SERIAL: Field = in_path(
    "serial",
    "Serial number of the certificate, or `ca`, `ca_chain` or `crl` for those of the default issuer.",
);

const fn open(
    pattern: &'static str,
    summary: &'static str,
    fields: &'static [Field],
    methods: &'static [Method],
) -> Route {
    Route::new(pattern, summary, fields, methods).guard(Guard::Open)
}

const fn read(handler: Handler) -> [Method; 1] {
    [Method::read(handler)]
}

pub(super) static ROUTES: &[Route] = &[
    open("ca", "The default CA certificate in DER.", &[], &read(ca_der)),
    open("ca/pem", "The default CA certificate in PEM.", &[], &read(ca_pem)),
    open("ca_chain", "The default CA chain in PEM.", &[], &read(ca_chain)),
    open("crl", "The default issuer's CRL in DER.", &[], &read(crl_der)),
    open("crl/pem", "The default issuer's CRL in PEM.", &[], &read(crl_pem)),
    open("crl/delta", "The default issuer's delta CRL in DER.", &[], &read(delta_der)),
    open("crl/delta/pem", "The default issuer's delta CRL in PEM.", &[], &read(delta_pem)),
    open("cert/{serial}", "A certificate, and when it was revoked.", &[SERIAL], &read(certificate)),
    open("cert/{serial}/raw", "A certificate in DER.", &[SERIAL], &read(certificate_der)),
    open("cert/{serial}/raw/pem", "A certificate in PEM.", &[SERIAL], &read(certificate_pem)),
    open(
        "issuer/{issuer_ref}/json",
        "An issuer's certificate and chain.",
        &[ISSUER],
        &read(issuer_json),
    ),
    open("issuer/{issuer_ref}/der", "An issuer's certificate in DER.", &[ISSUER], &read(ca_der)),
    open(
        "issuer/{issuer_ref}/pem",
        "An issuer's certificate in PEM.",
        &[ISSUER],
        &read(issuer_pem),
    ),
    open("issuer/{issuer_ref}/crl", "An issuer's CRL.", &[ISSUER], &read(crl_json)),
    open("issuer/{issuer_ref}/crl/der", "An issuer's CRL in DER.", &[ISSUER], &read(crl_der)),
    open("issuer/{issuer_ref}/crl/pem", "An issuer's CRL in PEM.", &[ISSUER], &read(crl_pem)),
    open("issuer/{issuer_ref}/crl/delta", "An issuer's delta CRL.", &[ISSUER], &read(delta_json)),
    open(
        "issuer/{issuer_ref}/crl/delta/der",
        "An issuer's delta CRL in DER.",
        &[ISSUER],
        &read(delta_der),
    ),
    open(
        "issuer/{issuer_ref}/crl/delta/pem",
        "An issuer's delta CRL in PEM.",
        &[ISSUER],
        &read(delta_pem),
    ),
    open("issuers", "Lists the issuers.", &[AFTER, LIMIT], &[Method::list(list_issuers)]),
    Route::new(
        "certs",
        "Lists the serial numbers of the stored certificates.",
        &[AFTER, LIMIT],
        &[Method::list(|ctx, call| CERTIFICATES.list(ctx, call))],
    ),
];

const DER: &str = "application/pkix-cert";
const PEM: &str = "application/pem-certificate-chain";

/// The issuer in the path, or the default one. `None` if the mount has no default issuer.
fn issuer(ctx: &mut Context<'_>, call: &Call) -> Result<Option<Issuer>, Refusal> {
    let reference = call.param("issuer_ref");
    let found = catalog::load(ctx)?.issuer(ctx, reference)?;
    if found.is_none() && !reference.is_empty() {
        return Err(Refusal::NotFound);
    }
    Ok(found)
}

fn ca_der(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(match issuer(ctx, call)? {
        Some(issuer) => Reply::binary(DER, BASE64.encode(&issuer.certificate)),
        None => Reply::none(),
    })
}

fn ca_pem(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(match issuer(ctx, call)? {
        Some(issuer) => Reply::text(PEM, pem("CERTIFICATE", &issuer.certificate)),
        None => Reply::none(),
    })
}

/// The response to reading an issuer that does not exist. Terraform and hvac's users notice a
/// deleted CA only by Vault's status 500 and its text.
pub(super) fn unknown_issuer(call: &Call) -> Reply {
    let error = match call.param("issuer_ref") {
        "default" => NO_DEFAULT_ISSUER,
        _ => UNKNOWN_ISSUER,
    };
    Reply { status: Some(500), ..Reply::bare(json!({ "errors": [error] })) }
}

fn issuer_pem(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(match catalog::load(ctx)?.issuer(ctx, call.param("issuer_ref"))? {
        Some(issuer) => Reply::text(PEM, issuer.pem()),
        None => unknown_issuer(call),
    })
}

/// The certificates from an issuer to its root, in PEM.
fn chain(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<String, Refusal> {
    let chain = catalog::load(ctx)?.chain(ctx, issuer)?;
    let texts = chain.iter().map(|it| pem("CERTIFICATE", &it.certificate));
    Ok(texts.collect::<Vec<_>>().join("\n"))
}

/// Vault sends this PEM with the content type of DER.
fn ca_chain(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(match issuer(ctx, call)? {
        Some(issuer) => Reply::text(DER, chain(ctx, &issuer)?),
        None => Reply::none(),
    })
}

fn issuer_json(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let authority = catalog::load(ctx)?;
    let Some(issuer) = authority.issuer(ctx, call.param("issuer_ref"))? else {
        return Ok(unknown_issuer(call));
    };
    Ok(Reply::json(json!({
        "certificate": issuer.pem(),
        "ca_chain": authority.chain(ctx, &issuer)?.iter().map(Issuer::pem).collect::<Vec<_>>(),
        "revocation_time": issuer.revoked_ms / 1000,
        "issuer_id": issuer.id,
        "issuer_name": issuer.name,
    })))
}

fn list_of(ctx: &mut Context<'_>, call: &Call, kind: Kind) -> Result<Option<Vec<u8>>, Refusal> {
    match issuer(ctx, call)? {
        Some(issuer) => crl::read(ctx, kind, &issuer),
        None => Ok(None),
    }
}

fn der_list(list: Option<Vec<u8>>) -> Reply {
    list.map_or_else(Reply::none, |list| {
        Reply::binary("application/pkix-crl", BASE64.encode(&list))
    })
}

/// As in Vault, only the routes below `issuer/` end with a line break.
fn pem_list(list: Option<Vec<u8>>, call: &Call) -> Reply {
    let end = if call.param("issuer_ref").is_empty() { "" } else { "\n" };
    list.map_or_else(Reply::none, |list| {
        Reply::text("application/x-pem-file", pem("X509 CRL", &list) + end)
    })
}

fn json_list(list: Option<Vec<u8>>) -> Result<Reply, Refusal> {
    let list = list.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({ "crl": pem("X509 CRL", &list) + "\n" })))
}

fn crl_der(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(der_list(list_of(ctx, call, Kind::Complete)?))
}

fn crl_pem(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(pem_list(list_of(ctx, call, Kind::Complete)?, call))
}

fn crl_json(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    json_list(list_of(ctx, call, Kind::Complete)?)
}

fn delta_der(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(der_list(list_of(ctx, call, Kind::Delta)?))
}

fn delta_pem(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(pem_list(list_of(ctx, call, Kind::Delta)?, call))
}

fn delta_json(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    json_list(list_of(ctx, call, Kind::Delta)?)
}

/// The stored certificate with the serial number in the path.
fn stored(ctx: &mut Context<'_>, call: &Call) -> Result<Option<Vec<u8>>, Refusal> {
    let serial = serial_from(call.param("serial")).ok_or(Refusal::NotFound)?;
    Ok(CERTIFICATES.load(ctx, &serial)?.map(|stored| stored.der.clone()))
}

fn certificate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let authority = catalog::load(ctx)?;
    let default = authority.issuer(ctx, "default")?;
    let default = default.as_ref();
    let text = match call.param("serial") {
        "ca" => default.map(|issuer| pem("CERTIFICATE", &issuer.certificate)),
        "ca_chain" => default.map(|issuer| chain(ctx, issuer)).transpose()?,
        "crl" => list_of(ctx, call, Kind::Complete)?.map(|list| pem("X509 CRL", &list)),
        "delta-crl" => list_of(ctx, call, Kind::Delta)?.map(|list| pem("X509 CRL", &list)),
        _ => return issued(ctx, call, &authority),
    };
    let default = default.ok_or_else(|| Refusal::Invalid(NO_DEFAULT_ISSUER.to_owned()))?;
    let text = text.ok_or(Refusal::NotFound)?;
    let mut data =
        json!({ "certificate": text, "revocation_time": 0, "revocation_time_rfc3339": "" });
    if matches!(call.param("serial"), "ca" | "ca_chain") {
        add_authority_key_id(&mut data, &default.parsed()?);
    }
    if call.param("serial") == "ca_chain" {
        data["ca_chain"] = text.into();
    }
    Ok(Reply::json(data))
}

fn add_authority_key_id(data: &mut Json, certificate: &Certificate) {
    let found = certificate.tbs_certificate().get_extension::<AuthorityKeyIdentifier>();
    if let Some(id) = found.ok().flatten().and_then(|(_, id)| id.key_identifier) {
        data["authority_key_id"] = hex_text(id.as_bytes()).into();
    }
}

fn issued(ctx: &mut Context<'_>, call: &Call, authority: &Authority) -> Result<Reply, Refusal> {
    let der = stored(ctx, call)?.ok_or(Refusal::NotFound)?;
    let parsed = encoded(Certificate::from_der(&der))?;
    let issuer = authority.issuer_of(ctx, &der, &parsed)?;
    let serial = super::x509::serial_of(&parsed);
    let revoked_ms = revocation(ctx, issuer.as_ref(), &serial)?.map_or(0, |revoked| revoked.at_ms);
    let mut data = json!({
        "certificate": pem("CERTIFICATE", &der),
        "revocation_time": revoked_ms / 1000,
        "revocation_time_rfc3339": "",
        "issuer_id": issuer.map(|issuer| issuer.id).unwrap_or_default(),
    });
    add_authority_key_id(&mut data, &parsed);
    if revoked_ms > 0 {
        data["revocation_time_rfc3339"] = rfc3339_sortable(Date::from_unix_ms(revoked_ms)).into();
    }
    Ok(Reply::json(data))
}

fn certificate_der(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    match call.param("serial") {
        "ca" => ca_der(ctx, call),
        "crl" => crl_der(ctx, call),
        _ => Ok(stored(ctx, call)?
            .map_or_else(Reply::none, |der| Reply::binary(DER, BASE64.encode(&der)))),
    }
}

fn certificate_pem(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    match call.param("serial") {
        "ca" => ca_pem(ctx, call),
        "ca_chain" => ca_chain(ctx, call),
        "crl" => crl_pem(ctx, call),
        _ => Ok(stored(ctx, call)?
            .map_or_else(Reply::none, |der| Reply::text(PEM, pem("CERTIFICATE", &der)))),
    }
}

fn list_issuers(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let authority = catalog::load(ctx)?;
    let mut ids = authority.next_issuers(ctx, &mut Vec::new(), ISSUERS_MAX)?;
    ids.sort_unstable();
    let ids = page(call, ids);
    let mut details = Object::new();
    for id in &ids {
        if let Some(issuer) = ctx.unverified(|ctx| authority.issuer_by_id(ctx, id))? {
            let detail = json!({
                "issuer_name": issuer.name,
                "is_default": issuer.id == authority.default_issuer,
                "key_id": issuer.key,
                "serial_number": super::x509::serial_of(&issuer.parsed()?),
            });
            details.insert(issuer.id.clone(), detail);
        }
    }
    Ok(Reply::keys(ids)?.with("key_info", details))
}
