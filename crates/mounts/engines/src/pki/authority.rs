//! Issuers and keys of the mount, and the rules for adding them. [`super::catalog`] stores them.

use super::catalog::{self, Derived, INLINE_MAX, NAME_BYTES_MAX, Term};
use super::config::Urls;
use super::keys::kind_of;
use super::signing::SigningKey;
use super::x509::{Signed, der, encoded, not_after_s, own_key_id, serial_of};
use der::{Decode, Encode};
use holdfast_contract::{
    Appended, Context, FormatGate, RecordTopic, Refusal, RestoreEffect, Stored,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::{Arc, OnceLock};
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BasicConstraints, KeyUsage};
use x509_cert::{Certificate, SubjectPublicKeyInfo};

/// Maximum size of the certificate of a PKI issuer in bytes.
const CERTIFICATE_BYTES_MAX: usize = 8 * 1024;
/// Maximum stored size of the settings of a PKI issuer in bytes.
const SETTINGS_BYTES_MAX: usize = 6 * 1024;
const _: () = assert!(
    INLINE_MAX * (CERTIFICATE_BYTES_MAX + SETTINGS_BYTES_MAX + 2048)
        <= holdfast_types::limits::RECORD_PLAINTEXT_BYTES_MAX,
    "the issuers without their own records fit in one"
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

/// It changes only when an operator changes something, so that concurrent requests for certificates do not conflict.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Authority {
    /// The issuers without their own records.
    pub(super) issuers: Vec<Issuer>,
    /// The keys without their own records.
    pub(super) keys: Vec<KeyInfo>,
    /// Id of the default issuer, empty if there is none.
    pub(super) default_issuer: String,
    pub(super) default_key: String,
    /// New issuers become the default.
    pub(super) follow_latest: bool,
    /// Ids of the `issuers` with `disable_name_constraint_checks`. [`IssuerSettings`] cannot grow.
    pub(super) unconstrained: Vec<String>,
    /// The number of issuers with their own records.
    pub(super) issuer_records: usize,
    /// The number of keys with their own records.
    pub(super) key_records: usize,
}

impl Stored for Authority {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::PKI_NAME_CONSTRAINT_CHECKS, members: &["unconstrained"] },
        Appended {
            format: FormatGate::PKI_ISSUER_RECORDS,
            members: &["issuer_records", "key_records"],
        },
    ];
}

/// The record of one issuer.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct StoredIssuer {
    /// `None` once it is deleted. The record stays, so that a restore can name the CA that it revives.
    pub(super) issuer: Option<Issuer>,
    pub(super) is_unconstrained: bool,
}

impl Stored for StoredIssuer {
    const VERSION: u8 = 1;
}

type Undone = Vec<(RecordTopic, RestoreEffect, String)>;

/// Names the issuers in [`Authority`] that were revoked, deleted or disabled. See [`holdfast_contract::RecordMeaning`].
pub(super) fn undone(_: &[String], then: &[u8], now: &[u8]) -> Option<Undone> {
    let (then, now) = (Authority::from_record(then)?, Authority::from_record(now)?);
    undone_among(&then.issuers, &now.issuers)
}

/// Like [`undone`], for a [`StoredIssuer`].
pub(super) fn issuer_undone(_: &[String], then: &[u8], now: &[u8]) -> Option<Undone> {
    let then = StoredIssuer::from_record(then)?.issuer;
    let now = StoredIssuer::from_record(now)?.issuer;
    undone_among(then.as_slice(), now.as_slice())
}

fn undone_among(then: &[Issuer], now: &[Issuer]) -> Option<Undone> {
    let mut undone = Vec::new();
    for old in then {
        let new = now.iter().find(|new| new.id == old.id);
        let named = if old.name.is_empty() { &old.id } else { &old.name };
        if old.revoked_ms == 0 && new.is_some_and(|new| new.revoked_ms > 0) {
            let name = format!("{} (the CA {named})", serial_of(&old.parsed().ok()?));
            undone.push((RecordTopic::Revocations, RestoreEffect::Discarded, name));
        } else if !old.key.is_empty() && old.may(ISSUE) && !new.is_some_and(|new| new.may(ISSUE)) {
            undone.push((RecordTopic::Keys, RestoreEffect::Revived, format!("the CA {named}")));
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

impl Stored for KeyInfo {
    const VERSION: u8 = 1;
}

impl KeyInfo {
    pub(super) fn new(id: &str, name: &str, key: &SigningKey) -> Result<Self, Refusal> {
        Ok(Self {
            id: id.to_owned(),
            name: name.to_owned(),
            kind: kind_of(key.key_type()).0.to_owned(),
            public: der(&key.public()?)?,
        })
    }

    /// A term that all issuers with this key have.
    pub(super) fn issuer_term(&self) -> Result<Term, Refusal> {
        let public = encoded(SubjectPublicKeyInfo::from_der(&self.public))?;
        let hash = Sha256::digest(public.subject_public_key.raw_bytes());
        Ok(Term::key_hash(&hash))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Issuer {
    pub(super) id: String,
    pub(super) name: String,
    /// Id of the private key, empty if it is not here.
    pub(super) key: String,
    /// The certificate in DER.
    pub(super) certificate: Vec<u8>,
    /// The ids in [`Authority::chain`], only for nodes of earlier versions.
    pub(super) chain: Vec<String>,
    /// Milliseconds since the Unix epoch; 0 if it was not revoked.
    pub(super) revoked_ms: u64,
    pub(super) settings: IssuerSettings,
    /// `disable_name_constraint_checks`, which is stored beside the issuer.
    #[serde(skip)]
    pub(super) is_unconstrained: bool,
    #[serde(skip)]
    pub(super) derived: Arc<OnceLock<Derived>>,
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
            usage: [READ, ISSUE, SIGN_CRL, SIGN_OCSP].map(str::to_owned).to_vec(),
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
        if !self.usage.iter().all(|usage| known.contains(&usage.as_str())) {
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

    /// The public key in DER.
    pub(super) fn public(&self) -> Result<Vec<u8>, Refusal> {
        der(self.parsed()?.tbs_certificate().subject_public_key_info())
    }

    /// Whether the certificate's key usage forbids CRLs, so that verifiers would refuse them.
    pub(super) fn lacks_crl_sign(&self) -> Result<bool, Refusal> {
        let usage = self.parsed()?.tbs_certificate().get_extension::<KeyUsage>();
        Ok(matches!(usage, Ok(Some((_, usage))) if !usage.crl_sign()))
    }

    /// Removes `crl-signing` from the usage if the certificate does not allow it.
    pub(super) fn limit_usage(&mut self) -> Result<(), Refusal> {
        if self.lacks_crl_sign()? {
            self.settings.usage.retain(|usage| usage != SIGN_CRL);
        }
        Ok(())
    }

    pub(super) fn may(&self, usage: &str) -> bool {
        let is_revoked = self.revoked_ms > 0 && usage == ISSUE;
        !is_revoked && self.settings.usage.iter().any(|known| known == usage)
    }
}

impl Authority {
    /// An issuer with the default settings and its key, not yet stored.
    pub(super) fn new_issuer(
        &self,
        ctx: &mut Context<'_>,
        id: &str,
        certificate: &[u8],
        name: &str,
    ) -> Result<Issuer, Refusal> {
        let parsed = Certificate::from_der(certificate).ok().filter(is_ca);
        if parsed.is_none() || certificate.len() > CERTIFICATE_BYTES_MAX {
            let text = format!(
                "a certificate is not that of a CA, or has more than {CERTIFICATE_BYTES_MAX} bytes"
            );
            return Err(Refusal::Invalid(text));
        }
        self.check_issuer_name(ctx, name, id)?;
        let mut issuer = Issuer {
            id: id.to_owned(),
            name: name.to_owned(),
            key: String::new(),
            certificate: certificate.to_vec(),
            chain: Vec::new(),
            revoked_ms: 0,
            settings: IssuerSettings::default(),
            is_unconstrained: false,
            derived: Arc::default(),
        };
        let key = self.key_for(ctx, &issuer.public()?)?;
        issuer.key = key.map(|key| key.id).unwrap_or_default();
        issuer.limit_usage()?;
        Ok(issuer)
    }

    /// Adds a certificate, unless it is known. Returns its issuer and whether that is new.
    pub(super) fn add_issuer(
        &mut self,
        ctx: &mut Context<'_>,
        certificate: &[u8],
        name: &str,
    ) -> Result<(Issuer, bool), Refusal> {
        if let Some(known) = self.first(ctx, &Term::certificate(certificate))? {
            return Ok((known, false));
        }
        let id = new_id(ctx);
        let issuer = self.new_issuer(ctx, &id, certificate, name)?;
        self.put_issuer(ctx, &issuer)?;
        Ok((issuer, true))
    }

    /// Adds a private key, unless it is known. Also returns whether it is new.
    pub(super) fn add_key(
        &mut self,
        ctx: &mut Context<'_>,
        key: &SigningKey,
        name: &str,
    ) -> Result<(KeyInfo, bool), Refusal> {
        let info = KeyInfo::new(&new_id(ctx), name, key)?;
        if let Some(known) = self.key_for(ctx, &info.public)? {
            return Ok((known, false));
        }
        self.check_key_name(ctx, name, "")?;
        self.put_key(ctx, &info)?;
        key.store(ctx, &info.id)?;
        if self.default_key.is_empty() {
            self.default_key.clone_from(&info.id);
        }
        if self.default_issuer.is_empty()
            && let Some(completed) = self.issuers_with(ctx, &info)?.first()
        {
            self.default_issuer.clone_from(&completed.id);
        }
        Ok((info, true))
    }

    pub(super) fn check_issuer_name(
        &self,
        ctx: &mut Context<'_>,
        name: &str,
        own: &str,
    ) -> Result<(), Refusal> {
        let taken = self.issuer(ctx, name)?.is_some_and(|other| other.id != own);
        check_name("issuer_name", name, taken)
    }

    pub(super) fn check_key_name(
        &self,
        ctx: &mut Context<'_>,
        name: &str,
        own: &str,
    ) -> Result<(), Refusal> {
        let taken = self.key(ctx, name)?.is_some_and(|other| other.id != own);
        check_name("key_name", name, taken)
    }

    /// Makes the first issuer with a key the default one, or the latest if configured.
    pub(super) fn choose_default(&mut self, added: &[Issuer]) {
        let mut usable = added.iter().filter(|issuer| !issuer.key.is_empty());
        let first = usable.next();
        let single = usable.next().is_none();
        if let Some(issuer) = first
            && (self.default_issuer.is_empty() || self.follow_latest && single)
        {
            self.default_issuer.clone_from(&issuer.id);
        }
    }
}

fn check_name(field: &str, name: &str, taken: bool) -> Result<(), Refusal> {
    let valid = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    if name.is_empty() {
        Ok(())
    } else if name == "default" || name.len() > NAME_BYTES_MAX || !name.chars().all(valid) {
        let text = "must have at most 128 letters, digits, `_`, `-` and `.`, and not be `default`";
        Err(Refusal::field(field, text))
    } else if taken {
        let what = format!("is already used ({} already in use)", field.replace('_', " "));
        Err(Refusal::field(field, &what))
    } else {
        Ok(())
    }
}

/// Whether a certificate has this issuer's name and signature.
pub(super) fn is_issued_by(child: &Certificate, signed: &Signed, issuer: &Certificate) -> bool {
    let key = issuer.tbs_certificate();
    let given = child.tbs_certificate();
    let id = given.get_extension::<AuthorityKeyIdentifier>().ok().flatten();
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

/// An issuer with its private key.
pub(super) struct Ca {
    pub(super) authority: Arc<Authority>,
    pub(super) issuer: Issuer,
    /// See [`Authority::chain`].
    pub(super) chain: Vec<Issuer>,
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
        let authority = catalog::load(ctx)?;
        let unknown = || {
            let is_default = matches!(reference, "" | "default");
            let cause = if is_default { NO_DEFAULT_ISSUER } else { UNKNOWN_ISSUER };
            Refusal::Invalid(format!("the issuer does not exist; create or import one ({cause})"))
        };
        let issuer = authority.issuer(ctx, reference)?.ok_or_else(unknown)?;
        if !issuer.may(usage) {
            let text = format!("the issuer may not be used for {usage}");
            return Err(Refusal::Invalid(text));
        }
        let key = SigningKey::load(ctx, &issuer.key)?
            .ok_or_else(|| Refusal::Invalid("the issuer has no private key here".to_owned()))?;
        Ok(Self {
            certificate: issuer.parsed()?,
            chain: authority.chain(ctx, &issuer)?,
            authority,
            issuer,
            key,
        })
    }

    pub(super) fn not_after_s(&self) -> u64 {
        not_after_s(&self.certificate)
    }
}
