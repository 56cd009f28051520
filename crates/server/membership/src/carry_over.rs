//! Carries membership data across a snapshot restore: the cluster CA, the next node ID, and each
//! node's intended role. The snapshot can be old, or of another cluster. The same row carries what
//! `holdfast-backup` must not roll back.

use crate::ca::rotation::CaRotation;
use crate::ca::{authority, cross_certificates};
use crate::invitations;
use crate::own_state::OwnState;
use crate::plans::{self, Plans};
use authority::Authority;
use holdfast_backup::restore::follow_ups::CarriedComparison;
use holdfast_backup::restore::outside_facts::OutlivingFacts;
use holdfast_backup::schedule::CarriedSchedules;
use holdfast_barrier::key_history::KeyHistory;
use holdfast_barrier::{CommitError, FormatGate, Freshness, Txn, TxnError};
use holdfast_contract::Refusal;
use holdfast_core::Core;
use holdfast_core::transactions::DEADLINE;
use holdfast_transport::ClusterAuthority;
use holdfast_types::ClusterId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

#[derive(Serialize, Deserialize)]
struct Carried {
    authority: Option<Authority>,
    next_id: u64,
    plans: Plans,
}

/// The mark before [`CarriedKeys`]. No comparison begins with these bytes.
const KEYS_FOLLOW: [u8; 10] = [0xff; 10];
type CarriedKeys = (CaRotation, Vec<String>, (ClusterId, KeyHistory));

/// The mark before [`CarriedPromises`], which follow the keys.
const PROMISES_FOLLOW: [u8; 10] = [0xfe; 10];
/// The cluster's fingerprint, its snapshot schedules, and what other systems have seen.
type CarriedPromises = (String, Option<CarriedSchedules>, OutlivingFacts);
/// Maximum size in bytes of the snapshot schedules that a restore carries over.
const SCHEDULES_BYTES_MAX: usize = 300 * 1024;

/// The parts of the carried row. Earlier releases wrote fewer.
struct CarriedRow<'a> {
    members: Carried,
    keys: Option<CarriedKeys>,
    promises: Option<CarriedPromises>,
    comparison: &'a [u8],
}

impl<'a> CarriedRow<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        fn part<T: DeserializeOwned>(rest: &mut &[u8], mark: &[u8]) -> Option<T> {
            let (part, after) = postcard::take_from_bytes(rest.strip_prefix(mark)?).ok()?;
            *rest = after;
            Some(part)
        }
        let mut rest = bytes;
        Some(Self {
            members: part(&mut rest, &[])?,
            keys: part(&mut rest, &KEYS_FOLLOW),
            promises: part(&mut rest, &PROMISES_FOLLOW),
            comparison: rest,
        })
    }
}

/// Collects the data to carry; see [`holdfast_barrier::Barrier::carry`].
pub fn collect(txn: &mut Txn) -> Result<Zeroizing<Vec<u8>>, TxnError> {
    let carried = Carried {
        authority: authority::find(txn)?.map(|known| (*known).clone()),
        next_id: invitations::next_id(txn)?,
        plans: plans::load(txn)?,
    };
    let mut bytes =
        Zeroizing::new(postcard::to_vec(&carried).expect("plain data that postcard can encode"));
    if txn.supports(FormatGate::TRUST_ROTATION)? {
        let keys: CarriedKeys = (
            CaRotation::load(txn)?,
            cross_certificates::stored_chain(txn)?,
            txn.keys_before_restore()?,
        );
        bytes.extend(
            postcard::to_vec(&(KEYS_FOLLOW, keys)).expect("plain data that postcard can encode"),
        );
    }
    let (comparison, facts) =
        std::mem::take(&mut *txn.unseal().memory::<CarriedComparison>().0.lock());
    if txn.supports(FormatGate::CARRIED_PROMISES)? {
        // A state with unreadable schedules must still be replaceable.
        let fits = |all: &CarriedSchedules| {
            postcard::to_vec(all).is_ok_and(|bytes| bytes.len() <= SCHEDULES_BYTES_MAX)
        };
        let schedules = CarriedSchedules::collect(txn).ok().filter(fits);
        if schedules.is_none() {
            tracing::error!("cannot carry the snapshot schedules across the restore");
        }
        let promises: CarriedPromises = (txn.cluster_fingerprint()?, schedules, facts);
        bytes.extend(
            postcard::to_vec(&(PROMISES_FOLLOW, promises))
                .expect("plain data that postcard can encode"),
        );
    }
    // Earlier releases ignore what follows.
    bytes.extend(comparison);
    Ok(bytes)
}

/// After a restore, puts back what the cluster knew of its members. `trusted_pem` are the authorities that this node trusts:
/// any member can write the row from which this is read, but not choose another authority.
///
/// Fails when the state cannot be read or changed now.
pub async fn restore_members(
    core: &Core,
    own_state: &OwnState,
    trusted_pem: &str,
) -> Result<(), Refusal> {
    // Most calls end here, at the price of one read.
    let waits = |txn: Txn| txn.has_carried().unwrap_or_default();
    if !core.barrier.begin_local().is_ok_and(waits) {
        return Ok(());
    }
    let pending = core.begin(Freshness::Linearizable, DEADLINE).await?.peek_carried()?;
    let row = pending.as_ref().and_then(|bytes| CarriedRow::parse(bytes));
    if let Some((.., facts)) = row.and_then(|row| row.promises) {
        match Box::pin(facts.apply(core)).await {
            // It must not stop all expiry for ever.
            Err(Refusal::Txn(error @ (TxnError::Corrupt(_) | TxnError::TooLarge(_)))) => {
                tracing::error!(%error, "cannot carry all leases and key versions across the restore");
            }
            applied => applied?,
        }
    }
    let mut txn = core.begin(Freshness::Linearizable, DEADLINE).await?;
    let taken = txn.take_carried()?;
    let row = taken.as_ref().and_then(|bytes| CarriedRow::parse(bytes));
    let is_trusted = |ca: &Authority| ClusterAuthority::is_among(&ca.cert_pem, trusted_pem);
    if let Some(CarriedRow { members: carried, keys, promises, comparison }) = row {
        if let Some((cluster, Some(schedules), _)) = promises {
            let is_own = cluster == txn.cluster_fingerprint()?;
            schedules.store(&mut txn, is_own)?;
        }
        // Nodes would trust the rotation's CA, so its writer must have had the key of a trusted one.
        let is_genuine =
            carried.authority.as_ref().is_some_and(|ca| is_trusted(ca) && ca.check().is_ok());
        CarriedComparison::store(&mut txn, comparison)?;
        invitations::continue_at(&mut txn, carried.next_id)?;
        plans::store(&mut txn, &carried.plans)?;
        let restored = authority::find(&mut txn)?.map(|known| (*known).clone());
        let trusted = carried.authority.into_iter().chain(restored).find(is_trusted);
        if let Some(own) = &trusted {
            cross_certificates::cross_sign(&mut txn, own, own_state.discards_restored_ca())?;
        }
        authority::replace(&mut txn, trusted.as_ref())?;
        // A rotation since the last restore shows that the row is a replay.
        if let Some((rotation, mut chain, keys)) = keys
            && CaRotation::load(&mut txn)?.step == 0
        {
            let is_own = txn.note_revived_keys(keys)?;
            txn.change_key_history(|history| history.exposes_ca &= trusted.is_some())?;
            if is_genuine && rotation.step > 0 {
                rotation.put_back(&mut txn)?;
                // The same clients as before must verify the nodes, whichever CA the snapshot had.
                if is_own {
                    cross_certificates::swap_chain(&mut txn, &mut chain)?;
                }
            }
        }
    } else if taken.is_none() {
        CaRotation::resume_restored(&mut txn, is_trusted)?;
    }
    match core.barrier.commit(txn, DEADLINE).await {
        // Another node has done it.
        Err(CommitError::Conflict) => Ok(()),
        done => Ok(done.map(drop)?),
    }
}
