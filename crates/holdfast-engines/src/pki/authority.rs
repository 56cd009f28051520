//! Issuers and keys of the mount.
//!
//! One record contains all issuers, because issuing needs the whole chain. It changes only when an operator changes
//! something, so that concurrent requests for certificates do not conflict. Private keys have records of their own.

use super::config::Urls;
use super::keys::kind_of;
use super::signing::SigningKey;
use super::x509::{Signed, der, encoded, not_after_s, own_key_id, serial_of};
use crate::support::storage::Singleton;
use der::{Decode, Encode};
use holdfast_contract::{
    Appended, Context, FormatGate, RecordTopic, Refusal, RestoreEffect, Stored,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use x509_cert::Certificate;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BasicConstraints, KeyUsage};

/// Maximum number of issuers, and of keys, per PKI mount. All of them fit in one record.
pub(super) const ISSUERS_MAX: usize = 64;
/// Maximum size of the certificate of a PKI issuer in bytes.
const CERTIFICATE_BYTES_MAX: usize = 8 * 1024;
/// Maximum stored size of the settings of a PKI issuer in bytes.
const SETTINGS_BYTES_MAX: usize = 6 * 1024;
const _: () = assert!(
    ISSUERS_MAX * (CERTIFICATE_BYTES_MAX + SETTINGS_BYTES_MAX + 2048)
        <= holdfast_types::limits::RECORD_PLAINTEXT_BYTES_MAX,
    "all issuers fit in a record"
);

pub(super) const ISSUE: &str = "issuing-certificates";
pub(super) const SIGN_CRL: &str = "crl-signing";
pub(super) const SIGN_OCSP: &str = "ocsp-signing";
pub(super) const READ: &str = "read-only";
/// The `leaf_not_after_behavior` that also applies to intermediate CAs and ACME.
pub(super) const ALWAYS_ERR: &str = "always_enforce_err";
/// Vault's texts, which clients match.
pub(super) const UNKNOWN_ISSUER: &str = "unable to find PKI issuer for reference";
pub(super) const NO_DEFAULT_ISSUER: &str = "no default issuer currently configured";

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Authority {
    pub(super) issuers: Vec<Issuer>,
    pub(super) keys: Vec<KeyInfo>,
    /// Id of the default issuer, empty if there is none.
    pub(super) default_issuer: String,
    pub(super) default_key: String,
    /// New issuers become the default.
    pub(super) follow_latest: bool,
    /// Ids of the issuers with `disable_name_constraint_checks`. [`IssuerSettings`] cannot grow.
    pub(super) unconstrained: Vec<String>,
}

impl Stored for Authority {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::PKI_NAME_CONSTRAINT_CHECKS,
        members: &["unconstrained"],
    }];
}

const AUTHORITY: Singleton<Authority> = Singleton::new("authority");

/// Names the issuers that were revoked, deleted or disabled. See [`holdfast_contract::RecordMeaning`].
pub(super) fn undone(
    _: &[String],
    then: &[u8],
    now: &[u8],
) -> Option<Vec<(RecordTopic, RestoreEffect, String)>> {
    let (then, now) = (Authority::from_record(then)?, Authority::from_record(now)?);
    let mut undone = Vec::new();
    for old in &then.issuers {
        let new = now.issuers.iter().find(|new| new.id == old.id);
        let named = if old.name.is_empty() {
            &old.id
        } else {
            &old.name
        };
        if old.revoked_ms == 0 && new.is_some_and(|new| new.revoked_ms > 0) {
            let name = format!("{} (the CA {named})", serial_of(&old.parsed().ok()?));
            undone.push((RecordTopic::Revocations, RestoreEffect::Discarded, name));
        } else if !old.key.is_empty() && old.may(ISSUE) && !new.is_some_and(|new| new.may(ISSUE)) {
            undone.push((
                RecordTopic::Keys,
                RestoreEffect::Revived,
                format!("the CA {named}"),
            ));
        }
    }
    Some(undone)
}

/// What is known of a private key without reading it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct KeyInfo {
    pub(super) id: String,
    pub(super) name: String,
    /// `rsa`, `ec` or `ed25519`.
    pub(super) kind: String,
    /// The public key in DER.
    pub(super) public: Vec<u8>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Issuer {
    pub(super) id: String,
    pub(super) name: String,
    /// Id of the private key, empty if it is not here.
    pub(super) key: String,
    /// The certificate in DER.
    pub(super) certificate: Vec<u8>,
    /// Ids of the issuers up to the roots, with cross-signed ones, beginning with this one.
    pub(super) chain: Vec<String>,
    /// Milliseconds since the Unix epoch; 0 if it was not revoked.
    pub(super) revoked_ms: u64,
    pub(super) settings: IssuerSettings,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct IssuerSettings {
    pub(super) leaf_not_after_behavior: String,
    pub(super) manual_chain: Vec<String>,
    pub(super) usage: Vec<String>,
    pub(super) revocation_signature_algorithm: String,
    pub(super) issuing_certificates: Vec<String>,
    pub(super) crl_distribution_points: Vec<String>,
    pub(super) delta_crl_distribution_points: Vec<String>,
    pub(super) ocsp_servers: Vec<String>,
    pub(super) enable_aia_url_templating: bool,
}

impl Default for IssuerSettings {
    fn default() -> Self {
        Self {
            leaf_not_after_behavior: "err".to_owned(),
            manual_chain: Vec::new(),
            usage: [READ, ISSUE, SIGN_CRL, SIGN_OCSP]
                .map(str::to_owned)
                .to_vec(),
            revocation_signature_algorithm: String::new(),
            issuing_certificates: Vec::new(),
            crl_distribution_points: Vec::new(),
            delta_crl_distribution_points: Vec::new(),
            ocsp_servers: Vec::new(),
            enable_aia_url_templating: false,
        }
    }
}

impl IssuerSettings {
    pub(super) fn urls(&self) -> Urls {
        Urls {
            issuing_certificates: self.issuing_certificates.clone(),
            crl_distribution_points: self.crl_distribution_points.clone(),
            delta_crl_distribution_points: self.delta_crl_distribution_points.clone(),
            ocsp_servers: self.ocsp_servers.clone(),
            enable_templating: self.enable_aia_url_templating,
        }
    }

    pub(super) fn check(&self) -> Result<(), Refusal> {
        if !["err", ALWAYS_ERR, "truncate", "permit"]
            .contains(&self.leaf_not_after_behavior.as_str())
        {
            let text = "must be err, truncate or permit, or always_enforce_err";
            return Err(Refusal::field("leaf_not_after_behavior", text));
        }
        let known = [READ, ISSUE, SIGN_CRL, SIGN_OCSP];
        if !self
            .usage
            .iter()
            .all(|usage| known.contains(&usage.as_str()))
        {
            let text =
                "must contain only read-only, issuing-certificates, crl-signing and ocsp-signing";
            return Err(Refusal::field("usage", text));
        }
        self.urls().check()?;
        let size = postcard_size(self);
        if size > SETTINGS_BYTES_MAX {
            let text =
                format!("the settings of an issuer have more than {SETTINGS_BYTES_MAX} bytes");
            return Err(Refusal::Invalid(text));
        }
        Ok(())
    }
}

/// The size of settings, as JSON, which is never smaller than the stored form.
fn postcard_size(settings: &IssuerSettings) -> usize {
    serde_json::to_vec(settings).map_or(usize::MAX, |json| json.len())
}

impl Issuer {
    pub(super) fn parsed(&self) -> Result<Certificate, Refusal> {
        encoded(Certificate::from_der(&self.certificate))
    }

    pub(super) fn may(&self, usage: &str) -> bool {
        let is_revoked = self.revoked_ms > 0 && usage == ISSUE;
        !is_revoked && self.settings.usage.iter().any(|known| known == usage)
    }
}

impl Authority {
    /// The issuer with this id or name, or the default one.
    pub(super) fn issuer(&self, reference: &str) -> Option<&Issuer> {
        let id = match reference {
            "" | "default" => self.default_issuer.as_str(),
            other => other,
        };
        let by_id = self.issuers.iter().find(|issuer| issuer.id == id);
        let named = || self.issuers.iter().find(|issuer| issuer.name == id);
        by_id.or_else(named).filter(|_| !id.is_empty())
    }

    pub(super) fn key(&self, reference: &str) -> Option<&KeyInfo> {
        let id = match reference {
            "" | "default" => self.default_key.as_str(),
            other => other,
        };
        let by_id = self.keys.iter().find(|key| key.id == id);
        let named = || self.keys.iter().find(|key| key.name == id);
        by_id.or_else(named).filter(|_| !id.is_empty())
    }

    /// The certificates from an issuer up to its root.
    pub(super) fn chain<'a>(&'a self, issuer: &'a Issuer) -> impl Iterator<Item = &'a Issuer> {
        issuer
            .chain
            .iter()
            .filter_map(|id| self.issuers.iter().find(|other| other.id == *id))
    }

    /// Adds a certificate, unless it is known. Returns its id and whether it is new.
    pub(super) fn add_issuer(
        &mut self,
        ctx: &Context<'_>,
        certificate: &[u8],
        name: &str,
    ) -> Result<(String, bool), Refusal> {
        if let Some(known) = self
            .issuers
            .iter()
            .find(|known| known.certificate == certificate)
        {
            return Ok((known.id.clone(), false));
        }
        let parsed = Certificate::from_der(certificate).ok().filter(is_ca);
        if parsed.is_none() || certificate.len() > CERTIFICATE_BYTES_MAX {
            let text = format!(
                "a certificate is not that of a CA, or has more than {CERTIFICATE_BYTES_MAX} bytes"
            );
            return Err(Refusal::Invalid(text));
        }
        if self.issuers.len() == ISSUERS_MAX {
            let text = format!("the mount already has {ISSUERS_MAX} issuers; delete one");
            return Err(Refusal::Invalid(text));
        }
        self.check_issuer_name(name, "")?;
        let id = new_id(ctx);
        self.issuers.push(Issuer {
            id: id.clone(),
            name: name.to_owned(),
            key: String::new(),
            certificate: certificate.to_vec(),
            chain: Vec::new(),
            revoked_ms: 0,
            settings: IssuerSettings::default(),
        });
        self.connect()?;
        Ok((id, true))
    }

    /// Adds a private key, unless it is known. Returns its id and whether it is new.
    pub(super) fn add_key(
        &mut self,
        ctx: &mut Context<'_>,
        key: &SigningKey,
        name: &str,
    ) -> Result<(String, bool), Refusal> {
        let public = der(&key.public()?)?;
        if let Some(known) = self.keys.iter().find(|known| known.public == public) {
            return Ok((known.id.clone(), false));
        }
        if self.keys.len() == ISSUERS_MAX {
            let text = format!("the mount already has {ISSUERS_MAX} keys; delete one");
            return Err(Refusal::Invalid(text));
        }
        self.check_key_name(name, "")?;
        let id = new_id(ctx);
        key.store(ctx, &id)?;
        self.keys.push(KeyInfo {
            id: id.clone(),
            name: name.to_owned(),
            kind: kind_of(key.key_type()).0.to_owned(),
            public,
        });
        if self.default_key.is_empty() {
            self.default_key.clone_from(&id);
        }
        self.connect()?;
        let completed = self.issuers.iter().find(|issuer| issuer.key == id);
        if let Some(issuer) = completed.filter(|_| self.default_issuer.is_empty()) {
            self.default_issuer.clone_from(&issuer.id);
        }
        Ok((id, true))
    }

    pub(super) fn check_issuer_name(&self, name: &str, own: &str) -> Result<(), Refusal> {
        let taken = self
            .issuers
            .iter()
            .any(|other| other.id != own && name_is(other, name));
        check_name("issuer_name", name, taken)
    }

    pub(super) fn check_key_name(&self, name: &str, own: &str) -> Result<(), Refusal> {
        let same = |other: &KeyInfo| other.name == name || other.id == name;
        let taken = self.keys.iter().any(|other| other.id != own && same(other));
        check_name("key_name", name, taken)
    }

    /// Makes the first issuer with a key the default one, or the latest if configured.
    pub(super) fn choose_default(&mut self, added: &[String]) {
        let with_key = |id: &&String| self.issuer(id).is_some_and(|issuer| !issuer.key.is_empty());
        let mut usable = added.iter().filter(with_key);
        let first = usable.next().cloned();
        let single = usable.next().is_none();
        if let Some(id) = first
            && (self.default_issuer.is_empty() || self.follow_latest && single)
        {
            self.default_issuer = id;
        }
    }

    /// Finds the keys and chains of all issuers.
    pub(super) fn connect(&mut self) -> Result<(), Refusal> {
        let parsed: Result<Vec<Certificate>, Refusal> =
            self.issuers.iter().map(Issuer::parsed).collect();
        let parsed = parsed?;
        let ids: Vec<String> = self
            .issuers
            .iter()
            .map(|issuer| issuer.id.clone())
            .collect();
        self.unconstrained.retain(|id| ids.contains(id));
        let parents: Vec<Vec<usize>> = (0..parsed.len())
            .map(|at| parents(&parsed, &self.issuers, at))
            .collect();
        for (at, certificate) in parsed.iter().enumerate() {
            let public = der(certificate.tbs_certificate().subject_public_key_info())?;
            let key = self.keys.iter().find(|key| key.public == public);
            let key = key.map(|key| key.id.clone()).unwrap_or_default();
            let manual = &self.issuers[at].settings.manual_chain;
            let chain = if manual.is_empty() {
                ancestry(&parents, at)
                    .into_iter()
                    .map(|at| ids[at].clone())
                    .collect()
            } else {
                manual.clone()
            };
            self.issuers[at].key = key;
            self.issuers[at].chain = chain;
        }
        Ok(())
    }
}

fn name_is(issuer: &Issuer, name: &str) -> bool {
    issuer.name == name || issuer.id == name
}

fn check_name(field: &str, name: &str, taken: bool) -> Result<(), Refusal> {
    let valid = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    if name.is_empty() {
        Ok(())
    } else if name == "default" || name.len() > 128 || !name.chars().all(valid) {
        let text = "must have at most 128 letters, digits, `_`, `-` and `.`, and not be `default`";
        Err(Refusal::field(field, text))
    } else if taken {
        let what = format!(
            "is already used ({} already in use)",
            field.replace('_', " ")
        );
        Err(Refusal::field(field, &what))
    } else {
        Ok(())
    }
}

/// The issuers with the name and key that signed a certificate. A reissued or cross-signed CA has
/// several.
fn parents(parsed: &[Certificate], issuers: &[Issuer], child: usize) -> Vec<usize> {
    let signed = Signed::parse(&issuers[child].certificate);
    let found = signed.and_then(|signed| {
        parsed
            .iter()
            .find(|other| is_issued_by(&parsed[child], &signed, other))
    });
    let Some(parent) = found.map(Certificate::tbs_certificate) else {
        return Vec::new();
    };
    let is_same = |at: &usize| {
        let other = parsed[*at].tbs_certificate();
        other.subject() == parent.subject()
            && other.subject_public_key_info() == parent.subject_public_key_info()
    };
    (0..parsed.len()).filter(is_same).collect()
}

/// An issuer and all above it, nearest first.
fn ancestry(parents: &[Vec<usize>], first: usize) -> Vec<usize> {
    let mut chain = vec![first];
    let mut next = 0;
    while let Some(&child) = chain.get(next) {
        for parent in &parents[child] {
            if !chain.contains(parent) {
                chain.push(*parent);
            }
        }
        next += 1;
    }
    chain
}

/// Whether a certificate has this issuer's name and signature.
pub(super) fn is_issued_by(child: &Certificate, signed: &Signed, issuer: &Certificate) -> bool {
    let key = issuer.tbs_certificate();
    let given = child.tbs_certificate();
    let id = given
        .get_extension::<AuthorityKeyIdentifier>()
        .ok()
        .flatten();
    let id = id.and_then(|(_, id)| id.key_identifier);
    given.issuer() == key.subject()
        && id.is_none_or(|id| id.as_bytes() == own_key_id(issuer))
        && signed.is_signed_by(key.subject_public_key_info())
}

pub(super) fn is_ca(certificate: &Certificate) -> bool {
    let tbs = certificate.tbs_certificate();
    let usage = tbs.get_extension::<KeyUsage>().ok().flatten();
    let constraints = tbs.get_extension::<BasicConstraints>().ok().flatten();
    constraints.is_some_and(|(_, constraints)| constraints.ca)
        && usage.is_none_or(|(_, usage)| usage.key_cert_sign())
}

/// A random UUID.
pub(crate) fn new_id(ctx: &Context<'_>) -> String {
    let mut random = [0; 16];
    ctx.txn.fill_random(&mut random);
    holdfast_types::uuid_v4(random)
}

/// Identifies an issuer's name and key. Issuers with the same name and key share their revocations, as clients cannot
/// distinguish them.
pub(super) fn signer_id(certificate: &Certificate) -> Result<String, Refusal> {
    let tbs = certificate.tbs_certificate();
    let mut hash = Sha256::new();
    hash.update(encoded(tbs.subject().to_der())?);
    hash.update(encoded(tbs.subject_public_key_info().to_der())?);
    Ok(data_encoding::HEXLOWER.encode(&hash.finalize()[..16]))
}

pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Authority>, Refusal> {
    Ok(AUTHORITY.load(ctx)?.unwrap_or_default())
}

pub(super) fn store(ctx: &mut Context<'_>, authority: &Authority) -> Result<(), Refusal> {
    AUTHORITY.store(ctx, authority)
}

/// An issuer with its private key.
pub(super) struct Ca {
    pub(super) authority: Arc<Authority>,
    pub(super) issuer: Issuer,
    pub(super) certificate: Certificate,
    pub(super) key: SigningKey,
}

impl Ca {
    /// The issuer with this id or name, if it has a key for this purpose.
    pub(super) fn load(
        ctx: &mut Context<'_>,
        reference: &str,
        usage: &str,
    ) -> Result<Self, Refusal> {
        let authority = load(ctx)?;
        let unknown = || {
            let is_default = matches!(reference, "" | "default");
            let cause = if is_default {
                NO_DEFAULT_ISSUER
            } else {
                UNKNOWN_ISSUER
            };
            Refusal::Invalid(format!(
                "the issuer does not exist; create or import one ({cause})"
            ))
        };
        let issuer = authority.issuer(reference).ok_or_else(unknown)?.clone();
        if !issuer.may(usage) {
            let text = format!("the issuer may not be used for {usage}");
            return Err(Refusal::Invalid(text));
        }
        let key = SigningKey::load(ctx, &issuer.key)?;
        let key =
            key.ok_or_else(|| Refusal::Invalid("the issuer has no private key here".to_owned()))?;
        Ok(Self {
            certificate: issuer.parsed()?,
            authority,
            issuer,
            key,
        })
    }

    pub(super) fn not_after_s(&self) -> u64 {
        not_after_s(&self.certificate)
    }
}
