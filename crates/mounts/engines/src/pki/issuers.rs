//! Manages issuers.

use super::authority::{Authority, ISSUE, Issuer, IssuerSettings, READ, SIGN_CRL, UNKNOWN_ISSUER};
use super::catalog::{self, DELETED_AT_ONCE};
use super::config::URL_FIELDS;
use super::constraints::DISABLE_CHECKS;
use super::fetch::unknown_issuer;
use super::issue::ISSUER;
use super::x509::{ALGORITHMS, pem};
use super::{crl, keys, list_or_null, revocation_ms, revoke};
use crate::support::fields::{flag, list, secret, text};
use crate::support::input::{pem_error, updated};
use holdfast_contract::{
    Call, Context, Field, Fields, Guard, Method, Object, Refusal, Reply, Route,
};
use holdfast_keys::{PemKind, pem_blocks};
use holdfast_types::{Date, rfc3339};
use serde_json::json;

pub(super) const DEFAULT: Field = text("default", "ID or name.");
pub(super) const BUNDLE: Field =
    secret("pem_bundle", "CA certificates and unencrypted private keys in PEM.").required();

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "issuer/{issuer_ref}",
        "An issuer and its settings.",
        &[
            ISSUER,
            text("issuer_name", "Name of the issuer."),
            text(
                "leaf_not_after_behavior",
                "For certificates that would outlive the issuer: `err` (default), `truncate`, `permit`, or `always_enforce_err`, which also refuses intermediate CAs and ACME orders.",
            ).one_of(&["err", "truncate", "permit", "always_enforce_err"]),
            list(
                "manual_chain",
                "The issuers of the chain, beginning with this one or `self`.",
            ),
            list(
                "usage",
                "Allowed uses: `read-only`, `issuing-certificates`, `crl-signing`, `ocsp-signing`.",
            ),
            text(
                "revocation_signature_algorithm",
                "Signature algorithm of CRLs, such as `SHA384WithRSA`, `SHA256WithRSAPSS` or `ECDSAWithSHA384`.",
            ),
            URL_FIELDS[0],
            URL_FIELDS[1],
            URL_FIELDS[2],
            URL_FIELDS[3],
            flag("enable_aia_url_templating", "The URLs contain templates."),
            DISABLE_CHECKS,
        ],
        &[
            Method::read(read),
            Method::write(write),
            Method::patch(patch),
            Method::delete(delete),
        ],
    ),
    Route::new(
        "issuer/{issuer_ref}/revoke",
        "Revokes an issuer, which then issues nothing more.",
        &[ISSUER],
        &[Method::write(revoke_issuer)],
    ),
    Route::new(
        "config/issuers",
        "The default issuer.",
        &[
            DEFAULT,
            flag(
                "default_follows_latest_issuer",
                "New issuers become the default one.",
            ),
        ],
        &[Method::read(read_default), Method::write(write_default)],
    ),
    Route::new(
        "root/replace",
        "Makes another issuer the default one, by default the one named `next`.",
        &[DEFAULT],
        &[Method::write(write_default)],
    ),
    Route::new(
        "root",
        "Deletes all issuers and keys.",
        &[],
        &[Method::delete(delete_all)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "config/ca",
        "Imports CA certificates and keys.",
        &[BUNDLE],
        &[Method::write(import)],
    ),
    Route::new(
        "issuers/import/bundle",
        "Imports CA certificates and keys.",
        &[BUNDLE],
        &[Method::write(import)],
    ),
    Route::new(
        "issuers/import/cert",
        "Imports CA certificates.",
        &[BUNDLE],
        &[Method::write(import_certificates)],
    ),
    Route::new(
        "intermediate/set-signed",
        "Imports a signed intermediate CA certificate.",
        &[text("certificate", "The certificate and its chain in PEM.").required()],
        &[Method::write(import_certificates)],
    ),
];

impl Issuer {
    /// The certificate as the routes below `issuer/` return it, with a final line break.
    pub(super) fn pem(&self) -> String {
        pem("CERTIFICATE", &self.certificate) + "\n"
    }
}

/// The issuers in `manual_chain` that have not been deleted.
fn manual_chain(issuer: &Issuer, chain: &[Issuer]) -> Vec<String> {
    let mut ids = issuer.settings.manual_chain.clone();
    ids.retain(|id| chain.iter().any(|other| other.id == *id));
    ids
}

fn shown(ctx: &mut Context<'_>, authority: &Authority, issuer: &Issuer) -> Result<Reply, Refusal> {
    let chain = authority.chain(ctx, issuer)?;
    let settings = serde_json::to_value(&issuer.settings);
    let mut data = settings.map_err(|_| Refusal::Internal("settings have no JSON form"))?;
    let allowed =
        issuer.settings.usage.iter().map(String::as_str).filter(|usage| issuer.may(usage));
    let mut usage: Vec<&str> = allowed.chain([READ]).collect();
    usage.sort_unstable();
    usage.dedup();
    data["usage"] = usage.join(",").into();
    data["certificate"] = issuer.pem().into();
    data["ca_chain"] = chain.iter().map(Issuer::pem).collect();
    data["manual_chain"] = list_or_null(&manual_chain(issuer, &chain));
    let urls = issuer.settings.urls();
    if !urls.is_empty() {
        for (name, list) in urls.lists() {
            data[name] = list_or_null(list);
        }
    }
    data[DISABLE_CHECKS.name] = issuer.is_unconstrained.into();
    data["issuer_id"] = issuer.id.as_str().into();
    data["issuer_name"] = issuer.name.as_str().into();
    data["key_id"] = issuer.key.as_str().into();
    data["revoked"] = (issuer.revoked_ms > 0).into();
    if issuer.revoked_ms > 0 {
        data["revocation_time"] = (issuer.revoked_ms / 1000).into();
        data["revocation_time_rfc3339"] = rfc3339(Date::from_unix_ms(issuer.revoked_ms)).into();
    }
    Ok(Reply::json(data))
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let authority = catalog::load(ctx)?;
    match authority.issuer(ctx, call.param("issuer_ref"))? {
        Some(issuer) => shown(ctx, &authority, &issuer),
        None => Ok(unknown_issuer(call)),
    }
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    change(ctx, call, false)
}

fn patch(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    change(ctx, call, true)
}

/// The usual spelling of a signature algorithm, which must suit the issuer's key.
pub(super) fn algorithm_for(issuer: &Issuer, given: &str) -> Result<String, Refusal> {
    let given = given.to_ascii_lowercase().replace("pureed", "ed");
    if given.is_empty() {
        return Ok(given);
    }
    let certificate = issuer.parsed()?;
    let key = keys::public_kind(certificate.tbs_certificate().subject_public_key_info());
    let suitable: Vec<&str> = ALGORITHMS
        .into_iter()
        .filter(|(_, kind)| key.is_none_or(|(own, _)| own == *kind))
        .map(|(name, _)| name)
        .collect();
    let found = suitable.iter().find(|name| name.eq_ignore_ascii_case(&given));
    found.map(|name| (*name).to_owned()).ok_or_else(|| {
        let what = format!("must be one of {} for this issuer's key", suitable.join(", "));
        Refusal::field("revocation_signature_algorithm", &what)
    })
}

/// The settings of an issuer after a request.
fn changed_settings(
    ctx: &mut Context<'_>,
    authority: &Authority,
    issuer: &Issuer,
    initial: &IssuerSettings,
    fields: &Fields,
) -> Result<IssuerSettings, Refusal> {
    let mut settings = updated(initial, fields)?;
    if let Some(given) = fields.text("revocation_signature_algorithm") {
        settings.revocation_signature_algorithm = algorithm_for(issuer, given)?;
    }
    let usage = fields.texts("usage").unwrap_or_default();
    if issuer.revoked_ms > 0 && usage.iter().any(|usage| usage == ISSUE) {
        let what =
            "this issuer was revoked, so it cannot issue certificates again; create a new one";
        return Err(Refusal::field("usage", what));
    }
    if !issuer.may(SIGN_CRL) && issuer.lacks_crl_sign()? {
        if usage.iter().any(|usage| usage == SIGN_CRL) {
            let what = "cannot contain crl-signing, because the issuer's certificate lacks the CRLSign KeyUsage; have it reissued with that";
            return Err(Refusal::field("usage", what));
        }
        settings.usage.retain(|usage| usage != SIGN_CRL);
    }
    if let Some(first) = settings.manual_chain.first_mut().filter(|first| *first == "self") {
        first.clone_from(&issuer.id);
    }
    for reference in &mut settings.manual_chain {
        let what = "must contain only issuers of this mount";
        let found = authority
            .issuer(ctx, reference)?
            .ok_or_else(|| Refusal::field("manual_chain", what))?;
        *reference = found.id;
    }
    if settings.manual_chain.first().is_some_and(|first| *first != issuer.id) {
        return Err(Refusal::field("manual_chain", "must begin with this issuer"));
    }
    settings.enable_aia_url_templating &= !settings.urls().is_empty();
    settings.check()?;
    Ok(settings)
}

fn change(ctx: &mut Context<'_>, call: &Call, keep: bool) -> Result<Reply, Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    let mut issuer = authority.issuer(ctx, call.param("issuer_ref"))?.ok_or(Refusal::NotFound)?;
    let could_sign_crls = issuer.may(SIGN_CRL);
    let initial = if keep {
        IssuerSettings {
            manual_chain: manual_chain(&issuer, &authority.chain(ctx, &issuer)?),
            ..issuer.settings.clone()
        }
    } else {
        IssuerSettings::default()
    };
    issuer.settings = changed_settings(ctx, &authority, &issuer, &initial, &call.fields)?;
    let kept = keep && issuer.is_unconstrained;
    issuer.is_unconstrained = call.fields.boolean(DISABLE_CHECKS.name).unwrap_or(kept);
    match call.fields.text("issuer_name") {
        None if keep => {}
        name => name.unwrap_or_default().clone_into(&mut issuer.name),
    }
    authority.check_issuer_name(ctx, &issuer.name, &issuer.id)?;
    authority.put_issuer(ctx, &issuer)?;
    catalog::store(ctx, &mut authority)?;
    let mut reply = shown(ctx, &authority, &issuer)?;
    // Its CRL lacks what was revoked while it could not sign.
    if issuer.may(SIGN_CRL) && !could_sign_crls {
        reply.warnings = crl::rebuild(ctx, &authority, &[issuer])?;
    }
    Ok(reply)
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    let Some(Issuer { id, .. }) = authority.issuer(ctx, call.param("issuer_ref"))? else {
        return Ok(Reply::none().warn("the issuer does not exist"));
    };
    authority.remove_issuer(ctx, &id)?;
    // Nodes of earlier versions would show the ID.
    for issuer in &mut authority.issuers {
        issuer.settings.manual_chain.retain(|other| *other != id);
    }
    let was_default = authority.default_issuer == id;
    if was_default {
        authority.default_issuer.clear();
    }
    catalog::store(ctx, &mut authority)?;
    Ok(if was_default {
        Reply::none().warn("the mount has no default issuer now; choose one with config/issuers")
    } else {
        Reply::none()
            .warn("revoking this issuer's certificates needs another issuer with its name and key")
    })
}

fn revoke_issuer(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    let mut issuer = authority.issuer(ctx, call.param("issuer_ref"))?.ok_or(Refusal::NotFound)?;
    let certificate = issuer.parsed()?;
    if issuer.revoked_ms == 0 {
        issuer.revoked_ms = revocation_ms(ctx);
    }
    authority.put_issuer(ctx, &issuer)?;
    catalog::store(ctx, &mut authority)?;
    let parent = authority.issuer_of(ctx, &issuer.certificate, &certificate)?;
    let mut reply = shown(ctx, &authority, &issuer)?;
    if let Some(parent) = parent.filter(|parent| parent.id != issuer.id) {
        revoke::add(ctx, parent.signer()?, &issuer.certificate, &certificate, Some(&mut reply))?;
    }
    Ok(reply)
}

fn shown_default(authority: &Authority) -> Reply {
    Reply::json(json!({
        "default": authority.default_issuer,
        "default_follows_latest_issuer": authority.follow_latest,
    }))
}

fn read_default(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Ok(shown_default(&*catalog::load(ctx)?))
}

fn write_default(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    let replaces = call.path.as_str() == "root/replace";
    let reference = match call.fields.text("default").unwrap_or_default() {
        "" if replaces => "next",
        given => given,
    };
    if reference.is_empty() && !call.fields.has("default_follows_latest_issuer") {
        return Err(Refusal::field("default", "is required"));
    }
    if !reference.is_empty() {
        let found = authority.issuer(ctx, reference)?;
        let what = format!("is not the id or name of an issuer ({UNKNOWN_ISSUER})");
        let found = found.ok_or_else(|| Refusal::field("default", &what))?;
        authority.default_issuer = found.id;
    }
    if let Some(follow) = call.fields.boolean("default_follows_latest_issuer") {
        authority.follow_latest = follow;
    }
    catalog::store(ctx, &mut authority)?;
    let reply = shown_default(&authority);
    Ok(match authority.issuer(ctx, "default")? {
        Some(issuer) if issuer.key.is_empty() => {
            reply.warn("the default issuer has no key, so it cannot issue; import its key, or choose another issuer")
        }
        Some(issuer) if !issuer.may(ISSUE) => {
            reply.warn("the default issuer may not issue; add issuing-certificates to its usage, or choose another issuer")
        }
        _ => reply,
    })
}

fn delete_all(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    authority.default_issuer.clear();
    authority.default_key.clear();
    let mut rest = Vec::new();
    for id in authority.next_issuers(ctx, &mut rest, DELETED_AT_ONCE)? {
        authority.remove_issuer(ctx, &id)?;
    }
    if rest.is_empty() {
        for id in authority.key_ids(ctx)?.iter().take(DELETED_AT_ONCE) {
            authority.remove_key(ctx, id)?;
        }
    }
    catalog::store(ctx, &mut authority)?;
    if authority.issuer_records + authority.key_records + authority.keys.len() > 0 {
        return Ok(Reply::again());
    }
    Ok(Reply::none()
        .warn("all issuers and keys were deleted; issuer/:issuer_ref and key/:key_ref delete one"))
}

fn import(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    add(ctx, call, &[PemKind::Certificate, PemKind::PrivateKey])
}

fn import_certificates(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    add(ctx, call, &[PemKind::Certificate])
}

fn add(ctx: &mut Context<'_>, call: &Call, accepted: &[PemKind]) -> Result<Reply, Refusal> {
    let field = if call.fields.has("certificate") { "certificate" } else { BUNDLE.name };
    let text = call.fields.text(field).unwrap_or_default();
    let blocks = pem_blocks(text, accepted).map_err(pem_error(field))?;
    let of_kind = |kind| blocks.iter().filter(move |block| block.kind == kind);
    let mut authority = (*catalog::load(ctx)?).clone();
    let (mut new_keys, mut old_keys, mut changed) = (Vec::new(), Vec::new(), Vec::new());
    for block in of_kind(PemKind::PrivateKey) {
        let (key, new) = authority.add_key(ctx, &keys::from_block(block)?.into(), "")?;
        if new {
            changed.extend(authority.issuers_with(ctx, &key)?);
        }
        if new { &mut new_keys } else { &mut old_keys }.push(key.id);
    }
    let (mut added, mut known) = (Vec::new(), Vec::new());
    for block in of_kind(PemKind::Certificate) {
        let (issuer, new) = authority.add_issuer(ctx, &block.der, "").map_err(|why| match why {
            Refusal::Invalid(text) => {
                Refusal::field(field, &format!("PEM block {}: {text}", block.number))
            }
            other => other,
        })?;
        if new { &mut added } else { &mut known }.push(issuer);
    }
    authority.choose_default(&added);
    catalog::store(ctx, &mut authority)?;
    let pair = |issuer: &Issuer| (issuer.id.clone(), json!(issuer.key));
    let mapping: Object = added.iter().chain(&known).map(pair).collect();
    let ids = |issuers: &[Issuer]| Vec::from_iter(issuers.iter().map(|it| it.id.clone()));
    let mut reply = Reply::json(json!({
        "imported_issuers": list_or_null(&ids(&added)),
        "imported_keys": list_or_null(&new_keys),
        "existing_issuers": list_or_null(&ids(&known)),
        "existing_keys": list_or_null(&old_keys),
        "mapping": mapping,
    }));
    let without_key = !added.is_empty() && added.iter().chain(&known).all(|it| it.key.is_empty());
    changed.extend(added.into_iter().chain(known));
    reply.warnings = crl::rebuild(ctx, &authority, &changed)?;
    if without_key {
        let text =
            "the mount has no private key for these certificates, so they cannot issue others";
        reply.warnings.push(text.to_owned());
    }
    for issuer in &changed {
        if !issuer.key.is_empty() && !issuer.may(SIGN_CRL) && issuer.lacks_crl_sign()? {
            reply.warnings.push(format!(
                "the issuer {} publishes no CRL, because its certificate lacks the key usage CRLSign; use OCSP, or have it reissued",
                issuer.id
            ));
        }
    }
    Ok(reply)
}
