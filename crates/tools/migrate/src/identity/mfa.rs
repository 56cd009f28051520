//! Login MFA: methods, enforcements and the TOTP keys of entities.

use super::is_of;
use super::protobuf::{Enforcement, Entity, Method, TotpKey, read};
use crate::Error;
use crate::item::Out;
use crate::source::{Namespace, Source};
use data_encoding::{BASE32_NOPAD, BASE64};
use serde_json::json;
use std::collections::BTreeSet;
use zeroize::Zeroizing;

const METHODS: &str = "sys/login-mfa/method/";
const ENFORCEMENTS: &str = "sys/login-mfa/enforcement/";
const KEYS: &str = "sys/mfa/totpkeys/";

/// Converts the methods and enforcements, and returns the IDs of the methods that move.
pub(super) fn convert(
    source: &Source<'_>,
    namespace: &Namespace<'_>,
    out: &mut Out<'_>,
) -> Result<BTreeSet<String>, Error> {
    // Some versions store the records of all namespaces in the root namespace.
    let holders =
        || source.namespaces.iter().filter(|other| namespace.path.starts_with(&other.path));
    let mut moved = BTreeSet::new();
    for holder in holders() {
        for id in holder.view.names(METHODS) {
            out.attempt(&format!("mfa/method/{id}"), |out| {
                let found: Method =
                    read(&holder.view, &format!("{METHODS}{id}"))?.unwrap_or_default();
                if home(holder, &found.namespace_id) == namespace.id {
                    method(id, found, out)?;
                    moved.insert(id.to_owned());
                }
                Ok(())
            })?;
        }
    }
    for holder in holders() {
        for id in holder.view.names(ENFORCEMENTS) {
            out.attempt_restriction(&format!("mfa/login-enforcement with the ID {id}"), |out| {
                let mut found: Enforcement =
                    read(&holder.view, &format!("{ENFORCEMENTS}{id}"))?.unwrap_or_default();
                let home = home(holder, &found.namespace_id);
                if home != namespace.id {
                    // Vault applies it to the namespaces below its own too.
                    if !holders().any(|above| above.id == home) || !names_a_mount(&found, namespace)
                    {
                        return Ok(());
                    }
                    found.name = format!("{}-{home}", found.name);
                }
                enforcement(namespace, &found, &moved, out)
            })?;
        }
    }
    // The keys that count are named by their entities. Vault leaves the others behind when it deletes one.
    namespace.view.ignore(KEYS);
    Ok(moved)
}

/// The ID of the namespace of a record.
fn home(holder: &Namespace<'_>, id: &str) -> String {
    if is_of(holder, id) { holder.id.clone() } else { id.to_owned() }
}

fn names_a_mount(found: &Enforcement, namespace: &Namespace<'_>) -> bool {
    let mut methods = namespace.mounts.iter().filter(|mount| mount.path.starts_with("auth/"));
    methods
        .any(|mount| found.kinds.contains(&mount.kind) || found.accessors.contains(&mount.accessor))
}

fn algorithm(number: i32) -> Result<&'static str, Error> {
    match number {
        0 => Ok("SHA1"),
        1 => Ok("SHA256"),
        2 => Ok("SHA512"),
        _ => Err(Error::Record("Holdfast does not have its hash function".to_owned())),
    }
}

fn method(id: &str, found: Method, out: &mut Out<'_>) -> Result<(), Error> {
    let Some(totp) = found.totp else {
        return Err(Error::Record(format!("Holdfast has only TOTP, not {}", found.kind)));
    };
    let data = json!({
        "method_name": found.name,
        "issuer": totp.issuer,
        "period": totp.period,
        "key_size": totp.key_size,
        "qr_size": totp.qr_size,
        "algorithm": algorithm(totp.algorithm)?,
        "digits": totp.digits,
        "skew": totp.skew,
        "max_validation_attempts": totp.max_validation_attempts,
    });
    out.import("MFA methods", "mfa-method", id, data)
}

/// It moves also without its methods, or its logins would need no second factor.
fn enforcement(
    namespace: &Namespace<'_>,
    found: &Enforcement,
    moved: &BTreeSet<String>,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    if !found.methods.iter().any(|id| moved.contains(id)) {
        out.omit(
            &format!("mfa/login-enforcement/{}: field mfa_method_ids", found.name),
            "none of its methods moves to this namespace, so its logins are refused until you give it a TOTP method",
        );
    }
    let mut by_type = json!({});
    for kind in &found.kinds {
        let mounts = namespace
            .mounts
            .iter()
            .filter(|mount| mount.kind == *kind && mount.path.starts_with("auth/"));
        by_type[kind] = mounts.map(|mount| mount.accessor.as_str()).collect();
    }
    let data = json!({
        "id": found.id,
        "accessors_by_type": by_type,
        "fields": {
            "mfa_method_ids": found.methods,
            "auth_method_accessors": found.accessors,
            "auth_method_types": found.kinds,
            "identity_group_ids": found.groups,
            "identity_entity_ids": found.entities,
        },
    });
    out.import("MFA login enforcements", "mfa-enforcement", &found.name, data)
}

/// Entities keep their enrollments in methods that were deleted, where they mean nothing.
pub(super) fn enrollments(
    namespace: &Namespace<'_>,
    methods: &BTreeSet<String>,
    entity: &Entity,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    for (method, enrollment) in &entity.mfa_secrets {
        if let Some(totp) = enrollment.totp.as_ref().filter(|_| methods.contains(method)) {
            let key = format!("{method}/{}", entity.id);
            out.attempt(&format!("TOTP key {key}"), |out| totp_key(namespace, &key, totp, out))?;
        }
    }
    Ok(())
}

fn totp_key(
    namespace: &Namespace<'_>,
    key: &str,
    totp: &TotpKey,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let text = Zeroizing::new(match namespace.view.record(&format!("{KEYS}{key}"))? {
        Some(mut record) => record.text("key")?,
        None => totp.key.clone(),
    });
    let secret = BASE32_NOPAD.decode(text.trim_end_matches('=').as_bytes()).unwrap_or_default();
    if secret.is_empty() {
        return Err(Error::Record(
            "the key is missing or malformed; enroll the user again".to_owned(),
        ));
    }
    let data = json!({
        "secret": BASE64.encode(&secret),
        "issuer": totp.issuer,
        "account": totp.account,
        "period_s": totp.period,
        "algorithm": algorithm(totp.algorithm)?,
        "digits": totp.digits,
        "skew": totp.skew,
    });
    out.import("MFA enrollments", "mfa-key", key, data)
}
