//! Imports of keys, issuers, certificates and revocations, with their IDs and times.

use super::authority::{Authority, IssuerSettings, KeyInfo};
use super::catalog::{self, ID_BYTES, Term};
use super::certify::{CERTIFICATES, StoredCertificate};
use super::crl::{self, DELETED_ISSUER, Revoked};
use super::csr::only_certificate;
use super::issuers::algorithm_for;
use super::keys;
use super::signing::SigningKey;
use super::x509::{LAST_S, not_after_s, serial_from, serial_of};
use data_encoding::BASE64;
use der::Decode;
use holdfast_contract::storage::Collection;
use holdfast_contract::{Context, Import, MountName, Refusal, Stored, described};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use x509_cert::Certificate;
use zeroize::Zeroizing;

/// The signer of revoked issuers that no other issuer of the mount has signed. They are on no CRL.
const NO_PARENT: &str = "none";

/// Where an imported revocation is stored, so that its serial number finds it among any number of issuers.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ImportedSigner {
    signer: String,
}

impl Stored for ImportedSigner {
    const VERSION: u8 = 1;
}

pub(super) const IMPORTED_SIGNERS: Collection<ImportedSigner> =
    Collection::new("imported-revocation");

pub(super) static IMPORTS: &[Import] = &[
    Import { name: "key", state: key_state, put: put_key, remove: remove_key },
    Import { name: "issuer", state: issuer_state, put: put_issuer, remove: remove_issuer },
    Import {
        name: "defaults",
        state: defaults_state,
        put: put_defaults,
        remove: |ctx, key| put_defaults(ctx, key, &json!({})),
    },
    Import {
        name: "certificate",
        state: certificate_state,
        put: put_certificate,
        remove: |ctx, key| CERTIFICATES.delete(ctx, &serial(key)?),
    },
    Import {
        name: "revocation",
        state: revocation_state,
        put: put_revocation,
        remove: remove_revocation,
    },
    Import { name: "crl", state: crl_state, put: put_crl, remove: remove_crl },
];

/// IDs become parts of URLs.
pub(super) fn check_id(field: &str, id: &str) -> Result<(), Refusal> {
    if id.len() == ID_BYTES && id.chars().all(|c| c.is_ascii_hexdigit() || c == '-') {
        return Ok(());
    }
    Err(Refusal::field(field, "must be a UUID"))
}

/// Refuses a time that a CRL or a response cannot contain.
pub(super) fn check_time(field: &str, ms: u64) -> Result<(), Refusal> {
    if ms / 1000 > LAST_S {
        return Err(Refusal::field(field, "must be before the year 10000"));
    }
    Ok(())
}

pub(super) fn serial(key: &str) -> Result<String, Refusal> {
    serial_from(key).ok_or_else(|| Refusal::field("key", "must be a serial number"))
}

fn change(
    ctx: &mut Context<'_>,
    apply: impl FnOnce(&mut Context<'_>, &mut Authority) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    apply(ctx, &mut authority)?;
    catalog::store(ctx, &mut authority)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Key {
    name: String,
    /// PEM.
    private_key: String,
}

fn key_state(ctx: &mut Context<'_>, id: &str) -> Result<Option<Json>, Refusal> {
    let authority = catalog::load(ctx)?;
    let key = authority.key_by_id(ctx, id)?;
    Ok(key.map(|key| json!([key.name, BASE64.encode(&key.public)])))
}

fn put_key(ctx: &mut Context<'_>, id: &str, data: &Json) -> Result<(), Refusal> {
    check_id("key", id)?;
    let Key { name, private_key } = described(data)?;
    let what = "is not a private key in PEM of a supported type and size";
    let (key, _) = keys::parse(&Zeroizing::new(private_key))
        .ok_or_else(|| Refusal::field("private_key", what))?;
    let key = SigningKey::from(key);
    let info = KeyInfo::new(id, &name, &key)?;
    change(ctx, |ctx, authority| {
        let known = authority.key_for(ctx, &info.public)?;
        if known.is_some_and(|known| known.id != id) {
            return Err(Refusal::field("private_key", "is in the mount under another ID"));
        }
        authority.check_key_name(ctx, &name, id)?;
        authority.put_key(ctx, &info)?;
        key.store(ctx, id)
    })
}

fn remove_key(ctx: &mut Context<'_>, id: &str) -> Result<(), Refusal> {
    check_id("key", id)?;
    change(ctx, |ctx, authority| authority.remove_key(ctx, id))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Issuer {
    name: String,
    /// PEM.
    certificate: String,
    revoked_ms: u64,
    disable_name_constraint_checks: bool,
    /// `manual_chain` contains IDs, also of issuers that are imported later.
    settings: IssuerSettings,
}

fn issuer_state(ctx: &mut Context<'_>, id: &str) -> Result<Option<Json>, Refusal> {
    let authority = catalog::load(ctx)?;
    let issuer = authority.issuer_by_id(ctx, id)?;
    Ok(issuer.map(|it| json!([it.name, it.pem(), it.revoked_ms, it.settings, it.is_unconstrained])))
}

fn put_issuer(ctx: &mut Context<'_>, id: &str, data: &Json) -> Result<(), Refusal> {
    check_id("key", id)?;
    let given: Issuer = described(data)?;
    check_time("revoked_ms", given.revoked_ms)?;
    given.settings.check()?;
    if given.settings.manual_chain.first().is_some_and(|first| first != id) {
        return Err(Refusal::field("manual_chain", "must begin with this issuer"));
    }
    let (certificate, _) = only_certificate("certificate", &given.certificate)?;
    change(ctx, |ctx, authority| {
        let known = authority.first(ctx, &Term::certificate(&certificate))?;
        if known.is_some_and(|known| known.id != id) {
            return Err(Refusal::field("certificate", "is in the mount under another ID"));
        }
        let mut issuer = authority.new_issuer(ctx, id, &certificate, &given.name)?;
        let algorithm = algorithm_for(&issuer, &given.settings.revocation_signature_algorithm)?;
        issuer.revoked_ms = given.revoked_ms;
        issuer.is_unconstrained = given.disable_name_constraint_checks;
        issuer.settings = given.settings;
        issuer.settings.revocation_signature_algorithm = algorithm;
        issuer.limit_usage()?;
        authority.put_issuer(ctx, &issuer)
    })
}

/// The default and the manual chains stay. They are other items, and a change would look like one by a client.
fn remove_issuer(ctx: &mut Context<'_>, id: &str) -> Result<(), Refusal> {
    change(ctx, |ctx, authority| authority.remove_issuer(ctx, id))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Defaults {
    issuer: String,
    key: String,
    follows_latest_issuer: bool,
}

fn defaults_state(ctx: &mut Context<'_>, _: &str) -> Result<Option<Json>, Refusal> {
    let authority = catalog::load(ctx)?;
    let state = json!([authority.default_issuer, authority.default_key, authority.follow_latest]);
    Ok((state != json!(["", "", false])).then_some(state))
}

/// An issuer or key that did not move may be the default, so that no other takes its place.
fn put_defaults(ctx: &mut Context<'_>, _: &str, data: &Json) -> Result<(), Refusal> {
    let given: Defaults = described(data)?;
    for (field, id) in [("issuer", &given.issuer), ("key", &given.key)] {
        if !id.is_empty() {
            check_id(field, id)?;
        }
    }
    change(ctx, |_, authority| {
        authority.default_issuer = given.issuer;
        authority.default_key = given.key;
        authority.follow_latest = given.follows_latest_issuer;
        Ok(())
    })
}

/// Decodes a certificate in base64, which must have this serial number.
fn decoded(serial: &str, text: &str) -> Result<(Vec<u8>, Certificate), Refusal> {
    let der = BASE64.decode(text.as_bytes()).unwrap_or_default();
    let what = "is not a valid certificate with this serial number";
    let parsed = Certificate::from_der(&der).ok();
    let parsed = parsed.filter(|parsed| serial_of(parsed) == serial);
    Ok((der, parsed.ok_or_else(|| Refusal::field("certificate", what))?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Issued {
    /// DER in base64.
    certificate: String,
}

fn certificate_state(ctx: &mut Context<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let stored = CERTIFICATES.load(ctx, &serial(key)?)?;
    Ok(stored.map(|stored| BASE64.encode(&stored.der).into()))
}

fn put_certificate(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let serial = serial(key)?;
    let (der, parsed) = decoded(&serial, &described::<Issued>(data)?.certificate)?;
    let not_after_s = not_after_s(&parsed);
    CERTIFICATES.store(ctx, &serial, &StoredCertificate { der, not_after_s })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Revocation {
    /// DER in base64.
    certificate: String,
    revoked_ms: u64,
}

/// The names under which the revocation of a serial number can be stored.
fn places(ctx: &mut Context<'_>, key: &str) -> Result<Vec<MountName>, Refusal> {
    let serial = serial(key)?;
    let authority = catalog::load(ctx)?;
    let mut signers = vec![DELETED_ISSUER.to_owned(), NO_PARENT.to_owned()];
    signers.extend(authority.inline_signers()?);
    if let Some(imported) = IMPORTED_SIGNERS.load(ctx, &serial)? {
        signers.push(imported.signer.clone());
    } else if let Some(stored) = CERTIFICATES.load(ctx, &serial)?
        && let Ok(parsed) = Certificate::from_der(&stored.der)
        && let Some(issuer) = authority.issuer_of(ctx, &stored.der, &parsed)?
    {
        // A client may have revoked it here.
        signers.push(issuer.signer()?.to_owned());
    }
    Ok(signers.iter().map(|signer| crl::revoked(ctx, signer).with(&serial)).collect())
}

fn revocation_state(ctx: &mut Context<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    for name in places(ctx, key)? {
        if let Some(revoked) = ctx.txn.load::<Revoked>(&name)? {
            return Ok(Some(revoked.at_ms.into()));
        }
    }
    Ok(None)
}

/// Does not build a CRL. The import `crl` does that once for all revocations.
fn put_revocation(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let serial = serial(key)?;
    let given: Revocation = described(data)?;
    check_time("revoked_ms", given.revoked_ms)?;
    let (der, parsed) = decoded(&serial, &given.certificate)?;
    let authority = catalog::load(ctx)?;
    let parent = authority.issuer_of(ctx, &der, &parsed)?;
    let is_issuer = authority.first(ctx, &Term::certificate(&der))?.is_some();
    let signer = match parent.filter(|parent| parent.certificate != der) {
        Some(parent) => parent.signer()?.to_owned(),
        None if is_issuer => NO_PARENT.to_owned(),
        None => DELETED_ISSUER.to_owned(),
    };
    remove_revocation(ctx, key)?;
    if authority.issuer_records > 0 {
        let signer = signer.clone();
        IMPORTED_SIGNERS.store(ctx, &serial, &ImportedSigner { signer })?;
    }
    let name = crl::revoked(ctx, &signer).with(serial);
    let revoked = Revoked { signer, at_ms: given.revoked_ms, not_after_s: not_after_s(&parsed) };
    Ok(ctx.txn.store(&name, &revoked)?)
}

fn remove_revocation(ctx: &mut Context<'_>, key: &str) -> Result<(), Refusal> {
    for name in places(ctx, key)? {
        if ctx.txn.contains(&name)? {
            ctx.txn.delete(&name)?;
        }
    }
    IMPORTED_SIGNERS.delete(ctx, &serial(key)?)
}

/// The CRLs of the issuer whose ID is the key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Crl {
    /// The highest number of a complete or delta CRL of the source.
    last_number: u64,
    /// Changes with the revocations, so that the item is sent again.
    #[serde(rename = "digest")]
    _digest: String,
}

/// The CRLs themselves cannot be the state, because they are rebuilt without a client.
fn crl_mark(ctx: &Context<'_>, id: &str) -> Result<MountName, Refusal> {
    check_id("key", id)?;
    Ok(ctx.root().with("imported-crl").with(id))
}

fn crl_state(ctx: &mut Context<'_>, id: &str) -> Result<Option<Json>, Refusal> {
    let mark = crl_mark(ctx, id)?;
    Ok(ctx.txn.contains(&mark)?.then_some(Json::Bool(true)))
}

fn put_crl(ctx: &mut Context<'_>, id: &str, data: &Json) -> Result<(), Refusal> {
    let mark = crl_mark(ctx, id)?;
    let given: Crl = described(data)?;
    if i64::try_from(given.last_number).is_err() {
        return Err(Refusal::field("last_number", "must be below 2^63"));
    }
    let authority = catalog::load(ctx)?;
    let issuer = authority
        .issuer(ctx, id)?
        .ok_or_else(|| Refusal::field("key", "is not the ID of an issuer"))?;
    match crl::continue_after(ctx, issuer.signer()?, given.last_number)? {
        Some(warning) => Err(Refusal::Invalid(warning)),
        None => Ok(ctx.txn.put(&mark, Zeroizing::new(vec![1]))?),
    }
}

/// The numbers stay, because they must never decrease.
fn remove_crl(ctx: &mut Context<'_>, id: &str) -> Result<(), Refusal> {
    let mark = crl_mark(ctx, id)?;
    Ok(ctx.txn.delete(&mark)?)
}
