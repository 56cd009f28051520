//! CRLs.
//!
//! A list is stored in parts, because it can be larger than a record. Its head record contains the number of the list.
//! Every transaction that builds a list writes the head, so that an older list cannot replace a newer one.
//!
//! A revocation commits with a mark, and its response waits until a build has deleted that mark. One build serves all marks in
//! its view. After a crash between the two, the next build does that, at the latest in the mount's job.
//!
//! A list is complete or is not built. A failed build marks it as outdated: the job then retries it, and `sys/jobs` shows why.

use super::authority::{Authority, Issuer, SIGN_CRL};
use super::catalog::{self, Term};
use super::config::{self, CrlConfig, seconds};
use super::signing::{SigningKey, module_failure};
use super::x509::{
    RawName, Signer, authority_key_id, encoded, extension, own_key_id, raw_subject, serial_number,
    time,
};
use super::{JOB, request_ms, request_stamp_ms};
use der::Sequence;
use der::asn1::Uint;
use holdfast_contract::{
    Context, FollowUp, MountName, Refusal, Reply, STAMP_AHEAD_MS_MAX, ScanGuard, SharedStep, Stored,
};
use holdfast_types::limits::{RECORD_PLAINTEXT_BYTES_MAX, TXN_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use x509_cert::crl::RevokedCert;
use x509_cert::ext::Extensions;
use x509_cert::ext::pkix::{BaseCrlNumber, CrlNumber};
use x509_cert::time::Time;
use x509_cert::{AlgorithmIdentifier, Version};
use zeroize::Zeroizing;

/// The signer of certificates that were revoked after their issuer was deleted. They are on every
/// CRL of the mount, so that they stay revoked if the issuer is imported again.
pub(super) const DELETED_ISSUER: &str = "deleted";

/// Maximum number of revoked certificates per CRL. A CRL is written in one transaction.
pub(super) const REVOKED_MAX: usize = 100_000;
/// Maximum size of a CRL entry in bytes: a serial number of 21 bytes and a date.
const ENTRY_BYTES_MAX: usize = 42;
/// Size of the parts of a list in bytes.
const PART_BYTES: usize = 900_000;
const _: () = assert!(
    PART_BYTES <= RECORD_PLAINTEXT_BYTES_MAX
        && REVOKED_MAX * ENTRY_BYTES_MAX + RECORD_PLAINTEXT_BYTES_MAX <= TXN_BYTES_MAX * 3 / 4,
    "a list fits in a transaction"
);
/// How long a certificate stays on the list after its end, at least. It must appear on one list after that (RFC 5280,
/// section 3.3).
const EXPIRED_S: u64 = 7 * 24 * 3600;
/// How much earlier than the last complete list the revocations on a delta list begin. Some are then on both.
const DELTA_MARGIN_MS: u64 = 120_000;

/// Maximum number of waiting revocations that one build of a CRL acknowledges.
const PUBLISHED_AT_ONCE: usize = 1_000;
/// Number of revocations that a scan reads at once.
pub(super) const PAGE: usize = 1_000;

pub(super) const NO_PUBLISHER: &str = "no issuer here can sign the revocation list";

/// The record of a revoked certificate. Its name is the signer and the serial number.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Revoked {
    /// See [`super::authority::signer_id`].
    pub(super) signer: String,
    /// A date, in milliseconds since the Unix epoch.
    pub(super) at_ms: u64,
    /// End of the certificate's validity, in seconds since the Unix epoch.
    pub(super) not_after_s: u64,
}

impl Revoked {
    /// Clients ignore a revocation whose date is in the future, as one by a wrong clock can be.
    pub(super) fn date_s(&self, now_ms: u64) -> u64 {
        self.at_ms.min(now_ms) / 1000
    }
}

impl Stored for Revoked {
    const VERSION: u8 = 1;
}

/// Complete and delta lists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Complete,
    Delta,
}

impl Kind {
    pub(super) const fn folder(self) -> &'static str {
        match self {
            Self::Complete => "crl",
            Self::Delta => "delta",
        }
    }

    fn name(self, ctx: &Context<'_>, signer: &str) -> MountName {
        ctx.root().with(self.folder()).with(signer)
    }
}

/// The record of a list. Without parts, it only keeps a number. Its times are dates.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Head {
    number: u64,
    built_ms: u64,
    /// 0 if the list is outdated.
    next_ms: u64,
    parts: u32,
}

impl Head {
    /// Whether its date is none that the cluster has had since the last correction of the clocks.
    fn predates_correction(&self, ctx: &Context<'_>) -> bool {
        let changed_ms = ctx.txn.calendar().changed_ms();
        let [from, to] =
            [changed_ms, ctx.now_ms() + STAMP_AHEAD_MS_MAX].map(|ms| ctx.txn.date(ms).unix_ms());
        changed_ms > 0 && !(from..=to).contains(&self.built_ms)
    }
}

impl Stored for Head {
    const VERSION: u8 = 1;
}

pub(super) fn revoked(ctx: &Context<'_>, signer: &str) -> MountName {
    ctx.root().with("revoked").with(signer)
}

/// The signed list in DER; `None` if there is none yet.
pub(super) fn read(
    ctx: &mut Context<'_>,
    kind: Kind,
    issuer: &Issuer,
) -> Result<Option<Vec<u8>>, Refusal> {
    let name = kind.name(ctx, issuer.signer()?);
    let Some(head) = ctx.txn.load::<Head>(&name)?.filter(|head| head.parts > 0) else {
        return Ok(None);
    };
    let mut list = Vec::new();
    for part in 0..head.parts {
        let part = ctx.txn.get(&name.clone().with(part.to_string()))?;
        list.extend_from_slice(&part.ok_or(Refusal::Internal("a revocation list is incomplete"))?);
    }
    Ok(Some(list))
}

/// An issuer that signs a list: its key and its settings.
pub(super) struct Publisher {
    pub(super) issuer: Issuer,
    pub(super) signer: String,
}

/// The oldest issuer of a signer that has a key for revocation lists.
pub(super) fn publisher(
    ctx: &mut Context<'_>,
    authority: &Authority,
    signer: &str,
) -> Result<Option<Publisher>, Refusal> {
    let can_sign = |issuer: &Issuer| Ok(!issuer.key.is_empty() && issuer.may(SIGN_CRL));
    let found = authority.find(ctx, &Term::signer(signer), can_sign)?;
    let signer = signer.to_owned();
    Ok(found.map(|issuer| Publisher { issuer, signer }))
}

/// Builds the complete lists of these issuers. Returns warnings about those that could not be built.
pub(super) fn rebuild(
    ctx: &mut Context<'_>,
    authority: &Authority,
    issuers: &[Issuer],
) -> Result<Vec<String>, Refusal> {
    let signers: Result<BTreeSet<&str>, Refusal> = issuers.iter().map(Issuer::signer).collect();
    let mut warnings = Vec::new();
    for signer in signers? {
        if let Some(publisher) = publisher(ctx, authority, signer)? {
            warnings.extend(build(ctx, Kind::Complete, &publisher)?);
        }
    }
    Ok(warnings)
}

pub(super) fn unpublished(ctx: &Context<'_>, signer: &str) -> MountName {
    ctx.root().with("unpublished").with(signer)
}

/// Makes sure that a revocation is in the CRL before the response. `is_new` says whether this transaction has recorded it.
/// Without a reply that could wait, this transaction builds the CRL, and its warning goes to the lookups.
pub(super) fn include(
    ctx: &mut Context<'_>,
    signer: &str,
    serial: &str,
    is_new: bool,
    reply: Option<&mut Reply>,
) -> Result<(), Refusal> {
    let pending = unpublished(ctx, signer).with(serial);
    if !is_new && !ctx.txn.contains(&pending)? && is_outdated(ctx, signer)? != Some(true) {
        return Ok(());
    }
    match reply {
        Some(reply) if can_share_build(ctx, signer)? => {
            if is_new || !ctx.txn.contains(&pending)? {
                ctx.txn.put(&pending, Zeroizing::default())?;
            }
            let run = publish_pending;
            reply.follow_up = Some(FollowUp::Share(SharedStep { pending, run }));
        }
        Some(reply) => reply.warnings.extend(publish(ctx, signer)?),
        None => {
            let warning = publish(ctx, signer)?;
            ctx.warnings().extend(warning);
        }
    }
    Ok(())
}

/// A hardware security module signs between two evaluations. Revocations that commit meanwhile would void each signature.
fn can_share_build(ctx: &mut Context<'_>, signer: &str) -> Result<bool, Refusal> {
    let config = config::load(ctx)?;
    // A wrapped response is stored before the build could add its warning.
    let is_wrapped = ctx.client.wrap_ttl.is_some();
    if config.crl.auto_rebuild
        || config.crl.disable
        || is_wrapped
        || !ctx.txn.has_unshared_rows()?
    {
        return Ok(false);
    }
    let authority = catalog::load(ctx)?;
    let Some(publisher) = publisher(ctx, &authority, signer)? else {
        return Ok(false);
    };
    let key = SigningKey::load(ctx, &publisher.issuer.key)?;
    Ok(matches!(key, Some(SigningKey::Here(_))))
}

fn publish_pending(ctx: &mut Context<'_>, pending: &MountName) -> Result<Option<String>, Refusal> {
    match pending.components().collect::<Vec<_>>()[..] {
        [.., signer, _] => publish(ctx, signer),
        _ => Err(Refusal::Internal("a revocation has no signer")),
    }
}

/// Builds the list of a signer, unless lists are built only at intervals.
fn publish(ctx: &mut Context<'_>, signer: &str) -> Result<Option<String>, Refusal> {
    let config = config::load(ctx)?;
    if config.crl.auto_rebuild || config.crl.disable {
        return Ok(None);
    }
    let authority = catalog::load(ctx)?;
    match publisher(ctx, &authority, signer)? {
        Some(publisher) => build(ctx, Kind::Complete, &publisher),
        None => {
            if is_outdated(ctx, signer)? == Some(false) {
                report_outdated(ctx, signer, NO_PUBLISHER)?;
            }
            Ok(Some(NO_PUBLISHER.to_owned()))
        }
    }
}

/// Builds the lists of a signer with numbers above `last`, which another server has used. Returns a warning like [`build`].
pub(super) fn continue_after(
    ctx: &mut Context<'_>,
    signer: &str,
    last: u64,
) -> Result<Option<String>, Refusal> {
    let name = Kind::Delta.name(ctx, signer);
    let mut head = ctx.txn.load::<Head>(&name)?.map(Arc::unwrap_or_clone).unwrap_or_default();
    head.number = head.number.max(last);
    ctx.txn.store(&name, &head)?;
    let authority = catalog::load(ctx)?;
    match publisher(ctx, &authority, signer)? {
        Some(publisher) => build(ctx, Kind::Complete, &publisher),
        None => Ok(None),
    }
}

/// Adds the wanted revocations of a signer, including the changes of this transaction, which scans do not see yet. Stops
/// early only when there are too many for a list.
fn add_revocations(
    ctx: &mut Context<'_>,
    signer: &str,
    is_wanted: impl Fn(&Revoked) -> bool,
    entries: &mut BTreeMap<String, Revoked>,
) -> Result<(), Refusal> {
    let below = revoked(ctx, signer);
    // A revocation writes the head or a mark, unless it leaves the CRL to the next build, as with `auto_rebuild`.
    let head = Kind::Complete.name(ctx, signer);
    let guard = ScanGuard::Row(&head);
    let written = ctx.txn.written_below(&below)?;
    let (mut cursor, mut read) = (Vec::new(), PAGE);
    while read == PAGE && entries.len() <= REVOKED_MAX {
        let mut page = ctx.txn.read_below(&below, &mut cursor, PAGE, guard)?;
        read = page.len();
        page.retain(|(serial, found)| is_wanted(found) && !written.contains(serial));
        entries.extend(page);
    }
    for serial in written {
        let found = ctx.txn.load::<Revoked>(&below.clone().with(&serial))?;
        if let Some(found) = found.filter(|found| is_wanted(found)) {
            entries.insert(serial, Arc::unwrap_or_clone(found));
        }
    }
    Ok(())
}

/// Whether a build has failed since the signer's last complete list; `None` if it has no list.
fn is_outdated(ctx: &mut Context<'_>, signer: &str) -> Result<Option<bool>, Refusal> {
    let name = Kind::Complete.name(ctx, signer);
    Ok(ctx.txn.load::<Head>(&name)?.map(|head| head.next_ms == 0))
}

pub(super) fn mark_outdated(ctx: &mut Context<'_>, signer: &str) -> Result<(), Refusal> {
    let name = Kind::Complete.name(ctx, signer);
    if let Some(head) = ctx.txn.load::<Head>(&name)?.filter(|head| head.next_ms > 0) {
        ctx.txn.store(&name, &Head { next_ms: 0, ..*head })?;
    }
    Ok(())
}

/// Tells operators too, because the client may not show warnings, as with ACME.
fn report_outdated(ctx: &mut Context<'_>, signer: &str, error: &str) -> Result<(), Refusal> {
    tracing::error!(mount = %ctx.mount.id, error, "cannot build a crl");
    ctx.host().report_job_failure(JOB, error)?;
    mark_outdated(ctx, signer)
}

/// [`try_build`] for all callers but the job, which learns from it when builds begin or cease to fail.
pub(super) fn build(
    ctx: &mut Context<'_>,
    kind: Kind,
    publisher: &Publisher,
) -> Result<Option<String>, Refusal> {
    let was_outdated = is_outdated(ctx, &publisher.signer)? == Some(true);
    let warning = try_build(ctx, kind, publisher)?;
    match &warning {
        Some(warning) if !was_outdated => report_outdated(ctx, &publisher.signer, warning)?,
        None if was_outdated => {
            let now_ms = ctx.now_ms();
            ctx.host().run_job_by(JOB, now_ms)?;
        }
        _ => {}
    }
    Ok(warning)
}

/// Builds a list. Returns a warning if there are too many revocations for a list, or if the issuer's hardware security
/// module cannot sign it now.
pub(super) fn try_build(
    ctx: &mut Context<'_>,
    kind: Kind,
    publisher: &Publisher,
) -> Result<Option<String>, Refusal> {
    let config = config::load(ctx)?;
    let now_ms = match request_ms(ctx) {
        Ok(now_ms) => now_ms,
        Err(why) => return Ok(Some(format!("the revocation list was not updated: {why}"))),
    };
    let complete = Kind::Complete.name(ctx, &publisher.signer);
    let base_crl = ctx.txn.load::<Head>(&complete)?;
    let since_ms = match (kind, &base_crl) {
        (Kind::Delta, Some(base_crl)) if base_crl.predates_correction(ctx) => {
            return try_build(ctx, Kind::Complete, publisher);
        }
        (Kind::Delta, Some(base_crl)) => base_crl.built_ms.saturating_sub(DELTA_MARGIN_MS),
        (Kind::Delta, None) => return Ok(None),
        (Kind::Complete, _) => 0,
    };
    let (mut entries, entries_max) = (BTreeMap::new(), config.crl_entries_max());
    // After a jump of time, the list drops nothing unless it would be too long otherwise.
    let before_jump =
        ctx.txn.unconfirmed_jump().map(|jump| ctx.txn.date(jump.from_ms).unix_ms().min(now_ms));
    for date_ms in before_jump.into_iter().chain([now_ms]).filter(|_| !config.crl.disable) {
        if !std::mem::take(&mut entries).is_empty() {
            tracing::warn!(mount = %ctx.mount.id, "crl is full; dropping expired entries although a jump of time is unconfirmed");
        }
        let expired_s = EXPIRED_S.max(2 * seconds(&config.crl.expiry));
        let is_wanted = |revoked: &Revoked| {
            revoked.at_ms >= since_ms && revoked.not_after_s + expired_s > date_ms / 1000
        };
        for signer in [DELETED_ISSUER, &publisher.signer] {
            add_revocations(ctx, signer, is_wanted, &mut entries)?;
        }
        if entries.len() <= entries_max {
            break;
        }
    }
    if entries.len() > entries_max {
        let text = format!(
            "the revocation list was not updated, because it would have more than {entries_max} entries (max_crl_entries); OCSP shows all revocations"
        );
        return Ok(Some(text));
    }
    let warning = write(ctx, kind, publisher, &entries)?;
    if kind == Kind::Delta || warning.is_some() {
        return Ok(warning);
    }
    let marks = unpublished(ctx, &publisher.signer);
    ctx.txn.delete_below(&marks, PUBLISHED_AT_ONCE, ScanGuard::Repeated)?;
    // A verifier that follows a certificate's delta URL must find a list, also without `enable_delta`.
    write(ctx, Kind::Delta, publisher, &BTreeMap::new())
}

/// Lost history can contain lists with higher numbers than the stored one. From then on, numbers follow the cluster's
/// milliseconds, which pass faster than lists are built.
fn lowest_number(ctx: &Context<'_>) -> Option<u64> {
    ctx.history_lost_ms().filter(|at_ms| at_ms + STAMP_AHEAD_MS_MAX >= ctx.mount.created_ms)
}

/// Signs and stores a list. Returns a warning if the issuer's hardware security module cannot sign.
fn write(
    ctx: &mut Context<'_>,
    kind: Kind,
    publisher: &Publisher,
    entries: &BTreeMap<String, Revoked>,
) -> Result<Option<String>, Refusal> {
    let (now_ms, config) = (request_ms(ctx)?, config::load(ctx)?);
    let name = kind.name(ctx, &publisher.signer);
    let old = ctx.txn.load::<Head>(&name)?;
    let mut number_of = |kind: Kind| -> Result<u64, Refusal> {
        let name = kind.name(ctx, &publisher.signer);
        Ok(ctx.txn.load::<Head>(&name)?.map_or(0, |head| head.number))
    };
    // Both kinds share one sequence of numbers (RFC 5280, section 5.2.3).
    let (complete, delta) = (number_of(Kind::Complete)?, number_of(Kind::Delta)?);
    let mut head = Head {
        number: (complete.max(delta) + 1)
            .max(lowest_number(ctx).map_or(0, |lowest| lowest.max(request_stamp_ms(ctx)))),
        built_ms: now_ms,
        next_ms: now_ms + seconds(&config.crl.expiry) * 1000,
        parts: 0,
    };
    let entry = |(serial, revoked): (&String, &Revoked)| {
        Ok(RevokedCert {
            serial_number: serial_number(serial)?,
            revocation_date: time(revoked.date_s(now_ms))?,
            crl_entry_extensions: None,
        })
    };
    let content = Content {
        number: head.number,
        base_crl_number: (kind == Kind::Delta).then_some(complete),
        this_update_s: head.built_ms / 1000,
        next_update_s: head.next_ms / 1000,
        entries: entries.iter().map(entry).collect::<Result<_, Refusal>>()?,
        extensions: match kind {
            Kind::Complete => config::freshest_crl(&config, &publisher.issuer)?,
            Kind::Delta => Vec::new(),
        },
    };
    let list = match sign(ctx, &publisher.issuer, content) {
        Ok(list) => list,
        Err(why) => {
            let why = module_failure(why)?;
            return Ok(Some(format!("a revocation list was not updated: {why}")));
        }
    };
    for (part, bytes) in (0..).zip(list.chunks(PART_BYTES)) {
        let name = name.clone().with(part.to_string());
        ctx.txn.put(&name, Zeroizing::new(bytes.to_vec()))?;
        head.parts = part + 1;
    }
    for part in head.parts..old.map_or(0, |old| old.parts) {
        ctx.txn.delete(&name.clone().with(part.to_string()))?;
    }
    ctx.txn.store(&name, &head)?;
    Ok(None)
}

/// What an issuer signs.
pub(super) struct Content {
    pub(super) number: u64,
    /// For a delta list, the number of its complete list.
    pub(super) base_crl_number: Option<u64>,
    pub(super) this_update_s: u64,
    pub(super) next_update_s: u64,
    pub(super) entries: Vec<RevokedCert>,
    /// Those besides the issuer's key identifier and the numbers.
    pub(super) extensions: Extensions,
}

#[derive(Sequence)]
struct TbsCertList {
    version: Version,
    signature: AlgorithmIdentifier,
    issuer: RawName,
    this_update: Time,
    next_update: Time,
    entries: Option<Vec<RevokedCert>>,
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT")]
    extensions: Extensions,
}

/// Signs a list with the issuer's `revocation_signature_algorithm`.
pub(super) fn sign(
    ctx: &mut Context<'_>,
    issuer: &Issuer,
    content: Content,
) -> Result<Vec<u8>, Refusal> {
    let key = SigningKey::load(ctx, &issuer.key)?
        .ok_or(Refusal::Internal("the key of an issuer is missing"))?;
    let signer = Signer::named(&key, &issuer.settings.revocation_signature_algorithm)?;
    let number = |number: u64| encoded(Uint::new(&number.to_be_bytes()));
    let mut extensions = vec![
        authority_key_id(own_key_id(&issuer.parsed()?))?,
        extension(false, &CrlNumber(number(content.number)?))?,
    ];
    if let Some(base_crl_number) = content.base_crl_number {
        extensions.push(extension(true, &BaseCrlNumber(number(base_crl_number)?))?);
    }
    extensions.extend(content.extensions);
    let list = TbsCertList {
        version: Version::V2,
        signature: signer.algorithm(),
        issuer: raw_subject(&issuer.certificate)?,
        this_update: time(content.this_update_s)?,
        next_update: time(content.next_update_s)?,
        entries: Some(content.entries).filter(|entries| !entries.is_empty()),
        extensions,
    };
    signer.sign(ctx, &list)
}

/// The lists of a signer that must be replaced.
pub(super) struct Due {
    /// The complete list ends soon or lacks a revocation.
    pub(super) complete: bool,
    pub(super) delta: bool,
    /// The last build has failed.
    pub(super) has_failed: bool,
}

pub(super) fn due(
    ctx: &mut Context<'_>,
    crl: &CrlConfig,
    signer: &str,
) -> Result<Option<Due>, Refusal> {
    let now_ms = ctx.txn.checked_date(ctx.now_ms())?.unix_ms();
    let head = ctx.txn.load::<Head>(&Kind::Complete.name(ctx, signer))?;
    let has_failed = head.as_ref().is_some_and(|head| head.next_ms == 0);
    let marks = unpublished(ctx, signer);
    let is_incomplete = ctx.txn.has_at_least(&marks, 1, ScanGuard::Repeated)?;
    let end_ms = head
        .filter(|head| !head.predates_correction(ctx) && Some(head.number) >= lowest_number(ctx))
        .filter(|_| !is_incomplete)
        .map_or(0, |head| head.next_ms);
    let name = Kind::Delta.name(ctx, signer);
    let built_ms = ctx.txn.load::<Head>(&name)?.map_or(0, |head| head.built_ms);
    let complete = end_ms <= now_ms + crl.grace_s() * 1000;
    let delta = crl.enable_delta && built_ms + crl.delta_interval_s() * 1000 <= now_ms;
    Ok((complete || delta).then_some(Due { complete, delta, has_failed }))
}
