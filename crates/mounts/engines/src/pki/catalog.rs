//! Finds, stores and deletes the issuers and keys of a mount.
//!
//! Each has a record of its own, and an index finds it by a [`Term`]. Those that were added before the cluster's format
//! allowed that are inside the record [`Authority`]. They never move, so that a restore can compare any two states of a mount
//! record by record.
//!
//! Every change also writes [`Authority`], which therefore guards scans and unverified reads. Issuing uses neither.

use super::authority::{Authority, Issuer, KeyInfo, StoredIssuer, is_issued_by, signer_id};
use super::signing::SigningKey;
use super::x509::{Signed, der, own_key_id};
use data_encoding::HEXLOWER;
use holdfast_contract::storage::{Collection, Singleton};
use holdfast_contract::{Context, FormatGate, MountName, Refusal, ScanGuard, Stored};
use holdfast_types::limits::RECORD_PLAINTEXT_BYTES_MAX;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use x509_cert::Certificate;
use x509_cert::ext::pkix::AuthorityKeyIdentifier;
use x509_cert::name::Name;

/// Maximum number of issuers, and of keys, per PKI mount.
pub(super) const ISSUERS_MAX: usize = 25_000;
/// Maximum number of issuers, and of keys, per PKI mount while a node of an earlier version is in the cluster.
pub(super) const INLINE_MAX: usize = 64;
/// Maximum number of certificates with one subject and key in a CA chain. The latest ones count.
const REISSUED_MAX: usize = 64;
/// Maximum number of certificates in a CA chain.
const CA_CHAIN_MAX: usize = 256;
/// The length of a UUID as text.
pub(super) const ID_BYTES: usize = 36;
/// Maximum length of the name of an issuer or key.
pub(super) const NAME_BYTES_MAX: usize = 128;
const _: () = assert!(
    ISSUERS_MAX * (ID_BYTES + 2) <= RECORD_PLAINTEXT_BYTES_MAX,
    "all issuers can have the same term"
);
/// Number of issuers or keys that one transaction deletes. Each can rewrite a [`Posting`] with all IDs.
pub(super) const DELETED_AT_ONCE: usize = 32;

const AUTHORITY: Singleton<Authority> = Singleton::new("authority");
const ISSUERS: Collection<StoredIssuer> = Collection::new("issuer");
const KEYS: Collection<KeyInfo> = Collection::new("key-info");

const CERTIFICATE: &str = "certificate";
const SIGNER: &str = "signer";
const ISSUER_NAME: &str = "issuer-name";
const PUBLIC_KEY: &str = "public-key";
const KEY_NAME: &str = "key-name";

/// What an issuer or key is found by: a folder of the index, and a name in it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Term(&'static str, String);

/// The record of a [`Term`]: the IDs that have it, oldest first.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Posting {
    ids: Vec<String>,
}

impl Stored for Posting {
    const VERSION: u8 = 1;
}

fn folder(ctx: &Context<'_>, name: &str) -> MountName {
    ctx.root().with("index").with(name)
}

impl Term {
    fn hashed(folder: &'static str, bytes: &[u8]) -> Self {
        Self(folder, HEXLOWER.encode(&Sha256::digest(bytes)))
    }

    pub(super) fn certificate(der: &[u8]) -> Self {
        Self::hashed(CERTIFICATE, der)
    }

    pub(super) fn signer(signer: &str) -> Self {
        Self(SIGNER, signer.to_owned())
    }

    pub(super) fn subject(name: &Name) -> Result<Self, Refusal> {
        Ok(Self::hashed("subject", &der(name)?))
    }

    fn subject_and_key_id(name: &Name, id: &[u8]) -> Result<Self, Refusal> {
        Ok(Self::hashed("key-id", &[&der(name)?, id].concat()))
    }

    /// A hash of an issuer's key, as in an OCSP request.
    pub(super) fn key_hash(hash: &[u8]) -> Self {
        Self::hashed("key-hash", hash)
    }

    /// What a certificate says about its issuer.
    fn issuer_of(certificate: &Certificate) -> Result<Self, Refusal> {
        let tbs = certificate.tbs_certificate();
        let id = tbs.get_extension::<AuthorityKeyIdentifier>().ok().flatten();
        match id.and_then(|(_, id)| id.key_identifier) {
            Some(id) => Self::subject_and_key_id(tbs.issuer(), id.as_bytes()),
            None => Self::subject(tbs.issuer()),
        }
    }

    fn posting(&self, ctx: &mut Context<'_>) -> Result<Arc<Posting>, Refusal> {
        let name = folder(ctx, self.0).with(&self.1);
        Ok(ctx.txn.load(&name)?.unwrap_or_default())
    }
}

fn reindex(ctx: &mut Context<'_>, id: &str, old: &[Term], new: &[Term]) -> Result<(), Refusal> {
    for term in old.iter().chain(new) {
        if old.contains(term) && new.contains(term) {
            continue;
        }
        let mut posting = Arc::unwrap_or_clone(term.posting(ctx)?);
        posting.ids.retain(|other| other != id);
        if new.contains(term) {
            posting.ids.push(id.to_owned());
        }
        let name = folder(ctx, term.0).with(&term.1);
        if posting.ids.is_empty() {
            ctx.txn.delete(&name)?;
        } else {
            ctx.txn.store(&name, &posting)?;
        }
    }
    Ok(())
}

/// What follows from an issuer's certificate. It is computed once for a cached record.
pub(super) struct Derived {
    signer: String,
    terms: Vec<Term>,
    parent_term: Term,
    /// The signer whose signature on the certificate was verified.
    parent: OnceLock<String>,
}

impl Issuer {
    fn derived(&self) -> Result<&Derived, Refusal> {
        if let Some(known) = self.derived.get() {
            return Ok(known);
        }
        let parsed = self.parsed()?;
        let (tbs, signer) = (parsed.tbs_certificate(), signer_id(&parsed)?);
        let mut terms = vec![
            Term::certificate(&self.certificate),
            Term::signer(&signer),
            Term::subject(tbs.subject())?,
            Term::subject_and_key_id(tbs.subject(), &own_key_id(&parsed))?,
        ];
        let key = tbs.subject_public_key_info().subject_public_key.raw_bytes();
        terms.extend(holdfast_keys::ocsp::hashes(key).map(|hash| Term::key_hash(&hash)));
        let derived = Derived {
            signer,
            terms,
            parent_term: Term::issuer_of(&parsed)?,
            parent: OnceLock::new(),
        };
        Ok(self.derived.get_or_init(|| derived))
    }

    /// See [`signer_id`].
    pub(super) fn signer(&self) -> Result<&str, Refusal> {
        Ok(&self.derived()?.signer)
    }

    fn has(&self, term: &Term) -> Result<bool, Refusal> {
        if term.0 == ISSUER_NAME {
            return Ok(self.name == term.1);
        }
        Ok(self.derived()?.terms.contains(term))
    }

    fn terms(&self) -> Result<Vec<Term>, Refusal> {
        let mut terms = self.derived()?.terms.clone();
        terms.extend((!self.name.is_empty()).then(|| Term(ISSUER_NAME, self.name.clone())));
        Ok(terms)
    }

    fn is_signed_by(&self, other: &Self) -> Result<bool, Refusal> {
        let (parent, signer) = (&self.derived()?.parent, other.signer()?);
        if let Some(known) = parent.get() {
            return Ok(known == signer);
        }
        let (own, other) = (self.parsed()?, other.parsed()?);
        let signed = Signed::parse(&self.certificate);
        let is_signed = signed.is_some_and(|signed| is_issued_by(&own, &signed, &other));
        if is_signed {
            parent.get_or_init(|| signer.to_owned());
        }
        Ok(is_signed)
    }
}

impl KeyInfo {
    fn terms(&self) -> Vec<Term> {
        let mut terms = vec![Term::hashed(PUBLIC_KEY, &self.public)];
        terms.extend((!self.name.is_empty()).then(|| Term(KEY_NAME, self.name.clone())));
        terms
    }
}

/// The ID or name that a reference stands for; `None` if nothing can have it.
fn resolved<'a>(reference: &'a str, default: &'a str) -> Option<&'a str> {
    let wanted = match reference {
        "" | "default" => default,
        other => other,
    };
    Some(wanted).filter(|wanted| (1..=NAME_BYTES_MAX).contains(&wanted.len()))
}

/// Whether a new issuer or key gets its own record. Fails if the mount has too many.
fn gets_record(ctx: &Context<'_>, what: &str, count: usize) -> Result<bool, Refusal> {
    let gate = FormatGate::PKI_ISSUER_RECORDS;
    let is_supported = ctx.txn.supports(gate)?;
    let text = if count >= ISSUERS_MAX {
        format!("the mount already has {ISSUERS_MAX} {what}; delete those that it no longer needs")
    } else if count >= INLINE_MAX && !is_supported {
        format!(
            "the mount already has {INLINE_MAX} {what}, and more need a newer data format: upgrade all nodes of the cluster, or delete one"
        )
    } else {
        return Ok(is_supported);
    };
    Err(Refusal::Invalid(text))
}

pub(super) fn load(ctx: &mut Context<'_>) -> Result<Arc<Authority>, Refusal> {
    Ok(AUTHORITY.load(ctx)?.unwrap_or_default())
}

/// Completes every change of issuers and keys.
pub(super) fn store(ctx: &mut Context<'_>, authority: &mut Authority) -> Result<(), Refusal> {
    // Nodes of earlier versions read the stored chains.
    if authority.issuer_records == 0 {
        for at in 0..authority.issuers.len() {
            let chain = authority.chain(ctx, &authority.issuers[at])?;
            authority.issuers[at].chain = chain.into_iter().map(|issuer| issuer.id).collect();
        }
    }
    AUTHORITY.store(ctx, authority)
}

impl Authority {
    /// The issuer with this ID or name, or the default one.
    pub(super) fn issuer(
        &self,
        ctx: &mut Context<'_>,
        reference: &str,
    ) -> Result<Option<Issuer>, Refusal> {
        let Some(wanted) = resolved(reference, &self.default_issuer) else {
            return Ok(None);
        };
        match self.issuer_by_id(ctx, wanted)? {
            None => self.first(ctx, &Term(ISSUER_NAME, wanted.to_owned())),
            found => Ok(found),
        }
    }

    pub(super) fn issuer_by_id(
        &self,
        ctx: &mut Context<'_>,
        id: &str,
    ) -> Result<Option<Issuer>, Refusal> {
        if let Some(issuer) = self.issuers.iter().find(|issuer| issuer.id == id) {
            return Ok(Some(Issuer {
                is_unconstrained: self.unconstrained.contains(&issuer.id),
                ..issuer.clone()
            }));
        }
        if self.issuer_records == 0 || id.len() != ID_BYTES {
            return Ok(None);
        }
        Ok(ISSUERS.load(ctx, id)?.and_then(|stored| {
            stored
                .issuer
                .clone()
                .map(|issuer| Issuer { is_unconstrained: stored.is_unconstrained, ..issuer })
        }))
    }

    /// The IDs of the issuers with this term, oldest first.
    fn ids(&self, ctx: &mut Context<'_>, term: &Term) -> Result<Vec<String>, Refusal> {
        let mut ids = Vec::new();
        for issuer in &self.issuers {
            ids.extend(issuer.has(term)?.then(|| issuer.id.clone()));
        }
        if self.issuer_records > 0 {
            ids.extend_from_slice(&term.posting(ctx)?.ids);
        }
        Ok(ids)
    }

    /// The oldest wanted issuer with this term.
    pub(super) fn find(
        &self,
        ctx: &mut Context<'_>,
        term: &Term,
        is_wanted: impl Fn(&Issuer) -> Result<bool, Refusal>,
    ) -> Result<Option<Issuer>, Refusal> {
        for (at, id) in self.ids(ctx, term)?.iter().enumerate() {
            let found = if at < INLINE_MAX {
                self.issuer_by_id(ctx, id)?
            } else {
                ctx.unverified(|ctx| self.issuer_by_id(ctx, id))?
            };
            if found.as_ref().map(&is_wanted).transpose()? == Some(true) {
                return Ok(found);
            }
        }
        Ok(None)
    }

    pub(super) fn first(
        &self,
        ctx: &mut Context<'_>,
        term: &Term,
    ) -> Result<Option<Issuer>, Refusal> {
        self.find(ctx, term, |_| Ok(true))
    }

    /// The issuer of a certificate, if it is here.
    pub(super) fn issuer_of(
        &self,
        ctx: &mut Context<'_>,
        der: &[u8],
        certificate: &Certificate,
    ) -> Result<Option<Issuer>, Refusal> {
        let signed = Signed::parse(der).ok_or(Refusal::Internal("a certificate is not valid"))?;
        self.find(ctx, &Term::issuer_of(certificate)?, |issuer| {
            Ok(is_issued_by(certificate, &signed, &issuer.parsed()?))
        })
    }

    /// An issuer and all above it, nearest first, with reissued and cross-signed ones. Chains are not stored, because one
    /// new certificate can change those of all issuers.
    pub(super) fn chain(
        &self,
        ctx: &mut Context<'_>,
        issuer: &Issuer,
    ) -> Result<Vec<Issuer>, Refusal> {
        let mut chain = Vec::new();
        for id in &issuer.settings.manual_chain {
            chain.extend(self.issuer_by_id(ctx, id)?);
        }
        if !chain.is_empty() {
            return Ok(chain);
        }
        chain.push(issuer.clone());
        let (mut signers, mut next) = (BTreeSet::new(), 0);
        while next < chain.len() && chain.len() < CA_CHAIN_MAX {
            let parent = self.parent_signer(ctx, &chain[next])?;
            next += 1;
            let Some(signer) = parent.filter(|signer| signers.insert(signer.clone())) else {
                continue;
            };
            let ids = self.ids(ctx, &Term::signer(&signer))?;
            let latest = &ids[ids.len().saturating_sub(REISSUED_MAX)..];
            for id in latest.iter().filter(|id| **id != issuer.id) {
                chain.extend(self.issuer_by_id(ctx, id)?);
            }
        }
        chain.truncate(CA_CHAIN_MAX);
        Ok(chain)
    }

    fn parent_signer(
        &self,
        ctx: &mut Context<'_>,
        child: &Issuer,
    ) -> Result<Option<String>, Refusal> {
        let derived = child.derived()?;
        if child.has(&derived.parent_term)? && child.is_signed_by(child)? {
            return Ok(Some(derived.signer.clone()));
        }
        let found = self.find(ctx, &derived.parent_term, |other| child.is_signed_by(other))?;
        Ok(found.and_then(|_| derived.parent.get().cloned()))
    }

    /// The IDs of the next issuers, in no order. Leaves the cursor empty after the last one.
    pub(super) fn next_issuers(
        &self,
        ctx: &mut Context<'_>,
        cursor: &mut Vec<u8>,
        limit: usize,
    ) -> Result<Vec<String>, Refusal> {
        let inline = self.issuers.iter().filter(|_| cursor.is_empty());
        let mut ids: Vec<String> = inline.map(|issuer| issuer.id.clone()).collect();
        let (below, guard) = (folder(ctx, CERTIFICATE), ctx.root().with("authority"));
        let page = ctx.txn.read_below::<Posting>(&below, cursor, limit, ScanGuard::Row(&guard))?;
        if page.len() < limit {
            cursor.clear();
        }
        ids.extend(page.into_iter().flat_map(|(_, posting)| posting.ids));
        Ok(ids)
    }

    /// The signers of the issuers inside this record.
    pub(super) fn inline_signers(&self) -> Result<BTreeSet<String>, Refusal> {
        let signer = |issuer: &Issuer| issuer.signer().map(str::to_owned);
        self.issuers.iter().map(signer).collect()
    }

    /// The next signers of the issuers with their own records, in no order.
    pub(super) fn next_signers(
        &self,
        ctx: &mut Context<'_>,
        cursor: &mut Vec<u8>,
        limit: usize,
    ) -> Result<Vec<String>, Refusal> {
        if self.issuer_records == 0 {
            return Ok(Vec::new());
        }
        let below = folder(ctx, SIGNER);
        let paths = ctx.txn.next_below(&below, cursor, limit, ScanGuard::PointInTime)?;
        Ok(paths.into_iter().flatten().collect())
    }

    /// Adds or replaces an issuer.
    pub(super) fn put_issuer(
        &mut self,
        ctx: &mut Context<'_>,
        issuer: &Issuer,
    ) -> Result<(), Refusal> {
        let old = self.issuer_by_id(ctx, &issuer.id)?;
        let count = self.issuers.len() + self.issuer_records;
        if let Some(inline) = self.issuers.iter_mut().find(|it| it.id == issuer.id) {
            inline.clone_from(issuer);
        } else if old.is_none() && !gets_record(ctx, "issuers", count)? {
            self.issuers.push(issuer.clone());
        } else {
            self.issuer_records += usize::from(old.is_none());
            let terms = old.as_ref().map(Issuer::terms).transpose()?;
            reindex(ctx, &issuer.id, &terms.unwrap_or_default(), &issuer.terms()?)?;
            let stored = StoredIssuer {
                issuer: Some(issuer.clone()),
                is_unconstrained: issuer.is_unconstrained,
            };
            return ISSUERS.store(ctx, &issuer.id, &stored);
        }
        self.unconstrained.retain(|id| *id != issuer.id);
        self.unconstrained.extend(issuer.is_unconstrained.then(|| issuer.id.clone()));
        Ok(())
    }

    pub(super) fn remove_issuer(&mut self, ctx: &mut Context<'_>, id: &str) -> Result<(), Refusal> {
        if let Some(at) = self.issuers.iter().position(|issuer| issuer.id == id) {
            self.issuers.remove(at);
            self.unconstrained.retain(|other| other != id);
        } else if let Some(old) = self.issuer_by_id(ctx, id)? {
            reindex(ctx, id, &old.terms()?, &[])?;
            ISSUERS.store(ctx, id, &StoredIssuer::default())?;
            self.issuer_records -= 1;
        }
        Ok(())
    }

    /// The key with this ID or name, or the default one.
    pub(super) fn key(
        &self,
        ctx: &mut Context<'_>,
        reference: &str,
    ) -> Result<Option<KeyInfo>, Refusal> {
        let Some(wanted) = resolved(reference, &self.default_key) else {
            return Ok(None);
        };
        match self.key_by_id(ctx, wanted)? {
            None => self.find_key(ctx, &Term(KEY_NAME, wanted.to_owned())),
            found => Ok(found),
        }
    }

    pub(super) fn key_by_id(
        &self,
        ctx: &mut Context<'_>,
        id: &str,
    ) -> Result<Option<KeyInfo>, Refusal> {
        let inline = self.keys.iter().find(|key| key.id == id);
        if inline.is_some() || self.key_records == 0 || id.len() != ID_BYTES {
            return Ok(inline.cloned());
        }
        Ok(KEYS.load(ctx, id)?.map(Arc::unwrap_or_clone))
    }

    /// The key with this public key in DER.
    pub(super) fn key_for(
        &self,
        ctx: &mut Context<'_>,
        public: &[u8],
    ) -> Result<Option<KeyInfo>, Refusal> {
        self.find_key(ctx, &Term::hashed(PUBLIC_KEY, public))
    }

    fn find_key(&self, ctx: &mut Context<'_>, term: &Term) -> Result<Option<KeyInfo>, Refusal> {
        let inline = self.keys.iter().find(|key| key.terms().contains(term));
        if inline.is_some() || self.key_records == 0 {
            return Ok(inline.cloned());
        }
        match term.posting(ctx)?.ids.first() {
            Some(id) => self.key_by_id(ctx, id),
            None => Ok(None),
        }
    }

    /// The IDs of all keys, sorted.
    pub(super) fn key_ids(&self, ctx: &mut Context<'_>) -> Result<Vec<String>, Refusal> {
        let guard = ctx.root().with("authority");
        let mut ids = KEYS.names(ctx, ScanGuard::Row(&guard))?;
        ids.extend(self.keys.iter().map(|key| key.id.clone()));
        ids.sort_unstable();
        Ok(ids)
    }

    /// The issuers whose certificates have this key, oldest first.
    pub(super) fn issuers_with(
        &self,
        ctx: &mut Context<'_>,
        key: &KeyInfo,
    ) -> Result<Vec<Issuer>, Refusal> {
        let mut issuers = Vec::new();
        for id in self.ids(ctx, &key.issuer_term()?)? {
            if let Some(issuer) = ctx.unverified(|ctx| self.issuer_by_id(ctx, &id))?
                && issuer.public()? == key.public
            {
                issuers.push(issuer);
            }
        }
        Ok(issuers)
    }

    /// Adds or replaces a key, and gives a new one to its issuers.
    pub(super) fn put_key(&mut self, ctx: &mut Context<'_>, key: &KeyInfo) -> Result<(), Refusal> {
        let old = self.key_by_id(ctx, &key.id)?;
        let count = self.keys.len() + self.key_records;
        if let Some(inline) = self.keys.iter_mut().find(|it| it.id == key.id) {
            inline.clone_from(key);
        } else if old.is_none() && !gets_record(ctx, "keys", count)? {
            self.keys.push(key.clone());
        } else {
            self.key_records += usize::from(old.is_none());
            let terms = old.as_ref().map(KeyInfo::terms).unwrap_or_default();
            reindex(ctx, &key.id, &terms, &key.terms())?;
            KEYS.store(ctx, &key.id, key)?;
        }
        match old {
            Some(old) if old.public == key.public => return Ok(()),
            Some(old) => self.assign(ctx, &old, "")?,
            None => {}
        }
        self.assign(ctx, key, &key.id)
    }

    fn assign(&mut self, ctx: &mut Context<'_>, key: &KeyInfo, id: &str) -> Result<(), Refusal> {
        for mut issuer in self.issuers_with(ctx, key)? {
            id.clone_into(&mut issuer.key);
            self.put_issuer(ctx, &issuer)?;
        }
        Ok(())
    }

    /// Deletes a key that no issuer uses.
    pub(super) fn remove_key(&mut self, ctx: &mut Context<'_>, id: &str) -> Result<(), Refusal> {
        let Some(key) = self.key_by_id(ctx, id)? else {
            return Ok(());
        };
        let user = self.find(ctx, &key.issuer_term()?, |issuer| Ok(issuer.key == id))?;
        if user.is_some() {
            let text = "an issuer uses the key; delete the issuer first";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        if let Some(at) = self.keys.iter().position(|key| key.id == id) {
            self.keys.remove(at);
        } else {
            reindex(ctx, id, &key.terms(), &[])?;
            KEYS.delete(ctx, id)?;
            self.key_records -= 1;
        }
        SigningKey::delete(ctx, id)
    }
}
