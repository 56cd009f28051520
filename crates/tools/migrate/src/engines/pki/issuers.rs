//! Keys, issuers and their defaults, also from the single CA bundle of Vault before 1.11.

use super::order::Order;
use super::{LABEL, revoked_ms, serial, urls};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::view::View;
use data_encoding::HEXLOWER;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

const BUNDLE: &str = "config/ca_bundle";
const NOT_AFTER: [&str; 4] = ["err", "truncate", "permit", "always_enforce_err"];
const CRL_SIGNING: u64 = 4;
const OCSP_SIGNING: u64 = 8;
const USAGES: [(u64, &str); 3] =
    [(2, "issuing-certificates"), (CRL_SIGNING, "crl-signing"), (OCSP_SIGNING, "ocsp-signing")];
/// Go's numbers of signature algorithms.
const ALGORITHMS: [(u64, &str); 11] = [
    (0, ""),
    (4, "SHA256WithRSA"),
    (5, "SHA384WithRSA"),
    (6, "SHA512WithRSA"),
    (10, "ECDSAWithSHA256"),
    (11, "ECDSAWithSHA384"),
    (12, "ECDSAWithSHA512"),
    (13, "SHA256WithRSAPSS"),
    (14, "SHA384WithRSAPSS"),
    (15, "SHA512WithRSAPSS"),
    (16, "Ed25519"),
];

/// The issuers that were converted.
#[derive(Default)]
pub(super) struct Issuers {
    pub(super) ids: Vec<String>,
    /// The revocations of those that are revoked, by serial number.
    pub(super) revoked: BTreeMap<String, Json>,
}

pub(super) fn convert(view: &View<'_>, out: &mut Out<'_>) -> Result<Issuers, Error> {
    let mut issuers = Issuers::default();
    let order = Order::of(view, out);
    for id in order.keys {
        out.with_record(view, &format!("config/key/{id}"), |record, out| key(id, record, out))?;
    }
    for id in order.issuers {
        out.with_record(view, &format!("config/issuer/{id}"), |record, out| {
            issuers.add(id, record, out)
        })?;
    }
    let mut legacy = None;
    out.with_record(view, BUNDLE, |record, out| {
        legacy = issuers.add_bundle(view, record, out)?;
        Ok(())
    })?;
    // The prefix includes the backup that tidying makes of a bundle that Vault has converted.
    view.ignore(BUNDLE);
    view.ignore("config/legacyMigrationBundleLog");
    out.attempt("config/issuers", |out| {
        let mut issuer = view.record("config/issuers")?.unwrap_or_default();
        let mut key = view.record("config/keys")?.unwrap_or_default();
        let stored = (issuer.text("default")?, key.text("default")?);
        let (issuer_id, key_id) = legacy.unwrap_or(stored);
        let follows: bool = issuer.get("default_follows_latest_issuer")?;
        issuer.report_rest("config/issuers", out);
        key.report_rest("config/keys", out);
        if issuer_id.is_empty() && key_id.is_empty() && !follows {
            return Ok(());
        }
        let data = json!({ "issuer": issuer_id, "key": key_id, "follows_latest_issuer": follows });
        out.import(LABEL, "defaults", "config/issuers", data)
    })?;
    Ok(issuers)
}

fn key(id: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
    if !["rsa", "ec", "ed25519"].contains(&record.text("private_key_type")?.as_str()) {
        let why = "it is a managed key, or of a type that Holdfast does not support. Its issuers move without a key; \
                   for a managed key, add it with keys/generate/kms and write crl/rotate";
        return Err(Error::Record(why.to_owned()));
    }
    record.ignore(&["id", "public_key"]);
    let data = json!({ "name": record.text("name")?, "private_key": record.text("private_key")? });
    record.report_rest(&format!("key/{id}"), out);
    out.import("PKI keys", "key", id, data)
}

fn settings(record: &mut Record) -> Result<Json, Error> {
    let unsupported = |field: &str| Error::Record(format!("Holdfast does not support its {field}"));
    let mut settings = urls(&mut record.nested("aia_uris")?)?;
    let templating =
        settings.as_object_mut().and_then(|fields| fields.shift_remove("enable_templating"));
    settings["enable_aia_url_templating"] = templating.into();
    settings["manual_chain"] = record.get::<Vec<String>>("manual_chain")?.into();
    let behavior = NOT_AFTER
        .get(record.get::<usize>("not_after_behavior")?)
        .ok_or_else(|| unsupported("leaf_not_after_behavior"))?;
    settings["leaf_not_after_behavior"] = (*behavior).into();
    let number: u64 = record.get("revocation_signature_algorithm")?;
    let (_, algorithm) = ALGORITHMS
        .iter()
        .find(|(known, _)| *known == number)
        .ok_or_else(|| unsupported("revocation_signature_algorithm"))?;
    settings["revocation_signature_algorithm"] = (*algorithm).into();
    let mut usage: u64 = record.get("usage")?;
    // Version 0 is older than OCSP.
    if record.get::<u64>("version")? == 0 && usage & CRL_SIGNING != 0 {
        usage |= OCSP_SIGNING;
    }
    let allowed = USAGES.iter().filter(|(bit, _)| usage & bit != 0);
    settings["usage"] = allowed.map(|(_, name)| *name).chain(["read-only"]).collect();
    Ok(settings)
}

/// An ID for a part of the bundle, which has none. It is the same in every snapshot.
fn derived_id(pem: &str) -> String {
    let hash = Sha256::digest(pem.trim());
    let parts = [0..4, 4..6, 6..8, 8..10, 10..16];
    parts.map(|part| HEXLOWER.encode(&hash[part])).join("-")
}

impl Issuers {
    fn add(&mut self, id: &str, mut record: Record, out: &mut Out<'_>) -> Result<(), Error> {
        // Holdfast finds the key and the chain itself.
        record.ignore(&["id", "key_id", "ca_chain", "last_modified"]);
        let certificate = record.text("certificate")?;
        let number = serial(&record.text("serial_number")?);
        let at_ms = revoked_ms(&mut record)?;
        let is_revoked: bool = record.get("revoked")?;
        let at_ms = if is_revoked { at_ms.max(1) } else { 0 };
        let data = json!({
            "name": record.text("name")?,
            "certificate": certificate,
            "revoked_ms": at_ms,
            "disable_name_constraint_checks": record.get::<bool>("disable_name_constraint_checks")?,
            "settings": settings(&mut record)?,
        });
        record.report_rest(&format!("issuer/{id}"), out);
        if is_revoked {
            let lines = certificate.lines().filter(|line| !line.starts_with('-'));
            let der: String = lines.map(str::trim).collect();
            self.revoked.insert(number, json!({ "certificate": der, "revoked_ms": at_ms }));
        }
        self.ids.push(id.to_owned());
        out.import("PKI issuers", "issuer", id, data)
    }

    /// Returns the IDs of the bundle's issuer and key; `None` if Vault has already converted it.
    fn add_bundle(
        &mut self,
        view: &View<'_>,
        mut bundle: Record,
        out: &mut Out<'_>,
    ) -> Result<Option<(String, String)>, Error> {
        let own = bundle.text("certificate")?;
        let chain: Vec<String> = bundle.get("ca_chain")?;
        let hash = HEXLOWER.encode(&Sha256::digest(format!("{own}{}", chain.concat())));
        let log = view.record("config/legacyMigrationBundleLog")?;
        if log.unwrap_or_default().text("hash")? == hash {
            return Ok(None);
        }
        let private_key = bundle.text("private_key")?;
        let mut ids = (String::new(), String::new());
        if !private_key.is_empty() {
            ids.1 = derived_id(&private_key);
            let record = json!({ "private_key": private_key, "private_key_type": bundle.take("private_key_type") });
            key(&ids.1, Record::of(record)?, out)?;
        }
        if !own.is_empty() {
            ids.0 = derived_id(&own);
        }
        for pem in [own, bundle.text("issuing_ca")?].into_iter().chain(chain) {
            let id = derived_id(&pem);
            if !pem.is_empty() && !self.ids.contains(&id) {
                let usage: u64 = USAGES.iter().map(|(bit, _)| bit).sum();
                self.add(&id, Record::of(json!({ "certificate": pem, "usage": usage }))?, out)?;
            }
        }
        Ok(Some(ids))
    }
}
