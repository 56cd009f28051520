//! Builds the CRLs of many issuers, a limited number in each transaction: on request, and when they are due.

use super::authority::Authority;
use super::catalog::{self, ISSUERS_MAX, Term};
use super::config::CrlConfig;
use super::crl::{self, Due, Kind, NO_PUBLISHER, Publisher};
use super::signing::SigningKey;
use super::{JOB, request_stamp_ms};
use holdfast_contract::storage::Collection;
use holdfast_contract::{Context, Refusal, Reply, ScanGuard, Stored};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

/// The [`effort`] after which a transaction builds no further CRL.
const EFFORT: usize = 64;
/// How long a request waits for all CRLs in milliseconds. The job builds the rest.
const PATIENCE_MS: u64 = 45_000;
/// Number of issuers that a run of the job warns about.
const WARNINGS: usize = 16;

const CONTINUES: &str =
    "the mount has many issuers, so some of their CRLs are still being rebuilt in the background";

/// The signers that a request has left to the job.
#[derive(Clone, Serialize, Deserialize)]
struct Backlog {
    cursor: Vec<u8>,
}

impl Stored for Backlog {
    const VERSION: u8 = 1;
}

const BACKLOGS: Collection<Backlog> = Collection::new("rebuild");

/// What a build has used of a transaction. A small CRL counts as 1.
fn effort(ctx: &mut Context<'_>, kind: Kind, publisher: &Publisher) -> Result<usize, Refusal> {
    let marks = crl::unpublished(ctx, &publisher.signer);
    if ctx.txn.has_at_least(&marks, 16, ScanGuard::Repeated)? {
        return Ok(EFFORT);
    }
    let bytes = crl::read(ctx, kind, &publisher.issuer)?.map_or(0, |list| list.len());
    // Each signature of a hardware security module repeats the evaluation.
    let key = SigningKey::load(ctx, &publisher.issuer.key)?;
    let is_managed = matches!(key, Some(SigningKey::Managed(_)));
    Ok(bytes / (16 * 1024) + if is_managed { 8 } else { 1 })
}

/// Builds the CRLs after a cursor with `build`; without one, the default issuer comes first. Returns the cursor of the rest, if there is one.
fn build_part(
    ctx: &mut Context<'_>,
    kind: Kind,
    cursor: Option<Vec<u8>>,
    mut build: impl FnMut(&mut Context<'_>, &Publisher) -> Result<(), Refusal>,
) -> Result<Option<Vec<u8>>, Refusal> {
    let authority = catalog::load(ctx)?;
    let mut build_for = |ctx: &mut Context<'_>, signer: &str| -> Result<usize, Refusal> {
        let Some(publisher) = crl::publisher(ctx, &authority, signer)? else {
            return Ok(1);
        };
        build(ctx, &publisher)?;
        effort(ctx, kind, &publisher)
    };
    let (mut first, mut spent) = (std::collections::BTreeSet::new(), 0);
    if cursor.is_none() {
        first = authority.inline_signers()?;
        if let Some(default) = authority.issuer(ctx, "default")? {
            first.insert(default.signer()?.to_owned());
        }
    }
    for signer in &first {
        spent += build_for(ctx, signer)?;
    }
    let mut cursor = cursor.unwrap_or_default();
    loop {
        let before = cursor.clone();
        let Some(signer) = authority.next_signers(ctx, &mut cursor, 1)?.pop() else {
            return Ok(None);
        };
        if first.contains(&signer) {
            continue;
        }
        if spent >= EFFORT {
            return Ok(Some(before));
        }
        spent += build_for(ctx, &signer)?;
    }
}

/// [`build_part`] for a request, which gets a warning about each CRL that was not built.
fn build_requested(
    ctx: &mut Context<'_>,
    kind: Kind,
    cursor: Option<Vec<u8>>,
    warnings: &mut Vec<String>,
) -> Result<Option<Vec<u8>>, Refusal> {
    build_part(ctx, kind, cursor, |ctx, publisher| {
        let warning = crl::build(ctx, kind, publisher)?;
        warnings.extend(warning.filter(|text| !warnings.contains(text)));
        Ok(())
    })
}

fn leave_to_job(ctx: &mut Context<'_>, kind: Kind, cursor: Vec<u8>) -> Result<String, Refusal> {
    let cursor = match BACKLOGS.load(ctx, kind.folder())? {
        Some(earlier) => cursor.min(earlier.cursor.clone()),
        None => cursor,
    };
    BACKLOGS.store(ctx, kind.folder(), &Backlog { cursor })?;
    let now_ms = ctx.now_ms();
    ctx.host().run_job_by(JOB, now_ms)?;
    Ok(CONTINUES.to_owned())
}

/// Builds the complete CRLs that fit into this transaction, and leaves the rest to the job. Returns warnings.
pub(super) fn start(ctx: &mut Context<'_>) -> Result<Vec<String>, Refusal> {
    let mut warnings = Vec::new();
    if let Some(rest) = build_requested(ctx, Kind::Complete, None, &mut warnings)? {
        warnings.push(leave_to_job(ctx, Kind::Complete, rest)?);
    }
    Ok(warnings)
}

/// What the transactions of a request have done so far.
#[derive(Clone)]
struct Rotation {
    started_ms: u64,
    cursor: Option<Vec<u8>>,
    warnings: Vec<String>,
}

/// Answers a request to rebuild all CRLs of a kind.
pub(super) fn rotate(ctx: &mut Context<'_>, kind: Kind) -> Result<Reply, Refusal> {
    // While the date is unknown, 503 makes clients try again. A warning would not.
    super::request_ms(ctx)?;
    let now_ms = ctx.stamp_ms();
    let mut done = ctx.progress::<Rotation>().unwrap_or(Rotation {
        started_ms: now_ms,
        cursor: None,
        warnings: Vec::new(),
    });
    match build_requested(ctx, kind, done.cursor, &mut done.warnings)? {
        cursor @ Some(_) if now_ms < done.started_ms + PATIENCE_MS => {
            return Ok(Reply::again_with(Rotation { cursor, ..done }));
        }
        Some(rest) => done.warnings.push(leave_to_job(ctx, kind, rest)?),
        None => {}
    }
    let mut reply = Reply::json(json!({ "success": done.warnings.is_empty() }));
    reply.warnings = done.warnings;
    Ok(reply)
}

fn warn_about(ctx: &mut Context<'_>, issuer_id: &str, warning: &str) {
    if ctx.warnings().len() < WARNINGS {
        let text = format!("issuer {issuer_id}: {warning}");
        ctx.warnings().push(text);
    }
}

/// Returns whether the CRL was built.
fn build_in_job(ctx: &mut Context<'_>, kind: Kind, publisher: &Publisher) -> Result<bool, Refusal> {
    let Some(warning) = crl::try_build(ctx, kind, publisher)? else {
        return Ok(true);
    };
    crl::mark_outdated(ctx, &publisher.signer)?;
    warn_about(ctx, &publisher.issuer.id, &warning);
    Ok(false)
}

/// CRLs that are due and have a publisher, the most urgent first: all, or enough for a transaction. Warns about outdated
/// ones without a publisher.
fn next_due(
    ctx: &mut Context<'_>,
    authority: &Authority,
    config: &CrlConfig,
) -> Result<Vec<(Due, Publisher)>, Refusal> {
    let mut signers = authority.inline_signers()?;
    signers.extend(authority.next_signers(ctx, &mut Vec::new(), ISSUERS_MAX)?);
    let mut signers = Vec::from_iter(signers);
    // Each run starts elsewhere, so that none waits for ever and few runs look at all of them.
    let stamp = usize::try_from(request_stamp_ms(ctx)).unwrap_or(0);
    let start = stamp.wrapping_mul(7_919) % signers.len().max(1);
    signers.rotate_left(start);
    if let Some(default) = authority.issuer(ctx, "default")? {
        let first = default.signer()?;
        signers.sort_by_key(|signer| signer != first);
    }
    let (mut all, mut sound) = (Vec::new(), 0);
    for signer in signers {
        if sound == EFFORT {
            break;
        }
        ctx.unverified(|ctx| {
            let Some(due) = crl::due(ctx, config, &signer)? else {
                return Ok(());
            };
            if let Some(publisher) = crl::publisher(ctx, authority, &signer)? {
                sound += usize::from(!due.has_failed);
                all.push((due, publisher));
            } else if due.has_failed
                && !config.disable
                && let Some(issuer) = authority.first(ctx, &Term::signer(&signer))?
            {
                warn_about(ctx, &issuer.id, NO_PUBLISHER);
            }
            Ok(())
        })?;
    }
    // CRLs that cannot be built must not keep others from it, so they come last.
    all.sort_by_key(|(due, _)| (due.has_failed, !due.complete));
    Ok(all)
}

/// Continues what a request has left, or replaces CRLs that are due. Returns [`Kind::Complete`] if it has built a complete CRL,
/// and otherwise [`Kind::Delta`] if it has built any.
pub(super) fn maintain(ctx: &mut Context<'_>, config: &CrlConfig) -> Result<Option<Kind>, Refusal> {
    ctx.txn.checked_date(ctx.now_ms())?;
    for kind in [Kind::Complete, Kind::Delta] {
        let Some(backlog) = BACKLOGS.load(ctx, kind.folder())? else {
            continue;
        };
        let cursor = Arc::unwrap_or_clone(backlog).cursor;
        let rest = build_part(ctx, kind, Some(cursor), |ctx, publisher| {
            build_in_job(ctx, kind, publisher).map(drop)
        })?;
        match rest {
            Some(cursor) => BACKLOGS.store(ctx, kind.folder(), &Backlog { cursor })?,
            None => BACKLOGS.delete(ctx, kind.folder())?,
        }
        return Ok(Some(kind));
    }
    let authority = catalog::load(ctx)?;
    let (mut built, mut spent) = (None, 0);
    for (due, publisher) in next_due(ctx, &authority, config)? {
        if spent >= EFFORT {
            break;
        }
        if due.complete && build_in_job(ctx, Kind::Complete, &publisher)? {
            built = Some(Kind::Complete);
            spent += effort(ctx, Kind::Complete, &publisher)?;
        } else if due.delta && build_in_job(ctx, Kind::Delta, &publisher)? {
            built = built.or(Some(Kind::Delta));
            spent += effort(ctx, Kind::Delta, &publisher)?;
        } else {
            spent += 1;
        }
    }
    Ok(built)
}
